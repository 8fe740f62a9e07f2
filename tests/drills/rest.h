/*
 * Uses secrets through Azure's REST API, as a service does with an Azure SDK: it logs in with a
 * client secret, keeps its connection open, and repeats a failed request with the same
 * x-ms-client-request-id. Only one thread at a time may use a client.
 */
#ifndef KL_REST_H
#define KL_REST_H

#include "tests/cluster/harness/workload.h"

/* The strings must outlive the client. */
struct rest_options {
    /* The addresses behind the cluster's DNS names. A failed attempt moves on to the next one. */
    const char *const *hosts;
    size_t hosts_n;
    const char *ca_file;
    const char *client_id, *client_secret;
    bool keeps_token; /* rest_call() does not log in again when its token is refused. */
};

struct rest;

/* Creates a client, which logs in at its first call. Returns NULL if memory is short. The program
 * must have called curl_global_init(). */
struct rest *rest_new(const struct rest_options *options);
/* Closes the client's connections and frees it. Accepts NULL. */
void rest_free(struct rest *r);

/* Logs in now, and returns like rest_call(). After a failure, the client has no token. */
enum kluis_status rest_log_in(struct rest *r, unsigned timeout_ms);
/* Performs an operation, and returns the status that libkluis has for the last response. Blocks for
 * up to timeout_ms. */
enum kluis_status rest_call(struct rest *r, const char *vault, unsigned timeout_ms,
                            const struct workload_op *op, struct workload_answer *out);
/* Asks for an ES384 signature, and returns like rest_call(). A disabled key is KLUIS_FORBIDDEN, and
 * a failed login or an emergency read is KLUIS_UNAVAILABLE. */
enum kluis_status rest_sign(struct rest *r, const char *vault, const char *key,
                            unsigned timeout_ms);

#endif
