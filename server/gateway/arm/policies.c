/*
 * Converts access policies to and from JSON, and serves the route that adds, replaces or removes
 * individual policies. A PUT of the vault (vaults.c) replaces the whole list.
 */
#include "server/gateway/arm/arm.h"
#include "server/gateway/arm/conditions.h"

#include "common/names.h"
#include "server/auth/policy_words.h"
#include "server/auth/roles.h"

#include <stdlib.h>
#include <strings.h>

enum { KINDS = 3, TRIES_MAX = 8 };
static const char *const kinds[KINDS] = {"keys", "secrets", "certificates"};

/* Points to a policy's permission names for one kind of object: keys, secrets or certificates. */
struct words {
    size_t *n;
    char ***list;
};
static struct words words_of(Kluis__V1__AccessPolicy *p, size_t kind)
{
    return kind == 0   ? (struct words){&p->n_keys, &p->keys}
           : kind == 1 ? (struct words){&p->n_secrets, &p->secrets}
                       : (struct words){&p->n_certificates, &p->certificates};
}

/* ---- writing ---- */

static json_t *words_json(size_t n, char *const *words)
{
    json_t *list = json_array();

    for (size_t i = 0; i < n; i++) {
        (void)json_array_append_new(list, json_string(words[i]));
    }
    return list;
}

static json_t *policy_json(const char *tenant, Kluis__V1__AccessPolicy *p)
{
    json_t *permissions = json_object();

    for (size_t k = 0; k < KINDS; k++) {
        const struct words w = words_of(p, k);

        (void)json_object_set_new(permissions, kinds[k], words_json(*w.n, *w.list));
    }
    if (p->has_storage) {
        (void)json_object_set_new(permissions, "storage", words_json(p->n_storage, p->storage));
    }
    return json_pack("{s:s, s:s, s:o}", "tenantId", tenant, "objectId", p->principal_id,
                     "permissions", permissions);
}

/* All access policies of a vault. `revision` comes from the first page of the list. */
struct policies {
    Kluis__V1__AccessPolicy *all[KL_ACCESS_POLICIES_MAX];
    size_t n;
    const char *revision;
};

static struct kl_arm_heard list(struct kl_exchange *x, const char *vault, struct policies *out)
{
    Kluis__V1__AccessPolicyListRequest r = KLUIS__V1__ACCESS_POLICY_LIST_REQUEST__INIT;
    struct kl_arm_heard heard;

    *out = (struct policies){.revision = NULL};
    r.vault = kl_arm_packed(vault);
    r.page_size = KL_PAGE_MAX;
    do {
        const Kluis__V1__AccessPolicyListResponse *page;

        heard = kl_arm_call(x, KL_RPC(AccessPolicies, List), &r.base);
        page = heard.response;
        if (page == NULL) {
            return heard;
        }
        for (size_t i = 0; i < page->n_policies && out->n < KL_ACCESS_POLICIES_MAX; i++) {
            out->all[out->n++] = page->policies[i];
        }
        r.page_token = page->next_page_token;
        out->revision = out->revision == NULL ? page->revision : out->revision;
    } while (r.page_token[0] != '\0');
    return heard;
}

/* Orders policies by position. Policies stored before feature level 12 have no position; they come
 * first, ordered by principal id. */
static int by_position(const void *left, const void *right)
{
    const Kluis__V1__AccessPolicy *a = *(Kluis__V1__AccessPolicy *const *)left;
    const Kluis__V1__AccessPolicy *b = *(Kluis__V1__AccessPolicy *const *)right;

    if (a->position != b->position) {
        return a->position < b->position ? -1 : 1;
    }
    return strcmp(a->principal_id, b->principal_id);
}

json_t *kl_arm_policies(struct kl_exchange *x, const char *vault, struct kl_arm_heard *failed)
{
    struct policies now;
    json_t *out;

    *failed = list(x, vault, &now);
    if (failed->status != KL_OK) {
        return NULL;
    }
    qsort(now.all, now.n, sizeof now.all[0], by_position);
    out = json_array();
    for (size_t i = 0; i < now.n; i++) {
        (void)json_array_append_new(out, policy_json(kl_arm_tenant(x), now.all[i]));
    }
    return out;
}

/* ---- reading ---- */

static bool is_word_list(const json_t *list)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        const char *word = json_string_value(json_array_get(list, i));

        if (word == NULL || kl_text_check(word, KL_STORAGE_WORD_MAX) != KL_OK) {
            return false;
        }
    }
    return json_is_array(list) && json_array_size(list) <= KL_STORAGE_WORDS_MAX;
}

static void read_permissions(struct kl_exchange *x, const json_t *in, Kluis__V1__AccessPolicy *out)
{
    const json_t *permissions = kl_data_object(x, in, "permissions");

    /* kluis has no storage accounts, so storage permissions grant nothing. An invalid list is
     * ignored, because earlier releases accepted any value. */
    out->has_storage = is_word_list(kl_data_get(x, permissions, "storage"));
    if (out->has_storage) {
        kl_data_texts(x, permissions, "storage", &out->n_storage, &out->storage);
    }
    kl_data_accept(x, permissions, "storage");
    for (size_t k = 0; k < KINDS; k++) {
        const struct words w = words_of(out, k);

        kl_data_texts(x, permissions, kinds[k], w.n, w.list);
        for (size_t i = 0; i < *w.n && x->wrong.name == NULL; i++) {
            if (kl_policy_word_permissions(kinds[k], (*w.list)[i]) == 0) {
                kl_data_wrong(x, kl_gate_text(x, "permissions.%s", kinds[k]),
                              "a list of Azure's permissions for this kind of object, such as get, "
                              "list, all or purge (all does not include purge)");
            }
        }
    }
}

static bool is_twice(Kluis__V1__AccessPolicy *const *policies, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (strcasecmp(policies[i]->principal_id, policies[n]->principal_id) == 0) {
            return true;
        }
    }
    return false;
}

/* Reads one access policy. It reads every member even after an error, so that none is mistaken for
 * an unknown member. */
static void read_one(struct kl_exchange *x, const json_t *in, Kluis__V1__AccessPolicy **all,
                     size_t n)
{
    const json_t *application = kl_data_get(x, in, "applicationId");

    kl_data_text(x, in, "objectId", &all[n]->principal_id);
    if (kl_subscription_check(all[n]->principal_id, NULL) != KL_OK) {
        kl_data_wrong(x, "accessPolicies.objectId",
                      "the object id of a principal, which is a UUID");
    } else if (!kl_json_is_empty(application)) {
        kl_data_wrong(
            x, "accessPolicies.applicationId",
            "omitted, because a policy applies to its principal through every application");
    } else if (x->wrong.name == NULL && is_twice(all, n)) {
        kl_data_wrong(x, "accessPolicies.objectId", "different in each policy");
    }
    read_permissions(x, in, all[n]);
    kl_data_accept(x, in, "tenantId metadata"); /* Templates use "metadata" for comments. */
}

bool kl_arm_policies_read(struct kl_exchange *x, const json_t *properties, size_t *n,
                          Kluis__V1__AccessPolicy ***out)
{
    const json_t *in = kl_data_get(x, properties, "accessPolicies");
    const size_t count = json_array_size(in);
    Kluis__V1__AccessPolicy *each;

    *n = 0;
    if (in == NULL || json_is_null(in)) {
        return false;
    }
    if (!json_is_array(in) || count > KL_ACCESS_POLICIES_MAX) {
        kl_data_wrong(x, "accessPolicies", "an array of at most 1024 policies");
        kl_data_accept(x, properties, "accessPolicies");
        return false;
    }
    each = kl_arena_array(&x->arena, count + 1, sizeof *each);
    *out = kl_arena_array(&x->arena, count + 1, sizeof **out);
    for (; each != NULL && *out != NULL && *n < count; ++*n) {
        each[*n] = (Kluis__V1__AccessPolicy)KLUIS__V1__ACCESS_POLICY__INIT;
        (*out)[*n] = &each[*n];
        read_one(x, json_array_get(in, *n), *out, *n);
    }
    return each != NULL && *out != NULL && x->wrong.name == NULL;
}

/* ---- adding, replacing and removing policies ---- */

/* Removes storage permissions by name. As for the other kinds, "all" removes every permission
 * except "purge". */
static void subtract_storage(struct kl_exchange *x, Kluis__V1__AccessPolicy *from,
                             const Kluis__V1__AccessPolicy *gone)
{
    char **kept = kl_arena_array(&x->arena, from->n_storage + 1, sizeof *kept);
    size_t n = 0;

    for (size_t i = 0; kept != NULL && i < from->n_storage; i++) {
        char *word = from->storage[i];
        bool goes = false;

        for (size_t k = 0; k < gone->n_storage && !goes; k++) {
            goes = strcasecmp(gone->storage[k], word) == 0 ||
                   (strcasecmp(gone->storage[k], "all") == 0 && strcasecmp(word, "purge") != 0);
        }
        if (!goes) {
            kept[n++] = word;
        }
    }
    from->storage = kept;
    from->n_storage = n;
}

static void subtract(struct kl_exchange *x, Kluis__V1__AccessPolicy *from,
                     Kluis__V1__AccessPolicy *gone)
{
    const bool whole = gone->n_keys + gone->n_secrets + gone->n_certificates + gone->n_storage == 0;

    if (whole) {
        from->n_storage = 0;
    }
    subtract_storage(x, from, gone);
    for (size_t k = 0; k < KINDS; k++) {
        const struct words taken = words_of(gone, k);
        uint64_t permission_mask = whole ? UINT64_MAX : 0;

        for (size_t i = 0; i < *taken.n; i++) {
            permission_mask |= kl_policy_word_permissions(kinds[k], (*taken.list)[i]);
        }
        if (permission_mask != 0) {
            const struct words w = words_of(from, k);

            kl_policy_words_remove(&x->arena, kinds[k], permission_mask, w.n, w.list);
        }
    }
}

/* Fills the request with the current policies of the principals in `gone`, minus the permissions to
 * remove. */
static void take_away(struct kl_exchange *x, const struct policies *now, size_t n,
                      Kluis__V1__AccessPolicy *const *gone, Kluis__V1__AccessPolicySetRequest *r)
{
    Kluis__V1__AccessPolicy *left = kl_arena_array(&x->arena, n + 1, sizeof *left);

    r->n_policies = 0;
    r->policies = kl_arena_array(&x->arena, n + 1, sizeof *r->policies);
    for (size_t i = 0; i < now->n && left != NULL && r->policies != NULL; i++) {
        for (size_t k = 0; k < n; k++) {
            if (strcasecmp(now->all[i]->principal_id, gone[k]->principal_id) == 0) {
                left[k] = *now->all[i];
                subtract(x, &left[k], gone[k]);
                r->policies[r->n_policies++] = &left[k];
            }
        }
    }
}

/* Removes permissions by reading the policies and writing back the rest. Retries if another request
 * changes the list in between. */
static struct kl_arm_heard remove_some(struct kl_exchange *x, Kluis__V1__AccessPolicySetRequest *r)
{
    Kluis__V1__AccessPolicy *const *gone = r->policies;
    const size_t n = r->n_policies;
    struct kl_arm_heard heard = {.status = KL_CHANGED};
    struct policies now;

    for (int tries = 0; tries < TRIES_MAX; tries++) {
        heard = list(x, r->vault, &now);
        if (heard.status != KL_OK) {
            return heard;
        }
        take_away(x, &now, n, gone, r);
        if (r->n_policies == 0) {
            return heard; /* None of the principals has a policy, so nothing changes. */
        }
        r->revision = kl_arm_packed(now.revision);
        heard = kl_arm_call(x, KL_RPC(AccessPolicies, Set), &r->base);
        if (heard.status != KL_NOT_ALLOWED || strcmp(kl_gate_field(heard.reply), "revision") != 0) {
            return heard;
        }
    }
    return heard;
}

static void answer_policies(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    struct kl_arm_heard failed;
    json_t *policies = kl_arm_policies(x, vault->name, &failed);

    if (policies == NULL) {
        kl_arm_failed(x, &failed);
        return;
    }
    kl_gate_answer(x, 200, "",
                   json_pack("{s:s, s:s, s:s, s:{s:o}}", "id",
                             kl_gate_text(x, "%s/accessPolicies/", kl_arm_vault_id(x, vault)),
                             "type", "Microsoft.KeyVault/vaults/accessPolicies", "location",
                             vault->location, "properties", "accessPolicies", policies));
}

static void read_change(struct kl_exchange *x, Kluis__V1__AccessPolicySetRequest *r)
{
    if (!kl_arm_policies_read(x, kl_data_object(x, x->json, "properties"), &r->n_policies,
                              &r->policies) ||
        r->n_policies == 0) {
        kl_data_wrong(x, "accessPolicies", "an array with at least one policy");
    }
    kl_data_accept(x, x->json, "id name type location tags");
    kl_data_refuse_unread(x, x->json);
}

void kl_arm_policies_check(struct kl_exchange *x)
{
    Kluis__V1__AccessPolicySetRequest r = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;

    read_change(x, &r);
}

/* Changes the policies of the principals in the body: "add" grants more permissions, "replace"
 * overwrites their permissions, and "remove" revokes the listed ones. */
void kl_arm_policies_put(struct kl_exchange *x)
{
    Kluis__V1__AccessPolicySetRequest r = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    const char *operation = x->args[3];
    const bool removes = strcasecmp(operation, "remove") == 0;
    const Kluis__V1__Vault *vault;
    struct kl_arm_condition condition;
    struct kl_arm_heard heard;

    if (!kl_arm_read(x)) {
        return;
    }
    r.add = strcasecmp(operation, "add") == 0;
    if (!removes && !r.add && strcasecmp(operation, "replace") != 0) {
        kl_gate_refuse(x, 400, "BadRequest", NULL,
                       "The operation on access policies must be add, replace or remove.");
        return;
    }
    read_change(x, &r);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    vault = kl_arm_vault(x);
    if (vault == NULL || !kl_arm_condition_read(x, vault, false, &condition)) {
        return;
    }
    r.vault = vault->name;
    r.if_match = condition.etag;
    r.as_written = !removes;
    heard = removes ? remove_some(x, &r) : kl_arm_call(x, KL_RPC(AccessPolicies, Set), &r.base);
    if (heard.status != KL_OK) {
        kl_arm_failed(x, &heard);
        return;
    }
    answer_policies(x, vault);
}
