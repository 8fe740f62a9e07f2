/*
 * Declares the helpers that the certificate handlers share. The key and secret handlers also use
 * them to serve the key and the secret that belong to each certificate.
 */
#ifndef KL_HANDLERS_CERTIFICATES_CERTIFICATES_H
#define KL_HANDLERS_CERTIFICATES_CERTIFICATES_H

#include "server/crypto/x509/certificate.h"
#include "server/handlers/items.h"
#include "server/handlers/keys/keys.h"

/* ---- the secret and key of a version; `payload` is its decrypted payload ---- */

/* Encodes the value of a certificate's secret as PEM or PKCS#12, according to its content type. */
KL_MUST_USE enum kl_status kl_certificate_value(struct kl_arena *arena,
                                                const Kluis__Store__VersionMeta *meta,
                                                struct kl_bytes payload, ProtobufCBinaryData *out);
/* Loads the private key of a certificate version. `payload` must be on the private heap. */
KL_MUST_USE enum kl_status kl_certificate_key(struct kl_bytes payload, uint32_t type,
                                              struct kl_pkey **out);

/* Adds the leaf of a version to an empty chain, followed by the other certificates as stored. */
KL_MUST_USE enum kl_status kl_certificate_chain(const Kluis__Store__VersionMeta *meta,
                                                struct kl_bytes payload,
                                                struct kl_x509_chain *chain);

/* Decrypts a version and loads its private key. */
KL_MUST_USE enum kl_status kl_certificate_open_key(struct kl_call *call,
                                                   const Kluis__Store__VaultRecord *vault,
                                                   const Kluis__Store__ObjectRecord *object,
                                                   const Kluis__Store__VersionRecord *version,
                                                   struct kl_pkey **out);

/* ---- policies ---- */

/* A requested certificate policy in stored form. It borrows strings from the request and points
 * into itself, so do not move it. */
struct kl_requested_policy {
    Kluis__Store__CertificatePolicy policy;
    Kluis__Store__KeyPart key;
    struct kl_lifetime lifetime;
    /* The default lifetime action, for a policy that lists none. */
    Kluis__V1__LifetimeAction action, *actions[1];
    char *ekus[2]; /* The default extended key usages, for a policy that lists none. */
};
/* Validates a requested policy and converts it into *out. If `asked` is NULL, the defaults apply.
 * needs_name requires an X.509 name, which every request except an import must give. The call's
 * request must begin with the vault and the certificate name. */
KL_MUST_USE enum kl_status kl_field_certificate(struct kl_call *call,
                                                const Kluis__V1__CertificatePolicy *asked,
                                                bool needs_name, struct kl_requested_policy *out);
/* Converts a certificate's policies. Returns a complete message, or NULL if memory runs out. */
Kluis__V1__CertificatePolicy *
kl_certificate_policy_message(struct kl_arena *arena, const Kluis__Store__ObjectRecord *object);
/* Puts that message into the response. Returns KL_CORRUPT if `object` is NULL or has no policy. */
KL_MUST_USE enum kl_status kl_certificate_policy_respond(struct kl_call *call,
                                                         const Kluis__Store__ObjectRecord *object);
/* These work like kl_certificate_add_names() and kl_certificate_describe(), but for a policy that
 * borrows its strings. The arena owns the new ones. */
KL_MUST_USE enum kl_status kl_certificate_policy_add_names(struct kl_arena *arena,
                                                           struct kl_bytes der,
                                                           Kluis__Store__CertificatePolicy *policy);
KL_MUST_USE enum kl_status kl_certificate_policy_complete(struct kl_arena *arena,
                                                          struct kl_bytes der,
                                                          const Kluis__Store__KeyPart *key,
                                                          Kluis__Store__CertificatePolicy *policy);
/* Returns true if the policy produces self-signed certificates. */
bool kl_certificate_is_self(const Kluis__Store__CertificatePolicy *policy);

/* Returns true if kluis signs the versions of the policy, so that no request is needed. */
bool kl_certificate_is_signed_here(const Kluis__Store__CertificatePolicy *policy);
/* Returns true for a host name, optionally after "*.", that is not an IP address. */
bool kl_certificate_is_dns_name(const char *text);

/* Checks the syntax of the names and extended key usages in a requested policy. Values that are
 * already in the stored policy are accepted, because earlier releases checked less. */
KL_MUST_USE enum kl_status
kl_certificate_check_values(struct kl_call *call, const Kluis__Store__CertificatePolicy *policy);
/* Returns what a version made by the policy takes over from the current one. It is a renewal if the
 * policy has the same names as the stored one. object and current may be NULL; current is
 * borrowed. */
struct kl_renewal kl_certificate_renewal(const Kluis__Store__ObjectRecord *object,
                                         const Kluis__Store__VersionRecord *current,
                                         const Kluis__Store__CertificatePolicy *policy);

/* Reads the certificate named in the request, and its current version. A missing or deleted
 * certificate is not an error. */
KL_MUST_USE enum kl_status kl_certificate_read_current(struct kl_call *call,
                                                       struct kl_object_records *out);

/* Works like kl_certificate_read_current(), and sets *stored to a record with the certificate's
 * policies. Those of a pending certificate come from its request. *stored is NULL without either. */
KL_MUST_USE enum kl_status kl_certificate_read_policies(struct kl_call *call,
                                                        struct kl_object_records *now,
                                                        const Kluis__Store__ObjectRecord **stored);

/* Gives a policy that does not mention IP addresses or URIs those of the stored one, if its other
 * names are unchanged: clients of Azure's earlier API versions cannot send them back. The lists are
 * borrowed from `object`, which may be NULL. */
void kl_certificate_inherit_names(const Kluis__Store__ObjectRecord *object,
                                  Kluis__Store__CertificatePolicy *policy);

/* Chooses the key for a certificate signing request: the current key if the policy reuses it,
 * otherwise a new one. A compromised key is never reused, and an exportable policy never reuses a
 * key that is not exportable. */
KL_MUST_USE enum kl_status
kl_certificate_request_key(struct kl_call *call, const Kluis__Store__CertificatePolicy *policy);
/* Makes the policy non-exportable if the stored or pending policy, or the current version, is.
 * `stored` may be NULL. */
KL_MUST_USE enum kl_status
kl_certificate_keep_protection(struct kl_call *call, const struct kl_object_records *now,
                               const Kluis__Store__CertificatePolicy *stored,
                               Kluis__Store__CertificatePolicy *policy);
/* Refuses a policy that kluis signs and that would reuse a non-exportable current key as exportable.
 * object and current are NULL if the certificate has no version yet. */
KL_MUST_USE enum kl_status
kl_certificate_check_reuse(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                           const Kluis__Store__ObjectRecord *object,
                           const Kluis__Store__VersionRecord *current,
                           const Kluis__Store__CertificatePolicy *policy);

/* ---- a new version ---- */

/* Packs the payload of a version into the call's key state: the private key and the chain without
 * its leaf. Records `field` if the payload is too large. */
KL_MUST_USE enum kl_status kl_certificate_pack(struct kl_call *call,
                                               const struct kl_x509_chain *chain, bool exportable,
                                               const char *field);
/* Storage for the parts of a new version that the command points to. Do not move it. */
struct kl_certificate_version {
    Kluis__Store__Attributes attributes;
    Kluis__Store__KeyPart key;
    struct kl_x509_chain chain;
};
/* Fills *out with a new version, using the leaf certificate of v->chain, its validity dates, and
 * the key and payload in the call's key state. */
KL_MUST_USE enum kl_status kl_certificate_fill(struct kl_call *call,
                                               struct kl_certificate_version *v, bool disabled,
                                               const char *content_type,
                                               struct kl_version_new *out);
/* After kl_certificate_fill(): takes encrypt and decrypt from the key if the certificate's key
 * usage lacks dataEncipherment. They stay if the current version has them in spite of its key
 * usage, as versions made below feature level 12 do, so that a renewal breaks no application.
 * The key of a CA can only verify. object may be NULL. */
KL_MUST_USE enum kl_status kl_certificate_limit_key(struct kl_call *call,
                                                    const Kluis__Store__CertificatePolicy *policy,
                                                    const Kluis__Store__ObjectRecord *object,
                                                    struct kl_certificate_version *v);
/* Plans a new version that kluis signs, according to the certificate's stored policy. */
KL_MUST_USE enum kl_status kl_certificate_renew(struct kl_call *call, struct kl_plan *plan);

/* ---- the end of a chain (chain_end.c) ---- */

/* Finds the earliest end in an ordered chain, in Unix seconds. It is never 0. */
KL_MUST_USE enum kl_status kl_chain_end(const struct kl_call *call,
                                        const struct kl_x509_chain *chain, uint64_t *end_s);
/* Decrypts the chain of a stored version, and finds its earliest end. */
KL_MUST_USE enum kl_status kl_stored_chain_end(struct kl_call *call,
                                               const Kluis__Store__VaultRecord *vault,
                                               const Kluis__Store__ObjectRecord *object,
                                               const Kluis__Store__VersionRecord *version,
                                               uint64_t *end_s);
/* Plans to store that end for the certificate of an ActRequest. */
KL_MUST_USE enum kl_status kl_plan_chain_end(struct kl_call *call, struct kl_plan *plan);

/* ---- requests (requests.c) ---- */

/* Checks that a certificate may use this name. Returns KL_ALREADY_EXISTS if an unrelated key or
 * secret has the name, and KL_DELETED if a deleted object of any kind has it. */
KL_MUST_USE enum kl_status kl_certificate_names(struct kl_call *call,
                                                const Kluis__Store__VaultRecord *vault,
                                                const char *name);
/* Returns the issuer that the policy names in *out, whose record is NULL for Self and Unknown.
 * Refuses a name that the vault lacks. */
KL_MUST_USE enum kl_status kl_certificate_find_issuer(struct kl_call *call,
                                                      const Kluis__Store__CertificatePolicy *policy,
                                                      struct kl_item *out);
/* Checks that a key or secret may be restored under this name. Returns KL_ALREADY_EXISTS if a
 * pending certificate request has the name. */
KL_MUST_USE enum kl_status kl_certificate_waits(struct kl_call *call,
                                                const Kluis__Store__VaultRecord *vault,
                                                const char *name);
/* Plans to store a certificate signing request for a CertificateCreateRequest. No version exists
 * until the signed certificate is merged. */
KL_MUST_USE enum kl_status kl_certificate_ask(struct kl_call *call,
                                              struct kl_requested_policy *requested,
                                              struct kl_plan *plan);
/* Carries out AutoRenew for a certificate that is signed outside kluis: plans to store a signing
 * request by the stored policy, and then to run the handler again. Leaves *planned false if a
 * request exists. */
KL_MUST_USE enum kl_status kl_certificate_ask_renewal(struct kl_call *call, struct kl_plan *plan,
                                                      bool *planned);
/* Lets a new version that is not merged remove the request that AutoRenew created. With `alone`,
 * returns KL_ALREADY_EXISTS if any other request exists. */
KL_MUST_USE enum kl_status kl_certificate_supersede(struct kl_call *call, bool alone,
                                                    struct kl_version_new *out);

#endif
