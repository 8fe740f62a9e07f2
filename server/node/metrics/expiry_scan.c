/* Paces the counts of expiry_count.h, and reports them in metrics and the log. */
#include "server/node/metrics/expiry_scan.h"

#include "common/alloc.h"
#include "common/os/datetime.h"
#include "server/core/core.h"
#include "server/core/level.h"
#include "server/node/metrics/expiry_count.h"
#include "server/runtime/log.h"

#include "rpc.pb-c.h"

#include <pthread.h>
#include <stdio.h>

enum {
    PERIOD_US = 10000000,
    SOON_US = 200000, /* The period while the cluster time is unknown, and in test clusters. */
    /* Each step is one short read, because an open read blocks the installation of a snapshot. */
    STEP_RECORDS = 250,
    ROUND_STEPS = 40, /* The steps for each replica in a round. */
    BACKLOG = 8,      /* A step that asks for this many chains is probably followed by another. */
};

static const char *const kind_names[KL_EXPIRY_KINDS] = {
    [KL_EXPIRY_CREDENTIAL] = "credential",   [KL_EXPIRY_SECRET] = "secret", [KL_EXPIRY_KEY] = "key",
    [KL_EXPIRY_CERTIFICATE] = "certificate", [KL_EXPIRY_CA] = "ca",         [KL_EXPIRY_CRL] = "crl",
};

struct replica {
    /* Only the task uses these members. */
    struct kl_expiry_pass pass;
    uint64_t index;       /* The last log index that the start of the pass has seen. */
    uint64_t step_ms;     /* The time of the last step; 0 if a new pass must start. */
    uint64_t asked_index; /* The last applied index when chains were last asked for. */
    uint64_t quiet_us[KL_EXPIRY_KINDS]; /* The kind is not logged before this monotonic time. */
    /* The task holds the lock to change these members. */
    bool known;
    struct kl_expiry_counts counts;
};

/* The requests of one round to read the chains in one group. */
struct asking {
    const struct kl_task_env *env;
    uint16_t group;
    unsigned n;
};

struct kl_expiry_scan {
    const struct kl_task_env *env;
    struct kl_task *task;
    bool test_cluster;
    bool hurry; /* Many chains remain to be read, so the next round starts soon. */
    _Atomic uint64_t *total;
    pthread_mutex_t lock;
    struct replica replicas[KL_GROUPS_MAX]; /* Indexed by group id. */
};

/* The next pass finds a certificate again if its call has failed. */
static void ignore_reply(void *, enum kl_status, struct kl_bytes)
{
}

static void ask_for_chain(void *arg, const char *vault, const char *name)
{
    struct asking *a = arg;
    Kluis__V1__ActRequest request = KLUIS__V1__ACT_REQUEST__INIT;
    uint8_t packed[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 32];

    request.vault = kl_pb_text(vault);
    request.name = kl_pb_text(name);
    request.group = a->group;
    request.kind = KL_KIND_CERTIFICATE;
    request.read_chain = true;
    a->n++;
    if (kluis__v1__act_request__get_packed_size(&request) <= sizeof packed) {
        (void)a->env->call_leader(
            a->env->ctx, a->group, KL_RPC(Internal, Act),
            kl_bytes_of(packed, kluis__v1__act_request__pack(&request, packed)), ignore_reply,
            NULL);
    }
}

/* Takes one step, unless the last pass is complete and still holds. `asking` is NULL unless this
 * node has the chains read. */
static enum kl_status step(struct replica *r, struct kl_group *group, struct asking *asking,
                           uint64_t now_ms)
{
    const bool metadata = kl_group_id(group) == 0;
    const bool due = now_ms < r->step_ms ||
                     (r->pass.changes_ms != 0 && now_ms >= r->pass.changes_ms) ||
                     (asking != NULL && r->pass.unread_chains);
    struct kl_read read;
    uint64_t index;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st != KL_OK) {
        return st;
    }
    /* Logins also write to the metadata group, but change no credential. */
    index = read.applied;
    st = metadata ? kl_core_authority(&read.view, &index) : KL_OK;
    if (st == KL_OK && (r->step_ms == 0 || (r->pass.done && (due || index != r->index)))) {
        r->pass = (struct kl_expiry_pass){.done = false};
        r->index = index;
    }
    if (st == KL_OK && !r->pass.done) {
        r->pass.on_unread = asking == NULL ? NULL : ask_for_chain;
        r->pass.arg = asking;
        st = kl_expiry_pass_step(&r->pass, &read.view, metadata, now_ms, STEP_RECORDS);
        r->step_ms = st == KL_OK ? now_ms : 0;
    }
    kl_group_read_local_end(group, &read);
    return st;
}

/* Logs each kind of a complete pass at most once a day. */
static void log_counts(struct replica *r, uint16_t id, uint64_t now_us)
{
    for (size_t k = 0; k < KL_EXPIRY_KINDS; k++) {
        char date[KL_DATETIME_LEN];

        if (r->counts.expiring[k] != 0 && now_us >= r->quiet_us[k] &&
            kl_datetime_format(r->pass.first[k].expires_ms / 1000, date)) {
            r->quiet_us[k] = now_us + KL_DAY_MS * 1000;
            kl_log(KL_LOG_WARN, "expiry",
                   "objects or credentials expire soon or have expired; run kluis expiring "
                   "group=%u kind=%s count=%llu first=%s expires=%s",
                   (unsigned)id, kind_names[k], (unsigned long long)r->counts.expiring[k],
                   r->pass.first[k].name, date);
        }
    }
}

static enum kl_status scan_replica(struct kl_expiry_scan *s, uint16_t id, uint64_t now_ms)
{
    struct kl_group *group = kl_env_replica(s->env, id);
    struct replica *r = &s->replicas[id];
    struct asking asking = {.env = s->env, .group = id};
    struct kl_group_status status = {.ready = false};
    enum kl_status st = KL_OK;
    bool done = false;
    bool asks;

    if (group != NULL) {
        kl_group_status(group, &status);
    }
    asks = status.ready && kl_env_level(s->env, id) >= KL_LEVEL_20;
    for (unsigned i = 0; group != NULL && st == KL_OK && !done && asking.n == 0 && i < ROUND_STEPS;
         i++) {
        st = kl_task_continue(s->task) ? step(r, group, asks ? &asking : NULL, now_ms)
                                       : KL_CANCELLED;
        done = st == KL_OK && r->pass.done;
    }
    if (asking.n != 0) {
        s->hurry |= asking.n >= BACKLOG && status.applied_index != r->asked_index;
        r->asked_index = status.applied_index;
    }
    (void)pthread_mutex_lock(&s->lock);
    if (done) {
        r->known = true;
        r->counts = r->pass.counts;
    } else if (group == NULL && (r->known || r->step_ms != 0)) {
        *r = (struct replica){.known = false};
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (done) {
        log_counts(r, id, kl_clock_mono_us(s->env->clock));
    }
    return st;
}

static struct kl_round run_round(void *ctx)
{
    struct kl_expiry_scan *s = ctx;
    const uint64_t now_ms = kl_clock_wall_ms(s->env->calendar);
    enum kl_status fault = KL_OK;
    uint64_t total = 0;

    s->hurry = false;
    for (uint16_t id = 0; now_ms != 0 && id < KL_GROUPS_MAX; id++) {
        fault = kl_first_fault(fault, scan_replica(s, id, now_ms));
        for (size_t k = 0; k < KL_EXPIRY_KINDS; k++) {
            total += s->replicas[id].counts.expiring[k];
        }
    }
    atomic_store(s->total, total);
    return (struct kl_round){fault,
                             now_ms == 0 || s->test_cluster || s->hurry ? SOON_US : PERIOD_US};
}

static void expose_counts(struct kl_exposition *e, const struct kl_expiry_scan *s, bool expired)
{
    for (unsigned id = 0; id < KL_GROUPS_MAX; id++) {
        const struct replica *r = &s->replicas[id];
        char group[8];

        (void)snprintf(group, sizeof group, "%u", id);
        for (size_t k = 0; r->known && k < KL_EXPIRY_KINDS; k++) {
            if ((id == 0) == (k == KL_EXPIRY_CREDENTIAL)) {
                kl_expose_sample(e, KL_LABELS("group", group, "kind", kind_names[k]),
                                 (double)(expired ? r->counts.expired : r->counts.expiring)[k]);
            }
        }
    }
}

void kl_expose_expiry(struct kl_exposition *e, struct kl_expiry_scan *s)
{
    (void)pthread_mutex_lock(&s->lock);
    kl_expose_family(e, "kluis_expiring",
                     "Enabled objects and credentials that expire soon or have expired.");
    expose_counts(e, s, false);
    kl_expose_family(e, "kluis_expired", "Enabled objects and credentials that have expired.");
    expose_counts(e, s, true);
    (void)pthread_mutex_unlock(&s->lock);
}

bool kl_expiry_scan_count(struct kl_expiry_scan *s, uint16_t group, uint64_t *count)
{
    bool known;

    *count = 0;
    (void)pthread_mutex_lock(&s->lock);
    known = s->replicas[group].known;
    for (size_t k = 0; k < KL_EXPIRY_KINDS; k++) {
        *count += s->replicas[group].counts.expiring[k];
    }
    (void)pthread_mutex_unlock(&s->lock);
    return known;
}

enum kl_status kl_expiry_scan_new(const struct kl_task_env *env, bool test_cluster,
                                  _Atomic uint64_t *total, struct kl_expiry_scan **out)
{
    struct kl_expiry_scan *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->env = env;
    s->test_cluster = test_cluster;
    s->total = total;
    (void)pthread_mutex_init(&s->lock, NULL);
    s->task = kl_runner_add(env->runner, KL_TASK_EXPIRY_SCAN, run_round, s);
    *out = s;
    return KL_OK;
}

void kl_expiry_scan_free(struct kl_expiry_scan *s)
{
    if (s != NULL) {
        (void)pthread_mutex_destroy(&s->lock);
        kl_free(s);
    }
}
