/* Builds and reads the fence of a cluster backup; see backup_fence.h. */
#include "server/core/backup_fence.h"

#include "common/hash.h"

enum { GROUPS_AT = 4 };

static uint32_t hash_moves(const Kluis__Store__MovesRecord *moves)
{
    uint32_t hash = KL_HASH_START;

    for (size_t i = 0; moves != NULL && i < moves->n_moves; i++) {
        const Kluis__Store__MoveRecord *m = moves->moves[i];
        uint8_t bytes[9];

        /* A restore cancels a move that is still undecided, whichever state it finds. */
        if (m->phase == KL_MOVE_IS(COPYING) || m->phase == KL_MOVE_IS(CANCELLING)) {
            continue;
        }
        kl_put_be64(bytes, m->epoch);
        bytes[8] = (uint8_t)(m->phase == KL_MOVE_IS(DONE) ? KL_MOVE_IS(CLEANING) : m->phase);
        hash = kl_hash(hash, bytes, sizeof bytes);
    }
    return hash;
}

size_t kl_backup_fence(const Kluis__Store__TopologyRecord *topology,
                       const Kluis__Store__MovesRecord *moves, uint8_t out[KL_BACKUP_FENCE_MAX])
{
    size_t len = GROUPS_AT;

    kl_put_be32(out, hash_moves(moves));
    for (size_t i = 0; i < topology->n_groups && len < KL_BACKUP_FENCE_MAX; i++) {
        const Kluis__Store__TopologyGroup *g = topology->groups[i];

        if (g->state == KLUIS__STORE__TOPOLOGY_GROUP__STATE__ACTIVE) {
            out[len++] = (uint8_t)(g->id >> 8);
            out[len++] = (uint8_t)g->id;
        }
    }
    return len;
}

size_t kl_backup_fence_groups(struct kl_bytes fence, uint16_t out[KL_GROUPS_MAX])
{
    size_t n = 1;

    if (fence.len < GROUPS_AT || fence.len % 2 != 0) {
        return 0;
    }
    out[0] = 0;
    for (size_t at = GROUPS_AT; at < fence.len; at += 2) {
        const unsigned id = (unsigned)fence.ptr[at] << 8 | fence.ptr[at + 1];

        if (id <= out[n - 1] || id >= KL_GROUPS_MAX) {
            return 0;
        }
        out[n++] = (uint16_t)id;
    }
    return n;
}
