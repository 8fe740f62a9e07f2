/* The part of joining that a running node does, as a member or as the node that joins; see join.h. */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "server/node/datadir/cluster_file.h"
#include "server/peers/introduction.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum {
    STORE_ROUNDS = 5, /* The description is compared with the replica twice a second. */
    ASK_ROUNDS = 20,  /* A node without a leader asks one member every two seconds. */
};

struct kl_join {
    atomic_bool adopted;
    unsigned rounds;
    size_t nodes_n; /* The size of the node table in the last round. */
    /* The settings to store. A file with `join` keeps those that it received, so that a key that is
     * deleted from the file returns to the member's value. */
    char settings[KL_CONFIG_SHARED_LEN];
    struct kl_buf stored;              /* The last description that this process stored. */
    pthread_mutex_t lock;              /* Guards the next four members, which a reload replaces. */
    char loaded[KL_CONFIG_SHARED_LEN]; /* The keys of [cluster], as they were last loaded. */
    struct kl_config_region regions[KL_REGIONS_MAX];
    size_t regions_n;
    uint32_t warned; /* The hash of the warnings about these regions that were last logged. */
    size_t next_address;
    /* The request in progress. The reconciler reads the answer only while `asking` is false. */
    atomic_bool asking;
    struct kl_buf answer;
    uint64_t answered_by;
    bool answer_removed; /* The answer was that this node has been removed. */
    atomic_bool told_removed;
};

/* ---- warnings about the configuration ---- */

static void hash_warning(void *arg, const char *line)
{
    uint32_t *hash = arg;

    *hash = kl_hash(*hash, line, strlen(line));
}

static void log_warning(void *arg, const char *line)
{
    (void)arg;
    kl_log(KL_LOG_WARN, "node", "%s", line);
}

/* Compares the configured regions with the topology. With `log`, it logs the differences unless they
 * are those of the last comparison. */
static void compare(struct kl_join *j, const Kluis__Store__TopologyRecord *topology, bool log)
{
    uint32_t hash = KL_HASH_START;

    (void)pthread_mutex_lock(&j->lock);
    kl_cluster_file_compare(j->regions, j->regions_n, topology, hash_warning, &hash);
    if (log && hash != j->warned) {
        kl_cluster_file_compare(j->regions, j->regions_n, topology, log_warning, NULL);
    }
    j->warned = hash;
    (void)pthread_mutex_unlock(&j->lock);
}

static void take_config(struct kl_join *j, const struct kl_config *config)
{
    (void)pthread_mutex_lock(&j->lock);
    kl_config_shared(config, false, j->loaded);
    memcpy(j->regions, config->regions, sizeof j->regions);
    j->regions_n = config->regions_n;
    j->warned = KL_HASH_START;
    (void)pthread_mutex_unlock(&j->lock);
}

char *kl_join_shared_settings(void *ctx, struct kl_arena *arena)
{
    struct kl_join *j = ((struct kl_node *)ctx)->join;
    char *text;

    (void)pthread_mutex_lock(&j->lock);
    text = kl_arena_text(arena, j->loaded);
    (void)pthread_mutex_unlock(&j->lock);
    return text;
}

void kl_join_configure(struct kl_join *j, const struct kl_config *config)
{
    Kluis__Peer__Introduction *m = kl_cluster_file_read(config->data_dir);

    take_config(j, config);
    if (m != NULL) {
        compare(j, m->topology, true);
        kl_cluster_file_compare_nodes(config, m, log_warning, NULL);
    }
    kl_introduction_free(m);
}

/* ---- start-up ---- */

/* Gives a node of the configuration its registered region and role, or appends it. */
static void merge_node(struct kl_config *c, const Kluis__Store__NodeRecord *record)
{
    struct kl_config_node *n = &c->nodes[c->nodes_n];
    bool fits = c->nodes_n < KL_NODES_MAX;

    for (size_t i = 0; i < c->nodes_n; i++) {
        if (c->nodes[i].id == record->node_id) {
            (void)snprintf(c->nodes[i].region, sizeof c->nodes[i].region, "%s", record->region);
            c->nodes[i].witness = record->witness;
            return;
        }
        fits = fits && strcmp(c->nodes[i].name, record->name) != 0;
    }
    if (!fits) {
        return; /* The node is learned from the metadata group instead. */
    }
    *n = (struct kl_config_node){.id = record->node_id, .witness = record->witness};
    (void)snprintf(n->name, sizeof n->name, "%s", record->name);
    (void)snprintf(n->region, sizeof n->region, "%s", record->region);
    (void)snprintf(n->client_address, sizeof n->client_address, "%s", record->client_address);
    (void)snprintf(n->peer_address, sizeof n->peer_address, "%s", record->peer_address);
    c->nodes_n++;
}

enum kl_status kl_join_new(struct kl_config *config, struct kl_join **out)
{
    struct kl_join *j = kl_calloc(1, sizeof *j);
    Kluis__Peer__Introduction *m;

    if (j == NULL) {
        return KL_NO_MEMORY;
    }
    j->stored = KL_BUF(KL_INTRODUCTION_MAX);
    j->answer = KL_BUF(KL_INTRODUCTION_MAX);
    (void)pthread_mutex_init(&j->lock, NULL);
    take_config(j, config);
    kl_config_shared(config, false, j->settings);
    m = kl_cluster_file_read(config->data_dir);
    if (m != NULL) {
        atomic_store(&j->adopted, true);
        compare(j, m->topology, false); /* kl_node_warn() has logged the differences. */
        if (kl_config_joins(config)) {
            (void)snprintf(j->settings, sizeof j->settings, "%s", m->settings);
        }
        for (size_t i = 0; i < m->n_nodes; i++) {
            merge_node(config, m->nodes[i]);
        }
    }
    kl_introduction_free(m);
    *out = j;
    return KL_OK;
}

void kl_join_free(struct kl_join *j)
{
    if (j != NULL) {
        kl_buf_wipe(&j->stored);
        kl_buf_wipe(&j->answer);
        (void)pthread_mutex_destroy(&j->lock);
        kl_free(j);
    }
}

bool kl_join_is_adopted(const struct kl_join *j)
{
    return atomic_load(&j->adopted);
}

bool kl_join_was_told_removed(const struct kl_join *j)
{
    return atomic_load(&j->told_removed);
}

/* ---- describing the cluster ---- */

/* Packs an introduction from the local replica. Returns KL_UNAVAILABLE until that has caught up with
 * a leader. The store is not synced, so after a power cut it may lack voters that the log has. */
static enum kl_status describe(struct kl_node *node, const char *settings, struct kl_buf *out)
{
    struct kl_host_uv *host = kl_node_host(node, 0);
    struct kl_read read;
    enum kl_status st;

    if (host == NULL || !atomic_load(&node->own_known) || !kl_env_has_caught_up(&node->env) ||
        kl_group_read_local(kl_host_uv_group(host), &read) != KL_OK) {
        return KL_UNAVAILABLE;
    }
    st = kl_introduction_pack(&read.view, settings, node->config.nodes, node->view.nodes_n, out);
    kl_group_read_local_end(kl_host_uv_group(host), &read);
    return st;
}

/* Packs an introduction from the data directory, for a member that has had no leader since it
 * started. Its peers may need these nodes to elect one. */
static enum kl_status describe_stored(struct kl_node *node, char *settings, struct kl_buf *out)
{
    Kluis__Peer__Introduction *m = kl_cluster_file_read(node->config.data_dir);
    Kluis__Peer__Introduction answer;
    uint8_t *to = NULL;
    enum kl_status st;

    if (m == NULL) {
        return KL_UNAVAILABLE;
    }
    answer = *m; /* A shallow copy that is only used for packing. */
    answer.settings = settings;
    st = kl_buf_grow(out, kluis__peer__introduction__get_packed_size(&answer), &to);
    if (st == KL_OK) {
        (void)kluis__peer__introduction__pack(&answer, to);
    }
    kl_introduction_free(m);
    return st;
}

/* Returns true if the local replica says that the node was removed. */
static bool is_removed(struct kl_node *node, uint64_t id)
{
    struct kl_host_uv *host = kl_node_host(node, 0);
    Kluis__Store__NodeRecord *record = NULL;
    struct kl_read read;
    bool removed = false;

    if (host != NULL && kl_group_read_local(kl_host_uv_group(host), &read) == KL_OK) {
        removed = kl_core_node(&read.view, NULL, id, &record) == KL_OK && record->removed;
        kl_group_read_local_end(kl_host_uv_group(host), &read);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return removed;
}

enum kl_status kl_join_introduce(void *ctx, uint64_t node_id, struct kl_buf *out, char *why,
                                 size_t why_len)
{
    struct kl_node *node = ctx;
    char settings[KL_CONFIG_SHARED_LEN];
    enum kl_status st;

    if (is_removed(node, node_id)) {
        (void)snprintf(why, why_len,
                       "node %llu was removed from the cluster, and its id cannot be reused; give "
                       "this node another id",
                       (unsigned long long)node_id);
        return KL_NOT_FOUND;
    }
    kl_config_shared(&node->config, false, settings);
    st = is_removed(node, node->view.node_id) ? KL_UNAVAILABLE
         : kl_env_has_caught_up(&node->env)   ? describe(node, settings, out)
                                              : describe_stored(node, settings, out);
    if (st == KL_NOT_FOUND) {
        /* A new cluster stores its topology a moment after all its nodes have started. */
        (void)snprintf(why, why_len,
                       "the cluster does not store its regions yet; start all its nodes");
        return KL_UNAVAILABLE;
    }
    if (st == KL_UNAVAILABLE) {
        (void)snprintf(why, why_len,
                       "that node is not a running member of the cluster; name another in join");
    }
    return st;
}

/* Exits if a node that has just joined was added with another region or role than its file says,
 * because it would open other groups than those that the cluster expects. */
static void check_own_place(const struct kl_node *node, const Kluis__Peer__Introduction *m)
{
    const struct kl_config_node *self = kl_config_self(&node->config);

    for (size_t i = 0; node->fresh && !node->data.initial && i < m->n_nodes; i++) {
        const Kluis__Store__NodeRecord *is = m->nodes[i];

        if (is->node_id == self->id && !kl_node_has_place(self, is)) {
            kl_log(KL_LOG_ERROR, "node",
                   "this node was added as a %s of region %s, but [node %s] differs; correct the "
                   "file, or run kluis cluster remove-node and add-node with a new id; exiting",
                   is->witness ? "witness" : "node", is->region, self->name);
            _exit(KL_EXIT_CONFIG);
        }
    }
}

/* Rewrites the description in the data directory if the replica has a newer one. A write that fails,
 * as on a full disk, is repeated in a later round. */
static void store(struct kl_node *node, struct kl_join *j)
{
    struct kl_buf packed = KL_BUF(KL_INTRODUCTION_MAX);
    Kluis__Peer__Introduction *m = NULL;

    if (describe(node, j->settings, &packed) == KL_OK &&
        !kl_bytes_eq(kl_buf_bytes(&packed), kl_buf_bytes(&j->stored))) {
        atomic_store(&j->adopted, true);
        m = kl_introduction_unpack(kl_buf_bytes(&packed));
    }
    if (m != NULL) {
        check_own_place(node, m);
        compare(j, m->topology, true);
    }
    if (m != NULL && kl_cluster_file_write(node->config.data_dir, kl_buf_bytes(&packed)) == KL_OK) {
        kl_buf_wipe(&j->stored);
        j->stored = packed;
        packed = KL_BUF(0);
    }
    kl_introduction_free(m);
    kl_buf_wipe(&packed);
}

/* ---- finding nodes that were added meanwhile ---- */

static void on_answer(void *arg, const struct kl_introduction_answer *answer)
{
    struct kl_join *j = arg;

    if (answer->status == KL_OK &&
        kl_buf_put(&j->answer, answer->body.ptr, answer->body.len) == KL_OK) {
        j->answered_by = answer->node;
    } else if (answer->status == KL_NOT_FOUND && answer->refused) {
        j->answered_by = answer->node;
        j->answer_removed = true;
    }
    atomic_store(&j->asking, false);
}

static void learn_answer(struct kl_node *node, struct kl_join *j)
{
    Kluis__Peer__Introduction *m =
        is_removed(node, j->answered_by) ? NULL : kl_introduction_unpack(kl_buf_bytes(&j->answer));

    for (size_t i = 0; m != NULL && i < m->n_nodes; i++) {
        if (!is_removed(node, m->nodes[i]->node_id)) {
            kl_node_learn_node(node, m->nodes[i]);
        }
    }
    kl_introduction_free(m);
    kl_buf_clear(&j->answer);
}

/* A node can leave the metadata group before it has applied its own removal. If it then kept leading
 * another group, the members that already refuse it would have no leader. */
void kl_join_hear_removal(struct kl_node *node, uint64_t from_node)
{
    struct kl_host_uv *host = kl_node_host(node, 0);

    if (host != NULL && kl_group_leader(kl_host_uv_group(host)) == 0 &&
        kl_node_position(node, from_node) >= 0 && !is_removed(node, from_node) &&
        !atomic_exchange(&node->join->told_removed, true)) {
        kl_log(KL_LOG_WARN, "node",
               "another node reports that this node was removed from the cluster; giving up "
               "leadership by=%llu",
               (unsigned long long)from_node);
    }
}

/* Finds the next numeric address to ask, if any. Until the topology is stored, the known nodes are
 * asked only after an unknown node has tried to connect. */
static bool next_address(struct kl_node *node, struct kl_join *j, char out[KL_RESOLVED_TEXT_SIZE])
{
    const struct kl_config *c = &node->config;
    const uint64_t unknown = atomic_load(&node->unauthenticated);
    const bool known_too =
        kl_join_is_adopted(j) || (unknown != 0 && kl_node_position(node, unknown) < 0);
    const size_t n = KL_CONFIG_JOIN_MAX + (known_too ? node->view.nodes_n : 0);

    for (size_t tried = 0; tried < n; tried++) {
        const size_t at = j->next_address++ % n;
        const struct kl_config_node *peer =
            at < KL_CONFIG_JOIN_MAX ? NULL : &c->nodes[at - KL_CONFIG_JOIN_MAX];
        const char *address = peer == NULL ? c->join[at] : peer->peer_address;
        const bool wanted = peer == NULL
                                ? address[0] != '\0'
                                : peer->id != node->view.node_id && !is_removed(node, peer->id);

        if (wanted && kl_peers_resolve(node->peers, address, j->next_address / n, out) == KL_OK) {
            return true;
        }
    }
    return false;
}

static void ask(struct kl_node *node, struct kl_join *j)
{
    struct kl_host_uv *host = kl_node_host(node, 0);
    const bool led = host != NULL && kl_group_leader(kl_host_uv_group(host)) != 0;
    char address[KL_RESOLVED_TEXT_SIZE];

    if (led) { /* The node's own replica now tells whether it was removed. */
        atomic_store(&j->told_removed, false);
    }
    if (host == NULL || led || !next_address(node, j, address)) {
        return;
    }
    atomic_store(&j->asking, true);
    if (kl_introduction_ask(node->net, node->peer_tls, node->config.cluster, address, on_answer,
                            j) != KL_OK) {
        atomic_store(&j->asking, false);
    }
}

void kl_join_tick(struct kl_node *node)
{
    struct kl_join *j = node->join;
    const unsigned round = j->rounds++;

    /* A new node is stored at once, because it can become a voter within a few rounds. */
    if (round % STORE_ROUNDS == 0 || node->view.nodes_n != j->nodes_n) {
        j->nodes_n = node->view.nodes_n;
        store(node, j);
    }
    if (atomic_load(&j->asking)) {
        return;
    }
    if (j->answer.len != 0) {
        learn_answer(node, j);
    }
    if (j->answer_removed) {
        j->answer_removed = false;
        kl_join_hear_removal(node, j->answered_by);
    }
    if (round % ASK_ROUNDS == ASK_ROUNDS / 2) {
        ask(node, j);
    }
}
