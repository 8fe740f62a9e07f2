/*
 * Runs an external program, such as a backup command, and waits for it. The program inherits no
 * descriptors and receives only the given arguments and environment. It is terminated, with its
 * whole process group, when its time limit passes or the node stops.
 */
#ifndef KL_NODE_TASKS_PROGRAM_H
#define KL_NODE_TASKS_PROGRAM_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct kl_program {
    char *const *args; /* args[0] is looked up in the PATH of this process. */
    char *const *env;
    uint64_t limit_ms;       /* The program is terminated after this time. */
    const atomic_bool *stop; /* The program is terminated when this flag becomes true. */
};

/* Runs the program and blocks until it exits. Returns true for exit status 0. `said` receives its
 * first line of stderr, truncated to said_len - 1 bytes, or else why it could not run or how it
 * failed. It is "" after a silent success. */
bool kl_program_run(const struct kl_program *program, char *said, size_t said_len);
/* Returns true for a warning of the kluis command. `said` holds one only if the program ended with 0
 * and wrote no other line. */
bool kl_program_is_warning(const char *line);

#endif
