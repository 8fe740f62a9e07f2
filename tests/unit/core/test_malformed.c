/* Tests that malformed ids, kinds and names in commands and records never reach an assertion. */
#include "server/core/level.h"
#include "server/core/records/wrapped.h"
#include "tests/unit/core/world.h"

enum { V = 2 };

static void open_world(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
}

/* VaultCreate has always accepted any claim_id, so the purge must cope with it on every replica. */
TEST(malformed, claim_id_of_a_purged_vault)
{
    struct world w;
    Kluis__Log__Command *create;

    open_world(&w);
    create = vault_create("vault", V);
    create->vault_create->vault->claim_id = pb_text("short");
    CHECK_EQ(world_apply(&w, create), KL_OK);
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_purge("vault")), KL_OK);
    CHECK_EQ(world_count(&w, 'x'), 1);
    CHECK_EQ(world_apply(&w, outbox_done(V)), KL_OK);
    CHECK_EQ(world_count(&w, 'x'), 0);
    world_done(&w);
}

/* Checks that the command fails with a fault and writes nothing if the store holds this record. */
static void check_corrupt(struct kl_key key, const ProtobufCMessage *record,
                          const Kluis__Log__Command *cmd)
{
    struct world w;
    struct kl_batch batch;
    size_t len;
    uint8_t *packed = packed_of(record, &len);

    open_world(&w);
    CHECK_EQ(world_apply(&w, vault_create("vault", V)), KL_OK);
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of(packed, len));
    CHECK_OK(kl_kv_write(w.kv, &batch, false));
    kl_batch_clear(&batch);
    world_add(&w, cmd);
    CHECK_OK(kl_entry_end(&w.entry));
    CHECK_STATUS(kl_core_apply(w.index + 1, kl_buf_bytes(&w.entry), &w.view, &batch, &w.results),
                 KL_CORRUPT);
    CHECK_EQ(batch.count, 0);
    kl_batch_done(&batch);
    kl_free(packed);
    world_done(&w);
}

TEST(malformed, name_in_a_record)
{
    Kluis__Store__RekeyRecord rekey = KLUIS__STORE__REKEY_RECORD__INIT;
    Kluis__Log__Rewrap op = KLUIS__LOG__REWRAP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    char name[2 * KL_KEY_MAX] = "";

    memset(name, 'a', sizeof name - 1);
    rekey.vault = name;
    op.vault_id = pb_id(V);
    cmd.op_case = KLUIS__LOG__COMMAND__OP_REWRAP;
    cmd.rewrap = &op;
    check_corrupt(kl_key_rekey(id_of(V)), &rekey.base, &cmd);
}

TEST(malformed, kind_in_a_record)
{
    Kluis__Store__DueRecord backfill = KLUIS__STORE__DUE_RECORD__INIT;
    Kluis__Store__DueRecord *items[] = {&backfill};
    Kluis__Log__ExpiryDue op = KLUIS__LOG__EXPIRY_DUE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    uint64_t due_ms = 1;

    backfill.vault = (char *)(uintptr_t) "vault";
    backfill.kind = 1000;
    op.items = items;
    op.due_ms = &due_ms;
    op.n_items = op.n_due_ms = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_EXPIRY_DUE;
    cmd.expiry_due = &op;
    check_corrupt(kl_key_expiring(due_ms, kl_metadata_id(), KL_KIND_VAULT, ""), &backfill.base,
                  &cmd);
}

TEST(malformed, cursor_of_a_move)
{
    static uint8_t long_key[2 * KL_KEY_MAX];
    Kluis__Log__MoveCursor stored = KLUIS__LOG__MOVE_CURSOR__INIT;
    Kluis__Log__MoveCursor next = KLUIS__LOG__MOVE_CURSOR__INIT;
    Kluis__Log__MoveState move = KLUIS__LOG__MOVE_STATE__INIT;
    Kluis__Log__MoveState *moves[] = {&move};
    Kluis__Log__MoveTable table = KLUIS__LOG__MOVE_TABLE__INIT;
    Kluis__Log__MoveBatch batch = KLUIS__LOG__MOVE_BATCH__INIT;
    Kluis__Log__MoveStep op = KLUIS__LOG__MOVE_STEP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;

    stored.scan_done = true;
    stored.compared = (ProtobufCBinaryData){sizeof long_key, long_key};
    move.vault = op.vault = (char *)(uintptr_t) "arriving";
    move.epoch = op.epoch = 1;
    move.vault_id = move.claim_id = pb_id(V + 1);
    move.phase = KLUIS__LOG__MOVE_STATE__PHASE__STAGING;
    move.cursor = &stored;
    table.moves = moves;
    table.n_moves = 1;
    batch.cursor = &next;
    batch.compare = true;
    op.action = KLUIS__LOG__MOVE_STEP__ACTION__PUT;
    op.batch = &batch;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = &op;
    check_corrupt(kl_key_moves(), &table.base, &cmd);
}

TEST(malformed, finished_move_that_is_fenced)
{
    Kluis__Log__MoveState move = KLUIS__LOG__MOVE_STATE__INIT;
    Kluis__Log__CopyStep op = KLUIS__LOG__COPY_STEP__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;

    move.vault = op.vault = (char *)(uintptr_t) "departed";
    move.epoch = op.epoch = 1;
    move.vault_id = move.claim_id = op.claim_id = pb_id(V + 1);
    move.phase = KLUIS__LOG__MOVE_STATE__PHASE__MOVED;
    move.fenced = true;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    cmd.copy_step = &op;
    op.action = KLUIS__LOG__COPY_STEP__ACTION__OUTRANK;
    check_corrupt(kl_key_move(move.vault), &move.base, &cmd);
    op.action = KLUIS__LOG__COPY_STEP__ACTION__DISCARD;
    check_corrupt(kl_key_move(move.vault), &move.base, &cmd);
}

TEST(malformed, id_in_a_query)
{
    struct world w;
    Kluis__Store__RekeyRecord *rekey = NULL;

    open_world(&w);
    CHECK_STATUS(kl_core_rekey(&w.view, kl_bytes_str("short"), &rekey), KL_CORRUPT);
    world_done(&w);
}
