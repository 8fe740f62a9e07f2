/* Implements deleting, listing, recovering and purging single versions (kluis_versions.h). */
#include "client/lib/results.h"

/* Identifies the object version that a call refers to. */
struct of {
    const char *kind, *vault, *name, *version;
    uint32_t timeout_ms;
};

static const struct kl_method *const delete_version[] = {KL_OBJECT_RPCS(DeleteVersion)};
static const struct kl_method *const recover_version[] = {KL_OBJECT_RPCS(RecoverVersion)};
static const struct kl_method *const purge_version[] = {KL_OBJECT_RPCS(PurgeVersion)};
static const struct kl_method *const list_deleted_versions[] = {
    KL_OBJECT_RPCS(ListDeletedVersions)};

static enum kl_status ask(struct kluis_client *client, const struct of *of,
                          const struct kl_method *const *methods, const void *message,
                          ProtobufCMessage **response)
{
    struct kl_ask question = {NULL, of->vault, of->timeout_ms};
    const enum kl_status st = kl_method_of_kind(of->kind, methods, &question.method);

    return st == KL_OK ? kl_ask(client, &question, message, response) : st;
}

static enum kl_status require(const struct kluis_client *client, const struct of *of)
{
    enum kl_status st = kl_object_require(client, of->vault, of->name);

    st = st == KL_OK ? kl_require(of->kind, "kind") : st;
    return st == KL_OK ? kl_require(of->version, "version") : st;
}

/* Deletes, recovers or purges one version. The three requests have compatible layouts. `purge_ms` must
 * be NULL except for a deletion. */
static enum kluis_status on_version(struct kluis_client *client, const struct of *of,
                                    const struct kl_method *const *methods, uint64_t *purge_ms)
{
    Kluis__V1__VersionDeleteRequest message = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    st = require(client, of);
    if (st != KL_OK) {
        return kl_finish(st);
    }
    message.vault = kl_pb_text(of->vault);
    message.name = kl_pb_text(of->name);
    message.version = kl_pb_text(of->version);
    st = ask(client, of, methods, &message, &response);
    if (st == KL_OK && purge_ms != NULL) {
        *purge_ms = ((const Kluis__V1__VersionDeleteResponse *)response)->scheduled_purge_ms;
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

/* ---- delete ---- */

enum kluis_status kluis_version_delete(struct kluis_client *client, const char *kind,
                                       const char *vault, const char *name, const char *version,
                                       uint32_t timeout_ms, uint64_t *purge_ms)
{
    KL_USE_CLIENT(client);
    const struct of of = {kind, vault, name, version, timeout_ms};

    return on_version(client, &of, delete_version, purge_ms);
}

static enum kl_status keep_newest(struct kluis_client *client, const struct of *of, uint32_t keep,
                                  uint64_t *deleted)
{
    Kluis__V1__VersionDeleteRequest message = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    enum kl_status st = require(client, of);

    if (st == KL_OK && keep == 0) {
        kl_client_refuse("keep", "the number of versions to keep must be 1 to %d", KL_VERSIONS_MAX);
        st = KL_INVALID_ARGUMENT;
    }
    if (st != KL_OK) {
        return st;
    }
    message.vault = kl_pb_text(of->vault);
    message.name = kl_pb_text(of->name);
    message.keep_newest = keep;
    message.page_token = token;
    do {
        const Kluis__V1__VersionDeleteResponse *r;
        ProtobufCMessage *response = NULL;

        st = ask(client, of, delete_version, &message, &response);
        r = (const void *)response;
        if (st == KL_OK && strlen(r->next_page_token) >= sizeof token) {
            st = KL_PROTOCOL;
        }
        if (st == KL_OK) {
            *deleted += r->count;
            memcpy(token, r->next_page_token, strlen(r->next_page_token) + 1);
        }
        kl_pb_wipe_free(response, &kl_pb_allocator);
    } while (st == KL_OK && token[0] != '\0');
    return st;
}

enum kluis_status kluis_version_keep_newest(struct kluis_client *client, const char *kind,
                                            const char *vault, const char *name, uint32_t keep,
                                            uint32_t timeout_ms, uint64_t *deleted)
{
    KL_USE_CLIENT(client);
    const struct of of = {kind, vault, name, "", timeout_ms};
    uint64_t n = 0;
    enum kl_status st;

    kl_begin();
    st = keep_newest(client, &of, keep, &n);
    if (deleted != NULL) {
        *deleted = n;
    }
    return kl_finish(st);
}

/* ---- recover, purge ---- */

enum kluis_status kluis_version_recover(struct kluis_client *client, const char *kind,
                                        const char *vault, const char *name, const char *version,
                                        uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct of of = {kind, vault, name, version, timeout_ms};

    return on_version(client, &of, recover_version, NULL);
}

enum kluis_status kluis_version_purge(struct kluis_client *client, const char *kind,
                                      const char *vault, const char *name, const char *version,
                                      uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    const struct of of = {kind, vault, name, version, timeout_ms};

    return on_version(client, &of, purge_version, NULL);
}

/* ---- list ---- */

struct result {
    struct kluis_deleted_version_list list;
    struct kluis_deleted_version items[];
};

void kluis_deleted_version_list_free(struct kluis_deleted_version_list *list)
{
    kl_result_free(list);
}

/* Builds the list of deleted versions in one allocation, with all tags after the items. */
static enum kl_status take(ProtobufCMessage **message, struct kluis_deleted_version_list **out)
{
    const Kluis__V1__VersionListDeletedResponse *r = (const void *)*message;
    const size_t n = r->n_versions;
    struct kluis_tag *tags;
    struct result *result;
    size_t tags_n = 0;

    for (size_t i = 0; i < n; i++) {
        tags_n += r->versions[i]->n_tags;
        if (r->versions[i]->attributes == NULL) {
            return KL_PROTOCOL;
        }
    }
    result = kl_result_new(
        sizeof *result + n * sizeof result->items[0] + tags_n * sizeof(struct kluis_tag), message);
    if (result == NULL) {
        return KL_NO_MEMORY;
    }
    tags = (struct kluis_tag *)(void *)(result->items + n);
    for (size_t i = 0; i < n; i++) {
        const Kluis__V1__DeletedVersion *from = r->versions[i];

        kl_result_tags(from->tags, from->n_tags, tags);
        result->items[i] = (struct kluis_deleted_version){
            .version = from->version,
            .content_type = from->content_type,
            .tags = tags,
            .tags_n = from->n_tags,
            .enabled = from->attributes->enabled,
            .not_before_s = from->attributes->not_before_s,
            .expires_s = from->attributes->expires_s,
            .created_ms = from->attributes->created_ms,
            .updated_ms = from->attributes->updated_ms,
            .deleted_ms = from->deleted_ms,
            .scheduled_purge_ms = from->scheduled_purge_ms,
        };
        tags += from->n_tags;
    }
    result->list = (struct kluis_deleted_version_list){
        result->items, n, r->next_page_token[0] == '\0' ? NULL : r->next_page_token};
    *out = &result->list;
    return KL_OK;
}

static enum kl_status list(struct kluis_client *client, const struct of *of, uint32_t page_size,
                           const char *token, struct kluis_deleted_version_list **out)
{
    Kluis__V1__VersionListDeletedRequest message = KLUIS__V1__VERSION_LIST_DELETED_REQUEST__INIT;
    ProtobufCMessage *response = NULL;
    enum kl_status st = require(client, of);

    st = st == KL_OK ? kl_require(out, "out") : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(of->vault);
        message.name = kl_pb_text(of->name);
        message.page_size = page_size;
        message.page_token = kl_pb_text_or_empty(token);
        st = ask(client, of, list_deleted_versions, &message, &response);
    }
    st = st == KL_OK ? take(&response, out) : st;
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

enum kluis_status kluis_version_list_deleted(struct kluis_client *client, const char *kind,
                                             const char *vault, const char *name,
                                             uint32_t page_size, const char *token,
                                             uint32_t timeout_ms,
                                             struct kluis_deleted_version_list **out)
{
    KL_USE_CLIENT(client);
    const struct of of = {kind, vault, name, "", timeout_ms};

    kl_begin();
    return kl_finish(list(client, &of, page_size, token, out));
}
