/* Tests that the webhooks of some vaults cannot take all senders or tests from the others. */
#include "server/node/tasks/webhooks/webhook_queue.h"

#include "common/limits.h"
#include "tests/lib/test.h"

enum { VAULTS = 8, EACH = 16 };

struct site {
    struct kl_webhook_queue q;
    uint8_t ids[VAULTS][KL_ID_LEN];
    struct kl_send_job jobs[VAULTS][EACH];
};

/* Adds EACH jobs of a vault, and returns how many jobs start. */
static unsigned start(struct site *s, uint8_t vault, enum kl_send_kind kind)
{
    unsigned n = 0;

    s->ids[vault][0] = vault;
    for (size_t i = 0; i < EACH; i++) {
        s->jobs[vault][i] = (struct kl_send_job){kind, s->ids[vault], NULL};
        CHECK(kl_webhook_queue_add(&s->q, &s->jobs[vault][i]) || kind == KL_SEND_TEST);
    }
    while (kl_webhook_queue_take(&s->q) != NULL) {
        n++;
    }
    return n;
}

TEST(webhook_queue, slow_vaults_leave_a_sender_for_each_other_vault)
{
    struct site s = {.q = {.jobs_n = 0}};
    unsigned finished = 1;

    for (unsigned vault = 0; vault < VAULTS; vault++) {
        CHECK_EQ(start(&s, (uint8_t)vault, KL_SEND_HEALTHY), vault < 3 ? EACH : 1);
    }
    kl_webhook_queue_finish(&s.q, &s.jobs[5][0]);
    CHECK(kl_webhook_queue_take(&s.q) == &s.jobs[5][1]);
    for (; s.q.running != NULL; finished++) {
        kl_webhook_queue_finish(&s.q, s.q.running);
        (void)kl_webhook_queue_take(&s.q);
    }
    CHECK_EQ(finished, VAULTS * EACH);
    CHECK_EQ(s.q.jobs_n, 0);
}

TEST(webhook_queue, failing_webhooks_get_half_of_the_senders)
{
    struct site s = {.q = {.jobs_n = 0}};

    CHECK_EQ(start(&s, 0, KL_SEND_FAILING), EACH);
    CHECK_EQ(start(&s, 1, KL_SEND_FAILING), EACH);
    CHECK_EQ(start(&s, 2, KL_SEND_FAILING), 0);
    CHECK_EQ(start(&s, 3, KL_SEND_HEALTHY), EACH);
}

TEST(webhook_queue, one_vault_cannot_take_all_tests)
{
    struct site s = {.q = {.jobs_n = 0}};

    CHECK_EQ(start(&s, 0, KL_SEND_TEST), KL_WEBHOOK_TESTS_SHARED);
    for (unsigned vault = 1; vault < VAULTS; vault++) {
        CHECK_EQ(start(&s, (uint8_t)vault, KL_SEND_TEST), vault <= 4 ? 1 : 0);
    }
    CHECK_EQ(s.q.jobs_n, KL_WEBHOOK_TESTS_MAX);
}
