/*
 * Writes and reads backup blobs; the top of blob.c has the byte layout. A blob holds one object
 * with all its versions. It can be opened only by a cluster with the same geography root, and for
 * the same subscription. The header, every chunk, and the order and number of chunks are
 * authenticated. All functions work in memory, and only the salt is random.
 */
#ifndef KL_CRYPTO_BACKUP_BLOB_H
#define KL_CRYPTO_BACKUP_BLOB_H

#include "server/crypto/keyring/keyring.h"

/* The formats of new blobs: for secrets, and for keys and certificates. */
enum { KL_BLOB_PLAIN = 1, KL_BLOB_WITH_POLICIES = 4 };

struct kl_blob_head {
    char geography[KL_LOCATION_MAX + 1];
    char subscription[37];
    uint32_t kind; /* The kind of object, such as KL_KIND_SECRET. */
    char name[KL_OBJECT_NAME_MAX + 1];
    uint32_t version_count;
    uint64_t applied_index; /* Log index of the consistent read that the backup was made from. */
    uint64_t created_ms;    /* Creation time of the object. */
    uint8_t current_version[KL_ID_LEN];
    uint32_t format;     /* See blob.c. For the writer, 0 means KL_BLOB_PLAIN. */
    uint64_t written_ms; /* Cluster time of the backup; 0 in blobs from earlier releases. */
    /* Identifies the name of the source vault; valid only if written_ms is set. */
    uint32_t vault_tag;
    /* Identifies the cluster that wrote the blob; valid only if written_ms is set. If 0 was
     * written, a random number is read. */
    uint32_t cluster_tag;
    /* For the writer: the key to carry (KL_CARRIED_KEY_LEN bytes, borrowed), or NULL. */
    const uint8_t *carried_key;
};

/* One version of the object: its metadata and its plaintext payload. */
struct kl_blob_version {
    const Kluis__Store__VersionMeta *meta; /* borrowed */
    struct kl_bytes payload;               /* borrowed plaintext */
};

/* ---- writing a blob ---- */
struct kl_blob_writer;
/* Creates a writer, which borrows ring until it is freed. Returns KL_INVALID_ARGUMENT if a name in
 * the header is invalid or the version count is 0. */
KL_MUST_USE enum kl_status kl_blob_writer_new(struct kl_keyring *ring,
                                              const struct kl_blob_head *head,
                                              struct kl_blob_writer **out);
/* Adds the object's policies to a blob of KL_BLOB_WITH_POLICIES. Call it once, before the first
 * version. */
KL_MUST_USE enum kl_status kl_blob_writer_policies(struct kl_blob_writer *w,
                                                   struct kl_bytes packed);
/* Adds a version. Fails with KL_CORRUPT if the metadata lacks a 16-byte id or attributes, with
 * KL_TOO_LARGE, or with KL_INTERNAL if there are more versions than the header declares. */
KL_MUST_USE enum kl_status kl_blob_writer_add(struct kl_blob_writer *w,
                                              const struct kl_blob_version *version);
/* Encrypts the blob and appends it to *out. Fails with KL_TOO_LARGE above KL_BLOB_MAX, or with
 * KL_INTERNAL if the number of versions differs from the header. */
KL_MUST_USE enum kl_status kl_blob_writer_finish(struct kl_blob_writer *w, struct kl_buf *out);
void kl_blob_writer_free(struct kl_blob_writer *w);

/* ---- reading a blob ---- */

/*
 * kl_blob_reader_new() authenticates and decrypts the whole blob before returning any of it. It
 * fails with KL_BLOB_MALFORMED, KL_BLOB_FORMAT, KL_BLOB_TRUNCATED or KL_BLOB_TAMPERED, or with
 * KL_BLOB_GEOGRAPHY, KL_BLOB_SUBSCRIPTION or KL_BLOB_KIND if the blob does not match that argument.
 * The reader keeps its own copy, so ring and blob are borrowed only during the call.
 */
struct kl_blob_reader;
KL_MUST_USE enum kl_status kl_blob_reader_new(struct kl_keyring *ring, struct kl_bytes blob,
                                              const char *geography, const char *subscription,
                                              uint32_t kind, struct kl_blob_reader **out);
const struct kl_blob_head *kl_blob_reader_head(const struct kl_blob_reader *r);
/* Returns the packed ObjectRecord that holds the object's policies, borrowed from the reader. It is
 * empty for format 1. */
struct kl_bytes kl_blob_reader_policies(const struct kl_blob_reader *r);
/* Reads the next version and replaces *payload with its plaintext. *meta always has a 16-byte id
 * and attributes; the caller frees it with kl_pb_wipe_free() and &kl_pb_allocator. Returns
 * KL_NOT_FOUND after the last version, KL_TOO_LARGE if payload->max is too small, or
 * KL_BLOB_MALFORMED. */
KL_MUST_USE enum kl_status kl_blob_reader_next(struct kl_blob_reader *r,
                                               Kluis__Store__VersionMeta **meta,
                                               struct kl_buf *payload);
/* Resets the reader to the first version. */
void kl_blob_reader_rewind(struct kl_blob_reader *r);
void kl_blob_reader_free(struct kl_blob_reader *r);

/* Parses the header WITHOUT authenticating it. Use it only for tools and error messages. */
KL_MUST_USE enum kl_status kl_blob_peek(struct kl_bytes blob, struct kl_blob_head *head);

#endif
