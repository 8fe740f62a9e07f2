/*
 * Connects server/peers to the rest of the node: decides whether to accept a peer's data directory,
 * routes incoming messages, and reacts when a peer rejects this node.
 */
#include "server/node/membership/level.h"

#include "common/alloc.h"
#include "server/config/settings.h"
#include "server/node/datadir/later_recovery.h"
#include "server/node/tasks/topology/replicas.h"
#include "server/raft/libraft/message.h"
#include "server/rpc/emergency.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static_assert((int)KL_SETTINGS_N <= (int)KL_PEER_SETTINGS_MAX,
              "the handshake must have room for all settings");

/* Reads a node's record from the local replica of the metadata group. Returns KL_NOT_FOUND if there
 * is none, or KL_UNAVAILABLE while the replica is not open. */
static enum kl_status record_of(struct kl_node *node, uint64_t id, Kluis__Store__NodeRecord **out)
{
    struct kl_host_uv *host = kl_node_host(node, 0);
    struct kl_read read;
    enum kl_status st;

    *out = NULL;
    if (host == NULL || kl_group_read_local(kl_host_uv_group(host), &read) != KL_OK) {
        return KL_UNAVAILABLE;
    }
    st = kl_core_node(&read.view, NULL, id, out);
    kl_group_read_local_end(kl_host_uv_group(host), &read);
    return st;
}

void kl_node_registered_address(struct kl_node *node, uint64_t node_id,
                                char out[KL_MEMBER_ADDRESS_LEN])
{
    Kluis__Store__NodeRecord *record = NULL;

    out[0] = 0;
    if (record_of(node, node_id, &record) == KL_OK && record->data_uuid.len != 0) {
        kl_member_address(node_id, record->generation, out);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

static bool has_log_entries(struct kl_node *node)
{
    struct kl_group_status status = {.last_index = 0};

    for (uint16_t id = 0; id < KL_GROUPS_MAX && status.last_index == 0; id++) {
        struct kl_host_uv *host = kl_node_host(node, id);

        if (host != NULL) {
            kl_group_status(kl_host_uv_group(host), &status);
        }
    }
    return status.last_index != 0;
}

void kl_node_note_own(struct kl_node *node)
{
    Kluis__Store__NodeRecord *record = NULL;
    uint64_t generation = 0;

    if (!atomic_load(&node->own_known) && record_of(node, node->view.node_id, &record) == KL_OK &&
        record->data_uuid.len != 0 &&
        kl_may_act_as_node(record, NULL, node->data.uuid, 0, &generation) == KL_OK) {
        atomic_store(&node->own_generation, generation);
        atomic_store(&node->own_known, true);
    }
    atomic_store(&node->own_empty,
                 !node->data.initial && !atomic_load(&node->own_known) && !has_log_entries(node));
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

static void on_facts(void *ctx, struct kl_peer_facts *own)
{
    struct kl_node *node = ctx;

    own->level = KL_LEVEL_NEWEST;
    own->empty = atomic_load(&node->own_empty);
    own->generation = atomic_load(&node->own_generation);
    own->election_timeout_ms = node->config.election_timeout_ms;
    kl_node_settings(node, own->settings);
    own->settings_n = KL_SETTINGS_N;
    own->certificate_ends_ms = atomic_load(&node->certificate_ends_ms);
}

/* Logs, once, a peer that has a valid cluster certificate but is not in the node list. Either it
 * was never added, or the local metadata replica is behind. */
static void log_unknown_node(struct kl_node *node, uint64_t id)
{
    if (atomic_exchange(&node->unauthenticated, id) != id) {
        kl_log(KL_LOG_WARN, "node",
               "rejected a node that has not been added to the cluster node=%llu hint=\"kluis "
               "cluster add-node --node-id %llu\"",
               (unsigned long long)id, (unsigned long long)id);
    }
}

/* Applies kl_may_act_as_node() to a peer's data directory, using the local metadata replica. Returns
 * KL_UNAVAILABLE while that replica is not open; the peer then retries. */
static enum kl_status judge(struct kl_node *node, size_t at, const uint8_t uuid[KL_ID_LEN],
                            uint64_t said, uint64_t *generation)
{
    Kluis__Store__NodeRecord *record = NULL;
    enum kl_status st = record_of(node, node->infos[at].node_id, &record);
    struct kl_group_status status = {0};
    uint8_t first[KL_ID_LEN];
    bool heard;

    (void)pthread_mutex_lock(&node->peers_lock);
    heard = node->seen[at].handshake_done;
    memcpy(first, node->seen[at].uuid, KL_ID_LEN);
    (void)pthread_mutex_unlock(&node->peers_lock);
    if (heard && st != KL_UNAVAILABLE) {
        kl_group_status(kl_host_uv_group(kl_node_host(node, 0)), &status);
    }
    /* No node has voted in Raft term 1, in which --init starts, so a peer may still return with a
     * reinitialised data directory. */
    heard = heard && status.term > 1;
    st = st == KL_OK || st == KL_NOT_FOUND
             ? kl_may_act_as_node(record, heard ? first : NULL, uuid, said, generation)
             : KL_UNAVAILABLE;
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st;
}

static enum kl_status on_check_uuid(void *ctx, uint64_t id, const uint8_t uuid[KL_ID_LEN],
                                    const struct kl_peer_facts *facts, char *why, size_t why_len)
{
    struct kl_node *node = ctx;
    int i = kl_node_position(node, id);
    uint64_t generation = 0;
    enum kl_status st;
    struct kl_peer_seen *seen;
    bool first = false;

    if (kl_later_recovery_rejects(node, id, uuid, why, why_len)) {
        return KL_ALREADY_EXISTS;
    }
    /* Reject an old release with KL_UNIMPLEMENTED, which makes it log the reason. KL_ALREADY_EXISTS
     * or KL_NOT_FOUND would make it exit. */
    if (!kl_node_level_fits(node, facts->level, why, why_len)) {
        if (i >= 0 && judge(node, (size_t)i, uuid, facts->generation, &generation) == KL_OK) {
            kl_node_level_yield(node, id, facts->level);
        }
        return KL_UNIMPLEMENTED;
    }
    if (i < 0) {
        log_unknown_node(node, id);
        return KL_UNAVAILABLE;
    }
    st = judge(node, (size_t)i, uuid, facts->generation, &generation);
    if (st != KL_OK && st != KL_FORBIDDEN) {
        return st;
    }
    seen = &node->seen[i];
    (void)pthread_mutex_lock(&node->peers_lock);
    if (st == KL_OK) {
        if (!seen->handshake_done || memcmp(seen->uuid, uuid, KL_ID_LEN) != 0 ||
            seen->generation != generation) {
            memset(seen->admitted, 0, sizeof seen->admitted);
        }
        memcpy(seen->uuid, uuid, KL_ID_LEN);
        seen->generation = generation;
        seen->handshake_done = true;
        seen->facts = *facts;
        if (memcmp(seen->refused_uuid, uuid, KL_ID_LEN) == 0) {
            seen->refused_us = 0;
        }
    } else {
        first = seen->refused_us == 0 || memcmp(seen->refused_uuid, uuid, KL_ID_LEN) != 0;
        memcpy(seen->refused_uuid, uuid, KL_ID_LEN);
        seen->refused_empty = facts->empty;
        seen->refused_us = kl_real_clock.mono_us(kl_real_clock.ctx);
    }
    (void)pthread_mutex_unlock(&node->peers_lock);
    if (st == KL_OK) {
        kl_node_compare_settings(node, id, facts);
    }
    if (first) {
        kl_log(KL_LOG_WARN, "node",
               "a known node has a new data directory, and is refused until it is replaced "
               "node=%llu hint=\"kluis cluster replace-node --node-id %llu\"",
               (unsigned long long)id, (unsigned long long)id);
    }
    return st;
}

/* Returns true if the peer's votes and acknowledgements count in the group: its data directory is
 * the original one, or the local member list contains its generation. */
static bool admitted(struct kl_node *node, uint64_t id, struct kl_group *group)
{
    const uint16_t group_id = kl_group_id(group);
    int at = kl_node_position(node, id);
    struct kl_group_status status;
    uint64_t generation;
    bool yes;

    if (at < 0) {
        return false;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    generation = node->seen[at].generation;
    yes = generation == 0 || node->seen[at].admitted[group_id];
    (void)pthread_mutex_unlock(&node->peers_lock);
    if (yes) {
        return true;
    }
    kl_group_status(group, &status);
    if (!kl_may_vote(&status, id, generation)) {
        return false;
    }
    (void)pthread_mutex_lock(&node->peers_lock);
    node->seen[at].admitted[group_id] = node->seen[at].generation == generation;
    (void)pthread_mutex_unlock(&node->peers_lock);
    return true;
}

/* Returns true if messages from this node id should be processed. A removed node is disconnected as
 * soon as it has left every group, because its certificate remains valid. */
static bool is_heard(struct kl_node *node, uint64_t id)
{
    int at = kl_node_position(node, id);

    if (at < 0 || (node->infos[at].marks & KL_NODE_REMOVED) == 0) {
        return at >= 0;
    }
    if (kl_node_is_member(node, id)) {
        return true;
    }
    if (atomic_load(&node->peers_open)) {
        kl_peers_drop_node(node->peers, id);
    }
    return false;
}

/* Records a peer's report that it is sealed. A sealed peer repeats the report every second, and
 * each report is valid for three seconds. */
static void hear_sealed(struct kl_node *node, uint64_t from, struct kl_bytes packed)
{
    enum { PACKED_MAX = 64, BELIEVED_US = 3000000 };
    const int i = kl_node_position(node, from);
    Kluis__Peer__Message *m =
        packed.len > PACKED_MAX
            ? NULL
            : kluis__peer__message__unpack(&kl_pb_allocator, packed.len, packed.ptr);

    if (i >= 0 && m != NULL && m->body_case == KLUIS__PEER__MESSAGE__BODY_SEALED) {
        atomic_store(&node->sealed_until_us[i],
                     m->sealed->sealed ? kl_real_clock.mono_us(kl_real_clock.ctx) + BELIEVED_US
                                       : 0);
        atomic_store(&node->conditions[i], m->sealed->conditions);
        atomic_store(&node->vault_bytes_max[i], m->sealed->vault_bytes_max);
    }
    kl_pb_wipe_free((ProtobufCMessage *)m, &kl_pb_allocator);
}

static void on_message(void *ctx, uint64_t from, uint16_t group, struct kl_bytes message)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, group);

    if (!is_heard(node, from)) {
        return;
    }
    if (group == KL_ROUND_FRAMES) {
        kl_rounds_receive(node->rounds, from, message);
        return;
    }
    if (group == KL_NODE_RECOVERY_FRAMES) {
        kl_later_recovery_hear_report(node, from, message);
        return;
    }
    if (group == KL_NODE_SEALED_FRAMES) {
        hear_sealed(node, from, message);
        return;
    }
    if (group == KL_NODE_FITNESS_FRAMES) {
        kl_fitness_receive(node->fitness, from, message, kl_real_clock.mono_us(kl_real_clock.ctx));
        return;
    }
    if (group == KL_EMERGENCY_FRAMES && atomic_load(&node->peers_open)) {
        kl_emergency_hear(node->dispatch, from, message);
        return;
    }
    if (group == KL_NODE_CLOCK_FRAMES) {
        kl_node_clock_receive(node->clock, from, message);
        return;
    }
    if (host != NULL &&
        (!kl_message_is_counted(message) || admitted(node, from, kl_host_uv_group(host))) &&
        kl_replicas_may_hear(node->replicas, kl_host_uv_group(host), message)) {
        kl_host_uv_receive(host, from, message);
    }
}

static void on_request(void *ctx, uint64_t from, struct kl_conn *conn, uint32_t stream,
                       struct kl_bytes call)
{
    struct kl_node *node = ctx;

    if (atomic_load(&node->peers_open) && is_heard(node, from)) {
        kl_rpc_peer_request(node->dispatch, from, conn, stream, call);
    }
}

void kl_node_tell_groups(struct kl_node *node, uint64_t id, bool connected)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[i]);

        if (host != NULL) {
            kl_host_uv_peer(host, id, connected);
        }
    }
}

/* Returns true if the peer's last handshake came from a release that ignores rounds. */
static bool lacks_rounds(struct kl_node *node, uint64_t id)
{
    const int at = kl_node_position(node, id);
    bool lacks;

    (void)pthread_mutex_lock(&node->peers_lock);
    lacks = at >= 0 && node->seen[at].facts.level < KL_LEVEL_20;
    (void)pthread_mutex_unlock(&node->peers_lock);
    return lacks;
}

static void on_peer(void *ctx, uint64_t id, bool connected)
{
    struct kl_node *node = ctx;

    kl_log(KL_LOG_INFO, "node", "peer %s node=%llu", connected ? "connected" : "lost",
           (unsigned long long)id);
    if (connected) {
        const int at = kl_node_position(node, id);

        if (at >= 0) { /* The peer may have returned with a release that reports none. */
            atomic_store(&node->conditions[at], 0);
            atomic_store(&node->vault_bytes_max[at], 0);
        }
        kl_node_clock_connected(node->clock, id);
        atomic_store(&node->seal.peer_is_new, true);
    }
    kl_rounds_set_without_rounds(node->rounds, id, connected && lacks_rounds(node, id));
    kl_node_tell_groups(node, id, connected);
}

/* ---- confirmation rounds ---- */

static void send_round(void *ctx, uint64_t to, uint16_t group, struct kl_bytes message)
{
    struct kl_node *node = ctx;

    if (atomic_load(&node->peers_open)) {
        kl_peers_send(node->peers, to, group, KL_LANE_CONTROL, message);
    }
}

static bool vouches(void *ctx, uint64_t id, uint16_t group, uint64_t term)
{
    struct kl_node *node = ctx;
    struct kl_host_uv *host = kl_node_host(node, group);

    if (host == NULL) {
        return false;
    }
    return id == node->view.node_id ? kl_replicas_may_confirm(node->replicas, group, term)
                                    : admitted(node, id, kl_host_uv_group(host));
}

static uint64_t calendar_ms(void *ctx)
{
    return kl_node_clock_vouched_ms(((struct kl_node *)ctx)->clock);
}

enum kl_status kl_node_open_rounds(struct kl_node *node)
{
    struct kl_rounds_options o = {
        .node_id = node->view.node_id,
        .clock = &kl_real_clock,
        .ctx = node,
        .send = send_round,
        .vouches = vouches,
        .calendar_ms = calendar_ms,
    };
    const enum kl_status st =
        kl_real_entropy.fill(kl_real_entropy.ctx, (uint8_t *)&o.first_id, sizeof o.first_id);

    return st == KL_OK ? kl_rounds_new(&o, &node->rounds) : st;
}

/* ---- when a peer rejects this node ---- */

/* Returns true if the local metadata replica confirms that this node was removed or that its data
 * directory was replaced. */
static bool is_removed_or_replaced(struct kl_node *node)
{
    Kluis__Store__NodeRecord *record = NULL;
    bool over = false;

    if (record_of(node, node->view.node_id, &record) == KL_OK) {
        over = record->removed ||
               (atomic_load(&node->own_known) &&
                !kl_bytes_eq(kl_bytes_of(record->data_uuid.data, record->data_uuid.len),
                             kl_bytes_of(node->data.uuid, KL_ID_LEN)));
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return over;
}

/* Returns true if enough peers reject this node for it to exit (kl_peers_outvoted). Removed peers
 * are not counted. */
static bool is_outvoted(struct kl_node *node, const struct kl_peer_refusal *r)
{
    struct kl_peer_stance words[KL_NODES_MAX];
    size_t n = 0;

    for (size_t i = 0; i < r->words_n; i++) {
        int at = kl_node_position(node, r->words[i].node);

        if (at >= 0 && (node->infos[at].marks & KL_NODE_REMOVED) == 0) {
            words[n++] = r->words[i];
        }
    }
    return kl_peers_outvoted(words, n);
}

/* Returns the advice for a permanent rejection. If the local metadata replica has no record of this
 * node, the directory was created with --init although the cluster already existed. */
static const char *refusal_advice(struct kl_node *node, const struct kl_peer_refusal *r)
{
    Kluis__Store__NodeRecord *record = NULL;
    bool belonged = record_of(node, node->view.node_id, &record) == KL_OK;

    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (kl_later_recovery_is_cause(r)) {
        return "do not start this data directory again; to rejoin, move data_dir away, run kluisd "
               "--join --config FILE, start the node, then run kluis cluster replace-node";
    }
    if (r->status == KL_NOT_FOUND) {
        return "a removed node can only return as a new node: give it another id, run kluisd "
               "--join, then kluis cluster add-node";
    }
    return belonged ? "check whether another kluisd runs as this node or the node was replaced; if "
                      "so, do not start this data directory again"
                    : "this data directory was created with kluisd --init, but the cluster already "
                      "exists: move data_dir away, run kluisd --join --config FILE, start the "
                      "node, then run kluis cluster replace-node";
}

/* Handles a peer's rejection of this node's handshake. A data directory created with --join waits
 * until an operator registers it. Any other is rejected because its node id was removed or taken
 * over, and the process exits once that is confirmed (is_removed_or_replaced, is_outvoted) and the
 * metadata replica is open, because the advice depends on its records.
 * A rejection of a handshake that carried an outdated generation is not final, because the next
 * handshake carries the current one. */
static bool on_refused(void *ctx, const struct kl_peer_refusal *r)
{
    struct kl_node *node = ctx;
    const int at = kl_node_position(node, r->by_node);
    const unsigned long long self = node->view.node_id;
    const unsigned long long by = r->by_node;
    bool known =
        atomic_load(&node->own_known) && r->generation == atomic_load(&node->own_generation);

    if (at < 0 || (node->infos[at].marks & KL_NODE_REMOVED) != 0) {
        return false;
    }
    if (r->status == KL_NOT_FOUND && known) {
        kl_join_hear_removal(node, r->by_node);
    }
    if (r->status == KL_TOO_OLD) {
        kl_log(KL_LOG_ERROR, "node",
               "this data directory is an old copy: node=%llu has seen a newer state of it, so "
               "this node will not vote or serve hint=\"stop the node, move its data_dir away, run "
               "kluisd --join --config FILE, start it, then run kluis cluster replace-node "
               "--node-id %llu; if so many nodes are old copies that the cluster is down, keep "
               "every data directory and see kluisd recover --help\"",
               by, self);
    } else if (kl_later_recovery_hear_refusal(node, r)) {
        return true;
    } else if (!node->data.initial && !known) {
        if (!atomic_exchange(&node->told_refused, true)) {
            kl_log(KL_LOG_WARN, "node",
                   "this node has a new data directory and waits to be accepted by=%llu "
                   "hint=\"kluis cluster replace-node --node-id %llu\"",
                   by, self);
        }
    } else if (kl_node_host(node, 0) != NULL &&
               (is_removed_or_replaced(node) || is_outvoted(node, r))) {
        kl_log(KL_LOG_ERROR, "node",
               "this node was refused by node=%llu why=\"%s\"; exiting hint=\"%s\"", by, r->why,
               refusal_advice(node, r));
        _exit(KL_EXIT_DUPLICATE);
    } else if (!atomic_exchange(&node->told_refused, true)) {
        kl_log(KL_LOG_WARN, "node",
               "this node was refused by node=%llu why=\"%s\"; it will exit if other nodes refuse "
               "it too",
               by, r->why);
    }
    return true;
}

/* Returns a value that changes whenever any group's Raft term or last log index changes. A change
 * makes server/peers advance the incarnation counter. */
static uint64_t on_progress(void *ctx)
{
    struct kl_node *node = ctx;
    struct kl_group_status status;
    uint64_t sum = 0;

    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        struct kl_host_uv *host = atomic_load(&node->hosts[i]);

        if (host != NULL) {
            kl_group_status(kl_host_uv_group(host), &status);
            sum = sum * 1000003 + status.term * 31 + status.last_index;
        }
    }
    return sum;
}

enum kl_status kl_node_open_peers(struct kl_node *node, char *err, size_t err_len)
{
    struct kl_peer_address peers[KL_NODES_MAX];
    const struct kl_config *c = &node->config;
    struct kl_peers_options o = {
        .cluster = c->cluster,
        .node_id = kl_config_self(c)->id,
        .listen = node->temporary ? NULL : c->listen_peer,
        .peers = peers,
        .peers_n = c->nodes_n,
        .net = node->net,
        .tls = node->peer_tls,
        .ctx = node,
        .clock = &kl_real_clock,
        .on_message = on_message,
        .on_request = on_request,
        .on_peer = on_peer,
        .check_uuid = on_check_uuid,
        .facts = on_facts,
        .on_refused = on_refused,
        .introduce = kl_join_introduce,
        .prove_recoveries = kl_later_recovery_prove,
        .data_dir = c->data_dir,
        .election_timeout_ms = c->election_timeout_ms,
        .progress = on_progress,
    };

    for (size_t i = 0; i < c->nodes_n; i++) {
        peers[i] = (struct kl_peer_address){c->nodes[i].id, c->nodes[i].peer_address};
    }
    memcpy(o.data_uuid, node->data.uuid, KL_ID_LEN);
    return kl_peers_new(&o, &node->peers, err, err_len);
}
