/*
 * Implements the raft_io wrapper: storage calls, the tick, snapshots and outgoing messages.
 * io_wrapper_receive.c handles incoming messages.
 */
#include "server/raft/libraft/io_wrapper.h"

#include "common/alloc.h"
#include "server/raft/libraft/message.h"

#include <assert.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

/* A log append that the storage is still writing. */
struct append {
    struct raft_io_append sub; /* must be the first member */
    struct kl_io_wrapper *w;
    struct raft_io_append *req;
    raft_io_append_cb cb;
    uint64_t began_us; /* 0 if it waits behind other appends, so that it does not measure a sync */
};

static struct kl_io_wrapper *wrapper_of(struct raft_io *io)
{
    struct raft *r = io->data; /* raft_init() stored the struct raft here */

    return r->data;
}

__attribute__((format(printf, 3, 0))) static void end(struct kl_io_wrapper *w,
                                                      void (*tell)(void *ctx, const char *why),
                                                      const char *format, va_list args)
{
    char why[2048];

    if (!w->dead) {
        w->dead = true;
        (void)vsnprintf(why, sizeof why, format, args);
        tell(w->owner.ctx, why);
    }
}

void kl_io_wrapper_fatal(struct kl_io_wrapper *w, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    end(w, w->owner.fatal, format, args);
    va_end(args);
}

void kl_io_wrapper_damaged(struct kl_io_wrapper *w, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    end(w, w->owner.damaged != NULL ? w->owner.damaged : w->owner.fatal, format, args);
    va_end(args);
}

static uint64_t now_us(const struct kl_io_wrapper *w)
{
    return w->owner.now_us == NULL ? 0 : w->owner.now_us(w->owner.ctx);
}

static void note_sync(struct kl_io_wrapper *w, uint64_t began_us)
{
    w->sync_ms = (unsigned)((now_us(w) - began_us) / 1000);
}

/* ---- snapshots kept in memory ---- */

static void snapshot_clear(struct kl_io_wrapper_snapshot *s)
{
    raft_configuration_close(&s->conf);
    raft_free(s->data.base);
    memset(s, 0, sizeof *s);
    raft_configuration_init(&s->conf);
}

bool kl_io_wrapper_configuration_copy(const struct raft_configuration *from,
                                      struct raft_configuration *to)
{
    raft_configuration_init(to);
    for (unsigned i = 0; i < from->n; i++) {
        const struct raft_server *s = &from->servers[i];

        if (raft_configuration_add(to, s->id, s->address, s->role) != 0) {
            raft_configuration_close(to);
            raft_configuration_init(to);
            return false;
        }
    }
    return true;
}

static bool buffer_copy(const struct raft_buffer *from, struct raft_buffer *to)
{
    to->base = raft_malloc(from->len == 0 ? 1 : from->len);
    to->len = from->len;
    if (to->base == NULL) {
        return false;
    }
    memcpy(to->base, from->base, from->len);
    return true;
}

/* Keeps a copy of a snapshot in memory. Its data is one small buffer that references the store. */
static void snapshot_keep(struct kl_io_wrapper *w, const struct raft_snapshot *from,
                          struct kl_io_wrapper_snapshot *to)
{
    snapshot_clear(to);
    if (from->n_bufs != 1 || !kl_io_wrapper_configuration_copy(&from->configuration, &to->conf) ||
        !buffer_copy(&from->bufs[0], &to->data)) {
        snapshot_clear(to);
        kl_io_wrapper_fatal(w, "out of memory while copying a snapshot");
        return;
    }
    to->index = from->index;
    to->term = from->term;
    to->conf_index = from->configuration_index;
}

/* ---- start and tick ---- */

static int wrapper_load(struct raft_io *io, raft_term *term, raft_id *voted_for,
                        struct raft_snapshot **snapshot, raft_index *start_index,
                        struct raft_entry *entries[], size_t *n_entries)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    int rv = w->inner.load(io, term, voted_for, snapshot, start_index, entries, n_entries);

    if (rv == 0) {
        w->first_term = *term;
        w->first_vote = *voted_for;
        kl_io_wrapper_loaded(w, *snapshot, *start_index, *entries, *n_entries);
        rv = kl_io_wrapper_solo_load(w, *snapshot, *entries, *n_entries, term, voted_for);
        if (rv != 0) {
            kl_io_wrapper_fatal(w, "writing the Raft term failed: %s", raft_strerror(rv));
            /* report success so that libraft frees the loaded data; the process is exiting */
            rv = 0;
        }
        w->disk_term = *term;
        w->led_term = *term;
        if (*snapshot != NULL) {
            snapshot_keep(w, *snapshot, &w->newest);
        }
        if (*snapshot != NULL && w->owner.loaded != NULL) {
            w->owner.loaded(w->owner.ctx, *snapshot, *start_index, *entries, *n_entries);
        }
    }
    return rv;
}

/*
 * libraft workaround N3: ends the process after a failed log write. libraft's storage reports no
 * error and retries the write later with a wrong pointer. But it sets errmsg when a write fails,
 * and only then.
 */
static void faults_check(struct kl_io_wrapper *w)
{
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS) && w->appends != 0 && w->io->errmsg[0] != 0) {
        kl_io_wrapper_fatal(w, "writing the log failed: %s", w->io->errmsg);
    }
}

/* libraft workaround N11: the sole voter sends itself a RequestVote for a new term, which libraft
 * grants and persists like any other. */
static void solo_vote(struct kl_io_wrapper *w)
{
    struct raft_message m = {
        .type = RAFT_REQUEST_VOTE,
        .server_id = w->raft->id,
        .server_address = kl_message_address,
        .request_vote = {.version = 2,
                         .term = w->raft->current_term + 1,
                         .candidate_id = w->raft->id,
                         .last_log_index = UINT64_MAX,
                         .last_log_term = UINT64_MAX,
                         .disrupt_leader = true},
    };

    w->n_solo++;
    w->solo_term = m.request_vote.term;
    kl_io_wrapper_deliver(w, &m);
}

static void wrapper_tick(struct raft_io *io)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    if (w->closing || w->dead) {
        return;
    }
    faults_check(w);
    if (!w->dead && kl_io_wrapper_solo_due(w)) {
        solo_vote(w);
    }
    if (w->dead) {
        return;
    }
    if (kl_io_wrapper_tick_is_due(w)) {
        w->tick_cb(io);
    }
    w->owner.after(w->owner.ctx);
}

/* The storage has no transport, so this callback never receives a message. */
static void wrapper_nothing_received(struct raft_io *io, struct raft_message *m)
{
    (void)io;
    kl_message_free(m);
}

static int wrapper_start(struct raft_io *io, unsigned msecs, raft_io_tick_cb tick,
                         raft_io_recv_cb recv)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    int rv;

    w->tick_cb = tick;
    w->recv_cb = recv;
    w->started = true;
    io->errmsg[0] = 0;
    /* libraft workaround N5. libraft asks for one tick per heartbeat timeout. That timeout is set
     * to 1 ms, so that every tick sends heartbeats and a silent follower does not cost a round of
     * probing. The real tick period is substituted here. */
    rv = w->inner.start(io, kl_io_wrapper_uses(w, KL_WORKAROUND_TICK) ? w->tick_ms : msecs,
                        wrapper_tick, wrapper_nothing_received);
    io->errmsg[0] = 0;
    return rv;
}

/* ---- term and vote (workaround N7) ---- */

static int wrapper_set_term(struct raft_io *io, raft_term term)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    int rv;

    w->owner.before(w->owner.ctx);
    if (w->dead) {
        return RAFT_IOERR;
    }
    /* When libraft grants a vote again it rewrites the term, which clears the stored vote. For a
     * moment the disk would say that this node has not voted, so skip the write. */
    if (kl_io_wrapper_uses(w, KL_WORKAROUND_META) && term == w->disk_term) {
        w->n_term_kept++;
        return 0;
    }
    rv = w->inner.set_term(io, term);
    atomic_fetch_add(&w->syncs, 1);
    if (rv == 0) {
        w->disk_term = term;
    } else if (kl_io_wrapper_uses(w, KL_WORKAROUND_META)) {
        kl_io_wrapper_fatal(w, "writing the Raft term failed: %s", raft_strerror(rv));
    }
    return rv;
}

static int wrapper_set_vote(struct raft_io *io, raft_id id)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    uint64_t began_us;
    int rv;

    w->owner.before(w->owner.ctx);
    if (w->dead) {
        return RAFT_IOERR;
    }
    began_us = now_us(w);
    rv = w->inner.set_vote(io, id);
    atomic_fetch_add(&w->syncs, 1);
    note_sync(w, began_us);
    if (rv != 0 && kl_io_wrapper_uses(w, KL_WORKAROUND_META)) {
        kl_io_wrapper_fatal(w, "writing the Raft vote failed: %s", raft_strerror(rv));
    }
    return rv;
}

/* ---- the log ---- */

static void append_done(struct raft_io_append *sub, int status)
{
    struct append *a = (struct append *)sub;
    struct kl_io_wrapper *w = a->w;

    assert(w->appends != 0);
    w->appends--;
    if (a->began_us != 0) {
        note_sync(w, a->began_us);
    }
    if (status != 0 && status != RAFT_CANCELED && kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS)) {
        kl_io_wrapper_fatal(w, "writing the log failed: %s", raft_strerror(status));
    }
    if (!w->dead || w->closing) {
        a->cb(a->req, status);
    }
    kl_free(a);
    if (!w->closing && !w->dead) {
        w->owner.after(w->owner.ctx);
    }
}

static int wrapper_append(struct raft_io *io, struct raft_io_append *req,
                          const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    struct append *a;
    int rv;

    w->owner.before(w->owner.ctx);
    a = kl_malloc(sizeof *a);
    if (a == NULL) {
        kl_io_wrapper_fatal(w, "out of memory while writing the log");
        return RAFT_NOMEM;
    }
    for (unsigned i = 0; i < n && kl_io_wrapper_uses(w, KL_WORKAROUND_BLANK); i++) {
        /* libraft workaround N14: libraft leaves a barrier entry's payload uninitialised, so
         * recently freed memory would be written to every disk and peer. */
        if (entries[i].type == RAFT_BARRIER) {
            memset(entries[i].buf.base, 0, entries[i].buf.len);
        }
    }
    *a = (struct append){.w = w, .req = req, .cb = cb, .began_us = w->appends == 0 ? now_us(w) : 0};
    w->appends++;
    rv = w->inner.append(io, &a->sub, entries, n, append_done);
    if (rv != 0) {
        w->appends--;
        kl_free(a);
        if (kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS)) {
            kl_io_wrapper_fatal(w, "writing the log failed: %s: %s", raft_strerror(rv), io->errmsg);
        }
    }
    return rv;
}

/* Truncates the log. libraft calls this before every append; it does nothing unless entries are
 * removed. */
static int wrapper_truncate(struct raft_io *io, raft_index index)
{
    struct kl_io_wrapper *w = wrapper_of(io);
    int rv = w->inner.truncate(io, index);

    if (rv != 0 && kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS)) {
        kl_io_wrapper_fatal(w, "truncating the log at %llu failed: %s", index, raft_strerror(rv));
    }
    return rv;
}

/* ---- snapshots ---- */

static void put_finish(struct kl_io_wrapper *w, int status)
{
    raft_io_snapshot_put_cb cb = w->put.cb;
    struct raft_io_snapshot_put *req = w->put.req;

    if (status == 0) {
        snapshot_clear(&w->newest);
        w->newest = w->putting;
        memset(&w->putting, 0, sizeof w->putting);
        if (w->newest.index > w->put.trailing && w->newest.index - w->put.trailing > w->cut) {
            w->cut = w->newest.index - w->put.trailing;
        }
    }
    snapshot_clear(&w->putting);
    w->put.busy = false;
    w->put.inner = false;
    cb(req, status);
}

static void put_done(struct raft_io_snapshot_put *sub, int status)
{
    struct kl_io_wrapper *w =
        (struct kl_io_wrapper *)(void *)((char *)sub - offsetof(struct kl_io_wrapper, put.sub));

    if (status != 0 && status != RAFT_CANCELED && kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS)) {
        kl_io_wrapper_fatal(w, "writing a snapshot failed: %s", raft_strerror(status));
    }
    if (w->dead && !w->closing) {
        return;
    }
    if (w->closing) {
        /* while closing, libraft would leak a snapshot that was installed successfully */
        status = RAFT_CANCELED;
    }
    put_finish(w, status);
    if (!w->closing) {
        w->owner.after(w->owner.ctx);
        w->owner.wake(w->owner.ctx);
    }
}

static int put_start(struct kl_io_wrapper *w)
{
    int rv;

    w->put.inner = true;
    rv = w->inner.snapshot_put(w->io, w->put.trailing, &w->put.sub, w->put.snapshot, put_done);
    if (rv != 0) {
        w->put.inner = false;
        if (kl_io_wrapper_uses(w, KL_WORKAROUND_FAULTS)) {
            kl_io_wrapper_fatal(w, "writing a snapshot failed: %s", raft_strerror(rv));
        }
    }
    return rv;
}

static int wrapper_snapshot_put(struct raft_io *io, unsigned trailing,
                                struct raft_io_snapshot_put *req,
                                const struct raft_snapshot *snapshot, raft_io_snapshot_put_cb cb)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    if (w->dead || w->closing) {
        return RAFT_CANCELED;
    }
    assert(!w->put.busy || !kl_io_wrapper_uses(w, KL_WORKAROUND_SERIAL));
    snapshot_keep(w, snapshot, &w->putting);
    w->put.busy = true;
    w->put.inner = false;
    w->put.trailing = trailing;
    w->put.snapshot = snapshot;
    w->put.req = req;
    w->put.cb = cb;
    /* A snapshot asserts that the store is durable up to its index, so flush the store first. This
     * also applies to a leader's snapshot when the store is already ahead of the log: the log is
     * discarded, and the store must not lose to a power failure the entries that can no longer be
     * replayed. */
    w->owner.flush(w->owner.ctx);
    return 0;
}

void kl_io_wrapper_flushed(struct kl_io_wrapper *w)
{
    if (!w->put.busy || w->put.inner || w->closing || w->dead) {
        return;
    }
    if (put_start(w) != 0 && !w->dead) {
        put_finish(w, RAFT_IOERR);
    }
}

static int wrapper_snapshot_get(struct raft_io *io, struct raft_io_snapshot_get *req,
                                raft_io_snapshot_get_cb cb)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    if (!kl_io_wrapper_uses(w, KL_WORKAROUND_META)) {
        return w->inner.snapshot_get(io, req, cb);
    }
    if (w->gets_n == KL_IO_WRAPPER_GETS_MAX || w->newest.index == 0) {
        return RAFT_BUSY; /* libraft frees its request and retries */
    }
    req->cb = cb;
    w->gets[w->gets_n++] = req;
    w->owner.wake(w->owner.ctx);
    return 0;
}

/* Completes a snapshot_get from memory. It never reports a failure, because libraft would then free
 * uninitialised fields. */
static void get_finish(struct kl_io_wrapper *w, struct raft_io_snapshot_get *req)
{
    struct raft_snapshot *s = raft_calloc(1, sizeof *s);

    if (s == NULL) {
        kl_io_wrapper_fatal(w, "out of memory while reading a snapshot");
        return;
    }
    s->index = w->newest.index;
    s->term = w->newest.term;
    s->configuration_index = w->newest.conf_index;
    s->bufs = raft_calloc(1, sizeof *s->bufs);
    s->n_bufs = 1;
    if (s->bufs == NULL || !kl_io_wrapper_configuration_copy(&w->newest.conf, &s->configuration) ||
        !buffer_copy(&w->newest.data, &s->bufs[0])) {
        raft_configuration_close(&s->configuration);
        raft_free(s->bufs);
        raft_free(s);
        kl_io_wrapper_fatal(w, "out of memory while reading a snapshot");
        return;
    }
    req->cb(req, s, 0);
}

/* ---- sending ---- */

static void send_defer(struct kl_io_wrapper *w, struct raft_io_send *req, raft_io_send_cb cb)
{
    if (cb == NULL) {
        return;
    }
    req->cb = cb;
    if (w->sends_n == w->sends_cap) {
        size_t cap = w->sends_cap == 0 ? 64 : w->sends_cap * 2;
        struct raft_io_send **more = kl_realloc(w->sends, cap * sizeof(struct raft_io_send *));

        if (more == NULL) {
            kl_io_wrapper_fatal(w, "out of memory while sending a Raft message");
            return;
        }
        w->sends = more;
        w->sends_cap = cap;
    }
    if (w->sends_n++ == 0 && !w->closing) {
        w->owner.wake(w->owner.ctx);
    }
    w->sends[w->sends_n - 1] = req;
}

static void sends_finish(struct kl_io_wrapper *w)
{
    struct raft_io_send **sends = w->sends;
    size_t n = w->sends_n;

    if (n == 0) {
        return;
    }
    /* Detach the list first. Today's send callbacks only free memory, but libraft does not
     * guarantee that they send nothing. */
    w->sends = NULL;
    w->sends_n = 0;
    w->sends_cap = 0;
    for (size_t i = 0; i < n; i++) {
        sends[i]->cb(sends[i], 0);
    }
    if (w->sends == NULL) {
        w->sends = sends;
        w->sends_cap = n;
    } else {
        kl_free(sends);
    }
}

static void send_one(struct kl_io_wrapper *w, const struct raft_message *m)
{
    struct raft_message copy = *m;

    if (m->server_id == 0 || m->server_id == w->raft->id) {
        return; /* drop a reply to an unknown leader, or to this node's own solo_vote() */
    }
    switch (m->type) {
    case RAFT_APPEND_ENTRIES:
        if (kl_io_wrapper_uses(w, KL_WORKAROUND_REPEAT)) {
            kl_io_wrapper_leave_out_sent(w, m->server_id, &copy.append_entries);
        }
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    case RAFT_APPEND_ENTRIES_RESULT:
        if (copy.append_entries_result.rejected != 0 &&
            kl_io_wrapper_uses(w, KL_WORKAROUND_BACKTRACK)) {
            kl_io_wrapper_hint(w, &copy.append_entries_result);
        }
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    case RAFT_INSTALL_SNAPSHOT:
        kl_io_wrapper_sent_answer(w, m->server_id, false);
        /* libraft workaround N7: libraft updates last_index to that of the snapshot it read, but
         * not last_term. */
        if (kl_io_wrapper_uses(w, KL_WORKAROUND_META) &&
            copy.install_snapshot.last_index == w->newest.index) {
            copy.install_snapshot.last_term = w->newest.term;
        }
        w->owner.install_wanted(w->owner.ctx, &copy);
        return;
    case RAFT_REQUEST_VOTE_RESULT:
        kl_io_wrapper_tell_term(w, &copy.request_vote_result);
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    case RAFT_REQUEST_VOTE:
        kl_io_wrapper_calm_sent(w, &copy.request_vote);
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    case RAFT_TIMEOUT_NOW:
        w->gave_term = m->timeout_now.term;
        w->gave_to = m->server_id;
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    default:
        w->owner.transmit(w->owner.ctx, &copy);
        return;
    }
}

static int wrapper_send(struct raft_io *io, struct raft_io_send *req, const struct raft_message *m,
                        raft_io_send_cb cb)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    w->owner.before(w->owner.ctx);
    if (!w->closing && !w->dead) {
        send_one(w, m);
    }
    send_defer(w, req, cb);
    return 0;
}

/* ---- step, submit, step down ---- */

void kl_io_wrapper_step(struct kl_io_wrapper *w)
{
    if (w->dead || w->closing) {
        return;
    }
    faults_check(w);
    for (size_t i = 0; i < w->gets_n && !w->dead; i++) {
        get_finish(w, w->gets[i]);
    }
    w->gets_n = 0;
    sends_finish(w);
    kl_io_wrapper_held_retry(w);
}

int kl_io_wrapper_submit(struct kl_io_wrapper *w, struct raft_apply *req,
                         const struct raft_buffer *bufs, unsigned n)
{
    if (n != 1 && kl_io_wrapper_uses(w, KL_WORKAROUND_SINGLE)) {
        /* workaround N6: libraft would keep only the first buffer and report success */
        return RAFT_INVALID;
    }
    if (bufs[0].len % 8 != 0 && kl_io_wrapper_uses(w, KL_WORKAROUND_ALIGN)) {
        /* workaround N8: the storage would reject it only after the in-memory log had grown */
        return RAFT_INVALID;
    }
    return raft_apply(w->raft, req, bufs, n, NULL);
}

void kl_io_wrapper_step_down(struct kl_io_wrapper *w)
{
    struct raft_message m = {
        .type = RAFT_APPEND_ENTRIES_RESULT,
        .server_id = w->raft->id,
        .server_address = kl_message_address,
        .append_entries_result = {.version = 1, .term = w->raft->current_term + 1},
    };

    if (w->raft->state == RAFT_LEADER) {
        kl_io_wrapper_deliver(w, &m);
    }
}

/* ---- opening and closing ---- */

static void closed(struct raft_io *io)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    w->close_cb(io);
}

static void wrapper_close(struct raft_io *io, raft_io_close_cb cb)
{
    struct kl_io_wrapper *w = wrapper_of(io);

    w->closing = true;
    w->close_cb = cb;
    kl_io_wrapper_held_drop(w);
    if (w->put.busy && !w->put.inner) {
        put_finish(w, RAFT_CANCELED); /* the snapshot was still waiting for the store's flush */
    }
    /* All callbacks must run before libraft frees the log. Gets go first, because their callbacks
     * send messages. */
    for (size_t i = 0; i < w->gets_n; i++) {
        get_finish(w, w->gets[i]);
    }
    w->gets_n = 0;
    while (w->sends_n != 0) {
        sends_finish(w);
    }
    w->inner.close(io, closed);
}

void kl_io_wrapper_init(struct kl_io_wrapper *w, struct raft_io *io, struct raft *raft,
                        const struct kl_io_wrapper_owner *owner, unsigned tick_ms)
{
    memset(w, 0, sizeof *w);
    w->io = io;
    w->raft = raft;
    w->inner = *io;
    w->owner = *owner;
    w->workarounds = KL_WORKAROUND_ALL;
    w->tick_ms = tick_ms;
    raft_configuration_init(&w->newest.conf);
    raft_configuration_init(&w->putting.conf);
    raft->data = w;
    io->load = wrapper_load;
    io->start = wrapper_start;
    io->set_term = wrapper_set_term;
    io->set_vote = wrapper_set_vote;
    io->append = wrapper_append;
    io->truncate = wrapper_truncate;
    io->send = wrapper_send;
    io->snapshot_put = wrapper_snapshot_put;
    io->snapshot_get = wrapper_snapshot_get;
    io->close = wrapper_close;
}

void kl_io_wrapper_done(struct kl_io_wrapper *w)
{
    kl_io_wrapper_held_drop(w);
    snapshot_clear(&w->newest);
    snapshot_clear(&w->putting);
    kl_free(w->sends);
    w->sends = NULL;
}
