/* Implements chain_check.h. */
#include "server/recover/chain_check.h"

#include "common/archive/reader.h"
#include "common/names.h"

static const char foreign[] = "belongs to another chain or cluster";
static const char misplaced[] = "is out of order: its contents do not fit its name and its place";

/* The check of one file. */
struct check {
    struct kl_checked_chain *chain;
    struct kl_buf entries;
    const char *problem;
    uint64_t start_ms; /* The latest time of the base's marks. */
    /* The marks since the last entries: their number, their times and the last one's group. */
    size_t marks_n;
    struct kl_archive_file marks;
    uint32_t group;
};

static enum kl_status reject(struct check *c, const char *problem)
{
    c->problem = problem;
    return KL_BLOB_TAMPERED;
}

/* Takes one of the marks at the start of the first file. The metadata group's is the last, and
 * completes what the folder's name says. */
static enum kl_status take_base_mark(struct check *c, const struct kl_archive_segment *s)
{
    struct kl_checked_chain *chain = c->chain;
    uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN];

    if (c->entries.len != 0 || chain->groups[s->group].base != 0) {
        return reject(c, misplaced);
    }
    chain->groups[s->group] = (struct kl_checked_group){s->through, s->through, s->until_ms};
    chain->groups_n++;
    c->start_ms = s->until_ms > c->start_ms ? s->until_ms : c->start_ms;
    if (s->group == 0 &&
        (kl_hex_decode(chain->listed->seal, seal, sizeof seal) != KL_OK ||
         strcmp(kl_archive_folder_name(s->history, c->start_ms, seal, s->chain).text,
                chain->listed->folder.text) != 0)) {
        return reject(c, "does not start the chain that its folder is named after");
    }
    return KL_OK;
}

static void count_mark(struct check *c, const struct kl_archive_segment *s)
{
    if (c->marks_n == 0 || s->group >= c->group) {
        c->marks_n = 0;
        c->marks.until_ms = UINT64_MAX;
    }
    c->marks_n = c->entries.len == 0 ? c->marks_n + 1 : 0;
    c->marks.until_ms = s->until_ms < c->marks.until_ms ? s->until_ms : c->marks.until_ms;
    c->marks.cluster_ms = s->cluster_ms;
    c->group = s->group;
}

static enum kl_status check_segment(void *arg, const struct kl_archive_segment *head,
                                    struct kl_bytes segment)
{
    struct check *c = arg;
    struct kl_checked_group *group = &c->chain->groups[head->group];
    struct kl_archive_segment s;
    enum kl_status st;

    if (c->chain->groups_n == 0) {
        memcpy(c->chain->id, head->chain, KL_ID_LEN);
    } else if (memcmp(c->chain->id, head->chain, KL_ID_LEN) != 0) {
        return reject(c, foreign);
    }
    st = kl_archive_segment_open(c->chain->ring, segment, &s, &c->entries);
    if (st != KL_OK || c->chain->groups[0].base == 0) {
        return st != KL_OK ? st : take_base_mark(c, &s);
    }
    /* Ranges may overlap, because a restarted archiver can store entries again. */
    if (group->base == 0 || s.after > group->through) {
        return reject(c, misplaced);
    }
    group->through = s.through > group->through ? s.through : group->through;
    group->until_ms = s.until_ms > group->until_ms ? s.until_ms : group->until_ms;
    count_mark(c, &s);
    return KL_OK;
}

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

static enum kl_status check_file(struct kl_checked_chain *chain, const struct kl_archive_file *file,
                                 struct kl_why *why)
{
    const struct kl_archive_name name = kl_archive_file_name(file);
    const char *folder = chain->listed->folder.text;
    struct check c = {.chain = chain, .entries = KL_BUF(KL_ARCHIVE_ENTRIES_MAX)};
    enum kl_status st;
    int fd = -1;

    if (!kl_destination_get(chain->directory, folder, name.text, &fd, why)) {
        return KL_IO;
    }
    st = kl_archive_read_segments(fd, KL_ARCHIVE_ALL_GROUPS, check_segment, &c);
    kl_buf_wipe(&c.entries);
    if (st == KL_OK && (c.marks_n == 0 || c.marks_n != chain->groups_n)) {
        st = KL_BLOB_TRUNCATED;
    } else if (st == KL_OK &&
               (c.marks.until_ms != file->until_ms || c.marks.cluster_ms != file->cluster_ms)) {
        st = reject(&c, misplaced);
    }
    if (st != KL_OK) {
        (void)kl_explain(why, "%s/%s %s", folder, name.text,
                         c.problem != NULL ? c.problem : describe(st));
    }
    return st;
}

enum kl_status kl_check_archive_chain(struct kl_checked_chain *chain, uint64_t to_ms,
                                      struct kl_why *why)
{
    for (; chain->until_ms < to_ms && chain->files_n < chain->listed->usable_n; chain->files_n++) {
        const struct kl_archive_file *file = &chain->listed->files[chain->files_n];
        const enum kl_status st = check_file(chain, file, why);

        if (st != KL_OK) {
            return st;
        }
        chain->until_ms = file->until_ms > chain->until_ms ? file->until_ms : chain->until_ms;
    }
    return chain->until_ms >= to_ms || kl_archive_is_intact(chain->listed, why) ? KL_OK
                                                                                : KL_BLOB_TRUNCATED;
}
