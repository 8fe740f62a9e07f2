/*
 * Keeps an estimate of the size of each vault in a replica, in memory. Followers keep it too, so a
 * new leader has it at once.
 *
 * A vault is measured (server/core/query/size.h) after the store has been opened. From then on, each
 * new version adds the length of its command. The vault is measured again only after a purge, a
 * restore or a move, or when other commands or the expiry of events may have changed its size by an
 * eighth. An idle replica therefore reads nothing, and neither does one that only receives new
 * versions.
 *
 * The functions are thread-safe, and only kl_vault_sizes_step() waits for the disk.
 */
#ifndef KL_RAFT_GROUP_VAULT_SIZES_H
#define KL_RAFT_GROUP_VAULT_SIZES_H

#include "server/core/core.h"

enum { KL_VERSIONS_WARNING = KL_VERSIONS_MAX / 5 * 4 };

struct kl_vault_sizes;

struct kl_sizes_summary {
    bool complete;  /* Every vault has been measured since the store was opened. */
    size_t live;    /* The number of vaults that are not deleted. */
    uint64_t bytes; /* The size and the name of the largest of those. */
    char largest[KL_VAULT_NAME_MAX + 1];
    uint64_t deleted_bytes; /* The size of all deleted vaults. */
    /* The object with the most versions, as VAULT/NAME, if it has KL_VERSIONS_WARNING or more. */
    uint64_t versions;
    char object[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
};

/* Returns NULL if out of memory. kl_vault_sizes_free() accepts NULL. */
struct kl_vault_sizes *kl_vault_sizes_new(void);
void kl_vault_sizes_free(struct kl_vault_sizes *s);
/* Schedules a measurement of all vaults, after the store has been replaced. */
void kl_vault_sizes_invalidate(struct kl_vault_sizes *s);
/* Makes kl_core_apply() report the commands of the log entry `index` through `results`. An entry
 * that is tried again on a full disk counts once. Only the applying thread calls it. */
void kl_vault_sizes_follow(struct kl_vault_sizes *s, uint64_t index, struct kl_results *results);
/* Notes the time of that entry after it has been applied, because it may have removed events. */
void kl_vault_sizes_applied(struct kl_vault_sizes *s, uint64_t time_ms);
/* Takes one short step of the pending measurements, in a view that includes the log entry
 * `applied`. Only one thread may call it. Returns KL_OK or a fault. */
KL_MUST_USE enum kl_status kl_vault_sizes_step(struct kl_vault_sizes *s, const struct kl_view *view,
                                               uint64_t applied);

/* Stores a vault's size. Returns false if the vault has not been measured yet, in which case *bytes
 * is a lower bound. */
bool kl_vault_sizes_get(struct kl_vault_sizes *s, const char *vault, uint64_t *bytes);
/* Returns the part of that size that the vault's events take. */
uint64_t kl_vault_sizes_events(struct kl_vault_sizes *s, const char *vault);
struct kl_sizes_summary kl_vault_sizes_summary(struct kl_vault_sizes *s);
/* Returns true if kl_vault_sizes_step() has something to do. */
bool kl_vault_sizes_has_work(struct kl_vault_sizes *s);

#endif
