/*
 * Creates and verifies the stored forms of client secrets and passwords. It does no I/O; the caller
 * supplies the random bytes.
 */
#ifndef KL_CREDENTIALS_H
#define KL_CREDENTIALS_H

#include "common/buf.h"
#include "common/status.h"

#include <stdbool.h>

enum kl_credential_kind {
    KL_CREDENTIAL_SECRET = 1, /* A client secret that the cluster generates. */
    KL_CREDENTIAL_CERTIFICATE = 2,
    KL_CREDENTIAL_PASSWORD = 3, /* A password that a user chooses. */
};

/* ---- client secrets ---- */

enum { KL_CLIENT_SECRET_LEN = 44, KL_SECRET_HINT_LEN = 3, KL_SECRET_DIGEST_LEN = 32 };

/* Encodes 32 random bytes as a client secret of KL_CLIENT_SECRET_LEN characters. It starts with a
 * letter and needs no escaping in shells, URLs or forms. */
void kl_client_secret(const uint8_t random[32], char out[KL_CLIENT_SECRET_LEN + 1]);
/* Computes the stored form of a client secret: its HMAC-SHA256 under a cluster key. Any text is
 * accepted, so that imported secrets work. */
KL_MUST_USE enum kl_status kl_secret_digest(const uint8_t key[32], struct kl_bytes secret,
                                            uint8_t out[KL_SECRET_DIGEST_LEN]);
/* Compares a stored digest with a computed one in constant time. */
bool kl_secret_digest_eq(struct kl_bytes kept, const uint8_t digest[KL_SECRET_DIGEST_LEN]);

/* ---- passwords ---- */

/* The end of the message for a refused password if kl_fips_only(). Every refusal has it, so that it
 * does not reveal whether a user exists. */
#define KL_PASSWORD_RESET_HINT                                                                     \
    ", or it has a scrypt hash, which the node's FIPS policy forbids; then an administrator must " \
    "reset the password"

#define KL_PASSWORD_MIN 12
#define KL_PASSWORD_MAX 1024

/* A password in Unicode's composed form (NFC), which keyboards produce. The holder wipes it. */
struct kl_password {
    uint8_t bytes[KL_PASSWORD_MAX];
    size_t len;
};
/* Composes a password, drops its invisible characters, and makes each kind of space a plain one.
 * Returns false unless it is UTF-8 text of at most KL_PASSWORD_MAX bytes in both forms, without
 * control characters, line separators or replacement characters. */
KL_MUST_USE bool kl_password_compose(struct kl_bytes password, struct kl_password *out);

/* Hashes a password with scrypt (RFC 7914), which takes 60 to 150 ms and 32 MiB, and appends the
 * verifier to be stored. If kl_fips_only(), it uses PBKDF2 instead. The verifier records its costs,
 * so they can be raised later. Fails with KL_NO_MEMORY or KL_CRYPTO. */
KL_MUST_USE enum kl_status kl_password_hash(const uint8_t salt[16], struct kl_bytes password,
                                            struct kl_buf *verifier);
/* Sets *right if the password matches the verifier, as given or composed. An empty verifier never matches but takes the
 * same time, so the timing does not reveal whether a user exists. If kl_fips_only(), a scrypt
 * verifier counts as an empty one. Returns KL_CORRUPT if the verifier is malformed or its costs
 * exceed 256 MiB or 3,000,000 iterations. */
KL_MUST_USE enum kl_status kl_password_check(struct kl_bytes verifier, struct kl_bytes password,
                                             bool *right);

#endif
