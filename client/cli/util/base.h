/*
 * Declares the helpers that know nothing about the state of a command. They form the library
 * kl_cli_base, which the JMESPath library shares with the rest of the program.
 */
#ifndef KL_CLI_UTIL_BASE_H
#define KL_CLI_UTIL_BASE_H

#include <jansson.h>
#include <stddef.h>

/* ---- base.c: allocation checks and JSON building; each function exits if memory runs out ---- */
/* Returns p, or exits with an out-of-memory message if p is NULL. */
void *kl_cli_must(void *p);
/* Sets a member of a JSON object, and takes ownership of `value`. */
void kl_cli_put(json_t *object, const char *key, json_t *value);
/* Returns a string member of a JSON object, or "" if there is none. */
const char *kl_cli_get_text(const json_t *object, const char *key);
/* Appends an element to a JSON array, and takes ownership of `value`. */
void kl_cli_append(json_t *array, json_t *value);
/* Returns the json_dump flag for the lowest precision that preserves every real number in `value`,
 * so that 0.1 is not printed as 0.10000000000000001. */
size_t kl_cli_real_digits(const json_t *value);

/* ---- suggest.c: suggestions for mistyped words ---- */
/* Finds the candidate closest to the mistyped word `wrong`. Add candidates with
 * kl_cli_nearest_add(); kl_cli_nearest() returns the best one, or NULL if none is close enough. */
struct kl_cli_nearest {
    const char *wrong;
    const char *best;
    unsigned distance;
};
void kl_cli_nearest_init(struct kl_cli_nearest *n, const char *wrong);
void kl_cli_nearest_add(struct kl_cli_nearest *n, const char *word);
const char *kl_cli_nearest(const struct kl_cli_nearest *n);
/* Returns the nth kluis word that means the same as `word` in other tools, such as "list" for "ls".
 * Returns NULL if there are no more. */
const char *kl_cli_other_word(const char *word, size_t nth);

#endif
