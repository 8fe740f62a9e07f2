/* Removes the credentials of principals, and revokes their tokens (server/identity/credential.h). */
#include "server/handlers/access/principals.h"

#include "server/auth/credentials.h"
#include "server/identity/accounts.h"
#include "server/identity/sso.h"
#include "server/identity/trust.h"

#include <stdio.h>

/* The length of a principal's lists of removals and revocations. All its credentials fit at once. */
enum { HISTORY_MAX = KL_CREDENTIALS_MAX + KL_FEDERATED_MAX };

/* ---- the lists of removed credentials and of revocations ---- */

struct ids {
    char all[HISTORY_MAX][KL_UUID_LEN + 1];
    size_t n;
};

/* Lists the ids of p->credentials, and then those of p->federated. */
static enum kl_status list_ids(const Kluis__Item__Principal *p, struct ids *out)
{
    enum kl_status st = p->n_credentials + p->n_federated <= HISTORY_MAX ? KL_OK : KL_CORRUPT;

    out->n = 0;
    for (size_t i = 0; st == KL_OK && i < p->n_credentials; i++) {
        (void)snprintf(out->all[out->n++], KL_UUID_LEN + 1, "%s", p->credentials[i]->id);
    }
    for (size_t i = 0; st == KL_OK && i < p->n_federated; i++) {
        st = kl_federated_id(p->federated[i], out->all[out->n++]);
    }
    return st;
}

static bool has_id(const struct ids *ids, const char *id)
{
    for (size_t i = 0; i < ids->n; i++) {
        if (strcmp(ids->all[i], id) == 0) {
            return true;
        }
    }
    return false;
}

/* Appends a revocation of the tokens of one credential, or of all tokens if `id` is "". */
static enum kl_status add_revocation(struct kl_call *call, Kluis__Item__Principal *p,
                                     const char *id)
{
    const uint64_t last = kl_revocation_serial(p);
    const size_t kept = p->n_revocations < HISTORY_MAX ? p->n_revocations : HISTORY_MAX - 1;
    Kluis__Item__TokenRevocation **list =
        kl_arena_messages(call->arena, &kluis__item__token_revocation__descriptor, kept + 1);

    if (list == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; i < kept; i++) {
        *list[i] = *p->revocations[p->n_revocations - kept + i];
    }
    if (kept < p->n_revocations) {
        /* The oldest entry now ends every earlier token, and so covers the one that was dropped. */
        list[0]->credential_id = kl_pb_text("");
    }
    list[kept]->credential_id = kl_arena_text(call->arena, id);
    list[kept]->serial = kl_serial_after(last, call->time_ms);
    p->revocations = list;
    p->n_revocations = kept + 1;
    return KL_OK;
}

/* Ends the tokens of a removed credential. For anything but a federated credential, a user loses all
 * tokens, because a thief may have changed the password and kept a token of an earlier one. */
static enum kl_status end_tokens(struct kl_call *call, Kluis__Item__Principal *p, const char *id,
                                 bool federated)
{
    return add_revocation(call, p, p->kind == KL_PRINCIPAL_USER && !federated ? "" : id);
}

enum kl_status kl_end_all_tokens(struct kl_call *call, Kluis__Item__Principal *p)
{
    return add_revocation(call, p, "");
}

/* Refuses to unlink a disabled user from a provider of single sign-on. Only that link keeps the
 * account from getting a new user, with the roles of the provider's groups. */
static enum kl_status check_unlinking(struct kl_call *call, const Kluis__Item__Principal *now,
                                      const Kluis__Item__Federated *f)
{
    struct kl_metadata_entry provider;
    enum kl_status st;

    if (!now->disabled || now->kind != KL_PRINCIPAL_USER) {
        return KL_OK;
    }
    st = kl_provider_read(&call->read->view, call->arena, f->issuer, &provider);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_OK : st;
    }
    return kl_call_field(call, KL_NOT_ALLOWED, "federated",
                         "without this credential, the disabled user's account could sign in "
                         "again as a new user; keep it, or block the account at the provider and "
                         "delete the user");
}

enum kl_status kl_note_removed_credentials(struct kl_call *call, const Kluis__Item__Principal *old,
                                           bool keep_tokens, Kluis__Item__Principal *now)
{
    char **list =
        kl_arena_array(call->arena, old->n_removed_credentials + HISTORY_MAX, sizeof *list);
    struct ids before, after;
    size_t n = 0;
    enum kl_status st = list == NULL ? KL_NO_MEMORY : list_ids(old, &before);

    st = st == KL_OK ? list_ids(now, &after) : st;
    if (st != KL_OK) {
        return st;
    }
    for (; n < old->n_removed_credentials; n++) {
        list[n] = old->removed_credentials[n];
    }
    for (size_t i = 0; st == KL_OK && i < before.n; i++) {
        const bool federated = i >= old->n_credentials;

        if (has_id(&after, before.all[i])) {
            continue;
        }
        list[n++] = kl_arena_text(call->arena, before.all[i]);
        if (federated) {
            st = check_unlinking(call, now, old->federated[i - old->n_credentials]);
        }
        if (st == KL_OK && !keep_tokens) {
            st = end_tokens(call, now, before.all[i], federated);
        }
    }
    now->n_removed_credentials = n < HISTORY_MAX ? n : HISTORY_MAX;
    now->removed_credentials = list + n - now->n_removed_credentials;
    return st;
}

/* ---- removing and revoking ---- */

/* Returns true if the credential has the same certificate as the principal's credential `id`. */
static bool is_twin(const Kluis__Item__Principal *p, const char *id,
                    const Kluis__Item__Credential *c)
{
    for (size_t i = 0; c->kind == KL_CREDENTIAL_CERTIFICATE && i < p->n_credentials; i++) {
        if (strcasecmp(p->credentials[i]->id, id) == 0) {
            return kl_bytes_eq(kl_pb_view(p->credentials[i]->verifier), kl_pb_view(c->verifier));
        }
    }
    return false;
}

/* Makes *now a copy of the principal without the credential, which may be of any kind or absent.
 * With `twins`, a certificate that was added several times goes entirely. */
static enum kl_status take_out(struct kl_call *call, struct kl_changes *changes,
                               const Kluis__Item__Principal *old, const char *id, bool twins,
                               Kluis__Item__Principal *now)
{
    struct ids ids;
    enum kl_status st = list_ids(old, &ids);

    *now = *old;
    now->n_credentials = now->n_federated = 0;
    now->credentials = kl_arena_array(call->arena, old->n_credentials, sizeof *now->credentials);
    now->federated = kl_arena_array(call->arena, old->n_federated, sizeof *now->federated);
    if (now->credentials == NULL || now->federated == NULL) {
        return KL_NO_MEMORY;
    }
    for (size_t i = 0; st == KL_OK && i < old->n_credentials; i++) {
        if (strcasecmp(ids.all[i], id) != 0 && !(twins && is_twin(old, id, old->credentials[i]))) {
            now->credentials[now->n_credentials++] = old->credentials[i];
        }
    }
    for (size_t i = 0; st == KL_OK && i < old->n_federated; i++) {
        if (strcasecmp(ids.all[old->n_credentials + i], id) != 0) {
            now->federated[now->n_federated++] = old->federated[i];
        } else {
            st = kl_drop_federated_name(call, changes, old->federated[i]);
        }
    }
    return st;
}

/* Ends the tokens of a credential that was removed earlier. Any other id is refused, because a
 * mistyped one must not report success. */
static enum kl_status revoke_again(struct kl_call *call, Kluis__Item__Principal *p, const char *id)
{
    const Kluis__V1__PrincipalRevokeCredentialRequest *req = (const void *)call->request;

    for (size_t i = 0; i < p->n_removed_credentials; i++) {
        if (strcasecmp(p->removed_credentials[i], id) == 0) {
            return end_tokens(call, p, p->removed_credentials[i], req->federated != NULL);
        }
    }
    return kl_call_field(call, KL_NOT_FOUND, "credential_id",
                         "the principal has no such credential, and no record of its removal; "
                         "check the id, or disable the principal for 65 minutes to end all its "
                         "tokens");
}

enum removal {
    KEEP_TOKENS,
    END_TOKENS,
    REVOKE, /* The credential may have been removed before, or added twice. */
};

static enum kl_status plan_removal(struct kl_call *call, const char *who, const char *id,
                                   enum removal how, struct kl_plan *plan)
{
    const Kluis__Item__Principal *old;
    Kluis__Item__Principal now;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", who, &e);

    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? take_out(call, changes, e.value, id, how == REVOKE, &now) : st;
    if (st != KL_OK) {
        return st;
    }
    old = e.value;
    if (now.n_credentials != old->n_credentials || now.n_federated != old->n_federated) {
        st = kl_note_removed_credentials(call, old, how == KEEP_TOKENS, &now);
    } else if (how == REVOKE) {
        st = revoke_again(call, &now, id);
    } else if (!kl_call_is_retry(call)) {
        st = kl_call_field(call, KL_NOT_FOUND, "credential_id",
                           "the principal has no credential with this id");
    }
    if (st != KL_OK) {
        return st;
    }
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, now.id, e.record, &now.base);
    st = kl_respond_principal(call, &now, e.record->created_ms);
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

enum kl_status kl_plan_principal_remove_credential(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalRemoveCredentialRequest *req = (const void *)call->request;

    return plan_removal(call, req->id, req->credential_id,
                        req->keep_tokens ? KEEP_TOKENS : END_TOKENS, plan);
}

enum kl_status kl_plan_principal_revoke_credential(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalRevokeCredentialRequest *req = (const void *)call->request;
    const Kluis__V1__Federated *f = req->federated;
    char id[KL_UUID_LEN + 1];
    enum kl_status st = KL_OK;

    if ((f == NULL) == (req->credential_id[0] == '\0')) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "credential_id",
                             "give either a credential's id or a federated credential");
    }
    if (f != NULL) {
        const Kluis__Item__Federated named = {
            .issuer = f->issuer, .claim = f->claim, .value = f->value};

        st = strlen(f->issuer) <= KL_ISSUER_NAME_MAX
                 ? kl_federated_id(&named, id)
                 : kl_call_field(call, KL_NOT_FOUND, "federated.issuer",
                                 "no trusted issuer has this name");
    }
    return st == KL_OK
               ? plan_removal(call, req->id, f == NULL ? req->credential_id : id, REVOKE, plan)
               : st;
}
