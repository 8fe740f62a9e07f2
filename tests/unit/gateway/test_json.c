/* Compares the gateway's JSON writer and parser with jansson's. */
#include "server/gateway/gate_impl.h"
#include "tests/lib/test.h"

#include <stdlib.h>
#include <string.h>

enum { TEXT_MAX = 80, DEPTH = 4, VALUES = 2000, ROOM = 1 << 20 };

/* Writes random UTF-8 that includes every ASCII character, and returns its length. */
static size_t random_text(uint64_t *seed, char text[4 * TEXT_MAX])
{
    static const char *const others[] = {"\xc3\xa9", "\xe2\x80\xa8", "\xf0\x9f\x94\x91"};
    size_t len = 0;

    for (uint64_t n = test_random(seed) % TEXT_MAX; n != 0; n--) {
        const uint64_t kind = test_random(seed) % 32;

        if (kind < 3) {
            memcpy(text + len, others[kind], kind + 2);
            len += kind + 2;
        } else {
            text[len++] = (char)(kind < 8 ? test_random(seed) % 128 : 'a' + kind % 26);
        }
    }
    return len;
}

static json_t *random_value(uint64_t *seed, unsigned depth)
{
    static const json_int_t edges[] = {0, -1, 10, INT64_MAX, INT64_MIN};
    const uint64_t n = test_random(seed);
    char text[4 * TEXT_MAX];
    json_t *json;

    switch (test_random(seed) % (depth == 0 ? 5 : 8)) {
    case 0:
        return n % 3 == 0 ? json_null() : json_boolean(n % 3 == 1);
    case 1:
        return json_integer(n % 2 == 0 ? edges[n % 5] : (json_int_t)(n >> n % 64));
    case 2:
        return json_real((double)(n % 100000) / 64);
    case 3:
    case 4:
        return json_stringn(text, random_text(seed, text));
    case 5:
        json = json_array();
        for (uint64_t i = 0; i < n % 5; i++) {
            CHECK_EQ(json_array_append_new(json, random_value(seed, depth - 1)), 0);
        }
        return json;
    default:
        json = json_object();
        for (uint64_t i = 0; i < n % 5; i++) {
            const size_t len = random_text(seed, text);

            CHECK_EQ(json_object_setn_new(json, text, len, random_value(seed, depth - 1)), 0);
        }
        return json;
    }
}

TEST(json, is_written_as_jansson_writes_it)
{
    static char wanted[ROOM];
    uint64_t seed = test_seed();

    for (unsigned i = 0; i < VALUES; i++) {
        json_t *json = random_value(&seed, DEPTH);
        const size_t len = json_dumpb(json, wanted, ROOM, JSON_COMPACT | JSON_ENCODE_ANY);
        struct kl_buf exact = KL_BUF(len);
        struct kl_buf small = KL_BUF(test_random(&seed) % len);

        CHECK(kl_gate_json_write(json, &exact));
        CHECK_EQ(exact.len, len);
        CHECK_MEM(exact.ptr, wanted, len);
        CHECK(!kl_gate_json_write(json, &small));
        kl_buf_wipe(&exact);
        kl_buf_wipe(&small);
        json_decref(json);
    }
}

/* Returns true if the plain parser accepts the text, in which case jansson must agree with it. */
static bool is_plain(const char *text, size_t len)
{
    static char got[ROOM], wanted[ROOM];
    char *exact = kl_malloc(len); /* AddressSanitizer reports a read beyond this copy. */
    json_t *plain = kl_gate_json_plain(kl_bytes_of(memcpy(exact, text, len), len));
    json_t *full;

    kl_free(exact);
    if (plain == NULL) {
        return false;
    }
    full = json_loadb(text, len, JSON_REJECT_DUPLICATES, NULL);
    CHECK(json_equal(plain, full));
    len = json_dumpb(full, wanted, ROOM, 0); /* The members must also have the same order. */
    CHECK_EQ(json_dumpb(plain, got, ROOM, 0), len);
    CHECK_MEM(got, wanted, len);
    json_decref(plain);
    json_decref(full);
    return true;
}

/* The parsers agree on usual bodies, and after any one byte is replaced, inserted or removed. */
TEST(json, is_parsed_as_jansson_parses_it)
{
    static const char *const bodies[] = {
        "{}",
        "{\"value\":\"more than one block of text \\\"\\\\\\/\\b\\f\\n\\r\\t0041\",\"\":\"\"}",
        " {\r\n\t\"a\" : {\"on\":true, \"exp\":999999999999999999,\"nbf\":0} , \"b\":null } ",
        "{\"a\":{\"a\":{\"a\":{}}},\"b\":false}",
    };
    char text[128];

    for (size_t i = 0; i < sizeof bodies / sizeof bodies[0]; i++) {
        const size_t len = strlen(bodies[i]);

        CHECK(is_plain(bodies[i], len));
        for (size_t at = 0; at < len; at++) {
            (void)is_plain(bodies[i], at + 1);
            for (size_t added = 0; added <= 2; added++) {
                memcpy(text, bodies[i], at + 1);
                memcpy(text + at + added, bodies[i] + at + 1, len - at - 1);
                for (unsigned c = 0; c <= (added == 0 ? 0 : UINT8_MAX); c++) {
                    if (added != 0) {
                        text[at + added - 1] = (char)c;
                    }
                    (void)is_plain(text, len - 1 + added);
                }
            }
        }
    }
}
