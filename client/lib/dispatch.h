/* Runs application callbacks on the thread that is meant for them. */
#ifndef KL_CLIENT_DISPATCH_H
#define KL_CLIENT_DISPATCH_H

#include "client/lib/request.h"

/* A pending application callback. It is the first member of a struct that has the arguments. */
struct kl_notice {
    struct kl_notice *next;
    void (*run)(struct kl_notice *notice); /* Calls the application, then frees the notice. */
};

/* Queues a notice. It runs exactly once, in the order of queuing, without any lock of the client,
 * and before kluis_close() returns. The caller must not hold the client's lock. */
void kl_dispatch(struct kluis_client *client, struct kl_notice *notice);
/* Runs the notices that are left to the timer thread, and returns false if there were none. The
 * caller holds the client's lock, which is released meanwhile. */
bool kl_dispatch_on_timer(struct kluis_client *client);

#endif
