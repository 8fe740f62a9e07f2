/* Helpers that the query code shares for loading and unpacking records. */
#ifndef KL_CORE_QUERY_QUERY_H
#define KL_CORE_QUERY_QUERY_H

#include "server/core/core.h"
#include "server/core/records/store_keys.h"

/* Unpacks a record, to be freed with kl_pb_allocator. Returns KL_OK, KL_CORRUPT or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_query_unpack(const ProtobufCMessageDescriptor *descriptor,
                                           struct kl_bytes packed, void *out);
/* Loads and unpacks the record at `key`. Returns KL_OK, KL_NOT_FOUND or a fault. */
KL_MUST_USE enum kl_status kl_query_load(const struct kl_view *view, struct kl_key key,
                                         const ProtobufCMessageDescriptor *descriptor, void *out);
/* Loads the version at a position taken from an 'o' record. Its meta and attributes are never NULL.
 * Returns KL_NOT_FOUND if the view is not a snapshot and the version was removed meanwhile. */
KL_MUST_USE enum kl_status kl_query_version(const struct kl_view *view, struct kl_arena *arena,
                                            struct kl_bytes position,
                                            Kluis__Store__VersionRecord **out);
bool kl_query_wanted(enum kl_want want, uint64_t deleted_ms);

#endif
