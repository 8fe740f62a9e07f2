/*
 * Implements kluis_whoami(), role assignments, changes to credentials, and the access policies of
 * vaults (kluis_access.h).
 */
#include "client/lib/client.h"
#include "client/lib/results.h"

#include <strings.h>

/* ---------------------------------------------------------------- role assignments */

static struct kluis_role_assignment assignment_of(const Kluis__V1__RoleAssignment *from)
{
    return (struct kluis_role_assignment){from->id,        from->principal_id, from->principal_name,
                                          from->role_id,   from->role_name,    from->scope,
                                          from->created_ms};
}

/* Builds a public list from n role assignments of a response, which the list takes over. */
static enum kl_status assignments_take(ProtobufCMessage **response, size_t n,
                                       Kluis__V1__RoleAssignment *const *from, const char *next,
                                       struct kluis_role_assignment_list **out)
{
    struct kluis_role_assignment *items;
    struct kluis_role_assignment_list *list =
        kl_result_new(sizeof *list + n * sizeof *items, response);

    if (list == NULL) {
        return KL_NO_MEMORY;
    }
    items = (struct kluis_role_assignment *)(list + 1);
    for (size_t i = 0; i < n; i++) {
        items[i] = assignment_of(from[i]);
    }
    *list = (struct kluis_role_assignment_list){items, n, next[0] == '\0' ? NULL : next};
    *out = list;
    return KL_OK;
}

static enum kl_status assignments_out(ProtobufCMessage **response, void *result)
{
    const Kluis__V1__RoleListAssignmentsResponse *r = (const void *)*response;

    return assignments_take(response, r->n_assignments, r->assignments, r->next_page_token, result);
}

static enum kl_status assignment_out(ProtobufCMessage **response, void *result)
{
    const Kluis__V1__RoleAssignResponse *r = (const void *)*response;

    return r->assignment == NULL ? KL_PROTOCOL
                                 : assignments_take(response, 1, &r->assignment, "", result);
}

void kluis_role_assignment_list_free(struct kluis_role_assignment_list *list)
{
    kl_result_free(list);
}

enum kluis_status kluis_role_assignment_list(struct kluis_client *client, const char *principal_id,
                                             const char *scope, uint32_t page_size,
                                             const char *token, uint32_t timeout_ms,
                                             struct kluis_role_assignment_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Roles, ListAssignments), "", timeout_ms};
    Kluis__V1__RoleListAssignmentsRequest message = KLUIS__V1__ROLE_LIST_ASSIGNMENTS_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(out, "out") : st;
    message.page_size = page_size;
    message.page_token = kl_pb_text_or_empty(token);
    message.principal_id = kl_pb_text_or_empty(principal_id);
    message.scope = kl_pb_text_or_empty(scope);
    return kl_ask_and_finish(client, &ask, st, &message, assignments_out, out);
}

enum kluis_status kluis_role_assign(struct kluis_client *client, const char *principal,
                                    const char *role, const char *scope, uint32_t timeout_ms,
                                    struct kluis_role_assignment_list **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Roles, Assign), "", timeout_ms};
    Kluis__V1__RoleAssignRequest message = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(principal, "principal") : st;
    st = st == KL_OK ? kl_require(role, "role") : st;
    st = st == KL_OK ? kl_require(scope, "scope") : st;
    message.principal_id = kl_pb_text(principal);
    message.role = kl_pb_text(role);
    message.scope = kl_pb_text(scope);
    return kl_ask_and_finish(client, &ask, st, &message, assignment_out, out);
}

enum kluis_status kluis_role_unassign(struct kluis_client *client, const char *id,
                                      const char *scope, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Roles, Unassign), "", timeout_ms};
    Kluis__V1__RoleUnassignRequest message = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(id, "id") : st;
    st = st == KL_OK ? kl_require(scope, "scope") : st;
    message.id = kl_pb_text(id);
    message.scope = kl_pb_text(scope);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}

/* ---------------------------------------------------------------- credentials */

enum kluis_status kluis_credential_revoke(struct kluis_client *client, const char *principal,
                                          const char *credential_id, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Principals, RevokeCredential), "", timeout_ms};
    Kluis__V1__PrincipalRevokeCredentialRequest message =
        KLUIS__V1__PRINCIPAL_REVOKE_CREDENTIAL_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(principal, "principal") : st;
    st = st == KL_OK ? kl_require(credential_id, "credential_id") : st;
    message.id = kl_pb_text(principal);
    message.credential_id = kl_pb_text(credential_id);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}

/* ---------------------------------------------------------------- the caller's identity */

enum kluis_status kluis_password_change(struct kluis_client *client, const char *current_password,
                                        const char *password, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Principals, ChangePassword), "", timeout_ms};
    Kluis__V1__PrincipalChangePasswordRequest message =
        KLUIS__V1__PRINCIPAL_CHANGE_PASSWORD_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(current_password, "current_password") : st;
    st = st == KL_OK ? kl_require(password, "password") : st;
    message.current_password = kl_pb_text(current_password);
    message.password = kl_pb_text(password);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}

void kluis_whoami_free(struct kluis_whoami *whoami)
{
    kl_result_free(whoami);
}

static enum kl_status whoami_take(ProtobufCMessage **response, void *result)
{
    struct kluis_whoami **out = result;
    const Kluis__V1__WhoamiResponse *r = (const Kluis__V1__WhoamiResponse *)*response;
    struct kluis_role_assignment *assignments;
    struct kluis_group *groups;
    struct kluis_whoami *me = kl_result_new(sizeof *me + r->n_assignments * sizeof *assignments +
                                                r->n_groups * sizeof *groups,
                                            response);

    if (me == NULL) {
        return KL_NO_MEMORY;
    }
    assignments = (struct kluis_role_assignment *)(me + 1);
    for (size_t i = 0; i < r->n_assignments; i++) {
        assignments[i] = assignment_of(r->assignments[i]);
    }
    groups = (struct kluis_group *)(assignments + r->n_assignments);
    for (size_t i = 0; i < r->n_groups; i++) {
        groups[i] =
            (struct kluis_group){r->groups[i]->id, r->groups[i]->name, r->groups[i]->issuer};
    }
    *me = (struct kluis_whoami){
        .kind = r->kind,
        .principal_id = r->principal_id,
        .name = r->name,
        .tenant = r->tenant,
        .assignments = assignments,
        .assignments_n = r->n_assignments,
        .rights = r->rights,
        .expires_ms = r->expires_ms,
        .groups = groups,
        .groups_n = r->n_groups,
    };
    *out = me;
    return KL_OK;
}

enum kluis_status kluis_whoami(struct kluis_client *client, uint32_t timeout_ms,
                               struct kluis_whoami **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Identity, Whoami), "", timeout_ms};
    Kluis__V1__WhoamiRequest message = KLUIS__V1__WHOAMI_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_require(out, "out") : st;
    return kl_ask_and_finish(client, &ask, st, &message, whoami_take, out);
}

/* ---------------------------------------------------------------- access policies */

enum { TRIES_MAX = 8 }; /* attempts at a policy update that races with others */

void kluis_access_policy_list_free(struct kluis_access_policy_list *list)
{
    kl_result_free(list);
}

/* Converts protobuf-c's non-const string list to the const type of the public structs. */
static const char *const *texts_of(char **texts)
{
    static const char *const none[1];

    return texts == NULL ? none : (const char *const *)texts;
}

static enum kl_status policies_take(ProtobufCMessage **response, size_t n,
                                    Kluis__V1__AccessPolicy *const *from, const char *next,
                                    struct kluis_access_policy_list **out)
{
    struct kluis_access_policy *items;
    struct kluis_access_policy_list *list =
        kl_result_new(sizeof *list + n * sizeof *items, response);

    if (list == NULL) {
        return KL_NO_MEMORY;
    }
    items = (struct kluis_access_policy *)(list + 1);
    for (size_t i = 0; i < n; i++) {
        items[i] = (struct kluis_access_policy){
            .principal_id = from[i]->principal_id,
            .keys = texts_of(from[i]->keys),
            .secrets = texts_of(from[i]->secrets),
            .certificates = texts_of(from[i]->certificates),
            .keys_n = from[i]->n_keys,
            .secrets_n = from[i]->n_secrets,
            .certificates_n = from[i]->n_certificates,
        };
    }
    *list = (struct kluis_access_policy_list){items, n, next[0] == '\0' ? NULL : next};
    *out = list;
    return KL_OK;
}

static enum kl_status ask_policies(struct kluis_client *client, const char *vault,
                                   uint32_t page_size, const char *token, uint32_t timeout_ms,
                                   ProtobufCMessage **response)
{
    const struct kl_ask ask = {KL_RPC(AccessPolicies, List), vault, timeout_ms};
    Kluis__V1__AccessPolicyListRequest message = KLUIS__V1__ACCESS_POLICY_LIST_REQUEST__INIT;

    message.vault = kl_pb_text(vault);
    message.page_size = page_size;
    message.page_token = kl_pb_text_or_empty(token);
    return kl_ask(client, &ask, &message, response);
}

enum kluis_status kluis_access_policy_list(struct kluis_client *client, const char *vault,
                                           uint32_t page_size, const char *token,
                                           uint32_t timeout_ms,
                                           struct kluis_access_policy_list **out)
{
    KL_USE_CLIENT(client);
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    st = st == KL_OK ? ask_policies(client, vault, page_size, token, timeout_ms, &response) : st;
    if (st == KL_OK) {
        const Kluis__V1__AccessPolicyListResponse *r = (const void *)response;

        st = policies_take(&response, r->n_policies, r->policies, r->next_page_token, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

/* Finds the principal's current access policy, or sets *found to NULL. *page owns the policy, and
 * always holds the revision of the vault's policies. */
static enum kl_status find_policy(struct kluis_client *client, const char *vault,
                                  const char *principal_id, uint64_t until_us,
                                  Kluis__V1__AccessPolicyListResponse **page,
                                  const Kluis__V1__AccessPolicy **found)
{
    enum kl_status st = KL_OK;

    *found = NULL;
    do {
        Kluis__V1__AccessPolicyListResponse *last = *page;
        ProtobufCMessage *response = NULL;

        st = ask_policies(client, vault, KL_PAGE_MAX, last == NULL ? NULL : last->next_page_token,
                          kl_client_left_ms(until_us), &response);
        kl_pb_wipe_free((ProtobufCMessage *)last, &kl_pb_allocator);
        *page = (Kluis__V1__AccessPolicyListResponse *)response;
        for (size_t i = 0; st == KL_OK && i < (*page)->n_policies; i++) {
            if (strcasecmp((*page)->policies[i]->principal_id, principal_id) == 0) {
                *found = (*page)->policies[i];
            }
        }
    } while (st == KL_OK && *found == NULL && (*page)->next_page_token[0] != '\0');
    return st;
}

/* Builds the new policy from the lists that the caller gave and the old policy's other lists. */
static enum kl_status merge(const struct kluis_access_policy *policy,
                            const Kluis__V1__AccessPolicy *old, Kluis__V1__AccessPolicy *out)
{
    enum kl_status st = KL_OK;

    if (old != NULL) {
        out->keys = old->keys;
        out->n_keys = old->n_keys;
        out->secrets = old->secrets;
        out->n_secrets = old->n_secrets;
        out->certificates = old->certificates;
        out->n_certificates = old->n_certificates;
    }
    out->principal_id = kl_pb_text(policy->principal_id);
    if (policy->keys != NULL) {
        st = kl_texts_in(policy->keys, policy->keys_n, "keys", &out->keys, &out->n_keys);
    }
    if (st == KL_OK && policy->secrets != NULL) {
        st = kl_texts_in(policy->secrets, policy->secrets_n, "secrets", &out->secrets,
                         &out->n_secrets);
    }
    if (st == KL_OK && policy->certificates != NULL) {
        st = kl_texts_in(policy->certificates, policy->certificates_n, "certificates",
                         &out->certificates, &out->n_certificates);
    }
    return st;
}

/* Makes one attempt to update the policy. Returns KL_CHANGED if another update came first. */
static enum kl_status try_policy(struct kluis_client *client, const char *vault,
                                 const struct kluis_access_policy *policy, uint64_t until_us,
                                 ProtobufCMessage **response)
{
    struct kl_ask ask = {KL_RPC(AccessPolicies, Set), vault, 0};
    const bool whole =
        policy->keys != NULL && policy->secrets != NULL && policy->certificates != NULL;
    Kluis__V1__AccessPolicySetRequest message = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicy now = KLUIS__V1__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicy *list[1] = {&now};
    Kluis__V1__AccessPolicyListResponse *page = NULL;
    const Kluis__V1__AccessPolicy *old = NULL;
    enum kl_status st =
        whole ? KL_OK : find_policy(client, vault, policy->principal_id, until_us, &page, &old);

    st = st == KL_OK ? merge(policy, old, &now) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.policies = list;
        message.n_policies = 1;
        message.revision = page == NULL ? message.revision : page->revision;
        ask.timeout_ms = kl_client_left_ms(until_us);
        st = kl_ask(client, &ask, &message, response);
    }
    if (st == KL_NOT_ALLOWED && page != NULL && kl_failure_is(st, KL_REASON_REVISION_CHANGED)) {
        st = KL_CHANGED;
    }
    kl_pb_wipe_free((ProtobufCMessage *)page, &kl_pb_allocator);
    return st;
}

enum kluis_status kluis_access_policy_set(struct kluis_client *client, const char *vault,
                                          const struct kluis_access_policy *policy,
                                          uint32_t timeout_ms,
                                          struct kluis_access_policy_list **out)
{
    KL_USE_CLIENT(client);
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(policy, "policy") : st;
    st = st == KL_OK ? kl_require(policy->principal_id, "principal_id") : st;
    if (st == KL_OK) {
        const uint64_t until_us = kl_client_until_us(client, timeout_ms);

        st = KL_CHANGED;
        for (int i = 0; i < TRIES_MAX && st == KL_CHANGED; i++) {
            st = try_policy(client, vault, policy, until_us, &response);
        }
    }
    if (st == KL_OK && out != NULL) {
        const Kluis__V1__AccessPolicySetResponse *r = (const void *)response;

        st = policies_take(&response, r->n_policies, r->policies, "", out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_access_policy_delete(struct kluis_client *client, const char *vault,
                                             const char *principal_id, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(AccessPolicies, Delete), vault, timeout_ms};
    Kluis__V1__AccessPolicyDeleteRequest message = KLUIS__V1__ACCESS_POLICY_DELETE_REQUEST__INIT;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(principal_id, "principal_id") : st;
    message.vault = kl_pb_text(vault);
    message.principal_id = kl_pb_text(principal_id);
    return kl_ask_and_finish(client, &ask, st, &message, NULL, NULL);
}
