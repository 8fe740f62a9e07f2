/* Implements the fork handlers. Sections hold a lock for reading, and fork() takes it for writing. */
#include "common/os/fork.h"

#include "common/os/os.h"

#include <openssl/crypto.h>

static struct {
    /* It prefers the writer, because busy threads would otherwise delay fork() without limit. */
    pthread_rwlock_t sections;
    pthread_mutex_t lock; /* Guards the members below. fork() takes it after `sections`. */
    struct kl_fork_watch *watches;
    unsigned lookups;
    struct timespec settled; /* When the youngest lookup is KL_LOOKUP_SETTLE_MS old. */
    pthread_cond_t lookup_ended;
    /* These two are written only while this code is being loaded. */
    pthread_key_t thread_end;
    bool has_thread_end;
} fork_state = {.sections = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP,
                .lock = PTHREAD_MUTEX_INITIALIZER,
                .lookup_ended = PTHREAD_COND_INITIALIZER};

static _Thread_local unsigned depth;
static _Thread_local bool awaits_end; /* True if this thread has a value for `thread_end`. */

void kl_fork_block(void)
{
    if (depth++ == 0) {
        (void)pthread_rwlock_rdlock(&fork_state.sections);
    }
    if (!awaits_end && fork_state.has_thread_end) {
        awaits_end = pthread_setspecific(fork_state.thread_end, &fork_state) == 0;
    }
}

void kl_fork_unblock(void)
{
    if (--depth == 0) {
        (void)pthread_rwlock_unlock(&fork_state.sections);
    }
}

void kl_fork_thread_ends(void)
{
    kl_fork_block();
    OPENSSL_thread_stop();
    kl_fork_unblock();
}

static void at_thread_end(void *value)
{
    (void)value;
    kl_fork_thread_ends();
    awaits_end = false; /* A later destructor of the application may make another call. */
}

void kl_fork_lookup_begin(void)
{
    kl_fork_block();
    (void)pthread_mutex_lock(&fork_state.lock);
    fork_state.lookups++;
    fork_state.settled = kl_os_deadline(KL_LOOKUP_SETTLE_MS * 1000ull);
    (void)pthread_mutex_unlock(&fork_state.lock);
    kl_fork_unblock();
}

void kl_fork_lookup_end(void)
{
    (void)pthread_mutex_lock(&fork_state.lock);
    fork_state.lookups--;
    (void)pthread_cond_signal(&fork_state.lookup_ended);
    (void)pthread_mutex_unlock(&fork_state.lock);
}

void kl_fork_watch(struct kl_fork_watch *watch)
{
    kl_fork_block();
    (void)pthread_mutex_lock(&fork_state.lock);
    watch->next = fork_state.watches;
    watch->link = &fork_state.watches;
    if (watch->next != NULL) {
        watch->next->link = &watch->next;
    }
    fork_state.watches = watch;
    (void)pthread_mutex_unlock(&fork_state.lock);
    kl_fork_unblock();
}

void kl_fork_unwatch(struct kl_fork_watch *watch)
{
    kl_fork_block();
    (void)pthread_mutex_lock(&fork_state.lock);
    if (watch->link != NULL) {
        *watch->link = watch->next;
        if (watch->next != NULL) {
            watch->next->link = watch->link;
        }
        watch->link = NULL;
    }
    (void)pthread_mutex_unlock(&fork_state.lock);
    kl_fork_unblock();
}

static void before_fork(void)
{
    int error = 0;

    (void)pthread_rwlock_wrlock(&fork_state.sections);
    (void)pthread_mutex_lock(&fork_state.lock);
    while (fork_state.lookups != 0 && error == 0) {
        error = pthread_cond_clockwait(&fork_state.lookup_ended, &fork_state.lock, CLOCK_MONOTONIC,
                                       &fork_state.settled);
    }
    for (struct kl_fork_watch *w = fork_state.watches; w != NULL; w = w->next) {
        (void)pthread_mutex_lock(w->lock);
    }
}

static void in_parent(void)
{
    for (struct kl_fork_watch *w = fork_state.watches; w != NULL; w = w->next) {
        (void)pthread_mutex_unlock(w->lock);
    }
    (void)pthread_mutex_unlock(&fork_state.lock);
    (void)pthread_rwlock_unlock(&fork_state.sections);
}

static void in_child(void)
{
    static const pthread_rwlock_t unused = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;

    /* The lock cannot simply be released: it records waiting threads, and its owner's old id. */
    memcpy(&fork_state.sections, &unused, sizeof unused);
    fork_state.lookups = 0;
    for (struct kl_fork_watch *w = fork_state.watches; w != NULL; w = w->next) {
        (void)pthread_mutex_unlock(w->lock);
        w->link = NULL;
        w->in_child(w->arg);
    }
    fork_state.watches = NULL;
    (void)pthread_mutex_unlock(&fork_state.lock);
}

/* Handlers that are registered first are prepared last. The application's own handlers can
 * therefore wait for its locks while the threads that hold them finish their calls. The C library
 * removes the handlers when it unloads this code.
 *
 * glibc runs the destructors of keys in the order of their numbers, and hands out the lowest free
 * number. This key therefore precedes that of OpenSSL, unless OpenSSL is already initialised. */
__attribute__((constructor)) static void register_handlers(void)
{
    (void)pthread_atfork(before_fork, in_parent, in_child);
    fork_state.has_thread_end = pthread_key_create(&fork_state.thread_end, at_thread_end) == 0;
}

__attribute__((destructor)) static void remove_key(void)
{
    if (fork_state.has_thread_end) {
        (void)pthread_key_delete(fork_state.thread_end);
    }
}
