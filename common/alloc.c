/* Implements the allocation wrappers, their test hooks, and the wiping of protobuf messages. */
#include "common/alloc.h"

#include <malloc.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* The largest block in glibc's cache for each thread, which malloc() uses and calloc() does not. */
enum { THREAD_CACHED_MAX = 1024 };

static _Thread_local unsigned long fail_countdown;
static _Thread_local int fail_struck;
static _Thread_local const struct kl_heap *heap;

int kl_alloc_must_fail(void)
{
    if (fail_countdown == 0) {
        return 0;
    }
    fail_countdown--;
    if (fail_countdown != 0) {
        return 0;
    }
    fail_struck = 1;
    return 1;
}

void kl_alloc_fail_at(unsigned long n)
{
    fail_countdown = n;
    fail_struck = 0;
}

int kl_alloc_failed(void)
{
    return fail_struck;
}

void kl_alloc_use(const struct kl_heap *other)
{
    heap = other;
}

void *kl_malloc(size_t n)
{
    if (kl_alloc_must_fail()) {
        return NULL;
    }
    return heap == NULL ? malloc(n) : heap->alloc(heap->ctx, n);
}

void *kl_calloc(size_t count, size_t size)
{
    void *p;

    if (kl_alloc_must_fail() || (size != 0 && count > SIZE_MAX / size)) {
        return NULL;
    }
    if (heap == NULL && count * size > THREAD_CACHED_MAX) {
        return calloc(count, size);
    }
    p = heap == NULL ? malloc(count * size) : heap->alloc(heap->ctx, count * size);
    if (p != NULL) {
        kl_wipe(p, count * size); /* The compiler would turn memset() back into calloc(). */
    }
    return p;
}

void *kl_realloc(void *p, size_t n)
{
    if (kl_alloc_must_fail()) {
        return NULL;
    }
    return heap == NULL ? realloc(p, n) : heap->realloc(heap->ctx, p, n);
}

char *kl_strdup(const char *s)
{
    size_t n = strlen(s) + 1;
    char *copy = kl_malloc(n);

    if (copy != NULL) {
        memcpy(copy, s, n);
    }
    return copy;
}

void kl_free(void *p)
{
    if (heap == NULL) {
        free(p);
    } else if (p != NULL) {
        heap->free(heap->ctx, p);
    }
}

void kl_alloc_trim(void)
{
    (void)malloc_trim(0);
}

void kl_wipe(void *p, size_t n)
{
    if (n != 0) {
        explicit_bzero(p, n);
    }
}

static void *pb_alloc(void *data, size_t n)
{
    (void)data;
    return kl_malloc(n == 0 ? 1 : n);
}

static void pb_free(void *data, void *p)
{
    (void)data;
    kl_free(p);
}

ProtobufCAllocator kl_pb_allocator = {pb_alloc, pb_free, NULL};

static void *budget_alloc(void *data, size_t n)
{
    struct kl_pb_budget *b = data;
    void *p;

    if (n > b->left) {
        /* A used-up budget lets the caller distinguish this failure from a malformed message. */
        b->left = 0;
        return NULL;
    }
    b->left -= n;
    p = kl_malloc(n == 0 ? 1 : n);
    b->no_memory = b->no_memory || p == NULL;
    return p;
}

void kl_pb_budget_init(struct kl_pb_budget *b, size_t budget)
{
    b->allocator = (ProtobufCAllocator){budget_alloc, pb_free, b};
    b->left = budget;
    b->no_memory = false;
}

static void wipe_value(const ProtobufCFieldDescriptor *field, void *member)
{
    if (field->type == PROTOBUF_C_TYPE_BYTES) {
        ProtobufCBinaryData *data = member;

        kl_wipe(data->data, data->data == NULL ? 0 : data->len);
    } else if (field->type == PROTOBUF_C_TYPE_STRING) {
        char *text = *(char **)member;

        if (text != NULL && text != protobuf_c_empty_string &&
            text != (const char *)field->default_value) {
            kl_wipe(text, strlen(text));
        }
    } else if (field->type == PROTOBUF_C_TYPE_MESSAGE) {
        kl_pb_wipe(*(ProtobufCMessage **)member);
    }
}

static size_t value_size(const ProtobufCFieldDescriptor *field)
{
    switch (field->type) {
    case PROTOBUF_C_TYPE_BYTES:
        return sizeof(ProtobufCBinaryData);
    case PROTOBUF_C_TYPE_STRING:
        return sizeof(char *);
    case PROTOBUF_C_TYPE_MESSAGE:
        return sizeof(ProtobufCMessage *);
    case PROTOBUF_C_TYPE_INT64:
    case PROTOBUF_C_TYPE_SINT64:
    case PROTOBUF_C_TYPE_SFIXED64:
    case PROTOBUF_C_TYPE_UINT64:
    case PROTOBUF_C_TYPE_FIXED64:
    case PROTOBUF_C_TYPE_DOUBLE:
        return sizeof(uint64_t);
    default:
        return sizeof(uint32_t); /* Booleans and enums have this size too. */
    }
}

struct kl_pb_values kl_pb_values(ProtobufCMessage *message, const ProtobufCFieldDescriptor *field)
{
    void *member = (uint8_t *)message + field->offset;
    const void *quantifier = (uint8_t *)message + field->quantifier_offset;
    struct kl_pb_values values = {.first = member, .n = 1, .size = value_size(field)};

    if (field->label == PROTOBUF_C_LABEL_REPEATED) {
        values.first = *(void **)member;
        values.n = *(const size_t *)quantifier;
    } else if ((field->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0 &&
               *(const uint32_t *)quantifier != field->id) {
        values.n = 0; /* Another member of the oneof is set. */
    }
    return values;
}

void kl_pb_wipe(ProtobufCMessage *message)
{
    if (message == NULL) {
        return;
    }
    for (unsigned i = 0; i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *field = &message->descriptor->fields[i];
        struct kl_pb_values values;

        if (field->type != PROTOBUF_C_TYPE_STRING && field->type != PROTOBUF_C_TYPE_BYTES &&
            field->type != PROTOBUF_C_TYPE_MESSAGE) {
            continue;
        }
        values = kl_pb_values(message, field);
        for (size_t k = 0; k < values.n; k++) {
            wipe_value(field, (uint8_t *)values.first + k * values.size);
        }
    }
    for (unsigned i = 0; i < message->n_unknown_fields; i++) {
        kl_wipe(message->unknown_fields[i].data, message->unknown_fields[i].len);
    }
}

void kl_pb_wipe_free(ProtobufCMessage *message, ProtobufCAllocator *allocator)
{
    if (message != NULL) {
        kl_pb_wipe(message);
        protobuf_c_message_free_unpacked(message, allocator);
    }
}
