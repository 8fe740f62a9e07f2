/* Defines the faults that a random run combines, and the procedures that change the members. */
#include "tests/drills/faults.h"

#include "tests/lib/test.h"

#include <assert.h>
#include <signal.h>
#include <string.h>

#define INTO(site)   (WIRE(SITE_WEST, site) | WIRE(SITE_EAST, site) | WIRE(SITE_HILL, site))
#define OUT_OF(site) (WIRE(site, SITE_WEST) | WIRE(site, SITE_EAST) | WIRE(site, SITE_HILL))
#define AROUND(site) (INTO(site) | OUT_OF(site))

enum {
    ALL = DRILL_ALL_NODES,
    WEST_NODES = 3u << 2 * SITE_WEST,
    EAST_NODES = 3u << 2 * SITE_EAST,
    WITNESS = 1u << 2 * SITE_HILL,
    LINK = WIRE(SITE_WEST, SITE_EAST) | WIRE(SITE_EAST, SITE_WEST),
    WITNESS_LINK = WIRE(SITE_WEST, SITE_HILL) | WIRE(SITE_HILL, SITE_WEST),
    REPLACED = 1,  /* The node that loses its disk. */
    EXCHANGED = 3, /* The only node whose id changes. */
    CALL_MS = 2000,
    EXIT_MS = 30000,
    RESTART_PAUSE_US = 2500000,
    SHORT_CUT_US = 6000000,
    TEXT_LEN = 64
};

/* ---- asking the nodes ---- */

/* What one node knows. Everything is 0 if it does not answer. */
struct member_view {
    uint64_t own_id;
    unsigned votes; /* The number of groups in which it votes. */
    bool removed;   /* The node that was asked about has been removed. */
};

static struct member_view view_of(struct drill *d, const struct damage *all, unsigned node,
                                  uint64_t about)
{
    Kluis__V1__ClusterStatusResponse *s =
        (damage_stopped(all) >> node & 1) != 0 ? NULL : cluster_status(d->cluster, d->client, node);
    struct member_view v = {.own_id = 0};

    if (s == NULL) {
        return v;
    }
    v.own_id = s->node_id;
    for (size_t i = 0; i < s->n_groups; i++) {
        const Kluis__V1__GroupStatus *g = s->groups[i];

        for (size_t k = 0; k < g->n_members; k++) {
            v.votes +=
                g->members[k]->node_id == s->node_id && strcmp(g->members[k]->role, "voter") == 0;
        }
    }
    for (size_t i = 0; i < s->n_nodes; i++) {
        v.removed = v.removed || (s->nodes[i]->node_id == about && s->nodes[i]->removed);
    }
    kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    return v;
}

static enum kluis_status call(struct drill *d, const char *method, const ProtobufCMessage *request)
{
    uint8_t packed[8 * TEXT_LEN];
    uint8_t *response = NULL;
    size_t len = protobuf_c_message_pack(request, packed);
    const enum kluis_status st =
        kluis_call(d->client, method, packed, len, true, NULL, CALL_MS, &response, &len);

    printf("             %s: %s\n", method, st == KLUIS_OK ? "OK" : kluis_last_error());
    if (st == KLUIS_OK) {
        kluis_bytes_free(response, len);
    }
    return st;
}

/* ---- procedures ---- */

static bool can_write(const struct damage *all, unsigned node)
{
    return ((all->of[HARM_DISK_FULL] | all->of[HARM_DISK_HUNG]) >> node & 1) == 0;
}

static bool votes_again(struct drill *d, struct injection *in, const struct damage *all,
                        unsigned node)
{
    if (view_of(d, all, node, 0).votes < DRILL_GROUPS) {
        return false;
    }
    in->damage.of[HARM_NO_VOTE] = 0;
    return true;
}

static bool replace_node(struct drill *d, struct injection *in, const struct damage *all)
{
    enum { WIPE, ADMIT };
    Kluis__V1__ClusterReplaceNodeRequest q = KLUIS__V1__CLUSTER_REPLACE_NODE_REQUEST__INIT;

    q.node_id = REPLACED + 1;
    if (in->step == WIPE && can_write(all, REPLACED)) {
        cluster_kill(d->cluster, REPLACED);
        cluster_wipe(d->cluster, REPLACED);
        in->damage.of[HARM_NO_VOTE] = 1u << REPLACED;
        in->step++;
    } else if (in->step == ADMIT) {
        in->step += call(d, "/kluis.v1.Cluster/ReplaceNode", &q.base) == KLUIS_OK;
    }
    /* An attempt whose outcome is unknown may have admitted the node too. */
    return cluster_pid(d->cluster, REPLACED) != 0 && in->step != WIPE &&
           votes_again(d, in, all, REPLACED);
}

static bool remove_node(struct drill *d, struct injection *in)
{
    Kluis__V1__ClusterRemoveNodeRequest q = KLUIS__V1__CLUSTER_REMOVE_NODE_REQUEST__INIT;
    bool removed;
    enum kluis_status st;

    q.node_id = in->node_id;
    st = call(d, "/kluis.v1.Cluster/RemoveNode", &q.base);
    removed = st == KLUIS_OK || st == KLUIS_NOT_FOUND;
    if (removed || kluis_last_outcome_unknown()) { /* The node may exit at any time. */
        (void)cluster_wait(d->cluster, EXCHANGED, CALL_MS);
        in->damage.of[HARM_KILLED] = in->damage.of[HARM_NO_VOTE] = 1u << EXCHANGED;
    }
    return removed;
}

/* Prepares the new node with the help of a member that knows that its address is free. */
static bool join_node(struct drill *d, struct injection *in, const struct damage *all)
{
    const struct cluster_options options = drill_options(d);
    struct cluster_joiner j = {.node = EXCHANGED, .id = SITE_NODES + d->round, .region = "east"};

    for (; j.member < EXCHANGED && can_write(all, EXCHANGED); j.member++) {
        if (view_of(d, all, j.member, in->node_id).removed) {
            cluster_join(d->cluster, &options, &j);
            in->node_id = j.id;
            in->damage.of[HARM_KILLED] = 0;
            return true;
        }
    }
    return false;
}

static bool add_node(struct drill *d, const struct injection *in)
{
    Kluis__V1__ClusterAddNodeRequest q = KLUIS__V1__CLUSTER_ADD_NODE_REQUEST__INIT;
    char name[TEXT_LEN], client[TEXT_LEN], peer[TEXT_LEN];
    char region[] = "east";
    enum kluis_status st;

    (void)snprintf(name, sizeof name, "n%u", (unsigned)in->node_id);
    (void)snprintf(client, sizeof client, "%s", cluster_endpoint(d->cluster, EXCHANGED));
    (void)snprintf(peer, sizeof peer, "%s", cluster_peer_address(d->cluster, EXCHANGED));
    q.node_id = in->node_id;
    q.name = name;
    q.region = region;
    q.client_address = client;
    q.peer_address = peer;
    st = call(d, "/kluis.v1.Cluster/AddNode", &q.base);
    return st == KLUIS_OK || st == KLUIS_ALREADY_EXISTS;
}

/* Removes a running node, and adds one with a new id on its host. */
static bool exchange_node(struct drill *d, struct injection *in, const struct damage *all)
{
    enum { IDENTIFY, REMOVE, JOIN, ADD };

    switch (in->step) {
    case IDENTIFY:
        in->node_id = view_of(d, all, EXCHANGED, 0).own_id;
        in->step += in->node_id != 0;
        return false;
    case REMOVE:
        in->step += remove_node(d, in);
        return false;
    case JOIN:
        in->step += join_node(d, in, all);
        return false;
    case ADD:
        in->step += add_node(d, in);
        return false;
    default:
        return votes_again(d, in, all, EXCHANGED);
    }
}

/* Stops and starts each node that answers, in two steps, whatever the state of the others. */
static bool restart_nodes(struct drill *d, struct injection *in, const struct damage *all)
{
    const unsigned node = in->step / 2;

    if (in->step++ % 2 != 0) {
        in->damage.of[HARM_KILLED] = 0;
        in->due_us = harness_now_us() + RESTART_PAUSE_US;
    } else if (view_of(d, all, node, 0).votes == DRILL_GROUPS) {
        cluster_signal(d->cluster, node, SIGTERM);
        if (cluster_wait(d->cluster, node, EXIT_MS) != 0) {
            drill_broken(d, "n%u did not stop cleanly", node + 1);
        }
        drill_event(d, "n%u has stopped", node + 1);
        in->damage.of[HARM_KILLED] = 1u << node;
    }
    return in->step == 2 * SITE_NODES;
}

/* Ends a cut once it has broken the connections. */
static bool end_cut(struct drill *d, struct injection *in, const struct damage *all)
{
    (void)d;
    (void)all;
    if (in->step++ == 0) {
        in->due_us = harness_now_us() + SHORT_CUT_US;
        return false;
    }
    in->damage.of[HARM_CUT] = 0;
    return true;
}

/* ---- the faults ---- */

const struct fault_kind kl_faults[] = {
    {"leader-killed", .damage.of[HARM_KILLED] = ALL, .victim = VICTIM_LEADER},
    {"node-killed", .damage.of[HARM_KILLED] = ALL, .victim = VICTIM_ANY_NODE},
    {"all-killed", .damage.of[HARM_KILLED] = ALL},
    {"node-paused", .damage.of[HARM_PAUSED] = ALL, .victim = VICTIM_LEADER},
    {"machine-paused", .damage.of[HARM_MACHINE_PAUSED] = ALL, .victim = VICTIM_LEADER},
    {"home-paused", .damage.of[HARM_MACHINE_PAUSED] = WEST_NODES},
    {"home-lost", .damage.of = {[HARM_KILLED] = WEST_NODES, [HARM_CUT] = AROUND(SITE_WEST)}},
    {"pair-lost", .damage.of = {[HARM_KILLED] = EAST_NODES, [HARM_CUT] = AROUND(SITE_EAST)}},
    {"witness-lost", .damage.of = {[HARM_KILLED] = WITNESS, [HARM_CUT] = AROUND(SITE_HILL)}},
    {"home-cut", .damage.of[HARM_CUT] = AROUND(SITE_WEST)},
    {"link-cut", .damage.of[HARM_CUT] = LINK},
    {"witness-link-cut", .damage.of[HARM_CUT] = WITNESS_LINK},
    {"link-one-way", .damage.of[HARM_CUT] = INTO(SITE_WEST)},
    {"link-slow", .damage.of[HARM_DELAY] = ALL_WIRES},
    {"link-very-slow", .damage.of[HARM_LONG_DELAY] = LINK},
    {"link-narrow", .damage.of[HARM_NARROW] = LINK},
    {"link-lossy", .damage.of[HARM_LOSS] = ALL_WIRES},
    {"link-very-lossy", .damage.of[HARM_HEAVY_LOSS] = LINK},
    {"home-very-lossy", .damage.of[HARM_HEAVY_LOSS] = AROUND(SITE_WEST)},
    {"link-drops-jumbo", .damage.of[HARM_NO_JUMBO] = LINK},
    {"link-drops-large", .damage.of[HARM_NO_LARGE] = LINK},
    {"dns-silent", .damage.of[HARM_DNS_SILENT] = ALL},
    {"dns-failing", .damage.of[HARM_DNS_FAILING] = ALL},
    {"dns-after-cut", .damage.of = {[HARM_DNS_SILENT] = ALL, [HARM_CUT] = ALL_WIRES},
     .proceed = end_cut},
    {"disk-hung", .damage.of[HARM_DISK_HUNG] = ALL, .victim = VICTIM_LEADER},
    {"disks-slow", .damage.of[HARM_DISK_SLOW] = ALL},
    {"disk-full", .damage.of[HARM_DISK_FULL] = ALL, .victim = VICTIM_LEADER},
    {"all-disks-full", .damage.of[HARM_DISK_FULL] = ALL},
    {"clock-leader", .damage.of[HARM_CLOCK] = ALL, .victim = VICTIM_LEADER},
    {"clock-minority", .damage.of[HARM_CLOCK] = 1u << 1 | WITNESS},
    {"clock-all", .damage.of[HARM_CLOCK] = ALL},
    {"rolling-restart", .proceed = restart_nodes},
    {"node-replaced", .proceed = replace_node},
    {"node-exchanged", .proceed = exchange_node},
};
enum { FAULTS = sizeof kl_faults / sizeof kl_faults[0] };
static_assert(FAULTS % 2 == 0, "faults_deal() needs a partner for each fault");
const size_t kl_faults_n = FAULTS;

void faults_deal(uint64_t seed, unsigned round, const struct fault_kind *pair[2])
{
    const size_t dealt = 2 * (size_t)(round - 1);
    uint64_t random = seed << 16 | (dealt / FAULTS + 1);
    size_t deck[FAULTS] = {0};

    for (size_t i = 0; i < FAULTS; i++) {
        const size_t k = (test_random(&random) >> 32) % (i + 1);

        deck[i] = deck[k];
        deck[k] = i;
    }
    pair[0] = &kl_faults[deck[dealt % FAULTS]];
    pair[1] = &kl_faults[deck[dealt % FAULTS + 1]];
}

static const struct fault_kind *find(const char *name, size_t len)
{
    for (size_t i = 0; i < FAULTS; i++) {
        if (strlen(kl_faults[i].name) == len && strncmp(kl_faults[i].name, name, len) == 0) {
            return &kl_faults[i];
        }
    }
    return NULL;
}

bool faults_parse(const char *text, const struct fault_kind *pair[2])
{
    const size_t len = strcspn(text, "+");

    pair[0] = find(text, len);
    pair[1] = text[len] == 0 ? NULL : find(text + len + 1, strlen(text + len + 1));
    return pair[0] != NULL && pair[1] != NULL && pair[0] != pair[1];
}
