/* Implements the index as one treap for each term. A treap is ordered by the hash of the term and
 * then by store key, so a page of a list continues without looking at the earlier matches. */
#include "server/raft/group/assignment_index.h"

#include "common/alloc.h"
#include "common/hash.h"

#include "item.pb-c.h"

#include <assert.h>
#include <pthread.h>
#include <stdatomic.h>

enum {
    /* The positions of the names in a scope, counted in slashes:
     * /subscriptions/ID/resourceGroups/NAME/providers/Microsoft.KeyVault/vaults/NAME/keys/NAME */
    SUBSCRIPTION_PART = 2,
    RESOURCE_GROUP_PART = 4,
    VAULT_PART = 8,
    OBJECT_PART = 10,
    /* The key families that concern vaults (store_keys.h). */
    VAULTS = 'v',
    WEBHOOKS = 'W',
    FEED = 'h',
    FEED_EVENTS = 1,
};

struct entry {
    struct entry *children[KL_ASSIGNMENT_TERMS][2]; /* the earlier and the later entries */
    uint64_t removed; /* the log entry that deleted or replaced the record; 0 = none */
    struct entry *next_removed;
    uint64_t rank; /* unique and pseudo-random; a parent ranks above its children */
    uint32_t hashes[KL_ASSIGNMENT_TERMS];
    uint16_t bucket; /* of a vault */
    uint16_t key_len;
    uint8_t key[];
};

struct kl_assignment_index {
    struct kl_key prefix;          /* of the store keys of all assignments */
    _Atomic uint64_t changes_from; /* `changed` covers the log entries after this one */
    _Atomic uint64_t changed[KL_VAULT_BUCKETS]; /* the last log entry that changed each bucket */
    pthread_mutex_t lock;                       /* guards the members below */
    struct entry *roots[KL_ASSIGNMENT_TERMS];
    uint64_t rank;                         /* of the newest entry */
    struct entry *removed, **removed_tail; /* the removed entries, oldest first */
    size_t removed_n;
    /* The index is complete for snapshots that include this log entry. UINT64_MAX means that a
     * record could not be added. */
    uint64_t complete_from;
};

/* ---- terms ---- */

/* Adds the parts 0 to `last` of a path to a hash, ignoring case and the slashes between them. */
static uint32_t hash_parts(uint32_t hash, const char *path, unsigned last)
{
    for (unsigned part = 0; *path != '\0' && part <= last; path++) {
        const uint8_t folded = (uint8_t)*path | 0x20;

        part += *path == '/';
        hash = *path == '/' ? hash : kl_hash(hash, &folded, 1);
    }
    return hash;
}

/* Returns the text after the n-th slash, or "" if there are fewer. */
static const char *part_of(const char *path, unsigned n)
{
    for (; n != 0 && *path != '\0'; path++) {
        n -= *path == '/';
    }
    return path;
}

static void hash_group(const char *subscription, const char *name, uint32_t *hashes)
{
    hashes[KL_ASSIGNMENT_SUBSCRIPTION] = hash_parts(KL_HASH_START, subscription, 0);
    hashes[KL_ASSIGNMENT_RESOURCE_GROUP] = hash_parts(hashes[KL_ASSIGNMENT_SUBSCRIPTION], name, 0);
}

static void hash_scope(const char *scope, uint32_t *hashes)
{
    hash_group(part_of(scope, SUBSCRIPTION_PART), part_of(scope, RESOURCE_GROUP_PART), hashes);
    hashes[KL_ASSIGNMENT_VAULT] = hash_parts(KL_HASH_START, part_of(scope, VAULT_PART), 0);
    hashes[KL_ASSIGNMENT_SCOPE] = hash_parts(KL_HASH_START, scope, OBJECT_PART);
}

/* Hashes the id in the key of an assignment, whose name is PRINCIPAL/ID. Vaults get 0. */
static uint32_t hash_id(const struct kl_assignment_index *index, struct kl_bytes key)
{
    if (key.ptr[0] == VAULTS) {
        return 0;
    }
    return hash_parts(KL_HASH_START, part_of((const char *)key.ptr + index->prefix.len, 1), 0);
}

/* Sets the terms from a packed ItemRecord. Returns false if it cannot be unpacked. */
static bool describe_assignment(struct entry *e, struct kl_bytes packed)
{
    Kluis__Store__ItemRecord *record =
        kluis__store__item_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    Kluis__Item__RoleAssignment *a =
        record == NULL ? NULL
                       : kluis__item__role_assignment__unpack(&kl_pb_allocator, record->value.len,
                                                              record->value.data);
    const bool ok = a != NULL;

    if (ok) {
        hash_scope(a->scope, e->hashes);
        e->hashes[KL_ASSIGNMENT_ROLE] = hash_parts(KL_HASH_START, a->role_id, 0);
    }
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return ok;
}

/* Sets the terms from a packed VaultRecord. Returns false if it cannot be unpacked. */
static bool describe_vault(struct entry *e, struct kl_bytes packed)
{
    Kluis__Store__VaultRecord *vault =
        kluis__store__vault_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    const bool ok = vault != NULL && vault->vault_id.len == KL_ID_LEN;

    if (ok) {
        hash_group(vault->subscription, vault->resource_group, e->hashes);
        e->bucket = (uint16_t)kl_vault_bucket(vault->vault_id.data);
    }
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return ok;
}

/* ---- the treaps; the caller holds the lock ---- */

/* A position in the order of one term. The rank orders the entries of a replaced record. */
struct position {
    size_t term;
    uint32_t hash;
    struct kl_bytes key;
    uint64_t rank;
};

static struct kl_bytes key_of(const struct entry *e)
{
    return kl_bytes_of(e->key, e->key_len);
}

static struct position position_of(const struct entry *e, size_t term)
{
    return (struct position){term, e->hashes[term], key_of(e), e->rank};
}

static size_t terms_of(const struct entry *e)
{
    return e->key[0] == VAULTS ? KL_ASSIGNMENT_RESOURCE_GROUP + 1 : KL_ASSIGNMENT_TERMS;
}

/* Returns 0 if the position is before the entry, and 1 otherwise. */
static size_t side_of(const struct position *p, const struct entry *e)
{
    int order;

    if (p->hash != e->hashes[p->term]) {
        return p->hash > e->hashes[p->term];
    }
    order = kl_bytes_cmp(p->key, key_of(e));
    return order != 0 ? order > 0 : p->rank >= e->rank;
}

/* Returns the pointer at which the entry is, or belongs, in the treap of its position. */
static struct entry **link_of(struct kl_assignment_index *index, const struct position *p)
{
    struct entry **at = &index->roots[p->term];

    while (*at != NULL && (*at)->rank > p->rank) {
        at = &(*at)->children[p->term][side_of(p, *at)];
    }
    return at;
}

/* Inserts an entry, and splits the subtree that it displaces between its two sides. */
static void link_entry(struct kl_assignment_index *index, struct entry *e, size_t term)
{
    const struct position p = position_of(e, term);
    struct entry **ends[2] = {&e->children[term][0], &e->children[term][1]};
    struct entry **at = link_of(index, &p);

    for (struct entry *rest = *at; rest != NULL;) {
        const size_t side = side_of(&p, rest);

        *ends[1 - side] = rest;
        ends[1 - side] = &rest->children[term][side];
        rest = rest->children[term][side];
    }
    *ends[0] = *ends[1] = NULL;
    *at = e;
}

/* Replaces an entry with the merger of its two subtrees. */
static void unlink_entry(struct kl_assignment_index *index, const struct entry *e, size_t term)
{
    const struct position p = position_of(e, term);
    struct entry *rest[2] = {e->children[term][0], e->children[term][1]};
    struct entry **at = link_of(index, &p);

    while (rest[0] != NULL && rest[1] != NULL) {
        const size_t side = rest[1]->rank > rest[0]->rank;

        *at = rest[side];
        at = &rest[side]->children[term][1 - side];
        rest[side] = *at;
    }
    *at = rest[0] != NULL ? rest[0] : rest[1];
}

/* Returns the first entry after the position that has its hash, or NULL. Skips the entries that
 * were removed by the log entry `applied` or before it. */
static struct entry *seek(const struct kl_assignment_index *index, struct position p,
                          uint64_t applied)
{
    for (;;) {
        struct entry *found = NULL;

        for (struct entry *e = index->roots[p.term]; e != NULL;) {
            const size_t side = side_of(&p, e);

            found = side == 0 ? e : found;
            e = e->children[p.term][side];
        }
        if (found == NULL || found->hashes[p.term] != p.hash) {
            return NULL;
        }
        if (found->removed == 0 || found->removed > applied) {
            return found;
        }
        p = position_of(found, p.term);
    }
}

/* ---- following the store ---- */

static void note_bucket(struct kl_assignment_index *index, unsigned bucket, uint64_t entry)
{
    atomic_store_explicit(&index->changed[bucket], entry, memory_order_release);
}

static void forget_oldest_removed(struct kl_assignment_index *index)
{
    struct entry *e = index->removed;

    if (e->removed > index->complete_from) {
        index->complete_from = e->removed;
    }
    index->removed = e->next_removed;
    index->removed_n--;
    for (size_t term = 0; term < terms_of(e); term++) {
        unlink_entry(index, e, term);
    }
    kl_free(e);
}

/* Returns the entry of the stored record with this key, or NULL. */
static struct entry *current(const struct kl_assignment_index *index, struct kl_bytes key)
{
    struct entry *e =
        seek(index, (struct position){KL_ASSIGNMENT_ID, hash_id(index, key), key, 0}, UINT64_MAX);

    return e != NULL && kl_bytes_eq(key_of(e), key) ? e : NULL;
}

/* Marks an entry, unless it is NULL, as removed by a log entry. */
static void mark_removed(struct kl_assignment_index *index, struct entry *e, uint64_t entry)
{
    if (e == NULL) {
        return;
    }
    note_bucket(index, e->bucket, entry);
    e->removed = entry;
    *index->removed_tail = e;
    index->removed_tail = &e->next_removed;
    if (++index->removed_n > KL_ASSIGNMENTS_REMOVED_MAX) {
        forget_oldest_removed(index);
    }
}

static void put(struct kl_assignment_index *index, struct kl_bytes key, struct kl_bytes packed,
                uint64_t entry)
{
    struct entry *old = current(index, key);
    struct entry *e = key.len >= KL_KEY_MAX ? NULL : kl_calloc(1, sizeof *e + key.len);

    if (e == NULL || !(key.ptr[0] == VAULTS ? describe_vault : describe_assignment)(e, packed)) {
        index->complete_from = UINT64_MAX;
        atomic_store(&index->changes_from, UINT64_MAX);
        kl_free(e);
        return;
    }
    e->hashes[KL_ASSIGNMENT_ID] = hash_id(index, key);
    note_bucket(index, e->bucket, entry);
    if (old != NULL && old->bucket == e->bucket &&
        memcmp(old->hashes, e->hashes, sizeof e->hashes) == 0) {
        kl_free(e);
        return;
    }
    mark_removed(index, old, entry);
    memcpy(e->key, key.ptr, key.len);
    e->key_len = (uint16_t)key.len;
    /* This generator, xorshift64, repeats no value and never returns 0. */
    index->rank ^= index->rank << 13;
    index->rank ^= index->rank >> 7;
    index->rank ^= index->rank << 17;
    e->rank = index->rank;
    for (size_t term = 0; term < terms_of(e); term++) {
        link_entry(index, e, term);
    }
}

/* Returns true for the store key of a vault or an assignment. */
static bool is_indexed(const struct kl_assignment_index *index, struct kl_bytes key)
{
    const struct kl_key *prefix = &index->prefix;

    return key.len != 0 && key.ptr[key.len - 1] == 0 &&
           (key.ptr[0] == VAULTS ||
            (key.len > prefix->len && memcmp(key.ptr, prefix->bytes, prefix->len) == 0));
}

static bool add_stored(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    if (is_indexed(arg, key)) {
        put(arg, key, value, 0);
    }
    return true;
}

static enum kl_status add_all(struct kl_assignment_index *index, const struct kl_view *view,
                              struct kl_key prefix)
{
    const struct kl_key end = kl_key_prefix_end(&prefix);

    return view->scan(view->ctx, kl_key_bytes(&prefix), kl_key_bytes(&end), add_stored, index);
}

/* ---- the interface of the group ---- */

enum kl_status kl_assignment_index_load(const struct kl_view *view,
                                        struct kl_assignment_index **out)
{
    struct kl_assignment_index *index = kl_calloc(1, sizeof *index);
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st;

    if (index == NULL) {
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_init(&index->lock, NULL);
    index->prefix = kl_key_items_of(kl_metadata_id(), KL_ITEM_ASSIGNMENT);
    index->removed_tail = &index->removed;
    index->rank = KL_HASH_START;
    st = kl_core_applied(view, NULL, &applied);
    if (st == KL_OK) {
        atomic_store(&index->changes_from, applied->index);
        kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
    }
    st = st == KL_OK || st == KL_NOT_FOUND ? add_all(index, view, index->prefix) : st;
    st = st == KL_OK ? add_all(index, view, kl_key_family(VAULTS)) : st;
    if (st != KL_OK) {
        kl_assignment_index_free(index);
        return st;
    }
    *out = index;
    return KL_OK;
}

void kl_assignment_index_free(struct kl_assignment_index *index)
{
    if (index == NULL) {
        return;
    }
    for (struct entry *e = index->roots[KL_ASSIGNMENT_ID], *next; e != NULL; e = next) {
        struct entry **children = e->children[KL_ASSIGNMENT_ID];

        next = children[0];
        if (next == NULL) {
            next = children[1];
            kl_free(e);
        } else { /* Rotate until the root is the first entry. */
            children[0] = next->children[KL_ASSIGNMENT_ID][1];
            next->children[KL_ASSIGNMENT_ID][1] = e;
        }
    }
    (void)pthread_mutex_destroy(&index->lock);
    kl_free(index);
}

void kl_assignment_index_expect(struct kl_assignment_index *index, const struct kl_batch *batch,
                                uint64_t entry)
{
    struct kl_bytes key;
    struct kl_bytes value;
    enum kl_batch_op op;
    size_t pos = 0;

    while (kl_batch_next(batch, &pos, &op, &key, &value)) {
        if (key.len > KL_ID_LEN && key.ptr[0] == FEED && key.ptr[1] == FEED_EVENTS) {
            note_bucket(index, kl_vault_bucket(key.ptr + 2), entry);
        } else if (key.len > KL_ID_LEN && key.ptr[0] == WEBHOOKS) {
            note_bucket(index, kl_vault_bucket(key.ptr + 1), entry);
        } else if (is_indexed(index, key)) {
            (void)pthread_mutex_lock(&index->lock);
            if (op == KL_BATCH_PUT) {
                put(index, key, value, entry);
            } else {
                mark_removed(index, current(index, key), entry);
            }
            (void)pthread_mutex_unlock(&index->lock);
        }
    }
}

bool kl_vault_bucket_changed(const struct kl_read *read, unsigned bucket, uint64_t entry)
{
    const struct kl_assignment_index *index = read->assignments;

    return index == NULL || entry < atomic_load(&index->changes_from) ||
           entry < atomic_load(&index->changed[bucket]);
}

/* ---- searching ---- */

/* Finds the first candidate at or after the key `from`; *out becomes empty if there is none.
 * Returns false if the index cannot answer for this search. */
static bool next_candidate(const struct kl_search *s, struct kl_bytes from, struct kl_key *out)
{
    struct kl_assignment_index *index = s->read->assignments;
    bool complete;

    if (index == NULL || s->terms_n == 0) {
        return false;
    }
    out->len = 0;
    (void)pthread_mutex_lock(&index->lock);
    complete = s->read->applied >= index->complete_from;
    for (size_t i = 0; i < s->terms_n; i++) {
        const struct position p = {s->terms[i].term, s->terms[i].hash, from, 0};
        const struct entry *e = seek(index, p, s->read->applied);

        if (e != NULL && (out->len == 0 || kl_bytes_cmp(key_of(e), kl_key_bytes(out)) < 0)) {
            memcpy(out->bytes, e->key, e->key_len);
            out->len = e->key_len;
        }
    }
    (void)pthread_mutex_unlock(&index->lock);
    return complete;
}

static enum kl_status scan_candidates(const struct kl_search *s, struct kl_bytes from,
                                      struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    const struct kl_view *view = &s->read->view;
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    struct kl_key key, after;
    enum kl_status st = KL_OK;

    while (st == KL_OK && kl_bytes_cmp(from, to) < 0) {
        if (!next_candidate(s, from, &key)) {
            st = view->scan(view->ctx, from, to, fn, arg);
            break;
        }
        if (key.len == 0 || kl_bytes_cmp(kl_key_bytes(&key), to) >= 0) {
            break;
        }
        st = view->get(view->ctx, kl_key_bytes(&key), &value);
        if (st == KL_OK && !fn(arg, kl_key_bytes(&key), kl_buf_bytes(&value))) {
            break;
        }
        st = st == KL_NOT_FOUND ? KL_OK : st;
        after = kl_key_prefix_end(&key);
        from = kl_key_bytes(&after);
    }
    kl_buf_wipe(&value);
    return st;
}

static enum kl_status search_scan(void *ctx, struct kl_bytes from, struct kl_bytes to,
                                  kl_scan_fn fn, void *arg)
{
    const struct kl_search *s = ctx;
    const struct kl_bytes first = kl_key_bytes(&s->from);
    const struct kl_bytes end = kl_key_bytes(&s->to);

    if (from.len == 0 || from.ptr[0] != first.ptr[0]) {
        return s->read->view.scan(s->read->view.ctx, from, to, fn, arg);
    }
    return scan_candidates(s, kl_bytes_cmp(from, first) > 0 ? from : first,
                           to.len != 0 && kl_bytes_cmp(to, end) < 0 ? to : end, fn, arg);
}

static enum kl_status search_get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    const struct kl_search *s = ctx;

    return s->read->view.get(s->read->view.ctx, key, out);
}

static void add_term(struct kl_search *search, enum kl_assignment_term term, uint32_t hash)
{
    assert(search->terms_n < KL_SEARCH_TERMS_MAX);
    search->terms[search->terms_n++] = (struct kl_search_term){term, hash};
}

struct kl_view kl_search_prefix(struct kl_search *search, const struct kl_read *read,
                                struct kl_key prefix)
{
    *search = (struct kl_search){.read = read, .from = prefix, .to = kl_key_prefix_end(&prefix)};
    return (struct kl_view){.ctx = search, .get = search_get, .scan = search_scan};
}

struct kl_view kl_search_items(struct kl_search *search, const struct kl_read *read,
                               enum kl_item_kind kind, const char *owner)
{
    struct kl_key prefix = kl_key_items_of(kl_metadata_id(), kind);

    if (owner[0] != '\0') {
        prefix = kl_key_item(kl_metadata_id(), kind, owner);
        prefix.bytes[prefix.len - 1] = '/'; /* This replaces the zero that ends the name. */
    }
    return kl_search_prefix(search, read, prefix);
}

struct kl_view kl_search_vaults(struct kl_search *search, const struct kl_read *read,
                                const char *subscription, const char *resource_group)
{
    const struct kl_view view = kl_search_prefix(search, read, kl_key_family(VAULTS));
    const enum kl_assignment_term term =
        resource_group[0] == '\0' ? KL_ASSIGNMENT_SUBSCRIPTION : KL_ASSIGNMENT_RESOURCE_GROUP;
    uint32_t hashes[KL_ASSIGNMENT_TERMS];

    if (subscription[0] != '\0') {
        hash_group(subscription, resource_group, hashes);
        add_term(search, term, hashes[term]);
    }
    return view;
}

struct kl_view kl_search_webhooks(struct kl_search *search, const struct kl_read *read,
                                  unsigned bucket)
{
    const struct kl_view view = kl_search_prefix(search, read, kl_key_family(WEBHOOKS));

    kl_put_be32(search->from.bytes + 1, bucket << KL_VAULT_BUCKET_SHIFT);
    search->from.len += 4;
    return view;
}

void kl_search_for(struct kl_search *search, enum kl_assignment_term term, const char *value)
{
    add_term(search, term, hash_parts(KL_HASH_START, value, OBJECT_PART));
}

void kl_search_scope(struct kl_search *search, const char *scope, bool above, bool below)
{
    static const struct {
        unsigned part;
        enum kl_assignment_term subtree; /* finds the assignments at and below such a scope */
    } levels[KL_SEARCH_TERMS_MAX] = {{0, KL_ASSIGNMENT_SCOPE},
                                     {SUBSCRIPTION_PART, KL_ASSIGNMENT_SUBSCRIPTION},
                                     {RESOURCE_GROUP_PART, KL_ASSIGNMENT_RESOURCE_GROUP},
                                     {VAULT_PART, KL_ASSIGNMENT_VAULT},
                                     {OBJECT_PART, KL_ASSIGNMENT_SCOPE}};
    uint32_t hashes[KL_ASSIGNMENT_TERMS];
    size_t n = 0;

    for (; n + 1 < KL_SEARCH_TERMS_MAX && *part_of(scope, levels[n + 1].part) != '\0'; n++) {
        if (above) {
            add_term(search, KL_ASSIGNMENT_SCOPE, hash_parts(KL_HASH_START, scope, levels[n].part));
        }
    }
    hash_scope(scope, hashes);
    if (!below) {
        add_term(search, KL_ASSIGNMENT_SCOPE, hashes[KL_ASSIGNMENT_SCOPE]);
    } else if (n != 0) { /* Everything is below the root, so that search has no term. */
        add_term(search, levels[n].subtree, hashes[levels[n].subtree]);
    }
}

enum kl_status kl_assignment_candidates(const struct kl_read *read, enum kl_assignment_term term,
                                        const char *value, kl_item_fn fn, void *arg)
{
    struct kl_search search;
    const struct kl_view view = kl_search_items(&search, read, KL_ITEM_ASSIGNMENT, "");

    kl_search_for(&search, term, value);
    return kl_core_items(&view, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "", fn, arg);
}
