/*
 * Implements purging an object with its backups, and listing and deleting the resulting
 * revocations.
 */
#include "client/lib/results.h"

static enum kl_status purge(struct kluis_client *client, const char *kind, const char *vault,
                            const char *name, uint32_t timeout_ms)
{
    Kluis__V1__SecretPurgeRequest message = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    static const struct kl_method *const methods[] = {KL_OBJECT_RPCS(PurgeWithBackups)};
    struct kl_ask ask = {NULL, vault, timeout_ms};
    ProtobufCMessage *response = NULL;
    enum kl_status st = kl_object_require(client, vault, name);

    st = st == KL_OK ? kl_require(kind, "kind") : st;
    st = st == KL_OK ? kl_method_of_kind(kind, methods, &ask.method) : st;
    if (st == KL_OK) {
        message.vault = kl_pb_text(vault);
        message.name = kl_pb_text(name);
        st = kl_ask(client, &ask, &message, &response);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return st;
}

enum kluis_status kluis_purge_with_backups(struct kluis_client *client, const char *kind,
                                           const char *vault, const char *name, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(purge(client, kind, vault, name, timeout_ms));
}

static enum kl_status list(struct kluis_client *client, const char *subscription,
                           uint32_t timeout_ms, kluis_revocation_fn each, void *arg)
{
    Kluis__V1__RevocationListRequest message = KLUIS__V1__REVOCATION_LIST_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, ListRevocations), "", timeout_ms};
    ProtobufCMessage *page = NULL;
    enum kl_status st = kl_require(client, "client");

    st = st == KL_OK && each == NULL ? kl_require(NULL, "each") : st;
    message.subscription = kl_pb_text_or_empty(subscription);
    message.page_size = KL_PAGE_MAX;
    for (bool more = st == KL_OK; more; more = message.page_token[0] != '\0') {
        const Kluis__V1__RevocationListResponse *r;
        ProtobufCMessage *next = NULL;

        st = kl_ask(client, &ask, &message, &next);
        kl_pb_wipe_free(page, &kl_pb_allocator);
        page = next;
        if (st != KL_OK) {
            break;
        }
        r = (const void *)page;
        for (size_t i = 0; i < r->n_revocations; i++) {
            const Kluis__V1__Revocation *from = r->revocations[i];

            each(arg, &(struct kluis_revocation){from->id, from->vault, from->kind, from->name,
                                                 from->created_ms, from->revoked_ms});
        }
        message.page_token = r->next_page_token;
    }
    kl_pb_wipe_free(page, &kl_pb_allocator);
    return st;
}

enum kluis_status kluis_revocation_list(struct kluis_client *client, const char *subscription,
                                        uint32_t timeout_ms, kluis_revocation_fn each, void *arg)
{
    KL_USE_CLIENT(client);
    kl_begin();
    return kl_finish(list(client, subscription, timeout_ms, each, arg));
}

enum kluis_status kluis_revocation_delete(struct kluis_client *client, const char *subscription,
                                          const char *id, uint32_t timeout_ms)
{
    KL_USE_CLIENT(client);
    Kluis__V1__RevocationDeleteRequest message = KLUIS__V1__REVOCATION_DELETE_REQUEST__INIT;
    const struct kl_ask ask = {KL_RPC(Backups, DeleteRevocation), "", timeout_ms};
    ProtobufCMessage *response = NULL;
    enum kl_status st;

    kl_begin();
    message.subscription = kl_pb_text_or_empty(subscription);
    message.id = kl_pb_text_or_empty(id);
    st = kl_require(client, "client");
    st = st == KL_OK ? kl_ask(client, &ask, &message, &response) : st;
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}
