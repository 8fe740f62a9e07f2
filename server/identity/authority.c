/*
 * Verifies access tokens and caches principals, signing keys and verified tokens from the local
 * replica of the metadata group.
 */
#include "server/identity/authority.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/auth/jwt.h"
#include "server/identity/credential.h"
#include "server/identity/membership.h"

#include <openssl/crypto.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>

enum {
    TOKENS = 4096, /* Size of the cache of verified tokens, at 128 bytes each. */
    WHOS = 1024,   /* Size of the cache of principals, and of the cache of groups. */
    GROUPS_MAX = KL_LOCAL_GROUPS_MAX + KL_CLAIMED_MAX,
    GRANTS_MAX = 1000,
    DIGEST_LEN = 32,
};

/* The claims of a token whose signature has been verified. */
struct proven {
    char principal_id[KL_UUID_LEN + 1];
    bool names_credential;          /* The token comes from an emergency login; see credential.h. */
    uint64_t begins_ms, expires_ms; /* The "nbf" and "exp" claims; begins_ms is 0 without "nbf". */
    char *claimed; /* An owned copy of the token's claimed groups, or NULL if it has none. */
    bool disabled; /* The token is refused because its principal is disabled or deleted. */
};

/* An entry in the cache of verified tokens. */
struct cached_token {
    uint8_t digest[DIGEST_LEN];
    char *audience; /* An owned copy of the audience that was verified; NULL marks a free entry. */
    struct proven proven;
};

/* The public keys that verify tokens. They are reference-counted, because verification runs without
 * the lock. */
struct keyring {
    atomic_size_t refs;
    struct kl_jwt_keys *keys;
};

struct kl_authority {
    struct kl_authority_options o;
    pthread_mutex_t lock;
    uint64_t seen;     /* Log index of the metadata group up to which the caches are current. */
    uint64_t revision; /* Log index of the last change to access control that the caches reflect. */
    struct kl_cluster_ids ids; /* The strings are empty until the ids have been read. */
    struct keyring *keys;      /* NULL until the keys have been read. */
    struct cached_token tokens[TOKENS];
    struct kl_who *whos[WHOS];
    struct kl_who *groups[WHOS];
};

/* ---- reference counts and loading principals ---- */

static struct keyring *keys_retain(struct keyring *keys)
{
    (void)atomic_fetch_add(&keys->refs, 1);
    return keys;
}

static void keys_release(struct keyring *keys)
{
    if (keys != NULL && atomic_fetch_sub(&keys->refs, 1) == 1) {
        kl_jwt_keys_free(keys->keys);
        kl_free(keys);
    }
}

static struct kl_who *retain(struct kl_who *who)
{
    (void)atomic_fetch_add(&who->refs, 1);
    return who;
}

static bool is_last_reference(struct kl_who *who)
{
    return who != NULL && atomic_fetch_sub(&who->refs, 1) == 1;
}

void kl_who_release(struct kl_who *who)
{
    if (!is_last_reference(who)) {
        return;
    }
    for (size_t i = 0; i < who->groups_n; i++) {
        /* A group has neither groups nor claimed groups to release. */
        if (is_last_reference(who->groups[i])) {
            kl_free(who->groups[i]);
        }
    }
    kl_free(who->groups);
    kl_free(who->claimed);
    kl_free(who);
}

bool kl_who_may(const struct kl_who *who, enum kl_permission permission,
                const struct kl_resource *resource)
{
    bool yes = kl_decide(who->grants, who->grants_n, permission, resource) == KL_OK;

    for (size_t i = 0; !yes && i < who->groups_n; i++) {
        const struct kl_who *group = who->groups[i];

        yes = kl_decide(group->grants, group->grants_n, permission, resource) == KL_OK;
    }
    return yes;
}

bool kl_who_could_grant(const struct kl_who *who, enum kl_permission permission,
                        const struct kl_resource *object)
{
    bool yes = kl_could_grant(who->grants, who->grants_n, permission, object);

    for (size_t i = 0; !yes && i < who->groups_n; i++) {
        yes = kl_could_grant(who->groups[i]->grants, who->groups[i]->grants_n, permission, object);
    }
    return yes;
}

struct gather {
    const struct kl_view *view;
    struct kl_grant *grants; /* A growing array of n grants. */
    size_t n;
    enum kl_status st;
};

struct kl_role kl_custom_role(const Kluis__Item__RoleDefinition *r)
{
    return (struct kl_role){
        .id = r->id,
        .name = r->name,
        .description = r->description,
        .actions = (const char *const *)r->actions,
        .actions_n = r->n_actions,
        .not_actions = (const char *const *)r->not_actions,
        .not_actions_n = r->n_not_actions,
        .data_actions = (const char *const *)r->data_actions,
        .data_actions_n = r->n_data_actions,
        .not_data_actions = (const char *const *)r->not_data_actions,
        .not_data_actions_n = r->n_not_data_actions,
        .scopes = (const char *const *)r->assignable_scopes,
        .scopes_n = r->n_assignable_scopes,
        .coarse = !r->exact_actions,
    };
}

/* Fills in the permissions that a custom role grants. A deleted role grants none. */
static enum kl_status own_grant(const struct kl_view *view, const char *id, struct kl_grant *grant)
{
    struct kl_metadata_entry e;
    struct kl_arena scratch;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_ROLE, id, &e);
    if (st == KL_OK && e.record != NULL) {
        const struct kl_role role = kl_custom_role(e.value);

        kl_role_grant(&role, grant);
    }
    kl_arena_done(&scratch);
    return st;
}

enum kl_status kl_assigned_grant(const struct kl_view *view, const char *role_id,
                                 struct kl_grant *grant)
{
    const struct kl_role *role = kl_role_built_in(role_id);

    if (role == NULL) {
        return own_grant(view, role_id, grant);
    }
    kl_role_grant(role, grant);
    return KL_OK;
}

static bool add_grant(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__RoleAssignment *a = value;
    struct gather *g = arg;
    struct kl_grant grant = {.permission_mask = 0};
    struct kl_grant *more;
    const char *limit;

    (void)record;
    if (kl_realm_parse(a->scope, &grant.at, &limit) != KL_OK) {
        return true;
    }
    g->st = kl_assigned_grant(g->view, a->role_id, &grant);
    if (g->st != KL_OK) {
        return false;
    }
    if (g->n % 16 == 0) {
        more = kl_calloc(g->n + 16, sizeof *more);
        if (more == NULL) {
            g->st = KL_NO_MEMORY;
            return false;
        }
        if (g->n != 0) {
            memcpy(more, g->grants, g->n * sizeof *more);
        }
        kl_free(g->grants);
        g->grants = more;
    }
    g->grants[g->n++] = grant;
    return g->n < GRANTS_MAX;
}

/* Creates the snapshot of a principal or group with its own role assignments. */
static enum kl_status make_who(const struct kl_view *view, const char *id, const char *name,
                               enum kl_principal_kind kind, struct kl_who **out)
{
    struct gather g = {.view = view, .st = KL_OK};
    struct kl_who *who = NULL;
    enum kl_status st = kl_assignments(view, id, add_grant, &g);

    st = st == KL_OK ? g.st : st;
    if (st == KL_OK) {
        who = kl_calloc(1, sizeof *who + g.n * sizeof who->grants[0]);
        st = who == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (st == KL_OK) {
        atomic_init(&who->refs, 1);
        (void)snprintf(who->id, sizeof who->id, "%s", id);
        (void)snprintf(who->name, sizeof who->name, "%s", name);
        who->kind = kind;
        who->grants_n = g.n;
        for (size_t i = 0; i < g.n; i++) {
            who->grants[i] = g.grants[i];
            who->permission_mask |= kl_grant_reach(&g.grants[i]);
        }
        *out = who;
    }
    kl_free(g.grants);
    return st;
}

/* The state of loading a principal's groups. */
struct joining {
    struct kl_authority *a;
    const struct kl_view *view;
    struct kl_who *who;
    enum kl_status st;
};

/* Adds a group to the principal, from the cache or the view. A deleted group is skipped. */
static bool join(void *arg, const char *id)
{
    struct joining *j = arg;
    struct kl_who **slot = &j->a->groups[kl_hash(KL_HASH_START, id, strlen(id)) % WHOS];
    struct kl_who *who = j->who;

    if (*slot == NULL || strcmp((*slot)->id, id) != 0) {
        struct kl_who *loaded = NULL;
        struct kl_metadata_entry e;
        struct kl_arena scratch;

        kl_arena_init(&scratch);
        j->st = kl_metadata_get(j->view, &scratch, KL_ITEM_PRINCIPAL_GROUP, id, &e);
        if (j->st == KL_OK && e.record != NULL) {
            j->st = make_who(j->view, id, ((const Kluis__Item__PrincipalGroup *)e.value)->name,
                             KL_PRINCIPAL_GROUP, &loaded);
        }
        kl_arena_done(&scratch);
        if (loaded == NULL) {
            return j->st == KL_OK;
        }
        kl_who_release(*slot);
        *slot = loaded;
    }
    if (who->groups == NULL) {
        who->groups = kl_calloc(GROUPS_MAX, sizeof *who->groups);
    }
    if (who->groups == NULL) {
        j->st = KL_NO_MEMORY;
        return false;
    }
    who->groups[who->groups_n++] = retain(*slot);
    who->permission_mask |= (*slot)->permission_mask;
    return who->groups_n < GROUPS_MAX;
}

/* Adds the principal's local groups and the claimed groups. The caller holds the lock. */
static enum kl_status load_groups(struct kl_authority *a, const struct kl_view *view,
                                  const char *claimed, struct kl_who *who)
{
    struct joining j = {a, view, who, KL_OK};
    const size_t n = strlen(claimed);
    enum kl_status st;

    who->claimed = kl_strdup(claimed);
    st = who->claimed == NULL ? KL_NO_MEMORY : kl_memberships(view, who->id, "", join, &j);
    for (size_t at = 0;
         st == KL_OK && j.st == KL_OK && at + KL_UUID_LEN <= n && who->groups_n < GROUPS_MAX;
         at += KL_UUID_LEN + 1) {
        char id[KL_UUID_LEN + 1] = "";

        memcpy(id, claimed + at, KL_UUID_LEN);
        (void)join(&j, id);
    }
    return st == KL_OK ? j.st : st;
}

/* Loads a principal, its groups and their role assignments from the view. Returns
 * KL_UNAUTHENTICATED if it does not exist or is disabled. The caller holds the lock. */
static enum kl_status load_who(struct kl_authority *a, const struct kl_view *view, const char *id,
                               const char *claimed, struct kl_who **out)
{
    const Kluis__Item__Principal *p;
    struct kl_who *who = NULL;
    struct kl_metadata_entry e;
    struct kl_arena scratch;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_PRINCIPAL, id, &e);
    p = e.value;
    if (st == KL_OK && (e.record == NULL || p->disabled)) {
        st = KL_UNAUTHENTICATED;
    }
    st = st == KL_OK ? make_who(view, p->id, p->name, p->kind, &who) : st;
    st = st == KL_OK ? load_groups(a, view, claimed, who) : st;
    if (st == KL_OK) {
        (void)snprintf(who->app_id, sizeof who->app_id, "%s", p->app_id);
        who->revocation_serial = kl_revocation_serial(p);
        *out = who;
    } else {
        kl_who_release(who);
    }
    kl_arena_done(&scratch);
    return st;
}

/* ---- keeping up with the metadata group ---- */

enum kl_status kl_cluster_ids(const struct kl_view *view, struct kl_cluster_ids *out)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(view, NULL, &group);

    if (st == KL_OK && group->cluster_id.len != KL_ID_LEN) {
        st = KL_CORRUPT;
    }
    if (st == KL_OK) {
        kl_uuid_format(group->cluster_id.data, out->tenant);
        (void)snprintf(out->issuer, sizeof out->issuer, "urn:kluis:%s", out->tenant);
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    return st == KL_NOT_FOUND ? KL_UNAVAILABLE : st;
}

struct gathered_keys {
    struct kl_jwt_keys *keys;
    enum kl_status st;
};

static bool add_key(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct gathered_keys *k = arg;
    Kluis__Item__ClusterKey *key;

    if (strncmp(record->name, "sign/", 5) != 0) {
        return true;
    }
    key = kluis__item__cluster_key__unpack(&kl_pb_allocator, record->value.len, record->value.data);
    k->st = key == NULL ? KL_CORRUPT
                        : kl_jwt_keys_add(k->keys, record->name + 5, KL_JWT_RS256,
                                          kl_bytes_of(key->public_key.data, key->public_key.len));
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
    return k->st == KL_OK;
}

static void forget_token(struct cached_token *entry)
{
    kl_free(entry->audience);
    kl_free(entry->proven.claimed);
    *entry = (struct cached_token){.audience = NULL};
}

static void forget(struct kl_authority *a)
{
    for (size_t i = 0; i < WHOS; i++) {
        kl_who_release(a->whos[i]);
        kl_who_release(a->groups[i]);
        a->whos[i] = NULL;
        a->groups[i] = NULL;
    }
    /* The keys that signed the cached tokens may have been removed, or the tokens revoked. */
    for (size_t i = 0; i < TOKENS; i++) {
        forget_token(&a->tokens[i]);
    }
}

static enum kl_status read_keys(const struct kl_view *view, struct keyring **out)
{
    struct gathered_keys k = {NULL, KL_OK};
    struct keyring *ring = kl_calloc(1, sizeof *ring);
    enum kl_status st = ring == NULL ? KL_NO_MEMORY : kl_jwt_keys_new(&k.keys);

    st =
        st == KL_OK ? kl_core_items(view, kl_metadata_id(), KL_ITEM_KEY, "sign/", add_key, &k) : st;
    st = st == KL_OK ? k.st : st;
    if (st != KL_OK) {
        kl_jwt_keys_free(k.keys);
        kl_free(ring);
        return st;
    }
    atomic_init(&ring->refs, 1);
    ring->keys = k.keys;
    *out = ring;
    return KL_OK;
}

/* Reloads the signing keys and empties the caches if access control has changed in the view. The
 * caller holds the lock. */
static enum kl_status follow(struct kl_authority *a, const struct kl_view *view, uint64_t applied)
{
    struct keyring *keys = NULL;
    uint64_t revision = 0;
    enum kl_status st = kl_core_authority(view, &revision);

    if (st == KL_OK && a->ids.tenant[0] == '\0') {
        st = kl_cluster_ids(view, &a->ids);
    }
    if (st == KL_OK && (revision != a->revision || a->keys == NULL)) {
        st = read_keys(view, &keys);
    }
    if (keys != NULL) {
        forget(a);
        keys_release(a->keys);
        a->keys = keys;
        a->revision = revision;
    }
    a->seen = st == KL_OK ? applied : a->seen;
    return st;
}

/* Brings the caches up to date with the local replica of the metadata group. Returns KL_UNAVAILABLE
 * if the replica's state is older than lease_us. The caller holds the lock. */
static enum kl_status refresh(struct kl_authority *a, uint64_t lease_us)
{
    struct kl_group *metadata = a->o.metadata(a->o.ctx);
    uint64_t applied;
    uint64_t age_us;
    struct kl_read read;
    enum kl_status st =
        metadata == NULL ? KL_UNAVAILABLE : kl_group_age(metadata, &applied, &age_us);

    if (st != KL_OK || age_us > lease_us) {
        return KL_UNAVAILABLE;
    }
    if (applied == a->seen && a->keys != NULL) {
        return KL_OK;
    }
    st = kl_group_read_local(metadata, &read);
    if (st == KL_OK) {
        st = follow(a, &read.view, read.applied > applied ? read.applied : applied);
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

/* Returns a new reference to a principal, from the cache or the metadata group. The caller holds
 * the lock and has called refresh(). */
static enum kl_status find_who(struct kl_authority *a, const char *id, const char *claimed,
                               struct kl_who **out)
{
    const uint64_t hash = kl_hash(kl_hash(KL_HASH_START, id, strlen(id)), claimed, strlen(claimed));
    struct kl_who **slot = &a->whos[hash % WHOS];
    struct kl_group *metadata = a->o.metadata(a->o.ctx);
    struct kl_who *who = NULL;
    struct kl_read read;
    enum kl_status st;

    if (*slot != NULL && strcmp((*slot)->id, id) == 0 && strcmp((*slot)->claimed, claimed) == 0) {
        *out = retain(*slot);
        return KL_OK;
    }
    st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);
    if (st != KL_OK) {
        return KL_UNAVAILABLE;
    }
    st = load_who(a, &read.view, id, claimed, &who);
    kl_group_read_local_end(metadata, &read);
    if (st == KL_OK) {
        kl_who_release(*slot);
        *slot = who; /* If this entry is newer than `seen`, the next refresh() drops it. */
        *out = retain(who);
    }
    return st;
}

/* ---- tokens ---- */

/* Stores an owned copy of the claimed groups, which may be NULL, in a token's entry. */
static enum kl_status copy_claimed(struct proven *to, const char *claimed)
{
    to->claimed = claimed == NULL ? NULL : kl_strdup(claimed);
    return claimed != NULL && to->claimed == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Returns the decimal number in a string claim, or 0. */
static uint64_t number_in(const struct kl_jwt *jwt, const char *claim)
{
    const char *text = kl_jwt_text(jwt, claim);
    uint64_t number;

    return text != NULL && kl_number_parse(text, 0, UINT64_MAX, &number) == KL_OK ? number : 0;
}

/* Refuses a verified token that a revocation has ended. A cached token needs no such check, because
 * every change to a principal or an issuer empties the cache. */
static enum kl_status check_revocations(const struct kl_authority *a, const struct kl_jwt *jwt,
                                        struct proven *token, char *why, size_t why_len)
{
    struct kl_group *metadata = a->o.metadata(a->o.ctx);
    const char *origin = kl_jwt_text(jwt, KL_CLAIM_ORIGIN);
    struct kl_metadata_entry e;
    struct kl_arena scratch;
    struct kl_read read;
    uint64_t generation = 0;
    enum kl_status st;

    if (metadata == NULL || kl_group_read_local(metadata, &read) != KL_OK) {
        return KL_UNAVAILABLE;
    }
    kl_arena_init(&scratch);
    st = kl_metadata_get(&read.view, &scratch, KL_ITEM_PRINCIPAL, token->principal_id, &e);
    if (st == KL_OK && e.value != NULL) {
        st = kl_issuer_generation(&read.view, &scratch, e.value, origin, &generation);
    }
    kl_group_read_local_end(metadata, &read);
    if (st == KL_OK && e.value != NULL &&
        (kl_token_is_revoked(e.value, origin, number_in(jwt, KL_CLAIM_SERIAL)) ||
         number_in(jwt, KL_CLAIM_GENERATION) < generation)) {
        (void)snprintf(why, why_len, "the access token was revoked; log in again");
        token->disabled = ((const Kluis__Item__Principal *)e.value)->disabled;
        st = KL_UNAUTHENTICATED;
    }
    kl_arena_done(&scratch);
    return st;
}

/* Verifies a token's signature, issuer, audience, purpose and tenant, and that it is not revoked. */
static enum kl_status prove(const struct kl_authority *a, const struct kl_jwt_keys *keys,
                            const struct kl_cluster_ids *ids, const struct kl_verified_token *token,
                            uint64_t now_ms, struct proven *out, char *why, size_t why_len)
{
    const struct kl_jwt_want want = {
        .keys = keys, .issuer = ids->issuer, .audience = token->audience, .now_ms = now_ms};
    struct kl_jwt *jwt = NULL;
    const char *id;
    const char *tenant;
    const char *use;
    enum kl_status st = kl_jwt_verify(token->text, &want, &jwt, why, why_len);

    if (st != KL_OK) {
        return st;
    }
    id = kl_jwt_text(jwt, "oid");
    tenant = kl_jwt_text(jwt, "tid");
    use = kl_jwt_text(jwt, "use");
    if (use == NULL || strcmp(use, KL_USE_ACCESS) != 0) {
        (void)snprintf(why, why_len, "the token is not an access token");
        st = KL_UNAUTHENTICATED;
    } else if (id == NULL || strlen(id) != KL_UUID_LEN || tenant == NULL ||
               strcmp(tenant, ids->tenant) != 0) {
        (void)snprintf(why, why_len, "the token was issued for another tenant");
        st = KL_UNAUTHENTICATED;
    } else {
        (void)snprintf(out->principal_id, sizeof out->principal_id, "%s", id);
        out->names_credential = kl_jwt_text(jwt, KL_CLAIM_CREDENTIAL) != NULL;
        out->begins_ms = kl_jwt_time_ms(jwt, "nbf");
        out->expires_ms = kl_jwt_time_ms(jwt, "exp");
        st = copy_claimed(out, kl_jwt_text(jwt, KL_CLAIM_GROUPS));
        st = st == KL_OK ? check_revocations(a, jwt, out, why, why_len) : st;
    }
    kl_jwt_free(jwt);
    return st;
}

/* Checks the validity period of a token whose signature is already verified. */
static enum kl_status check_times(const struct proven *p, uint64_t now_ms, char *why,
                                  size_t why_len)
{
    if (p->expires_ms + KL_JWT_LEEWAY_MS <= now_ms) {
        (void)snprintf(why, why_len, "the access token has expired: log in again");
        return KL_UNAUTHENTICATED;
    }
    if (p->begins_ms > now_ms + KL_JWT_LEEWAY_MS) {
        (void)snprintf(
            why, why_len,
            "the access token is not valid yet; check that the clocks of the nodes agree");
        return KL_UNAUTHENTICATED;
    }
    return KL_OK;
}

/* Gets a token's claims from the cache, or by verifying its signature. The caller holds the lock,
 * which is released during the verification, and frees out->claimed even after a failure. */
static enum kl_status proof_of(struct kl_authority *a, const struct kl_verified_token *token,
                               uint64_t now_ms, struct proven *out, char *why, size_t why_len)
{
    /* One token can be valid for several audiences, and then has an entry for each. */
    const uint64_t hash =
        kl_hash(kl_get_be32(token->digest), token->audience, strlen(token->audience));
    struct cached_token *slot = &a->tokens[hash % TOKENS];
    const struct kl_cluster_ids ids = a->ids;
    struct keyring *keys;
    enum kl_status st;

    if (slot->audience != NULL && CRYPTO_memcmp(slot->digest, token->digest, DIGEST_LEN) == 0 &&
        strcmp(slot->audience, token->audience) == 0) {
        *out = slot->proven;
        return copy_claimed(out, slot->proven.claimed);
    }
    keys = keys_retain(a->keys);
    (void)pthread_mutex_unlock(&a->lock);
    st = prove(a, keys->keys, &ids, token, now_ms, out, why, why_len);
    (void)pthread_mutex_lock(&a->lock);
    /* Cache the token only if the keys were not replaced meanwhile. */
    if (st == KL_OK && keys == a->keys) {
        forget_token(slot);
        memcpy(slot->digest, token->digest, DIGEST_LEN);
        slot->proven = *out;
        if (copy_claimed(&slot->proven, out->claimed) == KL_OK) {
            slot->audience = kl_strdup(token->audience);
        }
    }
    keys_release(keys);
    return st;
}

/* Checks that the local replica still has the credential that a verified token names. */
static enum kl_status confirm_credential(const struct kl_authority *a,
                                         const struct kl_verified_token *token,
                                         const char *principal_id, char *why, size_t why_len)
{
    struct kl_group *metadata = a->o.metadata(a->o.ctx);
    char claim[KL_CREDENTIAL_CLAIM_SIZE];
    struct kl_read read;
    enum kl_status st = kl_jwt_peek(token->text, KL_CLAIM_CREDENTIAL, claim, sizeof claim);

    st = st == KL_OK && metadata == NULL ? KL_UNAVAILABLE : st;
    st = st == KL_OK ? kl_group_read_local(metadata, &read) : st;
    if (st == KL_OK) {
        st = kl_credential_confirm(&read.view, principal_id, claim);
        kl_group_read_local_end(metadata, &read);
    }
    if (st == KL_UNAUTHENTICATED) {
        (void)snprintf(why, why_len,
                       "the token comes from an emergency login with a credential that has been "
                       "removed; log in again");
    }
    return st;
}

enum kl_status kl_authority_check(struct kl_authority *a, const struct kl_verified_token *token,
                                  uint64_t now_ms, uint64_t lease_us, struct kl_token_holder *out,
                                  char *why, size_t why_len)
{
    struct proven proven = {.expires_ms = 0};
    enum kl_status st;

    (void)pthread_mutex_lock(&a->lock);
    st = refresh(a, lease_us);
    if (st != KL_OK) {
        (void)snprintf(why, why_len,
                       "this node cannot check the token, because it has not heard from the "
                       "metadata group's leader for too long");
    }
    st = st == KL_OK ? proof_of(a, token, now_ms, &proven, why, why_len) : st;
    st = st == KL_OK ? check_times(&proven, now_ms, why, why_len) : st;
    if (st == KL_OK) {
        out->expires_ms = proven.expires_ms;
        st = find_who(a, proven.principal_id, proven.claimed == NULL ? "" : proven.claimed,
                      &out->who);
        proven.disabled = st == KL_UNAUTHENTICATED;
    }
    if (proven.disabled) {
        out->reason = KL_REASON_PRINCIPAL_DISABLED;
        (void)snprintf(why, why_len, "the principal of the token is disabled or was deleted");
    }
    (void)pthread_mutex_unlock(&a->lock);
    kl_free(proven.claimed);
    if (st == KL_OK && proven.names_credential) {
        st = confirm_credential(a, token, proven.principal_id, why, why_len);
        if (st != KL_OK) {
            kl_who_release(out->who);
            out->who = NULL;
        }
    }
    return st;
}

enum kl_status kl_authority_principal(struct kl_authority *a, const char *id, const char *claimed,
                                      struct kl_who **out)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&a->lock);
    st = refresh(a, KL_VIEW_LEASE_US);
    st = st == KL_OK ? find_who(a, id, claimed, out) : st;
    (void)pthread_mutex_unlock(&a->lock);
    return st;
}

enum kl_status kl_authority_ids(struct kl_authority *a, struct kl_cluster_ids *out)
{
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&a->lock);
    if (a->ids.tenant[0] == '\0') {
        st = refresh(a, UINT64_MAX);
    }
    *out = a->ids;
    (void)pthread_mutex_unlock(&a->lock);
    return st == KL_OK && out->tenant[0] == '\0' ? KL_UNAVAILABLE : st;
}

enum kl_status kl_authority_not_deletable(struct kl_authority *a, const char *subscription,
                                          bool *yes)
{
    struct kl_group *metadata = a->o.metadata(a->o.ctx);
    struct kl_metadata_entry e = {NULL, NULL};
    struct kl_arena scratch;
    struct kl_read read;
    enum kl_status st;

    kl_arena_init(&scratch);
    (void)pthread_mutex_lock(&a->lock);
    st = refresh(a, KL_VIEW_LEASE_US);
    (void)pthread_mutex_unlock(&a->lock);
    st = st == KL_OK && metadata == NULL ? KL_UNAVAILABLE : st;
    st = st == KL_OK ? kl_group_read_local(metadata, &read) : st;
    if (st == KL_OK) {
        st = kl_metadata_get(&read.view, &scratch, KL_ITEM_SUBSCRIPTION, subscription, &e);
        kl_group_read_local_end(metadata, &read);
    }
    if (st == KL_OK) {
        *yes = e.value != NULL && ((const Kluis__Item__Subscription *)e.value)->not_deletable;
    }
    kl_arena_done(&scratch);
    return st;
}

/* ---- creating and freeing ---- */

enum kl_status kl_authority_new(const struct kl_authority_options *options,
                                struct kl_authority **out)
{
    struct kl_authority *a = kl_calloc(1, sizeof *a);

    if (a == NULL) {
        return KL_NO_MEMORY;
    }
    a->o = *options;
    (void)pthread_mutex_init(&a->lock, NULL);
    *out = a;
    return KL_OK;
}

void kl_authority_free(struct kl_authority *a)
{
    if (a != NULL) {
        forget(a);
        keys_release(a->keys);
        (void)pthread_mutex_destroy(&a->lock);
        kl_free(a);
    }
}
