/*
 * Implements `kluis cluster backup`, which writes all data of the cluster to one file for `kluisd
 * restore`. The layout is in common/formats/archive.h.
 *
 * Each Raft group is read at a single log index: the vault groups first and the metadata group
 * last. A restore rebuilds the metadata group's name claims from the vaults that it finds.
 * The backup fails if a vault changes its group between the first and the last of those moments. While
 * vaults move, all groups are therefore captured before the first is read.
 */
#include "client/cli/backup/backup.h"
#include "client/cli/backup/job.h"
#include "client/cli/backup/prune.h"
#include "client/cli/cluster/cluster.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/formats/archive.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/os.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    PATIENCE_S = 60,
    ARCHIVE_PATIENCE_S = 10,
    QUIET_MS = 5000, /* After this time, the command says which group it waits for. */
    CAPTURE_TRIES = 50,
};

struct saver {
    struct kl_cli *cli;
    struct kl_cli_progress *progress;
    struct kl_cli_job *job;
    /* This is a group's base for the archiver, which retries by itself and has other groups to serve. */
    bool for_archive;
    Kluis__V1__ClusterStatusResponse *status; /* It is empty without the permission cluster/read. */
    const char *path;
    /* The earlier backups, if the time and an ending are appended to `path` at the end, or NULL. */
    const struct kl_cli_history *dated;
    uint64_t time_ms; /* the time of the group that was read first */
    char part[4096 + 8];
    FILE *f;
    uint8_t id[KL_ID_LEN];
    char identity[KL_ID_HEX_LEN + 1]; /* of the cluster */
    size_t node;                      /* the index in status->nodes of the node to read from */
    /* A leader did not answer at its own address, so any node that the library reaches is asked. */
    bool indirect;
    uint64_t records, bytes;
    json_t *groups;
};

/* ---- the file ---- */

static int local_failure(struct saver *s)
{
    return kl_cli_complain(s->cli, KL_CLI_LOCAL_IO, "%s: %s", s->part, strerror(errno));
}

static int put(struct saver *s, const void *p, size_t n)
{
    if (n != 0 && fwrite(p, 1, n, s->f) != n) {
        return local_failure(s);
    }
    s->bytes += n;
    kl_cli_progress_at(s->progress, "%llu records, %llu MiB", (unsigned long long)s->records,
                       (unsigned long long)(s->bytes >> 20));
    return KL_CLI_OK;
}

static int put_head(struct saver *s, ProtobufCBinaryData keyring)
{
    uint8_t head[KL_ARCHIVE_KEYRING];
    int code;

    memcpy(head, KL_ARCHIVE_CLUSTER, 8);
    kl_put_be32(head + 8, KL_ARCHIVE_FORMAT);
    kl_put_be32(head + 12, (uint32_t)keyring.len);
    code = put(s, head, sizeof head);
    return code == KL_CLI_OK ? put(s, keyring.data, keyring.len) : code;
}

/* ---- a group ---- */

static bool answers(struct saver *s, const Kluis__V1__NodeStatus *node)
{
    Kluis__V1__ClusterStatusResponse *own = NULL;
    const enum kluis_status st = kl_cli_status_get(s->cli, node->client_address, 0, &own);

    kl_cli_status_free(own);
    return st != KLUIS_UNAVAILABLE;
}

/* Returns true if the group has nodes, and the cluster reports that none of them is connected. */
static bool is_out_of_reach(const struct saver *s, uint32_t group)
{
    Kluis__V1__ClusterStatusResponse *status = NULL;
    const enum kluis_status st = kl_cli_status_get(s->cli, NULL, 0, &status);
    bool has_nodes = false;
    bool connected = false;

    for (size_t i = 0; st == KLUIS_OK && i < status->n_nodes; i++) {
        const Kluis__V1__NodeStatus *node = status->nodes[i];

        for (size_t k = 0; !node->removed && k < node->n_groups; k++) {
            if (node->groups[k] == group) {
                has_nodes = true;
                connected = connected || node->self || node->connected;
            }
        }
    }
    kl_cli_status_free(status);
    return has_nodes && !connected;
}

static void say_wait(const struct saver *s, uint32_t group)
{
    (void)kl_cli_complain(s->cli, KL_CLI_OK, "waiting for group %u, %s", (unsigned)group,
                          is_out_of_reach(s, group)
                              ? "whose nodes are not connected; start them or, if their region is "
                                "permanently lost, see kluis region remove --lost"
                              : "which cannot start its backup; run kluis cluster status");
}

/* Starts the backup of a group. Its leader and the other members keep a snapshot to read from. */
static enum kluis_status begin(struct saver *s, uint32_t group,
                               Kluis__V1__ClusterBackupBeginResponse **out)
{
    Kluis__V1__ClusterBackupBeginRequest request = KLUIS__V1__CLUSTER_BACKUP_BEGIN_REQUEST__INIT;
    struct kluis_served served;
    void *response = NULL;
    enum kluis_status st;

    request.group = group;
    request.id = (ProtobufCBinaryData){sizeof s->id, s->id};
    request.alone = s->for_archive;
    /* The same id makes the second attempt use a snapshot that the first has left. */
    for (unsigned ms = QUIET_MS;; ms = PATIENCE_S * 1000 - QUIET_MS) {
        st = kl_cli_rpc(
            s->cli, s->for_archive ? KL_RPC(Cluster, ArchiveBegin) : KL_RPC(Cluster, BackupBegin),
            &request, NULL, ms, &response);
        if (s->for_archive || ms != QUIET_MS || kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE) {
            break;
        }
        say_wait(s, group);
    }
    *out = response;
    kluis_last_served(&served);
    for (size_t i = 0; st == KLUIS_OK && i < s->status->n_nodes; i++) {
        if (s->status->nodes[i]->node_id == served.node_id) {
            s->node = i;
            s->indirect = s->indirect || !answers(s, s->status->nodes[i]);
        }
    }
    return st;
}

/* Reads the next page from the current node, or else from another node that has the snapshot.
 * Retries for up to PATIENCE_S seconds. */
static enum kluis_status read_on(struct saver *s,
                                 const Kluis__V1__ClusterBackupReadRequest *request,
                                 Kluis__V1__ClusterBackupReadResponse **out)
{
    static const struct timespec pause = {1, 0};
    const uint64_t until_us =
        kl_os_monotonic_us() +
        (s->for_archive ? ARCHIVE_PATIENCE_S : PATIENCE_S) * UINT64_C(1000000);
    const size_t nodes_n = s->indirect ? 1 : s->status->n_nodes;
    enum kluis_status first = KLUIS_OK;
    uint32_t timeout_ms = QUIET_MS; /* A dead node must not use up the time for the others. */

    do {
        for (size_t tried = 0; tried < nodes_n; tried++) {
            const Kluis__V1__NodeStatus *node = s->indirect ? NULL : s->status->nodes[s->node];
            void *response = NULL;
            enum kluis_status st =
                kl_cli_job_cancelled(s->job) ? KLUIS_CANCELLED
                : node != NULL && (node->removed || node->witness)
                    ? KLUIS_UNAVAILABLE
                    : kl_cli_rpc(s->cli, KL_RPC(Cluster, BackupRead), request,
                                 node == NULL ? NULL : node->client_address, timeout_ms, &response);

            if (st == KLUIS_OK) {
                *out = response;
                return st;
            }
            if (st == KLUIS_CANCELLED ||
                (st != KLUIS_NOT_FOUND && kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE)) {
                return st;
            }
            first = first == KLUIS_OK ? st : first;
            s->node = (s->node + 1) % nodes_n;
        }
        timeout_ms = s->for_archive ? 2 * QUIET_MS : 0;
    } while (kl_os_monotonic_us() < until_us && nanosleep(&pause, NULL) == 0);
    return first;
}

static int changed(struct saver *s)
{
    return kl_cli_complain(
        s->cli, KL_CLI_CONFLICT,
        "the seal, a root key or a backup key changed during the backup, or a "
        "vault move or a region change began or took effect; run the command again");
}

static int read_group(struct saver *s, uint32_t group,
                      const Kluis__V1__ClusterBackupBeginResponse *begun)
{
    Kluis__V1__ClusterBackupReadRequest request = KLUIS__V1__CLUSTER_BACKUP_READ_REQUEST__INIT;
    Kluis__V1__ClusterBackupReadResponse *page = NULL;
    const uint64_t before = s->records;
    int code = put(s, begun->head.data, begun->head.len);

    request.group = group;
    request.head = begun->head;
    request.cursor = begun->cursor;
    while (code == KL_CLI_OK && request.cursor.len != 0) {
        Kluis__V1__ClusterBackupReadResponse *next = NULL;
        enum kluis_status st = read_on(s, &request, &next);

        if (st != KLUIS_OK) {
            code =
                kl_cli_job_cancelled(s->job)
                    ? kl_cli_complain(s->cli, KL_CLI_UNAVAILABLE, "cancelled: %s was not written",
                                      s->dated != NULL ? "the cluster backup" : s->path)
                : st == KLUIS_CHANGED ? changed(s)
                                      : kl_cli_failed(s->cli, st);
            break;
        }
        s->records = before + next->records;
        code = put(s, next->parts.data, next->parts.len);
        kl_pb_wipe_free((ProtobufCMessage *)page, &kl_pb_allocator);
        page = next; /* The page stays allocated, because the next request borrows its cursor. */
        request.cursor = page->cursor;
    }
    kl_pb_wipe_free((ProtobufCMessage *)page, &kl_pb_allocator);
    return code;
}

static void end(struct saver *s, uint32_t group)
{
    Kluis__V1__ClusterBackupEndRequest request = KLUIS__V1__CLUSTER_BACKUP_END_REQUEST__INIT;
    void *response = NULL;

    request.group = group;
    request.id = (ProtobufCBinaryData){sizeof s->id, s->id};
    (void)kl_cli_rpc(s->cli, KL_RPC(Cluster, BackupEnd), &request, NULL,
                     s->for_archive ? QUIET_MS : 0, &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
}

static int save_group(struct saver *s, uint32_t group, Kluis__V1__ClusterBackupBeginResponse *begun)
{
    const uint64_t before = s->records;
    json_t *row;
    int code = read_group(s, group, begun);

    end(s, group);
    if (code != KL_CLI_OK) {
        return code;
    }
    if (begun->cluster_identity.len == KL_ID_LEN) {
        kl_hex_encode(begun->cluster_identity.data, KL_ID_LEN, s->identity);
    }
    s->time_ms = s->time_ms == 0 ? begun->time_ms : s->time_ms;
    row = kl_cli_must(json_object());
    kl_cli_put(row, "group", kl_cli_integer(group));
    kl_cli_put(row, "index", kl_cli_integer(begun->index));
    kl_cli_put(row, "time", kl_cli_date(begun->time_ms / 1000));
    kl_cli_put(row, "records", kl_cli_integer(s->records - before));
    if (json_array_append_new(s->groups, row) != 0) {
        (void)kl_cli_must(NULL);
    }
    return code;
}

/* ---- all groups ---- */

/* The groups of one backup. */
struct capture {
    Kluis__V1__ClusterBackupBeginResponse *first; /* It has the keyring and the list of groups. */
    /* Indexed like first->groups: the groups that have been captured and not yet saved. */
    Kluis__V1__ClusterBackupBeginResponse *begun[KL_GROUPS_MAX];
    size_t node[KL_GROUPS_MAX];
};

static void release(struct saver *s, struct capture *c)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        if (c->begun[i] != NULL) {
            end(s, c->first->groups[i]);
            kl_pb_wipe_free(&c->begun[i]->base, &kl_pb_allocator);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)c->first, &kl_pb_allocator);
    memset(c, 0, sizeof *c);
}

static enum kluis_status capture_group(struct saver *s, struct capture *c, size_t i)
{
    const enum kluis_status st = begin(s, c->first->groups[i], &c->begun[i]);

    c->node[i] = s->node;
    return st;
}

/* Returns true if the captured metadata group, which is the first in the list, fits the groups that
 * were captured before it. They may need a root key that it no longer has, and a vault may have left
 * one for another. The server puts what it knows of both into the keyring's bytes. */
static bool is_consistent(const struct capture *c)
{
    return kl_bytes_eq(kl_bytes_of(c->first->keyring.data, c->first->keyring.len),
                       kl_bytes_of(c->begun[0]->keyring.data, c->begun[0]->keyring.len));
}

/* Fetches the keyring and the list of groups. While vaults move, it also captures every group, and
 * starts again until no vault has switched in that short time. */
static enum kluis_status capture(struct saver *s, struct capture *c)
{
    for (unsigned tries = 1;; tries++) {
        enum kluis_status st = begin(s, 0, &c->first);

        if (st != KLUIS_OK) {
            return st;
        }
        end(s, 0);
        c->first->n_groups =
            c->first->n_groups < KL_GROUPS_MAX ? c->first->n_groups : KL_GROUPS_MAX;
        if (!c->first->moving || c->first->n_groups == 0) {
            return KLUIS_OK;
        }
        for (size_t i = c->first->n_groups; st == KLUIS_OK && i-- > 0;) {
            st = capture_group(s, c, i);
        }
        if (st != KLUIS_OK || is_consistent(c) || tries == CAPTURE_TRIES ||
            kl_cli_job_cancelled(s->job)) {
            return st;
        }
        release(s, c);
        /* A release that was not delivered must not make the next attempt read the old state. */
        kl_put_be32(s->id, kl_get_be32(s->id) + 1);
    }
}

/* Writes the whole backup. The keyring is fetched first, because it is in the file header; the
 * metadata group (group 0) is read last. */
static int save_all(struct saver *s)
{
    struct capture c = {.first = NULL};
    enum kluis_status st = capture(s, &c);
    int code = st != KLUIS_OK                             ? kl_cli_failed(s->cli, st)
               : c.begun[0] != NULL && !is_consistent(&c) ? changed(s)
                                                          : put_head(s, c.first->keyring);

    for (size_t i = st == KLUIS_OK ? c.first->n_groups : 0; code == KL_CLI_OK && i-- > 0;) {
        st = c.begun[i] == NULL ? capture_group(s, &c, i) : KLUIS_OK;
        if (st != KLUIS_OK || (i == 0 && !is_consistent(&c))) {
            code = st != KLUIS_OK ? kl_cli_failed(s->cli, st) : changed(s);
            break;
        }
        s->node = c.node[i];
        code = save_group(s, c.first->groups[i], c.begun[i]);
        kl_pb_wipe_free(&c.begun[i]->base, &kl_pb_allocator);
        c.begun[i] = NULL;
    }
    release(s, &c);
    return code;
}

/* Creates and locks the .part file, so that two backups cannot mix their output. */
static int open_part(struct saver *s)
{
    struct kl_work_file part;
    int code;

    if (!kl_work_file_open(s->part, 0, &part)) {
        return errno != EWOULDBLOCK
                   ? local_failure(s)
                   : kl_cli_complain(
                         s->cli, KL_CLI_LOCAL_IO,
                         "%s: another backup is writing this file; wait until it has finished",
                         part.path);
    }
    static_assert(sizeof s->part >= sizeof part.path);
    memcpy(s->part, part.path, sizeof part.path);
    s->f = fdopen(part.fd, "w");
    if (s->f != NULL) {
        return KL_CLI_OK;
    }
    code = local_failure(s);
    kl_work_file_discard(&part);
    return code;
}

/* Gives the complete file its name. Only --force replaces a file, even one that has just appeared. */
static int publish(struct saver *s)
{
    if (s->dated != NULL) {
        return kl_cli_backup_name(s->cli, s->part, s->path,
                                  kl_cli_backup_time(s->dated, s->time_ms), KL_CLI_CLUSTER_ENDING,
                                  &s->path);
    }
    if (s->cli->args.given[KL_OPT_FORCE]) {
        return kl_cli_rename(s->cli, s->part, s->path);
    }
    return kl_cli_rename_new(s->part, s->path)
               ? KL_CLI_OK
               : kl_cli_complain(s->cli, KL_CLI_LOCAL_IO,
                                 "cannot rename the finished file to %s: %s", s->path,
                                 strerror(errno));
}

static int save(struct saver *s)
{
    int code = open_part(s);

    if (code != KL_CLI_OK) {
        return code;
    }
    code = save_all(s);
    if (code == KL_CLI_OK && (fflush(s->f) != 0 || !kl_os_sync_file(fileno(s->f)))) {
        code = local_failure(s);
    }
    code = code == KL_CLI_OK ? publish(s) : code;
    if (code != KL_CLI_OK) {
        (void)unlink(s->part);
    }
    /* The data is already synced. Closing releases the lock, so it comes last. */
    (void)fclose(s->f);
    return code;
}

/* Reports the finished file to the node at `address`, or to any node if that is NULL. */
static enum kluis_status report_to(const struct saver *s, const char *address, uint64_t began_us)
{
    Kluis__V1__ClusterBackupSavedRequest request = KLUIS__V1__CLUSTER_BACKUP_SAVED_REQUEST__INIT;
    void *response = NULL;
    enum kluis_status st;

    request.age_ms = (kl_os_monotonic_us() - began_us) / 1000;
    st = kl_cli_rpc(s->cli, KL_RPC(Cluster, BackupSaved), &request, address,
                    kl_cli_probe_ms(s->cli), &response);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

/* Reports the finished file to all connected nodes, for their metric of its age. One node is enough
 * for the alert, and a client behind a load balancer reaches no more. */
static void report(const struct saver *s, uint64_t began_us)
{
    bool recorded = false;
    enum kluis_status st;

    for (size_t i = 0; !s->indirect && i < s->status->n_nodes; i++) {
        const Kluis__V1__NodeStatus *node = s->status->nodes[i];

        if (!node->removed && !node->witness && (node->self || node->connected)) {
            recorded = report_to(s, node->client_address, began_us) == KLUIS_OK || recorded;
        }
    }
    st = recorded ? KLUIS_OK : report_to(s, NULL, began_us);
    if (st != KLUIS_OK) {
        (void)kl_cli_complain(s->cli, KL_CLI_OK,
                              "warning: the backup is complete, but no node has recorded it for "
                              "kluis_cluster_backup_age_seconds: %s",
                              kluis_last_error());
    }
}

/* Chooses the backup's id and learns the nodes. The caller releases s->status and s->groups. */
static int prepare(struct saver *s)
{
    enum kluis_status st;

    if (!kl_os_random(s->id, sizeof s->id)) {
        return local_failure(s);
    }
    st = kl_cli_status_best(s->cli, NULL, &s->status);
    if (st == KLUIS_FORBIDDEN) {
        s->status =
            kl_cli_must(kluis__v1__cluster_status_response__unpack(&kl_pb_allocator, 0, NULL));
    } else if (st != KLUIS_OK) {
        return kl_cli_failed(s->cli, st);
    }
    s->indirect = s->status->n_nodes == 0;
    s->groups = kl_cli_must(json_array());
    return KL_CLI_OK;
}

/* Writes the file and reports it to the nodes. The caller releases s->groups. */
static int back_up(struct saver *s)
{
    const uint64_t began_us = kl_os_monotonic_us();
    int code =
        snprintf(s->part, sizeof s->part, "%s.part", s->path) >= (int)sizeof s->part
            ? kl_cli_complain(s->cli, KL_CLI_LOCAL_IO, "%s: %s", s->path, strerror(ENAMETOOLONG))
            : prepare(s);

    if (s->status == NULL) {
        return code;
    }
    s->job = kl_cli_alloc(s->cli, sizeof *s->job);
    s->progress = kl_cli_progress_start(s->cli, "backing up");
    kl_cli_job_begin(s->job, s->cli);
    code = save(s);
    kl_cli_progress_end(s->progress);
    kl_cli_job_end(s->job);
    if (code == KL_CLI_OK) {
        report(s, began_us);
    }
    kl_cli_status_free(s->status);
    return code;
}

static int print(struct saver *s)
{
    static const struct kl_cli_column columns[] = {
        {"File", "file"}, {"Bytes", "bytes"}, {"Records", "records"}, {"Time", "time"}};
    json_t *out = kl_cli_must(json_object());

    kl_cli_put(out, "file", kl_cli_text(s->cli->args.text[KL_OPT_FILE]));
    kl_cli_put(out, "bytes", kl_cli_integer(s->bytes));
    kl_cli_put(out, "records", kl_cli_integer(s->records));
    /* Report the time of the group that was read first, because later changes may be missing. */
    kl_cli_put(out, "time", json_incref(json_object_get(json_array_get(s->groups, 0), "time")));
    kl_cli_put(out, "groups", json_incref(s->groups));
    return kl_cli_print(s->cli, out, KL_CLI_COLUMNS(columns));
}

int kl_cli_cluster_backup(struct kl_cli *cli)
{
    struct saver s = {.cli = cli, .path = cli->args.text[KL_OPT_FILE]};
    int code =
        strcmp(s.path, "-") == 0
            ? kl_cli_complain(cli, KL_CLI_USAGE,
                              "--file must name a file, not -, because the backup is written under "
                              "a temporary name and renamed when it is complete")
            : kl_cli_may_write(cli, s.path, cli->args.given[KL_OPT_FORCE]);

    if (code == KL_CLI_OK && cli->args.given[KL_OPT_FORCE]) {
        code = kl_cli_follow(cli, s.path, &s.path);
    }
    code = code == KL_CLI_OK ? back_up(&s) : code;
    code = code == KL_CLI_OK ? print(&s) : code;
    json_decref(s.groups);
    return code;
}

int kl_cli_cluster_backup_dated(struct kl_cli *cli, const char *stem,
                                struct kl_cli_history *history, json_t *done, const char **path)
{
    struct saver s = {.cli = cli, .path = stem, .dated = history};
    const int code = back_up(&s);

    if (code == KL_CLI_OK) {
        *path = s.path;
        memcpy(history->origin.cluster, s.identity, sizeof s.identity);
        kl_cli_append(done, kl_cli_must(json_pack("{s:o,s:o,s:o}", "file", kl_cli_text(s.path),
                                                  "bytes", kl_cli_integer(s.bytes), "time",
                                                  kl_cli_date(s.time_ms / 1000))));
    }
    json_decref(s.groups);
    return code;
}

int kl_cli_group_base(struct kl_cli *cli, struct kl_cli_job *job, struct kl_cli_base *base)
{
    Kluis__V1__ClusterStatusResponse no_nodes = KLUIS__V1__CLUSTER_STATUS_RESPONSE__INIT;
    Kluis__V1__ClusterBackupBeginResponse *begun = NULL;
    struct saver s = {.cli = cli,
                      .job = job,
                      .for_archive = true,
                      .status = &no_nodes,
                      .path = "the base",
                      .f = base->to,
                      .indirect = true};
    enum kluis_status st;
    int code;

    (void)snprintf(s.part, sizeof s.part, "the temporary file in %s", kl_os_temporary_dir());
    memcpy(s.id, base->id, sizeof s.id);
    st = begin(&s, base->group, &begun);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    code = base->captured(base, begun);
    if (code == KL_CLI_OK && base->group == 0) {
        code = put_head(&s, begun->keyring);
    }
    if (code == KL_CLI_OK) {
        code = read_group(&s, base->group, begun);
    }
    end(&s, base->group);
    kl_pb_wipe_free(&begun->base, &kl_pb_allocator);
    if (code == KL_CLI_OK && (fflush(base->to) != 0 || fsync(fileno(base->to)) != 0)) {
        return local_failure(&s);
    }
    return code;
}
