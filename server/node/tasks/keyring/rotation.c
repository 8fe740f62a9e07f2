/* Drives the rotation of the root key and of vault keys; see rotation.h. */
#include "server/node/tasks/keyring/rotation.h"

#include "common/alloc.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"
#include "server/core/records/wrapped.h"
#include "server/crypto/keyring/keyring.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <pthread.h>
#include <stdio.h>

static_assert((int)KL_SILENCE_LEN <= (int)KL_SEAL_WHY_LEN, "the explanation must fit");

enum {
    REQUEST_MAX = KL_KEY_MAX + 64,
    AGAIN_US = 60000000 /* A repeated rotation failure is logged at most this often. */
};

/* A rotation step ends within five seconds, so a result older than this belongs to a rotation that
 * has finished or moved to another leader. */
enum { RECENT_US = 10000000 };

static const struct kl_method *const rewrap = KL_RPC(Internal, Rewrap);

/* Tracks one sequence of rotation calls, of which at most one is in progress. */
struct lane {
    atomic_bool busy;
    /* For a vault group: the vault that the last call concerned, and when a failure was last
     * logged. */
    uint8_t vault_id[KL_ID_LEN];
    char vault[KL_VAULT_NAME_MAX + 1];
    uint64_t said_us;
    const struct kl_clock *clock;
    atomic_ullong failed_us; /* When a step last failed permanently; 0: never. */
};

struct kl_rotation {
    const struct kl_task_env *env;
    struct lane vaults[KL_GROUPS_MAX];
    struct lane root, handover;
    /* The timestamp of the last seal change, and the monotonic time at which the reconciler first
     * saw it. */
    uint64_t seal_ms, seal_us;

    pthread_mutex_t lock; /* Guards the members below. */
    struct kl_rotation_view progress;
    uint16_t group;           /* The group that is being rewrapped. */
    bool done[KL_GROUPS_MAX]; /* Indexed by group id. */
    struct kl_key after; /* The store key after which rewrapping continues in the current group. */
    uint64_t waits_us;   /* Since when the steps have waited without progress; 0: they do not. */
    uint64_t stepped_us; /* When the last step ended. */
};

static bool is_recent(const struct kl_rotation *r, uint64_t us)
{
    return us != 0 && kl_clock_mono_us(r->env->clock) - us < RECENT_US;
}

static void call(struct kl_rotation *r, struct lane *lane, uint16_t group,
                 const struct kl_method *method, const ProtobufCMessage *request,
                 kl_vault_reconciler_reply_fn done, void *arg)
{
    uint8_t packed[REQUEST_MAX];
    const size_t n = protobuf_c_message_pack(request, packed);
    enum kl_status st;

    atomic_store(&lane->busy, true);
    st = r->env->call_leader(r->env->ctx, group, method, kl_bytes_of(packed, n), done, arg);
    if (st != KL_OK) {
        done(arg, st, kl_bytes_of(NULL, 0));
    }
}

static Kluis__V1__RewrapResponse *answer_of(enum kl_status status, struct kl_bytes response)
{
    return status == KL_OK
               ? kluis__v1__rewrap_response__unpack(&kl_pb_allocator, response.len, response.ptr)
               : NULL;
}

/* ---- rotating the keys of vaults ---- */

static void vault_stepped(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct lane *lane = arg;
    const uint64_t now_us = kl_clock_mono_us(lane->clock);

    (void)response;
    if (status == KL_CRYPTO || status == KL_CORRUPT) {
        atomic_store(&lane->failed_us, now_us);
    }
    if ((status == KL_CRYPTO || status == KL_CORRUPT) &&
        (lane->said_us == 0 || now_us - lane->said_us > AGAIN_US)) {
        lane->said_us = now_us;
        kl_log(KL_LOG_ERROR, "seal",
               "cannot continue the rotation of a vault's key vault=%s why=\"%s\"", lane->vault,
               kl_status_info(status)->text);
    }
    atomic_store(&lane->busy, false);
}

/* Vaults are served round-robin, one step each, so that a large or stuck vault does not delay the
 * others. */
void kl_rotation_of_vaults(struct kl_rotation *r, uint16_t group, const struct kl_view *view)
{
    Kluis__V1__RewrapRequest request = KLUIS__V1__REWRAP_REQUEST__INIT;
    Kluis__Store__RekeyRecord *rekey = NULL;
    struct lane *lane = &r->vaults[group];

    if (!atomic_load(&lane->busy) &&
        kl_core_rekey_next(view, kl_bytes_of(lane->vault_id, KL_ID_LEN), &rekey) == KL_OK &&
        rekey->vault_id.len == KL_ID_LEN) {
        memcpy(lane->vault_id, rekey->vault_id.data, KL_ID_LEN);
        (void)snprintf(lane->vault, sizeof lane->vault, "%s", rekey->vault);
        request.group = group;
        request.vault_id = rekey->vault_id;
        call(r, lane, group, rewrap, &request.base, vault_stepped, lane);
    }
    kl_pb_wipe_free((ProtobufCMessage *)rekey, &kl_pb_allocator);
}

/* ---- rotating the root key ---- */

/* Updates the time since which the root key rotation has been blocked. The caller holds the
 * lock. */
static void note_wait(struct kl_rotation *r, bool progressed)
{
    const bool continues = r->waits_us != 0 && is_recent(r, r->stepped_us);

    r->stepped_us = kl_clock_mono_us(r->env->clock);
    if (progressed || r->progress.waits[0] == 0) {
        r->waits_us = 0;
    } else if (!continues) {
        r->waits_us = r->stepped_us;
    }
}

static void root_stepped(void *arg, enum kl_status status, struct kl_bytes response)
{
    struct kl_rotation *r = arg;
    struct kl_rotation_view *p = &r->progress;
    Kluis__V1__RewrapResponse *a = answer_of(status, response);

    (void)pthread_mutex_lock(&r->lock);
    if (a != NULL && a->after.len < KL_KEY_MAX) {
        p->rewrapped += a->count;
        p->groups_done += a->done ? 1 : 0;
        r->done[r->group] = a->done;
        r->after.len = a->done ? 0 : a->after.len;
        if (r->after.len != 0) {
            memcpy(r->after.bytes, a->after.data, r->after.len);
        }
        (void)snprintf(p->waits, sizeof p->waits, "%s", a->waits);
    } else if (kl_is_silence(status)) {
        kl_topology_explain_silence(r->env->topology(r->env->ctx), r->group, p->waits);
    } else if (status != KL_CHANGED) {
        (void)snprintf(p->waits, sizeof p->waits, "group %u: %s", (unsigned)r->group,
                       kl_status_info(status)->text);
    }
    note_wait(r, a != NULL && (a->done || a->count != 0));
    (void)pthread_mutex_unlock(&r->lock);
    kl_pb_wipe_free((ProtobufCMessage *)a, &kl_pb_allocator);
    atomic_store(&r->root.busy, false);
}

static void keyring_pruned(void *arg, enum kl_status status, struct kl_bytes response)
{
    (void)status; /* A failure is ignored, because the next round repeats the call. */
    (void)response;
    atomic_store(&((struct lane *)arg)->busy, false);
}

/* Asks the metadata group's leader to remove from the keyring either the old root keys or the seal
 * handover records, depending on `lane`. */
static void prune_keyring(struct kl_rotation *r, struct lane *lane,
                          const Kluis__Store__KeyringRecord *keyring)
{
    Kluis__V1__TendKeyringRequest request = KLUIS__V1__TEND_KEYRING_REQUEST__INIT;

    request.revision = keyring->revision;
    request.roots = lane == &r->root;
    request.handovers = lane == &r->handover;
    call(r, lane, 0, KL_RPC(Internal, TendKeyring), &request.base, keyring_pruned, lane);
}

static void end_handover(struct kl_rotation *r, const Kluis__Store__KeyringRecord *keyring)
{
    const uint64_t now_us = kl_clock_mono_us(r->env->clock);

    if (keyring->n_handovers == 0 || keyring->seal == NULL) {
        return;
    }
    if (keyring->seal->since_ms != r->seal_ms) {
        r->seal_ms = keyring->seal->since_ms;
        r->seal_us = now_us;
    }
    if (now_us - r->seal_us >= KL_HANDOVER_MS * UINT64_C(1000) && !atomic_load(&r->handover.busy)) {
        prune_keyring(r, &r->handover, keyring);
    }
}

/* Selects the first active group that is not done, and returns false if there is none. Groups may
 * become active or be retired during a rotation. The caller holds the lock. */
static bool select_group(struct kl_rotation *r, const struct kl_node_layout *layout)
{
    for (size_t i = 0; i < layout->groups_n; i++) {
        if (!r->done[layout->groups[i]]) {
            r->after.len = r->group == layout->groups[i] ? r->after.len : 0;
            r->group = layout->groups[i];
            r->progress.groups_done = i;
            return true;
        }
    }
    return false;
}

/* The metadata group is rewrapped first. After that, every node has the new root key and no vault
 * is created under an old one. */
void kl_rotation_of_root(struct kl_rotation *r, const Kluis__Store__KeyringRecord *keyring)
{
    const uint32_t root = keyring->roots[keyring->n_roots - 1]->version;
    Kluis__V1__RewrapRequest step = KLUIS__V1__REWRAP_REQUEST__INIT;
    const struct kl_node_layout *layout = kl_node_layout(r->env->view);
    struct kl_key after;
    bool more;

    end_handover(r, keyring);
    if (keyring->n_roots == 1 || atomic_load(&r->root.busy)) {
        return;
    }
    (void)pthread_mutex_lock(&r->lock);
    if (r->progress.root != root) {
        r->progress = (struct kl_rotation_view){.root = root};
        r->after.len = 0;
        memset(r->done, 0, sizeof r->done);
    }
    more = select_group(r, layout);
    step.group = r->group;
    after = r->after;
    (void)pthread_mutex_unlock(&r->lock);
    if (!more) {
        prune_keyring(r, &r->root, keyring);
    } else {
        step.root = root;
        step.after = (ProtobufCBinaryData){after.len, after.bytes};
        call(r, &r->root, (uint16_t)step.group, rewrap, &step.base, root_stepped, r);
    }
}

void kl_rotation_view(struct kl_rotation *r, struct kl_rotation_view *out)
{
    (void)pthread_mutex_lock(&r->lock);
    *out = r->progress;
    (void)pthread_mutex_unlock(&r->lock);
}

uint64_t kl_rotation_waited_us(struct kl_rotation *r, char why[KL_SEAL_WHY_LEN])
{
    uint64_t us;

    (void)pthread_mutex_lock(&r->lock);
    us = r->waits_us != 0 && is_recent(r, r->stepped_us) ? r->stepped_us - r->waits_us : 0;
    memcpy(why, r->progress.waits, KL_SEAL_WHY_LEN);
    (void)pthread_mutex_unlock(&r->lock);
    return us;
}

bool kl_rotation_vault_fails(struct kl_rotation *r)
{
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        if (is_recent(r, atomic_load(&r->vaults[i].failed_us))) {
            return true;
        }
    }
    return false;
}

enum kl_status kl_rotation_new(const struct kl_task_env *env, struct kl_rotation **out)
{
    struct kl_rotation *r = kl_calloc(1, sizeof *r);

    if (r == NULL) {
        return KL_NO_MEMORY;
    }
    r->env = env;
    for (size_t i = 0; i < KL_GROUPS_MAX; i++) {
        r->vaults[i].clock = env->clock;
    }
    (void)pthread_mutex_init(&r->lock, NULL);
    *out = r;
    return KL_OK;
}

void kl_rotation_free(struct kl_rotation *r)
{
    if (r != NULL) {
        (void)pthread_mutex_destroy(&r->lock);
        kl_free(r);
    }
}
