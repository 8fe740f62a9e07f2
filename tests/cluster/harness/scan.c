/* Searches files and process memory for bytes that must not be there (see scan.h). */
#include "tests/cluster/harness/scan.h"

#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <inttypes.h>
#include <limits.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Larger regions that are excluded from core dumps belong to a sanitizer. */
enum { HIDDEN_MAX = 64 << 20 };

/* Searches the bytes from offset `from` to offset `to` of an open file. */
static bool range_has(int fd, uint64_t from, uint64_t to, scan_fn fn, const void *arg)
{
    static char buf[SCAN_CHUNK + SCAN_OVERLAP];
    bool found = false;

    while (from < to && !found) {
        size_t want = to - from < sizeof buf ? (size_t)(to - from) : sizeof buf;
        ssize_t n = pread(fd, buf, want, (off_t)from);

        if (n <= 0) {
            break;
        }
        /* Skip all-zero chunks, which are common in preallocated files. */
        found =
            (buf[0] != 0 || memcmp(buf, buf + 1, (size_t)n - 1) != 0) && fn(arg, buf, (size_t)n);
        from += (size_t)n == want && want == sizeof buf ? SCAN_CHUNK : (size_t)n;
    }
    return found;
}

bool scan_tree(const char *dir, scan_fn fn, const void *arg)
{
    DIR *d = opendir(dir);
    struct dirent *e;
    bool found = false;

    while (d != NULL && !found && (e = readdir(d)) != NULL) {
        char path[PATH_MAX];
        struct stat s;
        int fd;

        if (strcmp(e->d_name, ".") == 0 || strcmp(e->d_name, "..") == 0 ||
            snprintf(path, sizeof path, "%s/%s", dir, e->d_name) >= (int)sizeof path ||
            lstat(path, &s) != 0) {
            continue;
        }
        if (S_ISDIR(s.st_mode)) {
            found = scan_tree(path, fn, arg);
            continue;
        }
        fd = open(path, O_RDONLY | O_CLOEXEC);
        found = fd >= 0 && range_has(fd, 0, (uint64_t)s.st_size, fn, arg);
        if (found) {
            print_error("found in %s\n", path);
        }
        (void)close(fd);
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return found;
}

/* Decides from a mapping's flags whether to search it: "rd" means readable, "dd" excluded from core
 * dumps, and "lo" locked against swapping. */
static bool may_leave(const char *flags, uint64_t size, bool hidden)
{
    if (strstr(flags, " dd") == NULL) {
        return true;
    }
    return size <= HIDDEN_MAX && (hidden || strstr(flags, " lo") == NULL);
}

/* Searches the pages that are in memory or swapped out. Reading the others would take most of the
 * time, although they hold only zeros or the unchanged contents of a file. Their size is
 * subtracted from *searched. */
static bool used_pages_have(int mem, int pagemap, uint64_t from, uint64_t to, scan_fn fn,
                            const void *arg, uint64_t *searched)
{
    enum { BATCH = 1024, PRESENT_OR_SWAPPED_SHIFT = 62 };
    const uint64_t page = (uint64_t)sysconf(_SC_PAGESIZE);
    uint64_t entries[BATCH];

    for (uint64_t at = from, i = 0; at < to; at += page, i++) {
        if (i % BATCH == 0 && pread(pagemap, entries, sizeof entries,
                                    (off_t)(at / page * sizeof entries[0])) != sizeof entries) {
            break; /* The rest is searched in full. */
        }
        if (entries[i % BATCH] >> PRESENT_OR_SWAPPED_SHIFT == 0) {
            if (range_has(mem, from, at, fn, arg)) {
                return true;
            }
            from = at + page;
            *searched -= page;
        }
    }
    return range_has(mem, from, to, fn, arg);
}

bool scan_memory(pid_t pid, bool hidden, scan_fn fn, const void *arg, uint64_t *dumped)
{
    char path[64];
    char line[512];
    uint64_t from = 0;
    uint64_t to = 0;
    bool found = false;
    FILE *maps;
    int mem;
    int pagemap;

    (void)snprintf(path, sizeof path, "/proc/%d/mem", (int)pid);
    mem = open(path, O_RDONLY | O_CLOEXEC);
    (void)snprintf(path, sizeof path, "/proc/%d/pagemap", (int)pid);
    pagemap = open(path, O_RDONLY | O_CLOEXEC);
    (void)snprintf(path, sizeof path, "/proc/%d/smaps", (int)pid);
    maps = fopen(path, "re");
    CHECK(mem >= 0 && maps != NULL);
    *dumped = 0;
    while (!found && fgets(line, sizeof line, maps) != NULL) {
        char *end;
        uint64_t begin = strtoull(line, &end, 16);

        if (*end == '-') {
            from = begin;
            to = strtoull(end + 1, NULL, 16);
        } else if (strncmp(line, "VmFlags: rd", 11) == 0 && may_leave(line, to - from, hidden)) {
            *dumped += to - from;
            found = used_pages_have(mem, pagemap, from, to, fn, arg, dumped);
            if (found) {
                print_error("found between %" PRIx64 " and %" PRIx64 "\n", from, to);
            }
        }
    }
    (void)fclose(maps);
    (void)close(pagemap);
    (void)close(mem);
    return found;
}
