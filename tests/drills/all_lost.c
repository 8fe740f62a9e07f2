/*
 * Implements the drill all-lost, which destroys the data of every node under load and restores the
 * cluster from its archive. The archiver dies with the nodes, which loses the most writes.
 *
 * After the base backup, the drill creates a principal with a custom role, removes a role
 * assignment and a client secret, revokes a certificate, and purges a secret. The loss follows 30
 * to 40 s later. The restore must reach a time at most 30 s before it, with all of those changes.
 * All nodes must then vote, the archiver must work again, and no call may fail or wait for more
 * than 30 s. Key operations are not checked, and neither are the restored cluster's answers about
 * secrets that clients used during the lost seconds.
 */
#include "common/os/datetime.h"
#include "common/os/os.h"
#include "tests/drills/drill.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum {
    BOTH = (1u << SITE_CLIENTS) - 1,
    LOSS_MAX_MS = 30000,
    UPLOAD_INTERVAL_MS = 10000,
    WAIT_MS = 60000,
    TEXT_LEN = 8192
};

/* ---- the operator's commands ---- */

static const char functions[] =
    "create() { kluis principal create --name $1 --query '[appId, password]' -o tsv >$1.login; }\n"
    "id_of() { head -n 1 $1.login; }\n"
    "role() { kluis role assignment $1 --assignee $(id_of $2) --role \"$3\" --scope /; }\n"
    "log_in() { export KLUIS_TOKEN_FILE= KLUIS_CLIENT_ID=$(id_of $1) "
    "KLUIS_CLIENT_SECRET=$(tail -n 1 $1.login); }\n"
    "read_as() (log_in $1; kluis secret show --vault-name $vault --name " DRILL_STARTUP_NAME ")\n"
    "says() { text=$1; shift; \"$@\" 2>&1 | tee -a /dev/stderr | grep \"$text\"; }\n"
    "soon() { SECONDS=0; until \"$@\"; do [ $SECONDS -lt 60 ]; sleep 0.5; done; }\n"
    "periods() { [ $(kluis archive list --from archive -o tsv | grep -c restorable) = $1 ]; }\n";

static const char before_base[] =
    "mkdir archive\n"
    "kluis role definition create --role-definition "
    "'{\"Name\": \"Archiver\", \"Actions\": [\"Kluis.Cluster/nodes/backup/action\"]}'\n"
    "create archiver; role create archiver Archiver\n"
    "for name in dismissed leaked; do\n"
    "    create $name; role create $name 'Key Vault Secrets User'; read_as $name\n"
    "done\n"
    "kluis secret set --vault-name $vault --name purged --value x\n"
    "kluis certificate create --vault-name $vault --name root --policy '{"
    "\"issuerParameters\": {\"name\": \"Self\"}, "
    "\"keyProperties\": {\"keyType\": \"EC\", \"exportable\": false}, "
    "\"x509CertificateProperties\": {\"subject\": \"CN=Drill\", \"validityInMonths\": 120, "
    "\"basicConstraints\": {\"ca\": true}}}'\n"
    "kluis certificate issuer create --vault-name $vault --issuer-name internal "
    "--provider-name Kluis --ca root --dns-names localhost --max-lifetime P1Y\n"
    "for name in valid revoked; do\n"
    "    kluis certificate create --vault-name $vault --name $name --policy '{"
    "\"issuerParameters\": {\"name\": \"internal\"}, \"keyProperties\": {\"keyType\": \"EC\"}, "
    "\"x509CertificateProperties\": {\"subject\": \"CN=localhost\"}}'\n"
    "done\n"
    "for name in root valid revoked; do\n"
    "    kluis certificate download --vault-name $vault --name $name --file $name.pem\n"
    "done\n";

/* Only the replay of the log can bring these changes back. */
static const char after_base[] =
    "soon periods 1\n"
    "kluis role definition create --role-definition '{\"Name\": \"Getter\", "
    "\"DataActions\": [\"Microsoft.KeyVault/vaults/secrets/getSecret/action\"]}'\n"
    "create hired; role create hired Getter\n"
    "role delete dismissed 'Key Vault Secrets User'\n"
    "key=$(kluis principal show --id $(id_of leaked) --query 'credentials[0].keyId' -o tsv)\n"
    "kluis principal credential remove --id $(id_of leaked) --key-id $key\n"
    "kluis certificate revoke --vault-name $vault --ca root --name revoked --reason superseded\n"
    "kluis secret delete --vault-name $vault --name purged\n"
    "kluis secret purge --vault-name $vault --name purged\n";

static const char check_changes[] =
    "says " DRILL_STARTUP_VALUE " read_as hired\n"
    "says FORBIDDEN read_as dismissed\n"
    "says UNAUTHENTICATED read_as leaked\n"
    "says NOT_FOUND kluis secret show --vault-name $vault --name purged\n"
    "says NOT_FOUND kluis secret show-deleted --vault-name $vault --name purged\n"
    "soon curl -fsS --noproxy '*' --cacert ca.crt --connect-to ::$https -o root.crl "
    "https://$vault.vault." DRILL_DOMAIN "/crl/root.crl\n"
    "verify() { openssl verify -crl_check -CAfile root.pem -CRLfile root.crl $1.pem; }\n"
    "verify valid\n"
    "says 'certificate revoked' verify revoked\n";

/* Starts commands in the cluster's directory. They and their output are appended to NAME.log. */
static pid_t start_shell(const struct drill *d, const char *name, const char *commands)
{
    char endpoints[256];
    char script[TEXT_LEN];
    pid_t pid;

    site_endpoints(d->site, SITE_WEST, endpoints, sizeof endpoints);
    (void)snprintf(script, sizeof script,
                   "cd '%s'; exec </dev/null >>%s.log 2>&1; PATH='%s':$PATH vault=%s https=%s:%d\n"
                   "export KLUIS_ENDPOINT=%s KLUIS_CA_FILE=ca.crt KLUIS_TOKEN_FILE=token\n"
                   "%sset -v\n%s",
                   cluster_dir(d->cluster), name, site_program("../../client/cli"),
                   d->vaults[SITE_EAST], d->site->place.hosts[0], DRILL_HTTPS_PORT, endpoints,
                   functions, commands);
    pid = fork();
    if (pid < 0) {
        perror("drill: fork");
        exit(1);
    }
    if (pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        (void)execlp("bash", "bash", "-ec", script, (char *)NULL);
        _exit(127);
    }
    return pid;
}

/* Runs commands and records the event. The drill fails if one of them does. */
static bool operate(struct drill *d, const char *commands, const char *event)
{
    int status = -1;

    (void)waitpid(start_shell(d, "operator", commands), &status, 0);
    if (status == 0) {
        drill_event(d, "%s", event);
    } else {
        drill_broken(d, "the step '%s' failed; see the end of operator.log", event);
    }
    return status == 0;
}

static pid_t start_archiver(const struct drill *d)
{
    return start_shell(d, "archiver", "log_in archiver; exec kluis archive run --to archive");
}

static void kill_archiver(pid_t pid)
{
    (void)kill(pid, SIGKILL);
    (void)waitpid(pid, NULL, 0);
}

/* ---- the loss and the restore ---- */

/* Finds the time that a restore has reached in its output, and converts it to the monotonic clock. */
static bool parse_reached(char *output, uint64_t *reached_us)
{
    static const char start[] = "\nreached ";
    char *text = strstr(output, start);
    struct timespec now;
    uint64_t ms = 0;

    if (text == NULL) {
        return false;
    }
    text += strlen(start);
    text[strcspn(text, " \n")] = '\0';
    if (!kl_datetime_parse_ms(text, &ms)) {
        return false;
    }
    *reached_us = harness_now_us();
    (void)clock_gettime(CLOCK_REALTIME, &now);
    *reached_us -= (uint64_t)now.tv_sec * 1000000 + (uint64_t)now.tv_nsec / 1000 - ms * 1000;
    return true;
}

static void destroy_nodes(struct drill *d)
{
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_signal(d->cluster, n, SIGKILL);
    }
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_kill(d->cluster, n);
        if (!kl_os_remove_tree(cluster_data_dir(d->cluster, n))) {
            drill_broken(d, "cannot remove the data directory of n%u", n + 1);
        }
    }
}

/* Runs one command for each node, and starts them. Exits if there is no cluster left to measure. */
static void restore_nodes(struct drill *d)
{
    char archive[512];
    char output[TEXT_LEN];

    (void)snprintf(archive, sizeof archive, "%s/archive", cluster_dir(d->cluster));
    /* With a directory of its own, kluisd stays the user who can read the archive. */
    (void)mkdir(cluster_data_dir(d->cluster, 0), 0700);
    if (site_run((const char *[]){cluster_program(d->cluster), "restore", "--config",
                                  cluster_config(d->cluster, 0), "--from", archive, NULL},
                 output, sizeof output) != 0 ||
        !parse_reached(output, &d->undone_from_us)) {
        (void)fprintf(stderr, "drill: the restore failed:\n%s\n", output);
        exit(1);
    }
    drill_event(d, "n1 is restored to %.1f s before the loss",
                ((double)d->fault_us - (double)d->undone_from_us) / 1e6);
    if (d->undone_from_us + LOSS_MAX_MS * 1000ULL < d->fault_us) {
        drill_broken(d, "the archive lacks more than the last %d s", LOSS_MAX_MS / 1000);
    }
    for (unsigned n = 1; n < SITE_NODES; n++) {
        cluster_wipe(d->cluster, n); /* This runs kluisd --join. */
    }
    if (d->site->place.prepare != NULL) {
        d->site->place.prepare(d->site->place.arg, cluster_dir(d->cluster));
    }
    /* The last replies of the lost nodes must arrive before the first of the new ones. */
    harness_sleep_ms(1000);
    d->undone_until_us = harness_now_us();
    for (unsigned n = 0; n < SITE_NODES; n++) {
        cluster_start(d->cluster, n);
    }
}

void drill_all_lost(struct drill *d)
{
    pid_t archiver;

    if (!operate(d, before_base, "principals and certificates are created")) {
        return;
    }
    archiver = start_archiver(d);
    if (!operate(d, after_base, "after the base backup, access is granted and revoked")) {
        kill_archiver(archiver);
        return;
    }
    harness_sleep_ms(LOSS_MAX_MS + (unsigned)(d->seed % UPLOAD_INTERVAL_MS));
    kill_archiver(archiver);
    drill_fault(d, "the archiver and all nodes are killed, and the data directories are removed");
    destroy_nodes(d);
    restore_nodes(d);
    drill_wait_writes(d, BOTH, "from both regions");
    for (uint32_t g = 0; g < DRILL_GROUPS; g++) {
        if (!cluster_all_voters(d->cluster, d->client, g, WAIT_MS)) {
            drill_broken(d, "a node does not vote in group %u", (unsigned)g);
        }
    }
    drill_event(d, "all nodes have joined");
    (void)operate(d, check_changes, "principals, roles, revocations and purges are checked");
    archiver = start_archiver(d);
    (void)operate(d, "soon periods 2", "the restored cluster is archived");
    kill_archiver(archiver);
}
