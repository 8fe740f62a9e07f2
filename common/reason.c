/* Looks up the rows of reason.def. */
#include "common/reason.h"

#include <string.h>

static const struct {
    const char *name;
    enum kl_status status;
} rows[KL_REASONS] = {
#define KL_REASON(name, status) [KL_REASON_##name] = {#name, KL_##status},
#include "common/reason.def"
#undef KL_REASON
};

static bool applies(enum kl_status status, enum kl_reason reason)
{
    return reason > KL_REASON_NONE && reason < KL_REASONS && rows[reason].status == status;
}

const char *kl_reason_name(enum kl_status status, enum kl_reason reason)
{
    return applies(status, reason) ? rows[reason].name : kl_status_name(status);
}

enum kl_reason kl_reason_of_reply(enum kl_status status, const char *name)
{
    for (int i = KL_REASON_NONE + 1; i < KL_REASONS; i++) {
        if (rows[i].status == status && strcmp(name, rows[i].name) == 0) {
            return (enum kl_reason)i;
        }
    }
    return KL_REASON_NONE;
}

bool kl_is_login_throttle(enum kl_status status, const char *field)
{
    return status == KL_EXHAUSTED && strcmp(field, "client_id") == 0;
}
