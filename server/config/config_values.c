/* Parses the values of the configuration file according to the kind of their key. */
#include "server/config/config_parse.h"

#include "common/fetch/allow_list.h"
#include "common/fetch/fetch.h"
#include "common/names.h"
#include "common/proxies.h"

#include <assert.h>
#include <fnmatch.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

enum {
    SHOWN_MAX = 64, /* An error message quotes at most this many bytes of an invalid value. */
};

static const char blanks[] = KL_CONFIG_BLANKS;

enum kl_status kl_config_bad(const struct kl_config_parser *p, const char *key, const char *format,
                             ...)
{
    int n = snprintf(p->err, p->err_len, "%s:%u: %s: ", p->file, p->line == 0 ? 1 : p->line, key);
    va_list args;

    if (n >= 0 && (size_t)n < p->err_len) {
        va_start(args, format);
        (void)vsnprintf(p->err + n, p->err_len - (size_t)n, format, args);
        va_end(args);
    }
    return KL_INVALID_ARGUMENT;
}

/* Rejects a value and quotes it. The explanation is `lead` followed by `rule`. */
static enum kl_status reject(const struct kl_config_parser *p, const struct kl_config_key *key,
                             const char *value, const char *lead, const char *rule)
{
    return kl_config_bad(p, key->name, "\"%.*s%s\" is not allowed: %s%s", SHOWN_MAX, value,
                         strlen(value) > SHOWN_MAX ? "..." : "", lead, rule);
}

static enum kl_status bad_value(const struct kl_config_parser *p, const struct kl_config_key *key,
                                const char *value, const char *allowed)
{
    return reject(p, key, value, "the value must be ", allowed);
}

/* ---- values ---- */

static enum kl_status set_text(const struct kl_config_parser *p, const struct kl_config_key *key,
                               const char *value, char *to)
{
    size_t n = strlen(value);

    if (n >= key->size) {
        return kl_config_bad(p, key->name, "the value is longer than %zu bytes", key->size - 1);
    }
    memcpy(to, value, n + 1);
    return KL_OK;
}

static bool all_of(const char *text, size_t n, const char *allowed)
{
    return strspn(text, allowed) >= n;
}

static bool is_one_of(const char *value, const char *const *words)
{
    while (*words != NULL && strcasecmp(*words, value) != 0) {
        words++;
    }
    return *words != NULL;
}

/* Refuses a word that is meant to turn a setting off, but would become a name. */
static enum kl_status check_not_off(const struct kl_config_parser *p,
                                    const struct kl_config_key *key, const char *value)
{
    static const char *const words[] = {"off", "none", "no",      "false",    "null",
                                        "nil", "0",    "disable", "disabled", NULL};
    static const char *const with_off[] = {"audit_file", "seal_file", "pkcs11_wrap_key", NULL};
    const bool has_off = is_one_of(key->name, with_off);

    if (!is_one_of(value, words) || (has_off && strcmp(value, "off") == 0)) {
        return KL_OK;
    }
    return reject(p, key, value, "it would be used as a name; ",
                  has_off         ? "to turn this setting off, write off"
                  : key->required ? "this setting cannot be turned off"
                                  : "for the default, remove this line");
}

bool kl_config_looks_like_key(const char *value)
{
    enum { HEX_DIGITS_MIN = 32 };
    bool has_digits = false;

    for (const char *at = value; *at != '\0' && !has_digits; at++) {
        has_digits = all_of(at, HEX_DIGITS_MIN, "0123456789abcdefABCDEF");
    }
    return strstr(value, "-----BEGIN") != NULL || strstr(value, "kluis-share.") != NULL ||
           (has_digits && strchr(value, '/') == NULL);
}

/* Refuses what a shell or another program would interpret. Such a file can be named as ./NAME. */
static enum kl_status set_path(const struct kl_config_parser *p, const struct kl_config_key *key,
                               const char *value, char *to)
{
    static const char *const words[] = {"on",      "yes",      "true",    "1",      "enable",
                                        "enabled", "auto",     "-",       "stdout", "stderr",
                                        "syslog",  "journald", "default", NULL};
    const char *comma = strrchr(value, ',');

    if (kl_config_looks_like_key(value)) {
        return kl_config_bad(p, key->name,
                             "the value looks like a key or a certificate; save it in a file, and "
                             "write that file's path here");
    }
    if (value[0] == '"' || value[0] == '\'') {
        return kl_config_bad(p, key->name, "the path must not be in quotes; remove them");
    }
    if (value[0] == '~' || value[0] == '$' || fnmatch("*$[{A-Z_]*", value, 0) == 0) {
        return reject(p, key, value, "", "~ and variables are not expanded; write the full path");
    }
    if (strstr(value, "://") != NULL) { /* A URL is not quoted, because it may have a password. */
        return kl_config_bad(p, key->name, "the value must be a local path, and not a URL");
    }
    if (is_one_of(value, words) ||
        (comma != NULL && is_one_of(comma + 1 + strspn(comma + 1, " "), words))) {
        return reject(p, key, value, "it would be used as the name of a file; ",
                      strcmp(key->name, "audit_file") == 0 ? "write a path, or set audit_to"
                      : strcmp(key->name, "log_file") == 0 ? "write a path, or set log_to"
                                                           : "write a path");
    }
    return check_not_off(p, key, value) == KL_OK ? set_text(p, key, value, to)
                                                 : KL_INVALID_ARGUMENT;
}

static enum kl_status set_name(const struct kl_config_parser *p, const struct kl_config_key *key,
                               const char *value, char *to)
{
    const char *limit = "";
    enum kl_status st = key->kind == KIND_UUID ? kl_subscription_check(value, &limit)
                                               : kl_location_check(value, &limit);

    if (st != KL_OK) {
        return reject(p, key, value, "", limit);
    }
    st = set_text(p, key, value, to);
    if (st == KL_OK && key->kind == KIND_UUID) {
        kl_name_fold(value, to, key->size); /* Lower case lets UUIDs be compared byte by byte. */
    }
    return st;
}

/* Returns the length of the first n bytes of the text without the blanks at their end. */
static size_t trimmed_len(const char *text, size_t n)
{
    while (n != 0 && strchr(blanks, text[n - 1]) != NULL) {
        n--;
    }
    return n;
}

/* Returns true for "host:port", "192.0.2.1:port" or "[2001:db8::1]:port". */
static bool is_address(const char *value)
{
    static const char host_chars[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                     "0123456789.-_";
    const char *colon = strrchr(value, ':');
    uint64_t port;
    size_t n;

    if (colon == NULL || kl_number_parse(colon + 1, 0, 65535, &port) != KL_OK) {
        return false;
    }
    n = (size_t)(colon - value);
    if (n >= 4 && value[0] == '[' && value[n - 1] == ']') {
        return all_of(value + 1, n - 2, "0123456789abcdefABCDEF:.%");
    }
    return n != 0 && all_of(value, n, host_chars);
}

static enum kl_status set_addresses(const struct kl_config_parser *p,
                                    const struct kl_config_key *key, const char *value,
                                    char to[KL_CONFIG_JOIN_MAX][KL_CONFIG_ADDRESS_LEN])
{
    const char *at = value;

    for (size_t i = 0; i < KL_CONFIG_JOIN_MAX; i++) {
        const size_t len = strcspn(at, ",");
        const size_t n = trimmed_len(at, len);

        if (n >= sizeof to[i]) {
            return kl_config_bad(p, key->name, "an address is longer than %zu bytes",
                                 sizeof to[i] - 1);
        }
        memcpy(to[i], at, n);
        to[i][n] = '\0';
        if (!is_address(to[i])) {
            return bad_value(p, key, value,
                             "HOST:PORT or [ADDRESS]:PORT, or several separated by commas");
        }
        if (at[len] == '\0') {
            return KL_OK;
        }
        at += len + 1 + strspn(at + len + 1, blanks);
    }
    return kl_config_bad(p, key->name, "at most %d addresses are allowed", KL_CONFIG_JOIN_MAX);
}

/* Returns true for a domain name: dot-separated labels of letters, digits and dashes. */
static bool is_domain(const char *value)
{
    size_t n = strlen(value);

    return n <= KL_DOMAIN_MAX &&
           all_of(value, n,
                  "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                  "0123456789.-") &&
           strstr(value, "..") == NULL && value[0] != '.' && value[0] != '-' &&
           value[n - 1] != '.' && value[n - 1] != '-';
}

/* Returns true for an HTTP or HTTPS URL to which a path can be appended. */
static bool is_base_url(const char *value)
{
    const char *host = strncmp(value, "http://", 7) == 0    ? value + 7
                       : strncmp(value, "https://", 8) == 0 ? value + 8
                                                            : "";

    return host[0] != '\0' && host[0] != '/' && host[0] != ':' &&
           strspn(host, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:/[]") ==
               strlen(host);
}

static enum kl_status set_folded(const struct kl_config_parser *p, const struct kl_config_key *key,
                                 const char *value, char *to)
{
    enum kl_status st = set_text(p, key, value, to);

    if (st == KL_OK) {
        kl_name_fold(value, to, key->size);
    }
    return st;
}

/* Returns true for a DNS name of several labels that is not an IPv4 address. */
static bool is_alias(const char *name)
{
    const char *last = strrchr(name, '.');

    return last != NULL && is_domain(name) && !all_of(last + 1, strlen(last + 1), "0123456789");
}

/* Parses a list of host names, and stores it in lower case and without blanks. The value "off" is
 * the empty list, with which a joined node overrides the list that it has inherited. */
static enum kl_status set_hosts(const struct kl_config_parser *p, const struct kl_config_key *key,
                                const char *value, char *to)
{
    char list[KL_ALIASES_MAX + 1];
    char *rest = list;
    size_t len = 0;
    enum kl_status st;

    assert(key->size == sizeof list);
    if (strcmp(value, "off") == 0) {
        return KL_OK;
    }
    st = set_folded(p, key, value, list);
    while (st == KL_OK && rest != NULL) {
        char *name = strsep(&rest, ",");

        name += strspn(name, blanks);
        name[trimmed_len(name, strlen(name))] = '\0';
        if (!is_alias(name)) {
            return bad_value(p, key, value,
                             "off, or DNS names such as vault.azure.net that are separated by "
                             "commas, without https://, a port or a wildcard");
        }
        len += (size_t)snprintf(to + len, key->size - len, "%s%s", len == 0 ? "" : ",", name);
    }
    return st;
}

bool kl_config_aliases_are_wrong(const struct kl_config *c, char key[KL_CONFIG_KEY_SIZE],
                                 char why[KL_CONFIG_WHY_SIZE])
{
    struct kl_host alias;
    struct kl_host other;

    for (unsigned front = 0; front < KL_FRONTS_N && c->hosts.domain[0] == '\0'; front++) {
        if (c->hosts.aliases[front][0] != '\0') {
            (void)snprintf(key, KL_CONFIG_KEY_SIZE, "%s_aliases", kl_front_label(front));
            (void)snprintf(why, KL_CONFIG_WHY_SIZE,
                           "this key needs domain in [cluster], because an alias stands for a "
                           "host name under that domain");
            return true;
        }
    }
    if (!kl_host_names_conflict(&c->hosts, &alias, &other)) {
        return false;
    }
    (void)snprintf(key, KL_CONFIG_KEY_SIZE, "%s_aliases", kl_front_label(alias.front));
    (void)snprintf(why, KL_CONFIG_WHY_SIZE,
                   "a host name can serve only one API, but the %s API would have %s%s and the %s "
                   "API has %s%s; choose another alias",
                   kl_front_label(alias.front), alias.front == KL_FRONT_VAULT ? "*." : "",
                   alias.name, kl_front_label(other.front),
                   other.front == KL_FRONT_VAULT ? "*." : "", other.name);
    return true;
}

static enum kl_status set_proxies(const struct kl_config_parser *p, const struct kl_config_key *key,
                                  const char *value, char *to)
{
    struct kl_proxies proxies;
    char problem[256];

    if (kl_proxies_parse(value, &proxies, problem, sizeof problem) != KL_OK) {
        return kl_config_bad(p, key->name, "%s", problem);
    }
    return set_text(p, key, value, to);
}

static enum kl_status set_origins(const struct kl_config_parser *p, const struct kl_config_key *key,
                                  const char *value, char *to)
{
    size_t len = 0;
    const char *entry = kl_allow_list_invalid(value, &len);
    char why[200];

    if (entry != NULL && !kl_fetch_load(why, sizeof why)) {
        return kl_config_bad(p, key->name, "%s", why);
    }
    if (entry != NULL) {
        return kl_config_bad(p, key->name,
                             "\"%.*s\" is not allowed: an entry must be https://HOST[:PORT] or "
                             "http://HOST[:PORT], without a path or wildcard",
                             (int)(len < 80 ? len : 80), entry);
    }
    return set_text(p, key, value, to);
}

static enum kl_status set_switch(const struct kl_config_parser *p, const struct kl_config_key *key,
                                 const char *value, bool *to)
{
    bool yes = strcmp(value, "yes") == 0;

    if (!yes && strcmp(value, "no") != 0) {
        return bad_value(p, key, value, "yes or no");
    }
    *to = yes;
    return KL_OK;
}

struct unit {
    const char *suffix;
    uint64_t factor;
};

static const struct unit units_ms[] = {
    {"", 1}, {"ms", 1}, {"s", 1000}, {"min", 60000}, {"h", 3600000}};
static const struct unit units_bytes[] = {
    {"", 1}, {"KiB", 1ull << 10}, {"MiB", 1ull << 20}, {"GiB", 1ull << 30}};
static const struct unit units_none[] = {{"", 1}};

/* Parses a number followed by one of the units. Spaces between the two are allowed. */
static bool parse_number(const char *value, const struct unit *units, size_t units_n, uint64_t *out)
{
    size_t digits = strspn(value, "0123456789");
    const char *suffix = value + digits;
    char text[24];
    uint64_t n;

    if (digits == 0 || digits >= sizeof text) {
        return false;
    }
    memcpy(text, value, digits);
    text[digits] = '\0';
    suffix += strspn(suffix, blanks);
    for (size_t i = 0; i < units_n; i++) {
        if (strcmp(suffix, units[i].suffix) == 0) {
            if (kl_number_parse(text, 0, UINT64_MAX / units[i].factor, &n) != KL_OK) {
                return false;
            }
            *out = n * units[i].factor;
            return true;
        }
    }
    return false;
}

static void store_number(const struct kl_config_key *key, uint64_t n, void *to)
{
    if (key->size == sizeof(uint64_t)) {
        memcpy(to, &n, sizeof n);
    } else {
        unsigned small = (unsigned)n;

        static_assert(sizeof(size_t) == sizeof(uint64_t),
                      "size_t values are stored as 64-bit numbers");
        assert(key->size == sizeof small && n <= UINT32_MAX);
        memcpy(to, &small, sizeof small);
    }
}

/* Writes the range of a duration. A long limit is also given in hours, the largest unit. */
static void describe_durations(const struct kl_config_key *key, char *out, size_t len)
{
    enum { HOUR_MS = 3600000 };
    char hours[48] = "";

    if (key->max > HOUR_MS) {
        (void)snprintf(hours, sizeof hours, "; the longest is %" PRIu64 "h", key->max / HOUR_MS);
    }
    (void)snprintf(out, len,
                   "%" PRIu64 " to %" PRIu64 " milliseconds, written like 800, 800ms, 1s or 1h%s",
                   key->min, key->max, hours);
}

static enum kl_status set_number(const struct kl_config_parser *p, const struct kl_config_key *key,
                                 const char *value, void *to)
{
    char allowed[128];
    bool ok = false;
    uint64_t n = 0;

    if (key->kind == KIND_MS) {
        ok = strcmp(value, "off") == 0 || /* This means 0, which few keys allow. */
             parse_number(value, units_ms, sizeof units_ms / sizeof units_ms[0], &n);
        describe_durations(key, allowed, sizeof allowed);
    } else if (key->kind == KIND_BYTES) {
        ok = parse_number(value, units_bytes, sizeof units_bytes / sizeof units_bytes[0], &n);
        (void)snprintf(allowed, sizeof allowed,
                       "%llu MiB to %llu MiB, written like 33554432, 32MiB or 1GiB",
                       key->min / KL_CONFIG_MIB, key->max / KL_CONFIG_MIB);
    } else {
        ok = parse_number(value, units_none, 1, &n);
        (void)snprintf(allowed, sizeof allowed, "%" PRIu64 " to %" PRIu64, key->min, key->max);
    }
    if (!ok || n < key->min || n > key->max) {
        return bad_value(p, key, value, allowed);
    }
    store_number(key, n, to);
    return KL_OK;
}

static enum kl_status set_digest(const struct kl_config_parser *p, const struct kl_config_key *key,
                                 const char *value, uint8_t *to)
{
    static const uint8_t none[32];

    if (kl_hex_decode(value, to, key->size) != KL_OK || memcmp(to, none, sizeof none) == 0) {
        return kl_config_bad(p, key->name,
                             "the value must be the SHA-256 of a bearer token, as %zu hex digits",
                             2 * key->size);
    }
    return KL_OK;
}

static enum kl_status set_permissions(const struct kl_config_parser *p,
                                      const struct kl_config_key *key, const char *value,
                                      uint64_t *to)
{
    if (kl_permissions_parse(value, to) != KL_OK) {
        return bad_value(
            p, key, value,
            "permissions separated by commas: *, a family such as \"secrets/\", or names such as "
            "\"secrets/get\"; purge must be named explicitly (\"secrets/purge\")");
    }
    return KL_OK;
}

/* ---- keywords ---- */

static const char *const *words_of(enum kl_config_kind kind)
{
    static const char *const formats[] = {"kluis", "azure", NULL};
    static const char *const losses[] = {"withhold", "count", "refuse", NULL};
    static const char *const sinks[] = {"file", "syslog", "stdout", NULL};
    static const char *const profiles[] = {"generous", "azure", NULL};
    static const char *const log_sinks[] = {"stderr", "file", "journald", NULL};
    static const char *const log_formats[] = {"text", "json", NULL};

    return kind == KIND_AUDIT_FORMAT ? formats
           : kind == KIND_AUDIT_LOSS ? losses
           : kind == KIND_THROTTLE   ? profiles
           : kind == KIND_LOG_TO     ? log_sinks
           : kind == KIND_LOG_FORMAT ? log_formats
                                     : sinks;
}

/* Returns the index of the n-byte word in `words`, or -1 if it is not listed. */
static int place_of(const char *const *words, const char *word, size_t n)
{
    for (int i = 0; words[i] != NULL; i++) {
        if (strlen(words[i]) == n && memcmp(words[i], word, n) == 0) {
            return i;
        }
    }
    return -1;
}

static void list_words(const char *const *words, const char *before_last, char *out, size_t out_len)
{
    (void)snprintf(out, out_len, "%s", words[0]);
    for (size_t i = 1; words[i] != NULL; i++) {
        const size_t n = strlen(out);

        (void)snprintf(out + n, out_len - n, "%s%s", words[i + 1] == NULL ? before_last : ", ",
                       words[i]);
    }
}

/* Parses one keyword or, for KIND_AUDIT_TO, a comma-separated list of keywords. */
static enum kl_status set_words(const struct kl_config_parser *p, const struct kl_config_key *key,
                                const char *value, unsigned *to)
{
    const bool many = key->kind == KIND_AUDIT_TO;
    const char *const *words = words_of(key->kind);
    char allowed[64] = "";
    unsigned found = 0;

    for (const char *at = value; at != NULL;) {
        const char *comma = many ? strchr(at, ',') : NULL;
        const size_t len = comma == NULL ? strlen(at) : (size_t)(comma - at);
        const int place = place_of(words, at, trimmed_len(at, len));

        if (place < 0) {
            list_words(words, " or ", allowed, sizeof allowed);
            return bad_value(p, key, value, allowed);
        }
        found = many ? found | 1u << place : (unsigned)place;
        at = comma == NULL ? NULL : comma + 1 + strspn(comma + 1, blanks);
    }
    *to = found;
    return KL_OK;
}

enum kl_status kl_config_set_value(const struct kl_config_parser *p,
                                   const struct kl_config_key *key, const char *value, void *to)
{
    if (*value == '\0') {
        return kl_config_bad(p, key->name, "this key has no value");
    }
    switch (key->kind) {
    case KIND_LOCATION:
    case KIND_UUID:
        return set_name(p, key, value, to);
    case KIND_TEXT:
        return set_text(p, key, value, to);
    case KIND_LABEL:
        return check_not_off(p, key, value) == KL_OK ? set_text(p, key, value, to)
                                                     : KL_INVALID_ARGUMENT;
    case KIND_PATH:
        return set_path(p, key, value, to);
    case KIND_ADDRESS:
        return is_address(value)
                   ? set_text(p, key, value, to)
                   : bad_value(p, key, value, "HOST:PORT, or [ADDRESS]:PORT for IPv6");
    case KIND_ADDRESSES:
        return set_addresses(p, key, value, to);
    case KIND_PROXIES:
        return set_proxies(p, key, value, to);
    case KIND_ORIGINS:
        return set_origins(p, key, value, to);
    case KIND_DOMAIN:
        return check_not_off(p, key, value) != KL_OK ? KL_INVALID_ARGUMENT
               : is_domain(value)                    ? set_folded(p, key, value, to)
                                  : bad_value(p, key, value, "a domain name such as kluis.example");
    case KIND_HOSTS:
        return set_hosts(p, key, value, to);
    case KIND_URL:
        return is_base_url(value)
                   ? set_text(p, key, value, to)
                   : bad_value(p, key, value, "a URL such as http://crl.example.org:7402");
    case KIND_SWITCH:
        return set_switch(p, key, value, to);
    case KIND_MS:
    case KIND_BYTES:
    case KIND_NUMBER:
        return set_number(p, key, value, to);
    case KIND_LEVEL:
        return kl_log_level_parse(value, to) == KL_OK
                   ? KL_OK
                   : bad_value(p, key, value, "error, warn, info or debug");
    case KIND_DIGEST:
        return set_digest(p, key, value, to);
    case KIND_PERMISSIONS:
        return set_permissions(p, key, value, to);
    case KIND_AUDIT_FORMAT:
    case KIND_AUDIT_LOSS:
    case KIND_THROTTLE:
    case KIND_LOG_TO:
    case KIND_LOG_FORMAT:
    case KIND_AUDIT_TO:
        return set_words(p, key, value, to);
    }
    return KL_INTERNAL;
}
