/*
 * The seal manager is a thread that opens the keyring stored in the metadata group, and reopens it
 * when it changes. That needs the seal (the key that encrypts the keyring), which comes from the
 * seal file, the HSM, shares that operators submit, or the previous seal after a reseal. Without
 * it, the node is sealed. A witness has no seal manager.
 */
#ifndef KL_NODE_TASKS_SEAL_MANAGER_H
#define KL_NODE_TASKS_SEAL_MANAGER_H

#include "server/config/config.h"
#include "server/handlers/seal_view.h"
#include "server/hsm/hsm.h"
#include "server/node/tasks/env.h"

/* The reserved group id that marks peer frames in which a node reports whether it is sealed. */
#define KL_NODE_SEALED_FRAMES 65533

struct kl_seal_manager;

/* The state that the seal manager shares with the rest of the node. */
struct kl_seal_state {
    atomic_bool unsealed; /* True while the keyring is open. Always false on a witness. */
    /* True if the cluster has a keyring but this node has no seal that opens it. */
    atomic_bool wrong_seal;
    /* For metrics: the creation time of the newest root key, and the number of older root keys. */
    atomic_ullong root_ms, older_roots;
    atomic_bool backup_key_is_exposed; /* See kl_keyring_backup_key_is_exposed(). */
    atomic_bool needs_reseal;          /* See kl_keyring_needs_reseal(). */
    atomic_bool peer_is_new; /* A peer has connected, and may not know that this node is sealed. */
};

struct kl_seal_manager_options {
    const struct kl_task_env *env;
    const struct kl_config *config;
    struct kl_hsm *hsm; /* NULL if no HSM is configured. */
    struct kl_seal_state *state;
    /* The node creates these three later, before the task starts. */
    struct kl_dispatch *const *dispatch;
    struct kl_peers *const *peers;
    struct kl_rotation *const *rotation;
    /* These three return the state that the task reports to the peers. */
    bool (*cannot_serve)(void *ctx);
    unsigned (*conditions)(void *ctx);
    uint64_t (*vault_bytes_max)(void *ctx);
};

/* Creates the seal manager and reads seal_file, if one is configured. Returns the errors of
 * kl_seal_file_open(). It does not use the environment yet, because kluisd --check has none. */
KL_MUST_USE enum kl_status kl_seal_manager_new(const struct kl_seal_manager_options *options,
                                               struct kl_seal_manager **out, char *err,
                                               size_t err_len);
/* Adds the task KL_TASK_SEAL_MANAGER, which may run only while the metadata group is open. */
void kl_seal_manager_add_task(struct kl_seal_manager *w);
void kl_seal_manager_free(struct kl_seal_manager *w); /* NULL is allowed */

/* Returns the interface through which request handlers use the seal. This function and those below
 * are thread-safe. */

const struct kl_seal_view *kl_seal_manager_view(struct kl_seal_manager *w);
/* Applies the seal_file path of a reloaded configuration. */
void kl_seal_manager_configure(struct kl_seal_manager *w, const struct kl_config *config);
/* Returns true, with the reason in `why`, if the node cannot open the keyring. Returns false if the
 * keyring is open or has not been replicated to this node yet. */
bool kl_seal_manager_waits(struct kl_seal_manager *w, char why[KL_SEAL_WHY_LEN]);
/* Returns true if seal_file holds another seal than the cluster's. Any thread; does not wait for the disk. */
bool kl_seal_manager_file_is_stale(struct kl_seal_manager *w);
/* Creates the keyring of a new cluster with kl_keyring_create(). It is encrypted under the seal
 * file, or under the HSM's seal if no file is configured. */
KL_MUST_USE enum kl_status kl_seal_manager_first_keyring(struct kl_seal_manager *w, uint64_t now_ms,
                                                         Kluis__Store__KeyringRecord **out,
                                                         char why[KL_SEAL_WHY_LEN]);

/* Identifies the seal that opens the keyring which a node has last seen. */
struct kl_needed_seal {
    bool known;
    enum kl_seal_provider provider;
    uint8_t id[KL_SEAL_ID_LEN];
    char label[KL_SEAL_LABEL_MAX + 1]; /* The label of the HSM key; "" means pkcs11_seal_key. */
};
/* Returns that seal for a running node. Accepts NULL. */
struct kl_needed_seal kl_seal_manager_needed(struct kl_seal_manager *w);
/* Reads it from DATA_DIR/seal-id, because a running node may have the store locked. */
struct kl_needed_seal kl_needed_seal_read(const char *data_dir);

/* Loads the seal from `file` ("" if none) or from `hsm` (NULL if none), depending on `provider`.
 * `label` is as in kl_seal_view.provided. Blocks. */
KL_MUST_USE enum kl_status kl_seal_provided(enum kl_seal_provider provider, const char *file,
                                            struct kl_hsm *hsm, const char *label,
                                            struct kl_seal **out, char *err, size_t err_len);
/* Loads the seal for an offline command, from the configured file or HSM, or from shares on
 * standard input. `config` may be NULL for shares. */
KL_MUST_USE enum kl_status kl_seal_obtain(enum kl_seal_provider provider,
                                          const struct kl_config *config, const char *label,
                                          struct kl_seal **out, char *err, size_t err_len);

#endif
