/*
 * Implements --verbose and --debug. Both print the library's call traces, which never contain a
 * value or a token.
 */
#include "client/cli/cli.h"
#include "client/cli/util/util.h"

static void say_who(FILE *err, const struct kluis_try *t)
{
    if (t->node_id != 0) {
        (void)fprintf(err, " from node %llu%s%s", (unsigned long long)t->node_id,
                      t->region[0] == '\0' ? "" : " in ", t->region);
    }
    (void)fprintf(err, " at %s%s%s", t->address, t->why[0] == '\0' ? "" : ": ", t->why);
}

static void say_call(void *arg, const struct kluis_trace *trace)
{
    const struct kl_cli *cli = arg;
    FILE *err = cli->world->err;

    flockfile(err);
    for (size_t i = 0; cli->args.given[KL_OPT_DEBUG] && i + 1 < trace->tries_n; i++) {
        const struct kluis_try *t = trace->tries[i];

        (void)fprintf(err, "kluis: debug: %s: %s after %.1f ms", trace->method,
                      kluis_status_name(t->status), (double)t->elapsed_us / 1000);
        say_who(err, t);
        (void)fputs("; tried again\n", err);
    }
    (void)fprintf(err, "kluis: %s: %s after %.1f ms", trace->method,
                  kluis_status_name(trace->status), (double)trace->elapsed_us / 1000);
    if (trace->tries_n != 0) {
        say_who(err, trace->tries[trace->tries_n - 1]);
    }
    (void)fputc('\n', err);
    funlockfile(err);
}

static void say_settings(const struct kl_cli *cli)
{
    const struct kl_cli_settings *s = &cli->settings;
    FILE *err = cli->world->err;

    (void)fprintf(err, "kluis: debug: version %s, CA %s, endpoints", kluis_version(), s->ca_file);
    for (size_t i = 0; i < s->endpoints_n; i++) {
        (void)fprintf(err, " %s", s->endpoints[i]);
    }
    (void)fprintf(err,
                  "\n"
                  "kluis: debug: authenticating with %s\n",
                  s->client_id != NULL ? "the login of KLUIS_CLIENT_ID"
                  : s->token == NULL   ? "no token"
                  : s->session != NULL ? "the session of kluis login"
                                       : "a token that was given");
    if (s->vault != NULL) {
        (void)fprintf(err, "kluis: debug: default vault %s\n", s->vault);
    }
}

void kl_cli_trace(struct kl_cli *cli)
{
    if (cli->args.given[KL_OPT_DEBUG]) {
        say_settings(cli);
    }
    if (kl_cli_is_verbose(cli)) {
        kluis_on_trace(cli->client, say_call, cli);
    }
}
