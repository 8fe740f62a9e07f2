/* Tests that the asynchronous key operations send and return the same as the blocking ones. */
#include "tests/unit/client/fake.h"

#include <poll.h>

enum { PATIENCE_MS = 60000 };

struct rig {
    struct fake node;
    struct kluis_client *client;
    int fd;
    bool ended; /* This and the following members describe the last callback. */
    enum kluis_status status;
    struct kluis_crypted *result;
    struct kluis_key *key;
    bool valid;
};

/* Echoes the input. The result's version is the method's name, and its tag is the input's aad. */
static void answer_crypt(struct fake_call *c, char *method)
{
    Kluis__V1__KeyCryptRequest *in =
        kluis__v1__key_crypt_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__KeyCryptResponse out = KLUIS__V1__KEY_CRYPT_RESPONSE__INIT;

    CHECK(in != NULL && strcmp(in->algorithm, "A256GCM") == 0);
    out.version = method;
    out.value = in->value;
    out.iv = in->iv;
    out.tag = in->aad;
    fake_ok(c, &out);
    kluis__v1__key_crypt_request__free_unpacked(in, NULL);
}

/* Signs a digest with itself. A request to sign has the same first fields as one to verify. */
static void answer_signature(struct fake_call *c, char *method)
{
    Kluis__V1__KeyVerifyRequest *in =
        kluis__v1__key_verify_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__KeySignResponse signature = KLUIS__V1__KEY_SIGN_RESPONSE__INIT;
    Kluis__V1__KeyVerifyResponse verdict = KLUIS__V1__KEY_VERIFY_RESPONSE__INIT;

    CHECK(in != NULL && strcmp(in->algorithm, "ES256") == 0);
    signature.version = method;
    signature.signature = in->digest;
    verdict.valid = in->signature.len == in->digest.len;
    fake_ok(c, strcmp(method, "Sign") == 0 ? &signature.base : &verdict.base);
    kluis__v1__key_verify_request__free_unpacked(in, NULL);
}

/* Refuses quorum reads with DISABLED, so that a test sees whether the option arrived. */
static void answer(struct fake_call *c)
{
    char *method = strrchr(c->call->method, '/') + 1;
    Kluis__V1__KeyGetResponse get = KLUIS__V1__KEY_GET_RESPONSE__INIT;
    Kluis__V1__Key key = KLUIS__V1__KEY__INIT;

    if (c->call->consistency == KLUIS__V1__CONSISTENCY__QUORUM) {
        fake_status(c, KL_DISABLED);
    } else if (strcmp(method, "Get") == 0) {
        key.version = method;
        get.key = &key;
        fake_ok(c, &get);
    } else if (strcmp(method, "Sign") == 0 || strcmp(method, "Verify") == 0) {
        answer_signature(c, method);
    } else {
        answer_crypt(c, method);
    }
}

static void start(struct rig *r)
{
    *r = (struct rig){.ended = false};
    fake_start(&r->node, CERT_SERVER, answer, NULL);
    r->client = fake_client((struct fake *const[]){&r->node}, 1, false);
    CHECK_EQ(kluis_loop_fd(r->client, &r->fd), KLUIS_OK);
}

static void stop(struct rig *r)
{
    kluis_close(r->client);
    fake_stop(&r->node);
}

static struct rig *note(void *arg, enum kluis_status status, const char *message)
{
    struct rig *r = arg;

    CHECK(!r->ended && (status == KLUIS_OK) == (message[0] == '\0'));
    CHECK_STR(kluis_last_error(), message);
    r->ended = true;
    r->status = status;
    return r;
}

static void on_crypted(void *arg, enum kluis_status status, struct kluis_crypted *result,
                       const char *message)
{
    note(arg, status, message)->result = result;
}

static void on_key(void *arg, enum kluis_status status, struct kluis_key *key, const char *message)
{
    note(arg, status, message)->key = key;
}

static void on_verdict(void *arg, enum kluis_status status, bool valid, const char *message)
{
    note(arg, status, message)->valid = valid;
}

/* Runs the loop until a call that has just started ends, and returns its status. */
static enum kluis_status awaited(struct rig *r, enum kluis_status started)
{
    CHECK_EQ(started, KLUIS_OK);
    for (r->ended = false; !r->ended;) {
        CHECK_EQ(poll(&(struct pollfd){.fd = r->fd, .events = POLLIN}, 1, PATIENCE_MS), 1);
        CHECK_EQ(kluis_loop_dispatch(r->client), KLUIS_OK);
    }
    return r->status;
}

static void check_echo(struct kluis_crypted *result, const char *method,
                       const struct kluis_crypt *in)
{
    CHECK_STR(result->version, method);
    CHECK(result->value != NULL && result->value_len == in->value_len);
    CHECK(result->iv_len == in->iv_len && result->tag_len == in->aad_len);
    CHECK_MEM(result->value, in->value, in->value_len);
    CHECK(in->iv_len == 0 ? result->iv == NULL : memcmp(result->iv, in->iv, in->iv_len) == 0);
    CHECK(in->aad_len == 0 ? result->tag == NULL : memcmp(result->tag, in->aad, in->aad_len) == 0);
    kluis_crypted_free(result);
}

TEST(key_use, both_forms_encrypt_decrypt_wrap_and_unwrap)
{
    static const struct {
        const char *method;
        __typeof__(kluis_key_encrypt) *blocking;
        __typeof__(kluis_key_encrypt_async) *async;
    } forms[] = {
        {"Encrypt", kluis_key_encrypt, kluis_key_encrypt_async},
        {"Decrypt", kluis_key_decrypt, kluis_key_decrypt_async},
        {"WrapKey", kluis_key_wrap, kluis_key_wrap_async},
        {"UnwrapKey", kluis_key_unwrap, kluis_key_unwrap_async},
    };
    static const struct kluis_crypt inputs[] = {
        {.algorithm = "A256GCM",
         .value = "plain",
         .value_len = 5,
         .iv = "iv",
         .iv_len = 2,
         .aad = "aad",
         .aad_len = 3},
        {.algorithm = "A256GCM", .value = ""},
    };
    struct rig r;

    start(&r);
    for (size_t i = 0; i < 2 * (sizeof forms / sizeof forms[0]); i++) {
        const struct kluis_crypt *in = &inputs[i % 2];

        CHECK_EQ(forms[i / 2].blocking(r.client, "vault", "key", NULL, in, 0, &r.result), KLUIS_OK);
        check_echo(r.result, forms[i / 2].method, in);
        CHECK_EQ(awaited(&r, forms[i / 2].async(r.client, "vault", "key", NULL, in, NULL, 0,
                                                on_crypted, &r)),
                 KLUIS_OK);
        check_echo(r.result, forms[i / 2].method, in);
    }
    stop(&r);
}

static enum kluis_status sign(struct rig *r, const struct kluis_call_options *call,
                              kluis_crypted_fn done)
{
    return kluis_key_sign_async(r->client, "vault", "key", NULL, "ES256", "digest", 6, call, 0,
                                done, r);
}

static enum kluis_status verify(struct rig *r, const char *signature,
                                const struct kluis_call_options *call)
{
    return kluis_key_verify_async(r->client, "vault", "key", NULL, "ES256", "digest", 6, signature,
                                  strlen(signature), call, 0, on_verdict, r);
}

static enum kluis_status get(struct rig *r, const struct kluis_call_options *call)
{
    return kluis_key_get_async(r->client, "vault", "key", NULL, call, 0, on_key, r);
}

TEST(key_use, signs_verifies_and_gets_without_blocking)
{
    const struct kluis_call_options quorum = {.size = sizeof quorum,
                                              .read = {KLUIS_READ_QUORUM, 0}};
    struct rig r;

    start(&r);
    CHECK_EQ(awaited(&r, sign(&r, NULL, on_crypted)), KLUIS_OK);
    check_echo(r.result, "Sign", &(struct kluis_crypt){.value = "digest", .value_len = 6});
    CHECK(awaited(&r, sign(&r, &quorum, on_crypted)) == KLUIS_DISABLED && r.result == NULL);
    CHECK(awaited(&r, verify(&r, "wrong", NULL)) == KLUIS_OK && !r.valid);
    CHECK(awaited(&r, verify(&r, "digest", NULL)) == KLUIS_OK && r.valid);
    CHECK(awaited(&r, verify(&r, "digest", &quorum)) == KLUIS_DISABLED && !r.valid);
    CHECK(awaited(&r, get(&r, NULL)) == KLUIS_OK && strcmp(r.key->version, "Get") == 0);
    kluis_key_free(r.key);
    CHECK(awaited(&r, get(&r, &quorum)) == KLUIS_DISABLED && r.key == NULL);
    stop(&r);
}

TEST(key_use, a_call_that_cannot_start_has_no_callback)
{
    const struct kluis_call_options condition = {.size = sizeof condition,
                                                 .flags = KLUIS_CALL_IF_MISSING};
    struct rig r;

    start(&r);
    CHECK(sign(&r, NULL, NULL) == KLUIS_INVALID_ARGUMENT &&
          strcmp(kluis_last_field(), "done") == 0);
    CHECK_EQ(sign(&r, &condition, on_crypted), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(get(&r, &condition), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_key_wrap_async(r.client, "vault", "key", NULL, NULL, NULL, 0, on_crypted, &r),
             KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_field(), "in");
    stop(&r);
    CHECK(!r.ended && r.node.calls == 0);
}
