/* Reads, checks and changes the stored form of a vault's firewall (firewall.h). */
#include "server/core/records/firewall.h"

#include <string.h>

size_t kl_ip_rule_put(const struct kl_ip_rule *rule, uint8_t *to)
{
    memcpy(to, rule->range.first.bytes, KL_IP_RULE_PREFIX_AT);
    to[KL_IP_RULE_PREFIX_AT] = (uint8_t)rule->range.prefix;
    to[KL_IP_RULE_LENGTH_AT] = (uint8_t)rule->text.len;
    memcpy(to + KL_IP_RULE_HEAD, rule->text.ptr, rule->text.len);
    return KL_IP_RULE_HEAD + rule->text.len;
}

size_t kl_ip_rules_count(ProtobufCBinaryData rules)
{
    struct kl_bytes rest = kl_bytes_of(rules.data, rules.len);
    struct kl_ip_rule rule;
    size_t n = 0;

    while (kl_ip_rule_next(&rest, &rule)) {
        n++;
    }
    return rest.len == 0 ? n : SIZE_MAX;
}

/* The handler accepts two words for each setting, in any case. Their first letters differ. */
static bool starts_with_d(const char *setting)
{
    return setting[0] == 'D' || setting[0] == 'd';
}

bool kl_firewall_denies(const Kluis__Store__Firewall *firewall)
{
    return firewall != NULL && starts_with_d(firewall->default_action);
}

bool kl_firewall_is_disabled(const Kluis__Store__Firewall *firewall)
{
    return firewall != NULL && starts_with_d(firewall->public_network_access);
}

bool kl_firewall_is_closed(const Kluis__Store__Firewall *firewall)
{
    return kl_firewall_denies(firewall) || kl_firewall_is_disabled(firewall);
}

bool kl_firewall_valid(const Kluis__Store__Firewall *firewall)
{
    return firewall == NULL || kl_ip_rules_count(firewall->ip_rules) <= KL_IP_RULES_MAX;
}

/* Returns true if one of the well-formed rules has exactly this range. */
static bool has_range(ProtobufCBinaryData rules, const struct kl_ip_range *range)
{
    for (size_t at = 0; at < rules.len;
         at += KL_IP_RULE_HEAD + rules.data[at + KL_IP_RULE_LENGTH_AT]) {
        if (rules.data[at + KL_IP_RULE_PREFIX_AT] == range->prefix &&
            memcmp(rules.data + at, range->first.bytes, KL_IP_RULE_PREFIX_AT) == 0) {
            return true;
        }
    }
    return false;
}

/* Appends the rules of `from` whose range is not in *except, which may be `to` itself. */
static void append(ProtobufCBinaryData *to, ProtobufCBinaryData from,
                   const ProtobufCBinaryData *except)
{
    struct kl_bytes rest = kl_bytes_of(from.data, from.len);
    struct kl_ip_rule rule;

    while (kl_ip_rule_next(&rest, &rule)) {
        if (!has_range(*except, &rule.range)) {
            to->len += kl_ip_rule_put(&rule, to->data + to->len);
        }
    }
}

static void set_if_given(char **setting, char *given)
{
    if (given[0] != '\0') {
        *setting = given;
    }
}

enum kl_status kl_firewall_change(struct kl_arena *arena, const Kluis__Log__VaultUpdate *op,
                                  Kluis__Store__VaultRecord *vault)
{
    static const Kluis__Store__Firewall none = KLUIS__STORE__FIREWALL__INIT;
    const Kluis__Store__Firewall *old = vault->firewall == NULL ? &none : vault->firewall;
    const Kluis__Store__Firewall *given = op->firewall;
    Kluis__Store__Firewall *next =
        kl_arena_alloc(arena, sizeof *next + old->ip_rules.len + given->ip_rules.len);

    if (next == NULL) {
        return KL_NO_MEMORY;
    }
    *next = *old;
    /* A vault without a firewall keeps its bypass setting among the properties that are only
     * stored. The new firewall takes it over. */
    for (size_t i = 0; vault->firewall == NULL && i < vault->n_written; i++) {
        if (strcmp(vault->written[i]->key, "properties.networkAcls.bypass") == 0) {
            next->bypass = vault->written[i]->value;
        }
    }
    set_if_given(&next->default_action, given->default_action);
    set_if_given(&next->bypass, given->bypass);
    set_if_given(&next->public_network_access, given->public_network_access);
    if (op->replace_ip_rules) {
        next->ip_rules = given->ip_rules;
    } else {
        next->ip_rules = (ProtobufCBinaryData){0, (uint8_t *)(next + 1)};
        append(&next->ip_rules, old->ip_rules, &op->remove_ip_rules);
        append(&next->ip_rules, given->ip_rules, &next->ip_rules);
    }
    vault->firewall = next;
    return KL_OK;
}
