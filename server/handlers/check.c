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

/* Describes invalid tags: the request field and a human-readable explanation. */
struct tag_fault {
    const char *field;
    char limit[120];
};

static enum kl_status text_fault(const struct kl_tag_limits *limits, const char *field,
                                 const char *text, unsigned min, size_t max,
                                 struct tag_fault *fault)
{
    enum kl_status st = kl_tag_text(limits, text, max);

    if (st == KL_OK && (min == 0 || text[0] != 0)) {
        return KL_OK;
    }
    fault->field = field;
    (void)snprintf(fault->limit, sizeof fault->limit,
                   "the text must be %u to %zu %s of UTF-8 without control characters", min, max,
                   limits->bytes ? "bytes" : "characters");
    return st == KL_OK ? KL_INVALID_ARGUMENT : st;
}

static enum kl_status find_fault(const struct kl_tag_limits *limits, size_t n,
                                 Kluis__V1__Tag *const *tags, struct tag_fault *fault)
{
    if (n > limits->tags) {
        fault->field = "tags";
        (void)snprintf(fault->limit, sizeof fault->limit, "at most %zu tags are allowed",
                       limits->tags);
        return KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; i < n; i++) {
        enum kl_status st = text_fault(limits, "tags.key", tags[i]->key, 1, limits->key, fault);

        if (st == KL_OK) {
            st = text_fault(limits, "tags.value", tags[i]->value, 0, limits->value, fault);
        }
        if (st != KL_OK) {
            return st;
        }
        for (size_t k = 0; k < i; k++) {
            if (strcmp(tags[i]->key, tags[k]->key) == 0) {
                fault->field = "tags.key";
                (void)snprintf(fault->limit, sizeof fault->limit,
                               "each tag key may appear only once");
                return KL_INVALID_ARGUMENT;
            }
        }
    }
    return KL_OK;
}

enum kl_status kl_field_tags(struct kl_call *call, enum kl_tag_owner owner, size_t n,
                             Kluis__V1__Tag *const *tags)
{
    struct tag_fault fault = {"", ""};
    char limit[sizeof call->explanation];
    enum kl_status reached;
    enum kl_status st = find_fault(kl_tag_limits(owner, KL_LEVEL_NEWEST), n, tags, &fault);

    if (st != KL_OK) {
        return kl_call_field(call, st, fault.field, fault.limit);
    }
    st = find_fault(kl_tag_limits(owner, KL_LEVEL_1), n, tags, &fault);
    if (st == KL_OK) {
        /* These tags are valid at every feature level, so the level need not be read. */
        return KL_OK;
    }
    reached = kl_call_needs_level(call, KL_LEVEL_3);
    if (reached != KL_QUORUM) {
        return reached == KL_OK ? KL_OK : KL_UNAVAILABLE;
    }
    (void)snprintf(limit, sizeof limit, "%s; run kluis cluster upgrade to raise the limit",
                   fault.limit);
    return kl_call_field(call, st, fault.field, limit);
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
