/* Creates, imports and uses HSM keys by sending tasks to the helper processes. */
#include "server/hsm/keys.h"

#include "common/alloc.h"
#include "server/hsm/ask.h"

#include <stdio.h>

enum { WRAPPED_MAX = 16384, EXCHANGE_BITS = 2048 };

bool kl_hsm_holds_keys(struct kl_hsm *hsm)
{
    return hsm != NULL && kl_hsm_wrap_label(hsm)[0] != '\0';
}

static enum kl_status ask(struct kl_hsm_key *k, Kluis__Hsm__Request *request, bool slow,
                          Kluis__Hsm__Answer **out)
{
    if (k->hsm == NULL) {
        (void)snprintf(k->why, sizeof k->why,
                       "no token is configured for HSM keys on this node; set pkcs11_module");
        return KL_NOT_FOUND;
    }
    if (!kl_hsm_holds_keys(k->hsm)) {
        (void)snprintf(
            k->why, sizeof k->why,
            "the HSM holds only the seal key and cannot hold user keys (pkcs11_wrap_key is off)");
        return KL_NOT_FOUND;
    }
    request->label = kl_hsm_wrap_label(k->hsm);
    return kl_hsm_ask(k->hsm, request, slow, out, k->why, sizeof k->why);
}

static enum kl_status run(void *ctx, const struct kl_primitive *what, struct kl_buf *out)
{
    struct kl_hsm_key *k = ctx;
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;
    Kluis__Hsm__Answer *answer = NULL;
    enum kl_status st;

    request.task = KLUIS__HSM__TASK__TASK_USE;
    request.type = kl_pkey_public(k->key)->type;
    request.wrapped = kl_pb_data(kl_buf_bytes(&k->wrapped));
    request.operation = what->operation;
    request.scheme = what->scheme;
    request.digest_len = what->digest_len;
    request.value = kl_pb_data(what->value);
    request.iv = kl_pb_data(what->iv);
    request.aad = kl_pb_data(what->aad);
    st = ask(k, &request, false, &answer);
    if (st == KL_OK && what->iv_used != NULL) {
        st = answer->iv.len == what->iv.len ? KL_OK : KL_CRYPTO;
        if (st == KL_OK) {
            memcpy(what->iv_used, answer->iv.data, answer->iv.len);
        }
    }
    if (st == KL_OK) {
        st = kl_buf_put(out, answer->value.data, answer->value.len);
    }
    kl_hsm_message_free(answer);
    return st == KL_TOO_LARGE ? KL_CRYPTO : st;
}

static void begin(struct kl_hsm *hsm, struct kl_hsm_key *k)
{
    *k = (struct kl_hsm_key){
        .wrapped = KL_BUF(WRAPPED_MAX), .hsm = hsm, .holder = {.run = run, .ctx = k}};
}

void kl_hsm_key_end(struct kl_hsm_key *key)
{
    kl_pkey_free(key->key);
    key->key = NULL;
    kl_buf_wipe(&key->wrapped);
}

enum kl_status kl_hsm_key_open(struct kl_hsm *hsm, const Kluis__Store__KeyPart *part,
                               struct kl_bytes wrapped, struct kl_hsm_key *out,
                               struct kl_flaw *flaw)
{
    enum kl_status st;

    begin(hsm, out);
    st = kl_buf_put(&out->wrapped, wrapped.ptr, wrapped.len);
    /* The wrapped key can serve as a secret: it is stored encrypted and never returned to
     * clients. */
    out->holder.secret = kl_buf_bytes(&out->wrapped);
    return st == KL_OK          ? kl_pkey_held(part, &out->holder, &out->key, flaw)
           : st == KL_TOO_LARGE ? KL_CORRUPT
                                : st;
}

/* Runs a task that returns a new wrapped key, then uses that key once, so that a key which the HSM
 * cannot unwrap again is never stored. */
static enum kl_status take_new(struct kl_hsm_key *k, Kluis__Hsm__Request *request, bool slow,
                               struct kl_flaw *flaw)
{
    Kluis__Store__KeyPart part = KLUIS__STORE__KEY_PART__INIT;
    Kluis__Hsm__Answer *answer = NULL;
    enum kl_status st = ask(k, request, slow, &answer);

    if (st == KL_INVALID_ARGUMENT) {
        return kl_flaw(flaw, st, "key_hsm", "%s", k->why);
    }
    if (st != KL_OK) {
        return st;
    }
    part.type = request->type;
    part.curve = answer->curve;
    part.bits = answer->bits;
    part.n = answer->n;
    part.e = answer->e;
    part.x = answer->x;
    part.y = answer->y;
    st =
        kl_hsm_key_open(k->hsm, &part, kl_bytes_of(answer->value.data, answer->value.len), k, flaw);
    kl_hsm_message_free(answer);
    return st == KL_OK ? kl_pkey_prove(k->key, flaw) : st;
}

enum kl_status kl_hsm_key_make(struct kl_hsm *hsm, const Kluis__Store__KeyPart *wanted,
                               struct kl_hsm_key *out, struct kl_flaw *flaw)
{
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;
    const bool slow = wanted->type == KL_KEY_RSA;
    enum kl_status st = KL_OK;

    begin(hsm, out);
    /* Probe with a short task first, so that a hung HSM is detected within the short timeout. */
    if (slow) {
        Kluis__Hsm__Answer *answer = NULL;

        request.task = KLUIS__HSM__TASK__TASK_LOOK;
        st = ask(out, &request, false, &answer);
        kl_hsm_message_free(answer);
    }
    request.task = KLUIS__HSM__TASK__TASK_MAKE;
    request.type = wanted->type;
    request.bits = wanted->bits;
    request.curve = wanted->curve;
    return st == KL_OK ? take_new(out, &request, slow, flaw) : st;
}

enum kl_status kl_hsm_key_transfer(const struct kl_hsm_key *exchange_key, uint32_t type,
                                   struct kl_bytes cipher_text, struct kl_hsm_key *out,
                                   struct kl_flaw *flaw)
{
    Kluis__Hsm__Request request = KLUIS__HSM__REQUEST__INIT;

    begin(exchange_key->hsm, out);
    request.task = KLUIS__HSM__TASK__TASK_TRANSFER;
    request.type = type;
    request.bits = kl_pkey_public(exchange_key->key)->bits;
    request.wrapped = kl_pb_data(kl_buf_bytes(&exchange_key->wrapped));
    request.value = kl_pb_data(cipher_text);
    return take_new(out, &request, false, flaw);
}

/* Imports through a temporary key exchange key, because certified HSMs accept no plaintext private
 * keys. */
enum kl_status kl_hsm_key_import(struct kl_hsm *hsm, const struct kl_pkey *key,
                                 struct kl_hsm_key *out, struct kl_flaw *flaw)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_buf cipher_text = KL_BUF(2 * KL_TRANSFER_MAX);
    struct kl_hsm_key exchange_key;
    enum kl_status st;

    wanted.type = KL_KEY_RSA;
    wanted.bits = EXCHANGE_BITS;
    st = kl_hsm_key_make(hsm, &wanted, &exchange_key, flaw);
    begin(hsm, out);
    memcpy(out->why, exchange_key.why, sizeof out->why);
    st = st == KL_OK ? kl_transfer_make(key, exchange_key.key, &cipher_text) : st;
    if (st == KL_OK) {
        st = kl_hsm_key_transfer(&exchange_key, kl_pkey_public(key)->type,
                                 kl_buf_bytes(&cipher_text), out, flaw);
    }
    if (st == KL_INVALID_ARGUMENT ||
        (st == KL_OK && !kl_key_part_eq(kl_pkey_public(key), kl_pkey_public(out->key)))) {
        st = kl_flaw(flaw, KL_INVALID_ARGUMENT, "key",
                     "the HSM rejected the key or changed it during the import");
    }
    kl_buf_wipe(&cipher_text);
    kl_hsm_key_end(&exchange_key);
    return st;
}

static uint32_t wrap_check_of(struct kl_bytes wrapped)
{
    Kluis__Hsm__Wrapped *w =
        kluis__hsm__wrapped__unpack(&kl_pb_allocator, wrapped.len, wrapped.ptr);
    uint32_t check = 0;

    for (size_t i = 0; w != NULL && i < w->check.len && i < 3; i++) {
        check = check << 8 | w->check.data[i];
    }
    kl_pb_wipe_free((ProtobufCMessage *)w, &kl_pb_allocator);
    return check;
}

enum kl_status kl_hsm_test(struct kl_hsm *hsm, uint32_t *wrap_check, char *err, size_t err_len)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_hsm_key key;
    struct kl_flaw flaw;
    enum kl_status st;

    wanted.type = KL_KEY_EC;
    wanted.curve = KL_CURVE_P256;
    st = kl_hsm_key_make(hsm, &wanted, &key, &flaw);
    *wrap_check = st == KL_OK ? wrap_check_of(kl_buf_bytes(&key.wrapped)) : 0;
    (void)snprintf(err, err_len, "%s",
                   key.why[0] != '\0' ? key.why : "the HSM made no valid signature with a new key");
    kl_hsm_key_end(&key);
    return st;
}
