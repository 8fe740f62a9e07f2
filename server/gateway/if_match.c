/* Parses If-Match headers (if_match.h). */
#include "server/gateway/if_match.h"

#include <string.h>

enum { TAG_LEN_MAX = 128 };

/* Sets *tag to the text of the tag at `at`. Returns the start of the next tag or the end of the
 * list, or NULL if the tag is malformed. */
static const char *take_tag(const char *at, struct kl_bytes *tag)
{
    const bool quoted = at[0] == '"';
    const char *text = at + quoted;
    const size_t len = strcspn(text, quoted ? "\" \t" : "\" \t,*");
    const char *rest = text + len;

    if (len == 0 || len > TAG_LEN_MAX || (quoted && *rest != '"')) {
        return NULL;
    }
    rest += quoted;
    rest += strspn(rest, " \t");
    *tag = kl_bytes_of(text, len);
    return *rest == ',' || *rest == '\0' ? rest + strspn(rest, ", \t") : NULL;
}

bool kl_if_match_parse(struct kl_exchange *x, const char *header, const char *current,
                       struct kl_if_match *out)
{
    const char *at = header + strspn(header, ", \t");
    struct kl_bytes chosen = {NULL, 0};
    size_t n = 0;

    do {
        const bool weak = strncmp(at, "W/", 2) == 0;
        struct kl_bytes tag;

        at = take_tag(weak ? at + 2 : at, &tag);
        if (at == NULL) {
            return false;
        }
        if (!weak && (n == 0 || kl_bytes_eq(tag, kl_bytes_of(current, strlen(current))))) {
            chosen = tag;
        }
        n += !weak;
    } while (*at != '\0');
    out->n = n;
    out->tag = n == 0 ? NULL : kl_gate_text(x, "%.*s", (int)chosen.len, (const char *)chosen.ptr);
    return true;
}
