/*
 * Holds the parts of an audit search that the nodes, the gateway and the command share: the filter,
 * the kinds of gap, and the merge of the nodes' pages. Nodes apply the filter.
 */
#ifndef KL_PROTO_AUDIT_SEARCH_H
#define KL_PROTO_AUDIT_SEARCH_H

#include "common/status.h"
#include "proto/methods.h"

#include "rpc.pb-c.h"

enum {
    KL_AUDIT_OPERATIONS_MAX = 32,
    KL_AUDIT_IDS_MAX = 16,
    KL_AUDIT_DETAIL_SIZE = 520,
    /* Workers write in batches, so a search allows lines to be this far out of time order. */
    KL_AUDIT_DISORDER_MS = 60000,
};

/* The detail of a long-term record whose call has failed, but may have taken effect. A search for
 * the result OK finds it too. */
#define KL_AUDIT_UNKNOWN_OUTCOME "\"outcome\":\"unknown\""

/* ---- the filter ---- */

/* A checked filter. It borrows the strings that it was read from. */
struct kl_audit_query {
    Kluis__V1__AuditFilter filter;
    const char *vault;      /* "" selects every vault, and the calls outside vaults. */
    const char *collection; /* Such as "secrets"; NULL selects every kind. */
    const char *name;       /* The object's name, or "". */
    /* A node adds the ids of the principals that the filter names, because some records have only
     * one id. It also adds a user's name, which is all that a failed login has; or NULL. */
    const char *ids[KL_AUDIT_IDS_MAX], *user_name;
    size_t ids_n;
    /* After a failure: the part of the filter that is invalid, its value, and the rule. */
    const char *field, *value, *rule;
};

/* Checks a filter, which may be NULL. Returns false if it is invalid. */
bool kl_audit_query_read(const char *vault, const Kluis__V1__AuditFilter *filter,
                         struct kl_audit_query *out);
/* These return the valid operations and results one by one, and then NULL. */
const char *kl_audit_operation_name(size_t i);
const char *kl_audit_result_name(size_t i);

/* Returns true if a record of this operation can match, also as a variant of a named operation. */
bool kl_audit_selects_operation(const struct kl_audit_query *q, const char *operation);
/* Returns true if the long-term audit log receives every record that the query can match. */
bool kl_audit_selects_only_long_term(const struct kl_audit_query *q);
bool kl_audit_selects_status(const struct kl_audit_query *q, const char *status);

enum kl_audit_match {
    KL_AUDIT_NO_MATCH,
    KL_AUDIT_MAY_MATCH, /* The record is a summary whose list of subjects was cut off. */
    KL_AUDIT_MATCH,
};
/* Compares a record with the query. A summary matches unless it shows that none of its calls does.
 * The caller must have compared the vault, if the record names one. */
enum kl_audit_match kl_audit_match(const struct kl_audit_query *q, const Kluis__V1__AuditRecord *r);
/* Copies one of a record's details, or "", without decoding its escapes. Returns `out`. */
char *kl_audit_detail_of(const Kluis__V1__AuditRecord *r, const char *key,
                         char out[KL_AUDIT_DETAIL_SIZE]);
/* Returns the part of a role assignment's scope from the vault's name on, or "". */
const char *kl_audit_scope_in_vault(const char *scope);
/* Gets the times of a record's first and last call. Returns true if the record is a summary. */
bool kl_audit_period(const Kluis__V1__AuditRecord *r, uint64_t *from_ms, uint64_t *until_ms);
/* Returns true for a summary of calls with different operations. */
bool kl_audit_is_mixed(const Kluis__V1__AuditRecord *r);
/* Converts a time such as "2026-01-02T03:04:05.678Z" to Unix milliseconds, or returns 0. */
uint64_t kl_audit_time_ms(const char *text);

/* ---- gaps ---- */

enum kl_audit_gap {
    KL_GAP_UNREACHABLE,
    KL_GAP_FAILED,
    KL_GAP_NO_FILE,
    KL_GAP_REMOVED,
    KL_GAP_REPLACED,
    KL_GAP_MOVED,
    KL_GAP_ROTATED,
    KL_GAP_FILE_MISSING,
    KL_GAP_DROPPED,
    KL_GAP_SUMMARIZED,
    KL_GAP_CLOCK,
    KL_GAP_OTHER_GROUP,
    KL_GAP_KINDS
};
/* Describes the part of a gap that lies in the query's period, or returns false if none does. A
 * time of 0 leaves that end open. The strings in *out are static. */
bool kl_audit_gap(const struct kl_audit_query *q, enum kl_audit_gap kind, uint64_t from_ms,
                  uint64_t until_ms, Kluis__V1__AuditGap *out);
/* Describes the gap that a failed call or a page without a file implies.
 * Returns false if there is none. `page` is read only with KL_OK. */
bool kl_audit_gap_of_reply(const struct kl_audit_query *q, enum kl_status st,
                           const Kluis__V1__AuditListResponse *page, Kluis__V1__AuditGap *out);
/* Extends a gap's period to include another gap. */
void kl_audit_gap_extend(Kluis__V1__AuditGap *gap, const Kluis__V1__AuditGap *other);

/* ---- merging ---- */

/* A position in one node's page. Without a page, the node has no more records. */
struct kl_audit_cursor {
    const Kluis__V1__AuditListResponse *page;
    size_t taken;
};
/* Returns the page token for the node's remaining records, or "" if it has none. */
const char *kl_audit_next_token(const struct kl_audit_cursor *c);
/* Returns the index of the cursor with the newest remaining record, or n if none remains. If that
 * cursor is at the end of its page, the order depends on the node's next page. */
size_t kl_audit_newest(const struct kl_audit_cursor *cursors, size_t n);
/* Returns an upper bound for the time of the next record of a cursor that has a page. */
const char *kl_audit_next_time(const struct kl_audit_cursor *c);

/* The reader's memory of the changes that it has shown. It may forget the oldest numbers. */
struct kl_audit_shown {
    bool (*has)(void *set, uint64_t number);
    void (*add)(void *set, uint64_t number);
    void *set;
};
/* Returns the number under which the memory has the original of a copy. That is in the copy's
 * period of time, or in the `next`. */
uint64_t kl_audit_number_of_original(const Kluis__V1__AuditRecord *copy, bool next);
/* Returns false if the merge has already shown this record's change from another source. The node
 * that served a change has its record, unless it died too early, and each replica has a copy. */
bool kl_audit_is_new(const struct kl_audit_shown *shown, const Kluis__V1__AuditRecord *r);

#endif
