/* Starts, continues and ends a chain, and gives its groups their bases; see chain.h. */
#include "client/cli/archive/spool.h"
#include "client/cli/backup/backup.h"
#include "client/cli/util/util.h"
#include "common/os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <unistd.h>

enum {
    BASE_RETRY_US = 3000000,
    /* Each attempt reads the group until the disk is full again. */
    LOCAL_FAILURE_RETRY_US = 120000000,
};

/* ---- for the threads ---- */

void kl_cli_chain_lock(struct kl_cli_chain *c)
{
    (void)pthread_mutex_lock(&c->lock);
}

void kl_cli_chain_unlock(struct kl_cli_chain *c)
{
    (void)pthread_cond_broadcast(&c->changed);
    (void)pthread_mutex_unlock(&c->lock);
}

bool kl_cli_chain_wait(struct kl_cli_chain *c, const struct timespec *until)
{
    return !atomic_load(&c->discarded) &&
           pthread_cond_clockwait(&c->changed, &c->lock, CLOCK_MONOTONIC, until) == 0;
}

bool kl_cli_chain_rest(struct kl_cli_chain *c, uint64_t us)
{
    const struct timespec until = kl_os_deadline(us);

    kl_cli_chain_lock(c);
    for (const bool was_ending = c->ending;
         c->ending == was_ending && kl_cli_chain_wait(c, &until);) {
    }
    kl_cli_chain_unlock(c);
    return !atomic_load(&c->discarded);
}

bool kl_cli_mark_take(struct kl_bytes bytes, struct kl_cli_mark *mark)
{
    size_t len = 0;

    if (bytes.len != sizeof mark->bytes ||
        kl_archive_segment_peek(bytes, &mark->head, &len) != KL_OK) {
        return false;
    }
    memcpy(mark->bytes, bytes.ptr, bytes.len);
    return true;
}

void kl_cli_add_record(struct kl_buf *to, const struct kl_archive_record *record)
{
    uint8_t head[KL_ARCHIVE_RECORD_HEAD];

    kl_archive_record_write(record, head);
    kl_cli_add(to, head, sizeof head);
    if (record->content.len != 0) {
        kl_cli_add(to, record->content.ptr, record->content.len);
    }
}

void kl_cli_chain_needs_base(struct kl_cli_chain *c, uint32_t group)
{
    struct kl_cli_chain_group *g = &c->groups[group];

    g->covered_ms = g->phase == KL_GROUP_WHOLE ? g->read.head.until_ms : g->covered_ms;
    g->phase = KL_GROUP_NEEDS_BASE;
    g->read = (struct kl_cli_mark){};
    g->base_bytes = g->base_sent = 0;
    g->confirmed = g->caught_up = false;
    (void)unlink(kl_cli_spool_base(c, group).text);
}

/* ---- bases ---- */

struct new_base {
    struct kl_cli_base base;
    struct kl_cli_chain *chain;
    struct kl_cli *cli;
};

static int unknown_format(struct kl_cli *cli)
{
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO,
                           "the cluster uses an unknown format; install the nodes' release");
}

static int spool_failure(struct kl_cli *cli)
{
    struct kl_why why;

    (void)kl_cli_spool_failed(&why);
    return kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", why.text);
}

/* Lets the reader follow the group's log while its base is read. */
static int group_captured(struct kl_cli_base *base,
                          const Kluis__V1__ClusterBackupBeginResponse *begun)
{
    const struct new_base *b = (struct new_base *)base;
    struct kl_cli_chain_group *g = &b->chain->groups[base->group];
    struct kl_cli_mark mark;

    if (!kl_cli_mark_take(kl_bytes_of(begun->mark.data, begun->mark.len), &mark)) {
        return unknown_format(b->cli);
    }
    if (fwrite(mark.bytes, sizeof mark.bytes, 1, base->to) != 1) {
        return spool_failure(b->cli);
    }
    kl_cli_chain_lock(b->chain);
    if (g->phase == KL_GROUP_NEEDS_BASE) {
        g->phase = KL_GROUP_CAPTURED;
        g->read = mark;
        g->resumes_ms = mark.head.until_ms;
    }
    kl_cli_chain_unlock(b->chain);
    return KL_CLI_OK;
}

/* Returns the group that has waited longest for a base, or 0. */
static uint32_t choose_group(struct kl_cli_chain *c, uint8_t id[KL_ID_LEN])
{
    const uint64_t now_us = kl_os_monotonic_us();
    uint32_t chosen = 0;

    kl_cli_chain_lock(c);
    for (uint32_t i = 1; i < KL_GROUPS_MAX && !c->state.ended; i++) {
        const struct kl_cli_chain_group *g = &c->groups[i];

        if (g->phase == KL_GROUP_NEEDS_BASE && g->answers && g->next_base_us <= now_us &&
            (chosen == 0 || g->next_base_us < c->groups[chosen].next_base_us)) {
            chosen = i;
        }
    }
    memcpy(id, c->groups[0].read.head.chain, KL_ARCHIVE_SHARED_ID_LEN);
    kl_cli_chain_unlock(c);
    return chosen;
}

bool kl_cli_chain_add_base(struct kl_cli_chain *chain, struct kl_cli *cli, struct kl_cli_job *job)
{
    struct new_base b = {.base.captured = group_captured, .chain = chain, .cli = cli};
    struct kl_cli_chain_group *g;
    int code;

    if (!kl_os_random(b.base.id, KL_ID_LEN) ||
        (b.base.group = choose_group(chain, b.base.id)) == 0) {
        return false;
    }
    g = &chain->groups[b.base.group];
    b.base.to = fopen(kl_cli_spool_base(chain, b.base.group).text, "we");
    code = b.base.to == NULL ? spool_failure(cli) : kl_cli_group_base(cli, job, &b.base);
    kl_cli_chain_lock(chain);
    g->next_base_us =
        kl_os_monotonic_us() + (code == KL_CLI_LOCAL_IO ? LOCAL_FAILURE_RETRY_US : BASE_RETRY_US);
    if (code == KL_CLI_OK && g->phase == KL_GROUP_CAPTURED) {
        g->phase = KL_GROUP_SENDING;
        g->base_bytes = (uint64_t)ftello(b.base.to);
        chain->state.base_bytes += g->base_bytes;
    } else if (g->phase == KL_GROUP_CAPTURED || g->phase == KL_GROUP_NEEDS_BASE) {
        kl_cli_chain_needs_base(chain, b.base.group);
    }
    kl_cli_chain_unlock(chain);
    if (b.base.to != NULL) {
        (void)fclose(b.base.to);
    }
    if (code != KL_CLI_OK && !kl_cli_job_cancelled(job)) {
        kl_cli_archive_log(cli, KL_CLI_ARCHIVE_FAILURE,
                           "cannot make a base of group %u; trying again", (unsigned)b.base.group);
    }
    return true;
}

/* ---- starting ---- */

static struct kl_cli_chain *chain_new(struct kl_cli_archiver *a)
{
    struct kl_cli_chain *c = kl_cli_must(kl_calloc(1, sizeof *c));

    c->archiver = a;
    c->dir_fd = -1;
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->changed, NULL);
    return c;
}

static bool start_threads(struct kl_cli_chain *c, struct kl_why *why)
{
    c->state.ended = c->closed;
    while (c->threads_n < 2 &&
           kl_os_thread_start(&c->threads[c->threads_n],
                              c->threads_n == 0 ? kl_cli_chain_run_reader : kl_cli_chain_run_writer,
                              c)) {
        c->threads_n++;
    }
    return c->threads_n == 2 || kl_explain(why, "cannot start a thread: %s", strerror(errno));
}

static int metadata_captured(struct kl_cli_base *base,
                             const Kluis__V1__ClusterBackupBeginResponse *begun)
{
    const struct new_base *b = (struct new_base *)base;
    struct kl_cli_chain *c = b->chain;
    const struct kl_archive_segment *mark = &c->groups[0].read.head;

    if (begun->seal_id.len != KL_ARCHIVE_SEAL_ID_LEN ||
        !kl_cli_mark_take(kl_bytes_of(begun->mark.data, begun->mark.len), &c->groups[0].read)) {
        return unknown_format(b->cli);
    }
    for (size_t i = 0; i < begun->n_groups; i++) {
        struct kl_cli_chain_group *g = &c->groups[begun->groups[i] % KL_GROUPS_MAX];

        g->phase = KL_GROUP_NEEDS_BASE;
        g->covered_ms = mark->until_ms - 1;
    }
    c->groups[0].phase = KL_GROUP_WHOLE;
    c->state.start_ms = c->from_ms = mark->until_ms;
    c->state.folder =
        kl_archive_folder_name(mark->history, mark->until_ms, begun->seal_id.data, mark->chain);
    return KL_CLI_OK;
}

/* Moves the complete base into the chain's folder, whose name was not known before. */
static bool spool_base(struct kl_cli_chain *c, int from, struct kl_why *why)
{
    const struct kl_cli_mark *mark = &c->groups[0].read;
    bool ok;
    int to;

    if (!kl_cli_spool_claim(c, why)) {
        return false;
    }
    to = open(kl_cli_spool_base(c, 0).text, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ok = (to >= 0 && lseek(from, 0, SEEK_SET) == 0 && kl_os_copy(from, to) &&
          kl_archive_checksum(from, &c->last.base_bytes, &c->last.base_sum)) ||
         kl_cli_spool_failed(why);
    if (to >= 0) {
        (void)close(to);
    }
    c->state.base_bytes = c->last.base_bytes;
    return ok && kl_cli_spool_append(c, kl_bytes_of(mark->bytes, sizeof mark->bytes), why) &&
           kl_cli_spool_save(c, why);
}

int kl_cli_chain_start(struct kl_cli_archiver *a, struct kl_cli *cli, struct kl_cli_job *job,
                       struct kl_cli_chain **out)
{
    struct new_base b = {.base.captured = metadata_captured, .chain = chain_new(a), .cli = cli};
    const int fd = kl_os_random(b.base.id, KL_ID_LEN) ? kl_os_temporary_file() : -1;
    struct kl_why why;
    int code;

    b.base.to = fd < 0 ? NULL : kl_cli_must(fdopen(fd, "w"));
    code = fd < 0 ? spool_failure(cli) : kl_cli_group_base(cli, job, &b.base);
    if (code == KL_CLI_OK && (!spool_base(b.chain, fd, &why) || !start_threads(b.chain, &why))) {
        code = kl_cli_complain(cli, KL_CLI_LOCAL_IO, "%s", why.text);
    }
    if (fd >= 0) {
        (void)fclose(b.base.to);
    }
    if (code != KL_CLI_OK) {
        kl_cli_chain_abandon(b.chain);
        kl_cli_chain_free(b.chain);
        return code;
    }
    *out = b.chain;
    return KL_CLI_OK;
}

/* ---- continuing ---- */

struct kl_cli_chain *kl_cli_chain_reopen(struct kl_cli_archiver *a, const char *folder)
{
    struct kl_cli_chain *c = chain_new(a);
    struct kl_archive_chain named = {};
    struct kl_why why;

    (void)kl_archive_parse_folder(folder, &named);
    c->state.folder = named.folder;
    c->state.start_ms = named.start_ms;
    c->reopened = true;
    if (kl_cli_spool_claim(c, &why)) {
        c->state.abandoned = !kl_cli_spool_load(c);
        if (access(kl_cli_spool_base(c, 0).text, F_OK) != 0) {
            c->state.stored = c->last;
        }
        if (access(kl_cli_spool_file(c, c->last.number).text, F_OK) == 0) {
            c->state.stored.number = 0;
        }
        if (!c->state.abandoned && start_threads(c, &why)) {
            return c;
        }
    }
    kl_cli_chain_free(c);
    return NULL;
}

/* The series of marks that ends a file. Within a series, the groups descend. */
struct last_marks {
    struct kl_cli_chain *chain;
    uint32_t previous; /* The group of the last record, or 0 if no series is in progress. */
};

static enum kl_status collect_mark(void *arg, const struct kl_archive_record *r)
{
    struct last_marks *l = arg;
    struct kl_cli_chain_group *g = &l->chain->groups[r->group];
    const bool is_mark = r->kind == KL_ARCHIVE_SEGMENT && r->content.len == KL_ARCHIVE_MARK_LEN;

    for (size_t id = 0; r->group >= l->previous && id < KL_GROUPS_MAX; id++) {
        l->chain->groups[id].phase = KL_GROUP_ABSENT;
    }
    l->previous = is_mark || r->kind == KL_ARCHIVE_AWAITED ? r->group : 0;
    g->read = (struct kl_cli_mark){};
    if (is_mark && kl_cli_mark_take(r->content, &g->read)) {
        g->phase = KL_GROUP_WHOLE;
    } else if (r->kind == KL_ARCHIVE_AWAITED) {
        g->phase = KL_GROUP_NEEDS_BASE;
    }
    g->filed = g->read;
    g->covered_ms = l->chain->last.until_ms;
    return KL_OK;
}

/* Reads the positions from the chain's last file. */
static enum kluis_status find_positions(struct kl_cli_chain *c, struct kl_why *why)
{
    const struct kl_archive_name name = kl_archive_file_name(&c->last);
    struct last_marks marks = {c, 0};
    uint64_t bytes = 0;
    uint64_t sum = 0;
    int fd = -1;

    if (!kl_destination_get(c->archiver->destination, c->state.folder.text, name.text, &fd, why)) {
        return KLUIS_IO;
    }
    /* rclone 1.60 can report an outage of S3 as an empty file. */
    if (!kl_archive_checksum(fd, &bytes, &sum) || bytes != c->last.bytes) {
        (void)close(fd);
        (void)kl_explain(why, "the destination did not deliver all of %s", name.text);
        return KLUIS_IO;
    }
    if (kl_archive_read_records(fd, KL_ARCHIVE_ALL_GROUPS, collect_mark, &marks) != KL_OK ||
        (c->last.sum != 0 && sum != c->last.sum) || c->groups[0].phase != KL_GROUP_WHOLE ||
        c->groups[0].read.head.cluster_ms != c->last.cluster_ms) {
        (void)kl_explain(why, "%s is damaged", name.text);
        return KLUIS_CHANGED;
    }
    return KLUIS_OK;
}

/* Asks the cluster whether the metadata group's log can be continued. */
static enum kluis_status try_position(struct kl_cli_chain *c, struct kl_why *why)
{
    struct kl_cli_fetch f = {.chain = c, .timeout_ms = KL_CLI_PROBE_MS, .after = c->groups[0].read};

    kl_cli_fetch(&f);
    (void)kl_explain(why, "%s", f.status == KLUIS_OK ? f.page->ended : f.error);
    f.status = f.status == KLUIS_OK && f.page->ended[0] != '\0' ? KLUIS_CHANGED : f.status;
    kl_pb_wipe_free((ProtobufCMessage *)f.page, &kl_pb_allocator);
    return f.status;
}

enum kluis_status kl_cli_chain_resume(struct kl_cli_archiver *a,
                                      const struct kl_archive_chain *listed,
                                      struct kl_cli_chain **out, struct kl_why *why)
{
    struct kl_cli_chain *c = chain_new(a);
    enum kluis_status st;

    c->last = listed->files[listed->files_n - 1];
    c->from_ms = c->last.sum == 0 ? listed->start_ms : c->last.from_ms;
    /* The names do not tell the vault groups' bases from the entries. */
    c->state =
        (struct kl_cli_chain_state){.folder = listed->folder,
                                    .start_ms = listed->start_ms,
                                    .stored = c->last,
                                    .base_bytes = listed->base_bytes + listed->segment_bytes};
    st = kl_archive_is_intact(listed, why) ? find_positions(c, why) : KLUIS_CHANGED;
    if (st == KLUIS_OK && (st = try_position(c, why)) == KLUIS_OK && !kl_cli_spool_claim(c, why)) {
        st = KLUIS_CHANGED;
    }
    if (st == KLUIS_OK && (!kl_cli_spool_save(c, why) || !start_threads(c, why))) {
        st = KLUIS_IO;
    }
    if (st != KLUIS_OK) {
        kl_cli_chain_abandon(c);
        kl_cli_chain_free(c);
        return st;
    }
    *out = c;
    return KLUIS_OK;
}

/* ---- the state, and the end ---- */

struct kl_cli_chain_state kl_cli_chain_state(struct kl_cli_chain *chain)
{
    struct kl_cli_chain_state state;

    (void)pthread_mutex_lock(&chain->lock);
    state = chain->state;
    state.answers = state.settled = state.whole = chain->has_read && state.stored.number != 0;
    for (const struct kl_cli_chain_group *g = chain->groups; g != chain->groups + KL_GROUPS_MAX;
         g++) {
        const bool is_stored = g->phase == KL_GROUP_WHOLE &&
                               memcmp(g->stored.head.chain, g->read.head.chain, KL_ID_LEN) == 0;

        if (g->phase != KL_GROUP_ABSENT) {
            state.answers = state.answers && g->answers;
            state.settled = state.settled && (is_stored || g->failed_us != 0);
            state.whole = state.whole && is_stored;
        }
    }
    /* An ended chain that waits for a full destination must still let --keep make room. */
    if (chain->has_read) {
        state.calendar_ms += (kl_os_monotonic_us() - chain->heard_us) / 1000;
        state.cluster_ms += state.calendar_ms - chain->state.calendar_ms;
    }
    (void)pthread_mutex_unlock(&chain->lock);
    return state;
}

enum kluis_status kl_cli_chain_refusal(struct kl_cli_chain *chain, struct kl_why *why)
{
    enum kluis_status st;

    (void)pthread_mutex_lock(&chain->lock);
    st = chain->refusal;
    *why = chain->refusal_why;
    (void)pthread_mutex_unlock(&chain->lock);
    return st;
}

void kl_cli_chain_end(struct kl_cli_chain *chain, bool permanently)
{
    kl_cli_chain_lock(chain);
    chain->ending = true;
    chain->closed = chain->closed || permanently;
    kl_cli_chain_unlock(chain);
}

void kl_cli_chain_abandon(struct kl_cli_chain *chain)
{
    kl_cli_chain_lock(chain);
    chain->state.abandoned = true;
    atomic_store(&chain->discarded, true);
    kl_cli_chain_unlock(chain);
}

void kl_cli_chain_free(struct kl_cli_chain *chain)
{
    if (chain == NULL) {
        return;
    }
    kl_cli_chain_lock(chain);
    atomic_store(&chain->discarded, true);
    kl_cli_chain_unlock(chain);
    for (unsigned i = 0; i < chain->threads_n; i++) {
        (void)pthread_join(chain->threads[i], NULL);
    }
    if (chain->dir_fd >= 0 &&
        (chain->state.abandoned || (chain->closed && chain->state.finished))) {
        kl_cli_spool_remove(chain);
    }
    if (chain->dir_fd >= 0) {
        (void)close(chain->dir_fd);
    }
    (void)pthread_cond_destroy(&chain->changed);
    (void)pthread_mutex_destroy(&chain->lock);
    kl_free(chain);
}
