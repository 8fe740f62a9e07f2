/*
 * Tests the seal and the keys that it protects on real clusters, using an operator's commands. It
 * covers changing between seal providers under load, unsealing after all nodes restart, key
 * rotation while nodes are killed, and what remains of old keys.
 */
#include "common/names.h"
#include "server/crypto/keyring/ring.h"
#include "server/crypto/keyring/seal.h"
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/harness/scan.h"
#include "tests/cluster/harness/workload.h"
#include "tests/lib/softhsm.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <string.h>
#include <sys/wait.h>

enum { NODES = 3, WAIT_MS = 60000, CALL_MS = 30000, WRITES = 20, TEXT_LEN = 8192, NEEDLES = 256 };

struct site {
    struct cluster *c;
    struct kluis_client *client;
    char out[TEXT_LEN]; /* stdout and stderr of the last command */
};

/* Runs a shell command in the cluster's directory, with kluis and kluisd available. Returns its
 * exit code. */
__attribute__((format(printf, 2, 0))) static int run_list(struct site *s, const char *format,
                                                          va_list arguments)
{
    char line[TEXT_LEN];
    char command[2 * TEXT_LEN];
    FILE *p;

    (void)vsnprintf(line, sizeof line, format, arguments);
    (void)snprintf(command, sizeof command,
                   "d=$(cd \"$(dirname '%s')\" && pwd); PATH=$d:$d/../client/cli:$PATH; cd '%s' && "
                   "{ %s; } 2>&1 </dev/null",
                   cluster_program(s->c), cluster_dir(s->c), line);
    p = popen(command, "re");
    CHECK(p != NULL);
    s->out[fread(s->out, 1, sizeof s->out - 1, p)] = 0;
    return WEXITSTATUS(pclose(p));
}

/* Checks a command's exit code and that its output contains the text. With `soon`, repeats the
 * command until both match. */
__attribute__((format(printf, 5, 6))) static void expect(struct site *s, bool soon, int code,
                                                         const char *text, const char *format, ...)
{
    const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);

    for (;;) {
        va_list arguments;
        int ended;

        va_start(arguments, format);
        ended = run_list(s, format, arguments);
        va_end(arguments);
        if (ended == code && strstr(s->out, text) != NULL) {
            return;
        }
        if (!soon || harness_now_us() > until_us) {
            fail_msg("%s: ended with %d, not %d and \"%s\":\n%s", format, ended, code, text,
                     s->out);
        }
        harness_sleep_ms(100);
    }
}
#define SAYS(s, code, text, ...) expect(s, false, code, text, __VA_ARGS__)
#define SOON(s, code, text, ...) expect(s, true, code, text, __VA_ARGS__)
#define DOES(s, ...)             expect(s, false, 0, "", __VA_ARGS__)

static void open_site(struct site *s, const struct cluster_options *o)
{
    s->c = cluster_new(o);
    s->client = cluster_client(s->c);
    (void)cluster_cli(s->c, (const char *[]){"health", NULL}, s->out,
                      sizeof s->out); /* sets the environment variables for later commands */
    CHECK(cluster_all_voters(s->c, s->client, 0, WAIT_MS));
    SOON(s, 0, "", "kluis cluster upgrade");
    cluster_make_vault(s->client, "team");
    DOES(s, "kluis secret set --vault-name team --name first --value of-the-first-day");
}

static void close_site(struct site *s)
{
    kluis_close(s->client);
    cluster_free(s->c);
}

static void stop(struct site *s, unsigned node)
{
    cluster_signal(s->c, node, SIGTERM);
    CHECK_EQ(cluster_wait(s->c, node, CALL_MS), 0);
}

static void check_first(struct site *s)
{
    SAYS(s, 0, "of-the-first-day",
         "kluis secret show --vault-name team --name first --query value");
}

/* Waits until the node is unsealed and healthy. */
static void await_serving(struct site *s, unsigned node)
{
    SOON(s, 0, "", "kluis health --endpoint %s", cluster_endpoint(s->c, node));
}

static struct workload *load(struct site *s)
{
    const struct workload_options o = {.client = s->client,
                                       .vault = "team",
                                       .threads = 4,
                                       .names = 8,
                                       .round_ms = 500, /* new objects all the time */
                                       .timeout_ms = CALL_MS,
                                       .pace_ms = 20,
                                       .seed = test_seed()};

    return workload_start(&o);
}

static void check_load(struct workload *w)
{
    struct workload_result r;

    CHECK(workload_progress(w, WRITES));
    workload_stop(w, NULL, &r);
    if (r.failed != 0 || !r.linearizable) {
        fail_msg("failed %llu (%s) %s", (unsigned long long)r.failed, r.first_failure, r.violation);
    }
}

/* ---- searching for keys that must not be stored ---- */

static struct {
    char bytes[NEEDLES][KL_KEY_LEN];
    size_t n;
} needles;

static void plant(const void *bytes)
{
    for (size_t i = 0; i < needles.n; i++) {
        if (memcmp(needles.bytes[i], bytes, KL_KEY_LEN) == 0) {
            return;
        }
    }
    CHECK(needles.n < NEEDLES);
    memcpy(needles.bytes[needles.n++], bytes, KL_KEY_LEN);
}

static bool has_needle(const void *arg, const char *bytes, size_t n)
{
    (void)arg;
    for (size_t i = 0; i < needles.n; i++) {
        if (memmem(bytes, n, needles.bytes[i], KL_KEY_LEN) != NULL) {
            print_error("needle %zu\n", i);
            return true;
        }
    }
    return false;
}

/* Adds the 64-digit key or share that the last command printed to the search patterns, as text and
 * as bytes. */
static void plant_printed(struct site *s)
{
    uint8_t key[KL_KEY_LEN];
    char *rest = NULL;

    for (char *line = strtok_r(s->out, "\n", &rest); line != NULL;
         line = strtok_r(NULL, "\n", &rest)) {
        CHECK_OK(kl_hex_decode(line, key, sizeof key));
        plant(key);
        plant(line);
    }
}

/* Adds the first root key to the search patterns, if the bytes contain it wrapped by this seal. */
static bool plant_root(const void *seal, const char *bytes, size_t n)
{
    const struct kl_ciphertext_id id = kl_ring_root_id(1);
    struct kl_seal *opener = (struct kl_seal *)(uintptr_t)seal;
    uint8_t key[KL_KEY_LEN];

    for (size_t i = 0; i + KL_WRAPPED_KEY_CIPHERTEXT_LEN <= n; i++) {
        if (bytes[i] == 1 &&
            opener->unwrap(opener, &id, kl_bytes_of(bytes + i, KL_WRAPPED_KEY_CIPHERTEXT_LEN),
                           key) == KL_OK) {
            plant(key);
            return true;
        }
    }
    return false;
}

static bool root_is_under(struct site *s, unsigned node, const char *file)
{
    struct kl_seal *seal = NULL;
    char path[TEXT_LEN];
    bool is;

    (void)snprintf(path, sizeof path, "%s/%s", cluster_dir(s->c), file);
    CHECK_OK(kl_seal_file_open(path, &seal, s->out, sizeof s->out));
    is = scan_tree(cluster_data_dir(s->c, node), plant_root, seal);
    kl_seal_free(seal);
    return is;
}

static void check_nowhere(struct site *s)
{
    for (unsigned i = 0; i < NODES; i++) {
        uint64_t dumped = 0;

        CHECK(!scan_memory(cluster_pid(s->c, i), false, has_needle, NULL, &dumped));
        CHECK(dumped > 1 << 20);
        CHECK(!scan_tree(cluster_data_dir(s->c, i), has_needle, NULL));
    }
    DOES(s, "! cat *.log | grep -E '[0-9a-f]{64}'");
}

/* ---- providers ---- */

/* Reseals to the provider `to`, with the output of the command `proof` as proof of the current
 * seal. Then restarts `node`. */
static void reseal(struct site *s, const char *proof, const char *to, unsigned node)
{
    SAYS(s, 0, "the seal is changed", "%s | kluis operator reseal --proof-file - --provider %s",
         proof, to);
    SOON(s, 0, "unsealed\nunsealed\nunsealed\n",
         "kluis operator seal-status --query '[].state' --output tsv");
    stop(s, node);
    cluster_start(s->c, node);
}

static void by_shares(struct site *s, const char *dir, unsigned node)
{
    SOON(s, 0, "waits for shares, and has 0 of 2", "! kluis health --endpoint %s",
         cluster_endpoint(s->c, node));
    DOES(s, "kluis operator unseal --file %s/share-3 && kluis operator unseal --file %s/share-1",
         dir, dir);
    await_serving(s, node);
}

/* Checks that a node with the old seal file waits, and unseals without another restart once the
 * file is replaced. */
static void by_file(struct site *s, const char *file, unsigned node)
{
    SOON(s, 0, "its seal file does not open", "! kluis health --endpoint %s",
         cluster_endpoint(s->c, node));
    SAYS(s, 0, "could not unseal after a restart", "kluis operator seal-status");
    DOES(s, "cp -p %s seal.new && mv seal.new seal", file);
    await_serving(s, node);
}

TEST(seal, each_into_each_under_load)
{
    static const char of_token[] = "kluisd --operator-token pkcs11 --config n1.conf";
    char token[TEXT_LEN / 8];
    char settings[TEXT_LEN];
    struct workload *w;
    struct site s;

    (void)snprintf(token, sizeof token, "%s/token", test_dir());
    softhsm_make(token);
    softhsm_settings(token, settings, sizeof settings);
    open_site(&s, &(struct cluster_options){.nodes = NODES, .this_config = settings});
    DOES(&s, "cp -p seal seal0 && kluisd --make-seal seal1 && kluisd --make-seal seal2 && "
             "kluisd --make-hsm-keys --config n1.conf && "
             "sed '/^pkcs11_module/a pkcs11_seal_key = other' n1.conf >other.conf && "
             "kluisd --make-hsm-keys --config other.conf && "
             "kluisd --make-shares a --shares 3 --threshold 2 && "
             "kluisd --make-shares b --shares 4 --threshold 2");
    DOES(&s, "cat seal0 seal1 seal2 && cat a/* b/* | cut -d . -f 6");
    needles.n = 0;
    plant_printed(&s);
    CHECK(root_is_under(&s, 0, "seal0"));
    CHECK(scan_tree(cluster_dir(s.c), has_needle, NULL)); /* This shows that the search works. */
    w = load(&s);
    reseal(&s, "kluisd --operator-token seal", "shares --directory a", 0);
    by_shares(&s, "a", 0);
    check_nowhere(&s);
    reseal(&s, "cat a/share-2 a/share-3 | kluisd --operator-token -", "pkcs11", 1);
    await_serving(&s, 1);
    reseal(&s, of_token, "file --file seal1", 2);
    by_file(&s, "seal1", 2);
    check_nowhere(&s);
    reseal(&s, "kluisd --operator-token seal", "pkcs11 --label other", 0);
    await_serving(&s, 0);
    reseal(&s, "kluisd --operator-token pkcs11:other --config n1.conf", "shares --directory b", 1);
    by_shares(&s, "b", 1);
    reseal(&s, "cat b/* | kluisd --operator-token -", "file --file seal2", 2);
    by_file(&s, "seal2", 2);
    check_nowhere(&s);
    stop(&s, 0); /* A stopped node does not block the reseal. */
    SAYS(&s, 0, "will be sealed",
         "kluisd --operator-token seal | kluis operator reseal --proof-file - --provider pkcs11");
    cluster_start(s.c, 0);
    SOON(&s, 0, "pkcs11\tunsealed\n",
         "kluis operator seal-status --query '[0].[[seal,state]]' --output tsv");
    check_load(w);
    check_first(&s);
    close_site(&s);
}

/* A new cluster with an HSM needs no seal file, and a node waits while its PKCS#11 token is
 * removed. */
TEST(seal, token_from_the_start)
{
    char token[TEXT_LEN / 8];
    char settings[TEXT_LEN];
    struct site s = {.client = NULL};

    (void)snprintf(token, sizeof token, "%s/token", test_dir());
    softhsm_make(token);
    softhsm_settings(token, settings, sizeof settings);
    s.c = cluster_new(
        &(struct cluster_options){.nodes = 1, .this_config = settings, .only_files = true});
    (void)cluster_cli(s.c, (const char *[]){"--version", NULL}, s.out, sizeof s.out);
    DOES(&s, "rm seal && sed -i /^seal_file/d n1.conf");
    cluster_start(s.c, 0);
    CHECK(cluster_log_wait(s.c, 0, "cannot make the keyring", WAIT_MS));
    DOES(&s, "kluisd --make-hsm-keys --config n1.conf");
    await_serving(&s, 0);
    DOES(&s, "kluis vault create --name team && "
             "kluis secret set --vault-name team --name first --value of-the-first-day");
    stop(&s, 0);
    softhsm_pull(token);
    cluster_start(s.c, 0);
    SOON(&s, 0, "it cannot load the seal from its HSM", "! kluis health");
    softhsm_insert(token);
    await_serving(&s, 0);
    check_first(&s);
    close_site(&s);
}

/* ---- the ceremony ---- */

static void refuse_reseals(struct site *s)
{
    static const char to_a[] =
        "kluis operator reseal --provider shares --proof-file proof --directory";

    DOES(s, "kluisd --make-shares a --shares 5 --threshold 3 && "
            "kluisd --make-shares b --shares 5 --threshold 3 && kluisd --make-seal other");
    SAYS(s, 3, "exists", "kluisd --make-shares a --shares 5 --threshold 3");
    SAYS(s, 2, "from 2 to N", "kluisd --make-shares c --shares 2 --threshold 3");
    SAYS(s, 5, "current seal", "kluisd --operator-token other >proof && %s a", to_a);
    DOES(s, "kluisd --operator-token seal >proof");
    SAYS(s, 7, "your token",
         "kluis operator reseal --provider file --file token --proof-file proof");
    SAYS(s, 2, "command line",
         "kluis operator unseal --file $(cat a/share-1) >said 2>&1; c=$?; cat said; ! grep "
         "kluis-share said && exit $c");
    SAYS(s, 7, "same as the current seal",
         "kluis operator reseal --provider file --file seal --proof-file proof");
    SAYS(s, 7, "has no pkcs11_module",
         "kluis operator reseal --provider pkcs11 --proof-file proof");
    SAYS(s, 7, "all shares of the set", "cp -a a few && rm few/share-5 && %s few", to_a);
    SAYS(s, 7, "twice", "cp a/share-1 few/share-5 && %s few", to_a);
    SAYS(s, 7, "different sets", "cp b/share-5 few/share-5 && %s few", to_a);
    SAYS(s, 7, "does not use shares", "kluis operator unseal --file a/share-1");
    SAYS(s, 3, "too few shares", "cat a/share-1 a/share-2 a/share-1 | kluisd --operator-token -");
    DOES(s, "%s a", to_a);
    SAYS(s, 5, "current seal", "%s b", to_a);
}

static uint64_t term_at(struct site *s, unsigned node)
{
    SOON(s, 0, "",
         "kluis cluster status --node %s --query 'groups[0].term' --output tsv 2>/dev/null | grep "
         "'^[0-9]'",
         cluster_endpoint(s->c, node));
    return strtoull(s->out, NULL, 10);
}

/* Unsealing needs no credentials: here the caller's are missing or corrupt. Share 4 has
 * already been given. */
static void need_no_credentials(struct site *s)
{
    static const char *const broken[] = {
        "KLUIS_TOKEN_FILE=gone",
        "KLUIS_TOKEN_FILE=corrupt",
        "-u KLUIS_TOKEN_FILE KLUIS_PROFILE=profile",
        "-u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID=x KLUIS_CLIENT_SECRET_FILE=gone",
    };

    DOES(s, "echo 'kluis: SEALED' >corrupt && echo 'token_file = gone' >profile");
    for (size_t i = 0; i < sizeof broken / sizeof broken[0]; i++) {
        SAYS(s, 4, "given before", "env %s kluis operator unseal --file a/share-4", broken[i]);
        SAYS(s, 6, "has 1 of 3", "env %s kluis health", broken[i]);
        DOES(s, "! env %s kluis operator seal-status", broken[i]);
    }
}

/* Share holders can unseal the cluster without a bearer token, knowing only the addresses of the
 * witness and one other node. */
TEST(seal, ceremony)
{
    char unseal[TEXT_LEN / 8];
    struct site s;
    uint64_t term;

    open_site(&s, &(struct cluster_options){.nodes = NODES,
                                            .witnesses = 4,
                                            .region = (const char *[]){"west", "west", "hill"},
                                            .regions = "[region west]\n[region hill]\n"});
    refuse_reseals(&s);
    DOES(&s, "kluis cluster backup --file all.backup && rm seal");
    /* The command waited for this step. */
    CHECK(cluster_log_has(s.c, 0, "older seals can no longer") ||
          cluster_log_has(s.c, 1, "older seals can no longer"));
    DOES(&s, "! grep Reseal '%s/audit.log'", cluster_data_dir(s.c, 2));
    SAYS(&s, 0, "seal: No such file", "kluis operator seal-status");
    SAYS(&s, 3, "seal_file = off", "kluisd --check --config n1.conf");
    DOES(&s, "sed -i 's/^seal_file.*/seal_file = off/' n1.conf n2.conf");
    for (unsigned i = 0; i < NODES; i++) {
        cluster_kill(s.c, i);
    }
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(s.c, i);
    }
    SOON(&s, 0, "0\n0\n", "kluis operator seal-status --query '[].shares' --output tsv");
    CHECK(cluster_leader(s.c, s.client, 0, WAIT_MS) >= 0);
    term = term_at(&s, 0);
    (void)snprintf(unseal, sizeof unseal,
                   "env -u KLUIS_TOKEN_FILE kluis operator unseal --endpoint %s,%s --output tsv "
                   "--query '[].[state,shares]' --file",
                   cluster_endpoint(s.c, 2), cluster_endpoint(s.c, 1));
    SAYS(&s, 0, "sealed\t1\nsealed\t1\n", "%s a/share-4", unseal);
    SAYS(&s, 4, "given before", "%s a/share-4", unseal);
    need_no_credentials(&s);
    SAYS(&s, 7, "another set", "%s b/share-1", unseal);
    SAYS(&s, 7, "mistyped", "sed 's/\\.5\\.1\\./.5.2./' a/share-1 | %s -", unseal);
    SAYS(&s, 7, "not a share", "%s other", unseal);
    SAYS(&s, 0, "sealed\t2\nsealed\t2\n",
         "tr a-z A-Z <a/share-1 | sed 's/$/\\r/' | iconv -t UTF-16 >saved && %s saved", unseal);
    SAYS(&s, 0, "waits for shares, and has 2 of 3", "! kluis health");
    SAYS(&s, 6, "", "kluis secret show --vault-name team --name first --timeout 2");
    CHECK(term_at(&s, 0) < term + 8); /* sealed nodes do not pass leadership around */
    DOES(&s, "%s a/share-5 --node %s", unseal, cluster_endpoint(s.c, 1));
    check_first(&s); /* One unsealed node is enough, because it becomes leader. */
    SAYS(&s, 0, "unsealed\t\nunsealed\t\n", "%s a/share-2", unseal);
    DOES(&s, "! grep -r 'share [0-9]' '%s/audit.log'", cluster_data_dir(s.c, 2));
    SAYS(&s, 9, "no shares on standard input",
         "kluisd restore --check --config n1.conf --from all.backup");
    DOES(&s, "cat a/share-[135] | kluisd restore --check --config n1.conf --from all.backup");
    close_site(&s);
}

/* ---- rotation ---- */

/* Looks for a vault key wrapped by a root key older than *arg, including the length that precedes
 * it in a record. */
static bool has_old_ciphertext(const void *arg, const char *bytes, size_t n)
{
    const uint8_t *p = (const uint8_t *)bytes;

    for (size_t i = 1; i + KL_WRAPPED_KEY_CIPHERTEXT_LEN <= n; i++) {
        const struct kl_bytes ciphertext = kl_bytes_of(p + i, KL_WRAPPED_KEY_CIPHERTEXT_LEN);

        if (p[i - 1] == KL_WRAPPED_KEY_CIPHERTEXT_LEN && p[i + 1] == KL_CIPHERTEXT_VAULT_KEY &&
            kl_wrapped_key_root(ciphertext) != 0 &&
            kl_wrapped_key_root(ciphertext) < *(const uint32_t *)arg) {
            return true;
        }
    }
    return false;
}

static void fill(struct site *s)
{
    DOES(s,
         "for v in 1 2 3 4 5 6; do kluis vault create --name vault-$v >/dev/null || exit; done && "
         "kluis vault delete --name vault-6 && seq 300 | sed 's/.*/S&=value-&/' >all.env && "
         "kluis secret import --vault-name team --file all.env >/dev/null && "
         "kluis secret delete --vault-name team --name S7 && "
         "kluis key create --vault-name team --name k --kty EC && "
         "kluis certificate get-default-policy >self.json && sed s/Self/Unknown/ self.json "
         ">other.json && "
         "kluis certificate create --vault-name team --name c --policy @self.json >/dev/null && "
         "kluis certificate create --vault-name team --name p --policy @other.json >/dev/null && "
         "kluis certificate issuer create --vault-name team --issuer-name i --provider-name Test "
         "--password of-the-issuer >/dev/null && kluis operator init --output json >admin.json");
}

/* Checks that all keys open: a backup uses every key of the vault, and a login uses the cluster's
 * keys. */
static void check_all(struct site *s)
{
    DOES(s, "kluis vault backup --name team --file team.backup --force");
    SAYS(s, 0, "value-300", "kluis secret show --vault-name team --name S300 --query value");
    DOES(s, "kluis secret show --vault-name team --name c --query name && "
            "kluis secret recover --vault-name team --name S7 && kluis secret show --vault-name "
            "team --name S7 && "
            "kluis vault recover --name vault-6 && kluis secret set --vault-name vault-6 --name s "
            "--value v");
    DOES(s, "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=ca "
            "-keyout ca2.key -out ca2.crt && "
            "kluis certificate pending show --vault-name team --name p --query csr | base64 -d | "
            "openssl x509 -req -inform DER -CA ca2.crt -CAkey ca2.key -out p.crt && "
            "kluis certificate pending merge --vault-name team --name p --file p.crt >/dev/null");
    SAYS(s, 0, "administrator",
         "env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID=$(jq -r .appId admin.json) "
         "KLUIS_CLIENT_SECRET=$(jq -r .password admin.json) kluis whoami");
}

static void kill_leader(struct site *s, uint32_t group, unsigned after_ms)
{
    const int leader = cluster_leader(s->c, s->client, group, WAIT_MS);

    CHECK(leader >= 0);
    harness_sleep_ms(after_ms);
    cluster_kill(s->c, (unsigned)leader);
    cluster_start(s->c, (unsigned)leader);
    await_serving(s, (unsigned)leader);
}

TEST(seal, rotations)
{
    uint64_t seed = test_seed() | 1;
    uint32_t root = 2;
    struct workload *w;
    struct site s;

    open_site(&s,
              &(struct cluster_options){.nodes = NODES, .extra_config = "shred_within = 10s\n"});
    fill(&s);
    CHECK(cluster_digests_agree(s.c, s.client, 1, WAIT_MS));
    CHECK(scan_tree(cluster_data_dir(s.c, 2), has_old_ciphertext, &root));
    w = load(&s);
    for (uint32_t round = 0; round < 3; round++) { /* a rotation has about eight steps of 100 ms */
        DOES(&s, "kluis vault rotate-key --name team --no-wait && kluis operator rotate --no-wait");
        kill_leader(&s, round % 2, round * 300 + (unsigned)(test_random(&seed) % 300));
        DOES(&s, "kluis operator key-status --wait && kluis vault key-status --name team --wait");
    }
    stop(&s, 2);
    DOES(&s, "kluis operator rotate --no-wait && kluis vault rotate-key --name team && kluis "
             "operator rotate --no-wait");
    SOON(&s, 0, "waits: node n3 is behind", "kluis operator key-status");
    cluster_start(s.c, 2);
    DOES(&s, "kluis operator key-status --wait");
    await_serving(&s, 2);
    SAYS(&s, 0, "4\t6\tfalse", "kluis vault key-status --name team --output tsv");
    SOON(&s, 0, "", "kluis cluster move-leader --group 1 --to n3");
    check_load(w);
    check_all(&s);
    root = 6;
    for (unsigned i = 0; i < NODES; i++) {
        const uint64_t until_us = harness_now_us() + WAIT_MS * UINT64_C(1000);

        while (scan_tree(cluster_data_dir(s.c, i), has_old_ciphertext, &root) ||
               root_is_under(&s, i, "seal")) {
            CHECK(harness_now_us() < until_us);
            harness_sleep_ms(1000);
        }
    }
    CHECK(cluster_digests_agree(s.c, s.client, 0, WAIT_MS));
    CHECK(cluster_digests_agree(s.c, s.client, 1, WAIT_MS));
    close_site(&s);
}

/* Older backups open until their key is retired. An old seal opens nothing on the disk once it has been replaced. */
TEST(seal, backup_keys_and_old_seal)
{
    static const char retire[] =
        "kluis operator retire --key-id $(kluis operator key-status --output json | "
        "jq -r '.olderBackupKeys | keys_unsorted[0]')";
    const uint64_t until_us = harness_now_us() + 2 * UINT64_C(1000) * WAIT_MS;
    struct site s;

    open_site(&s, &(struct cluster_options){.nodes = 1, .extra_config = "shred_within = 10s\n"});
    CHECK(root_is_under(&s, 0, "seal"));
    DOES(&s,
         "kluis secret backup --vault-name team --name first --file old.blob && "
         "kluis vault backup --name team --file old.vault && kluis operator rotate --backup-key && "
         "kluis secret backup --vault-name team --name first --file new.blob && "
         "kluisd --make-seal next && kluisd --operator-token seal | "
         "kluis operator reseal --provider file --file next --proof-file - && "
         "kluisd --operator-token next >proof && "
         "kluis backup verify old.blob && kluis backup verify old.vault");
    SAYS(&s, 2, "will never open", "%s", retire);
    SAYS(&s, 3, "not one of the older",
         "kluis operator retire --key-id $(kluis operator key-status --query backupKey)");
    DOES(&s, "kluis backup verify old.blob && %s --force --proof-file proof", retire);
    SAYS(&s, 0, "geography", "! kluis backup verify old.blob && ! kluis backup verify old.vault");
    DOES(&s, "kluis backup verify new.blob");
    CHECK(cluster_log_wait(s.c, 0, "older seals can no longer unlock the keyring", WAIT_MS));
    while (root_is_under(&s, 0, "seal")) {
        CHECK(harness_now_us() < until_us);
        harness_sleep_ms(500);
    }
    stop(&s, 0);
    cluster_start(s.c, 0);
    by_file(&s, "next", 0);
    check_first(&s);
    close_site(&s);
}
