/* Writes the configurations, the notes and the summary of a new cluster; see layout.h. */
#include "server/setup/layout.h"

#include "common/names.h"
#include "common/text.h"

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

static struct address client_address(const struct kl_layout *l, const struct kl_layout_node *node)
{
    return address_of(node->host, l->temporary ? KL_LAYOUT_TEMPORARY_PORT : KL_LAYOUT_CLIENT_PORT);
}

/* Appends the listen addresses. A node with a DNS name listens on all addresses, because Debian's
 * /etc/hosts maps a machine's own name to a loopback address. */
static enum kl_status put_listeners(const struct kl_layout_node *node, bool https,
                                    struct kl_buf *out)
{
    const char *host = kl_layout_is_address(node->host) ? node->host : "0.0.0.0";
    enum kl_status st = kl_buf_printf(out, "listen_client = %s\nlisten_peer = %s\n",
                                      address_of(host, KL_LAYOUT_CLIENT_PORT).text,
                                      address_of(host, KL_LAYOUT_PEER_PORT).text);

    if (st == KL_OK && https) {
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
    const bool https = kl_layout_has_https(l) && !node->witness;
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
        st = l->shares ? kl_buf_printf(out, "seal_file = off\n")
                       : kl_buf_printf(out, "seal_file = %s/seal\n", files);
    }
    if (st == KL_OK && https) {
        st = kl_buf_printf(out, "https_cert_file = %s/https.crt\nhttps_key_file = %s/https.key\n",
                           files, files);
    }
    return st == KL_OK && !l->temporary ? put_listeners(node, https, out) : st;
}

static enum kl_status put_saved_token(const struct kl_principal *token, struct kl_buf *out)
{
    char digest[2 * sizeof token->token_sha256 + 1];
    const char *separator = "";
    uint64_t left = token->permission_mask;
    uint64_t star = 0;
    enum kl_status st = kl_permissions_parse("*", &star);

    kl_hex_encode(token->token_sha256, sizeof token->token_sha256, digest);
    if (st == KL_OK) {
        st = kl_buf_printf(
            out,
            "\n# This static token comes from the backup. Enable it if you still trust it.\n"
            "#[principal %s]\n#token_sha256 = %s\n#rights = ",
            token->name, digest);
    }
    if (st == KL_OK && (left & star) == star) {
        st = kl_buf_put_u8(out, '*');
        left &= ~star;
        separator = ", ";
    }
    for (unsigned bit = 0; st == KL_OK && bit < 64; bit++) {
        if ((left >> bit & 1) != 0) {
            st = kl_buf_printf(out, "%s%s", separator, kl_permission_name((enum kl_permission)bit));
            separator = ", ";
        }
    }
    return st == KL_OK ? kl_buf_put_u8(out, '\n') : st;
}

/* Returns true if the configurations offer static token i of the backup. */
static bool offers_token(const struct kl_layout *l, size_t i)
{
    return !l->temporary && strcmp(l->saved->tokens[i].name, KL_RESTORE_PRINCIPAL) != 0;
}

static enum kl_status put_tokens(const struct kl_layout *l, struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(
        out,
        "\n# The static token in operator.token has every permission except purging. Reduce its "
        "rights\n# to cluster/read once %s.\n[principal %s]\ntoken_sha256 = %s\nrights = *\n",
        l->saved == NULL ? "`kluis operator init` has created an administrator"
                         : "an administrator can log in",
        l->saved == NULL ? "operator" : KL_RESTORE_PRINCIPAL, l->token_sha256);

    for (size_t i = 0; st == KL_OK && l->saved != NULL && i < l->saved->tokens_n; i++) {
        st = offers_token(l, i) ? put_saved_token(&l->saved->tokens[i], out) : KL_OK;
    }
    return st;
}

enum kl_status kl_layout_config(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(
        out,
        "# The configuration of node %s. Only the section [this] differs between the nodes.\n"
        "# kluisd(8) describes every key.\n\n"
        "[cluster]\nname = %s\n",
        l->nodes[i].name, l->cluster);

    if (st == KL_OK) {
        st = l->saved != NULL ? kl_buf_printf(out, "%s", l->saved->settings)
                              : kl_buf_printf(out, "geography = %s\nsubscription = %s\n",
                                              l->geography, l->subscription);
    }
    st = st == KL_OK && l->domain != NULL ? kl_host_names_config(&l->hosts, out) : st;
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
        if (st == KL_OK && l->regions[r].saved != NULL) {
            st = kl_buf_printf(out, "geography = %s\nshards = %u\n", l->regions[r].saved->geography,
                               l->regions[r].saved->shards);
        }
    }
    for (size_t n = 0; st == KL_OK && n < l->nodes_n; n++) {
        const struct kl_layout_node *node = &l->nodes[n];

        st = kl_buf_printf(
            out, "\n[node %s]\nid = %llu\nregion = %s\nclient_address = %s\npeer_address = %s\n%s",
            node->name, (unsigned long long)node->id, l->regions[node->region].name,
            client_address(l, node).text, address_of(node->host, KL_LAYOUT_PEER_PORT).text,
            node->witness ? "witness = yes\n" : "");
    }
    return st == KL_OK ? put_tokens(l, out) : st;
}

/* Appends `before`, the quoted path of the cluster's folder, and `after`. */
static enum kl_status put_path(const struct kl_layout *l, const char *before, const char *after,
                               struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(out, "%s", before);

    st = st == KL_OK ? kl_text_put_shell_word(out, l->dir) : st;
    return st == KL_OK ? kl_buf_printf(out, "%s", after) : st;
}

/* Appends the command that creates the data directory of node i, without its --config. */
static enum kl_status put_first_command(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    enum kl_status st;

    if (l->saved == NULL || i != l->first) {
        return kl_buf_printf(out, "kluisd %s", l->saved == NULL ? "--init" : "--join");
    }
    st = kl_buf_printf(out, "kluisd restore --replace-nodes --from ");
    if (st == KL_OK && !kl_layout_is_local(l)) {
        return kl_buf_printf(out, "READABLE-COPY-OF-" KL_LAYOUT_BACKUP);
    }
    st = st == KL_OK ? put_path(l, "", "/", out) : st;
    return st == KL_OK ? kl_buf_printf(out, "%s/" KL_LAYOUT_BACKUP, l->nodes[i].name) : st;
}

/* Appends the commands that start node i. */
static enum kl_status put_commands(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    const char *name = l->nodes[i].name;
    const char *host = l->nodes[i].host;
    const bool ipv6 = strchr(host, ':') != NULL;
    char after[3 * KL_LAYOUT_HOST_MAX + 3 * KL_LOCATION_MAX];
    enum kl_status st = KL_OK;

    if (kl_layout_is_local(l)) {
        (void)snprintf(after, sizeof after, "/%s/kluisd.conf\n", name);
        if (!l->temporary) {
            st = kl_buf_printf(out, "  ");
            st = st == KL_OK ? put_first_command(l, i, out) : st;
            st = st == KL_OK ? put_path(l, " --config ", after, out) : st;
        }
        return st == KL_OK ? put_path(l, "  kluisd --config ", after, out) : st;
    }
    /* Without a terminal, the shares would be shown while they are typed. */
    (void)snprintf(after, sizeof after, "/%s root@%s%s%s:\n  ssh %sroot@%s kluis-install-node %s\n",
                   name, ipv6 ? "[" : "", host, ipv6 ? "]" : "", l->shares ? "-t " : "", host,
                   name);
    return put_path(l, "  scp -rp ", after, out);
}

static enum kl_status put_destinations(const struct kl_layout *l, size_t i, struct kl_buf *out)
{
    const struct kl_layout_node *node = &l->nodes[i];
    const bool https = kl_layout_has_https(l) && !node->witness;
    enum kl_status st =
        kl_buf_printf(out,
                      "\nkluis-install-node does the following, which you can also do by hand:\n\n"
                      "1. It copies these files to /etc/kluis.\n"
                      "   - Owner root, mode 0644: kluisd.conf, ca.crt, %s.crt%s\n"
                      "   - Owner kluis, mode 0600: %s.key%s%s\n"
                      "2. As the user kluis, it runs: ",
                      node->name, https ? ", https.crt" : "", node->name,
                      https ? ", https.key" : "", node->witness || l->shares ? "" : ", seal");

    st = st == KL_OK ? put_first_command(l, i, out) : st;
    if (st != KL_OK) {
        return st;
    }
    return kl_buf_printf(
        out,
        " --config /etc/kluis/kluisd.conf\n"
        "3. It runs: systemctl enable --now kluisd\n\n"
        "To replace a lost machine of a running cluster, add --join to kluis-install-node, and\n"
        "then run kluis cluster replace-node. First update these files to match the running\n"
        "nodes, because an old kluisd.conf makes operator.token valid again on this node.\n\n"
        "Allow TCP port %d from the other nodes, port %d from monitoring, and port %d%s from "
        "clients.\n",
        KL_LAYOUT_PEER_PORT, KL_LAYOUT_METRICS_PORT, KL_LAYOUT_CLIENT_PORT,
        https ? " and port 7443" : "");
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

    st = st == KL_OK ? put_commands(l, i, out) : st;
    return st == KL_OK && !local ? put_destinations(l, i, out) : st;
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
            st = kl_buf_printf(out, "%s%s", separator, client_address(l, &l->nodes[i]).text);
            separator = ",";
        }
    }
    st = st == KL_OK ? put_path(l, "'\nexport KLUIS_CA_FILE=", "/ca/ca.crt\n", out) : st;
    if (st == KL_OK && l->temporary) {
        /* The token must not yield to the user's login, which is for the real cluster. */
        return put_path(l, "export KLUIS_TOKEN_FILE=", "/operator.token\n", out);
    }
    /* client/lib/settings.c explains the "/./". */
    st = st == KL_OK
             ? put_path(l,
                        "# While these two are equal, kluis login takes precedence over the "
                        "token.\nexport KLUIS_TOKEN_FILE=",
                        "/./operator.token\n", out)
             : st;
    return st == KL_OK ? put_path(l, "export KLUIS_TOKEN_FALLBACK=", "/./operator.token\n", out)
                       : st;
}

static enum kl_status put_restore_notes(const struct kl_layout *l, struct kl_buf *out)
{
    const char *heading =
        "\nThese static tokens may have been retired or stolen since the backup, so they are\n"
        "commented out. Enable those that you still trust in every kluisd.conf:\n";
    enum kl_status st = kl_buf_printf(
        out,
        "\nNode %s restores the backup, and the others join it. The old nodes must never run "
        "again.\n"
        "The CA is new, so give ca/ca.crt to the clients. A backup lacks the keys of [this], such "
        "as\n"
        "backup_dir, webhook_destinations and pkcs11_module; add those that you used.\n"
        "The certificates name a load balancer only if you gave it with --hosts.\n",
        l->nodes[l->first].name);

    for (size_t i = 0; st == KL_OK && i < l->saved->tokens_n; i++) {
        if (offers_token(l, i)) {
            st = kl_buf_printf(out, "%s  [principal %s]\n", heading, l->saved->tokens[i].name);
            heading = "";
        }
    }
    return st;
}

static enum kl_status put_temporary_summary(const struct kl_layout *l, struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(out, "\nStart the temporary node:\n\n");

    st = st == KL_OK ? put_commands(l, 0, out) : st;
    if (st == KL_OK) {
        st = put_path(l, "\nUse it from another shell:\n\n  . ",
                      "/env\n  kluis vault backup --name NAME --file FILE\n", out);
    }
    return st == KL_OK ? put_path(l, "\nThen stop it and delete ",
                                  ", which gives access to every secret.\n", out)
                       : st;
}

static enum kl_status put_cluster_summary(const struct kl_layout *l, struct kl_buf *out)
{
    enum kl_status st =
        kl_buf_printf(out, "The files of the cluster %s are in %s.\n\n", l->cluster, l->dir);

    for (size_t i = 0; st == KL_OK && i < l->nodes_n; i++) {
        const struct kl_layout_node *node = &l->nodes[i];
        const struct kl_layout_region *r = &l->regions[node->region];

        st = kl_buf_printf(out, "  %s at %s: %s %llu in region %s%s%s\n", node->name, node->host,
                           node->witness ? "witness, node" : "node", (unsigned long long)node->id,
                           r->name, r->pair[0] == '\0' ? "" : ", which is paired with ", r->pair);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(out,
                           "\nStart each node as the README.txt in its folder says. For %s:\n\n",
                           l->nodes[l->first].name);
    }
    st = st == KL_OK ? put_commands(l, l->first, out) : st;
    if (st == KL_OK) {
        st =
            put_path(l, "\nThen check the cluster:\n\n  . ", "/env\n  kluis cluster status\n", out);
    }
    st = st == KL_OK && l->saved != NULL ? put_restore_notes(l, out) : st;
    if (st == KL_OK && kl_layout_has_https(l)) {
        st =
            kl_buf_printf(out,
                          "\nFor HTTPS, point the DNS names *.vault, management, login and graph "
                          "below\n%s at the nodes that are not witnesses, or at a load balancer.\n",
                          l->hosts.domain);
    }
    if (st == KL_OK) {
        st = kl_buf_printf(out,
                           "\nKeep this folder safe. Without the %s, the data and the backups "
                           "cannot be decrypted.\n",
                           l->shares ? "shares" : "file seal");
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

enum kl_status kl_layout_summary(const struct kl_layout *l, struct kl_buf *out)
{
    const enum kl_status st =
        l->temporary ? put_temporary_summary(l, out) : put_cluster_summary(l, out);

    return st == KL_OK && l->shares
               ? kl_buf_printf(
                     out, "\nOnce every node runs, enter the shares with: kluis operator unseal\n")
               : st;
}
