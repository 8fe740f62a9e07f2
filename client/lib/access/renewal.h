/* Declares how the public login functions (login.c) use the client's login state (renewal.c). None
 * of these may be called with the client's lock held. */
#ifndef KL_LIB_ACCESS_RENEWAL_H
#define KL_LIB_ACCESS_RENEWAL_H

#include "client/lib/access/credentials.h"
#include "client/lib/client.h"

/* Returns the cluster's time in Unix milliseconds, or the local time before the first reply. */
uint64_t kl_login_cluster_ms(const struct kluis_client *client);
/* Makes the credentials the client's own, with the response of a login that used them, or with NULL
 * to log in on the first call. The client takes its own reference. */
KL_MUST_USE enum kl_status kl_login_switch(struct kluis_client *client, struct kl_credentials *c,
                                           const Kluis__V1__TokenResponse *response);
/* Reads the file of the client's credentials again, and returns references to the credentials to
 * try, the newest first. Both are NULL if the client cannot log in, and the second may be. */
void kl_login_own(struct kluis_client *client, struct kl_credentials *out[2]);

#endif
