/*
 * Decides which copy of a vault is the real one, and what must be corrected; see copies.h. The
 * result depends on the groups that went back in time:
 *
 * - The source of a move. The target serves the vault, and the source's copy is fenced.
 * - The target of a move. The vault is not served. The target's copy is fenced as complete or
 *   partial, or is listed as missing. The source's copy is fenced too, if it still exists.
 * - A group that has since purged the vault. Its copy is fenced, because no claim names it.
 * - The metadata group. It learns the vault's group again, even if it has lost the vault's
 *   creation. If that vault took the name of a purged one, the old role assignments are removed.
 * - The metadata group, and the group of a purged vault whose name now belongs to a later vault.
 *   The purged vault is fenced and loses its role assignments, and the later one gets the name.
 * - The metadata group, to a time before the vault's creation, and the vault's group. The copy is
 *   fenced, because no group can tell whether the vault was purged.
 */
#include "server/moves/copies.h"

#include "server/core/move/move.h"

#include <string.h>

#define KIND(name) (1u << KL_COPY_##name)

enum {
    SERVED = KIND(SERVED) | KIND(LEAVING),
    STAGING = KIND(STAGED) | KIND(PARTIAL),
    COPIES = SERVED | STAGING | KIND(SWITCHED), /* The copies that are not fenced. */
    CLAIMS = KIND(CLAIM) | KIND(PENDING),
    MOVES = KIND(MOVING) | KIND(CLEANING),
};

/* The facts about one name. `claim` and `move` point into them, or are NULL. */
struct dossier {
    const struct kl_copies_groups *groups;
    const struct kl_copy *facts, *end;
    const struct kl_copy *claim, *move;
    struct kl_copy_repair *out;
};

static bool is(const struct kl_copy *fact, unsigned kinds)
{
    return (kinds >> fact->kind & 1u) != 0;
}

static bool same_vault(const struct kl_copy *a, const struct kl_copy *b)
{
    return memcmp(a->claim_id, b->claim_id, KL_ID_LEN) == 0;
}

/* Returns the group's first fact of one of these kinds, or NULL. */
static const struct kl_copy *find(const struct dossier *d, uint16_t group, unsigned kinds)
{
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->group == group && is(f, kinds)) {
            return f;
        }
    }
    return NULL;
}

/* Returns the fact that shows where the vault of `start` was last. `start` wins a tie. */
static const struct kl_copy *latest(const struct dossier *d, const struct kl_copy *start)
{
    const struct kl_copy *best = start;

    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        best = same_vault(f, start) && f->rank > best->rank ? f : best;
    }
    return best;
}

/* ---- the commands ---- */

static void begin(const struct dossier *d, uint16_t group, const struct kl_copy *subject,
                  const char *what)
{
    *d->out = (struct kl_copy_repair){.group = group,
                                      .what = what,
                                      .command = KLUIS__LOG__COMMAND__INIT,
                                      .copy_step = KLUIS__LOG__COPY_STEP__INIT,
                                      .move_step = KLUIS__LOG__MOVE_STEP__INIT,
                                      .claim_repair = KLUIS__STORE__CLAIM_REPAIR__INIT,
                                      .subject = *subject};
}

static Kluis__Store__ClaimRepair *repair_claim(const struct dossier *d,
                                               const struct kl_copy *subject, const char *what)
{
    struct kl_copy_repair *r = d->out;

    begin(d, 0, subject, what);
    r->command.op_case = KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR;
    r->command.claim_repair = &r->claim_repair;
    r->claim_repair.vault = r->subject.vault;
    r->claim_repair.claim_id = (ProtobufCBinaryData){KL_ID_LEN, r->subject.claim_id};
    return &r->claim_repair;
}

static void point_claim(const struct dossier *d, const struct kl_copy *subject,
                        const struct kl_copy *owner)
{
    Kluis__Store__ClaimRepair *op =
        repair_claim(d, subject, "corrected the group of a vault in the metadata group");

    op->seen_group = d->claim == NULL ? 0 : d->claim->owner;
    op->seen_epoch = d->claim == NULL ? 0 : d->claim->epoch;
    op->group = owner->owner;
    op->epoch = owner->rank == 0 ? 0 : (owner->rank - 1) / 2;
}

static void release_claim(const struct dossier *d)
{
    struct kl_copy_repair *r = d->out;

    begin(d, 0, d->claim, "freed the name of a vault whose purge the metadata group had lost");
    r->releases = true;
}

static void step_move(const struct dossier *d, const struct kl_copy *state,
                      Kluis__Log__MoveStep__Action action)
{
    struct kl_copy_repair *r = d->out;

    begin(d, state->group, state, NULL);
    r->command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
    r->command.move_step = &r->move_step;
    r->move_step.action = action;
    r->move_step.vault = r->subject.vault;
    r->move_step.epoch = state->epoch;
}

/* Fences the group's copy or, if it has none, records that the vault is missing. Garbage of an
 * earlier move is removed first, because a recovered group's scheduler does not run yet. */
static void fence(const struct dossier *d, uint16_t group, const struct kl_copy *subject)
{
    const bool missing = !is(subject, COPIES);
    struct kl_copy_repair *r = d->out;
    uint64_t epoch = 0;

    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->group == group && f->sweeping) {
            step_move(d, f, KL_MOVE_ACTION(SWEEP));
            return;
        }
        epoch = f->group == group && f->epoch > epoch ? f->epoch : epoch;
    }
    begin(d, group, subject,
          missing ? "a vault is missing from the group that it had moved to"
                  : "fenced a copy of a vault that disagrees with the other groups");
    r->command.op_case = KLUIS__LOG__COMMAND__OP_COPY_STEP;
    r->command.copy_step = &r->copy_step;
    r->copy_step.action =
        missing ? KLUIS__LOG__COPY_STEP__ACTION__MISSING : KLUIS__LOG__COPY_STEP__ACTION__FENCE;
    r->copy_step.vault = r->subject.vault;
    r->copy_step.claim_id = (ProtobufCBinaryData){KL_ID_LEN, r->subject.claim_id};
    r->copy_step.epoch = epoch;
}

/* ---- the rules ---- */

/* Returns true if the driver can finish the running move as if nothing had happened. */
static bool can_finish(const struct dossier *d)
{
    const struct kl_copy *move = d->move;
    const struct kl_copy *staged = find(d, move->owner, KIND(STAGED));
    const struct kl_copy *switched = NULL;
    bool active = false;

    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (f->group == 0 || f->kind == KL_COPY_FENCED) {
            continue;
        }
        if (f->epoch > move->epoch) {
            return false;
        }
        if (f->rank == 2 * move->epoch + 1) {
            switched = f->group == move->source ? f : switched;
            active = active || f->group == move->owner;
        }
    }
    if (!d->groups->recovered[move->source] && !d->groups->recovered[move->owner]) {
        return true;
    }
    return switched != NULL &&
           (active ||
            (move->kind == KL_COPY_MOVING && switched->kind == KL_COPY_SWITCHED && staged != NULL &&
             staged->epoch == move->epoch && staged->journal == switched->journal));
}

/* Returns true if a running move or the creation of the vault takes care of the copy. */
static bool is_tended(const struct dossier *d, const struct kl_copy *copy)
{
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        const bool target = copy->group == f->owner;

        if (same_vault(f, copy) && ((is(f, MOVES) && (target || copy->group == f->source)) ||
                                    (f->kind == KL_COPY_PENDING && target) ||
                                    (f->kind == KL_COPY_DISCARDING && target && is(copy, STAGING) &&
                                     copy->epoch == f->epoch))) {
            return true;
        }
    }
    return false;
}

/* Returns the first fact of one of these kinds about the claimed vault, or NULL. */
static const struct kl_copy *find_claimed(const struct dossier *d, unsigned kinds)
{
    for (const struct kl_copy *f = d->facts; f != d->end; f++) {
        if (same_vault(f, d->claim) && is(f, kinds)) {
            return f;
        }
    }
    return NULL;
}

/* Returns true if the recovered metadata group has lost the purge of the claimed vault and the
 * creation of the vault in `copy`, which took its name. If the claimed vault is back too, only the
 * later creation proves that. */
static bool claim_is_outdated(const struct dossier *d, const struct kl_copy *copy)
{
    if (!d->groups->recovered[0] || d->claim == NULL || d->claim->kind != KL_COPY_CLAIM ||
        d->move != NULL || !is(copy, SERVED) || same_vault(copy, d->claim)) {
        return false;
    }
    return find_claimed(d, COPIES | KIND(FENCED)) == NULL ||
           (d->claim->created_ms != 0 && copy->created_ms > d->claim->created_ms);
}

/* Judges one copy. `owner` shows where the claimed vault belongs, and is NULL without a claim. */
static bool judge_copy(const struct dossier *d, const struct kl_copy *copy,
                       const struct kl_copy *owner)
{
    const bool served = is(copy, SERVED);

    if (served && owner != NULL && same_vault(copy, owner) && copy->group == owner->owner) {
        if (copy->kind == KL_COPY_LEAVING) {
            step_move(d, copy, KL_MOVE_ACTION(CANCEL)); /* No driver knows of this move. */
        }
        return copy->kind == KL_COPY_LEAVING;
    }
    if (claim_is_outdated(d, copy)) {
        const struct kl_copy *revived = find_claimed(d, COPIES);

        if (revived != NULL) {
            fence(d, revived->group, revived);
        } else {
            release_claim(d);
        }
    } else if (served && d->claim == NULL && d->move == NULL && d->groups->recovered[0] &&
               !d->groups->recovered[copy->group] && latest(d, copy)->owner == copy->group) {
        /* A group that has lost nothing proves that the vault was not purged, so it is the metadata
         * group that has lost the vault's creation. */
        point_claim(d, copy, latest(d, copy));
    } else {
        fence(d, copy->group, copy);
    }
    return true;
}

/* Records that a vault which has moved exists nowhere, so that calls stop waiting for it. */
static bool judge_absence(const struct dossier *d, const struct kl_copy *owner)
{
    const uint16_t home = d->claim->owner;

    if (owner->rank <= 1 || !d->groups->active[home] ||
        (!d->groups->recovered[home] && d->groups->active[owner->owner]) ||
        find(d, home, COPIES | KIND(FENCED) | KIND(PURGED)) != NULL) {
        return false;
    }
    fence(d, home, d->claim);
    return true;
}

bool kl_copies_judge(const struct kl_copies_groups *groups, const struct kl_copy *facts, size_t n,
                     struct kl_copy_repair *out)
{
    struct dossier d = {.groups = groups, .facts = facts, .end = facts + n, .out = out};
    const struct kl_copy *owner;

    d.claim = find(&d, 0, CLAIMS);
    d.move = find(&d, 0, MOVES);
    if (d.move != NULL && !can_finish(&d)) {
        repair_claim(&d, d.move, "ended a move that the recovery has interrupted")->ends_move =
            d.move->epoch;
        return true;
    }
    owner = d.claim == NULL ? NULL : latest(&d, d.claim);
    /* An odd rank above the claim's is a switch that the metadata group has lost. */
    if (d.move == NULL && owner != d.claim && groups->active[owner->owner] &&
        (owner->owner != d.claim->owner || owner->rank % 2 == 1)) {
        point_claim(&d, d.claim, owner);
        return true;
    }
    for (const struct kl_copy *f = facts; f != d.end; f++) {
        if (is(f, COPIES) && !is_tended(&d, f) && judge_copy(&d, f, owner)) {
            return true;
        }
    }
    return d.move == NULL && d.claim != NULL && judge_absence(&d, owner);
}
