/*
 * A growable byte buffer with a maximum size. It wipes its old block when it grows and its content
 * when it is released, so it can hold secrets. A buffer that was never written to needs no release.
 * To move a buffer, assign it and reset the source with KL_BUF(0).
 */
#ifndef KL_BUF_H
#define KL_BUF_H

#include "common/bytes.h"
#include "common/status.h"

#include <stdarg.h>

struct kl_buf {
    uint8_t *ptr;  /* The content, owned by the buffer. */
    size_t len;    /* bytes in use */
    size_t cap;    /* bytes allocated */
    size_t max;    /* len never exceeds this */
    bool in_array; /* The content is still in the array of KL_BUF_IN(). */
};

#define KL_BUF(max_len) ((struct kl_buf){.ptr = NULL, .len = 0, .cap = 0, .max = (max_len)})
/* A buffer that uses a byte array until it needs more room. It must not outlive the array. */
#define KL_BUF_IN(array, max_len)                                                                  \
    ((struct kl_buf){.ptr = (array), .cap = sizeof(array), .max = (max_len), .in_array = true})

/* Appends n bytes. Returns KL_TOO_LARGE beyond the maximum, or KL_NO_MEMORY; the buffer is then
 * unchanged. */
KL_MUST_USE enum kl_status kl_buf_put(struct kl_buf *b, const void *p, size_t n);

/* Makes room for n more bytes, counts them as in use and points *out at them (uninitialised). */
KL_MUST_USE enum kl_status kl_buf_grow(struct kl_buf *b, size_t n, uint8_t **out);

/* These append an integer in big-endian byte order. */
KL_MUST_USE enum kl_status kl_buf_put_u8(struct kl_buf *b, uint8_t v);
KL_MUST_USE enum kl_status kl_buf_put_be32(struct kl_buf *b, uint32_t v);

/* Appends formatted text without a NUL. */
KL_MUST_USE enum kl_status kl_buf_printf(struct kl_buf *b, const char *format, ...)
    __attribute__((format(printf, 2, 3)));

/* Empties the buffer, wiping its content, and keeps the memory. */
void kl_buf_clear(struct kl_buf *b);

/* Wipes and frees the content. The buffer keeps its maximum and can be used again. */
void kl_buf_wipe(struct kl_buf *b);

/* Returns the content, which stays valid until the buffer is next changed. */
static inline struct kl_bytes kl_buf_bytes(const struct kl_buf *b)
{
    return (struct kl_bytes){b->ptr, b->len};
}

#endif
