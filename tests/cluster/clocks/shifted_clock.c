/*
 * A preloaded library that shifts the clocks of a process, for simulated_time.py.
 *
 * The file that SHIFTED_CLOCK_FILE names holds native 64-bit numbers of seconds, which may change at
 * any moment:
 *
 *   0       the time that has been skipped, which the wall clock and CLOCK_BOOTTIME both count
 *   N > 0   the error of the wall clock in processes whose SHIFTED_CLOCK_NODE is N
 *
 * CLOCK_MONOTONIC is not shifted, so skipped time looks like a suspend of the machine.
 */
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

/* Exports a function under the name of the one that it replaces. */
#define REPLACES(name) __asm__(name) __attribute__((visibility("default")))

int shifted_gettime(clockid_t id, struct timespec *out) REPLACES("clock_gettime");
int shifted_timeofday(struct timeval *out, const void *zone) REPLACES("gettimeofday");
time_t shifted_time(time_t *out) REPLACES("time");
int shifted_wait(pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
    REPLACES("pthread_cond_timedwait");

enum { SLOTS = 8, EARLIEST_DATE_S = 1000000000 };

static pthread_once_t once = PTHREAD_ONCE_INIT;
static const volatile int64_t *shifts;
static size_t node;
static int (*real_gettime)(clockid_t id, struct timespec *out);

static void load(void)
{
    const char *path = getenv("SHIFTED_CLOCK_FILE");
    const char *number = getenv("SHIFTED_CLOCK_NODE");
    const int fd = path == NULL ? -1 : open(path, O_RDONLY | O_CLOEXEC);

    if (fd < 0) {
        abort();
    }
    shifts = mmap(NULL, SLOTS * sizeof *shifts, PROT_READ, MAP_SHARED, fd, 0);
    node = number == NULL ? 0 : strtoul(number, NULL, 10);
    *(void **)&real_gettime = dlsym(RTLD_NEXT, "clock_gettime");
    if (close(fd) != 0 || shifts == MAP_FAILED || node >= SLOTS) {
        abort();
    }
}

static time_t shift_s(clockid_t id)
{
    (void)pthread_once(&once, load);
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) {
        return shifts[0] + (node == 0 ? 0 : shifts[node]);
    }
    return id == CLOCK_BOOTTIME ? shifts[0] : 0;
}

int shifted_gettime(clockid_t id, struct timespec *out)
{
    const time_t shift = shift_s(id);
    const int rc = real_gettime(id, out);

    if (rc == 0) {
        out->tv_sec += shift;
    }
    return rc;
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

/* Waits as the kernel does: a wait for a date gets longer when the wall clock is set back. A
 * condition variable does not reveal its clock, but the size of the deadline does. */
int shifted_wait(pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *until)
{
    const clockid_t id = until->tv_sec < EARLIEST_DATE_S ? CLOCK_MONOTONIC : CLOCK_REALTIME;

    for (;;) {
        const time_t shift = shift_s(id);
        const struct timespec real = {until->tv_sec - shift, until->tv_nsec};
        const int rc = pthread_cond_clockwait(cond, lock, id, &real);

        if (rc != ETIMEDOUT || shift_s(id) >= shift) {
            return rc;
        }
    }
}
