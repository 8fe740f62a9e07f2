/* Reads the cluster's identity and the keys of a vault's backups; see backups.h. */
#include "server/core/backups.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/core.h"

enum kl_status kl_core_cluster_identity(const struct kl_view *metadata, uint8_t out[KL_ID_LEN])
{
    Kluis__Store__GroupRecord *group = NULL;
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_core_group(metadata, NULL, &group);

    st = st == KL_OK && !kl_is_id(group->cluster_id) ? KL_CORRUPT : st;
    st = st == KL_OK ? kl_core_applied(metadata, NULL, &applied) : st;
    if (st == KL_OK) {
        kl_put_be64(out, kl_get_be64(group->cluster_id.data) ^ group->history_id);
        /* This is the log index of the last restore, which also exists below level 18. */
        kl_put_be64(out + 8, kl_get_be64(group->cluster_id.data + 8) ^ applied->events_gone);
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    return st;
}

static ProtobufCBinaryData unknown_key(void)
{
    static const uint8_t zeros[KL_ID_LEN];

    return (ProtobufCBinaryData){sizeof zeros, (uint8_t *)(uintptr_t)zeros};
}

struct kl_backup_keys kl_backup_keys_of(const Kluis__Store__VaultRecord *vault)
{
    return vault->backup_ms != 0 && vault->backup_key_id.len == 0
               ? (struct kl_backup_keys){unknown_key(), unknown_key()}
               : (struct kl_backup_keys){vault->backup_key_id, vault->scheduled_key_id};
}

bool kl_backup_key_is_retired(const Kluis__Store__KeyringRecord *ring, ProtobufCBinaryData id)
{
    bool retired = false;

    for (size_t i = 0; !retired && i < ring->n_retired_geography_ids; i++) {
        retired = kl_pb_eq(id, ring->retired_geography_ids[i]) || kl_pb_eq(id, unknown_key());
    }
    for (size_t i = 0; retired && i < ring->n_older_geography_roots; i++) {
        retired = !kl_pb_eq(id, ring->older_geography_roots[i]->id);
    }
    return retired && !kl_pb_eq(id, ring->geography_root_id);
}
