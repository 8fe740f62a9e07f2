/* Implements restore_source.h. */
#include "server/recover/restore_source.h"

#include "common/os/os.h"
#include "server/recover/restore_archive.h"
#include "server/recover/withdrawals/withdrawals.h"

#include <sys/stat.h>
#include <unistd.h>

static bool is_archive(const char *from)
{
    struct stat info;

    return kl_destination_is_remote(from) || (stat(from, &info) == 0 && S_ISDIR(info.st_mode));
}

static enum kl_status open_backup(const struct kl_restore_source *source,
                                  const struct kl_config *config, struct kl_restore_file **out,
                                  struct kl_why *why)
{
    if ((source->to != NULL || source->cluster != NULL || source->newest_per_group ||
         source->withdrawals != NULL) &&
        access(source->from, F_OK) == 0) {
        (void)kl_explain(why,
                         "--to, %s, --withdrawals and --newest-per-group need an archive, but %s "
                         "is a single backup",
                         source->cluster_option, source->from);
        return KL_INVALID_ARGUMENT;
    }
    return kl_restore_file_open(source->from, config, out, why->text, sizeof why->text);
}

/* Loads the groups of a cluster backup. The metadata group is the last. */
static enum kl_status load_backup(const char *name, struct kl_restored_state *out,
                                  struct kl_why *why)
{
    enum kl_status st;

    out->state = kl_scratch_new(why);
    st = out->state == NULL ? KL_IO : KL_OK;
    for (uint16_t group = 1; st == KL_OK && group != 0;) {
        st = kl_scratch_load_group(out->state, out->file, &group, why);
    }
    if (st == KL_NOT_FOUND) {
        (void)kl_explain(why, "%s: the backup is truncated", name);
        return KL_BLOB_TRUNCATED;
    }
    return st;
}

/* Explains a failure of the temporary stores, which have only a status. */
static enum kl_status explained(enum kl_status st, struct kl_why *why)
{
    if (st != KL_OK && why->text[0] == '\0') {
        (void)kl_explain(why,
                         "cannot prepare the restored state: %s; check the space in %s, or set "
                         "TMPDIR to another directory",
                         kl_status_info(st)->text, kl_os_temporary_dir());
    }
    return st;
}

static enum kl_status load_archive(const struct kl_restore_source *source,
                                   const struct kl_config *config, struct kl_restored_state *out,
                                   struct kl_why *why)
{
    const char *choice = source->withdrawals;
    enum kl_status st;

    if (choice != NULL && strcmp(choice, "keep") != 0 && strcmp(choice, "undo") != 0) {
        (void)kl_explain(why, "--withdrawals must be keep or undo");
        return KL_INVALID_ARGUMENT;
    }
    st = kl_restore_archive(source, config, out, why);
    if (st != KL_OK) {
        return st;
    }
    why->text[0] = '\0';
    return kl_withdrawals_decide(source, config, out, why);
}

enum kl_status kl_restore_source_load(const struct kl_restore_source *source,
                                      const struct kl_config *config, struct kl_restored_state *out,
                                      struct kl_why *why)
{
    enum kl_status st;

    *out = (struct kl_restored_state){};
    why->text[0] = '\0';
    if (is_archive(source->from)) {
        return explained(load_archive(source, config, out, why), why);
    }
    st = open_backup(source, config, &out->file, why);
    return st == KL_OK ? explained(load_backup(source->from, out, why), why) : st;
}

static enum kl_status open_archive(const struct kl_restore_source *source,
                                   const struct kl_config *config, struct kl_restore_file **out,
                                   struct kl_why *why)
{
    struct kl_restored_state restored;
    enum kl_status st = kl_restore_source_load(source, config, &restored, why);

    if (st == KL_OK) {
        why->text[0] = '\0';
        st = explained(kl_scratch_save(restored.state, restored.file), why);
    }
    if (st == KL_OK) {
        *out = restored.file;
        restored.file = NULL;
    }
    kl_restored_state_done(&restored);
    return st;
}

enum kl_status kl_restore_source_open(const struct kl_restore_source *source,
                                      const struct kl_config *config, struct kl_restore_file **out,
                                      char *err, size_t err_len)
{
    struct kl_why why;
    const enum kl_status st = is_archive(source->from) ? open_archive(source, config, out, &why)
                                                       : open_backup(source, config, out, &why);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s", why.text);
    }
    return st;
}
