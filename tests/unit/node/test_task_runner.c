/* Tests the runner of background tasks with a fake clock, with and without threads. */
#include "server/node/tasks/runner.h"

#include "tests/lib/test.h"

#include <semaphore.h>
#include <stdatomic.h>

enum { START_US = 5000000, PAUSE_US = 1000000000 };

struct scene {
    atomic_ullong now_us;
    struct kl_clock clock;
    struct kl_runner *runner;
    struct kl_task *task;
    enum kl_status status;         /* The result of each round. */
    void (*work)(struct scene *s); /* Runs in each round; may be NULL. */
    unsigned rounds;
    bool slept;
    sem_t entered, released;
};

static uint64_t mono_us(void *ctx)
{
    return ((struct scene *)ctx)->now_us;
}

static uint64_t wall_ms(void *ctx)
{
    return mono_us(ctx) / 1000;
}

static struct kl_round run_round(void *ctx)
{
    struct scene *s = ctx;

    s->rounds++;
    if (s->work != NULL) {
        s->work(s);
    }
    return (struct kl_round){s->status, PAUSE_US};
}

static void begin(struct scene *s, void (*work)(struct scene *s))
{
    *s = (struct scene){.now_us = START_US, .clock = {s, mono_us, wall_ms}, .work = work};
    CHECK_EQ(sem_init(&s->entered, 0, 0), 0);
    CHECK_EQ(sem_init(&s->released, 0, 0), 0);
    CHECK_OK(kl_runner_new(&(struct kl_runner_options){.clock = &s->clock}, &s->runner));
    s->task = kl_runner_add(s->runner, KL_TASK_MOVES, run_round, s);
}

static void end(struct scene *s)
{
    kl_runner_stop(s->runner, KL_TASK_MOVES);
    kl_runner_free(s->runner);
    (void)sem_destroy(&s->entered);
    (void)sem_destroy(&s->released);
}

static struct kl_task_report report(const struct scene *s)
{
    struct kl_task_report out;

    CHECK(kl_runner_report(s->runner, KL_TASK_MOVES, &out));
    return out;
}

/* Advances the clock, polls, and returns the number of rounds so far. */
static unsigned rounds_after(struct scene *s, uint64_t us)
{
    s->now_us += us;
    (void)kl_runner_poll(s->runner);
    return s->rounds;
}

static struct kl_task_report round_with(struct scene *s, uint64_t after_us, enum kl_status status)
{
    s->status = status;
    kl_task_wake(s->task);
    (void)rounds_after(s, after_us);
    return report(s);
}

static void take_seven_us(struct scene *s)
{
    s->now_us += 7;
}

TEST(runner, the_pause_begins_when_the_round_ends)
{
    struct scene s;

    begin(&s, take_seven_us);
    CHECK_EQ(kl_runner_poll(s.runner), START_US + 7 + PAUSE_US);
    CHECK_EQ(rounds_after(&s, PAUSE_US - 1), 1);
    CHECK_EQ(rounds_after(&s, 1), 2);
    end(&s);
}

TEST(runner, the_earliest_wake_up_survives_a_round_before_it)
{
    struct scene s;

    begin(&s, NULL);
    kl_task_wake_at(s.task, START_US + 10);
    kl_task_wake_at(s.task, START_US + 20);
    CHECK_EQ(rounds_after(&s, 0), 1);
    CHECK_EQ(rounds_after(&s, 9), 1);
    CHECK_EQ(rounds_after(&s, 1), 2);
    CHECK_EQ(rounds_after(&s, 10), 2);
    end(&s);
}

TEST(runner, absent_and_stopped_tasks_neither_run_nor_report)
{
    struct kl_task_report out;
    struct scene s;

    begin(&s, NULL);
    CHECK(!kl_runner_report(s.runner, KL_TASK_ISSUERS, &out));
    kl_runner_stop(s.runner, KL_TASK_ISSUERS);
    kl_runner_stop(s.runner, KL_TASK_MOVES);
    kl_task_wake(s.task);
    CHECK_EQ(rounds_after(&s, PAUSE_US), 0);
    CHECK(!kl_runner_report(s.runner, KL_TASK_MOVES, &out));
    end(&s);
}

TEST(runner, only_an_unbroken_series_of_faults_is_failing)
{
    struct scene s;

    begin(&s, NULL);
    CHECK_EQ(round_with(&s, 0, KL_OK).failure_ms, 0);
    CHECK(!round_with(&s, PAUSE_US, KL_IO).failing);
    CHECK(!round_with(&s, KL_TASK_FAILING_US - 1, KL_IO).failing);
    CHECK(round_with(&s, 1, KL_NO_MEMORY).failing);
    CHECK_EQ(report(&s).fault, KL_NO_MEMORY);
    CHECK_EQ(report(&s).success_ms, START_US / 1000);
    CHECK(!round_with(&s, 1000, KL_OK).failing);
    CHECK_EQ(report(&s).failure_ms, wall_ms(&s) - 1);
    CHECK(!round_with(&s, 1, KL_IO).failing);
    s.now_us += PAUSE_US;
    CHECK(!report(&s).failing && !report(&s).stuck);
    end(&s);
}

TEST(runner, the_state_of_the_cluster_is_no_fault)
{
    static const enum kl_status ordinary[] = {KL_NOT_LEADER, KL_UNAVAILABLE, KL_TIMEOUT,
                                              KL_SEALED,     KL_NOT_FOUND,   KL_CANCELLED};
    struct scene s;

    begin(&s, NULL);
    for (size_t i = 0; i < sizeof ordinary / sizeof ordinary[0]; i++) {
        CHECK_EQ(round_with(&s, PAUSE_US, ordinary[i]).failure_ms, 0);
        CHECK_EQ(kl_first_fault(ordinary[i], KL_IO), KL_IO);
    }
    end(&s);
}

static void work_slowly(struct scene *s)
{
    s->now_us += KL_TASK_STUCK_US - 1;
    CHECK(!report(s).stuck);
    s->now_us += 1;
    CHECK(report(s).stuck);
    CHECK(kl_task_continue(s->task));
    CHECK(!report(s).stuck);
}

TEST(runner, a_long_round_is_stuck_only_without_progress)
{
    struct scene s;

    begin(&s, work_slowly);
    CHECK_EQ(rounds_after(&s, 0), 1);
    end(&s);
}

static void block(struct scene *s)
{
    (void)sem_post(&s->entered);
    (void)sem_wait(&s->released);
}

/* The clock never reaches the end of the pause, so a lost wake-up would hang this test. */
TEST(runner, a_thread_misses_no_wake_up_during_or_after_its_round)
{
    struct scene s;

    begin(&s, block);
    CHECK_OK(kl_runner_start(s.runner));
    CHECK_OK(kl_runner_start(s.runner)); /* This must not start a second thread. */
    for (unsigned i = 0; i < 100; i++) {
        (void)sem_wait(&s.entered);
        kl_task_wake(s.task);
        (void)sem_post(&s.released);
        (void)sem_wait(&s.entered);
        (void)sem_post(&s.released);
        kl_task_wake(s.task);
    }
    (void)sem_wait(&s.entered);
    s.now_us += KL_TASK_STUCK_US;
    CHECK(report(&s).stuck);
    (void)sem_post(&s.released);
    end(&s);
    CHECK_EQ(s.rounds, 201);
}

static void sleep_long(struct scene *s)
{
    (void)sem_post(&s->entered);
    s->slept = kl_task_sleep(s->task, PAUSE_US);
}

TEST(runner, only_a_stop_ends_a_sleep)
{
    struct scene s;

    begin(&s, sleep_long);
    CHECK_OK(kl_runner_start(s.runner));
    (void)sem_wait(&s.entered);
    kl_task_wake(s.task);
    end(&s);
    CHECK(!s.slept && s.rounds == 1);
}
