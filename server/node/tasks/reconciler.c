/*
 * The reconciler is the thread that does a node's background work. Ten times a second it examines
 * each local group, and proposes whatever the group's leader has to do next (see
 * kl_reconciler_start() in node_parts.h).
 */
#include "server/node/tasks/reconciler_parts.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/node/level.h"
#include "server/rpc/emergency.h"
#include "server/runtime/log.h"

#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    PERIOD_MS = 100,        /* The interval between reconciler rounds. */
    SCHEDULER_MS = 1000,    /* The interval between searches for due purges. */
    SCHEDULER_TEST_MS = 50, /* The interval between searches for due purges in a test cluster. */
    /* Free heap memory is returned to the system after at least this many applied commands. */
    TRIM_COMMANDS = 2000,
    ALONE_MS = 5000, /* A node logs a warning after this long without any peer connection. */
};

/* ---- proposing ---- */

static void errand_done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                        struct kl_bytes result)
{
    struct kl_reconciler_proposal *e = (struct kl_reconciler_proposal *)(void *)p;
    kl_group_done_fn done = e->done;
    void *arg = e->done_arg;

    (void)index;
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

bool kl_reconciler_propose(struct kl_reconciler *s, struct kl_group_work *w,
                           const Kluis__Log__Command *command, kl_group_done_fn done, void *arg)
{
    struct kl_reconciler_proposal *e = &w->errand;
    size_t size = kluis__log__command__get_packed_size(command);
    uint8_t *out = NULL;

    if (!kl_node_level_allows(s->node, w->id, command) || atomic_exchange(&e->busy, true)) {
        return false;
    }
    e->p = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX), .done = errand_done};
    e->done = done;
    e->done_arg = arg;
    if (kl_buf_grow(&e->p.command, size, &out) != KL_OK) {
        atomic_store(&e->busy, false);
        return false;
    }
    (void)kluis__log__command__pack(command, out);
    if (kl_group_propose(kl_host_uv_group(w->host), &e->p) != KL_OK) {
        kl_buf_wipe(&e->p.command);
        atomic_store(&e->busy, false);
        return false;
    }
    return true;
}

/* ---- initialising a new group and the keyring ---- */

/* Reads the metadata group's record from the local replica. Returns NULL if there is none yet. The
 * caller frees the record. */
static Kluis__Store__GroupRecord *metadata_record(struct kl_node *node)
{
    struct kl_group *metadata = kl_host_uv_group(kl_node_host(node, 0));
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
static uint64_t day_ms(struct kl_node *node)
{
    Kluis__Store__GroupRecord *metadata;
    uint64_t ms;

    if (!kl_node_adopted(node)) {
        return node->config.day_ms;
    }
    metadata = metadata_record(node);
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
        (void *)(uintptr_t)kl_topology_home_of(kl_node_topology(s->node), w->id);
    uint8_t id[KL_ID_LEN];

    record.day_ms = day_ms(s->node);
    if (home == NULL || record.day_ms == 0 ||
        kl_real_entropy.fill(kl_real_entropy.ctx, id, sizeof id) != KL_OK) {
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
    if (kl_reconciler_propose(s, w, &command, NULL, NULL) && !w->said_new) {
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
    Kluis__Store__GroupRecord *metadata = metadata_record(s->node);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Rewrap rewrap = KLUIS__LOG__REWRAP__INIT;

    if (metadata != NULL && metadata->root_floor > record->root_floor) {
        rewrap.root_floor = metadata->root_floor;
        command.op_case = KLUIS__LOG__COMMAND__OP_REWRAP;
        command.rewrap = &rewrap;
        (void)kl_reconciler_propose(s, w, &command, NULL, NULL);
    }
    kl_pb_wipe_free((ProtobufCMessage *)metadata, &kl_pb_allocator);
}

/* Logs once that the keyring could not be created. Creation is retried in every round. */
static void no_keyring(struct kl_group_work *w, const char *why)
{
    if (!w->said_no_keyring) {
        kl_log(KL_LOG_ERROR, "reconciler", "cannot make the keyring why=\"%s\"", why);
        w->said_no_keyring = true;
    }
}

static void propose_keyring(struct kl_reconciler *s, struct kl_group_work *w)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__KeyringPut put = KLUIS__LOG__KEYRING_PUT__INIT;
    const struct kl_clock *agreed = kl_node_clock_agreed(s->node->clock);
    Kluis__Store__KeyringRecord *record = NULL;
    char why[KL_SEAL_WHY_LEN] = "";
    enum kl_status st = kl_seal_manager_first_keyring(s->node->seal_manager,
                                                      agreed->wall_ms(agreed->ctx), &record, why);

    if (st != KL_OK) {
        /* KL_SEALED without a reason means that the HSM has not answered yet, which is no error. */
        if (why[0] != 0 || st != KL_SEALED) {
            no_keyring(w, why[0] != 0 ? why : kl_status_info(st)->text);
        }
        return;
    }
    w->said_no_keyring = false;
    put.keyring = record;
    command.op_case = KLUIS__LOG__COMMAND__OP_KEYRING_PUT;
    command.keyring_put = &put;
    if (kl_reconciler_propose(s, w, &command, NULL, NULL) && !w->said_keyring) {
        kl_log(KL_LOG_INFO, "reconciler", "proposed the first keyring of a new cluster");
        w->said_keyring = true;
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

/* ---- one reconciler round ---- */

static void check_metadata(struct kl_reconciler *s, struct kl_group_work *w,
                           const struct kl_view *view, bool leads)
{
    Kluis__Store__KeyringRecord *keyring = NULL;
    enum kl_status st = kl_core_keyring(view, NULL, &keyring);

    if (leads && st == KL_OK && atomic_load(&s->node->unsealed)) {
        kl_rotation_of_root(s->node->rotation, keyring);
    } else if (leads && st == KL_NOT_FOUND && s->node->seal_manager != NULL) {
        propose_keyring(s, w);
    }
    if (leads) {
        kl_registry_fill(s, w, view);
        kl_node_maintain_signing_keys(s->node, view);
    }
    kl_topology_driver_tick(s->topology, w, view, leads);
    kl_pb_wipe_free((ProtobufCMessage *)keyring, &kl_pb_allocator);
}

static void propose_level(struct kl_reconciler *s, struct kl_group_work *w,
                          const struct kl_level_command *c)
{
    const bool rises = c->command.op_case == KLUIS__LOG__COMMAND__OP_LEVEL_RAISE;
    /* Node ids are never 0, so the two kinds of value cannot collide. */
    const uint64_t what = rises ? c->raise.level : c->note.node_id << 32 | c->note.level;

    /* A rejected command is proposed again in the next round, so log each one only once. */
    if (!kl_reconciler_propose(s, w, &c->command, NULL, NULL) || what == w->said_level) {
        return;
    }
    w->said_level = what;
    if (rises) {
        kl_log(KL_LOG_INFO, "reconciler", "raising the feature level group=%u level=%u",
               (unsigned)w->id, (unsigned)c->raise.level);
    } else {
        kl_log(KL_LOG_INFO, "reconciler",
               "recording the feature level of a node node=%llu level=%u",
               (unsigned long long)c->note.node_id, (unsigned)c->note.level);
    }
}

static void reconcile_group(struct kl_reconciler *s, struct kl_group_work *w)
{
    struct kl_group *group = kl_host_uv_group(w->host);
    Kluis__Store__GroupRecord *record = NULL;
    struct kl_group_status status;
    struct kl_level_command level;
    struct kl_read read;
    enum kl_status st;

    kl_group_status(group, &status);
    if (kl_group_read_local(group, &read) != KL_OK) {
        return;
    }
    st = kl_core_group(&read.view, NULL, &record);
    if (st == KL_OK) {
        kl_node_compare_record(s->node, w->id, record);
        if (w->said_new) {
            kl_log(KL_LOG_INFO, "reconciler", "the new group was created group=%u",
                   (unsigned)w->id);
            w->said_new = false;
        }
    }
    if (st == KL_OK && status.ready && kl_node_level_due(s->node, w->id, &read.view, &level)) {
        propose_level(s, w, &level);
    }
    /* A recovered group does no further work before its check (tasks/copies.h). */
    status.ready = status.ready && (st != KL_OK || !kl_node_is_held(&s->node->view, w->id));
    if (st == KL_NOT_FOUND && status.ready) {
        propose_init(s, w);
    } else if (st == KL_OK && w->id == 0) {
        kl_node_learn(s->node, &read.view);
        kl_node_level_watch(s->node, &read.view);
        check_metadata(s, w, &read.view, status.ready);
        kl_regions_maintain(s, w, &read.view, status.ready);
    } else if (st == KL_OK && status.ready &&
               !kl_topology_is_active(kl_node_topology(s->node), w->id)) {
        propose_root_floor(s, w, record);
    } else if (st == KL_OK && status.ready && atomic_load(&s->node->unsealed)) {
        kl_rotation_of_vaults(s->node->rotation, w->id, &read.view);
    }
    kl_group_read_local_end(group, &read);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (w->id == 0) {
        kl_registry_replace(s, w, status.ready);
    }
    if (st == KL_OK && status.ready) {
        kl_node_reconcile(s->node, group, &status, &w->members);
        kl_scheduler_tick(w->scheduler);
        kl_vault_reconciler_tick(w->vault_reconciler);
        kl_lifetime_runner_tick(w->lifetime_runner);
    }
    if (st == KL_OK && w->id != 0 && s->backups != NULL) {
        kl_backups_tick(s->backups, group, status.ready && atomic_load(&s->node->unsealed));
    }
}

/* Warns when no peer has been connected for ALONE_MS, and exits if this node was removed. For a
 * node that normally only accepts connections, this may be the only sign of a wrong address or a
 * duplicate node id. */
static void check_isolation(struct kl_reconciler *s)
{
    const struct kl_config *c = &s->node->config;
    const size_t n = s->node->view.nodes_n;
    bool alone = n > 1;

    for (size_t i = 0; alone && i < n; i++) {
        alone = !kl_peers_connected(s->node->peers, c->nodes[i].id);
    }
    if (!alone) {
        s->alone_ms = 0;
        return;
    }
    if (s->alone_ms < ALONE_MS && s->alone_ms + PERIOD_MS >= ALONE_MS &&
        (s->node->infos[kl_node_position(s->node, s->node->view.node_id)].marks &
         KL_NODE_REMOVED) != 0) {
        kl_log(KL_LOG_ERROR, "reconciler",
               "this node was removed from the cluster and the other nodes have disconnected; "
               "exiting");
        _exit(KL_EXIT_DUPLICATE);
    }
    if (s->alone_ms < ALONE_MS && s->alone_ms + PERIOD_MS >= ALONE_MS) {
        kl_log(
            KL_LOG_WARN, "reconciler",
            "no other node is connected hint=\"check that the other nodes are running, that their "
            "peer_address for %s points to this node, and that no other process runs as %s\"",
            c->self, c->self);
    }
    s->alone_ms += s->alone_ms < ALONE_MS ? PERIOD_MS : 0;
}

/* Advances the cluster clock, which must never be behind the newest applied log entry, and trims
 * the heap after a burst of writes. */
static void follow_applied(struct kl_reconciler *s)
{
    uint64_t last_entry_ms = 0;
    uint64_t commands = 0;

    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        struct kl_host_uv *host = kl_node_host(s->node, id);
        struct kl_group_status status;

        if (host != NULL) {
            kl_group_status(kl_host_uv_group(host), &status);
            last_entry_ms = status.applied_ms > last_entry_ms ? status.applied_ms : last_entry_ms;
            commands += status.commands_applied;
        }
    }
    kl_node_clock_tick(s->node->clock, last_entry_ms);
    /* Return the heap memory of a burst of writes to the system at the first pause. During the
     * burst it is still being reused. */
    if (commands == s->commands && commands - s->trimmed >= TRIM_COMMANDS) {
        s->trimmed = commands;
        kl_alloc_trim();
    }
    s->commands = commands;
}

/* Wakes the reconciler at at_us, because a task of server/retention has finished a step and may
 * have more work. Runs on any thread. */
static void hurry(void *ctx, uint64_t at_us)
{
    struct kl_reconciler *s = ctx;

    (void)pthread_mutex_lock(&s->lock);
    if (s->hurry_us == 0 || at_us < s->hurry_us) {
        s->hurry_us = at_us;
        (void)pthread_cond_signal(&s->wake);
    }
    (void)pthread_mutex_unlock(&s->lock);
}

static uint64_t mono_us(const struct kl_reconciler *s)
{
    const struct kl_clock *clock = kl_node_clock_agreed(s->node->clock);

    return clock->mono_us(clock->ctx);
}

void kl_node_cond_init(pthread_cond_t *cond)
{
    pthread_condattr_t monotonic;

    (void)pthread_condattr_init(&monotonic);
    (void)pthread_condattr_setclock(&monotonic, CLOCK_MONOTONIC);
    (void)pthread_cond_init(cond, &monotonic);
    (void)pthread_condattr_destroy(&monotonic);
}

bool kl_node_wait_us(pthread_cond_t *cond, pthread_mutex_t *lock, uint64_t us)
{
    const struct timespec until = kl_os_deadline(us);

    return pthread_cond_timedwait(cond, lock, &until) != 0;
}

/* Sleeps until the next round or until woken, and meanwhile ticks the tasks of server/retention
 * if one asked for it through hurry(). The caller holds the lock. */
static void wait_for_round(struct kl_reconciler *s)
{
    const uint64_t until_us = mono_us(s) + PERIOD_MS * 1000;
    uint64_t now_us;

    while (!s->stop && (now_us = mono_us(s)) < until_us) {
        const uint64_t at_us = s->hurry_us != 0 && s->hurry_us < until_us ? s->hurry_us : until_us;

        if (now_us < at_us) {
            if (!kl_node_wait_us(&s->wake, &s->lock, at_us - now_us) && s->hurry_us == 0) {
                return;
            }
            continue;
        }
        s->hurry_us = 0;
        (void)pthread_mutex_unlock(&s->lock);
        for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
            if (s->groups[i] != NULL && !kl_node_is_held(&s->node->view, (uint16_t)i)) {
                kl_scheduler_tick(s->groups[i]->scheduler);
                kl_vault_reconciler_tick(s->groups[i]->vault_reconciler);
                kl_lifetime_runner_tick(s->groups[i]->lifetime_runner);
            }
        }
        (void)pthread_mutex_lock(&s->lock);
    }
}

static void work_free(struct kl_group_work *w)
{
    kl_scheduler_free(w->scheduler);
    kl_vault_reconciler_free(w->vault_reconciler);
    kl_lifetime_runner_free(w->lifetime_runner);
    kl_free(w);
}

/* Returns NULL if there is no memory. */
static struct kl_group_work *work_new(struct kl_reconciler *s, uint16_t id, struct kl_host_uv *host)
{
    struct kl_node *node = s->node;
    const struct kl_scheduler_options so = {
        .group = kl_host_uv_group(host),
        .clock = kl_node_clock_agreed(node->clock),
        .held = kl_node_clock_held,
        .held_ctx = node->clock,
        .period_ms = node->config.test_cluster ? SCHEDULER_TEST_MS : SCHEDULER_MS,
        .again = hurry,
        .again_ctx = s,
    };
    const struct kl_vault_reconciler_options vo = {
        .group = so.group,
        .clock = so.clock,
        .ctx = node,
        .call = kl_node_call_leader,
        .again = hurry,
        .again_ctx = s,
    };
    struct kl_group_work *w = kl_calloc(1, sizeof *w);

    if (w == NULL) {
        return NULL;
    }
    w->id = w->members.group = id;
    w->host = host;
    w->errand.reconciler = s;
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

/* Returns the work of the group's open replica, and creates it for a new replica. Returns NULL if
 * the node has no such replica. */
static struct kl_group_work *work_of(struct kl_reconciler *s, uint16_t id)
{
    struct kl_host_uv *host = kl_node_host(s->node, id);

    if (s->groups[id] == NULL || s->groups[id]->host != host) {
        s->groups[id] = host == NULL ? NULL : work_new(s, id, host);
    }
    return s->groups[id];
}

static void *run(void *arg)
{
    struct kl_reconciler *s = arg;

    (void)pthread_mutex_lock(&s->lock);
    while (!s->stop) {
        (void)pthread_mutex_unlock(&s->lock);
        follow_applied(s);
        for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
            struct kl_group_work *w = work_of(s, id);

            if (w != NULL) {
                reconcile_group(s, w);
            }
        }
        check_isolation(s);
        kl_node_watch_space(s->node);
        kl_node_watch_shredding(s->node);
        kl_emergency_watch(s->node->dispatch);
        kl_node_sweep_keys(s->node);
        kl_node_note_own(s->node);
        kl_join_tick(s->node);
        (void)pthread_mutex_lock(&s->lock);
        wait_for_round(s);
    }
    (void)pthread_mutex_unlock(&s->lock);
    return NULL;
}

static enum kl_status open_backups(struct kl_reconciler *s)
{
    const struct kl_config *c = &s->node->config;
    const struct kl_backups_options o = {
        .clock = kl_node_clock_agreed(s->node->clock),
        .node = c->self,
        .endpoint = kl_config_self(c)->client_address,
        .seal = s->node->view.seal,
        .view = &s->node->view,
    };

    enum kl_status st = o.seal == NULL ? KL_OK : kl_backups_new(&o, &s->backups);

    kl_reconciler_configure(s, c);
    return st;
}

enum kl_status kl_reconciler_start(struct kl_node *node, struct kl_reconciler **out)
{
    struct kl_reconciler *s = kl_calloc(1, sizeof *s);
    enum kl_status st;

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->node = node;
    (void)pthread_mutex_init(&s->lock, NULL);
    kl_node_cond_init(&s->wake);
    st = kl_topology_driver_new(s, &s->topology);
    st = st == KL_OK ? open_backups(s) : st;
    if (st == KL_OK && pthread_create(&s->thread, NULL, run, s) != 0) {
        st = KL_NO_MEMORY;
    }
    if (st != KL_OK) {
        s->stop = true;
        kl_reconciler_free(s);
        return st;
    }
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
    (void)pthread_cond_signal(&s->wake);
    (void)pthread_mutex_unlock(&s->lock);
    (void)pthread_join(s->thread, NULL);
    kl_backups_stop(s->backups);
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
    kl_backups_stop(s->backups); /* This is needed when the reconciler thread was never started. */
    kl_backups_free(s->backups);
    (void)pthread_mutex_destroy(&s->lock);
    (void)pthread_cond_destroy(&s->wake);
    kl_free(s);
}

void kl_reconciler_configure(struct kl_reconciler *s, const struct kl_config *config)
{
    if (s->backups != NULL) {
        kl_backups_configure(s->backups, config);
    }
}

void kl_reconciler_backups(const struct kl_reconciler *s, uint64_t *made, uint64_t *failing)
{
    *made = *failing = 0;
    if (s->backups != NULL) {
        kl_backups_counts(s->backups, made, failing);
    }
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
