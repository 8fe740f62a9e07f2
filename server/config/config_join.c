/* Passes the settings of [cluster] from a member to a node whose file has `join`, and compares
 * them with those of a backup. */
#include "server/config/config_parse.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

static const char equals[] = " = ";

bool kl_config_joins(const struct kl_config *config)
{
    return config->join[0][0] != '\0';
}

bool kl_config_omits(const struct kl_config *config, size_t row)
{
    return row < 64 && (config->omitted & 1ull << row) != 0;
}

static uint64_t number_at(const struct kl_config_key *key, const char *at)
{
    uint64_t wide = 0;
    unsigned narrow = 0;

    if (key->size == sizeof wide) {
        memcpy(&wide, at, sizeof wide);
        return wide;
    }
    memcpy(&narrow, at, sizeof narrow);
    return narrow;
}

void kl_config_shared(const struct kl_config *config, bool only_omitted,
                      char out[KL_CONFIG_SHARED_LEN])
{
    size_t keys_n;
    const struct kl_config_key *keys = kl_config_keys(&keys_n);
    size_t len = 0;

    out[0] = '\0';
    for (size_t i = 0; i < keys_n; i++) {
        const char *value = (const char *)config + keys[i].offset;
        char number[24];

        if (!kl_config_is_shared(&keys[i]) || (only_omitted && !kl_config_omits(config, i))) {
            continue;
        }
        if (keys[i].kind == KIND_SWITCH) {
            value = *value != 0 ? "yes" : "no";
        } else if (keys[i].kind == KIND_MS) {
            (void)snprintf(number, sizeof number, "%" PRIu64, number_at(&keys[i], value));
            value = number;
        }
        if (value[0] != '\0') {
            len += (size_t)snprintf(out + len, KL_CONFIG_SHARED_LEN - len, "%s%s%s\n", keys[i].name,
                                    equals, value);
            assert(len < KL_CONFIG_SHARED_LEN);
        }
    }
}

/* Copies the value of a key from the text of kl_config_shared(). Returns false if it has none. */
static bool find_value(const char *shared, const char *name, char value[KL_CONFIG_SHARED_LEN])
{
    const size_t n = strlen(name);

    while (*shared != '\0') {
        const size_t len = strcspn(shared, "\n");

        if (strncmp(shared, name, n) == 0 && strncmp(shared + n, equals, strlen(equals)) == 0) {
            (void)snprintf(value, KL_CONFIG_SHARED_LEN, "%.*s", (int)(len - n - strlen(equals)),
                           shared + n + strlen(equals));
            return true;
        }
        shared += len + (shared[len] == '\n' ? 1 : 0);
    }
    return false;
}

void kl_config_compare_shared(const struct kl_config *config, const char *shared, bool partial,
                              void (*fn)(void *arg, const char *key, const char *own,
                                         const char *other),
                              void *arg)
{
    size_t keys_n;
    const struct kl_config_key *keys = kl_config_keys(&keys_n);
    char text[KL_CONFIG_SHARED_LEN];

    kl_config_shared(config, false, text);
    for (size_t i = 0; i < keys_n; i++) {
        char own[KL_CONFIG_SHARED_LEN] = "";
        char other[KL_CONFIG_SHARED_LEN] = "";

        if (!kl_config_is_shared(&keys[i]) || kl_config_omits(config, i)) {
            continue;
        }
        (void)find_value(text, keys[i].name, own);
        if ((find_value(shared, keys[i].name, other) || !partial) && strcasecmp(own, other) != 0) {
            fn(arg, keys[i].name, own, other);
        }
    }
}

/* Repeats the checks of the parser that depend on an inherited key. */
static enum kl_status check_inherited(const struct kl_config *c, char *err, size_t err_len)
{
    char key[KL_CONFIG_KEY_SIZE];
    char why[KL_CONFIG_WHY_SIZE];

    if (c->listen_https[0] != '\0' && c->hosts.domain[0] == '\0') {
        (void)snprintf(err, err_len,
                       "listen_https: this key needs domain in [cluster], and the member that was "
                       "asked has none; set domain on all nodes, or remove listen_https");
        return KL_INVALID_ARGUMENT;
    }
    if (kl_config_aliases_are_wrong(c, key, why)) {
        (void)snprintf(err, err_len, "%s: %s", key, why);
        return KL_INVALID_ARGUMENT;
    }
    if (c->day_ms != KL_DAY_MS && !c->test_cluster) {
        (void)snprintf(err, err_len,
                       "test_cluster: the cluster has a shortened day, so this key must be yes");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

enum kl_status kl_config_inherit(struct kl_config *config, const char *source, const char *shared,
                                 char *err, size_t err_len)
{
    const struct kl_config_parser p = {
        .file = source, .err = err, .err_len = err_len, .config = config};
    size_t keys_n;
    const struct kl_config_key *keys = kl_config_keys(&keys_n);
    char value[KL_CONFIG_SHARED_LEN];
    enum kl_status st = KL_OK;

    for (size_t i = 0; i < keys_n && st == KL_OK; i++) {
        if (!kl_config_omits(config, i)) {
            continue;
        }
        if (find_value(shared, keys[i].name, value)) {
            st = kl_config_set_value(&p, &keys[i], value, (char *)config + keys[i].offset);
        } else if (keys[i].required) {
            st = kl_config_bad(&p, keys[i].name, "this required key is missing in [cluster]");
        }
    }
    return st == KL_OK ? check_inherited(config, err, err_len) : st;
}
