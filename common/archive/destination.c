/* Implements destination.h for directories and for rclone. */
#include "common/archive/destination.h"

#include "common/alloc.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/os/spawn.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define REMOTE_PREFIX "rclone:"
#define PART_ENDING   ".part"
#define WORDS(...)    ((const char *const[]){__VA_ARGS__, NULL})

enum { RCLONE_NO_DIRECTORY = 3, RCLONE_WORDS_MAX = 24, CHAIN_DEPTH = 2, CHILD_POLL_MS = 10 };

struct path {
    char text[PATH_MAX];
};

bool kl_explain(struct kl_why *why, const char *format, ...)
{
    struct kl_why next; /* An argument may be the previous explanation. */
    va_list args;

    va_start(args, format);
    (void)vsnprintf(next.text, sizeof next.text, format, args);
    va_end(args);
    for (char *p = next.text; *p != '\0'; p++) {
        if ((unsigned char)*p < ' ' || (unsigned char)*p > '~') {
            *p = '?';
        }
    }
    *why = next;
    return false;
}

static bool failed(struct kl_why *why, const char *path)
{
    return kl_explain(why, "%s: %s", path, strerror(errno));
}

static bool starts_with(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0;
}

static bool ends_with(const char *text, const char *end)
{
    return strlen(text) >= strlen(end) && strcmp(text + strlen(text) - strlen(end), end) == 0;
}

bool kl_destination_is_remote(const char *destination)
{
    return starts_with(destination, REMOTE_PREFIX);
}

/* Returns the path for the system or for rclone. `folder` and `name` may be empty. */
static struct path path_of(const char *destination, const char *folder, const char *name)
{
    const bool remote = kl_destination_is_remote(destination);
    /* After a remote's colon, a slash would start at its root instead of its home directory. */
    const bool closed = ends_with(destination, "/") || (remote && ends_with(destination, ":"));
    struct path path;

    (void)snprintf(path.text, sizeof path.text, "%.1024s%s%.1024s%s%.1024s",
                   destination + (remote ? strlen(REMOTE_PREFIX) : 0),
                   closed || (folder[0] == '\0' && name[0] == '\0') ? "" : "/", folder,
                   folder[0] == '\0' || name[0] == '\0' ? "" : "/", name);
    return path;
}

bool kl_destination_check(const char *destination, struct kl_why *why)
{
    struct stat info;

    if (destination[0] == '\0' || strlen(destination) > KL_DESTINATION_MAX) {
        return kl_explain(why, "the destination must have 1 to %d bytes", KL_DESTINATION_MAX);
    }
    if (kl_destination_is_remote(destination)) {
        const char *remote = destination + strlen(REMOTE_PREFIX);
        const size_t n = strcspn(remote, ":,/");

        /* Parameters in the name could be credentials, which would then be logged. */
        return (n != 0 && remote[n] == ':') ||
               kl_explain(why, "the destination must be rclone:REMOTE:PATH, where REMOTE is a name "
                               "from rclone's configuration, without parameters");
    }
    errno = ENOTDIR;
    return (stat(destination, &info) == 0 && S_ISDIR(info.st_mode)) ||
           kl_explain(why, "%s: %s; give an existing directory, or rclone:REMOTE:PATH", destination,
                      strerror(errno));
}

/* ---- rclone ---- */

static thread_local const atomic_bool *cancelled;

void kl_destination_cancel_on(const atomic_bool *flag)
{
    cancelled = flag;
}

/* The settings of kluis may hold its credentials. The others would conflict with --quiet, mix messages
 * into the files that are read, or store nothing. */
static bool is_withheld(const char *variable)
{
    static const char *const starts[] = {
        "KLUIS_", "RCLONE_VERBOSE=", "RCLONE_LOG_LEVEL=", "RCLONE_PROGRESS=", "RCLONE_DRY_RUN="};

    for (size_t i = 0; i < sizeof starts / sizeof starts[0]; i++) {
        if (starts_with(variable, starts[i])) {
            return true;
        }
    }
    return false;
}

/* Returns the environment for rclone. */
static char **environment(void)
{
    /* rclone 1.60 would check each upload with a request that needs GetObjectVersion on AWS. Older
     * versions lack the option, and ignore the variable. */
    static char no_head[] = "RCLONE_S3_NO_HEAD=true";
    size_t n = 0;
    char **copy;

    while (environ[n] != NULL) {
        n++;
    }
    copy = (char **)kl_calloc(n + 2, sizeof *copy);
    if (copy == NULL) {
        return NULL;
    }
    copy[0] = no_head;
    for (size_t i = 0, kept = 1; i < n; i++) {
        if (!is_withheld(environ[i])) {
            copy[kept++] = environ[i];
        }
    }
    return copy;
}

/* Starts a program with these standard streams, where -1 means /dev/null. Returns 0 or an errno. */
static int spawn(char *const argv[], const int streams[3], pid_t *pid)
{
    char **env = environment();
    const struct kl_spawn program = {.program = argv[0],
                                     .args = argv,
                                     .env = env,
                                     .fds = {streams[0], streams[1], streams[2]},
                                     .fds_n = 3};
    const int error = env == NULL ? ENOMEM : kl_os_spawn(&program, pid);

    kl_free((void *)env);
    return error;
}

/* Explains a failure with the end of rclone's messages. */
static void quote_errors(int fd, const char *command, struct kl_why *why)
{
    char text[600];
    const off_t size = lseek(fd, 0, SEEK_END);
    const off_t room = sizeof text - 1;
    ssize_t n = pread(fd, text, (size_t)room, size > room ? size - room : 0);
    const char *start = text;

    while (n > 0 && text[n - 1] == '\n') {
        n--;
    }
    text[n < 0 ? 0 : n] = '\0';
    for (char *p = text; *p != '\0'; p++) {
        start = starts_with(p, "Failed to ") ? p : start;
        if (*p == '\n' || *p == '\t') {
            *p = ' ';
        }
    }
    (void)kl_explain(why, "rclone %s: %s", command, n > 0 ? start : "it ended without a message");
}

/* Waits for a child, and kills it if the thread's flag is set. Returns 0 or an errno. */
static int await_child(pid_t pid, int *status)
{
    pid_t ended;

    while ((ended = waitpid(pid, status, cancelled == NULL ? 0 : WNOHANG)) != pid) {
        if (ended < 0 && errno != EINTR) {
            return errno;
        }
        if (cancelled != NULL && atomic_load(cancelled)) {
            (void)kill(pid, SIGKILL);
        }
        (void)poll(NULL, 0, CHILD_POLL_MS);
    }
    return 0;
}

/* Runs rclone, and returns its exit code, or -1. */
static int rclone(const char *const words[], int in, int out, struct kl_why *why)
{
    const char *version_at = getenv("RCLONE_S3_VERSION_AT");
    /* With the defaults, rclone would hide a dead remote for most of an hour. */
    const char *argv[RCLONE_WORDS_MAX] = {
        "rclone",        "--ask-password=false",  "--contimeout=10s",
        "--timeout=60s", "--low-level-retries=3", "--quiet"};
    const int streams[3] = {in, out, memfd_create("rclone-errors", MFD_CLOEXEC)};
    size_t n = 0;
    pid_t pid = 0;
    int status = -1;
    int error;

    while (argv[n] != NULL) {
        n++;
    }
    /* Before 1.60, rclone would ignore the variable and read the present state. */
    if (version_at != NULL && version_at[0] != '\0') {
        argv[n++] = "--s3-version-at";
        argv[n++] = version_at;
    }
    for (size_t i = 0; words[i] != NULL; i++) {
        argv[n++] = words[i];
    }
    error = spawn((char *const *)(uintptr_t)argv, streams, &pid);
    if (error == 0) {
        error = await_child(pid, &status);
    }
    if (error != 0) {
        (void)kl_explain(why, "cannot run rclone: %s%s", strerror(error),
                         error == ENOENT ? "; install the package rclone" : "");
    } else if (status != 0) {
        quote_errors(streams[2], words[0], why);
    }
    if (error == 0 && status != 0 && strstr(why->text, "unknown flag: --s3-version-at") != NULL) {
        (void)kl_explain(why, "RCLONE_S3_VERSION_AT needs rclone 1.60 or later");
    }
    if (streams[2] >= 0) {
        (void)close(streams[2]);
    }
    return error == 0 && WIFEXITED(status) ? WEXITSTATUS(status) : -1;
}

/* Makes rclone ask for the file that its input names. Given the file's path, it would list the whole
 * folder. */
#define ONE_FILE "--files-from-raw=-", "--no-traverse"

/* The names carry our own checksums. An account with only SFTP could not compute any, and a bucket
 * that encrypts with KMS gives ETags that are no MD5 sums. */
#define NO_CHECKSUM "--ignore-checksum"

/* Runs rclone with a short input, and opens its output, which is empty if the remote lacks the
 * directory. */
static bool rclone_output(const char *const words[], const char *input, int *fd, struct kl_why *why)
{
    const int in = memfd_create("rclone-input", MFD_CLOEXEC);
    int code = -1;

    *fd = kl_os_temporary_file();
    if (*fd < 0 || in < 0 || pwrite(in, input, strlen(input), 0) != (ssize_t)strlen(input)) {
        (void)failed(why, kl_os_temporary_dir());
    } else {
        code = rclone(words, in, *fd, why);
    }
    if (in >= 0) {
        (void)close(in);
    }
    if (code == 0 || (code == RCLONE_NO_DIRECTORY && lseek(*fd, 0, SEEK_END) == 0)) {
        (void)lseek(*fd, 0, SEEK_SET);
        return true;
    }
    if (*fd >= 0) {
        (void)close(*fd);
    }
    return false;
}

/* ---- listing ---- */

#define LIST "lsf", "--format=sp", "--separator=;"

static bool list_remote(const char *const words[], const char *input, kl_destination_fn fn,
                        void *arg, struct kl_why *why)
{
    char line[PATH_MAX];
    FILE *lines;
    bool ok;
    int fd = -1;

    if (!rclone_output(words, input, &fd, why)) {
        return false;
    }
    lines = fdopen(fd, "r");
    while (lines != NULL && fgets(line, sizeof line, lines) != NULL) {
        char *name = strchr(line, ';');
        uint64_t bytes = 0;

        line[strcspn(line, "\n")] = '\0';
        if (name != NULL) {
            *name++ = '\0';
            fn(arg, name, kl_number_parse(line, 0, INT64_MAX, &bytes) == KL_OK ? bytes : 0);
        }
    }
    ok = (lines != NULL && ferror(lines) == 0) || failed(why, kl_os_temporary_dir());
    (void)(lines == NULL ? close(fd) : fclose(lines));
    return ok;
}

static const struct dirent *next_entry(DIR *dir)
{
    errno = 0;
    return readdir(dir);
}

bool kl_destination_list_folder(const char *destination, const char *folder, kl_destination_fn fn,
                                void *arg, struct kl_why *why)
{
    const struct path path = path_of(destination, folder, "");
    const struct dirent *entry;
    bool ok = true;
    DIR *dir;

    if (kl_destination_is_remote(destination)) {
        return list_remote(WORDS(LIST, "--", path.text), "", fn, arg, why);
    }
    dir = opendir(path.text);
    if (dir == NULL) {
        return (folder[0] != '\0' && errno == ENOENT) || failed(why, path.text);
    }
    while (ok && (entry = next_entry(dir)) != NULL) {
        char name[NAME_MAX + 2];
        struct stat info;

        if (entry->d_name[0] == '.') {
            continue;
        }
        if (fstatat(dirfd(dir), entry->d_name, &info, 0) != 0) {
            ok = errno == ENOENT || failed(why, path.text);
        } else if (S_ISDIR(info.st_mode) || S_ISREG(info.st_mode)) {
            (void)snprintf(name, sizeof name, "%s%s", entry->d_name,
                           S_ISDIR(info.st_mode) ? "/" : "");
            fn(arg, name, (uint64_t)info.st_size);
        }
    }
    ok = ok && (errno == 0 || failed(why, path.text));
    (void)closedir(dir);
    return ok;
}

/* One folder of a directory that is listed with its subfolders. */
struct walk {
    const char *destination, *folder;
    unsigned depth;
    kl_destination_fn fn;
    void *arg;
    struct kl_why *why;
    bool ok;
};

static void walk_entry(void *arg, const char *entry, uint64_t bytes)
{
    struct walk *w = arg;
    struct walk inner = *w;
    char name[(CHAIN_DEPTH + 1) * (NAME_MAX + 2)];

    if (!w->ok || (w->depth == 0 && !starts_with(entry, KL_ARCHIVE_CLUSTER_PREFIX))) {
        return;
    }
    (void)snprintf(name, sizeof name, "%.512s%.257s", w->folder, entry);
    inner.folder = name;
    inner.depth++;
    if (ends_with(entry, "/") && w->depth < CHAIN_DEPTH) {
        w->ok = kl_destination_list_folder(w->destination, name, walk_entry, &inner, w->why) &&
                inner.ok;
    } else if (!ends_with(entry, "/") && w->depth != 0) {
        w->fn(w->arg, name, bytes);
    }
}

bool kl_destination_list(const char *destination, kl_destination_fn fn, void *arg,
                         struct kl_why *why)
{
    static const char only_clusters[] = "--include=/" KL_ARCHIVE_CLUSTER_PREFIX "*/**";
    const struct path root = path_of(destination, "", "");
    struct walk top = {destination, "", 0, fn, arg, why, true};

    if (kl_destination_is_remote(destination)) {
        return list_remote(
            WORDS(LIST, "--recursive", "--files-only", only_clusters, "--", root.text), "", fn, arg,
            why);
    }
    return kl_destination_list_folder(destination, "", walk_entry, &top, why) && top.ok;
}

static void take_size(void *size, const char *name, uint64_t bytes)
{
    (void)name;
    *(int64_t *)size = (int64_t)bytes;
}

bool kl_destination_size(const char *destination, const char *folder, const char *name,
                         int64_t *bytes, struct kl_why *why)
{
    const struct path path = path_of(destination, folder, name);
    struct stat info;

    *bytes = -1;
    if (kl_destination_is_remote(destination)) {
        const struct path parent = path_of(destination, folder, "");

        return list_remote(WORDS(LIST, "--files-only", ONE_FILE, "--", parent.text), name,
                           take_size, bytes, why);
    }
    if (stat(path.text, &info) != 0) {
        return errno == ENOENT || errno == ENOTDIR || failed(why, path.text);
    }
    *bytes = info.st_size;
    return true;
}

/* ---- writing ---- */

static bool make_folder(const char *path)
{
    return (mkdir(path, 0700) == 0 || errno == EEXIST) && kl_os_sync_parent(path);
}

static bool make_chain_folder(const char *destination, const char *folder)
{
    char cluster[KL_ARCHIVE_NAME_LEN];

    (void)snprintf(cluster, sizeof cluster, "%.*s", (int)strcspn(folder, "/"), folder);
    return make_folder(path_of(destination, cluster, "").text) &&
           make_folder(path_of(destination, folder, "").text);
}

static bool copy_in(int from, const char *hidden, const char *path, struct kl_why *why)
{
    struct kl_work_file part;
    bool ok;

    if (!kl_work_file_open(hidden, 0, &part)) {
        return failed(why, path);
    }
    ok = kl_os_copy(from, part.fd);
    /* Some shares rename only closed files. */
    ok = close(part.fd) == 0 && ok;
    ok = (ok && rename(part.path, path) == 0 && kl_os_sync_parent(path)) || failed(why, path);
    if (!ok) {
        (void)unlink(part.path);
    }
    return ok;
}

bool kl_destination_put(const char *destination, const char *folder, const char *name,
                        const char *source, struct kl_why *why)
{
    const struct path path = path_of(destination, folder, name);
    char hidden[KL_ARCHIVE_NAME_LEN + 8];
    bool ok;
    int from;

    if (kl_destination_is_remote(destination)) {
        return rclone(WORDS("copyto", "--retries=1", "--no-check-dest", NO_CHECKSUM, "--", source,
                            path.text),
                      -1, -1, why) == 0;
    }
    if (strcmp(name, KL_ARCHIVE_BASE_NAME) == 0 && !make_chain_folder(destination, folder)) {
        return failed(why, path.text);
    }
    from = open(source, O_RDONLY | O_CLOEXEC);
    if (from < 0) {
        return failed(why, source);
    }
    (void)snprintf(hidden, sizeof hidden, ".%s" PART_ENDING, name);
    ok = copy_in(from, path_of(destination, folder, hidden).text, path.text, why);
    (void)close(from);
    return ok;
}

bool kl_destination_remove_file(const char *destination, const char *folder, const char *name,
                                struct kl_why *why)
{
    const struct path path = path_of(destination, folder, name);

    return kl_destination_is_remote(destination)
               ? rclone(WORDS("deletefile", "--retries=1", "--", path.text), -1, -1, why) == 0
               : unlink(path.text) == 0 || failed(why, path.text);
}

bool kl_destination_remove(const char *destination, const char *folder, struct kl_why *why)
{
    static const char only_segments[] = "--include=/*" KL_ARCHIVE_FILE_ENDING;
    static const char leftovers[] = "--include=/*.partial"; /* Of rclone's interrupted uploads. */
    static const char only_base[] = "--include=/" KL_ARCHIVE_BASE_NAME;
    const struct path path = path_of(destination, folder, "");
    const struct dirent *entry;
    struct kl_why ignored;
    bool ok = true;
    DIR *dir;

    if (kl_destination_is_remote(destination)) {
        ok = rclone(WORDS("delete", only_segments, leftovers, "--", path.text), -1, -1, why) == 0 &&
             rclone(WORDS("delete", only_base, "--", path.text), -1, -1, why) == 0;
        (void)rclone(WORDS("rmdir", "--", path.text), -1, -1, &ignored);
        return ok;
    }
    dir = opendir(path.text);
    if (dir == NULL) {
        return failed(why, path.text);
    }
    while (ok && (entry = readdir(dir)) != NULL) {
        if (ends_with(entry->d_name, KL_ARCHIVE_FILE_ENDING) ||
            (entry->d_name[0] == '.' && strstr(entry->d_name, PART_ENDING) != NULL)) {
            ok = unlinkat(dirfd(dir), entry->d_name, 0) == 0 || errno == ENOENT;
        }
    }
    ok = (ok && (unlinkat(dirfd(dir), KL_ARCHIVE_BASE_NAME, 0) == 0 || errno == ENOENT)) ||
         failed(why, path.text);
    (void)closedir(dir);
    (void)rmdir(path.text);
    return ok;
}

/* ---- reading ---- */

bool kl_destination_get(const char *destination, const char *folder, const char *name, int *fd,
                        struct kl_why *why)
{
    const struct path path = path_of(destination, folder, name);

    if (kl_destination_is_remote(destination)) {
        const struct path parent = path_of(destination, folder, "");

        return rclone_output(WORDS("cat", ONE_FILE, "--", parent.text), name, fd, why);
    }
    *fd = open(path.text, O_RDONLY | O_CLOEXEC);
    return *fd >= 0 || failed(why, path.text);
}

void kl_destination_checksums(const char *destination, const char *folder, kl_destination_fn fn,
                              void *arg)
{
    enum { SUM_DIGITS = 16, AT_NAME = 66 }; /* A line has the digest, two spaces and the name. */
    const struct path path = path_of(destination, folder, "");
    char line[PATH_MAX];
    struct kl_why ignored;
    FILE *lines;
    int fd = -1;

    if (!rclone_output(WORDS("hashsum", "sha256", "--download", "--", path.text), "", &fd,
                       &ignored)) {
        return;
    }
    lines = fdopen(fd, "r");
    while (lines != NULL && fgets(line, sizeof line, lines) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        if (strlen(line) > AT_NAME) {
            line[SUM_DIGITS] = '\0';
            fn(arg, line + AT_NAME, strtoull(line, NULL, 16) | 1);
        }
    }
    (void)(lines == NULL ? close(fd) : fclose(lines));
}

bool kl_destination_download(const char *destination, const char *folder, const char *to,
                             struct kl_why *why)
{
    const struct path source = path_of(destination, folder, "");
    const struct path target = path_of(to, folder, "");

    return rclone(WORDS("copy", "--transfers=8", NO_CHECKSUM, "--", source.text, target.text), -1,
                  -1, why) == 0;
}
