/*
 * Tests the library's cache with real nodes. The service logs in as a principal that may only read
 * single secrets. The maximum age is an hour unless a test says otherwise, so only events and
 * refusals can change what it reads.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/service.h"
#include "tests/lib/test.h"

#include <stdatomic.h>
#include <string.h>

enum { NODES = 3, CALL_MS = 60000, HOUR_MS = 3600000, TEXT_LEN = 4096 };

#define AWAIT(condition)                                                                           \
    for (const uint64_t until_us = harness_now_us() + 120000000; !(condition);                     \
         harness_sleep_ms(5))                                                                      \
    CHECK(harness_now_us() < until_us)

struct town {
    struct cluster *c;
    struct kluis_client *admin;
    struct service service;
    struct kluis_client *client; /* the service's client, which has the cache */
    atomic_int told;             /* the last value that the callback has received */
    int last;                    /* the last value that was written */
};

static void note_version(void *arg, const struct kluis_secret *secret)
{
    ((struct town *)arg)->told = (int)strtol((const char *)secret->value, NULL, 10);
}

static void set(struct town *t, struct kluis_client *client, const char *name)
{
    char value[16];
    const size_t len = (size_t)snprintf(value, sizeof value, "%d", ++t->last);

    CHECK_EQ(kluis_secret_set(client, "team", name, value, len, NULL, CALL_MS, NULL), KLUIS_OK);
}

/* Reads a secret as the service. Returns its value, or the negated status of a failure. */
static int get_within(const struct town *t, const char *name, uint32_t timeout_ms)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status st =
        kluis_secret_get(t->client, "team", name, NULL, timeout_ms, &secret);
    const int value =
        st == KLUIS_OK ? (int)strtol((const char *)secret->value, NULL, 10) : -(int)st;

    kluis_secret_free(secret);
    return value;
}

static int get(const struct town *t, const char *name)
{
    return get_within(t, name, CALL_MS);
}

static bool was_stale(void)
{
    struct kluis_served served;

    kluis_last_served(&served);
    return served.stale && served.age_ms != 0;
}

/* Writes a new version, and waits until the service has been told and reads it. */
static void rotate(struct town *t, const char *name)
{
    set(t, t->admin, name);
    AWAIT(t->told == t->last);
    CHECK_EQ(get(t, name), t->last);
}

static void town_up(struct town *t, const struct cluster_options *cluster, uint32_t max_age_ms)
{
    const struct kluis_cache_options options = {.size = sizeof options,
                                                .max_age_ms = max_age_ms,
                                                .outage_ms = HOUR_MS,
                                                .on_new_version = note_version,
                                                .arg = t};

    *t = (struct town){.c = cluster_new(cluster)};
    t->admin = cluster_client(t->c);
    service_create(t->c, t->admin, "team", &t->service);
    service_grant(t->admin, &t->service, "db", "Key Vault Secrets User");
    service_grant(t->admin, &t->service, "web", "Key Vault Secrets User");
    set(t, t->admin, "db");
    set(t, t->admin, "web");
    t->client = service_log_in(t->c, &t->service);
    CHECK_EQ(kluis_cache_enable(t->client, &options), KLUIS_OK);
    CHECK_EQ(get(t, "db"), 1);
    CHECK_EQ(get(t, "WEB"), 2);
}

static void town_down(struct town *t)
{
    kluis_close(t->client);
    kluis_close(t->admin);
    cluster_free(t->c);
}

TEST(cache, follows_versions_deletions_roles_and_failovers)
{
    const struct kluis_secret_update disable = {.set_enabled = true};
    struct town t;
    int leader;

    town_up(&t, &(struct cluster_options){.nodes = NODES}, HOUR_MS);
    CHECK_EQ(get(&t, "other"), -KLUIS_FORBIDDEN);
    rotate(&t, "db");
    rotate(&t, "web");

    leader = cluster_leader(t.c, t.admin, 1, CALL_MS);
    CHECK(leader >= 0);
    cluster_kill(t.c, (unsigned)leader);
    rotate(&t, "db");
    cluster_start(t.c, (unsigned)leader);

    CHECK_EQ(kluis_secret_delete(t.admin, "team", "db", CALL_MS, NULL), KLUIS_OK);
    AWAIT(get(&t, "db") == -KLUIS_NOT_FOUND);
    CHECK_EQ(kluis_secret_recover(t.admin, "team", "db", CALL_MS, NULL), KLUIS_OK);
    rotate(&t, "db");

    /* The node refuses the feed when the next event would end the wait. */
    service_revoke(t.admin, &t.service, "web");
    rotate(&t, "db");
    AWAIT(get(&t, "web") == -KLUIS_FORBIDDEN);
    rotate(&t, "db");

    service_grant(t.admin, &t.service, "own", "Key Vault Secrets Officer");
    set(&t, t.admin, "own");
    for (int i = 0; i < 20; i++) {
        CHECK_EQ(get(&t, "own"), t.last);
        set(&t, t.client, "own");
    }
    CHECK_EQ(get(&t, "own"), t.last);
    CHECK_EQ(kluis_secret_update(t.client, "team", "own", NULL, &disable, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(get(&t, "own"), -KLUIS_DISABLED);

    CHECK_EQ(kluis_vault_delete(t.admin, "team", CALL_MS, NULL), KLUIS_OK);
    AWAIT(get(&t, "db") < 0);
    town_down(&t);
}

TEST(cache, serves_the_last_value_while_all_nodes_are_down)
{
    struct town t;

    town_up(&t, &(struct cluster_options){.nodes = NODES}, 300);
    service_revoke(t.admin, &t.service, "web"); /* causes no event */
    AWAIT(get(&t, "web") == -KLUIS_FORBIDDEN);
    AWAIT(get(&t, "db") == 1);
    for (unsigned i = 0; i < NODES; i++) {
        cluster_kill(t.c, i);
    }
    harness_sleep_ms(400);
    for (int i = 0; i < 10000; i++) {
        CHECK_EQ(get(&t, "db"), 1);
        CHECK(was_stale());
    }
    CHECK(get_within(&t, "web", 300) < 0);
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(t.c, i);
    }
    rotate(&t, "db");
    AWAIT(get(&t, "db") == t.last && !was_stale());
    town_down(&t);
}

static void run(struct town *t, const char *const *words, char out[TEXT_LEN])
{
    if (cluster_cli(t->c, words, out, TEXT_LEN) != 0) {
        fail_msg("kluis %s %s: %s", words[0], words[1], out);
    }
    out[strcspn(out, "\n")] = '\0';
}

/* Other workers of a revoked service have used up its failed logins, so the node throttles this
 * one. The value does not come back in a later outage either. */
TEST(cache, serves_nothing_to_a_revoked_service_whose_logins_are_throttled)
{
    struct town t = {0};
    const char *const id = t.service.client_id;
    const struct kluis_credentials removed = {.client_id = id, .secret = t.service.secret};
    struct kluis_login *login = NULL;
    char key[TEXT_LEN], out[TEXT_LEN];

    town_up(&t, &(struct cluster_options){.nodes = 1}, 100);
    run(&t,
        (const char *[]){"principal", "show", "--id", id, "--query", "credentials[0].keyId", NULL},
        key);
    run(&t,
        (const char *[]){"principal", "credential", "remove", "--id", id, "--key-id", key, NULL},
        out);
    for (int i = 0; i < 8; i++) {
        CHECK_EQ(kluis_login_token(t.admin, &removed, "", CALL_MS, &login), KLUIS_UNAUTHENTICATED);
    }
    run(&t, (const char *[]){"operator", "rotate-key", "--revoke", NULL}, out);
    harness_sleep_ms(100);
    CHECK_EQ(get_within(&t, "db", 1500), -KLUIS_UNAUTHENTICATED);
    cluster_kill(t.c, 0);
    CHECK(get_within(&t, "web", 100) < 0);
    town_down(&t);
}

TEST(cache, follows_a_version_that_is_disabled_and_enabled)
{
    struct town t;

    town_up(&t, &(struct cluster_options){.nodes = 1}, HOUR_MS);
    rotate(&t, "db");
    for (int i = 0; i < 4; i++) {
        const struct kluis_secret_update update = {.set_enabled = true, .enabled = i % 2 != 0};

        CHECK_EQ(kluis_secret_update(t.admin, "team", "db", NULL, &update, CALL_MS, NULL),
                 KLUIS_OK);
        rotate(&t, "web"); /* Events arrive in order, so the cache now knows of the update. */
        CHECK_EQ(get(&t, "db"), update.enabled ? 3 : -KLUIS_DISABLED);
    }
    town_down(&t);
}

TEST(cache, follows_a_vault_that_moves)
{
    const struct cluster_options options = cluster_paired();
    char out[TEXT_LEN];
    struct town t;

    town_up(&t, &options, HOUR_MS);
    rotate(&t, "db");
    if (cluster_cli(t.c,
                    (const char *[]){"vault", "move", "--name", "team", "--location", "east", NULL},
                    out, sizeof out) != 0) {
        fail_msg("kluis vault move: %s", out);
    }
    rotate(&t, "db");
    rotate(&t, "web");
    town_down(&t);
}
