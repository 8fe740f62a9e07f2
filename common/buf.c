/* Implements the bounded, self-wiping byte buffer of buf.h. */
#include "common/buf.h"

#include "common/alloc.h"

#include <assert.h>
#include <stdio.h>

enum { CAP_MIN = 64 };

/* Ensures capacity for n more bytes within the maximum, plus `slack` bytes that do not count
 * against it. Avoids realloc(), because the old block may hold a secret and must be wiped before it
 * is freed. */
static enum kl_status reserve(struct kl_buf *b, size_t n, size_t slack)
{
    size_t need;
    size_t cap;
    uint8_t *p;

    if (n > b->max || b->len > b->max - n) {
        return KL_TOO_LARGE;
    }
    need = b->len + n + slack;
    if (need <= b->cap) {
        return KL_OK;
    }
    cap = b->cap < CAP_MIN ? CAP_MIN : b->cap;
    while (cap < need && cap <= b->max / 2) {
        cap *= 2;
    }
    if (cap < need) {
        /* Doubling would exceed the maximum. A non-empty buffer then grows straight to the maximum,
         * because otherwise every further append would copy it. */
        cap = b->len == 0 ? need : b->max + slack;
    }
    p = kl_malloc(cap);
    if (p == NULL) {
        return KL_NO_MEMORY;
    }
    if (b->len != 0) {
        memcpy(p, b->ptr, b->len);
        kl_wipe(b->ptr, b->len);
    }
    kl_free(b->in_array ? NULL : b->ptr);
    b->in_array = false;
    b->ptr = p;
    b->cap = cap;
    return KL_OK;
}

static bool has_room(const struct kl_buf *b, size_t n)
{
    return n <= b->cap && b->len + n <= b->cap && b->len + n <= b->max;
}

enum kl_status kl_buf_grow(struct kl_buf *b, size_t n, uint8_t **out)
{
    enum kl_status st = has_room(b, n) ? KL_OK : reserve(b, n, 0);

    if (st != KL_OK) {
        return st;
    }
    *out = b->ptr == NULL ? NULL : b->ptr + b->len;
    b->len += n;
    return KL_OK;
}

enum kl_status kl_buf_put(struct kl_buf *b, const void *p, size_t n)
{
    const enum kl_status st = has_room(b, n) ? KL_OK : reserve(b, n, 0);

    if (st == KL_OK && n != 0) {
        memcpy(b->ptr + b->len, p, n);
        b->len += n;
    }
    return st;
}

enum kl_status kl_buf_put_u8(struct kl_buf *b, uint8_t v)
{
    const enum kl_status st = has_room(b, 1) ? KL_OK : reserve(b, 1, 0);

    if (st == KL_OK) {
        b->ptr[b->len++] = v;
    }
    return st;
}

enum kl_status kl_buf_put_be32(struct kl_buf *b, uint32_t v)
{
    uint8_t p[4];

    kl_put_be32(p, v);
    return kl_buf_put(b, p, sizeof p);
}

enum kl_status kl_buf_printf(struct kl_buf *b, const char *format, ...)
{
    va_list args;
    va_list again;
    enum kl_status st = KL_INTERNAL;
    int n;

    va_start(args, format);
    va_copy(again, args);
    n = vsnprintf(NULL, 0, format, args);
    va_end(args);
    if (n < 0) {
        goto out;
    }
    st = reserve(b, (size_t)n, 1); /* The extra byte is for the NUL that vsnprintf() writes. */
    if (st == KL_OK) {
        (void)vsnprintf((char *)b->ptr + b->len, (size_t)n + 1, format, again);
        b->len += (size_t)n;
    }
out:
    va_end(again);
    return st;
}

void kl_buf_clear(struct kl_buf *b)
{
    kl_wipe(b->ptr, b->len);
    b->len = 0;
}

void kl_buf_wipe(struct kl_buf *b)
{
    kl_wipe(b->ptr, b->len);
    kl_free(b->in_array ? NULL : b->ptr);
    *b = KL_BUF(b->max);
}
