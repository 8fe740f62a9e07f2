/*
 * Generates the `run` and `list_page` members of a struct kl_cli_object_kind. They are a macro
 * because the library's functions for secrets, keys and certificates differ only in their types.
 */
#ifndef KL_CLI_OBJECTS_KIND_CALLS_H
#define KL_CLI_OBJECTS_KIND_CALLS_H

#include "client/cli/objects/object.h"
#include "client/cli/util/util.h"

#include <string.h>

/*
 * Defines run() and list_page() for `kind`, which is secret, key or certificate. one_json(cli,
 * object) and row_json(cli, object) convert a single object and a list entry to JSON.
 * list_versions has the signature of kluis_key_list_versions().
 */
#define KL_CLI_KIND_CALLS(kind, one_json, row_json, list_versions)                                 \
    static enum kluis_status run(struct kl_cli *cli, enum kl_cli_object_call call,                 \
                                 struct kl_bytes blob, json_t **out)                               \
    {                                                                                              \
        const char *vault = kl_cli_vault_of(cli);                                                  \
        const char *name = kl_cli_name_of(cli);                                                    \
        struct kluis_##kind *object = NULL;                                                        \
        enum kluis_status st = KLUIS_INTERNAL;                                                     \
                                                                                                   \
        switch (call) {                                                                            \
        case KL_CLI_DELETE:                                                                        \
            st = kluis_##kind##_delete(cli->client, vault, name, 0, &object);                      \
            break;                                                                                 \
        case KL_CLI_GET_DELETED:                                                                   \
            st = kluis_##kind##_get_deleted(cli->client, vault, name, 0, &object);                 \
            break;                                                                                 \
        case KL_CLI_RECOVER:                                                                       \
            st = kluis_##kind##_recover(cli->client, vault, name, 0, &object);                     \
            break;                                                                                 \
        case KL_CLI_RESTORE:                                                                       \
            st = kluis_##kind##_restore(cli->client, vault, blob.ptr, blob.len, 0, &object);       \
            break;                                                                                 \
        }                                                                                          \
        if (st == KLUIS_OK) {                                                                      \
            *out = one_json(cli, object);                                                          \
        }                                                                                          \
        kluis_##kind##_free(object);                                                               \
        return st;                                                                                 \
    }                                                                                              \
                                                                                                   \
    static enum kluis_status list_page(struct kl_cli *cli, enum kl_cli_object_list which,          \
                                       uint32_t n, const char **token, struct kl_cli_found *found) \
    {                                                                                              \
        const char *vault = kl_cli_vault_of(cli);                                                  \
        struct kluis_##kind##_list *page = NULL;                                                   \
        enum kluis_status st;                                                                      \
                                                                                                   \
        if (which == KL_CLI_LIST) {                                                                \
            st = kluis_##kind##_list(cli->client, vault, n, *token, 0, &page);                     \
        } else if (which == KL_CLI_LIST_DELETED) {                                                 \
            st = kluis_##kind##_list_deleted(cli->client, vault, n, *token, 0, &page);             \
        } else {                                                                                   \
            st = list_versions(cli->client, vault, kl_cli_name_of(cli),                            \
                               which == KL_CLI_LIST_NEWEST, n, *token, 0, &page);                  \
        }                                                                                          \
        if (st != KLUIS_OK) {                                                                      \
            return st;                                                                             \
        }                                                                                          \
        for (size_t i = 0; i < page->n; i++) {                                                     \
            kl_cli_found_add(found, row_json(cli, page->items[i]), page->items[i]->created_ms);    \
        }                                                                                          \
        *token = kl_cli_strdup(cli, page->next);                                                   \
        kluis_##kind##_list_free(page);                                                            \
        return KLUIS_OK;                                                                           \
    }

#endif
