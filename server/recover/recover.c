/* Implements `kluisd recover`: parses its options, prints the plan and rewrites the Raft logs. */
#include "server/recover/recover.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/datetime.h"
#include "server/core/core.h"
#include "server/core/entry.h"
#include "server/node/checks/start.h"
#include "server/node/checks/system.h"
#include "server/node/datadir/datadir.h"
#include "server/node/datadir/recoveries.h"
#include "server/node/node.h"
#include "server/node/tasks/keyring/seal_manager.h"
#include "server/node/tasks/topology/copies.h"
#include "server/recover/arguments.h"
#include "server/recover/recover_archive.h"
#include "server/recover/recover_files.h"
#include "server/recover/recover_plan.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

enum { ERR_LEN = 2048, PATH_LEN = 1200, TIME_LEN = 32 };

static const char usage[] =
    "kluisd recover - continue from one surviving node after the majority is permanently lost\n"
    "\n"
    "  kluisd recover --config FILE\n"
    "      Shows the state of each group on this stopped node.\n"
    "  kluisd recover --config FILE --report > n3.report\n"
    "      Writes that state as a report for kluisd recover on another surviving node.\n"
    "  kluisd recover --config FILE --reports FILE[,FILE...]\n"
    "      Shows which node has the most data, when all data directories were restored from "
    "copies.\n"
    "  kluisd recover --config FILE --lost ID[,ID...] [--reports FILE[,FILE...]]\n"
    "         [--groups ID[,ID...]]\n"
    "      Shows whether to continue from this node and what may be lost. Changes nothing.\n"
    "  ... --accept-data-loss\n"
    "      Makes this node the only voter of each of its groups that has lost its majority.\n"
    "  ... --accept-data-loss --ignore-archive\n"
    "      Does the same for an archived cluster, whose archive may hold newer writes.\n"
    "  kluisd recover --config FILE --override RECOVERY\n"
    "      Lets this stopped node ignore one mistaken recovery. Needs the seal: the configured\n"
    "      file or HSM, or shares on standard input. Stop the recovered nodes first.\n"
    "\n"
    "Every voter must be this node, a stopped survivor with a report, or listed in --lost.\n"
    "Never start a lost node with its old data directory: the other nodes reject it. Bring it\n"
    "back with an empty one: run kluisd --join, then kluis cluster replace-node.\n"
    "Start this node first, then the other survivors with their data unchanged.\n"
    "\n"
    "The command refuses (exit 9) if a survivor has more data than this node, a majority "
    "survives\n"
    "and can elect a leader, a voter is not accounted for, or a replica here is quarantined.\n"
    "It first copies the logs to DATA_DIR/recover-TIME. Until the node is started again, "
    "putting\n"
    "those logs back undoes the recovery. The node deletes the copies when it starts.\n";

struct recovery {
    const char *config_path, *lost_text, *reports_text, *groups_text, *override_text;
    bool report, accept, ignore_archive;
    struct kl_config *config;
    struct kl_datadir data;
    struct kl_recover_report own;
    struct kl_recover_report others[KL_NODES_MAX];
    size_t others_n;
    struct kl_recover_ids lost, groups;
    struct kl_recover_case kase;
    struct kl_recover_verdict verdicts[KL_GROUPS_MAX];
    struct kl_recoveries recoveries;
    struct kl_recovery_record record; /* The record of this recovery. */
    bool named[KL_GROUPS_MAX]; /* Indexed like lost.ids: the record has a directory of that node. */
    char err[ERR_LEN];
};

static int fail(enum kl_exit code, const char *what)
{
    (void)fprintf(stderr, "kluisd recover: %s\n", what);
    return (int)code;
}

/* ---- arguments ---- */

enum option_id {
    OPT_CONFIG = 256,
    OPT_REPORT,
    OPT_REPORTS,
    OPT_LOST,
    OPT_GROUPS,
    OPT_ACCEPT,
    OPT_IGNORE_ARCHIVE,
    OPT_OVERRIDE,
    OPT_HELP
};

static const struct option options[] = {
    {"config", required_argument, NULL, OPT_CONFIG},
    {"report", no_argument, NULL, OPT_REPORT},
    {"reports", required_argument, NULL, OPT_REPORTS},
    {"lost", required_argument, NULL, OPT_LOST},
    {"groups", required_argument, NULL, OPT_GROUPS},
    {"accept-data-loss", no_argument, NULL, OPT_ACCEPT},
    {"ignore-archive", no_argument, NULL, OPT_IGNORE_ARCHIVE},
    {"override", required_argument, NULL, OPT_OVERRIDE},
    {"help", no_argument, NULL, OPT_HELP},
    {NULL, 0, NULL, 0},
};

/* Returns -1 if the options fit together, or the exit code. */
static int check_options(const struct recovery *r)
{
    if (r->config_path == NULL) {
        return fail(KL_EXIT_USAGE, "--config FILE is required\n"
                                   "Try 'kluisd recover --help'.");
    }
    if (r->override_text != NULL && (r->lost_text != NULL || r->reports_text != NULL ||
                                     r->groups_text != NULL || r->report || r->accept)) {
        return fail(KL_EXIT_USAGE, "--override can be combined only with --config");
    }
    if (r->lost_text == NULL && (r->accept || r->groups_text != NULL)) {
        return fail(KL_EXIT_USAGE,
                    "--lost ID[,ID...] is required: list the nodes that are permanently lost");
    }
    if (r->lost_text != NULL && r->report) {
        return fail(KL_EXIT_USAGE, "only one of --report and --lost can be given");
    }
    if (r->ignore_archive && r->lost_text == NULL) {
        return fail(KL_EXIT_USAGE, "--ignore-archive can be given only with --lost");
    }
    return -1;
}

/* Parses the options. Returns -1 to continue, or the exit code. */
static int take_options(struct recovery *r, int argc, char **argv)
{
    int id;

    while ((id = kl_next_option(argc, argv, options, 0)) != -1) {
        switch (id) {
        case OPT_CONFIG:
            r->config_path = optarg;
            break;
        case OPT_REPORT:
            r->report = true;
            break;
        case OPT_REPORTS:
            r->reports_text = optarg;
            break;
        case OPT_LOST:
            r->lost_text = optarg;
            break;
        case OPT_GROUPS:
            r->groups_text = optarg;
            break;
        case OPT_ACCEPT:
            r->accept = true;
            break;
        case OPT_IGNORE_ARCHIVE:
            r->ignore_archive = true;
            break;
        case OPT_OVERRIDE:
            r->override_text = optarg;
            break;
        case OPT_HELP:
            (void)fputs(usage, stdout);
            return KL_EXIT_OK;
        default:
            (void)fprintf(stderr, "Try 'kluisd recover --help'.\n");
            return KL_EXIT_USAGE;
        }
    }
    if (optind < argc) {
        (void)fprintf(stderr, "kluisd recover: unexpected argument '%s'\n", argv[optind]);
        return KL_EXIT_USAGE;
    }
    return check_options(r);
}

/* Parses a comma-separated list of ids, such as "1,2,3". */
static bool take_ids(const char *text, uint64_t min, uint64_t max, struct kl_recover_ids *out)
{
    char word[32];

    for (;;) {
        size_t n = strcspn(text, ",");

        if (n == 0 || n >= sizeof word || out->n == sizeof out->ids / sizeof out->ids[0]) {
            return false;
        }
        memcpy(word, text, n);
        word[n] = 0;
        if (kl_number_parse(word, min, max, &out->ids[out->n]) != KL_OK) {
            return false;
        }
        out->n++;
        if (text[n] == 0) {
            return true;
        }
        text += n + 1;
    }
}

static int take_lists(struct recovery *r)
{
    char text[PATH_LEN];
    char *rest = text;
    char *path;

    if (r->lost_text != NULL && !take_ids(r->lost_text, 1, KL_NODE_ID_MAX, &r->lost)) {
        return fail(KL_EXIT_USAGE, "--lost must be a comma-separated list of node ids");
    }
    if (r->groups_text != NULL && !take_ids(r->groups_text, 0, KL_GROUPS_MAX - 1, &r->groups)) {
        return fail(KL_EXIT_USAGE, "--groups must be a comma-separated list of group ids");
    }
    if (r->reports_text == NULL) {
        return -1;
    }
    if (strlen(r->reports_text) >= sizeof text) {
        return fail(KL_EXIT_USAGE, "--reports: the list of file names is too long");
    }
    (void)snprintf(text, sizeof text, "%s", r->reports_text);
    while ((path = strsep(&rest, ",")) != NULL) {
        if (r->others_n == KL_NODES_MAX) {
            return fail(KL_EXIT_USAGE,
                        "--reports: there are more files than a cluster can have nodes");
        }
        if (kl_recover_report_read(path, &r->others[r->others_n], r->err, sizeof r->err) != KL_OK) {
            return fail(KL_EXIT_USAGE, r->err);
        }
        r->others_n++;
    }
    return -1;
}

/* ---- the local state ---- */

static enum kl_status read_groups(struct recovery *r)
{
    const uint64_t self = kl_config_self(r->config)->id;
    enum kl_status st = KL_OK;

    r->own.groups = kl_calloc(KL_GROUPS_MAX, sizeof *r->own.groups);
    if (r->own.groups == NULL) {
        (void)snprintf(r->err, sizeof r->err, "out of memory");
        return KL_NO_MEMORY;
    }
    (void)snprintf(r->own.cluster, sizeof r->own.cluster, "%s", r->config->cluster);
    r->own.node = self;
    for (unsigned id = 0; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        struct kl_recover_group *g = &r->own.groups[r->own.groups_n];
        char dir[PATH_LEN];

        (void)snprintf(dir, sizeof dir, "%s/g%u", r->config->data_dir, id);
        if (access(dir, F_OK) != 0) {
            continue;
        }
        st = kl_offline_inspect(dir, self, &g->log, r->err, sizeof r->err);
        g->id = (uint16_t)id;
        r->own.groups_n++;
    }
    if (st == KL_OK && r->own.groups_n == 0) {
        (void)snprintf(r->err, sizeof r->err,
                       "data directory %s holds no groups to recover: this node has never run",
                       r->config->data_dir);
        st = KL_NOT_FOUND;
    }
    return st;
}

static const char *time_text(uint64_t ms, char out[TIME_LEN])
{
    return ms != 0 && kl_datetime_format(ms / 1000, out) ? out : "never";
}

static void print_groups(const struct recovery *r)
{
    char when[TIME_LEN];

    (void)printf("node %llu of cluster %s, %s\n\n", (unsigned long long)r->own.node, r->own.cluster,
                 r->config->data_dir);
    (void)printf("%5s  %6s  %10s  %9s  %10s  %-20s  %s\n", "group", "term", "last entry",
                 "its term", "applied", "last write", "voters");
    for (size_t i = 0; i < r->own.groups_n; i++) {
        const struct kl_recover_group *g = &r->own.groups[i];

        (void)printf("%5u  %6llu  %10llu  %9llu  %10llu  %-20s  ", (unsigned)g->id,
                     (unsigned long long)g->log.term, (unsigned long long)g->log.last_index,
                     (unsigned long long)g->log.last_term, (unsigned long long)g->log.applied_index,
                     time_text(g->log.last_ms, when));
        for (size_t k = 0, n = 0; k < g->log.members_n; k++) {
            if (g->log.members[k].voter) {
                (void)printf("%s%llu", n++ == 0 ? "" : ",",
                             (unsigned long long)g->log.members[k].node_id);
            }
        }
        (void)printf("\n");
    }
}

/* Prints which node has the most data. This is for the case where every data directory was restored
 * from a copy: no node is lost, but the copies are inconsistent. */
static int print_furthest(struct recovery *r)
{
    const struct kl_recover_case c = {
        .own = &r->own, .others = r->others, .others_n = r->others_n, .lost = &r->lost};
    const struct kl_recover_report *whole;
    uint64_t node = 0;

    if (kl_recover_check(&c, r->err, sizeof r->err) != KL_OK) {
        return fail(KL_EXIT_REFUSED, r->err);
    }
    whole = kl_recover_furthest_in_all(&c);
    (void)printf("\n");
    for (size_t i = 0; i < r->own.groups_n; i++) {
        const uint16_t id = r->own.groups[i].id;
        const struct kl_recover_report *best = whole != NULL ? whole : kl_recover_furthest(&c, id);
        const struct kl_recover_group *g = kl_recover_group_of(best, id);

        (void)printf("group %u: node %llu has the most data, up to entry %llu of term %llu\n",
                     (unsigned)id, (unsigned long long)best->node,
                     (unsigned long long)kl_recover_reach(&g->log),
                     (unsigned long long)kl_recover_reach_term(&g->log));
        node = best->node;
    }
    if (whole == NULL) {
        (void)printf(
            "\n"
            "no node has the most data in every group: choose the node whose groups matter "
            "most,\n"
            "and use it in place of node %llu below\n",
            (unsigned long long)node);
    }
    (void)printf(
        "\n"
        "if all data directories are old copies, continue with node %llu:\n"
        "  on that node: run kluisd recover with --lost and the ids of all other nodes and\n"
        "        with --accept-data-loss, then start it\n"
        "  on each other node: empty the data directory, run kluisd --join, start it, and run\n"
        "        kluis cluster replace-node --node-id ID\n",
        (unsigned long long)node);
    return KL_EXIT_OK;
}

/* ---- the plan ---- */

static void print_verdict(const struct kl_recover_group *g, const struct kl_recover_verdict *v)
{
    char when[TIME_LEN];

    (void)printf("group %u: ", (unsigned)g->id);
    switch (v->what) {
    case KL_RECOVER_MAJORITY:
        (void)printf(
            "%zu of %zu voters survive and can elect a leader; the group is left unchanged\n",
            v->voters - v->voters_lost, v->voters);
        return;
    case KL_RECOVER_ALONE:
        (void)printf("this node is already the only voter\n");
        return;
    case KL_RECOVER_SKIPPED:
        (void)printf("not listed in --groups; the group is left unchanged\n");
        return;
    case KL_RECOVER_TAKE:
        break;
    }
    (void)printf(
        "%zu of %zu voters are lost; no surviving node has more data than this node\n"
        "  kept: everything up to entry %llu of term %llu, last write %s; entries after\n"
        "        %llu take effect even if they were never acknowledged\n"
        "  may be lost: any later write that the lost nodes acknowledged but this node never\n"
        "        received; their number cannot be determined here\n",
        v->voters_lost, v->voters, (unsigned long long)g->log.last_index,
        (unsigned long long)g->log.last_term, time_text(g->log.last_ms, when),
        (unsigned long long)g->log.applied_index);
    if (g->log.applied_index > g->log.last_index) {
        (void)printf("  the state is ahead of the log on this node: it is kept up to entry %llu\n",
                     (unsigned long long)g->log.applied_index);
    }
}

/* Returns true, with a message, if the replica is quarantined (server/node/verifier/verifier.h).
 * Such a replica could neither serve clients nor replicate its data to other nodes. */
static bool is_quarantined(struct recovery *r, uint16_t group)
{
    char path[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/g%u/diverged", r->config->data_dir, (unsigned)group);
    if (access(path, F_OK) != 0) {
        return false;
    }
    (void)snprintf(r->err, sizeof r->err,
                   "group %u: this node's replica is quarantined, because it differed from the "
                   "majority. If another node survives, recover there and list this one in --lost. "
                   "To continue with this replica as it is, remove %s and repeat the command",
                   (unsigned)group, path);
    return true;
}

/* Decides and prints what to do with each group. Returns KL_EXIT_OK only if nothing is refused and
 * at least one group needs recovery. */
static int judge(struct recovery *r)
{
    bool some = false;
    int code = KL_EXIT_OK;

    r->kase = (struct kl_recover_case){.own = &r->own,
                                       .others = r->others,
                                       .others_n = r->others_n,
                                       .lost = &r->lost,
                                       .groups = r->groups_text == NULL ? NULL : &r->groups};
    if (kl_recover_check(&r->kase, r->err, sizeof r->err) != KL_OK) {
        return fail(KL_EXIT_REFUSED, r->err);
    }
    for (size_t i = 0; i < r->own.groups_n; i++) {
        if (kl_recover_judge(&r->kase, i, &r->verdicts[i], r->err, sizeof r->err) != KL_OK ||
            (r->verdicts[i].what == KL_RECOVER_TAKE && is_quarantined(r, r->own.groups[i].id))) {
            code = fail(KL_EXIT_REFUSED, r->err);
            continue;
        }
        print_verdict(&r->own.groups[i], &r->verdicts[i]);
        some = some || r->verdicts[i].what == KL_RECOVER_TAKE;
    }
    (void)fflush(stdout);
    if (code == KL_EXIT_OK && !some) {
        code =
            fail(KL_EXIT_REFUSED,
                 "no group has lost its majority, so there is nothing to recover; start the nodes");
    }
    return code;
}

/* ---- the record that stops the lost nodes (server/node/datadir/later_recovery.h) ---- */

static struct kl_named_directory own_directory(const struct recovery *r)
{
    return kl_directory_name(r->own.node, r->data.uuid);
}

static enum kl_status read_metadata(struct recovery *r,
                                    enum kl_status (*fn)(void *arg, const struct kl_view *view),
                                    void *arg)
{
    char dir[PATH_LEN];

    (void)snprintf(dir, sizeof dir, "%s/g0", r->config->data_dir);
    return kl_offline_read(dir, fn, arg, r->err, sizeof r->err);
}

/* Returns true if the node has a replica of a group that is taken over. Every node has one of the
 * metadata group. */
static bool loses_a_group(const struct recovery *r, uint64_t node)
{
    for (size_t i = 0; i < r->own.groups_n; i++) {
        const struct kl_recover_group *g = &r->own.groups[i];

        for (size_t k = 0; r->verdicts[i].what == KL_RECOVER_TAKE && k < g->log.members_n; k++) {
            if (g->id == 0 || g->log.members[k].node_id == node) {
                return true;
            }
        }
    }
    return false;
}

static enum kl_status give_up_registered(void *arg, const struct kl_view *metadata)
{
    struct recovery *r = arg;

    for (size_t i = 0; i < r->lost.n; i++) {
        const uint64_t id = r->lost.ids[i];
        Kluis__Store__NodeRecord *node = NULL;

        r->named[i] = loses_a_group(r, id) && kl_core_node(metadata, NULL, id, &node) == KL_OK &&
                      node->data_uuid.len == KL_ID_LEN &&
                      kl_recovery_give_up(&r->record, kl_directory_name(id, node->data_uuid.data));
        kl_pb_wipe_free((ProtobufCMessage *)node, &kl_pb_allocator);
    }
    return KL_OK;
}

/* Names the directories of the lost nodes. The store can be behind or unreadable, so the last
 * handshakes count too. A directory that stays unknown must not prevent the recovery. */
static void give_up_lost(struct recovery *r)
{
    (void)read_metadata(r, give_up_registered, r);
    for (size_t i = 0; i < r->lost.n; i++) {
        const uint64_t id = r->lost.ids[i];

        if (loses_a_group(r, id) &&
            !kl_recovery_give_up_last_met(&r->record, r->config->data_dir, id) && !r->named[i]) {
            (void)printf("warning: the data directory of node %llu is not known here, so it will "
                         "not stop automatically if it returns\n",
                         (unsigned long long)id);
        }
    }
}

static enum kl_status write_record(struct recovery *r)
{
    const enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, r->record.id, KL_ID_LEN);

    if (st != KL_OK) {
        (void)snprintf(r->err, sizeof r->err, "cannot get random bytes from the operating system");
        return st;
    }
    kl_put_be64(r->record.time_ms, kl_clock_wall_ms(&kl_real_clock));
    r->record.survivor = own_directory(r);
    for (size_t i = 0; i < r->own.groups_n; i++) {
        const uint16_t group = r->own.groups[i].id;

        if (r->verdicts[i].what == KL_RECOVER_TAKE) {
            /* An earlier run for this group must have been interrupted or undone. */
            kl_recoveries_undo(&r->recoveries, group);
            r->record.groups[group / 8] |= (uint8_t)(1u << group % 8);
        }
    }
    give_up_lost(r);
    kl_recoveries_add(&r->recoveries, &r->record, KL_RECOVERY_PENDING);
    return kl_recoveries_write(r->config->data_dir, &r->recoveries, r->err, sizeof r->err);
}

/* ---- overriding a recovery ---- */

static enum kl_status read_keyring(void *out, const struct kl_view *metadata)
{
    return kl_core_keyring(metadata, NULL, out);
}

/* Checks that the operator has the seal that opens this node's keyring. */
static enum kl_status check_seal(struct recovery *r)
{
    Kluis__Store__KeyringRecord *keyring = NULL;
    struct kl_seal *seal = NULL;
    enum kl_status st = read_metadata(r, read_keyring, (void *)&keyring);

    (void)kl_crypto_harden();
    if (st == KL_OK) {
        st = kl_seal_obtain(kl_keyring_provider(keyring), r->config, kl_keyring_label(keyring),
                            &seal, r->err, sizeof r->err);
    }
    if (st == KL_OK && !kl_keyring_is_under(keyring, seal)) {
        (void)snprintf(r->err, sizeof r->err,
                       "the seal does not open this node's keyring; provide the seal with which "
                       "the node last ran");
        st = KL_FORBIDDEN;
    }
    kl_seal_free(seal);
    kl_pb_wipe_free((ProtobufCMessage *)keyring, &kl_pb_allocator);
    return st;
}

static int override(struct recovery *r)
{
    const struct kl_named_directory own = own_directory(r);
    struct kl_known_recovery *known;
    uint8_t id[KL_ID_LEN];

    if (kl_hex_decode(r->override_text, id, sizeof id) != KL_OK) {
        return fail(KL_EXIT_USAGE, "--override needs the 32 hex digits of a recovery's id; kluisd "
                                   "--check prints them on a node that was given up");
    }
    known = kl_recoveries_find(&r->recoveries, id);
    if (known == NULL) {
        return fail(
            KL_EXIT_REFUSED,
            "this node does not know that recovery; check the id, or start the node as it is");
    }
    if (memcmp(&known->record.survivor, &own, sizeof own) == 0) {
        return fail(KL_EXIT_REFUSED, "that recovery has rewritten this data directory; override it "
                                     "on the nodes that it gave up, and then replace this node");
    }
    if (check_seal(r) != KL_OK) {
        return fail(KL_EXIT_REFUSED, r->err);
    }
    known->state = KL_RECOVERY_OVERRIDDEN;
    if (kl_recoveries_write(r->config->data_dir, &r->recoveries, r->err, sizeof r->err) != KL_OK) {
        return fail(KL_EXIT_FATAL, r->err);
    }
    if (kl_node_audit_offline(r->config, "kluisd/OverrideRecovery", r->override_text, KL_OK, r->err,
                              sizeof r->err) != KL_OK) {
        (void)fprintf(stderr,
                      "kluisd recover: the override could not be recorded in the audit log: %s\n",
                      r->err);
    }
    (void)printf("done: this node ignores recovery %s\n", r->override_text);
    if (kl_recoveries_check(&r->recoveries, own, r->err, sizeof r->err) != KL_OK) {
        (void)printf("  another recovery still applies: %s\n", r->err);
    } else {
        (void)printf(
            "  next: make sure that the recovered nodes are stopped, start this node, and\n"
            "        replace them; the writes that only they have are lost\n");
    }
    return KL_EXIT_OK;
}

/* ---- carrying out the plan ---- */

static enum kl_status add_fence(uint64_t node, struct kl_buf *entry)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__NodeRegister reg = KLUIS__LOG__NODE_REGISTER__INIT;
    uint8_t random_id[KL_ID_LEN];
    uint8_t packed[64];
    size_t size;
    enum kl_status st = kl_real_entropy.fill(kl_real_entropy.ctx, random_id, sizeof random_id);

    reg.node_id = node;
    reg.data_uuid = (ProtobufCBinaryData){sizeof random_id, random_id};
    reg.replace = true;
    command.op_case = KLUIS__LOG__COMMAND__OP_NODE_REGISTER;
    command.node_register = &reg;
    size = kluis__log__command__get_packed_size(&command);
    if (st != KL_OK || size > sizeof packed) {
        return st != KL_OK ? st : KL_TOO_LARGE;
    }
    (void)kluis__log__command__pack(&command, packed);
    return kl_entry_add(entry, kl_bytes_of(packed, size));
}

/*
 * Builds a log entry for the metadata group that registers a random data directory id for each lost
 * node. A lost node that starts with its old directory is then rejected and exits. The entry has no
 * timestamp, so the state machine uses the latest time that it has seen.
 */
static enum kl_status make_fence(const struct recovery *r, struct kl_buf *entry)
{
    enum kl_status st = kl_entry_begin(entry, 0);

    for (size_t i = 0; st == KL_OK && i < r->lost.n; i++) {
        st = add_fence(r->lost.ids[i], entry);
    }
    return st != KL_OK ? st : kl_entry_end(entry);
}

static enum kl_status take_over(struct recovery *r, size_t i)
{
    const struct kl_recover_group *g = &r->own.groups[i];
    struct kl_buf entry = KL_BUF(KL_ENTRY_MAX);
    const char *address = "";
    char dir[PATH_LEN];
    enum kl_status st;

    for (size_t k = 0; k < g->log.members_n; k++) {
        if (g->log.members[k].node_id == r->own.node) {
            address = g->log.members[k].address;
        }
    }
    (void)snprintf(dir, sizeof dir, "%s/g%u", r->config->data_dir, (unsigned)g->id);
    st = kl_copies_note_recovery(r->config->data_dir, g->id);
    if (st == KL_OK && g->id == 0) {
        st = make_fence(r, &entry);
    }
    if (st != KL_OK) {
        (void)snprintf(r->err, sizeof r->err, "%s", kl_status_info(st)->text);
    } else {
        st = kl_offline_take_over(dir, r->own.node, r->verdicts[i].term, address,
                                  kl_buf_bytes(&entry), r->err, sizeof r->err);
    }
    kl_buf_wipe(&entry);
    return st;
}

static enum kl_status audit(struct recovery *r, enum kl_status result)
{
    char subject[256];

    (void)snprintf(subject, sizeof subject, "node %llu lost %s%s", (unsigned long long)r->own.node,
                   r->lost_text, r->ignore_archive ? " ignoring the archive" : "");
    return kl_node_audit_offline(r->config, "kluisd/Recover", subject, result, r->err,
                                 sizeof r->err);
}

static enum kl_status copy_logs(struct recovery *r, char kept[PATH_LEN])
{
    uint64_t now = kl_real_clock.wall_ms(kl_real_clock.ctx);
    enum kl_status st;

    (void)snprintf(kept, PATH_LEN, "%s/recover-%llu", r->config->data_dir, (unsigned long long)now);
    st = kl_recover_dir_make(kept, r->err, sizeof r->err);
    for (size_t i = 0; st == KL_OK && i < r->own.groups_n; i++) {
        char from[PATH_LEN];
        char to[PATH_LEN + 32];

        if (r->verdicts[i].what != KL_RECOVER_TAKE) {
            continue;
        }
        (void)snprintf(from, sizeof from, "%s/g%u/log", r->config->data_dir,
                       (unsigned)r->own.groups[i].id);
        (void)snprintf(to, sizeof to, "%s/g%u", kept, (unsigned)r->own.groups[i].id);
        st = kl_recover_dir_make(to, r->err, sizeof r->err);
        if (st == KL_OK) {
            (void)snprintf(to, sizeof to, "%s/g%u/log", kept, (unsigned)r->own.groups[i].id);
            st = kl_recover_dir_copy(from, to, r->err, sizeof r->err);
        }
    }
    return st;
}

/* Backs up the logs and takes over the groups. The metadata group comes last, so that no node is
 * recorded as lost until the other groups are done. */
static int act(struct recovery *r)
{
    char kept[PATH_LEN];
    enum kl_status st = copy_logs(r, kept);

    st = st == KL_OK ? write_record(r) : st;
    if (st != KL_OK) {
        return fail(KL_EXIT_FATAL, r->err);
    }
    for (size_t i = r->own.groups_n; st == KL_OK && i-- > 0;) {
        if (r->verdicts[i].what == KL_RECOVER_TAKE) {
            st = take_over(r, i);
        }
    }
    if (st != KL_OK) {
        (void)fail(KL_EXIT_FATAL, r->err);
        (void)audit(r, st);
        (void)fprintf(stderr,
                      "kluisd recover: the recovery did not finish; run the command again, or "
                      "restore the logs from %s\n",
                      kept);
        return KL_EXIT_FATAL;
    }
    if (audit(r, KL_OK) != KL_OK) {
        (void)fprintf(stderr,
                      "kluisd recover: the recovery is done, but it could not be recorded in the "
                      "audit log: %s\n",
                      r->err);
    }
    (void)printf(
        "\n"
        "done: node %llu is the only voter of the groups above\n"
        "  the previous logs are in %s (to undo the recovery before this node is started,\n"
        "        replace each gN/log with the copy there; the node deletes the copies when it "
        "starts)\n"
        "  next: start this node, then the other survivors with their data unchanged; for each\n"
        "        lost node, empty the data directory, run kluisd --join, start it, and run\n"
        "        kluis cluster replace-node --node-id ID\n"
        "  a recovered group serves no vault until every group has a leader and it has checked\n"
        "        that its vaults have not moved; kluis cluster status reports the result\n",
        (unsigned long long)r->own.node, kept);
    if (kl_config_self(r->config)->witness) {
        (void)printf(
            "warning: a witness has no seal, so it cannot stop the lost nodes if they return.\n"
            "  After this node has started, copy %s/recoveries\n"
            "  into the data directory of a stopped survivor or a replacement that is not a\n"
            "  witness and has no such file. Then start that node.\n",
            r->config->data_dir);
    }
    return KL_EXIT_OK;
}

/* ---- the command ---- */

static int print_report(struct recovery *r)
{
    struct kl_buf text = KL_BUF(KL_RECOVER_REPORT_MAX);
    int code = KL_EXIT_INTERNAL;

    if (kl_recover_report_write(&r->own, &text) == KL_OK) {
        (void)fwrite(text.ptr, 1, text.len, stdout);
        code = fflush(stdout) == 0 ? KL_EXIT_OK : KL_EXIT_FATAL;
    }
    kl_buf_wipe(&text);
    return code;
}

static int run(struct recovery *r)
{
    int code;

    if (r->report) {
        return print_report(r);
    }
    if (r->override_text != NULL) {
        return override(r);
    }
    if (r->lost_text != NULL &&
        kl_recoveries_check(&r->recoveries, own_directory(r), r->err, sizeof r->err) != KL_OK) {
        return fail(KL_EXIT_REFUSED, r->err);
    }
    print_groups(r);
    if (r->lost_text == NULL) {
        return r->others_n == 0 ? KL_EXIT_OK : print_furthest(r);
    }
    (void)printf("\n");
    (void)fflush(stdout);
    code = judge(r);
    if (code != KL_EXIT_OK) {
        return code;
    }
    if (kl_recover_print_archive(r->config->data_dir, &r->own, r->verdicts) && !r->ignore_archive) {
        return fail(KL_EXIT_REFUSED,
                    "nothing has been changed, because the archive may hold newer writes; to give "
                    "them up and carry out this plan, add --accept-data-loss and --ignore-archive");
    }
    if (r->accept) {
        return act(r);
    }
    return fail(KL_EXIT_REFUSED,
                "nothing has been changed; add --accept-data-loss to carry out this plan");
}

static int open_all(struct recovery *r)
{
    enum kl_status st;
    int code = take_lists(r);

    if (code >= 0) {
        return code;
    }
    r->config = kl_calloc(1, sizeof *r->config);
    if (r->config == NULL) {
        return fail(KL_EXIT_INTERNAL, "out of memory");
    }
    if (kl_config_load(r->config_path, r->config, r->err, sizeof r->err) != KL_OK) {
        return fail(KL_EXIT_CONFIG, r->err);
    }
    if (!kl_start_as_owner(r->config, r->err, sizeof r->err)) {
        return fail(KL_EXIT_DATA_DIR, r->err);
    }
    st = kl_datadir_open(r->config->data_dir, r->config->cluster, kl_config_self(r->config)->id,
                         &r->data, r->err, sizeof r->err);
    if (st == KL_EXHAUSTED) {
        return fail(KL_EXIT_DATA_DIR, "the node is running; stop it first");
    }
    if (st == KL_OK) {
        st = read_groups(r);
    }
    if (st == KL_OK) {
        st = kl_recoveries_read(r->config->data_dir, &r->recoveries, r->err, sizeof r->err);
    }
    if (st != KL_OK) {
        return fail(st == KL_CORRUPT ? KL_EXIT_CORRUPT : KL_EXIT_DATA_DIR, r->err);
    }
    return -1;
}

int kl_recover_main(int argc, char **argv)
{
    struct recovery *r = kl_calloc(1, sizeof *r);
    int code;

    if (r == NULL) {
        return fail(KL_EXIT_INTERNAL, "out of memory");
    }
    r->data.lock_fd = -1;
    code = take_options(r, argc, argv);
    if (code < 0 && kl_system_check(r->err, sizeof r->err) != KL_OK) {
        code = fail(KL_EXIT_CONFIG, r->err);
    }
    if (code < 0) {
        code = open_all(r);
    }
    if (code < 0) {
        code = run(r);
    }
    kl_datadir_close(&r->data);
    kl_recover_report_done(&r->own);
    for (size_t i = 0; i < r->others_n; i++) {
        kl_recover_report_done(&r->others[i]);
    }
    kl_free(r->config);
    kl_free(r);
    return code;
}
