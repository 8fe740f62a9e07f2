/*
 * An arena holds memory that is wiped and released together, such as that of one call or of one
 * command in the log. Code that allocates from an arena frees nothing. One thread at a time may use
 * it.
 *
 * A failed allocation sets `no_memory`. The functions that copy a value then return an empty one,
 * so that a message can be filled without a check for each field. The arena's owner must check
 * `no_memory` before it sends or stores the result, and no decision may depend on such a copy.
 *
 * An arena only grows. A loop over many records therefore takes a mark, and rewinds to it after
 * each record. Under AddressSanitizer, an access outside an allocation or after a rewind is an
 * error, as it is on the heap.
 */
#ifndef KL_ARENA_H
#define KL_ARENA_H

#include "common/buf.h"

#include <protobuf-c/protobuf-c.h>

/* A position in an arena. Only arena.c uses the members. */
struct kl_arena_mark {
    struct kl_arena_block *block; /* The newest block, which links to the older ones. */
    size_t used;                  /* The bytes of that block that are in use. */
    struct kl_arena_cleanup *cleanups;
};

struct kl_arena {
    struct kl_arena_mark top;
    bool no_memory;               /* An allocation has failed since the last reset. */
    ProtobufCAllocator allocator; /* Allocates from this arena, and frees nothing. */
};

/* Initialises an arena without allocating. It must not be moved afterwards. */
void kl_arena_init(struct kl_arena *a);
/* Wipes and releases all allocations and clears `no_memory`, but keeps one block for reuse. */
void kl_arena_reset(struct kl_arena *a);
/* Wipes and frees everything. The arena can be used again. */
void kl_arena_done(struct kl_arena *a);

static inline struct kl_arena_mark kl_arena_mark(const struct kl_arena *a)
{
    return a->top;
}
/* Wipes and releases all that was added after the mark was taken. Later marks become invalid. */
void kl_arena_rewind(struct kl_arena *a, struct kl_arena_mark mark);
/* Wipes and frees one large allocation early. A small one stays until the arena releases it. */
void kl_arena_discard(struct kl_arena *a, const void *p);

/* ---- allocations, which are NULL if memory runs out ---- */

/* These return zeroed memory that is aligned for any type. The size may be 0. */
void *kl_arena_alloc(struct kl_arena *a, size_t size);
void *kl_arena_array(struct kl_arena *a, size_t count, size_t size);
/* Returns an empty message of the given type. */
void *kl_arena_message(struct kl_arena *a, const ProtobufCMessageDescriptor *type);
/* Returns an array of `count` pointers to empty messages, for a repeated field. */
void *kl_arena_messages(struct kl_arena *a, const ProtobufCMessageDescriptor *type, size_t count);
/* Returns a deep copy of a message, without its unknown fields. NULL strings become empty. */
void *kl_arena_clone(struct kl_arena *a, const ProtobufCMessage *message);

/* ---- copies, which are empty if memory runs out ---- */

/* Copies a string. NULL counts as an empty string, and an empty result is read-only. */
char *kl_arena_text(struct kl_arena *a, const char *text);
/* Copies n strings for a repeated field, and sets *n_out to the length of the result. */
char **kl_arena_texts(struct kl_arena *a, size_t n, char *const *texts, size_t *n_out);
ProtobufCBinaryData kl_arena_bytes(struct kl_arena *a, struct kl_bytes bytes);
/* Moves a buffer's contents into the arena without copying them, and leaves the buffer empty. */
ProtobufCBinaryData kl_arena_take(struct kl_arena *a, struct kl_buf *buf);

/* ---- operations with a status ---- */

/* Unpacks a message that kluis wrote. `out` is the address of a pointer to that type of message.
 * Returns KL_OK, KL_CORRUPT or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_arena_unpack(struct kl_arena *a,
                                           const ProtobufCMessageDescriptor *type,
                                           struct kl_bytes packed, void *out);
/* Packs a message. Returns KL_OK or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_arena_pack(struct kl_arena *a, const ProtobufCMessage *message,
                                         struct kl_bytes *out);
/* Appends a packed message to *out. */
KL_MUST_USE enum kl_status kl_pb_pack(const ProtobufCMessage *message, struct kl_buf *out);
/* Calls release(p) when the arena is rewound past this point, while older allocations are still
 * valid. If memory runs out, it calls release(p) at once and returns KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_arena_defer(struct kl_arena *a, void (*release)(void *p), void *p);
/* Takes ownership of a message from kl_pb_allocator, or of NULL, like kl_arena_defer(). */
KL_MUST_USE enum kl_status kl_arena_adopt(struct kl_arena *a, void *message);

#endif
