/*
 * The kinds of item and their rules, which item_kind.def lists. An item is a small record that is
 * not a secret, key or certificate.
 */
#ifndef KL_CORE_RECORDS_ITEM_KIND_H
#define KL_CORE_RECORDS_ITEM_KIND_H

#include <stdbool.h>
#include <stdint.h>

struct ProtobufCMessageDescriptor;
struct kl_wrapped;

enum kl_item_kind {
#define KL_ITEM(name, number, ...) KL_ITEM_##name = (number),
#include "server/core/records/item_kind.def"
#undef KL_ITEM
    KL_ITEM_KINDS,
};

enum kl_item_owner {
    KL_ITEM_OWNER_NONE,      /* the kind is unknown */
    KL_ITEM_OWNER_VAULT,     /* a vault, which must be live when the item changes */
    KL_ITEM_OWNER_ANY_VAULT, /* a live or deleted vault */
    KL_ITEM_OWNER_METADATA,  /* the metadata group, which stores items under kl_metadata_id() */
};

enum kl_item_naming {
    KL_ITEM_NAMING_EMPTY,    /* the owner has a single item, without a name */
    KL_ITEM_NAMING_OBJECT,   /* the rules for the name of a secret apply */
    KL_ITEM_NAMING_COMPOSED, /* visible ASCII, which the cluster composes from checked names */
};

/* Says how the backup of a vault treats the items (server/handlers/backup/vault_writer.c). */
enum kl_item_backup {
    KL_ITEM_BACKUP_OMIT,    /* not in the backup; the target of a restore must have none */
    KL_ITEM_BACKUP_COPY,    /* in the backup; the target of a restore must have none */
    KL_ITEM_BACKUP_MERGE,   /* in the backup; the target of a restore also keeps its own */
    KL_ITEM_BACKUP_COPY_20, /* OMIT below feature level 20, and COPY from then on */
};

enum kl_item_erasure {
    KL_ITEM_ERASURE_SHRED,  /* the item may hold secrets, so it is shredded after its deletion */
    KL_ITEM_ERASURE_DELETE, /* a deleted item may stay in the store's files */
};

/* Says what else ItemsChange does when it writes or deletes the item. */
enum kl_item_effect {
    KL_ITEM_EFFECT_NONE,
    KL_ITEM_EFFECT_ACCESS,       /* records a change of access control at kl_key_authority() */
    KL_ITEM_EFFECT_POLICY_EVENT, /* adds KL_EVENT_POLICY to the vault's event feed */
};

struct kl_item_rules {
    const struct ProtobufCMessageDescriptor *message; /* the type of ItemRecord.value */
    enum kl_item_owner owner;
    enum kl_item_naming naming;
    uint32_t level; /* the feature level that added the kind */
    enum kl_item_backup backup;
    enum kl_item_erasure erasure;
    enum kl_item_effect effect;
    uint32_t count_max; /* the limit for one owner that ItemsChange enforces; 0 = none */
    /* Finds the wrapped key in an unpacked value, for key rotations; NULL if the kind has none.
     * On entry, out->object_id is the item's id. */
    void (*find_key)(const void *value, struct kl_wrapped *out);
};

/* Returns the rules for any number. For an unknown kind, all members are zero. */
const struct kl_item_rules *kl_item_rules(uint32_t kind);

/* Returns true if the kind belongs to vaults or, if `metadata` is set, to the metadata group. */
bool kl_item_kind_valid(bool metadata, uint32_t kind);
/* Works like kl_item_kind_valid(), and also checks the item's name. */
bool kl_item_name_valid(bool metadata, uint32_t kind, const char *name);

#endif
