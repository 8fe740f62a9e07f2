/* Receives a state stream into the staged store and adopts it. stream.h describes the protocol. */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <openssl/crypto.h>
#include <string.h>

enum { NO_SPACE_PAUSE_MS = 3000, RETRY_DOUBLINGS_MAX = 4 };

enum in_state {
    IN_OPENING, /* the staged store is being created */
    IN_RECEIVING,
    IN_WHOLE /* the staged store is complete, durable and marked */
};

struct chunk {
    struct chunk *next;
    Kluis__Peer__Message *message;
};

struct kl_stream_in {
    struct kl_group *g;
    uint64_t from, id, applied;
    enum in_state state;
    bool working, aborted;
    struct kl_kv *kv;  /* the staged store, open until it is complete */
    bool separate;     /* the `done` flag of kl_group_separate() */
    uint64_t seq;      /* number of the last chunk written */
    struct kl_buf key; /* the last key written */
    uint8_t digest[KL_STREAM_DIGEST];
    struct chunk *queue, **queue_tail;
    size_t queued;
    uint64_t heard_us;  /* when the sender was last heard */
    uint64_t active_us; /* when chunks were last requested, or one arrived or was written */
    unsigned retries;   /* requests after a silence, up to RETRY_DOUBLINGS_MAX */
    /* The chunk that a worker thread is writing. */
    struct {
        struct chunk *chunk;
        uint8_t digest[KL_STREAM_DIGEST];
        enum kl_status status;
    } job;
};

#define MARK_VALUE_LEN 16 /* be64 applied index, be64 stream id */

static struct kl_bytes mark_key(void)
{
    return kl_bytes_of(KL_STREAM_MARK, KL_STREAM_MARK_LEN);
}

/* ---- messages ---- */

static void ask(struct kl_stream_in *s)
{
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__StreamRequest body = KLUIS__PEER__STREAM_REQUEST__INIT;

    body.stream_id = s->id;
    body.after_key.data = s->key.ptr;
    body.after_key.len = s->key.len;
    body.after_seq = s->seq;
    body.credit = KL_STREAM_CREDIT;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_STREAM_REQUEST;
    m.stream_request = &body;
    s->active_us = kl_group_now_us(s->g);
    kl_group_send(s->g, s->from, KL_LANE_BULK, &m);
}

/*
 * Returns how long the stream has been silent. The groups share the bulk connection, so its chunks
 * may be queued behind those of other streams, and a request would only repeat them. Those chunks
 * therefore end a silence too, until the longest backoff has passed.
 */
static uint64_t silence_us(const struct kl_stream_in *s, uint64_t now)
{
    const uint64_t longest_us = (uint64_t)KL_STREAM_RETRY_MS * 1000 << RETRY_DOUBLINGS_MAX;
    _Atomic uint64_t *shared = s->g->options.last_chunk_us;
    const uint64_t chunk_us = shared == NULL ? 0 : atomic_load(shared);

    if (chunk_us <= s->active_us || now - s->active_us > longest_us) {
        return now - s->active_us;
    }
    return now > chunk_us ? now - chunk_us : 0;
}

static void acknowledge(struct kl_group *g, uint64_t to, uint64_t id, uint64_t seq, bool done,
                        bool failed)
{
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__StreamAck body = KLUIS__PEER__STREAM_ACK__INIT;

    body.stream_id = id;
    body.seq = seq;
    body.done = done;
    body.failed = failed;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_STREAM_ACK;
    m.stream_ack = &body;
    kl_group_send(g, to, KL_LANE_BULK, &m);
}

/* ---- creating and freeing ---- */

static void chunk_free(struct chunk *c)
{
    if (c != NULL) {
        kl_message_unpacked_free(c->message);
        kl_free(c);
    }
}

static void queue_clear(struct kl_stream_in *s)
{
    while (s->queue != NULL) {
        struct chunk *c = s->queue;

        s->queue = c->next;
        chunk_free(c);
    }
    s->queue_tail = &s->queue;
    s->queued = 0;
}

static void in_free(struct kl_stream_in *s)
{
    if (s->g->in == s) {
        s->g->in = NULL;
    }
    queue_clear(s);
    chunk_free(s->job.chunk);
    kl_buf_wipe(&s->key);
    kl_kv_close(s->kv);
    kl_free(s);
}

static struct kl_stream_in *in_new(struct kl_group *g, uint64_t from, uint64_t id, uint64_t applied)
{
    struct kl_stream_in *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return NULL;
    }
    s->g = g;
    s->from = from;
    s->id = id;
    s->applied = applied;
    s->key = KL_BUF(KL_PEER_MESSAGE_MAX);
    s->queue_tail = &s->queue;
    s->heard_us = kl_group_now_us(g);
    /* All streams would share one staged store. */
    assert(g->in == NULL);
    g->in = s;
    return s;
}

static void discard_work(void *arg)
{
    struct kl_stream_in *s = arg;

    kl_kv_close(s->kv);
    s->kv = NULL;
    s->job.status = s->g->options.store_drop_staged(s->g->host->ctx, s->g);
}

static void discard_done(void *arg)
{
    struct kl_stream_in *s = arg;

    kl_group_worked(s->g);
    in_free(s);
}

/* Abandons the stream and deletes the staged store, after any running job has finished. */
static void in_drop(struct kl_stream_in *s)
{
    s->aborted = true;
    queue_clear(s);
    if (!s->working) {
        s->working = true;
        kl_group_work(s->g, discard_work, discard_done, s);
    }
}

/* Has the live store release its reserve until this node makes progress. It receives no writes, so
 * it cannot notice a full disk itself. The pause keeps the leader from sending a large snapshot
 * again and again. */
static void on_no_space(struct kl_group *g)
{
    g->space.released_below = atomic_load(&g->applied) + 1;
    g->space.no_stream_until_us = kl_group_now_us(g) + (uint64_t)NO_SPACE_PAUSE_MS * 1000;
}

static void in_fail(struct kl_stream_in *s, enum kl_status status)
{
    kl_log(KL_LOG_ERROR, "raft",
           "could not receive a snapshot of the store group=%u from=%llu status=%s",
           (unsigned)s->g->options.id, (unsigned long long)s->from, kl_status_name(status));
    acknowledge(s->g, s->from, s->id, s->seq, false, true);
    if (status == KL_NO_SPACE) {
        on_no_space(s->g);
    }
    in_drop(s);
}

void kl_stream_recv_abort(struct kl_group *g)
{
    if (g->in != NULL) {
        assert(!g->in->working);
        in_free(g->in);
    }
    if (!g->closing) {
        (void)g->options.store_drop_staged(g->host->ctx, g);
    }
}

/* ---- opening ---- */

static void open_work(void *arg)
{
    struct kl_stream_in *s = arg;
    struct kl_group *g = s->g;

    s->job.status = g->options.store_drop_staged(g->host->ctx, g);
    if (s->job.status == KL_OK) {
        s->job.status = g->options.store_open(g->host->ctx, g, true, &s->kv);
    }
}

/* Finishes a background job and handles a close or abort that came meanwhile. Returns false if the
 * stream has ended. */
static bool job_ended(struct kl_stream_in *s)
{
    assert(s->working && s->g->in == s);
    kl_group_worked(s->g);
    s->working = false;
    chunk_free(s->job.chunk);
    s->job.chunk = NULL;
    if (s->g->closing || s->g->dead) {
        in_free(s);
        return false;
    }
    if (s->aborted) {
        in_drop(s);
        return false;
    }
    return true;
}

static void open_done(void *arg)
{
    struct kl_stream_in *s = arg;
    enum kl_status st = s->job.status;

    if (!job_ended(s)) {
        return;
    }
    if (st != KL_OK) {
        in_fail(s, st);
        return;
    }
    s->state = IN_RECEIVING;
    ask(s);
}

void kl_stream_on_offer(struct kl_group *g, uint64_t from, const Kluis__Peer__StreamOffer *m)
{
    struct kl_stream_in *s = g->in;

    if (m->stream_id == 0 || m->applied_index == 0 || m->applied_index > KL_RAFT_INDEX_MAX ||
        g->raft.state == RAFT_LEADER || g->raft.snapshot.installing) {
        return;
    }
    if (atomic_load(&g->applied) >= m->applied_index) {
        /* this store is already recent enough */
        acknowledge(g, from, m->stream_id, 0, true, false);
        return;
    }
    if (s != NULL) {
        if (s->state == IN_WHOLE && g->io_wrapper.held.type != 0) {
            return; /* the staged store is about to be installed, and must not be replaced */
        }
        if (s->aborted || s->from != from || s->id != m->stream_id) {
            if (!s->aborted) {
                in_drop(s); /* the sender repeats its offer */
            }
            return;
        }
        s->heard_us = kl_group_now_us(g);
        /* An offer queues behind the chunks, so after a silence it shows that they were lost. */
        if (s->state == IN_RECEIVING && !s->working &&
            silence_us(s, s->heard_us) > (uint64_t)KL_STREAM_RETRY_MS * 1000 / 2) {
            ask(s);
        } else {
            acknowledge(g, from, s->id, s->seq, s->state == IN_WHOLE, false);
        }
        return;
    }
    if (kl_group_now_us(g) < g->space.no_stream_until_us) {
        acknowledge(g, from, m->stream_id, 0, false, true);
        return;
    }
    s = in_new(g, from, m->stream_id, m->applied_index);
    if (s == NULL) {
        return;
    }
    kl_log(KL_LOG_INFO, "raft", "receiving a snapshot group=%u from=%llu applied=%llu",
           (unsigned)g->options.id, (unsigned long long)from, (unsigned long long)s->applied);
    s->working = true;
    kl_group_work(g, open_work, open_done, s);
}

/* ---- chunks ---- */

/* Marks the staged store as complete. From then on it may be adopted, even after a crash. */
static enum kl_status mark(struct kl_stream_in *s)
{
    struct kl_kv_view v = {.kv = s->kv};
    struct kl_view view = kl_kv_view(&v);
    Kluis__Store__AppliedRecord *applied = NULL;
    uint8_t value[MARK_VALUE_LEN];
    struct kl_batch batch;
    enum kl_status st = kl_core_applied(&view, NULL, &applied);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    if (applied->index != s->applied) {
        st = KL_CORRUPT; /* the received store is not the one offered */
    }
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    if (st == KL_OK) {
        st = kl_kv_flush(s->kv);
    }
    if (st != KL_OK) {
        return st;
    }
    kl_put_be64(value, s->applied);
    kl_put_be64(value + 8, s->id);
    kl_batch_init(&batch, 1024);
    kl_batch_put(&batch, mark_key(), kl_bytes_of(value, sizeof value));
    st = kl_batch_status(&batch);
    if (st == KL_OK) {
        st = kl_kv_write(s->kv, &batch, true);
    }
    kl_batch_done(&batch);
    return st;
}

static void chunk_work(void *arg)
{
    struct kl_stream_in *s = arg;
    const Kluis__Peer__StreamChunk *c = s->job.chunk->message->stream_chunk;
    struct kl_batch batch;
    enum kl_status st;

    kl_batch_init(&batch, KL_PEER_MESSAGE_MAX * 2);
    st = kl_stream_digest(s->digest, c->n_pairs, c->pairs, s->job.digest);
    if (st == KL_OK && (c->digest.len != KL_STREAM_DIGEST ||
                        CRYPTO_memcmp(c->digest.data, s->job.digest, KL_STREAM_DIGEST) != 0)) {
        st = KL_CORRUPT;
    }
    if (st != KL_OK) {
        goto out;
    }
    for (size_t i = 0; i < c->n_pairs; i++) {
        const Kluis__Peer__Pair *p = c->pairs[i];

        kl_batch_put(&batch, kl_bytes_of(p->key.data, p->key.len),
                     kl_bytes_of(p->value.data, p->value.len));
    }
    st = kl_batch_status(&batch);
    if (st == KL_OK && c->n_pairs != 0) {
        st = kl_kv_write(s->kv, &batch, false);
    }
    if (st == KL_OK) {
        st = kl_group_separate(s->kv, &batch, &s->separate);
    }
    if (st == KL_OK && c->last) {
        st = mark(s);
        /* close on the worker thread, because it waits for LevelDB's background work */
        kl_kv_close(s->kv);
        s->kv = NULL;
    }
out:
    kl_batch_done(&batch);
    s->job.status = st;
}

static void chunk_start(struct kl_stream_in *s);

static void chunk_done(void *arg)
{
    struct kl_stream_in *s = arg;
    struct kl_group *g = s->g;
    const Kluis__Peer__StreamChunk *c = s->job.chunk->message->stream_chunk;
    enum kl_status st = s->job.status;
    bool last = c->last;

    if (st == KL_OK && c->n_pairs != 0) {
        const Kluis__Peer__Pair *p = c->pairs[c->n_pairs - 1];

        kl_buf_clear(&s->key);
        st = kl_buf_put(&s->key, p->key.data, p->key.len);
    }
    if (!job_ended(s)) {
        return;
    }
    if (st != KL_OK) {
        in_fail(s, st);
        return;
    }
    s->seq++;
    memcpy(s->digest, s->job.digest, sizeof s->digest);
    s->heard_us = s->active_us = kl_group_now_us(g);
    if (last) {
        s->state = IN_WHOLE;
        g->streams_received++;
        g->changed = true;
        queue_clear(s);
    }
    acknowledge(g, s->from, s->id, s->seq, last, false);
    chunk_start(s);
}

static void chunk_start(struct kl_stream_in *s)
{
    struct chunk *c = s->queue;

    if (c == NULL || s->working || s->state != IN_RECEIVING) {
        return;
    }
    /* kl_stream_on_chunk() queues only consecutive chunks. */
    assert(s->kv != NULL && c->message->stream_chunk->seq == s->seq + 1);
    s->queue = c->next;
    if (s->queue == NULL) {
        s->queue_tail = &s->queue;
    }
    s->queued--;
    c->next = NULL;
    s->job.chunk = c;
    s->working = true;
    kl_group_work(s->g, chunk_work, chunk_done, s);
}

static bool chunk_ok(const Kluis__Peer__StreamChunk *c)
{
    if (c->digest.len != KL_STREAM_DIGEST || (c->n_pairs == 0 && !c->last)) {
        return false;
    }
    for (size_t i = 0; i < c->n_pairs; i++) {
        const Kluis__Peer__Pair *p = c->pairs[i];

        if (p->key.len == 0 || p->value.len > KL_RECORD_MAX ||
            kl_bytes_eq(kl_bytes_of(p->key.data, p->key.len), mark_key())) {
            return false;
        }
    }
    return true;
}

bool kl_stream_on_chunk(struct kl_group *g, uint64_t from, Kluis__Peer__Message *m)
{
    struct kl_stream_in *s = g->in;
    const Kluis__Peer__StreamChunk *in = m->stream_chunk;
    uint64_t expected;
    struct chunk *c;

    if (g->options.last_chunk_us != NULL) {
        atomic_store(g->options.last_chunk_us, kl_group_now_us(g));
    }
    if (s == NULL || s->aborted || s->from != from || s->id != in->stream_id ||
        s->state != IN_RECEIVING) {
        return false;
    }
    s->heard_us = s->active_us = kl_group_now_us(g);
    expected = s->seq + s->queued + (s->working ? 1 : 0) + 1;
    if (in->seq != expected || s->queued >= 2 * KL_STREAM_CREDIT) {
        return false; /* a repetition, or a gap that kl_stream_recv_step() will request */
    }
    if (!chunk_ok(in)) {
        in_fail(s, KL_PROTOCOL);
        return false;
    }
    c = kl_calloc(1, sizeof *c);
    if (c == NULL) {
        return false;
    }
    c->message = m;
    *s->queue_tail = c;
    s->queue_tail = &c->next;
    s->queued++;
    chunk_start(s);
    return true;
}

void kl_stream_peer(struct kl_group *g, uint64_t node, bool connected)
{
    struct kl_stream_in *s = g->in;

    if (connected && s != NULL && !s->aborted && s->from == node && s->state == IN_RECEIVING &&
        !s->working && s->queued == 0) {
        ask(s);
    }
}

void kl_stream_recv_step(struct kl_group *g)
{
    struct kl_stream_in *s = g->in;
    uint64_t now;

    if (s == NULL || s->aborted || s->working) {
        return;
    }
    now = kl_group_now_us(g);
    if (s->state == IN_WHOLE &&
        (atomic_load(&g->applied) >= s->applied ||
         now - s->heard_us > (uint64_t)KL_STREAM_KEEP_MS * 1000) &&
        !g->raft.snapshot.installing && g->io_wrapper.held.type == 0) {
        in_drop(s); /* the staged store is no longer needed */
    } else if (s->state == IN_RECEIVING && now - s->heard_us > (uint64_t)KL_STREAM_KEEP_MS * 1000) {
        in_fail(s, KL_TIMEOUT);
    } else if (s->state == IN_RECEIVING &&
               silence_us(s, now) > ((uint64_t)KL_STREAM_RETRY_MS * 1000 << s->retries)) {
        /* The link may only be slow, and each request adds a whole window to its queue. */
        s->retries += s->retries < RETRY_DOUBLINGS_MAX;
        ask(s);
    }
}

/* ---- adopting ---- */

/* Looks for a complete staged store left by the previous process, by reading its marker record. */
static void find_staged(struct kl_group *g)
{
    struct kl_buf value = KL_BUF(MARK_VALUE_LEN);
    struct kl_kv *kv = NULL;
    struct kl_stream_in *s;
    enum kl_status st = g->options.store_open(g->host->ctx, g, true, &kv);

    if (st == KL_OK) {
        st = kl_kv_get(kv, NULL, mark_key(), &value);
    }
    if (st == KL_OK && value.len == MARK_VALUE_LEN) {
        s = in_new(g, 0, kl_get_be64(value.ptr + 8), kl_get_be64(value.ptr));
        if (s != NULL) {
            s->state = IN_WHOLE;
        } else {
            st = KL_NO_MEMORY;
        }
    }
    if (kl_group_may_pass(st)) {
        kl_group_fatal(g, "could not check for a staged store in %s: %s", g->options.dir,
                       kl_status_info(st)->text);
    }
    kl_kv_close(kv);
    kl_buf_wipe(&value);
}

uint64_t kl_stream_staged(struct kl_group *g)
{
    if (g->in == NULL && !g->io_wrapper.started) {
        find_staged(g);
    }
    return g->in != NULL && !g->in->aborted && g->in->state == IN_WHOLE ? g->in->applied : 0;
}

enum kl_status kl_stream_adopt(struct kl_group *g)
{
    const uint64_t left_ms = g->applied_ms; /* data may have been purged at any time after this */
    char err[256];
    enum kl_status st;

    assert(g->in != NULL && g->in->state == IN_WHOLE && !g->in->working);
    assert(kl_group_gate_empty(g) && !g->flush.busy);
    in_free(g->in);
    kl_group_store_close(g);
    st = g->options.store_adopt(g->host->ctx, g);
    if (st != KL_OK) {
        return st;
    }
    st = kl_group_store_open(g, err, sizeof err);
    if (st == KL_OK) {
        /* the old store's files may hold purged data until they are deleted */
        kl_group_shred_owe(g, atomic_load(&g->applied));
        kl_group_overdue_note(g, atomic_load(&g->applied), left_ms);
        kl_log(KL_LOG_INFO, "raft", "installed a snapshot group=%u applied=%llu",
               (unsigned)g->options.id, (unsigned long long)atomic_load(&g->applied));
    }
    return st;
}
