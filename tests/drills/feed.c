/* Records a vault's event feed, and compares it with a history (see feed.h). */
#include "tests/drills/feed.h"

#include "common/alloc.h"
#include "tests/drills/streams.h"

#include <string.h>

enum { CALL_MS = 10000, PAGE = 100, LINE_LEN = 512 };

static const char *const event_types[KL_HISTORY_KINDS] = {
    [KL_HISTORY_SET] = "Microsoft.KeyVault.SecretNewVersionCreated",
    [KL_HISTORY_DELETE] = "Kluis.SecretDeleted",
    [KL_HISTORY_RECOVER] = "Kluis.SecretRecovered",
    [KL_HISTORY_PURGE] = "Kluis.SecretPurged",
};

/* ---- recording ---- */

const char *feed_path(const char *history, unsigned vault, char path[FEED_PATH_LEN])
{
    (void)snprintf(path, FEED_PATH_LEN, "%s.feed%u", history, vault);
    return path;
}

static void write_event(FILE *out, const struct kluis_event *e)
{
    const char *kind = e->type;

    if (strcmp(e->kind, "secret") != 0 || strcmp(e->name, DRILL_STARTUP_NAME) == 0 ||
        strcmp(e->name, DRILL_BUNDLE_NAME) == 0) {
        return;
    }
    for (unsigned k = 0; k < KL_HISTORY_KINDS; k++) {
        if (event_types[k] != NULL && strcmp(e->type, event_types[k]) == 0) {
            kind = kl_history_kind_name((enum kl_history_kind)k);
        }
    }
    (void)fprintf(out, "%s %s %s %s\n", kind, e->name, e->version[0] == 0 ? "-" : e->version,
                  e->position);
}

enum kluis_status feed_read(struct feed_reader *r, unsigned wait_ms)
{
    const struct kluis_event_filter secrets = {.kind = "secret"};
    struct kluis_event_wait wait = {
        .size = sizeof wait, .filters = &secrets, .filters_n = 1, .max = PAGE, .wait_ms = wait_ms};

    for (bool more = true; more; wait.wait_ms = 0) {
        struct kluis_events *page = NULL;
        enum kluis_status st;

        wait.after = r->position[0] == 0 ? NULL : r->position;
        st = kluis_events_wait(r->client, r->vault, &wait, CALL_MS, &page);
        if (st == KLUIS_NOT_FOUND) {
            (void)fprintf(r->out, "rejected the position %s\n", r->position);
        }
        if (st != KLUIS_OK) {
            return st;
        }
        for (size_t i = 0; i < page->n; i++) {
            write_event(r->out, &page->items[i]);
        }
        (void)snprintf(r->position, sizeof r->position, "%s", page->position);
        more = page->more;
        kluis_events_free(page);
    }
    return KLUIS_OK;
}

/* ---- checking ---- */

struct event {
    char line[LINE_LEN], words[LINE_LEN];
    const char *kind, *name, *version;
};

/* Whether an operation's invocation and its return have been assigned to an event. */
struct assigned {
    bool invoked, returned;
};

static bool next_event(FILE *f, struct event *e)
{
    const char **fields[] = {&e->kind, &e->name, &e->version};
    char *save = NULL;

    if (fgets(e->line, sizeof e->line, f) == NULL) {
        return false;
    }
    e->line[strcspn(e->line, "\n")] = 0;
    memcpy(e->words, e->line, sizeof e->words);
    for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++) {
        const char *word = strtok_r(i == 0 ? e->words : NULL, " ", &save);

        *fields[i] = word == NULL ? "" : word;
    }
    return true;
}

static void report(struct feed_findings *found, const char *problem, const char *line)
{
    if (found->first[0] == 0) {
        (void)snprintf(found->first, sizeof found->first, "%.60s: %.130s", problem, line);
    }
}

static bool acknowledged(const struct kl_history_op *op)
{
    return op->outcome == KL_HISTORY_DONE && op->status == KL_OK;
}

static bool same_change(const struct kl_history *h, const struct kl_history_op *op,
                        const struct event *e)
{
    return strcmp(kl_history_text(h, op->name), e->name) == 0 &&
           strcmp(kl_history_kind_name(op->kind), e->kind) == 0;
}

/* Returns the acknowledged set that created the event's version, or NULL. */
static const struct kl_history_op *set_of(const struct kl_history *h, const struct event *e)
{
    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];

        if (op->kind == KL_HISTORY_SET && acknowledged(op) && same_change(h, op, e) &&
            strcmp(kl_history_text(h, op->version), e->version) == 0) {
            return op;
        }
    }
    return NULL;
}

/* Finds the period in which an event occurred, and returns false if no call is left to explain it.
 * Only a version identifies a call. But the k-th event of one kind and name cannot precede the k-th
 * invocation of such a call, or follow the k-th acknowledgement. */
static bool assign(const struct kl_history *h, const struct event *e, struct assigned *assigned,
                   uint64_t *from_us, uint64_t *until_us)
{
    const struct kl_history_op *set = set_of(h, e);
    size_t invoked = h->ops_n;
    size_t returned = h->ops_n;

    *from_us = *until_us = KL_HISTORY_NEVER;
    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];
        const bool anonymous =
            op->outcome == KL_HISTORY_UNKNOWN || (acknowledged(op) && op->kind != KL_HISTORY_SET);

        if (set != NULL ? op != set : !anonymous || !same_change(h, op, e)) {
            continue;
        }
        if (!assigned[i].invoked && op->invoked_us < *from_us) {
            *from_us = op->invoked_us;
            invoked = i;
        }
        if (!assigned[i].returned && op->returned_us < *until_us) {
            *until_us = op->returned_us;
            returned = i;
        }
    }
    assigned[invoked].invoked = assigned[returned].returned = true;
    return invoked != h->ops_n;
}

void feed_check(const struct kl_history *h, unsigned vault, FILE *feed, struct feed_findings *found)
{
    struct assigned *assigned = kl_calloc(h->ops_n + 1, sizeof *assigned);
    uint64_t reached_us = 0;
    struct event e;

    if (assigned == NULL) {
        report(found, "cannot check the feed", "out of memory");
        return;
    }
    for (rewind(feed); next_event(feed, &e); found->events++) {
        uint64_t from_us, until_us;

        if (!assign(h, &e, assigned, &from_us, &until_us)) {
            report(found, "an event is doubled, or its change was refused", e.line);
        } else if (until_us < reached_us) {
            report(found, "an event follows that of a later change", e.line);
        }
        reached_us = from_us > reached_us ? from_us : reached_us;
    }
    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];

        if (acknowledged(op) && event_types[op->kind] != NULL && !assigned[i].returned &&
            drill_stream_vault(drill_client_stream(op->client)) == vault) {
            kl_history_line(h, i, e.line, sizeof e.line);
            report(found, "an acknowledged change has no event", e.line);
        }
    }
    kl_free(assigned);
}

void feed_check_follower(const struct kl_history *h, uint64_t ended_us, FILE *feed, FILE *followed,
                         struct feed_findings *found)
{
    struct event e, got;

    for (rewind(feed); next_event(followed, &got);) {
        if (!next_event(feed, &e) || strcmp(e.line, got.line) != 0) {
            report(found, "a follower's events differ from the feed", got.line);
        }
    }
    while (next_event(feed, &e)) {
        const struct kl_history_op *set = set_of(h, &e);

        if (set != NULL && set->returned_us < ended_us) {
            report(found, "a follower never got an event", e.line);
        }
    }
}
