/* Implements saved_cluster.h. Only read_backup() accesses the backup. */
#include "server/recover/saved_cluster.h"

#include "common/alloc.h"
#include "server/core/records/store_keys.h"
#include "server/recover/restore_topology.h"
#include "server/topology/record.h"

#include "archive.pb-c.h"

#include <stdio.h>
#include <string.h>

static bool take_settings(struct kl_saved_cluster *c, struct kl_bytes value)
{
    Kluis__Archive__Settings *s =
        kluis__archive__settings__unpack(&kl_pb_allocator, value.len, value.ptr);
    bool ok = s != NULL && s->n_static_tokens <= KL_PRINCIPALS_MAX &&
              snprintf(c->settings, sizeof c->settings, "%s", s->shared) < (int)sizeof c->settings;

    for (c->tokens_n = 0; ok && c->tokens_n < s->n_static_tokens; c->tokens_n++) {
        const Kluis__Archive__Settings__StaticToken *from = s->static_tokens[c->tokens_n];
        struct kl_principal *to = &c->tokens[c->tokens_n];

        ok = from->token_sha256.len == sizeof to->token_sha256;
        if (ok) {
            (void)snprintf(to->name, sizeof to->name, "%s", from->name);
            memcpy(to->token_sha256, from->token_sha256.data, sizeof to->token_sha256);
            to->permission_mask = from->permission_mask;
        }
    }
    c->has_all_settings = ok;
    kl_pb_wipe_free((ProtobufCMessage *)s, &kl_pb_allocator);
    return ok;
}

static bool take_node(struct kl_saved_cluster *c, struct kl_bytes value)
{
    Kluis__Store__NodeRecord *n =
        kluis__store__node_record__unpack(&kl_pb_allocator, value.len, value.ptr);

    if (n == NULL) {
        return false;
    }
    c->last_node_id = n->node_id > c->last_node_id ? n->node_id : c->last_node_id;
    if (!n->removed && n->name[0] != '\0' && c->nodes_n < KL_NODES_MAX) {
        struct kl_config_node *to = &c->nodes[c->nodes_n++];

        to->id = n->node_id;
        to->witness = n->witness;
        (void)snprintf(to->name, sizeof to->name, "%s", n->name);
        (void)snprintf(to->region, sizeof to->region, "%s", n->region);
        (void)snprintf(to->client_address, sizeof to->client_address, "%s", n->client_address);
        (void)snprintf(to->peer_address, sizeof to->peer_address, "%s", n->peer_address);
    }
    kl_pb_wipe_free(&n->base, &kl_pb_allocator);
    return true;
}

static bool take_topology(struct kl_saved_cluster *c, struct kl_bytes value)
{
    struct kl_restored_topology stored = {NULL, NULL};
    const bool ok = kl_restored_take_topology(&stored, value) != NULL &&
                    kl_topology_from_record(stored.record, &c->topology) == KL_OK;

    kl_restored_done(&stored);
    return ok;
}

/* Examines a record of the metadata group. Returns false if it is not valid. */
static bool take_record(struct kl_saved_cluster *c, struct kl_bytes key, struct kl_bytes value)
{
    if (kl_bytes_eq(key, kl_bytes_str(KL_BACKUP_SETTINGS_KEY))) {
        return take_settings(c, value);
    }
    switch (key.len == 0 ? 0 : key.ptr[0]) {
    case 'n':
        return take_node(c, value);
    case 'T':
        return take_topology(c, value);
    default:
        return true;
    }
}

/* Reads all groups up to the metadata group, which is the last. `config` only locates the seal.
 * Returns KL_NOT_FOUND if it has none of the kind that the backup needs. */
static enum kl_status read_backup(const struct kl_restore_source *source,
                                  const struct kl_config *config, struct kl_saved_cluster *c,
                                  char *err, size_t err_len)
{
    enum kl_status st = kl_restore_source_open(source, config, &c->file, err, err_len);

    for (uint16_t group = 1; st == KL_OK && group != 0;) {
        const struct kl_archive_head *head = NULL;
        struct kl_bytes key;
        struct kl_bytes value;

        st = kl_restore_file_group(c->file, &group, &head, err, err_len);
        if (st == KL_NOT_FOUND) {
            (void)snprintf(err, err_len, "%s: the backup is truncated", source->from);
            st = KL_BLOB_TRUNCATED;
        }
        if (st == KL_OK && group == 0) {
            (void)snprintf(c->settings, sizeof c->settings, "geography = %s\nsubscription = %s\n",
                           head->geography, head->subscription);
        }
        while (st == KL_OK) {
            st = kl_restore_file_record(c->file, &key, &value, err, err_len);
            if (st == KL_OK && group == 0 && !take_record(c, key, value)) {
                (void)snprintf(err, err_len, "%s: the backup has an invalid record", source->from);
                st = KL_CORRUPT;
            }
        }
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    return st;
}

enum kl_status kl_saved_cluster_read(const struct kl_restore_source *source, const char *seal_file,
                                     struct kl_saved_cluster *out, char *err, size_t err_len)
{
    struct kl_config *config = kl_calloc(1, sizeof *config);
    enum kl_status st;

    if (config == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    (void)snprintf(config->seal_file, sizeof config->seal_file, "%s",
                   seal_file == NULL ? "" : seal_file);
    st = read_backup(source, config, out, err, err_len);
    if (st == KL_NOT_FOUND) {
        (void)snprintf(err, err_len,
                       "%s: the seal of this backup is not available; give a seal file with --seal "
                       "FILE, or, for a seal in an HSM, follow \"Restoring with your own "
                       "configuration\" in backup-restore.md",
                       source->from);
    }
    kl_free(config);
    return st;
}
