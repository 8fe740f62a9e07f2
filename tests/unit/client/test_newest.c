/*
 * Tests that kluis_secret_list_newest() gives the same result whether or not the node can sort
 * versions.
 */
#include "tests/unit/client/fake.h"

#include "client/lib/request.h"

enum { VERSIONS_MAX = 300 };

enum order {
    ORDERED,  /* lists newest first on request */
    NOT_KEPT, /* does not know the order beyond the first page */
    PURGED,   /* rejects the token after the first page, because its version was purged */
};

struct archive {
    enum order order;
    size_t n;
    uint64_t created_ms[VERSIONS_MAX]; /* indexed by position in the unsorted list */
    unsigned ordered_pages, other_pages;
};

/* Returns the creation time of the version that has `rank` newer versions. */
static uint64_t nth_newest(const struct archive *a, size_t rank)
{
    for (size_t i = 0; i < a->n; i++) {
        size_t newer = 0;

        for (size_t j = 0; j < a->n; j++) {
            newer += a->created_ms[j] > a->created_ms[i];
        }
        if (newer == rank) {
            return a->created_ms[i];
        }
    }
    return 0;
}

static void send_page(struct fake_call *c, const struct archive *a, size_t from, size_t page,
                      bool ordered)
{
    Kluis__V1__SecretListVersionsResponse response = KLUIS__V1__SECRET_LIST_VERSIONS_RESPONSE__INIT;
    Kluis__V1__Secret secrets[KL_PAGE_MAX];
    Kluis__V1__Attributes attributes[KL_PAGE_MAX];
    Kluis__V1__Secret *list[KL_PAGE_MAX];
    char token[32];
    size_t n = 0;

    for (; n < page && from + n < a->n; n++) {
        kluis__v1__secret__init(&secrets[n]);
        kluis__v1__attributes__init(&attributes[n]);
        attributes[n].created_ms = ordered ? nth_newest(a, from + n) : a->created_ms[from + n];
        secrets[n].attributes = &attributes[n];
        list[n] = &secrets[n];
    }
    (void)snprintf(token, sizeof token, "%c%zu", ordered ? 'o' : 'u', from + n);
    response.secrets = list;
    response.n_secrets = n;
    response.next_page_token = from + n == a->n ? response.next_page_token : token;
    response.newest_first = ordered;
    fake_ok(c, &response);
}

static void answer(struct fake_call *c)
{
    struct archive *a = c->node->arg;
    Kluis__V1__SecretListVersionsRequest *r = kluis__v1__secret_list_versions_request__unpack(
        NULL, c->call->payload.len, c->call->payload.data);
    bool ordered;
    size_t from;

    CHECK(r != NULL && r->page_size != 0 && r->page_size <= KL_PAGE_MAX);
    ordered = r->newest_first;
    from = r->page_token[0] == '\0' ? 0 : strtoul(r->page_token + 1, NULL, 10);
    if (ordered && from != 0 && a->order == NOT_KEPT) {
        fake_status(c, KL_UNIMPLEMENTED);
    } else if (ordered && from != 0 && a->order == PURGED) {
        fake_field(c, KL_INVALID_ARGUMENT, "page_token", "refers to a purged version");
    } else {
        CHECK(from == 0 || r->page_token[0] == (ordered ? 'o' : 'u'));
        a->ordered_pages += ordered;
        a->other_pages += !ordered;
        send_page(c, a, from, r->page_size, ordered);
    }
    kluis__v1__secret_list_versions_request__free_unpacked(r, NULL);
}

static void check_newest(struct kluis_client *client, const struct archive *a, uint32_t n)
{
    struct kluis_secret_list *list = NULL;

    CHECK_EQ(kluis_secret_list_newest(client, "team", "db", n, 0, &list), KLUIS_OK);
    CHECK_STR(kluis_last_error(), "");
    CHECK_EQ(list->n, n < a->n ? n : a->n);
    CHECK(list->next == NULL);
    for (size_t i = 0; i < list->n; i++) {
        CHECK_EQ(list->items[i]->created_ms, nth_newest(a, i));
    }
    kluis_secret_list_free(list);
}

/* The result is right for any number and order of versions, from every kind of node. */
TEST(newest, the_same_of_every_node)
{
    enum { ROUNDS = 40 };
    uint64_t seed = test_seed();
    struct archive a = {.n = 0};
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_client *client;

    fake_start(&node, CERT_SERVER, answer, &a);
    client = fake_client(nodes, 1, false);
    for (unsigned round = 0; round < ROUNDS; round++) {
        a.order = (enum order)(round % (PURGED + 1));
        a.n = test_random(&seed) % (VERSIONS_MAX + 1);
        for (size_t i = 0; i < a.n; i++) { /* Shuffle the versions. */
            size_t j = test_random(&seed) % (i + 1);

            a.created_ms[i] = a.created_ms[j];
            a.created_ms[j] = 1000 + i;
        }
        check_newest(client, &a, 1 + (uint32_t)(test_random(&seed) % VERSIONS_MAX));
    }
    kluis_close(client);
    fake_stop(&node);
}

/* From a node that sorts, the client reads no more versions than were requested. */
TEST(newest, one_page)
{
    struct archive a = {.order = ORDERED, .n = VERSIONS_MAX};
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_secret_list *list = NULL;
    struct kluis_client *client;

    for (size_t i = 0; i < a.n; i++) {
        a.created_ms[i] = 1000 + i;
    }
    fake_start(&node, CERT_SERVER, answer, &a);
    client = fake_client(nodes, 1, false);
    check_newest(client, &a, 3);
    CHECK_EQ(a.ordered_pages, 1);
    CHECK_EQ(a.other_pages, 0);
    CHECK_EQ(kluis_secret_list_newest(client, "team", "db", 0, 0, &list), KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_error(), "n: the number of versions must be 1 to 1000");
    CHECK_EQ(kluis_secret_list_newest(client, "team", "db", KL_NEWEST_MAX + 1, 0, &list),
             KLUIS_INVALID_ARGUMENT);
    CHECK_EQ(kluis_secret_list_newest(client, "team", NULL, 1, 0, &list), KLUIS_INVALID_ARGUMENT);
    CHECK(list == NULL);
    kluis_close(client);
    fake_stop(&node);
}
