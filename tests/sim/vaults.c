/*
 * Creates the vaults of a run with changing regions, and asks for moves and cancellations at random.
 * One more vault, the spare, is deleted, recovered, purged and created again, so that these steps
 * race with moves and with the retirement of groups.
 */
#include "tests/sim/clients.h"

#include "common/alloc.h"
#include "server/core/move/move.h"
#include "server/core/moves.h"

#include <stdio.h>
#include <string.h>

enum { SPARE_CREATE_1000 = 200, SPARE_DELETE_1000 = 80, SPARE_RECOVER_1000 = 30 };

void sim_vault_name(unsigned vault, char out[SIM_VAULT_NAME_LEN])
{
    if (vault == 0) {
        (void)snprintf(out, SIM_VAULT_NAME_LEN, "%s", SIM_VAULT);
    } else {
        (void)snprintf(out, SIM_VAULT_NAME_LEN, "%s-%u", SIM_VAULT, vault % SIM_VAULTS_MAX);
    }
}

/* ---- in the metadata group ---- */

static void claim(struct sim_replica *r, const struct kl_topology *t, char *name)
{
    struct sim_world *w = r->node->w;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultClaim op = KLUIS__LOG__VAULT_CLAIM__INIT;
    const char *regions[KL_REGIONS_MAX];
    const size_t regions_n = kl_topology_open_regions(t, regions);
    uint8_t id[KL_ID_LEN];

    if (regions_n == 0) {
        return;
    }
    kl_put_be64(id, sim_random(&w->rng) | 1);
    kl_put_be64(id + 8, sim_random(&w->rng));
    op.vault = sim_vault_create(name, id)->vault_create->vault;
    op.group = kl_topology_choose_group(t, regions[sim_below(&w->rng, regions_n)], id);
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CLAIM;
    command.vault_claim = &op;
    sim_propose(r, &command);
}

static void confirm(struct sim_replica *r, const Kluis__Store__ClaimRecord *claimed)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultConfirm op = KLUIS__LOG__VAULT_CONFIRM__INIT;

    op.name = claimed->name;
    op.vault_id = claimed->vault_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CONFIRM;
    command.vault_confirm = &op;
    sim_propose(r, &command);
}

static void update_move(struct sim_replica *r, Kluis__Store__MoveUpdate__Action action,
                        Kluis__Store__MoveRecord *move)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Store__MoveUpdate op = KLUIS__STORE__MOVE_UPDATE__INIT;

    op.action = action;
    op.move = move;
    command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_UPDATE;
    command.move_update = &op;
    sim_propose(r, &command);
}

/* Asks for a move to any group. The state machine must refuse the moves that are not allowed. */
static void start_move(struct sim_replica *r, const struct kl_topology *t,
                       const Kluis__Store__ClaimRecord *claimed)
{
    struct sim_world *w = r->node->w;
    const uint16_t to = t->groups[sim_below(&w->rng, t->groups_n)].id;
    struct kl_region from_region = *kl_topology_home_of(t, (uint16_t)claimed->group);
    struct kl_region to_region = *kl_topology_home_of(t, to);
    Kluis__Store__MoveRecord move = KLUIS__STORE__MOVE_RECORD__INIT;

    if (to == claimed->group) {
        return;
    }
    sim_say(w, "asks to move %s from g%u to g%u", claimed->name, claimed->group, to);
    move.vault = claimed->name;
    move.claim_id = claimed->vault_id;
    move.from_group = claimed->group;
    move.to_group = to;
    move.from_location = from_region.name;
    move.to_location = to_region.name;
    update_move(r, KLUIS__STORE__MOVE_UPDATE__ACTION__START, &move);
}

static void cancel_move(struct sim_replica *r, const struct kl_view *view,
                        const Kluis__Store__ClaimRecord *claimed)
{
    Kluis__Store__MovesRecord *moves = NULL;
    Kluis__Store__MoveRecord *move;

    if (kl_core_moves(view, &moves) != KL_OK) {
        return;
    }
    move = kl_moves_find(moves, kl_bytes_of(claimed->vault_id.data, KL_ID_LEN));
    if (move != NULL && !kl_move_has_ended(move)) {
        sim_say(r->node->w, "asks to cancel the move of %s", claimed->name);
        update_move(r, KLUIS__STORE__MOVE_UPDATE__ACTION__CANCEL, move);
    }
    kl_pb_wipe_free(&moves->base, &kl_pb_allocator);
}

/* Returns true if the vault exists and its claim is confirmed. */
static bool step_claim(struct sim_replica *r, const struct kl_view *view,
                       const struct kl_topology *t, unsigned v)
{
    struct sim_world *w = r->node->w;
    const struct sim_regions *s = w->regions;
    const bool busy = w->troubled && sim_clients_ready(w);
    Kluis__Store__ClaimRecord *claimed = NULL;
    char name[SIM_VAULT_NAME_LEN];
    bool confirmed;

    sim_vault_name(v, name);
    if (kl_core_claim(view, NULL, name, &claimed) != KL_OK) {
        if (v < w->plan.vaults ? !sim_clients_ready(w)
                               : busy && sim_chance(&w->rng, SPARE_CREATE_1000)) {
            claim(r, t, name);
        }
        return false;
    }
    confirmed = claimed->state == KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED;
    if (!confirmed && s->vaults[v].writers != 0) {
        confirm(r, claimed);
    } else if (busy && sim_chance(&w->rng, s->move_1000)) {
        start_move(r, t, claimed);
    } else if (busy && sim_chance(&w->rng, s->cancel_1000)) {
        cancel_move(r, view, claimed);
    }
    kl_pb_wipe_free(&claimed->base, &kl_pb_allocator);
    return confirmed;
}

/* ---- in the vault groups ---- */

/* Creates a claimed vault. As in PlaceVault, the request id follows from the vault's id. */
static void create(struct sim_replica *r, unsigned v)
{
    struct sim_vault *vault = &r->node->w->regions->vaults[v];
    char name[SIM_VAULT_NAME_LEN];
    Kluis__Log__Command *command;

    sim_vault_name(v, name);
    command = sim_vault_create(name, vault->id);
    command->request_id = (ProtobufCBinaryData){KL_ID_LEN, vault->id};
    sim_propose(r, command);
}

static void delete_or_recover(struct sim_replica *r, unsigned v)
{
    struct sim_world *w = r->node->w;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultDelete delete = KLUIS__LOG__VAULT_DELETE__INIT;
    Kluis__Log__VaultRecover recover = KLUIS__LOG__VAULT_RECOVER__INIT;
    char name[SIM_VAULT_NAME_LEN];

    sim_vault_name(v, name);
    delete.name = recover.name = name;
    if (sim_chance(&w->rng, SPARE_DELETE_1000)) {
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_DELETE;
        command.vault_delete = &delete;
        sim_propose(r, &command);
    } else if (sim_chance(&w->rng, SPARE_RECOVER_1000)) {
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RECOVER;
        command.vault_recover = &recover;
        sim_propose(r, &command);
    }
}

void sim_vaults_step(struct sim_replica *r, const struct kl_view *view, const struct kl_topology *t)
{
    struct sim_world *w = r->node->w;
    bool all = r->group_id == 0;

    for (unsigned v = 0; v <= w->plan.vaults; v++) {
        const struct sim_vault *vault = &w->regions->vaults[v];

        if (r->group_id == 0) {
            all = (step_claim(r, view, t, v) || v == w->plan.vaults) && all;
        } else if (vault->claimed && vault->group == r->group_id && vault->pending) {
            create(r, v);
        } else if (vault->claimed && v == w->plan.vaults && w->troubled) {
            delete_or_recover(r, v);
        }
    }
    if (all && !sim_clients_ready(w)) {
        sim_clients_begin(w);
    }
}

/* ---- finding a vault ---- */

uint16_t sim_vault_route(struct sim_replica *r, unsigned vault)
{
    Kluis__Log__MoveState *state = NULL;
    char name[SIM_VAULT_NAME_LEN];
    struct kl_read read;
    uint16_t group = 0;

    sim_vault_name(vault, name);
    if (!sim_replica_serves(r) || kl_group_read_local(r->group, &read) != KL_OK) {
        return 0;
    }
    if (kl_move_state(&read.view, name, &state) == KL_OK && kl_move_is_elsewhere(state)) {
        group = (uint16_t)state->peer;
    }
    kl_pb_wipe_free((ProtobufCMessage *)state, &kl_pb_allocator);
    kl_group_read_local_end(r->group, &read);
    return group;
}
