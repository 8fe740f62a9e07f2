/* Compares the gateway's JSON writer with jansson's. */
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
