/*
 * Serves the browser login pages for two OAuth flows. In the authorization code flow, a program on
 * the user's machine receives a code at a loopback address. In the device code flow, the user types
 * a code that a program shows. The pages use no scripts or external resources, and escape all
 * request data. In both flows the user enters a password or goes to an identity provider for single
 * sign-on (server/identity/sso.h). The portal uses the authorization code flow for the latter.
 * Three checks prevent cross-site request forgery: a SameSite cookie, the Origin header, and a form
 * token. The token is an HMAC of the page's URL, keyed with the cookie's value, so nodes store no
 * state for a page.
 */
#include "server/gateway/login/forms.h"
#include "server/gateway/portal.h"

#include "common/base64.h"
#include "common/names.h"
#include "server/gateway/gate_impl.h"
#include "server/handlers/node_view.h"
#include "server/identity/login.h"

#include <ctype.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <strings.h>

enum { SEED_LEN = 43, STATE_MAX = 2048, PAGE_MAX = 32768 };

static const char cookie_name[] = "__Host-kluis-login=";
/* The client id of the portal, as in client/portal/api.js. */
static const char portal_id[] = "6b6c7569-7300-4000-8000-706f7274616c";
/* The base64url alphabet. */
static const char digits[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-_";

/* ---- escaping ---- */

/* Escapes text for use in HTML content or a quoted attribute. */
static const char *escaped(struct kl_exchange *x, const char *text)
{
    struct kl_buf out = KL_BUF(PAGE_MAX);
    enum kl_status st = KL_OK;
    const char *kept;

    for (; st == KL_OK && *text != '\0'; text++) {
        st = strchr("<>&\"'", *text) != NULL ? kl_buf_printf(&out, "&#%d;", (unsigned char)*text)
                                             : kl_buf_put_u8(&out, (uint8_t)*text);
    }
    kept = st == KL_OK ? kl_gate_text(x, "%.*s", (int)out.len, (const char *)out.ptr) : "";
    kl_buf_wipe(&out);
    return kept;
}

/* Percent-encodes text for use in a URL's query. */
static const char *percent(struct kl_exchange *x, const char *text)
{
    struct kl_buf out = KL_BUF(PAGE_MAX);
    enum kl_status st = KL_OK;
    const char *kept;

    for (; st == KL_OK && *text != '\0'; text++) {
        st = strchr(digits, *text) != NULL
                 ? kl_buf_put_u8(&out, (uint8_t)*text)
                 : kl_buf_printf(&out, "%%%02X", (unsigned)(unsigned char)*text);
    }
    kept = st == KL_OK ? kl_gate_text(x, "%.*s", (int)out.len, (const char *)out.ptr) : "";
    kl_buf_wipe(&out);
    return kept;
}

/* ---- rendering a page ---- */

static const char style[] =
    "body{font:16px/1.5 sans-serif;max-width:26em;margin:10vh auto;padding:0 "
    "1em;color:#222;background:#fff}"
    "label,input,button{display:block;width:100%;box-sizing:border-box;font:inherit}"
    "input{margin:.2em 0 1em;padding:.5em;border:1px solid #888;border-radius:4px}"
    "button{padding:.6em;border:0;border-radius:4px;background:#0b5cad;color:#fff}"
    "form+form button{margin-top:1em}.wrong{color:#a00}";

/* Returns a page's security headers, followed by `more`. `goes` is an additional origin that the
 * page's form may submit or redirect to, or "". */
static const char *headers_of(struct kl_exchange *x, const char *goes, const char *more)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    unsigned char text[2 * EVP_MAX_MD_SIZE];
    unsigned n = 0;

    if (EVP_Digest(style, strlen(style), digest, &n, EVP_sha256(), NULL) != 1) {
        n = 0; /* Without the hash, the browser only ignores the page's style sheet. */
    }
    (void)EVP_EncodeBlock(text, digest, (int)n);
    return kl_gate_text(x,
                        "Content-Security-Policy: default-src 'none'; style-src 'sha256-%s'; "
                        "form-action 'self'%s%s; frame-ancestors 'none'; base-uri 'none'\r\n"
                        "X-Frame-Options: DENY\r\nReferrer-Policy: same-origin\r\n%s",
                        (const char *)text, goes[0] == '\0' ? "" : " ", goes, more);
}

struct page {
    unsigned status;
    const char *title; /* The page title, as HTML that is already escaped. */
    const char *goes;  /* An additional origin that the page's form may lead to, or "". */
    const char *more;  /* Extra header lines for the response. */
};

/* State of a login attempt while its RPC calls are in progress. */
struct trying {
    const char *name;
    const char *origin; /* The program's origin, in the authorization code flow. */
    const char *password, *user_code, *app, *address; /* Only the device code flow uses these. */
    /* The providers for single sign-on, or NULL if this node could not read them. */
    const Kluis__V1__ProvidersResponse *providers;
    void (*next)(struct kl_exchange *x); /* Continues the route after the providers were read. */
    const char *cookie; /* The Set-Cookie header for a browser that goes to a provider, or "". */
};

static char *text(const char *s)
{
    /* protobuf-c fields are not const, but serialising only reads them. */
    return (char *)(uintptr_t)s;
}

static void show(struct kl_exchange *x, const struct page *p, const char *content)
{
    const char *headers = headers_of(x, p->goes, p->more);
    const char *html = kl_gate_text(
        x,
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><title>%s</title>"
        "<meta name=\"viewport\" content=\"width=device-width\"><style>%s</style></head>"
        "<body><h1>%s</h1>%s</body></html>\n",
        p->title, style, p->title, content);

    if (x->arena.no_memory) {
        kl_login_failed(x, KL_NO_MEMORY, NULL);
    } else {
        kl_gate_answer_text(x, p->status, headers, "text/html; charset=utf-8", html);
    }
}

/* Sends the browser to another site with a page instead of a redirect. Browsers apply the
 * form-action policy of the last form to every redirect after it, and neither this host nor a
 * provider can know the whole chain. */
static void move_on(struct kl_exchange *x, const char *title, const char *url, const char *more)
{
    const struct page page = {200, title, "",
                              kl_gate_text(x, "Refresh: 0; url=%s\r\n%s", url, more)};

    show(x, &page, kl_gate_text(x, "<p><a href=\"%s\">Continue</a></p>", escaped(x, url)));
}

static void show_wrong(struct kl_exchange *x, unsigned status, const char *text)
{
    const struct page page = {status, "Login failed", "", ""};

    show(x, &page, kl_gate_text(x, "<p>%s</p>", escaped(x, text)));
}

/* Returns an HTML paragraph that explains a failed RPC call, and sets the page's HTTP status and
 * Retry-After header. */
static const char *failure(struct kl_exchange *x, enum kl_status st, const Kluis__V1__Reply *reply,
                           struct page *page)
{
    const char *limit = kl_gate_explanation(reply);
    const char *said = limit[0] == '\0' ? kl_status_info(st)->text : limit;

    page->status = st == KL_UNAUTHENTICATED || st == KL_NOT_FOUND || st == KL_INVALID_ARGUMENT ? 400
                   : st == KL_EXHAUSTED                                                        ? 429
                                        : 503;
    page->more = page->status == 400 ? "" : kl_login_retry(x, reply);
    return kl_gate_text(x, "<p class=\"wrong\" role=\"alert\">%c%s.</p>",
                        toupper((unsigned char)said[0]), escaped(x, said + 1));
}

static void show_failure(struct kl_exchange *x, enum kl_status st, const Kluis__V1__Reply *reply)
{
    struct page page = {.title = "Login failed", .goes = "", .more = ""};

    show(x, &page, failure(x, st, reply, &page));
}

/* ---- protection against cross-site request forgery ---- */

/* Returns the value of the login cookie, or "" if it is absent or malformed. */
static const char *seed_of(struct kl_exchange *x)
{
    const char *all = kl_http_header(x->head, "Cookie");
    const char *at = all == NULL ? NULL : strstr(all, cookie_name);

    if (at == NULL || (at != all && at[-1] != ' ' && at[-1] != ';')) {
        return "";
    }
    at += strlen(cookie_name);
    return strspn(at, digits) == SEED_LEN ? kl_gate_text(x, "%.*s", (int)SEED_LEN, at) : "";
}

/* Returns the form token: an HMAC of the page's URL, keyed with the cookie's value. Returns "" if
 * memory runs out. */
static const char *token_for(struct kl_exchange *x, const char *seed)
{
    const char *where = kl_gate_text(x, "%s?%s", x->head->path, x->head->query);
    char *out = kl_arena_alloc(&x->arena, SEED_LEN + 1);
    uint8_t digest[EVP_MAX_MD_SIZE];
    unsigned n = 0;

    if (out == NULL || HMAC(EVP_sha256(), seed, (int)strlen(seed), (const unsigned char *)where,
                            strlen(where), digest, &n) == NULL) {
        return "";
    }
    kl_base64url_encode(kl_bytes_of(digest, n), out);
    return out;
}

/* Returns the value of the login cookie, and sets *cookie to a Set-Cookie header if the browser has
 * none yet. An existing cookie is kept, because several login pages may be open. */
static const char *need_seed(struct kl_exchange *x, const char **cookie)
{
    const char *seed = seed_of(x);
    char made[SEED_LEN + 1];
    uint8_t random[32];

    *cookie = "";
    if (seed[0] == '\0') {
        if (x->o->entropy->fill(x->o->entropy->ctx, random, sizeof random) != KL_OK) {
            /* Fail the request, because a form without a random token would be unsafe. */
            x->arena.no_memory = true;
            return "";
        }
        kl_base64url_encode(kl_bytes_of(random, sizeof random), made);
        seed = kl_gate_text(x, "%s", made);
        *cookie = kl_gate_text(x, "Set-Cookie: %s%s; Path=/; Secure; HttpOnly; SameSite=Lax\r\n",
                               cookie_name, seed);
    }
    return seed;
}

/* Returns the hidden token field for a form, and sets *cookie like need_seed(). */
static const char *guard(struct kl_exchange *x, const char **cookie)
{
    return kl_gate_text(x, "<input type=\"hidden\" name=\"token\" value=\"%s\">",
                        token_for(x, need_seed(x, cookie)));
}

/* Reads a form and verifies its Origin header, cookie and token. On failure, answers the request
 * and returns false. */
static bool read_ours(struct kl_exchange *x, struct kl_form *form)
{
    const char *origin = kl_http_header(x->head, "Origin");
    const char *seed = seed_of(x);
    const char *expected;
    const char *token;

    if (!kl_form_read(x, form)) {
        return false;
    }
    expected = token_for(x, seed);
    token = kl_form_get(form, "token");
    if (origin != NULL && strcasecmp(origin, kl_gate_url(x, KL_FRONT_LOGIN)) == 0 &&
        seed[0] != '\0' && strlen(expected) == SEED_LEN && strlen(token) == SEED_LEN &&
        CRYPTO_memcmp(expected, token, SEED_LEN) == 0) {
        return true;
    }
    show_wrong(x, 403,
               "The form did not come from this login page, or the browser blocks cookies. Open "
               "the page again.");
    return false;
}

static const char who_fields[] =
    "<label for=\"name\">Name</label>"
    "<input id=\"name\" name=\"name\" value=\"%s\" autocomplete=\"username\" required autofocus>"
    "<label for=\"password\">Password</label>"
    "<input id=\"password\" name=\"password\" type=\"password\" autocomplete=\"current-password\" "
    "required>"
    "<button>%s</button></form>";

/* ---- going to an identity provider ---- */

static void got_providers(struct kl_exchange *x, enum kl_status status,
                          const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    struct trying *t = x->state;

    (void)status;
    (void)reply;
    x->rpc->only = 0;
    t->providers = (const void *)response;
    t->next(x);
}

/* Creates the route's state, reads the providers and then calls `next`. It reads this node's own
 * replica, so a page appears even while the cluster has no leader. */
static void with_providers(struct kl_exchange *x, void (*next)(struct kl_exchange *x))
{
    const Kluis__V1__ProvidersRequest r = KLUIS__V1__PROVIDERS_REQUEST__INIT;
    struct trying *t = kl_arena_alloc(&x->arena, sizeof *t);

    if (t == NULL) {
        kl_login_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    t->next = next;
    x->state = t;
    x->rpc->only = x->o->node->node_id;
    kl_gate_ask(x, KL_RPC(Identity, Providers), &r.base, got_providers);
}

static void list_providers(struct kl_exchange *x)
{
    const struct trying *t = x->state;
    json_t *names;

    if (t->providers == NULL) {
        kl_login_failed(x, KL_UNAVAILABLE, NULL);
        return;
    }
    names = json_array();
    for (size_t i = 0; i < t->providers->n_names; i++) {
        (void)json_array_append_new(names, json_string(t->providers->names[i]));
    }
    kl_gate_answer(x, 200, "", json_pack("{s:o}", "providers", names));
}

void kl_login_providers(struct kl_exchange *x)
{
    with_providers(x, list_providers);
}

/* Returns a form with the hidden fields and a button for each provider, or "" if there is none. */
static const char *provider_form(struct kl_exchange *x, const char *hidden, const char *action)
{
    const Kluis__V1__ProvidersResponse *providers = ((const struct trying *)x->state)->providers;
    const char *buttons = "";

    for (size_t i = 0; providers != NULL && i < providers->n_names; i++) {
        const char *name = escaped(x, providers->names[i]);

        buttons = kl_gate_text(x, "%s<button name=\"provider\" value=\"%s\">%s with %s</button>",
                               buttons, name, action, name);
    }
    return buttons[0] == '\0'
               ? ""
               : kl_gate_text(x, "<form method=\"post\">%s%s</form>", hidden, buttons);
}

static void begun(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                  const ProtobufCMessage *response)
{
    const Kluis__V1__SignOnBeginResponse *r = (const void *)response;

    if (status == KL_OK) {
        move_on(x, "Going to the identity provider", r->url,
                ((const struct trying *)x->state)->cookie);
    } else {
        show_failure(x, status, reply);
    }
}

static bool wants_form(const struct kl_exchange *x)
{
    return strcmp(kl_gate_query(x, "response_mode"), "form_post") == 0;
}

/* Starts a single sign-on for the device login with this user code or, if that is "", for the
 * authorization request in the query. */
static void go_to_provider(struct kl_exchange *x, const char *provider, const char *user_code)
{
    Kluis__V1__SignOnBeginRequest r = KLUIS__V1__SIGN_ON_BEGIN_REQUEST__INIT;
    struct trying *t = x->state;

    r.provider = text(provider);
    r.browser = text(need_seed(x, &t->cookie));
    r.callback = kl_gate_text(x, "%s/sso/%s", kl_gate_url(x, KL_FRONT_LOGIN), provider);
    r.user_code = text(user_code);
    r.app = text(kl_gate_query(x, "client_id"));
    r.redirect = text(kl_gate_query(x, "redirect_uri"));
    r.challenge = text(kl_gate_query(x, "code_challenge"));
    r.nonce = text(kl_gate_query(x, "nonce"));
    r.state = text(kl_gate_query(x, "state"));
    r.form_post = wants_form(x);
    kl_gate_ask(x, KL_RPC(Identity, SignOnBegin), &r.base, begun);
}

/* ---- the authorization code flow ---- */

/* Returns true if `url` is an http URL on localhost or 127.0.0.1. Sets *origin to the URL without
 * its path. */
static bool is_loopback(struct kl_exchange *x, const char *url, const char **origin)
{
    static const char *const hosts[] = {"http://localhost", "http://127.0.0.1"};
    const char *path = kl_gate_text(x, "%s/.~", digits);
    const char *at = NULL;
    uint64_t port;

    for (size_t i = 0; i < sizeof hosts / sizeof hosts[0]; i++) {
        at = strncmp(url, hosts[i], strlen(hosts[i])) == 0 ? url + strlen(hosts[i]) : at;
    }
    if (at != NULL && at[0] == ':') {
        const size_t n = strspn(at + 1, "0123456789");

        if (kl_number_parse(kl_gate_text(x, "%.*s", (int)n, at + 1), 1, 65535, &port) != KL_OK) {
            return false;
        }
        at += 1 + n;
    }
    if (at == NULL || strlen(url) > KL_REDIRECT_MAX || (at[0] != '\0' && at[0] != '/') ||
        at[strspn(at, path)] != '\0') {
        return false;
    }
    *origin = kl_gate_text(x, "%.*s", (int)(at - url), url);
    return true;
}

static bool is_portal(struct kl_exchange *x, const char *url)
{
    return strcmp(url, kl_gate_text(x, "%s/portal/", kl_portal_origin(x))) == 0;
}

/* Returns true if `url` may receive codes, and sets *origin like is_loopback(). */
static bool is_receiver(struct kl_exchange *x, const char *url, const char **origin)
{
    *origin = kl_portal_origin(x);
    return is_portal(x, url) || is_loopback(x, url, origin);
}

struct param {
    const char *name, *value;
};

/* The way back to the program that made an authorization request. */
struct way_back {
    const char *to, *origin, *state;
    bool form;          /* The program asked for response_mode=form_post. */
    bool from_provider; /* The browser has just come from an identity provider. */
};

static struct way_back way_in_query(struct kl_exchange *x, const char *origin)
{
    return (struct way_back){kl_gate_query(x, "redirect_uri"), origin, kl_gate_query(x, "state"),
                             wants_form(x), false};
}

/*
 * Sends the browser back to the program with a code or an error. Uses a redirect, or with
 * response_mode=form_post a form, which keeps the code out of the browser's history. The user must
 * submit that form, because the page has no scripts.
 */
static void send_back(struct kl_exchange *x, struct way_back way, const char *title,
                      const struct param what[2])
{
    const struct param all[] = {what[0], what[1], {"state", way.state}};
    const struct page page = {200, title, way.origin, ""};
    const char *fields = "";

    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++) {
        if (all[i].value[0] == '\0') {
            continue;
        }
        fields = way.form ? kl_gate_text(x, "%s<input type=\"hidden\" name=\"%s\" value=\"%s\">",
                                         fields, all[i].name, escaped(x, all[i].value))
                          : kl_gate_text(x, "%s%c%s=%s", fields, fields[0] == '\0' ? '?' : '&',
                                         all[i].name, percent(x, all[i].value));
    }
    if (way.form) {
        show(
            x, &page,
            kl_gate_text(x,
                         "<p>The program at %s is waiting for the result.</p><form method=\"post\" "
                         "action=\"%s\">%s<button autofocus>Back to the program</button></form>",
                         way.origin, way.to, fields));
    } else if (way.from_provider) {
        move_on(x, title, kl_gate_text(x, "%s%s", way.to, fields), "");
    } else if (x->arena.no_memory) {
        kl_login_failed(x, KL_NO_MEMORY, NULL);
    } else {
        kl_gate_answer_text(x, 302, kl_gate_text(x, "Location: %s%s\r\n", way.to, fields),
                            "text/plain", "");
    }
}

static void send_error(struct kl_exchange *x, const char *origin, const char *error,
                       unsigned number, const char *why)
{
    const struct param what[] = {
        {"error", error}, {"error_description", kl_gate_text(x, "AADSTS%u: %s", number, why)}};

    send_back(x, way_in_query(x, origin), "Login failed", what);
}

/* Validates the query of an authorization request. On failure, answers the request and returns
 * false. Once redirect_uri is known to be safe, protocol errors are sent to the program. */
static bool check_request(struct kl_exchange *x, const char **origin)
{
    const char *challenge = kl_gate_query(x, "code_challenge");
    const char *mode = kl_gate_query(x, "response_mode");
    const char *to = kl_gate_query(x, "redirect_uri");
    struct kl_cluster_ids ids;

    if (!kl_login_tenant(x, &ids) || !kl_login_app(x, kl_gate_query(x, "client_id"))) {
        return false;
    }
    if (!is_receiver(x, to, origin) ||
        (is_portal(x, to) && strcmp(kl_gate_query(x, "client_id"), portal_id) != 0)) {
        show_wrong(x, 400,
                   "AADSTS50011: The redirect_uri must be http://localhost or http://127.0.0.1, "
                   "with any port, because codes are sent only to programs on the same machine.");
        return false;
    }
    if (strlen(kl_gate_query(x, "state")) > STATE_MAX ||
        strlen(kl_gate_query(x, "nonce")) > KL_NONCE_MAX) {
        show_wrong(x, 400,
                   "AADSTS90014: The state has more than 2048 bytes, or the nonce more than 128.");
        return false;
    }
    if (strcmp(kl_gate_query(x, "response_type"), "code") != 0 ||
        (mode[0] != '\0' && strcmp(mode, "query") != 0 && !wants_form(x))) {
        send_error(
            x, *origin, "unsupported_response_type", 70005,
            "The response_type must be code, and the response_mode must be query or form_post.");
        return false;
    }
    if (strlen(challenge) != SEED_LEN || strspn(challenge, digits) != SEED_LEN ||
        strcmp(kl_gate_query(x, "code_challenge_method"), "S256") != 0) {
        send_error(x, *origin, "invalid_request", 9002325,
                   "Proof Key for Code Exchange is required, with the method S256.");
        return false;
    }
    return true;
}

/* Shows the login form. `wrong` is HTML that describes the previous attempt's error, or "". */
static void show_authorize(struct kl_exchange *x, struct page *page, const char *name,
                           const char *wrong)
{
    const char *cookie = "";
    const char *hidden = guard(x, &cookie);
    const char *fields = kl_gate_text(x, who_fields, escaped(x, name), "Log in");
    const bool portal = is_portal(x, kl_gate_query(x, "redirect_uri"));

    page->title = "Log in";
    page->more = kl_gate_text(x, "%s%s", page->more, cookie);
    show(x, page,
         kl_gate_text(x, "<p>%s, at %s, asks you to log in.</p>%s<form method=\"post\">%s%s%s",
                      portal ? "The portal" : "A program on this machine", page->goes, wrong,
                      hidden, fields, provider_form(x, hidden, "Sign in")));
}

static void offer_login(struct kl_exchange *x)
{
    const char *provider = kl_gate_query(x, "domain_hint");
    struct page page = {.status = 200, .more = ""};

    if (!check_request(x, &page.goes)) {
        return;
    }
    /* Only the portal may skip this page. A provider that remembers the user asks nothing, so any
     * local program could otherwise get a code without the user's consent. */
    if (provider[0] != '\0' && is_portal(x, kl_gate_query(x, "redirect_uri"))) {
        go_to_provider(x, provider, "");
    } else {
        show_authorize(x, &page, kl_gate_query(x, "login_hint"), "");
    }
}

void kl_login_authorize(struct kl_exchange *x)
{
    with_providers(x, offer_login);
}

static void authorized(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                       const ProtobufCMessage *response)
{
    const Kluis__V1__AuthorizeResponse *r = (const void *)response;
    const struct trying *t = x->state;
    struct page page = {.goes = t->origin, .more = ""};

    if (status == KL_OK) {
        const struct param what[] = {{"code", r->code}, {"", ""}};

        kl_http_known(x->http);
        send_back(x, way_in_query(x, t->origin), "You are logged in", what);
    } else {
        show_authorize(x, &page, t->name, failure(x, status, reply, &page));
    }
}

static void authorize(struct kl_exchange *x)
{
    Kluis__V1__AuthorizeRequest r = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    struct trying *t = x->state;
    struct kl_form form;

    if (!check_request(x, &t->origin) || !read_ours(x, &form)) {
        return;
    }
    if (kl_form_get(&form, "provider")[0] != '\0') {
        go_to_provider(x, kl_form_get(&form, "provider"), "");
        return;
    }
    t->name = kl_form_get(&form, "name");
    r.name = text(t->name);
    r.password = text(kl_form_get(&form, "password"));
    r.app = text(kl_gate_query(x, "client_id"));
    r.redirect = text(kl_gate_query(x, "redirect_uri"));
    r.challenge = text(kl_gate_query(x, "code_challenge"));
    r.nonce = text(kl_gate_query(x, "nonce"));
    kl_gate_ask(x, KL_RPC(Identity, Authorize), &r.base, authorized);
}

void kl_login_authorized(struct kl_exchange *x)
{
    with_providers(x, authorize);
}

/* ---- the device code flow ---- */

/* Returns a display name for a well-known client id, or else the id. The name is only a hint,
 * because any program can claim any client id. */
static const char *program_name(struct kl_exchange *x, const char *app)
{
    static const struct {
        const char *app, *name;
    } known[] = {{"04b07795-8ddb-461a-bbee-02f9e1bf7b46", "Azure CLI"},
                 {"1950a258-227b-4e31-a9cf-717495945fc2", "Azure PowerShell"}};

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        if (strcasecmp(known[i].app, app) == 0) {
            return kl_gate_text(x, "%s (%s)", known[i].name, known[i].app);
        }
    }
    return app;
}

static void show_code_form(struct kl_exchange *x, struct page *page, const char *wrong)
{
    const char *cookie = "";
    const char *hidden = guard(x, &cookie);

    page->title = "Enter the code";
    page->more = kl_gate_text(x, "%s%s", page->more, cookie);
    show(x, page,
         kl_gate_text(x,
                      "<p>Enter the code shown by the program that you started.</p>%s<form "
                      "method=\"post\">%s<label for=\"user_code\">Code</label><input "
                      "id=\"user_code\" name=\"user_code\" autocomplete=\"off\" required "
                      "autofocus><button>Next</button></form>",
                      wrong, hidden));
}

void kl_login_device(struct kl_exchange *x)
{
    struct page page = {200, "", "", ""};

    show_code_form(x, &page, "");
}

/* Shows the approval form, with the name and address of the program that requests access. */
static void show_allow(struct kl_exchange *x, struct page *page, const char *wrong)
{
    const struct trying *t = x->state;
    const char *cookie = "";
    const char *hidden =
        kl_gate_text(x, "%s<input type=\"hidden\" name=\"user_code\" value=\"%s\">",
                     guard(x, &cookie), escaped(x, t->user_code));
    const char *fields = kl_gate_text(x, who_fields, escaped(x, t->name), "Allow");

    page->title = "Let a program act as you?";
    page->more = kl_gate_text(x, "%s%s", page->more, cookie);
    show(x, page,
         kl_gate_text(
             x,
             "<p>The program identifies itself as <b>%s</b> and connects from <b>%s</b>. It will "
             "have all of your permissions for up to 14 days.</p><p>Continue only if you started "
             "this program yourself. Never enter a code that someone else sent you.</p>%s<form "
             "method=\"post\">%s%s%s",
             escaped(x, program_name(x, t->app)), escaped(x, t->address), wrong, hidden, fields,
             provider_form(x, hidden, "Allow")));
}

static void show_allowed(struct kl_exchange *x)
{
    const struct page page = {200, "Login complete", "", ""};

    show(x, &page, "<p>The program continues automatically. You can close this page.</p>");
}

static void allowed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                    const ProtobufCMessage *response)
{
    struct page page = {200, "", "", ""};

    (void)response;
    if (status == KL_OK) {
        kl_http_known(x->http);
        show_allowed(x);
    } else if (status == KL_NOT_FOUND) {
        show_code_form(x, &page, failure(x, status, reply, &page));
    } else {
        show_allow(x, &page, failure(x, status, reply, &page));
    }
}

static void found(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                  const ProtobufCMessage *response)
{
    const Kluis__V1__FindDeviceCodeResponse *r = (const void *)response;
    Kluis__V1__AuthorizeRequest ask = KLUIS__V1__AUTHORIZE_REQUEST__INIT;
    struct page page = {200, "", "", ""};
    struct trying *t = x->state;

    if (status != KL_OK) {
        show_code_form(x, &page, failure(x, status, reply, &page));
        return;
    }
    t->app = r->app;
    t->address = r->address;
    if (t->password[0] == '\0') {
        show_allow(x, &page, "");
        return;
    }
    ask.name = text(t->name);
    ask.password = text(t->password);
    ask.user_code = text(t->user_code);
    kl_gate_ask(x, KL_RPC(Identity, Authorize), &ask.base, allowed);
}

/* Serves both steps of the device login: the first form has only the user code, and the second adds
 * the user's name and password, or a provider. */
static void allow_device(struct kl_exchange *x)
{
    Kluis__V1__FindDeviceCodeRequest r = KLUIS__V1__FIND_DEVICE_CODE_REQUEST__INIT;
    struct trying *t = x->state;
    struct kl_form form;

    if (!read_ours(x, &form)) {
        return;
    }
    t->name = kl_form_get(&form, "name");
    t->password = kl_form_get(&form, "password");
    t->user_code = kl_form_get(&form, "user_code");
    if (t->user_code[0] != '\0' && kl_form_get(&form, "provider")[0] != '\0') {
        go_to_provider(x, kl_form_get(&form, "provider"), t->user_code);
        return;
    }
    r.user_code = text(t->user_code);
    kl_gate_ask(x, KL_RPC(Identity, FindDeviceCode), &r.base, found);
}

void kl_login_device_allowed(struct kl_exchange *x)
{
    with_providers(x, allow_device);
}

/* ---- returning from an identity provider ---- */

static void ended(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                  const ProtobufCMessage *response)
{
    const Kluis__V1__SignOnEndResponse *r = (const void *)response;
    const char *origin;

    if (status != KL_OK) {
        show_failure(x, status, reply);
        return;
    }
    kl_http_known(x->http);
    if (r->code[0] == '\0') {
        show_allowed(x);
    } else if (is_receiver(x, r->redirect, &origin)) { /* SignOnBegin accepts any address. */
        const struct param what[] = {{"code", r->code}, {"", ""}};

        send_back(x, (struct way_back){r->redirect, origin, r->state, r->form_post, true},
                  "You are logged in", what);
    } else {
        show_wrong(x, 400, "The login was started for an address that may not receive codes.");
    }
}

static void redeemed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                     const ProtobufCMessage *response)
{
    const Kluis__V1__SignOnRedeemResponse *token = (const void *)response;
    Kluis__V1__SignOnEndRequest r = KLUIS__V1__SIGN_ON_END_REQUEST__INIT;

    if (status != KL_OK) {
        show_failure(x, status, reply);
        return;
    }
    r.browser = text(seed_of(x));
    r.state = text(kl_gate_query(x, "state"));
    r.id_token = token->id_token;
    r.receipt = token->receipt;
    kl_gate_ask(x, KL_RPC(Identity, SignOnEnd), &r.base, ended);
}

/* Serves a provider's redirect URI. */
void kl_login_signed_on(struct kl_exchange *x)
{
    Kluis__V1__SignOnRedeemRequest r = KLUIS__V1__SIGN_ON_REDEEM_REQUEST__INIT;

    r.provider = text(x->args[0]);
    r.browser = text(seed_of(x));
    r.state = text(kl_gate_query(x, "state"));
    r.code = text(kl_gate_query(x, "code"));
    r.iss = text(kl_gate_query(x, "iss"));
    r.error = text(kl_gate_query(x, "error"));
    r.error_description = text(kl_gate_query(x, "error_description"));
    kl_gate_ask(x, KL_RPC(Identity, SignOnRedeem), &r.base, redeemed);
}
