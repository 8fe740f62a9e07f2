/* Reads X.509 data for other commands, because only this folder of the program uses OpenSSL. */
#ifndef KL_CLI_AGENT_CERTIFICATE_H
#define KL_CLI_AGENT_CERTIFICATE_H

#include "common/bytes.h"

/* Returns true if the basic constraints of a certificate make it a CA. */
bool kl_cli_is_ca(struct kl_bytes der);
/* Returns true if the DER certificate names itself as its issuer. */
bool kl_cli_is_self_issued(struct kl_bytes der);
/* Returns the nextUpdate of a revocation list in Unix seconds, or 0 if it cannot be read. */
uint64_t kl_cli_crl_expiry_s(struct kl_bytes der);
/* Returns the latest expiry among the certificates of a PEM file in Unix seconds, or 0 if none can
 * be read. */
uint64_t kl_cli_pem_file_expiry_s(const char *path);

#endif
