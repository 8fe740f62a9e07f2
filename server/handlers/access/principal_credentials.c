/*
 * Adds the credentials of service principals: client secrets, which the cluster
 * generates, and certificates, which the caller supplies.
 */
#include "server/handlers/access/principals.h"

#include "common/leaf.h"
#include "server/auth/credentials.h"
#include "server/crypto/x509/certificate.h"
#include "server/identity/cluster_key.h"

#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/pem.h>
#include <stdio.h>

const char *kl_credential_kind_name(const Kluis__Item__Credential *credential)
{
    static const char *const kinds[] = {"", "secret", "certificate", "password"};

    return kinds[credential->kind <= 3 ? credential->kind : 0];
}

enum kl_status kl_credential_message(struct kl_arena *arena, const Kluis__Item__Credential *from,
                                     Kluis__V1__Credential **out)
{
    uint8_t digest[EVP_MAX_MD_SIZE];
    Kluis__V1__Credential *to = kl_arena_message(arena, &kluis__v1__credential__descriptor);

    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    if (from->kind == KL_CREDENTIAL_CERTIFICATE) {
        const struct kl_bytes der = kl_pb_view(from->verifier);

        if (EVP_Digest(der.ptr, der.len, digest, NULL, EVP_sha256(), NULL) != 1) {
            return KL_CRYPTO;
        }
        to->thumbprint = kl_arena_bytes(arena, kl_bytes_of(digest, 32));
    }
    to->id = kl_arena_text(arena, from->id);
    to->name = kl_arena_text(arena, from->name);
    to->hint = kl_arena_text(arena, from->hint);
    to->kind = kl_arena_text(arena, kl_credential_kind_name(from));
    to->created_ms = from->created_ms;
    to->expires_ms = from->expires_ms;
    *out = to;
    return KL_OK;
}

/*
 * ---- client secrets ----
 *
 * A client secret is derived from a random seed that is deleted after a few minutes. The seed is
 * stored by its own log entry, before the credential: two attempts of one request may be planned
 * concurrently, and both must return the secret that is stored.
 */

/* Writes the name under which this request's seed is stored. The name depends on the caller,
 * because other principals can read request ids in the audit log. */
static enum kl_status seed_name(const struct kl_call *call, char name[KL_OBJECT_NAME_MAX + 1])
{
    const char *caller = call->who != NULL ? call->who->id : call->principal->name;
    char text[KL_ID_HEX_LEN + sizeof call->principal->name + 2];
    char id[KL_UUID_LEN + 1] = "";
    enum kl_status st;

    kl_hex_encode(call->request_id, KL_ID_LEN, text);
    (void)snprintf(text + KL_ID_HEX_LEN, sizeof text - KL_ID_HEX_LEN, "/%s", caller);
    st = kl_uuid_derive("kluis seed", kl_bytes_str(text), id);
    (void)snprintf(name, KL_OBJECT_NAME_MAX + 1, KL_SEED_PREFIX "%s", id);
    return st;
}

/* Derives 32 bytes from the key, the request id and the principal id, so that a retry gets the same
 * bytes. */
static enum kl_status derive(const uint8_t key[32], const struct kl_call *call, const char *id,
                             uint8_t out[32])
{
    static const char label[] = "kluis client secret";
    uint8_t in[sizeof label + KL_ID_LEN + KL_UUID_LEN];
    unsigned n = 0;

    memcpy(in, label, sizeof label);
    memcpy(in + sizeof label, call->request_id, KL_ID_LEN);
    memcpy(in + sizeof label + KL_ID_LEN, id, KL_UUID_LEN);
    return HMAC(EVP_sha256(), key, 32, in, sizeof in, out, &n) != NULL && n == 32 ? KL_OK
                                                                                  : KL_CRYPTO;
}

static enum kl_status check_end(struct kl_call *call, const char *field, uint64_t *expires_ms)
{
    if (*expires_ms == 0) {
        *expires_ms = call->calendar_ms + KL_CREDENTIAL_LIFE_MS;
    }
    return *expires_ms > call->login_ms
               ? KL_OK
               : kl_call_field(call, KL_INVALID_ARGUMENT, field,
                               "the expiry time (Unix milliseconds) must be in the future");
}

/* Refuses a repeated request unless the derived secret is the one that its first attempt stored. */
static enum kl_status check_repetition(struct kl_call *call, const char *principal_id, bool seeded,
                                       struct kl_made_secret *made)
{
    /* True if the request was completed before and its result is still stored. */
    const bool done = kl_call_is_retry(call);
    const Kluis__Item__Principal *p;
    bool exists = false;
    bool same = false;
    struct kl_metadata_entry e;
    enum kl_status st = kl_read_metadata(call, KL_ITEM_PRINCIPAL, principal_id, &e);

    p = e.value;
    for (size_t i = 0; st == KL_OK && p != NULL && i < p->n_credentials; i++) {
        if (strcmp(p->credentials[i]->id, made->id) == 0) {
            exists = true;
            same = kl_secret_digest_eq(kl_pb_view(p->credentials[i]->verifier), made->digest);
        }
    }
    made->needs_seed = !seeded && !done;
    if (st == KL_OK && (exists ? !(same && done) : done && !seeded)) {
        return kl_call_field(
            call, KL_ALREADY_EXISTS, "request_id",
            "this request was already applied, and its client secret cannot be shown "
            "again; add another secret with a new request id");
    }
    return st;
}

/* Fills in the text and the digest of the secret. */
static enum kl_status derive_secret(struct kl_call *call, struct kl_changes *changes,
                                    const char *principal_id, struct kl_made_secret *made)
{
    char name[KL_OBJECT_NAME_MAX + 1];
    uint8_t random[32];
    uint8_t seed[32];
    uint8_t key[32];
    bool seeded = false;
    enum kl_status st =
        kl_digest_key(&call->read->view, call->keyring, call->entropy, call->time_ms, changes, key);

    st = st == KL_OK ? seed_name(call, name) : st;
    if (st == KL_OK) {
        st = kl_symmetric_key(&call->read->view, call->keyring, name, seed);
        seeded = st == KL_OK;
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    st = st == KL_OK ? derive(seeded ? seed : key, call, principal_id, random) : st;
    if (st == KL_OK) {
        kl_client_secret(random, made->text);
        st = kl_secret_digest(key, kl_bytes_str(made->text), made->digest);
    }
    kl_wipe(random, sizeof random);
    kl_wipe(seed, sizeof seed);
    kl_wipe(key, sizeof key);
    return st == KL_OK ? check_repetition(call, principal_id, seeded, made) : st;
}

enum kl_status kl_make_secret(struct kl_call *call, struct kl_changes *changes,
                              const char *principal_id, const char *name, uint64_t expires_ms,
                              struct kl_made_secret *made)
{
    enum kl_status st = check_end(call, "expires_ms", &expires_ms);

    *made = (struct kl_made_secret){.needs_seed = false};
    st = st == KL_OK ? kl_uuid_derive("kluis credential", kl_bytes_of(call->request_id, KL_ID_LEN),
                                      made->id)
                     : st;
    st = st == KL_OK ? derive_secret(call, changes, principal_id, made) : st;
    (void)snprintf(made->hint, sizeof made->hint, "%.*s", KL_SECRET_HINT_LEN, made->text);
    kluis__item__credential__init(&made->credential);
    made->credential.id = made->id;
    made->credential.kind = KL_CREDENTIAL_SECRET;
    made->credential.name = kl_pb_text(name);
    made->credential.created_ms = call->calendar_ms;
    made->credential.expires_ms = expires_ms;
    made->credential.hint = made->hint;
    made->credential.verifier = (ProtobufCBinaryData){sizeof made->digest, made->digest};
    return st;
}

enum kl_status kl_plan_with_secret(struct kl_call *call, struct kl_changes *changes,
                                   const struct kl_made_secret *made, struct kl_plan *plan)
{
    struct kl_changes *seed = NULL;
    char name[KL_OBJECT_NAME_MAX + 1];
    enum kl_status st;

    if (!made->needs_seed) {
        return kl_plan_metadata_changes(call, changes, plan);
    }
    st = seed_name(call, name);
    st = st == KL_OK ? kl_call_changes(call, &seed) : st;
    st = st == KL_OK ? kl_symmetric_key_add(seed, call->keyring, call->entropy, name, call->time_ms)
                     : st;
    /* The call is also planned again if another attempt of the request stored a seed first, or if
     * the root key has changed. */
    return st == KL_OK ? kl_propose_changes(call, seed, true, kl_item_step_done, plan) : st;
}

/* ---- adding ---- */

/* Reads the leaf certificate of a PEM or DER file, returns it as DER, and limits *expires_ms to
 * its expiry. Free *der with OPENSSL_free(). */
static enum kl_status read_certificate(struct kl_call *call, ProtobufCBinaryData file,
                                       uint64_t *expires_ms, unsigned char **der, size_t *n)
{
    struct kl_buf leaf = KL_BUF(KL_KEY_FILE_MAX);
    char why[KL_LEAF_WHY_LEN] =
        "the file must contain an X.509 certificate in PEM or DER format and "
        "have at most 65536 bytes";
    const bool found =
        file.len <= KL_KEY_FILE_MAX && kl_leaf_read(kl_pb_view(file), &leaf, why) == KL_OK;
    const unsigned char *at = leaf.ptr;
    X509 *x = found ? d2i_X509(NULL, &at, (long)leaf.len) : NULL;
    struct tm end;
    int len = -1;

    if (x != NULL && ASN1_TIME_to_tm(X509_get0_notAfter(x), &end) == 1) {
        const uint64_t ends_ms = (uint64_t)timegm(&end) * 1000;

        *expires_ms = *expires_ms == 0 || *expires_ms > ends_ms ? ends_ms : *expires_ms;
        len = i2d_X509(x, der);
    }
    X509_free(x);
    kl_buf_wipe(&leaf);
    if (len <= 0) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "certificate",
                             kl_arena_text(call->arena, why));
    }
    *n = (size_t)len;
    return check_end(call, "certificate", expires_ms);
}

/* Adds the principal, with the new credential appended, to the changes, and fills in the
 * response. */
static enum kl_status store_credential(struct kl_call *call, struct kl_changes *changes,
                                       const struct kl_metadata_entry *e,
                                       Kluis__Item__Credential *credential)
{
    const Kluis__Item__Principal *old = e->value;
    Kluis__V1__PrincipalAddCredentialResponse *r = kl_response(call);
    Kluis__Item__Credential *all[KL_CREDENTIALS_MAX + 1];
    Kluis__Item__Principal now = *old;
    enum kl_status st = r == NULL ? KL_NO_MEMORY : KL_OK;

    now.n_credentials = 0;
    for (size_t i = 0; i < old->n_credentials && i < KL_CREDENTIALS_MAX; i++) {
        /* A credential with the same id is from an earlier attempt of this request, and is
         * replaced. */
        if (strcmp(old->credentials[i]->id, credential->id) != 0) {
            all[now.n_credentials++] = old->credentials[i];
        }
    }
    if (now.n_credentials == KL_CREDENTIALS_MAX) {
        return kl_call_field(
            call, KL_INVALID_ARGUMENT, "id",
            "the principal has reached the limit of 20 credentials; remove one first");
    }
    all[now.n_credentials++] = credential;
    now.credentials = all;
    kl_changes_put(changes, KL_ITEM_PRINCIPAL, old->id, e->record, &now.base);
    st = st == KL_OK ? kl_credential_message(call->arena, credential, &r->credential) : st;
    return st == KL_OK ? kl_respond_principal(call, &now, e->record->created_ms) : st;
}

static enum kl_status add_certificate(struct kl_call *call, struct kl_changes *changes,
                                      const struct kl_metadata_entry *e)
{
    const Kluis__V1__PrincipalAddCredentialRequest *req = (const void *)call->request;
    Kluis__Item__Credential credential = KLUIS__ITEM__CREDENTIAL__INIT;
    uint64_t expires_ms = req->expires_ms;
    unsigned char *der = NULL;
    char id[KL_UUID_LEN + 1];
    size_t n = 0;
    enum kl_status st = read_certificate(call, req->certificate, &expires_ms, &der, &n);

    st = st == KL_OK
             ? kl_uuid_derive("kluis credential", kl_bytes_of(call->request_id, KL_ID_LEN), id)
             : st;
    credential.id = id;
    credential.kind = KL_CREDENTIAL_CERTIFICATE;
    credential.name = req->name;
    credential.created_ms = call->calendar_ms;
    credential.expires_ms = expires_ms;
    credential.verifier = (ProtobufCBinaryData){n, der};
    st = st == KL_OK ? store_credential(call, changes, e, &credential) : st;
    OPENSSL_free(der);
    return st;
}

static enum kl_status add_secret(struct kl_call *call, struct kl_changes *changes,
                                 const struct kl_metadata_entry *e, struct kl_made_secret *made)
{
    const Kluis__V1__PrincipalAddCredentialRequest *req = (const void *)call->request;
    const Kluis__Item__Principal *p = e->value;
    Kluis__V1__PrincipalAddCredentialResponse *r = kl_response(call);
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY
                  : kl_make_secret(call, changes, p->id, req->name, req->expires_ms, made);

    if (st != KL_OK) {
        return st;
    }
    r->secret = kl_arena_text(call->arena, made->text);
    return store_credential(call, changes, e, &made->credential);
}

enum kl_status kl_plan_principal_add_credential(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__PrincipalAddCredentialRequest *req = (const void *)call->request;
    struct kl_made_secret made = {.needs_seed = false};
    struct kl_changes *changes = NULL;
    struct kl_metadata_entry e;
    enum kl_status st = kl_principal_of(call, "id", req->id, &e);

    if (st == KL_OK && kl_text_check(req->name, KL_PRINCIPAL_NAME_MAX) != KL_OK) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "name",
                           "the credential's name must be text of at most 120 bytes");
    }
    if (st == KL_OK && ((Kluis__Item__Principal *)e.value)->kind != KL_PRINCIPAL_SERVICE) {
        st = kl_call_field(call, KL_INVALID_ARGUMENT, "id",
                           "only a service principal can have client secrets or certificates; a "
                           "user has a password");
    }
    st = st == KL_OK ? kl_call_changes(call, &changes) : st;
    if (st == KL_OK) {
        st = req->certificate.len != 0 ? add_certificate(call, changes, &e)
                                       : add_secret(call, changes, &e, &made);
    }
    st = st == KL_OK ? kl_plan_with_secret(call, changes, &made, plan) : st;
    kl_wipe(&made, sizeof made);
    return st;
}
