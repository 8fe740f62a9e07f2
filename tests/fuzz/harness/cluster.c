/* Provides a cluster for the fuzz targets of a node's ports (see cluster.h). */
#include "tests/fuzz/harness/cluster.h"

#include "server/auth/login_throttle.h"
#include "server/core/level.h"
#include "server/handlers/access/trust.h"
#include "server/handlers/seal_view.h"
#include "server/http/http.h"
#include "server/identity/sso.h"
#include "server/rpc/call.h"
#include "server/store/memory.h"
#include "tests/fuzz/harness/identities.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <semaphore.h>

enum { STORES = 2, SECOND_US = 1000000, ELECTION_MS = 800, EMERGENCY_MS = 3600000 };

static struct {
    unsigned later_s, no_time, sealed, witness, follower, hung_disk, leaderless, unconfirmed;
    unsigned lag_s, connected, lost_peer, new_keys, fail_memory, fail_store, fail_entropy,
        fail_write;
} option;

static struct fix *fixture;
static atomic_bool ready; /* The setup has ended, so work is queued for the fuzzer's thread. */
static struct kl_kv_snap *initial_state[STORES];
static uint64_t initial_index[STORES];
/* These count down to an injected fault on the fuzzer's thread; 0 means that none is due. */
static thread_local unsigned store_reads_left, entropy_left;
static thread_local bool faults_armed, is_fuzzer_thread;

/* ---- time, entropy and password hashing ---- */

static _Atomic uint64_t mono_us = SECOND_US;
static _Atomic uint64_t wall_ms = IDENTITIES_TIME_MS;
static _Atomic uint64_t entropy_state;
static uint64_t began_us; /* The monotonic time at which the input began. */

static uint64_t read_mono_us(void *)
{
    return mono_us;
}

static uint64_t read_wall_ms(void *)
{
    return wall_ms;
}

static bool strikes(unsigned *left)
{
    return *left != 0 && --*left == 0;
}

static enum kl_status fill(void *, uint8_t *out, size_t n)
{
    if (strikes(&entropy_left)) {
        return KL_CRYPTO;
    }
    for (size_t i = 0; i < n; i++) {
        uint64_t seed = (atomic_fetch_add(&entropy_state, 1) + 1) * UINT64_C(0x9e3779b97f4a7c15);

        out[i] = (uint8_t)(test_random(&seed) >> 56);
    }
    return KL_OK;
}

const struct kl_clock __wrap_kl_real_clock = {NULL, read_mono_us, read_wall_ms};
const struct kl_entropy __wrap_kl_real_entropy = {NULL, fill};

typeof(EVP_PBE_scrypt) __real_EVP_PBE_scrypt, __wrap_EVP_PBE_scrypt;

/* Hashes with the lowest costs, because the real ones take a quarter of a second. */
int __wrap_EVP_PBE_scrypt(const char *password, size_t password_len, const unsigned char *salt,
                          size_t salt_len, uint64_t, uint64_t, uint64_t, uint64_t memory_max,
                          unsigned char *key, size_t key_len)
{
    return __real_EVP_PBE_scrypt(password, password_len, salt, salt_len, 2, 1, 1, memory_max, key,
                                 key_len);
}

/* ---- injected faults ---- */

static const struct kl_kv_ops *memory_store;

static enum kl_status failing_get(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes key,
                                  struct kl_buf *out)
{
    return strikes(&store_reads_left) ? KL_IO : memory_store->get(kv, snap, key, out);
}

static enum kl_status failing_scan(struct kl_kv *kv, struct kl_kv_snap *snap, struct kl_bytes from,
                                   struct kl_bytes to, kl_scan_fn fn, void *arg)
{
    return strikes(&store_reads_left) ? KL_IO : memory_store->scan(kv, snap, from, to, fn, arg);
}

static void arm_faults(void)
{
    kl_alloc_fail_at(option.fail_memory);
    store_reads_left = option.fail_store;
    entropy_left = option.fail_entropy;
    faults_armed = true;
}

void cluster_end_faults(void)
{
    kl_alloc_fail_at(0);
    store_reads_left = entropy_left = 0;
    faults_armed = false;
}

bool cluster_lacks_memory(void)
{
    return option.fail_memory != 0;
}

/* The in-memory groups assert that they do not fail, so the faults start to count again after each
 * of their steps. */
static bool pause_faults(void)
{
    const bool were_armed = faults_armed;

    cluster_end_faults();
    return were_armed;
}

typeof(kl_peers_call) __real_kl_peers_call, __wrap_kl_peers_call;

enum kl_status __wrap_kl_peers_call(struct kl_peers *peers, uint64_t to_node, struct kl_bytes call,
                                    unsigned timeout_ms, kl_peer_reply_fn fn, void *arg)
{
    bool were_armed;
    enum kl_status st;

    if (option.lost_peer == 1) {
        return KL_CLOSED;
    }
    if (option.lost_peer == 2) {
        fn(arg, KL_CLOSED, kl_bytes_of(NULL, 0));
        return KL_OK;
    }
    were_armed = pause_faults();
    st = __real_kl_peers_call(peers, to_node, call, timeout_ms, fn, arg);
    if (were_armed) {
        arm_faults();
    }
    return st;
}

size_t LLVMFuzzerMutate(uint8_t *data, size_t size, size_t size_max) __attribute__((weak));
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed);

/* Sometimes appends a fault at a random step, because libFuzzer seldom changes a tag's number. */
size_t LLVMFuzzerCustomMutator(uint8_t *data, size_t size, size_t size_max, unsigned seed)
{
    enum { ONE_IN = 16, TAG_MAX = 24, STEP_BITS_MAX = 11 };
    uint64_t state = (seed + UINT64_C(1)) * UINT64_C(0x9e3779b97f4a7c15);
    const uint64_t random = test_random(&state) >> 16;
    const bool of_memory = random / ONE_IN % 4 != 0;
    const unsigned bits = 1 + (unsigned)(random >> 8) % (of_memory ? STEP_BITS_MAX : 6);

    if (random % ONE_IN != 0 || size + TAG_MAX > size_max) {
        return LLVMFuzzerMutate(data, size, size_max);
    }
    return size + (size_t)snprintf((char *)data + size, TAG_MAX, "<fail-%s %u>",
                                   of_memory ? "memory" : "store",
                                   1 + (unsigned)(random >> 32) % (1u << bits));
}

/* ---- in place of the threads of all pools and groups ---- */

static pthread_mutex_t jobs_lock = PTHREAD_MUTEX_INITIALIZER;
static struct kl_mail *jobs, **jobs_end = &jobs;

typeof(kl_pool_submit) __wrap_kl_pool_submit;

enum kl_status __wrap_kl_pool_submit(struct kl_pool *, struct kl_job *job)
{
    if (!ready) {
        job->run(job);
        return KL_OK;
    }
    (void)pthread_mutex_lock(&jobs_lock);
    job->mail.next = NULL;
    *jobs_end = &job->mail;
    jobs_end = &job->mail.next;
    (void)pthread_mutex_unlock(&jobs_lock);
    return KL_OK;
}

static bool run_job(void)
{
    struct kl_job *job;

    (void)pthread_mutex_lock(&jobs_lock);
    job = (struct kl_job *)jobs;
    if (job != NULL) {
        jobs = job->mail.next;
        jobs_end = jobs == NULL ? &jobs : jobs_end;
    }
    (void)pthread_mutex_unlock(&jobs_lock);
    if (job != NULL) {
        job->run(job);
    }
    return job != NULL;
}

static bool apply_proposal(void)
{
    for (size_t i = 0; i < STORES; i++) {
        struct kl_proposal *proposal = fake_store_take(fixture->stores[i]);

        if (proposal != NULL) {
            const bool were_armed = pause_faults();

            fake_store_finish(fixture->stores[i], proposal);
            if (were_armed) {
                arm_faults();
            }
            return true;
        }
    }
    return false;
}

static bool run_one(void)
{
    return run_job() || apply_proposal();
}

static void pass_deadlines(void)
{
    mono_us += (KL_DEADLINE_MAX_MS + 1000) * UINT64_C(1000);
}

void cluster_tick(void)
{
    mono_us++;
}

bool cluster_has_waited(void)
{
    return mono_us != began_us;
}

static bool take_semaphore(void *semaphore)
{
    return sem_trywait(semaphore) == 0;
}

typeof(sem_wait) __real_sem_wait, __wrap_sem_wait;

/* Runs the other jobs while a route of the gateway blocks. */
int __wrap_sem_wait(sem_t *semaphore)
{
    if (!is_fuzzer_thread) {
        return __real_sem_wait(semaphore);
    }
    wire_await(take_semaphore, semaphore);
    return 0;
}

/* ---- in place of the node's tasks ---- */

static void replace_text(char **field, const char *text)
{
    if (*field != protobuf_c_empty_string) {
        kl_free(*field);
    }
    *field = kl_strdup(text);
}

static void look_up_issuer(void *, struct kl_issuer_lookup *lookup, kl_group_done_fn done,
                           void *arg)
{
    Kluis__Item__TrustedIssuer *issuer = lookup->issuer;

    MUST(!ready);
    replace_text(&issuer->jwks, identities_key_set());
    replace_text(&issuer->jwks_uri, "https://provider.test/keys");
    replace_text(&issuer->authorization_endpoint, "https://provider.test/authorize");
    replace_text(&issuer->token_endpoint, "https://provider.test/token");
    issuer->sends_iss = issuer->secret_in_body = strcmp(issuer->name, "strict") == 0;
    done(arg, KL_OK);
}

static void await_keys(void *, const struct kl_key_wait *, kl_group_done_fn done, void *arg)
{
    static const enum kl_status outcomes[] = {KL_NOT_FOUND, KL_CHANGED, KL_IO, KL_EXHAUSTED,
                                              KL_TIMEOUT};

    done(arg, outcomes[option.new_keys % (sizeof outcomes / sizeof outcomes[0])]);
}

static void refresh_state(void *, const Kluis__Store__ItemRecord *, struct kl_refresh_state *)
{
}

static void redeem(void *, struct kl_redemption *r, kl_group_done_fn done, void *arg)
{
    char *form = strndup((const char *)r->form.ptr, r->form.len);
    char *code = strstr(form, "&code=");
    enum kl_status st = KL_UNAUTHENTICATED;

    MUST(code != NULL);
    code += strlen("&code=");
    code[strcspn(code, "&")] = '\0';
    MUST(kl_http_decode(code, true));
    if (strchr(code, '.') != NULL) {
        st = kl_buf_put(&r->id_token, code, strlen(code) + 1);
    } else if (strcmp(code, "busy") == 0) {
        st = KL_EXHAUSTED;
    } else {
        r->wrong_code = strcmp(code, "outage") != 0;
        (void)snprintf(r->why, sizeof r->why, "the provider refuses the code %s", code);
    }
    free(form);
    done(arg, st);
}

static bool give_share(void *, const struct kl_share *share)
{
    MUST(share->number == 1); /* No input knows another share. */
    return true;
}

static unsigned count_shares(void *)
{
    return 0;
}

static bool token_key(void *, bool backups, uint8_t out[KL_KEY_LEN])
{
    identities_seal_key(backups, out);
    return option.sealed == 0;
}

static void list_problems(void *, kl_problem_fn fn, void *arg)
{
    static const struct kl_problem sealed = {
        .kind = "sealed", .severity = KL_SEVERITY_CRITICAL, .present = true, .message = "sealed"};

    if (option.sealed != 0) {
        fn(arg, &sealed);
    }
}

static const char *main_problem(void *, char[KL_PROBLEM_SUMMARY_LEN])
{
    return option.sealed != 0 ? "sealed" : NULL;
}

static const struct kl_issuer_view issuers = {NULL, look_up_issuer, await_keys, refresh_state};
static const struct kl_seal_view seal = {
    .give = give_share, .shares = count_shares, .token_key = token_key};

/* ---- one input ---- */

/* Makes the nodes forget the failed logins, which would slow down later inputs. */
static void renew_throttles(void)
{
    struct kl_login_throttle *logins = NULL;
    struct kl_login_throttle *sign_ons = NULL;

    kl_login_throttle_free(fixture->nodes[0].view.login_throttle);
    kl_login_throttle_free(fixture->nodes[0].view.sign_on_throttle);
    MUST(kl_login_throttle_new(&logins) == KL_OK && kl_login_throttle_new(&sign_ons) == KL_OK);
    for (size_t i = 0; i < FIX_NODES; i++) {
        fixture->nodes[i].view.login_throttle = logins;
        fixture->nodes[i].view.sign_on_throttle = sign_ons;
    }
}

static void set_leaders(uint64_t node_id, uint64_t age_us, enum kl_status confirmation)
{
    for (size_t i = 0; i < STORES; i++) {
        fake_store_lead(fixture->stores[i], node_id);
        fake_store_age(fixture->stores[i], 1, age_us);
        fake_store_confirm(fixture->stores[i], confirmation);
    }
}

static void lose_leaders(struct kl_dispatch *dispatch)
{
    kl_emergency_configure(dispatch, option.leaderless == 2 ? EMERGENCY_MS : 0, ELECTION_MS);
    set_leaders(0, 100 * SECOND_US, KL_UNAVAILABLE);
    kl_emergency_watch(dispatch);
    pass_deadlines();
    kl_emergency_watch(dispatch);
}

struct kl_bytes cluster_begin(struct kl_bytes input)
{
    struct node *node = &fixture->nodes[0];
    struct kl_bytes bytes;

    identities_begin();
    bytes = script_expand(input);
    pass_deadlines();
    entropy_state = UINT64_C(1) << 32; /* The setup has used the values below this. */
    wall_ms = option.no_time != 0 ? 0 : IDENTITIES_TIME_MS + option.later_s * UINT64_C(1000);
    atomic_store(&fixture->lag_ms, option.no_time != 0 ? 0 : option.lag_s * UINT64_C(1000));
    atomic_store(&node->reaches_all, option.connected != 0);
    node->view.witness = option.witness != 0;
    node->view.seal = option.witness != 0 ? NULL : &seal;
    if (option.sealed != 0 || option.witness != 0) {
        fix_seal(fixture, node, true);
    }
    if (option.leaderless != 0) {
        lose_leaders(node->dispatch);
    } else if (option.follower != 0 || option.unconfirmed != 0) {
        set_leaders(option.follower != 0 ? 2 : 1, 0,
                    option.unconfirmed != 0 ? KL_UNAVAILABLE : KL_OK);
    }
    kl_dispatch_set_disk_hung(node->dispatch, option.hung_disk != 0);
    fake_fault_at(option.fail_write != 0, (enum fake_fault)((option.fail_write - 1) % FAKE_FAULTS));
    began_us = mono_us;
    arm_faults();
    return bytes;
}

static bool calls_have_ended(void *)
{
    for (size_t i = 0; i < FIX_NODES; i++) {
        struct kl_dispatch_counters counters;

        kl_dispatch_counters(fixture->nodes[i].dispatch, &counters);
        if (counters.active != 0) {
            return false;
        }
    }
    return true;
}

static void revert_stores(void)
{
    for (size_t i = 0; i < STORES; i++) {
        if (fake_store_index(fixture->stores[i]) != initial_index[i]) {
            kl_kv_memory_revert(fake_store_kv(fixture->stores[i]), initial_state[i]);
            /* A new entry makes the nodes check their caches. */
            fix_raise(fixture, i, KL_LEVEL_NEWEST);
            initial_index[i] = fake_store_index(fixture->stores[i]);
        }
    }
}

void cluster_end(void)
{
    struct node *node = &fixture->nodes[0];

    cluster_end_faults();
    wire_end();
    wire_await(calls_have_ended, NULL);
    wall_ms = IDENTITIES_TIME_MS;
    fake_fault_at(0, FAKE_AT_ONCE);
    if (option.leaderless != 0 || option.follower != 0 || option.unconfirmed != 0 ||
        option.fail_write != 0) {
        set_leaders(1, 0, KL_OK);
        kl_emergency_watch(node->dispatch);
    }
    if (atomic_load(&node->sealed)) {
        fix_seal(fixture, node, false);
    }
    revert_stores();
    renew_throttles();
}

/* ---- starting ---- */

static void define_options(void)
{
    script_option("later", &option.later_s);
    script_option("no-time", &option.no_time);
    script_option("sealed", &option.sealed);
    script_option("witness", &option.witness);
    script_option("follower", &option.follower);
    script_option("hung-disk", &option.hung_disk);
    script_option("leaderless", &option.leaderless);
    script_option("unconfirmed", &option.unconfirmed);
    script_option("lag", &option.lag_s);
    script_option("connected", &option.connected);
    script_option("lost-peer", &option.lost_peer);
    script_option("new-keys", &option.new_keys);
    script_option("fail-memory", &option.fail_memory);
    script_option("fail-store", &option.fail_store);
    script_option("fail-entropy", &option.fail_entropy);
    script_option("fail-write", &option.fail_write);
}

static bool stores_are_idle(void *)
{
    return !fake_store_busy(fixture->stores[0]) && !fake_store_busy(fixture->stores[1]);
}

/* Takes the groups' work from their threads, and keeps the state to which each input returns. */
static void take_over_stores(void)
{
    static struct kl_kv_ops failing_store;

    while (!stores_are_idle(NULL)) {
        (void)sched_yield();
    }
    memory_store = fake_store_kv(fixture->stores[0])->ops;
    failing_store = *memory_store;
    failing_store.get = failing_get;
    failing_store.scan = failing_scan;
    for (size_t i = 0; i < STORES; i++) {
        struct kl_kv *kv = fake_store_kv(fixture->stores[i]);

        fake_store_hold(fixture->stores[i], true);
        kv->ops = &failing_store;
        initial_state[i] = kl_kv_snap_new(kv);
        initial_index[i] = fake_store_index(fixture->stores[i]);
        MUST(initial_state[i] != NULL);
    }
}

struct fix *cluster_start(struct kl_net **net)
{
    *net = wire_start((struct wire_node){run_one, pass_deadlines}, false);
    define_options();
    fixture = people_new();
    for (size_t i = 0; i < FIX_NODES; i++) {
        struct kl_node_view *view = &fixture->nodes[i].view;

        kl_host_names_add_microsoft(&view->hosts);
        view->https_port = 8443;
        view->seal = &seal;
        view->issuers = &issuers;
        view->redeem = redeem;
        view->problems = list_problems;
        view->problem = main_problem;
        fixture->nodes[i].dispatch->o.login = &fixture->calendar;
    }
    identities_create(fixture);
    renew_throttles();
    take_over_stores();
    ready = is_fuzzer_thread = true;
    return fixture;
}
