/*
 * Members of resource manager documents that have no effect in kluis, but that clients compare with
 * what they wrote. A resource stores them as pairs of a path and a text. One table lists them all:
 * the gateway reads and shows the members in it, and the handlers store no others.
 */
#ifndef KL_HANDLERS_VAULTS_WRITTEN_H
#define KL_HANDLERS_VAULTS_WRITTEN_H

#include "server/handlers/parts.h"

#define KL_WRITTEN_ROLE "properties.roleDefinitionId"

/* Limits of the storage permissions in an access policy. They also have no effect, but are stored
 * as a separate list. */
enum { KL_STORAGE_WORDS_MAX = 64, KL_STORAGE_WORD_MAX = 32 };

enum kl_written_kind { KL_WRITTEN_OF_VAULT, KL_WRITTEN_OF_GROUP, KL_WRITTEN_OF_ASSIGNMENT };

struct kl_written_member {
    enum kl_written_kind kind;
    const char *path; /* path in the resource's JSON document, with dots between the names */
    size_t max;       /* maximum length of the value, in bytes */
    /* allowed values, compared case-insensitively; if there are none, any text is allowed */
    const char *choices[2];
};

/* Returns the table, which ends with a row whose path is NULL. */
const struct kl_written_member *kl_written_members(void);
/* Returns true if the member can have this value. */
bool kl_written_fits(const struct kl_written_member *member, const char *value);

/* Validates the ARM properties of a request that kluis stores only to return them to clients.
 * Sets *out and *n_out to the properties to store, using `list` as their storage. */
KL_MUST_USE enum kl_status kl_written_take(struct kl_call *call, enum kl_written_kind kind,
                                           size_t n, Kluis__V1__Tag *const *from,
                                           struct kl_tag_list *list, size_t *n_out,
                                           Kluis__Store__Tag ***out);

/* Returns the caller as an author, whose name is borrowed from the call. */
Kluis__Store__Author kl_written_author(const struct kl_call *call);

#endif
