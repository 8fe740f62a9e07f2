/* Concatenates strings, at a fraction of the cost of printf. */
#ifndef KL_CONCAT_H
#define KL_CONCAT_H

#include <string.h>

/* Makes the list for kl_concat() from its strings. */
#define KL_PARTS(...) ((const char *const[]){__VA_ARGS__, NULL})

/* Concatenates a list of strings that ends with NULL. Like snprintf(), it truncates the result to
 * fit `size`, which must not be 0, and returns the full length. */
static inline size_t kl_concat(char *out, size_t size, const char *const *parts)
{
    size_t len = 0;

    for (; *parts != NULL; parts++) {
        const size_t n = strlen(*parts);

        if (len < size) {
            memcpy(out + len, *parts, n < size - len ? n : size - len);
        }
        len += n;
    }
    out[len < size ? len : size - 1] = '\0';
    return len;
}

#endif
