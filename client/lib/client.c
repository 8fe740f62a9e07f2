/* Opens and closes clients, and validates their options. */
#include "client/lib/client.h"

#include "client/lib/access/trust.h"
#include "client/lib/cache/cache.h"
#include "client/lib/vaults/follow.h"
#include "common/os/os.h"

#include <assert.h>
#include <errno.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <time.h>

/* Checks that every public status has the same number as in status.def. */
#define KL_STATUS(name, number, rpc, http, azure, retry, text)                                     \
    _Static_assert((int)KLUIS_##name == (int)KL_##name, "kluis.h and status.def differ: " #name);
#include "common/status.def"
#undef KL_STATUS

/* True while this thread runs an application callback, in which a blocking call would deadlock. */
static _Thread_local bool in_callback;

void kl_client_in_callback(bool yes)
{
    in_callback = yes;
}

bool kl_client_may_block(void)
{
    return !in_callback;
}

const char *kluis_status_name(enum kluis_status status)
{
    return kl_status_name((enum kl_status)status);
}

const char *kluis_status_text(enum kluis_status status)
{
    return kl_status_info((enum kl_status)status)->text;
}

const char *kluis_version(void)
{
    return KLUIS_VERSION;
}

uint64_t kl_client_now_us(void)
{
    return kl_os_monotonic_us();
}

uint64_t kl_client_until_us(const struct kluis_client *client, uint32_t timeout_ms)
{
    return kl_client_now_us() + (timeout_ms == 0 ? client->timeout_ms : timeout_ms) * 1000ull;
}

uint32_t kl_client_left_ms(uint64_t until_us)
{
    const uint64_t now_us = kl_client_now_us();

    return now_us + 1000u >= until_us ? 1 : (uint32_t)((until_us - now_us) / 1000u);
}

uint64_t kl_client_random(struct kluis_client *client)
{
    client->random ^= client->random >> 12;
    client->random ^= client->random << 25;
    client->random ^= client->random >> 27;
    return client->random * 2685821657736338717ULL;
}

/* Accepts only visible ASCII, because a bearer token must be valid in an HTTP header. */
bool kl_token_ok(const char *token)
{
    size_t n = strlen(token);

    for (size_t i = 0; i < n; i++) {
        if (token[i] <= ' ' || token[i] > '~') {
            return false;
        }
    }
    return n != 0 && n <= KL_TOKEN_MAX;
}

static enum kl_status options_check(const struct kluis_options *options, char *err, size_t err_len)
{
    char host[KL_CLIENT_ADDRESS_MAX];

    if (options->endpoints_n == 0 || options->endpoints == NULL) {
        (void)snprintf(err, err_len, "endpoints: at least one \"host:port\" is needed");
        return KL_INVALID_ARGUMENT;
    }
    if (options->endpoints_n > KL_CLIENT_ENDPOINTS_MAX / 2) {
        (void)snprintf(err, err_len, "endpoints: at most %d endpoints may be given",
                       KL_CLIENT_ENDPOINTS_MAX / 2);
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; i < options->endpoints_n; i++) {
        if (options->endpoints[i] == NULL ||
            kl_endpoint_split(options->endpoints[i], host, sizeof host) != KL_OK) {
            (void)snprintf(err, err_len, "endpoints: \"%.100s\" is not \"host:port\"",
                           options->endpoints[i] == NULL ? "" : options->endpoints[i]);
            return KL_INVALID_ARGUMENT;
        }
    }
    if (options->ca_file == NULL) {
        (void)snprintf(err, err_len, "ca_file: the PEM file of the cluster's CA is needed");
        return KL_INVALID_ARGUMENT;
    }
    if (options->token != NULL && !kl_token_ok(options->token)) {
        (void)snprintf(err, err_len,
                       "token: the token must have 1 to %d visible ASCII characters without blanks",
                       KL_TOKEN_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (options->timeout_ms > KL_DEADLINE_MAX_MS) {
        (void)snprintf(err, err_len, "timeout_ms: the timeout may be at most %d milliseconds",
                       KL_DEADLINE_MAX_MS);
        return KL_INVALID_ARGUMENT;
    }
    return kl_read_check(&options->read, err, err_len);
}

static void init_tables(struct kluis_client *client, const struct kluis_options *options)
{
    client->timeout_ms = options->timeout_ms == 0 ? KL_DEADLINE_DEFAULT_MS : options->timeout_ms;
    client->no_wait = options->no_wait;
    client->brief = options->brief || options->no_wait;
    client->read = options->read;
    if (client->read.consistency == KLUIS_READ_DEFAULT) {
        client->read.consistency = KLUIS_READ_LINEARIZABLE;
    }
    client->favourite = -1;
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        client->leaders[i] = -1;
    }
    for (size_t i = 0; i < options->endpoints_n; i++) {
        int at = kl_route_endpoint(client, options->endpoints[i], true);

        assert(at >= 0); /* options_check() allows fewer endpoints than the table holds. */
    }
    /* Clients that start together should not all begin with the same node. */
    client->next_try = (int)(kl_client_random(client) % (uint64_t)client->endpoints_n);
}

static void client_free(struct kluis_client *client)
{
    kl_cache_free(client);
    kl_follow_free(client);
    kl_fork_block();
    kl_fork_unwatch(&client->fork);
    kl_login_free(client);
    kl_trust_release(client->trust);
    kl_fork_unblock();
    kl_free(client->heap);
    (void)pthread_cond_destroy(&client->timer_wake);
    (void)pthread_mutex_destroy(&client->lock);
    kl_free(client);
}

static enum kl_status client_new(struct kluis_client **out)
{
    struct kluis_client *client = kl_calloc(1, sizeof *client);

    if (client == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_init(&client->lock, NULL);
    (void)pthread_cond_init(&client->timer_wake, NULL);
    atomic_init(&client->references, 1);
    *out = client;
    return KL_OK;
}

static enum kl_status start_threads(struct kluis_client *client, char *err, size_t err_len)
{
    enum kl_status st = kl_net_new_client(&client->net);

    if (st == KL_IO) {
        (void)snprintf(err, err_len, "cannot open the client's file descriptors: %s",
                       strerror(errno));
    }
    kl_inherited_watch(client);
    st = st == KL_OK ? kl_timer_start(client) : st;
    if (st == KL_NO_MEMORY) {
        (void)snprintf(err, err_len,
                       "cannot start the client's threads: the process has reached its limit of "
                       "threads or memory");
    }
    return st;
}

enum kluis_status kluis_open(const struct kluis_options *options, struct kluis_client **out,
                             char *err, size_t err_len)
{
    char unused[1];
    struct kluis_client *client = NULL;
    enum kl_status st;

    if (err == NULL || err_len == 0) {
        err = unused;
        err_len = sizeof unused;
    }
    err[0] = '\0';
    if (options == NULL || out == NULL) {
        (void)snprintf(err, err_len, "options and out must not be NULL");
        return KLUIS_INVALID_ARGUMENT;
    }
    st = options_check(options, err, err_len);
    if (st != KL_OK) {
        return kl_public(st);
    }
    st = client_new(&client);
    if (st != KL_OK) {
        return kl_public(st);
    }
    st = KL_CRYPTO;
    if (!kl_os_random(&client->random, sizeof client->random)) {
        (void)snprintf(err, err_len,
                       "cannot open the client: the system's random number generator failed");
        goto out;
    }
    client->random |= 1;
    init_tables(client, options);
    client->token = options->token == NULL ? NULL : kl_token_new(options->token, 0);
    if (options->token != NULL && client->token == NULL) {
        st = KL_NO_MEMORY;
        goto out;
    }
    kl_fork_block();
    /* If the program exits without closing the client, OpenSSL must not free its state under the
     * client's threads. This has no effect if the program has initialised OpenSSL itself. */
    (void)OPENSSL_init_crypto(OPENSSL_INIT_NO_ATEXIT, NULL);
    kl_fork_unblock();
    st = kl_trust_open(client, options->ca_file, err, err_len);
    if (st != KL_OK) {
        goto out;
    }
    st = start_threads(client, err, err_len);
    if (st != KL_OK) {
        goto out;
    }
    *out = client;
    client = NULL;
out:
    if (client != NULL) {
        if (err[0] == '\0') {
            (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
        }
        if (client->net != NULL) {
            kl_net_free(client->net);
        }
        client_free(client); /* The timer thread has not started, so it needs no stopping. */
    }
    return kl_public(st);
}

void kluis_on_waiting(struct kluis_client *client, kluis_waiting_fn fn, void *arg)
{
    KL_USE_CLIENT(client);
    (void)pthread_mutex_lock(&client->lock);
    client->waiting = fn;
    client->waiting_arg = arg;
    (void)pthread_mutex_unlock(&client->lock);
}

/* ---- closing ---- */

enum kl_status kl_client_check_open(const struct kluis_client *client)
{
    if (client->closing) {
        kl_client_explain("the client was closed");
        return KL_CANCELLED;
    }
    return KL_OK;
}

struct kluis_client *kl_client_hold(struct kluis_client *client)
{
    if (client != NULL) {
        (void)atomic_fetch_add(&client->references, 1);
    }
    return client;
}

void kl_client_release(struct kluis_client *const *client)
{
    if (*client != NULL && atomic_fetch_sub(&(*client)->references, 1) == 1) {
        client_free(*client);
    }
}

void kluis_close(struct kluis_client *client)
{
    if (client == NULL) {
        return;
    }
    if (client->inherited) {
        kl_inherited_discard(client);
        atomic_store(&client->references, 1); /* Its users have stayed behind in the parent. */
    } else {
        kl_timer_stop(client); /* cancels all calls and waits for their callbacks */
    }
    kl_net_free(client->net); /* waits until every connection has closed */
    kl_dispatch_close(client);
    assert(client->connections == NULL && client->active == 0);
    kl_client_release(&client);
}
