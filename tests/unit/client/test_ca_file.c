/* Tests that a running client follows its CA file. */
#include "tests/unit/client/cluster_fake.h"

#include "common/os/os.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PEM_MAX = 4096 };

/* The CA of the nodes, an unrelated one, and both. */
struct authorities {
    char own[PEM_MAX], other[PEM_MAX], both[2 * PEM_MAX];
};

static void load(const char *cert, char out[PEM_MAX])
{
    const int fd = open(fixture_files(cert).ca_file, O_RDONLY | O_CLOEXEC);
    size_t n = 0;

    CHECK(fd >= 0 && kl_os_read_all(fd, out, PEM_MAX - 1, &n) && close(fd) == 0);
    out[n] = '\0';
}

static void start(struct cluster_fake *c, struct authorities *ca)
{
    cluster_fake_start(c);
    load(CERT_SERVER, ca->own);
    load(CERT_ALIEN, ca->other);
    (void)snprintf(ca->both, sizeof ca->both, "%s%s", ca->other, ca->own);
    CHECK_EQ(setenv("KLUIS_CA_FILE", "ca.crt", 1), 0);
    CHECK_EQ(setenv("KLUIS_TOKEN", "good-1-", 1), 0);
}

/* Writes the CA file as if that had happened long ago. */
static void put_old_file(const char *text)
{
    const struct timespec long_ago[2] = {{.tv_sec = 1}, {.tv_sec = 1}};

    put_file("new.crt", text);
    CHECK_EQ(utimensat(AT_FDCWD, "new.crt", long_ago, 0), 0);
    CHECK_EQ(rename("new.crt", "ca.crt"), 0);
}

/* Ends the client's connection, and reads over a new one. */
static void reconnect(struct cluster_fake *c)
{
    const unsigned before = c->follower.conns;

    kl_conn_close(c->follower.last_conn);
    read_until(c, &c->follower.conns, before + 1);
}

TEST(ca_file, an_untrusted_node_recovers)
{
    struct authorities ca;
    struct cluster_fake c;

    start(&c, &ca);
    put_file("ca.crt", ca.other);
    cluster_fake_open(&c, NULL);
    CHECK(mkdir("elsewhere", 0700) == 0 && chdir("elsewhere") == 0);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_UNAVAILABLE);
    CHECK_STR(kluis_last_reason(), "NODE_CERTIFICATE_UNTRUSTED");
    put_file("../ca.crt", ca.both);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}

TEST(ca_file, an_unusable_file_keeps_the_last_good_content)
{
    struct authorities ca;
    struct cluster_fake c;
    const char *const contents[] = {"", "no certificate\n", ca.both};

    start(&c, &ca);
    put_file("ca.crt", ca.own);
    cluster_fake_open(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    ca.both[strlen(ca.both) - 100] = '\0';
    for (size_t i = 0; i < sizeof contents / sizeof contents[0]; i++) {
        put_old_file(contents[i]);
        reconnect(&c);
    }
    CHECK_EQ(unlink("ca.crt"), 0);
    reconnect(&c);
    cluster_fake_stop(&c);
}

static void *wait_for_events(void *client)
{
    const struct kluis_event_wait wait = {.size = sizeof wait, .wait_ms = 50000};
    struct kluis_events *events = NULL;

    return kluis_events_wait(client, "team", &wait, 0, &events) == KLUIS_OK ? events : NULL;
}

/* After a CA is removed, a wait for events and all other calls move to a new connection. Even with
 * no_wait, none of them fails. */
TEST(ca_file, connections_are_replaced_without_a_failure)
{
    const struct kluis_options options = {.no_wait = true};
    struct authorities ca;
    struct cluster_fake c;
    pthread_t waiter;
    void *answered = NULL;

    start(&c, &ca);
    put_file("ca.crt", ca.both);
    cluster_fake_open(&c, &options);
    c.waits = 1;
    CHECK_EQ(pthread_create(&waiter, NULL, wait_for_events, c.client), 0);
    CHECK(fake_calls(&c.follower, 1));
    put_file("ca.crt", ca.own);
    read_until(&c, &c.follower.conns, 2);
    CHECK_EQ(pthread_join(waiter, &answered), 0);
    CHECK(answered != NULL);
    kluis_events_free(answered);
    cluster_fake_stop(&c);
}

TEST(ca_file, a_withdrawn_ca_is_not_used)
{
    const uint64_t until_ms = test_now_ms() + WAIT_MS;
    struct authorities ca;
    struct cluster_fake c;

    start(&c, &ca);
    put_file("ca.crt", ca.both);
    cluster_fake_open(&c, NULL);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    put_file("ca.crt", ca.other);
    while (cluster_fake_get(&c) == KLUIS_OK) {
        CHECK(test_now_ms() < until_ms);
        (void)usleep(5000);
    }
    CHECK_STR(kluis_last_reason(), "NODE_CERTIFICATE_UNTRUSTED");
    cluster_fake_stop(&c);
}

TEST(ca_file, a_pipe_is_read_once)
{
    struct authorities ca;
    struct cluster_fake c;
    char path[32];
    int ends[2];

    start(&c, &ca);
    CHECK(pipe(ends) == 0 && kl_os_write_all(ends[1], kl_bytes_str(ca.own)) && close(ends[1]) == 0);
    (void)snprintf(path, sizeof path, "/dev/fd/%d", ends[0]);
    CHECK_EQ(setenv("KLUIS_CA_FILE", path, 1), 0);
    cluster_fake_open(&c, NULL);
    CHECK_EQ(close(ends[0]), 0);
    CHECK_EQ(cluster_fake_get(&c), KLUIS_OK);
    cluster_fake_stop(&c);
}
