/*
 * Waits for work that the cluster carries out by itself, and shows its progress on standard error.
 * The waiting outlasts changes of leader, and the loss of the node that the user named as endpoint.
 */
#include "client/cli/cluster/cluster.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <string.h>
#include <time.h>
#include <unistd.h>

enum {
    PAUSE_MIN_MS = 50,
    PAUSE_MAX_MS = 500,
    ASK_MS = 5000,            /* the timeout of one poll, unless --timeout is given */
    PATIENCE_MS = 10 * 60000, /* how long the cluster may stay unavailable */
};

void kl_cli_wait_learn(struct kl_cli_wait *w)
{
    const Kluis__V1__DiscoveryNodesRequest request = KLUIS__V1__DISCOVERY_NODES_REQUEST__INIT;
    const Kluis__V1__DiscoveryNodesResponse *r;
    void *response = NULL;

    if (w->cli->args.given[KL_OPT_NO_WAIT] ||
        kl_cli_rpc(w->cli, KL_RPC(Discovery, Nodes), &request, NULL, kl_cli_probe_ms(w->cli),
                   &response) != KLUIS_OK) {
        return;
    }
    r = response;
    for (size_t i = 0; i < r->n_nodes && i < KL_NODES_MAX; i++) {
        if (!r->nodes[i]->witness) {
            w->nodes = kl_cli_format(w->cli, "%s%s%s", w->nodes == NULL ? "" : w->nodes,
                                     w->nodes == NULL ? "" : ",", r->nodes[i]->client_address);
        }
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
}

void kl_cli_wait_say(struct kl_cli_wait *w, const char *format, ...)
{
    FILE *err = w->cli->world->err;
    char line[sizeof w->said];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    if (strcmp(line, w->said) == 0 || w->cli->args.given[KL_OPT_QUIET]) {
        return;
    }
    (void)snprintf(w->said, sizeof w->said, "%s", line);
    if (w->cli->world->err_terminal != NULL) {
        kl_cli_clear_line(w->cli->world);
        (void)fputs(line, err);
    } else if (line[0] != '\0') {
        (void)fprintf(err, "%s\n", line);
    }
    (void)fflush(err);
}

void kl_cli_wait_end(struct kl_cli_wait *w)
{
    kl_cli_wait_say(w, "%s", "");
}

void kl_cli_wait_pause(struct kl_cli_wait *w)
{
    w->pause_ms =
        w->pause_ms + PAUSE_MIN_MS > PAUSE_MAX_MS ? PAUSE_MAX_MS : w->pause_ms + PAUSE_MIN_MS;
    kl_os_sleep_us(w->pause_ms * 1000ull);
}

enum kluis_status kl_cli_wait_ask(struct kl_cli_wait *w, const struct kl_method *method,
                                  const void *request, void **out)
{
    struct kl_cli *cli = w->cli;
    const uint64_t until_us = kl_os_monotonic_us() + PATIENCE_MS * 1000ull;
    const unsigned silent = cli->nodes_silent;

    for (;;) {
        const enum kluis_status st = kl_cli_rpc(cli, method, request, w->directly ? w->nodes : NULL,
                                                cli->args.given[KL_OPT_TIMEOUT] ? 0 : ASK_MS, out);

        /* The nodes' own addresses are only a fallback, so their silence needs no warning. */
        cli->nodes_silent = silent;
        if (kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE || kl_os_monotonic_us() >= until_us) {
            return st;
        }
        w->directly = !w->directly;
        kl_cli_wait_say(w, "the cluster does not answer (%s); trying again", kluis_status_name(st));
        kl_cli_wait_pause(w);
    }
}

int kl_cli_wait_failed(struct kl_cli_wait *w, enum kluis_status status, const char *command)
{
    int code;

    kl_cli_wait_end(w);
    code = kl_cli_failed(w->cli, status);
    (void)kl_cli_complain(w->cli, KL_CLI_OK,
                          "only the waiting failed, and the cluster continues; follow the progress "
                          "with kluis %s",
                          command);
    return code;
}
