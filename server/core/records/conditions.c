/* Evaluates the conditions of writes (conditions.h). */
#include "server/core/records/conditions.h"

#include "common/bytes.h"
#include "common/hash.h"
#include "common/limits.h"
#include "common/names.h"

#include <string.h>

enum { ID_PART = 8, POLICIES_AT = 8, TIME_AT = 16, REVISION_AT = 24, REGION_AT = 28 };

void kl_vault_etag(const Kluis__Store__VaultRecord *vault, const Kluis__Store__ItemRecord *policies,
                   char out[KL_VAULT_ETAG_LEN + 1])
{
    uint8_t tag[KL_VAULT_ETAG_LEN / 2] = {0};

    memcpy(tag, vault->vault_id.data, ID_PART);
    if (policies != NULL && policies->item_id.len == KL_ID_LEN) {
        memcpy(tag + POLICIES_AT, policies->item_id.data, ID_PART);
    }
    kl_put_be64(tag + TIME_AT, vault->updated_ms);
    kl_put_be32(tag + REVISION_AT, vault->revision);
    kl_put_be32(tag + REGION_AT, kl_hash(KL_HASH_START, vault->location, strlen(vault->location)));
    kl_hex_encode(tag, sizeof tag, out);
}

static bool has_tag(Kluis__Store__Tag *const *tags, size_t n, const Kluis__Store__Tag *tag)
{
    for (size_t i = 0; i < n; i++) {
        if (strcmp(tags[i]->key, tag->key) == 0) {
            return strcmp(tags[i]->value, tag->value) == 0;
        }
    }
    return false;
}

bool kl_tags_equal(Kluis__Store__Tag *const *a, size_t a_n, Kluis__Store__Tag *const *b, size_t b_n)
{
    for (size_t i = 0; i < a_n; i++) {
        if (!has_tag(b, b_n, a[i])) {
            return false;
        }
    }
    return a_n == b_n;
}

uint64_t kl_settings_updated_ms(const Kluis__Store__ObjectRecord *object,
                                const Kluis__Store__VersionMeta *current)
{
    return object->certificate != NULL ? object->certificate->updated_ms
                                       : current->attributes->updated_ms;
}

bool kl_update_is_current(const Kluis__Log__ObjectUpdate *op, const Kluis__Store__VersionMeta *meta)
{
    const Kluis__Log__ObjectUpdate__Previous *seen = op->previous;
    const Kluis__Store__Attributes *now = meta->attributes;

    if (seen == NULL) {
        return true;
    }
    return (!op->set_tags || kl_tags_equal(meta->tags, meta->n_tags, seen->tags, seen->n_tags)) &&
           (!op->set_not_before || seen->not_before_s == now->not_before_s) &&
           (!op->set_expires || seen->expires_s == now->expires_s);
}
