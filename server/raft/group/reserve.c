/*
 * Shares the reserve of a full disk among callers, so that each can still take access away, and
 * undo a deletion before its purge.
 *
 * Clients often send a whole resource back with one member changed, so a command alone does not
 * show what it does. The leader therefore applies it to a scratch batch, and examines the result.
 * Entries in flight can make that result wrong, which costs space but never affects safety.
 *
 * Deletions and purges that lead to free space are unlimited. Every other command is charged to its
 * caller, even if it fails or changes nothing, because its entry and its result take space. A
 * caller may use only a fraction of what is left, so some always remains for the next caller.
 *
 * The callers share 8 MiB in each group. A caller's total may reach half of what is left for an
 * URGENT command, and a quarter for an ORDINARY one. For the first caller, that is 2.7 MiB and
 * 1.6 MiB. The leader counts only in its memory, and starts again when space returns.
 */
#include "server/raft/group/reserve.h"

#include "common/alloc.h"
#include "server/core/entry.h"
#include "server/core/move/kind.h"
#include "server/core/records/firewall.h"
#include "server/core/records/item_kind.h"
#include "server/raft/group/impl.h"
#include "server/raft/group/vault_sizes.h"

#include <string.h>

enum {
    SHARED_BYTES = KL_STORE_BALLAST / 3, /* The rest is for purging and shredding. */
    GROWTH_MAX = 32, /* Bytes by which a few flags and a timestamp can enlarge a record. */
};

enum verdict {
    REFUSED,
    ORDINARY, /* The command may be a repetition without effect. */
    URGENT,   /* The command gets twice the share, so it passes after too many ordinary ones. */
    UNLIMITED,
};

/* A command, the state before it, and what it would do to that state. */
struct trial {
    struct kl_arena arena;
    struct kl_read read;
    Kluis__Log__Command *command;
    Kluis__Log__CommandResult *result;
    uint64_t time_ms;
    size_t bytes; /* The space that it takes in the log and in the store. */
};

/* Unpacks the command. The caller releases t->arena, also after a failure. */
static enum kl_status trial_init(struct kl_group *g, struct kl_bytes command, struct trial *t)
{
    /* No stored result has this time, which distinguishes a retry from a new command. */
    *t = (struct trial){.read = {.store = {.kv = g->kv}},
                        .time_ms = g->stamp_ms > g->applied_ms ? g->stamp_ms : g->applied_ms + 1};
    kl_arena_init(&t->arena);
    kl_group_view(g, &t->read);
    return kl_arena_unpack(&t->arena, &kluis__log__command__descriptor, command, &t->command);
}

static enum kl_status trial_run(struct kl_group *g, struct kl_bytes command, struct trial *t)
{
    struct kl_buf entry = KL_BUF(KL_ENTRY_MAX);
    struct kl_results results;
    struct kl_batch batch;
    struct kl_bytes key, value;
    enum kl_batch_op op;
    size_t pos = 0;
    enum kl_status st = kl_entry_begin(&entry, t->time_ms);

    kl_results_init(&results);
    kl_batch_init(&batch, KL_BATCH_MAX);
    st = st == KL_OK ? kl_entry_add(&entry, command) : st;
    st = st == KL_OK ? kl_entry_end(&entry) : st;
    if (st == KL_OK) {
        st = kl_core_apply(atomic_load(&g->applied) + 1, kl_buf_bytes(&entry), &t->read.view,
                           &batch, &results);
    }
    if (st == KL_OK) {
        st = kl_results_next(&results, &pos, &value)
                 ? kl_arena_unpack(&t->arena, &kluis__log__command_result__descriptor, value,
                                   &t->result)
                 : KL_INTERNAL;
    }
    t->bytes = entry.len;
    for (pos = 0; kl_batch_next(&batch, &pos, &op, &key, &value);) {
        t->bytes += op == KL_BATCH_PUT ? key.len + value.len : 0;
    }
    kl_batch_done(&batch);
    kl_results_done(&results);
    kl_buf_wipe(&entry);
    return st;
}

/* ---- what a command does ---- */

/* Returns the vault as it was before the command, or NULL. */
static const Kluis__Store__VaultRecord *vault_before(struct trial *t, const char *name)
{
    Kluis__Store__VaultRecord *vault = NULL;

    return kl_core_vault(&t->read.view, &t->arena, name, KL_WANT_ANY, &vault) == KL_OK ? vault
                                                                                       : NULL;
}

static bool adds_tags(size_t n_old, Kluis__Store__Tag *const *old, size_t n,
                      Kluis__Store__Tag *const *tags)
{
    size_t kept = 0;

    for (size_t i = 0; i < n; i++) {
        for (size_t k = 0; k < n_old; k++) {
            kept += strcmp(old[k]->key, tags[i]->key) == 0 &&
                    strcmp(old[k]->value, tags[i]->value) == 0;
        }
    }
    return kept < n;
}

/* Returns the updated version as it was before the command, or NULL. */
static const Kluis__Store__VersionMeta *version_before(struct trial *t)
{
    const ProtobufCBinaryData object_id = t->result->object->object_id;
    const ProtobufCBinaryData id = t->result->version->version_id;
    Kluis__Store__VersionRecord *version = NULL;

    return kl_core_version(&t->read.view, &t->arena, kl_bytes_of(object_id.data, object_id.len),
                           kl_bytes_of(id.data, id.len), &version) == KL_OK
               ? version->meta
               : NULL;
}

static enum verdict judge_version(struct trial *t)
{
    const Kluis__Store__VersionMeta *old = version_before(t), *now = t->result->version;
    const Kluis__Store__Attributes *was, *is = now->attributes;

    if (old == NULL) {
        return REFUSED;
    }
    was = old->attributes;
    if (adds_tags(old->n_tags, old->tags, now->n_tags, now->tags) ||
        strlen(now->content_type) > strlen(old->content_type)) {
        return REFUSED;
    }
    if (!is->enabled) {
        return was->enabled ? URGENT : ORDINARY;
    }
    if (!was->enabled || is->not_before_s < was->not_before_s ||
        (was->expires_s != 0 && (is->expires_s == 0 || is->expires_s > was->expires_s)) ||
        (old->key != NULL && (now->key->operations & ~old->key->operations) != 0)) {
        return REFUSED;
    }
    return ORDINARY;
}

/* Returns true if firewall `a` may admit a client that `b` refuses. Both may be NULL. */
static bool admits_more(const Kluis__Store__Firewall *a, const Kluis__Store__Firewall *b)
{
    struct kl_bytes rest;
    struct kl_ip_rule rule;

    if (b == NULL || !kl_firewall_is_closed(b) || kl_firewall_is_disabled(a)) {
        return false;
    }
    if (a == NULL || !kl_firewall_denies(a) || kl_firewall_is_disabled(b)) {
        return true;
    }
    for (rest = kl_bytes_of(a->ip_rules.data, a->ip_rules.len); kl_ip_rule_next(&rest, &rule);) {
        if (!kl_ip_rules_cover(kl_bytes_of(b->ip_rules.data, b->ip_rules.len), &rule.range)) {
            return true;
        }
    }
    return false;
}

/* An update without effect must pass, because below feature level 20 Resource Manager's PUT updates
 * the vault before it removes an access policy. */
static enum verdict judge_vault(struct trial *t, const Kluis__Log__VaultUpdate *op)
{
    const Kluis__Store__VaultRecord *old = vault_before(t, op->name);
    const Kluis__Store__VaultRecord *now = t->result->vault;

    if (old == NULL || op->backup != NULL ||
        adds_tags(old->n_tags, old->tags, now->n_tags, now->tags) ||
        admits_more(now->firewall, old->firewall)) {
        return REFUSED;
    }
    return op->policies != NULL || admits_more(old->firewall, now->firewall) ? URGENT : ORDINARY;
}

/* Some clients send a certificate's policy back when they disable the certificate. */
static enum verdict judge_policy(struct trial *t, const Kluis__Log__ObjectPolicy *op)
{
    const Kluis__Store__VaultRecord *vault = vault_before(t, op->vault);
    Kluis__Store__ObjectRecord *old = NULL;

    if (vault == NULL || kl_core_object(&t->read.view, &t->arena,
                                        kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                                        op->kind, op->name, KL_WANT_LIVE, &old) != KL_OK) {
        return REFUSED;
    }
    return protobuf_c_message_get_packed_size(&t->result->object->base) + old->wrapped_key.len <=
                   protobuf_c_message_get_packed_size(&old->base) + GROWTH_MAX
               ? ORDINARY
               : REFUSED;
}

/* Disabling an issuer and cancelling a certificate request replace an item. */
static enum verdict judge_item(struct trial *t, const Kluis__Log__ItemPut *op)
{
    Kluis__Store__ItemRecord *old = NULL;
    const enum kl_status st =
        kl_core_item(&t->read.view, &t->arena, kl_bytes_of(op->vault_id.data, op->vault_id.len),
                     op->item->kind, op->item->name, &old);

    return st == KL_OK && op->item->value.len <= old->value.len + GROWTH_MAX ? ORDINARY : REFUSED;
}

/* Under purge protection, a deletion takes access away but cannot free space. */
static enum verdict judge_deletion(struct trial *t, const char *name)
{
    const Kluis__Store__VaultRecord *vault = vault_before(t, name);

    return vault != NULL && vault->purge_protection ? URGENT : UNLIMITED;
}

static enum verdict judge(struct trial *t)
{
    const Kluis__Log__Command *c = t->command;

    /* A command that fails, or a retry that gets a stored result, still deserves its answer. */
    if (t->result->status != KL_OK || t->result->time_ms != t->time_ms) {
        return ORDINARY;
    }
    switch (c->op_case) {
    case KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE:
        return judge_version(t);
    case KLUIS__LOG__COMMAND__OP_VAULT_UPDATE:
        return judge_vault(t, c->vault_update);
    case KLUIS__LOG__COMMAND__OP_OBJECT_POLICY:
        return judge_policy(t, c->object_policy);
    case KLUIS__LOG__COMMAND__OP_ITEM_PUT:
        return judge_item(t, c->item_put);
    case KLUIS__LOG__COMMAND__OP_OBJECT_DELETE:
        return judge_deletion(t, c->object_delete->vault);
    case KLUIS__LOG__COMMAND__OP_VERSIONS_DELETE:
        return t->result->count == 0 ? ORDINARY : judge_deletion(t, c->versions_delete->vault);
    case KLUIS__LOG__COMMAND__OP_VAULT_DELETE:
    case KLUIS__LOG__COMMAND__OP_OBJECT_PURGE:
    case KLUIS__LOG__COMMAND__OP_VERSION_PURGE:
    case KLUIS__LOG__COMMAND__OP_VAULT_PURGE:
        return UNLIMITED;
    default:
        return kl_reserve_is_recovery(c) ? ORDINARY : URGENT;
    }
}

bool kl_reserve_is_recovery(const Kluis__Log__Command *c)
{
    return c->op_case == KLUIS__LOG__COMMAND__OP_OBJECT_RECOVER ||
           c->op_case == KLUIS__LOG__COMMAND__OP_VERSION_RECOVER ||
           c->op_case == KLUIS__LOG__COMMAND__OP_VAULT_RECOVER;
}

bool kl_reserve_may_restrict(const Kluis__Log__Command *c)
{
    return c->op_case == KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE ||
           c->op_case == KLUIS__LOG__COMMAND__OP_VAULT_UPDATE ||
           c->op_case == KLUIS__LOG__COMMAND__OP_OBJECT_POLICY ||
           c->op_case == KLUIS__LOG__COMMAND__OP_ITEM_PUT;
}

/* ---- shares ---- */

/* Charges the bytes if they fit into the caller's share. A new caller replaces the one that has
 * used the least. */
static bool charge(struct kl_reserve_budget *s, uint64_t caller, size_t bytes, bool urgent)
{
    struct kl_reserve_use *use = &s->users[0];
    size_t own;

    for (size_t i = 1; i < KL_RESERVE_USERS_MAX && use->caller != caller; i++) {
        if (s->users[i].caller == caller || s->users[i].bytes < use->bytes) {
            use = &s->users[i];
        }
    }
    own = bytes + (use->caller == caller ? use->bytes : 0);
    if (own > (SHARED_BYTES - s->used) / (urgent ? 2 : 4)) {
        return false;
    }
    *use = (struct kl_reserve_use){.caller = caller, .bytes = own};
    s->used += bytes;
    return true;
}

/* ---- the growth of a vault ---- */

static bool enlarges_version(struct trial *t)
{
    const Kluis__Store__VersionMeta *old = version_before(t), *now = t->result->version;

    return old != NULL && (now->attributes->enabled || !old->attributes->enabled) &&
           protobuf_c_message_get_packed_size(&now->base) >
               protobuf_c_message_get_packed_size(&old->base) + GROWTH_MAX;
}

/* Returns true if the command succeeds, and is not a retry. */
static bool takes_effect(struct kl_group *g, struct kl_bytes command, struct trial *t)
{
    return trial_run(g, command, t) == KL_OK && t->result->status == KL_OK &&
           t->result->time_ms == t->time_ms;
}

static bool is_mostly_events(struct kl_group *g, const char *vault)
{
    uint64_t bytes;

    return kl_vault_sizes_get(g->sizes, vault, &bytes) &&
           kl_vault_sizes_events(g->sizes, vault) > bytes / 2;
}

/* Returns the time of the deletion that a successful command undoes, or of the last change of a
 * version that it enables. Returns 0 for other commands. */
static uint64_t undone_ms(struct trial *t)
{
    const Kluis__Log__Command *c = t->command;
    const Kluis__Store__VaultRecord *vault = vault_before(t, kl_command_vault(c));
    const Kluis__Store__VersionMeta *old;
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__DeletedVersionRecord *version = NULL;

    switch (c->op_case) {
    case KLUIS__LOG__COMMAND__OP_OBJECT_RECOVER:
        return vault != NULL &&
                       kl_core_object(&t->read.view, &t->arena, kl_pb_view(vault->vault_id),
                                      c->object_recover->kind, c->object_recover->name,
                                      KL_WANT_DELETED, &object) == KL_OK
                   ? object->deleted_ms
                   : 0;
    case KLUIS__LOG__COMMAND__OP_VERSION_RECOVER:
        return kl_core_version_deleted(
                   &t->read.view, &t->arena, kl_pb_view(t->result->object->object_id),
                   kl_pb_view(c->version_recover->version_id), &version) == KL_OK
                   ? version->deleted_ms
                   : 0;
    default:
        old = version_before(t);
        return old != NULL && !old->attributes->enabled && t->result->version->attributes->enabled
                   ? old->attributes->updated_ms
                   : 0;
    }
}

/* Returns the length of an hour, which is shorter in a test cluster. */
static uint64_t hour_ms(struct trial *t)
{
    Kluis__Store__GroupRecord *group = NULL;
    const uint64_t day_ms =
        kl_core_group(&t->read.view, &t->arena, &group) == KL_OK ? group->day_ms : KL_DAY_MS;

    return (day_ms + 23) / 24;
}

/* Slows a loop that undoes its own deletions, and so adds only events, to one round per hour. The
 * refusal must end long before the purge, which can be due before the events expire. */
static bool undoes_too_soon(struct trial *t)
{
    return t->time_ms < undone_ms(t) + hour_ms(t);
}

/* Charges a change of a vault's access to its caller, and returns true if the caller's share for
 * this hour is spent. Each such change stores an event, and other callers must still revoke. */
static bool exceeds_access_share(struct kl_group *g, const struct kl_proposal *p, struct trial *t,
                                 bool removes)
{
    uint64_t hour;

    if (!is_mostly_events(g, kl_command_vault(t->command)) ||
        !takes_effect(g, kl_buf_bytes(&p->command), t)) {
        return false;
    }
    hour = t->time_ms / hour_ms(t);
    if (hour != g->space.access_hour) {
        g->space.access_hour = hour;
        g->space.access = (struct kl_reserve_budget){};
    }
    return !charge(&g->space.access, p->caller, t->bytes, removes);
}

static bool enlarges_vault(struct kl_group *g, const struct kl_proposal *p, struct trial *t)
{
    const struct kl_bytes command = kl_buf_bytes(&p->command);
    const Kluis__Log__Command *c = t->command;
    const Kluis__Store__ItemRecord *item;

    switch (c->op_case) {
    case KLUIS__LOG__COMMAND__OP_OBJECT_SET:
        return takes_effect(g, command, t);
    case KLUIS__LOG__COMMAND__OP_RESTORE_STAGE:
        return true;
    case KLUIS__LOG__COMMAND__OP_VAULT_STAGE: /* keep_ms 0 cancels a restore. */
        return c->vault_stage->keep_ms != 0;
    case KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE:
        return takes_effect(g, command, t) &&
               (enlarges_version(t) ||
                (is_mostly_events(g, kl_command_vault(c)) && undoes_too_soon(t)));
    case KLUIS__LOG__COMMAND__OP_OBJECT_RECOVER:
    case KLUIS__LOG__COMMAND__OP_VERSION_RECOVER:
        return is_mostly_events(g, kl_command_vault(c)) && takes_effect(g, command, t) &&
               undoes_too_soon(t);
    case KLUIS__LOG__COMMAND__OP_OBJECT_POLICY:
        return takes_effect(g, command, t) && judge_policy(t, c->object_policy) == REFUSED;
    case KLUIS__LOG__COMMAND__OP_ITEM_PUT: /* The other kinds are few, or control access. */
        return c->item_put->expected_id.len == 0 &&
               (c->item_put->item->kind == KL_ITEM_REQUEST ||
                c->item_put->item->kind == KL_ITEM_ISSUER) &&
               takes_effect(g, command, t);
    case KLUIS__LOG__COMMAND__OP_VAULT_UPDATE:
    case KLUIS__LOG__COMMAND__OP_VAULT_RECOVER:
        return exceeds_access_share(g, p, t, false);
    case KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE:
        item = c->items_change->n_changes == 0 ? NULL : c->items_change->changes[0]->item;
        return item != NULL && item->kind == KL_ITEM_POLICY &&
               exceeds_access_share(g, p, t, item->item_id.len == 0);
    default:
        return false;
    }
}

bool kl_proposal_enlarges_vault(struct kl_group *g, const struct kl_proposal *p)
{
    const struct kl_bytes command = kl_buf_bytes(&p->command);
    struct trial t;
    const bool enlarges = trial_init(g, command, &t) == KL_OK && enlarges_vault(g, p, &t);

    kl_arena_done(&t.arena);
    return enlarges;
}

/* ---- a full disk ---- */

bool kl_reserve_admits(struct kl_group *g, struct kl_proposal *p)
{
    const struct kl_bytes command = kl_buf_bytes(&p->command);
    enum verdict verdict = REFUSED;
    struct trial t;

    if (trial_init(g, command, &t) == KL_OK) {
        if (p->caller == 0) {
            verdict = kl_reserve_may_restrict(t.command) ? REFUSED : UNLIMITED;
        } else if (trial_run(g, command, &t) == KL_OK) {
            verdict = judge(&t);
        }
    }
    kl_arena_done(&t.arena);
    if (verdict == UNLIMITED || verdict == REFUSED) {
        return verdict == UNLIMITED;
    }
    p->over_share = !charge(&g->space.reserve, p->caller, t.bytes, verdict == URGENT);
    return !p->over_share;
}
