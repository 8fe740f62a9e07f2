/* Remembers the names of the backup files in backup_dir; see backup_files.h. */
#include "server/node/tasks/backups/backup_files.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/config/config.h"

#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/eventfd.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    BUCKETS = 16384,
    FILES_MAX = 2000000, /* This limits the table to about 128 MB. */
    SUFFIX_LEN = sizeof "-20261222T164612Z.vault" - 1,
    EVENTS_LEN = 4096,
    WAIT_MS = 100,   /* A waiting query checks its stop flag at this interval, */
    WAITS_MAX = 100, /* and gives up after this many checks. */
};

struct file {
    struct file *next;
    char name[];
};

struct kl_backup_files {
    pthread_mutex_t lock; /* Held for the duration of a query. */
    /* A separate thread accesses the directory, so that a hanging network file system cannot keep
     * the node from stopping. It owns the members after `done` until it signals that eventfd. */
    pthread_t thread;
    bool running;
    int done;

    char dir[KL_PATH_MAX];
    uint64_t now_ms, last_backup_ms;
    int watch; /* The inotify descriptor; -1 if there is no valid listing. */
    dev_t device;
    ino_t inode;
    uint64_t listed_ms;
    size_t n;
    struct file *buckets[BUCKETS]; /* Indexed by the hash of the vault's name in lower case. */
};

/* Returns the length of the vault's name in a file name, or 0 if the file cannot be a backup. */
static size_t vault_len(const char *name)
{
    const size_t len = strlen(name);

    return len > SUFFIX_LEN && len - SUFFIX_LEN <= KL_VAULT_NAME_MAX &&
                   name[len - SUFFIX_LEN] == '-' && strcmp(name + len - 6, ".vault") == 0
               ? len - SUFFIX_LEN
               : 0;
}

static struct file **bucket_of(struct kl_backup_files *f, const char *name, size_t len)
{
    char vault[KL_VAULT_NAME_MAX + 1];
    char folded[KL_VAULT_NAME_MAX + 1];

    (void)snprintf(vault, sizeof vault, "%.*s", (int)len, name);
    kl_name_fold(vault, folded, sizeof folded);
    return &f->buckets[kl_hash(KL_HASH_START, folded, strlen(folded)) % BUCKETS];
}

/* Adds a name, which may be in the table already. Returns false if there is no room. */
static bool add(struct kl_backup_files *f, const char *name)
{
    const size_t len = vault_len(name);
    struct file **bucket;
    struct file *file;

    if (len == 0) {
        return true;
    }
    file = f->n < FILES_MAX ? kl_malloc(sizeof *file + len + SUFFIX_LEN + 1) : NULL;
    if (file == NULL) {
        return false;
    }
    bucket = bucket_of(f, name, len);
    memcpy(file->name, name, len + SUFFIX_LEN + 1);
    file->next = *bucket;
    *bucket = file;
    f->n++;
    return true;
}

static void forget(struct kl_backup_files *f)
{
    for (size_t i = 0; i < BUCKETS; i++) {
        while (f->buckets[i] != NULL) {
            struct file *file = f->buckets[i];

            f->buckets[i] = file->next;
            kl_free(file);
        }
    }
    f->n = 0;
    if (f->watch >= 0) {
        (void)close(f->watch);
        f->watch = -1;
    }
}

/* Lists the directory. The watch starts first, so that no file is missed. */
static bool list(struct kl_backup_files *f)
{
    DIR *dir = NULL;
    bool ok;

    f->watch = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
    if (f->watch >= 0 && inotify_add_watch(f->watch, f->dir, IN_CREATE | IN_MOVED_TO) >= 0) {
        dir = opendir(f->dir);
    }
    if (dir == NULL) {
        return false;
    }
    for (;;) {
        const struct dirent *entry;

        errno = 0;
        entry = readdir(dir);
        ok = entry == NULL ? errno == 0 : add(f, entry->d_name);
        if (entry == NULL || !ok) {
            break;
        }
    }
    (void)closedir(dir);
    return ok;
}

/* Adds the files that have appeared. Returns false if events were lost or the watch has ended. */
static bool follow(struct kl_backup_files *f)
{
    char events[EVENTS_LEN];
    ssize_t len;

    while ((len = read(f->watch, events, sizeof events)) > 0) {
        struct inotify_event event;

        for (size_t at = 0; at < (size_t)len; at += sizeof event + event.len) {
            memcpy(&event, events + at, sizeof event);
            if (event.len == 0 || !add(f, events + at + sizeof event)) {
                return false;
            }
        }
    }
    return len < 0 && errno == EAGAIN;
}

/* Brings the table up to date, or leaves it without a valid listing. */
static void *update(void *arg)
{
    struct kl_backup_files *f = arg;
    struct stat st;

    if (stat(f->dir, &st) != 0) {
        forget(f);
    } else if (f->watch < 0 || st.st_dev != f->device || st.st_ino != f->inode ||
               f->last_backup_ms >= f->listed_ms || f->now_ms < f->listed_ms || !follow(f)) {
        forget(f);
        f->device = st.st_dev;
        f->inode = st.st_ino;
        f->listed_ms = f->now_ms;
        if (!list(f)) {
            forget(f);
        }
    }
    (void)eventfd_write(f->done, 1);
    return NULL;
}

/* Waits up to `ms` for the thread to end. Returns true if it no longer runs. */
static bool has_ended(struct kl_backup_files *f, int ms)
{
    struct pollfd done = {.fd = f->done, .events = POLLIN};
    eventfd_t count;

    if (f->running && poll(&done, 1, ms) > 0 && eventfd_read(f->done, &count) == 0) {
        (void)pthread_join(f->thread, NULL);
        f->running = false;
    }
    return !f->running;
}

static bool collect(struct kl_backup_files *f, const char *vault, char names[KL_BACKUP_NAMES_LEN])
{
    const size_t len = strlen(vault);
    size_t at = 0;

    names[0] = '\0';
    for (const struct file *file = *bucket_of(f, vault, len);
         file != NULL && at < KL_BACKUP_NAMES_LEN; file = file->next) {
        if (vault_len(file->name) == len && strncasecmp(file->name, vault, len) == 0) {
            at += (size_t)snprintf(names + at, KL_BACKUP_NAMES_LEN - at, "%s/", file->name);
        }
    }
    return at < KL_BACKUP_NAMES_LEN;
}

bool kl_backup_files_of(struct kl_backup_files *f, const struct kl_backup_files_query *query,
                        char names[KL_BACKUP_NAMES_LEN])
{
    bool known = false;

    if (pthread_mutex_trylock(&f->lock) != 0) {
        return false;
    }
    if (has_ended(f, 0)) {
        (void)snprintf(f->dir, sizeof f->dir, "%s", query->dir);
        f->now_ms = query->now_ms;
        f->last_backup_ms = query->last_backup_ms;
        f->running = pthread_create(&f->thread, NULL, update, f) == 0;
        for (unsigned i = 0; f->running && i < WAITS_MAX && !atomic_load(query->stop); i++) {
            known = has_ended(f, WAIT_MS) && f->watch >= 0 && collect(f, query->vault, names);
        }
    }
    (void)pthread_mutex_unlock(&f->lock);
    return known;
}

struct kl_backup_files *kl_backup_files_new(void)
{
    struct kl_backup_files *f = kl_calloc(1, sizeof *f);

    if (f == NULL) {
        return NULL;
    }
    f->watch = -1;
    f->done = eventfd(0, EFD_CLOEXEC);
    if (f->done < 0) {
        kl_free(f);
        return NULL;
    }
    (void)pthread_mutex_init(&f->lock, NULL);
    return f;
}

void kl_backup_files_free(struct kl_backup_files *f)
{
    if (f != NULL && has_ended(f, 10 * WAIT_MS)) {
        forget(f);
        (void)close(f->done);
        (void)pthread_mutex_destroy(&f->lock);
        kl_free(f);
    }
}
