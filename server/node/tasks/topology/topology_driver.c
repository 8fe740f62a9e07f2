/*
 * Implements topology_driver.h. While a change is in progress, the driver works in passes: it asks
 * every group's leader, waits for all answers, and then takes one step. A pass is discarded if the
 * topology or the leadership has changed since it began.
 */
#include "server/node/tasks/reconciler/reconciler_parts.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/moves.h"
#include "server/core/topology.h"
#include "server/runtime/log.h"
#include "server/topology/change.h"
#include "server/topology/record.h"

#include <stdio.h>

enum {
    REDIRECTS_MAX = 2,
    RELEASES_MAX = 64, /* The most names of lost vaults that are released in one round. */
    RELEASE_LEN = KL_VAULT_NAME_MAX + KL_ID_LEN + 8,
};

/* The question to one group's leader. Its reply's thread owns it while the pass is pending. */
struct question {
    struct kl_topology_driver *driver;
    uint16_t group;
    unsigned redirects;
    Kluis__V1__GroupStateResponse *answer; /* NULL if no leader has answered. */
};

struct kl_topology_driver {
    const struct kl_task_env *env;
    struct question questions[KL_GROUPS_MAX];
    atomic_uint pending; /* The number of questions that await their replies. */
    /* The layout for which the questions were asked; NULL if their answers must not be used. */
    const struct kl_node_layout *asked;
    struct kl_census census;
    struct kl_topology_step step;
    struct kl_topology_command put;
    bool said_adopting;
    atomic_uint releasing; /* The number of ReleaseVault calls in progress. */
    pthread_mutex_t lock;  /* Guards the members below. */
    char text[KL_TOPOLOGY_WHY_LEN];
    unsigned left;
};

/* ---- asking the groups' leaders ---- */

static void answered(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct question *q = arg;

    /* kl_node_call_leader() has noted the leader that the refusal names. */
    if (status == KL_NOT_LEADER && q->redirects++ < REDIRECTS_MAX &&
        kl_env_ask_group(q->driver->env, q->group, answered, q) == KL_OK) {
        return;
    }
    if (status == KL_OK) {
        q->answer =
            kluis__v1__group_state_response__unpack(&kl_pb_allocator, response.len, response.ptr);
    }
    atomic_fetch_sub(&q->driver->pending, 1);
}

static void forget_answers(struct kl_topology_driver *d)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        kl_pb_wipe_free((ProtobufCMessage *)d->questions[i].answer, &kl_pb_allocator);
        d->questions[i] = (struct question){.driver = d, .group = (uint16_t)i};
    }
}

static void begin_pass(struct kl_topology_driver *d, const struct kl_node_layout *layout)
{
    forget_answers(d);
    d->asked = layout;
    atomic_store(&d->pending, (unsigned)layout->all_n);
    for (size_t i = 0; i < layout->all_n; i++) {
        struct question *q = &d->questions[layout->all[i]];

        if (kl_env_ask_group(d->env, q->group, answered, q) != KL_OK) {
            atomic_fetch_sub(&d->pending, 1);
        }
    }
}

/* Returns true if a pass for this layout has ended, and otherwise begins one if none is pending. */
static bool has_answers(struct kl_topology_driver *d, const struct kl_node_layout *layout)
{
    if (atomic_load(&d->pending) != 0) {
        return false;
    }
    if (d->asked != layout) {
        begin_pass(d, layout);
        return false;
    }
    d->asked = NULL;
    return true;
}

/* ---- the census ---- */

static void add_members(struct kl_census_group *g, const uint64_t *ids, size_t n, bool voter)
{
    for (size_t i = 0; i < n && g->members_n < KL_NODES_MAX; i++) {
        g->members[g->members_n].id = ids[i];
        g->members[g->members_n++].voter = voter;
    }
}

/* Copies the answers into the census. Returns false if a member list may still be rolled back. */
static bool count_groups(struct kl_topology_driver *d, const struct kl_view *metadata)
{
    Kluis__Store__GroupRecord *record = NULL;
    bool committed = kl_core_group(metadata, NULL, &record) == KL_OK;

    for (size_t i = 0; committed && i < KL_GROUPS_MAX; i++) {
        const Kluis__V1__GroupStateResponse *a = d->questions[i].answer;
        struct kl_census_group *g = &d->census.groups[i];

        if (a != NULL) {
            committed = a->committed;
            g->led = true;
            g->ready = kl_group_is_ready(a, record);
            add_members(g, a->voters, a->n_voters, true);
            add_members(g, a->others, a->n_others, false);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return committed;
}

static bool count_nodes(struct kl_topology_driver *d, const struct kl_view *metadata)
{
    if (kl_census_read_nodes(metadata, &d->census) != KL_OK) {
        return false;
    }
    for (size_t i = 0; i < d->census.nodes_n; i++) {
        struct kl_census_node *n = &d->census.nodes[i];

        n->connected = kl_env_reaches(d->env, n->id);
    }
    return true;
}

/* ---- lost regions ---- */

struct releases {
    struct kl_topology_driver *driver;
    const struct kl_topology *topology;
    Kluis__Store__MovesRecord *moves;
    unsigned left;
};

static void released(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct kl_topology_driver *d = arg;

    (void)status; /* A failure is ignored, because a later round finds the claim again. */
    (void)response;
    atomic_fetch_sub(&d->releasing, 1);
}

/* Releases the name of a lost vault, and with it the vault's role assignments. A vault that is
 * moving may turn out to be in the other group of its move. */
static bool release_if_lost(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct releases *r = arg;
    Kluis__V1__ReleaseVaultRequest request = KLUIS__V1__RELEASE_VAULT_REQUEST__INIT;
    uint8_t packed[RELEASE_LEN];
    size_t len;

    request.name = claim->name;
    request.vault_id = claim->vault_id;
    if (!kl_topology_is_retired(r->topology, (uint16_t)claim->group) ||
        kl_moves_obstacle(r->moves, claim->name) != NULL ||
        kluis__v1__release_vault_request__get_packed_size(&request) > sizeof packed) {
        return true;
    }
    len = kluis__v1__release_vault_request__pack(&request, packed);
    atomic_fetch_add(&r->driver->releasing, 1);
    if (r->driver->env->call_leader(r->driver->env->ctx, 0, KL_RPC(Internal, ReleaseVault),
                                    kl_bytes_of(packed, len), released, r->driver) != KL_OK) {
        atomic_fetch_sub(&r->driver->releasing, 1);
    }
    return --r->left != 0;
}

/* Frees some names of a lost region's vaults, and counts what is left. Returns false on a fault. */
static bool clear_loss(struct kl_topology_driver *d, const struct kl_topology *t,
                       const struct kl_view *metadata)
{
    struct releases r = {.driver = d, .topology = t, .left = RELEASES_MAX};
    enum kl_status st = kl_core_moves(metadata, &r.moves);

    if (st == KL_OK && atomic_load(&d->releasing) == 0) {
        st = kl_core_all_claims(metadata, release_if_lost, &r);
    }
    kl_pb_wipe_free((ProtobufCMessage *)r.moves, &kl_pb_allocator);
    return st == KL_OK && kl_census_count_vaults(metadata, &d->census) == KL_OK &&
           kl_census_count_stranded(metadata, t, &d->census) == KL_OK;
}

/* ---- the steps ---- */

static void show_step(struct kl_topology_driver *d, const char *text, unsigned left)
{
    bool differs;

    (void)pthread_mutex_lock(&d->lock);
    differs = strcmp(d->text, text) != 0;
    (void)snprintf(d->text, sizeof d->text, "%s", text);
    d->left = left;
    (void)pthread_mutex_unlock(&d->lock);
    if (differs && text[0] != 0) {
        kl_log(KL_LOG_INFO, "reconciler", "changing the topology step=\"%s\"", text);
    }
}

/* Names a node whose configuration cannot be compared now. Returns false if there is none. */
static bool misses_node(const struct kl_task_env *env, char why[KL_TOPOLOGY_WHY_LEN])
{
    const size_t n = env->view->nodes_n;

    for (size_t i = 0; i < n; i++) {
        const struct kl_node_info *node = &env->view->nodes[i];

        if ((node->marks & KL_NODE_REMOVED) == 0 && !kl_env_reaches(env, node->node_id)) {
            (void)snprintf(why, KL_TOPOLOGY_WHY_LEN,
                           "the regions are stored once %s is connected; start or remove that node",
                           node->name);
            return true;
        }
    }
    return false;
}

/* Stores the topology of the configuration. A new cluster lacks one, and so does the data of a
 * cluster that was below feature level 14. */
static void adopt(struct kl_topology_driver *d, struct kl_group_work *w,
                  const struct kl_node_layout *layout)
{
    const struct kl_node_view *view = d->env->view;
    char why[KL_TOPOLOGY_WHY_LEN] = "";

    if (misses_node(d->env, why)) {
        show_step(d, why, 0);
        return;
    }
    if (!has_answers(d, layout)) {
        return;
    }
    for (size_t i = 0; i < layout->all_n; i++) {
        const Kluis__V1__GroupStateResponse *a = d->questions[layout->all[i]].answer;

        if (a == NULL || a->level < KL_LEVEL_FLOOR) {
            return;
        }
    }
    if (view->files_agree != NULL && !view->files_agree(view->ctx, why, sizeof why)) {
        show_step(d, why, 0);
        return;
    }
    kl_topology_command_init(&d->put, layout->topology);
    if (kl_reconciler_propose(w, &d->put.command, NULL, NULL) && !d->said_adopting) {
        kl_log(KL_LOG_INFO, "reconciler",
               "storing the regions of the configuration in the metadata group");
        d->said_adopting = true;
    }
}

/* Proposes the step. If the proposal fails, a later pass chooses the step again. */
static void take_step(struct kl_topology_driver *d, struct kl_group_work *w)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeMark mark = KLUIS__LOG__NODE_MARK__INIT;

    if (d->step.what == KL_TOPOLOGY_PUT) {
        kl_topology_command_init(&d->put, &d->step.next);
        (void)kl_reconciler_propose(w, &d->put.command, NULL, NULL);
    } else if (d->step.what == KL_TOPOLOGY_REMOVE_NODE) {
        mark.node_ids = &d->step.node_id;
        mark.n_node_ids = 1;
        mark.mark = KLUIS__LOG__NODE_MARK__MARK__REMOVE;
        command.op_case = KLUIS__LOG__COMMAND__OP_NODE_MARK;
        command.node_mark = &mark;
        (void)kl_reconciler_propose(w, &command, NULL, NULL);
    }
}

void kl_topology_driver_tick(struct kl_topology_driver *d, struct kl_group_work *w,
                             const struct kl_view *metadata, bool leads)
{
    const struct kl_node_layout *layout = kl_node_layout(d->env->view);
    const struct kl_topology *t = layout->topology;
    const bool changing = kl_topology_is_changing(t);

    if (!leads) {
        d->asked = NULL;
        show_step(d, "", 0);
        return;
    }
    if (atomic_load(&w->proposal.busy)) {
        return;
    }
    if (t->revision == 0) {
        adopt(d, w, layout);
        return;
    }
    if ((changing && !has_answers(d, layout)) || !count_nodes(d, metadata) ||
        (changing && !count_groups(d, metadata)) ||
        (kl_topology_lost_region(t) != NULL && !clear_loss(d, t, metadata))) {
        return;
    }
    kl_topology_next_step(t, &d->census, &d->step);
    show_step(d, d->step.text, d->step.left);
    take_step(d, w);
}

void kl_topology_driver_step(struct kl_topology_driver *d, char *text, size_t text_len,
                             unsigned *left)
{
    (void)pthread_mutex_lock(&d->lock);
    (void)snprintf(text, text_len, "%s", d->text);
    *left = d->left;
    (void)pthread_mutex_unlock(&d->lock);
}

enum kl_status kl_topology_driver_new(const struct kl_task_env *env,
                                      struct kl_topology_driver **out)
{
    struct kl_topology_driver *d = kl_calloc(1, sizeof *d);

    if (d == NULL) {
        return KL_NO_MEMORY;
    }
    d->env = env;
    (void)pthread_mutex_init(&d->lock, NULL);
    *out = d;
    return KL_OK;
}

void kl_topology_driver_free(struct kl_topology_driver *d)
{
    if (d != NULL) {
        forget_answers(d);
        (void)pthread_mutex_destroy(&d->lock);
        kl_free(d);
    }
}
