/* Tests the signing and verification of JSON web tokens. */
#include "tests/lib/test.h"
#include "tests/unit/auth/jwt_fixture.h"

#include "common/alloc.h"
#include "common/limits.h"

#include <openssl/hmac.h>

#define HEAD "{\"alg\":\"RS256\",\"kid\":\"k1\"}"

static const enum kl_jwt_alg algorithms[] = {KL_JWT_RS256, KL_JWT_RS384, KL_JWT_RS512,
                                             KL_JWT_PS256, KL_JWT_PS384, KL_JWT_PS512,
                                             KL_JWT_ES256, KL_JWT_ES384, KL_JWT_ES512};
enum { ALGORITHMS = sizeof algorithms / sizeof algorithms[0] };

static const struct kl_jwt_claim claims[] = {
    {"iss", ISSUER, 0},
    {"aud", AUDIENCE, 0},
    {"sub", "an\"n\\ é", 0},
    {"nbf", NULL, NOW_MS + 999},
    {"exp", NULL, NOW_MS + 3600000},
};
enum { CLAIMS_N = sizeof claims / sizeof claims[0] };

static struct kl_buf made(enum kl_jwt_alg alg, const char *kid)
{
    struct kl_buf token = KL_BUF(KL_TOKEN_MAX);

    CHECK_OK(kl_jwt_sign(fixture_key(alg), alg, kid, claims, CLAIMS_N, &token));
    return token;
}

/* ---- tokens that kl_jwt_sign() creates ---- */

/* With every algorithm, a signed token verifies, and it is refused by a key bound to any other
 * algorithm. */
TEST(jwt, signs_and_verifies)
{
    for (size_t i = 0; i < ALGORITHMS; i++) {
        struct kl_buf token = made(algorithms[i], "k1");

        CHECK(kl_jwt_is(kl_buf_bytes(&token)));
        for (size_t j = 0; j < ALGORITHMS; j++) {
            struct kl_jwt_keys *keys = fixture_keys("k1", algorithms[j]);
            struct kl_jwt_want want = fixture_want(keys);

            if (i == j) {
                fixture_accepts(keys, kl_buf_bytes(&token));
            } else {
                fixture_refuses(&want, kl_buf_bytes(&token), "\"alg\" does not match");
            }
            kl_jwt_keys_free(keys);
        }
        kl_buf_wipe(&token);
    }
}

TEST(jwt, claims)
{
    struct kl_jwt_keys *keys = fixture_keys("", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf token = fixture_token(
        HEAD, "{\"iss\":\"" ISSUER "\",\"aud\":[\"other\",7,\"" AUDIENCE "\"],\"exp\":1900000000.5,"
              "\"sub\":\"an\\u00e9\",\"n\":5,\"wids\":[\"a\",\"b\"]}");
    struct kl_jwt *jwt = NULL;
    char why[256];

    CHECK_OK(kl_jwt_verify(kl_buf_bytes(&token), &want, &jwt, why, sizeof why));
    CHECK_STR(kl_jwt_text(jwt, "sub"), "ané");
    CHECK(kl_jwt_text(jwt, "n") == NULL && kl_jwt_text(jwt, "none") == NULL);
    CHECK_EQ(kl_jwt_time_ms(jwt, "exp"), 1900000000500ULL);
    CHECK_EQ(kl_jwt_time_ms(jwt, "n"), 5000);
    CHECK_EQ(kl_jwt_time_ms(jwt, "sub"), 0);
    CHECK(kl_jwt_has(jwt, "wids", "b") && kl_jwt_has(jwt, "iss", ISSUER));
    CHECK(!kl_jwt_has(jwt, "wids", "c") && !kl_jwt_has(jwt, "none", "b") &&
          !kl_jwt_has(jwt, "n", "5"));
    kl_jwt_free(jwt);
    kl_jwt_free(NULL);
    kl_buf_wipe(&token);
    kl_jwt_keys_free(keys);
}

/* A failed signing leaves the output buffer unchanged, and reports a token that is too large. */
TEST(jwt, sign_fails_whole)
{
    char *longest = kl_calloc(1, KL_TOKEN_MAX);
    const struct kl_jwt_claim big = {"sub", longest, 0};
    const struct kl_jwt_claim odd = {"sub", "\xff", 0};
    struct kl_buf token = KL_BUF(100);

    memset(longest, 'x', KL_TOKEN_MAX - 1);
    CHECK_OK(kl_buf_put(&token, "kept", 4));
    CHECK_STATUS(kl_jwt_sign(fixture_key(KL_JWT_ES256), KL_JWT_ES256, "", &big, 1, &token),
                 KL_TOO_LARGE);
    CHECK_STATUS(kl_jwt_sign(fixture_key(KL_JWT_ES256), KL_JWT_ES256, "", claims, 2, &token),
                 KL_TOO_LARGE);
    CHECK_STATUS(kl_jwt_sign(fixture_key(KL_JWT_ES256), KL_JWT_ES256, "", &odd, 1, &token),
                 KL_INVALID_ARGUMENT);
    CHECK_STATUS(kl_jwt_sign(fixture_key(KL_JWT_ES256), KL_JWT_ES384, "", claims, 1, &token),
                 KL_CRYPTO);
    CHECK_STATUS(kl_jwt_sign(fixture_key(KL_JWT_ES256), KL_JWT_RS256, "", claims, 1, &token),
                 KL_CRYPTO);
    CHECK_EQ(token.len, 4);
    CHECK_MEM(token.ptr, "kept", 4);
    kl_buf_wipe(&token);
    kl_free(longest);
}

/* If memory runs out, verification reports that instead of accepting or refusing the token. */
TEST(jwt, no_memory)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf token = made(KL_JWT_RS256, "k1");
    struct kl_buf again = KL_BUF(KL_TOKEN_MAX);
    struct kl_jwt *jwt = NULL;
    enum kl_status st = KL_NO_MEMORY;
    char why[256];

    for (unsigned long n = 1; st != KL_OK; n++) {
        kl_alloc_fail_at(n);
        st = kl_jwt_verify(kl_buf_bytes(&token), &want, &jwt, why, sizeof why);
        CHECK_STATUS(st, kl_alloc_failed() ? KL_NO_MEMORY : KL_OK);
    }
    for (unsigned long n = 1; again.len == 0; n++) {
        kl_alloc_fail_at(n);
        st = kl_jwt_sign(fixture_key(KL_JWT_RS256), KL_JWT_RS256, "k1", claims, CLAIMS_N, &again);
        CHECK_STATUS(st, kl_alloc_failed() ? KL_NO_MEMORY : KL_OK);
    }
    kl_alloc_fail_at(0);
    kl_jwt_free(jwt);
    kl_buf_wipe(&again);
    kl_buf_wipe(&token);
    kl_jwt_keys_free(keys);
}

/* ---- headers ---- */

/* Each token has a valid signature, so only its header causes the refusal. */
TEST(jwt, heads_that_are_refused)
{
    static const struct {
        const char *head;
        const char *why;
    } bad[] = {
        {"{\"alg\":\"none\",\"kid\":\"k1\"}", "\"alg\""},
        {"{\"alg\":\"rs256\",\"kid\":\"k1\"}", "\"alg\""},
        {"{\"alg\":\"RS512\",\"kid\":\"k1\"}", "\"alg\""},
        {"{\"alg\":[\"RS256\"],\"kid\":\"k1\"}", "\"alg\""},
        {"{\"kid\":\"k1\"}", "\"alg\""},
        {"{\"alg\":\"RS256\",\"kid\":\"k2\"}", "\"kid\""},
        {"{\"alg\":\"RS256\",\"kid\":\"\"}", "\"kid\""},
        {"{\"alg\":\"RS256\",\"kid\":1}", "\"kid\""},
        {"{\"alg\":\"RS512\"}", "\"alg\""},
        {"{\"alg\":\"RS256\",\"kid\":\"k1\",\"crit\":[\"exp\"],\"exp\":1}", "\"crit\""},
        {"{\"alg\":\"RS256\",\"kid\":\"k1\",\"b64\":true}", "\"b64\""},
        {"{\"alg\":\"RS256\",\"alg\":\"RS256\",\"kid\":\"k1\"}", "header is not a JSON"},
        {"{\"alg\":\"RS256\",\"kid\":\"k1\\u0000\"}", "header is not a JSON"},
        {"{\"alg\":\"RS256\",\"kid\":\"k1\"} x", "header is not a JSON"},
        {"[\"alg\",\"RS256\"]", "header is not a JSON"},
        {"\"RS256\"", "header is not a JSON"},
    };
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct kl_buf token = fixture_token(bad[i].head, CLAIMS);

        fixture_refuses(&want, kl_buf_bytes(&token), bad[i].why);
        kl_buf_wipe(&token);
    }
    kl_jwt_keys_free(keys);
}

/* A key or key URL in the token's header is ignored; only the configured keys verify the token. */
TEST(jwt, keys_in_heads_are_not_followed)
{
    static const char head[] =
        "{\"alg\":\"RS256\",\"kid\":\"k1\",\"jku\":\"https://127.0.0.1:1/keys\","
        "\"x5u\":\"https://127.0.0.1:1/chain\",\"jwk\":{\"kty\":\"RSA\",\"n\":\"AQAB\"}}";
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_buf token = fixture_token(head, CLAIMS);

    fixture_accepts(keys, kl_buf_bytes(&token));
    kl_buf_wipe(&token);
    kl_jwt_keys_free(keys);
}

/* A token that uses the public key as an HMAC secret is refused, because the public key is no
 * secret. */
TEST(jwt, public_key_as_secret)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf spki = fixture_spki(KL_JWT_RS256);
    static const char *const algs[] = {"HS256", "RS256"};

    for (size_t i = 0; i < 2; i++) {
        struct kl_buf token = KL_BUF(8192);
        char head[64];
        uint8_t mac[32];
        unsigned n = 0;

        (void)snprintf(head, sizeof head, "{\"alg\":\"%s\",\"kid\":\"k1\"}", algs[i]);
        fixture_put(&token, kl_bytes_str(head));
        CHECK_OK(kl_buf_put_u8(&token, '.'));
        fixture_put(&token, kl_bytes_str(CLAIMS));
        CHECK(HMAC(EVP_sha256(), spki.ptr, (int)spki.len, token.ptr, token.len, mac, &n) != NULL);
        CHECK_OK(kl_buf_put_u8(&token, '.'));
        fixture_put(&token, kl_bytes_of(mac, n));
        fixture_refuses(&want, kl_buf_bytes(&token), i == 0 ? "\"alg\"" : "signature is wrong");
        kl_buf_wipe(&token);
    }
    kl_buf_wipe(&spki);
    kl_jwt_keys_free(keys);
}

/* If several keys have the same id, or no id, each of them is tried. */
TEST(jwt, several_keys)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_ES256);
    struct kl_buf spki = fixture_spki(KL_JWT_RS256);
    struct kl_buf token = fixture_token(HEAD, CLAIMS);
    struct kl_buf nameless = fixture_token("{\"alg\":\"RS256\"}", CLAIMS);
    struct kl_jwt_want want = fixture_want(keys);

    fixture_refuses(&want, kl_buf_bytes(&token), "\"alg\"");
    CHECK_OK(kl_jwt_keys_add(keys, "k1", KL_JWT_RS256, kl_buf_bytes(&spki)));
    fixture_accepts(keys, kl_buf_bytes(&token));
    fixture_accepts(keys, kl_buf_bytes(&nameless)); /* The header "kid" is optional. */
    CHECK_OK(kl_jwt_keys_add(keys, "", KL_JWT_RS256, kl_buf_bytes(&spki)));
    fixture_accepts(keys, kl_buf_bytes(&nameless));
    kl_buf_wipe(&nameless);
    kl_buf_wipe(&token);
    kl_buf_wipe(&spki);
    kl_jwt_keys_free(keys);
}

/* ---- claims ---- */

#define WHO "\"iss\":\"" ISSUER "\",\"aud\":\"" AUDIENCE "\""

TEST(jwt, claims_that_are_refused)
{
    static const struct {
        const char *claims;
        const char *why;
    } bad[] = {
        {"{\"aud\":\"" AUDIENCE "\",\"exp\":1900003600}", "\"iss\" is not " ISSUER},
        {"{\"iss\":\"" ISSUER "/\",\"aud\":\"" AUDIENCE "\",\"exp\":1900003600}", "\"iss\""},
        {"{\"iss\":[\"" ISSUER "\"],\"aud\":\"" AUDIENCE "\",\"exp\":1900003600}", "\"iss\""},
        {"{\"iss\":\"" ISSUER "\",\"exp\":1900003600}", "\"aud\" is not " AUDIENCE},
        {"{\"iss\":\"" ISSUER "\",\"aud\":\"other\",\"exp\":1900003600}", "\"aud\""},
        {"{\"iss\":\"" ISSUER "\",\"aud\":[],\"exp\":1900003600}", "\"aud\""},
        {"{\"iss\":\"" ISSUER "\",\"aud\":{\"" AUDIENCE "\":1},\"exp\":1900003600}", "\"aud\""},
        {"{" WHO "}", "token has no \"exp\""},
        {"{" WHO ",\"exp\":\"1900003600\"}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":null}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":true}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":-1}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":-0.5}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":253402300800}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":9223372036854775807}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":1e300}", "\"exp\" must be a time"},
        {"{" WHO ",\"exp\":99999999999999999999}", "claims are not a JSON"},
        {"{" WHO ",\"exp\":1e999}", "claims are not a JSON"},
        {"{" WHO ",\"exp\":1900003600,\"nbf\":\"0\"}", "\"nbf\" must be a time"},
        {"{" WHO ",\"exp\":1900003600,\"iat\":-1}", "\"iat\" must be a time"},
        {"{" WHO ",\"exp\":1,\"exp\":1900003600}", "claims are not a JSON"},
        {"{" WHO ",\"exp\":0}", "clocks"},
        {"{" WHO ",\"exp\":1899999700}", "token expired 300 s ago, and clocks may differ by 300 s"},
        {"{" WHO ",\"exp\":1900003600,\"nbf\":1900000301}", "only in 301 s, and clocks may"},
        {"[]", "claims are not a JSON"},
        {"", "three parts"},
    };
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);

    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        struct kl_buf token = fixture_token(HEAD, bad[i].claims);

        fixture_refuses(&want, kl_buf_bytes(&token), bad[i].why);
        kl_buf_wipe(&token);
    }
    kl_jwt_keys_free(keys);
}

/* The clock leeway applies exactly at both ends of the validity period, including fractions of a
 * second. */
TEST(jwt, clocks_may_differ)
{
    static const char *const good[] = {
        "{" WHO ",\"exp\":1899999701}",
        "{" WHO ",\"exp\":1899999700.25}",
        "{" WHO ",\"exp\":1.9e9,\"iat\":1900000900}",
        "{" WHO ",\"exp\":1900003600,\"nbf\":1900000300}",
    };
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);

    for (size_t i = 0; i < sizeof good / sizeof good[0]; i++) {
        struct kl_buf token = fixture_token(HEAD, good[i]);

        fixture_accepts(keys, kl_buf_bytes(&token));
        kl_buf_wipe(&token);
    }
    kl_jwt_keys_free(keys);
}

TEST(jwt, life_that_is_too_long)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf token = fixture_token(HEAD, CLAIMS); /* This token is valid for an hour. */
    struct kl_jwt *jwt = NULL;
    char why[256];

    want.life_max_ms = 3300000;
    CHECK_OK(kl_jwt_verify(kl_buf_bytes(&token), &want, &jwt, why, sizeof why));
    kl_jwt_free(jwt);
    want.life_max_ms--;
    fixture_refuses(&want, kl_buf_bytes(&token),
                    "another 3600 s, but the limit is 3300 s, and clocks");
    kl_buf_wipe(&token);
    kl_jwt_keys_free(keys);
}

/* Times that are strings of digits need `text_times`, and are then enforced like numbers. */
TEST(jwt, times_as_text)
{
    static const char *const refused[][2] = {
        {"{" WHO ",\"exp\":\"1899999000\"}", "expired"},
        {"{" WHO ",\"exp\":\"1900003600\",\"nbf\":\"1900000301\"}", "becomes valid only"},
        {"{" WHO ",\"exp\":\"1900090000\"}", "the limit is"},
        {"{" WHO ",\"exp\":\"\"}", "must be a time"},
        {"{" WHO ",\"exp\":\" 1900003600\"}", "must be a time"},
        {"{" WHO ",\"exp\":\"+1900003600\"}", "must be a time"},
        {"{" WHO ",\"exp\":\"1900003600.5\"}", "must be a time"},
        {"{" WHO ",\"exp\":\"253402300800\"}", "must be a time"},
        {"{" WHO ",\"exp\":\"99999999999999999999\"}", "must be a time"},
    };
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf token = fixture_token(HEAD, "{" WHO ",\"exp\":\"1900003600\"}");
    struct kl_jwt *jwt = NULL;
    char why[256];

    fixture_refuses(&want, kl_buf_bytes(&token), "must be a time");
    want.text_times = true;
    want.life_max_ms = 3600000;
    CHECK_OK(kl_jwt_verify(kl_buf_bytes(&token), &want, &jwt, why, sizeof why));
    CHECK_EQ(kl_jwt_time_ms(jwt, "exp"), NOW_MS + 3600000);
    kl_jwt_free(jwt);
    kl_buf_wipe(&token);
    for (size_t i = 0; i < sizeof refused / sizeof refused[0]; i++) {
        token = fixture_token(HEAD, refused[i][0]);
        fixture_refuses(&want, kl_buf_bytes(&token), refused[i][1]);
        kl_buf_wipe(&token);
    }
    kl_jwt_keys_free(keys);
}

/* ---- the text of a token ---- */

/* A token is refused after any truncation, or after changing, inserting or removing a character,
 * even if it still decodes to the same bytes. */
TEST(jwt, one_text_only)
{
    static const char others[] = "Aa0-_+/=. \n";
    const enum kl_jwt_alg algs[] = {KL_JWT_RS256, KL_JWT_ES256};

    for (size_t a = 0; a < 2; a++) {
        struct kl_jwt_keys *keys = fixture_keys("k1", algs[a]);
        struct kl_jwt_want want = fixture_want(keys);
        struct kl_buf token = made(algs[a], "k1");
        struct kl_buf longer = KL_BUF(KL_TOKEN_MAX);
        uint64_t seed = test_seed();

        for (size_t i = 0; i < token.len; i++) {
            const uint8_t was = token.ptr[i];

            fixture_refuses(&want, kl_bytes_of(token.ptr, i), "");
            token.ptr[i] = (uint8_t)others[test_random(&seed) % (sizeof others - 1)];
            if (token.ptr[i] != was) {
                fixture_refuses(&want, kl_buf_bytes(&token), "");
            }
            token.ptr[i] = was ^ (uint8_t)(1u << test_random(&seed) % 8);
            fixture_refuses(&want, kl_buf_bytes(&token), "");
            token.ptr[i] = was;
        }
        for (size_t i = 0; i <= token.len; i += token.len / 16) {
            for (size_t j = 0; j < sizeof others - 1; j++) {
                kl_buf_clear(&longer);
                CHECK_OK(kl_buf_put(&longer, token.ptr, i));
                CHECK_OK(kl_buf_put_u8(&longer, (uint8_t)others[j]));
                CHECK_OK(kl_buf_put(&longer, token.ptr + i, token.len - i));
                fixture_refuses(&want, kl_buf_bytes(&longer), "");
            }
        }
        fixture_accepts(keys, kl_buf_bytes(&token)); /* The unmodified token is still accepted. */
        kl_buf_wipe(&longer);
        kl_buf_wipe(&token);
        kl_jwt_keys_free(keys);
    }
}

/* The last base64url character of a part has unused bits. Only the canonical encoding is
 * accepted. */
TEST(jwt, bits_that_stand_for_nothing)
{
    static const char digits[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    /* The 256-byte signature leaves 4 unused bits. */
    struct kl_buf token = fixture_token(HEAD, CLAIMS);
    uint8_t *last = token.ptr + token.len - 1;
    const uint8_t was = *last;
    const char *digit = strchr(digits, was);

    CHECK(digit != NULL && (digit - digits) % 16 == 0);
    for (int i = 1; i < 16; i++) {
        *last = (uint8_t)digit[i];
        fixture_refuses(&want, kl_buf_bytes(&token), "signature must be base64url");
    }
    *last = was;
    fixture_accepts(keys, kl_buf_bytes(&token));
    kl_buf_wipe(&token);
    kl_jwt_keys_free(keys);
}

/* Tokens of up to 16 KiB are accepted, because other issuers create long ones. A longer token is
 * refused without being parsed. */
TEST(jwt, length)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    const size_t lengths[] = {11000, 12000, 1 << 20};

    for (size_t i = 0; i < 3; i++) {
        struct kl_buf text = KL_BUF(1 << 21);
        struct kl_buf token;
        uint8_t *fill = NULL;

        CHECK_OK(kl_buf_printf(&text, "{" WHO ",\"exp\":1900003600,\"sub\":\""));
        CHECK_OK(kl_buf_grow(&text, lengths[i], &fill));
        memset(fill, 'x', lengths[i]);
        CHECK_OK(kl_buf_put(&text, "\"}", 3));
        token = fixture_token(HEAD, (const char *)text.ptr);
        if (i == 0) {
            fixture_accepts(keys, kl_buf_bytes(&token));
        } else {
            fixture_refuses(&want, kl_buf_bytes(&token), "longer than 16384 bytes");
        }
        kl_buf_wipe(&token);
        kl_buf_wipe(&text);
    }
    kl_jwt_keys_free(keys);
}

/* Deeply nested arrays are refused, because parsing them would take a hundred times their size in
 * memory. */
TEST(jwt, nesting)
{
    struct kl_jwt_keys *keys = fixture_keys("k1", KL_JWT_RS256);
    struct kl_jwt_want want = fixture_want(keys);
    struct kl_buf text = KL_BUF(16384);
    struct kl_buf token;

    CHECK_OK(kl_buf_printf(&text, "{" WHO ",\"exp\":1900003600,\"sub\":"));
    for (int i = 0; i < 1000; i++) {
        CHECK_OK(kl_buf_put_u8(&text, '['));
    }
    for (int i = 0; i < 1000; i++) {
        CHECK_OK(kl_buf_put_u8(&text, ']'));
    }
    CHECK_OK(kl_buf_put(&text, "}", 2));
    token = fixture_token(HEAD, (const char *)text.ptr);
    fixture_refuses(&want, kl_buf_bytes(&token), "claims are not a JSON");
    kl_buf_wipe(&token);
    kl_buf_wipe(&text);
    kl_jwt_keys_free(keys);
}

/* ---- inspecting unverified tokens ---- */

TEST(jwt, form)
{
    static const char *const no[] = {"",     ".",      "..",      "a.b",    "a.b.",   ".b.c",
                                     "a..c", "a.b.c.", "a.b.c.d", "a.b.c=", "a.b+.c", "a b.c.d"};

    CHECK(kl_jwt_is(kl_bytes_str("a.b.c")));
    CHECK(kl_jwt_is(kl_bytes_str("eyJh-_.eyJ0.0123")));
    for (size_t i = 0; i < sizeof no / sizeof no[0]; i++) {
        CHECK(!kl_jwt_is(kl_bytes_str(no[i])));
    }
}

TEST(jwt, peek)
{
    struct kl_buf token = fixture_token("{}", CLAIMS);
    char issuer[sizeof ISSUER];
    char small[sizeof ISSUER - 1] = "kept";

    CHECK_OK(kl_jwt_peek(kl_buf_bytes(&token), "iss", issuer, sizeof issuer));
    CHECK_STR(issuer, ISSUER);
    CHECK_STATUS(kl_jwt_peek(kl_buf_bytes(&token), "iss", small, sizeof small), KL_NOT_FOUND);
    CHECK_STATUS(kl_jwt_peek(kl_buf_bytes(&token), "exp", small, sizeof small), KL_NOT_FOUND);
    CHECK_STATUS(kl_jwt_peek(kl_buf_bytes(&token), "none", small, sizeof small), KL_NOT_FOUND);
    CHECK_STATUS(kl_jwt_peek(kl_bytes_str("a.b.c"), "iss", small, sizeof small), KL_NOT_FOUND);
    CHECK_STATUS(kl_jwt_peek(kl_bytes_str("abc"), "iss", small, sizeof small), KL_NOT_FOUND);
    CHECK_STR(small, "kept");
    kl_buf_wipe(&token);
}
