/*
 * Declares keys that are held in a hardware security module (HSM). Include kluis.h instead of this
 * file. Create one with kluis_key_create() and the type "RSA-HSM", "EC-HSM" or "oct-HSM", and use
 * it like any other key.
 *
 * If the node has no PKCS#11 token, creating or importing a key returns KLUIS_INVALID_ARGUMENT.
 * While the HSM is failing, calls return KLUIS_IO and have no effect. They return KLUIS_NOT_ALLOWED
 * if the HSM rejects the PIN, has a different wrapping key or does not support the operation.
 */
#ifndef KLUIS_HSM_H
#define KLUIS_HSM_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* Imports like kluis_key_import(), but into the HSM. If options->type or options->curve is set,
 * the key must match it. Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may
 * be NULL. */
KLUIS_API enum kluis_status kluis_key_import_hsm(struct kluis_client *client, const char *vault,
                                                 const char *name, const void *file,
                                                 size_t file_len, const char *password,
                                                 const struct kluis_key_options *options,
                                                 uint32_t timeout_ms, struct kluis_key **out);

/* Imports a key into the HSM from a key transfer blob (.byok). The blob must be encrypted for an
 * RSA-HSM key of this vault whose only operation is "import". If options->type is NULL, it is
 * "RSA-HSM". Blocks for up to timeout_ms. Free *out with kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_import_byok(struct kluis_client *client, const char *vault,
                                                  const char *name, const void *blob,
                                                  size_t blob_len,
                                                  const struct kluis_key_options *options,
                                                  uint32_t timeout_ms, struct kluis_key **out);

/* Stores in *versions how many HSM key versions the vault has used in the last 30 days,
 * including deleted and purged ones. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_key_hsm_usage(struct kluis_client *client, const char *vault,
                                                uint32_t timeout_ms, uint64_t *versions);

#ifdef __cplusplus
}
#endif

#endif
