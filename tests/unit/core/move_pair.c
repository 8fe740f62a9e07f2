/* Implements the fixture for vault moves (see move_pair.h). */
#include "tests/unit/core/move_pair.h"

#include "server/core/level.h"

static const char vault_families[] = "fjlopstuvyz";

static void open_group(struct world *w, bool with_vault)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    if (with_vault) {
        Kluis__Log__Command *create = vault_create("vault", VAULT_ID);

        create->vault_create->vault->version_deletion = true;
        CHECK_EQ(world_apply(w, create), KL_OK);
    }
}

void pair_init(struct pair *p)
{
    *p = (struct pair){.records = KL_MOVE_BATCH_MAX};
    memcpy(p->claim_id, id_of(VAULT_ID).ptr, KL_ID_LEN);
    p->move.vault = "vault";
    p->move.claim_id = kl_bytes_of(p->claim_id, KL_ID_LEN);
    p->move.location = "west";
    open_group(&p->group[0], true);
    open_group(&p->group[1], false);
    open_group(&p->control, true);
}

void pair_done(struct pair *p)
{
    pair_forget(p);
    world_done(&p->group[0]);
    world_done(&p->group[1]);
    world_done(&p->control);
}

void pair_wait(struct pair *p, uint64_t ms)
{
    struct world *const all[] = {&p->group[0], &p->group[1], &p->control};

    for (size_t i = 0; i < 3; i++) {
        all[i]->now += ms;
        CHECK_EQ(world_apply(all[i], outbox_done(1)), KL_OK);
    }
}

struct world *pair_home(struct pair *p)
{
    const size_t first = world_count(&p->group[0], 'v');
    const size_t second = world_count(&p->group[1], 'v');

    CHECK(first + second <= 1);
    return first + second == 0 ? NULL : &p->group[second];
}

enum kl_status pair_write(struct pair *p, const Kluis__Log__Command *cmd)
{
    struct world *home = pair_home(p);
    enum kl_status st = world_apply(&p->control, cmd);

    assert_non_null(home);
    CHECK_STATUS(world_apply(home, cmd), st);
    return st;
}

void pair_forget(struct pair *p)
{
    for (size_t i = 0; i < 2; i++) {
        kl_pb_wipe_free((ProtobufCMessage *)p->state[i], &kl_pb_allocator);
        p->state[i] = NULL;
    }
}

void pair_start(struct pair *p)
{
    pair_forget(p);
    p->move.epoch++;
    p->move.cancel = false;
    p->move.source = pair_home(p) == &p->group[1];
    p->move.target = !p->move.source;
}

static enum kl_move_turn decide(struct pair *p, Kluis__Log__MoveStep *step)
{
    p->move.at_source = p->state[p->move.source];
    p->move.at_target = p->state[p->move.target];
    return kl_move_next(&p->move, step);
}

bool pair_next(struct pair *p, struct step *step)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__MoveStep next;
    enum kl_move_turn turn = decide(p, &next);
    struct kl_buf read = KL_BUF(KL_COMMAND_MAX);
    uint8_t *packed = NULL;

    if (turn == KL_MOVE_READ) {
        const enum kl_status st =
            kl_move_read(&p->group[p->move.source].view, p->move.at_target, p->records, &read);

        if (st == KL_CHANGED) {
            pair_forget(p);
            turn = decide(p, &next);
        } else {
            CHECK_OK(st);
        }
    }
    if (turn == KL_MOVE_FINISHED || turn == KL_MOVE_ABANDONED) {
        return false;
    }
    cmd.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    cmd.move_step = turn == KL_MOVE_READ
                        ? kluis__log__move_step__unpack(&kl_pb_allocator, read.len, read.ptr)
                        : &next;
    assert_non_null(cmd.move_step);
    *step = (struct step){KL_BUF(KL_COMMAND_MAX),
                          turn == KL_MOVE_TO_SOURCE ? p->move.source : p->move.target,
                          cmd.move_step->action};
    CHECK_OK(kl_buf_grow(&step->command, kluis__log__command__get_packed_size(&cmd), &packed));
    (void)kluis__log__command__pack(&cmd, packed);
    if (turn == KL_MOVE_READ) {
        kl_pb_wipe_free(&cmd.move_step->base, &kl_pb_allocator);
    }
    kl_buf_wipe(&read);
    return true;
}

enum kl_status pair_apply(struct pair *p, const struct step *step)
{
    struct world *w = &p->group[step->group];
    const enum kl_status st = world_apply_bytes(w, kl_buf_bytes(&step->command));

    CHECK_EQ(w->result->move != NULL, st == KL_OK);
    if (st == KL_OK) {
        kl_pb_wipe_free((ProtobufCMessage *)p->state[step->group], &kl_pb_allocator);
        p->state[step->group] = w->result->move;
        w->result->move = NULL;
    }
    return st;
}

void step_done(struct step *step)
{
    kl_buf_wipe(&step->command);
}

void pair_run_to(struct pair *p, Kluis__Log__MoveStep__Action action, struct step *step)
{
    for (unsigned n = 0;; n++) {
        CHECK(n < 100000 && pair_next(p, step));
        if (step->action == action) {
            return;
        }
        CHECK_OK(pair_apply(p, step));
        step_done(step);
    }
}

enum kl_move_turn pair_finish(struct pair *p)
{
    Kluis__Log__MoveStep last;
    struct step step;

    for (unsigned n = 0; pair_next(p, &step); n++) {
        const enum kl_status st = pair_apply(p, &step);

        CHECK(n < 100000 && (st == KL_OK || st == KL_EXHAUSTED));
        if (st == KL_EXHAUSTED) {
            CHECK(world_work(&p->group[step.group]) != 0);
        }
        step_done(&step);
    }
    (void)world_work(&p->group[0]);
    (void)world_work(&p->group[1]);
    (void)world_work(&p->control);
    return decide(p, &last);
}

/* ---- Comparing stores. This code shares nothing with the move's own comparison. ---- */

struct dump {
    struct world *w;
    struct kl_buf bytes;
};

static void add_part(struct dump *d, struct kl_bytes part)
{
    CHECK_OK(kl_buf_put_be32(&d->bytes, (uint32_t)part.len));
    CHECK_OK(kl_buf_put(&d->bytes, part.ptr, part.len));
}

/* Adds the version at a position, because positions differ between groups. */
static void add_version(struct dump *d, struct kl_bytes position)
{
    struct kl_buf version = KL_BUF(KL_ENTRY_MAX);
    struct kl_key at;

    CHECK(kl_key_at(position, &at));
    CHECK_OK(kl_kv_get(d->w->kv, NULL, kl_key_bytes(&at), &version));
    add_part(d, kl_buf_bytes(&version));
    kl_buf_wipe(&version);
}

static bool add_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct dump *d = arg;

    add_part(d, key);
    if (key.ptr[0] == 'o') {
        add_version(d, value);
    } else if (key.ptr[0] == 'z') {
        Kluis__Store__DeletedVersionRecord *r =
            kluis__store__deleted_version_record__unpack(&kl_pb_allocator, value.len, value.ptr);

        assert_non_null(r);
        add_part(d, kl_bytes_of(r->previous.data, r->previous.len));
        add_part(d, kl_bytes_of(&r->deleted_ms, sizeof r->deleted_ms));
        add_part(d, kl_bytes_of(&r->purge_ms, sizeof r->purge_ms));
        if (r->position.len != 0) {
            add_version(d, kl_bytes_of(r->position.data, r->position.len));
        }
        kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    } else {
        add_part(d, value);
    }
    return true;
}

static struct kl_buf dump_of(struct world *w, char family)
{
    const struct kl_key from = kl_key_family(family);
    const struct kl_key to = kl_key_prefix_end(&from);
    struct dump d = {w, KL_BUF(KL_BATCH_MAX)};

    CHECK_OK(kl_kv_scan(w->kv, NULL, kl_key_bytes(&from), kl_key_bytes(&to), add_record, &d));
    return d.bytes;
}

void pair_check_same(struct pair *p, struct world *w)
{
    for (const char *family = vault_families; *family != 0; family++) {
        struct kl_buf got = dump_of(w, *family);
        struct kl_buf want = dump_of(&p->control, *family);
        const bool same = kl_bytes_eq(kl_buf_bytes(&got), kl_buf_bytes(&want));

        kl_buf_wipe(&got);
        kl_buf_wipe(&want);
        if (!same) {
            fail_msg("the records '%c' differ: %zu here, %zu in the control group", *family,
                     world_count(w, *family), world_count(&p->control, *family));
        }
    }
    CHECK_EQ(world_count(w, 'w'), world_count(&p->control, 'w'));
    CHECK_EQ(world_count(w, 'A') + world_count(w, 'J') + world_count(w, 'S'), 0);
}

void pair_check_empty(struct world *w)
{
    for (const char *family = "AJLSfgjlopstuvwyz"; *family != 0; family++) {
        if (world_count(w, *family) != 0) {
            fail_msg("%zu records '%c' remain", world_count(w, *family), *family);
        }
    }
}
