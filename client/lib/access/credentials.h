/*
 * Declares the client's private copy of its credentials, from which it builds requests for access
 * tokens.
 */
#ifndef KL_LIB_ACCESS_CREDENTIALS_H
#define KL_LIB_ACCESS_CREDENTIALS_H

#include "client/lib/request.h"

struct kl_credentials;

/* Copies the credentials and reads the certificate's private key. Free *out with
 * kl_credentials_free(). Returns KL_INVALID_ARGUMENT, KL_IO, KL_TOO_LARGE, KL_CRYPTO or
 * KL_NO_MEMORY on failure, with details in kluis_last_error(). */
KL_MUST_USE enum kl_status kl_credentials_new(const struct kluis_credentials *from,
                                              struct kl_credentials **out);
/* Wipes and frees the credentials. Accepts NULL. */
void kl_credentials_free(struct kl_credentials *credentials);
/* Sets the method and payload of a token request; the caller owns the payload. now_ms is the
 * cluster's time, used in a signed assertion. The audience "" selects the RPC interface. A token
 * file is read again on each call. Fails as kl_credentials_new() does. */
KL_MUST_USE enum kl_status kl_credentials_request(const struct kl_credentials *credentials,
                                                  const char *audience, uint64_t now_ms,
                                                  struct kl_request *request);
/* Returns true if each request carries a newly signed assertion. A rejected request may then
 * succeed on a second attempt. */
bool kl_credentials_sign(const struct kl_credentials *credentials);

#endif
