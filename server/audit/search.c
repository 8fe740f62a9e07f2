/*
 * Searches the audit files backwards. Most lines do not match, so the search compares their raw
 * bytes first and parses only the candidates. A value cannot imitate a key, because its quotes are
 * escaped.
 */
#include "server/audit/search.h"

#include "common/alloc.h"
#include "common/formats/chain.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/audit/line.h"

#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

#define LINE_START "{\"time\":\""
/* This bit in a place's offset means that the place is in the long-term log. */
#define IN_LONG_TERM (UINT64_C(1) << 63)

enum {
    INODE_BITS = 16, /* A file's id is the time of its first line, followed by these bits. */
    HEAD_LEN = sizeof LINE_START - 1 + KL_AUDIT_TIME_LEN, /* A line up to the end of its time. */
    FIRST_LEN = 1024,      /* This much of a file's first line tells it from the other files. */
    PIECE_MAX = 128 << 10, /* Bytes in one read, which stay in the processor's cache. */
    BLOCK_LEN = 8 << 10,   /* Bytes that are skipped together if they lack a word of the filter. */
    VALUE_SIZE = 520,
    /* A step ends after parsing this many lines, because it occupies a worker. */
    PARSED_MAX = 4000,
    ATTEMPTS_MAX = 500, /* How often to look at the files while rotations interfere. */
};

static const char scheme[] = "kluis://";
static const char summary_word[] = "since\""; /* Every summary of several calls has it. */

/* The bytes that precede a value in one format. */
struct keys {
    const char *subject, *method, *status;
};
static const struct keys kluis_keys = {"subject\":\"", "method\":\"", "status\":\""};
static const struct keys azure_keys = {"{\"id\":\"", "Uri\":\"", "status\":\""};

/* Describes which records of the long-term log the search has already found in the audit files. */
struct originals {
    struct kl_trail_files files;
    /* The search has just left the audit files, and has met only copies of their records since. */
    bool skipping;
    bool
        counts_losses; /* Otherwise, the gaps of the audit files include every loss that matters. */
    /* The place at which it left, if that file was rotated out before the search had read it all. */
    struct kl_audit_place interrupted;
};

struct step {
    struct kl_audit_search *s;
    struct originals *originals; /* NULL unless the step reads the long-term log. */
    char since[KL_AUDIT_TIME_LEN + 1], until[KL_AUDIT_TIME_LEN + 1];
    char long_before[KL_AUDIT_TIME_LEN + 1];
    uint64_t lost_ms; /* The time of the previous line, if it reported lost records. */
    unsigned parsed;
    /* A matching line of a single call has all of the words, and one entry of each other list. */
    const char *words[3], *methods[KL_METHODS], *principals[KL_AUDIT_IDS_MAX + 2];
    size_t words_n, methods_n, principals_n;
    char quoted_principal[VALUE_SIZE];
    char name_end[VALUE_SIZE]; /* The object's name and a quote. */
};

/* ---- the raw bytes of many lines ---- */

/* Returns true if the n bytes contain the word, ignoring case. It compares three of the word's
 * bytes at 16 positions at once, because strcasestr() is many times slower. */
static bool contains(const char *text, size_t n, const char *word)
{
    enum { LANES = 16, CASE_BIT = 0x20 };
    const size_t len = strlen(word);
    const char first = (char)(word[0] | CASE_BIT), middle = (char)(word[len / 2] | CASE_BIT);
    const char last = (char)(word[len - 1] | CASE_BIT);

    for (size_t at = 0; at + len <= n; at += LANES) {
        for (; at + len + LANES <= n; at += LANES) {
            char __attribute__((vector_size(LANES))) a, b, c;
            uint64_t hits[2];

            memcpy(&a, text + at, LANES);
            memcpy(&b, text + at + len / 2, LANES);
            memcpy(&c, text + at + len - 1, LANES);
            a = (__typeof__(a))(((a | CASE_BIT) == first) & ((b | CASE_BIT) == middle) &
                                ((c | CASE_BIT) == last));
            memcpy(hits, &a, LANES);
            if ((hits[0] | hits[1]) != 0) {
                break;
            }
        }
        for (size_t i = at; i < at + LANES && i + len <= n; i++) {
            if ((char)(text[i] | CASE_BIT) == first && strncasecmp(text + i, word, len) == 0) {
                return true;
            }
        }
    }
    return false;
}

/* Returns true if the text has one of the words, or if there are none. */
static bool contains_any(const char *text, size_t n, const char *const *words, size_t words_n)
{
    for (size_t i = 0; i < words_n; i++) {
        if (contains(text, n, words[i])) {
            return true;
        }
    }
    return words_n == 0;
}

static void choose_principals(struct step *step)
{
    const struct kl_audit_query *q = step->s->query;

    /* A name with escapes does not appear literally. */
    if (q->filter.principal[0] == '\0' || strpbrk(q->filter.principal, "\"\\") != NULL) {
        return;
    }
    (void)snprintf(step->quoted_principal, VALUE_SIZE, "\"%s\"", q->filter.principal);
    step->principals[step->principals_n++] = step->quoted_principal;
    for (size_t i = 0; i < q->ids_n; i++) {
        step->principals[step->principals_n++] = q->ids[i];
    }
    if (q->user_name != NULL) {
        step->principals[step->principals_n++] = q->user_name;
    }
}

static void choose_words(struct step *step)
{
    const struct kl_audit_query *q = step->s->query;
    const char *const words[] = {q->name, q->vault, q->filter.result};

    choose_principals(step);
    (void)snprintf(step->name_end, VALUE_SIZE, "%s\"", q->name);
    for (size_t i = 0; i < sizeof words / sizeof words[0]; i++) {
        /* The results "Failed" and "OK" need not appear literally. */
        if (words[i][0] != '\0' && strcasecmp(words[i], "Failed") != 0 &&
            strcasecmp(words[i], "OK") != 0) {
            step->words[step->words_n++] = words[i];
        }
    }
    for (size_t i = 0; i < q->filter.n_operations; i++) {
        if (strncasecmp(q->filter.operations[i], "kluisd", strlen("kluisd")) == 0) {
            return; /* An offline command has no method. */
        }
    }
    for (size_t i = 0; q->filter.n_operations != 0 && i < KL_METHODS; i++) {
        if (kl_audit_selects_operation(q, kl_methods[i].audit_name)) {
            step->methods[step->methods_n++] = strrchr(kl_methods[i].path, '.') + 1;
        }
    }
}

/* Returns true if the lines have no match, no summary and no report of lost records. */
static bool is_irrelevant(const struct step *step, const char *lines, size_t n)
{
    bool has_words = true;

    for (size_t i = 0; has_words && i < step->words_n; i++) {
        has_words = contains(lines, n, step->words[i]);
    }
    has_words = has_words && contains_any(lines, n, step->methods, step->methods_n) &&
                contains_any(lines, n, step->principals, step->principals_n);
    return !has_words && !contains(lines, n, summary_word) && !contains(lines, n, "lost\"");
}

/* Checks the block of whole lines that ends at `end`, and stores its start. Returns that start if
 * the block can be skipped, or else `end`. */
static size_t skip_block(const struct step *step, const char *text, size_t end, size_t *start)
{
    const char *before = end <= BLOCK_LEN ? NULL : memchr(text + end - BLOCK_LEN, '\n', BLOCK_LEN);

    *start = before == NULL ? 0 : (size_t)(before + 1 - text);
    return before != NULL && is_irrelevant(step, before + 1, end - *start) ? *start : end;
}

/* ---- the raw bytes of a line ---- */

static const char *behind(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0 ? text + strlen(start) : text;
}

/* Copies the time of a line of n bytes to `out`. Returns false if it has none, or if the year is
 * not after 1970, which means that the clock was not set or that the line is damaged. */
static bool read_time(const char *line, size_t n, char out[KL_AUDIT_TIME_LEN + 1])
{
    const char *at = behind(line, LINE_START);

    if (n < HEAD_LEN || at == line || strspn(at, "0123456789-T:.Z") != KL_AUDIT_TIME_LEN ||
        strncmp(at, "1970", 4) <= 0) {
        return false;
    }
    memcpy(out, at, KL_AUDIT_TIME_LEN);
    out[KL_AUDIT_TIME_LEN] = '\0';
    return true;
}

/* Copies the value after `key`, up to its first quote. Returns false, with "", if there is none. */
static bool raw_value(const char *line, const char *key, char out[VALUE_SIZE])
{
    const char *found = strstr(line, key);
    const char *at = found == NULL ? "" : found + strlen(key);
    const size_t len = (size_t)(strchrnul(at, '"') - at);
    const size_t n = len < VALUE_SIZE ? len : VALUE_SIZE - 1;

    memcpy(out, at, n);
    out[n] = '\0';
    return found != NULL;
}

static bool is_in_vault(const char *subject, const char *vault)
{
    const char *name = behind(subject, scheme);
    const size_t n = strlen(vault);

    return n == 0 || (strncasecmp(name, vault, n) == 0 && (name[n] == '/' || name[n] == '\0'));
}

static bool has_in_details(const char *line, const char *word)
{
    const char *details = strstr(line, "details\":{");

    return details != NULL && contains(details, strlen(details), word);
}

/* Returns false if the line of a single call cannot match. */
static bool is_candidate(const struct step *step, const char *line, const struct keys *keys,
                         const char *subject)
{
    const struct kl_audit_query *q = step->s->query;
    const char *slash = strrchr(subject, '/');
    const struct kl_method *method = NULL;
    char value[VALUE_SIZE];

    if ((q->name[0] != '\0' && (slash == NULL || strcasecmp(slash + 1, q->name) != 0) &&
         !has_in_details(line, step->name_end)) ||
        (!is_in_vault(subject, q->vault) && !has_in_details(line, q->vault)) ||
        strcmp(step->s->reached, step->since) < 0 ||
        (q->filter.until_ms != 0 && strcmp(step->s->reached, step->until) > 0) ||
        !contains_any(line, strlen(line), step->principals, step->principals_n)) {
        return false;
    }
    if (q->filter.n_operations != 0 && raw_value(line, keys->method, value)) {
        method = kl_method_find(value);
    }
    return (method == NULL || kl_audit_selects_operation(q, method->audit_name)) &&
           raw_value(line, keys->status, value) &&
           (kl_audit_selects_status(q, value) || strstr(line, KL_AUDIT_UNKNOWN_OUTCOME) != NULL);
}

/* ---- a parsed line ---- */

/* The result is not const, because it becomes a member of a protobuf message. */
static char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return (char *)(uintptr_t)(text == NULL ? "" : text);
}

/* Returns the object name of a subject, such as "db" for "team/db" or "kluis://team/secrets/db". */
static const char *object_of(const char *subject, const char *collection)
{
    const char *vault = behind(subject, scheme);
    const char *rest = behind(vault + strcspn(vault, "/"), "/");

    return vault == subject || collection == NULL ? rest : behind(behind(rest, collection), "/");
}

/* Writes the details as JSON text, or "" if the record has none. The total of an address's
 * unauthenticated calls gets the details of a summary with unknown operations. */
static void write_details(const json_t *object, const char *time, kl_audit_line out)
{
    const json_int_t refused = json_integer_value(json_object_get(object, "refused"));
    json_t *details =
        refused == 0
            ? json_incref(json_object_get(object, "details"))
            : json_pack("{s:o, s:s, s:s, s:s}", "repeated", json_sprintf("%lld", refused), "since",
                        text_of(object, "since"), "until", time, "operations", "...");
    const size_t n =
        json_is_object(details) ? json_dumpb(details, out, KL_AUDIT_LINE_MAX, JSON_COMPACT) : 0;

    out[n < KL_AUDIT_LINE_MAX ? n : 0] = '\0';
    json_decref(details);
}

static uint32_t hash_text(uint32_t hash, const char *text)
{
    return kl_hash(hash, text, strlen(text) + 1);
}

/* Returns the value of AuditRecord.change. A call whose outcome is unknown counts as successful. */
static uint64_t change_of(const struct kl_audit_found *found, const json_t *json)
{
    const struct kl_method *method = kl_method_find(found->method);
    const json_t *azure = json_object_get(json, "properties");
    const char *request_id =
        azure == NULL ? text_of(json, "request_id") : text_of(azure, "requestId");
    const Kluis__V1__AuditRecord *r = &found->record;
    const char *status = strstr(r->details, KL_AUDIT_UNKNOWN_OUTCOME) != NULL ? "OK" : r->status;
    uint8_t id[KL_ID_LEN];
    uint32_t hash;

    if (method == NULL ||
        (!kl_method_has(method, KL_METHOD_LONG_TERM) && method != KL_RPC(Identity, SignOnEnd)) ||
        kl_hex_decode(request_id, id, sizeof id) != KL_OK) {
        return 0;
    }
    hash = hash_text(hash_text(hash_text(KL_HASH_START, status), method->path), r->principal);
    /* A client may give several writes one id. The subject of another call can name its outcome,
     * which the copy lacks. */
    if (kl_method_writes(method)) {
        hash = hash_text(hash_text(hash, r->vault), r->object);
    }
    return kl_get_be64(id) ^ kl_get_be64(id + 8) ^ hash;
}

static void read_members(const json_t *json, struct kl_audit_found *found)
{
    const json_t *azure = json_object_get(json, "properties");
    const json_t *claim = json_object_get(json_object_get(json, "identity"), "claim");
    Kluis__V1__AuditRecord *r = &found->record;

    if (azure == NULL) {
        r->principal = text_of(json, "principal");
        r->remote = text_of(json, "remote");
        r->status = text_of(json, "status");
        r->principal_id = text_of(json, "principal_id");
        r->app_id = text_of(json, "app_id");
        r->vault_id = text_of(json, "vault_id");
        found->method = text_of(json, "method");
        found->subject = text_of(json, "subject");
    } else {
        r->principal = text_of(claim, "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn");
        r->remote = text_of(json, "callerIpAddress");
        r->status = text_of(azure, "status");
        r->principal_id =
            text_of(claim, "http://schemas.microsoft.com/identity/claims/objectidentifier");
        r->app_id = text_of(claim, "appid");
        r->vault_id = text_of(azure, "vaultId");
        found->method = text_of(azure, "requestUri");
        found->subject = text_of(azure, "id");
    }
    write_details(azure == NULL ? json : azure, r->time, r->details);
}

/* Finds the record's vault in a role's scope, in the detail that a checked backup has, or else at
 * the start of the subject. */
static void read_vault(struct kl_audit_found *found)
{
    char text[KL_AUDIT_DETAIL_SIZE];
    const char *name = kl_audit_scope_in_vault(kl_audit_detail_of(&found->record, "scope", text));

    name = name[0] == '\0' && found->subject[0] == '\0'
               ? kl_audit_detail_of(&found->record, "vault", text)
               : name;
    found->vault_in_details = name[0] != '\0';
    name = found->vault_in_details ? name : found->subject;
    (void)snprintf(found->record.vault, VALUE_SIZE, "%.*s", (int)strcspn(name, "/"), name);
}

/* Parses a line and passes a match to the search's callback; returns false if the callback ends the
 * step. A crash can leave a partial line, which counts as a lost record. */
static bool show(struct kl_audit_search *s, const char *line, bool summary)
{
    json_t *json = json_loads(line, 0, NULL);
    struct kl_audit_found found = {.place = s->place, .record = KLUIS__V1__AUDIT_RECORD__INIT};
    char operation[KL_OPERATION_MAX], vault[VALUE_SIZE];
    const char *name;
    kl_audit_line details;
    bool more;

    if (json == NULL) {
        kl_audit_add_gap(s, KL_GAP_DROPPED, kl_audit_time_ms(s->reached),
                         kl_audit_time_ms(s->reached));
        return true;
    }
    found.record.time = s->reached;
    found.record.details = details;
    found.record.operation = operation;
    found.record.vault = vault;
    read_members(json, &found);
    if (s->in_copies) {
        found.record.copied_from =
            strtoull(text_of(json_object_get(json, "details"), KL_COPIED_FROM), NULL, 10);
    }
    name = object_of(found.subject, kl_audit_operation(found.method, operation));
    found.record.object = (char *)(uintptr_t)name;
    found.subject = behind(found.subject, scheme);
    read_vault(&found);
    found.record.change = change_of(&found, json);
    found.match = summary || is_in_vault(vault, s->query->vault)
                      ? kl_audit_match(s->query, &found.record)
                      : KL_AUDIT_NO_MATCH;
    more = found.match == KL_AUDIT_NO_MATCH || s->see(s->arg, &found);
    json_decref(json);
    return more;
}

/* ---- a piece of a file ---- */

void kl_audit_add_gap(struct kl_audit_search *s, enum kl_audit_gap kind, uint64_t from_ms,
                      uint64_t until_ms)
{
    Kluis__V1__AuditGap gap;

    if (kind == KL_GAP_DROPPED && (s->dropped_since_ms == 0 || from_ms < s->dropped_since_ms)) {
        s->dropped_since_ms = from_ms == 0 ? 1 : from_ms;
    }
    if (s->copied_from_ms != 0 && (until_ms == 0 || until_ms >= s->copied_from_ms) &&
        (kind == KL_GAP_ROTATED || kind == KL_GAP_DROPPED || kind == KL_GAP_SUMMARIZED)) {
        until_ms = s->copied_from_ms - 1;
    }
    if (!kl_audit_gap(s->query, kind, from_ms, until_ms, &gap)) {
        return;
    }
    if (s->gaps[kind].code == NULL) {
        s->gaps[kind] = gap;
    }
    kl_audit_gap_extend(&s->gaps[kind], &gap);
}

/* Returns true if the search has already read the original of a line in the long-term log. */
static bool was_read(struct originals *o, const char *line)
{
    const uint64_t left_ms = o->interrupted.file >> INODE_BITS;
    char value[VALUE_SIZE], *end = value;
    const uint64_t first_ms = raw_value(line, KL_COPY_OF, value) ? strtoull(value, &end, 10) : 0;

    if (*end != '-') {
        return false;
    }
    for (size_t i = 0; i < o->files.n; i++) {
        if (o->files.list[i].first_ms == first_ms) {
            /* logrotate's copytruncate loses the last lines of a file. */
            return o->files.list[i].age == 0 ||
                   strtoull(end + 1, NULL, 10) <= o->files.list[i].end.end;
        }
    }
    o->skipping = o->skipping && left_ms != 0 &&
                  (first_ms > left_ms ||
                   (first_ms == left_ms && strtoull(end + 1, NULL, 10) > o->interrupted.end));
    return o->skipping;
}

/* Notes a report of lost records. Without "since", the loss began at the previous line. */
static void note_loss(struct step *step, const char *line)
{
    const uint64_t time_ms = kl_audit_time_ms(step->s->reached);
    char since[VALUE_SIZE];

    if (raw_value(line, "\"since\":\"", since)) {
        const uint64_t since_ms = kl_audit_time_ms(since);

        /* The clock may have been set back between the two. */
        kl_audit_add_gap(step->s, KL_GAP_DROPPED, since_ms < time_ms ? since_ms : time_ms,
                         since_ms < time_ms ? time_ms : since_ms);
    } else {
        step->lost_ms = time_ms;
    }
}

/* Examines a line whose time is s->reached. Returns false if the step ends before this line. */
static bool examine(struct step *step, const char *line)
{
    struct kl_audit_search *s = step->s;
    const char *rest = line + HEAD_LEN;
    const struct keys *keys = behind(rest, "\",\"r") == rest ? &kluis_keys : &azure_keys;
    char subject[VALUE_SIZE];
    bool summary;

    if (step->lost_ms != 0) {
        const uint64_t time_ms = kl_audit_time_ms(s->reached);

        kl_audit_add_gap(s, KL_GAP_DROPPED, time_ms < step->lost_ms ? time_ms : step->lost_ms,
                         step->lost_ms);
        step->lost_ms = 0;
    }
    /* The total for an address has the time of its last call, which may be minutes old. */
    if (!s->in_copies && strcmp(s->reached, step->long_before) < 0 &&
        strstr(rest, ",\"refused\":") == NULL) {
        s->more = false;
        return false;
    }
    if (step->originals != NULL && was_read(step->originals, rest)) {
        return true;
    }
    if (!raw_value(rest, keys->subject, subject)) {
        if (strstr(rest, "\"lost\":") != NULL &&
            (step->originals == NULL || step->originals->counts_losses)) {
            note_loss(step, rest);
        }
        return true;
    }
    summary = (subject[0] == '\0' || is_in_vault(subject, s->query->vault)) &&
              (strstr(rest, "{\"repeated\":\"") != NULL ||
               (subject[0] == '\0' && strstr(rest, ",\"refused\":") != NULL)) &&
              strstr(rest, summary_word) != NULL;
    if (!summary && !is_candidate(step, rest, keys, subject)) {
        return true;
    }
    return step->parsed++ < PARSED_MAX && show(s, line, summary);
}

/* Scans backwards through the n bytes that end at s->place, and updates s->place as it goes. `text`
 * must have room for n + 1 bytes. Returns false if the step has ended. */
static bool walk(struct step *step, char *text, size_t n)
{
    struct kl_audit_search *s = step->s;
    const uint64_t first = s->place.end - n;

    for (size_t end = n, checked = n; end != 0;) {
        const char *before = memrchr(text, '\n', end - 1);
        const size_t start = before == NULL ? 0 : (size_t)(before + 1 - text);

        if (before == NULL && first != 0 && end != n) {
            break; /* This line starts before the piece, so the next piece has it in full. */
        }
        text[end] = '\0';
        /* A line without an end is still being written. */
        if (text[end - 1] == '\n' && read_time(text + start, end - start, s->reached) &&
            !examine(step, text + start)) {
            return false;
        }
        end = start;
        /* The line before a report of lost records is needed for its time. */
        if (end <= checked && step->lost_ms == 0) {
            end = skip_block(step, text, end, &checked);
        }
        s->place.end = first + end;
    }
    return true;
}

/* Reads one step's part of a file. `before_ms` is the time of the last write to the previous file,
 * or 0. */
static enum kl_status read_pieces(int fd, uint64_t before_ms, struct originals *originals,
                                  struct kl_audit_search *s)
{
    const Kluis__V1__AuditFilter *f = &s->query->filter;
    const size_t piece = s->bytes_max < PIECE_MAX ? s->bytes_max : PIECE_MAX;
    struct step step = {.s = s, .originals = originals};
    char *text = kl_malloc(piece + 1);
    enum kl_status st = text == NULL ? KL_NO_MEMORY : KL_OK;

    choose_words(&step);
    kl_line_time(f->since_ms, step.since);
    kl_line_time(f->until_ms, step.until);
    kl_line_time(f->since_ms > KL_AUDIT_DISORDER_MS ? f->since_ms - KL_AUDIT_DISORDER_MS : 0,
                 step.long_before);
    /* A loss began at the line before its report, which may need one more piece. */
    for (size_t done = 0;
         st == KL_OK && s->place.end != 0 && done < s->bytes_max + (step.lost_ms == 0 ? 0 : piece);
         done += piece) {
        const size_t n = s->place.end < piece ? (size_t)s->place.end : piece;

        st = pread(fd, text, n, (off_t)(s->place.end - n)) == (ssize_t)n ? KL_OK : KL_IO;
        if (st == KL_OK && !walk(&step, text, n)) {
            if (originals != NULL) {
                originals->skipping = false;
            }
            break;
        }
    }
    if (step.lost_ms != 0) {
        kl_audit_add_gap(s, KL_GAP_DROPPED, before_ms < step.lost_ms ? before_ms : 0, step.lost_ms);
    }
    kl_free(text);
    return st;
}

/* ---- the files ---- */

static uint64_t time_of(const char *line, size_t n)
{
    char time[KL_AUDIT_TIME_LEN + 1];

    return read_time(line, n, time) ? kl_audit_time_ms(time) : 0;
}

uint64_t kl_trail_first_ms(const struct kl_trail *t)
{
    char head[HEAD_LEN + 1] = "";

    return pread(t->fd, head, HEAD_LEN, 0) == HEAD_LEN ? time_of(head, HEAD_LEN) : 0;
}

uint64_t kl_trail_last_ms(const struct kl_trail *t)
{
    char line[KL_AUDIT_LINE_MAX + KL_CHAIN_TAIL_MAX + 1] = "";

    return time_of(line, kl_trail_last(t, line, sizeof line - 1));
}

/* Opens and describes PATH, or PATH.age for a rotated file. Returns KL_NOT_FOUND if it is missing,
 * protected, compressed or not a regular file; pipes and devices are never opened. */
static enum kl_status open_file(const char *path, unsigned age, struct kl_trail_file *out, int *fd)
{
    char name[PATH_MAX + 16], head[FIRST_LEN + 1] = "";
    struct stat s;

    (void)snprintf(name, sizeof name, age == 0 ? "%s" : "%s.%u", path, age);
    if (stat(name, &s) != 0 || !S_ISREG(s.st_mode)) {
        return KL_NOT_FOUND;
    }
    *fd = open(name, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    if (*fd < 0) {
        return errno == ENOENT || errno == EACCES ? KL_NOT_FOUND : KL_IO;
    }
    if (fstat(*fd, &s) != 0 || pread(*fd, head, FIRST_LEN, 0) < 0) {
        (void)close(*fd);
        return KL_IO;
    }
    if (head[0] != '{' && kl_fd_is_compressed(*fd)) {
        (void)close(*fd);
        return KL_NOT_FOUND;
    }
    out->age = age;
    out->first_ms = time_of(head, HEAD_LEN);
    out->first_hash = kl_hash(KL_HASH_START, head, strcspn(head, "\n"));
    /* The inode alone is not enough, because a new file often gets that of a deleted one. */
    out->end.file = out->first_ms << INODE_BITS | (1 + s.st_ino % ((1u << INODE_BITS) - 1));
    out->end.end = (uint64_t)s.st_size;
    out->changed_ms = (uint64_t)s.st_mtim.tv_sec * 1000 + (uint64_t)s.st_mtim.tv_nsec / 1000000;
    out->first_ms = out->first_ms == 0 ? out->changed_ms : out->first_ms;
    return KL_OK;
}

/* A file appears twice if another program has just rotated it, or has copied it without emptying it. */
static bool is_part_of(const struct kl_trail_file *file, const struct kl_trail_file *newer)
{
    return file->end.file == newer->end.file ||
           (file->first_ms == newer->first_ms && file->first_hash == newer->first_hash &&
            file->end.end <= newer->end.end);
}

enum kl_status kl_trail_list(struct kl_trail *t, struct kl_trail_files *out)
{
    for (unsigned attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
        const unsigned rotations = atomic_load(&t->rotations);
        bool hole = false;

        /* Wait for a rotation in progress, without delaying the next one. */
        (void)pthread_mutex_lock(&t->renaming);
        (void)pthread_mutex_unlock(&t->renaming);
        out->n = 0;
        for (unsigned age = 0; age <= t->files_max; age++) {
            struct kl_trail_file *file = &out->list[out->n];
            int fd = -1;
            const enum kl_status st = open_file(t->path, age, file, &fd);

            if (st == KL_NOT_FOUND) {
                hole = age != 0;
                continue;
            }
            if (st != KL_OK) {
                return st;
            }
            (void)close(fd);
            /* A file that was rotated without records is older than the next one's first record. */
            hole =
                hole || (file->end.end == 0 && out->n != 0 && file->changed_ms > file[-1].first_ms);
            if (file->end.end >= HEAD_LEN && (out->n == 0 || !is_part_of(file, file - 1))) {
                file->after_hole = hole;
                hole = false;
                out->n++;
            }
        }
        if (rotations == atomic_load(&t->rotations)) {
            return KL_OK;
        }
    }
    return KL_IO;
}

/* Returns the index of the place's file, or files->n if it is gone. */
static size_t find_file(const struct kl_trail_files *files, struct kl_audit_place place)
{
    size_t i = 0;

    while (i < files->n && place.file != 0 && place.file != files->list[i].end.file) {
        i++;
    }
    return i;
}

/* Searches the file at s->place. Returns KL_CHANGED if it was renamed after it was listed. */
static enum kl_status search_file(const char *path, const struct kl_trail_files *files,
                                  struct originals *originals, struct kl_audit_search *s)
{
    const size_t i = find_file(files, s->place);
    const struct kl_trail_file *older;
    struct kl_trail_file file;
    enum kl_status st;
    int fd = -1;

    if (i == files->n) {
        if (s->place.file != 0) {
            /* The file vanished between two steps. The coverage reports the older ones. */
            const uint64_t first_ms = s->place.file >> INODE_BITS;
            const bool oldest = i != 0 && first_ms <= files->list[i - 1].first_ms;

            kl_audit_add_gap(s, KL_GAP_ROTATED, oldest ? first_ms : 0, 0);
        }
        s->more = false;
        return KL_OK;
    }
    older = i + 1 < files->n ? &files->list[i + 1] : NULL;
    st = open_file(path, files->list[i].age, &file, &fd);
    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CHANGED : st;
    }
    st = KL_CHANGED;
    if (file.end.file == files->list[i].end.file) {
        s->place = s->place.file == 0 || s->place.end > file.end.end ? file.end : s->place;
        st = read_pieces(fd, older == NULL ? 0 : older->changed_ms, originals, s);
    }
    (void)close(fd);
    if (st == KL_OK && s->place.end == 0) {
        /* Copies are not in time order, but none is newer than the last write to its file. */
        s->more = older != NULL && (!s->in_copies || older->changed_ms + KL_AUDIT_DISORDER_MS >=
                                                         s->query->filter.since_ms);
        s->place = older == NULL ? s->place : older->end;
    }
    return st;
}

/* Takes one step in a set of files, and stores the list that it used. */
static enum kl_status search_trail(struct kl_trail *t, struct kl_trail_files *files,
                                   struct originals *originals, struct kl_audit_search *s)
{
    enum kl_status st = KL_CHANGED;

    s->more = true;
    for (unsigned attempt = 0; st == KL_CHANGED && attempt < ATTEMPTS_MAX; attempt++) {
        st = kl_trail_list(t, files);
        st = st == KL_OK ? search_file(t->path, files, originals, s) : st;
    }
    return st == KL_CHANGED ? KL_IO : st;
}

enum kl_status kl_trail_search(struct kl_trail *t, struct kl_trail *long_term,
                               struct kl_audit_search *s)
{
    const uint64_t copied_from_ms = s->copied_from_ms;
    struct originals originals = {.counts_losses = copied_from_ms != 0,
                                  .skipping =
                                      long_term == NULL || (s->place.end & IN_LONG_TERM) == 0};
    struct kl_trail_files files;
    enum kl_status st;

    s->reached[0] = '\0';
    s->place.end &= ~IN_LONG_TERM;
    st = originals.skipping ? search_trail(t, &originals.files, NULL, s)
                            : kl_trail_list(t, &originals.files);
    if (st != KL_OK || long_term == NULL || (originals.skipping && s->more)) {
        return st;
    }
    if (originals.skipping) {
        if (find_file(&originals.files, s->place) == originals.files.n) {
            originals.interrupted = s->place;
        }
        s->place = (struct kl_audit_place){0, 0};
    }
    s->copied_from_ms = 0;
    /* One step passes all the copies of the records that were read. A later step could not
     * recognize them, because their files may be rotated out by then. */
    do {
        st = search_trail(long_term, &files, &originals, s);
    } while (st == KL_OK && s->more && originals.skipping);
    s->copied_from_ms = copied_from_ms;
    s->place.end |= IN_LONG_TERM;
    return st;
}
