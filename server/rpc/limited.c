/* Remembers which callers have recently reached a limit, for the node's status and metrics. */
#include "server/rpc/call.h"

#include "server/runtime/log.h"

#include <stdio.h>

enum { REMEMBER_US = 60 * 1000 * 1000 };

const char *kl_shared_limit_name(enum kl_shared_limit limit)
{
    static const char *const names[KL_SHARED_LIMITS] = {
        [KL_SHARED_CALLS] = "calls",
        [KL_SHARED_MEMORY] = "memory",
        [KL_SHARED_EVENT_WAITS] = "event_waits",
        [KL_SHARED_FORWARDING] = "forwarding",
        [KL_SHARED_SLOW_CALLS] = "slow_calls",
        [KL_SHARED_RATE] = "rate",
        [KL_SHARED_CONNECTIONS] = "connections",
        [KL_SHARED_AUDIT] = "audit",
        [KL_SHARED_DISK] = "disk",
    };

    return names[limit];
}

/* Returns the entry for this caller and limit. A new one replaces the least recently used. */
static struct kl_limited_caller *find(struct kl_limited *limited, const struct kl_caller *caller,
                                      enum kl_shared_limit limit)
{
    struct kl_limited_caller *oldest = &limited->callers[0];

    for (size_t i = 0; i < KL_LIMITED_CALLERS_MAX; i++) {
        struct kl_limited_caller *entry = &limited->callers[i];

        if (entry->caller.key == caller->key && entry->limit == limit) {
            return entry;
        }
        oldest = entry->until_us < oldest->until_us ? entry : oldest;
    }
    *oldest = (struct kl_limited_caller){.caller = *caller, .limit = limit};
    return oldest;
}

void kl_dispatch_note_limited(struct kl_dispatch *d, const struct kl_caller *caller,
                              enum kl_shared_limit limit)
{
    const uint64_t now_us = kl_now_us(d);
    struct kl_limited_caller *entry;

    atomic_fetch_add(&d->limited.counts[limit], 1);
    if (caller->key == 0) {
        return;
    }
    (void)pthread_mutex_lock(&d->limited.lock);
    entry = find(&d->limited, caller, limit);
    entry->to_log = entry->to_log || entry->until_us <= now_us;
    entry->until_us = now_us + REMEMBER_US;
    (void)pthread_mutex_unlock(&d->limited.lock);
}

void kl_dispatch_log_limited(struct kl_dispatch *d)
{
    for (size_t i = 0; i < KL_LIMITED_CALLERS_MAX; i++) {
        struct kl_limited_caller entry;

        (void)pthread_mutex_lock(&d->limited.lock);
        entry = d->limited.callers[i];
        d->limited.callers[i].to_log = false;
        (void)pthread_mutex_unlock(&d->limited.lock);
        if (entry.to_log) {
            kl_log(KL_LOG_INFO, "rpc", "a caller has reached a limit principal=%s limit=%s",
                   entry.caller.name, kl_shared_limit_name(entry.limit));
        }
    }
}

bool kl_dispatch_list_limited(struct kl_dispatch *d, char *text, size_t size)
{
    const uint64_t now_us = kl_now_us(d);
    size_t used = 0;

    text[0] = '\0';
    (void)pthread_mutex_lock(&d->limited.lock);
    for (size_t i = 0; i < KL_LIMITED_CALLERS_MAX; i++) {
        const struct kl_limited_caller *entry = &d->limited.callers[i];

        if (entry->until_us > now_us) {
            const int n = snprintf(text + used, size - used, "%s%s (%s)", used == 0 ? "" : ", ",
                                   entry->caller.name, kl_shared_limit_name(entry->limit));

            used += n > 0 && (size_t)n < size - used ? (size_t)n : 0;
            text[used] = '\0'; /* An entry that does not fit is left out as a whole. */
        }
    }
    (void)pthread_mutex_unlock(&d->limited.lock);
    return used != 0;
}
