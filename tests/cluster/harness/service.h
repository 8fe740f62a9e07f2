/*
 * Provides a service principal that logs in with a client secret, and has roles on single secrets
 * of one vault. On an error these functions fail the test.
 */
#ifndef KL_HARNESS_SERVICE_H
#define KL_HARNESS_SERVICE_H

#include "tests/cluster/harness/harness.h"

struct service {
    char client_id[40], secret[128];
    char vault_id[256];
};

/* Creates the principal, and a vault that uses roles. */
void service_create(struct cluster *c, struct kluis_client *admin, const char *vault,
                    struct service *out);
/* Assigns a role on one secret, which need not exist. */
void service_grant(struct kluis_client *admin, const struct service *s, const char *secret,
                   const char *role);
/* Removes the role that service_grant() has assigned. */
void service_revoke(struct kluis_client *admin, const struct service *s, const char *secret);
/* Returns a client that has logged in as the service. Close it with kluis_close(). */
struct kluis_client *service_log_in(const struct cluster *c, const struct service *s);

#endif
