/* Tests the part-by-part restore of a whole vault, and the pinned states that backups read. */
#include "tests/unit/core/world.h"

#include "server/core/level.h"
#include "server/core/query/query.h"

enum { V = 2, STAGED = 50, OTHER = 60, O = 20, SOURCE = 70, TAG = 80 };

static void fixture(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    CHECK_EQ(world_apply(w, vault_create("vault", V)), KL_OK);
}

/* One backup part with a live secret, a deleted secret and an access policy, and the storage for
 * them. */
struct part {
    Kluis__Log__Command command;
    Kluis__Log__VaultStage op;
    Kluis__Log__VaultStage__Object objects[2], *object_ptrs[2];
    Kluis__Log__VaultStage__Version versions[2], *version_ptrs[2];
    Kluis__Store__ObjectRecord records[2];
    Kluis__Store__Attributes current;
    Kluis__Store__ItemRecord item, *item_ptr;
    char names[2][16];
};

static void part_init(struct part *p, unsigned staged, uint64_t number, bool last)
{
    *p = (struct part){.command = KLUIS__LOG__COMMAND__INIT,
                       .op = KLUIS__LOG__VAULT_STAGE__INIT,
                       .current = KLUIS__STORE__ATTRIBUTES__INIT,
                       .item = KLUIS__STORE__ITEM_RECORD__INIT};
    p->command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    p->command.vault_stage = &p->op;
    p->op.vault = (char *)(uintptr_t) "vault";
    p->op.vault_id = pb_id(V);
    p->op.staged_id = pb_id(staged);
    p->op.wrapped_key = number == 0 ? pb_text("a key") : (ProtobufCBinaryData){0, NULL};
    p->op.source = pb_id(SOURCE);
    p->op.tag = pb_id(TAG);
    p->op.part = number;
    p->op.last = last;
    p->op.keep_ms = KEEP_MS;
    for (unsigned i = 0; i < 2; i++) {
        const unsigned id = O + (unsigned)number * 2 + i;

        (void)snprintf(p->names[i], sizeof p->names[i], "s%u", id);
        p->records[i] = (Kluis__Store__ObjectRecord)KLUIS__STORE__OBJECT_RECORD__INIT;
        p->records[i].object_id = pb_id(id);
        p->records[i].current_version = pb_id(id + 100);
        p->records[i].wrapped_key = pb_text("its key");
        p->records[i].version_count = 1;
        p->records[i].deleted_ms = i == 1 ? 5 : 0;
        p->records[i].purge_ms = i == 1 ? 9000000 : 0;
        p->objects[i] = (Kluis__Log__VaultStage__Object)KLUIS__LOG__VAULT_STAGE__OBJECT__INIT;
        p->objects[i].kind = KL_KIND_SECRET;
        p->objects[i].name = p->names[i];
        p->objects[i].object = &p->records[i];
        p->objects[i].current = &p->current;
        p->versions[i] = (Kluis__Log__VaultStage__Version)KLUIS__LOG__VAULT_STAGE__VERSION__INIT;
        p->versions[i].object_id = pb_id(id);
        p->versions[i].version = a_version(id + 100, "sealed");
        p->object_ptrs[i] = &p->objects[i];
        p->version_ptrs[i] = &p->versions[i];
    }
    p->op.objects = p->object_ptrs;
    p->op.versions = p->version_ptrs;
    p->op.n_objects = p->op.n_versions = 2;
    p->item.kind = KL_ITEM_POLICY;
    p->item.name = (char *)(uintptr_t) "ann";
    p->item.item_id = pb_id(90);
    p->item.value = pb_text("from the backup");
    p->item_ptr = &p->item;
    p->op.items = &p->item_ptr;
    p->op.n_items = number == 0 ? 1 : 0;
}

static enum kl_status stage(struct world *w, unsigned staged, uint64_t number, bool last)
{
    struct part p;

    part_init(&p, staged, number, last);
    return world_apply(w, &p.command);
}

static enum kl_status swap(struct world *w, unsigned staged)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultSwap op = KLUIS__LOG__VAULT_SWAP__INIT;

    op.vault = (char *)(uintptr_t) "vault";
    op.vault_id = pb_id(V);
    op.staged_id = pb_id(staged);
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    command.vault_swap = &op;
    return world_apply(w, &command);
}

static enum kl_status find(struct world *w, unsigned vault_id, const char *name)
{
    Kluis__Store__ObjectRecord *o = NULL;
    enum kl_status st =
        kl_core_object(&w->view, NULL, id_of(vault_id), KL_KIND_SECRET, name, KL_WANT_ANY, &o);

    kl_pb_wipe_free((ProtobufCMessage *)o, &kl_pb_allocator);
    return st;
}

static Kluis__Store__VaultRecord *vault(struct world *w)
{
    Kluis__Store__VaultRecord *v = NULL;

    CHECK_OK(kl_core_vault(&w->view, NULL, "vault", KL_WANT_ANY, &v));
    return v;
}

/* A restored vault appears atomically under its new id, and its purge releases the name under the
 * id that the metadata group knows. */
TEST(stage, swap_and_purge)
{
    struct world w;
    Kluis__Store__VaultRecord *v;
    Kluis__Store__OutboxRecord *outbox = NULL;

    fixture(&w);
    CHECK_EQ(stage(&w, STAGED, 0, false), KL_OK);
    CHECK_EQ(swap(&w, STAGED), KL_CHANGED); /* a part is missing */
    CHECK_EQ(stage(&w, STAGED, 1, true), KL_OK);
    CHECK_STATUS(find(&w, V, "s20"), KL_NOT_FOUND);
    CHECK_EQ(swap(&w, STAGED), KL_OK);
    v = vault(&w);
    CHECK(kl_bytes_eq(kl_bytes_of(v->vault_id.data, v->vault_id.len), id_of(STAGED)));
    CHECK(kl_bytes_eq(kl_vault_claim_id(v), id_of(V)));
    kl_pb_wipe_free(&v->base, &kl_pb_allocator);
    CHECK_OK(find(&w, STAGED, "s20"));
    CHECK_OK(find(&w, STAGED, "s23"));
    /* a late duplicate of the vault's creation */
    CHECK_EQ(world_apply(&w, vault_create("vault", V)), KL_OK);
    w.now += 10 * KEEP_MS;
    (void)world_work(&w); /* Garbage collection must not remove restored data. */
    CHECK_OK(find(&w, STAGED, "s20"));
    CHECK_EQ(world_count(&w, 'b') + world_count(&w, 'g'), 0);

    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_purge("vault")), KL_OK);
    CHECK_OK(kl_query_load(&w.view, kl_key_outbox(id_of(V)),
                           &kluis__store__outbox_record__descriptor, &outbox));
    kl_pb_wipe_free(&outbox->base, &kl_pb_allocator);
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 's') + world_count(&w, 'o') + world_count(&w, 'w') +
                 world_count(&w, 'y') + world_count(&w, 't') + world_count(&w, 'p'),
             0);
    world_done(&w);
}

/* An abandoned restore is removed completely, and accepts no further parts. */
TEST(stage, abandoned)
{
    struct world w;

    fixture(&w);
    CHECK_EQ(stage(&w, STAGED, 0, false), KL_OK);
    w.now += KEEP_MS - 1;
    CHECK_EQ(stage(&w, STAGED, 1, false), KL_OK);
    CHECK_EQ(world_work(&w), 0);
    w.now += 1;
    CHECK_EQ(stage(&w, STAGED, 2, true), KL_CHANGED);
    CHECK_EQ(swap(&w, STAGED), KL_CHANGED);
    CHECK(world_work(&w) != 0);
    CHECK_EQ(world_count(&w, 's') + world_count(&w, 'o') + world_count(&w, 'w') +
                 world_count(&w, 'y') + world_count(&w, 't') + world_count(&w, 'p') +
                 world_count(&w, 'g'),
             0);
    CHECK_EQ(stage(&w, OTHER, 0, true), KL_OK); /* from the beginning */
    CHECK_EQ(swap(&w, OTHER), KL_OK);
    world_done(&w);
}

static enum kl_status stage_for(struct world *w, uint64_t keep_ms)
{
    struct part p;

    part_init(&p, STAGED, 0, false);
    p.op.keep_ms = keep_ms;
    return world_apply(w, &p.command);
}

static size_t staged_records_after_purge(uint32_t level, bool scheduled)
{
    struct world w;
    Kluis__Store__VaultRecord *v;
    size_t n;

    world_init(&w);
    world_group(&w);
    CHECK_EQ(world_apply(&w, level_raise(level)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_create("vault", V)), KL_OK);
    CHECK_EQ(stage_for(&w, scheduled ? KL_STAGE_KEEP_MAX_MS : KEEP_MS), KL_OK);
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    v = vault(&w);
    if (scheduled) {
        w.now = v->purge_ms;
    } else {
        CHECK_EQ(world_apply(&w, vault_purge("vault")), KL_OK);
    }
    kl_pb_wipe_free(&v->base, &kl_pb_allocator);
    CHECK(world_work(&w) != 0);
    CHECK_EQ(world_count(&w, 'v') + world_count(&w, 'b'), 0);
    n = world_count(&w, 's') + world_count(&w, 'o') + world_count(&w, 'w') + world_count(&w, 'y') +
        world_count(&w, 't') + world_count(&w, 'p') + world_count(&w, 'g');
    world_done(&w);
    return n;
}

/* A purge of the vault takes an unfinished restore with it. Earlier levels replay as they did. */
TEST(stage, purged_with_its_vault)
{
    CHECK_EQ(staged_records_after_purge(KL_LEVEL_11, false), 0);
    CHECK_EQ(staged_records_after_purge(KL_LEVEL_11, true), 0);
    CHECK(staged_records_after_purge(KL_LEVEL_10, false) != 0);
}

/* Restoring another backup into the same vault replaces the first restore, whose data can be
 * collected at once. */
TEST(stage, replaced)
{
    struct world w;

    fixture(&w);
    CHECK_EQ(stage(&w, STAGED, 0, false), KL_OK);
    CHECK_EQ(stage(&w, STAGED, 0, false), KL_OK); /* the same part again */
    CHECK_EQ(world_count(&w, 's'), 2);
    CHECK_EQ(stage(&w, OTHER, 0, true), KL_OK);
    CHECK_EQ(stage(&w, STAGED, 1, true), KL_CHANGED);
    CHECK(world_work(&w) != 0);
    CHECK_STATUS(find(&w, STAGED, "s20"), KL_NOT_FOUND);
    CHECK_EQ(swap(&w, OTHER), KL_OK);
    world_done(&w);
}

/* A refusal leaves no trace. */
TEST(stage, refused)
{
    struct world w;
    struct part p;
    uint8_t before[32], after[32];

    fixture(&w);
    CHECK_EQ(stage(&w, STAGED, 0, true), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "mine", O + 9, 30)), KL_OK);
    world_digest(&w, before);
    CHECK_EQ(swap(&w, STAGED), KL_NOT_ALLOWED);       /* the vault is not empty any more */
    CHECK_EQ(stage(&w, STAGED, 1, true), KL_CHANGED); /* a part after the last one */
    CHECK_EQ(stage(&w, OTHER, 1, false), KL_CHANGED);
    part_init(&p, OTHER, 0, false);
    p.records[1].purge_ms = 0;
    CHECK_EQ(world_apply(&w, &p.command), KL_INVALID_ARGUMENT);
    part_init(&p, OTHER, 0, false);
    p.versions[1].version->meta->attributes = NULL;
    CHECK_EQ(world_apply(&w, &p.command), KL_INVALID_ARGUMENT);
    part_init(&p, OTHER, 0, false);
    p.item.kind = KL_ITEM_PURGE;
    CHECK_EQ(world_apply(&w, &p.command), KL_INVALID_ARGUMENT);
    part_init(&p, OTHER, 0, false);
    p.op.vault_id = pb_id(V + 1);
    CHECK_EQ(world_apply(&w, &p.command), KL_CHANGED);
    world_digest(&w, after);
    CHECK_MEM(before, after, 32);
    world_done(&w);
}

/* Returns a command that sets the vault's backup schedule, or removes it if every_s is 0. */
static Kluis__Log__Command *schedule(uint64_t every_s, uint64_t first_s)
{
    static Kluis__Store__BackupSchedule s;
    Kluis__Log__Command *update = vault_update("vault");

    kluis__store__backup_schedule__init(&s);
    s.every_s = every_s;
    s.first_s = first_s;
    update->vault_update->set_backup = true;
    update->vault_update->backup = every_s == 0 ? NULL : &s;
    return update;
}

static Kluis__Log__Command *made(unsigned vault_id, uint64_t at_ms)
{
    static Kluis__Log__Command cmd;
    static Kluis__Log__StatePin op;

    kluis__log__command__init(&cmd);
    kluis__log__state_pin__init(&op);
    op.pin_id = pb_id(77);
    op.release = true;
    op.vault = (char *)(uintptr_t) "vault";
    op.vault_id = pb_id(vault_id);
    op.backup_ms = at_ms;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
    cmd.state_pin = &op;
    return &cmd;
}

/* Scheduled backups stay aligned with the first time, a failure adds an earlier retry, and ending
 * the schedule removes the due record. */
TEST(stage, scheduled_backups)
{
    enum { DAILY = 86400 };
    Kluis__Log__Command failure = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__BackupFailed failed = KLUIS__LOG__BACKUP_FAILED__INIT;
    struct world w;

    world_init(&w);
    world_group(&w); /* days of DAY_MS = 1000 */
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_create("vault", 2)), KL_OK);
    CHECK_EQ(world_apply(&w, schedule(KL_BACKUP_EVERY_MIN_S - 1, 1)), KL_INVALID_ARGUMENT);
    w.now = 1000300;
    CHECK_EQ(world_apply(&w, schedule(DAILY, 999)), KL_OK); /* Backups are due on whole seconds. */
    CHECK_EQ(w.result->vault->backup_due_ms, 1001000);
    w.now = 1003400;
    CHECK_EQ(world_apply(&w, made(2, 1003300)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    CHECK_EQ(w.result->vault->backup_due_ms, 1004000);
    CHECK_EQ(world_count(&w, 'l'), 1);

    failed.vault = (char *)(uintptr_t) "vault";
    failed.vault_id = pb_id(2);
    failed.due_ms = 1004000;
    failed.again_ms = 1004100;
    failed.reason = (char *)(uintptr_t) "no space";
    failure.op_case = KLUIS__LOG__COMMAND__OP_BACKUP_FAILED;
    failure.backup_failed = &failed;
    w.now = 1004050;
    CHECK_EQ(world_apply(&w, &failure), KL_OK);
    CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    CHECK_EQ(w.result->vault->backup_due_ms, 1004100);
    CHECK_EQ(w.result->vault->backup_failed_ms, 1004050);
    CHECK_STR(w.result->vault->backup_failure, "no space");
    /* A repeated failure report is outdated, since the due time has changed. */
    CHECK_EQ(world_apply(&w, &failure), KL_OK);
    CHECK_EQ(world_count(&w, 'l'), 1);
    w.now = 1004200;
    CHECK_EQ(world_apply(&w, made(2, 1004150)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    CHECK_EQ(w.result->vault->backup_due_ms, 1005000);
    CHECK_EQ(w.result->vault->backup_failed_ms, 0);

    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_count(&w, 'l'), 0);
    CHECK_EQ(world_apply(&w, vault_recover("vault")), KL_OK);
    CHECK_EQ(world_count(&w, 'l'), 1);
    CHECK_EQ(world_apply(&w, schedule(0, 0)), KL_OK);
    CHECK_EQ(world_count(&w, 'l'), 0);
    world_done(&w);
}

TEST(stage, pins)
{
    struct world w;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__StatePin op = KLUIS__LOG__STATE_PIN__INIT;

    fixture(&w);
    command.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
    command.state_pin = &op;
    CHECK_EQ(world_apply(&w, &command), KL_INVALID_ARGUMENT);
    CHECK_EQ(w.results.pins_n, 0);
    op.pin_id = pb_id(7);
    for (unsigned i = 0; i < KL_PINS_MAX + 1; i++) {
        op.release = i == 3;
        world_add(&w, &command);
    }
    world_commit(&w);
    CHECK_EQ(w.results.pins_n, KL_PINS_MAX);
    CHECK(w.results.pins[3].release && !w.results.pins[4].release);
    CHECK_EQ(world_result(&w, KL_PINS_MAX), KL_EXHAUSTED);
    world_done(&w);
}

/* A step that gives up all allowances leaves the grace of a restored deletion. */
TEST(stage, grace_survives_a_step)
{
    enum { SKIP_MS = 50000000 };
    struct world w;

    fixture(&w);
    CHECK_EQ(stage(&w, STAGED, 0, true), KL_OK);
    CHECK_EQ(swap(&w, STAGED), KL_OK);
    CHECK_EQ(world_apply(&w, time_step(w.now, SKIP_MS, true)), KL_OK);
    w.now += SKIP_MS + KEEP_MS - 1;
    (void)world_work(&w);
    CHECK_EQ(find(&w, STAGED, "s21"), KL_OK);
    w.now++;
    (void)world_work(&w);
    CHECK_EQ(find(&w, STAGED, "s21"), KL_NOT_FOUND);
    world_done(&w);
}
