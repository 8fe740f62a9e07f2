/*
 * Declares the client's private copy of its credentials, from which it builds requests for access
 * tokens. A copy never changes; when its file is replaced, the client makes another one.
 */
#ifndef KL_LIB_ACCESS_CREDENTIALS_H
#define KL_LIB_ACCESS_CREDENTIALS_H

#include "client/lib/request.h"

struct kl_credentials;

/* Copies the credentials and reads their file. Free *out with kl_credentials_free(). Returns
 * KL_INVALID_ARGUMENT, KL_IO, KL_TOO_LARGE, KL_CRYPTO or KL_NO_MEMORY on failure, with details in
 * kluis_last_error(). */
KL_MUST_USE enum kl_status kl_credentials_new(const struct kluis_credentials *from,
                                              struct kl_credentials **out);
/* Copies the token or the service's credentials from the result of kluis_settings_load(), which
 * must have one of them. Fails as kl_credentials_new() does. */
KL_MUST_USE enum kl_status kl_credentials_of_settings(const struct kluis_settings *settings,
                                                      struct kl_credentials **out);
/* Reads the credentials' file again. Sets *out to new credentials, or to NULL if nothing has
 * changed. If the file is unusable, fails as kl_credentials_new() does. */
KL_MUST_USE enum kl_status kl_credentials_reread(const struct kl_credentials *old,
                                                 struct kl_credentials **out);
/* Adds a reference and returns the argument, which may be NULL. */
struct kl_credentials *kl_credentials_retain(struct kl_credentials *credentials);
/* Drops a reference, and wipes and frees the credentials after the last one. Accepts NULL. The
 * caller must not hold the client's lock, because this calls OpenSSL. */
void kl_credentials_free(struct kl_credentials *credentials);
/* Sets the method and payload of a token request; the caller owns the payload. now_ms is the
 * cluster's time, used in a signed assertion. The audience "" selects the RPC interface. Fails as
 * kl_credentials_new() does. */
KL_MUST_USE enum kl_status kl_credentials_request(const struct kl_credentials *credentials,
                                                  const char *audience, uint64_t now_ms,
                                                  struct kl_request *request);
/* Returns true if each request carries a newly signed assertion. A rejected request may then
 * succeed on a second attempt. */
bool kl_credentials_sign(const struct kl_credentials *credentials);
/* Returns the token if the credentials are a bearer token, which needs no login, or else NULL. */
const char *kl_credentials_bearer(const struct kl_credentials *credentials);
/* Returns true if the credentials come from a file that can be read again. */
bool kl_credentials_have_file(const struct kl_credentials *credentials);

#endif
