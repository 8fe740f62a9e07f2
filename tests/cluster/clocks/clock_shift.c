/* Replaces the C library's clocks, and its waits for a deadline (see clock_shift.h). */
#include "tests/cluster/clocks/clock_shift.h"

#include <dlfcn.h>
#include <errno.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdbool.h>
#include <sys/time.h>

/* Exports a function under the name of the one that it replaces. */
#define REPLACES(name) __asm__(name) __attribute__((visibility("default")))

int shifted_gettime(clockid_t id, struct timespec *out) REPLACES("clock_gettime");
int shifted_timeofday(struct timeval *out, const void *zone) REPLACES("gettimeofday");
time_t shifted_time(time_t *out) REPLACES("time");
int shifted_wait(pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
    REPLACES("pthread_cond_timedwait");
int shifted_clockwait(pthread_cond_t *cond, pthread_mutex_t *lock, clockid_t id,
                      const struct timespec *until) REPLACES("pthread_cond_clockwait");
int shifted_semwait(sem_t *sem, clockid_t id, const struct timespec *until)
    REPLACES("sem_clockwait");

enum { EARLIEST_DATE_S = 1000000000, US_PER_S = 1000000, NS_PER_S = 1000000000 };

static pthread_once_t once = PTHREAD_ONCE_INIT;
static int (*real_gettime)(clockid_t id, struct timespec *out);
static int (*real_clockwait)(pthread_cond_t *cond, pthread_mutex_t *lock, clockid_t id,
                             const struct timespec *until);
static int (*real_semwait)(sem_t *sem, clockid_t id, const struct timespec *until);

static void load(void)
{
    *(void **)&real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    *(void **)&real_clockwait = dlsym(RTLD_NEXT, "pthread_cond_clockwait");
    *(void **)&real_semwait = dlsym(RTLD_NEXT, "sem_clockwait");
}

static void add(struct timespec *t, time_t s, long ns)
{
    const long sum_ns = t->tv_nsec + ns + NS_PER_S; /* `ns` is less than a second either way. */

    t->tv_sec += s - 1 + sum_ns / NS_PER_S;
    t->tv_nsec = sum_ns % NS_PER_S;
}

static int64_t shift_us(clockid_t id)
{
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) {
        return clock_shift_us(CLOCK_REALTIME);
    }
    if (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE) {
        return clock_shift_us(CLOCK_MONOTONIC);
    }
    return id == CLOCK_BOOTTIME ? clock_shift_us(id) : 0;
}

int shifted_gettime(clockid_t id, struct timespec *out)
{
    int64_t us;

    (void)pthread_once(&once, load);
    do { /* The process may be paused between the two readings. */
        us = shift_us(id);
        if (real_gettime(id, out) != 0) {
            return -1;
        }
    } while (us != shift_us(id));
    add(out, us / US_PER_S, us % US_PER_S * 1000);
    return 0;
}

int shifted_timeofday(struct timeval *out, const void *zone)
{
    struct timespec now = {0};
    const int rc = shifted_gettime(CLOCK_REALTIME, &now);

    (void)zone;
    *out = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return rc;
}

time_t shifted_time(time_t *out)
{
    struct timespec now = {0};

    (void)shifted_gettime(CLOCK_REALTIME, &now);
    if (out != NULL) {
        *out = now.tv_sec;
    }
    return now.tv_sec;
}

/* Converts a deadline on a shifted clock to the real CLOCK_MONOTONIC. Returns false if it has
 * passed. */
static bool real_deadline(clockid_t id, const struct timespec *until, struct timespec *out)
{
    struct timespec now = {0};
    struct timespec left = *until;

    (void)shifted_gettime(id, &now);
    add(&left, -now.tv_sec, -now.tv_nsec);
    (void)real_gettime(CLOCK_MONOTONIC, out);
    if (left.tv_sec < 0) {
        return false;
    }
    add(out, left.tv_sec, left.tv_nsec);
    return true;
}

/* Waits as the kernel does: the wait gets longer when its clock is set back or stands still. */
int shifted_clockwait(pthread_cond_t *cond, pthread_mutex_t *lock, clockid_t id,
                      const struct timespec *until)
{
    struct timespec real = {0};
    int rc;

    (void)real_deadline(id, until, &real);
    do {
        rc = real_clockwait(cond, lock, CLOCK_MONOTONIC, &real);
    } while (rc == ETIMEDOUT && real_deadline(id, until, &real));
    return rc;
}

/* A condition variable does not reveal its clock, but the size of the deadline does. */
int shifted_wait(pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
{
    return shifted_clockwait(
        cond, lock, until->tv_sec < EARLIEST_DATE_S ? CLOCK_MONOTONIC : CLOCK_REALTIME, until);
}

int shifted_semwait(sem_t *sem, clockid_t id, const struct timespec *until)
{
    struct timespec real = {0};
    int rc;

    (void)real_deadline(id, until, &real);
    do {
        rc = real_semwait(sem, CLOCK_MONOTONIC, &real);
    } while (rc != 0 && errno == ETIMEDOUT && real_deadline(id, until, &real));
    return rc;
}
