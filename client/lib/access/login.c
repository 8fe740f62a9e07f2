/*
 * Manages the client's access token. The timer thread requests a new token before the current one
 * expires.
 *
 * A call waits for a new token if there is none, or if a node rejected its token as expired. If the
 * credentials are rejected, the call fails with that error. Later calls fail in the same way for a
 * while without a new login, because nodes throttle repeated failed logins.
 */
#include "client/lib/access/credentials.h"
#include "client/lib/client.h"
#include "client/lib/results.h"

#include <stdio.h>
#include <time.h>

enum {
    ASK_MS = 15000,    /* timeout of a background token request */
    POLL_US = 5000,    /* how often a waiting call checks for the token */
    AGAIN_MS = 250,    /* first retry delay; doubles after each failure */
    RARELY_MS = 60000, /* longest retry delay */
};

struct kl_login {
    atomic_uint refs; /* held by the client and by a token request in progress */
    struct kl_credentials *credentials;

    /* The client's lock protects the following members. */
    bool wanted;       /* A new token should be requested. */
    uint64_t at_us;    /* the earliest time for the next token request */
    bool busy;         /* A token request is in progress. */
    unsigned ended;    /* 1 plus the number of finished token requests */
    unsigned failures; /* consecutive failed token requests */
    enum kl_status status;
    struct kl_failure why;
};

/* ---------------------------------------------------------------- tokens */

struct kl_token *kl_token_new(const char *token, uint64_t expires_ms)
{
    static const char scheme[] = "Bearer ";
    const size_t size = sizeof scheme + strlen(token);
    struct kl_token *t = kl_malloc(sizeof *t + size);

    if (t != NULL) {
        atomic_init(&t->refs, 1);
        t->expires_ms = expires_ms;
        t->emergency = false;
        t->size = size;
        (void)snprintf(t->text, size, "%s%s", scheme, token);
    }
    return t;
}

void kl_token_retain(struct kl_token *token)
{
    if (token != NULL) {
        (void)atomic_fetch_add_explicit(&token->refs, 1, memory_order_relaxed);
    }
}

void kl_token_release(struct kl_token *token)
{
    if (token != NULL && atomic_fetch_sub_explicit(&token->refs, 1, memory_order_acq_rel) == 1) {
        kl_wipe(token, sizeof *token + token->size);
        kl_free(token);
    }
}

/* ---------------------------------------------------------------- login state */

static struct kl_login *login_new(struct kl_credentials *credentials)
{
    struct kl_login *l = kl_calloc(1, sizeof *l);

    if (l != NULL) {
        atomic_init(&l->refs, 1);
        l->credentials = credentials;
        l->ended = 1;
    }
    return l;
}

static void login_release(struct kl_login *l)
{
    if (l != NULL && atomic_fetch_sub_explicit(&l->refs, 1, memory_order_acq_rel) == 1) {
        kl_credentials_free(l->credentials);
        kl_free(l);
    }
}

/* Returns true if the last login failed in a way that a retry cannot fix. */
static bool is_hopeless(const struct kl_login *l)
{
    const bool may_be_right =
        l->status == KL_UNAUTHENTICATED && l->failures == 1 && kl_credentials_sign(l->credentials);

    return l->failures != 0 && l->status != KL_TIMEOUT && !kl_status_info(l->status)->retry_safe &&
           !may_be_right;
}

/* Returns the cluster's time in Unix milliseconds, or the local time before the first reply. */
static uint64_t cluster_ms(const struct kluis_client *client)
{
    struct timespec now;

    if (!atomic_load_explicit(&client->server_time_known, memory_order_acquire)) {
        (void)clock_gettime(CLOCK_REALTIME, &now);
        return (uint64_t)now.tv_sec * 1000;
    }
    return (uint64_t)((int64_t)(kl_client_now_us() / 1000) +
                      atomic_load_explicit(&client->server_ahead_ms, memory_order_relaxed));
}

/* Installs a new token and schedules its renewal, leaving at least a quarter of its lifetime for
 * that. The caller holds the lock. */
static void take(struct kluis_client *client, struct kl_login *l, struct kl_token *token)
{
    const uint64_t now_ms = cluster_ms(client);
    const uint64_t life_ms = token->expires_ms > now_ms ? token->expires_ms - now_ms : 0;
    uint64_t left_ms;

    kl_token_release(client->token);
    client->token = token;
    l->failures = 0;
    l->wanted = true;
    left_ms = life_ms / 4 * 3 - kl_client_random(client) % (life_ms / 10 + 1);
    l->at_us = kl_client_now_us() + (left_ms < AGAIN_MS ? AGAIN_MS : left_ms) * 1000;
    (void)pthread_cond_signal(&client->timer_wake);
}

static void fail(struct kl_login *l, enum kl_status status, const struct kl_failure *why)
{
    uint64_t ms = AGAIN_MS;

    for (unsigned i = 0; i < l->failures && ms < RARELY_MS; i++) {
        ms *= 2;
    }
    l->failures++;
    l->status = status;
    if (why == NULL || why->text[0] == '\0') {
        kl_failure_format(&l->why, status, KL_REASON_NONE, "%s", kl_status_info(status)->text);
    } else {
        l->why = *why;
    }
    l->wanted = !is_hopeless(l); /* After a permanent error, only a new call triggers a login. */
    l->at_us = kl_client_now_us() + (ms < RARELY_MS ? ms : RARELY_MS) * 1000;
}

/* ---------------------------------------------------------------- background renewal */

struct renewal {
    struct kluis_client *client;
    struct kl_login *login;
};

static struct kl_token *token_of(const Kluis__V1__Reply *reply)
{
    ProtobufCMessage *message = NULL;
    const Kluis__V1__TokenResponse *r;
    struct kl_token *token = NULL;

    if (reply != NULL &&
        kl_message_unpack(&kluis__v1__token_response__descriptor,
                          (struct kl_bytes){reply->payload.data, reply->payload.len},
                          &message) == KL_OK) {
        r = (const Kluis__V1__TokenResponse *)message;
        token = kl_token_new(r->access_token, r->expires_ms);
    }
    if (token != NULL) {
        token->emergency = reply->emergency;
    }
    kl_pb_wipe_free(message, &kl_pb_allocator);
    return token;
}

static void renewed(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                    const struct kl_failure *failure)
{
    struct renewal *r = arg;
    struct kluis_client *client = r->client;
    struct kl_token *token = status == KL_OK ? token_of(reply) : NULL;

    status = status == KL_OK && token == NULL ? KL_NO_MEMORY : status;
    kl_reply_free(reply);
    (void)pthread_mutex_lock(&client->lock);
    r->login->busy = false;
    r->login->ended++;
    if (status != KL_OK) {
        fail(r->login, status, failure);
    } else if (client->login == r->login) {
        take(client, r->login, token);
        token = NULL;
    }
    (void)pthread_mutex_unlock(&client->lock);
    /* Not NULL only if kluis_login() replaced the credentials meanwhile. */
    kl_token_release(token);
    login_release(r->login);
    kl_free(r);
}

void kl_login_renew(struct kluis_client *client)
{
    struct kl_request request = {.internal = true, .timeout_ms = ASK_MS};
    struct renewal *r = kl_malloc(sizeof *r);
    enum kl_status st = KL_NO_MEMORY;

    (void)pthread_mutex_lock(&client->lock);
    if (r == NULL) {
        client->login->busy = false;
        fail(client->login, st, NULL);
        (void)pthread_mutex_unlock(&client->lock);
        return;
    }
    *r = (struct renewal){client, client->login};
    (void)atomic_fetch_add_explicit(&r->login->refs, 1, memory_order_relaxed);
    (void)pthread_mutex_unlock(&client->lock);
    kl_failure_clear();
    st = kl_credentials_request(r->login->credentials, "", cluster_ms(client), &request);
    st = st == KL_OK ? kl_call_start(client, &request, renewed, r) : st;
    kl_buf_wipe(&request.payload);
    if (st != KL_OK) {
        renewed(r, st, NULL, kl_failure_last());
    }
}

bool kl_login_due(struct kluis_client *client, uint64_t now_us, uint64_t *next_us)
{
    struct kl_login *l = client->login;

    if (l == NULL || client->closing || l->busy || !l->wanted) {
        return false;
    }
    if (l->at_us > now_us) {
        *next_us = l->at_us < *next_us ? l->at_us : *next_us;
        return false;
    }
    l->busy = true;
    return true;
}

void kl_login_free(struct kluis_client *client)
{
    kl_token_release(client->token);
    login_release(client->login);
}

/* ---------------------------------------------------------------- calls that wait for a token */

bool kl_login_anybody(const char *method)
{
    static const char *const open[] = {"/kluis.v1.Identity/Token", "/kluis.v1.Identity/UserToken",
                                       "/kluis.v1.Identity/DeviceCode",
                                       "/kluis.v1.Identity/Providers", "/kluis.v1.Health/Check"};

    for (size_t i = 0; i < sizeof open / sizeof open[0]; i++) {
        if (strcmp(method, open[i]) == 0) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_login_await(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                              uint64_t *at_us)
{
    struct kl_login *l = client->login;

    if (l == NULL || call->anybody ||
        (client->token != NULL && (!call->outdated || client->token != call->token))) {
        call->outdated = false;
        return KL_OK;
    }
    if (is_hopeless(l) && (call->logins == 0 ? now_us < l->at_us : call->logins != l->ended)) {
        call->failure = l->why;
        (void)snprintf(call->failure.text, sizeof call->failure.text, "cannot log in: %.*s",
                       (int)sizeof call->failure.text - 20, l->why.text);
        return l->status;
    }
    if (call->logins == 0) {
        call->logins = l->ended;
        l->at_us = l->failures == 0 ? now_us : l->at_us;
        l->wanted = true;
        (void)pthread_cond_signal(&client->timer_wake);
    }
    /* This becomes the result if the call's deadline passes first. */
    call->status = KL_UNAVAILABLE;
    call->refused = false;
    call->failure = l->why;
    (void)snprintf(call->failure.text, sizeof call->failure.text,
                   "the login has not produced an access token yet%s%.*s",
                   l->failures == 0 ? "" : ": ", (int)sizeof call->failure.text - 50,
                   l->failures == 0 ? "" : l->why.text);
    *at_us = now_us + POLL_US;
    return KL_UNAVAILABLE;
}

bool kl_login_again(struct kluis_client *client, struct kl_call *call, uint64_t server_ms)
{
    if (client->login == NULL || call->anybody || call->relogged || call->token == NULL) {
        return false;
    }
    if (client->token == call->token && !call->token->emergency &&
        (call->token->expires_ms == 0 || server_ms < call->token->expires_ms)) {
        return false; /* The token has not expired, so a new one would not help. */
    }
    call->relogged = true;
    call->outdated = true;
    call->logins = 0;
    return true;
}

enum kl_status kl_login_later(struct kluis_client *client,
                              const struct kluis_credentials *credentials)
{
    struct kl_credentials *c = NULL;
    struct kl_login *login;
    enum kl_status st = kl_credentials_new(credentials, &c);

    if (st != KL_OK) {
        return st;
    }
    login = login_new(c);
    if (login == NULL) {
        kl_credentials_free(c);
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_lock(&client->lock); /* The timer thread is already running. */
    client->login = login;
    (void)pthread_mutex_unlock(&client->lock);
    return KL_OK;
}

/* ---------------------------------------------------------------- kluis_login */

void kluis_login_free(struct kluis_login *login)
{
    kl_result_free(login);
}

/* Requests a token. A rejected assertion is signed and sent once more, because the first may have
 * used the wrong time (the reply gives the cluster's) or been consumed by a retransmission. */
static enum kl_status ask(struct kluis_client *client, const struct kl_credentials *c,
                          const char *audience, uint32_t timeout_ms, ProtobufCMessage **response)
{
    const uint64_t until_us = kl_client_until_us(client, timeout_ms);
    enum kl_status st = KL_UNAUTHENTICATED;

    for (int i = 0; i < (kl_credentials_sign(c) ? 2 : 1) && st == KL_UNAUTHENTICATED; i++) {
        /* The first attempt uses the caller's timeout unchanged, so an excessive value is
         * rejected. */
        struct kl_request request = {.timeout_ms =
                                         i == 0 ? timeout_ms : kl_client_left_ms(until_us)};

        st = kl_credentials_request(c, audience, cluster_ms(client), &request);
        if (st == KL_OK) {
            st = kl_request_run(client, &request, &kluis__v1__token_response__descriptor, response);
        }
        kl_buf_wipe(&request.payload);
    }
    return st;
}

static void replace(struct kluis_client *client, struct kl_login *l, struct kl_token *token)
{
    struct kl_login *old;

    (void)pthread_mutex_lock(&client->lock);
    (void)atomic_fetch_add(&client->principal_version, 1);
    old = client->login;
    client->login = l;
    take(client, l, token);
    (void)pthread_mutex_unlock(&client->lock);
    login_release(old);
}

static enum kl_status result(ProtobufCMessage **response, struct kluis_login **out)
{
    const Kluis__V1__TokenResponse *r = (const Kluis__V1__TokenResponse *)*response;
    struct kluis_login *login = kl_result_new(sizeof *login, response);

    if (login == NULL) {
        return KL_NO_MEMORY;
    }
    *login =
        (struct kluis_login){r->access_token, r->expires_ms, r->principal_id, r->name, r->tenant};
    *out = login;
    return KL_OK;
}

/* Switches the client to the identity in the token response. Always takes over the credentials. */
static enum kl_status become(struct kluis_client *client, struct kl_credentials *c,
                             ProtobufCMessage **response, struct kluis_login **out)
{
    const Kluis__V1__TokenResponse *r = (const Kluis__V1__TokenResponse *)*response;
    struct kl_token *token = kl_token_new(r->access_token, r->expires_ms);
    struct kl_login *l = login_new(c);
    enum kl_status st = token == NULL || l == NULL ? KL_NO_MEMORY : KL_OK;

    st = st == KL_OK && out != NULL ? result(response, out) : st;
    if (st == KL_OK) {
        token->emergency = kl_read_was_emergency();
        replace(client, l, token);
        return KL_OK;
    }
    kl_token_release(token);
    if (l == NULL) {
        kl_credentials_free(c);
    }
    login_release(l);
    return st;
}

enum kluis_status kluis_login(struct kluis_client *client,
                              const struct kluis_credentials *credentials, uint32_t timeout_ms,
                              struct kluis_login **out)
{
    struct kl_credentials *c = NULL;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(credentials, "credentials") : st;
    st = st == KL_OK ? kl_credentials_new(credentials, &c) : st;
    st = st == KL_OK ? ask(client, c, "", timeout_ms, &response) : st;
    if (st == KL_OK) {
        st = become(client, c, &response, out);
    } else {
        kl_credentials_free(c);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_login_token(struct kluis_client *client,
                                    const struct kluis_credentials *credentials,
                                    const char *audience, uint32_t timeout_ms,
                                    struct kluis_login **out)
{
    struct kl_credentials *c = NULL;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(credentials, "credentials") : st;
    st = st == KL_OK ? kl_require(audience, "audience") : st;
    st = st == KL_OK ? kl_require(out, "out") : st;
    st = st == KL_OK ? kl_credentials_new(credentials, &c) : st;
    st = st == KL_OK ? ask(client, c, audience, timeout_ms, &response) : st;
    st = st == KL_OK ? result(&response, out) : st;
    kl_credentials_free(c);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}
