/* Implements chain_check.h. */
#include "server/recover/chain_check.h"

#include "common/archive/verify.h"
#include "common/names.h"

#include <unistd.h>

static const char foreign[] = "belongs to another chain or cluster";
static const char misplaced[] = "is out of order: its contents do not fit its name and its place";

/* The check of one file. */
struct check {
    struct kl_checked_chain *chain;
    struct kl_buf entries;
    const char *problem;
    bool starts_chain; /* The marks of the file `base` are being read. */
    uint64_t start_ms; /* The latest time of those marks. */
    /* The series of marks that may end the file. */
    struct {
        size_t n;
        bool groups[KL_GROUPS_MAX];
        uint64_t until_ms;
        struct kl_archive_segment last;
    } end;
};

static enum kl_status reject(struct check *c, const char *problem)
{
    c->problem = problem;
    return KL_BLOB_TAMPERED;
}

/* ---- runs ---- */

static size_t count_runs(const struct kl_checked_chain *chain)
{
    return chain->runs.len / sizeof(struct kl_archive_run);
}

static struct kl_archive_run *run_at(const struct kl_checked_chain *chain, size_t i)
{
    return (struct kl_archive_run *)(void *)chain->runs.ptr + i;
}

static struct kl_archive_run *find_run(const struct kl_checked_chain *chain, uint32_t group,
                                       const uint8_t id[KL_ID_LEN])
{
    for (size_t i = count_runs(chain); i-- > 0;) {
        if (run_at(chain, i)->group == group && memcmp(run_at(chain, i)->id, id, KL_ID_LEN) == 0) {
            return run_at(chain, i);
        }
    }
    return NULL;
}

/* Returns the run of an authenticated segment, which may be its first, or NULL without memory. */
static struct kl_archive_run *run_of(struct kl_checked_chain *chain,
                                     const struct kl_archive_segment *s)
{
    struct kl_archive_run fresh = {.group = (uint16_t)s->group,
                                   .after = s->after,
                                   .through = s->after,
                                   .first_file = chain->files_n};
    struct kl_archive_run *found = find_run(chain, s->group, s->chain);

    memcpy(fresh.id, s->chain, KL_ID_LEN);
    if (found != NULL || kl_buf_put(&chain->runs, &fresh, sizeof fresh) != KL_OK) {
        return found;
    }
    return run_at(chain, count_runs(chain) - 1);
}

const struct kl_archive_run *kl_checked_run(const struct kl_checked_chain *chain, uint16_t group,
                                            uint64_t to_ms)
{
    const struct kl_archive_run *best = NULL;

    for (size_t i = 0; i < count_runs(chain); i++) {
        const struct kl_archive_run *r = run_at(chain, i);

        if (r->group == group && r->base != 0 && r->chunk_bytes == r->base_bytes &&
            r->start_ms <= to_ms && (best == NULL || r->through >= best->through)) {
            best = r;
        }
    }
    return best;
}

/* ---- records ---- */

/* Takes one of the marks at the start of the first file. The metadata group's is the last, and
 * completes what the folder's name says. */
static enum kl_status take_start(struct check *c, struct kl_archive_run *run,
                                 const struct kl_archive_segment *s)
{
    const struct kl_archive_chain *listed = c->chain->listed;
    uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN];

    if (c->entries.len != 0 || run->base != 0) {
        return reject(c, misplaced);
    }
    run->base = s->through;
    run->until_ms = s->until_ms;
    c->start_ms = s->until_ms > c->start_ms ? s->until_ms : c->start_ms;
    c->starts_chain = s->group != 0;
    if (s->group == 0 &&
        (kl_hex_decode(listed->seal, seal, sizeof seal) != KL_OK ||
         strcmp(kl_archive_folder_name(s->history, c->start_ms, seal, s->chain).text,
                listed->folder.text) != 0)) {
        return reject(c, "does not start the chain that its folder is named after");
    }
    return KL_OK;
}

/* Notes a mark, or an awaited group, whose time is UINT64_MAX. */
static void count_at_end(struct check *c, const struct kl_archive_segment *s)
{
    if (c->end.n == 0 || s->group >= c->end.last.group) {
        memset(&c->end, 0, sizeof c->end);
        c->end.until_ms = UINT64_MAX;
    }
    c->end.n++;
    c->end.groups[s->group] = true;
    c->end.until_ms = s->until_ms < c->end.until_ms ? s->until_ms : c->end.until_ms;
    c->end.last = *s;
}

static enum kl_status open_segment(struct check *c, struct kl_bytes bytes,
                                   struct kl_archive_segment *s, struct kl_archive_run **run)
{
    const enum kl_status st = kl_archive_segment_open(c->chain->keys->ring, bytes, s, &c->entries);

    if (st != KL_OK) {
        return st;
    }
    *run = run_of(c->chain, s);
    return *run == NULL ? KL_NO_MEMORY : KL_OK;
}

static enum kl_status take_segment(struct check *c, struct kl_bytes bytes)
{
    struct kl_archive_segment s;
    struct kl_archive_run *run = NULL;
    const enum kl_status st = open_segment(c, bytes, &s, &run);

    if (st != KL_OK || c->starts_chain) {
        return st != KL_OK ? st : take_start(c, run, &s);
    }
    /* Ranges may overlap, because a restarted archiver can store entries again. */
    if (s.after > run->through) {
        return reject(c, misplaced);
    }
    run->through = s.through > run->through ? s.through : run->through;
    run->until_ms = s.until_ms > run->until_ms ? s.until_ms : run->until_ms;
    if (c->entries.len == 0) {
        count_at_end(c, &s);
    } else {
        c->end.n = 0;
    }
    return KL_OK;
}

/* Takes the mark at the start of a base that comes in chunks. */
static enum kl_status take_first_chunk(struct check *c, const struct kl_archive_record *r)
{
    struct kl_archive_segment s;
    struct kl_archive_run *run = NULL;
    const enum kl_status st =
        r->content.len < KL_ARCHIVE_MARK_LEN
            ? KL_BLOB_TRUNCATED
            : open_segment(c, kl_bytes_of(r->content.ptr, KL_ARCHIVE_MARK_LEN), &s, &run);

    if (st != KL_OK) {
        return st;
    }
    if (s.group == 0 || run->after != s.through) {
        return reject(c, misplaced);
    }
    run->base = s.through;
    run->base_bytes = r->base_bytes;
    run->start_ms = s.until_ms;
    run->until_ms = s.until_ms > run->until_ms ? s.until_ms : run->until_ms;
    return KL_OK;
}

static enum kl_status take_chunk(struct check *c, const struct kl_archive_record *r)
{
    const enum kl_status st = r->offset == 0 ? take_first_chunk(c, r) : KL_OK;
    struct kl_archive_run *run = find_run(c->chain, r->group, r->base);
    const uint64_t end = r->offset + r->content.len;

    if (st != KL_OK) {
        return st;
    }
    if (run == NULL || r->offset > run->chunk_bytes || end > run->base_bytes) {
        return reject(c, misplaced);
    }
    if (end > run->chunk_bytes) {
        run->chunk_bytes = end;
        run->last_chunk_file = c->chain->files_n;
    }
    c->end.n = 0;
    return KL_OK;
}

static enum kl_status take_record(void *arg, const struct kl_archive_record *r)
{
    struct check *c = arg;
    const bool has_id = r->kind == KL_ARCHIVE_SEGMENT || r->kind == KL_ARCHIVE_CHUNK;

    if (c->starts_chain && r->kind != KL_ARCHIVE_SEGMENT) {
        return reject(c, misplaced);
    }
    if (c->starts_chain && count_runs(c->chain) == 0) {
        memcpy(c->chain->id, r->base, KL_ID_LEN);
    }
    if (has_id && memcmp(c->chain->id, r->base, KL_ARCHIVE_SHARED_ID_LEN) != 0) {
        return reject(c, foreign);
    }
    switch (r->kind) {
    case KL_ARCHIVE_SEGMENT:
        return take_segment(c, r->content);
    case KL_ARCHIVE_CHUNK:
        return take_chunk(c, r);
    case KL_ARCHIVE_KEYS:
        c->end.n = 0;
        return kl_archive_keys_add(c->chain->keys, r->content);
    default:
        count_at_end(c, &(struct kl_archive_segment){.group = r->group, .until_ms = UINT64_MAX});
        return KL_OK;
    }
}

/* ---- files ---- */

static const char *describe(enum kl_status st)
{
    switch (st) {
    case KL_BLOB_TRUNCATED:
        return "is truncated";
    case KL_BLOB_FORMAT:
        return "is damaged, or was written by a later release";
    case KL_BLOB_MALFORMED:
    case KL_BLOB_TAMPERED:
        return "is damaged, or was not written by this cluster";
    default:
        return "cannot be read";
    }
}

static enum kl_status check_end(struct check *c, const struct kl_archive_file *file)
{
    const struct kl_archive_segment *last = &c->end.last;

    if (c->end.n == 0 || last->group != 0 || (file->sum == 0 && c->end.n != count_runs(c->chain))) {
        return KL_BLOB_TRUNCATED;
    }
    if (last->cluster_ms != file->cluster_ms ||
        (file->sum == 0 ? c->end.until_ms != file->until_ms : last->until_ms != file->newest_ms)) {
        return reject(c, misplaced);
    }
    if (c->chain->files_n == 0) {
        memcpy(c->chain->active_first, c->end.groups, sizeof c->end.groups);
    }
    memcpy(c->chain->active_last, c->end.groups, sizeof c->end.groups);
    return KL_OK;
}

/* Takes over fd. */
static enum kl_status check_contents(struct check *c, const struct kl_archive_file *file, int fd)
{
    uint64_t bytes = 0;
    uint64_t sum = 0;
    enum kl_status st = file->sum == 0 || kl_archive_checksum(fd, &bytes, &sum) ? KL_OK : KL_IO;

    if (st != KL_OK || sum != file->sum) {
        (void)close(fd);
        return st != KL_OK ? st : reject(c, "is damaged: it does not match its checksum");
    }
    st = kl_archive_read_records(fd, KL_ARCHIVE_ALL_GROUPS, take_record, c);
    return st == KL_OK ? check_end(c, file) : st;
}

static bool open_file(const struct kl_checked_chain *chain, const struct kl_archive_file *file,
                      int *fd, struct kl_why *why)
{
    const struct kl_archive_expected expected = kl_archive_expected_file(file);
    const char *folder = chain->listed->folder.text;

    if (chain->undelivered.text[0] != '\0' &&
        kl_archive_look_for(chain->directory, folder, &expected, why) != KL_FILE_UNCHECKED) {
        return kl_explain(why, "%s/%s cannot be downloaded to TMPDIR: %s", folder,
                          expected.name.text, chain->undelivered.text);
    }
    return kl_destination_get(chain->directory, folder, expected.name.text, fd, why);
}

/* Leaves the runs as they were if the file is not valid. */
static enum kl_status check_file(struct kl_checked_chain *chain, struct kl_why *why)
{
    const struct kl_archive_file *file = &chain->listed->files[chain->files_n];
    const struct kl_archive_name name = kl_archive_file_name(file);
    const char *folder = chain->listed->folder.text;
    struct check c = {.chain = chain,
                      .entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX),
                      .starts_chain = chain->files_n == 0};
    struct kl_buf before = chain->runs;
    enum kl_status st;
    int fd = -1;

    chain->runs = KL_BUF(SIZE_MAX);
    st = before.len == 0 ? KL_OK : kl_buf_put(&chain->runs, before.ptr, before.len);
    if (st == KL_OK && !open_file(chain, file, &fd, why)) {
        st = chain->undelivered.text[0] == '\0' ? KL_IO : KL_UNAVAILABLE;
    } else if (st != KL_OK || (st = check_contents(&c, file, fd)) != KL_OK) {
        (void)kl_explain(why, "%s/%s %s", folder, name.text,
                         c.problem != NULL ? c.problem : describe(st));
    }
    kl_buf_wipe(&c.entries);
    kl_buf_wipe(st == KL_OK ? &before : &chain->runs);
    chain->runs = st == KL_OK ? chain->runs : before;
    return st;
}

/* ---- the file `base` ---- */

/* Skips the parts of a group. Returns false if they are not complete. */
static bool skip_parts(FILE *f)
{
    uint8_t head[KL_ARCHIVE_PART_HEAD];

    while (fread(head, sizeof head, 1, f) == 1 && kl_archive_part_len(head) != 0 &&
           fseek(f, (long)(kl_archive_part_len(head) - sizeof head), SEEK_CUR) == 0) {
        if (kl_archive_part_is_last(head)) {
            return true;
        }
    }
    return false;
}

/* Notes where each group starts. The marks of the first file name the groups in the same order. */
static enum kl_status find_groups(struct kl_checked_chain *chain, FILE *f, long at)
{
    for (size_t i = 0; i < count_runs(chain); i++) {
        run_at(chain, i)->base_at = at;
        if (run_at(chain, i)->group == 0) {
            break;
        }
        if (fseek(f, at + KL_ARCHIVE_HEAD_LEN, SEEK_SET) != 0 || !skip_parts(f)) {
            return KL_BLOB_TRUNCATED;
        }
        at = ftell(f);
    }
    return KL_OK;
}

static enum kl_status check_start(struct kl_checked_chain *chain, struct kl_why *why)
{
    const char *folder = chain->listed->folder.text;
    struct kl_buf header = KL_BUF(KL_RECORD_MAX);
    enum kl_status st;
    FILE *f;
    int fd = -1;

    if (!kl_destination_get(chain->directory, folder, KL_ARCHIVE_BASE_NAME, &fd, why)) {
        return KL_IO;
    }
    f = fdopen(fd, "r");
    st = f == NULL ? KL_NO_MEMORY : kl_restore_file_header(f, &header);
    if (st == KL_OK) {
        st = kl_archive_keys_add(chain->keys, kl_buf_bytes(&header));
    }
    /* The present keys can open a chain from before a reseal, unless they were rotated too. */
    if (st == KL_BLOB_TAMPERED && chain->keys->ring != NULL) {
        st = KL_OK;
    }
    if (st == KL_OK && (st = check_file(chain, why)) != KL_OK) {
        goto out;
    }
    if (st != KL_OK || (st = find_groups(chain, f, ftell(f))) != KL_OK) {
        (void)kl_explain(why, "%s/" KL_ARCHIVE_BASE_NAME " %s", folder, describe(st));
        kl_buf_wipe(&chain->runs);
    }
out:
    (void)(f == NULL ? close(fd) : fclose(f));
    kl_buf_wipe(&header);
    return st;
}

enum kl_status kl_check_archive_chain(struct kl_checked_chain *chain, size_t files_n,
                                      struct kl_why *why)
{
    for (; chain->files_n < files_n && chain->files_n < chain->listed->usable_n; chain->files_n++) {
        const enum kl_status st =
            chain->files_n == 0 ? check_start(chain, why) : check_file(chain, why);

        if (st != KL_OK) {
            return st;
        }
    }
    return chain->files_n >= files_n || kl_archive_is_intact(chain->listed, why)
               ? KL_OK
               : KL_BLOB_TRUNCATED;
}

void kl_checked_chain_done(struct kl_checked_chain *chain)
{
    kl_buf_wipe(&chain->runs);
}
