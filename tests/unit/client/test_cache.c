/* Tests the cache of secrets against a scripted vault. */
#include "client/lib/cache/parts.h"
#include "tests/unit/client/fake_vault.h"

#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { HOUR_MS = 3600000, SHORT_MS = 200 };

struct world {
    struct fake_vault *v;
    struct kluis_client *client;
    atomic_uint told[VAULT_SECRETS]; /* the last version that the callback has received */
    atomic_uint tellings;
};

static unsigned value_of(const struct kluis_secret *secret)
{
    return (unsigned)strtoul((const char *)secret->value, NULL, 10);
}

static void note_version(void *arg, const struct kluis_secret *secret)
{
    struct world *w = arg;

    w->tellings++;
    w->told[strtoul(secret->name + 1, NULL, 10)] = value_of(secret);
}

static void open_world(struct world *w, struct kluis_cache_options options)
{
    *w = (struct world){.v = vault_start()};
    w->client = fake_client((struct fake *[]){&w->v->node}, 1, false);
    options.size = sizeof options;
    options.max_age_ms = options.max_age_ms == 0 ? HOUR_MS : options.max_age_ms;
    options.arg = w;
    CHECK_EQ(kluis_cache_enable(w->client, &options), KLUIS_OK);
}
#define OPEN(w, ...) open_world(w, (struct kluis_cache_options){__VA_ARGS__})

static void close_world(struct world *w)
{
    kluis_close(w->client);
    vault_stop(w->v);
}

/* Reads a secret. Returns its value, or the negated status of a failure. */
static int get_within(struct world *w, unsigned number, uint32_t timeout_ms)
{
    struct kluis_secret *secret = NULL;
    char name[16];
    enum kluis_status st;
    int value;

    (void)snprintf(name, sizeof name, "s%u", number);
    st = kluis_secret_get(w->client, "team", name, NULL, timeout_ms, &secret);
    value = st == KLUIS_OK ? (int)value_of(secret) : -(int)st;
    kluis_secret_free(secret);
    return value;
}

static int get(struct world *w, unsigned number)
{
    return get_within(w, number, WAIT_MS);
}

static int get_as(struct world *w, enum kluis_consistency consistency, uint32_t max_age_ms)
{
    CHECK_EQ(kluis_read_next(&(struct kluis_read){consistency, max_age_ms}), KLUIS_OK);
    return get(w, 0);
}

static struct kluis_served served(void)
{
    struct kluis_served s;

    kluis_last_served(&s);
    return s;
}

/* Reads the first n secrets until the cache holds and follows them, and has no work left. */
static void fill(struct world *w, unsigned n)
{
    for (unsigned i = 0; i < n; i++) {
        CHECK(get(w, i) > 0);
    }
    AWAIT(w->v->waiting == n);
    for (unsigned i = 0; i < n; i++) {
        CHECK(get(w, i) > 0);
    }
}

static void note_result(void *arg, enum kluis_status st, struct kluis_secret *secret,
                        const char *message)
{
    const bool explained = st == KLUIS_OK || (message[0] != '\0' && kluis_last_reason()[0] != '\0');

    *(atomic_int *)arg = !explained ? INT32_MIN : st == KLUIS_OK ? (int)value_of(secret) : -(int)st;
    kluis_secret_free(secret);
}

static void start_get(struct world *w, const char *name, uint32_t timeout_ms, atomic_int *result)
{
    *result = 0;
    CHECK_EQ(kluis_secret_get_async(w->client, "team", name, NULL, timeout_ms, note_result, result),
             KLUIS_OK);
}

/* ---------------------------------------------------------------- reads */

TEST(cache, is_off_by_default_and_checks_its_options)
{
    struct world w = {.v = vault_start()};
    struct kluis_cache_options options = {.size = sizeof options, .max_bytes = 1000};
    struct kluis_secret *secret = NULL;

    w.client = fake_client((struct fake *[]){&w.v->node}, 1, false);
    CHECK_EQ(get(&w, 0) + get(&w, 0), 2);
    CHECK_EQ(w.v->reads, 2);
    CHECK_EQ(w.v->feed_calls, 0);
    CHECK_EQ(kluis_cache_enable(w.client, &options), KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_error(), "max_bytes: the cache must have 131072 to 1073741824 bytes");
    options.size = 3;
    CHECK_EQ(kluis_cache_enable(w.client, &options), KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_field(), "size");
    CHECK_EQ(kluis_cache_enable(NULL, NULL), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_cache_enable(w.client, NULL), KLUIS_OK);
    CHECK_EQ(kluis_cache_enable(w.client, NULL), KLUIS_ALREADY_EXISTS);
    CHECK_EQ(get(&w, 0), 1);
    CHECK_EQ(get_within(&w, 0, 60001), -KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_secret_get(w.client, "team", NULL, NULL, 0, &secret), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_secret_get_async(w.client, "team", "s0", NULL, 0, NULL, NULL),
             KLUIS_INVALID_ARGUMENT);
    close_world(&w);
}

TEST(cache, a_hit_is_a_whole_copy_in_any_case_of_the_name)
{
    struct kluis_secret *secret = NULL;
    struct world w;
    atomic_int result;
    unsigned reads;

    OPEN(&w, 0);
    w.v->value_len = 1000;
    fill(&w, 1);
    reads = w.v->reads;
    CHECK_EQ(kluis_secret_get(w.client, "TEAM", "S0", "", 0, &secret), KLUIS_OK);
    CHECK(!served().stale && served().age_ms == 0 && served().node_id == 7);
    start_get(&w, "S0", 0, &result);
    AWAIT(result != 0);
    CHECK_EQ(result, 1);
    CHECK_EQ(w.v->reads, reads);
    close_world(&w);
    CHECK_STR(secret->name, "s0");
    CHECK_EQ(strlen(secret->version), 32);
    CHECK_EQ(secret->value_len, 1000);
    CHECK_STR(secret->tags[0].key, "owner");
    CHECK_STR(secret->tags[0].value, "s0");
    kluis_secret_free(secret);
}

TEST(cache, concurrent_misses_share_a_call_and_keep_their_deadlines)
{
    atomic_int results[20];
    struct world w;

    OPEN(&w, 0);
    fill(&w, 1);
    w.v->reads = 0;
    w.v->holds_reads = true;
    for (size_t i = 0; i < 20; i++) {
        start_get(&w, "s1", WAIT_MS, &results[i]);
    }
    AWAIT(w.v->reads != 0);
    CHECK_EQ(get_within(&w, 1, 50), -KLUIS_TIMEOUT);
    CHECK_EQ(results[0], 0);
    CHECK_EQ(w.v->reads, 1);
    vault_release(w.v);
    for (size_t i = 0; i < 20; i++) {
        AWAIT(results[i] != 0);
        CHECK_EQ(results[i], 1);
    }
    close_world(&w);
}

TEST(cache, a_patient_read_outlasts_the_call_of_an_impatient_one)
{
    atomic_int impatient, patient;
    struct world w;

    OPEN(&w, 0);
    w.v->holds_reads = true;
    start_get(&w, "s0", SHORT_MS, &impatient);
    start_get(&w, "s0", WAIT_MS, &patient);
    AWAIT(impatient != 0);
    CHECK(impatient == -KLUIS_TIMEOUT || impatient == -KLUIS_UNAVAILABLE);
    vault_release(w.v);
    AWAIT(patient != 0);
    CHECK_EQ(patient, 1);
    close_world(&w);
}

TEST(cache, closing_cancels_the_reads_that_wait)
{
    atomic_int sent, unsent;
    struct world w;

    OPEN(&w, .outage_ms = HOUR_MS);
    w.v->holds_reads = true;
    start_get(&w, "s0", WAIT_MS, &sent);
    AWAIT(w.v->reads != 0);
    start_get(&w, "s1", WAIT_MS, &unsent);
    close_world(&w);
    CHECK_EQ(sent, -KLUIS_CANCELLED);
    CHECK_EQ(unsent, -KLUIS_CANCELLED);
}

TEST(cache, a_quorum_read_makes_a_call_and_corrects_the_cache)
{
    struct world w;

    OPEN(&w, .outage_ms = HOUR_MS);
    CHECK_EQ(get_as(&w, KLUIS_READ_QUORUM, 0), 1);
    CHECK_EQ(w.v->feed_calls, 0);
    fill(&w, 1);
    w.v->versions[0] = 2;
    CHECK_EQ(get(&w, 0), 1);
    CHECK_EQ(get_as(&w, KLUIS_READ_QUORUM, 0), 2);
    CHECK_EQ(get(&w, 0), 2);
    w.v->status = KL_UNAVAILABLE;
    CHECK_EQ(kluis_read_next(&(struct kluis_read){KLUIS_READ_QUORUM, 0}), KLUIS_OK);
    CHECK(get_within(&w, 0, SHORT_MS) < 0);
    w.v->status = KL_OK;
    w.v->statuses[0] = KL_DISABLED;
    CHECK_EQ(get_as(&w, KLUIS_READ_QUORUM, 0), -KLUIS_DISABLED);
    CHECK_EQ(get(&w, 0), -KLUIS_DISABLED);
    close_world(&w);
}

static int get_explicitly(struct world *w, enum kluis_consistency consistency)
{
    const struct kluis_call_options call = {.size = sizeof call, .read = {consistency, 0}};
    struct kluis_secret *secret = NULL;
    const enum kluis_status st =
        kluis_secret_get_ex(w->client, "team", "s0", NULL, &call, WAIT_MS, &secret);
    const int value = st == KLUIS_OK ? (int)value_of(secret) : -(int)st;

    kluis_secret_free(secret);
    return value;
}

TEST(cache, explicit_reads_use_the_cache_and_leave_the_threads_setting)
{
    struct world w;

    OPEN(&w, .outage_ms = HOUR_MS);
    fill(&w, 1);
    w.v->versions[0] = 2;
    CHECK_EQ(kluis_read_next(&(struct kluis_read){KLUIS_READ_QUORUM, 0}), KLUIS_OK);
    CHECK_EQ(get_explicitly(&w, KLUIS_READ_DEFAULT), 1);
    CHECK_EQ(get(&w, 0), 2);
    CHECK_EQ(get_explicitly(&w, (enum kluis_consistency)9), -KLUIS_INVALID_ARGUMENT);
    w.v->statuses[0] = KL_DISABLED;
    CHECK_EQ(get_explicitly(&w, KLUIS_READ_QUORUM), -KLUIS_DISABLED);
    CHECK_EQ(get(&w, 0), -KLUIS_DISABLED);
    close_world(&w);
}

TEST(cache, a_stale_read_keeps_its_maximum_age_and_never_replaces_newer_data)
{
    struct world w;
    unsigned reads;

    OPEN(&w, 0);
    w.v->versions[0] = 5;
    fill(&w, 1);
    reads = w.v->reads;
    (void)usleep(5000);
    CHECK_EQ(get_as(&w, KLUIS_READ_STALE, 0), 5);
    CHECK(served().stale && served().age_ms >= 5);
    CHECK_EQ(w.v->reads, reads);
    w.v->versions[0] = 4; /* a replica that lags */
    CHECK_EQ(get_as(&w, KLUIS_READ_STALE, 1), 4);
    CHECK_EQ(w.v->reads, reads + 1);
    CHECK_EQ(get(&w, 0), 5);
    CHECK(!served().stale);
    close_world(&w);
}

TEST(cache, stale_reads_alone_fill_the_cache_from_the_leader)
{
    struct world w;
    unsigned reads;

    OPEN(&w, 0);
    AWAIT((reads = w.v->reads, get_as(&w, KLUIS_READ_STALE, 0) == 1 && w.v->reads == reads));
    CHECK(served().stale);
    close_world(&w);
}

TEST(cache, an_emergency_answer_is_neither_fresh_nor_newer)
{
    struct world w;

    OPEN(&w, .max_age_ms = 1, .outage_ms = HOUR_MS, .on_new_version = note_version);
    w.v->feed_status = KL_UNIMPLEMENTED;
    w.v->versions[0] = 5;
    CHECK_EQ(get(&w, 0), 5);
    (void)pthread_mutex_lock(&w.v->lock);
    w.v->node.emergency = true;
    w.v->node.age_ms = HOUR_MS;
    w.v->versions[0] = 4;
    (void)pthread_mutex_unlock(&w.v->lock);
    AWAIT((CHECK_EQ(get(&w, 0), 5), served().stale));
    for (int i = 0; i < 2; i++) {
        CHECK_EQ(get(&w, 1), 1);
        CHECK(served().stale && served().age_ms >= HOUR_MS);
    }
    CHECK_EQ(w.tellings, 0);
    close_world(&w);
}

TEST(cache, only_emergency_answers_to_the_programs_reads_count_as_seen)
{
    struct world w;

    OPEN(&w, .max_age_ms = 1, .outage_ms = HOUR_MS);
    w.v->feed_status = KL_UNIMPLEMENTED;
    w.v->statuses[2] = KL_NOT_FOUND;
    CHECK_EQ(get(&w, 0), 1);
    (void)pthread_mutex_lock(&w.v->lock);
    w.v->node.emergency = true;
    w.v->reads = 0;
    (void)pthread_mutex_unlock(&w.v->lock);
    AWAIT(w.v->reads >= 2); /* A refresh has had its answer. */
    for (unsigned i = 0; i < 3; i++) {
        CHECK(!kluis_emergency_seen(w.client, NULL));
        w.v->holds_reads = i == 1; /* The second read gets the stored answer of the first. */
        CHECK_EQ(get(&w, 1 + i / 2), i < 2 ? 1 : -KLUIS_NOT_FOUND);
        CHECK(kluis_emergency_seen(w.client, NULL));
        kluis_emergency_forget(w.client);
    }
    close_world(&w);
}

/* ---------------------------------------------------------------- events */

TEST(cache, a_new_version_arrives_without_a_read)
{
    struct kluis_secret *secret = NULL;
    struct world w;
    unsigned reads;

    OPEN(&w, .on_new_version = note_version);
    fill(&w, 1);
    CHECK_EQ(
        kluis_secret_get(w.client, "team", "s0", "00000000000000000000000000000001", 0, &secret),
        KLUIS_OK);
    kluis_secret_free(secret);
    for (unsigned version = 2; version < 5; version++) {
        vault_rotate(w.v, 0);
        AWAIT(w.told[0] == version);
        reads = w.v->reads;
        CHECK_EQ(get(&w, 0), version);
    }
    CHECK(w.v->reads <= reads + 1); /* The first version may have been fetched again. */
    CHECK_EQ(w.tellings, 3);
    CHECK_EQ(
        kluis_secret_get(w.client, "team", "s0", "00000000000000000000000000000001", 0, &secret),
        KLUIS_OK);
    CHECK_EQ(value_of(secret), 1);
    kluis_secret_free(secret);
    close_world(&w);
}

static void linger(void *arg, const struct kluis_secret *secret)
{
    struct world *w = arg;

    note_version(w, secret);
    while (w->tellings != 0) {
        (void)usleep(1000);
    }
}

TEST(cache, a_miss_does_not_wait_for_a_slow_callback)
{
    struct world w;

    OPEN(&w, .on_new_version = linger);
    fill(&w, 1);
    vault_rotate(w.v, 0);
    AWAIT(w.told[0] == 2);
    CHECK_EQ(get(&w, 0), 2);
    CHECK_EQ(get(&w, 1), 1);
    w.tellings = 0;
    close_world(&w);
}

TEST(cache, an_event_invalidates_a_fetch_in_progress)
{
    struct world w;
    unsigned reads;

    OPEN(&w, .on_new_version = note_version);
    fill(&w, 1);
    reads = w.v->reads;
    w.v->holds_reads = true;
    vault_rotate(w.v, 0);
    AWAIT(w.v->reads == reads + 1);
    w.v->holds_reads = false;
    vault_rotate(w.v, 0);
    AWAIT(w.told[0] == 3);
    vault_release(w.v); /* Version 2 arrives after version 3. */
    CHECK_EQ(get(&w, 1), 1);
    CHECK_EQ(get(&w, 0), 3);
    CHECK_EQ(w.tellings, 1);
    close_world(&w);
}

/* The feed has no filter for a secret during its first fetch. */
TEST(cache, a_change_during_the_first_fetch_is_not_lost)
{
    for (int feed_moves = 0; feed_moves < 2; feed_moves++) {
        struct world w;
        atomic_int result;
        unsigned reads;

        OPEN(&w, .on_new_version = note_version);
        fill(&w, 1);
        reads = w.v->reads;
        w.v->holds_reads = true;
        start_get(&w, "s1", WAIT_MS, &result);
        AWAIT(w.v->reads == reads + 1);
        vault_rotate(w.v, 1);
        if (feed_moves) {
            vault_rotate(w.v, 0);
        } else {
            vault_wake(w.v);
        }
        AWAIT(w.v->waiting != 0);
        vault_release(w.v);
        AWAIT(result != 0 && get(&w, 1) == 2);
        AWAIT(result == 2 || w.told[1] == 2);
        close_world(&w);
    }
}

TEST(cache, a_lost_position_refreshes_every_secret)
{
    struct world w;

    OPEN(&w, .on_new_version = note_version);
    fill(&w, 3);
    w.v->versions[1] = 2;
    vault_lose_events(w.v);
    AWAIT(w.told[1] == 2);
    vault_rotate(w.v, 2);
    AWAIT(w.told[2] == 2);
    CHECK_EQ(w.tellings, 2);
    close_world(&w);
}

TEST(cache, follows_more_secrets_than_one_list_of_filters_holds)
{
    struct world w;

    OPEN(&w, .on_new_version = note_version);
    for (unsigned i = 0; i < VAULT_SECRETS; i++) {
        CHECK_EQ(get(&w, i), 1);
    }
    for (unsigned i = 0; i < VAULT_SECRETS; i++) {
        vault_rotate(w.v, i);
    }
    AWAIT(w.tellings == VAULT_SECRETS);
    close_world(&w);
}

TEST(cache, polls_a_node_that_does_not_wait)
{
    struct world w;

    OPEN(&w, .on_new_version = note_version);
    w.v->polls = true;
    CHECK_EQ(get(&w, 0), 1);
    vault_rotate(w.v, 1);
    vault_rotate(w.v, 0);
    AWAIT(w.told[0] == 2);
    CHECK_EQ(w.tellings, 1);
    close_world(&w);
}

TEST(cache, falls_back_on_the_maximum_age_without_a_feed)
{
    static const enum kl_status refusals[] = {KL_UNIMPLEMENTED, KL_QUORUM, KL_FORBIDDEN,
                                              KL_TOO_LARGE};

    for (size_t i = 0; i < sizeof refusals / sizeof refusals[0]; i++) {
        struct world w;

        OPEN(&w, .max_age_ms = SHORT_MS, .on_new_version = i % 2 == 0 ? note_version : NULL);
        w.v->feed_status = (int)refusals[i];
        CHECK_EQ(get(&w, 0), 1);
        w.v->versions[0] = 2;
        if (i % 2 == 0) {
            AWAIT(w.told[0] == 2);
        }
        (void)usleep(SHORT_MS * 1000);
        CHECK_EQ(get(&w, 0), 2);
        close_world(&w);
    }
}

TEST(cache, serves_hits_while_the_feed_is_refused_and_follows_it_later)
{
    struct world w;

    OPEN(&w, .on_new_version = note_version);
    w.v->feed_status = KL_FORBIDDEN;
    CHECK_EQ(get(&w, 0), 1);
    w.v->versions[0] = 2;
    CHECK_EQ(get(&w, 0), 1);
    w.v->feed_status = KL_OK;
    AWAIT(w.told[0] == 2);
    close_world(&w);
}

/* ---------------------------------------------------------------- evictions */

/* Checks that an outage finds no last value of the first secret. */
static void check_evicted(struct world *w)
{
    w->v->status = KL_UNAVAILABLE;
    CHECK(get_within(w, 0, SHORT_MS) < 0);
    w->v->status = KL_OK;
}

TEST(cache, a_deletion_evicts_and_a_later_version_is_reported)
{
    struct world w;

    OPEN(&w, .outage_ms = HOUR_MS, .on_new_version = note_version);
    fill(&w, 1);
    vault_delete(w.v, 0);
    AWAIT(get(&w, 0) == -KLUIS_NOT_FOUND);
    check_evicted(&w);
    w.v->statuses[0] = KL_OK;
    vault_rotate(w.v, 0);
    AWAIT(w.told[0] == 2);
    close_world(&w);
}

TEST(cache, a_forbidden_secret_is_evicted_and_does_not_block_the_feed)
{
    struct world w;

    OPEN(&w, .outage_ms = HOUR_MS, .on_new_version = note_version);
    w.v->statuses[9] = KL_FORBIDDEN;
    CHECK_EQ(get(&w, 9), -KLUIS_FORBIDDEN);
    fill(&w, 2);
    w.v->statuses[0] = KL_FORBIDDEN;
    vault_wake(w.v);
    AWAIT(get(&w, 0) == -KLUIS_FORBIDDEN);
    AWAIT(w.v->waiting == 1);
    check_evicted(&w);
    vault_rotate(w.v, 1);
    AWAIT(w.told[1] == 2);
    close_world(&w);
}

TEST(cache, a_refused_token_or_a_missing_vault_evicts_other_secrets_too)
{
    static const enum kl_status refusals[] = {KL_UNAUTHENTICATED, KL_VAULT_NOT_FOUND};

    for (size_t i = 0; i < 2; i++) {
        struct world w;

        OPEN(&w, .outage_ms = HOUR_MS);
        fill(&w, 1);
        w.v->status = (int)refusals[i];
        CHECK_EQ(get(&w, 1), -(int)refusals[i]);
        check_evicted(&w);
        close_world(&w);
    }
}

TEST(cache, a_login_evicts_values_and_fetches_in_progress)
{
    const struct kluis_credentials credentials = {.client_id = "other", .secret = "secret"};
    struct world w;
    atomic_int result;
    unsigned reads;

    OPEN(&w, .outage_ms = HOUR_MS);
    fill(&w, 1);
    reads = w.v->reads;
    w.v->holds_reads = true;
    start_get(&w, "s1", WAIT_MS, &result);
    AWAIT(w.v->reads == reads + 1);
    w.v->statuses[0] = KL_FORBIDDEN;
    w.v->statuses[1] = KL_FORBIDDEN;
    CHECK_EQ(kluis_login(w.client, &credentials, 0, NULL), KLUIS_OK);
    CHECK_EQ(get(&w, 0), -KLUIS_FORBIDDEN);
    vault_release(w.v);
    AWAIT(result != 0);
    CHECK_EQ(get(&w, 1), -KLUIS_FORBIDDEN);
    close_world(&w);
}

TEST(cache, evicts_the_least_recently_read_secret_when_it_is_full)
{
    struct world w;

    OPEN(&w, .max_bytes = 128 << 10);
    w.v->feed_status = KL_UNIMPLEMENTED;
    w.v->value_len = KL_SECRET_VALUE_MAX;
    for (unsigned i = 0; i < 20; i++) {
        CHECK_EQ(get(&w, i), 1);
        CHECK_EQ(get(&w, 0), 1);
    }
    CHECK_EQ(w.v->reads, 20);
    CHECK_EQ(get(&w, 19), 1);
    CHECK_EQ(w.v->reads, 20);
    CHECK_EQ(get(&w, 14), 1);
    CHECK_EQ(w.v->reads, 21);
    close_world(&w);
}

/* Returns true if core dumps leave out the mapping that contains this address. */
static bool is_undumped(const void *address)
{
    FILE *maps = fopen("/proc/self/smaps", "r");
    bool inside = false, undumped = false;
    char line[512], *end;

    assert_non_null(maps);
    while (fgets(line, sizeof line, maps) != NULL) {
        const uintptr_t from = strtoul(line, &end, 16);

        if (*end == '-') {
            inside = from <= (uintptr_t)address && (uintptr_t)address < strtoul(end + 1, NULL, 16);
        }
        undumped |= inside && strncmp(line, "VmFlags:", 8) == 0 && strstr(line, " dd") != NULL;
    }
    (void)fclose(maps);
    return undumped;
}

static bool memory_has(struct world *w, const char *text)
{
    const struct kl_cache *cache = w->client->cache;
    bool found;

    (void)pthread_mutex_lock(&w->client->lock);
    found = memmem(cache->chunks, cache->options.max_bytes, text, strlen(text)) != NULL;
    (void)pthread_mutex_unlock(&w->client->lock);
    return found;
}

TEST(cache, values_stay_out_of_core_dumps_and_are_wiped)
{
    struct world w;

    OPEN(&w, .max_bytes = 128 << 10);
    w.v->versions[0] = 987654321;
    fill(&w, 1);
    CHECK(is_undumped(w.client->cache->chunks));
    CHECK(memory_has(&w, "987654321"));
    vault_delete(w.v, 0);
    AWAIT(!memory_has(&w, "987654321"));
    close_world(&w);
}

/* ---------------------------------------------------------------- writes */

static enum kluis_status write_raw(struct world *w, const char *method, uint32_t timeout_ms)
{
    static const char request[] = "\x0a\x04TEAM\x12\x02S0\x28\x01"; /* vault, name and a flag */
    uint8_t *response = NULL;
    size_t len = 0;
    const enum kluis_status st = kluis_call(w->client, method, request, sizeof request - 1, true,
                                            NULL, timeout_ms, &response, &len);

    kluis_bytes_free(response, len);
    return st;
}

TEST(cache, reads_its_own_writes_without_an_event)
{
    static const char *const methods[] = {
        "Secrets/Update",        "Secrets/Delete",      "Secrets/Recover",
        "Secrets/Purge",         "Secrets/Restore",     "Secrets/SetIf",
        "Secrets/DeleteVersion", "Certificates/Import", "Certificates/Restore",
        "Vaults/Delete",         "Vaults/Update",       "Backups/Restore",
        "Roles/Unassign",        "AccessPolicies/Set",  "Future/Method"};
    struct world w;
    char method[64];

    OPEN(&w, 0);
    fill(&w, 2);
    w.v->versions[0]++;
    w.v->versions[1]++;
    CHECK_EQ(write_raw(&w, "/kluis.v1.Keys/Create", 0), KLUIS_OK);
    CHECK_EQ(get(&w, 0), 1);
    CHECK_EQ(kluis_secret_set(w.client, "team", "s0", "x", 1, NULL, 0, NULL), KLUIS_OK);
    CHECK_EQ(get(&w, 0), 2);
    CHECK_EQ(get(&w, 1), 1);
    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        (void)snprintf(method, sizeof method, "/kluis.v1.%s", methods[i]);
        w.v->versions[0]++;
        CHECK_EQ(write_raw(&w, method, 0), KLUIS_OK);
        CHECK_EQ(get(&w, 0), w.v->versions[0]);
    }
    close_world(&w);
}

TEST(cache, a_read_after_a_write_does_not_join_an_earlier_fetch)
{
    struct world w;
    atomic_int result;

    OPEN(&w, 0);
    w.v->holds_reads = true;
    start_get(&w, "s0", WAIT_MS, &result);
    AWAIT(w.v->reads != 0);
    w.v->holds_reads = false;
    w.v->versions[0] = 2;
    CHECK_EQ(kluis_secret_set(w.client, "team", "s0", "x", 1, NULL, 0, NULL), KLUIS_OK);
    CHECK_EQ(get(&w, 0), 2);
    vault_release(w.v);
    AWAIT(result != 0);
    CHECK_EQ(get(&w, 0), 2);
    close_world(&w);
}

TEST(cache, a_write_with_an_unknown_outcome_may_be_applied_after_the_next_read)
{
    struct world w;

    OPEN(&w, 0);
    fill(&w, 1);
    w.v->holds_writes = true;
    CHECK_EQ(write_raw(&w, "/kluis.v1.Secrets/Update", SHORT_MS), KLUIS_TIMEOUT);
    CHECK(kluis_last_outcome_unknown());
    CHECK_EQ(get(&w, 0), 1);
    w.v->versions[0] = 2;
    CHECK_EQ(get(&w, 0), 2);
    close_world(&w);
}

/* Each thread counts up a secret of its own, and reads a shared one that the vault rotates. */
struct counter {
    struct world *w;
    unsigned secret;
    atomic_bool ended;
    unsigned wrong;
};

static void *count_up(void *arg)
{
    struct counter *c = arg;
    char name[16];

    (void)snprintf(name, sizeof name, "s%u", c->secret);
    for (int version = 2; version < 100; version++) {
        c->w->v->versions[c->secret]++;
        c->wrong += kluis_secret_set(c->w->client, "team", name, "", 0, NULL, 0, NULL) != KLUIS_OK;
        c->wrong += get(c->w, c->secret) != version;
        c->wrong += get(c->w, 0) < 0;
        c->wrong += get(c->w, 10 + (unsigned)version) != 1; /* These reads cause evictions. */
    }
    c->ended = true;
    return NULL;
}

TEST(cache, threads_read_their_writes_among_events_and_evictions)
{
    struct counter counters[4];
    pthread_t threads[4];
    struct world w;

    OPEN(&w, .max_bytes = 128 << 10, .on_new_version = note_version);
    w.v->value_len = 5000;
    for (unsigned i = 0; i < 4; i++) {
        counters[i] = (struct counter){.w = &w, .secret = i + 1};
        CHECK_EQ(pthread_create(&threads[i], NULL, count_up, &counters[i]), 0);
    }
    for (int i = 0; i < 1000 && !counters[0].ended; i++) {
        vault_rotate(w.v, 0);
        (void)usleep(2000);
    }
    for (unsigned i = 0; i < 4; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
    }
    for (unsigned i = 0; i < 4; i++) {
        CHECK_EQ(counters[i].wrong, 0);
    }
    AWAIT(get(&w, 0) == (int)w.v->versions[0]);
    close_world(&w);
}

/* ---------------------------------------------------------------- outages */

TEST(cache, serves_the_last_value_during_an_outage_and_says_so)
{
    struct world w;

    OPEN(&w, .max_age_ms = 1, .outage_ms = HOUR_MS);
    fill(&w, 2);
    (void)pthread_mutex_lock(&w.v->lock);
    w.v->holds_reads = true;
    (void)pthread_mutex_unlock(&w.v->lock);
    AWAIT((CHECK_EQ(get(&w, 0), 1), served().stale));
    CHECK(served().age_ms >= 1);
    /* If each of these waited for the cluster, the test would exceed its time limit. */
    for (int i = 0; i < 10000; i++) {
        CHECK_EQ(get(&w, 1), 1);
    }
    CHECK(served().stale);
    CHECK_EQ(kluis_read_next(&(struct kluis_read){KLUIS_READ_STALE, 1}), KLUIS_OK);
    CHECK(get_within(&w, 0, SHORT_MS) < 0);
    w.v->versions[0] = 2;
    vault_release(w.v);
    AWAIT(get(&w, 0) == 2 && !served().stale);
    close_world(&w);
}

TEST(cache, the_last_value_is_served_only_for_the_time_that_was_set)
{
    for (uint32_t outage_ms = 0; outage_ms <= SHORT_MS; outage_ms += SHORT_MS) {
        struct world w;

        OPEN(&w, .max_age_ms = 1, .outage_ms = outage_ms);
        CHECK_EQ(get(&w, 0), 1);
        w.v->status = KL_UNAVAILABLE;
        (void)usleep(2 * SHORT_MS * 1000);
        CHECK(get_within(&w, 0, SHORT_MS) < 0);
        close_world(&w);
    }
}

TEST(cache, a_hit_is_marked_as_stale_while_the_feed_has_no_leader)
{
    struct world w;

    OPEN(&w, 0);
    fill(&w, 1);
    w.v->status = KL_UNAVAILABLE;
    vault_wake(w.v);
    AWAIT((CHECK_EQ(get(&w, 0), 1), served().stale));
    w.v->status = KL_OK;
    AWAIT((CHECK_EQ(get(&w, 0), 1), !served().stale));
    close_world(&w);
}

/* ---------------------------------------------------------------- event loops and fork() */

static bool has_news(struct world *w)
{
    bool notifying;

    (void)pthread_mutex_lock(&w->client->lock);
    notifying = w->client->notices.n != 0 && w->client->cache->notifying;
    (void)pthread_mutex_unlock(&w->client->lock);
    return notifying;
}

TEST(cache, callbacks_wait_for_the_event_loop_and_stay_in_the_parent)
{
    struct world w;
    atomic_int result;
    int fd = -1, status = -1;
    pid_t child;

    OPEN(&w, .on_new_version = note_version);
    CHECK_EQ(kluis_loop_fd(w.client, &fd), KLUIS_OK);
    fill(&w, 1);
    vault_rotate(w.v, 0);
    AWAIT(has_news(&w));
    start_get(&w, "s0", 0, &result);
    CHECK_EQ(get(&w, 0), 2);
    CHECK_EQ(get(&w, 1), 1);
    child = fork();
    if (child == 0) {
        const int refused = get(&w, 0);

        kluis_close(w.client);
        _exit(refused != -KLUIS_CLOSED || w.tellings != 0 || result != 0);
    }
    CHECK_EQ(waitpid(child, &status, 0), child);
    CHECK_EQ(status, 0);
    CHECK(w.tellings == 0 && result == 0);
    close_world(&w);
    CHECK(w.told[0] == 2 && result == 2);
}
