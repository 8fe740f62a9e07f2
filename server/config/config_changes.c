/* Compares two configurations of a node, and applies the changes that a reload allows. */
#include "server/config/config_parse.h"

#include <stdio.h>
#include <string.h>

/* The keys that a reload applies without a restart. Principals are reloaded too. */
static const char *const live_keys[] = {
    "ca_file",         "cert_file",  "https_cert_file", "https_key_file",
    "key_file",        "log_level",  "backup_dir",      "backup_command",
    "log_to",          "log_format", "log_file",        "log_socket",
    "slow_call",       "seal_file",  "trusted_proxies", "webhook_destinations",
    "emergency_reads", "read_leases"};

struct reporter {
    void (*fn)(void *arg, const char *what, bool live);
    void *arg;
};

static bool is_live(const char *key)
{
    for (size_t i = 0; i < sizeof live_keys / sizeof live_keys[0]; i++) {
        if (strcmp(live_keys[i], key) == 0) {
            return true;
        }
    }
    return false;
}

/* An array of n sections of one type. Each has `size` bytes and its name at offset name_at. */
struct list {
    enum kl_config_section section;
    const char *kind;
    const void *items;
    size_t n, size, name_at;
};

static const char *item(const struct list *l, size_t i)
{
    return (const char *)l->items + i * l->size;
}

static const char *find(const struct list *l, const char *name)
{
    for (size_t i = 0; i < l->n; i++) {
        if (strcmp(item(l, i) + l->name_at, name) == 0) {
            return item(l, i);
        }
    }
    return NULL;
}

static bool differ(enum kl_config_section section, const char *a, const char *b)
{
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);

    for (size_t i = 0; i < n; i++) {
        if (keys[i].section == section &&
            memcmp(a + keys[i].offset, b + keys[i].offset, keys[i].size) != 0) {
            return true;
        }
    }
    return false;
}

static void report(const struct reporter *t, const struct list *l, const char *name,
                   const char *how)
{
    char what[192];

    (void)snprintf(what, sizeof what, "%s %s %s", l->kind, name, how);
    t->fn(t->arg, what, l->section == SECTION_PRINCIPAL);
}

static void compare(const struct reporter *t, const struct list *old, const struct list *now)
{
    for (size_t i = 0; i < now->n; i++) {
        const char *name = item(now, i) + now->name_at;
        const char *before = find(old, name);

        if (before == NULL) {
            report(t, now, name, "added");
        } else if (differ(now->section, before, item(now, i))) {
            report(t, now, name, "changed");
        }
    }
    for (size_t i = 0; i < old->n; i++) {
        const char *name = item(old, i) + old->name_at;

        if (find(now, name) == NULL) {
            report(t, old, name, "removed");
        }
    }
}

static struct list regions(const struct kl_config *c)
{
    return (struct list){SECTION_REGION,     "region",
                         c->regions,         c->regions_n,
                         sizeof *c->regions, offsetof(struct kl_config_region, name)};
}

static struct list nodes(const struct kl_config *c)
{
    return (struct list){SECTION_NODE, "node",           c->nodes,
                         c->nodes_n,   sizeof *c->nodes, offsetof(struct kl_config_node, name)};
}

static struct list principals(const struct kl_config *c)
{
    return (struct list){SECTION_PRINCIPAL,     "principal",
                         c->principals,         c->principals_n,
                         sizeof *c->principals, offsetof(struct kl_principal, name)};
}

void kl_config_changes(const struct kl_config *old, const struct kl_config *now,
                       void (*fn)(void *arg, const char *what, bool live), void *arg)
{
    const struct reporter t = {fn, arg};
    struct list lists[][2] = {
        {regions(old), regions(now)}, {nodes(old), nodes(now)}, {principals(old), principals(now)}};
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);

    for (size_t i = 0; i < n; i++) {
        if ((keys[i].section == SECTION_CLUSTER || keys[i].section == SECTION_THIS) &&
            memcmp((const char *)old + keys[i].offset, (const char *)now + keys[i].offset,
                   keys[i].size) != 0) {
            fn(arg, keys[i].name, is_live(keys[i].name));
        }
    }
    for (size_t i = 0; i < sizeof lists / sizeof lists[0]; i++) {
        compare(&t, &lists[i][0], &lists[i][1]);
    }
}

void kl_config_take_live(struct kl_config *config, const struct kl_config *from)
{
    size_t n;
    const struct kl_config_key *keys = kl_config_keys(&n);

    for (size_t i = 0; i < n; i++) {
        if ((keys[i].section == SECTION_CLUSTER || keys[i].section == SECTION_THIS) &&
            is_live(keys[i].name)) {
            memcpy((char *)config + keys[i].offset, (const char *)from + keys[i].offset,
                   keys[i].size);
        }
    }
    memcpy(config->principals, from->principals, sizeof config->principals);
    config->principals_n = from->principals_n;
}
