/* Implements the JSON, paging and error helpers that data.h describes. */
#include "server/gateway/keyvault/data.h"

#include "common/alloc.h"
#include "common/base64.h"
#include "common/names.h"
#include "common/span.h"
#include "server/crypto/backup/blob.h"
#include "server/gateway/if_match.h"
#include "server/handlers/objects/conditions.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

/* ---- reading ---- */

void kl_data_wrong(struct kl_exchange *x, const char *name, const char *wanted)
{
    struct kl_wrong *wrong = &x->wrong;

    if (wrong->name == NULL) {
        *wrong = (struct kl_wrong){name, wanted};
    }
}

void kl_data_refuse_external_key(struct kl_exchange *x, const json_t *attributes)
{
    if (!kl_json_is_empty(kl_data_get(x, attributes, "external_key externalKey"))) {
        kl_data_wrong(x, "external_key",
                      "omitted, because kluis cannot use a key in an external key manager");
    }
}

bool kl_data_is_wrong(struct kl_exchange *x)
{
    const struct kl_wrong *wrong = &x->wrong;

    if (x->reader.no_memory) {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
        return true;
    }
    if (wrong->name == NULL) {
        return false;
    }
    kl_gate_refuse(x, 400, "BadParameter", NULL, "Property %s has an invalid value: it must be %s.",
                   wrong->name, wrong->wanted);
    return true;
}

bool kl_data_given(const json_t *in, const char *name)
{
    return kl_json_key(in, name) != NULL;
}

static void note_twice(struct kl_exchange *x)
{
    if (x->reader.twice != NULL && x->wrong.name == NULL) {
        kl_data_wrong(x, kl_gate_text(x, "%s", x->reader.twice),
                      "given only once, and property names are not case-sensitive");
    }
}

json_t *kl_data_get(struct kl_exchange *x, const json_t *in, const char *name)
{
    json_t *value = kl_json_get(&x->reader, in, name);

    note_twice(x);
    return value;
}

void kl_data_accept(struct kl_exchange *x, const json_t *in, const char *names)
{
    kl_json_accept(&x->reader, in, names);
    note_twice(x);
}

void kl_data_refuse_unread(struct kl_exchange *x, const json_t *in)
{
    struct kl_json_unread unread;

    if (kl_json_unread(&x->reader, in, &unread)) {
        x->unread = kl_gate_text(x, "%s", unread.path);
        kl_data_wrong(
            x, x->unread,
            "removed, because it is not supported, and ignoring it could drop a restriction");
    }
}

/* Returns a property's value, or NULL if it is absent or null. */
static const json_t *non_null(struct kl_exchange *x, const json_t *in, const char *name)
{
    const json_t *value = kl_data_get(x, in, name);

    return json_is_null(value) ? NULL : value;
}

const json_t *kl_data_object(struct kl_exchange *x, const json_t *in, const char *name)
{
    const json_t *value = non_null(x, in, name);

    if (value != NULL && !json_is_object(value)) {
        kl_data_wrong(x, name, "an object");
        value = NULL;
    }
    return value; /* Callers may pass NULL on as an object without properties. */
}

/* jansson rejects zero bytes in strings, so the C string is the whole value. */
void kl_data_text(struct kl_exchange *x, const json_t *in, const char *name, char **out)
{
    const json_t *value = non_null(x, in, name);

    if (value != NULL && !json_is_string(value)) {
        kl_data_wrong(x, name, "a string");
    } else if (value != NULL) {
        /* Dropping const is safe: the string is only serialised. */
        *out = (char *)(uintptr_t)json_string_value(value);
    }
}

void kl_data_bool(struct kl_exchange *x, const json_t *in, const char *name, bool *out)
{
    const json_t *value = non_null(x, in, name);

    if (value != NULL && !json_is_boolean(value)) {
        kl_data_wrong(x, name, "true or false");
    } else if (value != NULL) {
        *out = json_is_true(value);
    }
}

void kl_data_number(struct kl_exchange *x, const json_t *in, const char *name, uint64_t max,
                    uint64_t *out)
{
    const json_t *value = non_null(x, in, name);

    if (value == NULL) {
        return;
    }
    if (!json_is_integer(value) || json_integer_value(value) < 0 ||
        (uint64_t)json_integer_value(value) > max) {
        kl_data_wrong(x, name,
                      kl_gate_text(x, "an integer from 0 to %llu", (unsigned long long)max));
        return;
    }
    *out = (uint64_t)json_integer_value(value);
}

void kl_data_bytes(struct kl_exchange *x, const json_t *in, const char *name,
                   ProtobufCBinaryData *out)
{
    const json_t *value = non_null(x, in, name);
    const size_t n = json_string_length(value);

    if (value == NULL) {
        return;
    }
    out->data = kl_arena_alloc(&x->arena, n / 4 * 3 + 3);
    if (!json_is_string(value) || out->data == NULL ||
        !kl_base64url_decode(kl_bytes_of(json_string_value(value), n), out->data, &out->len)) {
        kl_data_wrong(x, name, "a base64url string");
    }
}

void kl_data_texts(struct kl_exchange *x, const json_t *in, const char *name, size_t *n,
                   char ***out)
{
    const json_t *list = non_null(x, in, name);
    const size_t count = json_array_size(list);
    char **texts;

    if (list == NULL) {
        return;
    }
    texts = kl_arena_array(&x->arena, count + 1, sizeof *texts);
    if (!json_is_array(list) || texts == NULL) {
        kl_data_wrong(x, name, "an array of strings");
        return;
    }
    for (size_t i = 0; i < count; i++) {
        const json_t *value = json_array_get(list, i);

        if (!json_is_string(value)) {
            kl_data_wrong(x, name, "an array of strings");
            return;
        }
        texts[i] = (char *)(uintptr_t)json_string_value(value);
    }
    *out = texts;
    *n = count;
}

void kl_data_tags(struct kl_exchange *x, const json_t *in, size_t *n, Kluis__V1__Tag ***out)
{
    const json_t *tags = kl_data_object(x, in, "tags");
    const size_t count = json_object_size(tags);
    Kluis__V1__Tag *each = kl_arena_array(&x->arena, count + 1, sizeof *each);
    Kluis__V1__Tag **list = kl_arena_array(&x->arena, count + 1, sizeof *list);
    const char *key;
    json_t *value;

    kl_data_accept(x, in, "tags");
    *n = 0;
    if (each == NULL || list == NULL) {
        return;
    }
    json_object_foreach((json_t *)(uintptr_t)tags, key, value)
    {
        if (!json_is_string(value)) {
            kl_data_wrong(x, "tags", "an object of strings");
            *n = 0; /* Reset the count, because *out has not been set. */
            return;
        }
        each[*n] = (Kluis__V1__Tag)KLUIS__V1__TAG__INIT;
        each[*n].key = (char *)(uintptr_t)key;
        each[*n].value = (char *)(uintptr_t)json_string_value(value);
        list[*n] = &each[*n];
        ++*n;
    }
    *out = list;
}

Kluis__V1__PreviousValues *kl_data_previous(struct kl_exchange *x)
{
    const json_t *in = kl_data_object(x, x->json, "previous");
    Kluis__V1__PreviousValues *out =
        in == NULL ? NULL : kl_arena_message(&x->arena, &kluis__v1__previous_values__descriptor);

    if (out != NULL) {
        kl_data_tags(x, in, &out->n_tags, &out->tags);
        kl_data_number(x, in, "nbf", INT64_MAX, &out->not_before_s);
        kl_data_number(x, in, "exp", INT64_MAX, &out->expires_s);
    }
    return out;
}

const char *kl_data_time_etag(struct kl_exchange *x, uint64_t updated_ms)
{
    return updated_ms != 0 && kl_nodes_know_settings_conditions(x->o->node)
               ? kl_gate_text(x, "ETag: \"%" PRIu64 "\"\r\n", updated_ms)
               : "";
}

uint64_t kl_data_if_updated(struct kl_exchange *x)
{
    const char *match[KL_HTTP_HEADERS_MAX];
    const size_t matches = kl_http_headers(x->head, "If-Match", match);
    struct kl_if_match tags;
    uint64_t ms = UINT64_MAX; /* No object has this time, so weak tags alone never match. */

    if (matches == 0) {
        return 0;
    }
    if (matches > 1 || !kl_if_match_parse(x, match[0], "", &tags) || tags.n > 1 ||
        (tags.n == 1 && kl_number_parse(tags.tag, 1, UINT64_MAX, &ms) != KL_OK)) {
        kl_data_wrong(x, "If-Match", "one ETag of the key or the policy, between double quotes");
    }
    return ms;
}

bool kl_data_is_among(const char *word, const char *list)
{
    const size_t n = strlen(word);

    while (*list != '\0') {
        const size_t len = strcspn(list, " ");

        if (len == n && memcmp(list, word, n) == 0) {
            return true;
        }
        list += len + (list[len] == ' ');
    }
    return false;
}

/* ---- writing ---- */

const char *kl_data_concat(struct kl_exchange *x, const char *const *parts)
{
    enum { USUAL_SIZE = 128 };
    char *text = kl_arena_alloc(&x->arena, USUAL_SIZE);
    const size_t len = text == NULL ? 0 : kl_concat(text, USUAL_SIZE, parts);

    if (len >= USUAL_SIZE) {
        text = kl_arena_alloc(&x->arena, len + 1);
        if (text != NULL) {
            (void)kl_concat(text, len + 1, parts);
        }
    }
    return text == NULL ? "" : text;
}

bool kl_data_set(json_t *to, const char *name, json_t *value)
{
    return json_object_setn_new_nocheck(to, name, strlen(name), value) == 0;
}

static bool is_ascii(uint8_t c)
{
    return c < 0x80;
}

json_t *kl_data_string(struct kl_bytes text)
{
    const char *start = text.len == 0 ? "" : (const char *)text.ptr;

    /* jansson's check for UTF-8 is slow, and ASCII does not need it. */
    return kl_span(text, is_ascii) == text.len ? json_stringn_nocheck(start, text.len)
                                               : json_stringn(start, text.len);
}

const char *kl_data_id(struct kl_exchange *x, const char *plural, const char *name,
                       const char *version)
{
    return kl_data_concat(x, KL_PARTS("https://", x->vault, ".", x->host.name, x->port, "/", plural,
                                      "/", name, version[0] == '\0' ? "" : "/", version));
}

static void add_time(json_t *to, const char *name, uint64_t seconds)
{
    if (seconds != 0) {
        (void)kl_data_set(to, name, json_integer((json_int_t)seconds));
    }
}

char *kl_data_arg(const struct kl_exchange *x, size_t i)
{
    /* Dropping const is safe: the string is only serialised. */
    return (char *)(uintptr_t)x->args[i];
}

json_t *kl_data_attributes(const Kluis__V1__Attributes *a)
{
    json_t *out = json_object();

    if (!kl_data_set(out, "enabled", json_boolean(a != NULL && a->enabled))) {
        json_decref(out);
        return NULL;
    }
    if (a == NULL) {
        return out;
    }
    add_time(out, "nbf", a->not_before_s);
    add_time(out, "exp", a->expires_s);
    add_time(out, "chainExp", a->chain_end_s < a->expires_s ? a->chain_end_s : 0);
    add_time(out, "created", a->created_ms / 1000);
    add_time(out, "updated", a->updated_ms / 1000);
    (void)kl_data_set(out, "recoveryLevel", kl_data_string(kl_bytes_str(a->recovery_level)));
    (void)kl_data_set(out, "recoverableDays", json_integer(a->recoverable_days));
    return out;
}

json_t *kl_data_tags_json(size_t n, Kluis__V1__Tag *const *tags)
{
    json_t *out = json_object();

    for (size_t i = 0; i < n; i++) {
        (void)json_object_set_new(out, tags[i]->key, json_string(tags[i]->value));
    }
    return out;
}

json_t *kl_data_bytes_json(ProtobufCBinaryData bytes)
{
    const size_t n = kl_base64url_len(bytes.len);
    char *text = kl_malloc(n + 1);
    json_t *out;

    if (text == NULL) {
        return NULL;
    }
    kl_base64url_encode(kl_bytes_of(bytes.data, bytes.len), text);
    out = json_stringn_nocheck(text, n);
    kl_wipe(text, n);
    kl_free(text);
    return out;
}

void kl_data_add_deleted(struct kl_exchange *x, json_t *to, const char *plural, const char *name,
                         uint64_t deleted_ms, uint64_t purge_ms)
{
    const char *among = kl_gate_text(x, "deleted%s", plural);

    (void)kl_data_set(to, "recoveryId", json_string(kl_data_id(x, among, name, "")));
    add_time(to, "deletedDate", deleted_ms / 1000);
    add_time(to, "scheduledPurgeDate", purge_ms / 1000);
}

/* ---- lists ---- */

bool kl_data_page(struct kl_exchange *x, uint32_t *page_size, char **page_token)
{
    const char *size = kl_gate_query(x, "maxresults");
    uint64_t n = KL_PAGE_DEFAULT;

    if (size[0] != '\0' && kl_number_parse(size, 1, KL_PAGE_DEFAULT, &n) != KL_OK) {
        kl_gate_refuse(x, 400, "BadParameter", NULL, "maxresults must be a number from 1 to 25.");
        return false;
    }
    *page_size = (uint32_t)n;
    *page_token = (char *)(uintptr_t)kl_gate_query(x, "$skiptoken");
    return true;
}

const char *kl_data_encode(struct kl_exchange *x, const char *text)
{
    static const char plain[] =
        "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-._~";
    static const char digits[] = "0123456789ABCDEF";
    char *out = kl_arena_alloc(&x->arena, strlen(text) * 3 + 1);
    size_t n = 0;

    for (; out != NULL && *text != '\0'; text++) {
        if (strchr(plain, *text) != NULL) {
            out[n++] = *text;
        } else {
            out[n++] = '%';
            out[n++] = digits[(unsigned char)*text >> 4];
            out[n++] = digits[(unsigned char)*text & 15];
        }
    }
    return out == NULL ? "" : out;
}

bool kl_data_newest_first(const struct kl_exchange *x)
{
    return strcmp(kl_gate_query(x, "$orderby"), "created desc") == 0;
}

void kl_data_answer_list(struct kl_exchange *x, json_t *values, const char *next_page_token)
{
    json_t *next = json_null();
    const char *host = kl_gate_vault_url(x, x->vault);
    const char *size = kl_gate_query(x, "maxresults");
    const char *search = kl_gate_query(x, "$search");
    const bool pending = strcasecmp(kl_gate_query(x, "includePending"), "true") == 0;

    if (next_page_token[0] != '\0') {
        next = json_string(kl_gate_text(
            x, "%s%s?api-version=%s&$skiptoken=%s%s%s%s%s%s%s", host, x->head->path, x->api,
            kl_data_encode(x, next_page_token), size[0] == '\0' ? "" : "&maxresults=", size,
            search[0] == '\0' ? "" : "&$search=", kl_data_encode(x, search),
            pending ? "&includePending=true" : "",
            kl_data_newest_first(x) ? "&$orderby=created%20desc" : ""));
    }
    kl_gate_answer(x, 200, "", json_pack("{s:o, s:o}", "value", values, "nextLink", next));
}

bool kl_data_wants_details(struct kl_exchange *x)
{
    return strcmp(kl_gate_query(x, "details"), "true") == 0;
}

/* ---- errors ---- */

struct words {
    const char *one, *plural, *upper, *absent;
};

static const struct words words[] = {
    [KL_DATA_SECRET] = {"secret", "secrets", "Secret", "SecretNotFound"},
    [KL_DATA_KEY] = {"key", "keys", "Key", "KeyNotFound"},
    [KL_DATA_CERTIFICATE] = {"certificate", "certificates", "Certificate", "CertificateNotFound"},
};

static void not_found(struct kl_exchange *x, enum kl_data_kind kind, bool deleted,
                      const Kluis__V1__Reply *reply)
{
    const struct words *w = &words[kind];
    const bool version = strcmp(kl_gate_field(reply), "version") == 0;

    if (deleted) {
        kl_gate_refuse(x, 404, w->absent, NULL, "Deleted %s not found: %s", w->upper, x->args[0]);
        return;
    }
    kl_gate_refuse(x, 404, w->absent, NULL,
                   "A %s with (name/id) %s%s%s was not found in this key vault. If you recently "
                   "deleted this %s you may be able to recover it using the correct recovery "
                   "command. For help resolving this issue, please see "
                   "https://go.microsoft.com/fwlink/?linkid=2125182",
                   w->one, x->args[0],
                   !version                      ? ""
                   : kind == KL_DATA_CERTIFICATE ? "/versions/"
                                                 : "/",
                   version ? x->args[1] : "", w->one);
}

static void forbidden(struct kl_exchange *x, const char *doing, const struct words *w,
                      const Kluis__V1__Reply *reply)
{
    if (strcmp(kl_gate_field(reply), "ca_permission") == 0) {
        kl_gate_refuse(x, 403, "Forbidden", "ForbiddenByPolicy", "Access denied: %s.",
                       kl_gate_explanation(reply));
        return;
    }
    kl_gate_refuse(x, 403, "Forbidden", "ForbiddenByPolicy",
                   "The user, group or application does not have %s %s permission on key vault "
                   "'%s'. For help resolving this issue, please see "
                   "https://go.microsoft.com/fwlink/?linkid=2125287",
                   w->plural, doing, x->vault);
}

/* Answers 400 for a backup blob that cannot be restored. Azure has a separate error code for a
 * damaged blob. */
static void refuse_blob(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply)
{
    const bool foreign = status == KL_BLOB_SUBSCRIPTION || status == KL_BLOB_GEOGRAPHY;
    const bool damaged =
        status == KL_BLOB_MALFORMED || status == KL_BLOB_TRUNCATED || status == KL_BLOB_TAMPERED;
    const char *text = kl_status_info(status)->text;
    const char *limit = kl_gate_explanation(reply);
    const bool detail = !foreign && limit[0] != '\0' && strcmp(limit, text) != 0;

    kl_gate_refuse(x, 400, damaged ? "Malformed backup blob" : "BadParameter", NULL, "%s%c%s%s%s.",
                   foreign ? "Cannot decrypt backup blob. " : "", text[0] - 'a' + 'A', text + 1,
                   detail ? ": " : "", detail ? limit : "");
}

/* Returns the name of the object inside the backup blob, because the path of a restore request has
 * no name. */
static const char *name_in_blob(struct kl_exchange *x)
{
    enum { TEXT_MAX = 1024 }; /* Enough base64 text to cover the blob's header. */
    const json_t *value = kl_data_get(x, x->json, "value");
    const size_t len = json_string_length(value);
    const struct kl_bytes text =
        kl_bytes_of(json_string_value(value), len < TEXT_MAX ? len : TEXT_MAX);
    uint8_t start[TEXT_MAX];
    struct kl_blob_head head;
    size_t n = 0;

    return kl_base64url_decode(text, start, &n) &&
                   kl_blob_peek(kl_bytes_of(start, n), &head) == KL_OK
               ? kl_gate_text(x, "%s", head.name)
               : "in this backup";
}

void kl_data_failed(struct kl_exchange *x, enum kl_data_kind kind, const char *doing, bool deleted,
                    enum kl_status status, const Kluis__V1__Reply *reply)
{
    const struct words *w = &words[kind];
    const char *name = x->args[0] == NULL ? "" : x->args[0];

    switch (status) {
    case KL_NOT_FOUND:
        not_found(x, kind, deleted, reply);
        return;
    case KL_VAULT_NOT_FOUND:
        kl_gate_refuse(x, 404, "VaultNotFound", NULL, "The vault %s does not exist.", x->vault);
        return;
    case KL_DELETED:
        kl_gate_refuse(x, 409, "Conflict", "ObjectIsDeletedButRecoverable",
                       "%s %s is currently in a deleted but recoverable state, and its name cannot "
                       "be reused; in this state, the %s can only be recovered or purged.",
                       w->upper, strcmp(doing, "restore") == 0 ? name_in_blob(x) : name, w->one);
        return;
    case KL_ALREADY_EXISTS:
        if (strcmp(doing, "restore") == 0) {
            kl_gate_refuse(x, 409, "Conflict", NULL,
                           "Conflict while restoring %s - %s already exists or concurrent access",
                           w->one, w->one);
        } else { /* The request tried to recover an object that is not deleted. */
            kl_gate_refuse(x, 400, "MethodNotAllowed", "RequestNotAllowedOnNonDeletedObject",
                           "%s exists already: %s", w->upper, name);
        }
        return;
    case KL_PURGE_PROTECTED:
        kl_gate_refuse(x, 403, "Forbidden", NULL,
                       "Operation \"purge\" is not allowed because purge protection is enabled for "
                       "this vault. Key Vault service will automatically purge it after the "
                       "retention period has passed.\r\nVault: %s",
                       x->vault);
        return;
    case KL_DISABLED:
        kl_gate_refuse(x, 403, "Forbidden",
                       kind == KL_DATA_SECRET ? "SecretDisabled"
                       : kind == KL_DATA_KEY  ? "KeyDisabled"
                                              : "CertificateDisabled",
                       "Operation %s is not allowed on a disabled %s.", doing, w->one);
        return;
    case KL_BLOB_MALFORMED:
    case KL_BLOB_FORMAT:
    case KL_BLOB_TRUNCATED:
    case KL_BLOB_TAMPERED:
    case KL_BLOB_KIND:
    case KL_BLOB_SUBSCRIPTION:
    case KL_BLOB_GEOGRAPHY:
        refuse_blob(x, status, reply);
        return;
    case KL_FORBIDDEN:
        if (strcmp(kl_gate_field(reply), "firewall") == 0) {
            kl_gate_failed(x, status, reply);
        } else {
            forbidden(x, doing, w, reply);
        }
        return;
    case KL_INVALID_ARGUMENT:
        if (strcmp(kl_gate_field(reply), "name") == 0) {
            kl_gate_refuse(x, 400, "BadParameter", NULL,
                           "The request URI contains an invalid name: %s", name);
            return;
        }
        kl_gate_failed(x, status, reply);
        return;
    default:
        kl_gate_failed(x, status, reply);
    }
}
