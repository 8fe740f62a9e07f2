/*
 * Validates the resource manager members that are stored only to be returned as written
 * (written.h).
 */
#include "server/handlers/vaults/written.h"

#include "server/identity/authority.h"

#include <assert.h>
#include <strings.h>

/* The members that are stored as written. The network settings accept only values that restrict
 * nothing; any other value belongs to the vault's firewall (firewall.h), which overrides them. */
static const struct kl_written_member members[] = {
    {KL_WRITTEN_OF_VAULT, "properties.sku.name", 64, {"standard", "premium"}},
    {KL_WRITTEN_OF_VAULT, "properties.sku.family", 64, {NULL}},
    {KL_WRITTEN_OF_VAULT, "properties.networkAcls.bypass", 64, {NULL}},
    {KL_WRITTEN_OF_VAULT, "properties.networkAcls.defaultAction", 64, {"Allow"}},
    {KL_WRITTEN_OF_VAULT, "properties.publicNetworkAccess", 64, {"Enabled"}},
    {KL_WRITTEN_OF_GROUP, "managedBy", 1024, {NULL}},
    {KL_WRITTEN_OF_ASSIGNMENT, "properties.description", 2048, {NULL}},
    {KL_WRITTEN_OF_ASSIGNMENT, "properties.principalType", 64, {NULL}},
    {KL_WRITTEN_OF_ASSIGNMENT, KL_WRITTEN_ROLE, 512, {NULL}},
    {.path = NULL},
};
static_assert(sizeof members / sizeof members[0] <= KL_VAULT_TAGS_MAX, "a kl_tag_list holds all");

const struct kl_written_member *kl_written_members(void)
{
    return members;
}

bool kl_written_fits(const struct kl_written_member *member, const char *value)
{
    for (size_t i = 0; i < sizeof member->choices / sizeof member->choices[0]; i++) {
        if (member->choices[i] != NULL && strcasecmp(member->choices[i], value) == 0) {
            return true;
        }
    }
    return member->choices[0] == NULL && strlen(value) <= member->max;
}

/* Returns true if list[i] is a known member with a valid value and does not occur earlier in the
 * list. */
static bool is_valid(enum kl_written_kind kind, Kluis__V1__Tag *const *list, size_t i)
{
    for (size_t k = 0; k < i; k++) {
        if (strcmp(list[k]->key, list[i]->key) == 0) {
            return false;
        }
    }
    for (const struct kl_written_member *m = members; m->path != NULL; m++) {
        if (m->kind == kind && strcmp(m->path, list[i]->key) == 0) {
            return kl_written_fits(m, list[i]->value);
        }
    }
    return false;
}

enum kl_status kl_written_take(struct kl_call *call, enum kl_written_kind kind, size_t n,
                               Kluis__V1__Tag *const *from, struct kl_tag_list *list, size_t *n_out,
                               Kluis__Store__Tag ***out)
{
    for (size_t i = 0; i < n; i++) {
        if (!is_valid(kind, from, i)) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "written",
                                 "each member must be one that this resource stores, occur only "
                                 "once and have a valid value");
        }
    }
    kl_tag_list_fill(list, n, from);
    *n_out = n;
    *out = list->ptrs;
    return KL_OK;
}

Kluis__Store__Author kl_written_author(const struct kl_call *call)
{
    const struct kl_who *who = call->who;
    const char *name = call->principal == NULL ? "" : call->principal->name;
    Kluis__Store__Author author = KLUIS__STORE__AUTHOR__INIT;

    if (who != NULL) {
        author.user = who->kind == KL_PRINCIPAL_USER;
        name = author.user ? who->name : who->app_id;
    }
    author.name = kl_pb_text(name);
    return author;
}
