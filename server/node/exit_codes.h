/*
 * Exit codes of kluisd, as kluisd(8) documents them.
 */
#ifndef KL_EXIT_CODES_H
#define KL_EXIT_CODES_H

enum kl_exit {
    KL_EXIT_OK = 0,
    KL_EXIT_INTERNAL = 1, /* Out of memory, or a bug in kluisd. */
    KL_EXIT_USAGE = 2,    /* The command line is invalid. */
    KL_EXIT_CONFIG = 3,   /* The configuration, or a file that it names, is invalid. */
    /* The data directory is locked, is not initialised, belongs to another node or cluster, or
     * cannot be upgraded while a node of an old release runs. */
    KL_EXIT_DATA_DIR = 4,
    /* The store or the Raft log is damaged; the error message says how to recover. */
    KL_EXIT_CORRUPT = 5,
    KL_EXIT_NETWORK = 6, /* The node cannot listen on a configured address. */
    KL_EXIT_FATAL = 7,   /* The disk failed, or the state machine could not continue. */
    /* Another process or data directory uses this node id, the node was removed from the cluster,
     * or kluisd recover has given up its data directory. */
    KL_EXIT_DUPLICATE = 8,
    KL_EXIT_REFUSED = 9, /* kluisd recover or kluisd restore refused to run, and changed nothing. */
};

#endif
