/*
 * Declares callbacks that report what a client does with its calls, for logs and progress messages.
 * After kluis_loop_fd(), they run in the event loop instead of on the threads that are named below.
 * Include kluis.h instead of this file.
 */
#ifndef KLUIS_TRACE_H
#define KLUIS_TRACE_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/*
 * Reports that a call is waiting because a node cannot be reached. Each address is reported once,
 * until its node answers again. The callback runs on a thread of the client or on one that starts a
 * call, until kluis_close() returns, and must not block. The strings are borrowed.
 */
typedef void (*kluis_waiting_fn)(void *arg, const char *address, const char *why);

/* Sets the callback that reports unreachable nodes, or removes it if fn is NULL. Never blocks. */
KLUIS_API void kluis_on_waiting(struct kluis_client *client, kluis_waiting_fn fn, void *arg);

/* One attempt of a call. Neither this struct nor kluis_trace contains request data, results or
 * tokens. Later releases may append members to both. */
struct kluis_try {
    const char *address;
    uint64_t node_id;   /* 0 = not reported, as in error replies */
    const char *region; /* "" = not reported */
    enum kluis_status status;
    const char *why;     /* why no reply arrived; "" if there was a reply */
    uint64_t elapsed_us; /* from the start of the call to the end of this attempt */
};
struct kluis_trace {
    const char *method;
    enum kluis_status status;
    uint64_t elapsed_us;
    const struct kluis_try *const *tries; /* the last 16 finished attempts, oldest first */
    size_t tries_n;
};
/*
 * Receives the trace of each call when it ends, before its caller gets the result. This includes
 * the client's own background calls. The callback runs on a thread of the client, until
 * kluis_close() returns, and must not block. The trace is borrowed. In an event loop, the trace of
 * a blocking call arrives after that call has returned.
 */
typedef void (*kluis_trace_fn)(void *arg, const struct kluis_trace *trace);

/* Sets the callback that traces the calls started from now on, or removes it if fn is NULL.
 * Never blocks. */
KLUIS_API void kluis_on_trace(struct kluis_client *client, kluis_trace_fn fn, void *arg);

#ifdef __cplusplus
}
#endif

#endif
