/* Checks and applies the filter of an audit search, names its gaps, and merges pages. */
#include "proto/audit_search.h"

#include "common/limits.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

enum { PRINCIPAL_MAX = 256, DETAIL_SIZE = 520 };

/* ---- reading a filter ---- */

const char *kl_audit_operation_name(size_t i)
{
#define AUDIT_NONE(name)
#define AUDIT_READ(name)       name,
#define AUDIT_WRITE(name)      name,
#define AUDIT_LOGIN(name)      name,
#define AUDIT_LONG_TERM(name)  name,
#define AUDIT_PRIVILEGED(name) name,
#define METHOD(service, name, messages, effect, rate, timeout_ms, audit_name, flags, handler,      \
               permission, audit_class, ...)                                                       \
    audit_class(audit_name)
    static const char *const names[] = {
#include "proto/methods.def"
        "kluisdRecover", "kluisdRestore"};

    return i < sizeof names / sizeof names[0] ? names[i] : NULL;
}

const char *kl_audit_result_name(size_t i)
{
    static const char *const names[] = {
#define KL_STATUS(name, ...) #name,
#include "common/status.def"
#undef KL_STATUS
        "Failed"};

    return i < sizeof names / sizeof names[0] ? names[i] : NULL;
}

static bool is_known(const char *(*name)(size_t i), const char *word)
{
    size_t i = 0;

    while (name(i) != NULL && strcasecmp(name(i), word) != 0) {
        i++;
    }
    return name(i) != NULL;
}

static bool read_object(const char *object, struct kl_audit_query *q)
{
    static const char *const collections[] = {"secrets", "keys", "certificates"};
    const size_t n = strcspn(object, "/");

    for (size_t i = 0; object[n] == '/' && i < sizeof collections / sizeof collections[0]; i++) {
        if (n + 1 >= strlen(collections[i]) && strncasecmp(object, collections[i], n) == 0) {
            q->collection = collections[i];
        }
    }
    q->name = q->collection == NULL ? object : object + n + 1;
    return object[0] == '\0' || kl_object_name_check(q->name, NULL) == KL_OK;
}

static bool refuse(struct kl_audit_query *q, const char *field, const char *value, const char *rule)
{
    q->field = field;
    q->value = kl_text_check(value, PRINCIPAL_MAX) == KL_OK ? value : "";
    q->rule = rule;
    return false;
}

bool kl_audit_query_read(const char *vault, const Kluis__V1__AuditFilter *filter,
                         struct kl_audit_query *out)
{
    static const Kluis__V1__AuditFilter none = KLUIS__V1__AUDIT_FILTER__INIT;
    const Kluis__V1__AuditFilter *f = filter == NULL ? &none : filter;
    const char *rule = "";

    *out = (struct kl_audit_query){.filter = *f, .vault = vault};
    if (vault[0] != '\0' && kl_vault_name_check(vault, &rule) != KL_OK) {
        return refuse(out, "vault", vault, rule);
    }
    if (!read_object(f->object, out)) {
        return refuse(out, "object", f->object,
                      "use secret/NAME, key/NAME, certificate/NAME or NAME, with a name of 1 to "
                      "127 letters, digits or dashes");
    }
    if (kl_text_check(f->principal, PRINCIPAL_MAX) != KL_OK) {
        return refuse(out, "principal", "", "use at most 256 bytes without control characters");
    }
    if (f->n_operations > KL_AUDIT_OPERATIONS_MAX) {
        return refuse(out, "operation", "", "give at most 32 operations");
    }
    for (size_t i = 0; i < f->n_operations; i++) {
        if (!is_known(kl_audit_operation_name, f->operations[i])) {
            return refuse(out, "operation", f->operations[i],
                          "use the name of an audited operation, such as SecretGet or VaultDelete");
        }
    }
    if (f->result[0] != '\0' && !is_known(kl_audit_result_name, f->result)) {
        return refuse(out, "result", f->result,
                      "use a status such as OK or FORBIDDEN, or Failed for every status but OK");
    }
    if (f->since_ms / 1000 > KL_DATETIME_MAX_S || f->until_ms / 1000 > KL_DATETIME_MAX_S) {
        return refuse(out, "period", "", "a time must not be after the year 9999");
    }
    return f->until_ms == 0 || f->since_ms <= f->until_ms ||
           refuse(out, "period", "", "its start must not be after its end");
}

/* ---- applying a filter ---- */

uint64_t kl_audit_time_ms(const char *text)
{
    const char *digit = strchr(text, '.');
    uint64_t seconds, ms = 0;

    if (!kl_datetime_parse(text, KL_DATETIME_STRICT, &seconds)) {
        return 0;
    }
    for (uint64_t unit = 100; digit != NULL && isdigit((unsigned char)digit[1]); unit /= 10) {
        ms += unit * (uint64_t)(*++digit - '0');
    }
    return seconds * 1000 + ms;
}

/* Copies the value that follows `key` in a record's details, or "", without decoding its escapes.
 * A value cannot imitate a key, because its quotes are escaped. */
static char *detail(const Kluis__V1__AuditRecord *r, const char *key, char out[DETAIL_SIZE])
{
    const char *at = strstr(r->details, key);
    bool escaped = false;
    size_t n = 0;

    at = at == NULL ? "" : at + strlen(key);
    for (; at[n] != '\0' && (escaped || at[n] != '"') && n < DETAIL_SIZE - 1; n++) {
        escaped = !escaped && at[n] == '\\';
        out[n] = at[n];
    }
    out[n] = '\0';
    return out;
}

/* Removes the first word from a list with commas and returns it, or NULL at the end. */
static char *take_word(char **list)
{
    char *word = *list;
    const size_t n = strcspn(word, ",");

    if (word[0] == '\0') {
        return NULL;
    }
    *list += n + (word[n] == ',');
    word[n] = '\0';
    return word;
}

static bool is_summary(const Kluis__V1__AuditRecord *r)
{
    return strstr(r->details, "{\"repeated\":\"") == r->details;
}

bool kl_audit_is_mixed(const Kluis__V1__AuditRecord *r)
{
    return is_summary(r) && strstr(r->details, "\"operations\":\"") != NULL;
}

bool kl_audit_period(const Kluis__V1__AuditRecord *r, uint64_t *from_ms, uint64_t *until_ms)
{
    const bool summary = is_summary(r);
    char text[DETAIL_SIZE];

    *from_ms = kl_audit_time_ms(summary ? detail(r, "\"since\":\"", text) : r->time);
    *until_ms = summary ? kl_audit_time_ms(detail(r, "\"until\":\"", text)) : *from_ms;
    return summary;
}

bool kl_audit_selects_operation(const struct kl_audit_query *q, const char *operation)
{
    for (size_t i = 0; i < q->filter.n_operations; i++) {
        if (strcasecmp(q->filter.operations[i], operation) == 0) {
            return true;
        }
    }
    return q->filter.n_operations == 0;
}

bool kl_audit_selects_only_long_term(const struct kl_audit_query *q)
{
    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        if (!kl_method_has(m, KL_METHOD_LONG_TERM) &&
            kl_audit_selects_operation(q, m->audit_name)) {
            return false;
        }
    }
    return strcasecmp(q->filter.result, "OK") == 0;
}

/* A redirected call appears only on request, because the leader has its own record of it. */
bool kl_audit_selects_status(const struct kl_audit_query *q, const char *status)
{
    const char *result = q->filter.result;

    return strcasecmp(result, status) == 0 ||
           (strcmp(status, "NOT_LEADER") != 0 &&
            (result[0] == '\0' ||
             (strcasecmp(result, "Failed") == 0 && strcmp(status, "OK") != 0)));
}

/* Returns true if the operation acts on the kind of object that the query names. */
static bool selects_kind(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r,
                         const char *operation)
{
    char text[DETAIL_SIZE];

    for (const struct kl_method *m = kl_methods; m < kl_methods + KL_METHODS; m++) {
        const char *kind = kl_services[m->service].collection;

        if (strcmp(m->audit_name, operation) != 0) {
            continue;
        }
        /* The restore of one object from a vault's backup has the kind in its details. */
        if (m->service == KL_SERVICE_Backups) {
            kind = detail(r, "\"kind\":\"", text);
            return q->collection == NULL || strncmp(q->collection, kind, strlen(kind)) == 0;
        }
        return kind != NULL && (q->collection == NULL || strcmp(kind, q->collection) == 0);
    }
    return true; /* The operation belongs to a later release. */
}

static bool selects_call(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r,
                         const char *operation)
{
    return kl_audit_selects_operation(q, operation) &&
           (q->name[0] == '\0' || selects_kind(q, r, operation));
}

/* A mixed summary shows one of its statuses, but never combines successes with failures. */
static bool selects_mixed(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    const char *result = q->filter.result;
    char text[DETAIL_SIZE];
    char *list = detail(r, "\"operations\":\"", text);

    if (result[0] != '\0' && (strcasecmp(result, "OK") == 0) != (strcmp(r->status, "OK") == 0)) {
        return false;
    }
    for (const char *word = take_word(&list); word != NULL; word = take_word(&list)) {
        if (strcmp(word, "...") == 0 || selects_call(q, r, word)) {
            return true;
        }
    }
    return false;
}

static bool selects_text(const char *wanted, const char *text)
{
    return wanted[0] == '\0' || strcasecmp(wanted, text) == 0;
}

static enum kl_audit_match match_subjects(const struct kl_audit_query *q,
                                          const Kluis__V1__AuditRecord *r)
{
    char text[DETAIL_SIZE];
    char *list = detail(r, "\"subjects\":\"", text);
    const bool cut = strstr(list, "...") != NULL;

    for (char *vault = take_word(&list); vault != NULL; vault = take_word(&list)) {
        char *name = vault + strcspn(vault, "/");

        if (*name == '/') {
            *name++ = '\0';
        }
        if (selects_text(q->vault, vault) && selects_text(q->name, name)) {
            return KL_AUDIT_MATCH;
        }
    }
    return cut ? KL_AUDIT_MAY_MATCH : KL_AUDIT_NO_MATCH;
}

enum kl_audit_match kl_audit_match(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r)
{
    const Kluis__V1__AuditFilter *f = &q->filter;
    uint64_t from_ms, until_ms;
    const bool summary = kl_audit_period(r, &from_ms, &until_ms);
    const bool in_period = until_ms >= f->since_ms && (f->until_ms == 0 || from_ms <= f->until_ms);
    const bool by_caller = selects_text(f->principal, r->principal) ||
                           selects_text(f->principal, r->principal_id) ||
                           selects_text(f->principal, r->app_id);
    const bool of_kind = kl_audit_is_mixed(r) ? selects_mixed(q, r)
                                              : selects_call(q, r, r->operation) &&
                                                    kl_audit_selects_status(q, r->status);

    if (!in_period || !by_caller || !of_kind) {
        return KL_AUDIT_NO_MATCH;
    }
    if (summary && (q->vault[0] != '\0' || q->name[0] != '\0')) {
        return match_subjects(q, r);
    }
    return selects_text(q->name, r->object) ? KL_AUDIT_MATCH : KL_AUDIT_NO_MATCH;
}

/* ---- gaps ---- */

bool kl_audit_gap(const struct kl_audit_query *q, enum kl_audit_gap kind, uint64_t from_ms,
                  uint64_t until_ms, Kluis__V1__AuditGap *out)
{
    static const struct {
        const char *code, *reason;
    } kinds[KL_GAP_KINDS] = {
        [KL_GAP_UNREACHABLE] = {"unreachable", "the node does not answer"},
        [KL_GAP_FAILED] = {"failed", "the search failed on the node"},
        [KL_GAP_OLDER_RELEASE] = {"older_release",
                                  "the node runs an older release, which searches only the live "
                                  "vaults that it holds and does not report its gaps"},
        [KL_GAP_NO_FILE] = {"no_file", "the node keeps no audit file"},
        [KL_GAP_REMOVED] = {"removed", "the node was removed from the cluster"},
        [KL_GAP_REPLACED] = {"replaced", "the node was replaced or restored without its audit log"},
        [KL_GAP_MOVED] = {"moved", "the vault has moved, and the node may have held it; a cluster "
                                   "administrator can ask the node with kluis audit search"},
        [KL_GAP_ROTATED] = {"rotated", "the node's older audit files were rotated out or deleted"},
        [KL_GAP_FILE_MISSING] = {"file_missing",
                                 "an audit file was turned off, was deleted or cannot be read"},
        [KL_GAP_DROPPED] = {"dropped", "the node could not write some records"},
        [KL_GAP_SUMMARIZED] = {"summarized",
                               "repeated calls share a summary with other vaults; a cluster "
                               "administrator can see it with kluis audit search"},
        [KL_GAP_CLOCK] = {"clock", "the cluster time is behind the node's clock, so some records "
                                   "could belong to an earlier vault; a cluster administrator can "
                                   "see them with kluis audit search"},
    };
    const Kluis__V1__AuditFilter *f = &q->filter;

    kluis__v1__audit_gap__init(out);
    out->code = (char *)(uintptr_t)kinds[kind].code;
    out->reason = (char *)(uintptr_t)kinds[kind].reason;
    out->from_ms = from_ms > f->since_ms ? from_ms : f->since_ms;
    out->until_ms =
        until_ms == 0 || (f->until_ms != 0 && f->until_ms < until_ms) ? f->until_ms : until_ms;
    return out->until_ms == 0 || out->from_ms <= out->until_ms;
}

bool kl_audit_gap_of_reply(const struct kl_audit_query *q, enum kl_status st,
                           const Kluis__V1__AuditListResponse *page, Kluis__V1__AuditGap *out)
{
    switch (st) {
    case KL_OK:
        return (page->no_file || !page->filtered) &&
               kl_audit_gap(q, page->no_file ? KL_GAP_NO_FILE : KL_GAP_OLDER_RELEASE, 0, 0, out);
    case KL_UNIMPLEMENTED:
        return kl_audit_gap(q, KL_GAP_OLDER_RELEASE, 0, 0, out);
    case KL_UNAVAILABLE:
    case KL_TIMEOUT:
        return kl_audit_gap(q, KL_GAP_UNREACHABLE, 0, 0, out);
    default:
        (void)kl_audit_gap(q, KL_GAP_FAILED, 0, 0, out);
        out->reason = (char *)(uintptr_t)kl_status_info(st)->text;
        return true;
    }
}

void kl_audit_gap_extend(Kluis__V1__AuditGap *gap, const Kluis__V1__AuditGap *other)
{
    if (other->from_ms < gap->from_ms) {
        gap->from_ms = other->from_ms;
    }
    if (gap->until_ms != 0 && (other->until_ms == 0 || other->until_ms > gap->until_ms)) {
        gap->until_ms = other->until_ms;
    }
}

/* ---- merging ---- */

const char *kl_audit_next_token(const struct kl_audit_query *q, const struct kl_audit_cursor *c)
{
    uint64_t reached_ms;

    if (c->page == NULL) {
        return "";
    }
    if (c->taken < c->page->n_records) {
        return c->page->records[c->taken]->page_token;
    }
    /* An earlier release does not stop at the start of the period. */
    reached_ms = kl_audit_time_ms(c->page->reached);
    return reached_ms != 0 &&
                   reached_ms + KL_AUDIT_DISORDER_MS + KL_AUDIT_REFUSED_MS < q->filter.since_ms
               ? ""
               : c->page->next_page_token;
}

/* Returns an upper bound for the time of a node's next record. */
static const char *next_time(const struct kl_audit_cursor *c)
{
    if (c->taken < c->page->n_records) {
        return c->page->records[c->taken]->time;
    }
    return c->page->reached[0] == '\0' ? "9999" : c->page->reached;
}

size_t kl_audit_newest(const struct kl_audit_query *q, struct kl_audit_cursor *cursors, size_t n)
{
    size_t best = n;

    for (size_t i = 0; i < n; i++) {
        struct kl_audit_cursor *c = &cursors[i];

        while (c->page != NULL && !c->page->filtered && c->taken < c->page->n_records &&
               kl_audit_match(q, c->page->records[c->taken]) == KL_AUDIT_NO_MATCH) {
            c->taken++;
        }
        if (c->page != NULL && kl_audit_next_token(q, c)[0] != '\0' &&
            (best == n || strcmp(next_time(c), next_time(&cursors[best])) > 0)) {
            best = i;
        }
    }
    return best;
}
