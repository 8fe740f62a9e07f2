/* Tests the entries that a replica keeps for archivers, and the lag that it reports. */
#include "server/raft/group/tail.h"

#include "common/formats/archive_segment.h"
#include "tests/lib/test.h"

enum { START_MS = 1000000, ENTRY_LEN = 4096, AGE_MS = 600000, DAY_MS = 86400000 };

static uint64_t now_ms;

static uint64_t read_ms(void *ctx)
{
    (void)ctx;
    return now_ms;
}

static uint64_t read_us(void *ctx)
{
    return 1000 * read_ms(ctx);
}

static void start(struct kl_tail *t)
{
    static const struct kl_clock clock = {NULL, read_us, read_ms};

    now_ms = START_MS;
    kl_tail_init(t, &clock, 1 << 20, UINT64_C(1000) * AGE_MS);
}

/* Entry N has the timestamp START_MS + N. */
static void add(struct kl_tail *t, uint64_t first, uint64_t last)
{
    uint8_t entry[ENTRY_LEN] = {0};

    for (uint64_t index = first; index <= last; index++) {
        kl_put_be64(entry + 8, START_MS + index);
        kl_tail_add(t, index, kl_bytes_of(entry, sizeof entry));
    }
}

static void report(struct kl_tail *t, uint64_t stored)
{
    kl_tail_report(t, &(struct kl_archive_progress){stored, stored, START_MS + stored, now_ms});
}

/* Returns the number of entries after `index`, or -1 if they are gone. */
static int count_after(struct kl_tail *t, uint64_t index)
{
    struct kl_log_position position = {index, START_MS + index};
    struct kl_archive_progress progress;
    bool more = true;
    int n = 0;

    (void)kl_tail_trim(t, &progress);
    while (more) {
        struct kl_buf page = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
        struct kl_bytes entry;

        if (kl_tail_read(t, &position, &page, &more) != KL_OK) {
            return -1;
        }
        CHECK(page.len < KL_FRAME_BODY_MAX * 3 / 4);
        for (struct kl_bytes rest = kl_buf_bytes(&page);
             kl_archive_entries_next(&rest, &index, &entry); n++) {
            CHECK_EQ(kl_get_be64(entry.ptr + 8), START_MS + index);
        }
        kl_buf_wipe(&page);
    }
    return n;
}

TEST(tail, keeps_nothing_without_an_archiver)
{
    struct kl_tail t;

    start(&t);
    add(&t, 1, 5);
    CHECK_EQ(t.bytes, 0);
    CHECK_EQ(count_after(&t, 4), -1);
    CHECK_EQ(count_after(&t, 5), 0);
    CHECK(!kl_tail_status(&t).known);
    kl_tail_done(&t);
}

TEST(tail, is_limited_in_size_and_age)
{
    struct kl_tail t;

    start(&t);
    report(&t, 0);
    add(&t, 1, 250);
    CHECK_EQ(count_after(&t, 0), 250);
    add(&t, 251, 1000);
    CHECK_EQ(count_after(&t, 700), -1);
    CHECK_EQ(count_after(&t, 800), 200);
    now_ms += AGE_MS + 1;
    CHECK_EQ(count_after(&t, 999), -1);
    CHECK_EQ(count_after(&t, 1000), 0);
    kl_tail_done(&t);
}

TEST(tail, never_continues_after_a_hole_or_another_history)
{
    struct kl_buf page = KL_BUF(KL_ARCHIVE_ENTRIES_MAX);
    struct kl_tail t;
    bool more;

    start(&t);
    report(&t, 0);
    add(&t, 1, 3);
    add(&t, 5, 6);
    CHECK_EQ(count_after(&t, 3), 2);
    CHECK_EQ(count_after(&t, 4), -1);
    CHECK_EQ(count_after(&t, 7), -1);
    CHECK_STATUS(kl_tail_read(&t, &(struct kl_log_position){3, 77}, &page, &more), KL_NOT_FOUND);
    kl_tail_skip(&t, 20);
    add(&t, 21, 22);
    CHECK_EQ(count_after(&t, 6), -1);
    CHECK_EQ(count_after(&t, 20), 2);
    kl_tail_done(&t);
}

TEST(tail, waits_for_the_slowest_archiver_while_it_calls)
{
    struct kl_tail t;

    start(&t);
    report(&t, 0);
    add(&t, 1, 10);
    for (int s = 0; s < 100; s++, now_ms += 1000) {
        report(&t, 9);
        CHECK_EQ(count_after(&t, 2), 8);
        report(&t, 2);
    }
    for (int s = 0; s < 61; s++, now_ms += 1000) {
        report(&t, 9);
    }
    CHECK_EQ(count_after(&t, 8), -1);
    CHECK_EQ(count_after(&t, 9), 1);
    kl_tail_done(&t);
}

TEST(tail, reports_the_oldest_entry_that_is_not_stored)
{
    struct kl_tail t;

    start(&t);
    report(&t, 0);
    add(&t, 1, 10);
    now_ms += 100;
    CHECK_EQ(kl_tail_status(&t).lag_ms, 99);
    CHECK(kl_tail_status(&t).empty);
    report(&t, 7);
    CHECK(!kl_tail_status(&t).empty);
    report(&t, 3);
    CHECK_EQ(kl_tail_status(&t).lag_ms, 92);
    report(&t, 10);
    now_ms += DAY_MS;
    CHECK_EQ(kl_tail_status(&t).lag_ms, 0);
    CHECK(kl_tail_status(&t).silent_ms > DAY_MS - 10);
    now_ms += UINT64_C(7) * DAY_MS;
    CHECK(!kl_tail_status(&t).known);
    kl_tail_done(&t);
}
