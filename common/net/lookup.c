/* Runs getaddrinfo() on a thread that can be stopped. */
#include "common/net/lookup.h"

#include "common/alloc.h"
#include "common/net/conn.h"
#include "common/os/os.h"

#include <errno.h>
#include <execinfo.h>
#include <netdb.h>
#include <netinet/in.h>
#include <semaphore.h>
#include <stdio.h>

struct kl_lookup {
    struct kl_poller *poller;
    char host[KL_NET_HOST_MAX + 1];
    struct addrinfo hints;
    struct timespec
        settled; /* From this time on, the thread can only be waiting for a name server. */
    pthread_t thread;
    /* The thread writes these. It has no variables on its stack, whose poisoned surroundings
     * AddressSanitizer would not clear after a cancellation. */
    int cancel_state;
    struct addrinfo *found;
    atomic_bool done;
    sem_t ended; /* Posted after `done` is set. */
};

static void *resolve(void *arg)
{
    struct kl_lookup *lookup = arg;

    if (getaddrinfo(lookup->host, NULL, &lookup->hints, &lookup->found) != 0) {
        lookup->found = NULL;
    }
    (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &lookup->cancel_state);
    kl_fork_lookup_end();
    atomic_store(&lookup->done, true);
    (void)sem_post(&lookup->ended);
    kl_poller_wake(lookup->poller);
    return NULL;
}

struct kl_lookup *kl_lookup_start(struct kl_poller *poller, const char *host, bool v6)
{
    struct kl_lookup *lookup = kl_calloc(1, sizeof *lookup);

    if (lookup == NULL) {
        return NULL;
    }
    lookup->poller = poller;
    (void)snprintf(lookup->host, sizeof lookup->host, "%s", host);
    /* AI_ADDRCONFIG saves the query for a family that this machine cannot use. */
    lookup->hints = (struct addrinfo){.ai_flags = AI_ADDRCONFIG,
                                      .ai_family = v6 ? AF_INET6 : AF_INET,
                                      .ai_socktype = SOCK_STREAM};
    lookup->settled = kl_os_deadline(KL_LOOKUP_SETTLE_MS * 1000ull);
    (void)sem_init(&lookup->ended, 0, 0);
    kl_fork_lookup_begin();
    if (!kl_os_thread_start(&lookup->thread, resolve, lookup)) {
        kl_fork_lookup_end();
        kl_free(lookup);
        return NULL;
    }
    return lookup;
}

bool kl_lookup_is_for(const struct kl_lookup *lookup, const char *host, bool v6)
{
    return (lookup->hints.ai_family == AF_INET6) == v6 && strcmp(lookup->host, host) == 0;
}

bool kl_lookup_result(const struct kl_lookup *lookup, struct kl_addresses *out)
{
    if (!atomic_load(&lookup->done)) {
        return false;
    }
    out->n = 0;
    for (const struct addrinfo *a = lookup->found; a != NULL && out->n < KL_LOOKUP_ADDRESSES_MAX;
         a = a->ai_next) {
        out->ips[out->n++] = kl_socket_ip_of(a->ai_addr);
    }
    /* AI_ADDRCONFIG also rejects loopback addresses (socket.h). */
    if (out->n == 0 &&
        kl_address_local(lookup->host, lookup->hints.ai_family == AF_INET6, &out->ips[0])) {
        out->n = 1;
    }
    return true;
}

/* pthread_cancel() aborts the process if it cannot load libgcc_s, as in a chroot or at the limit of
 * open files. backtrace() loads the same library, and reports the failure instead. */
static bool can_cancel(void)
{
    void *frame;

    return backtrace(&frame, 1) != 0;
}

/* A name server that does not answer would delay kluis_close() by many seconds, and a thread that
 * is left behind would crash once a plug-in is unloaded. The thread is therefore cancelled, but only
 * after it has settled, because glibc before 2.38 can keep a lock if it is cancelled earlier. */
static void stop(struct kl_lookup *lookup)
{
    while (sem_clockwait(&lookup->ended, CLOCK_MONOTONIC, &lookup->settled) != 0 &&
           errno == EINTR) {
        /* A signal handler of the application has run. */
    }
    if (!atomic_load(&lookup->done) && can_cancel()) {
        (void)pthread_cancel(lookup->thread);
    }
    (void)pthread_join(lookup->thread, NULL);
    if (!atomic_load(&lookup->done)) {
        kl_fork_lookup_end();
    }
}

void kl_lookup_free(struct kl_lookup *lookup, bool inherited)
{
    if (!inherited) {
        stop(lookup);
    }
    if (atomic_load(&lookup->done) && lookup->found != NULL) {
        freeaddrinfo(lookup->found);
    }
    kl_free(lookup);
}
