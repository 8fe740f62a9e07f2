/* Checks and changes the stored form of a vault's firewall. common/ip_rules.h has that of its
 * rules, which the state machine only compares. */
#ifndef KL_CORE_RECORDS_FIREWALL_H
#define KL_CORE_RECORDS_FIREWALL_H

#include "common/arena.h"
#include "common/ip_rules.h"

#include "command.pb-c.h"

enum { KL_IP_RULES_BYTES_MAX = KL_IP_RULES_MAX * (KL_IP_RULE_HEAD + KL_IP_RULE_MAX) };

/* Writes a rule to `to`, which has room for KL_IP_RULE_HEAD bytes and the text. Returns its
 * size. */
size_t kl_ip_rule_put(const struct kl_ip_rule *rule, uint8_t *to);
/* Returns the number of rules, or SIZE_MAX if one is malformed. */
size_t kl_ip_rules_count(ProtobufCBinaryData rules);

/* Return true if the default action is Deny, and if public network access is disabled. Both accept
 * NULL. */
bool kl_firewall_denies(const Kluis__Store__Firewall *firewall);
bool kl_firewall_is_disabled(const Kluis__Store__Firewall *firewall);
/* Returns true if the firewall can refuse a client. Accepts NULL. */
bool kl_firewall_is_closed(const Kluis__Store__Firewall *firewall);

/* Returns true if the firewall is NULL, or its rules are well-formed and within their limits. */
bool kl_firewall_valid(const Kluis__Store__Firewall *firewall);

/* Applies the firewall fields of a valid update to the vault, in memory of the arena. The result
 * may have too many rules. Returns KL_OK or KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_firewall_change(struct kl_arena *arena,
                                              const Kluis__Log__VaultUpdate *op,
                                              Kluis__Store__VaultRecord *vault);

#endif
