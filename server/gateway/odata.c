/* Parses the subset of OData's $filter syntax that odata.h describes. */
#include "server/gateway/odata.h"

#include <strings.h>

static const char *skip_blanks(const char *at)
{
    return at + strspn(at, " ");
}

/* Returns the position after `word` and the space that follows it, or NULL if the text at `at` is
 * not that word. */
static const char *take_word(const char *at, const char *word)
{
    const size_t n = strlen(word);

    at = skip_blanks(at);
    return strncasecmp(at, word, n) == 0 && at[n] == ' ' ? at + n + 1 : NULL;
}

/* Reads an unquoted word or a 'quoted string', in which two quotes stand for one. Returns the
 * position after the value, or NULL if it is missing or unterminated. */
static const char *take_value(struct kl_exchange *x, const char *at, const char **out)
{
    char *to;

    at = skip_blanks(at);
    if (*at != '\'') {
        const size_t n = strcspn(at, " )'");

        *out = kl_gate_text(x, "%.*s", (int)n, at);
        return n == 0 ? NULL : at + n;
    }
    to = kl_gate_text(x, "%s", at + 1); /* This copy is large enough to hold the unquoted value. */
    *out = to;
    for (at++; *at != '\0' && *to != '\0'; at++) {
        if (*at == '\'' && *++at != '\'') {
            *to = '\0';
            return at;
        }
        *to++ = *at;
    }
    return NULL;
}

/* Reads one term, `name eq value` (or ge, or le) or `name(… 'value')`. Returns the position after
 * it, or NULL on a syntax error. */
static const char *take_term(struct kl_exchange *x, const char *at, const char **name,
                             const char **value)
{
    const size_t n = strcspn(at, " ('");

    *value = "";
    if (n == 0 || at[n] != '(') {
        const char *equal = take_word(at + n, "eq");
        const char *from = take_word(at + n, "ge");
        const char *until = take_word(at + n, "le");

        *name = kl_gate_text(x, "%.*s%s", (int)n, at,
                             from != NULL    ? " ge"
                             : until != NULL ? " le"
                                             : "");
        at = from != NULL ? from : until != NULL ? until : equal;
        return n == 0 || at == NULL ? NULL : take_value(x, at, value);
    }
    *name = kl_gate_text(x, "%.*s()", (int)n, at);
    at += n + 1;
    at += strcspn(at, "')");
    at = *at == '\'' ? take_value(x, at, value) : at;
    return at != NULL && *at == ')' ? at + 1 : NULL;
}

static bool is_known(const char *const *known, const char *name)
{
    while (*known != NULL && strcasecmp(*known, name) != 0) {
        known++;
    }
    return *known != NULL;
}

bool kl_odata_parse(struct kl_exchange *x, const char *const *known, struct kl_odata *out)
{
    const char *at = skip_blanks(kl_gate_query(x, "$filter"));

    out->n = 0;
    while (at != NULL && *at != '\0' && out->n < KL_ODATA_MAX) {
        at = take_term(x, at, &out->terms[out->n].name, &out->terms[out->n].value);
        if (at != NULL && !is_known(known, out->terms[out->n].name)) {
            at = NULL;
        }
        out->n++;
        at = at == NULL ? NULL : skip_blanks(at);
        at = at == NULL || *at == '\0' ? at : take_word(at, "and");
        at = at == NULL ? NULL : skip_blanks(at);
    }
    return at != NULL && *at == '\0';
}

bool kl_odata_read(struct kl_exchange *x, const char *const *known, struct kl_odata *out)
{
    if (!kl_odata_parse(x, known, out)) {
        kl_gate_refuse(
            x, 400, "InvalidFilterInQueryString", NULL,
            "Invalid $filter '%.200s' specified in the query string: use only equality "
            "comparisons, joined by \"and\", on properties that this list can be filtered by.",
            kl_gate_query(x, "$filter"));
        return false;
    }
    return true;
}

const char *kl_odata_get(const struct kl_odata *filter, const char *name)
{
    for (size_t i = 0; i < filter->n; i++) {
        if (strcasecmp(filter->terms[i].name, name) == 0) {
            return filter->terms[i].value;
        }
    }
    return NULL;
}
