/* Implements the tools of comparison.h. */
#include "server/recover/withdrawals/comparison.h"

#include "common/os/datetime.h"
#include "server/identity/authority.h"

#include <stdarg.h>

bool kl_compare_ok(struct kl_state_pair *c, enum kl_status st)
{
    if (c->st == KL_OK) {
        c->st = c->arena.no_memory ? KL_NO_MEMORY : st;
    }
    return c->st == KL_OK;
}

bool kl_compare_found(struct kl_state_pair *c, enum kl_status st)
{
    return st != KL_NOT_FOUND && st != KL_VAULT_NOT_FOUND && kl_compare_ok(c, st);
}

bool kl_withdrawn(struct kl_state_pair *c, const char *format, ...)
{
    struct kl_why raw, line;
    va_list arguments;

    if (!kl_compare_ok(c, KL_OK)) {
        return false;
    }
    if (c->listed++ == 0) {
        (void)printf("access withdrawn between the restored time and %s:\n",
                     kl_exact_time(c->restored->later.until_ms).text);
    }
    va_start(arguments, format);
    (void)vsnprintf(raw.text, sizeof raw.text, format, arguments);
    va_end(arguments);
    (void)kl_explain(&line, "%s", raw.text);
    (void)printf("  %s\n", line.text);
    return c->keep;
}

void kl_compare_advise(const char *text)
{
    (void)printf("%s\n", text);
}

void kl_compare_unknown(struct kl_state_pair *c, const char *part, const char *vault)
{
    if (c->st == KL_OK) {
        c->unknown_vaults++;
        (void)printf("the later %s of the vault %s cannot be read\n", part, vault);
    }
}

void kl_compare_watch(struct kl_state_pair *c, bool metadata, kl_replay_watch_fn fn)
{
    struct kl_later_history *later = &c->restored->later;
    struct kl_replay_watch watch = {.entry = fn, .ctx = c, .continued = c->continued};

    if (c->st == KL_OK) {
        (void)kl_compare_ok(c,
                            kl_watch_later_entries(&later->archive, later->chain,
                                                   c->restored->state, metadata, &watch, c->why));
    }
}

bool kl_compare_has_claim(struct kl_state_pair *c, const struct kl_view *in, const char *name,
                          struct kl_bytes claim_id)
{
    Kluis__Store__ClaimRecord *claim = NULL;

    return kl_compare_found(c, kl_core_claim(in, &c->arena, name, &claim)) &&
           kl_bytes_eq(kl_pb_view(claim->vault_id), claim_id);
}

void *kl_compare_pointers(struct kl_state_pair *c, size_t n)
{
    void *array = kl_arena_array(&c->arena, n, sizeof(void *));

    return kl_compare_ok(c, KL_OK) ? array : NULL;
}

bool kl_compare_is_successor(const struct kl_owner_pair *vault)
{
    return !kl_bytes_eq(kl_vault_claim_id(vault->then.vault),
                        kl_vault_claim_id(vault->later.vault));
}

const Kluis__Store__ObjectRecord *kl_compare_same_object(struct kl_state_pair *c,
                                                         const struct kl_owner_pair *vault,
                                                         uint32_t kind, const char *name,
                                                         const Kluis__Store__ObjectRecord *then)
{
    Kluis__Store__ObjectRecord *later = NULL;

    return kl_compare_found(c, kl_core_object(&vault->later.view, &c->arena, vault->later.id, kind,
                                              name, KL_WANT_ANY, &later)) &&
                   later->created_ms == then->created_ms
               ? later
               : NULL;
}

/* ---- items ---- */

static struct kl_metadata_entry read_item(struct kl_state_pair *c, const struct kl_owner_state *in,
                                          enum kl_item_kind kind, const char *name)
{
    struct kl_metadata_entry e = {};

    if (kl_compare_found(c, kl_core_item(&in->view, &c->arena, in->id, kind, name, &e.record)) &&
        kl_compare_ok(c, kl_item_unpack(&c->arena, e.record, &e.value))) {
        return e;
    }
    return (struct kl_metadata_entry){};
}

struct kl_item_pair kl_compare_item(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                                    enum kl_item_kind kind, const char *name)
{
    return (struct kl_item_pair){owner, kind, name, read_item(c, &owner->then, kind, name),
                                 read_item(c, &owner->later, kind, name)};
}

struct scan {
    struct kl_state_pair *c;
    const struct kl_owner_pair *owner;
    kl_item_pair_fn fn;
};

static bool visit_item(void *arg, const Kluis__Store__ItemRecord *record)
{
    const struct scan *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(&s->c->arena);
    const struct kl_item_pair item = kl_compare_item(s->c, s->owner, record->kind, record->name);

    if (s->c->st == KL_OK) {
        s->fn(s->c, &item);
    }
    kl_arena_rewind(&s->c->arena, mark);
    return s->c->st == KL_OK;
}

static void scan_items(struct scan s, const struct kl_owner_state *in, enum kl_item_kind kind)
{
    (void)kl_compare_ok(s.c, kl_core_items(&in->view, in->id, kind, "", visit_item, &s));
}

void kl_compare_items(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                      enum kl_item_kind kind, kl_item_pair_fn fn)
{
    scan_items((struct scan){c, owner, fn}, &owner->then, kind);
}

void kl_compare_later_items(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                            enum kl_item_kind kind, kl_item_pair_fn fn)
{
    scan_items((struct scan){c, owner, fn}, &owner->later, kind);
}

/* ---- corrections ---- */

void kl_correct_item(struct kl_state_pair *c, const struct kl_item_pair *item, const void *value)
{
    const struct kl_key key = kl_key_item(item->owner->then.id, item->kind, item->name);
    Kluis__Store__ItemRecord record;
    struct kl_bytes packed = {};
    uint8_t id[KL_ID_LEN];

    if (c->st != KL_OK) {
        return;
    }
    if (value != NULL) {
        if (!kl_compare_ok(c, kl_arena_pack(&c->arena, value, &packed)) ||
            !kl_compare_ok(c, kl_real_entropy.fill(kl_real_entropy.ctx, id, sizeof id))) {
            return;
        }
        record = item->then.record != NULL ? *item->then.record : *item->later.record;
        record.item_id = (ProtobufCBinaryData){sizeof id, id};
        record.value = kl_pb_data(packed);
    }
    (void)kl_compare_ok(c, kl_scratch_put(c->restored->state, item->owner->group,
                                          kl_key_bytes(&key), value == NULL ? NULL : &record.base));
}

void kl_correct_vault(struct kl_state_pair *c, const struct kl_owner_pair *owner,
                      const Kluis__Log__Command *command)
{
    struct kl_scratch_cluster *state = c->restored->state;
    const Kluis__Store__VaultRecord *vault = owner->then.vault;
    const struct kl_key key = kl_key_vault(vault->name);
    Kluis__Store__VaultRecord open = *vault;

    /* The later state shows that the vault allowed this change at some time. */
    open.deleted_ms = 0;
    open.purge_protection = false;
    open.purge_approvals = 0;
    if (kl_compare_ok(c, kl_scratch_put(state, owner->group, kl_key_bytes(&key), &open.base)) &&
        kl_compare_ok(c, kl_scratch_apply(state, owner->group, command))) {
        (void)kl_compare_ok(c,
                            kl_scratch_put(state, owner->group, kl_key_bytes(&key), &vault->base));
    }
}

/* ---- words ---- */

const char *kl_compare_holder(struct kl_state_pair *c, const char *id)
{
    const Kluis__Item__Principal *p = read_item(c, &c->metadata.then, KL_ITEM_PRINCIPAL, id).value;
    const Kluis__Item__PrincipalGroup *group =
        read_item(c, &c->metadata.then, KL_ITEM_PRINCIPAL_GROUP, id).value;
    struct kl_why text;

    if (group != NULL) {
        (void)kl_explain(&text, "group %s", group->name);
    } else if (p == NULL) {
        (void)kl_explain(&text, "principal %s", id);
    } else if (p->kind == KL_PRINCIPAL_USER) {
        (void)kl_explain(&text, "user %s", p->name);
    } else { /* Services can share a name. */
        (void)kl_explain(&text, "service %s (%s)", p->name, p->app_id);
    }
    return kl_arena_text(&c->arena, text.text);
}

const char *kl_compare_permissions(struct kl_state_pair *c, uint64_t mask)
{
    struct kl_why text = {""};

    for (unsigned bit = 1; bit < 64; bit++) {
        if ((mask >> bit & 1) != 0) {
            (void)kl_explain(&text, "%s%s%s", text.text, text.text[0] == '\0' ? "" : ", ",
                             kl_permission_name((enum kl_permission)bit));
        }
    }
    return text.text[0] == '\0' ? "some actions" : kl_arena_text(&c->arena, text.text);
}
