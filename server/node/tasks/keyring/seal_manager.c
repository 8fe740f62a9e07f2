/* Obtains the seal and keeps the node's keyring open and current; see seal_manager.h. */
#include "server/node/tasks/keyring/seal_manager.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/auth/operator.h"
#include "server/core/core.h"
#include "server/crypto/keyring/change.h"
#include "server/crypto/memory.h"
#include "server/node/datadir/datadir.h"
#include "server/node/node_hsm.h"
#include "server/node/tasks/keyring/rotation.h"
#include "server/peers/peers.h"
#include "server/rpc/dispatch.h"
#include "server/runtime/log.h"

#include "peer.pb-c.h"

#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    PERIOD_MS = 50,
    /* How often a sealed node retries its seal file or HSM, and reports its state to its peers. */
    AGAIN_US = 1000000,
    ERR_LEN = 1400,
    NOTE_LEN = 64 + KL_SEAL_LABEL_MAX,
};

struct kl_seal_manager {
    struct kl_seal_manager_options o;
    struct kl_seal_view view;
    /* The last report to the peers, and when it was sent. Only the task's thread uses them. */
    Kluis__Peer__Sealed told;
    uint64_t told_us;

    /* Held while the keyring is being opened, which may wait for the HSM. */
    pthread_mutex_t looking;
    uint64_t revision;     /* The revision of the keyring that is open. */
    uint64_t asked_us;     /* When the seal file or HSM was last tried. */
    char failure[ERR_LEN]; /* The error of that attempt; empty if it succeeded. */
    char noted[NOTE_LEN];  /* The text last written to DATA_DIR/seal-id. */
    char said[ERR_LEN];    /* The last logged message, kept to avoid repeating it. */
    /* True if the seal file has been compared with the keyring. file_stat identifies that version
     * of the file. */
    bool file_compared;
    struct stat file_stat;
    atomic_bool file_is_stale;

    pthread_mutex_t lock; /* Guards the members below. Never held across slow operations. */
    struct kl_seal *seal; /* The most recently obtained seal; NULL if there is none. */
    char file[KL_PATH_MAX];
    char waits[KL_SEAL_WHY_LEN];
    struct kl_needed_seal needed;
    /* The shares submitted so far: an array of KL_SHARES_MAX in protected key memory. */
    struct kl_share *shares;
    unsigned shares_n;
    uint64_t shares_us; /* When the last share was submitted. */
};

/* ---- loading a seal from a file, an HSM or shares ---- */

enum kl_status kl_seal_provided(enum kl_seal_provider provider, const char *file,
                                struct kl_hsm *hsm, const char *label, struct kl_seal **out,
                                char *err, size_t err_len)
{
    uint8_t key[KL_HSM_SEAL_KEY_LEN];
    enum kl_status st;

    if (provider != KL_SEAL_PKCS11 && file[0] != 0) {
        return kl_seal_file_open(file, out, err, err_len);
    }
    if (provider != KL_SEAL_PKCS11 || hsm == NULL) {
        (void)snprintf(err, err_len, "the node's configuration has no %s",
                       provider == KL_SEAL_PKCS11 ? "pkcs11_module" : "seal_file");
        return KL_NOT_FOUND;
    }
    st = kl_hsm_seal_key(hsm, label[0] == 0 ? NULL : label, key, err, err_len);
    if (st == KL_OK) {
        st = kl_seal_new(key, out);
        (void)snprintf(err, err_len, "%s", st == KL_OK ? "" : kl_status_info(st)->text);
    }
    kl_wipe(key, sizeof key);
    return st;
}

enum kl_status kl_seal_obtain(enum kl_seal_provider provider, const struct kl_config *config,
                              const char *label, struct kl_seal **out, char *err, size_t err_len)
{
    struct kl_hsm *hsm = NULL;
    enum kl_status st;

    if (provider == KL_SEAL_SHARES) {
        return kl_shares_read(STDIN_FILENO, out, err, err_len);
    }
    st = provider == KL_SEAL_PKCS11 ? kl_node_hsm_new(config, &hsm, err, err_len) : KL_OK;
    st = st == KL_OK ? kl_seal_provided(provider, config->seal_file, hsm, label, out, err, err_len)
                     : st;
    kl_hsm_free(hsm);
    return st;
}

static void file_of(struct kl_seal_manager *w, char out[KL_PATH_MAX])
{
    (void)pthread_mutex_lock(&w->lock);
    memcpy(out, w->file, KL_PATH_MAX);
    (void)pthread_mutex_unlock(&w->lock);
}

static enum kl_status provided(void *ctx, enum kl_seal_provider provider, const char *label,
                               struct kl_seal **out, char why[KL_SEAL_WHY_LEN])
{
    struct kl_seal_manager *w = ctx;
    char file[KL_PATH_MAX];

    file_of(w, file);
    return kl_seal_provided(provider, file, w->o.hsm, label, out, why, KL_SEAL_WHY_LEN);
}

static enum kl_status geography_key(void *ctx, uint8_t out[KL_KEY_LEN], char why[KL_SEAL_WHY_LEN])
{
    const char *file = ((struct kl_seal_manager *)ctx)->o.config->geography_key_file;

    return file[0] == 0 ? KL_NOT_FOUND : kl_key_file_read(file, out, why, KL_SEAL_WHY_LEN);
}

/* ---- the seal in memory ---- */

static void hold(struct kl_seal_manager *w, struct kl_seal *seal)
{
    (void)pthread_mutex_lock(&w->lock);
    kl_seal_free(w->seal);
    w->seal = seal;
    (void)pthread_mutex_unlock(&w->lock);
}

static enum kl_status copy_of(struct kl_seal_manager *w, struct kl_seal **out)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&w->lock);
    st = w->seal == NULL ? KL_SEALED : kl_seal_new(kl_seal_key(w->seal), out);
    (void)pthread_mutex_unlock(&w->lock);
    return st;
}

static enum kl_status held(void *ctx, struct kl_seal **out)
{
    struct kl_seal_manager *w = ctx;

    return atomic_load(&w->o.state->unsealed) ? copy_of(w, out) : KL_SEALED;
}

static bool token_key(void *ctx, bool backups, uint8_t out[KL_KEY_LEN])
{
    struct kl_seal_manager *w = ctx;
    uint8_t first[KL_KEY_LEN];
    bool has;

    (void)pthread_mutex_lock(&w->lock);
    has = w->seal != NULL && !atomic_load(&w->o.state->wrong_seal) &&
          kl_operator_key(kl_seal_key(w->seal), backups ? first : out) == KL_OK &&
          (!backups || kl_operator_key(first, out) == KL_OK);
    (void)pthread_mutex_unlock(&w->lock);
    kl_wipe(first, sizeof first);
    return has;
}

/* ---- DATA_DIR/seal-id, which holds "PROVIDER SEAL-ID[ label=LABEL]" for kluisd --check ---- */

static const char note_name[] = "seal-id";

static const char label_mark[] = " label=";

/* Writes the id of the keyring's seal to DATA_DIR/seal-id. A cluster's first keyring does not store
 * that id, so it is taken from `seal`, which opens the keyring or is NULL. */
static void note_seal(struct kl_seal_manager *w, const Kluis__Store__KeyringRecord *record,
                      const struct kl_seal *seal)
{
    const bool named = record->seal != NULL && record->seal->id.len == KL_SEAL_ID_LEN;
    struct kl_needed_seal needed = {.known = true, .provider = kl_keyring_provider(record)};
    char hex[2 * KL_SEAL_ID_LEN + 1];
    char text[NOTE_LEN];

    if (named || seal != NULL) {
        memcpy(needed.id, named ? record->seal->id.data : kl_seal_id(seal), sizeof needed.id);
    }
    (void)snprintf(needed.label, sizeof needed.label, "%s", kl_keyring_label(record));
    (void)pthread_mutex_lock(&w->lock);
    w->needed = needed;
    (void)pthread_mutex_unlock(&w->lock);
    if (!named && seal == NULL) {
        return;
    }
    kl_hex_encode(needed.id, sizeof needed.id, hex);
    (void)snprintf(text, sizeof text, "%s %s%s%s\n", kl_seal_provider_name(needed.provider), hex,
                   needed.provider == KL_SEAL_PKCS11 ? label_mark : "", needed.label);
    if (strcmp(text, w->noted) == 0) {
        return;
    }
    memcpy(w->noted, text, sizeof text);
    if (kl_datadir_note_write(w->o.config->data_dir, note_name, text) != KL_OK) {
        kl_log(KL_LOG_WARN, "seal",
               "could not write to data_dir; kluisd --check cannot verify the seal until this "
               "node is restarted file=%s",
               note_name);
    }
}

struct kl_needed_seal kl_needed_seal_read(const char *data_dir)
{
    struct kl_needed_seal needed = {.known = false};
    char text[NOTE_LEN];
    char *id, *label;

    if (kl_datadir_note_read(data_dir, note_name, text, sizeof text) != KL_OK) {
        return needed;
    }
    text[strcspn(text, "\n")] = '\0';
    label = strstr(text, label_mark);
    if (label != NULL) {
        (void)snprintf(needed.label, sizeof needed.label, "%s", label + strlen(label_mark));
        *label = '\0';
    }
    /* Shares need no check, and a keyring from an old release lacks the label of its HSM key. */
    needed.provider = label == NULL ? KL_SEAL_FILE : KL_SEAL_PKCS11;
    id = text;
    needed.known = strcmp(strsep(&id, " "), kl_seal_provider_name(needed.provider)) == 0 &&
                   id != NULL && kl_hex_decode(id, needed.id, sizeof needed.id) == KL_OK;
    return needed;
}

struct kl_needed_seal kl_seal_manager_needed(struct kl_seal_manager *w)
{
    struct kl_needed_seal needed = {.known = false};

    if (w != NULL) {
        (void)pthread_mutex_lock(&w->lock);
        needed = w->needed;
        (void)pthread_mutex_unlock(&w->lock);
    }
    return needed;
}

/* ---- opening the current keyring ---- */

/* Loads the seal from the seal file or the HSM, at most once a second. Returns NULL on failure or
 * when called too soon. */
static struct kl_seal *ask(struct kl_seal_manager *w, enum kl_seal_provider provider,
                           const char *label)
{
    struct kl_seal *seal = NULL;
    char file[KL_PATH_MAX];

    if (w->asked_us != 0 && kl_clock_mono_us(w->o.env->clock) - w->asked_us < AGAIN_US) {
        return NULL;
    }
    file_of(w, file);
    if (kl_seal_provided(provider, file, w->o.hsm, label, &seal, w->failure, sizeof w->failure) ==
        KL_OK) {
        w->failure[0] = 0;
    }
    w->asked_us = kl_clock_mono_us(w->o.env->clock);
    return seal;
}

/* Returns a seal that opens the keyring, or NULL. It tries the seal in memory, a handover from that
 * seal after a reseal, and the file or HSM. The caller frees the result. */
static struct kl_seal *find_seal(struct kl_seal_manager *w,
                                 const Kluis__Store__KeyringRecord *record)
{
    struct kl_seal *had = NULL;
    struct kl_seal *seal = NULL;

    if (copy_of(w, &had) == KL_OK && kl_keyring_is_under(record, had)) {
        return had;
    }
    /* Only a node that is already unsealed follows a reseal. A node that starts with the old seal
     * must report that now, and not at its next restart. */
    if (had != NULL && atomic_load(&w->o.state->unsealed) &&
        kl_keyring_follow(record, had, &seal) != KL_OK) {
        seal = NULL;
    }
    kl_seal_free(had);
    if (seal == NULL && kl_keyring_provider(record) != KL_SEAL_SHARES) {
        seal = ask(w, kl_keyring_provider(record), kl_keyring_label(record));
    }
    if (seal != NULL && !kl_keyring_is_under(record, seal)) {
        kl_seal_free(seal);
        return NULL;
    }
    return seal;
}

static void forget_shares(struct kl_seal_manager *w) /* The caller holds the lock. */
{
    kl_wipe(w->shares, w->shares_n * sizeof *w->shares);
    w->shares_n = 0;
}

/* Records and logs why the node is sealed. The Health call shows `waits` without authentication, so
 * paths and HSM errors go only to the log. */
static void say_sealed(struct kl_seal_manager *w, const Kluis__Store__KeyringRecord *record)
{
    const bool token = kl_keyring_provider(record) == KL_SEAL_PKCS11;
    const char *what = token ? "HSM" : "seal file";
    char line[ERR_LEN];

    (void)pthread_mutex_lock(&w->lock);
    if (kl_keyring_provider(record) == KL_SEAL_SHARES) {
        if (kl_clock_mono_us(w->o.env->clock) - w->shares_us > KL_SHARES_KEEP_MS * UINT64_C(1000) ||
            (record->seal->id.len == KL_SEAL_ID_LEN &&
             memcmp(w->shares[0].set, record->seal->id.data, KL_SEAL_ID_LEN) != 0)) {
            forget_shares(w);
        }
        (void)snprintf(w->waits, sizeof w->waits, "it waits for shares, and has %u of %u",
                       w->shares_n, (unsigned)record->seal->threshold);
        (void)snprintf(
            line, sizeof line,
            "the node is sealed: submit seal shares with kluis operator unseal shares=%u needed=%u",
            w->shares_n, (unsigned)record->seal->threshold);
    } else if (w->failure[0] != 0) {
        (void)snprintf(w->waits, sizeof w->waits,
                       "it cannot load the seal from its %s; see the node's log", what);
        (void)snprintf(line, sizeof line,
                       "the node is sealed: it cannot load the seal from its %s why=\"%.1200s\"",
                       what, w->failure);
    } else {
        (void)snprintf(w->waits, sizeof w->waits, "its %s does not open the cluster's keyring",
                       what);
        (void)snprintf(line, sizeof line,
                       "the %s does not open this cluster's keyring, so the node stays sealed; "
                       "provide the cluster's current seal seal=%.1200s",
                       what, token ? record->seal->label : w->file);
    }
    (void)pthread_mutex_unlock(&w->lock);
    if (strcmp(line, w->said) != 0) {
        kl_log(KL_LOG_ERROR, "seal", "%s", line);
        memcpy(w->said, line, sizeof line);
    }
}

static void take_over(struct kl_seal_manager *w, const Kluis__Store__KeyringRecord *record)
{
    struct kl_seal *seal = find_seal(w, record);
    struct kl_keyring *ring = NULL;
    const enum kl_status st =
        seal == NULL ? KL_CRYPTO : kl_keyring_open(seal, w->o.env->entropy, record, &ring);

    note_seal(w, record, seal);
    if (st != KL_OK) {
        kl_seal_free(seal);
        say_sealed(w, record);
        atomic_store(&w->o.state->wrong_seal, true);
        /* The node missed the handover of a reseal, so it must close its old keyring. */
        if (atomic_exchange(&w->o.state->unsealed, false)) {
            kl_dispatch_set_keyring(*w->o.dispatch, NULL);
        }
        return;
    }
    hold(w, seal);
    (void)pthread_mutex_lock(&w->lock);
    forget_shares(w);
    (void)pthread_mutex_unlock(&w->lock);
    w->revision = record->revision;
    w->file_compared = false;
    atomic_store(&w->o.state->root_ms, record->roots[record->n_roots - 1]->created_ms);
    atomic_store(&w->o.state->older_roots, record->n_roots - 1);
    atomic_store(&w->o.state->backup_key_is_exposed, kl_keyring_backup_key_is_exposed(record));
    atomic_store(&w->o.state->needs_reseal, kl_keyring_needs_reseal(record));
    w->asked_us = 0;
    w->said[0] = w->failure[0] = 0;
    kl_dispatch_set_keyring(*w->o.dispatch, ring);
    atomic_store(&w->o.state->wrong_seal, false);
    kl_log(KL_LOG_INFO, "seal", "%s roots=%zu root=%u seal=%s",
           atomic_exchange(&w->o.state->unsealed, true) ? "the keyring has changed" : "unsealed",
           record->n_roots, (unsigned)record->roots[record->n_roots - 1]->version,
           kl_seal_provider_name(kl_keyring_provider(record)));
}

static enum kl_status read_keyring(struct kl_seal_manager *w, Kluis__Store__KeyringRecord **out)
{
    struct kl_group *group = kl_env_replica(w->o.env, 0);
    struct kl_read read;
    enum kl_status st = group == NULL ? KL_UNAVAILABLE : kl_group_read_local(group, &read);

    if (st == KL_OK) {
        st = kl_core_keyring(&read.view, NULL, out);
        kl_group_read_local_end(group, &read);
    }
    return st;
}

/* Notices a seal file that is not the cluster's seal, as after a reseal. Reads the file only when it has changed. */
static void compare_file(struct kl_seal_manager *w, const Kluis__Store__KeyringRecord *record)
{
    struct kl_seal *seal = NULL;
    char file[KL_PATH_MAX];
    char err[ERR_LEN];
    struct stat now;

    file_of(w, file);
    if (kl_keyring_provider(record) != KL_SEAL_FILE || stat(file, &now) != 0) {
        w->file_compared = false;
        atomic_store(&w->file_is_stale, false);
        return;
    }
    if (w->file_compared && now.st_ino == w->file_stat.st_ino &&
        now.st_size == w->file_stat.st_size && now.st_ctim.tv_sec == w->file_stat.st_ctim.tv_sec &&
        now.st_ctim.tv_nsec == w->file_stat.st_ctim.tv_nsec) {
        return;
    }
    w->file_stat = now;
    w->file_compared = kl_seal_file_open(file, &seal, err, sizeof err) == KL_OK;
    atomic_store(&w->file_is_stale, w->file_compared && !kl_keyring_is_under(record, seal));
    kl_seal_free(seal);
}

bool kl_seal_manager_file_is_stale(struct kl_seal_manager *w)
{
    return atomic_load(&w->file_is_stale);
}

/* Opens the stored keyring unless it is open already. Returns the result of reading it. */
static enum kl_status update_keyring(struct kl_seal_manager *w)
{
    Kluis__Store__KeyringRecord *record = NULL;
    enum kl_status st;

    (void)pthread_mutex_lock(&w->looking);
    st = read_keyring(w, &record);
    if (st == KL_OK && (!atomic_load(&w->o.state->unsealed) || record->revision != w->revision)) {
        take_over(w, record);
    }
    if (record != NULL && atomic_load(&w->o.state->unsealed)) {
        compare_file(w, record);
    }
    (void)pthread_mutex_unlock(&w->looking);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st;
}

static void follow(void *ctx)
{
    (void)update_keyring(ctx);
}

/* ---- shares ---- */

static bool give(void *ctx, const struct kl_share *share)
{
    struct kl_seal_manager *w = ctx;
    struct kl_seal *seal = NULL;
    const char *why = NULL;
    bool fresh = true;

    (void)pthread_mutex_lock(&w->lock);
    if (memcmp(w->shares[0].set, share->set, KL_SEAL_ID_LEN) != 0) {
        forget_shares(w);
    }
    for (unsigned i = 0; i < w->shares_n; i++) {
        fresh = fresh && w->shares[i].number != share->number;
    }
    if (fresh && !atomic_load(&w->o.state->unsealed)) {
        w->shares[w->shares_n++] = *share;
        w->shares_us = kl_clock_mono_us(w->o.env->clock);
    }
    if (w->shares_n >= share->threshold) {
        if (kl_shares_combine(w->shares, w->shares_n, &seal, &why) == KL_OK) {
            kl_seal_free(w->seal);
            w->seal = seal;
        }
        forget_shares(w);
    }
    (void)pthread_mutex_unlock(&w->lock);
    follow(w);
    return fresh;
}

static unsigned shares(void *ctx)
{
    struct kl_seal_manager *w = ctx;
    unsigned n;

    (void)pthread_mutex_lock(&w->lock);
    n = w->shares_n;
    (void)pthread_mutex_unlock(&w->lock);
    return n;
}

/* ---- the first keyring of a new cluster ---- */

/* Fetches the seal from the HSM before a new cluster's keyring is created, because the reconciler,
 * which creates it, must not block on the HSM. */
static void prepare_first(struct kl_seal_manager *w)
{
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_seal *seal = NULL;

    (void)pthread_mutex_lock(&w->looking);
    if (copy_of(w, &seal) == KL_SEALED && read_keyring(w, &record) == KL_NOT_FOUND &&
        w->o.hsm != NULL) {
        hold(w, ask(w, KL_SEAL_PKCS11, ""));
        (void)pthread_mutex_lock(&w->lock);
        (void)snprintf(w->waits, sizeof w->waits, "%.*s", KL_SEAL_WHY_LEN - 1, w->failure);
        (void)pthread_mutex_unlock(&w->lock);
    }
    (void)pthread_mutex_unlock(&w->looking);
    kl_seal_free(seal);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
}

enum kl_status kl_seal_manager_first_keyring(struct kl_seal_manager *w, uint64_t now_ms,
                                             Kluis__Store__KeyringRecord **out,
                                             char why[KL_SEAL_WHY_LEN])
{
    struct kl_seal_description d = {
        .provider = KL_SEAL_PKCS11, .label = w->o.config->pkcs11_seal_key, .now_ms = now_ms};
    Kluis__Store__KeyringRecord *record = NULL;
    uint8_t key[KL_KEY_LEN] = {0};
    enum kl_status shared = KL_NOT_FOUND;
    enum kl_status st = copy_of(w, &d.seal);

    (void)pthread_mutex_lock(&w->lock);
    (void)snprintf(why, KL_SEAL_WHY_LEN, "%s",
                   w->o.hsm != NULL ? w->waits
                                    : "a new cluster needs a seal_file or an HSM; switch to "
                                      "shares later with kluis operator reseal");
    (void)pthread_mutex_unlock(&w->lock);
    if (st == KL_OK) {
        why[0] = 0;
        shared = geography_key(w, key, why);
        st = shared == KL_NOT_FOUND ? KL_OK : shared;
    }
    st = st == KL_OK ? kl_keyring_create(d.seal, w->o.env->entropy, shared == KL_OK ? key : NULL,
                                         now_ms, &record)
                     : st;
    if (st == KL_OK && w->o.config->seal_file[0] == 0) {
        st = kl_keyring_describe(record, &d);
    }
    if (st == KL_OK) {
        *out = record;
    } else {
        kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    }
    kl_wipe(key, sizeof key);
    kl_seal_free(d.seal);
    return st;
}

/* ---- the task ---- */

/* Reports to the peers whether this node is sealed. Without that, sealed nodes could pass
 * leadership among themselves forever, and never to an unsealed node. */
static void tell_others(struct kl_seal_manager *w)
{
    const struct kl_node_view *view = w->o.env->view;
    Kluis__Peer__Message message = KLUIS__PEER__MESSAGE__INIT;
    Kluis__Peer__Sealed said = KLUIS__PEER__SEALED__INIT;
    const size_t nodes_n = view->nodes_n;
    const uint64_t now_us = kl_clock_mono_us(w->o.env->clock);
    const bool due =
        atomic_exchange(&w->o.state->peer_is_new, false) || now_us - w->told_us >= AGAIN_US;
    uint8_t packed[32];
    size_t n;

    said.sealed = w->o.cannot_serve(w->o.env->ctx);
    said.conditions = w->o.conditions(w->o.env->ctx);
    said.vault_bytes_max = w->o.vault_bytes_max(w->o.env->ctx);
    if (!due && said.sealed == w->told.sealed && said.conditions == w->told.conditions &&
        said.vault_bytes_max == w->told.vault_bytes_max) {
        return;
    }
    w->told = said;
    w->told_us = now_us;
    message.body_case = KLUIS__PEER__MESSAGE__BODY_SEALED;
    message.sealed = &said;
    n = kluis__peer__message__pack(&message, packed);
    for (size_t i = 0; i < nodes_n; i++) {
        if (view->nodes[i].node_id != view->node_id) {
            kl_peers_send(*w->o.peers, view->nodes[i].node_id, KL_NODE_SEALED_FRAMES,
                          KL_LANE_CONTROL, kl_bytes_of(packed, n));
        }
    }
}

/* A missing or wrong seal is no failure of the task, because the problem `sealed` reports it. */
static struct kl_round run_round(void *ctx)
{
    struct kl_seal_manager *w = ctx;
    const enum kl_status st = update_keyring(w);

    if (!atomic_load(&w->o.state->unsealed)) {
        prepare_first(w);
    }
    tell_others(w);
    return (struct kl_round){st, PERIOD_MS * UINT64_C(1000)};
}

static void rotation(void *ctx, struct kl_rotation_view *out)
{
    kl_rotation_view(*((struct kl_seal_manager *)ctx)->o.rotation, out);
}

enum kl_status kl_seal_manager_new(const struct kl_seal_manager_options *options,
                                   struct kl_seal_manager **out, char *err, size_t err_len)
{
    struct kl_seal_manager *w = kl_calloc(1, sizeof *w);
    void *memory = NULL;
    enum kl_status st =
        w == NULL ? KL_NO_MEMORY : kl_key_memory_new(KL_SHARES_MAX * sizeof *w->shares, &memory);

    if (st != KL_OK) {
        kl_free(w);
        (void)snprintf(err, err_len, "cannot allocate protected memory for the seal");
        return st;
    }
    w->o = *options;
    w->shares = memory;
    w->view = (struct kl_seal_view){w,      held,          provided,  follow,  give,
                                    shares, geography_key, token_key, rotation};
    (void)pthread_mutex_init(&w->looking, NULL);
    (void)pthread_mutex_init(&w->lock, NULL);
    kl_seal_manager_configure(w, options->config);
    st = w->file[0] == 0 ? KL_OK : kl_seal_file_open(w->file, &w->seal, err, err_len);
    if (st == KL_IO) {
        (void)snprintf(err + strlen(err), err_len - strlen(err),
                       " (if the cluster is sealed with shares or an HSM, set seal_file = off)");
    }
    if (st != KL_OK) {
        kl_seal_manager_free(w);
        return st;
    }
    *out = w;
    return KL_OK;
}

void kl_seal_manager_add_task(struct kl_seal_manager *w)
{
    (void)kl_runner_add(w->o.env->runner, KL_TASK_SEAL_MANAGER, run_round, w);
}

void kl_seal_manager_free(struct kl_seal_manager *w)
{
    if (w != NULL) {
        kl_seal_free(w->seal);
        kl_key_memory_free(w->shares, KL_SHARES_MAX * sizeof *w->shares);
        (void)pthread_mutex_destroy(&w->looking);
        (void)pthread_mutex_destroy(&w->lock);
        kl_free(w);
    }
}

const struct kl_seal_view *kl_seal_manager_view(struct kl_seal_manager *w)
{
    return &w->view;
}

void kl_seal_manager_configure(struct kl_seal_manager *w, const struct kl_config *config)
{
    (void)pthread_mutex_lock(&w->lock);
    memcpy(w->file, config->seal_file, sizeof w->file);
    (void)pthread_mutex_unlock(&w->lock);
}

bool kl_seal_manager_waits(struct kl_seal_manager *w, char why[KL_SEAL_WHY_LEN])
{
    const bool waits = atomic_load(&w->o.state->wrong_seal);

    (void)pthread_mutex_lock(&w->lock);
    memcpy(why, w->waits, KL_SEAL_WHY_LEN);
    (void)pthread_mutex_unlock(&w->lock);
    return waits;
}
