/*
 * Manages pins, the store snapshots that backups read. A StatePin command in the log makes every
 * replica keep its store as of that entry, so a backup can continue at a new leader with
 * byte-identical data. A replica that has restarted since then has lost the pin, and the backup
 * must start again.
 *
 * A pin keeps purged data on disk and an old root key in use. A replica drops a pin that blocks
 * shredding or key rotation and has not been read for a while. Each replica decides separately,
 * because only the replica being read sees the reads.
 *
 * Readers run on other threads and take no lock. `users` counts the readers of a pin, as the gate
 * does for the store.
 */
#include "server/raft/group/impl.h"

#include "common/alloc.h"
#include "server/raft/group/compare_pin.h"
#include "server/runtime/log.h"

#include <assert.h>

enum { IDLE_MIN_MS = 30000 }; /* a running backup may wait this long for one page */

void kl_group_pins_init(struct kl_group *g)
{
    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        atomic_store(&g->pins[i].users, KL_GATE_SHUT);
    }
}

static void shut(struct kl_state_pin *pin)
{
    atomic_fetch_or(&pin->users, KL_GATE_SHUT);
}

static bool is_pin(const struct kl_state_pin *pin, const uint8_t id[KL_ID_LEN])
{
    return atomic_load(&pin->id[0]) == kl_get_be64(id) &&
           atomic_load(&pin->id[1]) == kl_get_be64(id + 8);
}

static bool is_for_comparing(const struct kl_state_pin *pin)
{
    return pin->snap != NULL && is_pin(pin, (const uint8_t *)KL_COMPARE_PIN);
}

bool kl_group_pinned_only_to_compare(const struct kl_group *g)
{
    unsigned n = 0;

    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        n += is_for_comparing(&g->pins[i]);
    }
    return n != 0 && n == atomic_load(&g->pins_n);
}

/* Frees the pins that are shut and have no readers left. */
static void sweep(struct kl_group *g)
{
    uint64_t oldest = UINT64_MAX;
    unsigned n = 0;

    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        struct kl_state_pin *pin = &g->pins[i];

        if (pin->snap != NULL && atomic_load(&pin->users) == KL_GATE_SHUT) {
            kl_kv_snap_free(g->kv, pin->snap);
            pin->snap = NULL;
        }
        n += pin->snap != NULL;
        oldest = pin->snap != NULL && pin->index < oldest ? pin->index : oldest;
    }
    atomic_store(&g->pins_oldest, oldest);
    atomic_store(&g->pins_n, n);
}

/* Returns how long a pin may block other work without being read. */
static uint64_t idle_max_us(const struct kl_group *g)
{
    const uint64_t ms = g->options.shred_within_ms / 4;

    return 1000 * (ms < IDLE_MIN_MS ? IDLE_MIN_MS : ms > KL_PIN_IDLE_MS ? KL_PIN_IDLE_MS : ms);
}

static bool blocks_shredding(const struct kl_group *g)
{
    return g->shred.step == KL_SHRED_STORE && !g->shred.busy && g->shred.status == KL_UNAVAILABLE;
}

/* A rotation of the root key waits for every pin that is older than its last step. */
static bool blocks_rotation(const struct kl_group *g, const struct kl_state_pin *pin)
{
    struct kl_kv_view store = {.kv = g->kv};
    const struct kl_view view = kl_kv_view(&store);
    Kluis__Store__GroupRecord *group = NULL;
    const bool older =
        kl_core_group(&view, NULL, &group) == KL_OK && pin->index < group->rewrapped_index;

    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    return older;
}

static void expire_if_blocking(struct kl_group *g, struct kl_state_pin *pin, uint64_t now_us)
{
    const bool in_use = atomic_load(&pin->users) != 0; /* also true if the pin is shut */
    const uint64_t read_us = atomic_load(&pin->read_us);
    const char *work;

    if (in_use || now_us < read_us + idle_max_us(g)) {
        return;
    }
    work = blocks_shredding(g) ? "shredding" : blocks_rotation(g, pin) ? "key rotation" : NULL;
    if (work == NULL) {
        return;
    }
    shut(pin);
    g->shred.retry_us = 0;
    kl_log(KL_LOG_INFO, "raft",
           "dropped the state of a backup that is not being read from this node group=%u "
           "index=%llu idle_s=%llu blocked=\"%s\"",
           (unsigned)g->options.id, (unsigned long long)pin->index,
           (unsigned long long)(now_us - read_us) / 1000000, work);
}

void kl_group_pins_step(struct kl_group *g)
{
    const uint64_t now_us = kl_group_now_us(g);

    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        struct kl_state_pin *pin = &g->pins[i];
        /* A comparison's pin that has not moved for this long was left by a leader that stopped. */
        const uint64_t keep_ms = is_for_comparing(pin) ? IDLE_MIN_MS : KL_PIN_KEEP_MS;

        if (pin->snap != NULL && now_us - pin->since_us > keep_ms * 1000) {
            shut(pin);
        } else if (pin->snap != NULL) {
            expire_if_blocking(g, pin, now_us);
        }
    }
    sweep(g);
}

void kl_group_pins_drop(struct kl_group *g)
{
    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        shut(&g->pins[i]);
    }
    sweep(g); /* a pin that still has a reader is freed by a later sweep */
}

static void keep(struct kl_group *g, const uint8_t id[KL_ID_LEN], uint64_t index)
{
    struct kl_state_pin *pin = NULL;

    for (size_t i = 0; i < KL_PINS_MAX && pin == NULL; i++) {
        pin = g->pins[i].snap == NULL ? &g->pins[i] : NULL;
    }
    if (pin == NULL) {
        return; /* no free slot: a backup that moves to this replica must start again */
    }
    pin->snap = kl_kv_snap_new(g->kv);
    if (pin->snap == NULL) {
        return;
    }
    pin->index = index;
    pin->since_us = kl_group_now_us(g);
    atomic_store(&pin->read_us, pin->since_us);
    atomic_store(&pin->id[0], kl_get_be64(id));
    atomic_store(&pin->id[1], kl_get_be64(id + 8));
    atomic_fetch_and(&pin->users, ~KL_GATE_SHUT);
}

void kl_group_pins_follow(struct kl_group *g, const struct kl_results *results, uint64_t index)
{
    for (size_t i = 0; i < results->pins_n; i++) {
        const struct kl_pin_ask *ask = &results->pins[i];

        for (size_t k = 0; k < KL_PINS_MAX; k++) {
            if (g->pins[k].snap != NULL && is_pin(&g->pins[k], ask->id)) {
                shut(&g->pins[k]);
            }
        }
        sweep(g);
        if (!ask->release) {
            keep(g, ask->id, index);
        }
    }
    if (results->pins_n != 0) {
        sweep(g);
    }
}

unsigned kl_group_pins(struct kl_group *g)
{
    return atomic_load(&g->pins_n);
}

bool kl_group_pins_before(struct kl_group *g, uint64_t index)
{
    return kl_group_pins(g) != 0 && atomic_load(&g->pins_oldest) < index;
}

bool kl_group_pin_idle(struct kl_group *g, uint8_t id[KL_ID_LEN])
{
    const uint64_t now_us = kl_group_now_us(g);
    uint64_t longest_us = KL_PIN_IDLE_MS * UINT64_C(1000) - 1;
    bool found = false;

    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        struct kl_state_pin *pin = &g->pins[i];
        /* keeps the slot from being reused */
        const bool free_now = atomic_fetch_add(&pin->users, 1) == 0;
        const uint64_t idle_us = now_us - atomic_load(&pin->read_us);

        if (free_now && idle_us > longest_us && idle_us < now_us) {
            longest_us = idle_us;
            kl_put_be64(id, atomic_load(&pin->id[0]));
            kl_put_be64(id + 8, atomic_load(&pin->id[1]));
            found = true;
        }
        atomic_fetch_sub(&pin->users, 1);
    }
    return found;
}

/* ---- reading ---- */

enum kl_status kl_group_read_pinned(struct kl_group *g, const uint8_t id[KL_ID_LEN],
                                    struct kl_read *read)
{
    if (!kl_group_gate_enter(g)) {
        return KL_UNAVAILABLE;
    }
    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        struct kl_state_pin *pin = &g->pins[i];

        if ((atomic_fetch_add(&pin->users, 1) & KL_GATE_SHUT) == 0 && is_pin(pin, id)) {
            read->epoch = i;
            read->applied = pin->index;
            read->store = (struct kl_kv_view){.kv = g->kv, .snap = pin->snap};
            read->view = kl_kv_view(&read->store);
            read->assignments = NULL;
            return KL_OK;
        }
        atomic_fetch_sub(&pin->users, 1);
    }
    kl_group_gate_leave(g);
    return KL_NOT_FOUND;
}

void kl_group_read_pinned_end(struct kl_group *g, struct kl_read *read)
{
    assert(read->epoch < KL_PINS_MAX);
    read->store = (struct kl_kv_view){NULL, NULL};
    atomic_store(&g->pins[read->epoch].read_us, kl_group_now_us(g));
    atomic_fetch_sub(&g->pins[read->epoch].users, 1);
    kl_group_gate_leave(g);
}
