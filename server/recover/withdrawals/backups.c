/* Finds the backups that were revoked later, and the objects of the restored state that were purged
 * with them. server/handlers/backup/revocations.h explains how an object is recognised. */
#include "server/recover/withdrawals/comparison.h"

#include "server/handlers/backup/revocations.h"

#include <stdlib.h>
#include <strings.h>

/* ---- the revocations ---- */

static void compare_revocation(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__Revocation *then = item->then.value, *later = item->later.value;

    c->revocations_n++;
    /* The backup of one vault is restored into a cluster that has its own revocations. */
    if (c->vault == NULL && (then == NULL || then->revoked_ms < later->revoked_ms) &&
        kl_withdrawn(c, "backups of the %s %s/%s revoked", kl_kind_name(later->kind), later->vault,
                     later->name)) {
        kl_correct_item(c, item, later);
    }
}

static bool copy_revocation(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct kl_state_pair *c = arg;

    return kl_compare_ok(c, kl_item_unpack(&c->arena, record, &c->revocations[c->revocations_n++]));
}

static int by_name(const void *a, const void *b)
{
    return strcasecmp((*(const Kluis__Item__Revocation *const *)a)->name,
                      (*(const Kluis__Item__Revocation *const *)b)->name);
}

void kl_compare_revocations(struct kl_state_pair *c)
{
    kl_compare_later_items(c, &c->metadata, KL_ITEM_REVOCATION, compare_revocation);
    c->revocations = kl_compare_pointers(c, c->revocations_n);
    c->revocations_n = 0;
    if (c->revocations == NULL ||
        !kl_compare_ok(c, kl_core_items(&c->metadata.later.view, kl_metadata_id(),
                                        KL_ITEM_REVOCATION, "", copy_revocation, c))) {
        c->revocations_n = 0;
        return;
    }
    qsort(c->revocations, c->revocations_n, sizeof *c->revocations, by_name);
}

/* An object or a signing request of the restored state. */
struct candidate {
    const Kluis__Store__VaultRecord *vault;
    uint32_t kind;
    const char *name;
    uint64_t created_ms;
    ProtobufCBinaryData version_id;
    bool is_request; /* A request is older than the certificate that it becomes. */
};

static bool applies(const Kluis__Item__Revocation *r, const struct candidate *to)
{
    return r->kind == to->kind && strcasecmp(r->subscription, to->vault->subscription) == 0 &&
           (to->is_request ? to->created_ms <= r->revoked_ms : to->created_ms == r->created_ms) &&
           (strcasecmp(r->vault, to->vault->name) == 0 ||
            kl_revocation_has_version(r, kl_pb_view(to->version_id)));
}

static bool is_revoked(const struct kl_state_pair *c, const struct candidate *candidate)
{
    size_t first = 0;

    for (size_t end = c->revocations_n; first < end;) {
        const size_t middle = first + (end - first) / 2;

        if (strcasecmp(c->revocations[middle]->name, candidate->name) < 0) {
            first = middle + 1;
        } else {
            end = middle;
        }
    }
    for (size_t i = first;
         i < c->revocations_n && strcasecmp(c->revocations[i]->name, candidate->name) == 0; i++) {
        if (applies(c->revocations[i], candidate)) {
            return true;
        }
    }
    return false;
}

/* ---- the objects ---- */

struct scan {
    struct kl_state_pair *c;
    const struct kl_owner_pair *owner;
    uint32_t kind;
};

static void purge(const struct scan *s, const char *name, bool is_deleted)
{
    Kluis__Log__ObjectDelete deletion = KLUIS__LOG__OBJECT_DELETE__INIT;
    Kluis__Log__ObjectPurge op = KLUIS__LOG__OBJECT_PURGE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;

    op.kind = deletion.kind = s->kind;
    op.vault = deletion.vault = s->owner->then.vault->name;
    op.name = deletion.name = kl_pb_text(name);
    if (!is_deleted) {
        command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_DELETE;
        command.object_delete = &deletion;
        kl_correct_vault(s->c, s->owner, &command);
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_PURGE;
    command.object_purge = &op;
    kl_correct_vault(s->c, s->owner, &command);
}

/* A purge leaves the object's copies in other vaults, and those stay in the restored state too. */
static bool survives(const struct scan *s, const char *name,
                     const Kluis__Store__ObjectRecord *object)
{
    const struct kl_arena_mark mark = kl_arena_mark(&s->c->arena);
    const bool yes = s->owner->later.vault != NULL &&
                     kl_compare_same_object(s->c, s->owner, s->kind, name, object) != NULL;

    kl_arena_rewind(&s->c->arena, mark);
    return yes;
}

static bool visit_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    const struct scan *s = arg;
    const struct candidate candidate = {s->owner->then.vault,    s->kind, name, object->created_ms,
                                        object->current_version, false};

    if (!object->managed && is_revoked(s->c, &candidate) && !survives(s, name, object) &&
        kl_withdrawn(s->c, "vault %s: %s %s purged with its backups", candidate.vault->name,
                     kl_kind_name(s->kind), name)) {
        purge(s, name, object->deleted_ms != 0);
    }
    return s->c->st == KL_OK;
}

/* A pending request holds the private key of the certificate that it has become since. */
static bool visit_request(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const struct scan *s = arg;
    const Kluis__Item__CertificateRequest *request = value;
    const struct kl_item_pair item = {s->owner, KL_ITEM_REQUEST, record->name, {}, {}};
    const struct candidate candidate = {s->owner->then.vault, KL_KIND_CERTIFICATE, record->name,
                                        record->created_ms,   request->version_id, true};

    if (is_revoked(s->c, &candidate) &&
        kl_withdrawn(s->c, "vault %s: key of the certificate request %s purged with its backups",
                     candidate.vault->name, record->name)) {
        kl_correct_item(s->c, &item, NULL);
    }
    return s->c->st == KL_OK;
}

void kl_compare_revoked_objects(struct kl_state_pair *c, const struct kl_owner_pair *vault)
{
    const struct kl_owner_state *in = &vault->then;
    struct scan s = {c, vault, KL_KIND_SECRET};

    if (c->revocations_n == 0) {
        return;
    }
    (void)kl_compare_ok(c, kl_item_scan(&in->view, in->id, KL_ITEM_REQUEST, "", visit_request, &s));
    for (; s.kind <= KL_KIND_CERTIFICATE; s.kind++) {
        (void)kl_compare_ok(
            c, kl_core_objects(&in->view, in->id, s.kind, KL_WANT_LIVE, "", visit_object, &s));
        (void)kl_compare_ok(
            c, kl_core_objects(&in->view, in->id, s.kind, KL_WANT_DELETED, "", visit_object, &s));
    }
}
