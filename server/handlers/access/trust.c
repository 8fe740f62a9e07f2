/*
 * Implements the Trust service, which manages the external token issuers that principals can log in
 * with, and lets logins wait for an issuer's new keys.
 */
#include "server/handlers/access/trust.h"

#include "common/fetch/fetch.h"
#include "server/auth/jwt.h"
#include "server/handlers/access/principals.h"
#include "server/identity/cluster_key.h"
#include "server/identity/credential.h"

#include <stdio.h>

enum { TEXT_MAX = 500, CLAIM_MAX = 200, CA_MAX = 16384, HOSTS_MAX = 8 };

/* ---- listing ---- */

static Kluis__V1__TrustedIssuer *issuer_message(struct kl_arena *arena,
                                                const Kluis__Item__TrustedIssuer *from,
                                                uint64_t updated_ms,
                                                const struct kl_refresh_state *state)
{
    Kluis__V1__TrustedIssuer *to = kl_arena_message(arena, &kluis__v1__trusted_issuer__descriptor);

    if (to == NULL) {
        return NULL;
    }
    to->name = kl_arena_text(arena, from->name);
    to->issuer = kl_arena_text(arena, from->issuer);
    to->audience = kl_arena_text(arena, from->audience);
    to->jwks = kl_arena_text(arena, from->jwks);
    to->jwks_url = kl_arena_text(arena, from->jwks_url);
    to->ca = kl_arena_text(arena, from->ca);
    to->groups_claim = kl_arena_text(arena, from->groups_claim);
    to->controls_addresses = from->controls_addresses;
    to->client_id = kl_arena_text(arena, from->client_id);
    to->scopes = kl_arena_text(arena, from->scopes);
    to->user_claim = kl_arena_text(arena, from->user_claim);
    to->jwks_uri = kl_arena_text(arena, from->jwks_uri);
    to->authorization_endpoint = kl_arena_text(arena, from->authorization_endpoint);
    to->token_endpoint = kl_arena_text(arena, from->token_endpoint);
    to->allowed_hosts =
        kl_arena_texts(arena, from->n_allowed_hosts, from->allowed_hosts, &to->n_allowed_hosts);
    to->has_client_secret = from->secret_key[0] != '\0';
    to->refresh_error = kl_arena_text(arena, state->error);
    to->updated_ms = updated_ms;
    to->refreshed_ms = state->refreshed_ms;
    return to;
}

static enum kl_status add_issuer(void *arg, const struct kl_item *item)
{
    const struct kl_call *call = arg;
    const struct kl_issuer_view *issuers = call->node->issuers;
    Kluis__V1__TrustListResponse *r = (void *)call->response;
    struct kl_refresh_state state = {.refreshed_ms = 0};

    if (issuers != NULL) {
        issuers->state(issuers->ctx, item->record, &state);
    }
    r->issuers[r->n_issuers++] =
        issuer_message(call->arena, (const void *)item->value, item->record->updated_ms, &state);
    return KL_OK;
}

enum kl_status kl_plan_trust_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__TrustListRequest *req = (const void *)call->request;
    Kluis__V1__TrustListResponse *r = kl_response(call);

    plan->step = KL_STEP_REPLY;
    if (r != NULL) {
        r->issuers = kl_arena_array(call->arena, KL_PAGE_MAX, sizeof *r->issuers);
    }
    return r == NULL || r->issuers == NULL
               ? KL_NO_MEMORY
               : kl_metadata_page(call, KL_ITEM_TRUST, NULL, req->page_size, req->page_token,
                                  add_issuer, call, &r->next_page_token);
}

/* ---- checking the settings ---- */

static enum kl_status invalid(struct kl_call *call, const char *field, const char *explanation)
{
    return kl_call_field(call, KL_INVALID_ARGUMENT, field, explanation);
}

static bool is_fetched(const Kluis__V1__TrustedIssuer *i)
{
    return i->jwks[0] == '\0';
}

/* Converts HOST or HOST:PORT to the form of kl_url_origin(). */
static enum kl_status host_origin(const char *host, char out[KL_ORIGIN_LEN])
{
    char url[KL_ORIGIN_LEN + sizeof "https://"];

    if (strlen(host) >= KL_ORIGIN_LEN || strpbrk(host, "/?*") != NULL) {
        return KL_INVALID_ARGUMENT;
    }
    (void)snprintf(url, sizeof url, "https://%s", host);
    return kl_url_origin(url, out);
}

/* Checks the settings of an issuer whose keys the cluster fetches. */
static enum kl_status check_urls(struct kl_call *call, const Kluis__V1__TrustedIssuer *i)
{
    const bool discovers = i->jwks_url[0] == '\0' || i->client_id[0] != '\0';
    char origin[KL_ORIGIN_LEN];
    char why[sizeof call->explanation];

    if (!kl_fetch_load(why, sizeof why)) {
        return invalid(call, "issuer", why);
    }
    if (discovers &&
        (kl_url_origin(i->issuer, origin) != KL_OK || strchr(i->issuer, '?') != NULL)) {
        return invalid(call, "issuer.issuer",
                       "for discovery, the issuer must be an https:// URL without a user name, "
                       "query or fragment; otherwise give its keys with --jwks or --jwks-url");
    }
    if (i->jwks_url[0] != '\0' && kl_url_origin(i->jwks_url, origin) != KL_OK) {
        return invalid(call, "issuer.jwks_url",
                       "the URL must start with https://, have at most 1,024 bytes, and have no "
                       "user name or fragment");
    }
    if (i->ca[0] != '\0' && (strlen(i->ca) > CA_MAX || strstr(i->ca, "PRIVATE KEY") != NULL ||
                             strstr(i->ca, "-----BEGIN CERTIFICATE-----") == NULL)) {
        return invalid(
            call, "issuer.ca",
            "the CA must be certificates in PEM, of at most 16,384 bytes, without a private key");
    }
    if (i->n_allowed_hosts > (discovers ? HOSTS_MAX : 0)) {
        return invalid(call, "issuer.allowed_hosts",
                       discovers
                           ? "an issuer may have at most 8 allowed hosts"
                           : "allowed hosts apply only to discovery, which --jwks-url replaces");
    }
    for (size_t k = 0; k < i->n_allowed_hosts; k++) {
        if (host_origin(i->allowed_hosts[k], origin) != KL_OK) {
            return invalid(
                call, "issuer.allowed_hosts",
                "each host must be HOST or HOST:PORT, without a scheme, path or wildcard");
        }
    }
    return KL_OK;
}

static enum kl_status check_fixed_keys(struct kl_call *call, const Kluis__V1__TrustedIssuer *i)
{
    struct kl_jwt_keys *keys = NULL;
    char why[200] = "";
    enum kl_status st;

    if (i->jwks_url[0] != '\0' || i->ca[0] != '\0' || i->n_allowed_hosts != 0 ||
        i->client_id[0] != '\0') {
        return invalid(call, "issuer.jwks",
                       "an issuer with fixed keys is never contacted, so it cannot have a JWKS "
                       "URL, a CA, allowed hosts or a client id");
    }
    st = kl_jwt_keys_parse(kl_bytes_str(i->jwks), &keys, why, sizeof why);
    kl_jwt_keys_free(keys);
    return st == KL_OK || st == KL_NO_MEMORY ? st : kl_call_field(call, st, "issuer.jwks", why);
}

/* Returns true if the text is a list of scopes (RFC 6749, 3.3) that includes "openid". */
static bool is_scopes(const char *text)
{
    char padded[TEXT_MAX + 3];

    for (const unsigned char *c = (const unsigned char *)text; *c != '\0'; c++) {
        if (*c < ' ' || *c > '~' || *c == '"' || *c == '\\') {
            return false;
        }
    }
    return snprintf(padded, sizeof padded, " %s ", text) < (int)sizeof padded &&
           strstr(padded, " openid ") != NULL && strstr(padded, "  ") == NULL;
}

static enum kl_status check_sign_on(struct kl_call *call, const Kluis__V1__TrustedIssuer *i)
{
    if (i->client_id[0] == '\0' &&
        (i->client_secret[0] != '\0' || i->scopes[0] != '\0' || i->user_claim[0] != '\0')) {
        return invalid(call, "issuer.client_id",
                       "a client secret, scopes and a user claim apply only to single sign-on, "
                       "which needs a client id");
    }
    if (kl_text_check(i->client_id, TEXT_MAX) != KL_OK) {
        return invalid(call, "issuer.client_id", "the client id must be text of at most 500 bytes");
    }
    if (kl_text_check(i->client_secret, KL_CLIENT_SECRET_MAX) != KL_OK) {
        return invalid(call, "issuer.client_secret",
                       "the client secret must be one line of text, of at most 1,024 bytes");
    }
    if (i->scopes[0] != '\0' && !is_scopes(i->scopes)) {
        return invalid(call, "issuer.scopes",
                       "the scopes must include openid, and be words of printable ASCII with at "
                       "most 500 bytes in all");
    }
    return kl_text_check(i->user_claim, CLAIM_MAX) == KL_OK
               ? KL_OK
               : invalid(call, "issuer.user_claim", "a claim's name must have at most 200 bytes");
}

static enum kl_status check_issuer(struct kl_call *call, const Kluis__V1__TrustedIssuer *i)
{
    enum kl_status st;

    if (kl_object_name_check(i->name, NULL) != KL_OK || strlen(i->name) > KL_ISSUER_NAME_MAX) {
        return invalid(call, "issuer.name", "the name must have 1 to 64 letters, digits or dashes");
    }
    if (i->issuer[0] == '\0' || kl_text_check(i->issuer, TEXT_MAX) != KL_OK) {
        return invalid(call, "issuer.issuer",
                       "the issuer must be the \"iss\" claim of its tokens, with 1 to 500 bytes");
    }
    if ((i->audience[0] == '\0' && i->client_id[0] == '\0') ||
        kl_text_check(i->audience, TEXT_MAX) != KL_OK) {
        return invalid(call, "issuer.audience",
                       "the audience must be the \"aud\" claim of tokens for this cluster, "
                       "with 1 to 500 bytes");
    }
    if (kl_text_check(i->groups_claim, CLAIM_MAX) != KL_OK) {
        return invalid(call, "issuer.groups_claim", "a claim's name must have at most 200 bytes");
    }
    st = check_sign_on(call, i);
    st = st != KL_OK ? st : is_fetched(i) ? check_urls(call, i) : check_fixed_keys(call, i);
    if (st == KL_OK && i->controls_addresses) {
        return kl_call_needs_level(call, KL_LEVEL_20);
    }
    return st;
}

struct clash {
    const Kluis__V1__TrustedIssuer *wanted;
    size_t others;
    bool found;
};

static bool visit_issuer(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__TrustedIssuer *i = value;
    struct clash *c = arg;

    (void)record;
    if (strcasecmp(i->name, c->wanted->name) != 0) {
        c->found = c->found || strcmp(i->issuer, c->wanted->issuer) == 0;
        c->others++;
    }
    return true;
}

static enum kl_status check_others(struct kl_call *call, const struct kl_view *view,
                                   const Kluis__V1__TrustedIssuer *i)
{
    struct clash clash = {.wanted = i};
    enum kl_status st =
        kl_item_scan(view, kl_metadata_id(), KL_ITEM_TRUST, "", visit_issuer, &clash);

    if (st == KL_OK && clash.found) {
        return kl_call_field(call, KL_ALREADY_EXISTS, "issuer.issuer",
                             "another trusted issuer has this \"iss\" value; give each Kubernetes "
                             "cluster its own --service-account-issuer, because reusing the other "
                             "issuer's name hands its principals to the new keys");
    }
    return st == KL_OK && clash.others >= KL_ISSUERS_MAX
               ? invalid(call, "issuer", "the cluster has reached the limit of 100 trusted issuers")
               : st;
}

/* The state of a search for a federated credential of an issuer, by the prefix of its index
 * name. */
struct users {
    const char *prefix;
    bool found;
};

static bool visit_user(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct users *u = arg;

    u->found = strncmp(record->name, u->prefix, strlen(u->prefix)) == 0;
    return false;
}

/* Sets *found if an index item of this kind refers to the issuer's name. */
static enum kl_status find_use(const struct kl_call *call, const char *kind, const char *name,
                               bool *found)
{
    char prefix[KL_OBJECT_NAME_MAX + 1];
    char folded[KL_ISSUER_NAME_MAX + 1];
    struct users u = {prefix, false};
    enum kl_status st;

    kl_name_fold(name, folded, sizeof folded);
    (void)snprintf(prefix, sizeof prefix, "%s/%s/", kind, folded);
    st = kl_core_items(&call->read->view, kl_metadata_id(), KL_ITEM_PRINCIPAL_NAME, prefix,
                       visit_user, &u);
    *found = u.found;
    return st;
}

/* Sets *found if a federated credential or a group refers to this issuer name. */
static enum kl_status find_any_use(const struct kl_call *call, const char *name, bool *found)
{
    static const char *const kinds[] = {"sub", "claim", "group"};
    enum kl_status st = KL_OK;

    *found = false;
    for (size_t i = 0; st == KL_OK && !*found && i < sizeof kinds / sizeof kinds[0]; i++) {
        st = find_use(call, kinds[i], name, found);
    }
    return st;
}

/* Refuses the call if the issuer name is in use, because a later issuer with the same name could
 * log in as that principal or claim that group. */
static enum kl_status check_unused(struct kl_call *call, const char *name, const char *field,
                                   const char *explanation)
{
    bool found = false;
    const enum kl_status st = find_any_use(call, name, &found);

    return st == KL_OK && found ? kl_call_field(call, KL_NOT_ALLOWED, field, explanation) : st;
}

/* Refuses a new "iss" for an issuer that has external groups, because another provider's tokens
 * would then get their permissions. */
static enum kl_status check_move(struct kl_call *call, const Kluis__Item__TrustedIssuer *old,
                                 const char *iss)
{
    bool found = false;
    const enum kl_status st =
        strcmp(old->issuer, iss) == 0 ? KL_OK : find_use(call, "group", old->name, &found);

    return st == KL_OK && found
               ? kl_call_field(call, KL_NOT_ALLOWED, "issuer.issuer",
                               "the URL cannot change while external groups use this issuer; add "
                               "the new URL under another name, or delete the groups first")
               : st;
}

/* ---- setting and deleting ---- */

/* The state of a Trust/Set call. */
struct issuer_update {
    struct kl_issuer_lookup lookup; /* It holds the new issuer. */
    struct kl_metadata_entry old;
    bool in_use; /* Principals or groups refer to the old issuer. */
    uint32_t level;
    struct kl_changes *changes;
};

static const Kluis__V1__TrustedIssuer *requested(const struct kl_call *call)
{
    static const Kluis__V1__TrustedIssuer none = KLUIS__V1__TRUSTED_ISSUER__INIT;
    const Kluis__V1__TrustSetRequest *req = (const void *)call->request;

    return req->issuer == NULL ? &none : req->issuer;
}

/* Builds the new issuer. It lies on the heap, because a lookup replaces some of its fields on
 * another thread, and the arena frees it. */
static enum kl_status build_issuer(struct kl_arena *arena, const Kluis__V1__TrustedIssuer *from,
                                   Kluis__Item__TrustedIssuer **out)
{
    Kluis__Item__TrustedIssuer to = KLUIS__ITEM__TRUSTED_ISSUER__INIT;
    char origins[HOSTS_MAX][KL_ORIGIN_LEN];
    char *hosts[HOSTS_MAX];
    struct kl_bytes packed;
    enum kl_status st = KL_OK;

    to.name = from->name;
    to.issuer = from->issuer;
    to.audience = from->audience;
    to.jwks = from->jwks;
    to.jwks_url = from->jwks_url;
    to.ca = from->ca;
    to.groups_claim = from->groups_claim;
    to.controls_addresses = from->controls_addresses;
    to.client_id = from->client_id;
    if (from->client_id[0] != '\0') {
        to.scopes = kl_pb_text(from->scopes[0] == '\0' ? "openid profile email" : from->scopes);
        to.user_claim =
            kl_pb_text(from->user_claim[0] == '\0' ? "preferred_username" : from->user_claim);
    }
    to.allowed_hosts = hosts;
    for (size_t i = 0; st == KL_OK && i < from->n_allowed_hosts && i < HOSTS_MAX; i++) {
        st = host_origin(from->allowed_hosts[i], origins[i]);
        hosts[to.n_allowed_hosts++] = origins[i];
    }
    st = st == KL_OK ? kl_arena_pack(arena, &to.base, &packed) : st;
    if (st != KL_OK) {
        return st;
    }
    *out = kluis__item__trusted_issuer__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    kl_arena_discard(arena, packed.ptr);
    return *out == NULL ? KL_NO_MEMORY : kl_arena_adopt(arena, *out);
}

/* Adds the deletion of the stored issuer's client secret, if it has one, to `changes`. */
static enum kl_status delete_secret(const struct kl_call *call, const struct kl_metadata_entry *old,
                                    struct kl_changes *changes)
{
    const Kluis__Item__TrustedIssuer *i = old->value;

    return i == NULL || i->secret_key[0] == '\0'
               ? KL_OK
               : kl_metadata_drop(call, changes, KL_ITEM_KEY, i->secret_key);
}

/* Stores the client secret as a cluster key, which key rotations and backups already cover. */
static enum kl_status put_secret(const struct kl_call *call, struct kl_changes *changes,
                                 const char *secret, char **key_name)
{
    char name[sizeof "issuer/" + KL_UUID_LEN] = "issuer/";
    uint8_t id[KL_ID_LEN] = {0};
    enum kl_status st = call->entropy->fill(call->entropy->ctx, id, sizeof id);

    kl_uuid_format(id, name + strlen(name));
    *key_name = kl_arena_text(call->arena, name);
    st = call->arena->no_memory ? KL_NO_MEMORY : st;
    return st == KL_OK
               ? kl_cluster_key_put(changes, call->keyring, call->entropy, name,
                                    kl_bytes_str(secret), kl_bytes_of(NULL, 0), call->time_ms)
               : st;
}

static enum kl_status respond_with(struct kl_call *call, const Kluis__Item__TrustedIssuer *issuer)
{
    const struct kl_refresh_state state = {.refreshed_ms =
                                               issuer->jwks_uri[0] == '\0' ? 0 : call->time_ms};
    Kluis__V1__TrustedIssuer *shown = issuer_message(call->arena, issuer, call->time_ms, &state);

    return kl_respond(call, "issuer", shown);
}

/* Returns true if keys from another source replace all keys. An issuer that has rotated every key at
 * its own URL is still the same issuer. */
static bool replaces_keys(const Kluis__Item__TrustedIssuer *old,
                          const Kluis__Item__TrustedIssuer *now)
{
    const bool same_source = now->jwks_uri[0] != '\0' &&
                             strcmp(old->jwks_uri, now->jwks_uri) == 0 &&
                             strcmp(old->ca, now->ca) == 0;

    return !same_source && kl_jwks_are_disjoint(kl_bytes_str(old->jwks), kl_bytes_str(now->jwks));
}

static bool drops(const char *old, const char *now)
{
    return old[0] != '\0' && strcmp(old, now) != 0;
}

/* Returns true if the new settings refuse a kind of login, or a claim of groups, that the old ones accepted. */
static bool withdraws_logins(const Kluis__Item__TrustedIssuer *old,
                             const Kluis__Item__TrustedIssuer *now)
{
    return drops(old->issuer, now->issuer) || drops(old->audience, now->audience) ||
           drops(old->client_id, now->client_id) || drops(old->groups_claim, now->groups_claim) ||
           (old->controls_addresses && !now->controls_addresses) || replaces_keys(old, now);
}

static enum kl_status store_issuer(struct kl_call *call, struct kl_plan *plan)
{
    struct issuer_update *s = call->state;
    const Kluis__Item__TrustedIssuer *old = s->old.value;
    Kluis__Item__TrustedIssuer issuer = *s->lookup.issuer;
    const char *secret = requested(call)->client_secret;
    const bool replaced = s->in_use && replaces_keys(old, &issuer);
    const bool asks_to_replace = ((const Kluis__V1__TrustSetRequest *)call->request)->replace_keys;
    enum kl_status st;

    if (replaced && !asks_to_replace) {
        return kl_call_field(call, KL_NOT_ALLOWED, "replace_keys",
                             "all keys would be replaced, so the new keys would get this issuer's "
                             "principals; give another Kubernetes cluster its own --name, or add "
                             "--replace-keys");
    }
    if (old != NULL && s->level >= KL_LEVEL_20) {
        /* A refresh may have replaced a stolen key already, so the request alone decides. */
        issuer.generation = asks_to_replace || withdraws_logins(old, &issuer)
                                ? kl_serial_after(old->generation, call->time_ms)
                                : old->generation;
    }
    st = secret[0] == '\0' ? KL_OK : put_secret(call, s->changes, secret, &issuer.secret_key);
    st = st == KL_OK ? respond_with(call, &issuer) : st;
    if (st != KL_OK) {
        return st;
    }
    ((Kluis__V1__TrustSetResponse *)call->response)->replaced_keys = replaced;
    kl_changes_put(s->changes, KL_ITEM_TRUST, issuer.name, s->old.record, &issuer.base);
    return kl_plan_metadata_changes(call, s->changes, plan);
}

static void start_lookup(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    const struct kl_issuer_view *issuers = call->node->issuers;
    struct issuer_update *s = call->state;

    issuers->look_up(issuers->ctx, &s->lookup, done, arg);
}

static enum kl_status looked_up(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                                struct kl_plan *plan)
{
    const struct issuer_update *s = call->state;
    struct kl_read read;
    enum kl_status st = status == KL_OK ? kl_group_read_local(call->group, &read) : status;

    (void)result;
    if (st != KL_OK) {
        return status == KL_IO ? invalid(call, "issuer", s->lookup.why) : st;
    }
    /* The lookup can take seconds, in which another call may have added the same issuer. */
    st = check_others(call, &read.view, requested(call));
    kl_group_read_local_end(call->group, &read);
    return st == KL_OK ? store_issuer(call, plan) : st;
}

/* Reads what the call replaces, and builds the new issuer without fetched keys and the secret. */
static enum kl_status begin_update(struct kl_call *call, struct issuer_update *s)
{
    const Kluis__V1__TrustedIssuer *i = requested(call);
    enum kl_status st = kl_read_metadata(call, KL_ITEM_TRUST, i->name, &s->old);

    if (st == KL_OK && s->old.record == NULL && !kl_call_is_retry(call)) {
        /* A principal can still refer to a deleted issuer with this name, if its credential was
         * added during the deletion. */
        st = check_unused(
            call, i->name, "issuer.name",
            "a principal still refers to a deleted issuer with this name, or a group does: remove "
            "its federated credential, delete the group, or choose another name");
    } else if (st == KL_OK && !kl_call_is_retry(call)) {
        st = check_move(call, s->old.value, i->issuer);
        st = st == KL_OK ? find_any_use(call, i->name, &s->in_use) : st;
    }
    if (st == KL_OK) {
        st = kl_call_level(call, &s->level);
    }
    st = st == KL_OK ? kl_call_changes(call, &s->changes) : st;
    st = st == KL_OK ? delete_secret(call, &s->old, s->changes) : st;
    return st == KL_OK ? build_issuer(call->arena, i, &s->lookup.issuer) : st;
}

enum kl_status kl_plan_trust_set(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__TrustedIssuer *i = requested(call);
    struct issuer_update *s;
    enum kl_status st = check_issuer(call, i);

    (void)snprintf(call->subject, sizeof call->subject, "%s", i->name);
    st = st == KL_OK ? check_others(call, &call->read->view, i) : st;
    s = st == KL_OK ? kl_arena_alloc(call->arena, sizeof *s) : NULL;
    if (s == NULL) {
        return st == KL_OK ? KL_NO_MEMORY : st;
    }
    call->state = s;
    st = begin_update(call, s);
    if (st != KL_OK || !is_fetched(i)) {
        return st == KL_OK ? store_issuer(call, plan) : st;
    }
    if (kl_call_is_retry(call)) {
        /* The first attempt was applied, so the retry must succeed even if the issuer is down now. */
        st = respond_with(call, s->old.value == NULL ? s->lookup.issuer : s->old.value);
        return st == KL_OK ? kl_plan_gone(call, "", "", plan) : st;
    }
    if (call->node->issuers == NULL) {
        return KL_UNAVAILABLE;
    }
    *plan = (struct kl_plan){.step = KL_STEP_WAIT, .start = start_lookup, .then = looked_up};
    return KL_OK;
}

enum kl_status kl_plan_trust_delete(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__TrustDeleteRequest *req = (const void *)call->request;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry old;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_TRUST, req->name, &old);

    (void)snprintf(call->subject, sizeof call->subject, "%s", req->name);
    plan->step = KL_STEP_REPLY;
    if (st == KL_OK && old.record == NULL) {
        return kl_plan_gone(call, "name", "no trusted issuer has this name", plan);
    }
    st = st == KL_OK ? check_unused(call, old.record->name, "name",
                                    "a principal or a group still uses this issuer; remove its "
                                    "federated credential first, or delete the group")
                     : st;
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? delete_secret(call, &old, changes) : st;
    if (st != KL_OK) {
        return st;
    }
    kl_changes_delete(changes, old.record);
    return kl_plan_metadata_changes(call, changes, plan);
}

/* ---- waiting for new keys ---- */

bool kl_trust_lacks_key(const struct kl_call *call, const char *token, struct kl_key_wait *out)
{
    const struct kl_arena_mark mark = kl_arena_mark(call->arena);
    struct kl_metadata_entry e = {NULL, NULL};
    char iss[TEXT_MAX + 1];
    bool lacks = call->node->issuers != NULL &&
                 kl_jwt_peek(kl_bytes_str(token), "iss", iss, sizeof iss) == KL_OK &&
                 kl_trust_find(&call->read->view, call->arena, iss, &e) == KL_OK;

    if (lacks) {
        const Kluis__Item__TrustedIssuer *i = e.value;

        lacks = i->jwks_uri[0] != '\0' && e.record->item_id.len == KL_ID_LEN &&
                kl_jwt_lacks_key(kl_bytes_str(token), kl_bytes_str(i->jwks));
    }
    if (lacks) {
        (void)snprintf(out->name, sizeof out->name, "%s", e.record->name);
        memcpy(out->item_id, e.record->item_id.data, KL_ID_LEN);
    }
    kl_arena_rewind(call->arena, mark);
    return lacks;
}

static void start_waiting(struct kl_call *call, kl_group_done_fn done, void *arg)
{
    call->node->issuers->await_keys(call->node->issuers->ctx, call->state, done, arg);
}

/* The caller is not authenticated, so the messages do not say why a refresh failed. */
static enum kl_status waited(struct kl_call *call, enum kl_status status, struct kl_bytes result,
                             struct kl_plan *plan)
{
    (void)result;
    switch (status) {
    case KL_CHANGED:
        plan->step = KL_STEP_AGAIN;
        return KL_OK;
    case KL_NOT_FOUND:
        return KL_UNAUTHENTICATED; /* The explanation of the first refusal still applies. */
    case KL_IO:
        return kl_call_field(call, KL_UNAUTHENTICATED, "foreign",
                             "the token's \"kid\" or signature matches no key of its issuer, and "
                             "the keys cannot be refreshed; "
                             "an administrator can see the cause with kluis trust list");
    case KL_EXHAUSTED:
        return kl_call_field(
            call, status, "foreign",
            "too many logins are waiting for the issuer's new keys; try again in a few seconds");
    default:
        return kl_call_field(call, status, "", "");
    }
}

enum kl_status kl_trust_await_key(struct kl_call *call, const char *token, struct kl_plan *plan)
{
    struct kl_key_wait wait;

    if (!kl_trust_lacks_key(call, token, &wait)) {
        return KL_UNAUTHENTICATED;
    }
    call->state = kl_arena_alloc(call->arena, sizeof wait);
    if (call->state == NULL) {
        return KL_NO_MEMORY;
    }
    memcpy(call->state, &wait, sizeof wait);
    *plan = (struct kl_plan){.step = KL_STEP_WAIT, .start = start_waiting, .then = waited};
    return KL_OK;
}
