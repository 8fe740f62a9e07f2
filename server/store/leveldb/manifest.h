/*
 * Handles LevelDB's manifest, a log (log.h) whose records are edits to the set of tables.
 *
 *   edit   fields, each a varint tag followed by the varints and texts (varint length, bytes) that
 *          enum kl_edit_tag lists
 *   key    a text: the user's key and 8 bytes for its sequence number and type
 */
#ifndef KL_STORE_LEVELDB_MANIFEST_H
#define KL_STORE_LEVELDB_MANIFEST_H

#include "common/batch.h"

#include <pthread.h>

enum kl_edit_tag {
    KL_EDIT_COMPARATOR = 1, /* text */
    KL_EDIT_LOG_NUMBER,
    KL_EDIT_NEXT_FILE,
    KL_EDIT_LAST_SEQUENCE,
    KL_EDIT_COMPACT_POINTER, /* level, key */
    KL_EDIT_DELETED_FILE,    /* level, number */
    KL_EDIT_NEW_FILE,        /* level, number, size, smallest key, largest key */
    KL_EDIT_PREV_LOG_NUMBER = 9
};

struct kl_edit_field {
    enum kl_edit_tag tag;
    uint64_t numbers[3];
    struct kl_bytes texts[2]; /* borrowed from the edit */
};

/* Takes a field off the front of an edit. Returns false at the end of the edit or if the field is
 * invalid. */
KL_MUST_USE bool kl_edit_take(struct kl_bytes *edit, struct kl_edit_field *out);

/* The manifest of an open instance. The functions may be called from any thread, and block on
 * the disk. */
struct kl_manifest {
    const char *dir;      /* borrowed */
    pthread_mutex_t lock; /* guards the file and the members below */
    char name[32];
    bool frozen;
    uint64_t compacted_size; /* its size after the last attempt to compact it */
};

void kl_manifest_init(struct kl_manifest *m, const char *dir);
void kl_manifest_done(struct kl_manifest *m);

/* A manifest is compacted once it has doubled in size and grown by this many further bytes. */
enum { KL_MANIFEST_SLACK = 64 * 1024 };

/* Appends whole records to the manifest at `path` and syncs it. That file is the current one from
 * now on. LevelDB has fragmented the records for `offset`, which is beyond the end of a file that
 * was compacted. Returns an errno or 0. */
int kl_manifest_append(struct kl_manifest *m, const char *path, uint64_t offset,
                       struct kl_bytes bytes);
/* Makes appends fail while `frozen` is set, so that no compaction can take effect. */
void kl_manifest_freeze(struct kl_manifest *m, bool frozen);

/* Adds a deletion to `keys` for each key that ends one table and begins the next one of the same
 * level. Must be called right after the instance was opened, when the manifest lists exactly its
 * tables. */
KL_MUST_USE enum kl_status kl_manifest_split_keys(struct kl_manifest *m, struct kl_batch *keys);

/* Overwrites every key with zeros, except the first and last keys of existing tables, and
 * replaces the file atomically. Keys contain names, and LevelDB would keep them until it is
 * opened again, some of them for longer. */
KL_MUST_USE enum kl_status kl_manifest_scrub(struct kl_manifest *m);

#endif
