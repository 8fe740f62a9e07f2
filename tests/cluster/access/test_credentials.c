/* Tests the library's calls that change a password and revoke a credential, with a real node. */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <string.h>

#define OLD "the first password"
#define NEW "the second password"

enum { CALL_MS = 60000 };

TEST(credentials, change_and_revoke)
{
    const char *const create[] = {"principal",
                                  "create",
                                  "--kind=user",
                                  "--name=ann",
                                  "--password",
                                  OLD,
                                  "--query=credentials[0].keyId",
                                  "--output=tsv",
                                  "--only-show-errors",
                                  NULL};
    struct kluis_credentials ann = {.client_id = "ann", .password = OLD};
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *admin = cluster_client(c);
    struct kluis_client *client = cluster_client(c);
    struct kluis_whoami *me = NULL;
    char id[512];

    cluster_make_vault(admin, "team");
    CHECK_EQ(cluster_cli(c, create, id, sizeof id), 0);
    id[strcspn(id, "\n")] = '\0';
    CHECK_EQ(kluis_login(client, &ann, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_password_change(client, OLD, "", CALL_MS), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_password_change(client, NULL, NEW, CALL_MS), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_password_change(client, OLD, NEW, CALL_MS), KLUIS_OK);
    CHECK_EQ(kluis_whoami(client, CALL_MS, &me), KLUIS_UNAUTHENTICATED);
    ann.password = NEW;
    CHECK_EQ(kluis_login(client, &ann, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_credential_revoke(client, "ann", id, CALL_MS), KLUIS_FORBIDDEN);
    CHECK_EQ(kluis_credential_revoke(admin, "ann", "", CALL_MS), KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_credential_revoke(admin, "ann", id, CALL_MS), KLUIS_OK);
    CHECK_EQ(kluis_whoami(client, CALL_MS, &me), KLUIS_OK);
    kluis_whoami_free(me);
    kluis_close(client);
    kluis_close(admin);
    cluster_free(c);
}
