/* Implements the fork handlers. Sections hold a lock for reading, and fork() takes it for writing. */
#include "common/os/fork.h"

#include "common/os/os.h"

static struct {
    /* It prefers the writer, because busy threads would otherwise delay fork() without limit. */
    pthread_rwlock_t sections;
    pthread_mutex_t lock; /* Guards the members below. fork() takes it after `sections`. */
    struct kl_fork_watch *watches;
    unsigned lookups;
    struct timespec settled; /* When the youngest lookup is KL_LOOKUP_SETTLE_MS old. */
    pthread_cond_t lookup_ended;
} fork_state = {.sections = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP,
                .lock = PTHREAD_MUTEX_INITIALIZER,
                .lookup_ended = PTHREAD_COND_INITIALIZER};

static _Thread_local unsigned depth;

void kl_fork_block(void)
{
    if (depth++ == 0) {
        (void)pthread_rwlock_rdlock(&fork_state.sections);
    }
}

void kl_fork_unblock(void)
{
    if (--depth == 0) {
        (void)pthread_rwlock_unlock(&fork_state.sections);
    }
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
 * removes the handlers when it unloads this code. */
__attribute__((constructor)) static void register_handlers(void)
{
    (void)pthread_atfork(before_fork, in_parent, in_child);
}
