/*
 * Encodes and decodes page tokens, which say where a list continues. A token is the hex form of:
 *
 *   offset  size  field
 *        0     1  format: 1, or 2 for lists over vaults
 *        1     2  group id, big-endian (lists over vaults; else 0)
 *        3     1  length of the position, 0..KL_OBJECT_NAME_MAX
 *        4     n  position: the folded name or version id after which the list continues
 *      4+n   0/8  in format 2: the cluster time of the first page, big-endian
 *     last     8  first bytes of SHA-256 over method, a zero byte, the owner's id, and the above
 *
 * The checksum binds a token to one list: to the method and to the id of the listed vault or
 * object. A token grants no permission; a forged token can only select another position.
 */
#ifndef KL_PAGE_H
#define KL_PAGE_H

#include "common/bytes.h"
#include "common/limits.h"
#include "common/status.h"

struct kl_page {
    uint16_t group;
    uint64_t since_ms; /* When a list over vaults began (server/core/move/departed.h), or 0. */
    size_t after_len;
    /* The position after which the next page starts; zero-terminated. */
    uint8_t after[KL_OBJECT_NAME_MAX + 1];
};

/* Encodes `page` as a page token in `text`. `owner` is the id of the listed vault or object, up to
 * KL_ID_LEN bytes. Returns KL_CRYPTO if hashing fails. */
KL_MUST_USE enum kl_status kl_page_write(const char *method, struct kl_bytes owner,
                                         const struct kl_page *page,
                                         char text[KL_PAGE_TOKEN_MAX + 1]);
/* Decodes a page token. An empty text means the first page and zeroes *out. Returns
 * KL_INVALID_ARGUMENT if the token does not belong to this list. */
KL_MUST_USE enum kl_status kl_page_read(const char *method, struct kl_bytes owner, const char *text,
                                        struct kl_page *out);

#endif
