/*
 * Runs application callbacks on the thread that is meant for them: the client's timer thread, or
 * after kluis_loop_fd() the thread that calls kluis_loop_dispatch() or kluis_close().
 */
#ifndef KL_CLIENT_DISPATCH_H
#define KL_CLIENT_DISPATCH_H

#include "client/lib/request.h"

#include <pthread.h>
#include <stdatomic.h>

/* A pending application callback. It is the first member of a struct that has the arguments. */
struct kl_notice {
    struct kl_notice *next;
    void (*run)(struct kl_notice *notice); /* Calls the application, then frees the notice. */
    /* Wipes and frees the notice without calling the application. NULL if kl_free() is enough. */
    void (*discard)(struct kl_notice *notice);
    bool is_report; /* set by the queue; see kl_dispatch_report() */
};

/* The queue of a client, which the client's lock protects. All zero is an empty queue. */
struct kl_notices {
    struct kl_notice *first, *last;
    size_t n;
    size_t reports_n;    /* how many of them are reports */
    atomic_bool on_loop; /* set by kluis_loop_fd(); also read without the lock */
    int fd;           /* with on_loop, an eventfd that is readable while the queue is not empty */
    bool dispatching; /* A thread is inside kluis_loop_dispatch(). */
    pthread_t thread; /* that thread */
};

/* Queues a notice. It runs exactly once, in the order of queuing, without any lock of the client,
 * and before kluis_close() returns. The caller must not hold the client's lock. */
void kl_dispatch(struct kluis_client *client, struct kl_notice *notice);
/* Works like kl_dispatch() for a caller that holds the lock. */
void kl_dispatch_locked(struct kluis_client *client, struct kl_notice *notice);
/* Works like kl_dispatch() for a diagnostic report, which no limit of calls bounds. Frees the notice
 * with kl_free() instead if KL_CLIENT_REPORTS_MAX reports are pending. */
void kl_dispatch_report(struct kluis_client *client, struct kl_notice *notice);
/* Returns true if callbacks belong to the application's event loop. Needs no lock. */
bool kl_dispatch_on_loop(const struct kluis_client *client);
/* Returns KL_EXHAUSTED, with a message, if the calls in progress and the undelivered results leave
 * no room for another asynchronous call. The caller holds the client's lock. */
KL_MUST_USE enum kl_status kl_dispatch_admit(const struct kluis_client *client);
/* Runs the notices that are left to the timer thread, and returns false if there were none. The
 * caller holds the client's lock, which is released meanwhile. */
bool kl_dispatch_on_timer(struct kluis_client *client);
/* Waits for another thread's kluis_loop_dispatch(), runs the remaining notices on the calling thread
 * and closes the descriptor. kluis_close() calls it after the client's threads have stopped. An
 * inherited client's notices are discarded. */
void kl_dispatch_close(struct kluis_client *client);

#endif
