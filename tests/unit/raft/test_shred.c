/*
 * Tests that a purged vault's key is erased from every file of every node: the log, the store and
 * any staged store. tests/cluster/security/test_shred.c does the same for whole objects.
 */
#include "tests/unit/raft/lab.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/core/records/store_keys.h"

#include <dirent.h>
#include <limits.h>
#include <sys/stat.h>

enum { MARK = 48, SHRED_MS = 2000 };

static uint8_t mark[MARK];

static void mark_draw(void)
{
    uint64_t rng = test_seed();

    for (size_t i = 0; i < MARK; i += 8) {
        kl_put_be64(mark + i, test_random(&rng));
    }
}

static void shredding_start(struct lab *lab, unsigned within_ms)
{
    mark_draw();
    lab->shred_ms = within_ms;
    lab_start(lab, 3, 3);
    lab_init_group(lab);
}

static struct lab *shredding_lab(void)
{
    struct lab *lab = lab_new();

    shredding_start(lab, SHRED_MS);
    return lab;
}

/* ---- files ---- */

static bool file_holds(const char *path)
{
    struct kl_buf bytes = KL_BUF(256 << 20);
    FILE *f = fopen(path, "re");
    uint8_t *p = NULL;
    struct stat st;
    bool found;

    if (f == NULL) {
        return false; /* removed just now */
    }
    CHECK_EQ(fstat(fileno(f), &st), 0);
    CHECK_OK(kl_buf_grow(&bytes, (size_t)st.st_size + 1, &p));
    found = memmem(p, fread(p, 1, (size_t)st.st_size, f), mark, MARK) != NULL;
    (void)fclose(f);
    kl_buf_wipe(&bytes);
    return found;
}

static bool dir_holds(const char *dir)
{
    DIR *d = opendir(dir);
    bool found = false;

    CHECK(d != NULL);
    for (struct dirent *e = readdir(d); e != NULL && !found; e = readdir(d)) {
        char path[PATH_MAX];

        if (e->d_name[0] == '.' || strcmp(e->d_name, "BALLAST") == 0) {
            continue;
        }
        (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
        found = e->d_type == DT_DIR ? dir_holds(path) : file_holds(path);
    }
    (void)closedir(d);
    return found;
}

/* ---- the vault ---- */

static char name[] = "doomed";
static uint8_t vault_id[KL_ID_LEN] = {9};

static void call(struct lab *lab, const Kluis__Log__Command *cmd)
{
    struct lab_call *c = lab_propose(lab, lab_leader(lab), cmd);

    CHECK(lab_run_until(lab, lab_is_done, c, 10000));
    CHECK_OK(c->status);
    CHECK_EQ(c->result, KL_OK);
    lab_call_free(c);
}

static void create(struct lab *lab)
{
    static char subscription[] = "00000000-0000-0000-0000-000000000001";
    static char group[] = "rg";
    static char location[] = "here";
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultCreate op = KLUIS__LOG__VAULT_CREATE__INIT;
    Kluis__Store__VaultRecord v = KLUIS__STORE__VAULT_RECORD__INIT;

    v.vault_id = (ProtobufCBinaryData){sizeof vault_id, vault_id};
    v.name = name;
    v.subscription = subscription;
    v.resource_group = group;
    v.location = location;
    v.retention_days = 90;
    v.wrapped_key = (ProtobufCBinaryData){sizeof mark, mark};
    op.vault = &v;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CREATE;
    cmd.vault_create = &op;
    call(lab, &cmd);
}

static void purge_only(struct lab *lab)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultDelete del = KLUIS__LOG__VAULT_DELETE__INIT;
    Kluis__Log__VaultPurge purge = KLUIS__LOG__VAULT_PURGE__INIT;

    del.name = name;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_DELETE;
    cmd.vault_delete = &del;
    call(lab, &cmd);
    purge.name = name;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_PURGE;
    cmd.vault_purge = &purge;
    call(lab, &cmd);
}

static void collect(struct lab *lab, uint64_t purged_ms)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Collect op = KLUIS__LOG__COLLECT__INIT;
    Kluis__Store__GarbageRecord garbage = KLUIS__STORE__GARBAGE_RECORD__INIT;
    Kluis__Store__GarbageRecord *items[] = {&garbage};

    garbage.not_before_ms = purged_ms;
    garbage.vault_id = (ProtobufCBinaryData){sizeof vault_id, vault_id};
    op.n_items = 1;
    op.items = items;
    op.budget = KL_COLLECT_BUDGET_MAX;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_COLLECT;
    cmd.collect = &op;
    call(lab, &cmd);
}

static uint64_t applied_ms(struct lab *lab, unsigned node)
{
    return lab->nodes[node].group->applied_ms;
}

/* Purges the vault and collects its garbage, since the lab has no background collector. */
static void purge(struct lab *lab)
{
    purge_only(lab);
    collect(lab, applied_ms(lab, lab_leader(lab)));
}

/* ---- receipts ---- */

struct receipt {
    unsigned node;
    uint64_t at_ms;
};

/* A receipt covers only earlier times, because several entries can have the same millisecond. */
static bool has_receipt(struct lab *lab, void *arg)
{
    const struct receipt *r = arg;
    struct kl_group_status s;

    kl_group_status(lab->nodes[r->node].group, &s);
    return s.shredded_ms > r->at_ms;
}

static void check_gone(struct lab *lab, unsigned node, uint64_t at_ms, unsigned within_ms)
{
    struct receipt r = {node, at_ms};

    CHECK(lab_run_until(lab, has_receipt, &r, within_ms));
    CHECK(!dir_holds(lab->nodes[node].dir));
}

/* Shredding finishes without client writes, because the leader appends the entries that it
 * needs. */
TEST(shred, in_a_quiet_cluster)
{
    struct lab *lab = shredding_lab();
    uint64_t at_ms;

    create(lab);
    lab_converge(lab);
    for (unsigned n = 1; n <= 3; n++) {
        struct receipt r = {n, applied_ms(lab, n)};

        CHECK(dir_holds(lab->nodes[n].dir));
        CHECK(lab_run_until(lab, has_receipt, &r, 1000)); /* no shredding is pending */
    }
    purge(lab);
    lab_converge(lab);
    at_ms = applied_ms(lab, lab_leader(lab));
    for (unsigned n = 1; n <= 3; n++) {
        struct receipt r = {n, at_ms};

        CHECK(!has_receipt(lab, &r));
    }
    for (unsigned n = 1; n <= 3; n++) {
        check_gone(lab, n, at_ms, 4 * SHRED_MS);
    }
    lab_fill(lab, 0, 50, 2000); /* the group still accepts writes */
    lab_converge(lab);
    CHECK_EQ(lab->nodes[1].group->streams_received, 0);
    lab_free(lab);
}

static struct lab *moving_lab(void)
{
    struct lab *lab = shredding_lab();
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__LevelRaise raise = KLUIS__LOG__LEVEL_RAISE__INIT;

    raise.level = KL_LEVEL_14;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    cmd.level_raise = &raise;
    call(lab, &cmd);
    return lab;
}

static void move_step(struct lab *lab, Kluis__Log__MoveStep__Action action,
                      Kluis__Log__MoveBatch *batch)
{
    static char location[] = "there";
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep step = KLUIS__LOG__MOVE_STEP__INIT;

    step.action = action;
    step.vault = name;
    step.epoch = step.freeze = 1;
    step.location = location;
    step.batch = batch;
    step.claim_id = step.vault_id = (ProtobufCBinaryData){sizeof vault_id, vault_id};
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = &step;
    call(lab, &cmd);
}

/* After the switch of a move, the target can purge data that the source still has. The source's
 * time therefore stays before the switch until its copy is gone. */
TEST(shred, in_the_source_of_a_move)
{
    struct lab *lab = moving_lab();
    struct receipt r;

    create(lab);
    move_step(lab, KL_MOVE_ACTION(BEGIN), NULL);
    move_step(lab, KL_MOVE_ACTION(FREEZE), NULL);
    move_step(lab, KL_MOVE_ACTION(SWITCH), NULL);
    r = (struct receipt){lab_leader(lab), applied_ms(lab, lab_leader(lab))};
    CHECK(!lab_run_until(lab, has_receipt, &r, SHRED_MS));
    CHECK(dir_holds(lab->nodes[r.node].dir));
    move_step(lab, KL_MOVE_ACTION(CLEAN), NULL);
    move_step(lab, KL_MOVE_ACTION(SWEEP), NULL);
    check_gone(lab, r.node, r.at_ms, 4 * SHRED_MS);
    lab_free(lab);
}

/* A target's copy has the source's purges only up to its last batch that reached the end of the
 * journal. The target's time therefore stays before that batch until the copy is gone. */
TEST(shred, in_the_target_of_a_move)
{
    struct lab *lab = moving_lab();
    Kluis__Log__MoveCursor cursor = KLUIS__LOG__MOVE_CURSOR__INIT;
    Kluis__Log__MoveBatch batch = KLUIS__LOG__MOVE_BATCH__INIT;
    struct receipt r = {.node = lab_leader(lab)};

    batch.cursor = &cursor;
    move_step(lab, KL_MOVE_ACTION(OPEN), NULL);
    lab_converge(lab);
    r.at_ms = applied_ms(lab, r.node);
    batch.source_ms = r.at_ms + 1000;
    lab->later_ms += 2000;
    move_step(lab, KL_MOVE_ACTION(PUT), &batch); /* this batch leaves journal entries unread */
    CHECK(!lab_run_until(lab, has_receipt, &r, SHRED_MS / 2));

    batch.number++;
    cursor.drained = true;
    move_step(lab, KL_MOVE_ACTION(PUT), &batch);
    CHECK(lab_run_until(lab, has_receipt, &r, 4 * SHRED_MS));
    r.at_ms = batch.source_ms;
    CHECK(!has_receipt(lab, &r));

    move_step(lab, KL_MOVE_ACTION(DISCARD), NULL);
    CHECK(!lab_run_until(lab, has_receipt, &r, SHRED_MS / 4));
    move_step(lab, KL_MOVE_ACTION(SWEEP), NULL);
    CHECK(lab_run_until(lab, has_receipt, &r, 4 * SHRED_MS));
    lab_free(lab);
}

/* A node that was down during a purge shreds the key after it returns. */
TEST(shred, when_a_node_comes_back)
{
    struct lab *lab = shredding_lab();
    unsigned leader;
    unsigned away;
    uint64_t at_ms;

    create(lab);
    lab_fill(lab, 0, 20, 500);
    lab_converge(lab);
    leader = lab_leader(lab);
    away = leader % 3 + 1;
    lab_node_stop(lab, away);
    purge(lab);
    at_ms = applied_ms(lab, leader);
    check_gone(lab, leader, at_ms, 4 * SHRED_MS);
    CHECK(dir_holds(lab->nodes[away].dir));
    CHECK_OK(lab_node_start(lab, away, 3));
    lab_converge(lab);
    check_gone(lab, away, at_ms, 4 * SHRED_MS);
    lab_free(lab);
}

/* A node that stops before it has shredded a purged key does so after its restart. */
TEST(shred, after_a_restart)
{
    struct lab *lab = shredding_lab();
    uint64_t at_ms;

    create(lab);
    purge(lab);
    lab_converge(lab);
    at_ms = applied_ms(lab, 1);
    for (unsigned n = 1; n <= 3; n++) {
        lab_node_stop(lab, n);
        CHECK(dir_holds(lab->nodes[n].dir));
        CHECK_OK(lab_node_start(lab, n, 3));
    }
    for (unsigned n = 1; n <= 3; n++) {
        check_gone(lab, n, at_ms, 4 * SHRED_MS);
    }
    lab_free(lab);
}

static bool is_cutting(struct lab *lab, void *arg)
{
    return lab->nodes[*(unsigned *)arg].group->shred.step == KL_SHRED_CUT;
}

static bool is_through(struct lab *lab, void *arg)
{
    return lab->nodes[*(unsigned *)arg].group->shred.step == KL_SHRED_IDLE;
}

/* A key that is purged during a shredding round is shredded later, even if the node restarts after
 * that round. */
TEST(shred, after_a_restart_between_two_rounds)
{
    struct lab *lab = shredding_lab();
    unsigned leader;
    uint64_t at_ms;

    create(lab);
    purge(lab);
    leader = lab_leader(lab);
    CHECK(lab_run_until(lab, is_cutting, &leader, 2 * SHRED_MS));
    vault_id[0]++;
    create(lab);
    purge(lab);
    at_ms = applied_ms(lab, leader);
    CHECK(lab_run_until(lab, is_through, &leader, 2 * SHRED_MS));
    CHECK(dir_holds(lab->nodes[leader].dir));
    lab_node_stop(lab, leader);
    CHECK_OK(lab_node_start(lab, leader, 3));
    lab_converge(lab);
    check_gone(lab, leader, at_ms, 4 * SHRED_MS);
    lab_free(lab);
}

/* Shredding finishes even if the leader takes ordinary snapshots, which do not truncate the log,
 * while it waits for an absent node. */
TEST(shred, under_load_while_a_node_is_away)
{
    struct lab *lab = lab_new();
    unsigned leader;
    uint64_t at_ms;

    for (unsigned n = 1; n <= 3; n++) {
        lab->nodes[n].keep_bytes =
            200 << 10; /* a few hundred entries; a snapshot follows each eighth */
    }
    shredding_start(lab, 4 * SHRED_MS);
    create(lab);
    lab_converge(lab);
    leader = lab_leader(lab);
    lab_node_stop(lab, leader % 3 + 1);
    purge(lab);
    at_ms = applied_ms(lab, leader);
    CHECK(lab_run_until(lab, is_cutting, &leader, 2 * SHRED_MS));
    for (unsigned i = 0; i < 100; i++) {
        lab_fill(lab, i, 1, 600);
    }
    check_gone(lab, leader, at_ms, 8 * SHRED_MS);
    lab_free(lab);
}

/* Like lab_is_done(), but delays each flush until enough entries for the next snapshot are applied.
 * This simulates a large store under steady load. */
static bool is_done_before_flushes(struct lab *lab, void *arg)
{
    for (unsigned n = 1; n <= 3; n++) {
        const struct kl_group *g = lab->nodes[n].group;

        atomic_store(&lab->nodes[n].hold_flush,
                     !g->flush.busy || atomic_load(&g->applied) <=
                                           g->io_wrapper.putting.index + KL_LOG_KEEP_ENTRIES_MIN);
    }
    return lab_is_done(lab, arg);
}

/* A shredding round finishes even if libraft is ready to start a new snapshot as soon as one
 * ends. */
TEST(shred, while_every_snapshot_meets_writes)
{
    struct lab *lab = lab_new();
    struct receipt r;
    uint64_t until_us;

    for (unsigned n = 1; n <= 3; n++) {
        lab->nodes[n].keep_bytes = 1;
    }
    shredding_start(lab, SHRED_MS);
    create(lab);
    purge(lab);
    r = (struct receipt){lab_leader(lab), applied_ms(lab, lab_leader(lab))};
    until_us = lab_now_us(lab) + 30 * SHRED_MS * 1000;
    for (unsigned i = 0; !has_receipt(lab, &r) && lab_now_us(lab) < until_us; i++) {
        struct lab_call *c = lab_vault(lab, lab_leader(lab), i, 10);

        CHECK(lab_run_until(lab, is_done_before_flushes, c, 10000));
        lab_call_free(c);
    }
    for (unsigned n = 1; n <= 3; n++) {
        atomic_store(&lab->nodes[n].hold_flush, false);
    }
    check_gone(lab, r.node, r.at_ms, 0);
    lab_free(lab);
}

static bool hurries(struct lab *lab, void *arg)
{
    (void)lab;
    return ((struct kl_group *)arg)->kv->hurries;
}

/* Garbage that is uncollected after a quarter of the shredding deadline turns off throttling. */
TEST(shred, is_not_paced_when_late)
{
    struct lab *lab = lab_new();
    struct kl_group *g;
    uint64_t purged_ms;

    shredding_start(lab, KL_SHRED_WITHIN_MS);
    create(lab);
    purge_only(lab);
    g = lab->nodes[lab_leader(lab)].group;
    purged_ms = g->applied_ms;
    CHECK(!lab_run_until(lab, hurries, g, KL_DEMAND_MS));
    lab->later_ms += KL_SHRED_WITHIN_MS / 4;
    lab_fill(lab, 0, 1, 10);
    CHECK(lab_run_until(lab, hurries, g, 2 * KL_DEMAND_MS));
    lab_fill(lab, 1, 1, 10);
    CHECK(!kl_group_in_demand(g));
    collect(lab, purged_ms);
    lab_run_ms(lab, KL_DEMAND_MS);
    CHECK(!hurries(lab, g));
    lab_free(lab);
}

/* ---- incremental collection ---- */

static void set_secret(struct lab *lab)
{
    static char secret[] = "secret";
    static uint8_t object_id[KL_ID_LEN] = {10};
    static uint8_t version_id[KL_ID_LEN] = {11};
    static uint8_t wrapped[64];
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ObjectSet op = KLUIS__LOG__OBJECT_SET__INIT;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;
    Kluis__Store__VersionMeta meta = KLUIS__STORE__VERSION_META__INIT;
    Kluis__Store__Attributes attributes = KLUIS__STORE__ATTRIBUTES__INIT;

    attributes.enabled = true;
    meta.version_id = (ProtobufCBinaryData){sizeof version_id, version_id};
    meta.attributes = &attributes;
    version.meta = &meta;
    version.sealed = (ProtobufCBinaryData){sizeof mark, mark};
    op.kind = KL_KIND_SECRET;
    op.vault = name;
    op.name = secret;
    op.object_id = (ProtobufCBinaryData){sizeof object_id, object_id};
    op.wrapped_key = (ProtobufCBinaryData){sizeof wrapped, wrapped};
    op.vault_id = (ProtobufCBinaryData){sizeof vault_id, vault_id};
    op.version = &version;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_SET;
    cmd.object_set = &op;
    call(lab, &cmd);
}

/* A purge is not reported as shredded until the vault's objects have been collected. */
TEST(shred, waits_for_collection)
{
    struct lab *lab = shredding_lab();
    uint64_t at_ms;

    create(lab);
    set_secret(lab);
    purge_only(lab);
    lab_converge(lab);
    at_ms = applied_ms(lab, lab_leader(lab));
    lab_fill(lab, 0, 1, 100);
    lab_run_ms(lab, 3 * SHRED_MS);
    for (unsigned n = 1; n <= 3; n++) {
        struct receipt r = {n, at_ms};

        CHECK(dir_holds(lab->nodes[n].dir));
        CHECK(!has_receipt(lab, &r));
    }
    lab_node_stop(lab, 1); /* the restarted node must find the pending garbage again */
    CHECK_OK(lab_node_start(lab, 1, 3));
    lab_run_ms(lab, SHRED_MS);
    CHECK(!has_receipt(lab, &(struct receipt){1, at_ms}));
    collect(lab, at_ms);
    for (unsigned n = 1; n <= 3; n++) {
        check_gone(lab, n, at_ms, 4 * SHRED_MS);
    }
    lab_free(lab);
}

/* ---- a purge that is overdue ---- */

/* With the default deadline of one hour, no shredding round starts automatically during a test. */
enum { HOUR_MS = KL_SHRED_WITHIN_MS, SOON_MS = 20000 };

static bool serves_stale(struct lab *lab, void *arg)
{
    struct kl_group *g = lab->nodes[*(unsigned *)arg].group;
    struct kl_read read;

    if (kl_group_read_stale(g, &read) != KL_OK) {
        return false;
    }
    kl_group_read_local_end(g, &read);
    return true;
}

static bool serves_as_leader(struct lab *lab, unsigned node)
{
    struct kl_group *g = lab->nodes[node].group;
    struct kl_group_status s;
    struct kl_read read;

    kl_group_status(g, &s);
    if (kl_group_read_begin(g, &read) != KL_OK) {
        return s.ready;
    }
    kl_group_read_local_end(g, &read);
    return true;
}

static bool knows_its_age(struct lab *lab, void *arg)
{
    uint64_t applied;
    uint64_t age_us;

    return kl_group_age(lab->nodes[*(unsigned *)arg].group, &applied, &age_us) == KL_OK;
}

/* Purges the vault while one follower is stopped, and returns that follower, still stopped. */
static unsigned purge_without_one(struct lab *lab, unsigned within_ms)
{
    unsigned away;

    shredding_start(lab, within_ms);
    create(lab);
    lab_converge(lab);
    away = lab_leader(lab) % 3 + 1;
    lab_node_stop(lab, away);
    purge(lab);
    CHECK(dir_holds(lab->nodes[away].dir));
    return away;
}

TEST(overdue, in_the_log_goes_before_the_first_read)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS + 1000;
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, serves_stale, &away, SOON_MS));
    CHECK(!dir_holds(lab->nodes[away].dir));
    CHECK_EQ(lab->nodes[away].group->streams_received, 0);
    lab_free(lab);
}

TEST(overdue, in_a_state_that_is_replaced_goes_before_the_first_read)
{
    struct lab *lab = lab_new();
    unsigned away;
    unsigned n = 0;

    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].keep_bytes = 1;
    }
    away = purge_without_one(lab, HOUR_MS);
    lab_isolate(lab, away, true);
    CHECK_OK(lab_node_start(lab, away, 3));
    lab_leave_behind(lab, away, &n);
    lab->later_ms = HOUR_MS + 1000;
    lab_isolate(lab, away, false);
    CHECK(lab_run_until(lab, serves_stale, &away, SOON_MS));
    CHECK(!dir_holds(lab->nodes[away].dir));
    CHECK_EQ(lab->nodes[away].group->streams_received, 1);
    lab_free(lab);
}

/* Purges the vault, stops all nodes and restarts them after the shredding deadline. */
static void all_come_back_late(struct lab *lab, unsigned nodes)
{
    create(lab);
    purge(lab);
    lab_converge(lab);
    for (unsigned n = 1; n <= nodes; n++) {
        lab_node_stop(lab, n);
        CHECK(dir_holds(lab->nodes[n].dir));
    }
    lab->later_ms = HOUR_MS + 1000;
    for (unsigned n = 1; n <= nodes; n++) {
        CHECK_OK(lab_node_start(lab, n, nodes));
    }
}

/* Returns true when all *arg nodes serve reads. Checks that no serving node has shredding
 * pending. */
static bool all_serve(struct lab *lab, void *arg)
{
    bool all = true;

    for (unsigned n = 1; n <= *(unsigned *)arg; n++) {
        const bool serves = serves_stale(lab, &n) || serves_as_leader(lab, n);

        CHECK(!serves || lab->nodes[n].group->shred.owed == 0);
        all = all && serves;
    }
    return all;
}

TEST(overdue, at_all_nodes_lets_the_cluster_come_back)
{
    for (unsigned nodes = 1; nodes <= 3; nodes += 2) {
        struct lab *lab = lab_new();

        for (unsigned n = 1; n <= nodes; n++) {
            (void)snprintf(lab->nodes[n].dir, sizeof lab->nodes[n].dir, "%s/%u-of-%u", test_dir(),
                           n, nodes);
            CHECK_EQ(mkdir(lab->nodes[n].dir, 0700), 0);
        }
        mark_draw();
        lab_start(lab, nodes, nodes);
        lab_init_group(lab);
        all_come_back_late(lab, nodes);
        CHECK(lab_run_until(lab, all_serve, &nodes, SOON_MS));
        for (unsigned n = 1; n <= nodes; n++) {
            CHECK(!dir_holds(lab->nodes[n].dir));
        }
        lab_fill(lab, 0, 3, 100);
        lab_free(lab);
    }
}

/* A node that cannot finish overdue shredding serves no reads for KL_SHRED_WITHHOLD_MS, but still
 * stores entries for the quorum. */
TEST(overdue, that_cannot_go_keeps_a_node_from_serving_for_a_while)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);
    const unsigned leader = lab_leader(lab);

    lab->later_ms = HOUR_MS + 1000;
    atomic_store(&lab->nodes[away].shred_refusal, KL_UNAVAILABLE);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    lab_node_stop(lab, 6 - leader - away);
    lab_fill(lab, 0, 3, 100);
    CHECK(!serves_stale(lab, &away));
    lab->skew_us[away] += KL_SHRED_WITHHOLD_MS * UINT64_C(1000);
    CHECK(lab_run_until(lab, serves_stale, &away, SOON_MS));
    CHECK(!has_receipt(lab, &(struct receipt){away, applied_ms(lab, away)}));
    lab_free(lab);
}

TEST(overdue, on_a_full_disk_is_not_waited_for)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS + 1000;
    atomic_store(&lab->nodes[away].shred_refusal, KL_NO_SPACE);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, serves_stale, &away, SOON_MS));
    CHECK_STATUS(lab->nodes[away].group->shred.status, KL_NO_SPACE);
    lab_free(lab);
}

static bool shredding_is_put_off(struct lab *lab, void *node)
{
    return lab->nodes[*(unsigned *)node].group->shred.retry_us != 0;
}

/* Shredding reads the store, which fails if the store had no space to open again. */
TEST(overdue, in_a_closed_store_waits_for_space)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS + 1000;
    lab->nodes[away].on_reserve = true;
    atomic_store(&lab->nodes[away].shred_refusal, KL_IO);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, shredding_is_put_off, &away, SOON_MS));
    CHECK(!lab->nodes[away].group->dead);
    lab_free(lab);
}

static bool another_serves(struct lab *lab, void *arg)
{
    const unsigned node = *(unsigned *)arg;

    CHECK(!serves_as_leader(lab, node));
    return serves_as_leader(lab, node % 3 + 1) || serves_as_leader(lab, (node + 1) % 3 + 1);
}

TEST(overdue, at_the_leader_lets_another_lead)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS + 1000;
    atomic_store(&lab->nodes[away].shred_refusal, KL_UNAVAILABLE);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    for (unsigned i = 0; i < 5 && lab->nodes[away].group->lead_term == 0; i++) {
        (void)lab_transfer(lab, lab_leader(lab), away);
    }
    CHECK(lab->nodes[away].group->lead_term != 0);
    CHECK(lab_run_until(lab, another_serves, &away, SOON_MS));
    lab_fill(lab, 0, 3, 100);
    lab_free(lab);
}

static bool leads_and_serves(struct lab *lab, void *arg)
{
    return serves_as_leader(lab, *(unsigned *)arg);
}

TEST(overdue, at_home_keeps_leadership_away)
{
    struct lab *lab = lab_new();
    unsigned away;

    lab->failback_ms = LAB_ELECTION_MS;
    away = purge_without_one(lab, HOUR_MS);
    for (unsigned n = 1; n <= 3; n++) {
        lab->distance[n] = n == away ? KL_DISTANCE_HOME : KL_DISTANCE_PAIR;
    }
    lab->later_ms = HOUR_MS + 1000;
    atomic_store(&lab->nodes[away].shred_refusal, KL_UNAVAILABLE);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    lab_run_ms(lab, 4 * LAB_ELECTION_MS);
    CHECK_EQ(lab->nodes[away].group->placement.told_us, 0);
    atomic_store(&lab->nodes[away].shred_refusal, KL_OK);
    CHECK(lab_run_until(lab, leads_and_serves, &away, SOON_MS));
    lab_free(lab);
}

static bool has_begun(struct lab *lab, void *arg)
{
    return !is_through(lab, arg);
}

TEST(overdue, is_not_what_has_time_left)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS / 4 * 3;
    atomic_store(&lab->nodes[away].shred_refusal, KL_UNAVAILABLE);
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    CHECK(serves_stale(lab, &away));
    /* the deadline is near, so a round starts */
    CHECK(lab_run_until(lab, has_begun, &away, SOON_MS));
    lab_free(lab);
}

TEST(overdue, is_judged_when_the_time_is_known)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->nodes[away].no_time = true;
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    CHECK(!serves_stale(lab, &away));
    lab->nodes[away].no_time = false;
    CHECK(lab_run_until(lab, serves_stale, &away, SOON_MS));
    CHECK(is_through(lab, &away) && dir_holds(lab->nodes[away].dir));
    lab_free(lab);
}

/* A purge does not become overdue because the clocks jump forward while its entry is in transit. */
TEST(overdue, is_not_what_a_step_of_the_clocks_makes_old)
{
    struct lab *lab = lab_new();
    unsigned late;

    shredding_start(lab, HOUR_MS);
    create(lab);
    lab_converge(lab);
    late = lab_leader(lab) % 3 + 1;
    CHECK(lab_run_until(lab, serves_stale, &late, SOON_MS));
    lab_isolate(lab, late, true);
    purge(lab);
    lab->later_ms = 2 * HOUR_MS;
    lab_isolate(lab, late, false);
    lab_converge(lab);
    CHECK(serves_stale(lab, &late) && is_through(lab, &late));
    lab_free(lab);
}

/* A store from an earlier release serves reads although shredding is overdue. Rewriting the whole
 * store may take long, and a rolling upgrade must not wait for that. */
TEST(overdue, is_nothing_in_a_store_of_an_earlier_release)
{
    struct lab *lab = lab_new();
    unsigned away = purge_without_one(lab, HOUR_MS);

    lab->later_ms = HOUR_MS + 1000;
    lab->nodes[away].old_store = true;
    CHECK_OK(lab_node_start(lab, away, 3));
    CHECK(lab_run_until(lab, knows_its_age, &away, SOON_MS));
    CHECK(serves_stale(lab, &away) && is_through(lab, &away));
    lab_free(lab);
}
