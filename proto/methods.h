/*
 * Describes each RPC method for both of its ends. The rows are in methods.def. Code names a method
 * with KL_RPC(), and chooses its behaviour by the method's columns, never by its path.
 */
#ifndef KL_METHODS_H
#define KL_METHODS_H

#include <protobuf-c/protobuf-c.h>
#include <stdbool.h>

enum kl_service_id {
#define SERVICE(name, ...) KL_SERVICE_##name,
#include "proto/methods.def"
    KL_SERVICES
};

enum kl_method_id {
#define METHOD(service, name, ...) KL_METHOD_##service##_##name,
#include "proto/methods.def"
    KL_METHODS
};

enum kl_effect {
    KL_EFFECT_READS,  /* A caller may repeat the call, and need not know whether it ran. */
    KL_EFFECT_WRITES, /* The call needs a request id, so that it is applied only once. */
    KL_EFFECT_ACTS,   /* The call changes something, but is safe to repeat without a request id. */
};

/* The classes of the rate limits. */
enum kl_rate_class {
    KL_RATE_OTHER,  /* Every call that is in no other class. */
    KL_RATE_SET,    /* Calls that set a secret, an issuer, contacts or an access policy. */
    KL_RATE_KEY,    /* Calls that generate or import private keys. */
    KL_RATE_BACKUP, /* Backups and restores. */
    KL_RATE_ADMIN,  /* Calls that manage vaults, principals or the cluster. */
    KL_RATE_CLASSES
};

enum kl_method_flag {
    /* An emergency read may answer. Backups and revocation lists lack this flag, because they would
     * outlive the outage without showing their age. */
    KL_METHOD_EMERGENCY = 1 << 0,
    /* The result is computed from the request. Unlike other calls for an HTTP POST, this one never
     * prepares a write, so the gateway accepts an emergency read. */
    KL_METHOD_COMPUTES = 1 << 1,
    KL_METHOD_NO_TOKEN = 1 << 2, /* The library does not wait for a token before the call. */
    KL_METHOD_INFORMS = 1 << 3,  /* The answer is no basis for a value or a write. */
    /* A write empties the library's cache, unless it has one of the next three flags. */
    KL_METHOD_CHANGES_SECRET = 1 << 4, /* It changes the secret that fields 1 and 2 name. */
    KL_METHOD_REMOVES_VAULT = 1 << 5,  /* It removes the vault that field 1 names. */
    KL_METHOD_KEEPS_SECRETS = 1 << 6,  /* It changes no secret and no permission. */
    /* These mark a variant of a method. Older nodes refuse it, instead of ignoring its field. */
    KL_METHOD_CONDITIONAL = 1 << 7,
    KL_METHOD_SETS_FIREWALL = 1 << 8,
    /* Cluster/Relay passes the call on to other nodes. It must change nothing, and neither its
     * request nor its response may hold a secret. */
    KL_METHOD_RELAYED = 1 << 9,
    /* The long-term audit log keeps the record. The row's audit class sets this flag. */
    KL_METHOD_LONG_TERM = 1 << 15,
};

struct kl_service {
    const ProtobufCServiceDescriptor *descriptor;
    /* Such as "secrets"; "" for a vault itself; NULL for anything outside a vault. */
    const char *collection;
};

struct kl_method {
    const char *path; /* Such as "/kluis.v1.Secrets/Set". */
    const ProtobufCMessageDescriptor *request, *response;
    const char *audit_name; /* The operation in audit records, under Azure's name if it has one. */
    enum kl_service_id service;
    enum kl_effect effect;
    enum kl_rate_class rate;
    /* The timeout if the caller gives none. With 0, a client uses its configured timeout. */
    unsigned timeout_ms;
    unsigned flags;
};

extern const struct kl_service kl_services[KL_SERVICES];
extern const struct kl_method kl_methods[KL_METHODS];

/* Names a method, as in KL_RPC(Secrets, Set). It is a constant expression. */
#define KL_RPC(service, name) (&kl_methods[KL_METHOD_##service##_##name])
/* Lists a method that secrets, keys and certificates share, in that order. */
#define KL_OBJECT_RPCS(name) KL_RPC(Secrets, name), KL_RPC(Keys, name), KL_RPC(Certificates, name)

/* Returns the method with this path, or NULL. */
const struct kl_method *kl_method_find(const char *path);

/* Returns true if the request is a key operation that costs much more than a round trip between
 * nodes, so that followers serve it too. These are the private-key operations of RSA, and ECDSA on
 * every curve but P-256. */
bool kl_method_is_expensive(const struct kl_method *method, const ProtobufCMessage *request);

static inline bool kl_method_has(const struct kl_method *method, enum kl_method_flag flag)
{
    return (method->flags & flag) != 0;
}

static inline bool kl_method_writes(const struct kl_method *method)
{
    return method->effect == KL_EFFECT_WRITES;
}

#endif
