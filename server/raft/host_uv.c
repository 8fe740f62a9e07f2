/*
 * Runs one Raft group on its own thread and libuv loop. Other threads reach it through two
 * mailboxes: one for peer messages, which are dropped under overload, and one for posted function
 * calls, which are never dropped.
 */
#include "server/raft/host_uv_parts.h"

#include "common/alloc.h"
#include "common/os/os.h"
#include "server/raft/libraft/no_transport.h"
#include "server/raft/log/files.h"
#include "server/raft/log/offline.h"
#include "server/raft/log/probe.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* A queued message from a peer. */
struct letter {
    struct kl_mail mail; /* must be the first member */
    uint64_t from;
    size_t len;
    uint8_t bytes[];
};

struct task {
    struct kl_mail mail; /* must be the first member */
    void (*fn)(void *arg);
    void *arg;
};

struct job {
    struct kl_job job; /* must be the first member */
    struct kl_host_uv *h;
    void (*work)(void *arg);
    void *arg;
    struct task *done; /* posted when the work is over */
};

/* A notification that a peer has connected or disconnected. */
struct peer_news {
    struct kl_host_uv *h;
    uint64_t node;
    bool connected;
};

/* ---- callbacks of struct kl_group_host ---- */

static void host_send(void *ctx, struct kl_group *group, uint64_t to_node, enum kl_lane lane,
                      struct kl_bytes message)
{
    struct kl_host_uv *h = ctx;

    (void)group;
    if (h->options.peers != NULL && *h->options.peers != NULL) {
        kl_peers_send(*h->options.peers, to_node, h->options.group, lane, message);
    }
}

static unsigned host_timeout_ms(void *ctx, uint64_t node_id)
{
    const struct kl_host_uv *h = ctx;

    return h->options.peers == NULL || *h->options.peers == NULL
               ? 0
               : kl_peers_timeout_ms(*h->options.peers, node_id);
}

static void host_outdated(void *ctx, uint64_t node_id, uint64_t asked_us)
{
    const struct kl_host_uv *h = ctx;

    if (h->options.peers != NULL && *h->options.peers != NULL) {
        kl_peers_outdated(*h->options.peers, node_id, asked_us);
    }
}

/* Wakes the loop from another thread, unless the loop is closing. */
static void loop_wake(struct kl_host_uv *h)
{
    if (atomic_exchange(&h->woken, true)) {
        return;
    }
    atomic_fetch_add(&h->wakers, 1);
    if (!atomic_load(&h->deaf)) {
        (void)uv_async_send(&h->async);
    }
    atomic_fetch_sub(&h->wakers, 1);
}

static void host_wake(void *ctx, struct kl_group *group)
{
    struct kl_host_uv *h = ctx;

    (void)group;
    if (atomic_load(&h->deaf)) {
        return; /* the id of a thread that has ended may belong to another one */
    }
    if (pthread_equal(pthread_self(), h->thread)) {
        h->again = true; /* another step runs before the loop sleeps */
        return;
    }
    loop_wake(h);
}

static void host_fatal(void *ctx, struct kl_group *group, const char *why)
{
    struct kl_host_uv *h = ctx;

    (void)group;
    h->options.fatal(h->options.ctx, h->options.group, why);
    abort(); /* the fatal callback must not return */
}

static void host_damaged(void *ctx, struct kl_group *group, const char *why)
{
    struct kl_host_uv *h = ctx;

    if (h->options.damaged != NULL) {
        h->options.damaged(h->options.ctx, h->options.group, KL_CORRUPT, why);
    }
    host_fatal(ctx, group, why);
}

static struct task *task_new(struct kl_host_uv *h, void (*fn)(void *arg), void *arg)
{
    struct task *t = kl_malloc(sizeof *t);

    if (t == NULL) {
        host_fatal(h, NULL, "out of memory");
        return NULL;
    }
    *t = (struct task){.fn = fn, .arg = arg};
    return t;
}

static void tasks_run(struct kl_host_uv *h)
{
    struct kl_mail *mail = kl_mailbox_take(&h->tasks);

    while (mail != NULL) {
        struct task *t = (struct task *)mail;

        mail = mail->next;
        t->fn(t->arg);
        kl_free(t);
    }
}

/* Runs the tasks that were posted too late for the thread of a retired host. They find the group
 * closed and report that to their callers. The lock takes the place of the group's thread. */
static void late_tasks_run(struct kl_host_uv *h)
{
    (void)pthread_mutex_lock(&h->lock);
    if (h->ended) {
        tasks_run(h);
    }
    (void)pthread_mutex_unlock(&h->lock);
}

static void task_post(struct kl_host_uv *h, struct task *t)
{
    bool was_empty;

    if (!kl_mailbox_put(&h->tasks, &t->mail, &was_empty)) {
        host_fatal(h, NULL, "the task queue of a Raft group is full");
    }
    host_wake(h, NULL); /* h->group is not read, because the task may have closed the group */
    if (atomic_load(&h->retired)) {
        late_tasks_run(h);
    }
}

static void host_post(void *ctx, struct kl_group *group, void (*fn)(void *arg), void *arg)
{
    (void)group;
    task_post(ctx, task_new(ctx, fn, arg));
}

static void job_run(struct kl_job *job)
{
    struct job *j = (struct job *)job;

    j->work(j->arg);
    task_post(j->h, j->done);
    kl_free(j);
}

static void host_work(void *ctx, struct kl_group *group, void (*work)(void *arg),
                      void (*done)(void *arg), void *arg)
{
    struct kl_host_uv *h = ctx;
    struct job *j = kl_malloc(sizeof *j);

    if (j == NULL) {
        host_fatal(ctx, group, "out of memory");
        return;
    }
    *j = (struct job){
        .job.run = job_run, .h = h, .work = work, .arg = arg, .done = task_new(h, done, arg)};
    if (kl_pool_submit(h->pool, &j->job) != KL_OK) {
        host_fatal(ctx, group, "the background job queue of a Raft group is full");
    }
}

static void host_changed(void *ctx, struct kl_group *group)
{
    struct kl_host_uv *h = ctx;

    (void)group;
    if (h->options.changed != NULL) {
        h->options.changed(h->options.ctx, h->options.group);
    }
}

/* ---- the loop ---- */

static void letters_read(struct kl_host_uv *h)
{
    struct kl_mail *mail = kl_mailbox_take(&h->letters);

    while (mail != NULL) {
        struct letter *l = (struct letter *)mail;

        mail = mail->next;
        atomic_fetch_sub(&h->letter_bytes, l->len);
        if (atomic_load(&h->running)) {
            /* libraft uses the loop's cached time as the arrival time, and the follower's promise
             * not to vote starts then. The cached time must not be older than the message, or the
             * promise would end before the leader's lease. */
            uv_update_time(&h->loop);
            kl_group_receive(h->group, l->from, (struct kl_bytes){l->bytes, l->len});
        }
        kl_free(l);
    }
}

static void on_async(uv_async_t *async)
{
    struct kl_host_uv *h = async->data;

    atomic_store(&h->woken, false);
    letters_read(h);
}

static void on_idle(uv_idle_t *idle)
{
    (void)idle; /* an active idle handle keeps the loop from sleeping */
}

static void on_timer(uv_timer_t *timer)
{
    (void)timer; /* the timer only wakes the loop; on_prepare() does the work */
}

/* Arms the timer for the time at which the group wants its next step. */
static void timer_set(struct kl_host_uv *h)
{
    uint64_t due_us = kl_group_due_us(h->group);
    uint64_t now_us = kl_real_clock.mono_us(kl_real_clock.ctx);

    if (due_us == 0) {
        (void)uv_timer_stop(&h->timer);
        return;
    }
    uv_update_time(&h->loop);
    (void)uv_timer_start(&h->timer, on_timer, due_us > now_us ? (due_us - now_us + 999) / 1000 : 1,
                         0);
}

/* Runs the posted tasks and one step of the group each time before the loop sleeps. */
static void on_prepare(uv_prepare_t *prepare)
{
    struct kl_host_uv *h = prepare->data;

    h->again = false;
    tasks_run(h);
    if (atomic_load(&h->running)) {
        kl_group_step(h->group);
        kl_logdir_mark_note(&h->mark, &h->io);
        timer_set(h);
    }
    if (h->again) {
        (void)uv_idle_start(&h->idle, on_idle);
    } else {
        (void)uv_idle_stop(&h->idle);
    }
}

static void group_closed(void *arg)
{
    struct kl_host_uv *h = arg;

    atomic_store(&h->deaf, true);
    while (atomic_load(&h->wakers) != 0) {
        (void)sched_yield();
    }
    if (!atomic_load(&h->retired)) {
        h->group = NULL;
    }
    kl_logdir_mark_close(&h->mark);
    raft_uv_close(&h->io);
    h->io_open = false;
    uv_close((uv_handle_t *)&h->async, NULL);
    uv_close((uv_handle_t *)&h->prepare, NULL);
    uv_close((uv_handle_t *)&h->idle, NULL);
    uv_close((uv_handle_t *)&h->timer, NULL);
}

static void stop(void *arg)
{
    struct kl_host_uv *h = arg;

    atomic_store(&h->running, false);
    if (atomic_load(&h->retired)) {
        kl_group_retire(h->group, group_closed, h);
    } else {
        kl_group_close(h->group, group_closed, h);
    }
}

static enum kl_status dir_make(const char *path)
{
    return mkdir(path, 0700) == 0 || errno == EEXIST ? KL_OK
           : errno == ENOSPC                         ? KL_NO_SPACE
                                                     : KL_IO;
}

static enum kl_status log_open(struct kl_host_uv *h)
{
    char path[PATH_LEN + 32];
    enum kl_status st = dir_make(h->dir);
    int rv;

    path_of(h, "log", path);
    if (st == KL_OK) {
        st = dir_make(path);
    }
    if (st == KL_OK) {
        st = dir_sync(h->dir);
    }
    if (st != KL_OK) {
        (void)snprintf(h->err, sizeof h->err, "could not create directory %s: %s", path,
                       strerror(errno));
        return st;
    }
    st = kl_logdir_check(h->dir, h->err, sizeof h->err);
    if (st != KL_OK) {
        return st;
    }
    kl_no_transport(&h->transport);
    rv = raft_uv_init(&h->io, &h->loop, path, &h->transport);
    if (rv != 0) {
        (void)snprintf(h->err, sizeof h->err, "could not open the Raft log in %s: %s", path,
                       raft_strerror(rv));
        return KL_IO;
    }
    h->io_open = true;
    raft_uv_set_tracer(&h->io, NULL);
    raft_uv_set_disk_retry(&h->io, KL_LOG_PROBE_MS / 2);
    /* libraft's automatic recovery would discard everything after a damaged segment, including
     * acknowledged entries. */
    raft_uv_set_auto_recovery(&h->io, false);
    return KL_OK;
}

static enum kl_status group_start(struct kl_host_uv *h)
{
    struct kl_group_options o = {
        .id = h->options.group,
        .node_id = h->options.node_id,
        .address = h->address,
        .dir = h->dir,
        .election_timeout_ms = h->options.election_timeout_ms,
        .failback_after_ms = h->options.failback_after_ms,
        .shred_within_ms = h->options.shred_within_ms,
        .distance = h->options.distance,
        .distance_ctx = h->options.ctx,
        .audit = h->options.audit,
        .audit_ctx = h->options.ctx,
        .fitness = h->options.fitness,
        .rounds = h->options.rounds,
        .last_chunk_us = h->options.last_chunk_us,
        .tick_ms = KL_RAFT_TICK_MS,
        .probe_disk = kl_log_probe_disk,
        .archived = kl_archived_load(h->dir),
        .save_archived = kl_archived_save,
    };
    enum kl_status st;

    kl_host_uv_store_init(h, &o);
    kl_offline_tidy(h->dir);
    st = log_open(h);
    if (st == KL_OK) {
        st = kl_group_open(&h->host, &o, &h->io, &h->group, h->err, sizeof h->err);
    }
    if (st == KL_OK && h->options.bootstrap != NULL) {
        st = kl_group_bootstrap(h->group, h->options.bootstrap, h->options.bootstrap_n);
        if (st == KL_ALREADY_EXISTS) {
            st = KL_OK; /* a restart: the log already has a configuration */
        } else if (st != KL_OK) {
            (void)snprintf(h->err, sizeof h->err,
                           "could not write the initial Raft configuration in %s", h->dir);
        }
    }
    if (st == KL_OK) {
        st = kl_logdir_reserve_votes(h->dir) ? KL_OK : KL_IO;
        kl_logdir_mark_open(&h->mark, h->dir, &h->io);
        /* The next start expects the store and the mark, even if no entry is ever written. */
        st = st == KL_OK ? dir_sync(h->dir) : st;
        if (st != KL_OK) {
            (void)snprintf(h->err, sizeof h->err, "could not sync directory %s: %s", h->dir,
                           strerror(errno));
        }
    }
    if (st == KL_OK) {
        st = kl_group_start(h->group, h->err, sizeof h->err);
    }
    return st;
}

static void started(struct kl_host_uv *h, enum kl_status st)
{
    (void)pthread_mutex_lock(&h->lock);
    h->status = st;
    h->started = true;
    (void)pthread_cond_signal(&h->cond);
    (void)pthread_mutex_unlock(&h->lock);
}

static void *thread_main(void *arg)
{
    struct kl_host_uv *h = arg;
    enum kl_status st;

    h->thread = pthread_self();
    kl_log_files_pool(h->pool);
    st = group_start(h);
    if (st == KL_OK) {
        atomic_store(&h->running, true);
        started(h, KL_OK);
    } else if (h->group != NULL) {
        kl_group_close(h->group, group_closed, h);
    } else {
        if (h->io_open) {
            raft_uv_close(&h->io);
        }
        uv_close((uv_handle_t *)&h->async, NULL);
        uv_close((uv_handle_t *)&h->prepare, NULL);
        uv_close((uv_handle_t *)&h->idle, NULL);
        uv_close((uv_handle_t *)&h->timer, NULL);
    }
    (void)uv_run(&h->loop, UV_RUN_DEFAULT);
    kl_log_files_pool(NULL);
    kl_pool_free(h->pool);
    h->pool = NULL;
    if (st == KL_OK) {
        kl_log_files_close_abandoned(h->dir);
    } else {
        started(h, st);
    }
    return NULL;
}

/* ---- public functions, called from other threads ---- */

static void host_free(struct kl_host_uv *h)
{
    struct kl_mail *mail;

    kl_mailbox_close(&h->letters);
    kl_mailbox_close(&h->tasks);
    mail = kl_mailbox_take(&h->letters);
    while (mail != NULL) {
        struct kl_mail *next = mail->next;

        kl_free(mail);
        mail = next;
    }
    mail = kl_mailbox_take(&h->tasks);
    while (mail != NULL) {
        struct kl_mail *next = mail->next;

        kl_free(mail);
        mail = next;
    }
    kl_mailbox_done(&h->letters);
    kl_mailbox_done(&h->tasks);
    kl_pool_free(h->pool);
    if (!h->ended) {
        (void)uv_loop_close(&h->loop);
    }
    (void)pthread_mutex_destroy(&h->lock);
    (void)pthread_cond_destroy(&h->cond);
    kl_free(h);
}

static bool loop_init(struct kl_host_uv *h)
{
    if (uv_loop_init(&h->loop) != 0 || uv_async_init(&h->loop, &h->async, on_async) != 0 ||
        uv_prepare_init(&h->loop, &h->prepare) != 0 || uv_idle_init(&h->loop, &h->idle) != 0 ||
        uv_timer_init(&h->loop, &h->timer) != 0) {
        return false;
    }
    h->async.data = h;
    h->prepare.data = h;
    h->idle.data = h;
    return uv_prepare_start(&h->prepare, on_prepare) == 0;
}

enum kl_status kl_host_uv_start(const struct kl_host_uv_options *options, struct kl_host_uv **out,
                                char *err, size_t err_len)
{
    struct kl_host_uv *h = kl_calloc(1, sizeof *h);
    enum kl_status st;

    if (h == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    if (strlen(options->dir) >= PATH_LEN || strlen(options->address) > KL_ADDRESS_MAX) {
        (void)snprintf(err, err_len,
                       "the group's directory path or the node's address is too long");
        kl_free(h);
        return KL_INVALID_ARGUMENT;
    }
    h->options = *options;
    h->mark.fd = -1;
    (void)snprintf(h->dir, sizeof h->dir, "%s", options->dir);
    (void)snprintf(h->address, sizeof h->address, "%s", options->address);
    h->host = (struct kl_group_host){
        .ctx = h,
        .clock = options->clock == NULL ? &kl_real_clock : options->clock,
        .entropy = &kl_real_entropy,
        .send = host_send,
        .timeout_ms = host_timeout_ms,
        .outdated = host_outdated,
        .post = host_post,
        .work = host_work,
        .wake = host_wake,
        .fatal = host_fatal,
        .damaged = host_damaged,
        .changed = host_changed,
    };
    kl_mailbox_init(&h->letters, KL_LETTERS_MAX);
    kl_mailbox_init(&h->tasks, KL_TASKS_MAX);
    (void)pthread_mutex_init(&h->lock, NULL);
    (void)pthread_cond_init(&h->cond, NULL);
    if (!loop_init(h) ||
        kl_pool_new_slow("kluis-store", KL_GROUP_JOBS_MAX, KL_TASKS_MAX, &h->pool) != KL_OK ||
        pthread_create(&h->thread, NULL, thread_main, h) != 0) {
        (void)snprintf(err, err_len, "could not start the thread of a Raft group");
        host_free(h);
        return KL_IO;
    }
    (void)pthread_mutex_lock(&h->lock);
    while (!h->started) {
        (void)pthread_cond_wait(&h->cond, &h->lock);
    }
    st = h->status;
    (void)pthread_mutex_unlock(&h->lock);
    if (st != KL_OK) {
        (void)pthread_join(h->thread, NULL);
        (void)snprintf(err, err_len, "%s", h->err);
        host_free(h);
        return st;
    }
    *out = h;
    return KL_OK;
}

struct kl_group *kl_host_uv_group(struct kl_host_uv *h)
{
    return h->group;
}

void kl_host_uv_receive(struct kl_host_uv *h, uint64_t from_node, struct kl_bytes message)
{
    struct letter *l;
    bool was_empty;

    if (message.len > KL_PEER_MESSAGE_MAX ||
        atomic_load(&h->letter_bytes) + message.len > KL_LETTER_BYTES_MAX) {
        return; /* dropping is safe: Raft retransmits */
    }
    l = kl_malloc(sizeof *l + message.len);
    if (l == NULL) {
        return;
    }
    l->mail.next = NULL;
    l->from = from_node;
    l->len = message.len;
    memcpy(l->bytes, message.ptr, message.len);
    atomic_fetch_add(&h->letter_bytes, l->len);
    if (!kl_mailbox_put(&h->letters, &l->mail, &was_empty)) {
        atomic_fetch_sub(&h->letter_bytes, l->len);
        kl_free(l);
        return;
    }
    if (was_empty) {
        loop_wake(h);
    }
}

static void peer_tell(void *arg)
{
    struct peer_news *n = arg;

    if (atomic_load(&n->h->running)) {
        kl_group_peer(n->h->group, n->node, n->connected);
    }
    kl_free(n);
}

void kl_host_uv_peer(struct kl_host_uv *h, uint64_t node, bool connected)
{
    struct peer_news *n = kl_malloc(sizeof *n);

    if (n != NULL) {
        *n = (struct peer_news){h, node, connected};
        host_post(h, NULL, peer_tell, n);
    }
}

void kl_host_uv_retire(struct kl_host_uv *h)
{
    atomic_store(&h->retired, true);
    host_post(h, NULL, stop, h);
    (void)pthread_join(h->thread, NULL);
    (void)uv_loop_close(&h->loop);
    kl_mailbox_close(&h->letters);
    letters_read(h);
    (void)pthread_mutex_lock(&h->lock);
    h->ended = true;
    (void)pthread_mutex_unlock(&h->lock);
    late_tasks_run(h);
}

void kl_host_uv_stop(struct kl_host_uv *h)
{
    if (atomic_load(&h->retired)) {
        kl_group_free(h->group);
    } else {
        host_post(h, NULL, stop, h);
        (void)pthread_join(h->thread, NULL);
    }
    host_free(h);
}
