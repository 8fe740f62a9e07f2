/*
 * Encrypts the segments of the continuous archive (common/formats/archive_segment.h) with
 * AES-256-GCM. HKDF-SHA256 derives each segment's key from an archive root and the segment's salt,
 * with the info "kluis archive segment 1". The header is associated data.
 */
#ifndef KL_CRYPTO_BACKUP_SEGMENT_H
#define KL_CRYPTO_BACKUP_SEGMENT_H

#include "common/formats/archive_segment.h"
#include "server/crypto/keyring/keyring.h"

/* Appends a segment to *out. Returns KL_SEALED if the ring lacks the root key. */
KL_MUST_USE enum kl_status kl_archive_segment_seal(struct kl_keyring *ring,
                                                   const struct kl_archive_segment *head,
                                                   struct kl_bytes entries, struct kl_buf *out);
/* Decrypts exactly one segment, and replaces *entries. Fails as kl_archive_segment_peek() does, or
 * with KL_BLOB_TAMPERED, also if the ring lacks the root key. */
KL_MUST_USE enum kl_status kl_archive_segment_open(struct kl_keyring *ring, struct kl_bytes segment,
                                                   struct kl_archive_segment *head,
                                                   struct kl_buf *entries);

#endif
