/* Formats audit records as JSON lines in the kluis and Azure formats. */
#include "server/audit/line.h"

#include "common/names.h"
#include "common/proxies.h"
#include "common/span.h"
#include "proto/methods.h"

#include <assert.h>
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

enum {
    KLUIS_FIELD_MAX = 512, /* Maximum bytes of one escaped string in the kluis format. */
    /* The Azure format has more members, so its strings must be shorter for a line to fit. */
    AZURE_FIELD_MAX = 400,
    ID_FIELD_MAX = 64, /* Enough for a UUID or 32 hex digits. */
};

/* Checks that a line fits with every string at its maximum length. The details use the remaining
 * space. */
static_assert(6 * (KLUIS_FIELD_MAX + 20) + 3 * ID_FIELD_MAX + 300 < KL_AUDIT_LINE_MAX,
              "the longest line in the kluis format must fit into KL_AUDIT_LINE_MAX");
static_assert(5 * AZURE_FIELD_MAX + 3 * ID_FIELD_MAX + 1300 < KL_AUDIT_LINE_MAX,
              "the longest line in the Azure format must fit into KL_AUDIT_LINE_MAX");

struct text {
    char *at;
    const char *end;
};

/* ---- pieces ---- */

/* Inlining lets the compiler measure and copy string literals without a call. */
#define INLINE inline __attribute__((always_inline))

static INLINE void put_bytes(struct text *t, const char *p, size_t n)
{
    assert(n <= (size_t)(t->end - t->at));
    memcpy(t->at, p, n);
    t->at += n;
}

static INLINE void put(struct text *t, const char *words)
{
    put_bytes(t, words, strlen(words));
}

static void put_number(struct text *t, uint64_t n)
{
    char digits[20];
    size_t at = sizeof digits;

    do {
        digits[--at] = (char)('0' + n % 10);
        n /= 10;
    } while (n != 0);
    put_bytes(t, digits + at, sizeof digits - at);
}

/* Writes a time as "2026-01-02T03:04:05.678Z", or nothing if it is after the year 9999. */
static void put_time(struct text *t, uint64_t time_ms)
{
    /* Each thread keeps the text of the second that it formatted last. */
    static _Thread_local char text[sizeof "2026-01-02T03:04:05."];
    static _Thread_local time_t formatted = -1;
    const time_t seconds = (time_t)(time_ms / 1000u);
    const unsigned ms = (unsigned)(time_ms % 1000u);
    const char rest[] = {(char)('0' + ms / 100), (char)('0' + ms / 10 % 10), (char)('0' + ms % 10),
                         'Z'};
    struct tm utc;

    if (seconds != formatted) {
        if (gmtime_r(&seconds, &utc) == NULL || utc.tm_year > 9999 - 1900) {
            return;
        }
        (void)strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%S.", &utc);
        formatted = seconds;
    }
    put_bytes(t, text, sizeof text - 1);
    put_bytes(t, rest, sizeof rest);
}

void kl_line_time(uint64_t time_ms, char out[KL_AUDIT_TIME_LEN + 1])
{
    struct text t = {.at = out, .end = out + KL_AUDIT_TIME_LEN};

    put_time(&t, time_ms);
    out[t.at - out] = '\0';
}

/* Writes one byte of a JSON string to `out`, escaped if necessary (RFC 8259, 7), and returns the
 * length. */
static size_t escape(unsigned char c, bool utf8, char out[8])
{
    if (c == '"' || c == '\\') {
        out[0] = '\\';
        out[1] = (char)c;
        return 2;
    }
    if (c < 0x20 || c == 0x7f) {
        return (size_t)snprintf(out, 8, "\\u%04x", c);
    }
    if (c >= 0x80 && !utf8) {
        memcpy(out, "\\ufffd", 6);
        return 6;
    }
    out[0] = (char)c;
    return 1;
}

static bool needs_no_escape(uint8_t c)
{
    return c >= ' ' && c <= '~' && c != '"' && c != '\\';
}

/* Writes n bytes and returns true if none needs an escape. The copy is padded, so that vector
 * instructions can check all of it. */
static bool put_plain(struct text *t, const char *text, size_t n)
{
    const size_t padded = (n + KL_SPAN_BLOCK - 1) / KL_SPAN_BLOCK * KL_SPAN_BLOCK;

    if (n + KL_SPAN_BLOCK > (size_t)(t->end - t->at)) {
        return false;
    }
    memcpy(t->at, text, n);
    memset(t->at + n, ' ', KL_SPAN_BLOCK);
    if (kl_span(kl_bytes_of(t->at, padded), needs_no_escape) != padded) {
        return false;
    }
    t->at += n;
    return true;
}

/* Writes the escaped contents of a JSON string, truncated between characters to at most `max`
 * bytes. `text` may be NULL. */
static void put_escaped(struct text *t, const char *text, size_t max)
{
    const char *const whole = text == NULL ? "" : text;
    const size_t n = strnlen(whole, max);
    char field[KLUIS_FIELD_MAX + 16];
    size_t len = 0;
    bool utf8;

    if (n <= max - 8 && put_plain(t, whole, n)) {
        return;
    }
    utf8 = kl_text_check(whole, max) == KL_OK;
    for (text = whole; *text != '\0'; text++) {
        unsigned char c = (unsigned char)*text;

        if (len >= max - 8 && (!utf8 || (c & 0xc0) != 0x80)) {
            memcpy(field + len, "...", 3);
            len += 3;
            break;
        }
        len += escape(c, utf8, field + len);
    }
    put_bytes(t, field, len);
}

/* Writes a string member. `before` holds the comma, the key and the opening quote. */
static INLINE void put_string(struct text *t, const char *before, const char *text, size_t max)
{
    put(t, before);
    put_escaped(t, text, max);
    put(t, "\"");
}

/* ---- unique ids and details ---- */

bool kl_audit_detail(struct kl_audit_details *details, const char *key, const char *value,
                     size_t spare)
{
    char member[KL_OPERATION_MAX + KLUIS_FIELD_MAX + 16];
    struct text t = {.at = member, .end = member + sizeof member};
    const size_t comma = details->len != 0;
    size_t len;

    put(&t, "\"");
    put(&t, key);
    put(&t, "\":\"");
    /* No value can look like a key, because its quotes are escaped. */
    if (comma != 0 &&
        memmem(details->json, details->len, member, (size_t)(t.at - member)) != NULL) {
        return true;
    }
    put_string(&t, "", value, KLUIS_FIELD_MAX);
    len = (size_t)(t.at - member);
    if (details->len + comma + len + spare > sizeof details->json) {
        return false;
    }
    memcpy(details->json + details->len, ",", comma);
    memcpy(details->json + details->len + comma, member, len);
    details->len += comma + len;
    return true;
}

/* Writes a member only if the id is known. */
static INLINE void put_known(struct text *t, const char *before, const char *id)
{
    if (id != NULL && id[0] != '\0') {
        put_string(t, before, id, ID_FIELD_MAX);
    }
}

/* Writes the details, which come last in a line. Released verifiers reject overlong lines, so
 * details that do not fit are replaced by "truncated". */
static void put_details(struct text *t, const struct kl_audit_details *details)
{
    enum { FRAME = 24 }; /* Bytes for the key, the braces and the end of the line. */

    if (details == NULL || details->len == 0) {
        return;
    }
    put(t, ",\"details\":{");
    if (details->len + FRAME <= (size_t)(t->end - t->at)) {
        put_bytes(t, details->json, details->len);
    } else {
        put(t, "\"truncated\":\"true\"");
    }
    put(t, "}");
}

/* ---- the kluis format ---- */

/* Writes the members with which every line about a call starts. */
static void put_call(struct text *t, const struct kl_audit_record *r)
{
    put(t, "{\"time\":\"");
    put_time(t, r->time_ms);
    put_string(t, "\",\"principal\":\"", r->principal, KLUIS_FIELD_MAX);
    put_string(t, ",\"remote\":\"", r->remote, KLUIS_FIELD_MAX);
    put_string(t, ",\"method\":\"", r->method, KLUIS_FIELD_MAX);
    put_string(t, ",\"subject\":\"", r->subject, KLUIS_FIELD_MAX);
    put_string(t, ",\"status\":\"", r->status, KLUIS_FIELD_MAX);
}

static void put_kluis(struct text *t, const struct kl_audit_record *r)
{
    put_call(t, r);
    put(t, ",\"duration_us\":");
    put_number(t, r->duration_us);
    put_string(t, ",\"request_id\":\"", r->request_id, KLUIS_FIELD_MAX);
    put(t, r->caller_gone ? ",\"caller_gone\":true" : "");
    put_known(t, ",\"principal_id\":\"", r->principal_id);
    put_known(t, ",\"app_id\":\"", r->app_id);
    put_known(t, ",\"vault_id\":\"", r->vault_id);
    put_details(t, r->details);
}

/* ---- the Azure format ---- */

const char *kl_audit_operation(const char *method, char name[KL_OPERATION_MAX])
{
    const struct kl_method *row = kl_method_find(method);
    const char *dot = strrchr(method, '.');
    size_t n;

    if (row != NULL) {
        (void)snprintf(name, KL_OPERATION_MAX, "%s", row->audit_name);
        return kl_services[row->service].collection;
    }
    /* Offline commands such as "kluisd/Recover", and methods of later releases, have no row. */
    method = dot == NULL ? method : dot + 1;
    n = strcspn(method, "/");
    (void)snprintf(name, KL_OPERATION_MAX, "%.*s%s", (int)n, method,
                   method + n + (method[n] == '/'));
    return NULL;
}

/* Returns the reason phrase of an HTTP status code. */
static const char *reason(unsigned http_code)
{
    static const struct {
        unsigned code;
        const char *text;
    } reasons[] = {
        {200, "OK"},
        {400, "Bad Request"},
        {401, "Unauthorized"},
        {403, "Forbidden"},
        {404, "Not Found"},
        {409, "Conflict"},
        {413, "Payload Too Large"},
        {429, "Too Many Requests"},
        {499, "Client Closed Request"},
        {501, "Not Implemented"},
        {503, "Service Unavailable"},
        {504, "Gateway Timeout"},
        {507, "Insufficient Storage"},
    };

    for (size_t i = 0; i < sizeof reasons / sizeof reasons[0]; i++) {
        if (reasons[i].code == http_code) {
            return reasons[i].text;
        }
    }
    return "Internal Server Error";
}

/* Writes resourceId, with the vault from the subject "vault/name" in capitals, as Azure does. */
static void put_resource(struct text *t, const char *subject)
{
    char vault[KL_VAULT_NAME_MAX + 1] = "";

    for (size_t i = 0; subject != NULL && i < KL_VAULT_NAME_MAX && subject[i] != '\0'; i++) {
        if (subject[i] == '/') {
            break;
        }
        vault[i] = (char)toupper((unsigned char)subject[i]);
        vault[i + 1] = '\0';
    }
    put_string(t, ",\"resourceId\":\"/PROVIDERS/MICROSOFT.KEYVAULT/VAULTS/", vault,
               AZURE_FIELD_MAX);
}

/* Writes callerIpAddress: the host of "192.0.2.7:5000" or "[2001:db8::7]:5000". A value such as
 * "node 3" is written unchanged. */
static void put_address(struct text *t, const char *remote)
{
    const char *from = remote == NULL ? "" : kl_proxies_last_known(remote);
    const bool v6 = from[0] == '[';
    char address[64];

    from += v6;
    (void)snprintf(address, sizeof address, "%.*s", (int)strcspn(from, v6 ? "]" : ":"), from);
    put_string(t, ",\"callerIpAddress\":\"", address, AZURE_FIELD_MAX);
}

/* Writes correlationId: the request id formatted as a GUID, or "" if there is none. */
static void put_correlation(struct text *t, const char *id)
{
    put(t, ",\"correlationId\":\"");
    for (size_t i = 0; id[i] != '\0'; i++) {
        put(t, i == 8 || i == 12 || i == 16 || i == 20 ? "-" : "");
        put_bytes(t, &id[i], 1);
    }
    put(t, "\"");
}

/* Opens `properties` and writes its id, such as "kluis://team/secrets/db". A subject outside any
 * vault is written unchanged. */
static void put_id(struct text *t, const char *subject, const char *collection)
{
    const size_t vault = subject == NULL ? 0 : strcspn(subject, "/");

    put(t, ",\"properties\":{\"id\":\"");
    if (collection == NULL) {
        put_escaped(t, subject == NULL ? "" : subject, AZURE_FIELD_MAX);
    } else if (vault != 0) {
        char id[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 64];

        (void)snprintf(id, sizeof id, "kluis://%.*s%s%s%s", (int)vault, subject,
                       collection[0] == '\0' ? "" : "/", collection, subject + vault);
        put_escaped(t, id, AZURE_FIELD_MAX);
    }
    put(t, "\"");
}

static void put_head(struct text *t, uint64_t time_ms, const char *subject, const char *operation)
{
    put(t, "{\"time\":\"");
    put_time(t, time_ms);
    put(t, "\"");
    put_resource(t, subject);
    put(t, ",\"operationName\":\"");
    put_escaped(t, operation, KL_OPERATION_MAX + 8);
    put(t, "\",\"operationVersion\":\"kluis.v1\",\"category\":\"AuditEvent\"");
}

/* Writes Azure's members of a record and leaves the `properties` object open. */
static void put_azure(struct text *t, const struct kl_audit_record *r)
{
    const struct kl_status_info *status =
        kl_status_info(kl_status_from_name(r->status == NULL ? "" : r->status));
    const bool ok = status->status == KL_OK;
    char operation[KL_OPERATION_MAX];
    const char *collection = kl_audit_operation(r->method == NULL ? "" : r->method, operation);

    put_head(t, r->time_ms, collection == NULL ? NULL : r->subject, operation);
    put(t, ok ? ",\"resultType\":\"Success\"" : ",\"resultType\":\"Failed\"");
    put_string(t, ",\"resultSignature\":\"", reason(status->http_code), AZURE_FIELD_MAX);
    put_string(t, ",\"resultDescription\":\"", ok ? "" : status->text, AZURE_FIELD_MAX);
    put(t, ",\"durationMs\":\"");
    put_number(t, r->duration_us / 1000);
    put(t, "\"");
    put_address(t, r->remote);
    put_correlation(t, r->request_id);
    put_string(t,
               ",\"identity\":{\"claim\":{"
               "\"http://schemas.microsoft.com/identity/claims/objectidentifier\":\"",
               r->principal_id, ID_FIELD_MAX);
    put_string(t, ",\"appid\":\"", r->app_id, ID_FIELD_MAX);
    put_string(t, ",\"http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn\":\"", r->principal,
               AZURE_FIELD_MAX);
    put(t, "}}");
    put_id(t, r->subject, collection);
    put_string(t, ",\"clientInfo\":\"", r->client_info, AZURE_FIELD_MAX);
    put_string(t, ",\"requestUri\":\"", r->method, AZURE_FIELD_MAX);
    put(t, ",\"httpStatusCode\":");
    put_number(t, status->http_code);
    put_string(t, ",\"status\":\"", status->name, AZURE_FIELD_MAX);
}

/* Writes the members that only kluis has, and closes `properties`. */
static void put_more(struct text *t, const struct kl_audit_record *r)
{
    put(t, ",\"durationUs\":");
    put_number(t, r->duration_us);
    put_string(t, ",\"requestId\":\"", r->request_id, AZURE_FIELD_MAX);
    if (r->group != 0 || r->index != 0) {
        put(t, ",\"group\":");
        put_number(t, r->group);
    }
    if (r->index != 0) {
        put(t, ",\"index\":");
        put_number(t, r->index);
    }
    put(t, r->caller_gone ? ",\"callerGone\":true" : "");
    put_known(t, ",\"vaultId\":\"", r->vault_id);
    put_details(t, r->details);
    put(t, "}");
}

/* ---- lines ---- */

static struct text begin(kl_audit_line out)
{
    return (struct text){.at = out, .end = out + KL_AUDIT_LINE_MAX};
}

static size_t end(struct text *t, const char *out)
{
    put(t, "}\n");
    return (size_t)(t->at - out);
}

size_t kl_line_record(enum kl_audit_format format, const struct kl_audit_record *record,
                      kl_audit_line out)
{
    struct text t = begin(out);

    if (format == KL_AUDIT_AZURE) {
        put_azure(&t, record);
        put_more(&t, record);
    } else {
        put_kluis(&t, record);
    }
    return end(&t, out);
}

size_t kl_line_refused(enum kl_audit_format format, const struct kl_refused *refused,
                       kl_audit_line out)
{
    const struct kl_audit_record last = {.time_ms = refused->time_ms,
                                         .remote = refused->host,
                                         .method = refused->method,
                                         .status = refused->status};
    struct text t = begin(out);

    if (format == KL_AUDIT_AZURE) {
        put_azure(&t, &last);
    } else {
        put_call(&t, &last);
    }
    put(&t, ",\"refused\":");
    put_number(&t, refused->count);
    put(&t, ",\"since\":\"");
    put_time(&t, refused->since_ms);
    put(&t, format == KL_AUDIT_AZURE ? "\"}" : "\"");
    return end(&t, out);
}

size_t kl_line_lost(enum kl_audit_format format, uint64_t time_ms, uint64_t lost, uint64_t since_ms,
                    kl_audit_line out)
{
    struct text t = begin(out);

    if (format == KL_AUDIT_AZURE) {
        put_head(&t, time_ms, NULL, "AuditRecordsLost");
        put(&t, ",\"properties\":{\"lost\":");
    } else {
        put(&t, "{\"time\":\"");
        put_time(&t, time_ms);
        put(&t, "\",\"lost\":");
    }
    put_number(&t, lost);
    if (since_ms != 0) {
        put(&t, ",\"since\":\"");
        put_time(&t, since_ms);
        put(&t, "\"");
    }
    put(&t, format == KL_AUDIT_AZURE ? "}" : "");
    return end(&t, out);
}

size_t kl_line_first(struct kl_bytes lines, kl_audit_line out)
{
    const size_t most = lines.len < KL_AUDIT_LINE_MAX ? lines.len : KL_AUDIT_LINE_MAX;
    const char *after = most == 0 ? NULL : memccpy(out, lines.ptr, '\n', most);

    return after == NULL ? 0 : (size_t)(after - out);
}
