/*
 * Fuzzes the search of the audit log. The input's first four lines are the vault, the object, the
 * principal and the result to search for, and the rest is the audit file. A search must end, and
 * must find the same number of records in small steps as in large ones, which skip blocks of lines.
 */
#include "server/audit/search.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { INPUT_MAX = 4096, PADDING = 9000 };

struct reader {
    size_t found, room;
};

static void must(bool ok)
{
    if (!ok) {
        abort();
    }
}

static bool see(void *arg, const struct kl_audit_found *found)
{
    struct reader *r = arg;

    (void)found;
    if (r->room == 0) {
        return false;
    }
    r->room--;
    r->found++;
    return true;
}

static size_t count(struct kl_trail *trail, const struct kl_audit_query *query, size_t page)
{
    struct reader r = {0, 0};
    struct kl_audit_search s = {
        .query = query, .bytes_max = page == 1 ? 5000 : INT32_MAX, .see = see, .arg = &r};

    do {
        r.room = page;
        must(kl_trail_search(trail, trail, &s) == KL_OK);
    } while (s.more);
    return r.found;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    Kluis__V1__AuditFilter filter = KLUIS__V1__AUDIT_FILTER__INIT;
    char text[INPUT_MAX + 1] = "", path[64];
    struct kl_trail trail = {.path = path, .renaming = PTHREAD_MUTEX_INITIALIZER};
    struct kl_audit_query query;
    char *rest = text, *vault;
    int fd;

    if (size == 0 || size > INPUT_MAX) {
        return 0;
    }
    memcpy(text, data, size);
    vault = strsep(&rest, "\n");
    filter.object = strsep(&rest, "\n");
    filter.principal = strsep(&rest, "\n");
    filter.result = strsep(&rest, "\n");
    if (rest == NULL || !kl_audit_query_read(vault, &filter, &query)) {
        return 0;
    }
    fd = memfd_create("audit", MFD_CLOEXEC);
    must(fd >= 0 && dprintf(fd, "%*s\n", PADDING, "") > 0);
    must(write(fd, rest, size - (size_t)(rest - text)) >= 0);
    must(dprintf(fd, "\n%*s\n\n", (int)(size * 31 % PADDING), "") > 0);
    (void)snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
    must(count(&trail, &query, 1) == count(&trail, &query, SIZE_MAX));
    (void)close(fd);
    return 0;
}
