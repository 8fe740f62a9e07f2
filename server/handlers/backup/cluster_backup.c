/*
 * Backs up the whole state of a Raft group for kluisd restore: the stored records, unchanged and in
 * key order. As in a vault backup (read.c), a StatePin command makes every replica keep the state
 * of one moment, and the caller holds the cursor between pages.
 *
 * Records that matter only to the running cluster are left out: the stored results for retried
 * requests, and the event feed. The base of an archive has them, because a replay needs them.
 */
#include "server/handlers/backup/backups.h"

#include "common/alloc.h"
#include "server/core/backups.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/backup/recovery.h"
#include "server/crypto/keyring/change.h"
#include "server/handlers/backup/archive.h"
#include "server/handlers/backup/fence.h"
#include "server/handlers/backup/recovery.h"
#include "server/handlers/backup/settings.h"

#include <stdio.h>

struct page {
    struct kl_call *call;
    struct kl_archive *archive;
    struct kl_read read; /* read of the pinned state */
    struct kl_archive_place place;
    struct kl_key after; /* key of the last record written; length 0 before the first */
    uint64_t records;
    struct kl_buf plain; /* plaintext of the current part */
    bool full;
    enum kl_status st;
};

/* ---- parts ---- */

static bool add(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct page *p = arg;

    if (kl_archive_head(p->archive)->base_root == 0 && kl_backup_leaves_out(key)) {
        return kl_call_awaited(p->call) == KL_OK;
    }
    if (p->plain.len >= KL_ARCHIVE_PART_FULL) {
        p->full = true;
        return false;
    }
    if (key.len > sizeof p->after.bytes) {
        p->st = KL_CORRUPT;
        return false;
    }
    p->st = kl_backup_add_record(&p->plain, key, value);
    memcpy(p->after.bytes, key.ptr, key.len);
    p->after.len = key.len;
    p->records++;
    return p->st == KL_OK;
}

/* Returns the smallest key that sorts after `key`. */
static struct kl_key next_of(const struct kl_key *key)
{
    struct kl_key next = *key;

    if (next.len != 0 && next.len < sizeof next.bytes) {
        next.bytes[next.len++] = 0;
    }
    return next;
}

static enum kl_status fill(struct page *p, struct kl_buf *parts, bool *last)
{
    static const struct kl_bytes end = {NULL, 0};
    enum kl_status st = KL_OK;

    *last = false;
    while (st == KL_OK && !*last && parts->len < KL_ARCHIVE_PAGE_BYTES) {
        const struct kl_key from = next_of(&p->after);

        kl_buf_clear(&p->plain);
        p->full = false;
        st = p->place.number == 0 ? kl_backup_put_settings(p->call, &p->plain) : st;
        st = st == KL_OK ? p->read.view.scan(p->read.view.ctx, kl_key_bytes(&from), end, add, p)
                         : st;
        st = st == KL_OK ? p->st : st;
        st = st == KL_OK ? kl_call_awaited(p->call) : st;
        *last = !p->full;
        st = st == KL_OK
                 ? kl_archive_put(p->archive, &p->place, *last, kl_buf_bytes(&p->plain), parts)
                 : st;
    }
    return st;
}

/* ---- cursors ---- */

static enum kl_status write_cursor(const struct page *p, ProtobufCBinaryData *slot)
{
    Kluis__Archive__Cursor c = KLUIS__ARCHIVE__CURSOR__INIT;

    c.key = kl_pb_data(kl_key_bytes(&p->after));
    c.objects = p->records;
    return kl_cursor_write(p->call->arena, p->archive, &p->place, &c, slot);
}

static enum kl_status read_cursor(struct page *p, ProtobufCBinaryData from)
{
    Kluis__Archive__Cursor *c = NULL;
    enum kl_status st = kl_cursor_read(p->call, p->archive, from, 0, &p->place, &c);

    if (st != KL_OK) {
        return st;
    }
    p->after.len = c->key.len;
    if (c->key.len != 0) {
        memcpy(p->after.bytes, c->key.data, c->key.len);
    }
    p->records = c->objects;
    return KL_OK;
}

/* ---- keys ---- */

/* Sets *root to the archive root if that must encrypt the state `pinned`, or to 0 for the backup
 * key. A backup key that a replaced seal knows is not used. */
static enum kl_status choose_key(struct kl_call *call, const struct kl_view *pinned, bool is_base,
                                 uint32_t *root)
{
    Kluis__Store__KeyringRecord *ring = NULL;
    const enum kl_status st = kl_local_keyring(call, &ring);

    *root = 0;
    if (st != KL_OK) {
        return st;
    }
    return is_base || (ring != NULL && kl_keyring_backup_key_is_exposed(ring))
               ? kl_archive_root(call, pinned, root)
               : KL_OK;
}

/* Refuses a header with a replaced key, because a holder of the old seal could have written it. */
static enum kl_status check_key(const struct page *p, ProtobufCBinaryData head)
{
    const uint32_t named = kl_archive_head(p->archive)->base_root;
    const struct kl_bytes key_id = kl_bytes_of(head.data + KL_ARCHIVE_AT_KEY_ID, KL_ID_LEN);
    uint32_t root = 0;
    const enum kl_status st = choose_key(p->call, &p->read.view, named != 0, &root);

    if (st != KL_OK) {
        return st;
    }
    return named == root && (root != 0 || kl_recovery_is_current_id(p->call->keyring, key_id))
               ? KL_OK
               : kl_call_field(p->call, KL_CHANGED, "head",
                               "the seal, a root key or a backup key changed during the backup; "
                               "begin again");
}

/* ---- RPC handlers ---- */

static enum kl_status check_id(struct kl_call *call, ProtobufCBinaryData id)
{
    (void)snprintf(call->subject, sizeof call->subject, "group %u",
                   (unsigned)kl_group_id(call->group));
    return id.len == KL_ID_LEN
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "id", "the backup id must be 16 bytes");
}

/* Refuses a backup while the keyring holds a handover, which lets the old seal unlock the new one.
 * In a backup file, that handover would stay usable permanently. */
static enum kl_status check_handover(struct kl_call *call, const Kluis__Store__KeyringRecord *ring)
{
    return ring->n_handovers == 0
               ? KL_OK
               : kl_call_field(call, KL_EXHAUSTED, "group",
                               "the seal was changed less than 10 s ago; try again shortly");
}

static enum kl_status add_keyring(struct kl_call *call, const struct kl_view *view,
                                  ProtobufCBinaryData *slot)
{
    Kluis__Store__KeyringRecord *ring = NULL;
    struct kl_bytes packed = {NULL, 0};
    enum kl_status st = kl_core_keyring(view, call->arena, &ring);

    st = st == KL_OK ? check_handover(call, ring) : st;
    st = st == KL_OK ? kl_arena_pack(call->arena, &ring->base, &packed) : st;
    *slot = kl_pb_data(packed);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

static enum kl_status add_groups(struct kl_call *call, Kluis__V1__ClusterBackupBeginResponse *r)
{
    const struct kl_node_layout *layout = kl_node_layout(call->node);

    r->groups = kl_arena_array(call->arena, layout->groups_n, sizeof *r->groups);
    if (r->groups == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < layout->groups_n; i++) {
        r->groups[r->n_groups++] = layout->groups[i];
    }
    return KL_OK;
}

/* Sets the fields of the response that only the metadata group has. */
static enum kl_status describe_cluster(struct kl_call *call, const struct kl_view *pinned,
                                       Kluis__V1__ClusterBackupBeginResponse *r)
{
    uint8_t identity[KL_ID_LEN] = {0};
    enum kl_status st = kl_core_cluster_identity(pinned, identity);

    r->cluster_identity = kl_arena_bytes(call->arena, kl_bytes_of(identity, sizeof identity));
    st = st == KL_OK ? add_keyring(call, pinned, &r->keyring) : st;
    st = st == KL_OK ? add_groups(call, r) : st;
    return st == KL_OK ? kl_backup_add_fence(call->arena, pinned, r) : st;
}

static bool is_for_archive(const struct kl_call *call)
{
    return call->route->method == KL_RPC(Cluster, ArchiveBegin);
}

static enum kl_status begun(struct kl_call *call, enum kl_status status, struct kl_bytes packed,
                            struct kl_plan *plan)
{
    const Kluis__V1__ClusterBackupBeginRequest *req = (const void *)call->request;
    Kluis__V1__ClusterBackupBeginResponse *r = kl_response(call);
    struct kl_archive_head head = {.of_group = true};
    Kluis__Log__CommandResult *result = NULL;
    struct kl_read read;
    enum kl_status st = kl_result_open(call, status, packed, &result);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    head.time_ms = result->time_ms;
    st = r == NULL ? KL_NO_MEMORY : kl_group_read_pinned(call->group, req->id.data, &read);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
    }
    head.index = read.applied;
    if (kl_group_id(call->group) == 0) {
        st = describe_cluster(call, &read.view, r);
    } else if (!req->alone || !is_for_archive(call)) {
        st = kl_backup_check_moves(call, &read.view, head.time_ms);
    }
    if (st == KL_OK) {
        st = choose_key(call, &read.view, is_for_archive(call), &head.base_root);
    }
    if (st == KL_OK && is_for_archive(call)) {
        st = kl_archive_start_chain(call, req->id.data, &read.view, r);
    }
    kl_group_read_pinned_end(call->group, &read);
    if (st == KL_CHANGED) {
        return kl_backup_release_and_retry(call, req->id, plan);
    }
    memcpy(head.id, req->id.data, KL_ID_LEN);
    (void)snprintf(head.vault, sizeof head.vault, "group-%u", (unsigned)kl_group_id(call->group));
    (void)snprintf(head.geography, sizeof head.geography, "%s", call->node->geography);
    (void)snprintf(head.subscription, sizeof head.subscription, "%s",
                   call->node->default_subscription);
    r->index = head.index;
    r->time_ms = head.time_ms;
    return st == KL_OK ? kl_backup_start(call, &head, &r->head, &r->cursor) : st;
}

enum kl_status kl_plan_cluster_backup_begin(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterBackupBeginRequest *req = (const void *)call->request;
    Kluis__Store__KeyringRecord *ring = NULL;
    enum kl_status st = check_id(call, req->id);

    if (st == KL_OK && kl_core_keyring(&call->read->view, call->arena, &ring) == KL_OK) {
        st = check_handover(call, ring);
    }
    st = st == KL_OK && is_for_archive(call) ? kl_archive_prepare_chain(call) : st;
    if (st != KL_OK) {
        return st;
    }
    if (kl_group_pins(call->group) >= KL_PINS_MAX) {
        return kl_backup_make_room(call, "group", plan);
    }
    /* A vault group's pin is released again if it meets a move, so it must not be remembered under
     * the request id. */
    return kl_backup_plan_pin(call, KL_PIN_CREATE, req->id.data, kl_group_id(call->group) != 0,
                              begun, plan);
}

enum kl_status kl_plan_cluster_backup_read(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterBackupReadRequest *req = (const void *)call->request;
    Kluis__V1__ClusterBackupReadResponse *r = kl_response(call);
    struct page p = {.call = call, .plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX), .st = KL_OK};
    struct kl_buf parts = KL_BUF(KL_ARCHIVE_PAGE_BYTES + KL_ARCHIVE_PART_MAX);
    char name[KL_VAULT_NAME_MAX + 1];
    bool last = false;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : call->charge(call, 2 * parts.max);

    plan->step = KL_STEP_REPLY;
    (void)snprintf(name, sizeof name, "group-%u", (unsigned)kl_group_id(call->group));
    (void)snprintf(call->subject, sizeof call->subject, "%s", name);
    st = st == KL_OK ? kl_archive_open(call->keyring, kl_pb_view(req->head), NULL, &p.archive) : st;
    if (st == KL_OK && (!kl_archive_head(p.archive)->of_group ||
                        strcmp(kl_archive_head(p.archive)->vault, name) != 0)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "head",
                           "the header must come from a backup of this group");
    }
    st = st == KL_OK ? kl_backup_read_pinned(call, p.archive, &p.read) : st;
    if (st == KL_OK) {
        st = check_key(&p, req->head);
    }
    st = st == KL_OK ? read_cursor(&p, req->cursor) : st;
    st = st == KL_OK ? fill(&p, &parts, &last) : st;
    st = st == KL_OK && !last ? write_cursor(&p, &r->cursor) : st;
    if (st == KL_OK) {
        r->parts = kl_arena_take(call->arena, &parts);
        r->records = p.records;
    }
    if (p.read.store.kv != NULL) {
        kl_group_read_pinned_end(call->group, &p.read);
    }
    kl_archive_free(p.archive);
    kl_buf_wipe(&p.plain);
    kl_buf_wipe(&parts);
    return st;
}

enum kl_status kl_plan_cluster_backup_end(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterBackupEndRequest *req = (const void *)call->request;
    enum kl_status st = check_id(call, req->id);

    return st == KL_OK
               ? kl_backup_plan_pin(call, KL_PIN_RELEASE, req->id.data, false, kl_answer_done, plan)
               : st;
}

/* The request has an age instead of a time, so that a wrong clock on the client does not matter. */
enum kl_status kl_plan_cluster_backup_saved(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__ClusterBackupSavedRequest *req = (const void *)call->request;
    const struct kl_node_view *node = call->node;
    const uint64_t now_ms = kl_clock_wall_ms(call->clock);

    if (req->age_ms > now_ms) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "age_ms",
                             "the backup must not have begun before 1970");
    }
    if (node->backed_up != NULL && node->backed_up(node->ctx, now_ms - req->age_ms) != KL_OK) {
        return kl_call_field(call, KL_IO, "data_dir",
                             "the node cannot write the file backed-up; check its disk");
    }
    return kl_answer_ok(call, plan);
}
