/*
 * Declares the settings of certificates and key imports that the structs of kluis_certificates.h
 * and kluis_keys.h lack, because those cannot grow. Include kluis.h instead of this file.
 */
#ifndef KLUIS_EXTRAS_H
#define KLUIS_EXTRAS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/*
 * Additional settings of a certificate policy.
 *
 * A NULL list keeps the stored list, provided that the policy's other names are unchanged. The
 * functions without "_with" behave that way. To clear a list, pass a non-NULL pointer and a count
 * of 0.
 */
struct kluis_policy_extras {
    const char *const *ip_addresses; /* subject alternative names, IPv4 or IPv6 */
    size_t ip_addresses_n;
    const char *const *uris;
    size_t uris_n;
    bool preserve_order; /* On create and import, keep the chain in the order given. */
};

/* Returns the additional settings of a policy. The policy must come from this library, alone or
 * inside a certificate, and the result is freed with it. preserve_order is set only in a
 * certificate's policy. Never blocks. */
KLUIS_API const struct kluis_policy_extras *
kluis_certificate_policy_extras(const struct kluis_certificate_policy *policy);

/* Returns true if the policy is that of a CA that issuers can use (KLUIS_CALL_CA). The policy must
 * come from this library, alone or inside a certificate. Never blocks. */
KLUIS_API bool kluis_certificate_policy_is_ca(const struct kluis_certificate_policy *policy);

/* Works like kluis_certificate_create(), with more policy settings. `more` may be NULL, and its
 * lists apply only together with a policy. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_certificate_create_with(
    struct kluis_client *client, const char *vault, const char *name,
    const struct kluis_certificate_policy *policy, const struct kluis_policy_extras *more,
    const struct kluis_certificate_options *options, uint32_t timeout_ms,
    struct kluis_certificate **certificate, struct kluis_certificate_request **request);

/* Works like kluis_certificate_import(), with more policy settings. `more` may be NULL, and its
 * lists apply only together with a policy. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_import_with(
    struct kluis_client *client, const char *vault, const char *name, const void *file,
    size_t file_len, const char *password, const struct kluis_certificate_policy *policy,
    const struct kluis_policy_extras *more, const struct kluis_certificate_options *options,
    uint32_t timeout_ms, struct kluis_certificate **out);

/* Works like kluis_certificate_set_policy(), with more policy settings. `more` may be NULL.
 * Blocks for up to timeout_ms. Free *out with kluis_certificate_policy_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_certificate_set_policy_with(struct kluis_client *client, const char *vault, const char *name,
                                  const struct kluis_certificate_policy *policy,
                                  const struct kluis_policy_extras *more, uint32_t timeout_ms,
                                  struct kluis_certificate_policy **out);

/* Imports like kluis_key_import(), but returns KLUIS_INVALID_ARGUMENT if options->type or
 * options->curve is set and differs from the key's. Blocks for up to timeout_ms. Free *out with
 * kluis_key_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_key_import_checked(struct kluis_client *client, const char *vault,
                                                     const char *name, const void *file,
                                                     size_t file_len, const char *password,
                                                     const struct kluis_key_options *options,
                                                     uint32_t timeout_ms, struct kluis_key **out);

#ifdef __cplusplus
}
#endif

#endif
