/*
 * Opens, writes and recovers one LevelDB instance, through LevelDB's C interface.
 *
 * The directory holds LevelDB's files and BALLAST, an unused file that reserves KL_STORE_BALLAST
 * bytes.
 *
 * A full disk. After a failed write LevelDB must not be written to again: the end of its log may be
 * torn, and a background error is permanent. Only reopening fixes that, and reopening needs space
 * to turn the log into tables. So the ballast is deleted and the instance is reopened, which
 * discards the torn record and makes all earlier writes durable. Writes are then refused until
 * there is space for a new ballast and some headroom.
 *
 *   READY   The ballast is in place and writes are accepted.
 *   FULL    Reopened, without ballast. Reads work and writes get KL_NO_SPACE.
 *   BROKEN  A write failed but the instance is not reopened, because readers still use it. Reads
 *           work, and each write retries the reopen. If db is NULL, the reopen itself lacked space.
 *
 * The flush mark. LevelDB treats a damaged end of its manifest as a crash and opens an earlier
 * state, possibly an empty one. So each flush first writes a number under a hidden key and, once
 * that is durable, to the file MARK. If the key's number is lower than the file's, flushed data has
 * been lost.
 *
 * Manual compactions. When LevelDB 1.23 records an error, the thread that requested a compaction
 * returns at once and destroys a structure that the background thread still uses (fixed upstream in
 * eb31d19). Two errors could arise during a compaction, and both are kept out of it. A memtable
 * flush cannot fail then, because a writer that fills the memtable waits for the running compaction
 * step before starting a new one. A failed log sync is reported only after that step.
 *
 * An instance cannot be closed while it is being read. Calls and snapshots are counted as users. A
 * reopen waits at most KL_STORE_DRAIN_MS for them to leave and blocks new users meanwhile.
 */
#include "server/store/background.h"
#include "server/store/leveldb/files.h"
#include "server/store/leveldb/impl.h"
#include "server/store/leveldb/repair.h"

#include "common/alloc.h"
#include "common/limits.h"

#include <assert.h>
#include <stdio.h>
#include <sys/select.h>

enum { BLOOM_BITS = 10, DRAIN_STEP_MS = 5, BATCH_KEPT = 1 << 20 };

static const char mark_key[] = KL_LEVEL_HIDDEN "mark";

enum { MARK_KEY_LEN = sizeof mark_key - 1, MARK_LEN = 8 };

/* ---- opening and reopening; the lock is held ---- */

/* Returns KL_CORRUPT if the instance has lost data that the MARK file records as flushed. */
static enum kl_status check_mark(struct level *l)
{
    char *err = NULL;
    size_t len = 0;
    char *value = leveldb_get(l->db, l->get, mark_key, MARK_KEY_LEN, &len, &err);
    uint64_t flushed = 0;
    enum kl_status st =
        err != NULL ? kl_level_failed(l, err) : kl_leveldb_mark_read(l->dir, &flushed);

    l->mark = value != NULL && len == MARK_LEN ? kl_get_be64((const uint8_t *)value) : 0;
    leveldb_free(value);
    return st == KL_OK && flushed > l->mark ? KL_CORRUPT : st;
}

/* Called by LevelDB when it has locked the directory. */
static enum kl_status repair(void *ctx, char *why)
{
    struct level *l = ctx;
    enum kl_status st = kl_leveldb_repair(l->dir, l->bond.reached, why, KL_LEVELDB_WHY_MAX);

    (void)snprintf(l->repaired, sizeof l->repaired, "%s", st == KL_OK ? why : "");
    return st;
}

static void run(void *ctx, void (*fn)(void *arg), void *arg)
{
    struct level *l = ctx;

    kl_background_run(l->background, fn, arg);
}

static void before_work(void *ctx)
{
    kl_level_detach_snapshots(ctx);
}

static bool sync_first(void *ctx)
{
    struct level *l = ctx;

    return l->bond.sync(l->bond.ctx);
}

static bool may_begin_log(void *ctx)
{
    const struct level *l = ctx;

    return !kl_background_in_manual(l->background);
}

static void log_sync_failed(void *ctx)
{
    const struct level *l = ctx;

    kl_background_hold(l->background);
}

static int append_manifest(void *ctx, const char *path, uint64_t offset, const char *bytes,
                           size_t len)
{
    struct level *l = ctx;

    return kl_manifest_append(&l->manifest, path, offset, kl_bytes_of(bytes, len));
}

/*
 * Earlier releases may have left a deletion at the end of one table and its record at the start of
 * the next, which can resurrect the record (snapshot.c). Such a key is deleted again. The new
 * deletion remains until it has been compacted with both tables.
 */
static enum kl_status delete_split_keys(struct level *l, char **why)
{
    leveldb_writebatch_t *again = leveldb_writebatch_create();
    struct kl_batch keys;
    struct kl_bytes key;
    struct kl_bytes none;
    enum kl_batch_op op;
    enum kl_status st;
    size_t pos = 0;
    bool any = false;

    kl_batch_init(&keys, SIZE_MAX / 2);
    st = kl_manifest_split_keys(&l->manifest, &keys);
    while (st == KL_OK && *why == NULL && kl_batch_next(&keys, &pos, &op, &key, &none)) {
        size_t len = 0;
        char *value = leveldb_get(l->db, l->range, chars(key), key.len, &len, why);

        if (value == NULL) {
            leveldb_writebatch_delete(again, chars(key), key.len);
            any = true;
        }
        leveldb_free(value);
    }
    if (st == KL_OK && *why == NULL && any) {
        leveldb_write(l->db, l->sync, again,
                      why); /* the memtable is empty, so this does not wait for a flush */
    }
    leveldb_writebatch_destroy(again);
    kl_batch_done(&keys);
    return *why == NULL ? st : kl_leveldb_status(*why);
}

static enum kl_status open_db(struct level *l, char *err, size_t err_len)
{
    char *why = NULL;
    enum kl_status st = kl_leveldb_check_dir(l->dir);

    kl_background_hold(l->background); /* LevelDB may start a compaction at once */
    if (st == KL_OK) {
        l->db = leveldb_open(l->options, l->dir, &why);
        st = why == NULL ? check_mark(l) : kl_leveldb_status(why);
    }
    if (st == KL_OK) {
        st = delete_split_keys(l, &why);
    }
    if (st == KL_OK) {
        kl_leveldb_replace_drop(l->dir);
        (void)!kl_manifest_scrub(&l->manifest); /* on failure, the next shredding does it */
        kl_background_resume(l->background);
        l->instance++;
        return KL_OK;
    }
    /* closing runs pending compactions, which must not change the store */
    kl_manifest_freeze(&l->manifest, true);
    kl_background_resume(l->background);
    if (l->db != NULL) {
        leveldb_close(l->db);
    }
    kl_manifest_freeze(&l->manifest, false);
    kl_leveldb_explain(st, l->dir, why, err, err_len);
    leveldb_free(why);
    l->db = NULL;
    return st;
}

/* Moves from state FULL to READY if the ballast can be allocated again, or is not needed. */
static void take_ballast(struct level *l)
{
    if (l->state == FULL && (l->staged || kl_leveldb_ballast_make(l->dir))) {
        l->state = READY;
    }
}

/* Reopens a BROKEN instance, which becomes FULL or READY. It must have no users. */
static enum kl_status reopen(struct level *l)
{
    enum kl_status st;

    assert(l->users == 0);
    kl_leveldb_ballast_drop(l->dir);
    if (l->gaps != NULL) {
        kl_gaps_clear(l->gaps);
    }
    if (l->db != NULL) {
        leveldb_close(l->db);
    }
    st = open_db(l, NULL, 0);
    if (st == KL_OK) {
        l->state = FULL;
        take_ballast(l);
    }
    return st;
}

/* Waits up to KL_STORE_DRAIN_MS for all users to leave. Polling with short sleeps needs no
 * clock. */
static bool drained(struct level *l)
{
    for (int waited = 0; l->users != 0 && waited < KL_STORE_DRAIN_MS; waited += DRAIN_STEP_MS) {
        struct timeval step = {.tv_usec = DRAIN_STEP_MS * 1000};

        (void)pthread_mutex_unlock(&l->lock);
        (void)select(0, NULL, NULL, NULL, &step);
        (void)pthread_mutex_lock(&l->lock);
    }
    return l->users == 0;
}

/* Tries to bring a FULL or BROKEN instance back to READY. The caller must not count as a user. */
static enum kl_status recover(struct level *l)
{
    enum kl_status st = KL_OK;

    while (l->wanted) {
        (void)pthread_cond_wait(&l->idle, &l->lock); /* another thread is reopening the instance */
    }
    if (l->state == BROKEN) {
        l->wanted = true;
        st = drained(l) ? reopen(l) : KL_NO_SPACE;
        l->wanted = false;
        (void)pthread_cond_broadcast(&l->idle);
    }
    take_ballast(l);
    return st;
}

/* ---- users ---- */

enum kl_status kl_level_enter(struct level *l)
{
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&l->lock);
    while (l->wanted) {
        /* lasts at most KL_STORE_DRAIN_MS plus the reopen */
        (void)pthread_cond_wait(&l->idle, &l->lock);
    }
    if (l->db == NULL) {
        st = recover(l);
    }
    if (l->db != NULL) {
        l->users++;
        st = KL_OK;
    }
    (void)pthread_mutex_unlock(&l->lock);
    return st == KL_NO_SPACE ? KL_IO : st; /* reads never return KL_NO_SPACE */
}

void kl_level_leave(struct level *l)
{
    (void)pthread_mutex_lock(&l->lock);
    l->users--;
    (void)pthread_mutex_unlock(&l->lock);
}

/* Registers the caller as a user if the instance accepts writes; otherwise returns KL_NO_SPACE. */
static enum kl_status enter_writer(struct level *l)
{
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&l->lock);
    while (l->wanted) {
        (void)pthread_cond_wait(&l->idle, &l->lock);
    }
    if (l->state != READY) {
        st = recover(l);
    }
    if (l->state == READY) {
        l->users++;
        st = KL_OK;
    } else if (st == KL_OK) {
        st = KL_NO_SPACE;
    }
    (void)pthread_mutex_unlock(&l->lock);
    return st;
}

enum kl_status kl_level_ready(struct level *l)
{
    enum kl_status st = enter_writer(l);

    if (st == KL_OK) {
        kl_level_leave(l);
    }
    return st;
}

enum kl_status kl_level_scrub(struct level *l)
{
    enum kl_status st = enter_writer(l);

    if (st == KL_OK) {
        st = kl_manifest_scrub(&l->manifest);
        kl_level_leave(l);
    }
    return st;
}

/* Handles a write that failed for lack of space. Returns the new state, which is BROKEN if the
 * instance could not be reopened. */
static enum state broke(struct level *l)
{
    enum state state;

    (void)pthread_mutex_lock(&l->lock);
    if (l->state == READY) {
        l->state = BROKEN;
    }
    (void)recover(l);
    state = l->state;
    (void)pthread_mutex_unlock(&l->lock);
    return state;
}

/* ---- writing ---- */

/* Copies every operation of the batch into the LevelDB write batch. */
static void fill_all(void *ctx, const struct kl_batch *batch, leveldb_writebatch_t *wb)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    (void)ctx;
    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (op == KL_BATCH_PUT) {
            leveldb_writebatch_put(wb, chars(key), key.len, chars(value), value.len);
        } else {
            leveldb_writebatch_delete(wb, chars(key), key.len);
        }
    }
}

/* Writes a batch. If that needs a new memtable during a manual compaction, it waits for the
 * running step. */
static void write_db(struct level *l, const leveldb_writeoptions_t *options,
                     leveldb_writebatch_t *batch, char **err)
{
    leveldb_write(l->db, options, batch, err);
    while (*err != NULL && strcmp(*err, KL_LEVELDB_LATER) == 0) {
        leveldb_free(*err);
        *err = NULL;
        kl_background_yield(l->background);
        leveldb_write(l->db, options, batch, err);
    }
    kl_background_resume(l->background); /* also undoes the hold in log_sync_failed() */
}

struct write {
    const struct kl_batch *batch;
    kl_level_fill_fn fill;
    void *ctx;
    bool sync;
};

/*
 * Writes an empty batch with sync. That makes the earlier records of the log durable and reveals
 * any background error. If the disk is full but the instance can be reopened, the reopen makes
 * everything durable too. The caller must hold `writing` and be a user; this function ends that
 * use.
 */
static enum kl_status sync_empty_batch(struct level *l)
{
    leveldb_writebatch_t *empty = leveldb_writebatch_create();
    char *err = NULL;
    enum kl_status st = KL_OK;

    write_db(l, l->sync, empty, &err);
    leveldb_writebatch_destroy(empty);
    kl_level_leave(l);
    if (err != NULL) {
        st = kl_level_failed(l, err);
    }
    if (st == KL_NO_SPACE && broke(l) != BROKEN) {
        st = KL_OK;
    }
    return st;
}

/*
 * Makes one attempt to write a batch. A synced write is the batch followed by an empty synced
 * batch. LevelDB may have started a new log before either, so older logs are synced too. A batch
 * that did not fit leaves a torn record that is never read, so KL_NO_SPACE means that nothing was
 * written. A batch that was written but cannot be synced gives KL_IO instead. Sets *again if
 * nothing was written and the instance is READY again.
 */
static enum kl_status try_batch(struct level *l, const struct write *w, bool *again)
{
    enum kl_status st = enter_writer(l);
    char *err = NULL;

    if (st != KL_OK) {
        return st;
    }
    /* The write batch is reused, because growing a new one each time costs more than the
     * copying. */
    leveldb_writebatch_clear(l->batch);
    w->fill(w->ctx, w->batch, l->batch);
    if (l->recent != NULL) {
        kl_recent_write_begin(l->recent, w->batch);
        kl_gaps_write(l->gaps, w->batch, kl_recent_now(l->recent) + 1);
    }
    write_db(l, l->lazy, l->batch, &err);
    if (l->recent != NULL) {
        kl_recent_write_end(l->recent, w->batch, err == NULL);
    }
    if (w->batch->ops.len > BATCH_KEPT) {
        leveldb_writebatch_destroy(l->batch);
        l->batch = leveldb_writebatch_create();
    }
    if (err == NULL && w->sync) {
        st = sync_empty_batch(l);
        if (st == KL_OK && !kl_leveldb_sync_logs(l->dir)) {
            st = KL_IO;
        }
        return st == KL_NO_SPACE ? KL_IO : st;
    }
    kl_level_leave(l);
    if (err != NULL) {
        st = kl_level_failed(l, err);
    }
    if (st == KL_NO_SPACE) {
        *again = broke(l) == READY;
    }
    return st;
}

/*
 * Writes a batch, retrying once. The first failure may be old: a background job that ran out of
 * space while the instance was FULL reports its error to the next write. After the reopen the batch
 * may fit; a second failure is final.
 */
static enum kl_status write_batch(struct level *l, const struct write *w)
{
    bool again = false;
    enum kl_status st = try_batch(l, w, &again);

    return again ? try_batch(l, w, &again) : st;
}

enum kl_status kl_level_write(struct level *l, const struct kl_batch *batch, kl_level_fill_fn fill,
                              void *ctx, bool sync)
{
    const struct write w = {.batch = batch, .fill = fill, .ctx = ctx, .sync = sync};
    enum kl_status st = kl_batch_status(batch);

    if (st == KL_OK) {
        (void)pthread_mutex_lock(&l->writing);
        st = write_batch(l, &w);
        (void)pthread_mutex_unlock(&l->writing);
    }
    return st;
}

static enum kl_status level_write(struct kl_kv *kv, const struct kl_batch *batch, bool sync)
{
    return kl_level_write(level_of(kv), batch, fill_all, NULL, sync);
}

static uint64_t instance_of(struct level *l)
{
    uint64_t n;

    (void)pthread_mutex_lock(&l->lock);
    n = l->instance;
    (void)pthread_mutex_unlock(&l->lock);
    return n;
}

/* Compacts a key range. LevelDB first flushes the memtable, even for an empty range, and reports
 * no result. KL_OK means that all earlier writes are durable. *whole is false if the instance
 * was reopened meanwhile, which means that LevelDB may have abandoned the compaction for lack of
 * space. */
static enum kl_status compact(struct level *l, struct kl_bytes from, struct kl_bytes to,
                              bool merges, bool *whole)
{
    enum kl_status st = enter_writer(l);
    uint64_t instance;

    if (st != KL_OK) {
        return st;
    }
    instance = instance_of(l);
    (void)pthread_mutex_lock(&l->compacting);
    kl_background_manual(l->background, merges);
    leveldb_compact_range(l->db, (const char *)from.ptr, from.len, (const char *)to.ptr, to.len);
    kl_background_manual(l->background, false);
    (void)pthread_mutex_unlock(&l->compacting);
    kl_level_leave(l);
    (void)pthread_mutex_lock(&l->writing);
    st = enter_writer(l);
    if (st == KL_OK) {
        st = sync_empty_batch(l);
    }
    (void)pthread_mutex_unlock(&l->writing);
    *whole = instance_of(l) == instance;
    /* A writer may have started a new log meanwhile, and LevelDB does not sync the one that it
     * closed. */
    return st == KL_OK && !kl_leveldb_sync_logs(l->dir) ? KL_IO : st;
}

/* Writes the number of the flush that is about to happen. */
static enum kl_status put_mark(struct level *l, uint64_t *mark)
{
    struct kl_batch batch;
    uint8_t value[MARK_LEN];
    enum kl_status st;

    (void)pthread_mutex_lock(&l->lock);
    *mark = ++l->mark;
    (void)pthread_mutex_unlock(&l->lock);
    kl_put_be64(value, *mark);
    kl_batch_init(&batch, 64);
    kl_batch_put(&batch, kl_bytes_of(mark_key, MARK_KEY_LEN), kl_bytes_of(value, sizeof value));
    st = level_write(&l->kv, &batch, false);
    kl_batch_done(&batch);
    return st;
}

static enum kl_status level_flush(struct kl_kv *kv)
{
    static const uint8_t last[] = {0xff, 0xff, 0xff, 0xff};
    struct level *l = level_of(kv);
    struct kl_bytes none = {last, sizeof last};
    uint64_t mark = 0;
    bool whole = false; /* unused: a flush compacts no tables */
    bool durable;
    enum kl_status st = put_mark(l, &mark);

    if (st == KL_OK) {
        st = compact(l, none, none, false, &whole);
    }
    if (st == KL_OK) {
        /* a failure only weakens the check for lost data */
        (void)kl_leveldb_mark_write(l->dir, mark);
    }
    (void)pthread_mutex_lock(&l->lock);
    durable = l->state == FULL; /* nothing has been written since the reopen */
    (void)pthread_mutex_unlock(&l->lock);
    return st == KL_NO_SPACE && durable ? KL_OK : st;
}

static enum kl_status level_compact(struct kl_kv *kv, struct kl_bytes from, struct kl_bytes to)
{
    static const struct kl_bytes open_end = {NULL, 0};
    bool whole = true;
    enum kl_status st = KL_OK;

    /* Compact twice. LevelDB compacts down to the deepest level that holds the range when the call
     * begins. A memtable or table that its background thread puts deeper meanwhile would stay below
     * the deletions. The second pass has little other work. */
    for (unsigned pass = 0; pass < 2 && st == KL_OK && whole; pass++) {
        st = compact(level_of(kv), from.len == 0 ? open_end : from, to.len == 0 ? open_end : to,
                     true, &whole);
    }
    return st == KL_OK && !whole ? KL_NO_SPACE : st;
}

/* ---- opening and closing ---- */

static void level_close(struct kl_kv *kv)
{
    struct level *l = level_of(kv);

    assert(l->users == 0);
    if (l->db != NULL) {
        leveldb_close(l->db);
    }
    kl_background_free(l->background);
    kl_leveldb_env_free(l->env);
    kl_manifest_done(&l->manifest);
    leveldb_options_destroy(l->options);
    leveldb_filterpolicy_destroy(l->bloom);
    leveldb_readoptions_destroy(l->get);
    leveldb_readoptions_destroy(l->range);
    leveldb_writeoptions_destroy(l->lazy);
    leveldb_writeoptions_destroy(l->sync);
    leveldb_writebatch_destroy(l->batch);
    kl_recent_free(l->recent);
    kl_gaps_free(l->gaps);
    (void)pthread_cond_destroy(&l->idle);
    (void)pthread_mutex_destroy(&l->lock);
    (void)pthread_mutex_destroy(&l->attaching);
    (void)pthread_mutex_destroy(&l->compacting);
    (void)pthread_mutex_destroy(&l->writing);
    kl_free(l->dir);
    kl_free(l);
}

static bool make_env(struct level *l)
{
    struct kl_leveldb_hooks hooks = {.ctx = l,
                                     .locked = repair,
                                     .run = run,
                                     .sync_dir_of = kl_leveldb_sync_dir_of,
                                     .sync_first = l->bond.sync == NULL ? NULL : sync_first,
                                     .may_begin_log = may_begin_log,
                                     .log_sync_failed = log_sync_failed,
                                     .append_manifest = append_manifest};

    l->background = kl_background_new(before_work, l);
    l->env = l->background == NULL ? NULL : kl_leveldb_env_new(&hooks);
    return l->env != NULL;
}

static void make_options(struct level *l, leveldb_cache_t *cache)
{
    l->options = leveldb_options_create();
    l->bloom = leveldb_filterpolicy_create_bloom(BLOOM_BITS);
    l->get = kl_level_read_options(NULL, true);
    l->range = kl_level_read_options(NULL, false);
    l->lazy = leveldb_writeoptions_create();
    l->sync = leveldb_writeoptions_create();
    l->batch = leveldb_writebatch_create();
    leveldb_writeoptions_set_sync(l->sync, 1);
    leveldb_options_set_env(l->options, l->env);
    leveldb_options_set_create_if_missing(l->options, 1);
    leveldb_options_set_paranoid_checks(l->options, 1);
    leveldb_options_set_cache(l->options, cache);
    leveldb_options_set_filter_policy(l->options, l->bloom);
    leveldb_options_set_compression(l->options, leveldb_no_compression);
    leveldb_options_set_write_buffer_size(l->options, KL_STORE_WRITE_BUFFER);
    leveldb_options_set_max_open_files(l->options, KL_STORE_FILES_MAX);
}

enum kl_status kl_level_open(const char *dir, leveldb_cache_t *cache, bool recent, bool staged,
                             const struct kl_level_bond *bond, struct level **out, char *err,
                             size_t err_len)
{
    static const struct kl_kv_ops ops = {
        .get = kl_level_get,
        .scan = kl_level_scan,
        .write = level_write,
        .flush = level_flush,
        .compact = level_compact,
        .snap_new = kl_level_snap_new,
        .snap_free = kl_level_snap_free,
        .close = level_close,
    };
    struct level *l = kl_calloc(1, sizeof *l);
    enum kl_status st;

    if (l == NULL) {
        return KL_NO_MEMORY;
    }
    l->kv.ops = &ops;
    (void)pthread_mutex_init(&l->writing, NULL);
    (void)pthread_mutex_init(&l->compacting, NULL);
    (void)pthread_mutex_init(&l->attaching, NULL);
    (void)pthread_mutex_init(&l->lock, NULL);
    (void)pthread_cond_init(&l->idle, NULL);
    if (bond != NULL) {
        l->bond = *bond;
    }
    l->dir = kl_strdup(dir);
    l->staged = staged;
    kl_manifest_init(&l->manifest, l->dir);
    l->recent = recent ? kl_recent_new() : NULL;
    l->gaps = l->recent != NULL ? kl_gaps_new() : NULL;
    st = make_env(l) && l->dir != NULL && (l->gaps != NULL || !recent) ? KL_OK : KL_NO_MEMORY;
    make_options(l, cache);
    if (st == KL_OK) {
        st = open_db(l, err, err_len);
    }
    /* The disk was full when the node stopped: free the ballast and retry. */
    if (st == KL_NO_SPACE) {
        kl_leveldb_ballast_drop(dir);
        st = open_db(l, err, err_len);
    }
    if (st != KL_OK) {
        level_close(&l->kv);
        return st;
    }
    if (err_len != 0) {
        (void)snprintf(err, err_len, "%s", l->repaired);
    }
    /* from now on the other instance cannot lose records that this one references */
    l->bond.reached = (struct kl_bytes){NULL, 0};
    l->state = FULL;
    take_ballast(l);
    *out = l;
    return KL_OK;
}

enum kl_status kl_level_destroy(const char *dir)
{
    leveldb_options_t *options = leveldb_options_create();
    char *err = NULL;
    enum kl_status st = KL_OK;

    kl_leveldb_ballast_drop(dir);
    kl_leveldb_mark_drop(dir);
    kl_leveldb_replace_drop(dir);
    leveldb_destroy_db(options, dir, &err);
    leveldb_options_destroy(options);
    if (err != NULL) {
        st = kl_leveldb_status(err);
        leveldb_free(err);
    }
    return st == KL_OK ? kl_leveldb_remove_dir(dir) : st;
}
