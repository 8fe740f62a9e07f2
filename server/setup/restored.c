/* Completes the layout of a restored cluster from its backup; see layout.h. */
#include "server/setup/layout.h"

#include <stdio.h>
#include <string.h>

enum { NODE_TEXT_LEN = 2 * KL_LOCATION_MAX + KL_CONFIG_ADDRESS_LEN + 8 };

/* ---- settings ---- */

/* Copies the value of a key, other than the first, from the saved settings, if they have it. */
static void find_setting(const char *settings, const char *key, const char *suffix, char *out,
                         size_t out_len)
{
    char start[64];
    const int n = snprintf(start, sizeof start, "\n%s%s = ", key, suffix);
    const char *line = strstr(settings, start);

    if (line != NULL) {
        (void)snprintf(out, out_len, "%.*s", (int)strcspn(line + n, "\n"), line + n);
    }
}

static enum kl_status take_host_names(struct kl_layout *l, char *err, size_t err_len)
{
    const char *settings = l->saved->settings;

    find_setting(settings, "domain", "", l->hosts.domain, sizeof l->hosts.domain);
    for (unsigned i = 0; i < KL_FRONTS_N; i++) {
        find_setting(settings, kl_front_label((enum kl_front)i), "_aliases", l->hosts.aliases[i],
                     sizeof l->hosts.aliases[i]);
    }
    if (l->hosts.domain[0] != '\0' && (l->domain != NULL || l->microsoft_names)) {
        (void)snprintf(
            err, err_len,
            "the backup has the domain %s and its aliases; omit --domain and --microsoft-names",
            l->hosts.domain);
        return KL_INVALID_ARGUMENT;
    }
    if (l->domain == NULL &&
        (l->microsoft_names || (!l->saved->has_all_settings && !l->temporary))) {
        (void)snprintf(err, err_len,
                       "the backup records no domain; give the cluster's with --domain DOMAIN");
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

/* ---- nodes ---- */

/* Writes a saved node as the argument of --node. Returns false if that would change its addresses. */
static bool node_text(const struct kl_config_node *n, char out[NODE_TEXT_LEN])
{
    const char *address = n->client_address;
    const char *port = strrchr(address, ':');
    const int len = port == NULL ? 0 : (int)(port - address);
    const int bracket = address[0] == '[';
    char client[KL_CONFIG_ADDRESS_LEN + 8];
    char peer[KL_CONFIG_ADDRESS_LEN + 8];

    (void)snprintf(out, NODE_TEXT_LEN, "%s,%s,%.*s", n->name, n->region, len - 2 * bracket,
                   address + bracket);
    (void)snprintf(client, sizeof client, "%.*s:%d", len, address, KL_LAYOUT_CLIENT_PORT);
    (void)snprintf(peer, sizeof peer, "%.*s:%d", len, address, KL_LAYOUT_PEER_PORT);
    return strcmp(client, address) == 0 && strcmp(peer, n->peer_address) == 0;
}

/* Ends the message in err with the nodes of the backup. */
static enum kl_status refuse_nodes(const struct kl_saved_cluster *saved, char *err, size_t err_len)
{
    for (size_t i = 0; i < saved->nodes_n; i++) {
        const size_t used = strlen(err);
        char text[NODE_TEXT_LEN];

        (void)node_text(&saved->nodes[i], text);
        (void)snprintf(err + used, err_len - used, "%s\n  --%s %s",
                       i == 0 ? ". The old nodes were:" : "",
                       saved->nodes[i].witness ? "witness" : "node", text);
    }
    return KL_INVALID_ARGUMENT;
}

static enum kl_status add_default_nodes(struct kl_layout *l, char *err, size_t err_len)
{
    const struct kl_saved_cluster *saved = l->saved;
    char text[NODE_TEXT_LEN];
    enum kl_status st = KL_OK;

    if (l->temporary) {
        (void)snprintf(text, sizeof text, "temporary,%s,127.0.0.1",
                       saved->topology.regions[saved->topology.groups[0].region].name);
        return kl_layout_add_node(l, text, false, err, err_len);
    }
    for (size_t i = 0; st == KL_OK && i < saved->nodes_n; i++) {
        if (!node_text(&saved->nodes[i], text)) {
            (void)snprintf(err, err_len,
                           "node %s did not use the ports %d and %d of one host; give --node for "
                           "each new machine",
                           saved->nodes[i].name, KL_LAYOUT_CLIENT_PORT, KL_LAYOUT_PEER_PORT);
            return refuse_nodes(saved, err, err_len);
        }
        st = kl_layout_add_node(l, text, saved->nodes[i].witness, err, err_len);
    }
    return st;
}

/* Gives each node the id of the old node with its name, or else one that was never used. */
static void assign_ids(struct kl_layout *l)
{
    const struct kl_saved_cluster *saved = l->saved;
    uint64_t last = saved->last_node_id;

    for (size_t i = 0; i < l->nodes_n; i++) {
        size_t k = 0;

        while (k < saved->nodes_n && strcmp(saved->nodes[k].name, l->nodes[i].name) != 0) {
            k++;
        }
        l->nodes[i].id = k < saved->nodes_n ? saved->nodes[k].id : ++last;
    }
}

/* ---- regions ---- */

/* Returns the index of the region's first node that is no witness, or nodes_n if it has none. */
static size_t first_node_in(const struct kl_layout *l, const char *region)
{
    size_t i = 0;

    while (i < l->nodes_n &&
           (l->nodes[i].witness || strcmp(l->regions[l->nodes[i].region].name, region) != 0)) {
        i++;
    }
    return i;
}

/* Checks the nodes against the saved regions, pairs them, and chooses the node that restores. */
static enum kl_status take_regions(struct kl_layout *l, char *err, size_t err_len)
{
    const struct kl_topology *t = &l->saved->topology;

    for (size_t i = 0; i < l->regions_n; i++) {
        struct kl_layout_region *r = &l->regions[i];

        r->saved = kl_topology_region(t, r->name);
        if (r->saved == NULL) {
            (void)snprintf(err, err_len, "the backup has no region %s; use the old regions",
                           r->name);
            return refuse_nodes(l->saved, err, err_len);
        }
        if (first_node_in(l, r->saved->pair) != l->nodes_n) {
            memcpy(r->pair, r->saved->pair, sizeof r->pair);
        }
    }
    l->first = l->nodes_n;
    for (size_t g = 0; g < t->groups_n; g++) {
        const char *home = t->regions[t->groups[g].region].name;
        const size_t i = first_node_in(l, home);

        if (i == l->nodes_n && !l->temporary) {
            (void)snprintf(err, err_len, "the region %s holds vaults, so it needs a --node", home);
            return refuse_nodes(l->saved, err, err_len);
        }
        l->first = i < l->first ? i : l->first;
    }
    return KL_OK;
}

enum kl_status kl_layout_take_backup(struct kl_layout *l, const struct kl_saved_cluster *saved,
                                     char *err, size_t err_len)
{
    enum kl_status st;

    if (saved->topology.groups_n == 0) {
        (void)snprintf(
            err, err_len,
            "the backup does not record its regions, which needs feature level 14; follow "
            "\"Restoring with your own configuration\" in backup-restore.md");
        return KL_INVALID_ARGUMENT;
    }
    l->saved = saved;
    st = take_host_names(l, err, err_len);
    st = st == KL_OK && l->nodes_n == 0 ? add_default_nodes(l, err, err_len) : st;
    assign_ids(l);
    return st == KL_OK ? take_regions(l, err, err_len) : st;
}
