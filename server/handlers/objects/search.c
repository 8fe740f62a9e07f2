/* Implements the search in lists of objects that search.h describes. */
#include "server/handlers/objects/search.h"

#include "server/handlers/objects/objects.h"

#include <assert.h>
#include <openssl/asn1.h>
#include <wctype.h>

enum { UTF8_MAX = 4, FOLDED_SIZE = UTF8_MAX * KL_SEARCH_TEXT_MAX + 1, DOT_ABOVE = 0x307 };
static_assert(KL_TAG_KEY_MAX <= KL_SEARCH_TEXT_MAX && KL_SECRET_TAG_VALUE_MAX <= KL_SEARCH_TEXT_MAX,
              "fold() must have room for a tag");

/* Removes differences of case from UTF-8 text. Texts that JavaScript's toLowerCase() makes equal
 * must be equal here too. That function has two forms of sigma, which the step through upper case
 * unites, and it turns U+0130 into "i" with a combining dot, which is therefore dropped. */
static void fold(locale_t unicode, const char *text, char out[FOLDED_SIZE])
{
    const unsigned char *from = (const unsigned char *)text;
    int left = (int)strlen(text);
    int n = 0;

    while (left > 0 && n + UTF8_MAX < FOLDED_SIZE) {
        unsigned long c = *from;
        const int len = c < 0x80 ? 1 : UTF8_getc(from, left, &c);

        if (len <= 0) {
            break;
        }
        if (len == 1) {
            out[n++] = (char)(c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : c);
        } else if (c != DOT_ABOVE) {
            const int written = UTF8_putc((unsigned char *)out + n, UTF8_MAX,
                                          towlower_l(towupper_l((wint_t)c, unicode), unicode));

            n += written > 0 ? written : 0;
        }
        from += len;
        left -= len;
    }
    out[n] = '\0';
}

static enum kl_status refuse(struct kl_call *call)
{
    return kl_object_refuse(call, KL_INVALID_ARGUMENT, "search",
                            "the text must be at most %d words and %d bytes of UTF-8 without "
                            "control characters",
                            KL_SEARCH_WORDS_MAX, KL_SEARCH_TEXT_MAX);
}

enum kl_status kl_field_search(struct kl_call *call, const char *text, struct kl_object_search *out)
{
    struct kl_object_search search = {0};
    char folded[FOLDED_SIZE];
    char *rest = NULL;

    if (kl_text_check(text, KL_SEARCH_TEXT_MAX) != KL_OK) {
        return refuse(call);
    }
    folded[0] = '\0';
    search.unicode = text[0] == '\0' ? NULL : newlocale(LC_CTYPE_MASK, "C.UTF-8", NULL);
    if (search.unicode != NULL) {
        fold(search.unicode, text, folded);
    }
    for (const char *word = strtok_r(folded, " ", &rest); word != NULL;
         word = strtok_r(NULL, " ", &rest)) {
        if (search.n == KL_SEARCH_WORDS_MAX) {
            kl_object_search_done(&search);
            return refuse(call);
        }
        search.words[search.n++] = kl_arena_text(call->arena, word);
    }
    if (call->arena->no_memory) {
        kl_object_search_done(&search);
        return KL_NO_MEMORY;
    }
    *out = search;
    return KL_OK;
}

void kl_object_search_done(struct kl_object_search *search)
{
    if (search->unicode != NULL) {
        freelocale(search->unicode);
    }
    *search = (struct kl_object_search){0};
}

/* Removes the words that occur in `text` from *missing. */
static void remove_found(struct kl_object_search *missing, const char *text)
{
    char folded[FOLDED_SIZE];

    if (missing->n == 0) {
        return;
    }
    fold(missing->unicode, text, folded);
    for (size_t i = missing->n; i-- > 0;) {
        if (strstr(folded, missing->words[i]) != NULL) {
            missing->words[i] = missing->words[--missing->n];
        }
    }
}

bool kl_object_matches(const struct kl_object_search *search, const char *name,
                       const Kluis__Store__VersionMeta *meta)
{
    struct kl_object_search missing = *search;

    remove_found(&missing, name);
    for (size_t i = 0; meta != NULL && i < meta->n_tags; i++) {
        remove_found(&missing, meta->tags[i]->key);
        remove_found(&missing, meta->tags[i]->value);
    }
    return missing.n == 0;
}
