/* Compares the cluster's own keys: those that sign tokens, and the backup keys. */
#include "server/recover/withdrawals/comparison.h"

#include "common/names.h"
#include "server/crypto/keyring/change.h"
#include "server/identity/cluster_key.h"

/* ---- tokens ---- */

/* The metadata leader makes a new signing key when it finds none. */
static void drop_signing_key(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    if (strncmp(item->name, "sign/", strlen("sign/")) == 0) {
        kl_correct_item(c, item, NULL);
    }
}

static void replace_ticket_key(struct kl_state_pair *c, const Kluis__Store__KeyringRecord *record)
{
    struct kl_scratch_cluster *state = c->restored->state;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_changes *changes = NULL;
    struct kl_keyring *ring = NULL;

    if (kl_compare_ok(c, kl_keyring_open(kl_restore_file_seal(c->restored->file), &kl_real_entropy,
                                         record, &ring)) &&
        kl_compare_ok(c, kl_changes_new(&kl_real_entropy, &changes)) &&
        kl_compare_ok(c, kl_ticket_key_replace(&c->metadata.then.view, changes, ring,
                                               &kl_real_entropy, state->groups[0].head.time_ms)) &&
        kl_compare_ok(c, kl_changes_command(changes, &command))) {
        (void)kl_compare_ok(c, kl_scratch_apply(state, 0, &command));
    }
    kl_changes_free(changes);
    kl_keyring_free(ring);
}

/* Only a revocation replaces the key of the tickets. A signing key also goes when it is old. */
static void compare_token_keys(struct kl_state_pair *c, const Kluis__Store__KeyringRecord *record)
{
    const struct kl_item_pair item = kl_compare_item(c, &c->metadata, KL_ITEM_KEY, "tickets");
    const Kluis__Item__ClusterKey *then = item.then.value, *later = item.later.value;

    if (later != NULL &&
        (then == NULL || !kl_bytes_eq(kl_pb_view(then->id), kl_pb_view(later->id))) &&
        kl_withdrawn(c, "token signing keys revoked, with all access and refresh tokens")) {
        kl_compare_items(c, &c->metadata, KL_ITEM_KEY, drop_signing_key);
        replace_ticket_key(c, record);
    }
}

/* ---- backup keys ---- */

/* Lists the key if the later keyring lacks it, and returns true if it must then be retired. */
static bool is_retired(struct kl_state_pair *c, const Kluis__Store__KeyringRecord *later,
                       ProtobufCBinaryData id)
{
    char text[KL_ID_HEX_LEN + 1];
    bool held = kl_bytes_eq(kl_pb_view(later->geography_root_id), kl_pb_view(id));

    for (size_t i = 0; !held && i < later->n_older_geography_roots; i++) {
        held = kl_bytes_eq(kl_pb_view(later->older_geography_roots[i]->id), kl_pb_view(id));
    }
    if (held || id.len != KL_ID_LEN) {
        return false;
    }
    kl_hex_encode(id.data, id.len, text);
    return kl_withdrawn(c, "backup key %s retired", text);
}

static void retire(struct kl_state_pair *c, Kluis__Store__KeyringRecord *record, size_t i)
{
    const ProtobufCBinaryData id =
        kl_arena_bytes(&c->arena, kl_pb_view(record->older_geography_roots[i]->id));

    (void)kl_compare_ok(c, kl_keyring_drop_geography(record, kl_pb_view(id)));
}

static void compare_backup_keys(struct kl_state_pair *c, Kluis__Store__KeyringRecord *record)
{
    struct kl_scratch_cluster *state = c->restored->state;
    const struct kl_key key = kl_key_keyring();
    Kluis__Store__KeyringRecord *later = NULL;
    const size_t listed = c->listed;

    if (!kl_compare_ok(c, kl_core_keyring(&c->metadata.later.view, &c->arena, &later))) {
        return;
    }
    for (size_t i = record->n_older_geography_roots; c->st == KL_OK && i-- > 0;) {
        if (is_retired(c, later, record->older_geography_roots[i]->id)) {
            retire(c, record, i);
        }
    }
    const size_t listed_older = c->listed;

    if (c->st == KL_OK && is_retired(c, later, record->geography_root_id) &&
        kl_compare_ok(c, kl_keyring_add_geography(record, kl_restore_file_seal(c->restored->file),
                                                  &kl_real_entropy, NULL,
                                                  state->groups[0].head.time_ms))) {
        retire(c, record, record->n_older_geography_roots - 1);
    } else if (c->listed == listed_older &&
               !kl_bytes_eq(kl_pb_view(record->geography_root_id),
                            kl_pb_view(later->geography_root_id)) &&
               kl_withdrawn(c, "backup key replaced for new backups")) {
        /* Other clusters may share the later key, so no new one is drawn. */
        (void)kl_compare_ok(
            c, kl_keyring_follow_geography(record, later, state->groups[0].head.time_ms));
    }
    if (later->roots[later->n_roots - 1]->version > record->roots[record->n_roots - 1]->version) {
        kl_compare_advise(
            "the root key was rotated later; run kluis operator rotate after the restore");
    }
    if (c->st == KL_OK && c->keep && c->listed != listed) {
        (void)kl_compare_ok(c, kl_scratch_put(state, 0, kl_key_bytes(&key), &record->base));
    }
}

void kl_compare_keys(struct kl_state_pair *c)
{
    Kluis__Store__KeyringRecord *record = NULL;

    if (kl_compare_ok(c, kl_core_keyring(&c->metadata.then.view, NULL, &record))) {
        compare_token_keys(c, record);
        compare_backup_keys(c, record);
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}
