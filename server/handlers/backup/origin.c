/* Reads the identity and the tag of the cluster; see origin.h. */
#include "server/handlers/backup/origin.h"

#include "common/hash.h"
#include "server/core/backups.h"

enum kl_status kl_cluster_identity(const struct kl_node_view *node, uint8_t out[KL_ID_LEN])
{
    struct kl_group *metadata = node->group(node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_cluster_identity(&read.view, out);
        kl_group_read_local_end(metadata, &read);
    }
    return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
}

/* Backups and revocations store the result, so this function must never change. */
uint32_t kl_cluster_tag_of(const uint8_t identity[KL_ID_LEN])
{
    const uint32_t hash = kl_hash(KL_HASH_START, identity, KL_ID_LEN);

    return hash == 0 ? 1 : hash;
}

enum kl_status kl_cluster_tag(const struct kl_node_view *node, uint32_t *out)
{
    uint8_t identity[KL_ID_LEN];
    const enum kl_status st = kl_cluster_identity(node, identity);

    if (st == KL_OK) {
        *out = kl_cluster_tag_of(identity);
    }
    return st;
}
