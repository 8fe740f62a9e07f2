/*
 * Inspects packed protobuf messages before they are unpacked. This is needed because protobuf-c
 * cuts a string at its first zero byte, so "ab\0cd" would pass as the name "ab", and because a
 * call's deadline must be known while it still waits for a worker.
 */
#ifndef KL_RPC_TRANSPORT_WIRE_H
#define KL_RPC_TRANSPORT_WIRE_H

#include "common/arena.h"
#include "common/bytes.h"
#include "common/status.h"

/*
 * Validates a packed message and its nested messages without allocating memory. Returns KL_PROTOCOL
 * if it is malformed or nested too deeply. Returns KL_INVALID_ARGUMENT if a string contains a zero
 * byte; *field is then the static name of that field.
 */
KL_MUST_USE enum kl_status kl_wire_check(const ProtobufCMessageDescriptor *descriptor,
                                         struct kl_bytes packed, const char **field);

/*
 * Validates a message and unpacks it into the arena, with a budget proportional to its packed size.
 * Returns an error of kl_wire_check(), KL_TOO_LARGE if the budget is exceeded, or KL_NO_MEMORY.
 */
KL_MUST_USE enum kl_status kl_wire_unpack(const ProtobufCMessageDescriptor *descriptor,
                                          struct kl_bytes packed, struct kl_arena *arena,
                                          ProtobufCMessage **out, const char **field);

/*
 * Checks and unpacks a response of this node or another node of the cluster. It has no budget: the
 * node that built it has applied the limits of its method, and had the same message in memory.
 */
KL_MUST_USE enum kl_status kl_wire_unpack_response(const ProtobufCMessageDescriptor *descriptor,
                                                   struct kl_bytes packed, struct kl_arena *arena,
                                                   ProtobufCMessage **out);

/* Returns the unvalidated deadline_ms of a packed kluis.v1.Call, or 0 if it has none. */
uint32_t kl_wire_deadline_ms(struct kl_bytes packed_call);

/*
 * Returns the metadata with this key in the first bytes of a packed kluis.v1.Call, borrowed from
 * `start`. The result is empty if these bytes do not hold the whole entry.
 */
struct kl_bytes kl_wire_metadata(struct kl_bytes start, const char *key);
/* Returns the first string, bytes or message field with this number in the start of a packed
 * message. The field may be incomplete. The result is borrowed, and empty if there is none. */
struct kl_bytes kl_wire_field_start(struct kl_bytes start, uint32_t id);

#endif
