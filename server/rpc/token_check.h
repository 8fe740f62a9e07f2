/*
 * Lets the gateway learn that a token is valid before it parses a request.
 *
 * A token check is a call with kl_call_head.token_only. It names the method that the request would
 * call, and a refusal is audited and counted as one of that method. A valid token ends the call
 * before its authorization, so that it leaves no audit record and uses up no rate limit. Between
 * nodes, the check travels as Identity/Whoami with the method in its metadata. A node of release
 * 0.19 ignores that entry and serves the Whoami call.
 *
 * Most requests need no check, because the dispatcher remembers the tokens of the gateway's recent
 * calls. Neither answer grants anything: the request's own calls are authenticated in full.
 */
#ifndef KL_RPC_TOKEN_CHECK_H
#define KL_RPC_TOKEN_CHECK_H

#include "server/rpc/dispatch.h"

#include <pthread.h>
#include <string.h>

/* A check of a valid token ends with this status, and names this field. */
#define KL_TOKEN_CHECK_PASSED KL_CANCELLED
#define KL_TOKEN_CHECK_FIELD  "token_check"

static inline bool kl_token_check_passed(enum kl_status status, const char *field)
{
    return status == KL_TOKEN_CHECK_PASSED && field != NULL &&
           strcmp(field, KL_TOKEN_CHECK_FIELD) == 0;
}

/* How long a token is remembered after its last call. It limits the time for which a revoked token
 * can still have requests parsed. */
enum { KL_KNOWN_TOKEN_US = 10 * 1000 * 1000 };

/* Returns true if the dispatcher has accepted this token for this audience within
 * KL_KNOWN_TOKEN_US, has not refused it since, and the token has not expired. `digest` is as in
 * struct kl_call_head. [any; never blocks for long] */
bool kl_dispatch_knows_token(struct kl_dispatch *d, const uint8_t *digest, const char *audience);

/* ---- for the dispatcher ---- */

enum { KL_KNOWN_TOKEN_SETS = 1024, KL_KNOWN_TOKEN_WAYS = 4 };

struct kl_known_tokens {
    pthread_mutex_t lock;
    struct kl_known_token {
        uint8_t digest[KL_TOKEN_DIGEST_LEN];
        uint32_t audience_hash;
        uint64_t until_us;   /* The monotonic time at which the entry ends; 0 if it is free. */
        uint64_t expires_ms; /* The login time from which an access token is refused, or 0. */
    } sets[KL_KNOWN_TOKEN_SETS][KL_KNOWN_TOKEN_WAYS];
};

struct kl_work;

/* Remembers or forgets the token of a call that has a token_digest, after its authentication. */
void kl_known_tokens_note(const struct kl_work *w, bool valid);

#endif
