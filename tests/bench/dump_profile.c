/*
 * Lets tests/bench/work, which preloads this file, ask a process under callgrind for its profile.
 * Standard input is a socket. For each byte from it, a thread writes a profile and returns the
 * byte. Valgrind's own vgdb takes seconds to do that, because it may not trace kluisd.
 */
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
#include <valgrind/callgrind.h>

static void *serve(void *arg)
{
    char byte;

    while (read(STDIN_FILENO, &byte, 1) == 1) {
        CALLGRIND_START_INSTRUMENTATION;
        CALLGRIND_DUMP_STATS;
        if (write(STDIN_FILENO, &byte, 1) != 1) {
            break;
        }
    }
    return arg;
}

__attribute__((constructor)) static void start(void)
{
    pthread_t thread;

    if (RUNNING_ON_VALGRIND && pthread_create(&thread, NULL, serve, NULL) != 0) {
        abort();
    }
}
