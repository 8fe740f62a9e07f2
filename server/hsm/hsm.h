/*
 * Access to an HSM (a PKCS#11 token). The vendor's module is never loaded into the node. It runs in
 * helper processes (helper.c), which are further instances of this program with one session and one
 * task at a time each. A module that crashes or hangs therefore fails only the calls that need it,
 * and its memory is separate from the node's.
 * All functions block and are thread-safe. Functions that use the HSM start a helper when needed,
 * and can fail with these statuses and a message in err:
 *   KL_UNAVAILABLE  The HSM is absent, fails or does not answer. The next call tries again.
 *   KL_EXHAUSTED    The HSM is too busy with other calls.
 *   KL_FORBIDDEN    The PIN is unreadable or wrong, or the HSM has no login attempts to spare.
 *                   A refused PIN is not tried again until the file holds a different one.
 *   KL_NOT_FOUND    The HSM has no key with that label, or has several.
 *   KL_NO_MEMORY
 */
#ifndef KL_HSM_H
#define KL_HSM_H

#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* The command-line argument that starts kluisd as an HSM helper process. */
#define KL_HSM_HELPER "hsm-helper"

enum { KL_HSM_SEAL_KEY_LEN = 32 };

/* Options for kl_hsm_new(), which copies the strings. */
struct kl_hsm_options {
    const char *module; /* Path of the PKCS#11 shared library. */
    const char *token;  /* Label of the PKCS#11 token; "" selects it by `slot`. */
    uint64_t slot;
    const char *pin_file; /* The PIN is read from this file whenever a helper starts. */
    const char *seal_key; /* Label of the seal key. */
    const char *wrap_key; /* Label of the wrap key; "" if the HSM holds only the seal key. */
    /* The module's mechanism number for RFC 5649; 0 selects a standard one. */
    uint64_t wrap_mechanism;
    bool token_iv;       /* The module chooses the IV when it encrypts with AES-GCM. */
    const char *program; /* Path of kluisd for the helpers; NULL uses this process's program. */
    unsigned answer_ms;  /* Timeout of a short task; 0 means 5 s. */
};

struct kl_hsm;

/* Creates the handle without accessing the module, the HSM or the PIN file. Fails with
 * KL_INVALID_ARGUMENT or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_hsm_new(const struct kl_hsm_options *options, struct kl_hsm **out,
                                      char *err, size_t err_len);
/* Stops the helpers and frees the handle, which may be NULL. No call may be in progress. */
void kl_hsm_free(struct kl_hsm *hsm);

/* Checks that the module is readable and that the PIN file holds a PIN. Does not contact the HSM,
 * so it uses no login attempt. */
KL_MUST_USE enum kl_status kl_hsm_check_files(const struct kl_hsm_options *options, char *err,
                                              size_t err_len);

enum kl_hsm_key_kind {
    KL_HSM_WRAP_KEY,            /* It only wraps and unwraps keys, and is not extractable. */
    KL_HSM_SEAL_KEY,            /* It only encrypts, and is not extractable. */
    KL_HSM_REPLICABLE_SEAL_KEY, /* It only encrypts, and can be exported under a wrapping key. */
};
/* Creates an AES-256 key in the HSM unless one with that label exists; *made reports whether it
 * did. */
KL_MUST_USE enum kl_status kl_hsm_make_own_key(struct kl_hsm *hsm, const char *label,
                                               enum kl_hsm_key_kind kind, bool *made, char *err,
                                               size_t err_len);

/* Derives the seal key by encrypting a fixed text with the HSM's AES key of that label (NULL:
 * options.seal_key). Every HSM with that key gives the same result, which cannot be computed
 * without it. `out` is written only on KL_OK; wipe it after use. */
KL_MUST_USE enum kl_status kl_hsm_seal_key(struct kl_hsm *hsm, const char *label,
                                           uint8_t out[KL_HSM_SEAL_KEY_LEN], char *err,
                                           size_t err_len);

struct kl_hsm_trial {
    enum kl_status login, seal, wrap; /* A failed login also fails the steps that needed it. */
    char why[256];                    /* The message of the last step that failed. */
};
/* Does what a starting node would, in a new helper: logs in, looks for the wrap key, and derives the
 * seal key unless seal_label is NULL ("" means options.seal_key). It uses a login attempt. Only one
 * thread at a time may call it. */
void kl_hsm_try(struct kl_hsm *hsm, const char *seal_label, uint8_t seal_key[KL_HSM_SEAL_KEY_LEN],
                struct kl_hsm_trial *out);
/* Returns true if a task has failed since the last call, for which the HSM may be to blame. */
bool kl_hsm_task_has_failed(struct kl_hsm *hsm);
/* Allows one more login with a PIN that was refused. */
void kl_hsm_forget_refusal(struct kl_hsm *hsm);
/* Returns true if the PIN file holds a PIN that the HSM has refused. */
bool kl_hsm_pin_is_refused(struct kl_hsm *hsm);

/* Runs the main loop of a helper process and returns its exit code. */
int kl_hsm_helper_main(void);

#endif
