/*
 * Tests peers that are known by name while DNS fails. The program replaces getaddrinfo(), also for
 * nng, so that no test asks a name server.
 */
#include "tests/unit/net/peers_fixture.h"

#include <dlfcn.h>
#include <netdb.h>
#include <poll.h>
#include <unistd.h>

enum { SILENT = 1 };
static atomic_int fault;                          /* 0, SILENT, or the error of getaddrinfo(). */
static _Atomic(const char *) first_ip, second_ip; /* The addresses of peer.test. */
static atomic_uint answers, faults;
static const struct addrinfo numeric = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM};
static int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);

__attribute__((constructor)) static void find_real(void)
{
    const void *symbol = dlsym(RTLD_NEXT, "getaddrinfo");

    memcpy((void *)&real, (const void *)&symbol, sizeof real);
}

__attribute__((visibility("default"))) int getaddrinfo(const char *name, const char *service,
                                                       const struct addrinfo *req,
                                                       struct addrinfo **pai)
{
    const int error = strcmp(name, "silent.test") == 0 ? SILENT : fault;

    if (strstr(name, ".test") == NULL) {
        return real(name, service, &numeric, pai);
    }
    if (error != 0) {
        faults += req->ai_family == AF_INET;
        (void)poll(NULL, 0, error == SILENT ? -1 : 0);
        return error;
    }
    if (req->ai_family != AF_INET || real(first_ip, service, &numeric, pai) != 0) {
        return EAI_NONAME;
    }
    answers++;
    return second_ip == NULL ? 0 : real(second_ip, service, &numeric, &(*pai)->ai_next);
}

static void publish(const char *first, const char *second)
{
    first_ip = first;
    second_ip = second;
    answers = 0;
    fault = 0;
}

static void wait_for_lookup(const atomic_uint *count)
{
    for (int ms = 0; *count == 0 && ms < WAIT_MS; ms += 10) {
        (void)usleep(10000);
    }
    CHECK(*count != 0);
}

/* Starts node 2, and node 1, which dials it by name. */
static void start_pair(struct node *one, struct node *two)
{
    node_start(two, &(struct node_setup){.id = 2});
    node_start(one,
               &(struct node_setup){.id = 1, .hosts[2] = "peer.test", .addresses[2] = two->port});
    CHECK(node_wait(one, node_is_up, 2));
}

/* Stops node 2, and starts it on `host` after a lookup of its name has met this fault. */
static void restart_during(int error, struct node *one, struct node *two, const char *host)
{
    const uint16_t port = two->port;

    faults = 0;
    fault = error;
    node_stop(two);
    CHECK(node_wait(one, node_is_down, 2));
    wait_for_lookup(&faults);
    node_start(two, &(struct node_setup){.id = 2, .listen = host, .port = port});
}

/* A node reconnects during each kind of DNS failure, and stops although a lookup never ends. */
TEST(peer_names, last_known_address)
{
    static const int errors[] = {EAI_NONAME, EAI_AGAIN, SILENT};
    struct node one, two;

    publish("127.0.0.1", NULL);
    start_pair(&one, &two);
    for (size_t i = 0; i < sizeof errors / sizeof errors[0]; i++) {
        restart_during(errors[i], &one, &two, "127.0.0.1");
        CHECK(node_wait(&one, node_is_up, 2));
    }
    node_stop(&one);
    node_stop(&two);
}

/* A node finds a peer that has moved, once DNS answers again. */
TEST(peer_names, changed_address)
{
    struct node one, two;

    publish("127.0.0.1", NULL);
    start_pair(&one, &two);
    restart_during(EAI_NONAME, &one, &two, "127.0.0.2");
    publish("127.0.0.2", NULL);
    CHECK(node_wait(&one, node_is_up, 2));
    node_stop(&one);
    node_stop(&two);
}

/* A node tries every address of a name, also while DNS is down. */
TEST(peer_names, several_addresses)
{
    struct node one, two;

    publish("127.0.0.2", "127.0.0.1");
    start_pair(&one, &two);
    restart_during(EAI_AGAIN, &one, &two, "127.0.0.2");
    CHECK(node_wait(&one, node_is_up, 2));
    node_stop(&one);
    node_stop(&two);
}

/* A node knows the address of a peer that it has never dialled, although another name hangs. */
TEST(peer_names, never_dialled)
{
    struct node one, two;

    publish("127.0.0.1", NULL);
    node_start(&one, &(struct node_setup){.id = 1});
    node_start(&two, &(struct node_setup){.id = 2,
                                          .hosts = {[1] = "peer.test", [3] = "silent.test"},
                                          .addresses[1] = one.port});
    wait_for_lookup(&answers);
    fault = SILENT;
    node_clock_advance(10000); /* The node with the higher id dials only after some seconds. */
    CHECK(node_wait(&two, node_is_up, 1));
    node_stop(&one);
    node_stop(&two);
}
