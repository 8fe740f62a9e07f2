/* Reads, lists and changes item records, and waits for metadata changes to reach every node. */
#include "server/handlers/items.h"

#include "server/handlers/objects/objects.h"
#include "server/identity/authority.h"

#include <stdio.h>
#include <strings.h>

enum kl_status kl_item_read(struct kl_call *call, const char *vault, enum kl_item_kind kind,
                            const char *name, struct kl_item *out)
{
    enum kl_status st;

    *out = (struct kl_item){NULL, NULL, NULL};
    st = kl_read_vault(call, vault, KL_WANT_LIVE, &out->vault);
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_item(&call->read->view, call->arena, kl_pb_view(out->vault->vault_id), kind, name,
                      &out->record);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    return kl_item_unpack(call->arena, out->record, &out->value);
}

enum kl_status kl_read_metadata(const struct kl_call *call, enum kl_item_kind kind,
                                const char *name, struct kl_metadata_entry *out)
{
    return kl_metadata_get(&call->read->view, call->arena, kind, name, out);
}

enum kl_status kl_metadata_exists(const struct kl_call *call, enum kl_item_kind kind,
                                  const char *name, bool *yes)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    struct kl_metadata_entry e;
    const enum kl_status st = kl_read_metadata(call, kind, name, &e);

    *yes = e.record != NULL;
    kl_arena_rewind(call->arena, mark);
    return st;
}

/* ---- lists ---- */

struct page {
    const struct kl_view *search; /* NULL lists all items of the kind. */
    struct kl_item item;          /* The vault and the item that is currently passed to add(). */
    struct kl_arena scratch;      /* Holds the value of that item. */
    kl_item_add_fn add;
    void *arg;
    struct kl_page from;
    size_t left;
    char last[KL_OBJECT_NAME_MAX + 1];
    bool more;
    enum kl_status st;
};

static bool visit_item(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct page *p = arg;

    p->more = p->left == 0;
    if (p->more) {
        return false;
    }
    /* The cast is safe because add() only reads the record. */
    p->item.record = (Kluis__Store__ItemRecord *)(uintptr_t)record;
    p->st = kl_item_unpack(&p->scratch, record, &p->item.value);
    p->st = p->st == KL_OK ? p->add(p->arg, &p->item) : p->st;
    kl_arena_reset(&p->scratch);
    if (p->st == KL_FORBIDDEN) {
        p->st = KL_OK;
        return true;
    }
    p->left--;
    (void)snprintf(p->last, sizeof p->last, "%s", record->name);
    return p->st == KL_OK;
}

static enum kl_status list(struct kl_call *call, struct page *p, struct kl_bytes owner,
                           enum kl_item_kind kind, uint32_t page_size, const char *page_token,
                           char **next)
{
    enum kl_status st = kl_field_page_size(call, page_size, &p->left);

    st = st == KL_OK ? kl_field_page_token(call, owner, page_token, &p->from) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_arena_init(&p->scratch);
    st = kl_core_items(p->search != NULL ? p->search : &call->read->view, owner, kind,
                       (const char *)p->from.after, visit_item, p);
    kl_arena_done(&p->scratch);
    st = st == KL_OK ? p->st : st;
    return st == KL_OK && p->more ? kl_next_page(call, owner, kl_bytes_str(p->last), next) : st;
}

enum kl_status kl_item_list(struct kl_call *call, const char *vault, enum kl_item_kind kind,
                            uint32_t page_size, const char *page_token, kl_item_add_fn add,
                            void *arg, char **next)
{
    const bool any_vault = kl_item_rules(kind)->owner == KL_ITEM_OWNER_ANY_VAULT;
    struct page p = {.add = add, .arg = arg, .st = KL_OK};
    const enum kl_status st =
        kl_read_vault(call, vault, any_vault ? KL_WANT_ANY : KL_WANT_LIVE, &p.item.vault);

    if (st != KL_OK) {
        return st;
    }
    return list(call, &p, kl_pb_view(p.item.vault->vault_id), kind, page_size, page_token, next);
}

enum kl_status kl_metadata_page(struct kl_call *call, enum kl_item_kind kind,
                                const struct kl_view *search, uint32_t page_size,
                                const char *page_token, kl_item_add_fn add, void *arg, char **next)
{
    struct page p = {.search = search, .add = add, .arg = arg, .st = KL_OK};

    return list(call, &p, kl_metadata_id(), kind, page_size, page_token, next);
}

/* ---- changes ---- */

enum kl_status kl_item_seal(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                            const uint8_t *object_id, const uint8_t *version_id,
                            struct kl_bytes plain, struct kl_buf *wrapped, struct kl_buf *sealed)
{
    const struct kl_identity id = {
        .vault_id = kl_pb_view(vault->vault_id),
        .object_id = kl_bytes_of(object_id, KL_ID_LEN),
        .version_id = kl_bytes_of(version_id, KL_ID_LEN),
        .kind = KL_KIND_CERTIFICATE,
    };
    enum kl_status st =
        kl_object_key_new(call->keyring, &id, kl_pb_view(vault->wrapped_key), wrapped);

    return st == KL_OK ? kl_payload_seal(call->keyring, &id, kl_pb_view(vault->wrapped_key),
                                         kl_buf_bytes(wrapped), plain, sealed)
                       : st;
}

enum kl_status kl_item_put(struct kl_call *call, const struct kl_item *item, enum kl_item_kind kind,
                           const char *name, const uint8_t item_id[KL_ID_LEN],
                           const ProtobufCMessage *value, kl_then_fn then, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemPut op = KLUIS__LOG__ITEM_PUT__INIT;
    Kluis__Store__ItemRecord record = KLUIS__STORE__ITEM_RECORD__INIT;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX / 2);
    enum kl_status st = kl_pb_pack(value, &packed);

    record.kind = kind;
    record.name = kl_pb_text(name);
    record.item_id = kl_pb_data(kl_bytes_of(item_id, KL_ID_LEN));
    record.value = kl_pb_data(kl_buf_bytes(&packed));
    op.vault = item->vault->name;
    op.vault_id = item->vault->vault_id;
    op.item = &record;
    if (item->record != NULL) {
        op.expected_id = item->record->item_id;
    }
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEM_PUT;
    command.item_put = &op;
    st = st == KL_OK ? kl_plan_propose(call, &command, false, then, plan) : st;
    kl_buf_wipe(&packed);
    return st;
}

enum kl_status kl_item_delete(struct kl_call *call, const struct kl_item *item, kl_then_fn then,
                              struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemDelete op = KLUIS__LOG__ITEM_DELETE__INIT;

    op.vault = item->vault->name;
    op.vault_id = item->vault->vault_id;
    op.kind = item->record->kind;
    op.name = item->record->name;
    op.expected_id = item->record->item_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEM_DELETE;
    command.item_delete = &op;
    return kl_plan_propose(call, &command, false, then, plan);
}

bool kl_call_is_retry(struct kl_call *call)
{
    struct kl_buf stored = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_result_stored(call, &stored);

    kl_buf_wipe(&stored);
    return st == KL_OK;
}

enum kl_status kl_item_done(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    plan->step = st == KL_CHANGED ? KL_STEP_AGAIN : KL_STEP_REPLY;
    return st == KL_CHANGED ? KL_OK : st;
}

enum kl_status kl_item_step_done(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes packed, struct kl_plan *plan)
{
    const enum kl_status st = kl_result_status(call, status, packed);

    plan->step = KL_STEP_AGAIN;
    return st == KL_CHANGED ? KL_OK : st;
}

static void free_changes(void *changes)
{
    kl_changes_free(changes);
}

enum kl_status kl_call_changes(struct kl_call *call, struct kl_changes **out)
{
    struct kl_changes *changes = NULL;
    enum kl_status st = kl_changes_new(call->entropy, &changes);

    st = st == KL_OK ? kl_arena_defer(call->arena, free_changes, changes) : st;
    *out = st == KL_OK ? changes : NULL;
    return st;
}

enum kl_status kl_metadata_drop(const struct kl_call *call, struct kl_changes *changes,
                                enum kl_item_kind kind, const char *name)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    struct kl_metadata_entry e;
    const enum kl_status st = kl_read_metadata(call, kind, name, &e);

    if (e.record != NULL) {
        kl_changes_delete(changes, e.record);
    }
    kl_arena_rewind(call->arena, mark);
    return st;
}

enum kl_status kl_propose_changes(struct kl_call *call, struct kl_changes *changes, bool own,
                                  kl_then_fn then, struct kl_plan *plan)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    enum kl_status st = kl_changes_command(changes, &command);

    st = st == KL_OK ? kl_plan_propose(call, &command, own, then, plan) : st;
    kl_changes_clear(changes);
    return st;
}

/* ---- changes that must reach every node before the reply ---- */

struct barrier {
    /* Must be the first member, because the callback casts its address to this struct. */
    struct kl_propagation propagation;
    kl_group_done_fn done;
    void *arg;
};

static void propagated(struct kl_propagation *propagation, enum kl_status status)
{
    struct barrier *s = (struct barrier *)propagation;

    s->done(s->arg, status);
}

void kl_start_propagation(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    struct barrier *s = kl_arena_alloc(call->arena, sizeof *s);
    enum kl_status st = KL_NO_MEMORY;

    if (s != NULL) {
        *s = (struct barrier){.propagation = {.lease_us = KL_VIEW_LEASE_US,
                                              .give_up_us = call->deadline_us,
                                              .done = propagated},
                              .done = done,
                              .arg = arg};
        st = kl_group_await_propagation(call->group, &s->propagation);
    }
    if (st != KL_OK) {
        done(arg, st == KL_CLOSED ? KL_UNAVAILABLE : st);
    }
}

static enum kl_status answer(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                             struct kl_plan *plan)
{
    (void)call;
    (void)result;
    plan->step = KL_STEP_REPLY;
    return status;
}

static enum kl_status changes_done(struct kl_call *call, enum kl_status status,
                                   struct kl_bytes packed, struct kl_plan *plan)
{
    enum kl_status st = kl_result_status(call, status, packed);

    if (st == KL_CHANGED) {
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    }
    if (st == KL_OK) {
        *plan =
            (struct kl_plan){.step = KL_STEP_WAIT, .start = kl_start_propagation, .then = answer};
    }
    return st;
}

enum kl_status kl_plan_metadata_changes(struct kl_call *call, struct kl_changes *changes,
                                        struct kl_plan *plan)
{
    return kl_response(call) == NULL ? KL_NO_MEMORY
                                     : kl_propose_changes(call, changes, false, changes_done, plan);
}

enum kl_status kl_plan_metadata_put(struct kl_call *call, enum kl_item_kind kind, const char *name,
                                    const Kluis__Store__ItemRecord *old,
                                    const ProtobufCMessage *value, struct kl_plan *plan)
{
    struct kl_changes *changes = NULL;
    const enum kl_status st = kl_call_changes(call, &changes);

    if (st != KL_OK) {
        return st;
    }
    kl_changes_put(changes, kind, name, old, value);
    return kl_plan_metadata_changes(call, changes, plan);
}

enum kl_status kl_plan_metadata_delete(struct kl_call *call, const Kluis__Store__ItemRecord *old,
                                       struct kl_plan *plan)
{
    struct kl_changes *changes = NULL;
    const enum kl_status st = kl_call_changes(call, &changes);

    if (st != KL_OK) {
        return st;
    }
    kl_changes_delete(changes, old);
    return kl_plan_metadata_changes(call, changes, plan);
}

enum kl_status kl_plan_gone(struct kl_call *call, const char *field, const char *explanation,
                            struct kl_plan *plan)
{
    if (!kl_call_is_retry(call)) {
        return kl_call_field(call, KL_NOT_FOUND, field, explanation);
    }
    *plan = (struct kl_plan){.step = KL_STEP_WAIT, .start = kl_start_propagation, .then = answer};
    return kl_response(call) == NULL ? KL_NO_MEMORY : KL_OK;
}

enum kl_status kl_item_check_time(struct kl_call *call, const struct kl_item *item,
                                  uint64_t updated_ms)
{
    if (updated_ms == 0 || (item->record != NULL && item->record->updated_ms == updated_ms) ||
        kl_call_is_retry(call)) {
        return KL_OK;
    }
    return kl_call_field(call, KL_CONDITION_FAILED, "if_updated_ms", KL_CHANGED_SINCE_READ);
}
