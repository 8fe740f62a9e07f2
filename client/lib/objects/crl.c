/* Implements the public functions that revoke certificates, or restore a CA without its revocations. */
#include "client/lib/results.h"

void kluis_crl_entry_free(struct kluis_crl_entry *entry)
{
    kl_result_free(entry);
}

static enum kl_status entry_take(ProtobufCMessage **response, struct kluis_crl_entry **out)
{
    const Kluis__V1__CertificateRevokeResponse *r = (const void *)*response;
    struct kluis_crl_entry *entry = kl_result_new(sizeof *entry, response);

    if (entry == NULL) {
        return KL_NO_MEMORY;
    }
    *entry = (struct kluis_crl_entry){.serial = r->serial,
                                      .reason = r->reason,
                                      .revoked_s = r->revoked_s,
                                      .same_key_versions = r->same_key_versions,
                                      .unknown_signer = r->unknown_signer != 0,
                                      .same_key_details = r->same_key_details,
                                      .same_key_revoked = r->same_key_revoked,
                                      .copy_vault = r->copy_vault,
                                      .copies_unknown = r->copies_unknown != 0};
    *out = entry;
    return KL_OK;
}

/* Checks and sends the request, unless `st` is already an error. */
static enum kluis_status send_request(struct kluis_client *client, enum kl_status st,
                                      Kluis__V1__CertificateRevokeRequest *message,
                                      uint32_t timeout_ms, struct kluis_crl_entry **out)
{
    const struct kl_ask ask = {KL_RPC(Certificates, Revoke), message->vault, timeout_ms};
    ProtobufCMessage *response = NULL;

    st = st == KL_OK ? kl_object_require(client, message->vault, "") : st;
    st = st == KL_OK ? kl_require(message->name, "ca") : st;
    st = st == KL_OK ? kl_ask(client, &ask, message, &response) : st;
    if (st == KL_OK && out != NULL) {
        st = entry_take(&response, out);
    }
    kl_pb_wipe_free(response, &kl_pb_allocator);
    return kl_finish(st);
}

enum kluis_status kluis_certificate_revoke(struct kluis_client *client, const char *vault,
                                           const char *ca, const char *name, const char *version,
                                           const char *reason, uint32_t timeout_ms,
                                           struct kluis_crl_entry **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__CertificateRevokeRequest message = KLUIS__V1__CERTIFICATE_REVOKE_REQUEST__INIT;

    kl_begin();
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(ca);
    message.certificate = kl_pb_text(name);
    message.version = kl_pb_text_or_empty(version);
    message.reason = kl_pb_text_or_empty(reason);
    return send_request(client, kl_require(name, "name"), &message, timeout_ms, out);
}

enum kluis_status kluis_certificate_revoke_serial(struct kluis_client *client, const char *vault,
                                                  const char *ca, const char *serial,
                                                  const char *reason, uint32_t timeout_ms,
                                                  struct kluis_crl_entry **out)
{
    KL_USE_CLIENT(client);
    Kluis__V1__CertificateRevokeRequest message = KLUIS__V1__CERTIFICATE_REVOKE_REQUEST__INIT;

    kl_begin();
    message.vault = kl_pb_text(vault);
    message.name = kl_pb_text(ca);
    message.serial = kl_pb_text(serial);
    message.reason = kl_pb_text_or_empty(reason);
    return send_request(client, kl_require(serial, "serial"), &message, timeout_ms, out);
}

enum kluis_status kluis_certificate_restore_ex(struct kluis_client *client, const char *vault,
                                               const void *blob, size_t blob_len,
                                               const struct kluis_call_options *call,
                                               uint32_t timeout_ms, struct kluis_certificate **out)
{
    KL_USE_CLIENT(client);
    const struct kl_object object = {
        .kind = &kl_certificates, .vault = vault, .is_explicit = true, .options = call};

    return kl_object_restore(client, &object, blob, blob_len, timeout_ms, out);
}
