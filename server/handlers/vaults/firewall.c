/* Validates the firewall in requests, and shows the stored one. server/rpc/firewall.c enforces it. */
#include "server/handlers/vaults/firewall.h"

#include <stdio.h>
#include <strings.h>

/* ---- requests ---- */

static enum kl_status take_word(struct kl_call *call, const char *field, char *given,
                                const char *one, const char *other, char **out)
{
    char why[64];

    if (given[0] == '\0' || strcasecmp(given, one) == 0 || strcasecmp(given, other) == 0) {
        *out = given;
        return KL_OK;
    }
    (void)snprintf(why, sizeof why, "the value must be %s or %s", one, other);
    return kl_call_field(call, KL_INVALID_ARGUMENT, field, why);
}

/* Names the rule by its position, because its text may be anything. */
static enum kl_status refuse_rule(struct kl_call *call, const char *field, size_t i)
{
    char why[sizeof call->explanation];

    (void)snprintf(why, sizeof why,
                   "rule %zu is not an IPv4 or IPv6 address or a CIDR range, such as 192.0.2.7, "
                   "10.0.0.0/8 or 2001:db8::/32",
                   i + 1);
    return kl_call_field(call, KL_INVALID_ARGUMENT, field, why);
}

static enum kl_status take_rules(struct kl_call *call, const char *field, size_t n,
                                 char *const *texts, ProtobufCBinaryData *out)
{
    if (n > KL_IP_RULES_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, field, KL_IP_RULES_LIMIT);
    }
    out->data = kl_arena_array(call->arena, n, KL_IP_RULE_HEAD + KL_IP_RULE_MAX);
    if (out->data == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_ip_rule rule = {.text = kl_bytes_str(texts[i])};

        if (rule.text.len > KL_IP_RULE_MAX || kl_ip_range_parse(rule.text, &rule.range) != KL_OK) {
            return refuse_rule(call, field, i);
        }
        out->len += kl_ip_rule_put(&rule, out->data + out->len);
    }
    return KL_OK;
}

static enum kl_status take_firewall(struct kl_call *call, const Kluis__V1__Firewall *from,
                                    Kluis__Store__Firewall **out)
{
    Kluis__Store__Firewall *to = kl_arena_message(call->arena, &kluis__store__firewall__descriptor);
    enum kl_status st;

    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    *out = to;
    if (!kl_method_has(call->route->method, KL_METHOD_SETS_FIREWALL)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "firewall",
                             "this field requires CreateWithFirewall or UpdateWithFirewall");
    }
    if (from == NULL) {
        return KL_OK;
    }
    st = take_word(call, "default_action", from->default_action, "Allow", "Deny",
                   &to->default_action);
    if (st == KL_OK) {
        st = take_word(call, "bypass", from->bypass, "AzureServices", "None", &to->bypass);
    }
    if (st == KL_OK) {
        st = take_word(call, "public_network_access", from->public_network_access, "Enabled",
                       "Disabled", &to->public_network_access);
    }
    return st == KL_OK
               ? take_rules(call, "ip_rules", from->n_ip_rules, from->ip_rules, &to->ip_rules)
               : st;
}

enum kl_status kl_firewall_of_create(struct kl_call *call, Kluis__Store__VaultRecord *vault)
{
    const Kluis__V1__VaultCreateRequest *req = (const void *)call->request;

    return req->firewall == NULL ? KL_OK : take_firewall(call, req->firewall, &vault->firewall);
}

/* Sets the default action of an update to Deny, unless the update or the vault has one. */
static enum kl_status deny_by_default(struct kl_call *call, Kluis__Store__Firewall *change)
{
    const Kluis__V1__VaultUpdateRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    const enum kl_status st = kl_read_vault(call, req->name, KL_WANT_ANY, &vault);

    if (st == KL_OK && change->default_action[0] == '\0' &&
        (vault->firewall == NULL || vault->firewall->default_action[0] == '\0')) {
        change->default_action = kl_pb_text("Deny");
    }
    return st;
}

enum kl_status kl_firewall_of_update(struct kl_call *call, Kluis__Log__VaultUpdate *update)
{
    const Kluis__V1__FirewallChange *change =
        ((const Kluis__V1__VaultUpdateRequest *)(const void *)call->request)->firewall;
    enum kl_status st;

    if (change == NULL) {
        return KL_OK;
    }
    update->replace_ip_rules = change->replace_ip_rules;
    st = take_firewall(call, change->settings, &update->firewall);
    if (st == KL_OK && change->deny_by_default) {
        st = deny_by_default(call, update->firewall);
    }
    return st == KL_OK ? take_rules(call, "remove_ip_rules", change->n_remove_ip_rules,
                                    change->remove_ip_rules, &update->remove_ip_rules)
                       : st;
}

/* ---- responses ---- */

bool kl_firewall_has_bypass(const Kluis__Store__VaultRecord *vault)
{
    return strcasecmp(vault->firewall->bypass, "None") != 0;
}

/* Returns the bypass setting. A value that the firewall took over from the stored ARM properties
 * may be any text, and counts as the default. */
static const char *bypass_of(const Kluis__Store__VaultRecord *vault)
{
    const char *stored = vault->firewall->bypass;

    return !kl_firewall_has_bypass(vault) || strcasecmp(stored, "AzureServices") == 0
               ? stored
               : "AzureServices";
}

static enum kl_status show_rules(struct kl_arena *arena, ProtobufCBinaryData rules,
                                 Kluis__V1__Firewall *to)
{
    const size_t n = kl_ip_rules_count(rules);
    struct kl_bytes rest = kl_pb_view(rules);
    struct kl_ip_rule rule;

    if (n == 0 || n > KL_IP_RULES_MAX) {
        return n == 0 ? KL_OK : KL_CORRUPT;
    }
    to->ip_rules = kl_arena_array(arena, n, sizeof *to->ip_rules);
    while (to->ip_rules != NULL && kl_ip_rule_next(&rest, &rule)) {
        char *text = kl_arena_alloc(arena, rule.text.len + 1);

        if (text == NULL) {
            return KL_NO_MEMORY;
        }
        memcpy(text, rule.text.ptr, rule.text.len);
        to->ip_rules[to->n_ip_rules++] = text;
    }
    return to->ip_rules == NULL ? KL_NO_MEMORY : KL_OK;
}

static char *show_word(struct kl_arena *arena, const char *stored, const char *otherwise)
{
    return kl_arena_text(arena, stored[0] == '\0' ? otherwise : stored);
}

enum kl_status kl_firewall_show(struct kl_arena *arena, const Kluis__Store__VaultRecord *vault,
                                Kluis__V1__Vault *to)
{
    const Kluis__Store__Firewall *from = vault->firewall;
    Kluis__V1__Firewall *shown;

    if (from == NULL) {
        return KL_OK;
    }
    shown = to->firewall = kl_arena_message(arena, &kluis__v1__firewall__descriptor);
    if (shown == NULL) {
        return KL_NO_MEMORY;
    }
    shown->default_action = show_word(arena, from->default_action, "Allow");
    shown->bypass = kl_arena_text(arena, bypass_of(vault));
    shown->public_network_access = show_word(arena, from->public_network_access, "Enabled");
    return show_rules(arena, from->ip_rules, shown);
}
