/*
 * The stored form of a firewall's rules, which is a sequence of these:
 *
 *   offset  size
 *        0    16  the first address of the range (common/ip.h)
 *       16     1  the prefix length
 *       17     1  the length of the text, n
 *       18     n  the rule as it was written
 *
 * Every call on a vault's objects reads the rules, so they are one field and are already parsed.
 */
#ifndef KL_IP_RULES_H
#define KL_IP_RULES_H

#include "common/ip.h"
#include "common/limits.h"

#include <string.h>

enum { KL_IP_RULE_PREFIX_AT = 16, KL_IP_RULE_LENGTH_AT = 17, KL_IP_RULE_HEAD = 18 };

struct kl_ip_rule {
    struct kl_ip_range range;
    struct kl_bytes text;
};

/* Reads the first rule of *rules and advances past it. Returns false at the end, or if the rule is
 * malformed; *rules is then not empty. */
static inline bool kl_ip_rule_next(struct kl_bytes *rules, struct kl_ip_rule *out)
{
    const size_t n = rules->len < KL_IP_RULE_HEAD ? 0 : rules->ptr[KL_IP_RULE_LENGTH_AT];

    if (n == 0 || n > KL_IP_RULE_MAX || n > rules->len - KL_IP_RULE_HEAD) {
        return false;
    }
    memcpy(out->range.first.bytes, rules->ptr, KL_IP_RULE_PREFIX_AT);
    out->range.prefix = rules->ptr[KL_IP_RULE_PREFIX_AT];
    if (out->range.prefix > (kl_ip_is_v4(&out->range.first) ? 32u : 128u)) {
        return false;
    }
    out->text = kl_bytes_of(rules->ptr + KL_IP_RULE_HEAD, n);
    *rules = kl_bytes_of(out->text.ptr + n, rules->len - KL_IP_RULE_HEAD - n);
    return true;
}

/* Returns true if one of the rules has every address of the range. */
static inline bool kl_ip_rules_cover(struct kl_bytes rules, const struct kl_ip_range *range)
{
    struct kl_ip_rule rule;

    while (kl_ip_rule_next(&rules, &rule)) {
        if (rule.range.prefix <= range->prefix &&
            kl_ip_range_contains(&rule.range, &range->first)) {
            return true;
        }
    }
    return false;
}

#endif
