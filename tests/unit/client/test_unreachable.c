/* Tests the errors for unreachable nodes and rejected tokens, on a terminal and in a script. */
#include "tests/unit/client/fake.h"

#include "client/cli/cli.h"

#include <fcntl.h>
#include <unistd.h>

enum { SAID_MAX = 4096 };

static const char *lookup(void *ctx, const char *name)
{
    return strcmp(name, "KLUIS_ENDPOINT") == 0  ? ctx
           : strcmp(name, "KLUIS_CA_FILE") == 0 ? fixture_files(CERT_SERVER).ca_file
           : strcmp(name, "KLUIS_TOKEN") == 0   ? "a-token"
                                                : NULL;
}

/* Runs `kluis vault show` against the endpoints, and returns the exit code. */
static int show_vault(char *endpoints, FILE *err, const char *timeout_s)
{
    char words[][16] = {"kluis", "vault", "show", "--name", "team", "--timeout", ""};
    char *argv[] = {words[0], words[1], words[2], words[3], words[4], words[5], words[6], NULL};
    struct kl_cli_world world = {.env = lookup, .ctx = endpoints, .err = err};
    int code;

    (void)snprintf(words[6], sizeof words[6], "%s", timeout_s);
    world.in = fopen("/dev/null", "re");
    world.out = fopen("/dev/null", "we");
    CHECK(world.in != NULL && world.out != NULL && err != NULL);
    code = kl_cli_run(&world, 7, argv);
    CHECK_EQ(fclose(world.in) + fclose(world.out), 0);
    return code;
}

static int in_script(char *endpoints, const char *timeout_s, char said[SAID_MAX])
{
    FILE *err = fmemopen(said, SAID_MAX, "w");
    int code = show_vault(endpoints, err, timeout_s);

    CHECK_EQ(fclose(err), 0);
    return code;
}

/* Stores the address of a stopped node, on which nothing listens. */
static void nobody(char address[32])
{
    struct fake node;

    fake_start(&node, CERT_SERVER, fake_serve, NULL);
    (void)snprintf(address, 32, "%s", node.address);
    fake_stop(&node);
}

/* On a terminal, the cause is printed once while the call is still retrying; a script gets only the
 * final error. */
TEST(unreachable, refused)
{
    int master = posix_openpt(O_RDWR | O_NOCTTY | O_CLOEXEC);
    char said[SAID_MAX] = "";
    char address[32];
    char want[96];
    const char *at;
    size_t len = 0;
    ssize_t n;
    FILE *err;

    CHECK(master >= 0 && grantpt(master) == 0 && unlockpt(master) == 0);
    err = fdopen(open(ptsname(master), O_RDWR | O_NOCTTY | O_CLOEXEC), "r+");
    nobody(address);
    CHECK_EQ(show_vault(address, err, "3"), KL_CLI_UNAVAILABLE);
    CHECK_EQ(fflush(err), 0);
    while (strstr(said, "UNAVAILABLE: ") == NULL) { /* A terminal delivers the output in pieces. */
        n = read(master, said + len, sizeof said - 1 - len);
        CHECK(n > 0);
        len += (size_t)n;
        said[len] = '\0';
    }
    (void)snprintf(want, sizeof want, "kluis: %s: connection refused, trying again\r\n", address);
    at = strstr(said, want);
    CHECK(at != NULL);
    CHECK(strstr(at + strlen(want), "trying again") == NULL);
    CHECK(strstr(at, "kluis vault show: UNAVAILABLE: ") != NULL);
    CHECK_EQ(fclose(err), 0);
    CHECK_EQ(close(master), 0);

    CHECK_EQ(in_script(address, "1", said), KL_CLI_UNAVAILABLE);
    CHECK(strncmp(said, "kluis vault show: UNAVAILABLE: ", 31) == 0);
    CHECK(strstr(said, "trying again") == NULL);
}

/* An unknown host is reported as such, but is retried until the deadline because it may still
 * appear. */
TEST(unreachable, unknown_host)
{
    char said[SAID_MAX] = "";
    char endpoint[] = "no..host:7400"; /* no name server is asked for such a name */

    CHECK_EQ(in_script(endpoint, "3", said), KL_CLI_UNAVAILABLE);
    CHECK(strstr(said, "no..host:7400: the name of the host cannot be resolved") != NULL);
    CHECK(strstr(said, "hint: check the host name in --endpoint") != NULL);
}

/* An endpoint that is a peer port, which requires a node certificate, is reported as such and not
 * retried. */
TEST(unreachable, port_for_nodes)
{
    char said[SAID_MAX] = "";
    struct fixture f;

    fixture_init(&f, KL_TLS_PEER);
    CHECK_EQ(in_script(f.address, "30", said), KL_CLI_UNAVAILABLE);
    CHECK(watch_closes(&f.server, 1));
    CHECK_EQ(f.server.closes, 1);
    CHECK(strstr(said, "this is the node's port for other nodes, not the one for clients") != NULL);
    CHECK(strstr(said, "hint: give the node's client_address") != NULL);
    fixture_done(&f);
}

/* A write that was sent to the peer port is reported as not applied. */
TEST(unreachable, write_to_the_port_for_nodes)
{
    struct kluis_options options = {.endpoints_n = 1, .brief = true, .token = "a-token"};
    const char *endpoints[1];
    struct kluis_client *client = NULL;
    struct fixture f;

    fixture_init(&f, KL_TLS_PEER);
    endpoints[0] = f.address;
    options.endpoints = endpoints;
    options.ca_file = fixture_files(CERT_SERVER).ca_file;
    CHECK_EQ(kluis_open(&options, &client, NULL, 0), KLUIS_OK);
    CHECK_EQ(kluis_secret_set(client, "team", "db", "x", 1, NULL, 0, NULL), KLUIS_UNAVAILABLE);
    CHECK(strstr(kluis_last_error(), "not known") == NULL);
    kluis_close(client);
    fixture_done(&f);
}

static void unknown_token(struct fake_call *c)
{
    fake_status(c, KL_UNAUTHENTICATED);
}

/* The error distinguishes an unknown token from a missing token. */
TEST(unreachable, token)
{
    struct kluis_options options = {.endpoints_n = 1, .brief = true};
    const char *endpoints[1];
    struct kluis_client *client = NULL;
    char said[SAID_MAX] = "";
    struct fake node;

    fake_start(&node, CERT_SERVER, unknown_token, NULL);
    CHECK_EQ(in_script(node.address, "30", said), KL_CLI_DENIED);
    CHECK(strstr(said, "UNAUTHENTICATED: the token is not known to 127.0.0.1:") != NULL);
    CHECK(strstr(said, "hint: add the token's SHA-256 to a [principal] section") != NULL);
    CHECK(strstr(said, "a-token") == NULL);

    endpoints[0] = node.address;
    options.endpoints = endpoints;
    options.ca_file = fixture_files(CERT_SERVER).ca_file;
    CHECK_EQ(kluis_open(&options, &client, NULL, 0), KLUIS_OK);
    CHECK_EQ(kluis_vault_purge(client, "team", 0), KLUIS_UNAUTHENTICATED);
    CHECK_STR(kluis_last_error(),
              "the call needs a token, and the client has none; log in or configure a token");
    kluis_close(client);
    fake_stop(&node);
}
