/* Builds, reads and writes the description of the cluster; see cluster_file.h. */
#include "server/node/datadir/cluster_file.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/os/replace.h"
#include "server/core/topology.h"
#include "server/peers/introduction.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { PATH_LEN = KL_PATH_MAX + 16, LINE_LEN = 640, UNPACK_MAX = 8 * KL_INTRODUCTION_MAX };

/* ---- the message ---- */

static bool is_valid_node(const Kluis__Store__NodeRecord *n)
{
    const char *limit = "";

    return n->node_id != 0 && n->node_id <= KL_NODE_ID_MAX &&
           kl_location_check(n->name, &limit) == KL_OK &&
           kl_location_check(n->region, &limit) == KL_OK &&
           kl_text_check(n->client_address, KL_CONFIG_ADDRESS_LEN - 1) == KL_OK &&
           kl_text_check(n->peer_address, KL_CONFIG_ADDRESS_LEN - 1) == KL_OK;
}

Kluis__Peer__Introduction *kl_introduction_unpack(struct kl_bytes packed)
{
    Kluis__Peer__Introduction *m;
    struct kl_pb_budget budget;
    bool valid;

    kl_pb_budget_init(&budget, UNPACK_MAX);
    m = kluis__peer__introduction__unpack(&budget.allocator, packed.len, packed.ptr);
    valid = m != NULL && strlen(m->settings) < KL_CONFIG_SHARED_LEN && m->n_nodes <= KL_NODES_MAX &&
            m->topology != NULL && kl_check_topology(m->topology) == NULL;
    for (size_t i = 0; valid && i < m->n_nodes; i++) {
        valid = is_valid_node(m->nodes[i]);
    }
    if (!valid) {
        kl_introduction_free(m);
        return NULL;
    }
    return m;
}

void kl_introduction_free(Kluis__Peer__Introduction *introduction)
{
    kl_pb_wipe_free((ProtobufCMessage *)introduction, &kl_pb_allocator);
}

/* The nodes of an introduction, with the storage of their texts. */
struct node_list {
    struct kl_config_node texts[KL_NODES_MAX];
    Kluis__Store__NodeRecord records[KL_NODES_MAX];
    Kluis__Store__NodeRecord *pointers[KL_NODES_MAX];
    size_t n;
    const struct kl_config_node *known;
    size_t known_n;
};

static bool list_node(void *arg, const Kluis__Store__NodeRecord *from)
{
    struct node_list *list = arg;
    struct kl_config_node *text = &list->texts[list->n];
    Kluis__Store__NodeRecord *to = &list->records[list->n];

    if (from->removed || !is_valid_node(from)) {
        return true;
    }
    (void)snprintf(text->name, sizeof text->name, "%s", from->name);
    (void)snprintf(text->region, sizeof text->region, "%s", from->region);
    (void)snprintf(text->client_address, sizeof text->client_address, "%s", from->client_address);
    (void)snprintf(text->peer_address, sizeof text->peer_address, "%s", from->peer_address);
    for (size_t i = 0; i < list->known_n; i++) {
        const struct kl_config_node *n = &list->known[i];

        if (n->id == from->node_id) {
            memcpy(text->client_address, n->client_address, sizeof text->client_address);
            memcpy(text->peer_address, n->peer_address, sizeof text->peer_address);
        }
    }
    kluis__store__node_record__init(to);
    to->node_id = from->node_id;
    to->name = text->name;
    to->region = text->region;
    to->client_address = text->client_address;
    to->peer_address = text->peer_address;
    to->witness = from->witness;
    list->pointers[list->n++] = to;
    return list->n < KL_NODES_MAX;
}

enum kl_status kl_introduction_pack(const struct kl_view *metadata, const char *settings,
                                    const struct kl_config_node *known, size_t known_n,
                                    struct kl_buf *out)
{
    Kluis__Peer__Introduction m = KLUIS__PEER__INTRODUCTION__INIT;
    struct node_list *list = kl_calloc(1, sizeof *list);
    uint8_t *to = NULL;
    enum kl_status st = list == NULL ? KL_NO_MEMORY : kl_core_topology(metadata, &m.topology);

    if (st == KL_OK) {
        list->known = known;
        list->known_n = known_n;
        st = kl_core_nodes(metadata, list_node, list);
    }
    if (st == KL_OK) {
        m.settings = (char *)(uintptr_t)settings; /* Packing does not modify the text. */
        m.nodes = list->pointers;
        m.n_nodes = list->n;
        st = kl_buf_grow(out, kluis__peer__introduction__get_packed_size(&m), &to);
    }
    if (st == KL_OK) {
        (void)kluis__peer__introduction__pack(&m, to);
    }
    kl_pb_wipe_free((ProtobufCMessage *)m.topology, &kl_pb_allocator);
    kl_free(list);
    return st;
}

/* ---- the file ---- */

enum { HASH_LEN = 4, FILE_MAX = KL_INTRODUCTION_MAX + HASH_LEN };

static const char *path_of(const char *data_dir, char out[PATH_LEN])
{
    (void)snprintf(out, PATH_LEN, "%s/cluster", data_dir);
    return out;
}

bool kl_cluster_file_exists(const char *data_dir)
{
    char path[PATH_LEN];

    return access(path_of(data_dir, path), F_OK) == 0;
}

Kluis__Peer__Introduction *kl_cluster_file_read(const char *data_dir)
{
    char path[PATH_LEN];
    const int fd = open(path_of(data_dir, path), O_RDONLY | O_CLOEXEC);
    Kluis__Peer__Introduction *m = NULL;
    uint8_t *bytes;
    size_t len = 0;

    if (fd < 0) {
        return NULL;
    }
    bytes = kl_malloc(FILE_MAX + 1);
    if (bytes != NULL && kl_os_read_all(fd, bytes, FILE_MAX + 1, &len) && len >= HASH_LEN &&
        len <= FILE_MAX &&
        kl_get_be32(bytes + len - HASH_LEN) == kl_hash(KL_HASH_START, bytes, len - HASH_LEN)) {
        m = kl_introduction_unpack(kl_bytes_of(bytes, len - HASH_LEN));
    }
    kl_free(bytes);
    (void)close(fd);
    return m;
}

enum kl_status kl_cluster_file_write(const char *data_dir, struct kl_bytes packed)
{
    uint8_t *file = kl_malloc(packed.len + HASH_LEN);
    bool written;

    if (file == NULL) {
        errno = ENOMEM;
        return KL_IO;
    }
    memcpy(file, packed.ptr, packed.len);
    kl_put_be32(file + packed.len, kl_hash(KL_HASH_START, packed.ptr, packed.len));
    written = kl_os_replace(data_dir, "cluster", kl_bytes_of(file, packed.len + HASH_LEN));
    kl_free(file);
    return written ? KL_OK : KL_IO;
}

/* ---- comparing a configuration ---- */

static void compare_pair(const struct kl_config_region *r, const Kluis__Store__TopologyRegion *is,
                         char line[LINE_LEN])
{
    if (r->pair[0] == '\0') {
        (void)snprintf(line, LINE_LEN,
                       "[region %s] has no pair, but the cluster pairs it with %s and ignores the "
                       "file; check with kluis region list, and delete the [region] sections",
                       r->name, is->pair);
        return;
    }
    (void)snprintf(line, LINE_LEN,
                   "[region %s] has pair = %s, but the cluster has %s%s and ignores the file; run "
                   "kluis region update --name %s --pair %s, or delete the [region] sections",
                   r->name, r->pair, is->pair[0] == '\0' ? "no pair for it" : "pair = ", is->pair,
                   r->name, r->pair);
}

static void compare_shards(const struct kl_config_region *r, const Kluis__Store__TopologyRegion *is,
                           char line[LINE_LEN])
{
    char action[KL_LOCATION_MAX + 64] = "check with kluis region list, and";

    if (r->shards > is->shards) {
        (void)snprintf(action, sizeof action, "run kluis region update --name %s --shards %u, or",
                       r->name, r->shards);
    }
    (void)snprintf(line, LINE_LEN,
                   "[region %s] has shards = %u, but the cluster has %u and ignores the file; %s "
                   "delete the [region] sections",
                   r->name, r->shards, (unsigned)is->shards, action);
}

static void compare_region(const struct kl_config_region *r, const Kluis__Store__TopologyRegion *is,
                           void (*fn)(void *arg, const char *line), void *arg)
{
    char line[LINE_LEN];

    if (is == NULL) {
        (void)snprintf(line, sizeof line,
                       "the configuration names region %s, but the cluster has no such region and "
                       "ignores the file; run kluis region add --name %s, or delete the region and "
                       "its nodes from the file",
                       r->name, r->name);
        fn(arg, line);
        return;
    }
    if (r->geography[0] != '\0' && strcmp(r->geography, is->geography) != 0) {
        (void)snprintf(
            line, sizeof line,
            "the geography of region %s is configured as %s, but its vaults were created "
            "in %s, which cannot change; check with kluis region list, and correct the "
            "file",
            r->name, r->geography, is->geography);
        fn(arg, line);
    }
    if (r->line != 0 && strcmp(r->pair, is->pair) != 0) {
        compare_pair(r, is, line);
        fn(arg, line);
    }
    if (r->line != 0 && r->shards != is->shards) {
        compare_shards(r, is, line);
        fn(arg, line);
    }
}

void kl_cluster_file_compare(const struct kl_config_region *regions, size_t n,
                             const Kluis__Store__TopologyRecord *topology,
                             void (*fn)(void *arg, const char *line), void *arg)
{
    for (size_t i = 0; i < n; i++) {
        const Kluis__Store__TopologyRegion *is = NULL;

        for (size_t k = 0; is == NULL && k < topology->n_regions; k++) {
            is = strcmp(topology->regions[k]->name, regions[i].name) == 0 ? topology->regions[k]
                                                                          : NULL;
        }
        compare_region(&regions[i], is, fn, arg);
    }
}

void kl_cluster_file_compare_nodes(const struct kl_config *config,
                                   const Kluis__Peer__Introduction *stored,
                                   void (*fn)(void *arg, const char *line), void *arg)
{
    for (size_t i = 0; i < stored->n_nodes; i++) {
        const Kluis__Store__NodeRecord *is = stored->nodes[i];
        char line[LINE_LEN];

        for (size_t k = 0; k < config->nodes_n; k++) {
            const struct kl_config_node *n = &config->nodes[k];

            if (n->id != is->node_id || kl_node_has_place(n, is)) {
                continue;
            }
            (void)snprintf(line, sizeof line,
                           "[node %s] differs from the cluster, which has it as a %s of region %s "
                           "and ignores the file; correct the file, or run kluis cluster "
                           "remove-node and add-node with a new id",
                           n->name, is->witness ? "witness" : "node", is->region);
            fn(arg, line);
        }
    }
}

bool kl_node_has_place(const struct kl_config_node *configured,
                       const Kluis__Store__NodeRecord *record)
{
    return strcmp(configured->region, record->region) == 0 &&
           configured->witness == record->witness;
}
