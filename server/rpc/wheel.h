/*
 * A timer wheel for the deadlines of calls. Adding and removing a deadline takes constant time. It
 * is not thread-safe; the dispatcher's lock protects it.
 */
#ifndef KL_WHEEL_H
#define KL_WHEEL_H

#include "common/limits.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A timer, embedded in the object that has the deadline. `next` is NULL while it is not in the
 * wheel. */
struct kl_due {
    struct kl_due *prev, *next;
    uint64_t at_us;
};

struct kl_wheel {
    struct kl_due slots[KL_WHEEL_SLOTS]; /* Each slot is the head of a circular list. */
    uint64_t swept_us; /* All timers that were due before this time have been taken. */
    size_t count;
};

void kl_wheel_init(struct kl_wheel *w, uint64_t now_us);
void kl_wheel_add(struct kl_wheel *w, struct kl_due *due, uint64_t at_us);
/* Removes a timer. It does nothing if the timer is not in the wheel. */
void kl_wheel_remove(struct kl_wheel *w, struct kl_due *due);
/* Makes every timer due at at_us that is not due by then already. */
void kl_wheel_hasten(struct kl_wheel *w, uint64_t at_us);
/* Removes and returns one timer that is due at now_us, or returns NULL if there is none. */
struct kl_due *kl_wheel_take(struct kl_wheel *w, uint64_t now_us);

#endif
