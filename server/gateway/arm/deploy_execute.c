/*
 * Runs each resource of a deployment as a nested exchange, through the function that serves the
 * resource's own route. Permissions, checks and errors are therefore the same as for a direct
 * request, and a resource that is already up to date stays unchanged.
 */
#include "server/gateway/arm/deploy_execute.h"
#include "server/gateway/gate_impl.h"

#include <openssl/evp.h>
#include <strings.h>

enum { EACH_MS = 30000, ARGS = 4 };

static const struct carrier {
    const char *type;
    struct kl_gate_route get, put;
} carriers[] = {
    {"", {.path = "", .serve = kl_arm_group_get}, {.serve = NULL}},
    {"Microsoft.KeyVault/vaults",
     {.path = "", .serve = kl_arm_vault_get},
     {.path = "", .serve = kl_arm_vault_put}},
    {"Microsoft.KeyVault/vaults/secrets",
     {.path = "", .serve = kl_arm_secret_get},
     {.path = "", .serve = kl_arm_secret_put}},
    {"Microsoft.KeyVault/vaults/keys",
     {.path = "", .serve = kl_arm_key_get},
     {.path = "", .serve = kl_arm_key_put}},
    {"Microsoft.KeyVault/vaults/accessPolicies",
     {.serve = NULL},
     {.path = "", .serve = kl_arm_policies_put}},
    {"Microsoft.Authorization/roleAssignments",
     {.serve = NULL},
     {.path = "", .serve = kl_arm_assignment_put}},
};

static const struct kl_gate_route *route_of(const char *type, bool put)
{
    for (size_t i = 0; i < sizeof carriers / sizeof carriers[0]; i++) {
        if (strcasecmp(carriers[i].type, type) == 0) {
            return put ? &carriers[i].put : &carriers[i].get;
        }
    }
    return NULL;
}

/* ---- ids ---- */

/* Returns segment n of a resource id, counting from 0, or "" if the id has fewer segments. */
static const char *segment(struct kl_exchange *x, const char *id, size_t n)
{
    for (; n > 0 && id != NULL; n--) {
        id = strchr(id + 1, '/');
    }
    return id == NULL || *id == '\0' ? ""
                                     : kl_gate_text(x, "%.*s", (int)strcspn(id + 1, "/"), id + 1);
}

const char *kl_deploy_type_of(struct kl_exchange *x, const char *id)
{
    const char *type = kl_gate_text(x, "%s/%s", segment(x, id, 5), segment(x, id, 6));
    const char *below = segment(x, id, 8);
    const struct kl_gate_route *get;

    type = below[0] == '\0' ? type : kl_gate_text(x, "%s/%s", type, below);
    get = strcasecmp(segment(x, id, 4), "providers") == 0 ? route_of(type, false) : NULL;
    return get != NULL && get->serve != NULL ? type : "";
}

/* ---- nested exchanges ---- */

struct inner {
    /* Must be first, because ending the exchange frees the whole struct through it. */
    struct kl_exchange x;
    struct kl_gate_rpc rpc;
    struct kl_http_head head;
};

/* Derives the nested exchange's seed for request ids from the outer seed and the resource's id. */
static bool seed(const struct kl_exchange *outer, struct inner *in)
{
    EVP_MD_CTX *md = EVP_MD_CTX_new();
    const bool ok = md != NULL && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1 &&
                    EVP_DigestUpdate(md, outer->rpc->seed, sizeof outer->rpc->seed) == 1 &&
                    EVP_DigestUpdate(md, in->head.path, strlen(in->head.path)) == 1 &&
                    EVP_DigestFinal_ex(md, in->rpc.seed, NULL) == 1;

    EVP_MD_CTX_free(md);
    return ok;
}

static struct inner *begin(struct kl_exchange *outer, const char *id, const char *api, bool put)
{
    /* Positions of the subscription, group, vault and object in a resource id. */
    static const size_t places[ARGS] = {1, 3, 7, 9};
    const struct kl_clock *clock = outer->o->clock;
    struct inner *in = kl_calloc(1, sizeof *in);

    if (in == NULL) {
        return NULL;
    }
    in->head = *outer->head;
    in->head.method = put ? "PUT" : "GET";
    in->head.path = id;
    in->head.query = "";
    in->x =
        (struct kl_exchange){.gate = outer->gate,
                             .o = outer->o,
                             .http = outer->http,
                             .head = &in->head,
                             .host = outer->host,
                             .api = api,
                             .deadline_us = clock->mono_us(clock->ctx) + EACH_MS * UINT64_C(1000),
                             .rpc = &in->rpc};
    memcpy(in->x.port, outer->port, sizeof in->x.port);
    memcpy(in->rpc.audience, outer->rpc->audience, sizeof in->rpc.audience);
    memcpy(in->rpc.remote, outer->rpc->remote, sizeof in->rpc.remote);
    kl_arena_init(&in->x.arena);
    atomic_init(&in->rpc.refs, 1);
    (void)sem_init(&in->rpc.replied, 0, 0);
    for (size_t i = 0; i < ARGS; i++) {
        in->x.args[i] = segment(outer, id, places[i]);
    }
    in->x.arena.no_memory = outer->arena.no_memory || !seed(outer, in);
    return in;
}

struct kl_gate_result kl_deploy_carry(struct kl_exchange *x, const char *type, const char *id,
                                      const char *api, json_t *body)
{
    struct kl_gate_result result = {.status = 503};
    const struct kl_gate_route *route = route_of(type, body != NULL);
    struct inner *in = begin(x, id, api, body != NULL);

    if (in == NULL || route == NULL || route->serve == NULL) {
        json_decref(body);
        kl_free(in);
        return result;
    }
    in->x.json = body == NULL ? json_object() : body;
    in->x.route = route;
    in->x.result = &result;
    route->serve(&in->x); /* The route answers, which ends and frees the nested exchange. */
    return result;
}
