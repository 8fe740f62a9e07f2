/*
 * Keeps the certificate revocation lists (CRLs) of the internal certificate authorities. The lists
 * of an authority are one item of its vault (Crls in proto/item.proto). They are signed with each
 * revocation and once a day, so a download only reads.
 */
#ifndef KL_HANDLERS_CERTIFICATES_CRL_H
#define KL_HANDLERS_CERTIFICATES_CRL_H

#include "server/handlers/parts.h"

enum { KL_CRL_URL_SIZE = 512 };

/* Writes the distribution point for the certificates that one version of an authority signs.
 * `certificate` is that version in DER. `url` becomes "" if the node knows no address at which it
 * serves the lists. The URL contains no comma and no space. */
KL_MUST_USE enum kl_status kl_crl_url(const struct kl_call *call, const char *vault,
                                      const char *authority, struct kl_bytes certificate,
                                      char url[KL_CRL_URL_SIZE]);

/* Serves an ActRequest for a certificate authority: signs its lists if they are due, or schedules
 * the next action. Leaves *planned false if the object is no authority, or if an action of its
 * lifetime policy is due; the caller then continues. */
KL_MUST_USE enum kl_status kl_crl_act(struct kl_call *call, struct kl_plan *plan, bool *planned);

enum kl_status kl_plan_certificate_revoke(struct kl_call *call, struct kl_plan *plan);
enum kl_status kl_plan_certificate_get_crl(struct kl_call *call, struct kl_plan *plan);

#endif
