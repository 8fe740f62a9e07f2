/*
 * Evicts private keys from the in-memory cache within a second after their key or vault is deleted,
 * purged or disabled. This runs on followers as well as on leaders.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/crypto/pkey/cache.h"

/* The key cache is swept every 10 reconciler rounds, which is once a second. */
enum { SWEEP_ROUNDS = 10 };

static bool is_enabled(const struct kl_view *view, const struct kl_pkey_place *place,
                       const Kluis__Store__ObjectRecord *object)
{
    Kluis__Store__VersionRecord *version = NULL;
    bool enabled = kl_bytes_eq(kl_bytes_of(object->object_id.data, object->object_id.len),
                               kl_bytes_of(place->object_id, KL_ID_LEN)) &&
                   kl_core_version(view, NULL, kl_bytes_of(place->object_id, KL_ID_LEN),
                                   kl_bytes_of(place->version_id, KL_ID_LEN), &version) == KL_OK &&
                   version->meta->attributes->enabled;

    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    return enabled;
}

static bool keeps(void *arg, const struct kl_pkey_place *place)
{
    struct kl_host_uv *host = kl_node_host(arg, place->group);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    struct kl_read read;
    bool yes = false;

    if (host == NULL || kl_group_read_local(kl_host_uv_group(host), &read) != KL_OK) {
        return false;
    }
    if (kl_core_vault(&read.view, NULL, place->vault, KL_WANT_LIVE, &vault) == KL_OK &&
        kl_core_object(&read.view, NULL, kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                       place->kind, place->name, KL_WANT_LIVE, &object) == KL_OK) {
        yes = is_enabled(&read.view, place, object);
    }
    kl_group_read_local_end(kl_host_uv_group(host), &read);
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return yes;
}

void kl_node_sweep_keys(struct kl_node *node)
{
    if (++node->key_rounds >= SWEEP_ROUNDS) {
        node->key_rounds = 0;
        kl_pkey_cache_sweep(node->view.pkeys, kl_real_clock.mono_us(kl_real_clock.ctx) / 1000,
                            keeps, node);
    }
}
