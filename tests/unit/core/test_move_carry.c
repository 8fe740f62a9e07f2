/* Tests that the event feed, request ids, HSM uses and vault lists hold through a vault move. */
#include "server/core/level.h"
#include "server/core/move/departed.h"
#include "server/core/records/events.h"
#include "server/core/records/feed.h"
#include "server/core/records/usage.h"
#include "tests/unit/core/move_pair.h"

#include "item.pb-c.h"

#define ACTION(name) KL_MOVE_ACTION(name)

enum { WEEK_MS = KL_EVENTS_KEEP_DAYS * DAY_MS, SEEN_MAX = 1024, LONG_MS = 3 * KL_DEADLINE_MAX_MS };

/* Builds the command that creates the secret number n. */
static Kluis__Log__Command *set(unsigned n)
{
    static char name[16];

    (void)snprintf(name, sizeof name, "s%u", n);
    return object_set("vault", VAULT_ID, name, 1000 + n, 100000 + n);
}

static void run_through(struct pair *p, Kluis__Log__MoveStep__Action action)
{
    struct step step;

    pair_run_to(p, action, &step);
    CHECK_OK(pair_apply(p, &step));
    step_done(&step);
}

static void move(struct pair *p)
{
    pair_start(p);
    CHECK_EQ(pair_finish(p), KL_MOVE_FINISHED);
}

/* Advances the time, and applies enough entries for the bounded sweeps to finish. */
static void wait_long(struct pair *p, uint64_t ms)
{
    pair_wait(p, ms);
    for (unsigned i = 0; i < 12; i++) {
        pair_wait(p, 0);
    }
}

/* The command that deletes a signing request also writes a version of an object that it does not
 * name. */
TEST(carry, a_request_that_is_deleted_during_the_copy_arrives)
{
    Kluis__Item__CertificateRequest request = KLUIS__ITEM__CERTIFICATE_REQUEST__INIT;
    Kluis__Store__CertificatePolicy policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    Kluis__Store__KeyPart key = KLUIS__STORE__KEY_PART__INIT;
    Kluis__Store__ItemRecord item = KLUIS__STORE__ITEM_RECORD__INIT;
    Kluis__Log__ItemPut put = KLUIS__LOG__ITEM_PUT__INIT;
    Kluis__Log__ItemDelete drop = KLUIS__LOG__ITEM_DELETE__INIT;
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    uint8_t value[1024];
    struct pair p;

    pair_init(&p);
    request.certificate = &policy;
    request.key = &key;
    request.object_id = pb_id(70);
    request.version_id = pb_id(71);
    request.sealed = pb_text("ciphertext");
    request.wrapped_key = set(0)->object_set->wrapped_key;
    item.kind = drop.kind = KL_ITEM_REQUEST;
    item.name = drop.name = (char *)(uintptr_t) "web";
    item.item_id = drop.expected_id = pb_id(72);
    item.value = (ProtobufCBinaryData){protobuf_c_message_pack(&request.base, value), value};
    put.vault = drop.vault = (char *)(uintptr_t) "vault";
    put.vault_id = drop.vault_id = pb_id(VAULT_ID);
    put.item = &item;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEM_PUT;
    cmd.item_put = &put;
    CHECK_OK(pair_write(&p, &cmd));

    pair_start(&p);
    run_through(&p, ACTION(FREEZE));
    pair_wait(&p, KL_MOVE_FREEZE_MS);
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEM_DELETE;
    cmd.item_delete = &drop;
    CHECK_OK(pair_write(&p, &cmd));
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    CHECK_EQ(world_count(&p.group[1], 'o'), 1);
    pair_check_same(&p, &p.group[1]);
    pair_done(&p);
}

/* ---- the event feed ---- */

struct seen {
    struct kl_event_place places[SEEN_MAX];
    char names[SEEN_MAX][16];
    size_t n;
};

static bool see(void *arg, struct kl_event_place place, uint64_t time_ms,
                const Kluis__Store__EventRecord *event)
{
    struct seen *s = arg;

    (void)time_ms;
    CHECK(s->n < SEEN_MAX);
    s->places[s->n] = place;
    (void)snprintf(s->names[s->n++], sizeof s->names[0], "%s", event->name);
    return true;
}

/* Appends the events after *place to *s. */
static enum kl_status follow(struct world *w, struct kl_event_place *place, struct seen *s)
{
    bool more = false;

    return kl_core_events(&w->view, id_of(VAULT_ID), place, SEEN_MAX, &more, see, s);
}

static size_t count_events(struct world *w)
{
    struct kl_event_place start = {0, 0};
    struct seen s = {.n = 0};

    CHECK_OK(follow(w, &start, &s));
    return s.n;
}

/* Returns the position that a reader gets at the end of the feed. */
static struct kl_event_place end_of(struct world *w)
{
    struct kl_feed feed;

    CHECK_OK(kl_core_feed(&w->view, id_of(VAULT_ID), &feed));
    return (struct kl_event_place){kl_feed_index(&feed, w->index), UINT32_MAX};
}

/* A reader polls while the vault moves back and forth under writes, between logs of very different
 * lengths, and while old events expire. It must get the control group's events. */
TEST(carry, a_reader_gets_each_event_once)
{
    static struct seen got, want, kept;
    struct kl_event_place place = {0, 0}, control = {0, 0};
    unsigned written = 0;
    struct pair p;

    pair_init(&p);
    p.records = 7;
    for (unsigned round = 0; round < 6; round++) {
        struct step step;

        pair_start(&p);
        p.group[round % 3 == 0 ? p.move.source : p.move.target].index += 100000;
        for (unsigned n = 0; pair_next(&p, &step); n++) {
            struct world *home;

            CHECK_OK(pair_apply(&p, &step));
            step_done(&step);
            p.move.cancel = round == 3 && n > 8;
            home = pair_home(&p);
            if (home != NULL && n % 3 == 0 && world_apply(home, set(written)) == KL_OK) {
                CHECK_OK(world_apply(&p.control, set(written++)));
            }
            pair_wait(&p, 20);
            if (home != NULL) {
                CHECK_OK(follow(home, &place, &got));
                place = end_of(home);
            }
            CHECK_OK(follow(&p.control, &control, &want));
        }
        CHECK_EQ(pair_finish(&p), round == 3 ? KL_MOVE_ABANDONED : KL_MOVE_FINISHED);
        wait_long(&p, 1500);
        CHECK_EQ(count_events(pair_home(&p)), count_events(&p.control));
    }
    CHECK_EQ(got.n, written + 1);
    CHECK_EQ(got.n, want.n);
    CHECK(memcmp(got.names, want.names, sizeof got.names) == 0);

    /* The events that remain still have the positions under which they were first read. */
    place = (struct kl_event_place){0, 0};
    CHECK_OK(follow(pair_home(&p), &place, &kept));
    CHECK(kept.n != 0 && kept.n < got.n);
    for (size_t i = 0; i < kept.n; i++) {
        CHECK_EQ(kept.places[i].index, got.places[got.n - kept.n + i].index);
        CHECK_EQ(kept.places[i].n, got.places[got.n - kept.n + i].n);
    }
    CHECK_STATUS(follow(pair_home(&p), &got.places[0], &kept), KL_TOO_OLD);
    pair_done(&p);
}

TEST(carry, events_expire_at_their_own_time_and_leave_nothing)
{
    struct kl_event_place old;
    struct seen s = {.n = 0};
    struct pair p;

    pair_init(&p);
    old = end_of(&p.group[0]);
    for (unsigned i = 0; i < 3 * KL_EVENTS_SWEEP_MAX; i++) {
        CHECK_OK(pair_write(&p, set(i)));
    }
    pair_wait(&p, WEEK_MS / 2);
    CHECK_OK(pair_write(&p, set(500)));
    move(&p);
    CHECK_OK(pair_write(&p, set(501)));
    wait_long(&p, WEEK_MS / 2 - 1);
    CHECK_OK(follow(&p.group[1], &old, &s));
    CHECK_EQ(s.n, 3 * KL_EVENTS_SWEEP_MAX + 2);
    wait_long(&p, 1);
    CHECK_EQ(count_events(&p.group[1]), 2);
    CHECK_STATUS(follow(&p.group[1], &s.places[0], &s), KL_TOO_OLD);
    CHECK_OK(follow(&p.group[1], &s.places[3 * KL_EVENTS_SWEEP_MAX - 1], &s));

    CHECK_OK(pair_write(&p, vault_delete("vault")));
    CHECK_OK(pair_write(&p, vault_purge("vault")));
    wait_long(&p, WEEK_MS);
    CHECK_EQ(world_count(&p.group[0], 'h'), 0);
    CHECK_EQ(world_count(&p.group[1], 'h'), 0);
    pair_done(&p);
}

/* An expiry in the source would add to the journal, and the switch would then fail. */
TEST(carry, no_event_expires_during_the_freeze)
{
    struct step step;
    struct pair p;

    pair_init(&p);
    for (unsigned round = 0; round < 2; round++) { /* the second time, the event was copied */
        CHECK_OK(pair_write(&p, set(round)));
        if (round == 1) {
            move(&p);
        }
        pair_wait(&p, WEEK_MS - 100);
        pair_start(&p);
        pair_run_to(&p, ACTION(SWITCH), &step);
        pair_wait(&p, 200);
        CHECK_OK(pair_apply(&p, &step));
        step_done(&step);
        CHECK_EQ(p.state[p.move.source]->phase, KL_MOVE_PHASE(SWITCHED));
        CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
        wait_long(&p, 1);
        CHECK_EQ(count_events(pair_home(&p)), 0);
    }
    pair_done(&p);
}

TEST(carry, a_cancelled_move_leaves_no_events_in_the_target)
{
    struct pair p;

    pair_init(&p);
    CHECK_OK(pair_write(&p, set(1)));
    pair_start(&p);
    run_through(&p, ACTION(FREEZE));
    CHECK(world_count(&p.group[1], 'h') != 0);
    p.move.cancel = true;
    CHECK_EQ(pair_finish(&p), KL_MOVE_ABANDONED);
    CHECK_EQ(world_count(&p.group[1], 'h'), 0);
    CHECK_EQ(count_events(&p.group[0]), 2);
    pair_done(&p);
}

/* ---- request ids ---- */

static enum kl_status request(struct world *w, Kluis__Log__Command *cmd, unsigned id)
{
    return world_apply(w, with_request(cmd, id, w->now + KL_DEADLINE_MAX_MS));
}

TEST(carry, a_repeated_request_is_applied_once)
{
    enum { OTHERS = 100 };
    struct pair p;

    pair_init(&p);
    p.records = 3;
    CHECK_OK(world_apply(&p.group[0], vault_create("other", 9)));
    for (unsigned i = 0; i < OTHERS; i++) {
        CHECK_OK(request(&p.group[0], object_set("other", 9, "db", 90, 900 + i), 100 + i));
    }
    CHECK_OK(request(&p.group[0], set(1), 1));
    CHECK_STATUS(request(&p.group[0], object_delete("VAULT", "s2"), 150000), KL_NOT_FOUND);
    p.move.epoch = 1;
    p.move.target = 1;
    run_through(&p, ACTION(FREEZE));
    pair_wait(&p, KL_MOVE_FREEZE_MS);
    CHECK_OK(request(&p.group[0], set(2), 2));
    CHECK_OK(request(&p.group[0], object_delete("vault", "s1"), 3));
    CHECK_OK(request(&p.group[0], object_recover("vault", "s1"), 4));
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    CHECK_EQ(world_count(&p.group[1], 'q'), 5);

    CHECK_OK(request(&p.group[1], set(1), 1));
    CHECK_OK(request(&p.group[1], set(2), 2));
    CHECK_OK(request(&p.group[1], object_delete("vault", "s1"), 3));
    CHECK_STATUS(request(&p.group[1], object_delete("vault", "s2"), 150000), KL_NOT_FOUND);
    CHECK_EQ(count_events(&p.group[1]), 5);
    CHECK_EQ(world_count(&p.group[1], 't'), 0);

    for (unsigned ms = 0; ms < LONG_MS; ms += 5000) {
        pair_wait(&p, 5000);
    }
    CHECK_EQ(world_count(&p.group[1], 'q') + world_count(&p.group[1], 'e'), 0);
    pair_done(&p);
}

/* The target's time is far ahead, so its sweep has passed the expiry time of the ids already. */
TEST(carry, request_ids_from_before_the_upgrade_move_and_expire)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    struct pair p;

    pair_init(&p);
    world_done(&p.group[0]);
    world_init(&p.group[0]);
    world_group(&p.group[0]);
    CHECK_OK(world_apply(&p.group[0], level_raise(KL_LEVEL_13)));
    CHECK_OK(world_apply(&p.group[0], vault_create("vault", VAULT_ID)));
    CHECK_OK(request(&p.group[0], set(1), 1));
    CHECK_OK(world_apply(&p.group[0], level_raise(KL_LEVEL_14)));
    for (unsigned ms = 0; ms < LONG_MS; ms += 5000) {
        p.group[1].now += 5000;
        CHECK_OK(world_apply(&p.group[1], outbox_done(1)));
    }
    move(&p);
    pair_wait(&p, 5000);
    CHECK_OK(request(&p.group[1], set(1), 1));
    CHECK_EQ(p.group[1].result->time_ms, 1000000);
    for (unsigned ms = 0; ms < LONG_MS; ms += 5000) {
        pair_wait(&p, 5000);
    }
    CHECK_OK(kl_core_applied(&p.group[1].view, NULL, &applied));
    CHECK_EQ(applied->requests + world_count(&p.group[1], 'q'), 0);
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    pair_done(&p);
}

/* ---- HSM uses ---- */

static void use(struct world *w, unsigned vault, unsigned version)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__KeyUsed op = KLUIS__LOG__KEY_USED__INIT;

    op.claim_id = pb_id(vault);
    op.version_id = pb_id(version);
    command.op_case = KLUIS__LOG__COMMAND__OP_KEY_USED;
    command.key_used = &op;
    CHECK_OK(world_apply(w, &command));
}

static uint64_t used(struct world *w)
{
    uint64_t n = 0;

    CHECK_OK(kl_core_versions_used(&w->view, id_of(VAULT_ID), w->now, DAY_MS, &n));
    return n;
}

TEST(carry, hsm_uses_move_and_keep_their_time)
{
    struct pair p;

    pair_init(&p);
    p.records = 2;
    use(&p.group[0], 9, 50);
    for (unsigned i = 0; i < 5; i++) {
        use(&p.group[0], VAULT_ID, 50 + i);
    }
    pair_wait(&p, 20 * DAY_MS);
    pair_start(&p);
    run_through(&p, ACTION(FREEZE));
    pair_wait(&p, KL_MOVE_FREEZE_MS);
    use(&p.group[0], VAULT_ID, 50);
    use(&p.group[0], VAULT_ID, 60);
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    CHECK_EQ(used(&p.group[1]), 6);
    CHECK_EQ(world_count(&p.group[1], 'm'), 2 * 6);
    pair_wait(&p, 10 * DAY_MS);
    CHECK_EQ(used(&p.group[1]), 2);
    use(&p.group[1], VAULT_ID, 60);
    CHECK_EQ(world_count(&p.group[1], 'm'), 2 * 2);
    pair_done(&p);
}

/* ---- vault lists ---- */

static bool add_name(void *arg, const Kluis__Store__VaultRecord *vault)
{
    char *names = arg;
    const size_t n = strlen(names);

    (void)snprintf(names + n, 64 - n, "%s%s", vault->name,
                   vault->wrapped_key.len == 0 ? "* " : " ");
    return true;
}

/* Checks the names that a list shows in a group. A star marks a record without a key. */
static void check_list(struct pair *p, uint32_t group, enum kl_want want, const char *after,
                       uint64_t since_ms, const char *expected)
{
    struct kl_departed departed = {p->group[group].view, group, since_ms};
    const struct kl_view view = kl_departed_view(&departed);
    char names[64] = "";

    CHECK_OK(kl_core_vaults(&view, want, after, add_name, names));
    CHECK_STR(names, expected);
}

TEST(carry, a_list_finds_a_vault_that_moves_behind_it)
{
    uint64_t since_ms;
    struct pair p;

    pair_init(&p);
    since_ms = p.group[0].now;
    pair_start(&p);
    run_through(&p, ACTION(SWITCH));
    check_list(&p, 0, KL_WANT_LIVE, "", 0, "vault* ");
    check_list(&p, 1, KL_WANT_LIVE, "", since_ms, "");
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    check_list(&p, 0, KL_WANT_LIVE, "", since_ms, ""); /* the list reaches the target later */
    check_list(&p, 1, KL_WANT_LIVE, "", since_ms, "vault ");

    pair_start(&p);
    CHECK_OK(world_apply(&p.group[1], vault_create("aaa", 8)));
    CHECK_OK(world_apply(&p.group[1], vault_create("zzz", 9)));
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    check_list(&p, 0, KL_WANT_LIVE, "", since_ms, "vault ");
    check_list(&p, 1, KL_WANT_LIVE, "", since_ms, "aaa vault* zzz ");
    check_list(&p, 1, KL_WANT_LIVE, "aaa", since_ms, "vault* zzz ");
    check_list(&p, 1, KL_WANT_LIVE, "vault", since_ms, "zzz ");
    check_list(&p, 1, KL_WANT_DELETED, "", since_ms, "");
    check_list(&p, 1, KL_WANT_LIVE, "", since_ms + 1, "aaa zzz "); /* a list that began later */
    pair_done(&p);
}

TEST(carry, a_list_finds_a_deleted_vault_that_moves)
{
    struct pair p;

    pair_init(&p);
    CHECK_OK(pair_write(&p, vault_delete("vault")));
    pair_start(&p);
    run_through(&p, ACTION(SWITCH));
    check_list(&p, 0, KL_WANT_DELETED, "", 0, "vault* ");
    check_list(&p, 0, KL_WANT_LIVE, "", 0, "");
    CHECK_EQ(pair_finish(&p), KL_MOVE_FINISHED);
    check_list(&p, 0, KL_WANT_DELETED, "", 0, "");
    check_list(&p, 1, KL_WANT_DELETED, "", 0, "vault ");
    pair_done(&p);
}
