/* Keeps the state of a single sign-on, verifies its ID token and maps the token to a user. */
#include "server/identity/sso.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/pkce.h"
#include "server/auth/jwt.h"
#include "server/identity/accounts.h"
#include "server/identity/cluster_key.h"
#include "server/identity/trust.h"

#include <stdio.h>

enum {
    USER_NAME_MAX = 120, /* The same limit as for the users that administrators create. */
    SUFFIX_LEN = 8,      /* Characters of a user's id that make a name unique. */
    /* Some providers give an account to anyone, so the number of created users needs a limit. */
    USERS_MAX = 50000,
};

static enum kl_status refuse(char *why, size_t why_len, const char *text)
{
    (void)snprintf(why, why_len, "%s", text);
    return KL_UNAUTHENTICATED;
}

/* ---- providers ---- */

enum kl_status kl_provider_read(const struct kl_view *view, struct kl_arena *arena,
                                const char *name, struct kl_metadata_entry *out)
{
    const Kluis__Item__TrustedIssuer *p;
    enum kl_status st;

    *out = (struct kl_metadata_entry){NULL, NULL};
    if (kl_object_name_check(name, NULL) != KL_OK) {
        return KL_NOT_FOUND;
    }
    st = kl_metadata_get(view, arena, KL_ITEM_TRUST, name, out);
    p = out->value;
    return st == KL_OK && (p == NULL || p->client_id[0] == '\0') ? KL_NOT_FOUND : st;
}

/* Derives an id from a text and from the settings that identify the provider. */
static enum kl_status derive_id(const Kluis__Item__TrustedIssuer *p, const char *text,
                                char out[KL_UUID_LEN + 1])
{
    struct kl_buf from = KL_BUF(KL_TOKEN_MAX);
    enum kl_status st = kl_buf_printf(&from, "%s\n%s\n%s", p->issuer, p->client_id, text);

    st = st == KL_OK ? kl_uuid_derive("kluis sign-on", kl_buf_bytes(&from), out) : st;
    kl_buf_wipe(&from);
    return st;
}

enum kl_status kl_sign_on_holds(const struct kl_view *view, struct kl_arena *arena,
                                const Kluis__Item__Principal *user, const char *credential_id,
                                char origin_id[KL_UUID_LEN + 1], bool *yes)
{
    const struct kl_arena_mark mark = kl_arena_mark(arena);
    enum kl_status st = KL_OK;

    *yes = false;
    for (size_t i = 0; st == KL_OK && !*yes && i < user->n_federated; i++) {
        const Kluis__Item__Federated *f = user->federated[i];
        struct kl_metadata_entry e;
        char linked[KL_SUBJECT_MAX + 1];
        const char *subject = kl_federated_is_link(f) ? linked : f->value;
        char id[KL_UUID_LEN + 1];

        st = kl_provider_read(view, arena, f->issuer, &e);
        st = st == KL_OK && kl_federated_is_link(f) ? kl_link_subject(view, arena, f, linked) : st;
        st = st == KL_OK ? derive_id((const Kluis__Item__TrustedIssuer *)e.value, subject, id) : st;
        *yes = st == KL_OK && strcmp(id, credential_id) == 0;
        st = *yes ? kl_federated_id(f, origin_id) : st;
        st = st == KL_NOT_FOUND ? KL_OK : st;
        kl_arena_rewind(arena, mark);
    }
    return st;
}

/* ---- the state ---- */

/* Reads the provider, and derives the nonce, the verifier and the binding to the browser. */
static enum kl_status derive(const struct kl_login *l, const Kluis__Item__SignOnState *state,
                             const char *browser, struct kl_sign_on *s,
                             char binding[KL_DIGEST_HEX_LEN + 1])
{
    char settings[KL_UUID_LEN + 1];
    struct kl_metadata_entry entry;
    enum kl_status st = kl_provider_read(l->view, l->arena, state->provider, &entry);

    s->provider = entry.value;
    st = st == KL_OK ? derive_id(s->provider, browser, settings) : st;
    st = st == KL_OK ? kl_short_digest(s->key, 'B', settings, binding) : st;
    st = st == KL_OK ? kl_short_digest(s->key, 'N', state->id, s->nonce) : st;
    /* A verifier needs at least 43 characters, so it consists of two digests. */
    st = st == KL_OK ? kl_short_digest(s->key, 'V', state->id, s->verifier) : st;
    return st == KL_OK ? kl_short_digest(s->key, 'W', state->id, s->verifier + KL_DIGEST_HEX_LEN)
                       : st;
}

enum kl_status kl_sign_on_begin(const struct kl_login *l, const Kluis__Item__SignOnState *request,
                                const char *browser, struct kl_changes *changes,
                                struct kl_buf *text, struct kl_sign_on *out)
{
    Kluis__Item__SignOnState state = *request;
    char binding[KL_DIGEST_HEX_LEN + 1];
    char id[KL_UUID_LEN + 1];
    enum kl_status st = kl_login_new_id(l, id);

    *out = (struct kl_sign_on){.state = NULL};
    state.id = id;
    state.binding = binding;
    state.ends_ms = l->now_ms + KL_SIGN_ON_WAIT_MS;
    st = st == KL_OK ? kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, changes, out->key)
                     : st;
    st = st == KL_OK ? derive(l, &state, browser, out, binding) : st;
    return st == KL_OK ? kl_ticket_pack(out->key, KL_TICKET_SIGN_ON, &state.base, text) : st;
}

/* Refuses a sign-on that was completed before. Records its use in `changes`, unless that is
 * NULL. */
static enum kl_status note_use(const struct kl_login *l, const Kluis__Item__SignOnState *state,
                               struct kl_changes *changes, char *why, size_t why_len)
{
    return kl_login_note_use(l, "sign-on", state->id, state->ends_ms, changes,
                             "this login was already completed; start a new one", why, why_len);
}

enum kl_status kl_sign_on_resume(const struct kl_login *l, const char *text, const char *browser,
                                 struct kl_sign_on *out, char *why, size_t why_len)
{
    char binding[KL_DIGEST_HEX_LEN + 1];
    ProtobufCMessage *state = NULL;
    enum kl_status st;

    *out = (struct kl_sign_on){.state = NULL};
    st = kl_ticket_key(l->view, l->ring, l->entropy, l->now_ms, NULL, out->key);
    st = st == KL_OK ? kl_ticket_unpack(l->arena, out->key, KL_TICKET_SIGN_ON, text,
                                        &kluis__item__sign_on_state__descriptor, &state)
                     : st;
    if (st != KL_OK) {
        return st == KL_NOT_FOUND || st == KL_UNAUTHENTICATED
                   ? refuse(why, why_len,
                            "the state parameter does not come from this cluster, or was revoked; "
                            "start the login again")
                   : st;
    }
    out->state = (Kluis__Item__SignOnState *)state;
    if (out->state->ends_ms <= l->now_ms) {
        return refuse(why, why_len, "the login took more than 15 minutes; start it again");
    }
    st = derive(l, out->state, browser, out, binding);
    if (st == KL_NOT_FOUND) {
        return refuse(why, why_len, "single sign-on with this provider has been turned off");
    }
    if (st == KL_OK && !kl_digest_is(binding, out->state->binding)) {
        return refuse(why, why_len,
                      "the login was started in another browser, or the browser blocks cookies, or "
                      "the provider's settings have changed; start the login again");
    }
    return st == KL_OK ? note_use(l, out->state, NULL, why, why_len) : st;
}

enum kl_status kl_sign_on_receipt(const struct kl_sign_on *s, const char *id_token,
                                  char out[KL_DIGEST_HEX_LEN + 1])
{
    char text[KL_CHALLENGE_LEN + KL_UUID_LEN + 1];
    /* The token is hashed first, because it may exceed the input limit of kl_short_digest(). */
    enum kl_status st = kl_pkce_challenge(id_token, text);

    (void)snprintf(text + KL_CHALLENGE_LEN, KL_UUID_LEN + 1, "%s", s->state->id);
    return st == KL_OK ? kl_short_digest(s->key, 'R', text, out) : st;
}

/* ---- the ID token ---- */

/* Checks the claims that kl_jwt_verify() does not know. */
static enum kl_status check_claims(const struct kl_sign_on *s, const struct kl_jwt *jwt, char *why,
                                   size_t why_len)
{
    const Kluis__Item__TrustedIssuer *p = s->provider;
    const char *nonce = kl_jwt_text(jwt, "nonce");
    const char *azp = kl_jwt_item(jwt, "azp", 0);
    const char *sub = kl_jwt_text(jwt, "sub");
    const char *aud;

    for (size_t i = 0; (aud = kl_jwt_item(jwt, "aud", i)) != NULL; i++) {
        if (strcmp(aud, p->client_id) != 0 && (aud[0] == '\0' || strcmp(aud, p->audience) != 0)) {
            return refuse(why, why_len,
                          "the ID token has an additional audience \"aud\" that is not the "
                          "audience of the trusted issuer");
        }
    }
    if (azp != NULL && strcmp(azp, p->client_id) != 0) {
        return refuse(why, why_len, "the ID token was issued to another client (\"azp\")");
    }
    if (nonce == NULL || !kl_digest_is(s->nonce, nonce)) {
        return refuse(why, why_len, "the ID token's \"nonce\" does not belong to this login");
    }
    if (kl_jwt_time_ms(jwt, "iat") == 0) {
        return refuse(why, why_len, "the ID token has no \"iat\" claim");
    }
    return sub == NULL || sub[0] == '\0' || kl_text_check(sub, KL_SUBJECT_MAX) != KL_OK
               ? refuse(why, why_len, "the ID token's \"sub\" must be a text of 1 to 255 bytes")
               : KL_OK;
}

static enum kl_status verify(const struct kl_login *l, const struct kl_sign_on *s,
                             const char *id_token, struct kl_jwt **out, char *why, size_t why_len)
{
    struct kl_jwt_want want = {
        .issuer = s->provider->issuer, .audience = s->provider->client_id, .now_ms = l->now_ms};
    struct kl_jwt_keys *keys = NULL;
    enum kl_status st = kl_jwt_keys_parse(kl_bytes_str(s->provider->jwks), &keys, why, why_len);

    want.keys = keys;
    st = st == KL_OK ? kl_jwt_verify(kl_bytes_str(id_token), &want, out, why, why_len) : st;
    kl_jwt_keys_free(keys);
    return st == KL_OK ? check_claims(s, *out, why, why_len) : st;
}

/* ---- the user ---- */

/* The context of mapping a verified ID token to a user. */
struct person {
    const struct kl_login *login;
    const Kluis__Item__TrustedIssuer *provider;
    const struct kl_jwt *jwt;
    const char *subject;
    char item[KL_OBJECT_NAME_MAX + 1]; /* The index item of the federated credential. */
    struct kl_changes *changes;
    char *why;
    size_t why_len;
};

/* Returns a claim that may name the user, or NULL. */
static const char *naming_claim(const struct person *p, const char *claim)
{
    return kl_trust_vouches(p->provider, p->jwt, claim) ? kl_jwt_text(p->jwt, claim) : NULL;
}

/* Writes CLAIM@PROVIDER, or CLAIM-SUFFIX@PROVIDER if `suffix` is not empty. People can often choose
 * their own name at a provider; the provider's name keeps them from posing as a local user or
 * group. */
static void format_name(const struct person *p, const char *suffix, char out[USER_NAME_MAX + 1])
{
    static const char allowed[] = "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                  "._@-";
    const size_t room = USER_NAME_MAX - strlen(p->provider->name) - SUFFIX_LEN - 2;
    const char *claim = naming_claim(p, p->provider->user_claim);
    size_t n = 0;

    claim = claim == NULL || claim[0] == '\0' ? naming_claim(p, "email") : claim;
    claim = claim == NULL || claim[0] == '\0' ? p->subject : claim;
    for (; *claim != '\0' && n < room; claim++) {
        /* A leading dash would make the name look like an option on a command line. */
        if (strchr(allowed, *claim) != NULL && (n != 0 || *claim != '-')) {
            out[n++] = *claim;
        } else if (((unsigned char)*claim & 0xc0) != 0x80) { /* One for each UTF-8 character. */
            out[n++] = '_';
        }
    }
    (void)snprintf(out + n, USER_NAME_MAX + 1 - n, "%s%.*s@%s", suffix[0] == '\0' ? "" : "-",
                   (int)SUFFIX_LEN, suffix, p->provider->name);
}

/* Chooses a name that no user and no group has. */
static enum kl_status choose_name(const struct person *p, const char *id,
                                  char out[USER_NAME_MAX + 1])
{
    const char *const suffixes[] = {"", id};
    enum kl_status st = KL_OK;
    bool taken = true;

    for (size_t i = 0; st == KL_OK && taken && i < 2; i++) {
        struct kl_metadata_entry user = {NULL, NULL};
        struct kl_metadata_entry group = {NULL, NULL};

        format_name(p, suffixes[i], out);
        st = kl_principal_lookup(p->login->view, p->login->arena, out, &user);
        st = st == KL_OK ? kl_principal_group_find(p->login->view, p->login->arena, out, &group)
                         : st;
        taken = user.record != NULL || group.record != NULL;
    }
    return st == KL_OK && taken
               ? refuse(p->why, p->why_len, "the name for the new user is taken; log in again")
               : st;
}

struct count {
    char prefix[KL_OBJECT_NAME_MAX + 1];
    size_t n;
};

static bool count_subject(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct count *c = arg;

    return strncmp(record->name, c->prefix, strlen(c->prefix)) == 0 && ++c->n < USERS_MAX;
}

static enum kl_status check_room(const struct person *p)
{
    struct count c = {.n = 0};
    enum kl_status st;

    (void)snprintf(c.prefix, sizeof c.prefix, "%.*s", (int)(strrchr(p->item, '/') + 1 - p->item),
                   p->item);
    st = kl_core_items(p->login->view, kl_metadata_id(), KL_ITEM_PRINCIPAL_NAME, c.prefix,
                       count_subject, &c);
    return st == KL_OK && c.n >= USERS_MAX
               ? refuse(p->why, p->why_len,
                        "the limit of 50000 users of one provider is reached; ask an administrator "
                        "to delete unused ones")
               : st;
}

/* Adds a user without permissions to the changes, and returns a copy in *out. */
static enum kl_status create_user(const struct person *p, struct kl_metadata_entry *out)
{
    Kluis__Item__Principal user = KLUIS__ITEM__PRINCIPAL__INIT;
    Kluis__Item__Federated federated = KLUIS__ITEM__FEDERATED__INIT;
    Kluis__Item__Federated *list[] = {&federated};
    Kluis__Item__PrincipalName index = KLUIS__ITEM__PRINCIPAL_NAME__INIT;
    char item[KL_OBJECT_NAME_MAX + 1];
    char name[USER_NAME_MAX + 1];
    char id[KL_UUID_LEN + 1];
    enum kl_status st = check_room(p);

    st = st == KL_OK ? kl_login_new_id(p->login, id) : st;
    st = st == KL_OK ? choose_name(p, id, name) : st;
    if (st != KL_OK) {
        return st;
    }
    user.id = index.principal_id = id;
    user.kind = KL_PRINCIPAL_USER;
    user.name = name;
    user.federated = list;
    user.n_federated = 1;
    federated.issuer = p->provider->name;
    federated.value = kl_pb_text(p->subject);
    kl_changes_put(p->changes, KL_ITEM_PRINCIPAL, id, NULL, &user.base);
    kl_principal_user_name(name, item);
    kl_changes_put(p->changes, KL_ITEM_PRINCIPAL_NAME, item, NULL, &index.base);
    index.value = federated.value;
    index.pinned_issuer = p->provider->issuer;
    kl_changes_put(p->changes, KL_ITEM_PRINCIPAL_NAME, p->item, NULL, &index.base);

    out->value = kl_arena_clone(p->login->arena, &user.base);
    return out->value == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Finds the account's user and checks that the user may log in, or else creates one. */
static enum kl_status find_user(struct person *p, struct kl_signed_on *out)
{
    const struct kl_account account = {p->provider, p->jwt, true};
    const Kluis__Item__Principal *user;
    enum kl_status st =
        kl_account_find(p->login, &account, p->changes, &out->session, p->why, p->why_len);

    if (st != KL_OK) {
        return st;
    }
    user = out->session.who.value;
    if (user == NULL) {
        out->created = true;
        st = kl_federated_name(p->provider->name, "sub", p->subject, p->item);
        return st == KL_OK ? create_user(p, &out->session.who) : st;
    }
    if (user->disabled) {
        out->session.reason = KL_REASON_PRINCIPAL_DISABLED;
        return refuse(p->why, p->why_len, "the user is disabled; ask an administrator");
    }
    return user->kind == KL_PRINCIPAL_USER
               ? KL_OK
               : refuse(p->why, p->why_len,
                        "this account belongs to a service principal, and single sign-on is only "
                        "for users");
}

enum kl_status kl_sign_on_end(const struct kl_login *l, const struct kl_sign_on *s,
                              const char *id_token, struct kl_changes *changes,
                              struct kl_signed_on *out, char *why, size_t why_len)
{
    struct person p = {
        .login = l, .provider = s->provider, .changes = changes, .why = why, .why_len = why_len};
    struct kl_jwt *jwt = NULL;
    enum kl_status st = verify(l, s, id_token, &jwt, why, why_len);

    *out = (struct kl_signed_on){.session = {.device = KL_DEVICE_NONE}};
    if (st == KL_OK) {
        p.jwt = jwt;
        p.subject = kl_jwt_text(jwt, "sub");
        st = find_user(&p, out);
    }
    st = st == KL_OK ? derive_id(s->provider, p.subject, out->session.credential_id) : st;
    st = st == KL_OK ? kl_claimed_groups(l->view, l->arena, s->provider, jwt, out->session.groups,
                                         why, why_len)
                     : st;
    kl_jwt_free(jwt);
    return st == KL_OK ? note_use(l, s->state, changes, why, why_len) : st;
}
