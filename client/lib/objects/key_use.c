/* Implements encryption, key wrapping, signing and random bytes. The nodes do the cryptography. */
#include "client/lib/results.h"

/* ---------------------------------------------------------------- results */

/* Copies bytes to *at and advances it. Returns the copy, or NULL if there are no bytes. */
static const uint8_t *append(uint8_t **at, ProtobufCBinaryData bytes)
{
    uint8_t *copy = *at;

    if (bytes.len == 0) {
        return NULL;
    }
    memcpy(copy, bytes.data, bytes.len);
    *at += bytes.len;
    return copy;
}

/* Copies a response into one allocation, which kluis_crypted_free() wipes. */
static enum kl_status crypted_out(ProtobufCMessage *one, bool whole, void *out)
{
    const Kluis__V1__KeyCryptResponse *from = (const Kluis__V1__KeyCryptResponse *)one;
    const ProtobufCBinaryData version = kl_pb_bytes(from->version, strlen(from->version) + 1);
    ProtobufCMessage *none = NULL;
    struct kluis_crypted *to = kl_result_new(
        sizeof *to + from->value.len + from->iv.len + from->tag.len + version.len, &none);
    uint8_t *at;

    (void)whole;
    if (to == NULL) {
        return KL_NO_MEMORY;
    }
    at = (uint8_t *)(to + 1);
    *to = (struct kluis_crypted){.value = at, /* It is not NULL even if the value is empty. */
                                 .value_len = from->value.len,
                                 .iv_len = from->iv.len,
                                 .tag_len = from->tag.len};
    (void)append(&at, from->value);
    to->iv = append(&at, from->iv);
    to->tag = append(&at, from->tag);
    to->version = (const char *)append(&at, version);
    *(struct kluis_crypted **)out = to;
    return KL_OK;
}

static enum kl_status signature_out(ProtobufCMessage *one, bool whole, void *out)
{
    const Kluis__V1__KeySignResponse *from = (const Kluis__V1__KeySignResponse *)one;
    Kluis__V1__KeyCryptResponse same = KLUIS__V1__KEY_CRYPT_RESPONSE__INIT;

    same.version = from->version;
    same.value = from->signature;
    return crypted_out(&same.base, whole, out);
}

static enum kl_status verdict_out(ProtobufCMessage *one, bool whole, void *out)
{
    (void)whole;
    *(bool *)out = ((const Kluis__V1__KeyVerifyResponse *)one)->valid;
    return KL_OK;
}

static void tell_crypted(void (*done)(void), void *arg, enum kl_status status,
                         ProtobufCMessage *one, bool whole, const char *text)
{
    const bool is_signature =
        one != NULL && one->descriptor == &kluis__v1__key_sign_response__descriptor;
    struct kluis_crypted *result = NULL;
    const enum kluis_status st = kl_object_result(is_signature ? signature_out : crypted_out,
                                                  status, one, whole, &text, &result);

    ((kluis_crypted_fn)done)(arg, st, result, text);
}

static void tell_verdict(void (*done)(void), void *arg, enum kl_status status,
                         ProtobufCMessage *one, bool whole, const char *text)
{
    bool valid = false;
    const enum kluis_status st = kl_object_result(verdict_out, status, one, whole, &text, &valid);

    ((kluis_verdict_fn)done)(arg, st, valid, text);
}

static const struct kl_kind crypted = {.one = &kluis__v1__key_crypt_response__descriptor,
                                       .object_out = crypted_out,
                                       .tell = tell_crypted};
static const struct kl_kind signatures = {.one = &kluis__v1__key_sign_response__descriptor,
                                          .object_out = signature_out,
                                          .tell = tell_crypted};
static const struct kl_kind verdicts = {.one = &kluis__v1__key_verify_response__descriptor,
                                        .object_out = verdict_out,
                                        .tell = tell_verdict};

void kluis_crypted_free(struct kluis_crypted *result)
{
    kl_result_free(result);
}

/* ---------------------------------------------------------------- requests */

/* The arguments that all operations have, in their blocking or their asynchronous form. */
struct use {
    struct {
        struct kluis_client *client;
        const char *vault, *name, *version;
        uint32_t timeout_ms;
    } key;
    void *out; /* where a blocking call stores its result */
    struct {
        bool chosen;
        const struct kluis_call_options *call;
        void (*done)(void);
        void *arg;
    } async;
    struct kluis_call_options options; /* the copy of async.call that begin() makes */
};

/* Begins the public call and checks those arguments. `out_name` names use->out in messages. */
static enum kl_status begin(struct use *use, const char *out_name)
{
    enum kl_status st = KL_OK;

    if (use->async.chosen) {
        st = kl_begin_explicit(use->async.call, KL_CALL_READ, &use->options);
        st = st == KL_OK && use->async.done == NULL ? kl_require(NULL, "done") : st;
    } else {
        kl_begin();
    }
    st = st == KL_OK ? kl_object_require(use->key.client, use->key.vault, use->key.name) : st;
    return st == KL_OK && !use->async.chosen ? kl_require(use->out, out_name) : st;
}

/* Sends the request, and waits for its result unless the call is asynchronous. */
static enum kluis_status run(const struct use *use, const struct kl_kind *kind,
                             const struct kl_method *method, const void *message)
{
    struct kl_request request = {.method = method, .timeout_ms = use->key.timeout_ms};
    enum kl_status st = kl_request_pack(&request, message, KL_CLIENT_REQUEST_MAX);

    request.expensive = kl_method_is_expensive(method, message);
    kl_route_key('s', use->key.vault, request.key);
    if (st == KL_OK && use->async.chosen) {
        request.read = kl_read_explicit(use->key.client, &use->options);
        st = kl_object_send(use->key.client, kind, &request, true, use->async.done, use->async.arg);
    } else if (st == KL_OK) {
        st = kl_object_wait(use->key.client, kind, &request, true, use->out);
    }
    kl_buf_wipe(&request.payload);
    return kl_finish(st);
}

static enum kluis_status crypt_with(struct use *use, const struct kl_method *method,
                                    const struct kluis_crypt *in)
{
    Kluis__V1__KeyCryptRequest message = KLUIS__V1__KEY_CRYPT_REQUEST__INIT;
    enum kl_status st = begin(use, "out");

    st = st == KL_OK ? kl_require(in, "in") : st;
    st = st == KL_OK && in->value_len != 0 ? kl_require(in->value, "value") : st;
    st = st == KL_OK && in->iv_len != 0 ? kl_require(in->iv, "iv") : st;
    st = st == KL_OK && in->aad_len != 0 ? kl_require(in->aad, "aad") : st;
    st = st == KL_OK && in->tag_len != 0 ? kl_require(in->tag, "tag") : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(use->key.vault);
    message.name = kl_pb_text(use->key.name);
    message.version = kl_pb_text_or_empty(use->key.version);
    message.algorithm = kl_pb_text_or_empty(in->algorithm);
    message.value = kl_pb_bytes(in->value, in->value_len);
    message.iv = kl_pb_bytes(in->iv, in->iv_len);
    message.aad = kl_pb_bytes(in->aad, in->aad_len);
    message.tag = kl_pb_bytes(in->tag, in->tag_len);
    return run(use, &crypted, method, &message);
}

static enum kluis_status sign(struct use *use, const char *algorithm, const void *digest,
                              size_t digest_len)
{
    Kluis__V1__KeySignRequest message = KLUIS__V1__KEY_SIGN_REQUEST__INIT;
    enum kl_status st = begin(use, "out");

    st = st == KL_OK ? kl_require(digest, "digest") : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(use->key.vault);
    message.name = kl_pb_text(use->key.name);
    message.version = kl_pb_text_or_empty(use->key.version);
    message.algorithm = kl_pb_text_or_empty(algorithm);
    message.digest = kl_pb_bytes(digest, digest_len);
    return run(use, &signatures, KL_RPC(Keys, Sign), &message);
}

static enum kluis_status verify(struct use *use, const char *algorithm, const void *digest,
                                size_t digest_len, const void *signature, size_t signature_len)
{
    Kluis__V1__KeyVerifyRequest message = KLUIS__V1__KEY_VERIFY_REQUEST__INIT;
    enum kl_status st = begin(use, "valid");

    st = st == KL_OK ? kl_require(digest, "digest") : st;
    st = st == KL_OK ? kl_require(signature, "signature") : st;
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(use->key.vault);
    message.name = kl_pb_text(use->key.name);
    message.version = kl_pb_text_or_empty(use->key.version);
    message.algorithm = kl_pb_text_or_empty(algorithm);
    message.digest = kl_pb_bytes(digest, digest_len);
    message.signature = kl_pb_bytes(signature, signature_len);
    return run(use, &verdicts, KL_RPC(Keys, Verify), &message);
}

/* ---------------------------------------------------------------- public functions */

enum kluis_status kluis_key_encrypt(struct kluis_client *client, const char *vault,
                                    const char *name, const char *version,
                                    const struct kluis_crypt *in, uint32_t timeout_ms,
                                    struct kluis_crypted **out)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = out};

    return crypt_with(&use, KL_RPC(Keys, Encrypt), in);
}

enum kluis_status kluis_key_encrypt_async(struct kluis_client *client, const char *vault,
                                          const char *name, const char *version,
                                          const struct kluis_crypt *in,
                                          const struct kluis_call_options *call,
                                          uint32_t timeout_ms, kluis_crypted_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return crypt_with(&use, KL_RPC(Keys, Encrypt), in);
}

enum kluis_status kluis_key_decrypt(struct kluis_client *client, const char *vault,
                                    const char *name, const char *version,
                                    const struct kluis_crypt *in, uint32_t timeout_ms,
                                    struct kluis_crypted **out)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = out};

    return crypt_with(&use, KL_RPC(Keys, Decrypt), in);
}

enum kluis_status kluis_key_decrypt_async(struct kluis_client *client, const char *vault,
                                          const char *name, const char *version,
                                          const struct kluis_crypt *in,
                                          const struct kluis_call_options *call,
                                          uint32_t timeout_ms, kluis_crypted_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return crypt_with(&use, KL_RPC(Keys, Decrypt), in);
}

enum kluis_status kluis_key_wrap(struct kluis_client *client, const char *vault, const char *name,
                                 const char *version, const struct kluis_crypt *in,
                                 uint32_t timeout_ms, struct kluis_crypted **out)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = out};

    return crypt_with(&use, KL_RPC(Keys, WrapKey), in);
}

enum kluis_status kluis_key_wrap_async(struct kluis_client *client, const char *vault,
                                       const char *name, const char *version,
                                       const struct kluis_crypt *in,
                                       const struct kluis_call_options *call, uint32_t timeout_ms,
                                       kluis_crypted_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return crypt_with(&use, KL_RPC(Keys, WrapKey), in);
}

enum kluis_status kluis_key_unwrap(struct kluis_client *client, const char *vault, const char *name,
                                   const char *version, const struct kluis_crypt *in,
                                   uint32_t timeout_ms, struct kluis_crypted **out)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = out};

    return crypt_with(&use, KL_RPC(Keys, UnwrapKey), in);
}

enum kluis_status kluis_key_unwrap_async(struct kluis_client *client, const char *vault,
                                         const char *name, const char *version,
                                         const struct kluis_crypt *in,
                                         const struct kluis_call_options *call, uint32_t timeout_ms,
                                         kluis_crypted_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return crypt_with(&use, KL_RPC(Keys, UnwrapKey), in);
}

enum kluis_status kluis_key_sign(struct kluis_client *client, const char *vault, const char *name,
                                 const char *version, const char *algorithm, const void *digest,
                                 size_t digest_len, uint32_t timeout_ms, struct kluis_crypted **out)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = out};

    return sign(&use, algorithm, digest, digest_len);
}

enum kluis_status kluis_key_sign_async(struct kluis_client *client, const char *vault,
                                       const char *name, const char *version, const char *algorithm,
                                       const void *digest, size_t digest_len,
                                       const struct kluis_call_options *call, uint32_t timeout_ms,
                                       kluis_crypted_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return sign(&use, algorithm, digest, digest_len);
}

enum kluis_status kluis_key_verify(struct kluis_client *client, const char *vault, const char *name,
                                   const char *version, const char *algorithm, const void *digest,
                                   size_t digest_len, const void *signature, size_t signature_len,
                                   uint32_t timeout_ms, bool *valid)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms}, .out = valid};

    return verify(&use, algorithm, digest, digest_len, signature, signature_len);
}

enum kluis_status kluis_key_verify_async(struct kluis_client *client, const char *vault,
                                         const char *name, const char *version,
                                         const char *algorithm, const void *digest,
                                         size_t digest_len, const void *signature,
                                         size_t signature_len,
                                         const struct kluis_call_options *call, uint32_t timeout_ms,
                                         kluis_verdict_fn done, void *arg)
{
    KL_USE_CLIENT(client);
    struct use use = {.key = {client, vault, name, version, timeout_ms},
                      .async = {true, call, (void (*)(void))done, arg}};

    return verify(&use, algorithm, digest, digest_len, signature, signature_len);
}

enum kluis_status kluis_random(struct kluis_client *client, const char *vault, size_t n,
                               uint32_t timeout_ms, uint8_t **out)
{
    KL_USE_CLIENT(client);
    const struct kl_ask ask = {KL_RPC(Vaults, Random), vault, timeout_ms};
    Kluis__V1__VaultRandomRequest message = KLUIS__V1__VAULT_RANDOM_REQUEST__INIT;
    Kluis__V1__VaultRandomResponse *from;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = kl_object_require(client, vault, "");
    st = st == KL_OK ? kl_require(out, "out") : st;
    if (st == KL_OK && (n == 0 || n > KL_RANDOM_BYTES_MAX)) {
        kl_client_refuse("n", "the number of random bytes must be 1 to %d", KL_RANDOM_BYTES_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.name = kl_pb_text(vault);
    message.count = (uint32_t)n;
    st = kl_ask(client, &ask, &message, &response);
    from = (Kluis__V1__VaultRandomResponse *)response;
    if (st == KL_OK && from->value.len != n) {
        st = KL_PROTOCOL;
    } else if (st == KL_OK) {
        *out = from->value.data; /* The caller takes over this kl_malloc() buffer. */
        from->value = (ProtobufCBinaryData){0, NULL};
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}
