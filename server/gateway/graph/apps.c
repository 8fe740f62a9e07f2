/*
 * Serves the registration of applications and their credentials. In Microsoft Entra, a client
 * creates an application, then its service principal, then a secret. In kluis the first step
 * creates the principal, and the second step returns it.
 */
#include "server/gateway/graph/graph.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/os/datetime.h"

#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>

enum { CLOCK_SKEW_MS = 10 * 60 * 1000, LISTED_MAX = 100 };

/* ---- times ---- */

/* Parses a time such as "2027-01-02T03:04:05Z", optionally with fractional seconds or an offset
 * such as +01:00. Returns Unix milliseconds, or 0 if the text is invalid. */
static uint64_t read_time(const char *text)
{
    uint64_t seconds = 0;

    return kl_datetime_parse(text, KL_DATETIME_LENIENT, &seconds) ? seconds * 1000 : 0;
}

/* Returns a time property in milliseconds, or 0 if it is absent or invalid. An invalid time is
 * recorded as an error. */
static uint64_t time_in(struct kl_exchange *x, const json_t *in, const char *name)
{
    char *text = NULL;
    uint64_t ms;

    kl_data_text(x, in, name, &text);
    ms = text == NULL ? 0 : read_time(text);
    if (text != NULL && ms == 0) {
        kl_data_wrong(x, name, "a time such as 2027-01-02T03:04:05Z");
    }
    return ms;
}

/* Returns a credential's expiry in milliseconds, or 0 if none is given. A future start time is
 * refused, because credentials are valid immediately. */
static uint64_t read_expiry(struct kl_exchange *x, const json_t *in)
{
    const uint64_t now_ms = kl_clock_wall_ms(x->o->calendar);

    if (time_in(x, in, "startDateTime") > now_ms + CLOCK_SKEW_MS) {
        kl_data_wrong(x, "startDateTime",
                      "now or earlier, because a credential is valid as soon as it is added");
    }
    return time_in(x, in, "endDateTime");
}

/* ---- certificates ---- */

/* Decodes the base64 certificate in the member "key", ignoring line breaks. Returns false if the
 * member is absent or an error was recorded. */
static bool read_certificate(struct kl_exchange *x, const json_t *in, ProtobufCBinaryData *out)
{
    char *text = NULL;
    size_t n = 0;

    kl_data_text(x, in, "key", &text);
    if (text == NULL) {
        return false;
    }
    text = kl_gate_text(x, "%s", text);
    for (const char *at = text; *at != '\0'; at++) {
        if (strchr(" \r\n", *at) == NULL) {
            text[n++] = *at;
        }
    }
    out->data = kl_arena_alloc(&x->arena, n / 4 * 3 + 3);
    if (out->data == NULL || !kl_base64url_decode(kl_bytes_of(text, n), out->data, &out->len)) {
        kl_data_wrong(x, "keyCredentials.key", "a certificate in base64");
        return false;
    }
    return true;
}

/* Returns the entry of a list of credentials that has this id, or NULL. */
static const json_t *listed(struct kl_exchange *x, const json_t *list, const char *id)
{
    for (size_t i = 0; i < json_array_size(list); i++) {
        const json_t *entry = json_array_get(list, i);
        const char *its = json_string_value(kl_data_get(x, entry, "keyId"));

        if (its != NULL && strcasecmp(its, id) == 0) {
            return entry;
        }
    }
    return NULL;
}

/* Makes the principal's certificates match the list `keys`. Entries with a certificate are added,
 * entries with only a keyId are kept, and unlisted certificates are removed. */
static struct kl_arm_heard set_certificates(struct kl_exchange *x, const Kluis__V1__Principal *p,
                                            const json_t *keys)
{
    struct kl_arm_heard heard = {.status = KL_OK};

    for (size_t i = 0; i < json_array_size(keys) && heard.status == KL_OK; i++) {
        Kluis__V1__PrincipalAddCredentialRequest r =
            KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;

        r.id = p->id;
        kl_data_text(x, json_array_get(keys, i), "displayName", &r.name);
        r.expires_ms = read_expiry(x, json_array_get(keys, i));
        if (read_certificate(x, json_array_get(keys, i), &r.certificate)) {
            heard = kl_arm_call(x, KL_RPC(Principals, AddCredential), &r.base);
        }
    }
    for (size_t i = 0; i < p->n_credentials && heard.status == KL_OK; i++) {
        Kluis__V1__PrincipalRemoveCredentialRequest r =
            KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;

        r.id = p->id;
        r.credential_id = p->credentials[i]->id;
        if (strcmp(p->credentials[i]->kind, "certificate") == 0 &&
            listed(x, keys, p->credentials[i]->id) == NULL) {
            heard = kl_arm_call(x, KL_RPC(Principals, RemoveCredential), &r.base);
        }
    }
    return heard;
}

/* Returns the list of credentials that the body has under that name, or NULL. */
static const json_t *read_list(struct kl_exchange *x, const char *name)
{
    const json_t *list = kl_data_get(x, x->json, name);

    if (list != NULL && !json_is_null(list) &&
        (!json_is_array(list) || json_array_size(list) > LISTED_MAX)) {
        kl_data_wrong(x, name, "an array of at most 100 credentials");
        return NULL;
    }
    return json_is_array(list) ? list : NULL;
}

/* Returns the body's keyCredentials, or NULL if there are none. Validates them as far as possible
 * before anything is changed. */
static const json_t *read_keys(struct kl_exchange *x)
{
    const json_t *keys = read_list(x, "keyCredentials");

    for (size_t i = 0; i < json_array_size(keys); i++) {
        const json_t *key = json_array_get(keys, i);
        ProtobufCBinaryData certificate;
        char *usage = kl_arm_packed("Verify");
        char *text = NULL;

        (void)read_certificate(x, key, &certificate);
        (void)read_expiry(x, key);
        kl_data_text(x, key, "keyId", &text);
        kl_data_text(x, key, "displayName", &text);
        kl_data_text(x, key, "usage", &usage);
        if (strcasecmp(usage, "Verify") != 0) {
            kl_data_wrong(x, "keyCredentials.usage",
                          "Verify, because every registered certificate can be used to log in");
        }
        kl_data_accept(x, key, "@odata.type customKeyIdentifier type");
    }
    return keys;
}

/* Records an error for an entry that has no certificate and names none that the principal has. It
 * comes from an outdated GET, and the PATCH would remove the certificates that were added since. */
static void check_kept(struct kl_exchange *x, const Kluis__V1__Principal *p, const json_t *keys)
{
    for (size_t i = 0; i < json_array_size(keys); i++) {
        const json_t *entry = json_array_get(keys, i);
        bool known = json_is_string(kl_data_get(x, entry, "key"));

        for (size_t k = 0; !known && k < p->n_credentials; k++) {
            known = listed(x, keys, p->credentials[k]->id) == entry;
        }
        if (!known) {
            kl_data_wrong(x, "keyCredentials.keyId",
                          "the id of a current certificate; read the principal again");
        }
    }
}

/* Lets a client send back the credentials from a GET, but records an error for changes that a PATCH
 * cannot make. */
static void check_unchanged(struct kl_exchange *x, const Kluis__V1__Principal *p,
                            const json_t *keys)
{
    const json_t *secrets = read_list(x, "passwordCredentials");
    size_t secrets_n = 0;
    bool missing = false;

    for (size_t i = 0; i < p->n_credentials; i++) {
        const Kluis__V1__Credential *c = p->credentials[i];
        const bool secret = strcmp(c->kind, "secret") == 0;
        const json_t *entry = listed(x, secret ? secrets : keys, c->id);
        const uint64_t end_ms = read_expiry(x, entry);

        secrets_n += secret;
        missing = missing || (secret && entry == NULL);
        if (end_ms != 0 && end_ms / 1000 != c->expires_ms / 1000) {
            kl_data_wrong(x, "endDateTime",
                          "unchanged; to change the expiry, replace the credential");
        }
        kl_data_accept(x, entry, "@odata.type customKeyIdentifier displayName hint");
    }
    if (secrets != NULL && (missing || secrets_n != json_array_size(secrets))) {
        kl_data_wrong(x, "passwordCredentials",
                      "unchanged; use addPassword and removePassword to change secrets");
    }
}

/* ---- principals ---- */

/* Reads the members that applications and service principals share, then refuses any unread
 * member. */
static void read_rest(struct kl_exchange *x, Kluis__V1__PrincipalUpdateRequest *state)
{
    bool enabled = true;
    bool needs_assignment = false;

    kl_data_bool(x, x->json, "accountEnabled", &enabled);
    state->set_disabled = json_is_boolean(kl_data_get(x, x->json, "accountEnabled"));
    state->disabled = !enabled;
    kl_data_bool(x, x->json, "appRoleAssignmentRequired", &needs_assignment);
    if (needs_assignment) {
        kl_data_wrong(x, "appRoleAssignmentRequired",
                      "false, because kluis has no application roles");
    }
    /* Accept read-only and descriptive members. signInAudience cannot restrict anything, because a
     * cluster has only one tenant. */
    kl_data_accept(
        x, x->json,
        "@odata.context @odata.type id appId displayName appDisplayName userPrincipalName "
        "servicePrincipalNames servicePrincipalType description notes tags "
        "identifierUris serviceManagementReference signInAudience");
    /* Accept members for features that kluis lacks, such as signing in to an application. None of
     * them restricts the principal. */
    kl_data_accept(x, x->json,
                   "api web spa publicClient info appRoles optionalClaims groupMembershipClaims "
                   "requiredResourceAccess isFallbackPublicClient isDeviceOnlyAuthSupported "
                   "owners@odata.bind");
    kl_data_refuse_unread(x, x->json);
}

/* Enables or disables the principal and points *p at the updated record. On failure, answers the
 * request and returns false. */
static bool set_state(struct kl_exchange *x, Kluis__V1__PrincipalUpdateRequest *state,
                      const Kluis__V1__Principal **p)
{
    struct kl_arm_heard heard;

    state->id = (*p)->id;
    heard = kl_arm_call(x, KL_RPC(Principals, Update), &state->base);
    if (heard.status != KL_OK) {
        kl_graph_failed(x, &heard);
        return false;
    }
    *p = ((const Kluis__V1__PrincipalUpdateResponse *)heard.response)->principal;
    return true;
}

/* ---- applications ---- */

void kl_graph_application_post(struct kl_exchange *x)
{
    Kluis__V1__PrincipalCreateRequest r = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__PrincipalUpdateRequest state = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    const Kluis__V1__Principal *p;
    struct kl_arm_heard heard;
    const json_t *keys;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "displayName", &r.name);
    if (r.name[0] == '\0') {
        kl_data_wrong(x, "displayName", "present and be a string");
    }
    keys = read_keys(x);
    read_rest(x, &state);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    heard = kl_arm_call(x, KL_RPC(Principals, Create), &r.base);
    if (heard.status != KL_OK) {
        kl_graph_failed(x, &heard);
        return;
    }
    p = ((const Kluis__V1__PrincipalCreateResponse *)heard.response)->principal;
    if (state.disabled && !set_state(x, &state, &p)) {
        return;
    }
    heard = set_certificates(x, p, keys);
    if (heard.status != KL_OK) {
        kl_graph_failed(x, &heard);
        return;
    }
    /* The response to the last added certificate has the up-to-date principal. */
    if (heard.response != NULL) {
        p = ((const Kluis__V1__PrincipalAddCredentialResponse *)heard.response)->principal;
    }
    kl_gate_answer(x, 201, "", kl_graph_principal_json(x, p, true));
}

/* Updates an application or service principal. Only its certificates and accountEnabled can change;
 * its name cannot. */
void kl_graph_patch(struct kl_exchange *x)
{
    Kluis__V1__PrincipalUpdateRequest state = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    const Kluis__V1__Principal *p;
    struct kl_arm_heard heard = {.status = KL_OK};
    const json_t *keys;
    char *name = NULL;
    bool failed;

    if (!kl_arm_read(x)) {
        return;
    }
    p = kl_graph_find(x, x->args[0], &failed);
    if (failed) {
        return;
    }
    if (p == NULL) {
        kl_graph_not_found(x, x->args[0]);
        return;
    }
    kl_data_text(x, x->json, "displayName", &name);
    if (name != NULL && strcmp(name, p->name) != 0) {
        kl_data_wrong(x, "displayName", "the current name, because principals cannot be renamed");
    }
    keys = read_keys(x);
    check_kept(x, p, keys);
    check_unchanged(x, p, keys);
    read_rest(x, &state);
    if (kl_arm_is_wrong(x) || (state.set_disabled && !set_state(x, &state, &p))) {
        return;
    }
    if (keys != NULL) {
        heard = set_certificates(x, p, keys);
    }
    if (heard.status != KL_OK) {
        kl_graph_failed(x, &heard);
        return;
    }
    kl_gate_answer(x, 204, "", NULL);
}

void kl_graph_service_post(struct kl_exchange *x)
{
    Kluis__V1__PrincipalUpdateRequest state = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    const Kluis__V1__Principal *p;
    char *app_id = NULL;
    bool failed;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "appId", &app_id);
    if (app_id == NULL) {
        kl_data_wrong(x, "appId", "present and be a string");
    }
    read_rest(x, &state);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    p = kl_graph_find(x, app_id, &failed);
    if (failed) {
        return;
    }
    if (p == NULL || p->app_id[0] == '\0') {
        kl_graph_not_found(x, app_id);
        return;
    }
    /* The principal already exists. Only disable it here, so that az's default of accountEnabled:
     * true cannot re-enable it. */
    if (state.disabled && !set_state(x, &state, &p)) {
        return;
    }
    kl_gate_answer(x, 201, "", kl_graph_principal_json(x, p, false));
}

/* ---- secrets ---- */

static void answer_password(struct kl_exchange *x,
                            const Kluis__V1__PrincipalAddCredentialResponse *r)
{
    json_t *out = kl_graph_credential_json(x, r->credential);

    (void)json_object_set_new(out, "secretText", json_string(r->secret));
    kl_gate_answer(x, 200, "", out);
}

void kl_graph_password_add(struct kl_exchange *x)
{
    Kluis__V1__PrincipalAddCredentialRequest r = KLUIS__V1__PRINCIPAL_ADD_CREDENTIAL_REQUEST__INIT;
    struct kl_arm_heard heard;
    const json_t *in;

    if (!kl_arm_read(x)) {
        return;
    }
    in = kl_data_object(x, x->json, "passwordCredential");
    kl_data_text(x, in, "displayName", &r.name);
    r.expires_ms = read_expiry(x, in);
    kl_data_accept(x, in, "@odata.type customKeyIdentifier keyId");
    kl_data_refuse_unread(x, x->json);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    r.id = kl_data_arg(x, 0);
    heard = kl_arm_call(x, KL_RPC(Principals, AddCredential), &r.base);
    if (heard.status == KL_OK) {
        answer_password(x, heard.response);
    } else {
        kl_graph_failed(x, &heard);
    }
}

void kl_graph_password_remove(struct kl_exchange *x)
{
    Kluis__V1__PrincipalRemoveCredentialRequest r =
        KLUIS__V1__PRINCIPAL_REMOVE_CREDENTIAL_REQUEST__INIT;
    struct kl_arm_heard heard;

    if (!kl_arm_read(x)) {
        return;
    }
    kl_data_text(x, x->json, "keyId", &r.credential_id);
    kl_data_refuse_unread(x, x->json);
    if (kl_arm_is_wrong(x)) {
        return;
    }
    r.id = kl_data_arg(x, 0);
    heard = kl_arm_call(x, KL_RPC(Principals, RemoveCredential), &r.base);
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        kl_graph_failed(x, &heard);
    }
}

void kl_graph_delete(struct kl_exchange *x)
{
    Kluis__V1__PrincipalDeleteRequest r = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    struct kl_arm_heard heard;

    r.id = kl_data_arg(x, 0);
    heard = kl_arm_call(x, KL_RPC(Principals, Delete), &r.base);
    if (heard.status == KL_OK) {
        kl_gate_answer(x, 204, "", NULL);
    } else {
        kl_graph_failed(x, &heard);
    }
}
