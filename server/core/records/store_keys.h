/*
 * The layout of the keys in a group's key-value store, and the functions that build them.
 *
 * A key starts with a letter, which names its family. Fixed-width or terminated parts follow, so
 * one prefix scan finds related records. Sizes in parentheses are in bytes, and integers are
 * big-endian. "NAME 0" is a name in lower case followed by a zero byte, which no name may contain.
 * The record types are defined in proto/record.proto.
 *
 *   key                                        value
 *
 *   In every group:
 *   a                                          AppliedRecord
 *   i                                          GroupRecord
 *   C                                          ClockRecord (server/core/calendar.h)
 *   q request_id(16)                           RequestRecord
 *   e expires_ms(8) index(8)                   the request ids of one log entry, 16 bytes each
 *
 *   In the metadata group:
 *   d NAME 0                                   ClaimRecord
 *   c vault_id(16)                             the vault name of a pending claim
 *   k                                          KeyringRecord
 *   n node_id(8)                               NodeRecord
 *   T                                          TopologyRecord (server/core/topology.h)
 *   m                                          index(8) of the last access control change
 *   M                                          MovesRecord
 *   y zeros(16) item_kind(1) NAME 0            ItemRecord: principals, roles and the like
 *
 *   In the home groups, which store vaults:
 *   v NAME 0                                   VaultRecord
 *   k vault_id(16)                             RekeyRecord
 *   x vault_id(16)                             OutboxRecord
 *   s vault_id(16) kind(1) NAME 0              ObjectRecord (live or deleted)
 *   t vault_id(16) kind(1) NAME 0              empty: the index of deleted objects
 *   u NAME 0                                   empty: the index of deleted vaults
 *   o object_id(16) version_id(16)             index(8) n(4): the position of the VersionRecord
 *   w index(8) n(4)                            VersionRecord: the n-th that this log entry wrote
 *   z object_id(16) version_id(16)             DeletedVersionRecord, which replaces the 'o' record
 *   p due_ms(8) vault_id(16) kind(1) NAME 0    PurgeRecord of an object, or of the vault if kind=0
 *   f due_ms(8) object_id(16) version_id(16)   PurgeRecord of a version
 *   g not_before_ms(8) vault_id(16) object_id(16)
 *                                              GarbageRecord; a zero object_id = the whole vault
 *   r object_id(16)                            a staged object restore: not_before_ms(8) of its
 *                                              GarbageRecord, vault_id(16), versions staged(8)
 *   l due_ms(8) vault_id(16) kind(1) NAME 0    DueRecord of a lifetime action, or of a backup of
 *                                              the vault NAME if kind=0
 *   b vault_id(16)                             StagedVaultRecord of a restore into that vault
 *   y vault_id(16) item_kind(1) NAME 0         ItemRecord
 *   h 0 index(8) n(4)                          lists the event records of a log entry (events.c)
 *   h 1 vault_id(16) index(8) n(4)             time_ms(8) EventsRecord: events of the vault, ending
 *                                              with the log entry's n-th event
 *   h 2 vault_id(16)                           index(8) n(4) of the vault's last removed event
 *   h 3 to h 7                                 the feed and the record of a vault that has moved
 *                                              (feed.c, server/core/move/departed.c)
 *   m 0 claim_id(16) version_id(16)            used_ms(8): last recorded use of an HSM key version
 *   m 1 used_ms(8) claim_id(16) version_id(16) empty: the index of those uses by time (usage.h)
 *   j due_ms(8) vault_id(16) kind(1) NAME 0    DueRecord of a near-expiry or expired event
 *   A                                          MoveTable: the unfinished moves (proto/move.proto)
 *   V NAME 0                                   MoveState of the vault's last finished move
 *   S NAME 0                                   VaultRecord of a vault that is leaving or arriving
 *   J vault_id(16) n(8)                        the logical key of a moving vault's n-th change
 *   L vault_id(16)                             delay_ms(8) of the purges of a vault that moved here
 *   W vault_id(16) NAME 0                      empty: the index of webhooks (webhooks.h)
 *
 * Version records make up nearly all of a store. Their keys increase with the log index, so the
 * store can keep them in tables that never overlap, and writes each record to a table only once
 * (server/store/leveldb/separate.c).
 */
#ifndef KL_CORE_RECORDS_STORE_KEYS_H
#define KL_CORE_RECORDS_STORE_KEYS_H

#include "common/buf.h"
#include "common/limits.h"
#include "server/core/records/item_kind.h"

#define KL_KEY_MAX          256
#define KL_KIND_VAULT       0u
#define KL_KIND_SECRET      1u
#define KL_KIND_KEY         2u
#define KL_KIND_CERTIFICATE 3u

/* Returns the all-zero vault_id under which the metadata group stores its items. */
struct kl_bytes kl_metadata_id(void);

/* Returns true if the record at this key may hold encrypted values or wrapped keys, which must be
 * erased from the disk after deletion. This is a pure function that any thread may call. */
bool kl_key_is_secret(struct kl_bytes key);

/* A store key, passed by value. It is large enough for every key layout in this file. */
struct kl_key {
    uint8_t bytes[KL_KEY_MAX];
    size_t len;
};

static inline struct kl_bytes kl_key_bytes(const struct kl_key *k)
{
    return (struct kl_bytes){k->bytes, k->len};
}

/* The parts of a key often come from stored records, which may be damaged. For an id of the wrong
 * length, or a kind or name beyond its limit, the functions below return a key of this family. It
 * has no records and sorts last. Transactions and kl_query_load() report it as KL_CORRUPT. */
#define KL_KEY_MALFORMED '~'

static inline bool kl_key_is_malformed(const struct kl_key *k)
{
    return k->len != 0 && k->bytes[0] == KL_KEY_MALFORMED;
}

struct kl_key kl_key_applied(void);
struct kl_key kl_key_group(void);
struct kl_key kl_key_clock(void);
struct kl_key kl_key_request(struct kl_bytes request_id);
struct kl_key kl_key_expiry(uint64_t expires_ms, uint64_t index);
struct kl_key kl_key_claim(const char *name);
struct kl_key kl_key_pending(struct kl_bytes vault_id);
struct kl_key kl_key_keyring(void);
struct kl_key kl_key_rekey(struct kl_bytes vault_id);
struct kl_key kl_key_node(uint64_t node_id);
struct kl_key kl_key_authority(void);
struct kl_key kl_key_vault(const char *name);
struct kl_key kl_key_vault_deleted(const char *name);
struct kl_key kl_key_outbox(struct kl_bytes vault_id);
struct kl_key kl_key_object(struct kl_bytes vault_id, uint32_t kind, const char *name);
struct kl_key kl_key_object_deleted(struct kl_bytes vault_id, uint32_t kind, const char *name);
struct kl_key kl_key_version(struct kl_bytes object_id, struct kl_bytes version_id);
struct kl_key kl_key_record(uint64_t index, uint32_t n);
struct kl_key kl_key_version_deleted(struct kl_bytes object_id, struct kl_bytes version_id);
/* Returns a version record's position, which is its key without the first letter, as stored in an
 * 'o' record. The bytes are borrowed from `record`. */
struct kl_bytes kl_key_position(const struct kl_key *record);
/* Converts a position back into the key of its version record. Returns false if it is malformed. */
KL_MUST_USE bool kl_key_at(struct kl_bytes position, struct kl_key *record);
struct kl_key kl_key_purge(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind,
                           const char *name);
struct kl_key kl_key_version_purge(uint64_t due_ms, struct kl_bytes object_id,
                                   struct kl_bytes version_id);
struct kl_key kl_key_garbage(uint64_t not_before_ms, struct kl_bytes vault_id,
                             struct kl_bytes object_id);
struct kl_key kl_key_staged(struct kl_bytes object_id);
struct kl_key kl_key_staged_vault(struct kl_bytes vault_id);
struct kl_key kl_key_due(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind,
                         const char *name);
struct kl_key kl_key_expiring(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind,
                              const char *name);
struct kl_key kl_key_use(struct kl_bytes claim_id, struct kl_bytes version_id);
struct kl_key kl_key_use_at(uint64_t used_ms, struct kl_bytes claim_id, struct kl_bytes version_id);
/* These two return prefixes of HSM usage records: all of one vault, and those at a given time. */
struct kl_key kl_key_uses_of(struct kl_bytes claim_id);
struct kl_key kl_key_uses_since(uint64_t used_ms);
struct kl_key kl_key_events_left(uint64_t index, uint32_t n);
struct kl_key kl_key_events(struct kl_bytes vault_id, uint64_t index, uint32_t n);
/* Returns the prefix of all stored events of a vault. */
struct kl_key kl_key_events_of(struct kl_bytes vault_id);
struct kl_key kl_key_events_gone(struct kl_bytes vault_id);
struct kl_key kl_key_item(struct kl_bytes vault_id, uint32_t kind, const char *name);
struct kl_key kl_key_moves(void);
struct kl_key kl_key_move(const char *name);
struct kl_key kl_key_vault_hidden(const char *name);
struct kl_key kl_key_journal(struct kl_bytes vault_id, uint64_t n);
struct kl_key kl_key_purge_delay(struct kl_bytes vault_id);

/* Returns the smallest key that is greater than every key with this prefix, to end a range scan. */
struct kl_key kl_key_prefix_end(const struct kl_key *prefix);
/* Returns the one-letter prefix of a key family, as in kl_key_family('p'). */
struct kl_key kl_key_family(char letter);
/* These four return the prefixes of a vault's objects of one kind, and of an object's versions.
 * kl_key_objects_of() covers both live and deleted objects. */
struct kl_key kl_key_objects_of(struct kl_bytes vault_id, uint32_t kind);
struct kl_key kl_key_objects_deleted_of(struct kl_bytes vault_id, uint32_t kind);
struct kl_key kl_key_versions_of(struct kl_bytes object_id);
struct kl_key kl_key_versions_deleted_of(struct kl_bytes object_id);
/* These two return the prefixes of a vault's items: those of one kind, and all of them. */
struct kl_key kl_key_items_of(struct kl_bytes vault_id, uint32_t kind);
struct kl_key kl_key_items(struct kl_bytes vault_id);
/* Returns the prefix of all objects of a vault, of every kind. */
struct kl_key kl_key_content_of(struct kl_bytes vault_id);

#endif
