/*
 * Tests the incarnation counter of data directories: how it is incremented, stored and remembered
 * by peers, and how it keeps out a node with a stale copy.
 */
#include "server/peers/peers_incarnation.h"
#include "tests/lib/test.h"
#include "tests/unit/net/peers_fixture.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 128, TIMEOUT_MS = 800 };

static const uint8_t here[KL_ID_LEN] = {1};
static const uint8_t elsewhere[KL_ID_LEN] = {2};

struct place {
    char dir[PATH_LEN];
    char file[PATH_LEN + 8];
    char copy[PATH_LEN + 8];
};

static void place_make(struct place *p)
{
    (void)snprintf(p->dir, sizeof p->dir, "/tmp/kluis-lives-XXXXXX");
    CHECK(mkdtemp(p->dir) != NULL);
    CHECK(snprintf(p->file, sizeof p->file, "%s/lives", p->dir) < (int)sizeof p->file);
    CHECK(snprintf(p->copy, sizeof p->copy, "%s/copy", p->dir) < (int)sizeof p->copy);
}

static void place_done(struct place *p)
{
    (void)unlink(p->copy);
    (void)unlink(p->file);
    CHECK_EQ(rmdir(p->dir), 0); /* fails if any other file was left there */
}

static void copy_file(const char *from, const char *to)
{
    uint8_t bytes[2 * KL_INCARNATIONS_SLOT + 1];
    int in = open(from, O_RDONLY | O_CLOEXEC);
    int out = open(to, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0600);
    ssize_t n = read(in, bytes, sizeof bytes);

    CHECK_EQ(n, 2 * KL_INCARNATIONS_SLOT);
    CHECK_EQ(write(out, bytes, (size_t)n), n);
    (void)close(in);
    (void)close(out);
}

static struct kl_incarnations open_incarnations(const struct place *p, uint32_t timeout_ms)
{
    struct kl_incarnations l;
    char err[256] = "";

    CHECK_OK(kl_incarnations_open(p->dir, timeout_ms, &l, err, sizeof err));
    return l;
}

static void step(struct kl_incarnations *l)
{
    uint8_t slot[KL_INCARNATIONS_SLOT];

    kl_incarnations_pack(l, l->incarnation + 1, slot);
    CHECK_OK(kl_incarnations_write(l->fd, slot));
    kl_incarnations_written(l, l->incarnation + 1);
}

/* ---- admission ---- */

/* A new process is stale if its incarnation counter is below the one known for its data
 * directory. */
TEST(incarnations, may_it_come_in)
{
    struct kl_incarnation known = {.node = 1, .uuid = {1}, .instance = 10, .incarnation = 50};

    CHECK(!kl_incarnation_is_stale(NULL, here, 11, 3));    /* nothing is known of it */
    CHECK(!kl_incarnation_is_stale(&known, here, 11, 50)); /* it was restarted */
    CHECK(!kl_incarnation_is_stale(&known, here, 11, 51)); /* it ran for a while without contact */
    CHECK(kl_incarnation_is_stale(&known, here, 11, 49));
    CHECK(kl_incarnation_is_stale(&known, here, 11, 1));
    CHECK(!kl_incarnation_is_stale(&known, here, 10, 7)); /* the same process comes back */
    CHECK(!kl_incarnation_is_stale(&known, elsewhere, 11,
                                   2)); /* another directory is checked elsewhere */
    CHECK(!kl_incarnation_is_stale(&known, here, 11, 0)); /* the counter is unknown */
}

TEST(incarnations, remembers_the_newest)
{
    struct kl_incarnations l = {.fd = -1};

    kl_incarnations_admit(&l, 1, here, 10, 5);
    CHECK(kl_incarnations_heard(&l, 1, 10, 9));
    CHECK(!kl_incarnations_heard(&l, 1, 10, 8));  /* an older value arrives late */
    CHECK(!kl_incarnations_heard(&l, 1, 11, 99)); /* from a process that was not admitted */
    CHECK_EQ(kl_incarnations_of(&l, 1)->incarnation, 9);
    kl_incarnations_admit(&l, 1, here, 11, 9);
    kl_incarnations_admit(&l, 1, here, 11, 9); /* its other connection */
    CHECK_EQ(kl_incarnations_of(&l, 1)->incarnation, 9);
    kl_incarnations_admit(&l, 1, elsewhere, 12, 2); /* the directory was replaced */
    CHECK_EQ(kl_incarnations_of(&l, 1)->incarnation, 2);
    CHECK_EQ(l.known_n, 1);
}

/* When the table is full, the node that was heard from least recently is evicted. */
TEST(incarnations, makes_room)
{
    struct kl_incarnations l = {.fd = -1};

    for (uint64_t id = 1; id <= 3 * KL_INCARNATIONS_MAX; id++) {
        kl_incarnations_admit(&l, id, here, id, id);
        kl_incarnations_admit(&l, 1, here, 1, 1000);
    }
    CHECK_EQ(l.known_n, KL_INCARNATIONS_MAX);
    CHECK(kl_incarnations_of(&l, 1) != NULL);
    CHECK(kl_incarnations_of(&l, 2) == NULL);
    CHECK(kl_incarnations_of(&l, 3 * KL_INCARNATIONS_MAX) != NULL);
}

/* ---- the file ---- */

/* Every start increments the counter; the peers' counters and the election timeout are
 * preserved. */
TEST(incarnations, survives_a_restart)
{
    struct place p;
    struct kl_incarnations l;

    place_make(&p);
    l = open_incarnations(&p, TIMEOUT_MS);
    CHECK(l.found != 0);
    CHECK_EQ(l.incarnation, l.found + 1);
    CHECK_EQ(l.timeout_ms, TIMEOUT_MS);
    kl_incarnations_admit(&l, 7, elsewhere, 70, 700);
    step(&l);
    kl_incarnations_close(&l);
    for (uint64_t i = 1; i < 5; i++) {
        uint64_t before = l.incarnation;

        l = open_incarnations(&p, TIMEOUT_MS / 2); /* opening never lowers the stored timeout */
        CHECK_EQ(l.found, before);
        CHECK_EQ(l.timeout_ms, TIMEOUT_MS);
        CHECK_EQ(kl_incarnations_of(&l, 7)->incarnation, 700);
        CHECK_EQ(kl_incarnations_of(&l, 7)->instance, 70);
        CHECK(memcmp(kl_incarnations_of(&l, 7)->uuid, elsewhere, KL_ID_LEN) == 0);
        kl_incarnations_close(&l);
    }
    place_done(&p);
}

/* A torn write in either slot of the file loses only the last increment. */
TEST(incarnations, torn_write)
{
    struct place p;
    struct kl_incarnations l;

    place_make(&p);
    l = open_incarnations(&p, TIMEOUT_MS);
    kl_incarnations_admit(&l, 7, elsewhere, 70, 700);
    step(&l);
    step(&l);
    for (unsigned i = 0; i < 4; i++) {
        off_t newest = (off_t)(l.writes % 2) * KL_INCARNATIONS_SLOT;
        uint64_t before = l.incarnation;

        CHECK_EQ(pwrite(l.fd, "torn", 4, newest + 20), 4);
        kl_incarnations_close(&l);
        l = open_incarnations(&p, TIMEOUT_MS);
        CHECK_EQ(l.found, before - 1);
        CHECK_EQ(kl_incarnations_of(&l, 7)->incarnation, 700);
        step(&l);
    }
    kl_incarnations_close(&l);
    place_done(&p);
}

/* With a damaged file the counter restarts at its initial value, below any that peers remember. */
TEST(incarnations, damaged)
{
    struct place p;
    struct kl_incarnations l;
    uint64_t first;

    place_make(&p);
    l = open_incarnations(&p, TIMEOUT_MS);
    first = l.found;
    step(&l);
    kl_incarnations_close(&l);
    CHECK_EQ(truncate(p.file, 100), 0);
    l = open_incarnations(&p, TIMEOUT_MS);
    CHECK_EQ(l.found, first);
    kl_incarnations_close(&l);
    place_done(&p);
}

/* An unreadable file, as left by a start as root, fails the start and is not replaced. A new file
 * would make peers treat the directory as a stale copy. */
TEST(incarnations, of_somebody_else)
{
    enum { NOBODY = 65534 };
    const uid_t self = geteuid();
    struct kl_peers_options options = {
        .cluster = "c", .node_id = 1, .clock = &kl_real_clock, .election_timeout_ms = TIMEOUT_MS};
    struct kl_peers *peers = NULL;
    struct place p;
    struct kl_incarnations l;
    char err[256] = "";
    char start[256] = ""; /* the error from kl_peers_new() */
    enum kl_status st[2];
    uint64_t before;

    place_make(&p);
    l = open_incarnations(&p, TIMEOUT_MS);
    step(&l);
    before = l.incarnation;
    kl_incarnations_close(&l);
    CHECK_EQ(chmod(p.file, 0), 0);
    if (self == 0) { /* file modes do not restrict root */
        CHECK_EQ(chown(p.dir, NOBODY, (gid_t)-1), 0);
        CHECK_EQ(seteuid(NOBODY), 0);
    }
    options.data_dir = p.dir;
    st[0] = kl_incarnations_open(p.dir, TIMEOUT_MS, &l, err, sizeof err);
    kl_incarnations_close(&l);
    st[1] = st[0] == KL_OK ? KL_OK : kl_peers_new(&options, &peers, start, sizeof start);
    CHECK_EQ(seteuid(self), 0);
    CHECK_STATUS(st[0], KL_IO);
    CHECK_STATUS(st[1], KL_FORBIDDEN);
    CHECK_STR(start, err);
    CHECK(strstr(err, p.file) != NULL && strstr(err, strerror(EACCES)) != NULL);

    CHECK_EQ(chmod(p.file, 0600), 0);
    l = open_incarnations(&p, TIMEOUT_MS);
    CHECK_EQ(l.found, before);
    kl_incarnations_close(&l);
    place_done(&p);
}

/* ---- between nodes ---- */

static bool was_let_in(const struct node *n, size_t node)
{
    return n->ups[node] != 0;
}

static bool was_refused_as(const struct node *n, size_t status)
{
    return n->refused_as == (enum kl_status)status;
}

static unsigned refusals(struct node *n)
{
    unsigned count;

    (void)pthread_mutex_lock(&n->lock);
    count = n->refused;
    (void)pthread_mutex_unlock(&n->lock);
    return count;
}

/* Waits until node 2 has stored an incarnation counter of at least `incarnation` for node 1. */
static void wait_for_memory(const struct place *p, uint64_t incarnation)
{
    for (int i = 0; i < 1000; i++) {
        uint8_t slots[2][KL_INCARNATIONS_SLOT];
        int fd = open(p->file, O_RDONLY | O_CLOEXEC);
        ssize_t n = read(fd, slots, sizeof slots);

        (void)close(fd);
        CHECK_EQ(n, sizeof slots);
        for (unsigned k = 0; k < 2; k++) {
            if (kl_get_be32(slots[k] + 28) == 1 && kl_get_be64(slots[k] + 32 + 16) >= incarnation) {
                return;
            }
        }
        (void)usleep(10000);
    }
    fail_msg("node 2 does not remember %llu", (unsigned long long)incarnation);
}

static uint64_t incarnation_of(const struct place *p)
{
    /* increments the counter; the next start finds this value */
    struct kl_incarnations l = open_incarnations(p, TIMEOUT_MS);

    kl_incarnations_close(&l);
    return l.incarnation;
}

/* Node 2 admits node 1 after a restart but refuses it after an older copy of its data directory is
 * restored, even though node 2 has restarted meanwhile. */
TEST(incarnations, old_copy_is_refused)
{
    struct place p[2];
    struct node n[2];
    struct node_setup one = {.id = 1, .data_dir = p[0].dir};
    struct node_setup two = {.id = 2, .data_dir = p[1].dir};
    uint64_t copied;
    unsigned refused;

    place_make(&p[0]);
    place_make(&p[1]);
    copied = incarnation_of(&p[0]);
    copy_file(p[0].file, p[0].copy);
    node_start(&n[1], &two);
    one.addresses[2] = two.port = n[1].port;
    node_start(&n[0], &one); /* this also increments the counter */
    CHECK(node_wait(&n[0], was_let_in, 2));
    wait_for_memory(&p[1], copied + 1);
    node_stop(&n[0]);
    node_stop(&n[1]);
    node_start(&n[1], &two);

    node_start(&n[0], &one); /* a restart */
    CHECK(node_wait(&n[0], was_let_in, 2));
    CHECK_SEEN(&n[0], refused, 0);
    node_stop(&n[0]);
    copy_file(p[0].copy, p[0].file);
    node_start(&n[0], &one); /* the copy */
    CHECK(node_wait(&n[0], was_refused_as, KL_TOO_OLD));
    CHECK_SEEN(&n[0], refused_by, 2);
    CHECK_SEEN(&n[0], ups[2], 0);
    (void)usleep(500000); /* let the other channel be refused too */
    refused = refusals(&n[0]);
    node_clock_advance(KL_REDIAL_MAX_MS);
    (void)usleep(500000); /* there are no further attempts */
    CHECK_EQ(refusals(&n[0]), refused);
    CHECK(!kl_peers_connected(n[0].peers, 2));
    node_stop(&n[0]);
    node_stop(&n[1]);
    place_done(&p[0]);
    place_done(&p[1]);
}

/* Once node 2 finds that node 1 has lost data despite a current counter, node 1 stays refused
 * across restarts, also by node 3, until it has a new data directory. */
TEST(incarnations, old_copy_of_the_last_moment)
{
    struct place p[3];
    struct node n[3];
    struct node_setup one = {.id = 1, .data_dir = p[0].dir};
    struct node_setup two = {.id = 2, .data_dir = p[1].dir};
    struct node_setup three = {.id = 3, .data_dir = p[2].dir};

    for (unsigned i = 0; i < 3; i++) {
        place_make(&p[i]);
    }
    for (unsigned i = 0; i < 3; i++) {
        (void)incarnation_of(&p[0]);
    }
    node_start(&n[1], &two);
    node_start(&n[2], &three);
    one.addresses[2] = n[1].port;
    one.addresses[3] = n[2].port;
    node_start(&n[0], &one);
    CHECK(node_wait(&n[0], was_let_in, 2));
    CHECK(node_wait(&n[0], was_let_in, 3));
    CHECK(node_wait(&n[1], node_is_up, 1));

    kl_peers_outdated(n[1].peers, 1, 1); /* ignored: the request predates this process */
    CHECK(kl_peers_connected(n[1].peers, 1));
    kl_peers_outdated(n[1].peers, 1, node_clock_ms() * 1000);
    CHECK(!kl_peers_connected(n[1].peers, 1));
    CHECK(node_wait(&n[0], was_refused_as, KL_TOO_OLD));
    CHECK(node_wait(&n[0], node_is_down, 3)); /* it has disconnected from all peers */
    node_stop(&n[0]);
    node_stop(&n[1]);

    node_start(&n[0], &one);
    CHECK(node_wait(&n[0], was_refused_as, KL_TOO_OLD));
    CHECK_SEEN(&n[0], refused_by, 3);
    node_stop(&n[0]);
    node_start(&n[1], &two);
    one.addresses[2] = n[1].port;
    one.addresses[3] = 0;
    node_start(&n[0], &one);
    CHECK(node_wait(&n[0], was_refused_as, KL_TOO_OLD));
    CHECK_SEEN(&n[0], refused_by, 2);
    node_stop(&n[0]);
    one.uuid = 9; /* another directory */
    CHECK_EQ(unlink(p[0].file), 0);
    node_start(&n[0], &one);
    CHECK(node_wait(&n[0], was_let_in, 2));
    for (unsigned i = 0; i < 3; i++) {
        node_stop(&n[i]);
        place_done(&p[i]);
    }
}

/* A node that restarts with a shorter election timeout (300 ms) waits out the difference,
 * because a lease may rely on the old timeout. This holds even if an earlier start was killed
 * while waiting. */
TEST(incarnations, former_promises)
{
    struct place p;
    struct node n;
    struct node_setup setup = {.id = 1, .data_dir = p.dir};
    struct kl_incarnations l;
    uint64_t start;

    place_make(&p);
    (void)incarnation_of(&p);
    l = open_incarnations(&p, 300);
    kl_incarnations_close(&l); /* killed */
    start = test_now_ms();
    node_start(&n, &setup);
    CHECK(test_now_ms() - start >= TIMEOUT_MS - 300);
    node_stop(&n);
    l = open_incarnations(&p, 300); /* after the wait, the shorter timeout is stored */
    CHECK_EQ(l.timeout_ms, 300);
    kl_incarnations_close(&l);
    place_done(&p);
}
