/*
 * Tries what a start needs, with the start's own code and without changing anything that a node
 * uses. kluisd --check and the running node (self_check.h) share these functions, which all block.
 */
#ifndef KL_NODE_CHECKS_START_H
#define KL_NODE_CHECKS_START_H

#include "server/node/tasks/keyring/seal_manager.h"

enum { KL_START_WHY_LEN = 1024 };

#define KL_START_OWNER_HINT                                                                        \
    "if root has created files in data_dir, give them to the node's user (chown -R)"

/* The flaws that are errors instead of warnings, because a running node is still free of them. */
struct kl_start_demands {
    bool data;        /* The data directory is missing or unreadable. */
    bool counter;     /* It has lost its incarnation counter. */
    bool certificate; /* Other nodes or clients would reject the node's certificate. */
    bool https;       /* The HTTPS certificate has expired. */
};

/* Checks the files and directories that the configuration names. `why` receives the error, or with
 * KL_OK a warning or "". */
KL_MUST_USE enum kl_status kl_start_check_files(const struct kl_config *config,
                                                struct kl_start_demands demands,
                                                char why[KL_START_WHY_LEN]);

/* Returns true, and only then writes `why`, if this user cannot use a file of the data directory. */
bool kl_start_lacks_access(const struct kl_config *config, char why[KL_START_WHY_LEN]);

/* Returns KL_CRYPTO if the needed seal is a file, and seal_file is not that seal. */
KL_MUST_USE enum kl_status kl_start_check_seal_file(const struct kl_config *config,
                                                    const struct kl_needed_seal *needed,
                                                    char why[KL_START_WHY_LEN]);

/* ---- the HSM ---- */

static inline bool kl_start_needs_hsm(const struct kl_needed_seal *needed)
{
    return needed->known && needed->provider == KL_SEAL_PKCS11;
}

/* Returns false, and writes the result to *out, if a trial is known to fail without a login. */
bool kl_start_may_try_hsm(const struct kl_config *config, const struct kl_needed_seal *needed,
                          struct kl_hsm_trial *out);
/* Works like kl_hsm_try(). out->seal is KL_CRYPTO if the HSM provides another seal than the needed
 * one. `hsm` has the configuration's settings, or is NULL. */
void kl_start_try_hsm(const struct kl_config *config, struct kl_hsm *hsm,
                      const struct kl_needed_seal *needed, struct kl_hsm_trial *out);

/*
 * An HSM locks after a few wrong PINs. After a refusal, DATA_DIR/pin-refused therefore holds the
 * version of the PIN file, and kl_start_try_hsm() does not log in with that version in any process.
 */
enum { KL_FILE_VERSION_LEN = 80 };
/* Writes a text that changes when the file is written or replaced. */
void kl_start_file_version(const char *path, char out[KL_FILE_VERSION_LEN]);
bool kl_start_pin_is_refused(const struct kl_config *config);
void kl_start_note_refusal(const struct kl_config *config);
void kl_start_forget_refusal(const struct kl_config *config);
/* DATA_DIR/pin-suspended tells kluisd --check that the PIN of another node was refused. It holds the
 * text `why`; "" removes it. */
void kl_start_note_suspension(const struct kl_config *config, const char *why);
bool kl_start_is_suspended(const struct kl_config *config, char why[KL_START_WHY_LEN]);

/* ---- command.c ---- */

/* Lets a process of root continue as the node's user, so that it leaves no files which that user
 * cannot open. That user owns the identity file, or else data_dir, or else its parent. Call it before
 * the first write and the first thread. Returns false with a message if the change is refused, or if
 * that user cannot use data_dir. */
KL_MUST_USE bool kl_start_as_owner(const struct kl_config *config, char *err, size_t err_len);

/* Implements kluisd --check for the configuration that was read from `path`. Prints the result and
 * returns the exit code. A process of root becomes the owner of data_dir. */
int kl_start_check_main(const char *path, const struct kl_config *config);

#endif
