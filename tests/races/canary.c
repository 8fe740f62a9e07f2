/*
 * canary PLACE ACCESS: makes a data race that ThreadSanitizer must report in spite of the
 * exceptions in tests/lib/tsan.c. PLACE is "leveldb" for a callback of LevelDB, or "openssl" for the
 * product's allocator hook. ACCESS is "store", "memcpy", or "none" for a run without a race.
 */
#include "server/crypto/private.h"

#include <leveldb/c.h>
#include <openssl/bn.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/syscall.h>
#include <unistd.h>

void *real_malloc(size_t n) __asm__("__real_kl_malloc");
void *racing_malloc(size_t n) __asm__("__wrap_kl_malloc");

char canary_shared[32];
static const char *access_kind = "none";
static bool in_leveldb;
/* Relaxed accesses make the threads take turns, but give the sanitizer no order. */
static atomic_bool first_is_done;

static void race(void)
{
    if (strcmp(access_kind, "store") == 0) {
        canary_shared[0]++;
    } else if (strcmp(access_kind, "memcpy") == 0) {
        const volatile size_t n = 1; /* The compiler would inline a copy of a known size. */

        memcpy(canary_shared, access_kind, n);
    }
}

void *racing_malloc(size_t n)
{
    race();
    return real_malloc(n);
}

static void racing_callback(void *ctx, const char *key, size_t len)
{
    (void)ctx;
    (void)key;
    (void)len;
    race();
}

static void *call_library(void *arg)
{
    if (in_leveldb) {
        leveldb_writebatch_t *batch = leveldb_writebatch_create();

        leveldb_writebatch_delete(batch, "k", 1);
        leveldb_writebatch_iterate(batch, NULL, NULL, racing_callback);
        leveldb_writebatch_destroy(batch);
    } else {
        BN_free(BN_new());
    }
    /* Both threads get the same number, and close it as libuv does. That must not be reported. */
    (void)syscall(SYS_close, eventfd(0, EFD_CLOEXEC));
    atomic_store_explicit(&first_is_done, true, memory_order_relaxed);
    return arg;
}

int main(int argc, char **argv)
{
    pthread_t first;

    if (argc != 3) {
        return 2;
    }
    (void)kl_private_init();
    in_leveldb = strcmp(argv[1], "leveldb") == 0;
    access_kind = argv[2];
    if (pthread_create(&first, NULL, call_library, NULL) != 0) {
        return 2;
    }
    while (!atomic_load_explicit(&first_is_done, memory_order_relaxed)) {
        (void)sched_yield();
    }
    (void)call_library(NULL);
    return pthread_join(first, NULL);
}
