/* Tests that a replaced signing key outlasts its tokens, also when the cluster time steps. */
#include "server/identity/authority.h"
#include "tests/unit/rpc/fixtures/people.h"

#define LAG_MS  (10 * KL_DAY_MS)
#define WAIT_MS (2 * KL_TOKEN_LIFE_MS)

enum { MARGIN_MS = 600000 };

/* Lets time pass, runs the leader's maintenance, and returns the number of signing keys. */
static size_t keys_after(struct fix *f, uint64_t wait_ms)
{
    const Kluis__V1__KeysRequest req = KLUIS__V1__KEYS_REQUEST__INIT;
    struct answer a;
    size_t n;

    atomic_fetch_add(&f->wall_ahead_ms, wait_ms);
    people_tend(f);
    a = call(f, "/kluis.v1.Identity/Keys", &req.base);
    CHECK_OK(a.st);
    n = ((const Kluis__V1__KeysResponse *)a.response)->n_keys;
    answer_free(&a);
    return n;
}

/* Sends the metadata group the first or the second phase of confirm-time. */
static void record_step(struct fix *f, bool taken)
{
    Kluis__V1__StepTimeRequest req = KLUIS__V1__STEP_TIME_REQUEST__INIT;
    const struct ask ask = {
        .method = "/kluis.v1.Internal/StepTime", .request = &req.base, .from_node = 1};
    struct answer a;

    req.from_ms = kl_clock_wall_ms(&f->clock);
    req.to_ms = kl_clock_wall_ms(&f->calendar);
    req.take = taken;
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    answer_free(&a);
}

/* Returns a fixture that has replaced its signing key and prepared a step. */
static struct fix *before_a_step(void)
{
    const Kluis__V1__RotateKeyRequest rotate = KLUIS__V1__ROTATE_KEY_REQUEST__INIT;
    struct fix *f = people_new();

    atomic_store(&f->lag_ms, LAG_MS);
    (void)people_first(f);
    CHECK_OK(call_status(f, "/kluis.v1.Identity/RotateKey", &rotate.base));
    CHECK_EQ(keys_after(f, 1), 2);
    record_step(f, false);
    return f;
}

TEST(signing_keys, a_step_restarts_the_wait)
{
    struct fix *f = before_a_step();

    /* The leader's time steps before the entry that records the step is committed. */
    atomic_store(&f->lag_ms, 0);
    CHECK_EQ(keys_after(f, LAG_MS), 2);
    record_step(f, true);
    CHECK_EQ(keys_after(f, 0), 2);
    CHECK_EQ(keys_after(f, WAIT_MS - MARGIN_MS), 2);
    CHECK_EQ(keys_after(f, MARGIN_MS + 1), 1);
    fix_free(f);
}

TEST(signing_keys, a_step_that_is_never_taken_keeps_no_key)
{
    struct fix *f = before_a_step();

    CHECK_EQ(keys_after(f, WAIT_MS - MARGIN_MS), 2);
    CHECK_EQ(keys_after(f, MARGIN_MS + 1), 1);
    fix_free(f);
}
