/* Splits a seal into Shamir shares, combines them, and reads and writes them as text. */
#include "server/crypto/keyring/shares.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/text.h"
#include "server/crypto/files.h"
#include "server/crypto/memory.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <stdio.h>
#include <sys/stat.h>
#include <termios.h>
#include <unistd.h>

enum { CHECK_LEN = 4, FIELDS = 7, PATH_LEN = 1200, LINE_MAX_LEN = 4 * KL_SHARE_TEXT_MAX };

static const char head[] = "kluis-share";

/* ---- arithmetic in GF(2^8) ---- */

static uint8_t times(uint8_t a, uint8_t b)
{
    unsigned product = 0;
    unsigned shifted = a;

    for (unsigned bit = 0; bit < 8; bit++) {
        product ^= shifted & (0u - ((unsigned)b >> bit & 1u));
        shifted = shifted << 1 ^ (0x11du & (0u - (shifted >> 7 & 1u)));
    }
    return (uint8_t)product;
}

static uint8_t inverse(uint8_t a) /* The inverse in GF(2^8) is a^254. */
{
    uint8_t power = 1;

    for (unsigned i = 0; i < 7; i++) {
        a = times(a, a);
        power = times(power, a);
    }
    return power;
}

/* Evaluates at x the polynomial through n shares with distinct numbers, by Lagrange
 * interpolation. */
static void value_at(const struct kl_share *shares, size_t n, uint8_t x, uint8_t out[KL_KEY_LEN])
{
    kl_wipe(out, KL_KEY_LEN);
    for (size_t i = 0; i < n; i++) {
        uint8_t weight = 1;

        for (size_t k = 0; k < n; k++) {
            if (k != i) {
                weight = times(weight, times(x ^ shares[k].number,
                                             inverse(shares[i].number ^ shares[k].number)));
            }
        }
        for (size_t b = 0; b < KL_KEY_LEN; b++) {
            out[b] ^= times(shares[i].value[b], weight);
        }
    }
}

static enum kl_status seal_of(const struct kl_share *shares, size_t n, struct kl_seal **out)
{
    uint8_t key[KL_KEY_LEN];
    enum kl_status st;

    value_at(shares, n, 0, key);
    st = kl_seal_new(key, out);
    kl_wipe(key, sizeof key);
    return st;
}

/* `threshold` random points define a random polynomial, whose value at 0 is the seal's key. The
 * remaining shares are further points on it. */
enum kl_status kl_shares_draw(const struct kl_entropy *entropy, unsigned threshold, unsigned count,
                              struct kl_share *out)
{
    struct kl_seal *seal = NULL;
    enum kl_status st = KL_OK;

    if (threshold < 2 || threshold > count || count > KL_SHARES_MAX) {
        return KL_INVALID_ARGUMENT;
    }
    for (unsigned i = 0; st == KL_OK && i < count; i++) {
        out[i] = (struct kl_share){
            .threshold = (uint8_t)threshold, .count = (uint8_t)count, .number = (uint8_t)(i + 1)};
        if (i < threshold) {
            st = entropy->fill(entropy->ctx, out[i].value, KL_KEY_LEN);
        } else {
            value_at(out, threshold, out[i].number, out[i].value);
        }
    }
    st = st == KL_OK ? seal_of(out, threshold, &seal) : st;
    for (unsigned i = 0; st == KL_OK && i < count; i++) {
        memcpy(out[i].set, kl_seal_id(seal), KL_SEAL_ID_LEN);
    }
    kl_seal_free(seal);
    return st;
}

static const char *misfit(const struct kl_share *shares, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (CRYPTO_memcmp(shares[i].set, shares[0].set, KL_SEAL_ID_LEN) != 0 ||
            shares[i].threshold != shares[0].threshold || shares[i].count != shares[0].count) {
            return "the shares belong to different sets";
        }
        for (size_t k = 0; k < i; k++) {
            if (shares[k].number == shares[i].number) {
                return "the same share was given twice";
            }
        }
    }
    return n == 0 || n < shares[0].threshold ? "too few shares were given" : NULL;
}

enum kl_status kl_shares_combine(const struct kl_share *shares, size_t n, struct kl_seal **out,
                                 const char **why)
{
    struct kl_seal *seal = NULL;
    uint8_t value[KL_KEY_LEN];
    int differs;
    enum kl_status st;

    *why = misfit(shares, n);
    if (*why != NULL) {
        return KL_INVALID_ARGUMENT;
    }
    st = seal_of(shares, shares[0].threshold, &seal);
    if (st != KL_OK) {
        *why = kl_status_info(st)->text;
        return st;
    }
    differs = CRYPTO_memcmp(kl_seal_id(seal), shares[0].set, KL_SEAL_ID_LEN);
    for (size_t i = shares[0].threshold; i < n; i++) {
        value_at(shares, shares[0].threshold, shares[i].number, value);
        differs |= CRYPTO_memcmp(value, shares[i].value, sizeof value);
    }
    kl_wipe(value, sizeof value);
    if (differs != 0) {
        kl_seal_free(seal);
        *why = "one of the shares has been altered";
        return KL_INVALID_ARGUMENT;
    }
    *out = seal;
    return KL_OK;
}

/* ---- as text ---- */

static enum kl_status sha256(const void *p, size_t n, uint8_t out[KL_SHARE_DIGEST_LEN])
{
    return EVP_Digest(p, n, out, NULL, EVP_sha256(), NULL) == 1 ? KL_OK : KL_CRYPTO;
}

enum kl_status kl_share_text(const struct kl_share *share, char out[KL_SHARE_TEXT_MAX])
{
    char set[2 * KL_SEAL_ID_LEN + 1];
    uint8_t sum[KL_SHARE_DIGEST_LEN] = {0};
    enum kl_status st;
    size_t n;

    kl_hex_encode(share->set, KL_SEAL_ID_LEN, set);
    n = (size_t)snprintf(out, KL_SHARE_TEXT_MAX, "%s.%s.%u.%u.%u.", head, set,
                         (unsigned)share->threshold, (unsigned)share->count,
                         (unsigned)share->number);
    kl_hex_encode(share->value, KL_KEY_LEN, out + n);
    n += (size_t)2 * KL_KEY_LEN;
    st = sha256(out, n, sum);
    out[n] = '.';
    kl_hex_encode(sum, CHECK_LEN, out + n + 1);
    return st;
}

enum kl_status kl_share_digest(const struct kl_share *share, uint8_t out[KL_SHARE_DIGEST_LEN])
{
    char text[KL_SHARE_TEXT_MAX];
    enum kl_status st = kl_share_text(share, text);

    st = st == KL_OK ? sha256(text, strlen(text), out) : st;
    kl_wipe(text, sizeof text);
    return st;
}

/* Copies a share to `line` in lower case, without whitespace or byte-order mark, and splits it at
 * the dots. Returns false if it is too long or has the wrong number of fields. */
static bool split(struct kl_bytes text, char line[KL_SHARE_TEXT_MAX], const char *fields[FIELDS])
{
    size_t at = text.len >= 3 && CRYPTO_memcmp(text.ptr, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
    size_t found = 1;
    size_t n = 0;

    fields[0] = line;
    for (; at < text.len; at++) {
        const uint8_t c = text.ptr[at];

        if (c == ' ' || c == '\t' || c == '\r' || c == '\n') {
            continue;
        }
        if (c == 0 || n + 1 == KL_SHARE_TEXT_MAX || (c == '.' && found == FIELDS)) {
            return false;
        }
        line[n++] = (char)(c == '.' ? 0 : c >= 'A' && c <= 'Z' ? c + ('a' - 'A') : c);
        if (c == '.') {
            fields[found++] = line + n;
        }
    }
    return found == FIELDS;
}

static bool hex_field(const char *text, uint8_t *out, size_t n)
{
    return strlen(text) == 2 * n && kl_hex_decode(text, out, n) == KL_OK;
}

static bool number_field(const char *text, uint64_t min, uint64_t max, uint8_t *out)
{
    uint64_t n = 0;
    const bool is = kl_number_parse(text, min, max, &n) == KL_OK;

    *out = (uint8_t)n;
    return is;
}

enum kl_status kl_share_parse(struct kl_bytes text, struct kl_share *out, const char **why)
{
    char line[KL_SHARE_TEXT_MAX] = {0};
    char again[KL_SHARE_TEXT_MAX];
    const char *f[FIELDS];
    struct kl_share share;
    const bool whole = split(text, line, f);
    enum kl_status st = KL_INVALID_ARGUMENT;

    if (kl_text_is_wide(text)) {
        *why = "the share " KL_TEXT_WIDE;
    } else if (strcmp(line, head) != 0) {
        *why = "the text is not a share: a share starts with kluis-share";
    } else if (!whole || !hex_field(f[1], share.set, KL_SEAL_ID_LEN) ||
               !number_field(f[3], 2, KL_SHARES_MAX, &share.count) ||
               !number_field(f[2], 2, share.count, &share.threshold) ||
               !number_field(f[4], 1, share.count, &share.number) ||
               !hex_field(f[5], share.value, KL_KEY_LEN) || kl_share_text(&share, again) != KL_OK ||
               strcmp(strrchr(again, '.') + 1, f[6]) != 0) {
        *why = "the share does not match its check digits: it is mistyped, truncated, or several "
               "shares joined together";
    } else {
        *out = share;
        st = KL_OK;
    }
    kl_wipe(line, sizeof line);
    kl_wipe(again, sizeof again);
    kl_wipe(&share, sizeof share);
    return st;
}

/* ---- files and terminals ---- */

static bool path_of(const char *dir, unsigned number, char out[PATH_LEN])
{
    return snprintf(out, PATH_LEN, "%s/share-%u", dir, number) < PATH_LEN;
}

static enum kl_status write_one(const char *dir, const struct kl_share *share, char *err,
                                size_t err_len)
{
    char text[KL_SHARE_TEXT_MAX];
    char path[PATH_LEN];
    enum kl_status st = path_of(dir, share->number, path) ? kl_share_text(share, text) : KL_IO;

    if (st == KL_OK) {
        const size_t n = strlen(text);

        text[n] = '\n';
        st = kl_file_write(path, kl_bytes_of(text, n + 1), 0600, false, err, err_len);
    } else {
        (void)snprintf(err, err_len, "%s: cannot write the shares to this directory", dir);
    }
    kl_wipe(text, sizeof text);
    return st;
}

enum kl_status kl_shares_write(const char *dir, const struct kl_entropy *entropy,
                               unsigned threshold, unsigned count, char *err, size_t err_len)
{
    const size_t size = KL_SHARES_MAX * sizeof(struct kl_share);
    char path[PATH_LEN];
    unsigned written = 0;
    void *shares = NULL;
    enum kl_status st = kl_key_memory_new(size, &shares);

    st = st == KL_OK ? kl_shares_draw(entropy, threshold, count, shares) : st;
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "cannot generate the shares: %s", kl_status_info(st)->text);
    } else if (mkdir(dir, 0700) != 0 && errno != EEXIST) {
        (void)snprintf(err, err_len, "%s: %s", dir, strerrordesc_np(errno));
        st = KL_IO;
    }
    while (st == KL_OK && written < count) {
        st = write_one(dir, (const struct kl_share *)shares + written, err, err_len);
        written += st == KL_OK;
    }
    for (; st != KL_OK && written != 0 && path_of(dir, written, path); written--) {
        (void)unlink(path);
    }
    kl_key_memory_free(shares, size);
    return st;
}

struct reading { /* Allocated in locked key memory. */
    struct kl_share shares[KL_SHARES_MAX];
    uint8_t line[LINE_MAX_LEN];
};

/* Reads the next non-blank line and returns its length, or 0 at end of input. Reads byte by byte,
 * so that no stdio buffer keeps a share. */
static size_t next_line(int fd, uint8_t line[LINE_MAX_LEN])
{
    size_t n = 0;

    while (n < LINE_MAX_LEN && read(fd, line + n, 1) == 1 && (line[n] != '\n' || n == 0)) {
        n += n != 0 || line[n] > ' ';
    }
    return n;
}

static void prompt(int terminal, const char *text)
{
    if (write(terminal, text, strlen(text)) < 0) {
        return; /* The terminal is open for reading only, so skip the prompt. */
    }
}

/* Reads shares until the threshold is reached, ignoring duplicates. At a terminal, a mistyped share
 * is asked for again and the earlier shares are kept. */
static enum kl_status read_enough(int fd, bool terminal, struct reading *r, struct kl_seal **out,
                                  char *err, size_t err_len)
{
    const char *why = NULL;
    enum kl_status st = KL_OK;
    size_t n = 0;

    for (size_t line = 1; n == 0 || n < r->shares[0].threshold; line++) {
        bool again = false;
        size_t len;

        if (terminal) {
            prompt(fd, n == 0 ? "A share: " : "Another share: ");
        }
        len = next_line(fd, r->line);
        if (len == 0) {
            break;
        }
        if (kl_share_parse(kl_bytes_of(r->line, len), &r->shares[n], &why) == KL_OK) {
            for (size_t i = 0; i < n; i++) {
                again =
                    again || CRYPTO_memcmp(&r->shares[i], &r->shares[n], sizeof r->shares[n]) == 0;
            }
            n += !again;
        } else if (terminal) {
            prompt(fd, why);
            prompt(fd, "\n");
        } else {
            (void)snprintf(err, err_len, "share %zu in the input is invalid: %s", line, why);
            return KL_INVALID_ARGUMENT;
        }
    }
    if (n == 0) {
        (void)snprintf(err, err_len, "no shares on standard input; give one share per line");
        return KL_INVALID_ARGUMENT;
    }
    st = kl_shares_combine(r->shares, n, out, &why);
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s (%zu given; %u from the same set are needed)", why, n,
                       (unsigned)r->shares[0].threshold);
    }
    return st;
}

enum kl_status kl_shares_read(int fd, struct kl_seal **out, char *err, size_t err_len)
{
    struct termios before;
    const bool terminal = tcgetattr(fd, &before) == 0;
    void *r = NULL;
    enum kl_status st = kl_key_memory_new(sizeof(struct reading), &r);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "out of memory while reading the shares");
        return st;
    }
    if (terminal) {
        struct termios hidden = before;

        hidden.c_lflag = (hidden.c_lflag & ~(tcflag_t)ECHO) | ECHONL;
        (void)tcsetattr(fd, TCSANOW, &hidden);
    }
    st = read_enough(fd, terminal, r, out, err, err_len);
    if (terminal) {
        /* TCSAFLUSH discards extra pasted input, so that no share reaches the shell. */
        (void)tcsetattr(fd, TCSAFLUSH, &before);
    }
    kl_key_memory_free(r, sizeof(struct reading));
    return st;
}
