/* Implements the blocking functions that manage vaults, through the Vaults RPC service. */
#include "client/lib/results.h"

/* Sends a request for the vault `name`, which returns that vault. Every such response has the vault
 * in field 1, so VaultGetResponse can decode all of them. */
static enum kl_status ask_vault(struct kluis_client *client, const struct kl_method *method,
                                const char *name, const void *message, uint32_t timeout_ms,
                                struct kluis_vault **out)
{
    struct kl_request request = {.method = method, .timeout_ms = timeout_ms};
    ProtobufCMessage *response = NULL;
    enum kl_status st = kl_request_pack(&request, message, KL_CLIENT_REQUEST_MAX);

    kl_route_key('v', name, request.key);
    if (st == KL_OK) {
        st =
            kl_request_run(client, &request, &kluis__v1__vault_get_response__descriptor, &response);
    }
    if (st == KL_OK && out != NULL) {
        const Kluis__V1__Vault *vault = ((Kluis__V1__VaultGetResponse *)response)->vault;

        st = vault == NULL ? KL_PROTOCOL : kl_vault_out(vault, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    kl_buf_wipe(&request.payload);
    return st;
}

/* Calls a method whose request holds only a vault name. Every such request has the name in field
 * 1. */
static enum kl_status named(struct kluis_client *client, const struct kl_method *method,
                            const char *name, uint32_t timeout_ms, struct kluis_vault **out)
{
    Kluis__V1__VaultGetRequest message = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    const enum kl_status st = kl_object_require(client, "", name);

    message.name = kl_pb_text(name);
    return st == KL_OK ? ask_vault(client, method, name, &message, timeout_ms, out) : st;
}

/* Converts the firewall of the call's options. The message borrows its strings. */
static enum kl_status firewall_in(const struct kluis_firewall *from, Kluis__V1__Firewall *to)
{
    if (from->ip_rules_n > KL_IP_RULES_MAX) {
        kl_client_refuse("ip_rules", "a firewall can have at most %d rules", KL_IP_RULES_MAX);
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; i < from->ip_rules_n; i++) {
        if (from->ip_rules == NULL || from->ip_rules[i] == NULL) {
            return kl_require(NULL, "ip_rules");
        }
    }
    to->default_action = kl_pb_text_or_empty(from->default_action);
    to->bypass = kl_pb_text_or_empty(from->bypass);
    to->public_network_access = kl_pb_text_or_empty(from->public_network_access);
    to->ip_rules = (char **)(uintptr_t)from->ip_rules; /* Packing only reads them. */
    to->n_ip_rules = from->ip_rules_n;
    return KL_OK;
}

/* Converts the firewall and the flags of the call's options to a change. */
static enum kl_status change_in(const struct kluis_call_options *options,
                                Kluis__V1__FirewallChange *to)
{
    const enum kl_status st = firewall_in(options->firewall, to->settings);

    to->replace_ip_rules = (options->flags & KLUIS_CALL_REPLACE_IP_RULES) != 0;
    if ((options->flags & KLUIS_CALL_REMOVE_IP_RULES) == 0) {
        to->deny_by_default = to->settings->n_ip_rules != 0;
        return st;
    }
    if (to->replace_ip_rules) {
        kl_client_refuse("flags", "a call can replace or remove IP rules, but not both");
        return KL_INVALID_ARGUMENT;
    }
    to->remove_ip_rules = to->settings->ip_rules;
    to->n_remove_ip_rules = to->settings->n_ip_rules;
    to->settings->n_ip_rules = 0;
    return st;
}

static const struct kluis_vault_access as_ever;

static enum kl_status create(struct kluis_client *client, const char *name,
                             const struct kluis_vault_options *options,
                             const struct kluis_vault_access *access,
                             const struct kluis_call_options *call, uint32_t timeout_ms,
                             struct kluis_vault **out)
{
    static const struct kluis_vault_options defaults;
    Kluis__V1__VaultCreateRequest message = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__Firewall firewall = KLUIS__V1__FIREWALL__INIT;
    const struct kl_method *method = KL_RPC(Vaults, Create);
    const struct kluis_vault_options *o = options == NULL ? &defaults : options;
    struct kl_tag_array tags = {NULL, NULL};
    enum kl_status st = kl_require(client, "client");

    if (st == KL_OK) {
        st = kl_require(name, "name");
    }
    if (st == KL_OK && call->firewall != NULL) {
        method = KL_RPC(Vaults, CreateWithFirewall);
        message.firewall = &firewall;
        st = firewall_in(call->firewall, &firewall);
        if (firewall.n_ip_rules != 0 && firewall.default_action[0] == '\0') {
            firewall.default_action = kl_pb_text("Deny");
        }
    }
    if (st == KL_OK) {
        st = kl_tags_in(o->tags, o->tags_n, KL_VAULT_TAGS_MAX, &tags);
    }
    if (st != KL_OK) {
        return st;
    }
    message.name = kl_pb_text(name);
    message.subscription = kl_pb_text_or_empty(o->subscription);
    message.resource_group = kl_pb_text_or_empty(o->resource_group);
    message.location = kl_pb_text_or_empty(o->location);
    message.retention_days = o->retention_days;
    message.purge_protection = o->purge_protection;
    message.role_based = access->role_based;
    message.purge_approvals = access->purge_approvals;
    message.tags = tags.list;
    message.n_tags = o->tags_n;
    st = ask_vault(client, method, name, &message, timeout_ms, out);
    kl_tags_done(&tags);
    return st;
}

enum kluis_status kluis_vault_create(struct kluis_client *client, const char *name,
                                     const struct kluis_vault_options *options, uint32_t timeout_ms,
                                     struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    return kluis_vault_create_with(client, name, options, NULL, timeout_ms, out);
}

enum kluis_status kluis_vault_create_with(struct kluis_client *client, const char *name,
                                          const struct kluis_vault_options *options,
                                          const struct kluis_vault_access *access,
                                          uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(create(client, name, options, access == NULL ? &as_ever : access,
                            kl_call_options(), timeout_ms, out));
}

enum kluis_status kluis_vault_create_ex(struct kluis_client *client, const char *name,
                                        const struct kluis_vault_options *options,
                                        const struct kluis_vault_access *access,
                                        const struct kluis_call_options *call, uint32_t timeout_ms,
                                        struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    struct kluis_call_options own;
    enum kl_status st = kl_begin_explicit(call, KL_CALL_FIREWALL, &own);

    if (st == KL_OK) {
        st = create(client, name, options, access == NULL ? &as_ever : access, &own, timeout_ms,
                    out);
    }
    return kl_finish(st);
}

enum kluis_status kluis_vault_get(struct kluis_client *client, const char *name,
                                  uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(named(client, KL_RPC(Vaults, Get), name, timeout_ms, out));
}

enum kluis_status kluis_vault_delete(struct kluis_client *client, const char *name,
                                     uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(named(client, KL_RPC(Vaults, Delete), name, timeout_ms, out));
}

enum kluis_status kluis_vault_get_deleted(struct kluis_client *client, const char *name,
                                          uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(named(client, KL_RPC(Vaults, GetDeleted), name, timeout_ms, out));
}

enum kluis_status kluis_vault_recover(struct kluis_client *client, const char *name,
                                      uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(named(client, KL_RPC(Vaults, Recover), name, timeout_ms, out));
}

enum kluis_status kluis_vault_purge(struct kluis_client *client, const char *name,
                                    uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(named(client, KL_RPC(Vaults, Purge), name, timeout_ms, NULL));
}

static enum kl_status page_out(ProtobufCMessage **response, void *result)
{
    const Kluis__V1__VaultListResponse *r = (const void *)*response;

    return kl_vaults_out(r->vaults, r->n_vaults, r->next_page_token, result);
}

/* Runs List or ListDeleted, whose messages have the same layout. */
static enum kluis_status list(struct kluis_client *client, const struct kl_method *method,
                              uint32_t page_size, const char *token, uint32_t timeout_ms,
                              struct kluis_vault_list **out)
{
    const struct kl_ask ask = {method, "", timeout_ms};
    Kluis__V1__VaultListRequest message = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    if (st == KL_OK) {
        st = kl_require(out, "out");
    }
    message.page_size = page_size;
    message.page_token = kl_pb_text_or_empty(token);
    return kl_ask_and_finish(client, &ask, st, &message, page_out, out);
}

enum kluis_status kluis_vault_list(struct kluis_client *client, uint32_t page_size,
                                   const char *token, uint32_t timeout_ms,
                                   struct kluis_vault_list **out)
{
    KL_USE_CLIENT(client);
    return list(client, KL_RPC(Vaults, List), page_size, token, timeout_ms, out);
}

enum kluis_status kluis_vault_list_deleted(struct kluis_client *client, uint32_t page_size,
                                           const char *token, uint32_t timeout_ms,
                                           struct kluis_vault_list **out)
{
    KL_USE_CLIENT(client);
    return list(client, KL_RPC(Vaults, ListDeleted), page_size, token, timeout_ms, out);
}

void kluis_vault_gap_free(struct kluis_vault_gap *gap)
{
    if (gap != NULL) {
        kl_free(gap->location);
        kl_free(gap->next);
        kl_free(gap->next_location);
        kl_free(gap);
    }
}

static enum kl_status gap_out(ProtobufCMessage **response, void *result)
{
    const Kluis__V1__VaultListSkipResponse *r = (const void *)*response;
    struct kluis_vault_gap **out = result;
    struct kluis_vault_gap *gap = kl_calloc(1, sizeof *gap);
    const bool more = r->next_page_token[0] != 0;

    if (gap == NULL) {
        return KL_NO_MEMORY;
    }
    gap->group = r->group;
    gap->location = kl_strdup(r->location);
    gap->next = more ? kl_strdup(r->next_page_token) : NULL;
    gap->next_location = more ? kl_strdup(r->next_location) : NULL;
    if (gap->location == NULL || (more && (gap->next == NULL || gap->next_location == NULL))) {
        kluis_vault_gap_free(gap);
        return KL_NO_MEMORY;
    }
    *out = gap;
    return KL_OK;
}

enum kluis_status kluis_vault_list_skip(struct kluis_client *client, bool deleted,
                                        const char *token, uint32_t timeout_ms,
                                        struct kluis_vault_gap **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__VaultListSkipRequest message = KLUIS__V1__VAULT_LIST_SKIP_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Vaults, ListSkip), "", timeout_ms};
    enum kl_status st;

    kl_begin();
    message.deleted = deleted;
    message.page_token = kl_pb_text_or_empty(token);
    st = kl_require(client, "client");
    st = st != KL_OK ? st : kl_require(out, "out");
    return kl_ask_and_finish(client, &ask, st, &message, gap_out, out);
}

static enum kl_status update_vault(struct kluis_client *client, const char *name,
                                   const struct kluis_vault_update *update,
                                   const struct kluis_vault_access *access,
                                   const struct kluis_call_options *call, uint32_t timeout_ms,
                                   struct kluis_vault **out)
{
    Kluis__V1__VaultUpdateRequest message = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    const struct kl_method *method = KL_RPC(Vaults, Update);
    Kluis__V1__FirewallChange change = KLUIS__V1__FIREWALL_CHANGE__INIT;
    Kluis__V1__Firewall firewall = KLUIS__V1__FIREWALL__INIT;
    struct kl_tag_array tags = {NULL, NULL};
    enum kl_status st = kl_require(client, "client");

    if (st == KL_OK) {
        st = kl_require(name, "name");
    }
    if (st == KL_OK) {
        st = kl_require(update, "update");
    }
    if (st == KL_OK && call->firewall != NULL) {
        method = KL_RPC(Vaults, UpdateWithFirewall);
        message.firewall = &change;
        change.settings = &firewall;
        st = change_in(call, &change);
    }
    if (st == KL_OK) {
        st = kl_tags_in(update->tags, update->tags_n, KL_VAULT_TAGS_MAX, &tags);
    }
    if (st != KL_OK) {
        return st;
    }
    message.name = kl_pb_text(name);
    message.set_tags = update->set_tags;
    message.tags = tags.list;
    message.n_tags = update->tags_n;
    message.enable_purge_protection = update->enable_purge_protection;
    message.retention_days = update->retention_days;
    message.set_role_based = access->set_role_based;
    message.role_based = access->role_based;
    message.purge_approvals = access->purge_approvals;
    st = ask_vault(client, method, name, &message, timeout_ms, out);
    kl_tags_done(&tags);
    return st;
}

/* Sends a prepared update, for settings that kluis_vault_update and kluis_vault_access lack. */
static enum kl_status change_vault(struct kluis_client *client, const char *name,
                                   Kluis__V1__VaultUpdateRequest *message, uint32_t timeout_ms,
                                   struct kluis_vault **out)
{
    const enum kl_status st = kl_object_require(client, name, "");

    message->name = kl_pb_text(name);
    return st == KL_OK ? ask_vault(client, KL_RPC(Vaults, Update), name, message, timeout_ms, out)
                       : st;
}

enum kluis_status kluis_vault_set_version_deletion(struct kluis_client *client, const char *vault,
                                                   bool allowed, uint32_t timeout_ms,
                                                   struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__VaultUpdateRequest message = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;

    kl_begin();
    message.set_version_deletion = true;
    message.version_deletion = allowed;
    return kl_finish(change_vault(client, vault, &message, timeout_ms, out));
}

enum kluis_status kluis_vault_schedule_backup(struct kluis_client *client, const char *vault,
                                              const struct kluis_backup_schedule *schedule,
                                              uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__VaultUpdateRequest message = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__BackupSchedule backup = KLUIS__V1__BACKUP_SCHEDULE__INIT;

    kl_begin();
    message.set_backup = true;
    if (schedule != NULL) {
        backup.every_s = schedule->every_s;
        backup.first_s = schedule->first_s;
        backup.keep = schedule->keep;
        message.backup = &backup;
    }
    return kl_finish(change_vault(client, vault, &message, timeout_ms, out));
}

enum kluis_status kluis_vault_update(struct kluis_client *client, const char *name,
                                     const struct kluis_vault_update *update, uint32_t timeout_ms,
                                     struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    return kluis_vault_update_with(client, name, update, NULL, timeout_ms, out);
}

enum kluis_status kluis_vault_update_with(struct kluis_client *client, const char *name,
                                          const struct kluis_vault_update *update,
                                          const struct kluis_vault_access *access,
                                          uint32_t timeout_ms, struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(update_vault(client, name, update, access == NULL ? &as_ever : access,
                                  kl_call_options(), timeout_ms, out));
}

enum kluis_status kluis_vault_update_ex(struct kluis_client *client, const char *name,
                                        const struct kluis_vault_update *update,
                                        const struct kluis_vault_access *access,
                                        const struct kluis_call_options *call, uint32_t timeout_ms,
                                        struct kluis_vault **out)
{
    KL_USE_CLIENT(client);
    const uint64_t rule_flags = KLUIS_CALL_REPLACE_IP_RULES | KLUIS_CALL_REMOVE_IP_RULES;
    struct kluis_call_options own;
    enum kl_status st = kl_begin_explicit(call, KL_CALL_FIREWALL | rule_flags, &own);

    if (st == KL_OK && own.flags != 0 && own.firewall == NULL) {
        kl_client_refuse("firewall", "must not be NULL with a flag for IP rules");
        st = KL_INVALID_ARGUMENT;
    }
    if (st == KL_OK) {
        st = update_vault(client, name, update, access == NULL ? &as_ever : access, &own,
                          timeout_ms, out);
    }
    return kl_finish(st);
}
