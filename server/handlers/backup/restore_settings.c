/*
 * Gives the vault that a restore creates the settings of its backup. The whole record is copied, so
 * a new setting needs no code here. Where the original has become stricter since, so is the copy.
 * The access policies follow with the backup's content (restore.c).
 */
#include "server/handlers/backup/backups.h"

#include "server/handlers/backup/original.h"
#include "server/identity/authority.h"

#include <strings.h>

struct copy {
    const Kluis__V1__VaultBackupStart *start;
    Kluis__Store__VaultRecord *vault;
    Kluis__Store__RestoreSource source;
    uint8_t backup_id[KL_ID_LEN];
    bool has_policies; /* The backup may grant access to other principals than the caller. */
    kl_settings_fn then;
    void *callers_state;
};

/* Returns true if the first part has a policy of another principal than the caller, or ends before
 * the policies. */
static bool has_policies(const struct kl_call *call, const struct kl_pieces *pieces)
{
    for (size_t i = 0; i < pieces->n; i++) {
        const Kluis__Archive__Piece *piece = pieces->list[i];
        const Kluis__Store__ItemRecord *item =
            piece->what_case == KLUIS__ARCHIVE__PIECE__WHAT_ITEM ? piece->item->record : NULL;

        if (item != NULL && item->kind == KL_ITEM_POLICY &&
            (call->who == NULL || strcasecmp(item->name, call->who->id) != 0)) {
            return true;
        }
        if (item != NULL && i == pieces->n - 1 && item->kind < KL_ITEM_POLICIES) {
            return true;
        }
    }
    return false;
}

static enum kl_status take_pieces(struct kl_call *call, const struct kl_pieces *pieces,
                                  struct copy *c)
{
    const Kluis__Archive__Piece *first = pieces->n == 0 ? NULL : pieces->list[0];
    struct kl_bytes packed = {NULL, 0};
    enum kl_status st;

    if (first == NULL || first->what_case != KLUIS__ARCHIVE__PIECE__WHAT_VAULT ||
        first->vault->settings == NULL) {
        return KL_BLOB_MALFORMED;
    }
    c->has_policies = !c->start->scratch && has_policies(call, pieces);
    st = kl_arena_pack(call->arena, &first->vault->settings->base, &packed);
    if (st != KL_OK) {
        return st;
    }
    return kl_arena_unpack(call->arena, &kluis__store__vault_record__descriptor, packed, &c->vault);
}

/* Decrypts the first part, and sets c->vault to the record in it. */
static enum kl_status read_backup(struct kl_call *call, const char *subscription, struct copy *c)
{
    const ProtobufCBinaryData head = c->start->head;
    struct kl_archive_place place = {.number = 0};
    struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    struct kl_pieces pieces = {.n = 0};
    struct kl_archive *archive = NULL;
    bool last = false;
    enum kl_status st = call->charge(call, 4 * c->start->first_part.len);

    if (st == KL_OK) {
        st = kl_backup_open(call, head, NULL, subscription, &archive);
    }
    if (st != KL_OK) {
        goto out;
    }
    memcpy(c->backup_id, kl_archive_head(archive)->id, KL_ID_LEN);
    memcpy(place.before, head.data + head.len - sizeof place.before, sizeof place.before);
    st = kl_archive_get(archive, &place, kl_pb_view(c->start->first_part), &plain, &last);
    if (st == KL_OK) {
        st = kl_pieces_read(kl_buf_bytes(&plain), &pieces);
    }
    if (st == KL_OK) {
        st = take_pieces(call, &pieces, c);
    }
    if (st != KL_OK && st != KL_NO_MEMORY) {
        st = kl_call_field(call, st, "first_part", kl_status_info(st)->text);
    }
out:
    kl_pieces_free(&pieces);
    kl_archive_free(archive);
    kl_buf_wipe(&plain);
    return st;
}

/* Replaces the identity and the history in the backup's record with those of the new vault. */
static void make_new(Kluis__Store__VaultRecord *v, const Kluis__Store__VaultRecord *fresh)
{
    v->vault_id = fresh->vault_id;
    v->claim_id = fresh->claim_id;
    v->name = fresh->name;
    v->subscription = fresh->subscription;
    v->resource_group = fresh->resource_group;
    v->location = fresh->location;
    v->created_by = v->updated_by = fresh->created_by;
    v->created_ms = v->updated_ms = v->backup_due_ms = v->backup_failed_ms = 0;
    v->backup_failure = fresh->backup_failure;
}

static enum kl_status finish(struct kl_call *call, struct copy *c, struct kl_plan *plan)
{
    Kluis__Store__VaultRecord *v = c->vault;
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_call_level(call, &level);

    call->state = c->callers_state;
    if (st != KL_OK) {
        return st;
    }
    if (c->start->scratch) {
        v->retention_days = KL_RETENTION_DAYS_MIN;
        v->purge_protection = false;
        v->purge_approvals = 0;
        v->backup = NULL;
    } else if (level >= KL_LEVEL_20 || (c->has_policies && !v->role_based)) {
        /* Below that level, the proposal then fails and names the nodes to upgrade. */
        v->restore_source = &c->source;
    }
    return c->then(call, v, plan);
}

static enum kl_status narrow(struct kl_call *call, const struct kl_original *original,
                             struct kl_plan *plan)
{
    struct copy *c = call->state;
    Kluis__Store__VaultRecord *v = c->vault;
    const Kluis__Store__VaultRecord *now = original->vault;
    enum kl_status st = kl_original_check(call, original, v);

    if (st != KL_OK) {
        return st;
    }
    v->role_based = v->role_based || now->role_based;
    v->purge_protection = v->purge_protection || now->purge_protection;
    v->version_deletion = v->version_deletion && now->version_deletion;
    if (now->purge_approvals > v->purge_approvals) {
        v->purge_approvals = now->purge_approvals;
    }
    st = kl_original_narrow_firewall(call->arena, original, v->firewall, &v->firewall);
    return st == KL_OK ? finish(call, c, plan) : st;
}

enum kl_status kl_restore_plan_settings(struct kl_call *call,
                                        const Kluis__Store__VaultRecord *vault, kl_settings_fn then,
                                        struct kl_plan *plan)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;
    struct copy *c = kl_arena_alloc(call->arena, sizeof *c);
    Kluis__Store__Author *author = kl_arena_alloc(call->arena, sizeof *author);
    Kluis__Store__VaultRecord fresh = *vault;
    enum kl_status st;

    if (req->retention_days != 0 || req->purge_protection || req->purge_approvals != 0 ||
        req->role_based || req->n_tags != 0 || req->n_written != 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "backup",
                             "the backup has the vault's settings, so the request must have none");
    }
    if (c == NULL || author == NULL) {
        return KL_NO_MEMORY;
    }
    if (vault->created_by != NULL) {
        *author = *vault->created_by;
        fresh.created_by = author;
    }
    *c = (struct copy){.start = req->backup,
                       .source = KLUIS__STORE__RESTORE_SOURCE__INIT,
                       .then = then,
                       .callers_state = call->state};
    st = read_backup(call, vault->subscription, c);
    if (st != KL_OK) {
        return st;
    }
    c->source.backup_id = kl_pb_data(kl_bytes_of(c->backup_id, KL_ID_LEN));
    c->source.name = c->vault->name;
    c->source.claim_id = c->vault->claim_id;
    c->source.created_ms = c->vault->created_ms;
    c->source.with_access = c->start->with_access;
    make_new(c->vault, &fresh);
    call->state = c;
    return c->start->with_access ? finish(call, c, plan)
                                 : kl_original_plan(call, &c->source, narrow, plan);
}
