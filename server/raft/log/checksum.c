/* Computes libraft's CRC-32 with tables, or with carry-less multiplication where it exists. */
#include "server/raft/log/checksum.h"

#include <stdbool.h>
#include <stddef.h>
#ifdef __x86_64__
#include <immintrin.h>
#endif

enum { LANES = 8, FOLDED_MIN = 64 };

/* The lookup tables are thread-local, so that filling them needs no lock. */
static _Thread_local struct {
    bool filled;
    uint32_t lane[LANES][256]; /* lane[n][b] is the CRC of byte b followed by n zero bytes */
} table;

static void fill(void)
{
    for (uint32_t i = 0; i < 256; i++) {
        uint32_t v = i << 24;

        for (unsigned bit = 0; bit < 8; bit++) {
            v = (v & 0x80000000u) != 0 ? v << 1 ^ 0x04c11db7u : v << 1;
        }
        table.lane[0][i] = v;
    }
    for (unsigned lane = 1; lane < LANES; lane++) {
        for (unsigned i = 0; i < 256; i++) {
            uint32_t v = table.lane[lane - 1][i];

            table.lane[lane][i] = v << 8 ^ table.lane[0][v >> 24];
        }
    }
    table.filled = true;
}

static uint32_t by_tables(struct kl_bytes bytes, uint32_t sum)
{
    const uint8_t *p = bytes.ptr;
    size_t len = bytes.len;
    uint32_t v = sum;

    if (!table.filled) {
        fill();
    }
    for (; len >= LANES; len -= LANES, p += LANES) {
        v ^= kl_get_be32(p);
        v = table.lane[7][v >> 24] ^ table.lane[6][v >> 16 & 255] ^ table.lane[5][v >> 8 & 255] ^
            table.lane[4][v & 255] ^ table.lane[3][p[4]] ^ table.lane[2][p[5]] ^
            table.lane[1][p[6]] ^ table.lane[0][p[7]];
    }
    for (; len > 0; len--, p++) {
        v = v << 8 ^ table.lane[0][v >> 24 ^ *p];
    }
    return v;
}

#ifdef __x86_64__
/* Folds at least 16 bytes into one block with the same remainder, and leaves that block and any
 * rest to the tables. Each step multiplies the halves of the block by x^192 and x^128 modulo the
 * polynomial, which moves them 16 bytes ahead, and adds the bytes that are there. */
__attribute__((target("pclmul,ssse3"))) static uint32_t by_folding(struct kl_bytes bytes,
                                                                   uint32_t sum)
{
    const __m128i reverse = _mm_set_epi8(0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15);
    const __m128i powers = _mm_set_epi64x(0xc5b9cd4c, 0xe8a45605);
    __m128i moved = _mm_set_epi32((int)sum, 0, 0, 0);
    __m128i block = moved;

    for (; bytes.len >= sizeof block; bytes.len -= sizeof block, bytes.ptr += sizeof block) {
        memcpy(&block, bytes.ptr, sizeof block);
        block = _mm_xor_si128(_mm_shuffle_epi8(block, reverse), moved);
        moved = _mm_xor_si128(_mm_clmulepi64_si128(block, powers, 0x11),
                              _mm_clmulepi64_si128(block, powers, 0x00));
    }
    block = _mm_shuffle_epi8(block, reverse);
    return by_tables(bytes, by_tables(kl_bytes_of(&block, sizeof block), 0));
}
#endif

uint32_t kl_checksum(struct kl_bytes bytes, uint32_t sum)
{
#ifdef __x86_64__
    if (bytes.len >= FOLDED_MIN && __builtin_cpu_supports("pclmul") &&
        __builtin_cpu_supports("ssse3")) {
        return by_folding(bytes, sum);
    }
#endif
    return by_tables(bytes, sum);
}

/* Replaces libraft's byteCrc32(): the linker's --wrap option redirects calls to this symbol. */
unsigned checksum_wrap(const void *buf, size_t size, unsigned init) __asm__("__wrap_byteCrc32");

unsigned checksum_wrap(const void *buf, size_t size, unsigned init)
{
    return kl_checksum(kl_bytes_of(buf, size), init);
}
