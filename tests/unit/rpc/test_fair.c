/* Tests that one busy caller cannot take the dispatcher's queues and limits from the others. */
#include "server/rpc/call.h"
#include "server/rpc/transport/envelope.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <poll.h>

#define OTHER "Bearer without-1" /* A configured principal that only cannot create vaults. */
#define SET   "/kluis.v1.Secrets/Set"

static void finish_all(struct pending **calls, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        struct answer a = fix_wait(calls[i]);

        CHECK_OK(a.st);
        answer_free(&a);
    }
}

static enum kl_status status_of(struct fix *f, const struct ask *ask)
{
    struct answer a = fix_ask(f, ask);
    const enum kl_status st = a.st;

    answer_free(&a);
    return st;
}

static void check_limited(struct fix *f, const char *expected)
{
    char text[KL_PROBLEM_TEXT_LEN];

    CHECK_EQ(kl_dispatch_list_limited(f->nodes[0].dispatch, text, sizeof text), *expected != '\0');
    CHECK_STR(text, expected);
}

static Kluis__V1__SecretSetRequest set_request(void)
{
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("s");
    req.value = kl_pb_data(kl_bytes_str("value"));
    return req;
}

/* Busy lanes get the same time, whatever the cost and the number of their calls. */
TEST(fair, lanes_get_equal_time)
{
    enum { LANES = 3, CALLS = 60, TOTAL_US = 3000000 };
    static const uint32_t costs_us[LANES] = {10, 700, 5000};
    struct kl_call_queue q = {.quantum_us = 100, .cost_max_us = 50000};
    struct kl_fair_lane lanes[LANES] = {{0}};
    uint32_t got_us[LANES] = {0};

    for (size_t i = 0; i < CALLS; i++) {
        struct kl_work *w = calloc(1, sizeof *w);

        CHECK(w != NULL);
        w->attempt.index = i < 4 ? i % 2 : 2;
        kl_fair_push(&q, &lanes[w->attempt.index], w, false);
    }
    while (got_us[0] + got_us[1] + got_us[2] < TOTAL_US) {
        struct kl_work *w = kl_fair_pop(&q);

        got_us[w->attempt.index] += costs_us[w->attempt.index];
        kl_fair_note_cost(&q, &lanes[w->attempt.index], costs_us[w->attempt.index]);
        kl_fair_push(&q, &lanes[w->attempt.index], w, false);
    }
    for (size_t i = 0; i < LANES; i++) {
        CHECK(got_us[i] > TOTAL_US / LANES / 10 * 9);
    }
    CHECK_EQ(q.size, CALLS);
    while (q.size > 0) {
        free(kl_fair_pop(&q));
    }
    CHECK(kl_fair_pop(&q) == NULL);
}

/* The limit on calls applies to all tokens of the busy principal, and to nobody else. */
TEST(fair, a_full_node_admits_other_callers)
{
    struct fix *f = people_new();
    const Kluis__V1__SecretSetRequest req = set_request();
    struct person busy = people_service(f, "busy");
    struct person again = busy;
    struct ask ask = {.method = SET, .request = &req.base, .token = busy.token};
    struct pending *calls[FIX_CALLS_MAX + 1];

    make_vault(f, "vault", false);
    people_policy(f, &busy, "vault", "set");
    atomic_fetch_add(&f->wall_ahead_ms, 2000);
    people_login(f, &again);
    CHECK(strcmp(busy.token, again.token) != 0);
    CHECK_OK(people_status(f, &busy, SET, &req.base));
    CHECK_OK(people_status(f, &again, SET, &req.base));
    fake_store_hold(f->stores[1], true);
    for (size_t i = 0; i < FIX_CALLS_MAX; i++) {
        calls[i] = fix_start(f, &ask);
    }
    check_limited(f, "");
    CHECK_STATUS(people_status(f, &again, SET, &req.base), KL_EXHAUSTED);
    ask.token = OTHER; /* The node has not seen this token yet. */
    calls[FIX_CALLS_MAX] = fix_start(f, &ask);
    people_login(f, &again);
    fake_store_hold(f->stores[1], false);
    finish_all(calls, FIX_CALLS_MAX + 1);
    check_limited(f, "busy (calls)");
    atomic_fetch_add(&f->mono_ahead_us, 61000000);
    check_limited(f, "");
    for (size_t i = 0; i < KL_HELD_KINDS; i++) {
        CHECK_EQ(atomic_load(&f->nodes[0].dispatch->shares.held[i]), 0);
    }
    fix_free(f);
}

/* Lets scans pass one at a time, and makes each take 100 ms on the fixture's clock. */
struct scans {
    struct fix *f;
    atomic_int begun, allowed;
};

static void scan_slowly(void *arg)
{
    struct scans *s = arg;
    const int number = atomic_fetch_add(&s->begun, 1);

    while (number >= atomic_load(&s->allowed)) {
        (void)poll(NULL, 0, 1);
    }
    atomic_fetch_add(&s->f->mono_ahead_us, 100000);
}

static void await_waiting(struct fix *f, enum kl_slot slot, size_t n)
{
    size_t waiting[KL_SLOTS];

    do {
        (void)poll(NULL, 0, 1);
        kl_dispatch_waiting(f->nodes[0].dispatch, waiting);
    } while (waiting[slot] != n);
}

/* Another caller gets into a slot's full queue, and overtakes the calls of the busy one. */
TEST(fair, callers_take_turns_at_a_slot)
{
    enum { BUSY = 1 + KL_SLOT_WAITING_MAX };
    struct fix *f = fix_new(1);
    const Kluis__V1__ClusterDigestRequest req = KLUIS__V1__CLUSTER_DIGEST_REQUEST__INIT;
    struct ask ask = {.method = "/kluis.v1.Cluster/Digest", .request = &req.base};
    struct scans scans = {.f = f};
    struct pending *calls[BUSY], *other;

    fake_store_watch(f->stores[0], scan_slowly, &scans);
    for (size_t i = 0; i < BUSY; i++) {
        calls[i] = fix_start(f, &ask);
    }
    await_waiting(f, KL_SLOT_DIGEST, BUSY - 1);
    CHECK_STATUS(status_of(f, &ask), KL_EXHAUSTED);
    ask.token = OTHER;
    other = fix_start(f, &ask);
    await_waiting(f, KL_SLOT_DIGEST, BUSY);
    atomic_store(&scans.allowed, 3);
    finish_all(&other, 1);
    check_limited(f, "admin (slow_calls)");
    atomic_store(&scans.allowed, INT32_MAX);
    finish_all(calls, BUSY);
    fix_free(f);
}

/* A read overtakes the slow calls with which another caller occupies all workers. */
TEST(fair, callers_take_turns_at_the_workers)
{
    enum { BUSY = 50, WORKERS = 3 };
    struct fix *f = fix_new(1);
    Kluis__V1__SecretListRequest list = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const struct ask slow = {.method = "/kluis.v1.Secrets/List", .request = &list.base};
    const struct ask quick = {
        .method = "/kluis.v1.Secrets/Get", .request = &get.base, .token = OTHER};
    struct scans scans = {.f = f};
    struct pending *calls[BUSY], *other;

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    list.vault = get.vault = TEXT("vault");
    get.name = TEXT("s");
    fake_store_watch(f->stores[1], scan_slowly, &scans);
    for (size_t i = 0; i < BUSY; i++) {
        calls[i] = fix_start(f, &slow);
    }
    await_waiting(f, KL_SLOT_NONE, BUSY - WORKERS);
    other = fix_start(f, &quick);
    atomic_store(&scans.allowed, WORKERS);
    finish_all(&other, 1);
    atomic_store(&scans.allowed, INT32_MAX);
    finish_all(calls, BUSY);
    fix_free(f);
}

static void keep_status(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    (void)response;
    (void)leader;
    atomic_store((atomic_int *)arg, (int)status);
}

static void open_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    (void)stream;
    kl_reply_open(reply, keep_status, arg);
}

/* Asks node 2 to forward a large restore, which the leader rejects with KL_BLOB_MALFORMED. *status
 * is KL_OK until the reply arrives. */
static void start_large(struct fix *f, const char *token, atomic_int *status)
{
    static const uint8_t blob[KL_FRAME_BODY_MAX], id[KL_ID_LEN] = {1};
    const struct kl_origin origin = {.remote = "test", .reply = open_reply, .arg = status};
    const struct kl_call_head head = {.method = "/kluis.v1.Secrets/Restore",
                                      .request_id = {id, sizeof id},
                                      .authorization = token,
                                      .forward = true};
    Kluis__V1__SecretRestoreRequest req = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);

    req.vault = TEXT("vault");
    req.blob = kl_pb_data(kl_bytes_of(blob, sizeof blob));
    atomic_store(status, KL_OK);
    CHECK_OK(kl_call_pack_message(&head, &req.base, &packed));
    kl_dispatch_calls(f->nodes[1].dispatch, &kl_rpc_front_end, &packed, &origin, 1);
}

static enum kl_status await_large(const atomic_int *status)
{
    while (atomic_load(status) == KL_OK) {
        (void)poll(NULL, 0, 1);
    }
    return (enum kl_status)atomic_load(status);
}

static enum kl_status forward_large(struct fix *f, const char *token)
{
    atomic_int status;

    start_large(f, token, &status);
    return await_large(&status);
}

/* Checks that OTHER is refused while the leader holds a large request of the administrator. */
static void refuse_other_large(struct fix *f)
{
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    struct kl_dispatch *follower = f->nodes[1].dispatch;
    struct scans scans = {.f = f};
    struct pending *backup;
    atomic_int first;

    req.vault = TEXT("vault");
    req.name = TEXT("s");
    fake_store_watch(f->stores[1], scan_slowly, &scans);
    backup =
        fix_start(f, &(struct ask){.method = "/kluis.v1.Secrets/Backup", .request = &req.base});
    while (atomic_load(&scans.begun) == 0) {
        (void)poll(NULL, 0, 1);
    }
    start_large(f, f->token, &first);
    await_waiting(f, KL_SLOT_BLOB, 1);
    CHECK_STATUS(forward_large(f, OTHER), KL_EXHAUSTED);
    atomic_store(&scans.allowed, INT32_MAX);
    finish_all(&backup, 1);
    CHECK_STATUS(await_large(&first), KL_BLOB_MALFORMED);
    fake_store_watch(f->stores[1], NULL, NULL);
    (void)pthread_mutex_lock(&follower->lock);
    CHECK(follower->large_wanted_us != 0);
    follower->large_wanted_us += 60000000; /* The reservation must not expire on a slow machine. */
    (void)pthread_mutex_unlock(&follower->lock);
}

/* The last caller yields to a refused one, until that has retried or its time to retry is over. */
TEST(fair, callers_take_turns_at_large_forwards)
{
    struct fix *f = fix_new(1);

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    refuse_other_large(f);
    CHECK_STATUS(forward_large(f, f->token), KL_EXHAUSTED);
    CHECK_STATUS(forward_large(f, OTHER), KL_BLOB_MALFORMED);
    CHECK_STATUS(forward_large(f, OTHER), KL_BLOB_MALFORMED);
    refuse_other_large(f);
    atomic_fetch_add(&f->mono_ahead_us, 63000000);
    CHECK_STATUS(forward_large(f, f->token), KL_BLOB_MALFORMED);
    CHECK_EQ(atomic_load(&f->nodes[1].dispatch->shares.held[KL_HELD_FORWARDS]), 0);
    fix_free(f);
}

struct draws {
    struct kl_dispatch *d;
    atomic_uint outside_slot;
};

/* Counts the ids that are drawn while no call holds the slot for new keys. */
static enum kl_status watch_draw(void *ctx, uint8_t *out, size_t n)
{
    struct draws *draws = ctx;

    (void)pthread_mutex_lock(&draws->d->lock);
    atomic_fetch_add(&draws->outside_slot, draws->d->slots[KL_SLOT_KEY].holders == 0);
    (void)pthread_mutex_unlock(&draws->d->lock);
    return kl_real_entropy.fill(kl_real_entropy.ctx, out, n);
}

/* Two calls create the same key. The one that loses must make its second key in the slot too. */
TEST(fair, a_second_plan_holds_the_slot)
{
    struct fix *f = people_new();
    struct draws draws = {.d = f->nodes[0].dispatch};
    const struct kl_entropy entropy = {.fill = watch_draw, .ctx = &draws};
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Keys/Create", .request = &req.base};
    struct pending *calls[2];
    uint64_t entries;

    make_vault(f, "vault", false);
    req.vault = TEXT("vault");
    req.name = TEXT("k");
    req.key_type = TEXT("EC");
    draws.d->o.entropy = &entropy;
    entries = fake_store_entries(f->stores[1]);
    fake_store_hold(f->stores[1], true);
    calls[0] = fix_start(f, &ask);
    calls[1] = fix_start(f, &ask);
    while (fake_store_waiting(f->stores[1]) < 2) {
        (void)poll(NULL, 0, 1);
    }
    fake_store_hold(f->stores[1], false);
    finish_all(calls, 2);
    CHECK_EQ(fake_store_entries(f->stores[1]), entries + 3);
    CHECK_EQ(atomic_load(&draws.outside_slot), 0);
    fix_free(f);
}

/* With Azure's limits, which all callers of a vault share, a refused call uses up nothing. */
TEST(fair, refused_calls_leave_the_rate_of_a_vault)
{
    enum { AZURE_SETS = 300 };
    struct fix *f = people_new();
    const Kluis__V1__SecretSetRequest req = set_request();
    const struct person outsider = people_service(f, "outsider");

    make_vault(f, "vault", false);
    CHECK_OK(kl_throttle_new(KL_THROTTLE_AZURE, &f->nodes[0].dispatch->throttle));
    for (size_t i = 0; i < 3 * AZURE_SETS; i++) {
        CHECK_STATUS(people_status(f, &outsider, SET, &req.base), KL_FORBIDDEN);
    }
    CHECK_OK(call_status(f, SET, &req.base));
    fix_free(f);
}
