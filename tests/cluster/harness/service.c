/* Implements the service principal of service.h. */
#include "tests/cluster/harness/service.h"

#include "tests/lib/test.h"

#include <string.h>

enum { CALL_MS = 60000, TEXT_LEN = 512 };

void service_create(struct cluster *c, struct kluis_client *admin, const char *vault,
                    struct service *out)
{
    const char *const words[] = {"principal", "create",  "--name",
                                 "service",   "--query", "join(' ', [appId, password])",
                                 "--output",  "tsv",     "--only-show-errors",
                                 NULL};
    const char *const update[] = {
        "vault",   "update", "--name",   vault, "--enable-rbac-authorization", "true",
        "--query", "id",     "--output", "tsv", "--only-show-errors",          NULL};
    char text[TEXT_LEN];
    char *rest = NULL;

    cluster_make_vault(admin, vault);
    if (cluster_cli(c, update, out->vault_id, sizeof out->vault_id) != 0) {
        fail_msg("kluis vault update: %s", out->vault_id);
    }
    out->vault_id[strcspn(out->vault_id, "\n")] = '\0';
    if (cluster_cli(c, words, text, sizeof text) != 0) {
        fail_msg("kluis principal create: %s", text);
    }
    (void)snprintf(out->client_id, sizeof out->client_id, "%s", strtok_r(text, " ", &rest));
    (void)snprintf(out->secret, sizeof out->secret, "%s", strtok_r(NULL, "\n", &rest));
}

static const char *scope_of(const struct service *s, const char *secret, char out[TEXT_LEN])
{
    (void)snprintf(out, TEXT_LEN, "%s/secrets/%s", s->vault_id, secret);
    return out;
}

void service_grant(struct kluis_client *admin, const struct service *s, const char *secret,
                   const char *role)
{
    char scope[TEXT_LEN];

    CHECK_EQ(
        kluis_role_assign(admin, s->client_id, role, scope_of(s, secret, scope), CALL_MS, NULL),
        KLUIS_OK);
}

void service_revoke(struct kluis_client *admin, const struct service *s, const char *secret)
{
    struct kluis_role_assignment_list *list = NULL;
    char scope[TEXT_LEN];

    CHECK_EQ(kluis_role_assignment_list(admin, s->client_id, scope_of(s, secret, scope), 0, NULL,
                                        CALL_MS, &list),
             KLUIS_OK);
    CHECK_EQ(list->n, 1);
    CHECK_EQ(kluis_role_unassign(admin, list->items[0].id, scope, CALL_MS), KLUIS_OK);
    kluis_role_assignment_list_free(list);
}

struct kluis_client *service_log_in(const struct cluster *c, const struct service *s)
{
    const char *endpoints[CLUSTER_NODES_MAX];
    const struct kluis_options options = {
        .endpoints = endpoints, .endpoints_n = cluster_size(c), .ca_file = cluster_ca(c)};
    const struct kluis_credentials credentials = {.client_id = s->client_id, .secret = s->secret};
    struct kluis_client *client = NULL;

    for (unsigned i = 0; i < cluster_size(c); i++) {
        endpoints[i] = cluster_endpoint(c, i);
    }
    CHECK_EQ(kluis_open(&options, &client, NULL, 0), KLUIS_OK);
    CHECK_EQ(kluis_login(client, &credentials, CALL_MS, NULL), KLUIS_OK);
    return client;
}
