/* Remembers the tokens that the dispatcher has recently accepted from the gateway. */
#include "server/rpc/token_check.h"

#include "common/hash.h"
#include "server/auth/jwt.h"
#include "server/rpc/call.h"

/* Returns the token's entry, or else the entry that it would replace. The caller holds the lock. */
static struct kl_known_token *entry_of(struct kl_known_tokens *known, const uint8_t *digest,
                                       uint32_t audience_hash, bool *found)
{
    struct kl_known_token *set = known->sets[kl_get_be32(digest) % KL_KNOWN_TOKEN_SETS];
    struct kl_known_token *oldest = &set[0];

    for (struct kl_known_token *entry = set; entry < set + KL_KNOWN_TOKEN_WAYS; entry++) {
        *found = entry->audience_hash == audience_hash &&
                 memcmp(entry->digest, digest, sizeof entry->digest) == 0;
        if (*found) {
            return entry;
        }
        oldest = entry->until_us < oldest->until_us ? entry : oldest;
    }
    return oldest;
}

/* The audience is one of the node's own few names, so a short hash tells them apart. */
static uint32_t hash_audience(const char *audience)
{
    return kl_hash(KL_HASH_START, audience, strlen(audience));
}

void kl_known_tokens_note(const struct kl_work *w, bool valid)
{
    struct kl_known_tokens *known = &w->d->known_tokens;
    const uint32_t audience_hash = hash_audience(w->head.audience);
    struct kl_known_token *entry;
    bool found;

    (void)pthread_mutex_lock(&known->lock);
    entry = entry_of(known, w->head.token_digest, audience_hash, &found);
    if (valid) {
        memcpy(entry->digest, w->head.token_digest, sizeof entry->digest);
        entry->audience_hash = audience_hash;
        entry->until_us = w->entered_us + KL_KNOWN_TOKEN_US;
        entry->expires_ms = w->call.who == NULL ? 0 : w->call.token_expires_ms + KL_JWT_LEEWAY_MS;
    } else if (found) {
        entry->until_us = 0;
    }
    (void)pthread_mutex_unlock(&known->lock);
}

bool kl_dispatch_knows_token(struct kl_dispatch *d, const uint8_t *digest, const char *audience)
{
    struct kl_known_tokens *known = &d->known_tokens;
    const uint32_t audience_hash = hash_audience(audience);
    struct kl_known_token entry;
    bool found;

    (void)pthread_mutex_lock(&known->lock);
    entry = *entry_of(known, digest, audience_hash, &found);
    (void)pthread_mutex_unlock(&known->lock);
    return found && kl_now_us(d) < entry.until_us &&
           (entry.expires_ms == 0 || kl_own_login_time_ms(d) < entry.expires_ms);
}
