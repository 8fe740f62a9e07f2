/*
 * Loads the certificates, seal and keys that a node's configuration names. This file also checks
 * them for kluisd --check, reloads them on SIGHUP, and warns before certificates expire.
 */
#include "server/node/node_parts.h"

#include "common/alloc.h"
#include "server/crypto/files.h"
#include "server/node/checks/conditions.h"
#include "server/node/datadir/cluster_file.h"
#include "server/node/datadir/temporary.h"
#include "server/node/proxies.h"
#include "server/node/tasks/disk_share.h"
#include "server/node/tasks/webhooks/webhooks.h"
#include "server/rpc/emergency.h"
#include "server/runtime/log.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    LINE_LEN = 2048,
    AGAIN_MS = KL_DAY_MS, /* Interval between log warnings about a certificate that expires soon. */
    EXPIRED_MS = 3600 * 1000 /* Interval between log errors about a certificate that has expired. */
};

static struct kl_tls_files tls_files(const struct kl_config *config)
{
    return (struct kl_tls_files){.ca_file = config->ca_file,
                                 .cert_file = config->cert_file,
                                 .key_file = config->key_file,
                                 .cluster = config->cluster,
                                 .node_id = kl_config_self(config)->id};
}

struct contexts {
    struct kl_tls *client, *peer;
    struct kl_tls *web; /* NULL: HTTPS is not served */
};

static void close_tls(struct contexts *c)
{
    kl_tls_free(c->client);
    kl_tls_free(c->peer);
    kl_tls_free(c->web);
    *c = (struct contexts){NULL, NULL, NULL};
}

/* Creates the TLS contexts for clients, peers and HTTPS. On failure none is left open, and *out is
 * empty. */
static enum kl_status open_tls(const struct kl_config *config, struct contexts *out, char *err,
                               size_t err_len)
{
    const struct kl_tls_files files = tls_files(config);
    const struct kl_tls_files web = {.cert_file = config->https_cert_file,
                                     .key_file = config->https_key_file};
    enum kl_status st;

    *out = (struct contexts){NULL, NULL, NULL};
    st = kl_tls_new(KL_TLS_SERVER, &files, &out->client, err, err_len);
    st = st == KL_OK ? kl_tls_new(KL_TLS_PEER, &files, &out->peer, err, err_len) : st;
    if (st == KL_OK && config->listen_https[0] != '\0') {
        st = kl_tls_new(KL_TLS_WEB, &web, &out->web, err, err_len);
    }
    if (st != KL_OK) {
        close_tls(out);
    }
    return st;
}

/* Reads the node and CA certificates and checks that they are valid now. `line` receives the error
 * or warning of kl_certificates_check(). */
static enum kl_status read_certificates(const struct kl_config *c, const char *address,
                                        struct kl_certificates *out, char *line, size_t line_len)
{
    enum kl_status st =
        kl_certificates_read(c->cert_file, c->ca_file, address, out, line, line_len);

    return st != KL_OK
               ? st
               : kl_certificates_check(out, c->cert_file, c->ca_file,
                                       kl_real_clock.wall_ms(kl_real_clock.ctx), line, line_len);
}

/* Copies the certificates' expiry times to atomic members, so that other threads can read them. */
static void publish_ends(struct kl_node *node)
{
    atomic_store(&node->certificate_ends_ms, kl_certificates_end_ms(&node->certificates));
    atomic_store(&node->certificate_is_accepted, node->certificates.ca.until_ms != 0 &&
                                                     node->certificates.chain_error == NULL &&
                                                     node->certificates.named);
    atomic_store(&node->own_ends_ms, node->certificates.own.until_ms);
    atomic_store(&node->ca_ends_ms, kl_certificates_ca_end_ms(&node->certificates));
    atomic_store(&node->intermediate_ends_ms, node->certificates.intermediates.until_ms);
    atomic_store(&node->https_ends_ms, node->web_tls == NULL ? 0 : node->https.until_ms);
}

/* Returns true if the HTTPS certificate comes from a CA that the cluster has given up. A node that
 * serves HTTPS with its own certificate is left out, because read_certificates() reports that. */
static bool https_has_former_ca(const struct kl_config *c)
{
    return c->listen_https[0] != '\0' && !kl_config_self(c)->witness &&
           strcmp(c->https_cert_file, c->cert_file) != 0 &&
           kl_certificate_has_former_ca(c->https_cert_file, c->ca_file, c->cluster);
}

/* ---- start-up and kluisd --check ---- */

enum kl_status kl_node_open_credentials(struct kl_node *node, char *err, size_t err_len)
{
    const struct kl_config *c = &node->config;
    /* The geography key is read here only to detect a bad file at start-up. */
    uint8_t key[KL_KEY_LEN];
    struct contexts tls;
    enum kl_status st = open_tls(c, &tls, err, err_len);

    if (st == KL_OK) {
        node->client_tls = tls.client;
        node->peer_tls = tls.peer;
        node->web_tls = tls.web;
    }
    if (st == KL_OK && !kl_config_self(c)->witness) {
        const struct kl_seal_manager_options o = {
            .env = &node->env,
            .config = c,
            .hsm = node->hsm,
            .state = &node->seal,
            .dispatch = &node->dispatch,
            .peers = &node->peers,
            .rotation = &node->rotation,
            .cannot_serve = kl_node_cannot_serve,
            .conditions = kl_node_conditions,
            .vault_bytes_max = kl_disk_share_limit,
        };

        st = kl_seal_manager_new(&o, &node->seal_manager, err, err_len);
    }
    if (st == KL_OK && c->geography_key_file[0] != 0) {
        st = kl_key_file_read(c->geography_key_file, key, err, err_len);
        kl_wipe(key, sizeof key);
    }
    if (st == KL_OK) {
        st = kl_certificates_read(c->cert_file, c->ca_file, kl_config_self(c)->client_address,
                                  &node->certificates, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_validity_read(c->https_cert_file, c->ca_file, &node->https, err, err_len);
        publish_ends(node);
        atomic_store(&node->https_untrusted, https_has_former_ca(c));
    }
    return st;
}

void kl_node_close_credentials(struct kl_node *node)
{
    kl_tls_free(node->client_tls);
    kl_tls_free(node->peer_tls);
    kl_tls_free(node->web_tls);
    kl_seal_manager_free(node->seal_manager);
}

static bool has_files(const char *dir, unsigned group)
{
    char path[KL_PATH_MAX + 32];
    const struct dirent *e;
    bool found = false;
    DIR *d;

    (void)snprintf(path, sizeof path, "%s/g%u/log", dir, group);
    d = opendir(path);
    while (d != NULL && !found && (e = readdir(d)) != NULL) {
        found = e->d_name[0] != '.';
    }
    if (d != NULL) {
        (void)closedir(d);
    }
    return found;
}

bool kl_node_has_log(const struct kl_config *config, unsigned group)
{
    return has_files(config->data_dir, group);
}

bool kl_node_is_fresh(const struct kl_config *config)
{
    return !has_files(config->data_dir, 0);
}

enum kl_status kl_node_check_groups(const struct kl_config *config, const struct kl_datadir *data,
                                    char *err, size_t err_len)
{
    struct kl_settings_groups groups = {.noted = {false}};
    enum kl_status st;

    if (kl_temporary_is_marked(config->data_dir) &&
        kl_temporary_check(config, err, err_len) != KL_OK) {
        return KL_INVALID_ARGUMENT;
    }
    if (!kl_node_file_governs(config)) {
        return KL_OK;
    }
    st = kl_node_check_regions(config, err, err_len);
    if (st != KL_OK) {
        return st;
    }
    for (unsigned i = 0; i < KL_GROUPS_MAX; i++) {
        groups.has_log[i] = data->opened[i] && has_files(config->data_dir, i);
        /* A node created by --init has a log for each of its groups from the start. A joined node
         * may have opened a group whose log has not arrived yet. */
        groups.noted[i] = data->initial ? groups.has_log[i] : data->opened[i];
    }
    return kl_settings_check_groups(config, &groups, err, err_len);
}

/* A data directory that does not exist yet, or that this user cannot read, is only a warning. It is
 * appended to any warning already in err. */
enum kl_status kl_node_check_data(const struct kl_config *c, char *err, size_t err_len)
{
    struct kl_datadir data = {.lock_fd = -1};
    char why[LINE_LEN] = "";
    enum kl_status st =
        kl_datadir_peek(c->data_dir, c->cluster, kl_config_self(c)->id, &data, why, sizeof why);
    bool warning = st == KL_NOT_FOUND || st == KL_IO;
    size_t n = warning ? strlen(err) : 0;

    if (st == KL_OK) {
        return kl_node_check_groups(c, &data, err, err_len);
    }
    (void)snprintf(err + n, err_len - n, "%s%s", n == 0 ? "" : "; ", why);
    return warning ? KL_OK : st;
}

/* ---- warnings ---- */

struct named_file {
    const char *key;
    const char *path; /* Empty if the file is not configured. */
    enum kl_guard guard;
};
enum { FILES_N = 7 };

/* Warns about files that other users can read or replace. This is not an error, so that an existing
 * installation keeps starting; only --dev refuses such files. */
static void warn_of_others(const struct named_file files[FILES_N], uid_t owner,
                           void (*fn)(void *arg, const char *line), void *arg)
{
    char told[LINE_LEN] = "";
    char why[LINE_LEN];
    char line[LINE_LEN + 128];

    for (size_t i = 0; i < FILES_N; i++) {
        if (files[i].path[0] == 0 ||
            kl_file_guard(files[i].path, files[i].guard, owner, why, sizeof why) != KL_FORBIDDEN ||
            strcmp(why, told) == 0) {
            continue;
        }
        (void)snprintf(line, sizeof line, "%s: protect %s from other users (chown, chmod)", why,
                       files[i].key);
        (void)snprintf(told, sizeof told, "%s", why);
        fn(arg, line);
    }
}

static void warn_of_files(const struct kl_config *c, const char *path,
                          void (*fn)(void *arg, const char *line), void *arg)
{
    const struct named_file files[FILES_N] = {
        {"the configuration", path, KL_GUARD_CHANGE},
        {"ca_file", c->ca_file, KL_GUARD_CHANGE},
        {"cert_file", c->cert_file, KL_GUARD_CHANGE},
        {"key_file", c->key_file, KL_GUARD_READ},
        {"seal_file", c->seal_file, KL_GUARD_READ},
        {"geography_key_file", c->geography_key_file, KL_GUARD_READ},
        {"data_dir", c->data_dir, KL_GUARD_READ},
    };
    struct stat s;
    /* Judge the files from the view of the user who owns data_dir, because root may be running the
     * check. */
    uid_t owner = stat(c->data_dir, &s) == 0 ? s.st_uid : geteuid();

    warn_of_others(files, owner, fn, arg);
}

/* Warns about a region that has groups in the data directory but no serving node in the
 * configuration, because its vaults would silently become unavailable. An unreadable data directory
 * is reported elsewhere. */
static void warn_of_regions(const struct kl_config *c, void (*fn)(void *arg, const char *line),
                            void *arg)
{
    struct kl_datadir data = {.lock_fd = -1};
    char line[LINE_LEN];

    if (kl_datadir_peek(c->data_dir, c->cluster, kl_config_self(c)->id, &data, line, sizeof line) !=
        KL_OK) {
        return;
    }
    for (unsigned i = 0; i < KL_REGIONS_MAX; i++) {
        bool has_log = false;

        for (unsigned id = i + 1; id < KL_GROUPS_MAX && !has_log; id += KL_REGIONS_MAX) {
            has_log = data.opened[id] && has_files(c->data_dir, id);
        }
        if (has_log && kl_topology_home(c, (uint16_t)(i + 1)) == NULL) {
            (void)snprintf(line, sizeof line,
                           "region %u%s%s has no node in the configuration that serves vaults, so "
                           "its vaults in %s are unavailable; add a node of that region to the "
                           "configuration again (a removed node is enough)",
                           i + 1, i < c->regions_n ? ", " : "",
                           i < c->regions_n ? c->regions[i].name : "", c->data_dir);
            fn(arg, line);
        }
    }
}

/* Warns now about an unusable backup_dir or backup_command, instead of when the first scheduled
 * backup fails. */
static void warn_of_backups(const struct kl_config *c, void (*fn)(void *arg, const char *line),
                            void *arg)
{
    const char *command = c->backup_command;
    char why[LINE_LEN];
    char line[LINE_LEN + 128];

    if (c->backup_dir[0] != 0 && command[0] == 0 && access(c->backup_dir, W_OK | X_OK) != 0) {
        (void)snprintf(line, sizeof line, "backup_dir %s: %s; scheduled backups will fail",
                       c->backup_dir, strerrordesc_np(errno));
        fn(arg, line);
    }
    /* A command without a slash is looked up in PATH, and is not checked here. */
    if (strchr(command, '/') != NULL && access(command, X_OK) != 0) {
        (void)snprintf(line, sizeof line, "backup_command %s: %s; scheduled backups will fail",
                       command, strerrordesc_np(errno));
        fn(arg, line);
    } else if (command[0] != 0 && kl_file_guard(command, KL_GUARD_CHANGE, geteuid(), why,
                                                sizeof why) == KL_FORBIDDEN) {
        (void)snprintf(line, sizeof line,
                       "%s: protect backup_command from other users (chown, chmod)", why);
        fn(arg, line);
    }
}

/* Warns if the HTTPS certificate lacks a host name or an alias. Clients verify these names, so
 * HTTPS would fail although the node is ready. */
static void warn_of_https_names(const struct kl_config *c, void (*fn)(void *arg, const char *line),
                                void *arg)
{
    char names[KL_HOST_LIST_SIZE];
    char missing[KL_HOST_LIST_SIZE] = "";
    char line[LINE_LEN + KL_HOST_LIST_SIZE + KL_PATH_MAX];

    if (c->listen_https[0] == '\0' || kl_config_self(c)->witness) {
        return;
    }
    kl_host_names_list(&c->hosts, names);
    for (char *rest = names[0] == '\0' ? NULL : names; rest != NULL;) {
        const char *host = strsep(&rest, ",");
        const size_t used = strlen(missing);

        if (kl_certificate_lacks_host(c->https_cert_file, host)) {
            (void)snprintf(missing + used, sizeof missing - used, "%s%s", used == 0 ? "" : ",",
                           host);
        }
    }
    if (missing[0] != '\0') {
        (void)snprintf(line, sizeof line,
                       "the HTTPS certificate %s lacks the names %s, so HTTPS clients will reject "
                       "it: issue a certificate with these names and set https_cert_file and "
                       "https_key_file",
                       c->https_cert_file, missing);
        fn(arg, line);
    }
}

/* Warns if the HTTPS certificate was overlooked in a change of the CA, and returns true if so. This
 * is no error, because it must not keep a node from dropping a CA whose key has leaked. */
static bool warn_of_https_ca(const struct kl_config *c, void (*fn)(void *arg, const char *line),
                             void *arg)
{
    char line[LINE_LEN + 2 * KL_PATH_MAX];

    if (!https_has_former_ca(c)) {
        return false;
    }
    (void)snprintf(line, sizeof line,
                   "the HTTPS certificate %s comes from a cluster CA that is no longer in %s, so "
                   "HTTPS clients will reject it: copy it to DIR/https.crt in the current CA's "
                   "folder, run kluisd --issue DIR --name https --renew, install the new "
                   "certificate and key, then send SIGHUP to kluisd",
                   c->https_cert_file, c->ca_file);
    fn(arg, line);
    return true;
}

void kl_node_warn(const struct kl_config *config, const char *path,
                  void (*fn)(void *arg, const char *line), void *arg)
{
    Kluis__Peer__Introduction *stored = kl_cluster_file_read(config->data_dir);

    if (stored != NULL) {
        kl_cluster_file_compare(config->regions, config->regions_n, stored->topology, fn, arg);
        kl_cluster_file_compare_nodes(config, stored, fn, arg);
    } else if (kl_node_file_governs(config)) {
        kl_topology_warn(config, fn, arg);
        warn_of_regions(config, fn, arg);
    } else if (kl_config_joins(config) && kl_cluster_file_exists(config->data_dir)) {
        fn(arg, "the file cluster in data_dir is damaged or unreadable, so the node starts only if "
                "join names a running member");
    }
    kl_introduction_free(stored);
    warn_of_files(config, path, fn, arg);
    warn_of_backups(config, fn, arg);
    warn_of_https_names(config, fn, arg);
    (void)warn_of_https_ca(config, fn, arg);
}

uint64_t kl_node_certificate_days(const struct kl_node *node)
{
    const uint64_t now_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);
    const uint64_t ends_ms = atomic_load(&node->certificate_ends_ms);

    return now_ms < ends_ms ? (ends_ms - now_ms) / KL_DAY_MS : 0;
}

/* Logs an expiring or expired HTTPS certificate, if HTTPS uses a different certificate than the
 * node. */
static void watch_https(struct kl_node *node, uint64_t now_ms)
{
    const struct kl_config *c = &node->config;
    char line[LINE_LEN] = "";
    enum kl_status st;

    if (node->web_tls == NULL || strcmp(c->https_cert_file, c->cert_file) == 0) {
        return;
    }
    st = kl_validity_check(&node->https, c->https_cert_file, now_ms, line, sizeof line);
    if (line[0] != '\0' &&
        (now_ms < node->https_told_ms ||
         now_ms - node->https_told_ms >= (st == KL_OK ? AGAIN_MS : EXPIRED_MS))) {
        node->https_told_ms = now_ms;
        kl_log(st == KL_OK ? KL_LOG_WARN : KL_LOG_ERROR, "node", "HTTPS: %s", line);
    }
}

void kl_node_watch(struct kl_node *node)
{
    const struct kl_config *c = &node->config;
    const uint64_t now_ms = kl_real_clock.wall_ms(kl_real_clock.ctx);
    char line[LINE_LEN] = "";
    enum kl_status st = kl_certificates_check(&node->certificates, c->cert_file, c->ca_file, now_ms,
                                              line, sizeof line);
    const uint64_t pause_ms = st == KL_OK ? AGAIN_MS : EXPIRED_MS;

    watch_https(node, now_ms);
    if (line[0] == 0 || (st == node->certificates_told && now_ms >= node->certificates_told_ms &&
                         now_ms - node->certificates_told_ms < pause_ms)) {
        return;
    }
    node->certificates_told = st;
    node->certificates_told_ms = now_ms;
    if (st == KL_OK) {
        kl_log(KL_LOG_WARN, "node", "%s", line);
    } else {
        kl_log(KL_LOG_ERROR, "node",
               "%s; this node keeps running, but clients and other nodes reject it until its "
               "certificate is valid",
               line);
    }
}

/* ---- reload ---- */

static void log_warning(void *arg, const char *line)
{
    (void)arg;
    kl_log(KL_LOG_WARN, "node", "%s", line);
}

/* Logs the certificate in use after a reload and whether it changed, so that an operator notices if
 * the renewed files were not installed. */
static void say_certificates(const struct kl_config *c, const struct kl_certificates *old,
                             const struct kl_certificates *now)
{
    const bool same = old->own.from_ms == now->own.from_ms &&
                      old->own.until_ms == now->own.until_ms &&
                      old->ca.until_ms == now->ca.until_ms &&
                      old->intermediates.until_ms == now->intermediates.until_ms;
    char from[KL_DATE_LEN];
    char until[KL_DATE_LEN];
    char ca[KL_DATE_LEN] = "";

    kl_validity_date(now->own.from_ms, from);
    kl_validity_date(now->own.until_ms, until);
    if (now->ca.until_ms != 0) {
        kl_validity_date(now->ca.until_ms, ca);
    }
    kl_log(KL_LOG_INFO, "node",
           "%s certificate in use file=%s from=\"%s\" until=\"%s\" ca_file=%s ca_until=\"%s\"",
           same ? "same" : "new", c->cert_file, from, until, c->ca_file, ca);
}

/* Applies the reloaded settings of the dispatcher, which takes ownership of `auth`. */
static void configure_dispatch(struct kl_node *node, const struct kl_config *config,
                               struct kl_auth *auth)
{
    kl_dispatch_set_auth(node->dispatch, auth);
    kl_dispatch_set_slow(node->dispatch, config->slow_call_ms);
    kl_dispatch_set_read_leases(node->dispatch, config->read_leases);
    /* A changed election timeout applies only after a restart. */
    kl_emergency_configure(node->dispatch, config->emergency_reads_ms,
                           node->config.election_timeout_ms);
}

/* Records the HTTPS certificate of a reload, and logs what is wrong with it. */
static void adopt_https(struct kl_node *node, const struct kl_config *config,
                        const struct kl_validity *validity)
{
    warn_of_https_names(config, log_warning, NULL);
    atomic_store(&node->https_untrusted,
                 node->web_tls != NULL && warn_of_https_ca(config, log_warning, NULL));
    node->https = *validity;
    node->https_told_ms = 0;
}

/* Refuses to replace a valid HTTPS certificate with one that would take the node out of service. */
static enum kl_status read_next_https(const struct kl_node *node, const struct kl_config *config,
                                      struct kl_validity *out, char *err, size_t err_len)
{
    const uint64_t now_ms = kl_clock_wall_ms(&kl_real_clock);
    const enum kl_status st =
        kl_validity_read(config->https_cert_file, config->ca_file, out, err, err_len);

    if (st != KL_OK || atomic_load(&node->https_ends_ms) <= now_ms) {
        return st;
    }
    return kl_validity_check(out, config->https_cert_file, now_ms, err, err_len);
}

/* All new objects are created before any old one is replaced, so a failed reload changes
 * nothing. */
enum kl_status kl_node_reload(struct kl_node *node, const struct kl_config *config, char *err,
                              size_t err_len)
{
    struct kl_certificates certificates;
    struct kl_validity https = {0, 0};
    struct contexts tls = {NULL, NULL, NULL};
    struct kl_auth *auth = NULL;
    struct kl_log_sink *sink = NULL;
    /* Check against the running client_address, because a changed one applies only after a
     * restart. */
    enum kl_status st = read_certificates(config, kl_config_self(&node->config)->client_address,
                                          &certificates, err, err_len);

    if (st == KL_OK) {
        st = kl_certificates_compare(&node->certificates, &certificates, config->cert_file,
                                     config->ca_file, err, err_len);
    }
    if (st == KL_OK) {
        st = read_next_https(node, config, &https, err, err_len);
    }
    if (st == KL_OK) {
        st = open_tls(config, &tls, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_node_next_start(node, config, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_log_sink_new(kl_config_log(config), &sink, err, err_len);
    }
    if (st == KL_OK) {
        st = kl_auth_new(config->principals, config->principals_n, &auth);
        if (st != KL_OK) {
            (void)snprintf(err, err_len, "cannot load the [principal] sections: %s",
                           kl_status_info(st)->text);
        }
    }
    if (st != KL_OK) {
        close_tls(&tls);
        kl_log_sink_free(sink);
        return st;
    }
    kl_tls_renew(node->client_tls, tls.client);
    kl_tls_renew(node->peer_tls, tls.peer);
    if (node->web_tls != NULL && tls.web != NULL) {
        kl_tls_renew(node->web_tls, tls.web);
    } else {
        kl_tls_free(tls.web); /* A newly configured listen_https applies only after a restart. */
    }
    configure_dispatch(node, config, auth);
    kl_node_trust_proxies(node->net, config);
    kl_log_set_level(config->log_level);
    kl_log_sink_take(sink);
    /* Store the new paths, so that the expiry warnings of kl_node_watch() name the right files. */
    memcpy(node->config.cert_file, config->cert_file, sizeof config->cert_file);
    memcpy(node->config.ca_file, config->ca_file, sizeof config->ca_file);
    memcpy(node->config.https_cert_file, config->https_cert_file, sizeof config->https_cert_file);
    if (!node->temporary) {
        kl_webhooks_configure(node->webhooks, config);
    }
    kl_join_configure(node->join, config);
    if (node->seal_manager != NULL) {
        kl_backups_configure(node->backups, config);
        kl_seal_manager_configure(node->seal_manager, config);
    }
    adopt_https(node, config, &https);
    say_certificates(config, &node->certificates, &certificates);
    node->certificates = certificates;
    node->certificates_told_ms = 0;
    publish_ends(node);
    return KL_OK;
}
