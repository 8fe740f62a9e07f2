/*
 * What the threads of `kluis archive run` share. The main thread starts chains and makes bases (run.c).
 * Each chain has a reader and a writer (chain.h). Two more threads check the destination: one often and
 * briefly (watch.c), and one by reading it back (inspect.c).
 */
#ifndef KL_CLI_ARCHIVE_ARCHIVER_H
#define KL_CLI_ARCHIVE_ARCHIVER_H

#include "client/cli/rpc/rpc.h"
#include "common/archive/verify.h"
#include "common/os/os.h"

#include <pthread.h>

enum { KL_CLI_CHAINS_MAX = 4, KL_CLI_REPORTED_TEXT_LEN = 256 };

struct kl_cli_chain;

struct kl_cli_chain_state {
    struct kl_archive_name folder;
    uint64_t start_ms;
    /* The last file that is known to be in the destination. Until there is one, its number is 0, and it
     * describes at most the base. */
    struct kl_archive_file stored;
    uint64_t base_bytes, log_bytes;   /* The sizes of all bases, and of all entries. */
    uint64_t calendar_ms, cluster_ms; /* The cluster's times, counted on from its last answer. */
    uint64_t failing_us;              /* Since when uploads fail; 0 if the last one succeeded. */
    bool answers;                     /* Every group has answered the last call. */
    bool settled;                     /* The destination has a base of every group that answers. */
    bool whole;                       /* The destination has a base of every group. */
    bool caught_up; /* The reader has last reached the end of every group's log. */
    bool ended;     /* No further entries will be read. */
    bool finished;  /* The chain has ended, and the destination has all of it. */
    bool abandoned; /* The chain is of no further use; see kl_cli_archiver_abandon(). */
};

struct kl_cli_archiver {
    struct kl_cli *cli;
    const char *destination;
    char spool[KL_DESTINATION_MAX + 1]; /* The directory of spool.h. */
    int spool_fd;
    uint8_t id[KL_ID_LEN]; /* The id in the name of the destination's marker. */
    uint32_t place;        /* A hash of the destination's path, which a copy does not share. */
    atomic_bool stopping;  /* The threads that check the destination must end. */
    atomic_bool may_write; /* The last search for the marker has found it. */
    _Atomic uint64_t uploads_fail_us; /* A copy of the newest chain's failing_us. */
    _Atomic uint64_t reads_fail_us;   /* Since when reading a file back fails, or 0. */
    /* The chains, oldest first. Only the main thread changes them, and it holds the lock for that. */
    pthread_mutex_t chains_lock;
    struct kl_cli_chain *chains[KL_CLI_CHAINS_MAX];
    size_t chains_n;
    pthread_mutex_t problem_lock; /* Guards the members below. No other lock is taken under it. */
    uint64_t watched_us;          /* When the destination last answered. */
    bool marker_missing;
    struct kl_why damage; /* It is empty again once a later chain is whole. */
};

/* Prints a line on standard error, from any thread. --only-show-errors hides all but failures. */
enum kl_cli_archive_level { KL_CLI_ARCHIVE_NOTE, KL_CLI_ARCHIVE_FAILURE };
void kl_cli_archive_log(const struct kl_cli *cli, enum kl_cli_archive_level level,
                        const char *format, ...) __attribute__((format(printf, 3, 4)));
/* Reports a lasting failure once a minute. *said_us starts at 0. */
void kl_cli_archive_retrying(const struct kl_cli *cli, uint64_t *said_us, const struct kl_why *why);

/* Copies the states of the chains, and returns their number. */
size_t kl_cli_archiver_states(struct kl_cli_archiver *a,
                              struct kl_cli_chain_state out[KL_CLI_CHAINS_MAX]);
/* Has the main thread give up a chain. If `damage` is not NULL, it is the reason, and the cluster is
 * told of it until a new chain is whole. */
void kl_cli_archiver_abandon(struct kl_cli_archiver *a, const char *folder,
                             const struct kl_why *damage);
/* Writes why the destination cannot be restored, or "". */
void kl_cli_archiver_problem(struct kl_cli_archiver *a, char out[KL_CLI_REPORTED_TEXT_LEN]);
/* Logs a destination that does not answer. The threads that it holds up cannot do that themselves. */
void kl_cli_archiver_log_silence(struct kl_cli_archiver *a, uint64_t *said_us);
/* Sleeps. Returns false if the archiver is stopping. */
bool kl_cli_archiver_rest(const struct kl_cli_archiver *a, uint64_t us);

static inline uint64_t kl_cli_monotonic_s(void)
{
    return kl_os_monotonic_us() / 1000000;
}

/* ---- watch.c ---- */
/* Finds or creates the marker of a destination that the spool does not know, and sets a->id. */
bool kl_cli_archiver_meet(struct kl_cli_archiver *a, struct kl_why *why);
/* Reads the marker, to show that the destination delivers files. */
bool kl_cli_archiver_read_marker(const struct kl_cli_archiver *a, struct kl_why *why);
/* Looks for the marker and for the chains' files. Returns false if the marker was not found. */
bool kl_cli_archiver_watch(struct kl_cli_archiver *a, const struct kl_cli_chain_state *chains,
                           size_t n, struct kl_why *why);
void *kl_cli_archiver_run_watcher(void *archiver);

/* ---- inspect.c ---- */
void *kl_cli_archiver_run_inspector(void *archiver);

#endif
