/*
 * Keeps the certificate revocation lists (CRLs) of the internal certificate authorities. The lists
 * of an authority are one item of its vault (Crls in proto/item.proto). They are signed with each
 * revocation and once a day, so a download only reads.
 */
#ifndef KL_HANDLERS_CERTIFICATES_CRL_H
#define KL_HANDLERS_CERTIFICATES_CRL_H

#include "server/crypto/x509/crl.h"
#include "server/handlers/keys/lifetimes.h"
#include "server/handlers/objects/objects.h"

enum { KL_CRL_URL_SIZE = 512, KL_SERIAL_TEXT_SIZE = 2 * KL_SERIAL_LEN + 1 };

/* Formats a serial number as openssl x509 -serial does. */
void kl_serial_text(const uint8_t serial[KL_SERIAL_LEN], char out[KL_SERIAL_TEXT_SIZE]);

/* Sets *yes if an authority of the vault has revoked a certificate with the key of `version` for the
 * reason keyCompromise. `object` is the version's certificate, or NULL if that is new. */
KL_MUST_USE enum kl_status kl_crl_key_is_compromised(struct kl_call *call,
                                                     const Kluis__Store__VaultRecord *vault,
                                                     const Kluis__Store__ObjectRecord *object,
                                                     const Kluis__Store__VersionMeta *version,
                                                     bool *yes);

/* Lets apply refuse a filled version if its key is revoked as compromised in the meantime. Does
 * nothing below feature level 20. */
KL_MUST_USE enum kl_status kl_crl_guard_key(struct kl_call *call, struct kl_version_new *version);
/* Refuses a filled version with that field and explanation if its key is compromised, and guards it
 * otherwise. */
KL_MUST_USE enum kl_status kl_crl_admit_key(struct kl_call *call,
                                            const Kluis__Store__VaultRecord *vault,
                                            const Kluis__Store__ObjectRecord *object,
                                            struct kl_version_new *version, const char *field,
                                            const char *explanation);

/* Writes the distribution point for the certificates that one version of an authority signs.
 * `certificate` is that version in DER. `url` becomes "" if the node knows no address at which it
 * serves the lists. The URL contains no comma and no space. */
KL_MUST_USE enum kl_status kl_crl_url(const struct kl_call *call, const char *vault,
                                      const char *authority, struct kl_bytes certificate,
                                      char url[KL_CRL_URL_SIZE]);

/* Serves an ActRequest for a certificate authority: signs its lists if they are due, or schedules
 * the next action. Leaves *planned false if the object is no authority, or if an action of its
 * lifetime policy is due; the caller then continues. Fills in *failure if a list cannot be
 * signed. */
KL_MUST_USE enum kl_status kl_crl_act(struct kl_call *call, struct kl_action_failure *failure,
                                      struct kl_plan *plan, bool *planned);

#endif
