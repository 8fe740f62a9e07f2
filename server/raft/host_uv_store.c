/* Opens a group's LevelDB stores, and replaces the live store with a received one. */
#include "server/raft/host_uv_parts.h"

#include "server/runtime/log.h"
#include "server/store/leveldb/reserve.h"

#include <sys/stat.h>

static bool exists(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0;
}

static void old_remove(struct kl_job *job)
{
    struct removal *r = (struct removal *)job;
    char old[PATH_LEN + 32];
    enum kl_status st;

    path_of(r->h, "state.old", old);
    st = kl_kv_leveldb_destroy(old);
    if (st != KL_OK) {
        kl_log(KL_LOG_WARN, "raft",
               "could not remove the old store after replacing it path=%s status=%s", old,
               kl_status_name(st));
    }
    (void)pthread_mutex_lock(&r->h->lock);
    r->busy = false;
    (void)pthread_cond_broadcast(&r->h->cond);
    (void)pthread_mutex_unlock(&r->h->lock);
}

/* Removes state.old in the background, because it has many files and the group must keep
 * running. Its reserve is freed first, because the adopted store needs that space to open. */
static void old_remove_soon(struct kl_host_uv *h)
{
    char old[PATH_LEN + 32];
    bool busy;

    path_of(h, "state.old", old);
    kl_kv_leveldb_drop_reserve(old);
    (void)pthread_mutex_lock(&h->lock);
    busy = h->removal.busy;
    h->removal.busy = true;
    (void)pthread_mutex_unlock(&h->lock);
    if (!busy && kl_pool_submit(h->pool, &h->removal.job) != KL_OK) {
        old_remove(&h->removal.job);
    }
}

/* Waits for the removal of state.old. On KL_OK that directory no longer exists. */
static enum kl_status old_wait(struct kl_host_uv *h)
{
    char old[PATH_LEN + 32];

    (void)pthread_mutex_lock(&h->lock);
    while (h->removal.busy) {
        (void)pthread_cond_wait(&h->cond, &h->lock);
    }
    (void)pthread_mutex_unlock(&h->lock);
    path_of(h, "state.old", old);
    return exists(old) ? kl_kv_leveldb_destroy(old) : KL_OK;
}

/*
 * Recovers from a crash during store_adopt(), which renames state to state.old, renames staged to
 * state, and removes state.old. A crash can leave state.old without state. In that case the old
 * store is put back, and the staged one is adopted again later.
 */
static enum kl_status state_recover(struct kl_host_uv *h)
{
    char live[PATH_LEN + 32];
    char old[PATH_LEN + 32];

    path_of(h, "state", live);
    path_of(h, "state.old", old);
    if (!exists(old)) {
        return KL_OK;
    }
    if (exists(live)) {
        old_remove_soon(h);
        return KL_OK;
    }
    return rename(old, live) == 0 ? dir_sync(h->dir) : KL_IO;
}

static void store_fault(void *ctx, enum kl_status status, const char *why)
{
    struct kl_host_uv *h = ctx;

    h->options.damaged(h->options.ctx, h->options.group, status, why);
}

static uint64_t store_now_us(void)
{
    return kl_real_clock.mono_us(kl_real_clock.ctx);
}

static enum kl_status store_open(void *ctx, struct kl_group *group, bool staged, struct kl_kv **out)
{
    struct kl_host_uv *h = ctx;
    char path[PATH_LEN + 32];
    char err[256] = "";
    enum kl_status st = KL_OK;

    (void)group;
    if (!staged) {
        st = state_recover(h);
    }
    path_of(h, staged ? "staged" : "state", path);
    if (st == KL_OK) {
        st = staged ? kl_kv_leveldb_open_staged(path, h->options.cache_bytes, out, err, sizeof err)
                    : kl_kv_leveldb_open(path, h->options.cache_bytes, out, err, sizeof err);
    }
    if (st != KL_OK) {
        kl_log(KL_LOG_ERROR, "raft", "could not open the store group=%u path=%s reason=\"%s\"",
               (unsigned)h->options.group, path, err);
        return st;
    }
    if (err[0] != 0) {
        kl_log(KL_LOG_WARN, "raft",
               "repaired the store while opening it group=%u path=%s what=\"%s\"",
               (unsigned)h->options.group, path, err);
    }
    (*out)->clock = store_now_us;
    if (!staged && h->options.damaged != NULL) {
        (*out)->fault_ctx = h;
        (*out)->fault = store_fault;
    }
    return st;
}

static enum kl_status store_adopt(void *ctx, struct kl_group *group)
{
    struct kl_host_uv *h = ctx;
    char live[PATH_LEN + 32];
    char old[PATH_LEN + 32];
    char staged[PATH_LEN + 32];
    enum kl_status st = old_wait(h); /* waits only if the previous adoption was very recent */

    (void)group;
    if (st != KL_OK) {
        return st;
    }
    path_of(h, "state", live);
    path_of(h, "state.old", old);
    path_of(h, "staged", staged);
    if ((exists(live) && rename(live, old) != 0) || rename(staged, live) != 0 ||
        dir_sync(h->dir) != KL_OK) {
        return KL_IO;
    }
    old_remove_soon(h);
    return KL_OK;
}

static bool store_removing(void *ctx, struct kl_group *group)
{
    struct kl_host_uv *h = ctx;
    bool busy;

    (void)group;
    (void)pthread_mutex_lock(&h->lock);
    busy = h->removal.busy;
    (void)pthread_mutex_unlock(&h->lock);
    return busy;
}

static enum kl_status store_drop_staged(void *ctx, struct kl_group *group)
{
    struct kl_host_uv *h = ctx;
    char path[PATH_LEN + 32];

    (void)group;
    path_of(h, "staged", path);
    return kl_kv_leveldb_destroy(path);
}

static bool store_on_reserve(void *ctx, struct kl_group *group, struct kl_kv *kv, bool needed)
{
    (void)ctx;
    (void)group;
    return kl_kv_leveldb_on_reserve(kv, needed);
}

void kl_host_uv_store_init(struct kl_host_uv *h, struct kl_group_options *options)
{
    h->removal = (struct removal){.job.run = old_remove, .h = h};
    options->store_open = store_open;
    options->store_adopt = store_adopt;
    options->store_drop_staged = store_drop_staged;
    options->store_removing = store_removing;
    options->store_on_reserve = store_on_reserve;
    options->store_release_reserve = kl_kv_leveldb_release_reserve;
}
