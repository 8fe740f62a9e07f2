/* Tests how the command line reads and describes a time in the past. */
#include "tests/lib/test.h"

#include "client/cli/util/times.h"
#include "client/cli/util/util.h"

#include <stdlib.h>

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
        uint64_t ms = 0;
        const bool ok = kl_cli_past_time_parse(cases[i][0], NOW_MS, &ms);

        CHECK_STR(ok ? kl_cli_exact_time(&cli, ms) : "refused", cases[i][1]);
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
    };
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        uint64_t ms = 0;

        CHECK(kl_cli_past_time_parse(cases[i][0], NOW_MS, &ms));
        CHECK_STR(kl_cli_exact_time(&cli, kl_cli_past_time_end(cases[i][0], ms)), cases[i][1]);
    }
    CHECK_EQ(kl_cli_past_time_end("14:05", NOW_MS), NOW_MS + 59999);
    CHECK_EQ(kl_cli_past_time_end("2h", NOW_MS), NOW_MS);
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
        {"2026-01-02 14:05 IST", "refused"},
        {"2026-01-02 14:05+02:00 UTC", "refused"},
        {"20260230T140506Z", "refused"},
        {"20260102", "refused"},
    };
    struct kl_cli cli = {0};

    CHECK_EQ(setenv("TZ", CET, 1), 0);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        uint64_t ms = 0, seconds = 0;
        const bool ok = kl_cli_past_time_parse(cases[i][0], NOW_MS, &ms);

        CHECK_STR(ok ? kl_cli_exact_time(&cli, ms) : "refused", cases[i][1]);
        CHECK_EQ(kl_cli_time_parse(cases[i][0], &seconds), ok);
        CHECK_EQ(seconds, ms / 1000);
    }
    kl_cli_free_all(&cli);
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
