/* Implements the index of role assignments as one chained hash table for each term. */
#include "server/raft/group/assignment_index.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "server/core/records/store_keys.h"

#include "item.pb-c.h"

#include <pthread.h>
#include <stdlib.h>

enum {
    BUCKETS_MIN = 16,
    NAME_SIZE = KL_OBJECT_NAME_MAX + 1,
    /* The positions of the names in a scope, counted in slashes:
     * /subscriptions/ID/resourceGroups/NAME/providers/Microsoft.KeyVault/vaults/NAME */
    RESOURCE_GROUP_PART = 4,
    VAULT_PART = 8,
};

struct entry {
    /* The chains are doubly linked, because thousands of assignments may share a role. */
    struct link {
        struct entry *next;
        struct entry **from; /* the pointer to this entry */
        uint32_t hash;
    } links[KL_ASSIGNMENT_TERMS];
    uint64_t removed; /* the log entry that deleted or replaced the assignment; 0 = none */
    struct entry *next_removed;
    char name[]; /* the item's name, PRINCIPAL/ID */
};

struct bucket {
    struct entry *first[KL_ASSIGNMENT_TERMS];
};

struct kl_assignment_index {
    struct kl_key prefix; /* of the store keys of all assignments */
    pthread_mutex_t lock; /* guards the members below */
    struct bucket *buckets;
    size_t buckets_n, entries_n;
    struct entry *removed, **removed_tail; /* the removed entries, oldest first */
    size_t removed_n;
    /* The index is complete for snapshots that include this log entry. UINT64_MAX means that an
     * assignment could not be added. */
    uint64_t complete_from;
};

/* ---- terms ---- */

/* Hashes the text up to its first slash, ignoring case. */
static uint32_t hash_of(const char *text)
{
    uint32_t hash = KL_HASH_START;

    for (; *text != '\0' && *text != '/'; text++) {
        const uint8_t folded = (uint8_t)*text | 0x20;

        hash = kl_hash(hash, &folded, 1);
    }
    return hash ^ hash >> 15;
}

/* Returns the text after the n-th slash, or "" if there are fewer. */
static const char *part_of(const char *path, unsigned n)
{
    for (; n != 0 && *path != '\0'; path++) {
        n -= *path == '/';
    }
    return path;
}

/* Creates the entry of a packed ItemRecord. Returns NULL if it cannot be unpacked. */
static struct entry *entry_new(const char *name, struct kl_bytes packed)
{
    Kluis__Store__ItemRecord *record =
        kluis__store__item_record__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    Kluis__Item__RoleAssignment *a =
        record == NULL ? NULL
                       : kluis__item__role_assignment__unpack(&kl_pb_allocator, record->value.len,
                                                              record->value.data);
    const size_t size = strlen(name) + 1;
    struct entry *e = a == NULL || size > NAME_SIZE ? NULL : kl_calloc(1, sizeof *e + size);

    if (e != NULL) {
        memcpy(e->name, name, size);
        e->links[KL_ASSIGNMENT_ID].hash = hash_of(part_of(name, 1));
        e->links[KL_ASSIGNMENT_ROLE].hash = hash_of(a->role_id);
        e->links[KL_ASSIGNMENT_RESOURCE_GROUP].hash =
            hash_of(part_of(a->scope, RESOURCE_GROUP_PART));
        e->links[KL_ASSIGNMENT_VAULT].hash = hash_of(part_of(a->scope, VAULT_PART));
    }
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return e;
}

/* ---- the tables; the caller holds the lock ---- */

static struct entry **chain_of(const struct kl_assignment_index *index, size_t term, uint32_t hash)
{
    return &index->buckets[hash % index->buckets_n].first[term];
}

static void link_entry(struct kl_assignment_index *index, struct entry *e)
{
    for (size_t term = 0; term < KL_ASSIGNMENT_TERMS; term++) {
        struct link *link = &e->links[term];

        link->from = chain_of(index, term, link->hash);
        link->next = *link->from;
        if (link->next != NULL) {
            link->next->links[term].from = &link->next;
        }
        *link->from = e;
    }
}

static void unlink_entry(const struct entry *e)
{
    for (size_t term = 0; term < KL_ASSIGNMENT_TERMS; term++) {
        const struct link *link = &e->links[term];

        *link->from = link->next;
        if (link->next != NULL) {
            link->next->links[term].from = link->from;
        }
    }
}

/* Doubles the tables. Without memory they keep their size, which costs only speed. */
static void grow(struct kl_assignment_index *index)
{
    struct bucket *old = index->buckets;
    const size_t old_n = index->buckets_n;
    struct bucket *larger = kl_calloc(2 * old_n, sizeof *larger);

    if (larger == NULL) {
        return;
    }
    index->buckets = larger;
    index->buckets_n = 2 * old_n;
    for (size_t i = 0; i < old_n; i++) {
        for (struct entry *e = old[i].first[KL_ASSIGNMENT_ID], *next; e != NULL; e = next) {
            next = e->links[KL_ASSIGNMENT_ID].next;
            link_entry(index, e);
        }
    }
    kl_free(old);
}

static void add(struct kl_assignment_index *index, const char *name, struct kl_bytes packed)
{
    struct entry *e = entry_new(name, packed);

    if (e == NULL) {
        index->complete_from = UINT64_MAX;
        return;
    }
    if (++index->entries_n > index->buckets_n) {
        grow(index);
    }
    link_entry(index, e);
}

static void forget_oldest_removed(struct kl_assignment_index *index)
{
    struct entry *e = index->removed;

    if (e->removed > index->complete_from) {
        index->complete_from = e->removed;
    }
    index->removed = e->next_removed;
    index->removed_n--;
    index->entries_n--;
    unlink_entry(e);
    kl_free(e);
}

/* Marks the current assignment with this name, if there is one, as removed by a log entry. */
static void mark_removed(struct kl_assignment_index *index, const char *name, uint64_t entry)
{
    struct entry *e = *chain_of(index, KL_ASSIGNMENT_ID, hash_of(part_of(name, 1)));

    while (e != NULL && (e->removed != 0 || strcmp(e->name, name) != 0)) {
        e = e->links[KL_ASSIGNMENT_ID].next;
    }
    if (e == NULL) {
        return;
    }
    e->removed = entry;
    *index->removed_tail = e;
    index->removed_tail = &e->next_removed;
    if (++index->removed_n > KL_ASSIGNMENTS_REMOVED_MAX) {
        forget_oldest_removed(index);
    }
}

/* ---- following the store ---- */

/* Returns the item name in the store key of an assignment, or NULL for any other key. */
static const char *name_in(const struct kl_assignment_index *index, struct kl_bytes key)
{
    const struct kl_key *prefix = &index->prefix;

    return key.len > prefix->len && key.ptr[key.len - 1] == 0 &&
                   memcmp(key.ptr, prefix->bytes, prefix->len) == 0
               ? (const char *)key.ptr + prefix->len
               : NULL;
}

static bool add_stored(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    const char *name = name_in(arg, key);

    if (name != NULL) {
        add(arg, name, value);
    }
    return true;
}

enum kl_status kl_assignment_index_load(const struct kl_view *view,
                                        struct kl_assignment_index **out)
{
    struct kl_assignment_index *index = kl_calloc(1, sizeof *index);
    enum kl_status st = KL_NO_MEMORY;

    if (index == NULL) {
        return st;
    }
    (void)pthread_mutex_init(&index->lock, NULL);
    index->prefix = kl_key_items_of(kl_metadata_id(), KL_ITEM_ASSIGNMENT);
    index->removed_tail = &index->removed;
    index->buckets = kl_calloc(BUCKETS_MIN, sizeof *index->buckets);
    if (index->buckets != NULL) {
        const struct kl_key end = kl_key_prefix_end(&index->prefix);

        index->buckets_n = BUCKETS_MIN;
        st = view->scan(view->ctx, kl_key_bytes(&index->prefix), kl_key_bytes(&end), add_stored,
                        index);
    }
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
    for (size_t i = 0; i < index->buckets_n; i++) {
        for (struct entry *e = index->buckets[i].first[KL_ASSIGNMENT_ID], *next; e != NULL;
             e = next) {
            next = e->links[KL_ASSIGNMENT_ID].next;
            kl_free(e);
        }
    }
    kl_free(index->buckets);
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
        const char *name = name_in(index, key);

        if (name == NULL) {
            continue;
        }
        (void)pthread_mutex_lock(&index->lock);
        mark_removed(index, name, entry);
        if (op == KL_BATCH_PUT) {
            add(index, name, value);
        }
        (void)pthread_mutex_unlock(&index->lock);
    }
}

/* ---- searching ---- */

/* Appends the candidates' names to `names`, NAME_SIZE bytes each. Returns false if the index cannot
 * answer for this read. */
static bool list_names(const struct kl_read *read, size_t term, uint32_t hash, struct kl_buf *names)
{
    struct kl_assignment_index *index = read->assignments;
    bool complete;

    (void)pthread_mutex_lock(&index->lock);
    complete = read->applied >= index->complete_from;
    for (const struct entry *e = *chain_of(index, term, hash); complete && e != NULL;
         e = e->links[term].next) {
        uint8_t *name = NULL;

        if (e->links[term].hash != hash || (e->removed != 0 && e->removed <= read->applied)) {
            continue;
        }
        complete = kl_buf_grow(names, NAME_SIZE, &name) == KL_OK;
        if (complete) {
            memcpy(name, e->name, strlen(e->name) + 1);
        }
    }
    (void)pthread_mutex_unlock(&index->lock);
    return complete;
}

static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

static enum kl_status visit_names(const struct kl_view *view, const struct kl_buf *names,
                                  kl_item_fn fn, void *arg)
{
    enum kl_status st = KL_OK;
    bool more = true;

    if (names->len != 0) {
        qsort(names->ptr, names->len / NAME_SIZE, NAME_SIZE, compare_names);
    }
    for (size_t at = 0; st == KL_OK && more && at < names->len; at += NAME_SIZE) {
        const char *name = (const char *)names->ptr + at;
        Kluis__Store__ItemRecord *record = NULL;

        if (at != 0 && strcmp(name, name - NAME_SIZE) == 0) {
            continue; /* A replaced assignment has several entries. */
        }
        st = kl_core_item(view, NULL, kl_metadata_id(), KL_ITEM_ASSIGNMENT, name, &record);
        more = st != KL_OK || fn(arg, record);
        st = st == KL_NOT_FOUND ? KL_OK : st;
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    return st;
}

enum kl_status kl_assignment_candidates(const struct kl_read *read, enum kl_assignment_term term,
                                        const char *value, kl_item_fn fn, void *arg)
{
    const struct kl_view *view = &read->view;
    struct kl_buf names = KL_BUF(SIZE_MAX / 2);
    const enum kl_status st =
        read->assignments != NULL && list_names(read, term, hash_of(value), &names)
            ? visit_names(view, &names, fn, arg)
            : kl_core_items(view, kl_metadata_id(), KL_ITEM_ASSIGNMENT, "", fn, arg);

    kl_buf_wipe(&names);
    return st;
}
