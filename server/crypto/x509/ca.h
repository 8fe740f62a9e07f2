/*
 * A small certificate authority for --dev, tests and initial setups. It uses P-256 keys, SHA-256
 * and X.509 v3. Node certificates carry the URI SAN "kluis:node:CLUSTER:ID", and DNS and IP SANs
 * for clients.
 */
#ifndef KL_CRYPTO_X509_CA_H
#define KL_CRYPTO_X509_CA_H

#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The common name of every CA that kl_ca_create() makes. Its organization is the cluster's name. */
#define KL_CA_COMMON_NAME "kluis CA"

/* Creates a CA that is valid for `days`, in DIR/ca.crt and DIR/ca.key (0600). Creates DIR (0700) if
 * needed, but not its parents. Never overwrites an existing CA. */
KL_MUST_USE enum kl_status kl_ca_create(const char *dir, const char *cluster, unsigned days,
                                        char *err, size_t err_len);
/*
 * Issues DIR/NAME.crt and DIR/NAME.key (0600), signed by DIR/ca.key. `hosts` is a comma-separated
 * list of names and addresses. With node_id 0 the certificate has no node identity. Tests may pass
 * negative `days` to get an expired certificate. The certificate never outlasts its CA. Existing
 * files are kept with the suffix .old. Even on KL_OK, err may hold a notice for the operator.
 */
KL_MUST_USE enum kl_status kl_ca_issue(const char *dir, const char *name, const char *cluster,
                                       uint64_t node_id, const char *hosts, int days, char *err,
                                       size_t err_len);
/* Returns true if DIR/ca.crt has the subject that kl_ca_create() gives the CA of this cluster. */
bool kl_ca_was_made_for(const char *dir, const char *cluster);
/* Works like kl_ca_issue(), with the names and node id of the existing DIR/NAME.crt, which may have
 * expired. */
KL_MUST_USE enum kl_status kl_ca_renew_leaf(const char *dir, const char *name, int days, char *err,
                                            size_t err_len);
/* Renews DIR/ca.crt with the same name and key, so that issued certificates stay valid. The old
 * file is kept with the suffix .old. */
KL_MUST_USE enum kl_status kl_ca_renew(const char *dir, unsigned days, char *err, size_t err_len);

#endif
