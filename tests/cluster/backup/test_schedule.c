/*
 * Tests that the current leader makes scheduled backups on time, and reports the cause if it
 * cannot.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/inotify.h>
#include <sys/stat.h>
#include <unistd.h>

enum { NODES = 3, DAY_MS = 4000, CALL_MS = 30000, KEEP = 2 };

/* Lets the nodes find the kluis program, which makes the backups and is located next to kluisd. */
static void find_programs(const struct cluster *c)
{
    char path[4096];
    const char *kluisd = cluster_program(c);
    const size_t n = (size_t)(strrchr(kluisd, '/') - kluisd);

    (void)snprintf(path, sizeof path, "%.*s/../client/cli:%s", (int)n, kluisd, getenv("PATH"));
    CHECK_EQ(setenv("PATH", path, 1), 0);
}

/* Adds a line to the node's own section of its configuration file. */
static void write_line(struct cluster *c, unsigned node, const char *line)
{
    static char text[65536];
    FILE *f = fopen(cluster_config(c, node), "r");
    char *at;
    size_t n;

    CHECK(f != NULL);
    n = fread(text, 1, sizeof text - 1, f);
    text[n] = '\0';
    (void)fclose(f);
    at = strstr(text, "[this]\n");
    CHECK(at != NULL);
    at += strlen("[this]\n");
    f = fopen(cluster_config(c, node), "w");
    CHECK(f != NULL);
    (void)fprintf(f, "%.*s%s\n%s", (int)(at - text), text, line, at);
    CHECK_EQ(fclose(f), 0);
}

static void configure(struct cluster *c, unsigned node, const char *line)
{
    write_line(c, node, line);
    cluster_kill(c, node);
    cluster_start(c, node);
}

/* Counts the vault's complete backups in the directory, and stores the name of the latest in
 * `newest`. */
static unsigned count_files(const char *dir, char newest[256])
{
    DIR *d = opendir(dir);
    const struct dirent *entry;
    unsigned n = 0;

    newest[0] = '\0';
    while (d != NULL && (entry = readdir(d)) != NULL) {
        const size_t len = strlen(entry->d_name);

        if (strncmp(entry->d_name, "team-", 5) == 0 && len > 6 &&
            strcmp(entry->d_name + len - 6, ".vault") == 0) {
            n++;
            if (strcmp(entry->d_name, newest) > 0) {
                (void)snprintf(newest, 256, "%s", entry->d_name);
            }
        }
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return n;
}

/* Waits for a backup that is newer than `last`, and stores its name in `last`. */
static void wait_for_next(const char *dir, char last[256])
{
    char newest[256];

    for (unsigned i = 0; i < 600; i++) {
        if (count_files(dir, newest) != 0 && strcmp(newest, last) > 0) {
            (void)snprintf(last, 256, "%s", newest);
            return;
        }
        harness_sleep_ms(100);
    }
    CHECK(!"no new backup came");
}

TEST(schedule, of_whoever_leads)
{
    const struct kluis_backup_schedule daily = {.every_s = 86400, .keep = KEEP};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = NODES, .day_ms = DAY_MS});
    struct kluis_client *client = cluster_client(c);
    struct kluis_vault *vault = NULL;
    struct kluis_backup *backup = NULL;
    char dir[4096], line[4200], path[4400], last[256] = "", newest[256];
    int leader;

    find_programs(c);
    (void)snprintf(dir, sizeof dir, "%s/backups", cluster_dir(c));
    (void)snprintf(line, sizeof line, "backup_dir = %s", dir);
    for (unsigned i = 0; i < NODES; i++) {
        configure(c, i, line);
        CHECK(cluster_leader(c, client, 1, CALL_MS) >= 0);
    }
    cluster_make_vault(client, "team");
    CHECK_EQ(kluis_secret_set(client, "team", "db", "v", 1, NULL, CALL_MS, NULL), KLUIS_OK);

    /* The backup directory is missing, so the vault reports a failure. The backup is retried
     * later. */
    CHECK_EQ(kluis_vault_schedule_backup(client, "team", &daily, CALL_MS, &vault), KLUIS_OK);
    CHECK(vault->backup_schedule != NULL && vault->backup_schedule->next_ms != 0);
    for (unsigned i = 0; vault->backup_schedule->failed_ms == 0; i++) {
        CHECK(i < 300);
        harness_sleep_ms(100);
        kluis_vault_free(vault);
        CHECK_EQ(kluis_vault_get(client, "team", CALL_MS, &vault), KLUIS_OK);
    }
    CHECK(strstr(vault->backup_schedule->failure, "No such file or directory") != NULL);
    kluis_vault_free(vault);
    CHECK_EQ(mkdir(dir, 0700), 0);
    CHECK_EQ(kluis_vault_schedule_backup(client, "team", &daily, CALL_MS, &vault), KLUIS_OK);
    kluis_vault_free(vault);

    wait_for_next(dir, last);
    for (unsigned i = 0; i < 2; i++) {
        leader = cluster_leader(c, client, 1, CALL_MS);
        CHECK(leader >= 0);
        cluster_kill(c, (unsigned)leader);
        wait_for_next(dir, last);
        cluster_start(c, (unsigned)leader);
    }
    wait_for_next(dir, last);
    /* Old backups are removed only after a new one exists, and a kill leaves them to the next run. */
    for (unsigned i = 0; count_files(dir, newest) != KEEP; i++) {
        CHECK(i < 600);
        harness_sleep_ms(100);
    }
    (void)snprintf(path, sizeof path, "%s/%s", dir, newest);
    CHECK_EQ(kluis_backup_verify(client, path, NULL, NULL, &backup), KLUIS_OK);
    CHECK_EQ(backup->objects, 1);
    kluis_backup_free(backup);
    CHECK_EQ(kluis_vault_schedule_backup(client, "team", NULL, CALL_MS, &vault), KLUIS_OK);
    CHECK(vault->backup_schedule == NULL && vault->last_backup_ms != 0);
    kluis_vault_free(vault);
    kluis_close(client);
    cluster_free(c);
}

/* Starts one node whose vault "team" is backed up by the shell script `lines`. $DIR is the
 * cluster's directory in that script. */
static struct cluster *with_script(const char *lines, struct kluis_client **client)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    char path[4096], line[4200];
    FILE *f;

    find_programs(c);
    (void)snprintf(path, sizeof path, "%s/script", cluster_dir(c));
    f = fopen(path, "w");
    CHECK(f != NULL);
    (void)fprintf(f, "#!/bin/sh\nDIR=%s\n%s\n", cluster_dir(c), lines);
    CHECK_EQ(fclose(f), 0);
    CHECK_EQ(chmod(path, 0700), 0);
    (void)snprintf(line, sizeof line, "backup_command = %s", path);
    configure(c, 0, line);
    *client = cluster_client(c);
    CHECK(cluster_leader(c, *client, 1, CALL_MS) >= 0);
    cluster_make_vault(*client, "team");
    return c;
}

static void begin(struct kluis_client *client)
{
    const struct kluis_backup_schedule daily = {.every_s = 86400};

    CHECK_EQ(kluis_vault_schedule_backup(client, "team", &daily, CALL_MS, NULL), KLUIS_OK);
}

/* Waits until the vault reports `why` as the cause of its failed backup. */
static void wait_for_failure(struct kluis_client *client, const char *why)
{
    for (unsigned i = 0; i < 100; i++) {
        struct kluis_vault *vault = NULL;
        bool failed;

        CHECK_EQ(kluis_vault_get(client, "team", CALL_MS, &vault), KLUIS_OK);
        failed = vault->backup_schedule->failed_ms != 0;
        if (failed) {
            CHECK_STR(vault->backup_schedule->failure, why);
        }
        kluis_vault_free(vault);
        if (failed) {
            return;
        }
        harness_sleep_ms(100);
    }
    CHECK(!"it has not failed within ten seconds");
}

static uint64_t failing(struct cluster *c, struct kluis_client *client)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(c, client, 0);
    uint64_t n = UINT64_MAX;

    for (size_t i = 0; s != NULL && i < s->n_counters; i++) {
        if (strcmp(s->counters[i]->name, "scheduled_backups_failing") == 0) {
            n = s->counters[i]->value;
        }
    }
    if (s != NULL) {
        kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    }
    return n;
}

/* Waits until the node counts n failing vaults. The counter changes after the vault's record. */
static void await_failing(struct cluster *c, struct kluis_client *client, uint64_t n)
{
    for (unsigned i = 0; failing(c, client) != n; i++) {
        CHECK(i < 100);
        harness_sleep_ms(100);
    }
}

/* A backup program that ignores SIGTERM does not block the node's shutdown, and killing it does not
 * count as a failed backup. */
TEST(schedule, node_ends_meanwhile)
{
    struct kluis_client *client;
    struct cluster *c =
        with_script("trap '' TERM\nexec 2>&-\ntouch $DIR/begun\nsleep 100", &client);
    struct kluis_vault *vault = NULL;
    char begun[4200];

    (void)snprintf(begun, sizeof begun, "%s/begun", cluster_dir(c));
    begin(client);
    for (unsigned i = 0; access(begun, F_OK) != 0; i++) {
        CHECK(i < 100);
        harness_sleep_ms(100);
    }
    cluster_signal(c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(c, 0, 20000), 0);
    cluster_start(c, 0);
    CHECK_EQ(kluis_vault_get(client, "team", CALL_MS, &vault), KLUIS_OK);
    CHECK_EQ(vault->backup_schedule->failed_ms, 0);
    kluis_vault_free(vault);
    kluis_close(client);
    cluster_free(c);
}

/* A child process that outlives the backup program blocks nothing, and removing the schedule clears
 * the vault's failing state. */
TEST(schedule, program_leaves_another)
{
    struct kluis_client *client;
    struct cluster *c = with_script("sleep 100 &\necho no luck >&2\nexit 1", &client);

    begin(client);
    wait_for_failure(client, "on n1: no luck");
    await_failing(c, client, 1);
    CHECK_EQ(kluis_vault_schedule_backup(client, "team", NULL, CALL_MS, NULL), KLUIS_OK);
    await_failing(c, client, 0);
    kluis_close(client);
    cluster_free(c);
}

/* A scheduled backup waits, without failing, while another process holds the lock on the backup
 * directory. */
TEST(schedule, directory_in_use)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *client = cluster_client(c);
    struct kluis_vault *vault = NULL;
    char dir[4096], line[4200], last[256] = "";
    int fd;

    find_programs(c);
    (void)snprintf(dir, sizeof dir, "%s/backups", cluster_dir(c));
    (void)snprintf(line, sizeof line, "backup_dir = %s", dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    fd = open(dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    CHECK(fd >= 0 && flock(fd, LOCK_EX) == 0);
    configure(c, 0, line);
    CHECK(cluster_leader(c, client, 1, CALL_MS) >= 0);
    cluster_make_vault(client, "team");
    begin(client);
    harness_sleep_ms(5000);
    CHECK_EQ(kluis_vault_get(client, "team", CALL_MS, &vault), KLUIS_OK);
    CHECK_STR(vault->backup_schedule->failure, "");
    kluis_vault_free(vault);
    (void)close(fd);
    wait_for_next(dir, last);
    kluis_close(client);
    cluster_free(c);
}

/* A backup counts as failed if the command fails after writing it, for example while copying it to
 * another site. */
TEST(schedule, command_fails_afterwards)
{
    struct kluis_client *client;
    struct cluster *c = with_script("kluis vault backup --name $1 --file $DIR/copy --force &&\n"
                                    "{ echo no way to the other site >&2; exit 1; }",
                                    &client);
    struct kluis_vault *vault = NULL;

    begin(client);
    wait_for_failure(client, "on n1: no way to the other site");
    CHECK_EQ(kluis_vault_get(client, "team", CALL_MS, &vault), KLUIS_OK);
    CHECK(vault->last_backup_ms != 0);
    CHECK(vault->backup_schedule->next_ms < vault->backup_schedule->failed_ms + 3600000);
    kluis_vault_free(vault);
    kluis_close(client);
    cluster_free(c);
}

/* An operator who forgot to create the backup folder gets an error, and need not restart the
 * node. */
TEST(schedule, directory_by_reload)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *client = cluster_client(c);
    char dir[4096], line[4200], last[256] = "";

    find_programs(c);
    cluster_kill(c, 0); /* Restart the node so that it finds the programs too. */
    cluster_start(c, 0);
    CHECK(cluster_leader(c, client, 1, CALL_MS) >= 0);
    cluster_make_vault(client, "team");
    begin(client);
    wait_for_failure(client, "on n1: there is no backup_dir in the node's configuration");
    (void)snprintf(dir, sizeof dir, "%s/backups", cluster_dir(c));
    (void)snprintf(line, sizeof line, "backup_dir = %s", dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    write_line(c, 0, line);
    cluster_signal(c, 0, SIGHUP);
    CHECK(cluster_log_wait(c, 0, "configuration reloaded", CALL_MS));
    begin(client);
    wait_for_next(dir, last);
    kluis_close(client);
    cluster_free(c);
}

static void old_path(char path[4400], const char *dir, const char *vault, unsigned day)
{
    (void)snprintf(path, 4400, "%s/%s-202001%02uT000000Z.vault", dir, vault, day);
}

/* Returns true if the directory itself, and not a file in it, was read since the last call. */
static bool was_listed(int watch)
{
    static char events[65536];
    const ssize_t n = read(watch, events, sizeof events);
    struct inotify_event event;
    bool listed = false;

    for (ssize_t at = 0; at < n; at += (ssize_t)(sizeof event + event.len)) {
        memcpy(&event, events + at, sizeof event);
        listed = listed || event.len == 0;
    }
    return listed;
}

/* The backups of several vaults share one listing of the directory. They still see the files that
 * were added since, and not those that were removed. */
TEST(schedule, one_listing_for_all_vaults)
{
    static const char *const vaults[] = {"one", "two", "three"};
    const struct kluis_backup_schedule daily = {.every_s = 86400, .keep = KEEP};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *client = cluster_client(c);
    const int watch = inotify_init1(IN_NONBLOCK | IN_CLOEXEC);
    char dir[4096], line[4200], path[4400];

    find_programs(c);
    (void)snprintf(dir, sizeof dir, "%s/backups", cluster_dir(c));
    (void)snprintf(line, sizeof line, "backup_dir = %s", dir);
    CHECK_EQ(mkdir(dir, 0700), 0);
    CHECK(inotify_add_watch(watch, dir, IN_ACCESS) >= 0);
    configure(c, 0, line);
    CHECK(cluster_leader(c, client, 1, CALL_MS) >= 0);
    for (size_t i = 0; i < sizeof vaults / sizeof vaults[0]; i++) {
        for (unsigned day = 1; day <= 3; day++) {
            old_path(path, dir, vaults[i], day);
            CHECK_EQ(close(open(path, O_CREAT | O_WRONLY | O_CLOEXEC, 0600)), 0);
        }
        CHECK_EQ(unlink(path), 0);
        cluster_make_vault(client, vaults[i]);
        CHECK_EQ(kluis_vault_schedule_backup(client, vaults[i], &daily, CALL_MS, NULL), KLUIS_OK);
        (void)snprintf(line, sizeof line, "leaves 2 files named %s-", vaults[i]);
        CHECK(cluster_log_wait(c, 0, line, CALL_MS));
        old_path(path, dir, vaults[i], 2);
        CHECK_EQ(access(path, F_OK), 0);
        CHECK_EQ(was_listed(watch), i == 0);
    }
    CHECK_EQ(close(watch), 0);
    kluis_close(client);
    cluster_free(c);
}
