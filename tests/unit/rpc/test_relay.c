/* Tests that relaying gives no caller and no node more than it had. */
#include "tests/unit/rpc/fixtures/fixture.h"

#include <stdio.h>

#define TEXT(s) ((char *)(uintptr_t)(s))
#define STATUS  "/kluis.v1.Cluster/Status"

static const struct kl_node_info infos[] = {
    {1, "one", "north", "127.0.0.1:1001", false, 0},
    {2, "two", "south", "127.0.0.1:1002", true, 0},
    {3, "three", "south", "127.0.0.1:1003", true, 0},
};

static struct fix *with_two_witnesses(void)
{
    struct fix *f = fix_new(1);

    for (size_t i = 0; i < FIX_NODES; i++) {
        f->nodes[i].view.nodes = infos;
        f->nodes[i].view.nodes_n = FIX_NODES;
        f->nodes[i].view.witness = infos[i].witness;
    }
    return f;
}

/* Checks the status of the relaying call, or that of the node's answer if the call succeeds. */
static void check_relay(struct fix *f, const char *method, const char *address, enum kl_status st)
{
    Kluis__V1__ClusterRelayRequest req = KLUIS__V1__CLUSTER_RELAY_REQUEST__INIT;
    char *addresses[] = {TEXT(address)};
    struct answer a;

    req.method = TEXT(method);
    req.addresses = addresses;
    req.n_addresses = 1;
    a = call(f, "/kluis.v1.Cluster/Relay", &req.base);
    CHECK_STR(a.st == KL_OK ? ((Kluis__V1__ClusterRelayResponse *)a.response)->answers[0]->status
                            : kl_status_name(a.st),
              kl_status_name(st));
    answer_free(&a);
}

TEST(relay, passes_on_only_reports_and_only_to_members)
{
    static const char *const refused[] = {"/kluis.v1.Seal/Unseal", "/kluis.v1.Seal/Reseal",
                                          "/kluis.v1.Secrets/Get", "/kluis.v1.Cluster/Relay",
                                          "/kluis.v1.Internal/ShowVault"};
    struct fix *f = with_two_witnesses();

    for (size_t i = 0; i < sizeof refused / sizeof refused[0]; i++) {
        CHECK(kl_method_find(refused[i]) != NULL);
        check_relay(f, refused[i], infos[1].client_address, KL_INVALID_ARGUMENT);
    }
    check_relay(f, STATUS, infos[0].client_address, KL_OK);
    check_relay(f, STATUS, infos[1].client_address, KL_OK);
    check_relay(f, STATUS, "127.0.0.1:1004", KL_UNAVAILABLE);
    fix_free(f);
}

TEST(relay, needs_the_permission_of_the_relayed_method)
{
    struct fix *f = with_two_witnesses();
    char token[64];

    (void)snprintf(token, sizeof token, "Bearer without-%d", (int)KL_PERMISSION_CLUSTER_READ);
    f->token = token;
    check_relay(f, STATUS, infos[0].client_address, KL_FORBIDDEN);
    check_relay(f, STATUS, infos[1].client_address, KL_FORBIDDEN);
    f->token = "";
    check_relay(f, STATUS, infos[1].client_address, KL_UNAUTHENTICATED);
    fix_free(f);
}

TEST(relay, only_a_witness_accepts_a_name_and_only_from_a_full_node)
{
    static const struct {
        uint64_t from, to; /* A client is node 0. */
        const char *method;
        enum kl_status status;
    } cases[] = {
        {1, 2, STATUS, KL_OK},
        {0, 2, STATUS, KL_UNAUTHENTICATED},
        {3, 2, STATUS, KL_UNAUTHENTICATED},
        {2, 1, STATUS, KL_UNAUTHENTICATED},
        {1, 1, STATUS, KL_UNAUTHENTICATED},
        {1, 2, "/kluis.v1.Cluster/RemoveNode", KL_UNAUTHENTICATED},
    };
    struct fix *f = with_two_witnesses();

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        struct answer a = fix_ask(f, &(struct ask){.method = cases[i].method,
                                                   .caller = "admin",
                                                   .from_node = cases[i].from,
                                                   .node = &f->nodes[cases[i].to - 1]});

        CHECK_STATUS(a.st, cases[i].status);
        answer_free(&a);
    }
    fix_free(f);
}

TEST(relay, asks_each_node_once)
{
    struct fix *f = with_two_witnesses();
    Kluis__V1__ClusterRelayRequest req = KLUIS__V1__CLUSTER_RELAY_REQUEST__INIT;
    char *addresses[] = {TEXT(infos[0].client_address), TEXT(infos[0].client_address)};

    req.method = TEXT(STATUS);
    req.addresses = addresses;
    req.n_addresses = 2;
    check_call(f, "/kluis.v1.Cluster/Relay", &req.base, KL_INVALID_ARGUMENT, "addresses", "once");
    fix_free(f);
}
