/* Tests the decoding of saved text and PEM files with random input. */
#include "common/alloc.h"
#include "common/text.h"
#include "tests/lib/test.h"

#include <openssl/bio.h>
#include <string.h>

enum { FILE_MAX = 48, ROUNDS = 20000 };

/* Each buffer has exactly its documented size, so that AddressSanitizer sees an overrun. */
TEST(text, any_file_gives_a_string_without_carriage_returns)
{
    static const uint8_t bytes[] = {0,    'a',  ' ',  '\r', '\n', 0x1a, 0xff,
                                    0xfe, 0xef, 0xbb, 0xbf, 0xd8, 0xdc};
    uint64_t seed = test_seed();

    for (unsigned round = 0; round < ROUNDS; round++) {
        const size_t n = 1 + test_random(&seed) % FILE_MAX;
        uint8_t *file = kl_malloc(n);
        char *text = kl_malloc(kl_text_room(n));
        char lines[FILE_MAX + 1] = "";
        BIO *pem;
        int got;

        CHECK(file != NULL && text != NULL);
        for (size_t i = 0; i < n; i++) {
            file[i] = bytes[test_random(&seed) % sizeof bytes];
        }
        (void)kl_text_decode(kl_bytes_of(file, n), text);
        CHECK(strchr(text, '\r') == NULL);
        pem = kl_pem_from_text(kl_bytes_of(file, n));
        CHECK(pem != NULL);
        got = BIO_read(pem, lines, FILE_MAX);
        CHECK(got >= 0 && strlen(lines) == (size_t)got && strchr(lines, '\r') == NULL);
        BIO_free(pem);
        kl_free(text);
        kl_free(file);
    }
}

/* Only a byte order mark makes a file UTF-16, and kl_text_exact() changes no character. */
TEST(text, the_mark_names_the_encoding)
{
    char text[FILE_MAX];
    size_t n = 0;

    CHECK(kl_text_exact(kl_bytes_of("\xfe\xff\xfe\xff\0\r\0\0\0\x1a", 10), text, &n));
    CHECK(kl_bytes_eq(kl_bytes_of(text, n), kl_bytes_of(KL_BYTE_ORDER_MARK "\r\0\x1a", 6)));
    CHECK(kl_text_decode(kl_bytes_of("\xff\xfeh\0\r\0\n\0", 8), text));
    CHECK_STR(text, "h\n");
    CHECK(!kl_text_decode(kl_bytes_of("h\0i\0", 4), text));
    CHECK(!kl_text_decode(kl_bytes_of("\0h\0i", 4), text));
    CHECK(!kl_text_decode(kl_bytes_of("\xff\xfeh\0\0\xdci\0", 8), text));
    CHECK_STR(text, "h");
    CHECK(!kl_text_decode(kl_bytes_of("\xff\xfeh\0i", 5), text));
}

/* The conversion works in parts, and must not split a character between two of them. */
TEST(text, a_long_text_is_converted_whole)
{
    static const char some[] = "a\xf0\x9f\x94\x91\xe2\x82\xac";
    static char text[2000 * (sizeof some - 1)], wide[2 * sizeof text], back[sizeof text];
    size_t wide_len = sizeof wide, back_len = sizeof back;

    for (size_t i = 0; i < sizeof text; i++) {
        text[i] = some[i % (sizeof some - 1)];
    }
    CHECK(kl_text_convert("utf-8", "utf-16le", kl_bytes_of(text, sizeof text), wide, &wide_len));
    CHECK(kl_text_convert("utf-16le", "utf-8", kl_bytes_of(wide, wide_len), back, &back_len));
    CHECK(kl_bytes_eq(kl_bytes_of(back, back_len), kl_bytes_of(text, sizeof text)));
}

TEST(text, a_comment_may_follow_a_setting)
{
    static const char *const cases[][2] = {{" a:1  # it's ours", "a:1"},
                                           {" # none", ""},
                                           {"#a", "#a"},
                                           {" a#b c\t#d", "a#b c"},
                                           {" 'a #b' # 'c'", "a #b"},
                                           {"\"a\"b\" ", "a\"b"},
                                           {" \"a #b", "\"a"},
                                           {"", ""}};

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        char text[FILE_MAX];

        (void)snprintf(text, sizeof text, "%s", cases[i][0]);
        CHECK_STR(kl_text_setting(text), cases[i][1]);
    }
}

/* OpenSSL ignores blanks and carriage returns before a line feed, but refuses an empty line. */
TEST(text, a_pem_line_has_one_end)
{
    static const char *const files[] = {"a\nb\n", "a\r\nb\r\n", "a\rb\r", "a\r\r\nb\r\r\n",
                                        "a\r \nb\r\t\r\n"};

    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++) {
        BIO *pem = kl_pem_from_text(kl_bytes_str(files[i]));
        char lines[FILE_MAX + 1] = "";

        CHECK(pem != NULL && BIO_read(pem, lines, FILE_MAX) > 0);
        BIO_free(pem);
        CHECK(strcmp(lines, "a\nb\n") == 0);
    }
}
