/*
 * Serves cryptographic operations: encrypt, decrypt, wrap, unwrap, sign, verify and random bytes.
 */
#include "server/gateway/keyvault/keys.h"

#include "common/reason.h"
#include "server/crypto/private.h"

#include <assert.h>
#include <string.h>
#include <strings.h>

/* Returns the key version in the path, or "" if the route has none. Also sets x->args[1], which
 * error messages use. */
static char *version_of(struct kl_exchange *x)
{
    if (strstr(x->route->path, "{version}") == NULL) {
        x->args[1] = "";
    }
    return kl_data_arg(x, 1);
}

/* ---- errors ---- */

static void not_permitted(struct kl_exchange *x, const char *doing, const char *why)
{
    kl_gate_refuse(x, 403, "Forbidden", "KeyOperationForbidden",
                   "Operation %s is not permitted on this key. %s", doing, why);
}

static void use_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                       const Kluis__V1__Reply *reply)
{
    const char *field = kl_gate_field(reply);

    if (status != KL_NOT_ALLOWED) {
        kl_key_failed(x, doing, status, reply);
    } else if (strcmp(field, "operations") == 0) {
        not_permitted(x, doing, "The key's key_ops do not include this operation.");
    } else if (strcmp(field, "authority") == 0) {
        not_permitted(x, doing, "The key of a CA signs only certificates and revocation lists.");
    } else if (strcmp(field, "version") != 0) {
        not_permitted(x, doing, "This key type does not support the operation.");
    } else if (kl_reason_of_reply(status, reply->reason) == KL_REASON_KEY_EXPIRED) {
        kl_gate_refuse(x, 403, "Forbidden", "KeyExpired",
                       "Operation %s is not allowed on an expired key.", doing);
    } else {
        kl_gate_refuse(x, 403, "Forbidden", "KeyNotYetValid",
                       "Operation %s is not allowed on a key that is not yet valid.", doing);
    }
}

/* ---- encrypt, decrypt, wrap, unwrap ---- */

static const struct {
    const struct kl_method *method;
    const char *doing;
    bool seals;
} crypts[] = {
    [KL_CRYPT_ENCRYPT] = {KL_RPC(Keys, Encrypt), "encrypt", true},
    [KL_CRYPT_DECRYPT] = {KL_RPC(Keys, Decrypt), "decrypt", false},
    [KL_CRYPT_WRAP] = {KL_RPC(Keys, WrapKey), "wrapKey", true},
    [KL_CRYPT_UNWRAP] = {KL_RPC(Keys, UnwrapKey), "unwrapKey", false},
};

/* Request parameters that are echoed in the response, so that it has everything needed to
 * decrypt. */
struct sealing {
    ProtobufCBinaryData iv, aad;
    const char *algorithm;
};

/* Returns true when the name is that of an AES algorithm whose mode begins with `mode`. */
static bool is_aes(const char *algorithm, const char *mode)
{
    enum { MODE_AT = sizeof "A256" - 1 };

    return strlen(algorithm) > MODE_AT && strncasecmp(algorithm, "A", 1) == 0 &&
           strncasecmp(algorithm + MODE_AT, mode, strlen(mode)) == 0;
}

static json_t *result_json(struct kl_exchange *x, const char *version, ProtobufCBinaryData value)
{
    const char *id = kl_data_id(x, "keys", x->args[0], version);
    json_t *out;
    bool complete;

    assert(x->result == NULL); /* Such a result would outlive the arena. */
    kl_json_use_arena(&x->arena);
    out = json_object();
    complete = kl_data_set(out, "kid", kl_data_string(kl_bytes_str(id))) &&
               kl_data_set(out, "value", kl_data_bytes_json(value));
    kl_json_use_arena(NULL);
    if (!complete) {
        json_decref(out);
        return NULL;
    }
    return out;
}

static void answer_crypt(struct kl_exchange *x, enum kl_status status,
                         const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__KeyCryptResponse *r = (const void *)response;
    const struct sealing *s = x->state;
    json_t *out;

    if (status != KL_OK) {
        use_failed(x, crypts[x->route->what].doing, status, reply);
        return;
    }
    out = result_json(x, r->version, r->value);
    if (is_aes(s->algorithm, "")) {
        (void)json_object_set_new(out, "alg", json_string(s->algorithm));
    }
    if (crypts[x->route->what].seals) {
        kl_key_add_bytes(out, "iv", r->iv.len != 0 ? r->iv : s->iv);
        kl_key_add_bytes(out, "tag", r->tag);
        kl_key_add_bytes(out, "aad", s->aad);
    }
    kl_gate_answer(x, 200, "", out);
}

static void require_bytes(struct kl_exchange *x, const char *name, ProtobufCBinaryData *out)
{
    kl_data_bytes(x, x->json, name, out);
    if (out->data == NULL) {
        kl_data_wrong(x, name, "present and be a base64url string");
    }
}

static void require_algorithm(struct kl_exchange *x, char **out)
{
    kl_data_text(x, x->json, "alg", out);
    if ((*out)[0] == '\0') {
        kl_data_wrong(x, "alg", "present and be the name of an algorithm");
    }
}

void kl_key_serve_crypt(struct kl_exchange *x)
{
    Kluis__V1__KeyCryptRequest r = KLUIS__V1__KEY_CRYPT_REQUEST__INIT;
    struct sealing *s = kl_arena_alloc(&x->arena, sizeof *s);

    if (s == NULL) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return;
    }
    x->state = s;
    require_algorithm(x, &r.algorithm);
    require_bytes(x, "value", &r.value);
    kl_data_bytes(x, x->json, "iv", &r.iv);
    kl_data_bytes(x, x->json, "aad", &r.aad);
    kl_data_bytes(x, x->json, "tag", &r.tag);
    if (kl_data_is_wrong(x)) {
        return;
    }
    if (is_aes(r.algorithm, "CBC")) {
        /* Azure accepts aad with CBC, although CBC authenticates nothing. Drop it, also from the
         * response. */
        r.aad.len = 0;
    }
    s->algorithm = r.algorithm;
    s->iv = r.iv;
    s->aad = r.aad;
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = version_of(x);
    kl_gate_ask(x, crypts[x->route->what].method, &r.base, answer_crypt);
}

/* ---- sign, verify ---- */

static void answer_sign(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                        const ProtobufCMessage *response)
{
    const Kluis__V1__KeySignResponse *r = (const void *)response;

    if (status != KL_OK) {
        use_failed(x, "sign", status, reply);
        return;
    }
    kl_gate_answer(x, 200, "", result_json(x, r->version, r->signature));
}

void kl_key_serve_sign(struct kl_exchange *x)
{
    Kluis__V1__KeySignRequest r = KLUIS__V1__KEY_SIGN_REQUEST__INIT;

    require_algorithm(x, &r.algorithm);
    require_bytes(x, "value", &r.digest);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = version_of(x);
    kl_gate_ask(x, KL_RPC(Keys, Sign), &r.base, answer_sign);
}

static void answer_verify(struct kl_exchange *x, enum kl_status status,
                          const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__KeyVerifyResponse *r = (const void *)response;

    if (status != KL_OK) {
        use_failed(x, "verify", status, reply);
        return;
    }
    kl_gate_answer(x, 200, "", json_pack("{s:b}", "value", r->valid));
}

void kl_key_serve_verify(struct kl_exchange *x)
{
    Kluis__V1__KeyVerifyRequest r = KLUIS__V1__KEY_VERIFY_REQUEST__INIT;

    require_algorithm(x, &r.algorithm);
    require_bytes(x, "digest", &r.digest);
    require_bytes(x, "value", &r.signature);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.vault = x->vault;
    r.name = kl_data_arg(x, 0);
    r.version = version_of(x);
    kl_gate_ask(x, KL_RPC(Keys, Verify), &r.base, answer_verify);
}

/* ---- key release and random bytes ---- */

void kl_key_serve_release(struct kl_exchange *x)
{
    not_permitted(x, "release", "Private keys cannot be exported from kluis.");
}

static void answer_random(struct kl_exchange *x, enum kl_status status,
                          const Kluis__V1__Reply *reply, const ProtobufCMessage *response)
{
    const Kluis__V1__VaultRandomResponse *r = (const void *)response;

    if (status != KL_OK) {
        kl_key_failed(x, "getrandombytes", status, reply);
        return;
    }
    kl_gate_answer(x, 200, "", json_pack("{s:o}", "value", kl_data_bytes_json(r->value)));
}

void kl_key_serve_random(struct kl_exchange *x)
{
    Kluis__V1__VaultRandomRequest r = KLUIS__V1__VAULT_RANDOM_REQUEST__INIT;
    uint64_t count = 0;

    kl_data_number(x, x->json, "count", UINT32_MAX, &count);
    if (kl_data_is_wrong(x)) {
        return;
    }
    r.name = x->vault;
    r.count = (uint32_t)count;
    kl_gate_ask(x, KL_RPC(Vaults, Random), &r.base, answer_random);
}
