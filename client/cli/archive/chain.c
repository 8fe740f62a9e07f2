/* Implements chain.h. */
#include "client/cli/archive/chain.h"

#include "client/cli/util/util.h"
#include "common/archive/reader.h"
#include "common/os/os.h"

#include <errno.h>
#include <unistd.h>

enum {
    POLL_US = 1000000,
    BUSY_POLL_US = 200000, /* After a round of BUSY_BYTES or more. */
    BUSY_BYTES = 32 << 10,
    READ_MS = 3000,
    RETRY_US = 3000000,
    STORE_US = 10000000,
    QUIET_STORE_US = 900000000, /* Marks alone prove that nothing was written. */
    FILE_BYTES = 8 << 20,
    PENDING_MAX = 1 << 30,
    REPEAT_FAILURE_US = 60000000,
};

struct mark {
    uint8_t bytes[KL_ARCHIVE_MARK_LEN];
    struct kl_archive_segment head;
};

struct group {
    struct mark read;    /* The end of the pending segments. */
    struct mark stored;  /* The end of the destination's files. */
    struct mark storing; /* Only the writer uses this member, and only the reader the next two. */
    struct mark next;
    uint64_t failed_us; /* When the last call failed; 0 if it succeeded. */
};

struct kl_cli_chain {
    struct kl_cli *cli;
    pthread_t threads[2];
    unsigned threads_n;
    uint64_t failure_said_us[2]; /* For the reader and for the writer. */
    pthread_mutex_t lock;        /* Guards all members below. */
    pthread_cond_t changed;
    struct kl_cli_chain_state state;
    uint64_t heard_us; /* When the times in `state` were reported. */
    bool has_read, ending, discarded;
    FILE *base;  /* The base, until the writer takes it. */
    int pending; /* The segments that the writer has not taken yet, or -1. */
    size_t pending_bytes;
    uint64_t written_ms;         /* The calendar time of the newest entry. */
    struct kl_archive_file last; /* The last stored file. */
    size_t groups_n;
    struct group groups[KL_GROUPS_MAX]; /* The metadata group is the last. */
};

enum thread { READER, WRITER };

void kl_cli_archive_log(const struct kl_cli *cli, enum kl_cli_archive_level level,
                        const char *format, ...)
{
    va_list args;

    if (level == KL_CLI_ARCHIVE_NOTE && cli->args.given[KL_OPT_QUIET]) {
        return;
    }
    va_start(args, format);
    flockfile(cli->world->err);
    kl_cli_print_prefix(cli);
    (void)vfprintf(cli->world->err, format, args);
    (void)fputc('\n', cli->world->err);
    (void)fflush(cli->world->err);
    funlockfile(cli->world->err);
    va_end(args);
}

/* Reports a lasting failure once a minute. */
static void say_failure(struct kl_cli_chain *c, enum thread thread, const struct kl_why *why)
{
    const uint64_t now_us = kl_os_monotonic_us();
    uint64_t *said_us = &c->failure_said_us[thread];

    if (*said_us == 0 || now_us - *said_us >= REPEAT_FAILURE_US) {
        *said_us = now_us;
        kl_cli_archive_log(c->cli, KL_CLI_ARCHIVE_FAILURE, "%s; trying again", why->text);
    }
}

static void lock(struct kl_cli_chain *c)
{
    (void)pthread_mutex_lock(&c->lock);
}

static void unlock(struct kl_cli_chain *c)
{
    (void)pthread_mutex_unlock(&c->lock);
}

static void unlock_changed(struct kl_cli_chain *c)
{
    (void)pthread_cond_broadcast(&c->changed);
    unlock(c);
}

/* Waits until the time has passed or the chain is ended. Returns false if it is discarded. */
static bool rest(struct kl_cli_chain *c, uint64_t us)
{
    const struct timespec until = kl_os_deadline(us);
    bool was_ending;
    bool goes_on;

    lock(c);
    was_ending = c->ending;
    while (!c->discarded && c->ending == was_ending &&
           pthread_cond_clockwait(&c->changed, &c->lock, CLOCK_MONOTONIC, &until) == 0) {
    }
    goes_on = !c->discarded;
    unlock(c);
    return goes_on;
}

static bool take_mark(struct kl_bytes bytes, struct mark *mark)
{
    size_t len = 0;

    if (bytes.len != sizeof mark->bytes) {
        return false;
    }
    memcpy(mark->bytes, bytes.ptr, bytes.len);
    return kl_archive_segment_peek(bytes, &mark->head, &len) == KL_OK;
}

static void note_times(struct kl_cli_chain *c, const struct kl_archive_segment *metadata)
{
    c->state.calendar_ms = metadata->until_ms;
    c->state.cluster_ms = metadata->cluster_ms;
    c->heard_us = kl_os_monotonic_us();
}

/* Appends all bytes to the pending file, or none. The caller holds the lock. */
static bool append(struct kl_cli_chain *c, struct kl_bytes bytes, struct kl_why *why)
{
    c->pending = c->pending < 0 ? kl_os_temporary_file() : c->pending;
    /* A failed write may have left a part of its bytes. */
    if (c->pending < 0 || ftruncate(c->pending, (off_t)c->pending_bytes) != 0 ||
        lseek(c->pending, 0, SEEK_END) < 0 || !kl_os_write_all(c->pending, bytes)) {
        return kl_explain(why, "cannot write a temporary file in %s (TMPDIR): %s",
                          kl_os_temporary_dir(), strerror(errno));
    }
    c->pending_bytes += bytes.len;
    return true;
}

static bool append_marks(struct kl_cli_chain *c, struct kl_why *why)
{
    struct kl_buf marks = KL_BUF(SIZE_MAX);
    bool ok;

    for (size_t i = 0; i < c->groups_n; i++) {
        kl_cli_add(&marks, c->groups[i].read.bytes, KL_ARCHIVE_MARK_LEN);
    }
    ok = append(c, kl_buf_bytes(&marks), why);
    kl_buf_wipe(&marks);
    return ok;
}

/* ---- the reader ---- */

/* One page of each group. */
struct round {
    struct kl_buf segments;
    uint64_t written_ms;
    bool more;
    bool whole; /* Every group has answered, and the round was kept. */
    char ended[160];
};

/* Asks for the page after g->read, adds it to the round, and sets g->next. */
static enum kluis_status read_page(struct kl_cli_chain *c, struct group *g, struct round *round)
{
    Kluis__V1__ClusterArchiveReadRequest request = KLUIS__V1__CLUSTER_ARCHIVE_READ_REQUEST__INIT;
    const Kluis__V1__ClusterArchiveReadResponse *page;
    void *response = NULL;
    struct mark stored;
    struct mark next;
    enum kluis_status st;

    lock(c);
    stored = g->stored;
    request.stored =
        (ProtobufCBinaryData){c->state.files == 0 ? 0 : sizeof stored.bytes, stored.bytes};
    unlock(c);
    request.group = g->read.head.group;
    request.mark = (ProtobufCBinaryData){sizeof g->read.bytes, g->read.bytes};
    st = kl_cli_rpc_direct(c->cli, KL_RPC(Cluster, ArchiveRead), &request, NULL,
                           g->failed_us == 0 ? READ_MS : 2 * READ_MS, &response);
    if (st != KLUIS_OK) {
        return st;
    }
    page = response;
    if (page->ended[0] != '\0') {
        (void)snprintf(round->ended, sizeof round->ended, "%s", page->ended);
    } else if (!take_mark(kl_bytes_of(page->mark.data, page->mark.len), &next)) {
        st = KLUIS_PROTOCOL;
    } else {
        const uint64_t written_ms =
            next.head.until_ms - (next.head.cluster_ms - next.head.through_ms);

        g->next = next;
        round->more = round->more || page->more;
        if (page->segment.len != 0) {
            kl_cli_add(&round->segments, page->segment.data, page->segment.len);
            round->written_ms = written_ms > round->written_ms ? written_ms : round->written_ms;
        }
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

static bool read_group(struct kl_cli_chain *c, struct group *g, struct round *round)
{
    const unsigned id = g->read.head.group;
    const enum kluis_status st = read_page(c, g, round);
    struct kl_why why;

    if (st != KLUIS_OK) {
        (void)kl_explain(&why, "cannot read the log of group %u: %s: %s", id, kluis_status_name(st),
                         kluis_last_error());
        say_failure(c, READER, &why);
    } else if (g->failed_us != 0) {
        kl_cli_archive_log(c->cli, KL_CLI_ARCHIVE_NOTE, "group %u answers again", id);
    }
    g->failed_us = st == KLUIS_OK ? 0 : kl_os_monotonic_us();
    return st == KLUIS_OK;
}

/* Returns the vault group whose failure is the oldest, unless any has just failed. Each attempt
 * delays the other groups, so a round retries only this one. */
static const struct group *group_to_retry(const struct kl_cli_chain *c)
{
    const struct group *oldest = NULL;

    for (const struct group *g = c->groups; g < c->groups + c->groups_n - 1; g++) {
        if (g->failed_us != 0 && kl_os_monotonic_us() - g->failed_us < RETRY_US) {
            return NULL;
        }
        oldest =
            g->failed_us != 0 && (oldest == NULL || g->failed_us < oldest->failed_us) ? g : oldest;
    }
    return oldest;
}

/* Keeps the pages of the groups from place `first` on, which are `segments`. */
static bool keep_round(struct kl_cli_chain *c, const struct round *round, size_t first,
                       struct kl_bytes segments)
{
    const struct kl_archive_segment *metadata = &c->groups[c->groups_n - 1].next.head;
    struct kl_why why;
    bool ok;

    lock(c);
    ok = segments.len == 0 || append(c, segments, &why);
    for (size_t i = first; ok && i < c->groups_n; i++) {
        c->groups[i].read = c->groups[i].next;
    }
    c->written_ms = round->written_ms > c->written_ms ? round->written_ms : c->written_ms;
    note_times(c, metadata);
    c->has_read = true;
    unlock_changed(c);
    if (!ok) {
        say_failure(c, READER, &why);
    }
    return ok;
}

/* Reads the vault groups, and then the metadata group. Only the end of that group's log proves that
 * the keys and the groups were still those of the base, so the other pages are dropped without it. */
static void read_round(struct kl_cli_chain *c, struct round *round)
{
    struct group *metadata = &c->groups[c->groups_n - 1];
    const struct group *retried = group_to_retry(c);
    bool answered = true;
    bool vaults_have_more;
    size_t vault_bytes;

    for (struct group *g = c->groups; g < metadata; g++) {
        g->next = g->read;
        answered = metadata->failed_us == 0 && (g->failed_us == 0 || g == retried) &&
                   read_group(c, g, round) && answered;
    }
    vaults_have_more = round->more;
    vault_bytes = round->segments.len;
    round->more = false;
    if (!read_group(c, metadata, round) || round->ended[0] != '\0') {
        return;
    }
    if (round->more) {
        round->more = keep_round(
            c, round, c->groups_n - 1,
            kl_bytes_of(round->segments.ptr + vault_bytes, round->segments.len - vault_bytes));
    } else if (keep_round(c, round, 0, kl_buf_bytes(&round->segments))) {
        round->more = vaults_have_more;
        round->whole = answered;
    }
}

static void *run_reader(void *arg)
{
    struct kl_cli_chain *c = arg;
    uint64_t pause_us = 0;
    bool ended = false;

    while (!ended && rest(c, pause_us)) {
        struct round round = {.segments = KL_BUF(SIZE_MAX)};
        bool is_last;

        lock(c);
        is_last = c->ending;
        unlock(c);
        read_round(c, &round);
        lock(c);
        if (c->pending_bytes > PENDING_MAX) {
            (void)snprintf(round.ended, sizeof round.ended, "1 GiB is waiting for the destination");
        }
        ended = c->state.ended = round.ended[0] != '\0' || (is_last && !round.more);
        c->state.caught_up = round.whole && !round.more;
        pause_us = round.more || c->ending            ? 0
                   : round.segments.len >= BUSY_BYTES ? BUSY_POLL_US
                                                      : POLL_US;
        unlock_changed(c);
        if (round.ended[0] != '\0') {
            kl_cli_archive_log(c->cli, KL_CLI_ARCHIVE_NOTE, "the chain ends, because %s",
                               round.ended);
        }
        kl_buf_wipe(&round.segments);
    }
    return NULL;
}

/* ---- the writer ---- */

/* Stores a file, however long that takes. Returns false if the chain was discarded first. */
static bool store(struct kl_cli_chain *c, const char *name, int fd)
{
    const char *destination = c->cli->args.text[KL_OPT_TO_ARCHIVE];
    struct kl_why why;
    bool ok;

    do {
        ok = kl_destination_put(destination, c->state.folder.text, name, fd, &why);
        if (!ok) {
            (void)kl_explain(&why, "cannot write to the destination: %s", why.text);
            say_failure(c, WRITER, &why);
        } else if (c->state.failing) {
            c->failure_said_us[WRITER] = 0;
            kl_cli_archive_log(c->cli, KL_CLI_ARCHIVE_NOTE, "the destination works again");
        }
        lock(c);
        c->state.failing = !ok;
        unlock(c);
    } while (!ok && rest(c, RETRY_US));
    return ok;
}

static void store_base(struct kl_cli_chain *c)
{
    const off_t bytes = ftello(c->base);
    const bool ok = store(c, KL_ARCHIVE_BASE_NAME, fileno(c->base));

    (void)fclose(c->base);
    lock(c);
    c->base = NULL;
    c->state.base_bytes = ok ? (uint64_t)bytes : 0;
    unlock(c);
}

/* Describes the file that the pending segments would make. The caller holds the lock. */
static struct kl_archive_file next_file(const struct kl_cli_chain *c)
{
    struct kl_archive_file file = {.number = c->last.number + 1,
                                   .until_ms = UINT64_MAX,
                                   .bytes = c->pending_bytes,
                                   .base_bytes = c->state.base_bytes};

    for (size_t i = 0; i < c->groups_n; i++) {
        const struct kl_archive_segment *mark = &c->groups[i].read.head;

        file.until_ms = mark->until_ms < file.until_ms ? mark->until_ms : file.until_ms;
        file.cluster_ms = mark->cluster_ms;
    }
    return file;
}

static bool has_news(const struct kl_cli_chain *c)
{
    return c->pending_bytes != 0 || next_file(c).until_ms > c->last.until_ms;
}

static bool is_due(const struct kl_cli_chain *c, uint64_t stored_us)
{
    /* A stored write can be restored only when every group has a later mark. */
    const bool has_writes = c->pending_bytes != 0 || c->last.until_ms <= c->written_ms;

    return c->state.base_bytes != 0 && has_news(c) &&
           (c->state.ended || c->pending_bytes >= FILE_BYTES ||
            (stored_us == 0
                 ? c->has_read
                 : kl_os_monotonic_us() - stored_us >= (has_writes ? STORE_US : QUIET_STORE_US)));
}

/* Ends the pending file with the marks, and stores it. */
static void store_pending(struct kl_cli_chain *c)
{
    struct kl_archive_file file;
    struct kl_why why;
    int fd;

    lock(c);
    if (!append_marks(c, &why)) {
        unlock(c);
        say_failure(c, WRITER, &why);
        (void)rest(c, RETRY_US);
        return;
    }
    file = next_file(c);
    fd = c->pending;
    c->pending = -1;
    c->pending_bytes = 0;
    for (size_t i = 0; i < c->groups_n; i++) {
        c->groups[i].storing = c->groups[i].read;
    }
    unlock(c);
    if (store(c, kl_archive_file_name(&file).text, fd)) {
        lock(c);
        for (size_t i = 0; i < c->groups_n; i++) {
            c->groups[i].stored = c->groups[i].storing;
        }
        c->last = file;
        c->state.files = file.number;
        c->state.segment_bytes += file.bytes;
        unlock(c);
    }
    (void)close(fd);
}

static void *run_writer(void *arg)
{
    struct kl_cli_chain *c = arg;
    uint64_t stored_us = 0;

    lock(c);
    while (!c->discarded && (!c->state.ended || has_news(c))) {
        const struct timespec until = kl_os_deadline(POLL_US);

        if (c->base != NULL) {
            unlock(c);
            store_base(c);
            lock(c);
        } else if (is_due(c, stored_us)) {
            unlock(c);
            stored_us = kl_os_monotonic_us();
            store_pending(c);
            lock(c);
        } else {
            (void)pthread_cond_clockwait(&c->changed, &c->lock, CLOCK_MONOTONIC, &until);
        }
    }
    c->state.finished = !c->discarded;
    unlock(c);
    return NULL;
}

/* ---- starting and ending ---- */

static struct kl_cli_chain *chain_new(struct kl_cli *cli)
{
    struct kl_cli_chain *c = kl_cli_must(kl_calloc(1, sizeof *c));

    c->cli = cli;
    c->pending = -1;
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->changed, NULL);
    return c;
}

static bool start_threads(struct kl_cli_chain *c, struct kl_why *why)
{
    while (c->threads_n < 2 &&
           kl_os_thread_start(&c->threads[c->threads_n],
                              c->threads_n == READER ? run_reader : run_writer, c)) {
        c->threads_n++;
    }
    return c->threads_n == 2 || kl_explain(why, "cannot start a thread: %s", strerror(errno));
}

struct kl_cli_chain *kl_cli_chain_start(struct kl_cli *cli,
                                        Kluis__V1__ClusterBackupBeginResponse *const *begun,
                                        size_t n, struct kl_why *why)
{
    struct kl_cli_chain *c = chain_new(cli);
    bool ok = n != 0 && begun[0]->seal_id.len == KL_ARCHIVE_SEAL_ID_LEN;

    for (size_t i = n; ok && i-- > 0;) {
        struct mark *mark = &c->groups[c->groups_n++].read;

        ok = take_mark(kl_bytes_of(begun[i]->mark.data, begun[i]->mark.len), mark);
        if (mark->head.until_ms > c->state.start_ms) {
            c->state.start_ms = mark->head.until_ms;
        }
    }
    if (ok) {
        const struct kl_archive_segment *metadata = &c->groups[n - 1].read.head;

        note_times(c, metadata);
        c->state.folder = kl_archive_folder_name(metadata->history, c->state.start_ms,
                                                 begun[0]->seal_id.data, metadata->chain);
    } else {
        (void)kl_explain(why, "the cluster uses an unknown format; install the nodes' release");
    }
    if (!ok || !append_marks(c, why) || !start_threads(c, why)) {
        kl_cli_chain_free(c);
        return NULL;
    }
    return c;
}

void kl_cli_chain_give_base(struct kl_cli_chain *chain, FILE *base)
{
    lock(chain);
    chain->base = base;
    unlock_changed(chain);
}

/* Collects the last series of marks in a file. Within a series, the groups descend. */
static enum kl_status collect_mark(void *arg, const struct kl_archive_segment *head,
                                   struct kl_bytes segment)
{
    struct kl_cli_chain *c = arg;
    struct group *g;

    if (c->groups_n != 0 && c->groups[c->groups_n - 1].read.head.group <= head->group) {
        c->groups_n = 0;
    }
    g = &c->groups[c->groups_n];
    c->groups_n = take_mark(segment, &g->read) ? c->groups_n + 1 : 0;
    g->stored = g->read;
    return KL_OK;
}

/* Reads the position from the chain's last file, and asks the cluster whether it can continue there.
 * Returns KLUIS_CHANGED if it cannot. */
static enum kluis_status find_position(struct kl_cli_chain *c, struct kl_why *why)
{
    const struct kl_archive_name name = kl_archive_file_name(&c->last);
    struct round round = {.segments = KL_BUF(SIZE_MAX)};
    enum kluis_status st;
    int fd = -1;

    if (!kl_destination_get(c->cli->args.text[KL_OPT_TO_ARCHIVE], c->state.folder.text, name.text,
                            &fd, why)) {
        return KLUIS_IO;
    }
    /* rclone 1.60 can report an outage of S3 as an empty file. */
    if ((uint64_t)lseek(fd, 0, SEEK_END) != c->last.bytes || lseek(fd, 0, SEEK_SET) != 0) {
        (void)close(fd);
        (void)kl_explain(why, "the destination did not deliver all of %s", name.text);
        return KLUIS_IO;
    }
    if (kl_archive_read_segments(fd, KL_ARCHIVE_ALL_GROUPS, collect_mark, c) != KL_OK ||
        c->groups_n == 0 || c->groups[c->groups_n - 1].read.head.group != 0 ||
        next_file(c).cluster_ms != c->last.cluster_ms) {
        (void)kl_explain(why, "%s is damaged", name.text);
        return KLUIS_CHANGED;
    }
    st = read_page(c, &c->groups[c->groups_n - 1], &round);
    note_times(c, &c->groups[c->groups_n - 1].next.head);
    kl_buf_wipe(&round.segments);
    (void)kl_explain(why, "%s", st == KLUIS_OK ? round.ended : kluis_last_error());
    return round.ended[0] != '\0' ? KLUIS_CHANGED : st;
}

enum kluis_status kl_cli_chain_resume(struct kl_cli *cli, const struct kl_archive_chain *listed,
                                      struct kl_cli_chain **out, struct kl_why *why)
{
    struct kl_cli_chain *c = chain_new(cli);
    enum kluis_status st;

    c->last = listed->files[listed->files_n - 1];
    c->state = (struct kl_cli_chain_state){.folder = listed->folder,
                                           .start_ms = listed->start_ms,
                                           .base_bytes = listed->base_bytes,
                                           .segment_bytes = listed->segment_bytes,
                                           .files = c->last.number};
    st = kl_archive_is_intact(listed, why) ? find_position(c, why) : KLUIS_CHANGED;
    st = st == KLUIS_OK && !start_threads(c, why) ? KLUIS_IO : st;
    if (st == KLUIS_OK) {
        *out = c;
    } else {
        kl_cli_chain_free(c);
    }
    return st;
}

struct kl_cli_chain_state kl_cli_chain_state(struct kl_cli_chain *chain)
{
    struct kl_cli_chain_state state;

    lock(chain);
    state = chain->state;
    /* An ended chain that waits for a full destination must still let --keep make room. */
    state.calendar_ms += (kl_os_monotonic_us() - chain->heard_us) / 1000;
    state.cluster_ms += state.calendar_ms - chain->state.calendar_ms;
    unlock(chain);
    return state;
}

void kl_cli_chain_end(struct kl_cli_chain *chain)
{
    lock(chain);
    chain->ending = true;
    unlock_changed(chain);
}

void kl_cli_chain_free(struct kl_cli_chain *chain)
{
    if (chain == NULL) {
        return;
    }
    lock(chain);
    chain->discarded = true;
    unlock_changed(chain);
    for (unsigned i = 0; i < chain->threads_n; i++) {
        (void)pthread_join(chain->threads[i], NULL);
    }
    if (chain->base != NULL) {
        (void)fclose(chain->base);
    }
    if (chain->pending >= 0) {
        (void)close(chain->pending);
    }
    (void)pthread_cond_destroy(&chain->changed);
    (void)pthread_mutex_destroy(&chain->lock);
    kl_free(chain);
}
