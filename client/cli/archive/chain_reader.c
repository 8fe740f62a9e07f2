/*
 * Reads the logs of a chain's groups into the spool, in rounds. A round asks all vault groups at once,
 * and then the metadata group. Only the end of that group's log proves that the chain has every key that
 * the other pages need, so those wait for it. A page that is late joins a later round.
 */
#include "client/cli/archive/spool.h"
#include "client/cli/util/util.h"
#include "common/archive/timeline.h"
#include "common/os/os.h"

enum {
    POLL_US = 1000000,
    BUSY_POLL_US = 200000, /* After a round of BUSY_BYTES or more, and while a base is awaited. */
    BUSY_BYTES = 32 << 10,
    READ_MS = 3000,
    AWAIT_US = 1000000, /* How long a round waits for the vault groups. */
    RETRY_US = 1000000,
    SAVE_US = 2000000,
    PENDING_MAX = 1 << 30,
};

struct reader {
    struct kl_cli_chain *chain;
    uint64_t round, said_us, saved_us;
    bool unsaved;
    /* The results of a round. */
    struct kl_buf records;
    bool more, awaits_base;
};

/* ---- calls ---- */

void kl_cli_fetch(struct kl_cli_fetch *f)
{
    struct kl_cli_archiver *a = f->chain->archiver;
    Kluis__V1__ClusterArchiveReadRequest request = KLUIS__V1__CLUSTER_ARCHIVE_READ_REQUEST__INIT;
    char problem[KL_CLI_REPORTED_TEXT_LEN];
    struct kl_cli_mark next;
    struct kl_why label;
    uint8_t id[KL_ID_LEN];
    void *response = NULL;

    kl_cli_archiver_problem(a, problem);
    (void)kl_explain(&label, "%.*s", KL_CLI_REPORTED_TEXT_LEN - 1, a->destination);
    request.group = f->group;
    request.mark = (ProtobufCBinaryData){sizeof f->after.bytes, f->after.bytes};
    request.stored = (ProtobufCBinaryData){f->stored.bytes[0] == 0 ? 0 : sizeof f->stored.bytes,
                                           f->stored.bytes};
    /* A copy of a destination has its marker too, and must not hide the original's dead archiver. */
    memcpy(id, a->id, sizeof id);
    kl_put_be32(id, kl_get_be32(id) ^ a->place);
    request.destination_id = (ProtobufCBinaryData){sizeof id, id};
    request.destination = label.text;
    request.problem = problem;
    f->status = kl_cli_rpc_direct(a->cli, KL_RPC(Cluster, ArchiveRead), &request, NULL,
                                  f->timeout_ms, &response);
    f->page = response;
    (void)snprintf(f->error, sizeof f->error, "%s",
                   f->status == KLUIS_OK ? "" : kluis_last_error());
    if (f->status == KLUIS_OK && f->page->ended[0] == '\0' &&
        !kl_cli_mark_take(kl_bytes_of(f->page->mark.data, f->page->mark.len), &next)) {
        f->status = KLUIS_PROTOCOL;
    }
}

static void *run_fetch(void *arg)
{
    struct kl_cli_fetch *f = arg;

    kl_cli_fetch(f);
    kl_cli_chain_lock(f->chain);
    f->done = true;
    kl_cli_chain_unlock(f->chain);
    return NULL;
}

/* A group without a base is asked with an empty mark, which only shows whether it answers. */
static void prepare_fetch(const struct reader *r, uint32_t id)
{
    struct kl_cli_chain_group *g = &r->chain->groups[id];

    g->fetch = (struct kl_cli_fetch){.chain = r->chain,
                                     .group = id,
                                     .round = r->round,
                                     .timeout_ms = g->failed_us == 0 ? READ_MS : 2 * READ_MS,
                                     .after = g->read,
                                     .stored = g->stored};
}

static void end_fetch(struct kl_cli_fetch *f)
{
    if (f->running) {
        (void)pthread_join(f->thread, NULL);
    }
    kl_pb_wipe_free((ProtobufCMessage *)f->page, &kl_pb_allocator);
    *f = (struct kl_cli_fetch){};
}

static bool awaits_answer(const struct kl_cli_chain *c)
{
    for (size_t id = 1; id < KL_GROUPS_MAX; id++) {
        const struct kl_cli_chain_group *g = &c->groups[id];

        if (g->fetch.running && !g->fetch.done && g->failed_us == 0) {
            return true;
        }
    }
    return false;
}

/* Asks the vault groups, and notes in `ready` which have answered. Those pages are older than the next
 * one of the metadata group. */
static void ask_vault_groups(const struct reader *r, bool is_last, bool ready[KL_GROUPS_MAX])
{
    struct kl_cli_chain *c = r->chain;
    const struct timespec until = kl_os_deadline(is_last ? READ_MS * 1000 : AWAIT_US);
    const uint64_t now_us = kl_os_monotonic_us();

    for (uint32_t id = 1; id < KL_GROUPS_MAX; id++) {
        struct kl_cli_chain_group *g = &c->groups[id];

        if (g->phase != KL_GROUP_ABSENT && g->phase != KL_GROUP_GONE && !g->fetch.running &&
            (g->failed_us == 0 || now_us - g->failed_us >= RETRY_US)) {
            prepare_fetch(r, id);
            g->fetch.running = kl_os_thread_start(&g->fetch.thread, run_fetch, &g->fetch);
        }
    }
    while (awaits_answer(c) && kl_cli_chain_wait(c, &until)) {
    }
    for (size_t id = 1; id < KL_GROUPS_MAX; id++) {
        ready[id] = c->groups[id].fetch.done;
    }
}

/* ---- answers ---- */

/* Returns true if the group's call has succeeded. */
static bool note_answer(struct reader *r, struct kl_cli_chain_group *g)
{
    const struct kl_cli *cli = r->chain->archiver->cli;
    const struct kl_cli_fetch *f = &g->fetch;
    struct kl_why why;

    g->answers = f->status == KLUIS_OK;
    g->caught_up = g->caught_up && g->answers;
    if (!g->answers && g->left_ms == 0) {
        (void)kl_explain(&why, "cannot read the log of group %u: %s: %s", (unsigned)f->group,
                         kluis_status_name(f->status), f->error);
        kl_cli_archive_retrying(cli, &r->said_us, &why);
    } else if (g->answers && g->failed_us != 0) {
        kl_cli_archive_log(cli, KL_CLI_ARCHIVE_NOTE, "group %u answers again", (unsigned)f->group);
    }
    g->failed_us = g->answers ? 0 : kl_os_monotonic_us();
    return g->answers;
}

/* Returns true if the answer continues the group's present position. */
static bool follows(const struct kl_cli_chain_group *g)
{
    return g->fetch.status == KLUIS_OK && g->read.bytes[0] != 0 &&
           memcmp(g->fetch.after.bytes, g->read.bytes, sizeof g->read.bytes) == 0;
}

static void add_page(struct reader *r, const struct kl_cli_chain_group *g)
{
    const Kluis__V1__ClusterArchiveReadResponse *page = g->fetch.page;

    for (size_t i = 0; i < page->n_keyrings; i++) {
        const struct kl_archive_record keys = {
            .kind = KL_ARCHIVE_KEYS,
            .content = kl_bytes_of(page->keyrings[i].data, page->keyrings[i].len)};

        kl_cli_add_record(&r->records, &keys);
    }
    if (page->segment.len != 0) {
        kl_cli_add(&r->records, page->segment.data, page->segment.len);
    }
    /* The last mark before a gap shows how far the log was read. */
    if (page->ended[0] != '\0' && g->phase == KL_GROUP_WHOLE) {
        kl_cli_add(&r->records, g->read.bytes, sizeof g->read.bytes);
    }
}

static void advance(struct reader *r, struct kl_cli_chain_group *g)
{
    struct kl_cli_chain *c = r->chain;
    const Kluis__V1__ClusterArchiveReadResponse *page = g->fetch.page;
    const struct kl_archive_segment *mark = &g->read.head;

    if (page->ended[0] != '\0') {
        kl_cli_archive_log(c->archiver->cli, KL_CLI_ARCHIVE_NOTE,
                           "group %u needs a new base, because %s", (unsigned)g->fetch.group,
                           page->ended);
        kl_cli_chain_needs_base(c, g->fetch.group);
        return;
    }
    (void)kl_cli_mark_take(kl_bytes_of(page->mark.data, page->mark.len), &g->read);
    g->confirmed = true;
    g->caught_up = !page->more;
    r->more = r->more || page->more;
    if (page->segment.len != 0) {
        const uint64_t written_ms = mark->until_ms - (mark->cluster_ms - mark->through_ms);

        c->written_ms = written_ms > c->written_ms ? written_ms : c->written_ms;
    }
}

/* Stops following an inactive group, once its log has been read up to its removal or is unreadable. */
static void release_group(struct reader *r, uint32_t id)
{
    struct kl_cli_chain *c = r->chain;
    struct kl_cli_chain_group *g = &c->groups[id];
    const bool whole = g->phase == KL_GROUP_WHOLE;
    const bool complete = whole && g->read.head.until_ms >= g->left_ms;
    struct kl_why ignored; /* Without this mark, the group only seems to end earlier. */

    if (whole && !complete && g->failed_us == 0) {
        return;
    }
    if (whole) {
        (void)kl_cli_spool_append(c, kl_bytes_of(g->read.bytes, sizeof g->read.bytes), &ignored);
    }
    kl_cli_chain_needs_base(c, id);
    g->phase = complete ? KL_GROUP_ABSENT : KL_GROUP_GONE;
    g->resumes_ms = g->left_ms;
    r->unsaved = true;
}

/* `before_ms` is the last time at which the previous list of groups is known to hold. */
static void follow_groups(struct reader *r, const Kluis__V1__ClusterArchiveReadResponse *page,
                          uint64_t before_ms)
{
    struct kl_cli_chain *c = r->chain;
    bool active[KL_GROUPS_MAX] = {};

    for (size_t i = 0; i < page->n_groups; i++) {
        active[page->groups[i] % KL_GROUPS_MAX] = true;
    }
    for (uint32_t id = 1; id < KL_GROUPS_MAX && page->n_groups != 0; id++) {
        struct kl_cli_chain_group *g = &c->groups[id];

        if (active[id] && g->phase == KL_GROUP_ABSENT) {
            g->phase = KL_GROUP_NEEDS_BASE;
            g->covered_ms = before_ms;
        } else if (!active[id] && g->phase != KL_GROUP_ABSENT && g->phase != KL_GROUP_GONE) {
            g->left_ms = g->left_ms == 0 ? c->groups[0].read.head.until_ms : g->left_ms;
            release_group(r, id);
        }
    }
}

/* Keeps the page of the metadata group and, if that log has ended, those that are ready. */
static bool keep_pages(struct reader *r, bool ready[KL_GROUPS_MAX], struct kl_why *why)
{
    struct kl_cli_chain *c = r->chain;
    const struct kl_cli_fetch *metadata = &c->groups[0].fetch;
    const size_t n = metadata->page->more ? 1 : KL_GROUPS_MAX;
    const uint64_t before_ms = c->groups[0].read.head.until_ms;
    bool ok;

    for (size_t id = 0; id < n; id++) {
        if (ready[id] && follows(&c->groups[id])) {
            add_page(r, &c->groups[id]);
        }
    }
    ok = r->records.len == 0 || kl_cli_spool_append(c, kl_buf_bytes(&r->records), why);
    c->state.log_bytes += ok ? r->records.len : 0;
    r->unsaved = r->unsaved || r->records.len != 0;
    for (size_t id = 0; id < n; id++) {
        struct kl_cli_chain_group *g = &c->groups[id];

        if (ready[id] && note_answer(r, g) && ok && follows(g)) {
            advance(r, g);
        }
        if (ready[id] && id != 0) {
            /* A late page lacks the newest entries, so it must not be the chain's last. */
            if (g->caught_up && g->fetch.round != r->round) {
                g->caught_up = false;
                r->more = true;
            }
            end_fetch(&g->fetch);
        }
    }
    if (ok) {
        follow_groups(r, metadata->page, before_ms);
    }
    return ok;
}

/* ---- rounds ---- */

static void note_progress(struct reader *r, const bool ready[KL_GROUPS_MAX])
{
    struct kl_cli_chain *c = r->chain;

    c->has_read = true;
    c->heard_us = kl_os_monotonic_us();
    c->state.calendar_ms = c->groups[0].read.head.until_ms;
    c->state.cluster_ms = c->groups[0].read.head.cluster_ms;
    c->state.caught_up = true;
    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        const struct kl_cli_chain_group *g = &c->groups[id];

        if (g->phase != KL_GROUP_ABSENT && g->phase != KL_GROUP_GONE) {
            c->state.caught_up = c->state.caught_up && ready[id] && g->caught_up &&
                                 (g->phase == KL_GROUP_WHOLE || g->phase == KL_GROUP_SENDING);
            r->awaits_base = r->awaits_base || (!g->confirmed && g->failed_us == 0);
        }
    }
}

/* Lets the writer end its file before the calendar time jumps forward. If the clocks turn out to be
 * wrong, no time in the file with the jump can be restored (common/archive/timeline.h). */
static void end_file_before_jump(struct kl_cli_chain *c)
{
    const struct kl_cli_chain_group *metadata = &c->groups[0];
    const struct kl_archive_segment *before = &metadata->read.head;
    const struct timespec until = kl_os_deadline(READ_MS * UINT64_C(1000));
    struct kl_cli_mark next;

    if (kl_cli_mark_take(
            kl_bytes_of(metadata->fetch.page->mark.data, metadata->fetch.page->mark.len), &next) &&
        next.head.until_ms + before->cluster_ms >
            before->until_ms + next.head.cluster_ms + KL_ARCHIVE_JUMP_MS) {
        c->flushing = true;
        while (c->last.newest_ms < before->until_ms && kl_cli_chain_wait(c, &until)) {
        }
        c->flushing = false;
    }
}

/* The caller holds the lock. Returns false if the chain cannot continue. */
static bool read_round(struct reader *r, bool is_last)
{
    struct kl_cli_chain *c = r->chain;
    struct kl_cli_chain_group *metadata = &c->groups[0];
    bool ready[KL_GROUPS_MAX] = {true};
    bool goes_on = true;
    struct kl_why why;

    r->round++;
    ask_vault_groups(r, is_last, ready);
    prepare_fetch(r, 0);
    kl_cli_chain_unlock(c);
    kl_cli_fetch(&metadata->fetch);
    kl_cli_chain_lock(c);
    c->state.caught_up = false;
    c->refusal = metadata->fetch.status;
    (void)kl_explain(&c->refusal_why, "%s", metadata->fetch.error);
    if (metadata->fetch.status != KLUIS_OK) {
        (void)note_answer(r, metadata);
    } else if (metadata->fetch.page->ended[0] != '\0') {
        kl_cli_archive_log(c->archiver->cli, KL_CLI_ARCHIVE_NOTE, "the chain ends, because %s",
                           metadata->fetch.page->ended);
        goes_on = false;
    } else {
        end_file_before_jump(c);
        if (keep_pages(r, ready, &why)) {
            note_progress(r, ready);
        } else {
            kl_cli_archive_retrying(c->archiver->cli, &r->said_us, &why);
        }
    }
    end_fetch(&metadata->fetch);
    return goes_on;
}

/* Reads one round, and returns the pause before the next. */
static uint64_t step(struct reader *r)
{
    struct kl_cli_chain *c = r->chain;
    const bool is_last = c->ending;
    struct kl_why why;

    kl_buf_clear(&r->records);
    r->more = r->awaits_base = false;
    if (c->pending_bytes > PENDING_MAX) {
        (void)kl_explain(&why,
                         "1 GiB is waiting for the destination, so no further entries are read");
        kl_cli_archive_retrying(c->archiver->cli, &r->said_us, &why);
        c->state.caught_up = false;
    } else if (!read_round(r, is_last)) {
        c->state.ended = c->closed = true;
    }
    c->state.ended = c->state.ended || (is_last && !r->more);
    if (c->state.ended || (r->unsaved && kl_os_monotonic_us() - r->saved_us >= SAVE_US)) {
        r->saved_us = kl_os_monotonic_us();
        r->unsaved = !kl_cli_spool_save(c, &why);
    }
    return r->more || c->ending                             ? 0
           : r->awaits_base || r->records.len >= BUSY_BYTES ? BUSY_POLL_US
                                                            : POLL_US;
}

void *kl_cli_chain_run_reader(void *chain)
{
    struct reader r = {.chain = chain, .records = KL_BUF(SIZE_MAX)};
    struct kl_cli_chain *c = chain;
    uint64_t pause_us = 0;

    for (bool ended = false; !ended && kl_cli_chain_rest(c, pause_us);) {
        kl_cli_chain_lock(c);
        pause_us = c->state.ended ? 0 : step(&r);
        ended = c->state.ended;
        kl_cli_chain_unlock(c);
    }
    for (size_t id = 1; id < KL_GROUPS_MAX; id++) {
        end_fetch(&c->groups[id].fetch);
    }
    kl_buf_wipe(&r.records);
    return NULL;
}
