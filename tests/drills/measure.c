/*
 * Computes the outage and data loss of a drill from its clients' histories and the cluster's final
 * contents.
 */
#include "common/alloc.h"
#include "common/names.h"
#include "tests/drills/drill.h"
#include "tests/lib/checker.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LINE_LEN = 512, CALL_MS = 30000, PAGE = 100, ANSWERS_STEP = 4096 };

struct set {
    uint64_t invoked_us, returned_us,
        newest_us; /* newest: latest invocation among it and earlier ones */
    uint32_t value;
};

/* The times at which the clients were served. */
struct served {
    struct drill_answers writes[SITE_CLIENTS][DRILL_STREAMS], reads[SITE_CLIENTS][DRILL_STREAMS];
    /* These leave out emergency reads, and the deletions and purges that a full disk allows. */
    struct drill_answers vault_sets[DRILL_VAULTS], vault_reads[DRILL_VAULTS];
};

/* A comment of the form "# TYPE CLIENT WHAT BEGUN ENDED STATUS" in a site's history. */
struct remark {
    unsigned site;
    uint64_t client, begun_us, ended_us;
    const char *what, *status;
};

/* ---- reading ---- */

static bool is_apart(const struct drill *d, unsigned site)
{
    return (d->apart & 1u << site) != 0;
}

/* Returns true if the period overlaps the one that a restore has undone. */
static bool may_be_undone(const struct drill *d, uint64_t from_us, uint64_t until_us)
{
    return from_us < d->undone_until_us && until_us > d->undone_from_us;
}

static void note_garden(struct drill *d, const char *deleted, const char *seen, const char *state)
{
    if (may_be_undone(d, strtoull(deleted, NULL, 10), strtoull(seen, NULL, 10))) {
        return;
    }
    d->cost.planted++;
    d->cost.early += strncmp(state, "early", 5) == 0;
    d->cost.purged += strncmp(state, "purged", 6) == 0;
}

static void add_answer(struct drill *d, struct drill_answers *a, uint64_t at_us)
{
    if (a->n % ANSWERS_STEP == 0) {
        uint64_t *more = kl_realloc(a->at_us, (a->n + ANSWERS_STEP) * sizeof *more);

        if (more == NULL) {
            drill_broken(d, "the histories do not fit into memory");
            return;
        }
        a->at_us = more;
    }
    a->at_us[a->n++] = at_us;
}

static void note_failure(struct drill *d, const struct remark *r)
{
    const unsigned stream = drill_client_stream(r->client);

    if (is_apart(d, r->site) || (d->kind->emergency && strncmp(r->what, "get", 3) != 0)) {
        return;
    }
    if (d->cost.failed_calls++ == 0) {
        (void)snprintf(d->cost.first_failure, sizeof d->cost.first_failure,
                       "%s in %s over %s, on the vault of %s: %s", r->what, site_name(r->site),
                       drill_protocol_name(drill_stream_protocol(stream)),
                       site_name(drill_stream_vault(stream)), r->status);
    }
}

static void note_start(struct drill *d, const struct remark *r)
{
    const uint64_t took_ms = (r->ended_us - r->begun_us) / 1000;
    struct drill_cost *c = &d->cost;

    c->stale += strcmp(r->status, "CORRUPT") == 0;
    if (is_apart(d, r->site) || r->ended_us < d->fault_us) {
        return;
    }
    c->starts[drill_stream_protocol(drill_client_stream(r->client))] += r->begun_us >= d->fault_us;
    c->slowest_start_ms = took_ms > c->slowest_start_ms ? took_ms : c->slowest_start_ms;
    if (strcmp(r->status, "OK") != 0 && c->failed_starts++ == 0 && c->first_failure[0] == 0) {
        (void)snprintf(c->first_failure, sizeof c->first_failure, "a start in %s over %s: %s",
                       site_name(r->site), r->what, r->status);
    }
}

/* Handles the comments that the head of client.c lists. */
static void note_comment(struct drill *d, struct served *served, unsigned site, char *line)
{
    struct remark r = {.site = site};
    char *save = NULL;
    char *words[8] = {NULL};
    size_t n = 0;

    for (char *p = strtok_r(line, " \n", &save); p != NULL && n < 8;
         p = strtok_r(NULL, " \n", &save)) {
        words[n++] = p;
    }
    if (n == 6 && strcmp(words[1], "garden") == 0) {
        note_garden(d, words[3], words[4], words[5]);
    }
    if (n != 7 || kl_number_parse(words[2], 0, UINT32_MAX, &r.client) != KL_OK ||
        kl_number_parse(words[4], 0, UINT64_MAX, &r.begun_us) != KL_OK ||
        kl_number_parse(words[5], 0, UINT64_MAX, &r.ended_us) != KL_OK) {
        return;
    }
    r.what = words[3];
    r.status = words[6];
    if (strcmp(words[1], "failed") == 0) {
        note_failure(d, &r);
    } else if (strcmp(words[1], "start") == 0) {
        note_start(d, &r);
    } else if (strcmp(words[1], "emergency") == 0) {
        d->cost.emergency_reads++;
        add_answer(d, &served->reads[site][drill_client_stream(r.client)], r.ended_us);
    }
}

/* All histories as one. */
static bool read_all(struct drill *d, struct kl_history *h, struct served *served)
{
    char line[LINE_LEN];
    char err[128] = "";
    bool good;
    FILE *all;

    all = fopen(d->all, "w+");
    good = all != NULL && fputs("kluis-history 1\n", all) >= 0;
    if (good) {
        (void)fprintf(all, "retention_us %llu\n",
                      (unsigned long long)drill_vault_days(d) * drill_day_ms(d) * 1000u);
    }
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        FILE *f = fopen(d->out[s], "r");

        while (good && f != NULL && fgets(line, sizeof line, f) != NULL) {
            if (line[0] == '#') {
                note_comment(d, served, s, line);
            } else if (strncmp(line, "kluis-history", 13) != 0) {
                (void)fputs(line, all);
            }
        }
        good = good && f != NULL;
        if (f != NULL) {
            (void)fclose(f);
        }
    }
    if (all != NULL) {
        rewind(all);
        good = good && kl_history_read(h, all, err, sizeof err) == KL_OK;
        (void)fclose(all);
    }
    if (!good) {
        drill_broken(d, "the histories cannot be read: %s", err);
    }
    return good;
}

/* ---- times without ---- */

static bool is_read(enum kl_history_kind kind)
{
    return kind == KL_HISTORY_GET || kind == KL_HISTORY_GET_VERSION ||
           kind == KL_HISTORY_GET_DELETED;
}

static bool is_write(const struct kl_history_op *op)
{
    return !is_read(op->kind) && op->status == KL_OK; /* a refusal changes nothing */
}

int drill_compare_u64(const void *a, const void *b)
{
    const uint64_t *x = a;
    const uint64_t *y = b;

    return *x < *y ? -1 : *x > *y;
}

static void sort_answers(struct drill_answers *a)
{
    if (a->n != 0) {
        qsort(a->at_us, a->n, sizeof *a->at_us, drill_compare_u64);
    }
}

/* Longest time without one between the fault and the end, in milliseconds. */
static uint64_t longest_gap_ms(const struct drill *d, const struct drill_answers *a,
                               const struct drill_answers *other_site)
{
    const struct drill_phase whole = {.from_us = d->fault_us, .majority = true};

    return d->phases_n == 0 ? damage_outage_ms(&whole, 1, d->ended_us, a, other_site)
                            : damage_outage_ms(d->phases, d->phases_n, d->ended_us, a, other_site);
}

static void note_curve(const struct drill *d, uint16_t *slots, const struct drill_answers *a)
{
    for (size_t i = 0; i < a->n; i++) {
        const uint64_t at = a->at_us[i];
        const uint64_t slot = at < d->begun_us ? 0 : (at - d->begun_us) / 1000u / DRILL_SLOT_MS;

        if (slot < DRILL_SLOTS_MAX) {
            slots[slot]++;
        }
    }
}

static void raise_to(uint64_t *worst, uint64_t value)
{
    *worst = value > *worst ? value : *worst;
}

static void collect_answers(struct drill *d, const struct kl_history *h, struct served *served)
{
    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];
        const unsigned site = op->client / DRILL_CLIENT_NUMBERS % SITE_CLIENTS;
        const unsigned stream = drill_client_stream(op->client);

        if (op->outcome == KL_HISTORY_DONE && op->condition != 0) {
            *(op->status == KL_OK ? &d->cost.conditions_held : &d->cost.conditions_failed) += 1;
        }
        if (op->outcome == KL_HISTORY_DONE && is_read(op->kind)) {
            add_answer(d, &served->reads[site][stream], op->returned_us);
            add_answer(d, &served->vault_reads[drill_stream_vault(stream)], op->returned_us);
        } else if (op->outcome == KL_HISTORY_DONE && is_write(op)) {
            add_answer(d, &served->writes[site][stream], op->returned_us);
            if (op->kind == KL_HISTORY_SET) {
                add_answer(d, &served->vault_sets[drill_stream_vault(stream)], op->returned_us);
            }
        }
    }
}

/* Measures the outages of one stream at one site. */
static void measure_gaps(struct drill *d, struct served *served, unsigned site, unsigned stream)
{
    struct drill_answers *writes = &served->writes[site][stream];
    struct drill_answers *reads = &served->reads[site][stream];
    struct drill_cost *c = &d->cost;

    c->writes += writes->n;
    c->reads += reads->n;
    note_curve(d, d->curves[site].writes, writes);
    note_curve(d, d->curves[site].reads, reads);
    note_curve(d, d->curves[site].writes_by_vault[drill_stream_vault(stream)], writes);
    if (!is_apart(d, site)) {
        raise_to(&c->stream_no_writes_ms[stream],
                 longest_gap_ms(d, writes, &served->writes[1 - site][stream]));
        raise_to(&c->stream_no_reads_ms[stream],
                 longest_gap_ms(d, reads, &served->reads[1 - site][stream]));
        raise_to(&c->no_writes_ms, c->stream_no_writes_ms[stream]);
        raise_to(&c->no_reads_ms, c->stream_no_reads_ms[stream]);
    }
}

/* Measures all outages and compares the probes with them. Frees the answers. */
static void measure_service(struct drill *d, struct served *served)
{
    for (unsigned i = 0; i < SITE_CLIENTS * DRILL_STREAMS; i++) {
        sort_answers(&served->writes[i / DRILL_STREAMS][i % DRILL_STREAMS]);
        sort_answers(&served->reads[i / DRILL_STREAMS][i % DRILL_STREAMS]);
    }
    for (unsigned i = 0; i < SITE_CLIENTS * DRILL_STREAMS; i++) {
        measure_gaps(d, served, i / DRILL_STREAMS, i % DRILL_STREAMS);
    }
    for (unsigned i = 0; i < SITE_CLIENTS * DRILL_STREAMS; i++) {
        kl_free(served->writes[i / DRILL_STREAMS][i % DRILL_STREAMS].at_us);
        kl_free(served->reads[i / DRILL_STREAMS][i % DRILL_STREAMS].at_us);
    }
    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        sort_answers(&served->vault_sets[v]);
        sort_answers(&served->vault_reads[v]);
    }
    drill_compare_probes(d, served->vault_sets, served->vault_reads);
    for (unsigned v = 0; v < DRILL_VAULTS; v++) {
        kl_free(served->vault_sets[v].at_us);
        kl_free(served->vault_reads[v].at_us);
    }
}

/* ---- names that are only written and read ---- */

static bool kept(const char *name)
{
    size_t len = strlen(name);

    return len != 0 && (name[len - 1] - '0') % 2 == 0;
}

static int compare_sets(const void *a, const void *b)
{
    const struct set *x = a;
    const struct set *y = b;

    return x->returned_us < y->returned_us ? -1 : x->returned_us > y->returned_us;
}

/* Acknowledged sets of the name in order of their ends. */
static size_t sets_of(const struct kl_history *h, uint32_t name, struct set *out)
{
    uint64_t newest = 0;
    size_t n = 0;

    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];

        if (op->name == name && op->kind == KL_HISTORY_SET && op->outcome == KL_HISTORY_DONE &&
            op->status == KL_OK) {
            out[n++] = (struct set){op->invoked_us, op->returned_us, 0, op->value};
        }
    }
    qsort(out, n, sizeof *out, compare_sets);
    for (size_t i = 0; i < n; i++) {
        newest = out[i].invoked_us > newest ? out[i].invoked_us : newest;
        out[i].newest_us = newest;
    }
    return n;
}

/* A read is stale when a set that began after the end of the one it shows had itself ended before the
 * read began. */
static bool is_stale(const struct set *sets, size_t n, const struct kl_history_op *get)
{
    uint64_t newest = 0;
    uint64_t shown = 0;

    for (size_t i = 0; i < n; i++) {
        if (sets[i].returned_us < get->invoked_us) {
            newest = sets[i].newest_us;
        }
        if (sets[i].value == get->value) {
            shown = sets[i].returned_us;
        }
    }
    if (get->status != KL_OK) {
        return newest != 0; /* not there, although it had been written */
    }
    return shown != 0 && newest > shown;
}

size_t drill_held(struct drill *d, const char *name, struct drill_version *out, size_t max)
{
    const bool east = strncmp(name, DRILL_EAST_PREFIX, strlen(DRILL_EAST_PREFIX)) == 0;
    const char *vault = d->vaults[east ? SITE_EAST : SITE_WEST];
    char *token = NULL;
    size_t n = 0;

    do {
        struct kluis_secret_list *page = NULL;
        enum kluis_status st =
            kluis_secret_list_versions(d->client, vault, name, PAGE, token, CALL_MS, &page);

        kl_free(token);
        token = NULL;
        if (st != KLUIS_OK) {
            break;
        }
        for (size_t i = 0; i < page->n && n < max; i++) {
            struct kluis_secret *s = NULL;

            (void)snprintf(out[n].version, sizeof out[n].version, "%s", page->items[i]->version);
            if (kluis_secret_get(d->client, vault, name, out[n].version, CALL_MS, &s) == KLUIS_OK) {
                (void)snprintf(out[n].value, sizeof out[n].value, "%.*s", (int)s->value_len,
                               (const char *)s->value);
            }
            kluis_secret_free(s);
            n++;
        }
        token = page->next == NULL ? NULL : kl_strdup(page->next);
        kluis_secret_list_free(page);
    } while (token != NULL);
    return n;
}

static int compare_values(const void *a, const void *b)
{
    return strcmp(((const struct drill_version *)a)->value,
                  ((const struct drill_version *)b)->value);
}

static void check_kept(struct drill *d, const struct kl_history *h, uint32_t name,
                       drill_versions *versions_of)
{
    size_t max = h->ops_n + 1;
    struct set *sets = kl_calloc(max, sizeof *sets);
    struct drill_version *versions = kl_calloc(max, sizeof *versions);
    size_t sets_n = sets == NULL ? 0 : sets_of(h, name, sets);
    size_t n = versions == NULL ? 0 : versions_of(d, kl_history_text(h, name), versions, max);

    qsort(versions, n, sizeof *versions, compare_values);
    for (size_t i = 1; i < n; i++) {
        d->cost.doubled += strcmp(versions[i].value, versions[i - 1].value) == 0;
    }
    for (size_t i = 0; i < sets_n; i++) {
        struct drill_version key;

        (void)snprintf(key.value, sizeof key.value, "%s", kl_history_text(h, sets[i].value));
        if (bsearch(&key, versions, n, sizeof *versions, compare_values) == NULL) {
            const bool undone = may_be_undone(d, sets[i].returned_us, sets[i].returned_us);

            *(undone ? &d->cost.undone : &d->cost.lost) += 1;
        }
    }
    for (size_t i = 0; i < h->ops_n; i++) {
        const struct kl_history_op *op = &h->ops[i];

        if (op->name == name && op->kind == KL_HISTORY_GET && op->outcome == KL_HISTORY_DONE) {
            d->cost.stale += is_stale(sets, sets_n, op);
        }
    }
    kl_free(sets);
    kl_free(versions);
}

static void check_all_kept(struct drill *d, const struct kl_history *h, drill_versions *versions_of)
{
    bool *done = kl_calloc(h->words_n + 1, sizeof *done);

    for (size_t i = 0; done != NULL && i < h->ops_n; i++) {
        uint32_t name = h->ops[i].name;

        if (!done[name] && kept(kl_history_text(h, name))) {
            done[name] = true;
            check_kept(d, h, name, versions_of);
        }
    }
    kl_free(done);
}

/* Discards the restored cluster's answers about names with undone calls, because they may contradict
 * those of the lost cluster. The clients change to new names every few seconds. */
static void discard_after_restore(const struct drill *d, struct kl_history *h)
{
    bool *undone = kl_calloc(h->words_n + 1, sizeof *undone);

    for (size_t i = 0; undone != NULL && i < h->ops_n; i++) {
        undone[h->ops[i].name] |= may_be_undone(d, h->ops[i].invoked_us, h->ops[i].returned_us);
    }
    for (size_t i = 0; undone != NULL && i < h->ops_n; i++) {
        struct kl_history_op *op = &h->ops[i];

        if (undone[op->name] && op->returned_us >= d->undone_until_us) {
            op->outcome = is_read(op->kind) || op->invoked_us >= d->undone_until_us
                              ? KL_HISTORY_FAILED
                              : KL_HISTORY_UNKNOWN;
            op->returned_us = KL_HISTORY_NEVER;
            op->version = 0;
        }
    }
    kl_free(undone);
}

static FILE *open_feed(struct drill *d, const char *history, unsigned vault)
{
    char path[FEED_PATH_LEN];
    FILE *f = fopen(feed_path(history, vault, path), "re");

    if (f == NULL) {
        drill_broken(d, "cannot read %s", path);
    }
    return f;
}

static void check_feed(struct drill *d, const struct kl_history *h, unsigned vault)
{
    FILE *feed = open_feed(d, d->all, vault);

    if (feed == NULL) {
        return;
    }
    feed_check(h, vault, feed, &d->cost.feed);
    for (unsigned s = 0; s < SITE_CLIENTS; s++) {
        FILE *followed = open_feed(d, d->out[s], vault);

        if (followed != NULL) {
            feed_check_follower(h, d->ended_us, feed, followed, &d->cost.feed);
            (void)fclose(followed);
        }
    }
    (void)fclose(feed);
}

void drill_measure(struct drill *d, drill_versions *versions_of)
{
    struct kl_check_result result = {.verdict = KL_CHECK_UNDECIDED};
    struct served served = {.vault_sets = {{.n = 0}}};
    struct kl_history h;
    bool readable;

    kl_history_init(&h);
    readable = read_all(d, &h, &served);
    collect_answers(d, &h, &served);
    measure_service(d, &served);
    if (readable) {
        discard_after_restore(d, &h);
        check_all_kept(d, &h, versions_of);
        for (unsigned v = 0; d->pairs && v < DRILL_VAULTS; v++) {
            check_feed(d, &h, v);
        }
        d->measured = true;
        d->cost.linearizable =
            kl_check_history(&h, NULL, &result) == KL_OK && result.verdict == KL_CHECK_LINEARIZABLE;
        if (!d->cost.linearizable) {
            (void)snprintf(d->cost.violation, sizeof d->cost.violation, "%s %s: %.900s",
                           kl_check_verdict_name(result.verdict), result.name, result.text);
        }
    }
    kl_history_done(&h);
}
