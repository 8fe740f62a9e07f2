/* Tests kl_concat() with every size of the output around the length of the result. */
#include "common/concat.h"
#include "tests/lib/test.h"

TEST(concat, truncates_and_returns_the_full_length)
{
    for (size_t size = 1; size <= 7; size++) {
        char wanted[8] = "abcde";
        char got[] = "########";

        wanted[size - 1] = '\0';
        CHECK_EQ(kl_concat(got, size, KL_PARTS("ab", "", "cde")), 5);
        CHECK_STR(got, wanted);
        CHECK_EQ(got[size], '#');
    }
}
