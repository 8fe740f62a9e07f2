/* Implements `kluis webhook create`, `list`, `delete` and `test`. */
#include "client/cli/commands.h"

#include "client/cli/output/output.h"
#include "client/cli/util/util.h"

#include <string.h>
#include <sys/random.h>

enum { SECRET_BYTES = 32, FILE_MAX = 16 << 10 };

/* Sets *out to the text of the file that the option names, if the option was given. */
static int read_text(struct kl_cli *cli, enum kl_cli_opt option, const char *what, const char **out)
{
    const char *path = cli->args.text[option];
    uint8_t *bytes = NULL;
    size_t n = 0;
    int code;

    if (path == NULL) {
        return KL_CLI_OK;
    }
    code = kl_cli_read(cli, path, FILE_MAX, what, &bytes, &n);
    code = code == KL_CLI_OK ? kl_cli_saved_text(cli, path, kl_bytes_of(bytes, n), out) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    n = strlen(*out);
    while (n != 0 && (*out)[n - 1] == '\n') {
        n--;
    }
    *out = kl_cli_copy_text(cli, *out, n);
    return n == 0 ? kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s is empty; it must hold the %s", path,
                                    what)
                  : KL_CLI_OK;
}

static int generate_secret(struct kl_cli *cli, const char **out)
{
    uint8_t *bytes = kl_cli_alloc(cli, SECRET_BYTES);

    if (getrandom(bytes, SECRET_BYTES, 0) != SECRET_BYTES) {
        return kl_cli_complain(cli, KL_CLI_INTERNAL, "cannot get random bytes for the secret");
    }
    *out = kl_cli_hex(cli, bytes, SECRET_BYTES);
    return KL_CLI_OK;
}

int kl_cli_webhook_create(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Name", "name"}, {"URL", "url"}, {"Secret", "secret"}};
    const bool generated = !cli->args.given[KL_OPT_WEBHOOK_SECRET_FILE];
    const char *url = cli->args.text[KL_OPT_WEBHOOK_URL];
    const char *secret = NULL;
    const char *ca = NULL;
    enum kluis_status st;
    json_t *result;
    int code = generated ? generate_secret(cli, &secret)
                         : read_text(cli, KL_OPT_WEBHOOK_SECRET_FILE, "webhook's secret", &secret);

    code = code == KL_CLI_OK ? read_text(cli, KL_OPT_DESTINATION_CA, "CA certificates", &ca) : code;
    if (code != KL_CLI_OK) {
        return code;
    }
    st = kluis_webhook_create(cli->client, cli->args.text[KL_OPT_VAULT_NAME],
                              cli->args.text[KL_OPT_NAME], url, secret, ca,
                              cli->settings.timeout_ms);
    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    cli->committed = true;
    if (generated) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "save the secret now; it cannot be shown again");
    }
    result = kl_cli_must(json_object());
    kl_cli_put(result, "name", kl_cli_text(cli->args.text[KL_OPT_NAME]));
    kl_cli_put(result, "url", kl_cli_text(kl_cli_copy_text(cli, url, strcspn(url, "?"))));
    kl_cli_put(result, "secret", kl_cli_text(generated ? secret : NULL));
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

static json_t *webhook_json(const struct kluis_webhook *w)
{
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "name", kl_cli_text(w->name));
    kl_cli_put(row, "url", kl_cli_text(w->url));
    kl_cli_put(row, "state", kl_cli_text(w->state));
    kl_cli_put(row, "created", kl_cli_date(w->created_ms / 1000));
    kl_cli_put(row, "backlog", json_integer(w->backlog));
    kl_cli_put(row, "backlogTruncated", json_boolean(w->backlog_more));
    kl_cli_put(row, "oldestEvent", kl_cli_date(w->oldest_ms / 1000));
    kl_cli_put(row, "lastDelivery", kl_cli_date(w->delivered_ms / 1000));
    kl_cli_put(row, "failures", json_integer(w->failures));
    kl_cli_put(row, "nextAttempt", kl_cli_date(w->retry_ms / 1000));
    kl_cli_put(row, "gaps", json_integer(w->gaps));
    kl_cli_put(row, "error", kl_cli_text(w->error));
    return row;
}

int kl_cli_webhook_list(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {
        {"Name", "name"},          {"URL", "url"},   {"State", "state"}, {"Backlog", "backlog"},
        {"Oldest", "oldestEvent"}, {"Gaps", "gaps"}, {"Error", "error"}};
    struct kluis_webhooks *list = NULL;
    const enum kluis_status st = kluis_webhook_list(cli->client, cli->args.text[KL_OPT_VAULT_NAME],
                                                    cli->settings.timeout_ms, &list);
    json_t *rows;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    rows = kl_cli_must(json_array());
    for (size_t i = 0; i < list->n; i++) {
        if (json_array_append_new(rows, webhook_json(list->items[i])) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    kluis_webhooks_free(list);
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}

int kl_cli_webhook_delete(struct kl_cli *cli)
{
    const enum kluis_status st =
        kluis_webhook_delete(cli->client, cli->args.text[KL_OPT_VAULT_NAME],
                             cli->args.text[KL_OPT_NAME], cli->settings.timeout_ms);

    return st == KLUIS_OK ? KL_CLI_OK : kl_cli_failed(cli, st);
}

int kl_cli_webhook_test(struct kl_cli *cli)
{
    static const struct kl_cli_column columns[] = {{"Name", "name"}, {"HTTP status", "httpStatus"}};
    const char *name = cli->args.text[KL_OPT_NAME];
    struct kluis_webhook_answer answer;
    const enum kluis_status st = kluis_webhook_test(cli->client, cli->args.text[KL_OPT_VAULT_NAME],
                                                    name, cli->settings.timeout_ms, &answer);
    json_t *result;

    if (st != KLUIS_OK) {
        return kl_cli_failed(cli, st);
    }
    if (!answer.delivered) {
        return kl_cli_complain(cli, KL_CLI_UNAVAILABLE, "the test event was not delivered: %s",
                               answer.error);
    }
    result = kl_cli_must(json_object());
    kl_cli_put(result, "name", kl_cli_text(name));
    kl_cli_put(result, "httpStatus", json_integer(answer.http_status));
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}
