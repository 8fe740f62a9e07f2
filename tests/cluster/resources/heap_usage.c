/*
 * Lets test_endurance.py, which preloads this file, ask a node how much of its heap is allocated.
 * Standard input is a socket. For each byte from it, a thread replies with the number of bytes as a
 * uint64_t. glibc's mallinfo2() counts all arenas, although its man page names only the main one.
 */
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

static void *serve(void *arg)
{
    char byte;

    while (read(STDIN_FILENO, &byte, 1) == 1) {
        const struct mallinfo2 heap = mallinfo2();
        const uint64_t allocated = heap.uordblks + heap.hblkhd;

        if (write(STDIN_FILENO, &allocated, sizeof allocated) != (ssize_t)sizeof allocated) {
            break;
        }
    }
    return arg;
}

__attribute__((constructor)) static void start(void)
{
    sigset_t all, before;
    pthread_t thread;

    /* The node's child processes must not answer, and the thread must not take its signals. */
    (void)unsetenv("LD_PRELOAD");
    (void)sigfillset(&all);
    (void)pthread_sigmask(SIG_SETMASK, &all, &before);
    if (pthread_create(&thread, NULL, serve, NULL) != 0) {
        abort();
    }
    (void)pthread_sigmask(SIG_SETMASK, &before, NULL);
}
