/* The state of a chain, for chain.c, its reader, its writer and its spool. */
#ifndef KL_CLI_ARCHIVE_CHAIN_IMPL_H
#define KL_CLI_ARCHIVE_CHAIN_IMPL_H

#include "client/cli/archive/chain.h"
#include "common/archive/records.h"

struct kl_cli_mark {
    uint8_t bytes[KL_ARCHIVE_MARK_LEN]; /* All zeros if there is no mark. */
    struct kl_archive_segment head;
};

/* The spool stores these numbers. */
enum kl_cli_chain_phase {
    KL_GROUP_ABSENT = 0,
    KL_GROUP_NEEDS_BASE = 1,
    KL_GROUP_CAPTURED = 2, /* The log is being read, and the base is being written to the spool. */
    KL_GROUP_SENDING = 3,  /* The base goes from the spool into the chain's files. */
    KL_GROUP_WHOLE = 4,    /* The chain's files have the base. */
    KL_GROUP_GONE = 5,     /* The group was removed, and the end of its log was missed. */
};

/* One call of ArchiveRead, which has its own thread so that a silent group delays no other. */
struct kl_cli_fetch {
    struct kl_cli_chain *chain;
    pthread_t thread;
    bool running, done;
    uint32_t group;
    uint64_t round; /* The round that started it. */
    uint32_t timeout_ms;
    struct kl_cli_mark after, stored;
    enum kluis_status status;
    char error[256];
    Kluis__V1__ClusterArchiveReadResponse *page;
};

struct kl_cli_chain_group {
    enum kl_cli_chain_phase phase;
    struct kl_cli_mark read;   /* The end of what the spool or the destination has. */
    struct kl_cli_mark filed;  /* The end of the chain's files, while the group is whole. */
    struct kl_cli_mark stored; /* The same for the files that the destination has. */
    /* Unless the group is whole, the chain can restore it until covered_ms, and will again be able to
     * restore all groups from resumes_ms on. */
    uint64_t covered_ms, resumes_ms;
    uint64_t base_bytes, base_sent;
    /* The metadata group was read after the base was captured, so the chain has the base's key. */
    bool confirmed;
    /* The spool does not store the members below. */
    uint64_t left_ms;   /* The time from which the group is known not to be active; 0 if it is. */
    bool answers;       /* Its last call has succeeded. */
    bool caught_up;     /* Its last page has reached the end of the log. */
    uint64_t failed_us; /* When its last call failed; 0 if that has succeeded. */
    uint64_t next_base_us;
    struct kl_cli_fetch fetch;
};

struct kl_cli_chain {
    struct kl_cli_archiver *archiver;
    pthread_t threads[2];
    unsigned threads_n;
    int dir_fd;            /* The chain's folder in the spool, which is locked. */
    bool reopened;         /* An earlier process has filled that folder. */
    atomic_bool discarded; /* The threads must end. */
    pthread_mutex_t lock;  /* Guards all members below. */
    pthread_cond_t changed;
    struct kl_cli_chain_state state;
    uint64_t heard_us;         /* When the times in `state` were reported. */
    enum kluis_status refusal; /* See kl_cli_chain_refusal(). */
    struct kl_why refusal_why;
    bool has_read, ending;
    bool flushing;               /* The reader waits for the end of the pending file. */
    bool closed;                 /* No process will read further entries. */
    struct kl_archive_file last; /* The last complete file, which may still be in the spool. */
    uint64_t pending_bytes;      /* The size of the file after it. */
    uint64_t from_ms;            /* The start of the period that the next file belongs to. */
    uint64_t written_ms;         /* The calendar time of the newest entry. */
    struct kl_cli_chain_group groups[KL_GROUPS_MAX];
};

/* ---- chain.c ---- */
void kl_cli_chain_lock(struct kl_cli_chain *c);
/* Also wakes the waiting threads. */
void kl_cli_chain_unlock(struct kl_cli_chain *c);
/* Waits until another thread unlocks the chain. The caller holds the lock. Returns false if the
 * deadline has passed or the chain is discarded. */
bool kl_cli_chain_wait(struct kl_cli_chain *c, const struct timespec *until);
/* Sleeps for `us` microseconds, but wakes early when the chain is ended or discarded. The caller must
 * not hold the lock. Returns false if the chain is discarded. */
bool kl_cli_chain_rest(struct kl_cli_chain *c, uint64_t us);
bool kl_cli_mark_take(struct kl_bytes bytes, struct kl_cli_mark *mark);
void kl_cli_add_record(struct kl_buf *to, const struct kl_archive_record *record);
/* Forgets the group's base and position. The caller holds the lock. */
void kl_cli_chain_needs_base(struct kl_cli_chain *c, uint32_t group);

/* ---- chain_reader.c and chain_writer.c ---- */
/* Makes the call, and sets f->status, f->error and f->page. */
void kl_cli_fetch(struct kl_cli_fetch *f);
void *kl_cli_chain_run_reader(void *chain);
void *kl_cli_chain_run_writer(void *chain);

#endif
