/*
 * The host names under which a cluster serves HTTPS. Each of the four APIs has a name under the
 * cluster's domain, such as login.DOMAIN, and may have aliases, such as login.microsoftonline.com.
 * The name of the vault API is a suffix: the vault NAME is served at NAME.vault.DOMAIN.
 */
#ifndef KL_HOST_NAMES_H
#define KL_HOST_NAMES_H

#include "common/buf.h"
#include "common/limits.h"

#include <stdbool.h>

/* The APIs that the HTTPS gateway serves. */
enum kl_front { KL_FRONT_VAULT, KL_FRONT_MANAGEMENT, KL_FRONT_LOGIN, KL_FRONT_GRAPH };

enum {
    KL_FRONTS_N = KL_FRONT_GRAPH + 1,
    KL_HOST_NAME_SIZE = KL_DOMAIN_MAX + 16, /* Buffer size for one name of an API. */
    /* Buffer size for the text of kl_host_names_list(). A list of vault aliases may double in
     * length, because each name in it gets a wildcard. */
    KL_HOST_LIST_SIZE = KL_FRONTS_N * KL_HOST_NAME_SIZE + (KL_FRONTS_N + 1) * (KL_ALIASES_MAX + 2),
};

/* All names are in lower case. */
struct kl_host_names {
    char domain[KL_DOMAIN_MAX + 1];                /* "" if the cluster serves no HTTPS. */
    char aliases[KL_FRONTS_N][KL_ALIASES_MAX + 1]; /* Lists with commas and no blanks, or "". */
};

/* One name of an API. */
struct kl_host {
    enum kl_front front;
    bool is_alias;
    char name[KL_HOST_NAME_SIZE];
};

/* Returns the first label of an API's name under the domain, such as "login". */
const char *kl_front_label(enum kl_front front);

/* Sets the aliases to the names of Azure's public cloud. */
void kl_host_names_add_microsoft(struct kl_host_names *names);

/* Finds the API that has this name, in any case. A name that is both an alias and the name under
 * the domain counts as an alias. Returns false if no API has it. */
bool kl_host_find(const struct kl_host_names *names, struct kl_bytes name, struct kl_host *out);
/* Finds the API whose name is the host of an HTTPS URL. Returns the part of the URL after the host
 * and any port, or NULL if no API has that name. */
const char *kl_host_find_url(const struct kl_host_names *names, const char *url,
                             struct kl_host *out);
/* Returns an API's name under the domain or, with `alias`, its first alias if it has one. */
struct kl_host kl_host_of(const struct kl_host_names *names, enum kl_front front, bool alias);
/* Writes the "aud" claim of access tokens for an API, which is the same at all of its names. */
void kl_host_audience(const struct kl_host_names *names, enum kl_front front,
                      char out[KL_AUDIENCE_MAX]);

/* Looks for an alias that makes a host name ambiguous: it is also a name of another API, or one of
 * the two names is the name of a vault under the other. Returns false if there is none. */
bool kl_host_names_conflict(const struct kl_host_names *names, struct kl_host *alias,
                            struct kl_host *other);

/* Writes the names that the HTTPS certificate needs, separated by commas. */
void kl_host_names_list(const struct kl_host_names *names, char out[KL_HOST_LIST_SIZE]);
/* Appends the lines of [cluster] that configure these names. */
KL_MUST_USE enum kl_status kl_host_names_config(const struct kl_host_names *names,
                                                struct kl_buf *out);

#endif
