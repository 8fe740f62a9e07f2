/*
 * Declares the operations on the node's seal that handlers may use.
 * server/node/tasks/keyring/seal_manager.c implements them. All are thread-safe. Those with a `why`
 * parameter write a human-readable explanation there on failure.
 */
#ifndef KL_SEAL_VIEW_H
#define KL_SEAL_VIEW_H

#include "server/crypto/keyring/shares.h"

enum { KL_SEAL_WHY_LEN = 200 };

/* The progress of rewrapping the vault keys under a new root key, as known to the metadata
 * leader. */
struct kl_rotation_view {
    uint32_t root; /* The root key being rotated to; 0 if this node has not run a rotation. */
    size_t groups_done;
    uint64_t rewrapped;
    /* A description of what the rotation is waiting for; empty if it is not waiting. */
    char waits[KL_SEAL_WHY_LEN];
};

struct kl_seal_view {
    void *ctx;
    /* Copies the seal that opens this node's keyring; the caller owns *out. May return KL_SEALED or
     * KL_NO_MEMORY. */
    enum kl_status (*held)(void *ctx, struct kl_seal **out);
    /* Loads the seal that the node's seal file or HSM currently provides. `label` names the HSM
     * key; "" selects the configured label. Blocks. */
    enum kl_status (*provided)(void *ctx, enum kl_seal_provider provider, const char *label,
                               struct kl_seal **out, char why[KL_SEAL_WHY_LEN]);
    /* Loads the keyring from this node's replica of the metadata group immediately, instead of at
     * the next regular check. Blocks. */
    void (*follow)(void *ctx);
    /* Adds an unseal share that has already been verified; the last required share unseals the
     * node. Returns false if the node already had this share. */
    bool (*give)(void *ctx, const struct kl_share *share);
    unsigned (*shares)(void *ctx); /* Returns the number of unseal shares received so far. */
    /* Reads the current key from geography_key_file. Returns KL_NOT_FOUND if that setting is
     * absent. Blocks. */
    enum kl_status (*geography_key)(void *ctx, uint8_t out[KL_KEY_LEN], char why[KL_SEAL_WHY_LEN]);
    /* Writes the key for operator tokens, or for scheduled-backup tokens if `backups` is set
     * (server/auth/operator.h). The caller must wipe it. Returns false if the node holds no
     * seal. */
    bool (*token_key)(void *ctx, bool backups, uint8_t out[KL_KEY_LEN]);
    void (*rotation)(void *ctx, struct kl_rotation_view *out);
};

#endif
