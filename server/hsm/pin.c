/* Reads and validates the HSM's PIN file. */
#include "server/hsm/pin.h"

#include "common/alloc.h"
#include "common/fs/files.h"
#include "common/text.h"
#include "server/crypto/files.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/* Reduces the n bytes read to the bare PIN. Returns NULL, or a message if the file is invalid. */
static const char *take_line(struct kl_pin *pin, size_t n)
{
    const char *line;
    size_t len;

    if (kl_text_is_wide(kl_bytes_of(pin->text, n))) {
        return "the file " KL_TEXT_WIDE;
    }
    line = strlen(pin->text) == n ? kl_file_line(pin->text) : "";
    len = strlen(line);
    if (len == 0 || len > KL_PIN_MAX || strpbrk(line, "\r\n") != NULL) {
        return "the file must hold one line with the PIN, of 1 to 256 bytes, and nothing else";
    }
    memmove(pin->text, line, len);
    kl_wipe(pin->text + len, sizeof pin->text - len);
    return NULL;
}

static const char *read_open(int fd, struct kl_pin *out)
{
    struct stat s;
    ssize_t got;

    if (fstat(fd, &s) != 0 || !S_ISREG(s.st_mode)) {
        return "the path is not a regular file";
    }
    if ((s.st_mode & S_IXUSR) != 0 || !kl_fd_is_private(fd)) {
        return "the file's mode is too open: only its owner may read it (chmod 0600)";
    }
    do {
        got = read(fd, out->text, sizeof out->text - 1);
    } while (got < 0 && errno == EINTR);
    return got < 0 ? strerrordesc_np(errno) : take_line(out, (size_t)got);
}

enum kl_status kl_pin_read(const char *path, struct kl_pin *out, char *err, size_t err_len)
{
    const int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);
    const char *wrong = fd < 0 ? strerrordesc_np(errno) : NULL;
    const char *shown = fd < 0 && errno == ENOENT && strchr(path, '/') == NULL
                            ? "(not shown, because it may be the PIN itself)"
                            : path;

    kl_wipe(out, sizeof *out);
    if (fd >= 0) {
        wrong = read_open(fd, out);
        (void)close(fd);
    }
    if (wrong != NULL) {
        (void)snprintf(err, err_len, "pkcs11_pin_file %s: %s", shown, wrong);
    }
    return wrong == NULL ? KL_OK : KL_FORBIDDEN;
}
