/*
 * Backup keys outside the cluster: the recovery file, its import, and the new key of a
 * reseal. test_vaults_restored.c covers scheduled backups.
 */
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include "rpc.pb-c.h"

#include <signal.h>
#include <stdio.h>
#include <string.h>

#define UNSAVED "kluis cluster check | grep -q 'the backup key has no copy'"
#define BACK_UP "kluis vault backup --name team --file team.vault --force"
#define IMPORT  "kluisd --operator-token seal | kluis operator import-recovery --proof-file - "
/* Changes to a new seal in the file `seal`, and leaves the replaced one in `old-seal`. */
#define RESEAL                                                                                     \
    "mv seal old-seal && kluisd --make-seal seal && kluisd --operator-token old-seal | kluis "     \
    "operator reseal --provider file --file seal --proof-file -"
#define BACK_UP_DB "kluis secret backup --vault-name team --name db --force --file "
#define EXPOSED    "a replaced seal would open them"

static void open_with_vault(struct shell *s)
{
    shell_open(s, &(struct cluster_options){.nodes = 1});
    DOES(s, "kluis vault create --name team && mkdir kept && "
            "kluis secret set --vault-name team --name db --value hunter2");
}

/* Each backup comes with the recovery file, so the seal is enough once the cluster is lost. */
TEST(backup_keys, every_backup_opens_after_the_cluster_is_lost)
{
    struct shell lost;
    struct shell s;

    open_with_vault(&lost);
    DOES(&lost, "mkdir -p saved/vault saved/object && ln -s saved/vault/team.vault team.vault");
    DOES(&lost, BACK_UP " && kluis operator rotate --backup-key && " BACK_UP_DB "saved/object/db");

    /* A recovery file that cannot be written fails the command. */
    DOES(&lost, "mkdir kept/$(basename saved/vault/*.recovery)");
    SAYS(&lost, 8, "the recovery file may lack its key", "kluis vault backup -n team -f kept/team");
    SAYS(&lost, 8, ".recovery: Is a directory", BACK_UP_DB "kept/db");
    DOES(&lost, "test ! -e kept/db");

    shell_open(&s, &(struct cluster_options){.nodes = 1});
    DOES(&s, "cd '%s' && cp -a seal saved && cp -a saved '%s'", cluster_dir(lost.c),
         cluster_dir(s.c));
    cluster_free(lost.c);
    DOES(&s, IMPORT "--file saved/vault/*.recovery --seal-file saved/seal");
    DOES(&s, "kluis vault restore --with-access --file saved/vault/team.vault");
    DOES(&s, "kluis vault create -n other");
    DOES(&s, IMPORT "--file saved/object/*.recovery --seal-file saved/seal");
    DOES(&s, "kluis secret restore --vault-name other --file saved/object/db");
    SAYS(&s, 0, "hunter2", "kluis secret show --vault-name other --name db --query value");
    cluster_free(s.c);
}

/* Saves only the bytes of a backup, which are also all that HTTPS clients and the portal get. */
static void save_blob(const struct shell *s, struct kluis_client *client)
{
    struct kluis_blob *blob = NULL;
    char path[4200];
    FILE *file;

    CHECK_EQ(kluis_secret_backup(client, "team", "db", 0, &blob), KLUIS_OK);
    (void)snprintf(path, sizeof path, "%s/kept/db.blob", cluster_dir(s->c));
    file = fopen(path, "wbe");
    CHECK(file != NULL && fwrite(blob->data, blob->len, 1, file) == 1 && fclose(file) == 0);
    kluis_blob_free(blob);
}

/* A backup carries its own key, and no other, so it needs no recovery file. */
TEST(backup_keys, backup_and_seal_are_enough)
{
    struct kluis_client *client;
    struct shell lost;
    struct shell s;
    char path[4200];

    open_with_vault(&lost);
    client = cluster_client(lost.c);
    save_blob(&lost, client);
    DOES(&lost, "kluis operator rotate --backup-key && " BACK_UP_DB "- >kept/piped");
    (void)snprintf(path, sizeof path, "%s/kept/team.vault", cluster_dir(lost.c));
    CHECK_EQ(kluis_vault_backup(client, "team", path, NULL, NULL), KLUIS_OK);
    kluis_close(client);

    shell_open(&s, &(struct cluster_options){.nodes = 1});
    DOES(&s, "cp '%s'/kept/* . && cp '%s/seal' lost-seal", cluster_dir(lost.c),
         cluster_dir(lost.c));
    cluster_free(lost.c);
    SAYS(&s, 7, "written under another seal", IMPORT "--file team.vault");
    SAYS(&s, 7, "is incomplete", "head -c 400 db.blob >short && " IMPORT "--file short");
    DOES(&s, IMPORT "--file team.vault --seal-file lost-seal");
    DOES(&s, "kluis vault restore --with-access --file team.vault && kluis backup verify piped");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify db.blob");
    DOES(&s, IMPORT "--file db.blob --seal-file lost-seal");
    DOES(&s, "kluis vault create -n other && kluis secret restore --vault-name other -f db.blob");
    SAYS(&s, 0, "hunter2", "kluis secret show --vault-name other --name db --query value");

    /* A verification notices damage to the key, which lies at byte 480 in both kinds of file. */
    DOES(&s, "for f in team.vault db.blob; do printf damage | dd of=$f bs=1 seek=480 conv=notrunc "
             "|| exit; done");
    SAYS(&s, 7, "BLOB_TAMPERED", "kluis backup verify team.vault");
    SAYS(&s, 7, "BLOB_TAMPERED", "kluis backup verify db.blob");
    cluster_free(s.c);
}

TEST(backup_keys, check_knows_whether_the_key_is_saved)
{
    struct shell s;
    char line[4200];

    open_with_vault(&s);
    SAYS(&s, 8, "cannot write", "kluis operator export-recovery --directory missing");
    DOES(&s, UNSAVED " && " BACK_UP " && ! " UNSAVED);
    DOES(&s, "kluis operator rotate --backup-key && " UNSAVED);
    DOES(&s, "kluis cluster backup --file all.cluster && ! " UNSAVED);
    SAYS(&s, 0, "recovery files open only with the old seal", RESEAL);
    DOES(&s, UNSAVED " && kluisd --make-seal shared-key");

    (void)snprintf(line, sizeof line, "geography_key_file = %s/shared-key", cluster_dir(s.c));
    shell_configure(&s, line);
    DOES(&s, UNSAVED " && kluis operator rotate --backup-key && ! " UNSAVED);
    cluster_free(s.c);
}

/* The old seal and the recovery file of its time open earlier backups, and no later ones. */
TEST(backup_keys, old_seal_opens_no_later_backup)
{
    struct shell real;
    struct shell s;

    open_with_vault(&real);
    DOES(&real, "kluis vault backup --name team --file kept/before.vault");
    DOES(&real, "kluis operator export-recovery --directory kept && " RESEAL);
    DOES(&real, BACK_UP " && " BACK_UP_DB "db.blob && kluis backup verify kept/before.vault");
    shell_open(&s, &(struct cluster_options){.nodes = 1});
    DOES(&s, "cd '%s' && cp -a kept old-seal team.vault db.blob '%s'", cluster_dir(real.c),
         cluster_dir(s.c));
    cluster_free(real.c);
    DOES(&s, IMPORT "--file kept/*.recovery --seal-file old-seal");
    DOES(&s, "kluis backup verify kept/before.vault");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify team.vault");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify db.blob");
    cluster_free(s.c);
}

/* Calls a method of the service Backups. The caller frees *response with kluis_bytes_free(). */
static enum kluis_status call_backups(struct kluis_client *client, const char *method,
                                      const ProtobufCMessage *request, uint8_t **response,
                                      size_t *n)
{
    uint8_t packed[4096];
    char path[64];

    CHECK(protobuf_c_message_get_packed_size(request) <= sizeof packed);
    (void)snprintf(path, sizeof path, "/kluis.v1.Backups/%s", method);
    return kluis_call(client, path, packed, protobuf_c_message_pack(request, packed), true, NULL,
                      30000, response, n);
}

/* No page is encrypted with a replaced key, whether its header is from before the reseal or was
 * forged with the old seal. */
TEST(backup_keys, reseal_ends_a_backup_in_progress)
{
    Kluis__V1__BackupBeginRequest begin = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__BackupReadRequest read = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    Kluis__V1__BackupBeginResponse *begun;
    struct kluis_client *client;
    char vault[] = "team";
    uint8_t *response = NULL;
    struct shell s;
    size_t n = 0;

    open_with_vault(&s);
    client = cluster_client(s.c);
    begin.vault = read.vault = vault;
    CHECK_EQ(call_backups(client, "Begin", &begin.base, &response, &n), KLUIS_OK);
    begun = kluis__v1__backup_begin_response__unpack(NULL, n, response);
    kluis_bytes_free(response, n);
    read.head = begun->head;
    read.cursor = begun->cursor;
    CHECK_EQ(call_backups(client, "Read", &read.base, &response, &n), KLUIS_OK);
    kluis_bytes_free(response, n);
    DOES(&s, RESEAL);
    CHECK_EQ(call_backups(client, "Read", &read.base, &response, &n), KLUIS_NOT_FOUND);
    CHECK(strstr(kluis_last_error(), "the backup key was replaced") != NULL);
    kluis__v1__backup_begin_response__free_unpacked(begun, NULL);
    kluis_close(client);
    cluster_free(s.c);
}

static void check_backups_are_refused(struct shell *s)
{
    SAYS(s, 4, EXPOSED, BACK_UP);
    SAYS(s, 4, EXPOSED, "kluis backup run -d kept");
    SAYS(s, 5, "BACKUP_KEY_EXPOSED", BACK_UP_DB "db.blob -o json");
    SOON(s, 0, "could not replace the backup key", "kluis cluster status; true");
    SOON(s, 0, "could not replace the backup key", "kluis cluster check; true");
}

static void check_backups_work(struct shell *s)
{
    DOES(s, BACK_UP " && " BACK_UP_DB "db.blob && kluis backup verify first.vault");
    SOON(s, 0, "all is well", "kluis cluster status --query health");
}

TEST(backup_keys, reseal_with_15_older_keys_stops_backups)
{
    struct shell s;

    open_with_vault(&s);
    DOES(&s, "kluis operator key-status --query backupKey -o tsv >oldest");
    DOES(&s, "for i in $(seq 15); do kluis operator rotate --backup-key -o none || exit; done");
    DOES(&s,
         "kluis vault backup -n team -f first.vault && kluis operator key-status -o json >keys");
    SAYS(&s, 10, "vault and object backups are refused", RESEAL);
    CHECK(strstr(s.out, "the seal is changed") != NULL);
    DOES(&s, "kluis operator key-status -o json | cmp - keys");
    cluster_kill(s.c, 0);
    cluster_start(s.c, 0);
    SOON(&s, 4, EXPOSED, BACK_UP);
    check_backups_are_refused(&s);

    /* Restores continue, and retiring a key only makes room. */
    DOES(&s, "kluis vault create -n other && kluis vault restore -f first.vault -n other --objects "
             "secret/db");
    DOES(&s, "kluisd --operator-token seal | kluis operator retire --key-id $(cat oldest) --force "
             "--proof-file -");
    SAYS(&s, 4, EXPOSED, BACK_UP);
    DOES(&s, "kluis operator rotate --backup-key");
    check_backups_work(&s);
    cluster_free(s.c);
}

TEST(backup_keys, reseal_needs_a_new_key_in_a_shared_file)
{
    struct shell s;
    char line[4200];

    open_with_vault(&s);
    DOES(&s, "kluisd --make-seal shared-key");
    (void)snprintf(line, sizeof line, "geography_key_file = %s/shared-key", cluster_dir(s.c));
    shell_configure(&s, line);
    DOES(&s, "kluis operator rotate --backup-key && kluis vault backup -n team -f first.vault");
    SAYS(&s, 10, "vault and object backups are refused", RESEAL);
    check_backups_are_refused(&s);
    SAYS(&s, 10, "vault and object backups are refused", "rm shared-key && " RESEAL);
    DOES(&s, "kluisd --make-seal shared-key && " RESEAL);
    check_backups_work(&s);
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
             "--secret-permissions backup");
    DOES(&s, ". ./login; mkdir one && " BACK_UP_DB "one/db --mode 0640");
    SAYS(&s, 0, "640", "stat -c %%a one/cluster-*.recovery");
    DOES(&s, "set -- $(cat timer); kluis vault set-policy --name team --spn $1 "
             "--secret-permissions backup --key-permissions backup "
             "--certificate-permissions backup");
    SAYS(&s, 5, "FORBIDDEN", ". ./login; kluis operator export-recovery -d kept");
    DOES(&s, ". ./login; kluis backup run team -d kept && ls kept/cluster-*.recovery");
    DOES(&s, ". ./login; " BACK_UP " && cmp cluster-*.recovery one/cluster-*.recovery");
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
    SAYS(&s, 10, "has been retired",
         IMPORT "--file before --directory shares --key-id $(cat first-key)");
    SAYS(&s, 7, "BLOB_GEOGRAPHY", "kluis backup verify first.vault");
    DOES(&s, "kluis vault restore --with-access --file team.vault");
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
