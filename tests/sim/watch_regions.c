/*
 * Checks the properties of topology changes and vault moves:
 * - At most one group accepts writes for a vault at any time.
 * - A move's two copies never differ.
 * - A group is bootstrapped once, and a voter never shreds its replica.
 * - A group that has a vault is not retired.
 * - After the faults, every change and move ends, and leaves no replica or record behind.
 * The checks read the stores directly, and use the newest state that any replica has applied.
 */
#include "tests/sim/clients.h"

#include "common/alloc.h"
#include "server/core/entry.h"
#include "server/core/move/move.h"
#include "server/core/moves.h"
#include "server/core/records/store_keys.h"
#include "server/topology/record.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

enum {
    LOOK_US = 200 * SIM_MS,
    PROBE_MAX = 64,
    /* Every state is probed in which the record of a vault or of a move has changed, and this share
     * of the others. */
    PROBE_ONE_IN = 8,
};

static void must(struct sim_world *w, enum kl_status st, const char *what)
{
    if (st != KL_OK) {
        sim_fail(w, "%s cannot be read: %s", what, kl_status_name(st));
    }
}

/* ---- one writer for each vault ---- */

static enum kl_status add_command(struct kl_buf *entry, const Kluis__Log__Command *command)
{
    uint8_t packed[PROBE_MAX];

    assert(kluis__log__command__get_packed_size(command) <= sizeof packed);
    return kl_entry_add(entry, kl_bytes_of(packed, kluis__log__command__pack(command, packed)));
}

/* Builds an entry that recovers the vault, updates it, and deletes an object that does not exist. */
static enum kl_status make_probe(char *vault, uint64_t time_ms, struct kl_buf *entry)
{
    static char missing[] = "missing";
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultRecover recover = KLUIS__LOG__VAULT_RECOVER__INIT;
    Kluis__Log__VaultUpdate update = KLUIS__LOG__VAULT_UPDATE__INIT;
    Kluis__Log__ObjectDelete delete = KLUIS__LOG__OBJECT_DELETE__INIT;
    enum kl_status st = kl_entry_begin(entry, time_ms);

    recover.name = update.name = delete.vault = vault;
    update.set_tags = true;
    delete.kind = KL_KIND_SECRET;
    delete.name = missing;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RECOVER;
    command.vault_recover = &recover;
    st = st == KL_OK ? add_command(entry, &command) : st;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_UPDATE;
    command.vault_update = &update;
    st = st == KL_OK ? add_command(entry, &command) : st;
    command.op_case = KLUIS__LOG__COMMAND__OP_OBJECT_DELETE;
    command.object_delete = &delete;
    st = st == KL_OK ? add_command(entry, &command) : st;
    return st == KL_OK ? kl_entry_end(entry) : st;
}

/* Returns true if the state machine would let a write reach the vault. It applies a probe and
 * discards the effect. The probe comes after any freeze, so a frozen vault counts too. */
static bool accepts_writes(struct sim_world *w, const struct kl_view *view,
                           const Kluis__Store__AppliedRecord *applied, char *vault)
{
    struct kl_buf entry = KL_BUF(KL_COMMAND_MAX);
    struct kl_results results;
    struct kl_batch batch;
    struct kl_bytes packed;
    bool yes = false;
    enum kl_status st = make_probe(vault, applied->time_ms + KL_MOVE_FREEZE_MAX_MS + 1, &entry);

    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_results_init(&results);
    if (st == KL_OK) {
        st = kl_core_apply(applied->index + 1, kl_buf_bytes(&entry), view, &batch, &results);
    }
    must(w, st, "the state under a probe");
    for (size_t pos = 0; st == KL_OK && kl_results_next(&results, &pos, &packed);) {
        Kluis__Log__CommandResult *r =
            kluis__log__command_result__unpack(&kl_pb_allocator, packed.len, packed.ptr);

        yes = yes || r->status == KL_OK || r->status == KL_NOT_FOUND;
        kl_pb_wipe_free(&r->base, &kl_pb_allocator);
    }
    kl_results_done(&results);
    kl_batch_done(&batch);
    kl_buf_wipe(&entry);
    return yes;
}

/* Returns true if the group has no vault of this name, or one that was created after the move began.
 * A move's epoch is the time of its start. */
static bool name_was_reused(const struct kl_view *view, const Kluis__Log__MoveState *move)
{
    Kluis__Store__VaultRecord *vault = NULL;
    const bool reused = kl_core_vault(view, NULL, move->vault, KL_WANT_ANY, &vault) != KL_OK ||
                        vault->created_ms > move->epoch;

    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return reused;
}

static void check_failure(struct sim_replica *r, const struct kl_view *view, const char *vault)
{
    Kluis__Log__MoveState *state = NULL;

    /* The only good reason is that the vault was purged during the move. A late step of that move
     * may then find a new vault of the same name in the target. */
    if (kl_move_state(view, vault, &state) == KL_OK && state->failure[0] != '\0' &&
        strcmp(state->failure, KL_MOVE_FAILED_MISSING) != 0 &&
        !(strcmp(state->failure, KL_MOVE_FAILED_NAME) == 0 && name_was_reused(view, state))) {
        sim_fail(r->node->w, "g%u fails the move of %s: %s", r->group_id, vault, state->failure);
    }
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
}

static void watch_vaults(struct sim_replica *r, const struct kl_view *view)
{
    struct sim_world *w = r->node->w;
    const unsigned bit = 1u << sim_group_at(w, r->group_id);
    Kluis__Store__AppliedRecord *applied = NULL;

    must(w, kl_core_applied(view, NULL, &applied), "the applied index");
    for (unsigned v = 0; v <= w->plan.vaults && !w->failed; v++) {
        struct sim_vault *vault = &w->regions->vaults[v];
        char name[SIM_VAULT_NAME_LEN];

        sim_vault_name(v, name);
        vault->writers &= ~bit;
        if (accepts_writes(w, view, applied, name)) {
            if (vault->writers != 0) {
                sim_fail(w, "two groups accept writes for %s: g%u and g%u", name, r->group_id,
                         r->node->replicas[__builtin_ctz(vault->writers)].group_id);
            }
            vault->writers |= bit;
        }
        check_failure(r, view, name);
    }
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
}

/* ---- the metadata group ---- */

static void watch_claim(struct sim_world *w, const struct kl_view *view, unsigned v)
{
    struct sim_vault *vault = &w->regions->vaults[v];
    Kluis__Store__ClaimRecord *claim = NULL;
    char name[SIM_VAULT_NAME_LEN];

    sim_vault_name(v, name);
    vault->claimed = kl_core_claim(view, NULL, name, &claim) == KL_OK;
    if (vault->claimed) {
        vault->pending = claim->state == KLUIS__STORE__CLAIM_STATE__CLAIM_PENDING;
        vault->group = (uint16_t)claim->group;
        vault->homes |= 1u << sim_group_at(w, vault->group);
        memcpy(vault->id, claim->vault_id.data, KL_ID_LEN);
        kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    }
    if (vault->claimed && !kl_topology_is_active(&w->regions->topology, vault->group)) {
        sim_fail(w, "the claim of %s names g%u, which is not active", name, vault->group);
    }
    for (unsigned g = 1; g < w->plan.groups; g++) {
        const uint16_t id = w->nodes[0].replicas[g].group_id;

        if ((vault->writers >> g & 1) != 0 && !kl_topology_is_active(&w->regions->topology, id)) {
            sim_fail(w, "g%u has %s, but is not active", id, name);
        }
    }
}

/* Counts the moves that are running, and those that this state has ended. */
static void watch_moves(struct sim_world *w, const struct kl_view *view, uint64_t time_ms)
{
    Kluis__Store__MovesRecord *moves = NULL;
    uint64_t ended = 0;

    must(w, kl_core_moves(view, &moves), "the record of the moves");
    for (size_t i = 0; moves != NULL && i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *m = moves->moves[i];

        if (kl_move_has_ended(m) && m->ended_ms > w->regions->ended_ms) {
            w->stats.moved += m->phase == KL_MOVE_IS(DONE);
            w->stats.moved_troubled += m->phase == KL_MOVE_IS(DONE) && w->troubled;
            w->stats.cancelled += m->phase != KL_MOVE_IS(DONE);
        }
        ended += kl_move_has_ended(m);
    }
    w->regions->ended_ms = time_ms;
    w->regions->moves_running = moves == NULL ? 0 : (unsigned)(moves->n_moves - ended);
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
}

static void watch_metadata(struct sim_world *w, const struct kl_view *view)
{
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_topology_read(view, &w->regions->topology);

    if (st == KL_NOT_FOUND) {
        w->regions->topology = w->regions->first;
        return;
    }
    must(w, st, "the topology");
    for (unsigned v = 0; v <= w->plan.vaults; v++) {
        watch_claim(w, view, v);
    }
    if (kl_core_applied(view, NULL, &applied) == KL_OK) {
        watch_moves(w, view, applied->time_ms);
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
}

/* Returns true if the batch writes or removes a record of one of these key families. */
static bool touches(const struct kl_batch *batch, const char *families)
{
    enum kl_batch_op op;
    struct kl_bytes key;
    struct kl_bytes value;

    for (size_t pos = 0; kl_batch_next(batch, &pos, &op, &key, &value);) {
        if (strchr(families, key.ptr[0]) != NULL) {
            return true;
        }
    }
    return false;
}

void sim_watch_newest(struct sim_replica *r, const struct kl_batch *batch)
{
    struct sim_world *w = r->node->w;
    struct sim_heap *outside = sim_heap_enter(&w->heap);
    struct kl_kv_view store = {&r->live.kv, NULL};
    const struct kl_view view = kl_kv_view(&store);
    uint64_t *newest = &w->regions->newest[sim_group_at(w, r->group_id)];

    if (sim_watch_applied(r) > *newest) {
        *newest = sim_watch_applied(r);
        if (r->group_id == 0) {
            watch_metadata(w, &view);
        } else if (touches(batch, "AVSv") || *newest % PROBE_ONE_IN == 0) {
            watch_vaults(r, &view);
        }
        /* These records change with the topology, and when a vault is switched or activated. */
        if (touches(batch, r->group_id == 0 ? "Td" : "S")) {
            sim_faults_aim(w, r->node);
        }
    }
    (void)sim_heap_enter(outside);
}

/* ---- purges ---- */

/* A move also removes records: from its copy, and from the source after the switch. In both cases
 * the store has no visible record of the vault. */
bool sim_watch_is_purge(struct sim_replica *r, const struct kl_batch *batch, struct kl_bytes key)
{
    enum kl_batch_op op;
    struct kl_bytes other;
    struct kl_bytes value;

    for (size_t pos = 0; key.ptr[0] == 'v' && kl_batch_next(batch, &pos, &op, &other, &value);) {
        if (op == KL_BATCH_PUT && other.ptr[0] == 'S' && other.len == key.len &&
            memcmp(other.ptr + 1, key.ptr + 1, key.len - 1) == 0) {
            return false; /* A switch hides the vault's record. */
        }
    }
    for (unsigned v = 0; key.ptr[0] == 's' && v < r->node->w->plan.vaults; v++) {
        char name[SIM_VAULT_NAME_LEN];
        struct kl_key record;

        sim_vault_name(v, name);
        record = kl_key_vault(name);
        if (memcmp(key.ptr + 1, r->node->w->regions->vaults[v].id, KL_ID_LEN) == 0) {
            return sim_store_peek(&r->live, kl_key_bytes(&record)).len != 0;
        }
    }
    return key.ptr[0] == 'v';
}

/* ---- replicas ---- */

void sim_watch_bootstrap(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;
    uint64_t *by = &w->regions->bootstrapped_by[sim_group_at(w, r->group_id)];

    /* A node may repeat its own attempt after a crash, until it has led the group. */
    if ((*by != 0 && *by != r->node->id) || w->regions->newest[sim_group_at(w, r->group_id)] != 0) {
        sim_fail(w, "n%" PRIu64 " bootstraps g%u a second time", r->node->id, r->group_id);
    }
    w->stats.bootstraps += *by == 0;
    *by = r->node->id;
}

void sim_watch_shred(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;

    sim_say(w, "shreds its replica of g%u", r->group_id);
    w->stats.shreds++;
    if (!kl_topology_is_retired(&w->regions->topology, r->group_id) &&
        (sim_watch_seats(w, r->group_id).voters >> r->node->id & 1) != 0) {
        sim_fail(w, "n%" PRIu64 " shreds its replica of g%u, in which it votes", r->node->id,
                 r->group_id);
    }
}

/* ---- the end ---- */

bool sim_holds(const struct sim_node *n, unsigned g)
{
    const struct sim_regions *s = n->w->regions;

    if (n->w->plan.cuts) {
        return (sim_cuts_voters(n->w, g) >> n->id & 1) != 0;
    }
    return n->member &&
           (s == NULL || kl_topology_wants(&s->topology, n->replicas[g].group_id,
                                           s->region_of[n->id], sim_is_witness(n->w, n->id)));
}

/* Returns the nodes that should vote in a group. Nodes of a lost region stay until it is removed. */
static unsigned wanted_voters(struct sim_world *w, uint16_t group)
{
    const struct sim_regions *s = w->regions;
    unsigned wanted = 0;

    for (uint64_t id = 1; id <= w->plan.nodes; id++) {
        if (sim_node(w, id)->exists && id != s->lost_founder &&
            kl_topology_region(&s->topology, s->region_of[id]) != NULL &&
            kl_topology_wants(&s->topology, group, s->region_of[id], sim_is_witness(w, id))) {
            wanted |= 1u << id;
        }
    }
    return wanted;
}

bool sim_group_is_retired(const struct sim_world *w, uint16_t group)
{
    return w->regions != NULL && group != 0 && kl_topology_is_retired(&w->regions->topology, group);
}

bool sim_regions_settled(struct sim_world *w)
{
    struct sim_regions *s = w->regions;
    uint16_t groups[KL_GROUPS_MAX];
    const size_t groups_n = kl_topology_all_groups(&s->topology, groups);

    if (kl_topology_is_changing(&s->topology)) {
        (void)snprintf(s->pending, sizeof s->pending, "the topology is changing: %s", s->progress);
        return false;
    }
    for (size_t i = 0; i < groups_n; i++) {
        const struct sim_seats seats = sim_watch_seats(w, groups[i]);
        const unsigned wanted = wanted_voters(w, groups[i]);

        if (seats.voters != wanted || seats.members != wanted) {
            (void)snprintf(s->pending, sizeof s->pending,
                           "g%u has the members %#x and the voters %#x, but should have %#x",
                           groups[i], seats.members, seats.voters, wanted);
            return false;
        }
    }
    return true;
}

/* The result of looking through a group's store for records that should be gone. */
struct leftovers {
    struct sim_world *w;
    uint16_t group;
    char family;      /* The family of such a record, or 0. */
    int64_t versions; /* The version records that no object accounts for. */
};

static bool is_at_home(const struct leftovers *l, const uint8_t *vault_id)
{
    for (unsigned v = 0; v <= l->w->plan.vaults; v++) {
        const struct sim_vault *vault = &l->w->regions->vaults[v];

        if (vault->claimed && vault->group == l->group &&
            memcmp(vault->id, vault_id, KL_ID_LEN) == 0) {
            return true;
        }
    }
    return false;
}

static bool look_at(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct leftovers *l = arg;
    const char family = (char)key.ptr[0];

    if (family == 's') {
        Kluis__Store__ObjectRecord *object =
            kluis__store__object_record__unpack(&kl_pb_allocator, value.len, value.ptr);

        /* A version has two records, and the key and secret of a certificate have none. */
        l->versions -=
            key.ptr[1 + KL_ID_LEN] == sim_kind(l->w) ? 2 * (int64_t)object->version_count : 0;
        kl_pb_wipe_free(&object->base, &kl_pb_allocator);
    }
    l->versions += family == 'o' || family == 'w';
    if (strchr("JSx", family) != NULL ||
        (strchr("sty", family) != NULL && !is_at_home(l, key.ptr + 1)) ||
        (strchr("plj", family) != NULL && !is_at_home(l, key.ptr + 1 + 8))) {
        l->family = family;
    }
    return l->family == 0;
}

static bool is_clean(struct sim_replica *r)
{
    static const struct kl_bytes all = {NULL, 0};
    struct sim_regions *s = r->node->w->regions;
    struct leftovers l = {.w = r->node->w, .group = r->group_id};

    if (r->group_id == 0 ||
        (r->live.open && kl_kv_scan(&r->live.kv, NULL, all, all, look_at, &l) == KL_OK &&
         l.family == 0 && l.versions == 0)) {
        return true;
    }
    (void)snprintf(s->pending, sizeof s->pending,
                   "n%" PRIu64 " g%u keeps a record of the family '%c', or %" PRId64
                   " version records too many",
                   r->node->id, r->group_id, l.family == 0 ? '-' : l.family, l.versions);
    return false;
}

static bool replicas_are_right(struct sim_world *w)
{
    for (unsigned i = 0; i < SIM_NODES_MAX; i++) {
        for (unsigned g = 0; w->nodes[i].member && g < w->plan.groups; g++) {
            struct sim_replica *r = &w->nodes[i].replicas[g];
            const bool holds = sim_holds(r->node, g);

            if (holds != r->exists) {
                (void)snprintf(w->regions->pending, sizeof w->regions->pending,
                               "n%" PRIu64 " %s a replica of g%u", r->node->id,
                               holds ? "lacks" : "keeps", r->group_id);
                return false;
            }
            if (holds && !is_clean(r)) {
                return false;
            }
        }
    }
    return true;
}

static bool vaults_are_home(struct sim_world *w)
{
    struct sim_regions *s = w->regions;

    for (unsigned v = 0; v <= w->plan.vaults; v++) {
        const struct sim_vault *vault = &s->vaults[v];
        const unsigned home = vault->claimed ? 1u << sim_group_at(w, vault->group) : 0;

        if (vault->writers != home || (!vault->claimed && v < w->plan.vaults)) {
            (void)snprintf(s->pending, sizeof s->pending,
                           "vault %u is served at the positions %#x, but claimed at %#x", v,
                           vault->writers, home);
            return false;
        }
    }
    return true;
}

bool sim_regions_idle(struct sim_world *w)
{
    struct sim_regions *s = w->regions;

    if (s == NULL) {
        return true;
    }
    if (s->looked_us != 0 && w->now_us < s->looked_us + LOOK_US) {
        return s->pending[0] == '\0';
    }
    s->looked_us = w->now_us;
    s->pending[0] = '\0';
    if (s->moves_running != 0) {
        (void)snprintf(s->pending, sizeof s->pending, "%u moves are running", s->moves_running);
        return false;
    }
    if (!sim_regions_settled(w)) {
        return false;
    }
    if (s->script_at < s->script_n) {
        (void)snprintf(s->pending, sizeof s->pending, "the operator's step %u is refused: %s",
                       s->script_at + 1, s->refusal);
        return false;
    }
    return vaults_are_home(w) && replicas_are_right(w);
}
