/* Computes the pauses between retries. The caller chooses the unit of time. */
#ifndef KL_BACKOFF_H
#define KL_BACKOFF_H

#include <stdint.h>

/* Returns `first` doubled that many times, but at most `max`. */
static inline uint64_t kl_backoff(uint64_t first, uint64_t max, unsigned doublings)
{
    return doublings >= 64 || first > max >> doublings ? max : first << doublings;
}

/* Returns the pause that follows `previous`, which is 0 before the first one. */
static inline uint64_t kl_backoff_after(uint64_t first, uint64_t max, uint64_t previous)
{
    return previous == 0 ? first : kl_backoff(previous, max, 1);
}

#endif
