/*
 * Generates the load for fault tests: concurrent clients use a few secret names, and every
 * operation is recorded. All written values differ, so that the linearizability checker can tell
 * writes apart. The names change every round, so that a long run consists of many small histories.
 */
#ifndef KL_WORKLOAD_H
#define KL_WORKLOAD_H

#include "client/include/kluis.h"

#include "tests/lib/history.h"

#include <stdio.h>

struct workload;

enum { WORKLOAD_WORD_LEN = 64 };

/* One operation on a secret. A member that the operation does not have is empty. */
struct workload_op {
    enum kl_history_kind kind;
    char name[WORKLOAD_WORD_LEN];
    char value[WORKLOAD_WORD_LEN];
    char version[WORKLOAD_WORD_LEN];
    char condition[WORKLOAD_WORD_LEN]; /* A version, or KL_HISTORY_MISSING. */
};

struct workload_answer {
    char value[WORKLOAD_WORD_LEN];
    char version[WORKLOAD_WORD_LEN];
    /* True if the answer says that it may be out of date. Such a read is left out of the history,
     * and the stream gets the comment "# emergency CLIENT KIND BEGUN ENDED STATUS". */
    bool emergency;
};

/* Performs an operation for the thread with this index, from 0, and fills in the zeroed answer. */
typedef enum kluis_status workload_call(void *arg, unsigned thread, const struct workload_op *op,
                                        struct workload_answer *out);

struct workload_options {
    struct kluis_client *client;
    const char *vault; /* The name of an existing vault. */
    unsigned threads;  /* 1..32 */
    /* The number of threads that only read, so that blocked writes do not delay them. */
    unsigned readers;
    /* The number of further threads that only set the names of keep_even, so that a slow workload
     * still has writes at a steady rate. */
    unsigned setters;
    /* The number of further threads that compete for one more name. Each reads it, and then sets it
     * on the condition that it has not changed. */
    unsigned contenders;
    unsigned names;      /* The number of secret names in each round. */
    unsigned round_ms;   /* The time after which a new set of names is used; 0 means never. */
    unsigned timeout_ms; /* deadline of each call */
    uint64_t seed;
    /* The remaining options are for several processes that share one vault. */
    /* The first thread's client number minus one. Client numbers must be unique. */
    uint32_t first_client;
    unsigned pace_ms; /* Minimum time between a thread's calls; 0 means no pause. */
    bool keep_even;   /* If true, every second name is only written and read, never deleted. */
    /* If not NULL, receives each finished operation as a line, and the history is not checked. */
    FILE *stream;
    const char *name_prefix; /* The start of each secret's name, or NULL. */
    /* If not NULL, performs the operations in place of `client`, and receives call_arg. */
    workload_call *call;
    void *call_arg;
};

struct workload_result {
    uint64_t ok, refused, unknown; /* The number of operations with each outcome. */
    uint64_t failed; /* The number of failed calls; first_failure describes one of them. */
    uint64_t writes_acknowledged;
    uint64_t longest_gap_us; /* The longest time between two acknowledged writes. */
    char first_failure[256];
    bool linearizable;
    char violation[2048];
};

/* Performs an operation with libkluis, and fills in the zeroed answer. */
enum kluis_status workload_rpc(struct kluis_client *client, const char *vault, unsigned timeout_ms,
                               const struct workload_op *op, struct workload_answer *out);

struct workload *workload_start(const struct workload_options *options);
/* Restarts the measurement of the longest gap between acknowledged writes. */
void workload_reset_gap(struct workload *w);
/* Returns the longest time without an acknowledged write since the last reset, including the
 * current gap. */
uint64_t workload_longest_gap_us(struct workload *w);
/* Returns the number of writes acknowledged so far. */
uint64_t workload_acknowledged(struct workload *w);
/* Waits until `more` further writes were acknowledged; false when that takes longer than 30 s. */
bool workload_progress(struct workload *w, uint64_t more);
/* Pauses or resumes the workload. During a pause no call starts, but calls in progress finish. */
void workload_pause(struct workload *w, bool pause);
/* Stops the threads, checks the history and frees the workload. A history that is not linearizable
 * is written to the file `dump`, unless that is NULL. */
void workload_stop(struct workload *w, const char *dump, struct workload_result *out);

#endif
