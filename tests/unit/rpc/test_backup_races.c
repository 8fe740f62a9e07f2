/* Tests backups and their revocations against moves, late requests and altered cursors. */
#include "server/core/move/move.h"
#include "server/core/moves.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/parts.h"
#include "tests/unit/rpc/fixtures/people.h"

enum { EPOCH = 7 };

static void store(struct fix *f, size_t group, struct kl_key key, const ProtobufCMessage *record)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct kl_batch batch;

    CHECK_OK(kl_pb_pack(record, &packed));
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_buf_bytes(&packed));
    CHECK_OK(kl_kv_write(fake_store_kv(f->stores[group]), &batch, false));
    kl_batch_done(&batch);
    kl_buf_wipe(&packed);
}

/* Returns a fixture whose vault group has just become the home of a moved vault. */
static struct fix *after_a_switch(void)
{
    Kluis__Log__MoveState state = KLUIS__LOG__MOVE_STATE__INIT;
    struct fix *f = people_new();

    state.vault = TEXT("moved");
    state.epoch = EPOCH;
    state.phase = KL_MOVE_PHASE(ACTIVE);
    state.switch_ms = kl_clock_wall_ms(&f->clock);
    store(f, 1, kl_key_move("moved"), &state.base);
    return f;
}

/* Sets what the metadata group knows of that move. */
static void record_move(struct fix *f, Kluis__Store__MoveRecord__Phase phase)
{
    Kluis__Store__MovesRecord moves = KLUIS__STORE__MOVES_RECORD__INIT;
    Kluis__Store__MoveRecord move = KLUIS__STORE__MOVE_RECORD__INIT;
    Kluis__Store__MoveRecord *list[] = {&move};

    move.epoch = moves.last_epoch = EPOCH;
    move.phase = phase;
    moves.moves = list;
    moves.n_moves = 1;
    store(f, 0, kl_key_family('M'), &moves.base);
}

/* Begins the vault group's part of a cluster backup. A refusal must leave no state pinned. */
static void check_begin(struct fix *f, enum kl_status want)
{
    Kluis__V1__ClusterBackupBeginRequest req = KLUIS__V1__CLUSTER_BACKUP_BEGIN_REQUEST__INIT;
    uint8_t id[KL_ID_LEN] = {1};

    req.group = 1;
    req.id = (ProtobufCBinaryData){sizeof id, id};
    check_call(f, "/kluis.v1.Cluster/BackupBegin", &req.base, want, want == KL_OK ? NULL : "group",
               NULL);
    CHECK_EQ(kl_group_pins(fake_store_group(f->stores[1], 1)), want == KL_OK);
}

/* Otherwise the backup could hold the vault in both groups, or in neither. */
TEST(backup_races, a_switch_must_be_recorded_first)
{
    struct fix *f = after_a_switch();

    record_move(f, KL_MOVE_IS(COPYING));
    check_begin(f, KL_UNAVAILABLE);
    record_move(f, KL_MOVE_IS(CANCELLING));
    check_begin(f, KL_UNAVAILABLE);
    record_move(f, KL_MOVE_IS(CLEANING));
    check_begin(f, KL_OK);
    fix_free(f);
}

TEST(backup_races, an_unknown_move_only_delays_backups)
{
    struct fix *f = after_a_switch();

    check_begin(f, KL_UNAVAILABLE);
    atomic_store(&f->wall_ahead_ms, KL_DAY_MS / 24);
    check_begin(f, KL_OK);
    fix_free(f);
}

/* Revokes the backups of one secret up to time_ms, and returns the time that is then stored. */
static uint64_t revoke_until(struct fix *f, uint64_t time_ms)
{
    const Kluis__V1__RevocationListRequest list = KLUIS__V1__REVOCATION_LIST_REQUEST__INIT;
    Kluis__V1__RevokeBackupsRequest req = KLUIS__V1__REVOKE_BACKUPS_REQUEST__INIT;
    Kluis__Item__Revocation revocation = KLUIS__ITEM__REVOCATION__INIT;
    const struct ask ask = {
        .method = "/kluis.v1.Internal/RevokeBackups", .request = &req.base, .from_node = 1};
    const Kluis__V1__RevocationListResponse *r;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct answer a;

    revocation.subscription = TEXT(f->nodes[0].view.default_subscription);
    revocation.vault = TEXT("vault");
    revocation.kind = KL_KIND_SECRET;
    revocation.name = TEXT("db");
    revocation.revoked_ms = time_ms;
    CHECK_OK(kl_pb_pack(&revocation.base, &packed));
    req.id = TEXT("01234567-89ab-cdef-0123-456789abcdef");
    req.revocation = kl_pb_data(kl_buf_bytes(&packed));
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    answer_free(&a);
    kl_buf_wipe(&packed);
    a = call(f, "/kluis.v1.Backups/ListRevocations", &list.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->n_revocations, 1);
    time_ms = r->revocations[0]->revoked_ms;
    answer_free(&a);
    return time_ms;
}

TEST(backup_races, a_late_request_does_not_shorten_a_revocation)
{
    struct fix *f = people_new();
    const uint64_t now_ms = kl_clock_wall_ms(&f->clock);

    atomic_store(&f->wall_stands_ms, now_ms);
    CHECK_EQ(revoke_until(f, now_ms - 1), now_ms - 1);
    CHECK_EQ(revoke_until(f, now_ms), now_ms);
    CHECK_EQ(revoke_until(f, now_ms - 1), now_ms);
    fix_free(f);
}

TEST(backup_races, a_cursor_fits_only_its_own_backup)
{
    Kluis__V1__BackupBeginRequest begin = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__BackupReadRequest read = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    const char *const method = "/kluis.v1.Backups/Read";
    const Kluis__V1__BackupBeginResponse *begun[2];
    struct fix *f = people_new();
    struct answer a[2];

    for (size_t i = 0; i < 2; i++) {
        begin.vault = TEXT(i == 0 ? "own" : "other");
        make_vault(f, begin.vault, false);
        a[i] = call(f, "/kluis.v1.Backups/Begin", &begin.base);
        CHECK_OK(a[i].st);
        begun[i] = (const void *)a[i].response;
    }
    read.vault = TEXT("own");
    read.head = begun[0]->head;
    read.cursor = begun[1]->cursor;
    check_call(f, method, &read.base, KL_BLOB_TAMPERED, "cursor", NULL);
    read.cursor = (ProtobufCBinaryData){1, begun[0]->cursor.data};
    check_call(f, method, &read.base, KL_BLOB_TAMPERED, "cursor", NULL);
    read.cursor = begun[0]->cursor;
    CHECK_OK(call_status(f, method, &read.base));
    answer_free(&a[0]);
    answer_free(&a[1]);
    fix_free(f);
}
