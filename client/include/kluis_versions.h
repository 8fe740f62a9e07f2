/*
 * Declares operations on single versions, which Azure Key Vault does not have. Include kluis.h
 * instead of this file.
 *
 * If a vault allows it, any version but the current one can be deleted, recovered and purged, with
 * the same rules and permissions as a whole object. `kind` is "secret", "key" or "certificate". A
 * certificate's version includes the matching versions of its key and secret.
 */
#ifndef KLUIS_VERSIONS_H
#define KLUIS_VERSIONS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* Allows or forbids deleting single versions in a vault. Versions that are already deleted can
 * be recovered either way. Blocks for up to timeout_ms. Free *out with kluis_vault_free(); out
 * may be NULL. */
KLUIS_API enum kluis_status kluis_vault_set_version_deletion(struct kluis_client *client,
                                                             const char *vault, bool allowed,
                                                             uint32_t timeout_ms,
                                                             struct kluis_vault **out);

/* Soft-deletes one version. Stores its scheduled purge time (Unix milliseconds) in *purge_ms,
 * unless that is NULL. Returns KLUIS_NOT_ALLOWED if the vault forbids version deletion or this
 * is the current version. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_version_delete(struct kluis_client *client, const char *kind,
                                                 const char *vault, const char *name,
                                                 const char *version, uint32_t timeout_ms,
                                                 uint64_t *purge_ms);

/* Soft-deletes all but the newest `keep` (1 to 100,000) versions. Blocks; this takes several
 * requests, and timeout_ms applies to each. Stores the number of deleted versions in *deleted,
 * unless that is NULL, even after a failure. Returns KLUIS_UNIMPLEMENTED if the cluster has not
 * stored the order of the newest versions, because they were written below feature level 3. */
KLUIS_API enum kluis_status kluis_version_keep_newest(struct kluis_client *client, const char *kind,
                                                      const char *vault, const char *name,
                                                      uint32_t keep, uint32_t timeout_ms,
                                                      uint64_t *deleted);

struct kluis_deleted_version {
    const char *version; /* 32 hex digits */
    const char *content_type;
    const struct kluis_tag *tags;
    size_t tags_n;
    bool enabled;
    uint64_t not_before_s, expires_s;                                /* Unix seconds; 0 = not set */
    uint64_t created_ms, updated_ms, deleted_ms, scheduled_purge_ms; /* Unix milliseconds */
};
struct kluis_deleted_version_list {
    const struct kluis_deleted_version *items;
    size_t n;
    const char *next; /* the next page's token; NULL after the last page */
};

/* Frees a list of deleted versions, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_deleted_version_list_free(struct kluis_deleted_version_list *list);

/* Lists one page of an object's deleted versions, in no particular order. See kluis.h for
 * paging. Blocks for up to timeout_ms. Free *out with kluis_deleted_version_list_free(). */
KLUIS_API enum kluis_status kluis_version_list_deleted(struct kluis_client *client,
                                                       const char *kind, const char *vault,
                                                       const char *name, uint32_t page_size,
                                                       const char *token, uint32_t timeout_ms,
                                                       struct kluis_deleted_version_list **out);

/* Recovers a deleted version, which returns to its original place in the order of versions.
 * Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_version_recover(struct kluis_client *client, const char *kind,
                                                  const char *vault, const char *name,
                                                  const char *version, uint32_t timeout_ms);

/* Permanently destroys a deleted version. Returns KLUIS_PURGE_PROTECTED if the vault has purge
 * protection. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_version_purge(struct kluis_client *client, const char *kind,
                                                const char *vault, const char *name,
                                                const char *version, uint32_t timeout_ms);

#ifdef __cplusplus
}
#endif

#endif
