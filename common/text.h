/* Decodes text files as editors and Windows tools save them, and quotes text for a shell. */
#ifndef KL_TEXT_H
#define KL_TEXT_H

#include "common/buf.h"

#include <openssl/types.h>

#define KL_BYTE_ORDER_MARK "\xef\xbb\xbf" /* in UTF-8 */

/* Returns true if the file starts with a byte order mark of UTF-16, or with an ASCII character in
 * UTF-16. */
bool kl_text_is_utf16(struct kl_bytes file);

/* Returns the room that kl_text_decode() needs for a file of n bytes. */
static inline size_t kl_text_room(size_t n)
{
    return n + n / 2 + 1;
}

/* Copies a file to `out` as a string without a byte order mark and with LF line ends, and converts
 * UTF-16 to UTF-8. Returns false if the file has invalid UTF-16, or a NUL before the end of its
 * text; `out` then holds the text before the fault. Other bytes are not checked. `out` must not
 * overlap the file, and the caller wipes all of its room if the text is secret. */
bool kl_text_decode(struct kl_bytes file, char *out);

/* Shortens a string by the pair of single or double quotes around it, if there is one. Returns its
 * new start. */
char *kl_text_unquote(char *text);
/* Appends the text as one word for a POSIX shell, in single quotes if it needs them. */
KL_MUST_USE enum kl_status kl_text_put_shell_word(struct kl_buf *out, const char *text);

/* Returns a memory BIO with the lines of a PEM text, or NULL if memory runs out. Each part of the
 * text may have a byte order mark, be in UTF-16, and have any line ends, because such files are
 * often joined together. BIO_free() wipes the copy. */
BIO *kl_pem_from_text(struct kl_bytes text);
/* Does the same for the result of kl_os_open_bio(), which it frees. The file may have up to 64 MiB.
 * Returns NULL with errno set, also if `file` is NULL. */
BIO *kl_pem_take(BIO *file);

#endif
