/*
 * Reason codes tell programs why a call failed, so that none of them has to read the message.
 * The codes are listed in reason.def.
 */
#ifndef KL_REASON_H
#define KL_REASON_H

#include "common/status.h"

enum kl_reason {
    KL_REASON_NONE, /* The status is the whole reason. */
#define KL_REASON(name, status) KL_REASON_##name,
#include "common/reason.def"
#undef KL_REASON
    KL_REASONS
};

/* Returns the static name of the reason. If the reason is KL_REASON_NONE or belongs to another
 * status, returns the name of the status. */
const char *kl_reason_name(enum kl_status status, enum kl_reason reason);

/* Returns the reason that a failed reply names. A name that this release does not know gives
 * KL_REASON_NONE. */
enum kl_reason kl_reason_of_reply(enum kl_status status, const char *name);

/* Returns true if a login's error and its field mean that failed logins have caused a delay. The
 * error has no reason code, and other limits name other fields. */
bool kl_is_login_throttle(enum kl_status status, const char *field);

#endif
