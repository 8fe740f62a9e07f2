/* Finds the retention work of a store, for tests that act as its scheduler. */
#ifndef TESTS_DUE_WORK_H
#define TESTS_DUE_WORK_H

#include "server/core/core.h"

/* Works like kl_core_due_on(), from the beginning and with the largest batch. */
static inline enum kl_status find_due_work(const struct kl_view *view, uint64_t now_ms,
                                           struct kl_buf *command, uint64_t *next_ms)
{
    uint64_t from_ms = 0;

    return kl_core_due_on(view, now_ms, &from_ms, KL_PURGE_BATCH_MAX, command, next_ms);
}

#endif
