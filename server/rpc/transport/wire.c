/* Scans the protobuf wire format and unpacks messages within a memory budget. */
#include "server/rpc/transport/wire.h"

#include "common/limits.h"

#include "rpc.pb-c.h"

#include <string.h>

enum {
    WIRE_VARINT = 0,
    WIRE_64 = 1,
    WIRE_BYTES = 2,
    WIRE_32 = 5,
    DEPTH_MAX = 8,      /* Maximum nesting; the messages of kluis nest three deep. */
    VARINT_MAX = 10,    /* Maximum bytes in one varint. */
    DEADLINE_FIELD = 3, /* Call.deadline_ms */
    METADATA_FIELD = 4, /* Call.metadata */
    KEY_FIELD = 1,      /* Metadata.key */
    VALUE_FIELD = 2,    /* Metadata.value */
};

struct field {
    uint32_t id;
    unsigned type;
    uint64_t number;
    struct kl_bytes bytes;
};

static inline bool take_varint(struct kl_bytes *in, uint64_t *out)
{
    uint64_t v = 0;

    for (size_t i = 0; i < in->len && i < VARINT_MAX; i++) {
        v |= (uint64_t)(in->ptr[i] & 0x7f) << (7 * i);
        if ((in->ptr[i] & 0x80) == 0) {
            *in = (struct kl_bytes){in->ptr + i + 1, in->len - i - 1};
            *out = v;
            return true;
        }
    }
    return false;
}

static bool skip(struct kl_bytes *in, size_t n)
{
    if (in->len < n) {
        return false;
    }
    *in = (struct kl_bytes){in->ptr + n, in->len - n};
    return true;
}

/* Parses the next field. Returns false at the end of the input, and for a malformed field, in which
 * case in->len is not 0. */
static bool take_field(struct kl_bytes *in, struct field *f)
{
    struct kl_bytes rest = *in;
    uint64_t tag;

    if (rest.len == 0 || !take_varint(&rest, &tag) || tag >> 3 == 0 || tag >> 32 != 0) {
        return false;
    }
    *f = (struct field){.id = (uint32_t)(tag >> 3), .type = (unsigned)(tag & 7)};
    switch (f->type) {
    case WIRE_VARINT:
        if (!take_varint(&rest, &f->number)) {
            return false;
        }
        break;
    case WIRE_64:
        if (!skip(&rest, 8)) {
            return false;
        }
        break;
    case WIRE_32:
        if (!skip(&rest, 4)) {
            return false;
        }
        break;
    case WIRE_BYTES:
        if (!take_varint(&rest, &f->number) || f->number > rest.len) {
            return false;
        }
        f->bytes = (struct kl_bytes){rest.ptr, (size_t)f->number};
        (void)skip(&rest, (size_t)f->number);
        break;
    default:
        return false; /* Protobuf groups and unknown wire types are not supported. */
    }
    *in = rest;
    return true;
}

struct level {
    const ProtobufCMessageDescriptor *descriptor;
    struct kl_bytes rest;
};

enum kl_status kl_wire_check(const ProtobufCMessageDescriptor *descriptor, struct kl_bytes packed,
                             const char **field)
{
    struct level levels[DEPTH_MAX];
    size_t depth = 1;

    levels[0] = (struct level){descriptor, packed};
    while (depth > 0) {
        struct level *l = &levels[depth - 1];
        const ProtobufCFieldDescriptor *d;
        struct field f;

        if (!take_field(&l->rest, &f)) {
            if (l->rest.len != 0) {
                return KL_PROTOCOL;
            }
            depth--;
            continue;
        }
        d = protobuf_c_message_descriptor_get_field(l->descriptor, f.id);
        if (d == NULL || f.type != WIRE_BYTES) {
            continue; /* Unknown fields and numbers need no check. */
        }
        if (d->type == PROTOBUF_C_TYPE_STRING && f.bytes.len != 0 &&
            memchr(f.bytes.ptr, 0, f.bytes.len) != NULL) {
            *field = d->name;
            return KL_INVALID_ARGUMENT;
        }
        if (d->type == PROTOBUF_C_TYPE_MESSAGE) {
            if (depth == DEPTH_MAX) {
                return KL_PROTOCOL;
            }
            levels[depth++] = (struct level){d->descriptor, f.bytes};
        }
    }
    return KL_OK;
}

/*
 * Returns the memory that a caller's message may take. A list of access policies is the only valid
 * request with tens of thousands of fields. Each of its words takes about 5 bytes on the wire and up
 * to 76 in protobuf-c, most of them for a table of fields that grows by doubling.
 */
static size_t budget_of(const ProtobufCMessageDescriptor *descriptor, size_t len)
{
    const bool words = descriptor == &kluis__v1__access_policy_set_request__descriptor ||
                       descriptor == &kluis__v1__vault_update_request__descriptor;

    return (words ? 16 : 2) * len + KL_UNPACK_EXTRA;
}

struct budget {
    struct kl_arena *arena;
    size_t left;
};

static void *allocate(void *arg, size_t size)
{
    struct budget *budget = arg;

    if (size > budget->left) {
        budget->left = 0;
        return NULL;
    }
    budget->left -= size;
    return budget->arena->allocator.alloc(budget->arena, size);
}

static enum kl_status unpack(const ProtobufCMessageDescriptor *descriptor, struct kl_bytes packed,
                             struct budget budget, ProtobufCMessage **out, const char **field)
{
    ProtobufCAllocator allocator = {allocate, budget.arena->allocator.free, &budget};
    enum kl_status st = kl_wire_check(descriptor, packed, field);
    ProtobufCMessage *message;

    if (st != KL_OK) {
        return st;
    }
    message = protobuf_c_message_unpack(descriptor, &allocator, packed.len, packed.ptr);
    if (message != NULL) {
        *out = message;
        return KL_OK;
    }
    if (budget.arena->no_memory) {
        return KL_NO_MEMORY;
    }
    return budget.left == 0 ? KL_TOO_LARGE : KL_PROTOCOL;
}

enum kl_status kl_wire_unpack(const ProtobufCMessageDescriptor *descriptor, struct kl_bytes packed,
                              struct kl_arena *arena, ProtobufCMessage **out, const char **field)
{
    const struct budget budget = {arena, budget_of(descriptor, packed.len)};

    return unpack(descriptor, packed, budget, out, field);
}

enum kl_status kl_wire_unpack_response(const ProtobufCMessageDescriptor *descriptor,
                                       struct kl_bytes packed, struct kl_arena *arena,
                                       ProtobufCMessage **out)
{
    const char *field = NULL;

    return unpack(descriptor, packed, (struct budget){arena, SIZE_MAX}, out, &field);
}

uint32_t kl_wire_deadline_ms(struct kl_bytes packed_call)
{
    uint32_t deadline_ms = 0;
    struct field f;

    while (take_field(&packed_call, &f)) {
        if (f.id == DEADLINE_FIELD && f.type == WIRE_VARINT) {
            /* As in protobuf, the last occurrence of the field wins. */
            deadline_ms = (uint32_t)f.number;
        }
    }
    return deadline_ms;
}

/* Returns the last string with this field number, as protobuf does; empty if there is none. */
static struct kl_bytes string_field(struct kl_bytes message, uint32_t id)
{
    struct kl_bytes found = {NULL, 0};
    struct field f;

    while (take_field(&message, &f)) {
        if (f.id == id && f.type == WIRE_BYTES) {
            found = f.bytes;
        }
    }
    return found;
}

struct kl_bytes kl_wire_metadata(struct kl_bytes start, const char *key)
{
    struct field f;

    while (take_field(&start, &f)) {
        if (f.id == METADATA_FIELD && f.type == WIRE_BYTES &&
            kl_bytes_eq(string_field(f.bytes, KEY_FIELD), kl_bytes_str(key))) {
            return string_field(f.bytes, VALUE_FIELD);
        }
    }
    return (struct kl_bytes){NULL, 0};
}

struct kl_bytes kl_wire_field_start(struct kl_bytes start, uint32_t id)
{
    struct field f;
    uint64_t tag, len;

    while (take_field(&start, &f)) {
        if (f.id == id && f.type == WIRE_BYTES) {
            return f.bytes;
        }
    }
    if (take_varint(&start, &tag) && tag == (id << 3 | WIRE_BYTES) && take_varint(&start, &len)) {
        return start;
    }
    return (struct kl_bytes){NULL, 0};
}
