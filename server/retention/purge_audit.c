/* Writes the audit records of scheduled purges; see purge_audit.h. */
#include "server/retention/purge_audit.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"

#include <stdio.h>
#include <string.h>

struct vault_name {
    uint8_t id[KL_ID_LEN];
    char name[KL_VAULT_NAME_MAX + 1];
};

struct purge {
    const Kluis__Store__PurgeRecord *item;
    size_t position; /* The item's index in the command. */
    uint64_t due_ms;
    char subject[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
};

struct kl_purge_audit {
    struct kl_audit *audit;
    struct kl_group *group;
    /* An array of struct vault_name. The store has no index by id, so it is read again only when
     * an id is missing here. */
    struct kl_buf vaults;
    enum kl_status listed;
    struct kl_arena arena; /* Holds the command. */
    struct purge purges[KL_PURGE_BATCH_MAX];
    size_t n, items_n;
};

struct kl_purge_audit *kl_purge_audit_new(struct kl_audit *audit, struct kl_group *group)
{
    struct kl_purge_audit *p = kl_calloc(1, sizeof *p);

    if (p != NULL) {
        p->audit = audit;
        p->group = group;
        p->vaults = KL_BUF(SIZE_MAX);
        kl_arena_init(&p->arena);
    }
    return p;
}

void kl_purge_audit_free(struct kl_purge_audit *p)
{
    if (p != NULL) {
        kl_buf_wipe(&p->vaults);
        kl_arena_done(&p->arena);
        kl_free(p);
    }
}

/* ---- names ---- */

static bool same_id(ProtobufCBinaryData a, const uint8_t *b, size_t len)
{
    return kl_bytes_eq(kl_bytes_of(a.data, a.len), kl_bytes_of(b, len));
}

static bool add_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct kl_purge_audit *p = arg;
    struct vault_name entry = {.id = {0}};

    if (vault->vault_id.len == KL_ID_LEN) {
        memcpy(entry.id, vault->vault_id.data, KL_ID_LEN);
        (void)snprintf(entry.name, sizeof entry.name, "%s", vault->name);
        p->listed = kl_buf_put(&p->vaults, &entry, sizeof entry);
    }
    return p->listed == KL_OK;
}

static enum kl_status list_vaults(struct kl_purge_audit *p, const struct kl_view *view)
{
    enum kl_status st;

    kl_buf_clear(&p->vaults);
    p->listed = KL_OK;
    st = kl_core_vaults(view, KL_WANT_LIVE, "", add_vault, p);
    st = st == KL_OK && p->listed == KL_OK ? kl_core_vaults(view, KL_WANT_DELETED, "", add_vault, p)
                                           : st;
    return st == KL_OK ? p->listed : st;
}

/* Returns the name of the vault that has the item's id now, or NULL. */
static const char *vault_of(struct kl_purge_audit *p, const struct kl_view *view,
                            const Kluis__Store__PurgeRecord *item)
{
    const struct vault_name *all = (const void *)p->vaults.ptr;
    Kluis__Store__VaultRecord *vault = NULL;

    for (size_t i = 0; i < p->vaults.len / sizeof *all; i++) {
        if (same_id(item->vault_id, all[i].id, KL_ID_LEN) &&
            kl_core_vault(view, &p->arena, all[i].name, KL_WANT_ANY, &vault) == KL_OK &&
            same_id(vault->vault_id, all[i].id, KL_ID_LEN)) {
            return vault->name;
        }
    }
    return NULL;
}

/* Returns true if the store has the vault, object or version, whether it is deleted or not. */
static bool exists(struct kl_purge_audit *p, const struct kl_view *view,
                   const Kluis__Store__PurgeRecord *item)
{
    const struct kl_bytes object_id = kl_bytes_of(item->object_id.data, item->object_id.len);
    const struct kl_bytes version_id = kl_bytes_of(item->version_id.data, item->version_id.len);
    Kluis__Store__DeletedVersionRecord *deleted = NULL;
    Kluis__Store__VersionRecord *version = NULL;
    Kluis__Store__ObjectRecord *object = NULL;

    if (item->kind == KL_KIND_VAULT) {
        return vault_of(p, view, item) != NULL;
    }
    if (kl_core_object(view, &p->arena, kl_bytes_of(item->vault_id.data, item->vault_id.len),
                       item->kind, item->name, KL_WANT_ANY, &object) != KL_OK ||
        !same_id(object->object_id, object_id.ptr, object_id.len)) {
        return false;
    }
    return version_id.len == 0 ||
           kl_core_version(view, &p->arena, object_id, version_id, &version) == KL_OK ||
           (kl_core_version_deleted(view, &p->arena, object_id, version_id, &deleted) == KL_OK &&
            deleted->position.len != 0);
}

/* An object of a vault that is gone gets no record, because the vault's purge has one. */
static enum kl_status name_items(struct kl_purge_audit *p, const struct kl_view *view,
                                 const Kluis__Log__PurgeDue *op)
{
    enum kl_status st = KL_OK;
    bool fresh = false;

    p->n = 0;
    p->items_n = op->n_items;
    for (size_t i = 0; st == KL_OK && i < op->n_items && i < KL_PURGE_BATCH_MAX; i++) {
        const Kluis__Store__PurgeRecord *item = op->items[i];
        const char *vault = vault_of(p, view, item);

        if (vault == NULL && !fresh) {
            fresh = true;
            st = list_vaults(p, view);
            vault = vault_of(p, view, item);
        }
        if (vault != NULL && exists(p, view, item)) {
            struct purge *purge = &p->purges[p->n++];

            purge->item = item;
            purge->position = i;
            purge->due_ms = op->due_ms[i];
            (void)snprintf(purge->subject, sizeof purge->subject,
                           item->kind == KL_KIND_VAULT ? "%s" : "%s/%s", vault, item->name);
        }
    }
    return st;
}

/* ---- records ---- */

/* A record with the memory that it points to. */
struct record {
    struct kl_audit_record fields;
    struct kl_audit_details details;
    char vault_id[KL_ID_HEX_LEN + 1];
};

/* Derives the request id by which a search recognizes the copies of a purge's record. */
static void name_request(const struct purge *purge, char out[KL_ID_HEX_LEN + 1])
{
    const Kluis__Store__PurgeRecord *item = purge->item;
    const uint8_t *purged = item->version_id.len == KL_ID_LEN  ? item->version_id.data
                            : item->object_id.len == KL_ID_LEN ? item->object_id.data
                                                               : item->vault_id.data;
    uint8_t id[KL_ID_LEN];

    memcpy(id, purged, sizeof id);
    kl_put_be64(id, kl_get_be64(id) ^ purge->due_ms);
    kl_hex_encode(id, sizeof id, out);
}

static void describe(const struct kl_purge_audit *p, const struct purge *purge,
                     enum kl_status status, struct record *out)
{
    static const struct kl_method *const methods[][KL_KIND_CERTIFICATE + 1] = {
        {KL_RPC(Vaults, Purge), KL_OBJECT_RPCS(Purge)},
        {KL_RPC(Vaults, Purge), KL_OBJECT_RPCS(PurgeVersion)},
    };
    const Kluis__Store__PurgeRecord *item = purge->item;
    const bool is_version = item->version_id.len == KL_ID_LEN;
    char version[KL_ID_HEX_LEN + 1];

    kl_hex_encode(item->vault_id.data, KL_ID_LEN, out->vault_id);
    out->details.len = 0;
    (void)kl_audit_detail(&out->details, "scheduled", "true", 0);
    if (status != KL_OK) {
        (void)kl_audit_detail(&out->details, "outcome", "unknown", 0);
    }
    if (is_version) {
        kl_hex_encode(item->version_id.data, KL_ID_LEN, version);
        (void)kl_audit_detail(&out->details, "version", version, 0);
    }
    out->fields = (struct kl_audit_record){.time_ms = kl_clock_wall_ms(&kl_real_clock),
                                           .remote = "self",
                                           .method = methods[is_version][item->kind]->path,
                                           .subject = purge->subject,
                                           .status = kl_status_name(status),
                                           .vault_id = out->vault_id,
                                           .details = &out->details,
                                           .group = kl_group_id(p->group)};
    name_request(purge, out->fields.request_id);
}

/* Appends an AuditCopy to the command, with an empty line for each item that gets no record. */
static enum kl_status attach_copies(const struct kl_purge_audit *p, uint64_t node_id,
                                    struct kl_buf *packed)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__AuditCopy copy = KLUIS__LOG__AUDIT_COPY__INIT;
    struct kl_buf lines = KL_BUF(KL_PURGE_BATCH_MAX * KL_AUDIT_LINE_MAX);
    enum kl_status st = KL_OK;
    struct record record;

    for (size_t position = 0, i = 0; st == KL_OK && i < p->n; position++) {
        if (position == p->purges[i].position) {
            describe(p, &p->purges[i++], KL_OK, &record);
            st = kl_audit_format_copy(&record.fields, node_id, &lines);
        } else {
            st = kl_buf_put(&lines, "\n", 1);
        }
    }
    if (st == KL_OK) {
        copy.lines = (ProtobufCBinaryData){lines.len, lines.ptr};
        command.audit = &copy;
        st = kl_pb_pack(&command.base, packed);
    }
    kl_buf_wipe(&lines);
    return st;
}

enum kl_status kl_purge_audit_begin(struct kl_purge_audit *p, uint64_t node_id,
                                    struct kl_buf *command)
{
    Kluis__Log__Command *unpacked = NULL;
    uint32_t level = KL_LEVEL_1;
    struct kl_read read;
    enum kl_status st;

    if (p == NULL) {
        return KL_OK;
    }
    st = kl_arena_unpack(&p->arena, &kluis__log__command__descriptor, kl_buf_bytes(command),
                         &unpacked);
    st = st == KL_OK ? kl_group_read_local(p->group, &read) : st;
    if (st == KL_OK) {
        st = kl_core_level(&read.view, &level);
        if (st == KL_OK) {
            st = name_items(p, &read.view, unpacked->purge_due);
        }
        kl_group_read_local_end(p->group, &read);
    }
    if (st == KL_OK && level >= KL_LEVEL_20) {
        st = attach_copies(p, node_id, command);
    }
    if (st == KL_OK) {
        kl_audit_work_begin(p->audit);
    } else {
        kl_arena_reset(&p->arena);
    }
    return st;
}

void kl_purge_audit_end(struct kl_purge_audit *p, enum kl_status status, uint64_t index,
                        uint32_t count)
{
    struct kl_read read;
    bool partial;

    if (p == NULL) {
        return;
    }
    /* If only some items were purged, the store shows which. KL_UNAVAILABLE means "unknown". */
    partial = count != 0 && count != p->items_n;
    if (partial && kl_group_read_local(p->group, &read) != KL_OK) {
        partial = false;
        status = KL_UNAVAILABLE;
    }
    for (size_t i = 0; (count != 0 || status == KL_UNAVAILABLE) && i < p->n; i++) {
        if (!partial || !exists(p, &read.view, p->purges[i].item)) {
            struct record record;

            describe(p, &p->purges[i], status, &record);
            record.fields.index = index;
            kl_audit_post(p->audit, &record.fields);
        }
    }
    if (partial) {
        kl_group_read_local_end(p->group, &read);
    }
    kl_arena_reset(&p->arena);
    kl_audit_work_end(p->audit);
}
