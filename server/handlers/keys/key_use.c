/*
 * Handles the cryptographic operations of keys: encrypt, decrypt, wrap, unwrap, sign and verify. An
 * operation only reads the key version, so any node that holds the vault can serve it, and
 * operations run in parallel on the worker threads.
 */
#include "server/handlers/keys/keys.h"

#include "server/crypto/pkey/cache.h"
#include "server/crypto/private.h"
#include "server/handlers/certificates/certificates.h"

#include <stdio.h>

/* Gives access to the vault, name and version, with which every key operation request begins. */
static const Kluis__V1__SecretGetRequest *asked(const struct kl_call *call)
{
    return (const void *)call->request;
}

struct use {
    enum kl_key_operation operation;
    Kluis__Store__VaultRecord *vault;
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__VersionRecord *version;
    struct kl_pkey *key;
    struct kl_hsm_key held; /* The opened HSM key behind `key`, if the version is an HSM key. */
    const struct kl_algorithm *algorithm;
};

/* Records a successful use of an HSM key and releases *u. Returns st, or the error from recording
 * the use. */
static enum kl_status use_end(struct kl_call *call, struct use *u, enum kl_status st,
                              struct kl_plan *plan)
{
    if (st == KL_OK && u->held.key != NULL) {
        st = kl_call_note_use(call, u->vault, u->version, plan);
    }
    kl_pkey_free(u->key);
    kl_hsm_key_end(&u->held);
    return st;
}

/*
 * Checks that the key version permits the operation now. As in Azure, decrypt, unwrap and verify
 * also work outside the validity dates, so that a key can be tested early and data can be recovered
 * after it expires.
 */
static enum kl_status check_use(struct kl_call *call, const struct use *u)
{
    const Kluis__Store__Attributes *a = u->version->meta->attributes;
    const bool lasting = (u->operation & (KL_KEY_DECRYPT | KL_KEY_UNWRAP | KL_KEY_VERIFY)) != 0;
    const uint64_t now_s = call->calendar_ms / 1000;

    if (!a->enabled) {
        return kl_object_disabled(call, u->object);
    }
    if ((kl_key_operations_of(u->version->meta->key->type) & u->operation) == 0) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "name", "a key of this type cannot %s",
                                kl_key_operation_name(u->operation, 0));
    }
    if (u->version->meta->key->operations == KL_KEY_IMPORT) {
        return kl_call_field(call, KL_NOT_ALLOWED, "name",
                             "a key exchange key is for imports only");
    }
    /* No other key of a certificate has this operation alone, and no call can change it. */
    if (u->object->managed && u->version->meta->key->operations == KL_KEY_VERIFY &&
        u->operation != KL_KEY_VERIFY) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "authority",
                                "the key of a CA does not permit %s; it signs only the "
                                "certificates of its issuers and its revocation lists",
                                kl_key_operation_name(u->operation, 0));
    }
    if ((u->version->meta->key->operations & u->operation) == 0) {
        return kl_object_refuse(call, KL_NOT_ALLOWED, "operations",
                                "this key version does not permit %s; add the operation with kluis "
                                "key set-attributes --ops",
                                kl_key_operation_name(u->operation, 0));
    }
    if (!lasting && now_s == 0 && (a->not_before_s != 0 || a->expires_s != 0)) {
        return KL_UNAVAILABLE; /* The node has just started and does not know the cluster time. */
    }
    if (!lasting && a->not_before_s > now_s) {
        return kl_call_reason(call, KL_REASON_KEY_NOT_YET_VALID,
                              kl_call_field(call, KL_NOT_ALLOWED, "version",
                                            "this key version is not yet valid (not_before_s)"));
    }
    if (!lasting && a->expires_s != 0 && a->expires_s <= now_s) {
        return kl_call_reason(call, KL_REASON_KEY_EXPIRED,
                              kl_call_field(call, KL_NOT_ALLOWED, "version",
                                            "this key version has expired (expires_s)"));
    }
    return KL_OK;
}

static struct kl_pkey_place place_of(const struct kl_call *call, const struct use *u)
{
    struct kl_pkey_place p = {.group = kl_group_id(call->group),
                              .kind = kl_object_kind(call, u->object)};

    (void)snprintf(p.vault, sizeof p.vault, "%s", asked(call)->vault);
    (void)snprintf(p.name, sizeof p.name, "%s", asked(call)->name);
    memcpy(p.object_id, u->object->object_id.data, KL_ID_LEN);
    memcpy(p.version_id, u->version->meta->version_id.data, KL_ID_LEN);
    return p;
}

/* Decrypts the version's payload and loads the private key from it into u->key. */
static enum kl_status open_key(struct kl_call *call, struct use *u)
{
    const uint32_t type = u->version->meta->key->type;
    uint8_t *plain = NULL;
    size_t n = 0;
    enum kl_status st = kl_object_open_private(call, u->vault, u->object, u->version, &plain, &n);

    if (st == KL_OK) {
        st = u->object->managed ? kl_certificate_key(kl_bytes_of(plain, n), type, &u->key)
                                : kl_pkey_unpack(kl_bytes_of(plain, n), type, &u->key);
        kl_private_free(plain, n);
    }
    return st;
}

static bool needs_private_part(const struct use *u)
{
    const bool public = u->operation == KL_KEY_VERIFY || u->operation == KL_KEY_ENCRYPT ||
                        u->operation == KL_KEY_WRAP;

    return !public || u->version->meta->key->type == KL_KEY_OCT;
}

/* Reads the key version, checks that it permits the operation and algorithm, and opens the key. */
static enum kl_status use_begin(struct kl_call *call, enum kl_key_operation operation,
                                const char *algorithm, struct use *u)
{
    struct kl_pkey_cache *cache = call->node->pkeys;
    const uint64_t now_ms = call->clock->mono_us(call->clock->ctx) / 1000;
    struct kl_flaw flaw = {.field = ""};
    struct kl_pkey_place place;
    struct kl_object_records found;
    enum kl_status st = kl_requested_version(call, asked(call)->version, &found);

    *u = (struct use){.operation = operation};
    if (st != KL_OK) {
        return st;
    }
    u->vault = found.vault;
    u->object = found.object;
    u->version = found.version;
    st = u->version->meta->key == NULL ? KL_CORRUPT : check_use(call, u);
    if (st != KL_OK) {
        return st;
    }
    u->algorithm =
        kl_algorithm_find(algorithm, operation, u->version->meta->key, call->node->rsa1_5, &flaw);
    if (u->algorithm == NULL) {
        return kl_call_flaw(call, KL_INVALID_ARGUMENT, &flaw);
    }
    if (u->version->meta->key->hsm && call->slot == KL_SLOT_NONE && needs_private_part(u)) {
        call->slot = KL_SLOT_HSM;
        return KL_CHANGED;
    }
    if (call->slot == KL_SLOT_NONE && kl_method_is_expensive(call->route->method, call->request)) {
        call->slot = KL_SLOT_COMPUTE;
        return KL_CHANGED;
    }
    if (u->version->meta->key->hsm) {
        st = kl_call_open_hsm_key(call, u->vault, u->object, u->version, &u->held);
        u->key = st == KL_OK ? kl_pkey_ref(u->held.key) : NULL;
        return st;
    }
    u->key =
        cache == NULL ? NULL : kl_pkey_cache_get(cache, u->version->meta->version_id.data, now_ms);
    if (u->key != NULL) {
        return KL_OK;
    }
    st = open_key(call, u);
    if (st == KL_OK && cache != NULL) {
        place = place_of(call, u);
        kl_pkey_cache_put(cache, &place, u->key, now_ms);
    }
    return st;
}

static enum kl_status crypt(struct kl_call *call, enum kl_key_operation operation,
                            struct kl_plan *plan)
{
    const Kluis__V1__KeyCryptRequest *req = (const void *)call->request;
    Kluis__V1__KeyCryptResponse *r = kl_response(call);
    const struct kl_cipher_text in = {kl_pb_view(req->value), kl_pb_view(req->iv),
                                      kl_pb_view(req->aad), kl_pb_view(req->tag)};
    struct kl_cipher_out out = {.value = KL_BUF(2 * KL_KEY_DATA_MAX)};
    struct kl_flaw flaw = {.field = ""};
    struct use u = {.operation = operation};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : use_begin(call, operation, req->algorithm, &u);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        st = kl_call_hsm(call, kl_pkey_crypt(u.key, u.algorithm, operation, &in, &out, &flaw),
                         &u.held, &flaw);
    }
    if (st == KL_OK) {
        r->value = kl_arena_take(call->arena, &out.value);
        r->iv = kl_arena_bytes(call->arena, kl_bytes_of(out.iv, out.iv_len));
        r->tag = kl_arena_bytes(call->arena, kl_bytes_of(out.tag, out.tag_len));
        st = kl_id_text(call->arena, u.version->meta->version_id, &r->version);
    }
    kl_buf_wipe(&out.value);
    return use_end(call, &u, st, plan);
}

enum kl_status kl_plan_key_encrypt(struct kl_call *call, struct kl_plan *plan)
{
    return crypt(call, KL_KEY_ENCRYPT, plan);
}

enum kl_status kl_plan_key_decrypt(struct kl_call *call, struct kl_plan *plan)
{
    return crypt(call, KL_KEY_DECRYPT, plan);
}

enum kl_status kl_plan_key_wrap(struct kl_call *call, struct kl_plan *plan)
{
    return crypt(call, KL_KEY_WRAP, plan);
}

enum kl_status kl_plan_key_unwrap(struct kl_call *call, struct kl_plan *plan)
{
    return crypt(call, KL_KEY_UNWRAP, plan);
}

enum kl_status kl_plan_key_sign(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeySignRequest *req = (const void *)call->request;
    Kluis__V1__KeySignResponse *r = kl_response(call);
    struct kl_buf signature = KL_BUF(1024);
    struct kl_flaw flaw = {.field = ""};
    struct use u = {.operation = KL_KEY_SIGN};
    enum kl_status st = r == NULL ? KL_NO_MEMORY : use_begin(call, KL_KEY_SIGN, req->algorithm, &u);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        st = kl_call_hsm(
            call, kl_pkey_sign(u.key, u.algorithm, kl_pb_view(req->digest), &signature, &flaw),
            &u.held, &flaw);
        r->signature = kl_arena_take(call->arena, &signature);
    }
    st = st == KL_OK ? kl_id_text(call->arena, u.version->meta->version_id, &r->version) : st;
    return use_end(call, &u, st, plan);
}

enum kl_status kl_plan_key_verify(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__KeyVerifyRequest *req = (const void *)call->request;
    Kluis__V1__KeyVerifyResponse *r = kl_response(call);
    struct kl_flaw flaw = {.field = ""};
    struct use u = {.operation = KL_KEY_VERIFY};
    bool valid = false;
    enum kl_status st =
        r == NULL ? KL_NO_MEMORY : use_begin(call, KL_KEY_VERIFY, req->algorithm, &u);

    plan->step = KL_STEP_REPLY;
    if (st == KL_OK) {
        st = kl_call_flaw(call,
                          kl_pkey_verify(u.key, u.algorithm, kl_pb_view(req->digest),
                                         kl_pb_view(req->signature), &valid, &flaw),
                          &flaw);
    }
    if (st == KL_OK) {
        r->valid = valid;
        st = kl_id_text(call->arena, u.version->meta->version_id, &r->version);
    }
    return use_end(call, &u, st, plan);
}
