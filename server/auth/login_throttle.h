/*
 * Slows down the guessing of passwords. An address must wait longer after each failed login for one
 * name, and also when it fails for many names. Delays apply only to the failing address, so an
 * attacker cannot lock out other users. It is thread-safe, and its table has a fixed size: when it
 * is full, the entries whose delay ends first are evicted.
 *
 * Repetitions of one wrong secret or certificate do not count as new guesses, and are throttled
 * separately from the name's other credentials. Single sign-on is throttled separately too, and a
 * failure of its provider does not count.
 */
#ifndef KL_AUTH_LOGIN_THROTTLE_H
#define KL_AUTH_LOGIN_THROTTLE_H

#include "common/bytes.h"
#include "common/status.h"

#include <stdbool.h>
#include <stdint.h>

struct kl_login_throttle;

KL_MUST_USE enum kl_status kl_login_throttle_new(struct kl_login_throttle **out);
void kl_login_throttle_free(struct kl_login_throttle *login_throttle); /* NULL is allowed */

struct kl_login_attempt {
    const char *name;    /* It is case-insensitive and need not exist. */
    const char *address; /* It may have a port. IPv6 counts by its /64 prefix. */
    /* The bytes that tell the credentials of one name apart. A wrong credential counts once for the
     * name, and its repetitions delay only itself. Programs that keep using a removed secret thus
     * do not lock out those with a valid one. If this is empty, every failure counts for the name. */
    struct kl_bytes credential;
};

/* Call this before checking a credential. If it returns 0, check the credential and then call
 * kl_login_attempt_ended(). Otherwise refuse the login without checking; the result is the
 * milliseconds to wait. now_ms is monotonic. */
uint32_t kl_login_wait_ms(struct kl_login_throttle *login_throttle,
                          const struct kl_login_attempt *attempt, uint64_t now_ms);
/* Records the result of a login attempt. A success clears the failures of this address for this
 * name and for this credential. */
void kl_login_attempt_ended(struct kl_login_throttle *login_throttle,
                            const struct kl_login_attempt *attempt, bool right, uint64_t now_ms);

#endif
