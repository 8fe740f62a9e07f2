/* Tests the HTTP endpoint that serves /metrics, /livez, /readyz, /emergencyz and /crl/. */
#include "tests/lib/test.h"

#include "common/limits.h"
#include "server/http/http.h"
#include "server/metrics/endpoint.h"

#include <netinet/in.h>
#include <semaphore.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

enum { SAMPLE_LEN = 1 << 16 };

/* The clock stands still unless a test moves it. */
struct fixture {
    struct kl_endpoint *endpoint;
    struct kl_clock clock;
    _Atomic uint64_t now_us;
    atomic_bool ready;
    atomic_uint samples;  /* of SAMPLE_LEN bytes each */
    atomic_uint takes_us; /* how far the clock advances while the metrics are rendered */
    struct kl_download *held[KL_METRICS_CONNS_MAX];
    sem_t started; /* posted for each download in `held` */
    size_t held_n;
};

static uint64_t mono_us(void *ctx)
{
    return atomic_load(&((struct fixture *)ctx)->now_us);
}

static void expose(void *arg, struct kl_exposition *e)
{
    struct fixture *f = arg;
    char value[SAMPLE_LEN] = "";

    memset(value, 'v', sizeof value - 1);
    kl_expose_family(e, "long", "Long.");
    for (unsigned i = 0; i < f->samples; i++) {
        kl_expose_sample(e, KL_LABELS("l", value), i);
    }
    kl_expose(e, "last", "Last.", 1);
    f->now_us += f->takes_us;
}

static bool ready(void *arg, char *why, size_t why_len)
{
    (void)snprintf(why, why_len, "not yet");
    return atomic_load(&((struct fixture *)arg)->ready);
}

static bool readable(void *arg, char *why, size_t why_len)
{
    (void)ready(arg, why, why_len);
    return true;
}

/* Holds the download of the path "later", and answers any other with its path. */
static void download(void *arg, const char *path, struct kl_download *d)
{
    struct fixture *f = arg;

    if (strcmp(path, "later") == 0) {
        f->held[f->held_n++] = d;
        (void)sem_post(&f->started);
    } else {
        kl_download_end(d, path[0] == '\0' ? KL_NOT_FOUND : KL_OK, kl_bytes_str(path));
    }
}

static void setup(struct fixture *f)
{
    const struct kl_endpoint_options o = {"127.0.0.1:0", &f->clock, expose, ready,
                                          readable,      download,  f};
    char err[256];

    *f = (struct fixture){.clock = {.ctx = f, .mono_us = mono_us}};
    CHECK_EQ(sem_init(&f->started, 0, 0), 0);
    CHECK_OK(kl_endpoint_new(&o, &f->endpoint, err, sizeof err));
}

static void say(int fd, const char *text)
{
    CHECK_EQ(send(fd, text, strlen(text), MSG_NOSIGNAL), strlen(text));
}

static int ask(const struct fixture *f, const char *request)
{
    const struct sockaddr_in to = {.sin_family = AF_INET,
                                   .sin_port = htons(kl_endpoint_port(f->endpoint)),
                                   .sin_addr = {htonl(INADDR_LOOPBACK)}};
    const struct timeval patience = {.tv_sec = 60};
    const int fd = socket(AF_INET, SOCK_STREAM, 0);

    CHECK_EQ(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof patience), 0);
    CHECK_EQ(connect(fd, (const struct sockaddr *)&to, sizeof to), 0);
    say(fd, request);
    return fd;
}

/* Reads until the endpoint closes, checks the start and end of the response, and returns its
 * length. */
static size_t check_answer(int fd, const char *begins, const char *ends)
{
    static char text[KL_METRICS_BYTES_MAX];
    size_t len = 0;
    ssize_t n;

    while ((n = read(fd, text + len, sizeof text - 1 - len)) > 0) {
        len += (size_t)n;
    }
    CHECK_EQ(n, 0);
    (void)close(fd);
    text[len] = '\0';
    CHECK(len >= strlen(begins) + strlen(ends));
    CHECK_MEM(text, begins, strlen(begins));
    CHECK_STR(text + len - strlen(ends), ends);
    return len;
}

static void check_live(const struct fixture *f)
{
    check_answer(ask(f, "GET /livez HTTP/1.1\r\nHost: n1\r\n\r\n"), "HTTP/1.1 200", "\r\n\r\nok\n");
}

/* Every request gets an answer that says what is wrong with it, if anything is. */
TEST(endpoint, answers)
{
    static const char *const cases[][3] = {
        {"GET /readyz HTTP/1.0\r\n\r\n", "HTTP/1.1 503", "\r\n\r\nnot yet\n"},
        {"GET /emergencyz HTTP/1.0\r\n\r\n", "HTTP/1.1 200", "\r\n\r\nok\n"},
        {"GET /metrics?a=b HTTP/1.1\r\n\r\n",
         "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4", "last 1\n"},
        {"HEAD /metrics HTTP/1.1\r\n\r\n", "HTTP/1.1 200", "\r\n\r\n"},
        {"GET / HTTP/1.1\r\n\r\n", "HTTP/1.1 404", "/metrics, /livez, /readyz or /emergencyz\n"},
        {"GET /crl/list HTTP/1.1\r\n\r\n", "HTTP/1.1 200 OK\r\nContent-Type: application/pkix-crl",
         "\r\n\r\nlist"},
        {"GET /crl/ HTTP/1.1\r\n\r\n", "HTTP/1.1 404", "AUTHORITY.crl\n"},
        {"POST /livez HTTP/1.1\r\nContent-Length: 2\r\n\r\n{}", "HTTP/1.1 405", "GET or HEAD\n"},
        {"PRI * HTTP/2.0\r\n\r\n", "HTTP/1.1 505", "\n"},
        {"hello\r\n\r\n", "HTTP/1.1 400", "METHOD TARGET HTTP/1.1\n"},
        {"\n\n", "HTTP/1.1 400", "\n"},
        {"\x16\x03\x01", "HTTP/1.1 400", "use http://\n"},
    };
    static char endless[2 * KL_HTTP_HEAD_MAX];
    struct fixture f;

    setup(&f);
    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        check_answer(ask(&f, cases[i][0]), cases[i][1], cases[i][2]);
    }
    memset(endless, 'a', sizeof endless - 1);
    check_answer(ask(&f, endless), "HTTP/1.1 431", "24 KiB\n");
    f.ready = true;
    check_answer(ask(&f, cases[0][0]), "HTTP/1.1 200", "ok\n");
    kl_endpoint_free(f.endpoint);
}

/* Downloads that wait for a leader are limited, delay no probe, and may outlive their
 * connections. */
TEST(endpoint, waiting_downloads)
{
    enum { LAST = KL_METRICS_CONNS_MAX - 1 };
    int fds[KL_METRICS_CONNS_MAX];
    struct fixture f;

    setup(&f);
    for (size_t i = 0; i <= LAST; i++) {
        f.now_us++;
        fds[i] = ask(&f, "GET /crl/later HTTP/1.1\r\n\r\n");
        CHECK_EQ(sem_wait(&f.started), 0);
    }
    check_live(&f);
    check_answer(fds[0], "", ""); /* The probe has evicted the oldest connection. */
    check_answer(ask(&f, "GET /crl/list HTTP/1.1\r\n\r\n"), "HTTP/1.1 503", "try again\n");
    for (size_t i = 0; i <= LAST; i++) {
        kl_download_end(f.held[i], i == LAST ? KL_OK : KL_TIMEOUT, kl_bytes_str("list"));
    }
    check_answer(fds[LAST], "HTTP/1.1 200", "\r\n\r\nlist");
    check_answer(fds[LAST - 1], "HTTP/1.1 503", "try again\n");
    check_answer(ask(&f, "GET /crl/list HTTP/1.1\r\n\r\n"), "HTTP/1.1 200", "list");
    for (size_t i = 1; i < LAST - 1; i++) {
        (void)close(fds[i]);
    }
    kl_endpoint_free(f.endpoint);
}

/* A slow client gets its whole response without blocking others, and an oversized scrape fails
 * instead of being truncated. */
TEST(endpoint, slow_and_large)
{
    struct fixture f;
    int fd;

    setup(&f);
    f.samples = 100;
    fd = ask(&f, "GET /met");
    check_live(&f);
    say(fd, "rics HTTP/1.1\r\n\r\n");
    check_live(&f);
    CHECK(check_answer(fd, "HTTP/1.1 200", "last 1\n") > 100 * SAMPLE_LEN);
    f.samples = KL_METRICS_BYTES_MAX / SAMPLE_LEN;
    check_answer(ask(&f, "GET /metrics HTTP/1.1\r\n\r\n"), "HTTP/1.1 500", "metrics\n");
    kl_endpoint_free(f.endpoint);
}

/* Consecutive scrapes share one rendering of the metrics, which is at most a second old. */
TEST(endpoint, flood_of_scrapes)
{
    static const char scrape[] = "GET /metrics HTTP/1.1\r\n\r\n";
    struct fixture f;

    setup(&f);
    f.takes_us = 500000;
    for (int i = 0; i < 10; i++) {
        check_answer(ask(&f, scrape), "HTTP/1.1 200", "last 1\n");
    }
    CHECK_EQ(f.now_us, f.takes_us);
    f.samples = 1;
    f.now_us += 1000000;
    CHECK(check_answer(ask(&f, scrape), "HTTP/1.1 200", "last 1\n") > SAMPLE_LEN);
    kl_endpoint_free(f.endpoint);
}

/* Silent connections are evicted to admit a probe, and are closed at their deadline. */
TEST(endpoint, silent_connections)
{
    int silent[KL_METRICS_CONNS_MAX + 8];
    struct fixture f;

    setup(&f);
    for (size_t i = 0; i < sizeof silent / sizeof silent[0]; i++) {
        silent[i] = ask(&f, "");
    }
    check_live(&f);
    f.now_us += KL_METRICS_EXCHANGE_MS * 1000 + 1;
    for (size_t i = 0; i < sizeof silent / sizeof silent[0]; i++) {
        CHECK_EQ(check_answer(silent[i], "", ""), 0);
    }
    kl_endpoint_free(f.endpoint);
}
