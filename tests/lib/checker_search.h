/*
 * Declares the checker's internals: the model of one object and the search for a valid order of its
 * operations. checker.c fills in a search from a history, and checker_search.c runs it.
 */
#ifndef KL_CHECKER_SEARCH_H
#define KL_CHECKER_SEARCH_H

#include "tests/lib/checker.h"

#include <stdbool.h>

#define KL_CHECK_NONE UINT32_MAX

enum kl_check_phase { KL_CHECK_ABSENT, KL_CHECK_LIVE, KL_CHECK_DELETED };

/* Every field is of fixed width and without padding: states are compared as bytes. */
struct kl_check_state {
    uint32_t phase;
    uint32_t current; /* The set operation that wrote the current version, or NONE. */
    uint32_t members; /* The interned set of the set operations whose versions exist. */
    uint32_t deleter; /* The operation that deleted the object, or NONE. */
};

/* An operation on one object. Operations with a known outcome come first, in order of
 * invocation. */
struct kl_check_op {
    enum kl_history_kind kind;
    bool expire; /* True if this is the automatic purge of deletion `target` after its retention. */
    /* True if the operation got a reply, so it must take effect between its call and its return. */
    bool known;
    /* The reply to a known operation: KL_OK, KL_NOT_FOUND, KL_DELETED or KL_CONDITION_FAILED. */
    enum kl_status status;
    uint32_t what; /* The set operation whose value or version this operation refers to, or NONE. */
    uint32_t target;
    bool if_missing, if_version; /* The condition of a set. `what` has written that version. */
    uint64_t invoked_us, returned_us;
    size_t source; /* The operation's index in the history. */
};

/* Calls and returns of known operations in order of time, doubly linked; node 0 is the head. */
struct kl_check_node {
    uint32_t next, prev;
    uint32_t op;
    bool is_return;
    uint64_t at_us;
};

struct kl_check_frame {
    uint32_t op;
    struct kl_check_state before;
};

struct kl_check_search {
    /* Filled by checker.c. */
    struct kl_check_op *ops;
    uint32_t known_n, ops_n;
    struct kl_check_node *nodes;
    uint32_t *call, *ret; /* The call and return list nodes of each known operation. */
    uint64_t steps_max;
    size_t memory_max;
    /* The operations that have taken effect so far, and their order. */
    uint64_t *done_known, *done_unknown;
    uint32_t known_words, unknown_words;
    struct kl_check_frame *stack;
    uint32_t depth;
    struct kl_check_state now;
    /* Interned member sets: set i is members[i * member_words ...]; set 0 is empty. */
    uint64_t *members;
    uint32_t members_n, members_cap, member_words;
    uint32_t *member_slots;
    uint32_t member_slots_n;
    /* Cache of visited search states: records of 64-bit words, indexed by a table of offsets +
     * 1. */
    uint64_t *seen;
    size_t seen_n, seen_cap;
    uint64_t *seen_slots;
    size_t seen_slots_n, seen_count;
    uint64_t *scratch;
    size_t memory;
    uint64_t steps;
    /* The greatest depth that the search reached, and the operation that stopped it there. */
    uint32_t best_depth, stuck;
    bool out_of_memory;
};

/* Allocates the memory that the search needs beyond the parts that checker.c filled in. Returns
 * false if out of memory. */
bool kl_check_search_init(struct kl_check_search *s);
enum kl_check_verdict kl_check_search_run(struct kl_check_search *s);
/* Frees the search, including the parts that checker.c filled in. */
void kl_check_search_done(struct kl_check_search *s);

#endif
