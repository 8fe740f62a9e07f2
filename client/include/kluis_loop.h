/*
 * Declares the functions that run a client's callbacks in the program's event loop. Include kluis.h
 * instead of this file.
 *
 * After kluis_loop_fd(), the callbacks of asynchronous calls, of kluis_on_trace() and of
 * kluis_on_waiting(), and all other notifications of the client, run only inside
 * kluis_loop_dispatch() or kluis_close(), one at a time and in the order in which they became due.
 * The client's own threads still do the network I/O, so retries, logins and blocking calls work
 * while the loop is busy or stopped.
 *
 * A callback may start asynchronous calls and free results. A blocking call or
 * kluis_loop_dispatch() inside a callback returns KLUIS_INVALID_ARGUMENT, and kluis_close() aborts.
 */
#ifndef KLUIS_LOOP_H
#define KLUIS_LOOP_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/*
 * Moves the client's callbacks to the program's event loop until the client is closed, and stores
 * in *fd a descriptor that is readable while callbacks are pending. Call it before the first
 * asynchronous call, because a callback that is already due may still run on a thread of the
 * client. A second call returns the same descriptor. Never blocks. Returns KLUIS_IO if the process
 * cannot open another descriptor.
 *
 * The descriptor is close-on-exec and belongs to the client. Only poll it, with level or edge
 * triggering, and remove it from the loop before kluis_close(), which closes it.
 *
 * Undelivered results count against the client's limit of 65,536 calls, at which asynchronous calls
 * return KLUIS_EXHAUSTED. At most 1,024 other reports for kluis_on_trace() and kluis_on_waiting()
 * wait for the loop; further ones are dropped.
 */
KLUIS_API enum kluis_status kluis_loop_fd(struct kluis_client *client, int *fd);

/*
 * Runs up to 64 of the pending callbacks on the calling thread; a result and its trace count as
 * one. If more are pending afterwards, the descriptor signals again, so one call for each event is
 * enough with edge triggering too. Never blocks, and succeeds if nothing is pending. Returns
 * KLUIS_INVALID_ARGUMENT before kluis_loop_fd(), inside a callback, and while another thread is
 * dispatching for this client.
 */
KLUIS_API enum kluis_status kluis_loop_dispatch(struct kluis_client *client);

#ifdef __cplusplus
}
#endif

#endif
