/*
 * Serves getting, listing and purging deleted vaults, and the check whether a vault name is
 * available. A deleted vault still occupies its name.
 */
#include "server/gateway/arm/arm.h"

#include "common/names.h"

#include <strings.h>

enum { PAGE = 50 };

static json_t *deleted_json(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    json_t *out = kl_arm_vault_resource(x, vault);
    json_t *properties = json_pack("{s:o, s:o, s:o, s:s, s:s, s:b}", "vaultId",
                                   json_incref(json_object_get(out, "id")), "location",
                                   json_incref(json_object_get(out, "location")), "tags",
                                   json_incref(json_object_get(out, "tags")), "deletionDate",
                                   kl_arm_time(x, vault->deleted_ms), "scheduledPurgeDate",
                                   kl_arm_time(x, vault->scheduled_purge_ms),
                                   "purgeProtectionEnabled", vault->purge_protection);
    json_t *deleted = json_pack(
        "{s:s, s:s, s:s, s:o}", "id",
        kl_gate_text(x,
                     "/subscriptions/%s/providers/Microsoft.KeyVault/locations/%s/deletedVaults/%s",
                     vault->subscription, vault->location, vault->name),
        "name", vault->name, "type", "Microsoft.KeyVault/deletedVaults", "properties", properties);

    json_decref(out);
    return deleted;
}

/* ---- lists ---- */

static bool show(struct kl_exchange *x, const Kluis__V1__Vault *vault, void *arg)
{
    json_t *values = arg;

    return json_array_size(values) < PAGE &&
           json_array_append_new(values, deleted_json(x, vault)) == 0;
}

void kl_arm_deleted_list(struct kl_exchange *x)
{
    json_t *values = json_array();
    struct kl_arm_walk walk = {.deleted = true,
                               .subscription = x->args[0],
                               .group = "",
                               .token = kl_gate_query(x, "$skiptoken"),
                               .see = show,
                               .arg = values};
    const struct kl_arm_heard heard = kl_arm_walk(x, &walk);

    if (heard.status != KL_OK) {
        json_decref(values);
        kl_arm_failed(x, &heard);
        return;
    }
    kl_arm_answer_list(x, values, walk.token);
}

/* ---- getting one deleted vault ---- */

static void not_deleted(struct kl_exchange *x)
{
    kl_gate_refuse(x, 404, "DeletedVaultNotFound", NULL,
                   "The specified deleted vault '%s' does not exist.", x->args[2]);
}

static struct kl_arm_heard get_deleted(struct kl_exchange *x, const char *name,
                                       const Kluis__V1__Vault **out)
{
    Kluis__V1__VaultGetDeletedRequest r = KLUIS__V1__VAULT_GET_DELETED_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.name = kl_arm_packed(name);
    heard = kl_arm_call(x, KL_RPC(Vaults, GetDeleted), &r.base);
    *out = heard.response == NULL
               ? NULL
               : ((const Kluis__V1__VaultGetDeletedResponse *)heard.response)->vault;
    return heard;
}

static bool is_there(const struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    const char *region = kl_arm_region(x, x->args[1]);

    return strcasecmp(vault->subscription, x->args[0]) == 0 && region != NULL &&
           strcmp(vault->location, region) == 0;
}

void kl_arm_deleted_get(struct kl_exchange *x)
{
    const Kluis__V1__Vault *vault;
    const struct kl_arm_heard heard = get_deleted(x, x->args[2], &vault);

    if (heard.status == KL_VAULT_NOT_FOUND || (vault != NULL && !is_there(x, vault))) {
        not_deleted(x);
    } else if (vault == NULL) {
        kl_arm_failed(x, &heard);
    } else {
        kl_gate_answer(x, 200, "", deleted_json(x, vault));
    }
}

/* ---- purges ---- */

static void purge_failed(struct kl_exchange *x, const struct kl_arm_heard *heard)
{
    if (heard->status == KL_VAULT_NOT_FOUND) {
        not_deleted(x);
    } else if (heard->status == KL_PURGE_PROTECTED) {
        kl_gate_refuse(x, 400, "MethodNotAllowed", NULL,
                       "Operation 'DeletedVaultPurge' is not allowed: purge protection is enabled "
                       "for this vault.");
    } else {
        kl_arm_failed(x, heard);
    }
}

/* Purges a deleted vault. The purge is complete when the response is sent, but Azure's clients
 * still poll for the result, so the response has a Location with the vault's name and id. A caller
 * that may purge the vault but not read it gets a plain 200 instead. */
void kl_arm_deleted_purge(struct kl_exchange *x)
{
    Kluis__V1__VaultPurgeRequest r = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    const Kluis__V1__Vault *vault;
    struct kl_arm_heard heard = get_deleted(x, x->args[2], &vault);

    if (vault != NULL && !is_there(x, vault)) {
        not_deleted(x);
        return;
    }
    r.name = kl_data_arg(x, 2);
    heard = kl_arm_call(x, KL_RPC(Vaults, Purge), &r.base);
    if (heard.status != KL_OK) {
        purge_failed(x, &heard);
        return;
    }
    if (vault == NULL) {
        kl_gate_answer(x, 200, "", NULL);
        return;
    }
    kl_gate_answer(
        x, 202,
        kl_gate_text(x,
                     "Location: %s/subscriptions/%s/providers/Microsoft.KeyVault/locations/%s/"
                     "operationResults/%s.%s?api-version=%s\r\nRetry-After: 1\r\n",
                     kl_gate_url(x, KL_FRONT_MANAGEMENT), vault->subscription, vault->location,
                     vault->name, vault->id, x->api),
        NULL);
}

void kl_arm_deleted_purged(struct kl_exchange *x)
{
    const char *dot = strchr(x->args[2], '.');
    const Kluis__V1__Vault *vault = NULL;
    struct kl_arm_heard heard;

    if (dot == NULL) {
        kl_gate_refuse(x, 404, "NotFound", NULL, "The operation %s does not exist.", x->args[2]);
        return;
    }
    heard = get_deleted(x, kl_gate_text(x, "%.*s", (int)(dot - x->args[2]), x->args[2]), &vault);
    if (heard.status == KL_OK && strcmp(vault->id, dot + 1) == 0) {
        kl_gate_answer(x, 202, "Retry-After: 1\r\n", json_pack("{s:s}", "status", "InProgress"));
    } else if (heard.status == KL_OK || heard.status == KL_VAULT_NOT_FOUND) {
        kl_gate_answer(x, 200, "", json_pack("{s:s}", "status", "Succeeded"));
    } else {
        kl_arm_failed(x, &heard);
    }
}

/* ---- name availability ---- */

static enum kl_status ask_for(struct kl_exchange *x, bool deleted, const char *name)
{
    Kluis__V1__VaultGetRequest r = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    const Kluis__V1__Vault *vault;

    if (deleted) {
        return get_deleted(x, name, &vault).status;
    }
    r.name = kl_arm_packed(name);
    return kl_arm_call(x, KL_RPC(Vaults, Get), &r.base).status;
}

/* Returns KL_OK if the name is taken and KL_VAULT_NOT_FOUND if it is free. A caller that may see
 * some vaults gets KL_FORBIDDEN only for existing ones, while a caller that may see none always
 * gets it. A second lookup with an impossible name tells these cases apart. */
static enum kl_status is_taken(struct kl_exchange *x, bool deleted, const char *name)
{
    enum kl_status st = ask_for(x, deleted, name);

    if (st == KL_FORBIDDEN && ask_for(x, deleted, "no--vault") != KL_FORBIDDEN) {
        st = KL_OK;
    }
    return st;
}

static void answer_taken(struct kl_exchange *x, const char *reason, const char *message)
{
    kl_gate_answer(x, 200, "",
                   reason == NULL ? json_pack("{s:b}", "nameAvailable", true)
                                  : json_pack("{s:b, s:s, s:s}", "nameAvailable", false, "reason",
                                              reason, "message", message));
}

void kl_arm_name_check(struct kl_exchange *x)
{
    enum kl_status live, deleted;
    const char *limit = "";
    char *name = NULL;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "name", &name);
    if (name == NULL) {
        kl_data_wrong(x, "name", "present and be a string");
    }
    if (kl_arm_is_wrong(x)) {
        return;
    }
    if (kl_arm_who(x) == NULL) {
        return;
    }
    if (kl_vault_name_check(name, &limit) != KL_OK) {
        answer_taken(x, "AccountNameInvalid",
                     kl_gate_text(x, "The vault name '%s' is invalid: %s.", name, limit));
        return;
    }
    live = is_taken(x, false, name);
    deleted = live == KL_VAULT_NOT_FOUND ? is_taken(x, true, name) : live;
    if (live == KL_OK) {
        answer_taken(x, "AlreadyExists", kl_gate_text(x, "The name '%s' is already in use.", name));
    } else if (deleted == KL_OK) {
        answer_taken(
            x, "AlreadyExists",
            kl_gate_text(
                x, "The name '%s' belongs to a deleted vault, which can be recovered or purged.",
                name));
    } else if (live == KL_VAULT_NOT_FOUND) {
        answer_taken(x, NULL, NULL);
    } else {
        const struct kl_arm_heard heard = {.method = KL_RPC(Vaults, Get), .status = live};

        kl_arm_failed(x, &heard);
    }
}
