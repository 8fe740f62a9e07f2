/*
 * buffer_canary free|mapped: makes a data race on a buffer that OpenSSL has read in another thread.
 * With "free", our code frees the buffer. With "mapped", the buffer is mapped memory, and a race
 * between two accesses of ours follows a dropped report for the same address.
 */
#include <openssl/sha.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>

enum { BUFFER_LEN = sizeof(uint64_t) };

/* Relaxed accesses make the threads take turns, but give the sanitizer no order. */
static atomic_int turn;
static bool mapped;

static void end_turn(void)
{
    (void)atomic_fetch_add_explicit(&turn, 1, memory_order_relaxed);
}

static void await_turn(int wanted)
{
    while (atomic_load_explicit(&turn, memory_order_relaxed) != wanted) {
        (void)sched_yield();
    }
}

static void *share(void *buffer)
{
    unsigned char digest[SHA256_DIGEST_LENGTH];

    (void)SHA256(buffer, BUFFER_LEN, digest);
    end_turn();
    await_turn(2);
    if (mapped) {
        *(volatile uint64_t *)buffer = 2;
    }
    end_turn();
    return NULL;
}

int main(int argc, char **argv)
{
    static void *buffer;
    pthread_t other;

    mapped = argc == 2 && strcmp(argv[1], "mapped") == 0;
    buffer =
        mapped ? mmap(NULL, BUFFER_LEN, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0)
               : calloc(1, BUFFER_LEN);
    if (buffer == NULL || buffer == MAP_FAILED ||
        pthread_create(&other, NULL, share, buffer) != 0) {
        return 2;
    }
    await_turn(1);
    if (mapped) {
        *(volatile uint64_t *)buffer = 1;
        end_turn();
        await_turn(3);
        *(volatile uint64_t *)buffer = 3;
    } else {
        free(buffer);
        end_turn();
    }
    return pthread_join(other, NULL);
}
