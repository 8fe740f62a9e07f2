/* Creates, opens and rotates the cluster's own keys for tokens, tickets and client secrets. */
#include "server/identity/cluster_key.h"

#include "common/alloc.h"
#include "server/core/calendar.h"
#include "server/crypto/private.h"
#include "server/identity/authority.h"

#include <openssl/evp.h>
#include <openssl/rsa.h>
#include <openssl/x509.h>
#include <stdio.h>

enum { KEY_FILE_MAX = 8192 };

static struct kl_identity identity_of(const uint8_t *id)
{
    return (struct kl_identity){
        .vault_id = kl_metadata_id(),
        .object_id = kl_bytes_of(id, KL_ID_LEN),
        .version_id = kl_bytes_of(id, KL_ID_LEN),
        .kind = 0, /* No secret, key or certificate of a user has kind 0. */
    };
}

/* Encrypts a key and adds it to `changes`, replacing `old`, which is NULL for a new key. */
static enum kl_status put_key(struct kl_changes *changes, struct kl_keyring *ring,
                              const struct kl_entropy *entropy, const char *name,
                              const Kluis__Store__ItemRecord *old, struct kl_bytes plain,
                              struct kl_bytes public_key, uint64_t now_ms)
{
    Kluis__Item__ClusterKey key = KLUIS__ITEM__CLUSTER_KEY__INIT;
    struct kl_buf outer = KL_BUF(KL_WRAPPED_KEY_MAX);
    struct kl_buf inner = KL_BUF(KL_WRAPPED_KEY_MAX);
    struct kl_buf sealed = KL_BUF(KEY_FILE_MAX);
    uint8_t id[KL_ID_LEN] = {0};
    const struct kl_identity identity = identity_of(id);
    enum kl_status st = entropy->fill(entropy->ctx, id, sizeof id);

    st = st == KL_OK ? kl_vault_key_new(ring, identity.vault_id, &outer) : st;
    st = st == KL_OK ? kl_object_key_new(ring, &identity, kl_buf_bytes(&outer), &inner) : st;
    st = st == KL_OK ? kl_payload_seal(ring, &identity, kl_buf_bytes(&outer), kl_buf_bytes(&inner),
                                       plain, &sealed)
                     : st;
    if (st == KL_OK) {
        key.id = kl_pb_data(kl_bytes_of(id, sizeof id));
        key.outer_key = kl_pb_data(kl_buf_bytes(&outer));
        key.inner_key = kl_pb_data(kl_buf_bytes(&inner));
        key.sealed = kl_pb_data(kl_buf_bytes(&sealed));
        key.public_key = kl_pb_data(public_key);
        key.created_ms = now_ms;
        kl_changes_put(changes, KL_ITEM_KEY, name, old, &key.base);
    }
    kl_buf_wipe(&outer);
    kl_buf_wipe(&inner);
    kl_buf_wipe(&sealed);
    return st;
}

enum kl_status kl_cluster_key_put(struct kl_changes *changes, struct kl_keyring *ring,
                                  const struct kl_entropy *entropy, const char *name,
                                  struct kl_bytes plain, struct kl_bytes public_key,
                                  uint64_t now_ms)
{
    return put_key(changes, ring, entropy, name, NULL, plain, public_key, now_ms);
}

enum kl_status kl_cluster_key_open(struct kl_keyring *ring, const Kluis__Item__ClusterKey *key,
                                   struct kl_buf *plain)
{
    const struct kl_identity identity = identity_of(key->id.data);

    return key->id.len != KL_ID_LEN
               ? KL_CORRUPT
               : kl_payload_open(ring, &identity, kl_pb_view(key->outer_key),
                                 kl_pb_view(key->inner_key), kl_pb_view(key->sealed), plain);
}

/* ---- symmetric keys ---- */

enum kl_status kl_symmetric_key(const struct kl_view *view, struct kl_keyring *ring,
                                const char *name, uint8_t out[32])
{
    struct kl_buf plain = KL_BUF(64);
    struct kl_metadata_entry e;
    struct kl_arena scratch;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_KEY, name, &e);
    st = st == KL_OK && e.record == NULL ? KL_NOT_FOUND : st;
    st = st == KL_OK ? kl_cluster_key_open(ring, e.value, &plain) : st;
    st = st == KL_OK && plain.len != 32 ? KL_CORRUPT : st;
    if (st == KL_OK) {
        memcpy(out, plain.ptr, 32);
    }
    kl_buf_wipe(&plain);
    kl_arena_done(&scratch);
    return st;
}

static enum kl_status draw_key(struct kl_changes *changes, struct kl_keyring *ring,
                               const struct kl_entropy *entropy, const char *name,
                               const Kluis__Store__ItemRecord *old, uint64_t now_ms,
                               uint8_t out[32])
{
    const enum kl_status st = entropy->fill(entropy->ctx, out, 32);

    return st == KL_OK ? put_key(changes, ring, entropy, name, old, kl_bytes_of(out, 32),
                                 kl_bytes_of(NULL, 0), now_ms)
                       : st;
}

enum kl_status kl_symmetric_key_add(struct kl_changes *changes, struct kl_keyring *ring,
                                    const struct kl_entropy *entropy, const char *name,
                                    uint64_t now_ms)
{
    uint8_t key[32];
    const enum kl_status st = draw_key(changes, ring, entropy, name, NULL, now_ms, key);

    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_digest_key(const struct kl_view *view, struct kl_keyring *ring,
                             const struct kl_entropy *entropy, uint64_t now_ms,
                             struct kl_changes *changes, uint8_t out[32])
{
    const enum kl_status st = kl_symmetric_key(view, ring, "digest", out);

    return st == KL_NOT_FOUND && changes != NULL
               ? draw_key(changes, ring, entropy, "digest", NULL, now_ms, out)
               : st;
}

enum kl_status kl_ticket_key(const struct kl_view *view, struct kl_keyring *ring,
                             const struct kl_entropy *entropy, uint64_t now_ms,
                             struct kl_changes *changes, uint8_t out[32])
{
    const enum kl_status st = kl_symmetric_key(view, ring, "tickets", out);

    return st == KL_NOT_FOUND ? kl_digest_key(view, ring, entropy, now_ms, changes, out) : st;
}

enum kl_status kl_ticket_key_replace(const struct kl_view *view, struct kl_changes *changes,
                                     struct kl_keyring *ring, const struct kl_entropy *entropy,
                                     uint64_t now_ms)
{
    struct kl_metadata_entry e;
    uint8_t key[32];
    struct kl_arena scratch;
    enum kl_status st;

    kl_arena_init(&scratch);
    st = kl_metadata_get(view, &scratch, KL_ITEM_KEY, "tickets", &e);
    st = st == KL_OK ? draw_key(changes, ring, entropy, "tickets", e.record, now_ms, key) : st;
    kl_wipe(key, sizeof key);
    kl_arena_done(&scratch);
    return st;
}

struct seeds {
    uint64_t now_ms;
    kl_item_fn fn;
    void *arg;
};

static bool visit_seed(void *arg, const Kluis__Store__ItemRecord *record)
{
    const struct seeds *s = arg;

    return strncmp(record->name, KL_SEED_PREFIX, strlen(KL_SEED_PREFIX)) == 0 &&
           (record->created_ms + KL_SEED_LIFE_MS >= s->now_ms || s->fn(s->arg, record));
}

enum kl_status kl_expired_seeds(const struct kl_view *view, uint64_t now_ms, kl_item_fn fn,
                                void *arg)
{
    struct seeds s = {now_ms, fn, arg};

    return kl_core_items(view, kl_metadata_id(), KL_ITEM_KEY, KL_SEED_PREFIX, visit_seed, &s);
}

/* ---- the current signing key ---- */

struct newest {
    uint64_t now_ms;
    Kluis__Item__ClusterKey *key;
    char *name;
    enum kl_status st;
};

static bool visit_signing_key(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct newest *n = arg;
    Kluis__Item__ClusterKey *key;

    if (strncmp(record->name, "sign/", 5) != 0) {
        return true;
    }
    key = kluis__item__cluster_key__unpack(&kl_pb_allocator, record->value.len, record->value.data);
    if (key == NULL) {
        n->st = KL_CORRUPT;
        return false;
    }
    if (key->signs_from_ms != 0 && key->signs_from_ms <= n->now_ms &&
        (n->key == NULL || key->signs_from_ms > n->key->signs_from_ms)) {
        Kluis__Item__ClusterKey *older = n->key;

        n->key = key;
        key = older;
        (void)snprintf(n->name, KL_OBJECT_NAME_MAX + 1, "%s", record->name);
    }
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
    return true;
}

enum kl_status kl_signing_key(const struct kl_view *view, uint64_t now_ms,
                              Kluis__Item__ClusterKey **out, char name[KL_OBJECT_NAME_MAX + 1])
{
    struct newest n = {now_ms, NULL, name, KL_OK};
    enum kl_status st =
        kl_core_items(view, kl_metadata_id(), KL_ITEM_KEY, "sign/", visit_signing_key, &n);

    st = st == KL_OK ? n.st : st;
    if (st == KL_OK && n.key != NULL) {
        *out = n.key;
        return KL_OK;
    }
    kl_pb_wipe_free((ProtobufCMessage *)n.key, &kl_pb_allocator);
    return st == KL_OK ? KL_NOT_FOUND : st;
}

/* ---- rotation and cleanup ---- */

struct due {
    uint64_t now_ms; /* A used assertion is kept until both times have passed its end. */
    /* When the newest key was created, and when the current key began to sign. */
    uint64_t newest_ms, signs_ms;
    char waits[KL_OBJECT_NAME_MAX + 1]; /* Name of a key that is stored but does not sign yet. */
    char oldest[KL_OBJECT_NAME_MAX + 1];
    uint64_t oldest_ms;
    bool expired; /* An assertion or a seed has expired and can be deleted. */
    bool has_principals;
    enum kl_status st;
};

static bool visit_key(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct due *d = arg;
    Kluis__Item__ClusterKey *key;

    if (strncmp(record->name, "sign/", 5) != 0) {
        return true;
    }
    key = kluis__item__cluster_key__unpack(&kl_pb_allocator, record->value.len, record->value.data);
    if (key == NULL) {
        d->st = KL_CORRUPT;
        return false;
    }
    d->newest_ms = key->created_ms > d->newest_ms ? key->created_ms : d->newest_ms;
    if (key->signs_from_ms == 0) {
        (void)snprintf(d->waits, sizeof d->waits, "%s", record->name);
    } else if (d->oldest[0] == '\0' || key->signs_from_ms < d->oldest_ms) {
        (void)snprintf(d->oldest, sizeof d->oldest, "%s", record->name);
        d->oldest_ms = key->signs_from_ms;
    }
    d->signs_ms = key->signs_from_ms > d->signs_ms ? key->signs_from_ms : d->signs_ms;
    kl_pb_wipe_free((ProtobufCMessage *)key, &kl_pb_allocator);
    return true;
}

static bool visit_assertion(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct due *d = arg;
    Kluis__Item__Assertion *a =
        kluis__item__assertion__unpack(&kl_pb_allocator, record->value.len, record->value.data);

    d->expired = a != NULL && a->expires_ms < d->now_ms;
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    return !d->expired;
}

static bool note_expired(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct due *d = arg;

    (void)record;
    d->expired = true;
    return false;
}

static bool visit_principal(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct due *d = arg;

    (void)record;
    d->has_principals = true;
    return false;
}

/* Single sign-on creates a principal and needs a token for it at once, so a provider counts like a
 * principal. */
static bool visit_issuer(void *arg, const Kluis__Store__ItemRecord *record)
{
    struct due *d = arg;
    Kluis__Item__TrustedIssuer *issuer = kluis__item__trusted_issuer__unpack(
        &kl_pb_allocator, record->value.len, record->value.data);

    d->has_principals = issuer != NULL && issuer->client_id[0] != '\0';
    kl_pb_wipe_free((ProtobufCMessage *)issuer, &kl_pb_allocator);
    return !d->has_principals;
}

/* Returns true if no token from before since_ms is still valid. A step of the cluster time makes no
 * token expire, so the wait starts again after one. There is no step while that time is ahead. */
static bool tokens_have_expired(const struct kl_view *view, uint64_t since_ms, uint64_t now_ms,
                                uint64_t calendar_ms)
{
    const uint64_t wait_ms = 2 * KL_TOKEN_LIFE_MS;
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_clock_state clock;

    if (since_ms + wait_ms >= now_ms || kl_core_clock(view, &clock) != KL_OK ||
        kl_core_applied(view, NULL, &applied) != KL_OK) {
        return false;
    }
    clock.differed_ms = kl_lag_changed_ms(applied, clock.differed_ms, now_ms);
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    return kl_lag_between(now_ms, calendar_ms) < 0 || clock.differed_ms + wait_ms < now_ms;
}

enum kl_status kl_keys_due(const struct kl_view *view, uint64_t now_ms, uint64_t calendar_ms,
                           enum kl_key_step *step, char *name)
{
    const uint64_t old_ms = KL_SIGNING_KEY_DAYS * KL_DAY_MS;
    struct due d = {.now_ms = now_ms < calendar_ms ? now_ms : calendar_ms, .st = KL_OK};
    const struct kl_bytes metadata = kl_metadata_id();
    enum kl_status st = kl_core_items(view, metadata, KL_ITEM_PRINCIPAL, "", visit_principal, &d);

    if (st == KL_OK && !d.has_principals) {
        st = kl_core_items(view, metadata, KL_ITEM_TRUST, "", visit_issuer, &d);
    }
    st = st == KL_OK ? kl_core_items(view, metadata, KL_ITEM_KEY, "sign/", visit_key, &d) : st;
    st = st == KL_OK ? kl_core_items(view, metadata, KL_ITEM_ASSERTION, "", visit_assertion, &d)
                     : st;
    st = st == KL_OK ? kl_expired_seeds(view, now_ms, note_expired, &d) : st;
    st = st == KL_OK ? d.st : st;
    *step = KL_KEYS_FINE;
    name[0] = '\0';
    if (st != KL_OK || !d.has_principals) {
        *step = st == KL_OK && d.expired ? KL_KEYS_SWEEP : KL_KEYS_FINE;
        return st;
    }
    if (d.waits[0] != '\0') {
        *step = KL_KEYS_USE;
        (void)snprintf(name, KL_OBJECT_NAME_MAX + 1, "%s", d.waits);
    } else if (d.newest_ms == 0 || d.newest_ms + old_ms < now_ms) {
        *step = KL_KEYS_MAKE;
    } else if (d.oldest_ms != d.signs_ms &&
               tokens_have_expired(view, d.signs_ms, now_ms, calendar_ms)) {
        *step = KL_KEYS_RETIRE;
        (void)snprintf(name, KL_OBJECT_NAME_MAX + 1, "%s", d.oldest);
    } else if (d.expired) {
        *step = KL_KEYS_SWEEP;
    }
    return KL_OK;
}

enum kl_status kl_signing_key_make(struct kl_buf *pkcs8, struct kl_buf *spki)
{
    PKCS8_PRIV_KEY_INFO *info = NULL;
    unsigned char *private_der = NULL;
    unsigned char *public_der = NULL;
    int private_n = -1;
    int public_n = -1;
    EVP_PKEY *key;
    enum kl_status st = KL_CRYPTO;

    kl_private_enter();
    key = EVP_RSA_gen(2048);
    info = key == NULL ? NULL : EVP_PKEY2PKCS8(key);
    private_n = info == NULL ? -1 : i2d_PKCS8_PRIV_KEY_INFO(info, &private_der);
    public_n = key == NULL ? -1 : i2d_PUBKEY(key, &public_der);
    if (private_n > 0 && public_n > 0) {
        st = kl_buf_put(pkcs8, private_der, (size_t)private_n);
        st = st == KL_OK ? kl_buf_put(spki, public_der, (size_t)public_n) : st;
    }
    OPENSSL_clear_free(private_der, private_n > 0 ? (size_t)private_n : 0);
    OPENSSL_free(public_der);
    PKCS8_PRIV_KEY_INFO_free(info);
    EVP_PKEY_free(key);
    st = kl_private_status(st);
    kl_private_leave();
    return st;
}
