/* Splits a file of a continuous archive into its segments, WITHOUT authenticating them. */
#ifndef KL_ARCHIVE_READER_H
#define KL_ARCHIVE_READER_H

#include "common/formats/archive_segment.h"

#define KL_ARCHIVE_ALL_GROUPS UINT32_MAX

/* The arguments are borrowed. Any status but KL_OK ends the reading. */
typedef enum kl_status (*kl_archive_segment_fn)(void *arg, const struct kl_archive_segment *head,
                                                struct kl_bytes segment);
/* Calls fn for each segment of the group, and closes fd. Returns the status of fn or of
 * kl_archive_segment_peek(), KL_IO or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_archive_read_segments(int fd, uint32_t group,
                                                    kl_archive_segment_fn fn, void *arg);

#endif
