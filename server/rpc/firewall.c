/*
 * Checks the client's address against the firewall of the vault that a call uses. The check reads
 * the state that the handler will read, on the node that serves the call, so it covers both front
 * ends and forwarded calls.
 */
#include "server/rpc/firewall.h"

#include "common/names.h"
#include "server/handlers/vaults/firewall.h"

#include <stdio.h>

bool kl_firewall_applies(const struct kl_route *route)
{
    return route->scope == KL_SCOPE_VAULT && kl_permission_is_data(route->permission);
}

static bool matches(const Kluis__Store__Firewall *firewall, const struct kl_ip *ip)
{
    const struct kl_ip_range one = {*ip, kl_ip_is_v4(ip) ? 32 : 128};

    return kl_ip_rules_cover(kl_pb_view(firewall->ip_rules), &one);
}

static bool may_update(const struct kl_call *call, const Kluis__Store__VaultRecord *vault)
{
    struct kl_resource where = {.at.depth = KL_AT_VAULT};

    if (call->who == NULL) {
        return kl_auth_allow(call->principal, KL_PERMISSION_VAULT_UPDATE) == KL_OK;
    }
    kl_name_fold(vault->subscription, where.at.subscription, sizeof where.at.subscription);
    kl_name_fold(vault->resource_group, where.at.group, sizeof where.at.group);
    kl_name_fold(vault->name, where.at.vault, sizeof where.at.vault);
    return kl_who_may(call->who, KL_PERMISSION_VAULT_UPDATE, &where);
}

/*
 * Returns true for the management of a vault's contents: a call that the gateway makes for the
 * management host, or the restore of a whole vault. The caller must be allowed to change the
 * firewall, so it gains nothing that one more call would not give it. A deployment that reads a
 * value also needs the bypass, because Azure counts it as a trusted service.
 */
static bool is_management(const struct kl_work *w, const Kluis__Store__VaultRecord *vault)
{
    static const char host[] = "https://management.";
    const struct kl_route *route = w->call.route;
    const char *audience = w->head.audience; /* Only a node can set it. */

    if (route->permission == KL_PERMISSION_SECRET_GET && !kl_firewall_has_bypass(vault)) {
        return false;
    }
    return ((audience != NULL && strncmp(audience, host, sizeof host - 1) == 0) ||
            route->manages_vault) &&
           may_update(&w->call, vault);
}

static enum kl_status decide(struct kl_work *w, const Kluis__Store__VaultRecord *vault)
{
    const bool disabled = kl_firewall_is_disabled(vault->firewall);
    char address[KL_IP_TEXT_SIZE] = "(unknown)";
    char limit[sizeof w->call.explanation];
    struct kl_ip ip;
    const bool known = kl_ip_parse_remote(kl_bytes_str(w->origin.remote), &ip, NULL) == KL_OK;

    if ((known && !disabled && matches(vault->firewall, &ip)) ||
        (w->call.by_schedule && kl_firewall_has_bypass(vault)) || is_management(w, vault)) {
        return KL_OK;
    }
    if (known) {
        kl_ip_format(&ip, address);
    }
    (void)snprintf(limit, sizeof limit, "the client address %s is refused, because %s", address,
                   disabled ? "public network access to the vault is disabled"
                   : known
                       ? "no rule of the vault's firewall admits it"
                       : "a proxy in trusted_proxies has not reported it, so no rule can admit it");
    return kl_call_reason(&w->call,
                          disabled ? KL_REASON_PUBLIC_ACCESS_DISABLED : KL_REASON_FIREWALL_DENIED,
                          kl_call_field(&w->call, KL_FORBIDDEN, "firewall", limit));
}

enum kl_status kl_firewall_check(struct kl_work *w, bool *closed)
{
    const Kluis__Store__VaultRecord *vault = w->call.vault;

    if (!kl_firewall_applies(w->call.route) || vault == NULL) {
        return KL_OK; /* A later step reports a missing vault. */
    }
    kl_record_vault(w, vault);
    *closed = kl_firewall_is_closed(vault->firewall);
    return *closed ? decide(w, vault) : KL_OK;
}

enum kl_status kl_firewall_check_age(struct kl_work *w)
{
    return kl_read_check_rules(w, w->call.group, "firewall rules");
}
