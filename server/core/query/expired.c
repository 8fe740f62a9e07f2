/* Finds expired records and builds the commands that remove them; see expired.h. */
#include "server/core/query/expired.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/level.h"
#include "server/core/move/apply.h"
#include "server/core/query/query.h"
#include "server/core/records/events.h"
#include "server/core/records/usage.h"

#include "item.pb-c.h"

enum { APPROVALS_MAX = 32 }; /* the most purge requests that one command removes */

static enum kl_status pack(const Kluis__Log__Command *cmd, struct kl_buf *command)
{
    uint8_t *p = NULL;
    enum kl_status st;

    kl_buf_clear(command);
    st = kl_buf_grow(command, kluis__log__command__get_packed_size(cmd), &p);
    if (st == KL_OK) {
        (void)kluis__log__command__pack(cmd, p);
    }
    return st;
}

/* ---- The records that Cleanup removes ---- */

struct search {
    const struct kl_view *view;
    uint64_t before_ms;
    bool found;
    uint8_t vault_id[KL_ID_LEN]; /* The vault of an expired restore. */
    enum kl_status st;
};

static bool take_any(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;

    (void)key;
    (void)value;
    s->found = true;
    return false;
}

static bool take_restore(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;
    Kluis__Store__StagedVaultRecord *staged = NULL;

    s->st = key.len == 1 + KL_ID_LEN
                ? kl_query_unpack(&kluis__store__staged_vault_record__descriptor, value, &staged)
                : KL_CORRUPT;
    if (s->st != KL_OK) {
        return false;
    }
    s->found = staged->not_before_ms < s->before_ms;
    memcpy(s->vault_id, key.ptr + 1, KL_ID_LEN);
    kl_pb_wipe_free(&staged->base, &kl_pb_allocator);
    return !s->found;
}

/* Scans a range of keys, unless the search has already ended. */
static void scan(struct search *s, struct kl_key from, struct kl_key to, kl_scan_fn fn)
{
    if (s->st == KL_OK && !s->found && kl_bytes_cmp(kl_key_bytes(&from), kl_key_bytes(&to)) < 0) {
        const enum kl_status st =
            s->view->scan(s->view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), fn, s);

        s->st = st == KL_OK ? s->st : st;
    }
}

/* Looks for expired events. No event is removed while a move has frozen its vault. */
static void find_events(struct search *s, const Kluis__Store__AppliedRecord *applied)
{
    Kluis__Log__MoveTable *table = NULL;

    if (s->st != KL_OK || s->found || !kl_events_expired(applied, s->before_ms)) {
        return;
    }
    s->st = kl_move_table(s->view, &table);
    s->found = true;
    for (size_t i = 0; s->st == KL_OK && i < table->n_moves; i++) {
        s->found = s->found && table->moves[i]->frozen_until_ms <= s->before_ms;
    }
    kl_pb_wipe_free((ProtobufCMessage *)table, &kl_pb_allocator);
}

enum kl_status kl_core_expired(const struct kl_view *view, uint64_t before_ms,
                               struct kl_buf *command)
{
    struct search s = {.view = view, .before_ms = before_ms};
    Kluis__Log__Cleanup cleanup = KLUIS__LOG__CLEANUP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__AppliedRecord *applied = NULL;
    Kluis__Store__GroupRecord *group = NULL;

    s.st = kl_core_group(view, NULL, &group);
    s.st = s.st == KL_OK ? kl_core_applied(view, NULL, &applied) : s.st;
    if (s.st == KL_OK && group->level >= KL_LEVEL_18) {
        scan(&s, kl_key_family('b'), kl_key_family('b' + 1), take_restore);
        cleanup.restored_vault_id = (ProtobufCBinaryData){s.found ? KL_ID_LEN : 0, s.vault_id};
        s.found = s.found || (applied->erase_first_ms != 0 && applied->erase_first_ms < before_ms);
        scan(&s, kl_key_expiry(applied->swept_ms, 0), kl_key_expiry(before_ms, 0), take_any);
        scan(&s, kl_key_uses_since(0),
             kl_key_uses_since(kl_uses_horizon_ms(before_ms, group->day_ms)), take_any);
        find_events(&s, applied);
    }
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    if (s.st != KL_OK || !s.found) {
        return s.st == KL_OK ? KL_NOT_FOUND : s.st;
    }
    cleanup.requests_before_ms = before_ms;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_CLEANUP;
    cmd.cleanup = &cleanup;
    return pack(&cmd, command);
}

/* ---- Requests for purges ---- */

struct approvals {
    uint64_t before_ms;
    struct kl_vault_cursor *cursor;
    bool found; /* The two members below name a vault that requires approvals. */
    char vault[KL_VAULT_NAME_MAX + 1];
    uint8_t vault_id[KL_ID_LEN];
    size_t n;
    char names[APPROVALS_MAX][KL_OBJECT_NAME_MAX + 1];
    uint8_t ids[APPROVALS_MAX][KL_ID_LEN];
    enum kl_status st;
};

static bool take_vault(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct approvals *a = arg;
    Kluis__Store__VaultRecord *vault = NULL;

    (void)key;
    a->st = kl_query_unpack(&kluis__store__vault_record__descriptor, value, &vault);
    if (a->st != KL_OK) {
        return false;
    }
    a->found = vault->purge_approvals != 0 && vault->vault_id.len == KL_ID_LEN;
    kl_name_fold(vault->name, a->found ? a->vault : a->cursor->after, sizeof a->vault);
    if (a->found) {
        memcpy(a->vault_id, vault->vault_id.data, KL_ID_LEN);
    }
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    return --a->cursor->budget != 0 && !a->found;
}

/* Looks for the next vault, live or deleted, that requires approvals. */
static enum kl_status find_vault(const struct kl_view *view, struct approvals *a)
{
    const struct kl_key last = kl_key_vault(a->cursor->after);
    const struct kl_key from = kl_key_prefix_end(&last);
    const struct kl_key to = kl_key_family('v' + 1);
    const enum kl_status st =
        view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), take_vault, a);

    return st == KL_OK ? a->st : st;
}

static bool take_approval(void *arg, const Kluis__Store__ItemRecord *item)
{
    struct approvals *a = arg;
    Kluis__Item__PurgeRequest *request =
        kluis__item__purge_request__unpack(&kl_pb_allocator, item->value.len, item->value.data);

    if (request != NULL && request->expires_ms < a->before_ms && item->item_id.len == KL_ID_LEN) {
        kl_name_fold(item->name, a->names[a->n], sizeof a->names[a->n]);
        memcpy(a->ids[a->n++], item->item_id.data, KL_ID_LEN);
    }
    kl_pb_wipe_free((ProtobufCMessage *)request, &kl_pb_allocator);
    return a->n < APPROVALS_MAX;
}

/* Packs the removal. The expected ids protect a request that is renewed in the meantime. */
static enum kl_status pack_approvals(struct approvals *a, struct kl_buf *command)
{
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__ItemRecord items[APPROVALS_MAX];
    Kluis__Log__ItemsChange__Change changes[APPROVALS_MAX];
    Kluis__Log__ItemsChange__Change *list[APPROVALS_MAX];

    for (size_t i = 0; i < a->n; i++) {
        items[i] = (Kluis__Store__ItemRecord)KLUIS__STORE__ITEM_RECORD__INIT;
        items[i].kind = KL_ITEM_PURGE;
        items[i].name = a->names[i];
        changes[i] = (Kluis__Log__ItemsChange__Change)KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
        changes[i].item = &items[i];
        changes[i].expected_id = (ProtobufCBinaryData){KL_ID_LEN, a->ids[i]};
        list[i] = &changes[i];
    }
    op.vault = a->vault;
    op.vault_id = (ProtobufCBinaryData){KL_ID_LEN, a->vault_id};
    op.changes = list;
    op.n_changes = a->n;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    cmd.items_change = &op;
    return pack(&cmd, command);
}

enum kl_status kl_core_expired_approvals(const struct kl_view *view, uint64_t before_ms,
                                         struct kl_vault_cursor *cursor, struct kl_buf *command)
{
    while (cursor->budget != 0) {
        struct approvals a = {.before_ms = before_ms, .cursor = cursor};
        enum kl_status st = find_vault(view, &a);

        if (st == KL_OK && a.found) {
            st = kl_core_items(view, kl_bytes_of(a.vault_id, KL_ID_LEN), KL_ITEM_PURGE, "",
                               take_approval, &a);
        }
        if (st != KL_OK) {
            return st;
        }
        if (a.found && a.n < APPROVALS_MAX) {
            memcpy(cursor->after, a.vault, sizeof a.vault);
        } else if (!a.found && cursor->budget != 0) {
            *cursor = (struct kl_vault_cursor){.budget = 0};
        }
        if (a.n != 0) {
            return pack_approvals(&a, command);
        }
    }
    return KL_NOT_FOUND;
}
