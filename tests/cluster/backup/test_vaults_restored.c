/*
 * The drill "vaults-restored": every node is destroyed, and a new cluster restores the vaults from the
 * folder of scheduled backups and the seal alone. deploy/drill runs this program by that name.
 */
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <stdio.h>

enum { NODES = 3 };

static void fill_and_back_up(struct shell *s, const char *vault)
{
    DOES(s, "kluis vault create --name %s", vault);
    DOES(s, "kluis secret set --vault-name %s --name db --value of-%s", vault, vault);
    DOES(s, "kluis key create --vault-name %s --name signer --kty EC", vault);
    DOES(s, "kluis vault schedule-backup --name %s --every 24h", vault);
    SOON(s, 0, "", "ls backups/%s-*.vault", vault);
}

/* The two vaults are backed up with different keys, and the seal changes after both backups. */
static void live(struct shell *s)
{
    char line[4200];

    DOES(s, "mkdir backups");
    (void)snprintf(line, sizeof line, "backup_dir = %s/backups", cluster_dir(s->c));
    shell_configure(s, line);
    fill_and_back_up(s, "early");
    DOES(s, "kluis operator rotate --backup-key");
    fill_and_back_up(s, "late");
    DOES(s, "kluisd --make-seal last-seal");
    DOES(s, "kluisd --operator-token seal | "
            "kluis operator reseal --provider file --file last-seal --proof-file -");

    /* No backup is due for a day, so the nodes must rewrite the recovery file without one. */
    DOES(s, "mkdir expected");
    SOON(s, 0, "",
         "kluis operator export-recovery --directory expected && "
         "cmp expected/*.recovery backups/*.recovery");
}

TEST(drill, vaults_restored)
{
    const struct cluster_options options = {.nodes = NODES};
    struct shell lost;
    struct shell next;
    uint64_t begun_us;

    shell_open(&lost, &options);
    live(&lost);
    for (unsigned i = 0; i < NODES; i++) {
        cluster_kill(lost.c, i);
        DOES(&lost, "rm -r '%s'", cluster_data_dir(lost.c, i));
    }

    begun_us = harness_now_us();
    shell_open(&next, &options);
    DOES(&next, "cp -a '%s/backups' '%s/last-seal' .", cluster_dir(lost.c), cluster_dir(lost.c));
    cluster_free(lost.c);
    SAYS(&next, 7, "kluis operator import-recovery",
         "kluis vault restore --file \"$(ls backups/late-* | tail -1)\"");
    DOES(&next, "kluisd --operator-token seal | kluis operator import-recovery "
                "--file backups/*.recovery --seal-file last-seal --proof-file -");
    for (const char *const *vault = (const char *const[]){"early", "late", NULL}; *vault != NULL;
         vault++) {
        DOES(&next, "kluis vault restore --with-access --file \"$(ls backups/%s-* | tail -1)\"",
             *vault);
        SAYS(&next, 0, *vault, "kluis secret show --vault-name %s --name db --query value", *vault);
        DOES(&next, "kluis key show --vault-name %s --name signer", *vault);
    }
    (void)printf("vaults-restored: a new cluster served both vaults after %.1f s\n",
                 (double)(harness_now_us() - begun_us) / 1e6);
    cluster_free(next.c);
}
