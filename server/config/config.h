/*
 * The configuration of a node, read from a text file of `key = value` lines under `[section]`
 * headers. deploy/docs/configuration.md and kluisd(8) list every key with its unit, default and
 * limits.
 */
#ifndef KL_CONFIG_H
#define KL_CONFIG_H

#include "common/host_names.h"
#include "common/limits.h"
#include "server/auth/auth.h"
#include "server/runtime/log.h"

#define KL_PATH_MAX       1024
#define KL_PRINCIPALS_MAX 256

struct kl_config_region { /* [region NAME] */
    char name[KL_LOCATION_MAX + 1];
    char pair[KL_LOCATION_MAX + 1];      /* The paired region, or "" if there is none. */
    char geography[KL_LOCATION_MAX + 1]; /* Defaults to the cluster's geography. */
    unsigned shards;                     /* Number of vault groups, 1..KL_SHARDS_MAX; default 1. */
    unsigned line; /* Line of the section header, or 0 if the region has no section. */
};

struct kl_config_node { /* [node NAME] */
    uint64_t id;        /* Node id, 1..65535. */
    char name[KL_LOCATION_MAX + 1];
    char region[KL_LOCATION_MAX + 1];
    char client_address[128]; /* The address that clients connect to. */
    char peer_address[128];   /* The address that other nodes connect to. */
    bool witness;  /* A witness votes and stores data in a third site, but serves no vaults. */
    unsigned line; /* Line of the section header. */
};

/* Maximum number of nodes that a process can track, including removed nodes. A configuration file
 * lists at most KL_NODES_MAX. */
enum { KL_NODES_KNOWN_MAX = 256 };

enum {
    KL_CONFIG_JOIN_MAX = 8,      /* Maximum number of addresses in `join`. */
    KL_CONFIG_ADDRESS_LEN = 128, /* Buffer size for one of them. */
    KL_CONFIG_SHARED_LEN = 2048, /* Buffer size for the text of kl_config_shared(). */
};

enum kl_config_audit_format { KL_CONFIG_AUDIT_KLUIS, KL_CONFIG_AUDIT_AZURE };
enum kl_config_audit_loss {
    KL_CONFIG_AUDIT_WITHHOLD,
    KL_CONFIG_AUDIT_COUNT,
    KL_CONFIG_AUDIT_REFUSE
};
enum kl_config_throttle { KL_CONFIG_THROTTLE_GENEROUS, KL_CONFIG_THROTTLE_AZURE };
enum { KL_CONFIG_AUDIT_FILE = 1, KL_CONFIG_AUDIT_SYSLOG = 2, KL_CONFIG_AUDIT_STDOUT = 4 };

/* Emergency reads start after this percentage of the election timeout (server/rpc/emergency.h). */
enum { KL_CONFIG_EMERGENCY_AFTER_PCT = 1250 };

struct kl_config {
    /* [cluster] */
    char cluster[KL_LOCATION_MAX + 1]; /* The cluster's name (key `name`). */
    char geography[KL_LOCATION_MAX + 1];
    char subscription[37]; /* Default subscription of new vaults. */
    uint64_t day_ms;       /* Length of a day: 86,400,000, unless test_cluster = yes. */
    bool test_cluster;
    unsigned election_timeout_ms; /* 200..60,000; default 800 */
    bool rsa1_5;                  /* Allows encryption with RSAES-PKCS1-v1_5; default no. */
    unsigned failback_after_ms;   /* 1 s..1 day; default 30 s */
    unsigned shred_within_ms;     /* 10 s..7 days; default 1 h */
    unsigned verify_interval_ms;  /* 1 s..30 days; default 1 day */
    unsigned emergency_reads_ms;  /* 0..30 days; default 0, which means off */
    bool read_leases;             /* Default reads ask no majority; default no. */
    struct kl_host_names hosts;   /* The keys `domain`, `vault_aliases` and so on. */
    bool adfs_challenge; /* Challenges to the SDKs for Go and Java name the tenant "adfs". */
    /* [this] */
    char self[KL_LOCATION_MAX + 1]; /* The name of this node (key `node`). */
    /* The peer addresses of members to ask about the cluster (key `join`); the rest are "". */
    char join[KL_CONFIG_JOIN_MAX][KL_CONFIG_ADDRESS_LEN];
    /* The keys of [cluster] that a file with `join` omits, as bits for the rows of the key table. */
    uint64_t omitted;
    char data_dir[KL_PATH_MAX];
    char listen_client[128]; /* Defaults to this node's client_address. */
    char listen_peer[128];
    char listen_https[128];   /* "" if this node does not serve HTTPS. */
    char listen_metrics[128]; /* "" if this node serves no metrics or health probes. */
    /* The URL at which verifiers reach listen_metrics; "" if it serves no revocation lists. */
    char crl_url[KL_CRL_BASE_MAX + 1];
    /* The proxies that may report a client's address, as text from the file; "" for none. */
    char trusted_proxies[KL_PATH_MAX];
    /* The origins to which webhooks may post, as text from the file; "" for none. */
    char webhook_destinations[KL_PATH_MAX];
    char ca_file[KL_PATH_MAX], cert_file[KL_PATH_MAX], key_file[KL_PATH_MAX];
    /* These default to cert_file and key_file. */
    char https_cert_file[KL_PATH_MAX], https_key_file[KL_PATH_MAX];
    char seal_file[KL_PATH_MAX]; /* "" if the node has no seal file. */
    /* Optional file with the geography's shared backup key. */
    char geography_key_file[KL_PATH_MAX];
    char pkcs11_module[KL_PATH_MAX]; /* "" if this node has no HSM. */
    char pkcs11_token[33];           /* Label of the PKCS#11 token; "" selects it by pkcs11_slot. */
    uint64_t pkcs11_slot;
    char pkcs11_pin_file[KL_PATH_MAX];
    /* Labels of the HSM's keys. The wrap key's label is "" if it is set to "off". */
    char pkcs11_seal_key[65], pkcs11_wrap_key[65];
    char pkcs11_wrap_mechanism[24]; /* The text from the file. */
    uint64_t pkcs11_wrap_number;    /* The parsed pkcs11_wrap_mechanism, or 0 if it is not set. */
    bool pkcs11_token_iv;
    char backup_dir[KL_PATH_MAX];     /* Directory for scheduled backups, or "". */
    char backup_command[KL_PATH_MAX]; /* Command that makes scheduled backups instead, or "". */
    char audit_file[KL_PATH_MAX];     /* Default DATA_DIR/audit.log; "off" disables the file. */
    size_t audit_file_bytes;          /* The audit file is rotated at this size; default 64 MiB. */
    unsigned audit_files;             /* Number of rotated audit files to keep; default 8. */
    size_t audit_long_term_bytes;     /* The size limit of the long-term audit log. */
    unsigned audit_long_term_days;    /* How far back that log must reach. */
    unsigned audit_format;            /* enum kl_config_audit_format; default kluis */
    unsigned audit_to;      /* Mask of KL_CONFIG_AUDIT_FILE, _SYSLOG and _STDOUT; default file. */
    unsigned audit_on_loss; /* enum kl_config_audit_loss; default withhold */
    unsigned throttle;      /* enum kl_config_throttle; default generous */
    unsigned workers;       /* 1..64; default 4 */
    size_t cache_bytes;     /* LevelDB block cache per group; default 32 MiB */
    enum kl_log_level log_level;
    unsigned log_to;     /* enum kl_log_to; default stderr */
    unsigned log_format; /* enum kl_log_format; default text */
    char log_file[KL_PATH_MAX];
    char log_socket[108];  /* Path of journald's socket; 108 is the limit for socket paths. */
    unsigned slow_call_ms; /* Calls that take this long are logged; 0 disables that; default 1 s. */
    /* The [region] sections in file order or, if there are none, the regions that the nodes
     * name. */
    struct kl_config_region regions[KL_REGIONS_MAX];
    size_t regions_n;
    /* [node …] */
    struct kl_config_node nodes[KL_NODES_KNOWN_MAX];
    size_t nodes_n;
    /* [principal NAME] token_sha256 = HEX, rights = LIST */
    struct kl_principal principals[KL_PRINCIPALS_MAX];
    size_t principals_n;
};

/* Parses a configuration text. `file` is used only in error messages. Durations are milliseconds or
 * have a unit (ms, s, min, h); sizes are bytes or have a unit (KiB, MiB, GiB). On the first error,
 * returns KL_INVALID_ARGUMENT or KL_NO_MEMORY, writes "FILE:LINE: KEY: problem and allowed values"
 * to err and leaves *out unchanged. */
KL_MUST_USE enum kl_status kl_config_parse(const char *file, const char *text,
                                           struct kl_config *out, char *err, size_t err_len);
/* Reads and parses a file of at most 1 MiB. Fails like kl_config_parse(), or with KL_IO. Also
 * rejects a log_file or audit_file that would overwrite another file of the node; in that case *out
 * has already been written. */
KL_MUST_USE enum kl_status kl_config_load(const char *path, struct kl_config *out, char *err,
                                          size_t err_len);
/* Calls fn once for each difference between two configurations of a node, with a text such as
 * "log_level", "principal admin changed" or "node n3 added". `live` is true if a reload applies the
 * change, and false if it needs a restart. */
void kl_config_changes(const struct kl_config *old, const struct kl_config *now,
                       void (*fn)(void *arg, const char *what, bool live), void *arg);
/* Copies the settings that a reload can apply from `from` into `config`. */
void kl_config_take_live(struct kl_config *config, const struct kl_config *from);
/* Returns true if the file has the key `join`. Its [region] and [node] sections then need not
 * describe the whole cluster, and it is incomplete until kl_config_inherit() has succeeded. */
bool kl_config_joins(const struct kl_config *config);
/* Writes the settings of [cluster] as lines of the form "key = value", for a node that joins. With
 * only_omitted, it writes only those that the file omits. */
void kl_config_shared(const struct kl_config *config, bool only_omitted,
                      char out[KL_CONFIG_SHARED_LEN]);
/* Sets the keys of [cluster] that a file with `join` omits from a member's kl_config_shared(), and
 * ignores keys that this release does not know. `source` names the origin of the text in error
 * messages. Returns KL_INVALID_ARGUMENT if the result is not a valid configuration. */
KL_MUST_USE enum kl_status kl_config_inherit(struct kl_config *config, const char *source,
                                             const char *shared, char *err, size_t err_len);
/* Calls fn for each key of [cluster] whose value differs from that in `shared`, which is a text of
 * kl_config_shared(). A key that is not set has the value "". Skips the keys that a file with `join`
 * omits and, if `partial` is set, those that `shared` lacks. */
void kl_config_compare_shared(const struct kl_config *config, const char *shared, bool partial,
                              void (*fn)(void *arg, const char *key, const char *own,
                                         const char *other),
                              void *arg);
/* Returns the log options. Their path is borrowed from config. */
struct kl_log_options kl_config_log(const struct kl_config *config);
/* Returns this node's own [node] section, borrowed from config. It is never NULL for a
 * configuration that was parsed successfully. */
const struct kl_config_node *kl_config_self(const struct kl_config *config);

/* Returns true if a key seems to have been pasted in place of a path. No message may quote it. */
bool kl_config_looks_like_key(const char *value);

#endif
