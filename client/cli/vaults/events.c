/* Implements `kluis events`, which lists or follows the events of a vault and its objects. */
#include "client/cli/commands.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "client/cli/vaults/vaults.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum { PAGE = 100, PAUSE_MS = 1000, WAIT_MS = 50000 };

static const struct kl_cli_column columns[] = {
    {"Time", "time"},       {"Type", "type"},       {"Name", "name"},
    {"Version", "version"}, {"Expires", "expires"}, {"Position", "position"},
};
enum { COLUMNS_N = sizeof columns / sizeof columns[0] };

static json_t *event_json(const struct kluis_event *e)
{
    json_t *row = kl_cli_must(json_object());

    kl_cli_put(row, "time", kl_cli_date(e->time_ms / 1000));
    kl_cli_put(row, "type", kl_cli_text(e->type));
    kl_cli_put(row, "kind", kl_cli_text(e->kind));
    kl_cli_put(row, "name", kl_cli_text(e->name));
    kl_cli_put(row, "version", kl_cli_text(e->version));
    kl_cli_put(row, "notBefore", kl_cli_date(e->not_before_s));
    kl_cli_put(row, "expires", kl_cli_date(e->expires_s));
    kl_cli_put(row, "position", kl_cli_text(e->position));
    return row;
}

/* The state of reading the event feed. `position` is where the next page starts; the initial value
 * "now" is replaced by a real position after the first request. */
struct reader {
    struct kl_cli *cli;
    const char *vault;
    char position[128];
    uint64_t left; /* the number of events still to fetch (--maxresults) */
    struct kluis_event_filter filters[KLUIS_EVENT_FILTERS_MAX];
    size_t filters_n;
    int closed_fd; /* becomes readable when the reader closes the output; -1 = cannot be known */
};

static enum kluis_status next_page(struct reader *r, uint32_t wait_ms, struct kluis_events **out)
{
    const struct kluis_event_wait wait = {
        .size = sizeof wait,
        .after = r->position,
        .filters = r->filters,
        .filters_n = r->filters_n,
        .stop_fd = r->closed_fd < 0 ? NULL : &r->closed_fd,
        .max = r->left < PAGE ? (uint32_t)r->left : PAGE,
        .wait_ms = wait_ms,
    };
    enum kluis_status st =
        kluis_events_wait(r->cli->client, r->vault, &wait, r->cli->settings.timeout_ms, out);

    if (st == KLUIS_OK) {
        (void)snprintf(r->position, sizeof r->position, "%s", (*out)->position);
        r->left -= (*out)->n;
    }
    return st;
}

/* Prints all current events. TSV is printed page by page, because there may be millions of
 * events. */
static int list(struct reader *r)
{
    const bool lines =
        r->cli->settings.output == KL_OUTPUT_TSV && !r->cli->args.given[KL_OPT_QUERY];
    json_t *rows = kl_cli_must(json_array());
    bool more = true;

    while (more && r->left != 0) {
        struct kluis_events *page = NULL;
        enum kluis_status st = next_page(r, 0, &page);
        int code;

        if (st != KLUIS_OK) {
            json_decref(rows);
            return kl_cli_failed(r->cli, st);
        }
        for (size_t i = 0; i < page->n; i++) {
            if (json_array_append_new(rows, event_json(&page->items[i])) != 0) {
                (void)kl_cli_must(NULL);
            }
        }
        more = page->more && ferror(r->cli->world->out) == 0;
        kluis_events_free(page);
        if (lines && more) {
            code = kl_cli_print(r->cli, rows, columns, COLUMNS_N);
            if (code != KL_CLI_OK) {
                return code;
            }
            rows = kl_cli_must(json_array());
        }
    }
    return kl_cli_print(r->cli, rows, columns, COLUMNS_N);
}

/* Returns a descriptor that becomes readable when the reader closes the output, which a write would
 * detect only at the next event. Returns -1 for an output such as a file. */
static int watch_output(int out_fd)
{
    struct epoll_event hang_up = {.events = 0}; /* Errors and hang-ups are always reported. */
    const int fd = epoll_create1(EPOLL_CLOEXEC);

    if (fd >= 0 && epoll_ctl(fd, EPOLL_CTL_ADD, out_fd, &hang_up) != 0) {
        (void)close(fd);
        return -1;
    }
    return fd;
}

/* Pauses after an error. Returns false if the reader closed the output or a signal arrived. */
static bool wait_a_while(int out_fd)
{
    /* If the stream has no file descriptor, fd is -1 and poll() only sleeps. */
    struct pollfd reader = {.fd = out_fd};

    return poll(&reader, 1, PAUSE_MS) == 0;
}

/* Prints events as they arrive, until a signal arrives or the output is closed. While the cluster
 * is unavailable, it reports the error once and keeps retrying. */
static int follow(struct reader *r)
{
    FILE *out = r->cli->world->out;
    bool reported = false;
    /* Only a call that follows a successful one waits, so that --timeout limits the others. */
    uint32_t wait_ms = 0;

    if (r->cli->settings.output == KL_OUTPUT_TABLE) {
        r->cli->settings.output = KL_OUTPUT_TSV;
    }
    while (ferror(out) == 0 && r->left != 0) {
        struct kluis_events *page = NULL;
        enum kluis_status st = next_page(r, wait_ms, &page);

        wait_ms = st == KLUIS_OK ? WAIT_MS : 0;
        if (st == KLUIS_OK) {
            for (size_t i = 0; i < page->n; i++) {
                int code = kl_cli_print(r->cli, event_json(&page->items[i]), columns, COLUMNS_N);

                if (code != KL_CLI_OK) {
                    kluis_events_free(page);
                    return code;
                }
            }
            reported = false;
            kluis_events_free(page);
        } else if (st == KLUIS_CANCELLED) {
            break;
        } else if (kl_cli_exit_of(st) != KL_CLI_UNAVAILABLE) {
            return kl_cli_failed(r->cli, st);
        } else if (!reported) {
            (void)kl_cli_failed(r->cli, st);
            reported = true;
        }
        if (fflush(out) != 0 || (st != KLUIS_OK && !wait_a_while(kl_cli_out_fd(r->cli->world)))) {
            break;
        }
    }
    return KL_CLI_OK;
}

/* Parses the values of --objects, which are KIND or KIND/NAME. */
static int take_filters(struct reader *r)
{
    static const char *const kinds[] = {"secret", "key", "certificate"};
    const struct kl_cli_words words = r->cli->args.words_of[KL_OPT_EVENT_OBJECTS];

    if (words.n == 0 || words.n > KLUIS_EVENT_FILTERS_MAX) {
        return kl_cli_complain(r->cli, KL_CLI_USAGE, "--objects: give 1 to %d objects",
                               KLUIS_EVENT_FILTERS_MAX);
    }
    for (; r->filters_n < words.n; r->filters_n++) {
        const char *word = r->cli->args.words[words.at + r->filters_n];
        const size_t n = strcspn(word, "/");
        struct kluis_event_filter *filter = &r->filters[r->filters_n];

        for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
            if (strlen(kinds[i]) == n && strncmp(word, kinds[i], n) == 0) {
                filter->kind = kinds[i];
            }
        }
        filter->name = word[n] == '/' ? word + n + 1 : NULL;
        if (filter->kind == NULL || (filter->name != NULL && filter->name[0] == '\0')) {
            return kl_cli_complain(r->cli, KL_CLI_USAGE,
                                   "--objects: each value must be secret, key or certificate, "
                                   "alone or followed by /NAME, such as secret/db");
        }
    }
    return KL_CLI_OK;
}

int kl_cli_events(struct kl_cli *cli)
{
    struct reader r = {.cli = cli,
                       .closed_fd = -1,
                       .vault = cli->args.text[KL_OPT_VAULT_NAME],
                       .left = cli->args.given[KL_OPT_MAXRESULTS]
                                   ? cli->args.number[KL_OPT_MAXRESULTS]
                                   : UINT64_MAX};
    const char *after = cli->args.given[KL_OPT_AFTER] ? cli->args.text[KL_OPT_AFTER] : "";
    int code = cli->args.given[KL_OPT_EVENT_OBJECTS] ? take_filters(&r) : KL_CLI_OK;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (snprintf(r.position, sizeof r.position, "%s", after) >= (int)sizeof r.position) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "--after: the value is too long to be an event position; give now, "
                               "or a position that kluis events printed");
    }
    if (!cli->args.given[KL_OPT_FOLLOW]) {
        return list(&r);
    }
    r.closed_fd = watch_output(kl_cli_out_fd(cli->world));
    code = follow(&r);
    if (r.closed_fd >= 0) {
        (void)close(r.closed_fd);
    }
    return code;
}
