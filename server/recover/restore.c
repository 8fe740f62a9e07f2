/* Implements `kluisd restore`: writes the records of a cluster backup into a new data directory. */
#include "server/recover/restore.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "server/config/topology.h"
#include "server/core/calendar.h"
#include "server/core/core.h"
#include "server/core/level.h"
#include "server/core/records/feed.h"
#include "server/core/records/store_keys.h"
#include "server/identity/metadata.h"
#include "server/node/checks/start.h"
#include "server/node/checks/system.h"
#include "server/node/datadir/cluster_file.h"
#include "server/node/datadir/datadir.h"
#include "server/node/datadir/temporary.h"
#include "server/node/exit_codes.h"
#include "server/node/node.h"
#include "server/raft/log/offline.h"
#include "server/recover/arguments.h"
#include "server/recover/restore_authorities.h"
#include "server/recover/restore_nodes.h"
#include "server/recover/restore_source.h"
#include "server/recover/restore_topology.h"
#include "server/recover/restore_warnings.h"
#include "server/store/kv.h"
#include "server/topology/record.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

enum {
    ERR_LEN = 2048,
    PATH_LEN = 1200,
    CACHE_BYTES = 8 << 20,
    BATCH_BYTES = 1 << 20,
    TERM = 2, /* The Raft term in which the new logs start. */
};
/*
 * The restored log must not reuse an index that the old cluster wrote after the backup, or that
 * another cluster restored from the same backup wrote. So it starts at KL_RESTORED_INDEX_RATE
 * entries for each second since 1970, a rate that no cluster reaches. In case the clock is wrong,
 * it also starts at least `gap` entries after the backup.
 */
static const uint64_t gap = UINT64_C(1) << 32;

static const char usage[] =
    "kluisd restore - create a new cluster from a backup of a whole cluster\n"
    "\n"
    "  kluisd restore --config FILE --from BACKUP\n"
    "      Creates the data directory of this node, which becomes the only voter.\n"
    "  kluisd restore --config FILE --from BACKUP --check\n"
    "      Reads the whole backup and lists its contents. Changes nothing.\n"
    "\n"
    "  --to TIME           restore an archive to this time, such as 2026-01-02T14:05:00Z\n"
    "                      (default: the newest time that all its groups have reached)\n"
    "  --newest-per-group  restore a group that falls short of that time to its last archived\n"
    "                      state; without --to, restore the newest state of each group\n"
    "  --withdrawals keep|undo\n"
    "                      keep or undo the withdrawals of access after --to, such as a removed\n"
    "                      credential or a revoked certificate; --check lists them\n"
    "  --cluster ID        choose one of several clusters in an archive, or a chain by its folder\n"
    "  --replace-nodes     remove the old nodes that FILE does not list\n"
    "  --temporary         create a single node that can run beside the original cluster: it has\n"
    "                      no peers, calls no webhook and runs no schedule\n"
    "\n"
    "If the configuration is lost too, use kluisd --make-cluster --restore-from instead.\n"
    "\n"
    "BACKUP is a file written by `kluis cluster backup`, or the destination of\n"
    "`kluis archive run`. Restoring it needs the seal of the original cluster.\n"
    "The regions come from the backup, and this node must be in one that holds vaults.\n"
    "A backup below feature level 14 needs a configuration with the original regions and shards.\n"
    "The nodes may be different.\n"
    "Afterwards start this node. Then, for each other node, empty the data directory, run\n"
    "kluisd --join and start it. Run kluis cluster remove-node for each old id that will not "
    "return.\n"
    "\n"
    "The nodes of the old cluster must never run again. All changes made after the backup are "
    "lost.\n";

/* A vault found in its home group. The metadata group's name claims are rebuilt from these. */
struct claim {
    char name[KL_VAULT_NAME_MAX + 1];
    uint8_t id[KL_ID_LEN];
    uint16_t group;
    uint64_t move_epoch;
};

struct restore {
    const char *config_path;
    struct kl_restore_source source;
    bool check;
    bool replace_nodes, temporary;
    struct kl_config *config;
    struct kl_restore_file *file;
    const char *dir; /* The configured data_dir. */
    bool made;       /* The data directory did not exist before the restore. */
    struct kl_datadir data;
    uint64_t now_s; /* Unix seconds by this machine's clock. */
    uint16_t groups[KL_GROUPS_MAX];
    size_t groups_n;
    bool done[KL_GROUPS_MAX];
    struct kl_restore_warnings warnings;
    struct kl_restored_topology stored;
    struct kl_topology topology; /* From the backup or, if that has none, the configuration. */
    struct kl_restored_nodes nodes;
    struct claim *claims;
    size_t claims_n, claims_max;
    char err[ERR_LEN];
};

/* The state store of the group that is being restored. */
struct target {
    struct restore *r;
    uint16_t group;
    char dir[PATH_LEN + 32];
    struct kl_kv *kv; /* NULL with --check, which writes nothing. */
    struct kl_batch batch;
    uint64_t records, vaults;
    Kluis__Store__AppliedRecord *applied;
    uint32_t level;
};

static int fail(enum kl_exit code, const char *what)
{
    (void)fprintf(stderr, "kluisd restore: %s\n", what);
    return (int)code;
}

static enum kl_status say(struct restore *r, enum kl_status st, const char *what)
{
    (void)snprintf(r->err, sizeof r->err, "%s: %s", what,
                   st == KL_IO ? strerror(errno) : kl_status_info(st)->text);
    return st;
}

/* ---- records ---- */

static enum kl_status write_batch(struct target *t)
{
    enum kl_status st = kl_batch_status(&t->batch);

    if (t->kv != NULL && st == KL_OK && t->batch.count != 0) {
        st = kl_kv_write(t->kv, &t->batch, false);
    }
    kl_batch_clear(&t->batch);
    return st;
}

static void put(struct target *t, struct kl_bytes key, const ProtobufCMessage *record)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    uint8_t *p = NULL;
    enum kl_status st = kl_buf_grow(&packed, protobuf_c_message_get_packed_size(record) + 1, &p);

    if (st == KL_OK) {
        packed.len = protobuf_c_message_pack(record, p);
        kl_batch_put(&t->batch, key, kl_buf_bytes(&packed));
    } else if (t->batch.latched == KL_OK) {
        t->batch.latched = st;
    }
    kl_buf_wipe(&packed);
}

/*
 * Writes the applied-index record. It comes last because its contents depend on the group's feature
 * level. The backup omits remembered requests and the event feed, so their counters are reset and
 * earlier feed positions count as expired.
 */
static enum kl_status put_applied(struct target *t)
{
    const struct kl_key key = kl_key_applied();
    Kluis__Store__AppliedRecord *a = t->applied;

    if (a == NULL || t->level == 0) {
        return KL_CORRUPT;
    }
    a->index += gap;
    if (a->index < t->r->now_s * KL_RESTORED_INDEX_RATE) {
        a->index = t->r->now_s * KL_RESTORED_INDEX_RATE;
    }
    a->requests = a->events = a->events_due_ms = a->keep_ms = 0;
    a->events_gone = t->level >= KL_LEVEL_8 ? a->index : 0;
    put(t, kl_key_bytes(&key), &a->base);
    return KL_OK;
}

/* Marks the group as restored, which gives its deletions a day of grace (server/core/calendar.h).
 * `value` is the backup's ClockRecord, or is empty. */
static enum kl_status put_clock(struct target *t, struct kl_bytes value)
{
    const struct kl_key key = kl_key_clock();
    Kluis__Store__ClockRecord *clock =
        kluis__store__clock_record__unpack(&kl_pb_allocator, value.len, value.ptr);

    if (clock == NULL) {
        return KL_CORRUPT;
    }
    clock->restored_ms = (t->r->now_s + 1) * 1000;
    put(t, kl_key_bytes(&key), &clock->base);
    kl_pb_wipe_free(&clock->base, &kl_pb_allocator);
    return KL_OK;
}

/* Writes the group record. From feature level 4 on, versions are stored in separate tables, which
 * must be set up before the first version is written. */
static enum kl_status put_group(struct target *t, struct kl_bytes key, struct kl_bytes value)
{
    Kluis__Store__GroupRecord *g =
        kluis__store__group_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    enum kl_status st = g == NULL ? KL_CORRUPT : KL_OK;

    t->level = st == KL_OK ? kl_level_said(g->level) : 0;
    if (t->level > KL_LEVEL_NEWEST) {
        (void)snprintf(t->r->err, sizeof t->r->err,
                       "the backup has feature level %u, but this release supports only up to %d; "
                       "use the release that made the backup, or a later one",
                       (unsigned)t->level, KL_LEVEL_NEWEST);
        st = KL_UNIMPLEMENTED;
    }
    if (st == KL_OK && t->level >= KL_LEVEL_18) {
        /* Two restores of one backup can start at the same index, but need different identities. */
        st = kl_real_entropy.fill(kl_real_entropy.ctx, (uint8_t *)&g->history_id,
                                  sizeof g->history_id);
        put(t, key, &g->base);
    } else {
        kl_batch_put(&t->batch, key, value);
    }
    st = st == KL_OK ? write_batch(t) : st;
    if (st == KL_OK && t->kv != NULL && t->level >= KL_LEVEL_4) {
        st = kl_kv_separate(t->kv);
    }
    kl_pb_wipe_free((ProtobufCMessage *)g, &kl_pb_allocator);
    return st;
}

static enum kl_status keep_claim(struct target *t, struct kl_bytes value)
{
    struct restore *r = t->r;
    Kluis__Store__VaultRecord *v =
        kluis__store__vault_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    enum kl_status st = v == NULL || kl_vault_name_check(v->name, NULL) != KL_OK ||
                                kl_vault_claim_id(v).len != KL_ID_LEN
                            ? KL_CORRUPT
                            : KL_OK;

    if (st == KL_OK && r->claims_n == r->claims_max) {
        const size_t max = r->claims_max == 0 ? 256 : 2 * r->claims_max;
        struct claim *more = kl_realloc(r->claims, max * sizeof *more);

        st = more == NULL ? KL_NO_MEMORY : KL_OK;
        r->claims = more == NULL ? r->claims : more;
        r->claims_max = more == NULL ? r->claims_max : max;
    }
    if (st == KL_OK) {
        struct claim *c = &r->claims[r->claims_n++];

        (void)snprintf(c->name, sizeof c->name, "%s", v->name);
        memcpy(c->id, kl_vault_claim_id(v).ptr, KL_ID_LEN);
        c->group = t->group;
        c->move_epoch = 0;
        t->vaults++;
    }
    kl_pb_wipe_free((ProtobufCMessage *)v, &kl_pb_allocator);
    return st;
}

/* ---- the metadata group ---- */

static void put_node(void *target, const Kluis__Store__NodeRecord *record)
{
    const struct kl_key key = kl_key_node(record->node_id);

    put(target, kl_key_bytes(&key), &record->base);
}

/* Rebuilds the vault name claims from the vaults that were restored. The backed-up claims may not
 * match them, because the groups were backed up at different moments. */
static void put_claims(struct target *t)
{
    for (size_t i = 0; i < t->r->claims_n; i++) {
        struct claim *from = &t->r->claims[i];
        const struct kl_key key = kl_key_claim(from->name);
        Kluis__Store__ClaimRecord claim = KLUIS__STORE__CLAIM_RECORD__INIT;

        claim.name = from->name;
        claim.vault_id = (ProtobufCBinaryData){KL_ID_LEN, from->id};
        claim.state = KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED;
        claim.group = from->group;
        claim.move_epoch = from->move_epoch;
        put(t, kl_key_bytes(&key), &claim.base);
        if (t->batch.ops.len > BATCH_BYTES && t->batch.latched == KL_OK) {
            t->batch.latched = write_batch(t);
        }
    }
}

static int by_id(const void *a, const void *b)
{
    return memcmp(((const struct claim *)a)->id, ((const struct claim *)b)->id, KL_ID_LEN);
}

/* After kluisd recover, both groups of a move can hold the vault. Points all claims of the vault at
 * the group that served it, if that group has a copy. `found` is any one of these claims. */
static void keep_home(struct restore *r, struct claim *found, const Kluis__Store__ClaimRecord *old)
{
    struct claim *first = found;
    struct claim *end;
    bool has_copy = false;

    while (first != r->claims && by_id(first - 1, found) == 0) {
        first--;
    }
    for (end = first; end != r->claims + r->claims_n && by_id(end, found) == 0; end++) {
        has_copy = has_copy || end->group == old->group;
    }
    for (struct claim *c = first; c != end; c++) {
        c->group = has_copy ? (uint16_t)old->group : c->group;
        c->move_epoch = old->move_epoch;
    }
}

/* Takes from a backed-up claim what the vault's own record lacks. r->claims is sorted by id. */
static enum kl_status take_claim(struct restore *r, struct kl_bytes value)
{
    Kluis__Store__ClaimRecord *old =
        kluis__store__claim_record__unpack(&kl_pb_allocator, value.len, value.ptr);
    struct claim wanted = {.group = 0};
    struct claim *found = NULL;

    if (old == NULL) {
        return KL_CORRUPT;
    }
    if (old->vault_id.len == KL_ID_LEN && r->claims_n != 0) {
        memcpy(wanted.id, old->vault_id.data, KL_ID_LEN);
        found = bsearch(&wanted, r->claims, r->claims_n, sizeof wanted, by_id);
    }
    if (found != NULL) {
        keep_home(r, found, old);
    } else if (old->move_epoch != 0) {
        kl_restore_warn_of_missing_vault(old->name);
    }
    kl_pb_wipe_free(&old->base, &kl_pb_allocator);
    return KL_OK;
}

/* Writes the topology or the moves of the metadata group. */
static enum kl_status put_adapted(struct target *t, struct kl_bytes key, struct kl_bytes value)
{
    const ProtobufCMessage *record = key.ptr[0] == 'T'
                                         ? kl_restored_take_topology(&t->r->stored, value)
                                         : kl_restored_take_moves(&t->r->stored, value);

    if (record == NULL) {
        return KL_CORRUPT;
    }
    put(t, key, record);
    return KL_OK;
}

static enum kl_status put_record(struct target *t, struct kl_bytes key, struct kl_bytes value)
{
    Kluis__Store__NodeRecord *node;
    enum kl_status st = KL_OK;

    switch (key.len == 0 ? 0 : key.ptr[0]) {
    case 0:
        return KL_CORRUPT;
    case 'a':
        t->applied = kluis__store__applied_record__unpack(&kl_pb_allocator, value.len, value.ptr);
        return t->applied == NULL ? KL_CORRUPT : KL_OK;
    case 'C':
        return put_clock(t, value);
    case 'i':
        return put_group(t, key, value);
    case 'c':
        return KL_OK; /* Skip the old claims; put_claims() rebuilds them. */
    case 'd':
        return take_claim(t->r, value);
    case 'M':
    case 'T':
        if (t->group == 0) {
            return put_adapted(t, key, value);
        }
        break;
    case 'n':
        node = kluis__store__node_record__unpack(&kl_pb_allocator, value.len, value.ptr);
        st = node == NULL
                 ? KL_CORRUPT
                 : kl_restored_take_node(&t->r->nodes, t, node, t->r->err, sizeof t->r->err);
        kl_pb_wipe_free((ProtobufCMessage *)node, &kl_pb_allocator);
        return st;
    case 'v':
        st = keep_claim(t, value);
        break;
    default:
        break;
    }
    kl_batch_put(&t->batch, key, value);
    return st;
}

/* ---- groups ---- */

/* A temporary node makes token keys of its own, so that the real cluster refuses its tokens. */
static bool is_token_key(struct kl_bytes key)
{
    const struct kl_key signing = kl_key_item(kl_metadata_id(), KL_ITEM_KEY, "sign/");
    const struct kl_key tickets = kl_key_item(kl_metadata_id(), KL_ITEM_KEY, "tickets");

    /* A name in a key ends with a zero byte. */
    return kl_bytes_eq(key, kl_key_bytes(&tickets)) ||
           (key.len > signing.len && memcmp(key.ptr, signing.bytes, signing.len - 1) == 0);
}

static enum kl_status read_records(struct target *t)
{
    struct restore *r = t->r;
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_status st = KL_OK;

    while (st == KL_OK) {
        st = kl_restore_file_record(r->file, &key, &value, r->err, sizeof r->err);
        if (st != KL_OK) {
            break;
        }
        if (kl_backup_leaves_out(key) || (r->temporary && is_token_key(key)) ||
            !kl_restore_warnings_note(&r->warnings, key, value)) {
            continue;
        }
        t->records++;
        st = put_record(t, key, value);
        if (st == KL_OK && t->batch.ops.len > BATCH_BYTES) {
            st = write_batch(t);
        }
        if (st != KL_OK && r->err[0] == '\0') {
            (void)say(r, st, t->dir);
        }
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Checks the topology of the backup, if it has one, against the header and the configuration. */
static enum kl_status check_topology(struct restore *r)
{
    if (!kl_restored_matches(&r->stored, kl_restore_file_fence(r->file))) {
        return say(r, KL_BLOB_TAMPERED, r->source.from);
    }
    if (r->stored.record != NULL &&
        kl_topology_from_record(r->stored.record, &r->topology) != KL_OK) {
        return say(r, KL_CORRUPT, r->source.from);
    }
    return kl_restored_check_nodes(&r->stored, r->config, r->nodes.has_record, r->err,
                                   sizeof r->err);
}

/* Writes DATA_DIR/cluster, so that the first start does not compare the groups with the regions of
 * the configuration. */
static enum kl_status describe_cluster(struct target *t)
{
    struct kl_kv_view store = {t->kv, NULL};
    const struct kl_view view = kl_kv_view(&store);
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    char settings[KL_CONFIG_SHARED_LEN];
    enum kl_status st;

    kl_config_shared(t->r->config, false, settings);
    st = kl_introduction_pack(&view, settings, NULL, 0, &packed);
    st = st == KL_OK ? kl_cluster_file_write(t->r->dir, kl_buf_bytes(&packed)) : st;
    kl_buf_wipe(&packed);
    return st;
}

static enum kl_status write_group(struct target *t)
{
    struct restore *r = t->r;
    char state[PATH_LEN + 64];
    enum kl_status st = KL_OK;

    if (!r->check) {
        st = kl_datadir_group(r->dir, t->group, t->dir, sizeof t->dir);
        (void)snprintf(state, sizeof state, "%s/state", t->dir);
        st = st == KL_OK ? kl_kv_leveldb_open(state, CACHE_BYTES, &t->kv, r->err, sizeof r->err)
                         : say(r, st, r->dir);
    }
    if (t->group == 0 && r->claims_n != 0) {
        qsort(r->claims, r->claims_n, sizeof *r->claims, by_id);
    }
    st = st == KL_OK ? put_clock(t, kl_bytes_of(NULL, 0)) : st;
    st = st == KL_OK ? read_records(t) : st;
    if (st == KL_OK && t->group == 0) {
        kl_restored_add_nodes(&r->nodes, t);
        st = check_topology(r);
        put_claims(t);
    }
    if (st == KL_OK) {
        st = put_applied(t);
        st = st == KL_OK ? write_batch(t) : st;
        if (st == KL_OK && t->kv != NULL && t->level >= KL_LEVEL_15) {
            st =
                kl_restore_wake_authorities(t->kv, kl_calendar_at(t->applied, t->applied->time_ms));
        }
        st = st == KL_OK && t->kv != NULL ? kl_kv_flush(t->kv) : st;
        st = st == KL_OK && t->kv != NULL && r->stored.record != NULL ? describe_cluster(t) : st;
        st = st == KL_OK ? st : say(r, st, r->check ? r->source.from : t->dir);
    }
    kl_kv_close(t->kv);
    kl_pb_wipe_free((ProtobufCMessage *)t->applied, &kl_pb_allocator);
    return st;
}

static const char *time_text(uint64_t ms, char out[32])
{
    return kl_datetime_format(ms / 1000, out) ? out : "?";
}

static enum kl_status next_group(struct restore *r)
{
    struct target t = {.r = r};
    const struct kl_archive_head *head = NULL;
    char when[32];
    bool known = false;
    uint64_t index;
    enum kl_status st = kl_restore_file_group(r->file, &t.group, &head, r->err, sizeof r->err);

    if (st != KL_OK) {
        return st;
    }
    /* Each group appears once, and the metadata group last because it needs all vault names. */
    if (r->done[t.group] || r->done[0]) {
        return say(r, KL_BLOB_TAMPERED, r->source.from);
    }
    for (size_t i = 0; i < r->groups_n; i++) {
        known = known || r->groups[i] == t.group;
    }
    if (!known && kl_restore_file_fence(r->file).len != 0) {
        return say(r, KL_BLOB_TAMPERED, r->source.from);
    }
    if (!known) {
        (void)snprintf(
            r->err, sizeof r->err,
            "%s: the backup has group %u, but the configuration does not; configure the same "
            "regions, in the same order and with the same shards, as the original cluster",
            r->source.from, (unsigned)t.group);
        return KL_INVALID_ARGUMENT;
    }
    (void)time_text(head->time_ms, when);
    index = head->index;
    r->warnings.head = *head;
    kl_batch_init(&t.batch, 4 * BATCH_BYTES + KL_RECORD_MAX);
    st = write_group(&t);
    kl_batch_done(&t.batch);
    if (st == KL_OK) {
        r->done[t.group] = true;
        (void)printf("group %u: %llu records, %llu vaults, as of log entry %llu, %s\n",
                     (unsigned)t.group, (unsigned long long)t.records,
                     (unsigned long long)(t.group == 0 ? r->claims_n : t.vaults),
                     (unsigned long long)index, when);
        (void)fflush(stdout);
    }
    return st;
}

static enum kl_status read_all(struct restore *r)
{
    enum kl_status st = KL_OK;

    while (st == KL_OK) {
        st = next_group(r);
    }
    for (size_t i = 0; st == KL_NOT_FOUND && i < r->groups_n; i++) {
        if (!r->done[r->groups[i]]) {
            (void)snprintf(r->err, sizeof r->err,
                           "%s: group %u is missing: the backup is truncated%s", r->source.from,
                           (unsigned)r->groups[i],
                           kl_restore_file_fence(r->file).len != 0
                               ? ""
                               : ", or the configuration has more regions or shards than the "
                                 "original cluster");
            st = KL_BLOB_TRUNCATED;
        }
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* Creates each group's Raft log, starting from the restored state with this node as the only
 * voter. */
static enum kl_status begin_logs(struct restore *r)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < r->groups_n; i++) {
        char dir[PATH_LEN + 32];
        char log[PATH_LEN + 64];

        (void)snprintf(dir, sizeof dir, "%s/g%u", r->dir, (unsigned)r->groups[i]);
        (void)snprintf(log, sizeof log, "%s/log", dir);
        st = mkdir(log, 0700) == 0
                 ? kl_offline_take_over(dir, kl_config_self(r->config)->id, TERM, r->nodes.address,
                                        kl_bytes_of(NULL, 0), r->err, sizeof r->err)
                 : say(r, KL_IO, log);
        if (st == KL_OK && !kl_topology_wants(&r->topology, r->groups[i],
                                              kl_config_self(r->config)->region, false)) {
            st = kl_datadir_note_guest(r->dir, r->groups[i]);
            st = st == KL_OK ? st : say(r, st, dir);
        }
    }
    return st;
}

/* Lists the groups that the file must hold. */
static enum kl_status expect_groups(struct restore *r)
{
    const struct kl_bytes fence = kl_restore_file_fence(r->file);

    kl_config_topology(r->config, &r->topology);
    r->groups_n = fence.len == 0 ? kl_topology_all_groups(&r->topology, r->groups)
                                 : kl_backup_fence_groups(fence, r->groups);
    return r->groups_n != 0 ? KL_OK : say(r, KL_BLOB_TAMPERED, r->source.from);
}

static enum kl_status run(struct restore *r)
{
    enum kl_status st =
        kl_restore_source_open(&r->source, r->config, &r->file, r->err, sizeof r->err);

    r->now_s = kl_real_clock.wall_ms(kl_real_clock.ctx) / 1000;
    r->nodes = (struct kl_restored_nodes){.config = r->config,
                                          .replace = r->replace_nodes,
                                          .now_s = r->now_s,
                                          .uuid = r->data.uuid,
                                          .put = put_node};
    st = st == KL_OK ? expect_groups(r) : st;
    r->dir = r->config->data_dir;
    r->made = access(r->dir, F_OK) != 0;
    if (st == KL_OK && !r->check) {
        st = kl_datadir_fill(r->dir, r->config->cluster, kl_config_self(r->config)->id, r->groups,
                             r->groups_n, &kl_real_entropy, &r->data, r->err, sizeof r->err);
    }
    st = st == KL_OK ? read_all(r) : st;
    if (r->check) {
        return st;
    }
    st = st == KL_OK ? begin_logs(r) : st;
    if (st == KL_OK && r->temporary && kl_temporary_mark(r->dir) != KL_OK) {
        st = say(r, KL_IO, r->dir);
    }
    st = st == KL_OK ? kl_datadir_filled(r->dir, r->err, sizeof r->err) : st;
    if (st != KL_OK && r->data.lock_fd >= 0) {
        kl_datadir_unfill(r->dir);
    }
    if (st != KL_OK && r->made) {
        (void)rmdir(r->dir); /* This has no effect unless the directory is empty. */
    }
    return st;
}

static void audit(struct restore *r)
{
    /* A file of kluisd --make-cluster holds the choice that was made when it was written. */
    const char *choice = r->source.withdrawals != NULL  ? r->source.withdrawals
                         : r->warnings.settings != NULL ? r->warnings.settings->withdrawals
                                                        : "";
    char subject[PATH_LEN];

    (void)snprintf(subject, sizeof subject, "%s%s%s%s",
                   choice[0] == '\0' ? "" : "withdrawals=", choice, choice[0] == '\0' ? "" : " ",
                   r->source.from);
    if (kl_node_audit_offline(r->config, "kluisd/Restore", subject, KL_OK, r->err, sizeof r->err) !=
        KL_OK) {
        (void)fprintf(stderr,
                      "kluisd restore: the restore is done, but it could not be recorded in the "
                      "audit log: %s\n",
                      r->err);
    }
}

/* ---- arguments ---- */

enum {
    OPT_CONFIG = 256,
    OPT_FROM,
    OPT_TO,
    OPT_CLUSTER,
    OPT_PER_GROUP,
    OPT_WITHDRAWALS,
    OPT_CHECK,
    OPT_REPLACE_NODES,
    OPT_TEMPORARY,
    OPT_HELP
};
static const struct option options[] = {
    {"config", required_argument, NULL, OPT_CONFIG},
    {"from", required_argument, NULL, OPT_FROM},
    {"to", required_argument, NULL, OPT_TO},
    {"cluster", required_argument, NULL, OPT_CLUSTER},
    {"newest-per-group", no_argument, NULL, OPT_PER_GROUP},
    {"withdrawals", required_argument, NULL, OPT_WITHDRAWALS},
    {"check", no_argument, NULL, OPT_CHECK},
    {"replace-nodes", no_argument, NULL, OPT_REPLACE_NODES},
    {"temporary", no_argument, NULL, OPT_TEMPORARY},
    {"help", no_argument, NULL, OPT_HELP},
    {NULL, 0, NULL, 0},
};

/* Parses the options. Returns -1 to continue, or the exit code. */
static int take_options(struct restore *r, int argc, char **argv)
{
    int id;

    while ((id = kl_next_option(argc, argv, options, 0)) != -1) {
        switch (id) {
        case OPT_CONFIG:
            r->config_path = optarg;
            break;
        case OPT_FROM:
            r->source.from = optarg;
            break;
        case OPT_TO:
            r->source.to = optarg;
            break;
        case OPT_CLUSTER:
            r->source.cluster = optarg;
            break;
        case OPT_PER_GROUP:
            r->source.newest_per_group = true;
            break;
        case OPT_WITHDRAWALS:
            r->source.withdrawals = optarg;
            break;
        case OPT_CHECK:
            r->check = r->source.check_only = r->source.show_digests = true;
            break;
        case OPT_REPLACE_NODES:
            r->replace_nodes = r->warnings.expects_new_operator = true;
            break;
        case OPT_TEMPORARY:
            r->replace_nodes = r->temporary = true;
            break;
        case OPT_HELP:
            (void)fputs(usage, stdout);
            return KL_EXIT_OK;
        default:
            (void)fprintf(stderr, "Try 'kluisd restore --help'.\n");
            return KL_EXIT_USAGE;
        }
    }
    if (optind < argc || r->config_path == NULL || r->source.from == NULL) {
        return fail(
            KL_EXIT_USAGE,
            "--config FILE and --from BACKUP are required, and positional arguments are not "
            "allowed\n"
            "Try 'kluisd restore --help'.");
    }
    return -1;
}

static int exit_of(const struct restore *r, enum kl_status st)
{
    if (st == KL_IO && r->file == NULL) {
        return KL_EXIT_CONFIG; /* The backup file or the seal could not be read. */
    }
    switch (st) {
    case KL_ALREADY_EXISTS:
    case KL_EXHAUSTED:
        return KL_EXIT_DATA_DIR;
    case KL_CRYPTO:
    case KL_FORBIDDEN:
        return KL_EXIT_CONFIG;
    case KL_INVALID_ARGUMENT:
    case KL_NOT_ALLOWED:
    case KL_UNIMPLEMENTED:
        return KL_EXIT_REFUSED;
    case KL_IO:
    case KL_NO_SPACE:
        return KL_EXIT_FATAL;
    case KL_NO_MEMORY:
        return KL_EXIT_INTERNAL;
    default:
        return KL_EXIT_CORRUPT; /* The backup is damaged. */
    }
}

static int restore(struct restore *r)
{
    enum kl_status st = r->temporary ? kl_temporary_check(r->config, r->err, sizeof r->err) : KL_OK;

    st = st == KL_OK ? run(r) : st;
    kl_datadir_close(&r->data);
    if (st != KL_OK) {
        return fail((enum kl_exit)exit_of(r, st), r->err);
    }
    if (r->temporary && !r->check) {
        audit(r);
        (void)printf("\ndone: restored a temporary node into %s\n", r->dir);
        return KL_EXIT_OK;
    }
    kl_restore_warnings_print(&r->warnings, r->config, r->check);
    if (r->check) {
        (void)printf("the backup is intact; nothing has been changed\n");
        return KL_EXIT_OK;
    }
    audit(r);
    (void)printf(
        "\n"
        "done: restored into %s\n"
        "  next: start this node; for each other node, empty the data directory, run\n"
        "        kluisd --join and start it (kluis-install-node does these steps)\n"
        "  run kluis cluster remove-node for each old node that stays listed and will not return\n"
        "  the nodes of the old cluster must never run again\n"
        "  deleted vaults and objects stay recoverable for at least one more day\n",
        r->config->data_dir);
    return KL_EXIT_OK;
}

int kl_restore_main(int argc, char **argv)
{
    struct restore *r = kl_calloc(1, sizeof *r);
    int code;

    if (r == NULL) {
        return fail(KL_EXIT_INTERNAL, "out of memory");
    }
    r->data.lock_fd = -1;
    r->source.cluster_option = "--cluster";
    code = take_options(r, argc, argv);
    if (code < 0 && !r->check && kl_system_check(r->err, sizeof r->err) != KL_OK) {
        code = fail(KL_EXIT_CONFIG, r->err);
    }
    if (code < 0) {
        r->config = kl_calloc(1, sizeof *r->config);
        code =
            r->config == NULL ? fail(KL_EXIT_INTERNAL, "out of memory")
            : kl_config_load(r->config_path, r->config, r->err, sizeof r->err) != KL_OK
                ? fail(KL_EXIT_CONFIG, r->err)
            : kl_config_self(r->config)->witness
                ? fail(KL_EXIT_REFUSED, "this node is a witness and cannot serve vaults; run "
                                        "the restore on another node")
            : kl_config_joins(r->config) && !r->check
                ? fail(KL_EXIT_REFUSED, "a restore creates a new cluster, but the key join names "
                                        "an existing one; delete that key, and complete [cluster]")
            : !r->check && !kl_start_as_owner(r->config, r->err, sizeof r->err)
                ? fail(KL_EXIT_DATA_DIR, r->err)
                : restore(r);
    }
    kl_restore_file_close(r->file);
    kl_restored_done(&r->stored);
    kl_restore_warnings_done(&r->warnings);
    kl_free(r->claims);
    kl_free(r->config);
    kl_free(r);
    return code;
}
