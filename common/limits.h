/*
 * The limits, sizes and timeouts that kluis shares between modules. A limit that concerns only one
 * module is defined in that module. A name ends with its unit, or with _MAX or _MIN; sizes are in
 * bytes. Values marked [A] are Azure Key Vault's documented limits.
 */
#ifndef KL_LIMITS_H
#define KL_LIMITS_H

/* ---- Names and values, as users see them ---- */

/* Minimum length of a vault name [A]. */
#define KL_VAULT_NAME_MIN 3
/* Maximum length of a vault name [A]. */
#define KL_VAULT_NAME_MAX 24
/* Maximum length of the name of a secret, key or certificate [A]. */
#define KL_OBJECT_NAME_MAX 127
/* Maximum length of a resource group name [A]. */
#define KL_RESOURCE_GROUP_MAX 90
/* Maximum length of a region, geography, cluster or node name. */
#define KL_LOCATION_MAX 64
/* Maximum size of a secret's value in bytes (25 KiB) [A]. */
#define KL_SECRET_VALUE_MAX 25600
/* Maximum length of a secret's content type [A]. */
#define KL_CONTENT_TYPE_MAX 255
/* Maximum number of tags on one version of an object [A]. */
#define KL_TAGS_MAX 15
/* Maximum number of tags on a vault [A]. */
#define KL_VAULT_TAGS_MAX 50
/* Maximum number of characters in a tag name [A]. */
#define KL_TAG_KEY_MAX 512
/* Maximum number of characters in the value of a vault's tag [A]. */
#define KL_TAG_VALUE_MAX 256
/* Maximum number of characters in the value of an object's tag [A]. */
#define KL_SECRET_TAG_VALUE_MAX 512
/* Shortest soft-delete retention period [A]. */
#define KL_RETENTION_DAYS_MIN 7
/* Longest soft-delete retention period [A]. */
#define KL_RETENTION_DAYS_MAX 90
/* Default soft-delete retention period [A]. */
#define KL_RETENTION_DAYS_DEFAULT 90
/* Default number of items in one page of a list [A]. */
#define KL_PAGE_DEFAULT 25
/* Maximum number of items in one page of a list. */
#define KL_PAGE_MAX 100
/* Maximum size of a list's continuation token. */
#define KL_PAGE_TOKEN_MAX 512
/* Milliseconds in a day. */
#define KL_DAY_MS 86400000ULL
/* Maximum size of a key or certificate file to import, in bytes. */
#define KL_KEY_FILE_MAX 65536
/* Maximum size of a DER-encoded private key. A 4096-bit RSA key takes about 2,400 bytes. */
#define KL_KEY_DER_MAX 8192
/* Maximum plaintext bytes that one key operation encrypts. */
#define KL_KEY_DATA_MAX 25600
/* Maximum ciphertext bytes that one key operation decrypts: KL_KEY_DATA_MAX plus padding. */
#define KL_KEY_SEALED_MAX 25616
/* Maximum number of random bytes that one request returns [A]. */
#define KL_RANDOM_BYTES_MAX 128
/* Maximum number of other principals whose approval a purge can require. */
#define KL_PURGE_APPROVALS_MAX 10
/* Maximum number of IP rules in a vault's firewall [A]. */
#define KL_IP_RULES_MAX 1000
/* Maximum length of one IP rule: the longest IPv6 address and "/128". */
#define KL_IP_RULE_MAX 49
/* Maximum number of access policies of a vault [A]. */
#define KL_ACCESS_POLICIES_MAX 1024
/* Maximum number of certificates in a chain, including the leaf. */
#define KL_CHAIN_MAX 16
/* Maximum number of entries in the revocation lists of a certificate authority, which must fit into
 * one record. */
#define KL_CRL_ENTRIES_MAX 3000
/* A certificate authority remembers the newest this many keys that were revoked as compromised. */
#define KL_CRL_COMPROMISED_MAX 4096
/* Maximum length of the stored reason why a lifetime action failed, in bytes. */
#define KL_ACTION_FAILURE_MAX 200
/* Maximum number of unexpired keys of a certificate authority that have a revocation list. */
#define KL_CRL_KEYS_MAX 32
/* Maximum length of the configuration key crl_url. */
#define KL_CRL_BASE_MAX 255

/* ---- Identifiers ---- */

/* Bytes in the id of a vault, object, version, request, cluster or data directory. */
#define KL_ID_LEN 16
/* Length of an id in hex digits. */
#define KL_ID_HEX_LEN 32
/* Highest node id. */
#define KL_NODE_ID_MAX 65535
/* Maximum number of Raft groups in a cluster. */
#define KL_GROUPS_MAX 256
/* Maximum number of nodes in a cluster. */
#define KL_NODES_MAX 32
/* Maximum number of regions, including those that hold only witnesses. */
#define KL_REGIONS_MAX 16
/* Maximum number of vault groups (shards) per region. */
#define KL_SHARDS_MAX 15
/* Maximum size of a bearer token in bytes. */
#define KL_TOKEN_MAX 4096
/* Maximum size of a trusted issuer's token in bytes. Such a token may list hundreds of groups. */
#define KL_FOREIGN_TOKEN_MAX 16384
/* Maximum length of the domain under which HTTPS is served. */
#define KL_DOMAIN_MAX 200
/* Maximum length of the list of aliases for one of the HTTPS hosts. */
#define KL_ALIASES_MAX 200
/* Buffer size for a token audience such as "https://management.DOMAIN", with its NUL. */
#define KL_AUDIENCE_MAX 232

/* ---- Calls ---- */

/* Deadline of a call that does not specify one. */
#define KL_DEADLINE_DEFAULT_MS 30000
/* Longest deadline that a call can have. */
#define KL_DEADLINE_MAX_MS 60000
/* Margin in Call.expires_ms, beyond the deadline, for differences between clocks. */
#define KL_CLOCK_SKEW_MS 10000
/* Maximum number of metadata entries in a call. */
#define KL_METADATA_MAX 16
/* Maximum length of an RPC method name. */
#define KL_METHOD_MAX 128
/* Maximum number of calls in progress on one connection. */
#define KL_CALLS_PER_CONN_MAX 4096
/* Maximum number of calls in progress on one node. */
#define KL_CALLS_MAX 65536
/* Maximum number of counters in a Cluster.Status reply. */
#define KL_COUNTERS_MAX 64
/* How many times a call is planned again because its object changed concurrently. */
#define KL_REPLANS_MAX 8
/* Number of slots in the timer wheel of call deadlines. */
#define KL_WHEEL_SLOTS 1024
/* Time that one slot of the deadline timer wheel covers. */
#define KL_WHEEL_SLOT_US 8000
/* Interval at which call deadlines are checked. */
#define KL_SWEEP_MS 10
/* While client calls arrive, background maintenance pauses after each step for this multiple of
 * the step's duration. */
#define KL_REST_TIMES 9
/* Longest pause between maintenance steps, so that other maintenance tasks are not starved. */
#define KL_REST_MAX_MS 1000
/* Window over which client calls are counted to decide whether to throttle maintenance. */
#define KL_REST_WINDOW_MS 100
/* Maximum number of expired calls that are answered per acquisition of the lock. */
#define KL_SWEEP_BATCH_MAX 64
/* Maximum number of workers that serve calls at the same time. */
#define KL_RUNNERS_MAX 64
/* Number of calls that may wait per busy worker before another worker is woken. */
#define KL_RUNNER_SHARE 4
/* Calls that take less than this on average are assumed not to wait for the disk. */
#define KL_QUICK_CALL_US 100
/* Maximum number of connections whose replies one worker holds back to batch them. */
#define KL_HOLDS_MAX 32
/* Longest time for which a worker holds back replies to batch them. */
#define KL_HOLD_US 300
/* Maximum number of long-running calls of one kind that wait behind the running one. */
#define KL_SLOT_WAITING_MAX 16
/* Maximum number of records that are scanned to fill one page of a list. */
#define KL_LIST_SCAN_MAX 2000
/* Maximum length of the text that a list of objects is searched for, in bytes. */
#define KL_SEARCH_TEXT_MAX 1024
/* One page of such a search ends after this many objects, or this many bytes of their records. */
#define KL_SEARCH_SCAN_MAX  5000
#define KL_SEARCH_BYTES_MAX (16u << 20)
/* Entries in the cache that maps vault names to their home groups. */
#define KL_VAULT_CACHE_SLOTS 1024
/* Maximum size of a packed Reply without a payload, in bytes. */
#define KL_REPLY_ERROR_MAX 1280
/* Largest reply buffer that a worker keeps for reuse, in bytes. */
#define KL_SCRATCH_KEEP_MAX (1u << 20)
/* Bytes allowed for unpacking a message in addition to twice its size. */
#define KL_UNPACK_EXTRA (32u << 10)
/* Retry delay that an EXHAUSTED reply suggests. */
#define KL_RETRY_AFTER_MS 100
/* Retry delay that an UNAVAILABLE reply suggests. */
#define KL_RETRY_SOON_MS 50
/* Maximum number of incomplete messages on one client connection. */
#define KL_PARTIAL_PER_CONN 4
/* Maximum total bytes of the packed calls in progress on one node. */
#define KL_CALL_BYTES_MAX (512u << 20)
/* Maximum number of calls that are passed to the dispatcher at once. */
#define KL_BURST_MAX 64

/* ---- Frames and connections ---- */

/* Maximum bytes in the body of one frame. Longer messages are split. */
#define KL_FRAME_BODY_MAX (1u << 20)
/* Maximum size of a message that is reassembled from frames. */
#define KL_MESSAGE_MAX (72u << 20)
/* Maximum size of a client request that carries no backup. Most methods have a lower limit
 * (proto/methods.def). */
#define KL_CLIENT_REQUEST_MAX (1u << 20)
/* Maximum size of an object's backup blob. */
#define KL_BLOB_MAX (64u << 20)
/* Maximum bytes of output queued for one connection. */
#define KL_CONN_OUT_MAX (80u << 20)
/* Reading from a client pauses while more output than this is queued for it. */
#define KL_CONN_OUT_SOFT (4u << 20)
/* Maximum number of connections of one listener. A third of the file descriptor limit applies if
 * that is less. */
#define KL_CONNS_MAX 4096
/* Time allowed to establish a TCP connection. */
#define KL_CONNECT_TIMEOUT_MS 3000
/* Time allowed for a connection's handshake. */
#define KL_HANDSHAKE_TIMEOUT_MS 5000
/* A client connection is closed after being idle for this long. */
#define KL_IDLE_TIMEOUT_MS 600000
/* A connection is closed if the peer accepts no queued output for this long. */
#define KL_WRITE_STALL_TIMEOUT_MS 20000
/* Time allowed for the rest of a frame to arrive after its first bytes. */
#define KL_FRAME_TIMEOUT_MS 60000
/* Maximum total memory of all connections of a process. */
#define KL_NET_BYTES_MAX (1ull << 30)
/* Maximum number of intermediate CAs between a TLS certificate and its root CA. */
#define KL_TLS_INTERMEDIATES_MAX 4
/* TLS keys are updated after this many records. RFC 8446, section 5.5 allows about 24 million. */
#define KL_TLS_KEY_RECORDS (1u << 22)
/* TLS keys are updated after this many bytes. */
#define KL_TLS_KEY_BYTES (1ull << 36)

/* ---- Unauthenticated connections, which have presented no valid token or node certificate ---- */

/* Maximum number of unauthenticated connections. The rest of KL_CONNS_MAX is reserved for
 * authenticated ones. */
#define KL_UNAUTHENTICATED_MAX 3072
/* Maximum number of unauthenticated connections from one IPv4 address or IPv6 /64 network. */
#define KL_UNAUTHENTICATED_PER_HOST 1024
/* An unauthenticated connection older than this may be evicted to admit a new one. */
#define KL_UNAUTHENTICATED_GRACE_MS 2000
/* Time that a new connection has to present a valid token. */
#define KL_UNAUTHENTICATED_MS 120000
/* Reading from an unauthenticated client pauses while more output than this is queued for it. */
#define KL_UNAUTHENTICATED_OUT_SOFT (64u << 10)
/* The part of KL_NET_BYTES_MAX that unauthenticated connections may use. */
#define KL_UNAUTHENTICATED_BYTES_MAX (512u << 20)

/* ---- Connections between nodes ---- */

/* Shortest delay before a failed connection is dialled again. */
#define KL_REDIAL_MIN_MS 50
/* Longest delay before a failed connection is dialled again. */
#define KL_REDIAL_MAX_MS 1000
/* Maximum bytes queued for another node. Further Raft messages are dropped. */
#define KL_PEER_QUEUE_MAX (8u << 20)
/* Interval between pings on a connection between nodes. */
#define KL_PEER_PING_MS 1000
/* A connection between nodes is closed after this long without input. */
#define KL_PEER_SILENCE_MS 5000
/* Time that a connected node has to answer a probe when another process claims its node id. */
#define KL_PEER_PROBE_MS 2000
/* Maximum size of a peer handshake message or its rejection, in bytes. */
#define KL_PEER_HELLO_MAX 4096
/* Maximum number of incomplete multi-frame messages from one node. */
#define KL_PEER_STREAMS_MAX 16

/* ---- Log entries and the state machine ---- */

/* Maximum size of one packed state machine command. */
#define KL_COMMAND_MAX (896u << 10)
/* Maximum size of one packed command below feature level 20. */
#define KL_COMMAND_LEVEL_19_MAX (640u << 10)
/* Maximum size of one packed command below feature level 11. */
#define KL_COMMAND_LEVEL_10_MAX (512u << 10)
/* Proposals of one event loop iteration are packed into a log entry up to this size. */
#define KL_ENTRY_TARGET (256u << 10)
/* Maximum size of one log entry. */
#define KL_ENTRY_MAX (1u << 20)
/* Maximum number of commands in a valid log entry. */
#define KL_ENTRY_COMMANDS_MAX 4096
/* Maximum number of commands that a leader packs into one entry. The effects of this many
 * commands with short tags fit in KL_EFFECT_MAX. */
#define KL_ENTRY_PACKED_MAX 512
/* Maximum number of proposals that wait for one group's event loop. */
#define KL_PROPOSALS_QUEUED_MAX 16384
/* Maximum bytes of proposals that are outstanding in Raft, per group. */
#define KL_INFLIGHT_BYTES_MAX (1u << 20)
/* Maximum number of request ids that a group remembers to detect retries. */
#define KL_REQUESTS_MAX 4000000
/* Maximum number of expired request ids that applying one entry removes. */
#define KL_REQUEST_SWEEP_MAX 512
/* How long events stay in the event feed. */
#define KL_EVENTS_KEEP_DAYS 7
/* Maximum number of events in a group's feed. Beyond it, the oldest are removed early. */
#define KL_EVENTS_MAX 50000000
/* Maximum bytes of packed events in one store record. */
#define KL_EVENTS_RECORD (64u << 10)
/* Maximum number of old event records that applying one entry removes. */
#define KL_EVENTS_SWEEP_MAX 64
/* How long before an object expires the event feed announces the expiry [A]. */
#define KL_EXPIRY_NOTICE_DAYS 30
/* The days for which a revocation list is valid. It is signed again every day. */
#define KL_CRL_VALID_DAYS 7
/* A revocation list with no more than this many days left is reported as expiring. */
#define KL_CRL_WARN_DAYS 5
/* Maximum number of items in one PurgeDue command. */
#define KL_PURGE_BATCH_MAX 64
/* Maximum number of records that one Collect command removes. */
#define KL_COLLECT_BUDGET_MAX 256
/* Maximum bytes of versions in one RestoreStage command. */
#define KL_RESTORE_STAGE_BYTES (256u << 10)
/* Staged data of an uncommitted object restore is removed after this long. */
#define KL_RESTORE_KEEP_MS 600000
/* Staged data of an uncommitted vault restore is removed this long after its first part. */
#define KL_VAULT_KEEP_MS KL_DAY_MS
/* A vault restore that receives no part for this long may be replaced by another. */
#define KL_VAULT_IDLE_MS 300000
/* Shortest interval between scheduled backups of a vault. */
#define KL_BACKUP_EVERY_MIN_S 3600
/* Longest interval between scheduled backups of a vault (30 days). */
#define KL_BACKUP_EVERY_MAX_S 2592000
/* Maximum length of the recorded reason why a scheduled backup failed. */
#define KL_BACKUP_REASON_MAX 200
/* Maximum number of snapshots of a group that are pinned for backups in progress. */
#define KL_PINS_MAX 8
/* Longest time for which a snapshot stays pinned for a backup. */
#define KL_PIN_KEEP_MS 3600000
/* A pinned snapshot that is not read for this long may be evicted for another. */
#define KL_PIN_IDLE_MS 300000
/* Maximum number of versions of one object. */
#define KL_VERSIONS_MAX 100000
/* Maximum number of individual versions that one command deletes. */
#define KL_VERSIONS_DELETE_MAX 100
/* Maximum size of one value in the store. */
#define KL_RECORD_MAX (256u << 10)
/* Maximum size of a wrapped (encrypted) key. */
#define KL_WRAPPED_KEY_MAX 1024
/* Maximum number of earlier backup keys that are not yet retired. */
#define KL_GEOGRAPHY_OLDER_MAX 15
/* Maximum number of retired backup keys whose ids are remembered. */
#define KL_GEOGRAPHY_RETIRED_MAX 256
/* Maximum number of seal changes that follow each other within KL_HANDOVER_MS. */
#define KL_HANDOVERS_MAX 8
/* Time after a seal change during which running nodes can switch to the new seal. */
#define KL_HANDOVER_MS 10000
/* Maximum number of unseal key shares of one seal. */
#define KL_SHARES_MAX 32
/* Buffer size for an unseal key share in its text form, including the NUL. */
#define KL_SHARE_TEXT_MAX 128
/* A sealed node discards the shares it has received this long after the last one. */
#define KL_SHARES_KEEP_MS 900000
/* Maximum number of keys that one command rewraps. */
#define KL_REWRAP_BATCH_MAX 512
/* Maximum total size of the records whose keys one command rewraps. */
#define KL_REWRAP_BYTES_MAX (1u << 20)
/* Maximum length of the label of a seal key in an HSM. */
#define KL_SEAL_LABEL_MAX 64
/* Maximum number of root keys of a cluster. */
#define KL_KEYRING_ROOTS_MAX 1000
/* Maximum number of versions that a purge removes together with their object. */
#define KL_PURGE_INLINE_MAX 64
/* Longest time for which any uncommitted staged restore is kept. */
#define KL_STAGE_KEEP_MAX_MS KL_DAY_MS
/* Maximum size of the writes and results of one log entry. Its remaining commands then fail
 * with EXHAUSTED. */
#define KL_EFFECT_MAX (32u << 20)
/* Size limit of the write batch passed to kl_core_apply(). It exceeds KL_EFFECT_MAX plus the
 * writes of one command. */
#define KL_BATCH_MAX (64u << 20)

/* ---- The store ---- */

/* Disk space that is reserved for recovering from a full disk. */
#define KL_STORE_BALLAST (24u << 20)
/* Free space needed beyond KL_STORE_BALLAST before writes are accepted again. */
#define KL_STORE_HEADROOM (16u << 20)
/* Size of LevelDB's write buffer. */
#define KL_STORE_WRITE_BUFFER (4u << 20)
/* Longest single pause of a throttled compaction. */
#define KL_STORE_REST_MAX_US 4000
/* Compactions are throttled while there are at least this many writes per second. */
#define KL_STORE_REST_WRITES 20
/* Compactions are not throttled while writes add this many bytes per second or more. */
#define KL_STORE_REST_BYTES (512u << 10)
/* First byte of the keys of large records (see server/core/records/store_keys.h). */
#define KL_STORE_LARGE 'w'
/* Maximum number of deleted large records that one flush removes. */
#define KL_STORE_REMOVED_MAX 65536
/* Maximum number of deleted large records removed in one step, which blocks writers. */
#define KL_STORE_REMOVED_STEP 2048
/* Minimum bytes of deleted records that justify a compaction. */
#define KL_STORE_MERGE_MIN (1u << 20)
/* Maximum bytes that one flush compacts to reclaim disk space. */
#define KL_STORE_MERGE_MAX (256u << 20)
/* Maximum number of deleted records that one step shreds (erases from the disk files). */
#define KL_STORE_SHRED_STEP 4096
/* Deleted records that are at most this many bytes apart are shredded as one range. */
#define KL_STORE_SHRED_NEAR (8u << 20)
/* Number of boundary keys (a table file's first and last) that one step rewrites. */
#define KL_STORE_RENEW_STEP 16
/* Number of small records that each store caches in memory. */
#define KL_RECENT_SLOTS 8192
/* Maximum size of a cached record, including its key. */
#define KL_RECENT_RECORD_MAX 512
/* Maximum number of 2 MiB table files that LevelDB keeps open. */
#define KL_STORE_FILES_MAX 160
/* How long a store waits for its readers to finish before it is reopened. */
#define KL_STORE_DRAIN_MS 1000

/* ---- The process: threads, log, keys, audit log, configuration ---- */

/* Maximum number of threads in a worker pool. */
#define KL_POOL_THREADS_MAX 64
/* Maximum number of jobs that a worker takes at once. */
#define KL_POOL_BATCH_MAX 8
/* Maximum bytes in a log line, including the newline. */
#define KL_LOG_LINE_MAX 2000
/* Interval over which log lines are rate-limited. */
#define KL_LOG_INTERVAL_MS 60000
/* Maximum number of log lines with the same format string per interval. */
#define KL_LOG_KIND_MAX 100
/* Replaces KL_LOG_KIND_MAX after an interval in which lines were suppressed. */
#define KL_LOG_NOISY_MAX 10
/* Maximum number of identical log lines in a row per interval (1 after a suppression). */
#define KL_LOG_SAME_MAX 3
/* Number of format strings that the log's rate limiter tracks. */
#define KL_LOG_KINDS_MAX 256
/* Maximum number of key=value pairs that become JSON or journald fields. The rest stay in the
 * message. */
#define KL_LOG_PAIRS_MAX 16
/* Maximum number of unwrapped vault keys that a node caches. */
#define KL_VAULT_KEY_CACHE_MAX 1024
/* Bytes of locked memory for users' private keys. Must be a power of 2. */
#define KL_PRIVATE_HEAP (4u << 20)
/* Bytes of locked memory for the intermediate values of private key operations. */
#define KL_PRIVATE_ARENA (8u << 20)
/* Largest allocation from the locked memory of KL_PRIVATE_ARENA. */
#define KL_ARENA_BLOCK_MAX 65536
/* Maximum number of decrypted private keys that a node caches. */
#define KL_PKEY_CACHE_MAX 256
/* A cached private key is dropped after being unused for this long. */
#define KL_PKEY_IDLE_MS 600000
/* Maximum plaintext bytes in one chunk of a backup blob. */
#define KL_BLOB_CHUNK_MAX (64u << 10)
/* Maximum plaintext bytes in one part of a vault backup. A part must fit in one command. */
#define KL_ARCHIVE_PLAIN_MAX (384u << 10)
/* A part of a vault backup ends once it holds this many bytes. */
#define KL_ARCHIVE_PART_FULL (96u << 10)
/* Maximum bytes of backup parts in one reply, not counting the reply's last part. */
#define KL_ARCHIVE_PAGE_BYTES (96u << 10)
/* Maximum number of archivers that a cluster monitors. */
#define KL_ARCHIVERS_MAX 8
/* Maximum bytes of the destination and of the problem that an archiver reports. */
#define KL_ARCHIVER_TEXT_MAX 255
/* Maximum bytes of audit lines that a worker buffers. */
#define KL_AUDIT_BATCH_MAX 16384
/* How long a thread waits for another thread's audit write before treating it as hung. */
#define KL_AUDIT_WAIT_MS 1000
/* Interval at which a failing audit log is retried. */
#define KL_AUDIT_AGAIN_MS 250
/* Maximum bytes in one audit line. */
#define KL_AUDIT_LINE_MAX 4096
/* Maximum number of rotated audit files that can be configured. */
#define KL_AUDIT_FILES_MAX 100
/* Maximum number of addresses whose rejected calls are counted separately. */
#define KL_AUDIT_HOSTS_MAX 64
/* Interval at which the counts of rejected calls are summarised in the audit log. */
#define KL_AUDIT_REFUSED_MS 300000
/* Maximum size of a configuration file in bytes. */
#define KL_CONFIG_FILE_MAX (1u << 20)
/* Maximum bytes in one line of a configuration file. */
#define KL_CONFIG_LINE_MAX 8192

/* ---- The client library ---- */

/* Maximum number of node addresses that a client knows, configured or learned from replies. */
#define KL_CLIENT_ENDPOINTS_MAX 64
/* Buffer size for "host:port", including the NUL. */
#define KL_CLIENT_ADDRESS_MAX 262
/* Maximum size of a client profile file in bytes. */
#define KL_CLIENT_PROFILE_MAX 65536
/* Maximum number of versions that kluis_secret_list_newest() returns. */
#define KL_NEWEST_MAX 1000
/* Entries in the cache that maps vaults to their leaders. Must be a power of 2. */
#define KL_CLIENT_ROUTES_MAX 1024
/* Maximum number of calls in progress in one client. */
#define KL_CLIENT_CALLS_MAX 65536
/* Callbacks that one kluis_loop_dispatch() runs. */
#define KL_CLIENT_DISPATCH_MAX 64
/* Traces and outage reports that wait for the application's event loop; more are dropped. */
#define KL_CLIENT_REPORTS_MAX 1024
/* Shortest back-off before a call is retried. */
#define KL_CLIENT_BACKOFF_MIN_MS 20
/* Longest back-off before a call is retried. */
#define KL_CLIENT_BACKOFF_MAX_MS 500
/* Number of attempts that a call makes without a pause before it backs off. */
#define KL_CLIENT_HOPS_MAX 4
/* Maximum number of attempts of a write that keeps failing with KL_CHANGED. */
#define KL_CLIENT_CHANGED_MAX 8
/* The client sends a PING after this long without input while calls are waiting. */
#define KL_CLIENT_SILENCE_MS 500
/* A connection counts as dead after this long without input following a PING. */
#define KL_CLIENT_PONG_MS 1000
/* How long the client avoids reconnecting to a node that is draining. */
#define KL_CLIENT_GOAWAY_PAUSE_MS 500
/* Maximum number of calls that are handled per acquisition of the client's lock. */
#define KL_CLIENT_BATCH_MAX 64
/* Buffer size for the error message of a failed call, including the NUL. */
#define KL_CLIENT_MESSAGE_MAX 512
/* Interval at which an active client refreshes its list of the cluster's nodes. */
#define KL_CLIENT_NODES_MS 60000
/* Deadline of the request for the list of nodes. */
#define KL_CLIENT_ASK_MS 5000
/* Maximum number of regions to which the client keeps a standby connection. */
#define KL_CLIENT_REGIONS_MAX 8
/* The client sends a PING on a standby connection after this long without input. */
#define KL_CLIENT_KEEP_IDLE_MS 10000
/* First delay before a failed standby connection is retried. The delay then grows. */
#define KL_CLIENT_KEEP_MIN_MS 500
/* Longest delay before a failed standby connection is retried. */
#define KL_CLIENT_KEEP_MAX_MS 30000

/* ---- Replicated groups (server/raft) ---- */

/* Maximum number of snapshot requests to the raft_io wrapper per event loop iteration. */
#define KL_IO_WRAPPER_GETS_MAX 256
/* Number of entries by which replication steps back after a follower rejects an append. */
#define KL_BACKTRACK_ENTRIES 128
/* Maximum bytes of entries in one AppendEntries message, unless a single entry is larger. */
#define KL_APPEND_BYTES_MAX (1u << 20)
/* Maximum number of entries in one AppendEntries message. */
#define KL_APPEND_ENTRIES_MAX 4096
/* Maximum size of one packed kluis.peer.Message. */
#define KL_PEER_MESSAGE_MAX (4u << 20)
/* Maximum memory for unpacking one kluis.peer.Message. */
#define KL_PEER_UNPACK_MAX (32u << 20)
/* Maximum length of a node's address in a Raft configuration. */
#define KL_ADDRESS_MAX 127
/* Highest valid Raft log index. */
#define KL_RAFT_INDEX_MAX (1ULL << 62)
/* Upper bound of the number of unacknowledged entries allowed per follower. */
#define KL_RAFT_WINDOW_MAX 1024
/* Lower bound of the number of unacknowledged entries allowed per follower. */
#define KL_RAFT_WINDOW_MIN 16
/* Maximum total size of the unacknowledged entries sent to one follower. */
#define KL_RAFT_WINDOW_BYTES (8u << 20)
/* How long proposals are batched while an earlier entry is being replicated. */
#define KL_GATHER_US 4000
/* A group counts as busy with client requests for this long after a write. */
#define KL_DEMAND_MS 500
/* A group also counts as busy at this many reads per second. */
#define KL_DEMAND_READS 100
/* In a busy group, a maintenance command waits this long to share a log entry with a client's
 * write. */
#define KL_RIDE_US 10000
/* Maximum number of unapplied commit points that a follower tracks to compute its staleness. */
#define KL_FRESH_MARKS_MAX 64
/* Assumed upper bound of the difference between two nodes' clock rates, in percent. */
#define KL_CLOCK_DRIFT_PCT 1
/* A follower that has been silent for longer than this gets no freshness updates from the
 * leader. */
#define KL_FRESH_SILENT_US 2000000
/* How long reads are batched while a confirmation round or a read index is in progress. */
#define KL_ROUND_GAP_US 1000
/* Safety margin of the leader lease for clock drift and rounding, in percent of the election
 * timeout. */
#define KL_LEASE_MARGIN_PCT 10
/* Default amount of Raft log that is kept for slow followers. */
#define KL_LOG_KEEP_BYTES (32u << 20)
/* Upper bound of the number of log entries kept for slow followers. */
#define KL_LOG_KEEP_ENTRIES_MAX 65536
/* Lower bound of the number of log entries kept for slow followers. */
#define KL_LOG_KEEP_ENTRIES_MIN 16
/* Longest time for which a replica refuses service while it catches up on overdue shredding. */
#define KL_SHRED_WITHHOLD_MS 30000
/* Default time within which purged data is erased from the disks. */
#define KL_SHRED_WITHIN_MS 3600000
/* Writes are refused while a majority of voters have less log space than this. */
#define KL_LOG_CAPACITY_MIN_KB 4096
/* Interval at which a group with a full disk writes a probe entry to test for space. */
#define KL_LOG_PROBE_MS 2000
/* A group gives up and restarts if its log accepts no entries for this long. */
#define KL_STUCK_MS 10000
/* Maximum bytes of committed entries that wait for space in the store. */
#define KL_BACKLOG_BYTES_MAX (64u << 20)
/* Maximum number of queued membership changes and leadership transfers. */
#define KL_CHANGES_QUEUED_MAX 16
/* Maximum bytes in one chunk of a snapshot transfer. */
#define KL_STREAM_CHUNK_BYTES (128u << 10)
/* Maximum number of key-value pairs in one chunk of a snapshot transfer. */
#define KL_STREAM_CHUNK_PAIRS 4096
/* Maximum number of snapshot chunks that are sent but not yet acknowledged. */
#define KL_STREAM_CREDIT 16
/* Longest pause after each snapshot chunk while the group is busy with client requests. */
#define KL_STREAM_REST_MAX_US 10000
/* How long a snapshot stays pinned for a receiver that has stopped responding. */
#define KL_STREAM_KEEP_MS 60000
/* Interval at which snapshot offers are repeated. Repeated requests back off from this interval. */
#define KL_STREAM_RETRY_MS 1000
/* Time that a receiver has to install the snapshot it has received. */
#define KL_STREAM_INSTALL_MS 5000
/* Interval of Raft heartbeats and of a group's other timers. */
#define KL_RAFT_TICK_MS 100
/* Maximum number of peer messages queued for one group. */
#define KL_LETTERS_MAX 65536
/* Maximum total size of the peer messages queued for one group. */
#define KL_LETTER_BYTES_MAX (64u << 20)
/* Maximum number of tasks queued for one group's thread. */
#define KL_TASKS_MAX 65536
/* Number of threads per group for slow jobs, such as a flush or a snapshot chunk. */
#define KL_GROUP_JOBS_MAX 2
/* Raft repeats a snapshot installation request after this long. A transfer in progress
 * continues. */
#define KL_INSTALL_TIMEOUT_MS 2000
/* Default time for which a node in a group's home region must be healthy before it takes back
 * leadership. */
#define KL_FAILBACK_MS 30000

/* ---- Clocks (server/runtime/cluster_clock.h has the rules) ---- */

/* Interval at which nodes read each other's clocks. */
#define KL_CLOCK_ASK_MS 1000
/* A clock reading older than this is ignored. */
#define KL_CLOCK_FRESH_MS 10000
/* A clock reading whose round trip took longer than this is ignored. */
#define KL_CLOCK_ROUND_TRIP_MS 5000
/* Wall clocks within this distance of the cluster time count as agreeing with it. */
#define KL_CLOCK_AGREE_MS 10000
/* The cluster time slews towards the wall clocks by at most 1 part in this many. */
#define KL_CLOCK_SLEW 1000
/* After an outage of all nodes, wall clocks are trusted if they are at most this far ahead of
 * the last log entry. */
#define KL_CLOCK_GAP_DAYS 3
/* How long a starting node waits for the other nodes' clock readings. */
#define KL_CLOCK_WAIT_MS 3000
/* Time that an operator has to confirm the clock reading that was displayed. */
#define KL_CLOCK_SHOWN_MS 600000

/* ---- Metrics ---- */

/* Maximum number of connections to the metrics endpoint. */
#define KL_METRICS_CONNS_MAX 64
/* Time allowed from accepting a metrics connection to the end of the response. */
#define KL_METRICS_EXCHANGE_MS 10000
/* Maximum size of one metrics response. */
#define KL_METRICS_BYTES_MAX (8u << 20)
/* Interval of the background scan that reads metrics from the disk. */
#define KL_DISK_SCAN_MS 10000
/* The disk scan stops counting due purges at this number. */
#define KL_DISK_SCAN_PURGES_MAX 10000

#endif
