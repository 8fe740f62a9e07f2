/*
 * Implements range scans in a transaction. The batch's writes in the range are sorted and merged
 * into the scan of the view. Scans are rare (purges, garbage collection and sweeps), so each one
 * simply walks the whole hash index.
 */
#include "server/core/records/txn.h"

struct op {
    struct kl_bytes key;
    struct kl_bytes value;
    bool put;
};

struct merge {
    const struct op *ops; /* the batch operations in the range, sorted by key */
    size_t n;
    size_t i;
    kl_scan_fn fn;
    void *arg;
    bool stopped;
};

/* Sorts operations by key with Shell sort, which needs no recursion or memory. qsort() may
 * allocate. */
static void sort_ops(struct op *ops, size_t n)
{
    for (size_t gap = n / 2; gap > 0; gap /= 2) {
        for (size_t i = gap; i < n; i++) {
            struct op moving = ops[i];
            size_t j = i;

            for (; j >= gap && kl_bytes_cmp(ops[j - gap].key, moving.key) > 0; j -= gap) {
                ops[j] = ops[j - gap];
            }
            ops[j] = moving;
        }
    }
}

static bool in_range(struct kl_bytes key, struct kl_bytes from, struct kl_bytes to)
{
    return kl_bytes_cmp(key, from) >= 0 && (to.len == 0 || kl_bytes_cmp(key, to) < 0);
}

/* Counts the batch's operations in the range, and copies them to `list` unless it is NULL. */
static size_t list_ops(const struct kl_txn *txn, struct kl_bytes from, struct kl_bytes to,
                       struct op *list)
{
    size_t count = 0;

    for (size_t i = 0; i < txn->slots_n; i++) {
        size_t at = txn->slots[i].at;
        enum kl_batch_op op;
        struct op o;

        if (at == 0) {
            continue;
        }
        at--;
        if (kl_batch_next(txn->batch, &at, &op, &o.key, &o.value) && in_range(o.key, from, to)) {
            o.put = op == KL_BATCH_PUT;
            if (list != NULL) {
                list[count] = o;
            }
            count++;
        }
    }
    return count;
}

/* Counts before it allocates, because one command may scan thousands of small ranges. */
static enum kl_status gather(struct kl_txn *txn, struct kl_bytes from, struct kl_bytes to,
                             struct op **ops, size_t *n)
{
    const size_t count = list_ops(txn, from, to, NULL);
    struct op *list = count == 0 ? NULL : kl_arena_alloc(&txn->arena, count * sizeof *list);

    if (count != 0 && list == NULL) {
        return KL_NO_MEMORY;
    }
    *n = count == 0 ? 0 : list_ops(txn, from, to, list);
    sort_ops(list, *n);
    *ops = list;
    return KL_OK;
}

static void emit(struct merge *m, const struct op *o)
{
    if (o->put && !m->stopped) {
        m->stopped = !m->fn(m->arg, o->key, o->value);
    }
}

static bool merge_one(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct merge *m = arg;
    int c = 1;

    while (m->i < m->n && !m->stopped) {
        c = kl_bytes_cmp(m->ops[m->i].key, key);
        if (c > 0) {
            break;
        }
        emit(m, &m->ops[m->i++]);
        if (c == 0) {
            /* A write in the batch overrides the view's value for the same key. */
            return !m->stopped;
        }
    }
    if (!m->stopped) {
        m->stopped = !m->fn(m->arg, key, value);
    }
    return !m->stopped;
}

static enum kl_status scan_merged(const struct kl_view *view, struct kl_bytes from,
                                  struct kl_bytes to, struct merge *m)
{
    enum kl_status st = view->scan(view->ctx, from, to, merge_one, m);

    while (st == KL_OK && m->i < m->n && !m->stopped) {
        emit(m, &m->ops[m->i++]);
    }
    return st;
}

enum kl_status kl_txn_scan(struct kl_txn *txn, struct kl_key from, struct kl_key to, kl_scan_fn fn,
                           void *arg)
{
    struct merge m = {.fn = fn, .arg = arg};
    struct op *ops = NULL;
    enum kl_status st;

    if (kl_key_is_malformed(&from) || kl_key_is_malformed(&to)) {
        return KL_CORRUPT;
    }
    st = gather(txn, kl_key_bytes(&from), kl_key_bytes(&to), &ops, &m.n);
    m.ops = ops;
    return st == KL_OK ? scan_merged(txn->view, kl_key_bytes(&from), kl_key_bytes(&to), &m) : st;
}

/* The context of kl_txn_view(): all operations of the batch, sorted once. */
struct sorted {
    const struct kl_view *view;
    struct op *ops;
    size_t n;
};

/* Returns the position of the first operation whose key is not below `key`. */
static size_t first_from(const struct sorted *s, struct kl_bytes key)
{
    size_t low = 0;
    size_t high = s->n;

    while (low < high) {
        const size_t middle = (low + high) / 2;

        if (kl_bytes_cmp(s->ops[middle].key, key) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static enum kl_status sorted_get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    const struct sorted *s = ctx;
    const size_t i = first_from(s, key);

    if (i == s->n || !kl_bytes_eq(s->ops[i].key, key)) {
        return s->view->get(s->view->ctx, key, out);
    }
    kl_buf_clear(out);
    return s->ops[i].put ? kl_buf_put(out, s->ops[i].value.ptr, s->ops[i].value.len) : KL_NOT_FOUND;
}

static enum kl_status sorted_scan(void *ctx, struct kl_bytes from, struct kl_bytes to,
                                  kl_scan_fn fn, void *arg)
{
    const struct sorted *s = ctx;
    struct merge m = {.ops = s->ops,
                      .n = to.len == 0 ? s->n : first_from(s, to),
                      .i = first_from(s, from),
                      .fn = fn,
                      .arg = arg};

    return scan_merged(s->view, from, to, &m);
}

enum kl_status kl_txn_view(struct kl_txn *txn, struct kl_view *view)
{
    struct sorted *s = kl_arena_alloc(&txn->arena, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->view = txn->view;
    *view = (struct kl_view){s, sorted_get, sorted_scan};
    return gather(txn, kl_bytes_of("", 0), kl_bytes_of("", 0), &s->ops, &s->n);
}

struct keys {
    struct kl_arena *arena;
    struct kl_bytes *keys;
    size_t n;
    size_t max;
    bool no_memory;
};

static bool take_key(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct keys *k = arg;
    uint8_t *copy = kl_arena_alloc(k->arena, key.len);

    (void)value;
    if (copy == NULL) {
        k->no_memory = true;
        return false;
    }
    memcpy(copy, key.ptr, key.len);
    k->keys[k->n++] = kl_bytes_of(copy, key.len);
    return k->n < k->max;
}

enum kl_status kl_txn_keys(struct kl_txn *txn, struct kl_key from, struct kl_key to, size_t max,
                           struct kl_bytes **keys, size_t *n)
{
    struct keys k = {.arena = &txn->arena, .max = max};
    enum kl_status st = KL_OK;

    k.keys = kl_arena_alloc(&txn->arena, max * sizeof *k.keys);
    if (k.keys == NULL) {
        return KL_NO_MEMORY;
    }
    if (max != 0) {
        st = kl_txn_scan(txn, from, to, take_key, &k);
    }
    if (st == KL_OK && k.no_memory) {
        st = KL_NO_MEMORY;
    }
    if (st == KL_OK) {
        *keys = k.keys;
        *n = k.n;
    }
    return st;
}
