/* Parses the list of entity tags in an If-Match header (RFC 9110, 13.1.1). */
#ifndef KL_GATEWAY_IF_MATCH_H
#define KL_GATEWAY_IF_MATCH_H

#include "server/gateway/gate.h"

/* The strong tags of a header. A weak tag never matches, so it is left out. */
struct kl_if_match {
    size_t n;
    /* The tag that equals `current`, or else the first, without quotes. It is NULL if n is 0, and
     * lasts as long as the exchange. */
    char *tag;
};

/*
 * Parses a header's value. `current` is the resource's tag, or "" if it is unknown. The quotes of a
 * tag are optional. Returns false for "*", an empty list or tag, and a malformed list.
 */
bool kl_if_match_parse(struct kl_exchange *x, const char *header, const char *current,
                       struct kl_if_match *out);

#endif
