/*
 * Declarations that the certificate routes share. certificates.c has the route table and the JSON
 * form of a certificate; policies, pending requests, and issuers with contacts have their own
 * files. Property names follow Azure's API.
 */
#ifndef KL_GATEWAY_KEYVAULT_CERTIFICATES_H
#define KL_GATEWAY_KEYVAULT_CERTIFICATES_H

#include "server/gateway/keyvault/data.h"

/* ---- reading ---- */

/* Returns the value of preserveCertOrder in the request body. */
bool kl_certificate_order(struct kl_exchange *x);
/* Sets *disabled from attributes.enabled of a new version. The dates in the attributes are ignored,
 * because the signed certificate defines them. */
void kl_certificate_enabled(struct kl_exchange *x, bool *disabled);
/* Reads a file that is given as PEM text or as base64, with or without line breaks, into memory of
 * the exchange. Returns false if the value is neither. */
bool kl_certificate_file(struct kl_exchange *x, const json_t *text, ProtobufCBinaryData *out);
/* Merges `patch` into the object `to`. A null in the patch clears a member, and members that the
 * patch omits stay unchanged. */
void kl_certificate_patch(struct kl_exchange *x, json_t *to, const json_t *patch);

/* ---- writing ---- */

/* Returns the bytes as a padded base64 string (OpenAPI format "byte"), or NULL if memory runs
 * out. */
json_t *kl_certificate_base64(ProtobufCBinaryData bytes);
/* Sets a string member of `to`, unless `text` is empty. */
void kl_certificate_put(json_t *to, const char *name, const char *text);

/* ---- responses: each function ends the exchange ---- */

/* Sends the error for a failed certificate call, with fields under their JSON names. `doing` is the
 * name of the required permission. */
void kl_certificate_failed(struct kl_exchange *x, const char *doing, enum kl_status status,
                           const Kluis__V1__Reply *reply);
/* Sends the certificate in the first field of an RPC response, with the HTTP status `http`. */
void kl_certificate_answer(struct kl_exchange *x, unsigned http, const ProtobufCMessage *response);

/* ---- policies (certificate_policy.c) ---- */

json_t *kl_policy_json(struct kl_exchange *x, const char *name,
                       const Kluis__V1__CertificatePolicy *policy);
/* Initialises *out and reads a policy into it. The strings in *out are borrowed from `in`. */
void kl_policy_read(struct kl_exchange *x, const json_t *in, Kluis__V1__CertificatePolicy *out);
/* Applies a patch to the policy of the certificate in x->args[0] and returns the new policy.
 * Blocks. On failure, answers the request and returns NULL. */
const Kluis__V1__CertificatePolicy *kl_policy_change(struct kl_exchange *x, const json_t *patch);

/* ---- routes ---- */

void kl_policy_get(struct kl_exchange *x);
void kl_policy_update(struct kl_exchange *x); /* This route blocks. */

void kl_request_create(struct kl_exchange *x);
void kl_request_get(struct kl_exchange *x);
void kl_request_update(struct kl_exchange *x); /* This route blocks. */
void kl_request_delete(struct kl_exchange *x);
void kl_request_merge(struct kl_exchange *x);

void kl_contacts_get(struct kl_exchange *x);
void kl_contacts_set(struct kl_exchange *x);
void kl_contacts_delete(struct kl_exchange *x);

void kl_issuers_list(struct kl_exchange *x);
void kl_issuer_get(struct kl_exchange *x);
void kl_issuer_put(struct kl_exchange *x);    /* This route blocks. */
void kl_issuer_update(struct kl_exchange *x); /* This route blocks. */
void kl_issuer_delete(struct kl_exchange *x);

#endif
