/*
 * Tickets let a user get tokens without entering the password again. They are the refresh tokens,
 * authorization codes and device codes. The cluster does not store them: each consists of an HMAC
 * under kl_ticket_key(), followed by a packed Ticket (proto/item.proto). A revocation replaces that
 * key; a routine rotation of the signing keys does not.
 */
#ifndef KL_TICKET_H
#define KL_TICKET_H

#include "common/arena.h"
#include "common/buf.h"
#include "common/limits.h"

#include "item.pb-c.h"

#define KL_REFRESH_LIFE_MS (14 * KL_DAY_MS)
#define KL_CODE_LIFE_MS    300000ull
#define KL_DEVICE_LIFE_MS  900000ull

/* The purpose of a ticket. It is part of the HMAC input, so one kind of ticket is never accepted as
 * another or as a client secret. */
enum kl_ticket_use {
    KL_TICKET_REFRESH = 'r',
    KL_TICKET_CODE = 'c',
    KL_TICKET_DEVICE = 'd',
    KL_TICKET_SIGN_ON = 's', /* The state of a single sign-on, which holds a SignOnState. */
};

/* Appends the ticket as base64url, without a NUL. Fails with KL_TOO_LARGE above KL_TOKEN_MAX bytes,
 * KL_CRYPTO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_ticket_write(const uint8_t key[32], enum kl_ticket_use use,
                                           const Kluis__Item__Ticket *ticket, struct kl_buf *out);
/* Verifies and unpacks a ticket into the arena. Returns KL_UNAUTHENTICATED if it was not issued
 * with this key for this use, or has expired by now_ms. */
KL_MUST_USE enum kl_status kl_ticket_read(struct kl_arena *arena, const uint8_t key[32],
                                          enum kl_ticket_use use, const char *text, uint64_t now_ms,
                                          Kluis__Item__Ticket **out);

/* These work like the two functions above for a message of any type, but the caller checks the
 * expiry. */
KL_MUST_USE enum kl_status kl_ticket_pack(const uint8_t key[32], enum kl_ticket_use use,
                                          const ProtobufCMessage *content, struct kl_buf *out);
KL_MUST_USE enum kl_status kl_ticket_unpack(struct kl_arena *arena, const uint8_t key[32],
                                            enum kl_ticket_use use, const char *text,
                                            const ProtobufCMessageDescriptor *type,
                                            ProtobufCMessage **out);

/* kl_short_digest() writes this many hex digits of a text's HMAC, and a NUL, for use in item names.
 * Its `use` argument separates the digests for different purposes. */
enum { KL_DIGEST_HEX_LEN = 40 };
KL_MUST_USE enum kl_status kl_short_digest(const uint8_t key[32], char use, const char *text,
                                           char out[KL_DIGEST_HEX_LEN + 1]);
/* Returns true if `text` equals the digest. The comparison takes constant time. */
bool kl_digest_is(const char digest[KL_DIGEST_HEX_LEN + 1], const char *text);

#endif
