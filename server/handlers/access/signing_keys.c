/*
 * Maintains the keys that sign access tokens. The metadata leader creates a key, waits until every
 * node has it, starts signing with it, and creates the next key before this one gets old.
 * Signatures stay valid until the key is retired, long after its last token has expired.
 */
#include "server/handlers/access/principals.h"

#include "server/core/level.h"
#include "server/identity/cluster_key.h"

#include <stdio.h>

static enum kl_status done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                           struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    /* KL_CHANGED means that a concurrent call has already made the change. */
    return st == KL_CHANGED ? KL_OK : st;
}

static enum kl_status propose(struct kl_call *call, struct kl_changes *changes,
                              struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    enum kl_status st = kl_changes_command(changes, &command);

    return st == KL_OK ? kl_plan_propose(call, &command, true, done, plan) : st;
}

/* Generates a signing key and adds it to the changes. It is not used for signing until every node
 * has it. */
static enum kl_status add_key(struct kl_call *call, struct kl_changes *changes)
{
    struct kl_buf pkcs8 = KL_BUF(8192);
    struct kl_buf spki = KL_BUF(8192);
    uint8_t kid[KL_ID_LEN];
    char name[8 + KL_ID_HEX_LEN] = "sign/";
    enum kl_status st = call->entropy->fill(call->entropy->ctx, kid, sizeof kid);

    kl_hex_encode(kid, sizeof kid, name + 5);
    st = st == KL_OK ? kl_signing_key_make(&pkcs8, &spki) : st;
    st = st == KL_OK ? kl_cluster_key_put(changes, call->keyring, call->entropy, name,
                                          kl_buf_bytes(&pkcs8), kl_buf_bytes(&spki), call->time_ms)
                     : st;
    kl_buf_wipe(&pkcs8);
    kl_buf_wipe(&spki);
    (void)snprintf(call->note, sizeof call->note, "created a new signing key for access tokens");
    return st;
}

static enum kl_status make(struct kl_call *call, struct kl_changes *changes, struct kl_plan *plan)
{
    enum kl_status st = add_key(call, changes);

    return st == KL_OK ? propose(call, changes, plan) : st;
}

static void free_changes(void *state)
{
    kl_changes_free(state);
}

/* Proposes to start signing with the key. It runs after the propagation barrier, when every node
 * either has the key or authorises no request until it does. */
static enum kl_status everywhere(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes result, struct kl_plan *plan)
{
    (void)result;
    plan->step = KL_STEP_REPLY;
    return status == KL_OK ? propose(call, call->state, plan) : status;
}

static enum kl_status use(struct kl_call *call, const char *name, struct kl_plan *plan)
{
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_metadata_read(&call->read->view, KL_ITEM_KEY, name,
                                         &kluis__item__cluster_key__descriptor, &e);

    st = st == KL_OK && e.value != NULL ? kl_changes_new(call->entropy, &changes) : st;
    if (changes != NULL) {
        ((Kluis__Item__ClusterKey *)e.value)->signs_from_ms = call->time_ms;
        kl_changes_put(changes, KL_ITEM_KEY, name, e.record, e.value);
        call->state = changes; /* Keep the changes until every node has the key. */
        call->state_free = free_changes;
        *plan = (struct kl_plan){
            .step = KL_STEP_WAIT, .start = kl_start_propagation, .then = everywhere};
    }
    kl_metadata_end(&e);
    return st;
}

static enum kl_status retire(struct kl_call *call, const char *name, struct kl_changes *changes,
                             struct kl_plan *plan)
{
    Kluis__Store__ItemRecord *record = NULL;
    enum kl_status st =
        kl_core_item(&call->read->view, NULL, kl_metadata_id(), KL_ITEM_KEY, name, &record);

    if (st == KL_OK) {
        kl_changes_delete(changes, record);
        st = propose(call, changes, plan);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* ---- deleting expired assertions and seeds ---- */

enum { AT_ONCE = 1000 }; /* deletions per command; more than expire between two runs */

struct sweep {
    uint64_t now_ms;
    struct kl_changes *changes;
};

static bool visit_expired(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct sweep *s = arg;
    Kluis__Item__Assertion *a =
        kluis__item__assertion__unpack(&kl_pb_allocator, record->value.len, record->value.data);

    if (a != NULL && a->expires_ms < s->now_ms) {
        kl_changes_delete(s->changes, record);
    }
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    return kl_changes_count(s->changes) < AT_ONCE;
}

static bool drop_seed(void *arg, const Kluis__Store__ItemRecord *record)
{
    kl_changes_delete(arg, record);
    return kl_changes_count(arg) < AT_ONCE;
}

static enum kl_status sweep(struct kl_call *call, struct kl_changes *changes, struct kl_plan *plan)
{
    struct sweep s = {call->time_ms, changes};
    enum kl_status st = kl_expired_seeds(&call->read->view, call->time_ms, drop_seed, changes);

    st = st == KL_OK ? kl_core_items(&call->read->view, kl_metadata_id(), KL_ITEM_ASSERTION, "",
                                     visit_expired, &s)
                     : st;
    return st == KL_OK && kl_changes_count(changes) != 0 ? propose(call, changes, plan) : st;
}

/* ---- manual rotation ---- */

/* A replaced key is retired two hours after its successor starts signing. */
enum { KEYS_MAX = 16 };

struct older {
    struct kl_changes *changes; /* receives the deletion of each key; NULL to keep the keys */
    size_t n;
};

static bool visit_older(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct older *o = arg;

    if (strncmp(record->name, "sign/", 5) == 0) {
        o->n++;
        if (o->changes != NULL) {
            kl_changes_delete(o->changes, record);
        }
    }
    return true;
}

/* Invalidates refresh tokens and authorization codes by replacing their key. Older releases store
 * the new key but do not use it. */
static enum kl_status revoke_tickets(struct kl_call *call, struct kl_changes *changes)
{
    Kluis__V1__RotateKeyResponse *r = (void *)call->response;
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_call_level(call, &level);

    r->refresh_tokens_ended = level >= KL_LEVEL_12;
    return st == KL_OK ? kl_ticket_key_replace(&call->read->view, changes, call->keyring,
                                               call->entropy, call->time_ms)
                       : st;
}

enum kl_status kl_plan_identity_rotate_key(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RotateKeyRequest *req = (const void *)call->request;
    struct kl_changes *changes = NULL;
    struct older older = {NULL, 0};
    enum kl_status st = kl_changes_new(call->entropy, &changes);

    plan->step = KL_STEP_REPLY;
    older.changes = req->revoke ? changes : NULL;
    st = st == KL_OK ? kl_core_items(&call->read->view, kl_metadata_id(), KL_ITEM_KEY, "sign/",
                                     visit_older, &older)
                     : st;
    if (st == KL_OK && !req->revoke && older.n >= KEYS_MAX) {
        st = kl_call_field(
            call, KL_EXHAUSTED, "revoke",
            "the limit of 16 signing keys is reached; wait two hours or use --revoke");
    }
    st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK && req->revoke ? revoke_tickets(call, changes) : st;
    st = st == KL_OK ? add_key(call, changes) : st;
    if (st == KL_OK) {
        /* This waits for the propagation barrier, so no node accepts a revoked key after the
         * reply. */
        return kl_plan_changes(call, changes, plan);
    }
    kl_changes_free(changes);
    return st;
}

/* ---- periodic maintenance ---- */

enum kl_status kl_plan_internal_tend_keys(struct kl_call *call, struct kl_plan *plan)
{
    struct kl_changes *changes = NULL;
    enum kl_key_step step = KL_KEYS_FINE;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_keys_due(&call->read->view, call->time_ms, &step, name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK ? kl_changes_new(call->entropy, &changes) : st;
    if (st == KL_OK) {
        switch (step) {
        case KL_KEYS_FINE:
            break;
        case KL_KEYS_MAKE:
            st = make(call, changes, plan);
            break;
        case KL_KEYS_USE:
            st = use(call, name, plan);
            break;
        case KL_KEYS_RETIRE:
            st = retire(call, name, changes, plan);
            break;
        case KL_KEYS_SWEEP:
            st = sweep(call, changes, plan);
            break;
        }
    }
    kl_changes_free(changes);
    return st;
}
