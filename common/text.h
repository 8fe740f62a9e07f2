/* Decodes text files as editors and Windows tools save them, and quotes text for a shell. */
#ifndef KL_TEXT_H
#define KL_TEXT_H

#include "common/buf.h"

#include <openssl/types.h>

#define KL_BYTE_ORDER_MARK "\xef\xbb\xbf" /* in UTF-8 */
/* The end of a message about a file for which kl_text_is_wide() is true. */
#define KL_TEXT_WIDE "is saved as UTF-16 or has NUL bytes; save it as UTF-8"

/* The end of a message about the `stray_line` of struct kl_pem. */
#define KL_PEM_STRAY                                                                               \
    "has a damaged PEM block, or base64 outside a block; copy the block again with its BEGIN and " \
    "END lines, or remove it"

enum { KL_UTF16_MARK_LEN = 2 };

/* A byte order mark. */
struct kl_text_mark {
    const char *encoding; /* "utf-8", "utf-16le" or "utf-16be" */
    size_t len;
};
/* Returns the mark at the start of a file. A file without one has the length 0 and is UTF-8. */
struct kl_text_mark kl_text_mark(struct kl_bytes file);

/* Returns true if the file cannot be read as UTF-8 text, because it has a mark of UTF-16, or NUL
 * bytes other than padding at its end. */
bool kl_text_is_wide(struct kl_bytes file);

/* Converts text between two encodings of iconv(). *len is the room in `out`, and becomes the length
 * of the result. Returns false if the text is invalid; `out` then holds the text before the fault. */
bool kl_text_convert(const char *from, const char *to, struct kl_bytes text, char *out,
                     size_t *len);

/* Returns the room that the next two functions need for a file of n bytes. */
static inline size_t kl_text_room(size_t n)
{
    return n + n / 2 + 1;
}

/* Copies a file to `out` without its byte order mark, converts it to UTF-8 if that is a mark of
 * UTF-16, and changes nothing else. Returns false for invalid UTF-16; other bytes are not checked.
 * `out` must not overlap the file, and the caller wipes all of its room if the text is secret. */
bool kl_text_exact(struct kl_bytes file, char *out, size_t *len);
/* Works like kl_text_exact(), but gives a string with LF line ends. Also returns false if the text
 * has a NUL, as UTF-16 without a mark has; `out` then holds the text before the fault. */
bool kl_text_decode(struct kl_bytes file, char *out);

/* Shortens a string by the pair of single or double quotes around it, if there is one. Returns its
 * new start. */
char *kl_text_unquote(char *text);
/* Shortens the text after the = of a profile's line to its value, and returns the start of that.
 * Blanks and quotes around the value are dropped. Outside quotes, a # after a blank is a comment. */
char *kl_text_setting(char *text);
/* Returns the name of a file that cannot be opened, for a message. If the name looks like a key or a
 * token that was given in place of its file, returns a remark instead. */
const char *kl_text_shown_path(const char *path);
/* Appends the text as one word for a POSIX shell, in single quotes if it needs them. */
KL_MUST_USE enum kl_status kl_text_put_shell_word(struct kl_buf *out, const char *text);

/* Reduces a PEM text to plain lines, in place, and returns their length. Each part of the text may
 * have a byte order mark, be in UTF-16, and have any line ends, because such files are often joined
 * together. */
size_t kl_pem_reduce(uint8_t *text, size_t len);
/* Returns a memory BIO with those lines, or NULL if memory runs out. BIO_free() wipes the copy. */
BIO *kl_pem_from_text(struct kl_bytes text);
/* Does the same for the result of kl_os_open_bio(), which it frees. The file may have up to 64 MiB.
 * Returns NULL with errno set, also if `file` is NULL. */
BIO *kl_pem_take(BIO *file);

/* The result of kl_pem_extract(). */
struct kl_pem {
    struct kl_bytes blocks; /* The blocks as OpenSSL writes them, followed by a NUL. */
    unsigned n;             /* The number of blocks. */
    const char *other;      /* Names a part in another format, such as "a PuTTY key", or is NULL. */
    unsigned stray_line;    /* The first line of a damaged block or of bare base64, or 0. */
};
/* Returns the room that kl_pem_extract() needs for a file of n bytes. */
static inline size_t kl_pem_room(size_t n)
{
    return 3 * n + 2;
}
/* Extracts the blocks of a PEM file, however they were encoded, indented, quoted or wrapped. Returns
 * false if the rest of the file may hold a key or certificate, which `other` or `stray_line` then
 * shows. Comments, prose, dumps and bag attributes are dropped. The caller wipes `room`. */
KL_MUST_USE bool kl_pem_extract(struct kl_bytes file, char *room, struct kl_pem *out);

#endif
