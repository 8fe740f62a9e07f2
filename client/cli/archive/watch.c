/*
 * Checks twice a minute that the destination is still the one that the archiver has written to, with a
 * few requests that do not grow with the archive. Without its marker it is not written to, because it
 * may be the empty folder below a mount point.
 */
#include "client/cli/archive/spool.h"
#include "common/names.h"
#include "common/os/os.h"

#include <fcntl.h>
#include <unistd.h>

enum {
    WATCH_US = 30000000,
    LOCAL_WATCH_US = 1000000, /* A directory is asked without starting a program. */
    RETRY_US = 3000000,
    MARKER_AT_ID = sizeof KL_ARCHIVE_MARKER_PREFIX - 1,
};

static struct kl_archive_name marker_name(const uint8_t id[KL_ID_LEN])
{
    struct kl_archive_name name = {KL_ARCHIVE_MARKER_PREFIX};

    kl_hex_encode(id, KL_ID_LEN, name.text + MARKER_AT_ID);
    return name;
}

bool kl_cli_archiver_read_marker(const struct kl_cli_archiver *a, struct kl_why *why)
{
    const struct kl_archive_name name = marker_name(a->id);
    int64_t bytes = 0;
    bool ok;
    int fd = -1;

    if (!kl_destination_size(a->destination, "", name.text, &bytes, why) ||
        !kl_destination_get(a->destination, "", name.text, &fd, why)) {
        return false;
    }
    ok = lseek(fd, 0, SEEK_END) == bytes ||
         kl_explain(why, "the destination did not deliver all of %s", name.text);
    (void)close(fd);
    return ok;
}

/* ---- a destination that the spool does not know ---- */

/* Keeps the first marker in the order of names. Two archivers may have created one at the same time. */
static void take_marker(void *arg, const char *name, uint64_t bytes)
{
    struct kl_archive_name *first = arg;
    uint8_t id[KL_ID_LEN];

    (void)bytes;
    if (strlen(name) == MARKER_AT_ID + KL_ID_HEX_LEN &&
        kl_hex_decode(name + MARKER_AT_ID, id, sizeof id) == KL_OK &&
        strcmp(marker_name(id).text, name) == 0 &&
        (first->text[0] == '\0' || strcmp(name, first->text) < 0)) {
        *first = marker_name(id);
    }
}

static bool create_marker(struct kl_cli_archiver *a, struct kl_why *why)
{
    static const char text[] =
        "This file marks the destination of a kluis archive. Do not remove it.\n";
    char source[sizeof a->spool + 8];
    struct kl_why ignored;
    bool ok;
    int fd;

    (void)snprintf(source, sizeof source, "%s/new", a->spool);
    fd = open(source, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ok = fd >= 0 && kl_os_random(a->id, sizeof a->id) && kl_os_write_all(fd, kl_bytes_str(text));
    if ((fd >= 0 && close(fd) != 0) || !ok) {
        return kl_cli_spool_failed(why);
    }
    ok = kl_destination_put(a->destination, "", marker_name(a->id).text, source, why) ||
         kl_cli_archiver_read_marker(a, &ignored);
    (void)unlink(source);
    return ok ||
           kl_explain(why,
                      "cannot write a file, which on S3 needs an existing bucket and PutObject: %s",
                      why->text);
}

bool kl_cli_archiver_meet(struct kl_cli_archiver *a, struct kl_why *why)
{
    struct kl_archive_name first = {""};
    int64_t bytes = 0;

    if (!kl_destination_check(a->destination, why)) {
        return false;
    }
    if (!kl_destination_list_folder(a->destination, "", take_marker, &first, why)) {
        return kl_explain(why, "cannot list the files, which on S3 needs ListBucket: %s",
                          why->text);
    }
    if (first.text[0] != '\0'
            ? kl_hex_decode(first.text + MARKER_AT_ID, a->id, sizeof a->id) != KL_OK
            : !create_marker(a, why)) {
        return false;
    }
    if (!kl_cli_archiver_read_marker(a, why)) {
        return kl_explain(why, "cannot read a file back, which on S3 needs GetObject: %s",
                          why->text);
    }
    /* After a failed upload, the archiver must learn whether the file exists. */
    if (!kl_destination_size(a->destination, KL_ARCHIVE_CLUSTER_PREFIX "none", KL_ARCHIVE_BASE_NAME,
                             &bytes, why)) {
        return kl_explain(why,
                          "cannot ask for a missing file, which on S3 needs ListBucket without a "
                          "condition on the prefix: %s",
                          why->text);
    }
    return kl_cli_spool_remember(a, why);
}

/* ---- watching ---- */

static bool find_marker(struct kl_cli_archiver *a, struct kl_why *why)
{
    const struct kl_archive_name name = marker_name(a->id);
    int64_t bytes = 0;

    if (!kl_destination_size(a->destination, "", name.text, &bytes, why)) {
        return kl_explain(why, "cannot read the destination: %s", why->text);
    }
    atomic_store(&a->may_write, bytes >= 0);
    (void)pthread_mutex_lock(&a->problem_lock);
    a->watched_us = kl_os_monotonic_us();
    a->marker_missing = bytes < 0;
    (void)pthread_mutex_unlock(&a->problem_lock);
    return bytes >= 0 ||
           kl_explain(
               why,
               "%s lacks the file %s, so it was emptied or replaced, or is not mounted; if the "
               "archive is to start again there, create that file with any content",
               a->destination, name.text);
}

/* Abandons the chain if its file is missing or damaged. Returns false if the marker was not found. */
static bool watch_file(struct kl_cli_archiver *a, const char *folder,
                       struct kl_archive_expected file, struct kl_why *why)
{
    struct kl_why damage;
    const enum kl_archive_file_state state =
        kl_archive_look_for(a->destination, folder, &file, &damage);

    if (state != KL_FILE_MISSING && state != KL_FILE_DAMAGED) {
        return true;
    }
    /* The destination may have been away just then. */
    if (!find_marker(a, why)) {
        return false;
    }
    if (kl_archive_look_for(a->destination, folder, &file, &damage) == state) {
        kl_cli_archiver_abandon(a, folder, &damage);
    }
    return true;
}

bool kl_cli_archiver_watch(struct kl_cli_archiver *a, const struct kl_cli_chain_state *chains,
                           size_t n, struct kl_why *why)
{
    if (!find_marker(a, why)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        const char *folder = chains[i].folder.text;
        const struct kl_archive_file *last = &chains[i].stored;

        if ((last->base_bytes != 0 &&
             !watch_file(a, folder, kl_archive_expected_base(last), why)) ||
            (last->number != 0 && !watch_file(a, folder, kl_archive_expected_file(last), why))) {
            return false;
        }
    }
    return true;
}

void *kl_cli_archiver_run_watcher(void *archiver)
{
    struct kl_cli_archiver *a = archiver;
    const uint64_t period_us = kl_destination_is_remote(a->destination) ? WATCH_US : LOCAL_WATCH_US;
    struct kl_cli_chain_state chains[KL_CLI_CHAINS_MAX];
    uint64_t said_us = 0;
    bool ok = atomic_load(&a->may_write);
    struct kl_why why;

    kl_destination_cancel_on(&a->stopping);
    /* The files were stored a whole period ago, in case the destination shows them late. */
    for (size_t n = kl_cli_archiver_states(a, chains);
         kl_cli_archiver_rest(a, ok || period_us < RETRY_US ? period_us : RETRY_US);
         n = kl_cli_archiver_states(a, chains)) {
        ok = kl_cli_archiver_watch(a, chains, n, &why);
        if (!ok && !atomic_load(&a->stopping)) {
            kl_cli_archive_retrying(a->cli, &said_us, &why);
        } else if (ok && said_us != 0) {
            said_us = 0;
            kl_cli_archive_log(a->cli, KL_CLI_ARCHIVE_NOTE, "the destination works again");
        }
    }
    return NULL;
}
