/*
 * Handles the RPC connections of clients. Each connection has a session, which lives until the
 * connection is closed and its last call is answered, so a late reply never uses freed memory.
 * A connection is closed if the client sends a frame type that only servers send, reuses the id of
 * a stream in progress, or sends a message larger than KL_MESSAGE_MAX. common/net stops reading
 * from a client that does not read its replies, and closes the connection after
 * KL_WRITE_STALL_TIMEOUT_MS without progress.
 * A connection is unauthenticated, with the limits that common/net sets for that state, until one
 * of its calls has carried a valid token. Until then, the token of a call that spans several frames
 * is verified before the rest of the call is read. Only a call with a backup may be much longer
 * than one frame, and its caller's permission is checked first on every connection.
 */
#include "server/rpc/transport/rpc_server.h"

#include "common/net/pause.h"
#include "server/rpc/call.h"
#include "server/rpc/permission_check.h"
#include "server/rpc/transport/envelope.h"
#include "server/rpc/transport/streams.h"
#include "server/rpc/transport/wire.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <stdio.h>

struct kl_rpc_server {
    struct kl_dispatch *dispatch;
    struct kl_listener *listener;
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* The lock protects the next four members. */
    struct session *first;
    size_t open; /* Number of connections for which on_close has not run yet. */
    size_t refs; /* One reference for each session, plus one for the owner. */
    bool closing;
    uint16_t port;
    atomic_bool reads_unchecked; /* See admit_unchecked(). */
};

enum {
    /* The method, token and vault of a long call are checked once this many bytes have arrived. */
    CALL_START_MAX = 64 << 10,
    CALL_WITHOUT_BACKUP_MAX = KL_CLIENT_REQUEST_MAX + CALL_START_MAX,
    METHOD_FIELD = 1,     /* Call.method */
    REQUEST_ID_FIELD = 2, /* Call.request_id */
    PAYLOAD_FIELD = 5,    /* Call.payload */
    VAULT_FIELD = 1,      /* The vault in the request of a restore. */
};

/* A call leaves CALL_CHECKING only in end_check(). The connection's callbacks make all other
 * changes, so `refusal` has one writer at a time. */
enum long_call_state {
    CALL_READING,
    CALL_CHECKING, /* The connection is paused until the caller has been checked. */
    CALL_REFUSED,  /* `refusal` is the reply to the call. */
};

/* A call of several frames. */
struct long_call {
    struct session *session;
    /* One reference for the session's list, and one while the caller is being checked. */
    atomic_uint refs;
    uint32_t stream;
    size_t came; /* Bytes received so far. Only the connection's callbacks use it. */
    /* The call's first bytes, kept until the check begins. Only the connection's callbacks
     * use it. */
    struct kl_buf start;
    bool has_backup;   /* The method takes a backup. It is set before the check begins. */
    bool out_of_order; /* Its start lacks a field for the check. */
    bool unchecked;    /* The call has passed admit_unchecked(). */
    _Atomic enum long_call_state state;
    size_t refusal_len;
    uint8_t refusal[KL_REPLY_ERROR_MAX];
};

struct session {
    struct kl_rpc_server *server;
    struct kl_conn *conn; /* The session holds a reference. */
    struct session *prev, *next;
    struct kl_assembler *assembler; /* Only the connection's callbacks use it. */
    size_t partial; /* Bytes in the assembler. Only the connection's callbacks use it. */
    /* NULL marks an unused entry. Only the connection's callbacks use the array. */
    struct long_call *long_calls[KL_PARTIAL_PER_CONN];
    atomic_bool known; /* A call on this connection has carried a valid token. */
    pthread_mutex_t lock;
    /* The session's lock protects the remaining members. */
    struct kl_streams streams;
    size_t refs;      /* References held by calls in progress, held replies and the connection. */
    bool closed;      /* The connection has been closed. */
    uint64_t used_us; /* Time when the connection was accepted or last received a request frame. */
    uint64_t waited_us; /* Time when kl_rpc_server_close_waiting() last found a call in progress. */
};

/* ---- creating and freeing sessions ---- */

static void server_release(struct kl_rpc_server *server)
{
    bool last;

    (void)pthread_mutex_lock(&server->lock);
    last = --server->refs == 0;
    (void)pthread_mutex_unlock(&server->lock);
    if (last) {
        (void)pthread_cond_destroy(&server->changed);
        (void)pthread_mutex_destroy(&server->lock);
        kl_free(server);
    }
}

static void long_call_release(struct long_call *call)
{
    if (call != NULL && atomic_fetch_sub(&call->refs, 1) == 1) {
        if (call->unchecked) {
            atomic_store(&call->session->server->reads_unchecked, false);
        }
        kl_buf_wipe(&call->start);
        kl_free(call);
    }
}

static void session_retain(struct session *s)
{
    (void)pthread_mutex_lock(&s->lock);
    s->refs++;
    (void)pthread_mutex_unlock(&s->lock);
}

static void session_release(struct session *s)
{
    struct kl_rpc_server *server = s->server;
    bool last;

    (void)pthread_mutex_lock(&s->lock);
    last = --s->refs == 0;
    (void)pthread_mutex_unlock(&s->lock);
    if (last) {
        for (size_t i = 0; i < KL_PARTIAL_PER_CONN; i++) {
            long_call_release(s->long_calls[i]);
        }
        kl_streams_done(&s->streams);
        kl_conn_release(s->conn);
        (void)pthread_mutex_destroy(&s->lock);
        kl_free(s);
        server_release(server);
    }
}

static void link_session(struct kl_rpc_server *server, struct session *s)
{
    s->next = server->first;
    if (s->next != NULL) {
        s->next->prev = s;
    }
    server->first = s;
    server->open++;
    server->refs++;
}

static void unlink_session(struct kl_rpc_server *server, struct session *s)
{
    if (s->prev != NULL) {
        s->prev->next = s->next;
    } else {
        server->first = s->next;
    }
    if (s->next != NULL) {
        s->next->prev = s->prev;
    }
    server->open--;
}

static void *on_accept(void *user, struct kl_conn *conn)
{
    struct kl_rpc_server *server = user;
    struct session *s = kl_calloc(1, sizeof *s);
    bool closing;

    if (s == NULL ||
        kl_assembler_new(KL_MESSAGE_MAX, KL_PARTIAL_PER_CONN, &s->assembler) != KL_OK) {
        kl_free(s);
        return NULL;
    }
    s->server = server;
    s->conn = conn;
    s->refs = 1;
    s->used_us = kl_now_us(server->dispatch);
    (void)pthread_mutex_init(&s->lock, NULL);
    (void)pthread_mutex_lock(&server->lock);
    closing = server->closing;
    if (!closing) {
        link_session(server, s);
    }
    (void)pthread_mutex_unlock(&server->lock);
    if (closing) {
        kl_assembler_free(s->assembler);
        (void)pthread_mutex_destroy(&s->lock);
        kl_free(s);
        return NULL;
    }
    kl_conn_retain(conn);
    return s;
}

static void on_open(void *user, struct kl_conn *conn, uint64_t peer_node)
{
    (void)user;
    (void)conn;
    (void)peer_node; /* A node's certificate grants no permissions on the client port. */
}

static void on_close(void *user, struct kl_conn *conn, enum kl_status status, const char *reason)
{
    struct session *s = user;
    struct kl_rpc_server *server = s->server;

    if (status == KL_EXHAUSTED) {
        kl_log(KL_LOG_WARN, "rpc", "closed a client's connection from=%s why=\"%s\"",
               kl_conn_remote(conn), reason);
    }
    if (kl_conn_limited(conn) != KL_NET_NO_LIMIT) {
        const struct kl_caller caller = kl_conn_caller(conn);

        kl_dispatch_note_limited(server->dispatch, &caller,
                                 kl_conn_limited(conn) == KL_NET_LIMIT_SLOTS ? KL_SHARED_CONNECTIONS
                                                                             : KL_SHARED_MEMORY);
    }
    kl_assembler_free(s->assembler); /* Its memory must not wait for the calls in progress. */
    (void)pthread_mutex_lock(&server->lock);
    unlink_session(server, s);
    if (server->open == 0) {
        (void)pthread_cond_broadcast(&server->changed);
    }
    (void)pthread_mutex_unlock(&server->lock);
    (void)pthread_mutex_lock(&s->lock);
    s->closed = true;
    (void)pthread_mutex_unlock(&s->lock);
    session_release(s);
}

static void on_refused(void *user, const char *remote)
{
    (void)user;
    kl_log(KL_LOG_WARN, "rpc",
           "refused a client's connection from=%s why=\"the connection limit was reached\"",
           remote);
}

/* ---- replies ---- */

static enum kl_status send_reply(struct kl_conn *conn, uint32_t stream, struct kl_bytes reply)
{
    const struct kl_frame frame = {.type = KL_FRAME_REPLY, .stream = stream, .body = reply};

    return kl_conn_send(conn, &frame);
}

static void send_status(struct kl_conn *conn, uint32_t stream, enum kl_status status)
{
    const struct kl_answer answer = {.status = status};
    uint8_t packed[KL_REPLY_ERROR_MAX];
    size_t n = kl_reply_pack_error(&answer, packed);

    if (send_reply(conn, stream, (struct kl_bytes){packed, n}) != KL_OK) {
        kl_conn_close(conn); /* Even a short error does not fit, so the client is not reading. */
    }
}

static void deliver(struct kl_conn *conn, uint32_t stream, struct kl_bytes reply)
{
    enum kl_status st = send_reply(conn, stream, reply);

    if (st != KL_OK && st != KL_CLOSED) {
        /* The reply does not fit into the connection's output queue. */
        send_status(conn, stream, KL_EXHAUSTED);
    }
}

static void session_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    struct session *s = arg;
    bool wanted;

    (void)pthread_mutex_lock(&s->lock);
    wanted = kl_streams_end(&s->streams, stream);
    (void)pthread_mutex_unlock(&s->lock);
    if (wanted) {
        deliver(s->conn, stream, reply);
    }
    session_release(s);
}

static bool session_gone(void *arg, uint32_t stream)
{
    struct session *s = arg;
    bool gone;

    (void)pthread_mutex_lock(&s->lock);
    gone = s->closed || !kl_streams_waited_for(&s->streams, stream);
    (void)pthread_mutex_unlock(&s->lock);
    return gone;
}

static void session_known(void *arg, const struct kl_caller *caller)
{
    struct session *s = arg;

    atomic_store(&s->known, true);
    kl_conn_used_by(s->conn, caller);
}

static void session_hold(void *arg)
{
    struct session *s = arg;

    session_retain(s);
    kl_conn_cork(s->conn);
}

static void session_unhold(void *arg)
{
    struct session *s = arg;

    kl_conn_uncork(s->conn);
    session_release(s);
}

/* ---- callers of long calls ---- */

/* Records the outcome of the check and resumes the connection. Only the first outcome counts. */
static void end_check(struct long_call *call, enum long_call_state outcome)
{
    enum long_call_state expected = CALL_CHECKING;

    if (atomic_compare_exchange_strong(&call->state, &expected, outcome)) {
        kl_conn_resume(call->session->conn);
    }
}

static void token_valid(void *arg, const struct kl_caller *caller)
{
    struct long_call *call = arg;

    session_known(call->session, caller);
    if (!call->has_backup) {
        end_check(call, CALL_READING);
    }
}

static void resume_if_permitted(void *arg, enum kl_status status, struct kl_bytes response,
                                uint64_t leader)
{
    (void)response;
    (void)leader;
    if (status == KL_PERMISSION_CHECK_PASSED) {
        end_check(arg, CALL_READING);
    }
}

/* Receives the reply to the check. If the check has failed, the reply is kept for the client. */
static void caller_checked(void *arg, uint32_t stream, struct kl_bytes reply)
{
    struct long_call *call = arg;
    struct session *s = call->session;

    (void)stream;
    kl_reply_open(reply, resume_if_permitted, call);
    if (atomic_load(&call->state) == CALL_CHECKING) {
        /* The reply is an error, and errors always fit. */
        assert(reply.len <= sizeof call->refusal);
        memcpy(call->refusal, reply.ptr, reply.len);
        call->refusal_len = reply.len;
        end_check(call, CALL_REFUSED);
    }
    long_call_release(call);
    session_release(s);
}

/* Copies a string into zeroed `text`, cut to fit. */
static void copy_text(char *text, size_t size, struct kl_bytes field)
{
    if (field.len != 0) {
        memcpy(text, field.ptr, field.len < size ? field.len : size - 1);
    }
}

static struct kl_bytes vault_in(struct kl_bytes start)
{
    return kl_wire_field_start(kl_wire_field_start(start, PAYLOAD_FIELD), VAULT_FIELD);
}

/* Returns true if the start of a call has all the fields that its check needs. */
static bool can_be_checked(const struct kl_route *route, struct kl_bytes start)
{
    if (!kl_route_takes_backup(route)) {
        return kl_wire_field_start(start, METHOD_FIELD).len != 0;
    }
    return kl_wire_metadata(start, "authorization").len != 0 &&
           (route->scope != KL_SCOPE_VAULT || vault_in(start).len != 0);
}

/* Protobuf allows any order of fields, so those for the check may follow the backup. The node reads
 * one such call at a time. Its connection is authenticated by now, or the call was refused. */
static bool admit_unchecked(struct session *s, struct long_call *call)
{
    const struct kl_answer busy = {
        .status = KL_EXHAUSTED,
        .field = "payload",
        .explanation = "another large call is being read; retry, or send the method, token and "
                       "vault before the backup"};

    call->unchecked = !atomic_exchange(&s->server->reads_unchecked, true);
    if (!call->unchecked) {
        call->refusal_len = kl_reply_pack_error(&busy, call->refusal);
        atomic_store(&call->state, CALL_REFUSED);
    }
    return call->unchecked;
}

/* Packs the check of permission_check.h for a call with a backup, and otherwise a Whoami call. */
static enum kl_status pack_check(const struct kl_route *route, struct kl_bytes start,
                                 struct kl_buf *packed)
{
    static const uint8_t no_id[KL_ID_LEN];
    /* A text that was cut to these sizes is still too long to be valid. */
    char token[KL_TOKEN_MAX + 2] = "";
    char vault[KL_VAULT_NAME_MAX + 2] = "";
    struct kl_call_head head = {.method = KL_RPC(Identity, Whoami)->path, .authorization = token};
    union kl_permission_check request;
    enum kl_status st;

    copy_text(token, sizeof token, kl_wire_metadata(start, "authorization"));
    if (kl_route_takes_backup(route)) {
        head.method = route->method->path;
        head.request_id = kl_wire_field_start(start, REQUEST_ID_FIELD);
        if (head.request_id.len == 0) { /* The id may follow the backup. */
            head.request_id = kl_bytes_of(no_id, sizeof no_id);
        }
        head.deadline_ms = kl_wire_deadline_ms(start);
        head.forward = true; /* The client's own choice follows the backup. */
        copy_text(vault, sizeof vault, vault_in(start));
        kl_permission_check_init(&request, route->method, vault);
        st = kl_call_pack_message(&head, &request.base, packed);
    } else {
        st = kl_call_pack(&head, packed);
    }
    kl_wipe(token, sizeof token);
    return st;
}

/* Pauses the connection and submits the check of the call's caller, if one is needed. */
static enum kl_status check_caller(struct session *s, struct long_call *call)
{
    struct kl_origin origin = {.reply = caller_checked, .arg = call, .known = token_valid};
    struct kl_buf packed = KL_BUF(2 * CALL_START_MAX);
    const struct kl_route *route;
    char method[128] = "";
    enum kl_status st = KL_OK;

    copy_text(method, sizeof method, kl_wire_field_start(kl_buf_bytes(&call->start), METHOD_FIELD));
    route = kl_route_find(method);
    if (!can_be_checked(route, kl_buf_bytes(&call->start))) {
        route = NULL;
        call->out_of_order = true;
    }
    call->has_backup = kl_route_takes_backup(route);
    if (call->has_backup || !atomic_load(&s->known)) {
        st = pack_check(route, kl_buf_bytes(&call->start), &packed);
    }
    kl_buf_wipe(&call->start);
    if (st != KL_OK || packed.len == 0) {
        kl_buf_wipe(&packed);
        return st;
    }
    (void)snprintf(origin.remote, sizeof origin.remote, "%s", kl_conn_remote(s->conn));
    (void)atomic_fetch_add(&call->refs, 1);
    session_retain(s);
    atomic_store(&call->state, CALL_CHECKING);
    kl_conn_pause(s->conn);
    kl_dispatch_calls(s->server->dispatch, &kl_rpc_front_end, &packed, &origin, 1);
    return KL_OK;
}

/* Returns the list entry of a stream's long call, else an unused entry, else NULL. */
static struct long_call **find_long_call(struct session *s, uint32_t stream)
{
    struct long_call **unused = NULL;

    for (size_t i = 0; i < KL_PARTIAL_PER_CONN; i++) {
        if (s->long_calls[i] == NULL) {
            unused = &s->long_calls[i];
        } else if (s->long_calls[i]->stream == stream) {
            return &s->long_calls[i];
        }
    }
    return unused;
}

/* Records a frame that is not the last of its call, and starts the check once CALL_START_MAX
 * bytes have arrived. */
static enum kl_status watch_long_call(struct session *s, const struct kl_frame *frame,
                                      struct long_call **entry)
{
    struct long_call *call = *entry;
    size_t had;
    enum kl_status st;

    if (call == NULL) {
        call = kl_calloc(1, sizeof *call);
        if (call == NULL) {
            return KL_NO_MEMORY;
        }
        call->session = s;
        call->stream = frame->stream;
        call->start = KL_BUF(CALL_START_MAX);
        atomic_init(&call->refs, 1);
        atomic_init(&call->state, CALL_READING);
        *entry = call;
    }
    had = call->came;
    call->came += frame->body.len;
    if (had >= CALL_START_MAX) {
        return call->came > KL_MESSAGE_MAX ? KL_TOO_LARGE : KL_OK;
    }
    st = kl_buf_put(&call->start, frame->body.ptr,
                    call->came < CALL_START_MAX ? frame->body.len : CALL_START_MAX - had);
    return st != KL_OK || call->came < CALL_START_MAX ? st : check_caller(s, call);
}

/* ---- frames ---- */

/* The calls from one socket read, collected to be submitted to the dispatcher together. */
struct burst {
    struct kl_buf packed[KL_BURST_MAX];
    struct kl_origin origins[KL_BURST_MAX];
    size_t n;
};

static void flush(struct session *s, struct burst *b)
{
    if (b->n > 0) {
        kl_dispatch_calls(s->server->dispatch, &kl_rpc_front_end, b->packed, b->origins, b->n);
        b->n = 0;
    }
}

/* Updates the count of partly received bytes; `whole` is the size of a message that the frame
 * completes, or 0. */
static void count_partial(struct session *s, const struct kl_frame *frame, size_t whole)
{
    s->partial += frame->body.len;
    assert(whole <= s->partial);
    s->partial -= whole;
    kl_conn_keep(s->conn, s->partial);
}

/* Adds a request frame to its message. On KL_OK, *whole says whether *packed now holds a complete
 * call. */
static enum kl_status assemble(struct session *s, const struct kl_frame *frame,
                               struct kl_buf *packed, bool *whole)
{
    enum kl_status st = kl_assembler_add(s->assembler, frame, packed);

    *whole = st == KL_OK;
    if (st == KL_NOT_FOUND) {
        count_partial(s, frame, 0);
        return KL_OK;
    }
    if (st != KL_OK) {
        return st;
    }
    if (packed->ptr != NULL) {
        count_partial(s, frame, packed->len);
        return KL_OK;
    }
    *packed = KL_BUF(KL_MESSAGE_MAX);
    return kl_buf_put(packed, frame->body.ptr, frame->body.len);
}

static enum kl_status on_request(struct session *s, const struct kl_frame *frame, struct burst *b)
{
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    bool whole = false;
    enum kl_status st = assemble(s, frame, &packed, &whole);
    const bool call = st == KL_OK && whole;

    (void)pthread_mutex_lock(&s->lock);
    s->used_us = kl_now_us(s->server->dispatch);
    if (call) {
        st = kl_streams_add(&s->streams, frame->stream);
        s->refs += st == KL_OK;
    }
    (void)pthread_mutex_unlock(&s->lock);
    if (call && (st == KL_EXHAUSTED || st == KL_NO_MEMORY)) {
        send_status(s->conn, frame->stream, st);
        kl_buf_wipe(&packed);
        return KL_OK;
    }
    if (st != KL_OK || !whole) {
        kl_buf_wipe(&packed);
        return st;
    }
    if (b->n == KL_BURST_MAX) {
        flush(s, b);
    }
    b->packed[b->n] = packed; /* The burst takes ownership of the buffer. */
    b->origins[b->n] = (struct kl_origin){
        .stream = frame->stream,
        .reply = session_reply,
        .arg = s,
        .hold = session_hold,
        .release = session_unhold,
        .gone = session_gone,
        .known = session_known,
    };
    copy_text(b->origins[b->n].remote, sizeof b->origins[b->n].remote,
              kl_bytes_str(kl_conn_remote(s->conn)));
    b->n++;
    return KL_OK;
}

/* Ends the message of a refused call in the assembler, if it is still there, and frees it. */
static void drop_message(struct session *s, const struct kl_frame *frame)
{
    const struct kl_frame end = {.type = frame->type, .stream = frame->stream};
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    bool whole = false;

    /* This cannot run out of memory, because the frame is empty. */
    (void)assemble(s, &end, &packed, &whole);
    kl_buf_wipe(&packed);
}

/* Returns false if the rest of a long call must be discarded. */
static bool may_continue(struct session *s, struct long_call *call)
{
    const enum long_call_state state = atomic_load(&call->state);

    if (state != CALL_READING) {
        /* A paused connection still delivers the rest of one read. Those frames are kept. The
         * size is checked after the pause, or by the dispatcher if they complete the call. */
        return state == CALL_CHECKING;
    }
    return call->has_backup || call->unchecked || call->came <= CALL_WITHOUT_BACKUP_MAX ||
           (call->out_of_order && admit_unchecked(s, call));
}

static void send_refusal(struct session *s, const struct long_call *call)
{
    const struct kl_answer too_large = {
        .status = KL_TOO_LARGE,
        .field = "payload",
        .explanation = "the request is larger than the maximum for this method"};
    uint8_t packed[KL_REPLY_ERROR_MAX];

    deliver(s->conn, call->stream,
            atomic_load(&call->state) == CALL_REFUSED
                ? kl_bytes_of(call->refusal, call->refusal_len)
                : kl_bytes_of(packed, kl_reply_pack_error(&too_large, packed)));
}

/*
 * Passes a frame of a request on, unless its call was refused for its caller or its size. Such a
 * call is read to its end without being kept, and is answered then.
 */
static enum kl_status screen_request(struct session *s, struct kl_frame frame, struct burst *b)
{
    const bool more = (frame.flags & KL_FRAME_MORE) != 0;
    struct long_call **entry = find_long_call(s, frame.stream);
    struct long_call *call = entry == NULL ? NULL : *entry;
    const bool refused = call != NULL && !may_continue(s, call);
    enum kl_status st = KL_OK;

    frame.group = 0; /* the stream alone identifies a call, also in the assembler */
    if (more) {
        st = entry == NULL ? KL_EXHAUSTED : watch_long_call(s, &frame, entry);
    }
    if (refused) {
        drop_message(s, &frame);
    } else if (st == KL_OK) {
        st = on_request(s, &frame, b);
    }
    if (!more && refused) {
        send_refusal(s, call);
    }
    if (!more && call != NULL) {
        long_call_release(call);
        *entry = NULL;
    }
    return st;
}

static enum kl_status on_frame(struct session *s, const struct kl_frame *frame, struct burst *b)
{
    const struct kl_frame pong = {.type = KL_FRAME_PONG, .stream = frame->stream};

    switch (frame->type) {
    case KL_FRAME_REQUEST:
        return screen_request(s, *frame, b);
    case KL_FRAME_CANCEL:
        (void)pthread_mutex_lock(&s->lock);
        kl_streams_cancel(&s->streams, frame->stream);
        (void)pthread_mutex_unlock(&s->lock);
        return KL_OK;
    case KL_FRAME_PING:
        return kl_conn_send(s->conn, &pong);
    case KL_FRAME_PONG:
        return KL_OK;
    default:
        return KL_PROTOCOL; /* A client must not send any other frame type. */
    }
}

static void on_frames(void *user, struct kl_conn *conn, const struct kl_frame *frames, size_t n)
{
    struct session *s = user;
    struct burst b;
    enum kl_status st = KL_OK;

    b.n = 0;
    for (size_t i = 0; i < n && st == KL_OK; i++) {
        st = on_frame(s, &frames[i], &b);
    }
    flush(s, &b);
    if (st != KL_OK) {
        kl_conn_close(conn);
    }
}

/* ---- the server ---- */

static const struct kl_conn_handler handler = {on_open, on_frames, on_close};

enum kl_status kl_rpc_server_new(struct kl_net *net, struct kl_tls *tls, const char *listen,
                                 struct kl_dispatch *dispatch, struct kl_rpc_server **out,
                                 char *err, size_t err_len)
{
    struct kl_rpc_server *server = kl_calloc(1, sizeof *server);
    struct kl_listener_options options = {
        .conn =
            {
                .handler = &handler,
                .user = server,
                .idle_timeout_ms = KL_IDLE_TIMEOUT_MS,
                .out_max = KL_CONN_OUT_MAX,
            },
        .on_accept = on_accept,
        .shares_slots = true,
        .on_refused = on_refused,
        .known_within_ms = KL_UNAUTHENTICATED_MS,
    };
    enum kl_status st;

    if (server == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    server->dispatch = dispatch;
    server->refs = 1;
    (void)pthread_mutex_init(&server->lock, NULL);
    (void)pthread_cond_init(&server->changed, NULL);
    st = kl_listener_new(net, tls, listen, &options, &server->listener, err, err_len);
    if (st != KL_OK) {
        server_release(server);
        return st;
    }
    server->port = kl_listener_port(server->listener);
    *out = server;
    return KL_OK;
}

uint16_t kl_rpc_server_port(const struct kl_rpc_server *server)
{
    return server->port;
}

/* Marks the server as closing and calls fn for each connection. Holding the lock keeps the listed
 * sessions and their connections alive. */
static void for_each_conn(struct kl_rpc_server *server, void (*fn)(struct kl_conn *conn))
{
    (void)pthread_mutex_lock(&server->lock);
    server->closing = true;
    for (struct session *s = server->first; s != NULL; s = s->next) {
        fn(s->conn);
    }
    (void)pthread_mutex_unlock(&server->lock);
}

void kl_rpc_server_close_waiting(struct kl_rpc_server *server)
{
    const uint64_t now_us = kl_now_us(server->dispatch);

    (void)pthread_mutex_lock(&server->lock);
    for (struct session *s = server->first; s != NULL; s = s->next) {
        bool still_waits;

        (void)pthread_mutex_lock(&s->lock);
        still_waits = s->refs > 1 && s->waited_us > s->used_us;
        s->waited_us = s->refs > 1 ? now_us : 0;
        (void)pthread_mutex_unlock(&s->lock);
        if (still_waits) {
            kl_conn_close(s->conn);
        }
    }
    (void)pthread_mutex_unlock(&server->lock);
}

static void go_away(struct kl_conn *conn)
{
    const struct kl_frame frame = {.type = KL_FRAME_GOAWAY};

    /* Ignore a failure: that client will notice the shutdown anyway. */
    (void)!kl_conn_send(conn, &frame);
}

void kl_rpc_server_drain(struct kl_rpc_server *server)
{
    kl_listener_free(server->listener);
    server->listener = NULL;
    for_each_conn(server, go_away);
}

void kl_rpc_server_free(struct kl_rpc_server *server)
{
    if (server == NULL) {
        return;
    }
    if (server->listener != NULL) {
        kl_listener_free(server->listener);
    }
    for_each_conn(server, kl_conn_drain);
    (void)pthread_mutex_lock(&server->lock);
    while (server->open > 0) {
        (void)pthread_cond_wait(&server->changed, &server->lock);
    }
    (void)pthread_mutex_unlock(&server->lock);
    server_release(server);
}

/* ---- calls from other nodes ---- */

static void peer_reply(void *arg, uint32_t stream, struct kl_bytes reply)
{
    struct kl_conn *conn = arg;

    deliver(conn, stream, reply);
    kl_conn_release(conn);
}

static void peer_hold(void *arg)
{
    kl_conn_retain(arg);
    kl_conn_cork(arg);
}

static void peer_unhold(void *arg)
{
    kl_conn_uncork(arg);
    kl_conn_release(arg);
}

void kl_rpc_peer_request(struct kl_dispatch *dispatch, uint64_t from_node, struct kl_conn *conn,
                         uint32_t stream, struct kl_bytes call)
{
    struct kl_buf packed = KL_BUF(KL_MESSAGE_MAX);
    struct kl_origin origin = {
        .from_node = from_node,
        .stream = stream,
        .reply = peer_reply,
        .arg = conn,
        .hold = peer_hold,
        .release = peer_unhold,
    };

    if (kl_buf_put(&packed, call.ptr, call.len) != KL_OK) {
        send_status(conn, stream, KL_NO_MEMORY);
        return;
    }
    (void)snprintf(origin.remote, sizeof origin.remote, "node %llu", (unsigned long long)from_node);
    kl_conn_retain(conn);
    kl_dispatch_calls(dispatch, &kl_rpc_front_end, &packed, &origin, 1);
}
