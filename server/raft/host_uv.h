/*
 * The production host of a Raft group. It provides a thread with a libuv loop, libraft's file
 * storage in DIR/log, LevelDB in DIR/state, and mailboxes for work from other threads.
 */
#ifndef KL_HOST_UV_H
#define KL_HOST_UV_H

#include "server/peers/peers.h"
#include "server/raft/group/group.h"

struct kl_host_uv;

struct kl_host_uv_options {
    uint16_t group;
    uint64_t node_id;
    const char *address;
    const char *dir; /* log/, state/ and staged/ are created in it */
    unsigned election_timeout_ms;
    unsigned failback_after_ms;
    unsigned shred_within_ms;                                         /* as in kl_group_options */
    uint8_t (*distance)(void *ctx, uint16_t group, uint64_t node_id); /* as in kl_group_options */
    struct kl_fitness *fitness;                                       /* as in kl_group_options */
    struct kl_rounds *rounds;                                         /* as in kl_group_options */
    _Atomic uint64_t *last_chunk_us;                                  /* as in kl_group_options */
    void (*audit)(void *ctx, const char *principal, struct kl_bytes lines); /* likewise */
    size_t cache_bytes;                /* LevelDB block cache */
    const struct kl_member *bootstrap; /* voters of a new cluster; NULL = join or restart */
    size_t bootstrap_n;
    const struct kl_clock *clock; /* as in kl_group_host; NULL: the machine's */
    /* the peer transport; must be set before messages are exchanged */
    struct kl_peers *const *peers;
    void *ctx;
    /* As in kl_group_host; fatal must not return. */
    void (*fatal)(void *ctx, uint16_t group, const char *why);
    void (*changed)(void *ctx, uint16_t group);
    /* Called on any thread when the store is damaged (KL_CORRUPT), the disk fails (KL_IO), or the
     * log contradicts the cluster's (KL_CORRUPT). It must not return, because the lost data has to
     * come from other replicas. The exception is a read that serves no client and may fail. If
     * NULL, reads simply fail and a contradicting log is fatal. */
    void (*damaged)(void *ctx, uint16_t group, enum kl_status status, const char *why);
};

/* Opens the store and the log on a new thread and starts Raft. Blocks until the group runs or has
 * failed. */
KL_MUST_USE enum kl_status kl_host_uv_start(const struct kl_host_uv_options *options,
                                            struct kl_host_uv **out, char *err, size_t err_len);
struct kl_group *kl_host_uv_group(struct kl_host_uv *host);
/* Copies and queues a peer's message for this group. May be called from any thread. */
void kl_host_uv_receive(struct kl_host_uv *host, uint64_t from_node, struct kl_bytes message);
void kl_host_uv_peer(struct kl_host_uv *host, uint64_t node, bool connected);
/* Closes Raft and the store, and joins the thread, while other threads may still use the host and
 * its group: their calls fail from now on. Blocks until open reads have ended. Call
 * kl_host_uv_stop() when no other thread has the pointers any more. */
void kl_host_uv_retire(struct kl_host_uv *host);
/* Closes Raft and the store, joins the thread and frees the host. */
void kl_host_uv_stop(struct kl_host_uv *host);

#endif
