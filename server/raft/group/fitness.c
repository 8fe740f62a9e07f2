/* Implements the table of fitness reports; see fitness.h. */
#include "server/raft/group/fitness.h"

#include "common/alloc.h"
#include "server/raft/group/group.h"
#include "server/raft/group/link_trust.h"

#include "peer.pb-c.h"

#include <pthread.h>
#include <raft.h>
#include <string.h>

enum {
    /* A report is valid for an election timeout, but at least for this many periods. */
    VALID_PERIODS_MIN = 4,
    /* A disk is stalled after this many election timeouts without progress, and STALL_MIN_MS. */
    STALL_TIMEOUTS = 3,
    STALL_MIN_MS = 2400,
    RECENT_STALLS = 10, /* a stall is recent for this many times its minimum duration */
    REPORT_MAX = 128 + 20 * KL_NODES_MAX, /* bytes of a packed report */
    PROBE_MAX = 32 + KL_FITNESS_PROBE_BYTES,
};

/* The latest report of one node. */
struct report {
    uint64_t node_id; /* 0 marks an unused entry */
    uint64_t heard_us;
    bool hears_us; /* The node had a valid report of this node. */
    bool has_view, view_is_unreliable;
    bool stalled_recently;
    bool lacks_votes; /* The node has no vote in some group of which it has a replica. */
    enum kl_disk_state disk;
    /* Its connected peers. It exchanges messages with the first reaches_n, whose disks work. */
    uint64_t peers[KL_NODES_MAX];
    size_t reaches_n, peers_n;
    uint64_t unreliable[KL_NODES_MAX]; /* the peers whose links it has found unreliable */
    size_t unreliable_n;
    uint64_t sent_us, started_us; /* on the node's own clock; 0 if its release does not send them */
    uint64_t probe_us;            /* the timestamp of its last probe that arrived */
    struct kl_link_trust link;    /* this node's opinion, which passes from report to report */
};

struct kl_fitness {
    uint64_t valid_us, late_us, stall_us, view_lease_us;
    /* Only kl_fitness_report() uses the next three members. */
    uint64_t reported_us;
    uint64_t recent_until_us; /* until when this node's last stall is recent */
    struct {
        uint64_t progress, still_us;
    } replicas[KL_GROUPS_MAX]; /* indexed by group id */
    pthread_mutex_t lock;      /* protects the remaining members */
    struct report own;
    struct report peers[KL_NODES_MAX];
};

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

enum kl_status kl_fitness_new(uint64_t node_id, unsigned election_timeout_ms,
                              uint64_t view_lease_us, struct kl_fitness **out)
{
    struct kl_fitness *f = kl_calloc(1, sizeof *f);

    if (f == NULL) {
        return KL_NO_MEMORY;
    }
    f->valid_us = larger(election_timeout_ms, VALID_PERIODS_MIN * KL_FITNESS_PERIOD_MS) * 1000;
    /* A timestamp waits up to one period for its echo, and is then the newest for another. */
    f->late_us = f->valid_us + UINT64_C(2000) * KL_FITNESS_PERIOD_MS;
    f->stall_us = larger((uint64_t)STALL_TIMEOUTS * election_timeout_ms, STALL_MIN_MS) * 1000;
    f->view_lease_us = view_lease_us;
    f->own.node_id = node_id;
    (void)pthread_mutex_init(&f->lock, NULL);
    *out = f;
    return KL_OK;
}

void kl_fitness_free(struct kl_fitness *f)
{
    if (f != NULL) {
        (void)pthread_mutex_destroy(&f->lock);
        kl_free(f);
    }
}

/* ---- the table; the callers of these functions hold the lock ---- */

static const struct report *find(const struct kl_fitness *f, uint64_t node_id)
{
    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        if (f->peers[i].node_id == node_id) {
            return &f->peers[i];
        }
    }
    return node_id == f->own.node_id ? &f->own : NULL;
}

/* Stores a peer's report in place of its previous one, or else of the oldest one. The
 * failures of a link are forgotten when the peer restarts, because the restart explains them. */
static void store(struct kl_fitness *f, struct report *report)
{
    struct report *entry = &f->peers[0];

    for (size_t i = 1; i < KL_NODES_MAX && entry->node_id != report->node_id; i++) {
        if (f->peers[i].node_id == report->node_id || f->peers[i].heard_us < entry->heard_us) {
            entry = &f->peers[i];
        }
    }
    if (entry->node_id == report->node_id && entry->started_us == report->started_us) {
        entry->link.echoed_us = larger(entry->link.echoed_us, report->link.echoed_us);
        entry->link.probe_echoed_us = report->link.probe_echoed_us;
        report->link = entry->link;
        report->probe_us = entry->probe_us;
    } else {
        report->link.echoed_us = report->heard_us;
    }
    *entry = *report;
}

static bool contains(const uint64_t *ids, size_t n, uint64_t id)
{
    for (size_t i = 0; i < n; i++) {
        if (ids[i] == id) {
            return true;
        }
    }
    return false;
}

static bool is_valid(const struct kl_fitness *f, const struct report *r, uint64_t now_us)
{
    return r != NULL && r->node_id != 0 && (r == &f->own || r->heard_us + f->valid_us >= now_us);
}

/* Returns true if messages pass in both directions, and the peer could store them. */
static bool is_reached(const struct kl_fitness *f, const struct report *r, uint64_t now_us)
{
    return is_valid(f, r, now_us) && r->hears_us && r->disk == KL_DISK_WORKS;
}

static bool reaches(const struct kl_fitness *f, const struct report *from, uint64_t to,
                    uint64_t now_us)
{
    if (to == from->node_id) {
        return true;
    }
    if (from == &f->own) {
        return is_reached(f, find(f, to), now_us);
    }
    return contains(from->peers, from->reaches_n, to);
}

/* Returns false if either node finds the link between them unreliable. */
static bool is_reliable(const struct kl_fitness *f, const struct report *from, uint64_t to,
                        uint64_t now_us)
{
    const struct report *other = to == f->own.node_id ? &f->own : find(f, to);

    return !contains(from->unreliable, from->unreliable_n, to) &&
           !(is_valid(f, other, now_us) &&
             contains(other->unreliable, other->unreliable_n, from->node_id));
}

/* Returns false during an election in the metadata group, which must make no node unfit. */
static bool any_has_view(const struct kl_fitness *f, uint64_t now_us)
{
    bool any = f->own.has_view;

    for (size_t i = 0; !any && i < KL_NODES_MAX; i++) {
        any = is_valid(f, &f->peers[i], now_us) && f->peers[i].has_view;
    }
    return any;
}

static enum kl_fit fit_of(const struct kl_fitness *f, const struct report *r, bool needs_view,
                          uint64_t now_us)
{
    if (!is_valid(f, r, now_us) || (r != &f->own && !r->hears_us)) {
        return KL_FIT_CUT_OFF;
    }
    if (r->disk != KL_DISK_WORKS) {
        return KL_FIT_STALLED;
    }
    return needs_view && !r->has_view ? KL_FIT_NO_VIEW : KL_FIT;
}

static bool reaches_majority(const struct kl_fitness *f, const struct report *r,
                             const uint64_t *voters, size_t n, uint64_t now_us)
{
    size_t reached = 0;

    for (size_t i = 0; i < n; i++) {
        reached += reaches(f, r, voters[i], now_us);
    }
    return reached > n / 2;
}

/* Returns true if a peer's disk is no better than this node's stalled one. Disks that are all very
 * slow stall in turn, and leadership must not follow them around. */
static bool is_no_better(const struct kl_fitness *f, uint64_t node_id, uint64_t now_us)
{
    const struct report *r = find(f, node_id);

    return is_valid(f, r, now_us) && r->stalled_recently;
}

/* ---- questions ---- */

void kl_fitness_judge(struct kl_fitness *f, uint16_t group, const uint64_t *voters, size_t n,
                      uint64_t now_us, enum kl_fit *out)
{
    bool needs_view;

    (void)pthread_mutex_lock(&f->lock);
    needs_view = group != 0 && any_has_view(f, now_us);
    for (size_t i = 0; i < n; i++) {
        const struct report *r = find(f, voters[i]);

        out[i] = fit_of(f, r, needs_view, now_us);
        if (out[i] < KL_FIT_CUT_OFF && !reaches_majority(f, r, voters, n, now_us)) {
            out[i] = KL_FIT_CUT_OFF;
        }
        if (f->own.disk != KL_DISK_WORKS && is_no_better(f, voters[i], now_us)) {
            out[i] = KL_FIT_STALLED;
        }
    }
    (void)pthread_mutex_unlock(&f->lock);
}

static bool lacks_votes(const struct kl_fitness *f, uint64_t node_id)
{
    const struct report *r = find(f, node_id);

    return r != NULL && r->lacks_votes;
}

static struct kl_voter_links links_of(const struct kl_fitness *f, const struct report *r,
                                      const uint64_t *voters, size_t n, uint64_t now_us)
{
    unsigned reliable = 0;
    unsigned voting = 0;

    if (r == NULL) {
        return KL_VOTER_LINKS_UNKNOWN;
    }
    for (size_t i = 0; i < n; i++) {
        if (reaches(f, r, voters[i], now_us) && is_reliable(f, r, voters[i], now_us)) {
            reliable++;
            voting += !lacks_votes(f, voters[i]);
        }
    }
    return (struct kl_voter_links){
        .reliable = is_reliable(f, &f->own, r->node_id, now_us),
        .failing = kl_link_trust_is_failing(&r->link, now_us, f->late_us),
        .flaps = kl_link_trust_flaps(&r->link, now_us, f->late_us),
        .reliable_majority = voting > n / 2,
        .reliable_view = !r->view_is_unreliable,
        .reach = reliable,
    };
}

void kl_fitness_links(struct kl_fitness *f, const uint64_t *voters, size_t n, uint64_t now_us,
                      struct kl_voter_links *out)
{
    (void)pthread_mutex_lock(&f->lock);
    for (size_t i = 0; i < n; i++) {
        out[i] = links_of(f, find(f, voters[i]), voters, n, now_us);
    }
    (void)pthread_mutex_unlock(&f->lock);
}

bool kl_fitness_link_is_poor(struct kl_fitness *f, uint64_t node_id, uint64_t now_us)
{
    const struct report *r;
    bool poor;

    (void)pthread_mutex_lock(&f->lock);
    r = find(f, node_id);
    poor =
        r != NULL && r->link.state != KL_LINK_RELIABLE &&
        (r->link.failures > 1 || now_us >= r->link.since_us + KL_PEER_SILENCE_MS * UINT64_C(1000));
    (void)pthread_mutex_unlock(&f->lock);
    return poor;
}

enum kl_fit kl_fitness_of(struct kl_fitness *f, uint64_t node_id, uint64_t now_us)
{
    enum kl_fit fit;

    (void)pthread_mutex_lock(&f->lock);
    fit = fit_of(f, find(f, node_id), any_has_view(f, now_us), now_us);
    (void)pthread_mutex_unlock(&f->lock);
    return fit;
}

bool kl_fitness_any_is_connected(struct kl_fitness *f, uint64_t node_id, uint64_t now_us)
{
    bool any;

    (void)pthread_mutex_lock(&f->lock);
    any = is_valid(f, find(f, node_id), now_us);
    for (const struct report *r = f->peers; !any && r != f->peers + KL_NODES_MAX; r++) {
        any = is_valid(f, r, now_us) && contains(r->peers, r->peers_n, node_id);
    }
    (void)pthread_mutex_unlock(&f->lock);
    return any;
}

enum kl_disk_state kl_fitness_disk(struct kl_fitness *f, uint64_t node_id)
{
    const struct report *r;
    enum kl_disk_state disk;

    (void)pthread_mutex_lock(&f->lock);
    r = find(f, node_id);
    disk = r == NULL ? KL_DISK_WORKS : r->disk;
    (void)pthread_mutex_unlock(&f->lock);
    return disk;
}

/* ---- examining this node ---- */

/* Returns true if any replica has made no progress for stall_us. Time during which the whole
 * process was suspended does not count. */
static bool is_stalled(struct kl_fitness *f, const struct kl_fitness_round *round)
{
    const uint64_t passed_max_us = UINT64_C(2000) * KL_FITNESS_PERIOD_MS;
    const uint64_t passed_us = round->now_us - f->reported_us;
    bool stalled = false;

    for (size_t i = 0; i < round->groups_n; i++) {
        const uint16_t id = kl_group_id(round->groups[i]);
        const uint64_t progress = kl_group_progress(round->groups[i]);

        if (progress != f->replicas[id].progress) {
            f->replicas[id].progress = progress;
            f->replicas[id].still_us = 0;
        } else {
            f->replicas[id].still_us += passed_us < passed_max_us ? passed_us : passed_max_us;
        }
        stalled = stalled || f->replicas[id].still_us >= f->stall_us;
    }
    return stalled;
}

/* Returns true if the node of this report reaches a majority of the voters, not counting this node.
 * The caller holds the lock. */
static bool has_other_majority(const struct kl_fitness *f, const struct report *r,
                               const struct kl_group_status *status, uint64_t now_us)
{
    size_t voters = 0;
    size_t reached = 0;

    for (size_t i = 0; i < status->members_n; i++) {
        const uint64_t id = status->members[i].node_id;

        if (status->members[i].role == RAFT_VOTER) {
            voters++;
            reached +=
                id != f->own.node_id && !is_no_better(f, id, now_us) && reaches(f, r, id, now_us);
        }
    }
    return voters == 0 || reached > voters / 2;
}

/* Returns true if the group has a healthy majority without this node. A peer may reach one that
 * this node does not, because a link is cut. */
static bool is_replaceable(struct kl_fitness *f, struct kl_group *group, uint64_t now_us)
{
    struct kl_group_status status;
    bool replaceable;

    kl_group_status(group, &status);
    (void)pthread_mutex_lock(&f->lock);
    replaceable = has_other_majority(f, &f->own, &status, now_us);
    for (size_t i = 0; !replaceable && i < KL_NODES_MAX; i++) {
        replaceable = is_reached(f, &f->peers[i], now_us) &&
                      has_other_majority(f, &f->peers[i], &status, now_us);
    }
    (void)pthread_mutex_unlock(&f->lock);
    return replaceable;
}

static enum kl_disk_state disk_state(struct kl_fitness *f, const struct kl_fitness_round *round)
{
    if (!is_stalled(f, round)) {
        return KL_DISK_WORKS;
    }
    for (size_t i = 0; i < round->groups_n; i++) {
        if (!is_replaceable(f, round->groups[i], round->now_us)) {
            return KL_DISK_STALLED;
        }
    }
    return KL_DISK_HUNG;
}

/* Returns the metadata leader if this node hears it and half of its view lease is left, or else 0.
 * The other half gives an unfit leader the time to hand over before it refuses principals. */
static uint64_t source_of_view(const struct kl_fitness *f, const struct kl_fitness_round *round)
{
    for (size_t i = 0; i < round->groups_n; i++) {
        struct kl_group *group = round->groups[i];

        if (kl_group_id(group) == 0) {
            return kl_group_is_current(group, f->view_lease_us / 2) ? kl_group_leader(group) : 0;
        }
    }
    return 0;
}

static bool votes_in(const struct kl_fitness *f, struct kl_group *group, const char *address)
{
    struct kl_group_status status;

    kl_group_status(group, &status);
    for (size_t i = 0; i < status.members_n; i++) {
        const struct kl_group_member *m = &status.members[i];

        if (m->node_id == f->own.node_id) {
            return m->role == RAFT_VOTER && strcmp(m->address, address) == 0;
        }
    }
    return false;
}

static bool votes_in_all(const struct kl_fitness *f, const struct kl_fitness_round *round)
{
    for (size_t i = 0; i < round->groups_n; i++) {
        if (!votes_in(f, round->groups[i], round->address)) {
            return false;
        }
    }
    return true;
}

/* Updates this node's opinion of its links, and sets probes[i] if the link of f->peers[i] needs a
 * probe. Time during which this process was suspended does not count. The caller holds the lock. */
static void examine_links(struct kl_fitness *f, uint64_t now_us, bool probes[KL_NODES_MAX])
{
    const bool suspended = now_us - f->reported_us > f->valid_us;

    f->own.unreliable_n = 0;
    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        struct report *r = &f->peers[i];

        if (suspended && r->link.state == KL_LINK_RELIABLE) {
            r->link.echoed_us = now_us;
        }
        probes[i] = r->node_id != 0 && kl_link_trust_step(&r->link, now_us, f->late_us);
        if (r->link.state != KL_LINK_RELIABLE) {
            f->own.unreliable[f->own.unreliable_n++] = r->node_id;
        }
    }
}

/* ---- sending and receiving ---- */

/* The parts of a report that differ for each receiver. */
struct receiver {
    bool heard, probed;
    uint64_t echo, probe_echo;
};

static void send_probe(const struct kl_fitness_round *round, uint64_t to_node)
{
    Kluis__Peer__Fitness m = KLUIS__PEER__FITNESS__INIT;
    uint8_t padding[KL_FITNESS_PROBE_BYTES] = {0};
    uint8_t packed[PROBE_MAX];

    m.sent_us = round->now_us;
    m.padding = (ProtobufCBinaryData){sizeof padding, padding};
    round->send(round->ctx, to_node, KL_LANE_BULK,
                kl_bytes_of(packed, kluis__peer__fitness__pack(&m, packed)));
}

static void send_reports(const struct kl_fitness_round *round, Kluis__Peer__Fitness *m,
                         const struct receiver *receivers)
{
    uint8_t packed[REPORT_MAX];

    for (size_t i = 0; i < round->peers_n; i++) {
        m->hears_receiver = receivers[i].heard;
        m->echo = receivers[i].echo;
        m->probe_echo = receivers[i].probe_echo;
        round->send(round->ctx, round->peers[i], KL_LANE_CONTROL,
                    kl_bytes_of(packed, kluis__peer__fitness__pack(m, packed)));
        if (receivers[i].probed) {
            send_probe(round, round->peers[i]);
        }
    }
}

void kl_fitness_report(struct kl_fitness *f, const struct kl_fitness_round *round)
{
    Kluis__Peer__Fitness m = KLUIS__PEER__FITNESS__INIT;
    const enum kl_disk_state disk = disk_state(f, round);
    const uint64_t source = source_of_view(f, round);
    uint64_t reached[KL_NODES_MAX];
    uint64_t others[KL_NODES_MAX];
    bool probes[KL_NODES_MAX];
    struct receiver receivers[KL_NODES_MAX] = {0};

    m.reaches = reached;
    m.also_connected = others;
    m.sent_us = round->now_us;
    m.disk = (uint32_t)disk;
    if (disk != KL_DISK_WORKS) {
        f->recent_until_us = round->now_us + RECENT_STALLS * f->stall_us;
    }
    m.stalled_recently = round->now_us < f->recent_until_us;
    m.lacks_votes = !votes_in_all(f, round);
    (void)pthread_mutex_lock(&f->lock);
    examine_links(f, round->now_us, probes);
    m.unreliable = f->own.unreliable;
    m.n_unreliable = f->own.unreliable_n;
    m.started_us = f->own.started_us = f->own.started_us == 0 ? round->now_us : f->own.started_us;
    m.has_view = f->own.has_view = source != 0;
    m.view_is_unreliable = f->own.view_is_unreliable =
        !is_reliable(f, &f->own, source, round->now_us);
    f->own.disk = disk;
    f->own.lacks_votes = m.lacks_votes != 0;
    for (size_t i = 0; i < round->peers_n; i++) {
        const uint64_t id = round->peers[i];
        const struct report *r = find(f, id);

        if (r != NULL) {
            receivers[i] = (struct receiver){is_valid(f, r, round->now_us), probes[r - f->peers],
                                             r->sent_us, r->probe_us};
        }
        if (is_reached(f, r, round->now_us)) {
            reached[m.n_reaches++] = id;
        } else {
            others[m.n_also_connected++] = id;
        }
    }
    (void)pthread_mutex_unlock(&f->lock);
    f->reported_us = round->now_us;
    send_reports(round, &m, receivers);
}

/* Returns the timestamp of this node that a report echoes, or 0. An echo from the future belongs to
 * an earlier boot. */
static uint64_t echo_of(uint64_t echo, uint64_t now_us)
{
    return echo <= now_us ? echo : 0;
}

static void note_probe(struct kl_fitness *f, uint64_t from_node, uint64_t sent_us)
{
    (void)pthread_mutex_lock(&f->lock);
    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        if (f->peers[i].node_id == from_node) {
            f->peers[i].probe_us = sent_us;
        }
    }
    (void)pthread_mutex_unlock(&f->lock);
}

void kl_fitness_receive(struct kl_fitness *f, uint64_t from_node, struct kl_bytes packed,
                        uint64_t now_us)
{
    struct report report = {.node_id = from_node, .heard_us = now_us};
    Kluis__Peer__Fitness *m =
        packed.len > PROBE_MAX
            ? NULL
            : kluis__peer__fitness__unpack(&kl_pb_allocator, packed.len, packed.ptr);

    if (m != NULL && m->padding.len != 0) {
        note_probe(f, from_node, m->sent_us);
    } else if (m != NULL && m->n_reaches + m->n_also_connected <= KL_NODES_MAX &&
               m->n_unreliable <= KL_NODES_MAX && from_node != f->own.node_id) {
        report.link.echoed_us = echo_of(m->echo, now_us);
        report.link.probe_echoed_us = echo_of(m->probe_echo, now_us);
        report.sent_us = m->sent_us;
        report.started_us = m->started_us;
        report.view_is_unreliable = m->view_is_unreliable != 0;
        report.hears_us = m->hears_receiver != 0;
        report.has_view = m->has_view != 0;
        report.stalled_recently = m->stalled_recently != 0;
        report.lacks_votes = m->lacks_votes != 0;
        report.disk = m->disk < KL_DISK_HUNG ? (enum kl_disk_state)m->disk : KL_DISK_HUNG;
        for (; report.reaches_n < m->n_reaches; report.reaches_n++) {
            report.peers[report.peers_n++] = m->reaches[report.reaches_n];
        }
        for (size_t i = 0; i < m->n_also_connected; i++) {
            report.peers[report.peers_n++] = m->also_connected[i];
        }
        for (; report.unreliable_n < m->n_unreliable; report.unreliable_n++) {
            report.unreliable[report.unreliable_n] = m->unreliable[report.unreliable_n];
        }
        (void)pthread_mutex_lock(&f->lock);
        store(f, &report);
        (void)pthread_mutex_unlock(&f->lock);
    }
    kl_pb_wipe_free((ProtobufCMessage *)m, &kl_pb_allocator);
}
