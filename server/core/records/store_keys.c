/* Builds the store keys whose layouts store_keys.h lists. */
#include "server/core/records/store_keys.h"

#include "common/names.h"

#include <assert.h>

static struct kl_key begin(char letter)
{
    struct kl_key k = {.len = 1};

    k.bytes[0] = (uint8_t)letter;
    return k;
}

static void add_id(struct kl_key *k, struct kl_bytes id)
{
    assert(k->len + KL_ID_LEN <= sizeof k->bytes);
    if (id.len == KL_ID_LEN) {
        memcpy(k->bytes + k->len, id.ptr, KL_ID_LEN);
    } else {
        k->bytes[0] = KL_KEY_MALFORMED;
    }
    k->len += KL_ID_LEN;
}

static void add_be64(struct kl_key *k, uint64_t v)
{
    assert(k->len + 8 <= sizeof k->bytes);
    kl_put_be64(k->bytes + k->len, v);
    k->len += 8;
}

static void add_kind(struct kl_key *k, uint32_t kind)
{
    assert(k->len < sizeof k->bytes);
    if (kind >= KL_ITEM_KINDS) {
        k->bytes[0] = KL_KEY_MALFORMED;
    }
    k->bytes[k->len++] = (uint8_t)kind;
}

/* Appends a name in lower case with its terminating zero, so that one name's key is never a prefix
 * of another's. */
static void add_name(struct kl_key *k, const char *name)
{
    size_t n = strlen(name);

    if (n > KL_OBJECT_NAME_MAX) {
        k->bytes[0] = KL_KEY_MALFORMED;
        k->len++;
        return;
    }
    assert(k->len + n < sizeof k->bytes);
    kl_name_fold(name, (char *)k->bytes + k->len, sizeof k->bytes - k->len);
    k->len += n + 1;
}

/* Moves a key to another family with the same layout. */
static struct kl_key in_family(char letter, struct kl_key k)
{
    if (!kl_key_is_malformed(&k)) {
        k.bytes[0] = (uint8_t)letter;
    }
    return k;
}

static struct kl_key id_key(char letter, struct kl_bytes id)
{
    struct kl_key k = begin(letter);

    add_id(&k, id);
    return k;
}

static struct kl_key name_key(char letter, const char *name)
{
    struct kl_key k = begin(letter);

    add_name(&k, name);
    return k;
}

static struct kl_key kind_key(char letter, struct kl_bytes vault_id, uint32_t kind)
{
    struct kl_key k = id_key(letter, vault_id);

    add_kind(&k, kind);
    return k;
}

struct kl_key kl_key_applied(void)
{
    return begin('a');
}

struct kl_key kl_key_group(void)
{
    return begin('i');
}

struct kl_key kl_key_clock(void)
{
    return begin('C');
}

struct kl_key kl_key_request(struct kl_bytes request_id)
{
    return id_key('q', request_id);
}

struct kl_key kl_key_expiry(uint64_t expires_ms, uint64_t index)
{
    struct kl_key k = begin('e');

    add_be64(&k, expires_ms);
    add_be64(&k, index);
    return k;
}

struct kl_key kl_key_claim(const char *name)
{
    return name_key('d', name);
}

struct kl_key kl_key_pending(struct kl_bytes vault_id)
{
    return id_key('c', vault_id);
}

struct kl_key kl_key_keyring(void)
{
    return begin('k');
}

struct kl_key kl_key_node(uint64_t node_id)
{
    struct kl_key k = begin('n');

    add_be64(&k, node_id);
    return k;
}

struct kl_key kl_key_authority(void)
{
    return begin('m');
}

struct kl_bytes kl_metadata_id(void)
{
    static const uint8_t zeros[KL_ID_LEN];

    return kl_bytes_of(zeros, sizeof zeros);
}

enum { POSITION_LEN = 8 + 4, RECORDS = 'w' };
_Static_assert(RECORDS == KL_STORE_LARGE, "the store knows this family");

bool kl_key_is_secret(struct kl_bytes key)
{
    enum { ITEM_KIND_AT = 1 + KL_ID_LEN };

    switch (key.len == 0 ? 0 : key.ptr[0]) {
    case 'k':
        return key.len == 1; /* the one-byte key is the keyring; longer 'k' keys hold no secrets */
    case 'q':
    case 'q' + 1:
        return key.len == 1; /* the bounds of the stored replies; see apply/requests.c */
    /* Staged restores, claims, objects and vaults hold wrapped keys; versions hold values. */
    case 'S':
    case 'b':
    case 'd':
    case 's':
    case 'v':
    case RECORDS:
        return true;
    case 'y':
        return key.len > ITEM_KIND_AT &&
               kl_item_rules(key.ptr[ITEM_KIND_AT])->erasure == KL_ITEM_ERASURE_SHRED;
    default:
        return false;
    }
}

struct kl_key kl_key_vault(const char *name)
{
    return name_key('v', name);
}

struct kl_key kl_key_vault_deleted(const char *name)
{
    return name_key('u', name);
}

struct kl_key kl_key_outbox(struct kl_bytes vault_id)
{
    return id_key('x', vault_id);
}

struct kl_key kl_key_rekey(struct kl_bytes vault_id)
{
    return id_key('k', vault_id);
}

struct kl_key kl_key_object(struct kl_bytes vault_id, uint32_t kind, const char *name)
{
    struct kl_key k = kind_key('s', vault_id, kind);

    add_name(&k, name);
    return k;
}

struct kl_key kl_key_object_deleted(struct kl_bytes vault_id, uint32_t kind, const char *name)
{
    struct kl_key k = kind_key('t', vault_id, kind);

    add_name(&k, name);
    return k;
}

struct kl_key kl_key_version(struct kl_bytes object_id, struct kl_bytes version_id)
{
    struct kl_key k = id_key('o', object_id);

    add_id(&k, version_id);
    return k;
}

struct kl_key kl_key_version_deleted(struct kl_bytes object_id, struct kl_bytes version_id)
{
    return in_family('z', kl_key_version(object_id, version_id));
}

struct kl_key kl_key_record(uint64_t index, uint32_t n)
{
    struct kl_key k = begin(RECORDS);

    add_be64(&k, index);
    kl_put_be32(k.bytes + k.len, n);
    k.len += 4;
    return k;
}

struct kl_bytes kl_key_position(const struct kl_key *record)
{
    return kl_bytes_of(record->bytes + 1, record->len - 1);
}

bool kl_key_at(struct kl_bytes position, struct kl_key *record)
{
    if (position.len != POSITION_LEN) {
        return false;
    }
    *record = kl_key_record(kl_get_be64(position.ptr), kl_get_be32(position.ptr + 8));
    return true;
}

struct kl_key kl_key_purge(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind,
                           const char *name)
{
    struct kl_key k = begin('p');

    add_be64(&k, due_ms);
    add_id(&k, vault_id);
    add_kind(&k, kind);
    add_name(&k, name);
    return k;
}

struct kl_key kl_key_version_purge(uint64_t due_ms, struct kl_bytes object_id,
                                   struct kl_bytes version_id)
{
    struct kl_key k = begin('f');

    add_be64(&k, due_ms);
    add_id(&k, object_id);
    add_id(&k, version_id);
    return k;
}

struct kl_key kl_key_garbage(uint64_t not_before_ms, struct kl_bytes vault_id,
                             struct kl_bytes object_id)
{
    static const uint8_t zeros[KL_ID_LEN];
    struct kl_key k = begin('g');

    add_be64(&k, not_before_ms);
    add_id(&k, vault_id);
    add_id(&k, object_id.len == 0 ? kl_bytes_of(zeros, sizeof zeros) : object_id);
    return k;
}

struct kl_key kl_key_staged(struct kl_bytes object_id)
{
    return id_key('r', object_id);
}

struct kl_key kl_key_staged_vault(struct kl_bytes vault_id)
{
    return id_key('b', vault_id);
}

struct kl_key kl_key_due(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind, const char *name)
{
    return in_family('l', kl_key_purge(due_ms, vault_id, kind, name));
}

struct kl_key kl_key_expiring(uint64_t due_ms, struct kl_bytes vault_id, uint32_t kind,
                              const char *name)
{
    return in_family('j', kl_key_purge(due_ms, vault_id, kind, name));
}

/* The three sub-families of the event feed: the index by age, the events, and each vault's last
 * removed event. */
enum { EVENTS = 'h', EVENTS_LEFT = 0, EVENTS_KEPT = 1, EVENTS_GONE = 2 };

static void add_place(struct kl_key *k, uint64_t index, uint32_t n)
{
    add_be64(k, index);
    assert(k->len + 4 <= sizeof k->bytes);
    kl_put_be32(k->bytes + k->len, n);
    k->len += 4;
}

struct kl_key kl_key_events_left(uint64_t index, uint32_t n)
{
    struct kl_key k = begin(EVENTS);

    k.bytes[k.len++] = EVENTS_LEFT;
    add_place(&k, index, n);
    return k;
}

struct kl_key kl_key_events_of(struct kl_bytes vault_id)
{
    struct kl_key k = begin(EVENTS);

    k.bytes[k.len++] = EVENTS_KEPT;
    add_id(&k, vault_id);
    return k;
}

struct kl_key kl_key_events(struct kl_bytes vault_id, uint64_t index, uint32_t n)
{
    struct kl_key k = kl_key_events_of(vault_id);

    add_place(&k, index, n);
    return k;
}

struct kl_key kl_key_uses_of(struct kl_bytes claim_id)
{
    struct kl_key k = begin('m');

    add_kind(&k, 0);
    add_id(&k, claim_id);
    return k;
}

struct kl_key kl_key_use(struct kl_bytes claim_id, struct kl_bytes version_id)
{
    struct kl_key k = kl_key_uses_of(claim_id);

    add_id(&k, version_id);
    return k;
}

struct kl_key kl_key_uses_since(uint64_t used_ms)
{
    struct kl_key k = begin('m');

    add_kind(&k, 1);
    add_be64(&k, used_ms);
    return k;
}

struct kl_key kl_key_use_at(uint64_t used_ms, struct kl_bytes claim_id, struct kl_bytes version_id)
{
    struct kl_key k = kl_key_uses_since(used_ms);

    add_id(&k, claim_id);
    add_id(&k, version_id);
    return k;
}

struct kl_key kl_key_events_gone(struct kl_bytes vault_id)
{
    struct kl_key k = begin(EVENTS);

    k.bytes[k.len++] = EVENTS_GONE;
    add_id(&k, vault_id);
    return k;
}

struct kl_key kl_key_item(struct kl_bytes vault_id, uint32_t kind, const char *name)
{
    struct kl_key k = kl_key_items_of(vault_id, kind);

    add_name(&k, name);
    return k;
}

struct kl_key kl_key_items_of(struct kl_bytes vault_id, uint32_t kind)
{
    return kind_key('y', vault_id, kind);
}

struct kl_key kl_key_items(struct kl_bytes vault_id)
{
    return id_key('y', vault_id);
}

struct kl_key kl_key_moves(void)
{
    return begin('A');
}

struct kl_key kl_key_move(const char *name)
{
    return name_key('V', name);
}

struct kl_key kl_key_vault_hidden(const char *name)
{
    return name_key('S', name);
}

struct kl_key kl_key_journal(struct kl_bytes vault_id, uint64_t n)
{
    struct kl_key k = id_key('J', vault_id);

    add_be64(&k, n);
    return k;
}

struct kl_key kl_key_purge_delay(struct kl_bytes vault_id)
{
    return id_key('L', vault_id);
}

struct kl_key kl_key_prefix_end(const struct kl_key *prefix)
{
    struct kl_key k = *prefix;

    while (k.len > 0 && k.bytes[k.len - 1] == 0xff) {
        k.len--; /* a final 0xff cannot be incremented, so drop it and increment the byte before */
    }
    if (k.len > 0) {
        k.bytes[k.len - 1]++;
    }
    return k; /* a prefix of only 0xff bytes gives an empty key, which means no upper bound */
}

struct kl_key kl_key_family(char letter)
{
    return begin(letter);
}

struct kl_key kl_key_objects_of(struct kl_bytes vault_id, uint32_t kind)
{
    return kind_key('s', vault_id, kind);
}

struct kl_key kl_key_objects_deleted_of(struct kl_bytes vault_id, uint32_t kind)
{
    return kind_key('t', vault_id, kind);
}

struct kl_key kl_key_versions_of(struct kl_bytes object_id)
{
    return id_key('o', object_id);
}

struct kl_key kl_key_versions_deleted_of(struct kl_bytes object_id)
{
    return id_key('z', object_id);
}

struct kl_key kl_key_content_of(struct kl_bytes vault_id)
{
    return id_key('s', vault_id);
}
