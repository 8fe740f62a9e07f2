/*
 * Parses the subset of OData's $filter that Azure's clients send: comparisons and simple function
 * calls, joined by "and".
 */
#ifndef KL_ODATA_H
#define KL_ODATA_H

#include "server/gateway/gate.h"

enum { KL_ODATA_MAX = 8 };
struct kl_odata {
    struct {
        /* A property such as "principalId", or a function such as "atScope()" or
         * "servicePrincipalNames/any()". A bound includes its operator, as in "time ge". */
        const char *name;
        const char *value; /* The term's value without quotes, or "" if it has none. */
    } terms[KL_ODATA_MAX];
    size_t n;
};
/* Parses the request's $filter into `out`, which has no terms if there is no filter. The strings
 * live as long as the exchange. `known` lists the allowed names and ends with NULL. Answers 400 and
 * returns false if the filter is malformed or uses another name. */
bool kl_odata_read(struct kl_exchange *x, const char *const *known, struct kl_odata *out);
/* Parses like kl_odata_read(), but leaves the answer to the caller. */
bool kl_odata_parse(struct kl_exchange *x, const char *const *known, struct kl_odata *out);
/* Returns the value of the term with this name, ignoring case, or NULL if there is none. */
const char *kl_odata_get(const struct kl_odata *filter, const char *name);

#endif
