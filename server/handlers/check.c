/* Validates common request fields and records the details of errors in the call. */
#include "server/handlers/parts.h"

#include <stdio.h>

enum kl_status kl_call_field(struct kl_call *call, enum kl_status status, const char *field,
                             const char *explanation)
{
    (void)snprintf(call->field, sizeof call->field, "%s", field);
    (void)snprintf(call->explanation, sizeof call->explanation, "%s",
                   explanation == NULL ? "" : explanation);
    call->reason = KL_REASON_NONE;
    return status;
}

enum kl_status kl_call_reason(struct kl_call *call, enum kl_reason reason, enum kl_status status)
{
    call->reason = reason;
    return status;
}

enum kl_status kl_call_awaited(const struct kl_call *call)
{
    if (call->clock->mono_us(call->clock->ctx) >= call->deadline_us) {
        return KL_TIMEOUT;
    }
    return call->gone != NULL && call->gone(call) ? KL_CANCELLED : KL_OK;
}

enum kl_status kl_field_object(struct kl_call *call, const char *vault, const char *name)
{
    const char *limit = NULL;
    enum kl_status st = kl_object_name_check(name, &limit);

    if (st != KL_OK) {
        return kl_call_field(call, st, "name", limit);
    }
    (void)snprintf(call->subject, sizeof call->subject, "%.*s/%.*s", KL_VAULT_NAME_MAX, vault,
                   KL_OBJECT_NAME_MAX, name);
    return KL_OK;
}

enum kl_status kl_field_version(struct kl_call *call, const char *version, uint8_t id[KL_ID_LEN],
                                bool *given)
{
    *given = version[0] != 0;
    if (*given && kl_hex_decode(version, id, KL_ID_LEN) != KL_OK) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "version",
                             "the version must be 32 hex digits, or empty for the current version");
    }
    return KL_OK;
}

enum kl_status kl_field_content_type(struct kl_call *call, const char *text)
{
    enum kl_status st = kl_text_check(text, KL_CONTENT_TYPE_MAX);

    return st == KL_OK ? st
                       : kl_call_field(call, st, "content_type",
                                       "the content type must be at most 255 bytes of UTF-8 "
                                       "without control characters");
}

enum kl_status kl_field_times(struct kl_call *call, uint64_t not_before_s, uint64_t expires_s)
{
    const uint64_t year_9999_s = 253402300799u;

    if (not_before_s > year_9999_s) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "not_before_s",
                             "the activation time must be in Unix seconds, at most 253402300799");
    }
    if (expires_s > year_9999_s) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "expires_s",
                             "the expiry time must be in Unix seconds, at most 253402300799");
    }
    if (not_before_s != 0 && expires_s != 0 && expires_s <= not_before_s) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "expires_s",
                             "the expiry time must be later than not_before_s");
    }
    return KL_OK;
}

static enum kl_status check_tag_text(struct kl_call *call, const struct kl_tag_limits *limits,
                                     const char *field, const char *text, unsigned min, size_t max)
{
    const enum kl_status st = kl_tag_text(limits, text, max);
    char why[sizeof call->explanation];

    if (st == KL_OK && (min == 0 || text[0] != 0)) {
        return KL_OK;
    }
    (void)snprintf(why, sizeof why,
                   "the text must be %u to %zu characters of UTF-8 without control characters", min,
                   max);
    return kl_call_field(call, st == KL_OK ? KL_INVALID_ARGUMENT : st, field, why);
}

enum kl_status kl_field_tags(struct kl_call *call, enum kl_tag_owner owner, size_t n,
                             Kluis__V1__Tag *const *tags)
{
    const struct kl_tag_limits *limits = kl_tag_limits(owner, KL_LEVEL_NEWEST);

    if (n > limits->tags) {
        char why[sizeof call->explanation];

        (void)snprintf(why, sizeof why, "at most %zu tags are allowed", limits->tags);
        return kl_call_field(call, KL_INVALID_ARGUMENT, "tags", why);
    }
    for (size_t i = 0; i < n; i++) {
        enum kl_status st = check_tag_text(call, limits, "tags.key", tags[i]->key, 1, limits->key);

        if (st == KL_OK) {
            st = check_tag_text(call, limits, "tags.value", tags[i]->value, 0, limits->value);
        }
        if (st != KL_OK) {
            return st;
        }
        for (size_t k = 0; k < i; k++) {
            if (strcmp(tags[i]->key, tags[k]->key) == 0) {
                return kl_call_field(call, KL_INVALID_ARGUMENT, "tags.key",
                                     "each tag key may appear only once");
            }
        }
    }
    return KL_OK;
}

enum kl_status kl_field_page_size(struct kl_call *call, uint32_t asked, size_t *size)
{
    if (asked > KL_PAGE_MAX) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "page_size",
                             "the page size must be 1 to 100, or 0 for the default of 25");
    }
    *size = asked == 0 ? KL_PAGE_DEFAULT : asked;
    return KL_OK;
}
