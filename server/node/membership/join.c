/* Completes the configuration of a node that joins, before it runs; see join.h. */
#include "server/node/membership/join.h"

#include "common/alloc.h"
#include "server/node/datadir/cluster_file.h"
#include "server/node/node_parts.h"
#include "server/peers/introduction.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>

enum {
    /* A member that is starting, or that has not yet applied `kluis region add`, is asked again for
     * this long. */
    PATIENCE_MS = 5000,
    PAUSE_MS = 250,
    WHY_LEN = 512,
};

enum kl_status kl_join_load_config(const char *path, struct kl_config *out, char *err,
                                   size_t err_len)
{
    enum kl_status st = kl_config_load(path, out, err, err_len);
    Kluis__Peer__Introduction *stored =
        st == KL_OK && kl_config_joins(out) ? kl_cluster_file_read(out->data_dir) : NULL;

    if (stored != NULL) {
        st = kl_config_inherit(out, path, stored->settings, err, err_len);
    }
    kl_introduction_free(stored);
    return st;
}

/* ---- asking one member ---- */

struct question {
    pthread_mutex_t lock;
    pthread_cond_t wake;
    bool answered;
    enum kl_status status;
    bool reached; /* The address belongs to a running node, so a failure is not the network's. */
    bool final;   /* Another attempt would fail in the same way. */
    char why[WHY_LEN];
    struct kl_buf *packed;
};

static void on_answer(void *arg, const struct kl_introduction_answer *answer)
{
    struct question *q = arg;

    (void)pthread_mutex_lock(&q->lock);
    q->status = answer->status == KL_OK ? kl_buf_put(q->packed, answer->body.ptr, answer->body.len)
                                        : answer->status;
    q->reached = answer->status == KL_OK || answer->status == KL_UNAUTHENTICATED || answer->refused;
    q->final = q->reached && answer->status != KL_OK && answer->status != KL_UNAVAILABLE;
    (void)snprintf(q->why, sizeof q->why, "%s", answer->why);
    q->answered = true;
    (void)pthread_cond_signal(&q->wake);
    (void)pthread_mutex_unlock(&q->lock);
}

/* Checks this node's own section against the cluster's record of a node, which `kluis cluster
 * add-node` may have written already. Returns false, with the reason in q->why, if they conflict. */
static bool fits_record(const struct kl_config_node *self, const Kluis__Store__NodeRecord *n,
                        struct question *q)
{
    if (n->node_id != self->id && strcmp(n->name, self->name) == 0) {
        (void)snprintf(q->why, sizeof q->why,
                       "the name %s belongs to node %llu; choose another name for this node",
                       n->name, (unsigned long long)n->node_id);
        return false;
    }
    if (n->node_id == self->id &&
        (strcmp(n->name, self->name) != 0 || strcmp(n->region, self->region) != 0 ||
         n->witness != self->witness)) {
        (void)snprintf(q->why, sizeof q->why,
                       "the cluster knows id %llu as %s %s of region %s; correct [node %s], or "
                       "give this node an unused id",
                       (unsigned long long)n->node_id, n->witness ? "witness" : "node", n->name,
                       n->region, self->name);
        return false;
    }
    return true;
}

static bool fits(const struct kl_config_node *self, const Kluis__Peer__Introduction *m,
                 struct question *q)
{
    for (size_t i = 0; i < m->n_nodes; i++) {
        if (!fits_record(self, m->nodes[i], q)) {
            q->final = true;
            return false;
        }
    }
    for (size_t i = 0; i < m->topology->n_regions; i++) {
        if (strcmp(m->topology->regions[i]->name, self->region) == 0) {
            return true;
        }
    }
    (void)snprintf(q->why, sizeof q->why,
                   "the cluster has no region %s; run kluis region add --name %s first, or correct "
                   "[node %s]",
                   self->region, self->region, self->name);
    return false;
}

/* Returns true if the text from kl_config_shared() has the line "key = value". */
static bool has_setting(const char *shared, const char *key, const char *value)
{
    char line[KL_CONFIG_SHARED_LEN];
    const size_t n = (size_t)snprintf(line, sizeof line, "\n%s = %s\n", key, value);

    return strncmp(shared, line + 1, n - 1) == 0 || strstr(shared, line) != NULL;
}

/* Checks the settings that no running cluster can change. A node with a shorter day would set early
 * purge dates, and one with another geography would make backups that the others refuse. */
static enum kl_status check_settings(const struct kl_config *c, const char *shared,
                                     struct question *q)
{
    char day_ms[24];
    const char *key;

    (void)snprintf(day_ms, sizeof day_ms, "%llu", (unsigned long long)c->day_ms);
    key = !has_setting(shared, "geography", c->geography) ? "geography"
          : !has_setting(shared, "day_ms", day_ms)        ? "day_ms"
                                                          : NULL;
    if (key != NULL) {
        (void)snprintf(q->why, sizeof q->why,
                       "%s in [cluster] differs from the member's; delete that key from the file",
                       key);
    }
    return key == NULL ? KL_OK : KL_INVALID_ARGUMENT;
}

/* Checks a member's answer, and takes its settings. */
static void take_answer(struct kl_config *config, struct question *q)
{
    Kluis__Peer__Introduction *m = kl_introduction_unpack(kl_buf_bytes(q->packed));

    if (m == NULL) {
        q->status = KL_PROTOCOL;
        q->final = true;
        (void)snprintf(q->why, sizeof q->why, "its description of the cluster is not valid");
    } else if (!fits(kl_config_self(config), m, q)) {
        q->status = KL_INVALID_ARGUMENT;
    } else {
        q->status = kl_config_inherit(config, "its settings", m->settings, q->why, sizeof q->why);
        q->status = q->status == KL_OK ? check_settings(config, m->settings, q) : q->status;
        q->final = true;
    }
    kl_introduction_free(m);
}

struct asker {
    struct kl_config *config;
    struct kl_net *net;
    struct kl_tls *tls;
};

static void ask_one(const struct asker *a, const char *address, struct question *q)
{
    enum kl_status st;

    kl_buf_clear(q->packed);
    q->answered = q->reached = q->final = false;
    st = kl_introduction_ask(a->net, a->tls, a->config->cluster, address, on_answer, q);
    if (st != KL_OK) {
        q->status = st;
        (void)snprintf(q->why, sizeof q->why, "%s", kl_status_info(st)->text);
        return;
    }
    (void)pthread_mutex_lock(&q->lock);
    while (!q->answered) { /* The connection has timeouts for every stage. */
        (void)pthread_cond_wait(&q->wake, &q->lock);
    }
    (void)pthread_mutex_unlock(&q->lock);
    if (q->status == KL_OK) {
        take_answer(a->config, q);
    }
}

/* ---- asking all members ---- */

/* Asks each address once, until one succeeds. The message of a node that answered is preferred to
 * that of a failed connection. *again is set if a later round could succeed. */
static enum kl_status ask_round(const struct asker *a, struct question *q, bool *again,
                                enum kl_exit *exit_code, char *err, size_t err_len)
{
    *again = false;
    for (size_t i = 0; i < KL_CONFIG_JOIN_MAX && a->config->join[i][0] != '\0'; i++) {
        const char *address = a->config->join[i];

        ask_one(a, address, q);
        if (q->status == KL_OK) {
            return KL_OK;
        }
        *again = *again || !q->final;
        if (q->reached) {
            *exit_code = KL_EXIT_CONFIG;
            (void)snprintf(err, err_len, "cannot join through %s: %s%s", address, q->why,
                           q->status == KL_UNAUTHENTICATED
                               ? "; check that ca_file is the cluster's CA, that this CA issued "
                                 "cert_file, and that name in [cluster] is correct"
                               : "");
        } else if (*exit_code == KL_EXIT_NETWORK) {
            (void)snprintf(err, err_len,
                           "cannot join through %s: %s; check that join is the peer_address of a "
                           "running member, and that both certificates are from the cluster's CA",
                           address, q->why);
        }
    }
    return q->status;
}

static enum kl_status ask_patiently(const struct asker *a, struct question *q,
                                    enum kl_exit *exit_code, char *err, size_t err_len)
{
    const uint64_t until_us =
        kl_real_clock.mono_us(kl_real_clock.ctx) + PATIENCE_MS * UINT64_C(1000);

    *exit_code = KL_EXIT_NETWORK;
    for (;;) {
        bool again = false;
        const enum kl_status st = ask_round(a, q, &again, exit_code, err, err_len);

        if (st == KL_OK || !again || kl_real_clock.mono_us(kl_real_clock.ctx) >= until_us) {
            return st;
        }
        kl_node_sleep_ms(PAUSE_MS);
    }
}

enum kl_status kl_join_ask(struct kl_config *config, struct kl_buf *packed, enum kl_exit *exit_code,
                           char *err, size_t err_len)
{
    const struct kl_tls_files files = {.ca_file = config->ca_file,
                                       .cert_file = config->cert_file,
                                       .key_file = config->key_file,
                                       .cluster = config->cluster,
                                       .node_id = kl_config_self(config)->id};
    struct question q = {.lock = PTHREAD_MUTEX_INITIALIZER, .packed = packed};
    struct asker a = {.config = config};
    enum kl_status st;

    *packed = KL_BUF(KL_INTRODUCTION_MAX);
    *exit_code = KL_EXIT_CONFIG;
    st = kl_tls_new(KL_TLS_PEER, &files, &a.tls, err, err_len);
    if (st != KL_OK) {
        return st;
    }
    (void)pthread_cond_init(&q.wake, NULL);
    st = kl_net_new(&a.net);
    if (st == KL_OK) {
        st = ask_patiently(&a, &q, exit_code, err, err_len);
    } else {
        *exit_code = KL_EXIT_INTERNAL;
        (void)snprintf(err, err_len, "%s", kl_status_info(st)->text);
    }
    kl_net_free(a.net);
    kl_tls_free(a.tls);
    (void)pthread_cond_destroy(&q.wake);
    (void)pthread_mutex_destroy(&q.lock);
    return st;
}

enum kl_status kl_join_store(const struct kl_config *config, struct kl_bytes packed, char *err,
                             size_t err_len)
{
    const enum kl_status st = kl_cluster_file_write(config->data_dir, packed);

    if (st != KL_OK) {
        (void)snprintf(err, err_len, "%s/cluster: %s", config->data_dir, strerrordesc_np(errno));
    }
    return st;
}

enum kl_status kl_join_complete(struct kl_config *config, enum kl_exit *exit_code, char *err,
                                size_t err_len)
{
    struct kl_datadir data = {.lock_fd = -1};
    struct kl_buf answer = KL_BUF(0);
    Kluis__Peer__Introduction *stored;
    enum kl_status st = KL_OK;

    /* kl_node_start() reports a data directory that is missing or belongs to another node. */
    if (!kl_config_joins(config) ||
        kl_datadir_peek(config->data_dir, config->cluster, kl_config_self(config)->id, &data, err,
                        err_len) != KL_OK) {
        return KL_OK;
    }
    stored = kl_cluster_file_read(config->data_dir);
    if (stored == NULL) {
        char why[2 * WHY_LEN] = "";

        st = kl_join_ask(config, &answer, exit_code, why, sizeof why);
        if (st != KL_OK) {
            (void)snprintf(err, err_len,
                           "%s/cluster is missing or damaged, so a member must be asked again: %s",
                           config->data_dir, why);
        }
    }
    if (stored == NULL && st == KL_OK) {
        *exit_code = KL_EXIT_DATA_DIR;
        st = kl_join_store(config, kl_buf_bytes(&answer), err, err_len);
    }
    kl_introduction_free(stored);
    kl_buf_wipe(&answer);
    return st;
}
