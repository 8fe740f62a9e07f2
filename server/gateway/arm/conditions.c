/* Translates between a vault's ETag and the HTTP headers for conditional requests. */
#include "server/gateway/arm/conditions.h"

#include "server/gateway/if_match.h"

/* Fills *out from the headers, with an `etag` of NULL if all tags are weak. Returns what is wrong
 * with the headers, or NULL. */
static const char *parse(struct kl_exchange *x, const char *current, bool creates,
                         struct kl_arm_condition *out)
{
    const char *match[KL_HTTP_HEADERS_MAX];
    const char *none[KL_HTTP_HEADERS_MAX];
    const size_t matches = kl_http_headers(x->head, "If-Match", match);
    const size_t nones = kl_http_headers(x->head, "If-None-Match", none);
    struct kl_if_match tags;

    *out = (struct kl_arm_condition){kl_arm_packed(""), matches != 0, nones != 0};
    if (matches + nones > 1) {
        return "A request may have only one If-Match or If-None-Match header.";
    }
    if (nones == 1 && (!creates || strcmp(none[0], "*") != 0)) {
        return "If-None-Match must be *, and is supported only for creating a vault.";
    }
    if (matches == 0 || strcmp(match[0], "*") == 0) {
        return NULL;
    }
    if (!kl_if_match_parse(x, match[0], current, &tags)) {
        return "If-Match must be * or a list of ETags, which have at most 128 characters each.";
    }
    out->etag = tags.tag;
    return NULL;
}

bool kl_arm_condition_read(struct kl_exchange *x, const Kluis__V1__Vault *now, bool creates,
                           struct kl_arm_condition *out)
{
    const char *problem = parse(x, now == NULL ? "" : now->etag, creates, out);

    if (problem != NULL) {
        kl_gate_refuse(x, 400, "BadRequest", NULL, "%s", problem);
        return false;
    }
    if (out->exists && now == NULL) {
        kl_arm_condition_failed(x, "The vault does not exist, or the caller may not read it.");
        return false;
    }
    if (out->etag == NULL) {
        kl_arm_condition_failed(x, "A weak ETag never matches. Send the ETag without W/.");
        return false;
    }
    /* The leader of the last release would ignore the condition. */
    if (now != NULL && out->etag[0] != '\0' && now->etag[0] == '\0') {
        kl_gate_refuse(x, 409, "Conflict", NULL,
                       "If-Match on a vault needs feature level 20. Upgrade all nodes first.");
        return false;
    }
    return true;
}

void kl_arm_condition_failed(struct kl_exchange *x, const char *why)
{
    kl_gate_refuse(x, 412, "PreconditionFailed", NULL, "%s", why);
}

const char *kl_arm_etag_header(struct kl_exchange *x, const Kluis__V1__Vault *vault)
{
    return vault->etag[0] == '\0' ? "" : kl_gate_text(x, "ETag: \"%s\"\r\n", vault->etag);
}
