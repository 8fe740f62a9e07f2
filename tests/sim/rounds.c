/*
 * Runs a node's confirmation rounds (server/raft/group/rounds.h), and pauses whole machines. The
 * messages of rounds share the links with Raft messages and start with the byte 2, which no Raft
 * message does.
 */
#include "tests/sim/work.h"

#include "server/raft/group/rounds.h"

#include <assert.h>
#include <inttypes.h>
#include <string.h>

enum { MARK = 2, LETTER_MAX = 512 };

static void send(void *ctx, uint64_t to, uint16_t group, struct kl_bytes message)
{
    struct sim_node *n = ctx;
    uint8_t letter[LETTER_MAX] = {MARK};

    if (group != KL_ROUND_FRAMES) {
        sim_net_send(n->w, &n->replicas[sim_group_at(n->w, group)], to, KL_LANE_CONTROL, message);
        return;
    }
    assert(message.len < sizeof letter);
    memcpy(letter + 1, message.ptr, message.len);
    sim_net_send(n->w, &n->replicas[0], to, KL_LANE_CONTROL, kl_bytes_of(letter, message.len + 1));
}

static bool vouches(void *ctx, uint64_t node_id, uint16_t group, uint64_t term)
{
    const struct sim_node *n = ctx;

    return node_id != n->id || n->work == NULL ||
           kl_replicas_may_confirm(n->work->replicas, group, term);
}

void sim_rounds_start(struct sim_node *n)
{
    const struct kl_rounds_options options = {
        .node_id = n->id,
        .first_id = (uint64_t)n->incarnation << 32,
        .clock = &n->clock,
        .ctx = n,
        .send = send,
        .vouches = vouches,
    };
    const enum kl_status st = kl_rounds_new(&options, &n->rounds);

    assert(st == KL_OK);
}

bool sim_rounds_letter(struct sim_node *n, uint64_t from, struct kl_bytes message)
{
    if (message.len == 0 || message.ptr[0] != MARK) {
        return false;
    }
    kl_rounds_receive(n->rounds, from, kl_bytes_of(message.ptr + 1, message.len - 1));
    return true;
}

void sim_pause_machine(struct sim_node *n, uint64_t us)
{
    struct sim_world *w = n->w;

    sim_say(w, "the machine of n%" PRIu64 " is paused for %" PRIu64 " ms", n->id, us / SIM_MS);
    w->stats.paused_machines++;
    n->resume_us = (n->resume_us > w->now_us ? n->resume_us : w->now_us) + us;
    /* The margin keeps the monotonic clock from going back, whatever its rate. */
    n->mono_base_us -= us - us / 500 - 1;
    n->wall_offset_ms -= (int64_t)(us / SIM_MS);
    w->clock_error_ms += us / SIM_MS; /* The node's cluster time is behind until it hears others. */
}
