/* Looks up groups of principals, their members, and the groups that an issuer's token claims. */
#include "server/identity/membership.h"

#include "common/names.h"
#include "server/auth/jwt.h"
#include "server/identity/trust.h"

#include <stdio.h>

/* ---- index items ---- */

enum kl_status kl_group_name_item(const char *name, char out[KL_OBJECT_NAME_MAX + 1])
{
    /* A longer name is cut to one byte more than any group's name has, so it matches none. */
    char cut[KL_PRINCIPAL_GROUP_NAME_MAX + 2];
    char folded[sizeof cut];
    char digest[KL_UUID_LEN + 1] = "";
    enum kl_status st;

    (void)snprintf(cut, sizeof cut, "%s", name);
    kl_name_fold(cut, folded, sizeof folded);
    st = kl_uuid_derive("kluis group name", kl_bytes_str(folded), digest);
    (void)snprintf(out, KL_OBJECT_NAME_MAX + 1, "group-name/%s", digest);
    return st;
}

enum kl_status kl_group_value_item(const char *issuer, const char *value,
                                   char out[KL_OBJECT_NAME_MAX + 1])
{
    char digest[KL_UUID_LEN + 1] = "";
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = kl_uuid_derive("kluis group value", kl_bytes_str(value), digest);

    (void)snprintf(name, sizeof name, "group/%.64s/%s", issuer, digest);
    kl_name_fold(name, out, KL_OBJECT_NAME_MAX + 1);
    return st;
}

/* Writes the id of the group that an index item names, or "" if the item does not exist. */
static enum kl_status indexed_id(const struct kl_view *view, struct kl_arena *arena,
                                 const char *item, char id[KL_UUID_LEN + 1])
{
    const struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_metadata_entry e;
    enum kl_status st = kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL_NAME, item, &e);
    const Kluis__Item__PrincipalName *name = e.value;

    (void)snprintf(id, KL_UUID_LEN + 1, "%s", name == NULL ? "" : name->principal_id);
    kl_arena_rewind(arena, mark);
    return st;
}

enum kl_status kl_principal_group_find(const struct kl_view *view, struct kl_arena *arena,
                                       const char *group, struct kl_metadata_entry *out)
{
    char item[KL_OBJECT_NAME_MAX + 1];
    char id[KL_UUID_LEN + 1] = "";
    enum kl_status st = KL_OK;

    *out = (struct kl_metadata_entry){NULL, NULL};
    if (kl_subscription_check(group, NULL) == KL_OK) {
        kl_name_fold(group, id, sizeof id);
    } else {
        st = kl_group_name_item(group, item);
        st = st == KL_OK ? indexed_id(view, arena, item, id) : st;
    }
    return st == KL_OK && id[0] != '\0'
               ? kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL_GROUP, id, out)
               : st;
}

/* ---- local groups ---- */

struct walk {
    const char *id;
    kl_membership_fn fn;
    void *arg;
};

static bool visit_membership(void *arg, const Kluis__Store__ItemRecord *record)
{
    const struct walk *w = arg;

    return strncmp(record->name, w->id, KL_UUID_LEN) == 0 && record->name[KL_UUID_LEN] == '/' &&
           w->fn(w->arg, record->name + KL_UUID_LEN + 1);
}

enum kl_status kl_memberships(const struct kl_view *view, const char *id, const char *after,
                              kl_membership_fn fn, void *arg)
{
    struct walk w = {id, fn, arg};
    char from[2 * KL_UUID_LEN + 2];

    if (strlen(id) != KL_UUID_LEN) {
        return KL_OK;
    }
    (void)snprintf(from, sizeof from, "%s/%.36s", id, after);
    return kl_core_items(view, kl_metadata_id(), KL_ITEM_MEMBERSHIP, from, visit_membership, &w);
}

/* ---- external groups ---- */

enum kl_status kl_claimed_groups(const struct kl_view *view, struct kl_arena *arena,
                                 const Kluis__Item__TrustedIssuer *issuer, const struct kl_jwt *jwt,
                                 char out[KL_CLAIMED_SIZE], char *why, size_t why_len)
{
    const char *claim =
        kl_trust_vouches(issuer, jwt, issuer->groups_claim) ? issuer->groups_claim : "";
    char item[KL_OBJECT_NAME_MAX + 1];
    char id[KL_UUID_LEN + 1];
    size_t n = 0;

    out[0] = '\0';
    /* The size limit of a token bounds the number of values. */
    for (size_t i = 0; claim[0] != '\0' && kl_jwt_item(jwt, claim, i) != NULL; i++) {
        const size_t len = strlen(out);
        enum kl_status st = kl_group_value_item(issuer->name, kl_jwt_item(jwt, claim, i), item);

        st = st == KL_OK ? indexed_id(view, arena, item, id) : st;
        if (st != KL_OK) {
            return st;
        }
        if (id[0] == '\0' || strstr(out, id) != NULL) {
            continue;
        }
        if (++n > KL_CLAIMED_MAX) {
            (void)snprintf(why, why_len,
                           "the token's groups claim matches more than 50 groups; ask an "
                           "administrator to delete unused groups or to shorten the claim");
            return KL_UNAUTHENTICATED;
        }
        (void)snprintf(out + len, KL_CLAIMED_SIZE - len, "%s%s", len == 0 ? "" : ",", id);
    }
    return KL_OK;
}
