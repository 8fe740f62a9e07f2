/*
 * Validates the resource manager members that are stored only to be returned as written
 * (written.h).
 */
#include "server/handlers/vaults/written.h"

#include "server/core/level.h"
#include "server/identity/authority.h"

#include <assert.h>
#include <strings.h>

static const char sku[] = "properties.sku.name";

/* The members that are stored as written. The network settings accept only values that restrict
 * nothing; any other value belongs to the vault's firewall (firewall.h), which overrides them. */
static const struct kl_written_member members[] = {
    {KL_WRITTEN_OF_VAULT, sku, 64, {"standard", "premium"}},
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
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = n == 0 ? KL_OK : kl_call_level(call, &level);

    for (size_t i = 0; st == KL_OK && i < n; i++) {
        if (!is_valid(kind, from, i)) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "written",
                                 "each member must be one that this resource stores, occur only "
                                 "once and have a valid value");
        }
        /* Earlier releases refused the premium SKU, so below level 12 it is refused instead of
         * being dropped like the other members. */
        if (strcmp(from[i]->key, sku) == 0 && strcasecmp(from[i]->value, "premium") == 0) {
            st = kl_call_needs_level(call, KL_LEVEL_12);
        }
    }
    *n_out = st == KL_OK && level >= KL_LEVEL_12 ? n : 0;
    kl_tag_list_fill(list, *n_out, from);
    *out = list->ptrs;
    /* KL_NOT_FOUND means that the group has not applied its first log entry yet. */
    return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
}

enum kl_status kl_written_author(struct kl_call *call, Kluis__Store__Author *author,
                                 Kluis__Store__Author **out)
{
    const struct kl_who *who = call->who;
    const char *name = call->principal == NULL ? "" : call->principal->name;
    uint32_t level = KL_LEVEL_1;
    const enum kl_status st = kl_call_level(call, &level);

    *author = (Kluis__Store__Author)KLUIS__STORE__AUTHOR__INIT;
    if (who != NULL) {
        author->user = who->kind == KL_PRINCIPAL_USER;
        name = author->user ? who->name : who->app_id;
    }
    author->name = kl_pb_text(name);
    *out = st == KL_OK && level >= KL_LEVEL_12 ? author : NULL;
    return st == KL_NOT_FOUND ? KL_OK : st;
}
