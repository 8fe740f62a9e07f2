/*
 * Applies membership changes while the cluster runs. The metadata group lists the nodes; this file
 * copies that list into the node's table, and changes the Raft members of the groups that this node
 * leads. The rules are in membership.h.
 * It also registers each node's data directory. The first one that connects is accepted. A
 * different one is accepted only after `kluis cluster replace-node`.
 */
#include "server/node/tasks/reconciler_parts.h"

#include "common/alloc.h"
#include "server/runtime/log.h"
#include "server/topology/change.h"

#include <stdio.h>
#include <string.h>

void kl_node_describe(struct kl_node *node, size_t i)
{
    const struct kl_config_node *n = &node->config.nodes[i];
    struct kl_node_info *info = &node->infos[i];

    info->node_id = n->id;
    info->name = n->name;
    info->region = n->region;
    info->client_address = n->client_address;
    info->witness = n->witness;
}

/* ---- reading the node list from the metadata group ---- */

static void copy_text(char *to, size_t len, const char *from)
{
    (void)snprintf(to, len, "%s", from);
}

/* Adds a node that is in the metadata group but not in the configuration to the node table, and
 * starts connecting to it. */
static void learn_new(struct kl_node *node, const Kluis__Store__NodeRecord *record)
{
    const size_t i = node->view.nodes_n;
    struct kl_config_node *n = &node->config.nodes[i];

    if (record->name[0] == 0) {
        return;
    }
    if (i == sizeof node->infos / sizeof node->infos[0]) {
        kl_log(KL_LOG_WARN, "node",
               "the node table is full after %zu current and former nodes; restart this process so "
               "that it can connect to the new node node=%llu",
               i, (unsigned long long)record->node_id);
        return;
    }
    n->id = record->node_id;
    copy_text(n->name, sizeof n->name, record->name);
    copy_text(n->region, sizeof n->region, record->region);
    copy_text(n->client_address, sizeof n->client_address, record->client_address);
    copy_text(n->peer_address, sizeof n->peer_address, record->peer_address);
    n->witness = record->witness;
    kl_node_describe(node, i);
    node->view.nodes_n = i + 1;
    if (kl_peers_add_node(node->peers, n->id, n->peer_address) != KL_OK) {
        kl_log(KL_LOG_ERROR, "node",
               "cannot add a new node to the peer table, so this node will not dial it node=%llu",
               (unsigned long long)n->id);
    }
    kl_log(KL_LOG_INFO, "node",
           "a node was added to the cluster node=%llu name=%s region=%s address=%s",
           (unsigned long long)n->id, n->name, n->region, n->peer_address);
}

void kl_node_learn_node(struct kl_node *node, const Kluis__Store__NodeRecord *record)
{
    if (kl_node_position(node, record->node_id) < 0) {
        learn_new(node, record);
    }
}

bool kl_node_is_member(struct kl_node *node, uint64_t id)
{
    struct kl_group_status status;

    for (size_t g = 0; g < KL_GROUPS_MAX; g++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[g]);

        if (host == NULL) {
            continue;
        }
        kl_group_status(kl_host_uv_group(host), &status);
        for (size_t i = 0; i < status.members_n; i++) {
            if (status.members[i].node_id == id) {
                return true;
            }
        }
    }
    return false;
}

/* Disconnects a peer that connected before any data directory was registered for its id, if a
 * different one has been registered since. Its next handshake is rejected. */
static void drop_unregistered(struct kl_node *node, size_t at,
                              const Kluis__Store__NodeRecord *record)
{
    uint64_t generation = 0;
    struct kl_peer_seen seen;

    (void)pthread_mutex_lock(&node->peers_lock);
    seen = node->seen[at];
    (void)pthread_mutex_unlock(&node->peers_lock);
    if (seen.handshake_done && kl_peers_connected(node->peers, record->node_id) &&
        kl_may_act_as_node(record, NULL, seen.uuid, seen.generation, &generation) == KL_FORBIDDEN) {
        kl_log(KL_LOG_WARN, "node",
               "disconnecting a peer: a different data directory was registered for its node id "
               "node=%llu",
               (unsigned long long)record->node_id);
        kl_peers_drop_node(node->peers, record->node_id);
    }
}

static unsigned marks_of(const Kluis__Store__NodeRecord *record)
{
    return (record->standby ? (unsigned)KL_NODE_STANDBY : 0) |
           (record->drained ? (unsigned)KL_NODE_DRAINED : 0) |
           (record->removed ? (unsigned)KL_NODE_REMOVED : 0);
}

static bool learn_one(void *arg, const Kluis__Store__NodeRecord *record)
{
    struct kl_node *node = arg;
    int i = kl_node_position(node, record->node_id);

    if (i < 0 && !record->removed) {
        learn_new(node, record);
        i = kl_node_position(node, record->node_id);
    }
    if (i < 0) {
        return true;
    }
    node->infos[i].marks = marks_of(record);
    /* A removed node stays connected until every group has dropped it from its member list. */
    if (record->removed && record->node_id != node->view.node_id &&
        kl_peers_connected(node->peers, record->node_id) &&
        !kl_node_is_member(node, record->node_id)) {
        kl_log(KL_LOG_INFO, "node", "disconnecting a peer that was removed node=%llu",
               (unsigned long long)record->node_id);
        kl_peers_drop_node(node->peers, record->node_id);
    }
    if (record->node_id != node->view.node_id) {
        drop_unregistered(node, (size_t)i, record);
    }
    return true;
}

/* Tells the cluster clock which nodes' clocks to use: all except those of removed nodes. */
static void learn_clocks(struct kl_node *node)
{
    const size_t known = node->view.nodes_n;
    uint64_t ids[KL_NODES_MAX];
    size_t n = 0;

    for (size_t i = 0; i < known && n < KL_NODES_MAX; i++) {
        if ((node->infos[i].marks & KL_NODE_REMOVED) == 0 ||
            node->infos[i].node_id == node->view.node_id) {
            ids[n++] = node->infos[i].node_id;
        }
    }
    kl_node_clock_members(node->clock, ids, n);
}

void kl_node_learn(struct kl_node *node, const struct kl_view *metadata)
{
    if (kl_core_nodes(metadata, learn_one, node) != KL_OK) {
        kl_log(KL_LOG_WARN, "node", "cannot read the list of nodes from the metadata group");
    }
    learn_clocks(node);
}

/* ---- data directories ---- */

static void propose_register(struct kl_reconciler *s, struct kl_group_work *w, uint64_t node_id,
                             const uint8_t uuid[KL_ID_LEN], bool replace, kl_group_done_fn done,
                             void *arg)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeRegister reg = KLUIS__LOG__NODE_REGISTER__INIT;
    Kluis__Store__NodeRecord details = KLUIS__STORE__NODE_RECORD__INIT;
    uint8_t copy[KL_ID_LEN];

    memcpy(copy, uuid, sizeof copy);
    reg.node_id = node_id;
    reg.data_uuid = (ProtobufCBinaryData){sizeof copy, copy};
    reg.replace = replace;
    reg.details = kl_node_position(s->node, node_id) < 0 ? NULL : &details;
    if (reg.details != NULL) {
        struct kl_config_node *n = &s->node->config.nodes[kl_node_position(s->node, node_id)];

        details.name = n->name;
        details.region = n->region;
        details.client_address = n->client_address;
        details.peer_address = n->peer_address;
        details.witness = n->witness;
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_REGISTER;
    command.node_register = &reg;
    if (kl_reconciler_propose(s, w, &command, done, arg)) {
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

void kl_registry_fill(struct kl_reconciler *s, struct kl_group_work *w, const struct kl_view *view)
{
    struct kl_node *node = s->node;

    const size_t n = node->view.nodes_n;

    for (size_t i = 0; i < n; i++) {
        uint64_t id = node->infos[i].node_id;
        struct kl_peer_seen seen;

        (void)pthread_mutex_lock(&node->peers_lock);
        seen = node->seen[i];
        (void)pthread_mutex_unlock(&node->peers_lock);
        if (id == node->view.node_id) {
            memcpy(seen.uuid, node->data.uuid, KL_ID_LEN);
            seen.handshake_done = true;
        }
        if (seen.handshake_done && to_be_registered(view, id)) {
            propose_register(s, w, id, seen.uuid, false, NULL, NULL);
            return; /* Only one registration is proposed in each round. */
        }
    }
}

/* ---- replacing a node ---- */

void kl_reconciler_replace(struct kl_reconciler *s, uint64_t node_id, kl_group_done_fn done,
                           void *arg)
{
    bool taken = false;

    (void)pthread_mutex_lock(&s->lock);
    if (s->replace_node == 0 && !s->stop) {
        s->replace_node = node_id;
        s->replace_us = kl_real_clock.mono_us(kl_real_clock.ctx);
        s->replace_done = done;
        s->replace_arg = arg;
        taken = true;
        (void)pthread_cond_signal(&s->wake);
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (!taken) {
        done(arg, KL_EXHAUSTED);
    }
}

/* Returns true if the node has tried to connect with an unregistered data directory after since_us,
 * and copies that directory's uuid. Earlier attempts are ignored, because that directory may have
 * been recreated since. */
static bool tried_to_connect(struct kl_node *node, uint64_t id, uint64_t since_us,
                             uint8_t uuid[KL_ID_LEN])
{
    int i = kl_node_position(node, id);
    bool yes;

    if (i < 0 || id == node->view.node_id) {
        return false;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    yes = node->seen[i].refused_us > since_us;
    memcpy(uuid, node->seen[i].refused_uuid, KL_ID_LEN);
    (void)pthread_mutex_unlock(&node->peers_lock);
    return yes;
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
    const struct kl_clock *agreed = kl_node_clock_agreed(s->node->clock);
    struct kl_host_uv *host = kl_node_host(s->node, 0);
    Kluis__Store__NodeRecord *record = NULL;
    struct kl_replacement r = {
        .leads = leads,
        .knocks = leads && tried_to_connect(s->node, id, since_us, uuid),
        .connected = kl_peers_connected(s->node->peers, id),
        .now_ms = agreed->wall_ms(agreed->ctx),
        .waited_ms = (kl_real_clock.mono_us(kl_real_clock.ctx) - since_us) / 1000,
    };
    enum kl_replace_step step;
    struct kl_read read;

    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        r.readable = true;
        r.record = kl_core_node(&read.view, NULL, id, &record) == KL_OK ? record : NULL;
        kl_group_read_local_end(kl_host_uv_group(host), &read);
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
    kl_group_done_fn done;
    uint64_t since;
    uint64_t id;
    void *arg;

    (void)pthread_mutex_lock(&s->lock);
    id = s->replace_node;
    since = s->replace_us;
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
        propose_register(s, metadata, id, uuid, true, done, arg);
    } else {
        done(arg, status);
    }
}

/* ---- changing the members of Raft groups ---- */

static struct kl_heard heard_now(struct kl_node *node)
{
    const size_t known = node->view.nodes_n;
    struct kl_heard heard = {.self = node->view.node_id};

    for (size_t i = 0; i < known; i++) {
        if (kl_peers_connected(node->peers, node->infos[i].node_id)) {
            heard.ids[heard.n++] = node->infos[i].node_id;
        }
    }
    return heard;
}

static void change_done(void *arg, enum kl_status status)
{
    struct kl_member_work *w = arg;

    if (status != KL_OK) {
        kl_log(KL_LOG_WARN, "reconciler", "membership change failed group=%u status=%s",
               (unsigned)w->group, kl_status_name(status));
    }
    atomic_store(&w->changing, false);
}

static void change(struct kl_member_work *w, struct kl_group *group, enum kl_member_change what,
                   uint64_t node_id, const char *address)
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
           (unsigned)w->group, names[what], (unsigned long long)node_id);
    kl_group_change(group, what, node_id, address, change_done, w);
}

/* Writes the places of the other registered nodes in a group, and returns their number. */
static size_t read_places(struct kl_node *node, const struct kl_view *metadata, uint16_t group,
                          struct kl_place places[KL_NODES_KNOWN_MAX])
{
    const size_t known = node->view.nodes_n;
    /* A replica that is still catching up may hold an old topology, which must remove no member. */
    const bool current = kl_node_has_caught_up(node);
    const struct kl_topology *t = kl_node_read_layout(node)->topology;
    size_t n = 0;

    for (size_t i = 0; i < known; i++) {
        const struct kl_node_info *info = &node->infos[i];
        Kluis__Store__NodeRecord *record = NULL;

        if (info->node_id != node->view.node_id &&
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

void kl_node_reconcile(struct kl_node *node, struct kl_group *group,
                       const struct kl_group_status *status, struct kl_member_work *w)
{
    const struct kl_shard *shard = kl_topology_shard(kl_node_topology(node), w->group);
    struct kl_host_uv *metadata = kl_node_host(node, 0);
    struct kl_place places[KL_NODES_KNOWN_MAX];
    const struct kl_place *place;
    enum kl_member_change what;
    struct kl_heard heard;
    const char *address;
    struct kl_read read;
    size_t n;

    if ((w->group != 0 && (shard == NULL || shard->state == KL_SHARD_RETIRING)) ||
        metadata == NULL || atomic_load(&w->changing) ||
        kl_group_read_local(kl_host_uv_group(metadata), &read) != KL_OK) {
        return;
    }
    n = read_places(node, &read.view, w->group, places);
    kl_group_read_local_end(kl_host_uv_group(metadata), &read);
    heard = heard_now(node);
    place = kl_next_group_change(status, &heard, places, n, &what, &address);
    if (place != NULL) {
        change(w, group, what, place->node_id, address);
    }
}

/* ---- checks for adding and removing nodes ---- */

enum kl_status kl_node_may_add(void *ctx, const char *region, bool witness, char *why,
                               size_t why_len)
{
    struct kl_node *node = ctx;
    struct kl_group *metadata = kl_host_uv_group(kl_node_host(node, 0));
    struct kl_census *census = kl_calloc(1, sizeof *census);
    struct kl_read read;
    enum kl_status st = census == NULL ? KL_NO_MEMORY : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_census_read_nodes(&read.view, census);
        kl_group_read_local_end(metadata, &read);
    }
    if (st == KL_OK) {
        st = kl_topology_may_add(kl_node_read_layout(node)->topology, census, region, witness, why,
                                 why_len);
    }
    kl_free(census);
    return st;
}

static bool among(const uint64_t *ids, size_t n, uint64_t id)
{
    for (size_t i = 0; i < n; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

/* Reads the marks of the first `known` nodes of the table from the metadata replica. The table's own
 * marks can lack a change that was acknowledged since the reconciler's last round. */
static enum kl_status read_marks(struct kl_node *node, size_t known, unsigned *marks)
{
    struct kl_group *metadata = kl_host_uv_group(kl_node_host(node, 0));
    struct kl_read read;
    enum kl_status st = kl_group_read_local(metadata, &read);

    if (st != KL_OK) {
        return st;
    }
    for (size_t i = 0; st == KL_OK && i < known; i++) {
        Kluis__Store__NodeRecord *record = NULL;

        st = kl_core_node(&read.view, NULL, node->infos[i].node_id, &record);
        marks[i] = st == KL_OK ? marks_of(record) : 0;
        st = st == KL_NOT_FOUND ? KL_OK : st; /* The node has not joined yet. */
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    kl_group_read_local_end(metadata, &read);
    return st;
}

/* Returns true if the node's region is being removed, and the group remains after that. */
static bool leaves_with_region(const struct kl_topology *t, uint16_t group,
                               const struct kl_node_info *info)
{
    const struct kl_region *region = kl_topology_region(t, info->region);

    return region != NULL && region->removing &&
           (group == 0 || kl_topology_home_of(t, group) != region);
}

enum kl_status kl_node_may_leave(void *ctx, const uint64_t *ids, size_t n, bool permanently,
                                 char *why, size_t why_len)
{
    struct kl_node *node = ctx;
    const struct kl_node_layout *layout = kl_node_read_layout(node);
    const struct kl_heard heard = heard_now(node);
    const size_t known = node->view.nodes_n;
    struct kl_seat seats[KL_NODES_KNOWN_MAX];
    unsigned marks[KL_NODES_KNOWN_MAX] = {0};
    enum kl_status st = read_marks(node, known, marks);

    for (size_t g = 0; st == KL_OK && g < layout->groups_n; g++) {
        struct kl_host_uv *host = kl_node_host(node, layout->groups[g]);
        struct kl_group_status status = {.id = layout->groups[g]};
        size_t seats_n = 0;

        /* A replica that is still joining or is leaving has an outdated member list. */
        if (host != NULL && atomic_load(&node->expected[status.id])) {
            kl_group_status(kl_host_uv_group(host), &status);
        }
        for (size_t i = 0; i < known; i++) {
            const struct kl_node_info *info = &node->infos[i];

            if ((marks[i] & (KL_NODE_STANDBY | KL_NODE_REMOVED)) == 0 &&
                node->view.votes(node, layout->groups[g], info->node_id)) {
                seats[seats_n++] = (struct kl_seat){
                    .node_id = info->node_id,
                    .may_lead =
                        !info->witness && (marks[i] & KL_NODE_DRAINED) == 0 &&
                        !kl_node_is_known_unable(node, info->node_id) &&
                        !(permanently && leaves_with_region(layout->topology, status.id, info)),
                    .goes = among(ids, n, info->node_id),
                };
            }
        }
        st = kl_may_leave(&status, &heard, seats, seats_n, permanently, why, why_len);
    }
    return st;
}
