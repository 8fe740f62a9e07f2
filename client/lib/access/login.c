/* Implements the public functions that log in. The client then keeps its token valid in renewal.c. */
#include "client/lib/access/renewal.h"
#include "client/lib/results.h"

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

        st = kl_credentials_request(c, audience, kl_login_cluster_ms(client), &request);
        if (st == KL_OK) {
            st = kl_request_run(client, &request, &kluis__v1__token_response__descriptor, response);
        }
        kl_buf_wipe(&request.payload);
    }
    return st;
}

static enum kl_status result(ProtobufCMessage **response, struct kluis_login **out)
{
    const Kluis__V1__TokenResponse *r = (const Kluis__V1__TokenResponse *)*response;
    struct kluis_login *login = kl_result_new(sizeof *login, response);

    if (login == NULL) {
        return KL_NO_MEMORY;
    }
    *login = (struct kluis_login){
        r->access_token, r->calendar_expires_ms != 0 ? r->calendar_expires_ms : r->expires_ms,
        r->principal_id, r->name, r->tenant};
    *out = login;
    return KL_OK;
}

/* Requests a token with the given credentials, or with the client's own if `given` is NULL. Sets
 * *used to the credentials that were tried last, which the caller frees even after a failure. */
static enum kl_status ask_with(struct kluis_client *client, const struct kluis_credentials *given,
                               const char *audience, uint32_t timeout_ms,
                               struct kl_credentials **used, ProtobufCMessage **response)
{
    const uint64_t until_us = kl_client_until_us(client, timeout_ms);
    struct kl_credentials *c[2] = {NULL, NULL};
    enum kl_status st;

    if (given == NULL) {
        kl_login_own(client, c);
        kl_failure_clear();
        st = kl_require(c[0], "credentials");
    } else {
        st = kl_credentials_new(given, &c[0]);
    }
    st = st == KL_OK ? ask(client, c[0], audience, timeout_ms, response) : st;
    if (st == KL_UNAUTHENTICATED && c[1] != NULL) {
        kl_credentials_free(c[0]);
        *used = c[1];
        return ask(client, c[1], audience, kl_client_left_ms(until_us), response);
    }
    kl_credentials_free(c[1]);
    *used = c[0];
    return st;
}

enum kluis_status kluis_login(struct kluis_client *client,
                              const struct kluis_credentials *credentials, uint32_t timeout_ms,
                              struct kluis_login **out)
{
    KL_USE_CLIENT(client);
    struct kl_credentials *c = NULL;
    struct kluis_login *login = NULL;
    ProtobufCMessage *response = NULL;
    const Kluis__V1__TokenResponse *r;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? ask_with(client, credentials, "", timeout_ms, &c, &response) : st;
    r = (const Kluis__V1__TokenResponse *)response; /* The result takes over the response. */
    st = st == KL_OK ? result(&response, &login) : st;
    st = st == KL_OK ? kl_login_switch(client, c, r) : st;
    if (st == KL_OK && out != NULL) {
        *out = login;
    } else {
        kluis_login_free(login);
    }
    kl_credentials_free(c);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_login_token(struct kluis_client *client,
                                    const struct kluis_credentials *credentials,
                                    const char *audience, uint32_t timeout_ms,
                                    struct kluis_login **out)
{
    KL_USE_CLIENT(client);
    struct kl_credentials *c = NULL;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(audience, "audience") : st;
    st = st == KL_OK ? kl_require(out, "out") : st;
    st = st == KL_OK ? ask_with(client, credentials, audience, timeout_ms, &c, &response) : st;
    st = st == KL_OK ? result(&response, out) : st;
    kl_credentials_free(c);
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_use_settings(struct kluis_client *client,
                                     const struct kluis_settings *settings)
{
    KL_USE_CLIENT(client);
    struct kl_credentials *c = NULL;
    enum kl_status st;

    kl_failure_clear(); /* This is no call to the cluster, so it leaves the next call's options. */
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(settings, "settings") : st;
    if (st == KL_OK && settings->token == NULL && settings->client_id == NULL) {
        kl_client_refuse("settings", "they have neither a token nor a client id");
        st = KL_INVALID_ARGUMENT;
    }
    st = st == KL_OK ? kl_credentials_of_settings(settings, &c) : st;
    st = st == KL_OK ? kl_login_switch(client, c, NULL) : st;
    kl_credentials_free(c);
    return kl_finish(st);
}
