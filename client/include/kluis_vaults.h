/* Declares vaults and the calls that manage them. Include kluis.h instead of this file. */
#ifndef KLUIS_VAULTS_H
#define KLUIS_VAULTS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

/* A vault's firewall. The settings are case-insensitive. In a request, NULL leaves a setting as it
 * is, but a request that gives rules sets "Deny" unless a default action was ever chosen. */
struct kluis_firewall {
    const char *default_action;        /* "Allow" or "Deny", for addresses that match no rule */
    const char *bypass;                /* "AzureServices" admits trusted services, or "None" */
    const char *public_network_access; /* "Enabled", or "Disabled" to refuse every address */
    const char *const *ip_rules;       /* at most 1,000 IPv4 or IPv6 addresses or CIDR ranges */
    size_t ip_rules_n;
};

struct kluis_vault {
    const char *name, *id; /* id: 32 hex digits */
    const char *subscription, *resource_group, *location;
    uint32_t retention_days;
    bool purge_protection;
    const struct kluis_tag *tags;
    size_t tags_n;
    uint64_t created_ms, updated_ms;         /* Unix milliseconds */
    uint64_t deleted_ms, scheduled_purge_ms; /* Unix milliseconds; 0 = not deleted */
    const char *mirror;        /* the paired region that mirrors the vault; "" = none */
    const char *leader_region; /* the region that serves the vault; "" in lists */
    bool mirror_current;       /* The mirror is connected and up to date. False in lists. */
    uint64_t mirror_lag;       /* log entries that the mirror lacks */
    bool role_based;           /* The vault uses RBAC instead of access policies. */
    uint32_t purge_approvals;  /* how many other principals must approve a purge */
    uint64_t last_backup_ms;   /* the snapshot time of the newest full backup; 0 = none */
    bool version_deletion;     /* Single versions may be deleted. */
    const struct kluis_backup_schedule *backup_schedule; /* NULL = none; kluis_backup.h */
    uint64_t restore_left_out; /* objects omitted by a restore because their backups were revoked */
    /* The progress of an unfinished restore: objects received, time of the last part, and deadline.
     * All are 0 if there is none, and in lists. */
    uint64_t restore_objects, restore_updated_ms, restore_expires_ms;
    const struct kluis_firewall *firewall; /* NULL = the vault never had one */
    /* Names the CAs that may lack revocations made since their backup, as text for a message. Only
     * kluis_vault_restore() sets this; "" = none. */
    const char *cas_lacking_revocations;
    /* The estimated size, including deleted objects and events; 0 = unknown. Only
     * kluis_vault_get() and kluis_vault_get_deleted() set it. */
    uint64_t size_bytes;
};

/* Wipes and frees a vault result. Accepts NULL. */
KLUIS_API void kluis_vault_free(struct kluis_vault *vault);

/* One page of vaults. A page may be short or empty and still have a successor. */
struct kluis_vault_list {
    struct kluis_vault **items;
    size_t n;
    char *next; /* the next page's token; NULL after the last page */
};

/* Frees a list of vaults, and wipes and frees its items. Accepts NULL. */
KLUIS_API void kluis_vault_list_free(struct kluis_vault_list *list);

struct kluis_vault_options {
    const char *subscription;   /* NULL = the cluster's default */
    const char *resource_group; /* NULL = "default" */
    const char *location;       /* NULL = the first region */
    uint32_t retention_days;    /* 7 to 90; 0 = 90; cannot be changed later */
    bool purge_protection;      /* cannot be turned off later */
    const struct kluis_tag *tags;
    size_t tags_n;
};

/* Creates a vault. options may be NULL. Returns KLUIS_ALREADY_EXISTS if the name is in use, and
 * KLUIS_VAULT_DELETED if a deleted vault still holds it. Blocks for up to timeout_ms. Free *out
 * with kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_create(struct kluis_client *client, const char *name,
                                               const struct kluis_vault_options *options,
                                               uint32_t timeout_ms, struct kluis_vault **out);

/* Reads a vault's settings and state. Returns KLUIS_VAULT_NOT_FOUND if it does not exist. Blocks
 * for up to timeout_ms. Free *out with kluis_vault_free(). */
KLUIS_API enum kluis_status kluis_vault_get(struct kluis_client *client, const char *name,
                                            uint32_t timeout_ms, struct kluis_vault **out);

/* Lists one page of vaults. See kluis.h for paging. Blocks for up to timeout_ms. Free *out with
 * kluis_vault_list_free(). */
KLUIS_API enum kluis_status kluis_vault_list(struct kluis_client *client, uint32_t page_size,
                                             const char *token, uint32_t timeout_ms,
                                             struct kluis_vault_list **out);

struct kluis_vault_update {
    bool set_tags;
    const struct kluis_tag *tags;
    size_t tags_n;
    bool enable_purge_protection;
    uint32_t retention_days; /* 0 or the current value; any other gives KLUIS_FIXED */
};

/* Changes a vault's tags or enables its purge protection. Returns KLUIS_FIXED for an attempt to
 * change the retention period. Blocks for up to timeout_ms. Free *out with kluis_vault_free();
 * out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_update(struct kluis_client *client, const char *name,
                                               const struct kluis_vault_update *update,
                                               uint32_t timeout_ms, struct kluis_vault **out);

/* Soft-deletes a vault with its contents. It can be recovered until it is purged. Blocks for up
 * to timeout_ms. Free *out with kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_delete(struct kluis_client *client, const char *name,
                                               uint32_t timeout_ms, struct kluis_vault **out);

/* Reads the settings and purge date of a deleted vault. Blocks for up to timeout_ms. Free *out
 * with kluis_vault_free(). */
KLUIS_API enum kluis_status kluis_vault_get_deleted(struct kluis_client *client, const char *name,
                                                    uint32_t timeout_ms, struct kluis_vault **out);

/* Lists one page of deleted vaults. See kluis.h for paging. Blocks for up to timeout_ms. Free
 * *out with kluis_vault_list_free(). */
KLUIS_API enum kluis_status kluis_vault_list_deleted(struct kluis_client *client,
                                                     uint32_t page_size, const char *token,
                                                     uint32_t timeout_ms,
                                                     struct kluis_vault_list **out);

/* A group of vaults that a list leaves out. */
struct kluis_vault_gap {
    uint32_t group;
    char *location;      /* the group's home region */
    char *next;          /* the token with which the list continues; NULL if nothing follows */
    char *next_location; /* the home region of the group that follows; NULL if nothing follows */
};

/* Continues a list of vaults, or of deleted vaults, after a group that is unavailable. `token` is
 * that of the page that has failed. The caller must report that its list is incomplete. Blocks for
 * up to timeout_ms. Free *out with kluis_vault_gap_free(). */
KLUIS_API enum kluis_status kluis_vault_list_skip(struct kluis_client *client, bool deleted,
                                                  const char *token, uint32_t timeout_ms,
                                                  struct kluis_vault_gap **out);

/* Frees the result of kluis_vault_list_skip(). Accepts NULL. */
KLUIS_API void kluis_vault_gap_free(struct kluis_vault_gap *gap);

/* Recovers a deleted vault with its contents. Blocks for up to timeout_ms. Free *out with
 * kluis_vault_free(); out may be NULL. */
KLUIS_API enum kluis_status kluis_vault_recover(struct kluis_client *client, const char *name,
                                                uint32_t timeout_ms, struct kluis_vault **out);

/* Permanently destroys a deleted vault and its contents. Returns KLUIS_PURGE_PROTECTED if the
 * vault has purge protection. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_vault_purge(struct kluis_client *client, const char *name,
                                              uint32_t timeout_ms);

#ifdef __cplusplus
}
#endif

#endif
