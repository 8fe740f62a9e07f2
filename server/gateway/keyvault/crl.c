/* Serves the revocation lists of a vault's certificate authorities. The routes need no token. */
#include "server/gateway/gate.h"

#include <string.h>

static void refuse_missing(struct kl_exchange *x)
{
    kl_gate_refuse(x, 404, "NotFound", NULL,
                   "No revocation list exists at this path. Use /crl/AUTHORITY.crl, or the "
                   "distribution point in a certificate.");
}

static void send_list(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply,
                      const ProtobufCMessage *response)
{
    const Kluis__V1__CertificateGetCrlResponse *r = (const void *)response;

    if (status == KL_OK) {
        kl_gate_answer_bytes(x, 200, "application/pkix-crl", kl_bytes_of(r->der.data, r->der.len));
    } else if (status == KL_NOT_FOUND || status == KL_VAULT_NOT_FOUND ||
               status == KL_INVALID_ARGUMENT) {
        refuse_missing(x);
    } else {
        kl_gate_failed(x, status, reply);
    }
}

static void get_list(struct kl_exchange *x)
{
    Kluis__V1__CertificateGetCrlRequest r = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;
    char *suffix;

    r.vault = x->vault;
    r.name = kl_gate_text(x, "%s", x->args[0]);
    r.key_id = kl_gate_text(x, "%s", x->args[1]);
    suffix = strchr(r.key_id[0] == '\0' ? r.name : r.key_id, '.');
    if (suffix == NULL || suffix == r.key_id || strcmp(suffix, ".crl") != 0) {
        refuse_missing(x);
        return;
    }
    *suffix = '\0';
    kl_gate_ask(x, KL_RPC(Certificates, GetCrl), &r.base, send_list);
}

const struct kl_gate_route kl_crl_routes[] = {
    {"GET", "/crl/{authority}/{key?}", get_list, .open = true},
    {NULL, NULL, NULL, .what = 0},
};
