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
