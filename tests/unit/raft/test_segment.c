/*
 * Tests the scanner on log segments left by crashes and failing disks. The images are built here,
 * write by write, as libraft would write them (server/raft/log/segment.h). test_host_uv.c and
 * test_logdir.c use real segments.
 */
#include "server/raft/log/segment.h"

#include "tests/lib/test.h"

#include <stdlib.h>

enum { SIZE = 64 * 1024, SECTOR = 512, BATCHES_MAX = 400, ROUNDS = 500 };

struct image {
    uint8_t *bytes;
    size_t end;       /* the offset after the last batch */
    size_t written;   /* `end` before the last write */
    uint64_t entries; /* in all batches */
    uint64_t stored;  /* in those before the last write */
    size_t at[BATCHES_MAX + 1];
    uint64_t n[BATCHES_MAX]; /* entries of each */
    size_t batches;
};

static uint64_t draw(void)
{
    static uint64_t state;

    state = state == 0 ? test_seed() : state;
    return test_random(&state);
}

/* Computes the CRC bit by bit, independently of the implementation under test. */
static uint32_t crc(const uint8_t *p, size_t len)
{
    uint32_t v = 0;

    for (size_t i = 0; i < len; i++) {
        v ^= (uint32_t)p[i] << 24;
        for (unsigned bit = 0; bit < 8; bit++) {
            v = (v & 0x80000000u) != 0 ? v << 1 ^ 0x04c11db7u : v << 1;
        }
    }
    return v;
}

static void put(uint8_t *p, uint64_t v, unsigned len)
{
    for (unsigned i = 0; i < len; i++) {
        p[i] = (uint8_t)(v >> 8 * i);
    }
}

static void image_init(struct image *im)
{
    *im = (struct image){.bytes = calloc(1, SIZE), .end = 8};
    assert_non_null(im->bytes);
}

static size_t batch_end_max(const struct image *im, unsigned n, size_t len_max)
{
    return im->end + 16 + n * (16 + len_max);
}

/* Appends a batch of n entries, none of whose bytes is zero. */
static void batch(struct image *im, unsigned n, size_t len_max, uint64_t term)
{
    uint8_t *p = im->bytes + im->end;
    uint8_t *data = p + 16 + 16 * n;
    uint8_t *d = data;

    CHECK(im->batches < BATCHES_MAX && batch_end_max(im, n, len_max) <= SIZE);
    put(im->bytes, 1, 8);
    put(p + 8, n, 8);
    for (unsigned i = 0; i < n; i++) {
        size_t len = 8 * (1 + (size_t)draw() % (len_max / 8));

        put(p + 16 + 16 * i, term, 8);
        put(p + 24 + 16 * i, 1, 4);
        put(p + 28 + 16 * i, len, 4);
        for (size_t k = 0; k < len; k++) {
            *d++ = (uint8_t)(1 + draw() % 255);
        }
    }
    put(p, crc(p + 8, (size_t)(data - p) - 8), 4);
    put(p + 4, crc(data, (size_t)(d - data)), 4);
    im->at[im->batches] = im->end;
    im->n[im->batches++] = n;
    im->entries += n;
    im->end = (size_t)(d - im->bytes);
    im->at[im->batches] = im->end;
}

/* Starts a new write. The batches appended until the next call are written to disk together. */
static void write_begins(struct image *im)
{
    im->written = im->end;
    im->stored = im->entries;
}

/* Appends up to ten writes, of which none is empty. A batch that might not fit is replaced by the
 * smallest possible one, for which the end of the image is reserved. */
static void random_writes(struct image *im, unsigned writes)
{
    enum { RESERVED = 2048 };

    for (unsigned w = 0; w < writes; w++) {
        unsigned batches = 1 + (unsigned)draw() % 4;

        write_begins(im);
        for (unsigned b = 0; b < batches; b++) {
            const size_t len_max = draw() % 4 == 0 ? 3000 : 200;
            const unsigned n_max = draw() % 8 == 0 ? 100 : 3;
            const unsigned n = 1 + (unsigned)draw() % n_max;
            const bool fits = batch_end_max(im, n, len_max) <= SIZE - RESERVED;

            batch(im, fits ? n : 1, fits ? len_max : 8, 1 + w);
        }
    }
}

static struct kl_segment scan(const struct image *im)
{
    struct kl_segment s = {.ask = UINT64_MAX};

    kl_segment_scan(kl_bytes_of(im->bytes, SIZE), false, &s);
    return s;
}

/* An empty segment and a completely written one both scan as intact. */
TEST(segment, whole)
{
    struct kl_segment s;
    struct image im;

    image_init(&im);
    s = scan(&im);
    CHECK(s.tail == KL_SEGMENT_WHOLE && s.n == 0 && s.end == 0);
    random_writes(&im, 10);
    s = scan(&im);
    CHECK(s.tail == KL_SEGMENT_WHOLE && s.n == im.entries && s.end == im.end && s.term == 10);
    s.ask = im.n[0];
    kl_segment_scan(kl_bytes_of(im.bytes, im.end), true, &s); /* scan it as a closed segment */
    CHECK(s.n == im.entries && s.end == im.end && s.ask_term != 0);
    free(im.bytes);
}

/* A torn write, in which any subset of sectors reached the disk, is never reported as damage and
 * loses no entry that was stored earlier. */
TEST(segment, torn_writes)
{
    unsigned with_more = 0;

    for (unsigned round = 0; round < ROUNDS; round++) {
        /* on average, this many of 4 sectors reach the disk */
        unsigned some = (unsigned)draw() % 5;
        struct kl_segment s;
        struct image im;

        image_init(&im);
        random_writes(&im, 1 + (unsigned)draw() % 6);
        for (size_t at = im.written / SECTOR * SECTOR; at < im.end; at += SECTOR) {
            size_t from = at > im.written ? at : im.written;

            if (im.written == 8 && at == 0) {
                from = 0; /* the first write includes the format word */
            }
            if (draw() % 4 >= some) {
                memset(im.bytes + from, 0, at + SECTOR - from);
            }
        }
        s = scan(&im);
        CHECK(s.tail != KL_SEGMENT_DAMAGED);
        CHECK(s.n >= im.stored && s.n <= im.entries);
        with_more += s.tail == KL_SEGMENT_UNFINISHED && s.n > im.stored;
        free(im.bytes);
    }
    CHECK(with_more > 0);
}

/* A flipped bit anywhere in stored data is reported as damage, with the number of entries after
 * it. */
TEST(segment, flipped)
{
    for (unsigned round = 0; round < ROUNDS; round++) {
        struct kl_segment s;
        struct image im;
        size_t which = 0;
        uint64_t before = 0;
        size_t at;

        image_init(&im);
        random_writes(&im, 2 + (unsigned)draw() % 5);
        at = (size_t)draw() % im.written;
        im.bytes[at] ^= (uint8_t)(1 << draw() % 8);
        while (at >= 8 && at >= im.at[which + 1]) {
            before += im.n[which++];
        }
        s = scan(&im);
        CHECK(s.tail == KL_SEGMENT_DAMAGED);
        CHECK_EQ(s.n, before);
        CHECK_EQ(s.behind, im.entries - before - (at < 8 ? 0 : im.n[which]));
        free(im.bytes);
    }
}

/* A truncated segment scans as intact only if it ends at a batch boundary. */
TEST(segment, cut_short)
{
    for (unsigned round = 0; round < 200; round++) {
        struct kl_segment s = {.ask = UINT64_MAX};
        struct image im;
        size_t len;

        image_init(&im);
        random_writes(&im, 3);
        len = 1 + (size_t)draw() % (im.end - 1);
        kl_segment_scan(kl_bytes_of(im.bytes, len), round % 2 == 0, &s);
        CHECK(s.n < im.entries && s.end < im.end);
        CHECK(s.tail != KL_SEGMENT_WHOLE || s.end == len || len == 8);
        free(im.bytes);
    }
}

/* Scanning 8 MiB of data that is crafted to be slow finishes and finds no entries. */
TEST(segment, hostile)
{
    enum { LONG = 8 << 20 };
    uint8_t *bytes = calloc(1, LONG);
    struct kl_segment s = {.ask = UINT64_MAX};

    assert_non_null(bytes);
    put(bytes, 1, 8);
    for (size_t at = 8; at + 16 <= LONG; at += 16) {
        put(bytes + at, 0x70000, 8); /* serves as both a term and an entry count */
        put(bytes + at + 8, 1, 8);
    }
    kl_segment_scan(kl_bytes_of(bytes, LONG), false, &s);
    CHECK(s.tail != KL_SEGMENT_WHOLE && s.n == 0);
    free(bytes);
}
