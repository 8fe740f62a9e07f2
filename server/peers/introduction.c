/* Implements both sides of the exchange that introduction.h describes. */
#include "server/peers/introduction.h"

#include "common/alloc.h"
#include "server/peers/peers_internal.h"

#include "rpc.pb-c.h"

#include <stdio.h>

/* ---- the member ---- */

static void send_answer(struct kl_peer_link *link, enum kl_status st, const char *why,
                        struct kl_bytes body)
{
    const struct kl_frame frame = {
        .type = KL_FRAME_PEER, .group = KL_PEER_INTRODUCTION_FRAMES, .body = body};

    link->ended = true;
    if (st != KL_OK) {
        kl_peer_refuse(link, st, why[0] != '\0' ? why : kl_status_info(st)->text);
    } else if (kl_conn_send(link->conn, &frame) == KL_OK) {
        kl_conn_drain(link->conn);
    } else {
        kl_conn_close(link->conn);
    }
}

void kl_peer_introduce(struct kl_peer_link *link)
{
    const struct kl_peers_options *options = &link->peers->options;
    struct kl_buf packed = KL_BUF(KL_INTRODUCTION_MAX);
    char why[KL_PEER_WHY_MAX] = "";
    const enum kl_status st =
        options->introduce == NULL
            ? KL_UNIMPLEMENTED
            : options->introduce(options->ctx, link->node, &packed, why, sizeof why);

    send_answer(link, st, why, kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
}

void kl_peer_prove_recoveries(struct kl_peer_link *link, struct kl_bytes nonce)
{
    const struct kl_peers_options *options = &link->peers->options;
    struct kl_buf proofs = KL_BUF(KL_INTRODUCTION_MAX);
    const enum kl_status st =
        options->prove_recoveries == NULL || nonce.len != KL_RECOVERY_NONCE_LEN
            ? KL_PROTOCOL
            : options->prove_recoveries(options->ctx, link->node, nonce, &proofs);

    send_answer(link, st, "", kl_buf_bytes(&proofs));
    kl_buf_wipe(&proofs);
}

/* ---- the node that asks ---- */

struct ask {
    kl_introduction_fn done; /* NULL once it has been called. */
    void *arg;
    uint64_t node;
    struct kl_assembler *assembler;
    uint16_t group; /* The group id of the first frame. Its body follows. */
    uint8_t request[KL_RECOVERY_NONCE_LEN + 8];
    size_t request_len;
};

static void finish(struct ask *ask, struct kl_introduction_answer answer)
{
    const kl_introduction_fn done = ask->done;

    ask->done = NULL;
    answer.node = ask->node;
    if (done != NULL) {
        done(ask->arg, &answer);
    }
}

static void fail(struct ask *ask, enum kl_status status, const char *why)
{
    finish(ask, (struct kl_introduction_answer){.status = status, .why = why});
}

static void on_open(void *user, struct kl_conn *conn, uint64_t node)
{
    struct ask *ask = user;
    const struct kl_frame frame = {.type = KL_FRAME_PEER,
                                   .group = ask->group,
                                   .body = kl_bytes_of(ask->request, ask->request_len)};

    ask->node = node;
    if (node == 0) {
        fail(ask, KL_UNAUTHENTICATED, "its certificate does not identify a node of this cluster");
    }
    if (node == 0 || kl_conn_send(conn, &frame) != KL_OK) {
        kl_conn_close(conn);
    }
}

static void take_refusal(struct ask *ask, struct kl_bytes body)
{
    struct kl_introduction_answer answer = {
        .status = KL_PROTOCOL,
        .refused = true,
        .why = "it does not understand the request; check that it runs 0.19.2 or later"};
    Kluis__V1__Reply *reply = NULL;
    struct kl_pb_budget budget;

    kl_pb_budget_init(&budget, 4 * KL_PEER_HELLO_MAX);
    if (body.len <= KL_PEER_HELLO_MAX) {
        reply = kluis__v1__reply__unpack(&budget.allocator, body.len, body.ptr);
    }
    if (reply != NULL && kl_status_from_name(reply->status) != KL_PROTOCOL &&
        kl_status_from_name(reply->status) != KL_OK) {
        answer.status = kl_status_from_name(reply->status);
        answer.why = reply->message;
    }
    finish(ask, answer);
    kl_pb_wipe_free((ProtobufCMessage *)reply, &budget.allocator);
}

static void take_frame(struct ask *ask, const struct kl_frame *frame)
{
    struct kl_buf whole = KL_BUF(0);
    enum kl_status st;

    if (frame->type == KL_FRAME_REPLY && frame->stream == 0) {
        take_refusal(ask, frame->body);
        return;
    }
    if (frame->type != KL_FRAME_PEER || frame->group != KL_PEER_INTRODUCTION_FRAMES) {
        fail(ask, KL_PROTOCOL, "it does not speak the peer protocol");
        return;
    }
    st = kl_assembler_add(ask->assembler, frame, &whole);
    if (st == KL_OK) {
        finish(ask, (struct kl_introduction_answer){
                        .why = "", .body = whole.ptr == NULL ? frame->body : kl_buf_bytes(&whole)});
    } else if (st != KL_NOT_FOUND) {
        fail(ask, st, kl_status_info(st)->text);
    }
    kl_buf_wipe(&whole);
}

static void on_frames(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n)
{
    struct ask *ask = user;

    for (size_t i = 0; i < n && ask->done != NULL; i++) {
        take_frame(ask, &frames[i]);
    }
    if (ask->done == NULL) {
        kl_conn_close(conn);
    }
}

static void ask_free(struct ask *ask)
{
    kl_assembler_free(ask->assembler);
    kl_free(ask);
}

static void on_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    (void)conn;
    fail(user, status == KL_OK ? KL_CLOSED : status, reason);
    ask_free(user);
}

static enum kl_status dial(struct kl_net *net, struct kl_tls *tls, const char *cluster,
                           const char *address, const struct ask *what)
{
    static const struct kl_conn_handler handler = {on_open, on_frames, on_close};
    struct ask *ask = kl_calloc(1, sizeof *ask);
    const struct kl_conn_options options = {.handler = &handler,
                                            .user = ask,
                                            .cluster = cluster,
                                            .idle_timeout_ms = KL_PEER_SILENCE_MS};
    struct kl_conn *conn = NULL;
    enum kl_status st;

    if (ask == NULL) {
        return KL_NO_MEMORY;
    }
    *ask = *what;
    st = kl_assembler_new(KL_INTRODUCTION_MAX, 1, &ask->assembler);
    st = st == KL_OK ? kl_conn_dial(net, tls, address, &options, &conn) : st;
    if (st != KL_OK) {
        ask_free(ask);
        return st;
    }
    kl_conn_release(conn); /* The connection set keeps its own reference until on_close. */
    return KL_OK;
}

enum kl_status kl_introduction_ask(struct kl_net *net, struct kl_tls *tls, const char *cluster,
                                   const char *address, kl_introduction_fn done, void *arg)
{
    const struct ask ask = {.done = done, .arg = arg, .group = KL_PEER_INTRODUCTION_FRAMES};

    return dial(net, tls, cluster, address, &ask);
}

enum kl_status kl_peers_ask_recoveries(const struct kl_peers *peers, const char *address,
                                       const uint8_t nonce[KL_RECOVERY_NONCE_LEN],
                                       kl_introduction_fn done, void *arg)
{
    Kluis__Peer__Message message = KLUIS__PEER__MESSAGE__INIT;
    struct ask ask = {.done = done, .arg = arg};
    uint8_t copy[KL_RECOVERY_NONCE_LEN];

    memcpy(copy, nonce, sizeof copy);
    message.body_case = KLUIS__PEER__MESSAGE__BODY_RECOVERY_NONCE;
    message.recovery_nonce = (ProtobufCBinaryData){sizeof copy, copy};
    ask.request_len = kluis__peer__message__pack(&message, ask.request);
    /* The connection can outlive peers->cluster, so it uses the caller's string. */
    return dial(peers->options.net, peers->options.tls, peers->options.cluster, address, &ask);
}
