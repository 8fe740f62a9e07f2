/*
 * Tests the production host with its threads, mailboxes and directories. Three hosts exchange
 * messages within the process instead of over connections.
 */
#include "common/alloc.h"
#include "server/core/records/store_keys.h"
#include "server/raft/group/impl.h"
#include "server/raft/host_uv.h"
#include "server/runtime/log.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <fcntl.h>
#include <linux/fiemap.h>
#include <linux/fs.h>
#include <pthread.h>
#include <raft.h>
#include <stdatomic.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <unistd.h>

static void on_fatal(void *ctx, uint16_t group, const char *why)
{
    (void)ctx;
    print_error("group %u: %s\n", group, why);
    abort();
}

static struct kl_host_uv *start(const char *dir, enum kl_status want, char *err, size_t err_len)
{
    static const struct kl_member self = {1, "here:1"};
    struct kl_host_uv_options o = {
        .group = 1,
        .node_id = 1,
        .address = "here:1",
        .dir = dir,
        .election_timeout_ms = 1000,
        .cache_bytes = 1 << 20,
        .bootstrap = &self,
        .bootstrap_n = 1,
        .fatal = on_fatal,
    };
    struct kl_host_uv *h = NULL;

    kl_log_set_level(KL_LOG_ERROR);
    CHECK_STATUS(kl_host_uv_start(&o, &h, err, err_len), want);
    return h;
}

struct call {
    struct kl_proposal p;
    _Atomic bool done;
    enum kl_status status;
};

static void called(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    struct call *c = p->arg;

    (void)index;
    (void)result;
    c->status = status;
    atomic_store(&c->done, true);
}

static void call_init(struct call *c)
{
    memset(c, 0, sizeof *c);
    c->p.command = KL_BUF(1024);
    c->p.done = called;
    c->p.arg = c;
    CHECK_OK(kl_buf_put(&c->p.command, "\xff\xff\xff", 3)); /* refused by the state machine */
}

static void call_wait(struct call *c)
{
    while (!atomic_load(&c->done)) {
        (void)usleep(100);
    }
}

/* A group starts in a new directory, serves requests, and restarts in the same directory. */
TEST(host_uv, restart)
{
    const char *dir = test_dir();
    char group[300];
    char err[512];
    uint64_t index = 0;

    (void)snprintf(group, sizeof group, "%s/g1", dir);
    for (unsigned round = 0; round < 3; round++) {
        struct kl_host_uv *h = start(group, KL_OK, err, sizeof err);
        struct kl_group *g = kl_host_uv_group(h);
        struct kl_group_status s;
        struct kl_read read;
        struct call c;

        CHECK_EQ(kl_group_id(g), 1);
        CHECK_EQ(kl_group_leader(g), 1);
        call_init(&c);
        CHECK_OK(kl_group_propose(g, &c.p));
        call_wait(&c);
        CHECK_OK(c.status);
        CHECK_OK(kl_group_read_begin(g, &read));
        CHECK(read.applied > index);
        index = read.applied;
        CHECK_OK(kl_group_read_end(g, &read));
        kl_group_status(g, &s);
        CHECK_EQ(s.members_n, 1);
        kl_host_uv_stop(h);
    }
}

/* Another thread's use of a host, which continues while the host is retired. */
struct user {
    struct kl_host_uv *host;
    _Atomic bool stop;
    _Atomic unsigned rounds, transfers_done;
};

static void transfer_done(void *arg, enum kl_status status)
{
    (void)status;
    atomic_fetch_add(&((struct user *)arg)->transfers_done, 1);
}

static void *use_host(void *arg)
{
    struct user *u = arg;
    struct kl_group *g = kl_host_uv_group(u->host);

    while (!atomic_load(&u->stop)) {
        struct kl_read read;
        struct call c;

        /* Like a node, this thread limits its open calls. The task queue would otherwise overflow
         * while the group's thread waits for the processor. */
        while (atomic_load(&u->rounds) > atomic_load(&u->transfers_done) + 100) {
            (void)usleep(100);
        }
        kl_group_transfer(g, 1, transfer_done, u);
        call_init(&c);
        if (kl_group_propose(g, &c.p) == KL_OK) {
            call_wait(&c);
        } else {
            kl_buf_wipe(&c.p.command);
        }
        if (kl_group_read_local(g, &read) == KL_OK) {
            kl_group_read_local_end(g, &read);
        }
        kl_host_uv_receive(u->host, 2, kl_bytes_of("\xff", 1));
        kl_host_uv_peer(u->host, 2, false);
        kl_group_quarantine(g, false);
        atomic_fetch_add(&u->rounds, 1);
    }
    return NULL;
}

static void await_rounds(struct user *u, unsigned more)
{
    const unsigned until = atomic_load(&u->rounds) + more;

    while (atomic_load(&u->rounds) < until) {
        (void)usleep(100);
    }
}

static size_t open_descriptors(void)
{
    DIR *d = opendir("/proc/self/fd");
    size_t n = 0;

    assert_non_null(d);
    while (readdir(d) != NULL) {
        n++;
    }
    (void)closedir(d);
    return n;
}

/* A retired host answers every call of a thread that still uses it, keeps no file descriptor, and
 * its directory can be opened again at once. */
TEST(host_uv, retired_while_in_use)
{
    struct user users[5];
    size_t descriptors = 0;
    char group[300];
    char err[512];

    (void)snprintf(group, sizeof group, "%s/g1", test_dir());
    for (struct user *u = users; u < users + 5; u++) {
        struct kl_group_status s;
        struct kl_read read;
        pthread_t thread;
        struct kl_group *g;

        *u = (struct user){.host = start(group, KL_OK, err, sizeof err)};
        g = kl_host_uv_group(u->host);
        CHECK_EQ(pthread_create(&thread, NULL, use_host, u), 0);
        await_rounds(u, 3);
        kl_host_uv_retire(u->host);
        await_rounds(u, 3);
        atomic_store(&u->stop, true);
        CHECK_EQ(pthread_join(thread, NULL), 0);
        CHECK_EQ(atomic_load(&u->transfers_done), atomic_load(&u->rounds));
        CHECK_STATUS(kl_group_read_begin(g, &read), KL_UNAVAILABLE);
        kl_group_status(g, &s);
        CHECK(!s.ready && s.leader_id == 0 && s.last_index > 3);
        descriptors = u == users ? open_descriptors() : descriptors;
        CHECK_EQ(open_descriptors(), descriptors);
    }
    for (struct user *u = users; u < users + 5; u++) {
        kl_host_uv_stop(u->host);
    }
}

/* Starting a group removes the store copy left by a killed offline inspection. The copy would keep
 * purged data on disk. */
TEST(host_uv, copies_are_removed)
{
    char group[300];
    char copy[310];
    char store[320];
    char table[340];
    char err[512];
    FILE *f;

    (void)snprintf(group, sizeof group, "%s/g1", test_dir());
    (void)snprintf(copy, sizeof copy, "%s/look", group);
    (void)snprintf(store, sizeof store, "%s/state", copy);
    (void)snprintf(table, sizeof table, "%s/000005.ldb", store);
    kl_host_uv_stop(start(group, KL_OK, err, sizeof err));
    CHECK_EQ(mkdir(copy, 0700), 0);
    CHECK_EQ(mkdir(store, 0700), 0);
    f = fopen(table, "we");
    CHECK(f != NULL);
    (void)fclose(f);
    kl_host_uv_stop(start(group, KL_OK, err, sizeof err));
    CHECK_NE(access(copy, F_OK), 0);
}

/* A directory that cannot be made is an error with a text, not a crash. */
TEST(host_uv, no_directory)
{
    char err[512] = "";

    (void)start("/proc/nowhere/g1", KL_IO, err, sizeof err);
    CHECK(err[0] != 0);
}

static void segment_damage(const char *dir)
{
    char cmd[1000];

    /* Corrupt every closed log segment at offset 40. */
    (void)snprintf(
        cmd, sizeof cmd,
        "for f in $(ls %s/log/0*-0* %s/log/[0-9]*-[0-9]* 2>/dev/null | grep -v meta); do "
        "printf XXXX | dd of=$f bs=1 seek=40 conv=notrunc status=none; done",
        dir, dir);
    CHECK_EQ(system(cmd), 0);
}

/* A damaged segment of the log stops the start; it is not thrown away with what follows it. */
TEST(host_uv, damaged_log)
{
    const char *dir = test_dir();
    char group[300];
    char err[512] = "";
    struct kl_host_uv *h;
    struct call c;

    (void)snprintf(group, sizeof group, "%s/g1", dir);
    h = start(group, KL_OK, err, sizeof err);
    for (unsigned i = 0; i < 10; i++) {
        call_init(&c);
        CHECK_OK(kl_group_propose(kl_host_uv_group(h), &c.p));
        call_wait(&c);
    }
    kl_host_uv_stop(h);
    segment_damage(group);
    h = start(group, KL_CORRUPT, err, sizeof err);
    assert_null(h);
    CHECK(err[0] != 0);
}

/* Many threads propose and read at once; all are answered. */
enum { THREADS = 4, CALLS = 200 };

static void *proposer(void *arg)
{
    struct kl_group *g = arg;

    for (unsigned i = 0; i < CALLS; i++) {
        struct call c;
        struct kl_read read;
        struct kl_group_status s;

        call_init(&c);
        if (kl_group_propose(g, &c.p) != KL_OK) {
            abort();
        }
        call_wait(&c);
        if (c.status != KL_OK || kl_group_read_begin(g, &read) != KL_OK ||
            kl_group_read_end(g, &read) != KL_OK) {
            abort();
        }
        kl_group_status(g, &s);
        if (s.id != 1 || s.members_n != 1) {
            abort();
        }
    }
    return NULL;
}

TEST(host_uv, threads)
{
    char group[300];
    char err[512];
    struct kl_host_uv *h;
    pthread_t threads[THREADS];

    (void)snprintf(group, sizeof group, "%s/g1", test_dir());
    h = start(group, KL_OK, err, sizeof err);
    for (unsigned i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_create(&threads[i], NULL, proposer, kl_host_uv_group(h)), 0);
    }
    for (unsigned i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_join(threads[i], NULL), 0);
    }
    kl_host_uv_stop(h);
}

/* Random messages from unknown nodes, and peers that connect and disconnect, do no harm. */
TEST(host_uv, unknown_nodes)
{
    char group[300];
    char err[512];
    struct kl_host_uv *h;
    uint64_t seed = test_seed();
    uint8_t noise[64];
    struct call c;

    (void)snprintf(group, sizeof group, "%s/g1", test_dir());
    h = start(group, KL_OK, err, sizeof err);
    for (unsigned i = 0; i < 2000; i++) {
        for (size_t j = 0; j < sizeof noise; j++) {
            noise[j] = (uint8_t)test_random(&seed);
        }
        kl_host_uv_receive(h, i % 5, kl_bytes_of(noise, i % sizeof noise));
        if (i % 100 == 0) {
            kl_host_uv_peer(h, 2, i % 200 == 0);
        }
    }
    call_init(&c);
    CHECK_OK(kl_group_propose(kl_host_uv_group(h), &c.p));
    call_wait(&c);
    CHECK_OK(c.status);
    kl_host_uv_stop(h);
}

/* ---- slow work must not block other work ---- */

enum { JOBS = 8, PATIENCE_MS = 20000, BIG = 256 << 10, SEGMENT = 8 << 20 };

/* More jobs than the group or libuv has threads. Each job blocks until `go` is set. */
struct jobs {
    struct kl_group *g;
    atomic_uint begun, ended;
    _Atomic bool go;
};

static void job_work(void *arg)
{
    struct jobs *j = arg;

    atomic_fetch_add(&j->begun, 1);
    while (!atomic_load(&j->go)) {
        (void)usleep(100);
    }
}

static void job_done(void *arg)
{
    struct jobs *j = arg;

    atomic_fetch_add(&j->ended, 1);
}

static void jobs_give(void *arg)
{
    struct jobs *j = arg;

    for (unsigned i = 0; i < JOBS; i++) {
        j->g->host->work(j->g->host->ctx, j->g, job_work, job_done, j);
    }
}

/* Waits until *count reaches n. Returns false after PATIENCE_MS. */
static bool reaches(const atomic_uint *count, unsigned n)
{
    for (unsigned ms = 0; atomic_load(count) < n; ms++) {
        if (ms == PATIENCE_MS) {
            return false;
        }
        (void)usleep(1000);
    }
    return true;
}

static void jobs_start(struct jobs *j, struct kl_host_uv *h, bool go)
{
    j->g = kl_host_uv_group(h);
    atomic_store(&j->go, go);
    j->g->host->post(j->g->host->ctx, j->g, jobs_give, j);
    CHECK(reaches(&j->begun, go ? JOBS : 2));
}

static void jobs_end(struct jobs *j)
{
    atomic_store(&j->go, true);
    CHECK(reaches(&j->ended, JOBS));
}

static bool answered(struct call *c)
{
    for (unsigned ms = 0; !atomic_load(&c->done); ms++) {
        if (ms == PATIENCE_MS) {
            return false;
        }
        (void)usleep(1000);
    }
    return c->status == KL_OK;
}

static struct kl_host_uv *start_in(const char *dir, const char *name)
{
    char group[300];
    char err[512];

    (void)snprintf(group, sizeof group, "%s/%s", dir, name);
    return start(group, KL_OK, err, sizeof err);
}

/* Blocked jobs delay neither the log appends of any group nor the jobs of another group. */
TEST(host_uv, jobs_hold_up_nobody)
{
    const char *dir = test_dir();
    struct kl_host_uv *busy = start_in(dir, "g1");
    struct kl_host_uv *other = start_in(dir, "g2");
    static struct jobs held;
    static struct jobs free_ones;
    static struct call calls[2];

    jobs_start(&held, busy, false);
    call_init(&calls[0]);
    call_init(&calls[1]);
    CHECK_OK(kl_group_propose(kl_host_uv_group(busy), &calls[0].p));
    CHECK_OK(kl_group_propose(kl_host_uv_group(other), &calls[1].p));
    CHECK(answered(&calls[0]));
    CHECK(answered(&calls[1]));
    jobs_start(&free_ones, other, true);
    CHECK(reaches(&free_ones.ended, JOBS));
    CHECK_EQ(atomic_load(&held.ended), 0);
    jobs_end(&held);
    kl_host_uv_stop(busy);
    kl_host_uv_stop(other);
}

/* Tracks the replacement of the group's store by a staged one, as after a state stream. */
struct adoption {
    struct kl_group *g;
    enum kl_status status;
    atomic_uint done;
};

static void adopt(void *arg)
{
    struct adoption *a = arg;
    struct kl_group *g = a->g;
    char err[512];

    kl_group_gate_shut(g);
    kl_group_store_close(g);
    a->status = g->options.store_adopt(g->host->ctx, g);
    if (a->status == KL_OK) {
        a->status = kl_group_store_open(g, err, sizeof err);
    }
    kl_group_gate_open(g);
    atomic_fetch_add(&a->done, 1);
}

static void stage_and_adopt(struct adoption *a, const char *dir)
{
    char path[300];
    char err[512];
    struct kl_kv *kv = NULL;

    (void)snprintf(path, sizeof path, "%s/g1/staged", dir);
    CHECK_OK(kl_kv_leveldb_open(path, 1 << 20, &kv, err, sizeof err));
    kl_kv_close(kv);
    a->g->host->post(a->g->host->ctx, a->g, adopt, a);
}

/* Adopting a staged store does not wait for the old store's files to be removed; only the next
 * adoption waits for that. */
TEST(host_uv, former_state_is_removed_elsewhere)
{
    const char *dir = test_dir();
    struct kl_host_uv *h = start_in(dir, "g1");
    static struct adoption a;
    static struct jobs held;
    char old[300];

    (void)snprintf(old, sizeof old, "%s/g1/state.old", dir);
    a.g = kl_host_uv_group(h);
    jobs_start(&held, h, false); /* occupies all job threads, so that nothing is removed */
    stage_and_adopt(&a, dir);
    CHECK(reaches(&a.done, 1));
    CHECK_OK(a.status);
    CHECK_EQ(access(old, F_OK), 0);
    stage_and_adopt(&a, dir);
    jobs_end(&held);
    CHECK(reaches(&a.done, 2));
    CHECK_OK(a.status);
    kl_host_uv_stop(h);
    CHECK_NE(access(old, F_OK), 0);
}

/* Returns the number of AIO contexts in this process; the kernel maps one ring for each. */
static unsigned contexts(void)
{
    char line[1024];
    unsigned n = 0;
    FILE *f = fopen("/proc/self/maps", "re");

    CHECK(f != NULL);
    while (fgets(line, sizeof line, f) != NULL) {
        n += strstr(line, "/[aio]") != NULL;
    }
    (void)fclose(f);
    return n;
}

static unsigned descriptors(void)
{
    DIR *d = opendir("/proc/self/fd");
    unsigned n = 0;

    CHECK(d != NULL);
    while (readdir(d) != NULL) {
        n++;
    }
    (void)closedir(d);
    return n;
}

static void fill_segments(struct kl_host_uv *h, unsigned segments)
{
    static uint8_t big[BIG];
    static struct call c;

    memset(big, 0xff, sizeof big); /* refused by the state machine */
    for (unsigned i = 0; i < segments * (SEGMENT / BIG); i++) {
        memset(&c, 0, sizeof c);
        c.p.command = KL_BUF(BIG);
        c.p.done = called;
        c.p.arg = &c;
        CHECK_OK(kl_buf_put(&c.p.command, big, sizeof big));
        CHECK_OK(kl_group_propose(kl_host_uv_group(h), &c.p));
        CHECK(answered(&c));
    }
}

/* Closing a segment does not block the group, because job threads destroy its AIO context later. No
 * context or descriptor leaks. */
TEST(host_uv, contexts_end_elsewhere)
{
    enum { SEGMENTS = 4 };
    const char *dir = test_dir();
    unsigned contexts_before;
    unsigned descriptors_before;
    /* lets libraries open their permanent descriptors */
    struct kl_host_uv *h = start_in(dir, "warm");
    static struct jobs held;

    kl_host_uv_stop(h);
    contexts_before = contexts();
    descriptors_before = descriptors();
    h = start_in(dir, "g1");
    jobs_start(&held, h, false);
    fill_segments(h, SEGMENTS);
    CHECK(contexts() >= contexts_before + SEGMENTS);
    jobs_end(&held);
    fill_segments(h, 1);
    kl_host_uv_stop(h);
    CHECK_EQ(contexts(), contexts_before);
    CHECK_EQ(descriptors(), descriptors_before);
}

/* Stopping a group closes the temporary files that libraft abandons, but no other group's. */
TEST(host_uv, abandoned_files_are_closed)
{
    const char *dir = test_dir();
    struct kl_host_uv *hosts[] = {start_in(dir, "g1"), start_in(dir, "g10")};
    char log[300];
    int fd;

    (void)snprintf(log, sizeof log, "%s/g10/log", dir);
    fd = open(log, O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);
    kl_host_uv_stop(hosts[0]);
    CHECK(fcntl(fd, F_GETFD) >= 0);
    kl_host_uv_stop(hosts[1]);
    CHECK(fcntl(fd, F_GETFD) < 0);
}

/* Returns true if the file starts with allocated but unwritten space. Clears *known if the file
 * system cannot report that. */
static bool only_reserved(const char *path, bool *known)
{
    union {
        struct fiemap map;
        uint8_t room[sizeof(struct fiemap) + 64 * sizeof(struct fiemap_extent)];
    } m = {.map = {.fm_length = FIEMAP_MAX_OFFSET, .fm_extent_count = 64}};
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    bool reserved = false;

    if (fd < 0) {
        return false; /* the segment was filled and renamed meanwhile */
    }
    if (ioctl(fd, FS_IOC_FIEMAP, &m.map) != 0) {
        *known = false;
    }
    (void)close(fd);
    for (unsigned i = 0; *known && i < m.map.fm_mapped_extents; i++) {
        reserved |= m.map.fm_extents[i].fe_logical == 0 &&
                    (m.map.fm_extents[i].fe_flags & FIEMAP_EXTENT_UNWRITTEN) != 0;
    }
    return reserved;
}

/* Returns how many open segments in the group's log are unwritten; *seen counts all open ones. */
static unsigned unwritten(const char *group, unsigned *seen, bool *known)
{
    char path[700];
    unsigned n = 0;
    const struct dirent *e;
    DIR *d;

    (void)snprintf(path, sizeof path, "%s/log", group);
    d = opendir(path);
    CHECK(d != NULL);
    *seen = 0;
    while ((e = readdir(d)) != NULL) {
        if (strncmp(e->d_name, "open-", 5) == 0) {
            (void)snprintf(path, sizeof path, "%s/log/%s", group, e->d_name);
            n += only_reserved(path, known);
            (*seen)++;
        }
    }
    (void)closedir(d);
    return n;
}

/* Open segments are filled with zeros in advance. An append to one then does not block in the file
 * system, so it need not be retried on libuv's thread pool. */
TEST(host_uv, segments_are_written_ahead)
{
    const char *dir = test_dir();
    struct kl_host_uv *h = start_in(dir, "g1");
    char group[300];
    unsigned seen = 0;
    bool known = true;

    (void)snprintf(group, sizeof group, "%s/g1", dir);
    fill_segments(h, 2); /* uses up the segments that libraft prepared at startup */
    for (unsigned ms = 0; unwritten(group, &seen, &known) != 0; ms++) { /* one is being prepared */
        CHECK(ms < PATIENCE_MS);
        (void)usleep(1000);
    }
    CHECK(seen > 0);
    kl_host_uv_stop(h);
    if (!known) {
        skip(); /* this file system does not support FIEMAP */
    }
}

/* ---- request ids ---- */

enum { WRITTEN = 20000 };

struct writing {
    struct kl_kv *kv;
    struct kl_request_ids *ids;
};

static struct kl_key request_key(unsigned n)
{
    uint8_t id[KL_ID_LEN] = {0};

    kl_put_be32(id, n);
    return kl_key_request(kl_bytes_of(id, sizeof id));
}

/* Writes request ids to the store and the set in the same order of steps as a group does. */
static void *write_ids(void *arg)
{
    const struct writing *w = arg;
    struct kl_batch batch;

    kl_batch_init(&batch, 1024);
    for (unsigned i = 1; i <= WRITTEN; i++) {
        struct kl_key key = request_key(i);

        kl_batch_clear(&batch);
        kl_batch_put(&batch, kl_key_bytes(&key), kl_bytes_of("r", 1));
        kl_request_ids_expect(w->ids, &batch);
        if (kl_kv_write(w->kv, &batch, false) != KL_OK) {
            abort();
        }
        kl_request_ids_follow(w->ids, &batch);
    }
    kl_batch_done(&batch);
    return NULL;
}

/* As soon as an id is visible in the store, the set reports to other threads that it may hold
 * it. */
TEST(request_ids, never_unknown_once_written)
{
    struct kl_request_ids ids;
    struct kl_kv_view v = {NULL, NULL};
    struct kl_view view = kl_kv_view(&v);
    struct kl_buf value = KL_BUF(16);
    struct writing w;
    pthread_t writer;

    CHECK_OK(kl_kv_memory_new(&v.kv));
    CHECK_OK(kl_request_ids_load(&ids, &view, &kl_real_entropy));
    w = (struct writing){v.kv, &ids};
    CHECK_EQ(pthread_create(&writer, NULL, write_ids, &w), 0);
    for (unsigned i = 1; i <= WRITTEN;) {
        struct kl_key key = request_key(i);

        if (kl_kv_get(v.kv, NULL, kl_key_bytes(&key), &value) == KL_OK) {
            CHECK(kl_request_ids_may_hold(&ids, kl_key_bytes(&key)));
            i++;
        }
    }
    CHECK_EQ(pthread_join(writer, NULL), 0);
    kl_buf_wipe(&value);
    kl_request_ids_done(&ids);
    kl_kv_close(v.kv);
}
