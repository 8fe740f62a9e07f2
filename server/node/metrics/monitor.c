/* Serves /metrics, /livez, /readyz, /emergencyz and /crl/ for a node; see monitor.h. */
#include "server/node/metrics/monitor.h"

#include "common/alloc.h"
#include "server/metrics/endpoint.h"
#include "server/node/node_parts.h"
#include "server/rpc/emergency.h"
#include "server/rpc/follower.h"
#include "server/rpc/leader.h"
#include "server/runtime/log.h"

#include <stdio.h>
#include <string.h>

struct kl_monitor {
    struct kl_node *node;
    const struct kl_config_node *self;
    uint64_t started_ms;
    struct kl_endpoint *endpoint;
    /* Guards disk_scan, and is held while a request reads the node's components. */
    pthread_mutex_t lock;
    /* NULL before kl_monitor_attach() and after kl_monitor_detach(). */
    struct kl_disk_scan *disk_scan;
};

/* Returns true if the node has no critical health problem; otherwise writes the reason to `why`. A
 * detached monitor reports "starting" or "stopping". The caller holds the lock. */
static bool is_ready(const struct kl_monitor *m, char *why, size_t why_len)
{
    struct kl_probe probe = {.unready = false};

    if (m->disk_scan == NULL) {
        (void)snprintf(why, why_len, "the node is %s",
                       atomic_load(&m->node->stopping) ? "stopping" : "starting");
        return false;
    }
    kl_node_problems(m->node, kl_probe_add, &probe);
    /* Logins and writes wait for the time, which takes some seconds if another node is absent. */
    if (!probe.unready && kl_clock_wall_ms(kl_node_clock_agreed(m->node->clock)) == 0) {
        (void)snprintf(why, why_len, "the node is starting, and waits for the cluster time");
        return false;
    }
    (void)snprintf(why, why_len, "%.*s", (int)why_len - 1, probe.reason);
    return !probe.unready;
}

static bool on_ready(void *arg, char *why, size_t why_len)
{
    struct kl_monitor *m = arg;
    bool ready;

    (void)pthread_mutex_lock(&m->lock);
    ready = is_ready(m, why, why_len);
    (void)pthread_mutex_unlock(&m->lock);
    return ready;
}

/* Returns true if only missing leaders keep the node unready. The caller holds the lock. */
static bool lacks_only_leaders(const struct kl_monitor *m)
{
    return m->disk_scan != NULL && !kl_emergency_is_hindered(m->node->dispatch);
}

/* Returns true if a replica serves emergency reads, and no other problem, such as the seal, makes
 * the node refuse them. The caller holds the lock. */
static bool serves_emergency_reads(const struct kl_monitor *m)
{
    return lacks_only_leaders(m) && kl_emergency_status(m->node->dispatch).serving;
}

/* Returns true if the node authorizes calls, and so serves the vaults whose groups have a leader.
 * The caller holds the lock. */
static bool serves_other_groups(const struct kl_monitor *m)
{
    return lacks_only_leaders(m) && kl_group_readiness(kl_host_uv_group(kl_node_host(m->node, 0)),
                                                       KL_VIEW_LEASE_US) == KL_READY;
}

static bool on_readable(void *arg, char *why, size_t why_len)
{
    struct kl_monitor *m = arg;
    bool readable;

    (void)pthread_mutex_lock(&m->lock);
    readable = is_ready(m, why, why_len) || serves_other_groups(m) || serves_emergency_reads(m);
    (void)pthread_mutex_unlock(&m->lock);
    return readable;
}

static void expose_emergency(const struct kl_monitor *m, struct kl_exposition *e)
{
    const struct kl_emergency_status status = kl_emergency_status(m->node->dispatch);

    kl_expose(e, "kluis_emergency_reads", "1 while this node serves emergency reads.",
              serves_emergency_reads(m));
    kl_expose(e, "kluis_emergency_age_seconds",
              "Age of the oldest data that this node serves in emergency reads; otherwise 0.",
              (double)status.age_us / 1e6);
    kl_expose(e, "kluis_emergency_answers_total", "Calls that emergency reads have answered.",
              (double)status.answers);
}

static void expose_follower(const struct kl_monitor *m, struct kl_exposition *e)
{
    const struct kl_follower_counters counters = kl_follower_counters(m->node->dispatch);

    kl_expose(e, "kluis_follower_operations_total",
              "Key operations that this node has served as a follower.", (double)counters.served);
    kl_expose(e, "kluis_follower_fallbacks_total",
              "Expensive key operations that this follower had to leave to the leader.",
              (double)counters.declined);
}

static void on_expose(void *arg, struct kl_exposition *e)
{
    struct kl_monitor *m = arg;
    char why[160];

    kl_expose_family(e, "kluis_node_info",
                     "Identifies this node through its labels; the value is always 1.");
    kl_expose_sample(e,
                     KL_LABELS("version", KLUIS_VERSION, "cluster", m->node->view.cluster, "name",
                               m->self->name, "region", m->self->region, "witness",
                               m->self->witness ? "true" : "false"),
                     1);
    (void)pthread_mutex_lock(&m->lock);
    kl_expose(e, "kluis_ready", "1 when the node is ready to serve, as reported by /readyz.",
              is_ready(m, why, sizeof why));
    if (m->disk_scan != NULL) {
        struct kl_findings found;

        kl_disk_scan_findings(m->disk_scan, &found);
        kl_expose_node(e, m->node, &found);
        kl_expose_groups(e, m->node, &found);
        expose_emergency(m, e);
        expose_follower(m, e);
    }
    (void)pthread_mutex_unlock(&m->lock);
    kl_expose_process(e, m->started_ms);
}

/* ---- revocation lists ---- */

static const struct kl_method *const get_crl = KL_RPC(Certificates, GetCrl);

/* A call for a list. It starts on this node and follows the redirects to the vault's leader. */
struct list_call {
    struct kl_node *node;
    struct kl_leader_ask ask;
    struct kl_download *download;
};

static void list_heard(void *arg, enum kl_status status, struct kl_bytes response, uint64_t leader)
{
    struct list_call *c = arg;
    Kluis__V1__CertificateGetCrlResponse *r = NULL;

    if (status == KL_NOT_LEADER && !atomic_load(&c->node->stopping) &&
        kl_leader_ask_follow(&c->ask, c->node->dispatch, leader, get_crl->timeout_ms) == KL_OK) {
        return;
    }
    if (status == KL_OK) {
        r = kluis__v1__certificate_get_crl_response__unpack(&kl_pb_allocator, response.len,
                                                            response.ptr);
        status = r == NULL ? KL_NO_MEMORY : KL_OK;
    } else if (status == KL_VAULT_NOT_FOUND || status == KL_INVALID_ARGUMENT) {
        status = KL_NOT_FOUND;
    }
    kl_download_end(c->download, status,
                    r == NULL ? kl_bytes_of(NULL, 0) : kl_bytes_of(r->der.data, r->der.len));
    kl_pb_wipe_free((ProtobufCMessage *)r, &kl_pb_allocator);
    kl_leader_ask_wipe(&c->ask);
    kl_free(c);
}

/* Packs the call for a path of the form VAULT/AUTHORITY.crl or VAULT/AUTHORITY/KEY.crl. */
static enum kl_status pack_list_call(const char *path, struct kl_leader_ask *ask)
{
    Kluis__V1__CertificateGetCrlRequest r = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;
    char text[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + KL_ID_HEX_LEN + 3];
    uint8_t packed[sizeof text + 16];
    const size_t n = strcspn(path, ".");
    char *rest = text;

    if (n == 0 || n >= sizeof text || path[n - 1] == '/' || strcmp(path + n, ".crl") != 0) {
        return KL_NOT_FOUND;
    }
    memcpy(text, path, n);
    text[n] = '\0';
    r.vault = strsep(&rest, "/");
    if (rest == NULL) {
        return KL_NOT_FOUND;
    }
    r.name = strsep(&rest, "/");
    r.key_id = rest == NULL ? text + n : rest;
    return kl_leader_ask_pack(
        ask, get_crl, kl_bytes_of(packed, kluis__v1__certificate_get_crl_request__pack(&r, packed)),
        get_crl->timeout_ms);
}

static void on_download(void *arg, const char *path, struct kl_download *download)
{
    struct kl_monitor *m = arg;
    struct list_call *c = kl_calloc(1, sizeof *c);
    enum kl_status st;

    if (c == NULL) {
        kl_download_end(download, KL_NO_MEMORY, kl_bytes_of(NULL, 0));
        return;
    }
    *c = (struct list_call){m->node, {.done = list_heard, .arg = c}, download};
    st = pack_list_call(path, &c->ask);
    (void)pthread_mutex_lock(&m->lock);
    if (st == KL_OK) {
        st = m->disk_scan == NULL ? KL_UNAVAILABLE
                                  : kl_leader_ask_send(&c->ask, m->node->dispatch,
                                                       m->node->view.node_id, get_crl->timeout_ms);
    }
    (void)pthread_mutex_unlock(&m->lock);
    if (st != KL_OK) {
        list_heard(c, st, kl_bytes_of(NULL, 0), 0);
    }
}

/* ---- starting and stopping ---- */

enum kl_status kl_monitor_new(struct kl_node *node, struct kl_monitor **out, char *err,
                              size_t err_len)
{
    struct kl_monitor *m = kl_calloc(1, sizeof *m);
    const struct kl_endpoint_options o = {
        .address = node->config.listen_metrics,
        .clock = &kl_real_clock,
        .expose = on_expose,
        .ready = on_ready,
        .readable = on_readable,
        .download = node->config.crl_url[0] == '\0' ? NULL : on_download,
        .arg = m,
    };
    enum kl_status st;

    if (m == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    m->node = node;
    m->self = kl_config_self(&node->config);
    m->started_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);
    (void)pthread_mutex_init(&m->lock, NULL);
    st = kl_endpoint_new(&o, &m->endpoint, err, err_len);
    if (st != KL_OK) {
        kl_monitor_free(m);
        return st;
    }
    kl_log(KL_LOG_INFO, "node", "metrics are served address=%s port=%u", o.address,
           (unsigned)kl_endpoint_port(m->endpoint));
    *out = m;
    return KL_OK;
}

enum kl_status kl_monitor_attach(struct kl_monitor *m, char *err, size_t err_len)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&m->lock);
    st = kl_disk_scan_new(&m->node->env, &m->node->config, &m->disk_scan);
    (void)pthread_mutex_unlock(&m->lock);
    if (st != KL_OK) {
        (void)snprintf(err, err_len,
                       "cannot start the disk scan for the metrics: out of memory, threads or file "
                       "descriptors");
    }
    return st;
}

void kl_monitor_detach(struct kl_monitor *m)
{
    struct kl_disk_scan *disk_scan;

    if (m == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&m->lock);
    disk_scan = m->disk_scan;
    m->disk_scan = NULL;
    (void)pthread_mutex_unlock(&m->lock);
    kl_disk_scan_free(disk_scan);
}

void kl_monitor_free(struct kl_monitor *m)
{
    if (m != NULL) {
        kl_endpoint_free(m->endpoint);
        (void)pthread_mutex_destroy(&m->lock);
        kl_free(m);
    }
}
