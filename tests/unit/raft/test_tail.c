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

/* ---- the position of each archiver ---- */

enum { REAL = 11, TRIAL = 22 };

static void call(struct kl_tail *t, uint64_t archiver, uint64_t stored, const char *problem)
{
    const struct kl_archive_progress progress = {stored, stored, START_MS + stored, now_ms};

    kl_tail_report(t, &progress);
    kl_tail_report_position(t, archiver, &progress, problem);
}

static struct kl_archive_status status_of(struct kl_tail *t, uint64_t archiver)
{
    return kl_tail_position_status(t, archiver, START_MS);
}

static void start_with_entries(struct kl_tail *t)
{
    start(t);
    report(t, 0);
    add(t, 1, 10);
    now_ms += 100;
}

TEST(tail, one_archiver_never_hides_another)
{
    struct kl_archive_progress progress;
    struct kl_tail t;

    start_with_entries(&t);
    call(&t, REAL, 10, "");
    add(&t, 11, 12);
    now_ms += UINT64_C(30) * DAY_MS;
    (void)kl_tail_trim(&t, &progress);
    call(&t, TRIAL, 12, "");
    CHECK_EQ(status_of(&t, TRIAL).lag_ms, 0);
    CHECK_EQ(status_of(&t, TRIAL).silent_ms, 0);
    CHECK_EQ(status_of(&t, REAL).lag_ms, now_ms - START_MS - 11);
    CHECK_EQ(status_of(&t, REAL).silent_ms, UINT64_C(30) * DAY_MS);
    CHECK(status_of(&t, 33).empty && !status_of(&t, 33).heard);
    CHECK_EQ(status_of(&t, 33).silent_ms, now_ms - START_MS);
    kl_tail_done(&t);
}

TEST(tail, the_furthest_chain_counts_while_it_is_reported)
{
    struct kl_tail t;

    start_with_entries(&t);
    for (int s = 0; s < 100; s++, now_ms += 1000) {
        call(&t, REAL, 10, "");
        call(&t, REAL, 0, "");
        CHECK(!status_of(&t, REAL).empty);
        CHECK_EQ(status_of(&t, REAL).lag_ms, 0);
    }
    for (int s = 0; s < 21; s++, now_ms += 1000) {
        call(&t, REAL, 7, "");
    }
    CHECK_EQ(status_of(&t, REAL).lag_ms, now_ms - START_MS - 8);
    kl_tail_done(&t);
}

TEST(tail, a_problem_counts_at_once_and_outlasts_another_chain)
{
    struct kl_tail t;

    start_with_entries(&t);
    call(&t, REAL, 10, "");
    for (uint64_t s = 0; s < 100; s++, now_ms += 1000) {
        call(&t, REAL, 10, "not mounted");
        call(&t, REAL, 10, "");
        CHECK(status_of(&t, REAL).empty);
        CHECK(strcmp(status_of(&t, REAL).problem, "not mounted") == 0);
        CHECK(strcmp(kl_tail_status(&t).problem, "not mounted") == 0);
        CHECK(status_of(&t, REAL).lag_ms >= 1000 * s);
    }
    now_ms += 3000;
    call(&t, REAL, 10, "");
    CHECK(!status_of(&t, REAL).empty && status_of(&t, REAL).problem[0] == 0);
    CHECK_EQ(status_of(&t, REAL).lag_ms, 0);
    kl_tail_done(&t);
}

TEST(tail, a_follower_takes_only_newer_and_whole_positions)
{
    uint8_t older[KL_ARCHIVER_POSITIONS_LEN_MAX], newer[KL_ARCHIVER_POSITIONS_LEN_MAX];
    struct kl_tail leader, follower;
    size_t older_len, newer_len;

    start_with_entries(&follower);
    start_with_entries(&leader);
    call(&leader, REAL, 5, "");
    older_len = kl_tail_write_positions(&leader, true, older);
    call(&leader, REAL, 7, "");
    call(&leader, TRIAL, 7, "damaged");
    newer_len = kl_tail_write_positions(&leader, true, newer);
    kl_tail_learn_positions(&follower, kl_bytes_of(newer, newer_len - 1));
    CHECK(!status_of(&follower, TRIAL).heard);
    kl_tail_learn_positions(&follower, kl_bytes_of(newer, newer_len));
    CHECK(kl_tail_positions_changed(&follower));
    kl_tail_learn_positions(&follower, kl_bytes_of(older, older_len));
    CHECK(!kl_tail_positions_changed(&follower));
    CHECK_EQ(status_of(&follower, REAL).lag_ms, 92);
    CHECK(strcmp(status_of(&follower, TRIAL).problem, "damaged") == 0);
    kl_tail_done(&leader);
    kl_tail_done(&follower);
}

TEST(tail, a_full_table_drops_the_longest_silence)
{
    struct kl_archived file;
    struct kl_tail t;

    start_with_entries(&t);
    for (uint64_t id = 100; id < 200; id++, now_ms++) {
        call(&t, REAL, 10, "");
        call(&t, id, 10, "a problem");
    }
    CHECK(status_of(&t, REAL).heard && status_of(&t, 199).heard);
    CHECK(status_of(&t, 100).empty && !status_of(&t, 100).heard);
    CHECK_EQ(kl_tail_write_positions(&t, false, file.positions), sizeof file.positions);
    kl_tail_done(&t);
}
