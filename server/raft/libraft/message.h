/*
 * Converts between struct raft_message and its wire format, kluis.peer.Message (proto/peer.proto).
 *
 * Peers are authenticated, but a bad message must not corrupt memory. libraft is built without
 * assertions, so everything that it assumes about a message is checked here.
 */
#ifndef KL_RAFT_LIBRAFT_MESSAGE_H
#define KL_RAFT_LIBRAFT_MESSAGE_H

#include "common/buf.h"
#include "server/raft/log/archived.h"

#include "peer.pb-c.h"

#include <raft.h>

/* A placeholder for the address that libraft requires in every message. Messages are routed by node
 * id. */
extern const char kl_message_address[];

/* Disk space of a node's store. The numbers are sent to peers. */
enum kl_room {
    KL_ROOM_UNKNOWN = 0, /* the node has not replied yet */
    KL_ROOM_FREE = 1,
    KL_ROOM_RESERVE = 2, /* the disk is full; committed entries are still applied */
    KL_ROOM_NONE = 3,    /* committed entries wait for space */
};

/* The fields that kluis adds to libraft's messages. */
struct kl_message_extra {
    uint64_t sent_us; /* send time of an AppendEntries, echoed in its result */
    /* AppendEntries: as in proto/peer.proto. */
    uint64_t fresh_us, echo, held_us, everywhere;
    struct kl_archive_progress archive;
    struct kl_bytes archivers; /* borrowed, and used only for encoding */
    uint64_t stamp;            /* in a result: the follower's timestamp, to be echoed */
    uint64_t log_end;          /* in a rejection: the follower's last log index plus one */
    uint64_t applied;          /* the sender's applied index */
    bool wants_entry;      /* in a result: the follower needs a new entry to continue shredding */
    bool withholds;        /* in a result: the follower serves no clients */
    bool reaches_fit;      /* in a result: the follower reaches a voter that is fit to lead */
    bool reaches_reliable; /* in a result: the same over reliable links only */
    unsigned sync_ms;      /* in a result: how long a sync takes on the follower */
    enum kl_room room;     /* in a result: the space in the follower's store */
};

/* Unpacks a peer message; free it with kl_message_unpacked_free(). Fails with KL_PROTOCOL,
 * KL_TOO_LARGE or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_message_unpack(struct kl_bytes in, Kluis__Peer__Message **out);
void kl_message_unpacked_free(Kluis__Peer__Message *m);

/*
 * Converts an unpacked message to a struct raft_message. Returns KL_PROTOCOL if it is invalid,
 * KL_NOT_FOUND if it is not a Raft message (a stream message, for example), or KL_NO_MEMORY. On
 * KL_OK, *out owns libraft memory: pass it to kl_io_wrapper_receive() or kl_message_free().
 */
KL_MUST_USE enum kl_status kl_message_decode(uint64_t from_node, const Kluis__Peer__Message *in,
                                             struct raft_message *out,
                                             struct kl_message_extra *extra);
void kl_message_free(struct raft_message *m);

/* Appends the packed message to out. For an AppendEntries it includes entries [first, first + n);
 * for other types pass 0 for both. */
KL_MUST_USE enum kl_status kl_message_encode(const struct raft_message *m,
                                             const struct kl_message_extra *extra, unsigned first,
                                             unsigned n, struct kl_buf *out);
/* Appends any packed kluis.peer.Message to out. */
KL_MUST_USE enum kl_status kl_message_pack(const Kluis__Peer__Message *m, struct kl_buf *out);

/* Returns true if the packed message counts towards a majority, that is, if it answers
 * AppendEntries, RequestVote or Confirm. Reads only the first byte. */
bool kl_message_is_counted(struct kl_bytes message);

#endif
