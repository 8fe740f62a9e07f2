/* Matches the vaults of both states, and compares their settings, firewalls, access policies and
 * webhooks. */
#include "server/recover/withdrawals/comparison.h"

#include "server/handlers/backup/original.h"
#include "server/handlers/vaults/firewall.h"

#include <stdlib.h>
#include <strings.h>

/* ---- settings ---- */

static void compare_settings(struct kl_state_pair *c, Kluis__Store__VaultRecord *then,
                             const Kluis__Store__VaultRecord *later)
{
    if (then->role_based != later->role_based &&
        kl_withdrawn(c, "vault %s: switched from %s", then->name,
                     later->role_based ? "access policies to RBAC" : "RBAC to access policies")) {
        then->role_based = later->role_based;
    }
    if (!then->purge_protection && later->purge_protection &&
        kl_withdrawn(c, "vault %s: purge protection turned on", then->name)) {
        then->purge_protection = true;
    }
    if (then->purge_approvals < later->purge_approvals &&
        kl_withdrawn(c, "vault %s: approvals for a purge raised to %u", then->name,
                     (unsigned)later->purge_approvals)) {
        then->purge_approvals = later->purge_approvals;
    }
    if (then->version_deletion && !later->version_deletion &&
        kl_withdrawn(c, "vault %s: deletion of versions turned off", then->name)) {
        then->version_deletion = false;
    }
}

static void compare_firewall(struct kl_state_pair *c, Kluis__Store__VaultRecord *then,
                             const Kluis__Store__VaultRecord *later)
{
    const struct kl_original original = {.vault = later};
    const Kluis__Store__Firewall *old = then->firewall, *now = later->firewall;
    struct kl_ip_rule rule;
    bool keep = false;

    if (!kl_firewall_is_closed(now)) {
        return;
    }
    if (kl_firewall_is_disabled(now) && !kl_firewall_is_disabled(old)) {
        keep = kl_withdrawn(c, "vault %s: public network access disabled", then->name);
    }
    if (kl_firewall_is_closed(old) && kl_firewall_has_bypass(then) &&
        !kl_firewall_has_bypass(later)) {
        keep = kl_withdrawn(c, "vault %s: firewall bypass turned off", then->name);
    }
    if (kl_firewall_denies(now) && !kl_firewall_denies(old)) {
        keep = kl_withdrawn(c, "vault %s: firewall set to deny by default", then->name);
    } else if (kl_firewall_denies(now)) {
        for (struct kl_bytes rest = kl_pb_view(old->ip_rules); kl_ip_rule_next(&rest, &rule);) {
            if (!kl_ip_rules_cover(kl_pb_view(now->ip_rules), &rule.range)) {
                keep = kl_withdrawn(c, "vault %s: firewall rule %.*s removed or narrowed",
                                    then->name, (int)rule.text.len, (const char *)rule.text.ptr);
            }
        }
    }
    if (keep) {
        (void)kl_compare_ok(
            c, kl_original_narrow_firewall(&c->arena, &original, then->firewall, &then->firewall));
    }
}

static void compare_record(struct kl_state_pair *c, const struct kl_owner_pair *owner)
{
    Kluis__Store__VaultRecord *vault = owner->then.vault;
    const struct kl_key key = kl_key_vault(vault->name);
    const size_t listed = c->listed;

    compare_settings(c, vault, owner->later.vault);
    compare_firewall(c, vault, owner->later.vault);
    if (c->keep && c->listed != listed) {
        /* A form that was filled in before the withdrawal must not match the vault's ETag. */
        vault->revision = owner->later.vault->revision;
        (void)kl_compare_ok(
            c, kl_scratch_put(c->restored->state, owner->group, kl_key_bytes(&key), &vault->base));
    }
}

/* ---- items ---- */

static void compare_policy(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__AccessPolicy *then = item->then.value, *later = item->later.value;
    Kluis__Store__ItemRecord narrowed = *item->then.record;
    Kluis__Item__AccessPolicy *both = NULL;
    struct kl_item_pair revision;
    bool changed = false;

    if (!kl_compare_ok(c, kl_policy_narrow(&c->arena, &narrowed,
                                           later == NULL ? NULL : &later->permission_mask,
                                           &changed)) ||
        !changed ||
        !kl_withdrawn(c, "vault %s: access policy of %s %s%s", item->owner->then.vault->name,
                      kl_compare_holder(c, item->name), later == NULL ? "removed" : "lost ",
                      later == NULL ? ""
                                    : kl_compare_permissions(c, then->permission_mask &
                                                                    ~later->permission_mask))) {
        return;
    }
    if (narrowed.item_id.len != 0) {
        (void)kl_compare_ok(c, kl_item_unpack(&c->arena, &narrowed, &both));
    }
    kl_correct_item(c, item, both);
    revision = kl_compare_item(c, item->owner, KL_ITEM_POLICIES, "");
    kl_correct_item(c, &revision, revision.then.value);
}

/* A webhook that was created again has a new id, and the old one's secret may have leaked. */
static void compare_webhook(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Store__VaultRecord *vault = item->owner->then.vault;
    Kluis__Store__ItemRecord gone = KLUIS__STORE__ITEM_RECORD__INIT;
    Kluis__Log__ItemsChange__Change change = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes = &change;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;

    if ((item->later.record != NULL && kl_bytes_eq(kl_pb_view(item->then.record->item_id),
                                                   kl_pb_view(item->later.record->item_id))) ||
        !kl_withdrawn(c, "vault %s: webhook %s %s", vault->name, item->name,
                      item->later.record == NULL ? "removed" : "replaced")) {
        return;
    }
    gone.kind = KL_ITEM_WEBHOOK;
    gone.name = item->then.record->name;
    change.item = &gone;
    change.any = true;
    op.vault = vault->name;
    op.vault_id = vault->vault_id;
    op.changes = &changes;
    op.n_changes = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    kl_correct_vault(c, item->owner, &command);
}

/* ---- matching ---- */

static enum kl_vault_fate find_in_group(struct kl_state_pair *c, uint32_t group, const char *name,
                                        struct kl_bytes claim_id, struct kl_owner_state *out)
{
    struct kl_scratch_cluster *later = c->restored->later.state;
    const struct kl_key outbox = kl_key_outbox(claim_id);
    struct kl_buf purged = KL_BUF(KL_RECORD_MAX);
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_view view;
    bool is_purged;

    if (group >= KL_GROUPS_MAX || !later->groups[group].present ||
        !kl_compare_ok(c, kl_scratch_view(later, (uint16_t)group, &view))) {
        return KL_VAULT_UNKNOWN;
    }
    if (kl_compare_found(c, kl_core_vault(&view, &c->arena, name, KL_WANT_ANY, &vault)) &&
        kl_bytes_eq(kl_vault_claim_id(vault), claim_id)) {
        *out = (struct kl_owner_state){view, kl_pb_view(vault->vault_id), vault};
        return KL_VAULT_EXISTS;
    }
    is_purged = kl_compare_found(c, view.get(view.ctx, kl_key_bytes(&outbox), &purged));
    kl_buf_wipe(&purged);
    return is_purged ? KL_VAULT_PURGED : KL_VAULT_UNKNOWN;
}

enum kl_vault_fate kl_compare_find_vault(struct kl_state_pair *c, const char *name,
                                         struct kl_bytes claim_id, struct kl_owner_state *out)
{
    Kluis__Store__ClaimRecord *claim = NULL;

    if (!kl_compare_found(c, kl_core_claim(&c->metadata.later.view, &c->arena, name, &claim)) ||
        !kl_bytes_eq(kl_pb_view(claim->vault_id), claim_id)) {
        return KL_VAULT_PURGED;
    }
    return find_in_group(c, claim->group, name, claim_id, out);
}

bool kl_compare_find_successor(struct kl_state_pair *c, const char *name,
                               struct kl_owner_state *out)
{
    Kluis__Store__ClaimRecord *claim = NULL;

    return kl_compare_found(c, kl_core_claim(&c->metadata.later.view, &c->arena, name, &claim)) &&
           find_in_group(c, claim->group, name, kl_pb_view(claim->vault_id), out) ==
               KL_VAULT_EXISTS &&
           out->vault->restored_ms != 0;
}

static void compare_states(struct kl_state_pair *c, const struct kl_owner_pair *owner)
{
    compare_record(c, owner);
    kl_compare_items(c, owner, KL_ITEM_POLICY, compare_policy);
    /* The backup of a vault has no webhooks. */
    if (c->vault == NULL && !kl_compare_is_successor(owner)) {
        kl_compare_items(c, owner, KL_ITEM_WEBHOOK, compare_webhook);
    }
    kl_compare_objects(c, owner);
    kl_compare_certificates(c, owner);
}

/* ---- vaults that were purged later ---- */

/* An element of kl_state_pair.purged. */
struct purged {
    char
        name[KL_VAULT_NAME_MAX + 1]; /* It comes first, so that by_name() also takes a bare name. */
    uint16_t group;                  /* Its group in the restored state. */
    bool compared;                   /* Its own last state was found. */
};

static int by_name(const void *a, const void *b)
{
    return strcasecmp(a, b);
}

static void await_purge(struct kl_state_pair *c, const struct kl_owner_pair *owner)
{
    struct purged p = {.group = owner->group};

    (void)snprintf(p.name, sizeof p.name, "%s", owner->then.vault->name);
    (void)kl_compare_ok(c, kl_buf_put(&c->purged, &p, sizeof p));
}

static bool read_vault(struct kl_state_pair *c, const char *name, struct kl_owner_state *in)
{
    if (!kl_compare_found(c, kl_core_vault(&in->view, &c->arena, name, KL_WANT_ANY, &in->vault))) {
        return false;
    }
    in->id = kl_pb_view(in->vault->vault_id);
    return true;
}

/* Takes the purge of the vault or of a successor. `before` lacks the vault if the entry only discards a
 * fenced copy. */
static void compare_last_state(struct kl_state_pair *c, struct purged *p,
                               const struct kl_view *before)
{
    struct kl_owner_pair owner = {.group = p->group, .later.view = *before};

    if (!kl_compare_ok(c, kl_scratch_view(c->restored->state, p->group, &owner.then.view)) ||
        !read_vault(c, p->name, &owner.then) || !read_vault(c, p->name, &owner.later)) {
        return;
    }
    if (!kl_compare_is_successor(&owner)) {
        if (!p->compared) {
            compare_states(c, &owner);
        }
        p->compared = true;
    } else if (owner.later.vault->restored_ms > owner.then.vault->created_ms) {
        compare_states(c, &owner);
    }
}

static void take_outbox(struct kl_state_pair *c, struct kl_bytes value,
                        const struct kl_view *before)
{
    const struct kl_arena_mark mark = kl_arena_mark(&c->arena);
    Kluis__Store__OutboxRecord *outbox = NULL;

    if (kl_compare_ok(c, kl_arena_unpack(&c->arena, &kluis__store__outbox_record__descriptor, value,
                                         &outbox))) {
        struct purged *p =
            bsearch(outbox->name, c->purged.ptr, c->purged.len / sizeof *p, sizeof *p, by_name);

        if (p != NULL) {
            compare_last_state(c, p, before);
        }
    }
    kl_arena_rewind(&c->arena, mark);
}

/* The writes show a purge whichever command made it. */
static bool watch_purges(void *arg, const struct kl_view *before, struct kl_bytes,
                         const struct kl_batch *writes)
{
    struct kl_state_pair *c = arg;
    struct kl_bytes key, value;
    enum kl_batch_op op;

    for (size_t at = 0; kl_batch_next(writes, &at, &op, &key, &value);) {
        if (op == KL_BATCH_PUT && key.ptr[0] == 'x') {
            take_outbox(c, value, before);
        }
    }
    return c->st == KL_OK;
}

/* Returns true if a group was given up, and the restore already has its last archived state. The
 * operator has accepted the loss of the rest with --newest-per-group. */
static bool ended_with_region(const struct kl_state_pair *c, uint16_t group)
{
    const struct kl_scratch_group *restored = c->restored->state->groups;

    return !c->restored->later.state->groups[group].active && !c->continued[group] &&
           restored[group].head.time_ms < restored[0].head.time_ms;
}

static void compare_purged(struct kl_state_pair *c)
{
    struct purged *all = (void *)c->purged.ptr;
    const size_t n = c->purged.len / sizeof *all;

    if (n != 0) {
        qsort(all, n, sizeof *all, by_name);
        kl_compare_watch(c, false, watch_purges);
    }
    for (size_t i = 0; i < n; i++) {
        if (!all[i].compared && !ended_with_region(c, all[i].group)) {
            kl_compare_unknown(c, "state", all[i].name);
        }
    }
}

/* ---- all vaults ---- */

static void compare_vault(struct kl_state_pair *c, struct kl_owner_pair *owner)
{
    const Kluis__Store__VaultRecord *vault = owner->then.vault;
    struct kl_owner_pair successor = *owner;

    switch (kl_compare_find_vault(c, vault->name, kl_vault_claim_id(vault), &owner->later)) {
    case KL_VAULT_EXISTS:
        compare_states(c, owner);
        break;
    case KL_VAULT_PURGED:
        await_purge(c, owner);
        if (kl_compare_find_successor(c, vault->name, &successor.later)) {
            compare_states(c, &successor);
        }
        break;
    case KL_VAULT_UNKNOWN:
        kl_compare_unknown(c, "state", vault->name);
        break;
    }
    kl_compare_revoked_objects(c, owner);
}

struct scan {
    struct kl_state_pair *c;
    uint16_t group;
    struct kl_view view;
};

static bool visit_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    const struct scan *s = arg;
    struct kl_state_pair *c = s->c;
    const struct kl_arena_mark mark = kl_arena_mark(&c->arena);
    struct kl_owner_pair owner = {.group = s->group, .then.view = s->view};

    if ((c->vault == NULL || strcasecmp(c->vault, vault->name) == 0) &&
        read_vault(c, vault->name, &owner.then)) {
        compare_vault(c, &owner);
    }
    kl_arena_rewind(&c->arena, mark);
    return c->st == KL_OK;
}

void kl_compare_vaults(struct kl_state_pair *c)
{
    for (uint16_t group = 1; group < KL_GROUPS_MAX; group++) {
        struct scan s = {.c = c, .group = group};

        if (c->restored->state->groups[group].present &&
            kl_compare_ok(c, kl_scratch_view(c->restored->state, group, &s.view)) &&
            kl_compare_ok(c, kl_core_vaults(&s.view, KL_WANT_LIVE, "", visit_vault, &s))) {
            (void)kl_compare_ok(c, kl_core_vaults(&s.view, KL_WANT_DELETED, "", visit_vault, &s));
        }
    }
    compare_purged(c);
}
