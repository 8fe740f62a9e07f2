/* Checks the filter of an audit search, names its gaps, and merges pages. */
#include "proto/audit_search.h"

#include "common/hash.h"
#include "common/limits.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <string.h>
#include <strings.h>

enum { PRINCIPAL_MAX = 256 };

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

/* ---- gaps ---- */

bool kl_audit_gap(const struct kl_audit_query *q, enum kl_audit_gap kind, uint64_t from_ms,
                  uint64_t until_ms, Kluis__V1__AuditGap *out)
{
    static const struct {
        const char *code, *reason;
    } kinds[KL_GAP_KINDS] = {
        [KL_GAP_UNREACHABLE] = {"unreachable", "the node does not answer"},
        [KL_GAP_FAILED] = {"failed", "the search failed on the node"},
        [KL_GAP_NO_FILE] = {"no_file", "the node keeps no audit file"},
        [KL_GAP_REMOVED] = {"removed", "the node was removed from the cluster"},
        [KL_GAP_REPLACED] = {"replaced", "the node was replaced or restored without its audit log"},
        [KL_GAP_MOVED] = {"moved", "the vault has moved, and the node may have held it; a cluster "
                                   "administrator can ask the node with kluis audit search"},
        [KL_GAP_ROTATED] = {"rotated",
                            "the node's older audit files were deleted, compressed or renamed"},
        [KL_GAP_FILE_MISSING] =
            {"file_missing",
             "an audit file is turned off, deleted, compressed, renamed or unreadable"},
        [KL_GAP_DROPPED] = {"dropped", "the node could not write some records, or has crashed"},
        [KL_GAP_SUMMARIZED] = {"summarized",
                               "repeated calls share a summary with other vaults; a cluster "
                               "administrator can see it with kluis audit search"},
        [KL_GAP_OTHER_GROUP] =
            {"other_group",
             "the node does not hold the vault, but may have changed its role assignments; a "
             "cluster administrator can ask the node with kluis audit search"},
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
        return page->no_file && kl_audit_gap(q, KL_GAP_NO_FILE, 0, 0, out);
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

const char *kl_audit_next_token(const struct kl_audit_cursor *c)
{
    if (c->page == NULL) {
        return "";
    }
    if (c->taken < c->page->n_records) {
        return c->page->records[c->taken]->page_token;
    }
    return c->page->next_page_token;
}

const char *kl_audit_next_time(const struct kl_audit_cursor *c)
{
    if (c->taken < c->page->n_records) {
        return c->page->records[c->taken]->time;
    }
    return c->page->reached[0] == '\0' ? "9999" : c->page->reached;
}

static bool is_at_copy(const struct kl_audit_cursor *c)
{
    return c->taken < c->page->n_records && c->page->records[c->taken]->copied_from != 0;
}

/* A record is never older than its copies, and has more details, so it also wins a tie. */
static bool comes_first(const struct kl_audit_cursor *a, const struct kl_audit_cursor *b)
{
    const int order = strcmp(kl_audit_next_time(a), kl_audit_next_time(b));

    return order > 0 || (order == 0 && is_at_copy(b) && !is_at_copy(a));
}

/* Returns the cursor that is about to reach the original of cursor i's copy, or else i. A line
 * that is out of time order, such as a total of refused calls, can hold the original back. */
static size_t prefer_original(const struct kl_audit_cursor *cursors, size_t n, size_t i)
{
    enum { LOOKAHEAD = 2 * KL_AUDIT_HOSTS_MAX };
    const uint64_t change = cursors[i].page->records[cursors[i].taken]->change;

    for (size_t k = 0; k < n; k++) {
        const struct kl_audit_cursor *c = &cursors[k];

        for (size_t at = c->taken;
             c->page != NULL && at < c->page->n_records && at < c->taken + LOOKAHEAD; at++) {
            if (c->page->records[at]->change == change && c->page->records[at]->copied_from == 0) {
                return k;
            }
        }
    }
    return i;
}

size_t kl_audit_newest(const struct kl_audit_cursor *cursors, size_t n)
{
    size_t best = n;

    for (size_t i = 0; i < n; i++) {
        const struct kl_audit_cursor *c = &cursors[i];

        if (kl_audit_next_token(c)[0] != '\0' && (best == n || comes_first(c, &cursors[best]))) {
            best = i;
        }
    }
    return best != n && is_at_copy(&cursors[best]) ? prefer_original(cursors, n, best) : best;
}

/* Combines a change with the period that has the record's time, or with an adjacent one, because a
 * request id can be used again once it has expired. A period is longer than the time between a
 * copy and its original. */
static uint64_t number_of(const Kluis__V1__AuditRecord *r, int periods_later)
{
    enum { PERIOD_MS = KL_DEADLINE_MAX_MS + KL_AUDIT_DISORDER_MS };
    const uint64_t period = kl_audit_time_ms(r->time) / PERIOD_MS + (uint64_t)periods_later;

    return r->change + period * UINT64_C(0x9e3779b97f4a7c15);
}

uint64_t kl_audit_number_of_original(const Kluis__V1__AuditRecord *copy, bool next)
{
    return number_of(copy, next);
}

bool kl_audit_is_new(const struct kl_audit_shown *shown, const Kluis__V1__AuditRecord *r)
{
    /* A change can have several lines, so its record, its copy and each line of that differ. */
    const uint64_t copied = UINT64_C(1) << 47;
    uint64_t as_line;

    if (r->change == 0) {
        return true;
    }
    if (r->copied_from == 0) {
        if (shown->has(shown->set, number_of(r, 0) + copied) ||
            shown->has(shown->set, number_of(r, -1) + copied)) {
            return false;
        }
        shown->add(shown->set, number_of(r, 0));
        return true;
    }
    as_line =
        r->change + copied +
        kl_hash(kl_hash(KL_HASH_START, r->time, strlen(r->time)), r->details, strlen(r->details));
    if (shown->has(shown->set, number_of(r, 0)) || shown->has(shown->set, number_of(r, 1)) ||
        shown->has(shown->set, as_line)) {
        return false;
    }
    shown->add(shown->set, number_of(r, 0) + copied);
    shown->add(shown->set, as_line);
    return true;
}
