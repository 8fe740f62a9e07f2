/*
 * Matches URLs against an allow-list. The list is a text of origins, such as "https://host" or
 * "http://host:8080", that commas or blanks separate. The functions are thread-safe.
 */
#ifndef KL_FETCH_ALLOW_LIST_H
#define KL_FETCH_ALLOW_LIST_H

#include <stdbool.h>
#include <stddef.h>

/* Returns the first entry that is not an origin and sets *len to its length, or returns NULL. */
const char *kl_allow_list_invalid(const char *list, size_t *len);
/* Returns true if an entry has the scheme, host and port of the URL. */
bool kl_allow_list_has(const char *list, const char *url);

#endif
