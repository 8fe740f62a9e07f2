/*
 * Wraps heap allocation. All of kluis allocates through these functions, so that tests can make
 * each allocation fail in turn and so that sizes can be bounded.
 */
#ifndef KL_ALLOC_H
#define KL_ALLOC_H

#include "common/bytes.h"
#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>
#include <stddef.h>

/* Returns n > 0 bytes of uninitialised memory, or NULL. The caller frees it with kl_free(). */
void *kl_malloc(size_t n);

/* Returns zeroed memory for count elements of size bytes, or NULL if memory runs out or the product
 * overflows. */
void *kl_calloc(size_t count, size_t size);

/* Resizes a block like realloc(). If it returns NULL, the caller still owns the old block. */
void *kl_realloc(void *p, size_t n);

/* Returns an allocated copy of a NUL-terminated string, or NULL if memory runs out. */
char *kl_strdup(const char *s);

/* Frees memory that a function of this header allocated. p may be NULL. */
void kl_free(void *p);

/* Returns unused heap pages to the operating system. This may block other threads for some
 * milliseconds. */
void kl_alloc_trim(void);

/* Zeroes n bytes in a way that the compiler cannot optimise away. p may be NULL if n is 0. */
void kl_wipe(void *p, size_t n);

/*
 * A protobuf-c allocator that fails once `budget` bytes have been allocated, which bounds the
 * memory that unpacking a hostile message can take. It also records whether memory ran out, because
 * protobuf-c returns NULL both for that and for malformed input. It is not thread-safe and must
 * outlive the message. Its blocks can also be freed through kl_pb_allocator.
 */
struct kl_pb_budget {
    ProtobufCAllocator allocator; /* Pass the address of this member to protobuf-c. */
    size_t left;
    bool no_memory; /* True if an allocation failed although it was within the budget. */
};
void kl_pb_budget_init(struct kl_pb_budget *b, size_t budget);

/* A protobuf-c allocator that uses kl_malloc() without a budget, for messages that kluis wrote. */
extern ProtobufCAllocator kl_pb_allocator;

/* The values that one field has in a message: an array of `n` values of `size` bytes each. */
struct kl_pb_values {
    void *first;
    size_t n, size;
};
struct kl_pb_values kl_pb_values(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field);

/*
 * Wipes every bytes and string field of a message, sub-messages included, before it is freed.
 * message may be NULL.
 */
void kl_pb_wipe(ProtobufCMessage *message);

/* Wipes a message with kl_pb_wipe() and frees it with `allocator`. message may be NULL. */
void kl_pb_wipe_free(ProtobufCMessage *message, ProtobufCAllocator *allocator);

/*
 * Test hook: makes this thread's n-th allocation from now fail (1 is the next; 0 disables the
 * hook). kl_alloc_failed() reports whether that allocation has been reached.
 */
void kl_alloc_fail_at(unsigned long n);
int kl_alloc_failed(void);
/* Counts an allocation from an arena for that hook, and returns nonzero if it must fail. */
int kl_alloc_must_fail(void);

/*
 * Test hook: a replacement heap for the calling thread, so that all memory of a simulated node can
 * be discarded with the node. kl_alloc_use() borrows the heap; NULL selects the C library. A block
 * must be freed while a heap that knows the block is selected.
 */
struct kl_heap {
    void *ctx;
    /* Returns NULL if memory runs out. Returns a unique pointer even if n is 0. */
    void *(*alloc)(void *ctx, size_t n);
    void *(*realloc)(void *ctx, void *p, size_t n);
    void (*free)(void *ctx, void *p);
};
void kl_alloc_use(const struct kl_heap *heap);

/* Lends bytes to a message that is about to be packed. */
static inline ProtobufCBinaryData kl_pb_data(struct kl_bytes bytes)
{
    /* The cast is safe: protobuf-c has no const fields, but packing only reads the data. */
    return (ProtobufCBinaryData){bytes.len, (uint8_t *)(uintptr_t)bytes.ptr};
}

/* Lends a string in the same way. */
static inline char *kl_pb_text(const char *text)
{
    return (char *)(uintptr_t)text;
}

/* Borrows the bytes of a field. */
static inline struct kl_bytes kl_pb_view(ProtobufCBinaryData data)
{
    return (struct kl_bytes){data.data, data.len};
}

#endif
