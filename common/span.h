/* Finds the length of a run of bytes of one class, quickly enough for tokens and secret values. */
#ifndef KL_SPAN_H
#define KL_SPAN_H

#include "common/bytes.h"

#include <stdbool.h>

enum { KL_SPAN_BLOCK = 16 };

/* Returns the number of leading bytes of `text` for which `fits` is true. The compiler turns the
 * inner loop into vector instructions if `fits` is a simple function of the same file. */
static inline __attribute__((always_inline)) size_t kl_span(struct kl_bytes text,
                                                            bool (*fits)(uint8_t c))
{
    size_t n = 0;

    for (; text.len - n >= KL_SPAN_BLOCK; n += KL_SPAN_BLOCK) {
        /* Testing two words is cheaper than combining the bytes of a vector. */
        union {
            uint8_t bytes[KL_SPAN_BLOCK];
            uint64_t words[2];
        } fit;

        for (size_t i = 0; i < KL_SPAN_BLOCK; i++) {
            fit.bytes[i] = fits(text.ptr[n + i]) ? UINT8_MAX : 0;
        }
        if ((fit.words[0] & fit.words[1]) != UINT64_MAX) {
            break;
        }
    }
    while (n < text.len && fits(text.ptr[n])) {
        n++;
    }
    return n;
}

#endif
