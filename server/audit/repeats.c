/* Counts the repeated calls of each principal for the audit log's summary records. */
#include "server/audit/repeats.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "common/hash.h"

#include <ctype.h>
#include <openssl/sha.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

enum { WORD_SIZE = 64, LIST_SIZE = 400 };

struct kl_repeat_sum {
    struct kl_repeat_sum *next;
    char principal[KL_OBJECT_NAME_MAX + 1], principal_id[WORD_SIZE], app_id[WORD_SIZE];
    char method[KL_METHOD_MAX + 1], status[WORD_SIZE], reason[WORD_SIZE], vault_id[WORD_SIZE];
    char host[WORD_SIZE];
    /* The subject that all calls have in common: an object, a vault, or "". */
    char subject[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
    char subjects[LIST_SIZE], addresses[LIST_SIZE];
    char methods[LIST_SIZE]; /* Only the summary that several kinds share has this list. */
    uint64_t count, since_ms, until_ms;
};

static const char *text_of(const char *text)
{
    return text == NULL ? "" : text;
}

#define COPY(to, text) (void)snprintf(to, sizeof(to), "%s", text_of(text))

/* Adds a new word to a list with commas. A full list ends with "...". */
static void list_add(char list[LIST_SIZE], const char *word)
{
    const size_t len = strlen(list);
    const size_t n = strlen(word);

    if (n == 0 || (len >= 3 && strcmp(list + len - 3, "...") == 0)) {
        return;
    }
    for (const char *at = strstr(list, word); at != NULL; at = strstr(at + 1, word)) {
        if ((at == list || at[-1] == ',') && (at[n] == ',' || at[n] == '\0')) {
            return;
        }
    }
    (void)snprintf(list + len, LIST_SIZE - len, "%s%s", len == 0 ? "" : ",",
                   len + n + sizeof ",,..." > LIST_SIZE ? "..." : word);
}

/* Finds the caller's entry, or replaces the one that has used the least of its allowance. Returns
 * NULL if all candidates have summaries. */
static struct kl_repeater *caller_of(struct kl_repeats *r, const struct kl_audit_record *record,
                                     const char *host)
{
    const char *id = text_of(record->principal_id);
    const char *success = record->repeatable ? host : "reads";
    struct kl_repeater fresh = {.sums = NULL};
    struct kl_repeater *set, *idlest = NULL;

    (void)snprintf(fresh.key, sizeof fresh.key, "%s %s", id[0] != '\0' ? id : record->principal,
                   strcmp(record->status, "OK") == 0 ? success : "");
    set = r->callers[kl_hash(KL_HASH_START, fresh.key, strlen(fresh.key)) % KL_REPEATS_SETS];
    for (size_t i = 0; i < KL_REPEATS_WAYS; i++) {
        if (strcmp(set[i].key, fresh.key) == 0) {
            return &set[i];
        }
        if (set[i].sums == NULL && (idlest == NULL || set[i].refilled_ms < idlest->refilled_ms)) {
            idlest = &set[i];
        }
    }
    if (idlest != NULL) {
        *idlest = fresh;
    }
    return idlest;
}

static bool take_allowance(struct kl_repeater *caller, uint64_t now_ms)
{
    const uint64_t refilled_ms =
        (caller->refilled_ms > now_ms ? caller->refilled_ms : now_ms) + KL_REPEATS_REFILL_MS;

    if (refilled_ms - now_ms > (uint64_t)KL_REPEATS_BURST * KL_REPEATS_REFILL_MS) {
        return false;
    }
    caller->refilled_ms = refilled_ms;
    return true;
}

static struct kl_repeat_sum *sum_new(const struct kl_audit_record *record)
{
    struct kl_repeat_sum *sum = kl_calloc(1, sizeof *sum);

    if (sum != NULL) {
        COPY(sum->principal, record->principal);
        COPY(sum->principal_id, record->principal_id);
        COPY(sum->app_id, record->app_id);
        COPY(sum->method, record->method);
        COPY(sum->status, record->status);
        COPY(sum->reason, record->reason);
        COPY(sum->vault_id, record->vault_id);
    }
    return sum;
}

/* Returns the summary that counts the call. For a new kind, it starts one and returns NULL. */
static struct kl_repeat_sum *sum_of(struct kl_repeater *caller,
                                    const struct kl_audit_record *record)
{
    struct kl_repeat_sum **link = &caller->sums;
    char operation[KL_OPERATION_MAX];

    for (size_t kinds = 0; *link != NULL; link = &(*link)->next, kinds++) {
        struct kl_repeat_sum *sum = *link;

        if (kinds == KL_REPEATS_KINDS_MAX) {
            (void)kl_audit_operation(record->method, operation);
            list_add(sum->methods, operation);
            sum->reason[0] = sum->vault_id[0] = '\0';
            return sum;
        }
        if (strcmp(sum->method, record->method) == 0 && strcmp(sum->status, record->status) == 0 &&
            strcmp(sum->reason, text_of(record->reason)) == 0 &&
            strcmp(sum->vault_id, text_of(record->vault_id)) == 0) {
            return sum;
        }
    }
    *link = sum_new(record);
    return NULL;
}

static void sum_add(struct kl_repeat_sum *sum, const struct kl_audit_record *record,
                    const char *host)
{
    const char *subject = text_of(record->subject);

    if (sum->count++ == 0) {
        sum->since_ms = record->time_ms;
        COPY(sum->subject, subject);
        COPY(sum->host, host);
    } else if (strcasecmp(sum->subject, subject) != 0) {
        const size_t n = strcspn(sum->subject, "/");
        const bool same_vault =
            n == strcspn(subject, "/") && strncasecmp(sum->subject, subject, n) == 0;

        sum->subject[same_vault ? n : 0] = '\0';
    }
    sum->until_ms = record->time_ms;
    list_add(sum->subjects, subject);
    list_add(sum->addresses, host);
}

/* Returns the value of the detail that begins with `start`, or no bytes. */
static struct kl_bytes detail_of(const struct kl_audit_details *d, const char *start)
{
    const char *at = d == NULL ? NULL : memmem(d->json, d->len, start, strlen(start));
    size_t n = 0;

    at = at == NULL ? "\"" : at + strlen(start);
    while (at[n] != '"') {
        n++;
    }
    return kl_bytes_of(at, n);
}

/* Identifies a caller's use of one version or credential. The hash is cryptographic, because a
 * collision would hide a use. Returns 0 if it fails. */
static uint64_t use_id(const struct kl_repeater *caller, const struct kl_audit_record *record)
{
    const struct kl_bytes used =
        detail_of(record->details, record->read_only ? "\"version\":\"" : "\"credential_id\":\"");
    uint8_t digest[SHA256_DIGEST_LENGTH];
    kl_audit_line text;

    (void)snprintf(text, sizeof text, "%s %s %s %s %.*s", caller->key, record->method,
                   text_of(record->vault_id), record->read_only ? text_of(record->subject) : "",
                   (int)used.len, (const char *)used.ptr);
    /* Names ignore case, so another spelling is no first use. */
    for (char *c = text; *c != '\0'; c++) {
        *c = (char)tolower((unsigned char)*c);
    }
    return SHA256((const uint8_t *)text, strlen(text), digest) == NULL ? 0 : kl_get_be64(digest);
}

/* Remembers a use, and returns true unless this interval has already had the same one. */
static bool is_first_use(struct kl_repeats *r, uint64_t id)
{
    enum { SLOTS = 2 * KL_REPEATS_USES_MAX };
    size_t at = id % SLOTS;

    if (r->uses == NULL) {
        r->uses = kl_calloc(SLOTS, sizeof *r->uses);
    }
    if (r->uses == NULL) {
        return true;
    }
    for (; r->uses[at] != 0; at = (at + 1) % SLOTS) {
        if (r->uses[at] == id) {
            return false;
        }
    }
    if (r->uses_n < KL_REPEATS_USES_MAX) {
        r->uses[at] = id;
        r->uses_n++;
    }
    return true;
}

bool kl_repeats_add(struct kl_repeats *r, const struct kl_audit_record *record, uint64_t now_ms,
                    bool *wake)
{
    struct kl_repeat_sum *sum = NULL;
    struct kl_repeater *caller;
    char host[WORD_SIZE];

    (void)snprintf(host, sizeof host, "%.*s", (int)kl_refused_host_len(record->remote),
                   record->remote);
    *wake = false;
    (void)pthread_mutex_lock(&r->lock);
    caller = caller_of(r, record, host);
    if (caller != NULL && (r->on_reserve || !take_allowance(caller, now_ms))) {
        const bool first_use =
            strcmp(record->status, "OK") == 0 && is_first_use(r, use_id(caller, record));

        sum = sum_of(caller, record);
        sum = first_use && (record->discloses || !r->no_space) ? NULL : sum;
        r->unrecorded += first_use && sum != NULL;
        *wake = !r->pending;
        r->began_ms = r->pending ? r->began_ms : now_ms;
        r->pending = true;
    }
    if (sum != NULL) {
        sum_add(sum, record, host);
        r->has_calls = true;
    }
    (void)pthread_mutex_unlock(&r->lock);
    return sum == NULL;
}

int kl_repeats_due_ms(struct kl_repeats *r, uint64_t now_ms, unsigned interval_ms)
{
    int due_ms = -1;

    (void)pthread_mutex_lock(&r->lock);
    if (r->pending) {
        due_ms = r->began_ms + interval_ms > now_ms ? (int)(r->began_ms + interval_ms - now_ms) : 0;
    }
    (void)pthread_mutex_unlock(&r->lock);
    return due_ms;
}

/* Returns a summary as an ordinary record, so that every reader of the log can show it. */
static struct kl_audit_record record_of(const struct kl_repeat_sum *sum,
                                        struct kl_audit_details *details)
{
    char count[24], since[KL_AUDIT_TIME_LEN + 1], until[KL_AUDIT_TIME_LEN + 1];
    const char *const members[][2] = {
        {"repeated", count},
        {"since", since},
        {"until", until},
        {"reason", sum->reason},
        {"addresses", sum->addresses},
        {"operations", sum->methods},
        {"subjects", sum->subjects},
    };

    (void)snprintf(count, sizeof count, "%llu", (unsigned long long)sum->count);
    kl_line_time(sum->since_ms, since);
    kl_line_time(sum->until_ms, until);
    details->len = 0;
    for (size_t i = 0; i < sizeof members / sizeof members[0]; i++) {
        if (members[i][1][0] != '\0') {
            (void)kl_audit_detail(details, members[i][0], members[i][1], 0);
        }
    }
    return (struct kl_audit_record){.principal = sum->principal,
                                    .principal_id = sum->principal_id,
                                    .app_id = sum->app_id,
                                    .remote = sum->host,
                                    .method = sum->method,
                                    .subject = sum->subject,
                                    .status = sum->status,
                                    .vault_id = sum->vault_id,
                                    .details = details};
}

bool kl_repeats_take(struct kl_repeats *r, void (*emit)(void *arg, struct kl_audit_record *record),
                     void *arg)
{
    struct kl_repeat_sum *all = NULL;
    struct kl_repeat_sum **tail = &all;
    bool began;

    (void)pthread_mutex_lock(&r->lock);
    for (size_t set = 0; r->pending && set < KL_REPEATS_SETS; set++) {
        for (size_t i = 0; i < KL_REPEATS_WAYS; i++) {
            *tail = r->callers[set][i].sums;
            r->callers[set][i].sums = NULL;
            while (*tail != NULL) {
                tail = &(*tail)->next;
            }
        }
    }
    began = r->pending;
    r->pending = false;
    r->has_calls = false;
    kl_free(r->uses);
    r->uses = NULL;
    r->uses_n = 0;
    (void)pthread_mutex_unlock(&r->lock);
    while (all != NULL) {
        struct kl_repeat_sum *sum = all;
        struct kl_audit_details details;
        struct kl_audit_record record = record_of(sum, &details);

        if (sum->count != 0) {
            emit(arg, &record);
        }
        all = sum->next;
        kl_free(sum);
    }
    return began;
}
