/*
 * Fuzzes the port for metrics, probes and revocation lists: its listener, its routes and the node's
 * monitor, which asks the cluster for a list. The input is a script (harness/script.h) for what one
 * client sends. The listener has a Unix socket, which delivers at once, and the fuzzer's thread
 * polls it. These options exist besides those of harness/cluster.h:
 *
 *   <pieces N>   the input is sent in pieces of N bytes
 *   <others N>   N more clients send the same input, and do not wait for a response
 *   <starting>   the node has not started yet
 *   <stop>       the node stops while the other clients are connected
 *
 * A complete request must get exactly one response, whose Content-Length is right.
 */
#include "common/http/listener.h"
#include "server/http/http.h"
#include "server/node/metrics/monitor.h"
#include "server/node/node_parts.h"
#include "tests/fuzz/harness/cluster.h"

#include <errno.h>
#include <sys/un.h>
#include <unistd.h>

enum { OTHERS_MAX = KL_METRICS_CONNS_MAX + 2, PIECES_MAX = 200, RESPONSE_MAX = 1 << 16 };

static unsigned piece_len, others, starting, stops;
static struct fix *cluster;
static struct kl_node node;
static struct kl_monitor *monitor;
static struct kl_http_listener *listener;
static struct sockaddr_un address = {.sun_family = AF_UNIX};

/* ---- in place of the listener's address and thread ---- */

typeof(kl_http_listener_new) __real_kl_http_listener_new, __wrap_kl_http_listener_new;
typeof(kl_http_listener_start) __wrap_kl_http_listener_start;

struct kl_http_listener *__wrap_kl_http_listener_new(const struct kl_http_listener_options *options,
                                                     const struct sockaddr *, socklen_t)
{
    listener =
        __real_kl_http_listener_new(options, (const struct sockaddr *)&address, sizeof address);
    return listener;
}

bool __wrap_kl_http_listener_start(struct kl_http_listener *, const char *)
{
    return true;
}

/* ---- in place of the parts of a node that read nothing from a request ---- */

void kl_node_problems(void *, kl_problem_fn, void *)
{
}

const struct kl_clock *kl_node_clock_agreed(const struct kl_node_clock *)
{
    return &cluster->clock;
}

struct kl_host_uv *kl_node_host(struct kl_node *, uint16_t)
{
    return NULL;
}

struct kl_group *kl_host_uv_group(struct kl_host_uv *)
{
    return NULL;
}

enum kl_readiness kl_group_readiness(struct kl_group *, uint64_t)
{
    return KL_READY;
}

const struct kl_config_node *kl_config_self(const struct kl_config *)
{
    static const struct kl_config_node self = {.id = 1, .name = "one", .region = "north"};

    return &self;
}

enum kl_status kl_disk_scan_new(const struct kl_task_env *, const struct kl_config *,
                                struct kl_disk_scan **out)
{
    *out = (struct kl_disk_scan *)(void *)&node; /* The monitor only compares it with NULL. */
    return KL_OK;
}

void kl_disk_scan_free(struct kl_disk_scan *)
{
}

void kl_disk_scan_findings(struct kl_disk_scan *, struct kl_findings *)
{
}

void kl_expose_node(struct kl_exposition *, struct kl_node *, const struct kl_findings *)
{
}

void kl_expose_groups(struct kl_exposition *, struct kl_node *, const struct kl_findings *)
{
}

/* ---- one input ---- */

struct client {
    int fd;
    char response[RESPONSE_MAX + 1];
    size_t len;
};

static int connect_client(void)
{
    const int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);

    MUST(fd >= 0 && connect(fd, (const struct sockaddr *)&address, sizeof address) == 0);
    kl_http_listener_poll(listener, 0);
    return fd;
}

static void send_request(int fd, struct kl_bytes request, size_t piece)
{
    for (size_t sends = 0; request.len != 0; sends++) {
        const size_t n =
            piece != 0 && piece < request.len && sends < PIECES_MAX ? piece : request.len;

        if (send(fd, request.ptr, n, MSG_NOSIGNAL) != (ssize_t)n) {
            return;
        }
        request = kl_bytes_of(request.ptr + n, request.len - n);
        kl_http_listener_poll(listener, 0);
    }
}

/* Returns true once the node has closed its side. */
static bool receive(void *arg)
{
    struct client *client = arg;
    ssize_t n;

    /* The first poll finds a download that has ended, and the second sends it. */
    kl_http_listener_poll(listener, 0);
    kl_http_listener_poll(listener, 0);
    while ((n = recv(client->fd, client->response + client->len, RESPONSE_MAX - client->len, 0)) >
           0) {
        client->len += (size_t)n;
    }
    client->response[client->len] = '\0';
    return n == 0 || errno != EAGAIN;
}

static void check_response(const struct client *client, struct kl_bytes request)
{
    const char *end = strstr(client->response, "\r\n\r\n");
    const char *length = strstr(client->response, "\r\nContent-Length: ");
    size_t body_len;

    MUST(strncmp(client->response, "HTTP/1.1 ", 9) == 0 && length != NULL && length < end);
    body_len = client->len - (size_t)(end + 4 - client->response);
    MUST(body_len == strtoul(length + strlen("\r\nContent-Length: "), NULL, 10) ||
         (body_len == 0 && memcmp(request.ptr, "HEAD ", 5) == 0));
}

static void open_monitor(void)
{
    char err[200];

    MUST(kl_monitor_new(&node, &monitor, err, sizeof err) == KL_OK);
}

int LLVMFuzzerInitialize(int *, char ***)
{
    struct kl_net *net = NULL;

    cluster = cluster_start(&net);
    node.dispatch = cluster->nodes[0].dispatch;
    node.view.node_id = 1;
    node.view.cluster = WIRE_CLUSTER;
    (void)snprintf(node.config.listen_metrics, sizeof node.config.listen_metrics, "127.0.0.1:0");
    (void)snprintf(node.config.crl_url, sizeof node.config.crl_url, "http://kluis.test");
    /* The name is abstract, because the path of a temporary folder can be too long for a socket. */
    (void)snprintf(address.sun_path + 1, sizeof address.sun_path - 1, "kluis-fuzz-%d-%s",
                   (int)getpid(), strrchr(wire_ca_dir(), '-') + 1);
    open_monitor();
    script_option("stop", &stops);
    script_option("pieces", &piece_len);
    script_option("others", &others);
    script_option("starting", &starting);
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static struct client client;
    struct kl_bytes request = cluster_begin(kl_bytes_of(data, size));
    int other_fds[OTHERS_MAX];
    size_t others_n = 0;
    char err[200];

    request.len = request.len < 2 * KL_HTTP_HEAD_MAX ? request.len : 2 * KL_HTTP_HEAD_MAX;
    MUST(starting != 0 || kl_monitor_attach(monitor, err, sizeof err) == KL_OK);
    for (; others_n < others && others_n < OTHERS_MAX; others_n++) {
        other_fds[others_n] = connect_client();
        send_request(other_fds[others_n], request, 0);
    }
    client.len = 0;
    client.fd = connect_client();
    send_request(client.fd, request, piece_len);
    MUST(shutdown(client.fd, SHUT_WR) == 0);
    wire_await(receive, &client);
    if (client.len != 0) {
        check_response(&client, request);
    } else {
        MUST(kl_http_head_end(request) == 0 || cluster_lacks_memory() || cluster_has_waited());
    }
    (void)close(client.fd);
    cluster_end();
    kl_monitor_detach(monitor);
    if (stops != 0) {
        kl_monitor_free(monitor);
        open_monitor();
    }
    while (others_n != 0) {
        (void)close(other_fds[--others_n]);
    }
    /* The first poll sends the downloads that have ended, and the second finds their clients gone. */
    kl_http_listener_poll(listener, 0);
    kl_http_listener_poll(listener, 0);
    return 0;
}
