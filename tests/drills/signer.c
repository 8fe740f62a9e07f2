/*
 * Checks key operations on every node during a drill. A thread disables and enables a key, and
 * revokes and grants the role to use it. As soon as a change is acknowledged, a service principal
 * asks each node for a signature over HTTPS. A node need not answer, but an answer must obey the
 * change. These requests bypass the router, so they also reach the nodes that are cut off.
 */
#include "common/alloc.h"
#include "tests/drills/drill.h"
#include "tests/drills/rest.h"

#include <curl/curl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define KEY "signing"

/* A change has a long deadline, because an abandoned one could still be applied after the next. */
enum { CREATE_MS = 30000, CHANGE_MS = 60000, SIGN_MS = 500, PAUSE_MS = 200, TEXT_LEN = 512 };
enum change { GRANT, DISABLE, ENABLE, REVOKE, CHANGES };

struct drill_signer {
    struct drill *d;
    struct kluis_client *client;
    struct rest *nodes[DRILL_SERVING_NODES];
    char client_id[TEXT_LEN], client_secret[TEXT_LEN], scope[TEXT_LEN];
    char violation[DRILL_TEXT];
    unsigned answers;
    bool by_followers; /* Some node has reported that it signed as a follower. */
    atomic_bool stop;
    pthread_t thread;
};

static enum kluis_status revoke_role(struct drill_signer *s)
{
    struct kluis_role_assignment_list *list = NULL;
    enum kluis_status st =
        kluis_role_assignment_list(s->client, s->client_id, s->scope, 0, NULL, CHANGE_MS, &list);

    for (size_t i = 0; st == KLUIS_OK && i < list->n; i++) {
        st = kluis_role_unassign(s->client, list->items[i].id, s->scope, CHANGE_MS);
    }
    kluis_role_assignment_list_free(list);
    return st;
}

/* Returns true once the change is certain. It may be repeated after an unknown outcome. */
static bool make_change(struct drill_signer *s, enum change change)
{
    const struct kluis_key_update update = {.set_enabled = true, .enabled = change == ENABLE};
    enum kluis_status st;

    if (change == GRANT) {
        st = kluis_role_assign(s->client, s->client_id, "Key Vault Crypto User", s->scope,
                               CHANGE_MS, NULL);
    } else if (change == REVOKE) {
        st = revoke_role(s);
    } else {
        st = kluis_key_update(s->client, s->d->vaults[SITE_WEST], KEY, NULL, &update, CHANGE_MS,
                              NULL);
    }
    return st == KLUIS_OK || st == KLUIS_ALREADY_EXISTS;
}

static void check_node(struct drill_signer *s, unsigned node, enum change change)
{
    static const char *const events[CHANGES] = {"the role was granted", "the key was disabled",
                                                "the key was enabled", "the role was revoked"};
    const enum kluis_status st = rest_sign(s->nodes[node], s->d->vaults[SITE_WEST], KEY, SIGN_MS);
    const bool allowed = change == GRANT || change == ENABLE;

    if (st != KLUIS_OK && st != KLUIS_FORBIDDEN && st != KLUIS_VAULT_NOT_FOUND) {
        return;
    }
    s->answers++;
    if (st != (allowed ? KLUIS_OK : KLUIS_FORBIDDEN) && s->violation[0] == 0) {
        (void)snprintf(s->violation, sizeof s->violation,
                       "stale key operation: n%u answered %s after %s", node + 1,
                       kluis_status_name(st), events[change]);
    }
}

static void *run(void *arg)
{
    struct drill_signer *s = arg;
    const unsigned pause_ms = s->d->pairs ? 5 * PAUSE_MS : PAUSE_MS;

    for (unsigned step = 0; !atomic_load(&s->stop); harness_sleep_ms(pause_ms)) {
        const enum change change = (enum change)(step % CHANGES);

        if (!make_change(s, change)) {
            continue;
        }
        /* The first node has the least time to learn of the change, so they take turns. */
        for (unsigned i = 0; i < DRILL_SERVING_NODES; i++) {
            check_node(s, (step / CHANGES + i) % DRILL_SERVING_NODES, change);
        }
        s->by_followers = s->by_followers || drill_counts(s->d, "kluis_follower_operations_total");
        step++;
    }
    return NULL;
}

static bool prepare(struct drill_signer *s)
{
    const struct drill *d = s->d;
    struct kluis_vault *vault = NULL;
    char path[TEXT_LEN];
    FILE *f;
    bool ok;

    (void)snprintf(path, sizeof path, "%s/%s.login", cluster_dir(d->cluster), site_name(SITE_WEST));
    f = fopen(path, "re");
    if (f == NULL) {
        return false;
    }
    ok = fgets(s->client_id, TEXT_LEN, f) != NULL && fgets(s->client_secret, TEXT_LEN, f) != NULL &&
         curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK;
    (void)fclose(f);
    s->client_id[strcspn(s->client_id, "\n")] = 0;
    s->client_secret[strcspn(s->client_secret, "\n")] = 0;
    for (unsigned n = 0; ok && n < DRILL_SERVING_NODES; n++) {
        s->nodes[n] = rest_new(&(struct rest_options){.hosts = &d->site->place.hosts[n],
                                                      .hosts_n = 1,
                                                      .ca_file = cluster_ca(d->cluster),
                                                      .client_id = s->client_id,
                                                      .client_secret = s->client_secret});
        ok = s->nodes[n] != NULL;
    }
    if (!ok || kluis_vault_get(s->client, d->vaults[SITE_WEST], CREATE_MS, &vault) != KLUIS_OK) {
        return false;
    }
    (void)snprintf(s->scope, sizeof s->scope,
                   "/subscriptions/%s/resourceGroups/%s/providers/Microsoft.KeyVault/vaults/%s",
                   vault->subscription, vault->resource_group, vault->name);
    kluis_vault_free(vault);
    return kluis_key_create(s->client, d->vaults[SITE_WEST], KEY,
                            &(struct kluis_key_options){.type = "EC", .curve = "P-384"}, CREATE_MS,
                            NULL) == KLUIS_OK;
}

struct drill_signer *drill_signer_start(struct drill *d)
{
    struct drill_signer *s = kl_calloc(1, sizeof *s);

    if (s != NULL) {
        s->d = d;
        s->client = cluster_client(d->cluster);
    }
    if (s == NULL || !prepare(s) || pthread_create(&s->thread, NULL, run, s) != 0) {
        (void)fprintf(stderr, "drill: cannot start the key operations: %s\n", kluis_last_error());
        exit(1);
    }
    return s;
}

void drill_signer_stop(struct drill_signer *s)
{
    if (s == NULL) {
        return;
    }
    atomic_store(&s->stop, true);
    (void)pthread_join(s->thread, NULL);
    if (s->violation[0] != 0) {
        drill_broken(s->d, "%s", s->violation);
    } else if (!s->d->pairs && (s->answers == 0 || !s->by_followers)) {
        /* Two faults may keep the followers from answering for a whole round. */
        drill_broken(s->d, "no key operations on followers were checked");
    } else {
        drill_event(s->d, "%u key operations obeyed the latest change", s->answers);
    }
    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        rest_free(s->nodes[n]);
    }
    kluis_close(s->client);
    kl_free(s);
}
