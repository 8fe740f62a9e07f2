/*
 * Maintains the keys that sign access tokens. The metadata leader creates a key, waits until every
 * node has it, starts signing with it, and creates the next key before this one gets old.
 * Signatures stay valid until the key is retired, long after its last token has expired.
 */
#include "server/handlers/access/principals.h"

#include "server/identity/cluster_key.h"

#include <stdio.h>

static enum kl_status maintenance_done(struct kl_call *call, enum kl_status status,
                                       struct kl_bytes packed, struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_REPLY;
    /* KL_CHANGED means that a concurrent call has already made the change. */
    return st == KL_CHANGED ? KL_OK : st;
}

static enum kl_status propose(struct kl_call *call, struct kl_changes *changes,
                              struct kl_plan *plan)
{
    return kl_propose_changes(call, changes, true, maintenance_done, plan);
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

/* Proposes to start signing with the key. It runs after the propagation barrier, when every node
 * either has the key or authorises no request until it does. */
static enum kl_status key_propagated(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes result, struct kl_plan *plan)
{
    (void)result;
    plan->step = KL_STEP_REPLY;
    return status == KL_OK ? propose(call, call->state, plan) : status;
}

static enum kl_status activate_key(struct kl_call *call, const char *name,
                                   struct kl_changes *changes, struct kl_plan *plan)
{
    struct kl_metadata_entry e;
    const enum kl_status st = kl_read_metadata(call, KL_ITEM_KEY, name, &e);
    Kluis__Item__ClusterKey *key = e.value;

    if (key == NULL) {
        return st;
    }
    key->signs_from_ms = call->time_ms;
    kl_changes_put(changes, KL_ITEM_KEY, name, e.record, &key->base);
    call->state = changes; /* Keep the changes until every node has the key. */
    *plan = (struct kl_plan){
        .step = KL_STEP_WAIT, .start = kl_start_propagation, .then = key_propagated};
    return KL_OK;
}

/* ---- deleting expired assertions and seeds ---- */

enum { AT_ONCE = 1000 }; /* deletions per command; more than expire between two runs */

struct sweep {
    uint64_t now_ms;
    struct kl_changes *changes;
};

static bool visit_expired(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__Assertion *a = value;
    struct sweep *s = arg;

    if (a->expires_ms < s->now_ms) {
        kl_changes_delete(s->changes, record);
    }
    return kl_changes_count(s->changes) < AT_ONCE;
}

static bool drop_seed(void *arg, const Kluis__Store__ItemRecord *record)
{
    kl_changes_delete(arg, record);
    return kl_changes_count(arg) < AT_ONCE;
}

static enum kl_status drop_expired(struct kl_call *call, struct kl_changes *changes)
{
    const struct kl_view *view = &call->read->view;
    struct sweep s = {kl_call_earlier_ms(call), changes};
    const enum kl_status st = kl_expired_seeds(view, call->time_ms, drop_seed, changes);

    return st == KL_OK
               ? kl_item_scan(view, kl_metadata_id(), KL_ITEM_ASSERTION, "", visit_expired, &s)
               : st;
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

/* Invalidates refresh tokens and authorization codes by replacing their key. */
static enum kl_status revoke_tickets(struct kl_call *call, struct kl_changes *changes)
{
    Kluis__V1__RotateKeyResponse *r = (void *)call->response;

    r->refresh_tokens_ended = true;
    return kl_ticket_key_replace(&call->read->view, changes, call->keyring, call->entropy,
                                 call->time_ms);
}

enum kl_status kl_plan_identity_rotate_key(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__RotateKeyRequest *req = (const void *)call->request;
    struct kl_changes *changes = NULL;
    struct older older = {NULL, 0};
    enum kl_status st = kl_call_changes(call, &changes);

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
    /* This waits for propagation, so no node accepts a revoked key after the reply. */
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

/* ---- periodic maintenance ---- */

enum kl_status kl_plan_internal_tend_keys(struct kl_call *call, struct kl_plan *plan)
{
    struct kl_changes *changes = NULL;
    enum kl_key_step step = KL_KEYS_FINE;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st =
        kl_keys_due(&call->read->view, call->time_ms, call->calendar_ms, &step, name);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK && kl_response(call) == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    if (st != KL_OK) {
        return st;
    }
    switch (step) {
    case KL_KEYS_FINE:
        break;
    case KL_KEYS_MAKE:
        st = add_key(call, changes);
        return st == KL_OK ? propose(call, changes, plan) : st;
    case KL_KEYS_USE:
        return activate_key(call, name, changes, plan);
    case KL_KEYS_RETIRE:
        st = kl_metadata_drop(call, changes, KL_ITEM_KEY, name);
        break;
    case KL_KEYS_SWEEP:
        st = drop_expired(call, changes);
        break;
    }
    return st == KL_OK && kl_changes_count(changes) != 0 ? propose(call, changes, plan) : st;
}
