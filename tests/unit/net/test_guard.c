/*
 * Tests the slot, memory and time limits on unauthenticated connections and single clients, and the
 * updating of TLS keys.
 */
#include "tests/unit/net/net_fixture.h"

#include "common/alloc.h"
#include "common/net/conn.h"

#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

/* A test listener keeps one watch for each connection, in the order of acceptance. */
enum { GUESTS_MAX = 64 };
struct inn {
    struct fixture f;
    struct kl_listener *listener;
    uint16_t port;
    atomic_uint guests_n;
    struct watch guests[GUESTS_MAX];
};

static void *welcome(void *user, struct kl_conn *conn)
{
    struct inn *inn = user;
    unsigned i = atomic_fetch_add(&inn->guests_n, 1);

    (void)conn;
    return i < GUESTS_MAX ? &inn->guests[i] : NULL;
}

/* Starts a listener with the given TLS role and the connection limits in `options`. */
static struct inn *inn_new_for(enum kl_tls_role role, struct kl_listener_options options)
{
    struct inn *inn = calloc(1, sizeof *inn);
    char err[256];

    CHECK(inn != NULL);
    fixture_init(&inn->f, role);
    for (size_t i = 0; i < GUESTS_MAX; i++) {
        watch_init(&inn->guests[i], WATCH_ECHO);
    }
    options.conn =
        (struct kl_conn_options){.handler = &watch_handler, .user = inn, .cluster = CLUSTER};
    options.on_accept = welcome;
    CHECK_OK(kl_listener_new(inn->f.net, inn->f.server_tls, "127.0.0.1:0", &options, &inn->listener,
                             err, sizeof err));
    inn->port = kl_listener_port(inn->listener);
    (void)snprintf(inn->f.address, sizeof inn->f.address, "127.0.0.1:%u", (unsigned)inn->port);
    return inn;
}

static struct inn *inn_new(struct kl_listener_options options)
{
    return inn_new_for(KL_TLS_SERVER, options);
}

static void inn_free(struct inn *inn)
{
    fixture_done(&inn->f);
    for (size_t i = 0; i < GUESTS_MAX; i++) {
        watch_done(&inn->guests[i]);
    }
    free(inn);
}

/* Returns true if the given counter of the watch has reached n. */
static bool is_at(struct watch *w, const unsigned *counter, unsigned n)
{
    bool yes;

    (void)pthread_mutex_lock(&w->lock);
    yes = *counter >= n;
    (void)pthread_mutex_unlock(&w->lock);
    return yes;
}

static bool is_closed(struct watch *w)
{
    return is_at(w, &w->closes, 1);
}

/* Writes a frame's header and all of its body except the last byte. */
static void half_frame(struct raw_tls *t, size_t len)
{
    static uint8_t out[KL_FRAME_HEAD + KL_FRAME_BODY_MAX];
    struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {NULL, len}};
    size_t n = KL_FRAME_HEAD + len - 1;

    kl_frame_head(&frame, out);
    for (size_t at = 0; at < n;) {
        int rc = SSL_write(t->ssl, out + at, (int)(n - at));

        if (rc <= 0) {
            return; /* closed meanwhile */
        }
        at += (size_t)rc;
    }
}

static void check_echo(struct fixture *f, struct kl_conn *conn, size_t len)
{
    static uint8_t body[64 << 10];
    struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {body, len}};
    size_t had;

    (void)pthread_mutex_lock(&f->client.lock);
    had = f->client.frames;
    (void)pthread_mutex_unlock(&f->client.lock);
    CHECK_OK(kl_conn_send(conn, &frame));
    CHECK(watch_frames(&f->client, had + 1));
}

/* ---- time ---- */

/* A connection that leaves a frame unfinished is closed even if it is authenticated; one that sends
 * complete frames stays open. */
TEST(guard, half_frame_in_time)
{
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct raw_tls t;
    struct kl_conn *good;

    inn->f.net->limits.frame_ms = 300;
    raw_tls_open(&t, inn->port);
    CHECK(watch_opens(&inn->guests[0], 1));
    kl_conn_known(inn->guests[0].conn);
    good = fixture_dial(&inn->f);
    half_frame(&t, 1000);
    while (!is_closed(&inn->guests[0])) {
        check_echo(&inn->f, good, 10);
    }
    CHECK_EQ(inn->guests[0].status, KL_TIMEOUT);
    CHECK_STR(inn->guests[0].reason, "timed out waiting for the rest of a frame");
    check_echo(&inn->f, good, 10);
    CHECK(!is_closed(&inn->f.client));
    kl_conn_release(good);
    raw_tls_close(&t);
    inn_free(inn);
}

/* A connection that does not authenticate in time is closed, and an authenticated one stays
 * open. */
TEST(guard, unauthenticated_in_time)
{
    struct inn *inn = inn_new((struct kl_listener_options){.known_within_ms = 3000});
    struct kl_conn *known = fixture_dial(&inn->f);
    struct raw_tls t;

    CHECK(watch_opens(&inn->guests[0], 1));
    kl_conn_known(inn->guests[0].conn);
    raw_tls_open(&t, inn->port);
    CHECK(watch_closes(&inn->guests[1], 1));
    CHECK_EQ(inn->guests[1].status, KL_TIMEOUT);
    CHECK_STR(inn->guests[1].reason, "the client did not present a valid token in time");
    check_echo(&inn->f, known, 10);
    CHECK(!is_closed(&inn->guests[0]));
    kl_conn_release(known);
    raw_tls_close(&t);
    inn_free(inn);
}

/* The authentication deadline also applies while the server has stopped reading from a client
 * because of its unread replies. */
TEST(guard, unauthenticated_who_does_not_read)
{
    static uint8_t body[256 << 10];
    const struct kl_frame frame = {KL_FRAME_REPLY, 0, 0, 1, {body, sizeof body}};
    struct inn *inn = inn_new((struct kl_listener_options){.known_within_ms = 4000});
    struct raw_tls t;

    raw_tls_open(&t, inn->port);
    CHECK(watch_opens(&inn->guests[0], 1));
    for (unsigned i = 0; i < 64; i++) {
        CHECK_OK(kl_conn_send(inn->guests[0].conn, &frame)); /* more than the kernel takes */
    }
    half_frame(&t, 10);
    CHECK(watch_closes(&inn->guests[0], 1));
    CHECK_STR(inn->guests[0].reason, "the client did not present a valid token in time");
    raw_tls_close(&t);
    inn_free(inn);
}

/* ---- memory ---- */

/* Unfinished frames of unauthenticated clients stay within their memory limit and do not affect an
 * authenticated client. */
TEST(guard, half_frames_in_memory)
{
    enum { N = 40, SHARE = 4 << 20 };
    static struct raw_tls t[N];
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct kl_conn *known;
    struct kl_net_counters c;
    uint64_t most = 0;

    inn->f.net->limits.unauthenticated_bytes_max = SHARE;
    known = fixture_dial(&inn->f);
    CHECK(watch_opens(&inn->guests[0], 1));
    kl_conn_known(inn->guests[0].conn);
    for (unsigned i = 0; i < N; i++) {
        raw_tls_open(&t[i], inn->port);
        half_frame(&t[i], KL_FRAME_BODY_MAX);
        kl_net_counters(inn->f.net, &c);
        most = c.bytes > most ? c.bytes : most;
        check_echo(&inn->f, known, 10);
    }
    /* allows for data that arrives while a connection is closing */
    CHECK(most < SHARE + (6 << 20));
    CHECK(c.shed >= N / 2);
    CHECK(!is_closed(&inn->guests[0]));
    for (unsigned i = 0; i < N; i++) {
        raw_tls_close(&t[i]);
    }
    kl_conn_release(known);
    inn_free(inn);
}

/* Fills a client's queue with replies that it does not read. */
static void fill(struct watch *guest, size_t bytes)
{
    static uint8_t body[256 << 10];
    struct kl_frame frame = {KL_FRAME_REPLY, 0, 0, 1, {body, sizeof body}};

    kl_conn_known(guest->conn);
    for (size_t done = 0; done < bytes; done += sizeof body) {
        if (kl_conn_send(guest->conn, &frame) != KL_OK) {
            return; /* closed, or refused because too much waits already */
        }
    }
}

/* When connections exceed the memory limit, unauthenticated ones are closed first and slow readers
 * next. A client that reads its replies stays connected. */
TEST(guard, slow_readers)
{
    enum { READER, UNAUTHENTICATED_CLIENT, SLOW, GUESTS };
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct kl_conn *reader;
    struct raw_tls t[GUESTS];
    struct kl_net_counters c;

    inn->f.net->limits.bytes_max = 12 << 20;
    reader = fixture_dial(&inn->f);
    CHECK(watch_opens(&inn->guests[READER], 1));
    kl_conn_known(inn->guests[READER].conn);
    raw_tls_open(&t[UNAUTHENTICATED_CLIENT], inn->port);
    CHECK(watch_opens(&inn->guests[UNAUTHENTICATED_CLIENT], 1));
    raw_tls_open(&t[SLOW], inn->port);
    CHECK(watch_opens(&inn->guests[SLOW], 1));
    half_frame(&t[UNAUTHENTICATED_CLIENT], KL_FRAME_BODY_MAX);
    do {
        kl_net_counters(inn->f.net, &c);
    } while (c.bytes < KL_FRAME_BODY_MAX);
    fill(&inn->guests[SLOW], 16 << 20); /* the kernel takes some of it */
    CHECK(watch_closes(&inn->guests[UNAUTHENTICATED_CLIENT], 1));
    CHECK_EQ(inn->guests[UNAUTHENTICATED_CLIENT].status, KL_EXHAUSTED);
    fill(&inn->guests[SLOW], 64 << 20);
    CHECK(watch_closes(&inn->guests[SLOW], 1));
    CHECK_EQ(inn->guests[SLOW].status, KL_EXHAUSTED);
    CHECK_STR(inn->guests[SLOW].reason,
              "the connection was closed because connections exceed their memory limit");
    check_echo(&inn->f, reader, 64 << 10);
    CHECK(!is_closed(&inn->guests[READER]));
    kl_net_counters(inn->f.net, &c);
    CHECK_EQ(c.shed, 2);
    raw_tls_close(&t[UNAUTHENTICATED_CLIENT]);
    raw_tls_close(&t[SLOW]);
    kl_conn_release(reader);
    inn_free(inn);
}

static const struct kl_caller quiet = {1, "quiet"}, busy = {2, "busy"};

/* Opens the listener's connection number i, and authenticates it unless `caller` is NULL. */
static void open_as(struct inn *inn, struct raw_tls *t, unsigned i, const struct kl_caller *caller)
{
    raw_tls_open(&t[i], inn->port);
    CHECK(watch_opens(&inn->guests[i], 1));
    if (caller != NULL) {
        kl_conn_used_by(inn->guests[i].conn, caller);
    }
}

/* The caller that holds the most memory loses a connection, although another caller has the oldest
 * and largest one. */
TEST(guard, memory_is_shared_by_caller)
{
    static const size_t mib[] = {10, 9, 1, 1, 1};
    enum { N = sizeof mib / sizeof mib[0] };
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct raw_tls t[N];

    inn->f.net->limits.bytes_max = 22 << 20;
    for (unsigned i = 0; i < N; i++) {
        open_as(inn, t, i, i == 0 ? &quiet : &busy);
        kl_conn_keep(inn->guests[i].conn, mib[i] << 20);
    }
    CHECK(watch_closes(&inn->guests[1], 1));
    CHECK(!is_closed(&inn->guests[0]));
    for (unsigned i = 0; i < N; i++) {
        raw_tls_close(&t[i]);
    }
    inn_free(inn);
}

/* The memory counters return to zero after all connections have closed. */
TEST(guard, all_is_given_back)
{
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct kl_net_counters c;

    for (unsigned i = 0; i < 20; i++) {
        struct kl_conn *conn = fixture_dial(&inn->f);
        struct raw_tls t;

        check_echo(&inn->f, conn, i * 3000);
        raw_tls_open(&t, inn->port);
        half_frame(&t, 1 + i * 50000);
        CHECK(watch_opens(&inn->guests[2 * i + 1], 1));
        kl_conn_keep(inn->guests[2 * i + 1].conn, 1000);
        if (i % 2 == 0) {
            kl_conn_known(inn->guests[2 * i + 1].conn);
        }
        kl_conn_close(conn);
        kl_conn_release(conn);
        raw_tls_close(&t);
        CHECK(watch_closes(&inn->guests[2 * i], 1));
        CHECK(watch_closes(&inn->guests[2 * i + 1], 1));
        CHECK(watch_closes(&inn->f.client, i + 1));
    }
    kl_net_counters(inn->f.net, &c);
    CHECK_EQ(c.bytes, 0);
    CHECK_EQ(atomic_load(&inn->f.net->unauthenticated_bytes), 0);
    CHECK_EQ(atomic_load(&inn->listener->unauthenticated_n), 0);
    inn_free(inn);
}

/* ---- connection slots ---- */

/* Dials until a connection opens. */
static void let_in(struct inn *inn)
{
    uint64_t start = test_now_ms();
    struct kl_conn *conn = NULL;

    for (;;) {
        struct watch w;
        struct kl_conn_options options = fixture_options(&w);
        bool in;

        watch_init(&w, WATCH_COUNT);
        CHECK_OK(kl_conn_dial(inn->f.net, inn->f.client_tls, inn->f.address, &options, &conn));
        while (!is_closed(&w) && !is_at(&w, &w.opens, 1)) {
            (void)usleep(1000);
        }
        in = is_at(&w, &w.opens, 1);
        kl_conn_close(conn);
        CHECK(watch_closes(&w, 1));
        kl_conn_release(conn);
        watch_done(&w);
        if (in) {
            return;
        }
        CHECK(test_now_ms() - start < WAIT_MS);
    }
}

/* When one host fills its unauthenticated slots, another host is admitted at once and the same host
 * after the grace period. Authenticated connections are never evicted. */
TEST(guard, places)
{
    enum { UNAUTHENTICATED_CLIENTS = 8, PER_HOST = 5 };
    struct inn *inn =
        inn_new((struct kl_listener_options){.conns_max = 16,
                                             .unauthenticated_max = UNAUTHENTICATED_CLIENTS,
                                             .unauthenticated_per_host = PER_HOST});
    struct kl_conn *known = fixture_dial(&inn->f);
    struct kl_net_counters c;
    int fds[PER_HOST];
    uint64_t filled;
    int refused;
    int other;

    CHECK(watch_opens(&inn->guests[0], 1));
    kl_conn_known(inn->guests[0].conn);
    filled = test_now_ms();
    for (unsigned i = 0; i < PER_HOST; i++) {
        fds[i] = raw_connect(inn->port);
    }
    refused = raw_connect(inn->port);
    /* no connection is old enough to be evicted */
    CHECK(raw_closed(refused, KL_UNAUTHENTICATED_GRACE_MS));
    other = raw_connect_from("127.0.0.2", inn->port);
    CHECK(!raw_closed(other, 100));
    let_in(inn);
    CHECK(test_now_ms() - filled >= KL_UNAUTHENTICATED_GRACE_MS * 9 / 10);
    check_echo(&inn->f, known, 10);
    kl_net_counters(inn->f.net, &c);
    CHECK(c.shed >= 1);
    CHECK(c.refused >= 1);
    CHECK(!is_closed(&inn->guests[0]));
    for (unsigned i = 0; i < PER_HOST; i++) {
        (void)close(fds[i]);
    }
    (void)close(refused);
    (void)close(other);
    kl_conn_release(known);
    inn_free(inn);
}

/* At a full port, a new connection waits for a spare slot and is not refused. It evicts an
 * authenticated one only by authenticating, and then one of the caller that has the most. */
TEST(guard, slots_are_shared_by_caller)
{
    enum { QUIET, USED_AGAIN, UNUSED, SLOTS, SILENT = SLOTS, NEW, N };
    struct inn *inn =
        inn_new((struct kl_listener_options){.conns_max = SLOTS, .shares_slots = true});
    struct kl_net_counters c;
    struct raw_tls t[N];

    for (unsigned i = 0; i < N; i++) {
        open_as(inn, t, i, i == QUIET ? &quiet : i < SLOTS ? &busy : NULL);
    }
    CHECK(watch_closes(&inn->guests[SILENT], 1));
    kl_net_counters(inn->f.net, &c);
    CHECK_EQ(c.shed, 1);
    kl_conn_used_by(inn->guests[USED_AGAIN].conn, &busy);
    kl_conn_used_by(inn->guests[NEW].conn, &busy);
    CHECK(watch_closes(&inn->guests[UNUSED], 1));
    kl_net_counters(inn->f.net, &c);
    CHECK_EQ(c.shed, 2);
    CHECK_EQ(c.refused, 0);
    for (unsigned i = 0; i < N; i++) {
        raw_tls_close(&t[i]);
    }
    inn_free(inn);
}

/* A node can connect and stay connected while unauthenticated connections fill the peer port. */
TEST(guard, places_for_nodes)
{
    enum { UNAUTHENTICATED_CLIENTS = 4 };
    struct inn *inn = inn_new_for(
        KL_TLS_PEER, (struct kl_listener_options){.conns_max = 8,
                                                  .unauthenticated_max = UNAUTHENTICATED_CLIENTS});
    struct kl_conn *node;
    int fds[2 * UNAUTHENTICATED_CLIENTS];

    for (unsigned i = 0; i < UNAUTHENTICATED_CLIENTS; i++) {
        fds[i] = raw_connect(inn->port);
    }
    let_in(inn);
    node = fixture_dial(&inn->f);
    CHECK(watch_opens(&inn->f.client, 1));
    check_echo(&inn->f, node, 10);
    for (unsigned i = UNAUTHENTICATED_CLIENTS; i < 2 * UNAUTHENTICATED_CLIENTS; i++) {
        fds[i] = raw_connect(inn->port);
    }
    CHECK(raw_closed(fds[0], WAIT_MS));
    check_echo(&inn->f, node, 10);
    CHECK(!is_closed(&inn->f.client));
    for (unsigned i = 0; i < 2 * UNAUTHENTICATED_CLIENTS; i++) {
        (void)close(fds[i]);
    }
    kl_conn_release(node);
    inn_free(inn);
}

/* A low descriptor limit lowers the connection limit, leaving descriptors for the node's files. */
TEST(guard, places_by_descriptors)
{
    struct rlimit limit;
    struct rlimit few;
    struct inn *inn;

    CHECK_EQ(getrlimit(RLIMIT_NOFILE, &limit), 0);
    few = limit;
    few.rlim_cur = 300;
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &few), 0);
    inn = inn_new((struct kl_listener_options){0});
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &limit), 0);
    CHECK_EQ(inn->listener->options.conns_max, 101);
    CHECK(inn->listener->options.unauthenticated_max < 80);
    inn_free(inn);
}

/* TLS frees the buffers of an idle connection, which may be at any byte of a record. */
TEST(guard, idle_within_a_record)
{
    const struct kl_frame frame = {.type = KL_FRAME_REQUEST, .stream = 1};
    struct inn *inn = inn_new((struct kl_listener_options){0});
    BIO *records = BIO_new(BIO_s_mem());
    uint8_t head[KL_FRAME_HEAD];
    struct raw_tls t;
    uint8_t byte;

    open_as(inn, &t, 0, &quiet);
    SSL_set0_wbio(t.ssl, records);
    kl_frame_head(&frame, head);
    for (int i = 0; i < 2; i++) {
        CHECK_EQ(SSL_write(t.ssl, head, sizeof head), (int)sizeof head);
    }
    while (BIO_read(records, &byte, 1) == 1) {
        CHECK_EQ(write(t.fd, &byte, 1), 1);
        (void)usleep(2000);
        (void)kl_conn_check(inn->guests[0].conn, kl_net_now_ms() + 2 * KL_NET_CHECK_MS);
    }
    CHECK(watch_frames(&inn->guests[0], 2));
    CHECK(SSL_read(t.ssl, head, sizeof head) > 0);
    raw_tls_close(&t);
    inn_free(inn);
}

/* ---- keys ---- */

static void count_updates(int write_p, int version, int type, const void *buf, size_t len, SSL *ssl,
                          void *arg)
{
    unsigned *updates = arg;

    (void)version;
    (void)ssl;
    if (type == SSL3_RT_HANDSHAKE && len != 0 && *(const uint8_t *)buf == SSL3_MT_KEY_UPDATE) {
        updates[write_p != 0]++;
    }
}

/* TLS keys are updated in both directions after a set number of records, without data loss, against
 * a plain OpenSSL client. */
TEST(guard, keys_are_renewed)
{
    enum { RECORDS = 20, CALLS = 1000, BODY = 1000 };
    static uint8_t out[KL_FRAME_HEAD + BODY];
    uint8_t in[KL_FRAME_HEAD + BODY];
    struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {NULL, BODY}};
    struct inn *inn = inn_new((struct kl_listener_options){0});
    unsigned updates[2] = {0, 0}; /* received, sent */
    struct raw_tls t;

    inn->f.net->limits.key_records = RECORDS;
    raw_tls_open(&t, inn->port);
    SSL_set_msg_callback(t.ssl, count_updates);
    SSL_set_msg_callback_arg(t.ssl, updates);
    kl_frame_head(&frame, out);
    for (unsigned i = 0; i < CALLS; i++) {
        memset(out + KL_FRAME_HEAD, (int)i, BODY);
        CHECK_EQ(SSL_write(t.ssl, out, sizeof out), (int)sizeof out);
        for (size_t have = 0; have < sizeof in;) {
            int rc = SSL_read(t.ssl, in + have, (int)(sizeof in - have));

            CHECK(rc > 0);
            have += (size_t)rc;
        }
        CHECK_MEM(in + KL_FRAME_HEAD, out + KL_FRAME_HEAD, BODY);
    }
    CHECK(updates[0] >= CALLS * 2 / RECORDS - 2);
    CHECK(updates[1] >= CALLS * 2 / RECORDS - 2);
    raw_tls_close(&t);
    inn_free(inn);
}

/* Both ends can update their TLS keys at the byte limit while large messages flow both ways. */
TEST(guard, keys_of_both_ends)
{
    enum { BODY = 3 << 20, ROUNDS = 8 };
    static uint8_t body[BODY];
    struct fixture f;
    struct kl_frame frame = {KL_FRAME_REQUEST, 0, 0, 1, {body, BODY}};
    struct kl_conn *conn;

    fixture_init(&f, KL_TLS_PEER);
    f.net->limits.key_bytes = 100000;
    conn = fixture_dial(&f);
    for (unsigned i = 0; i < ROUNDS; i++) {
        CHECK_OK(kl_conn_send(conn, &frame));
    }
    CHECK(watch_bytes(&f.client, (size_t)BODY * ROUNDS));
    CHECK(!is_closed(&f.client));
    kl_conn_release(conn);
    fixture_done(&f);
}

/* ---- descriptors ---- */

static uint64_t cpu_ms(void)
{
    struct rusage u;

    (void)getrusage(RUSAGE_SELF, &u);
    return (uint64_t)(u.ru_utime.tv_sec + u.ru_stime.tv_sec) * 1000u +
           (uint64_t)(u.ru_utime.tv_usec + u.ru_stime.tv_usec) / 1000u;
}

/* Without free descriptors a dial fails at once and the listener waits without spinning. Both
 * recover when descriptors are available again. */
TEST(guard, out_of_descriptors)
{
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct rlimit limit;
    struct rlimit none;
    struct kl_conn *conn;
    uint64_t cpu;
    int waiting;

    conn = fixture_dial(&inn->f);
    check_echo(&inn->f, conn, 10);
    CHECK_EQ(getrlimit(RLIMIT_NOFILE, &limit), 0);
    /* the last descriptor; it is connected below */
    waiting = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    none = limit;
    none.rlim_cur = (rlim_t)waiting + 1;
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &none), 0);
    CHECK_EQ(raw_connect_fd(waiting, inn->port), 0);
    kl_conn_release(fixture_dial(&inn->f));
    CHECK(watch_closes(&inn->f.client, 1));
    cpu = cpu_ms();
    CHECK(!raw_closed(waiting, 500)); /* it waits in the kernel's accept queue */
    CHECK(cpu_ms() - cpu < 250);
    check_echo(&inn->f, conn, 10);
    CHECK_EQ(setrlimit(RLIMIT_NOFILE, &limit), 0);
    while (atomic_load(&inn->guests_n) < 2) {
        (void)usleep(1000);
    }
    kl_conn_release(conn);
    conn = fixture_dial(&inn->f);
    check_echo(&inn->f, conn, 10);
    kl_conn_release(conn);
    (void)close(waiting);
    inn_free(inn);
}

/* A connection is closed when its peer shuts down the sending direction, before or after TLS. */
TEST(guard, half_closed)
{
    struct inn *inn = inn_new((struct kl_listener_options){0});
    struct raw_tls t;
    int fd = raw_connect(inn->port);

    CHECK_EQ(shutdown(fd, SHUT_WR), 0);
    CHECK(raw_closed(fd, WAIT_MS));
    CHECK(watch_closes(&inn->guests[0], 1));
    raw_tls_open(&t, inn->port);
    CHECK_EQ(shutdown(t.fd, SHUT_WR), 0);
    CHECK(raw_closed(t.fd, WAIT_MS));
    CHECK(watch_closes(&inn->guests[1], 1));
    (void)close(fd);
    raw_tls_close(&t);
    inn_free(inn);
}
