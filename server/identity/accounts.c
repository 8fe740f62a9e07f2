/* Finds the principal of an account at a trusted issuer, and its duplicates; see accounts.h. */
#include "server/identity/accounts.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/auth/jwt.h"
#include "server/identity/trust.h"

#include <stdio.h>
#include <strings.h>

enum {
    LINKS_MAX = 10000, /* The most links of one issuer that a login compares. */
    /* This is more than one principal can have, so any further match would change no result. */
    MATCHES_MAX = 2 * KL_FEDERATED_MAX + 1,
};

/* How well a token fits a link, from worst to best. */
enum fit {
    FIT_NONE,
    /* The address is marked as unverified or was recorded for another account, or the value differs
     * from the link in case. */
    FIT_DOUBTFUL,
    /* The token does not say whether the address is verified. That reveals a duplicate, but allows
     * no login. */
    FIT_UNCONFIRMED,
    FIT_CLAIM,
    FIT_SUBJECT, /* The link has recorded the token's "sub". */
};

/* A link that fits the token. */
struct match {
    char item[KL_OBJECT_NAME_MAX + 1];
    enum fit fit;
    struct kl_metadata_entry index, owner;
};

struct search {
    const struct kl_login *login;
    const struct kl_account *account;
    const char *subject; /* "" if the token has none. */
    struct kl_changes *changes;
    char prefix[KL_OBJECT_NAME_MAX + 2];
    size_t compared;
    bool has_principal;
    struct match matches[MATCHES_MAX];
    size_t n;
    char *why;
    size_t why_len;
};

static enum kl_status refuse(const struct search *s, const char *text)
{
    (void)snprintf(s->why, s->why_len, "%s", text);
    return KL_UNAUTHENTICATED;
}

static const Kluis__Item__PrincipalName *index_in(const struct kl_metadata_entry *entry)
{
    return entry->value;
}

static const Kluis__Item__Principal *principal_in(const struct kl_metadata_entry *entry)
{
    return entry->value;
}

static enum kl_status read_index(const struct kl_login *l, const char *item,
                                 struct kl_metadata_entry *out)
{
    return kl_metadata_get(l->view, l->arena, KL_ITEM_PRINCIPAL_NAME, item, out);
}

static enum kl_status read_principal(const struct kl_login *l, const char *id,
                                     struct kl_metadata_entry *out)
{
    return kl_metadata_get(l->view, l->arena, KL_ITEM_PRINCIPAL, id, out);
}

/* Refuses an index item that was used for single sign-on with another "iss", because the same
 * subject at another issuer is another person. */
static enum kl_status check_pin(const struct search *s, const Kluis__Item__PrincipalName *index)
{
    return index->pinned_issuer[0] == '\0' ||
                   strcmp(index->pinned_issuer, s->account->issuer->issuer) == 0
               ? KL_OK
               : refuse(s, "the user with this subject belongs to an earlier URL of the issuer; an "
                           "administrator must delete that user or restore the URL");
}

/* ---- comparing the token with the issuer's links ---- */

/* Returns true for a claim that stands for one account. Any other claim, such as a role or a domain,
 * may have the same value for many people, or describe a permission that can be taken away. */
static bool names_one_account(const char *claim)
{
    return kl_verification_of(claim) != NULL || strcmp(claim, "oid") == 0 ||
           strcmp(claim, "upn") == 0 || strcmp(claim, "preferred_username") == 0;
}

/* Returns true if the value of a personal claim can pass to another person. Microsoft Entra ID never
 * reuses an "oid", but gives its account another "sub" in each application. */
static bool is_reassignable(const char *claim)
{
    return strcmp(claim, "oid") != 0;
}

static bool has_recorded_another(const struct search *s, const Kluis__Item__PrincipalName *link)
{
    return is_reassignable(link->claim) && link->linked_subject[0] != '\0' &&
           strcmp(link->linked_subject, s->subject) != 0;
}

static enum fit fit_of(const struct search *s, const Kluis__Item__PrincipalName *link)
{
    const struct kl_jwt *jwt = s->account->jwt;
    const char *verified = kl_verification_of(link->claim);
    const char *text = kl_jwt_text(jwt, link->claim);

    if (s->subject[0] != '\0' && strcmp(link->linked_subject, s->subject) == 0) {
        return FIT_SUBJECT;
    }
    if (!kl_jwt_has(jwt, link->claim, link->value)) {
        return names_one_account(link->claim) && text != NULL && strcasecmp(text, link->value) == 0
                   ? FIT_DOUBTFUL
                   : FIT_NONE;
    }
    if (verified != NULL && has_recorded_another(s, link)) {
        return FIT_DOUBTFUL;
    }
    if (kl_trust_vouches(s->account->issuer, jwt, link->claim)) {
        return FIT_CLAIM;
    }
    return kl_jwt_flag(jwt, verified, true) ? FIT_UNCONFIRMED : FIT_DOUBTFUL;
}

/* Returns true if the claim identifies a person, and the token has one value for it. */
static bool is_single(const struct search *s, const char *claim)
{
    return names_one_account(claim) && kl_jwt_text(s->account->jwt, claim) != NULL &&
           strcmp(claim, s->account->issuer->groups_claim) != 0;
}

static bool is_personal(const struct search *s, const struct match *m)
{
    const char *claim = index_in(&m->index)->claim;

    return m->fit == FIT_SUBJECT ||
           (is_single(s, claim) &&
            (principal_in(&m->owner)->kind == KL_PRINCIPAL_USER || strcmp(claim, "email") == 0));
}

static bool visit_link(void *arg, const void *value, const Kluis__Store__ItemRecord *record)
{
    const Kluis__Item__PrincipalName *link = value;
    struct search *s = arg;
    enum fit fit;

    if (++s->compared > LINKS_MAX) {
        return false;
    }
    fit = fit_of(s, link);
    /* A token can match many links by its groups, which must not crowd out the personal ones. */
    if (fit != FIT_NONE &&
        (fit == FIT_SUBJECT || is_single(s, link->claim) || s->n <= KL_FEDERATED_MAX)) {
        (void)snprintf(s->matches[s->n].item, sizeof s->matches[s->n].item, "%s", record->name);
        s->matches[s->n++].fit = fit;
    }
    return s->n < MATCHES_MAX;
}

/* Fills s->matches with the links that fit the token, and with their principals. */
static enum kl_status find_matches(struct search *s)
{
    const struct kl_view *view = s->login->view;
    enum kl_status st;

    kl_federated_claims(s->account->issuer->name, s->prefix);
    st = kl_item_scan(view, kl_metadata_id(), KL_ITEM_PRINCIPAL_NAME, s->prefix, visit_link, s);
    for (size_t i = 0; st == KL_OK && i < s->n; i++) {
        struct match *m = &s->matches[i];

        st = read_index(s->login, m->item, &m->index);
        st = st == KL_OK && m->index.value == NULL ? KL_CORRUPT : st;
        st = st == KL_OK ? read_principal(s->login, index_in(&m->index)->principal_id, &m->owner)
                         : st;
        st = st == KL_OK && m->owner.value == NULL ? KL_CORRUPT : st;
    }
    return st;
}

/* ---- choosing the principal ---- */

/* Reads the principal that has the token's "sub", if there is one. */
static enum kl_status find_by_subject(const struct search *s, struct kl_session *out)
{
    const Kluis__Item__TrustedIssuer *issuer = s->account->issuer;
    char item[KL_OBJECT_NAME_MAX + 1];
    struct kl_metadata_entry e = {NULL, NULL};
    enum kl_status st = kl_federated_name(issuer->name, "sub", s->subject, item);

    st = st == KL_OK ? kl_federated_id_of_name(item, out->origin_id) : st;
    st = st == KL_OK ? read_index(s->login, item, &e) : st;
    if (st == KL_OK && e.value != NULL) {
        Kluis__Item__PrincipalName index = *index_in(&e);

        st = check_pin(s, &index);
        st = st == KL_OK ? read_principal(s->login, index.principal_id, &out->who) : st;
        if (st == KL_OK && s->account->signs_on && index.pinned_issuer[0] == '\0') {
            index.pinned_issuer = issuer->issuer;
            kl_changes_put(s->changes, KL_ITEM_PRINCIPAL_NAME, item, e.record, &index.base);
        }
    }
    return st;
}

/* Sets *out to the link that fits best, or to NULL. Refuses claims that lead to two principals. */
static enum kl_status choose_link(struct search *s, struct match **out)
{
    struct match *best = NULL;
    bool two = false;

    for (size_t i = 0; i < s->n; i++) {
        struct match *m = &s->matches[i];

        if (s->account->signs_on ? !is_personal(s, m) : m->fit < FIT_CLAIM) {
            continue;
        }
        two = two || (best != NULL &&
                      strcmp(principal_in(&best->owner)->id, principal_in(&m->owner)->id) != 0);
        if (best == NULL || m->fit > best->fit || (m->fit == best->fit && is_personal(s, m))) {
            best = m;
        }
    }
    if (two && best->fit != FIT_SUBJECT) {
        return refuse(s, "the token's claims match the federated credentials of two principals");
    }
    *out = best;
    return KL_OK;
}

/* Sets *yes if the user is already known as another account of this issuer. */
static enum kl_status has_other_account(const struct search *s, const Kluis__Item__Principal *user,
                                        bool *yes)
{
    enum kl_status st = KL_OK;

    *yes = false;
    for (size_t i = 0; st == KL_OK && !*yes && i < user->n_federated; i++) {
        const Kluis__Item__Federated *f = user->federated[i];
        char subject[KL_SUBJECT_MAX + 1] = "";

        if (strcasecmp(f->issuer, s->account->issuer->name) == 0) {
            st = kl_federated_is_link(f)
                     ? kl_link_subject(s->login->view, s->login->arena, f, subject)
                     : KL_OK;
            *yes = !kl_federated_is_link(f) || subject[0] != '\0';
        }
    }
    return st;
}

/* Lets a user's personal link record the account of a single sign-on. If it cannot, the login is
 * refused, because its session needs the record and a new user would be a duplicate. */
static enum kl_status record_subject(const struct search *s, const struct match *m)
{
    Kluis__Item__PrincipalName index = *index_in(&m->index);
    const char *obstacle = NULL;
    bool taken = false;
    const enum kl_status st = is_reassignable(index.claim)
                                  ? has_other_account(s, principal_in(&m->owner), &taken)
                                  : KL_OK;

    if (st != KL_OK) {
        return st;
    }
    if (taken) {
        obstacle = "that user has another account at the provider";
    } else if (m->fit != FIT_CLAIM) {
        obstacle = "the provider has not verified exactly that value";
    } else if (s->subject[0] != '\0' && kl_text_check(s->subject, KL_SUBJECT_MAX) == KL_OK) {
        index.linked_subject = kl_pb_text(s->subject);
        index.pinned_issuer = s->account->issuer->issuer;
        kl_changes_put(s->changes, KL_ITEM_PRINCIPAL_NAME, m->item, m->index.record, &index.base);
    }
    if (obstacle == NULL) {
        return KL_OK;
    }
    (void)snprintf(s->why, s->why_len,
                   "a user is linked to this account's \"%s\", but %s; ask an administrator to add "
                   "the subject %s to your user",
                   index.claim, obstacle, s->subject);
    return KL_UNAUTHENTICATED;
}

/* Reads the principal to which a link leads, if there is one. */
static enum kl_status find_by_link(struct search *s, struct kl_session *out)
{
    const Kluis__Item__Principal *owner;
    struct match *m = NULL;
    enum kl_status st = choose_link(s, &m);

    if (st == KL_OK && m == NULL && s->compared > LINKS_MAX && s->account->signs_on) {
        return refuse(s, "the provider has more than 10000 federated credentials for claims other "
                         "than \"sub\"; ask an administrator to add your subject to your user");
    }
    if (st != KL_OK || m == NULL) {
        return st;
    }
    owner = principal_in(&m->owner);
    st = check_pin(s, index_in(&m->index));
    if (st == KL_OK && m->fit != FIT_SUBJECT && is_personal(s, m) &&
        owner->kind == KL_PRINCIPAL_USER && !owner->disabled && s->account->signs_on) {
        st = record_subject(s, m);
    }
    s->has_principal = m->fit == FIT_SUBJECT;
    st = st == KL_OK ? kl_federated_id_of_name(m->item, out->origin_id) : st;
    return st == KL_OK ? read_principal(s->login, owner->id, &out->who) : st;
}

/* Records the account's principal in the personal links of other principals. Refuses the account if
 * one of those is disabled, because its administrator meant to lock the person out. */
static enum kl_status note_duplicates(const struct search *s, struct kl_session *out)
{
    const Kluis__Item__Principal *own = principal_in(&out->who);

    for (size_t i = 0; i < s->n; i++) {
        const struct match *m = &s->matches[i];
        const Kluis__Item__Principal *other = principal_in(&m->owner);
        Kluis__Item__PrincipalName index = *index_in(&m->index);

        if (m->fit == FIT_DOUBTFUL || !is_personal(s, m) || has_recorded_another(s, &index) ||
            strcmp(other->id, own->id) == 0) {
            continue;
        }
        (void)snprintf(out->duplicate_id, sizeof out->duplicate_id, "%s", other->id);
        if (other->disabled) {
            out->reason = KL_REASON_PRINCIPAL_DISABLED;
            return refuse(s, "this account also belongs to a disabled principal; an administrator "
                             "must enable that principal or remove its federated credential");
        }
        if (!s->login->emergency && strcmp(index.duplicate_id, own->id) != 0) {
            index.duplicate_id = own->id;
            kl_changes_put(s->changes, KL_ITEM_PRINCIPAL_NAME, m->item, m->index.record,
                           &index.base);
        }
    }
    return KL_OK;
}

enum kl_status kl_account_find(const struct kl_login *login, const struct kl_account *account,
                               struct kl_changes *changes, struct kl_session *out, char *why,
                               size_t why_len)
{
    const char *subject = kl_jwt_text(account->jwt, "sub");
    struct search s = {.login = login,
                       .account = account,
                       .subject = subject == NULL ? "" : subject,
                       .changes = changes,
                       .why = why,
                       .why_len = why_len};
    enum kl_status st = find_by_subject(&s, out);

    s.has_principal = out->who.value != NULL;
    /* A workload's login, which is the most frequent one, needs no scan. */
    if (st != KL_OK || (s.has_principal && principal_in(&out->who)->kind != KL_PRINCIPAL_USER)) {
        return st;
    }
    st = find_matches(&s);
    st = st == KL_OK && !s.has_principal ? find_by_link(&s, out) : st;
    return st == KL_OK && s.has_principal ? note_duplicates(&s, out) : st;
}

/* ---- what a link has recorded ---- */

bool kl_federated_is_link(const Kluis__Item__Federated *federated)
{
    return federated->claim[0] != '\0' && strcmp(federated->claim, "sub") != 0;
}

static enum kl_status read_link(const struct kl_view *view, struct kl_arena *arena,
                                const Kluis__Item__Federated *link, struct kl_metadata_entry *out)
{
    char item[KL_OBJECT_NAME_MAX + 1];
    const enum kl_status st = kl_federated_name(link->issuer, link->claim, link->value, item);

    *out = (struct kl_metadata_entry){NULL, NULL};
    return st == KL_OK ? kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL_NAME, item, out) : st;
}

enum kl_status kl_link_subject(const struct kl_view *view, struct kl_arena *arena,
                               const Kluis__Item__Federated *link, char out[KL_SUBJECT_MAX + 1])
{
    const struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_metadata_entry e;
    const enum kl_status st = read_link(view, arena, link, &e);

    if (st == KL_OK) {
        (void)snprintf(out, KL_SUBJECT_MAX + 1, "%s",
                       e.value == NULL ? "" : index_in(&e)->linked_subject);
    }
    kl_arena_rewind(arena, mark);
    return st;
}

/* Returns true if the principal can log in with tokens of this issuer. */
static bool uses_issuer(const Kluis__Item__Principal *principal, const char *issuer)
{
    for (size_t i = 0; principal != NULL && i < principal->n_federated; i++) {
        if (strcasecmp(principal->federated[i]->issuer, issuer) == 0) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_link_duplicate(const struct kl_view *view, struct kl_arena *arena,
                                 const Kluis__Item__Federated *link,
                                 char out[KL_OBJECT_NAME_MAX + 1])
{
    const struct kl_arena_mark mark = kl_arena_mark(arena);
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_metadata_entry other = {NULL, NULL};
    struct kl_metadata_entry e;
    enum kl_status st = read_link(view, arena, link, &e);
    const Kluis__Item__PrincipalName *index = e.value;

    out[0] = '\0';
    if (index == NULL) {
        return st;
    }
    if (index->duplicate_id[0] != '\0') {
        st = kl_metadata_get(view, arena, KL_ITEM_PRINCIPAL, index->duplicate_id, &other);
    }
    if (st == KL_OK && other.value == NULL &&
        snprintf(name, sizeof name, "%s@%s", link->value, link->issuer) < (int)sizeof name) {
        st = kl_principal_lookup(view, arena, name, &other);
    }
    if (uses_issuer(other.value, link->issuer) &&
        strcmp(principal_in(&other)->id, index->principal_id) != 0) {
        (void)snprintf(out, KL_OBJECT_NAME_MAX + 1, "%s", principal_in(&other)->name);
    }
    kl_arena_rewind(arena, mark);
    return st;
}
