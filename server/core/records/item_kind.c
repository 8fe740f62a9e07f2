/* Builds the rules for each kind of item from item_kind.def. */
#include "server/core/records/item_kind.h"

#include "common/names.h"
#include "server/core/apply/apply.h"
#include "server/core/records/webhooks.h"
#include "server/core/records/wrapped.h"

#include "item.pb-c.h"

static void find_request_key(const void *value, struct kl_wrapped *out)
{
    const Kluis__Item__CertificateRequest *request = value;

    out->ciphertexts = kl_pb_bytes(request->wrapped_key);
    out->object_id = kl_pb_bytes(request->object_id);
}

static void find_issuer_key(const void *value, struct kl_wrapped *out)
{
    const Kluis__Item__Issuer *issuer = value;

    out->ciphertexts = kl_pb_bytes(issuer->wrapped_key);
    out->object_id = kl_pb_bytes(issuer->password_id);
}

static void find_webhook_key(const void *value, struct kl_wrapped *out)
{
    out->ciphertexts = kl_pb_bytes(((const Kluis__Item__Webhook *)value)->wrapped_key);
}

static void find_cluster_key(const void *value, struct kl_wrapped *out)
{
    out->ciphertexts = kl_pb_bytes(((const Kluis__Item__ClusterKey *)value)->outer_key);
    out->object_id = kl_bytes_of(NULL, 0); /* like a vault key, it is bound to no object */
}

static const struct kl_item_rules rules[KL_ITEM_KINDS] = {
#define KL_ITEM(name, number, message, owner, naming, level, backup, erasure, effect, max, find)   \
    [number] = {&kluis__item__##message##__descriptor,                                             \
                KL_ITEM_OWNER_##owner,                                                             \
                KL_ITEM_NAMING_##naming,                                                           \
                KL_LEVEL_##level,                                                                  \
                KL_ITEM_BACKUP_##backup,                                                           \
                KL_ITEM_ERASURE_##erasure,                                                         \
                KL_ITEM_EFFECT_##effect,                                                           \
                (max),                                                                             \
                (find)},
#include "server/core/records/item_kind.def"
#undef KL_ITEM
};

const struct kl_item_rules *kl_item_rules(uint32_t kind)
{
    return &rules[kind < KL_ITEM_KINDS ? kind : 0];
}

bool kl_item_kind_valid(bool metadata, uint32_t kind)
{
    const enum kl_item_owner owner = kl_item_rules(kind)->owner;

    return owner != KL_ITEM_OWNER_NONE && metadata == (owner == KL_ITEM_OWNER_METADATA);
}

static bool is_composed(const char *name)
{
    size_t n = 0;

    while (name[n] > ' ' && name[n] <= '~') {
        n++;
    }
    return n != 0 && name[n] == '\0' && n <= KL_OBJECT_NAME_MAX;
}

bool kl_item_name_valid(bool metadata, uint32_t kind, const char *name)
{
    if (!kl_item_kind_valid(metadata, kind)) {
        return false;
    }
    switch (kl_item_rules(kind)->naming) {
    case KL_ITEM_NAMING_EMPTY:
        return name[0] == '\0';
    case KL_ITEM_NAMING_OBJECT:
        return kl_object_name_check(name, NULL) == KL_OK;
    case KL_ITEM_NAMING_COMPOSED:
        return is_composed(name);
    }
    return false;
}
