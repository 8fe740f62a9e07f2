/*
 * Runs a migration: lists the source, checks the names, copies the objects on several threads,
 * compares both sides and prints the report. Only the main thread lists and prints.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/migrate/migrate.h"
#include "client/cli/output/output.h"

#include "common/names.h"
#include "common/os/os.h"

#include <stdlib.h>
#include <string.h>

enum {
    WORKERS = 8,
    RESPONSE_MAX = 64 << 20, /* Vault lists a whole folder in one response. */
    PROGRESS_US = 10000000,  /* The time between progress lines if there is no terminal. */
};

static const char *const results[KL_MIGRATE_RESULTS_N] = {
    "not tried",      "created",  "updated", "unchanged", "unreadable",
    "only in target", "conflict", "differs", "failed"};

/* ---------------------------------------------------------------- failures and notes */

/* Replaces the control characters and invalid UTF-8 that a source's text may have. */
static void make_printable(char *text)
{
    const bool valid = kl_cli_utf8((const uint8_t *)text, strlen(text));
    size_t n = 0;

    for (; text[n] != '\0'; n++) {
        const unsigned char c = (unsigned char)text[n];

        text[n] = (char)(c < ' ' || c == 0x7f ? ' ' : c >= 0x80 && !valid ? '?' : c);
    }
    while (n != 0 && text[n - 1] == ' ') {
        text[--n] = '\0';
    }
}

bool kl_migrate_fail(struct kl_migrate_worker *w, int code, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(w->why, sizeof w->why, format, args);
    va_end(args);
    make_printable(w->why);
    w->code = code;
    return false;
}

bool kl_migrate_stop(struct kl_migrate_worker *w)
{
    if (!atomic_exchange(&w->run->stop, true)) {
        w->run->stop_code = w->code;
        memcpy(w->run->stop_why, w->why, sizeof w->why);
    }
    return false;
}

void kl_migrate_note(struct kl_migrate_object *object, const char *text)
{
    object->incomplete = true;
    kl_migrate_remark(object, text);
}

void kl_migrate_remark(struct kl_migrate_object *object, const char *text)
{
    kl_cli_add(&object->detail, "; ", object->detail.len == 0 ? 0 : 2);
    kl_cli_add(&object->detail, text, strlen(text));
}

static char *printable(struct kl_cli *cli, const void *text, size_t n)
{
    char *copy = kl_cli_copy_text(cli, n == 0 ? "" : text, n);

    make_printable(copy);
    return copy;
}

/* ---------------------------------------------------------------- the list of objects */

struct kl_migrate_object *kl_migrate_add(struct kl_migrate_worker *w, enum kl_migrate_kind kind,
                                         const char *path, const char *name)
{
    struct kl_migrate *run = w->run;
    const char *prefix = run->cli->args.text[KL_OPT_PREFIX];

    if (json_object_get(run->known, path) != NULL) {
        return NULL;
    }
    if (run->objects_n == KL_MIGRATE_OBJECTS_MAX) {
        (void)kl_migrate_fail(w, KL_CLI_BAD_INPUT, "the source has more than %d objects",
                              KL_MIGRATE_OBJECTS_MAX);
        (void)kl_migrate_stop(w);
        return NULL;
    }
    if (run->objects_n == run->objects_room) {
        const struct kl_migrate_object *before = run->objects;

        run->objects_room = 2 * run->objects_room + 64;
        run->objects = kl_cli_alloc(run->cli, run->objects_room * sizeof *before);
        if (run->objects_n != 0) {
            memcpy(run->objects, before, run->objects_n * sizeof *before);
        }
    }
    (void)json_object_set_new_nocheck(run->known, path, json_true());
    run->objects[run->objects_n] = (struct kl_migrate_object){
        .kind = kind,
        .path = kl_cli_format(run->cli, "%s", path),
        .name =
            name == NULL ? "" : kl_cli_format(run->cli, "%s%s", prefix == NULL ? "" : prefix, name),
        .result = name == NULL ? KL_MIGRATE_UNREADABLE : KL_MIGRATE_NOT_TRIED,
        .detail = KL_BUF(SIZE_MAX),
    };
    return &run->objects[run->objects_n++];
}

/* Reports every name that is too long or belongs to two objects. Returns an exit code. */
static int check_names(const struct kl_migrate *run)
{
    struct kl_cli *cli = run->cli;
    json_t *seen = kl_cli_must(json_object());
    int code = KL_CLI_OK;

    for (size_t i = 0; i < run->objects_n; i++) {
        const struct kl_migrate_object *o = &run->objects[i];
        const char *path = printable(cli, o->path, strlen(o->path));
        char folded[KL_OBJECT_NAME_MAX + 1];

        if (o->result != KL_MIGRATE_NOT_TRIED) {
            continue;
        }
        if (strlen(o->name) > KL_OBJECT_NAME_MAX) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                   "the name for %s would have %zu characters, and the limit is %d",
                                   path, strlen(o->name), KL_OBJECT_NAME_MAX);
            continue;
        }
        kl_name_fold(o->name, folded, sizeof folded);
        if (json_object_get(seen, folded) != NULL) {
            code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s and %s would both be named %s",
                                   kl_migrate_text(seen, folded), path, o->name);
        } else {
            kl_cli_put(seen, folded, kl_cli_text(path));
        }
    }
    json_decref(seen);
    return code == KL_CLI_OK ? code
                             : kl_cli_complain(cli, code,
                                               "nothing was written; rename these in the source, "
                                               "or migrate folders separately, each with --prefix");
}

/* ---------------------------------------------------------------- workers */

static bool is_due(const struct kl_migrate_object *o)
{
    return o->result <= KL_MIGRATE_UNREADABLE && o->name[0] != '\0';
}

/* Handles the next object. Returns false if there is none. */
static bool step(struct kl_migrate_worker *w)
{
    struct kl_migrate *run = w->run;
    const size_t nth = atomic_fetch_add(&run->next, 1);

    if (nth >= run->objects_n || atomic_load(&run->stop)) {
        return false;
    }
    w->object = &run->objects[nth];
    if (is_due(w->object)) {
        kl_migrate_copy(w);
    }
    kl_cli_free_all(&w->cli);
    (void)atomic_fetch_add(&run->done, 1);
    return true;
}

static void *work(void *arg)
{
    while (step(arg)) {
    }
    return NULL;
}

static void *keep_token(void *arg)
{
    struct kl_migrate_worker *w = arg;

    w->run->source.keep_token(w);
    return NULL;
}

/* Handles all objects. The calling thread is the first worker, and shows the progress. */
static void pass(struct kl_migrate *run, struct kl_migrate_worker *workers, const char *what)
{
    struct kl_cli_progress *progress = kl_cli_progress_start(run->cli, what);
    uint64_t shown_us = kl_os_monotonic_us();
    size_t started = 1;

    atomic_store(&run->next, 0);
    atomic_store(&run->done, 0);
    while (started < WORKERS && started < run->objects_n &&
           pthread_create(&workers[started].thread, NULL, work, &workers[started]) == 0) {
        started++;
    }
    while (step(&workers[0])) {
        const size_t done = atomic_load(&run->done);

        kl_cli_progress_at(progress, "%zu of %zu objects", done, run->objects_n);
        if (progress == NULL && kl_os_monotonic_us() - shown_us >= PROGRESS_US) {
            shown_us = kl_os_monotonic_us();
            kl_cli_warn(run->cli, "%s: %zu of %zu objects\n", what, done, run->objects_n);
        }
    }
    while (--started != 0) {
        (void)pthread_join(workers[started].thread, NULL);
    }
    kl_cli_progress_end(progress);
}

/* Lists the source. Any failure ends the run. */
static bool list_source(struct kl_migrate_worker *w)
{
    struct kl_cli_progress *progress = kl_cli_progress_start(w->run->cli, "Listing the source");
    const bool listed = w->run->source.list(w) || kl_migrate_stop(w);

    kl_cli_progress_end(progress);
    return listed;
}

static void copy_and_compare(struct kl_migrate *run, struct kl_migrate_worker *workers)
{
    const bool dry_run = run->cli->args.given[KL_OPT_DRY_RUN];

    pass(run, workers, dry_run ? "Checking" : "Copying");
    /* The second list adds the objects that were created during the first pass. */
    if (!dry_run && !atomic_load(&run->stop) && list_source(&workers[0])) {
        run->comparing = true;
        pass(run, workers, "Comparing");
    }
    if (!atomic_load(&run->stop) && !kl_migrate_target_leftovers(&workers[0])) {
        (void)kl_migrate_stop(&workers[0]);
    }
}

/* ---------------------------------------------------------------- the report */

static int by_path(const void *a, const void *b)
{
    return strcmp(((const struct kl_migrate_object *)a)->path,
                  ((const struct kl_migrate_object *)b)->path);
}

static json_t *row_of(struct kl_cli *cli, const struct kl_migrate_object *o)
{
    static const char *const kinds[] = {"secret", "certificate", "key", "folder"};

    return kl_cli_must(json_pack(
        "{s:o,s:s,s:o,s:s,s:I,s:I,s:o}", "name", kl_cli_text(o->name), "kind", kinds[o->kind],
        "from", kl_cli_text(printable(cli, o->path, strlen(o->path))), "result", results[o->result],
        "versionsWritten", (json_int_t)o->written, "versionsLeftOut", (json_int_t)o->left_out,
        "detail", kl_cli_text(printable(cli, o->detail.ptr, o->detail.len))));
}

static int conclude(const struct kl_migrate *run, int code, size_t problems, size_t incomplete)
{
    struct kl_cli *cli = run->cli;

    if (atomic_load(&run->stop)) {
        return kl_cli_complain(cli, run->stop_code, "%s; run the command again to continue",
                               run->stop_why);
    }
    if (problems != 0) {
        return kl_cli_complain(cli, code,
                               "%zu of %zu objects do not match the source; see their "
                               "details",
                               problems, run->objects_n);
    }
    if (cli->args.given[KL_OPT_DRY_RUN]) {
        kl_cli_warn(cli, "This was a dry run, so nothing was written.\n");
    }
    if (run->unlisted != NULL) {
        return kl_cli_complain(cli, KL_CLI_PARTIAL,
                               "the comparison is incomplete, because the token may not list %s",
                               run->unlisted);
    }
    if (incomplete != 0) {
        return kl_cli_complain(cli, KL_CLI_PARTIAL,
                               "%zu of %zu objects are missing, incomplete or different in the "
                               "target; act on their details before you give up the source",
                               incomplete, run->objects_n);
    }
    if (!cli->args.given[KL_OPT_DRY_RUN] && cli->shortfall == KL_CLI_OK) {
        kl_cli_warn(cli, "The comparison found no difference.\n");
    }
    return KL_CLI_OK;
}

static int report(struct kl_migrate *run)
{
    static const struct kl_cli_column columns[] = {{"NAME", "name"},
                                                   {"FROM", "from"},
                                                   {"RESULT", "result"},
                                                   {"VERSIONS", "versionsWritten"},
                                                   {"DETAIL", "detail"}};
    struct kl_cli *cli = run->cli;
    json_t *rows = kl_cli_must(json_array());
    size_t counts[KL_MIGRATE_RESULTS_N] = {0};
    size_t written = 0, problems = 0, incomplete = 0;
    int code = KL_CLI_OK, printed;

    if (run->objects_n > 1) {
        qsort(run->objects, run->objects_n, sizeof *run->objects, by_path);
    }
    for (size_t i = 0; i < run->objects_n; i++) {
        const struct kl_migrate_object *o = &run->objects[i];

        kl_cli_append(rows, row_of(cli, o));
        counts[o->result]++;
        written += o->written;
        problems += o->code != KL_CLI_OK;
        incomplete += o->incomplete;
        code = code == KL_CLI_OK ? o->code : code;
    }
    printed = kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
    if (run->renamed != 0) {
        kl_cli_warn(cli,
                    "Names changed, because a name has only letters, digits and dashes: %zu. The "
                    "result shows each path with its name.\n",
                    run->renamed);
    }
    kl_cli_warn(cli, "Objects: %zu", run->objects_n);
    for (size_t i = 0; i < KL_MIGRATE_RESULTS_N; i++) {
        if (counts[i] != 0) {
            kl_cli_warn(cli, ", %zu %s", counts[i], results[i]);
        }
    }
    kl_cli_warn(cli, ". Versions %s: %zu.\n",
                cli->args.given[KL_OPT_DRY_RUN] ? "to write" : "written", written);
    code = conclude(run, code, problems, incomplete);
    return code == KL_CLI_OK ? printed : code;
}

/* Reports a failure that came before the first write. */
static int not_started(struct kl_migrate_worker *w)
{
    (void)kl_migrate_stop(w);
    return kl_cli_complain(w->run->cli, w->run->stop_code, "%s", w->run->stop_why);
}

static int list_and_copy(struct kl_migrate *run, struct kl_migrate_worker *workers)
{
    const int code = list_source(&workers[0]) ? check_names(run) : not_started(&workers[0]);

    if (code != KL_CLI_OK) {
        return code;
    }
    copy_and_compare(run, workers);
    return report(run);
}

/* Runs the migration. The last worker only keeps the token. */
static int migrate(struct kl_migrate *run, struct kl_migrate_worker *workers,
                   bool (*start)(struct kl_migrate_worker *w))
{
    struct kl_migrate_worker *renewer = &workers[WORKERS];
    int code = kl_cli_prefix_check(run->cli);
    bool renewing;

    if (code != KL_CLI_OK) {
        return code;
    }
    if (!kl_migrate_target_check(&workers[0]) || (start != NULL && !start(&workers[0]))) {
        return not_started(&workers[0]);
    }
    renewing = run->source.keep_token != NULL &&
               pthread_create(&renewer->thread, NULL, keep_token, renewer) == 0;
    code = list_and_copy(run, workers);
    atomic_store(&run->finished, true);
    if (renewing) {
        (void)pthread_join(renewer->thread, NULL);
    }
    return code;
}

int kl_migrate_run(struct kl_migrate *run, bool (*start)(struct kl_migrate_worker *w))
{
    struct kl_migrate_worker *workers = kl_cli_alloc(run->cli, (WORKERS + 1) * sizeof *workers);
    int code;

    (void)pthread_mutex_init(&run->login_lock, NULL);
    run->known = kl_cli_must(json_object());
    for (size_t i = 0; i <= WORKERS; i++) {
        workers[i].run = run;
        workers[i].cli = *run->cli;
        workers[i].cli.blocks = NULL;
        workers[i].session = kl_cli_must(kl_fetch_session_new());
        workers[i].body = KL_BUF(RESPONSE_MAX);
    }
    code = migrate(run, workers, start);
    for (size_t i = 0; i <= WORKERS; i++) {
        kl_cli_free_all(&workers[i].cli);
        kl_fetch_session_free(workers[i].session);
        kl_buf_wipe(&workers[i].body);
        json_decref(workers[i].json);
    }
    for (size_t i = 0; i < run->objects_n; i++) {
        kl_buf_wipe(&run->objects[i].detail);
        json_decref(run->objects[i].refused);
    }
    json_decref(run->known);
    kl_buf_wipe(&run->token);
    (void)pthread_mutex_destroy(&run->login_lock);
    return code;
}
