/*
 * Keeps the client's access token valid. The timer thread logs in again before the token expires,
 * when a node refuses it, and when the credentials' file has changed. A bearer token from a file
 * needs no login, and is replaced by the file's new content.
 *
 * A half-written secret looks like a wrong one. The client therefore keeps the earlier content of a
 * file until the cluster has accepted the newer one, and uses it if the newer one is refused or
 * throttled. The newer one is tried again later, because the nodes may learn of it after the client.
 *
 * A call waits for a new token if there is none, or if a node has refused its token. If the
 * credentials are refused too, the call fails with that error. Later calls only check the file and
 * fail in the same way for a while, because nodes throttle repeated failed logins.
 *
 * The refusal of a token stands until the cluster accepts the client again, even if the logins
 * meanwhile are throttled or get no answer. An expired token is the exception, because every long
 * outage causes one: it counts as a refusal only if a login has been rejected too.
 */
#include "client/lib/access/renewal.h"

#include "client/lib/access/files.h"
#include "common/backoff.h"

#include <stdio.h>
#include <time.h>

enum {
    ASK_MS = 15000,     /* timeout of a background token request */
    POLL_US = 5000,     /* how often a waiting call checks for the token */
    AGAIN_MS = 250,     /* first retry delay */
    RARELY_MS = 64000,  /* longest retry delay; a node forgets one failed login per minute */
    PATIENCE_MS = 1000, /* how long a call waits for the next login, or before it retries without */
    SPACING_MS = 4000,  /* longest time between logins while nodes refuse each new token */
    LAG_MS = 12000,     /* Only stale reads reach a replica that lags for longer. */
    BEARER_REFUSALS = 4, /* how often one call may have a token from a file refused */
};

struct kl_login {
    atomic_uint refs; /* held by the client and by work in progress */
    bool bearer;      /* The credentials are a bearer token, so there are no logins. */

    /* The client's lock protects the following members. */
    struct kl_credentials *newest;  /* the last usable content of the file */
    struct kl_credentials *earlier; /* the content before, until `newest` is accepted; or NULL */
    bool refused;   /* The cluster has refused `newest`, and has not accepted it since. */
    bool fall_back; /* The next login uses `earlier`, or the calls use the earlier token. */
    struct kl_client_token
        *spare;          /* of a bearer token's two contents, the one that is not in use */
    uint64_t retry_us;   /* when `newest` is tried again after a refusal */
    unsigned fallbacks;  /* how often the client has fallen back from it after a refusal */
    bool retrying;       /* The calls are trying the newest bearer token again now. */
    bool check;          /* A call waits for the file to be read. */
    uint64_t checked_us; /* when the last completed reading of the file began */
    char unusable[KL_CLIENT_MESSAGE_MAX / 2]; /* what was wrong with the file then, or "" */
    bool changed;                             /* It has changed since the last login began. */

    bool wanted;       /* A new token should be requested. */
    uint64_t at_us;    /* the earliest time for the next token request */
    bool busy;         /* A token request is in progress. */
    uint64_t ended_us; /* when the last token request ended */
    bool replacing;    /* The token was refused, and the login for its successor is scheduled. */
    unsigned hasty;    /* consecutive tokens that were refused soon after their login */
    unsigned failures; /* consecutive failed token requests */
    unsigned refusals; /* those of them that the nodes' login throttle has counted */
    bool rejected;     /* One of them was refused, or throttled because of failed logins. */
    enum kl_status status;
    struct kl_failure why;
    char principal[KL_FAILURE_NAME_MAX]; /* the id of the token's principal; "" before a login */
};

/* ---------------------------------------------------------------- tokens */

struct kl_client_token *kl_token_new(const char *token, uint64_t expires_ms)
{
    static const char scheme[] = "Bearer ";
    const size_t size = sizeof scheme + strlen(token);
    struct kl_client_token *t = kl_malloc(sizeof *t + size);

    if (t != NULL) {
        atomic_init(&t->refs, 1);
        t->expires_ms = expires_ms;
        t->state = KL_TOKEN_USABLE;
        t->size = size;
        (void)snprintf(t->text, size, "%s%s", scheme, token);
    }
    return t;
}

void kl_token_retain(struct kl_client_token *token)
{
    if (token != NULL) {
        (void)atomic_fetch_add_explicit(&token->refs, 1, memory_order_relaxed);
    }
}

void kl_token_release(struct kl_client_token *token)
{
    if (token != NULL && atomic_fetch_sub_explicit(&token->refs, 1, memory_order_acq_rel) == 1) {
        kl_wipe(token, sizeof *token + token->size);
        kl_free(token);
    }
}

/* ---------------------------------------------------------------- login state */

/* Returns a reference to the client's login state, or NULL. The caller must not hold the lock. */
static struct kl_login *login_of(struct kluis_client *client)
{
    struct kl_login *l;

    (void)pthread_mutex_lock(&client->lock);
    l = client->login;
    if (l != NULL) {
        (void)atomic_fetch_add_explicit(&l->refs, 1, memory_order_relaxed);
    }
    (void)pthread_mutex_unlock(&client->lock);
    return l;
}

static void login_release(struct kl_login *l)
{
    if (l != NULL && atomic_fetch_sub_explicit(&l->refs, 1, memory_order_acq_rel) == 1) {
        kl_credentials_free(l->newest);
        kl_credentials_free(l->earlier);
        kl_token_release(l->spare);
        kl_free(l);
    }
}

void kl_login_free(struct kluis_client *client)
{
    kl_token_release(client->token);
    login_release(client->login);
}

static bool is_refusal(enum kl_status status)
{
    return status != KL_OK && status != KL_TIMEOUT && !kl_status_info(status)->retry_safe;
}

/* Returns true if the last login failed in a way that a retry cannot fix. */
static bool is_hopeless(const struct kl_login *l)
{
    const bool may_be_right =
        l->status == KL_UNAUTHENTICATED && l->refusals == 1 && kl_credentials_sign(l->newest);

    return l->failures != 0 && is_refusal(l->status) && !may_be_right;
}

/* Returns AGAIN_MS doubled n times, but at most max_ms, in microseconds. */
static uint64_t doubled_us(unsigned n, uint64_t max_ms)
{
    return 1000 * kl_backoff(AGAIN_MS, max_ms, n);
}

/* Returns the delay after the nth refusal of a credential: 1, 4, 16 and then 64 s. */
static uint64_t refusal_delay_us(unsigned n)
{
    return doubled_us(2 * n, RARELY_MS);
}

/* Schedules a login, unless an earlier one is scheduled. */
static void want(struct kluis_client *client, struct kl_login *l, uint64_t at_us)
{
    l->at_us = at_us < l->at_us ? at_us : l->at_us;
    l->wanted = true;
    (void)pthread_cond_signal(&client->timer_wake);
}

uint64_t kl_login_cluster_ms(const struct kluis_client *client)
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
static void take(struct kluis_client *client, struct kl_login *l, struct kl_client_token *token,
                 const char *principal)
{
    const uint64_t now_ms = kl_login_cluster_ms(client);
    const uint64_t life_ms = token->expires_ms > now_ms ? token->expires_ms - now_ms : 0;
    uint64_t left_ms;

    /* A new token of a trusted issuer can belong to another principal. */
    if (l->principal[0] != '\0' && strcmp(l->principal, principal) != 0) {
        (void)atomic_fetch_add(&client->principal_version, 1);
    }
    (void)snprintf(l->principal, sizeof l->principal, "%s", principal);
    kl_token_release(client->token);
    client->token = token;
    l->failures = 0;
    l->refusals = 0;
    l->rejected = false;
    l->replacing = false;
    l->ended_us = kl_client_now_us();
    left_ms = life_ms / 4 * 3 - kl_client_random(client) % (life_ms / 10 + 1);
    l->at_us = UINT64_MAX;
    want(client, l, l->ended_us + (left_ms < AGAIN_MS ? AGAIN_MS : left_ms) * 1000);
}

/* Records a failed login. After refusals, the next logins follow in 1, 4, 16 and then 64 s, which
 * stays below the five failures at which the nodes begin to throttle. */
static void fail(struct kl_login *l, enum kl_status status, const struct kl_failure *why)
{
    l->status = status;
    l->refusals += is_refusal(status);
    l->ended_us = kl_client_now_us();
    l->at_us = l->ended_us + doubled_us(l->failures++, RARELY_MS);
    if (why == NULL || why->text[0] == '\0') {
        kl_failure_format(&l->why, status, KL_REASON_NONE, "%s", kl_status_info(status)->text);
    } else {
        l->why = *why;
    }
    l->rejected |= (status == KL_UNAUTHENTICATED && is_hopeless(l)) ||
                   kl_is_login_throttle(status, l->why.field);
    l->wanted = !is_hopeless(l); /* After a permanent error, only a new call triggers a login. */
    if (!l->wanted) {
        l->at_us = l->ended_us + refusal_delay_us(l->refusals);
    }
}

enum kl_status kl_login_switch(struct kluis_client *client, struct kl_credentials *c,
                               const Kluis__V1__TokenResponse *response)
{
    const char *text = response == NULL ? kl_credentials_bearer(c) : response->access_token;
    struct kl_client_token *token =
        text == NULL ? NULL : kl_token_new(text, response == NULL ? 0 : response->expires_ms);
    struct kl_login *l = kl_calloc(1, sizeof *l);
    struct kl_login *old;

    if (l == NULL || (text != NULL && token == NULL)) {
        kl_token_release(token);
        kl_free(l);
        return KL_NO_MEMORY;
    }
    atomic_init(&l->refs, 1);
    l->bearer = kl_credentials_bearer(c) != NULL;
    l->newest = kl_credentials_retain(c);
    l->checked_us = kl_client_now_us();
    (void)pthread_mutex_lock(&client->lock);
    (void)atomic_fetch_add(&client->principal_version, 1);
    old = client->login;
    client->login = l;
    if (response == NULL) {
        kl_token_release(client->token);
        client->token = token;
    } else {
        take(client, l, token, response->principal_id);
    }
    (void)pthread_mutex_unlock(&client->lock);
    login_release(old);
    return KL_OK;
}

/* ---------------------------------------------------------------- following the file */

/* Exchanges the client's bearer token for the spare one. The caller holds the lock. */
static void exchange(struct kluis_client *client, struct kl_login *l)
{
    struct kl_client_token *token = l->spare;

    (void)atomic_fetch_add(&client->principal_version, 1);
    l->spare = client->token;
    client->token = token;
    l->fall_back = !l->fall_back;
    l->retrying = false;
}

/* Starts using the file's new content. Takes over `c` and its bearer token, and returns credentials
 * to free after unlocking. The caller holds the lock. */
static struct kl_credentials *adopt(struct kluis_client *client, struct kl_login *l,
                                    struct kl_credentials *c, struct kl_client_token *token)
{
    struct kl_credentials *unused = l->newest;

    l->newest = c;
    if (l->bearer) {
        if (l->spare != NULL && !l->fall_back) {
            exchange(client, l); /* The token that has worked remains the one to fall back on. */
        }
        kl_token_release(l->spare);
        l->spare = token;
        exchange(client, l);
    } else {
        if (l->earlier == NULL && !l->refused) {
            l->earlier = unused;
            unused = NULL;
        }
        l->refused = false;
        l->changed = true;
        l->failures = 0;
        want(client, l, 0);
    }
    l->fallbacks = 0;
    l->fall_back = false;
    return unused;
}

/* Reads the credentials' file again. The caller must not hold the lock. */
static void check_file(struct kluis_client *client, struct kl_login *l)
{
    struct kl_credentials *known, *fresh = NULL;
    struct kl_client_token *token = NULL;
    uint64_t began_us;
    enum kl_status st;

    (void)pthread_mutex_lock(&client->lock);
    known = kl_credentials_retain(l->newest);
    l->check = false;
    began_us = kl_client_now_us();
    (void)pthread_mutex_unlock(&client->lock);
    kl_failure_clear();
    st = kl_credentials_reread(known, &fresh);
    if (fresh != NULL && l->bearer) {
        token = kl_token_new(kl_credentials_bearer(fresh), 0);
    }
    (void)pthread_mutex_lock(&client->lock);
    l->checked_us = began_us > l->checked_us ? began_us : l->checked_us;
    (void)snprintf(l->unusable, sizeof l->unusable, "%.*s", (int)sizeof l->unusable - 1,
                   st == KL_OK ? "" : kl_failure_last()->text);
    if (fresh != NULL && client->login == l && l->newest == known && l->bearer == (token != NULL)) {
        fresh = adopt(client, l, fresh, token);
        token = NULL;
    }
    (void)pthread_mutex_unlock(&client->lock);
    kl_token_release(token);
    kl_credentials_free(fresh);
    kl_credentials_free(known);
}

void kl_login_own(struct kluis_client *client, struct kl_credentials *out[2])
{
    struct kl_login *l = login_of(client);

    out[0] = out[1] = NULL;
    if (l != NULL && !l->bearer) {
        check_file(client, l);
        (void)pthread_mutex_lock(&client->lock);
        out[0] = kl_credentials_retain(l->newest);
        out[1] = kl_credentials_retain(l->earlier);
        (void)pthread_mutex_unlock(&client->lock);
    }
    login_release(l);
}

void kl_login_accepted(struct kluis_client *client, const struct kl_call *call)
{
    struct kl_login *l = client->login;

    if (l == NULL || call->anybody || call->token == NULL || call->token != client->token) {
        return;
    }
    call->token->state = KL_TOKEN_USABLE;
    if (l->spare == NULL) {
        return;
    }
    if (!l->fall_back) {
        kl_token_release(l->spare);
        l->spare = NULL;
    } else if (kl_client_now_us() >= l->retry_us) {
        /* This waits for a reply, so that it does not empty the cache during an outage. */
        exchange(client, l);
        l->retrying = true;
    }
}

/* ---------------------------------------------------------------- background renewal */

struct renewal {
    struct kluis_client *client;
    struct kl_login *login;
    struct kl_credentials *used;
};

/* Chooses the credentials for the login after one that ended with `status`, and schedules it at
 * once if they are new or replace refused ones. Returns credentials to free after unlocking. The
 * caller holds the lock. */
static struct kl_credentials *choose_next(const struct renewal *r, enum kl_status status)
{
    struct kl_login *l = r->login;
    const bool used_newest = r->used == l->newest;
    struct kl_credentials *unused = NULL;

    if (used_newest && (status == KL_OK || is_refusal(status))) {
        l->refused = status != KL_OK;
    }
    if (status == KL_OK ? used_newest : is_refusal(status) && r->used == l->earlier) {
        unused = l->earlier;
        l->earlier = NULL;
    }
    if (l->earlier == NULL || status == KL_OK) {
        l->fall_back = false;
    } else if (!used_newest) {
        /* The earlier credentials were neither accepted nor refused. If the newest ones were
         * refused, keep using the earlier ones until retry_us. */
        l->fall_back = l->refused && l->ended_us < l->retry_us;
    } else if (is_refusal(status)) {
        l->fall_back = true;
        l->retry_us = l->ended_us + refusal_delay_us(++l->fallbacks);
    } else {
        l->fall_back = status == KL_EXHAUSTED;
    }
    /* A failure is not final while the other credentials may be valid. If both are throttled, they
     * take turns with the usual delays after the first round. */
    if (l->changed || (is_refusal(status) && (l->fall_back || !l->refused)) ||
        (used_newest && l->fall_back && l->failures == 1)) {
        l->failures = 0;
        want(r->client, l, 0);
    }
    return unused;
}

/* Ends a login. `response` is NULL unless it has succeeded. */
static void end_renewal(const struct renewal *r, enum kl_status status,
                        const Kluis__V1__TokenResponse *response, const struct kl_failure *failure)
{
    struct kluis_client *client = r->client;
    struct kl_client_token *token =
        response == NULL ? NULL : kl_token_new(response->access_token, response->expires_ms);
    struct kl_credentials *unused;

    status = status == KL_OK && token == NULL ? KL_NO_MEMORY : status;
    (void)pthread_mutex_lock(&client->lock);
    r->login->busy = false;
    if (token == NULL) {
        fail(r->login, status, failure);
    } else if (client->login == r->login) {
        take(client, r->login, token, response->principal_id);
        token = NULL;
    }
    unused = choose_next(r, status);
    (void)pthread_cond_signal(&client->timer_wake);
    (void)pthread_mutex_unlock(&client->lock);
    /* Not NULL only if kluis_login() replaced the credentials meanwhile. */
    kl_token_release(token);
    kl_credentials_free(unused);
    kl_credentials_free(r->used);
    login_release(r->login);
}

static void renewed(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                    const struct kl_failure *failure)
{
    ProtobufCMessage *message = NULL;

    if (status == KL_OK) {
        status = kl_message_unpack(&kluis__v1__token_response__descriptor,
                                   kl_bytes_of(reply->payload.data, reply->payload.len), &message);
        failure = NULL;
    }
    kl_reply_free(reply);
    end_renewal(arg, status, (const Kluis__V1__TokenResponse *)message, failure);
    kl_pb_wipe_free(message, &kl_pb_allocator);
    kl_free(arg);
}

/* Starts a login, which takes over the references in `begun`. */
static void start_renewal(const struct renewal *begun)
{
    struct kl_request request = {.internal = true, .timeout_ms = ASK_MS};
    struct renewal *r = kl_malloc(sizeof *r);
    enum kl_status st = KL_NO_MEMORY;

    kl_failure_clear();
    if (r != NULL) {
        *r = *begun;
        st = kl_credentials_request(r->used, "", kl_login_cluster_ms(r->client), &request);
    }
    st = st == KL_OK ? kl_call_start(begun->client, &request, renewed, r) : st;
    kl_buf_wipe(&request.payload);
    if (st != KL_OK) {
        end_renewal(begun, st, NULL, kl_failure_last());
        kl_free(r);
    }
}

void kl_login_renew(struct kluis_client *client)
{
    struct kl_login *l = login_of(client);
    struct renewal r = {client, l, NULL};

    check_file(client, l);
    (void)pthread_mutex_lock(&client->lock);
    if (l->wanted && !l->busy && l->at_us <= kl_client_now_us()) {
        l->busy = true;
        l->changed = false;
        r.used = kl_credentials_retain(l->fall_back ? l->earlier : l->newest);
    }
    (void)pthread_mutex_unlock(&client->lock);
    if (r.used == NULL) {
        login_release(l);
    } else {
        start_renewal(&r);
    }
}

bool kl_login_due(struct kluis_client *client, uint64_t now_us, uint64_t *next_us)
{
    const struct kl_login *l = client->login;

    if (l == NULL || client->closing) {
        return false;
    }
    /* An idle client does not wake up for its file. */
    if (l->check ||
        (kl_credentials_have_file(l->newest) && now_us >= l->checked_us + KL_FILE_CHECK_US)) {
        return true;
    }
    if (l->busy || !l->wanted) {
        return false;
    }
    *next_us = l->at_us < *next_us ? l->at_us : *next_us;
    return l->at_us <= now_us;
}

/* ---------------------------------------------------------------- calls that wait for a token */

bool kl_login_is_denied(const struct kluis_client *client)
{
    const struct kl_login *l = client->login;
    const struct kl_client_token *token = client->token;

    if (l == NULL || token == NULL) {
        return l != NULL && l->rejected && l->refused;
    }
    return token->state == KL_TOKEN_REVOKED || (token->state == KL_TOKEN_EXPIRED && l->rejected);
}

enum kl_status kl_login_result(const struct kluis_client *client, enum kl_status status,
                               struct kl_failure *failure)
{
    const struct kl_login *l = client->login;

    if (!kl_status_info(status)->retry_safe || failure->outcome_unknown || client->closing ||
        !kl_login_is_denied(client)) {
        return status;
    }
    kl_failure_format(failure, KL_UNAUTHENTICATED, KL_REASON_NONE,
                      "the cluster has refused the %s, and no login has succeeded since%s%s%s%s",
                      client->token == NULL ? "credentials" : "token", l->failures == 0 ? "" : ": ",
                      l->failures == 0 ? "" : l->why.text, l->unusable[0] == '\0' ? "" : "; ",
                      l->unusable);
    return KL_UNAUTHENTICATED;
}

/* Describes in the call why it has no token. A node's refusal stays if the login cannot say more. */
static void explain(const struct kl_login *l, struct kl_call *call, bool final)
{
    static const struct kl_failure pending = {.status = KL_UNAVAILABLE};
    const char *disabled = kl_reason_name(KL_UNAUTHENTICATED, KL_REASON_PRINCIPAL_DISABLED);
    char *text = call->failure.text;
    size_t n;

    if (l->bearer || (call->refused && strcmp(call->failure.reason, disabled) == 0)) {
        return;
    }
    call->status = final ? l->status : KL_UNAVAILABLE;
    call->refused = false;
    call->failure = l->failures == 0 ? pending : l->why;
    (void)snprintf(text, sizeof call->failure.text, "%s%s%.*s",
                   final ? "cannot log in" : "the login has not produced an access token yet",
                   l->failures == 0 ? "" : ": ", (int)sizeof call->failure.text - 50,
                   l->failures == 0 ? "" : l->why.text);
    n = strlen(text);
    if (l->unusable[0] != '\0') {
        (void)snprintf(text + n, sizeof call->failure.text - n, "; %s", l->unusable);
    }
}

/* Returns true if the call has a token to try. A call whose token was refused tries it again while
 * the login is slow, because another node may accept it. */
static bool has_token(const struct kluis_client *client, const struct kl_call *call,
                      uint64_t now_us)
{
    const struct kl_login *l = client->login;

    if (l == NULL || call->anybody || client->token == NULL) {
        return l == NULL || call->anybody;
    }
    return call->waiting_us == 0 || client->token != call->token ||
           (!l->bearer && !is_hopeless(l) && !client->no_wait &&
            now_us - call->waiting_us >= PATIENCE_MS * 1000ull);
}

/* Returns true if no login can help the call, unless the credentials' file has changed. */
static bool is_final(const struct kluis_client *client, const struct kl_call *call, uint64_t now_us)
{
    const struct kl_login *l = client->login;
    const bool tried = l->ended_us > call->waiting_us;

    if (l->bearer || l->busy || l->failures == 0) {
        return l->bearer;
    }
    if (is_hopeless(l)) {
        return tried || now_us < l->at_us;
    }
    return client->no_wait && tried && !is_refusal(l->status);
}

enum kl_status kl_login_await(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                              uint64_t *at_us)
{
    struct kl_login *l = client->login;
    bool final;

    if (has_token(client, call, now_us)) {
        call->waiting_us = 0;
        return KL_OK;
    }
    call->waiting_us = call->waiting_us == 0 ? now_us : call->waiting_us;
    final = is_final(client, call, now_us);
    if (final && l->checked_us <= call->waiting_us && kl_credentials_have_file(l->newest)) {
        final = false; /* The file may have been replaced just now. */
        l->check = true;
        (void)pthread_cond_signal(&client->timer_wake);
    } else if (!final && !l->busy) {
        /* The long delays during an outage must not hold up a call after it. */
        want(client, l,
             l->failures == 0 || is_hopeless(l) ? l->at_us : l->ended_us + PATIENCE_MS * 1000ull);
    }
    explain(l, call, final); /* If the call's deadline passes, this becomes its result. */
    *at_us = final ? 0 : now_us + POLL_US;
    return call->status;
}

/* Handles the refusal of a bearer token: tries the file's other content, and then reads the file. */
static enum kl_refused bearer_refused(struct kluis_client *client, struct kl_call *call,
                                      uint64_t now_us)
{
    struct kl_login *l = client->login;

    if (call->refusals > BEARER_REFUSALS ||
        (client->token == call->token && !kl_credentials_have_file(l->newest))) {
        return KL_REFUSED_END;
    }
    if (client->token == call->token && l->spare != NULL && (call->refusals == 1 || l->retrying)) {
        exchange(client, l);
        l->fallbacks += l->fall_back;
        l->retry_us = now_us + refusal_delay_us(l->fallbacks);
    }
    call->waiting_us = now_us;
    return KL_REFUSED_AGAIN;
}

/* Returns true if new tokens have been refused for longer than a lagging replica would explain. A
 * wait for events lasts long enough to meet several revocations. */
static bool is_no_lag(const struct kl_login *l, const struct kl_call *call, uint64_t now_us)
{
    return !call->waits && call->read.consistency != KLUIS_READ_STALE && !l->busy &&
           l->failures == 0 && now_us - call->refused_us > LAG_MS * 1000ull;
}

/*
 * A node also refuses a good token if its replica does not have the new signing key yet. Until
 * another login is due, the call therefore tries the same token again, on another node if possible.
 */
enum kl_refused kl_login_refused(struct kluis_client *client, struct kl_call *call)
{
    const uint64_t now_us = kl_client_now_us();
    struct kl_login *l = client->login;

    if (l == NULL || call->anybody) {
        return KL_REFUSED_END;
    }
    call->refused_us = call->refusals++ == 0 ? now_us : call->refused_us;
    if (call->token != NULL && call->token->state == KL_TOKEN_USABLE) {
        const bool expired = !l->bearer && call->token->expires_ms <= kl_login_cluster_ms(client);

        call->token->state = expired ? KL_TOKEN_EXPIRED : KL_TOKEN_REVOKED;
    }
    if (l->bearer) {
        return bearer_refused(client, call, now_us);
    }
    if (client->token != call->token) {
        return KL_REFUSED_AGAIN;
    }
    if (call->refusals > 1 && (client->no_wait || is_no_lag(l, call, now_us))) {
        return KL_REFUSED_END;
    }
    if (!l->busy && l->failures == 0 && !l->replacing) {
        const unsigned hasty = now_us - l->ended_us > RARELY_MS * 1000ull ? 0 : l->hasty;
        const uint64_t due_us = l->ended_us + (hasty == 0 ? 0 : doubled_us(hasty - 1, SPACING_MS));

        if (now_us < due_us && !client->no_wait) {
            return KL_REFUSED_PAUSE;
        }
        l->hasty = hasty + 1;
        l->replacing = true;
        want(client, l, due_us);
    }
    call->waiting_us = now_us;
    return KL_REFUSED_AGAIN;
}
