/* Predicts the node's next start, and watches its HSM; see self_check.h. */
#include "server/node/checks/self_check.h"

#include "common/alloc.h"
#include "server/hsm/keys.h"
#include "server/node/checks/conditions.h"
#include "server/node/node_parts.h"

#include <sys/stat.h>

enum {
    ROUND_MS = 1000,
    FILES_ROUNDS = 10,
    /* Each node tries its HSM once in this time, in a cluster of up to six. */
    HSM_CYCLE_MS = 60000,
    HSM_TURN_MIN_MS = 10000,
    TEST_ROUND_MS = 200, /* This value and the next apply to test clusters. */
    TEST_TURN_MS = 1000,
    /* A new failure is checked again after this time, because a file may be half replaced. */
    CONFIRM_MS = 50,
    REFUSAL_SPREAD_MS = 300, /* The time in which the peers hear of a refused PIN. */
    SETTINGS_LEN = 2 * KL_PATH_MAX + 256,
};

/* This file in data_dir has the check value of the wrap key that the node has shared with a peer. */
static const char wrap_key_note[] = "wrap-key-check";

/* Everything but the device on which the result of a trial depends. */
struct trial_inputs {
    char settings[SETTINGS_LEN];
    char pin_version[KL_FILE_VERSION_LEN];
    uint8_t seal_id[KL_SEAL_ID_LEN];
};

struct kl_self_check {
    struct kl_node *node;
    const char *path;
    struct kl_config *piped; /* The configuration, if it cannot be read a second time. */
    struct kl_task *task;
    atomic_bool due, reloaded;
    atomic_uint trials; /* The number of trials that renew_trial() has made. */
    /* The number of calls of renew_trial(), now and when its last trial began. `trying` guards the
     * second. */
    atomic_uint_least64_t renewals;
    uint64_t renewals_covered;

    /* Only the task uses these members. */
    unsigned rounds, trials_judged;
    uint64_t tried_turn;                       /* The number of the last turn that was used. */
    char device_failure[KL_PROBLEM_TEXT_LEN];  /* Empty unless the last test of the HSM failed. */
    char refused_version[KL_FILE_VERSION_LEN]; /* The PIN file at its refusal, or empty. */

    pthread_mutex_t checking; /* Serialises checks of the files, so that the newest result stays. */
    pthread_mutex_t trying;   /* Serialises trials of the HSM. */
    pthread_mutex_t lock;     /* Guards the members below. Never held across slow operations. */
    struct kl_self_check_results results;
    struct trial_inputs inputs;
    struct kl_hsm_trial trial;
    bool tried_running; /* The trial had the settings of the HSM in use. */
};

/* Returns the configuration of the next start, which the caller frees, or NULL. */
static struct kl_config *load(const struct kl_self_check *s, char *why, size_t why_len)
{
    struct kl_config *config = kl_calloc(1, sizeof *config);

    if (config == NULL) {
        (void)snprintf(why, why_len, "out of memory");
    } else if (s->piped != NULL) {
        *config = *s->piped;
    } else if (kl_join_load_config(s->path, config, why, why_len) != KL_OK) {
        kl_free(config);
        return NULL;
    }
    return config;
}

/* ---- the HSM ---- */

static void describe_hsm(const struct kl_config *c, char out[SETTINGS_LEN])
{
    (void)snprintf(out, SETTINGS_LEN, "%s\n%s\n%llu\n%s\n%s\n%s", c->pkcs11_module, c->pkcs11_token,
                   (unsigned long long)c->pkcs11_slot, c->pkcs11_pin_file, c->pkcs11_seal_key,
                   c->pkcs11_wrap_key);
}

static bool names_running_hsm(const struct kl_self_check *s, const struct kl_config *config)
{
    char running[SETTINGS_LEN], next[SETTINGS_LEN];

    describe_hsm(&s->node->config, running);
    describe_hsm(config, next);
    return s->node->hsm != NULL && strcmp(running, next) == 0;
}

static void inputs_of(const struct kl_config *config, const struct kl_needed_seal *needed,
                      struct trial_inputs *out)
{
    memset(out, 0, sizeof *out);
    describe_hsm(config, out->settings);
    kl_start_file_version(config->pkcs11_pin_file, out->pin_version);
    if (kl_start_needs_hsm(needed)) {
        memcpy(out->seal_id, needed->id, sizeof out->seal_id);
    }
}

/* Records the state of the HSM in use. `failure` is "" if it works. */
static void note_hsm(struct kl_self_check *s, const char *failure)
{
    const bool failed = failure[0] != '\0';

    (void)pthread_mutex_lock(&s->lock);
    (void)snprintf(s->results.hsm_failure, sizeof s->results.hsm_failure, "%s", failure);
    (void)pthread_mutex_unlock(&s->lock);
    if (atomic_exchange(&s->node->hsm_failed, failed) == failed) {
        return;
    }
    if (failed) {
        kl_log(KL_LOG_ERROR, "node", "the HSM has failed why=\"%s\"", failure);
    } else {
        kl_log(KL_LOG_INFO, "node", "the HSM works again");
    }
}

/* Returns true, with the reason in `why`, if another node's refused PIN forbids trials. */
static bool is_suspended(const struct kl_self_check *s, char *why, size_t why_len)
{
    const char *peer = kl_node_peer_that_reported(s->node, KL_PIN_REFUSED);

    if (peer != NULL) {
        (void)snprintf(why, why_len,
                       "the HSM is not tried until %s runs with the correct PIN, or is removed",
                       peer);
    }
    return peer != NULL;
}

/* Makes a trial and returns true, unless trials are suspended. The caller holds `trying`. */
static bool try_hsm(struct kl_self_check *s, const struct kl_config *config,
                    const struct kl_needed_seal *needed, struct kl_hsm_trial *out)
{
    if (is_suspended(s, out->why, sizeof out->why)) {
        return false;
    }
    kl_start_try_hsm(config, names_running_hsm(s, config) ? s->node->hsm : NULL, needed, out);
    if (kl_start_pin_is_refused(config) && !atomic_exchange(&s->node->pin_refused, true)) {
        kl_node_sleep_ms(REFUSAL_SPREAD_MS); /* The caller may ask another node next. */
    }
    return true;
}

/* A new PKCS#11 library is tried only if the seal depends on it, because it may need an environment
 * that only the next process will have. */
static bool can_be_tried(const struct kl_self_check *s, const struct kl_config *config,
                         const struct kl_needed_seal *needed)
{
    return kl_start_needs_hsm(needed) ||
           strcmp(config->pkcs11_module, s->node->config.pkcs11_module) == 0;
}

/* Renews the trial that predictions use. Callers share a trial only if it began after their calls,
 * because an earlier one may have read the module or the token before it was damaged. */
static void renew_trial(struct kl_self_check *s)
{
    const uint64_t earlier = atomic_fetch_add(&s->renewals, 1);
    const struct kl_needed_seal needed = kl_seal_manager_needed(s->node->seal_manager);
    struct kl_hsm_trial trial;
    struct trial_inputs inputs;
    struct kl_config *next = load(s, trial.why, sizeof trial.why);
    const struct kl_config *config =
        next != NULL && can_be_tried(s, next, &needed) ? next : &s->node->config;
    uint64_t renewals;

    inputs_of(config, &needed, &inputs);
    (void)pthread_mutex_lock(&s->trying);
    renewals = atomic_load(&s->renewals);
    if ((s->renewals_covered <= earlier || memcmp(&inputs, &s->inputs, sizeof inputs) != 0) &&
        try_hsm(s, config, &needed, &trial)) {
        (void)pthread_mutex_lock(&s->lock);
        s->inputs = inputs;
        s->trial = trial;
        s->tried_running = names_running_hsm(s, config);
        (void)pthread_mutex_unlock(&s->lock);
        s->renewals_covered = renewals;
        atomic_fetch_add(&s->trials, 1);
    }
    (void)pthread_mutex_unlock(&s->trying);
    kl_free(next);
}

static void predict_hsm(struct kl_self_check *s, const struct kl_config *config,
                        const struct kl_needed_seal *needed, struct kl_prediction *out)
{
    struct trial_inputs inputs;
    struct kl_hsm_trial trial;
    bool current;

    inputs_of(config, needed, &inputs);
    (void)pthread_mutex_lock(&s->lock);
    current = memcmp(&inputs, &s->inputs, sizeof inputs) == 0;
    trial = s->trial;
    (void)pthread_mutex_unlock(&s->lock);
    if (!kl_start_may_try_hsm(config, needed, &trial)) {
        current = true;
    }
    /* A restart must not exchange working sessions for a login that fails. */
    if (current && (trial.seal != KL_OK || trial.login == KL_FORBIDDEN ||
                    (trial.wrap != KL_OK && !atomic_load(&s->node->hsm_failed)))) {
        out->verdict = trial.seal != KL_OK ? KL_RESTART_SEALED : KL_RESTART_FAILS;
        (void)snprintf(out->why, sizeof out->why, "%s", trial.why);
    } else if (is_suspended(s, out->why, sizeof out->why)) {
        out->verdict = KL_RESTART_UNKNOWN;
    } else if (!current) {
        out->verdict = KL_RESTART_UNKNOWN;
        (void)snprintf(out->why, sizeof out->why, "%s",
                       can_be_tried(s, config, needed)
                           ? "the node has yet to try its HSM, which it does once a minute"
                           : "the node tries its new pkcs11_module only after a restart");
    }
}

/* ---- predictions ---- */

static void predict(struct kl_self_check *s, const struct kl_config *config,
                    struct kl_prediction *out)
{
    struct kl_node *node = s->node;
    const struct kl_needed_seal needed = kl_seal_manager_needed(node->seal_manager);
    const struct kl_start_demands demands = {
        .data = true,
        .counter = node->view.nodes_n > 1,
        .certificate = atomic_load(&node->certificate_is_accepted),
        .https = atomic_load(&node->https_ends_ms) > kl_clock_wall_ms(&kl_real_clock),
    };

    atomic_store(&node->pin_refused, kl_start_pin_is_refused(config) ||
                                         (node->hsm != NULL && kl_hsm_pin_is_refused(node->hsm)));
    out->verdict = KL_RESTART_FAILS;
    if (kl_start_check_files(config, demands, out->why) != KL_OK) {
        return;
    }
    if (kl_start_check_seal_file(config, &needed, out->why) != KL_OK) {
        out->verdict = KL_RESTART_SEALED;
    } else if (kl_node_next_start(node, config, out->why, sizeof out->why) == KL_OK) {
        *out = (struct kl_prediction){.verdict = KL_RESTART_SAFE};
        if (config->pkcs11_module[0] != '\0' || kl_start_needs_hsm(&needed)) {
            predict_hsm(s, config, &needed, out);
        }
    }
}

/* Returns the configuration like load(). */
static struct kl_config *load_and_predict(struct kl_self_check *s, struct kl_prediction *out)
{
    struct kl_config *config;

    *out = (struct kl_prediction){.verdict = KL_RESTART_FAILS};
    config = load(s, out->why, sizeof out->why);
    if (config != NULL) {
        predict(s, config, out);
    }
    return config;
}

void kl_self_check_now(struct kl_self_check *s, kl_config_fn examine, void *arg,
                       struct kl_prediction *out)
{
    const struct kl_prediction *last = &s->results.restart; /* It changes only under `checking`. */
    struct kl_config *config;

    (void)pthread_mutex_lock(&s->checking);
    config = load_and_predict(s, out);
    if (out->verdict > KL_RESTART_UNKNOWN && strcmp(out->why, last->why) != 0) {
        kl_free(config);
        kl_node_sleep_ms(CONFIRM_MS);
        config = load_and_predict(s, out);
    }
    if (out->verdict > KL_RESTART_UNKNOWN && strcmp(out->why, last->why) != 0) {
        kl_log(KL_LOG_WARN, "node", "this node would not survive a restart why=\"%s\"", out->why);
    } else if (out->verdict == KL_RESTART_SAFE && last->verdict > KL_RESTART_UNKNOWN) {
        kl_log(KL_LOG_INFO, "node", "this node would survive a restart again");
    }
    (void)pthread_mutex_lock(&s->lock);
    s->results.restart = *out;
    (void)pthread_mutex_unlock(&s->lock);
    (void)pthread_mutex_unlock(&s->checking);
    if (out->verdict > KL_RESTART_UNKNOWN) {
        atomic_store(&s->due, true);
    }
    if (config != NULL && examine != NULL) {
        examine(arg, s->path, config);
    }
    kl_free(config);
}

void kl_node_at_restart(void *ctx, char *why, size_t why_len)
{
    struct kl_node *node = ctx;
    const struct kl_needed_seal needed = kl_seal_manager_needed(node->seal_manager);
    struct kl_prediction p = {.verdict = KL_RESTART_FAILS, .why = "the node is starting"};

    if (atomic_load(&node->started)) {
        bool tries = kl_start_needs_hsm(&needed);

        if (!tries) {
            kl_self_check_now(node->self_check, NULL, NULL, &p);
            tries = node->hsm != NULL && p.verdict == KL_RESTART_UNKNOWN;
        }
        if (tries) {
            renew_trial(node->self_check);
            kl_self_check_now(node->self_check, NULL, NULL, &p);
        }
    }
    (void)snprintf(why, why_len, "%s",
                   p.verdict == KL_RESTART_UNKNOWN && !kl_start_needs_hsm(&needed) ? "" : p.why);
}

void kl_node_try_seal(void *ctx, const char *label, const uint8_t *seal_id, char *why,
                      size_t why_len)
{
    struct kl_node *node = ctx;
    struct kl_needed_seal needed = {.known = true, .provider = KL_SEAL_PKCS11};
    struct kl_hsm_trial trial = {.seal = KL_UNAVAILABLE, .why = "the node is starting"};
    struct kl_config *config =
        atomic_load(&node->started) ? load(node->self_check, trial.why, sizeof trial.why) : NULL;

    memcpy(needed.id, seal_id, sizeof needed.id);
    (void)snprintf(needed.label, sizeof needed.label, "%s", label);
    if (config != NULL) {
        (void)pthread_mutex_lock(&node->self_check->trying);
        (void)try_hsm(node->self_check, config, &needed, &trial);
        (void)pthread_mutex_unlock(&node->self_check->trying);
    }
    (void)snprintf(why, why_len, "%s",
                   trial.seal == KL_OK       ? ""
                   : trial.seal == KL_CRYPTO ? "its HSM has another key with that label"
                                             : trial.why);
    kl_free(config);
}

/* ---- the task ---- */

/* Returns true once in each of this node's turns. The end of a turn is left free for a slow login,
 * and for the report of a refusal. */
static bool begins_turn(struct kl_self_check *s)
{
    const struct kl_node *node = s->node;
    const uint64_t now_ms = kl_clock_wall_ms(node->env.clock);
    const uint64_t least_ms = node->config.test_cluster ? TEST_TURN_MS : HSM_TURN_MIN_MS;
    uint64_t nodes = 1, place = 0, turn_ms, turn;

    for (size_t i = 0; i < node->view.nodes_n; i++) {
        const struct kl_node_info *info = &node->infos[i];

        if (!info->witness && (info->marks & KL_NODE_REMOVED) == 0) {
            nodes += info->node_id != node->view.node_id;
            place += info->node_id < node->view.node_id;
        }
    }
    turn_ms = HSM_CYCLE_MS / nodes;
    turn_ms = node->config.test_cluster || turn_ms < least_ms ? least_ms : turn_ms;
    turn = now_ms / turn_ms;
    if (turn % nodes != place || now_ms % turn_ms > turn_ms - least_ms / 2 ||
        turn == s->tried_turn) {
        return false;
    }
    s->tried_turn = turn;
    return true;
}

/* Returns false, with the reason in `why`, if the wrap key is not the noted one. Stored keys need that
 * one, even if every HSM has lost it. */
static bool keeps_wrap_key(struct kl_node *node, uint32_t check, char *why, size_t why_len)
{
    char noted[16], found[16];

    (void)snprintf(found, sizeof found, "%06x\n", (unsigned)check);
    if (kl_datadir_note_read(node->config.data_dir, wrap_key_note, noted, sizeof noted) != KL_OK) {
        if (kl_node_shares_wrap_key(node, check)) {
            /* The next test repeats a failed write. */
            (void)!kl_datadir_note_write(node->config.data_dir, wrap_key_note, found);
        }
        return true;
    }
    (void)snprintf(why, why_len,
                   "its wrap key has changed; restore the one with the check value %.6s or, if no "
                   "key needs it, delete %s in data_dir",
                   noted, wrap_key_note);
    return strcmp(noted, found) == 0;
}

/* Tests the sessions that serve clients, so that a caller's bad input never counts against them. */
static void test_device(struct kl_self_check *s)
{
    struct kl_node *node = s->node;
    char why[sizeof s->device_failure] = "";
    uint32_t check = 0;
    const enum kl_status st = kl_hsm_test(node->hsm, &check, why, sizeof why);
    /* An HSM may lack the test's mechanisms, unless the configuration names one. */
    bool works = st == KL_OK || (st == KL_UNIMPLEMENTED && node->config.pkcs11_wrap_number == 0);

    if (st != KL_EXHAUSTED && st != KL_NO_MEMORY) {
        works = works && (check == 0 || keeps_wrap_key(node, check, why, sizeof why));
        (void)snprintf(s->device_failure, sizeof s->device_failure, "%s", works ? "" : why);
        atomic_store(&node->wrap_check, works ? check : 0);
    }
}

/* Updates the state of the HSM in use after a trial. Open sessions can outlast a failed login. */
static void judge_trial(struct kl_self_check *s)
{
    struct kl_hsm_trial trial;
    bool running;

    s->trials_judged = atomic_load(&s->trials);
    (void)pthread_mutex_lock(&s->lock);
    trial = s->trial;
    running = s->tried_running;
    (void)pthread_mutex_unlock(&s->lock);
    if (trial.login == KL_FORBIDDEN) {
        return;
    }
    if (kl_hsm_holds_keys(s->node->hsm)) {
        test_device(s);
    } else {
        (void)snprintf(s->device_failure, sizeof s->device_failure, "%.*s",
                       (int)sizeof s->device_failure - 1,
                       running && trial.login != KL_OK ? trial.why : "");
    }
}

/* The HSM's PIN may have been changed after the file. The operator says so by writing the file again
 * and reloading. Either step alone is too common in automation to be worth a login attempt. */
static void watch_pin(struct kl_self_check *s)
{
    struct kl_node *node = s->node;
    const bool reloaded = atomic_exchange(&s->reloaded, false);
    char version[KL_FILE_VERSION_LEN];

    kl_start_file_version(node->config.pkcs11_pin_file, version);
    if (!kl_hsm_pin_is_refused(node->hsm)) {
        s->refused_version[0] = '\0';
        return;
    }
    if (s->refused_version[0] == '\0') {
        memcpy(s->refused_version, version, sizeof version);
    }
    if (reloaded && strcmp(s->refused_version, version) != 0) {
        kl_hsm_forget_refusal(node->hsm);
        kl_start_forget_refusal(&node->config);
        s->refused_version[0] = '\0';
    } else {
        kl_start_note_refusal(&node->config);
    }
}

static void watch_hsm(struct kl_self_check *s)
{
    struct kl_node *node = s->node;
    char why[KL_PROBLEM_TEXT_LEN] = "";
    const bool suspended = is_suspended(s, why, sizeof why);
    const char *peer;

    kl_start_note_suspension(&node->config, why);
    if (kl_hsm_holds_keys(node->hsm) && kl_hsm_task_has_failed(node->hsm) &&
        s->device_failure[0] == '\0') {
        test_device(s);
    }
    watch_pin(s);
    if (kl_start_pin_is_refused(&node->config)) {
        atomic_store(&s->due, true);
    } else if (!suspended && begins_turn(s)) {
        renew_trial(s);
    }
    if (atomic_load(&s->trials) != s->trials_judged) {
        judge_trial(s);
        atomic_store(&s->due, true);
    }
    peer = kl_node_peer_with_other_wrap_key(node);
    if (peer != NULL) {
        (void)snprintf(why, sizeof why, "it has another wrap key than the HSM of %s", peer);
    }
    /* A suspension matters more than the last failure, because it hides a repair. */
    note_hsm(s,
             peer != NULL || (suspended && s->device_failure[0] != '\0') ? why : s->device_failure);
}

/* A failed check is no failure of the task, because it has a health problem of its own. */
static struct kl_round run_round(void *ctx)
{
    struct kl_self_check *s = ctx;
    const uint64_t round_ms = s->node->config.test_cluster ? TEST_ROUND_MS : ROUND_MS;
    struct kl_prediction prediction;

    if (s->node->hsm != NULL) {
        watch_hsm(s);
    }
    if (atomic_exchange(&s->due, false) || ++s->rounds >= FILES_ROUNDS) {
        s->rounds = 0;
        kl_self_check_now(s, NULL, NULL, &prediction);
    }
    return (struct kl_round){KL_OK, round_ms * 1000};
}

void kl_self_check_results(struct kl_self_check *s, struct kl_self_check_results *out)
{
    (void)pthread_mutex_lock(&s->lock);
    *out = s->results;
    (void)pthread_mutex_unlock(&s->lock);
}

void kl_self_check_note_reload(struct kl_self_check *s, const char *refusal)
{
    (void)pthread_mutex_lock(&s->lock);
    (void)snprintf(s->results.reload_refusal, sizeof s->results.reload_refusal, "%s", refusal);
    (void)pthread_mutex_unlock(&s->lock);
    atomic_store(&s->reloaded, true);
    atomic_store(&s->due, true);
    kl_task_wake(s->task);
}

enum kl_status kl_self_check_new(struct kl_node *node, const char *path,
                                 const struct kl_config *config, struct kl_self_check **out)
{
    struct kl_self_check *s = kl_calloc(1, sizeof *s);
    struct stat file;

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    if (stat(path, &file) == 0 && !S_ISREG(file.st_mode)) {
        s->piped = kl_malloc(sizeof *s->piped);
        if (s->piped == NULL) {
            kl_free(s);
            return KL_NO_MEMORY;
        }
        *s->piped = *config;
    }
    s->node = node;
    s->path = path;
    (void)pthread_mutex_init(&s->checking, NULL);
    (void)pthread_mutex_init(&s->trying, NULL);
    (void)pthread_mutex_init(&s->lock, NULL);
    kl_start_forget_refusal(config); /* Each start may try a PIN once. */
    s->task = kl_runner_add(node->env.runner, KL_TASK_SELF_CHECK, run_round, s);
    *out = s;
    return KL_OK;
}

void kl_self_check_free(struct kl_self_check *s)
{
    if (s != NULL) {
        (void)pthread_mutex_destroy(&s->checking);
        (void)pthread_mutex_destroy(&s->trying);
        (void)pthread_mutex_destroy(&s->lock);
        kl_free(s->piped);
        kl_free(s);
    }
}
