/* Tests how a cluster restore treats the vault moves that its backup has recorded. */
#include "server/core/moves.h"
#include "server/recover/restore_topology.h"
#include "tests/lib/test.h"

TEST(restore_moves, only_undecided_moves_are_cancelled)
{
    Kluis__Store__TopologyRecord topology = KLUIS__STORE__TOPOLOGY_RECORD__INIT;
    Kluis__Store__MovesRecord moves = KLUIS__STORE__MOVES_RECORD__INIT;
    Kluis__Store__MoveRecord move = KLUIS__STORE__MOVE_RECORD__INIT;
    Kluis__Store__MoveRecord *list[] = {&move};
    struct kl_restored_topology restored = {.record = &topology};
    uint8_t packed[64], fence[KL_BACKUP_FENCE_MAX];

    moves.moves = list;
    moves.n_moves = 1;
    move.epoch = 1;
    for (move.phase = KL_MOVE_IS(COPYING); move.phase <= KL_MOVE_IS(FAILED); move.phase++) {
        const size_t len = kluis__store__moves_record__pack(&moves, packed);
        const size_t fence_len = kl_backup_fence(&topology, &moves, fence);

        CHECK(kl_restored_take_moves(&restored, kl_bytes_of(packed, len)) != NULL);
        CHECK_EQ(restored.moves->moves[0]->phase,
                 move.phase == KL_MOVE_IS(COPYING) ? KL_MOVE_IS(CANCELLING) : move.phase);
        /* The cancellation must not make the backup's header look altered. */
        CHECK(kl_restored_matches(&restored, kl_bytes_of(fence, fence_len)));
        fence[0] ^= 1;
        CHECK(!kl_restored_matches(&restored, kl_bytes_of(fence, fence_len)));
    }
    restored.record = NULL;
    kl_restored_done(&restored);
}
