/*
 * Declares the parts of a drill. A drill runs a cluster of two regions and a witness under a
 * checked load, injects a fault, and measures the outage and any data loss. kluis-drill runs the
 * drills that drill_kind_at() lists.
 */
#ifndef KL_DRILL_H
#define KL_DRILL_H

#include "tests/drills/damage.h"
#include "tests/drills/feed.h"
#include "tests/drills/maintenance.h"
#include "tests/drills/memory.h"
#include "tests/drills/site.h"
#include "tests/drills/streams.h"
#include "tests/lib/history.h"

#include <jansson.h>
#include <stdio.h>

enum {
    DRILL_EVENTS_MAX = 64,
    DRILL_TEXT = 200,
    DRILL_TARGET_MS = 10000,    /* The longest outage that two faults should cause. */
    DRILL_RECOVERY_MS = 120000, /* The time that a cluster gets to recover from them. */
    DRILL_GARDEN_DAYS = 7,
    DRILL_VAULT_DAYS = 90,
    DRILL_GROUPS = 3, /* The metadata group and the vault groups of west and east. */
    DRILL_GROUP_WEST = 1,
    DRILL_GROUP_EAST = 2,
    DRILL_SERVING_NODES = SITE_NODES - 1, /* All nodes but the witness. */
    DRILL_ALL_NODES = (1u << SITE_NODES) - 1,
    SOAK_ROUNDS_MAX = 2000
};

#define DRILL_DIR  "kluis-drill-" /* followed by the runner's pid and a unique suffix */
#define DRILL_MARK "unfinished"

struct drill_event {
    uint64_t at_us;
    char text[DRILL_TEXT];
};

/* The measurements of a drill. The drill passes only if all counts of violations are 0. */
struct drill_cost {
    uint64_t no_writes_ms, no_reads_ms; /* the longest outages in any region that was not cut off */
    /* The same outages for each stream of calls. */
    uint64_t stream_no_writes_ms[DRILL_STREAMS], stream_no_reads_ms[DRILL_STREAMS];
    /* The services that started after the fault began, in the regions that were not cut off. */
    uint64_t starts[DRILL_PROTOCOLS], failed_starts, slowest_start_ms;
    uint64_t emergency_reads; /* The number of reads whose answers were marked as such. */
    /* The number of results of /readyz and of the status that were compared with the clients. */
    uint64_t ready_probes, status_probes;
    uint64_t disagreement_ms; /* The longest time for which one of them contradicted the clients. */
    char disagreement[DRILL_TEXT];
    uint64_t lost, doubled, stale, early;
    uint64_t undone; /* Missing writes from after the time that a restore reached; no violation. */
    uint64_t writes, reads, failed_calls; /* failed: missed the deadline while not cut off */
    uint64_t planted; /* Secrets that were deleted in order to observe their automatic purge. */
    uint64_t purged;  /* The number of those secrets that were purged on time. */
    bool linearizable, digests_equal, nodes_good;
    char violation[1024];
    char first_failure[DRILL_TEXT];
    struct maintenance_result maintenance;
    /* The members below are measured only in a round with two faults. */
    struct feed_findings feed;
    uint64_t conditions_held, conditions_failed;
    uint64_t dns_failures; /* The number of the nodes' queries that were made to fail. */
    uint64_t recovery_ms;  /* From the last repair until the cluster was whole. */
};

/* The chart counts each region's acknowledged writes and reads in time slots. */
enum { DRILL_SLOTS_MAX = 2400, DRILL_SLOT_MS = 100 };
struct drill_curve {
    uint16_t writes[DRILL_SLOTS_MAX], reads[DRILL_SLOTS_MAX];
    uint16_t writes_by_vault[DRILL_VAULTS][DRILL_SLOTS_MAX];
};

struct drill;
struct fault_kind;
struct drill_kind {
    const char *name;
    const char *what; /* A one-sentence description of the fault. */
    void (*run)(struct drill *d);
    unsigned no_writes_max_ms; /* The longest outages with which the drill still passes. */
    unsigned no_reads_max_ms;
    /* If not 0, raises both limits for the vault of east to this. */
    unsigned east_max_ms;
    /* If not 0, replaces the time for which a probe may contradict the clients. */
    unsigned disagreement_max_ms;
    unsigned call_ms; /* If not 0, replaces the deadline of the clients' calls. */
    unsigned failed_max;
    /* The drill turns emergency reads on. They count as reads, and writes are expected to fail. */
    bool emergency;
    bool disk_faults; /* The drill needs drill_disk_delay() or pauses_set(). */
    unsigned apart;   /* Bit mask of the sites whose clients the drill deliberately cuts off. */
    bool restores;    /* The drill returns the cluster to an earlier state. */
    bool fake_clocks;
    uint8_t small_disks; /* Bit mask of the nodes that get a small disk. */
    bool brief;          /* True if the drill is one of the short ones of tests/run --full. */
};
/* The drills that leave the cluster as they found it, so that a random run can use them. */
extern const struct drill_kind kl_drills[];
extern const size_t kl_drills_n;
/* Returns those drills and then the ones that need a cluster of their own; NULL after the last. */
const struct drill_kind *drill_kind_at(size_t i);
/* Returns the number of nodes with which a drill's cluster starts. kind may be NULL. */
unsigned drill_first_nodes(const struct drill_kind *kind);

struct drill {
    const struct drill_kind *kind;
    const struct site_backend *site;
    struct cluster *cluster;
    /* The runner's own client, which reaches every node without passing the router. */
    struct kluis_client *client;
    unsigned delay_ms; /* The one-way delay between any two sites. */
    uint64_t seed;
    /* The drill's position, from 1, in a series on one cluster; 0 if it has its own cluster. */
    unsigned round;
    /* The runner's process id. It is part of resource names, so that leftovers can be found. */
    pid_t owner;
    /* Bit mask of the sites whose clients are cut off. It starts as the kind's, and the drill may
     * change it. */
    unsigned apart;
    bool disk_faults; /* The nodes load the library that delays their disks. */
    bool fake_clocks;
    unsigned small_disks;            /* Bit mask of the nodes that have a small disk. */
    unsigned disk_mib;               /* The size of each small disk. */
    struct maintenance *maintenance; /* The maintenance jobs that run during the fault, or NULL. */
    char vaults[DRILL_VAULTS][24];   /* The vaults of west and east that the clients use. */
    char garden[24];                 /* The vault in which automatic purges are observed. */
    /* The site backend's hooks, extended to mount small disks where needed. */
    struct cluster_place place;
    char out[SITE_CLIENTS][256]; /* The paths of the clients' history files. */
    char all[256];               /* The path of the merged history. */
    char probes[256];            /* The path of the probes' results (see watch.c). */
    char preload[256];           /* The path of the library that delays the disks. */
    pid_t clients[SITE_CLIENTS];
    uint64_t begun_us, fault_us, ended_us;
    /* A restore may have undone the calls between these times. Both are 0 without a restore. */
    uint64_t undone_from_us, undone_until_us;
    struct drill_event events[DRILL_EVENTS_MAX];
    size_t events_n;
    bool pairs; /* The cluster's rounds have two faults, which the next members describe. */
    const struct fault_kind *faults[2];
    struct drill_kind pair_kind;
    char pair_name[48];
    struct drill_phase phases[DRILL_EVENTS_MAX];
    size_t phases_n;
    struct drill_cost cost;
    struct drill_curve curves[SITE_CLIENTS];
    bool started;  /* the cluster and the clients were working before the fault */
    bool measured; /* True once the cost has been measured; until then `cost` is meaningless. */
    bool broken; /* True if the drill's own steps found a violation; the last event describes it. */
    bool passed;
    char why[DRILL_TEXT];
};

/* Creates the sites, the cluster and the runner's client. drill_close() removes them again, and
 * with `keep` leaves the files. */
void drill_open(struct drill *d, struct cluster_options o);
void drill_close(struct drill *d, bool keep);
/* Runs one drill on a new cluster and determines its verdict. */
void drill_run(struct drill *d);

/* Cleans up the mounts and directories of a runner that did not finish, or of all dead runners if
 * owner is 0. Directories that were kept for inspection are skipped. With `remove` the files are
 * deleted too; otherwise they are marked as kept. */
void drill_clean(const struct site_backend *site, pid_t owner, bool remove);

/* A series of drills on one long-lived cluster. The results are in memory that outlives the process
 * that runs the drills. Each drill has its own vaults, which are deleted when it ends and purged
 * after their retention. */
struct soak {
    struct drill base; /* Owns the cluster; it is not run as a drill. */
    /* The state of the random generator, carried over from one cluster to the next. */
    uint64_t random;
    uint64_t until_us;
    unsigned rounds_max;
    const struct fault_kind *pair[2]; /* The faults of every round, or NULL to draw them. */
    bool keep;                        /* Keeps the files of a cluster on which a drill failed. */
    unsigned rounds_n;
    struct drill rounds[SOAK_ROUNDS_MAX];
    /* Memory samples, taken after each drill that passed. */
    struct memory_sample samples[SITE_NODES][SOAK_ROUNDS_MAX];
    size_t samples_n;
};
/* Runs drills until the time is up or a drill leaves the cluster damaged. */
void drill_soak(struct soak *s);

/* Makes a round one with two faults, which are drawn if given[0] is NULL. Replaces the run's seed
 * with the one that makes this round the first of a run. */
void drill_choose_pair(struct drill *d, const struct fault_kind *const given[2]);

/* Measures, in network namespaces, how the delay between sites affects writes. Prints the results
 * and returns true if they are within the limits. */
bool drill_distance(void);

/* ---- for the drills themselves ---- */

/* Compares two uint64_t values for qsort(). */
int drill_compare_u64(const void *a, const void *b);

void drill_event(struct drill *d, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Records the start of the fault, which is also the start of the measurement. */
void drill_fault(struct drill *d, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Makes the drill fail with this reason. */
void drill_broken(struct drill *d, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Waits until every stream of each site in the mask has had a few new writes acknowledged. */
bool drill_writes(struct drill *d, unsigned sites, unsigned timeout_ms);
/* Waits for the same from at least one site. */
bool drill_writes_anywhere(struct drill *d, unsigned timeout_ms);
/* Returns true if every stream has made a write since that time: at both sites, or at either. */
bool drill_wrote_since(const struct drill *d, uint64_t since_us, bool anywhere);
/* Waits until every stream of a site has had a few new emergency reads, and a new service has
 * started there with each protocol. */
bool drill_emergency_reads(struct drill *d, unsigned site, unsigned timeout_ms);
/* Waits for writes from the sites in the mask, and records the event. Without them the drill fails. */
void drill_wait_writes(struct drill *d, unsigned sites, const char *when);
/* Cuts a site off and kills its nodes, or reconnects it and starts every stopped node. */
void drill_power_off(struct drill *d, unsigned site);
void drill_power_on(struct drill *d, unsigned site);
/* Returns the length of the cluster's day, and the retention of the clients' vaults. */
unsigned drill_day_ms(const struct drill *d);
unsigned drill_vault_days(const struct drill *d);
/* Returns the settings of the drill's nodes. */
struct cluster_options drill_options(const struct drill *d);
/* Waits until all groups have a leader and every running node has caught up with it. */
bool drill_settled(struct drill *d, unsigned timeout_ms);
/* Returns the node that leads the west region's vault group, as the other nodes see it, or -1. */
int drill_leader(struct drill *d, unsigned timeout_ms);

/* Creates a service principal with a role for the clients of each site. */
void drill_make_principals(struct drill *d);
/* Starts the client of each site and waits until it works. Otherwise the drill fails. */
void drill_start_clients(struct drill *d);

/* Returns a bit mask of the serving nodes that answer a probe, such as "/readyz", with 200. */
unsigned drill_probe(const struct drill *d, const char *path);
/* Starts threads that write the results of /readyz and `kluis cluster status` to d->probes. */
struct drill_watch *drill_watch_start(const struct drill *d);
/* Stops those threads and frees the watch. Accepts NULL. */
void drill_watch_stop(struct drill_watch *w);
/* Returns true if this metric, which has no labels, is above 0 on some serving node. */
bool drill_counts(const struct drill *d, const char *metric);

/* Starts a thread that checks key operations on every node (signer.c). */
struct drill_signer *drill_signer_start(struct drill *d);
/* Stops and frees it; accepts NULL. The drill fails on a stale answer. With a single fault, it also
 * fails if no follower answered. */
void drill_signer_stop(struct drill_signer *s);

/* The drills in which a part of the cluster fails while its nodes keep running. */
void drill_link_cut(struct drill *d);
void drill_link_cut_node_down(struct drill *d);
void drill_disk_hung(struct drill *d);
void drill_disks_slow(struct drill *d);
void drill_alone(struct drill *d);

/* Destroys every node, and restores the cluster from its archive. */
void drill_all_lost(struct drill *d);

/* Prepares a cluster's directory for drill_disk_delay() and pauses_set(), and sets d->preload. */
void drill_disk_faults_make(struct drill *d, const char *dir);
/* Sets the time that each sync of a node takes: 0, a number of milliseconds, or SLOW_DISK_HUNG. */
void drill_disk_delay(unsigned node, uint32_t ms);
/* Returns the number of a node's disk operations that have been delayed so far. */
uint32_t drill_disk_delayed(unsigned node);

/* Moves a node's initialised data directory, below the cluster's directory, to a small disk. */
void drill_disk_make(const char *dir, unsigned node, unsigned mib);
/* Unmounts it. keep_files: its content is first copied to a directory beside it. */
void drill_disk_remove(const char *dir, unsigned node, bool keep_files);
/* Shrinks a small disk to the size of its content. Returns false if that fails. */
bool drill_disk_fill(const struct drill *d, unsigned node);
/* Restores a small disk to its original size. Returns false if that fails. */
bool drill_disk_free(const struct drill *d, unsigned node);

/* A version of a secret as the cluster holds it at the end. */
struct drill_version {
    char version[KL_HISTORY_WORD_MAX + 1];
    char value[KL_HISTORY_WORD_MAX + 1];
};
/* Stores up to `max` versions of a secret in `out`, in any order, and returns their number. */
typedef size_t drill_versions(struct drill *d, const char *name, struct drill_version *out,
                              size_t max);
/* Reads a secret's versions from the cluster with the runner's client. */
drill_versions drill_held;

/* Merges the histories in d->out into d->all, and fills in the cost. */
void drill_measure(struct drill *d, drill_versions *versions_of);
/* Compares the results in d->probes with the clients' sets and reads, and fills in that part of the
 * cost. Both arrays have one element for each vault. */
void drill_compare_probes(struct drill *d, const struct drill_answers *sets,
                          const struct drill_answers *reads);
/* Returns the longest allowed time without reads or writes in a vault. */
unsigned drill_limit_ms(const struct drill *d, unsigned vault, bool reads);
/* Returns the longest time that a service may need to start. */
unsigned drill_start_limit_ms(const struct drill *d);
/* Returns true if the measured cost is within the drill's limits. Otherwise d->why gives the
 * reason. */
bool drill_judge(struct drill *d);

/* ---- results ---- */

/* Prints the verdict, and the cost if it was measured. */
void drill_print(const struct drill *d, FILE *out);
/* Prints one line about a round with two faults. */
void drill_print_round(const struct drill *d, FILE *out);
/* Prints the totals of a run of such rounds, and its longest outage. */
void drill_print_rounds(const struct soak *s);
json_t *drill_json(const struct drill *d);
/* Prints the memory verdict for each node and returns it as JSON. Sets *grows if the memory of any
 * node grows. */
json_t *drill_memory(const struct soak *s, bool *grows);
/* Writes the results as a self-contained HTML page. Returns false if the file cannot be written. */
bool drill_html(const char *path, const json_t *results, const json_t *memory);

#endif
