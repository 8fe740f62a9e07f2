/*
 * Implements `kluis vault restore --objects`, which restores single objects from the backup of a
 * vault. It verifies the whole file, which also finds the parts that hold each object. It then
 * sends each object's parts twice: first to have all objects checked, and then to restore them.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/backup/job.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"
#include "common/buf.h"
#include "common/formats/archive.h"
#include "common/names.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <string.h>
#include <strings.h>
#include <unistd.h>

struct object {
    const char *word; /* The argument, KIND/NAME. */
    const char *kind, *name;
    bool found;
    bool of_certificate; /* The backup has a certificate of this name. */
    bool has_request;    /* It is a certificate, and the backup has a signing request for it. */
    uint64_t part;       /* The number of the part in which the object begins. */
    /* The file offsets of that part, and of the end of the part in which the next object begins. */
    uint64_t from, to;
};

struct selection {
    struct kl_cli *cli;
    const char *path, *vault;
    int fd;
    struct object *objects;
    size_t n;
    struct object *open; /* The selected object whose end has not been found yet, or NULL. */
    /* The number, the offset and the end of the part that the verification has reached. */
    uint64_t part, part_from, part_to;
    uint64_t first_part_to;
    json_t *restored;
};

/* ---- finding the objects ---- */

static int parse(struct selection *s)
{
    struct kl_cli *cli = s->cli;
    const struct kl_cli_words words = cli->args.words_of[KL_OPT_RESTORE_OBJECTS];

    if (words.n == 0) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--objects: give at least one object, such as secret/db");
    }
    s->objects = kl_cli_alloc(cli, words.n * sizeof *s->objects);
    for (size_t i = 0; i < words.n; i++) {
        const char *word = cli->args.words[words.at + i];
        const size_t len = strcspn(word, "/");
        const char *kind = kl_cli_copy_text(cli, word, len);
        const char *why = "give secret/NAME, key/NAME or certificate/NAME";
        bool repeated = false;

        if (word[len] != '/' || !kl_cli_is_choice("secret key certificate", kind) ||
            kl_object_name_check(word + len + 1, &why) != KL_OK) {
            return kl_cli_complain(cli, KL_CLI_USAGE, "--objects: \"%s\" is not valid: %s", word,
                                   why);
        }
        for (size_t k = 0; k < s->n; k++) {
            repeated = repeated || strcasecmp(s->objects[k].word, word) == 0;
        }
        if (!repeated) {
            s->objects[s->n++] =
                (struct object){.word = word, .kind = kind, .name = word + len + 1};
        }
    }
    return KL_CLI_OK;
}

/* Returns the end of the part at an offset. After a read error the part counts as empty, which the
 * cluster refuses before anything is changed. */
static uint64_t end_of_part(const struct selection *s, uint64_t at)
{
    uint8_t head[KL_ARCHIVE_PART_HEAD];

    return pread(s->fd, head, sizeof head, (off_t)at) == sizeof head
               ? at + kl_archive_part_len(head)
               : at;
}

static void next_part(struct selection *s)
{
    s->part++;
    s->part_from = s->part_to;
    s->part_to = end_of_part(s, s->part_from);
}

static void visit(void *arg, const struct kluis_backup_object *seen)
{
    struct selection *s = arg;

    while (s->part < seen->part) {
        next_part(s);
    }
    if (s->open != NULL) {
        s->open->to = s->part_to;
        s->open = NULL;
    }
    for (struct object *o = s->objects; o < s->objects + s->n; o++) {
        if (strcasecmp(o->name, seen->name) != 0) {
            continue;
        }
        o->of_certificate = strcmp(seen->kind, "certificate") == 0;
        if (strcmp(o->kind, seen->kind) == 0) {
            o->found = true;
            o->part = s->part;
            o->from = s->part_from;
            s->open = o;
        }
    }
}

static bool read_range(const struct selection *s, uint64_t from, uint64_t to, struct kl_buf *out)
{
    uint8_t *bytes = NULL;

    errno = EIO; /* A short read does not set errno. */
    return kl_buf_grow(out, to - from, &bytes) == KL_OK &&
           pread(s->fd, bytes, to - from, (off_t)from) == (ssize_t)(to - from);
}

/* Notes the signing requests in the part that the selection has reached. */
static int find_requests(struct selection *s)
{
    Kluis__V1__BackupCheckRequest request = KLUIS__V1__BACKUP_CHECK_REQUEST__INIT;
    struct kl_buf head = KL_BUF(KL_ARCHIVE_HEAD_LEN);
    struct kl_buf part = KL_BUF(KL_ARCHIVE_TAG_LEN + KL_ARCHIVE_PART_MAX);
    const Kluis__V1__BackupCheckResponse *r;
    void *response = NULL;
    enum kluis_status st;
    int code;

    if (!read_range(s, 0, KL_ARCHIVE_HEAD_LEN, &head) ||
        !read_range(s, s->part_from - KL_ARCHIVE_TAG_LEN, s->part_to, &part)) {
        code = kl_cli_complain(s->cli, KL_CLI_LOCAL_IO, "%s: %s", s->path, strerror(errno));
        goto out;
    }
    request.head = (ProtobufCBinaryData){head.len, head.ptr};
    request.number = s->part;
    request.before = (ProtobufCBinaryData){KL_ARCHIVE_TAG_LEN, part.ptr};
    request.part =
        (ProtobufCBinaryData){part.len - KL_ARCHIVE_TAG_LEN, part.ptr + KL_ARCHIVE_TAG_LEN};
    st = kl_cli_rpc(s->cli, KL_RPC(Backups, Check), &request, NULL, 0, &response);
    code = st == KLUIS_OK ? KL_CLI_OK : kl_cli_backup_failed(s->cli, st);
    r = response;
    for (size_t i = 0; st == KLUIS_OK && i < r->n_requests; i++) {
        for (struct object *o = s->objects; o < s->objects + s->n; o++) {
            o->has_request |=
                strcmp(o->kind, "certificate") == 0 && strcasecmp(o->name, r->requests[i]) == 0;
        }
    }
out:
    kl_pb_wipe_free(response, &kl_pb_allocator);
    kl_buf_wipe(&head);
    kl_buf_wipe(&part);
    return code;
}

static int locate(struct selection *s)
{
    struct kl_cli_progress *progress = kl_cli_progress_start(s->cli, "verifying");
    struct kluis_backup *backup = NULL;
    enum kluis_status st;
    int code = KL_CLI_OK;

    s->part_from = KL_ARCHIVE_HEAD_LEN;
    s->first_part_to = s->part_to = end_of_part(s, s->part_from);
    st = kluis_backup_verify(s->cli->client, s->path, visit, s, &backup);
    kl_cli_progress_end(progress);
    if (st != KLUIS_OK) {
        return kl_cli_backup_failed(s->cli, st);
    }
    if (s->open != NULL) {
        s->open->to = backup->bytes;
    }
    if (backup->vault[0] == '\0') {
        code = kl_cli_complain(s->cli, KL_CLI_BAD_INPUT,
                               "%s: this is a backup of one object; use kluis secret restore, "
                               "kluis key restore or kluis certificate restore",
                               s->path);
    } else if (s->vault == NULL) {
        s->vault = kl_cli_format(s->cli, "%s", backup->vault);
    }
    /* The requests follow the last object. */
    for (; code == KL_CLI_OK && s->part_from < backup->bytes; next_part(s)) {
        code = find_requests(s);
    }
    kluis_backup_free(backup);
    return code;
}

/* ---- one object ---- */

/* Reports a failed call. The usual hints for a conflict are about whole vaults, so they are left
 * out. */
static int failed(const struct selection *s, const struct object *o, enum kluis_status st)
{
    struct kl_cli *cli = s->cli;
    const struct kl_cli_cause cause = kl_cli_last_cause();
    const char *message = kl_cli_format(cli, "%s: %s", o->word, kluis_last_error());

    if (st != KLUIS_NOT_ALLOWED && st != KLUIS_ALREADY_EXISTS && st != KLUIS_DELETED) {
        cli->failure = message;
        cli->failure_cause = cause;
        return kl_cli_failed(cli, st);
    }
    kl_cli_print_prefix(cli);
    (void)fprintf(cli->world->err, "%s: %s\n", kluis_status_name(st), message);
    kl_cli_record_error(cli, KL_CLI_CONFLICT, kluis_status_name(st), &cause, message);
    return KL_CLI_CONFLICT;
}

static void report(struct selection *s, const struct object *o,
                   const Kluis__V1__BackupRestoreObjectResponse *r)
{
    if (r->was_deleted) {
        (void)kl_cli_complain(s->cli, KL_CLI_OK, "%s was deleted in the backup, and is live now",
                              o->word);
    }
    if (r->deleted_versions != 0) {
        kl_cli_fall_short(s->cli,
                          "%s: its deleted versions (%" PRIu64 ") were left out; only a "
                          "restore of the whole vault includes them",
                          o->word, r->deleted_versions);
    }
    if (r->key_reuse_disabled) {
        kl_cli_fall_short(s->cli,
                          "%s: reuseKey was turned off, because only the original vault knows "
                          "whether the key was revoked as compromised",
                          o->word);
    }
    kl_cli_append(s->restored,
                  kl_cli_must(json_pack(
                      "{s:s,s:s,s:s,s:I,s:I,s:b,s:b}", "vault", s->vault, "kind", o->kind, "name",
                      o->name, "versions", (json_int_t)r->versions, "deletedVersionsLeftOut",
                      (json_int_t)r->deleted_versions, "wasDeleted", r->was_deleted,
                      "keyReuseDisabled", r->key_reuse_disabled)));
}

/* Checks or restores one object. *st receives the status of the call, if one is made. */
static int send_object(struct selection *s, const struct object *o, bool check_only,
                       enum kluis_status *st)
{
    Kluis__V1__BackupRestoreObjectRequest request = KLUIS__V1__BACKUP_RESTORE_OBJECT_REQUEST__INIT;
    struct kl_buf start = KL_BUF(KL_ARCHIVE_HEAD_LEN + KL_ARCHIVE_PART_MAX);
    struct kl_buf parts = KL_BUF(KL_BLOB_MAX);
    void *response = NULL;
    int code;

    if (!read_range(s, 0, s->first_part_to, &start) ||
        !read_range(s, o->from - KL_ARCHIVE_TAG_LEN, o->to, &parts)) {
        code = kl_cli_complain(s->cli, KL_CLI_LOCAL_IO, "%s: %s", s->path, strerror(errno));
        goto out;
    }
    request.vault = kl_cli_pb(s->vault);
    request.name = kl_cli_pb(o->name);
    request.kind = kl_cli_pb(o->kind);
    request.head = (ProtobufCBinaryData){KL_ARCHIVE_HEAD_LEN, start.ptr};
    request.first_part =
        (ProtobufCBinaryData){start.len - KL_ARCHIVE_HEAD_LEN, start.ptr + KL_ARCHIVE_HEAD_LEN};
    request.before = (ProtobufCBinaryData){KL_ARCHIVE_TAG_LEN, parts.ptr};
    request.parts =
        (ProtobufCBinaryData){parts.len - KL_ARCHIVE_TAG_LEN, parts.ptr + KL_ARCHIVE_TAG_LEN};
    request.number = o->part;
    request.check_only = check_only;
    request.name_from_backup = s->cli->args.text[KL_OPT_NAME] == NULL;
    *st = kl_cli_rpc(s->cli, KL_RPC(Backups, RestoreObject), &request, NULL, 0, &response);
    if (check_only && kl_cli_exit_of(*st) == KL_CLI_UNAVAILABLE) {
        /* A check changes nothing, so its outcome must not be reported as unknown. */
        code = kl_cli_complain(s->cli, KL_CLI_UNAVAILABLE,
                               "%s could not be checked: %s; run kluis health", o->word,
                               kluis_status_text(*st));
    } else {
        code = *st == KLUIS_OK ? KL_CLI_OK : failed(s, o, *st);
    }
    if (*st == KLUIS_OK && !check_only) {
        report(s, o, response);
    }
out:
    kl_pb_wipe_free(response, &kl_pb_allocator);
    kl_buf_wipe(&start);
    kl_buf_wipe(&parts);
    return code;
}

static int check_object(struct selection *s, const struct object *o, enum kluis_status *st)
{
    if (!o->found && o->of_certificate) {
        return kl_cli_complain(s->cli, KL_CLI_NOT_FOUND,
                               "%s belongs to a certificate and is restored with it; give "
                               "certificate/%s instead",
                               o->word, o->name);
    }
    if (!o->found && o->has_request) {
        return kl_cli_complain(s->cli, KL_CLI_CONFLICT,
                               "%s waits to be signed, and cannot be restored alone; restore the "
                               "whole vault under a new name",
                               o->word);
    }
    if (!o->found) {
        return kl_cli_complain(s->cli, KL_CLI_NOT_FOUND,
                               "%s is not in the backup; kluis backup verify %s --output json "
                               "lists its objects",
                               o->word, s->path);
    }
    if (s->first_part_to + (o->to - o->from) > KL_BLOB_MAX) {
        return kl_cli_complain(s->cli, KL_CLI_BAD_INPUT,
                               "%s is too large to be restored alone: the limit is %u MiB of the "
                               "backup; restore the whole vault under a new name",
                               o->word, KL_BLOB_MAX >> 20);
    }
    return send_object(s, o, true, st);
}

/* ---- all objects ---- */

/* Reports every object that cannot be restored. Stops at a failure that concerns all of them. */
static int check_all(struct selection *s)
{
    int code = KL_CLI_OK;

    for (size_t i = 0; i < s->n; i++) {
        enum kluis_status st = KLUIS_OK;
        const int one = check_object(s, &s->objects[i], &st);

        code = code == KL_CLI_OK ? one : code;
        if (st != KLUIS_OK && strcmp(kluis_last_field(), "name") != 0) {
            break;
        }
    }
    if (code != KL_CLI_OK) {
        (void)kl_cli_complain(s->cli, code, "nothing was restored");
    }
    return code;
}

/* Restores the objects in order, until one fails or a signal arrives, and prints the result. */
static int restore_all(struct selection *s)
{
    static const struct kl_cli_column columns[] = {
        {"VAULT", "vault"}, {"KIND", "kind"}, {"NAME", "name"}, {"VERSIONS", "versions"}};
    struct kl_cli *cli = s->cli;
    struct kl_cli_job job;
    enum kluis_status st = KLUIS_OK;
    size_t done = 0;
    int code = KL_CLI_OK, partial = KL_CLI_OK;
    int printed;

    s->restored = kl_cli_must(json_array());
    kl_cli_job_begin(&job, cli);
    while (code == KL_CLI_OK && done < s->n && !kl_cli_job_cancelled(&job)) {
        code = send_object(s, &s->objects[done], false, &st);
        done += code == KL_CLI_OK;
    }
    for (const struct object *o = s->objects; o < s->objects + done; o++) {
        if (o->has_request) {
            partial = kl_cli_complain(cli, KL_CLI_PARTIAL,
                                      "%s: its pending request was left out; only a restore of the "
                                      "whole vault includes that",
                                      o->word);
        }
    }
    if (done < s->n) {
        kl_cli_print_prefix(cli);
        (void)fprintf(cli->world->err, "stopped after %zu of %zu objects; continue with --objects",
                      done, s->n);
        for (size_t i = done; i < s->n; i++) {
            (void)fprintf(cli->world->err, " %s", s->objects[i].word);
        }
        (void)fputc('\n', cli->world->err);
    }
    printed = kl_cli_print(cli, s->restored, KL_CLI_COLUMNS(columns));
    (void)fflush(cli->world->out);
    kl_cli_job_end(&job);
    code = code == KL_CLI_OK ? printed : code;
    return code == KL_CLI_OK ? partial : code;
}

int kl_cli_restore_objects(struct kl_cli *cli)
{
    struct selection s = {
        .cli = cli, .path = cli->args.text[KL_OPT_FILE], .vault = cli->args.text[KL_OPT_NAME]};
    int code = parse(&s);

    if (code != KL_CLI_OK) {
        return code;
    }
    s.fd = open(s.path, O_RDONLY | O_CLOEXEC);
    if (s.fd < 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s: %s", s.path, strerror(errno));
    }
    code = locate(&s);
    code = code == KL_CLI_OK ? check_all(&s) : code;
    code = code == KL_CLI_OK ? restore_all(&s) : code;
    (void)close(s.fd);
    return code;
}
