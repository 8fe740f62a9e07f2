/* Implements the exchange that later_recovery.h describes. */
#include "server/node/datadir/later_recovery.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/node/datadir/recoveries.h"
#include "server/peers/introduction.h"
#include "server/runtime/log.h"

#include <assert.h>
#include <openssl/crypto.h>
#include <openssl/hmac.h>
#include <stdio.h>
#include <unistd.h>

enum {
    MAC_LEN = KL_RECOVERY_KEY_LEN,
    REPORT_ROUNDS = 2000 / KL_RECONCILER_PERIOD_MS,
    PROOF_WAIT_US = 5000000,
    ERR_LEN = 1400,
};

/* Nodes recognise a rejection by this text, so it must not change. */
static const char rejection[] = "kluisd recover has given up this data directory";

struct recovery_challenge {
    uint8_t nonce[KL_RECOVERY_NONCE_LEN];
    uint8_t asker[8], prover[8];
};

struct recovery_proof {
    struct kl_recovery_record record;
    uint8_t by_stored_key[MAC_LEN], by_seal[MAC_LEN];
};

static_assert(KL_RECOVERIES_MAX * sizeof(struct recovery_proof) <= KL_INTRODUCTION_MAX,
              "an answer must have room for all records");

struct kl_later_recovery {
    /* Only the reconciler's thread changes `list`, so that thread may read it without the lock. */
    pthread_mutex_t lock;
    struct kl_recoveries list;
    atomic_bool prompted[KL_NODES_KNOWN_MAX]; /* The peers to ask, indexed like kl_node.infos. */
    _Atomic uint64_t rejected_us; /* When the first `rejection` arrived; 0 if none has. */
    atomic_bool asking; /* While it is set, the request in progress owns the next two members. */
    struct recovery_challenge challenge;
    struct kl_buf answer;

    /* Only the reconciler's thread uses the members below. */
    size_t next_peer, attempts[KL_NODES_KNOWN_MAX];
    unsigned rounds;
    bool unsaved; /* `list` differs from the file. */
    bool said_unsaved, said_unproven;
};

static struct kl_named_directory own_directory(const struct kl_node *node)
{
    return kl_directory_name(node->view.node_id, node->data.uuid);
}

/* ---- proofs ---- */

/* Returns a copy of the seal, or NULL on a witness or a sealed node. */
static struct kl_seal *seal_of(const struct kl_node *node)
{
    const struct kl_seal_view *view = node->view.seal;
    struct kl_seal *seal = NULL;

    return view != NULL && view->held(view->ctx, &seal) == KL_OK ? seal : NULL;
}

static bool mac(const uint8_t *key, const void *text, size_t len, uint8_t out[MAC_LEN])
{
    return HMAC(EVP_sha256(), key, KL_KEY_LEN, text, len, out, NULL) != NULL;
}

static bool derive_key(const struct kl_seal *seal, const struct kl_recovery_record *record,
                       uint8_t key[KL_RECOVERY_KEY_LEN])
{
    static const char label[] = "kluis recovery 1";
    uint8_t text[sizeof label - 1 + sizeof *record];

    memcpy(text, label, sizeof label - 1);
    memcpy(text + sizeof label - 1, record, sizeof *record);
    return mac(kl_seal_key(seal), text, sizeof text, key);
}

static bool prove_by_seal(const struct kl_seal *seal, const struct kl_recovery_record *record,
                          const struct recovery_challenge *challenge, uint8_t out[MAC_LEN])
{
    uint8_t key[KL_RECOVERY_KEY_LEN];
    const bool done = derive_key(seal, record, key) && mac(key, challenge, sizeof *challenge, out);

    kl_wipe(key, sizeof key);
    return done;
}

static bool is_proven(const struct kl_seal *seal, const struct recovery_proof *proof,
                      const struct recovery_challenge *challenge)
{
    uint8_t expected[MAC_LEN];

    return prove_by_seal(seal, &proof->record, challenge, expected) &&
           (CRYPTO_memcmp(expected, proof->by_stored_key, MAC_LEN) == 0 ||
            CRYPTO_memcmp(expected, proof->by_seal, MAC_LEN) == 0);
}

enum kl_status kl_later_recovery_prove(void *ctx, uint64_t asker, struct kl_bytes nonce,
                                       struct kl_buf *out)
{
    const struct kl_node *node = ctx;
    struct kl_later_recovery *l = node->later_recovery;
    struct kl_seal *seal = seal_of(node);
    struct recovery_challenge challenge;
    enum kl_status st = seal == NULL ? KL_UNAVAILABLE : KL_OK;

    assert(nonce.len == sizeof challenge.nonce);
    memcpy(challenge.nonce, nonce.ptr, sizeof challenge.nonce);
    kl_put_be64(challenge.asker, asker);
    kl_put_be64(challenge.prover, node->view.node_id);
    (void)pthread_mutex_lock(&l->lock);
    for (size_t i = 0; st == KL_OK && i < l->list.n; i++) {
        const struct kl_known_recovery *k = &l->list.known[i];
        struct recovery_proof proof = {.record = k->record};

        if (k->state == KL_RECOVERY_IN_FORCE && k->has_key) {
            st = mac(k->key, &challenge, sizeof challenge, proof.by_stored_key) &&
                         prove_by_seal(seal, &k->record, &challenge, proof.by_seal)
                     ? kl_buf_put(out, &proof, sizeof proof)
                     : KL_CRYPTO;
        }
    }
    (void)pthread_mutex_unlock(&l->lock);
    kl_seal_free(seal);
    return st;
}

/* ---- rejections and reports ---- */

bool kl_later_recovery_rejects(struct kl_node *node, uint64_t id, const uint8_t uuid[KL_ID_LEN],
                               char *why, size_t why_len)
{
    struct kl_later_recovery *l = node->later_recovery;
    bool rejects;

    (void)pthread_mutex_lock(&l->lock);
    rejects = kl_recoveries_against(&l->list, kl_directory_name(id, uuid)) != NULL;
    (void)pthread_mutex_unlock(&l->lock);
    if (rejects) {
        (void)snprintf(why, why_len, "%s", rejection);
    }
    return rejects;
}

/* Notes that the peer should be asked. Returns false if one of the two nodes has no seal. */
static bool prompt(struct kl_node *node, uint64_t from)
{
    const int at = kl_node_position(node, from);

    if (at < 0 || node->infos[at].witness || node->view.witness) {
        return false;
    }
    atomic_store(&node->later_recovery->prompted[at], true);
    return true;
}

bool kl_later_recovery_is_cause(const struct kl_peer_refusal *refusal)
{
    return strcmp(refusal->why, rejection) == 0;
}

bool kl_later_recovery_hear_refusal(struct kl_node *node, const struct kl_peer_refusal *refusal)
{
    struct kl_later_recovery *l = node->later_recovery;
    const uint64_t now_us = kl_clock_mono_us(&kl_real_clock);
    uint64_t first_us = atomic_load(&l->rejected_us);

    if (kl_later_recovery_is_cause(refusal) && prompt(node, refusal->by_node) && first_us == 0) {
        first_us = now_us;
        atomic_store(&l->rejected_us, now_us);
    }
    return first_us != 0 && now_us < first_us + PROOF_WAIT_US;
}

void kl_later_recovery_hear_report(struct kl_node *node, uint64_t from, struct kl_bytes ids)
{
    struct kl_later_recovery *l = node->later_recovery;
    bool news = false;

    (void)pthread_mutex_lock(&l->lock);
    for (size_t i = 0; i < ids.len / KL_ID_LEN && i < KL_RECOVERIES_MAX; i++) {
        news = news || kl_recoveries_find(&l->list, ids.ptr + i * KL_ID_LEN) == NULL;
    }
    (void)pthread_mutex_unlock(&l->lock);
    if (news) {
        (void)prompt(node, from);
    }
}

/* Disconnects the directories that were accepted before their record came into force, and reports
 * to the other peers. */
static void report(struct kl_node *node, const struct kl_recoveries *list)
{
    uint8_t ids[KL_RECOVERIES_MAX][KL_ID_LEN];
    size_t n = 0;

    for (size_t i = 0; i < list->n; i++) {
        if (list->known[i].state == KL_RECOVERY_IN_FORCE) {
            memcpy(ids[n++], list->known[i].record.id, KL_ID_LEN);
        }
    }
    for (size_t i = 0; n != 0 && i < node->view.nodes_n; i++) {
        const uint64_t id = node->infos[i].node_id;
        struct kl_named_directory directory;

        if (!kl_peers_connected(node->peers, id)) {
            continue;
        }
        (void)pthread_mutex_lock(&node->peers_lock);
        directory = kl_directory_name(id, node->seen[i].uuid);
        (void)pthread_mutex_unlock(&node->peers_lock);
        if (kl_recoveries_against(list, directory) != NULL) {
            kl_peers_reconnect(node->peers, id);
        } else {
            kl_peers_send(node->peers, id, KL_NODE_RECOVERY_FRAMES, KL_LANE_CONTROL,
                          kl_bytes_of(ids, n * KL_ID_LEN));
        }
    }
}

/* ---- asking and learning ---- */

static void on_answer(void *arg, const struct kl_introduction_answer *answer)
{
    struct kl_later_recovery *l = arg;

    /* After a failure, the peer's next rejection or report prompts another request. */
    if (answer->status == KL_OK && answer->node == kl_get_be64(l->challenge.prover)) {
        (void)!kl_buf_put(&l->answer, answer->body.ptr, answer->body.len);
    }
    atomic_store(&l->asking, false);
}

static void ask(struct kl_node *node, struct kl_later_recovery *l)
{
    const size_t n = node->view.nodes_n;
    char address[KL_RESOLVED_TEXT_SIZE];

    for (size_t tried = 0; tried < n; tried++) {
        const size_t at = l->next_peer++ % n;
        const struct kl_config_node *peer = &node->config.nodes[at];

        if (!atomic_exchange(&l->prompted[at], false) ||
            kl_peers_resolve(node->peers, peer->peer_address, l->attempts[at]++, address) !=
                KL_OK ||
            kl_real_entropy.fill(kl_real_entropy.ctx, l->challenge.nonce,
                                 sizeof l->challenge.nonce) != KL_OK) {
            continue;
        }
        kl_put_be64(l->challenge.asker, node->view.node_id);
        kl_put_be64(l->challenge.prover, peer->id);
        atomic_store(&l->asking, true);
        if (kl_peers_ask_recoveries(node->peers, address, l->challenge.nonce, on_answer, l) !=
            KL_OK) {
            atomic_store(&l->asking, false);
        }
        return;
    }
}

static void save(const struct kl_node *node, struct kl_later_recovery *l)
{
    char why[ERR_LEN];

    l->unsaved = kl_recoveries_write(node->config.data_dir, &l->list, why, sizeof why) != KL_OK;
    if (l->unsaved && !l->said_unsaved) {
        kl_log(KL_LOG_ERROR, "node",
               "cannot store the record of a recovery, so this node will not know of it after a "
               "restart why=\"%s\"",
               why);
    }
    l->said_unsaved = l->unsaved;
}

/* Returns true if a later recovery in force and this one give up each other's survivor. Both sides
 * compare the same two times, so only one of them stops. */
static bool has_later_rival(const struct kl_recoveries *list, const struct kl_recovery_record *r)
{
    for (size_t i = 0; i < list->n; i++) {
        const struct kl_recovery_record *ours = &list->known[i].record;

        if (list->known[i].state == KL_RECOVERY_IN_FORCE &&
            kl_recovery_gives_up(ours, r->survivor) && kl_recovery_gives_up(r, ours->survivor) &&
            kl_get_be64(ours->time_ms) > kl_get_be64(r->time_ms)) {
            return true;
        }
    }
    return false;
}

/* Stores a proven record, and exits if it gives up this node's data directory. */
static void learn(const struct kl_node *node, struct kl_later_recovery *l,
                  const struct kl_recovery_record *record)
{
    char id[KL_ID_HEX_LEN + 1];
    char why[ERR_LEN];

    (void)pthread_mutex_lock(&l->lock);
    kl_recoveries_add(&l->list, record, KL_RECOVERY_IN_FORCE);
    (void)pthread_mutex_unlock(&l->lock);
    save(node, l);
    if (kl_recoveries_check(&l->list, own_directory(node), why, sizeof why) != KL_OK) {
        kl_log(KL_LOG_ERROR, "node", "exiting: %s", why);
        _exit(KL_EXIT_DUPLICATE);
    }
    kl_hex_encode(record->id, KL_ID_LEN, id);
    kl_log(KL_LOG_INFO, "node",
           "verified a recovery, and will reject the data directories that it gave up recovery=%s "
           "survivor=%llu",
           id, (unsigned long long)kl_get_be64(record->survivor.node));
}

static void take_answer(const struct kl_node *node, struct kl_later_recovery *l)
{
    struct kl_seal *seal = l->answer.len == 0 ? NULL : seal_of(node);
    struct recovery_proof proof;

    for (size_t i = 0; seal != NULL && i < l->answer.len / sizeof proof; i++) {
        memcpy(&proof, l->answer.ptr + i * sizeof proof, sizeof proof);
        if (kl_recoveries_find(&l->list, proof.record.id) != NULL ||
            has_later_rival(&l->list, &proof.record)) {
            continue;
        }
        if (is_proven(seal, &proof, &l->challenge)) {
            learn(node, l, &proof.record);
        } else if (!l->said_unproven) {
            l->said_unproven = true;
            kl_log(KL_LOG_ERROR, "node",
                   "a peer claims a recovery, but its proof does not match this node's seal; "
                   "continuing node=%llu "
                   "hint=\"if kluisd recover has listed this node in --lost, stop this node now\"",
                   (unsigned long long)kl_get_be64(l->challenge.prover));
        }
    }
    kl_seal_free(seal);
    kl_buf_wipe(&l->answer);
}

/* Derives the keys that are missing. Returns true if there is a new one. */
static bool add_keys(const struct kl_node *node, struct kl_later_recovery *l)
{
    bool added = false;

    for (size_t i = 0; i < l->list.n; i++) {
        struct kl_known_recovery *k = &l->list.known[i];
        struct kl_seal *seal =
            k->has_key || k->state != KL_RECOVERY_IN_FORCE ? NULL : seal_of(node);

        if (seal != NULL) {
            (void)pthread_mutex_lock(&l->lock);
            k->has_key = derive_key(seal, &k->record, k->key);
            (void)pthread_mutex_unlock(&l->lock);
            kl_seal_free(seal);
            added = true;
        }
    }
    return added;
}

void kl_later_recovery_tick(struct kl_node *node)
{
    struct kl_later_recovery *l = node->later_recovery;
    const bool due = l->rounds++ % REPORT_ROUNDS == 0;
    bool added;

    if (!atomic_load(&l->asking) && atomic_load(&node->seal.unsealed)) {
        take_answer(node, l);
        ask(node, l);
    }
    added = add_keys(node, l);
    if (added || (due && l->unsaved)) {
        save(node, l);
    }
    if (added || due) {
        report(node, &l->list);
    }
}

/* ---- starting and stopping ---- */

enum kl_status kl_later_recovery_open(struct kl_node *node, char *err, size_t err_len)
{
    struct kl_later_recovery *l = kl_calloc(1, sizeof *l);
    enum kl_status st;

    if (l == NULL) {
        (void)snprintf(err, err_len, "out of memory");
        return KL_NO_MEMORY;
    }
    (void)pthread_mutex_init(&l->lock, NULL);
    l->answer = KL_BUF(KL_INTRODUCTION_MAX);
    node->later_recovery = l;
    st = kl_recoveries_read(node->config.data_dir, &l->list, err, err_len);
    return st == KL_OK ? kl_recoveries_check(&l->list, own_directory(node), err, err_len) : st;
}

static bool is_only_member(struct kl_node *node, uint16_t group)
{
    struct kl_host_uv *host = kl_node_host(node, group);
    struct kl_group_status status = {.members_n = 0};

    if (host != NULL) {
        kl_group_status(kl_host_uv_group(host), &status);
    }
    return status.members_n == 1 && status.members[0].node_id == node->view.node_id;
}

void kl_later_recovery_start(struct kl_node *node)
{
    struct kl_later_recovery *l = node->later_recovery;
    const size_t before = l->list.n;

    (void)pthread_mutex_lock(&l->lock);
    for (uint16_t group = 0; group < KL_GROUPS_MAX; group++) {
        if (!is_only_member(node, group)) {
            kl_recoveries_undo(&l->list, group);
        }
    }
    for (size_t i = 0; i < l->list.n; i++) {
        if (l->list.known[i].state == KL_RECOVERY_PENDING) {
            l->list.known[i].state = KL_RECOVERY_IN_FORCE;
            l->unsaved = true;
        }
    }
    (void)pthread_mutex_unlock(&l->lock);
    if (l->unsaved || l->list.n != before) {
        save(node, l);
    }
}

void kl_later_recovery_free(struct kl_later_recovery *l)
{
    if (l != NULL) {
        kl_buf_wipe(&l->answer);
        (void)pthread_mutex_destroy(&l->lock);
        kl_wipe(l, sizeof *l);
        kl_free(l);
    }
}
