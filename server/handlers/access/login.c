/*
 * Implements the login methods of the Identity service, the list of public signing keys, and
 * Whoami.
 */
#include "server/handlers/access/login.h"

#include "common/fips.h"
#include "server/auth/credentials.h"
#include "server/auth/jwt.h"
#include "server/auth/login_throttle.h"
#include "server/core/calendar.h"
#include "server/handlers/access/groups.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/access/trust.h"
#include "server/identity/device.h"

#include <stdio.h>

/* ---- login throttling ---- */

/* Returns the bytes that identify the client secret or certificate of a login, or no bytes. Every
 * assertion is different, but its header names the key, and a signature cannot be guessed. A
 * password is left out, because it must not be kept under a fast hash. */
static struct kl_bytes credential_of(const struct kl_call *call)
{
    const Kluis__V1__TokenRequest *req = (const void *)call->request;

    if (call->request->descriptor != &kluis__v1__token_request__descriptor) {
        return kl_bytes_str("");
    }
    return req->secret[0] != '\0' ? kl_bytes_str(req->secret)
                                  : kl_bytes_of(req->assertion, strcspn(req->assertion, "."));
}

enum kl_status kl_login_may_try(struct kl_login_throttle *throttle, struct kl_call *call,
                                const char *name, const char *field)
{
    const uint64_t now_ms = call->clock->mono_us(call->clock->ctx) / 1000;
    const struct kl_login_attempt attempt = {name, call->remote, credential_of(call)};
    const uint32_t wait_ms = throttle == NULL ? 0 : kl_login_wait_ms(throttle, &attempt, now_ms);
    char explanation[80];

    if (wait_ms == 0) {
        return KL_OK;
    }
    (void)snprintf(explanation, sizeof explanation, KL_LOGIN_WAIT "%u s",
                   (unsigned)((wait_ms + 999) / 1000));
    return kl_call_field(call, KL_EXHAUSTED, field, explanation);
}

void kl_login_tried(struct kl_login_throttle *throttle, const struct kl_call *call,
                    const char *name, enum kl_status status)
{
    const uint64_t now_ms = call->clock->mono_us(call->clock->ctx) / 1000;
    const struct kl_login_attempt attempt = {name, call->remote, credential_of(call)};

    if (throttle != NULL && (status == KL_OK || status == KL_UNAUTHENTICATED)) {
        kl_login_attempt_ended(throttle, &attempt, status == KL_OK, now_ms);
    }
}

static enum kl_status may_try(struct kl_call *call, const char *name, const char *field)
{
    return kl_login_may_try(call->node->login_throttle, call, name, field);
}

static void tried(const struct kl_call *call, const char *name, enum kl_status status)
{
    kl_login_tried(call->node->login_throttle, call, name, status);
}

/* ---- tokens ---- */

/*
 * Writes the "aud" claim for the audience that a client asks for. An alias gets the claim of the
 * name under the domain, which every node accepts at every name of that API. Refuses any service
 * outside this cluster, because it could not detect that a token was revoked.
 */
static enum kl_status read_audience(struct kl_call *call, const char *asked,
                                    char claim[KL_AUDIENCE_MAX])
{
    static const char scheme[] = "https://";
    const struct kl_host_names *hosts = &call->node->hosts;
    struct kl_host host;

    if (asked[0] == '\0' || strcmp(asked, KL_AUDIENCE) == 0) {
        (void)snprintf(claim, KL_AUDIENCE_MAX, "%s", KL_AUDIENCE);
        return KL_OK;
    }
    if (strncmp(asked, scheme, strlen(scheme)) != 0 ||
        !kl_host_find(hosts, kl_bytes_str(asked + strlen(scheme)), &host) ||
        host.front == KL_FRONT_LOGIN) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "audience",
            "the audience must be \"kluis\", https://vault.DOMAIN, https://management.DOMAIN or "
            "https://graph.DOMAIN, where DOMAIN is the cluster's domain");
    }
    kl_host_audience(hosts, host.front, claim);
    return KL_OK;
}

static enum kl_status check_audience(struct kl_call *call, const char *asked)
{
    char claim[KL_AUDIENCE_MAX];

    return read_audience(call, asked, claim);
}

/* Checks that an application's client id is a UUID, so that the audience of its tokens can never be
 * that of another service. */
static enum kl_status check_app(struct kl_call *call, const char *app)
{
    return kl_subscription_check(app, NULL) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "app",
                               "the application's client id must be a UUID");
}

/* Checks the fields of a user login. `later` means a login with a refresh token, authorization code
 * or device code, which needs `app` and must not have a client id. */
static enum kl_status check_people(struct kl_call *call, const Kluis__V1__TokenRequest *req,
                                   bool later)
{
    enum kl_status st = later || req->app[0] != '\0' ? check_app(call, req->app) : KL_OK;

    if (st == KL_OK && req->issuer[0] != '\0' &&
        !kl_is_login_address(&call->node->hosts, req->issuer)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "issuer",
                           "the issuer must be a URL under https://login.DOMAIN, where DOMAIN is "
                           "the cluster's domain");
    }
    return st == KL_OK && later && req->client_id[0] != '\0'
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "client_id",
                               "the client id must be empty for this kind of login; name the "
                               "application in app")
               : st;
}

static enum kl_status check_proof(struct kl_call *call, const Kluis__V1__TokenRequest *req,
                                  struct kl_proof *out)
{
    const char *const proofs[] = {req->secret,        req->password, req->assertion,  req->foreign,
                                  req->refresh_token, req->code,     req->device_code};
    size_t n = 0;
    size_t which = 0;

    for (size_t i = 0; i < sizeof proofs / sizeof proofs[0]; i++) {
        n += proofs[i][0] != '\0';
        which = proofs[i][0] != '\0' ? i : which;
    }
    if (n != 1 || (req->password[0] != '\0') != (call->route->slot == KL_SLOT_PASSWORD)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "secret",
            "give exactly one credential: secret, assertion, foreign, refresh_token, code or "
            "device_code for Token, or password for UserToken");
    }
    if (which < 3 && req->client_id[0] == '\0') {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "client_id",
            "the client id of a service principal or the name of a user is required");
    }
    if (check_audience(call, req->audience) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    *out = (struct kl_proof){.secret = req->secret,
                             .password = req->password,
                             .assertion = req->assertion,
                             .foreign = req->foreign,
                             .refresh_token = req->refresh_token,
                             .code = req->code,
                             .device_code = req->device_code,
                             .client_id = req->client_id,
                             .app = req->app,
                             .redirect = req->redirect,
                             .verifier = req->verifier};
    return check_people(call, req, which > 3);
}

enum kl_status kl_take_text(struct kl_arena *arena, struct kl_buf *text, char **slot)
{
    const enum kl_status st = kl_buf_put_u8(text, 0);

    *slot = kl_arena_text(arena, st == KL_OK ? (const char *)text->ptr : "");
    kl_buf_wipe(text);
    return st;
}

Kluis__V1__LoginCredential *kl_login_credential(struct kl_arena *arena,
                                                const struct kl_session *session)
{
    const Kluis__Item__Principal *p = session->who.value;
    Kluis__V1__LoginCredential *out =
        kl_arena_message(arena, &kluis__v1__login_credential__descriptor);
    const char *kind = "federated";

    for (size_t i = 0; i < p->n_credentials; i++) {
        if (strcmp(p->credentials[i]->id, session->origin_id) == 0) {
            kind = kl_credential_kind_name(p->credentials[i]);
        }
    }
    if (out != NULL) {
        out->id = kl_arena_text(arena, session->origin_id);
        out->kind = kl_arena_text(arena, kind);
    }
    return out;
}

/* Adds the ID token and the refresh token that an application receives when a user logs in through
 * it. */
static enum kl_status add_user_tokens(const Kluis__V1__TokenRequest *req, const struct kl_login *l,
                                      const struct kl_session *s, struct kl_changes *changes,
                                      Kluis__V1__TokenResponse *r)
{
    struct kl_buf id = KL_BUF(KL_TOKEN_MAX);
    struct kl_buf later = KL_BUF(KL_TOKEN_MAX);
    enum kl_status st = kl_login_id_token(l, s, req->app, req->issuer, &id);

    st = st == KL_OK ? kl_take_text(l->arena, &id, &r->id_token) : st;
    st = st == KL_OK ? kl_login_refresh_token(l, s, req->app, changes, &later) : st;
    st = st == KL_OK ? kl_take_text(l->arena, &later, &r->refresh_token) : st;
    kl_buf_wipe(&id);
    kl_buf_wipe(&later);
    return st;
}

static enum kl_status respond(struct kl_call *call, const struct kl_login *l,
                              const struct kl_session *s, struct kl_changes *changes)
{
    const Kluis__V1__TokenRequest *req = (const void *)call->request;
    const Kluis__Item__Principal *p = s->who.value;
    const char *asked =
        req->audience_is_default && s->audience[0] != '\0' ? s->audience : req->audience;
    char audience[KL_AUDIENCE_MAX];
    Kluis__V1__TokenResponse *r = kl_response(call);
    struct kl_buf token = KL_BUF(KL_TOKEN_MAX);
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    if (s->device != KL_DEVICE_NONE) {
        r->device =
            kl_arena_text(call->arena, s->device == KL_DEVICE_PENDING ? "pending" : "expired");
        /* The throttle would take an empty field for a completed login. */
        return call->arena->no_memory ? KL_NO_MEMORY : KL_OK;
    }
    (void)snprintf(call->subject, sizeof call->subject, "%s",
                   p->app_id[0] == '\0' ? p->name : p->app_id);
    st = read_audience(call, asked, audience);
    st = st == KL_OK ? kl_login_token(l, s, audience, &token, &r->expires_ms) : st;
    /* Clients compare the expiry with the cluster time in the reply. */
    if (st == KL_OK && kl_lag_between(l->time_ms, l->now_ms) != 0) {
        r->calendar_expires_ms = r->expires_ms;
        r->expires_ms += l->time_ms - l->now_ms;
    }
    st = st == KL_OK ? kl_take_text(l->arena, &token, &r->access_token) : st;
    st = st == KL_OK && s->credential_id[0] != '\0' && req->app[0] != '\0'
             ? add_user_tokens(req, l, s, changes, r)
             : st;
    if (st == KL_UNAVAILABLE) {
        st = kl_call_field(call, st, "client_id",
                           "the token signing key is still being created; try again shortly");
    }
    r->principal_id = kl_arena_text(call->arena, p->id);
    r->name = kl_arena_text(call->arena, p->name);
    r->tenant = kl_arena_text(call->arena, l->ids.tenant);
    r->app_id = kl_arena_text(call->arena, p->app_id);
    r->credential = kl_login_credential(call->arena, s);
    kl_buf_wipe(&token);
    return st;
}

enum kl_status kl_login_finish(struct kl_call *call, struct kl_changes *changes,
                               struct kl_plan *plan)
{
    plan->step = KL_STEP_REPLY;
    return kl_changes_count(changes) == 0
               ? KL_OK
               : kl_propose_changes(call, changes, true, kl_item_done, plan);
}

enum kl_status kl_login_begin(struct kl_call *call, struct kl_login *l, struct kl_changes **changes)
{
    enum kl_status st;

    *l = (struct kl_login){.view = &call->read->view,
                           .arena = call->arena,
                           .ring = call->keyring,
                           .entropy = call->entropy,
                           .now_ms = call->login_ms,
                           .time_ms = call->time_ms,
                           .hosts = &call->node->hosts,
                           /* A login never asks for a stale read, so this is an emergency read. */
                           .emergency = call->stale};
    /* Every expiry depends on the cluster time, which is unknown just after a start. */
    st = l->time_ms == 0 ? KL_UNAVAILABLE : kl_cluster_ids(&call->read->view, &l->ids);
    return st == KL_OK ? kl_call_changes(call, changes) : st;
}

void kl_login_note_duplicate(struct kl_call *call, const struct kl_session *session)
{
    if (session->duplicate_id[0] != '\0') {
        (void)snprintf(call->note, sizeof call->note,
                       "one account of a trusted issuer has two principals; keep only one of them "
                       "principal=%s duplicate=%s",
                       ((const Kluis__Item__Principal *)session->who.value)->id,
                       session->duplicate_id);
    }
}

static const char *field_of(const struct kl_proof *proof)
{
    return proof->refresh_token[0] != '\0' ? "refresh_token"
           : proof->code[0] != '\0'        ? "code"
           : proof->device_code[0] != '\0' ? "device_code"
                                           : "client_id";
}

/* Refuses a login with the explanation and the reason code from kl_login_check(). */
static enum kl_status refuse_login(struct kl_call *call, const char *field,
                                   const struct kl_session *session, const char *why)
{
    return kl_call_reason(call, session->reason,
                          kl_call_field(call, KL_UNAUTHENTICATED, field, why));
}

static enum kl_status needs_leader(struct kl_call *call, const char *field)
{
    return kl_call_field(
        call, KL_UNAVAILABLE, field,
        "this node has no leader; until it has one, only services can log in, with "
        "a client secret, an assertion that is valid for at most 15 minutes, or a "
        "token that is signed with a known key of a trusted issuer");
}

/* Returns true if a verified login is that of a service, and needs no write. */
static bool suits_emergency(const struct kl_session *s, const struct kl_changes *changes)
{
    return s->credential[0] != '\0' && kl_changes_count(changes) == 0 &&
           ((const Kluis__Item__Principal *)s->who.value)->kind == KL_PRINCIPAL_SERVICE;
}

static enum kl_status log_in(struct kl_call *call, const struct kl_proof *proof,
                             struct kl_plan *plan)
{
    struct kl_session session = {.device = KL_DEVICE_NONE};
    struct kl_changes *changes = NULL;
    struct kl_login l;
    char why[160];
    enum kl_status st = kl_login_begin(call, &l, &changes);

    if (st == KL_OK) {
        st = kl_login_check(&l, proof, changes, &session, why, sizeof why);
        st = st == KL_UNAUTHENTICATED ? refuse_login(call, field_of(proof), &session, why) : st;
        kl_login_note_duplicate(call, &session);
    }
    if (st == KL_OK && l.emergency && !suits_emergency(&session, changes)) {
        st = needs_leader(call, field_of(proof));
    }
    st = st == KL_OK ? respond(call, &l, &session, changes) : st;
    return st == KL_OK ? kl_login_finish(call, changes, plan) : st;
}

/* The throttling name under which requests for a device code are counted against their address. */
static const char device_code_name[] = "a device code";

/* Counts a completed device login as a successful attempt for its address. A user has approved it,
 * so it was no abuse, and many users may share one address. */
static void count_device_login(struct kl_call *call, enum kl_status status)
{
    const Kluis__V1__TokenRequest *req = (const void *)call->request;
    const Kluis__V1__TokenResponse *r = (const void *)call->response;

    if (status == KL_OK && req->device_code[0] != '\0' && r->device[0] == '\0') {
        tried(call, device_code_name, KL_OK);
    }
}

/* Plans a login. Only credentials that can be guessed are throttled, and only a success with such a
 * credential counts as a successful attempt. */
enum kl_status kl_plan_identity_token(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__TokenRequest *req = (const void *)call->request;
    const bool later = req->client_id[0] == '\0' && req->foreign[0] == '\0';
    /* A token from an external issuer cannot be guessed, and many workloads may share an address,
     * so it is not throttled. The token itself identifies the principal; the client id sent with it
     * must not reset that id's count of failed logins. */
    const char *name = req->foreign[0] == '\0' ? req->client_id : "";
    const bool guessable = name[0] != '\0';
    struct kl_proof proof;
    enum kl_status st = check_proof(call, req, &proof);

    (void)snprintf(call->subject, sizeof call->subject, "%s", later ? req->app : name);
    plan->step = KL_STEP_REPLY;
    st = st == KL_OK && later && call->stale ? needs_leader(call, field_of(&proof)) : st;
    st = st == KL_OK && guessable ? may_try(call, name, "client_id") : st;
    if (st != KL_OK) {
        return st;
    }
    st = log_in(call, &proof, plan);
    if (later) {
        count_device_login(call, st);
    } else if (guessable) {
        tried(call, name, st);
    } else if (st == KL_UNAUTHENTICATED) {
        st = kl_trust_await_key(call, req->foreign, plan);
        /* Only the leader can store the issuer's new keys. */
        st = st == KL_OK && call->stale ? needs_leader(call, "foreign") : st;
    }
    return st;
}

enum kl_status kl_login_confirm_password(struct kl_call *call, const char *password)
{
    static const char field[] = "current_password";
    const struct kl_proof proof = {.secret = "", .password = password, .client_id = call->who->id};
    struct kl_changes *changes = NULL;
    struct kl_session session;
    struct kl_login l;
    char why[160];
    enum kl_status st = password[0] == '\0' ? kl_call_field(call, KL_INVALID_ARGUMENT, field,
                                                            "the current password is required")
                                            : kl_login_begin(call, &l, &changes);

    st = st == KL_OK ? may_try(call, call->who->name, field) : st;
    if (st != KL_OK) {
        return st;
    }
    st = kl_login_check(&l, &proof, changes, &session, why, sizeof why);
    tried(call, call->who->name, st);
    return st == KL_UNAUTHENTICATED
               ? kl_call_field(call, KL_INVALID_ARGUMENT, field,
                               kl_fips_only()
                                   ? "the current password is wrong" KL_PASSWORD_RESET_HINT
                                   : "the current password is wrong")
               : st;
}

/* ---- logins in a browser ---- */

/* Returns true if the text has the form of a PKCE challenge: a SHA-256 digest as 43 base64url
 * characters. */
static bool is_challenge(const char *text)
{
    return strlen(text) == 43 &&
           strspn(text, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_") == 43;
}

enum kl_status kl_login_check_code_for(struct kl_call *call, const struct kl_code_for *req)
{
    const enum kl_status st = check_app(call, req->app);

    if (st != KL_OK) {
        return st;
    }
    if (!is_challenge(req->challenge)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "challenge",
                             "the challenge must be the SHA-256 digest of the code verifier, in "
                             "base64url (PKCE method S256)");
    }
    if (req->redirect[0] == '\0' || kl_text_check(req->redirect, KL_REDIRECT_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "redirect",
                             "the redirect URI must have 1 to 256 bytes");
    }
    return kl_text_check(req->nonce, KL_NONCE_MAX) == KL_OK
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, "nonce",
                               "the nonce must have at most 128 bytes");
}

static enum kl_status check_authorize(struct kl_call *call, const Kluis__V1__AuthorizeRequest *req)
{
    const struct kl_code_for what = {req->app, req->redirect, req->challenge, req->nonce};

    if (req->name[0] == '\0' || req->password[0] == '\0') {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                             "a user name and a password are required");
    }
    return req->user_code[0] == '\0' ? kl_login_check_code_for(call, &what) : KL_OK;
}

enum kl_status kl_login_give_code(const struct kl_login *l, const struct kl_session *s,
                                  const struct kl_code_for *what, struct kl_changes *changes,
                                  char **slot)
{
    struct kl_buf code = KL_BUF(KL_TOKEN_MAX);
    enum kl_status st = kl_login_code(l, s, what, changes, &code);

    st = st == KL_OK ? kl_take_text(l->arena, &code, slot) : st;
    kl_buf_wipe(&code);
    return st;
}

enum kl_status kl_login_not_waiting(struct kl_call *call, enum kl_status st)
{
    return st == KL_NOT_FOUND ? kl_call_field(call, st, "user_code",
                                              "the code is unknown or has expired; enter the code "
                                              "that the application shows, within 15 minutes")
                              : st;
}

static enum kl_status authorize(struct kl_call *call, const Kluis__V1__AuthorizeRequest *req,
                                struct kl_plan *plan)
{
    const struct kl_proof proof = {
        .secret = "", .password = req->password, .assertion = "", .client_id = req->name};
    Kluis__V1__AuthorizeResponse *r = kl_response(call);
    struct kl_session session = {.device = KL_DEVICE_NONE};
    struct kl_changes *changes = NULL;
    struct kl_login l;
    char why[160];
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_login_begin(call, &l, &changes);

    if (st == KL_OK) {
        st = kl_login_check(&l, &proof, changes, &session, why, sizeof why);
        st = st == KL_UNAUTHENTICATED ? refuse_login(call, "name", &session, why) : st;
        r->credential = st == KL_OK ? kl_login_credential(call->arena, &session) : NULL;
    }
    if (st == KL_OK && req->user_code[0] == '\0') {
        const struct kl_code_for what = {req->app, req->redirect, req->challenge, req->nonce};

        st = kl_login_give_code(&l, &session, &what, changes, &r->code);
    } else if (st == KL_OK) {
        struct kl_metadata_entry pending;

        st = kl_login_not_waiting(call, kl_device_find(&l, req->user_code, &pending));
        if (st == KL_OK) {
            st = kl_device_allow(&l, &pending, &session, changes);
        }
    }
    return st == KL_OK ? kl_login_finish(call, changes, plan) : st;
}

enum kl_status kl_plan_identity_authorize(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AuthorizeRequest *req = (const void *)call->request;
    enum kl_status st = check_authorize(call, req);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? may_try(call, req->name, "name") : st;
    if (st != KL_OK) {
        return st;
    }
    st = authorize(call, req, plan);
    tried(call, req->name, st);
    return st;
}

/* ---- device logins, for applications without a browser ---- */

/* Starts a device login. Each request counts as a failed login for its address, which limits the
 * number of pending device codes that one address can create. */
enum kl_status kl_plan_identity_device_code(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__DeviceCodeRequest *req = (const void *)call->request;
    Kluis__V1__DeviceCodeResponse *r = kl_response(call);
    char user_code[KL_USER_CODE_LEN + 2] = "";
    struct kl_buf device_code = KL_BUF(KL_TOKEN_MAX);
    struct kl_changes *changes = NULL;
    struct kl_login l;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : check_app(call, req->app);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->app);
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && call->node->hosts.domain[0] == '\0') {
        st = kl_call_field(call, KL_NOT_ALLOWED, "app",
                           "device login needs the login page, but this node does not serve HTTPS");
    }
    st = st == KL_OK ? check_audience(call, req->audience) : st;
    st = st == KL_OK ? may_try(call, device_code_name, "app") : st;
    if (st != KL_OK) {
        return st;
    }
    tried(call, device_code_name, KL_UNAUTHENTICATED);
    st = kl_login_begin(call, &l, &changes);
    st = st == KL_OK ? kl_device_begin(&l, req->app, req->audience, call->remote, changes,
                                       &device_code, user_code, &r->expires_ms)
                     : st;
    if (st == KL_OK) {
        r->expires_ms += l.time_ms - l.now_ms; /* The reply is in cluster time. */
    }
    if (st == KL_EXHAUSTED) {
        st = kl_call_field(call, st, "app",
                           "the limit of 1000 pending device logins is reached; try again later");
    }
    st = st == KL_OK ? kl_take_text(call->arena, &device_code, &r->device_code) : st;
    r->user_code = kl_arena_text(call->arena, user_code);
    kl_buf_wipe(&device_code);
    return st == KL_OK ? kl_login_finish(call, changes, plan) : st;
}

enum kl_status kl_login_find_device(struct kl_call *call, const struct kl_login *l,
                                    const char *user_code, struct kl_metadata_entry *out)
{
    static const char name[] = "a user code";
    enum kl_status st = may_try(call, name, "user_code");

    if (st != KL_OK) {
        return st;
    }
    st = kl_device_find(l, user_code, out);
    tried(call, name, st == KL_NOT_FOUND ? KL_UNAUTHENTICATED : st);
    return kl_login_not_waiting(call, st);
}

enum kl_status kl_plan_identity_find_device_code(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__FindDeviceCodeRequest *req = (const void *)call->request;
    Kluis__V1__FindDeviceCodeResponse *r = kl_response(call);
    struct kl_metadata_entry e = {NULL, NULL};
    struct kl_changes *changes = NULL;
    struct kl_login l;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_login_begin(call, &l, &changes);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_login_find_device(call, &l, req->user_code, &e) : st;
    if (st == KL_OK) {
        const Kluis__Item__Device *d = ((const Kluis__Item__Assertion *)e.value)->device;

        r->app = kl_arena_text(call->arena, d->app);
        r->address = kl_arena_text(call->arena, d->address);
    }
    return st;
}

/* ---- public keys that verify tokens ---- */

static bool show_key(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__ClusterKey *key = value;
    const struct kl_call *call = arg;
    Kluis__V1__KeysResponse *r = (void *)call->response;
    Kluis__V1__SigningKey *to = r->keys[r->n_keys++];

    to->kid = kl_arena_text(call->arena, record->name + strlen("sign/"));
    to->public_key = kl_arena_bytes(call->arena, kl_pb_view(key->public_key));
    return r->n_keys < KL_JWKS_KEYS_MAX;
}

enum kl_status kl_plan_identity_keys(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__KeysResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->keys =
            kl_arena_messages(call->arena, &kluis__v1__signing_key__descriptor, KL_JWKS_KEYS_MAX);
    }
    if (r == NULL || r->keys == NULL) {
        return KL_NO_MEMORY;
    }
    return kl_item_scan(&call->read->view, kl_metadata_id(), KL_ITEM_KEY, "sign/", show_key, call);
}

/* ---- Whoami ---- */

/* Writes the permissions as a comma-separated list of names, as in the configuration file. */
static enum kl_status put_permissions(struct kl_arena *arena, uint64_t permission_mask, char **slot)
{
    struct kl_buf text = KL_BUF(4096);
    enum kl_status st = KL_OK;

    for (unsigned i = 1; st == KL_OK && i < 64; i++) {
        if ((permission_mask >> i & 1) != 0) {
            st = kl_buf_printf(&text, "%s%s", text.len == 0 ? "" : ", ",
                               kl_permission_name((enum kl_permission)i));
        }
    }
    st = st == KL_OK ? kl_take_text(arena, &text, slot) : st;
    kl_buf_wipe(&text);
    return st;
}

enum kl_status kl_plan_identity_whoami(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__WhoamiResponse *r = kl_response(call);
    const struct kl_who *who = call->who;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_add_tenant(call, &r->tenant);

    plan->step = KL_STEP_REPLY;
    if (st != KL_OK) {
        return st;
    }
    if (who == NULL) {
        r->kind = kl_arena_text(call->arena, "token");
        r->name = kl_arena_text(call->arena, call->principal->name);
        return put_permissions(call->arena, call->principal->permission_mask, &r->rights);
    }
    r->kind = kl_arena_text(call->arena, who->kind == KL_PRINCIPAL_USER ? "user" : "service");
    r->principal_id = kl_arena_text(call->arena, who->id);
    r->name = kl_arena_text(call->arena, who->name);
    r->expires_ms = call->token_expires_ms;
    return kl_whoami_access(call, r);
}
