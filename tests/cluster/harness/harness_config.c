/* Writes the configuration files of a test cluster's nodes. */
#include "tests/cluster/harness/harness_impl.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

static FILE *open_config(const struct cluster *c, unsigned i)
{
    FILE *f = fopen(c->nodes[i].config, "w");

    if (f == NULL) {
        harness_die("%s: %s", c->nodes[i].config, strerror(errno));
    }
    (void)fputs("[cluster]\nname = test\n", f);
    return f;
}

static void write_this(FILE *f, const struct cluster *c, const struct cluster_joiner *n,
                       const struct cluster_options *o)
{
    (void)fprintf(f,
                  "[this]\nnode = n%u\ndata_dir = %s\nca_file = %s/ca.crt\ncert_file = %s/n%u.crt\n"
                  "key_file = %s/n%u.key\n",
                  n->id, c->nodes[n->node].data, c->dir, c->dir, n->id, c->dir, n->id);
    if (!n->witness) {
        (void)fprintf(f, "seal_file = %s/seal\n", c->dir);
    }
    (void)fputs(o->this_config == NULL ? "" : o->this_config, f);
}

static void write_node(FILE *f, const struct cluster *c, const struct cluster_joiner *n)
{
    (void)fprintf(f,
                  "[node n%u]\nid = %u\nregion = %s\nclient_address = %s\npeer_address = %s\n"
                  "witness = %s\n",
                  n->id, n->id, n->region, c->nodes[n->node].client_address,
                  c->nodes[n->node].peer_address, n->witness ? "yes" : "no");
}

static void close_config(FILE *f, const struct cluster *c, unsigned i)
{
    (void)fprintf(f,
                  "[principal admin]\ntoken_sha256 = %s\nrights = *, vaults/purge, secrets/purge\n",
                  c->hash);
    if (fclose(f) != 0) {
        harness_die("%s: %s", c->nodes[i].config, strerror(errno));
    }
}

static struct cluster_joiner described(const struct cluster_options *o, unsigned i)
{
    return (struct cluster_joiner){.node = i,
                                   .id = i + 1,
                                   .region = o->region == NULL ? "west" : o->region[i],
                                   .witness = (o->witnesses & 1u << i) != 0};
}

void harness_write_config(struct cluster *c, unsigned i, const struct cluster_options *o)
{
    struct cluster_joiner n = described(o, i);
    FILE *f = open_config(c, i);

    (void)fputs("geography = testland\nsubscription = 00000000-0000-0000-0000-000000000001\n", f);
    if (o->day_ms != 0) {
        (void)fprintf(f, "test_cluster = yes\nday_ms = %llu\n", (unsigned long long)o->day_ms);
    }
    (void)fprintf(f, "%s\n%s\n", o->extra_config == NULL ? "" : o->extra_config,
                  o->regions == NULL ? "" : o->regions);
    write_this(f, c, &n, o);
    for (unsigned k = 0; k < c->n; k++) {
        n = described(o, k);
        write_node(f, c, &n);
    }
    close_config(f, c, i);
}

void harness_write_joiner_config(struct cluster *c, const struct cluster_joiner *j,
                                 const struct cluster_options *o)
{
    FILE *f = open_config(c, j->node);

    write_this(f, c, j, o);
    (void)fprintf(f, "join = %s\n", c->nodes[j->member].peer_address);
    write_node(f, c, j);
    close_config(f, c, j->node);
}
