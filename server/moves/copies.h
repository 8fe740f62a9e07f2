/*
 * Compares what the groups know about each vault, after `kluisd recover` has taken some of them back
 * in time. All functions are pure.
 *
 * Each group lists its facts. The facts about one name then decide which group owns the vault: the
 * one that the highest committed switch names, in whichever group that switch is recorded. The claim
 * is pointed at that group, and every other copy is fenced (server/core/move/fence.c).
 * server/node/tasks/topology/copies.h collects the facts and proposes the repairs.
 *
 * Before that, a running move is ended, unless the driver can finish it from the states of both
 * groups. A vault that has moved to a group without a copy is recorded as missing. Each repair
 * names the epoch that the check saw, and fails if the group knows a later one.
 */
#ifndef KL_MOVES_COPIES_H
#define KL_MOVES_COPIES_H

#include "server/core/core.h"

#include "rpc.pb-c.h"

#define KL_COPY_STEP_METHOD KL_RPC(Internal, CopyStep)

/* The values travel in CopyFact.kind. */
enum kl_copy_kind {
    /* Facts of a vault group. */
    KL_COPY_SERVED = 0,   /* The group has the live or deleted vault. */
    KL_COPY_LEAVING = 1,  /* The same, and a move is copying it. */
    KL_COPY_SWITCHED = 2, /* The source of a move keeps a hidden copy. */
    KL_COPY_STAGED = 3,   /* The target of a move has a complete hidden copy. */
    KL_COPY_PARTIAL = 4,  /* The target of a move has a part of the vault. */
    KL_COPY_FENCED = 5,
    KL_COPY_TRACE = 6,  /* The group has only the state of a move that has ended. */
    KL_COPY_PURGED = 7, /* The group has purged the vault, and has not released its name yet. */
    /* Facts of the metadata group. */
    KL_COPY_CLAIM = 8,
    KL_COPY_PENDING = 9,     /* The claim of a vault that is being created. */
    KL_COPY_MOVING = 10,     /* A running move whose outcome the metadata group does not know. */
    KL_COPY_CLEANING = 11,   /* A running move that has switched. */
    KL_COPY_DISCARDING = 12, /* A cancelled move whose target must still delete its copy. */
    KL_COPY_KINDS,
};

/* One thing that a group knows about a vault name. */
struct kl_copy {
    char vault[KL_VAULT_NAME_MAX + 1];
    uint8_t claim_id[KL_ID_LEN];
    enum kl_copy_kind kind;
    uint16_t group; /* The group that reports the fact. */
    /* The fact shows that the group `owner` had the vault at `rank`. The rank is 2e + 1 from the
     * switch of the move with epoch e, and 2e before it. 0 means that the fact shows nothing. For a
     * running move, `owner` is the target. */
    uint16_t owner;
    uint64_t rank;
    uint16_t source;  /* The source of a running move. */
    uint64_t epoch;   /* The epoch of the move, or of the last move that the record knows. */
    uint64_t journal; /* For a hidden copy, the position in the source's journal. */
    /* When the claim was made or the served vault was created; 0 if the node does not report it. */
    uint64_t created_ms;
    bool sweeping; /* The group is still removing the garbage of that move. */
};

/* Receives a fact, which is borrowed. Any status but KL_OK ends the list. */
typedef enum kl_status (*kl_copy_fn)(void *arg, const struct kl_copy *fact);

/* Lists the facts of a group, from at most `records` records after the position `after`, which is
 * empty at first. Replaces *next with the position of the next page, or empties it. */
KL_MUST_USE enum kl_status kl_copies_list(const struct kl_view *view, uint16_t group,
                                          struct kl_bytes after, size_t records, kl_copy_fn fn,
                                          void *arg, struct kl_buf *next);

/* What is known about the groups. Both arrays are indexed by group id. */
struct kl_copies_groups {
    bool active[KL_GROUPS_MAX];
    bool recovered[KL_GROUPS_MAX];
};

/* A command that corrects one thing, and the storage that it points to. It must not be copied. */
struct kl_copy_repair {
    uint16_t group;   /* The group in which to propose the command. */
    const char *what; /* A static text for the log, or NULL for a step that is of no interest. */
    /* There is no command. The name of `subject` must be released with Internal/ReleaseVault. */
    bool releases;
    Kluis__Log__Command command;
    Kluis__Log__CopyStep copy_step;
    Kluis__Log__MoveStep move_step;
    Kluis__Store__ClaimRepair claim_repair;
    struct kl_copy subject;
};

/* Judges all facts about one name. Returns false if they agree. Otherwise fills in the next repair;
 * once that is committed, collect the facts and judge them again. */
bool kl_copies_judge(const struct kl_copies_groups *groups, const struct kl_copy *facts, size_t n,
                     struct kl_copy_repair *out);

/* Fills in the request that has the leader of a group propose the command. *out points into
 * *storage, which the caller wipes, even after a failure. */
KL_MUST_USE enum kl_status kl_copy_step_request(uint32_t group, const Kluis__Log__Command *command,
                                                struct kl_buf *storage,
                                                Kluis__V1__CopyStepRequest *out);
/* Returns the status with which the group applied the command, from the packed response. */
KL_MUST_USE enum kl_status kl_copy_step_status(struct kl_bytes response);

#endif
