/* Matches URLs against an allow-list (see allow_list.h). */
#include "common/fetch/allow_list.h"

#include "common/fetch/fetch.h"

#include <string.h>

static const char separators[] = ", \t";

/* Advances *list to the next entry and returns its length, which is 0 at the end of the list. */
static size_t next_entry(const char **list)
{
    *list += strspn(*list, separators);
    return strcspn(*list, separators);
}

static bool parse_entry(const char *entry, size_t len, struct kl_url *out)
{
    char text[KL_URL_MAX + 1];
    const char *host;

    if (len >= sizeof text) {
        return false;
    }
    memcpy(text, entry, len);
    text[len > 0 && entry[len - 1] == '/' ? len - 1 : len] = '\0';
    host = strstr(text, "://");
    /* A path or a wildcard is refused, because it would seem to have an effect that it lacks. */
    return host != NULL && strpbrk(host + 3, "/?*") == NULL && kl_url_parse(text, out) == KL_OK;
}

const char *kl_allow_list_invalid(const char *list, size_t *len)
{
    struct kl_url origin;

    for (size_t n = next_entry(&list); n != 0; list += n, n = next_entry(&list)) {
        if (!parse_entry(list, n, &origin)) {
            *len = n;
            return list;
        }
    }
    return NULL;
}

bool kl_allow_list_has(const char *list, const char *url)
{
    struct kl_url wanted;
    struct kl_url origin;

    if (kl_url_parse(url, &wanted) != KL_OK) {
        return false;
    }
    for (size_t n = next_entry(&list); n != 0; list += n, n = next_entry(&list)) {
        if (parse_entry(list, n, &origin) && origin.plain == wanted.plain &&
            strcmp(origin.origin, wanted.origin) == 0) {
            return true;
        }
    }
    return false;
}
