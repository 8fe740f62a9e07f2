/* Implements login: it verifies a credential, finds its principal and issues tokens for it. */
#ifndef KL_LOGIN_H
#define KL_LOGIN_H

#include "common/host_names.h"
#include "server/crypto/keyring/keyring.h"
#include "server/identity/authority.h"
#include "server/identity/credential.h"
#include "server/identity/membership.h"

/* The context of a login, which runs inside a read of the metadata group. */
struct kl_login {
    const struct kl_view *view;
    struct kl_arena *arena; /* Holds the records that the login reads and returns. */
    struct kl_keyring *ring;
    const struct kl_entropy *entropy;
    uint64_t now_ms;  /* The calendar time, by which credentials and tokens are judged. */
    uint64_t time_ms; /* The cluster time, which selects the signing key. */
    struct kl_cluster_ids ids;
    const struct kl_host_names *hosts; /* The names of the HTTPS gateway. */
    bool emergency; /* The view may be out of date, so tokens name their credential. */
};

/* The credential of a login. Exactly one of the first seven members is set, and the others are
 * "". */
struct kl_proof {
    const char *secret;
    const char *password;
    const char *assertion;
    const char *foreign;
    /* This and the next two are tickets (ticket.h) from a user's login. */
    const char *refresh_token;
    const char *code;
    const char *device_code;

    /* Names the principal. It is unused with a ticket and optional with `foreign`. */
    const char *client_id;
    const char *app;      /* With a ticket: the id of the program to which it was issued. */
    const char *redirect; /* With `code`: the redirect URI of the authorization request. */
    const char *verifier; /* With `code`: the PKCE verifier. */
};

/* The state of a device login that has no principal yet. KL_DEVICE_NONE means that the session has
 * one. */
enum kl_device_state { KL_DEVICE_NONE, KL_DEVICE_PENDING, KL_DEVICE_EXPIRED };

#define KL_NONCE_MAX    128
#define KL_REDIRECT_MAX 256

/* The result of a login. */
struct kl_session {
    struct kl_metadata_entry who; /* Its value is the Kluis__Item__Principal. */
    /* Id of the user's password credential, or the id that a single sign-on derives. If it is "",
     * no refresh token is issued. */
    char credential_id[KL_UUID_LEN + 1];
    uint64_t ends_ms;             /* Time at which the user must log in again. */
    char nonce[KL_NONCE_MAX + 1]; /* The OpenID Connect nonce of an authorization code. */
    bool signed_on;               /* The login began at an identity provider (sso.h). */
    char groups[KL_CLAIMED_SIZE]; /* The external groups from the issuer's claim (membership.h). */
    /* The credential that began the session, by which its tokens are revoked (credential.h). */
    char origin_id[KL_UUID_LEN + 1];
    uint64_t revocation_serial; /* The serial that a ticket or an approved device login carries. */
    /* The credential of a service in an emergency login (credential.h), or "". */
    char credential[KL_CREDENTIAL_CLAIM_SIZE];
    /* Another principal of the same account at a trusted issuer (accounts.h), or "". */
    char duplicate_id[KL_UUID_LEN + 1];
    char audience[KL_AUDIENCE_MAX]; /* The audience that a device code names, or "". */
    enum kl_device_state device;
    enum kl_reason reason; /* The reason code of a refused login, or KL_REASON_NONE. */
};

/*
 * Verifies a credential and finds its principal. Returns KL_UNAUTHENTICATED, with a message for the
 * user in `why`, if the credential is wrong or expired or the principal is disabled. A wrong secret
 * and an unknown name give the same message and take the same time. The use of a one-time
 * credential is added to `changes`, and the login must not succeed before those are committed. It
 * blocks while a password is hashed.
 */
KL_MUST_USE enum kl_status kl_login_check(const struct kl_login *login,
                                          const struct kl_proof *proof, struct kl_changes *changes,
                                          struct kl_session *out, char *why, size_t why_len);

/* Prevents the replay of a one-time id, which belongs to the principal or purpose `owner`. A
 * recorded id gives KL_UNAUTHENTICATED with the message `again`; a new one is recorded in
 * `changes`, unless that is NULL. */
KL_MUST_USE enum kl_status kl_login_note_use(const struct kl_login *login, const char *owner,
                                             const char *id, uint64_t expires_ms,
                                             struct kl_changes *changes, const char *again,
                                             char *why, size_t why_len);
/* Writes a random UUID. */
KL_MUST_USE enum kl_status kl_login_new_id(const struct kl_login *login, char id[KL_UUID_LEN + 1]);

/* The start of the message for a throttled login; the number of seconds follows. Gateways,
 * including released ones, parse this text for Retry-After, so it must not change. */
#define KL_LOGIN_WAIT "too many wrong tries: the next one in "

/* Returns true if the address is a URL below https://login.DOMAIN or an alias of that host,
 * with any port. */
bool kl_is_login_address(const struct kl_host_names *hosts, const char *address);

/* Appends a signed access token for the session to *out. Returns KL_UNAVAILABLE if there is no
 * signing key yet. */
KL_MUST_USE enum kl_status kl_login_token(const struct kl_login *login,
                                          const struct kl_session *session, const char *audience,
                                          struct kl_buf *out, uint64_t *expires_ms);
/* These append an OpenID Connect ID token and a refresh token for the program `app` with which a
 * user logs in. The second may add to `changes`. */
KL_MUST_USE enum kl_status kl_login_id_token(const struct kl_login *login,
                                             const struct kl_session *session, const char *app,
                                             const char *issuer, struct kl_buf *out);
KL_MUST_USE enum kl_status kl_login_refresh_token(const struct kl_login *login,
                                                  const struct kl_session *session, const char *app,
                                                  struct kl_changes *changes, struct kl_buf *out);
/* The parameters of an authorization code. The code allows one login within KL_CODE_LIFE_MS, to a
 * client that has the verifier for the challenge. */
struct kl_code_for {
    const char *app, *redirect, *challenge, *nonce;
};
KL_MUST_USE enum kl_status kl_login_code(const struct kl_login *login,
                                         const struct kl_session *session,
                                         const struct kl_code_for *what, struct kl_changes *changes,
                                         struct kl_buf *out);

/* Reads the serial for a ticket or a device login of this session; see credential.h. */
KL_MUST_USE enum kl_status kl_session_serial(const struct kl_login *login,
                                             const struct kl_session *session, uint64_t *out);

#endif
