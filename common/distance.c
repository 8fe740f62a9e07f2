/* Computes the edit distance of two words; see distance.h. */
#include "common/distance.h"

#include <string.h>

static unsigned least(unsigned a, unsigned b, unsigned c)
{
    unsigned m = a < b ? a : b;

    return m < c ? m : c;
}

unsigned kl_edit_distance(const char *a, const char *b)
{
    unsigned d[KL_DISTANCE_MAX + 1][KL_DISTANCE_MAX + 1];
    size_t an = strlen(a);
    size_t bn = strlen(b);

    if (an > KL_DISTANCE_MAX || bn > KL_DISTANCE_MAX) {
        return KL_DISTANCE_MAX;
    }
    for (size_t i = 0; i <= an; i++) {
        d[i][0] = (unsigned)i;
    }
    for (size_t j = 0; j <= bn; j++) {
        d[0][j] = (unsigned)j;
    }
    for (size_t i = 1; i <= an; i++) {
        for (size_t j = 1; j <= bn; j++) {
            unsigned cost = a[i - 1] != b[j - 1];

            d[i][j] = least(d[i - 1][j] + 1, d[i][j - 1] + 1, d[i - 1][j - 1] + cost);
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] &&
                d[i - 2][j - 2] + 1 < d[i][j]) {
                d[i][j] = d[i - 2][j - 2] + 1;
            }
        }
    }
    return d[an][bn];
}
