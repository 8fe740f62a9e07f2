/* Prints the plan and the results of a rollback, and chooses its exit code. */
#include "client/cli/bulk/items.h"
#include "client/cli/rollback/rollback.h"
#include "client/cli/util/times.h"
#include "client/cli/util/util.h"

#include <stdlib.h>
#include <strings.h>

enum { SHOWN_MAX = 10 }; /* The names shown of a group that needs no manual work. */

static const struct {
    const char *code, *text;
} reasons[KL_ROLLBACK_REASONS] = {
    [KL_ROLLBACK_NO_REASON] = {"", ""},
    [KL_ROLLBACK_CREATED] = {"created", "created since"},
    [KL_ROLLBACK_ALREADY_DELETED] = {"already-deleted",
                                     "already deleted at that time, and recovered or purged since"},
    [KL_ROLLBACK_PURGED] = {"purged", "purged; only a backup can bring the object back"},
    [KL_ROLLBACK_RESTORED] = {"restored",
                              "restored from a backup that may lack the version of that time"},
    [KL_ROLLBACK_VERSION_DELETED] = {"version-deleted",
                                     "the version to return to was deleted or purged; see kluis "
                                     "secret version list-deleted"},
    [KL_ROLLBACK_VERSION_UNKNOWN] = {"version-unknown",
                                     "the version to return to is not known; choose one with "
                                     "kluis secret rollback --version"},
    [KL_ROLLBACK_OTHER_VERSION_DELETED] = {"other-version-deleted",
                                           "other versions were deleted; see version list-deleted"},
    [KL_ROLLBACK_OTHER_VERSION_CHANGED] =
        {"other-version-changed",
         "older versions were disabled, or their tags or attributes were changed; see "
         "list-versions, and correct them with set-attributes --version"},
    [KL_ROLLBACK_SAME_CONTENT] =
        {"same-content", "the previous version has the same content as the current one; choose an "
                         "earlier one from kluis secret list-versions, and give it with --version"},
    [KL_ROLLBACK_DISABLED] = {"disabled", "the version to return to is disabled; enable it with "
                                          "set-attributes and repeat the rollback"},
    [KL_ROLLBACK_ATTRIBUTES_CHANGED] = {"attributes-changed",
                                        "tags or attributes were changed, and the earlier ones "
                                        "are not stored; check them"},
    [KL_ROLLBACK_NEWER_VERSION] = {"newer-version",
                                   "a newer version of a key or certificate stays current"},
    [KL_ROLLBACK_REVOKED] = {"revoked", "the revocation of a certificate is permanent"},
    [KL_ROLLBACK_CHANGED] = {"changed", "changed by another client during the rollback"},
};

/* The output has this order, so that problems come last and stay on the screen. */
enum result {
    PLANNED,
    DONE,
    LEFT_ALONE,
    NOT_TRIED,
    PARTLY_DONE,
    CANNOT_UNDO,
    SKIPPED,
    FAILED,
    UNKNOWN,
    UNCHANGED /* These objects are not printed. */
};
static const char *const results[UNCHANGED] = {"planned",   "done",        "left alone",
                                               "not tried", "partly done", "cannot undo",
                                               "skipped",   "failed",      "unknown"};

static bool is_partial(const struct kl_rollback_object *o)
{
    return o->reason >= KL_ROLLBACK_PURGED;
}

static enum result result_of(const struct kl_rollback_object *o, bool applying)
{
    if (o->status != KLUIS_OK) {
        return o->outcome_unknown ? UNKNOWN : FAILED;
    }
    if (o->reason == KL_ROLLBACK_CHANGED) {
        return o->recovered ? PARTLY_DONE : SKIPPED;
    }
    if (!o->recover && !o->revert) {
        return is_partial(o)                        ? CANNOT_UNDO
               : o->reason == KL_ROLLBACK_NO_REASON ? UNCHANGED
                                                    : LEFT_ALONE;
    }
    if (!applying) {
        return PLANNED;
    }
    if (o->revert ? o->written.id[0] == '\0' : !o->recovered) {
        return o->recovered ? PARTLY_DONE : NOT_TRIED;
    }
    return is_partial(o) ? PARTLY_DONE : DONE;
}

static const char *action_of(const struct kl_rollback_object *o)
{
    if (o->recover) {
        return o->revert ? "recover and revert" : "recover";
    }
    return o->revert ? "revert" : "none";
}

/* Returns 0 for two objects that are printed under the same heading. */
static int by_group(const struct kl_rollback_object *a, const struct kl_rollback_object *b,
                    bool applying)
{
    int order = (int)result_of(a, applying) - (int)result_of(b, applying);

    order = order != 0 ? order : (int)a->status - (int)b->status;
    order = order != 0 ? order : (int)a->reason - (int)b->reason;
    return order != 0 ? order : strcmp(action_of(a), action_of(b));
}

static int by_group_and_name(const void *x, const void *y, void *rollback)
{
    const struct kl_rollback_object *a = x, *b = y;
    const struct kl_rollback *r = rollback;
    int order = by_group(a, b, r->applying);

    order = order != 0 ? order : (int)a->kind - (int)b->kind;
    return order != 0 ? order : strcasecmp(a->name, b->name);
}

/* Sorts the objects, and returns how many of them are printed. */
static size_t sort(struct kl_rollback *r)
{
    size_t n = r->n;

    if (n != 0) {
        qsort_r(r->objects, n, sizeof *r->objects, by_group_and_name, r);
    }
    while (n != 0 && result_of(&r->objects[n - 1], r->applying) == UNCHANGED) {
        n--;
    }
    return n;
}

/* Returns the value of --to or --version that undoes the writes, or NULL if there were none. */
static const char *undo_to(const struct kl_rollback *r)
{
    uint64_t first_ms = UINT64_MAX;

    for (size_t i = 0; i < r->n; i++) {
        const uint64_t ms = r->objects[i].written.created_ms;

        first_ms = ms != 0 && ms < first_ms ? ms : first_ms;
    }
    if (first_ms == UINT64_MAX) {
        return NULL;
    }
    return r->secret != NULL ? r->objects[0].current.id : kl_cli_exact_time(r->cli, first_ms - 1);
}

/* Returns the command line for a rollback of the same objects to a time or a version. */
static const char *command_for(const struct kl_rollback *r, const char *to)
{
    const char *prefix = kl_cli_prefix(r->cli);

    return r->secret != NULL
               ? kl_cli_format(r->cli,
                               "kluis secret rollback --vault-name %s --name %s --version %s",
                               r->vault, r->secret, to)
               : kl_cli_format(r->cli, "kluis vault rollback --name %s --to %s%s%s", r->vault, to,
                               prefix[0] == '\0' ? "" : " --prefix ", prefix);
}

/* Returns the value of --to or --version that repeats this rollback at any later time. */
static const char *repeat_to(const struct kl_rollback *r)
{
    if (r->secret == NULL) {
        return kl_cli_exact_time(r->cli, r->to_ms);
    }
    return r->objects[0].recover ? r->objects[0].current.id : r->objects[0].target.id;
}

/* ---------------------------------------------------------------- text */

static int label_len(const struct kl_rollback_object *o)
{
    return (int)(strlen(kl_rollback_kinds[o->kind]) + strlen(o->name));
}

static void show_group(const struct kl_rollback *r, FILE *out, const struct kl_rollback_object *o,
                       size_t n, bool every_object)
{
    const size_t shown = every_object || is_partial(o) || n <= SHOWN_MAX + 1 ? n : SHOWN_MAX;
    const char *why =
        o->status != KLUIS_OK ? kluis_status_name(o->status) : reasons[o->reason].text;
    int width = 0;

    (void)fprintf(out, "\n%zu %s", n, results[result_of(o, r->applying)]);
    if (o->recover || o->revert) {
        (void)fprintf(out, ": %s", action_of(o));
    }
    (void)fprintf(out, "%s%s\n", why[0] == '\0' ? "" : ": ", why);
    for (size_t i = 0; i < shown; i++) {
        width = label_len(&o[i]) > width ? label_len(&o[i]) : width;
    }
    for (size_t i = 0; i < shown; i++) {
        (void)fprintf(out, "  %s/%s", kl_rollback_kinds[o[i].kind], o[i].name);
        if (o[i].target.id[0] != '\0' && strcmp(o[i].target.id, o[i].current.id) != 0) {
            (void)fprintf(out, "%*s  to version %s", width - label_len(&o[i]), "", o[i].target.id);
        }
        if (o[i].reason == KL_ROLLBACK_OTHER_VERSION_CHANGED) {
            (void)fprintf(out, "  (changed: %s)", o[i].changed_id);
        }
        (void)fputc('\n', out);
    }
    if (shown < n) {
        (void)fprintf(out, "  and %zu more%s\n", n - shown,
                      r->applying ? "" : "; --dry-run lists them all");
    }
}

static const char *title_of(const struct kl_rollback *r)
{
    return r->secret != NULL ? kl_cli_format(r->cli, "Rollback of the secret %s in the vault %s",
                                             r->secret, r->vault)
                             : kl_cli_format(r->cli, "Rollback of the vault %s to %s", r->vault,
                                             kl_cli_describe_time(r->cli, r->to_ms, r->now_ms));
}

void kl_rollback_announce(const struct kl_rollback *r)
{
    size_t recoveries = 0, reverts = 0;

    for (size_t i = 0; i < r->n; i++) {
        if (result_of(&r->objects[i], false) == PLANNED) {
            recoveries += r->objects[i].recover;
            reverts += r->objects[i].revert;
        }
    }
    /* The values have not been compared yet, so some secrets may need no write. */
    kl_cli_warn(r->cli, "%s: %zu to recover, %s%zu to revert\n", title_of(r), recoveries,
                reverts == 0 ? "" : "up to ", reverts);
}

void kl_rollback_show(struct kl_rollback *r, FILE *out, bool every_object)
{
    const size_t n = sort(r);
    size_t totals[UNCHANGED + 1] = {0};
    const char *separator = "\nTotal: ";
    const char *undo = undo_to(r);

    (void)fprintf(out, "%s\n", title_of(r));
    for (size_t first = 0, end = 0; first < n; first = end) {
        while (end < n && by_group(&r->objects[first], &r->objects[end], r->applying) == 0) {
            end++;
        }
        show_group(r, out, &r->objects[first], end - first, every_object);
        totals[result_of(&r->objects[first], r->applying)] += end - first;
    }
    for (size_t i = 0; i < UNCHANGED; i++) {
        if (totals[i] != 0) {
            (void)fprintf(out, "%s%zu %s", separator, totals[i], results[i]);
            separator = ", ";
        }
    }
    (void)fputs(n == 0 ? "There is nothing to undo.\n" : ".\n", out);
    for (size_t i = 0; i < json_array_size(r->warnings); i++) {
        (void)fprintf(out, "Warning: %s.\n", json_string_value(json_array_get(r->warnings, i)));
    }
    if (undo != NULL) {
        (void)fprintf(out, "To undo this rollback: %s\n", command_for(r, undo));
    }
    (void)fflush(out);
}

/* ---------------------------------------------------------------- the result */

static json_t *object_json(const struct kl_rollback *r, const struct kl_rollback_object *o)
{
    const char *reason =
        o->status != KLUIS_OK ? kluis_status_name(o->status) : reasons[o->reason].code;

    return kl_cli_must(
        json_pack("{ss ss ss ss so so so so}", "kind", kl_rollback_kinds[o->kind], "name", o->name,
                  "action", action_of(o), "result", results[result_of(o, r->applying)], "reason",
                  kl_cli_text(reason), "fromVersion", kl_cli_text(o->current.id), "toVersion",
                  kl_cli_text(o->target.id), "newVersion", kl_cli_text(o->written.id)));
}

static int print_for_scripts(struct kl_rollback *r)
{
    static const struct kl_cli_column columns[] = {
        {"KIND", "kind"},     {"NAME", "name"},        {"ACTION", "action"}, {"RESULT", "result"},
        {"REASON", "reason"}, {"FROM", "fromVersion"}, {"TO", "toVersion"},  {"NEW", "newVersion"}};
    struct kl_cli *cli = r->cli;
    const size_t n = sort(r);
    json_t *result = kl_cli_must(json_array());

    if (!r->applying) {
        kl_cli_warn(cli, "%s\n", title_of(r));
    }
    for (size_t i = 0; i < json_array_size(r->warnings); i++) {
        (void)kl_cli_complain(cli, KL_CLI_OK, "%s",
                              json_string_value(json_array_get(r->warnings, i)));
    }
    for (size_t i = 0; i < n; i++) {
        kl_cli_append(result, object_json(r, &r->objects[i]));
    }
    if (cli->settings.output != KL_OUTPUT_TSV || cli->args.given[KL_OPT_QUERY]) {
        result = kl_cli_must(json_pack(
            "{ss so sb sb sO so so}", "vault", r->vault, "to", kl_cli_text(repeat_to(r)), "dryRun",
            cli->args.given[KL_OPT_DRY_RUN], "complete", r->complete, "warnings", r->warnings,
            "undoTo", kl_cli_text(undo_to(r)), "objects", result));
    }
    return kl_cli_print(cli, result, KL_CLI_COLUMNS(columns));
}

int kl_rollback_report(struct kl_rollback *r)
{
    struct kl_cli *cli = r->cli;
    size_t partial = 0;
    int code = KL_CLI_OK;

    if (cli->settings.output != KL_OUTPUT_TABLE || cli->args.given[KL_OPT_QUERY]) {
        code = print_for_scripts(r);
    } else {
        kl_rollback_show(r, cli->world->out, cli->args.given[KL_OPT_DRY_RUN]);
        if (ferror(cli->world->out) != 0) {
            code = kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write to standard output");
        }
    }
    if (r->status != KLUIS_OK || r->stopped) {
        code = r->status == KLUIS_OK ? KL_CLI_PARTIAL : kl_cli_failed(cli, r->status);
        return !r->applying
                   ? code
                   : kl_cli_complain(cli, code, "the rollback is not finished; to continue, run %s",
                                     command_for(r, repeat_to(r)));
    }
    for (size_t i = 0; i < r->n; i++) {
        partial += is_partial(&r->objects[i]);
    }
    /* One secret's rollback does not fail for a warning, because a retry would undo it. */
    if (code != KL_CLI_OK || (partial == 0 && (r->complete || r->secret != NULL))) {
        return code;
    }
    return partial == 0 ? kl_cli_complain(cli, KL_CLI_PARTIAL,
                                          "some changes may have been missed; see the warnings")
                        : kl_cli_complain(cli, KL_CLI_PARTIAL,
                                          "%zu object%s cannot be rolled back completely", partial,
                                          partial == 1 ? "" : "s");
}
