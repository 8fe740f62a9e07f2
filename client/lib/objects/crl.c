/* Implements the public functions that revoke certificates. */
#include "client/lib/results.h"

void kluis_crl_entry_free(struct kluis_crl_entry *entry)
{
    kl_result_free(entry);
}

static enum kl_status entry_take(ProtobufCMessage **response, void *result)
{
    struct kluis_crl_entry **out = result;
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

    st = st == KL_OK ? kl_object_require(client, message->vault, "") : st;
    st = st == KL_OK ? kl_require(message->name, "ca") : st;
    return kl_ask_and_finish(client, &ask, st, message, entry_take, out);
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
