/*
 * Feature levels, which limit what a Raft log may contain, so that all nodes apply it identically.
 *
 * A release supports every level up to its own. Each group's log also has a level. It starts at 1,
 * is raised by a LevelRaise command once every node supports the new level, and never decreases.
 *
 * A node serves only from KL_LEVEL_FLOOR on, and a cluster below it raises itself to it
 * (server/node/membership/level.h). Handlers and background tasks may assume that level. The state
 * machine and the offline commands may not, because they replay old logs and open old backups.
 *
 *   level  adds
 *       1  everything that is not listed below
 *       2  commands LevelRaise, NodeLevel; fields GroupRecord.level, NodeRecord.level
 *       3  fields ObjectRecord.name and VersionRecord.previous, which ObjectSet and RestoreCommit
 *          fill in; more and longer tags (records/tags.h)
 *       4  nothing in the log; stores keep versions in separate tables
 *          (server/store/leveldb/separate.c)
 *       5  keys and certificates: their fields in VersionMeta and ObjectRecord, policies, items of
 *          a vault; backup blobs of format 2
 *       6  access control: command ItemsChange; role_based and purge_approvals of vaults; field
 *          deleted_ms of purges
 *       7  backups of whole vaults: commands StatePin, VaultStage, VaultSwap; field claim_id of
 *          vaults
 *       8  the event feed (records/events.h) and command ExpiryDue; individually deleted versions:
 *          commands VersionsDelete, VersionRecover, VersionPurge; scheduled backups: command
 *          BackupFailed, field backup of vaults
 *       9  revoked backups: revocation items in the metadata group; field left_out of VaultStage
 *      10  changes of seal and key rotation: commands KeyringChange, Rewrap, VaultRekey; HSM keys:
 *          field hsm of KeyPart, command KeyUsed; backup blobs of format 3
 *      11  corrections to existing commands, each described where the code checks for this level;
 *          command RestoreFence, field fence of VaultSwap and RestoreCommit; commands of up to
 *          640 KiB
 *      12  the state machine rechecks authorization state (apply/guard.h): field guard of
 *          Command, field needs_roles of VaultStage; fields value_keys and earlier_seal_ids of the
 *          keyring; seeds of client secrets; roles with assignable scopes and exact actions;
 *          stored Resource Manager properties (server/handlers/vaults/written.h); authors of
 *          vaults; the order and the storage permissions of access policies; backup blobs of
 *          format 4
 *      13  the firewall of vaults; groups of principals; trusted issuers with a URL; single sign-on
 *      14  the stored topology (proto/topology.proto); moves of vaults between groups: commands
 *          TopologyPut, MoveUpdate, MoveStep
 *      15  conditional writes of secrets; webhooks; certificate authorities and revocation
 *      16  regions that are declared lost; fenced copies of vaults; tokens of emergency logins,
 *          whose claim "cred" every node must check
 *      17  events for revocations; a check that a reused key is not compromised; the failures of
 *          lifetime actions; near-expiry events wait for half of a version's lifetime; the
 *          subjects and duplicates that links record (server/identity/accounts.h); revocation
 *          lists that share their entries; field signer_crls of ObjectSet
 *      18  calendar time, allowances and the day of grace: command ClockUpdate (calendar.h); command
 *          Cleanup; the cluster's identity and the keys of backups (backups.h); the cluster of a
 *          backup revocation; revocations that a restored CA inherits; settings in cluster backups;
 *          events for disabling and enabling a version;
 *          the removed credentials and token revocations of principals
 *      19  password hashes with PBKDF2 (server/auth/credentials.c)
 *      20  the ETags of vaults and field if_match; conditions of ObjectUpdate and ObjectPolicy;
 *          field policies of VaultUpdate, and commands of up to 896 KiB;
 *          vaults that a restore creates, and the narrowed access of VaultSwap; signing requests in
 *          VaultStage; removed signing requests stay recoverable (apply/pending.h); fields
 *          key_fingerprint of ObjectSet, same_key_events of ItemsChange and audit of Command;
 *          fields controls_addresses and generation of trusted issuers; field if_updated_ms of
 *          ObjectSet; backups that carry their key; archives under a value key; archiver items;
 *          ObjectActed postpones an action by at most a day; gaps among the versions of root keys;
 *          fields chain_end_s, by which a certificate's events and notifications follow its chain
 *
 * A level 1 release refuses an unknown command and continues, so its log must never contain one.
 * From level 2 on, an unknown command stops the node. The entry that raises a log to level 2 also
 * stops a level 1 release (entry.h).
 *
 * Rules for changing server/core:
 *
 *   - At a released level, a command must keep producing the same bytes in the store and in its
 *     result. This includes checks, limits and stored fields. Replicas of two releases run side by
 *     side during an upgrade, and a later release replays the log.
 *   - Any other behaviour needs a new level, with a line in the table above. A new command or
 *     field also needs a line in level.c. It is then proposed and applied only once the log has
 *     that level. Until then, clients get an error that names the nodes to upgrade
 *     (kl_call_may_propose() in server/handlers/parts.h). To change what an existing command does,
 *     make the change depend on kl_log_level().
 *   - Add a field instead of a new enum value. A new value is as incompatible as a new command,
 *     but only the node that reads it can detect that.
 *   - A level may gain features until it is released. After that, start a new level.
 *   - VersionMeta is also stored in backup blobs, so a new field in it needs a new blob format.
 */
#ifndef KL_LEVEL_H
#define KL_LEVEL_H

#include "common/view.h"

#include "command.pb-c.h"

enum kl_level {
    KL_LEVEL_1 = 1, /* also the level of nodes and records that state none */
    KL_LEVEL_2 = 2,
    KL_LEVEL_3 = 3,
    KL_LEVEL_4 = 4,
    KL_LEVEL_5 = 5,
    KL_LEVEL_6 = 6,
    KL_LEVEL_7 = 7,
    KL_LEVEL_8 = 8,
    KL_LEVEL_9 = 9,
    KL_LEVEL_10 = 10,
    KL_LEVEL_11 = 11,
    KL_LEVEL_12 = 12,
    KL_LEVEL_13 = 13,
    KL_LEVEL_14 = 14,
    KL_LEVEL_15 = 15,
    KL_LEVEL_16 = 16,
    KL_LEVEL_17 = 17,
    KL_LEVEL_18 = 18,
    KL_LEVEL_19 = 19,
    KL_LEVEL_20 = 20,
    KL_LEVEL_FLOOR = KL_LEVEL_19,  /* the lowest level at which this release serves calls */
    KL_LEVEL_NEWEST = KL_LEVEL_20, /* the newest level that this release supports */
};
#define KL_LEVEL_UNKNOWN UINT32_MAX

/* The format of the message for KL_UNIMPLEMENTED from kl_core_apply(), which means that the log
 * holds an entry of a newer release. Its arguments are the entry's index (unsigned long long) and
 * KL_LEVEL_NEWEST. */
#define KL_LEVEL_STOP                                                                              \
    "log entry %llu was written for a newer release of kluisd; this node supports feature level "  \
    "%d. "                                                                                         \
    "Nothing is lost: install the release that the other nodes run, and start it"

/* Returns the effective feature level for a stored or reported level, in which 0 means level 1. */
static inline uint32_t kl_level_said(uint32_t level)
{
    return level == 0 ? KL_LEVEL_1 : level;
}

/* Returns the lowest feature level at which the command may be proposed. Returns KL_LEVEL_UNKNOWN
 * if the command, or any field or enum value in it, comes from a newer release. */
uint32_t kl_level_of(const Kluis__Log__Command *command);
/* Returns the higher of `level` and kl_level_of(). This is much cheaper at the newest level. */
uint32_t kl_level_with(const Kluis__Log__Command *command, uint32_t level);

/* Reads the group's feature level. Returns KL_OK, KL_NOT_FOUND before GroupInit, or a fault. */
KL_MUST_USE enum kl_status kl_core_level(const struct kl_view *view, uint32_t *level);

#endif
