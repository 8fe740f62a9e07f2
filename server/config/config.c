/*
 * Parses and validates the configuration file.
 *   - Lines are `key = value` under `[section]` headers. Spaces around both are ignored.
 *   - # and ; start a comment at the start of a line or after a space.
 *   - [cluster] and [this] appear once; [region NAME], [node NAME] and [principal NAME] appear
 *     once per name.
 *   - A key appears once in its section. Unknown sections and keys are rejected, so that a
 *     misspelt limit does not silently keep its default.
 *   - Durations are whole milliseconds ("800", "800ms") or have the unit s, min or h. Sizes are
 *     bytes or have the unit KiB, MiB or GiB. Switches are yes or no.
 * The table below lists all keys. Parsing stops at the first error.
 */
#include "server/config/config_parse.h"

#include "common/alloc.h"
#include "common/buf.h"
#include "common/names.h"
#include "common/text.h"

#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

static const char blanks[] = KL_CONFIG_BLANKS;
/* Some editors start UTF-8 files with this mark. */
static const char byte_order_mark[] = KL_BYTE_ORDER_MARK;

static const char *const section_names[] = {"", "cluster", "this", "node", "principal", "region"};

#define IN(type, member) offsetof(struct type, member), sizeof(((struct type *)NULL)->member)
#define ALIASES(front)   IN(kl_config, hosts.aliases[front])

/* The keys of [cluster] come first, because kl_config.omitted has bits for only 64 rows. */
static const struct kl_config_key keys[] = {
    {SECTION_CLUSTER, "name", KIND_LOCATION, IN(kl_config, cluster), true, 0, 0},
    {SECTION_CLUSTER, "geography", KIND_LOCATION, IN(kl_config, geography), true, 0, 0},
    {SECTION_CLUSTER, "subscription", KIND_UUID, IN(kl_config, subscription), true, 0, 0},
    {SECTION_CLUSTER, "day_ms", KIND_MS, IN(kl_config, day_ms), false, 1, KL_DAY_MS},
    {SECTION_CLUSTER, "test_cluster", KIND_SWITCH, IN(kl_config, test_cluster), false, 0, 0},
    {SECTION_CLUSTER, "election_timeout_ms", KIND_MS, IN(kl_config, election_timeout_ms), false,
     200, 60000},
    {SECTION_CLUSTER, "failback_after", KIND_MS, IN(kl_config, failback_after_ms), false, 1000,
     KL_DAY_MS},
    {SECTION_CLUSTER, "shred_within", KIND_MS, IN(kl_config, shred_within_ms), false, 10000,
     7 * KL_DAY_MS},
    {SECTION_CLUSTER, "verify_interval", KIND_MS, IN(kl_config, verify_interval_ms), false, 1000,
     30 * KL_DAY_MS},
    {SECTION_CLUSTER, "emergency_reads", KIND_MS, IN(kl_config, emergency_reads_ms), false, 0,
     30 * KL_DAY_MS},
    {SECTION_CLUSTER, "read_leases", KIND_SWITCH, IN(kl_config, read_leases), false, 0, 0},
    {SECTION_CLUSTER, "rsa1_5", KIND_SWITCH, IN(kl_config, rsa1_5), false, 0, 0},
    {SECTION_CLUSTER, "domain", KIND_DOMAIN, IN(kl_config, hosts.domain), false, 0, 0},
    {SECTION_CLUSTER, "vault_aliases", KIND_HOSTS, ALIASES(KL_FRONT_VAULT), false, 0, 0},
    {SECTION_CLUSTER, "management_aliases", KIND_HOSTS, ALIASES(KL_FRONT_MANAGEMENT), false, 0, 0},
    {SECTION_CLUSTER, "login_aliases", KIND_HOSTS, ALIASES(KL_FRONT_LOGIN), false, 0, 0},
    {SECTION_CLUSTER, "graph_aliases", KIND_HOSTS, ALIASES(KL_FRONT_GRAPH), false, 0, 0},
    {SECTION_CLUSTER, "adfs_challenge", KIND_SWITCH, IN(kl_config, adfs_challenge), false, 0, 0},
    {SECTION_THIS, "node", KIND_LOCATION, IN(kl_config, self), true, 0, 0},
    {SECTION_THIS, "join", KIND_ADDRESSES, IN(kl_config, join), false, 0, 0},
    {SECTION_THIS, "data_dir", KIND_PATH, IN(kl_config, data_dir), true, 0, 0},
    {SECTION_THIS, "listen_client", KIND_ADDRESS, IN(kl_config, listen_client), false, 0, 0},
    {SECTION_THIS, "listen_peer", KIND_ADDRESS, IN(kl_config, listen_peer), false, 0, 0},
    {SECTION_THIS, "listen_https", KIND_ADDRESS, IN(kl_config, listen_https), false, 0, 0},
    {SECTION_THIS, "listen_metrics", KIND_ADDRESS, IN(kl_config, listen_metrics), false, 0, 0},
    {SECTION_THIS, "crl_url", KIND_URL, IN(kl_config, crl_url), false, 0, 0},
    {SECTION_THIS, "https_cert_file", KIND_PATH, IN(kl_config, https_cert_file), false, 0, 0},
    {SECTION_THIS, "https_key_file", KIND_PATH, IN(kl_config, https_key_file), false, 0, 0},
    {SECTION_THIS, "trusted_proxies", KIND_PROXIES, IN(kl_config, trusted_proxies), false, 0, 0},
    {SECTION_THIS, "webhook_destinations", KIND_ORIGINS, IN(kl_config, webhook_destinations), false,
     0, 0},
    {SECTION_THIS, "ca_file", KIND_PATH, IN(kl_config, ca_file), true, 0, 0},
    {SECTION_THIS, "cert_file", KIND_PATH, IN(kl_config, cert_file), true, 0, 0},
    {SECTION_THIS, "key_file", KIND_PATH, IN(kl_config, key_file), true, 0, 0},
    {SECTION_THIS, "seal_file", KIND_PATH, IN(kl_config, seal_file), false, 0, 0},
    {SECTION_THIS, "geography_key_file", KIND_PATH, IN(kl_config, geography_key_file), false, 0, 0},
    {SECTION_THIS, "pkcs11_module", KIND_PATH, IN(kl_config, pkcs11_module), false, 0, 0},
    {SECTION_THIS, "pkcs11_token", KIND_TEXT, IN(kl_config, pkcs11_token), false, 0, 0},
    {SECTION_THIS, "pkcs11_slot", KIND_NUMBER, IN(kl_config, pkcs11_slot), false, 0, UINT64_MAX},
    {SECTION_THIS, "pkcs11_pin_file", KIND_PATH, IN(kl_config, pkcs11_pin_file), false, 0, 0},
    {SECTION_THIS, "pkcs11_seal_key", KIND_LABEL, IN(kl_config, pkcs11_seal_key), false, 0, 0},
    {SECTION_THIS, "pkcs11_wrap_key", KIND_LABEL, IN(kl_config, pkcs11_wrap_key), false, 0, 0},
    {SECTION_THIS, "pkcs11_wrap_mechanism", KIND_TEXT, IN(kl_config, pkcs11_wrap_mechanism), false,
     0, 0},
    {SECTION_THIS, "pkcs11_token_iv", KIND_SWITCH, IN(kl_config, pkcs11_token_iv), false, 0, 0},
    {SECTION_THIS, "backup_dir", KIND_PATH, IN(kl_config, backup_dir), false, 0, 0},
    {SECTION_THIS, "backup_command", KIND_PATH, IN(kl_config, backup_command), false, 0, 0},
    {SECTION_THIS, "audit_file", KIND_PATH, IN(kl_config, audit_file), false, 0, 0},
    {SECTION_THIS, "audit_file_bytes", KIND_BYTES, IN(kl_config, audit_file_bytes), false,
     KL_CONFIG_MIB, 65536 * KL_CONFIG_MIB},
    {SECTION_THIS, "audit_files", KIND_NUMBER, IN(kl_config, audit_files), false, 0,
     KL_AUDIT_FILES_MAX},
    {SECTION_THIS, "audit_long_term_bytes", KIND_BYTES, IN(kl_config, audit_long_term_bytes), false,
     KL_CONFIG_MIB, 65536 * KL_CONFIG_MIB},
    {SECTION_THIS, "audit_long_term_days", KIND_NUMBER, IN(kl_config, audit_long_term_days), false,
     1, 36500},
    {SECTION_THIS, "audit_format", KIND_AUDIT_FORMAT, IN(kl_config, audit_format), false, 0, 0},
    {SECTION_THIS, "audit_to", KIND_AUDIT_TO, IN(kl_config, audit_to), false, 0, 0},
    {SECTION_THIS, "audit_on_loss", KIND_AUDIT_LOSS, IN(kl_config, audit_on_loss), false, 0, 0},
    {SECTION_THIS, "throttle", KIND_THROTTLE, IN(kl_config, throttle), false, 0, 0},
    {SECTION_THIS, "workers", KIND_NUMBER, IN(kl_config, workers), false, 1, KL_POOL_THREADS_MAX},
    {SECTION_THIS, "cache_bytes", KIND_BYTES, IN(kl_config, cache_bytes), false, KL_CONFIG_MIB,
     65536 * KL_CONFIG_MIB},
    {SECTION_THIS, "log_level", KIND_LEVEL, IN(kl_config, log_level), false, 0, 0},
    {SECTION_THIS, "log_to", KIND_LOG_TO, IN(kl_config, log_to), false, 0, 0},
    {SECTION_THIS, "log_format", KIND_LOG_FORMAT, IN(kl_config, log_format), false, 0, 0},
    {SECTION_THIS, "log_file", KIND_PATH, IN(kl_config, log_file), false, 0, 0},
    {SECTION_THIS, "log_socket", KIND_PATH, IN(kl_config, log_socket), false, 0, 0},
    {SECTION_THIS, "slow_call", KIND_MS, IN(kl_config, slow_call_ms), false, 0, KL_DEADLINE_MAX_MS},
    {SECTION_NODE, "id", KIND_NUMBER, IN(kl_config_node, id), true, 1, KL_NODE_ID_MAX},
    {SECTION_NODE, "region", KIND_LOCATION, IN(kl_config_node, region), true, 0, 0},
    {SECTION_NODE, "client_address", KIND_ADDRESS, IN(kl_config_node, client_address), true, 0, 0},
    {SECTION_NODE, "peer_address", KIND_ADDRESS, IN(kl_config_node, peer_address), true, 0, 0},
    {SECTION_NODE, "witness", KIND_SWITCH, IN(kl_config_node, witness), false, 0, 0},
    {SECTION_REGION, "pair", KIND_LOCATION, IN(kl_config_region, pair), false, 0, 0},
    {SECTION_REGION, "geography", KIND_LOCATION, IN(kl_config_region, geography), false, 0, 0},
    {SECTION_REGION, "shards", KIND_NUMBER, IN(kl_config_region, shards), false, 1, KL_SHARDS_MAX},
    {SECTION_PRINCIPAL, "token_sha256", KIND_DIGEST, IN(kl_principal, token_sha256), true, 0, 0},
    {SECTION_PRINCIPAL, "rights", KIND_PERMISSIONS, IN(kl_principal, permission_mask), true, 0, 0},
};

enum { KEYS_N = sizeof keys / sizeof keys[0] };

static_assert((int)KEYS_N <= (int)KL_CONFIG_KEYS_MAX, "the parser must have room for every key");

const struct kl_config_key *kl_config_keys(size_t *n)
{
    *n = KEYS_N;
    return keys;
}

/* ---- sections ---- */

/* Checks that the node parsed last shares no id or address with an earlier node. */
static enum kl_status check_node(const struct kl_config_parser *p, const struct kl_config *c)
{
    const struct kl_config_node *last = &c->nodes[c->nodes_n - 1];

    for (const struct kl_config_node *n = c->nodes; n != last; n++) {
        if (n->id == last->id) {
            return kl_config_bad(p, "id", "%" PRIu64 " is also the id of node %s", n->id, n->name);
        }
        if (strcmp(n->client_address, last->client_address) == 0) {
            return kl_config_bad(p, "client_address", "%s is also the client_address of node %s",
                                 n->client_address, n->name);
        }
        if (strcmp(n->peer_address, last->peer_address) == 0) {
            return kl_config_bad(p, "peer_address", "%s is also the peer_address of node %s",
                                 n->peer_address, n->name);
        }
        if (strcmp(n->peer_address, last->client_address) == 0) {
            return kl_config_bad(p, "client_address", "%s is also the peer_address of node %s",
                                 n->peer_address, n->name);
        }
        if (strcmp(n->client_address, last->peer_address) == 0) {
            return kl_config_bad(p, "peer_address", "%s is also the client_address of node %s",
                                 n->client_address, n->name);
        }
    }
    return KL_OK;
}

static enum kl_status check_principal(const struct kl_config_parser *p, const struct kl_config *c)
{
    const struct kl_principal *last = &c->principals[c->principals_n - 1];

    for (const struct kl_principal *q = c->principals; q != last; q++) {
        if (memcmp(q->token_sha256, last->token_sha256, sizeof q->token_sha256) == 0) {
            return kl_config_bad(
                p, "token_sha256",
                "principal %s has the same digest; each principal needs its own token", q->name);
        }
    }
    return KL_OK;
}

bool kl_config_is_shared(const struct kl_config_key *key)
{
    return key->section == SECTION_CLUSTER && key->offset != offsetof(struct kl_config, cluster);
}

/* Finishes the current section: checks that it has all required keys and does not conflict with
 * earlier sections. */
static enum kl_status end_section(struct kl_config_parser *p)
{
    unsigned line = p->line;
    enum kl_status st = KL_OK;

    p->line = p->section_line; /* Errors refer to the line of the section header. */
    for (size_t i = 0; i < KEYS_N && st == KL_OK; i++) {
        if (keys[i].section != p->section || p->seen[i]) {
            continue;
        }
        if (kl_config_is_shared(&keys[i])) {
            /* check_omitted() decides, because `join` may come later in the file. */
            p->config->omitted |= 1ull << i;
            p->cluster_line = p->section_line;
        } else if (keys[i].required) {
            st = kl_config_bad(p, keys[i].name, "this required key is missing in [%s]", p->title);
        }
    }
    if (st == KL_OK && p->section == SECTION_NODE) {
        st = check_node(p, p->config);
    } else if (st == KL_OK && p->section == SECTION_PRINCIPAL) {
        st = check_principal(p, p->config);
    }
    p->line = line;
    p->section = SECTION_NONE;
    return st;
}

static enum kl_status begin_node(struct kl_config_parser *p, const char *name)
{
    struct kl_config *c = p->config;
    const char *limit = "";

    if (kl_location_check(name, &limit) != KL_OK) {
        return kl_config_bad(p, p->title, "invalid node name: %s", limit);
    }
    for (size_t i = 0; i < c->nodes_n; i++) {
        if (strcmp(c->nodes[i].name, name) == 0) {
            return kl_config_bad(p, p->title, "this section appears twice");
        }
    }
    if (c->nodes_n == KL_NODES_MAX) {
        return kl_config_bad(p, p->title, "at most %d nodes are allowed", KL_NODES_MAX);
    }
    memcpy(c->nodes[c->nodes_n].name, name, strlen(name) + 1);
    c->nodes[c->nodes_n].line = p->line;
    c->nodes_n++;
    return KL_OK;
}

static enum kl_status begin_region(struct kl_config_parser *p, const char *name)
{
    struct kl_config *c = p->config;
    const char *limit = "";

    if (kl_location_check(name, &limit) != KL_OK) {
        return kl_config_bad(p, p->title, "invalid region name: %s", limit);
    }
    for (size_t i = 0; i < c->regions_n; i++) {
        if (strcmp(c->regions[i].name, name) == 0) {
            return kl_config_bad(p, p->title, "this section appears twice");
        }
    }
    if (c->regions_n == KL_REGIONS_MAX) {
        return kl_config_bad(p, p->title, "at most %d regions are allowed", KL_REGIONS_MAX);
    }
    c->regions[c->regions_n] = (struct kl_config_region){.shards = 1, .line = p->line};
    memcpy(c->regions[c->regions_n].name, name, strlen(name) + 1);
    c->regions_n++;
    return KL_OK;
}

static enum kl_status begin_principal(struct kl_config_parser *p, const char *name)
{
    struct kl_config *c = p->config;
    size_t n = strlen(name);

    if (n == 0 || n >= sizeof c->principals[0].name ||
        strspn(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._@-") < n) {
        return kl_config_bad(
            p, p->title,
            "the name of a principal must have 1 to %zu letters, digits or the characters . _ @ -",
            sizeof c->principals[0].name - 1);
    }
    for (size_t i = 0; i < c->principals_n; i++) {
        if (strcmp(c->principals[i].name, name) == 0) {
            return kl_config_bad(p, p->title, "this section appears twice");
        }
    }
    if (c->principals_n == KL_PRINCIPALS_MAX) {
        return kl_config_bad(p, p->title, "at most %d principals are allowed", KL_PRINCIPALS_MAX);
    }
    memcpy(c->principals[c->principals_n].name, name, n + 1);
    c->principals_n++;
    return KL_OK;
}

static enum kl_config_section section_of(const char *word)
{
    for (size_t i = 1; i < sizeof section_names / sizeof section_names[0]; i++) {
        if (strcmp(section_names[i], word) == 0) {
            return (enum kl_config_section)i;
        }
    }
    return SECTION_NONE;
}

/* Starts a section. `title` is the trimmed text between the brackets; it is split in place into the
 * section type and the name. */
static enum kl_status begin_section(struct kl_config_parser *p, char *title)
{
    char *name = title + strcspn(title, blanks);
    enum kl_config_section section;
    enum kl_status st = end_section(p);

    if (st != KL_OK) {
        return st;
    }
    (void)snprintf(p->title, sizeof p->title, "%s", title);
    if (*name != '\0') {
        *name++ = '\0';
        name += strspn(name, blanks);
    }
    section = section_of(title);
    if (section == SECTION_NODE) {
        st = begin_node(p, name);
    } else if (section == SECTION_PRINCIPAL) {
        st = begin_principal(p, name);
    } else if (section == SECTION_REGION) {
        st = begin_region(p, name);
    } else if (section == SECTION_NONE || *name != '\0') {
        st = kl_config_bad(p, p->title[0] == '\0' ? "section" : p->title,
                           "unknown section: [cluster], [this], [region NAME], [node NAME] and "
                           "[principal NAME] are allowed");
    } else if ((p->sections & 1ull << section) != 0) {
        st = kl_config_bad(p, p->title, "this section appears twice");
    }
    p->sections |= 1ull << section;
    p->section = section;
    p->section_line = p->line;
    memset(p->seen, 0, sizeof p->seen);
    return st;
}

/* ---- lines ---- */

static void *section_base(const struct kl_config_parser *p)
{
    struct kl_config *c = p->config;

    switch (p->section) {
    case SECTION_NODE:
        return &c->nodes[c->nodes_n - 1];
    case SECTION_PRINCIPAL:
        return &c->principals[c->principals_n - 1];
    case SECTION_REGION:
        return &c->regions[c->regions_n - 1];
    default:
        return c;
    }
}

/* Writes the keys that a section accepts as a comma-separated list, for the "unknown key" error. */
static void list_keys(enum kl_config_section section, char *out, size_t out_len)
{
    size_t len = 0;

    out[0] = '\0';
    for (size_t i = 0; i < KEYS_N; i++) {
        if (keys[i].section == section && len < out_len) {
            int n = snprintf(out + len, out_len - len, "%s%s", len == 0 ? "" : ", ", keys[i].name);

            len += n > 0 ? (size_t)n : 0;
        }
    }
}

static enum kl_status parse_pair(struct kl_config_parser *p, const char *name, const char *value)
{
    char allowed[768];

    if (p->section == SECTION_NONE) {
        return kl_config_bad(p, name,
                             "this key appears before any section; start the file with [cluster]");
    }
    for (size_t i = 0; i < KEYS_N; i++) {
        const struct kl_config_key *key = &keys[i];

        if (key->section != p->section || strcmp(key->name, name) != 0) {
            continue;
        }
        if (p->seen[i]) {
            return kl_config_bad(p, name, "this key appears twice in [%s]", p->title);
        }
        p->seen[i] = true;
        p->lines[i] = p->line;
        return kl_config_set_value(p, key, value, (char *)section_base(p) + key->offset);
    }
    list_keys(p->section, allowed, sizeof allowed);
    return kl_config_bad(p, name, "unknown key in [%s]; the allowed keys are %s", p->title,
                         allowed);
}

/* Strips the comment and surrounding spaces from a line in place, and returns the remaining
 * text. */
static char *trim(char *line)
{
    size_t n;

    line += strspn(line, blanks);
    for (char *c = line; *c != '\0'; c++) {
        if ((*c == '#' || *c == ';') && (c == line || c[-1] == ' ' || c[-1] == '\t')) {
            *c = '\0';
            break;
        }
    }
    n = strlen(line);
    while (n != 0 && strchr(blanks, line[n - 1]) != NULL) {
        line[--n] = '\0';
    }
    return line;
}

static enum kl_status parse_line(struct kl_config_parser *p, char *line)
{
    char *equals;
    char *end;

    for (char *c = line; *c != '\0'; c++) {
        *c = *c == '\t' || *c == '\r' ? ' ' : *c;
    }
    if (kl_text_check(line, KL_CONFIG_LINE_MAX) != KL_OK) {
        return kl_config_bad(p, "line", "the line must be UTF-8 without control characters");
    }
    line = trim(line);
    if (*line == '\0') {
        return KL_OK;
    }
    if (*line == '[') {
        end = line + strlen(line) - 1;
        if (*end != ']') {
            return kl_config_bad(
                p, line,
                "a section header must have the form [NAME], with nothing after the bracket");
        }
        *end = '\0';
        return begin_section(p, trim(line + 1));
    }
    equals = strchr(line, '=');
    if (equals == NULL || equals == line) {
        return kl_config_bad(p, "line",
                             "the line must be `key = value`, a [section] header or a comment");
    }
    *equals = '\0';
    return parse_pair(p, trim(line), equals + 1 + strspn(equals + 1, blanks));
}

/* ---- checks across sections ---- */

const struct kl_config_node *kl_config_self(const struct kl_config *config)
{
    for (size_t i = 0; i < config->nodes_n; i++) {
        if (strcmp(config->nodes[i].name, config->self) == 0) {
            return &config->nodes[i];
        }
    }
    return NULL;
}

struct kl_log_options kl_config_log(const struct kl_config *config)
{
    return (struct kl_log_options){
        .to = (enum kl_log_to)config->log_to,
        .format = (enum kl_log_format)config->log_format,
        .path = config->log_to == KL_LOG_TO_FILE ? config->log_file : config->log_socket,
    };
}

static unsigned line_of(const struct kl_config_parser *p, enum kl_config_section section,
                        const char *name)
{
    for (size_t i = 0; i < KEYS_N; i++) {
        if (keys[i].section == section && strcmp(keys[i].name, name) == 0) {
            return p->lines[i];
        }
    }
    return p->line;
}

static bool port_is_drawn(const char *address)
{
    const char *colon = strrchr(address, ':');

    return strspn(colon + 1, "0") == strlen(colon + 1);
}

static enum kl_status check_nodes(struct kl_config_parser *p)
{
    const struct kl_config *c = p->config;

    if (kl_config_self(c) == NULL) {
        p->line = line_of(p, SECTION_THIS, "node");
        return kl_config_bad(p, "node", "there is no [node NAME] section for node %s", c->self);
    }
    for (size_t i = 0; i < c->nodes_n && (c->nodes_n > 1 || kl_config_joins(c)); i++) {
        if (port_is_drawn(c->nodes[i].client_address) || port_is_drawn(c->nodes[i].peer_address)) {
            return kl_config_bad(p, c->nodes[i].name,
                                 "port 0 is allowed only in a single-node cluster, because other "
                                 "nodes could not find a randomly chosen port");
        }
    }
    return KL_OK;
}

/* Checks the seal settings. A witness must have no seal file. Any other node needs seal_file (which
 * may be "off") or an HSM. */
static enum kl_status check_seal(struct kl_config_parser *p)
{
    struct kl_config *c = p->config;
    bool witness = kl_config_self(c)->witness;

    if (strcmp(c->seal_file, "off") == 0) {
        memset(c->seal_file, 0, sizeof c->seal_file);
        return KL_OK;
    }
    p->line = line_of(p, SECTION_THIS, "seal_file");
    if (witness && c->seal_file[0] != '\0') {
        return kl_config_bad(p, "seal_file",
                             "node %s is a witness and must not hold the key to the data that it "
                             "stores; remove seal_file",
                             c->self);
    }
    if (!witness && c->seal_file[0] == '\0' && c->pkcs11_module[0] == '\0') {
        p->line = line_of(p, SECTION_THIS, "node");
        return kl_config_bad(p, "seal_file",
                             "this required key is missing in [this]; set it to a path or to off, "
                             "or configure pkcs11_module");
    }
    return KL_OK;
}

/* Parses pkcs11_wrap_mechanism, which is hexadecimal because HSM vendors document it that way. */
static enum kl_status read_wrap_mechanism(struct kl_config_parser *p)
{
    const char *text = p->config->pkcs11_wrap_mechanism;
    const size_t digits =
        strncmp(text, "0x", 2) == 0 ? strspn(text + 2, "0123456789abcdefABCDEF") : 0;

    if (digits != 0 && digits <= 8 && text[2 + digits] == '\0') {
        p->config->pkcs11_wrap_number = strtoul(text, NULL, 16);
    }
    if (text[0] == '\0' || p->config->pkcs11_wrap_number != 0) {
        return KL_OK;
    }
    p->line = line_of(p, SECTION_THIS, "pkcs11_wrap_mechanism");
    return kl_config_bad(
        p, "pkcs11_wrap_mechanism",
        "the value must be a hexadecimal number from 0x1 to 0xffffffff, such as 0x80000171");
}

/* Checks the HSM settings and sets their defaults. An HSM needs a module, a PIN file, and either a
 * token label or a slot. */
static enum kl_status check_token(struct kl_config_parser *p)
{
    static const char *const others[] = {
        "pkcs11_token",    "pkcs11_slot",           "pkcs11_pin_file", "pkcs11_seal_key",
        "pkcs11_wrap_key", "pkcs11_wrap_mechanism", "pkcs11_token_iv"};
    struct kl_config *c = p->config;

    for (size_t i = 0; i < sizeof others / sizeof others[0] && c->pkcs11_module[0] == '\0'; i++) {
        if (line_of(p, SECTION_THIS, others[i]) != 0) {
            p->line = line_of(p, SECTION_THIS, others[i]);
            return kl_config_bad(p, others[i], "this key needs pkcs11_module in [this]");
        }
    }
    if (c->pkcs11_seal_key[0] == '\0') {
        (void)snprintf(c->pkcs11_seal_key, sizeof c->pkcs11_seal_key, "kluis-seal");
    }
    if (c->pkcs11_wrap_key[0] == '\0') {
        (void)snprintf(c->pkcs11_wrap_key, sizeof c->pkcs11_wrap_key, "kluis-wrap");
    } else if (strcmp(c->pkcs11_wrap_key, "off") == 0) {
        c->pkcs11_wrap_key[0] = '\0';
    }
    if (c->pkcs11_module[0] == '\0') {
        return KL_OK;
    }
    p->line = line_of(p, SECTION_THIS, "pkcs11_module");
    if (kl_config_self(c)->witness) {
        return kl_config_bad(
            p, "pkcs11_module",
            "node %s is a witness and must not hold keys; remove the pkcs11 settings", c->self);
    }
    if (strchr(c->pkcs11_module, '/') == NULL) {
        return kl_config_bad(p, "pkcs11_module",
                             "the value must be the path of a library, not only its name");
    }
    if ((c->pkcs11_token[0] != '\0') == (line_of(p, SECTION_THIS, "pkcs11_slot") != 0)) {
        return kl_config_bad(p, "pkcs11_module",
                             "set either pkcs11_token or pkcs11_slot in [this], but not both");
    }
    if (c->pkcs11_pin_file[0] == '\0') {
        return kl_config_bad(p, "pkcs11_module", "this key needs pkcs11_pin_file in [this]");
    }
    return strcmp(c->pkcs11_seal_key, c->pkcs11_wrap_key) != 0
               ? read_wrap_mechanism(p)
               : kl_config_bad(p, "pkcs11_wrap_key",
                               "the label must differ from the label in pkcs11_seal_key");
}

static enum kl_status check_https(struct kl_config_parser *p)
{
    const struct kl_config *c = p->config;
    char key[KL_CONFIG_KEY_SIZE];
    char why[KL_CONFIG_WHY_SIZE];

    if (c->listen_https[0] != '\0' && c->hosts.domain[0] == '\0' && !kl_config_joins(c)) {
        p->line = line_of(p, SECTION_THIS, "listen_https");
        return kl_config_bad(p, "listen_https",
                             "this key needs domain in [cluster], because HTTPS is served for host "
                             "names under that domain");
    }
    if ((c->https_cert_file[0] == '\0') != (c->https_key_file[0] == '\0')) {
        p->line = line_of(p, SECTION_THIS,
                          c->https_key_file[0] == '\0' ? "https_cert_file" : "https_key_file");
        return kl_config_bad(p, "https_cert_file",
                             "set both https_cert_file and https_key_file, or neither");
    }
    /* A joining node that has no domain yet checks its aliases when it inherits one. */
    if ((c->hosts.domain[0] != '\0' || !kl_config_joins(c)) &&
        kl_config_aliases_are_wrong(c, key, why)) {
        p->line = line_of(p, SECTION_CLUSTER, key);
        return kl_config_bad(p, key, "%s", why);
    }
    return KL_OK;
}

static enum kl_status check_log(struct kl_config_parser *p)
{
    const struct kl_config *c = p->config;
    const bool named = c->log_file[0] != '\0';

    if (named != (c->log_to == KL_LOG_TO_FILE)) {
        p->line = line_of(p, SECTION_THIS, named ? "log_file" : "log_to");
        return kl_config_bad(p, "log_file", "set both log_file and log_to = file, or neither");
    }
    if ((c->audit_to & KL_CONFIG_AUDIT_FILE) == 0 && line_of(p, SECTION_THIS, "audit_file") != 0 &&
        strcmp(c->audit_file, "off") != 0) {
        p->line = line_of(p, SECTION_THIS, "audit_file");
        return kl_config_bad(p, "audit_file",
                             "the node would not write this file, because audit_to lacks file; add "
                             "file to audit_to, or remove this line");
    }
    if (strcmp(c->log_file, c->audit_file) == 0) {
        p->line = line_of(p, SECTION_THIS, "log_file");
        return kl_config_bad(
            p, "log_file", "the path is the same as audit_file, which may hold only audit records");
    }
    return KL_OK;
}

/* Refuses a duration that would be over before emergency reads could start. */
static enum kl_status check_emergency(struct kl_config_parser *p)
{
    const struct kl_config *c = p->config;
    const unsigned after_ms = c->election_timeout_ms * KL_CONFIG_EMERGENCY_AFTER_PCT / 100;

    if (c->emergency_reads_ms == 0 || c->emergency_reads_ms > after_ms) {
        return KL_OK;
    }
    p->line = line_of(p, SECTION_CLUSTER, "emergency_reads");
    return kl_config_bad(p, "emergency_reads",
                         "the duration must exceed the %u ms after which emergency reads start; "
                         "write it like 15min or 4h, or write off",
                         after_ms);
}

/* Checks that a file without `join` has the required keys of [cluster]. */
static enum kl_status check_omitted(struct kl_config_parser *p)
{
    struct kl_config *c = p->config;

    if (kl_config_joins(c)) {
        return KL_OK;
    }
    for (size_t i = 0; i < KEYS_N; i++) {
        if (keys[i].required && kl_config_omits(c, i)) {
            p->line = p->cluster_line;
            return kl_config_bad(p, keys[i].name, "this required key is missing in [cluster]");
        }
    }
    c->omitted = 0;
    return KL_OK;
}

static enum kl_status check_whole(struct kl_config_parser *p)
{
    struct kl_config *c = p->config;
    enum kl_status st = end_section(p);

    st = st == KL_OK ? check_omitted(p) : st;
    for (enum kl_config_section s = SECTION_CLUSTER; s <= SECTION_PRINCIPAL && st == KL_OK; s++) {
        if ((p->sections & 1ull << s) == 0) {
            st = kl_config_bad(p, section_names[s], "the section [%s%s] is missing",
                               section_names[s], s >= SECTION_NODE ? " NAME" : "");
        }
    }
    if (st == KL_OK && c->day_ms != KL_DAY_MS && !c->test_cluster) {
        p->line = line_of(p, SECTION_CLUSTER, "day_ms");
        st = kl_config_bad(p, "day_ms",
                           "only test clusters may shorten the day (test_cluster = yes)");
    }
    if (st == KL_OK) {
        st = check_https(p);
    }
    if (st == KL_OK) {
        st = check_nodes(p);
    }
    if (st == KL_OK) {
        st = check_token(p);
    }
    if (st == KL_OK) {
        st = kl_config_check_regions(p);
    }
    st = st == KL_OK ? check_emergency(p) : st;
    return st == KL_OK ? check_seal(p) : st;
}

static enum kl_status set_defaults(struct kl_config_parser *p)
{
    struct kl_config *c = p->config;
    const struct kl_config_node *self = kl_config_self(c);

    assert(self != NULL); /* check_nodes() has verified that this node has a section. */
    if (c->listen_client[0] == '\0') {
        memcpy(c->listen_client, self->client_address, sizeof c->listen_client);
    }
    if (c->https_cert_file[0] == '\0') {
        memcpy(c->https_cert_file, c->cert_file, sizeof c->https_cert_file);
        memcpy(c->https_key_file, c->key_file, sizeof c->https_key_file);
    }
    if (c->listen_peer[0] == '\0') {
        memcpy(c->listen_peer, self->peer_address, sizeof c->listen_peer);
    }
    if (c->log_socket[0] == '\0') {
        (void)snprintf(c->log_socket, sizeof c->log_socket, "/run/systemd/journal/socket");
    }
    if (c->audit_file[0] == '\0') {
        int n = snprintf(c->audit_file, sizeof c->audit_file, "%s/audit.log", c->data_dir);

        if (n < 0 || (size_t)n >= sizeof c->audit_file) {
            return kl_config_bad(p, "data_dir",
                                 "the path is too long; it may have at most %zu bytes",
                                 sizeof c->audit_file - sizeof "/audit.log");
        }
    }
    return KL_OK;
}

static enum kl_status parse_text(struct kl_config_parser *p, const char *text)
{
    char line[KL_CONFIG_LINE_MAX + 1];
    enum kl_status st = KL_OK;

    while (*text != '\0' && st == KL_OK) {
        size_t n = strcspn(text, "\r\n");

        p->line++;
        if (n >= sizeof line) {
            return kl_config_bad(p, "line", "the line is longer than %d bytes", KL_CONFIG_LINE_MAX);
        }
        memcpy(line, text, n);
        line[n] = '\0';
        st = parse_line(p, line);
        text += n + (text[n] == '\0' ? 0 : text[n] == '\r' && text[n + 1] == '\n' ? 2 : 1);
    }
    return st;
}

enum kl_status kl_config_parse(const char *file, const char *text, struct kl_config *out, char *err,
                               size_t err_len)
{
    struct kl_config_parser p = {
        .file = file, .err = err, .err_len = err_len, .section = SECTION_NONE};
    enum kl_status st;

    p.config = kl_calloc(1, sizeof *p.config);
    if (p.config == NULL) {
        (void)snprintf(err, err_len, "%s: no memory to parse the configuration", file);
        return KL_NO_MEMORY;
    }
    p.config->day_ms = KL_DAY_MS;
    p.config->election_timeout_ms = 800;
    p.config->failback_after_ms = 30000;
    p.config->shred_within_ms = KL_SHRED_WITHIN_MS;
    p.config->verify_interval_ms = KL_DAY_MS;
    p.config->workers = 4;
    p.config->cache_bytes = 32 * KL_CONFIG_MIB;
    p.config->audit_file_bytes = 64 * KL_CONFIG_MIB;
    p.config->audit_files = 8;
    p.config->audit_long_term_bytes = 512 * KL_CONFIG_MIB;
    p.config->audit_long_term_days = 400;
    p.config->audit_to = KL_CONFIG_AUDIT_FILE;
    p.config->log_level = KL_LOG_INFO;
    p.config->slow_call_ms = 1000;
    st = parse_text(&p, strncmp(text, byte_order_mark, strlen(byte_order_mark)) == 0
                            ? text + strlen(byte_order_mark)
                            : text);
    if (st == KL_OK) {
        st = check_whole(&p);
    }
    if (st == KL_OK) {
        st = set_defaults(&p);
    }
    if (st == KL_OK) {
        st = check_log(&p); /* check_log() needs the default value of audit_file. */
    }
    if (st == KL_OK) {
        *out = *p.config;
    }
    kl_free(p.config);
    return st;
}

/* Reads the whole file into `text` and appends a NUL. */
static enum kl_status read_file(int fd, const char *path, struct kl_buf *text, char *err,
                                size_t err_len)
{
    enum { PART = 16384 };
    enum kl_status st = KL_OK;
    ssize_t got = 1;

    while (st == KL_OK && got != 0) {
        uint8_t part[PART];

        got = read(fd, part, sizeof part);
        if (got < 0 && errno == EINTR) {
            continue;
        }
        if (got < 0) {
            (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
            return KL_IO;
        }
        st = kl_buf_put(text, part, (size_t)got);
    }
    if (st == KL_OK) {
        st = kl_buf_put_u8(text, 0);
    }
    if (st == KL_TOO_LARGE) {
        (void)snprintf(err, err_len, "%s: the configuration file is larger than %u bytes", path,
                       KL_CONFIG_FILE_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s: no memory to read the configuration", path);
    } else if (strlen((const char *)text->ptr) + 1 != text->len) {
        (void)snprintf(err, err_len, "%s: the file " KL_TEXT_WIDE, path);
        st = KL_INVALID_ARGUMENT;
    }
    return st;
}

enum kl_status kl_config_load(const char *path, struct kl_config *out, char *err, size_t err_len)
{
    struct kl_buf text = KL_BUF(KL_CONFIG_FILE_MAX + 1);
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY);
    enum kl_status st;

    if (fd < 0) {
        (void)snprintf(err, err_len, "%s: %s", path, strerrordesc_np(errno));
        return KL_IO;
    }
    st = read_file(fd, path, &text, err, err_len);
    (void)close(fd);
    if (st == KL_OK) {
        st = kl_config_parse(path, (const char *)text.ptr, out, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_config_check_files(out, path, err, err_len);
    }
    kl_buf_wipe(&text);
    return st;
}
