/*
 * Matches objects against the search text of a list request. The text consists of words between
 * spaces. An object matches if each word occurs in its name, or in the name or value of a tag of
 * its current version, in any case. A search never reads an object's value.
 */
#ifndef KL_HANDLERS_OBJECTS_SEARCH_H
#define KL_HANDLERS_OBJECTS_SEARCH_H

#include "server/handlers/parts.h"

#include <locale.h>

enum { KL_SEARCH_WORDS_MAX = 8 };

struct kl_object_search {
    size_t n;                               /* Without words, every object matches. */
    const char *words[KL_SEARCH_WORDS_MAX]; /* Case-folded, in the call's arena. */
    locale_t unicode;
};

/* Validates the request's field `search` and splits it into words. On a system without the locale
 * C.UTF-8, which defines the case of letters, it returns no words so that no match is lost. */
KL_MUST_USE enum kl_status kl_field_search(struct kl_call *call, const char *text,
                                           struct kl_object_search *out);
/* Releases the result of kl_field_search(). Accepts a zeroed search. */
void kl_object_search_done(struct kl_object_search *search);
bool kl_object_matches(const struct kl_object_search *search, const char *name,
                       const Kluis__Store__VersionMeta *meta);

#endif
