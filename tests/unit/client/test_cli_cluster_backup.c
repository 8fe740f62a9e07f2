/* Tests that `kluis cluster backup` keeps no file whose groups do not fit its keyring. */
#include "tests/unit/client/cli_run.h"

#include <unistd.h>

static struct {
    atomic_bool moving;
    atomic_uint changes;  /* The keyring changes this often, each time that group 1 is captured. */
    atomic_bool resealed; /* The node refuses to continue with the key of the header. */
} script;

static void answer(struct fake_call *c)
{
    Kluis__V1__ClusterBackupBeginResponse r = KLUIS__V1__CLUSTER_BACKUP_BEGIN_RESPONSE__INIT;
    uint32_t groups[] = {0, 1};
    uint8_t keyring = (uint8_t)script.changes;

    if (script.resealed && strcmp(c->call->method, "/kluis.v1.Cluster/BackupRead") == 0) {
        fake_status(c, KL_CHANGED);
        return;
    }
    /* The other methods get an empty message. */
    if (strcmp(c->call->method, "/kluis.v1.Cluster/BackupBegin") == 0) {
        Kluis__V1__ClusterBackupBeginRequest *request =
            kluis__v1__cluster_backup_begin_request__unpack(NULL, c->call->payload.len,
                                                            c->call->payload.data);

        if (request->group == 1 && script.changes > 0) {
            script.changes--;
        }
        protobuf_c_message_free_unpacked(&request->base, NULL);
        r.keyring = (ProtobufCBinaryData){1, &keyring};
        r.groups = groups;
        r.n_groups = 2;
        r.moving = script.moving;
        r.cursor = (ProtobufCBinaryData){script.resealed, &keyring};
    }
    fake_ok(c, &r);
}

static void check_backup(bool moving, unsigned changes, int code)
{
    struct stage s;
    struct run r;
    char path[300], line[400];

    script.moving = moving;
    script.changes = changes;
    stage_start(&s, answer);
    (void)snprintf(path, sizeof path, "%s/backup", s.dir);
    (void)snprintf(line, sizeof line, "cluster backup --file %s", path);
    r = run(&s.env, line);
    CHECK_EQ(r.code, code);
    CHECK_EQ(strstr(r.err, "changed during the backup") != NULL, code != KL_CLI_OK);
    CHECK(strstr(r.err, "another client") == NULL);
    CHECK_EQ(access(path, F_OK) == 0, code == KL_CLI_OK);
    run_free(&r);
    stage_stop(&s);
}

TEST(cluster_backup, fails_if_the_keyring_changes)
{
    check_backup(false, 0, KL_CLI_OK);
    check_backup(false, 1, KL_CLI_CONFLICT);
}

TEST(cluster_backup, names_a_reseal_between_two_pages)
{
    script.resealed = true;
    check_backup(false, 0, KL_CLI_CONFLICT);
    script.resealed = false;
}

TEST(cluster_backup, starts_again_while_vaults_move)
{
    check_backup(true, 1, KL_CLI_OK);
    check_backup(true, 1000, KL_CLI_CONFLICT);
}
