/*
 * Finds the cluster's address and the caller's credentials: first in the environment, then in the
 * profile, then in the session that `kluis login` saved.
 *
 * A profile consists of KEY = VALUE lines. A # at the start of a line, or after a blank outside
 * quotes, starts a comment. Blanks around keys and values, and quotes around a value, are ignored.
 * The keys are endpoint (as in KLUIS_ENDPOINT), ca_file, token_file, output and vault. A session
 * file has such lines with the keys endpoint, name, expires and token. Its token is sent only to its
 * own endpoints.
 *
 * The env file of a cluster sets KLUIS_TOKEN_FILE, which scripts read, and
 * sets KLUIS_TOKEN_FALLBACK to the same text. While both are equal, the token file yields to a
 * service and to any saved login. The env file writes the path as DIR/./NAME, so that a script that
 * sets KLUIS_TOKEN_FILE to the same file still overrides them.
 *
 * In profiles that releases up to 0.19 wrote, the vault line starts with "#+ ". It is no comment.
 */
#include "client/lib/settings.h"

#include "client/lib/access/files.h"
#include "client/lib/client.h"
#include "common/fs/files.h"
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "common/text.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    ENDPOINTS_MAX = KL_CLIENT_ENDPOINTS_MAX / 2,
    ENDPOINTS_TEXT_MAX = ENDPOINTS_MAX * KL_CLIENT_ADDRESS_MAX,
    TOKEN_FILE_MAX = KL_TOKEN_MAX + 64,
    SESSION_MAX = ENDPOINTS_TEXT_MAX + TOKEN_FILE_MAX + 1024,
    PATH_LEN_MAX = 4096,
    KEY_SHOWN_MAX = 20, /* A longer unknown key of the profile may be a misplaced token. */
};

_Static_assert((int)SESSION_MAX <= (int)KL_SETTINGS_FILE_MAX, "a session must be readable again");

static const char *const keys[] = {"endpoint", "ca_file", "token_file", "output", "vault"};
enum { KEY_ENDPOINT, KEY_CA_FILE, KEY_TOKEN_FILE, KEY_OUTPUT, KEY_VAULT, KEYS_N };

/* Holds all loaded settings in one allocation, so that they can be wiped together. */
struct found {
    struct kluis_settings settings; /* must be the first member */
    const char *endpoints[ENDPOINTS_MAX];
    const char *said[KEYS_N]; /* the profile's values, pointing into `profile`; NULL = not set */
    char profile[KL_CLIENT_PROFILE_MAX + 1];
    char endpoints_text[ENDPOINTS_TEXT_MAX];
    char ca_file[PATH_LEN_MAX];
    char vault[KL_VAULT_NAME_MAX + 2]; /* One spare byte keeps a truncated name invalid. */
    char token[TOKEN_FILE_MAX + 1];    /* the bearer token or the client secret */
    char client_id[PATH_LEN_MAX];
    char certificate_file[PATH_LEN_MAX];
    char session[SESSION_MAX + 1];
    char file[PATH_MAX]; /* see kl_settings_file() */
    bool from_session;
    char warning[2 * PATH_LEN_MAX + 64];
};

struct source {
    kluis_env_fn env;
    void *ctx;
    char *err;
    size_t err_len;
};

/* Reads an environment variable, and treats an empty value as not set. */
static const char *process_env(void *ctx, const char *name)
{
    const char *value = getenv(name);

    (void)ctx;
    return value == NULL || value[0] == '\0' ? NULL : value;
}

static enum kl_status complain(const struct source *from, enum kl_status status, const char *format,
                               ...) __attribute__((format(printf, 3, 4)));
static enum kl_status complain(const struct source *from, enum kl_status status, const char *format,
                               ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(from->err, from->err_len, format, args);
    va_end(args);
    return status;
}

static char *trim(char *text)
{
    size_t n;

    text += strspn(text, " \t\r");
    n = strlen(text);
    while (n != 0 && strchr(" \t\r", text[n - 1]) != NULL) {
        text[--n] = '\0';
    }
    return text;
}

/* ---------------------------------------------------------------- files */

/* Copies a path, replacing a leading "~/" with the home directory. */
static enum kl_status expand(const struct source *from, const char *path, char out[PATH_LEN_MAX])
{
    const char *home = strncmp(path, "~/", 2) == 0 ? from->env(from->ctx, "HOME") : NULL;
    int n = snprintf(out, PATH_LEN_MAX, "%s%s", home == NULL ? "" : home,
                     home == NULL ? path : path + 1);

    if (n > 0 && n < PATH_LEN_MAX && out[n - 1] == '\r' && access(out, F_OK) != 0) {
        return complain(
            from, KL_IO,
            "cannot read %.*s: its name is followed by a carriage return; save the file "
            "that sets it with LF line ends",
            n - 1, out);
    }
    return n >= 0 && n < PATH_LEN_MAX ? KL_OK
                                      : complain(from, KL_IO, "cannot read %.100s: %s",
                                                 kl_text_shown_path(path), strerror(ENAMETOOLONG));
}

/* Reads up to `room` bytes; the path "-" means standard input. Avoids stdio, whose buffer would
 * keep a copy of a secret. */
static enum kl_status read_bytes(const struct source *from, const char *what, const char *path,
                                 uint8_t *out, size_t room, size_t *len)
{
    const int fd = strcmp(path, "-") == 0 ? fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 0)
                                          : open(path, O_RDONLY | O_CLOEXEC);
    const bool ok = fd >= 0 && kl_os_read_all(fd, out, room, len);
    const int error = errno;

    if (fd >= 0) {
        (void)close(fd);
    }
    return ok ? KL_OK
              : complain(from, KL_IO, "cannot read the %s %s: %s", what, kl_text_shown_path(path),
                         strerror(error));
}

/* Reads a text file as kl_text_decode() does, into max + 1 bytes. */
static enum kl_status read_file(const struct source *from, const char *what, const char *path,
                                char *out, size_t max)
{
    const size_t wide_max = 2 * max + 2; /* the same text in UTF-16, with its byte order mark */
    const size_t size = wide_max + 1 + kl_text_room(wide_max + 1);
    uint8_t *raw = kl_calloc(1, size);
    struct kl_bytes file = {raw, 0};
    enum kl_status st;
    char *text;
    bool valid;

    if (raw == NULL) {
        return complain(from, KL_NO_MEMORY, "%s", kl_status_info(KL_NO_MEMORY)->text);
    }
    text = (char *)raw + wide_max + 1;
    st = read_bytes(from, what, path, raw, wide_max + 1, &file.len);
    valid = kl_text_decode(file, text);
    if (st == KL_OK &&
        (file.len > (kl_text_is_wide(file) ? wide_max : max) || strlen(text) > max)) {
        st = complain(from, KL_TOO_LARGE, "%s: the %s may have at most %zu bytes", path, what, max);
    } else if (st == KL_OK && !valid &&
               kl_text_is_wide(file)) { /* Padding with NULs is harmless. */
        st = complain(from, KL_IO,
                      "the %s %s is not text, is UTF-16 without a byte order mark, or mixes UTF-8 "
                      "with UTF-16; save it as UTF-8",
                      what, path);
    } else if (st == KL_OK) {
        memcpy(out, text, strlen(text) + 1);
    }
    kl_wipe(raw, size);
    kl_free(raw);
    return st;
}

/* Refuses a variable that was set from a file with Windows line ends or a byte order mark. */
static enum kl_status check_variable(const struct source *from, const char *name, const char *value)
{
    const char *flaw =
        value == NULL                 ? NULL
        : strchr(value, '\r') != NULL ? "a carriage return"
        : strstr(value, KL_BYTE_ORDER_MARK) != NULL || kl_text_is_wide(kl_bytes_str(value))
            ? "a byte order mark"
            : NULL;

    return flaw == NULL ? KL_OK
                        : complain(from, KL_INVALID_ARGUMENT,
                                   "%s contains %s; save the file that it comes from as UTF-8 "
                                   "with LF line ends and without a byte order mark",
                                   name, flaw);
}

/* ---------------------------------------------------------------- profile */

/* Returns true if the value starts with a straight or typographic quote. */
static bool has_quote(const char *value)
{
    return value[0] == '"' || value[0] == '\'' || strncmp(value, "\xe2\x80\x98", 3) == 0 ||
           strncmp(value, "\xe2\x80\x9c", 3) == 0;
}

static enum kl_status profile_line(const struct source *from, const char *path, unsigned number,
                                   char *line, struct found *f)
{
    static const char marked[] = "#+ vault";
    const size_t n = sizeof marked - 1;
    char *eq;

    line = trim(line);
    if (strncmp(line, marked, n) == 0 && line[n + strspn(line + n, " \t")] == '=') {
        line += strlen("#+ ");
    }
    if (line[0] == '\0' || line[0] == '#') {
        return KL_OK;
    }
    eq = strchr(line, '=');
    if (eq == NULL) {
        return complain(from, KL_INVALID_ARGUMENT, "%s:%u: the line must have the form KEY = VALUE",
                        path, number);
    }
    *eq = '\0';
    line = trim(line);
    for (size_t i = 0; i < KEYS_N; i++) {
        if (strcmp(line, keys[i]) == 0) {
            const char *before = f->said[i];

            f->said[i] = kl_text_setting(eq + 1);
            if (before != NULL && strcmp(before, f->said[i]) != 0) {
                return complain(
                    from, KL_INVALID_ARGUMENT,
                    "%s:%u: an earlier line sets %s to another value; remove one of them%s", path,
                    number, keys[i], i == KEY_VAULT ? " (\"#+ vault\" is not a comment)" : "");
            }
            return has_quote(f->said[i]) ||
                           (i == KEY_ENDPOINT && strpbrk(f->said[i], "\"'") != NULL)
                       ? complain(from, KL_INVALID_ARGUMENT,
                                  "%s:%u: the value of %s has stray quotes; remove them", path,
                                  number, keys[i])
                       : KL_OK;
        }
    }
    return complain(from, KL_INVALID_ARGUMENT,
                    "%s:%u: unknown key \"%s\"; the valid keys are endpoint, ca_file, "
                    "token_file, output and vault",
                    path, number, strlen(line) > KEY_SHOWN_MAX ? "..." : line);
}

static enum kl_status read_profile(const struct source *from, struct found *f)
{
    const char *named = from->env(from->ctx, "KLUIS_PROFILE");
    char path[PATH_LEN_MAX];
    struct stat unused;
    char *text = f->profile;
    enum kl_status st = expand(from, named == NULL ? "~/.config/kluis/profile" : named, path);

    if (st != KL_OK || (named == NULL && stat(path, &unused) != 0)) {
        return st;
    }
    st = read_file(from, "profile", path, f->profile, KL_CLIENT_PROFILE_MAX);
    for (unsigned number = 1; st == KL_OK && text != NULL; number++) {
        char *line = strsep(&text, "\n");

        st = profile_line(from, path, number, line, f);
    }
    return st;
}

/* ---------------------------------------------------------------- settings */

static enum kl_status find_endpoints(const struct source *from, struct found *f)
{
    const char *text = from->env(from->ctx, "KLUIS_ENDPOINT");
    char *rest = f->endpoints_text;

    if (check_variable(from, "KLUIS_ENDPOINT", text) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    text = text == NULL ? f->said[KEY_ENDPOINT] : text;
    if (text == NULL) {
        return KL_OK;
    }
    if (strlen(text) >= sizeof f->endpoints_text) {
        return complain(from, KL_INVALID_ARGUMENT,
                        "endpoint: the list of endpoints may have at most %zu bytes",
                        sizeof f->endpoints_text - 1);
    }
    (void)snprintf(f->endpoints_text, sizeof f->endpoints_text, "%s", text);
    while (rest != NULL) {
        const char *one = strsep(&rest, ", ");

        if (one[0] != '\0' && f->settings.endpoints_n == ENDPOINTS_MAX) {
            return complain(from, KL_INVALID_ARGUMENT, "at most %d endpoints may be given",
                            ENDPOINTS_MAX);
        }
        if (one[0] != '\0') {
            f->endpoints[f->settings.endpoints_n++] = one;
        }
    }
    f->settings.endpoints = f->endpoints;
    return KL_OK;
}

static enum kl_status find_ca(const struct source *from, struct found *f)
{
    const char *path = from->env(from->ctx, "KLUIS_CA_FILE");
    enum kl_status st;

    path = path == NULL ? f->said[KEY_CA_FILE] : path;
    if (path == NULL) {
        return KL_OK;
    }
    st = expand(from, path, f->ca_file);
    f->settings.ca_file = f->ca_file;
    return st;
}

/* Finds the default vault. The name is not validated here, because most programs never use it. */
static void find_vault(const struct source *from, struct found *f)
{
    const char *name = from->env(from->ctx, "KLUIS_VAULT");

    name = name == NULL ? f->said[KEY_VAULT] : name;
    if (name != NULL && name[0] != '\0') {
        memcpy(f->vault, name, strnlen(name, sizeof f->vault - 1));
        f->settings.vault = f->vault;
    }
}

char *kl_settings_first_line(char *text)
{
    text += strspn(text, " \t\n");
    text[strcspn(text, "\n")] = '\0';
    return trim(text);
}

const char *kl_settings_file(const struct kluis_settings *settings, bool *session)
{
    const struct found *f = (const struct found *)settings;

    *session = f->from_session;
    return f->file;
}

/* Reads a token or client secret from the first line of a file, without surrounding blanks. */
static enum kl_status read_token(const struct source *from, const char *what, const char *named,
                                 struct found *f, const char **out)
{
    char path[PATH_LEN_MAX];
    struct stat info;
    char *token;
    enum kl_status st = expand(from, named, path);

    if (st == KL_OK && strcmp(path, "-") != 0 && stat(path, &info) == 0 && S_ISREG(info.st_mode) &&
        !kl_file_is_private(path)) {
        (void)snprintf(f->warning, sizeof f->warning,
                       "other users can read the %s %s; run chmod 600 %s", what, path, path);
        f->settings.warning = f->warning;
    }
    if (st == KL_OK) {
        st = read_file(from, what, path, f->token, TOKEN_FILE_MAX);
    }
    if (st != KL_OK) {
        return st;
    }
    if (strcmp(path, "-") != 0) {
        kl_file_lasting_name(path, f->file);
    }
    token = kl_settings_first_line(f->token);
    *out = token;
    if (has_quote(token)) {
        (void)snprintf(f->warning, sizeof f->warning,
                       "the %s %s starts with a quote, which is sent as part of the credential; "
                       "remove the quotes",
                       what, path);
        f->settings.warning = f->warning;
    }
    return token[0] != '\0' ? KL_OK : complain(from, KL_IO, "the %s %s is empty", what, path);
}

/* Copies a token or client secret that was given directly instead of in a file. */
static enum kl_status copy_token(const struct source *from, const char *what, const char *value,
                                 struct found *f, const char **out)
{
    if (strlen(value) >= sizeof f->token) {
        return complain(from, KL_INVALID_ARGUMENT, "%s: the value may have at most %d bytes", what,
                        KL_TOKEN_MAX);
    }
    if (check_variable(from, what, value) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    (void)snprintf(f->token, sizeof f->token, "%s", value);
    *out = f->token;
    return KL_OK;
}

/* Loads the credentials of a service: KLUIS_CLIENT_ID with its secret or certificate. */
static enum kl_status find_client(const struct source *from, const char *id, struct found *f)
{
    const char *secret = from->env(from->ctx, "KLUIS_CLIENT_SECRET");
    const char *secret_file = from->env(from->ctx, "KLUIS_CLIENT_SECRET_FILE");
    const char *certificate = from->env(from->ctx, "KLUIS_CLIENT_CERTIFICATE_FILE");

    if (strlen(id) >= sizeof f->client_id) {
        return complain(from, KL_INVALID_ARGUMENT,
                        "KLUIS_CLIENT_ID: the value may have at most %zu bytes",
                        sizeof f->client_id - 1);
    }
    if (check_variable(from, "KLUIS_CLIENT_ID", id) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    (void)snprintf(f->client_id, sizeof f->client_id, "%s", id);
    f->settings.client_id = f->client_id;
    if (secret != NULL) {
        return copy_token(from, "KLUIS_CLIENT_SECRET", secret, f, &f->settings.client_secret);
    }
    if (secret_file != NULL) {
        return read_token(from, "secret file", secret_file, f, &f->settings.client_secret);
    }
    if (certificate != NULL) {
        f->settings.client_certificate_file = f->certificate_file;
        return expand(from, certificate, f->certificate_file);
    }
    return complain(from, KL_INVALID_ARGUMENT,
                    "KLUIS_CLIENT_ID needs KLUIS_CLIENT_SECRET, KLUIS_CLIENT_SECRET_FILE or "
                    "KLUIS_CLIENT_CERTIFICATE_FILE");
}

/* ---------------------------------------------------------------- the session of kluis login */

/* Returns true if the list has the address in the n bytes at `one`. */
static bool is_in_list(const char *list, const char *one, size_t n)
{
    for (; *list != '\0'; list += strcspn(list, ", ")) {
        list += strspn(list, ", ");
        if (strcspn(list, ", ") == n && n != 0 && strncmp(list, one, n) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_for(const char *endpoints, const struct kluis_settings *s)
{
    for (size_t i = 0; i < s->endpoints_n; i++) {
        if (!is_in_list(endpoints, s->endpoints[i], strlen(s->endpoints[i]))) {
            return false;
        }
    }
    return s->endpoints_n != 0;
}

/* Returns the value of a session file's line if the line has this key, or NULL. */
static const char *session_value(char *line, const char *key)
{
    char *eq = strchr(line, '=');
    const size_t n = strlen(key);

    return eq != NULL && strncmp(line, key, n) == 0 &&
                   strspn(line + n, " ") + n == (size_t)(eq - line)
               ? trim(eq + 1)
               : NULL;
}

struct session {
    const char *endpoints, *token, *name, *expires;
};

static struct session parse_session(char *text)
{
    struct session s = {.endpoints = "", .expires = ""};

    while (text != NULL) {
        char *line = strsep(&text, "\n");
        const char *value;

        s.endpoints = (value = session_value(line, "endpoint")) != NULL ? value : s.endpoints;
        s.token = (value = session_value(line, "token")) != NULL ? value : s.token;
        s.name = (value = session_value(line, "name")) != NULL ? value : s.name;
        s.expires = (value = session_value(line, "expires")) != NULL ? value : s.expires;
    }
    return s;
}

const char *kl_settings_session_token(char *text, const char *endpoints)
{
    const struct session s = parse_session(text);

    while (*endpoints != '\0') {
        const size_t n = strcspn(endpoints, ",");

        if (!is_in_list(s.endpoints, endpoints, n)) {
            return NULL;
        }
        endpoints += n + (endpoints[n] == ',');
    }
    return s.token;
}

/* The session that `kluis login` saved. */
struct login {
    struct session saved;
    bool here;    /* It is for the configured endpoints. */
    bool current; /* It is for the configured endpoints and has not expired. */
    char path[PATH_LEN_MAX];
};

/* Reads the saved session. An unreadable file gives no token, and the next login replaces it. */
static enum kl_status read_login(const struct source *from, struct found *f, struct login *out)
{
    char unused[1];
    const struct source quiet = {from->env, from->ctx, unused, sizeof unused};
    const char *config = from->env(from->ctx, "XDG_CONFIG_HOME");
    char named[PATH_LEN_MAX];
    const int n = snprintf(named, sizeof named, "%s/kluis/session",
                           config == NULL || config[0] != '/' ? "~/.config" : config);
    uint64_t expires = 0;
    enum kl_status st;

    st = n < 0 || n >= PATH_LEN_MAX ? KL_IO : expand(&quiet, named, out->path);
    st = st == KL_OK ? read_file(&quiet, "session", out->path, f->session, SESSION_MAX) : st;
    if (st != KL_OK) {
        return st == KL_NO_MEMORY ? complain(from, st, "%s", kl_status_info(st)->text) : KL_OK;
    }
    out->saved = parse_session(f->session);
    out->here = out->saved.token != NULL && is_for(out->saved.endpoints, &f->settings);
    out->current = out->here &&
                   kl_datetime_parse(out->saved.expires, KL_DATETIME_STRICT, &expires) &&
                   expires > (uint64_t)kl_file_now_s();
    return KL_OK;
}

static void use_login(const struct login *login, struct found *f)
{
    if (login->saved.token != NULL) {
        f->settings.session = login->saved.name;
        f->settings.token = login->here ? login->saved.token : NULL;
        f->from_session = true;
        kl_file_lasting_name(login->path, f->file);
    }
}

/* ---------------------------------------------------------------- credentials */

/* Appends advice to the message of a failure. */
static void advise(const struct source *from, const char *before, const char *after)
{
    const size_t n = from->err_len == 0 ? 0 : strlen(from->err);

    if (n + 1 < from->err_len) {
        (void)snprintf(from->err + n, from->err_len - n, "; %s%s", before, after);
    }
}

/* Loads the token file of a cluster's env file, or the credentials that it yields to. It also yields
 * to unusable ones, because it usually has more permissions than the identity that the user chose. */
static enum kl_status find_fallback(const struct source *from, const char *path,
                                    const struct login *login, struct found *f)
{
    const char *client = from->env(from->ctx, "KLUIS_CLIENT_ID");
    struct stat unused;
    enum kl_status st;

    if (client != NULL) {
        f->settings.unused_login = login->current ? login->saved.name : NULL;
        return find_client(from, client, f);
    }
    if (login->saved.token != NULL) {
        use_login(login, f);
        return KL_OK;
    }
    if (from->env(from->ctx, "KLUIS_CLIENT_SECRET") != NULL ||
        from->env(from->ctx, "KLUIS_CLIENT_SECRET_FILE") != NULL ||
        from->env(from->ctx, "KLUIS_CLIENT_CERTIFICATE_FILE") != NULL) {
        return complain(from, KL_INVALID_ARGUMENT,
                        "a service's secret or certificate is set, but KLUIS_CLIENT_ID is empty; "
                        "set it, or unset all KLUIS_CLIENT_ variables to use the static token");
    }
    if (lstat(login->path, &unused) == 0) {
        return complain(from, KL_IO,
                        "cannot read the login in %s; run kluis login, or kluis logout to use the "
                        "static token",
                        login->path);
    }
    st = read_token(from, "token file", path, f, &f->settings.token);
    if (st != KL_OK) {
        advise(from, "to work without this file, log in with ", "kluis login");
    }
    return st;
}

/* Loads the token file that the user chose: `path`, or the profile's if that is NULL. */
static enum kl_status read_chosen_token(const struct source *from, const char *path,
                                        struct found *f)
{
    const enum kl_status st = read_token(
        from, "token file", path == NULL ? f->said[KEY_TOKEN_FILE] : path, f, &f->settings.token);

    if (st != KL_OK && f->settings.unused_login != NULL) {
        advise(from, "a token file takes precedence over your login; to use the login, ",
               path == NULL ? "run kluis configure --defaults token_file="
                            : "unset KLUIS_TOKEN_FILE and give no --token-file");
    }
    return st;
}

static enum kl_status find_token(const struct source *from, struct found *f)
{
    const char *token = from->env(from->ctx, "KLUIS_TOKEN");
    const char *path = from->env(from->ctx, "KLUIS_TOKEN_FILE");
    const char *fallback = from->env(from->ctx, "KLUIS_TOKEN_FALLBACK");
    const char *client = from->env(from->ctx, "KLUIS_CLIENT_ID");
    struct login login = {.here = false};

    if (read_login(from, f, &login) != KL_OK) {
        return KL_NO_MEMORY;
    }
    f->settings.profile_token_file = f->said[KEY_TOKEN_FILE];
    f->settings.token_file_is_fallback =
        token == NULL && path != NULL && fallback != NULL && strcmp(path, fallback) == 0;
    if (f->settings.token_file_is_fallback) {
        return find_fallback(from, path, &login, f);
    }
    if (token == NULL && path == NULL && client == NULL && f->said[KEY_TOKEN_FILE] == NULL) {
        use_login(&login, f);
        return KL_OK;
    }
    f->settings.unused_login = login.current ? login.saved.name : NULL;
    if (token != NULL) {
        return copy_token(from, "token", token, f, &f->settings.token);
    }
    if (path == NULL && client != NULL) {
        return find_client(from, client, f);
    }
    return read_chosen_token(from, path, f);
}

enum kluis_status kluis_settings_load(kluis_env_fn env, void *ctx, struct kluis_settings **out,
                                      char *err, size_t err_len)
{
    char unused[1];
    const struct source from = {env == NULL ? process_env : env, ctx, err == NULL ? unused : err,
                                err == NULL ? sizeof unused : err_len};
    struct found *f;
    enum kl_status st;

    (void)complain(&from, KL_OK, "%s", "");
    if (out == NULL) {
        return kl_public(complain(&from, KL_INVALID_ARGUMENT, "out must not be NULL"));
    }
    f = kl_calloc(1, sizeof *f);
    if (f == NULL) {
        return kl_public(complain(&from, KL_NO_MEMORY, "%s", kl_status_info(KL_NO_MEMORY)->text));
    }
    st = read_profile(&from, f);
    if (st == KL_OK) {
        st = find_endpoints(&from, f);
    }
    if (st == KL_OK) {
        st = find_ca(&from, f);
    }
    if (st == KL_OK) {
        st = find_token(&from, f);
    }
    find_vault(&from, f);
    f->settings.output = f->said[KEY_OUTPUT];
    if (st != KL_OK) {
        kluis_settings_free(&f->settings);
        return kl_public(st);
    }
    *out = &f->settings;
    return KLUIS_OK;
}

void kluis_settings_free(struct kluis_settings *settings)
{
    struct found *f = (struct found *)settings;

    if (f != NULL) {
        kl_wipe(f, sizeof *f);
        kl_free(f);
    }
}

/* ---------------------------------------------------------------- opening a client */

struct program {
    const struct kluis_options *options;
    char endpoints[ENDPOINTS_TEXT_MAX]; /* joined as in KLUIS_ENDPOINT; "" if invalid */
};

static void join_endpoints(struct program *p)
{
    size_t at = 0;

    p->endpoints[0] = '\0';
    for (size_t i = 0; i < p->options->endpoints_n && p->options->endpoints != NULL; i++) {
        const char *one = p->options->endpoints[i];

        if (one == NULL || i == ENDPOINTS_MAX || at + strlen(one) + 2 > sizeof p->endpoints) {
            p->endpoints[0] = '\0'; /* kluis_open() reports the invalid endpoints. */
            return;
        }
        at += (size_t)snprintf(p->endpoints + at, sizeof p->endpoints - at, "%s,", one);
    }
}

/* Looks up a setting, preferring the program's own options to the environment. */
static const char *program_first(void *ctx, const char *name)
{
    const struct program *p = ctx;
    const struct kluis_options *o = p->options;

    if (o->endpoints_n != 0 && strcmp(name, "KLUIS_ENDPOINT") == 0) {
        return p->endpoints;
    }
    if (o->ca_file != NULL && strcmp(name, "KLUIS_CA_FILE") == 0) {
        return o->ca_file;
    }
    if (o->token != NULL && strcmp(name, "KLUIS_TOKEN") == 0) {
        return o->token;
    }
    return process_env(NULL, name);
}

/* Opens the client. A service's login is deferred until the first call. */
static enum kluis_status open_found(const struct kluis_options *all,
                                    const struct kluis_settings *found, struct kluis_client **out,
                                    char *err, size_t err_len)
{
    struct kluis_client *client = NULL;
    enum kluis_status st = kluis_open(all, &client, err, err_len);

    if (st == KLUIS_OK && (found->client_id != NULL || found->token != NULL)) {
        st = kluis_use_settings(client, found);
        (void)snprintf(err, err_len, "%s", kluis_last_error());
    }
    if (st != KLUIS_OK) {
        kluis_close(client);
        return st;
    }
    if (found->warning != NULL) {
        (void)snprintf(err, err_len, "%s", found->warning);
    }
    *out = client;
    return KLUIS_OK;
}

enum kluis_status kluis_open_default(const struct kluis_options *options, struct kluis_client **out,
                                     char *err, size_t err_len)
{
    struct kluis_options all = {0};
    struct program program = {.options = &all};
    struct kluis_settings *found = NULL;
    char unused[1];
    enum kluis_status st;

    err_len = err == NULL ? sizeof unused : err_len;
    err = err == NULL ? unused : err;
    if (options != NULL) {
        all = *options;
    }
    join_endpoints(&program);
    st = out == NULL ? KLUIS_INVALID_ARGUMENT
                     : kluis_settings_load(program_first, &program, &found, err, err_len);
    if (st != KLUIS_OK) {
        return st;
    }
    if (all.endpoints_n == 0) {
        all.endpoints = found->endpoints;
        all.endpoints_n = found->endpoints_n;
    }
    all.ca_file = all.ca_file == NULL ? found->ca_file : all.ca_file;
    all.token = all.token == NULL ? found->token : all.token;
    if (all.endpoints_n == 0 || all.ca_file == NULL) {
        st = KLUIS_INVALID_ARGUMENT;
        (void)snprintf(err, err_len, "no %s is configured: set %s, or %s in the profile",
                       all.endpoints_n == 0 ? "endpoint" : "CA",
                       all.endpoints_n == 0 ? "KLUIS_ENDPOINT" : "KLUIS_CA_FILE",
                       all.endpoints_n == 0 ? "endpoint" : "ca_file");
    } else {
        st = open_found(&all, found, out, err, err_len);
    }
    kluis_settings_free(found);
    return st;
}
