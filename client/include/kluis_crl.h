/*
 * Declares the revocation of certificates that an internal certificate authority has signed.
 * Include kluis.h instead of this file.
 */
#ifndef KLUIS_CRL_H
#define KLUIS_CRL_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* An entry of a certificate revocation list. */
struct kluis_crl_entry {
    const char *serial; /* The serial number in upper-case hexadecimal digits. */
    const char *reason;
    uint64_t revoked_s; /* The revocation date, in Unix seconds. */
    /* After a revocation for keyCompromise: how many other unexpired versions in the vault have the
     * same key and could not be revoked. Unless this is 0, the key is still certified. */
    uint32_t same_key_versions;
    /* After a revocation by serial number: the number names no key of the authority. The revocation
     * then has no effect, unless a release below feature level 17 signed the certificate. The
     * serial number of such a certificate never names a key, but revoking it works. If a version of
     * the authority was purged, that call stores the entry and then fails. */
    bool unknown_signer;
    /* The first of the same_key_versions, each as "NAME/VERSION (CAUSE)". */
    const char *same_key_details;
    /* How many other unexpired versions with that key are revoked now. */
    uint32_t same_key_revoked;
    /* Another vault with a copy of the authority whose lists lack the entry, or "". Repeat the
     * revocation there. */
    const char *copy_vault;
    bool copies_unknown; /* A Raft group did not answer, so there may be such a vault. */
};

/* Frees an entry. Accepts NULL. */
KLUIS_API void kluis_crl_entry_free(struct kluis_crl_entry *entry);

/*
 * Permanently revokes a version of the certificate `name`, which the certificate authority `ca` of
 * the same vault has signed. A NULL version selects the current one. `reason` is NULL,
 * "unspecified", "keyCompromise", "affiliationChanged", "superseded", "cessationOfOperation" or
 * "privilegeWithdrawn". When the call returns, the authority's revocation list has the entry. A
 * repeated call returns the first entry, in which only "keyCompromise" replaces the reason.
 * "keyCompromise" also revokes the other versions in the vault that have the same key.
 * Requires the permission to update `ca`. Blocks for up to timeout_ms. Free *out with
 * kluis_crl_entry_free(); out may be NULL.
 */
KLUIS_API enum kluis_status kluis_certificate_revoke(struct kluis_client *client, const char *vault,
                                                     const char *ca, const char *name,
                                                     const char *version, const char *reason,
                                                     uint32_t timeout_ms,
                                                     struct kluis_crl_entry **out);

/* Works like kluis_certificate_revoke() for a certificate that may no longer be in the vault.
 * `serial` has 32 hexadecimal digits, with or without colons. The cluster cannot check that the
 * authority has used this number. Returns KLUIS_NOT_ALLOWED if the number names no key of an
 * authority that has a purged version; the entry is stored in case that version is restored. */
KLUIS_API enum kluis_status kluis_certificate_revoke_serial(struct kluis_client *client,
                                                            const char *vault, const char *ca,
                                                            const char *serial, const char *reason,
                                                            uint32_t timeout_ms,
                                                            struct kluis_crl_entry **out);

#ifdef __cplusplus
}
#endif

#endif
