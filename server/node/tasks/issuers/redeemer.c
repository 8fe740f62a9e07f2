/* Sends the token requests of single sign-on, and takes the ID token from each response. */
#include "server/node/tasks/issuers/redeemer.h"

#include "common/alloc.h"
#include "common/fetch/fetch.h"
#include "server/runtime/pool.h"

#include <jansson.h>
#include <stdio.h>

enum {
    THREADS = 8,
    QUEUE_MAX = 64,
    TIMEOUT_MS = 10000,
    RESPONSE_MAX = 128 << 10, /* A response may also hold an access token and a refresh token. */
};

struct kl_redeemer {
    const struct kl_clock *clock;
    struct kl_pool *pool;
    atomic_bool stop;
};

struct job {
    struct kl_job job; /* Must be first, because run() casts the job to this struct. */
    struct kl_redeemer *redeemer;
    struct kl_redemption *redemption;
    kl_group_done_fn done;
    void *arg;
};

static const char *member(const json_t *object, const char *name)
{
    const char *text = json_string_value(json_object_get(object, name));

    return text == NULL ? "" : text;
}

/* Returns a provider's error text for the log, unless the text repeats the client secret. */
static const char *loggable(const struct kl_redemption *r, const char *text)
{
    const bool repeats = (r->secret[0] != '\0' && strstr(text, r->secret) != NULL) ||
                         (r->password != NULL && strstr(text, r->password) != NULL);

    return repeats ? "(hidden, because it contains the client secret)" : text;
}

/* Reads a token response (RFC 6749, 5.1 and 5.2). */
static enum kl_status read_response(struct kl_redemption *r, unsigned status, struct kl_bytes body)
{
    json_t *json = json_loadb((const char *)body.ptr, body.len, JSON_REJECT_DUPLICATES, NULL);
    const char *token = member(json, "id_token");
    enum kl_status st = KL_UNAUTHENTICATED;
    const char *name;
    json_t *value;

    if (status != 200) {
        r->wrong_code = status / 100 == 4 && strcmp(member(json, "error"), "invalid_grant") == 0;
        (void)snprintf(r->why, sizeof r->why,
                       "the token endpoint answered with status %u: %.64s %.160s", status,
                       loggable(r, member(json, "error")),
                       loggable(r, member(json, "error_description")));
    } else if (token[0] == '\0' || strlen(token) > KL_FOREIGN_TOKEN_MAX) {
        (void)snprintf(r->why, sizeof r->why,
                       "the token endpoint did not answer with JSON that has an id_token of 1 to "
                       "%d bytes",
                       KL_FOREIGN_TOKEN_MAX);
    } else {
        st = kl_buf_put(&r->id_token, token, strlen(token) + 1);
    }
    json_object_foreach(json, name, value)
    {
        if (json_is_string(
                value)) { /* The cast is safe, because the string is about to be freed. */
            kl_wipe((char *)(uintptr_t)json_string_value(value), json_string_length(value));
        }
    }
    json_decref(json);
    return st;
}

static enum kl_status send_request(struct kl_redeemer *redeemer, struct kl_redemption *r)
{
    const struct kl_fetch request = {.url = r->url,
                                     .ca = r->ca,
                                     .form = kl_buf_bytes(&r->form),
                                     .user = r->user,
                                     .password = r->password,
                                     .timeout_ms = TIMEOUT_MS,
                                     .stop = &redeemer->stop};
    struct kl_buf body = KL_BUF(RESPONSE_MAX);
    unsigned status = 0;
    char why[200] = "";
    enum kl_status st;

    if (atomic_load(&redeemer->stop)) {
        return KL_UNAVAILABLE; /* The code is unused, so the next leader can redeem it. */
    }
    if (redeemer->clock->mono_us(redeemer->clock->ctx) >= r->deadline_us) {
        return KL_TIMEOUT;
    }
    st = kl_fetch(&request, &status, &body, why, sizeof why);
    if (st == KL_OK) {
        st = read_response(r, status, kl_buf_bytes(&body));
    } else {
        (void)snprintf(r->why, sizeof r->why, "the request to the token endpoint failed: %s", why);
        st = KL_UNAUTHENTICATED;
    }
    kl_buf_wipe(&body);
    return st;
}

static void run(struct kl_job *base)
{
    const struct job job = *(struct job *)base;

    kl_free(base);
    job.done(job.arg, send_request(job.redeemer, job.redemption));
}

void kl_redeem(struct kl_redeemer *redeemer, struct kl_redemption *redemption,
               kl_group_done_fn done, void *arg)
{
    struct job *job = kl_malloc(sizeof *job);
    enum kl_status st = KL_NO_MEMORY;

    if (job != NULL) {
        *job = (struct job){{.run = run}, redeemer, redemption, done, arg};
        st = kl_pool_submit(redeemer->pool, &job->job);
    }
    if (st != KL_OK) {
        kl_free(job);
        done(arg, st);
    }
}

enum kl_status kl_redeemer_new(const struct kl_clock *clock, struct kl_redeemer **out)
{
    struct kl_redeemer *redeemer = kl_calloc(1, sizeof *redeemer);
    enum kl_status st = redeemer == NULL
                            ? KL_NO_MEMORY
                            : kl_pool_new_slow("sign-on", THREADS, QUEUE_MAX, &redeemer->pool);

    if (st != KL_OK) {
        kl_free(redeemer);
        return st;
    }
    redeemer->clock = clock;
    *out = redeemer;
    return KL_OK;
}

void kl_redeemer_stop(struct kl_redeemer *redeemer)
{
    if (redeemer != NULL) {
        atomic_store(&redeemer->stop, true);
    }
}

void kl_redeemer_free(struct kl_redeemer *redeemer)
{
    if (redeemer != NULL) {
        kl_pool_free(redeemer->pool);
        kl_free(redeemer);
    }
}
