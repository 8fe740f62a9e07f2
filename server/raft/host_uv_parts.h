/* Defines what host_uv.c and host_uv_store.c share. Other code uses host_uv.h. */
#ifndef KL_RAFT_HOST_UV_PARTS_H
#define KL_RAFT_HOST_UV_PARTS_H

#include "common/os/os.h"
#include "server/raft/host_uv.h"
#include "server/raft/log/logdir.h"
#include "server/runtime/pool.h"

#include <pthread.h>
#include <raft/uv.h>
#include <stdio.h>

enum { PATH_LEN = 1024 };

/* The background job that deletes the old store after a received one has replaced it. */
struct removal {
    struct kl_job job; /* must be the first member */
    struct kl_host_uv *h;
    bool busy; /* guarded by the lock */
};

struct kl_host_uv {
    struct kl_host_uv_options options;
    char dir[PATH_LEN], address[KL_ADDRESS_MAX + 1];
    pthread_t thread;

    /* Threads for slow work. Each group has its own, so it never waits for another group. libuv's
     * pool is shared by all groups and is left to libraft, whose appends may need it. */
    struct kl_pool *pool;
    struct removal removal;

    uv_loop_t loop;
    uv_async_t async;
    uv_prepare_t prepare;
    uv_idle_t idle;
    uv_timer_t timer; /* fires at kl_group_due_us() */
    struct raft_io io;
    struct raft_uv_transport transport;
    struct kl_logdir_mark mark;
    bool io_open, again;
    struct kl_group_host host;
    struct kl_group *group;

    struct kl_mailbox letters, tasks;
    _Atomic size_t letter_bytes;
    _Atomic bool woken;
    _Atomic bool running; /* the group accepts messages */
    /* The loop is closing, so `async` must not be used. `wakers` counts the threads that are. */
    _Atomic bool deaf;
    _Atomic unsigned wakers;
    _Atomic bool retired; /* kl_host_uv_retire() has been called */
    bool ended;           /* the thread of a retired host has ended; guarded by the lock */

    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool started;
    enum kl_status status; /* the result of starting the group */
    char err[2048];
};

static inline void path_of(const struct kl_host_uv *h, const char *name, char out[PATH_LEN + 32])
{
    (void)snprintf(out, PATH_LEN + 32, "%s/%s", h->dir, name);
}

static inline enum kl_status dir_sync(const char *path)
{
    return kl_os_sync_dir(path) ? KL_OK : KL_IO;
}

/* Prepares the host to manage the store's directories, and sets the store_ members of `options`. */
void kl_host_uv_store_init(struct kl_host_uv *h, struct kl_group_options *options);

#endif
