/* Identifies a caller for the queues and limits that all callers of a node share. */
#ifndef KL_CALLER_H
#define KL_CALLER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kl_caller {
    uint64_t key;  /* The same for all tokens of a principal; 0 if it is not authenticated. */
    char name[64]; /* The principal's name, or its id if the name does not fit. */
};

/*
 * Returns true if a caller that holds `own` of the `used` units of a limit may take `wanted` more.
 * Any caller may fill the limit up to `max`. Beyond that, a caller may hold no more than what is
 * left of `reserve`. The callers that hold the most are thus refused first, and the units that they
 * release go to the others. Use this for units that cannot be taken back from their holder.
 */
static inline bool kl_caller_fits(size_t own, size_t used, size_t wanted, size_t max,
                                  size_t reserve)
{
    return used + wanted <= max || own + used + wanted <= max + reserve;
}

#endif
