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
#include "tests/cluster/clocks/clock_shift.h"

#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

enum { SLOTS = 8, US_PER_S = 1000000 };

static pthread_once_t once = PTHREAD_ONCE_INIT;
static const volatile int64_t *shifts;
static size_t node;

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
    if (close(fd) != 0 || shifts == MAP_FAILED || node >= SLOTS) {
        abort();
    }
}

int64_t clock_shift_us(clockid_t id)
{
    (void)pthread_once(&once, load);
    if (id == CLOCK_REALTIME) {
        return (shifts[0] + (node == 0 ? 0 : shifts[node])) * US_PER_S;
    }
    return id == CLOCK_BOOTTIME ? shifts[0] * US_PER_S : 0;
}
