/*
 * Runs the checks that precede a handler: decoding, routing, authentication, authorization,
 * throttling and finding the Raft group.
 */
#include "server/rpc/call.h"

#include "server/rpc/permission_check.h"

#include "common/hash.h"
#include "server/core/level.h"

#include <string.h>

static enum kl_status check_head(struct kl_work *w)
{
    const struct kl_route *route = kl_route_find(w->head.method);
    enum kl_status st;

    if (route == NULL || (route->permission == KL_PERMISSION_NODE && w->origin.from_node == 0)) {
        return KL_UNIMPLEMENTED; /* To a client, methods for nodes look like unknown methods. */
    }
    w->call.route = route;
    w->call.slot = route->slot;
    /* An internal call or a token check is a step of a client's call, which is counted itself. */
    if (route->permission != KL_PERMISSION_NODE && !w->head.token_only) {
        atomic_fetch_add(kl_method_writes(route->method) ? &w->d->writes : &w->d->reads, 1);
    }
    st = w->front->check == NULL ? KL_OK : w->front->check(w->front_state, &w->call, &w->head);
    if (st != KL_OK) {
        return st;
    }
    if (w->head.deadline_ms > KL_DEADLINE_MAX_MS) {
        return kl_call_field(
            &w->call, KL_INVALID_ARGUMENT, "deadline_ms",
            "the deadline must be 1 to 60000 ms, or 0 for the default of 30000 ms");
    }
    /* This precedes authentication, which may have to read the disk. */
    if (route->scope != KL_SCOPE_NODE && atomic_load(&w->d->disk_hung)) {
        return kl_call_field(&w->call, KL_UNAVAILABLE, "node",
                             "this node's disk makes no progress; use another node");
    }
    return kl_read_check(w);
}

/* Notes the principal of an authenticated call, and reports it to the call's origin. */
static void identify(struct kl_work *w)
{
    const struct kl_who *who = w->call.who;
    const char *id = who == NULL ? w->call.principal->name : who->id;
    const char *name = who != NULL && strlen(who->name) < sizeof w->caller.name ? who->name : id;

    w->caller.key = (uint64_t)kl_hash(KL_HASH_START, id, strlen(id)) + 1;
    memcpy(w->caller.name, name, strlen(name) + 1);
    if (w->origin.known != NULL) {
        w->origin.known(w->origin.arg, &w->caller);
    }
}

/* Refuses an expiry after latest_ms, or lowers it if the cluster time may have run slower. A client
 * that was idle meanwhile overestimates that time, but still stops retrying at its own deadline. */
static enum kl_status limit_expiry(struct kl_work *w, uint64_t latest_ms)
{
    const struct kl_node_view *node = w->d->o.node;
    struct kl_clock_view clock;

    if (w->call.expires_ms <= latest_ms) {
        return KL_OK;
    }
    node->clock(node->ctx, &clock);
    if (!clock.has_differed) {
        return kl_call_field(&w->call, KL_INVALID_ARGUMENT, "expires_ms",
                             "the expiry time must be at most 70 s after the server's time");
    }
    w->call.expires_ms = latest_ms - KL_CLOCK_SKEW_MS / 2;
    return KL_OK;
}

/* Checks that a write has a request id, which prevents it from being applied twice, and sets the
 * time after which it must not be applied. */
static enum kl_status check_write(struct kl_work *w)
{
    const struct kl_call_head *head = &w->head;
    uint64_t now_ms = kl_time_ms(w->d);
    unsigned deadline_ms = head->deadline_ms == 0 ? KL_DEADLINE_DEFAULT_MS : head->deadline_ms;

    if (!kl_method_writes(w->call.route->method)) {
        return KL_OK;
    }
    if (head->request_id.len != KL_ID_LEN) {
        return kl_call_field(&w->call, KL_INVALID_ARGUMENT, "request_id",
                             "a write needs a request id of 16 random bytes");
    }
    if (now_ms == 0) {
        /* The node has just started and does not know the cluster time yet. */
        return KL_UNAVAILABLE;
    }
    memcpy(w->call.request_id, head->request_id.ptr, KL_ID_LEN);
    w->call.expires_ms =
        head->expires_ms != 0 ? head->expires_ms : now_ms + deadline_ms + KL_CLOCK_SKEW_MS / 2;
    return limit_expiry(w, now_ms + KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS);
}

/* Refuses an audited call while audit records are being lost, if audit_on_loss = refuse is
 * configured. */
static enum kl_status check_audit(struct kl_work *w)
{
    const struct kl_audit *trail = w->d->o.audit;

    if (w->call.route->audit == KL_AUDIT_NONE || trail == NULL || kl_audit_takes(trail)) {
        return KL_OK;
    }
    /* KL_UNAVAILABLE would make the client assume that a write may have been applied. */
    return kl_call_field(
        &w->call, KL_EXHAUSTED, "audit",
        "this node cannot write audit records and has audit_on_loss = refuse, so nothing was done");
}

/* Calls of nodes are exempt, because they serve client calls that are already counted. Operator
 * tokens are exempt too. */
enum kl_status kl_count_rate(struct kl_work *w)
{
    const struct kl_route *route = w->call.route;
    const char *who = w->call.principal != NULL ? w->call.principal->name
                      : w->call.who != NULL     ? w->call.who->id
                                                : NULL;
    const char *vault = "";

    if (who == NULL || w->call.by_seal || w->rate_counted) {
        return KL_OK;
    }
    if (route->scope == KL_SCOPE_VAULT) {
        vault = kl_work_vault_name(w);
    }
    w->rate_counted = true;
    if (kl_throttle_take(w->d->throttle, vault, who, route->method->rate, w->entered_us) == KL_OK) {
        return KL_OK;
    }
    kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_RATE);
    return kl_call_field(&w->call, KL_EXHAUSTED, "vault",
                         "the rate limit per 10 s for this kind of call was exceeded for this "
                         "vault or caller; nothing was done");
}

/* Returns false for the routes that an operator or a peer must be able to call without a seal. */
static bool needs_keys(const struct kl_route *route)
{
    return route->needs_keys || (route->scope != KL_SCOPE_NODE && !route->keyless &&
                                 route->permission != KL_PERMISSION_CLUSTER_READ &&
                                 route->permission != KL_PERMISSION_CLUSTER_ADMIN &&
                                 route->permission != KL_PERMISSION_CLUSTER_BACKUP);
}

/* Redirects a call that reached a witness, which serves no vaults, to a node that holds the
 * group. */
static enum kl_status send_elsewhere(struct kl_work *w)
{
    enum kl_status st = kl_find_group(w, true);

    return st == KL_OK ? KL_NOT_LEADER : st;
}

/* Returns true if the call must wait, because this node's replica of the metadata group is below
 * KL_LEVEL_FLOOR. kl_find_group() checks the call's own group, each time that it chooses one. */
static bool awaits_floor(const struct kl_work *w)
{
    const struct kl_node_view *node = w->d->o.node;
    const struct kl_group *metadata = node->group(node->ctx, 0);

    return (metadata == NULL || kl_group_level(metadata) < KL_LEVEL_FLOOR) &&
           !w->call.route->any_level;
}

static bool gone(const struct kl_call *call)
{
    /* `call` is the first member of kl_work. */
    return kl_caller_gone((const struct kl_work *)call);
}

/* Charges extra memory to a call until it ends. Returns KL_EXHAUSTED if its caller would exceed
 * its share of bytes_max. */
static enum kl_status charge(struct kl_call *call, size_t bytes)
{
    struct kl_work *w = (struct kl_work *)call; /* `call` is the first member of kl_work. */

    if (!kl_fair_take(w, KL_HELD_BYTES, bytes, w->d->o.bytes_max, w->d->o.bytes_max / 2)) {
        kl_dispatch_note_limited(w->d, &w->caller, KL_SHARED_MEMORY);
        return KL_EXHAUSTED;
    }
    w->size += bytes;
    return KL_OK;
}

static enum kl_status find_group(struct kl_work *w)
{
    const enum kl_status st = kl_find_group(w, false);

    return st == KL_NOT_LEADER && w->attempt.cached ? kl_find_group(w, true) : st;
}

static enum kl_status authenticate(struct kl_work *w)
{
    enum kl_status st;

    w->checked_index = kl_confirm_metadata_index(w);
    st = kl_authenticate(w);
    if (st == KL_OK && w->caller.key == 0 && (w->call.principal != NULL || w->call.who != NULL)) {
        identify(w);
    }
    return st;
}

/* Decodes the request, unless an earlier pass has done that. */
static enum kl_status decode(struct kl_work *w)
{
    enum kl_status st;

    if (w->call.request != NULL) {
        return KL_OK;
    }
    st = check_write(w);
    if (st == KL_OK) {
        st = w->front->request(w->front_state, &w->call);
        w->prepared = kl_arena_mark(&w->arena);
    }
    return st;
}

/* Returns the status of a failed check. A refusal that an outdated replica may have caused waits
 * until that replica is known to be current. */
static enum kl_status refuse(struct kl_work *w, enum kl_status status)
{
    if ((status == KL_FORBIDDEN && w->call.who != NULL) ||
        w->call.reason == KL_REASON_PRINCIPAL_DISABLED) {
        const enum kl_status proved = kl_confirm_require(w, NULL);

        if (proved != KL_OK) {
            return proved;
        }
    }
    if (status == KL_FORBIDDEN && w->call.request == NULL) {
        kl_record_denied(w);
    }
    return status;
}

/* Runs the checks that follow the caller's authentication, whose result is `st`. */
static enum kl_status admit(struct kl_work *w, enum kl_status st)
{
    struct kl_dispatch *d = w->d;

    if (st == KL_OK) {
        st = kl_authorise(w);
    }
    if (st == KL_OK) {
        st = check_audit(w);
    }
    if (st == KL_OK) {
        st = decode(w);
    }
    if (st == KL_OK) {
        st = kl_authorise_request(w);
    }
    /* A limit that a vault's callers share is only used up by those that have access to it. */
    if (st == KL_OK && !kl_throttle_is_per_vault(d->throttle)) {
        st = kl_count_rate(w);
    }
    if (st != KL_OK) {
        return refuse(w, st);
    }
    if (w->ring == NULL && needs_keys(w->call.route)) {
        return d->o.node->witness ? send_elsewhere(w) : KL_SEALED;
    }
    if (awaits_floor(w)) {
        return kl_call_field(&w->call, KL_UNAVAILABLE, "level",
                             "this node serves no calls until the cluster has reached feature "
                             "level 19; kluis cluster status shows what it waits for");
    }
    w->call.keyring = w->ring == NULL ? NULL : w->ring->ring;
    w->call.entropy = d->o.entropy;
    w->call.clock = d->o.clock;
    w->call.node = d->o.node;
    kl_work_read_clocks(w);
    w->call.deadline_us = w->deadline_us;
    w->call.remote = w->origin.remote;
    w->call.gone = gone;
    w->call.charge = charge;
    if (kl_is_permission_check(&w->call)) {
        w->call.slot = KL_SLOT_NONE; /* The check is quick, and a paused connection waits for it. */
    }
    w->checked = true;
    return find_group(w);
}

enum kl_status kl_prepare(struct kl_work *w)
{
    enum kl_status st = w->front->open(w->front_state, &w->origin, &w->body, &w->call, &w->head);

    if (st == KL_OK && w->head.remote != NULL) {
        const size_t len = strnlen(w->head.remote, sizeof w->origin.remote - 1);

        memcpy(w->origin.remote, w->head.remote, len);
        w->origin.remote[len] = 0;
    }
    if (st == KL_OK) {
        st = check_head(w);
    }
    if (st == KL_OK) {
        st = authenticate(w);
    }
    kl_fair_confirm(w);
    return admit(w, st);
}

enum kl_status kl_prepare_again(struct kl_work *w)
{
    struct kl_dispatch *d = w->d;

    w->checked = false;
    kl_who_release((struct kl_who *)(uintptr_t)w->call.who);
    w->call.who = NULL;
    w->call.principal = NULL;
    kl_shared_release(w->auth);
    (void)pthread_mutex_lock(&d->lock);
    w->auth = kl_shared_retain(d->auth);
    (void)pthread_mutex_unlock(&d->lock);
    return admit(w, authenticate(w));
}
