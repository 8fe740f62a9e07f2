/* Defines the drills that change a running cluster's regions or move its vaults. They use the kluis
 * command as deploy/docs/changing-regions.md describes. */
#include "tests/drills/drill.h"

#include <stdlib.h>
#include <string.h>

enum {
    WEST = 1u << SITE_WEST,
    EAST = 1u << SITE_EAST,
    BOTH = WEST | EAST,
    WAIT_MS = 30000,
    MOVE_MS = 120000,
    HOLD_MS = 3000,
    POLL_MS = 5,
    OUTPUT_LEN = 8192,
    FIRST_NODES = 2,
    /* A move of this much data over these links stays in each phase long enough to be seen there. */
    BALLAST_SECRETS = 128,
    BALLAST_LEN = 16384,
    MOVE_DELAY_MS = 25,
    ATTEMPTS = 4,
    /* Limits of the verdicts. A killed leader may prolong the pause at the switch by an election. */
    FAILOVER_MS = 5000,
    MOVE_FAILOVER_MS = 9000,
    RESTORE_MS = 30000,
    SOME_CALLS = 1000,
};

/* Runs the kluis command. The drill fails if the command does. */
static void command(struct drill *d, const char *const *words)
{
    char output[OUTPUT_LEN];
    char line[DRILL_TEXT] = "kluis";

    if (d->broken) {
        return;
    }
    for (size_t i = 0, len = strlen(line); words[i] != NULL && len < sizeof line; i++) {
        len += (size_t)snprintf(line + len, sizeof line - len, " %s", words[i]);
    }
    if (cluster_cli(d->cluster, words, output, sizeof output) == 0) {
        drill_event(d, "%.70s", line);
    } else {
        (void)fputs(output, stdout);
        drill_broken(d, "%.70s failed", line);
    }
}

/* Starts a new node on a host, with the address of one member, and adds it to the cluster. */
static void add_node(struct drill *d, const struct cluster_joiner *j)
{
    struct cluster_options options = drill_options(d);
    char id[16];
    char name[16];

    if (d->broken) {
        return;
    }
    cluster_join(d->cluster, &options, j);
    if (d->site->place.prepare != NULL) {
        d->site->place.prepare(d->site->place.arg, cluster_dir(d->cluster));
    }
    cluster_start(d->cluster, j->node);
    (void)snprintf(id, sizeof id, "%u", j->id);
    (void)snprintf(name, sizeof name, "n%u", j->id);
    command(d, (const char *[]){"cluster", "add-node", "--name", name, "--region", j->region,
                                "--node-id", id, "--client-address",
                                cluster_endpoint(d->cluster, j->node), "--peer-address",
                                cluster_peer_address(d->cluster, j->node),
                                j->witness ? "--witness" : NULL, NULL});
    kluis_close(d->client);
    d->client = cluster_client(d->cluster);
}

/* ---- growing, and replacing a region ---- */

static void region_grown(struct drill *d)
{
    drill_fault(d, "the two nodes of west get a paired region and a witness");
    command(d, (const char *[]){"region", "add", "--name", "east", NULL});
    add_node(d, &(struct cluster_joiner){.node = 2, .id = 3, .region = "east"});
    add_node(d, &(struct cluster_joiner){.node = 3, .id = 4, .region = "east"});
    command(d, (const char *[]){"region", "add", "--name", "hill", NULL});
    add_node(d, &(struct cluster_joiner){.node = 4, .id = 5, .region = "hill", .witness = true});
    command(d, (const char *[]){"region", "update", "--name", "west", "--pair", "east", NULL});
    if (d->broken) {
        return;
    }
    drill_event(d, "both nodes in west lose power");
    drill_power_off(d, SITE_WEST);
    drill_wait_writes(d, EAST, "in east");
    harness_sleep_ms(HOLD_MS);
    drill_power_on(d, SITE_WEST);
    drill_wait_writes(d, BOTH, "from both regions");
}

static void region_replaced(struct drill *d)
{
    drill_fault(d, "west is permanently lost");
    drill_power_off(d, SITE_WEST);
    drill_wait_writes(d, EAST, "in east");
    command(d, (const char *[]){"region", "evacuate", "--name", "west", NULL});
    command(d, (const char *[]){"region", "remove", "--name", "west", NULL});
    command(d, (const char *[]){"region", "add", "--name", "north", NULL});
    site_dark(SITE_WEST, false); /* The new machines use the network of the lost ones. */
    add_node(d, &(struct cluster_joiner){.node = 0, .id = 6, .region = "north", .member = 2});
    add_node(d, &(struct cluster_joiner){.node = 1, .id = 7, .region = "north", .member = 2});
    command(d, (const char *[]){"region", "update", "--name", "east", "--pair", "north", NULL});
    if (d->broken) {
        return;
    }
    /* The clients in east keep running, so that their writes show that north has taken over. */
    drill_event(d, "both nodes in east are killed");
    cluster_kill(d->cluster, 2);
    cluster_kill(d->cluster, 3);
    drill_wait_writes(d, BOTH, "through north");
    harness_sleep_ms(HOLD_MS);
    drill_power_on(d, SITE_EAST);
}

/* ---- moving a vault ---- */

static void add_ballast(struct drill *d)
{
    static const char value[BALLAST_LEN] = "ballast";
    char name[32];

    for (unsigned i = 0; i < BALLAST_SECRETS && !d->broken; i++) {
        (void)snprintf(name, sizeof name, "ballast-%u", i);
        if (kluis_secret_set(d->client, d->vaults[SITE_WEST], name, value, sizeof value, NULL,
                             WAIT_MS, NULL) != KLUIS_OK) {
            drill_broken(d, "%s cannot be written: %s", name, kluis_last_error());
        }
    }
}

/* Waits until the vault's move is in this phase. Returns false if the move ends first; the drill
 * fails unless it has ended well. */
static bool reaches(struct drill *d, char *vault, const char *phase)
{
    const uint64_t until = harness_now_us() + MOVE_MS * 1000ULL;
    Kluis__V1__MoveShowRequest request = KLUIS__V1__MOVE_SHOW_REQUEST__INIT;
    bool reached = false;
    bool ended = false;
    uint8_t packed[64];

    request.vault = vault;
    while (!reached && !ended && !d->broken && harness_now_us() < until) {
        Kluis__V1__MoveShowResponse *r;
        uint8_t *bytes = NULL;
        size_t len = kluis__v1__move_show_request__pack(&request, packed);

        harness_sleep_ms(POLL_MS);
        if (kluis_call(d->client, "/kluis.v1.Moves/Show", packed, len, false, NULL, WAIT_MS, &bytes,
                       &len) != KLUIS_OK) {
            continue;
        }
        r = kluis__v1__move_show_response__unpack(NULL, len, bytes);
        reached = r != NULL && r->move != NULL && strcmp(r->move->phase, phase) == 0;
        ended = r != NULL && r->move != NULL && r->move->ended_ms != 0;
        if (ended && strcmp(r->move->phase, "done") != 0) {
            drill_broken(d, "the move of %s is %s: %s", vault, r->move->phase, r->move->detail);
        }
        kluis__v1__move_show_response__free_unpacked(r, NULL);
        kluis_bytes_free(bytes, len);
    }
    if (!reached && !ended && !d->broken) {
        drill_broken(d, "the move of %s does not end", vault);
    }
    return reached;
}

/* A phase of a move. The two phases of the pause are too short for the move's record, so the drill
 * recognises them by a counter of the calls that the source's leader holds. */
struct phase {
    const char *name;
    const char *counter; /* NULL if the move's record has the phase. */
};

static uint64_t counter_of(struct drill *d, unsigned node, const char *name)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(d->cluster, d->client, node);
    uint64_t value = 0;

    for (size_t i = 0; s != NULL && i < s->n_counters; i++) {
        value = strcmp(s->counters[i]->name, name) == 0 ? s->counters[i]->value : value;
    }
    kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    return value;
}

/* Waits until a node's counter exceeds `before`. Returns false if it does not. */
static bool rises(struct drill *d, unsigned node, const char *name, uint64_t before)
{
    const uint64_t until = harness_now_us() + WAIT_MS * 1000ULL;

    while (counter_of(d, node, name) <= before) {
        if (harness_now_us() >= until) {
            return false;
        }
        harness_sleep_ms(POLL_MS);
    }
    return true;
}

static void start_move(struct drill *d, const char *vault, const char *to)
{
    char output[OUTPUT_LEN];

    if (cluster_cli(
            d->cluster,
            (const char *[]){"vault", "move", "--name", vault, "--location", to, "--no-wait", NULL},
            output, sizeof output) != 0) {
        drill_broken(d, "a move was refused: %.150s", output);
    }
}

/* The groups that take part in a move. */
enum party { METADATA, SOURCE, TARGET, PARTIES };

/* Moves both vaults to the other region, and kills one group's leader in the given phase. Returns
 * false if the move passed that phase unseen, so that nobody was killed. */
static bool move_and_kill(struct drill *d, bool eastward, const struct phase *phase,
                          enum party party)
{
    static const char *const names[PARTIES] = {"metadata", "source", "target"};
    const uint32_t groups[PARTIES] = {0, eastward ? DRILL_GROUP_WEST : DRILL_GROUP_EAST,
                                      eastward ? DRILL_GROUP_EAST : DRILL_GROUP_WEST};
    const char *to = eastward ? "east" : "west";
    uint64_t before;
    int source, victim;
    bool seen;

    /* Three different nodes lead, so that each kill hits one group's leader. */
    (void)cluster_transfer(d->cluster, d->client, 0, 1, WAIT_MS);
    (void)cluster_transfer(d->cluster, d->client, DRILL_GROUP_WEST, 0, WAIT_MS);
    (void)cluster_transfer(d->cluster, d->client, DRILL_GROUP_EAST, 2, WAIT_MS);
    source = cluster_leader(d->cluster, d->client, groups[SOURCE], WAIT_MS);
    victim = cluster_leader(d->cluster, d->client, groups[party], WAIT_MS);
    if (source < 0 || victim < 0) {
        drill_broken(d, "a group has no leader before the move");
        return false;
    }
    if (phase->counter == NULL) {
        start_move(d, d->garden, to);
        start_move(d, d->vaults[SITE_WEST], to);
        seen = !d->broken && reaches(d, d->vaults[SITE_WEST], phase->name);
    } else {
        before = counter_of(d, (unsigned)source, phase->counter);
        start_move(d, d->vaults[SITE_WEST], to);
        seen = !d->broken && rises(d, (unsigned)source, phase->counter, before);
    }
    if (seen) {
        cluster_kill(d->cluster, (unsigned)victim);
        drill_event(d, "%s, moving to %s: n%d, the leader of the %s group, is killed", phase->name,
                    to, victim + 1, names[party]);
    }
    if (phase->counter != NULL) { /* Its calls would have raised the counter too. */
        start_move(d, d->garden, to);
    }
    (void)reaches(d, d->vaults[SITE_WEST], "done");
    (void)reaches(d, d->garden, "done");
    if (seen) {
        cluster_start(d->cluster, (unsigned)victim);
    }
    if (!drill_settled(d, MOVE_MS) || !drill_writes(d, BOTH, WAIT_MS)) {
        drill_broken(d, "the cluster does not serve after the move");
    }
    return seen;
}

static void vault_moved(struct drill *d)
{
    static const struct phase phases[] = {
        {"copying", NULL},
        {"comparing", NULL},
        {"frozen", "calls_held_frozen_total"},
        {"switched", "calls_held_switched_total"},
        {"cleaning", NULL},
    };
    unsigned moves = 0;

    add_ballast(d);
    site_rule("* * delay_us=%u", MOVE_DELAY_MS * 1000);
    drill_fault(d, "the vaults move back and forth, with %d ms between sites", MOVE_DELAY_MS);
    for (size_t p = 0; p < sizeof phases / sizeof phases[0]; p++) {
        for (unsigned party = 0; party < PARTIES && !d->broken; party++) {
            bool killed = false;

            for (unsigned i = 0; i < ATTEMPTS && !killed && !d->broken; i++) {
                killed = move_and_kill(d, moves++ % 2 == 0, &phases[p], (enum party)party);
            }
            if (!killed && !d->broken) {
                drill_broken(d, "no move was seen in the phase %s", phases[p].name);
            }
        }
    }
    site_rule("* * delay_us=%u", d->delay_ms * 1000);
}

static const struct drill_kind drills[] = {
    {.name = "region-grown",
     .what = "One region grows into two and a witness, and is then lost.",
     .run = region_grown,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST},
    {.name = "region-replaced",
     .what = "The home region is permanently lost, and a new region replaces it.",
     .run = region_replaced,
     .no_writes_max_ms = FAILOVER_MS,
     .no_reads_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS,
     .apart = WEST},
    {.name = "vault-moved",
     .what = "Vaults move while each group's leader is killed in each phase.",
     .run = vault_moved,
     .no_writes_max_ms = MOVE_FAILOVER_MS,
     .no_reads_max_ms = MOVE_FAILOVER_MS,
     .disagreement_max_ms = FAILOVER_MS,
     .failed_max = SOME_CALLS},
    {.name = "all-lost",
     .what = "Every node is destroyed, and the cluster is restored from its archive.",
     .run = drill_all_lost,
     .no_writes_max_ms = RESTORE_MS,
     .no_reads_max_ms = RESTORE_MS,
     .call_ms = RESTORE_MS,
     .restores = true,
     .brief = true},
};

const struct drill_kind *drill_kind_at(size_t i)
{
    if (i < kl_drills_n) {
        return &kl_drills[i];
    }
    return i - kl_drills_n < sizeof drills / sizeof drills[0] ? &drills[i - kl_drills_n] : NULL;
}

unsigned drill_first_nodes(const struct drill_kind *kind)
{
    return kind != NULL && kind->run == region_grown ? FIRST_NODES : SITE_NODES;
}
