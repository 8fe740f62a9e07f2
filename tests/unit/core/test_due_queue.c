/* Tests that the work for one due action or backup does not grow with the number that are due. */
#include "tests/unit/core/fake_group.h"

#include "server/retention/due_queue.h"
#include "server/retention/lifetime_runner.h"

enum { PERIOD_MS = 1000, TICK_MS = 100, MINUTE_TICKS = 600, LATER_MS = 3600000 };

struct bench {
    struct world w;
    struct kl_group group;
    struct kl_due_queue q;
    struct kl_view under;
    kl_scan_fn fn;
    unsigned scans, records; /* The work that the store has done. */
    uint64_t taken_ms;       /* The due time of the last item that was taken. */
    kl_vault_reconciler_reply_fn done;
    void *done_arg;
    unsigned calls, wakes;
};

static struct bench b;

static bool count_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    b.records++;
    return b.fn(arg, key, value);
}

static enum kl_status count_scan(void *ctx, struct kl_bytes from, struct kl_bytes to, kl_scan_fn fn,
                                 void *arg)
{
    b.scans++;
    b.fn = fn;
    return b.under.scan(ctx, from, to, count_record, arg);
}

static void begin(bool backups)
{
    b = (struct bench){.scans = 0};
    world_init(&b.w);
    world_group(&b.w);
    fake_group_init(&b.group, &b.w, 1);
    b.q =
        (struct kl_due_queue){.clock = &b.group.clock, .backups = backups, .period_ms = PERIOD_MS};
    b.under = b.w.view;
    b.w.view.scan = count_scan;
}

static void end(void)
{
    CHECK_EQ(b.group.open_reads, 0);
    world_done(&b.w);
}

/* Stores n records that are due one millisecond after another. No test removes them, as if every
 * action failed. */
static void schedule(uint32_t kind, uint64_t first_ms, unsigned n)
{
    Kluis__Store__DueRecord due = KLUIS__STORE__DUE_RECORD__INIT;
    char name[] = "name";
    struct kl_batch batch;
    uint8_t *packed;
    size_t len;

    due.kind = kind;
    due.vault = due.name = name;
    due.vault_id = due.object_id = pb_id(2);
    packed = packed_of(&due.base, &len);
    kl_batch_init(&batch, 1 << 24);
    for (unsigned i = 0; i < n; i++) {
        const struct kl_key key = kl_key_due(first_ms + i, id_of(2), kind, name);

        kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of(packed, len));
    }
    CHECK_OK(kl_kv_write(b.w.kv, &batch, false));
    kl_batch_done(&batch);
    kl_free(packed);
    b.w.index++;
}

static bool take(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    (void)arg;
    CHECK_EQ(due->kind == KL_KIND_VAULT, b.q.backups);
    b.taken_ms = due_ms;
    return false;
}

/* Returns the due time of the next item after a pause of `ms`, or 0 if there is none. */
static uint64_t next(uint64_t ms)
{
    fake_group_sleep(&b.group, ms);
    return kl_due_queue_next(&b.q, &b.group, take, NULL) ? b.taken_ms : 0;
}

TEST(due_queue, reads_one_record_for_each_item)
{
    begin(false);
    schedule(KL_KIND_KEY, 1, 5000);
    for (unsigned i = 1; i <= 5000; i++) {
        CHECK_EQ(next(0), i);
    }
    CHECK_EQ(b.records, 5000);
    CHECK_EQ(next(0), 0);
    CHECK_EQ(next(PERIOD_MS - 1), 0);
    CHECK_EQ(next(1), 1); /* The items are still due, although the state has not changed. */
    end();
}

/* A stream of new items cannot keep the queue from returning to an earlier one. */
TEST(due_queue, finds_an_item_behind_it)
{
    begin(false);
    schedule(KL_KIND_KEY, b.w.now, 5000);
    CHECK_EQ(next(0), b.w.now);
    schedule(KL_KIND_CERTIFICATE, 7, 1);
    CHECK_EQ(next(PERIOD_MS), 0);
    CHECK_EQ(next(0), 7);
    end();
}

TEST(due_queue, idle_group_is_not_scanned)
{
    uint64_t due_ms;

    begin(true);
    due_ms = b.w.now + LATER_MS;
    schedule(KL_KIND_VAULT, due_ms, 100);
    for (unsigned i = 0; i < MINUTE_TICKS; i++) {
        CHECK_EQ(next(TICK_MS), 0);
    }
    CHECK_EQ(b.scans, 1);
    CHECK_EQ(next(due_ms - b.w.now - 1), 0);
    CHECK_EQ(next(1), due_ms);
    end();
}

TEST(due_queue, change_ends_the_idle_time)
{
    begin(true);
    CHECK_EQ(next(0), 0);
    schedule(KL_KIND_VAULT, 7, 1);
    CHECK_EQ(next(PERIOD_MS), 7);
    end();
}

TEST(due_queue, clock_is_set_back)
{
    begin(false);
    schedule(KL_KIND_KEY, b.w.now - 1, 2);
    CHECK_EQ(next(0), b.w.now - 1);
    b.w.now -= 10;
    CHECK_EQ(next(0), 0);
    end();
}

/* Returns the records that the queue of backups reads in a busy minute while n keys are due. */
static unsigned cost_beside(unsigned n)
{
    begin(true);
    schedule(KL_KIND_KEY, 1, n);
    for (unsigned i = 0; i < MINUTE_TICKS; i++) {
        b.w.index++;
        CHECK_EQ(next(TICK_MS), 0);
    }
    end();
    return b.records;
}

TEST(due_queue, backlog_of_the_other_kind)
{
    const unsigned small = cost_beside(1000);

    CHECK(cost_beside(10000) <= small);
}

/* ---- the lifetime-action runner ---- */

static enum kl_status call(void *ctx, uint16_t group, const struct kl_method *method,
                           struct kl_bytes request, kl_vault_reconciler_reply_fn done, void *arg)
{
    (void)ctx;
    (void)group;
    (void)method;
    (void)request;
    b.calls++;
    b.done = done;
    b.done_arg = arg;
    return KL_OK;
}

static void wake(void *ctx, uint64_t at_us)
{
    (void)ctx;
    CHECK_EQ(at_us, b.group.mono_us);
    b.wakes++;
}

static void answer(enum kl_status status)
{
    b.done(b.done_arg, status, kl_bytes_of(NULL, 0));
}

TEST(lifetime_runner, pauses_only_after_a_failure)
{
    const struct kl_vault_reconciler_options options = {
        .group = &b.group, .clock = &b.group.clock, .call = call, .again = wake};
    struct kl_lifetime_runner *runner = NULL;

    begin(false);
    schedule(KL_KIND_KEY, 1, 200);
    CHECK_OK(kl_lifetime_runner_new(&options, &runner));
    for (unsigned i = 1; i <= 100; i++) {
        kl_lifetime_runner_tick(runner);
        kl_lifetime_runner_tick(runner);
        CHECK_EQ(b.calls, i); /* Only one action runs at a time. */
        answer(KL_OK);
        CHECK_EQ(b.wakes, i);
    }
    kl_lifetime_runner_tick(runner);
    answer(KL_NO_SPACE);
    kl_lifetime_runner_tick(runner);
    CHECK_EQ(b.calls, 101);
    fake_group_sleep(&b.group, TICK_MS);
    kl_lifetime_runner_tick(runner);
    CHECK_EQ(b.calls, 102);
    CHECK_EQ(b.records, 102 + 200); /* One search for failures has read each record once more. */
    kl_lifetime_runner_free(runner);
    answer(KL_OK); /* A reply after the release wakes nothing. */
    CHECK_EQ(b.wakes, 100);
    end();
}
