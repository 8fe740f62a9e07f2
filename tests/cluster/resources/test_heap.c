/*
 * Tests the effect of kl_process_tune_heap() on glibc's allocator. Each case needs a new process
 * with the environment that CMakeLists.txt gives it.
 */
#include "server/runtime/process.h"
#include "tests/lib/test.h"

#include <malloc.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { MIB = 1024 * 1024, BLOCK_BYTES = 64 * 1024, BLOCKS = 16 * MIB / BLOCK_BYTES };

/* Frees one large block, which would raise glibc's thresholds, and then 16 MiB of smaller ones. */
static void *burst(void *arg)
{
    void *volatile large = malloc((size_t)16 * MIB);
    void *volatile blocks[BLOCKS];

    free(large);
    for (size_t i = 0; i < BLOCKS; i++) {
        blocks[i] = malloc(BLOCK_BYTES);
    }
    for (size_t i = 0; i < BLOCKS; i++) {
        free(blocks[i]);
    }
    return arg;
}

/* Tunes the heap for one CPU, and runs a burst on a second thread. */
static void run_burst(void)
{
    const int cpu = sched_getcpu();
    pthread_t thread;
    cpu_set_t set;

    CHECK(cpu >= 0);
    CPU_ZERO(&set);
    CPU_SET((size_t)cpu, &set);
    CHECK_EQ(sched_setaffinity(0, sizeof set, &set), 0);
    kl_process_tune_heap();
    CHECK_EQ(pthread_create(&thread, NULL, burst, NULL), 0);
    CHECK_EQ(pthread_join(thread, NULL), 0);
}

static bool has_second_arena(void)
{
    char report[16384] = "";
    FILE *stream = fmemopen(report, sizeof report - 1, "w");

    CHECK(stream != NULL);
    CHECK_EQ(malloc_info(0, stream), 0);
    CHECK_EQ(fclose(stream), 0);
    return strstr(report, "<heap nr=\"1\">") != NULL;
}

/* An unrelated tunable and an empty variable leave all defaults in force. */
TEST(heap, defaults)
{
    run_burst();
    CHECK(!has_second_arena());
    CHECK(mallinfo2().fordblks < MIB);
}

/* The environment allows more arenas. The thresholds still apply. */
TEST(heap, overridden)
{
    run_burst();
    CHECK(has_second_arena());
    CHECK(mallinfo2().fordblks < MIB);
}

/* A block below both thresholds comes from the heap, and stays there for the next request. */
TEST(heap, reuse)
{
    void *volatile block;

    kl_process_tune_heap();
    block = malloc(MIB / 4);
    free(block);
    CHECK(mallinfo2().keepcost >= MIB / 4);
}
