/*
 * Implements the arena of arena.h. Small allocations are cut from a stack of blocks. A large one
 * comes from the heap and gets an entry in the stack of cleanups, whose entries lie in the blocks.
 */
#include "common/arena.h"

#include "common/alloc.h"

#include <assert.h>
#include <stdalign.h>
#include <stdint.h>

#ifndef __has_feature
#define __has_feature(feature) 0 /* NOLINT: gcc lacks this macro of clang. */
#endif
#if defined(__SANITIZE_ADDRESS__) || __has_feature(address_sanitizer)
#include <sanitizer/asan_interface.h>
enum { RED_ZONE = 32 }; /* These poisoned bytes precede each allocation and end each block. */
#else
#define ASAN_POISON_MEMORY_REGION(p, n)   ((void)(p), (void)(n))
#define ASAN_UNPOISON_MEMORY_REGION(p, n) ((void)(p), (void)(n))
enum { RED_ZONE = 0 };
#endif

enum { BLOCK_SIZE = 8 << 10, SMALL_MAX = BLOCK_SIZE / 4, ALIGN = alignof(max_align_t) };

struct kl_arena_block {
    struct kl_arena_block *older;
    size_t older_used;
    alignas(max_align_t) uint8_t bytes[BLOCK_SIZE + RED_ZONE];
};

struct kl_arena_cleanup {
    struct kl_arena_cleanup *older;
    void (*release)(void *p);
    void *p;
    size_t wipe_len; /* The number of bytes at `p` to wipe before it is released. */
};

/* ---- allocating ---- */

static void *fail(struct kl_arena *a)
{
    a->no_memory = true;
    return NULL;
}

static void *allocate_small(struct kl_arena *a, size_t size)
{
    const size_t room = RED_ZONE + (size + ALIGN - 1) / ALIGN * ALIGN;
    uint8_t *p;

    if (a->top.block == NULL || BLOCK_SIZE - a->top.used < room) {
        struct kl_arena_block *block = kl_malloc(sizeof *block);

        if (block == NULL) {
            return fail(a);
        }
        block->older = a->top.block;
        block->older_used = a->top.used;
        ASAN_POISON_MEMORY_REGION(block->bytes, sizeof block->bytes);
        a->top.block = block;
        a->top.used = 0;
    } else if (kl_alloc_must_fail()) {
        return fail(a);
    }
    p = a->top.block->bytes + a->top.used + RED_ZONE;
    a->top.used += room;
    ASAN_UNPOISON_MEMORY_REGION(p, size);
    return p;
}

static void run_cleanup(const struct kl_arena_cleanup *cleanup)
{
    kl_wipe(cleanup->p, cleanup->wipe_len);
    cleanup->release(cleanup->p);
}

/* Adds a cleanup. If memory runs out, runs it at once and returns false. */
static bool add_cleanup(struct kl_arena *a, void (*release)(void *p), void *p, size_t wipe_len)
{
    const struct kl_arena_cleanup cleanup = {a->top.cleanups, release, p, wipe_len};
    struct kl_arena_cleanup *entry = allocate_small(a, sizeof *entry);

    if (entry == NULL) {
        run_cleanup(&cleanup);
        return false;
    }
    *entry = cleanup;
    a->top.cleanups = entry;
    return true;
}

/* Returns uninitialised memory. */
static void *allocate(void *arena, size_t size)
{
    void *p;

    if (size <= SMALL_MAX) {
        return allocate_small(arena, size);
    }
    p = size > SIZE_MAX / 2 ? NULL : kl_malloc(size);
    return p != NULL && add_cleanup(arena, kl_free, p, size) ? p : fail(arena);
}

static void *duplicate(struct kl_arena *a, const void *from, size_t size)
{
    void *p = allocate(a, size);

    return p == NULL ? NULL : memcpy(p, from, size);
}

static void free_nothing(void *arena, void *p)
{
    (void)arena;
    (void)p;
}

void kl_arena_init(struct kl_arena *a)
{
    *a = (struct kl_arena){.allocator = {allocate, free_nothing, a}};
}

void *kl_arena_alloc(struct kl_arena *a, size_t size)
{
    void *p = allocate(a, size);

    return p == NULL ? NULL : memset(p, 0, size);
}

void *kl_arena_array(struct kl_arena *a, size_t count, size_t size)
{
    return size != 0 && count > SIZE_MAX / size ? fail(a) : kl_arena_alloc(a, count * size);
}

enum kl_status kl_arena_defer(struct kl_arena *a, void (*release)(void *p), void *p)
{
    return add_cleanup(a, release, p, 0) ? KL_OK : KL_NO_MEMORY;
}

/* ---- releasing ---- */

/* Wipes the newest block down to its first `used` bytes. */
static void shrink(struct kl_arena_mark *top, size_t used)
{
    uint8_t *from = top->block->bytes + used;

    assert(used <= top->used);
    ASAN_UNPOISON_MEMORY_REGION(from, top->used - used);
    kl_wipe(from, top->used - used);
    ASAN_POISON_MEMORY_REGION(from, top->used - used);
    top->used = used;
}

void kl_arena_rewind(struct kl_arena *a, struct kl_arena_mark mark)
{
    for (; a->top.cleanups != mark.cleanups; a->top.cleanups = a->top.cleanups->older) {
        run_cleanup(a->top.cleanups);
    }
    while (a->top.block != mark.block) {
        struct kl_arena_block *block = a->top.block;

        shrink(&a->top, 0);
        a->top.block = block->older;
        a->top.used = block->older_used;
        ASAN_UNPOISON_MEMORY_REGION(block->bytes, sizeof block->bytes);
        kl_free(block);
    }
    if (mark.block != NULL) {
        shrink(&a->top, mark.used);
    }
}

void kl_arena_reset(struct kl_arena *a)
{
    struct kl_arena_mark start = {.block = a->top.block};

    while (start.block != NULL && start.block->older != NULL) {
        start.block = start.block->older;
    }
    kl_arena_rewind(a, start);
    a->no_memory = false;
}

void kl_arena_done(struct kl_arena *a)
{
    kl_arena_rewind(a, (struct kl_arena_mark){.block = NULL});
    a->no_memory = false;
}

void kl_arena_discard(struct kl_arena *a, const void *p)
{
    for (struct kl_arena_cleanup *c = a->top.cleanups; c != NULL; c = c->older) {
        if (c->wipe_len != 0 && c->p == p) {
            run_cleanup(c);
            *c = (struct kl_arena_cleanup){.older = c->older, .release = kl_free};
            return;
        }
    }
}

/* ---- copies ---- */

char *kl_arena_text(struct kl_arena *a, const char *text)
{
    char *copy = text == NULL || text[0] == 0 ? NULL : duplicate(a, text, strlen(text) + 1);

    return copy == NULL ? kl_pb_text(protobuf_c_empty_string) : copy;
}

char **kl_arena_texts(struct kl_arena *a, size_t n, char *const *texts, size_t *n_out)
{
    char **copies = kl_arena_array(a, n, sizeof *copies);

    *n_out = copies == NULL ? 0 : n;
    for (size_t i = 0; copies != NULL && i < n; i++) {
        copies[i] = kl_arena_text(a, texts[i]);
    }
    return copies;
}

ProtobufCBinaryData kl_arena_bytes(struct kl_arena *a, struct kl_bytes bytes)
{
    uint8_t *copy = bytes.len == 0 ? NULL : duplicate(a, bytes.ptr, bytes.len);

    return (ProtobufCBinaryData){copy == NULL ? 0 : bytes.len, copy};
}

ProtobufCBinaryData kl_arena_take(struct kl_arena *a, struct kl_buf *buf)
{
    const ProtobufCBinaryData data = {buf->len, buf->ptr};

    assert(!buf->in_array);
    *buf = KL_BUF(buf->max);
    return add_cleanup(a, kl_free, data.data, data.len) ? data : (ProtobufCBinaryData){0, NULL};
}

/* ---- messages ---- */

void *kl_arena_message(struct kl_arena *a, const ProtobufCMessageDescriptor *type)
{
    void *message = kl_arena_alloc(a, type->sizeof_message);

    if (message != NULL) {
        protobuf_c_message_init(type, message);
    }
    return message;
}

void *kl_arena_messages(struct kl_arena *a, const ProtobufCMessageDescriptor *type, size_t count)
{
    void **messages = kl_arena_array(a, count, sizeof *messages);

    for (size_t i = 0; messages != NULL && i < count; i++) {
        messages[i] = kl_arena_message(a, type);
        if (messages[i] == NULL) {
            return NULL;
        }
    }
    return messages;
}

/* Makes a field of a shallow copy point to copies of its values. */
static void clone_field(struct kl_arena *a, ProtobufCMessage *message,
                        const ProtobufCFieldDescriptor *field)
{
    struct kl_pb_values values = kl_pb_values(message, field);

    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        values.first = values.n == 0 ? NULL : duplicate(a, values.first, values.n * values.size);
        memcpy((uint8_t *)message + field->offset, &values.first, sizeof values.first);
    }
    for (size_t i = 0; values.first != NULL && i < values.n; i++) {
        char **texts = values.first;
        ProtobufCBinaryData *data = values.first;
        ProtobufCMessage **messages = values.first;

        if (field->type == PROTOBUF_C_TYPE_STRING) {
            texts[i] = kl_arena_text(a, texts[i]);
        } else if (field->type == PROTOBUF_C_TYPE_BYTES) {
            data[i] = kl_arena_bytes(a, kl_pb_view(data[i]));
        } else if (field->type == PROTOBUF_C_TYPE_MESSAGE && messages[i] != NULL) {
            messages[i] = kl_arena_clone(a, messages[i]);
        }
    }
}

void *kl_arena_clone(struct kl_arena *a, const ProtobufCMessage *message)
{
    ProtobufCMessage *copy = duplicate(a, message, message->descriptor->sizeof_message);

    if (copy == NULL) {
        return NULL;
    }
    copy->n_unknown_fields = 0;
    copy->unknown_fields = NULL;
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];

        if (field->label == PROTOBUF_C_LABEL_REPEATED || field->type == PROTOBUF_C_TYPE_STRING ||
            field->type == PROTOBUF_C_TYPE_BYTES || field->type == PROTOBUF_C_TYPE_MESSAGE) {
            clone_field(a, copy, field);
        }
    }
    return a->no_memory ? NULL : copy;
}

enum kl_status kl_arena_unpack(struct kl_arena *a, const ProtobufCMessageDescriptor *type,
                               struct kl_bytes packed, void *out)
{
    void *message = protobuf_c_message_unpack(type, &a->allocator, packed.len, packed.ptr);

    if (message == NULL) {
        return a->no_memory ? KL_NO_MEMORY : KL_CORRUPT;
    }
    memcpy(out, &message, sizeof message);
    return KL_OK;
}

enum kl_status kl_arena_pack(struct kl_arena *a, const ProtobufCMessage *message,
                             struct kl_bytes *out)
{
    uint8_t *p = allocate(a, protobuf_c_message_get_packed_size(message));

    if (p == NULL) {
        return KL_NO_MEMORY;
    }
    *out = kl_bytes_of(p, protobuf_c_message_pack(message, p));
    return KL_OK;
}

static void free_message(void *message)
{
    kl_pb_wipe_free(message, &kl_pb_allocator);
}

enum kl_status kl_arena_adopt(struct kl_arena *a, void *message)
{
    return kl_arena_defer(a, free_message, message);
}

enum kl_status kl_pb_pack(const ProtobufCMessage *message, struct kl_buf *out)
{
    uint8_t *p = NULL;
    size_t n = protobuf_c_message_get_packed_size(message);
    enum kl_status st;

    if (n == 0) {
        return KL_OK;
    }
    st = kl_buf_grow(out, n, &p);
    if (st == KL_OK) {
        (void)protobuf_c_message_pack(message, p);
    }
    return st;
}
