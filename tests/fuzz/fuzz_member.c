/*
 * Fuzzes a JSON secret whose member "p" is taken, and compares the result with Jansson's. The two
 * must agree unless the secret has a number that Jansson cannot hold.
 */
#include "client/cli/bulk/bulk.h"
#include "client/cli/util/util.h"

#include <assert.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static json_t *load(struct kl_bytes text, json_error_t *error)
{
    return json_loadb((const char *)text.ptr, text.len,
                      JSON_DECODE_ANY | JSON_REJECT_DUPLICATES | JSON_ALLOW_NUL, error);
}

static void compare(struct kl_bytes text, bool taken, struct kl_bytes value)
{
    json_error_t error;
    json_t *object = load(text, &error);
    const json_t *want = json_object_get(object, "p");

    if (object == NULL && json_error_code(&error) == json_error_numeric_overflow) {
        return;
    }
    assert(taken == (want != NULL && !json_is_null(want)));
    if (json_is_string(want)) {
        assert(kl_bytes_eq(value, kl_bytes_of(json_string_value(want), json_string_length(want))));
    } else if (taken) {
        json_t *got = load(value, &error);

        assert(json_equal(got, want));
        json_decref(got);
    }
    json_decref(object);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct kl_cli cli = {0};
    const struct kl_bytes secret = kl_bytes_of(data, size);
    struct kl_bytes value = secret, text;
    const bool taken = kl_cli_member_take(&cli, "p", &value) == NULL;

    /* Jansson overlooks a NUL byte that follows a number or a literal. */
    if (kl_cli_plain_text(&cli, secret, &text) && text.len != 0 &&
        memchr(text.ptr, 0, text.len) == NULL) {
        compare(text, taken, value);
    } else {
        assert(!taken);
    }
    kl_cli_free_all(&cli);
    return 0;
}
