/*
 * Configures gcc's ThreadSanitizer in every program of the thread-sanitized build. The settings are
 * linked in, so they also hold in a process with an empty environment.
 *
 * The system's libraries are not instrumented. The sanitizer sees their calls of functions such as
 * memcpy() and free(), but not the atomics that order those calls, so it finds false races. Its own
 * means of dropping them are too coarse:
 *
 * - "race:" matches any frame of either access, so it hides races in our callbacks.
 * - "race_top:" sees only memcpy(), and not its caller.
 * - "called_from_lib:" also hides the library's locks, so the accesses that they order seem to race.
 * - "ignore_noninstrumented_modules" counts no module as instrumented on Linux.
 *
 * So is_false_race() decides, by the owner of the memory and the code that made each access. This
 * file is not instrumented, and the runtime handles one report at a time.
 */
#include <fcntl.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { FRAMES_MAX = 64, TEXT_MAX = 1024, ANCESTORS_MAX = 64 };

/* The runtime defines these functions. gcc installs no header for those that read a report. */
int report_data(void *report, const char **kind, int *count, int *stacks, int *accesses,
                int *locations, int *mutexes, int *threads, int *thread_ids, void **sleep_frames,
                size_t frames_max) __asm__("__tsan_get_report_data");
int report_access(void *report, size_t index, int *thread, void **address, int *size, int *writes,
                  int *atomic, void **frames, size_t frames_max) __asm__("__tsan_get_report_mop");
int report_location(void *report, size_t index, const char **kind, void **global, size_t *start,
                    size_t *size, int *thread, int *fd, int *suppressable, void **frames,
                    size_t frames_max) __asm__("__tsan_get_report_loc");
void symbolize(void *pc, const char *format, char *out,
               size_t size) __asm__("__sanitizer_symbolize_pc");
int module_of(void *address, char *out, size_t size,
              void **offset) __asm__("__sanitizer_get_module_and_offset_for_pc");
void set_report_path(const char *prefix) __asm__("__sanitizer_set_report_path");

/* These replace weak functions of the runtime. The last one is __tsan::OnReport(). */
const char *default_options(void) __asm__("__tsan_default_options");
const char *default_suppressions(void) __asm__("__tsan_default_suppressions");
bool drops_report(void *report, bool suppressed) __asm__("_ZN6__tsan8OnReportEPKNS_10ReportDescEb");

/* OURS includes every library that needs no exception. */
enum owner { OURS, UNKNOWN, RUNTIME, OPENSSL, LEVELDB, NNG };
/* Our locations are the stacks, and the variables, heap blocks and descriptors that we created. */
enum location { OUR_LOCATION, OTHER_MEMORY, OTHER_DESCRIPTOR };

/* Returns the owner of the code or the global variable at this address. */
static enum owner owner_at(void *address)
{
    static const struct {
        const char *file;
        enum owner owner;
    } libraries[] = {
        {"/libtsan.so", RUNTIME},    {"/libcrypto.so", OPENSSL}, {"/libssl.so", OPENSSL},
        {"/libleveldb.so", LEVELDB}, {"/libstdc++.so", LEVELDB}, {"/libnng.so", NNG},
    };
    char path[TEXT_MAX] = "";
    void *offset;

    (void)module_of(address, path, sizeof path, &offset);
    for (size_t i = 0; i < sizeof libraries / sizeof libraries[0]; i++) {
        if (strstr(path, libraries[i].file) != NULL) {
            return libraries[i].owner;
        }
    }
    return OURS;
}

/* Returns true if the path of the source file of this code contains the text. */
static bool source_has(void *pc, const char *text)
{
    char source[TEXT_MAX] = "";

    symbolize(pc, "%s", source, sizeof source);
    return strstr(source, text) != NULL;
}

/* Skips the frames of an intercepted function, such as memcpy(). A stack ends with NULL. */
static void *const *caller(void *const *frames)
{
    while (frames[0] != NULL && owner_at(frames[0]) == RUNTIME) {
        frames++;
    }
    return frames;
}

/* Returns the maker of the access or allocation with this stack. The
 * allocator hooks act for OpenSSL. The stack of an old access may be lost, which gives UNKNOWN. */
static enum owner maker(void *const *frames)
{
    frames = caller(frames);
    if (frames[0] == NULL) {
        return UNKNOWN;
    }
    for (size_t i = 1; frames[i] != NULL; i++) {
        if (owner_at(frames[i]) == OPENSSL &&
            source_has(frames[i - 1], "server/crypto/private.c")) {
            return OPENSSL;
        }
    }
    return owner_at(frames[0]);
}

/* Reads the stack of the later access with index 0, and of the earlier one with index 1. */
static void read_access(void *report, size_t index, void **frames)
{
    void *address;
    int unused;

    (void)report_access(report, index, &unused, &address, &unused, &unused, &unused, frames,
                        FRAMES_MAX);
}

/* Returns true if this code is an intercepted function whose name contains the text. */
static bool intercepts(void *pc, const char *text)
{
    char function[TEXT_MAX] = "";

    if (owner_at(pc) == RUNTIME) {
        symbolize(pc, "%f", function, sizeof function);
    }
    return strstr(function, text) != NULL;
}

/* Returns true if this code is an intercepted function that creates or closes a descriptor. Such a
 * function frees the runtime's own record of the last descriptor with that number. */
static bool replaces_descriptor(void *pc)
{
    static const char *const parts[] = {"accept",       "close",    "connect", "dup",
                                        "epoll_create", "eventfd",  "inotify", "open",
                                        "pipe",         "signalfd", "socket",  "tmpfile"};

    for (size_t i = 0; i < sizeof parts / sizeof parts[0]; i++) {
        if (intercepts(pc, parts[i])) {
            return true;
        }
    }
    return false;
}

/* Uses the source file instead of the module, because libraft may be linked statically. */
static bool is_our_code(void *pc)
{
    return pc != NULL && (source_has(pc, "/server/") || source_has(pc, "/client/") ||
                          source_has(pc, "/common/") || source_has(pc, "/tests/"));
}

static enum location location_of(void *report)
{
    void *frames[FRAMES_MAX + 1] = {NULL};
    const char *kind;
    void *global;
    size_t start, size;
    int unused;

    (void)report_location(report, 0, &kind, &global, &start, &size, &unused, &unused, &unused,
                          frames, FRAMES_MAX);
    if (strcmp(kind, "fd") == 0) {
        return is_our_code(*caller(frames)) ? OUR_LOCATION : OTHER_DESCRIPTOR;
    }
    if (strcmp(kind, "heap") == 0) {
        return maker(frames) == OURS ? OUR_LOCATION : OTHER_MEMORY;
    }
    return strcmp(kind, "global") != 0 || owner_at(global) == OURS ? OUR_LOCATION : OTHER_MEMORY;
}

static bool is_false_race(void *report)
{
    const char *kind;
    void *frames[2][FRAMES_MAX + 1] = {{NULL}};
    void *sleep_frame;
    int locations, unused;
    enum location location;
    enum owner later, earlier;

    (void)report_data(report, &kind, &unused, &unused, &unused, &locations, &unused, &unused,
                      &unused, &sleep_frame, 1);
    /* A report has no location for mapped memory, or for a block that is being freed. */
    location = locations == 0 ? OTHER_MEMORY : location_of(report);
    if (strcmp(kind, "data-race") != 0 || location == OUR_LOCATION) {
        return false;
    }
    read_access(report, 0, frames[0]);
    read_access(report, 1, frames[1]);
    /* libuv closes descriptors with a bare system call, and the sanitizer does not see openat()
     * either. So it takes the next file with the same number for the old one. */
    if (location == OTHER_DESCRIPTOR || (locations == 0 && replaces_descriptor(frames[0][0]))) {
        return true;
    }
    later = maker(frames[0]);
    earlier = maker(frames[1]);
    /* A block that our code frees is ours. */
    if (locations == 0 && later == OURS &&
        (intercepts(frames[0][0], "free") || intercepts(frames[0][0], "realloc"))) {
        return false;
    }
    /* OpenSSL's reference counts also order our own accesses to its objects, so one access by
     * OpenSSL is enough. */
    if (later == OPENSSL || earlier == OPENSSL) {
        return true;
    }
    /* The atomics of LevelDB's memtable and of nng's reaper order only the library's accesses. */
    return (later == LEVELDB || later == NNG) && (earlier == later || earlier == UNKNOWN);
}

/* Returns the parent of a process, or 0. It uses bare system calls, because the runtime can find a
 * race in its own close(), and would then wait forever for the current report. */
static long parent_of(long pid)
{
    static const char label[] = "\nPPid:";
    char path[TEXT_MAX], status[TEXT_MAX] = "";
    const char *line;
    int fd;

    (void)snprintf(path, sizeof path, "/proc/%ld/status", pid);
    fd = (int)syscall(SYS_openat, AT_FDCWD, path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return 0;
    }
    line = syscall(SYS_read, fd, status, sizeof status - 1) > 0 ? strstr(status, label) : NULL;
    (void)syscall(SYS_close, fd);
    return line == NULL ? 0 : strtol(line + sizeof label - 1, NULL, 10);
}

/* Sends this process's reports to the folder of the nearest tests/runner/supervise.py among its
 * ancestors. Returns false if there is none; the reports then go to the standard error. */
static bool report_to_supervisor(void)
{
    long pid = getppid();

    for (int i = 0; i < ANCESTORS_MAX && pid != 0; i++, pid = parent_of(pid)) {
        char folder[TEXT_MAX / 2], prefix[TEXT_MAX];

        (void)snprintf(folder, sizeof folder, "/tmp/kluis-reports-%ld", pid);
        if (access(folder, W_OK) == 0) {
            (void)snprintf(prefix, sizeof prefix, "%s/report", folder);
            set_report_path(prefix);
            return true;
        }
    }
    return false;
}

bool drops_report(void *report, bool suppressed)
{
    static bool redirected;

    if (suppressed || is_false_race(report)) {
        return true;
    }
    redirected = redirected || report_to_supervisor();
    return false;
}

/* TSAN_OPTIONS overrides these. By default, a process with threads would sleep a second at exit,
 * and a dropped report would hide all later ones for its address. */
const char *default_options(void)
{
    return "halt_on_error=1:second_deadlock_stack=1:log_exe_name=1:atexit_sleep_ms=50:"
           "suppress_equal_addresses=0";
}

const char *default_suppressions(void)
{
    return
        /* libraft closes the event descriptor of a log segment before libuv forgets it. Another
         * thread may get the number in between, and libuv then removes it from a set that does not
         * hold it. The threads share only the number. */
        "race_top:epoll_ctl\n"
        /* This test cuts the power within LevelDB's own writes, and reads the store's files there. */
        "deadlock:tests/unit/store/power.c\n";
}
