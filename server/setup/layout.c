/* Reads and checks the nodes and regions of a new cluster; see layout.h. */
#include "server/setup/layout.h"

#include "common/ip.h"
#include "common/names.h"

#include <stdio.h>
#include <string.h>

#define LETTERS_AND_DIGITS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"

/* Copies the text up to the next comma to `out`, and moves *text past that comma. Returns false if
 * the part is empty or does not fit. */
static bool next_part(const char **text, char *out, size_t out_len)
{
    const size_t n = strcspn(*text, ",");

    if (n == 0 || n >= out_len) {
        return false;
    }
    memcpy(out, *text, n);
    out[n] = '\0';
    *text += n + ((*text)[n] == ',');
    return true;
}

static bool is_host_name(const char *host)
{
    const size_t n = strlen(host);

    return n != 0 && strspn(host, LETTERS_AND_DIGITS ".-") == n &&
           strspn(host, "0123456789.") != n && strchr(".-", host[0]) == NULL &&
           strchr(".-", host[n - 1]) == NULL && strstr(host, "..") == NULL;
}

/* Returns NULL if `hosts` is a valid list of hosts, or else the rule that it breaks. */
static const char *check_hosts(const char *hosts)
{
    char host[KL_LAYOUT_HOST_MAX + 1];

    do {
        if (!next_part(&hosts, host, sizeof host)) {
            return "a host must have 1 to 119 characters";
        }
        if (strcmp(host, "0.0.0.0") == 0 || strcmp(host, "::") == 0) {
            return "a host must be a name or an address at which others reach the node";
        }
        if (!kl_layout_is_address(host) && !is_host_name(host)) {
            return "a host must be a DNS name or an IP address, without a port or brackets";
        }
    } while (*hosts != '\0');
    return NULL;
}

bool kl_layout_is_address(const char *host)
{
    struct kl_ip ip;

    return kl_ip_parse(kl_bytes_str(host), &ip) == KL_OK;
}

static struct kl_layout_region *find_region(struct kl_layout *l, const char *name)
{
    for (size_t i = 0; i < l->regions_n; i++) {
        if (strcmp(l->regions[i].name, name) == 0) {
            return &l->regions[i];
        }
    }
    return NULL;
}

/* Returns NULL if the node can be added to the layout, or else the reason why it cannot. */
static const char *check_node(const struct kl_layout *l, const struct kl_layout_node *node)
{
    static const char *const file_names[] = {"ca", "env", "https", "seal"};

    if (l->nodes_n == KL_NODES_MAX) {
        return "a cluster has at most 32 nodes";
    }
    for (size_t i = 0; i < sizeof file_names / sizeof file_names[0]; i++) {
        if (strcmp(node->name, file_names[i]) == 0) {
            return "the names ca, env, https and seal are used for files; choose another name";
        }
    }
    for (size_t i = 0; i < l->nodes_n; i++) {
        if (strcasecmp(l->nodes[i].host, "localhost") == 0 ||
            strcasecmp(node->host, "localhost") == 0) {
            return "a cluster of several nodes cannot have one at localhost; to try a cluster on "
                   "one machine, use 127.0.0.1, 127.0.0.2 and so on";
        }
        if (strcmp(l->nodes[i].name, node->name) == 0) {
            return "another node has this name";
        }
        if (strcasecmp(l->nodes[i].host, node->host) == 0) {
            return "another node has this host; to try a cluster on one machine, use 127.0.0.1, "
                   "127.0.0.2 and so on";
        }
    }
    return NULL;
}

/* Puts the node into its region, which is added if it is new. Returns NULL or the problem. */
static const char *place_node(struct kl_layout *l, struct kl_layout_node *node, const char *region)
{
    struct kl_layout_region *r = find_region(l, region);

    if (r == NULL) {
        if (l->regions_n == KL_REGIONS_MAX) {
            return "a cluster has at most 16 regions";
        }
        r = &l->regions[l->regions_n++];
        *r = (struct kl_layout_region){.witness = node->witness};
        (void)snprintf(r->name, sizeof r->name, "%s", region);
    }
    if (r->witness != node->witness) {
        return "a witness needs a region of its own, at a third site";
    }
    node->region = (size_t)(r - l->regions);
    l->nodes[l->nodes_n++] = *node;
    return NULL;
}

enum kl_status kl_layout_add_node(struct kl_layout *l, const char *text, bool witness, char *err,
                                  size_t err_len)
{
    struct kl_layout_node node = {.id = l->nodes_n + 1, .witness = witness};
    char region[KL_LOCATION_MAX + 1];
    const char *hosts = text;
    const char *problem = NULL;

    if (!next_part(&hosts, node.name, sizeof node.name) ||
        !next_part(&hosts, region, sizeof region) || *hosts == '\0') {
        problem = "give NAME,REGION,HOST, such as n1,west,n1.example.net, with at most 64 "
                  "characters for the name and for the region";
    } else if (kl_location_check(node.name, NULL) != KL_OK ||
               kl_location_check(region, NULL) != KL_OK) {
        problem = "the name and the region must begin with a letter, and have only the characters "
                  "a to z, 0 to 9 and -";
    } else if (snprintf(node.hosts, sizeof node.hosts, "%s", hosts) >= (int)sizeof node.hosts) {
        problem = "the hosts may have at most 1,023 characters in all";
    } else {
        problem = check_hosts(hosts);
    }
    if (problem == NULL) {
        (void)next_part(&hosts, node.host, sizeof node.host);
        problem = check_node(l, &node);
    }
    problem = problem == NULL ? place_node(l, &node, region) : problem;
    if (problem != NULL) {
        (void)snprintf(err, err_len, "--%s %.200s: %s", witness ? "witness" : "node", text,
                       problem);
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

static void pair_regions(struct kl_layout_region *a, struct kl_layout_region *b)
{
    memcpy(a->pair, b->name, sizeof a->pair);
    memcpy(b->pair, a->name, sizeof b->pair);
}

enum kl_status kl_layout_add_pair(struct kl_layout *l, const char *text, char *err, size_t err_len)
{
    char first[KL_LOCATION_MAX + 1];
    const char *second = text;
    struct kl_layout_region *a =
        next_part(&second, first, sizeof first) ? find_region(l, first) : NULL;
    struct kl_layout_region *b = find_region(l, second);

    if (a == NULL || b == NULL || a == b || a->witness || b->witness) {
        (void)snprintf(err, err_len,
                       "--pair %.200s: give two different regions that --node names, such as "
                       "west,east",
                       text);
        return KL_INVALID_ARGUMENT;
    }
    if (a->pair[0] != '\0' || b->pair[0] != '\0') {
        (void)snprintf(err, err_len, "--pair %s: the region %s already has a pair", text,
                       a->pair[0] != '\0' ? a->name : b->name);
        return KL_INVALID_ARGUMENT;
    }
    pair_regions(a, b);
    return KL_OK;
}

static enum kl_status check_names(const struct kl_layout *l, char *err, size_t err_len)
{
    const char *limit = NULL;

    if (kl_location_check(l->cluster, &limit) != KL_OK) {
        (void)snprintf(err, err_len, "--cluster %.200s: %s", l->cluster, limit);
    } else if (kl_location_check(l->geography, &limit) != KL_OK) {
        (void)snprintf(err, err_len, "--geography %.200s: %s", l->geography, limit);
    } else if (l->domain == NULL && l->saved == NULL) {
        (void)snprintf(err, err_len,
                       "--make-cluster needs --domain DOMAIN, such as kluis.example.net; the "
                       "vault prod is then served at prod.vault.DOMAIN");
    } else if (l->domain != NULL &&
               (strlen(l->domain) > KL_DOMAIN_MAX || !is_host_name(l->domain))) {
        (void)snprintf(err, err_len,
                       "--domain %.200s: give a DNS name of at most %d characters, such as "
                       "kluis.example.net",
                       l->domain, KL_DOMAIN_MAX);
    } else {
        return KL_OK;
    }
    return KL_INVALID_ARGUMENT;
}

static enum kl_status share_hosts(struct kl_layout *l, const char *hosts, char *err, size_t err_len)
{
    const char *problem = check_hosts(hosts);

    for (size_t i = 0; problem == NULL && i < l->nodes_n; i++) {
        struct kl_layout_node *node = &l->nodes[i];
        size_t used = strlen(node->hosts);

        used -= node->hosts[used - 1] == ',';
        if (!node->witness && snprintf(node->hosts + used, sizeof node->hosts - used, ",%s",
                                       hosts) >= (int)(sizeof node->hosts - used)) {
            problem = "the hosts of a node may have at most 1,023 characters in all";
        }
    }
    if (problem != NULL) {
        (void)snprintf(err, err_len, "--hosts %.200s: %s", hosts, problem);
        return KL_INVALID_ARGUMENT;
    }
    return KL_OK;
}

static size_t count_loopback(const struct kl_layout *l)
{
    size_t n = 0;

    for (size_t i = 0; i < l->nodes_n; i++) {
        const char *host = l->nodes[i].host;

        n += kl_layout_is_address(host) &&
             (strncmp(host, "127.", 4) == 0 || strcmp(host, "::1") == 0);
    }
    return n;
}

bool kl_layout_is_local(const struct kl_layout *l)
{
    return l->temporary || (l->nodes_n > 1 && count_loopback(l) == l->nodes_n);
}

bool kl_layout_has_https(const struct kl_layout *l)
{
    return l->hosts.domain[0] != '\0' && !l->temporary;
}

enum kl_status kl_layout_finish(struct kl_layout *l, const char *shared_hosts, char *err,
                                size_t err_len)
{
    struct kl_layout_region *homes[KL_REGIONS_MAX];
    const size_t loopback = count_loopback(l);
    size_t homes_n = 0;
    bool paired = false;
    enum kl_status st = check_names(l, err, err_len);

    if (st != KL_OK) {
        return st;
    }
    if (l->domain != NULL) {
        kl_name_fold(l->domain, l->hosts.domain, sizeof l->hosts.domain);
    }
    if (l->microsoft_names) {
        kl_host_names_add_microsoft(&l->hosts);
    }
    for (size_t i = 0; i < l->regions_n; i++) {
        if (!l->regions[i].witness) {
            homes[homes_n++] = &l->regions[i];
            paired = paired || l->regions[i].pair[0] != '\0';
        }
    }
    if (homes_n == 0) {
        (void)snprintf(err, err_len,
                       "--make-cluster needs --node NAME,REGION,HOST for each node, such as --node "
                       "n1,west,n1.example.net");
        return KL_INVALID_ARGUMENT;
    }
    if (loopback != 0 && loopback != l->nodes_n) {
        (void)snprintf(err, err_len,
                       "some nodes have a loopback address, which the other nodes cannot reach; "
                       "use loopback addresses for all nodes or for none");
        return KL_INVALID_ARGUMENT;
    }
    if (homes_n > 2 && !paired && l->saved == NULL) {
        (void)snprintf(err, err_len,
                       "%zu regions hold vaults; name the regions that mirror each other with "
                       "--pair REGION,REGION",
                       homes_n);
        return KL_INVALID_ARGUMENT;
    }
    if (homes_n == 2 && l->saved == NULL) {
        pair_regions(homes[0], homes[1]);
    }
    return shared_hosts == NULL ? KL_OK : share_hosts(l, shared_hosts, err, err_len);
}
