/* Tests the pauses between retries. */
#include "common/backoff.h"
#include "tests/lib/test.h"

TEST(backoff, doubles_up_to_its_limit_and_never_overflows)
{
    uint64_t expected = 20;
    uint64_t pause = 0;

    for (unsigned doublings = 0; doublings < 200; doublings++) {
        pause = kl_backoff_after(20, 500, pause);
        CHECK_EQ(pause, expected);
        CHECK_EQ(kl_backoff(20, 500, doublings), expected);
        expected = 2 * expected < 500 ? 2 * expected : 500;
    }
}
