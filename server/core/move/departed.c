/*
 * Keeps and shows the records of vaults that have moved away (see departed.h). The layouts are:
 *
 *   h 6 NAME 0                 moved_ms(8) index(8) target group(4), then a VaultRecord
 *   h 7 vault_id(16) index(8)  the key of the record above, for its expiry
 *
 * moved_ms is the time at which the source learned that the target serves the vault, or UINT64_MAX
 * before that. `index` is that of the log entry that wrote the record.
 */
#include "server/core/move/departed.h"

#include "common/alloc.h"
#include "server/core/apply/apply.h"
#include "server/core/move/parts.h"

enum { RECORD = 6, EXPIRY = 7 };
enum { INDEX_AT = 8, TARGET_AT = 16, HEAD = 20, NAME_AT = 2 };

/* Returns the key of a departed record for the key of a vault in the family 'v' or 'u', or for a
 * bound of a scan within that family. */
static struct kl_key record_key(struct kl_bytes vault_key)
{
    struct kl_key key = {.bytes = {'h', RECORD}, .len = vault_key.len + 1};

    memcpy(key.bytes + NAME_AT, vault_key.ptr + 1, vault_key.len - 1);
    return key;
}

static struct kl_key expiry_key(struct kl_bytes vault_id, uint64_t index)
{
    struct kl_key key = kl_key_events_gone(vault_id);

    key.bytes[1] = EXPIRY;
    kl_put_be64(key.bytes + key.len, index);
    key.len += 8;
    return key;
}

/* ---- keeping ---- */

enum kl_status kl_departed_keep(struct kl_txn *txn, const Kluis__Log__MoveState *move)
{
    const struct kl_key vault_key = kl_key_vault(move->vault);
    const struct kl_key key = record_key(kl_key_bytes(&vault_key));
    Kluis__Store__VaultRecord *vault = NULL;
    uint8_t *value;
    size_t len;
    enum kl_status st = kl_txn_load(txn, kl_key_vault_hidden(move->vault),
                                    &kluis__store__vault_record__descriptor, &vault);

    if (st != KL_OK) {
        return st == KL_NOT_FOUND ? KL_CORRUPT : st;
    }
    vault->wrapped_key.len = 0;
    len = HEAD + kluis__store__vault_record__get_packed_size(vault);
    value = kl_arena_alloc(&txn->arena, len);
    if (value == NULL) {
        return KL_NO_MEMORY;
    }
    kl_put_be64(value, move->phase == KL_MOVE_PHASE(SWITCHED) ? UINT64_MAX : txn->time_ms);
    kl_put_be64(value + INDEX_AT, txn->index);
    kl_put_be32(value + TARGET_AT, move->peer);
    (void)kluis__store__vault_record__pack(vault, value + HEAD);
    kl_txn_put(txn, key, kl_bytes_of(value, len));
    if (move->phase != KL_MOVE_PHASE(SWITCHED)) {
        kl_txn_put(txn, expiry_key(kl_pb_bytes(move->vault_id), txn->index), kl_key_bytes(&key));
    }
    return KL_OK;
}

void kl_departed_forget(struct kl_txn *txn, const char *vault)
{
    const struct kl_key vault_key = kl_key_vault(vault);

    kl_txn_del(txn, record_key(kl_key_bytes(&vault_key)));
}

enum kl_status kl_departed_expire(struct kl_txn *txn, struct kl_bytes vault_id, uint64_t index)
{
    struct kl_bytes value;
    struct kl_key key;
    enum kl_status st = kl_txn_get(txn, expiry_key(vault_id, index), &value);

    if (st != KL_OK || value.len > KL_KEY_MAX) {
        return st == KL_NOT_FOUND ? KL_OK : st == KL_OK ? KL_CORRUPT : st;
    }
    key = kl_move_key(value);
    kl_txn_del(txn, expiry_key(vault_id, index));
    st = kl_txn_get(txn, key, &value);
    /* A later departure of a vault with this name may have replaced the record. */
    if (st == KL_OK && value.len >= HEAD && kl_get_be64(value.ptr + INDEX_AT) == index) {
        kl_txn_del(txn, key);
    }
    return st == KL_NOT_FOUND ? KL_OK : st;
}

/* ---- showing ---- */

/* Returns true if the caller could miss the vault. Once the target serves it, that is possible only
 * if the caller has visited the target before then. */
static bool is_shown(const struct kl_departed *d, struct kl_bytes value)
{
    return value.len >= HEAD && (kl_get_be64(value.ptr) == UINT64_MAX ||
                                 (d->since_ms != 0 && kl_get_be64(value.ptr) >= d->since_ms &&
                                  kl_get_be32(value.ptr + TARGET_AT) < d->group));
}

static enum kl_status get(void *ctx, struct kl_bytes key, struct kl_buf *out)
{
    const struct kl_departed *d = ctx;
    struct kl_buf value = KL_BUF(HEAD + KL_RECORD_MAX);
    struct kl_key departed;
    enum kl_status st = d->under.get(d->under.ctx, key, out);

    if (st != KL_NOT_FOUND || key.len == 0 || key.len >= KL_KEY_MAX || key.ptr[0] != 'v') {
        return st;
    }
    departed = record_key(key);
    st = d->under.get(d->under.ctx, kl_key_bytes(&departed), &value);
    if (st == KL_OK && is_shown(d, kl_buf_bytes(&value))) {
        kl_buf_clear(out);
        st = kl_buf_put(out, value.ptr + HEAD, value.len - HEAD);
    } else if (st == KL_OK) {
        st = KL_NOT_FOUND;
    }
    kl_buf_wipe(&value);
    return st;
}

/* Merges the departed vaults into a scan of the family 'v' or 'u'. */
struct merge {
    const struct kl_departed *d;
    uint8_t family;
    struct kl_key next; /* the key, in that family, of the next departed vault; empty if none */
    kl_scan_fn fn;
    void *arg;
    bool stopped;
};

static bool take_next(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct merge *m = arg;

    if (key.len > KL_KEY_MAX || !is_shown(m->d, value)) {
        return true;
    }
    m->next = kl_move_key(kl_bytes_of(key.ptr + 1, key.len - 1));
    m->next.bytes[0] = m->family;
    return false;
}

static bool pass_on(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct merge *m = arg;

    m->stopped = !m->fn(m->arg, key, value);
    return !m->stopped;
}

/* Passes the next departed vault on, or the vault that has its name now. The index of deleted
 * vaults gets an entry in either case, because kl_core_vaults() checks each record's state. */
static enum kl_status pass_next(struct merge *m)
{
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    enum kl_status st =
        m->family == 'v' ? get((void *)(uintptr_t)m->d, kl_key_bytes(&m->next), &value) : KL_OK;

    if (st == KL_OK) {
        (void)pass_on(m, kl_key_bytes(&m->next), kl_buf_bytes(&value));
    }
    kl_buf_wipe(&value);
    return st;
}

/* A scan of vaults always extends to the end of its family. */
static enum kl_status scan(void *ctx, struct kl_bytes from, struct kl_bytes to, kl_scan_fn fn,
                           void *arg)
{
    static const uint8_t end[] = {'h', RECORD + 1};
    const struct kl_departed *d = ctx;
    const struct kl_view *under = &d->under;
    struct merge m = {.d = d, .family = from.len == 0 ? 0 : from.ptr[0], .fn = fn, .arg = arg};
    struct kl_key at;
    enum kl_status st = KL_OK;

    if ((m.family != 'v' && m.family != 'u') || from.len >= KL_KEY_MAX) {
        return under->scan(under->ctx, from, to, fn, arg);
    }
    at = kl_move_key(from);
    while (st == KL_OK && !m.stopped) {
        const struct kl_key first = record_key(kl_key_bytes(&at));

        m.next.len = 0;
        st = under->scan(under->ctx, kl_key_bytes(&first), kl_bytes_of(end, sizeof end), take_next,
                         &m);
        st = st == KL_OK ? under->scan(under->ctx, kl_key_bytes(&at),
                                       m.next.len == 0 ? to : kl_key_bytes(&m.next), pass_on, &m)
                         : st;
        if (st != KL_OK || m.stopped || m.next.len == 0) {
            break;
        }
        st = pass_next(&m);
        at = kl_key_prefix_end(&m.next);
    }
    return st;
}

struct kl_view kl_departed_view(struct kl_departed *d)
{
    return (struct kl_view){.ctx = d, .get = get, .scan = scan};
}

/* ---- searching ---- */

struct search {
    const struct kl_departed *d;
    kl_vault_fn fn;
    void *arg;
    bool stopped, missed;
};

static bool visit(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct search *s = arg;

    s->stopped = !s->fn(s->arg, vault);
    return !s->stopped;
}

static bool note_missed(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;

    (void)key;
    s->missed = is_shown(s->d, value) && kl_get_be64(value.ptr) != UINT64_MAX;
    return !s->missed;
}

static enum kl_status visit_hidden(struct search *s, bool fenced)
{
    Kluis__Log__MoveTable *table = NULL;
    enum kl_status st = kl_move_table(&s->d->under, &table);

    for (size_t i = 0; st == KL_OK && !s->stopped && i < table->n_moves; i++) {
        const Kluis__Log__MoveState *move = table->moves[i];
        Kluis__Store__VaultRecord *vault = NULL;

        if (move->fenced ? fenced : move->phase == KL_MOVE_PHASE(SWITCHED)) {
            st = kl_move_hidden_vault(&s->d->under, move->vault, &vault);
        }
        if (vault != NULL) {
            (void)visit(s, vault);
            kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
        }
        st = st == KL_NOT_FOUND ? KL_OK : st;
    }
    kl_pb_wipe_free((ProtobufCMessage *)table, &kl_pb_allocator);
    return st;
}

enum kl_status kl_departed_search(const struct kl_departed *d, bool fenced, kl_vault_fn fn,
                                  void *arg)
{
    static const uint8_t first[] = {'h', RECORD}, end[] = {'h', RECORD + 1};
    struct search s = {.d = d, .fn = fn, .arg = arg};
    enum kl_status st = d->under.scan(d->under.ctx, kl_bytes_of(first, sizeof first),
                                      kl_bytes_of(end, sizeof end), note_missed, &s);

    st = s.missed ? KL_CHANGED : st;
    for (enum kl_want want = KL_WANT_LIVE; st == KL_OK && !s.stopped && want <= KL_WANT_DELETED;
         want++) {
        st = kl_core_vaults(&d->under, want, "", visit, &s);
    }
    return st == KL_OK ? visit_hidden(&s, fenced) : st;
}
