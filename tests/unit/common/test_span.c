/* Tests kl_span() with a misfit at every position around its block boundaries. */
#include "common/alloc.h"
#include "common/span.h"
#include "tests/lib/test.h"

#include <string.h>

static bool is_a(uint8_t c)
{
    return c == 'a';
}

/* Each text has an allocation of its own, so that AddressSanitizer sees a read beyond its end. */
TEST(span, ends_at_the_first_misfit)
{
    CHECK_EQ(kl_span(kl_bytes_of(NULL, 0), is_a), 0);
    for (size_t len = 1; len <= 3 * KL_SPAN_BLOCK + 1; len++) {
        uint8_t *text = kl_malloc(len);

        CHECK(text != NULL);
        memset(text, 'a', len);
        CHECK_EQ(kl_span(kl_bytes_of(text, len), is_a), len);
        for (size_t at = len; at-- > 0;) {
            text[at] = 0xe1;
            CHECK_EQ(kl_span(kl_bytes_of(text, len), is_a), at);
        }
        kl_free(text);
    }
}
