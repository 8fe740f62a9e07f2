/*
 * Reads and writes the user's files. Reads are byte-exact, and a written file appears completely or
 * not at all.
 */
#include "common/fs/files.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"
#include "common/buf.h"
#include "common/os/os.h"
#include "common/os/replace.h"
#include "common/text.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

enum { READ_STEP = 65536 };

static int read_up_to(struct kl_cli *cli, FILE *in, const char *path, size_t max,
                      struct kl_buf *out)
{
    for (;;) {
        size_t want = max + 1 - out->len;
        uint8_t *at = NULL;
        size_t n;

        want = want > READ_STEP ? READ_STEP : want;
        if (kl_buf_grow(out, want, &at) != KL_OK) {
            (void)kl_cli_must(NULL);
        }
        n = fread(at, 1, want, in);
        out->len -= want - n;
        if (ferror(in)) {
            return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot read %s: %s", path,
                                   strerror(errno));
        }
        if (n == 0 || out->len > max) {
            return KL_CLI_OK;
        }
    }
}

int kl_cli_read_start(struct kl_cli *cli, const char *path, size_t max, const char *what,
                      uint8_t **out, size_t *out_len)
{
    bool std = strcmp(path, "-") == 0;
    FILE *in = std ? cli->world->in : fopen(path, "re");
    struct kl_buf bytes = KL_BUF(max + 1);
    int code;

    if (in == NULL) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot read the %s from %s: %s", what,
                               kl_text_shown_path(path), strerror(errno));
    }
    if (!std) {
        /* Disables buffering, so that no copy of a secret remains in a stdio buffer. */
        (void)setvbuf(in, NULL, _IONBF, 0);
    }
    code = read_up_to(cli, in, std ? "standard input" : path, max, &bytes);
    if (code == KL_CLI_OK) {
        *out = (uint8_t *)kl_cli_copy_text(cli, bytes.len == 0 ? "" : (const char *)bytes.ptr,
                                           bytes.len);
        *out_len = bytes.len;
    }
    kl_buf_wipe(&bytes);
    if (!std) {
        (void)fclose(in);
    }
    return code;
}

int kl_cli_read(struct kl_cli *cli, const char *path, size_t max, const char *what, uint8_t **out,
                size_t *out_len)
{
    uint8_t *bytes = NULL;
    size_t n = 0;
    const int code = kl_cli_read_start(cli, path, max, what, &bytes, &n);

    if (code != KL_CLI_OK) {
        return code;
    }
    if (n > max) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "TOO_LARGE: %s: the %s may have at most %zu bytes",
                               strcmp(path, "-") == 0 ? "standard input" : path, what, max);
    }
    *out = bytes;
    *out_len = n;
    return KL_CLI_OK;
}

int kl_cli_follow(struct kl_cli *cli, const char *path, const char **out)
{
    char end[PATH_MAX];
    const enum kl_link result = kl_link_follow(path, end);

    if (result != KL_LINK_OK) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write %s: %s", end,
                               kl_link_problem(result));
    }
    *out = kl_cli_strdup(cli, end);
    return KL_CLI_OK;
}

int kl_cli_may_write(struct kl_cli *cli, const char *path, bool force)
{
    struct stat st;
    int code;

    if (strcmp(path, "-") == 0 || lstat(path, &st) != 0) {
        return KL_CLI_OK;
    }
    if (!force) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s already exists; use --force to replace it",
                               path);
    }
    code = kl_cli_follow(cli, path, &path);
    if (code == KL_CLI_OK && lstat(path, &st) == 0 && !S_ISREG(st.st_mode)) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot replace %s: it is not a regular file",
                               path);
    }
    return code;
}

int kl_cli_set_access(struct kl_cli *cli, int fd, const char *path, struct kl_cli_access access)
{
    if ((access.user != UINT32_MAX || access.group != UINT32_MAX) &&
        fchown(fd, access.user, access.group) != 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                               "cannot set the owner of %s: %s. Only root can give a file to "
                               "another user, or to a group that the caller is not in",
                               path, strerror(errno));
    }
    /* The file was created with 0600. Some file systems have no modes and refuse to set one. */
    if (access.mode != 0600 && fchmod(fd, access.mode) != 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot set the mode of %s: %s", path,
                               strerror(errno));
    }
    return KL_CLI_OK;
}

bool kl_cli_rename_new(const char *from, const char *to)
{
    if (!kl_os_rename_new(from, to)) {
        return false;
    }
    (void)kl_os_sync_parent(to);
    return true;
}

int kl_cli_rename(struct kl_cli *cli, const char *from, const char *to)
{
    if (rename(from, to) != 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot rename the finished file to %s: %s",
                               to, strerror(errno));
    }
    (void)kl_os_sync_parent(to);
    return KL_CLI_OK;
}

static int write_failed(struct kl_cli *cli, const char *path)
{
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write %s: %s", path, strerror(errno));
}

static int write_file(struct kl_cli *cli, const char *path, const void *p, size_t n, bool force,
                      struct kl_cli_access access)
{
    int code = force ? kl_cli_follow(cli, path, &path) : KL_CLI_OK;
    char *temporary;
    int fd;

    if (code != KL_CLI_OK) {
        return code;
    }
    temporary = kl_cli_format(cli, "%s.XXXXXX", path);
    fd = mkostemp(temporary, O_CLOEXEC); /* mkostemp() creates the file with mode 0600. */
    if (fd < 0) {
        return write_failed(cli, path);
    }
    code = kl_cli_set_access(cli, fd, path, access);
    if (code != KL_CLI_OK) {
        (void)close(fd);
        (void)unlink(temporary);
        return code;
    }
    if (!kl_os_complete_file(fd, kl_bytes_of(p, n), temporary, path, force)) {
        return write_failed(cli, path);
    }
    (void)kl_os_sync_parent(path);
    return KL_CLI_OK;
}

int kl_cli_write(struct kl_cli *cli, const char *path, const void *p, size_t n, bool force)
{
    FILE *out = cli->world->out;

    if (strcmp(path, "-") != 0) {
        sigset_t ending, before;
        int code;

        /* Defers Ctrl-C and similar signals, which would leave the temporary file behind. */
        kl_cli_ending_signals(&ending);
        (void)sigprocmask(SIG_BLOCK, &ending, &before);
        code = write_file(cli, path, p, n, force, kl_cli_file_access(cli));
        (void)sigprocmask(SIG_SETMASK, &before, NULL);
        return code;
    }
    if ((n != 0 && fwrite(p, 1, n, out) != n) || fflush(out) != 0) {
        return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "cannot write to standard output: %s",
                               strerror(errno));
    }
    return KL_CLI_OK;
}

int kl_cli_write_like(struct kl_cli *cli, const char *path, struct kl_bytes text,
                      const struct stat *like)
{
    return like == NULL ? kl_cli_write(cli, path, text.ptr, text.len, true)
                        : write_file(cli, path, text.ptr, text.len, true,
                                     (struct kl_cli_access){like->st_mode & 0777, like->st_uid,
                                                            like->st_gid});
}

int kl_cli_write_encoded(struct kl_cli *cli, const char *path, const char *label,
                         struct kl_bytes der, bool force)
{
    enum { LINE = 64 };
    const char *encoding = cli->args.text[KL_OPT_FORMAT];
    const char *text = kl_cli_base64(cli, der.ptr, der.len);
    const size_t n = strlen(text);
    const size_t max = n + n / LINE + 2 * strlen(label) + 64;
    char *pem = kl_cli_alloc(cli, max);
    size_t at;

    if (encoding != NULL && strcasecmp(encoding, "DER") == 0) {
        return kl_cli_write(cli, path, der.ptr, der.len, force);
    }
    at = (size_t)snprintf(pem, max, "-----BEGIN %s-----\n", label);
    for (size_t i = 0; i < n; i += LINE) {
        at += (size_t)snprintf(pem + at, max - at, "%.*s\n", LINE, text + i);
    }
    at += (size_t)snprintf(pem + at, max - at, "-----END %s-----\n", label);
    return kl_cli_write(cli, path, pem, at, force);
}

/* Converts a password file to UTF-8. Unlike kl_cli_text_of(), this keeps a final Ctrl-Z and accepts
 * padding with NULs, so that a file gives the same password as in earlier releases. */
static bool password_text(struct kl_cli *cli, struct kl_bytes file, struct kl_bytes *out)
{
    return kl_cli_plain_text(cli, file, out) && !kl_text_is_wide(*out);
}

int kl_cli_password(struct kl_cli *cli, const char **out)
{
    enum { PASSWORD_MAX = 1024 };
    const char *path = cli->args.text[KL_OPT_PASSWORD_FILE];
    const struct kl_cli_use *as_text = kl_cli_use_of(cli->command, KL_OPT_PASSWORD);
    struct kl_bytes text;
    uint8_t *bytes = NULL;
    size_t n = 0;
    int code;

    *out = cli->args.text[KL_OPT_PASSWORD];
    *out = *out == NULL ? cli->args.text[KL_OPT_SECRET] : *out;
    if (path == NULL) {
        return KL_CLI_OK;
    }
    if (*out != NULL) {
        return kl_cli_complain(cli, KL_CLI_USAGE,
                               "give either --password or --password-file, not both");
    }
    if (strcmp(path, "-") == 0 &&
        ((cli->args.given[KL_OPT_FILE] && strcmp(cli->args.text[KL_OPT_FILE], "-") == 0) ||
         (cli->args.given[KL_OPT_PEM_FILE] && strcmp(cli->args.text[KL_OPT_PEM_FILE], "-") == 0))) {
        return kl_cli_complain(
            cli, KL_CLI_USAGE,
            "standard input can supply either the file or the password, not both");
    }
    code = kl_cli_read(cli, path, PASSWORD_MAX, "password", &bytes, &n);
    if (code != KL_CLI_OK) {
        return code;
    }
    if (!password_text(cli, kl_bytes_of(bytes, n), &text)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "the password file %s is not valid text; save it as UTF-8", path);
    }
    for (n = 0; n < text.len && text.ptr[n] != '\r' && text.ptr[n] != '\n';) {
        n++;
    }
    *out = kl_cli_copy_text(cli, (const char *)text.ptr, n);
    if ((*out)[0] == '\0' && (as_text == NULL || as_text->if_empty != KL_EMPTY_ALLOWED)) {
        return kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                               "the first line of %s is empty; it must hold the password",
                               strcmp(path, "-") == 0 ? "standard input" : path);
    }
    return KL_CLI_OK;
}
