/*
 * Parser internals shared by config.c (sections and keys), config_values.c (values) and
 * config_regions.c (rules between regions and nodes).
 */
#ifndef KL_CONFIG_PARSE_H
#define KL_CONFIG_PARSE_H

#include "server/config/config.h"

enum kl_config_section {
    SECTION_NONE,
    SECTION_CLUSTER,
    SECTION_THIS,
    SECTION_NODE,
    SECTION_PRINCIPAL,
    SECTION_REGION,
};

enum kl_config_kind {
    KIND_LOCATION, /* The name of a cluster, geography, region or node. */
    KIND_UUID,
    KIND_TEXT,
    KIND_LABEL, /* The label of a key that kluisd creates in the HSM. */
    KIND_PATH,
    KIND_ADDRESS,
    KIND_ADDRESSES, /* Takes a list, and stores it like kl_config.join. */
    KIND_PROXIES,
    KIND_ORIGINS,
    KIND_DOMAIN,
    KIND_HOSTS, /* Takes a list, and stores it like kl_host_names.aliases. */
    KIND_URL,
    KIND_SWITCH,
    KIND_MS,
    KIND_BYTES,
    KIND_NUMBER,
    KIND_LEVEL,
    KIND_DIGEST,
    KIND_PERMISSIONS,
    /* This kind and the next four take one keyword (config_values.c) and store its index. */
    KIND_AUDIT_FORMAT,
    KIND_AUDIT_LOSS,
    KIND_THROTTLE,
    KIND_LOG_TO,
    KIND_LOG_FORMAT,
    KIND_AUDIT_TO, /* Takes a list of keywords and stores a mask of 1 << index. */
};

struct kl_config_key {
    enum kl_config_section section;
    const char *name;
    enum kl_config_kind kind;
    size_t offset; /* Offset of the value in kl_config or in the section's struct. */
    size_t size;
    bool required;
    uint64_t min, max; /* Range of a numeric value, in the unit in which it is stored. */
};

/* Returns the table of all keys and sets *n to its length. */
const struct kl_config_key *kl_config_keys(size_t *n);
/* Returns true for a key that a file with `join` may omit, because a member supplies it. */
bool kl_config_is_shared(const struct kl_config_key *key);
/* Returns true if the file omits the key in this row of the table, so that a member supplies it. */
bool kl_config_omits(const struct kl_config *config, size_t row);

#define KL_CONFIG_MIB    (1ull << 20)
#define KL_CONFIG_BLANKS " \t\r"

enum {
    KL_CONFIG_KEYS_MAX = 96,
    KL_CONFIG_KEY_SIZE = 32,
    KL_CONFIG_WHY_SIZE = 2 * KL_HOST_NAME_SIZE + 160,
};

struct kl_config_parser {
    const char *file;
    unsigned line; /* The current line, counted from 1. */
    char *err;
    size_t err_len;
    struct kl_config *config;
    enum kl_config_section section;
    unsigned section_line;
    unsigned cluster_line;         /* The line of the header [cluster]. */
    char title[128];               /* The current section header as written, for error messages. */
    bool seen[KL_CONFIG_KEYS_MAX]; /* The rows of the key table that this section has set. */
    uint64_t sections;             /* Section types seen so far, as a mask of 1 << section. */
    unsigned lines[KL_CONFIG_KEYS_MAX]; /* The line on which each key last appeared. */
};

/* Writes "FILE:LINE: KEY: message" to the parser's error buffer and returns KL_INVALID_ARGUMENT. */
enum kl_status kl_config_bad(const struct kl_config_parser *p, const char *key, const char *format,
                             ...) __attribute__((format(printf, 3, 4)));

/* Parses `value` according to the key's kind and stores the result at `to`. */
KL_MUST_USE enum kl_status kl_config_set_value(const struct kl_config_parser *p,
                                               const struct kl_config_key *key, const char *value,
                                               void *to);

/* Returns true if a list of aliases has no domain or makes a host name ambiguous. It then writes
 * the key of that list and the explanation. */
bool kl_config_aliases_are_wrong(const struct kl_config *c, char key[KL_CONFIG_KEY_SIZE],
                                 char why[KL_CONFIG_WHY_SIZE]);

/* Checks that every region has nodes, that pairs are mutual and in one geography, and that
 * witnesses do not share a region with other nodes. A file with `join` describes only a part of the
 * cluster, so only the last rule applies to it. */
KL_MUST_USE enum kl_status kl_config_check_regions(struct kl_config_parser *p);

/* Checks in the file system that log_file and audit_file are not files that the node needs for
 * something else, including the configuration file `file`, and that no command line stands
 * for a path. Returns KL_INVALID_ARGUMENT with a message in err otherwise. */
KL_MUST_USE enum kl_status kl_config_check_files(const struct kl_config *c, const char *file,
                                                 char *err, size_t err_len);

#endif
