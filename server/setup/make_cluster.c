/*
 * Implements `kluisd --make-cluster DIR`, which writes these files:
 *
 *   DIR/ca/              the CA and every certificate that it has issued, for later renewals
 *   DIR/seal             the seal
 *   DIR/operator.token   a static token for the first steps
 *   DIR/env              the environment variables for the kluis command
 *   DIR/NODE/            all that one node needs, and README.txt, which says where it goes
 *
 * With --restore-from, the layout comes from a backup (restored.c), and the seal is a copy.
 */
#include "server/setup/make_cluster.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/os.h"
#include "server/config/topology.h"
#include "server/crypto/files.h"
#include "server/crypto/keyring/keyring.h"
#include "server/crypto/x509/ca.h"
#include "server/node/dev/dev.h"
#include "server/node/exit_codes.h"
#include "server/recover/arguments.h"
#include "server/recover/restore.h"
#include "server/setup/layout.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    ERR_LEN = 4096,
    DIR_MAX = 800, /* Leaves room for the names below DIR within KL_PATH_MAX. */
    TEXT_MAX = 1 << 20,
    COPY_MAX = 8192, /* The largest file that is copied is a certificate. */
    CERT_DAYS = 825,
    CA_DAYS = 3650,
    DAYS_MAX = 36500,
};

static const char usage[] =
    "kluisd --make-cluster - write all files for a new cluster\n"
    "\n"
    "  kluisd --make-cluster DIR --domain DOMAIN --node NAME,REGION,HOST... [OPTIONS]\n"
    "  kluisd --make-cluster DIR --restore-from SOURCE --seal FILE [--node ...] [OPTIONS]\n"
    "\n"
    "DIR must not exist yet. It receives the CA, the seal, an operator token, and a folder for\n"
    "each node with its configuration, its certificates and a README.txt.\n"
    "\n"
    "  --domain DOMAIN             the DNS domain for HTTPS; the vault prod is then served at\n"
    "                              prod.vault.DOMAIN\n"
    "  --node NAME,REGION,HOST     a node, and the DNS name or IP address at which clients and\n"
    "                              other nodes reach it; repeat the option for each node. Further\n"
    "                              hosts after commas are added to its certificate.\n"
    "  --witness NAME,REGION,HOST  a witness, which votes at a third site and gets no seal\n"
    "  --pair REGION,REGION        two regions that mirror each other's vaults; if exactly two\n"
    "                              regions hold vaults, they are paired without this option\n"
    "  --hosts HOST[,HOST...]      further hosts, such as a load balancer, for the certificates\n"
    "                              of all nodes but the witnesses\n"
    "  --microsoft-names           also serve *.vault.azure.net, login.microsoftonline.com and\n"
    "                              Azure's other host names; only for sites that do not use Azure\n"
    "  --cluster NAME              the name of the cluster (default: kluis)\n"
    "  --geography NAME            the geography, within which backups can be restored\n"
    "                              (default: the name of the cluster)\n"
    "  --days N                    the lifetime of the nodes' certificates (default: 825)\n"
    "\n"
    "To rebuild a lost cluster:\n"
    "  --restore-from SOURCE       take the data, settings and regions from this backup or "
    "archive,\n"
    "                              and also the nodes unless --node names the new ones\n"
    "  --seal FILE                 the seal of the backup; omit it to enter shares\n"
    "  --to TIME, --restore-cluster ID, --newest-per-group, --withdrawals keep|undo\n"
    "                              select a state of an archive; see kluisd restore --help\n"
    "  --temporary                 restore into one node in DIR, which can run beside the real\n"
    "                              cluster, for example to bring back a purged vault\n"
    "\n"
    "If several nodes all have loopback addresses, such as 127.0.0.1 and 127.0.0.2, they are set\n"
    "up to run on this machine with their files and data in DIR.\n"
    "\n"
    "Example:\n"
    "  kluisd --make-cluster prod --domain kluis.example.net \\\n"
    "      --node n1,west,192.0.2.11 --node n2,west,192.0.2.12 --node n3,west,192.0.2.13\n";

struct job {
    struct kl_layout layout;
    struct kl_config config; /* The parsed configuration of the node that was checked last. */
    struct kl_saved_cluster saved;
    const char *dir_given, *shared_hosts, *seal;
    struct kl_restore_source source;
    const char *pairs[KL_REGIONS_MAX / 2];
    size_t pairs_n;
    uint64_t days;
    char dir[PATH_MAX];
    char err[ERR_LEN];
};

struct path {
    char text[PATH_MAX + 256];
};

static struct path path_of(const struct job *j, const char *folder, const char *name,
                           const char *suffix)
{
    struct path p;

    (void)snprintf(p.text, sizeof p.text, "%s/%s%s%s%s", j->dir, folder,
                   folder[0] == '\0' ? "" : "/", name, suffix);
    return p;
}

static enum kl_status io_error(struct job *j, const char *path)
{
    (void)snprintf(j->err, sizeof j->err, "%.900s: %s", path, strerrordesc_np(errno));
    return KL_IO;
}

/* ---- the command line ---- */

bool kl_make_cluster_wanted(int argc, char *const *argv)
{
    static const char option[] = "--make-cluster";

    for (int i = 1; i < argc; i++) {
        if (strncmp(argv[i], option, sizeof option - 1) == 0) {
            return true;
        }
    }
    return false;
}

static enum kl_status take_once(struct job *j, const char *name, const char **slot)
{
    if (*slot != NULL) {
        (void)snprintf(j->err, sizeof j->err, "--%s can be given only once", name);
        return KL_INVALID_ARGUMENT;
    }
    *slot = optarg;
    return KL_OK;
}

static enum kl_status take_option(struct job *j, int id)
{
    switch (id) {
    case 'm':
        return take_once(j, "make-cluster", &j->dir_given);
    case 'd':
        return take_once(j, "domain", &j->layout.domain);
    case 'c':
        return take_once(j, "cluster", &j->layout.cluster);
    case 'g':
        return take_once(j, "geography", &j->layout.geography);
    case 'H':
        return take_once(j, "hosts", &j->shared_hosts);
    case 'r':
        return take_once(j, "restore-from", &j->source.from);
    case 's':
        return take_once(j, "seal", &j->seal);
    case 't':
        return take_once(j, "to", &j->source.to);
    case 'C':
        return take_once(j, "restore-cluster", &j->source.cluster);
    case 'W':
        return take_once(j, "withdrawals", &j->source.withdrawals);
    case 'N':
        j->source.newest_per_group = true;
        return KL_OK;
    case 'T':
        j->layout.temporary = true;
        return KL_OK;
    case 'M':
        j->layout.microsoft_names = true;
        return KL_OK;
    case 'n':
    case 'w':
        return kl_layout_add_node(&j->layout, optarg, id == 'w', j->err, sizeof j->err);
    case 'p':
        if (j->pairs_n == KL_REGIONS_MAX / 2) {
            (void)snprintf(j->err, sizeof j->err, "--pair can be given at most %d times",
                           KL_REGIONS_MAX / 2);
            return KL_INVALID_ARGUMENT;
        }
        j->pairs[j->pairs_n++] = optarg;
        return KL_OK;
    case 'D':
        if (kl_number_parse(optarg, 1, DAYS_MAX, &j->days) != KL_OK) {
            (void)snprintf(j->err, sizeof j->err, "--days %.200s: must be a number from 1 to %d",
                           optarg, DAYS_MAX);
            return KL_INVALID_ARGUMENT;
        }
        return KL_OK;
    default: /* getopt_long() has printed the problem. */
        return KL_INVALID_ARGUMENT;
    }
}

/* Returns a message if the options of a restore do not fit the others, and otherwise NULL. */
static const char *wrong_combination(const struct job *j)
{
    const struct kl_layout *l = &j->layout;
    const struct kl_restore_source *s = &j->source;

    if (s->from == NULL && (j->seal != NULL || s->to != NULL || s->cluster != NULL ||
                            s->newest_per_group || s->withdrawals != NULL || l->temporary)) {
        return "--seal, --to, --restore-cluster, --withdrawals, --newest-per-group and --temporary "
               "need --restore-from";
    }
    if (s->from != NULL && (l->geography != NULL || j->pairs_n != 0)) {
        return "the regions come from the backup; omit --geography and --pair";
    }
    if (l->temporary && l->nodes_n != 0) {
        return "a temporary node runs on this machine; omit --node and --witness";
    }
    return NULL;
}

static enum kl_status read_arguments(struct job *j, int argc, char **argv)
{
    static const struct option options[] = {
        {"make-cluster", required_argument, NULL, 'm'},
        {"domain", required_argument, NULL, 'd'},
        {"cluster", required_argument, NULL, 'c'},
        {"geography", required_argument, NULL, 'g'},
        {"hosts", required_argument, NULL, 'H'},
        {"node", required_argument, NULL, 'n'},
        {"witness", required_argument, NULL, 'w'},
        {"pair", required_argument, NULL, 'p'},
        {"days", required_argument, NULL, 'D'},
        {"microsoft-names", no_argument, NULL, 'M'},
        {"restore-from", required_argument, NULL, 'r'},
        {"seal", required_argument, NULL, 's'},
        {"to", required_argument, NULL, 't'},
        {"restore-cluster", required_argument, NULL, 'C'},
        {"newest-per-group", no_argument, NULL, 'N'},
        {"withdrawals", required_argument, NULL, 'W'},
        {"temporary", no_argument, NULL, 'T'},
        {NULL, 0, NULL, 0},
    };
    struct kl_layout *l = &j->layout;
    enum kl_status st = KL_OK;
    int id;

    while (st == KL_OK && (id = kl_next_option(argc, argv, options, 'H')) != -1) {
        st = take_option(j, id);
    }
    if (st == KL_OK && (j->dir_given == NULL || j->dir_given[0] == '-' || j->dir_given[0] == 0)) {
        (void)snprintf(j->err, sizeof j->err, "--make-cluster needs the name of a new folder");
        st = KL_INVALID_ARGUMENT;
    }
    if (st == KL_OK && optind < argc) {
        (void)snprintf(j->err, sizeof j->err,
                       "unexpected argument '%.200s'; give --node before each node", argv[optind]);
        st = KL_INVALID_ARGUMENT;
    }
    if (st == KL_OK && wrong_combination(j) != NULL) {
        (void)snprintf(j->err, sizeof j->err, "%s", wrong_combination(j));
        st = KL_INVALID_ARGUMENT;
    }
    for (size_t i = 0; st == KL_OK && i < j->pairs_n; i++) {
        st = kl_layout_add_pair(l, j->pairs[i], j->err, sizeof j->err);
    }
    l->cluster = l->cluster == NULL ? "kluis" : l->cluster;
    l->geography = l->geography == NULL ? l->cluster : l->geography;
    return st;
}

static enum kl_status refuse_existing(struct job *j)
{
    (void)snprintf(j->err, sizeof j->err,
                   "%.800s already exists; name a new folder, so that the keys of an existing "
                   "cluster are never replaced",
                   j->dir_given);
    return KL_ALREADY_EXISTS;
}

static enum kl_exit make_layout(struct job *j, int argc, char **argv)
{
    struct kl_layout *l = &j->layout;
    enum kl_status st = read_arguments(j, argc, argv);

    if (st == KL_OK && j->source.from != NULL) {
        j->source.cluster_option = "--restore-cluster";
        st = access(j->dir_given, F_OK) == 0
                 ? refuse_existing(j)
                 : kl_saved_cluster_read(&j->source, j->seal, &j->saved, j->err, sizeof j->err);
        if (st != KL_OK) {
            return KL_EXIT_CONFIG;
        }
        l->shares = kl_restore_file_needs_shares(j->saved.file);
        if (l->shares && j->seal != NULL) {
            (void)fputs(
                "kluisd: warning: this backup is sealed with shares, so --seal is not used\n",
                stderr);
        }
        st = kl_layout_take_backup(l, &j->saved, j->err, sizeof j->err);
    }
    st = st == KL_OK ? kl_layout_finish(l, j->shared_hosts, j->err, sizeof j->err) : st;
    return st == KL_OK ? KL_EXIT_OK : KL_EXIT_USAGE;
}

/* ---- the files ---- */

static enum kl_status draw_subscription(struct job *j)
{
    uint8_t id[KL_ID_LEN];
    char hex[2 * KL_ID_LEN + 1];
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, id, sizeof id);

    if (st != KL_OK) {
        (void)snprintf(j->err, sizeof j->err, "cannot get random bytes from the operating system");
        return st;
    }
    /* The fixed digits mark a random UUID (RFC 9562, version 4). */
    kl_hex_encode(id, sizeof id, hex);
    (void)snprintf(j->layout.subscription, sizeof j->layout.subscription,
                   "%.8s-%.4s-4%.3s-8%.3s-%.12s", hex, hex + 8, hex + 13, hex + 17, hex + 20);
    return KL_OK;
}

/* Writes and frees `text`. `st` is the result of the function that filled it. */
static enum kl_status write_text(struct job *j, enum kl_status st, const char *path,
                                 struct kl_buf *text)
{
    if (st == KL_OK) {
        st = kl_file_write(path, kl_buf_bytes(text), 0644, false, j->err, sizeof j->err);
    } else {
        (void)snprintf(j->err, sizeof j->err, "cannot write %.900s: out of memory", path);
    }
    kl_buf_wipe(text);
    return st;
}

/* Copies DIR/FROM/NAME+SUFFIX into the folder of a node. */
static enum kl_status copy_file(struct job *j, const char *from, const char *node, const char *name,
                                const char *suffix)
{
    const struct path source = path_of(j, from, name, suffix);
    const struct path target = path_of(j, node, name, suffix);
    const int fd = open(source.text, O_RDONLY | O_CLOEXEC);
    uint8_t content[COPY_MAX];
    size_t len = 0;
    enum kl_status st;

    if (fd < 0) {
        return io_error(j, source.text);
    }
    st = kl_os_read_all(fd, content, sizeof content, &len) ? KL_OK : io_error(j, source.text);
    (void)close(fd);
    if (st == KL_OK) {
        st = kl_file_write(target.text, kl_bytes_of(content, len),
                           strcmp(suffix, ".crt") == 0 ? 0644 : 0600, false, j->err, sizeof j->err);
    }
    kl_wipe(content, sizeof content);
    return st;
}

static bool copy_seal(struct job *j, int to)
{
    const int from = open(j->seal, O_RDONLY | O_CLOEXEC);
    const bool ok = from >= 0 && kl_os_copy(from, to);

    if (from >= 0) {
        (void)close(from);
    }
    return ok;
}

/* An archive is saved as the result of its replay, so that no node needs access to it. */
static bool copy_backup(struct job *j, int to)
{
    return kl_restore_file_save(j->saved.file, to);
}

/* Creates a file that only its owner can read. It stays empty if `fill` is NULL. */
static enum kl_status import_file(struct job *j, bool (*fill)(struct job *j, int to),
                                  const char *target)
{
    const int to = open(target, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    const enum kl_status st =
        to >= 0 && (fill == NULL || fill(j, to)) ? KL_OK : io_error(j, target);

    if (to >= 0) {
        (void)close(to);
    }
    return st;
}

static enum kl_status write_restore_file(struct job *j, size_t i)
{
    const bool restores = i == j->layout.first;
    const struct path file =
        path_of(j, j->layout.nodes[i].name, restores ? KL_LAYOUT_BACKUP : KL_LAYOUT_JOINS, "");

    return import_file(j, restores ? copy_backup : NULL, file.text);
}

/* Issues a certificate into DIR/ca. */
static enum kl_status issue(struct job *j, const char *name, uint64_t node_id, const char *hosts)
{
    const struct path ca = path_of(j, "", "ca", "");

    return kl_ca_issue(ca.text, name, j->layout.cluster, node_id, hosts, (int)j->days, j->err,
                       sizeof j->err);
}

static enum kl_status write_node(struct job *j, size_t i)
{
    const struct kl_layout_node *node = &j->layout.nodes[i];
    const struct path folder = path_of(j, "", node->name, "");
    const struct path config = path_of(j, node->name, "kluisd.conf", "");
    const struct path note = path_of(j, node->name, "README.txt", "");
    struct kl_buf text = KL_BUF(TEXT_MAX);
    enum kl_status st = mkdir(folder.text, 0700) == 0 ? KL_OK : io_error(j, folder.text);

    st = st == KL_OK ? issue(j, node->name, node->id, node->hosts) : st;
    st = st == KL_OK ? copy_file(j, "ca", node->name, "ca", ".crt") : st;
    st = st == KL_OK ? copy_file(j, "ca", node->name, node->name, ".crt") : st;
    st = st == KL_OK ? copy_file(j, "ca", node->name, node->name, ".key") : st;
    if (!node->witness && kl_layout_has_https(&j->layout)) {
        st = st == KL_OK ? copy_file(j, "ca", node->name, "https", ".crt") : st;
        st = st == KL_OK ? copy_file(j, "ca", node->name, "https", ".key") : st;
    }
    if (!node->witness && !j->layout.shares) {
        st = st == KL_OK ? copy_file(j, "", node->name, "seal", "") : st;
    }
    if (st == KL_OK && j->layout.saved != NULL) {
        st = write_restore_file(j, i);
    }
    if (st == KL_OK) {
        st = write_text(j, kl_layout_config(&j->layout, i, &text), config.text, &text);
    }
    if (st == KL_OK && !j->layout.temporary) {
        st = write_text(j, kl_layout_note(&j->layout, i, &text), note.text, &text);
    }
    /* Reading the file back applies every rule of the configuration to it. */
    return st == KL_OK ? kl_config_load(config.text, &j->config, j->err, sizeof j->err) : st;
}

static enum kl_status write_cluster(struct job *j)
{
    struct kl_layout *l = &j->layout;
    const struct path ca = path_of(j, "", "ca", "");
    const struct path seal = path_of(j, "", "seal", "");
    const struct path token = path_of(j, "", "operator.token", "");
    const struct path env = path_of(j, "", "env", "");
    struct kl_buf text = KL_BUF(TEXT_MAX);
    char https_hosts[KL_HOST_LIST_SIZE];
    enum kl_status st = draw_subscription(j);

    kl_host_names_list(&l->hosts, https_hosts);
    if (st == KL_OK) {
        st = kl_ca_create(ca.text, l->cluster, j->days > CA_DAYS ? (unsigned)j->days : CA_DAYS,
                          j->err, sizeof j->err);
    }
    st = st == KL_OK && kl_layout_has_https(l) ? issue(j, "https", 0, https_hosts) : st;
    if (st == KL_OK && !l->shares) {
        st = j->seal != NULL
                 ? import_file(j, copy_seal, seal.text)
                 : kl_seal_file_create(seal.text, &kl_real_entropy, j->err, sizeof j->err);
    }
    if (st == KL_OK) {
        st = kl_token_file_create(token.text, l->token_sha256, j->err, sizeof j->err);
    }
    st = st == KL_OK ? write_text(j, kl_layout_env(l, &text), env.text, &text) : st;
    for (size_t i = 0; st == KL_OK && i < l->nodes_n; i++) {
        st = write_node(j, i);
    }
    if (st == KL_OK && !kl_os_sync_parent(j->dir)) {
        st = io_error(j, j->dir);
    }
    return st;
}

/* Runs `kluisd restore` for the temporary node. That command prints its own errors. */
static enum kl_status restore_temporary(struct job *j)
{
    const struct path config = path_of(j, j->layout.nodes[0].name, "kluisd.conf", "");
    const struct path backup = path_of(j, j->layout.nodes[0].name, KL_LAYOUT_BACKUP, "");
    const char *words[] = {"restore", "--temporary", "--config", config.text,
                           "--from",  backup.text,   NULL};
    const size_t n = sizeof words / sizeof words[0] - 1;

    if (j->layout.shares) {
        (void)fputs("The restore of the temporary node needs the shares again.\n", stderr);
    }
    j->err[0] = '\0';
    optind = 0; /* This resets getopt_long(), which does not modify the strings. */
    return kl_restore_main((int)n, (char **)(uintptr_t)words) == KL_EXIT_OK ? KL_OK : KL_IO;
}

/* Finds the absolute path of the new folder, and checks that it can be used. */
static enum kl_status check_folder(struct job *j)
{
    char why[PATH_MAX + 128];

    if (realpath(j->dir_given, j->dir) == NULL) {
        return io_error(j, j->dir_given);
    }
    j->layout.dir = j->dir;
    if (kl_text_check(j->dir, DIR_MAX) != KL_OK ||
        (kl_layout_is_local(&j->layout) && strchr(j->dir, '#') != NULL)) {
        (void)snprintf(j->err, sizeof j->err,
                       "the path of the folder must have at most %d bytes of UTF-8, without "
                       "control characters or #",
                       DIR_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (kl_file_guard(j->dir, KL_GUARD_READ, geteuid(), why, sizeof why) == KL_FORBIDDEN) {
        (void)snprintf(j->err, sizeof j->err,
                       "%.800s: other users could read or replace the cluster's keys; choose "
                       "another place, such as your home directory",
                       why);
        return KL_FORBIDDEN;
    }
    return KL_OK;
}

/* Creates the folder with all its files. If that fails, it removes the folder again. */
static enum kl_status make_folder(struct job *j)
{
    enum kl_status st;

    if (mkdir(j->dir_given, 0700) != 0) {
        return errno == EEXIST ? refuse_existing(j) : io_error(j, j->dir_given);
    }
    st = check_folder(j);
    st = st == KL_OK ? write_cluster(j) : st;
    st = st == KL_OK && j->layout.temporary ? restore_temporary(j) : st;
    if (st != KL_OK) {
        (void)kl_os_remove_tree(j->dir_given);
    }
    return st;
}

/* ---- the command ---- */

static void print_warning(void *arg, const char *line)
{
    (void)arg;
    (void)fprintf(stderr, "kluisd: warning: %s\n", line);
}

static void print_summary(const struct job *j)
{
    struct kl_buf text = KL_BUF(TEXT_MAX);

    if (kl_layout_summary(&j->layout, &text) == KL_OK) {
        (void)fwrite(text.ptr, 1, text.len, stdout);
        (void)fflush(stdout);
    }
    kl_buf_wipe(&text);
    kl_topology_warn(&j->config, print_warning, NULL);
    if (j->layout.nodes_n % 2 == 0) {
        (void)fprintf(stderr,
                      "kluisd: warning: %zu nodes survive no more failures than %zu would; use an "
                      "odd number of nodes\n",
                      j->layout.nodes_n, j->layout.nodes_n - 1);
    }
}

int kl_make_cluster_main(int argc, char **argv)
{
    enum kl_exit code;
    struct job *j;

    for (int i = 1; i < argc; i++) {
        if (strcmp(argv[i], "--help") == 0) {
            (void)fputs(usage, stdout);
            return KL_EXIT_OK;
        }
    }
    j = kl_calloc(1, sizeof *j);
    if (j == NULL) {
        (void)fputs("kluisd: out of memory\n", stderr);
        return KL_EXIT_INTERNAL;
    }
    j->days = CERT_DAYS;
    code = make_layout(j, argc, argv);
    if (code == KL_EXIT_OK && make_folder(j) != KL_OK) {
        code = KL_EXIT_CONFIG;
    }
    if (code == KL_EXIT_OK) {
        print_summary(j);
    }
    if (code != KL_EXIT_OK && j->err[0] != '\0') {
        (void)fprintf(stderr, "kluisd: %s\n", j->err);
    }
    if (code == KL_EXIT_USAGE) {
        (void)fputs("Try 'kluisd --make-cluster --help'.\n", stderr);
    }
    kl_restore_file_close(j->saved.file);
    kl_free(j);
    return (int)code;
}
