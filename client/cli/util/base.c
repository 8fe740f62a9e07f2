/*
 * Checks allocations and builds JSON values. Running out of memory ends the program.
 */
#include "client/cli/util/base.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

void *kl_cli_must(void *p)
{
    if (p == NULL) {
        (void)fputs("kluis: out of memory\n", stderr);
        exit(EXIT_FAILURE); /* This is the same exit code as KL_CLI_INTERNAL. */
    }
    return p;
}

void kl_cli_put(json_t *object, const char *key, json_t *value)
{
    if (json_object_set_new(object, key, kl_cli_must(value)) != 0) {
        (void)kl_cli_must(NULL);
    }
}

const char *kl_cli_get_text(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text == NULL ? "" : text;
}

void kl_cli_append(json_t *array, json_t *value)
{
    if (json_array_append_new(array, value) != 0) {
        (void)kl_cli_must(NULL);
    }
}

static int real_digits(const json_t *value)
{
    int most = 15; /* any decimal number with so many comes back from a double */
    const char *key;
    json_t *part;
    char text[40];

    for (; json_is_real(value) && most < 17; most++) {
        (void)snprintf(text, sizeof text, "%.*g", most, json_real_value(value));
        if (strtod(text, NULL) == json_real_value(value)) {
            break;
        }
    }
    for (size_t i = 0; i < json_array_size(value) && most < 17; i++) {
        int digits = real_digits(json_array_get(value, i));

        most = digits > most ? digits : most;
    }
    json_object_foreach((json_t *)(uintptr_t)value, key, part)
    {
        int digits = real_digits(part);

        most = digits > most ? digits : most;
    }
    return most;
}

size_t kl_cli_real_digits(const json_t *value)
{
    return JSON_REAL_PRECISION((size_t)real_digits(value));
}
