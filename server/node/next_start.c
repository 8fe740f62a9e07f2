/*
 * Checks on SIGHUP that the node could restart with the new configuration. Many settings apply only
 * after a restart, and the operator should learn of a mistake in them now.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/crypto/files.h"

#include <stdio.h>
#include <string.h>

/* Compares an open group's stored record with the configuration. `line` receives an error, or a
 * warning if it does not hold one yet. */
static enum kl_status check_record(const struct kl_config *c, uint16_t group,
                                   const Kluis__Store__GroupRecord *record, char *line,
                                   size_t line_len)
{
    const bool governs = kl_node_file_governs(c);

    if (governs && kl_topology_home(c, group) == NULL) {
        (void)snprintf(line, line_len,
                       "region %s has no node in the configuration that serves vaults, so this "
                       "node will not serve its vaults after the next restart",
                       record->region);
        return KL_OK;
    }
    if (governs && kl_node_check_region(c, group, record, line, line_len) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    if (line[0] == 0) {
        (void)kl_node_check_fixed(c, group, record, line, line_len);
    }
    return KL_OK;
}

/* Checks that the configured seal file opens the keyring, because the node would otherwise stay
 * sealed after a restart. */
static enum kl_status check_seal(const struct kl_config *c, const struct kl_view *metadata,
                                 char *err, size_t err_len)
{
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_seal *seal = NULL;
    enum kl_status st =
        c->seal_file[0] == 0 ? KL_OK : kl_seal_file_open(c->seal_file, &seal, err, err_len);

    if (st == KL_OK && kl_core_keyring(metadata, NULL, &record) == KL_OK &&
        kl_keyring_provider(record) == KL_SEAL_FILE &&
        (seal == NULL || !kl_keyring_is_under(record, seal))) {
        st = KL_CRYPTO;
        (void)snprintf(err, err_len, "%s: this seal does not open the cluster's keyring",
                       seal == NULL ? "seal_file = off" : c->seal_file);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    kl_seal_free(seal);
    return st;
}

static enum kl_status check_group(struct kl_node *node, uint16_t id, const struct kl_config *c,
                                  char *err, size_t err_len)
{
    struct kl_host_uv *host = kl_node_host(node, id);
    Kluis__Store__GroupRecord *record = NULL;
    enum kl_status st = KL_OK;
    struct kl_read read;

    if (host == NULL || kl_group_read_local(kl_host_uv_group(host), &read) != KL_OK) {
        return KL_OK;
    }
    if (kl_core_group(&read.view, NULL, &record) == KL_OK) {
        st = check_record(c, id, record, err, err_len);
    }
    /* Check seal_file only if its path changed. The operator may have moved the current seal file
     * off the machine after start-up. */
    if (st == KL_OK && id == 0 && !kl_config_self(c)->witness &&
        strcmp(c->seal_file, node->config.seal_file) != 0) {
        st = check_seal(c, &read.view, err, err_len);
    }
    kl_group_read_local_end(kl_host_uv_group(host), &read);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st;
}

enum kl_status kl_node_next_start(struct kl_node *node, const struct kl_config *config, char *err,
                                  size_t err_len)
{
    uint8_t key[KL_KEY_LEN]; /* The geography key is read only to check that its file is usable. */
    enum kl_status st;

    err[0] = 0;
    st = kl_node_check_data(config, err, err_len);
    for (uint16_t id = 0; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        st = check_group(node, id, config, err, err_len);
    }
    if (st == KL_OK && config->geography_key_file[0] != 0 &&
        strcmp(config->geography_key_file, node->config.geography_key_file) != 0) {
        st = kl_key_file_read(config->geography_key_file, key, err, err_len);
        kl_wipe(key, sizeof key);
    }
    if (st == KL_OK && strcmp(config->audit_file, node->config.audit_file) != 0) {
        st = kl_node_check_audit(config, err, err_len);
    }
    return st;
}
