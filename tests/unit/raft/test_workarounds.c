/*
 * Tests the known bugs of libraft 0.22.1 with each workaround off, to show that the bug still
 * exists, and on, to show that the workaround prevents it. Bugs that crash run in a child process.
 */
#include "server/raft/log/probe.h"
#include "tests/unit/raft/lab.h"

#include <signal.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

static void workarounds_off(struct lab *lab, unsigned workarounds)
{
    for (unsigned i = 1; i <= LAB_NODES; i++) {
        lab->nodes[i].workarounds_off = workarounds;
    }
}

/*
 * Runs a scenario in a new process (a plain fork would lack LevelDB's threads). Returns its exit
 * code, or 1000 plus the signal that ended it.
 */
static int in_child(const char *scenario, bool on)
{
    const char *dir = test_dir(); /* the child ends without clearing up */
    pid_t pid;
    int status = 0;

    (void)fflush(NULL);
    pid = fork();
    if (pid == 0) {
        struct rlimit none = {0, 0};
        char test[] = "child.run";
        char self[] = "/proc/self/exe";
        char *argv[] = {self, test, NULL};

        (void)setrlimit(RLIMIT_CORE, &none);
        (void)setenv("TMPDIR", dir, 1);
        (void)setenv("KLUIS_LAB_CHILD", scenario, 1);
        (void)setenv("KLUIS_LAB_COVER", on ? "on" : "off", 1);
        if (!on) { /* libraft may then use freed memory, and a report would fail the whole job. */
            (void)setenv("TSAN_OPTIONS", "report_bugs=0", 1);
        }
        (void)execv(self, argv);
        _exit(98);
    }
    CHECK_EQ(waitpid(pid, &status, 0), pid);
    return WIFSIGNALED(status) ? 1000 + WTERMSIG(status) : WEXITSTATUS(status);
}

static bool crashed(int code)
{
    return code == 1000 + SIGSEGV || code == 1000 + SIGABRT;
}

/* ---- N1 ---- */

/* Returns true if a follower that received a membership change in the middle of a message records
 * it at the same index as the leader. */
static bool change_index_agrees(bool on)
{
    struct lab *lab = lab_new();
    unsigned leader;
    unsigned other;
    bool agrees;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_SPLIT);
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    leader = lab_leader(lab);
    other = leader % 3 + 1;
    lab_isolate(lab, other, true);
    lab_fill(lab, 0, 5, 10);
    CHECK_OK(lab_change(lab, leader, KL_MEMBER_ADD, 4));
    lab_fill(lab, 10, 5, 10);
    lab_isolate(lab, other, false);
    lab_converge(lab);
    lab_run_ms(lab, 3 * LAB_TICK_MS);
    agrees = lab->nodes[other].group->raft.configuration_committed_index ==
             lab->nodes[leader].group->raft.configuration_committed_index;
    CHECK_EQ(lab->nodes[other].group->io_wrapper.n_split != 0, on);
    lab_free(lab);
    return agrees;
}

/* N1: a change that is not the first entry of its message is recorded at the right index. */
TEST(workaround, n1_change_in_the_middle)
{
    CHECK(change_index_agrees(true));
    CHECK(!change_index_agrees(false));
}

/* ---- N2 ---- */

static bool put_is_busy(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[3].group->io_wrapper.put.busy;
}

static bool received(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[3].group->streams_received != 0;
}

/* InstallSnapshot reaches a node whose own snapshot is being written. */
static void install_during_put(bool on)
{
    struct lab *lab = lab_new();
    unsigned n = 0;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_SERIAL);
    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].keep_bytes = 1;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    if (lab_leader(lab) == 3) {
        CHECK_OK(lab_transfer(lab, 3, 1));
    }
    atomic_store(&lab->nodes[3].hold_flush, true);
    while (!put_is_busy(lab, NULL)) {
        lab_fill(lab, n++, 1, 10);
    }
    lab_isolate(lab, 3, true);
    lab_leave_behind(lab, 3, &n);
    lab_isolate(lab, 3, false);
    CHECK(lab_run_until(lab, received, NULL, 10000));
    lab_run_ms(lab, 300); /* the message arrives */
    atomic_store(&lab->nodes[3].hold_flush, false);
    if (on) {
        CHECK(lab->nodes[3].group->io_wrapper.n_held != 0);
        lab_converge(lab);
    } else {
        lab_run_ms(lab, 1000);
    }
    lab_free(lab);
    _exit(0);
}

/* N2: InstallSnapshot waits for a local snapshot to finish; libraft dereferences a null pointer. */
TEST(workaround, n2_install_during_snapshot)
{
    CHECK_EQ(in_child("install_during_put", true), 0);
    CHECK(crashed(in_child("install_during_put", false)));
}

/* ---- N3 ---- */

enum { UNSAID = 3 }; /* exit code of a child that did not end with the message */

static bool has_died(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[1].fatals != 0;
}

static void failed_write(bool on)
{
    struct lab *lab = lab_new();
    struct rlimit limit = {0, 0};

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_FAULTS);
    lab_start(lab, 1, 1);
    lab_init_group(lab);
    (void)signal(SIGXFSZ, SIG_IGN);
    (void)setrlimit(RLIMIT_FSIZE, &limit); /* every write to a file fails from here on */
    (void)lab_vault(lab, 1, 1, 10);
    _exit(lab_run_until(lab, has_died, NULL, 30000) &&
                  strstr(lab->nodes[1].why, "writing the log failed") != NULL
              ? 0
              : UNSAID);
}

/* N3: a failed log write ends the process with a clear message. libraft alone crashes later, or
 * waits for the write until the watchdog of N9 fires. */
TEST(workaround, n3_failed_write)
{
    int off;

    CHECK_EQ(in_child("failed_write", true), 0);
    off = in_child("failed_write", false);
    CHECK(crashed(off) || off == UNSAID);
}

/* ---- N4 ---- */

struct counts {
    unsigned installs, rejections, answers;
};

static bool count(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                  struct kl_buf *message)
{
    struct counts *c = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;

    (void)from;
    (void)to;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    c->installs += m->body_case == KLUIS__PEER__MESSAGE__BODY_INSTALL_SNAPSHOT;
    c->rejections += m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES_RESULT &&
                     m->append_entries_result->rejected != 0;
    kl_message_unpacked_free(m);
    return true;
}

static bool joined_or_repeated(struct lab *lab, void *arg)
{
    return lab_has_vault(lab, 4, 0) || ((struct counts *)arg)->installs > 5;
}

/* Returns true once the leader has a snapshot; before that, a new node needs only the log. */
static bool has_snapshot(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[lab_leader(lab)].group->io_wrapper.newest.index != 0;
}

/* Adds an empty node 4 and returns how often InstallSnapshot was sent. Sets *holds to whether the
 * node then has the state. */
static unsigned empty_node(unsigned leaders_off, unsigned joiners_off, bool *holds)
{
    struct lab *lab = lab_new();
    struct counts c = {0};

    for (unsigned i = 1; i <= 4; i++) {
        lab->nodes[i].keep_bytes = 1;
        lab->nodes[i].workarounds_off = i == 4 ? joiners_off : leaders_off;
    }
    lab_start(lab, 2, 2);
    lab_init_group(lab);
    for (unsigned i = 0; i < 80; i++) {
        lab_fill(lab, i, 1, 10);
    }
    CHECK(lab_run_until(lab, has_snapshot, NULL, 20000));
    lab->filter = count;
    lab->filter_arg = &c;
    CHECK_OK(lab_node_start(lab, 4, 0));
    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_ADD, 4));
    CHECK_OK(lab_change(lab, lab_leader(lab), KL_MEMBER_STANDBY, 4));
    (void)lab_run_until(lab, joined_or_repeated, &c, 5000);
    lab_run_ms(lab, 300);
    CHECK_EQ(lab->nodes[4].fatals, 0);
    print_message("InstallSnapshot sent %u times, %u rejections\n", c.installs, c.rejections);
    *holds = lab_has_vault(lab, 4, 0);
    if (joiners_off != 0) {
        CHECK(lab->nodes[4].group->raft.last_applied > 80 ||
              lab->nodes[4].group->raft.commit_index > 80);
    }
    lab_free(lab);
    return c.installs;
}

/* N4: InstallSnapshot is sent after the stream; libraft resends it at each rejected heartbeat. */
TEST(workaround, n4_install_repeated)
{
    bool holds = false;

    CHECK(empty_node(0, 0, &holds) <= 2);
    CHECK(holds);
    CHECK(empty_node(KL_WORKAROUND_STAGED, 0, &holds) > 5);
}

static void zombie(bool on)
{
    unsigned off = on ? 0 : KL_WORKAROUND_STAGED;
    bool holds = true;

    (void)empty_node(off, off, &holds);
    _exit(holds ? 0 : 1);
}

/* N4: InstallSnapshot waits for the state; libraft continues even though restore() failed. */
TEST(workaround, n4_install_without_state)
{
    CHECK_EQ(in_child("zombie", true), 0);
    CHECK_EQ(in_child("zombie", false), 1);
}

/* ---- N5 ---- */

/* Returns how many of 12 writes, each made after a pause, were delayed until a heartbeat. */
static unsigned slow_writes(bool on)
{
    struct lab *lab = lab_new();
    unsigned slow = 0;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_TICK);
    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].tick_ms = 100;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    for (unsigned i = 0; i < 12; i++) {
        unsigned leader = lab_leader(lab);
        struct lab_call *c;
        uint64_t begun;

        lab_run_ms(lab, 205 + i * 8 % 100);
        begun = lab_now_us(lab);
        c = lab_vault(lab, leader, i, 10);
        while (!c->done) {
            lab_run_ms(lab, 1);
        }
        slow += c->done_us - begun > 25000;
        lab_call_free(c);
    }
    lab_free(lab);
    return slow;
}

/* N5: a write after a pause does not wait for a heartbeat. */
TEST(workaround, n5_write_after_silence)
{
    unsigned with = slow_writes(true);
    unsigned without = slow_writes(false);

    print_message("slow writes of 12: %u with the workaround, %u without\n", with, without);
    CHECK(with < without);
}

/* ---- N6, N8 ---- */

static int submit(unsigned off, unsigned n, size_t len, uint64_t *grown, uint64_t *stored)
{
    struct lab *lab = lab_new();
    struct raft_apply *req = calloc(1, sizeof *req);
    struct raft_buffer bufs[2];
    struct kl_group *g;
    raft_index before;
    int rv;

    workarounds_off(lab, off);
    lab_start(lab, 1, 1);
    CHECK_EQ(lab_leader(lab), 1);
    g = lab->nodes[1].group;
    for (unsigned i = 0; i < 2; i++) {
        bufs[i] = (struct raft_buffer){raft_calloc(1, 64), len};
    }
    lab_run_ms(lab, 20);
    before = raft_last_index(&g->raft);
    rv = kl_io_wrapper_submit(&g->io_wrapper, req, bufs, n);
    *grown = raft_last_index(&g->raft) - before;
    lab_run_ms(lab, 50);
    *stored = g->raft.last_stored - before;
    if (rv != 0 && off == 0) {
        raft_free(bufs[0].base); /* without the workaround, libraft may have freed it */
    }
    raft_free(bufs[1].base);
    lab_free(lab);
    free(req);
    return rv;
}

/* N6: two buffers at once are refused; libraft keeps the first and reports success. */
TEST(workaround, n6_one_buffer)
{
    uint64_t grown = 0;
    uint64_t stored = 0;

    CHECK_EQ(submit(0, 2, 64, &grown, &stored), RAFT_INVALID);
    CHECK_EQ(grown, 0);
    CHECK_EQ(submit(KL_WORKAROUND_SINGLE, 2, 64, &grown, &stored), 0);
    CHECK_EQ(grown, 1);
}

static void unaligned(bool on)
{
    uint64_t grown = 0;
    uint64_t stored = 0;
    int rv = submit(on ? 0 : KL_WORKAROUND_ALIGN | KL_WORKAROUND_FAULTS, 1, 61, &grown, &stored);

    _exit(rv == RAFT_INVALID && grown == 0 ? 0 : 1);
}

/* N8: lengths that are no multiple of 8 are refused before Raft's state has changed. */
TEST(workaround, n8_alignment)
{
    CHECK_EQ(in_child("unaligned", true), 0);
    CHECK_NE(in_child("unaligned", false), 0);
}

/* ---- N7 ---- */

/* Tracks the term and vote on disk by intercepting set_term() and set_vote(). */
static struct {
    int (*set_term)(struct raft_io *io, raft_term term);
    int (*set_vote)(struct raft_io *io, raft_id id);
    raft_term term;
    raft_id vote;
    bool forgot; /* a vote was briefly erased from disk within its term */
    bool fail;
} disk; /* global, because raft_io has no field for it */

static int disk_set_term(struct raft_io *io, raft_term term)
{
    if (disk.fail) {
        return RAFT_IOERR;
    }
    disk.forgot = disk.forgot || (term == disk.term && disk.vote != 0);
    disk.term = term;
    disk.vote = 0;
    return disk.set_term(io, term);
}

static int disk_set_vote(struct raft_io *io, raft_id id)
{
    disk.vote = id;
    return disk.set_vote(io, id);
}

static void ask_vote(struct lab *lab, uint64_t term)
{
    struct raft_message m = {.type = RAFT_REQUEST_VOTE, .server_id = 1};
    struct kl_message_extra extra = {0};
    struct kl_buf b = KL_BUF(1024);

    m.request_vote = (struct raft_request_vote){.version = 2,
                                                .term = term,
                                                .candidate_id = 2,
                                                .last_log_index = 1000,
                                                .last_log_term = term - 1,
                                                .disrupt_leader = true};
    CHECK_OK(kl_message_encode(&m, &extra, 0, 0, &b));
    kl_group_receive(lab->nodes[1].group, 2, kl_buf_bytes(&b));
    kl_buf_wipe(&b);
    lab_run_ms(lab, 5);
}

static struct lab *voter(bool on)
{
    struct lab *lab = lab_new();
    struct kl_io_wrapper *w;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_META);
    lab->nodes[1].workarounds_off = on ? 0 : KL_WORKAROUND_META;
    CHECK_OK(lab_node_start(lab, 1, 3));
    w = &lab->nodes[1].group->io_wrapper;
    memset(&disk, 0, sizeof disk);
    disk.set_term = w->inner.set_term;
    disk.set_vote = w->inner.set_vote;
    w->inner.set_term = disk_set_term;
    w->inner.set_vote = disk_set_vote;
    return lab;
}

static bool vote_forgotten(bool on)
{
    struct lab *lab = voter(on);

    ask_vote(lab, 1000);
    CHECK_EQ(disk.vote, 2);
    ask_vote(lab, 1000);
    CHECK_EQ(disk.vote, 2);
    lab_free(lab);
    return disk.forgot;
}

/* N7: granting the same vote again does not briefly erase it from disk. */
TEST(workaround, n7_vote_again)
{
    CHECK(!vote_forgotten(true));
    CHECK(vote_forgotten(false));
}

static bool answers(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                    struct kl_buf *message)
{
    struct counts *c = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;

    (void)to;
    (void)lane;
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    c->answers += from == 1 && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES_RESULT &&
                  m->append_entries_result->term == 1000;
    kl_message_unpacked_free(m);
    return true;
}

/* Sends two heartbeats of a new term to a node that cannot store it. Returns the reply count. */
static unsigned answers_without_term(bool on, unsigned *fatals)
{
    struct lab *lab = voter(on);
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES, .server_id = 1};
    struct kl_message_extra extra = {0};
    struct kl_buf b = KL_BUF(1024);
    struct counts c = {0};

    disk.fail = true;
    lab->filter = answers;
    lab->filter_arg = &c;
    CHECK_OK(lab_node_start(lab, 2, 3)); /* node 2 receives the replies */
    m.append_entries = (struct raft_append_entries){
        .version = 1, .term = 1000, .prev_log_index = 1, .prev_log_term = 1};
    CHECK_OK(kl_message_encode(&m, &extra, 0, 0, &b));
    for (unsigned i = 0; i < 2; i++) {
        kl_group_receive(lab->nodes[1].group, 2, kl_buf_bytes(&b));
        lab_run_ms(lab, 10);
    }
    CHECK(disk.term != 1000);
    *fatals = lab->nodes[1].fatals;
    kl_buf_wipe(&b);
    lab_free(lab);
    return c.answers;
}

/* N7: a node takes no part in a term that it could not write. */
TEST(workaround, n7_term_not_written)
{
    unsigned fatals = 0;

    CHECK_EQ(answers_without_term(true, &fatals), 0);
    CHECK_EQ(fatals, 1);
    CHECK_NE(answers_without_term(false, &fatals), 0);
    CHECK_EQ(fatals, 0);
}

/* ---- N24 ---- */

static bool has_a_leader(struct lab *lab, void *arg)
{
    (void)arg;
    return lab->nodes[1].group->ready || lab->nodes[2].group->ready;
}

/* Returns true if two of three voters elect a leader when one has the longer log and the other a
 * much later term. */
static bool elects_across_terms(bool on)
{
    struct lab *lab = lab_new();
    bool elects;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_TERM);
    CHECK_OK(lab_node_start(lab, 2, 3));
    CHECK_OK(lab_node_start(lab, 3, 3));
    lab_init_group(lab);
    lab_converge(lab);
    lab_node_stop(lab, 3);
    lab_run_ms(lab, 3 * LAB_ELECTION_MS); /* if node 2 was leader, it steps down */
    lab_isolate(lab, 1, true);
    CHECK_OK(lab_node_start(lab, 1, 3));
    ask_vote(lab, 1000);
    CHECK_EQ(lab->nodes[1].group->raft.current_term, 1000);
    lab_isolate(lab, 1, false);
    elects = lab_run_until(lab, has_a_leader, NULL, on ? 20000 : 6 * LAB_ELECTION_MS);
    lab_free(lab);
    return elects;
}

/* N24: a reachable majority elects a leader, whatever terms its nodes are in. */
TEST(workaround, n24_old_term_in_a_pre_vote)
{
    CHECK(elects_across_terms(true));
    CHECK(!elects_across_terms(false));
}

/* ---- N9 ---- */

static int append_swallow(struct raft_io *io, struct raft_io_append *req,
                          const struct raft_entry entries[], unsigned n, raft_io_append_cb cb)
{
    (void)io;
    (void)req;
    (void)entries;
    (void)n;
    (void)cb;
    return 0; /* the callback is never called */
}

static void stuck(bool on)
{
    struct lab *lab = lab_new();
    struct kl_group *g;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_STUCK);
    lab_start(lab, 1, 1);
    lab_init_group(lab);
    g = lab->nodes[1].group;
    g->io_wrapper.inner.append = append_swallow;
    g->options.probe_disk = kl_log_probe_disk;
    (void)lab_vault(lab, 1, 1, 10);
    lab_run_ms(lab, 3 * LAB_TICK_MS);
    CHECK_EQ(lab->nodes[1].fatals, 0);
    lab->skew_us[1] += (uint64_t)KL_STUCK_MS * 4000; /* a process pause does not count */
    lab_run_ms(lab, 2 * LAB_TICK_MS);
    CHECK_EQ(lab->nodes[1].fatals, 0);
    for (unsigned i = 0; i < 32; i++) { /* the leader tries to hand over first */
        lab->skew_us[1] += (uint64_t)KL_STUCK_MS * 1000 / 8;
        lab_run_ms(lab, 2 * LAB_TICK_MS);
    }
    _exit(lab->nodes[1].fatals == 1 && strstr(lab->nodes[1].why, "not stored") != NULL ? 0 : 1);
}

/* N9: if log appends stop completing on a disk that works, the process ends. */
TEST(workaround, n9_stuck_log)
{
    CHECK_EQ(in_child("stuck", true), 0);
    CHECK_NE(in_child("stuck", false), 0);
}

/* ---- N10 ---- */

enum { TAIL = 40, TAIL_CALLS = 50, TAIL_ATTEMPTS = 20 };

struct tail_calls {
    struct lab_call *calls[TAIL_ATTEMPTS * TAIL_CALLS];
    size_t n;
};

/* Isolates the leader and appends more than TAIL entries to its log. Retries if the leader steps
 * down first, which happens on a busy machine. Returns the leader. */
static unsigned leader_with_a_tail(struct lab *lab, struct tail_calls *t)
{
    for (unsigned attempt = 0; attempt < TAIL_ATTEMPTS; attempt++) {
        unsigned leader;
        uint64_t before;

        lab_converge(lab);
        leader = lab_leader(lab);
        before = raft_last_index(&lab->nodes[leader].group->raft);
        lab_isolate(lab, leader, true);
        for (unsigned i = 0; i < TAIL_CALLS; i++) { /* one entry each */
            t->calls[t->n++] = lab_vault(lab, leader, i, 10);
            lab_run_ms(lab, KL_GATHER_US / 1000);
        }
        if (raft_last_index(&lab->nodes[leader].group->raft) > before + TAIL) {
            return leader;
        }
        /* Only a new entry replaces the short tail. Without one, the logs would never converge. */
        lab_run_ms(lab, 3 * LAB_ELECTION_MS);
        lab_fill(lab, 200 + attempt, 1, 10);
        lab_isolate(lab, leader, false);
    }
    fail_msg("no leader kept its office for %d entries", TAIL);
    return 0;
}

/* Returns how many messages are rejected until a long conflicting log tail has been replaced. */
static unsigned rejections(bool on)
{
    struct lab *lab = lab_new();
    struct counts c = {0};
    struct tail_calls tail = {.n = 0};
    unsigned old;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_BACKTRACK);
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    old = leader_with_a_tail(lab, &tail);
    lab_run_ms(lab, 3 * LAB_ELECTION_MS);
    CHECK_NE(lab_leader(lab), old);
    for (unsigned i = 0; i < 60; i++) {
        lab_fill(lab, 100 + i, 1, 10);
    }
    CHECK_OK(lab_transfer(lab, lab_leader(lab), 0)); /* a new leader probes from its log's end */
    (void)lab_leader(lab);
    lab->filter = count;
    lab->filter_arg = &c;
    lab_isolate(lab, old, false);
    lab_converge(lab);
    for (size_t i = 0; i < tail.n; i++) {
        lab_call_free(tail.calls[i]);
    }
    lab_free(lab);
    return c.rejections;
}

/* N10: a conflicting log tail is skipped in a few round trips, not one per entry. */
TEST(workaround, n10_back_tracking)
{
    unsigned with = rejections(true);
    unsigned without = rejections(false);

    print_message("rejections: %u with the workaround, %u without\n", with, without);
    CHECK(with <= 5);
    CHECK(without > 20);
}

/* ---- N12 ---- */

/* Sends the first two log entries to node `to` again, in the leader's name. */
static void first_again(struct lab *lab, unsigned to)
{
    uint8_t data[8] = {0};
    Kluis__Peer__Entry entries[2] = {KLUIS__PEER__ENTRY__INIT, KLUIS__PEER__ENTRY__INIT};
    Kluis__Peer__Entry *list[2] = {&entries[0], &entries[1]};
    Kluis__Peer__AppendEntries append = KLUIS__PEER__APPEND_ENTRIES__INIT;
    Kluis__Peer__Message m = KLUIS__PEER__MESSAGE__INIT;
    struct kl_buf packed = KL_BUF(KL_PEER_MESSAGE_MAX);
    const struct raft *r = &lab->nodes[to].group->raft;

    for (size_t i = 0; i < 2; i++) {
        entries[i].term = 1;
        entries[i].type = RAFT_COMMAND;
        entries[i].data = (ProtobufCBinaryData){sizeof data, data};
    }
    append.term = r->current_term;
    append.leader_commit = r->commit_index;
    append.entries = list;
    append.n_entries = 2;
    m.body_case = KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES;
    m.append_entries = &append;
    CHECK_OK(kl_message_pack(&m, &packed));
    kl_group_receive(lab->nodes[to].group, lab_leader(lab), kl_buf_bytes(&packed));
    kl_buf_wipe(&packed);
}

/* Sends a follower entries that it has already compacted. Exits with 1 if its log grows. */
static void entries_again(bool on)
{
    struct lab *lab = lab_new();
    struct raft *r;
    raft_index last;
    unsigned to;
    unsigned n = 0;
    bool grown;

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_STALE);
    for (unsigned i = 1; i <= 3; i++) {
        lab->nodes[i].keep_bytes = 1;
    }
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    to = lab_leader(lab) % 3 + 1;
    r = &lab->nodes[to].group->raft;
    while (r->trail.offset < 10) {
        lab_fill(lab, n++, 1, 10);
    }
    lab_converge(lab);
    last = raft_last_index(r);
    first_again(lab, to);
    grown = raft_last_index(r) != last;
    CHECK_EQ(lab->nodes[to].group->io_wrapper.n_stale != 0, on);
    if (on) {
        lab_run_ms(lab, 3 * LAB_TICK_MS);
        grown = grown || raft_last_index(r) != last;
        lab_fill(lab, n, 5, 10);
        lab_converge(lab);
    }
    _exit(grown ? 1 : 0);
}

/* N12: entries that were already compacted are ignored if they arrive again. libraft alone appends
 * them after its last entry, or reads invalid memory. */
TEST(workaround, n12_entries_again)
{
    const int tsan_report = 66; /* ThreadSanitizer turns a crash into this exit code. */
    int without = in_child("entries_again", false);

    CHECK_EQ(in_child("entries_again", true), 0);
    CHECK(without == 1 || without == tsan_report || crashed(without));
}

/* ---- N18 ---- */

struct repeats {
    unsigned mute;    /* the node whose replies are dropped */
    unsigned entries; /* entries sent to that node */
};

static bool count_entries(struct lab *lab, unsigned from, unsigned to, enum kl_lane lane,
                          struct kl_buf *message)
{
    struct repeats *r = lab->filter_arg;
    Kluis__Peer__Message *m = NULL;

    (void)lane;
    if (from == r->mute) {
        return false;
    }
    CHECK_OK(kl_message_unpack(kl_buf_bytes(message), &m));
    if (to == r->mute && m->body_case == KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES) {
        r->entries += (unsigned)m->append_entries->n_entries;
    }
    kl_message_unpacked_free(m);
    return true;
}

/* Writes 40 entries and returns how many were sent to a follower whose replies are dropped. */
static unsigned repeated(bool on)
{
    struct lab *lab = lab_new();
    struct repeats r = {0};

    workarounds_off(lab, on ? 0 : KL_WORKAROUND_REPEAT);
    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    r.mute = lab_leader(lab) % 3 + 1;
    lab->filter = count_entries;
    lab->filter_arg = &r;
    for (unsigned i = 0; i < 40; i++) {
        lab_fill(lab, i, 1, 10);
        lab_run_ms(lab, 5);
    }
    lab->filter = NULL;
    lab_converge(lab);
    lab_free(lab);
    return r.entries;
}

/* N18: a follower whose answers are late gets each entry once. */
TEST(workaround, n18_slow_follower)
{
    unsigned with = repeated(true);
    unsigned without = repeated(false);

    print_message("entries sent of 40: %u with the workaround, %u without\n", with, without);
    CHECK(with >= 40 && with < 45);
    CHECK(without > 100);
}

/* N18: entries that were lost while a follower was isolated are still sent again. */
TEST(workaround, n18_lost_on_the_way)
{
    struct lab *lab = lab_new();
    unsigned far;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    lab_converge(lab);
    far = lab_leader(lab) % 3 + 1;
    for (unsigned round = 0; round < 5; round++) {
        lab_isolate(lab, far, true);
        lab_fill(lab, round * 20, 20, 10);
        lab_run_ms(lab, round * LAB_TICK_MS);
        CHECK(!lab_has_vault(lab, far, round * 20 + 19));
        lab_isolate(lab, far, false);
        lab_converge(lab);
        CHECK(lab_has_vault(lab, far, round * 20 + 19));
    }
    lab_free(lab);
}

/* ---- in a child ---- */

static const struct {
    const char *name;
    void (*run)(bool on);
} scenarios[] = {
    {"install_during_put", install_during_put},
    {"failed_write", failed_write},
    {"zombie", zombie},
    {"unaligned", unaligned},
    {"stuck", stuck},
    {"entries_again", entries_again},
};

/* Runs the scenario that in_child() requested; this is not a test of its own. */
TEST(child, run)
{
    const char *name = getenv("KLUIS_LAB_CHILD");

    for (size_t i = 0; name != NULL && i < sizeof scenarios / sizeof scenarios[0]; i++) {
        if (strcmp(scenarios[i].name, name) == 0) {
            (void)signal(SIGSEGV, SIG_DFL); /* remove the sanitizer's and cmocka's handlers */
            (void)signal(SIGABRT, SIG_DFL);
            (void)alarm(60);
            scenarios[i].run(strcmp(getenv("KLUIS_LAB_COVER"), "on") == 0);
            _exit(97);
        }
    }
}
