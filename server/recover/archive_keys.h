/*
 * Collects the root keys that an archive has held. A rotation destroys the old key once every group is
 * rewrapped, but earlier segments need it, and so does a group whose log ends before its rewrap.
 */
#ifndef KL_RECOVER_ARCHIVE_KEYS_H
#define KL_RECOVER_ARCHIVE_KEYS_H

#include "server/recover/scratch_cluster.h"

/* The caller sets `seal`, which is borrowed, and zeroes the rest. */
struct kl_archive_keys {
    struct kl_seal *seal;
    Kluis__Store__KeyringRecord *record; /* The first keyring, with the roots of all others. */
    struct kl_keyring *ring;             /* It is replaced when a key is added. */
};

/* Adds the root keys of a packed keyring. Returns KL_BLOB_TAMPERED unless the seal opens them. */
KL_MUST_USE enum kl_status kl_archive_keys_add(struct kl_archive_keys *keys,
                                               struct kl_bytes packed);
/* Adds to the cluster's keyring each root key that one of its vault groups needs. The restored cluster
 * then finishes the rotation again. */
KL_MUST_USE enum kl_status kl_archive_keys_supply(const struct kl_archive_keys *keys,
                                                  struct kl_scratch_cluster *cluster);
void kl_archive_keys_done(struct kl_archive_keys *keys);

#endif
