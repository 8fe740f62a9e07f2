/*
 * Tracks the calls in progress on one connection by stream id, and whether the client has cancelled
 * them. It is not thread-safe.
 */
#ifndef KL_RPC_TRANSPORT_STREAMS_H
#define KL_RPC_TRANSPORT_STREAMS_H

#include "common/limits.h"
#include "common/status.h"

#include <stddef.h>
#include <stdint.h>

struct kl_streams {
    struct kl_stream_slot {
        uint32_t stream;
        uint32_t state; /* 0 is free, 1 is in progress, 2 is cancelled. */
    } * slots;
    size_t cap; /* Number of slots: a power of two, or 0. */
    size_t n;
};

void kl_streams_done(struct kl_streams *s);
/* Adds a stream. Returns KL_ALREADY_EXISTS if its id is in use, KL_EXHAUSTED if
 * KL_CALLS_PER_CONN_MAX streams are in progress, or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_streams_add(struct kl_streams *s, uint32_t stream);
/* Marks a stream as cancelled. It does nothing if the stream is not in progress. The id stays in use
 * until the call ends. A client cannot see that moment, so it must give its next call a new id. */
void kl_streams_cancel(struct kl_streams *s, uint32_t stream);
/* Returns true if the stream is in progress and the client has not cancelled it. */
bool kl_streams_waited_for(const struct kl_streams *s, uint32_t stream);
/* Removes a stream, and returns true if the client still waits for its reply. */
bool kl_streams_end(struct kl_streams *s, uint32_t stream);

#endif
