/* Ties tokens to the credentials of their logins; see credential.h. */
#include "server/identity/credential.h"

#include <stdio.h>
#include <strings.h>

enum { DERIVED_FROM_MAX = 16384 };

/* Derives a federated credential's id for the claim "cred". It changes with the issuer's URL and
 * audience, because those decide which external tokens the credential admits. */
static enum kl_status emergency_id(const Kluis__Item__Federated *f,
                                   const Kluis__Item__TrustedIssuer *issuer,
                                   char out[KL_UUID_LEN + 1])
{
    const char *const parts[] = {f->issuer,      f->claim,         f->value,
                                 issuer->issuer, issuer->audience, issuer->groups_claim};
    struct kl_buf text = KL_BUF(DERIVED_FROM_MAX);
    enum kl_status st = KL_OK;

    for (size_t i = 0; st == KL_OK && i < sizeof parts / sizeof parts[0]; i++) {
        st = kl_buf_put(&text, parts[i], strlen(parts[i]) + 1);
    }
    st = st == KL_OK ? kl_uuid_derive("federated credential", kl_buf_bytes(&text), out) : st;
    kl_buf_wipe(&text);
    return st;
}

enum kl_status kl_credential_name_federated(const Kluis__Item__Principal *principal,
                                            const Kluis__Item__TrustedIssuer *issuer,
                                            const struct kl_jwt *jwt,
                                            char out[KL_CREDENTIAL_CLAIM_SIZE])
{
    const char *kid = kl_jwt_key_id(jwt);

    for (size_t i = 0; i < principal->n_federated; i++) {
        const Kluis__Item__Federated *f = principal->federated[i];
        enum kl_status st;

        if (strcasecmp(f->issuer, issuer->name) != 0 ||
            !kl_jwt_has(jwt, f->claim[0] == '\0' ? "sub" : f->claim, f->value)) {
            continue;
        }
        st = emergency_id(f, issuer, out);
        if (st == KL_OK && kid[0] != '\0') {
            (void)snprintf(out + KL_UUID_LEN, KL_CREDENTIAL_CLAIM_SIZE - KL_UUID_LEN, " %s", kid);
        }
        return st;
    }
    return KL_NOT_FOUND;
}

static enum kl_status is_federated(const struct kl_view *view, const Kluis__Item__Federated *f,
                                   const char *claim, bool *yes)
{
    char id[KL_UUID_LEN + 1];
    struct kl_metadata_entry e;
    struct kl_arena scratch;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_TRUST, f->issuer, &e);
    if (st == KL_OK && e.value != NULL) {
        const Kluis__Item__TrustedIssuer *issuer = e.value;

        st = emergency_id(f, issuer, id);
        *yes = st == KL_OK && strncmp(claim, id, KL_UUID_LEN) == 0 &&
               (claim[KL_UUID_LEN] == '\0' ||
                kl_jwks_has(kl_bytes_str(issuer->jwks), claim + KL_UUID_LEN + 1));
    }
    kl_arena_done(&scratch);
    return st;
}

enum kl_status kl_credential_confirm(const struct kl_view *view, const char *principal_id,
                                     const char *claim)
{
    struct kl_metadata_entry e;
    const Kluis__Item__Principal *p;
    struct kl_arena scratch;
    bool found = false;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_PRINCIPAL, principal_id, &e);
    p = e.value;
    for (size_t i = 0; p != NULL && !found && i < p->n_credentials; i++) {
        found = strcmp(p->credentials[i]->id, claim) == 0;
    }
    for (size_t i = 0; p != NULL && !found && st == KL_OK && i < p->n_federated; i++) {
        st = is_federated(view, p->federated[i], claim, &found);
    }
    kl_arena_done(&scratch);
    return st == KL_OK && !found ? KL_UNAUTHENTICATED : st;
}

/* ---- revoked tokens ---- */

enum kl_status kl_federated_id_of_name(const char *name, char out[KL_UUID_LEN + 1])
{
    return kl_uuid_derive("kluis federated name", kl_bytes_str(name), out);
}

enum kl_status kl_federated_id(const Kluis__Item__Federated *federated, char out[KL_UUID_LEN + 1])
{
    char name[KL_OBJECT_NAME_MAX + 1];
    const enum kl_status st =
        kl_federated_name(federated->issuer, federated->claim, federated->value, name);

    return st == KL_OK ? kl_federated_id_of_name(name, out) : st;
}

uint64_t kl_revocation_serial(const Kluis__Item__Principal *principal)
{
    const size_t n = principal->n_revocations;

    return n == 0 ? 0 : principal->revocations[n - 1]->serial;
}

bool kl_token_is_revoked(const Kluis__Item__Principal *principal, const char *credential_id,
                         uint64_t serial)
{
    for (size_t i = 0; i < principal->n_revocations; i++) {
        const Kluis__Item__TokenRevocation *r = principal->revocations[i];

        if (r->serial > serial && (credential_id == NULL || r->credential_id[0] == '\0' ||
                                   strcmp(r->credential_id, credential_id) == 0)) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_issuer_generation(const struct kl_view *view, struct kl_arena *arena,
                                    const Kluis__Item__Principal *principal,
                                    const char *credential_id, uint64_t *out)
{
    struct kl_metadata_entry e = {NULL, NULL};

    for (size_t i = 0; credential_id != NULL && e.value == NULL && i < principal->n_federated;
         i++) {
        char id[KL_UUID_LEN + 1];
        enum kl_status st = kl_federated_id(principal->federated[i], id);

        if (st == KL_OK && strcmp(id, credential_id) == 0) {
            st = kl_metadata_get(view, arena, KL_ITEM_TRUST, principal->federated[i]->issuer, &e);
        }
        if (st != KL_OK) {
            return st;
        }
    }
    *out = e.value == NULL ? 0 : ((const Kluis__Item__TrustedIssuer *)e.value)->generation;
    return KL_OK;
}
