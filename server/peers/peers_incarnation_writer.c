/*
 * The thread that advances this data directory's incarnation counter (peers_incarnation.h). When
 * the node has voted or stored log entries, it writes a higher value to disk, and only then sends
 * it to the peers. It also stores the values that the peers report.
 */
#include "server/peers/peers_internal.h"

#include "common/alloc.h"
#include "server/runtime/log.h"

#include "peer.pb-c.h"

#include <stdio.h>

enum { LOOK_MS = 50, STEP_MS = 200, INCARNATION_MAX = 64 };

/* ---- sending and receiving counter values ---- */

void kl_peer_tell_incarnation_locked(struct kl_peer_link *link)
{
    Kluis__Peer__Message message = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__Incarnation incarnation = KLUIS__PEER__INCARNATION__INIT;
    struct kl_frame frame = {.type = KL_FRAME_PEER, .group = KL_PEER_INCARNATIONS_FRAMES};
    uint8_t body[INCARNATION_MAX];

    incarnation.incarnation = link->peers->incarnations.incarnation;
    if (link->lane != KL_LANE_CONTROL || incarnation.incarnation == 0) {
        return;
    }
    message.body_case = KLUIS__PEER__MESSAGE__BODY_INCARNATION;
    message.incarnation = &incarnation;
    frame.body = kl_bytes_of(body, kluis__peer__message__pack(&message, body));
    (void)!kl_conn_send(link->conn, &frame);
}

void kl_peer_incarnation(struct kl_peer_link *link, struct kl_bytes packed)
{
    struct kl_peers *peers = link->peers;
    struct kl_pb_budget budget;
    Kluis__Peer__Message *m = NULL;

    kl_pb_budget_init(&budget, (size_t)16 * INCARNATION_MAX);
    if (packed.len <= INCARNATION_MAX) {
        m = kluis__peer__message__unpack(&budget.allocator, packed.len, packed.ptr);
    }
    if (m != NULL && m->body_case == KLUIS__PEER__MESSAGE__BODY_INCARNATION) {
        (void)pthread_mutex_lock(&peers->lock);
        if (link->live && kl_incarnations_heard(&peers->incarnations, link->node, link->instance,
                                                m->incarnation->incarnation)) {
            peers->incarnations_news = true;
        }
        (void)pthread_mutex_unlock(&peers->lock);
    }
    kluis__peer__message__free_unpacked(m, &budget.allocator);
}

/* ---- the thread ---- */

/* Writes the incarnation file, with this directory's counter incremented if `step` is set. The
 * caller holds the lock, which is released during the disk write. */
static bool write_locked(struct kl_peers *peers, bool step)
{
    /* A directory that was rejected as an old copy resets its counter, so that every peer that
     * remembers it also rejects its next process. */
    uint64_t incarnation = peers->withdrawn ? KL_INCARNATIONS_UNCOUNTED
                                            : peers->incarnations.incarnation + (step ? 1 : 0);
    uint8_t slot[KL_INCARNATIONS_SLOT];
    enum kl_status st;

    kl_incarnations_pack(&peers->incarnations, incarnation, slot);
    peers->incarnations_news = false;
    (void)pthread_mutex_unlock(&peers->lock);
    st = kl_incarnations_write(peers->incarnations.fd, slot);
    (void)pthread_mutex_lock(&peers->lock);
    if (st != KL_OK) {
        peers->incarnations_news = true;
        return false;
    }
    kl_incarnations_written(&peers->incarnations, incarnation);
    for (struct kl_peer_link *link = peers->links; step && link != NULL; link = link->next) {
        if (link->live) {
            kl_peer_tell_incarnation_locked(link);
        }
    }
    return true;
}

static void keep(void *arg)
{
    struct kl_peers *peers = arg;
    const struct kl_peers_options *options = &peers->options;
    uint64_t written_ms = 0;
    uint64_t last = 0;
    bool failed = false;
    bool stopping = false;

    (void)pthread_mutex_lock(&peers->lock);
    while (!stopping) {
        uint64_t now = kl_peers_now_ms(peers);
        uint64_t progress = last;

        /* Run one more iteration when stopping, so that the last changes are written too. */
        stopping = peers->stopping;
        if (options->progress != NULL) {
            (void)pthread_mutex_unlock(&peers->lock);
            progress = options->progress(options->ctx);
            (void)pthread_mutex_lock(&peers->lock);
        }
        if ((progress != last || peers->incarnations_news) &&
            (stopping || now - written_ms >= STEP_MS)) {
            bool ok = write_locked(peers, progress != last);

            if (!ok && !failed) {
                kl_log(KL_LOG_WARN, "raft",
                       "could not update the incarnation counter in DATA_DIR/lives; a "
                       "restored old copy of this data directory may go undetected");
            }
            failed = !ok;
            last = ok ? progress : last;
            written_ms = now;
        }
        if (!stopping && !peers->stopping) {
            kl_peers_wait(peers, &peers->keeper_cv, LOOK_MS);
        }
    }
    (void)pthread_mutex_unlock(&peers->lock);
}

/* Waits until the lease promises of the previous process have expired, if it had a longer election
 * timeout than this one. The longer timeout stays in the file until then. */
static void wait_for_promises(struct kl_peers *peers)
{
    uint32_t own = peers->options.election_timeout_ms;
    uint32_t longest = peers->incarnations.timeout_ms;

    if (longest > own) {
        kl_log(KL_LOG_INFO, "raft",
               "the election timeout was lowered; waiting for the lease promises of the previous "
               "process to expire ms=%u",
               (unsigned)(longest - own));
        nng_msleep((nng_duration)(longest - own));
        peers->incarnations.timeout_ms = own;
        peers->incarnations_news = true; /* The writer thread stores the new timeout. */
    }
}

enum kl_status kl_peers_start_incarnation_writer(struct kl_peers *peers, const char *data_dir,
                                                 char *err, size_t err_len)
{
    const struct kl_incarnations *l = &peers->incarnations;
    char why[1400] = "";
    enum kl_status st = kl_incarnations_open(data_dir, peers->options.election_timeout_ms,
                                             &peers->incarnations, why, sizeof why);

    if (st == KL_NO_SPACE) {
        kl_log(KL_LOG_WARN, "raft",
               "no disk space for the incarnation counter; a restored old copy of this data "
               "directory may go undetected why=\"%s\"",
               why);
    } else if (st != KL_OK) {
        kl_log(KL_LOG_ERROR, "raft",
               "cannot start without access to the incarnation counter file: make the user that "
               "kluisd runs as its owner (chown), and do not remove it why=\"%s\"",
               why);
        (void)snprintf(err, err_len, "%s", why);
        return KL_FORBIDDEN;
    }
    wait_for_promises(peers);
    if (l->fd < 0) {
        return KL_OK;
    }
    if (nng_thread_create(&peers->keeper, keep, peers) != 0) {
        peers->keeper = NULL;
        return KL_NO_MEMORY;
    }
    return KL_OK;
}

void kl_peers_stop_incarnation_writer(struct kl_peers *peers)
{
    if (peers->keeper != NULL) {
        (void)pthread_mutex_lock(&peers->lock);
        (void)pthread_cond_broadcast(&peers->keeper_cv);
        (void)pthread_mutex_unlock(&peers->lock);
        nng_thread_destroy(peers->keeper); /* This waits for the thread to exit. */
        peers->keeper = NULL;
    }
}
