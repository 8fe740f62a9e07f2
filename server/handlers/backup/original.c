/* Limits the access of a restored vault to that of its original (original.h). */
#include "server/handlers/backup/original.h"

#include "server/auth/policy_words.h"
#include "server/core/records/firewall.h"
#include "server/handlers/backup/backups.h"
#include "server/handlers/vaults/firewall.h"
#include "server/identity/metadata.h"

/* ---- finding the original ---- */

struct search {
    const Kluis__Store__RestoreSource *source;
    kl_original_fn then;
    void *callers_state;
};

static enum kl_status shown(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    const struct search *s = call->state;
    Kluis__Store__VaultRecord backed_up = KLUIS__STORE__VAULT_RECORD__INIT;
    Kluis__V1__ShowVaultResponse *r = NULL;
    Kluis__Store__VaultRecord *found = NULL;
    struct kl_original original = {.vault = NULL};
    enum kl_status st;

    call->state = s->callers_state;
    if (status == KL_VAULT_NOT_FOUND || status == KL_ALREADY_EXISTS) { /* The latter is fenced. */
        return s->then(call, &original, plan);
    }
    if (status != KL_OK) {
        return kl_call_field(call, KL_UNAVAILABLE, "with_access",
                             "the region of the backed-up vault does not answer, so its withdrawn "
                             "access is unknown; try again, or create the target vault first");
    }
    st = kl_arena_unpack(call->arena, &kluis__v1__show_vault_response__descriptor, packed, &r);
    if (st == KL_OK) {
        st = kl_arena_unpack(call->arena, &kluis__store__vault_record__descriptor,
                             kl_pb_view(r->vault), &found);
    }
    if (st != KL_OK) {
        return st;
    }
    backed_up.name = s->source->name;
    backed_up.claim_id = s->source->claim_id;
    backed_up.created_ms = s->source->created_ms;
    if (kl_restore_is_original(&backed_up, found)) {
        original = (struct kl_original){found, r->n_policies, r->policies};
    }
    return s->then(call, &original, plan);
}

/* Reads a name's claim from this node's replica. An outdated one cannot widen access: the vault is
 * then not found, or its former group answers that it has moved. */
static enum kl_status read_claim(struct kl_call *call, const char *name,
                                 Kluis__Store__ClaimRecord **out)
{
    struct kl_group *metadata = call->node->group(call->node->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_claim(&read.view, call->arena, name, out);
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

enum kl_status kl_original_plan(struct kl_call *call, const Kluis__Store__RestoreSource *source,
                                kl_original_fn then, struct kl_plan *plan)
{
    static const struct kl_original gone = {.vault = NULL};
    Kluis__V1__ShowVaultRequest show = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;
    Kluis__Store__ClaimRecord *claim = NULL;
    struct search *s = kl_arena_alloc(call->arena, sizeof *s);
    enum kl_status st = s == NULL ? KL_NO_MEMORY : read_claim(call, source->name, &claim);

    if (st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND) {
        return then(call, &gone, plan);
    }
    if (st != KL_OK) {
        return st;
    }
    *s = (struct search){source, then, call->state};
    call->state = s;
    show.name = source->name;
    show.group = claim->group;
    show.claim_id = claim->vault_id;
    show.with_policies = true;
    st = kl_plan_remote(KL_RPC(Internal, ShowVault), (uint16_t)claim->group, &show.base, shown,
                        plan);
    /* A group that hangs leaves time to tell the caller why. */
    plan->give_up_us = call->clock->mono_us(call->clock->ctx) / 2 + call->deadline_us / 2;
    return st;
}

enum kl_status kl_original_check(struct kl_call *call, const struct kl_original *original,
                                 const Kluis__Store__VaultRecord *copy)
{
    /* A backup without restrictions is no exception, because the original may have gained some. */
    if (original->vault == NULL) {
        return kl_call_field(call, KL_NOT_ALLOWED, "with_access",
                             "the backed-up vault is not in this cluster, so it is unknown which "
                             "access it has withdrawn and which certificates it has revoked; use "
                             "--with-access for the state of the backup, or create the target "
                             "vault first");
    }
    if (original->vault->role_based || !copy->role_based) {
        return KL_OK;
    }
    return kl_call_field(call, KL_NOT_ALLOWED, "with_access",
                         "the backed-up vault no longer uses RBAC, but its copy would, so holders "
                         "of roles at the resource group or above would regain access; check those "
                         "roles, and use --with-access");
}

/* ---- access policies ---- */

/* Concurrent writers can exceed the limit of access policies slightly (guards.h). */
enum { POLICIES_MAX = 2 * KL_ACCESS_POLICIES_MAX };

struct reading {
    struct kl_arena *arena;
    struct kl_policy_records *out;
    enum kl_status st;
};

static bool copy_record(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct reading *r = arg;
    void *copy = r->out->n == POLICIES_MAX ? NULL : kl_arena_clone(r->arena, &item->base);

    if (copy == NULL) {
        r->st = r->arena->no_memory ? KL_NO_MEMORY : KL_TOO_LARGE;
        return false;
    }
    r->out->list[r->out->n++] = copy;
    return true;
}

enum kl_status kl_policy_records_read(struct kl_call *call, struct kl_bytes vault_id,
                                      struct kl_policy_records *out)
{
    struct reading r = {call->arena, out, KL_OK};
    enum kl_status st;

    out->n = 0;
    out->list = kl_arena_array(call->arena, POLICIES_MAX, sizeof *out->list);
    if (out->list == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_core_items(&call->read->view, vault_id, KL_ITEM_POLICY, "", copy_record, &r);
    return st == KL_OK ? r.st : st;
}

/* The reply carries only the masks, because the names of the permissions would not fit into it. */
enum kl_status kl_original_show_policies(struct kl_call *call, struct kl_bytes vault_id,
                                         Kluis__V1__ShowVaultResponse *r)
{
    struct kl_policy_records all;
    enum kl_status st = kl_policy_records_read(call, vault_id, &all);

    if (st != KL_OK) {
        return st;
    }
    r->policies = kl_arena_array(call->arena, all.n + 1, sizeof *r->policies);
    for (size_t i = 0; i < all.n; i++) {
        Kluis__V1__ShowVaultResponse__Policy *to =
            kl_arena_message(call->arena, &kluis__v1__show_vault_response__policy__descriptor);
        Kluis__Item__AccessPolicy *from = NULL;

        if (r->policies == NULL || to == NULL) {
            return KL_NO_MEMORY;
        }
        st = kl_item_unpack(call->arena, all.list[i], &from);
        if (st != KL_OK) {
            return st;
        }
        to->principal_id = all.list[i]->name;
        to->permission_mask = from->permission_mask;
        r->policies[r->n_policies++] = to;
    }
    return KL_OK;
}

enum kl_status kl_policy_narrow(struct kl_arena *arena, Kluis__Store__ItemRecord *staged,
                                const uint64_t *now, bool *changed)
{
    const uint64_t gone = now == NULL ? UINT64_MAX : ~*now;
    Kluis__Item__AccessPolicy *p = NULL;
    struct kl_bytes packed = {NULL, 0};
    enum kl_status st = kl_item_unpack(arena, staged, &p);

    if (st != KL_OK) {
        return st;
    }
    *changed = now == NULL || (p->permission_mask & gone) != 0;
    p->permission_mask &= ~gone;
    if (!*changed) {
        return KL_OK;
    }
    if (p->permission_mask == 0) {
        staged->item_id.len = staged->value.len = 0;
        return KL_OK;
    }
    kl_policy_words_remove(arena, "keys", gone, &p->n_keys, &p->keys);
    kl_policy_words_remove(arena, "secrets", gone, &p->n_secrets, &p->secrets);
    kl_policy_words_remove(arena, "certificates", gone, &p->n_certificates, &p->certificates);
    st = kl_arena_pack(arena, &p->base, &packed);
    staged->value = kl_pb_data(packed);
    return st;
}

enum kl_status kl_original_narrow_policies(struct kl_arena *arena,
                                           const struct kl_original *original,
                                           const struct kl_policy_records *staged,
                                           Kluis__Log__VaultSwap *op)
{
    size_t at = 0;

    op->narrowed_policies = kl_arena_array(arena, staged->n + 1, sizeof *op->narrowed_policies);
    if (op->narrowed_policies == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < staged->n; i++) {
        Kluis__Store__ItemRecord *item = staged->list[i];
        bool changed = false;
        int order = 1;
        enum kl_status st;

        while (at < original->n_policies &&
               (order = strcmp(original->policies[at]->principal_id, item->name)) < 0) {
            at++;
        }
        st = kl_policy_narrow(
            arena, item, order == 0 ? &original->policies[at]->permission_mask : NULL, &changed);
        if (st != KL_OK) {
            return st;
        }
        if (changed) {
            op->narrowed_policies[op->n_narrowed_policies++] = item;
        }
    }
    return KL_OK;
}

/* ---- the firewall ---- */

/* Computes the addresses that both lists admit. Two ranges are either apart or nested, so these are
 * the rules of each list that the other one covers. Rules beyond the limit are left out. */
static enum kl_status common_rules(struct kl_arena *arena, ProtobufCBinaryData own,
                                   ProtobufCBinaryData other, ProtobufCBinaryData *out)
{
    ProtobufCBinaryData both = {0, kl_arena_alloc(arena, own.len + other.len + 1)};
    struct kl_ip_rule rule;
    size_t n = 0;

    if (both.data == NULL) {
        return KL_NO_MEMORY;
    }
    for (struct kl_bytes rest = kl_pb_view(own); kl_ip_rule_next(&rest, &rule);) {
        if (kl_ip_rules_cover(kl_pb_view(other), &rule.range)) {
            both.len += kl_ip_rule_put(&rule, both.data + both.len);
            n++;
        }
    }
    for (struct kl_bytes rest = kl_pb_view(other);
         n < KL_IP_RULES_MAX && kl_ip_rule_next(&rest, &rule);) {
        if (kl_ip_rules_cover(kl_pb_view(own), &rule.range) &&
            !kl_ip_rules_cover(kl_pb_view(both), &rule.range)) {
            both.len += kl_ip_rule_put(&rule, both.data + both.len);
            n++;
        }
    }
    *out = both;
    return KL_OK;
}

enum kl_status kl_original_narrow_firewall(struct kl_arena *arena,
                                           const struct kl_original *original,
                                           Kluis__Store__Firewall *own,
                                           Kluis__Store__Firewall **out)
{
    Kluis__Store__Firewall *now = original->vault->firewall;
    Kluis__Store__Firewall *both;

    if (own == NULL || now == NULL) {
        *out = own == NULL ? now : own;
        return KL_OK;
    }
    both = kl_arena_alloc(arena, sizeof *both);
    if (both == NULL) {
        return KL_NO_MEMORY;
    }
    *both = *own;
    if (kl_firewall_is_disabled(now)) {
        both->public_network_access = now->public_network_access;
    }
    if (!kl_firewall_has_bypass(original->vault)) {
        both->bypass = now->bypass;
    }
    *out = both;
    if (kl_firewall_denies(own) == kl_firewall_denies(now)) {
        return common_rules(arena, own->ip_rules, now->ip_rules, &both->ip_rules);
    }
    if (kl_firewall_denies(now)) {
        both->default_action = now->default_action;
        both->ip_rules = now->ip_rules;
    }
    return KL_OK;
}
