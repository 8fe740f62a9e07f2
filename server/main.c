/*
 * The kluisd program: parses the command line, handles signals and chooses the exit code. The node
 * itself is built in node/node.c.
 */
#include "common/alloc.h"
#include "common/commit.h"
#include "common/fips.h"
#include "common/names.h"
#include "server/auth/operator.h"
#include "server/crypto/files.h"
#include "server/crypto/keyring/keyring.h"
#include "server/crypto/private.h"
#include "server/crypto/x509/ca.h"
#include "server/node/checks/start.h"
#include "server/node/checks/system.h"
#include "server/node/datadir/datadir.h"
#include "server/node/dev/dev.h"
#include "server/node/membership/join.h"
#include "server/node/node.h"
#include "server/node/node_hsm.h"
#include "server/node/reload.h"
#include "server/node/tasks/keyring/seal_manager.h"
#include "server/recover/arguments.h"
#include "server/recover/extract.h"
#include "server/recover/recover.h"
#include "server/recover/restore.h"
#include "server/runtime/process.h"
#include "server/setup/make_cluster.h"

#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    ERR_LEN = KL_START_WHY_LEN,
    PATH_LEN = 1200,
    WATCH_S = 5,
    /* The signal loop polls at this interval until --dev has printed that the node is ready. */
    SOON_MS = 50,
    CERT_DAYS = 825,
    CA_DAYS = 3650
};

static const char usage[] =
    "kluisd - a node of the kluis vault service\n"
    "\n"
    "Run a node:\n"
    "  kluisd --config FILE               run the node; its data directory must be initialised\n"
    "  kluisd --init --config FILE        initialise the data directory for a new cluster\n"
    "  kluisd --join --config FILE        initialise it to join a running cluster, as a new node\n"
    "                                     or after a lost disk; with the key join in FILE, ask "
    "that\n"
    "                                     member for the cluster's nodes and settings\n"
    "  kluisd --check --config FILE       check the configuration and report errors\n"
    "  kluisd --reload PID                send SIGHUP to a node, and report the result\n"
    "  kluisd --dev [--dir DIR] [--listen HOST:PORT] [--https HOST:PORT] [--day-ms N]\n"
    "         [--microsoft-names]         run a development node with its own CA, token and data\n"
    "                                     in DIR (default: a new directory in /tmp, not deleted);\n"
    "                                     DIR/env has the settings for kluis, az, SDKs, "
    "Terraform;\n"
    "                                     --microsoft-names adds Azure's host names, on port 443\n"
    "\n"
    "Recover after a majority of the nodes is permanently lost (kluisd recover --help):\n"
    "  kluisd recover --config FILE --lost ID[,ID...] [--reports FILE[,FILE...]]\n"
    "Rebuild a cluster from a cluster backup (kluisd restore --help):\n"
    "  kluisd restore --config FILE --from BACKUP\n"
    "  kluisd --make-cluster DIR --restore-from BACKUP --seal FILE [--temporary]\n"
    "Bring back a purged vault (kluisd extract-vault --help):\n"
    "  kluisd extract-vault --from ARCHIVE --seal FILE --name VAULT --file BACKUP --to TIME\n"
    "\n"
    "Create all files for a new cluster (kluisd --make-cluster --help):\n"
    "  kluisd --make-cluster DIR --domain DOMAIN --node NAME,REGION,HOST [--node ...]\n"
    "         [--witness NAME,REGION,HOST] [--pair REGION,REGION] [--hosts HOST[,HOST...]]\n"
    "         [--cluster NAME] [--geography NAME] [--days N] [--microsoft-names]\n"
    "\n"
    "Create single files that a node needs:\n"
    "  kluisd --make-ca DIR --cluster NAME [--days N]\n"
    "                                     create the cluster's CA: DIR/ca.crt and DIR/ca.key\n"
    "  kluisd --issue DIR --name NAME --cluster NAME --node-id ID --hosts HOST[,HOST...]\n"
    "         [--days N]                  create DIR/NAME.crt and DIR/NAME.key, signed by the CA;\n"
    "                                     with --node-id none, the certificate serves only HTTPS\n"
    "  kluisd --issue DIR --name NAME --renew [--days N]\n"
    "                                     renew a certificate, keeping its names\n"
    "  kluisd --make-ca DIR --renew [--days N]\n"
    "                                     extend DIR/ca.crt; issued certificates stay valid\n"
    "  kluisd --make-seal FILE            create a seal key, which protects all stored secrets;\n"
    "                                     every node needs the same one\n"
    "  kluisd --make-shares DIR --shares N --threshold K\n"
    "                                     create a seal split into N shares, any K of which\n"
    "                                     rebuild it; for kluis operator reseal\n"
    "  kluisd --make-token FILE           create a bearer token, and print its SHA-256 for the\n"
    "                                     configuration\n"
    "  kluisd --make-hsm-keys --config FILE [--replicable]\n"
    "                                     create the seal key and the wrap key in the node's HSM;\n"
    "                                     --replicable lets the vendor's tools copy the seal key\n"
    "\n"
    "Print a token, valid for 15 minutes, that proves that you hold the seal, for kluis operator\n"
    "init and for the commands that take --proof-file:\n"
    "  kluisd --operator-token FILE       derive it from a seal file\n"
    "  kluisd --operator-token -          derive it from shares on standard input\n"
    "  kluisd --operator-token pkcs11[:LABEL] --config FILE\n"
    "                                     derive it from the seal key in the node's HSM\n";

/* The help continues here, because C limits the length of a string. */
static const char usage_end[] =
    "\n"
    "  kluisd --seal-id FILE              print the id by which messages and archives name a "
    "seal;\n"
    "                                     FILE can also be - or pkcs11, as above\n"
    "  kluisd --version [--verbose]       print the version; --verbose also logs the commit\n"
    "  kluisd --help                      print this text\n"
    "\n"
    "Signals: SIGTERM and SIGINT transfer leadership, finish running calls, sync and exit with 0.\n"
    "SIGHUP reloads the certificates, the static tokens and the other settings that kluisd(8)\n"
    "marks with (reload), and reopens the audit log and the log file.\n"
    "\n"
    "Exit codes: 0 success, 1 internal error, 2 invalid command line, 3 invalid configuration,\n"
    "4 unusable data directory, 5 corrupt store or log, 6 cannot listen on an address,\n"
    "7 disk or state machine failed, 8 another process or data directory has this node id, or\n"
    "the node was removed, 9 recover, restore or extract-vault refused to run.\n";

struct arguments {
    const char *config, *dir, *listen, *make_ca, *issue, *make_seal, *make_token, *operator_token,
        *https, *make_shares, *seal_id;
    const char *name, *cluster, *hosts;
    uint64_t node_id, day_ms, days, shares, threshold, reload;
    bool init, join, check, dev, renew, make_hsm_keys, replicable, microsoft_names;
    bool no_node; /* --node-id none asks for a certificate that does not identify a node. */
};

enum option_id {
    OPT_CONFIG = 256,
    OPT_INIT,
    OPT_JOIN,
    OPT_CHECK,
    OPT_DEV,
    OPT_DIR,
    OPT_LISTEN,
    OPT_HTTPS,
    OPT_DAY_MS,
    OPT_MICROSOFT_NAMES,
    OPT_MAKE_CA,
    OPT_ISSUE,
    OPT_MAKE_SEAL,
    OPT_MAKE_SHARES,
    OPT_SHARES,
    OPT_THRESHOLD,
    OPT_MAKE_TOKEN,
    OPT_OPERATOR_TOKEN,
    OPT_SEAL_ID,
    OPT_NAME,
    OPT_CLUSTER,
    OPT_NODE_ID,
    OPT_HOSTS,
    OPT_DAYS,
    OPT_RENEW,
    OPT_MAKE_HSM_KEYS,
    OPT_REPLICABLE,
    OPT_RELOAD,
    OPT_VERSION,
    OPT_HELP,
};

static const struct option options[] = {
    {"config", required_argument, NULL, OPT_CONFIG},
    {"init", no_argument, NULL, OPT_INIT},
    {"join", no_argument, NULL, OPT_JOIN},
    {"check", no_argument, NULL, OPT_CHECK},
    {"dev", no_argument, NULL, OPT_DEV},
    {"dir", required_argument, NULL, OPT_DIR},
    {"listen", required_argument, NULL, OPT_LISTEN},
    {"https", required_argument, NULL, OPT_HTTPS},
    {"day-ms", required_argument, NULL, OPT_DAY_MS},
    {"microsoft-names", no_argument, NULL, OPT_MICROSOFT_NAMES},
    {"make-ca", required_argument, NULL, OPT_MAKE_CA},
    {"issue", required_argument, NULL, OPT_ISSUE},
    {"make-seal", required_argument, NULL, OPT_MAKE_SEAL},
    {"make-shares", required_argument, NULL, OPT_MAKE_SHARES},
    {"shares", required_argument, NULL, OPT_SHARES},
    {"threshold", required_argument, NULL, OPT_THRESHOLD},
    {"make-token", required_argument, NULL, OPT_MAKE_TOKEN},
    {"operator-token", required_argument, NULL, OPT_OPERATOR_TOKEN},
    {"seal-id", required_argument, NULL, OPT_SEAL_ID},
    {"name", required_argument, NULL, OPT_NAME},
    {"cluster", required_argument, NULL, OPT_CLUSTER},
    {"node-id", required_argument, NULL, OPT_NODE_ID},
    {"hosts", required_argument, NULL, OPT_HOSTS},
    {"days", required_argument, NULL, OPT_DAYS},
    {"renew", no_argument, NULL, OPT_RENEW},
    {"make-hsm-keys", no_argument, NULL, OPT_MAKE_HSM_KEYS},
    {"replicable", no_argument, NULL, OPT_REPLICABLE},
    {"reload", required_argument, NULL, OPT_RELOAD},
    {"version", no_argument, NULL, OPT_VERSION},
    {"help", no_argument, NULL, OPT_HELP},
    {NULL, 0, NULL, 0},
};

static int fail(enum kl_exit code, const char *what)
{
    (void)fprintf(stderr, "kluisd: %s\n", what);
    return (int)code;
}

static bool number(const char *option, const char *text, uint64_t min, uint64_t max, uint64_t *out)
{
    if (kl_number_parse(text, min, max, out) == KL_OK) {
        return true;
    }
    (void)fprintf(stderr, "kluisd: --%s %s: must be a number from %llu to %llu\n", option, text,
                  (unsigned long long)min, (unsigned long long)max);
    return false;
}

static bool take_text(struct arguments *a, int id, const char *value)
{
    const char **const slots[] = {
        [OPT_CONFIG - OPT_CONFIG] = &a->config,
        [OPT_DIR - OPT_CONFIG] = &a->dir,
        [OPT_LISTEN - OPT_CONFIG] = &a->listen,
        [OPT_HTTPS - OPT_CONFIG] = &a->https,
        [OPT_MAKE_CA - OPT_CONFIG] = &a->make_ca,
        [OPT_ISSUE - OPT_CONFIG] = &a->issue,
        [OPT_MAKE_SEAL - OPT_CONFIG] = &a->make_seal,
        [OPT_MAKE_SHARES - OPT_CONFIG] = &a->make_shares,
        [OPT_MAKE_TOKEN - OPT_CONFIG] = &a->make_token,
        [OPT_OPERATOR_TOKEN - OPT_CONFIG] = &a->operator_token,
        [OPT_SEAL_ID - OPT_CONFIG] = &a->seal_id,
        [OPT_NAME - OPT_CONFIG] = &a->name,
        [OPT_CLUSTER - OPT_CONFIG] = &a->cluster,
        [OPT_HOSTS - OPT_CONFIG] = &a->hosts,
    };
    size_t i = (size_t)(id - OPT_CONFIG);

    if (i >= sizeof slots / sizeof slots[0] || slots[i] == NULL) {
        return false;
    }
    *slots[i] = value;
    return true;
}

/* Prints the version. Scripts read that line, so the commit is logged separately, and only if the
 * next argument, which may be NULL, asks for it. */
static int print_version(const char *next)
{
    (void)printf("kluisd %s\n", KLUIS_VERSION);
    if (next != NULL && strcmp(next, "--verbose") == 0) {
        (void)fflush(stdout);
        (void)fprintf(stderr, "commit %s\n", kl_commit);
    }
    return KL_EXIT_OK;
}

/* Stores one command-line option in `a`. Returns -1 to continue parsing, or else the exit code. */
static int take_option(struct arguments *a, int id)
{
    switch (id) {
    case OPT_INIT:
        a->init = true;
        return -1;
    case OPT_JOIN:
        a->join = true;
        return -1;
    case OPT_CHECK:
        a->check = true;
        return -1;
    case OPT_DEV:
        a->dev = true;
        return -1;
    case OPT_MICROSOFT_NAMES:
        a->microsoft_names = true;
        return -1;
    case OPT_RENEW:
        a->renew = true;
        return -1;
    case OPT_MAKE_HSM_KEYS:
        a->make_hsm_keys = true;
        return -1;
    case OPT_REPLICABLE:
        a->replicable = true;
        return -1;
    case OPT_RELOAD:
        return number("reload", optarg, 1, INT32_MAX, &a->reload) ? -1 : KL_EXIT_USAGE;
    case OPT_NODE_ID:
        a->node_id = 0;
        a->no_node = strcmp(optarg, "none") == 0;
        return a->no_node || number("node-id", optarg, 1, KL_NODE_ID_MAX, &a->node_id)
                   ? -1
                   : KL_EXIT_USAGE;
    case OPT_DAY_MS:
        return number("day-ms", optarg, 1, KL_DAY_MS, &a->day_ms) ? -1 : KL_EXIT_USAGE;
    case OPT_DAYS:
        return number("days", optarg, 1, 36500, &a->days) ? -1 : KL_EXIT_USAGE;
    case OPT_SHARES:
        return number("shares", optarg, 2, KL_SHARES_MAX, &a->shares) ? -1 : KL_EXIT_USAGE;
    case OPT_THRESHOLD:
        return number("threshold", optarg, 2, KL_SHARES_MAX, &a->threshold) ? -1 : KL_EXIT_USAGE;
    case OPT_HELP:
        (void)printf("%s%s", usage, usage_end);
        return KL_EXIT_OK;
    default:
        break;
    }
    if (take_text(a, id, optarg)) {
        return -1;
    }
    (void)fprintf(stderr, "Try 'kluisd --help'.\n");
    return KL_EXIT_USAGE;
}

/* ---- creating certificates, seals and tokens ---- */

/* Prints a warning if other users can read or replace the secret file that was just created. */
static void warn_of_others(const char *dir, const char *file, const char *suffix)
{
    char path[PATH_LEN];
    char why[PATH_LEN + 128];

    if (snprintf(path, sizeof path, "%s%s%s%s", dir, dir[0] == 0 ? "" : "/", file, suffix) <
            (int)sizeof path &&
        kl_file_guard(path, KL_GUARD_READ, geteuid(), why, sizeof why) == KL_FORBIDDEN) {
        (void)fprintf(stderr, "kluisd: warning: %s: restrict %s to its owner (chown, chmod)\n", why,
                      path);
    }
}

static int make_ca(const struct arguments *a)
{
    const unsigned days = a->days == 0 ? CA_DAYS : (unsigned)a->days;
    char err[ERR_LEN] = "";
    enum kl_status st;

    if (!a->renew && a->cluster == NULL) {
        return fail(KL_EXIT_USAGE, "--cluster NAME is needed");
    }
    st = a->renew ? kl_ca_renew(a->make_ca, days, err, sizeof err)
                  : kl_ca_create(a->make_ca, a->cluster, days, err, sizeof err);
    if (st != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    warn_of_others(a->make_ca, "ca", ".key");
    return KL_EXIT_OK;
}

static int issue(const struct arguments *a)
{
    const int days = a->days == 0 ? CERT_DAYS : (int)a->days;
    const bool has_id = a->node_id != 0 || a->no_node;
    char err[ERR_LEN] = "";
    enum kl_status st;

    if (a->renew && (a->cluster != NULL || has_id || a->hosts != NULL)) {
        return fail(KL_EXIT_USAGE,
                    "--renew keeps the cluster, node id and hosts of the existing certificate; "
                    "omit --cluster, --node-id and --hosts, or omit --renew");
    }
    if (a->renew && a->name == NULL) {
        return fail(KL_EXIT_USAGE, "--issue DIR --renew needs --name");
    }
    if (!a->renew && a->cluster == NULL) {
        return fail(KL_EXIT_USAGE, "--cluster NAME is needed");
    }
    if (!a->renew && (a->name == NULL || !has_id || a->hosts == NULL)) {
        return fail(KL_EXIT_USAGE, "--issue needs --name, --node-id and --hosts; for an HTTPS "
                                   "certificate, give --node-id none");
    }
    st = a->renew ? kl_ca_renew_leaf(a->issue, a->name, days, err, sizeof err)
                  : kl_ca_issue(a->issue, a->name, a->cluster, a->node_id, a->hosts, days, err,
                                sizeof err);
    if (st != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    if (err[0] != 0) {
        (void)fprintf(stderr, "kluisd: %s%s%s\n", a->renew ? "" : "warning: ", err,
                      a->renew || strstr(err, ".old") == NULL
                          ? ""
                          : " (to keep the names in a certificate, use --renew instead of "
                            "--cluster, --node-id and --hosts)");
    }
    warn_of_others(a->issue, a->name, ".key");
    return KL_EXIT_OK;
}

static int make_shares(const struct arguments *a)
{
    char err[ERR_LEN] = "";

    if (a->threshold == 0 || a->threshold > a->shares) {
        return fail(KL_EXIT_USAGE,
                    "--make-shares needs --shares N and --threshold K, with K from 2 to N");
    }
    (void)kl_crypto_harden();
    if (kl_shares_write(a->make_shares, &kl_real_entropy, (unsigned)a->threshold,
                        (unsigned)a->shares, err, sizeof err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    warn_of_others(a->make_shares, "share-1", "");
    return KL_EXIT_OK;
}

/* Loads the seal that --operator-token or --seal-id names: a seal file, shares on standard input,
 * or an HSM key. */
static enum kl_status seal_of(const struct arguments *a, struct kl_seal **out, char *err,
                              size_t err_len)
{
    static const char token[] = "pkcs11:";
    const char *option = a->seal_id != NULL ? "--seal-id" : "--operator-token";
    const char *from = a->seal_id != NULL ? a->seal_id : a->operator_token;
    const bool labelled = strncmp(from, token, sizeof token - 1) == 0;
    struct kl_config *config;
    enum kl_status st;

    if (strcmp(from, "-") == 0) {
        return kl_seal_obtain(KL_SEAL_SHARES, NULL, "", out, err, err_len);
    }
    if (!labelled && kl_config_looks_like_key(from) && access(from, F_OK) != 0) {
        (void)snprintf(err, err_len,
                       "do not put seal shares on the command line, or a seal; name the seal's "
                       "file, or use %s - to enter shares on standard input",
                       option);
        return KL_INVALID_ARGUMENT;
    }
    if (a->config == NULL && (labelled || strcmp(from, "pkcs11") == 0) && access(from, F_OK) != 0) {
        (void)snprintf(err, err_len, "%s pkcs11 needs --config FILE to locate the HSM", option);
        return KL_INVALID_ARGUMENT;
    }
    if (a->config == NULL || (!labelled && strcmp(from, "pkcs11") != 0)) {
        return kl_seal_file_open(from, out, err, err_len);
    }
    config = kl_calloc(1, sizeof *config);
    st = config == NULL ? KL_NO_MEMORY : kl_config_load(a->config, config, err, err_len);
    st = st == KL_OK ? kl_seal_obtain(KL_SEAL_PKCS11, config,
                                      labelled ? from + sizeof token - 1 : "", out, err, err_len)
                     : st;
    kl_free(config);
    return st;
}

static int operator_token(const struct arguments *a)
{
    char token[KL_OPERATOR_TOKEN_LEN + 1];
    char err[ERR_LEN] = "cannot get random bytes from the operating system";
    struct kl_seal *seal = NULL;
    uint8_t key[KL_KEY_LEN];
    uint8_t random[KL_ID_LEN];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, random, sizeof random);

    (void)kl_crypto_harden();
    st = st == KL_OK ? seal_of(a, &seal, err, sizeof err) : st;
    st = st == KL_OK ? kl_operator_key(kl_seal_key(seal), key) : st;
    st = st == KL_OK ? kl_operator_token(key, KL_OPERATOR_LIFE_MS,
                                         kl_real_clock.wall_ms(kl_real_clock.ctx), random, token)
                     : st;
    kl_seal_free(seal);
    kl_wipe(key, sizeof key);
    if (st != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    (void)printf("%s\n", token);
    kl_wipe(token, sizeof token);
    return fflush(stdout) == 0
               ? KL_EXIT_OK
               : fail(KL_EXIT_INTERNAL, "cannot write the token to standard output");
}

static int print_seal_id(const struct arguments *a)
{
    char id[2 * KL_SEAL_ID_LEN + 1];
    char err[ERR_LEN] = "out of memory";
    struct kl_seal *seal = NULL;

    (void)kl_crypto_harden();
    if (seal_of(a, &seal, err, sizeof err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    kl_hex_encode(kl_seal_id(seal), KL_SEAL_ID_LEN, id);
    kl_seal_free(seal);
    (void)printf("%s\n", id);
    return fflush(stdout) == 0 ? KL_EXIT_OK
                               : fail(KL_EXIT_INTERNAL, "cannot write the id to standard output");
}

static int make_files(const struct arguments *a)
{
    char err[ERR_LEN] = "";
    char hash[65];
    enum kl_status st;

    if (a->make_ca != NULL) {
        return make_ca(a);
    }
    if (a->issue != NULL) {
        return issue(a);
    }
    if (a->operator_token != NULL) {
        return operator_token(a);
    }
    if (a->make_shares != NULL) {
        return make_shares(a);
    }
    if (a->make_seal != NULL) {
        st = kl_seal_file_create(a->make_seal, &kl_real_entropy, err, sizeof err);
    } else {
        st = kl_token_file_create(a->make_token, hash, err, sizeof err);
        if (st == KL_OK) {
            (void)printf("%s\n", hash);
            (void)fflush(stdout);
        }
    }
    if (st != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    warn_of_others("", a->make_seal != NULL ? a->make_seal : a->make_token, "");
    return KL_EXIT_OK;
}

static int make_hsm_keys(const struct kl_config *config, bool replicable)
{
    static const char *const notes[] = {
        [KL_HSM_WRAP_KEY] = "is not extractable, so only the vendor's cloning can copy it",
        [KL_HSM_SEAL_KEY] =
            "is not extractable, so only the vendor's cloning can copy it; an HSM without cloning, "
            "such as a YubiHSM 2, needs a key that was made with --replicable",
        [KL_HSM_REPLICABLE_SEAL_KEY] = "is replicable: the vendor's tools can export it under a "
                                       "wrapping key, for a backup or for another HSM",
    };
    const enum kl_hsm_key_kind kinds[] = {replicable ? KL_HSM_REPLICABLE_SEAL_KEY : KL_HSM_SEAL_KEY,
                                          KL_HSM_WRAP_KEY};
    const char *const labels[] = {config->pkcs11_seal_key, config->pkcs11_wrap_key};
    struct kl_hsm *hsm = NULL;
    char err[ERR_LEN] =
        "no HSM is configured: set pkcs11_module in the [this] section of the configuration";
    enum kl_status st = kl_node_hsm_new(config, &hsm, err, sizeof err);

    (void)kl_crypto_harden();
    st = st == KL_OK && hsm == NULL ? KL_NOT_FOUND : st;
    for (size_t i = 0; i < 2 && labels[i][0] != '\0' && st == KL_OK; i++) {
        bool made = false;

        st = kl_hsm_make_own_key(hsm, labels[i], kinds[i], &made, err, sizeof err);
        if (st == KL_OK) {
            (void)printf("%s: %s\n", labels[i], made ? "created" : "already exists");
            (void)fflush(stdout);
        }
        if (made || (st == KL_OK && kinds[i] == KL_HSM_REPLICABLE_SEAL_KEY)) {
            (void)fprintf(stderr, "kluisd: note: %s %s\n", labels[i],
                          made ? notes[kinds[i]]
                               : "was left as it is; for a new replicable key, give "
                                 "pkcs11_seal_key another label");
        }
    }
    kl_hsm_free(hsm);
    return st == KL_OK ? KL_EXIT_OK : fail(KL_EXIT_CONFIG, err);
}

/* ---- running a node ---- */

/* Creates the data directory. A node whose file has `join` first asks a member, so that a failure
 * creates nothing. */
static enum kl_exit create_data_dir(struct kl_config *config, bool initial, char *err,
                                    size_t err_len)
{
    struct kl_buf answer = KL_BUF(0);
    enum kl_exit code = KL_EXIT_OK;
    enum kl_status st =
        kl_config_joins(config) ? kl_join_ask(config, &answer, &code, err, err_len) : KL_OK;

    if (st == KL_OK) {
        code = KL_EXIT_DATA_DIR;
        st = kl_datadir_create(config->data_dir, config->cluster, kl_config_self(config)->id,
                               initial, &kl_real_entropy, err, err_len);
    }
    if (st == KL_OK && kl_config_joins(config)) {
        st = kl_join_store(config, kl_buf_bytes(&answer), err, err_len);
    }
    kl_buf_wipe(&answer);
    return st == KL_OK ? KL_EXIT_OK : code;
}

static int initialise(struct kl_config *config, bool initial)
{
    char inherited[KL_CONFIG_SHARED_LEN];
    char err[ERR_LEN] = "";
    enum kl_exit code;

    if (initial && kl_config_joins(config)) {
        return fail(KL_EXIT_CONFIG, "--init creates a new cluster, but the key join names an "
                                    "existing one; use --join, or delete that key");
    }
    code = create_data_dir(config, initial, err, sizeof err);
    if (code != KL_EXIT_OK) {
        return fail(code, err);
    }
    (void)printf("%s: initialised for %s of cluster %s\n", config->data_dir, config->self,
                 config->cluster);
    kl_config_shared(config, true, inherited);
    if (inherited[0] != '\0') {
        (void)printf("These settings of [cluster] were taken from the member:\n%s", inherited);
    }
    if (initial) {
        (void)fprintf(stderr,
                      "kluisd: note: --init is for a new cluster only; to replace a lost disk in "
                      "a running cluster, use --join instead\n");
    } else {
        (void)printf("Start the node, then register it: kluis cluster add-node (a new node) or "
                     "kluis cluster replace-node (a lost disk).\n"
                     "The nodes of a cluster that was just restored need neither command.\n");
    }
    return KL_EXIT_OK;
}

/* Handles signals until SIGTERM or SIGINT arrives. With --dev, also prints the usage instructions
 * once the node is ready. */
static void wait_for_signals(const struct arguments *a, struct kl_node *node, const char *path,
                             struct kl_config *config, const sigset_t *set, int listener)
{
    static const struct timespec watch = {.tv_sec = WATCH_S};
    static const struct timespec soon = {.tv_nsec = SOON_MS * 1000000L};
    bool announced = !a->dev;
    unsigned attempts = 0;

    for (;;) {
        int signal_number = sigtimedwait(set, NULL, announced ? &watch : &soon);

        if (signal_number == SIGHUP) {
            kl_reload(node, listener, path, config);
        } else if (signal_number == SIGTERM || signal_number == SIGINT) {
            kl_log(KL_LOG_INFO, "main",
                   "received a stop signal; finishing calls and draining signal=%d", signal_number);
            return;
        }
        if (!announced && kl_node_is_ready(node)) {
            announced = kl_dev_announce(node, a->dir, attempts++);
        }
        kl_node_watch(node);
    }
}

static void log_warning(void *arg, const char *line)
{
    (void)arg;
    kl_log(KL_LOG_WARN, "main", "%s", line);
}

static const char no_algorithms[] =
    "OpenSSL offers no algorithms; install and activate the provider that this machine's "
    "openssl.cnf or FIPS mode requires";

static int run_node(const struct arguments *a, const char *path, struct kl_config *config)
{
    const int listener = kl_reload_listen(); /* It stays open until the process ends. */
    struct kl_node *node = NULL;
    enum kl_exit code = KL_EXIT_INTERNAL;
    char err[ERR_LEN] = "";
    enum kl_status st;
    const char *soft;
    sigset_t set;

    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGTERM);
    (void)sigaddset(&set, SIGINT);
    (void)sigaddset(&set, SIGHUP);
    (void)sigaddset(&set, SIGPIPE);
    /* Every thread that is created later inherits this signal mask. */
    (void)pthread_sigmask(SIG_BLOCK, &set, NULL);
    kl_log_set_level(config->log_level);
    if (kl_node_open_log(config, err, sizeof err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    soft = kl_crypto_harden();
    if (soft != NULL) {
        kl_log(KL_LOG_WARN, "main",
               "could not fully protect secrets in this process's memory why=\"%s\"", soft);
    }
    if (kl_private_weakness(true) != NULL) {
        kl_log(KL_LOG_WARN, "main",
               "could not fully protect private keys in this process's memory why=\"%s\"",
               kl_private_weakness(true));
    }
    if (!kl_openssl_has_algorithms()) {
        kl_log(KL_LOG_ERROR, "main", "cannot start why=\"%s\"", no_algorithms);
        return KL_EXIT_CONFIG;
    }
    if (kl_fips_only()) {
        kl_log(KL_LOG_INFO, "main", "OpenSSL offers only the algorithms of its FIPS provider");
    }
    st = kl_join_complete(config, &code, err, sizeof err);
    if (st == KL_OK) {
        kl_node_warn(config, path, log_warning, NULL);
        st = kl_node_start(path, config, &node, &code, err, sizeof err);
    }
    if (st != KL_OK) {
        code =
            code == KL_EXIT_FATAL && kl_start_lacks_access(config, err) ? KL_EXIT_DATA_DIR : code;
        kl_log(KL_LOG_ERROR, "main", "cannot start why=\"%s\"", err);
        return config->log_to == KL_LOG_TO_STDERR ? (int)code : fail(code, err);
    }
    kl_log(KL_LOG_INFO, "main",
           "started version=%s commit=%s node=%s cluster=%s clients=%s port=%u", KLUIS_VERSION,
           kl_commit, config->self, config->cluster, config->listen_client,
           (unsigned)kl_node_client_port(node));
    wait_for_signals(a, node, path, config, &set, listener);
    kl_node_stop(node);
    kl_log(KL_LOG_INFO, "main", "the node has stopped");
    return KL_EXIT_OK;
}

static int with_config(const struct arguments *a, const char *path)
{
    struct kl_config *config = kl_calloc(1, sizeof *config);
    char err[ERR_LEN] = "";
    int code;

    if (config == NULL) {
        return fail(KL_EXIT_INTERNAL, "out of memory");
    }
    if (kl_join_load_config(path, config, err, sizeof err) != KL_OK) {
        code = fail(KL_EXIT_CONFIG, err);
    } else if (a->check) {
        code = kl_start_check_main(path, config);
    } else if (!kl_start_as_owner(config, err, sizeof err)) {
        code = fail(KL_EXIT_DATA_DIR, err);
    } else if (a->make_hsm_keys) {
        code = make_hsm_keys(config, a->replicable);
    } else if (a->init || a->join) {
        code = initialise(config, a->init);
    } else {
        code = run_node(a, path, config);
    }
    kl_free(config);
    return code;
}

static int run_dev(struct arguments *a)
{
    char made[] = "/tmp/kluis-dev-XXXXXX";
    struct kl_dev_options o = {.dir = a->dir,
                               .listen = a->listen != NULL ? a->listen : "127.0.0.1:7400",
                               .https = a->https != NULL     ? a->https
                                        : a->microsoft_names ? "127.0.0.1:443"
                                        : a->listen != NULL  ? "127.0.0.1:0"
                                                             : "127.0.0.1:7443",
                               .day_ms = a->day_ms,
                               .microsoft_names = a->microsoft_names};
    /* The printed paths must be absolute, because the user pastes them into another shell. */
    char absolute[PATH_LEN];
    char here[PATH_LEN / 2];
    char path[PATH_LEN];
    char err[ERR_LEN] = "";

    if (o.dir != NULL && o.dir[0] != '/' && getcwd(here, sizeof here) != NULL &&
        snprintf(absolute, sizeof absolute, "%s/%s", here, o.dir) < (int)sizeof absolute) {
        a->dir = o.dir = absolute;
    }
    if (o.dir == NULL) {
        o.dir = mkdtemp(made);
        if (o.dir == NULL) {
            return fail(KL_EXIT_DATA_DIR,
                        "cannot create a directory in /tmp; choose one with --dir DIR");
        }
        a->dir = o.dir;
    }
    if (kl_dev_prepare(&o, path, sizeof path, err, sizeof err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    return with_config(a, path);
}

static int run_configured(struct arguments *a)
{
    char err[ERR_LEN];

    if (!a->dev && a->config == NULL) {
        return fail(KL_EXIT_USAGE, "--config FILE or --dev is needed\nTry 'kluisd --help'.");
    }
    if (!a->init && !a->join && !a->make_hsm_keys && kl_system_check(err, sizeof err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, err);
    }
    return a->dev ? run_dev(a) : with_config(a, a->config);
}

static int modes(const struct arguments *a)
{
    return a->init + a->join + a->check + a->dev + a->make_hsm_keys + (a->make_ca != NULL) +
           (a->issue != NULL) + (a->make_seal != NULL) + (a->make_token != NULL) +
           (a->operator_token != NULL) + (a->make_shares != NULL) + (a->seal_id != NULL);
}

/* Returns a message if some of the options cannot be used together, and otherwise NULL. */
static const char *wrong_combination(const struct arguments *a)
{
    if (modes(a) > 1) {
        return "only one of --init, --join, --check, --dev, --make-ca, --issue, --make-seal, "
               "--make-shares, --make-hsm-keys, --make-token, --operator-token and --seal-id can "
               "be given at a time\n"
               "Try 'kluisd --help'.";
    }
    if (a->reload != 0 && (modes(a) != 0 || a->config != NULL)) {
        return "--reload takes only the process id of a running node";
    }
    if (a->replicable && !a->make_hsm_keys) {
        return "--replicable can only be used with --make-hsm-keys";
    }
    if (a->renew && a->issue == NULL && a->make_ca == NULL) {
        return "--renew can only be used with --issue or --make-ca";
    }
    if ((a->shares != 0 || a->threshold != 0) && a->make_shares == NULL) {
        return "--shares and --threshold can only be used with --make-shares";
    }
    if (a->microsoft_names && !a->dev) {
        return "--microsoft-names can only be used with --dev or --make-cluster";
    }
    if (a->dev && a->config != NULL) {
        return "--dev writes its own configuration: only one of --dev and --config can be given";
    }
    return NULL;
}

static int run_command(int argc, char **argv)
{
    struct arguments a = {.config = NULL};
    const char *why;
    sigset_t early;
    int id;

    if (argc > 1 && strcmp(argv[1], "recover") == 0) {
        return kl_recover_main(argc - 1, argv + 1);
    }
    if (argc > 1 && strcmp(argv[1], "restore") == 0) {
        (void)kl_crypto_harden(); /* The restore command keeps the seal key in memory. */
        return kl_restore_main(argc - 1, argv + 1);
    }
    if (argc > 1 && strcmp(argv[1], "extract-vault") == 0) {
        (void)kl_crypto_harden();
        return kl_extract_main(argc - 1, argv + 1);
    }
    if (kl_make_cluster_wanted(argc, argv)) {
        (void)kl_crypto_harden();
        return kl_make_cluster_main(argc, argv);
    }
    /* Block SIGHUP now, so that a reload request during start-up is handled later instead of
     * killing the process. */
    (void)sigemptyset(&early);
    (void)sigaddset(&early, SIGHUP);
    (void)sigprocmask(SIG_BLOCK, &early, NULL);
    while ((id = kl_next_option(argc, argv, options, 0)) != -1) {
        int code = id == OPT_VERSION ? print_version(argv[optind]) : take_option(&a, id);

        if (code >= 0) {
            return code;
        }
    }
    if (optind < argc) {
        (void)fprintf(stderr, "kluisd: unexpected argument '%s'\nTry 'kluisd --help'.\n",
                      argv[optind]);
        return KL_EXIT_USAGE;
    }
    why = wrong_combination(&a);
    if (why != NULL) {
        return fail(KL_EXIT_USAGE, why);
    }
    if (a.make_ca != NULL || a.issue != NULL || a.make_seal != NULL || a.make_token != NULL ||
        a.operator_token != NULL || a.make_shares != NULL) {
        return make_files(&a);
    }
    if (a.seal_id != NULL) {
        return print_seal_id(&a);
    }
    if (a.reload != 0) {
        return kl_reload_main((pid_t)a.reload);
    }
    return run_configured(&a);
}

int main(int argc, char **argv)
{
    int code;

    /* TLS libraries write session keys to the file that this variable names. */
    (void)unsetenv("SSLKEYLOGFILE");
    kl_process_tune_heap();
    (void)kl_private_init(); /* This must run before the first call to OpenSSL. */
    if (argc == 2 && strcmp(argv[1], KL_HSM_HELPER) == 0) {
        return kl_hsm_helper_main();
    }
    code = run_command(argc, argv);
    /* This check loads OpenSSL's providers, which can take a while and start threads. It therefore
     * must not run before a node has blocked its signals. */
    if (code != KL_EXIT_OK && code != KL_EXIT_USAGE && !kl_openssl_has_algorithms()) {
        return fail((enum kl_exit)code, no_algorithms);
    }
    return code;
}
