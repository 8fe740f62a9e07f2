/*
 * Tests feature levels: replicas that run different releases must not diverge over a command that
 * one of them does not know.
 */
#include "server/core/level.h"

#include "common/limits.h"
#include "tests/unit/core/history.h"

enum { V = 2, O = 20, R = 700 };

static void fixture(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, vault_create("vault", V)), KL_OK);
    CHECK_EQ(world_apply(w, object_set("vault", V, "db", O, 30)), KL_OK);
    CHECK_EQ(world_apply(w, node_register(3, 5, false)), KL_OK);
}

static Kluis__Log__Command *node_level(uint64_t node, uint32_t level)
{
    static Kluis__Log__NodeLevel op;
    static Kluis__Log__Command cmd;

    cmd = (Kluis__Log__Command)KLUIS__LOG__COMMAND__INIT;
    op = (Kluis__Log__NodeLevel)KLUIS__LOG__NODE_LEVEL__INIT;
    op.node_id = node;
    op.level = level;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_NODE_LEVEL;
    cmd.node_level = &op;
    return &cmd;
}

static uint32_t level_of_group(struct world *w)
{
    uint32_t level = 0;

    CHECK_OK(kl_core_level(&w->view, &level));
    return level;
}

/* Checks that the command stops the state machine with a fault and changes nothing, on every
 * attempt. */
static void check_stops(struct world *w, struct kl_bytes command)
{
    struct kl_batch batch;

    kl_buf_clear(&w->entry);
    CHECK_OK(kl_entry_begin(&w->entry, w->now));
    CHECK_OK(kl_entry_add(&w->entry, command));
    CHECK_OK(kl_entry_end(&w->entry));
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_results_done(&w->results);
    for (int i = 0; i < 2; i++) {
        CHECK_STATUS(
            kl_core_apply(w->index + 1, kl_buf_bytes(&w->entry), &w->view, &batch, &w->results),
            KL_UNIMPLEMENTED);
        CHECK_EQ(batch.count + batch.ops.len + w->results.count + w->results.bytes.len, 0);
        CHECK_OK(kl_batch_status(&batch));
    }
    kl_batch_done(&batch);
    kl_buf_clear(&w->entry);
}

static void check_command_stops(struct world *w, const Kluis__Log__Command *cmd)
{
    size_t len;
    uint8_t *p = packed_of(&cmd->base, &len);

    CHECK_EQ(kl_level_of(cmd), KL_LEVEL_UNKNOWN);
    CHECK_EQ(kl_level_with(cmd, KL_LEVEL_NEWEST), KL_LEVEL_UNKNOWN);
    check_stops(w, kl_bytes_of(p, len));
    kl_free(p);
}

/* Adds an unknown field to the message and to each nested message in turn. Returns the number of
 * messages tested. */
static unsigned check_fields(struct world *w, const Kluis__Log__Command *cmd, ProtobufCMessage *m)
{
    uint8_t one[] = {1};
    ProtobufCMessageUnknownField strange = {
        .tag = 1023, .wire_type = PROTOBUF_C_WIRE_TYPE_VARINT, .len = 1, .data = one};
    unsigned n = 1;

    m->unknown_fields = &strange;
    m->n_unknown_fields = 1;
    check_command_stops(w, cmd);
    m->unknown_fields = NULL;
    m->n_unknown_fields = 0;
    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &m->descriptor->fields[i];
        uint8_t *base = (uint8_t *)m;
        ProtobufCMessage **items = (void *)(base + f->offset);
        size_t items_n = 1;

        if (f->type != PROTOBUF_C_TYPE_MESSAGE ||
            ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
             *(uint32_t *)(void *)(base + f->quantifier_offset) != f->id)) {
            continue;
        }
        if (f->label == PROTOBUF_C_LABEL_REPEATED) {
            items_n = *(size_t *)(void *)(base + f->quantifier_offset);
            items = *(ProtobufCMessage ***)(void *)items;
        }
        for (size_t k = 0; k < items_n; k++) {
            n += items[k] == NULL ? 0 : check_fields(w, cmd, items[k]);
        }
    }
    return n;
}

/* An unknown field from a newer release stops the node, wherever it occurs in any command. */
TEST(level, unknown_fields_stop)
{
    Kluis__Store__Tag tag = KLUIS__STORE__TAG__INIT;
    Kluis__Store__Tag *tags[] = {&tag};
    struct world w;
    Kluis__Log__Command *cmds[EVERY_N + 2] = {[EVERY_N] = level_raise(KL_LEVEL_2),
                                              [EVERY_N + 1] = node_level(3, KL_LEVEL_2)};
    unsigned places = 0;

    every_command(cmds, V, O);
    tag.key = (char *)(uintptr_t) "key";
    fixture(&w);
    for (size_t i = 0; i < sizeof cmds / sizeof cmds[0]; i++) {
        if (cmds[i]->op_case == KLUIS__LOG__COMMAND__OP_VAULT_UPDATE) {
            cmds[i]->vault_update->n_tags = 1;
            cmds[i]->vault_update->tags = tags;
        }
        CHECK(kl_level_of(cmds[i]) <= KL_LEVEL_NEWEST);
        places += check_fields(&w, with_request(cmds[i], R, w.now), &cmds[i]->base);
    }
    CHECK(places > 60);
    world_done(&w);
}

/* An unknown command or an unknown enum value stops the node. */
TEST(level, unknown_commands_stop)
{
    static const uint8_t unknown[] = {0xfa, 0x3f, 0x01, 'x'}; /* field 1023, length 1 */
    struct world w;

    fixture(&w);
    check_stops(&w, kl_bytes_of(unknown, sizeof unknown));
    check_command_stops(&w, node_mark(3, 0, 9));
    check_command_stops(&w, with_request(node_mark(3, 0, 9), R, w.now));
    world_done(&w);
}

/* The node stops at a feature level that it does not know, because it could not apply the later
 * entries. */
TEST(level, newer_level_stops)
{
    size_t len;
    struct world w;
    uint8_t *p = packed_of(&level_raise(KL_LEVEL_NEWEST + 1)->base, &len);

    fixture(&w);
    check_stops(&w, kl_bytes_of(p, len));
    CHECK_EQ(level_of_group(&w), KL_LEVEL_1);
    kl_free(p);
    world_done(&w);
}

/* A downgraded node stops if its store was written at a newer feature level. */
TEST(level, newer_store_stops)
{
    struct kl_key key = kl_key_group();
    Kluis__Store__GroupRecord *group = NULL;
    struct kl_batch batch;
    struct world w;
    uint8_t *p;
    size_t len;

    fixture(&w);
    CHECK_OK(kl_core_group(&w.view, NULL, &group));
    group->level = KL_LEVEL_NEWEST + 1;
    p = packed_of(&group->base, &len);
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of(p, len));
    CHECK_OK(kl_kv_write(w.kv, &batch, false));
    kl_batch_done(&batch);
    kl_free(p);
    kl_pb_wipe_free(&group->base, &kl_pb_allocator);
    p = packed_of(&object_delete("vault", "db")->base, &len);
    check_stops(&w, kl_bytes_of(p, len));
    kl_free(p);
    world_done(&w);
}

/* Each group has its own feature level, which can rise but never fall. */
TEST(level, rises)
{
    struct world w;
    uint8_t before[32];
    uint8_t after[32];

    world_init(&w);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_2)), KL_UNAVAILABLE); /* no group yet */
    world_group(&w);
    CHECK_EQ(level_of_group(&w), KL_LEVEL_1);
    CHECK_EQ(world_apply(&w, level_raise(0)), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_1)), KL_OK);
    CHECK_EQ(level_of_group(&w), KL_LEVEL_1);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_2)), KL_OK);
    CHECK_EQ(level_of_group(&w), KL_LEVEL_2);
    world_digest(&w, before);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_1)), KL_OK);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_2)), KL_OK);
    CHECK_EQ(world_apply(&w, group_init(DAY_MS)), KL_ALREADY_EXISTS);
    world_digest(&w, after);
    CHECK_MEM(before, after, 32);
    CHECK_EQ(level_of_group(&w), KL_LEVEL_2);
    world_done(&w);
}

/* A raised level applies to the following commands of the same entry. */
TEST(level, holds_within_an_entry)
{
    struct world w;

    fixture(&w);
    world_add(&w, node_level(3, KL_LEVEL_2));
    world_add(&w, level_raise(KL_LEVEL_2));
    world_add(&w, node_level(3, KL_LEVEL_2));
    world_commit(&w);
    CHECK_EQ(world_result(&w, 0), KL_UNIMPLEMENTED);
    CHECK_EQ(world_result(&w, 1), KL_OK);
    CHECK_EQ(world_result(&w, 2), KL_OK);
    world_done(&w);
}

static uint32_t noted(struct world *w, uint64_t node)
{
    Kluis__Store__NodeRecord *record = NULL;
    uint32_t level;

    CHECK_OK(kl_core_node(&w->view, NULL, node, &record));
    level = record->level;
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    return level;
}

/* From level 2 on, each node's level is recorded and survives other updates of the node, but cannot
 * be set for a removed node. */
TEST(level, of_nodes)
{
    struct world w;

    fixture(&w);
    CHECK_EQ(world_apply(&w, node_level(3, KL_LEVEL_2)), KL_UNIMPLEMENTED);
    CHECK_EQ(noted(&w, 3), 0);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_2)), KL_OK);
    CHECK_EQ(world_apply(&w, node_level(3, 0)), KL_INVALID_ARGUMENT);
    CHECK_EQ(world_apply(&w, node_level(4, KL_LEVEL_2)), KL_NOT_FOUND);
    CHECK_EQ(world_apply(&w, node_level(3, KL_LEVEL_2)), KL_OK);
    CHECK_EQ(noted(&w, 3), KL_LEVEL_2);
    CHECK_EQ(world_apply(&w, node_seed(3, 6, "three")), KL_ALREADY_EXISTS);
    CHECK_EQ(world_apply(&w, node_register(3, 6, true)), KL_OK);
    CHECK_EQ(world_apply(&w, node_mark(3, 0, KLUIS__LOG__NODE_MARK__MARK__DRAIN)), KL_OK);
    CHECK_EQ(noted(&w, 3), KL_LEVEL_2);
    CHECK_EQ(world_apply(&w, node_mark(3, 0, KLUIS__LOG__NODE_MARK__MARK__REMOVE)), KL_OK);
    CHECK_EQ(world_apply(&w, node_level(3, 7)), KL_NOT_FOUND);
    world_done(&w);
}

/* An older command needs level 2 if it uses a field that level 2 added. */
TEST(level, of_commands)
{
    Kluis__Log__Command *init = group_init(DAY_MS);
    Kluis__Log__Command *add = node_add(4, "four", "west", false);

    CHECK_EQ(kl_level_of(init), KL_LEVEL_1);
    CHECK_EQ(kl_level_of(add), KL_LEVEL_1);
    init->group_init->group->level = KL_LEVEL_2;
    add->node_add->node->level = KL_LEVEL_2;
    CHECK_EQ(kl_level_of(init), KL_LEVEL_2);
    CHECK_EQ(kl_level_of(add), KL_LEVEL_2);
    CHECK_EQ(kl_level_of(level_raise(1)), KL_LEVEL_2);
    CHECK_EQ(kl_level_of(node_level(1, 1)), KL_LEVEL_2);
}

/* An entry that raises the level has its own magic number, which stops releases that are too old to
 * check levels. */
TEST(level, raise_has_its_own_magic)
{
    struct world w;

    fixture(&w);
    world_add(&w, object_delete("vault", "db"));
    CHECK_MEM(w.entry.ptr, "KLE1", 4);
    world_add(&w, with_request(level_raise(KL_LEVEL_2), R, w.now));
    CHECK_MEM(w.entry.ptr, "KLE2", 4);
    world_add(&w, object_recover("vault", "db"));
    CHECK_MEM(w.entry.ptr, "KLE2", 4);
    world_commit(&w);
    CHECK_EQ(w.results.count, 3);
    CHECK_EQ(level_of_group(&w), KL_LEVEL_2);
    world_done(&w);
}

static Kluis__Store__ObjectRecord *object(struct world *w, const char *name)
{
    Kluis__Store__ObjectRecord *o = NULL;

    CHECK_OK(kl_core_object(&w->view, NULL, id_of(V), KL_KIND_SECRET, name, KL_WANT_ANY, &o));
    return o;
}

static void check_name(struct world *w, const char *name, const char *want)
{
    Kluis__Store__ObjectRecord *o = object(w, name);

    CHECK_STR(o->name, want);
    kl_pb_wipe_free(&o->base, &kl_pb_allocator);
}

/* Checks a version's predecessor. `previous` is 0 for the first version, and -1 if it is
 * unknown. */
static void check_previous(struct world *w, unsigned id, int previous)
{
    Kluis__Store__VersionRecord *v = NULL;
    uint8_t none[KL_ID_LEN] = {0};

    CHECK_OK(kl_core_version(&w->view, NULL, id_of(O), id_of(id), &v));
    CHECK_EQ(v->previous.len, previous < 0 ? 0 : KL_ID_LEN);
    if (previous >= 0) {
        CHECK_MEM(v->previous.data, previous == 0 ? none : id_of((unsigned)previous).ptr,
                  KL_ID_LEN);
    }
    kl_pb_wipe_free(&v->base, &kl_pb_allocator);
}

/* Only from level 3 on, objects keep the case of their names and versions record their
 * predecessors. An older object takes the case used in its next set. */
TEST(level, three_keeps_names_and_order)
{
    struct world w;

    fixture(&w); /* version 30 of "db" */
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_2)), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "Db", O, 31)), KL_OK);
    check_name(&w, "db", "");
    check_previous(&w, 31, -1);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_3)), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "dB", O, 32)), KL_OK);
    CHECK_STR(w.result->object->name, "dB");
    CHECK_EQ(world_apply(&w, object_set("vault", V, "DB", O, 33)), KL_OK);
    check_name(&w, "db", "dB");
    check_previous(&w, 31, -1);
    check_previous(&w, 32, 31);
    check_previous(&w, 33, 32);
    CHECK_EQ(world_apply(&w, object_update("VAULT", "DB")), KL_OK); /* changes neither */
    check_previous(&w, 33, 32);
    CHECK_EQ(world_apply(&w, object_delete("vault", "DB")), KL_OK);
    CHECK_STR(w.result->object->name, "dB");
    CHECK_EQ(world_apply(&w, object_purge("vault", "DB")), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "DB", O + 1, 40)), KL_OK);
    check_name(&w, "db", "DB"); /* another object */
    world_done(&w);
}

/* At level 3, a restored object keeps the case of its name and the version order of its backup. */
TEST(level, three_keeps_names_of_restores)
{
    struct world w;
    Kluis__Log__Command *cmd;

    fixture(&w);
    CHECK_EQ(world_apply(&w, restore_stage(V, O + 1, 40, 1)), KL_OK);
    CHECK_EQ(world_apply(&w, restore_commit("vault", V, "Two", O + 1, 40, 1)), KL_OK);
    check_name(&w, "two", "");
    cmd = restore_stage(V, O + 2, 50, 1);
    cmd->restore_stage->versions[0]->previous = pb_id(49);
    CHECK_EQ(kl_level_of(cmd), KL_LEVEL_3);
    CHECK_EQ(world_apply(&w, cmd), KL_UNIMPLEMENTED);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_3)), KL_OK);
    CHECK_EQ(world_apply(&w, cmd), KL_OK);
    CHECK_EQ(world_apply(&w, restore_commit("vault", V, "Three", O + 2, 50, 1)), KL_OK);
    check_name(&w, "three", "Three");
    cmd = restore_stage(V, O + 3, 60, 1);
    cmd->restore_stage->versions[0]->previous = pb_text("no id");
    CHECK_EQ(world_apply(&w, cmd), KL_INVALID_ARGUMENT);
    CHECK_STR(w.result->field, "version");
    world_done(&w);
}

/* Replaying a log of an old feature level gives exactly the state and results that the last release
 * of that level gave. */
TEST(level, old_ones_are_for_ever)
{
    static const struct {
        uint32_t level;
        bool tagged;
        uint8_t digest[32];
    } rows[] = {
        {KL_LEVEL_1, false, {0x12, 0xb2, 0xaf, 0x48, 0x9f, 0xe0, 0xbe, 0xdb, 0x68, 0x69, 0x41,
                             0xb6, 0x52, 0x1f, 0xbf, 0xe2, 0x3c, 0xd0, 0x1f, 0x69, 0x66, 0xbe,
                             0x95, 0x2f, 0x72, 0x6c, 0x23, 0x36, 0xbb, 0xa7, 0x38, 0xf4}},
        {KL_LEVEL_1, true, {0x32, 0xd5, 0xc1, 0x08, 0xdd, 0x9d, 0xe3, 0xb7, 0xe9, 0x7a, 0x85,
                            0x64, 0x00, 0x87, 0xc9, 0xc2, 0x04, 0x02, 0x53, 0xbb, 0xe8, 0x01,
                            0x91, 0x90, 0x0b, 0x52, 0x3d, 0x78, 0x4d, 0xa7, 0x9e, 0x03}},
        {KL_LEVEL_2, true, {0x78, 0x96, 0xe2, 0xe1, 0x4d, 0x5c, 0x2c, 0xc4, 0x7b, 0x77, 0x4e,
                            0xad, 0x59, 0xb3, 0xf3, 0x1b, 0x97, 0xf1, 0x56, 0x29, 0xf1, 0x02,
                            0x76, 0x38, 0x11, 0x2d, 0xbd, 0x08, 0xb9, 0xb8, 0x7a, 0x97}},
    };

    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        uint8_t digest[32];
        struct world w;

        history_run(&w, rows[i].level, rows[i].tagged, digest);
        CHECK_MEM(digest, rows[i].digest, 32);
        CHECK(world_count(&w, 'o') > 20); /* The log did create versions. */
        world_done(&w);
    }
}

/* The work at the end of an entry needs the level, also if the last command has just changed it. */
TEST(level, a_raise_can_end_an_entry_that_purges)
{
    for (uint32_t from = KL_LEVEL_1; from < KL_LEVEL_NEWEST; from++) {
        struct world w;

        fixture(&w);
        CHECK_OK(world_apply(&w, level_raise(from)));
        world_add(&w, object_delete("vault", "db"));
        world_add(&w, object_purge("vault", "db"));
        world_add(&w, level_raise(KL_LEVEL_NEWEST));
        world_commit(&w);
        CHECK_OK(world_result(&w, 1));
        CHECK_EQ(level_of_group(&w), KL_LEVEL_NEWEST);
        world_done(&w);
    }
}
