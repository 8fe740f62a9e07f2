/*
 * Implements `kluis agent` and `kluis template --watch`. Each round updates the groups of files
 * that are due, reports readiness, and then reloads the programs. Readiness comes first because a
 * reload command may wait for a service that systemd starts only after the agent.
 */
#include "client/cli/agent/agent.h"
#include "client/cli/commands.h"
#include "client/cli/identity/identity.h"
#include "client/cli/util/util.h"

#include <stddef.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <sys/wait.h>
#include <unistd.h>

enum {
    COMMAND_MS = 60000, /* how long a reload command may run */
    PATIENCE_MS = 5000, /* how long the other groups wait for it */
    IDENTITY_FILE_MAX = 4096,
};

struct agent {
    struct kl_cli *cli;
    struct kl_agent_config *config;
    struct kl_cli_watch *watch;
    struct kl_cli_identity *identity;
    char **environment; /* for reload commands */
    struct kl_cli_task login;
    int login_code; /* the result of the last login */
    bool logged_in; /* A login has succeeded, so the library has credentials to renew it with. */
    bool once, ready, stopping;
    bool hangup;   /* A SIGHUP has arrived, and is not handled yet. */
    bool rewatch;  /* The templates have changed since the secrets to watch were chosen. */
    bool outdated; /* A change of the templates has not taken full effect. */
    bool works;    /* The cluster has delivered the secrets of some group. */
    struct kl_agent_group *resume; /* the group that begins the next round; NULL for the first */
    int failure;                   /* the exit code of the first failure, for --once */
};

/* Sends a state to systemd, in the protocol of sd_notify(3), if it started the agent. If the queue
 * of systemd is full, the state is dropped: at once with MSG_DONTWAIT, and otherwise after 30 s. */
static void notify(const struct agent *a, const char *state, int flags)
{
    const struct timeval patience = {.tv_sec = 30};
    const char *path = kl_cli_env(a->cli, "NOTIFY_SOCKET");
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    const size_t n = path == NULL ? 0 : strlen(path);
    int fd;

    if (a->once || n == 0 || n >= sizeof to.sun_path || (path[0] != '/' && path[0] != '@')) {
        return;
    }
    memcpy(to.sun_path, path, n);
    to.sun_path[0] = path[0] == '@' ? '\0' : '/';
    fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        (void)setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof patience);
        (void)sendto(fd, state, strlen(state), flags, (const struct sockaddr *)&to,
                     (socklen_t)(offsetof(struct sockaddr_un, sun_path) + n));
        (void)close(fd);
    }
}

static void make_all_due(struct agent *a)
{
    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        atomic_store(&g->task.changed, true);
    }
}

/* Handles at most one signal, and waits for it until `until_ms` or the next event. Returns false if
 * the agent must stop. */
static bool attend(struct agent *a, uint64_t until_ms)
{
    const uint32_t number = kl_cli_watch_wait(a->watch, a->stopping ? 0 : until_ms).ssi_signo;

    a->stopping |= number == SIGTERM || number == SIGINT || number == SIGQUIT;
    a->hangup |= number == SIGHUP;
    return !a->stopping;
}

/* Ends an attempt, and frees its memory unless --once needs its errors for the final report. */
static void finish(struct agent *a, struct kl_cli *cli, int code)
{
    a->failure = a->failure == KL_CLI_OK ? code : a->failure;
    if (cli != a->cli) {
        kl_cli_free_all(cli);
    }
}

/* ---------------------------------------------------------------- reloading */

/* Schedules the group's next update, if one has led to this reload or the reload has failed. */
static void schedule(struct agent *a, struct kl_agent_group *group, bool succeeded)
{
    if (group->updated || !succeeded) {
        kl_cli_task_end(&group->task, succeeded,
                        kl_cli_refresh_ms(a->config->refresh_ms, group->emergency_ms != 0));
    }
    group->updated = false;
}

static void end_reload(struct agent *a, struct kl_cli *cli, struct kl_agent_group *group, int code)
{
    code = code == KL_CLI_OK && kl_agent_needs_reload(cli, group) ? kl_agent_reloaded(cli, group)
                                                                  : code;
    group->delayed = code != KL_CLI_OK; /* A retry is not delayed again. */
    schedule(a, group, code == KL_CLI_OK);
    finish(a, cli, code);
}

/* Ends the reload of a group whose command has ended with `status`, or kills the command if that is
 * NULL. */
static void end_command(struct agent *a, struct kl_agent_group *group, const int *status)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);
    struct kl_cli *cli = a->once ? a->cli : &scratch;
    const char *name = group->reload.command[0];
    int code;

    if (status == NULL) {
        (void)kill(-group->command, SIGKILL);
        (void)waitpid(group->command, NULL, 0);
        code =
            kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                            "the reload command %s was killed because %s; it will be run again",
                            name, a->stopping ? "the agent is stopping" : "it took more than 60 s");
    } else if (WIFEXITED(*status) && WEXITSTATUS(*status) == 0) {
        code = kl_cli_complain(cli, KL_CLI_OK, "ran %s", name);
    } else {
        code = kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                               "the reload command %s failed with %s %d; it will be run again",
                               name, WIFEXITED(*status) ? "exit status" : "signal",
                               WIFEXITED(*status) ? WEXITSTATUS(*status) : WTERMSIG(*status));
    }
    group->command = 0;
    end_reload(a, cli, group, code);
}

/* Collects the commands that have ended, and kills those that may not continue. As process 1 of a
 * container, the agent also inherits the orphans of its commands. */
static void tend_commands(struct agent *a)
{
    int status = 0;
    pid_t pid;

    while ((pid = waitpid(-1, &status, WNOHANG)) > 0) {
        for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
            if (g->command == pid) {
                end_command(a, g, &status);
            }
        }
    }
    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        if (g->command != 0 && (a->stopping || kl_cli_now_ms() >= g->command_ms)) {
            end_command(a, g, NULL);
        }
    }
}

/* Starts the group's command and waits for it. A slow command is left running, so that it holds up
 * only its own group. */
static void run_command(struct agent *a, struct kl_cli *cli, struct kl_agent_group *group)
{
    const struct kl_cli_program program = {group->reload.command, a->environment,
                                           a->config->folder};
    const int code = kl_cli_spawn(cli, a->watch, &program, &group->command);
    const uint64_t now_ms = kl_cli_now_ms();
    const uint64_t until_ms = now_ms + (a->once ? COMMAND_MS : PATIENCE_MS);

    if (code != KL_CLI_OK) {
        end_reload(a, cli, group, KL_CLI_LOCAL_IO);
        return;
    }
    finish(a, cli, code);
    group->command_ms = now_ms + COMMAND_MS;
    do {
        (void)attend(a, until_ms);
        tend_commands(a);
    } while (group->command != 0 && (a->once || kl_cli_now_ms() < until_ms));
}

/* Returns true if the group's reload must wait. Further changes do not extend the delay. */
static bool is_delayed(struct agent *a, struct kl_cli *cli, struct kl_agent_group *group)
{
    if (!group->delayed && !a->once && a->config->reload_delay_ms != 0) {
        const uint64_t ms = kl_cli_random_ms(a->config->reload_delay_ms);

        (void)kl_cli_complain(cli, KL_CLI_OK, "the reload for %s follows in %.1f s",
                              group->files->path, (double)ms / 1000);
        group->delayed = true;
        group->reload_ms = kl_cli_now_ms() + ms;
    }
    return kl_cli_now_ms() < group->reload_ms;
}

static void reload(struct agent *a, struct kl_agent_group *group)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);
    struct kl_cli *cli = a->once ? a->cli : &scratch;
    const bool needed = (group->reload.command != NULL || group->reload.signal != 0) &&
                        kl_agent_needs_reload(cli, group);

    if (needed && is_delayed(a, cli, group)) {
        schedule(a, group, true);
        finish(a, cli, KL_CLI_OK);
        return;
    }
    group->reload_ms = 0;
    if (needed && group->reload.command != NULL) {
        run_command(a, cli, group);
    } else {
        end_reload(a, cli, group, needed ? kl_agent_signal(cli, &group->reload) : KL_CLI_OK);
    }
}

/* ---------------------------------------------------------------- rounds */

/* Logs in if that is due, and starts following the events once it has succeeded. */
static void log_in(struct agent *a)
{
    const bool had_failed = a->login_code != KL_CLI_OK;
    struct kl_cli scratch;

    if (!kl_cli_task_begin(&a->login)) {
        return;
    }
    scratch = kl_cli_scratch(a->cli);
    a->login_code = kl_cli_log_in(&scratch);
    a->login_code = a->login_code == KL_CLI_OK ? kl_cli_watch_start(a->watch) : a->login_code;
    kl_cli_task_end(&a->login, a->login_code == KL_CLI_OK, 0);
    if (a->login_code == KL_CLI_OK) {
        a->login.due_ms = UINT64_MAX; /* From now on, the library logs in whenever necessary. */
        a->logged_in = true;
    }
    if (a->login_code == KL_CLI_OK && had_failed) {
        make_all_due(a);
    }
    kl_cli_free_all(&scratch);
}

/* Returns true if the group has secrets, or may turn out to have some. */
static bool needs_cluster(const struct kl_agent_group *group)
{
    for (const struct kl_agent_file *file = group->files; file != NULL; file = file->next) {
        if (file->items.n != 0 || !file->prepared) {
            return true;
        }
    }
    return false;
}

/* Counts the files of an earlier run as ready, during an outage or another failure. */
static void keep_earlier(struct agent *a, struct kl_agent_group *group, bool outage)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);
    const bool keep = !group->usable && !a->once && needs_cluster(group) &&
                      kl_agent_is_installed(&scratch, group);

    if (keep) {
        (void)kl_cli_complain(&scratch, KL_CLI_OK, "keeping %s %s", group->files->path,
                              outage ? "from an earlier run until the cluster is available"
                                     : "from an earlier run until its update succeeds");
        group->usable = true;
    }
    kl_cli_free_all(&scratch);
}

/* Updates the group's files, and returns the exit code of the attempt. */
static int update(struct agent *a, struct kl_agent_group *group)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);
    struct kl_cli *cli = a->once ? a->cli : &scratch;
    int code = kl_agent_prepare(cli, group, &a->rewatch);
    const bool can_read = a->logged_in || a->login_code == KL_CLI_OK || !needs_cluster(group);

    if (code == KL_CLI_OK) {
        code = can_read ? kl_agent_render(cli, group) : a->login_code;
        a->works |=
            can_read && needs_cluster(group) && (code == KL_CLI_OK || code == KL_CLI_BAD_INPUT);
    }
    code = code == KL_CLI_OK ? kl_agent_install(cli, group) : code;
    group->updated = code == KL_CLI_OK;
    group->usable |= group->updated;
    if (!group->updated) {
        kl_cli_task_end(&group->task, false, 0);
    }
    finish(a, cli, code);
    return code;
}

/* Updates the groups that are due. In an outage each read lasts until its timeout, and neither
 * systemd nor the groups of other vaults can wait for all of them. After the first such read, a
 * group that has its files and no event therefore stays due for the next round. */
static void update_all(struct agent *a)
{
    struct kl_agent_group *const first = a->resume == NULL ? a->config->groups : a->resume;
    struct kl_agent_group *g = first;
    bool outage = false;

    a->resume = NULL;
    do {
        const bool was_usable = g->usable;

        if (outage) {
            keep_earlier(a, g, true);
        }
        if (g->command == 0 &&
            !(outage && g->usable && !(was_usable && atomic_load(&g->task.changed))) &&
            kl_cli_task_begin(&g->task) && attend(a, 0) && update(a, g) == KL_CLI_UNAVAILABLE) {
            keep_earlier(a, g, true);
            outage = true;
            a->resume = g->next;
        }
        g = g->next == NULL ? a->config->groups : g->next;
    } while (g != first);
}

/* Reports readiness when all groups are usable. If the agent can read secrets at all, a failing
 * group does not hold up the services of the others, provided that it has files. */
static void report_readiness(struct agent *a)
{
    bool usable = true;

    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        if (a->works && g->task.failures != 0) {
            keep_earlier(a, g, false);
        }
        usable &= g->usable;
    }
    if (usable && !a->ready && !a->once) {
        a->ready = true;
        notify(a, "READY=1", 0);
        kl_cli_warn(a->cli, "kluis %s: ready\n", a->cli->command->name);
    }
}

static void run_round(struct agent *a)
{
    struct kl_agent_group *const groups = a->config->groups;
    bool failing = a->login_code != KL_CLI_OK;

    update_all(a);
    report_readiness(a);
    for (struct kl_agent_group *g = groups; g != NULL && !a->stopping; g = g->next) {
        /* The end of a delay needs no read, so that an outage does not prevent the reload. */
        if (g->command == 0 &&
            (g->updated || (g->reload_ms != 0 && kl_cli_now_ms() >= g->reload_ms))) {
            reload(a, g);
        }
    }
    tend_commands(a);
    for (const struct kl_agent_group *g = groups; g != NULL; g = g->next) {
        failing |= g->task.failures != 0;
    }
    notify(a,
           failing       ? "STATUS=An update has failed and is being retried; see the log"
           : a->outdated ? "STATUS=A change of a template has not taken effect; see the log"
                         : "STATUS=The last update of every file succeeded",
           MSG_DONTWAIT);
}

/* Returns the time at which the next round has work. */
static uint64_t next_ms(struct agent *a)
{
    uint64_t ms = a->hangup || a->rewatch ? 0 : a->login.due_ms;

    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        const uint64_t due_ms = g->command != 0                 ? g->command_ms
                                : atomic_load(&g->task.changed) ? 0
                                                                : g->task.due_ms;

        ms = due_ms < ms ? due_ms : ms;
        ms = g->reload_ms != 0 && g->reload_ms < ms ? g->reload_ms : ms;
    }
    return ms;
}

/* ---------------------------------------------------------------- starting */

static char **command_environment(struct kl_cli *cli)
{
    size_t n = 0;
    char **all;

    while (environ[n] != NULL) {
        n++;
    }
    all = kl_cli_alloc(cli, (n + 1) * sizeof *all);
    n = 0;
    for (char **at = environ; *at != NULL; at++) {
        const char *entry = *at;

        if (!kl_cli_is_credential(entry) && !kl_cli_skip(&entry, "NOTIFY_SOCKET=")) {
            all[n++] = *at;
        }
    }
    return all;
}

/* Starts the managed identity endpoint with the header of the previous run, if there was one. A
 * file that belongs to an unexpected user is ignored, because that user knows its header. */
static int start_identity(struct agent *a)
{
    struct kl_agent_file *file = a->config->identity;
    struct kl_agent_found saved;
    const bool found =
        kl_agent_read(a->cli, file->path, IDENTITY_FILE_MAX, &saved) &&
        (kl_agent_is_trusted(saved.st.st_uid) || saved.st.st_uid == file->access.user);
    const int code =
        kl_cli_identity_start(a->cli, a->config->identity_port,
                              found ? (const char *)saved.content.ptr : NULL, &a->identity);

    file->text = code == KL_CLI_OK ? kl_cli_identity_file(a->identity) : NULL;
    return code;
}

static int watch_secrets(struct agent *a)
{
    int code = KL_CLI_OK;

    a->rewatch = false;
    kl_cli_watch_clear(a->watch);
    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        for (const struct kl_agent_file *file = g->files; file != NULL; file = file->next) {
            for (size_t i = 0; i < file->items.n && code == KL_CLI_OK; i++) {
                const struct kl_cli_item *item = &file->items.at[i];

                code = kl_cli_watch_add(a->watch, item->vault, item->name, false, &g->task);
            }
        }
    }
    return code;
}

/* Reads the templates again after a SIGHUP, and watches the secrets that they now name. */
static void follow_templates(struct agent *a)
{
    struct kl_cli scratch = kl_cli_scratch(a->cli);

    if (a->hangup) {
        a->hangup = false;
        a->outdated = kl_agent_reread(&scratch, a->config, &a->rewatch) != KL_CLI_OK;
        make_all_due(a);
    }
    if (a->rewatch) {
        /* Secrets beyond the limit of a watch are still read at each refresh. */
        a->outdated |= watch_secrets(a) != KL_CLI_OK;
        a->outdated |= a->logged_in && kl_cli_watch_start(a->watch) != KL_CLI_OK;
        make_all_due(a); /* No feed was running for a moment. */
    }
    kl_cli_free_all(&scratch);
}

/* Prepares every group. A failure is returned only if it leaves the agent with nothing to do. */
static int prepare_all(struct agent *a)
{
    bool any = false;

    for (struct kl_agent_group *g = a->config->groups; g != NULL; g = g->next) {
        const int code = kl_agent_prepare(a->cli, g, &a->rewatch);

        kl_agent_remove_leftovers(a->cli, g);
        if (code != KL_CLI_OK) {
            kl_cli_task_end(&g->task, false, 0);
            g->task.due_ms = a->once ? UINT64_MAX : g->task.due_ms;
        }
        any |= code == KL_CLI_OK;
        finish(a, a->cli, code);
    }
    return any ? KL_CLI_OK : a->failure;
}

static int run_once(struct agent *a)
{
    if (a->config->identity != NULL) {
        return kl_cli_complain(a->cli, KL_CLI_USAGE,
                               "--once cannot serve a managed identity; leave out --once, or use "
                               "a configuration without \"managed_identity\"");
    }
    run_round(a);
    return a->stopping ? kl_cli_complain(a->cli, KL_CLI_INTERNAL,
                                         "interrupted; run the command again to finish the update")
                       : a->failure;
}

static int run_until_stopped(struct agent *a)
{
    int code = watch_secrets(a);

    code = code == KL_CLI_OK && a->config->identity != NULL ? start_identity(a) : code;
    while (code == KL_CLI_OK && attend(a, next_ms(a))) {
        follow_templates(a);
        log_in(a);
        run_round(a);
    }
    tend_commands(a);
    notify(a, "STOPPING=1", MSG_DONTWAIT);
    return code;
}

/* Runs the agent if `code`, the result of reading the configuration, is KL_CLI_OK. */
static int run(struct kl_cli *cli, struct kl_agent_config *config, int code)
{
    struct agent a = {.cli = cli,
                      .config = config,
                      .environment = command_environment(cli),
                      .once = cli->args.given[KL_OPT_ONCE]};

    code = code == KL_CLI_OK ? kl_cli_watch_new(cli, &a.watch) : code;
    code = code == KL_CLI_OK ? prepare_all(&a) : code;
    if (code == KL_CLI_OK) {
        code = a.once ? run_once(&a) : run_until_stopped(&a);
    }
    kl_cli_watch_free(a.watch);
    kl_cli_identity_stop(a.identity);
    kl_agent_config_done(cli, config);
    return code;
}

int kl_cli_agent(struct kl_cli *cli)
{
    struct kl_agent_config config = {0};

    return run(cli, &config, kl_agent_config_read(cli, cli->args.text[KL_OPT_CONFIG], &config));
}

int kl_cli_template_watch(struct kl_cli *cli)
{
    struct kl_agent_config config = {0};

    return run(cli, &config, kl_agent_config_of_options(cli, &config));
}
