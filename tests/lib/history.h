/*
 * Histories of concurrent clients over the secrets of a vault: who asked what, when, and what came
 * back. tests/lib/checker.h decides whether one is linearizable; tests/sim and the cluster tests
 * record them.
 *
 * As text, one operation per line, times in microseconds of one clock:
 *
 *   kluis-history 1
 *   retention_us 7000000             optional: a deleted object may vanish by itself after this
 *   CLIENT KIND NAME INVOKED RETURNED OUTCOME [value=V] [version=W] [if=C]
 *
 * KIND     set, get, get-version, delete, recover, purge, get-deleted
 * RETURNED - when no answer came
 * OUTCOME  ok; the name of a status (NOT_FOUND, DELETED, ...) when the service refused; `unknown`
 *          when it may take effect at any later time, or never. An operation that certainly did
 *          nothing is left out.
 * value    set: what was written (each set of a history writes another value); reads: what came.
 * version  get-version: the one asked for; set and reads: the one answered, when there was one.
 * if       set: the version that must be current, or `missing` if the name must be free.
 * Lines that begin with # are ignored. Names, values and versions are words without blanks.
 */
#ifndef KL_HISTORY_H
#define KL_HISTORY_H

#include "common/status.h"

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#define KL_HISTORY_WORD_MAX 63
#define KL_HISTORY_OPS_MAX  (1u << 24)
#define KL_HISTORY_NEVER    UINT64_MAX
#define KL_HISTORY_MISSING  "missing"

enum kl_history_kind {
    KL_HISTORY_SET,
    KL_HISTORY_GET,
    KL_HISTORY_GET_VERSION,
    KL_HISTORY_DELETE,
    KL_HISTORY_RECOVER,
    KL_HISTORY_PURGE,
    KL_HISTORY_GET_DELETED,
    KL_HISTORY_KINDS
};

/* UNKNOWN means that no conclusive reply came. FAILED means that the operation certainly had no
 * effect. */
enum kl_history_outcome { KL_HISTORY_UNKNOWN, KL_HISTORY_DONE, KL_HISTORY_FAILED };

struct kl_history_op {
    uint32_t client;
    enum kl_history_kind kind;
    enum kl_history_outcome outcome;
    /* If the outcome is DONE: KL_OK, or the error that the service returned. */
    enum kl_status status;
    uint32_t name, value, version;    /* Indexes into the history's table of words; 0 means none. */
    uint32_t condition;               /* The word after "if=", or 0. */
    uint64_t invoked_us, returned_us; /* returned_us: KL_HISTORY_NEVER when there was no answer */
};

struct kl_history {
    /* Time after which a deleted object may be purged automatically; 0 means never. */
    uint64_t retention_us;
    struct kl_history_op *ops;
    size_t ops_n, ops_cap;
    char (*words)[KL_HISTORY_WORD_MAX + 1]; /* The interned words; words[0] is the empty string. */
    uint32_t words_n, words_cap;
    uint32_t *slots; /* hash table of words */
    uint32_t slots_n;
};

void kl_history_init(struct kl_history *h);
void kl_history_done(struct kl_history *h);

/* Interns a word and stores its index. Returns KL_INVALID_ARGUMENT if it contains a blank or is too
 * long, or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_history_word(struct kl_history *h, const char *text, uint32_t *out);
const char *kl_history_text(const struct kl_history *h, uint32_t word);

/* Adds an operation and stores its index in *op. Its outcome is unknown until
 * kl_history_return() or kl_history_fail(). Pass `value` for a set and `version` for a
 * get-version, and NULL otherwise. */
KL_MUST_USE enum kl_status kl_history_invoke(struct kl_history *h, uint32_t client,
                                             enum kl_history_kind kind, const char *name,
                                             const char *value, const char *version,
                                             uint64_t now_us, size_t *op);
/* Records the service's reply. value and version are NULL if the reply had none. */
KL_MUST_USE enum kl_status kl_history_return(struct kl_history *h, size_t op, enum kl_status status,
                                             const char *value, const char *version,
                                             uint64_t now_us);
/* Records that the operation certainly had no effect and never will. */
void kl_history_fail(struct kl_history *h, size_t op);

const char *kl_history_kind_name(enum kl_history_kind kind);
/* Formats one operation as a line of text, without a newline. */
void kl_history_line(const struct kl_history *h, size_t op, char *out, size_t out_len);

KL_MUST_USE enum kl_status kl_history_write(const struct kl_history *h, FILE *to);
/* Parses a file into an empty history. Returns KL_CORRUPT, with a message in err, if it is
 * malformed. */
KL_MUST_USE enum kl_status kl_history_read(struct kl_history *h, FILE *from, char *err,
                                           size_t err_len);

#endif
