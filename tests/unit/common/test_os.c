/* Tests the shared wrappers of system calls, and the date parser that every front end uses. */
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "common/os/replace.h"
#include "tests/lib/test.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { LONG_LEN = 1 << 20 }; /* This is more than a pipe holds, so reads and writes are short. */

static void *write_long_text(void *arg)
{
    static uint8_t text[LONG_LEN];
    const int *fd = arg;

    text[LONG_LEN - 1] = 'z';
    return kl_os_write_all(*fd, kl_bytes_of(text, sizeof text)) && close(*fd) == 0 ? arg : NULL;
}

TEST(os, long_transfers_are_complete)
{
    static uint8_t got[LONG_LEN + 1];
    pthread_t writer;
    void *written = NULL;
    size_t len = 0;
    int ends[2];

    CHECK(pipe(ends) == 0);
    CHECK(pthread_create(&writer, NULL, write_long_text, &ends[1]) == 0);
    CHECK(kl_os_read_all(ends[0], got, 10, &len));
    CHECK_EQ(len, 10);
    CHECK(kl_os_read_all(ends[0], got, sizeof got, &len));
    CHECK_EQ(len, LONG_LEN - 10);
    CHECK_EQ(got[len - 1], 'z');
    CHECK(pthread_join(writer, &written) == 0 && written != NULL && close(ends[0]) == 0);
}

TEST(os, failures_leave_their_cause_in_errno)
{
    const int full = open("/dev/full", O_WRONLY | O_CLOEXEC);
    size_t len = 1;
    char byte;

    CHECK(!kl_os_write_all(full, kl_bytes_str("x")) && errno == ENOSPC);
    CHECK(!kl_os_read_all(full, &byte, 1, &len) && errno == EBADF && len == 0);
    CHECK(!kl_os_sync_dir("/dev/full") && errno == ENOTDIR);
    CHECK(!kl_os_sync_parent("/dev/full/file") && errno == ENOTDIR);
    CHECK(kl_os_sync_parent("a-name-in-the-current-directory"));
    CHECK(close(full) == 0);
}

static const char *text_of(int fd)
{
    static char text[64];
    size_t len = 0;

    CHECK(kl_os_read_all(fd, text, sizeof text - 1, &len) && close(fd) == 0);
    text[len] = '\0';
    return text;
}

TEST(os, a_failed_replacement_keeps_the_old_file_and_leaves_no_other)
{
    char dir[] = "/tmp/kluis-os-XXXXXX";
    char path[64], temporary[64];

    CHECK(mkdtemp(dir) != NULL);
    (void)snprintf(path, sizeof path, "%s/file", dir);
    (void)snprintf(temporary, sizeof temporary, "%s/file.new", dir);
    CHECK(kl_os_replace(dir, "file", kl_bytes_str("the first")));
    CHECK(kl_os_replace(dir, "file", kl_bytes_str("second")));

    CHECK(symlink("/dev/full", temporary) == 0);
    CHECK(!kl_os_replace(dir, "file", kl_bytes_str("third")) && errno == ENOSPC);
    CHECK(!kl_os_complete_file(open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600),
                               kl_bytes_str("fourth"), temporary, path, false) &&
          errno == EEXIST);
    CHECK_STR(text_of(open(path, O_RDONLY | O_CLOEXEC)), "second");
    CHECK(unlink(path) == 0 && rmdir(dir) == 0);
}

TEST(os, a_deadline_is_normalised)
{
    const uint64_t before = kl_os_monotonic_us();
    const struct timespec at = kl_os_deadline(1999999);
    const uint64_t us = (uint64_t)at.tv_sec * 1000000 + (uint64_t)at.tv_nsec / 1000;

    CHECK(at.tv_nsec < 1000000000);
    CHECK(us >= before + 1999999 && us <= kl_os_monotonic_us() + 1999999);
}

TEST(datetime, dates_that_do_not_exist_are_refused)
{
    static const char *const wrong[] = {"2027-02-31T00:00:00Z",
                                        "2027-02-29",
                                        "2027-13-01",
                                        "2027-01-01T24:00:00Z",
                                        "2027-01-01T00:00:00+24:00",
                                        "2027-01-01T00:00:00+01:",
                                        "1969-12-31"};
    uint64_t seconds;

    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        CHECK(!kl_datetime_parse(wrong[i], KL_DATETIME_STRICT, &seconds));
        CHECK(!kl_datetime_parse(wrong[i], KL_DATETIME_LENIENT, &seconds));
    }
}

TEST(datetime, zones)
{
    static const char *const same[] = {"2028-02-29T03:04:05", "2028-02-29T04:04:05.678+01",
                                       "2028-02-29T02:04:05 -0100"};
    char text[KL_DATETIME_LEN];
    uint64_t seconds = 0;

    for (size_t i = 0; i < sizeof same / sizeof same[0]; i++) {
        CHECK(!kl_datetime_parse(same[i], KL_DATETIME_STRICT, &seconds));
        CHECK(kl_datetime_parse(same[i], KL_DATETIME_LENIENT, &seconds));
        CHECK(kl_datetime_format(seconds, text));
        CHECK_STR(text, "2028-02-29T03:04:05Z");
    }
    CHECK(!kl_datetime_format(UINT64_MAX, text));
    CHECK_STR(text, "");
}

/* The Graph API has always accepted these, and clients write the first one for "never". */
TEST(datetime, lenient_rules_accept_the_edges_of_the_calendar)
{
    static const char *const pairs[][2] = {{"9999-12-31T23:59:59-05:00", "9999-12-31T23:59:59Z"},
                                           {"2026-12-31T23:59:60Z", "2027-01-01T00:00:00Z"}};
    char text[KL_DATETIME_LEN];
    uint64_t seconds = 0;

    for (size_t i = 0; i < sizeof pairs / sizeof pairs[0]; i++) {
        CHECK(!kl_datetime_parse(pairs[i][0], KL_DATETIME_STRICT, &seconds));
        CHECK(kl_datetime_parse(pairs[i][0], KL_DATETIME_LENIENT, &seconds));
        CHECK(kl_datetime_format(seconds, text));
        CHECK_STR(text, pairs[i][1]);
    }
}
