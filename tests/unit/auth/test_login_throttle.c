/* Tests the delays that follow failed logins. */
#include "tests/lib/test.h"

#include "server/auth/login_throttle.h"

#include <pthread.h>

#define HERE  "192.0.2.1:50000"
#define THERE "192.0.2.2:50000"

static struct kl_login_throttle *table(void)
{
    struct kl_login_throttle *g = NULL;

    CHECK_OK(kl_login_throttle_new(&g));
    return g;
}

/* These two stand for a login with a password, which has no account of its own. */
static uint32_t wait_ms(struct kl_login_throttle *g, const char *name, const char *address,
                        uint64_t now)
{
    return kl_login_wait_ms(g, &(struct kl_login_attempt){.name = name, .address = address}, now);
}

static void ended(struct kl_login_throttle *g, const char *name, const char *address, bool right,
                  uint64_t now)
{
    kl_login_attempt_ended(g, &(struct kl_login_attempt){.name = name, .address = address}, right,
                           now);
}

/* Advances *now until an attempt is allowed, records a failed login, and returns the time
 * waited. */
static uint32_t wrong(struct kl_login_throttle *g, const char *name, const char *address,
                      uint64_t *now)
{
    uint32_t waited = wait_ms(g, name, address, *now);

    if (waited != 0) {
        CHECK(wait_ms(g, name, address, *now + waited - 1) == 1);
        *now += waited;
        CHECK_EQ(wait_ms(g, name, address, *now), 0);
    }
    ended(g, name, address, false, *now);
    return waited;
}

static void number_name(char out[16], unsigned i)
{
    (void)snprintf(out, 16, "user-%u", i);
}

/* Five failed logins cause no delay. The sixth causes one second, and the delay then doubles up to
 * a minute. */
TEST(login_throttle, wait_grows)
{
    static const uint32_t waits[] = {0,    0,    0,     0,     0,     0,     1000, 2000,
                                     4000, 8000, 16000, 32000, 60000, 60000, 60000};
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;

    for (size_t i = 0; i < sizeof waits / sizeof waits[0]; i++) {
        CHECK_EQ(wrong(g, "ann", HERE, &now), waits[i]);
    }
    kl_login_throttle_free(g);
    kl_login_throttle_free(NULL);
}

/* Failed logins delay neither another address with the same name nor the same address with another
 * name. */
TEST(login_throttle, only_the_failing_client_waits)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;

    for (int i = 0; i < 30; i++) {
        (void)wrong(g, "ann", HERE, &now);
        CHECK_EQ(wait_ms(g, "ann", THERE, now), 0);
        CHECK_EQ(wait_ms(g, "bob", HERE, now), 0);
        CHECK_NE(i < 5 ? 1 : wait_ms(g, "ann", HERE, now), 0);
    }
    kl_login_throttle_free(g);
}

/* Returns the delay for a login of "app" with that credential. Without one, records the result. */
static uint32_t attempt(struct kl_login_throttle *g, const char *credential, bool right,
                        uint64_t now)
{
    const struct kl_login_attempt login = {"app", HERE, kl_bytes_str(credential)};
    const uint32_t wait = kl_login_wait_ms(g, &login, now);

    if (wait == 0) {
        kl_login_attempt_ended(g, &login, right, now);
    }
    return wait;
}

TEST(login_throttle, a_repeated_credential_delays_only_itself)
{
    const struct kl_login_attempt elsewhere = {"app", THERE, kl_bytes_str("removed")};
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;
    uint32_t wait;

    while ((wait = attempt(g, "removed", false, now)) < 60000) {
        now += wait;
        CHECK(now < 100000);
    }
    CHECK_EQ(attempt(g, "valid", true, now), 0);
    CHECK_EQ(attempt(g, "removed", false, now), 60000);
    CHECK_EQ(kl_login_wait_ms(g, &elsewhere, now), 0);

    /* A credential that the cluster learns of late loses its delay with its first success. */
    CHECK_EQ(attempt(g, "removed", true, now + wait), 0);
    CHECK_EQ(attempt(g, "removed", true, now + wait), 0);
    kl_login_throttle_free(g);
}

TEST(login_throttle, repetitions_do_not_reserve_the_name)
{
    struct kl_login_throttle *g = table();
    char removed[16];

    for (unsigned i = 0; i < 15; i++) {
        number_name(removed, i % 5);
        CHECK_EQ(attempt(g, removed, false, 5000), 0);
    }
    CHECK_EQ(attempt(g, "valid", true, 5000), 0);
    kl_login_throttle_free(g);
}

/* A guess is a credential that has not been tried before, and repetitions earn no further guess. */
TEST(login_throttle, different_credentials_delay_the_name)
{
    struct kl_login_throttle *g = table();
    char guess[16];

    for (unsigned i = 0; i < 6; i++) {
        number_name(guess, i);
        CHECK_EQ(attempt(g, guess, false, 5000), 0);
        CHECK(i >= 4 || attempt(g, guess, false, 5000) == 0);
    }
    CHECK_EQ(attempt(g, "valid", true, 5000), 1000);
    CHECK_EQ(wait_ms(g, "app", HERE, 5000), 1000);
    kl_login_throttle_free(g);
}

/* A successful login clears the failures of that name and address only. */
TEST(login_throttle, success_clears)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;

    for (int i = 0; i < 8; i++) {
        (void)wrong(g, "ann", HERE, &now);
        (void)wrong(g, "bob", HERE, &now);
    }
    now += 60000;
    CHECK_EQ(wait_ms(g, "ann", HERE, now), 0);
    ended(g, "ann", HERE, true, now);
    for (int i = 0; i < 6; i++) {
        CHECK_EQ(wrong(g, "ann", HERE, &now), 0);
    }
    CHECK_EQ(wait_ms(g, "bob", HERE, now), 0);
    ended(g, "bob", HERE, false, now);
    CHECK(wait_ms(g, "bob", HERE, now) >= 4000);
    kl_login_throttle_free(g);
}

/* Each minute without a failure removes one failure from the count. */
TEST(login_throttle, forgives)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;

    for (int i = 0; i < 9; i++) {
        (void)wrong(g, "ann", HERE, &now);
    }
    /* Skip the delay after the ninth failure, plus one minute for each failure. */
    now += 8000 + 9 * 60000;
    for (int i = 0; i < 6; i++) {
        CHECK_EQ(wrong(g, "ann", HERE, &now), 0);
    }
    CHECK_EQ(wrong(g, "ann", HERE, &now), 1000);
    kl_login_throttle_free(g);
}

/* Once the free failures are used up, concurrent attempts must wait for the attempt in progress. */
TEST(login_throttle, one_at_a_time)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;

    for (int i = 0; i < 5; i++) {
        CHECK_EQ(wrong(g, "ann", HERE, &now), 0);
    }
    CHECK_EQ(wait_ms(g, "ann", HERE, now), 0);
    CHECK_EQ(wait_ms(g, "ann", HERE, now), 1000);
    ended(g, "ann", HERE, true, now + 50);
    for (int i = 0; i < 100; i++) { /* Successful logins are never delayed. */
        CHECK_EQ(wait_ms(g, "ann", HERE, now + 50), 0);
    }
    kl_login_throttle_free(g);
}

/* An address that fails for many names is delayed for every name, and other addresses are not. */
TEST(login_throttle, many_names)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;
    uint32_t last = 0;
    char name[16];

    for (unsigned i = 0; i < 51; i++) {
        number_name(name, i);
        CHECK_EQ(wrong(g, name, HERE, &now), 0);
    }
    for (unsigned i = 51; i < 60; i++) {
        uint32_t waited;

        number_name(name, i);
        waited = wrong(g, name, HERE, &now);
        CHECK(waited >= 1000 && waited >= last && waited <= 60000);
        CHECK_EQ(wait_ms(g, name, THERE, now), 0);
        last = waited;
    }
    CHECK_EQ(last, 60000);
    CHECK_EQ(wait_ms(g, "new", HERE, now), 60000);
    now += 60000;
    CHECK_EQ(wait_ms(g, "new", HERE, now), 0);
    /* Other attempts wait until the one in progress has ended. */
    CHECK_EQ(wait_ms(g, "newer", HERE, now), 1000);
    ended(g, "new", HERE, true, now);
    CHECK_EQ(wait_ms(g, "newer", HERE, now), 0);
    kl_login_throttle_free(g);
}

/* Different spellings of an address, and IPv6 addresses in one /64, count as the same client. */
TEST(login_throttle, addresses)
{
    static const struct {
        const char *a;
        const char *b;
        bool same;
    } pairs[] = {
        {"192.0.2.1:1", "192.0.2.1:2", true},
        {"192.0.2.1", "192.0.2.1:2", true},
        {"192.0.2.1", "[::ffff:192.0.2.1]:7", true},
        {"192.0.2.1", "192.0.2.2", false},
        {"[::ffff:192.0.2.1]:7", "[::ffff:192.0.2.2]:7", false},
        {"[2001:db8:1:2::1]:1", "2001:db8:1:2:3:4:5:6", true},
        {"[2001:db8:1:2::1]:1", "[2001:db8:1:3::1]:1", false},
        {"fe80::1%eth0", "[fe80::2%eth1]:9", true},
        {"unknown", "unknown", true},
        {"unknown", "192.0.2.1", false},
    };

    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        struct kl_login_throttle *g = table();
        uint64_t now = 5000;

        for (int j = 0; j < 6; j++) {
            (void)wrong(g, "ann", pairs[i].a, &now);
        }
        CHECK_EQ(wait_ms(g, "ann", pairs[i].b, now), pairs[i].same ? 1000 : 0);
        kl_login_throttle_free(g);
    }
}

/* When the table is full, the entries whose delay ended first are evicted, and running delays
 * remain. */
TEST(login_throttle, full)
{
    struct kl_login_throttle *g = table();
    uint64_t now = 5000;
    char address[32];

    for (int i = 0; i < 12; i++) {
        (void)wrong(g, "ann", HERE, &now);
    }
    for (unsigned i = 0; i < 5000; i++) {
        (void)snprintf(address, sizeof address, "10.0.%u.%u", i / 250, i % 250);
        ended(g, "ann", address, false, now + i);
    }
    CHECK_EQ(wait_ms(g, "ann", HERE, now + 5000), 55000);
    kl_login_throttle_free(g);
}

/* ---- threads ---- */

struct worker {
    pthread_t thread;
    struct kl_login_throttle *g;
    unsigned number;
    unsigned waits;
};

/* Runs one test thread. Even-numbered threads fail their logins, and odd-numbered ones succeed. */
static void *work(void *arg)
{
    struct worker *w = arg;
    char address[32];
    char name[16];

    (void)snprintf(address, sizeof address, "10.1.1.%u:80", w->number);
    for (unsigned i = 0; i < 400; i++) {
        number_name(name, i % 8);
        w->waits += wait_ms(w->g, name, address, 5000 + i) != 0;
        ended(w->g, name, address, w->number % 2 == 1, 5000 + i);
    }
    return NULL;
}

TEST(login_throttle, threads)
{
    struct kl_login_throttle *g = table();
    struct worker workers[4];

    for (unsigned i = 0; i < 4; i++) {
        workers[i] = (struct worker){.g = g, .number = i};
        CHECK_EQ(pthread_create(&workers[i].thread, NULL, work, &workers[i]), 0);
    }
    for (unsigned i = 0; i < 4; i++) {
        CHECK_EQ(pthread_join(workers[i].thread, NULL), 0);
        CHECK(i % 2 == 1 ? workers[i].waits == 0 : workers[i].waits > 300);
    }
    kl_login_throttle_free(g);
}

/* Login names are case-insensitive, so failures with any capitalization count together. */
TEST(login_throttle, other_case)
{
    static const char *const names[] = {"ann", "Ann", "aNn", "ANN", "anN"};
    uint64_t now = 5000;
    struct kl_login_throttle *g = table();

    for (size_t i = 0; i < 6; i++) {
        CHECK_EQ(wrong(g, names[i % 5], HERE, &now), 0);
    }
    CHECK_EQ(wait_ms(g, "AnN", HERE, now), 1000);
    kl_login_throttle_free(g);
}
