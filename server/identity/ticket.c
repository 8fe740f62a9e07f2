/* Encodes and verifies refresh tokens, authorization codes and device codes. */
#include "server/identity/ticket.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/names.h"
#include "server/auth/credentials.h"
#include "server/core/core.h"

#include <openssl/crypto.h>

enum { DIGEST_LEN = KL_SECRET_DIGEST_LEN };

/* Computes the HMAC of a ticket. The input starts with a zero byte, which separates it from client
 * secrets: they may use the same key but never contain a zero byte. */
static enum kl_status digest(const uint8_t key[32], char use, struct kl_bytes what,
                             uint8_t out[DIGEST_LEN])
{
    struct kl_buf text = KL_BUF(KL_TOKEN_MAX + 2);
    enum kl_status st = kl_buf_put_u8(&text, 0);

    st = st == KL_OK ? kl_buf_put_u8(&text, (uint8_t)use) : st;
    st = st == KL_OK ? kl_buf_put(&text, what.ptr, what.len) : st;
    st = st == KL_OK ? kl_secret_digest(key, kl_buf_bytes(&text), out) : st;
    kl_buf_wipe(&text);
    return st;
}

enum kl_status kl_ticket_pack(const uint8_t key[32], enum kl_ticket_use use,
                              const ProtobufCMessage *content, struct kl_buf *out)
{
    const size_t n = protobuf_c_message_get_packed_size(content);
    struct kl_buf whole = KL_BUF(KL_TOKEN_MAX);
    uint8_t *at = NULL;
    uint8_t *to = NULL;
    enum kl_status st = kl_buf_grow(&whole, DIGEST_LEN + n, &at);

    if (st == KL_OK) {
        (void)protobuf_c_message_pack(content, at + DIGEST_LEN);
        st = digest(key, (char)use, kl_bytes_of(at + DIGEST_LEN, n), at);
    }
    st = st == KL_OK ? kl_buf_grow(out, kl_base64url_len(whole.len) + 1, &to) : st;
    if (st == KL_OK) {
        kl_base64url_encode(kl_buf_bytes(&whole), (char *)to);
        out->len--; /* Drop the terminating NUL. */
    }
    kl_buf_wipe(&whole);
    return st;
}

enum kl_status kl_ticket_write(const uint8_t key[32], enum kl_ticket_use use,
                               const Kluis__Item__Ticket *ticket, struct kl_buf *out)
{
    return kl_ticket_pack(key, use, &ticket->base, out);
}

/* Verifies a ticket's HMAC and unpacks its content. */
static enum kl_status open_ticket(struct kl_arena *arena, const uint8_t key[32],
                                  enum kl_ticket_use use, struct kl_bytes whole,
                                  const ProtobufCMessageDescriptor *type, ProtobufCMessage **out)
{
    const struct kl_bytes ticket = {whole.ptr + DIGEST_LEN, whole.len - DIGEST_LEN};
    uint8_t right[DIGEST_LEN];
    enum kl_status st = digest(key, (char)use, ticket, right);

    if (st == KL_OK && !kl_secret_digest_eq(kl_bytes_of(whole.ptr, DIGEST_LEN), right)) {
        st = KL_UNAUTHENTICATED;
    }
    kl_wipe(right, sizeof right);
    return st == KL_OK ? kl_arena_unpack(arena, type, ticket, out) : st;
}

enum kl_status kl_ticket_unpack(struct kl_arena *arena, const uint8_t key[32],
                                enum kl_ticket_use use, const char *text,
                                const ProtobufCMessageDescriptor *type, ProtobufCMessage **out)
{
    struct kl_buf whole = KL_BUF(KL_TOKEN_MAX);
    const size_t len = strlen(text);
    uint8_t *to = NULL;
    size_t n = 0;
    enum kl_status st;

    *out = NULL;
    if (len > KL_TOKEN_MAX) {
        return KL_UNAUTHENTICATED;
    }
    st = kl_buf_grow(&whole, len / 4 * 3 + 3, &to);
    if (st == KL_OK) {
        st = kl_base64url_decode(kl_bytes_of(text, len), to, &n) && n > DIGEST_LEN
                 ? open_ticket(arena, key, use, kl_bytes_of(to, n), type, out)
                 : KL_UNAUTHENTICATED;
    }
    kl_buf_wipe(&whole);
    return st;
}

enum kl_status kl_ticket_read(struct kl_arena *arena, const uint8_t key[32], enum kl_ticket_use use,
                              const char *text, uint64_t now_ms, Kluis__Item__Ticket **out)
{
    ProtobufCMessage *content = NULL;
    enum kl_status st =
        kl_ticket_unpack(arena, key, use, text, &kluis__item__ticket__descriptor, &content);

    if (st == KL_OK && ((const Kluis__Item__Ticket *)content)->ends_ms <= now_ms) {
        return KL_UNAUTHENTICATED;
    }
    *out = (Kluis__Item__Ticket *)content;
    return st;
}

bool kl_digest_is(const char digest[KL_DIGEST_HEX_LEN + 1], const char *text)
{
    return strlen(text) == KL_DIGEST_HEX_LEN && CRYPTO_memcmp(digest, text, KL_DIGEST_HEX_LEN) == 0;
}

enum kl_status kl_short_digest(const uint8_t key[32], char use, const char *text,
                               char out[KL_DIGEST_HEX_LEN + 1])
{
    uint8_t whole[DIGEST_LEN];
    enum kl_status st = digest(key, use, kl_bytes_str(text), whole);

    if (st == KL_OK) {
        kl_hex_encode(whole, KL_DIGEST_HEX_LEN / 2, out);
    }
    return st;
}
