/*
 * Tracks each thread's read consistency (kluis_read_next) and which node served its last call
 * (kluis_last_served).
 */
#include "client/lib/client.h"

#include <stdio.h>

static _Thread_local struct kluis_read next;    /* for this thread's next call */
static _Thread_local struct kluis_read current; /* for the call in progress */
static _Thread_local struct kluis_served served;

enum kl_status kl_read_check(const struct kluis_read *read, char *err, size_t err_len)
{
    if ((unsigned)read->consistency > KLUIS_READ_STALE) {
        (void)snprintf(err, err_len,
                       "consistency: the value must be linearizable, quorum or stale");
        return KL_INVALID_ARGUMENT;
    }
    if (read->max_age_ms != 0 && read->consistency != KLUIS_READ_STALE) {
        (void)snprintf(err, err_len, "max_age_ms: a maximum age is allowed only for stale reads");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

enum kluis_status kluis_read_next(const struct kluis_read *read)
{
    char err[KL_CLIENT_MESSAGE_MAX] = "";

    kl_failure_clear();
    if (read == NULL) {
        next = (struct kluis_read){KLUIS_READ_DEFAULT, 0};
        return KLUIS_OK;
    }
    if (kl_read_check(read, err, sizeof err) != KL_OK) {
        const bool known = (unsigned)read->consistency <= KLUIS_READ_STALE;

        kl_client_explain("%s", err);
        (void)snprintf(kl_failure_last()->field, KL_FAILURE_NAME_MAX, "%s",
                       known ? "max_age_ms" : "consistency");
        return kl_finish(KL_INVALID_ARGUMENT);
    }
    next = *read;
    return KLUIS_OK;
}

void kl_read_begin(void)
{
    current = next;
    next = (struct kluis_read){KLUIS_READ_DEFAULT, 0};
}

struct kluis_read kl_read_of(const struct kluis_client *client, const struct kl_request *request)
{
    if (request->read.consistency != KLUIS_READ_DEFAULT) {
        return request->read;
    }
    if (request->method->effect != KL_EFFECT_READS || request->internal || request->login) {
        return (struct kluis_read){KLUIS_READ_LINEARIZABLE, 0};
    }
    return current.consistency == KLUIS_READ_DEFAULT ? client->read : current;
}

struct kluis_read kl_read_peek(const struct kluis_client *client)
{
    return next.consistency == KLUIS_READ_DEFAULT ? client->read : next;
}

struct kluis_served kl_read_served_by(const struct kluis_read *read, const Kluis__V1__Reply *reply)
{
    struct kluis_served by = {
        .node_id = reply->node_id,
        .stale = read->consistency == KLUIS_READ_STALE || reply->emergency,
        .age_ms = reply->age_ms,
    };

    (void)snprintf(by.region, sizeof by.region, "%s", reply->region);
    return by;
}

void kl_read_set_served(const struct kluis_served *by)
{
    served = *by;
}

void kl_read_served(const struct kluis_read *read, const Kluis__V1__Reply *reply)
{
    served = kl_read_served_by(read, reply);
}

void kluis_last_served(struct kluis_served *out)
{
    *out = served;
}
