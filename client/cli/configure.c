/*
 * Implements `kluis configure`, which edits single lines of the profile and preserves all others,
 * including comments. It accepts an invalid profile, because the user may be repairing it.
 */
#include "client/cli/commands.h"
#include "client/cli/objects/objects.h"
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/fs/work_file.h"
#include "common/names.h"
#include "common/text.h"

#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define BLANKS " \t\r"
/* In profiles that releases up to 0.19 wrote, the vault line has this prefix. */
#define MARK "#+ "

static const char *const keys[] = {"vault", "output", "endpoint", "ca_file", "token_file"};
enum { VAULT, OUTPUT, ENDPOINT, CA_FILE, TOKEN_FILE, KEYS_N };

/* Returns the index of a profile key, or KEYS_N if the word is not a key. */
static size_t key_of(const char *word, size_t n)
{
    size_t k = 0;

    while (k < KEYS_N && !kl_bytes_eq(kl_bytes_str(keys[k]), kl_bytes_of(word, n))) {
        k++;
    }
    return k;
}

/* Returns a path without "~/" and symbolic links, or NULL if it needs HOME and that is unset. */
static const char *resolved(struct kl_cli *cli, const char *path)
{
    const char *home = kl_cli_env(cli, "HOME");
    char *real = kl_cli_alloc(cli, PATH_MAX);

    if (kl_cli_skip(&path, "~/")) {
        path = home == NULL ? NULL : kl_cli_format(cli, "%s/%s", home, path);
    }
    return path != NULL && realpath(path, real) != NULL ? real : path;
}

/* Returns the resolved path of the profile, so that a link into a dotfiles directory survives the
 * rewrite. */
static const char *profile_path(struct kl_cli *cli, bool make)
{
    const char *home = kl_cli_env(cli, "HOME");
    const char *path = cli->args.text[KL_OPT_PROFILE];

    path = path == NULL ? kl_cli_env(cli, "KLUIS_PROFILE") : path;
    /* A failure of mkdir() is reported later, when the profile is written. */
    if (path == NULL && home != NULL && make) {
        (void)mkdir(kl_cli_format(cli, "%s/.config", home), 0700);
        (void)mkdir(kl_cli_format(cli, "%s/.config/kluis", home), 0700);
    }
    return resolved(cli, path == NULL ? "~/.config/kluis/profile" : path);
}

static int take_default(struct kl_cli *cli, const struct kluis_tag *pair,
                        const char *wanted[KEYS_N])
{
    const size_t k = key_of(pair->key, strlen(pair->key));
    const char *value = pair->value;
    const char *limit = "";
    char here[PATH_MAX];

    if (k == KEYS_N) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "unknown key \"%s\"; the keys are vault, output, endpoint, ca_file and token_file",
            pair->key);
    }
    if ((k == CA_FILE || k == TOKEN_FILE) && strchr("/~", value[0]) == NULL &&
        strcmp(value, "-") != 0 && getcwd(here, sizeof here) != NULL) {
        /* Stores an absolute path, because later commands run in other directories. */
        value = kl_cli_format(cli, "%s/%s", here, value);
    }
    if (kl_text_check(value, PATH_MAX) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "%s must be one line of at most %d bytes",
                               keys[k], PATH_MAX);
    }
    if (k == VAULT && value[0] != '\0' && kl_vault_name_check(value, &limit) != KL_OK) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "the default vault has an invalid name: %s",
                               limit);
    }
    if (k == OUTPUT && value[0] != '\0' &&
        !kl_cli_is_choice(kl_cli_options[KL_OPT_OUTPUT].choices, value)) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "output must be one of: %s",
                               kl_cli_options[KL_OPT_OUTPUT].choices);
    }
    wanted[k] = value;
    return KL_CLI_OK;
}

/* Parses one profile line and sets *value. Returns the index of its key, or KEYS_N for any other
 * line. */
static size_t read_line(struct kl_cli *cli, const char *line, const char **value)
{
    const char *key = line + strspn(line, BLANKS);
    const bool marked = kl_cli_skip(&key, MARK);
    const size_t key_len = strcspn(key, BLANKS "=\n");
    const char *p = key + key_len + strspn(key + key_len, BLANKS);

    if (!kl_cli_skip(&p, "=") || (marked && key_of(key, key_len) != VAULT)) {
        return KEYS_N;
    }
    *value = kl_text_setting(kl_cli_copy_text(cli, p, strcspn(p, "\n")));
    return key_of(key, key_len);
}

/* Appends the line for key k, unless the value is empty or the key was already written. */
static void add_wanted(struct kl_cli *cli, size_t k, const char *value, const char *now[KEYS_N],
                       struct kl_buf *out)
{
    if (value != NULL && value[0] != '\0' && now[k] == NULL) {
        /* Without quotes, a # after a blank would start a comment. */
        const char *quote = value[0] != '#' && strstr(value, " #") == NULL ? ""
                            : strchr(value, '"') == NULL                   ? "\""
                                                                           : "'";
        const char *line = kl_cli_format(cli, "%s = %s%s%s\n", keys[k], quote, value, quote);

        kl_cli_add(out, line, strlen(line));
        now[k] = value;
    }
}

/* Writes the profile `text` to `out` with the wanted changes, and fills `now` with the resulting
 * values. */
static void edit(struct kl_cli *cli, const char *text, const char *const wanted[KEYS_N],
                 const char *now[KEYS_N], struct kl_buf *out)
{
    while (*text != '\0') {
        const size_t n = strcspn(text, "\n");
        const char *value = NULL;
        const size_t k = read_line(cli, text, &value);

        if (k != KEYS_N && wanted[k] != NULL) {
            add_wanted(cli, k, wanted[k], now, out);
        } else {
            kl_cli_add(out, text, n);
            kl_cli_add(out, "\n", 1);
            if (k != KEYS_N) {
                now[k] = value;
            }
        }
        text += n + (text[n] != '\0');
    }
    for (size_t k = 0; k < KEYS_N; k++) {
        add_wanted(cli, k, wanted[k], now, out);
    }
}

/* Saves the profile with its previous owner and mode, because a service may share it and it holds
 * no secret. */
static int save(struct kl_cli *cli, const char *path, const struct kl_buf *text)
{
    struct stat old;
    const bool there = strcmp(path, "-") != 0 && stat(path, &old) == 0;
    int code = kl_cli_may_write(cli, path, true);

    return code == KL_CLI_OK ? kl_cli_write_like(cli, path, kl_buf_bytes(text), there ? &old : NULL)
                             : code;
}

/* Reads the profile into `now`, and saves it with the wanted changes if there are any. */
static int update(struct kl_cli *cli, const char *path, const char *const wanted[KEYS_N],
                  const char *now[KEYS_N])
{
    struct kl_buf out = KL_BUF(SIZE_MAX);
    uint8_t *text = NULL;
    const char *lines;
    size_t n = 0;
    int code = KL_CLI_OK;

    if (strcmp(path, "-") == 0 || access(path, F_OK) == 0 || errno != ENOENT) {
        code = kl_cli_read(cli, path, KL_CLIENT_PROFILE_MAX, "profile", &text, &n);
    }
    lines = text == NULL ? "" : kl_cli_text_of(cli, kl_bytes_of(text, n));
    if (lines == NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "the profile %s contains NUL bytes; save it as UTF-8 text", path);
    }
    edit(cli, lines, wanted, now, &out);
    if (code == KL_CLI_OK && cli->args.tags_n != 0) {
        code = save(cli, path, &out);
    }
    kl_buf_wipe(&out);
    return code;
}

static int print_defaults(struct kl_cli *cli, const char *const now[KEYS_N])
{
    static const struct kl_cli_column columns[] = {{"NAME", "name"}, {"VALUE", "value"}};
    json_t *rows = kl_cli_must(json_array());

    for (size_t k = 0; k < KEYS_N; k++) {
        if (now[k] != NULL) { /* A value that is not UTF-8 is printed as null. */
            kl_cli_append(rows, kl_cli_must(json_pack("{ssso?}", "name", keys[k], "value",
                                                      json_string(now[k]))));
        }
    }
    return kl_cli_print(cli, rows, KL_CLI_COLUMNS(columns));
}

static bool is_same(struct kl_cli *cli, size_t k, const char *a, const char *b)
{
    if (k != CA_FILE && k != TOKEN_FILE) {
        return strcasecmp(a, b) == 0;
    }
    a = resolved(cli, a);
    b = resolved(cli, b);
    return a != NULL && b != NULL && strcmp(a, b) == 0;
}

/* Reports each new value that a variable replaces with another. */
static void report_overrides(struct kl_cli *cli, const char *const wanted[KEYS_N])
{
    static const struct {
        size_t key;
        const char *name;
    } variables[] = {{VAULT, "KLUIS_VAULT"},           {ENDPOINT, "KLUIS_ENDPOINT"},
                     {CA_FILE, "KLUIS_CA_FILE"},       {TOKEN_FILE, "KLUIS_TOKEN"},
                     {TOKEN_FILE, "KLUIS_TOKEN_FILE"}, {TOKEN_FILE, "KLUIS_CLIENT_ID"}};

    for (size_t i = 0; i < sizeof variables / sizeof variables[0]; i++) {
        const size_t k = variables[i].key;
        const char *value = kl_cli_env(cli, variables[i].name);

        if (wanted[k] != NULL && wanted[k][0] != '\0' && value != NULL &&
            !is_same(cli, k, value, wanted[k])) {
            kl_cli_fall_short(cli,
                              "the profile is saved, but %s overrides its %s; unset that variable",
                              variables[i].name, keys[k]);
        }
    }
}

int kl_cli_configure(struct kl_cli *cli)
{
    const struct kl_cli_args *a = &cli->args;
    const char *wanted[KEYS_N] = {NULL}, *now[KEYS_N] = {NULL};
    struct kl_work_file lock;
    const char *path;
    bool locked;
    int code = KL_CLI_OK;

    for (size_t i = 0; i < a->tags_n && code == KL_CLI_OK; i++) {
        code = take_default(cli, &a->tags[i], wanted);
    }
    if (code != KL_CLI_OK) {
        return code;
    }
    path = profile_path(cli, a->tags_n != 0);
    if (path == NULL) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot locate the profile: HOME is not set");
    }
    /* The lock keeps a concurrent command from saving an older text. If it cannot be created, the
     * profile cannot be saved either, and that failure is reported. */
    locked = a->tags_n != 0 && strcmp(path, "-") != 0 &&
             kl_work_file_open(kl_cli_format(cli, "%s.lock", path), KL_WORK_WAIT, &lock);
    code = update(cli, path, wanted, now);
    if (locked) {
        kl_work_file_discard(&lock);
    }
    if (code == KL_CLI_OK) {
        report_overrides(cli, wanted);
    }
    return code == KL_CLI_OK && (a->tags_n == 0 || a->given[KL_OPT_LIST_DEFAULTS])
               ? print_defaults(cli, now)
               : code;
}
