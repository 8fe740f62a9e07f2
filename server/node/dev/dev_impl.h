/* Declares what dev.c and dev_access.c share. */
#ifndef KL_DEV_IMPL_H
#define KL_DEV_IMPL_H

#include "server/identity/metadata.h"
#include "server/node/dev/dev.h"

#define KL_DEV_SUBSCRIPTION "00000000-0000-0000-0000-000000000000"

/* Each of these files has two lines: the client id or user name, and the secret or password. */
#define KL_DEV_SERVICE_FILE "service.login"
#define KL_DEV_USER_FILE    "portal.login"

enum { KL_DEV_LINE_LEN = 128 };

struct kl_dev_login {
    char name[KL_DEV_LINE_LEN];
    char secret[KL_DEV_LINE_LEN];
};

struct kl_dev_access {
    char tenant[KL_UUID_LEN + 1];
    struct kl_dev_login service;
};

/* Creates the service principal and the portal user of the node in `dir`, unless they exist.
 * Returns KL_UNAVAILABLE if a later attempt may succeed. err receives a message after every
 * failure. Wipe *out afterwards, also after a failure. Blocks. */
KL_MUST_USE enum kl_status kl_dev_ensure_access(struct kl_node *node, const char *dir,
                                                struct kl_dev_access *out, char *err,
                                                size_t err_len);

#endif
