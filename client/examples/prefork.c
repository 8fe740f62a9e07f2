/*
 * A pre-forking server, like nginx or PHP-FPM. Each worker answers a TCP connection with its process
 * id and the current version of a secret. SIGTERM or SIGINT stops the server.
 *
 *   prefork VAULT SECRET PORT
 *
 * A client works only in the process that opened it. The master uses one to check the configuration
 * before it starts, and each worker opens its own after fork().
 */
#define _POSIX_C_SOURCE 200809L /* NOLINT: the feature test macro has a reserved name. */
#include <kluis.h>

#include <netinet/in.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WORKERS = 4 };

struct server {
    const char *vault, *name;
    struct kluis_client *client;
    int listener;
};

/* Opens a client and checks that it can read the secret. */
static bool connect_to_vault(struct server *s)
{
    struct kluis_secret *secret = NULL;
    char err[512];

    s->client = NULL;
    if (kluis_open_default(NULL, &s->client, err, sizeof err) != KLUIS_OK) {
        (void)fprintf(stderr, "%s\n", err);
        return false;
    }
    if (kluis_secret_get(s->client, s->vault, s->name, NULL, 0, &secret) != KLUIS_OK) {
        (void)fprintf(stderr, "%s\n", kluis_last_error());
        return false;
    }
    kluis_secret_free(secret);
    return true;
}

static void work(struct server *s)
{
    kluis_close(s->client); /* This wipes the inherited copy and does not affect the master. */
    if (!connect_to_vault(s)) {
        return;
    }
    for (;;) {
        const int fd = accept(s->listener, NULL, NULL);
        struct kluis_secret *secret = NULL;

        if (fd < 0) {
            continue;
        }
        if (kluis_secret_get(s->client, s->vault, s->name, NULL, 5000, &secret) == KLUIS_OK) {
            (void)dprintf(fd, "worker %ld: version %s\n", (long)getpid(), secret->version);
        } else {
            (void)dprintf(fd, "worker %ld: %s\n", (long)getpid(), kluis_last_reason());
        }
        kluis_secret_free(secret);
        (void)close(fd);
    }
}

static bool start_listening(struct server *s, const char *port)
{
    struct sockaddr_in at = {.sin_family = AF_INET,
                             .sin_port = htons((uint16_t)strtoul(port, NULL, 10)),
                             .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof at;

    s->listener = socket(AF_INET, SOCK_STREAM, 0);
    if (s->listener < 0 || bind(s->listener, (struct sockaddr *)&at, len) != 0 ||
        listen(s->listener, 64) != 0 ||
        getsockname(s->listener, (struct sockaddr *)&at, &len) != 0) {
        perror("cannot listen");
        return false;
    }
    (void)dprintf(STDOUT_FILENO, "port %d\n", ntohs(at.sin_port));
    return true;
}

int main(int argc, char **argv)
{
    struct server s = {.listener = -1};
    pid_t workers[WORKERS];
    sigset_t stops;
    int started = 0;
    int signal_number;

    if (argc != 4) {
        (void)fprintf(stderr, "usage: prefork VAULT SECRET PORT\n");
        return 2;
    }
    s.vault = argv[1];
    s.name = argv[2];
    if (!connect_to_vault(&s) || !start_listening(&s, argv[3])) {
        kluis_close(s.client);
        return 1;
    }
    (void)sigaction(SIGPIPE, &(struct sigaction){.sa_handler = SIG_IGN}, NULL);
    (void)sigemptyset(&stops);
    (void)sigaddset(&stops, SIGTERM);
    (void)sigaddset(&stops, SIGINT);
    (void)sigprocmask(SIG_BLOCK, &stops, NULL);
    while (started < WORKERS && (workers[started] = fork()) > 0) {
        started++;
    }
    if (started < WORKERS && workers[started] == 0) {
        (void)sigprocmask(SIG_UNBLOCK, &stops, NULL);
        work(&s);
        _exit(1);
    }
    if (started == WORKERS) {
        (void)sigwait(&stops, &signal_number);
    } else {
        perror("cannot start a worker");
    }
    for (int i = 0; i < started; i++) {
        (void)kill(workers[i], SIGTERM);
        (void)waitpid(workers[i], NULL, 0);
    }
    kluis_close(s.client);
    return started == WORKERS ? 0 : 1;
}
