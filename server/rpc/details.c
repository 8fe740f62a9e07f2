/* Derives the details of audit records from the fields of requests and responses. */
#include "server/rpc/details.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

enum { SPARE = 48 }; /* Bytes of a line's details that are reserved for "part" and "truncated". */
enum { COPY_SPARE = 40 }; /* A copy needs these too, for "copied_from". */

/* Numeric fields that are omitted because they do not describe the operation. */
static const char *const left_out[] = {"page_size", "created_ms", "updated_ms"};

static bool is_in(const char *const *names, size_t n, const char *name)
{
    for (size_t i = 0; i < n; i++) {
        if (strcmp(names[i], name) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- the lists of audited fields in proto/methods.def ---- */

static void take_name(const char **list, char out[KL_AUDITED_NAME_SIZE])
{
    const size_t n = strcspn(*list, ".=? ");

    assert(n < KL_AUDITED_NAME_SIZE);
    memcpy(out, *list, n);
    out[n] = '\0';
    *list += n;
}

static bool take_char(const char **list, char c)
{
    const bool found = **list == c;

    *list += found;
    return found;
}

bool kl_audited_field_next(const char **list, struct kl_audited_field *out)
{
    out->parent[0] = '\0';
    take_name(list, out->name);
    if (take_char(list, '.')) {
        memcpy(out->parent, out->name, sizeof out->parent);
        take_name(list, out->name);
    }
    memcpy(out->key, out->name, sizeof out->key);
    if (take_char(list, '=')) {
        take_name(list, out->key);
    }
    out->hidden = take_char(list, '?');
    (void)take_char(list, ' ');
    return out->name[0] != '\0';
}

static bool find_in(const char *list, const char *name, struct kl_audited_field *out)
{
    while (kl_audited_field_next(&list, out)) {
        if (strcmp(out->name, name) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_shown(const struct kl_record_writer *out, const char *name)
{
    struct kl_audited_field field;

    return find_in(out->fields, name, &field) && !field.hidden;
}

/* ---- fields of messages ---- */

static bool is_named(const ProtobufCFieldDescriptor *f, const char *name)
{
    return f->name[0] == name[0] && strcmp(f->name, name) == 0;
}

static const void *at(const ProtobufCMessage *message, unsigned offset)
{
    return (const uint8_t *)message + offset;
}

/* Returns the address of a field that is not repeated, or NULL. Messages have few fields, so this
 * scan costs less than protobuf-c's binary search. */
static const void *single(const ProtobufCMessage *message, const char *name, ProtobufCType type)
{
    for (unsigned i = 0; message != NULL && i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &message->descriptor->fields[i];

        if (f->type == type && is_named(f, name)) {
            return f->label == PROTOBUF_C_LABEL_REPEATED ? NULL : at(message, f->offset);
        }
    }
    return NULL;
}

const char *kl_message_text(const ProtobufCMessage *message, const char *field)
{
    const char *const *text = single(message, field, PROTOBUF_C_TYPE_STRING);

    return text == NULL || *text == NULL ? "" : *text;
}

const ProtobufCMessage *kl_message_child(const ProtobufCMessage *message, const char *field)
{
    const ProtobufCMessage *const *child = single(message, field, PROTOBUF_C_TYPE_MESSAGE);

    return child == NULL ? NULL : *child;
}

static size_t count_of(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *f)
{
    return *(const size_t *)at(message, f->quantifier_offset);
}

/* Returns the flag that says whether an update changes the field, such as set_expires for
 * expires_s, or NULL if there is no such flag. */
static const protobuf_c_boolean *switch_of(const ProtobufCMessage *message, const char *name)
{
    char flag[64] = "set_";
    size_t n = strlen(name);

    n -= n > 2 && strcmp(name + n - 2, "_s") == 0 ? 2 : 0;
    if (n >= sizeof flag - 4) {
        return NULL;
    }
    memcpy(flag + 4, name, n);
    return single(message, flag, PROTOBUF_C_TYPE_BOOL);
}

/* Returns true if the field has nothing to show, unless an update says that it changes it. */
static bool is_blank(const ProtobufCMessage *message, const ProtobufCFieldDescriptor *f)
{
    const void *value = at(message, f->offset);

    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        return count_of(message, f) == 0;
    }
    switch (f->type) {
    case PROTOBUF_C_TYPE_STRING:
        return **(const char *const *)value == '\0';
    case PROTOBUF_C_TYPE_BOOL:
        return !*(const protobuf_c_boolean *)value;
    case PROTOBUF_C_TYPE_UINT32:
        return *(const uint32_t *)value == 0 && !is_named(f, "group");
    case PROTOBUF_C_TYPE_UINT64:
        return *(const uint64_t *)value == 0;
    default:
        return true;
    }
}

static bool has_true_flag(const ProtobufCMessage *message)
{
    for (unsigned i = 0; message != NULL && i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &message->descriptor->fields[i];

        if (f->type == PROTOBUF_C_TYPE_BOOL && !is_blank(message, f)) {
            return true;
        }
    }
    return false;
}

/* ---- lines ---- */

static void write_line(struct kl_record_writer *out, bool last)
{
    char number[16];

    out->parts++;
    if (!last || out->parts > 1) {
        (void)snprintf(number, sizeof number, "%u", out->parts);
        (void)kl_audit_detail(&out->details, "part", number, 0);
    }
    if (out->truncated) {
        (void)kl_audit_detail(&out->details, "truncated", "true", 0);
    }
    out->record.details = &out->details;
    if (out->copy == NULL) {
        out->summarized = kl_audit_add(out->audit, out->batch, &out->record);
    } else if (out->copied == KL_OK) {
        out->copied = kl_audit_format_copy(&out->record, out->node_id, out->copy);
    }
    out->details.len = 0;
}

void kl_details_next_line(struct kl_record_writer *out)
{
    if (out->may_continue &&
        (out->copy == NULL || out->copy->len + 2 * KL_AUDIT_LINE_MAX <= out->copy->max)) {
        write_line(out, false);
    } else {
        out->truncated = true;
    }
}

void kl_details_add(struct kl_record_writer *out, const char *key, const char *value)
{
    /* Any one value fits into an empty line, so this ends after the second attempt. */
    while (
        value[0] != '\0' && !out->truncated &&
        !kl_audit_detail(&out->details, key, value, SPARE + (out->copy == NULL ? 0 : COPY_SPARE))) {
        kl_details_next_line(out);
    }
}

void kl_details_end(struct kl_record_writer *out)
{
    write_line(out, true);
}

/* ---- requests ---- */

/* Returns the length of the text after JSON escaping. The text must have no control characters. */
static size_t escaped_len(const char *text)
{
    size_t n = 0;

    for (; *text != '\0'; text++) {
        n += *text == '"' || *text == '\\' ? 2 : 1;
    }
    return n;
}

/* Joins the words with commas. A long list continues under the same key in the next line. */
static void add_words(struct kl_record_writer *out, const char *key, char *const *words, size_t n)
{
    char list[KL_AUDIT_VALUE_MAX + 64] = "";
    size_t len = 0;

    for (size_t i = 0; i < n && !out->truncated; i++) {
        if (len != 0 && escaped_len(list) + 1 + escaped_len(words[i]) > KL_AUDIT_VALUE_MAX) {
            kl_details_add(out, key, list);
            kl_details_next_line(out);
            len = 0;
        }
        (void)snprintf(list + len, sizeof list - len, "%s%s", len == 0 ? "" : ",", words[i]);
        len += strlen(list + len);
    }
    kl_details_add(out, key, list);
}

static void add_number(struct kl_record_writer *out, const ProtobufCFieldDescriptor *f,
                       const void *value, bool even_zero)
{
    const uint64_t n = f->type == PROTOBUF_C_TYPE_UINT64 ? *(const uint64_t *)value
                       : f->type == PROTOBUF_C_TYPE_UINT32
                           ? *(const uint32_t *)value
                           : *(const protobuf_c_boolean *)value != 0;
    char text[24];

    /* A `group` of 0 is recorded, because it means the metadata group. */
    if ((n == 0 && !even_zero && strcmp(f->name, "group") != 0) ||
        is_in(left_out, COUNT(left_out), f->name) || strncmp(f->name, "set_", 4) == 0) {
        return;
    }
    (void)snprintf(text, sizeof text, "%" PRIu64, n);
    kl_details_add(out, f->name,
                   f->type != PROTOBUF_C_TYPE_BOOL ? text
                   : n != 0                        ? "true"
                                                   : "false");
}

static void add_text(struct kl_record_writer *out, const ProtobufCMessage *message,
                     const char *name, const char *text)
{
    struct kl_audited_field field;

    /* The value of a federated credential means nothing without its claim. */
    if (text[0] == '\0' ||
        (strcmp(name, "value") == 0 && kl_message_text(message, "claim")[0] == '\0')) {
        return;
    }
    if (find_in(out->fields, name, &field) || find_in("vault name", name, &field)) {
        kl_details_add(out, field.key, field.hidden ? "(hidden)" : text);
    }
}

/* Adds one field, without descending into a nested message. */
static void add_field(struct kl_record_writer *out, const ProtobufCMessage *message,
                      const ProtobufCFieldDescriptor *f)
{
    const protobuf_c_boolean *set = switch_of(message, f->name);
    const void *value = at(message, f->offset);
    const bool repeated = f->label == PROTOBUF_C_LABEL_REPEATED;

    if (set != NULL && !*set) {
        return; /* The update does not change this field, so the handler ignores it too. */
    }
    if (!repeated && (f->type == PROTOBUF_C_TYPE_UINT32 || f->type == PROTOBUF_C_TYPE_UINT64 ||
                      f->type == PROTOBUF_C_TYPE_BOOL)) {
        add_number(out, f, value, set != NULL);
    } else if (set != NULL) {
        kl_details_add(out, f->name, "(changed)");
    } else if (!repeated && f->type == PROTOBUF_C_TYPE_STRING) {
        add_text(out, message, f->name, *(const char *const *)value);
    } else if (f->type == PROTOBUF_C_TYPE_STRING && is_shown(out, f->name)) {
        add_words(out, f->name, *(char *const *const *)value, count_of(message, f));
    }
}

static void add_fields(struct kl_record_writer *out, const ProtobufCMessage *message, bool in_vault)
{
    /* Without a flag such as set_expires, the costly lookups for blank fields can be skipped. */
    const bool may_clear = has_true_flag(message);

    for (unsigned i = 0; message != NULL && i < message->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &message->descriptor->fields[i];

        if ((may_clear || !is_blank(message, f)) &&
            !(in_vault && (is_named(f, "vault") || is_named(f, "name")))) {
            add_field(out, message, f);
        }
    }
}

static void add_nested(struct kl_record_writer *out, const ProtobufCMessage *request,
                       const ProtobufCFieldDescriptor *f)
{
    const protobuf_c_boolean *set = switch_of(request, f->name);
    const ProtobufCMessage *const *list;

    if (!is_shown(out, f->name) || (set != NULL && !*set)) {
        return;
    }
    if (f->label != PROTOBUF_C_LABEL_REPEATED) {
        const ProtobufCMessage *child = kl_message_child(request, f->name);

        add_fields(out, kl_message_child(child, "settings"), false); /* of a FirewallChange */
        add_fields(out, child, false);
        return;
    }
    list = *(const ProtobufCMessage *const *const *)at(request, f->offset);
    for (size_t i = 0; i < count_of(request, f) && !out->truncated; i++) {
        if (i != 0) {
            kl_details_next_line(out);
        }
        add_fields(out, list[i], false);
    }
}

void kl_details_of_request(struct kl_record_writer *out, const ProtobufCMessage *request,
                           const char *fields, bool in_vault)
{
    out->fields = fields;
    add_fields(out, request, in_vault);
    for (unsigned i = 0; fields[0] != '\0' && request != NULL && i < request->descriptor->n_fields;
         i++) {
        if (request->descriptor->fields[i].type == PROTOBUF_C_TYPE_MESSAGE) {
            add_nested(out, request, &request->descriptor->fields[i]);
        }
    }
}

/* ---- responses ---- */

void kl_details_of_response(struct kl_record_writer *out, const ProtobufCMessage *response,
                            const char *fields)
{
    struct kl_audited_field field;

    while (fields[0] != '\0' && kl_audited_field_next(&fields, &field)) {
        const ProtobufCMessage *from =
            field.parent[0] == '\0' ? response : kl_message_child(response, field.parent);

        kl_details_add(out, field.key, kl_message_text(from, field.name));
    }
}
