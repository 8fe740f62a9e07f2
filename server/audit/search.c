/* Searches the audit files backwards for the records of one vault. */
#include "server/audit/search.h"

#include "common/alloc.h"
#include "common/bytes.h"
#include "server/audit/line.h"

#include <fcntl.h>
#include <jansson.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>
#include <sys/stat.h>
#include <unistd.h>

/* Workers write in batches, so the search allows lines to be this far out of time order. */
enum { DISORDER_MS = 60000 };

static const char line_start[] = "{\"time\":\"";
static const char scheme[] = "kluis://";

/* ---- a line ---- */

static const char *behind(const char *text, const char *start)
{
    return strncmp(text, start, strlen(start)) == 0 ? text + strlen(start) : text;
}

/* Returns true if the line is about the vault. It avoids parsing the JSON, because most lines
 * concern other vaults. A value cannot imitate the keys, because its quotes are escaped. */
static bool is_about(const char *line, const char *vault)
{
    const char *key = strstr(line, "\"subject\":\"");
    const size_t n = strlen(vault);
    const char *name;

    key = key == NULL ? strstr(line, "\"id\":\"") : key;
    if (key == NULL) {
        return false;
    }
    name = behind(strchr(key, ':') + 2, scheme);
    return strncasecmp(name, vault, n) == 0 && (name[n] == '/' || name[n] == '"');
}

static const char *text_of(const json_t *object, const char *key)
{
    const char *text = json_string_value(json_object_get(object, key));

    return text == NULL ? "" : text;
}

/* Returns the object name of a subject, such as "db" for "team/db" or "kluis://team/secrets/db". */
static const char *object_of(const char *subject, const char *collection)
{
    const char *vault = behind(subject, scheme);
    const char *rest = behind(vault + strcspn(vault, "/"), "/");

    return vault == subject || collection == NULL ? rest : behind(behind(rest, collection), "/");
}

/* Returns the details as JSON text, or "" if the record has none. */
static const char *details_of(const json_t *object, kl_audit_line out)
{
    const json_t *details = json_object_get(object, "details");
    const size_t n =
        json_is_object(details) ? json_dumpb(details, out, KL_AUDIT_LINE_MAX, JSON_COMPACT) : 0;

    out[n < KL_AUDIT_LINE_MAX ? n : 0] = '\0';
    return out;
}

/* Parses a line and passes it to the search's callback; returns false if the callback ends the
 * step. Invalid JSON is skipped, because a crash can leave a partial line. */
static bool show(const struct kl_audit_search *s, const char *line)
{
    json_t *json = json_loads(line, 0, NULL);
    const json_t *azure = json_object_get(json, "properties");
    const json_t *claim = json_object_get(json_object_get(json, "identity"), "claim");
    char operation[KL_OPERATION_MAX];
    kl_audit_line details;
    struct kl_audit_found found = {.place = s->place, .time = s->reached, .operation = operation};
    const char *subject;
    bool more;

    if (json == NULL) {
        return true;
    }
    if (azure == NULL) {
        found.principal = text_of(json, "principal");
        found.remote = text_of(json, "remote");
        found.method = text_of(json, "method");
        found.status = text_of(json, "status");
        found.principal_id = text_of(json, "principal_id");
        found.app_id = text_of(json, "app_id");
        found.vault_id = text_of(json, "vault_id");
        subject = text_of(json, "subject");
    } else {
        found.principal =
            text_of(claim, "http://schemas.xmlsoap.org/ws/2005/05/identity/claims/upn");
        found.remote = text_of(json, "callerIpAddress");
        found.method = text_of(azure, "requestUri");
        found.status = text_of(azure, "status");
        found.principal_id =
            text_of(claim, "http://schemas.microsoft.com/identity/claims/objectidentifier");
        found.app_id = text_of(claim, "appid");
        found.vault_id = text_of(azure, "vaultId");
        subject = text_of(azure, "id");
    }
    found.details = details_of(azure == NULL ? json : azure, details);
    found.object = object_of(subject, kl_audit_operation(found.method, operation));
    more = s->see(s->arg, &found);
    json_decref(json);
    return more;
}

/* Copies a line's time to `out`. Returns false if it has none, or if the year is 1970, which means
 * that the clock was not set. */
static bool read_time(const char *line, char out[KL_AUDIT_TIME_LEN + 1])
{
    const char *at = behind(line, line_start);

    if (at == line || strspn(at, "0123456789-T:.Z") != KL_AUDIT_TIME_LEN ||
        strncmp(at, "1970", 4) == 0) {
        return false;
    }
    memcpy(out, at, KL_AUDIT_TIME_LEN);
    out[KL_AUDIT_TIME_LEN] = '\0';
    return true;
}

/* ---- a piece of a file ---- */

/* Scans backwards through the n bytes that end at s->place, and updates s->place as it goes. `text`
 * must have room for n + 1 bytes. */
static void walk(struct kl_audit_search *s, char *text, size_t n)
{
    const uint64_t first = s->place.end - n;
    char since[KL_AUDIT_TIME_LEN + 1];
    char long_before[KL_AUDIT_TIME_LEN + 1];

    kl_line_time(s->since_ms, since);
    kl_line_time(s->since_ms > DISORDER_MS ? s->since_ms - DISORDER_MS : 0, long_before);
    for (size_t end = n; end != 0;) {
        const char *before = memrchr(text, '\n', end - 1);
        const char *line = before == NULL ? text : before + 1;

        if (before == NULL && first != 0 && end != n) {
            return; /* This line starts before the piece, so the next step reads it in full. */
        }
        text[end] = '\0';
        if (read_time(line, s->reached)) {
            /* The total for an address has the time of its last call, which may be minutes old. */
            if (strcmp(s->reached, long_before) < 0 && strstr(line, ",\"refused\":") == NULL) {
                s->more = false;
                return;
            }
            if (strcmp(s->reached, since) >= 0 && is_about(line, s->vault) && !show(s, line)) {
                return;
            }
        }
        end = (size_t)(line - text);
        s->place.end = first + end;
    }
}

static enum kl_status read_piece(int fd, struct kl_audit_search *s)
{
    const size_t n = s->place.end < s->bytes_max ? (size_t)s->place.end : s->bytes_max;
    char *text = kl_malloc(n + 1);
    bool whole;

    if (text == NULL) {
        return KL_NO_MEMORY;
    }
    whole = pread(fd, text, n, (off_t)(s->place.end - n)) == (ssize_t)n;
    if (whole) {
        walk(s, text, n);
    }
    kl_free(text);
    return whole ? KL_OK : KL_IO;
}

/* ---- the files ---- */

/* Opens PATH, or PATH.age for a rotated file, and stores its end position. Returns -1 if it is
 * missing or not a regular file; pipes and devices are never opened. */
static int open_file(const char *path, unsigned age, struct kl_audit_place *end)
{
    char name[PATH_MAX + 16];
    struct stat s;
    int fd;

    (void)snprintf(name, sizeof name, age == 0 ? "%s" : "%s.%u", path, age);
    if (stat(name, &s) != 0 || !S_ISREG(s.st_mode)) {
        return -1;
    }
    fd = open(name, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    if (fd >= 0 && fstat(fd, &s) != 0) {
        (void)close(fd);
        return -1;
    }
    *end = (struct kl_audit_place){.file = s.st_ino, .end = (uint64_t)s.st_size};
    return fd;
}

enum kl_status kl_trail_search(const char *path, unsigned files_max, struct kl_audit_search *s)
{
    enum kl_status st = KL_NOT_FOUND;
    bool finished = false; /* The file that s->place refers to has been read. */

    s->reached[0] = '\0';
    s->more = true;
    for (unsigned age = 0; age <= files_max; age++) {
        struct kl_audit_place end = {0, 0};
        const int fd = open_file(path, age, &end);
        bool done = false;

        if (fd < 0) {
            continue;
        }
        /* The same inode can appear again if a rotation happened meanwhile; skip it. */
        if (finished && end.file != s->place.file) {
            s->place = end;
            done = true;
        } else if (!finished && (s->place.file == 0 || s->place.file == end.file)) {
            s->place = s->place.file == 0 || s->place.end > end.end ? end : s->place;
            st = read_piece(fd, s);
            finished = true;
            done = st != KL_OK || !s->more || s->place.end != 0;
        }
        (void)close(fd);
        if (done) {
            return st;
        }
    }
    s->more = false;
    /* If the file at s->place is gone, it was the oldest, and the search is complete. */
    return s->place.file == 0 ? st : KL_OK;
}
