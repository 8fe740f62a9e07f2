/* Verifies each kind of login credential and issues tokens. */
#include "server/identity/login.h"

#include "common/alloc.h"
#include "common/fips.h"
#include "common/names.h"
#include "common/pkce.h"
#include "server/auth/credentials.h"
#include "server/auth/jwt.h"
#include "server/core/calendar.h"
#include "server/crypto/private.h"
#include "server/identity/accounts.h"
#include "server/identity/cluster_key.h"
#include "server/identity/device.h"
#include "server/identity/sso.h"
#include "server/identity/ticket.h"
#include "server/identity/trust.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/x509.h>
#include <stdio.h>
#include <strings.h>

enum {
    /* Assertions that are valid for longer are refused, because used ids are stored until they
     * expire. */
    ASSERTION_LIFE_MS = 3600000,
    /* MSAL signs an assertion for ten minutes and sends it with every request for nine. */
    REUSABLE_MS = 600000 + KL_JWT_LEEWAY_MS,
    ACCESS_CLAIMS = 12, /* The number of claims that every access token has. */
};

static const char wrong[] = "the client id or the secret is wrong, or the secret has expired";

static enum kl_status refuse(char *why, size_t why_len, const char *text)
{
    (void)snprintf(why, why_len, "%s", text);
    return KL_UNAUTHENTICATED;
}

static bool is_valid(const Kluis__Item__Credential *c, enum kl_credential_kind kind,
                     uint64_t now_ms)
{
    return c->kind == (uint32_t)kind && (c->expires_ms == 0 || now_ms < c->expires_ms);
}

/* Finds the enabled principal with that client id or name. If there is none, it sets *principal to
 * NULL and succeeds, so that the following credential check takes the same time. */
static enum kl_status find(const struct kl_login *l, const char *client_id,
                           struct kl_metadata_entry *out, const Kluis__Item__Principal **principal)
{
    enum kl_status st = kl_principal_lookup(l->view, l->arena, client_id, out);
    const Kluis__Item__Principal *p = out->value;

    *principal = st == KL_OK && p != NULL && !p->disabled ? p : NULL;
    return st;
}

static void name_credential(const struct kl_login *l, const Kluis__Item__Credential *c,
                            struct kl_session *out)
{
    (void)snprintf(out->origin_id, sizeof out->origin_id, "%s", c->id);
    (void)snprintf(out->credential, sizeof out->credential, "%s", l->emergency ? c->id : "");
}

/* ---- secrets and passwords ---- */

static enum kl_status check_secret(const struct kl_login *l, const struct kl_proof *proof,
                                   struct kl_session *out, char *why, size_t why_len)
{
    const Kluis__Item__Principal *p;
    uint8_t digest[KL_SECRET_DIGEST_LEN];
    uint8_t key[32];
    bool right = false;
    enum kl_status st = kl_digest_key(l->view, l->ring, l->entropy, l->now_ms, NULL, key);

    if (st == KL_NOT_FOUND) { /* No client secret has ever been created. */
        return refuse(why, why_len, wrong);
    }
    st = st == KL_OK ? kl_secret_digest(key, kl_bytes_str(proof->secret), digest) : st;
    st = st == KL_OK ? find(l, proof->client_id, &out->who, &p) : st;
    for (size_t i = 0; st == KL_OK && p != NULL && i < p->n_credentials; i++) {
        const Kluis__Item__Credential *c = p->credentials[i];
        const bool matches =
            is_valid(c, KL_CREDENTIAL_SECRET, l->now_ms) &&
            kl_secret_digest_eq(kl_bytes_of(c->verifier.data, c->verifier.len), digest);

        right |= matches;
        if (matches) {
            name_credential(l, c, out);
        }
    }
    kl_wipe(key, sizeof key);
    kl_wipe(digest, sizeof digest);
    return st == KL_OK && !right ? refuse(why, why_len, wrong) : st;
}

/* Returns the principal's unexpired password credential, or NULL if it has none. */
static const Kluis__Item__Credential *password_of(const struct kl_login *l,
                                                  const Kluis__Item__Principal *p)
{
    for (size_t i = 0; p != NULL && i < p->n_credentials; i++) {
        if (is_valid(p->credentials[i], KL_CREDENTIAL_PASSWORD, l->now_ms)) {
            return p->credentials[i];
        }
    }
    return NULL;
}

static enum kl_status check_password(const struct kl_login *l, const struct kl_proof *proof,
                                     struct kl_session *out, char *why, size_t why_len)
{
    const Kluis__Item__Principal *p = NULL;
    const Kluis__Item__Credential *c;
    struct kl_bytes verifier = {NULL, 0};
    bool right = false;
    enum kl_status st = find(l, proof->client_id, &out->who, &p);

    c = password_of(l, p);
    if (c != NULL) {
        verifier = kl_bytes_of(c->verifier.data, c->verifier.len);
        (void)snprintf(out->credential_id, sizeof out->credential_id, "%s", c->id);
        name_credential(l, c, out);
        out->ends_ms = l->now_ms + KL_REFRESH_LIFE_MS;
    }
    st = st == KL_OK ? kl_password_check(verifier, kl_bytes_str(proof->password), &right) : st;
    if (st != KL_OK || right) {
        return st;
    }
    return refuse(why, why_len,
                  kl_fips_only() ? "the name or the password is wrong" KL_PASSWORD_RESET_HINT
                                 : "the name or the password is wrong");
}

/* ---- signed assertions (RFC 7523) ---- */

static enum kl_status add_certificate(struct kl_jwt_keys *keys, ProtobufCBinaryData der)
{
    const unsigned char *at = der.data;
    X509 *x = d2i_X509(NULL, &at, (long)der.len);
    unsigned char *spki = NULL;
    const int n = x == NULL ? -1 : i2d_X509_PUBKEY(X509_get_X509_PUBKEY(x), &spki);
    const int id = x == NULL ? 0 : EVP_PKEY_get_base_id(X509_get0_pubkey(x));
    enum kl_status st = KL_CORRUPT;

    if (n > 0 && id == EVP_PKEY_RSA) { /* Clients sign with either RS256 or PS256. */
        st = kl_jwt_keys_add(keys, "", KL_JWT_RS256, kl_bytes_of(spki, (size_t)n));
        st = st == KL_OK ? kl_jwt_keys_add(keys, "", KL_JWT_PS256, kl_bytes_of(spki, (size_t)n))
                         : st;
    } else if (n > 0) {
        st = kl_jwt_keys_add(keys, "", KL_JWT_ES256, kl_bytes_of(spki, (size_t)n));
    }
    OPENSSL_free(spki);
    X509_free(x);
    return st;
}

enum kl_status kl_login_note_use(const struct kl_login *l, const char *owner, const char *id,
                                 uint64_t expires_ms, struct kl_changes *changes, const char *again,
                                 char *why, size_t why_len)
{
    Kluis__Item__Assertion used = KLUIS__ITEM__ASSERTION__INIT;
    struct kl_metadata_entry e;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_federated_name(owner, "jti", id, name);

    st = st == KL_OK ? kl_metadata_get(l->view, l->arena, KL_ITEM_ASSERTION, name, &e) : st;
    if (st != KL_OK) {
        return st;
    }
    if (e.record != NULL) {
        return refuse(why, why_len, again);
    }
    if (changes != NULL) {
        used.expires_ms = expires_ms;
        kl_changes_put(changes, KL_ITEM_ASSERTION, name, NULL, &used.base);
    }
    return st;
}

/* Checks an assertion for replay. One that expires within REUSABLE_MS may be sent again; a
 * longer-lived one is accepted only once. */
static enum kl_status note_assertion(const struct kl_login *l, const struct kl_jwt *jwt,
                                     uint64_t now_ms, const char *id, struct kl_changes *changes,
                                     char *why, size_t why_len)
{
    const char *jti = kl_jwt_text(jwt, "jti");
    const uint64_t expires_ms = kl_jwt_time_ms(jwt, "exp");
    const bool reusable = expires_ms <= now_ms + REUSABLE_MS;

    return jti == NULL || jti[0] == '\0'
               ? refuse(why, why_len, "the assertion has no \"jti\" claim")
               : kl_login_note_use(l, id, jti, expires_ms + 2 * KL_JWT_LEEWAY_MS,
                                   reusable ? NULL : changes,
                                   "the assertion was used before: sign a new one", why, why_len);
}

bool kl_is_login_address(const struct kl_host_names *hosts, const char *address)
{
    struct kl_host host;
    const char *path = kl_host_find_url(hosts, address, &host);

    return path != NULL && path[0] == '/' && host.front == KL_FRONT_LOGIN;
}

/* Finds the certificate that has signed a verified assertion, and names it in the session. */
static enum kl_status name_certificate(const struct kl_login *l, const struct kl_proof *proof,
                                       struct kl_jwt_want want, struct kl_session *out)
{
    const Kluis__Item__Principal *p = out->who.value;
    enum kl_status st = KL_UNAUTHENTICATED;

    for (size_t i = 0; st == KL_UNAUTHENTICATED && i < p->n_credentials; i++) {
        const Kluis__Item__Credential *c = p->credentials[i];
        struct kl_jwt_keys *keys = NULL;
        struct kl_jwt *jwt = NULL;
        char why[160];

        if (!is_valid(c, KL_CREDENTIAL_CERTIFICATE, l->now_ms)) {
            continue;
        }
        st = kl_jwt_keys_new(&keys);
        st = st == KL_OK ? add_certificate(keys, c->verifier) : st;
        want.keys = keys;
        st = st == KL_OK
                 ? kl_jwt_verify(kl_bytes_str(proof->assertion), &want, &jwt, why, sizeof why)
                 : st;
        if (st == KL_OK) {
            name_credential(l, c, out);
        }
        kl_jwt_free(jwt);
        kl_jwt_keys_free(keys);
    }
    return st;
}

static enum kl_status check_assertion(const struct kl_login *l, const struct kl_proof *proof,
                                      struct kl_changes *changes, struct kl_session *out, char *why,
                                      size_t why_len)
{
    struct kl_jwt_want want = {.issuer = proof->client_id,
                               .audience = KL_AUDIENCE,
                               .now_ms = l->now_ms,
                               .life_max_ms = ASSERTION_LIFE_MS,
                               .text_times = true};
    const Kluis__Item__Principal *p = NULL;
    struct kl_jwt_keys *keys = NULL;
    struct kl_jwt *jwt = NULL;
    char audience[512];
    size_t n = 0;
    enum kl_status st = kl_jwt_keys_new(&keys);

    /* Azure's clients use the URL of the token endpoint as the audience. */
    if (kl_jwt_peek(kl_bytes_str(proof->assertion), "aud", audience, sizeof audience) == KL_OK &&
        kl_is_login_address(l->hosts, audience)) {
        want.audience = audience;
    }
    st = st == KL_OK ? find(l, proof->client_id, &out->who, &p) : st;
    for (size_t i = 0; st == KL_OK && p != NULL && i < p->n_credentials; i++) {
        if (is_valid(p->credentials[i], KL_CREDENTIAL_CERTIFICATE, l->now_ms)) {
            st = add_certificate(keys, p->credentials[i]->verifier);
            n++;
        }
    }
    if (st == KL_OK && n == 0) {
        st = refuse(why, why_len,
                    "the client id is wrong, or its principal has no valid certificate");
    }
    want.keys = keys;
    st =
        st == KL_OK ? kl_jwt_verify(kl_bytes_str(proof->assertion), &want, &jwt, why, why_len) : st;
    /* libkluis, which has its own audience, dates its assertions by the cluster time. */
    if (st == KL_UNAUTHENTICATED && n != 0 && want.audience != audience &&
        kl_lag_between(l->time_ms, l->now_ms) != 0) {
        char ignored[160];

        want.now_ms = l->time_ms;
        st = kl_jwt_verify(kl_bytes_str(proof->assertion), &want, &jwt, ignored, sizeof ignored);
    }
    if (st == KL_OK && !kl_jwt_has(jwt, "sub", proof->client_id)) {
        st = refuse(why, why_len, "the \"sub\" claim of the assertion must be the client id");
    }
    st = st == KL_OK ? note_assertion(l, jwt, want.now_ms, p->id, changes, why, why_len) : st;
    st = st == KL_OK ? name_certificate(l, proof, want, out) : st;
    kl_jwt_free(jwt);
    kl_jwt_keys_free(keys);
    return st;
}

/* ---- tokens of trusted issuers ---- */

static bool has_unverified_address(const struct kl_account *account)
{
    static const char *const claims[] = {"email", "phone_number"};

    for (size_t i = 0; i < sizeof claims / sizeof claims[0]; i++) {
        if (kl_jwt_item(account->jwt, claims[i], 0) != NULL &&
            !kl_trust_vouches(account->issuer, account->jwt, claims[i])) {
            return true;
        }
    }
    return false;
}

/* Finds the enabled principal that a verified federated token maps to. */
static enum kl_status map(const struct kl_login *l, const struct kl_account *account,
                          struct kl_changes *changes, struct kl_session *out, char *why,
                          size_t why_len)
{
    const enum kl_status st = kl_account_find(l, account, changes, out, why, why_len);

    if (st == KL_OK && out->who.value == NULL) {
        return refuse(why, why_len,
                      has_unverified_address(account)
                          ? "no principal has a federated credential that matches the token; its "
                            "address does not count, because the issuer has not verified it (see "
                            "--controls-addresses)"
                          : "no principal has a federated credential that matches the token's "
                            "issuer and its subject or another claim");
    }
    if (st == KL_OK && ((const Kluis__Item__Principal *)out->who.value)->disabled) {
        out->reason = KL_REASON_PRINCIPAL_DISABLED;
        return refuse(why, why_len, "the principal is disabled or was deleted");
    }
    return st;
}

/* Returns true if `who` is empty, or is the principal's id, client id or name. */
static bool is_named(const char *who, const Kluis__Item__Principal *p)
{
    return who[0] == '\0' || strcasecmp(who, p->id) == 0 || strcasecmp(who, p->app_id) == 0 ||
           strcasecmp(who, p->name) == 0;
}

static enum kl_status check_foreign(const struct kl_login *l, const struct kl_proof *proof,
                                    struct kl_changes *changes, struct kl_session *session,
                                    char *why, size_t why_len)
{
    const Kluis__Item__Principal *p;
    const struct kl_bytes token = kl_bytes_str(proof->foreign);
    struct kl_jwt_want want = {.now_ms = l->now_ms};
    char issuer[512];
    char err[200];
    struct kl_metadata_entry entry = {NULL, NULL};
    const Kluis__Item__TrustedIssuer *trusted;
    struct kl_jwt_keys *keys = NULL;
    struct kl_jwt *jwt = NULL;
    enum kl_status st = kl_jwt_peek(token, "iss", issuer, sizeof issuer);

    st = st == KL_OK ? kl_trust_find(l->view, l->arena, issuer, &entry) : st;
    trusted = entry.value;
    if (token.len > KL_FOREIGN_TOKEN_MAX) {
        (void)snprintf(why, why_len,
                       "the token has %zu bytes, but the limit is %d; let its issuer list fewer "
                       "groups in it",
                       token.len, KL_FOREIGN_TOKEN_MAX);
        st = KL_UNAUTHENTICATED;
    } else if (st == KL_NOT_FOUND) {
        st = refuse(why, why_len, "the token does not come from a trusted issuer");
    } else if (st == KL_OK && trusted->audience[0] == '\0') {
        st = refuse(
            why, why_len,
            "the token's issuer is trusted only for single sign-on, because it has no audience");
    }
    st = st == KL_OK ? kl_jwt_keys_parse(kl_bytes_str(trusted->jwks), &keys, err, sizeof err) : st;
    if (st == KL_OK) {
        want.keys = keys;
        want.issuer = trusted->issuer;
        want.audience = trusted->audience;
        st = kl_jwt_verify(token, &want, &jwt, why, why_len);
    }
    st = st == KL_OK
             ? map(l, &(struct kl_account){trusted, jwt, false}, changes, session, why, why_len)
             : st;
    p = session->who.value;
    if (st == KL_OK && !is_named(proof->client_id, p)) {
        st = refuse(why, why_len,
                    "the token maps to another principal than the one that the client id names");
    }
    st = st == KL_OK
             ? kl_claimed_groups(l->view, l->arena, trusted, jwt, session->groups, why, why_len)
             : st;
    if (st == KL_OK && l->emergency && p->kind == KL_PRINCIPAL_SERVICE) {
        st = kl_credential_name_federated(p, trusted, jwt, session->credential);
    }
    kl_jwt_free(jwt);
    kl_jwt_keys_free(keys);
    return st;
}

/* ---- refresh tokens, authorization codes and device codes ---- */

enum kl_status kl_session_serial(const struct kl_login *l, const struct kl_session *s,
                                 uint64_t *out)
{
    const uint64_t serial = kl_revocation_serial(s->who.value);
    const enum kl_status st =
        kl_issuer_generation(l->view, l->arena, s->who.value, s->origin_id, out);

    if (st == KL_OK && serial > *out) {
        *out = serial;
    }
    return st;
}

/* Loads a ticket's principal and checks that it is still enabled and still has the password or the
 * federated credential that it logged in with. */
static enum kl_status enter(const struct kl_login *l, const char *principal_id,
                            struct kl_session *out, char *why, size_t why_len)
{
    const Kluis__Item__Principal *p;
    const Kluis__Item__Credential *c;
    uint64_t generation = 0;
    enum kl_status st =
        kl_metadata_get(l->view, l->arena, KL_ITEM_PRINCIPAL, principal_id, &out->who);

    p = out->who.value;
    if (st == KL_OK && (p == NULL || p->disabled)) {
        out->reason = KL_REASON_PRINCIPAL_DISABLED;
        return refuse(why, why_len, "the user is disabled or was deleted");
    }
    c = st == KL_OK ? password_of(l, p) : NULL;
    if (c != NULL && strcmp(c->id, out->credential_id) == 0) {
        name_credential(l, c, out);
        return kl_token_is_revoked(p, c->id, out->revocation_serial)
                   ? refuse(why, why_len, "the user's tokens were revoked: log in again")
                   : KL_OK;
    }
    st = st == KL_OK ? kl_sign_on_holds(l->view, l->arena, p, out->credential_id, out->origin_id,
                                        &out->signed_on)
                     : st;
    if (st == KL_OK && out->signed_on) {
        st = kl_issuer_generation(l->view, l->arena, p, out->origin_id, &generation);
    }
    /* Unlike a password, a revoked federated credential can return with the same id. */
    if (st == KL_OK && (!out->signed_on || out->revocation_serial < generation ||
                        kl_token_is_revoked(p, out->origin_id, out->revocation_serial))) {
        return refuse(why, why_len,
                      c == NULL ? "the user's credential or identity provider has changed since "
                                  "the last login: log in again"
                                : "the password has changed since the last login: log in again");
    }
    /* The cluster does not learn when the provider withdraws an account, so the session is short. */
    if (out->ends_ms > l->now_ms + KL_SIGN_ON_LIFE_MS) {
        out->ends_ms = l->now_ms + KL_SIGN_ON_LIFE_MS;
    }
    return st;
}

/* Returns true if the PKCE verifier hashes to the challenge (RFC 7636, method S256). */
static bool is_verifier(const char *verifier, const char *challenge)
{
    char made[KL_CHALLENGE_LEN + 1];

    return kl_pkce_challenge(verifier, made) == KL_OK && strlen(challenge) == KL_CHALLENGE_LEN &&
           CRYPTO_memcmp(made, challenge, KL_CHALLENGE_LEN) == 0;
}

static enum kl_status check_code(const struct kl_login *l, const struct kl_proof *proof,
                                 const Kluis__Item__Ticket *t, struct kl_changes *changes,
                                 struct kl_session *out, char *why, size_t why_len)
{
    if (strcmp(proof->redirect, t->redirect) != 0) {
        return refuse(why, why_len,
                      "the redirect URI differs from the one for which the code was issued");
    }
    if (!is_verifier(proof->verifier, t->challenge)) {
        return refuse(
            why, why_len,
            "the code verifier does not match the code challenge of the authorization request");
    }
    (void)snprintf(out->nonce, sizeof out->nonce, "%s", t->nonce);
    return kl_login_note_use(l, t->principal_id, t->id, t->ends_ms, changes,
                             "the code was used before: log in again", why, why_len);
}

static enum kl_status check_ticket(const struct kl_login *l, const struct kl_proof *proof,
                                   struct kl_changes *changes, struct kl_session *out, char *why,
                                   size_t why_len)
{
    const enum kl_ticket_use use = proof->refresh_token[0] != '\0' ? KL_TICKET_REFRESH
                                   : proof->code[0] != '\0'        ? KL_TICKET_CODE
                                                                   : KL_TICKET_DEVICE;
    const char *text = use == KL_TICKET_REFRESH ? proof->refresh_token
                       : use == KL_TICKET_CODE  ? proof->code
                                                : proof->device_code;
    char principal_id[KL_UUID_LEN + 1] = "";
    Kluis__Item__Ticket *t = NULL;
    uint8_t key[32];
    enum kl_status st = kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, NULL, key);

    st = st == KL_OK          ? kl_ticket_read(l->arena, key, use, text, l->now_ms, &t)
         : st == KL_NOT_FOUND ? KL_UNAUTHENTICATED
                              : st;
    kl_wipe(key, sizeof key);
    if (st == KL_UNAUTHENTICATED && use == KL_TICKET_DEVICE) {
        out->device = KL_DEVICE_EXPIRED;
        return KL_OK;
    }
    if (st != KL_OK) {
        return st == KL_UNAUTHENTICATED ? refuse(why, why_len,
                                                 "the refresh token or code is not valid, has "
                                                 "expired or was revoked; log in again")
                                        : st;
    }
    (void)snprintf(principal_id, sizeof principal_id, "%s", t->principal_id);
    (void)snprintf(out->credential_id, sizeof out->credential_id, "%s", t->credential_id);
    (void)snprintf(out->groups, sizeof out->groups, "%s", t->groups);
    out->revocation_serial = t->revocation_serial;
    out->ends_ms = use == KL_TICKET_REFRESH ? t->ends_ms : l->now_ms + KL_REFRESH_LIFE_MS;
    if (strcmp(t->app, proof->app) != 0) {
        st = refuse(why, why_len,
                    "the refresh token or code was issued to another program (client id)");
    } else if (use == KL_TICKET_CODE) {
        st = check_code(l, proof, t, changes, out, why, why_len);
    } else if (use == KL_TICKET_DEVICE) {
        (void)snprintf(out->audience, sizeof out->audience, "%s", t->audience);
        st = kl_device_take(l, t, changes, out, principal_id);
    }
    return st == KL_OK && out->device == KL_DEVICE_NONE ? enter(l, principal_id, out, why, why_len)
                                                        : st;
}

enum kl_status kl_login_check(const struct kl_login *l, const struct kl_proof *proof,
                              struct kl_changes *changes, struct kl_session *out, char *why,
                              size_t why_len)
{
    *out = (struct kl_session){.device = KL_DEVICE_NONE};
    why[0] = '\0';
    if (proof->secret[0] != '\0') {
        return check_secret(l, proof, out, why, why_len);
    }
    if (proof->password[0] != '\0') {
        return check_password(l, proof, out, why, why_len);
    }
    if (proof->assertion[0] != '\0') {
        return check_assertion(l, proof, changes, out, why, why_len);
    }
    return proof->foreign[0] != '\0' ? check_foreign(l, proof, changes, out, why, why_len)
                                     : check_ticket(l, proof, changes, out, why, why_len);
}

/* ---- tokens ---- */

static enum kl_status sign(struct kl_bytes der, const char *kid, const struct kl_jwt_claim *claims,
                           size_t n, struct kl_buf *out)
{
    const unsigned char *at = der.ptr;
    EVP_PKEY *key;
    enum kl_status st;

    kl_private_enter();
    key = d2i_AutoPrivateKey(NULL, &at, (long)der.len);
    st = key == NULL ? KL_CRYPTO : kl_jwt_sign(key, KL_JWT_RS256, kid, claims, n, out);
    EVP_PKEY_free(key);
    st = kl_private_status(st);
    kl_private_leave();
    return st;
}

static enum kl_status sign_claims(const struct kl_login *l, const struct kl_jwt_claim *claims,
                                  size_t n, struct kl_buf *out)
{
    struct kl_buf der = KL_BUF(8192);
    Kluis__Item__ClusterKey *key = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_signing_key(l->view, l->time_ms, &key, name);

    st = st == KL_OK ? kl_cluster_key_open(l->ring, key, &der) : st;
    st = st == KL_OK ? sign(kl_buf_bytes(&der), name + strlen("sign/"), claims, n, out) : st;
    kl_buf_wipe(&der);
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
}

enum kl_status kl_login_new_id(const struct kl_login *l, char id[KL_UUID_LEN + 1])
{
    uint8_t random[KL_ID_LEN] = {0};
    enum kl_status st = l->entropy->fill(l->entropy->ctx, random, sizeof random);

    kl_uuid_format(random, id);
    return st;
}

enum kl_status kl_login_token(const struct kl_login *l, const struct kl_session *s,
                              const char *audience, struct kl_buf *out, uint64_t *expires_ms)
{
    const Kluis__Item__Principal *p = s->who.value;
    const uint64_t usual_ms = l->now_ms + KL_TOKEN_LIFE_MS;
    const uint64_t ends_ms = s->signed_on && s->ends_ms < usual_ms ? s->ends_ms : usual_ms;
    const char *app = p->app_id[0] == '\0' ? "kluis" : p->app_id;
    char id[KL_UUID_LEN + 1];
    char serial[24], generation_text[24];
    uint64_t generation = 0;
    struct kl_jwt_claim claims[ACCESS_CLAIMS + 4] = {
        {"iss", l->ids.issuer, 0}, {"aud", audience, 0},
        {"tid", l->ids.tenant, 0}, {"oid", p->id, 0},
        {"sub", p->id, 0},         {"appid", app, 0},
        {"iat", NULL, l->now_ms},  {"nbf", NULL, l->now_ms},
        {"exp", NULL, ends_ms},    {"jti", id, 0},
        {"use", KL_USE_ACCESS, 0}, {KL_CLAIM_ORIGIN, s->origin_id, 0},
    };
    size_t n = ACCESS_CLAIMS;
    enum kl_status st = kl_login_new_id(l, id);

    if (st == KL_OK) {
        st = kl_issuer_generation(l->view, l->arena, p, s->origin_id, &generation);
    }
    if (generation != 0) {
        (void)snprintf(generation_text, sizeof generation_text, "%" PRIu64, generation);
        claims[n++] = (struct kl_jwt_claim){KL_CLAIM_GENERATION, generation_text, 0};
    }
    if (p->n_revocations != 0) {
        (void)snprintf(serial, sizeof serial, "%" PRIu64, kl_revocation_serial(p));
        claims[n++] = (struct kl_jwt_claim){KL_CLAIM_SERIAL, serial, 0};
    }
    if (s->groups[0] != '\0') {
        claims[n++] = (struct kl_jwt_claim){KL_CLAIM_GROUPS, s->groups, 0};
    }
    if (s->credential[0] != '\0') {
        claims[n++] = (struct kl_jwt_claim){KL_CLAIM_CREDENTIAL, s->credential, 0};
    }
    st = st == KL_OK ? sign_claims(l, claims, n, out) : st;
    if (st == KL_OK) {
        *expires_ms = ends_ms;
    }
    return st;
}

/* The audience of an ID token is the program's id, which no access token has. */
enum kl_status kl_login_id_token(const struct kl_login *l, const struct kl_session *s,
                                 const char *app, const char *issuer, struct kl_buf *out)
{
    const Kluis__Item__Principal *p = s->who.value;
    const struct kl_jwt_claim claims[] = {
        {"iss", issuer[0] == '\0' ? l->ids.issuer : issuer, 0},
        {"aud", app, 0},
        {"tid", l->ids.tenant, 0},
        {"oid", p->id, 0},
        {"sub", p->id, 0},
        {"name", p->name, 0},
        {"preferred_username", p->name, 0},
        {"upn", p->name, 0},
        {"ver", "2.0", 0},
        {"iat", NULL, l->now_ms},
        {"nbf", NULL, l->now_ms},
        {"exp", NULL, l->now_ms + KL_TOKEN_LIFE_MS},
        /* This claim must be last, because it is omitted when it is empty. */
        {"nonce", s->nonce, 0},
    };

    return sign_claims(l, claims, sizeof claims / sizeof claims[0] - (s->nonce[0] == '\0'), out);
}

static enum kl_status write_ticket(const struct kl_login *l, enum kl_ticket_use use,
                                   const struct kl_session *s, Kluis__Item__Ticket *t,
                                   struct kl_changes *changes, struct kl_buf *out)
{
    uint8_t key[32];
    enum kl_status st = kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, changes, key);

    t->principal_id = ((const Kluis__Item__Principal *)s->who.value)->id;
    t->credential_id = kl_pb_text(s->credential_id);
    t->groups = kl_pb_text(s->groups);
    if (st == KL_OK) {
        st = kl_session_serial(l, s, &t->revocation_serial);
    }
    st = st == KL_OK ? kl_ticket_write(key, use, t, out) : st;
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_login_refresh_token(const struct kl_login *l, const struct kl_session *s,
                                      const char *app, struct kl_changes *changes,
                                      struct kl_buf *out)
{
    Kluis__Item__Ticket t = KLUIS__ITEM__TICKET__INIT;

    t.app = kl_pb_text(app);
    t.ends_ms = s->ends_ms;
    return write_ticket(l, KL_TICKET_REFRESH, s, &t, changes, out);
}

enum kl_status kl_login_code(const struct kl_login *l, const struct kl_session *s,
                             const struct kl_code_for *what, struct kl_changes *changes,
                             struct kl_buf *out)
{
    Kluis__Item__Ticket t = KLUIS__ITEM__TICKET__INIT;
    char id[KL_UUID_LEN + 1];
    enum kl_status st = kl_login_new_id(l, id);

    t.app = kl_pb_text(what->app);
    t.ends_ms = l->now_ms + KL_CODE_LIFE_MS;
    t.id = id;
    t.redirect = kl_pb_text(what->redirect);
    t.challenge = kl_pb_text(what->challenge);
    t.nonce = kl_pb_text(what->nonce);
    return st == KL_OK ? write_ticket(l, KL_TICKET_CODE, s, &t, changes, out) : st;
}
