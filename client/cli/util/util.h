/* Utilities that all commands use: arguments, messages, memory, files, prompts and text encodings. */
#ifndef KL_CLI_UTIL_H
#define KL_CLI_UTIL_H

#include "client/cli/cli.h"
#include "client/cli/util/base.h"

#include <stdarg.h>

/* ---- args.c: queries about the arguments and settings ---- */
/* Returns how the command uses an option, or NULL if the option is not in its list. */
const struct kl_cli_use *kl_cli_use_of(const struct kl_cli_command *command,
                                       enum kl_cli_opt option);
/* Returns true if `text` is one of the space-separated words in `choices`. */
bool kl_cli_is_choice(const char *choices, const char *text);
/* Adds a tag, or replaces the value of the tag with that key. Both strings are borrowed. Returns
 * false if there are too many tags. */
bool kl_cli_tag(struct kl_cli_args *args, const char *key, const char *value);
/* Returns the value of an environment variable, or NULL if it is unset or empty. */
const char *kl_cli_env(const struct kl_cli *cli, const char *name);
/* Returns true if --token-file overrides this environment variable, other than by replacing it. */
bool kl_cli_hides_variable(const struct kl_cli *cli, const char *name);
/* A setting that takes precedence over the session of kluis login, and the advice to remove it. */
struct kl_cli_override {
    const char *name, *remedy;
};
/* Returns the first such setting in the environment or the profile. Its name is NULL if there is
 * none. */
struct kl_cli_override kl_cli_login_override(const struct kl_cli *cli);
/* Returns true if the caller is a principal that logged in, rather than the holder of a static
 * token from the node configuration. A login token is a JWT, so it has three dot-separated
 * parts. */
bool kl_cli_has_logged_in(const struct kl_cli *cli);
/* Returns true if --verbose or --debug was given. */
bool kl_cli_is_verbose(const struct kl_cli *cli);

/* ---- messages.c: messages on standard error ---- */
/* Prints the formatted text to standard error, without a prefix, unless --only-show-errors was
 * given. */
void kl_cli_warn(const struct kl_cli *cli, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints the warning that came with these settings, if there is one. */
void kl_cli_warn_of_settings(const struct kl_cli *cli, const struct kluis_settings *found);
/* Prints one line to standard error, prefixed with the command's name, and returns `code`. With
 * KL_CLI_OK the line is a warning, which --only-show-errors suppresses. */
int kl_cli_complain(struct kl_cli *cli, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Reports that a part of the request is not carried out. The command continues, and exits with
 * KL_CLI_PARTIAL unless it fails. A copy from kl_cli_scratch() does not pass that on. */
void kl_cli_fall_short(struct kl_cli *cli, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
/* Prints the command's name and a colon to standard error, as the start of a message. */
void kl_cli_print_prefix(const struct kl_cli *cli);
/* Records an error for kl_cli_print_json_error(). `status` and `cause` are NULL for a local
 * failure. The arguments are copied, except for the static name of the status. */
void kl_cli_record_error(struct kl_cli *cli, int code, const char *status,
                         const struct kl_cli_cause *cause, const char *message);
/* Prints the first recorded error that has this exit code as one JSON line on standard error. */
void kl_cli_print_json_error(struct kl_cli *cli, int code);
/* Returns the stable reason code of a local failure with this exit code. */
const char *kl_cli_exit_reason(int code);

/* ---- memory.c: allocations that are wiped and freed when the command ends ---- */
/* Returns n zeroed bytes. */
void *kl_cli_alloc(struct kl_cli *cli, size_t n);
/* Copies n bytes and appends a NUL. */
char *kl_cli_copy_text(struct kl_cli *cli, const char *text, size_t n);
/* Copies a string. Returns NULL for NULL. */
char *kl_cli_strdup(struct kl_cli *cli, const char *text);
char *kl_cli_format(struct kl_cli *cli, const char *format, ...)
    __attribute__((format(printf, 2, 3)));
char *kl_cli_vformat(struct kl_cli *cli, const char *format, va_list args)
    __attribute__((format(printf, 2, 0)));
/* Wipes and frees everything that the functions above have allocated. */
void kl_cli_free_all(struct kl_cli *cli);
/* Returns a copy of `cli` for one attempt. The copy has its own memory, which the caller frees with
 * kl_cli_free_all(), so that a process that runs for months does not grow. */
struct kl_cli kl_cli_scratch(const struct kl_cli *cli);
/* Appends n bytes to a buffer that has no size limit. Exits if memory runs out. */
void kl_cli_add(struct kl_buf *to, const void *p, size_t n);
/* Makes Jansson wipe its memory when freeing it. Call this once, before any other use of
 * Jansson. */
void kl_cli_wipe_json(void);

/* ---- prompt.c: hidden input from the terminal ---- */
/* Reads one line from the terminal without echo, and sets *out to it without the newline. If
 * standard input is not a terminal, prints `otherwise` and returns KL_CLI_USAGE. */
int kl_cli_ask(struct kl_cli *cli, const char *prompt, const char *otherwise, const char **out);
/* Prompts twice for a secret value, because a typing error is invisible. Rejects a paste of several
 * lines. */
int kl_cli_ask_value(struct kl_cli *cli, const char *otherwise, const char **out);
/* Fills *out with the signals that users send to terminate or suspend a program. */
void kl_cli_ending_signals(sigset_t *out);

/* ---- values.c: encodings; the results stay valid until the command ends ---- */
char *kl_cli_base64(struct kl_cli *cli, const uint8_t *p, size_t n);
char *kl_cli_hex(struct kl_cli *cli, const uint8_t *p, size_t n);
/* Decodes base64 or hex text, ignoring spaces and line breaks. Returns false if the text is
 * invalid. */
bool kl_cli_from_base64(struct kl_cli *cli, struct kl_bytes text, struct kl_bytes *out);
bool kl_cli_from_hex(struct kl_cli *cli, struct kl_bytes text, struct kl_bytes *out);
/* Returns a new JSON string, or JSON null if `text` is NULL or empty. */
json_t *kl_cli_text(const char *text);
/* Returns a new JSON string with the bytes in base64, or JSON null if n is 0. */
json_t *kl_cli_base64_json(struct kl_cli *cli, const uint8_t *p, size_t n);
json_t *kl_cli_integer(uint64_t n);
json_t *kl_cli_date(uint64_t seconds); /* returns a JSON date, or null for 0 */
json_t *kl_cli_texts(const char *const *texts, size_t n);
/* Works like kl_cli_texts() for a repeated field of a message. */
static inline json_t *kl_cli_pb_texts(char *const *texts, size_t n)
{
    return kl_cli_texts((const char *const *)texts, n);
}
bool kl_cli_utf8(const uint8_t *p, size_t n);
/* Decodes the first character of n > 0 bytes of valid UTF-8, and returns its length in bytes. */
size_t kl_cli_character(const uint8_t *p, size_t n, uint32_t *out);
bool kl_cli_has_line_end(struct kl_bytes text);

/* ---- text_encoding.c: text files; the results stay valid until the command ends ---- */
/* Advances *p past `word` and returns true if the text at *p starts with that word. */
bool kl_cli_skip(const char **p, const char *word);
/* Sets *out to the text of a file as kl_text_exact() converts it. Returns false if that fails. */
bool kl_cli_plain_text(struct kl_cli *cli, struct kl_bytes file, struct kl_bytes *out);
/* Converts UTF-8 to UTF-16 with a byte order mark. The result is empty if the text is invalid. */
struct kl_bytes kl_cli_to_utf16(struct kl_cli *cli, struct kl_bytes text, bool big);
/* Returns the text of a file as kl_text_decode() converts it, or NULL if the file is not text. */
const char *kl_cli_text_of(struct kl_cli *cli, struct kl_bytes file);
/* Converts a UTF-8 or UTF-16 file to UTF-8 with LF line endings and no byte order mark. Reports an
 * error for any other encoding, and returns the exit code. */
int kl_cli_saved_text(struct kl_cli *cli, const char *path, struct kl_bytes file, const char **out);
/* Extracts and normalises the PEM blocks of a file, however they were indented, quoted or wrapped.
 * Returns a file without PEM blocks unchanged. */
struct kl_bytes kl_cli_saved_pem(struct kl_cli *cli, struct kl_bytes file);

/* ---- terminal.c ---- */
/* Replaces each output stream that is a terminal with one that escapes control characters. */
void kl_cli_terminals_init(struct kl_cli_world *world);
void kl_cli_terminals_done(const struct kl_cli_world *world);
/* Sends an escape sequence to standard output, if that is a terminal. */
void kl_cli_control(const struct kl_cli_world *world, const char *sequence);
/* Erases the progress line on standard error, if that is a terminal. */
void kl_cli_clear_line(const struct kl_cli_world *world);
/* Returns the descriptor of standard output, or -1 if it has none. */
int kl_cli_out_fd(const struct kl_cli_world *world);

/* ---- file_options.c: --mode and --owner ---- */
/* Reads --mode and --owner, and replaces a name of standard output, such as /dev/stdout, with "-". */
int kl_cli_output_options(struct kl_cli *cli);
/* Parses a mode and an owner, each of which may be NULL for the default. Messages put `prefix`
 * before the words "mode" and "owner". Returns an exit code. */
int kl_cli_access_read(struct kl_cli *cli, const char *prefix, const char *mode, const char *owner,
                       struct kl_cli_access *out);
/* Returns the mode and owner from --mode and --owner; the default is 0600, owned by the caller. */
struct kl_cli_access kl_cli_file_access(const struct kl_cli *cli);

/* ---- files.c: reading and writing the user's files; int results are exit codes ---- */
/* Reads a whole file ("-" is standard input) into memory that lasts until the command ends. Returns
 * KL_CLI_BAD_INPUT if the file exceeds `max` bytes. `what` names the content in messages. */
int kl_cli_read(struct kl_cli *cli, const char *path, size_t max, const char *what, uint8_t **out,
                size_t *out_len);
/* Works like kl_cli_read(), but returns the first `max` + 1 bytes of a longer file. */
int kl_cli_read_start(struct kl_cli *cli, const char *path, size_t max, const char *what,
                      uint8_t **out, size_t *out_len);
/* Reports an error if the file exists and `force` is false, or if it is not a regular file. */
int kl_cli_may_write(struct kl_cli *cli, const char *path, bool force);
/* Sets *out to the target of `path`, following only symbolic links that are safe to follow. */
int kl_cli_follow(struct kl_cli *cli, const char *path, const char **out);
/* Sets the owner and mode of an open file. `path` is used only in error messages. */
int kl_cli_set_access(struct kl_cli *cli, int fd, const char *path, struct kl_cli_access access);
/* Writes a file atomically through a temporary file in the same directory, applying --mode and
 * --owner. The path "-" means standard output. */
int kl_cli_write(struct kl_cli *cli, const char *path, const void *p, size_t n, bool force);
/* Replaces a file atomically, with the owner and mode of `like` unless that is NULL. */
struct stat;
int kl_cli_write_like(struct kl_cli *cli, const char *path, struct kl_bytes text,
                      const struct stat *like);
/* Renames a file, replacing any file at `to`, and syncs the directory so that the change survives a
 * crash. */
int kl_cli_rename(struct kl_cli *cli, const char *from, const char *to);
/* Works like kl_cli_rename(), but never replaces a file. Returns false with errno set, to EEXIST if
 * the name is taken. On some file systems, a crash can leave the file with both names. */
bool kl_cli_rename_new(const char *from, const char *to);
/* Writes DER data as PEM with the given label, or unchanged if --encoding is DER. */
int kl_cli_write_encoded(struct kl_cli *cli, const char *path, const char *label,
                         struct kl_bytes der, bool force);
/* Sets *out to the password from --password or --password-file, or to NULL if neither was given.
 * The file may be empty only if the command allows an empty --password. */
int kl_cli_password(struct kl_cli *cli, const char **out);

#endif
