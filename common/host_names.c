/* Looks up and lists the host names of the HTTPS gateway; see host_names.h. */
#include "common/host_names.h"

#include "common/concat.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

const char *kl_front_label(enum kl_front front)
{
    static const char *const labels[KL_FRONTS_N] = {[KL_FRONT_VAULT] = "vault",
                                                    [KL_FRONT_MANAGEMENT] = "management",
                                                    [KL_FRONT_LOGIN] = "login",
                                                    [KL_FRONT_GRAPH] = "graph"};

    return labels[front];
}

void kl_host_names_add_microsoft(struct kl_host_names *names)
{
    /* az and PowerShell name management.core.windows.net as the audience of their tokens. */
    static const char aliases[KL_FRONTS_N][KL_ALIASES_MAX + 1] = {
        [KL_FRONT_VAULT] = "vault.azure.net",
        [KL_FRONT_MANAGEMENT] = "management.azure.com,management.core.windows.net",
        [KL_FRONT_LOGIN] = "login.microsoftonline.com,login.windows.net",
        [KL_FRONT_GRAPH] = "graph.microsoft.com",
    };

    memcpy(names->aliases, aliases, sizeof names->aliases);
}

/* ---- single names ---- */

static struct kl_host host_named(enum kl_front front, bool is_alias, const char *name, size_t len)
{
    struct kl_host host = {.front = front, .is_alias = is_alias};

    memcpy(host.name, name, len);
    return host;
}

/* Takes the next name from a list of an API's aliases. Returns false at the end of the list. */
static bool next_alias(const char **list, enum kl_front front, struct kl_host *out)
{
    const size_t len = strcspn(*list, ",");

    if (len == 0) {
        return false;
    }
    *out = host_named(front, true, *list, len);
    *list += len + ((*list)[len] == ',');
    return true;
}

struct kl_host kl_host_of(const struct kl_host_names *names, enum kl_front front, bool alias)
{
    const char *label = kl_front_label(front);
    const size_t label_len = strlen(label);
    const char *aliases = names->aliases[front];
    struct kl_host host;

    if (!alias || !next_alias(&aliases, front, &host)) {
        host = host_named(front, false, label, label_len);
        host.name[label_len] = '.';
        memcpy(host.name + label_len + 1, names->domain, strlen(names->domain));
    }
    return host;
}

void kl_host_audience(const struct kl_host_names *names, enum kl_front front,
                      char out[KL_AUDIENCE_MAX])
{
    (void)kl_concat(out, KL_AUDIENCE_MAX,
                    KL_PARTS("https://", kl_front_label(front), ".", names->domain));
}

/* A position in the sequence of all names. Each API's aliases precede its name under the domain. */
struct cursor {
    unsigned front;
    const char *aliases; /* The remaining aliases of `front`, or NULL before its first name. */
};

static bool next_host(const struct kl_host_names *names, struct cursor *at, struct kl_host *out)
{
    const enum kl_front front = (enum kl_front)at->front;

    if (at->front == KL_FRONTS_N || names->domain[0] == '\0') {
        return false;
    }
    at->aliases = at->aliases == NULL ? names->aliases[front] : at->aliases;
    if (!next_alias(&at->aliases, front, out)) {
        *out = kl_host_of(names, front, false);
        *at = (struct cursor){.front = at->front + 1};
    }
    return true;
}

bool kl_host_find(const struct kl_host_names *names, struct kl_bytes name, struct kl_host *out)
{
    struct cursor at = {0};
    struct kl_host host;

    while (next_host(names, &at, &host)) {
        if (strlen(host.name) == name.len &&
            strncasecmp(host.name, (const char *)name.ptr, name.len) == 0) {
            *out = host;
            return true;
        }
    }
    return false;
}

const char *kl_host_find_url(const struct kl_host_names *names, const char *url,
                             struct kl_host *out)
{
    static const char scheme[] = "https://";
    size_t len;

    if (strncasecmp(url, scheme, strlen(scheme)) != 0) {
        return NULL;
    }
    url += strlen(scheme);
    len = strcspn(url, ":/ ");
    if (!kl_host_find(names, kl_bytes_of(url, len), out)) {
        return NULL;
    }
    url += len;
    return url[0] == ':' ? url + 1 + strspn(url + 1, "0123456789") : url;
}

/* ---- all names ---- */

/* Returns true if `host` has the form of a vault's host name under `suffix`. */
static bool is_vault_under(const struct kl_host *host, const struct kl_host *suffix)
{
    const char *dot = strchr(host->name, '.');

    return suffix->front == KL_FRONT_VAULT && dot != NULL && strcmp(dot + 1, suffix->name) == 0;
}

bool kl_host_names_conflict(const struct kl_host_names *names, struct kl_host *alias,
                            struct kl_host *other)
{
    for (struct cursor a = {0}; next_host(names, &a, alias);) {
        for (struct cursor b = {0}; alias->is_alias && next_host(names, &b, other);) {
            if (other->front != alias->front &&
                (strcmp(alias->name, other->name) == 0 || is_vault_under(alias, other) ||
                 is_vault_under(other, alias))) {
                return true;
            }
        }
    }
    return false;
}

void kl_host_names_list(const struct kl_host_names *names, char out[KL_HOST_LIST_SIZE])
{
    struct kl_host host;
    size_t len = 0;

    out[0] = '\0';
    for (struct cursor at = {0}; next_host(names, &at, &host);) {
        struct kl_host found;

        /* The name under the domain may have been listed as an alias already. */
        if (kl_host_find(names, kl_bytes_str(host.name), &found) &&
            found.is_alias == host.is_alias) {
            len +=
                (size_t)snprintf(out + len, KL_HOST_LIST_SIZE - len, "%s%s%s", len == 0 ? "" : ",",
                                 host.front == KL_FRONT_VAULT ? "*." : "", host.name);
        }
    }
}

enum kl_status kl_host_names_config(const struct kl_host_names *names, struct kl_buf *out)
{
    enum kl_status st = kl_buf_printf(out, "domain = %s\n", names->domain);

    for (unsigned front = 0; st == KL_OK && front < KL_FRONTS_N; front++) {
        if (names->aliases[front][0] != '\0') {
            st = kl_buf_printf(out, "%s_aliases = %s\n", kl_front_label(front),
                               names->aliases[front]);
        }
    }
    return st;
}
