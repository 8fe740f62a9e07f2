/* Implements `kluisd extract-vault`: writes a vault backup from an archive or a cluster backup. */
#include "server/recover/extract.h"

#include "common/alloc.h"
#include "common/fs/files.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "server/node/exit_codes.h"
#include "server/recover/arguments.h"

#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#define UNFINISHED ".extracting"

enum { COMMANDS_MAX = 256 << 20 };

static const char usage[] =
    "kluisd extract-vault - write the backup of one vault from an archive or a cluster backup\n"
    "\n"
    "  kluisd extract-vault --from SOURCE --seal FILE --name VAULT --file BACKUP [--to TIME]\n"
    "\n"
    "  --from SOURCE       the destination of kluis archive run, or a cluster backup\n"
    "  --seal FILE         the seal of that time; shares are read from standard input instead\n"
    "  --config FILE       take the seal from a node's configuration, as an HSM needs\n"
    "  --name VAULT        the vault, which may be deleted at that time, but not yet purged\n"
    "  --file BACKUP       the file to write\n"
    "  --force             replace that file if it exists\n"
    "  --to TIME           read an archive at this time, such as 2026-01-02T14:05:00Z\n"
    "                      (default: the newest time that all its groups have reached)\n"
    "  --withdrawals keep|undo\n"
    "                      keep or undo the withdrawals of access that were made after TIME\n"
    "  --newest-per-group  read each group's newest state, if one of them lags\n"
    "  --cluster ID        choose one of several clusters in an archive\n"
    "  --new-backup-key    encrypt the file with a key of its own, which the cluster must import;\n"
    "                      use it if the cluster has retired the newest backup key in SOURCE\n"
    "\n"
    "The command contacts no node, and writes no secret to a disk unencrypted. It prints the\n"
    "commands that restore the vault and its role assignments.\n";

static int fail(enum kl_exit code, const char *what)
{
    (void)fprintf(stderr, "kluisd extract-vault: %s\n", what);
    return (int)code;
}

/* ---- the vault ---- */

static enum kl_status look_in(struct kl_extraction *x, struct kl_scratch_cluster *state,
                              uint32_t group, Kluis__Store__VaultRecord **out)
{
    struct kl_view view;
    enum kl_status st;

    if (group == 0 || group >= KL_GROUPS_MAX || !state->groups[group].present) {
        return KL_VAULT_NOT_FOUND;
    }
    x->group = (uint16_t)group;
    st = kl_scratch_view(state, x->group, &view);
    return st == KL_OK ? kl_core_vault(&view, &x->arena, x->source.vault, KL_WANT_ANY, out) : st;
}

/* Finds the live or deleted vault, and sets x->group. The groups were saved at slightly different
 * moments, so the claim of the name only says where to look first. */
static enum kl_status find(struct kl_extraction *x, struct kl_scratch_cluster *state,
                           Kluis__Store__VaultRecord **out)
{
    Kluis__Store__ClaimRecord *claim = NULL;
    struct kl_view metadata;
    enum kl_status st = kl_scratch_view(state, 0, &metadata);

    if (st != KL_OK) {
        return st;
    }
    st = kl_core_claim(&metadata, &x->arena, x->source.vault, &claim) == KL_OK
             ? look_in(x, state, claim->group, out)
             : KL_VAULT_NOT_FOUND;
    for (uint32_t group = 1; st == KL_VAULT_NOT_FOUND && group < KL_GROUPS_MAX; group++) {
        st = look_in(x, state, group, out);
    }
    return st;
}

static void explain_absence(struct kl_extraction *x)
{
    const char *name = x->source.vault;
    struct kl_scratch_cluster *later = x->restored.later.state;
    Kluis__Store__VaultRecord *successor = NULL;

    (void)kl_explain(
        &x->why,
        "there is no vault %s at %s; check the name, or choose a time before its "
        "purge, with --to for an archive or with an older cluster backup; kluis audit "
        "search --vault-name %s --operation VaultDelete VaultPurge shows those times; for a lost "
        "region, give --to the start of the partial period that kluis archive list shows",
        name, kl_exact_time(x->restored.state->groups[0].head.time_ms).text, name);
    if (later != NULL && find(x, later, &successor) == KL_OK) {
        (void)kl_explain(&x->why, "%s; a vault with this name was created later, at %s",
                         x->why.text, kl_exact_time(successor->created_ms).text);
    }
}

/* ---- the file ---- */

static enum kl_status cannot_write(struct kl_extraction *x, const char *cause)
{
    (void)kl_explain(&x->why, "cannot write %s: %s", x->file, cause);
    return KL_IO;
}

static enum kl_status exists(struct kl_extraction *x)
{
    (void)kl_explain(&x->why, "%s already exists; use --force to replace it", x->file);
    return KL_ALREADY_EXISTS;
}

static bool is_same_file(const char *path, const struct stat *file)
{
    struct stat info;

    return path != NULL && stat(path, &info) == 0 && info.st_dev == file->st_dev &&
           info.st_ino == file->st_ino;
}

/* Finds the name that the file will get, and creates its work file. */
static enum kl_status open_file(struct kl_extraction *x, char target[PATH_MAX],
                                struct kl_work_file *work)
{
    char name[PATH_MAX + sizeof UNFINISHED];
    enum kl_link link;
    struct stat there;

    if (!x->force && lstat(x->file, &there) == 0) {
        return exists(x);
    }
    link = kl_link_follow(x->file, target);
    if (link != KL_LINK_OK) {
        return cannot_write(x, kl_link_problem(link));
    }
    if (lstat(target, &there) == 0 && !S_ISREG(there.st_mode)) {
        return cannot_write(x, "it is not a regular file");
    }
    (void)snprintf(name, sizeof name, "%s" UNFINISHED, target);
    if (!kl_work_file_open(name, 0, work)) {
        return cannot_write(x, errno == EWOULDBLOCK ? "another command is writing it"
                                                    : strerror(errno));
    }
    return KL_OK;
}

/* Tries the file, because reading the archive can take a long time. */
static enum kl_status check_file(struct kl_extraction *x, const struct kl_config *config)
{
    struct kl_work_file work;
    char target[PATH_MAX];
    struct stat there;
    enum kl_status st;

    if (stat(x->file, &there) == 0 &&
        (is_same_file(config->seal_file, &there) || is_same_file(x->source.from, &there) ||
         is_same_file(x->config_path, &there))) {
        (void)kl_explain(
            &x->why, "--file names the seal, the source or the configuration; give another name");
        return KL_INVALID_ARGUMENT;
    }
    st = open_file(x, target, &work);
    if (st == KL_OK) {
        kl_work_file_discard(&work);
    }
    return st;
}

static enum kl_status publish(struct kl_extraction *x, const struct kl_work_file *work,
                              const char *target)
{
    if (!kl_os_sync_file(work->fd) ||
        (x->force ? rename(work->path, target) != 0 : !kl_os_rename_new(work->path, target))) {
        return errno == EEXIST && !x->force ? exists(x) : cannot_write(x, strerror(errno));
    }
    (void)kl_os_sync_parent(target);
    return KL_OK;
}

static enum kl_status write_file(struct kl_extraction *x)
{
    struct kl_work_file work;
    char target[PATH_MAX];
    enum kl_status st = open_file(x, target, &work);

    if (st != KL_OK) {
        return st;
    }
    if ((st = kl_extract_write(x, work.fd)) != KL_OK || (st = publish(x, &work, target)) != KL_OK) {
        kl_work_file_discard(&work);
        return st;
    }
    (void)close(work.fd);
    return KL_OK;
}

/* ---- the command ---- */

static void report(const struct kl_extraction *x, struct kl_bytes commands)
{
    const Kluis__Store__VaultRecord *vault = x->vault;

    (void)printf("\ndone: wrote the vault %s, with %llu %s and %llu %s\n  created %s\n",
                 vault->name, (unsigned long long)x->objects,
                 x->objects == 1 ? "object" : "objects", (unsigned long long)x->versions,
                 x->versions == 1 ? "version" : "versions", kl_exact_time(vault->created_ms).text);
    if (vault->deleted_ms != 0) {
        (void)printf("  deleted %s; the restored vault will be live\n",
                     kl_exact_time(vault->deleted_ms).text);
    }
    if (x->restored.later.seal_replaced || x->key_is_exposed) {
        (void)printf("  a replaced seal opens the file, so delete it after the restore\n");
    }
    if (!x->new_key && (x->restored.later.seal_replaced || x->restored.later.state == NULL)) {
        (void)printf("  if the cluster has retired the key of the file, add --new-backup-key\n");
    }
    (void)fwrite(commands.ptr, 1, commands.len, stdout);
}

static enum kl_status extract(struct kl_extraction *x)
{
    struct kl_buf commands = KL_BUF(COMMANDS_MAX);
    enum kl_status st = find(x, x->restored.state, &x->vault);

    x->why.text[0] = '\0';
    if (st == KL_VAULT_NOT_FOUND) {
        explain_absence(x);
        return st;
    }
    if (st == KL_OK && (st = kl_extract_commands(x, &commands)) == KL_OK &&
        (st = write_file(x)) == KL_OK) {
        report(x, kl_buf_bytes(&commands));
    } else if (x->why.text[0] == '\0') {
        (void)kl_explain(&x->why, "cannot read the vault %s: %s; try another time or backup",
                         x->source.vault, kl_status_info(st)->text);
    }
    kl_buf_wipe(&commands);
    return st;
}

static enum kl_exit exit_of(enum kl_status st)
{
    switch (st) {
    case KL_NOT_FOUND:
    case KL_CRYPTO:
    case KL_FORBIDDEN:
        return KL_EXIT_CONFIG; /* The seal is missing, wrong or readable by others. */
    case KL_ALREADY_EXISTS:
    case KL_INVALID_ARGUMENT:
    case KL_NOT_ALLOWED:
    case KL_UNIMPLEMENTED:
    case KL_VAULT_NOT_FOUND:
        return KL_EXIT_REFUSED;
    case KL_IO:
    case KL_NO_SPACE:
        return KL_EXIT_FATAL;
    case KL_NO_MEMORY:
        return KL_EXIT_INTERNAL;
    default:
        return KL_EXIT_CORRUPT;
    }
}

static int run(struct kl_extraction *x, struct kl_config *config)
{
    enum kl_status st;

    if (x->config_path != NULL &&
        kl_config_load(x->config_path, config, x->why.text, sizeof x->why.text) != KL_OK) {
        return fail(KL_EXIT_CONFIG, x->why.text);
    }
    if (x->seal_file != NULL) {
        (void)snprintf(config->seal_file, sizeof config->seal_file, "%s", x->seal_file);
    }
    st = check_file(x, config);
    if (st != KL_OK) {
        return fail(exit_of(st), x->why.text);
    }
    st = kl_restore_source_load(&x->source, config, &x->restored, &x->why);
    if (st == KL_NOT_FOUND && x->config_path == NULL) {
        return fail(KL_EXIT_CONFIG, "the seal of that time is not available; give a seal file with "
                                    "--seal FILE, or a node's --config FILE for a seal in an HSM");
    }
    if (st == KL_IO && x->restored.file == NULL) {
        return fail(KL_EXIT_CONFIG, x->why.text); /* The source or the seal could not be read. */
    }
    if (st != KL_OK || (st = extract(x)) != KL_OK) {
        (void)fflush(stdout);
        return fail(exit_of(st), x->why.text);
    }
    return fflush(stdout) == 0 ? KL_EXIT_OK
                               : fail(KL_EXIT_FATAL, "the file was written, but the commands that "
                                                     "restore it could not be printed");
}

/* ---- arguments ---- */

/* Returns the problem with the options, or NULL. */
static const char *wrong_options(struct kl_extraction *x)
{
    const char *rule = "";

    if (x->source.from == NULL || x->source.vault == NULL || x->file == NULL) {
        return "--from SOURCE, --name VAULT and --file BACKUP are required";
    }
    if (x->seal_file != NULL && x->config_path != NULL) {
        return "give either --seal or --config";
    }
    if (x->file[0] == '-') {
        return "--file must name a file, and cannot start with a dash";
    }
    if (kl_vault_name_check(x->source.vault, &rule) != KL_OK) {
        (void)kl_explain(&x->why, "--name is not a valid vault name: %s", rule);
        return x->why.text;
    }
    return NULL;
}

/* Parses the options. Returns -1 to continue, or the exit code. */
static int take_options(struct kl_extraction *x, int argc, char **argv)
{
    /* The ids of the options with a value are their positions in `texts`, counted from 1. */
    enum { TEXTS_N = 8, OPT_PER_GROUP = 256, OPT_FORCE, OPT_NEW_KEY, OPT_HELP };
    const char **texts[TEXTS_N] = {
        &x->source.from, &x->seal_file, &x->config_path,    &x->source.vault,
        &x->file,        &x->source.to, &x->source.cluster, &x->source.withdrawals};
    static const struct option options[] = {
        {"from", required_argument, NULL, 1},
        {"seal", required_argument, NULL, 2},
        {"config", required_argument, NULL, 3},
        {"name", required_argument, NULL, 4},
        {"file", required_argument, NULL, 5},
        {"to", required_argument, NULL, 6},
        {"cluster", required_argument, NULL, 7},
        {"withdrawals", required_argument, NULL, 8},
        {"newest-per-group", no_argument, NULL, OPT_PER_GROUP},
        {"force", no_argument, NULL, OPT_FORCE},
        {"new-backup-key", no_argument, NULL, OPT_NEW_KEY},
        {"help", no_argument, NULL, OPT_HELP},
        {NULL, 0, NULL, 0},
    };
    const char *problem;
    int id;

    while ((id = kl_next_option(argc, argv, options, 0)) != -1 && id != '?') {
        if (id == OPT_HELP) {
            (void)fputs(usage, stdout);
            return KL_EXIT_OK;
        }
        if (id <= TEXTS_N) {
            *texts[id - 1] = optarg;
        }
        x->source.newest_per_group |= id == OPT_PER_GROUP;
        x->force |= id == OPT_FORCE;
        x->new_key |= id == OPT_NEW_KEY;
    }
    if (id != '?') {
        problem = optind < argc ? "positional arguments are not allowed" : wrong_options(x);
        if (problem == NULL) {
            return -1;
        }
        (void)fail(KL_EXIT_USAGE, problem);
    }
    (void)fprintf(stderr, "Try 'kluisd extract-vault --help'.\n");
    return KL_EXIT_USAGE;
}

int kl_extract_main(int argc, char **argv)
{
    struct kl_extraction x = {.source.cluster_option = "--cluster"};
    struct kl_config *config;
    int code = take_options(&x, argc, argv);

    if (code >= 0) {
        return code;
    }
    config = kl_calloc(1, sizeof *config);
    if (config == NULL) {
        return fail(KL_EXIT_INTERNAL, "out of memory");
    }
    kl_arena_init(&x.arena);
    code = run(&x, config);
    kl_restored_state_done(&x.restored);
    kl_arena_done(&x.arena);
    kl_free(config);
    return code;
}
