/* Implements the fair queues, and the table of the callers' shares. */
#include "server/rpc/fair.h"

#include "common/hash.h"
#include "server/rpc/call.h"

/* ---- fair queues ---- */

/* Ends the turn of a lane whose calls have not been measured yet, or take no measurable time. */
enum { CALLS_PER_TURN_MAX = 16 };

static void append_lane(struct kl_call_queue *q, struct kl_fair_lane *lane)
{
    lane->next = NULL;
    *(q->first == NULL ? &q->first : &q->last->next) = lane;
    q->last = lane;
}

void kl_fair_push(struct kl_call_queue *q, struct kl_fair_lane *lane, struct kl_work *w,
                  bool urgent)
{
    w->next = NULL;
    if (lane->first == NULL) {
        lane->first = lane->last = w;
        append_lane(q, lane);
    } else if (urgent) {
        w->next = lane->first;
        lane->first = w;
    } else {
        lane->last->next = w;
        lane->last = w;
    }
    lane->size++;
    q->size++;
}

struct kl_work *kl_fair_pop(struct kl_call_queue *q)
{
    const uint32_t least_us = q->quantum_us / CALLS_PER_TURN_MAX;
    struct kl_fair_lane *lane = q->first;
    struct kl_work *w;

    if (lane == NULL) {
        return NULL;
    }
    if (lane->next == NULL) {
        lane->used_us = 0; /* A caller owes nothing for time that no other caller wanted. */
    }
    while (lane->used_us >= q->quantum_us) {
        lane->used_us -= q->quantum_us;
        q->first = lane->next;
        append_lane(q, lane);
        lane = q->first;
    }
    /* The lane pays in advance, or it could start a call on every worker before the first ends. */
    lane->used_us += lane->cost_us > least_us ? lane->cost_us : least_us;
    w = lane->first;
    lane->first = w->next;
    if (lane->first == NULL) {
        q->first = lane->next;
    }
    lane->size--;
    q->size--;
    return w;
}

void kl_fair_note_cost(const struct kl_call_queue *q, struct kl_fair_lane *lane, uint64_t took_us)
{
    const uint32_t cost_us = took_us < q->cost_max_us ? (uint32_t)took_us : q->cost_max_us;

    lane->cost_us = (lane->cost_us + cost_us) / 2;
}

/* ---- what calls hold ---- */

bool kl_fair_take(struct kl_work *w, enum kl_held kind, size_t n, size_t max, size_t reserve)
{
    const size_t own = atomic_fetch_add(&w->share->held[kind], n);
    const size_t used = atomic_fetch_add(&w->d->shares.held[kind], n);
    const bool fits = kl_caller_fits(own, used, n, max, reserve);

    if (!fits) {
        kl_fair_release(w, kind, n);
    }
    return fits;
}

void kl_fair_release(struct kl_work *w, enum kl_held kind, size_t n)
{
    atomic_fetch_sub(&w->share->held[kind], n);
    atomic_fetch_sub(&w->d->shares.held[kind], n);
}

/* Moves a call that holds only its place and its bytes to another share. */
static void move_to(struct kl_work *w, struct kl_fair_share *share)
{
    atomic_fetch_sub(&w->share->held[KL_HELD_CALLS], 1);
    atomic_fetch_sub(&w->share->held[KL_HELD_BYTES], w->size);
    atomic_fetch_add(&share->held[KL_HELD_CALLS], 1);
    atomic_fetch_add(&share->held[KL_HELD_BYTES], w->size);
    w->share = share;
    w->expected_key = share->caller.key;
}

/* ---- finding a call's share ---- */

/* Hashes the end of a token, which is the signature of an access token. The result has 40 bits, so
 * that it says little about a token, and is 0 only if there is none. */
static uint64_t hash_token(uint64_t seed, struct kl_bytes token)
{
    enum { WORDS_MAX = 8 };
    uint64_t hash = seed;

    for (size_t i = 1; i <= WORDS_MAX && i * sizeof hash <= token.len; i++) {
        uint64_t word;

        memcpy(&word, token.ptr + token.len - i * sizeof word, sizeof word);
        hash = (hash ^ (hash >> 29) ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    }
    return token.len == 0 ? 0 : (hash >> 24) + 1;
}

void kl_fair_init(struct kl_work *w, struct kl_bytes authorization, struct kl_bytes remote)
{
    struct kl_fair_shares *shares = &w->d->shares;
    const bool by_node = w->origin.from_node != 0;
    struct kl_bytes host = by_node ? remote : kl_bytes_str(w->origin.remote);

    while (host.len > 0 && host.ptr[host.len - 1] != ':') {
        host.len--;
    }
    w->token_hash = hash_token(shares->seed, authorization);
    w->share = w->unverified_share =
        by_node && remote.len == 0 && authorization.len == 0
            ? &shares->cluster
            : &shares->addresses[kl_hash(KL_HASH_START, host.ptr, host.len) % KL_FAIR_ADDRESSES];
}

static struct kl_token_share *token_entry(const struct kl_work *w)
{
    return &w->d->shares.tokens[w->token_hash % KL_FAIR_TOKENS];
}

/* Returns the share of the principal that last authenticated with the call's token, or NULL. */
static struct kl_fair_share *share_of_token(const struct kl_work *w)
{
    const struct kl_token_share *entry = token_entry(w);

    return w->token_hash != 0 && entry->hash == w->token_hash &&
                   entry->share->caller.key == entry->caller_key
               ? entry->share
               : NULL;
}

static struct kl_fair_share *share_of_principal(struct kl_fair_shares *shares,
                                                const struct kl_caller *caller)
{
    struct kl_fair_share *set = shares->principals[caller->key % KL_FAIR_SETS];
    struct kl_fair_share *least = &set[0];

    for (size_t i = 0; i < KL_FAIR_WAYS; i++) {
        const size_t calls = atomic_load(&set[i].held[KL_HELD_CALLS]);
        const size_t fewest = atomic_load(&least->held[KL_HELD_CALLS]);

        if (set[i].caller.key == caller->key) {
            return &set[i];
        }
        if (calls < fewest || (calls == fewest && set[i].used_us < least->used_us)) {
            least = &set[i];
        }
    }
    for (size_t i = 0; i < KL_SLOTS; i++) {
        least->lanes[i].cost_us = least->lanes[i].used_us = 0;
    }
    return least;
}

bool kl_fair_admit(struct kl_work *w, bool force)
{
    const struct kl_dispatch_options *o = &w->d->o;
    struct kl_fair_share *known = share_of_token(w);

    w->share = known == NULL ? w->share : known;
    w->share->used_us = w->arrived_us;
    w->expected_key = w->share->caller.key;
    if (!kl_fair_take(w, KL_HELD_CALLS, 1, force ? SIZE_MAX : o->calls_max, o->calls_max / 2)) {
        kl_dispatch_note_limited(w->d, &w->share->caller, KL_SHARED_CALLS);
        return false;
    }
    if (!kl_fair_take(w, KL_HELD_BYTES, w->size, force ? SIZE_MAX : o->bytes_max,
                      o->bytes_max / 2)) {
        kl_fair_release(w, KL_HELD_CALLS, 1);
        kl_dispatch_note_limited(w->d, &w->share->caller, KL_SHARED_MEMORY);
        return false;
    }
    return true;
}

bool kl_fair_recognize(struct kl_work *w)
{
    struct kl_fair_share *known =
        w->state == KL_CALL_NEW && w->expected_key == 0 ? share_of_token(w) : NULL;

    if (known != NULL) {
        move_to(w, known);
    }
    return known != NULL;
}

void kl_fair_confirm(struct kl_work *w)
{
    struct kl_fair_share *share = w->unverified_share;

    if (w->caller.key == w->expected_key) {
        return;
    }
    (void)pthread_mutex_lock(&w->d->lock);
    if (w->caller.key == 0) {
        token_entry(w)->hash = 0; /* A revoked token must not use up its principal's share. */
    } else {
        share = share_of_principal(&w->d->shares, &w->caller);
        share->caller = w->caller;
        share->used_us = w->arrived_us;
        *token_entry(w) = (struct kl_token_share){w->token_hash, w->caller.key, share};
    }
    move_to(w, share);
    (void)pthread_mutex_unlock(&w->d->lock);
}
