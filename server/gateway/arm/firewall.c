/* Translates between a vault's firewall and its members in Resource Manager documents. */
#include "server/gateway/arm/firewall.h"

#include "common/ip.h"

#include <strings.h>

static bool is(const char *text, const char *word)
{
    return strcasecmp(text, word) == 0;
}

/* Reads a member that must be one of two words. */
static void read_word(struct kl_exchange *x, const json_t *in, const char *name, const char *one,
                      const char *other, char **out)
{
    char *text = NULL;

    kl_data_text(x, in, name, &text);
    if (text != NULL && !is(text, one) && !is(text, other)) {
        kl_data_wrong(x, name, kl_gate_text(x, "%s or %s", one, other));
    } else if (text != NULL) {
        *out = text;
    }
}

/* Reads the array ipRules. The rules are checked here too, so that the validation of a template
 * finds a wrong one before the deployment changes anything. */
static void read_rules(struct kl_exchange *x, const json_t *list, Kluis__V1__Firewall *to)
{
    const size_t n = json_array_size(list);

    if (n > KL_IP_RULES_MAX) {
        kl_data_wrong(x, "networkAcls.ipRules", "an array of at most 1000 rules");
        return;
    }
    to->n_ip_rules = 0;
    to->ip_rules = kl_arena_array(&x->arena, n + 1, sizeof *to->ip_rules);
    for (size_t i = 0; i < n && to->ip_rules != NULL; i++) {
        const char *text = json_string_value(kl_data_get(x, json_array_get(list, i), "value"));
        struct kl_ip_range range;

        if (text == NULL || kl_ip_range_parse(kl_bytes_str(text), &range) != KL_OK) {
            kl_data_wrong(x, kl_gate_text(x, "networkAcls.ipRules[%zu].value", i),
                          "an IPv4 or IPv6 address or a CIDR range, such as 10.0.0.0/8");
            return;
        }
        to->ip_rules[to->n_ip_rules++] = kl_arm_packed(text);
    }
}

/* Reads the members of networkAcls. Sets *bypass to that member if it is a string. */
static void read_acls(struct kl_exchange *x, const json_t *acls, Kluis__V1__FirewallChange *change,
                      const json_t **bypass)
{
    const json_t *rules = kl_data_get(x, acls, "ipRules");
    const json_t *given = kl_data_get(x, acls, "bypass");

    kl_data_accept(x, acls, "bypass");
    *bypass = kl_json_is_empty(given) ? *bypass : given;
    read_word(x, acls, "defaultAction", "Allow", "Deny", &change->settings->default_action);
    if (json_is_array(rules)) {
        change->replace_ip_rules = true;
        read_rules(x, rules, change->settings);
    } else if (!kl_json_is_empty(rules)) {
        kl_data_wrong(x, "networkAcls.ipRules", "an array of objects with a value");
    }
    if (!kl_json_is_empty(kl_data_get(x, acls, "virtualNetworkRules"))) {
        kl_data_wrong(x, "networkAcls.virtualNetworkRules",
                      "empty, because kluis has no virtual networks; put the subnet's range in "
                      "ipRules");
    }
}

static bool restricts(const Kluis__V1__Firewall *firewall)
{
    return is(firewall->default_action, "Deny") ||
           is(firewall->public_network_access, "Disabled") || firewall->n_ip_rules != 0;
}

Kluis__V1__FirewallChange *kl_arm_firewall_read(struct kl_exchange *x, const json_t *properties,
                                                bool patch)
{
    const json_t *acls = kl_data_object(x, properties, "networkAcls");
    Kluis__V1__FirewallChange *change = kl_arena_alloc(&x->arena, sizeof *change);
    Kluis__V1__Firewall *to = kl_arena_alloc(&x->arena, sizeof *to);
    const json_t *bypass = NULL;
    const char *word;

    if (change == NULL || to == NULL) {
        return NULL;
    }
    *change = (Kluis__V1__FirewallChange)KLUIS__V1__FIREWALL_CHANGE__INIT;
    *to = (Kluis__V1__Firewall)KLUIS__V1__FIREWALL__INIT;
    change->settings = to;
    /* A PUT replaces the rules, but opens a closed vault only if it says Allow. */
    if (!patch && !kl_json_is_empty(acls)) {
        to->bypass = kl_arm_packed("AzureServices");
        change->replace_ip_rules = true;
    }
    read_word(x, properties, "publicNetworkAccess", "Enabled", "Disabled",
              &to->public_network_access);
    read_acls(x, acls, change, &bypass);
    /* A widely copied version of Azure's quickstart template nests the rules under "value". */
    read_acls(x, kl_data_object(x, acls, "value"), change, &bypass);
    word = json_string_value(bypass);
    /* Earlier releases accepted any value for a vault without a firewall, so that stays possible.
     * If the vault has one, the change is sent, and the handler refuses a wrong word. */
    if (word != NULL) {
        to->bypass = kl_arm_packed(word);
    }
    if (bypass != NULL && restricts(to) &&
        (word == NULL || !(is(word, "AzureServices") || is(word, "None")))) {
        kl_data_wrong(x, "networkAcls.bypass", "AzureServices or None");
    }
    return change->replace_ip_rules || to->default_action[0] != '\0' || to->bypass[0] != '\0' ||
                   to->public_network_access[0] != '\0'
               ? change
               : NULL;
}

bool kl_arm_firewall_needed(const Kluis__V1__FirewallChange *change, const Kluis__V1__Vault *vault)
{
    return change != NULL &&
           (restricts(change->settings) || (vault != NULL && vault->firewall != NULL));
}

Kluis__V1__FirewallChange *kl_arm_firewall_closing(Kluis__V1__FirewallChange *change)
{
    Kluis__V1__Firewall *to = change == NULL ? NULL : change->settings;

    if (to == NULL) {
        return NULL;
    }
    if (!is(to->public_network_access, "Disabled")) {
        to->public_network_access = kl_arm_packed("");
    }
    if (!is(to->default_action, "Deny")) {
        to->default_action = to->bypass = kl_arm_packed("");
        to->n_ip_rules = 0;
        change->replace_ip_rules = false;
    }
    return restricts(to) ? change : NULL;
}

void kl_arm_firewall_show(json_t *properties, const Kluis__V1__Firewall *firewall)
{
    json_t *acls = json_object_get(properties, "networkAcls");

    if (firewall == NULL) {
        return;
    }
    (void)json_object_set_new(properties, "publicNetworkAccess",
                              json_string(firewall->public_network_access));
    (void)json_object_set_new(acls, "bypass", json_string(firewall->bypass));
    (void)json_object_set_new(acls, "defaultAction", json_string(firewall->default_action));
    for (size_t i = 0; i < firewall->n_ip_rules; i++) {
        (void)json_array_append_new(json_object_get(acls, "ipRules"),
                                    json_pack("{s:s}", "value", firewall->ip_rules[i]));
    }
}
