/*
 * Hides vault moves from clients. A call that finds its vault frozen, or between two groups, is
 * held and then started again from the lookup of its group. The client sees a slow call, or an
 * ordinary redirect to the leader of the new group.
 * Only the vault's claim says where it is. The claim changes after the target has activated the
 * vault, so a call is never sent to a group that cannot serve it yet.
 * Starting a call again is safe for the same reason as a client's retry: the refusals of a move are
 * not stored under the request id, and the stored results move with the vault.
 */
#include "server/rpc/call.h"

#include "server/core/move/move.h"

enum {
    /* A call is held for longer than the longest freeze, and then gets an error that it may retry. */
    HOLD_MAX_MS = KL_MOVE_FREEZE_MAX_MS + 3000,
    /* A stale read gives up sooner, because another replica may be able to serve it. */
    HOLD_STALE_MAX_MS = 2000,
    /* The error is sent this long before the deadline, so that the client learns the cause. */
    HOLD_MARGIN_MS = 5 * KL_SWEEP_MS,
};

enum verdict {
    UNRELATED, /* No move explains the status, which is therefore the answer. */
    AGAIN,     /* The call can start again. */
    WAIT,      /* The call would get the same status now. */
};

/* What this node's replicas say about the call's vault. Each record may be NULL. */
struct whereabouts {
    Kluis__Store__ClaimRecord *claim;
    Kluis__Log__MoveState *move; /* The vault's newest move in the call's group. */
    bool present;                /* The call's group has a live or deleted vault of that name. */
};

static void read_whereabouts(const struct kl_work *w, struct whereabouts *out)
{
    const struct kl_node_view *node = w->d->o.node;
    struct kl_group *metadata = node->group(node->ctx, 0);
    Kluis__Store__VaultRecord *vault = NULL;
    const char *name = kl_work_vault_name(w);
    struct kl_read read;

    if (metadata != NULL && kl_group_read_local(metadata, &read) == KL_OK) {
        if (kl_core_claim(&read.view, NULL, name, &out->claim) != KL_OK) {
            out->claim = NULL;
        }
        kl_group_read_local_end(metadata, &read);
    }
    if (w->call.group != NULL && kl_group_read_local(w->call.group, &read) == KL_OK) {
        if (kl_move_state(&read.view, name, &out->move) != KL_OK) {
            out->move = NULL;
        }
        out->present = kl_core_vault(&read.view, NULL, name, KL_WANT_ANY, &vault) == KL_OK;
        kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
        kl_group_read_local_end(w->call.group, &read);
    }
}

static bool was_refused_by_move(const struct kl_work *w, enum kl_status status)
{
    return status == KL_UNAVAILABLE && (strcmp(w->call.field, KL_MOVE_FIELD_FROZEN) == 0 ||
                                        strcmp(w->call.field, KL_MOVE_FIELD_MOVED) == 0);
}

/* The error is one that clients retry, because this node's copy of the claim may be outdated. */
static enum verdict refuse_fenced(struct kl_work *w, enum kl_status *status)
{
    *status = kl_call_field(&w->call, KL_UNAVAILABLE, w->call.route->key_field,
                            "the vault is fenced, because a recovery has lost a part of its move; "
                            "an operator must run kluis vault list-copies and resolve it");
    return UNRELATED;
}

static enum verdict decide(struct kl_work *w, const struct whereabouts *at, enum kl_status *status)
{
    const Kluis__Store__ClaimRecord *claim = at->claim;
    const Kluis__Log__MoveState *move = at->move;
    const bool refused = was_refused_by_move(w, *status);

    if (claim == NULL || claim->group != w->attempt.home) {
        /* This also leads a call away from a cached group that has lost its leader since. */
        return claim != NULL || refused ? AGAIN : UNRELATED;
    }
    if (!refused && *status != KL_VAULT_NOT_FOUND) {
        return UNRELATED;
    }
    if (!at->present && move != NULL && kl_move_is_elsewhere(move)) {
        if (kl_bytes_eq(kl_bytes_of(move->claim_id.data, move->claim_id.len),
                        kl_bytes_of(claim->vault_id.data, claim->vault_id.len))) {
            return move->fenced ? refuse_fenced(w, status) : WAIT;
        }
        /* The vault that moved was purged, and a new one of that name does not exist yet. */
        *status = kl_call_field(&w->call, KL_VAULT_NOT_FOUND, w->call.route->key_field,
                                "no vault has this name");
        return UNRELATED;
    }
    if (refused) {
        return move != NULL && move->phase == KL_MOVE_PHASE(COPYING) &&
                       kl_time_ms(w->d) < move->frozen_until_ms
                   ? WAIT
                   : AGAIN;
    }
    if (!at->present) {
        /* A replica that serves a stale read may not have applied the move yet. */
        return claim->move_epoch > (move == NULL ? 0 : move->epoch) ? WAIT : UNRELATED;
    }
    /* The vault may have arrived after the handler's read. If it is deleted instead, the second
     * attempt gets the same status. */
    if (move != NULL && !w->hold.looked_again) {
        w->hold.looked_again = true;
        return AGAIN;
    }
    return UNRELATED;
}

static enum verdict verdict_of(struct kl_work *w, enum kl_status *status)
{
    struct whereabouts at = {NULL, NULL, false};
    enum verdict verdict;

    read_whereabouts(w, &at);
    verdict = decide(w, &at, status);
    kl_pb_wipe_free((ProtobufCMessage *)at.claim, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)at.move, &kl_pb_allocator);
    return verdict;
}

/* Pauses the call unless it has been held for too long. In that case, it sets the error. */
static bool pause_or_refuse(struct kl_work *w, enum kl_status *status)
{
    const bool stale = w->head.consistency == KLUIS__V1__CONSISTENCY__STALE;
    const uint64_t now_us = kl_now_us(w->d);

    if (w->hold.until_us == 0) {
        w->hold.until_us = now_us + (stale ? HOLD_STALE_MAX_MS : HOLD_MAX_MS) * UINT64_C(1000);
    }
    if (now_us < w->hold.until_us && now_us + HOLD_MARGIN_MS * 1000 < w->deadline_us) {
        w->hold.status = *status;
        if (kl_work_pause(w)) {
            return true;
        }
    }
    *status = kl_call_field(&w->call, stale ? KL_TOO_OLD : KL_UNAVAILABLE, w->call.route->key_field,
                            "the vault is switching to another group; try again, or run kluis "
                            "vault list-moves to see what the move waits for");
    return false;
}

bool kl_moved_hold(struct kl_work *w, enum kl_status *status)
{
    enum verdict verdict;

    if ((*status != KL_UNAVAILABLE && *status != KL_VAULT_NOT_FOUND) || w->attempt.home == 0 ||
        !w->checked || w->answered) {
        return false;
    }
    verdict = verdict_of(w, status);
    if (verdict == WAIT && strcmp(w->call.field, KL_MOVE_FIELD_FROZEN) == 0) {
        atomic_fetch_add(&w->d->held_frozen, 1);
    } else if (verdict == WAIT) {
        atomic_fetch_add(&w->d->held_switched, 1);
    }
    return verdict != UNRELATED && pause_or_refuse(w, status);
}

bool kl_moved_resume(struct kl_work *w, enum kl_status *status)
{
    *status = w->hold.status;
    if (w->answered) {
        *status = KL_UNAVAILABLE;
        return false;
    }
    if (verdict_of(w, status) == WAIT) {
        return pause_or_refuse(w, status);
    }
    *status = KL_OK;
    return false;
}
