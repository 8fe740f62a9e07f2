/*
 * The leader compares the replicas of a group, one slice of keys at a time.
 *
 * A StatePin in the log makes every replica keep its state at the same index. The leader asks each voter, itself
 * included, for the digest of the next slice of that state. It moves the pin every few seconds, so that a comparison
 * delays shredding or the destruction of a key by seconds only. All comparisons use one pin id, so a leader that dies leaves
 * at most one pin behind, and the next comparison replaces it.
 *
 * Three rules keep a comparison from taking a group down:
 *   - A replica is outvoted only by a majority of all voters. Replicas that are already outvoted do not count towards
 *     it, so a majority always continues to serve.
 *   - Without such a majority, a difference is reported and every replica continues to serve.
 *   - A comparison runs only while the group can spare one more voter, or while all voters answer. A damaged table that it
 *     meets is reported and does not stop the node.
 */
#include "server/node/verifier/impl.h"

#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/parts.h"
#include "server/rpc/leader.h"

#include <raft.h>

enum {
    CALL_MS = 5000,
    PIN_MS = 5000,
    /* How often to ask a follower that has not yet applied the log entry that pins the state. */
    LAG_TRIES = 50,
    LAG_MS = 100,
    DIGEST_LEN = 32,
};

struct voter {
    struct kl_comparison *c;
    struct kl_leader_ask ask;
    uint64_t node_id;
    bool absent; /* True if the voter missed a slice; it is not asked again in this comparison. */
    bool quarantined; /* True if the voter's last reply said that its replica is quarantined. */
    enum kl_replica_verdict verdict;
    /* The status of the last call to this voter. The next two members hold its reply. */
    enum kl_status status;
    uint8_t digest[DIGEST_LEN];
    struct kl_key next;
};

struct kl_comparison {
    struct kl_verifier *verifier;
    const struct kl_task_env *env;
    struct kl_dispatch *dispatch;
    struct kl_group *group;
    struct kl_proposal pin;
    uint64_t pin_index; /* The log index of the pinned state; 0 if the proposal failed. */
    struct voter voters[KL_NODES_MAX];
    size_t voters_n;
    /* While answers are pending, their callbacks own the fields that they fill. */
    pthread_mutex_t lock; /* Guards the members below. */
    pthread_cond_t answered;
    unsigned pending;
    bool stop;
};

/* ---- requesting digests from the voters ---- */

static void add_pending(struct kl_comparison *c, int n)
{
    (void)pthread_mutex_lock(&c->lock);
    c->pending += (unsigned)n;
    (void)pthread_cond_signal(&c->answered);
    (void)pthread_mutex_unlock(&c->lock);
}

/* Waits for all pending replies. Returns false if the verifier is stopping; callbacks may then
 * still run, so the members that they fill must not be accessed again. */
static bool await(struct kl_comparison *c)
{
    bool stop;

    (void)pthread_mutex_lock(&c->lock);
    while (c->pending != 0 && !c->stop) {
        (void)pthread_cond_wait(&c->answered, &c->lock);
    }
    stop = c->stop;
    (void)pthread_mutex_unlock(&c->lock);
    return !stop;
}

static void pinned(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    struct kl_comparison *c = p->arg;

    /* The result is not checked: if the pin was refused, no replica returns a digest for this
     * index. */
    (void)result;
    c->pin_index = status == KL_OK ? index : 0;
    add_pending(c, -1);
}

static bool move_pin(struct kl_comparison *c, bool release)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__StatePin op = KLUIS__LOG__STATE_PIN__INIT;

    if (!await(c)) {
        return false;
    }
    op.pin_id = kl_pb_data(kl_bytes_of(KL_COMPARE_PIN, KL_ID_LEN));
    op.release = release;
    command.op_case = KLUIS__LOG__COMMAND__OP_STATE_PIN;
    command.state_pin = &op;
    c->pin = (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX),
                                  .give_up_us =
                                      kl_clock_mono_us(c->env->clock) + CALL_MS * UINT64_C(1000),
                                  .upkeep = true,
                                  .done = pinned,
                                  .arg = c};
    add_pending(c, 1);
    if (kl_pb_pack(&command.base, &c->pin.command) != KL_OK ||
        kl_group_propose(c->group, &c->pin) != KL_OK) {
        kl_buf_wipe(&c->pin.command);
        pinned(&c->pin, KL_UNAVAILABLE, 0, kl_bytes_of(NULL, 0));
    }
    return await(c) && c->pin_index != 0;
}

static void on_digest(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct voter *v = arg;
    Kluis__V1__CompareStateResponse *r =
        status != KL_OK ? NULL
                        : kluis__v1__compare_state_response__unpack(&kl_pb_allocator, response.len,
                                                                    response.ptr);

    (void)leader;
    v->status = status == KL_OK ? KL_PROTOCOL : status;
    if (r != NULL && r->sha256.len == DIGEST_LEN && r->next.len <= sizeof v->next.bytes) {
        v->status = KL_OK;
        v->quarantined = r->quarantined;
        memcpy(v->digest, r->sha256.data, DIGEST_LEN);
        v->next.len = r->next.len;
        if (r->next.len != 0) {
            memcpy(v->next.bytes, r->next.data, r->next.len);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    add_pending(v->c, -1);
}

static void on_result(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    const struct voter *v = arg;

    /* A failure is ignored, because the voter receives the result of the next comparison. */
    (void)status;
    (void)response;
    (void)leader;
    add_pending(v->c, -1);
}

static void ask(struct voter *v, const struct kl_method *method, const ProtobufCMessage *request,
                void (*done)(void *, enum kl_status, struct kl_bytes, uint64_t))
{
    struct kl_buf packed = KL_BUF(KL_COMMAND_MAX);
    enum kl_status st = kl_pb_pack(request, &packed);

    v->ask.done = done;
    v->ask.arg = v;
    add_pending(v->c, 1);
    st = st == KL_OK
             ? kl_leader_ask_pack(&v->ask, method, kl_buf_bytes(&packed), method->timeout_ms)
             : st;
    st = st == KL_OK ? kl_leader_ask_send(&v->ask, v->c->dispatch, v->node_id, method->timeout_ms)
                     : st;
    if (st != KL_OK) {
        done(v, st, kl_bytes_of(NULL, 0), 0);
    }
    kl_buf_wipe(&packed);
}

/* Collects the digests of the slice that begins at `from`. Returns false if the verifier is stopping. */
static bool collect(struct kl_comparison *c, const struct kl_key *from)
{
    Kluis__V1__CompareStateRequest request = KLUIS__V1__COMPARE_STATE_REQUEST__INIT;
    bool lags = true;

    request.group = kl_group_id(c->group);
    request.format = KL_COMPARE_FORMAT;
    request.index = c->pin_index;
    request.from = kl_pb_data(kl_key_bytes(from));
    for (unsigned tries = 0; lags && tries < LAG_TRIES; tries++) {
        if (tries != 0 && !kl_verifier_sleep(c->verifier, LAG_MS * UINT64_C(1000))) {
            return false;
        }
        for (size_t i = 0; i < c->voters_n; i++) {
            struct voter *v = &c->voters[i];

            if (!v->absent && (tries == 0 || v->status == KL_NOT_FOUND)) {
                ask(v, KL_RPC(Internal, CompareState), &request.base, on_digest);
            }
        }
        if (!await(c)) {
            return false;
        }
        lags = false;
        for (size_t i = 0; i < c->voters_n; i++) {
            lags = lags || (!c->voters[i].absent && c->voters[i].status == KL_NOT_FOUND);
        }
    }
    for (size_t i = 0; i < c->voters_n; i++) {
        c->voters[i].absent = c->voters[i].absent || c->voters[i].status != KL_OK;
    }
    return true;
}

/* Sends the verdicts to every voter. A replica is reported as agreeing only when `finished`, after
 * the last slice. */
static bool announce(struct kl_comparison *c, bool finished)
{
    Kluis__V1__CompareResultRequest r = KLUIS__V1__COMPARE_RESULT_REQUEST__INIT;
    uint64_t agreed[KL_NODES_MAX], disputed[KL_NODES_MAX], outvoted[KL_NODES_MAX];

    r.group = kl_group_id(c->group);
    r.finished = finished;
    r.agreed = agreed;
    r.disputed = disputed;
    r.outvoted = outvoted;
    for (size_t i = 0; i < c->voters_n; i++) {
        const struct voter *v = &c->voters[i];

        if (v->absent) {
            /* Skip an absent voter, because its data directory may have been replaced since its
             * verdict was reached. */
            continue;
        }
        if (finished && v->verdict == KL_REPLICA_AGREES) {
            agreed[r.n_agreed++] = v->node_id;
        } else if (v->verdict == KL_REPLICA_OUTVOTED || v->quarantined) {
            outvoted[r.n_outvoted++] = v->node_id;
        } else if (v->verdict == KL_REPLICA_DISPUTED) {
            disputed[r.n_disputed++] = v->node_id;
        }
    }
    for (size_t i = 0; i < c->voters_n; i++) {
        ask(&c->voters[i], KL_RPC(Internal, CompareResult), &r.base, on_result);
    }
    return await(c);
}

/* ---- deciding which replicas differ ---- */

static bool is_trusted(const struct voter *v)
{
    return !v->absent && !v->quarantined && v->verdict != KL_REPLICA_OUTVOTED;
}

static bool same_digest(const struct voter *a, const struct voter *b)
{
    return kl_bytes_eq(kl_bytes_of(a->digest, DIGEST_LEN), kl_bytes_of(b->digest, DIGEST_LEN));
}

static bool are_enough(const struct kl_comparison *c, size_t answering)
{
    return answering == c->voters_n || answering > c->voters_n / 2 + 1;
}

/* Updates the verdicts from one slice. Returns a voter of the largest agreeing set, or NULL if too few have answered. */
static const struct voter *judge(struct kl_comparison *c, bool *changed)
{
    const struct voter *best = NULL;
    size_t best_n = 0, trusted = 0, answering = 0;
    enum kl_replica_verdict against;

    for (size_t i = 0; i < c->voters_n; i++) {
        const struct voter *v = &c->voters[i];
        size_t n = 0;

        answering += !v->absent;
        trusted += is_trusted(v);
        for (size_t k = 0; is_trusted(v) && k < c->voters_n; k++) {
            n += is_trusted(&c->voters[k]) && same_digest(v, &c->voters[k]);
        }
        if (n > best_n) {
            best = v;
            best_n = n;
        }
    }
    against = best_n > c->voters_n / 2 ? KL_REPLICA_OUTVOTED : KL_REPLICA_DISPUTED;
    if (best == NULL || !are_enough(c, answering) ||
        (against == KL_REPLICA_DISPUTED && best_n == trusted)) {
        return NULL;
    }
    for (size_t i = 0; i < c->voters_n; i++) {
        struct voter *v = &c->voters[i];

        if (!v->absent && v->verdict < against &&
            (against == KL_REPLICA_DISPUTED || !same_digest(v, best))) {
            v->verdict = against;
            *changed = true;
        }
    }
    return best;
}

/* ---- one comparison ---- */

/* Lists the group's voters, and marks those that are disconnected as absent. Returns false if
 * too few remain for a comparison. */
static bool choose_voters(struct kl_comparison *c)
{
    const struct kl_node_view *view = c->env->view;
    struct kl_group_status status;
    size_t able = 0;

    kl_group_status(c->group, &status);
    c->voters_n = 0;
    for (size_t i = 0; i < status.members_n; i++) {
        const uint64_t id = status.members[i].node_id;

        if (status.members[i].role == RAFT_VOTER) {
            struct voter *v = &c->voters[c->voters_n++];

            kl_leader_ask_wipe(&v->ask);
            *v = (struct voter){.c = c, .node_id = id};
            v->absent = id != view->node_id && !view->connected(view->ctx, id);
            able += !v->absent;
        }
    }
    return are_enough(c, able);
}

static bool compare_slices(struct kl_comparison *c)
{
    struct kl_key from = {.len = 0};
    uint64_t pinned_us = 0;

    do {
        const struct voter *agreeing;
        bool changed = false;
        uint64_t began_us = kl_clock_mono_us(c->env->clock);

        if (pinned_us == 0 || began_us - pinned_us > PIN_MS * UINT64_C(1000)) {
            if (!move_pin(c, false)) {
                return false;
            }
            began_us = pinned_us = kl_clock_mono_us(c->env->clock);
        }
        agreeing = collect(c, &from) ? judge(c, &changed) : NULL;
        if (agreeing == NULL) {
            return false;
        }
        from = agreeing->next;
        if (from.len != 0 &&
            ((changed && !announce(c, false)) || !kl_verifier_throttle(c->verifier, began_us))) {
            return false;
        }
    } while (from.len != 0);
    return true;
}

bool kl_comparison_run(struct kl_comparison *c, struct kl_group *group)
{
    bool finished;

    if (!await(c)) {
        return false;
    }
    c->group = group;
    /* A comparison is skipped when over half of the pins are in use, because backups have priority. */
    if (kl_group_level(group) < KL_LEVEL_FLOOR || kl_group_pins(group) > KL_PINS_MAX / 2 ||
        !choose_voters(c)) {
        return false;
    }
    finished = compare_slices(c);
    /* Release the pin before announcing the result, which may quarantine this leader. */
    (void)move_pin(c, true);
    return finished && await(c) && announce(c, true);
}

struct kl_comparison *kl_comparison_new(struct kl_verifier *v,
                                        const struct kl_verifier_options *options)
{
    struct kl_comparison *c = kl_calloc(1, sizeof *c);

    if (c != NULL) {
        c->verifier = v;
        c->env = options->env;
        c->dispatch = options->dispatch;
        (void)pthread_mutex_init(&c->lock, NULL);
        (void)pthread_cond_init(&c->answered, NULL);
    }
    return c;
}

void kl_comparison_stop(struct kl_comparison *c)
{
    (void)pthread_mutex_lock(&c->lock);
    c->stop = true;
    (void)pthread_cond_signal(&c->answered);
    (void)pthread_mutex_unlock(&c->lock);
}

void kl_comparison_free(struct kl_comparison *c)
{
    if (c == NULL) {
        return;
    }
    for (size_t i = 0; i < KL_NODES_MAX; i++) {
        kl_leader_ask_wipe(&c->voters[i].ask);
    }
    (void)pthread_cond_destroy(&c->answered);
    (void)pthread_mutex_destroy(&c->lock);
    kl_free(c);
}
