/* Compares the principals, their groups and the trusted issuers. */
#include "server/recover/withdrawals/comparison.h"

#include "server/auth/credentials.h"
#include "server/identity/authority.h"
#include "server/identity/credential.h"

#include <strings.h>

/* ---- the index of login names ---- */

static bool drops(const char *then, const char *later)
{
    return then[0] != '\0' && strcmp(then, later) != 0;
}

/* Returns true if the name still leads the same account to the same principal or group. */
static bool name_survives(const struct kl_item_pair *item)
{
    const Kluis__Item__PrincipalName *then = item->then.value, *later = item->later.value;

    return then != NULL && later != NULL && !drops(then->principal_id, later->principal_id) &&
           !drops(then->pinned_issuer, later->pinned_issuer) &&
           !drops(then->linked_subject, later->linked_subject);
}

/* The withdrawal has been listed with the principal or group that had the name. */
static void drop_name(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    if (!name_survives(item)) {
        kl_correct_item(c, item, NULL);
    }
}

static struct kl_item_pair federated_name(struct kl_state_pair *c, const Kluis__Item__Federated *f)
{
    char name[KL_OBJECT_NAME_MAX + 1] = "";

    (void)kl_compare_ok(c, kl_federated_name(f->issuer, f->claim, f->value, name));
    return kl_compare_item(c, &c->metadata, KL_ITEM_PRINCIPAL_NAME, kl_arena_text(&c->arena, name));
}

/* ---- principals ---- */

static bool has_credential(const Kluis__Item__Principal *p, const char *id)
{
    for (size_t i = 0; i < p->n_credentials; i++) {
        if (strcmp(p->credentials[i]->id, id) == 0) {
            return true;
        }
    }
    return false;
}

static void compare_credentials(struct kl_state_pair *c, const char *who,
                                Kluis__Item__Principal *then, const Kluis__Item__Principal *later)
{
    size_t n = 0;

    for (size_t i = 0; i < then->n_credentials; i++) {
        Kluis__Item__Credential *k = then->credentials[i];

        if (has_credential(later, k->id)) {
            then->credentials[n++] = k;
        } else if (k->kind == KL_CREDENTIAL_PASSWORD) {
            (void)kl_withdrawn(c, "%s: password changed or removed", who);
        } else {
            (void)kl_withdrawn(c, "%s: %s %s removed", who,
                               k->kind == KL_CREDENTIAL_SECRET ? "client secret" : "certificate",
                               k->id);
        }
    }
    then->n_credentials = n;
}

static void compare_federated(struct kl_state_pair *c, const char *who,
                              Kluis__Item__Principal *then)
{
    size_t n = 0;

    for (size_t i = 0; i < then->n_federated; i++) {
        Kluis__Item__Federated *f = then->federated[i];
        const struct kl_item_pair name = federated_name(c, f);

        if (name_survives(&name)) {
            then->federated[n++] = f;
        } else {
            (void)kl_withdrawn(c, "%s: federated credential %s=%s of issuer %s removed", who,
                               f->claim[0] == '\0' ? "sub" : f->claim, f->value, f->issuer);
        }
    }
    then->n_federated = n;
}

static void compare_principal(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    Kluis__Item__Principal *then = item->then.value;
    const Kluis__Item__Principal *later = item->later.value;
    const size_t listed = c->listed;
    const char *who;

    if (!kl_compare_concerns(c, item->name)) {
        return;
    }
    who = kl_compare_holder(c, item->name);
    if (later == NULL) {
        if (kl_withdrawn(c, "%s: deleted", who)) {
            kl_correct_item(c, item, NULL);
        }
        return;
    }
    if (!then->disabled && later->disabled && kl_withdrawn(c, "%s: disabled", who)) {
        then->disabled = true;
    }
    compare_credentials(c, who, then, later);
    compare_federated(c, who, then);
    if (kl_revocation_serial(later) > kl_revocation_serial(then)) {
        (void)kl_withdrawn(c, "%s: tokens revoked", who);
        then->revocations = later->revocations;
        then->n_revocations = later->n_revocations;
    }
    if (c->keep && c->listed != listed) {
        then->removed_credentials = later->removed_credentials;
        then->n_removed_credentials = later->n_removed_credentials;
        kl_correct_item(c, item, then);
    }
}

/* Only its link to a disabled user keeps an account at a provider of single sign-on from getting a
 * new user with the roles of the provider's groups. Such a link is kept even if it is newer. */
static void compare_blocked_user(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__Principal *later = item->later.value;
    Kluis__Item__Principal user =
        item->then.value != NULL ? *(const Kluis__Item__Principal *)item->then.value : *later;
    const size_t had = item->then.value != NULL ? user.n_federated : 0;
    Kluis__Item__Federated **links = kl_compare_pointers(c, had + later->n_federated);
    char name[KL_OBJECT_NAME_MAX + 1];
    struct kl_item_pair login;
    size_t n = 0;

    if (links == NULL || !later->disabled || later->kind != KL_PRINCIPAL_USER) {
        return;
    }
    for (; n < had; n++) {
        links[n] = user.federated[n];
    }
    for (size_t i = 0; i < later->n_federated; i++) {
        Kluis__Item__Federated *f = later->federated[i];
        const struct kl_item_pair link = federated_name(c, f);
        const Kluis__Item__TrustedIssuer *issuer =
            kl_compare_item(c, &c->metadata, KL_ITEM_TRUST, f->issuer).then.value;

        if (issuer != NULL && issuer->client_id[0] != '\0' && link.then.value == NULL &&
            kl_withdrawn(c, "user %s: single sign-on through issuer %s blocked", later->name,
                         f->issuer)) {
            kl_correct_item(c, &link, link.later.value);
            links[n++] = f;
        }
    }
    if (n == had) {
        return;
    }
    user.federated = links;
    user.n_federated = n;
    if (item->then.value == NULL) {
        user.n_credentials = 0;
        kl_principal_user_name(user.name, name);
        login = kl_compare_item(c, &c->metadata, KL_ITEM_PRINCIPAL_NAME, name);
        kl_correct_item(c, &login, login.later.value);
    }
    kl_correct_item(c, item, &user);
}

/* ---- groups ---- */

/* A membership is stored twice. The item that starts with the group's id stands for both. */
static void compare_membership(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    const Kluis__Item__Membership *m = item->then.value;
    struct kl_item_pair group;

    if (item->later.value != NULL) {
        return;
    }
    if (strncmp(item->name, m->group_id, KL_UUID_LEN) == 0) {
        if (!kl_withdrawn(c, "%s: removed from %s", kl_compare_holder(c, m->principal_id),
                          kl_compare_holder(c, m->group_id))) {
            return;
        }
        group = kl_compare_item(c, &c->metadata, KL_ITEM_PRINCIPAL_GROUP, m->group_id);
        if (group.then.value != NULL) {
            Kluis__Item__PrincipalGroup *counted = group.then.value;

            counted->members -= counted->members != 0;
            kl_correct_item(c, &group, counted);
        }
    }
    if (c->keep) {
        kl_correct_item(c, item, NULL);
    }
}

static void compare_group(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    if (item->later.value == NULL && kl_compare_concerns(c, item->name) &&
        kl_withdrawn(c, "%s: deleted", kl_compare_holder(c, item->name))) {
        kl_correct_item(c, item, NULL);
    }
}

/* ---- trusted issuers ---- */

static void end_sign_on(struct kl_state_pair *c, Kluis__Item__TrustedIssuer *issuer)
{
    const struct kl_item_pair secret = {&c->metadata, KL_ITEM_KEY, issuer->secret_key, {}, {}};

    if (issuer->secret_key[0] != '\0') {
        kl_correct_item(c, &secret, NULL);
    }
    issuer->client_id = issuer->secret_key = issuer->scopes = issuer->user_claim = kl_pb_text("");
}

/* An issuer without an audience and a client id accepts nobody, and keeps its principals. */
static void end_logins(struct kl_state_pair *c, Kluis__Item__TrustedIssuer *issuer)
{
    issuer->audience = kl_pb_text("");
    end_sign_on(c, issuer);
}

static void compare_issuer_keys(struct kl_state_pair *c, Kluis__Item__TrustedIssuer *then,
                                const Kluis__Item__TrustedIssuer *later)
{
    const struct kl_bytes keys = kl_bytes_str(then->jwks), later_keys = kl_bytes_str(later->jwks);
    struct kl_buf both = KL_BUF(KL_RECORD_MAX);

    /* The restored cluster would fetch the later keys from an unchanged source, if it can reach it. */
    if (then->jwks_uri[0] != '\0' && strcmp(then->jwks_uri, later->jwks_uri) == 0 &&
        strcmp(then->ca, later->ca) == 0) {
        then->jwks = later->jwks;
        return;
    }
    if (kl_compare_ok(c, kl_jwks_narrow(keys, later_keys, &both)) && both.len != 0 &&
        kl_withdrawn(c, "trusted issuer %s: keys removed or replaced", then->name)) {
        /* The old source could serve the removed keys again. */
        if (then->jwks_uri[0] != '\0' || kl_jwks_are_disjoint(keys, later_keys)) {
            end_logins(c, then);
        } else if (kl_compare_ok(c, kl_buf_put_u8(&both, 0))) {
            then->jwks = kl_arena_text(&c->arena, (const char *)both.ptr);
        }
    }
    kl_buf_wipe(&both);
}

static void compare_issuer(struct kl_state_pair *c, const struct kl_item_pair *item)
{
    Kluis__Item__TrustedIssuer *then = item->then.value;
    const Kluis__Item__TrustedIssuer *later = item->later.value;
    const size_t listed = c->listed;
    const char *keys = then->jwks;

    if (later == NULL) {
        if (kl_withdrawn(c, "trusted issuer %s: deleted", then->name)) {
            end_sign_on(c, then);
            kl_correct_item(c, item, NULL);
        }
        return;
    }
    if (drops(then->audience, later->audience) &&
        kl_withdrawn(c, "trusted issuer %s: audience %s removed", then->name, then->audience)) {
        then->audience = kl_pb_text("");
    }
    if (drops(then->client_id, later->client_id) &&
        kl_withdrawn(c, "trusted issuer %s: client id %s removed", then->name, then->client_id)) {
        end_sign_on(c, then);
    }
    if (drops(then->groups_claim, later->groups_claim) &&
        kl_withdrawn(c, "trusted issuer %s: groups claim %s removed", then->name,
                     then->groups_claim)) {
        then->groups_claim = kl_pb_text("");
    }
    if (then->controls_addresses && !later->controls_addresses &&
        kl_withdrawn(c, "trusted issuer %s: unverified addresses refused", then->name)) {
        then->controls_addresses = false;
    }
    if (drops(then->issuer, later->issuer) &&
        kl_withdrawn(c, "trusted issuer %s: URL %s replaced", then->name, then->issuer)) {
        end_logins(c, then);
    }
    compare_issuer_keys(c, then, later);
    if (then->generation < later->generation &&
        kl_withdrawn(c, "trusted issuer %s: tokens revoked", then->name)) {
        then->generation = later->generation;
    }
    if ((c->keep && c->listed != listed) || strcmp(keys, then->jwks) != 0) {
        kl_correct_item(c, item, then);
    }
}

void kl_compare_principals(struct kl_state_pair *c)
{
    if (c->vault == NULL) {
        kl_compare_items(c, &c->metadata, KL_ITEM_MEMBERSHIP, compare_membership);
    }
    kl_compare_items(c, &c->metadata, KL_ITEM_PRINCIPAL_GROUP, compare_group);
    kl_compare_items(c, &c->metadata, KL_ITEM_PRINCIPAL, compare_principal);
    if (c->keep && c->vault == NULL) {
        kl_compare_items(c, &c->metadata, KL_ITEM_PRINCIPAL_NAME, drop_name);
    }
    if (c->vault == NULL) {
        kl_compare_later_items(c, &c->metadata, KL_ITEM_PRINCIPAL, compare_blocked_user);
        kl_compare_items(c, &c->metadata, KL_ITEM_TRUST, compare_issuer);
    }
}
