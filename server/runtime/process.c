/* Implements the count of CPUs and the settings of glibc's allocator. */
#include "server/runtime/process.h"

#include <malloc.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>

/* At glibc's initial value of 128 KiB, writes are at least a tenth slower. */
enum { THRESHOLD_BYTES = 512 * 1024 };

unsigned kl_process_cpus(void)
{
    cpu_set_t set;

    return sched_getaffinity(0, sizeof set, &set) == 0 ? (unsigned)CPU_COUNT(&set) : 0;
}

/* Sets a parameter of the allocator, unless the environment sets it under either of its names. */
static void set_default(int parameter, int value, const char *variable, const char *tunable)
{
    const char *tunables = getenv("GLIBC_TUNABLES");
    const char *text = getenv(variable);

    if ((text == NULL || text[0] == 0) && (tunables == NULL || strstr(tunables, tunable) == NULL)) {
        (void)mallopt(parameter, value);
    }
}

void kl_process_tune_heap(void)
{
    /* A thread cannot reuse the gaps in another thread's arena, so with glibc's eight arenas for
     * each CPU, resident memory rises for hours under a constant load. glibc ignores a 0. */
    set_default(M_ARENA_MAX, (int)kl_process_cpus(), "MALLOC_ARENA_MAX", "glibc.malloc.arena_max=");
    /* Unless these are set, glibc raises them when a large block is freed. Each thread's arena then
     * keeps up to 64 MiB free at its end, which kl_alloc_trim() cannot release. */
    set_default(M_MMAP_THRESHOLD, THRESHOLD_BYTES, "MALLOC_MMAP_THRESHOLD_",
                "glibc.malloc.mmap_threshold=");
    set_default(M_TRIM_THRESHOLD, THRESHOLD_BYTES, "MALLOC_TRIM_THRESHOLD_",
                "glibc.malloc.trim_threshold=");
}
