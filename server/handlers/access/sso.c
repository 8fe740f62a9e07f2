/*
 * Implements the single sign-on methods of the Identity service (server/identity/sso.h). The login
 * pages call SignOnBegin before they send the browser to the provider, and SignOnRedeem and then
 * SignOnEnd when it returns. The client secret and the PKCE verifier stay on the metadata leader.
 */
#include "server/handlers/access/login.h"

#include "common/fetch/fetch.h"
#include "common/pkce.h"
#include "server/handlers/access/trust.h"
#include "server/identity/device.h"
#include "server/identity/sso.h"

#include <stdio.h>

enum {
    BROWSER_LEN = 43,
    STATE_MAX = 1024,
    CODE_MAX = 4096,
    FORM_MAX = 32768, /* Enough for the longest code and settings in percent-encoding. */
    WHY_LEN = 240,
};

/* ---- providers ---- */

static bool add_provider(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__TrustedIssuer *issuer = value;
    const struct kl_call *call = arg;
    Kluis__V1__ProvidersResponse *r = (void *)call->response;

    (void)record;
    if (issuer->client_id[0] != '\0') {
        r->names[r->n_names++] = kl_arena_text(call->arena, issuer->name);
    }
    return r->n_names < KL_ISSUERS_MAX;
}

enum kl_status kl_plan_identity_providers(struct kl_call *call, struct kl_plan *plan)
{
    const unsigned port = call->node->https_port;
    Kluis__V1__ProvidersResponse *r = kl_response(call);
    char url[KL_DOMAIN_MAX + 32];
    enum kl_status st;

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->names = kl_arena_array(call->arena, KL_ISSUERS_MAX, sizeof *r->names);
    }
    if (r == NULL || r->names == NULL) {
        return KL_NO_MEMORY;
    }
    st = kl_item_scan(&call->read->view, kl_metadata_id(), KL_ITEM_TRUST, "", add_provider, call);
    if (st != KL_OK || port == 0) {
        return st;
    }
    if (port == 443) {
        (void)snprintf(url, sizeof url, "https://login.%s", call->node->hosts.domain);
    } else {
        (void)snprintf(url, sizeof url, "https://login.%s:%u", call->node->hosts.domain, port);
    }
    r->login_url = kl_arena_text(call->arena, url);
    return KL_OK;
}

/* ---- sending the browser to the provider ---- */

static enum kl_status add_fields(struct kl_buf *form, const char *const (*fields)[2], size_t n)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        st = kl_form_add(form, fields[i][0], fields[i][1]);
    }
    return st;
}

/* Returns true if the URL is the provider's own redirect URI on this cluster's login host. */
static bool is_callback(const struct kl_host_names *hosts, const char *url, const char *provider)
{
    const char *path = kl_is_login_address(hosts, url) && strlen(url) <= KL_URL_MAX
                           ? strchr(url + strlen("https://"), '/')
                           : NULL;

    return path != NULL && strncmp(path, "/sso/", 5) == 0 && strcmp(path + 5, provider) == 0;
}

static enum kl_status check_begin(struct kl_call *call, const Kluis__V1__SignOnBeginRequest *req)
{
    const struct kl_code_for what = {req->app, req->redirect, req->challenge, req->nonce};

    if (strlen(req->browser) != BROWSER_LEN) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "browser",
                             "the browser's value must have 43 characters");
    }
    if (!is_callback(&call->node->hosts, req->callback, req->provider)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "callback",
                             "the callback must be https://login.DOMAIN/sso/PROVIDER, where DOMAIN "
                             "is the cluster's domain");
    }
    if (kl_text_check(req->state, STATE_MAX) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "state",
                             "with single sign-on, the state must have at most 1024 bytes");
    }
    return req->user_code[0] == '\0' ? kl_login_check_code_for(call, &what) : KL_OK;
}

/* Stores the URL of the authorization request in a string field. `state` ends with a NUL. */
static enum kl_status put_url(struct kl_arena *arena, const struct kl_sign_on *s,
                              const char *callback, const char *state, char **slot)
{
    const char *endpoint = s->provider->authorization_endpoint;
    char challenge[KL_CHALLENGE_LEN + 1] = "";
    const char *const fields[][2] = {
        {"client_id", s->provider->client_id},
        {"redirect_uri", callback},
        {"scope", s->provider->scopes},
        {"state", state},
        {"nonce", s->nonce},
        {"code_challenge", challenge},
        {"code_challenge_method", "S256"},
    };
    struct kl_buf url = KL_BUF(FORM_MAX);
    enum kl_status st = kl_pkce_challenge(s->verifier, challenge);

    st = st == KL_OK ? kl_buf_printf(&url, "%s%cresponse_type=code", endpoint,
                                     strchr(endpoint, '?') == NULL ? '?' : '&')
                     : st;
    st = st == KL_OK ? add_fields(&url, fields, sizeof fields / sizeof fields[0]) : st;
    st = st == KL_OK ? kl_take_text(arena, &url, slot) : st;
    kl_buf_wipe(&url);
    return st;
}

static enum kl_status begin(struct kl_call *call, const struct kl_login *l,
                            const Kluis__Item__SignOnState *request, struct kl_changes *changes)
{
    const Kluis__V1__SignOnBeginRequest *req = (const void *)call->request;
    Kluis__V1__SignOnBeginResponse *r = kl_response(call);
    struct kl_buf state = KL_BUF(KL_TOKEN_MAX);
    struct kl_sign_on s;
    enum kl_status st = kl_sign_on_begin(l, request, req->browser, changes, &state, &s);

    if (st == KL_NOT_FOUND) {
        st = kl_call_field(call, st, "provider",
                           "no trusted issuer with this name offers single sign-on");
    }
    st = st == KL_OK && r == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK ? kl_buf_put_u8(&state, 0) : st;
    st = st == KL_OK ? put_url(call->arena, &s, req->callback, (const char *)state.ptr, &r->url)
                     : st;
    kl_wipe(&s, sizeof s);
    kl_buf_wipe(&state);
    return st;
}

enum kl_status kl_plan_identity_sign_on_begin(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SignOnBeginRequest *req = (const void *)call->request;
    Kluis__Item__SignOnState request = KLUIS__ITEM__SIGN_ON_STATE__INIT;
    struct kl_metadata_entry device = {NULL, NULL};
    struct kl_changes *changes = NULL;
    struct kl_login l;
    enum kl_status st = check_begin(call, req);

    st = st == KL_OK ? kl_login_begin(call, &l, &changes) : st;
    request.provider = req->provider;
    request.callback = req->callback;
    if (req->user_code[0] == '\0') {
        request.app = req->app;
        request.redirect = req->redirect;
        request.challenge = req->challenge;
        request.nonce = req->nonce;
        request.state = req->state;
        request.form_post = req->form_post;
    } else if (st == KL_OK) {
        st = kl_login_find_device(call, &l, req->user_code, &device);
        request.device = st == KL_OK ? device.record->name : request.device;
    }
    st = st == KL_OK ? begin(call, &l, &request, changes) : st;
    return st == KL_OK ? kl_login_finish(call, changes, plan) : st;
}

/* ---- failures ---- */

/* Replaces all but printable ASCII, to which RFC 6749 limits a provider's error texts. */
static void make_printable(char *text)
{
    for (; *text != '\0'; text++) {
        if (*text < ' ' || *text > '~') {
            *text = ' ';
        }
    }
}

/* Ends an attempt for the throttle. Only KL_UNAUTHENTICATED counts against the caller's address. */
static void tried(const struct kl_call *call, const Kluis__Item__SignOnState *state,
                  enum kl_status status)
{
    kl_login_tried(call->node->sign_on_throttle, call, state->id, status);
}

/* Whether the caller can have made up a failure. An error of the provider, or a token that it has
 * really issued, is no guess, and must not delay the logins that follow an outage. */
enum blame { BLAME_PROVIDER, BLAME_CALLER };

/* Refuses a sign-on and logs the cause. `shown` is the message for the user. */
static enum kl_status fail(struct kl_call *call, const Kluis__Item__SignOnState *state,
                           enum blame blame, const char *cause, const char *shown)
{
    (void)snprintf(call->note, sizeof call->note, "single sign-on with provider=%s failed: %s",
                   state->provider, cause);
    make_printable(call->note);
    call->alarming = true;
    tried(call, state, blame == BLAME_CALLER ? KL_UNAUTHENTICATED : KL_OK);
    (void)kl_call_field(call, KL_UNAUTHENTICATED, "provider", shown);
    make_printable(call->explanation);
    return KL_UNAUTHENTICATED;
}

/* Continues a sign-on. The throttle counts each sign-on like a user name, so many people
 * behind one address do not delay each other. */
static enum kl_status resume(struct kl_call *call, const struct kl_login *l, const char *state,
                             const char *browser, struct kl_sign_on *out)
{
    char why[WHY_LEN];
    enum kl_status st = kl_sign_on_resume(l, state, strlen(browser) == BROWSER_LEN ? browser : "",
                                          out, why, sizeof why);

    if (out->state != NULL) {
        (void)snprintf(call->subject, sizeof call->subject, "%s", out->state->provider);
    }
    if (st == KL_UNAUTHENTICATED) {
        return kl_call_field(call, st, "state", why);
    }
    return st == KL_OK
               ? kl_login_may_try(call->node->sign_on_throttle, call, out->state->id, "state")
               : st;
}

/* ---- redeeming the provider's code ---- */

/* The state of SignOnRedeem while the node waits for the provider. */
struct redeem_state {
    struct kl_sign_on sign_on;
    struct kl_redemption redemption;
    struct kl_buf user, password, secret;
};

static void wipe_buffers(void *state)
{
    struct redeem_state *r = state;

    kl_buf_wipe(&r->redemption.form);
    kl_buf_wipe(&r->redemption.id_token);
    kl_buf_wipe(&r->user);
    kl_buf_wipe(&r->password);
    kl_buf_wipe(&r->secret);
}

/* Checks the authorization response. Each provider has its own redirect URI and may name itself in
 * "iss", so that one provider's code is never sent to another (RFC 9700, 4.4.2, and RFC 9207). */
static enum kl_status check_response(struct kl_call *call, const struct kl_sign_on *s)
{
    const Kluis__V1__SignOnRedeemRequest *req = (const void *)call->request;
    char text[400];

    if (strcmp(req->provider, s->state->provider) != 0) {
        (void)snprintf(text, sizeof text,
                       "the response arrived at the redirect URI of another provider");
    } else if ((req->iss[0] != '\0' || s->provider->sends_iss) &&
               strcmp(req->iss, s->provider->issuer) != 0) {
        (void)snprintf(text, sizeof text, "the response's parameter \"iss\" is not %s",
                       s->provider->issuer);
    } else if (req->error[0] != '\0') {
        (void)snprintf(text, sizeof text, "the provider refused the login: %.64s%s%.300s",
                       req->error, req->error_description[0] == '\0' ? "" : ": ",
                       req->error_description);
    } else if (req->code[0] == '\0' || strlen(req->code) > CODE_MAX) {
        (void)snprintf(text, sizeof text, "the response must have a code of 1 to 4096 bytes");
    } else {
        return KL_OK;
    }
    return fail(call, s->state, req->error[0] == '\0' ? BLAME_CALLER : BLAME_PROVIDER, text, text);
}

/* Adds the client's credentials to the token request (RFC 6749, 2.3.1). */
static enum kl_status add_client(const struct kl_login *l, struct redeem_state *r)
{
    const Kluis__Item__TrustedIssuer *p = r->sign_on.provider;
    struct kl_buf *form = &r->redemption.form;
    enum kl_status st = kl_trust_secret(l->view, l->arena, l->ring, p, &r->secret);
    const bool has_secret = r->secret.len != 0;
    const char *secret;

    st = st == KL_OK ? kl_buf_put_u8(&r->secret, 0) : st;
    secret = r->redemption.secret = (const char *)r->secret.ptr;
    if (st == KL_OK && (!has_secret || p->secret_in_body)) {
        st = kl_form_add(form, "client_id", p->client_id);
        st = st == KL_OK && has_secret ? kl_form_add(form, "client_secret", secret) : st;
    } else if (st == KL_OK) {
        st = kl_form_encode(&r->user, p->client_id);
        st = st == KL_OK ? kl_buf_put_u8(&r->user, 0) : st;
        st = st == KL_OK ? kl_form_encode(&r->password, secret) : st;
        st = st == KL_OK ? kl_buf_put_u8(&r->password, 0) : st;
        r->redemption.user = (const char *)r->user.ptr;
        r->redemption.password = (const char *)r->password.ptr;
    }
    return st;
}

static enum kl_status prepare(struct kl_call *call, const struct kl_login *l,
                              struct redeem_state *r)
{
    const Kluis__V1__SignOnRedeemRequest *req = (const void *)call->request;
    const char *const fields[][2] = {
        {"grant_type", "authorization_code"},
        {"code", req->code},
        {"redirect_uri", r->sign_on.state->callback},
        {"code_verifier", r->sign_on.verifier},
    };
    enum kl_status st = add_fields(&r->redemption.form, fields, sizeof fields / sizeof fields[0]);

    r->redemption.url = r->sign_on.provider->token_endpoint;
    r->redemption.ca = r->sign_on.provider->ca;
    r->redemption.deadline_us = call->deadline_us;
    return st == KL_OK ? add_client(l, r) : st;
}

static void start_redeeming(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    struct redeem_state *r = call->state;

    call->node->redeem(call->node->ctx, &r->redemption, done, arg);
}

static enum kl_status redeemed(struct kl_call *call, enum kl_status st, struct kl_bytes unused,
                               struct kl_plan *plan)
{
    const struct redeem_state *r = call->state;
    const char *id_token = (const char *)r->redemption.id_token.ptr;
    Kluis__V1__SignOnRedeemResponse *response = kl_response(call);
    char receipt[KL_DIGEST_HEX_LEN + 1];

    (void)unused;
    plan->step = KL_STEP_REPLY;
    if (st == KL_UNAUTHENTICATED) { /* The cause may name internal hosts, so it is only logged. */
        return fail(call, r->sign_on.state,
                    r->redemption.wrong_code ? BLAME_CALLER : BLAME_PROVIDER, r->redemption.why,
                    "the provider did not confirm the login; start it again, or ask an "
                    "administrator to look for the cause in the cluster's log");
    }
    if (st == KL_EXHAUSTED) {
        return kl_call_field(call, st, "provider",
                             "too many logins are waiting for a provider; reload this page later");
    }
    tried(call, r->sign_on.state, st);
    st = st == KL_OK && response == NULL ? KL_NO_MEMORY : st;
    st = st == KL_OK ? kl_sign_on_receipt(&r->sign_on, id_token, receipt) : st;
    if (st == KL_OK) {
        response->id_token = kl_arena_text(call->arena, id_token);
        response->receipt = kl_arena_text(call->arena, receipt);
    }
    return st;
}

enum kl_status kl_plan_identity_sign_on_redeem(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SignOnRedeemRequest *req = (const void *)call->request;
    struct redeem_state *r = kl_arena_alloc(call->arena, sizeof *r);
    struct kl_changes *changes = NULL;
    struct kl_login l;
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->redemption.form = r->user = r->password = KL_BUF(FORM_MAX);
    r->secret = KL_BUF(KL_CLIENT_SECRET_MAX + 1);
    r->redemption.id_token = KL_BUF(KL_FOREIGN_TOKEN_MAX + 1);
    call->state = r;
    st = kl_arena_defer(call->arena, wipe_buffers, r);
    st = st == KL_OK ? kl_login_begin(call, &l, &changes) : st;
    st = st == KL_OK ? resume(call, &l, req->state, req->browser, &r->sign_on) : st;
    st = st == KL_OK ? check_response(call, &r->sign_on) : st;
    st = st == KL_OK && call->node->redeem == NULL ? KL_UNAVAILABLE : st;
    st = st == KL_OK ? prepare(call, &l, r) : st;
    if (st == KL_OK) {
        *plan = (struct kl_plan){.step = KL_STEP_WAIT, .start = start_redeeming, .then = redeemed};
    }
    return st;
}

/* ---- completing the sign-on ---- */

/* Approves the device login or issues the authorization code for which the sign-on was started. */
static enum kl_status grant(struct kl_call *call, const struct kl_login *l,
                            const Kluis__Item__SignOnState *state, const struct kl_session *session,
                            struct kl_changes *changes)
{
    const Kluis__Item__Principal *user = session->who.value;
    const struct kl_code_for what = {state->app, state->redirect, state->challenge, state->nonce};
    Kluis__V1__SignOnEndResponse *r = kl_response(call);
    struct kl_metadata_entry pending;
    enum kl_status st;

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->name = kl_arena_text(call->arena, user->name);
    r->principal_id = kl_arena_text(call->arena, user->id);
    r->credential = kl_login_credential(call->arena, session);
    if (state->device[0] == '\0') {
        r->form_post = state->form_post;
        r->redirect = kl_arena_text(call->arena, state->redirect);
        r->state = kl_arena_text(call->arena, state->state);
        return kl_login_give_code(l, session, &what, changes, &r->code);
    }
    st = kl_login_not_waiting(call, kl_device_read(l, state->device, &pending));
    if (st == KL_OK) {
        st = kl_device_allow(l, &pending, session, changes);
    }
    return st;
}

static enum kl_status check_receipt(struct kl_call *call, const struct kl_sign_on *s)
{
    static const char wrong[] = "the ID token was not obtained with SignOnRedeem for this login";
    const Kluis__V1__SignOnEndRequest *req = (const void *)call->request;
    char receipt[KL_DIGEST_HEX_LEN + 1];
    const enum kl_status st = kl_sign_on_receipt(s, req->id_token, receipt);

    return st == KL_OK && !kl_digest_is(receipt, req->receipt)
               ? fail(call, s->state, BLAME_CALLER, wrong, wrong)
               : st;
}

/* Refuses an ID token or its user, unless the provider's keys need a refresh first. */
static enum kl_status refuse_token(struct kl_call *call, const struct kl_sign_on *s,
                                   const char *why, enum kl_reason reason, struct kl_plan *plan)
{
    const Kluis__V1__SignOnEndRequest *req = (const void *)call->request;

    (void)kl_call_field(call, KL_UNAUTHENTICATED, "provider", why);
    if (kl_trust_await_key(call, req->id_token, plan) == KL_OK) {
        tried(call, s->state, KL_OK);
        return KL_OK;
    }
    return kl_call_reason(call, reason, fail(call, s->state, BLAME_PROVIDER, why, why));
}

enum kl_status kl_plan_identity_sign_on_end(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__SignOnEndRequest *req = (const void *)call->request;
    struct kl_signed_on user = {.created = false};
    struct kl_sign_on s = {.state = NULL};
    struct kl_changes *changes = NULL;
    struct kl_login l;
    char why[WHY_LEN] = "";
    enum kl_status st = kl_login_begin(call, &l, &changes);
    bool refused = false;

    st = st == KL_OK ? resume(call, &l, req->state, req->browser, &s) : st;
    st = st == KL_OK ? check_receipt(call, &s) : st;
    if (st == KL_OK) {
        st = kl_sign_on_end(&l, &s, req->id_token, changes, &user, why, sizeof why);
        refused = st == KL_UNAUTHENTICATED;
    }
    if (st == KL_OK) {
        tried(call, s.state, KL_OK);
        kl_login_note_duplicate(call, &user.session);
        st = grant(call, &l, s.state, &user.session, changes);
    }
    if (refused) {
        st = refuse_token(call, &s, why, user.session.reason, plan);
    } else if (st == KL_OK && user.created) { /* Every node must know the user before its token. */
        ((Kluis__V1__SignOnEndResponse *)call->response)->created = true;
        st = kl_plan_metadata_changes(call, changes, plan);
    } else if (st == KL_OK) {
        st = kl_login_finish(call, changes, plan);
    }
    kl_wipe(&s, sizeof s);
    return st;
}
