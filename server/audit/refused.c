/* Counts refused unauthenticated calls by address for the audit log's summary lines. */
#include "server/audit/refused.h"

#include "server/runtime/clock.h"

#include <stdio.h>
#include <string.h>

void kl_refusals_init(struct kl_refusals *r)
{
    *r = (struct kl_refusals){.interval_ms = KL_AUDIT_REFUSED_MS};
    (void)pthread_mutex_init(&r->lock, NULL);
}

void kl_refusals_done(struct kl_refusals *r)
{
    (void)pthread_mutex_destroy(&r->lock);
}

/* Returns true for another node, this node, and a command that runs on its data directory. */
static bool is_node(const char *remote)
{
    return strncmp(remote, "node ", 5) == 0 || strcmp(remote, "self") == 0 ||
           strcmp(remote, "local") == 0;
}

bool kl_refusals_match(const struct kl_audit_record *record)
{
    return (record->principal == NULL || record->principal[0] == '\0') && record->status != NULL &&
           strcmp(record->status, "OK") != 0 && record->remote != NULL && !is_node(record->remote);
}

size_t kl_refused_host_len(const char *remote)
{
    const char *colon = strrchr(remote, ':');
    const size_t n = colon == NULL ? strlen(remote) : (size_t)(colon - remote);

    return n < sizeof(((struct kl_refused *)0)->host) ? n
                                                      : sizeof(((struct kl_refused *)0)->host) - 1;
}

static struct kl_refused *find(struct kl_refusals *r, const char *remote, bool *first)
{
    size_t len = kl_refused_host_len(remote);
    struct kl_refused *host;

    *first = false;
    for (size_t i = 0; i < r->hosts_n; i++) {
        host = &r->hosts[i];
        if (strncmp(host->host, remote, len) == 0 && host->host[len] == '\0') {
            return host;
        }
    }
    if (r->hosts_n == KL_AUDIT_HOSTS_MAX) {
        host = &r->hosts[KL_AUDIT_HOSTS_MAX];
        (void)snprintf(host->host, sizeof host->host, "others");
        return host;
    }
    *first = true;
    host = &r->hosts[r->hosts_n++];
    (void)snprintf(host->host, sizeof host->host, "%.*s", (int)len, remote);
    return host;
}

static bool has_ended(const struct kl_refusals *r)
{
    return kl_clock_mono_us(&kl_real_clock) - r->began_us >= r->interval_ms * 1000ull;
}

static void begin(struct kl_refusals *r)
{
    memset(r->hosts, 0, sizeof r->hosts);
    r->hosts_n = 0;
    r->counted = false;
    r->began_us = kl_clock_mono_us(&kl_real_clock);
}

bool kl_refusals_add(struct kl_refusals *r, const struct kl_audit_record *record, bool *wake)
{
    struct kl_refused *host;
    bool first;

    (void)pthread_mutex_lock(&r->lock);
    if (!r->counted && has_ended(r)) {
        begin(r);
    }
    host = find(r, record->remote, &first);
    *wake = !first && !r->counted;
    if (!first) {
        r->counted = true;
        host->since_ms = host->count++ == 0 ? record->time_ms : host->since_ms;
        host->time_ms = record->time_ms;
        (void)snprintf(host->method, sizeof host->method, "%s",
                       record->method == NULL ? "" : record->method);
        (void)snprintf(host->status, sizeof host->status, "%s", record->status);
    }
    (void)pthread_mutex_unlock(&r->lock);
    return first;
}

int kl_refusals_due_ms(struct kl_refusals *r)
{
    uint64_t passed_ms;
    int due_ms = -1;

    (void)pthread_mutex_lock(&r->lock);
    if (r->counted) {
        passed_ms = (kl_clock_mono_us(&kl_real_clock) - r->began_us) / 1000u;
        due_ms = passed_ms < r->interval_ms ? (int)(r->interval_ms - passed_ms) : 0;
    }
    (void)pthread_mutex_unlock(&r->lock);
    return due_ms;
}

size_t kl_refusals_take(struct kl_refusals *r, bool all,
                        struct kl_refused out[KL_AUDIT_HOSTS_MAX + 1])
{
    size_t n = 0;

    (void)pthread_mutex_lock(&r->lock);
    if (r->counted && (all || has_ended(r))) {
        for (size_t i = 0; i <= KL_AUDIT_HOSTS_MAX; i++) {
            if (r->hosts[i].count != 0) {
                out[n++] = r->hosts[i];
            }
        }
        begin(r);
    }
    (void)pthread_mutex_unlock(&r->lock);
    return n;
}
