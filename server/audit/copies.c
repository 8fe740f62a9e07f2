/* Writes and searches the copies of the records of changes; see copies.h. */
#include "server/audit/copies.h"

#include "server/audit/line.h"
#include "server/audit/search.h"

#include <stdio.h>
#include <string.h>

enum kl_status kl_copies_open(const struct kl_audit_options *o, struct kl_long_term **out)
{
    struct kl_audit_options own = *o;

    own.format = KL_AUDIT_KLUIS;
    own.long_term_bytes /= KL_AUDIT_COPIES_PART;
    own.long_term_fit_bytes /= KL_AUDIT_COPIES_PART;
    return kl_long_term_open(&own, KL_AUDIT_COPIES_FILE, NULL, out);
}

void kl_copies_write(struct kl_long_term *c, const char *principal, struct kl_bytes lines)
{
    kl_audit_line line;

    for (size_t n = kl_line_first(lines, line); n != 0; n = kl_line_first(lines, line)) {
        if (n > 1) {
            kl_long_term_post(c, principal, line, n, NULL);
        }
        lines = kl_bytes_of(lines.ptr + n, lines.len - n);
    }
    kl_long_term_await(c);
}

enum kl_status kl_copies_search(struct kl_long_term *c, struct kl_audit_search *s)
{
    const uint64_t since_ms = s->query->filter.since_ms;
    enum kl_status st;

    if (c == NULL) {
        s->more = false;
        return KL_OK;
    }
    st = kl_trail_search(kl_long_term_trail(c), NULL, s);
    /* A reader would stop at an earlier time, although newer copies may follow. */
    if (s->reached[0] != '\0' && kl_audit_time_ms(s->reached) < since_ms) {
        kl_line_time(since_ms, s->reached);
    }
    return st;
}

enum kl_status kl_audit_format_copy(const struct kl_audit_record *record, uint64_t node_id,
                                    struct kl_buf *lines)
{
    struct kl_audit_details details = *record->details;
    struct kl_audit_record copy = *record;
    kl_audit_line line;
    char id[24];

    (void)snprintf(id, sizeof id, "%llu", (unsigned long long)node_id);
    (void)kl_audit_detail(&details, KL_COPIED_FROM, id, 0);
    copy.details = &details;
    return kl_buf_put(lines, line, kl_line_record(KL_AUDIT_KLUIS, &copy, line));
}
