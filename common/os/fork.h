/*
 * Makes fork() safe while other threads are in libkluis.
 *
 * A child has only the thread that called fork(), so a lock that another thread held stays locked
 * for ever. That includes the locks inside OpenSSL, which a new client in the child needs. Every use
 * of OpenSSL therefore stands between kl_fork_block() and kl_fork_unblock(), and fork() waits until
 * no thread is in such a section.
 *
 * A section must be short. It must not call the application or wait for another thread, and must
 * not begin while the lock of a struct kl_fork_watch is held, unless another section encloses both.
 */
#ifndef KL_OS_FORK_H
#define KL_OS_FORK_H

#include <pthread.h>

/* Sections may nest, and any number of threads may be in one. */
void kl_fork_block(void);
void kl_fork_unblock(void);

/* Frees this thread's state in OpenSSL inside a section, because that takes a global lock. It also
 * runs automatically when a thread ends that has been in a section. The library's own threads call
 * it earlier, because OpenSSL's destructor runs first if it was registered before this code was
 * loaded. */
void kl_fork_thread_ends(void);

/* These enclose a call of getaddrinfo(), which may take too long for a section. It takes locks when
 * it starts and then waits for the name server, so fork() waits only while a lookup is younger than
 * KL_LOOKUP_SETTLE_MS. */
void kl_fork_lookup_begin(void);
void kl_fork_lookup_end(void);
enum { KL_LOOKUP_SETTLE_MS = 200 };

/* An object that has to know when it has been inherited by a child. */
struct kl_fork_watch {
    /* It is held during fork(), so that the child finds the members that it guards consistent. No
     * thread may hold two such locks. */
    pthread_mutex_t *lock;
    void (*in_child)(void *arg); /* Runs before fork() returns, once, and never in a grandchild. */
    void *arg;
    struct kl_fork_watch *next, **link; /* Private. `link` is NULL if the object is not watched. */
};
void kl_fork_watch(struct kl_fork_watch *watch);
void kl_fork_unwatch(struct kl_fork_watch *watch); /* Accepts an object that is not watched. */

#endif
