/* Runs the reconciler's rounds, and initialises new groups; see reconciler.h. */
#include "server/node/tasks/reconciler/reconciler_parts.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/runtime/log.h"

enum { PERIOD_US = KL_RECONCILER_PERIOD_MS * 1000 };

/* ---- proposing ---- */

static void proposal_done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                          struct kl_bytes result)
{
    struct kl_group_work *w = p->arg;
    const struct kl_reconciler_options *o = &w->reconciler->o;
    struct kl_reconciler_proposal *e = &w->proposal;
    kl_group_done_fn done = e->done;
    void *arg = e->done_arg;

    if (status == KL_OK && o->committed != NULL) {
        o->committed(o->env->ctx, w->id, index);
    }
    if (status == KL_OK) {
        Kluis__Log__CommandResult *r =
            kluis__log__command_result__unpack(&kl_pb_allocator, result.len, result.ptr);

        status = r == NULL ? KL_NO_MEMORY : (enum kl_status)r->status;
        kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    }
    e->done = NULL;
    atomic_store(&e->busy, false);
    if (done != NULL) {
        done(arg, status);
    }
}

static bool level_allows(const struct kl_group_work *w, const Kluis__Log__Command *command)
{
    return command->op_case == KLUIS__LOG__COMMAND__OP_LEVEL_RAISE ||
           kl_level_of(command) <= kl_env_level(w->reconciler->o.env, w->id);
}

bool kl_reconciler_propose(struct kl_group_work *w, const Kluis__Log__Command *command,
                           kl_group_done_fn done, void *arg)
{
    struct kl_reconciler_proposal *e = &w->proposal;
    size_t size = kluis__log__command__get_packed_size(command);
    uint8_t *out = NULL;

    if (!level_allows(w, command) || atomic_exchange(&e->busy, true)) {
        return false;
    }
    e->p = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX), .done = proposal_done, .arg = w};
    e->done = done;
    e->done_arg = arg;
    if (kl_buf_grow(&e->p.command, size, &out) != KL_OK) {
        atomic_store(&e->busy, false);
        return false;
    }
    (void)kluis__log__command__pack(command, out);
    if (kl_group_propose(w->group, &e->p) != KL_OK) {
        kl_buf_wipe(&e->p.command);
        atomic_store(&e->busy, false);
        return false;
    }
    return true;
}

/* ---- initialising a new group ---- */

/* Reads the metadata group's record from the local replica. Returns NULL if there is none yet. The
 * caller frees the record. */
static Kluis__Store__GroupRecord *metadata_record(const struct kl_reconciler *s)
{
    struct kl_group *metadata = kl_env_replica(s->o.env, 0);
    Kluis__Store__GroupRecord *record = NULL;
    struct kl_read read;

    if (kl_group_read_local(metadata, &read) == KL_OK) {
        if (kl_core_group(&read.view, NULL, &record) != KL_OK) {
            record = NULL;
        }
        kl_group_read_local_end(metadata, &read);
    }
    return record;
}

/* Returns the length of a day for a new group, or 0 if it is not known now. A group that is added
 * later takes the cluster's value, whatever this node's configuration says. */
static uint64_t day_ms(const struct kl_reconciler *s)
{
    Kluis__Store__GroupRecord *metadata;
    uint64_t ms;

    if (s->o.env->topology(s->o.env->ctx)->revision == 0) {
        return s->o.day_ms;
    }
    metadata = metadata_record(s);
    ms = metadata == NULL ? 0 : metadata->day_ms;
    kl_pb_wipe_free((ProtobufCMessage *)metadata, &kl_pb_allocator);
    return ms;
}

static void propose_init(struct kl_reconciler *s, struct kl_group_work *w)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__GroupInit init = KLUIS__LOG__GROUP_INIT__INIT;
    Kluis__Store__GroupRecord record = KLUIS__STORE__GROUP_RECORD__INIT;
    /* The cast drops const because protobuf-c has no const fields; the region is not modified. */
    struct kl_region *home =
        (void *)(uintptr_t)kl_topology_home_of(s->o.env->topology(s->o.env->ctx), w->id);
    uint8_t id[KL_ID_LEN];

    record.day_ms = day_ms(s);
    if (home == NULL || record.day_ms == 0 ||
        s->o.env->entropy->fill(s->o.env->entropy->ctx, id, sizeof id) != KL_OK) {
        return;
    }
    record.cluster_id = (ProtobufCBinaryData){sizeof id, id};
    record.geography = home->geography;
    record.region = home->name;
    init.group = &record;
    command.op_case = KLUIS__LOG__COMMAND__OP_GROUP_INIT;
    command.group_init = &init;
    /* The proposal is repeated every round until it succeeds, which can take long on a full disk,
     * so log it only once. */
    if (kl_reconciler_propose(w, &command, NULL, NULL) && !w->said_new) {
        kl_log(KL_LOG_INFO, "reconciler", "creating a new group group=%u day_ms=%llu",
               (unsigned)w->id, (unsigned long long)record.day_ms);
        w->said_new = true;
    }
}

/* Makes a group that is being created refuse the root keys that the metadata group refuses. A root
 * key rotation does that for the active groups. */
static void propose_root_floor(struct kl_reconciler *s, struct kl_group_work *w,
                               const Kluis__Store__GroupRecord *record)
{
    Kluis__Store__GroupRecord *metadata = metadata_record(s);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Rewrap rewrap = KLUIS__LOG__REWRAP__INIT;

    if (metadata != NULL && metadata->root_floor > record->root_floor) {
        rewrap.root_floor = metadata->root_floor;
        command.op_case = KLUIS__LOG__COMMAND__OP_REWRAP;
        command.rewrap = &rewrap;
        (void)kl_reconciler_propose(w, &command, NULL, NULL);
    }
    kl_pb_wipe_free((ProtobufCMessage *)metadata, &kl_pb_allocator);
}

/* ---- one reconciler round ---- */

static void tick_retention(const struct kl_group_work *w)
{
    kl_scheduler_tick(w->scheduler);
    kl_vault_reconciler_tick(w->vault_reconciler);
    if (!w->reconciler->o.no_lifetime_actions) {
        kl_lifetime_runner_tick(w->lifetime_runner);
    }
}

/* Does the work that needs the state of a group which has its record. */
static void visit_group(struct kl_reconciler *s, const struct kl_reconciler_visit *v)
{
    const struct kl_task_env *env = s->o.env;
    struct kl_group_work *w = v->work;

    if (w->said_new) {
        kl_log(KL_LOG_INFO, "reconciler", "the new group was created group=%u", (unsigned)w->id);
        w->said_new = false;
    }
    s->o.visit(env->ctx, v);
    if (w->id == 0) {
        if (v->leads) {
            kl_registry_fill(s, w, v->view);
        }
        kl_topology_driver_tick(s->topology, w, v->view, v->leads);
    } else if (v->leads && !kl_topology_is_active(env->topology(env->ctx), w->id)) {
        propose_root_floor(s, w, v->record);
    }
}

static enum kl_status reconcile_group(struct kl_reconciler *s, struct kl_group_work *w)
{
    Kluis__Store__GroupRecord *record = NULL;
    struct kl_group_status status;
    struct kl_read read;
    enum kl_status st;
    bool works;

    kl_group_status(w->group, &status);
    works = status.ready && kl_env_may_work(s->o.env, w->id);
    st = kl_group_read_local(w->group, &read);
    if (st != KL_OK) {
        return st;
    }
    st = kl_core_group(&read.view, NULL, &record);
    if (st == KL_NOT_FOUND && status.ready) {
        propose_init(s, w);
    } else if (st == KL_OK) {
        if (status.ready) {
            kl_reconcile_level(w, &read.view);
        }
        if (status.ready && record->level >= KL_LEVEL_FLOOR) {
            kl_reconcile_clock(w, &read.view);
        }
        visit_group(s, &(struct kl_reconciler_visit){w->group, w, &read.view, record, works});
    }
    kl_group_read_local_end(w->group, &read);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (w->id == 0) {
        kl_registry_replace(s, w, status.ready);
    }
    /* A node can be removed below the floor. An unchecked group must keep its only voter. */
    if (st == KL_OK && status.ready && !kl_node_is_held(s->o.env->view, w->id)) {
        kl_reconcile_members(w, &status);
    }
    if (st == KL_OK && works) {
        tick_retention(w);
    }
    return st;
}

/* Wakes the reconciler at at_us, because a task of server/retention has finished a step and may
 * have more work. Runs on any thread. */
static void wake_at(void *task, uint64_t at_us)
{
    kl_task_wake_at(task, at_us);
}

static void work_free(struct kl_group_work *w)
{
    kl_scheduler_free(w->scheduler);
    kl_vault_reconciler_free(w->vault_reconciler);
    kl_lifetime_runner_free(w->lifetime_runner);
    kl_free(w);
}

/* Returns NULL if there is no memory. */
static struct kl_group_work *work_new(struct kl_reconciler *s, uint16_t id, struct kl_group *group)
{
    const struct kl_task_env *env = s->o.env;
    const struct kl_scheduler_options so = {
        .group = group,
        .clock = env->clock,
        .audit = env->view->audit,
        .held = s->o.purges_held,
        .held_ctx = env->ctx,
        .period_ms = s->o.purge_period_ms,
        .again = wake_at,
        .again_ctx = s->task,
    };
    const struct kl_vault_reconciler_options vo = {
        .group = so.group,
        .clock = so.clock,
        .ctx = env->ctx,
        .call = env->call_leader,
        .again = wake_at,
        .again_ctx = s->task,
    };
    struct kl_group_work *w = kl_calloc(1, sizeof *w);

    if (w == NULL) {
        return NULL;
    }
    w->id = id;
    w->group = group;
    w->reconciler = s;
    if (kl_scheduler_new(&so, &w->scheduler) != KL_OK ||
        kl_vault_reconciler_new(&vo, &w->vault_reconciler) != KL_OK ||
        kl_lifetime_runner_new(&vo, &w->lifetime_runner) != KL_OK) {
        work_free(w);
        return NULL;
    }
    w->older = atomic_load(&s->works);
    atomic_store(&s->works, w);
    return w;
}

static enum kl_status reconcile_all(struct kl_reconciler *s)
{
    enum kl_status st = KL_OK;

    s->o.begin_round(s->o.env->ctx);
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_group *group = kl_env_replica(s->o.env, id);

        if (s->groups[id] == NULL || s->groups[id]->group != group) {
            s->groups[id] = group == NULL ? NULL : work_new(s, id, group);
        }
        if (group != NULL) {
            st = kl_first_fault(st, s->groups[id] == NULL ? KL_NO_MEMORY
                                                          : reconcile_group(s, s->groups[id]));
        }
    }
    s->o.end_round(s->o.env->ctx);
    return st;
}

/* The node measures time by counting whole rounds, so an early round only ticks the tasks of
 * server/retention, which have asked for it. */
static struct kl_round run_round(void *ctx)
{
    struct kl_reconciler *s = ctx;
    const uint64_t now_us = kl_clock_mono_us(s->o.env->clock);
    const uint64_t round_us = atomic_load(&s->round_us);

    if (now_us >= round_us) {
        s->status = reconcile_all(s);
        atomic_store(&s->round_us, kl_clock_mono_us(s->o.env->clock) + PERIOD_US);
        return (struct kl_round){s->status, PERIOD_US};
    }
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        if (s->groups[id] != NULL && kl_env_may_work(s->o.env, id)) {
            tick_retention(s->groups[id]);
        }
    }
    return (struct kl_round){s->status, round_us - now_us};
}

enum kl_status kl_reconciler_new(const struct kl_reconciler_options *options,
                                 struct kl_reconciler **out)
{
    struct kl_reconciler *s = kl_calloc(1, sizeof *s);

    if (s == NULL || kl_topology_driver_new(options->env, &s->topology) != KL_OK) {
        kl_free(s);
        return KL_NO_MEMORY;
    }
    s->o = *options;
    (void)pthread_mutex_init(&s->lock, NULL);
    s->task = kl_runner_add(options->env->runner, KL_TASK_RECONCILER, run_round, s);
    *out = s;
    return KL_OK;
}

void kl_reconciler_stop(struct kl_reconciler *s)
{
    kl_group_done_fn done;
    void *arg;

    (void)pthread_mutex_lock(&s->lock);
    s->stop = true;
    done = s->replace_node != 0 ? s->replace_done : NULL;
    arg = s->replace_arg;
    s->replace_node = 0;
    (void)pthread_mutex_unlock(&s->lock);
    kl_runner_stop(s->o.env->runner, KL_TASK_RECONCILER);
    if (done != NULL) {
        done(arg, KL_UNAVAILABLE);
    }
}

void kl_reconciler_free(struct kl_reconciler *s)
{
    if (s == NULL) {
        return;
    }
    for (struct kl_group_work *w = atomic_load(&s->works), *older; w != NULL; w = older) {
        older = w->older;
        work_free(w);
    }
    kl_topology_driver_free(s->topology);
    (void)pthread_mutex_destroy(&s->lock);
    kl_free(s);
}

void kl_reconciler_topology_step(const struct kl_reconciler *s, char *text, size_t text_len,
                                 unsigned *left)
{
    kl_topology_driver_step(s->topology, text, text_len, left);
}

void kl_reconciler_failures(const struct kl_reconciler *s, const struct kl_group_status *group,
                            struct kl_action_failures *out)
{
    const struct kl_group_work *w = atomic_load(&s->works);

    /* The newest entry of a group belongs to its open replica. */
    while (w != NULL && w->id != group->id) {
        w = w->older;
    }
    *out = (struct kl_action_failures){.n = 0};
    if (w != NULL && group->ready) {
        kl_lifetime_runner_failures(w->lifetime_runner, out);
    }
}

uint64_t kl_reconciler_purged(const struct kl_reconciler *s)
{
    uint64_t n = 0;

    for (const struct kl_group_work *w = atomic_load(&s->works); w != NULL; w = w->older) {
        n += kl_scheduler_purged(w->scheduler);
    }
    return n;
}
