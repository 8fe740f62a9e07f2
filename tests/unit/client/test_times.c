/* Tests how the command line reads and describes a time in the past. */
#include "tests/lib/test.h"

#include "client/cli/util/times.h"
#include "client/cli/util/util.h"

#include <stdlib.h>
#include <string.h>

#define NOW_MS UINT64_C(1767396600250) /* 2026-01-02T23:30:00.250Z, which is 3 January in CET. */
#define CET    "CET-1CEST,M3.5.0,M10.5.0/3"

TEST(times, forms_and_zones)
{
    static const char *const cases[][2] = {
        {"2026-01-02T14:05:06.7899Z", "2026-01-02T14:05:06.789Z"},
        {"2026-01-02T14:05:06.7-02:00", "2026-01-02T16:05:06.700Z"},
        {"2026-01-02 14:05", "2026-01-02T13:05:00.000Z"},
        {"2025-07-02 14:05", "2025-07-02T12:05:00.000Z"},
        {"2026-01-02", "2026-01-01T23:00:00.000Z"},
        {"Jan  2 2026  2:05PM", "2026-01-02T13:05:00.000Z"},                /* SQL Server */
        {"Friday, January 2, 2026 2:05:06 PM", "2026-01-02T13:05:06.000Z"}, /* PowerShell */
        {"0:05", "2026-01-02T23:05:00.000Z"},
        {"14:05Z", "2026-01-02T14:05:00.000Z"},
        {"08:00+09:00", "2026-01-02T23:00:00.000Z"},
        {"90d", "2025-10-04T23:30:00.250Z"},
        {"2025-10-26 01:59", "2025-10-25T23:59:00.000Z"},
        {"2025-10-26 03:00", "2025-10-26T02:00:00.000Z"},
        {"2025-10-26 02:30", "refused"}, /* This time occurs twice. */
        {"2025-03-30 02:30", "refused"}, /* This time is skipped. */
        {"", "refused"},
        {"14", "refused"},
        {"24:00", "refused"},
        {"14:05 pm", "refused"},
        {"2026-02-30", "refused"},
        {"1970-01-01 00:30", "refused"},
        {"30000d", "refused"},
    };
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct kl_user_time time;
        const bool ok = kl_cli_past_time_read(cases[i][0], NOW_MS, &time) == NULL;

        CHECK_STR(ok ? kl_cli_exact_time(&cli, time.ms) : "refused", cases[i][1]);
    }
    kl_cli_free_all(&cli);
}

TEST(times, a_period_includes_all_of_its_named_end)
{
    static const char *const cases[][2] = {
        {"2026-01-02", "2026-01-02T22:59:59.999Z"},
        {"2025-03-30", "2025-03-30T21:59:59.999Z"},
        {"2025-10-26", "2025-10-26T22:59:59.999Z"},
        {"2026-01-02T14:05+01:00", "2026-01-02T13:05:59.999Z"},
        {"2026-01-02 14:05 UTC", "2026-01-02T14:05:59.999Z"},
        {"20260102T140506Z", "2026-01-02T14:05:06.999Z"},
        {"2026-01-02T14:05:06.007Z", "2026-01-02T14:05:06.007Z"},
        {"14:05", "2026-01-03T13:05:59.999Z"},
        {"2h", "2026-01-02T21:30:00.250Z"},
    };
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct kl_user_time time;

        CHECK(kl_cli_past_time_read(cases[i][0], NOW_MS, &time) == NULL);
        CHECK_STR(kl_cli_exact_time(&cli, time.last_ms), cases[i][1]);
    }
    kl_cli_free_all(&cli);
}

TEST(times, every_option_accepts_the_printed_forms)
{
    static const char *const cases[][2] = {
        {"2026-01-02 14:05 UTC", "2026-01-02T14:05:00.000Z"},
        {"2026-01-03 00:30:00 CET", "2026-01-02T23:30:00.000Z"},
        {"2025-10-26 02:30:00 CEST", "2025-10-26T00:30:00.000Z"},
        {"2025-10-26 02:30:00 CET", "2025-10-26T01:30:00.000Z"},
        {"20260102T140506Z", "2026-01-02T14:05:06.000Z"},
        {"1767396600", "2026-01-02T23:30:00.000Z"},
        {"1767396600250", "2026-01-02T23:30:00.250Z"},
        {"2026-01-02T23:30:00.250Z (2026-01-03 00:30:00 CET, 25 minutes ago)",
         "2026-01-02T23:30:00.250Z"},
        {"@1767396600", "2026-01-02T23:30:00.000Z"},
        /* date, with its options and in English locales */
        {"Fri Jan  2 14:05:06 UTC 2026", "2026-01-02T14:05:06.000Z"},
        {"Fri Jan  2 02:05:06 PM CET 2026", "2026-01-02T13:05:06.000Z"},
        {"Fri 02 Jan 2026 12:05:06 AM GMT", "2026-01-02T00:05:06.000Z"},
        {"Fri  2 Jan 14:05:06 +03 2026", "2026-01-02T11:05:06.000Z"},
        {"Fri, 02 Jan 2026 14:05:06 -0330", "2026-01-02T17:35:06.000Z"},
        {"2026-01-02 14:05:06+00:00", "2026-01-02T14:05:06.000Z"},
        {"2026-01-02T14:05:06,789123456+01:00", "2026-01-02T13:05:06.789Z"},
        /* PostgreSQL, SQL Server, Go, systemd and openssl */
        {"2026-01-02 14:05:06.789123+01", "2026-01-02T13:05:06.789Z"},
        {"2026-01-02 14:05:06.7890000 +05:30", "2026-01-02T08:35:06.789Z"},
        {"2026-01-02 14:05:06.789 -0500 EST", "2026-01-02T19:05:06.789Z"},
        {"2026-01-02 14:05:06.789123456 -0300 -03 m=+86400.000012345", "2026-01-02T17:05:06.789Z"},
        {"2026-01-02 14:05:06 -0300 -04", "refused"},
        {"@2030010214", "2034-04-30T11:43:34.000Z"},
        {"2030130214", "2034-05-01T21:03:34.000Z"},
        {"Fri 2026-01-02 14:05:06 CET", "2026-01-02T13:05:06.000Z"},
        {"Jan  2 14:05:06 2026 GMT", "2026-01-02T14:05:06.000Z"},
        {"2026-01-02 14:05 IST", "refused"},
        {"2026-01-02 14:05+02:00 UTC", "refused"},
        {"20260230T140506Z", "refused"},
        {"20260102", "refused"},
    };
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct kl_user_time past = {0, 0}, zoned = {0, 0};
        const bool ok = kl_cli_past_time_read(cases[i][0], NOW_MS, &past) == NULL;

        CHECK_STR(ok ? kl_cli_exact_time(&cli, past.ms) : "refused", cases[i][1]);
        CHECK_EQ(kl_user_time_read(cases[i][0], 0, &zoned) == NULL, ok);
        CHECK_EQ(zoned.ms, past.ms);
    }
    kl_cli_free_all(&cli);
}

TEST(times, a_refusal_names_its_cause)
{
    static const char *const cases[][2] = {
        {"2026-01-02 14:05:06", "no zone"},
        {"2026-02-30", "does not exist"},
        {"2026-01-02T24:00Z", "does not exist"},
        {"2026-01-02 14:05 IST", "neither UTC nor"},
        {"2026-01-02 14:05+02:00 UTC", "differ"},
        {"Sat Jan  2 14:05:06 UTC 2026", "another day of the week"},
        {"Jan  2 14:05:06 UTC", "full date"},
        {"14:05Z", "full date"},
        {"2026-01-02 14:05 PM UTC", "from 1 to 12"},
        {"1969-12-31", "1970 to 9999"},
        {"9999-12-31T23:00-02:00", "1970 to 9999"},
        {"2026-01-02 2026-01-03", "write it like"},
        {"2026-01-02 14:05Z tomorrow", "write it like"},
        {"2030010214", "put @ before"},
        {"01/02/2026", "write it like"},
    };
    struct kl_user_time time;

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const char *why = kl_user_time_read(cases[i][0], 0, &time);

        CHECK_STR(why != NULL && strstr(why, cases[i][1]) != NULL ? cases[i][1] : cases[i][0],
                  cases[i][1]);
    }
}

TEST(times, description_names_the_zone_and_the_distance)
{
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    CHECK_STR(kl_cli_describe_time(&cli, NOW_MS, NOW_MS + 1500000),
              "2026-01-02T23:30:00.250Z (2026-01-03 00:30:00 CET, 25 minutes ago)");
    CHECK_EQ(setenv("TZ", "UTC0", 1), 0);
    CHECK_STR(kl_cli_describe_time(&cli, NOW_MS, NOW_MS - 1000),
              "2026-01-02T23:30:00.250Z (UTC, 1 second from now)");
    kl_cli_free_all(&cli);
}
