/*
 * Implements the Principals service. A principal is a service, with client secrets and
 * certificates, or a user, with a name and a password. New ids are derived from the request id, so
 * that a retry gets the same response as the first attempt.
 */
#include "server/handlers/access/principals.h"

#include "common/fips.h"
#include "server/auth/credentials.h"
#include "server/handlers/access/groups.h"
#include "server/handlers/access/login.h"
#include "server/identity/accounts.h"
#include "server/identity/sso.h"

#include <openssl/crypto.h>
#include <stdio.h>

/* ---- conversion to API messages ---- */

static enum kl_status principal_message(struct kl_arena *arena, const Kluis__Item__Principal *from,
                                        uint64_t created_ms, uint64_t updated_ms,
                                        Kluis__V1__Principal **out)
{
    enum kl_status st = KL_OK;
    Kluis__V1__Principal *to = kl_arena_message(arena, &kluis__v1__principal__descriptor);

    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->app_id = kl_arena_text(arena, from->app_id);
    to->kind = kl_arena_text(arena, from->kind == KL_PRINCIPAL_USER ? "user" : "service");
    to->disabled = from->disabled;
    to->created_ms = created_ms;
    to->updated_ms = updated_ms;
    to->credentials = kl_arena_array(arena, from->n_credentials, sizeof *to->credentials);
    to->federated = kl_arena_messages(arena, &kluis__v1__federated__descriptor, from->n_federated);
    if (to->credentials == NULL || to->federated == NULL) {
        return KL_NO_MEMORY;
    }
    to->n_credentials = from->n_credentials;
    for (size_t i = 0; st == KL_OK && i < from->n_credentials; i++) {
        st = kl_credential_message(arena, from->credentials[i], &to->credentials[i]);
    }
    to->n_federated = from->n_federated;
    for (size_t i = 0; i < from->n_federated; i++) {
        to->federated[i]->issuer = kl_arena_text(arena, from->federated[i]->issuer);
        to->federated[i]->claim = kl_arena_text(arena, from->federated[i]->claim);
        to->federated[i]->value = kl_arena_text(arena, from->federated[i]->value);
    }
    *out = to;
    return st;
}

enum kl_status kl_principal_of(struct kl_call *call, const char *field, const char *who,
                               struct kl_metadata_entry *out)
{
    enum kl_status st = kl_principal_lookup(&call->read->view, call->arena, who, out);

    (void)snprintf(call->subject, sizeof call->subject, "%s", who);
    return st == KL_OK && out->record == NULL
               ? kl_call_field(call, KL_NOT_FOUND, field,
                               "no principal has this id, client id or user name")
               : st;
}

enum kl_status kl_respond_principal(struct kl_call *call, const Kluis__Item__Principal *p,
                                    uint64_t created_ms)
{
    Kluis__V1__Principal *shown = NULL;
    enum kl_status st = principal_message(call->arena, p, created_ms, call->time_ms, &shown);

    return st == KL_OK ? kl_respond(call, "principal", shown) : st;
}

/* ---- the index from login names to principals ---- */

/* Adds a change that maps the name to this principal. Fails with the message `taken` if another
 * principal has the name. An existing entry keeps its pinned issuer, subject and duplicate. */
static enum kl_status claim_name(struct kl_call *call, struct kl_changes *changes, const char *name,
                                 const Kluis__Item__PrincipalName *value, const char *field,
                                 const char *taken)
{
    Kluis__Item__PrincipalName now = *value;
    struct kl_metadata_entry e;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_PRINCIPAL_NAME, name, &e);
    const Kluis__Item__PrincipalName *old = e.value;

    if (st != KL_OK) {
        return st;
    }
    if (old != NULL) {
        if (strcmp(old->principal_id, value->principal_id) != 0) {
            return kl_call_field(call, KL_ALREADY_EXISTS, field, taken);
        }
        now.pinned_issuer = old->pinned_issuer[0] == '\0' ? now.pinned_issuer : old->pinned_issuer;
        now.linked_subject = old->linked_subject;
        now.duplicate_id = old->duplicate_id;
    }
    kl_changes_put(changes, KL_ITEM_PRINCIPAL_NAME, name, e.record, &now.base);
    return KL_OK;
}

/* ---- federated credentials ---- */

/* The federated credentials of a request in their stored form. The strings are borrowed from the
 * request. */
struct federation {
    Kluis__Item__Federated all[KL_FEDERATED_MAX];
    Kluis__Item__Federated *list[KL_FEDERATED_MAX];
    size_t n;
};

static enum kl_status check_federated(struct kl_call *call, size_t n,
                                      Kluis__V1__Federated *const *from, struct federation *out)
{
    out->n = 0;
    if (n > KL_FEDERATED_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "federated",
                             "a principal can have at most 20 federated credentials");
    }
    for (size_t i = 0; i < n; i++) {
        bool known = false;
        const enum kl_status st = kl_metadata_exists(call, KL_ITEM_TRUST, from[i]->issuer, &known);

        if (st != KL_OK) {
            return st;
        }
        if (!known) {
            return kl_call_field(call, KL_NOT_FOUND, "federated.issuer",
                                 "no trusted issuer has this name");
        }
        if (from[i]->value[0] == '\0' || kl_text_check(from[i]->value, 512) != KL_OK ||
            kl_text_check(from[i]->claim, 64) != KL_OK) {
            return kl_call_field(
                call, KL_INVALID_ARGUMENT, "federated.value",
                "the value must have 1 to 512 bytes, and the claim name at most 64 bytes");
        }
        kluis__item__federated__init(&out->all[i]);
        out->all[i].issuer = from[i]->issuer;
        out->all[i].claim = from[i]->claim;
        out->all[i].value = from[i]->value;
        out->list[out->n++] = &out->all[i];
    }
    return KL_OK;
}

/* Maps a federated credential to the principal. A user's subject at a provider of single sign-on is
 * pinned to the provider's URL, because the same subject may be another person at a later URL. */
static enum kl_status claim_credential(struct kl_call *call, struct kl_changes *changes,
                                       const Kluis__Item__Principal *p,
                                       const Kluis__Item__Federated *f)
{
    Kluis__Item__PrincipalName value = KLUIS__ITEM__PRINCIPAL_NAME__INIT;
    struct kl_metadata_entry provider = {NULL, NULL};
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = KL_OK;

    value.principal_id = p->id;
    value.claim = f->claim;
    value.value = f->value;
    if (p->kind == KL_PRINCIPAL_USER && !kl_federated_is_link(f)) {
        st = kl_provider_read(&call->read->view, call->arena, f->issuer, &provider);
        if (st == KL_OK) {
            value.pinned_issuer = ((Kluis__Item__TrustedIssuer *)provider.value)->issuer;
        }
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = st == KL_OK ? kl_federated_name(f->issuer, f->claim, f->value, name) : st;
    return st == KL_OK ? claim_name(call, changes, name, &value, "federated",
                                    "another principal has this issuer, claim and value")
                       : st;
}

static enum kl_status claim_federated(struct kl_call *call, struct kl_changes *changes,
                                      const Kluis__Item__Principal *p, const struct federation *f)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < f->n; i++) {
        st = claim_credential(call, changes, p, &f->all[i]);
        kl_arena_rewind(call->arena, mark);
    }
    return st;
}

enum kl_status kl_drop_federated_name(struct kl_call *call, struct kl_changes *changes,
                                      const Kluis__Item__Federated *f)
{
    char name[KL_OBJECT_NAME_MAX + 1];
    const enum kl_status st = kl_federated_name(f->issuer, f->claim, f->value, name);

    return st == KL_OK ? kl_metadata_drop(call, changes, KL_ITEM_PRINCIPAL_NAME, name) : st;
}

static enum kl_status drop_federated(struct kl_call *call, struct kl_changes *changes,
                                     const Kluis__Item__Principal *p)
{
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < p->n_federated; i++) {
        st = kl_drop_federated_name(call, changes, p->federated[i]);
    }
    return st;
}

/* ---- passwords ---- */

static enum kl_status compose_password(struct kl_call *call, const char *password,
                                       struct kl_password *out)
{
    const struct kl_bytes given = kl_bytes_str(password);

    if (given.len <= KL_PASSWORD_MAX && !kl_password_compose(given, out)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "password",
                             "the password could not be typed, because it is not UTF-8 text of up "
                             "to 1024 bytes or has a control character; save it as UTF-8");
    }
    return given.len > KL_PASSWORD_MAX || out->len < KL_PASSWORD_MIN
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "password",
                               "the password must have 12 to 1024 bytes")
               : KL_OK;
}

static bool is_same_password(const char *a, const char *b)
{
    struct kl_password both[2];
    const bool same = kl_password_compose(kl_bytes_str(a), &both[0]) &&
                      kl_password_compose(kl_bytes_str(b), &both[1]) &&
                      both[0].len == both[1].len &&
                      CRYPTO_memcmp(both[0].bytes, both[1].bytes, both[0].len) == 0;

    kl_wipe(both, sizeof both);
    return same;
}

static enum kl_status make_password(struct kl_call *call, const char *password,
                                    struct kl_buf *verifier, char id[KL_UUID_LEN + 1],
                                    Kluis__Item__Credential *out)
{
    struct kl_password composed = {.len = 0};
    uint8_t salt[16];
    uint32_t level = KL_LEVEL_1;
    enum kl_status st = compose_password(call, password, &composed);

    st = st == KL_OK ? kl_call_level(call, &level) : st;
    /* A node of release 0.19 checks a login's password only as it is given. */
    if (st == KL_OK && level < KL_LEVEL_20 &&
        (composed.len != strlen(password) ||
         CRYPTO_memcmp(composed.bytes, password, composed.len) != 0)) {
        st = kl_call_field(
            call, KL_INVALID_ARGUMENT, "password",
            "below feature level 20, a password with invisible characters, special "
            "spaces or decomposed accents could not be typed; type it instead of pasting it");
    }
    st = st == KL_OK ? call->entropy->fill(call->entropy->ctx, salt, sizeof salt) : st;
    st = st == KL_OK ? kl_password_hash(salt, kl_bytes_of(composed.bytes, composed.len), verifier)
                     : st;
    kl_wipe(&composed, sizeof composed);
    st = st == KL_OK
             ? kl_uuid_derive("kluis credential", kl_bytes_of(call->request_id, KL_ID_LEN), id)
             : st;
    kluis__item__credential__init(out);
    out->id = id;
    out->kind = KL_CREDENTIAL_PASSWORD;
    out->created_ms = call->time_ms;
    out->verifier = kl_pb_data(kl_buf_bytes(verifier));
    return st;
}

/* ---- create ---- */

static enum kl_status check_name(struct kl_call *call, const char *name)
{
    static const char allowed[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                  "._@-";
    const size_t n = strlen(name);

    return n == 0 || n > KL_PRINCIPAL_NAME_MAX || strspn(name, allowed) != n
               ? kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                               "the name must have 1 to 120 characters, which may be letters, "
                               "digits, dots, underscores, @ and dashes")
               : KL_OK;
}

/* A principal that is being created. The pointers in `principal` refer to the other members, which
 * hold its ids and its optional credential. */
struct new_principal {
    Kluis__Item__Principal principal;
    char id[KL_UUID_LEN + 1];
    char app_id[KL_UUID_LEN + 1];
    struct federation federation;
    Kluis__Item__Credential *credentials[1];
    Kluis__Item__Credential password;
    struct kl_buf verifier;
    struct kl_made_secret secret;
};

static enum kl_status init_principal(struct kl_call *call, const char *name, bool user,
                                     struct new_principal *b)
{
    const struct kl_bytes request = kl_bytes_of(call->request_id, KL_ID_LEN);
    enum kl_status st = kl_uuid_derive("kluis principal", request, b->id);

    st = st == KL_OK && !user ? kl_uuid_derive("kluis client", request, b->app_id) : st;
    kluis__item__principal__init(&b->principal);
    b->principal.id = b->id;
    b->principal.kind = user ? KL_PRINCIPAL_USER : KL_PRINCIPAL_SERVICE;
    b->principal.name = kl_pb_text(name);
    b->principal.app_id = b->app_id;
    b->principal.credentials = b->credentials;
    return st;
}

/* Adds the changes that store the new principal and claim its login names, and fills in the
 * response. */
static enum kl_status store_principal(struct kl_call *call, struct kl_changes *changes,
                                      struct new_principal *b)
{
    Kluis__Item__PrincipalName value = KLUIS__ITEM__PRINCIPAL_NAME__INIT;
    const bool user = b->principal.kind == KL_PRINCIPAL_USER;
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_metadata_entry there;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_PRINCIPAL, b->id, &there);

    /* The principal's id is derived from the request id. Refuse a request that is repeated after
     * its stored result has expired, because it would overwrite the principal. */
    if (st == KL_OK && there.record != NULL && !kl_call_is_retry(call)) {
        st = kl_call_field(call, KL_ALREADY_EXISTS, "request_id",
                           "an earlier request with this id has already created a principal; use a "
                           "new request id");
    }
    value.principal_id = b->id;
    if (user) {
        kl_principal_user_name(b->principal.name, name);
    } else {
        kl_principal_app_name(b->app_id, name);
    }
    st = st == KL_OK ? claim_name(call, changes, name, &value, "name", "another user has this name")
                     : st;
    st = st == KL_OK ? claim_federated(call, changes, &b->principal, &b->federation) : st;
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, b->id, there.record, &b->principal.base);
    return st == KL_OK ? kl_respond_principal(call, &b->principal, call->time_ms) : st;
}

static enum kl_status fill_create(struct kl_call *call, struct kl_changes *changes,
                                  struct new_principal *b)
{
    const Kluis__V1__PrincipalCreateRequest *req = (const void *)call->request;
    Kluis__V1__PrincipalCreateResponse *r = kl_response(call);
    const bool user = strcmp(req->kind, "user") == 0;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : init_principal(call, req->name, user, b);

    st = st == KL_OK ? check_federated(call, req->n_federated, req->federated, &b->federation) : st;
    b->principal.federated = b->federation.list;
    b->principal.n_federated = b->federation.n;
    if (st == KL_OK && user && req->password[0] != '\0') {
        st = make_password(call, req->password, &b->verifier, b->secret.id, &b->password);
        b->credentials[b->principal.n_credentials++] = &b->password;
    }
    if (st == KL_OK && !user && req->with_secret) {
        st = kl_make_secret(call, changes, b->id, "", req->secret_expires_ms, &b->secret);
        b->credentials[b->principal.n_credentials++] = &b->secret.credential;
        r->secret = kl_arena_text(call->arena, st == KL_OK ? b->secret.text : "");
    }
    st = st == KL_OK ? store_principal(call, changes, b) : st;
    return st == KL_OK ? kl_add_tenant(call, &r->tenant) : st;
}

enum kl_status kl_plan_principal_create(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalCreateRequest *req = (const void *)call->request;
    struct new_principal b = {.verifier = KL_BUF(256)};
    struct kl_changes *changes = NULL;
    enum kl_status st = check_name(call, req->name);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    if (st == KL_OK && req->kind[0] != '\0' && strcmp(req->kind, "service") != 0 &&
        strcmp(req->kind, "user") != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "kind", "the kind must be service or user");
    }
    if (st == KL_OK && strcmp(req->kind, "user") == 0 && req->with_secret) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "with_secret",
                           "only a service principal can have a client secret");
    }
    if (st == KL_OK && !req->with_secret && req->secret_expires_ms != 0) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "secret_expires_ms",
                           "only a client secret can have an expiry here, and this principal gets "
                           "none; omit the expiry");
    }
    if (st == KL_OK && strcmp(req->kind, "user") != 0 && req->password[0] != '\0') {
        st =
            kl_call_field(call, KL_INVALID_ARGUMENT, "password", "only a user can have a password");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? fill_create(call, changes, &b) : st;
    st = st == KL_OK ? kl_plan_with_secret(call, changes, &b.secret, plan) : st;
    kl_buf_wipe(&b.verifier);
    kl_wipe(&b.secret, sizeof b.secret);
    return st;
}

/* ---- the first administrator ---- */

static bool is_owner(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    bool *found = arg;

    (void)record;
    *found = strcmp(a->scope, "/") == 0 && strcmp(a->role_id, kl_role_built_in("Owner")->id) == 0;
    return !*found;
}

static enum kl_status add_owner(struct kl_call *call, struct kl_changes *changes,
                                struct new_principal *b)
{
    Kluis__Item__RoleAssignment a = KLUIS__ITEM__ROLE_ASSIGNMENT__INIT;
    char id[KL_UUID_LEN + 1];
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_metadata_entry there;
    enum kl_status st =
        kl_uuid_derive("kluis assignment", kl_bytes_of(call->request_id, KL_ID_LEN), id);

    (void)snprintf(name, sizeof name, "%s/%s", b->id, id);
    a.id = id;
    a.principal_id = b->id;
    a.role_id = kl_pb_text(kl_role_built_in("Owner")->id);
    a.scope = kl_pb_text("/");
    st = st == KL_OK ? kl_read_metadata(call, KL_ITEM_ASSIGNMENT, name, &there) : st;
    if (st == KL_OK) {
        kl_changes_put(changes, KL_ITEM_ASSIGNMENT, name, there.record, &a.base);
    }
    return st;
}

enum kl_status kl_plan_identity_first_administrator(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__FirstAdministratorRequest *req = (const void *)call->request;
    const char *name = req->name[0] == '\0' ? "administrator" : req->name;
    Kluis__V1__FirstAdministratorResponse *r = kl_response(call);
    struct new_principal b = {.verifier = KL_BUF(1)};
    struct kl_changes *changes = NULL;
    bool found = false;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : check_name(call, name);

    (void)snprintf(call->subject, sizeof call->subject, "%s", name);
    st = st == KL_OK ? kl_item_scan(&call->read->view, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "",
                                    is_owner, &found)
                     : st;
    /* Refuse if an Owner exists, with two exceptions: a caller who proves possession of the seal
     * may replace a lost administrator, and a retry gets its original result. */
    if (st == KL_OK && found && !call->by_seal && !kl_call_is_retry(call)) {
        return kl_call_field(
            call, KL_ALREADY_EXISTS, "name",
            "a principal already has the Owner role at scope \"/\"; ask it to assign the role");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? init_principal(call, name, false, &b) : st;
    st = st == KL_OK ? kl_make_secret(call, changes, b.id, "", 0, &b.secret) : st;
    b.credentials[b.principal.n_credentials++] = &b.secret.credential;
    if (st == KL_OK) {
        r->secret = kl_arena_text(call->arena, b.secret.text);
    }
    st = st == KL_OK ? store_principal(call, changes, &b) : st;
    st = st == KL_OK ? add_owner(call, changes, &b) : st;
    st = st == KL_OK ? kl_add_tenant(call, &r->tenant) : st;
    st = st == KL_OK ? kl_plan_with_secret(call, changes, &b.secret, plan) : st;
    kl_wipe(&b.secret, sizeof b.secret);
    return st;
}

/* ---- get, list, update, delete ---- */

static enum kl_status show_link(const struct kl_call *call, const Kluis__Item__Federated *from,
                                Kluis__V1__Federated *to)
{
    char subject[KL_SUBJECT_MAX + 1] = "";
    char duplicate[KL_OBJECT_NAME_MAX + 1] = "";
    enum kl_status st = kl_link_subject(&call->read->view, call->arena, from, subject);

    st = st == KL_OK ? kl_link_duplicate(&call->read->view, call->arena, from, duplicate) : st;
    to->linked_subject = kl_arena_text(call->arena, subject);
    to->duplicate = kl_arena_text(call->arena, duplicate);
    return st;
}

/* Converts a stored principal, together with the subjects and duplicates of its links. */
static enum kl_status show_stored(const struct kl_call *call,
                                  const Kluis__Store__ItemRecord *record,
                                  const ProtobufCMessage *value, Kluis__V1__Principal **out)
{
    const Kluis__Item__Principal *from = (const Kluis__Item__Principal *)value;
    enum kl_status st =
        principal_message(call->arena, from, record->created_ms, record->updated_ms, out);

    for (size_t i = 0; st == KL_OK && i < from->n_federated; i++) {
        if (kl_federated_is_link(from->federated[i])) {
            st = show_link(call, from->federated[i], (*out)->federated[i]);
        }
    }
    return st;
}

enum kl_status kl_plan_principal_get(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalGetRequest *req = (const void *)call->request;
    Kluis__V1__Principal *shown = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", req->id, &e);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? show_stored(call, e.record, e.value, &shown) : st;
    return st == KL_OK ? kl_respond(call, "principal", shown) : st;
}

static enum kl_status add_to_list(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    Kluis__V1__PrincipalListResponse *r = (void *)call->response;

    return show_stored(call, item->record, item->value, &r->principals[r->n_principals++]);
}

enum kl_status kl_plan_principal_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalListRequest *req = (const void *)call->request;
    Kluis__V1__PrincipalListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->principals = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->principals);
    return r->principals == NULL
               ? KL_NO_MEMORY
               : kl_metadata_page(call, KL_ITEM_PRINCIPAL, NULL, req->page_size, req->page_token,
                                  add_to_list, call, &r->next_page_token);
}

/* Replaces the principal's password credential, or adds one. `all` provides the storage for the new
 * list. */
static void set_password(Kluis__Item__Principal *now, Kluis__Item__Credential *password,
                         Kluis__Item__Credential *all[KL_CREDENTIALS_MAX + 1])
{
    const size_t had = now->n_credentials;

    now->n_credentials = 0;
    for (size_t i = 0; i < had && i < KL_CREDENTIALS_MAX; i++) {
        if (now->credentials[i]->kind != KL_CREDENTIAL_PASSWORD) {
            all[now->n_credentials++] = now->credentials[i];
        }
    }
    all[now->n_credentials++] = password;
    now->credentials = all;
}

/* Ends the tokens that an update withdraws. Disabling a user ends all, so that enabling revives no
 * refresh token. A service has none, and its credentials would get it new access tokens anyway. */
static enum kl_status end_withdrawn_tokens(struct kl_call *call,
                                           const Kluis__V1__PrincipalUpdateRequest *req,
                                           const Kluis__Item__Principal *old,
                                           Kluis__Item__Principal *now)
{
    /* Enabling counts too, because a user that was disabled below feature level 18 has kept its
     * tokens. */
    const bool ends_all = old->kind == KL_PRINCIPAL_USER &&
                          (now->disabled != old->disabled || req->password[0] != '\0');
    const enum kl_status st =
        kl_note_removed_credentials(call, old, req->keep_tokens || ends_all, now);

    return st == KL_OK && ends_all ? kl_end_all_tokens(call, now) : st;
}

static enum kl_status fill_update(struct kl_call *call, struct kl_changes *changes,
                                  const Kluis__V1__PrincipalUpdateRequest *req,
                                  const struct kl_metadata_entry *e)
{
    const Kluis__Item__Principal *old = e->value;
    Kluis__Item__Credential *all[KL_CREDENTIALS_MAX + 1];
    Kluis__Item__Principal now = *old;
    Kluis__Item__Credential password;
    struct kl_buf verifier = KL_BUF(256);
    struct federation f = {.n = 0};
    char id[KL_UUID_LEN + 1];
    enum kl_status st = KL_OK;

    if (req->keep_tokens && req->password[0] != '\0') {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "keep_tokens",
                             "a new password always ends the user's tokens; set it separately");
    }
    now.disabled = req->set_disabled ? req->disabled : now.disabled;
    /* A request that changes nothing else was meant to set a password, so an empty one fails. */
    if (req->password[0] != '\0' || (!req->set_disabled && !req->set_federated)) {
        st = old->kind == KL_PRINCIPAL_USER
                 ? make_password(call, req->password, &verifier, id, &password)
                 : kl_call_field(call, KL_INVALID_ARGUMENT, "password",
                                 "only a user can have a password");
        if (st != KL_OK) {
            kl_buf_wipe(&verifier);
            return st;
        }
        set_password(&now, &password, all);
    }
    if (st == KL_OK && req->set_federated) {
        st = check_federated(call, req->n_federated, req->federated, &f);
        st = st == KL_OK ? drop_federated(call, changes, old) : st;
        st = st == KL_OK ? claim_federated(call, changes, &now, &f) : st;
        now.federated = f.list;
        now.n_federated = f.n;
    }
    st = st == KL_OK ? end_withdrawn_tokens(call, req, old, &now) : st;
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, now.id, e->record, &now.base);
    st = st == KL_OK ? kl_respond_principal(call, &now, e->record->created_ms) : st;
    kl_buf_wipe(&verifier);
    return st;
}

enum kl_status kl_plan_principal_update(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalUpdateRequest *req = (const void *)call->request;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", req->id, &e);

    if (st == KL_OK && req->if_updated_ms != 0 && req->if_updated_ms != e.record->updated_ms &&
        !kl_call_is_retry(call)) {
        return kl_call_field(call, KL_CONDITION_FAILED, "if_updated_ms",
                             "another call has changed the principal since it was read; try again");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? fill_update(call, changes, req, &e) : st;
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

/* Returns true if an earlier attempt of this request has set the user's present password. */
static bool has_changed_password(struct kl_call *call, const Kluis__Item__Principal *user)
{
    char id[KL_UUID_LEN + 1];

    return user->n_credentials == 1 && kl_call_is_retry(call) &&
           kl_uuid_derive("kluis credential", kl_bytes_of(call->request_id, KL_ID_LEN), id) ==
               KL_OK &&
           strcmp(user->credentials[0]->id, id) == 0;
}

/* The change applies only to the record against which the current password was checked. After any
 * other change, such as an administrator's reset, the call is planned and checked again. */
enum kl_status kl_plan_principal_change_password(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalChangePasswordRequest *req = (const void *)call->request;
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    const struct kl_who *who = call->who;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st;

    if (who == NULL || who->kind != KL_PRINCIPAL_USER ||
        (req->id[0] != '\0' && strcasecmp(req->id, who->id) != 0 &&
         strcasecmp(req->id, who->name) != 0)) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "id",
                             "only a user's own password can be changed with the current password; "
                             "log in as that user first");
    }
    update.password = req->password;
    st = kl_principal_of(call, "id", who->id, &e);
    (void)snprintf(call->subject, sizeof call->subject, "%s", who->name);
    if (st == KL_OK && has_changed_password(call, e.value)) {
        /* The retry proposes nothing, and only waits until the old password is gone everywhere. */
        st = kl_respond_principal(call, e.value, e.record->created_ms);
        return st == KL_OK ? kl_plan_gone(call, "request_id", "the request has expired", plan) : st;
    }
    st = st == KL_OK ? kl_login_confirm_password(call, req->current_password) : st;
    if (st == KL_OK && is_same_password(req->password, req->current_password)) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "password",
                           "the new password must differ from the current one");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? fill_update(call, changes, &update, &e) : st;
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

static bool drop_assignment(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    (void)value;
    kl_changes_delete(arg, record);
    return true;
}

enum kl_status kl_drop_assignments(struct kl_call *call, struct kl_changes *changes, const char *id)
{
    return kl_assignments(&call->read->view, id, drop_assignment, changes);
}

static enum kl_status fill_delete(struct kl_call *call, struct kl_changes *changes,
                                  const struct kl_metadata_entry *e)
{
    const Kluis__Item__Principal *p = e->value;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st = drop_federated(call, changes, p);

    if (p->kind == KL_PRINCIPAL_USER) {
        kl_principal_user_name(p->name, name);
    } else {
        kl_principal_app_name(p->app_id, name);
    }
    st = st == KL_OK ? kl_metadata_drop(call, changes, KL_ITEM_PRINCIPAL_NAME, name) : st;
    st = st == KL_OK ? kl_drop_assignments(call, changes, p->id) : st;
    st = st == KL_OK ? kl_leave_groups(call, changes, p->id) : st;
    kl_changes_delete(changes, e->record);
    return st;
}

enum kl_status kl_plan_principal_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalDeleteRequest *req = (const void *)call->request;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", req->id, &e);

    plan->step = KL_STEP_REPLY;
    if (st == KL_NOT_FOUND) {
        return kl_plan_gone(call, "id", "no principal has this id, client id or user name", plan);
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? fill_delete(call, changes, &e) : st;
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}
