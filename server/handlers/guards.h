/*
 * Records the state of a vault against which a write was authorized, and adds it to the write's
 * command. The state machine refuses the command if that state has changed
 * (server/core/apply/guard.h), and the call is then authorized and planned again.
 * server/docs/guards.md lists what is checked where.
 */
#ifndef KL_HANDLERS_GUARDS_H
#define KL_HANDLERS_GUARDS_H

#include "common/buf.h"
#include "server/core/core.h"

struct kl_call;
struct kl_plan;

/* Room for the caller's access policy and for the revision of all access policies. */
enum { KL_GUARD_ITEMS_MAX = 2 };

struct kl_guard_id {
    bool present;
    uint8_t bytes[KL_ID_LEN];
};

struct kl_write_guard {
    /* The vault name, borrowed from the request; NULL if the call needs no guard. */
    const char *vault;
    struct kl_guard_id vault_id;
    bool role_based;
    uint32_t purge_approvals;
    struct kl_guard_id object_id; /* The id of the object that the call purges. */
    size_t items_n;
    struct {
        uint32_t kind;
        const char *name; /* The item's name; the string must stay valid until the call ends. */
        struct kl_guard_id id;
    } items[KL_GUARD_ITEMS_MAX];
    /* The handler's next step, which runs unless the guard was refused. */
    enum kl_status (*then)(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                           struct kl_plan *plan);
};

/* Records what the authorization of a write has read. vault is NULL if no vault has that name. */
KL_MUST_USE enum kl_status kl_guard_note(struct kl_call *call, const struct kl_view *view,
                                         const char *name, const Kluis__Store__VaultRecord *vault);
/* Adds the revision of the vault's access policies. Call it inside the read. */
KL_MUST_USE enum kl_status kl_guard_policies(struct kl_call *call);
/* Adds the id of the object that the call purges. */
void kl_guard_object(struct kl_call *call, struct kl_bytes object_id);
/* Adds the call's guard, which must exist, to a planned proposal. Needs feature level 12. */
KL_MUST_USE enum kl_status kl_guard_attach(struct kl_call *call, struct kl_plan *plan);

#endif
