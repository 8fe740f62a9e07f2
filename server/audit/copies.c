/* Writes and searches the copies of the records of changes; see copies.h. */
#include "server/audit/copies.h"

#include "common/alloc.h"
#include "server/audit/line.h"
#include "server/audit/search.h"

#include <stdio.h>
#include <string.h>

struct kl_copies {
    pthread_mutex_t lock; /* The threads of all groups write. */
    struct kl_long_term *log;
};

enum kl_status kl_copies_open(const struct kl_audit_options *o, struct kl_copies **out)
{
    struct kl_audit_options own = *o;
    struct kl_copies *c = kl_calloc(1, sizeof *c);
    enum kl_status st;

    if (c == NULL) {
        return KL_NO_MEMORY;
    }
    own.format = KL_AUDIT_KLUIS;
    own.long_term_bytes /= KL_AUDIT_COPIES_PART;
    own.long_term_fit_bytes /= KL_AUDIT_COPIES_PART;
    st = kl_long_term_open(&own, KL_AUDIT_LONG_TERM_DIR "/copies.log", NULL, &c->log);
    if (st != KL_OK) {
        kl_free(c);
        return st;
    }
    (void)pthread_mutex_init(&c->lock, NULL);
    *out = c;
    return KL_OK;
}

void kl_copies_free(struct kl_copies *c)
{
    if (c != NULL) {
        kl_long_term_free(c->log);
        (void)pthread_mutex_destroy(&c->lock);
        kl_free(c);
    }
}

void kl_copies_write(struct kl_copies *c, const char *principal, struct kl_bytes lines)
{
    kl_audit_line line;

    if (c == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&c->lock);
    for (size_t n = kl_line_first(lines, line); n != 0; n = kl_line_first(lines, line)) {
        if (n > 1) {
            kl_long_term_write(c->log, principal, line, n, NULL);
        }
        lines = kl_bytes_of(lines.ptr + n, lines.len - n);
    }
    (void)pthread_mutex_unlock(&c->lock);
}

enum kl_status kl_copies_search(struct kl_copies *c, struct kl_audit_search *s)
{
    const uint64_t since_ms = s->query->filter.since_ms;
    enum kl_status st;

    if (c == NULL) {
        s->more = false;
        return KL_OK;
    }
    st = kl_trail_search(kl_long_term_trail(c->log), NULL, s);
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
