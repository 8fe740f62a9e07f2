/*
 * Defines the interface between the RPC dispatcher (server/rpc) and the request handlers. Each RPC
 * method has a route (struct kl_route, a row of proto/methods.def) that names its handler.
 * A handler reads the request and the store, and then fills in a plan (struct kl_plan) that says
 * what must happen next: reply, propose a command to the Raft group, call another node, or wait.
 * The dispatcher carries out that step and passes the outcome to the plan's `then` callback, which
 * fills in the next plan.
 * Handlers never send or propose anything themselves, leave permission checks to the dispatcher,
 * and block only on the store or an HSM. One worker thread at a time serves a call, so a handler
 * may keep data between steps in call->state without a lock.
 */
#ifndef KL_PLAN_H
#define KL_PLAN_H

#include "common/buf.h"
#include "common/reason.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "server/core/core.h"
#include "server/crypto/keyring/keyring.h"
#include "server/handlers/guards.h"
#include "server/raft/group/group.h"
#include "server/runtime/clock.h"

#include "rpc.pb-c.h"

struct kl_call;
struct kl_node_view; /* The handlers' interface to their node; see server/handlers/node_view.h. */

/* Selects the Raft group that a call belongs to, and the node that serves the call. */
enum kl_scope {
    KL_SCOPE_NODE,     /* The receiving node answers about itself; no group is involved. */
    KL_SCOPE_METADATA, /* The leader of the metadata group serves the call. */
    /* The leader of the group that stores the vault named in the request serves the call. */
    KL_SCOPE_VAULT,
    /* For lists of vaults: the leader of the group named in the page token serves the call. */
    KL_SCOPE_VAULTS,
    KL_SCOPE_GROUP, /* This node's replica of the group named in the request serves the call. */
};

/* Classifies a method for the audit log. */
enum kl_audit_class {
    KL_AUDIT_NONE,
    KL_AUDIT_READ,
    KL_AUDIT_WRITE,
    KL_AUDIT_LOGIN,
    KL_AUDIT_LONG_TERM,
    KL_AUDIT_PRIVILEGED
};

/* Concurrency slots for slow calls. Only one call of each slot runs at a time, so that the other
 * worker threads stay free for short calls. */
enum kl_slot {
    KL_SLOT_NONE,   /* A short call, which needs no slot. */
    KL_SLOT_BLOB,   /* A backup or restore, which needs much memory. */
    KL_SLOT_DIGEST, /* A call that reads a group's whole store or a part of the audit log. */
    KL_SLOT_KEY,    /* A call that generates a private key, which takes seconds for a large key. */
    /* A call that hashes a password. Hashing needs much memory, and unauthenticated clients can
     * trigger it. */
    KL_SLOT_PASSWORD,
    KL_SLOT_HSM, /* A call that uses a key in an HSM, which may be slow to reach or may hang. */
    /* A key operation that computes for about a millisecond or more. Unlike the other slots, this
     * one admits a call for each CPU. */
    KL_SLOT_COMPUTE,
    KL_SLOTS
};

enum kl_step {
    /* Ends the call with call->response, or with the error that the handler returned. */
    KL_STEP_REPLY,
    /* Proposes plan->command to the call's group, and passes the outcome to plan->then. */
    KL_STEP_PROPOSE,
    /* Calls plan->method on the leader of plan->group, and passes the reply to plan->then. */
    KL_STEP_REMOTE,
    /* Sends plan->fan_out to its nodes in parallel, and calls plan->then when each has answered or
     * failed. The step itself fails only if nothing was sent. */
    KL_STEP_FAN_OUT,
    /* Starts an asynchronous operation with plan->start, and calls plan->then when it ends. */
    KL_STEP_WAIT,
    /* Starts a new read and runs the route's handler again, because the data it read has
     * changed. */
    KL_STEP_AGAIN,
};

/* One request for several nodes, which may include this one. It lives in the call's arena. */
struct kl_fan_out {
    /* A method of the Internal service, or one with KL_METHOD_RELAYED, which is called on behalf of
     * the caller. */
    const struct kl_method *method;
    struct kl_bytes request;
    unsigned timeout_ms; /* 0 means as long as the call's deadline allows. */
    size_t n;
    struct kl_node_answer {
        uint64_t node_id;
        enum kl_status status; /* The step sets this member and the packed response. */
        struct kl_bytes response;
    } nodes[KL_NODES_MAX];
};

struct kl_plan {
    enum kl_step step;
    /* The packed Command for KL_STEP_PROPOSE, or the packed request for KL_STEP_REMOTE. The
     * dispatcher takes ownership. */
    struct kl_buf command;
    /* Marks the step that makes the call's change, or that records its approval of a purge. The
     * command then carries a copy of a long-term audit record (server/audit/copies.h). A remote
     * method passes it on with kl_command_add_copy(), and an operation finds it in call->copy. */
    enum kl_plan_copy { KL_COPY_NONE, KL_COPY_CHANGE, KL_COPY_APPROVAL } copy;
    const uint8_t *new_vault_id; /* For that copy: the id of the vault that the step creates. */
    bool upkeep; /* For KL_STEP_PROPOSE: marks a maintenance command; see struct kl_proposal. */
    /* For KL_STEP_PROPOSE: the cluster time at which the command becomes outdated, or 0. If it has
     * not entered the log by then, the route's handler runs again with a new call->time_ms. */
    uint64_t outdated_ms;
    const struct kl_method *method; /* For KL_STEP_REMOTE: the method to call. */
    uint16_t group; /* For KL_STEP_REMOTE: the group whose leader receives the call. */
    /* For KL_STEP_REMOTE: the monotonic time at which the step fails, or 0 for the call's deadline. */
    uint64_t give_up_us;
    struct kl_fan_out *fan_out; /* For KL_STEP_FAN_OUT. */
    /* For KL_STEP_WAIT: starts the operation, which must call `done` when it ends. */
    void (*start)(struct kl_call *call, kl_group_done_fn done, void *arg);
    /* Continues the call after the step, and stores the next step in *plan. `status` is the outcome
     * of the proposal, remote call or wait. `result` is the packed CommandResult of a proposal or
     * the payload of a remote reply; the callback only borrows it. */
    enum kl_status (*then)(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                           struct kl_plan *plan);
};

/* A kl_realm_fn finds the access-control scope (the realm, such as a subscription or resource
 * group) that a request to the metadata group acts on. *out starts as the root scope "/". On
 * failure, the function records the invalid field in the call. */
struct kl_realm;
typedef enum kl_status (*kl_realm_fn)(struct kl_call *call, struct kl_realm *out);
/* Returns the extra permission that this request needs in `vault` in addition to the route's
 * permission, or KL_PERMISSION_NONE. */
typedef enum kl_permission (*kl_also_fn)(const struct kl_call *call,
                                         const Kluis__Store__VaultRecord *vault);

struct kl_route {
    const struct kl_method *method;
    enum kl_scope scope;
    bool barrier; /* The dispatcher starts a linearizable read before it runs the handler. */
    bool known;   /* The caller needs a valid bearer token but no permission. */
    /* The method verifies credentials, so a replica that may be stale never serves it. */
    bool login;
    bool keyless; /* The method needs no keys, so witnesses and sealed nodes also serve it. */
    /* The handler uses call->keyring. Only routes with a permission of the family cluster/
     * must say so, because witnesses and sealed nodes serve their other routes without a keyring. */
    bool needs_keys;
    /* The method is also served below KL_LEVEL_FLOOR, so its handler must not assume that level. */
    bool any_level;
    bool manages_vault; /* A caller that may change the vault's firewall also passes it. */
    enum kl_slot slot;
    enum kl_permission permission;
    enum kl_audit_class audit;
    const char *audited_request, *audited_response; /* Lists of fields; see methods.def. */
    size_t request_max; /* The maximum size of the packed request, in bytes. */
    /* The request field that selects the group: the vault name (KL_SCOPE_VAULT), the group id
     * (KL_SCOPE_GROUP) or the page token (KL_SCOPE_VAULTS). */
    const char *key_field;
    /* For KL_SCOPE_METADATA: finds the scope in which the permission is checked. NULL means the
     * root scope "/". */
    kl_realm_fn realm;
    /* For KL_SCOPE_VAULT: finds an extra permission that depends on the request. May be NULL. */
    kl_also_fn also;
    /* For KL_SCOPE_VAULT: further permissions that the caller needs on the whole vault. The list
     * ends with KL_PERMISSION_NONE. May be NULL. */
    const enum kl_permission *besides;
    /* The handler, which plans the first step of a call. On error, it returns the status and
     * records the invalid field with kl_call_field(). */
    enum kl_status (*plan)(struct kl_call *call, struct kl_plan *plan);
};

/* The approver of a purge is identified by a principal id, or by this prefix followed by the name
 * of a static token from the configuration file. */
#define KL_APPROVER_TOKEN "token:"

/* The state of one RPC call, as its handler sees it. The dispatcher owns all members. */
struct kl_call {
    const struct kl_route *route;
    /* Holds the request, the records that the handler reads, its state and the response. All but
     * the request are released before the handler starts again, and everything when the call ends.
     * If an allocation has failed, the dispatcher discards the plan and replies with
     * KL_NO_MEMORY. */
    struct kl_arena *arena;
    /* The call's concurrency slot, initially that of the route. A handler that finds that its short
     * call will be slow sets a slot here and returns KL_CHANGED. The dispatcher then runs the
     * handler again when that slot is free. */
    enum kl_slot slot;
    const ProtobufCMessage *request;
    ProtobufCMessage *response; /* The handler creates it with kl_response(). */
    /* The caller, if the configuration file defines it; otherwise NULL. */
    const struct kl_principal *principal;
    const struct kl_auth *static_tokens; /* All principals of that file. May be NULL. */
    /* The caller, if it is a principal stored in the metadata group; otherwise NULL. */
    const struct kl_who *who;
    /* The caller authenticated with an operator token derived from the seal
     * (server/auth/operator.h). */
    bool by_seal;
    bool by_schedule; /* The caller is the program that a node started for a scheduled backup. */
    /* The expiry time of the caller's bearer token. Set only together with `who`. */
    uint64_t token_expires_ms;
    const char *remote; /* The caller's network address, or "node ID" for a peer. Borrowed. */
    /* Returns true if a list of vaults may show this vault to the caller. If the pointer is NULL,
     * all vaults are visible. */
    bool (*sees)(const struct kl_call *call, const Kluis__Store__VaultRecord *vault);
    /* Returns KL_OK if a list may show the object's name to the caller, else KL_FORBIDDEN. */
    enum kl_status (*may_list)(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               uint32_t kind, const char *name);
    /* Returns KL_OK if the caller may sign with the vault's key of that name, else KL_FORBIDDEN.
     * Use it while call->read is open. */
    enum kl_status (*may_sign)(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                               const char *name);
    /* Does the same for a revocation in the vault's certificate authority of that name. */
    enum kl_status (*may_revoke)(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                 const char *name);
    /* Sets *yes if the approver of a purge still exists, is enabled, is permitted to make this
     * call, and has no token revocation after `serial`. Use it only for purges, while call->read is
     * open. */
    enum kl_status (*approver_may)(const struct kl_call *call, const char *approver,
                                   uint64_t serial, bool *yes);
    struct kl_write_guard guard;
    uint8_t request_id[KL_ID_LEN];
    uint64_t expires_ms;  /* The value for Command.expires_ms in the commands of this call. */
    uint64_t time_ms;     /* The cluster time when the call was accepted, or 0 if it is unknown. */
    uint64_t calendar_ms; /* The calendar time then, for the validity of keys and certificates. */
    uint64_t login_ms;    /* The time then for logins and tokens. */
    /* The monotonic time after which the caller no longer waits for the reply. */
    uint64_t deadline_us;
    /* `gone` returns true if the caller has already stopped waiting; it is NULL if that cannot be
     * known. `charge` counts memory against the node's budget for calls until this call ends, and
     * returns KL_EXHAUSTED if the budget is used up. */
    bool (*gone)(const struct kl_call *call);
    enum kl_status (*charge)(struct kl_call *call, size_t bytes);
    struct kl_group *group; /* The Raft group of the call, or NULL for KL_SCOPE_NODE. */
    /* The open read of the call's group if the route sets `barrier`; otherwise NULL. */
    struct kl_read *read;
    /* The record of the request's vault, which the dispatcher loaded from the open read for its own
     * checks, or NULL. kl_read_vault() shares it, so a handler must not change it. */
    Kluis__Store__VaultRecord *vault;
    bool stale; /* The read may return outdated data, because it is not linearizable. */
    /* NULL while the node is sealed; the dispatcher then refuses calls that need keys. */
    struct kl_keyring *keyring;
    const struct kl_entropy *entropy;
    const struct kl_clock *clock;
    const struct kl_node_view *node;
    enum kl_reason reason; /* The reason code for an error reply. */
    char field[64];        /* The name of the request field that caused the error, for the reply. */
    char explanation[240]; /* Tells the caller what is wrong with `field`. */
    /* The target of the call as "vault/name", for the audit log. */
    char subject[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
    /* A certificate that an internal CA has signed for this call, or NULL. The dispatcher adds it to
     * the audit record if the call has succeeded or proposed a command. */
    Kluis__V1__AuditedCertificate *issued;
    /* For the audit record: the ids of the principals whose access policies the call removes. */
    char **removed_policies;
    size_t removed_policies_n;
    /* For the audit record of a lifetime action: the method whose work it does, or NULL, and the
     * reason why that work has failed although the call succeeds. */
    const struct kl_method *effect;
    enum kl_status effect_status;
    Kluis__Log__AuditCopy *copy; /* For the command of a KL_STEP_WAIT (kl_plan.copy), or NULL. */
    char note[512];              /* A message that the dispatcher logs when the call ends. */
    bool alarming;               /* If true, `note` is logged as a warning. */
    bool leaving;                /* The call holds the node's flag; see kl_call_begin_leaving(). */
    void *state;                 /* Data that the handler keeps between steps, in the arena. */
};

/* Records the invalid request field and an explanation for the error reply, and returns
 * `status`. */
enum kl_status kl_call_field(struct kl_call *call, enum kl_status status, const char *field,
                             const char *explanation);

/* Sets the reason code of the reply and returns status. kl_call_field() clears the reason, so wrap
 * it: kl_call_reason(call, KL_REASON_..., kl_call_field(...)). */
enum kl_status kl_call_reason(struct kl_call *call, enum kl_reason reason, enum kl_status status);

/* Checks whether the caller still waits for the reply; long scans call this regularly. Returns
 * KL_OK, KL_TIMEOUT after the deadline, or KL_CANCELLED if the caller is gone. */
KL_MUST_USE enum kl_status kl_call_awaited(const struct kl_call *call);

/* Returns the table of all routes, in the order of the service descriptors, and sets *n to its
 * length. */
const struct kl_route *kl_routes(size_t *n);

/* Checks the route table against the service descriptors; call it at startup. Methods and routes
 * must correspond one to one, with matching message types, key fields and permissions. On a
 * mismatch, returns KL_INTERNAL and writes an explanation to `err`. */
KL_MUST_USE enum kl_status kl_routes_check(char *err, size_t err_len);

/* Returns the route for a method path, or NULL if the method is unknown. */
const struct kl_route *kl_route_find(const char *path);
const struct kl_route *kl_route_of(const struct kl_method *method);
/* Returns the offset of key_field in the request struct. The route must have a key field. */
size_t kl_route_key_offset(const struct kl_route *route);

/* Finds the group in which a list of vaults starts or, given a page token, continues. Returns
 * KL_INVALID_ARGUMENT for an invalid page token. */
KL_MUST_USE enum kl_status kl_vaults_page_group(const struct kl_route *route, const char *token,
                                                const struct kl_node_view *node, uint16_t *group);

#endif
