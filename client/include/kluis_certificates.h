/*
 * Declares certificates, their policies and their signing requests. Include kluis.h instead of this
 * file.
 *
 * Each certificate has a key and a secret with the same name and versions, which are created and
 * deleted with it. The key signs and decrypts. The secret holds the certificate, its chain and, if
 * the policy allows export, the private key.
 */
#ifndef KLUIS_CERTIFICATES_H
#define KLUIS_CERTIFICATES_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* Describes how new versions of a certificate are issued. */
struct kluis_certificate_policy {
    const char *issuer;   /* "Self" (the default), "Unknown", or an issuer of the vault */
    const char *key_type; /* "RSA" (the default) or "EC" */
    uint32_t key_size;
    const char *curve;
    bool not_exportable; /* Omits the private key from the secret. */
    bool reuse_key;
    /* The secret's format: "application/x-pkcs12" (the default, in base64) or
     * "application/x-pem-file". */
    const char *content_type;
    const char *subject; /* for example "CN=example.com, O=Example" */
    const char *const *dns_names;
    size_t dns_names_n;
    const char *const *emails;
    size_t emails_n;
    const char *const *upns;
    size_t upns_n;
    /* Extended key usages as OIDs. The default is server and client authentication. */
    const char *const *ekus;
    size_t ekus_n;
    const char *const *key_usage; /* such as "digitalSignature" or "keyEncipherment" */
    size_t key_usage_n;
    uint32_t validity_months; /* 0 = 12; at most 1,200 */
    const char *certificate_type;
    bool transparency;
    /* With no actions, the certificate is renewed, or contacts are notified, at 80% of its
     * lifetime. */
    const struct kluis_lifetime_action *actions;
    size_t actions_n;
    uint64_t created_ms, updated_ms; /* Unix milliseconds; set only in results */
};
struct kluis_certificate {
    const char *vault;
    const char *name;
    const char *version; /* shared with the certificate's key and secret */
    const uint8_t *der;  /* the X.509 certificate in DER */
    size_t der_len;
    const uint8_t *thumbprint; /* the 20-byte SHA-1 hash of `der` */
    const char *subject;
    const char *content_type; /* the content type of the certificate's secret */
    const struct kluis_tag *tags;
    size_t tags_n;
    bool enabled;
    uint64_t not_before_s, expires_s; /* the X.509 validity period, in Unix seconds */
    uint64_t created_ms, updated_ms;
    uint64_t deleted_ms, scheduled_purge_ms;
    uint32_t recoverable_days;
    const char *recovery_level;
    const struct kluis_certificate_policy *policy; /* NULL where the call does not return one */
    /* Only kluis_certificate_restore() sets this. If it is false for a CA, the CA may lack
     * revocations. */
    bool revocations_kept;
    /* `policy` comes from a node before release 0.20, which ignores the flags for policies in
     * kluis_options.h. */
    bool from_old_node;
};
/* A signing request that waits for its signed certificate. A completed request has only vault,
 * name, issuer, status and id, which is then the certificate's version. */
struct kluis_certificate_request {
    const char *vault;
    const char *name;
    const char *id;     /* 32 hex digits */
    const uint8_t *csr; /* PKCS#10 in DER */
    size_t csr_len;
    const char *issuer;
    const char *status; /* "inProgress", "completed" or "cancelled" */
    const char *status_details;
    bool cancelled;
    uint64_t created_ms;
    bool preserve_order; /* The merged chain will keep the order in which it is given. */
};
struct kluis_certificate_list {
    struct kluis_certificate **items;
    size_t n;
    char *next;
};

/* Wipes and frees a certificate result. Accepts NULL. */
KLUIS_API void kluis_certificate_free(struct kluis_certificate *certificate);

/* Frees a list of certificates, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_certificate_list_free(struct kluis_certificate_list *list);

/* Wipes and frees a signing request result. Accepts NULL. */
KLUIS_API void kluis_certificate_request_free(struct kluis_certificate_request *request);

/* Wipes and frees a policy from kluis_certificate_get_policy() or
 * kluis_certificate_set_policy(). Accepts NULL. */
KLUIS_API void kluis_certificate_policy_free(struct kluis_certificate_policy *policy);

struct kluis_certificate_options {
    const struct kluis_tag *tags;
    size_t tags_n;
    bool disabled;
};

/* Creates a certificate, or a new version of one. A NULL policy means the existing policy; options
 * may be NULL. A certificate that kluis signs is returned in *certificate. Otherwise *request
 * receives a signing request to be completed with kluis_certificate_merge(). Both pointers are
 * required, and the unused result is set to NULL. Free the results with kluis_certificate_free()
 * and kluis_certificate_request_free(). Returns KLUIS_ALREADY_EXISTS if a separate key or secret
 * has this name, or if a request is pending. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status
kluis_certificate_create(struct kluis_client *client, const char *vault, const char *name,
                         const struct kluis_certificate_policy *policy,
                         const struct kluis_certificate_options *options, uint32_t timeout_ms,
                         struct kluis_certificate **certificate,
                         struct kluis_certificate_request **request);

/* Imports a certificate and its private key from PEM or PKCS#12 (up to 65,536 bytes). password
 * is NULL for an unencrypted file. Settings that the policy omits, or all if it is NULL, are
 * taken from the certificate. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_certificate_import(struct kluis_client *client, const char *vault, const char *name,
                         const void *file, size_t file_len, const char *password,
                         const struct kluis_certificate_policy *policy,
                         const struct kluis_certificate_options *options, uint32_t timeout_ms,
                         struct kluis_certificate **out);

struct kluis_file {
    const void *data;
    size_t len;
};

/* Completes a pending request with the signed certificate and its chain. They may be spread over
 * the files in any order, as DER, PEM or PKCS#7. If options is NULL, the request's options
 * apply. Returns KLUIS_INVALID_ARGUMENT, and keeps the request, if the certificate is not for
 * the request's key. Blocks for up to timeout_ms. Free *out with kluis_certificate_free(); out
 * may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_merge(struct kluis_client *client, const char *vault,
                                                    const char *name,
                                                    const struct kluis_file *files, size_t files_n,
                                                    const struct kluis_certificate_options *options,
                                                    uint32_t timeout_ms,
                                                    struct kluis_certificate **out);

/* Reads a certificate's signing request. Returns KLUIS_NOT_FOUND if there is none. Blocks for up
 * to timeout_ms. Free *out with kluis_certificate_request_free(). */
KLUIS_API enum kluis_status kluis_certificate_get_request(struct kluis_client *client,
                                                          const char *vault, const char *name,
                                                          uint32_t timeout_ms,
                                                          struct kluis_certificate_request **out);

/* One page of signing requests. */
struct kluis_certificate_request_list {
    struct kluis_certificate_request **items;
    size_t n;
    char *next;
};

/* Frees a list of signing requests, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_certificate_request_list_free(struct kluis_certificate_request_list *list);

/* Lists one page of the vault's pending and cancelled signing requests. See kluis.h for paging.
 * Blocks for up to timeout_ms. Free *out with kluis_certificate_request_list_free(). */
KLUIS_API enum kluis_status
kluis_certificate_list_requests(struct kluis_client *client, const char *vault, uint32_t page_size,
                                const char *token, uint32_t timeout_ms,
                                struct kluis_certificate_request_list **out);

/* Cancels a pending signing request. It can no longer be merged, and remains until it is
 * deleted. Blocks for up to timeout_ms. Free *out with kluis_certificate_request_free(); out may
 * be NULL. */
KLUIS_API enum kluis_status
kluis_certificate_cancel_request(struct kluis_client *client, const char *vault, const char *name,
                                 uint32_t timeout_ms, struct kluis_certificate_request **out);

/* Deletes a pending or cancelled signing request. It stays recoverable as a deleted certificate,
 * which (*out)->status_details names. Returns KLUIS_NOT_FOUND if there is none. See
 * also kluis_certificate_delete_request_ex(). Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_request_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_certificate_delete_request(struct kluis_client *client, const char *vault, const char *name,
                                 uint32_t timeout_ms, struct kluis_certificate_request **out);

/* Reads the policy that applies to a certificate's next version. Blocks for up to timeout_ms.
 * Free *out with kluis_certificate_policy_free(). */
KLUIS_API enum kluis_status kluis_certificate_get_policy(struct kluis_client *client,
                                                         const char *vault, const char *name,
                                                         uint32_t timeout_ms,
                                                         struct kluis_certificate_policy **out);

/* Replaces a certificate's whole policy. The new policy applies to future versions. Blocks for
 * up to timeout_ms. Free *out with kluis_certificate_policy_free(); out may be NULL. */
KLUIS_API enum kluis_status
kluis_certificate_set_policy(struct kluis_client *client, const char *vault, const char *name,
                             const struct kluis_certificate_policy *policy, uint32_t timeout_ms,
                             struct kluis_certificate_policy **out);

/* Reads a certificate version (NULL = the current one), without its private key. Returns
 * KLUIS_NOT_FOUND if it does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(). */
KLUIS_API enum kluis_status kluis_certificate_get(struct kluis_client *client, const char *vault,
                                                  const char *name, const char *version,
                                                  uint32_t timeout_ms,
                                                  struct kluis_certificate **out);

/* Lists one page of the vault's certificates. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_certificate_list_free(). */
KLUIS_API enum kluis_status kluis_certificate_list(struct kluis_client *client, const char *vault,
                                                   uint32_t page_size, const char *token,
                                                   uint32_t timeout_ms,
                                                   struct kluis_certificate_list **out);

/* Lists one page of a certificate's versions, optionally newest first. Returns KLUIS_NOT_FOUND
 * if there is no such certificate. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_list_free(). */
KLUIS_API enum kluis_status kluis_certificate_list_versions(struct kluis_client *client,
                                                            const char *vault, const char *name,
                                                            bool newest_first, uint32_t page_size,
                                                            const char *token, uint32_t timeout_ms,
                                                            struct kluis_certificate_list **out);

struct kluis_certificate_update {
    bool set_enabled, enabled;
    bool set_tags;
    const struct kluis_tag *tags;
    size_t tags_n;
};

/* Changes the attributes of a certificate version (NULL = the current one). Returns
 * KLUIS_NOT_FOUND if it does not exist. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_update(struct kluis_client *client, const char *vault,
                                                     const char *name, const char *version,
                                                     const struct kluis_certificate_update *update,
                                                     uint32_t timeout_ms,
                                                     struct kluis_certificate **out);

/* Soft-deletes a certificate with all its versions. It can be recovered until it is purged. Its
 * key and secret are deleted with it. Returns KLUIS_NOT_FOUND if it does not exist. Blocks for
 * up to timeout_ms. Free *out with kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_delete(struct kluis_client *client, const char *vault,
                                                     const char *name, uint32_t timeout_ms,
                                                     struct kluis_certificate **out);

/* Reads the attributes and purge date of a deleted certificate. Returns KLUIS_NOT_FOUND if no
 * deleted certificate has this name. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(). */
KLUIS_API enum kluis_status kluis_certificate_get_deleted(struct kluis_client *client,
                                                          const char *vault, const char *name,
                                                          uint32_t timeout_ms,
                                                          struct kluis_certificate **out);

/* Lists one page of the vault's deleted certificates. See kluis.h for paging. Blocks for up to
 * timeout_ms. Free *out with kluis_certificate_list_free(). */
KLUIS_API enum kluis_status kluis_certificate_list_deleted(struct kluis_client *client,
                                                           const char *vault, uint32_t page_size,
                                                           const char *token, uint32_t timeout_ms,
                                                           struct kluis_certificate_list **out);

/* Recovers a deleted certificate with its versions. Returns KLUIS_NOT_FOUND if no deleted
 * certificate has this name. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_recover(struct kluis_client *client,
                                                      const char *vault, const char *name,
                                                      uint32_t timeout_ms,
                                                      struct kluis_certificate **out);

/* Permanently destroys a deleted certificate. Returns KLUIS_NOT_FOUND if no deleted certificate
 * has this name, and KLUIS_PURGE_PROTECTED if the vault has purge protection. Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_certificate_purge(struct kluis_client *client, const char *vault,
                                                    const char *name, uint32_t timeout_ms);

/* Exports all versions of a certificate as an encrypted blob for kluis_certificate_restore().
 * Returns KLUIS_NOT_FOUND if the certificate does not exist. Blocks for up to timeout_ms. Free
 * *out with kluis_blob_free(). */
KLUIS_API enum kluis_status kluis_certificate_backup(struct kluis_client *client, const char *vault,
                                                     const char *name, uint32_t timeout_ms,
                                                     struct kluis_blob **out);

/* Restores a certificate from the blob of kluis_certificate_backup(). Returns
 * KLUIS_ALREADY_EXISTS or KLUIS_DELETED if the name is taken, and a KLUIS_BLOB_* status if the
 * blob is rejected. Returns KLUIS_NOT_ALLOWED for a CA that may lack the revocations since its
 * backup; see KLUIS_CALL_WITH_ACCESS. Blocks for up to timeout_ms. Free *out with
 * kluis_certificate_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_certificate_restore(struct kluis_client *client,
                                                      const char *vault, const void *blob,
                                                      size_t blob_len, uint32_t timeout_ms,
                                                      struct kluis_certificate **out);

#ifdef __cplusplus
}
#endif

#endif
