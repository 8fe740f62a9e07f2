/*
 * Implements the seal, a 32-byte key that wraps other keys in the format described in keyring.h,
 * and the seal file. That file holds one line of 64 hex digits and has mode 0600 or 0400. A
 * byte-order mark and CR LF, as editors may add, are ignored.
 */
#include "server/crypto/keyring/seal.h"

#include "common/alloc.h"
#include "common/fs/files.h"
#include "common/names.h"
#include "common/os/os.h"
#include "common/text.h"
#include "server/crypto/files.h"
#include "server/crypto/memory.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <sys/stat.h>
#include <unistd.h>

/* FILE_LEN leaves room for a byte-order mark and a few empty lines. */
enum { HEX_LEN = 2 * KL_KEY_LEN, LINE_LEN = HEX_LEN + 1, FILE_LEN = HEX_LEN + 32 };

/* The whole struct is allocated in locked key memory. */
struct key_seal {
    struct kl_seal seal; /* Must be the first member, because pointers are cast. */
    EVP_CIPHER *cipher;
    uint8_t key[KL_KEY_LEN];
    uint8_t id[KL_SEAL_ID_LEN];
};

static enum kl_status key_wrap(struct kl_seal *seal, const struct kl_entropy *entropy,
                               const struct kl_ciphertext_id *id, const uint8_t *key,
                               struct kl_buf *wrapped)
{
    struct key_seal *f = (struct key_seal *)seal;

    return kl_ciphertext_seal(f->cipher, entropy, f->key, id, kl_bytes_of(key, KL_KEY_LEN),
                              wrapped);
}

static enum kl_status key_unwrap(struct kl_seal *seal, const struct kl_ciphertext_id *id,
                                 struct kl_bytes wrapped, uint8_t *key)
{
    struct key_seal *f = (struct key_seal *)seal;

    return kl_ciphertext_open(f->cipher, f->key, id, wrapped, key, KL_KEY_LEN);
}

static void key_free(struct kl_seal *seal)
{
    struct key_seal *f = (struct key_seal *)seal;

    EVP_CIPHER_free(f->cipher);
    kl_key_memory_free(f, sizeof *f);
}

enum kl_status kl_seal_new(const uint8_t key[KL_KEY_LEN], struct kl_seal **out)
{
    struct key_seal *f;
    void *p = NULL;
    enum kl_status st = kl_key_memory_new(sizeof *f, &p);

    if (st != KL_OK) {
        return st;
    }
    f = p;
    f->seal = (struct kl_seal){key_wrap, key_unwrap, key_free};
    memcpy(f->key, key, KL_KEY_LEN);
    f->cipher = kl_aead_fetch();
    st = f->cipher == NULL ? KL_CRYPTO
                           : kl_hkdf(kl_bytes_of(key, KL_KEY_LEN), kl_bytes_str("kluis"),
                                     kl_bytes_str("kluis seal id"), f->id, sizeof f->id);
    if (st != KL_OK) {
        key_free(&f->seal);
        return st;
    }
    *out = &f->seal;
    return KL_OK;
}

const uint8_t *kl_seal_key(const struct kl_seal *seal)
{
    return ((const struct key_seal *)seal)->key;
}

const uint8_t *kl_seal_id(const struct kl_seal *seal)
{
    return ((const struct key_seal *)seal)->id;
}

const char *kl_seal_provider_name(uint32_t provider)
{
    return provider == KL_SEAL_SHARES ? "shares" : provider == KL_SEAL_PKCS11 ? "pkcs11" : "file";
}

/* ---- the seal file ---- */

/* Decodes the key in a seal file's contents. Returns NULL, or a message if they are invalid. */
static const char *key_of(struct kl_bytes file, uint8_t out[KL_KEY_LEN])
{
    /* One extra byte detects an overlong file, and one holds the NUL. */
    char text[FILE_LEN + 2] = {0};
    const char *line;
    bool is;

    if (file.len != 0) {
        memcpy(text, file.ptr, file.len <= FILE_LEN ? file.len : FILE_LEN + 1);
    }
    line = strlen(text) == file.len ? kl_file_line(text) : "";
    is = strlen(line) == HEX_LEN && kl_hex_decode(line, out, KL_KEY_LEN) == KL_OK;
    kl_wipe(text, sizeof text);
    return is ? NULL
           : kl_text_is_wide(file)
               ? "the file must hold one line of 64 hex digits and nothing else, but "
                 "it " KL_TEXT_WIDE
               : "the file must hold one line of 64 hex digits and nothing else";
}

enum kl_status kl_seal_parse(struct kl_bytes text, struct kl_seal **out, const char **why)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st;

    *why = key_of(text, key);
    st = *why == NULL ? kl_seal_new(key, out) : KL_INVALID_ARGUMENT;
    kl_wipe(key, sizeof key);
    return st;
}

static enum kl_status check_mode(int fd, const char *path, char *err, size_t err_len)
{
    struct stat s;

    if (fstat(fd, &s) != 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    if (!S_ISREG(s.st_mode)) {
        (void)snprintf(err, err_len, "%s: the path is not a regular file", path);
        return KL_INVALID_ARGUMENT;
    }
    if ((s.st_mode & S_IXUSR) != 0 || !kl_fd_is_private(fd)) {
        (void)snprintf(err, err_len,
                       "%s: mode %04o is too open: only the file's owner may read it (chmod 0600)",
                       path, (unsigned)(s.st_mode & 07777));
        return KL_FORBIDDEN;
    }
    return KL_OK;
}

enum kl_status kl_key_file_read(const char *path, uint8_t out[KL_KEY_LEN], char *err,
                                size_t err_len)
{
    char text[FILE_LEN + 1]; /* One extra byte detects an overlong file. */
    const char *why;
    enum kl_status st;
    size_t len = 0;
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY);

    if (fd < 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    st = check_mode(fd, path, err, err_len);
    if (st != KL_OK) {
        goto out;
    }
    st = kl_os_read_all(fd, text, FILE_LEN + 1, &len) ? KL_OK : KL_IO;
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        goto out;
    }
    why = key_of(kl_bytes_of(text, len), out);
    if (why != NULL) {
        (void)snprintf(err, err_len, "%s: %s", path, why);
        st = KL_INVALID_ARGUMENT;
    }
out:
    kl_wipe(text, sizeof text);
    (void)close(fd);
    return st;
}

enum kl_status kl_seal_file_open(const char *path, struct kl_seal **out, char *err, size_t err_len)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st = kl_key_file_read(path, key, err, err_len);

    if (st == KL_OK) {
        st = kl_seal_new(key, out);
        if (st != KL_OK) {
            (void)snprintf(err, err_len, "%s: %s", path, kl_status_info(st)->text);
        }
    }
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_seal_file_create(const char *path, const struct kl_entropy *entropy, char *err,
                                   size_t err_len)
{
    uint8_t key[KL_KEY_LEN];
    char line[LINE_LEN + 1];
    enum kl_status st = entropy->fill(entropy->ctx, key, sizeof key);

    if (st != KL_OK) {
        (void)snprintf(err, err_len,
                       "%s: cannot generate a key because the random number generator failed",
                       path);
        goto out;
    }
    kl_hex_encode(key, sizeof key, line);
    line[HEX_LEN] = '\n';
    st = kl_file_write(path, kl_bytes_of(line, LINE_LEN), 0600, false, err, err_len);
out:
    kl_wipe(key, sizeof key);
    kl_wipe(line, sizeof line);
    return st;
}

void kl_seal_free(struct kl_seal *seal)
{
    if (seal != NULL) {
        seal->free(seal);
    }
}
