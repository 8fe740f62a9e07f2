/*
 * Changes the Raft members of the groups that this node leads, by the rules in
 * server/node/membership/membership.h. It also registers each node's data directory. The first one
 * that connects is accepted. A different one is accepted only after `kluis cluster replace-node`,
 * or if it is empty and `kluisd restore` left the node's place vacant.
 */
#include "server/node/tasks/reconciler/reconciler_parts.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

/* An older attempt to connect may have come from a data directory that no longer exists. */
enum { RECENT_US = 1000000 };

/* ---- data directories ---- */

static void propose_register(struct kl_reconciler *s, struct kl_group_work *w, uint64_t node_id,
                             const uint8_t uuid[KL_ID_LEN], bool replace,
                             Kluis__Log__AuditCopy *audit, kl_group_done_fn done, void *arg)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeRegister reg = KLUIS__LOG__NODE_REGISTER__INIT;
    Kluis__Store__NodeRecord details = KLUIS__STORE__NODE_RECORD__INIT;
    struct kl_config_node node;
    uint8_t copy[KL_ID_LEN];

    memcpy(copy, uuid, sizeof copy);
    reg.node_id = node_id;
    reg.data_uuid = (ProtobufCBinaryData){sizeof copy, copy};
    reg.replace = replace;
    for (size_t i = 0; i < s->o.env->view->nodes_n; i++) {
        if (s->o.nodes[i].id == node_id) {
            node = s->o.nodes[i];
            details.name = node.name;
            details.region = node.region;
            details.client_address = node.client_address;
            details.peer_address = node.peer_address;
            details.witness = node.witness;
            reg.details = &details;
        }
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_REGISTER;
    command.node_register = &reg;
    command.audit = audit;
    if (kl_reconciler_propose(w, &command, done, arg)) {
        kl_log(KL_LOG_INFO, "reconciler", "data directory registered node=%llu replace=%d",
               (unsigned long long)node_id, replace);
    } else if (done != NULL) {
        done(arg, KL_UNAVAILABLE);
    }
}

/* Returns true if the metadata group still lacks the node's record, data directory or name. */
static bool to_be_registered(const struct kl_view *view, uint64_t id)
{
    Kluis__Store__NodeRecord *record = NULL;
    enum kl_status st = kl_core_node(view, NULL, id, &record);
    bool yes = st == KL_NOT_FOUND || (st == KL_OK && !record->removed &&
                                      (record->data_uuid.len == 0 || record->name[0] == 0));

    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return yes;
}

/* Returns true if an empty data directory waits for a vacant place, and copies its id. */
static bool fills_vacancy(const struct kl_reconciler *s, const struct kl_view *view, uint64_t id,
                          uint8_t uuid[KL_ID_LEN])
{
    const uint64_t now_us = kl_clock_mono_us(s->o.env->clock);
    Kluis__Store__NodeRecord *record = NULL;
    const bool yes = s->o.refused_uuid != NULL && now_us > RECENT_US &&
                     s->o.refused_uuid(s->o.env->ctx, id, now_us - RECENT_US, true, uuid) &&
                     kl_core_node(view, NULL, id, &record) == KL_OK && kl_place_is_vacant(record);

    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return yes;
}

void kl_registry_fill(struct kl_reconciler *s, struct kl_group_work *w, const struct kl_view *view)
{
    const size_t n = s->o.env->view->nodes_n;

    for (size_t i = 0; i < n; i++) {
        const uint64_t id = s->o.nodes[i].id;
        uint8_t uuid[KL_ID_LEN];

        if (s->o.accepted_uuid(s->o.env->ctx, i, uuid) && to_be_registered(view, id)) {
            propose_register(s, w, id, uuid, false, NULL, NULL, NULL);
            return; /* Only one registration is proposed in each round. */
        }
        if (fills_vacancy(s, view, id, uuid)) {
            s->filled_vacancy_us = kl_clock_mono_us(s->o.env->clock);
            propose_register(s, w, id, uuid, true, NULL, NULL, NULL);
            return;
        }
    }
}

/* ---- replacing a node ---- */

void kl_reconciler_replace(struct kl_reconciler *s, uint64_t node_id, Kluis__Log__AuditCopy *copy,
                           kl_group_done_fn done, void *arg)
{
    bool taken = false;

    (void)pthread_mutex_lock(&s->lock);
    if (s->replace_node == 0 && !s->stop) {
        s->replace_node = node_id;
        s->replace_us = kl_clock_mono_us(s->o.env->clock);
        s->replace_copy = copy;
        s->replace_done = done;
        s->replace_arg = arg;
        taken = true;
        atomic_store(&s->round_us, 0);
        kl_task_wake(s->task);
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (!taken) {
        done(arg, KL_EXHAUSTED);
    }
}

/* Claims the pending replacement request. Returns false if kl_reconciler_stop() has already claimed
 * it and will call its callback. */
static bool take_request(struct kl_reconciler *s)
{
    bool mine;

    (void)pthread_mutex_lock(&s->lock);
    mine = s->replace_node != 0;
    s->replace_node = 0;
    (void)pthread_mutex_unlock(&s->lock);
    return mine;
}

/* Collects the inputs for kl_may_be_replaced() and returns its decision. `uuid` receives the new
 * data directory with which the node tries to connect. */
static enum kl_replace_step decide_replacement(struct kl_reconciler *s, bool leads, uint64_t id,
                                               uint64_t since_us, uint8_t uuid[KL_ID_LEN],
                                               enum kl_status *status)
{
    const struct kl_task_env *env = s->o.env;
    struct kl_group *group = kl_env_replica(env, 0);
    Kluis__Store__NodeRecord *record = NULL;
    struct kl_replacement r = {
        .leads = leads,
        .knocks = leads && s->o.refused_uuid(env->ctx, id, since_us, false, uuid),
        .connected = id == env->view->node_id || env->view->connected(env->view->ctx, id),
        .filled_vacancy = s->filled_vacancy_us != 0 &&
                          (kl_clock_mono_us(env->clock) - s->filled_vacancy_us) / 1000 < KL_DAY_MS,
        .now_ms = kl_clock_wall_ms(env->clock),
        .waited_ms = (kl_clock_mono_us(s->o.env->clock) - since_us) / 1000,
    };
    enum kl_replace_step step;
    struct kl_read read;

    if (group != NULL && kl_group_read_local(group, &read) == KL_OK) {
        r.readable = true;
        r.record = kl_core_node(&read.view, NULL, id, &record) == KL_OK ? record : NULL;
        kl_group_read_local_end(group, &read);
    }
    step = kl_may_be_replaced(&r, status);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return step;
}

void kl_registry_replace(struct kl_reconciler *s, struct kl_group_work *metadata, bool leads)
{
    enum kl_status status = KL_OK;
    uint8_t uuid[KL_ID_LEN] = {0};
    enum kl_replace_step step;
    Kluis__Log__AuditCopy *copy;
    kl_group_done_fn done;
    uint64_t since;
    uint64_t id;
    void *arg;

    (void)pthread_mutex_lock(&s->lock);
    id = s->replace_node;
    since = s->replace_us;
    copy = s->replace_copy;
    done = s->replace_done;
    arg = s->replace_arg;
    (void)pthread_mutex_unlock(&s->lock);
    if (id == 0) {
        return;
    }
    step = decide_replacement(s, leads, id, since, uuid, &status);
    if (step == KL_REPLACE_WAIT || !take_request(s)) {
        return;
    }
    if (step == KL_REPLACE_TAKE) {
        propose_register(s, metadata, id, uuid, true, copy, done, arg);
    } else {
        done(arg, status);
    }
}

/* ---- changing the members of Raft groups ---- */

struct kl_heard kl_connected_peers(const struct kl_node_view *view)
{
    const size_t known = view->nodes_n;
    struct kl_heard heard = {.self = view->node_id};

    for (size_t i = 0; i < known; i++) {
        if (view->connected(view->ctx, view->nodes[i].node_id)) {
            heard.ids[heard.n++] = view->nodes[i].node_id;
        }
    }
    return heard;
}

static void change_done(void *arg, enum kl_status status)
{
    struct kl_group_work *w = arg;

    if (status != KL_OK) {
        kl_log(KL_LOG_WARN, "reconciler", "membership change failed group=%u status=%s",
               (unsigned)w->id, kl_status_name(status));
    }
    atomic_store(&w->changing, false);
}

static void change(struct kl_group_work *w, enum kl_member_change what, uint64_t node_id,
                   const char *address)
{
    static const char *const names[] = {[KL_MEMBER_ADD] = "add",
                                        [KL_MEMBER_STANDBY] = "standby",
                                        [KL_MEMBER_VOTER] = "voter",
                                        [KL_MEMBER_SPARE] = "spare",
                                        [KL_MEMBER_REMOVE] = "remove"};

    if (atomic_exchange(&w->changing, true)) {
        return;
    }
    kl_log(KL_LOG_INFO, "reconciler", "changing the membership group=%u change=%s node=%llu",
           (unsigned)w->id, names[what], (unsigned long long)node_id);
    kl_group_change(w->group, what, node_id, address, change_done, w);
}

/* Writes the places of the other registered nodes in a group, and returns their number. */
static size_t read_places(const struct kl_task_env *env, const struct kl_view *metadata,
                          uint16_t group, struct kl_place places[KL_NODES_KNOWN_MAX])
{
    const size_t known = env->view->nodes_n;
    /* A replica that is still catching up may hold an old topology, which must remove no member. */
    const bool current = kl_env_has_caught_up(env);
    const struct kl_topology *t = kl_node_layout(env->view)->topology;
    size_t n = 0;

    for (size_t i = 0; i < known; i++) {
        const struct kl_node_info *info = &env->view->nodes[i];
        Kluis__Store__NodeRecord *record = NULL;

        if (info->node_id != env->view->node_id &&
            kl_core_node(metadata, NULL, info->node_id, &record) == KL_OK &&
            record->data_uuid.len != 0) {
            const bool stays = (info->marks & KL_NODE_REMOVED) == 0;
            const bool wanted = kl_topology_wants(t, group, info->region, info->witness);

            places[n] = (struct kl_place){.node_id = info->node_id,
                                          .member = stays && wanted,
                                          .standby = record->standby,
                                          .leaves = stays && !wanted};
            kl_member_address(info->node_id, record->generation, places[n].address);
            n += current || !places[n].leaves;
        }
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    return n;
}

void kl_reconcile_members(struct kl_group_work *w, const struct kl_group_status *status)
{
    const struct kl_task_env *env = w->reconciler->o.env;
    const struct kl_shard *shard = kl_topology_shard(env->topology(env->ctx), w->id);
    struct kl_group *metadata = kl_env_replica(env, 0);
    struct kl_place places[KL_NODES_KNOWN_MAX];
    const struct kl_place *place;
    enum kl_member_change what;
    struct kl_heard heard;
    const char *address;
    struct kl_read read;
    size_t n;

    if ((w->id != 0 && (shard == NULL || shard->state == KL_SHARD_RETIRING)) || metadata == NULL ||
        atomic_load(&w->changing) || kl_group_read_local(metadata, &read) != KL_OK) {
        return;
    }
    n = read_places(env, &read.view, w->id, places);
    kl_group_read_local_end(metadata, &read);
    heard = kl_connected_peers(env->view);
    place = kl_next_group_change(status, &heard, places, n, &what, &address);
    if (place != NULL) {
        change(w, what, place->node_id, address);
    }
}
