/* Tests deadlines and due times across steps of the cluster time, restores and wrong clocks. */
#include "tests/unit/core/move_pair.h"

#include "server/core/calendar.h"
#include "server/core/level.h"
#include "server/core/lifetime.h"

enum {
    RETENTION_MS = 7 * DAY_MS,
    SKIP_MS = 100 * DAY_MS,
    MANY = 3 * KL_PURGE_BATCH_MAX, /* Correcting this many deadlines takes several commands. */
    DAY_S = 86400,
};

static void fixture(struct world *w)
{
    Kluis__Log__Command *create = vault_create("vault", VAULT_ID);

    create->vault_create->vault->version_deletion = true;
    create->vault_create->vault->purge_protection = true;
    world_init(w);
    world_group(w);
    CHECK_OK(world_apply(w, level_raise(KL_LEVEL_18)));
    CHECK_OK(world_apply(w, create));
}

static void delete_secrets(struct world *w, unsigned first, unsigned n)
{
    for (unsigned i = first; i < first + n; i++) {
        char name[16];

        (void)snprintf(name, sizeof name, "s%u", i);
        CHECK_OK(world_apply(w, object_set("vault", VAULT_ID, name, 1000 + i, 2000 + i)));
        CHECK_OK(world_apply(w, object_delete("vault", name)));
    }
}

/* Deletes MANY secrets, one version and one vault. */
static void delete_each_kind(struct world *w)
{
    delete_secrets(w, 0, MANY);
    CHECK_OK(world_apply(w, object_set("vault", VAULT_ID, "db", 20, 30)));
    CHECK_OK(world_apply(w, object_set("vault", VAULT_ID, "db", 20, 31)));
    CHECK_OK(world_apply(w, versions_delete("vault", "db", 30, 0)));
    CHECK_OK(world_apply(w, vault_create("other", 3)));
    CHECK_OK(world_apply(w, vault_delete("other")));
}

static size_t recoverable(struct world *w)
{
    return world_count(w, 't') + world_count(w, 'u') + world_count(w, 'f');
}

/* Checks that the next n purges happen in exactly wait_ms. */
static void check_purges(struct world *w, uint64_t wait_ms, size_t n)
{
    const size_t before = recoverable(w);

    w->now += wait_ms - 1;
    (void)world_work(w);
    CHECK_EQ(recoverable(w), before);
    w->now++;
    (void)world_work(w);
    CHECK_EQ(recoverable(w), before - n);
}

static void step(struct world *w, uint64_t skip_ms, bool give_up)
{
    CHECK_OK(world_apply(w, time_step(w->now, skip_ms, give_up)));
    w->now += skip_ms;
}

TEST(calendar, steps_keep_the_remaining_retention)
{
    struct world w;

    fixture(&w);
    delete_each_kind(&w);
    w.now += 2 * DAY_MS;
    step(&w, SKIP_MS, false);
    /* This secret's deadline has not been corrected yet, and neither kind of purge may take it. */
    CHECK(world_apply(&w, object_purge("vault", "s99")) != KL_OK);
    CHECK_OK(world_apply(
        &w, purge_due(KL_KIND_SECRET, VAULT_ID, "s99", 1099, w.now - SKIP_MS + 5 * DAY_MS)));
    CHECK_EQ(world_apply(&w, time_step(w.now, SKIP_MS, false)), KL_UNAVAILABLE);
    (void)world_work(&w);
    delete_secrets(&w, MANY, 1);
    step(&w, SKIP_MS, false);
    check_purges(&w, 5 * DAY_MS, MANY + 2);
    check_purges(&w, 2 * DAY_MS, 1);
    world_done(&w);
}

/* The first attempt prepares this group and then fails. A deletion falls between the phases. */
TEST(calendar, a_repeated_step_counts_once)
{
    struct world w;

    fixture(&w);
    delete_each_kind(&w);
    CHECK_OK(world_apply(&w, time_step(w.now, SKIP_MS, false)));
    CHECK_OK(world_apply(&w, time_step(w.now, SKIP_MS, false)));
    (void)world_work(&w);
    delete_secrets(&w, MANY, 1);
    w.now += SKIP_MS;
    check_purges(&w, RETENTION_MS, MANY + 3);
    world_done(&w);
}

TEST(calendar, allowances_can_be_given_up_later)
{
    struct world w;

    fixture(&w);
    delete_each_kind(&w);
    step(&w, 3 * DAY_MS, false);
    (void)world_work(&w);
    /* A new deletion must not inherit the allowance of an earlier one. */
    CHECK_OK(world_apply(&w, object_recover("vault", "s1")));
    CHECK_OK(world_apply(&w, object_delete("vault", "s1")));
    step(&w, 0, true);
    check_purges(&w, 4 * DAY_MS, MANY + 1);
    check_purges(&w, 3 * DAY_MS, 1);
    world_done(&w);
}

TEST(calendar, an_untaken_step_hastens_nothing)
{
    struct world w;

    fixture(&w);
    delete_secrets(&w, 0, 1);
    CHECK_OK(world_apply(&w, clock_update(w.now + SKIP_MS)));
    CHECK_OK(world_apply(&w, time_step(w.now, SKIP_MS, false)));
    CHECK_OK(world_apply(&w, clock_update(w.now)));
    delete_secrets(&w, 1, 1);
    CHECK_EQ(w.result->object->purge_ms, w.now + RETENTION_MS);
    step(&w, 0, true);
    step(&w, SKIP_MS / 2, false);
    check_purges(&w, RETENTION_MS, 2);
    world_done(&w);
}

static void mark_restored(struct world *w)
{
    const struct kl_key key = kl_key_clock();
    Kluis__Store__ClockRecord clock = KLUIS__STORE__CLOCK_RECORD__INIT;
    struct kl_batch batch;
    size_t len = 0;
    uint8_t *packed;

    clock.restored_ms = 1;
    packed = packed_of(&clock.base, &len);
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of(packed, len));
    CHECK_OK(kl_kv_write(w->kv, &batch, false));
    kl_batch_done(&batch);
    kl_free(packed);
}

/* The step comes before the day of grace begins, while it is being stored, or afterwards. */
TEST(calendar, no_step_shortens_the_grace_of_a_restore)
{
    for (int progress = 0; progress < 3; progress++) {
        Kluis__Log__Command *begin;
        struct world w;

        fixture(&w);
        delete_each_kind(&w);
        mark_restored(&w);
        w.now += 2 * RETENTION_MS;
        CHECK(world_apply(&w, object_purge("vault", "s1")) != KL_OK);
        begin = clock_update(w.now);
        begin->clock_update->begin_grace = progress > 0;
        CHECK_OK(world_apply(&w, begin));
        CHECK(progress < 2 || world_work(&w) != 0);
        step(&w, SKIP_MS, true);
        check_purges(&w, DAY_MS, MANY + 2);
        world_done(&w);
    }
}

TEST(calendar, an_allowance_follows_a_moving_vault)
{
    static const Kluis__Log__MoveStep__Action before[] = {
        KL_MOVE_ACTION(BEGIN), KL_MOVE_ACTION(FREEZE), KL_MOVE_ACTION(SWITCH),
        KL_MOVE_ACTION(ACTIVATE), KL_MOVE_ACTION(CLEAN)};

    for (size_t i = 0; i < sizeof before / sizeof before[0]; i++) {
        struct step next;
        struct pair p;

        pair_init(&p);
        delete_secrets(&p.group[0], 0, MANY);
        pair_start(&p);
        pair_run_to(&p, before[i], &next);
        step(&p.group[0], SKIP_MS, false);
        step(&p.group[1], SKIP_MS, false);
        (void)world_work(&p.group[1]);
        CHECK_OK(pair_apply(&p, &next));
        (void)world_work(&p.group[0]);
        (void)pair_finish(&p);
        CHECK(pair_home(&p) == &p.group[1]);
        check_purges(&p.group[1], RETENTION_MS, MANY);
        step_done(&next);
        pair_done(&p);
    }
}

static bool note_first(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    (void)due;
    *(uint64_t *)arg = due_ms;
    return false;
}

/* Returns how long the next backup or lifetime action is away. */
static uint64_t next_action_in(struct world *w)
{
    uint64_t due_ms = 0;

    (void)world_work(w);
    CHECK_OK(kl_core_actions(&w->view, UINT64_MAX - 1, note_first, &due_ms));
    return due_ms - kl_core_calendar_ms(&w->view, w->now);
}

/* Creates a key that is rotated after 30 days. */
static void create_key(struct world *w)
{
    Kluis__Store__Span span = KLUIS__STORE__SPAN__INIT;
    Kluis__Store__LifetimeAction action = KLUIS__STORE__LIFETIME_ACTION__INIT;
    Kluis__Store__LifetimeAction *actions[] = {&action};
    Kluis__Store__LifetimePolicy policy = KLUIS__STORE__LIFETIME_POLICY__INIT;
    Kluis__Log__Command *set = object_set("vault", VAULT_ID, "key", 20, 30);

    span.seconds = 30ULL * DAY_S;
    action.action = KL_LIFETIME_RENEW;
    action.after_create = &span;
    policy.actions = actions;
    policy.n_actions = 1;
    set->object_set->kind = KL_KIND_KEY;
    set->object_set->lifetime = &policy;
    CHECK_OK(world_apply(w, set));
    set->object_set->lifetime = NULL;
}

TEST(calendar, rotations_follow_the_calendar)
{
    for (int confirmed = 0; confirmed < 2; confirmed++) {
        struct world w;

        fixture(&w);
        CHECK_OK(world_apply(&w, clock_update(w.now + SKIP_MS)));
        create_key(&w);
        CHECK_EQ(next_action_in(&w), 30 * DAY_MS);
        if (confirmed) {
            step(&w, SKIP_MS, false);
            CHECK_EQ(next_action_in(&w), 30 * DAY_MS);
        }
        /* Without the step, the clocks were wrong, and so are the dates of the version. */
        CHECK_OK(world_apply(&w, clock_update(w.now)));
        CHECK_EQ(next_action_in(&w), confirmed ? 30 * DAY_MS : 0);
        world_done(&w);
    }
}

/* Once the cluster time has passed a version's date, clocks that go back neither postpone its
 * rotation nor cause one. */
TEST(calendar, clocks_go_back_after_a_step)
{
    struct world w;

    fixture(&w);
    CHECK_OK(world_apply(&w, clock_update(w.now + 50 * KL_DAY_MS)));
    create_key(&w);
    step(&w, 50 * KL_DAY_MS, false);
    CHECK_OK(world_apply(&w, clock_update(w.now - 50 * KL_DAY_MS)));
    CHECK_EQ(next_action_in(&w), 30 * DAY_MS);
    world_done(&w);
}

TEST(calendar, a_schedule_from_the_future_postpones_no_backup)
{
    Kluis__Store__BackupSchedule schedule = KLUIS__STORE__BACKUP_SCHEDULE__INIT;
    Kluis__Log__Command *update;
    struct world w;

    fixture(&w);
    CHECK_OK(world_apply(&w, clock_update(w.now + 400 * KL_DAY_MS)));
    schedule.every_s = DAY_S;
    schedule.first_s = w.now / 1000 + 400ULL * DAY_S;
    update = vault_update("vault");
    update->vault_update->set_backup = true;
    update->vault_update->backup = &schedule;
    CHECK_OK(world_apply(&w, update));
    update->vault_update->backup = NULL;
    CHECK_EQ(next_action_in(&w), DAY_MS);
    CHECK_OK(world_apply(&w, clock_update(w.now)));
    CHECK_EQ(next_action_in(&w), DAY_MS);
    world_done(&w);
}

TEST(calendar, early_expiry_events_are_sent_again)
{
    Kluis__Log__Command *set;
    struct world w;

    fixture(&w);
    set = object_set("vault", VAULT_ID, "db", 20, 30);
    set->object_set->version->meta->attributes->expires_s = (w.now + SKIP_MS) / 1000;
    CHECK_OK(world_apply(&w, set));
    CHECK_OK(world_apply(&w, clock_update(w.now + SKIP_MS)));
    CHECK_EQ(world_work(&w), 2);
    CHECK_EQ(world_count(&w, 'j'), 0);
    CHECK_OK(world_apply(&w, clock_update(w.now)));
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'j'), 1);
    world_done(&w);
}

TEST(calendar, a_step_removes_no_recent_event)
{
    struct world w;
    size_t records;

    fixture(&w);
    delete_secrets(&w, 0, 3);
    records = world_count(&w, 'h');
    step(&w, SKIP_MS, false);
    CHECK_OK(world_apply(&w, clock_update(w.now)));
    CHECK_EQ(world_count(&w, 'h'), records);
    w.now += KL_EVENTS_KEEP_DAYS * DAY_MS;
    CHECK_OK(world_apply(&w, clock_update(w.now)));
    CHECK(world_count(&w, 'h') < records);
    world_done(&w);
}
