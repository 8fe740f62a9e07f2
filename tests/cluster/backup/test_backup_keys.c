/*
 * Backup keys outside the cluster: the recovery file, its import, and the warnings when there is
 * none. test_vaults_restored.c covers scheduled backups.
 */
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>

#define UNSAVED "knows of no recovery file, key file or cluster backup"
#define BACK_UP "kluis vault backup --name team --file team.vault --force"
#define IMPORT  "kluisd --operator-token seal | kluis operator import-recovery --proof-file - "

static void open_with_vault(struct shell *s)
{
    shell_open(s, &(struct cluster_options){.nodes = 1});
    DOES(s, "kluis vault create --name team && mkdir kept && "
            "kluis secret set --vault-name team --name db --value hunter2");
}

static void check_no_warning(struct shell *s, const char *command)
{
    DOES(s, "%s", command);
    CHECK(strstr(s->out, "warning") == NULL);
}

TEST(backup_keys, warning_until_the_key_has_a_copy)
{
    struct shell s;
    char line[4200];

    open_with_vault(&s);
    SAYS(&s, 0, UNSAVED, BACK_UP " 2>&1 >/dev/null");
    SAYS(&s, 8, "cannot write", "kluis operator export-recovery --directory missing");
    SAYS(&s, 0, UNSAVED, BACK_UP);
    DOES(&s, "kluis backup run --directory kept");
    check_no_warning(&s, BACK_UP);

    SAYS(&s, 0, UNSAVED, "kluis operator rotate --backup-key 2>&1 >/dev/null");
    SAYS(&s, 0, UNSAVED, BACK_UP);
    DOES(&s, "kluis cluster backup --file all.cluster");
    check_no_warning(&s, BACK_UP);

    /* A copy under the previous seal does not count: that seal may be destroyed. */
    SAYS(&s, 0, "recovery files open only with the old seal",
         "kluisd --make-seal next && kluisd --operator-token seal | "
         "kluis operator reseal --provider file --file next --proof-file - && mv next seal");
    SAYS(&s, 0, UNSAVED, BACK_UP);

    DOES(&s, "kluisd --make-seal shared-key");
    (void)snprintf(line, sizeof line, "geography_key_file = %s/shared-key", cluster_dir(s.c));
    shell_configure(&s, line);
    SAYS(&s, 0, UNSAVED, BACK_UP);
    check_no_warning(&s, "kluis operator rotate --backup-key");
    check_no_warning(&s, BACK_UP);
    cluster_free(s.c);
}

/* A principal that may back up one vault gets the file, and a principal that may not is refused. */
TEST(backup_keys, permissions_of_a_backup_are_enough)
{
    struct shell s;

    open_with_vault(&s);
    DOES(&s, "kluis principal create --name timer --query '[appId,password]' -o tsv >timer");
    DOES(&s, "set -- $(cat timer); printf 'unset KLUIS_TOKEN_FILE\\nexport KLUIS_CLIENT_ID=%%s "
             "KLUIS_CLIENT_SECRET=%%s\\n' $1 $2 >login");
    SAYS(&s, 5, "FORBIDDEN", ". ./login; kluis backup run team -d kept --recovery-only");
    DOES(&s, "set -- $(cat timer); kluis vault set-policy --name team --spn $1 "
             "--secret-permissions backup --key-permissions backup "
             "--certificate-permissions backup");
    SAYS(&s, 5, "FORBIDDEN", ". ./login; kluis operator export-recovery -d kept");
    DOES(&s, ". ./login; kluis backup run team -d kept && ls kept/cluster-*.recovery");
    cluster_free(s.c);
}

/* Creates the backups first.vault and db.blob under a key that is then retired, team.vault under
 * the current key, and the recovery files `before` and `after` the retirement. The seal uses shares
 * from the start. */
static void retire_a_key(struct shell *s)
{
    DOES(s, "kluisd --make-shares shares --shares 3 --threshold 2 && kluisd --operator-token seal "
            "| kluis operator reseal --provider shares --directory shares --proof-file -");
    DOES(s, "kluis vault backup --name team --file first.vault && "
            "kluis secret backup --vault-name team --name db --file db.blob && "
            "kluis operator key-status --query backupKey -o tsv >first-key");
    DOES(s, "kluis operator rotate --backup-key && " BACK_UP);
    DOES(s, "kluis backup run -d kept && cp kept/*.recovery before");
    SAYS(s, 0, "Older copies of the recovery file",
         "cat shares/share-[12] | kluisd --operator-token - | "
         "kluis operator retire --key-id $(cat first-key) --force --proof-file -");
    DOES(s, "kluis backup run -d kept && cp kept/*.recovery after && ! cmp -s before after");
}

TEST(backup_keys, import_keeps_the_effect_of_retiring)
{
    struct shell old;
    struct shell s;

    open_with_vault(&old);
    retire_a_key(&old);
    shell_open(&s, &(struct cluster_options){.nodes = 1});
    DOES(&s, "cd '%s' && cp -a shares *.vault db.blob first-key before after '%s'",
         cluster_dir(old.c), cluster_dir(s.c));
    DOES(&s, "rm shares/share-1 && kluis vault create --name other");

    SAYS(&s, 7, "import the recovery file", "kluis vault restore --file team.vault");
    SAYS(&s, 7, "import the recovery file", "kluis secret restore --vault-name other -f db.blob");
    SAYS(&s, 7, "written under another seal", IMPORT "--file after");
    SAYS(&s, 7, "not a recovery file", IMPORT "--file first-key");
    SAYS(&s, 7, "damaged", "{ head -c -4 after; printf 1234; } >bad; " IMPORT "-f bad -d shares");
    SAYS(&s, 5, "proof",
         "echo no | kluis operator import-recovery --proof-file - --file after -d shares");

    SAYS(&s, 7, "the file holds these keys", IMPORT "--file after -d shares --key-id first");

    /* An older copy still holds the retired key. */
    DOES(&s, IMPORT "--file before --directory shares --key-id $(cat first-key)");
    DOES(&s, "kluis secret restore --vault-name other --file db.blob");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify team.vault");
    SAYS(&s, 2, "was imported", "kluis operator retire --key-id $(cat first-key)");
    DOES(&s, "kluisd --operator-token seal | "
             "kluis operator retire --key-id $(cat first-key) --force --proof-file -");
    SAYS(&s, 0, "has been retired", IMPORT "--file before --directory shares");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify first.vault");
    DOES(&s, "kluis vault restore --file team.vault");
    SAYS(&s, 0, "hunter2", "kluis secret show --vault-name team --name db --query value");

    /* The two clusters can share a folder. */
    DOES(&s, "kluis backup run -d '%s/kept' team", cluster_dir(old.c));
    SAYS(&old, 0, "2", "ls kept/*.recovery | wc -l");
    /* The revision and the tag are left out: they change ten seconds after the reseal. */
    DOES(&old, "f=$(kluis operator export-recovery -d kept --query file -o tsv) && "
               "cmp -n 36 after $f && cmp -i 44 -n $(($(wc -c <after) - 44 - 32)) after $f");
    cluster_free(old.c);
    cluster_free(s.c);
}

/* A cluster restored from an older cluster backup lacks the newest key. It must leave the
 * original's recovery file alone, and can import it with the seal that they share. */
TEST(backup_keys, restored_cluster_has_a_file_of_its_own)
{
    struct shell s;

    open_with_vault(&s);
    DOES(&s, "kluis cluster backup --file all.cluster && kluis operator rotate --backup-key");
    DOES(&s, BACK_UP " && kluis backup run -d kept && ls kept/*.recovery >name");
    DOES(&s, "cp $(cat name) original");
    cluster_kill(s.c, 0);
    DOES(&s, "rm -r '%s' && kluisd restore --config '%s' --from all.cluster",
         cluster_data_dir(s.c, 0), cluster_config(s.c, 0));
    cluster_start(s.c, 0);
    SOON(&s, 0, "", "kluis backup run -d kept && cmp original $(cat name)");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify team.vault");

    /* Even under this cluster's name, a file with other keys stays. A damaged file is replaced. */
    DOES(&s, "kluis operator export-recovery -d kept --query file -o tsv >name");
    SAYS(&s, 4, "was not replaced", "cp original $(cat name) && kluis backup run -d kept");
    DOES(&s, "cmp original $(cat name) && : >$(cat name) && kluis backup run -d kept && "
             "test -s $(cat name) && test -z \"$(find kept -name '.*' ! -name '.origin-*')\"");

    DOES(&s, IMPORT "--file original");
    DOES(&s, "kluis backup verify team.vault");
    cluster_free(s.c);
}

/* Damage to the revision makes the file look newer than the cluster's, yet it cannot be imported. */
TEST(backup_keys, file_that_only_looks_newer_is_replaced)
{
    struct shell s;

    open_with_vault(&s);
    DOES(&s, "kluis backup run -d kept && cp kept/*.recovery sound");
    DOES(&s, "printf x | dd of=$(ls kept/*.recovery) bs=1 seek=40 conv=notrunc");
    SAYS(&s, 7, "damaged", IMPORT "--file kept/*.recovery");
    DOES(&s, "kluis backup run -d kept && cmp sound kept/*.recovery");
    cluster_free(s.c);
}

/* Backups work with a node that reports port 0 as its address, as kluisd --dev --listen 127.0.0.1:0
 * does. */
TEST(backup_keys, single_node_with_port_0)
{
    struct shell s;
    char line[256];

    open_with_vault(&s);
    DOES(&s, "sed -i '/^listen_client/d; s/^client_address.*/client_address = 127.0.0.1:0/' '%s'",
         cluster_config(s.c, 0));
    (void)snprintf(line, sizeof line, "listen_client = %s", cluster_endpoint(s.c, 0));
    shell_configure(&s, line);
    SAYS(&s, 0, "127.0.0.1:0", "kluis cluster status");
    DOES(&s, "kluis cluster backup --file all.cluster && kluis cluster digest");
    DOES(&s, "kluis backup run -d kept && " IMPORT "--file kept/*.recovery");
    cluster_free(s.c);
}

/* A hanging backup program for one vault, or a `backup run` that holds its lock, does not delay the
 * backups of other vaults. */
TEST(backup_keys, hanging_backup_does_not_delay_others)
{
    struct shell s;
    char line[4200];

    open_with_vault(&s);
    DOES(&s, "printf '#!/bin/sh\\ncd %%s\\n[ $1 = team ] && exec flock -s kept "
             "flock kept/.lock-team sh -c \"echo >>hangs; sleep 300\"\\n"
             "exec kluis backup run $1 --wait -d kept\\n' \"$PWD\" >script && chmod 700 script");
    (void)snprintf(line, sizeof line, "backup_command = %s/script", cluster_dir(s.c));
    shell_configure(&s, line);
    DOES(&s, "kluis vault create --name other");
    DOES(&s, "kluis vault schedule-backup --name team --every 24h");
    SOON(&s, 0, "", "test -e hangs");
    DOES(&s, "kluis vault schedule-backup --name other --every 24h");
    SOON(&s, 0, "", "ls kept/other-*.vault");
    SAYS(&s, 4, "another run is backing up team", "kluis backup run team -d kept");
    DOES(&s, "test $(wc -l <hangs) = 1");
    cluster_signal(s.c, 0, SIGTERM); /* The node ends the program that hangs. */
    CHECK_EQ(cluster_wait(s.c, 0, 60000), 0);
    cluster_free(s.c);
}
