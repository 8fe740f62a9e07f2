/* Pauses and resumes machines (see pauses.h). */
#include "tests/drills/pauses.h"

#include "tests/drills/drill.h"

#include <assert.h>
#include <fcntl.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

static_assert((int)PAUSES_NODES == (int)SITE_NODES, "each node needs a clock");

enum {
    ARRIVAL_MS = 100, /* The time for the runner's requests to reach a machine that will resume. */
    ALONE_MS = 300,   /* The time for which a resumed machine hears no other one. */
    /* A thread can run on after the signal. The clocks count this much of a pause, so that they do
     * not go back. */
    SLACK_US = 50000,
    TEXT_LEN = 1024
};

/* A process runs only one cluster at a time. */
static struct {
    struct paused_clocks *clocks;
    unsigned nodes;
    uint64_t since_us[SITE_NODES];
    int network[SITE_NODES]; /* The namespace of a paused node, which may be killed meanwhile. */
} paused;

void pauses_use(struct paused_clocks *clocks)
{
    paused.clocks = clocks;
}

static void run_in_network(struct drill *d, unsigned node, const char *script)
{
    char network[TEXT_LEN];
    char out[DRILL_TEXT / 2];

    (void)snprintf(network, sizeof network, "--net=/proc/%d/fd/%d", (int)getpid(),
                   paused.network[node]);
    if (site_run((const char *[]){"nsenter", network, "sh", "-ec", script, NULL}, out,
                 sizeof out) != 0) {
        drill_broken(d, "cannot change the routes of n%u: %s", node + 1, out);
    }
}

/* Drops the packets to and from all hosts but the runner and the nodes in the bit mask. The kernel
 * refuses a packet from an address to which it has no route, if rp_filter is set. */
static void disconnect(struct drill *d, unsigned node, unsigned except)
{
    char script[TEXT_LEN] = "echo 1 >/proc/sys/net/ipv4/conf/all/rp_filter\n"
                            "printf 'route add blackhole %s\\n' " SITE_CLIENT_HOSTS;
    size_t len = strlen(script);

    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((except >> n & 1) == 0) {
            len +=
                (size_t)snprintf(script + len, sizeof script - len, " %s", d->site->place.hosts[n]);
        }
    }
    (void)snprintf(script + len, sizeof script - len, " | ip -batch -");
    run_in_network(d, node, script);
}

static void pause_nodes(struct drill *d, unsigned nodes)
{
    char path[TEXT_LEN];

    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((nodes >> n & 1) == 0 || cluster_pid(d->cluster, n) == 0) {
            continue;
        }
        (void)snprintf(path, sizeof path, "/proc/%d/ns/net", (int)cluster_pid(d->cluster, n));
        paused.network[n] = open(path, O_RDONLY | O_CLOEXEC);
        cluster_signal(d->cluster, n, SIGSTOP);
        paused.since_us[n] = harness_now_us();
        paused.nodes |= 1u << n;
    }
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if (((nodes & paused.nodes) >> n & 1) != 0) {
            disconnect(d, n, nodes);
        }
    }
}

static void resume_nodes(struct drill *d, unsigned nodes)
{
    harness_sleep_ms(ARRIVAL_MS);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((nodes >> n & 1) != 0) {
            const int64_t us = (int64_t)(harness_now_us() - paused.since_us[n]) - SLACK_US;

            paused.clocks->paused_us[n] += us;
            paused.clocks->behind_us[n] += us;
            cluster_signal(d->cluster, n, SIGCONT);
        }
    }
    harness_sleep_ms(ALONE_MS);
    for (unsigned n = 0; n < SITE_NODES; n++) {
        if ((nodes >> n & 1) != 0) {
            run_in_network(d, n, "ip route flush type blackhole");
            (void)close(paused.network[n]);
        }
    }
    paused.nodes &= ~nodes;
}

void pauses_set(struct drill *d, unsigned nodes)
{
    pause_nodes(d, nodes & ~paused.nodes);
    if ((paused.nodes & ~nodes) != 0) {
        resume_nodes(d, paused.nodes & ~nodes);
    }
}

void pauses_correct_clocks(void)
{
    for (unsigned n = 0; n < SITE_NODES; n++) {
        paused.clocks->behind_us[n] = 0;
    }
}
