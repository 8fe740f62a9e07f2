/* Expands the shared columns of methods.def, and finds a method by its path. */
#include "proto/methods.h"

#include "rpc.pb-c.h"

#include <string.h>
#include <strings.h>

enum {
    NO_FLAGS = 0,
    EMERGENCY = KL_METHOD_EMERGENCY,
    COMPUTES = KL_METHOD_COMPUTES,
    NO_TOKEN = KL_METHOD_NO_TOKEN,
    INFORMS = KL_METHOD_INFORMS,
    RELAYED = KL_METHOD_RELAYED,
    CHANGES_SECRET = KL_METHOD_CHANGES_SECRET,
    REMOVES_VAULT = KL_METHOD_REMOVES_VAULT,
    KEEPS_SECRETS = KL_METHOD_KEEPS_SECRETS,
    CONDITIONAL = KL_METHOD_CONDITIONAL,
    SETS_FIREWALL = KL_METHOD_SETS_FIREWALL,
};

/* The flags that each audit class implies. */
enum {
    AUDIT_NONE = 0,
    AUDIT_READ = 0,
    AUDIT_WRITE = 0,
    AUDIT_LOGIN = 0,
    AUDIT_LONG_TERM = KL_METHOD_LONG_TERM,
    AUDIT_PRIVILEGED = KL_METHOD_LONG_TERM,
};

const struct kl_service kl_services[KL_SERVICES] = {
#define SERVICE(name, c_name, collection) {&kluis__v1__##c_name##__descriptor, collection},
#include "proto/methods.def"
};

const struct kl_method kl_methods[KL_METHODS] = {
#define METHOD(service, name, messages, effect, rate, timeout_ms, audit_name, flags, handler,      \
               permission, audit_class, ...)                                                       \
    {"/kluis.v1." #service "/" #name,                                                              \
     &kluis__v1__##messages##_request__descriptor,                                                 \
     &kluis__v1__##messages##_response__descriptor,                                                \
     "" audit_name,                                                                                \
     KL_SERVICE_##service,                                                                         \
     KL_EFFECT_##effect,                                                                           \
     KL_##rate,                                                                                    \
     timeout_ms,                                                                                   \
     (unsigned)(flags) | (unsigned)(audit_class)},
#include "proto/methods.def"
};

/* Each thread builds its own hash table on first use. That is cheap, and threads then share no
 * mutable state. A slot holds the method's index plus one. */
enum { SLOTS = 512 };
_Static_assert(KL_METHODS <= UINT8_MAX && SLOTS >= 2 * UINT8_MAX,
               "a slot has one byte, and the table must stay at most half full");

/* Hashes the last 16 bytes, which tell nearly all paths apart, with two multiplications. */
static size_t hash_of(const char *path)
{
    const uint64_t golden_ratio = UINT64_C(0x9e3779b97f4a7c15);
    const size_t len = strlen(path);
    uint64_t tail[2] = {0, 0};

    if (len >= sizeof tail) {
        memcpy(tail, path + len - sizeof tail, sizeof tail);
    }
    return (size_t)(((tail[0] * golden_ratio + tail[1]) * golden_ratio) >> 55);
}

/* Returns the slot of the path, or the empty slot that it would get. */
static uint8_t *slot_of(uint8_t slots[SLOTS], const char *path)
{
    size_t at = hash_of(path) % SLOTS;

    while (slots[at] != 0 && strcmp(kl_methods[slots[at] - 1].path, path) != 0) {
        at = (at + 1) % SLOTS;
    }
    return &slots[at];
}

const struct kl_method *kl_method_find(const char *path)
{
    static _Thread_local uint8_t slots[SLOTS];
    static _Thread_local unsigned filled;
    uint8_t found;

    for (; filled < KL_METHODS; filled++) {
        *slot_of(slots, kl_methods[filled].path) = (uint8_t)(filled + 1);
    }
    found = *slot_of(slots, path);
    return found == 0 ? NULL : &kl_methods[found - 1];
}

static bool is_rsa(const char *algorithm)
{
    return algorithm != NULL &&
           (strncasecmp(algorithm, "RS", 2) == 0 || strncasecmp(algorithm, "PS", 2) == 0);
}

static bool is_slow_ecdsa(const char *algorithm)
{
    return algorithm != NULL && strncasecmp(algorithm, "ES", 2) == 0 &&
           strcasecmp(algorithm, "ES256") != 0;
}

bool kl_method_is_expensive(const struct kl_method *method, const ProtobufCMessage *request)
{
    if (method == KL_RPC(Keys, Sign)) {
        const char *algorithm = ((const Kluis__V1__KeySignRequest *)request)->algorithm;

        return is_rsa(algorithm) || is_slow_ecdsa(algorithm);
    }
    if (method == KL_RPC(Keys, Verify)) {
        return is_slow_ecdsa(((const Kluis__V1__KeyVerifyRequest *)request)->algorithm);
    }
    return (method == KL_RPC(Keys, Decrypt) || method == KL_RPC(Keys, UnwrapKey)) &&
           is_rsa(((const Kluis__V1__KeyCryptRequest *)request)->algorithm);
}
