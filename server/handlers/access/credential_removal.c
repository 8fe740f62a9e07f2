/* Removes the credentials of principals, and revokes their tokens (server/identity/credential.h). */
#include "server/handlers/access/principals.h"

#include "server/identity/accounts.h"
#include "server/identity/trust.h"

#include <stdio.h>

/* The length of a principal's lists of removals and revocations. All its credentials fit at once. */
enum { HISTORY_MAX = KL_CREDENTIALS_MAX + KL_FEDERATED_MAX };

/* ---- the list of removed credentials ---- */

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

enum kl_status kl_note_removed_credentials(struct kl_call *call, const Kluis__Item__Principal *old,
                                           Kluis__Item__Principal *now)
{
    char **list =
        kl_arena_array(call->arena, old->n_removed_credentials + HISTORY_MAX, sizeof *list);
    struct ids before, after;
    uint32_t level = KL_LEVEL_1;
    size_t n = 0;
    enum kl_status st = list == NULL ? KL_NO_MEMORY : kl_call_level(call, &level);

    st = st == KL_OK ? list_ids(old, &before) : st;
    st = st == KL_OK ? list_ids(now, &after) : st;
    if (st != KL_OK || level < KL_LEVEL_18) {
        return st;
    }
    for (; n < old->n_removed_credentials; n++) {
        list[n] = old->removed_credentials[n];
    }
    for (size_t i = 0; i < before.n; i++) {
        if (!has_id(&after, before.all[i])) {
            list[n++] = kl_arena_text(call->arena, before.all[i]);
        }
    }
    now->n_removed_credentials = n < HISTORY_MAX ? n : HISTORY_MAX;
    now->removed_credentials = list + n - now->n_removed_credentials;
    return KL_OK;
}

/* ---- removing and revoking ---- */

/* Makes *now a copy of the principal without the credential, which may be of any kind or absent. */
static enum kl_status take_out(struct kl_call *call, struct kl_changes *changes,
                               const Kluis__Item__Principal *old, const char *id,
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
        if (strcasecmp(ids.all[i], id) != 0) {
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
    return st == KL_OK ? kl_note_removed_credentials(call, old, now) : st;
}

/* Appends a revocation for a removed credential. Any other id is refused, because a mistyped one
 * must not report success. */
static enum kl_status revoke_tokens(struct kl_call *call, Kluis__Item__Principal *p, const char *id)
{
    const Kluis__V1__PrincipalRevokeCredentialRequest *req = (const void *)call->request;
    const uint64_t last = kl_revocation_serial(p);
    const size_t kept = p->n_revocations < HISTORY_MAX ? p->n_revocations : HISTORY_MAX - 1;
    Kluis__Item__TokenRevocation **list =
        kl_arena_messages(call->arena, &kluis__item__token_revocation__descriptor, kept + 1);
    size_t at = 0;

    if (list == NULL) {
        return KL_NO_MEMORY;
    }
    while (at < p->n_removed_credentials && strcasecmp(p->removed_credentials[at], id) != 0) {
        at++;
    }
    if (at == p->n_removed_credentials) {
        return kl_call_field(
            call, KL_NOT_FOUND, "credential_id",
            "the principal has no such credential, and no record of its removal; "
            "check the id, or disable the principal for 65 minutes to end all its tokens");
    }
    for (size_t i = 0; i < kept; i++) {
        *list[i] = *p->revocations[p->n_revocations - kept + i];
    }
    if (kept < p->n_revocations) {
        /* The oldest entry now ends every earlier token, and so covers the one that was dropped. */
        list[0]->credential_id = kl_pb_text("");
    }
    /* A thief can change a user's password, which leaves the stolen token under an earlier id. */
    list[kept]->credential_id = p->kind == KL_PRINCIPAL_USER && req->federated == NULL
                                    ? kl_pb_text("")
                                    : p->removed_credentials[at];
    /* The time keeps serials rising even if the cluster is restored from an older backup. */
    list[kept]->serial = call->time_ms > last ? call->time_ms : last + 1;
    p->revocations = list;
    p->n_revocations = kept + 1;
    return KL_OK;
}

static enum kl_status plan_removal(struct kl_call *call, const char *who, const char *id,
                                   bool revoke, struct kl_plan *plan)
{
    const Kluis__Item__Principal *old;
    Kluis__Item__Principal now;
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", who, &e);

    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    st = st == KL_OK ? take_out(call, changes, e.value, id, &now) : st;
    st = st == KL_OK && revoke ? revoke_tokens(call, &now, id) : st;
    if (st != KL_OK) {
        return st;
    }
    old = e.value;
    if (!revoke && now.n_credentials == old->n_credentials && now.n_federated == old->n_federated &&
        !kl_call_is_retry(call)) {
        return kl_call_field(call, KL_NOT_FOUND, "credential_id",
                             "the principal has no credential with this id");
    }
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, now.id, e.record, &now.base);
    st = kl_respond_principal(call, &now, e.record->created_ms);
    return st == KL_OK ? kl_plan_metadata_changes(call, changes, plan) : st;
}

enum kl_status kl_plan_principal_remove_credential(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalRemoveCredentialRequest *req = (const void *)call->request;

    return plan_removal(call, req->id, req->credential_id, false, plan);
}

enum kl_status kl_plan_principal_revoke_credential(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalRevokeCredentialRequest *req = (const void *)call->request;
    const Kluis__V1__Federated *f = req->federated;
    char id[KL_UUID_LEN + 1];
    enum kl_status st = kl_call_needs_level(call, KL_LEVEL_18);

    if (st == KL_OK && (f == NULL) == (req->credential_id[0] == '\0')) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "credential_id",
                           "give either a credential's id or a federated credential");
    }
    if (st == KL_OK && f != NULL) {
        const Kluis__Item__Federated named = {
            .issuer = f->issuer, .claim = f->claim, .value = f->value};

        st = strlen(f->issuer) <= KL_ISSUER_NAME_MAX
                 ? kl_federated_id(&named, id)
                 : kl_call_field(call, KL_NOT_FOUND, "federated.issuer",
                                 "no trusted issuer has this name");
    }
    return st == KL_OK
               ? plan_removal(call, req->id, f == NULL ? req->credential_id : id, true, plan)
               : st;
}
