/* Validates requests to move a vault, and chooses the vaults of an evacuation; see plan.h. */
#include "server/moves/plan.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/move/move.h"
#include "server/topology/record.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

/* An evacuation starts no move while this many are making progress, and none from a group that this
 * many are leaving. A group without a leader therefore does not hold up the others. */
enum { EVACUATING_MAX = 4 };

/* The records of the metadata group on which a decision depends. */
struct facts {
    const struct kl_view *view;
    struct kl_topology topology;
    Kluis__Store__MovesRecord *moves;
    bool rotating; /* The root key is being rotated. */
};

static void facts_free(struct facts *f)
{
    if (f != NULL) {
        kl_pb_wipe_free((ProtobufCMessage *)f->moves, &kl_pb_allocator);
        kl_free(f);
    }
}

/* Reads the facts into *out, which the caller frees even after a failure. Returns KL_NOT_FOUND if
 * the topology is not stored yet. */
static enum kl_status facts_read(const struct kl_view *view, struct facts **out)
{
    Kluis__Store__KeyringRecord *keyring = NULL;
    struct facts *f = *out = kl_calloc(1, sizeof *f);
    enum kl_status st = f == NULL ? KL_NO_MEMORY : kl_topology_read(view, &f->topology);

    st = st == KL_OK ? kl_core_moves(view, &f->moves) : st;
    if (st != KL_OK) {
        return st;
    }
    f->view = view;
    st = kl_core_keyring(view, NULL, &keyring);
    f->rotating = st == KL_OK && keyring->n_roots > 1;
    kl_pb_wipe_free((ProtobufCMessage *)keyring, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_OK : st;
}

void kl_move_command_init(struct kl_move_command *c, Kluis__Store__MoveUpdate__Action action,
                          uint64_t epoch)
{
    *c = (struct kl_move_command){.command = KLUIS__LOG__COMMAND__INIT,
                                  .update = KLUIS__STORE__MOVE_UPDATE__INIT,
                                  .move = KLUIS__STORE__MOVE_RECORD__INIT};
    c->command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_UPDATE;
    c->command.move_update = &c->update;
    c->update.action = action;
    c->update.move = &c->move;
    c->move.epoch = epoch;
}

__attribute__((format(printf, 4, 5))) static enum kl_status
refuse(struct kl_move_command *c, enum kl_status status, const char *field, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(c->why, sizeof c->why, format, args);
    va_end(args);
    c->field = field;
    return status;
}

/* Makes *c the move of a claimed vault to a group. Both groups must be in the topology. */
static enum kl_status describe(const struct kl_topology *t, const Kluis__Store__ClaimRecord *claim,
                               uint16_t target, struct kl_move_command *c)
{
    if (claim->vault_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    (void)snprintf(c->vault, sizeof c->vault, "%s", claim->name);
    (void)snprintf(c->from, sizeof c->from, "%s",
                   kl_topology_home_of(t, (uint16_t)claim->group)->name);
    (void)snprintf(c->to, sizeof c->to, "%s", kl_topology_home_of(t, target)->name);
    memcpy(c->claim_id, claim->vault_id.data, KL_ID_LEN);
    c->move.vault = c->vault;
    c->move.claim_id = (ProtobufCBinaryData){KL_ID_LEN, c->claim_id};
    c->move.from_group = claim->group;
    c->move.to_group = target;
    c->move.from_location = c->from;
    c->move.to_location = c->to;
    return KL_OK;
}

/* ---- a move that an operator asks for ---- */

static bool count_claim(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    uint32_t *vaults = arg;

    vaults[claim->group % KL_GROUPS_MAX]++;
    return true;
}

/* Finds the region's active group with the fewest vaults, including those on their way to it. Sets
 * *out to 0 if the region has no active group. */
static enum kl_status emptiest_group(const struct facts *f, const struct kl_region *region,
                                     uint16_t *out)
{
    const struct kl_topology *t = &f->topology;
    uint32_t vaults[KL_GROUPS_MAX] = {0};
    enum kl_status st = kl_core_claims_after(f->view, "", count_claim, vaults);

    for (size_t i = 0; i < f->moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *move = f->moves->moves[i];

        vaults[move->to_group % KL_GROUPS_MAX] += move->phase == KL_MOVE_IS(COPYING);
    }
    *out = 0;
    for (size_t i = 0; i < t->groups_n; i++) {
        const struct kl_shard *g = &t->groups[i];

        if (&t->regions[g->region] == region && g->state == KL_SHARD_ACTIVE &&
            (*out == 0 || vaults[g->id] < vaults[*out])) {
            *out = g->id;
        }
    }
    return st;
}

/* Finds the region that the request names, directly or through its group. */
static enum kl_status find_region(const struct kl_topology *t, const struct kl_move_wish *wish,
                                  struct kl_move_command *c, const struct kl_region **out)
{
    const struct kl_shard *shard =
        wish->group < KL_GROUPS_MAX ? kl_topology_shard(t, (uint16_t)wish->group) : NULL;
    const char *limit = NULL;

    if (wish->location[0] != '\0' || wish->group == 0) {
        if (kl_location_check(wish->location, &limit) != KL_OK) {
            return refuse(c, KL_INVALID_ARGUMENT, "location", "%s", limit);
        }
        *out = kl_topology_region(t, wish->location);
        if (*out == NULL) {
            return refuse(c, KL_NOT_FOUND, "location",
                          "the cluster has no region %s; run kluis region list", wish->location);
        }
    } else if (shard != NULL) {
        *out = &t->regions[shard->region];
    }
    if (wish->group != 0 && shard == NULL) {
        return refuse(c, KL_NOT_FOUND, "group",
                      "the cluster has no vault group %u; run kluis region list", wish->group);
    }
    if (shard != NULL && &t->regions[shard->region] != *out) {
        return refuse(c, KL_INVALID_ARGUMENT, "group", "group %u belongs to region %s, not to %s",
                      wish->group, t->regions[shard->region].name, wish->location);
    }
    return KL_OK;
}

static enum kl_status choose_target(const struct facts *f, const struct kl_move_wish *wish,
                                    const Kluis__Store__ClaimRecord *claim,
                                    struct kl_move_command *c)
{
    const struct kl_topology *t = &f->topology;
    const struct kl_region *from = kl_topology_home_of(t, (uint16_t)claim->group);
    const struct kl_region *to = NULL;
    uint16_t target = (uint16_t)wish->group;
    enum kl_status st = find_region(t, wish, c, &to);

    if (st != KL_OK || from == NULL || to == NULL) {
        return st == KL_OK ? KL_CORRUPT : st;
    }
    if (strcmp(from->geography, to->geography) != 0) {
        return refuse(c, KL_NOT_ALLOWED, "location",
                      "a vault cannot leave its geography %s, and region %s is in %s",
                      from->geography, to->name, to->geography);
    }
    if (target == claim->group || (target == 0 && from == to)) {
        return refuse(c, KL_INVALID_ARGUMENT, target == 0 ? "location" : "group",
                      "the vault is already in group %u of region %s; name another region or group",
                      claim->group, from->name);
    }
    if (to->evacuating || to->removing) {
        return refuse(c, KL_NOT_ALLOWED, "location", "region %s is being %s and takes no vaults",
                      to->name, to->removing ? "removed" : "evacuated");
    }
    st = target == 0 ? emptiest_group(f, to, &target) : KL_OK;
    if (st == KL_OK && target == 0) {
        return refuse(c, KL_NOT_ALLOWED, "location",
                      "region %s has no nodes that serve vaults yet; run kluis cluster add-node, "
                      "and wait until kluis region show lists an active group",
                      to->name);
    }
    if (st == KL_OK && !kl_topology_is_active(t, target)) {
        return refuse(c, KL_NOT_ALLOWED, "group",
                      "group %u is not active and takes no vaults; run kluis region show",
                      wish->group);
    }
    return st == KL_OK ? describe(t, claim, target, c) : st;
}

static enum kl_status check_moment(const struct facts *f, const Kluis__Store__ClaimRecord *claim,
                                   struct kl_move_command *c)
{
    const Kluis__Store__MoveRecord *running = kl_moves_obstacle(f->moves, claim->name);

    if (claim->state != KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED) {
        return refuse(c, KL_NOT_ALLOWED, "vault",
                      "the vault's creation has not finished; try again in two minutes");
    }
    if (running != NULL) {
        return refuse(c, KL_NOT_ALLOWED, "vault",
                      "the vault is already being moved to group %u of region %s; wait for that "
                      "move or cancel it",
                      running->to_group, running->to_location);
    }
    if (f->rotating) {
        return refuse(c, KL_NOT_ALLOWED, "vault",
                      "a root key rotation is in progress; move the vault when it has finished");
    }
    if (kl_moves_running(f->moves) >= KL_MOVES_RUNNING_MAX) {
        return refuse(c, KL_NOT_ALLOWED, "vault",
                      "limit of %d running moves reached; wait until one has finished",
                      KL_MOVES_RUNNING_MAX);
    }
    return KL_OK;
}

enum kl_status kl_move_plan_start(const struct kl_view *metadata, const struct kl_move_wish *wish,
                                  struct kl_move_command *c)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    struct facts *f = NULL;
    enum kl_status st = facts_read(metadata, &f);

    kl_move_command_init(c, KLUIS__STORE__MOVE_UPDATE__ACTION__START, 0);
    if (st == KL_NOT_FOUND) {
        /* The regions are stored a moment after the first start, and clients retry this status. */
        st = refuse(c, KL_UNAVAILABLE, "vault",
                    "the cluster has not stored its regions yet; if this persists, read the log of "
                    "the metadata group's leader");
    } else if (st == KL_OK) {
        st = kl_core_claim(metadata, NULL, wish->vault, &claim);
        if (st == KL_NOT_FOUND || st == KL_VAULT_NOT_FOUND) {
            st = refuse(c, KL_VAULT_NOT_FOUND, "vault", "no vault has this name");
        }
    }
    if (claim != NULL) {
        st = check_moment(f, claim, c);
        st = st == KL_OK ? choose_target(f, wish, claim, c) : st;
    }
    kl_pb_wipe_free((ProtobufCMessage *)claim, &kl_pb_allocator);
    facts_free(f);
    return st;
}

/* ---- evacuation ---- */

struct search {
    const struct facts *facts;
    uint64_t retry_before_ms;
    struct kl_move_command *c;
    enum kl_status st;
    uint8_t leaving[KL_GROUPS_MAX]; /* The number of vaults that are being copied from a group. */
};

static bool consider(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct search *s = arg;
    const struct kl_topology *t = &s->facts->topology;
    const struct kl_region *home = kl_topology_home_of(t, (uint16_t)claim->group);
    const Kluis__Store__MoveRecord *last;
    uint16_t target;

    if (home == NULL || !home->evacuating || claim->vault_id.len != KL_ID_LEN ||
        claim->state != KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED ||
        s->leaving[claim->group % KL_GROUPS_MAX] >= EVACUATING_MAX ||
        kl_moves_obstacle(s->facts->moves, claim->name) != NULL) {
        return true;
    }
    target = kl_topology_choose_group(t, home->evacuate_to, claim->vault_id.data);
    last = kl_moves_find(s->facts->moves, kl_bytes_of(claim->vault_id.data, KL_ID_LEN));
    if (target == 0 || (last != NULL && last->phase != KL_MOVE_IS(DONE) &&
                        (kl_move_has_ended(last) ? last->ended_ms > s->retry_before_ms
                                                 : last->to_group == target))) {
        return true;
    }
    s->st = describe(t, claim, target, s->c);
    return false;
}

/* Returns KL_OK if a region is being evacuated and another move may start. */
static enum kl_status may_evacuate(const struct facts *f, uint8_t leaving[KL_GROUPS_MAX])
{
    size_t copying = 0;
    bool wanted = false;

    for (size_t i = 0; i < f->topology.regions_n; i++) {
        wanted = wanted || f->topology.regions[i].evacuating;
    }
    for (size_t i = 0; i < f->moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *move = f->moves->moves[i];

        if (move->phase == KL_MOVE_IS(COPYING)) {
            leaving[move->from_group % KL_GROUPS_MAX]++;
            copying += move->detail[0] == '\0';
        }
    }
    return wanted && !f->rotating && copying < EVACUATING_MAX &&
                   kl_moves_running(f->moves) < KL_MOVES_RUNNING_MAX
               ? KL_OK
               : KL_EXHAUSTED;
}

/* Returns true if recent failures fill the list of ended moves. Older failures have then been
 * forgotten, and a new pass over the vaults would repeat those moves without a delay. */
static bool is_full_of_failures(const Kluis__Store__MovesRecord *moves, uint64_t retry_before_ms)
{
    size_t failures = 0;

    for (size_t i = 0; i < moves->n_moves; i++) {
        failures += moves->moves[i]->phase == KL_MOVE_IS(FAILED) &&
                    moves->moves[i]->ended_ms > retry_before_ms;
    }
    return failures >= KL_MOVES_ENDED_MAX;
}

enum kl_status kl_move_plan_evacuation(const struct kl_view *metadata, const char *after,
                                       uint64_t retry_before_ms, struct kl_move_command *c)
{
    struct facts *f = NULL;
    enum kl_status st = facts_read(metadata, &f);
    struct search s = {f, retry_before_ms, c, KL_NOT_FOUND, {0}};

    kl_move_command_init(c, KLUIS__STORE__MOVE_UPDATE__ACTION__START, 0);
    st = st == KL_OK ? may_evacuate(f, s.leaving) : st == KL_NOT_FOUND ? KL_EXHAUSTED : st;
    if (st == KL_OK && after[0] == '\0' && is_full_of_failures(f->moves, retry_before_ms)) {
        st = KL_EXHAUSTED;
    }
    st = st == KL_OK ? kl_core_claims_after(metadata, after, consider, &s) : st;
    facts_free(f);
    return st == KL_OK ? s.st : st;
}

const char *kl_move_failure_text(const char *failure)
{
    static const char *const texts[][2] = {
        {KL_MOVE_FAILED_MISSING, "the vault was purged"},
        {KL_MOVE_FAILED_RESTORE,
         "a restore into the vault is in progress; move the vault when it has finished"},
        {KL_MOVE_FAILED_ROTATION,
         "a key rotation is in progress; move the vault when it has finished"},
        {KL_MOVE_FAILED_JOURNAL, "the vault changed faster than the target could copy it; move it "
                                 "when it receives fewer writes"},
        {KL_MOVE_FAILED_FENCED, "a group has a fenced copy of a vault with this name; run kluis "
                                "vault list-copies, and resolve the copy first"},
        {KL_MOVE_FAILED_NAME, "the target group already holds a vault of this name"},
        {KL_MOVE_FAILED_DIGEST, "the copy differed from the vault and was discarded; the vault is "
                                "unchanged; check kluis cluster status and try again"},
    };

    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++) {
        if (strcmp(texts[i][0], failure) == 0) {
            return texts[i][1];
        }
    }
    return "a group refused the move for a reason that this release does not know";
}
