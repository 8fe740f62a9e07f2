/* Tests what a cancelled, abandoned or stalled backup or restore leaves behind and reports. */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <errno.h>
#include <fcntl.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

enum { SECRETS = 150, VALUE_LEN = 20000, CALL_MS = 30000, WAIT_MS = 60000, TRIES = 20 };
enum { PATH_LEN = 400, WORDS_MAX = 12 };

#define WORDS(...) ((const char *const[]){__VA_ARGS__, NULL})

struct scene {
    struct cluster *c;
    struct kluis_client *client;
    char file[PATH_LEN], part[PATH_LEN + 8]; /* the backup file and its partial file */
    char output[PATH_LEN]; /* the output file of the command that spawn() started */
    char out[4096];        /* the output of the last command */
};

static void cli(struct scene *s, const char *const *words)
{
    if (cluster_cli(s->c, words, s->out, sizeof s->out) != 0) {
        fail_msg("kluis %s %s: %s", words[0], words[1], s->out);
    }
}

static enum kluis_status set_secret(struct scene *s, unsigned n, unsigned timeout_ms)
{
    static const char value[VALUE_LEN];
    char name[32];

    (void)snprintf(name, sizeof name, "secret-%u", n);
    return kluis_secret_set(s->client, "team", name, value, sizeof value, NULL, timeout_ms, NULL);
}

static void scene_begin(struct scene *s, const struct cluster_options *options)
{
    s->c = cluster_new(options);
    s->client = cluster_client(s->c);
    (void)snprintf(s->file, sizeof s->file, "%s/backup", cluster_dir(s->c));
    (void)snprintf(s->part, sizeof s->part, "%s.part", s->file);
    (void)snprintf(s->output, sizeof s->output, "%s/spawned.out", cluster_dir(s->c));
    cluster_make_vault(s->client, "team");
    for (unsigned i = 0; i < SECRETS; i++) {
        CHECK_EQ(set_secret(s, i, CALL_MS), KLUIS_OK);
    }
    cli(s, WORDS("vault", "show", "--name", "team")); /* sets the environment for spawn() */
}

static void scene_end(struct scene *s)
{
    kluis_close(s->client);
    cluster_free(s->c);
}

/* ---- commands in the background ---- */

static pid_t spawn(const struct scene *s, const char *const *words)
{
    const char *kluisd = cluster_program(s->c);
    const int fd = open(s->output, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    char program[PATH_LEN];
    char *argv[WORDS_MAX] = {program};
    pid_t pid;

    (void)snprintf(program, sizeof program, "%.*s/../client/cli/kluis",
                   (int)(strrchr(kluisd, '/') - kluisd), kluisd);
    for (size_t i = 0; words[i] != NULL; i++) {
        argv[i + 1] = (char *)(uintptr_t)words[i];
    }
    CHECK(fd >= 0);
    pid = fork();
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        (void)signal(SIGINT, SIG_DFL); /* a shell ignores it for background jobs */
        (void)dup2(fd, STDOUT_FILENO);
        (void)dup2(fd, STDERR_FILENO);
        (void)execv(program, argv);
        _exit(127);
    }
    CHECK(pid > 0);
    (void)close(fd);
    return pid;
}

static bool output_has(struct scene *s, const char *text)
{
    FILE *f = fopen(s->output, "re");

    CHECK(f != NULL);
    s->out[fread(s->out, 1, sizeof s->out - 1, f)] = '\0';
    (void)fclose(f);
    return strstr(s->out, text) != NULL;
}

static bool has_ended(pid_t pid)
{
    siginfo_t info = {0};

    CHECK_EQ(waitid(P_PID, (id_t)pid, &info, WEXITED | WNOHANG | WNOWAIT), 0);
    return info.si_pid == pid;
}

/* Sends the signal once the command is in progress. Returns false if the command finished first. */
static bool interrupt(struct scene *s, const char *const *words, bool (*under_way)(struct scene *s),
                      int number)
{
    const pid_t pid = spawn(s, words);
    int status = 0;

    while (!has_ended(pid) && !under_way(s)) {
        harness_sleep_ms(1);
    }
    CHECK_EQ(kill(pid, number), 0);
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    if (!output_has(s, "cancelled: ")) {
        return false;
    }
    CHECK(WIFSIGNALED(status) && WTERMSIG(status) == number);
    return true;
}

/* ---- backups ---- */

static bool part_has_data(struct scene *s)
{
    struct stat st;

    return stat(s->part, &st) == 0 && st.st_size > VALUE_LEN;
}

static uint64_t last_backup_ms(struct scene *s)
{
    struct kluis_vault *vault = NULL;
    uint64_t ms;

    CHECK_EQ(kluis_vault_get(s->client, "team", CALL_MS, &vault), KLUIS_OK);
    ms = vault->last_backup_ms;
    kluis_vault_free(vault);
    return ms;
}

static void cancel_backup(struct scene *s, const char *const *words, int number)
{
    uint64_t before = last_backup_ms(s);

    for (unsigned i = 0; !interrupt(s, words, part_has_data, number); i++) {
        CHECK(i < TRIES);
        (void)unlink(s->file);
        before = last_backup_ms(s);
    }
    CHECK(access(s->file, F_OK) != 0 && access(s->part, F_OK) != 0);
    CHECK_EQ(last_backup_ms(s), before);
}

/* A rotation would wait five minutes for a pin that was left behind. */
TEST(abandoned, signal_releases_the_pin)
{
    struct scene s;

    scene_begin(&s, &(struct cluster_options){.nodes = 1});
    cancel_backup(&s, WORDS("cluster", "backup", "--file", s.file), SIGINT);
    cancel_backup(&s, WORDS("vault", "backup", "--name", "team", "--file", s.file), SIGTERM);
    cli(&s, WORDS("operator", "rotate"));
    scene_end(&s);
}

static bool stop_at_third_call(void *arg, uint64_t objects, uint64_t versions, uint64_t bytes)
{
    unsigned *calls = arg;

    (void)objects;
    (void)versions;
    (void)bytes;
    return ++*calls < 3;
}

static void lead(struct scene *s, unsigned node)
{
    const uint64_t until = harness_now_us() + WAIT_MS * UINT64_C(1000);

    while (cluster_leader(s->c, s->client, 1, CALL_MS) != (int)node) {
        CHECK(harness_now_us() < until);
        (void)cluster_transfer(s->c, s->client, 1, node, 5000);
    }
}

/* The restarted leader has no pin, so the rotation ends; the next leader still has the old state. */
TEST(abandoned, resumed_after_a_rotation)
{
    unsigned calls = 0;
    const struct kluis_backup_options stops = {.progress = stop_at_third_call, .arg = &calls};
    const struct kluis_backup_options waits = {.patience_ms = 1};
    struct kluis_backup *backup = NULL;
    struct scene s;

    scene_begin(&s, &(struct cluster_options){.nodes = 3});
    lead(&s, 0);
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, &stops, NULL), KLUIS_CANCELLED);
    cluster_kill(s.c, 0);
    cluster_start(s.c, 0);
    lead(&s, 0);
    cli(&s, WORDS("operator", "rotate"));
    lead(&s, 1);
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, &waits, &backup), KLUIS_OK);
    CHECK_EQ(backup->objects, SECRETS);
    kluis_backup_free(backup);
    CHECK_EQ(kluis_backup_verify(s.client, s.file, NULL, NULL, NULL), KLUIS_OK);
    scene_end(&s);
}

/* The command's backup has every change that was made before the command began. */
TEST(abandoned, command_replaces_a_resumed_backup)
{
    unsigned calls = 0;
    const struct kluis_backup_options stops = {.progress = stop_at_third_call, .arg = &calls};
    struct kluis_backup *backup = NULL;
    struct scene s;

    scene_begin(&s, &(struct cluster_options){.nodes = 1});
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, &stops, NULL), KLUIS_CANCELLED);
    CHECK_EQ(set_secret(&s, SECRETS, CALL_MS), KLUIS_OK);
    cli(&s, WORDS("vault", "backup", "--name", "team", "--file", s.file));
    CHECK_EQ(kluis_backup_verify(s.client, s.file, NULL, NULL, &backup), KLUIS_OK);
    CHECK_EQ(backup->objects, SECRETS + 1);
    kluis_backup_free(backup);
    scene_end(&s);
}

/* ---- restores ---- */

static bool restore_is_shown(struct scene *s)
{
    struct kluis_vault *vault = NULL;
    bool shown;

    CHECK_EQ(kluis_vault_get(s->client, "copy", CALL_MS, &vault), KLUIS_OK);
    shown = vault->restore_expires_ms != 0;
    CHECK_EQ(shown, vault->restore_objects != 0 && vault->restore_updated_ms != 0);
    kluis_vault_free(vault);
    return shown;
}

static void replace_copy(struct scene *s)
{
    CHECK_EQ(kluis_vault_delete(s->client, "copy", CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_purge(s->client, "copy", CALL_MS), KLUIS_OK);
    cluster_make_vault(s->client, "copy");
}

TEST(abandoned, restore_is_shown_and_cancelled)
{
    unsigned calls = 0;
    const struct kluis_backup_options stops = {.progress = stop_at_third_call, .arg = &calls};
    struct scene s;

    scene_begin(&s, &(struct cluster_options){.nodes = 1});
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, NULL, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_restore(s.client, s.file, "copy", &stops, NULL), KLUIS_CANCELLED);
    cli(&s, WORDS("vault", "show", "--name", "copy", "--output", "table"));
    CHECK(strstr(s.out, "in progress") != NULL);
    CHECK_EQ(kluis_vault_restore_cancel(s.client, s.file, "copy"), KLUIS_OK);
    CHECK(!restore_is_shown(&s));

    for (unsigned i = 0;
         !interrupt(&s, WORDS("vault", "restore", "--name", "copy", "--file", s.file),
                    restore_is_shown, SIGINT);
         i++) {
        CHECK(i < TRIES);
        replace_copy(&s);
    }
    CHECK(!restore_is_shown(&s));

    /* Another backup need not wait for the cancelled one. */
    CHECK_EQ(unlink(s.file), 0);
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, NULL, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_restore(s.client, s.file, "copy", NULL, NULL), KLUIS_OK);
    CHECK_EQ(cluster_read(s.client, "copy", "secret-0"), KLUIS_OK);
    cli(&s, WORDS("vault", "show", "--name", "copy", "--output", "table"));
    CHECK(strstr(s.out, "in progress") == NULL);
    scene_end(&s);
}

/* Fills the file system, and then the space that the node has set aside for writes. */
static void fill_disk(struct scene *s, const char *ballast)
{
    static const char block[1 << 16];
    const int fd = open(ballast, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    const uint64_t until = harness_now_us() + WAIT_MS * UINT64_C(1000);

    CHECK(fd >= 0);
    do {
        CHECK(harness_now_us() < until);
        while (write(fd, block, sizeof block) > 0) {
        }
    } while (set_secret(s, SECRETS, 1000) != KLUIS_NO_SPACE);
    (void)close(fd);
}

TEST(abandoned, restore_reports_a_full_disk)
{
    char disk[] = "/tmp/kluis-restore-XXXXXX";
    char data[64], ballast[64];
    const char *const dirs[] = {data};
    unsigned calls = 0;
    const struct kluis_backup_options stops = {.progress = stop_at_third_call, .arg = &calls};
    struct scene s;
    int status = 0;
    pid_t pid;

    CHECK(mkdtemp(disk) != NULL);
    if (unshare(CLONE_NEWNS) != 0 || mount("none", "/", NULL, MS_REC | MS_PRIVATE, NULL) != 0 ||
        mount("tmpfs", disk, "tmpfs", 0, "size=192m") != 0) {
        print_message("SKIPPED LOUDLY: no right to mount a small file system (%s)\n",
                      strerror(errno));
        (void)rmdir(disk);
        return;
    }
    (void)snprintf(data, sizeof data, "%s/data", disk);
    (void)snprintf(ballast, sizeof ballast, "%s/ballast", disk);
    scene_begin(&s, &(struct cluster_options){.nodes = 1, .data_dirs = dirs});
    CHECK_EQ(kluis_vault_backup(s.client, "team", s.file, NULL, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_restore(s.client, s.file, "copy", &stops, NULL), KLUIS_CANCELLED);
    fill_disk(&s, ballast);
    /* Cancelling must work on a full disk. */
    CHECK_EQ(kluis_vault_restore_cancel(s.client, s.file, "copy"), KLUIS_OK);
    CHECK(!restore_is_shown(&s));
    pid = spawn(&s, WORDS("vault", "restore", "--name", "copy", "--file", s.file));
    for (unsigned ms = 0; !output_has(&s, "the disk is full"); ms += 100) {
        CHECK(ms < WAIT_MS && !has_ended(pid));
        harness_sleep_ms(100);
    }
    CHECK_EQ(unlink(ballast), 0);
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    CHECK_EQ(status, 0);
    CHECK_EQ(cluster_read(s.client, "copy", "secret-0"), KLUIS_OK);
    scene_end(&s);
    CHECK_EQ(umount(disk), 0);
    (void)rmdir(disk);
}
