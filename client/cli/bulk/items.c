/*
 * Reads and writes many secrets with up to WINDOW requests in flight. Concurrent writes are faster
 * because the cluster commits them together.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <pthread.h>

enum { WINDOW = 128 };

int kl_cli_items_add(struct kl_cli *cli, struct kl_cli_items *items, const struct kl_cli_item *item)
{
    if (items->n == KL_CLI_ITEMS_MAX) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "TOO_LARGE: one command can handle at most %d secrets",
                               KL_CLI_ITEMS_MAX);
    }
    if (items->n == items->cap) {
        items->cap = items->cap == 0 ? 16 : 2 * items->cap;
        items->at = kl_cli_must(kl_realloc(items->at, items->cap * sizeof *item));
    }
    items->at[items->n++] = *item;
    return KL_CLI_OK;
}

void kl_cli_items_done(struct kl_cli_items *items)
{
    for (size_t i = 0; i < items->n; i++) {
        kluis_secret_free(items->at[i].found);
        kluis_secret_free(items->at[i].written);
        kl_free(items->at[i].message);
    }
    kl_free(items->at);
    *items = (struct kl_cli_items){0};
}

/* ---------------------------------------------------------------- concurrent requests */

enum job { READ, LOOK, WRITE };

struct window {
    enum job job;
    pthread_mutex_t lock;
    pthread_cond_t room;
    size_t in_flight;
    struct kl_cli_item *failed; /* the first item that failed; no request is started after that */
    struct kl_cli_cause cause;  /* the reason code and field of that failure */
};
struct call {
    struct window *window;
    struct kl_cli_item *item;
};

static void answered(void *arg, enum kluis_status status, struct kluis_secret *secret,
                     const char *message)
{
    const struct call *call = arg;
    struct window *w = call->window;
    struct kl_cli_item *item = call->item;

    (void)pthread_mutex_lock(&w->lock);
    *(w->job == WRITE ? &item->written : &item->found) = secret;
    /* A disabled version cannot be compared, but another disabled one may follow it. */
    item->status = w->job == LOOK && (status == KLUIS_NOT_FOUND ||
                                      (status == KLUIS_DISABLED && item->options.disabled))
                       ? KLUIS_OK
                       : status;
    if (item->status != KLUIS_OK) {
        item->message = kl_cli_must(kl_strdup(message));
    }
    if (item->status != KLUIS_OK && w->failed == NULL) {
        w->failed = item;
        w->cause = kl_cli_last_cause();
    }
    w->in_flight--;
    (void)pthread_cond_signal(&w->room);
    (void)pthread_mutex_unlock(&w->lock);
}

static void start(struct kl_cli *cli, struct call *call)
{
    const struct kl_cli_item *it = call->item;
    enum kluis_status st;

    (void)pthread_mutex_lock(&call->window->lock);
    call->window->in_flight++;
    (void)pthread_mutex_unlock(&call->window->lock);
    if (call->window->job == WRITE) {
        st = kluis_secret_set_async(cli->client, it->vault, it->name, it->value.ptr, it->value.len,
                                    &it->options, 0, answered, call);
    } else {
        st = kluis_secret_get_async(cli->client, it->vault, it->name, it->version, 0, answered,
                                    call);
    }
    if (st != KLUIS_OK) {
        answered(call, st, NULL, kluis_last_error());
    }
}

/* Blocks until at most `in_flight` requests are outstanding. Returns false if any request
 * failed. */
static bool wait_for(struct window *w, size_t in_flight)
{
    bool ok;

    (void)pthread_mutex_lock(&w->lock);
    while (w->in_flight > in_flight) {
        (void)pthread_cond_wait(&w->room, &w->lock);
    }
    ok = w->failed == NULL;
    (void)pthread_mutex_unlock(&w->lock);
    return ok;
}

/* Reports an item's failure with the same message and hint as a command on that single secret. */
static int failed(struct kl_cli *cli, const struct kl_cli_item *item, enum kluis_status status,
                  const char *message)
{
    cli->kind = &kl_cli_secrets;
    cli->args.text[KL_OPT_VAULT_NAME] = item->vault;
    cli->args.text[KL_OPT_NAME] = item->name;
    cli->args.text[KL_OPT_VERSION] = item->version;
    cli->failure = kl_cli_format(cli, "%s%s%s: %s", item->place == NULL ? "" : item->place,
                                 item->place == NULL ? "" : ": ", item->name,
                                 message[0] == '\0' ? kluis_status_text(status) : message);
    return kl_cli_failed(cli, status);
}

/* Runs the job for all items. The first request is sent alone, so that it finds the leader and so
 * that a bad token or missing permission is rejected only once. */
static int call_all(struct kl_cli *cli, struct kl_cli_items *items, enum job job)
{
    struct window w = {
        .job = job, .lock = PTHREAD_MUTEX_INITIALIZER, .room = PTHREAD_COND_INITIALIZER};
    struct call *calls = kl_cli_alloc(cli, items->n * sizeof *calls);
    struct kl_cli_progress *progress =
        kl_cli_progress_start(cli, job == WRITE ? "writing" : "reading");
    size_t started = 0;

    for (size_t i = 0; i < items->n && wait_for(&w, started == 1 ? 0 : WINDOW - 1); i++) {
        if (!items->at[i].unchanged) {
            calls[started] = (struct call){&w, &items->at[i]};
            start(cli, &calls[started++]);
        }
        kl_cli_progress_at(progress, "%zu of %zu", i, items->n);
    }
    (void)wait_for(&w, 0);
    kl_cli_progress_end(progress);
    (void)pthread_cond_destroy(&w.room);
    (void)pthread_mutex_destroy(&w.lock);
    cli->failure_cause = w.cause;
    return w.failed == NULL ? KL_CLI_OK
                            : failed(cli, w.failed, w.failed->status, w.failed->message);
}

/* ---------------------------------------------------------------- reading */

/* Adds an item for each word of --secrets, which is NAME or KEY=NAME. */
static int select_named(struct kl_cli *cli, struct kl_cli_items *items)
{
    const struct kl_cli_words *words = &cli->args.words_of[KL_OPT_SECRETS];
    int code = words->n != 0
                   ? KL_CLI_OK
                   : kl_cli_complain(cli, KL_CLI_USAGE, "--secrets needs at least one secret name");

    for (size_t i = 0; i < words->n && code == KL_CLI_OK; i++) {
        const char *word = cli->args.words[words->at + i];
        const char *eq = strchr(word, '=');
        const struct kl_cli_item item = {
            .vault = kl_cli_vault_of(cli),
            .name = kl_cli_name_for(cli, eq == NULL ? word : eq + 1),
            .key = eq == NULL ? NULL : kl_cli_copy_text(cli, word, (size_t)(eq - word)),
            .chosen = eq != NULL,
        };

        code = kl_cli_items_add(cli, items, &item);
    }
    return code;
}

/* An export or a copy is incomplete without the secret. A program must still start, because
 * disabling a secret is the way to take it from a program, and no certificate is meant for it. */
static void leave_out(struct kl_cli *cli, const struct kluis_secret *s)
{
    const char *cause = s->managed ? "belongs to a certificate" : "is disabled";

    if (cli->command->operands == KL_OPERANDS_PROGRAM) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "%s is left out: it %s", s->name, cause);
    } else {
        kl_cli_fall_short(cli, "%s is left out: it %s; %s, or select only the other secrets",
                          s->name, cause,
                          s->managed ? "get it with kluis secret download" : "enable it");
    }
}

static int select_page(struct kl_cli *cli, const struct kluis_secret_list *page,
                       struct kl_cli_items *items)
{
    const char *prefix = kl_cli_folded(cli, kl_cli_prefix(cli));
    int code = KL_CLI_OK;

    for (size_t i = 0; i < page->n && code == KL_CLI_OK; i++) {
        const struct kluis_secret *s = page->items[i];
        const struct kl_cli_item item = {.vault = kl_cli_vault_of(cli),
                                         .name = kl_cli_format(cli, "%s", s->name)};

        if (strncmp(kl_cli_folded(cli, s->name), prefix, strlen(prefix)) != 0) {
            continue;
        }
        if (s->enabled && !s->managed) {
            code = kl_cli_items_add(cli, items, &item);
        } else {
            leave_out(cli, s);
        }
    }
    return code;
}

static int select_all(struct kl_cli *cli, struct kl_cli_items *items)
{
    struct kl_cli_progress *progress = kl_cli_progress_start(cli, "listing");
    const char *token = NULL;
    enum kluis_status st;
    int code = KL_CLI_OK;

    do {
        struct kluis_secret_list *page = NULL;

        st = kluis_secret_list(cli->client, kl_cli_vault_of(cli), KL_PAGE_MAX, token, 0, &page);
        if (st == KLUIS_OK) {
            code = select_page(cli, page, items);
            token = page->next == NULL ? NULL : kl_cli_format(cli, "%s", page->next);
        }
        kluis_secret_list_free(page);
    } while (st == KLUIS_OK && code == KL_CLI_OK && token != NULL);
    kl_cli_progress_end(progress);
    return st == KLUIS_OK ? code : kl_cli_failed(cli, st);
}

int kl_cli_items_select(struct kl_cli *cli, struct kl_cli_items *items)
{
    int code = kl_cli_prefix_check(cli);

    cli->kind = &kl_cli_secrets; /* Error hints use the kind to suggest `kluis secret` commands. */
    if (code == KL_CLI_OK) {
        code = cli->args.given[KL_OPT_SECRETS] ? select_named(cli, items) : select_all(cli, items);
    }
    if (code == KL_CLI_OK && items->n == 0 && cli->args.given[KL_OPT_PREFIX]) {
        return kl_cli_complain(cli, KL_CLI_NOT_FOUND,
                               "no secret in the vault %s has a name that begins with %s",
                               kl_cli_vault_of(cli), kl_cli_prefix(cli));
    }
    return code;
}

int kl_cli_items_read(struct kl_cli *cli, struct kl_cli_items *items)
{
    const int code = call_all(cli, items, READ);
    uint64_t age_ms = 0;

    if (code == KL_CLI_OK && !cli->args.given[KL_OPT_QUIET] &&
        kluis_emergency_seen(cli->client, &age_ms)) {
        kl_cli_warn(cli,
                    "kluis: warning: the secrets come from a node without a leader, and may be "
                    "%llu s old\n",
                    (unsigned long long)age_ms / 1000 + 1);
    }
    for (size_t i = 0; i < items->n && code == KL_CLI_OK; i++) {
        const struct kluis_secret *s = items->at[i].found;

        items->at[i].value =
            s->value_len == 0 ? kl_bytes_str("") : kl_bytes_of(s->value, s->value_len);
    }
    return code;
}

/* ---------------------------------------------------------------- writing */

/* Adds the lower-case names of the deleted secrets to a JSON object. Adds none if the caller may not
 * list them; the write then reports the conflict. Returns an exit code. */
static int find_deleted(struct kl_cli *cli, const char *vault, json_t *names)
{
    const char *token = NULL;

    do {
        struct kluis_secret_list *page = NULL;
        const enum kluis_status st =
            kluis_secret_list_deleted(cli->client, vault, KL_PAGE_MAX, token, 0, &page);

        /* With --force, nothing else has looked for the vault. */
        if (st == KLUIS_VAULT_NOT_FOUND || st == KLUIS_VAULT_DELETED) {
            cli->args.text[KL_OPT_VAULT_NAME] = vault;
            return kl_cli_failed(cli, st);
        }
        if (st != KLUIS_OK) {
            break;
        }
        for (size_t i = 0; i < page->n; i++) {
            kl_cli_put(names, kl_cli_folded(cli, page->items[i]->name), json_true());
        }
        token = page->next == NULL ? NULL : kl_cli_format(cli, "%s", page->next);
        kluis_secret_list_free(page);
    } while (token != NULL);
    return KL_CLI_OK;
}

int kl_cli_items_look(struct kl_cli *cli, struct kl_cli_items *items)
{
    int code = cli->args.given[KL_OPT_FORCE] ? KL_CLI_OK : call_all(cli, items, LOOK);
    uint64_t age_ms = 0;
    json_t *deleted;

    if (code != KL_CLI_OK || items->n == 0) {
        return code;
    }
    if (kluis_emergency_seen(cli->client, &age_ms)) { /* "unchanged" could be wrong. */
        return kl_cli_complain(cli, KL_CLI_UNAVAILABLE,
                               "UNAVAILABLE: nothing was written, because only a node without a "
                               "leader has answered; run the command again when there is a leader");
    }
    deleted = kl_cli_must(json_object());
    code = find_deleted(cli, items->at[0].vault, deleted);
    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];

        if (item->found != NULL && item->found->managed) {
            code = failed(cli, item, KLUIS_NOT_ALLOWED, "the name belongs to a certificate");
        } else if (json_object_get(deleted, kl_cli_folded(cli, item->name)) != NULL) {
            code = failed(cli, item, KLUIS_DELETED, "the name belongs to a deleted secret");
        }
    }
    json_decref(deleted);
    return code;
}

static const char *result_of(const struct kl_cli *cli, const struct kl_cli_item *item)
{
    const bool blind =
        cli->args.given[KL_OPT_FORCE] || (item->options.disabled && item->found == NULL);

    if (item->unchanged) {
        return "unchanged";
    }
    if (cli->args.given[KL_OPT_DRY_RUN]) {
        return blind ? "would write" : item->found == NULL ? "would create" : "would update";
    }
    if (item->written != NULL) {
        return blind ? "written" : item->found == NULL ? "created" : "updated";
    }
    return item->status == KLUIS_OK        ? "not tried"
           : item->status == KLUIS_TIMEOUT ? "unknown"
                                           : "failed";
}

int kl_cli_items_write(struct kl_cli *cli, struct kl_cli_items *items)
{
    static const struct kl_cli_column columns[] = {
        {"NAME", "name"}, {"FROM", "from"}, {"RESULT", "result"}, {"VERSION", "version"}};
    const int code = cli->args.given[KL_OPT_DRY_RUN] ? KL_CLI_OK : call_all(cli, items, WRITE);
    json_t *rows = kl_cli_must(json_array());
    size_t there = 0;
    int printed;

    for (size_t i = 0; i < items->n; i++) {
        const struct kl_cli_item *item = &items->at[i];
        const struct kluis_secret *now = item->unchanged ? item->found : item->written;
        json_t *row = kl_cli_must(json_object());

        kl_cli_put(row, "name", kl_cli_text(now == NULL ? item->name : now->name));
        kl_cli_put(row, "from", kl_cli_text(item->key));
        kl_cli_put(row, "result", kl_cli_text(result_of(cli, item)));
        kl_cli_put(row, "version", kl_cli_text(now == NULL ? "" : now->version));
        kl_cli_put(row, "error",
                   kl_cli_text(item->status == KLUIS_OK ? "" : kluis_status_name(item->status)));
        kl_cli_append(rows, row);
        there += now != NULL;
    }
    printed = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    return code == KL_CLI_OK
               ? printed
               : kl_cli_complain(
                     cli, code,
                     "%zu of %zu secrets are done; run the same command again to write the rest",
                     there, items->n);
}
