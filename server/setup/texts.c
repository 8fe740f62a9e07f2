/* Writes the configurations, the notes and the summary of a new cluster; see layout.h. */
#include "server/setup/layout.h"

#include <stdio.h>
#include <string.h>

struct address {
    char text[KL_LAYOUT_HOST_MAX + 16];
};

static struct address address_of(const char *host, int port)
{
    const bool ipv6 = strchr(host, ':') != NULL;
    struct address a;

    (void)snprintf(a.text, sizeof a.text, "%s%s%s:%d", ipv6 ? "[" : "", host, ipv6 ? "]" : "",
                   port);
    return a;
}

/* Appends the listen addresses. A node with a DNS name listens on all addresses, because Debian's
 * /etc/hosts maps a machine's own name to a loopback address. */
static enum kl_status put_listeners(const struct kl_layout_node *node, struct kl_buf *out)
{
    const char *host = kl_layout_is_address(node->host) ? node->host : "0.0.0.0";
    enum kl_status st = kl_buf_printf(out, "listen_client = %s\nlisten_peer = %s\n",
                                      address_of(host, KL_LAYOUT_CLIENT_PORT).text,
                                      address_of(host, KL_LAYOUT_PEER_PORT).text);

    if (st == KL_OK && !node->witness) {
        st = kl_buf_printf(out, "listen_https = %s\n", address_of(host, KL_LAYOUT_HTTPS_PORT).text);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(out,
                           "# Metrics and probes use plain HTTP and require no token.\n"
                           "listen_metrics = %s\n",
                           address_of(host, KL_LAYOUT_METRICS_PORT).text);
    }
    return st;
}

static enum kl_status put_this(const struct kl_layout *l, const struct kl_layout_node *node,
                               struct kl_buf *out)
{
    const bool local = kl_layout_is_local(l);
    char files[KL_PATH_MAX] = "/etc/kluis";
    enum kl_status st;

    if (local && snprintf(files, sizeof files, "%s/%s", l->dir, node->name) >= (int)sizeof files) {
        return KL_TOO_LARGE;
    }
    st = kl_buf_printf(out,
                       "\n[this]\nnode = %s\ndata_dir = %s/data\nca_file = %s/ca.crt\n"
                       "cert_file = %s/%s.crt\nkey_file = %s/%s.key\n",
                       node->name, local ? files : "/var/lib/kluis", files, files, node->name,
                       files, node->name);
    if (st == KL_OK && !node->witness) {
        st = kl_buf_printf(out,
                           "seal_file = %s/seal\nhttps_cert_file = %s/https.crt\n"
                           "https_key_file = %s/https.key\n",
                           files, files, files);
    }
    return st == KL_OK ? put_listeners(node, out) : st;
}

enum kl_status kl_layout_config(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(
        out,
        "# The configuration of node %s. Only the section [this] differs between the nodes.\n"
        "# kluisd(8) describes every key.\n\n"
        "[cluster]\nname = %s\ngeography = %s\nsubscription = %s\n",
        l->nodes[i].name, l->cluster, l->geography, l->subscription);

    st = st == KL_OK ? kl_host_names_config(&l->hosts, out) : st;
    st = st == KL_OK ? put_this(l, &l->nodes[i], out) : st;
    for (size_t r = 0; st == KL_OK && r < l->regions_n; r++) {
        st = kl_buf_printf(
            out, "\n%s[region %s]\n",
            r == 0 ? "# These regions seed the cluster. Change them later with kluis region.\n"
                   : "",
            l->regions[r].name);
        if (st == KL_OK && l->regions[r].pair[0] != '\0') {
            st = kl_buf_printf(out, "pair = %s\n", l->regions[r].pair);
        }
    }
    for (size_t n = 0; st == KL_OK && n < l->nodes_n; n++) {
        const struct kl_layout_node *node = &l->nodes[n];

        st = kl_buf_printf(
            out, "\n[node %s]\nid = %zu\nregion = %s\nclient_address = %s\npeer_address = %s\n%s",
            node->name, n + 1, l->regions[node->region].name,
            address_of(node->host, KL_LAYOUT_CLIENT_PORT).text,
            address_of(node->host, KL_LAYOUT_PEER_PORT).text,
            node->witness ? "witness = yes\n" : "");
    }
    if (st == KL_OK) {
        st = kl_buf_printf(out,
                           "\n# The static token in operator.token has every permission except "
                           "purging. Reduce its rights\n# to cluster/read once `kluis operator "
                           "init` has created an administrator.\n"
                           "[principal operator]\ntoken_sha256 = %s\nrights = *\n",
                           l->token_sha256);
    }
    return st;
}

/* Appends `dir` as one word of a shell command, with quotes if it needs them. */
static enum kl_status put_quoted(const char *dir, struct kl_buf *out)
{
    static const char plain[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
                                "0123456789/._-";
    enum kl_status st;

    if (strspn(dir, plain) == strlen(dir)) {
        return kl_buf_printf(out, "%s", dir);
    }
    st = kl_buf_put_u8(out, '\'');
    for (; st == KL_OK && *dir != '\0'; dir++) {
        st = *dir == '\'' ? kl_buf_printf(out, "'\\''") : kl_buf_put(out, dir, 1);
    }
    return st == KL_OK ? kl_buf_put_u8(out, '\'') : st;
}

/* Appends `before`, the quoted path of the cluster's folder, and `after`. */
static enum kl_status put_path(const struct kl_layout *l, const char *before, const char *after,
                               struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(out, "%s", before);

    st = st == KL_OK ? put_quoted(l->dir, out) : st;
    return st == KL_OK ? kl_buf_printf(out, "%s", after) : st;
}

/* Appends the commands that start the node `name`, whose host is `host`. */
static enum kl_status put_commands(const struct kl_layout *l, const char *name, const char *host,
                                   struct kl_buf *out)
{
    const bool ipv6 = strchr(host, ':') != NULL;
    char after[3 * KL_LAYOUT_HOST_MAX + 3 * KL_LOCATION_MAX];
    enum kl_status st;

    if (kl_layout_is_local(l)) {
        (void)snprintf(after, sizeof after, "/%s/kluisd.conf\n", name);
        st = put_path(l, "  kluisd --init --config ", after, out);
        return st == KL_OK ? put_path(l, "  kluisd --config ", after, out) : st;
    }
    (void)snprintf(after, sizeof after, "/%s root@%s%s%s:\n  ssh root@%s kluis-install-node %s\n",
                   name, ipv6 ? "[" : "", host, ipv6 ? "]" : "", host, name);
    return put_path(l, "  scp -rp ", after, out);
}

static enum kl_status put_destinations(const struct kl_layout_node *node, struct kl_buf *out)
{
    return kl_buf_printf(
        out,
        "\nkluis-install-node does the following, which you can also do by hand:\n\n"
        "1. It copies these files to /etc/kluis.\n"
        "   - Owner root, mode 0644: kluisd.conf, ca.crt, %s.crt%s\n"
        "   - Owner kluis, mode 0600: %s.key%s\n"
        "2. As the user kluis, it runs: kluisd --init --config /etc/kluis/kluisd.conf\n"
        "3. It runs: systemctl enable --now kluisd\n\n"
        "To replace a lost machine of a running cluster, add --join to kluis-install-node, and\n"
        "then run kluis cluster replace-node. First update these files to match the running\n"
        "nodes, because an old kluisd.conf makes operator.token valid again on this node.\n\n"
        "Allow TCP port %d from the other nodes, port %d from monitoring, and port %d%s from "
        "clients.\n",
        node->name, node->witness ? "" : ", https.crt", node->name,
        node->witness ? "" : ", https.key, seal", KL_LAYOUT_PEER_PORT, KL_LAYOUT_METRICS_PORT,
        KL_LAYOUT_CLIENT_PORT, node->witness ? "" : " and port 7443");
}

enum kl_status kl_layout_note(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    const struct kl_layout_node *node = &l->nodes[i];
    const bool local = kl_layout_is_local(l);
    enum kl_status st = kl_buf_printf(
        out, "This folder holds the files of node %s of the kluis cluster %s, at %s.\n%s\n\n%s\n\n",
        node->name, l->cluster, node->host,
        node->witness ? "The node is a witness, so it gets no seal and no HTTPS certificate."
                      : "It includes private keys and the seal, so keep it from other users.",
        local ? "The node uses the files where they are. Initialise it once, and then start it:"
              : "Install the package kluisd on that machine. Then copy the folder and install it:");

    st = st == KL_OK ? put_commands(l, node->name, node->host, out) : st;
    return st == KL_OK && !local ? put_destinations(node, out) : st;
}

enum kl_status kl_layout_env(const struct kl_layout *l, struct kl_buf *out)
{
    const char *separator = "";
    enum kl_status st = kl_buf_printf(out,
                                      "# Source this file to use the cluster %s with the kluis "
                                      "command.\nexport KLUIS_ENDPOINT='",
                                      l->cluster);

    for (size_t i = 0; st == KL_OK && i < l->nodes_n; i++) {
        if (!l->nodes[i].witness) {
            st = kl_buf_printf(out, "%s%s", separator,
                               address_of(l->nodes[i].host, KL_LAYOUT_CLIENT_PORT).text);
            separator = ",";
        }
    }
    st = st == KL_OK ? put_path(l, "'\nexport KLUIS_CA_FILE=", "/ca/ca.crt\n", out) : st;
    return st == KL_OK ? put_path(l, "export KLUIS_TOKEN_FILE=", "/operator.token\n", out) : st;
}

enum kl_status kl_layout_summary(const struct kl_layout *l, struct kl_buf *out)
{
    enum kl_status st =
        kl_buf_printf(out, "The files of the cluster %s are in %s.\n\n", l->cluster, l->dir);

    for (size_t i = 0; st == KL_OK && i < l->nodes_n; i++) {
        const struct kl_layout_node *node = &l->nodes[i];
        const struct kl_layout_region *r = &l->regions[node->region];

        st = kl_buf_printf(out, "  %s at %s: %s %zu in region %s%s%s\n", node->name, node->host,
                           node->witness ? "witness, node" : "node", i + 1, r->name,
                           r->pair[0] == '\0' ? "" : ", which is paired with ", r->pair);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(out,
                           "\nStart each node as the README.txt in its folder says. For %s:\n\n",
                           l->nodes[0].name);
    }
    st = st == KL_OK ? put_commands(l, l->nodes[0].name, l->nodes[0].host, out) : st;
    if (st == KL_OK) {
        st =
            put_path(l, "\nThen check the cluster:\n\n  . ", "/env\n  kluis cluster status\n", out);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(
            out,
            "\nFor HTTPS, point the DNS names *.vault, management, login and graph "
            "below\n%s at the nodes that are not witnesses, or at a load balancer.\n\n"
            "Keep this folder safe. Without the file seal, the data and the backups "
            "cannot be decrypted.\n",
            l->domain);
    }
    if (st == KL_OK && l->microsoft_names) {
        st = kl_buf_printf(
            out,
            "\nThe cluster also serves Microsoft's host names, which the keys *_aliases in "
            "kluisd.conf list.\nClients use them on port 443, so add a load balancer or change "
            "listen_https. Point these names\nat the cluster, and trust its CA, only on "
            "machines that never use Azure itself.\n");
    }
    return st;
}
