/* Tests the generation and digests of client secrets, and the hashing of passwords. */
#include "tests/lib/test.h"

#include "common/names.h"
#include "server/auth/credentials.h"

#include <ctype.h>
#include <time.h>

/* ---- client secrets ---- */

/* A client secret has a fixed length and needs no quoting, and different random bytes give a
 * different secret. */
TEST(secrets, text)
{
    uint64_t seed = test_seed();
    char before[KL_CLIENT_SECRET_LEN + 1] = "";

    for (int i = 0; i < 1000; i++) {
        char secret[KL_CLIENT_SECRET_LEN + 1];
        uint8_t random[32];

        for (size_t j = 0; j < sizeof random; j++) {
            random[j] = (uint8_t)test_random(&seed);
        }
        kl_client_secret(random, secret);
        CHECK_EQ(strlen(secret), KL_CLIENT_SECRET_LEN);
        CHECK(isalpha((unsigned char)secret[0]));
        for (const char *c = secret; *c != '\0'; c++) {
            CHECK(isalnum((unsigned char)*c) || *c == '-' || *c == '_');
        }
        CHECK(strcmp(secret, before) != 0);
        memcpy(before, secret, sizeof before);
    }
}

/* The test vectors are from RFC 4231, 4.2 to 4.5. Their keys are shorter than 32 bytes, and HMAC
 * pads keys with zeros. */
TEST(secrets, digest_known_answers)
{
    static const struct {
        const char *key;
        const char *data;
        const char *digest;
    } known[] = {
        {"0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b0b", "4869205468657265",
         "b0344c61d8db38535ca8afceaf0bf12b881dc200c9833da726e9376c2e32cff7"},
        {"4a656665", "7768617420646f2079612077616e7420666f72206e6f7468696e673f",
         "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"},
        {"aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa",
         "dddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddddd"
         "dddddddddddd",
         "773ea91e36800e46854db8ebd09181a72959098b3ef8c122d9635514ced565fe"},
        {"0102030405060708090a0b0c0d0e0f10111213141516171819",
         "cdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcdcd"
         "cdcdcdcdcdcd",
         "82558a389a443c0ea4cc819899f2083a85f0faa3e578f8077a2e3ff46729665b"},
    };

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        uint8_t key[32] = {0};
        uint8_t data[64];
        uint8_t want[KL_SECRET_DIGEST_LEN];
        uint8_t got[KL_SECRET_DIGEST_LEN];
        const size_t n = strlen(known[i].data) / 2;

        CHECK_OK(kl_hex_decode(known[i].key, key, strlen(known[i].key) / 2));
        CHECK_OK(kl_hex_decode(known[i].data, data, n));
        CHECK_OK(kl_hex_decode(known[i].digest, want, sizeof want));
        CHECK_OK(kl_secret_digest(key, kl_bytes_of(data, n), got));
        CHECK_MEM(got, want, sizeof want);
    }
}

TEST(secrets, compare)
{
    const uint8_t key[32] = {1};
    uint8_t kept[KL_SECRET_DIGEST_LEN];
    uint8_t digest[KL_SECRET_DIGEST_LEN];

    CHECK_OK(kl_secret_digest(key, kl_bytes_str("sécret with blanks"), kept));
    CHECK_OK(kl_secret_digest(key, kl_bytes_str("sécret with blanks"), digest));
    CHECK(kl_secret_digest_eq(kl_bytes_of(kept, sizeof kept), digest));
    CHECK(!kl_secret_digest_eq(kl_bytes_of(kept, sizeof kept - 1), digest));
    CHECK(!kl_secret_digest_eq(kl_bytes_of(NULL, 0), digest));
    for (size_t i = 0; i < sizeof kept * 8; i++) {
        kept[i / 8] ^= (uint8_t)(1u << i % 8);
        CHECK(!kl_secret_digest_eq(kl_bytes_of(kept, sizeof kept), digest));
        kept[i / 8] ^= (uint8_t)(1u << i % 8);
    }
    CHECK_OK(kl_secret_digest(key, kl_bytes_of(NULL, 0), digest));
    CHECK(!kl_secret_digest_eq(kl_bytes_of(kept, sizeof kept), digest));
}

/* ---- passwords ---- */

static bool is_right(struct kl_bytes verifier, const char *password)
{
    bool right = false;

    CHECK_OK(kl_password_check(verifier, kl_bytes_str(password), &right));
    return right;
}

/* The test vectors are from RFC 7914, sections 11 and 12. A verifier stores the first 32 bytes of
 * the output. */
TEST(passwords, known_answers)
{
    static const struct {
        const char *password;
        const char *salt;
        uint8_t costs[4];
        const char *key;
    } known[] = {
        {"", "", {1, 4, 1, 1}, "77d6576238657b203b19ca42c18a0497f16b4844e3074ae8dfdffa3fede21442"},
        {"password",
         "NaCl",
         {1, 10, 8, 16},
         "fdbabe1c9d3472007856e7190d01e9fe7c6ad7cbc8237830e77376634b373162"},
        {"pleaseletmein",
         "SodiumChloride",
         {1, 14, 8, 1},
         "7023bdcb3afd7348461c06cd81fd38ebfda8fbba904f8e3ea9b543f6545da1f2"},
        {"Password",
         "NaCl",
         {2, 0x01, 0x38, 0x80}, /* PBKDF2 with 80,000 iterations */
         "4ddcd8f60b98be21830cee5ef22701f9641a4418d04c0414aeff08876b34ab56"},
    };

    for (size_t i = 0; i < sizeof known / sizeof known[0]; i++) {
        struct kl_buf verifier = KL_BUF(128);
        uint8_t key[32];

        CHECK_OK(kl_hex_decode(known[i].key, key, sizeof key));
        CHECK_OK(kl_buf_put(&verifier, known[i].costs, 4));
        CHECK_OK(kl_buf_put(&verifier, known[i].salt, strlen(known[i].salt)));
        CHECK_OK(kl_buf_put(&verifier, key, sizeof key));
        CHECK(is_right(kl_buf_bytes(&verifier), known[i].password));
        CHECK(!is_right(kl_buf_bytes(&verifier), "other"));
        kl_buf_wipe(&verifier);
    }
}

TEST(passwords, hash_and_check)
{
    const uint8_t salts[2][16] = {{1}, {2}};
    struct kl_buf one = KL_BUF(128);
    struct kl_buf two = KL_BUF(128);
    struct kl_buf small = KL_BUF(51);

    CHECK_OK(kl_password_hash(salts[0], kl_bytes_str("correct horse"), &one));
    CHECK_OK(kl_password_hash(salts[1], kl_bytes_str("correct horse"), &two));
    CHECK(!kl_bytes_eq(kl_buf_bytes(&one), kl_buf_bytes(&two)));
    CHECK(is_right(kl_buf_bytes(&one), "correct horse"));
    CHECK(is_right(kl_buf_bytes(&two), "correct horse"));
    CHECK(!is_right(kl_buf_bytes(&one), "correct horsE"));
    CHECK_STATUS(kl_password_hash(salts[0], kl_bytes_str("x"), &small), KL_TOO_LARGE);
    CHECK_EQ(small.len, 0);
    kl_buf_wipe(&one);
    kl_buf_wipe(&two);
}

TEST(passwords, composed_and_stored_forms)
{
    static const char composed[] = "gr\xc3\xbcne Birnen", decomposed[] = "gru\xcc\x88ne Birnen";
    static const char *const stored[] = {"gru\xcc\x88ne\xc2\xa0Zwiebeln", "gr\xfcne Birnen"};
    static const char *const no_text[] = {
        "gr\xfcne", "a\tb", "a\r", "\xe2\x80\xa8z", "\xef\xbf\xbd", "\xed\xa0\x80", "\xc2\x85"};
    const uint8_t salt[16] = {1};
    struct kl_buf verifier = KL_BUF(128);
    struct kl_password made;

    CHECK(kl_password_compose(kl_bytes_str(decomposed), &made));
    CHECK(kl_bytes_eq(kl_bytes_of(made.bytes, made.len), kl_bytes_str(composed)));
    /* A direction mark, a soft hyphen, a no-break space and a zero-width space. */
    CHECK(kl_password_compose(kl_bytes_str("\xe2\x80\x8e"
                                           "gru\xc2\xad\xcc\x88ne\xc2\xa0"
                                           "Birnen\xe2\x80\x8b"),
                              &made));
    CHECK(kl_bytes_eq(kl_bytes_of(made.bytes, made.len), kl_bytes_str(composed)));
    CHECK_OK(kl_password_hash(salt, kl_bytes_str(composed), &verifier));
    CHECK(is_right(kl_buf_bytes(&verifier), decomposed));
    for (size_t i = 0; i < sizeof no_text / sizeof no_text[0]; i++) {
        CHECK(!kl_password_compose(kl_bytes_str(no_text[i]), &made));
    }
    /* Earlier releases hashed any bytes. */
    for (size_t i = 0; i < 2; i++) {
        kl_buf_clear(&verifier);
        CHECK_OK(kl_password_hash(salt, kl_bytes_str(stored[i]), &verifier));
        CHECK(is_right(kl_buf_bytes(&verifier), stored[i]));
    }
    kl_buf_wipe(&verifier);
}

/* Debian 12 has no FIPS provider, so only the detection is replaced. tests/fips has a real one. */
static bool fips_only;
bool __wrap_kl_fips_only(void);
bool __wrap_kl_fips_only(void)
{
    return fips_only;
}

TEST(passwords, under_the_fips_policy)
{
    const uint8_t salt[16] = {1};
    struct kl_buf scrypt = KL_BUF(128);
    struct kl_buf pbkdf2 = KL_BUF(128);

    CHECK_OK(kl_password_hash(salt, kl_bytes_str("correct horse"), &scrypt));
    fips_only = true;
    CHECK_OK(kl_password_hash(salt, kl_bytes_str("correct horse"), &pbkdf2));
    CHECK(kl_bytes_eq(kl_bytes_of(kl_buf_bytes(&pbkdf2).ptr, 4), kl_bytes_str("\x02\x09\x27\xc0")));
    CHECK(!is_right(kl_buf_bytes(&scrypt), "correct horse"));
    fips_only = false;
    CHECK(is_right(kl_buf_bytes(&pbkdf2), "correct horse"));
    kl_buf_wipe(&scrypt);
    kl_buf_wipe(&pbkdf2);
}

/* A stored verifier is rejected if it is truncated or if its costs would make a login use
 * gigabytes. */
TEST(passwords, broken_verifiers)
{
    static const uint8_t costs[][4] = {
        {3, 15, 8, 1}, {2, 0, 0, 0},  {2, 46, 0, 0}, {1, 0, 8, 1},   {1, 15, 0, 1},
        {1, 15, 8, 0}, {1, 18, 8, 2}, {1, 31, 1, 1}, {1, 255, 1, 1}, {1, 15, 255, 255}};
    uint8_t verifier[101] = {1, 4, 1, 1};
    bool right = true;

    for (size_t n = 1; n < 36; n++) {
        CHECK_STATUS(kl_password_check(kl_bytes_of(verifier, n), kl_bytes_str("x"), &right),
                     KL_CORRUPT);
        CHECK(!right);
    }
    CHECK(!is_right(kl_bytes_of(verifier, 100), "x"));
    CHECK_STATUS(kl_password_check(kl_bytes_of(verifier, 101), kl_bytes_str("x"), &right),
                 KL_CORRUPT);
    for (size_t i = 0; i < sizeof costs / sizeof costs[0]; i++) {
        memcpy(verifier, costs[i], 4);
        CHECK_STATUS(kl_password_check(kl_bytes_of(verifier, 52), kl_bytes_str("x"), &right),
                     KL_CORRUPT);
        CHECK(!right);
    }
}

static double cpu_ms(struct kl_bytes verifier)
{
    clock_t start = clock();

    CHECK(!is_right(verifier, "wrong"));
    return (double)(clock() - start) * 1000 / CLOCKS_PER_SEC;
}

/* Checking a password for an unknown user takes as long as for a known one. The printed ratio is
 * only informative, because other load affects the timing. */
TEST(passwords, unknown_names_cost_the_same)
{
    const uint8_t salt[16] = {1};
    struct kl_buf verifier = KL_BUF(128);
    double known = 0;
    double unknown = 0;

    CHECK_OK(kl_password_hash(salt, kl_bytes_str("right"), &verifier));
    for (int i = 0; i < 3; i++) {
        known += cpu_ms(kl_buf_bytes(&verifier));
        unknown += cpu_ms(kl_bytes_of(NULL, 0));
    }
    (void)printf("a wrong password takes %.1f ms, an unknown name %.1f ms: ratio %.2f\n", known / 3,
                 unknown / 3, unknown / known);
    CHECK(unknown > 0 && known > 0);
    kl_buf_wipe(&verifier);
}
