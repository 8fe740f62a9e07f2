/*
 * Implements single sign-on, in which the cluster is an OpenID Connect relying party of a trusted
 * issuer, the provider.
 *
 * The cluster stores nothing until the provider has authenticated the user. A sign-on travels in
 * the "state" parameter as a SignOnState (proto/item.proto), authenticated like a ticket. Its nonce
 * and PKCE verifier are derived from its id with the ticket key, so any node can complete it. The
 * state is valid only together with a cookie of the browser that started the sign-on.
 * Each provider has its own redirect URI, and the "iss" parameter of RFC 9207 is checked, so one
 * provider's code never reaches another.
 *
 * accounts.h finds the user of a person. A new user gets the federated credential (provider, "sub").
 * The index item of that credential also records the provider's "iss", because the name of an
 * issuer can be given to another URL.
 */
#ifndef KL_IDENTITY_SSO_H
#define KL_IDENTITY_SSO_H

#include "server/identity/login.h"
#include "server/identity/ticket.h"

#define KL_SIGN_ON_WAIT_MS 900000ull   /* The time that a user has to log in at the provider. */
#define KL_SIGN_ON_LIFE_MS 28800000ull /* All tokens from one sign-on expire after 8 hours. */

/* Reads the trusted issuer with this name. Returns KL_NOT_FOUND if there is none or it offers no
 * single sign-on. */
KL_MUST_USE enum kl_status kl_provider_read(const struct kl_view *view, struct kl_arena *arena,
                                            const char *name, struct kl_metadata_entry *out);

/* A sign-on in progress. It holds secrets, so wipe it after use, even after an error. */
struct kl_sign_on {
    Kluis__Item__SignOnState *state;
    const Kluis__Item__TrustedIssuer *provider;
    char nonce[KL_DIGEST_HEX_LEN + 1];
    char verifier[2 * KL_DIGEST_HEX_LEN + 1];
    uint8_t key[32]; /* The ticket key, which only sso.c uses. */
};

/* Starts a sign-on and appends its state as text, without a NUL. The caller sets all fields of
 * `request` except id, ends_ms and binding. out->state stays NULL. Returns KL_NOT_FOUND like
 * kl_provider_read(). It adds to `changes` only if the cluster has no ticket key yet. */
KL_MUST_USE enum kl_status kl_sign_on_begin(const struct kl_login *login,
                                            const Kluis__Item__SignOnState *request,
                                            const char *browser, struct kl_changes *changes,
                                            struct kl_buf *state, struct kl_sign_on *out);
/* Continues the sign-on with this state. Returns KL_UNAUTHENTICATED, with a message in `why`, if
 * the state is invalid, expired or used, or belongs to another browser. */
KL_MUST_USE enum kl_status kl_sign_on_resume(const struct kl_login *login, const char *state,
                                             const char *browser, struct kl_sign_on *out, char *why,
                                             size_t why_len);

/* Writes the receipt which proves that the ID token came from the provider's token endpoint in this
 * sign-on. Without it, a caller could present a token that it obtained in some other way. */
KL_MUST_USE enum kl_status kl_sign_on_receipt(const struct kl_sign_on *sign_on,
                                              const char *id_token,
                                              char out[KL_DIGEST_HEX_LEN + 1]);

/* The user whom a sign-on has authenticated. */
struct kl_signed_on {
    struct kl_session session;
    bool created; /* This is the user's first login, and `changes` creates the user. */
};
/* Verifies the ID token (OpenID Connect Core 1.0, 3.1.3.7), finds or creates its user, and marks
 * the sign-on as used in `changes`. Returns KL_UNAUTHENTICATED with a message in `why`. */
KL_MUST_USE enum kl_status kl_sign_on_end(const struct kl_login *login,
                                          const struct kl_sign_on *sign_on, const char *id_token,
                                          struct kl_changes *changes, struct kl_signed_on *out,
                                          char *why, size_t why_len);

/* Sets *yes if a ticket with this credential id came from a sign-on that would still lead to the
 * user: the user has the federated credential, and the provider has the same "iss" and client
 * id. It then writes that federated credential's id to origin_id. */
KL_MUST_USE enum kl_status kl_sign_on_holds(const struct kl_view *view, struct kl_arena *arena,
                                            const Kluis__Item__Principal *user,
                                            const char *credential_id,
                                            char origin_id[KL_UUID_LEN + 1], bool *yes);

/* A request to a provider's token endpoint, which the node sends (kl_node_view.redeem). It ends
 * with KL_OK and `id_token`, with KL_UNAUTHENTICATED and a cause in `why`, or with KL_EXHAUSTED if
 * too many requests are waiting. */
struct kl_redemption {
    const char *url, *ca;
    struct kl_buf form;
    const char *user, *password; /* The credentials for HTTP Basic authentication, or NULL. */
    const char *secret;          /* The client secret or "", which `why` must not repeat. */
    uint64_t deadline_us;        /* The monotonic time at which the caller stops waiting. */
    struct kl_buf id_token;      /* The token, followed by a NUL. */
    char why[300];
    bool wrong_code; /* The provider works, and has refused the authorization code. */
};

#endif
