/* Finds the versions that were disabled later, and the keys that lost operations. */
#include "server/recover/withdrawals/comparison.h"

#include "common/names.h"
#include "server/handlers/parts.h"

struct scan {
    struct kl_state_pair *c;
    const struct kl_owner_pair *owner;
    uint32_t kind;
    /* The object whose versions are compared. */
    const char *name;
    const Kluis__Store__ObjectRecord *then, *later;
};

static const Kluis__Store__VersionMeta *later_version(const struct scan *s, ProtobufCBinaryData id)
{
    Kluis__Store__VersionRecord *version = NULL;

    return kl_compare_found(s->c, kl_core_version(&s->owner->later.view, &s->c->arena,
                                                  kl_pb_view(s->later->object_id), kl_pb_view(id),
                                                  &version))
               ? version->meta
               : NULL;
}

static bool is_disabled(const Kluis__Store__VersionMeta *version)
{
    return version != NULL && !version->attributes->enabled;
}

/* Disabling its current version stops a CA, even if that version is newer than the restored one. */
static bool is_stopped_authority(const struct scan *s, const Kluis__Store__VersionMeta *then)
{
    return s->then->certificate != NULL && s->then->certificate->authority &&
           kl_bytes_eq(kl_pb_view(then->version_id), kl_pb_view(s->then->current_version)) &&
           (is_disabled(later_version(s, then->version_id)) ||
            is_disabled(later_version(s, s->later->current_version)));
}

/* Lists the version's withdrawals, and sets the fields of `op` that keep them. */
static void compare_version(const struct scan *s, const Kluis__Store__VersionMeta *then,
                            Kluis__Log__ObjectUpdate *op)
{
    const Kluis__Store__VersionMeta *later = later_version(s, then->version_id);
    const char *vault = s->owner->then.vault->name;
    char id[KL_ID_HEX_LEN + 1];

    kl_hex_encode(then->version_id.data, KL_ID_LEN, id);
    if (!is_disabled(then) && is_stopped_authority(s, then)) {
        op->set_enabled = kl_withdrawn(s->c, "vault %s: CA %s disabled", vault, s->name);
    } else if (!is_disabled(then) && is_disabled(later)) {
        op->set_enabled = kl_withdrawn(s->c, "vault %s: %s %s/%s disabled", vault,
                                       kl_kind_name(s->kind), s->name, id);
    }
    if (s->kind == KL_KIND_KEY && later != NULL &&
        (then->key->operations & ~later->key->operations) != 0 &&
        kl_withdrawn(s->c, "vault %s: key %s/%s lost operations", vault, s->name, id)) {
        op->operations = then->key->operations & later->key->operations;
        op->set_enabled =
            op->set_enabled || op->operations == 0; /* A key must have an operation. */
    }
}

static bool visit_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    const struct scan *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(&s->c->arena);
    Kluis__Log__ObjectUpdate op = KLUIS__LOG__OBJECT_UPDATE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;

    compare_version(s, version->meta, &op);
    if (op.set_enabled || op.operations != 0) {
        op.kind = s->kind;
        op.vault = s->owner->then.vault->name;
        op.name = kl_pb_text(s->name);
        op.version_id = version->meta->version_id;
        command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE;
        command.object_update = &op;
        kl_correct_vault(s->c, s->owner, &command);
    }
    kl_arena_rewind(&s->c->arena, mark);
    return s->c->st == KL_OK;
}

/* The key and the secret of a certificate share its versions. */
static bool visit_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct scan *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(&s->c->arena);

    s->name = name;
    s->then = object;
    s->later =
        object->managed ? NULL : kl_compare_same_object(s->c, s->owner, s->kind, name, object);
    if (s->later != NULL) {
        (void)kl_compare_ok(s->c,
                            kl_core_versions(&s->owner->then.view, kl_pb_view(object->object_id),
                                             kl_bytes_of(NULL, 0), visit_version, s));
    }
    kl_arena_rewind(&s->c->arena, mark);
    return s->c->st == KL_OK;
}

void kl_compare_objects(struct kl_state_pair *c, const struct kl_owner_pair *vault)
{
    for (struct scan s = {.c = c, .owner = vault, .kind = KL_KIND_SECRET};
         s.kind <= KL_KIND_CERTIFICATE; s.kind++) {
        (void)kl_compare_ok(c, kl_core_objects(&vault->then.view, vault->then.id, s.kind,
                                               KL_WANT_LIVE, "", visit_object, &s));
    }
}
