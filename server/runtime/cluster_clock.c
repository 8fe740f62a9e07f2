/* Implements the cluster time. The rule numbers refer to the list in cluster_clock.h. */
#include "server/runtime/cluster_clock.h"

#include <assert.h>
#include <string.h>

/* The latest accepted clock reading, the end of the year 9999. The bound also prevents overflow. */
#define TIME_MAX_MS 253402300799999ULL

enum {
    SLOWER = 10, /* Under rule 9, the cluster time loses one part in this many. */
    /* A slowed node adopts the time of another that has been slowed by this much more. */
    SLOWED_APART_US = 1000000,
};

const char *kl_clock_doubt_text(enum kl_clock_doubt doubt)
{
    switch (doubt) {
    case KL_CLOCK_SURE:
        return "";
    case KL_CLOCK_NONE:
        return "the cluster's time is not known yet";
    case KL_CLOCK_FEW:
        return "fewer than a majority of the nodes' clocks can be read";
    case KL_CLOCK_AHEAD:
        return "the clocks are ahead of the cluster's time after an unexplained clock jump, a long "
               "outage or a restore";
    case KL_CLOCK_BEHIND:
        return "the clocks are behind the cluster's time after an unexplained clock jump";
    case KL_CLOCK_GAP:
        return "the clocks are ahead of the last log entry by too much to be trusted after a "
               "restart of the whole cluster";
    }
    return "";
}

void kl_cluster_clock_init(struct kl_cluster_clock *c, uint64_t own_id, const uint64_t *ids,
                           size_t n, uint64_t gap_max_ms)
{
    assert(n != 0 && n <= KL_NODES_MAX);
    memset(c, 0, sizeof *c);
    c->self = n;
    c->nodes_n = n;
    c->gap_max_ms = gap_max_ms;
    c->doubt = KL_CLOCK_NONE;
    for (size_t i = 0; i < n; i++) {
        c->nodes[i].node_id = ids[i];
        c->self = ids[i] == own_id ? i : c->self;
    }
    assert(c->self < n);
}

void kl_cluster_clock_members(struct kl_cluster_clock *c, const uint64_t *ids, size_t n)
{
    struct kl_clock_node old[KL_NODES_MAX];
    const size_t old_n = c->nodes_n;
    const uint64_t own_id = c->nodes[c->self].node_id;

    assert(n != 0 && n <= KL_NODES_MAX);
    memcpy(old, c->nodes, old_n * sizeof old[0]);
    c->self = n;
    c->nodes_n = n;
    for (size_t i = 0; i < n; i++) {
        c->nodes[i] = (struct kl_clock_node){.node_id = ids[i]};
        c->self = ids[i] == own_id ? i : c->self;
        for (size_t k = 0; k < old_n; k++) {
            if (old[k].node_id == ids[i]) {
                c->nodes[i] = old[k];
            }
        }
    }
    assert(c->self < n);
}

size_t kl_cluster_clock_majority(const struct kl_cluster_clock *c)
{
    return c->nodes_n / 2 + 1;
}

static int64_t offset_of(uint64_t ms, uint64_t mono_us)
{
    return (int64_t)ms * 1000 - (int64_t)mono_us;
}

static uint64_t ms_at(int64_t offset_us, uint64_t mono_us)
{
    int64_t us = (int64_t)mono_us + offset_us;

    return us < 0 ? 0 : (uint64_t)us / 1000;
}

static int64_t distance(int64_t a, int64_t b)
{
    return a < b ? b - a : a - b;
}

static int64_t clamp(int64_t value, int64_t low, int64_t high)
{
    return value < low ? low : value > high ? high : value;
}

/* Returns the known clock offset, clamped to within half a round trip of the new estimate
 * `middle`. A slow, imprecise answer therefore does not disturb an offset that fast answers have
 * established. */
static int64_t narrow(int64_t known, int64_t middle, uint64_t round_trip_us)
{
    int64_t half = (int64_t)(round_trip_us / 2);

    return clamp(known, middle - half, middle + half);
}

void kl_cluster_clock_hear(struct kl_cluster_clock *c, const struct kl_clock_reading *r)
{
    uint64_t then_us;

    if (r->wall_ms > TIME_MAX_MS || r->time_ms > TIME_MAX_MS || r->lead_ms > (int64_t)TIME_MAX_MS ||
        r->lead_ms < -(int64_t)TIME_MAX_MS || r->round_trip_us > KL_CLOCK_ROUND_TRIP_MS * 1000ULL ||
        r->round_trip_us > r->mono_us || r->last_entry_ms > TIME_MAX_MS) {
        return;
    }
    /* The best estimate of when the node read its clock. */
    then_us = r->mono_us - r->round_trip_us / 2;
    for (size_t i = 0; i < c->nodes_n; i++) {
        struct kl_clock_node *node = &c->nodes[i];

        if (node->node_id == r->node_id && i != c->self) {
            int64_t wall_us = offset_of(r->wall_ms, then_us);
            int64_t time_us = offset_of(r->time_ms, then_us);

            node->wall_us =
                node->heard ? narrow(node->wall_us, wall_us, r->round_trip_us) : wall_us;
            node->time_us =
                node->offers ? narrow(node->time_us, time_us, r->round_trip_us) : time_us;
            node->heard = true;
            node->offers = r->time_ms != 0;
            node->mono_us = r->mono_us;
            node->lead_us = r->lead_ms * 1000;
            node->last_entry_ms = r->last_entry_ms;
            node->lagging = r->lagging;
        }
    }
}

static bool fresh(const struct kl_clock_node *node, uint64_t mono_us)
{
    /* The reading may be newer than mono_us, which is the time of the last look. */
    return node->heard && mono_us <= node->mono_us + KL_CLOCK_FRESH_MS * 1000ULL;
}

static bool majority(const struct kl_cluster_clock *c)
{
    return c->heard_n >= kl_cluster_clock_majority(c);
}

/* Chooses between two possible medians for a starting node. The cluster time of a running node shows
 * which is right. Without one, the earlier is preferred unless the log contradicts it. */
static int64_t first_calendar_us(const struct kl_cluster_clock *c, int64_t early_us,
                                 int64_t late_us)
{
    const int64_t lag_us = clamp(c->lag_ms, -(int64_t)TIME_MAX_MS, (int64_t)TIME_MAX_MS) * 1000;

    for (size_t i = 0; i < c->nodes_n; i++) {
        if (c->nodes[i].offers && fresh(&c->nodes[i], c->looked_us)) {
            const int64_t expected_us = c->nodes[i].time_us + lag_us;

            return distance(late_us, expected_us) < distance(early_us, expected_us) ? late_us
                                                                                    : early_us;
        }
    }
    return early_us < offset_of(c->last_entry_ms, c->looked_us) + lag_us ? late_us : early_us;
}

/* Updates the calendar time from the sorted readings (rule 8). */
static void read_calendar(struct kl_cluster_clock *c, const int64_t *sorted)
{
    int64_t latest_us;

    if (!majority(c)) {
        c->calendar_us = c->calendar_agreed ? c->calendar_us : c->nodes[c->self].wall_us;
        return;
    }
    latest_us = sorted[kl_cluster_clock_majority(c) - 1];
    if (!c->calendar_agreed) {
        c->calendar_us = first_calendar_us(c, c->clock_us, latest_us);
    }
    c->calendar_us = clamp(c->calendar_us, c->clock_us, latest_us);
    c->calendar_agreed = true;
}

/* Computes the majority clock (rule 2) and the calendar time from the fresh readings. */
static void read_clocks(struct kl_cluster_clock *c)
{
    int64_t sorted[KL_NODES_MAX] = {0};
    size_t n = 0;

    for (size_t i = 0; i < c->nodes_n; i++) {
        size_t at = n;

        if (!fresh(&c->nodes[i], c->looked_us)) {
            continue;
        }
        for (; at != 0 && sorted[at - 1] > c->nodes[i].wall_us; at--) {
            sorted[at] = sorted[at - 1];
        }
        sorted[at] = c->nodes[i].wall_us;
        n++;
    }
    c->heard_n = n;
    /* Pick the latest time that a majority of clocks has reached. n is at least 1, because the
     * local clock is always fresh. */
    c->clock_us = sorted[n > kl_cluster_clock_majority(c) ? n - kl_cluster_clock_majority(c) : 0];
    read_calendar(c, sorted);
}

static bool agrees(const struct kl_cluster_clock *c, int64_t time_us, int64_t lead_us)
{
    return distance(c->clock_us + lead_us, time_us) <= KL_CLOCK_AGREE_MS * 1000LL;
}

/* Returns the time of the last log entry as an offset. The cluster time may not be earlier (rule
 * 7). */
static int64_t floor_us(const struct kl_cluster_clock *c)
{
    return offset_of(c->last_entry_ms, c->looked_us);
}

/* Returns the node that offers the earliest cluster time that agrees with the majority clock. If
 * none agrees and `any` is set, returns the node with the earliest offer. Otherwise returns
 * NULL. */
static const struct kl_clock_node *offered(const struct kl_cluster_clock *c, bool any)
{
    const struct kl_clock_node *best = NULL;
    bool best_agrees = false;

    for (size_t i = 0; i < c->nodes_n; i++) {
        const struct kl_clock_node *node = &c->nodes[i];
        bool good;

        if (!fresh(node, c->looked_us) || !node->offers) {
            continue;
        }
        good = majority(c) && agrees(c, node->time_us, node->lead_us);
        if ((good || any) && (best == NULL || (good && !best_agrees) ||
                              (good == best_agrees && node->time_us < best->time_us))) {
            best = node;
            best_agrees = good;
        }
    }
    return best;
}

static void take_over(struct kl_cluster_clock *c, const struct kl_clock_node *node)
{
    c->time_us = node->time_us;
    c->lead_us = node->lead_us;
    c->known = c->settled = true;
    c->gap = false;
}

/* Returns the node with the newest log entry. Sets *all to whether every node has reported one. */
static const struct kl_clock_node *newest_log(const struct kl_cluster_clock *c, bool *all)
{
    const struct kl_clock_node *best = &c->nodes[c->self];

    *all = true;
    for (size_t i = 0; i < c->nodes_n; i++) {
        *all = *all && c->nodes[i].last_entry_ms != 0;
        best = c->nodes[i].last_entry_ms > best->last_entry_ms ? &c->nodes[i] : best;
    }
    return best;
}

/* Chooses the initial cluster time, or replaces one that is not based on a majority (rules 5 and
 * 6). Waits up to KL_CLOCK_WAIT_MS for all nodes, because any of them may have a time to offer. */
static void settle(struct kl_cluster_clock *c, bool first_data)
{
    const struct kl_clock_node *node = offered(c, true);
    const bool waited = c->looked_us - c->started_us >= KL_CLOCK_WAIT_MS * 1000ULL;
    bool all_logs = false;
    const struct kl_clock_node *newest = newest_log(c, &all_logs);
    const int64_t entry_us = offset_of(newest->last_entry_ms, c->looked_us);
    const int64_t trusted_ms = newest->lagging ? KL_CLOCK_AGREE_MS : (int64_t)c->gap_max_ms;
    const bool gap = newest->last_entry_ms != 0 && c->clock_us - entry_us > trusted_ms * 1000;

    if (node != NULL) {
        take_over(c, node);
        return;
    }
    if (c->known ? !majority(c) && !first_data
                 : !waited && (c->heard_n < c->nodes_n || (gap && !all_logs))) {
        return;
    }
    /* A time that has been continuing from the log keeps the time that has passed since. */
    c->time_us = !gap ? c->clock_us : c->gap && c->time_us > entry_us ? c->time_us : entry_us;
    c->gap = gap;
    c->lead_us = 0;
    c->known = true;
    c->settled = majority(c) && c->last_entry_ms != 0;
}

/* Slews the cluster time towards the majority clock (rule 3). */
static void follow(struct kl_cluster_clock *c, uint64_t elapsed_us)
{
    const int64_t most = (int64_t)(elapsed_us / KL_CLOCK_SLEW);

    c->gap = false;
    if (c->adjustable && c->lead_us < 0) {
        c->lead_us += clamp(-c->lead_us, 0, most);
    }
    c->time_us += clamp(c->clock_us + c->lead_us - c->time_us, -most, most);
}

/* Ends a disagreement with the majority clock, if that needs no operator (rules 4b and 9). */
static void resolve_doubt(struct kl_cluster_clock *c)
{
    const struct kl_clock_node *node = offered(c, false);
    const int64_t lag_us = c->clock_us - c->time_us;

    if (c->adjustable && agrees(c, c->time_us, 0)) {
        c->lead_us = 0;
    } else if (node != NULL && node->time_us >= floor_us(c)) {
        take_over(c, node);
    } else if (c->slowed_us != 0 && lag_us > 0 && agrees(c, c->time_us + c->slowed_us, 0)) {
        c->lead_us = -lag_us;
        c->slowed_us = 0;
    }
}

/* Returns the time that rule 9 has taken off the cluster time since the last look. */
static int64_t lost_us(const struct kl_cluster_clock *c, uint64_t mono_us)
{
    return clamp(((int64_t)mono_us - (int64_t)c->looked_us) / SLOWER, 0, c->excess_us);
}

/* Moves the cluster time towards the calendar time, which also uses up a confirmed offset. */
static void lose(struct kl_cluster_clock *c, int64_t us)
{
    c->time_us -= us;
    c->excess_us -= us;
    c->slowed_us += us;
    c->lead_us -= clamp(c->lead_us, 0, us);
}

/* Decides whether the cluster time runs slower until the next look (rule 9). */
static void plan_slowing(struct kl_cluster_clock *c)
{
    const struct kl_clock_node *node = offered(c, true);
    const int64_t ahead_us = c->time_us - c->calendar_us;
    const bool continues = c->excess_us != 0;

    if (!c->adjustable || !c->settled || !c->calendar_agreed ||
        ahead_us <= (continues ? 0 : KL_CLOCK_AGREE_MS * 1000LL)) {
        c->excess_us = 0;
        return;
    }
    c->slowed_us = continues ? c->slowed_us : 0;
    c->excess_us = ahead_us;
    /* A node that began late, because it was cut off, would make the time jump as a leader. */
    if (node != NULL && node->time_us >= floor_us(c) &&
        c->time_us - node->time_us > SLOWED_APART_US) {
        lose(c, clamp(c->time_us - node->time_us, 0, ahead_us));
    }
}

static void judge(struct kl_cluster_clock *c)
{
    if (!c->known) {
        c->doubt = KL_CLOCK_NONE;
    } else if (!majority(c) || !c->settled) {
        c->doubt = KL_CLOCK_FEW;
    } else if (agrees(c, c->time_us, c->lead_us)) {
        c->doubt = KL_CLOCK_SURE;
    } else if (c->clock_us + c->lead_us < c->time_us) {
        c->doubt = KL_CLOCK_BEHIND;
    } else {
        c->doubt = c->gap ? KL_CLOCK_GAP : KL_CLOCK_AHEAD;
    }
}

void kl_cluster_clock_look(struct kl_cluster_clock *c, uint64_t mono_us, uint64_t wall_ms,
                           uint64_t last_entry_ms)
{
    struct kl_clock_node *self = &c->nodes[c->self];
    uint64_t elapsed_us = c->started ? mono_us - c->looked_us : 0;
    const bool first_data = c->last_entry_ms == 0 && last_entry_ms != 0;

    lose(c, lost_us(c, mono_us));
    c->started_us = c->started ? c->started_us : mono_us;
    c->started = true;
    c->looked_us = mono_us;
    c->last_entry_ms = self->last_entry_ms = last_entry_ms;
    self->lagging = c->lag_ms > 0;
    self->heard = true;
    self->mono_us = mono_us;
    self->wall_us = offset_of(wall_ms < TIME_MAX_MS ? wall_ms : TIME_MAX_MS, mono_us);
    read_clocks(c);
    if (!c->settled) {
        settle(c, first_data);
    }
    if (c->settled && majority(c)) {
        if (agrees(c, c->time_us, c->lead_us)) {
            follow(c, elapsed_us);
        } else {
            resolve_doubt(c);
        }
    }
    if (c->known && c->last_entry_ms != 0 && c->time_us < floor_us(c)) {
        c->time_us = floor_us(c);
    }
    plan_slowing(c);
    judge(c);
}

uint64_t kl_cluster_clock_time_ms(const struct kl_cluster_clock *c, uint64_t mono_us)
{
    return c->known ? ms_at(c->time_us - lost_us(c, mono_us), mono_us) : 0;
}

uint64_t kl_cluster_clock_offer_ms(const struct kl_cluster_clock *c, uint64_t mono_us)
{
    return c->settled && c->last_entry_ms != 0 ? kl_cluster_clock_time_ms(c, mono_us) : 0;
}

uint64_t kl_cluster_clock_clocks_ms(const struct kl_cluster_clock *c, uint64_t mono_us)
{
    return c->heard_n == 0 ? 0 : ms_at(c->clock_us, mono_us);
}

uint64_t kl_cluster_clock_calendar_ms(const struct kl_cluster_clock *c, uint64_t mono_us)
{
    return c->known ? ms_at(c->calendar_us, mono_us) : 0;
}

bool kl_cluster_clock_offset(const struct kl_cluster_clock *c, size_t i, int64_t *ms)
{
    if (!c->known || !fresh(&c->nodes[i], c->looked_us)) {
        return false;
    }
    *ms = (c->nodes[i].wall_us + c->lead_us - c->time_us) / 1000;
    return true;
}

bool kl_clocks_match(uint64_t clocks_ms, uint64_t shown_ms)
{
    return shown_ms == 0 || (shown_ms <= TIME_MAX_MS && clocks_ms + KL_CLOCK_AGREE_MS >= shown_ms &&
                             clocks_ms <= shown_ms + KL_CLOCK_SHOWN_MS + KL_CLOCK_AGREE_MS);
}

void kl_cluster_clock_step(struct kl_cluster_clock *c, uint64_t mono_us, uint64_t to_ms)
{
    if (c->known && to_ms <= TIME_MAX_MS && offset_of(to_ms, mono_us) > c->time_us) {
        c->time_us = offset_of(to_ms, mono_us);
        c->lead_us = c->excess_us = c->slowed_us = 0;
        c->gap = false;
        judge(c);
    }
}

enum kl_status kl_cluster_clock_confirm(struct kl_cluster_clock *c, uint64_t mono_us,
                                        uint64_t shown_ms, bool step)
{
    int64_t floor = floor_us(c);

    if (!c->settled || !majority(c)) {
        return KL_UNAVAILABLE;
    }
    if (!kl_clocks_match(ms_at(c->clock_us, mono_us), shown_ms)) {
        return KL_CHANGED;
    }
    if (c->doubt == KL_CLOCK_SURE) {
        return KL_OK;
    }
    c->time_us = c->time_us > floor ? c->time_us : floor;
    if (step && c->clock_us > c->time_us) {
        c->time_us = c->clock_us;
    }
    c->lead_us = c->time_us - c->clock_us;
    c->gap = false;
    judge(c);
    return KL_OK;
}
