/*
 * Decides whether and where a call is retried. A read, and any request that was not sent, may
 * always be retried. A write is retried if its status allows that or its connection was lost. It
 * keeps its request id, so the cluster applies it at most once. No attempt starts after the
 * deadline.
 */
#include "client/lib/client.h"

#include "common/backoff.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>

void kl_attempt_end(struct kluis_client *client, struct kl_call *call, enum kl_status status,
                    Kluis__V1__Reply *reply, struct kl_work *work)
{
    assert(call->state != KL_CALL_DONE);
    call->failure.outcome_unknown =
        status != KL_OK && (call->unknown || (call->write && call->state == KL_CALL_SENT));
    if (call->refusals != 0 || call->waiting_us != 0) {
        status = kl_login_result(client, status, &call->failure);
    }
    if (call->state == KL_CALL_QUEUED || call->state == KL_CALL_SENT) {
        if (call->connection != NULL) {
            kl_connection_take(call, work);
        }
    }
    kl_timer_remove(client, call);
    if (call->pinned >= 0) {
        client->endpoints[call->pinned].pins--;
    }
    call->state = KL_CALL_DONE;
    call->status = status;
    call->reply = reply;
    assert(work->ends_n < KL_CLIENT_BATCH_MAX);
    work->ends[work->ends_n++] = call;
}

/*
 * Returns true if the last reply was TOO_OLD, SEALED or a redirect to a leader that cannot be reached. Later connection failures do not overwrite
 * such a status, because it is more useful to the caller and does not depend on which node was
 * tried last.
 */
static bool has_node_error(const struct kl_call *call)
{
    const char *unreachable = kl_reason_name(KL_NOT_LEADER, KL_REASON_LEADER_UNREACHABLE);

    return call->status == KL_TOO_OLD || call->status == KL_SEALED ||
           (call->status == KL_NOT_LEADER && strcmp(call->failure.reason, unreachable) == 0);
}

static void say_unknown(struct kl_call *call)
{
    size_t n = strlen(call->failure.text);

    if (call->unknown) {
        (void)snprintf(call->failure.text + n, sizeof call->failure.text - n,
                       "%swhether the write was done is not known", n == 0 ? "" : "; ");
    }
}

/* Ends the call with its last status, or with KL_TIMEOUT if an earlier attempt may have applied the
 * write. */
static void give_up(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    enum kl_status st = call->status == KL_OK ? KL_UNAVAILABLE : call->status;

    if (call->unknown && kl_status_info(st)->retry_safe) {
        if (st != KL_TIMEOUT) { /* The text of a timeout already has this warning. */
            say_unknown(call);
        }
        st = KL_TIMEOUT;
    }
    kl_attempt_end(client, call, st, NULL, work);
}

uint64_t kl_client_backoff_us(struct kluis_client *client, unsigned doublings)
{
    const uint64_t us =
        1000 * kl_backoff(KL_CLIENT_BACKOFF_MIN_MS, KL_CLIENT_BACKOFF_MAX_MS, doublings);

    return us / 2 + kl_client_random(client) % (us / 2);
}

static void pause_until(struct kluis_client *client, struct kl_call *call, uint64_t at_us,
                        struct kl_work *work)
{
    call->state = KL_CALL_PAUSED;
    if (client->no_wait || client->closing || at_us >= call->deadline_us) {
        give_up(client, call, work);
        return;
    }
    call->hops = 0;
    call->pauses++;
    kl_timer_move(client, call, at_us);
}

static void pause_call(struct kluis_client *client, struct kl_call *call, uint64_t least_us,
                       struct kl_work *work)
{
    uint64_t us = kl_client_backoff_us(client, call->pauses);

    pause_until(client, call, kl_client_now_us() + (us > least_us ? us : least_us), work);
}

/* Returns true if the call may go on to another node. A login may do so despite no_wait, because
 * only the leader of the metadata group serves it, and the caller cannot direct it there. */
static bool may_hop(const struct kluis_client *client, const struct kl_call *call)
{
    return !client->no_wait || call->login;
}

/* Returns true if every endpoint that the call may use has failed in a way that retrying cannot
 * fix. */
static bool no_endpoint_left(const struct kluis_client *client, const struct kl_call *call)
{
    if (call->pinned >= 0) {
        return call->nodes == NULL && client->endpoints[call->pinned].hopeless;
    }
    for (int i = 0; i < client->endpoints_n; i++) {
        if (!client->endpoints[i].hopeless) {
            return false;
        }
    }
    return true;
}

/* Returns true if the call can be sent now. Returns false if it must wait for a token, or has ended
 * because the login failed. */
static bool has_token(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    uint64_t at_us = 0;
    enum kl_status st = kl_login_await(client, call, kl_client_now_us(), &at_us);

    if (at_us != 0) {
        kl_timer_move(client, call, at_us < call->deadline_us ? at_us : call->deadline_us);
    } else if (st != KL_OK) {
        say_unknown(call);
        kl_attempt_end(client, call, st, NULL, work);
    }
    return st == KL_OK;
}

/* Pins the call to the next address in its list. The pin is unchanged if the endpoint table is
 * full. */
static void pin_next(struct kluis_client *client, struct kl_call *call)
{
    const char *next = call->nodes + call->nodes_at;
    const size_t n = strcspn(next, ",");
    char address[KL_CLIENT_ADDRESS_MAX];
    int endpoint;

    (void)snprintf(address, sizeof address, "%.*s", (int)n, next);
    call->nodes_at = next[n] == '\0' ? 0 : call->nodes_at + n + 1;
    endpoint = kl_route_endpoint(client, address, false);
    if (endpoint >= 0) {
        client->endpoints[call->pinned].pins--;
        client->endpoints[endpoint].pins++;
        call->pinned = endpoint;
    }
}

void kl_attempt(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    uint64_t at_us = 0;
    int ask = -1;
    int endpoint;
    enum kl_status st;

    if (!has_token(client, call, work)) {
        return;
    }
    if (!kl_emergency_search(client, call, &at_us, work)) {
        kl_timer_move(client, call, at_us < call->deadline_us ? at_us : call->deadline_us);
        return;
    }
    if (call->nodes != NULL) {
        pin_next(client, call);
    }
    call->attempt_us = kl_client_now_us();
    endpoint = kl_route_choose(client, call, call->attempt_us, &at_us, &ask);
    if (ask >= 0) {
        kl_connection_ask(client, ask, work);
    }
    if (endpoint < 0) {
        if (call->status == KL_OK) {
            kl_failure_format(&call->failure, KL_UNAVAILABLE, KL_REASON_NONE,
                              "no node can be reached now");
        }
        pause_until(client, call, at_us + kl_client_random(client) % 1000u, work);
        return;
    }
    endpoint = kl_spread_choose(client, call, endpoint, work);
    call->hops++;
    call->sought = call->sought == endpoint ? endpoint : -1;
    st = kl_connection_put(client, endpoint, call, work);
    if (st != KL_OK) {
        call->state = KL_CALL_PAUSED;
        kl_failure_format(&call->failure, st, KL_REASON_NONE, "%s", kl_status_info(st)->text);
        kl_attempt_end(client, call, st, NULL, work);
    } else if (call->sought >= 0 && !call->connection->open) {
        const uint64_t now_us = kl_client_now_us();

        client->endpoints[endpoint].kept_us = now_us;
        kl_timer_move(client, call, now_us + kl_reach_patience_us(client, call, now_us));
    }
}

void kl_attempt_lost(struct kluis_client *client, struct kl_call *call, int endpoint,
                     enum kl_status status, enum kl_reason reason, bool sent, const char *why,
                     struct kl_work *work)
{
    call->state = KL_CALL_PAUSED;
    kl_trace_try(call->trace, &client->endpoints[endpoint], status, NULL, why);
    kl_spread_exclude(client, call, endpoint);
    call->unknown |= sent && call->write;
    if (status != KL_UNAVAILABLE || !has_node_error(call)) {
        call->status = status;
        call->refused = false;
        kl_failure_format(&call->failure, status, reason, "%s: %s",
                          client->endpoints[endpoint].address, why);
    }
    if (status == KL_EXHAUSTED) {
        pause_call(client, call, 0, work); /* The connection's output queue is full. */
        return;
    }
    if (status != KL_UNAVAILABLE) {
        say_unknown(call);
        kl_attempt_end(client, call, status, NULL, work);
        return;
    }
    kl_route_bad(client, call->key, endpoint);
    call->avoid = endpoint;
    if (call->sought == endpoint) {
        kl_reach_forward(client, call, call->relay);
    }
    if (!may_hop(client, call) || no_endpoint_left(client, call)) {
        give_up(client, call, work);
    } else if (call->hops < KL_CLIENT_HOPS_MAX) {
        kl_attempt(client, call, work);
    } else {
        pause_call(client, call, 0, work);
    }
}

/* Prepares the call's next attempt after a redirect to the endpoint `to`, which is -1 if the reply
 * names none. Returns false if the call should pause first. */
static bool choose_way(struct kluis_client *client, struct kl_call *call, int endpoint, int to,
                       const Kluis__V1__Reply *reply, struct kl_work *work)
{
    const bool relays = reply->can_forward && call->pinned < 0;
    const bool other = to >= 0 && to != endpoint;
    const bool out_of_reach = other && kl_reach_in_doubt(client, to);

    if (other && !(out_of_reach && (relays || client->forwarding))) {
        call->hint = to;
        call->sought = relays ? to : -1;
        call->relay = endpoint;
        if (out_of_reach && client->endpoints[to].missed) {
            kl_reach_unfit(client, call, endpoint, true, work);
        }
        return true;
    }
    if (other) {
        kl_reach_probe(client, to, true, work);
    }
    if (relays && !atomic_load_explicit(&call->forward, memory_order_relaxed)) {
        client->endpoints[endpoint].shared |= to == endpoint;
        kl_reach_forward(client, call, endpoint);
        return true;
    }
    kl_reach_unfit(client, call, endpoint, (other && !relays) || call->status == KL_SEALED, work);
    return false;
}

/* Handles NOT_LEADER, and SEALED from a node that can forward. Retries immediately at the hinted
 * leader or through the node, for up to KL_CLIENT_HOPS_MAX redirects, and otherwise pauses the
 * call. */
static void follow_hint(struct kluis_client *client, struct kl_call *call, int endpoint,
                        const Kluis__V1__Reply *reply, struct kl_work *work)
{
    const Kluis__V1__LeaderHint *hint = reply->leader;
    int to = -1;

    kl_route_bad(client, call->key, endpoint);
    call->avoid = endpoint;
    if (hint != NULL && hint->node_id != 0 && hint->address[0] != '\0') {
        to = kl_route_endpoint(client, hint->address, false);
    }
    if (to < 0) {
        kl_regions_lost(client, endpoint);
    } else if (to != endpoint && call->status == KL_NOT_LEADER) {
        kl_route_hint(client, call->key, hint->group, to);
        client->endpoints[to].named = true;
        if (client->endpoints[to].missed && !reply->can_forward && call->pinned < 0) {
            kl_failure_format(&call->failure, KL_NOT_LEADER, KL_REASON_LEADER_UNREACHABLE,
                              "the leader at %s cannot be reached, and the node at %s does not "
                              "forward calls, for example because it is a witness",
                              hint->address, client->endpoints[endpoint].address);
        }
    }
    if (choose_way(client, call, endpoint, to, reply, work) && call->hops < KL_CLIENT_HOPS_MAX) {
        kl_attempt(client, call, work);
    } else {
        pause_call(client, call, 0, work);
    }
}

static bool is_redirect(const struct kl_call *call, const Kluis__V1__Reply *reply)
{
    return call->status == KL_NOT_LEADER
               ? call->pinned < 0 || call->nodes != NULL
               : call->status == KL_SEALED && call->pinned < 0 && reply->can_forward;
}

static void learn_time(struct kluis_client *client, const Kluis__V1__Reply *reply)
{
    if (reply->server_time_ms != 0 && reply->server_time_ms <= INT64_MAX) {
        int64_t ahead = (int64_t)reply->server_time_ms - (int64_t)(kl_client_now_us() / 1000u);

        atomic_store_explicit(&client->server_ahead_ms, ahead, memory_order_relaxed);
        atomic_store_explicit(&client->server_time_known, true, memory_order_release);
    }
}

/* Returns true if the error is specific to the node, so that another node may succeed. */
static bool node_is_unfit(enum kl_status st)
{
    return st == KL_UNAVAILABLE || st == KL_SEALED || st == KL_CLOSED || st == KL_NO_MEMORY ||
           st == KL_TOO_OLD;
}

/*
 * Learns of other nodes from one that cannot serve, since it may be the only one that the client
 * knows. A sealed node names one in its reply, which also helps a client that has no token yet.
 */
static void find_other_nodes(struct kluis_client *client, struct kl_call *call, int endpoint,
                             const Kluis__V1__LeaderHint *hint)
{
    if (call->pinned >= 0) {
        return;
    }
    if (hint != NULL && hint->address[0] != '\0') {
        call->hint = kl_route_endpoint(client, hint->address, false);
        if (call->hint >= 0 && !kl_reach_callable(client, call->hint)) {
            call->hint = -1;
        }
    } else {
        kl_regions_lost(client, endpoint);
    }
}

/*
 * Returns true if NO_SPACE is the call's final result. A few attempts outlast the leadership
 * transfer from a node whose disk alone is full; after that, an operator must free space. An
 * attempt just before the deadline could only turn a clear refusal into TIMEOUT.
 */
static bool no_space_is_final(struct kl_call *call, uint64_t pause_us)
{
    return !call->unknown && (++call->no_space_n == KL_CLIENT_NO_SPACE_MAX ||
                              kl_client_now_us() + pause_us + pause_us / 2 >= call->deadline_us);
}

static void try_again(struct kluis_client *client, struct kl_call *call, int endpoint,
                      const Kluis__V1__Reply *reply, struct kl_work *work)
{
    const uint64_t pause_us = (uint64_t)reply->retry_after_ms * 1000u;
    enum kl_status st = call->status;

    if ((st == KL_CHANGED && ++call->changed_n == KL_CLIENT_CHANGED_MAX) ||
        (st == KL_NO_SPACE && no_space_is_final(call, pause_us))) {
        kl_attempt_end(client, call, st, NULL, work);
        return;
    }
    if (node_is_unfit(st)) {
        kl_route_bad(client, call->key, endpoint);
        call->avoid = endpoint;
        find_other_nodes(client, call, endpoint, reply->leader);
        kl_reach_unfit(client, call, endpoint, has_node_error(call), work);
    }
    pause_call(client, call, pause_us, work);
}

/*
 * Retries a write that was rejected as EXPIRED before its deadline, which happens when the
 * cluster's time is corrected forward. No earlier attempt was or will be applied. The write gets a
 * new expiry time and keeps its request id.
 */
static void renew(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    uint64_t now_us = kl_client_now_us();
    uint64_t left_us = call->deadline_us > now_us ? call->deadline_us - now_us : 0;

    call->renewed = true;
    call->expires_ms = kl_call_expiry(client, now_us, (uint32_t)(left_us / 1000));
    pause_call(client, call, 0, work);
}

/* Stores a failed reply's details in the call. Nodes answer a missing token and an unknown static
 * token alike, so the client words these two errors itself. */
static void keep_text(const struct kluis_client *client, struct kl_call *call, int endpoint,
                      const Kluis__V1__Reply *reply)
{
    const bool unknown = call->status == KL_UNAUTHENTICATED && reply->n_fields == 0;

    if (unknown && call->token == NULL) {
        kl_failure_format(
            &call->failure, KL_UNAUTHENTICATED, KL_REASON_NONE,
            "the call needs a token, and the client has none; log in or configure a token");
    } else if (unknown) { /* Each node has its own list of static tokens. */
        kl_failure_format(&call->failure, KL_UNAUTHENTICATED, KL_REASON_TOKEN_UNKNOWN,
                          "the token is not known to %s", client->endpoints[endpoint].address);
    } else {
        kl_reply_failure(reply, &call->failure);
    }
}

/*
 * Ends a call with the error that a node returned. A node looks up the request id before most
 * checks, so most final errors also prove that no earlier attempt applied the write.
 * Authentication and permissions are checked before that lookup; an operator proof is checked after
 * it.
 */
static void end_refused(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    const enum kl_status st = call->status;

    if (st == KL_UNAUTHENTICATED || st == KL_FORBIDDEN) {
        const char *proof = kl_reason_name(KL_FORBIDDEN, KL_REASON_OPERATOR_PROOF_REQUIRED);

        say_unknown(call);
        call->unknown &= strcmp(call->failure.reason, proof) != 0;
    } else if (!kl_status_info(st)->retry_safe) {
        call->unknown = false;
    }
    kl_attempt_end(client, call, st, NULL, work);
}

/* A background login ends when it is throttled, because the next one may have other credentials. */
static bool may_try_again(const struct kluis_client *client, const struct kl_call *call,
                          enum kl_status st)
{
    return kl_status_info(st)->retry_safe && st != KL_NOT_LEADER && !client->no_wait &&
           !(st == KL_EXHAUSTED && call->login && call->internal);
}

/* Remembers the node that has served a call. */
static void learn_route(struct kluis_client *client, const struct kl_call *call, int endpoint,
                        const Kluis__V1__Reply *reply, struct kl_work *work)
{
    struct kl_connection *connection = client->endpoints[endpoint].connection;
    /* Do not cache the node as leader after a stale read, which any replica may serve. */
    const bool stale = call->read.consistency == KLUIS_READ_STALE;
    const char *key = stale ? "" : call->key;

    if (call->internal && call->pinned >= 0) {
        return; /* A discovery request to a specific address says nothing about its node. */
    }
    if (reply->by_follower) {
        return;
    }
    kl_route_good(client, key, endpoint);
    if (reply->leader != NULL) {
        kl_reach_forwarded(client, key, endpoint, reply->leader->address, work);
    }
    if (connection != NULL && !stale && !call->internal) {
        connection->unfit_us = 0;
    }
}

/* Retries a call whose token was refused, if that can help. Returns false otherwise. A handler that
 * refuses a credential in the request names another field. */
static bool retry_unauthenticated(struct kluis_client *client, struct kl_call *call, int endpoint,
                                  const Kluis__V1__Reply *reply, struct kl_work *work)
{
    const bool of_token =
        reply->n_fields == 0 || strcmp(reply->fields[0]->field, "authorization") == 0;
    const enum kl_refused next = of_token ? kl_login_refused(client, call) : KL_REFUSED_END;

    if (next == KL_REFUSED_AGAIN) {
        kl_attempt(client, call, work);
    } else if (next == KL_REFUSED_PAUSE) {
        call->avoid = endpoint;
        pause_call(client, call, 0, work);
    }
    return next != KL_REFUSED_END;
}

void kl_attempt_replied(struct kluis_client *client, struct kl_call *call, int endpoint,
                        Kluis__V1__Reply *reply, struct kl_work *work)
{
    enum kl_status st = kl_reply_status(reply);
    const bool needs_leader = !kl_spread_replied(client, call, endpoint, reply, st);

    call->state = KL_CALL_PAUSED;
    kl_trace_try(call->trace, &client->endpoints[endpoint], st, reply, "");
    learn_time(client, reply);
    if (reply->emergency) {
        kl_emergency_answered(client, call, reply);
    }
    if (st == KL_OK || st == KL_FORBIDDEN || st == KL_NOT_FOUND) {
        kl_login_accepted(client, call);
    }
    if (st == KL_OK) {
        client->answered += !call->internal;
        learn_route(client, call, endpoint, reply, work);
        kl_attempt_end(client, call, KL_OK, reply, work);
        return;
    }
    call->status = st;
    call->refused = true;
    call->unknown |= call->write && (st == KL_UNAVAILABLE || st == KL_TIMEOUT || st == KL_CLOSED);
    keep_text(client, call, endpoint, reply);
    if (needs_leader) {
        /* The follower's own error, such as SEALED, must not become the result of the call. */
        call->status = KL_UNAVAILABLE;
        call->refused = false;
        kl_failure_format(&call->failure, KL_UNAVAILABLE, KL_REASON_NONE,
                          "no node can serve the call now");
        kl_attempt(client, call, work);
    } else if (st == KL_UNAUTHENTICATED) {
        if (!retry_unauthenticated(client, call, endpoint, reply, work)) {
            end_refused(client, call, work);
        }
    } else if (reply->emergency_offered &&
               atomic_load_explicit(&call->declines_emergency, memory_order_relaxed)) {
        kl_emergency_offered(client, call, endpoint);
        kl_attempt(client, call, work);
    } else if (st == KL_EXPIRED && call->write && !call->renewed && !client->no_wait) {
        renew(client, call, work);
    } else if (is_redirect(call, reply) && may_hop(client, call)) {
        follow_hint(client, call, endpoint, reply, work);
    } else if (may_try_again(client, call, st)) {
        try_again(client, call, endpoint, reply, work);
    } else if (call->unknown && kl_status_info(st)->retry_safe) {
        give_up(client, call, work); /* The write gets no retry, and may have been applied. */
    } else {
        end_refused(client, call, work);
    }
    kl_reply_free(reply);
}

/*
 * Returns true if the attempt in progress follows a refusal, and began too late to judge its node:
 * it had less than half of the call's time, and less time than a node needs to count as silent. The
 * refusal is then the cause that the caller should see. A call that has never paused has only
 * followed redirects, which are no refusals.
 */
static bool is_late_retry(const struct kl_call *call)
{
    const uint64_t silent_us = (KL_CLIENT_SILENCE_MS + KL_CLIENT_PONG_MS) * 1000ull;
    const uint64_t before_us = call->attempt_us - call->began_us;

    return call->refused && call->pauses != 0 && kl_status_info(call->status)->retry_safe &&
           call->attempt_us + (before_us < silent_us ? before_us : silent_us) > call->deadline_us;
}

static void cancel_stream(const struct kl_call *call, struct kl_work *work)
{
    kl_connection_retain(call->connection);
    work->cancels[work->cancels_n++] =
        (struct kl_send){.connection = call->connection, .stream = call->stream};
}

/* Takes a call back from a follower that does not answer, while the leader can still serve it. */
static void watch_follower(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                           struct kl_work *work)
{
    const int endpoint = call->connection->endpoint;
    const uint64_t at_us = kl_spread_recall_us(call, &client->endpoints[endpoint]);

    if (now_us < at_us) {
        kl_timer_move(client, call, at_us);
        return;
    }
    cancel_stream(call, work);
    kl_connection_take(call, work);
    kl_attempt_lost(client, call, endpoint, KL_UNAVAILABLE, KL_REASON_NONE, true,
                    "no answer in time", work);
}

static void deadline_passed(struct kluis_client *client, struct kl_call *call, struct kl_work *work)
{
    const struct kl_connection *connection = call->connection;

    if (call->state == KL_CALL_SENT) {
        kl_trace_try(call->trace, &client->endpoints[connection->endpoint], KL_TIMEOUT, NULL,
                     "no answer in time");
        kl_spread_exclude(client, call, connection->endpoint);
        cancel_stream(call, work);
    }
    if (call->state == KL_CALL_SENT && is_late_retry(call)) {
        call->unknown |= call->write;
    } else if (call->state == KL_CALL_SENT && (call->write || !has_node_error(call))) {
        kl_failure_format(&call->failure, KL_TIMEOUT, KL_REASON_NONE, "%s: no answer in time%s",
                          connection->address,
                          call->write ? "; whether the write was done is not known" : "");
        kl_attempt_end(client, call, KL_TIMEOUT, NULL, work);
        return;
    }
    /* Prefer the previous attempt's connection error, which says more than this attempt's
     * timeout. */
    if (call->state == KL_CALL_QUEUED && !has_node_error(call) &&
        (call->status != KL_UNAVAILABLE || call->failure.text[0] == '\0')) {
        call->status = connection->open ? KL_EXHAUSTED : KL_UNAVAILABLE;
        kl_failure_format(&call->failure, call->status, KL_REASON_NONE, "%s: %s",
                          connection->address,
                          connection->open ? "too many calls are in progress on the connection"
                                           : "the connection attempt timed out");
    }
    give_up(client, call, work);
}

void kl_attempt_timer(struct kluis_client *client, struct kl_call *call, uint64_t now_us,
                      struct kl_work *work)
{
    if (now_us >= call->deadline_us) {
        deadline_passed(client, call, work);
        return;
    }
    kl_timer_move(client, call, call->deadline_us);
    if (call->state == KL_CALL_PAUSED) {
        kl_attempt(client, call, work);
    } else if (call->state == KL_CALL_SENT && call->at_follower) {
        watch_follower(client, call, now_us, work);
    } else if (call->state == KL_CALL_QUEUED && call->sought >= 0 && !call->connection->open) {
        const int endpoint = call->sought;

        /* The dial continues, so that later calls can go to the leader directly. */
        kl_reach_missed(client, endpoint);
        kl_connection_take(call, work);
        kl_attempt_lost(client, call, endpoint, KL_UNAVAILABLE, KL_REASON_NONE, false,
                        "the connection attempt timed out", work);
    }
}
