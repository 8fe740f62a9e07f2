/*
 * A library for LD_PRELOAD that pauses the threads of the worker pools, as a busy machine does. It
 * exposes tests that wait for the wrong condition, and races in the product.
 *
 * A worker may pause after any pthread_mutex_unlock(). It calls that before each job, before each
 * reply, and between a reply and the end of its call. The pauses take at most a quarter of a
 * thread's time, so that tests with many calls still finish. KLUIS_SEED determines the choices of
 * each thread, although the scheduler still decides which thread gets which call.
 */
#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum {
    PAUSE_ONE_IN = 8,
    PAUSE_MAX_US = 30000,
    TIME_PER_PAUSE = 4,   /* Each pause uses up this multiple of its length. */
    SAVED_MAX_US = 500000 /* An idle thread saves at most this much time for later pauses. */
};

static int (*real_unlock)(pthread_mutex_t *);
static uint64_t seed;
static atomic_uint threads;

static thread_local struct {
    bool started;
    unsigned short random[3];
    uint64_t used_until_us;
} self;

[[gnu::constructor]] static void read_seed(void)
{
    const char *text = getenv("KLUIS_SEED");

    seed = text == NULL ? 1 : strtoull(text, NULL, 10);
}

static uint64_t draw(uint64_t limit)
{
    if (!self.started) {
        self.started = true;
        self.random[0] = (unsigned short)seed;
        self.random[1] = (unsigned short)(seed >> 16);
        self.random[2] = (unsigned short)atomic_fetch_add(&threads, 1);
    }
    return (uint64_t)(erand48(self.random) * (double)limit);
}

/* The name is read each time, because a pool names its threads after they have started. */
static bool is_worker(void)
{
    char name[16] = "";

    (void)prctl(PR_GET_NAME, name);
    return strcmp(name, "kluis-worker") == 0 || strncmp(name, "https", strlen("https")) == 0;
}

/* Direct system calls bypass any other preloaded library that changes the clocks. */
static void pause_if_affordable(void)
{
    const uint64_t pause_us = draw(PAUSE_MAX_US);
    struct timespec now;
    uint64_t now_us;

    (void)syscall(SYS_clock_gettime, CLOCK_MONOTONIC, &now);
    now_us = (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000;
    if (self.used_until_us > now_us || !is_worker()) {
        return;
    }
    if (self.used_until_us + SAVED_MAX_US < now_us) {
        self.used_until_us = now_us - SAVED_MAX_US;
    }
    self.used_until_us += TIME_PER_PAUSE * pause_us;
    (void)syscall(SYS_clock_nanosleep, CLOCK_MONOTONIC, 0,
                  &(struct timespec){.tv_nsec = (long)pause_us * 1000}, NULL);
}

int pthread_mutex_unlock(pthread_mutex_t *mutex)
{
    const int error = errno;
    int result;

    if (real_unlock == NULL) { /* Constructors of other libraries can run before this one's. */
        *(void **)&real_unlock = dlsym(RTLD_NEXT, "pthread_mutex_unlock");
    }
    result = real_unlock(mutex);
    if (draw(PAUSE_ONE_IN) == 0) {
        pause_if_affordable();
    }
    errno = error;
    return result;
}
