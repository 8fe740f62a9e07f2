/*
 * Declares the operations and replies that clients.c and requests.c exchange. clients.c chooses
 * operations and checks the replies; requests.c replaces a node's handlers.
 */
#ifndef SIM_CLIENTS_H
#define SIM_CLIENTS_H

#include "tests/sim/regions.h"

enum { SIM_CLIENTS_MAX = 8, SIM_NAMES_MAX = 4, SIM_VERSIONS_KNOWN = 64, SIM_VALUE_MAX = 32 };

#define SIM_VAULT "sim-vault"

enum sim_op_class {
    SIM_OP_USER,
    SIM_OP_GROUP_INIT, /* set-up, before the users come */
    SIM_OP_VAULT_CREATE,
    SIM_OP_LEVEL_RAISE,
};

/* One client operation, which is retried on one node after another until it finishes. */
struct sim_op {
    enum sim_op_class class;
    enum kl_history_kind kind;
    unsigned client, name;
    unsigned replica; /* index of the group in the plan */
    uint8_t request_id[KL_ID_LEN];
    uint8_t ask[KL_ID_LEN]; /* The version that a get-version requests. */
    uint64_t expires_ms, deadline_us;
    size_t history; /* The operation's index in the history; only for USER operations. */
    unsigned attempts;
    unsigned unknown; /* attempts that may have had an effect */
    bool final;       /* True for the final reads of a run, which must succeed. */
    bool ended;
    uint64_t started_us;
};

/* A node's reply to an operation. */
struct sim_reply {
    enum kl_status status; /* The status of the call. `result` is valid only if this is KL_OK. */
    bool nothing_done;     /* For a failed call: true if it certainly had no effect. */
    enum kl_status result; /* The result of the command or query. */
    uint64_t leader;       /* The id of the likely leader, or 0. */
    unsigned replica;      /* The position of the group that answers. */
    uint16_t route;        /* The id of the group that probably has the vault now, or 0. */
    bool has_version;
    uint8_t version[KL_ID_LEN];
    char value[SIM_VALUE_MAX];
};

struct sim_clients {
    struct sim_op *ops;
    size_t ops_n, ops_cap;
    unsigned running;
    bool ready; /* True once the set-up operations have finished. */
    unsigned setup_left;
    bool draining, finishing;
    unsigned final_left;
    uint64_t leader[SIM_GROUPS_MAX]; /* The last known leader of each group. */
    /* The position of the group in which each client expects each vault. */
    unsigned route[SIM_CLIENTS_MAX][SIM_VAULTS_MAX];
    struct {
        uint8_t id[SIM_VERSIONS_KNOWN][KL_ID_LEN];
        size_t n; /* The number learned so far; only the newest are kept. */
    } versions[SIM_NAMES_MAX];
};

static inline bool sim_is_read(enum kl_history_kind kind)
{
    return kind == KL_HISTORY_GET || kind == KL_HISTORY_GET_VERSION ||
           kind == KL_HISTORY_GET_DELETED;
}

/* Returns true if a read stands for an expensive key operation. Like one, it needs the current
 * records of the vault and the object, and any replica may serve it. */
static inline bool sim_is_key_operation(const struct sim_world *w, const struct sim_op *op)
{
    return w->plan.followers && sim_is_read(op->kind) && op->request_id[8] % 2 == 0;
}

/* Produces the value that operation number `op` writes: as text, or as a 16-byte data directory
 * id. */
void sim_op_value(size_t op, char out[SIM_VALUE_MAX]);
void sim_op_uuid(size_t op, uint8_t out[KL_ID_LEN]);
/* Produces the name of object number `name`, or the node id that represents it in the metadata
 * group. */
void sim_op_name(unsigned name, char out[16]);
/* Returns the kind of object that this run uses: secrets or certificates. */
uint32_t sim_kind(const struct sim_world *w);
/* Returns a command that creates a vault. It is valid until the next call and borrows both
 * arguments. */
Kluis__Log__Command *sim_vault_create(char *name, uint8_t id[KL_ID_LEN]);
/* Returns the number of the vault that holds the operation's object. */
static inline unsigned sim_op_vault(const struct sim_world *w, const struct sim_op *op)
{
    return w->plan.topology ? op->name % w->plan.vaults : 0;
}
static inline uint64_t sim_op_node_id(unsigned name)
{
    return 1000u + name;
}

#endif
