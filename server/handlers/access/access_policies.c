/*
 * Implements the access policies of a vault. Each principal has its own record, so that a request
 * loads only one policy and concurrent changes for different principals both succeed. Every change
 * also rewrites one shared record, whose id is the revision of the whole list.
 */
#include "server/handlers/access/access_policies.h"

#include "server/core/level.h"
#include "server/handlers/access/principals.h"
#include "server/handlers/items.h"
#include "server/handlers/vaults/written.h"

#include <assert.h>
#include <stdio.h>
#include <strings.h>

enum { PERMISSIONS_MAX = 64 };
static_assert((int)KL_STORAGE_WORDS_MAX <= PERMISSIONS_MAX, "a draft has room for them");

/* ---- permission names ---- */

static enum kl_status read_words(struct kl_call *call, const char *kind, size_t n,
                                 char *const *words, uint64_t *permission_mask)
{
    char field[32];

    (void)snprintf(field, sizeof field, "policies.%s", kind);
    for (size_t i = 0; i < n; i++) {
        const uint64_t some = kl_policy_word_permissions(kind, words[i]);

        if (some == 0 || n > PERMISSIONS_MAX) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, field,
                "the list must have at most 64 Azure permission names for this kind of object, "
                "such as get, list, purge or all (all does not include purge)");
        }
        *permission_mask |= some;
    }
    return KL_OK;
}

/* Storage permissions grant nothing, so any short word is accepted. */
static bool storage_fits(const Kluis__V1__AccessPolicy *policy)
{
    for (size_t i = 0; i < policy->n_storage; i++) {
        if (kl_text_check(policy->storage[i], KL_STORAGE_WORD_MAX) != KL_OK) {
            return false;
        }
    }
    return policy->n_storage <= KL_STORAGE_WORDS_MAX;
}

/* Concatenates two lists of permission names into `out`, which must have room for both, and returns
 * the count. Duplicates are dropped unless `repeats` is set. The names are borrowed. */
static size_t join_words(size_t a_n, char *const *a, size_t b_n, char *const *b, bool repeats,
                         char **out)
{
    size_t n = 0;

    for (size_t i = 0; i < a_n + b_n && n < 2 * PERMISSIONS_MAX; i++) {
        char *word = i < a_n ? a[i] : b[i - a_n];
        size_t k = repeats ? n : 0;

        while (k < n && strcasecmp(out[k], word) != 0) {
            k++;
        }
        if (k == n) {
            out[n++] = word;
        }
    }
    return n;
}

/* ---- conversion to API messages ---- */

static Kluis__V1__AccessPolicy *policy_message(struct kl_arena *arena, const char *principal_id,
                                               const Kluis__Item__AccessPolicy *from)
{
    Kluis__V1__AccessPolicy *to = kl_arena_message(arena, &kluis__v1__access_policy__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->principal_id = kl_arena_text(arena, principal_id);
    to->keys = kl_arena_texts(arena, from->n_keys, from->keys, &to->n_keys);
    to->secrets = kl_arena_texts(arena, from->n_secrets, from->secrets, &to->n_secrets);
    to->certificates =
        kl_arena_texts(arena, from->n_certificates, from->certificates, &to->n_certificates);
    to->storage = kl_arena_texts(arena, from->n_storage, from->storage, &to->n_storage);
    to->has_storage = from->has_storage;
    to->position = from->position;
    return to;
}

/* ---- listing policies ---- */

static enum kl_status add_policy(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    Kluis__V1__AccessPolicyListResponse *r = (void *)call->response;

    r->policies[r->n_policies++] =
        policy_message(call->arena, item->record->name, (const void *)item->value);
    return KL_OK;
}

/* Reads the revision of the vault's policy list, and the record that holds it. If the vault has never
 * had a policy, the record is NULL, and the revision is all zeros, or "" below level 20. */
static enum kl_status read_revision(struct kl_call *call, struct kl_bytes vault_id,
                                    Kluis__Store__ItemRecord **record,
                                    char revision[KL_ID_HEX_LEN + 1])
{
    static const uint8_t none[KL_ID_LEN];
    uint32_t level = KL_LEVEL_1;
    enum kl_status st;

    *record = NULL;
    revision[0] = '\0';
    st = kl_core_item(&call->read->view, call->arena, vault_id, KL_ITEM_POLICIES, "", record);
    if (st == KL_OK) {
        kl_hex_encode((*record)->item_id.data, KL_ID_LEN, revision);
    }
    if (st != KL_NOT_FOUND) {
        return st;
    }
    /* A client that sends back an empty revision writes unconditionally, and may undo a concurrent
     * change. A leader of release 0.19 would refuse the zeros. */
    st = kl_call_level(call, &level);
    if (st == KL_OK && level >= KL_LEVEL_20) {
        kl_hex_encode(none, KL_ID_LEN, revision);
    }
    return st;
}

enum kl_status kl_plan_access_policy_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AccessPolicyListRequest *req = (const void *)call->request;
    Kluis__V1__AccessPolicyListResponse *r = kl_response(call);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ItemRecord *record = NULL;
    char revision[KL_ID_HEX_LEN + 1];
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? read_revision(call, kl_pb_view(vault->vault_id), &record, revision) : st;
    if (st != KL_OK) {
        return st;
    }
    r->revision = kl_arena_text(call->arena, revision);
    r->policies = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->policies);
    return r->policies == NULL
               ? KL_NO_MEMORY
               : kl_item_list(call, req->vault, KL_ITEM_POLICY, req->page_size, req->page_token,
                              add_policy, call, &r->next_page_token);
}

/* ---- changes ---- */

struct policy_update {
    struct kl_call *call;
    struct kl_changes *changes;
    struct kl_bytes vault_id;
    const Kluis__V1__AccessPolicySetRequest *req;
    Kluis__V1__AccessPolicySetResponse *response;
    size_t policies_n;       /* number of policies that the vault will have after the change */
    uint32_t last;           /* the highest list position assigned so far */
    struct kl_arena scratch; /* holds the stored policy that is being replaced */
};

static bool is_in(const Kluis__V1__AccessPolicySetRequest *req, const char *principal_id)
{
    for (size_t i = 0; i < req->n_policies; i++) {
        if (strcasecmp(req->policies[i]->principal_id, principal_id) == 0) {
            return true;
        }
    }
    return false;
}

static void remove_policy(struct policy_update *s, const Kluis__Store__ItemRecord *record)
{
    struct kl_call *call = s->call;

    kl_changes_delete(s->changes, record);
    if (call->removed_policies_n == 0) {
        call->removed_policies =
            kl_arena_array(call->arena, KL_ACCESS_POLICIES_MAX, sizeof(char *));
    }
    if (call->removed_policies != NULL && call->removed_policies_n < KL_ACCESS_POLICIES_MAX) {
        call->removed_policies[call->removed_policies_n++] =
            kl_arena_text(call->arena, record->name);
    }
}

/* Visits an existing policy. A policy that the request does not mention is counted, or is deleted
 * if the request replaces the whole list. */
static bool visit_old(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__AccessPolicy *old = value;
    struct policy_update *s = arg;

    if (!s->req->replace) {
        s->last = old->position > s->last ? old->position : s->last;
    }
    if (!is_in(s->req, record->name)) {
        s->policies_n += !s->req->replace;
        if (s->req->replace) {
            remove_policy(s, record);
        }
    }
    return true;
}

/* A policy that is being prepared for storing, with room for its permission lists. The permission
 * names are borrowed. */
struct draft {
    Kluis__Item__AccessPolicy policy;
    char *keys[2 * PERMISSIONS_MAX], *secrets[2 * PERMISSIONS_MAX],
        *certificates[2 * PERMISSIONS_MAX], *storage[2 * PERMISSIONS_MAX];
};

/* Sets the draft's permissions to those of `base` plus those of `wanted`. */
static enum kl_status draft_permissions(const struct policy_update *s,
                                        const Kluis__Item__AccessPolicy *base,
                                        const Kluis__V1__AccessPolicy *wanted, struct draft *d)
{
    Kluis__Item__AccessPolicy *now = &d->policy;
    const bool repeats = s->req->as_written && base->permission_mask == 0 && base->n_storage == 0;
    enum kl_status st =
        read_words(s->call, "keys", wanted->n_keys, wanted->keys, &now->permission_mask);

    st = st == KL_OK ? read_words(s->call, "secrets", wanted->n_secrets, wanted->secrets,
                                  &now->permission_mask)
                     : st;
    st = st == KL_OK ? read_words(s->call, "certificates", wanted->n_certificates,
                                  wanted->certificates, &now->permission_mask)
                     : st;
    if (st != KL_OK) {
        return st;
    }
    now->permission_mask |= base->permission_mask;
    now->keys = d->keys;
    now->n_keys =
        join_words(base->n_keys, base->keys, wanted->n_keys, wanted->keys, repeats, d->keys);
    now->secrets = d->secrets;
    now->n_secrets = join_words(base->n_secrets, base->secrets, wanted->n_secrets, wanted->secrets,
                                repeats, d->secrets);
    now->certificates = d->certificates;
    now->n_certificates =
        join_words(base->n_certificates, base->certificates, wanted->n_certificates,
                   wanted->certificates, repeats, d->certificates);
    if (!storage_fits(wanted)) {
        return kl_call_field(
            s->call, KL_INVALID_ARGUMENT, "policies.storage",
            "a policy can have at most 64 storage permissions of up to 32 bytes each");
    }
    now->storage = d->storage;
    now->n_storage = join_words(base->n_storage, base->storage, wanted->n_storage, wanted->storage,
                                repeats, d->storage);
    now->has_storage = base->has_storage || wanted->has_storage || now->n_storage != 0;
    return KL_OK;
}

/* Sets the draft's list position, and copies the fields that it keeps from the principal's current
 * policy `old`, which may be NULL. */
static void draft_rest(struct policy_update *s, const Kluis__Item__AccessPolicy *old,
                       Kluis__Item__AccessPolicy *now)
{
    if (old == NULL || s->req->replace) {
        now->position = ++s->last;
        return;
    }
    now->position = old->position;
    /* The command line and the library cannot set storage permissions, so their updates keep the
     * stored ones. */
    if (!s->req->as_written && !now->has_storage && now->permission_mask != 0) {
        now->storage = old->storage;
        now->n_storage = old->n_storage;
        now->has_storage = old->has_storage;
    }
}

static enum kl_status set_one(struct policy_update *s, const Kluis__V1__AccessPolicy *wanted)
{
    static const Kluis__Item__AccessPolicy none = KLUIS__ITEM__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicySetResponse *r = s->response;
    struct draft d = {.policy = KLUIS__ITEM__ACCESS_POLICY__INIT};
    Kluis__Store__ItemRecord *record = NULL;
    Kluis__Item__AccessPolicy *old = NULL;
    char id[KL_UUID_LEN + 1];
    enum kl_status st;

    if (kl_subscription_check(wanted->principal_id, NULL) != KL_OK) {
        return kl_call_field(s->call, KL_INVALID_ARGUMENT, "policies.principal_id",
                             "the principal id must be a UUID");
    }
    kl_name_fold(wanted->principal_id, id, sizeof id);
    kl_arena_reset(&s->scratch);
    st = kl_core_item(&s->call->read->view, &s->scratch, s->vault_id, KL_ITEM_POLICY, id, &record);
    st = st == KL_OK ? kl_item_unpack(&s->scratch, record, &old) : st;
    st = st == KL_NOT_FOUND ? KL_OK : st;
    st = st == KL_OK ? draft_permissions(s, old != NULL && s->req->add ? old : &none, wanted, &d)
                     : st;
    if (st != KL_OK) {
        return st;
    }
    draft_rest(s, old, &d.policy);
    r->policies[r->n_policies++] = policy_message(s->call->arena, id, &d.policy);
    if (d.policy.permission_mask != 0 || d.policy.n_storage != 0 || s->req->as_written) {
        kl_changes_put(s->changes, KL_ITEM_POLICY, id, record, &d.policy.base);
        s->policies_n++;
    } else if (record != NULL) {
        remove_policy(s, record);
    }
    return KL_OK;
}

/* Adds a new revision of the policy list to the changes. If the request names a revision, that must
 * be the current one. */
static enum kl_status set_revision(struct policy_update *s, char **revision)
{
    Kluis__Item__AccessPolicy nothing = KLUIS__ITEM__ACCESS_POLICY__INIT;
    Kluis__Store__ItemRecord *record = NULL;
    char now[KL_ID_HEX_LEN + 1];
    const enum kl_status st = read_revision(s->call, s->vault_id, &record, now);

    if (st != KL_OK) {
        return st;
    }
    /* A retry of a completed request is exempt: it changed the revision itself. */
    if (s->req->revision[0] != '\0' && strcasecmp(s->req->revision, now) != 0 &&
        !kl_call_is_retry(s->call)) {
        return kl_call_reason(
            s->call, KL_REASON_REVISION_CHANGED,
            kl_call_field(s->call, KL_NOT_ALLOWED, "revision",
                          "the access policies have changed since this revision was read; read "
                          "them again and repeat the change"));
    }
    if (s->req->revision[0] != '\0') {
        kl_changes_put(s->changes, KL_ITEM_POLICIES, "", record, &nothing.base);
    } else {
        kl_changes_set(s->changes, KL_ITEM_POLICIES, "", &nothing.base);
    }
    kl_hex_encode(kl_changes_last_id(s->changes), KL_ID_LEN, now);
    *revision = kl_arena_text(s->call->arena, now);
    return KL_OK;
}

static enum kl_status check_list(struct kl_call *call, const Kluis__V1__AccessPolicySetRequest *req)
{
    if (req->n_policies > KL_ACCESS_POLICIES_MAX || (req->n_policies == 0 && !req->replace)) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "policies",
            "a request must have 1 to 1024 policies; an empty list is allowed only with replace");
    }
    for (size_t i = 0; i < req->n_policies; i++) {
        for (size_t k = 0; k < i; k++) {
            if (strcasecmp(req->policies[i]->principal_id, req->policies[k]->principal_id) == 0) {
                return kl_call_field(call, KL_INVALID_ARGUMENT, "policies.principal_id",
                                     "each principal may occur only once in a request");
            }
        }
    }
    return KL_OK;
}

/* Adds the changes that the request asks for to `changes`, and describes their result in *r. */
static enum kl_status collect(struct kl_call *call, const Kluis__V1__AccessPolicySetRequest *req,
                              struct kl_changes *changes, Kluis__V1__AccessPolicySetResponse *r)
{
    struct policy_update s = {.call = call, .changes = changes, .req = req, .response = r};
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = check_list(call, req);

    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault) : st;
    if (st != KL_OK) {
        return st;
    }
    s.vault_id = kl_pb_view(vault->vault_id);
    kl_changes_of_vault(s.changes, vault->name, vault->vault_id);
    kl_changes_if_match(s.changes, req->if_match);
    r->policies = kl_arena_array(call->arena, req->n_policies, sizeof *r->policies);
    st = r->policies == NULL
             ? KL_NO_MEMORY
             : kl_item_scan(&call->read->view, s.vault_id, KL_ITEM_POLICY, "", visit_old, &s);
    kl_arena_init(&s.scratch);
    for (size_t i = 0; st == KL_OK && i < req->n_policies; i++) {
        st = set_one(&s, req->policies[i]);
    }
    kl_arena_done(&s.scratch);
    if (st == KL_OK && s.policies_n > KL_ACCESS_POLICIES_MAX) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "policies",
                           "a vault can have at most 1024 access policies");
    }
    return st == KL_OK ? set_revision(&s, &r->revision) : st;
}

/* Plans the change of the policies. No propagation barrier is needed, because the vault's leader
 * checks every request against the policies in its own log. */
enum kl_status kl_plan_access_policy_set(struct kl_call *call, struct kl_plan *plan)
{
    Kluis__V1__AccessPolicySetResponse *r = kl_response(call);
    struct kl_changes *changes = NULL;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : kl_call_changes(call, &changes);

    st = st == KL_OK ? collect(call, (const void *)call->request, changes, r) : st;
    return st == KL_OK ? kl_propose_changes(call, changes, false, kl_item_done, plan) : st;
}

enum kl_status kl_policies_of_update(struct kl_call *call, Kluis__Log__VaultUpdate *update)
{
    const Kluis__V1__VaultUpdateRequest *req = (const void *)call->request;
    Kluis__V1__AccessPolicySetRequest set = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicySetResponse unused = KLUIS__V1__ACCESS_POLICY_SET_RESPONSE__INIT;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_changes *changes = NULL;
    enum kl_status st;

    if (call->route->method != KL_RPC(Vaults, UpdateWithPolicies)) {
        return req->n_policies == 0 ? KL_OK
                                    : kl_call_field(call, KL_INVALID_ARGUMENT, "policies",
                                                    "this field requires UpdateWithPolicies");
    }
    set.vault = req->name;
    set.replace = set.as_written = true;
    set.n_policies = req->n_policies;
    set.policies = req->policies;
    st = kl_call_changes(call, &changes);
    st = st == KL_OK ? collect(call, &set, changes, &unused) : st;
    st = st == KL_OK ? kl_changes_command(changes, &command) : st;
    update->policies = command.items_change;
    return st;
}

/* Deletes a principal's access policy. Unlike setting a policy without permissions, this fails if
 * the principal has no policy. */
enum kl_status kl_plan_access_policy_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__AccessPolicyDeleteRequest *req = (const void *)call->request;
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ItemRecord *record = NULL;
    Kluis__Item__AccessPolicy nothing = KLUIS__ITEM__ACCESS_POLICY__INIT;
    struct kl_changes *changes = NULL;
    enum kl_status st = kl_response(call) == NULL
                            ? KL_NO_MEMORY
                            : kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault);

    st = st == KL_OK ? kl_core_item(&call->read->view, call->arena, kl_pb_view(vault->vault_id),
                                    KL_ITEM_POLICY, req->principal_id, &record)
                     : st;
    if (st == KL_NOT_FOUND) {
        plan->step = KL_STEP_REPLY;
        return kl_call_is_retry(call)
                   ? KL_OK
                   : kl_call_field(call, KL_NOT_FOUND, "principal_id",
                                   "this principal has no access policy in the vault");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_changes_of_vault(changes, vault->name, vault->vault_id);
    kl_changes_delete(changes, record);
    kl_changes_set(changes, KL_ITEM_POLICIES, "", &nothing.base);
    return kl_propose_changes(call, changes, false, kl_item_done, plan);
}
