/*
 * Sends the node's own internal calls to the leader of a group, which may be this node or a peer.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/identity/cluster_key.h"
#include "server/rpc/leader.h"

#include <string.h>

struct waiting {
    struct kl_node *node;
    uint16_t group;
    struct kl_leader_ask ask;
    kl_vault_reconciler_reply_fn done;
    void *arg;
};

/* Remembers the leader that a failed call's reply names, so that the next call goes there. */
static void learn(const struct waiting *w, enum kl_status status, uint64_t leader)
{
    if (w->group < KL_GROUPS_MAX && status != KL_OK) {
        atomic_store(&w->node->told_leader[w->group], leader);
    }
}

static void finish(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct waiting *w = arg;

    learn(w, status, leader);
    w->done(w->arg, status, response);
    kl_leader_ask_wipe(&w->ask);
    kl_free(w);
}

enum kl_status kl_node_call_leader(void *ctx, uint16_t group, const struct kl_method *method,
                                   struct kl_bytes request, kl_vault_reconciler_reply_fn done,
                                   void *arg)
{
    struct kl_node *node = ctx;
    uint64_t told = group < KL_GROUPS_MAX ? atomic_load(&node->told_leader[group]) : 0;
    uint64_t leader = kl_leader_find(&node->view, group, told);
    struct waiting *w;
    enum kl_status st;

    if (leader == 0 || atomic_load(&node->stopping)) {
        return KL_UNAVAILABLE;
    }
    w = kl_calloc(1, sizeof *w);
    if (w == NULL) {
        return KL_NO_MEMORY;
    }
    *w = (struct waiting){node, group, {.done = finish, .arg = w}, done, arg};
    st = kl_leader_ask_pack(&w->ask, method, request, method->timeout_ms);
    if (st == KL_OK) {
        st = kl_leader_ask_follow(&w->ask, node->dispatch, leader, method->timeout_ms);
    }
    /* After a successful send, finish() frees the call when the reply arrives. */
    if (st != KL_OK) {
        learn(w, st, 0);
        kl_leader_ask_wipe(&w->ask);
        kl_free(w);
    }
    return st;
}

/* ---- reporting the use of HSM keys ---- */

enum { USE_REPORTS_MAX = 256, USE_LEN_MAX = 64 };

static void use_reported(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct kl_node *node = arg;

    (void)status; /* A failure is ignored, because the next use of the key is reported again. */
    (void)response;
    atomic_fetch_sub(&node->uses_told, 1);
}

void kl_node_key_used(void *ctx, const Kluis__V1__KeyUsedRequest *request)
{
    struct kl_node *node = ctx;
    uint8_t packed[USE_LEN_MAX];

    if (atomic_fetch_add(&node->uses_told, 1) >= USE_REPORTS_MAX ||
        kluis__v1__key_used_request__get_packed_size(request) > sizeof packed ||
        kl_node_call_leader(node, (uint16_t)request->group, KL_RPC(Internal, KeyUsed),
                            kl_bytes_of(packed, kluis__v1__key_used_request__pack(request, packed)),
                            use_reported, node) != KL_OK) {
        atomic_fetch_sub(&node->uses_told, 1);
    }
}

/* ---- maintaining the keys that sign access tokens ---- */

/* The signing keys are checked every 10 reconciler rounds, which is once a second. */
enum { KEY_CHECK_ROUNDS = 10 };

static void signing_keys_maintained(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct kl_node *node = arg;

    (void)status; /* A failure is ignored, because the next check finds the same work due. */
    (void)response;
    atomic_store(&node->tending, false);
}

void kl_node_maintain_signing_keys(struct kl_node *node, const struct kl_view *metadata)
{
    const uint64_t now_ms =
        kl_node_clock_agreed(node->clock)->wall_ms(kl_node_clock_agreed(node->clock)->ctx);
    enum kl_key_step step = KL_KEYS_FINE;
    char name[KL_OBJECT_NAME_MAX + 1];

    if (++node->token_rounds < KEY_CHECK_ROUNDS || now_ms == 0 ||
        !atomic_load(&node->seal.unsealed)) {
        return;
    }
    node->token_rounds = 0;
    if (kl_keys_due(metadata, now_ms, kl_clock_wall_ms(node->env.calendar), &step, name) != KL_OK ||
        step == KL_KEYS_FINE || atomic_exchange(&node->tending, true)) {
        return;
    }
    if (kl_node_call_leader(node, 0, KL_RPC(Internal, TendKeys), kl_bytes_of(NULL, 0),
                            signing_keys_maintained, node) != KL_OK) {
        atomic_store(&node->tending, false);
    }
}
