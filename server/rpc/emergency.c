/* Decides when a node serves emergency reads, and which calls may use them; see emergency.h. */
#include "server/rpc/emergency.h"

#include "server/core/level.h"
#include "server/rpc/call.h"
#include "server/runtime/log.h"

#include "peer.pb-c.h"

#include <inttypes.h>

enum {
    REPORT_VALID_US = 3000000,       /* A survivor that hangs gets no calls after this time. */
    REPORT_MAX = 32 * KL_GROUPS_MAX, /* Leaves room for the fields of later releases. */
};

/* ---- the state of the node ---- */

enum state {
    NORMAL,   /* Emergency reads are off, or the replica has not been without a leader for long. */
    AGELESS,  /* The replica or the metadata replica does not know its age. */
    WITHHELD, /* One of the two is quarantined, or must first shred data or check its vaults. */
    EXPIRED,  /* One of the two is older than the configured duration. */
    SERVING,
};

static const char *refusal_of(enum state state)
{
    return state == AGELESS ? "this node has no leader and serves no emergency reads, because it "
                              "has heard no leader since it started"
           : state == WITHHELD
               ? "this node has no leader and serves no emergency reads, because its "
                 "replica is quarantined, must erase purged data, or is unchecked after a recovery"
               : "this node has no leader and serves no emergency reads, because its "
                 "data is older than emergency_reads allows";
}

void kl_emergency_configure(struct kl_dispatch *d, unsigned duration_ms,
                            unsigned election_timeout_ms)
{
    atomic_store(&d->emergency.after_us,
                 election_timeout_ms * UINT64_C(1000) * KL_EMERGENCY_AFTER_PCT / 100);
    atomic_store(&d->emergency.duration_us, duration_ms * UINT64_C(1000));
}

static bool is_removed(const struct kl_node_view *node)
{
    if (node->told_removed != NULL && node->told_removed(node->ctx)) {
        return true;
    }
    for (size_t i = 0; i < node->nodes_n; i++) {
        if (node->nodes[i].node_id == node->node_id) {
            return (atomic_load(&node->nodes[i].marks) & KL_NODE_REMOVED) != 0;
        }
    }
    return false;
}

/* Raises *age_us to the age of the replica, which may be NULL, and judges the result. */
static enum state add_age(const struct kl_dispatch *d, struct kl_group *group, uint64_t *age_us)
{
    uint64_t applied;
    uint64_t own_us;

    if (group != NULL &&
        (kl_group_withholds(group) || kl_node_is_held(d->o.node, kl_group_id(group)))) {
        return WITHHELD;
    }
    if (group == NULL || kl_group_age(group, &applied, &own_us) != KL_OK) {
        return AGELESS;
    }
    *age_us = own_us > *age_us ? own_us : *age_us;
    return *age_us > atomic_load(&d->emergency.duration_us) ? EXPIRED : SERVING;
}

static enum state state_of(struct kl_dispatch *d, uint16_t id, uint64_t *age_us)
{
    const struct kl_node_view *node = d->o.node;
    const struct kl_emergency *e = &d->emergency;
    const uint64_t since_us = atomic_load(&e->leaderless_us[id]);
    struct kl_group *group;
    enum state state;

    if (since_us == 0 || atomic_load(&e->duration_us) == 0 || node->witness ||
        kl_now_us(d) < since_us + atomic_load(&e->after_us)) {
        return NORMAL;
    }
    group = node->group(node->ctx, id);
    if (group == NULL || kl_group_leader(group) != 0 || kl_group_level(group) < KL_LEVEL_FLOOR ||
        !node->votes(node->ctx, id, node->node_id) || is_removed(node)) {
        return NORMAL;
    }
    *age_us = 0;
    state = add_age(d, group, age_us);
    return state == SERVING ? add_age(d, node->group(node->ctx, 0), age_us) : state;
}

bool kl_emergency_serves(struct kl_dispatch *d, uint16_t group, uint64_t *age_us)
{
    return state_of(d, group, age_us) == SERVING;
}

struct kl_emergency_status kl_emergency_status(struct kl_dispatch *d)
{
    struct kl_emergency_status status = {.answers = atomic_load(&d->emergency.answers)};

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        uint64_t age_us = 0;

        if (kl_emergency_serves(d, id, &age_us)) {
            status.serving = true;
            status.age_us = age_us > status.age_us ? age_us : status.age_us;
        }
    }
    return status;
}

static void note_hindrance(void *arg, const struct kl_problem *problem)
{
    bool *hindered = arg;

    if (problem->present && problem->severity == KL_SEVERITY_CRITICAL) {
        /* A metadata replica that is behind its leader authorizes no call. */
        const bool vaults_behind = strcmp(problem->kind, "behind") == 0 && problem->groups[0] != 0;

        *hindered |= !vaults_behind && strcmp(problem->kind, "no_leader") != 0;
    }
}

bool kl_emergency_is_hindered(const struct kl_dispatch *d)
{
    const struct kl_node_view *node = d->o.node;
    bool hindered = node->sealed(node->ctx);

    if (node->problems != NULL) {
        node->problems(node->ctx, note_hindrance, &hindered);
    }
    return hindered;
}

/* ---- other survivors ---- */

/* Returns the applied index of this node's replica if it serves emergency reads, or else 0. */
static uint64_t served_index(struct kl_dispatch *d, uint16_t id)
{
    struct kl_group *group = d->o.node->group(d->o.node->ctx, id);
    uint64_t applied = 0;
    uint64_t age_us = 0;

    return group != NULL && kl_emergency_serves(d, id, &age_us) &&
                   kl_group_age(group, &applied, &age_us) == KL_OK
               ? applied
               : 0;
}

/* Returns Survivor.metadata. Replicas that follow a leader count as equal, because their indexes
 * move faster than the reports. */
static uint64_t metadata_index(struct kl_dispatch *d)
{
    const uint64_t applied = served_index(d, 0);

    return applied == 0 ? UINT64_MAX : applied;
}

uint64_t kl_emergency_fresher(struct kl_dispatch *d, uint16_t group)
{
    const struct kl_node_view *node = d->o.node;
    uint64_t best_applied = served_index(d, group);
    uint64_t best_metadata;
    uint64_t best = 0;

    if (best_applied == 0) {
        return 0;
    }
    best_metadata = metadata_index(d);
    for (size_t i = 0; i < node->nodes_n; i++) {
        const struct kl_survivor *s = &d->emergency.survivors[i];
        const bool valid = kl_now_us(d) < atomic_load(&s->valid_until_us);
        const uint64_t applied = atomic_load(&s->applied[group]);
        const uint64_t metadata = atomic_load(&s->metadata);

        if (valid && applied != 0 &&
            (metadata == best_metadata ? applied > best_applied : metadata > best_metadata) &&
            node->connected(node->ctx, node->nodes[i].node_id)) {
            best = node->nodes[i].node_id;
            best_applied = applied;
            best_metadata = metadata;
        }
    }
    return best;
}

/* Returns false between the end of the metadata replica's lease and its first emergency read. */
static bool checks_tokens(struct kl_dispatch *d)
{
    struct kl_group *metadata = d->o.node->group(d->o.node->ctx, 0);

    return served_index(d, 0) != 0 ||
           (metadata != NULL && kl_group_is_current(metadata, KL_VIEW_LEASE_US));
}

bool kl_emergency_report(struct kl_dispatch *d, struct kl_buf *out)
{
    Kluis__Peer__Survivor m = KLUIS__PEER__SURVIVOR__INIT;
    const bool reported = d->emergency.reported;
    uint32_t groups[KL_GROUPS_MAX];
    uint64_t applied[KL_GROUPS_MAX];
    size_t n = 0;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        groups[n] = id;
        applied[n] = served_index(d, id);
        n += applied[n] != 0 && kl_emergency_fresher(d, id) == 0;
    }
    d->emergency.reported = n != 0 && checks_tokens(d) && !kl_emergency_is_hindered(d);
    m.metadata = metadata_index(d);
    m.groups = groups;
    m.applied = applied;
    m.n_groups = m.n_applied = d->emergency.reported ? n : 0;
    *out = KL_BUF(REPORT_MAX);
    return (reported || d->emergency.reported) && kl_pb_pack(&m.base, out) == KL_OK;
}

void kl_emergency_hear(struct kl_dispatch *d, uint64_t from_node, struct kl_bytes packed)
{
    const struct kl_node_info *from = kl_find_node(d->o.node, from_node);
    Kluis__Peer__Survivor *m =
        from == NULL || from->witness || packed.len > REPORT_MAX
            ? NULL
            : kluis__peer__survivor__unpack(&kl_pb_allocator, packed.len, packed.ptr);

    if (m != NULL && m->n_groups == m->n_applied) {
        struct kl_survivor *s = &d->emergency.survivors[from - d->o.node->nodes];
        uint64_t applied[KL_GROUPS_MAX] = {0};

        for (size_t i = 0; i < m->n_groups; i++) {
            if (m->groups[i] < KL_GROUPS_MAX) {
                applied[m->groups[i]] = m->applied[i];
            }
        }
        atomic_store(&s->metadata, m->metadata);
        for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
            atomic_store(&s->applied[id], applied[id]);
        }
        atomic_store(&s->valid_until_us, kl_now_us(d) + REPORT_VALID_US);
    }
    kl_pb_wipe_free((ProtobufCMessage *)m, &kl_pb_allocator);
}

/* ---- watching ---- */

static void log_change(struct kl_dispatch *d, uint16_t id)
{
    const enum state before = (enum state)d->emergency.logged[id];
    uint64_t age_us = 0;
    const enum state state = state_of(d, id, &age_us);

    if (state == before) {
        return;
    }
    d->emergency.logged[id] = (uint8_t)state;
    if (state == SERVING) {
        kl_log(KL_LOG_WARN, "rpc",
               "emergency reads have started, because this node has no leader; its answers may be "
               "out of date group=%u age_s=%" PRIu64 " limit_s=%" PRIu64,
               (unsigned)id, age_us / 1000000, atomic_load(&d->emergency.duration_us) / 1000000);
    } else if (state != NORMAL) {
        kl_log(KL_LOG_ERROR, "rpc", "%s group=%u", refusal_of(state), (unsigned)id);
    } else if (before == SERVING) {
        kl_log(KL_LOG_INFO, "rpc", "emergency reads have ended group=%u", (unsigned)id);
    }
}

static void log_fresher(struct kl_dispatch *d, uint16_t id)
{
    const uint64_t fresher = kl_emergency_fresher(d, id);

    if (fresher == d->emergency.logged_fresher[id]) {
        return;
    }
    d->emergency.logged_fresher[id] = fresher;
    if (fresher != 0) {
        kl_log(KL_LOG_INFO, "rpc",
               "emergency reads go to a node that has newer data group=%u node=%" PRIu64,
               (unsigned)id, fresher);
    } else if (d->emergency.logged[id] == SERVING) {
        kl_log(KL_LOG_WARN, "rpc",
               "this node answers emergency reads again, because no node with newer data serves "
               "them group=%u",
               (unsigned)id);
    }
}

void kl_emergency_watch(struct kl_dispatch *d)
{
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = d->o.node->group(d->o.node->ctx, id);
        _Atomic uint64_t *since_us = &d->emergency.leaderless_us[id];

        if (group == NULL || kl_group_leader(group) != 0) {
            atomic_store(since_us, 0);
        } else if (atomic_load(since_us) == 0) {
            atomic_store(since_us, kl_now_us(d));
        }
        log_change(d, id);
        log_fresher(d, id);
    }
}

/* ---- calls ---- */

bool kl_emergency_enter(struct kl_work *w, uint16_t group, enum kl_status *status)
{
    uint64_t age_us = 0;
    const enum state state = state_of(w->d, group, &age_us);

    if (state == NORMAL || w->head.consistency == KLUIS__V1__CONSISTENCY__QUORUM ||
        w->call.by_schedule || !kl_method_has(w->call.route->method, KL_METHOD_EMERGENCY)) {
        return false;
    }
    if (state != SERVING) {
        *status = kl_call_field(&w->call, *status, "consistency", refusal_of(state));
        return false;
    }
    if (w->head.decline_emergency) {
        w->emergency_offered = true;
        *status = kl_call_field(&w->call, KL_UNAVAILABLE, "consistency",
                                "this node has no leader and can answer only with an emergency "
                                "read, which the call declines");
        return false;
    }
    w->emergency = true;
    w->age_us = age_us > w->age_us ? age_us : w->age_us;
    /* The handler must not run before kl_emergency_defer(), or a login with a credential that only
     * the other node knows would count as a failure here. */
    return w->call.group == NULL || kl_group_id(w->call.group) != group ||
           kl_emergency_fresher(w->d, group) == 0;
}

void kl_emergency_defer(struct kl_work *w, enum kl_status *status)
{
    const struct kl_node_view *node = w->d->o.node;
    struct kl_group *group;

    w->attempt.deferred_to = 0;
    if (!w->emergency || *status == KL_NOT_LEADER || w->call.route->scope == KL_SCOPE_NODE) {
        return;
    }
    /* A call without a group was refused for its token, its roles or the name of its vault. */
    group = w->call.group != NULL ? w->call.group : node->group(node->ctx, 0);
    w->attempt.deferred_to = group == NULL ? 0 : kl_emergency_fresher(w->d, kl_group_id(group));
    if (w->attempt.deferred_to != 0) {
        w->attempt.hint = group;
        w->call.reason = KL_REASON_NONE;
        *status = kl_call_field(&w->call, KL_NOT_LEADER, "consistency",
                                "this node has no leader, and another node has newer data for "
                                "emergency reads");
    }
}

enum kl_status kl_emergency_check_age(struct kl_work *w)
{
    const struct kl_node_view *node = w->d->o.node;
    const enum state state = add_age(w->d, node->group(node->ctx, 0), &w->age_us);

    return state == SERVING
               ? KL_OK
               : kl_call_field(&w->call, KL_UNAVAILABLE, "consistency", refusal_of(state));
}

bool kl_emergency_was_offered(const struct kl_work *w, enum kl_status status)
{
    return w->emergency_offered && status == KL_UNAVAILABLE;
}

bool kl_emergency_answered(const struct kl_work *w, enum kl_status status)
{
    return w->emergency && w->forward.hops.target == 0 && !kl_status_info(status)->retry_safe;
}
