/* Tests generating, storing and importing users' keys, and the errors for invalid input. */
#include "server/crypto/pkey/pkey.h"
#include "server/crypto/private.h"
#include "tests/lib/test.h"
#include "tests/unit/crypto/known_answers.h"

#include "common/base64.h"
#include "common/limits.h"

#include <openssl/x509.h>
#include <string.h>
#include <unistd.h>

enum { ROOM = 16384 };

static struct kl_pkey *make(uint32_t type, uint32_t bits, uint32_t curve)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_pkey *key = NULL;
    struct kl_flaw flaw;

    wanted.type = type;
    wanted.bits = bits;
    wanted.curve = curve;
    CHECK_OK(kl_pkey_check(&wanted, &flaw));
    CHECK_OK(kl_pkey_new(&wanted, NULL, NULL, &key));
    return key;
}

/* A key is unchanged after packing and unpacking. */
TEST(pkey, stored)
{
    static const struct {
        uint32_t type, bits, curve;
    } kinds[] = {
        {KL_KEY_RSA, 2048, 0},          {KL_KEY_EC, 0, KL_CURVE_P256},
        {KL_KEY_EC, 0, KL_CURVE_P384},  {KL_KEY_EC, 0, KL_CURVE_P521},
        {KL_KEY_EC, 0, KL_CURVE_P256K}, {KL_KEY_OCT, 192, 0},
    };

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        struct kl_pkey *key = make(kinds[i].type, kinds[i].bits, kinds[i].curve);
        struct kl_pkey *again = NULL;
        uint8_t *packed = NULL;
        uint8_t *twice = NULL;
        size_t n = 0;
        size_t m = 0;

        CHECK_OK(kl_pkey_pack(key, &packed, &n));
        CHECK_OK(kl_pkey_unpack(kl_bytes_of(packed, n), kinds[i].type, &again));
        CHECK(kl_key_part_eq(kl_pkey_public(key), kl_pkey_public(again)));
        CHECK_OK(kl_pkey_pack(again, &twice, &m));
        CHECK(kl_bytes_eq(kl_bytes_of(packed, n), kl_bytes_of(twice, m)));
        if (kinds[i].type != KL_KEY_OCT) {
            CHECK_STATUS(kl_pkey_unpack(kl_bytes_of(packed, n / 2), kinds[i].type, &again),
                         KL_CORRUPT);
        }
        kl_private_free(packed, n);
        kl_private_free(twice, m);
        kl_pkey_free(key);
        kl_pkey_free(again);
    }
}

static bool never(void *arg)
{
    ++*(unsigned *)arg;
    return false;
}

/* The generation of a 4096-bit key can be cancelled. */
TEST(pkey, cancelled)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_pkey *key = NULL;
    unsigned asked = 0;

    wanted.type = KL_KEY_RSA;
    wanted.bits = 4096;
    CHECK_STATUS(kl_pkey_new(&wanted, never, &asked, &key), KL_CANCELLED);
    CHECK(asked != 0 && key == NULL);
}

static void check_wanted(uint32_t type, uint32_t bits, uint32_t curve, const char *field)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_flaw flaw = {.field = ""};

    wanted.type = type;
    wanted.bits = bits;
    wanted.curve = curve;
    CHECK_STATUS(kl_pkey_check(&wanted, &flaw), KL_INVALID_ARGUMENT);
    CHECK_STR(flaw.field, field);
}

TEST(pkey, what_there_can_be)
{
    check_wanted(0, 0, 0, "key_type");
    check_wanted(KL_KEY_RSA, 1024, 0, "key_size");
    check_wanted(KL_KEY_RSA, 0, KL_CURVE_P256, "curve");
    check_wanted(KL_KEY_OCT, 512, 0, "key_size");
    check_wanted(KL_KEY_EC, 384, KL_CURVE_P256, "key_size");
}

/* ---- files ---- */

static enum kl_status read_text(const char *text, const char *password, struct kl_pkey **key,
                                struct kl_flaw *flaw)
{
    uint32_t operations;

    *flaw = (struct kl_flaw){.field = ""};
    *key = NULL;
    return kl_pkey_read(kl_bytes_str(text), password, key, &operations, flaw);
}

static void check_flaw(const char *text, const char *password, const char *field)
{
    struct kl_pkey *key;
    struct kl_flaw flaw;

    CHECK_STATUS(read_text(text, password, &key, &flaw), KL_INVALID_ARGUMENT);
    if (strcmp(flaw.field, field) != 0) {
        print_message("%s: %s\n", flaw.field, flaw.limit);
    }
    CHECK_STR(flaw.field, field);
}

/* Returns a copy of the JWK in which the first character of the named member's value is changed. */
static char *changed(const char *jwk, const char *name)
{
    static char out[ROOM];
    char pattern[16];
    char *at;

    (void)snprintf(out, sizeof out, "%s", jwk);
    (void)snprintf(pattern, sizeof pattern, "\"%s\":\"", name);
    at = strstr(out, pattern);
    CHECK(at != NULL);
    at += strlen(pattern) + 6;
    *at = *at == 'A' ? 'B' : 'A';
    return out;
}

/* Every member that is wrong or missing is named. */
TEST(pkey, jwk_members)
{
    static const char *const rsa[] = {"n", "d", "p", "q", "dp", "dq", "qi"};
    static const char *const ec[] = {"x", "d"};

    for (size_t i = 0; i < sizeof rsa / sizeof rsa[0]; i++) {
        check_flaw(changed(rsa_key, rsa[i]), NULL, rsa[i]);
    }
    for (size_t i = 0; i < sizeof ec / sizeof ec[0]; i++) {
        check_flaw(changed(p521_key, ec[i]), NULL, ec[i]);
    }
    check_flaw("{}", NULL, "kty");
    check_flaw("{\"kty\":\"RSA-HSM\"}", NULL, "kty");
    check_flaw("{\"kty\":\"RSA\",\"n\":\"AQAB\"}", NULL, "d");
    check_flaw("{\"kty\":\"EC\",\"d\":\"AA\",\"crv\":\"P-224\"}", NULL, "crv");
    check_flaw("{\"kty\":\"EC\",\"d\":\"AA\",\"crv\":\"P-256\"}", NULL, "x");
    check_flaw("{\"kty\":\"oct\",\"k\":\"AAAA\"}", NULL, "k");
    check_flaw("{\"kty\":\"oct\",\"k\":\"****\"}", NULL, "k");
    check_flaw("{\"kty\":\"oct\",\"key_ops\":[\"derive\"],\"k\":\"AAAA\"}", NULL, "key_ops");
    check_flaw("{\"keys\":[]}", NULL, "key");
    check_flaw("{\"kty\":\"oct\"", NULL, "key");
    check_flaw("", NULL, "key");
}

/* Runs an openssl shell command, stores its output in `out`, and returns the output's length. */
static size_t run(const char *command, char *out, size_t size)
{
    FILE *f = popen(command, "r"); /* NOLINT(cert-env33-c): a test's own command */
    size_t n;

    CHECK(f != NULL);
    n = fread(out, 1, size - 1, f);
    out[n] = '\0';
    CHECK_EQ(pclose(f), 0);
    return n;
}

static void check_file(const char *command, const char *password)
{
    static char file[ROOM];
    size_t n = run(command, file, sizeof file);
    struct kl_pkey *key = NULL;
    struct kl_flaw flaw = {.field = ""};
    uint32_t operations;
    enum kl_status st = kl_pkey_read(kl_bytes_of(file, n), password, &key, &operations, &flaw);

    if (st != KL_OK) {
        print_message("%s: %s: %s\n", command, flaw.field, flaw.limit);
    }
    CHECK_OK(st);
    kl_pkey_free(key);
    if (password != NULL) {
        CHECK_STATUS(kl_pkey_read(kl_bytes_of(file, n), "wrong", &key, &operations, &flaw),
                     KL_INVALID_ARGUMENT);
        CHECK_STR(flaw.field, "password");
        CHECK_STATUS(kl_pkey_read(kl_bytes_of(file, n), NULL, &key, &operations, &flaw),
                     KL_INVALID_ARGUMENT);
        CHECK_STR(flaw.field, "password");
    }
}

/* Keys are read in every format that openssl writes, and as saved by editors on other systems. */
TEST(pkey, files_of_openssl)
{
    static const char *const plain[] = {
        "openssl genrsa 2048 2>/dev/null",
        "openssl genrsa -traditional 3072 2>/dev/null",
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -nocrypt -outform DER",
        "openssl genrsa 2048 2>/dev/null | openssl rsa -traditional -outform DER 2>/dev/null",
        "openssl ecparam -name prime256v1 -genkey",
        "openssl ecparam -name secp521r1 -genkey -noout",
        "openssl ecparam -name secp256k1 -genkey -noout -outform DER",
        "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384",
        "openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384 -outform DER",
        "openssl genrsa 2048 2>/dev/null | sed 's/$/\\r/'",
        "printf '\\357\\273\\277'; openssl genrsa 2048 2>/dev/null",
        "openssl genrsa 2048 2>/dev/null | iconv -f ascii -t utf-16",
        "echo ' Bag Attributes: none'; openssl genrsa 2048 2>/dev/null",
    };
    static const char *const sealed[] = {
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -v2 aes-256-cbc -passout pass:w0rd",
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -passout pass:w0rd -outform DER",
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -v1 PBE-SHA1-3DES -passout "
        "pass:w0rd",
        "openssl genrsa -traditional -aes128 -passout pass:w0rd 2048 2>/dev/null",
        "openssl ecparam -name prime256v1 -genkey -noout | openssl ec -aes256 -passout pass:w0rd "
        "2>/dev/null",
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -scrypt -passout pass:w0rd",
        "openssl genrsa 2048 2>/dev/null | openssl pkcs8 -topk8 -iter 600000 -passout pass:w0rd",
    };

    for (size_t i = 0; i < sizeof plain / sizeof plain[0]; i++) {
        check_file(plain[i], NULL);
    }
    for (size_t i = 0; i < sizeof sealed / sizeof sealed[0]; i++) {
        check_file(sealed[i], "w0rd");
    }
}

TEST(pkey, files_that_are_no_key)
{
    static const struct {
        const char *command, *field, *says;
    } cases[] = {
        {"openssl genrsa 2048 2>/dev/null | openssl rsa -pubout 2>/dev/null", "key", "public"},
        {"openssl genpkey -algorithm ED25519", "key", "other types"},
        {"openssl genrsa 1024 2>/dev/null", "key", "1024"},
        {"openssl genrsa 2048 2>/dev/null | head -n 10", "key", "damaged"},
        {"openssl ecparam -name secp224r1 -genkey -noout", "key", "curve"},
        {"openssl genrsa -primes 3 2048 2>/dev/null", "key", "two primes"},
        {"echo hello", "key", "JWK, PEM or DER"},
        {"echo '-----BEGIN OPENSSH PRIVATE KEY-----'; echo b3BlbnNzaA==; "
         "echo '-----END OPENSSH PRIVATE KEY-----'",
         "key", "ssh-keygen"},
    };
    static char file[ROOM];

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct kl_pkey *key;
        struct kl_flaw flaw;

        (void)run(cases[i].command, file, sizeof file);
        CHECK_STATUS(read_text(file, NULL, &key, &flaw), KL_INVALID_ARGUMENT);
        if (strstr(flaw.limit, cases[i].says) == NULL) {
            print_message("%s: %s: %s\n", cases[i].command, flaw.field, flaw.limit);
        }
        CHECK_STR(flaw.field, cases[i].field);
        CHECK(strstr(flaw.limit, cases[i].says) != NULL);
    }
}

/* A key file with a prime longer than its modulus, or with a list of ten thousand objects, is
 * rejected without processing them. */
TEST(pkey, files_of_strange_numbers)
{
    static const char *const commands[] = {
        "c=$(mktemp); { printf 'asn1=SEQUENCE:s\\n[s]\\nv=INTEGER:0\\n'; for i in n:256 e:3 d:256 "
        "p:5120 "
        "q:128 x:128 y:128 z:128; do printf '%s=INTEGER:0xd%s1\\n' ${i%:*} $(openssl rand -hex "
        "${i#*:} | cut -c3-); done; } >$c; openssl asn1parse -genconf $c -noout -out $c.der; "
        "base64 -w0 $c.der; rm $c*",
        "printf '{\"kty\":\"oct\",\"k\":['; yes '{},' | head -n 10000; printf '{}]}'",
    };
    static char file[65536];
    static uint8_t der[65536];

    for (size_t i = 0; i < sizeof commands / sizeof commands[0]; i++) {
        size_t n = run(commands[i], file, sizeof file);
        struct kl_pkey *key = NULL;
        struct kl_flaw flaw;
        uint32_t operations;
        int len = i == 0 ? EVP_DecodeBlock(der, (const uint8_t *)file, (int)n) : 0;
        struct kl_bytes bytes = i == 0 ? kl_bytes_of(der, (size_t)len) : kl_bytes_of(file, n);

        CHECK(bytes.len > 5000);
        CHECK_STATUS(kl_pkey_read(bytes, NULL, &key, &operations, &flaw), KL_INVALID_ARGUMENT);
        CHECK_STR(flaw.field, "key");
        CHECK(strstr(flaw.limit, i == 0 ? "fit each other" : "one JSON Web Key") != NULL);
    }
}

/* A key of an unsupported type is rejected before OpenSSL parses it, because computing its public
 * part could take hours. The test keys are empty. */
TEST(pkey, files_of_other_types)
{
    static const uint8_t dsa[] = {0x30, 0x14, 2,    1,    0,    0x30, 0x0b, 6, 7, 0x2a, 0x86,
                                  0x48, 0xce, 0x38, 0x04, 0x01, 5,    0,    4, 2, 0,    0};
    static const char *const files[] = {
        "-----BEGIN PRIVATE KEY-----\nMBQCAQAwCwYHKoZIzjgEAQUABAIAAA==\n-----END PRIVATE "
        "KEY-----\n",
        "-----BEGIN RSA PRIVATE KEY-----\nMBQCAQAwCwYHKoZIzjgEAQUABAIAAA==\n"
        "-----END RSA PRIVATE KEY-----\n",
        "-----BEGIN DSA PRIVATE KEY-----\nMAYCAQACAQA=\n-----END DSA PRIVATE KEY-----\n",
    };
    struct kl_pkey *key = NULL;
    struct kl_flaw flaw;
    uint32_t operations;

    CHECK_STATUS(kl_pkey_read(kl_bytes_of(dsa, sizeof dsa), NULL, &key, &operations, &flaw),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(flaw.limit, "other types") != NULL);
    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        CHECK_STATUS(read_text(files[i], NULL, &key, &flaw), KL_INVALID_ARGUMENT);
        CHECK(strstr(flaw.limit, "other types") != NULL);
    }
}

/* Checks that a NUL in a PEM label, where OpenSSL stops reading the label, does not bypass the work
 * limit. */
static void check_name_with_nul(const uint8_t *der, size_t n)
{
    static char text[1024];
    struct kl_pkey *key = NULL;
    struct kl_flaw flaw;
    uint32_t operations;
    int at = snprintf(text, sizeof text, "-----BEGIN ENCRYPTED PRIVATE KEY%c-----\n", 0);

    at += EVP_EncodeBlock((uint8_t *)text + at, der, (int)n);
    at += snprintf(text + at, sizeof text - (size_t)at, "\n-----END ENCRYPTED PRIVATE KEY%c-----\n",
                   0);
    CHECK_STATUS(
        kl_pkey_read(kl_bytes_of((uint8_t *)text, (size_t)at), "w0rd", &key, &operations, &flaw),
        KL_INVALID_ARGUMENT);
}

/* An encrypted key file that demands too much key derivation work is rejected before that work
 * starts. */
TEST(pkey, files_that_take_for_ever)
{
    static const uint8_t salt[8], sealed[48];
    X509_ALGOR *kinds[] = {
        PKCS5_pbe2_set(EVP_aes_256_cbc(), 2000000000, (uint8_t *)(uintptr_t)salt, sizeof salt),
        PKCS5_pbe2_set_scrypt(EVP_aes_256_cbc(), salt, sizeof salt, NULL, 1 << 14, 8, 1000),
        PKCS5_pbe_set(NID_pbe_WithSHA1And3_Key_TripleDES_CBC, 2000000000, salt, sizeof salt),
    };

    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        X509_SIG *file = X509_SIG_new();
        X509_ALGOR *algorithm = NULL;
        ASN1_OCTET_STRING *value = NULL;
        struct kl_pkey *key = NULL;
        struct kl_flaw flaw;
        uint32_t operations;
        uint8_t *der = NULL;
        int n;

        CHECK(file != NULL && kinds[i] != NULL);
        X509_SIG_getm(file, &algorithm, &value);
        CHECK_EQ(X509_ALGOR_copy(algorithm, kinds[i]), 1);
        CHECK_EQ(ASN1_OCTET_STRING_set(value, sealed, sizeof sealed), 1);
        n = i2d_X509_SIG(file, &der);
        CHECK(n > 0);
        CHECK_STATUS(kl_pkey_read(kl_bytes_of(der, (size_t)n), "w0rd", &key, &operations, &flaw),
                     KL_INVALID_ARGUMENT);
        CHECK(strstr(flaw.limit, "rounds") != NULL);
        check_name_with_nul(der, (size_t)n);
        OPENSSL_free(der);
        X509_SIG_free(file);
        X509_ALGOR_free(kinds[i]);
    }
}

/* ---- use ---- */

static const struct kl_algorithm *find(const char *name, enum kl_key_operation operation,
                                       const struct kl_pkey *key, struct kl_flaw *flaw)
{
    return kl_algorithm_find(name, operation, kl_pkey_public(key), false, flaw);
}

/* The error for an unsuitable algorithm lists the suitable ones. */
TEST(pkey, algorithms_that_do_not_fit)
{
    struct kl_pkey *ec = make(KL_KEY_EC, 0, KL_CURVE_P256);
    struct kl_pkey *oct = make(KL_KEY_OCT, 128, 0);
    struct kl_flaw flaw;

    CHECK(find("RS256", KL_KEY_SIGN, ec, &flaw) == NULL);
    CHECK_STR(flaw.limit, "use ES256 to sign with this key");
    CHECK(find("ES384", KL_KEY_SIGN, ec, &flaw) == NULL);
    CHECK(find("RSA-OAEP", KL_KEY_ENCRYPT, ec, &flaw) == NULL);
    CHECK_STR(flaw.limit, "an EC key cannot encrypt with any algorithm");
    CHECK(find("A256GCM", KL_KEY_ENCRYPT, oct, &flaw) == NULL);
    CHECK_STR(flaw.limit, "use A128GCM, A128CBC, A128CBCPAD to encrypt with this key");
    CHECK(find("RSA1_5", KL_KEY_ENCRYPT, oct, &flaw) == NULL);
    CHECK(strstr(flaw.limit, "RSA1_5 is off") != NULL);
    kl_pkey_free(ec);
    kl_pkey_free(oct);
}

/* Each signature must have a new nonce, which determines the first half of the signature; a
 * repeated nonce would reveal the key. */
TEST(pkey, ecdsa_nonces_differ)
{
    enum { SIGNATURES = 8, HALF = 32 };
    struct kl_pkey *key = make(KL_KEY_EC, 0, KL_CURVE_P256);
    struct kl_flaw flaw;
    const struct kl_algorithm *es256 = find("ES256", KL_KEY_SIGN, key, &flaw);
    uint8_t seen[SIGNATURES][HALF];

    for (unsigned i = 0; i < SIGNATURES; i++) {
        const uint8_t digest[32] = {(uint8_t)(i / 2)};
        struct kl_buf signature = KL_BUF(ROOM);
        bool valid = false;

        CHECK_OK(kl_pkey_sign(key, es256, kl_bytes_of(digest, sizeof digest), &signature, &flaw));
        CHECK_OK(kl_pkey_verify(key, es256, kl_bytes_of(digest, sizeof digest),
                                kl_buf_bytes(&signature), &valid, &flaw));
        CHECK(valid);
        memcpy(seen[i], signature.ptr, HALF);
        for (unsigned k = 0; k < i; k++) {
            CHECK(memcmp(seen[k], seen[i], HALF) != 0);
        }
        kl_buf_wipe(&signature);
    }
    kl_pkey_free(key);
}

static void check_round(struct kl_pkey *key, const char *name, enum kl_key_operation seal,
                        enum kl_key_operation open, size_t n)
{
    static const uint8_t iv[16] = {7};
    struct kl_flaw flaw = {.field = ""};
    const struct kl_algorithm *a = kl_algorithm_find(name, seal, kl_pkey_public(key), true, &flaw);
    const bool gcm = strstr(name, "GCM") != NULL;
    const bool cbc = strstr(name, "CBC") != NULL;
    uint8_t plain[256];
    struct kl_cipher_text in = {.value = kl_bytes_of(plain, n),
                                .iv = kl_bytes_of(iv, cbc ? sizeof iv : 0),
                                .aad = kl_bytes_of("about it", gcm ? 8 : 0)};
    struct kl_cipher_out sealed = {.value = KL_BUF(ROOM)};
    struct kl_cipher_out opened = {.value = KL_BUF(ROOM)};

    memset(plain, 'p', sizeof plain);
    CHECK(a != NULL);
    CHECK_OK(kl_pkey_crypt(key, a, seal, &in, &sealed, &flaw));
    in.value = kl_buf_bytes(&sealed.value);
    in.iv = gcm ? kl_bytes_of(sealed.iv, sealed.iv_len) : in.iv;
    in.tag = kl_bytes_of(sealed.tag, sealed.tag_len);
    CHECK_OK(kl_pkey_crypt(key, a, open, &in, &opened, &flaw));
    CHECK(kl_bytes_eq(kl_buf_bytes(&opened.value), kl_bytes_of(plain, n)));
    if (!cbc && sealed.value.len != 0) { /* CBC does not detect changes. */
        sealed.value.ptr[sealed.value.len / 2] ^= 1;
        kl_buf_clear(&opened.value);
        if (strcmp(name, "RSA1_5") == 0) {
            CHECK_OK(kl_pkey_crypt(key, a, open, &in, &opened, &flaw));
            /* The output and its length are random, so it is sometimes empty. */
            CHECK(n == 0 || !kl_bytes_eq(kl_buf_bytes(&opened.value), kl_bytes_of(plain, n)));
        } else {
            CHECK_STATUS(kl_pkey_crypt(key, a, open, &in, &opened, &flaw), KL_INVALID_ARGUMENT);
            CHECK_STR(flaw.field, "value");
            CHECK_EQ(opened.value.len, 0);
        }
    }
    kl_buf_wipe(&sealed.value);
    kl_buf_wipe(&opened.value);
}

TEST(pkey, what_is_sealed_opens)
{
    struct kl_pkey *rsa = make(KL_KEY_RSA, 2048, 0);
    struct kl_pkey *oct = make(KL_KEY_OCT, 256, 0);

    for (size_t n = 0; n <= 190; n += 95) {
        check_round(rsa, "RSA-OAEP", KL_KEY_ENCRYPT, KL_KEY_DECRYPT, n);
        check_round(rsa, "RSA-OAEP-256", KL_KEY_WRAP, KL_KEY_UNWRAP, n);
        check_round(rsa, "RSA1_5", KL_KEY_ENCRYPT, KL_KEY_DECRYPT, n);
        check_round(oct, "A256GCM", KL_KEY_ENCRYPT, KL_KEY_DECRYPT, n);
        check_round(oct, "A256CBCPAD", KL_KEY_ENCRYPT, KL_KEY_DECRYPT, n);
    }
    check_round(oct, "A256CBC", KL_KEY_ENCRYPT, KL_KEY_DECRYPT, 160);
    check_round(oct, "A256KW", KL_KEY_WRAP, KL_KEY_UNWRAP, 32);
    kl_pkey_free(rsa);
    kl_pkey_free(oct);
}

/* An invalid RSA1_5 ciphertext decrypts to deterministic bytes instead of an error, so that the
 * result reveals nothing about the padding. */
TEST(pkey, rsa1_5_tells_nothing)
{
    struct kl_pkey *key = make(KL_KEY_RSA, 2048, 0);
    struct kl_flaw flaw;
    const struct kl_algorithm *a =
        kl_algorithm_find("RSA1_5", KL_KEY_DECRYPT, kl_pkey_public(key), true, &flaw);
    uint8_t value[256] = {0};
    const struct kl_cipher_text in = {.value = kl_bytes_of(value, sizeof value)};
    size_t lengths = 0;

    for (unsigned i = 1; i < 20; i++) {
        struct kl_cipher_out once = {.value = KL_BUF(ROOM)};
        struct kl_cipher_out again = {.value = KL_BUF(ROOM)};

        value[255] = (uint8_t)i;
        CHECK_OK(kl_pkey_crypt(key, a, KL_KEY_DECRYPT, &in, &once, &flaw));
        CHECK_OK(kl_pkey_crypt(key, a, KL_KEY_DECRYPT, &in, &again, &flaw));
        CHECK(kl_bytes_eq(kl_buf_bytes(&once.value), kl_buf_bytes(&again.value)));
        CHECK(once.value.len <= 245);
        lengths += once.value.len;
        kl_buf_wipe(&once.value);
        kl_buf_wipe(&again.value);
    }
    CHECK(lengths != 0);
    kl_pkey_free(key);
}

static void check_refused(struct kl_pkey *key, const char *name, enum kl_key_operation operation,
                          const struct kl_cipher_text *in, const char *field)
{
    struct kl_cipher_out out = {.value = KL_BUF(65536)};
    struct kl_flaw flaw = {.field = ""};
    enum kl_status st =
        kl_pkey_crypt(key, find(name, operation, key, &flaw), operation, in, &out, &flaw);

    CHECK(st == KL_INVALID_ARGUMENT || st == KL_TOO_LARGE);
    CHECK_STR(flaw.field, field);
    CHECK_EQ(out.value.len, 0);
    kl_buf_wipe(&out.value);
}

TEST(pkey, inputs_that_do_not_fit)
{
    static const uint8_t zeros[KL_KEY_DATA_MAX + 1];
    struct kl_pkey *rsa = make(KL_KEY_RSA, 2048, 0);
    struct kl_pkey *oct = make(KL_KEY_OCT, 256, 0);
    struct kl_cipher_text in = {.value = kl_bytes_of(zeros, 191)};
    struct kl_buf out = KL_BUF(ROOM);
    struct kl_flaw flaw;

    check_refused(rsa, "RSA-OAEP-256", KL_KEY_ENCRYPT, &in, "value");
    check_refused(rsa, "RSA-OAEP", KL_KEY_DECRYPT, &in, "value");
    check_refused(oct, "A256CBC", KL_KEY_ENCRYPT, &in, "iv");
    check_refused(oct, "A256KW", KL_KEY_WRAP, &in, "value");
    in.iv = kl_bytes_of(zeros, 16);
    check_refused(rsa, "RSA-OAEP", KL_KEY_ENCRYPT, &in, "iv");
    check_refused(oct, "A256CBC", KL_KEY_ENCRYPT, &in, "value");
    check_refused(oct, "A256GCM", KL_KEY_ENCRYPT, &in, "iv");
    check_refused(oct, "A256GCM", KL_KEY_DECRYPT, &in, "tag");
    in = (struct kl_cipher_text){.value = kl_bytes_of(zeros, sizeof zeros)};
    check_refused(oct, "A256GCM", KL_KEY_ENCRYPT, &in, "value");
    CHECK_STATUS(kl_pkey_sign(rsa, find("RS256", KL_KEY_SIGN, rsa, &flaw), kl_bytes_of(zeros, 20),
                              &out, &flaw),
                 KL_INVALID_ARGUMENT);
    CHECK_STR(flaw.field, "digest");
    kl_pkey_free(rsa);
    kl_pkey_free(oct);
}
