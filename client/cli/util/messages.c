/*
 * Prints warnings and errors to standard error. Errors are also recorded, so that a command with
 * JSON output can end with one machine-readable line. client/docs/errors.md describes that line.
 */
#include "client/cli/util/util.h"

#include <stdarg.h>
#include <string.h>

struct kl_cli_error {
    struct kl_cli_error *earlier;
    int code;
    const char *status; /* The name of the library's status, or NULL for a local failure. */
    struct kl_cli_cause cause;
    const char *message;
};

void kl_cli_print_prefix(const struct kl_cli *cli)
{
    if (cli->command == NULL) {
        (void)fputs("kluis: ", cli->world->err);
    } else {
        (void)fprintf(cli->world->err, "kluis %s%s%s: ", cli->command->group,
                      cli->command->group[0] == '\0' ? "" : " ", cli->command->name);
    }
}

void kl_cli_warn(const struct kl_cli *cli, const char *format, ...)
{
    va_list args;

    if (!cli->args.given[KL_OPT_QUIET]) {
        va_start(args, format);
        (void)vfprintf(cli->world->err, format, args);
        va_end(args);
    }
}

void kl_cli_warn_of_settings(const struct kl_cli *cli, const struct kluis_settings *found)
{
    if (found->warning != NULL) {
        kl_cli_warn(cli, "kluis: warning: %s\n", found->warning);
    }
}

int kl_cli_complain(struct kl_cli *cli, int code, const char *format, ...)
{
    va_list args;
    const char *message;

    if (code == KL_CLI_OK && cli->args.given[KL_OPT_QUIET]) {
        return code;
    }
    va_start(args, format);
    message = kl_cli_vformat(cli, format, args);
    va_end(args);
    kl_cli_print_prefix(cli);
    (void)fprintf(cli->world->err, "%s\n", message);
    if (code != KL_CLI_OK) {
        kl_cli_record_error(cli, code, NULL, NULL, message);
    }
    return code;
}

void kl_cli_fall_short(struct kl_cli *cli, const char *format, ...)
{
    va_list args;
    const char *message;

    va_start(args, format);
    message = kl_cli_vformat(cli, format, args);
    va_end(args);
    cli->shortfall = kl_cli_complain(cli, KL_CLI_PARTIAL, "%s", message);
}

const char *kl_cli_exit_reason(int code)
{
    switch (code) {
    case KL_CLI_USAGE:
        return "CLI_USAGE";
    case KL_CLI_NOT_FOUND:
        return "CLI_NOT_FOUND";
    case KL_CLI_CONFLICT:
        return "CLI_CONFLICT";
    case KL_CLI_DENIED:
        return "CLI_DENIED";
    case KL_CLI_UNAVAILABLE:
        return "CLI_UNAVAILABLE";
    case KL_CLI_BAD_INPUT:
        return "CLI_BAD_INPUT";
    case KL_CLI_LOCAL_IO:
        return "CLI_LOCAL_IO";
    case KL_CLI_WAITS:
        return "PURGE_NEEDS_APPROVAL";
    case KL_CLI_PARTIAL:
        return "CLI_PARTIAL";
    case KL_CLI_CANNOT_RUN:
        return "CLI_CANNOT_RUN";
    case KL_CLI_NO_PROGRAM:
        return "CLI_PROGRAM_NOT_FOUND";
    default:
        return "CLI_INTERNAL";
    }
}

void kl_cli_record_error(struct kl_cli *cli, int code, const char *status,
                         const struct kl_cli_cause *cause, const char *message)
{
    struct kl_cli_error *error = kl_cli_alloc(cli, sizeof *error);

    error->earlier = cli->errors;
    error->code = code;
    error->status = status;
    error->message = kl_cli_strdup(cli, message);
    if (cause != NULL) {
        error->cause = *cause;
    }
    cli->errors = error;
}

/* Returns a JSON string. If the text is not UTF-8, as a file name may not be, every byte outside
 * ASCII becomes a question mark. */
static json_t *lenient_text(struct kl_cli *cli, const char *text)
{
    const size_t n = strlen(text);
    const bool valid = kl_cli_utf8((const uint8_t *)text, n);
    char *copy = kl_cli_copy_text(cli, text, n);

    for (size_t i = 0; !valid && i < n; i++) {
        copy[i] = (char)((unsigned char)copy[i] < 0x80 ? copy[i] : '?');
    }
    return kl_cli_text(copy);
}

void kl_cli_print_json_error(struct kl_cli *cli, int code)
{
    static const struct kl_cli_error unexplained = {
        .message = "the command failed; see its output for details"};
    const struct kl_cli_error *first = &unexplained;
    json_t *error = kl_cli_must(json_object());
    json_t *line = kl_cli_must(json_object());
    const char *reason;

    for (const struct kl_cli_error *e = cli->errors; e != NULL; e = e->earlier) {
        first = e->code == code ? e : first;
    }
    reason = first->status == NULL ? kl_cli_exit_reason(code) : first->status;
    reason = first->cause.reason[0] != '\0' ? first->cause.reason : reason;
    kl_cli_put(error, "status", kl_cli_text(first->status));
    kl_cli_put(error, "reason", lenient_text(cli, reason));
    kl_cli_put(error, "field", lenient_text(cli, first->cause.field));
    kl_cli_put(error, "message", lenient_text(cli, first->message));
    kl_cli_put(error, "outcomeUnknown", json_boolean(first->cause.outcome_unknown));
    kl_cli_put(error, "exitCode", json_integer(code));
    kl_cli_put(line, "error", error);
    (void)json_dumpf(line, cli->world->err, JSON_COMPACT | JSON_ENSURE_ASCII);
    (void)fputc('\n', cli->world->err);
    json_decref(line);
}
