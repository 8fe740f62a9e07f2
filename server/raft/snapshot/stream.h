/*
 * A state stream sends the whole store, as of one applied index and in key order, to a follower
 * that is too far behind to catch up from the log. It runs outside libraft. The follower writes it
 * to a second, "staged" store.
 *
 *   leader                                   follower
 *   libraft wants to send InstallSnapshot
 *   takes a snapshot of the store
 *   StreamOffer(stream, applied)      ->     if already up to date: StreamAck(done)
 *                                     <-     StreamRequest(after, credit)
 *   StreamChunk(1), (2), ...          ->     checks the digest, writes to the staged store
 *                                     <-     StreamAck(seq)
 *   StreamChunk(n, last)              ->     flushes, marks the staged store as complete
 *                                     <-     StreamAck(n, done)
 *   InstallSnapshot                   ->     passed to libraft; restore() adopts the staged store
 *
 * digest(0) is 32 zero bytes. digest(n) is the SHA-256 of digest(n-1) followed by each pair of
 * chunk n as be32 key length, key, be32 value length, value. A receiver that loses the connection
 * or a chunk asks to resume after the last chunk it has written. The sender keeps its snapshot and
 * the digests of unacknowledged chunks through up to KL_STREAM_KEEP_MS of silence, during which it
 * repeats its offer. The receiver answers with a request, or with an acknowledgement if chunks are
 * still arriving.
 *
 * A record under KL_STREAM_MARK, a key that the state machine never uses, marks the staged store as
 * complete. It is deleted once that store has become the live one.
 */
#ifndef KL_RAFT_SNAPSHOT_STREAM_H
#define KL_RAFT_SNAPSHOT_STREAM_H

#include "server/raft/libraft/message.h"

struct kl_group;
struct kl_stream_out;
struct kl_stream_in;

#define KL_STREAMS_MAX     4 /* concurrent outgoing streams of one group */
#define KL_STREAM_DIGEST   32
#define KL_STREAM_MARK     "\0staged"
#define KL_STREAM_MARK_LEN 7

/* Computes the next chained digest from the previous one and a chunk's key-value pairs. */
KL_MUST_USE enum kl_status kl_stream_digest(const uint8_t before[KL_STREAM_DIGEST], size_t n,
                                            Kluis__Peer__Pair *const *pairs,
                                            uint8_t after[KL_STREAM_DIGEST]);

/* ---- sending ---- */

/* Starts streaming the store to the peer for which libraft has issued this InstallSnapshot. */
void kl_stream_install_wanted(struct kl_group *g, const struct raft_message *m);
/* Returns true while a stream to this peer is in progress; its rejections are then ignored. */
bool kl_stream_sending_to(const struct kl_group *g, uint64_t node);
bool kl_stream_sending(const struct kl_group *g);
/* Reports that the peer has accepted entries up to `index`, which ends a stream that it no longer
 * needs. */
void kl_stream_accepted(struct kl_group *g, uint64_t node, uint64_t index);
void kl_stream_on_request(struct kl_group *g, uint64_t from, const Kluis__Peer__StreamRequest *m);
void kl_stream_on_ack(struct kl_group *g, uint64_t from, const Kluis__Peer__StreamAck *m);
void kl_stream_send_step(struct kl_group *g);
void kl_stream_send_abort(struct kl_group *g);

/* ---- receiving ---- */

void kl_stream_on_offer(struct kl_group *g, uint64_t from, const Kluis__Peer__StreamOffer *m);
/* Handles a received chunk. Takes ownership of the message if it returns true. */
bool kl_stream_on_chunk(struct kl_group *g, uint64_t from, Kluis__Peer__Message *m);
void kl_stream_peer(struct kl_group *g, uint64_t node, bool connected);
void kl_stream_recv_step(struct kl_group *g);
/* Returns the applied index of a completely received staged store, or 0 if there is none. */
uint64_t kl_stream_staged(struct kl_group *g);
/* Closes the live store and replaces it with the staged one. */
KL_MUST_USE enum kl_status kl_stream_adopt(struct kl_group *g);
/* Abandons the incoming stream and, unless the group is closing, deletes the staged store. No job
 * may be writing to it. */
void kl_stream_recv_abort(struct kl_group *g);

#endif
