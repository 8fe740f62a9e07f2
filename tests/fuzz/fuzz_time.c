/* Fuzzes the reader of times in options. A time that it accepts must survive being printed. */
#include "common/os/datetime.h"
#include "common/os/user_time.h"

#include <stdio.h>
#include <stdlib.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static void check(const char *text, uint64_t now_ms)
{
    struct kl_user_time read, again;

    if (kl_user_time_read(text, now_ms, &read) == NULL &&
        (read.last_ms < read.ms ||
         kl_user_time_read(kl_exact_time(read.ms).text, 0, &again) != NULL ||
         again.ms != read.ms)) {
        abort();
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    char text[128];

    (void)snprintf(text, sizeof text, "%.*s", (int)size, size == 0 ? "" : (const char *)data);
    check(text, 0);
    check(text, UINT64_C(1767396600250));
    return 0;
}
