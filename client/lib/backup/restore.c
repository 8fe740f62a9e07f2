/* Reads the backup file of a whole vault, in order to restore or verify it. */
#include "client/lib/backup/backup.h"

#include "client/lib/client.h"
#include "client/lib/request.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <unistd.h>

/* The first bytes of a single object's backup; see server/crypto/backup/blob.c. */
#define OBJECT_MAGIC "KLUISBAK"

/* The state of reading a backup file part by part. */
struct reading {
    struct kluis_client *client;
    const char *path;
    const struct kluis_backup_options *options; /* the options of a restore, or NULL */
    bool name_from_backup;                      /* The caller has not named the target. */
    bool with_access;                           /* KLUIS_CALL_WITH_ACCESS */
    int fd;
    uint8_t head[KL_ARCHIVE_HEAD_LEN];
    struct kl_backup_sum sum;
    uint64_t at;                        /* the file offset of the next part */
    uint64_t number;                    /* the number of the next part */
    struct kl_buf part;                 /* the part that was read last */
    uint8_t before[KL_ARCHIVE_TAG_LEN]; /* the bytes that precede `part` in the file */
    bool last;                          /* `part` is marked as the final part. */
};

void kl_backup_head(const uint8_t head[KL_ARCHIVE_HEAD_LEN], struct kl_backup_sum *sum)
{
    /* Header offsets; see common/formats/archive.h. */
    enum { AT_VAULT = 180, AT_INDEX = 208, AT_TIME = 216 };

    memcpy(sum->vault, head + AT_VAULT, KL_VAULT_NAME_MAX);
    sum->vault[KL_VAULT_NAME_MAX] = '\0';
    sum->index = kl_get_be64(head + AT_INDEX);
    sum->time_ms = kl_get_be64(head + AT_TIME);
}

static enum kl_status refuse(const struct reading *r, enum kl_status st, const char *why)
{
    kl_client_explain("%s: %s", r->path, why);
    return st;
}

static bool begins_with(const struct reading *r, ssize_t n, const char *magic)
{
    return n >= 8 && memcmp(r->head, magic, 8) == 0;
}

/* Rejects a file that is not a vault backup, and names its real kind if that is recognizable. */
static enum kl_status refuse_other(const struct reading *r, ssize_t n)
{
    const char *why = "the file is not a backup of a whole vault";

    if (begins_with(r, n, OBJECT_MAGIC)) {
        why = "this is a backup of one object; use kluis secret restore, kluis key restore or "
              "kluis certificate restore";
    } else if (begins_with(r, n, KL_ARCHIVE_CLUSTER)) {
        why = "this is a backup of a whole cluster; use kluisd restore, with --check to only "
              "verify it";
    }
    return refuse(r, KL_BLOB_MALFORMED, why);
}

static enum kl_status reading_open(struct reading *r)
{
    ssize_t n;

    r->fd = open(r->path, O_RDONLY | O_CLOEXEC);
    n = r->fd < 0 ? -1 : kl_file_read_at(r->fd, r->head, sizeof r->head, 0);
    if (n < 0) {
        return kl_file_failed(r->path);
    }
    if (!begins_with(r, n, KL_ARCHIVE_MAGIC)) {
        return refuse_other(r, n);
    }
    if (n < KL_ARCHIVE_HEAD_LEN) {
        return refuse(r, KL_BLOB_TRUNCATED,
                      "the backup is truncated: the file ends within its header");
    }
    kl_backup_head(r->head, &r->sum);
    r->at = KL_ARCHIVE_HEAD_LEN;
    r->part = KL_BUF(KL_ARCHIVE_PART_MAX);
    return KL_OK;
}

static void reading_close(struct reading *r)
{
    if (r->fd >= 0) {
        (void)close(r->fd);
    }
    kl_buf_wipe(&r->part);
}

/* Reads the header of the part at r->at into `head`, and stores the part's total length in *len. */
static enum kl_status part_len(const struct reading *r, uint8_t head[KL_ARCHIVE_PART_HEAD],
                               size_t *len)
{
    const ssize_t n = kl_file_read_at(r->fd, head, KL_ARCHIVE_PART_HEAD, r->at);
    char why[80];

    if (n < 0) {
        return kl_file_failed(r->path);
    }
    if (n < KL_ARCHIVE_PART_HEAD) {
        (void)snprintf(why, sizeof why, "the file ends %s part %" PRIu64,
                       n == 0 ? "before" : "within", r->number);
        return refuse(r, KL_BLOB_TRUNCATED, why);
    }
    *len = kl_archive_part_len(head);
    (void)snprintf(why, sizeof why, "the backup is corrupt: part %" PRIu64 " was changed",
                   r->number);
    return *len == 0 ? refuse(r, KL_BLOB_TAMPERED, why) : KL_OK;
}

/* Reads the next part of the file into r->part. */
static enum kl_status next_part(struct reading *r)
{
    uint8_t head[KL_ARCHIVE_PART_HEAD];
    uint8_t *p = NULL;
    size_t len = 0;
    ssize_t n;
    char why[80];
    enum kl_status st = part_len(r, head, &len);

    if (st != KL_OK) {
        return st;
    }
    kl_buf_clear(&r->part);
    st = kl_buf_grow(&r->part, len, &p);
    if (st != KL_OK) {
        return st;
    }
    n = kl_file_read_at(r->fd, p, len, r->at);
    if (n < 0 ||
        kl_file_read_at(r->fd, r->before, sizeof r->before, r->at - sizeof r->before) < 0) {
        return kl_file_failed(r->path);
    }
    if ((size_t)n < len) {
        (void)snprintf(why, sizeof why, "the file ends within part %" PRIu64, r->number);
        return refuse(r, KL_BLOB_TRUNCATED, why);
    }
    r->last = kl_archive_part_is_last(head);
    r->at += len;
    r->number++;
    r->sum.bytes = r->at;
    if (r->last && kl_file_read_at(r->fd, head, 1, r->at) != 0) {
        return refuse(r, KL_BLOB_TAMPERED, "the file has extra data after the end of the backup");
    }
    return KL_OK;
}

/* Positions the reader so that the next part it reads is part `number`. */
static enum kl_status seek_part(struct reading *r, uint64_t number)
{
    uint8_t head[KL_ARCHIVE_PART_HEAD];
    size_t len = 0;
    enum kl_status st = KL_OK;

    r->at = KL_ARCHIVE_HEAD_LEN;
    for (r->number = 0; st == KL_OK && r->number < number; r->number++) {
        st = part_len(r, head, &len);
        r->at += len;
    }
    return st;
}

/* ---- verifying ---- */

static enum kl_status check(struct kluis_client *client, Kluis__V1__BackupCheckRequest *message,
                            struct kl_patience *patience, ProtobufCMessage **answer)
{
    enum kl_status st;

    do {
        struct kl_request request = {.method = KL_RPC(Backups, Check)};

        st = kl_request_pack(&request, message, KL_BLOB_MAX + 4096);
        st = st == KL_OK ? kl_request_run(client, &request,
                                          &kluis__v1__backup_check_response__descriptor, answer)
                         : st;
        kl_buf_wipe(&request.payload);
    } while (kl_patience_again(patience, st));
    return st;
}

/* Adds the file name and part number to the error if the cluster rejected the last part as
 * corrupt. */
static enum kl_status name_part(const struct reading *r, enum kl_status st)
{
    char why[80];

    if (st != KL_BLOB_TAMPERED && st != KL_BLOB_MALFORMED) {
        return st;
    }
    (void)snprintf(why, sizeof why,
                   "part %" PRIu64 " was changed, or does not belong at this position",
                   r->number - 1);
    return refuse(r, st, why);
}

static enum kl_status check_part(struct reading *r, struct kl_patience *patience,
                                 ProtobufCMessage **answer)
{
    Kluis__V1__BackupCheckRequest message = KLUIS__V1__BACKUP_CHECK_REQUEST__INIT;

    message.head = kl_pb_bytes(r->head, sizeof r->head);
    message.number = r->number - 1;
    message.part = kl_pb_bytes(r->part.ptr, r->part.len);
    message.before = kl_pb_bytes(r->before, sizeof r->before);
    return name_part(r, check(r->client, &message, patience, answer));
}

static void tell(const Kluis__V1__BackupCheckResponse *r, uint64_t part,
                 kluis_backup_object_fn each, void *arg)
{
    for (size_t i = 0; each != NULL && i < r->n_objects; i++) {
        const Kluis__V1__BackupObject *o = r->objects[i];
        const struct kluis_backup_object object = {
            o->kind,       o->name, o->version_count, o->deleted_ms, o->scheduled_purge_ms,
            o->revocation, part};

        each(arg, &object);
    }
}

static enum kl_status verify_vault(struct reading *r, kluis_backup_object_fn each, void *arg)
{
    struct kl_patience patience;
    enum kl_status st = KL_OK;

    kl_patience_new(&patience, r->client, NULL);
    while (st == KL_OK && !r->last) {
        ProtobufCMessage *answer = NULL;

        st = next_part(r);
        st = st == KL_OK ? check_part(r, &patience, &answer) : st;
        if (st == KL_OK) {
            const Kluis__V1__BackupCheckResponse *c = (const void *)answer;

            tell(c, r->number - 1, each, arg);
            r->sum.objects += c->n_objects;
            r->sum.versions += c->versions;
        }
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    }
    return st;
}

/* Verifies the backup of a single object, which is sent to the cluster in one piece. */
static enum kl_status verify_object(struct reading *r, kluis_backup_object_fn each, void *arg)
{
    Kluis__V1__BackupCheckRequest message = KLUIS__V1__BACKUP_CHECK_REQUEST__INIT;
    ProtobufCMessage *answer = NULL;
    struct kl_patience patience;
    struct kl_buf blob = KL_BUF(KL_BLOB_MAX);
    const off_t size = lseek(r->fd, 0, SEEK_END);
    uint8_t *p = NULL;
    enum kl_status st =
        size <= 0 || size > KL_BLOB_MAX ? KL_BLOB_MALFORMED : kl_buf_grow(&blob, (size_t)size, &p);

    if (st == KL_OK && kl_file_read_at(r->fd, p, blob.len, 0) != (ssize_t)blob.len) {
        st = kl_file_failed(r->path);
    }
    kl_patience_new(&patience, r->client, NULL);
    message.blob = kl_pb_bytes(blob.ptr, blob.len);
    st = st == KL_OK ? check(r->client, &message, &patience, &answer) : st;
    if (st == KL_OK) {
        const Kluis__V1__BackupCheckResponse *c = (const void *)answer;

        tell(c, 0, each, arg);
        r->sum = (struct kl_backup_sum){.index = c->index,
                                        .time_ms = c->time_ms,
                                        .objects = c->n_objects,
                                        .versions = c->versions,
                                        .bytes = blob.len};
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    kl_buf_wipe(&blob);
    return st;
}

static enum kl_status verify(struct kluis_client *client, const char *path,
                             kluis_backup_object_fn each, void *arg, struct kluis_backup **out)
{
    struct reading r = {.client = client, .path = path, .fd = -1, .part = KL_BUF(0)};
    enum kl_status st = kl_require(client, "client");

    st = st == KL_OK ? kl_require(path, "path") : st;
    if (st != KL_OK) {
        return st;
    }
    st = reading_open(&r);
    if (st == KL_BLOB_MALFORMED && memcmp(r.head, OBJECT_MAGIC, 8) == 0) {
        st = verify_object(&r, each, arg);
    } else if (st == KL_OK) {
        st = verify_vault(&r, each, arg);
    }
    st = st == KL_OK ? kl_backup_out(&r.sum, out) : st;
    reading_close(&r);
    return st;
}

enum kluis_status kluis_backup_verify(struct kluis_client *client, const char *path,
                                      kluis_backup_object_fn each, void *arg,
                                      struct kluis_backup **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(verify(client, path, each, arg, out));
}

/* ---- restoring ---- */

/* Keeps the first try of a part short, so that the caller soon learns why a restore stalls. */
static uint32_t first_try_ms(const struct reading *r, const struct kl_patience *patience)
{
    enum { FIRST_TRY_MS = 5000 };

    return patience->served && patience->waits && patience->ms > FIRST_TRY_MS &&
                   r->client->timeout_ms > FIRST_TRY_MS
               ? FIRST_TRY_MS
               : 0;
}

static enum kl_status send_part(const struct reading *r, const char *vault, bool ask_only,
                                struct kl_patience *patience, ProtobufCMessage **answer)
{
    Kluis__V1__BackupRestoreRequest message = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;
    struct kl_ask ask = {KL_RPC(Backups, Restore), vault, first_try_ms(r, patience)};
    enum kl_status st;

    message.vault = kl_pb_text(vault);
    message.head = kl_pb_bytes(r->head, sizeof r->head);
    message.name_from_backup = r->name_from_backup;
    message.with_access = r->with_access;
    if (!ask_only) {
        message.number = r->number - 1;
        message.part = kl_pb_bytes(r->part.ptr, r->part.len);
    }
    do {
        st = kl_ask(r->client, &ask, &message, answer);
        ask.timeout_ms = 0;
    } while (kl_patience_again(patience, st) &&
             (st = kl_backup_stalled(r->options, &r->sum)) == KL_OK);
    return ask_only ? st : name_part(r, st);
}

static enum kl_status create(const struct reading *r, const Kluis__V1__VaultCreateRequest *message)
{
    struct kl_request request = {.method = KL_RPC(Vaults, CreateFromBackup)};
    ProtobufCMessage *response = NULL;
    enum kl_status st = kl_request_pack(&request, message, KL_CLIENT_REQUEST_MAX);

    kl_route_key('v', message->name, request.key);
    if (st == KL_OK) {
        st = kl_request_run(r->client, &request, request.method->response, &response);
    }
    if (st == KL_UNIMPLEMENTED) {
        kl_client_explain("the leader runs an earlier release, which cannot create a vault from a "
                          "backup; upgrade all nodes, or create the target vault first");
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    kl_buf_wipe(&request.payload);
    return st;
}

/* Has the cluster create the target from the backup, in the original's resource group and region.
 * Falls back on the default region if the cluster does not have that one. */
static enum kl_status make_vault(struct reading *r, const char *name,
                                 const struct kluis_backup_options *caller,
                                 struct kl_patience *patience)
{
    Kluis__V1__VaultCreateRequest message = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__VaultBackupStart start = KLUIS__V1__VAULT_BACKUP_START__INIT;
    const Kluis__V1__Vault *v;
    ProtobufCMessage *answer = NULL;
    enum kl_status st = next_part(r);

    st = st == KL_OK ? check_part(r, patience, &answer) : st;
    if (st != KL_OK) {
        return st;
    }
    v = ((const Kluis__V1__BackupCheckResponse *)answer)->vault;
    if (v == NULL) {
        kl_pb_wipe_free(answer, &kl_pb_allocator);
        return KL_PROTOCOL;
    }
    start.head = kl_pb_bytes(r->head, sizeof r->head);
    start.first_part = kl_pb_bytes(r->part.ptr, r->part.len);
    start.scratch = caller != NULL && caller->scratch;
    start.with_access = r->with_access;
    message.name = kl_pb_text(name);
    message.subscription = v->subscription;
    message.resource_group = v->resource_group;
    message.location = v->location;
    message.backup = &start;
    st = create(r, &message);
    if (st == KL_INVALID_ARGUMENT && strcmp(kluis_last_field(), "location") == 0) {
        message.location = kl_pb_text("");
        st = create(r, &message);
    }
    if (st == KL_OK && caller != NULL && caller->made != NULL) {
        caller->made(caller->arg, name);
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st;
}

static enum kl_status finish(const ProtobufCMessage *answer, struct kluis_vault **out)
{
    const Kluis__V1__BackupRestoreResponse *a = (const void *)answer;

    if (a->vault == NULL) {
        return KL_PROTOCOL;
    }
    return out == NULL ? KL_OK : kl_vault_out(a->vault, out);
}

static enum kl_status bring_back(struct reading *r, const char *vault,
                                 const struct kluis_backup_options *options,
                                 struct kluis_vault **out)
{
    ProtobufCMessage *answer = NULL;
    struct kl_patience patience;
    enum kl_status st;

    kl_patience_new(&patience, r->client, options);
    st = send_part(r, vault, true, &patience, &answer);
    if (st == KL_VAULT_NOT_FOUND) {
        st = make_vault(r, vault, options, &patience);
        st = st == KL_OK ? send_part(r, vault, true, &patience, &answer) : st;
    }
    while (st == KL_OK) {
        const Kluis__V1__BackupRestoreResponse *a = (const void *)answer;
        const uint64_t next = a->next;

        if (a->done) {
            st = finish(answer, out);
            break;
        }
        r->sum.objects = a->objects;
        r->sum.versions = a->versions;
        kl_pb_wipe_free(answer, &kl_pb_allocator);
        answer = NULL;
        st = kl_backup_progress(options, &r->sum);
        st = st == KL_OK && next != r->number ? seek_part(r, next) : st;
        st = st == KL_OK ? next_part(r) : st;
        st = st == KL_OK ? send_part(r, vault, false, &patience, &answer) : st;
    }
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st;
}

static enum kl_status restore(struct kluis_client *client, const char *path, const char *vault,
                              const struct kluis_backup_options *options, uint64_t flags,
                              struct kluis_vault **out)
{
    struct reading r = {.client = client,
                        .path = path,
                        .options = options,
                        .name_from_backup = vault == NULL,
                        .with_access = (flags & KLUIS_CALL_WITH_ACCESS) != 0,
                        .fd = -1,
                        .part = KL_BUF(0)};
    enum kl_status st = kl_require(client, "client");

    st = st == KL_OK ? kl_require(path, "path") : st;
    st = st == KL_OK ? reading_open(&r) : st;
    st = st == KL_OK ? bring_back(&r, vault == NULL ? r.sum.vault : vault, options, out) : st;
    reading_close(&r);
    return st;
}

enum kluis_status kluis_vault_restore(struct kluis_client *client, const char *path,
                                      const char *vault, const struct kluis_backup_options *options,
                                      struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(restore(client, path, vault, options, 0, out));
}

enum kluis_status kluis_vault_restore_ex(struct kluis_client *client, const char *path,
                                         const char *vault,
                                         const struct kluis_backup_options *options,
                                         const struct kluis_call_options *call,
                                         struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    const enum kl_status st = kl_begin_explicit(call, KLUIS_CALL_WITH_ACCESS, &own);

    return kl_finish(st == KL_OK ? restore(client, path, vault, options, own.flags, out) : st);
}

/* ---- cancelling a restore ---- */

static enum kl_status cancel(const struct reading *r, const char *vault)
{
    Kluis__V1__BackupRestoreRequest message = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, Restore), vault, KL_BACKUP_END_MS};
    ProtobufCMessage *answer = NULL;
    enum kl_status st;

    message.vault = kl_pb_text(vault);
    message.head = kl_pb_bytes(r->head, sizeof r->head);
    message.cancel = true;
    st = kl_ask(r->client, &ask, &message, &answer);
    kl_pb_wipe_free(answer, &kl_pb_allocator);
    return st == KL_VAULT_NOT_FOUND ? KL_OK : st;
}

enum kluis_status kluis_vault_restore_cancel(struct kluis_client *client, const char *path,
                                             const char *vault)
{
    KL_USE_CLIENT(client);
    struct reading r = {.client = client, .path = path, .fd = -1, .part = KL_BUF(0)};
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(path, "path") : st;
    st = st == KL_OK ? reading_open(&r) : st;
    st = st == KL_OK ? cancel(&r, vault == NULL ? r.sum.vault : vault) : st;
    reading_close(&r);
    return kl_finish(st);
}
