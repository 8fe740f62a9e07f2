/*
 * Tests the dispatcher's interface for front ends that pass requests and replies as unpacked
 * messages.
 */
#include "tests/unit/rpc/fixtures/fixture.h"

#include <stdatomic.h>
#include <time.h>

#define TEXT(s) ((char *)(uintptr_t)(s))

/* A test caller with its request and the reply that it received. It outlives the call. */
struct guest {
    struct kl_call_head head;
    const ProtobufCMessage *request;
    enum kl_status cannot_pack; /* the error with which packing the response fails */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    /* `lock` guards the members below. */
    unsigned tries, answers;
    enum kl_status status;
    char field[64], value[32];
    uint64_t node_id;
};

static atomic_int open_calls;

struct visit {
    const struct guest *guest;
};

static uint32_t visit_deadline(const struct kl_origin *origin, struct kl_bytes body)
{
    const struct guest *g = origin->arg;

    CHECK_EQ(body.len, 0);
    return g->head.deadline_ms;
}

static void visit_close(void *count)
{
    atomic_fetch_sub((atomic_int *)count, 1);
}

static enum kl_status visit_open(void *state, const struct kl_origin *origin, struct kl_buf *body,
                                 struct kl_call *call, struct kl_call_head *head)
{
    struct visit *v = state;

    (void)body;
    CHECK(v->guest == NULL);
    v->guest = origin->arg;
    *head = v->guest->head;
    atomic_fetch_add(&open_calls, 1);
    return kl_arena_defer(call->arena, visit_close, &open_calls);
}

static enum kl_status visit_check(void *state, struct kl_call *call, struct kl_call_head *head)
{
    const struct visit *v = state;

    CHECK_STR(call->route->method->path, v->guest->head.method);
    return head->request_id.len > KL_ID_LEN
               ? kl_call_field(call, KL_TOO_LARGE, "x-ms-client-request-id", "16 bytes")
               : KL_OK;
}

static enum kl_status visit_request(void *state, struct kl_call *call)
{
    const struct visit *v = state;

    CHECK(call->principal != NULL); /* never for unauthenticated callers */
    call->request = v->guest->request;
    return KL_OK;
}

static enum kl_status visit_answer(const struct kl_origin *origin, struct kl_answer *answer)
{
    struct guest *g = origin->arg;
    bool packed = answer->status != KL_OK || g->cannot_pack == KL_OK;

    (void)pthread_mutex_lock(&g->lock);
    g->tries++;
    if (packed) {
        g->answers++;
        g->status = answer->status;
        g->node_id = answer->node_id;
        (void)snprintf(g->field, sizeof g->field, "%s", answer->field == NULL ? "" : answer->field);
        if (answer->status == KL_OK &&
            answer->response->descriptor == &kluis__v1__secret_get_response__descriptor) {
            const Kluis__V1__SecretGetResponse *r = (const void *)answer->response;

            (void)snprintf(g->value, sizeof g->value, "%.*s", (int)r->secret->value.len,
                           (const char *)r->secret->value.data);
        }
        (void)pthread_cond_signal(&g->changed);
    }
    (void)pthread_mutex_unlock(&g->lock);
    return packed ? KL_OK : g->cannot_pack;
}

static const struct kl_front_end visits = {
    .state_size = sizeof(struct visit),
    .deadline_ms = visit_deadline,
    .open = visit_open,
    .check = visit_check,
    .request = visit_request,
    .answer = visit_answer,
};

static struct guest guest(const char *method, const ProtobufCMessage *request,
                          const uint8_t id[KL_ID_LEN])
{
    return (struct guest){
        .head = {.method = method,
                 .authorization = ADMIN,
                 .request_id = kl_bytes_of(id, KL_ID_LEN)},
        .request = request,
        .lock = PTHREAD_MUTEX_INITIALIZER,
        .changed = PTHREAD_COND_INITIALIZER,
    };
}

static void enter(struct fix *f, struct guest *g)
{
    const struct kl_origin origin = {.remote = "guest", .arg = g};
    struct kl_buf nothing = KL_BUF(0);

    kl_dispatch_calls(f->nodes[0].dispatch, &visits, &nothing, &origin, 1);
}

static enum kl_status await(struct guest *g)
{
    (void)pthread_mutex_lock(&g->lock);
    while (g->answers == 0) {
        (void)pthread_cond_wait(&g->changed, &g->lock);
    }
    (void)pthread_mutex_unlock(&g->lock);
    return g->status;
}

static enum kl_status visit(struct fix *f, struct guest *g)
{
    enter(f, g);
    return await(g);
}

static Kluis__V1__SecretSetRequest set_request(const char *name)
{
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.value = (ProtobufCBinaryData){5, (uint8_t *)TEXT("first")};
    return req;
}

/* A write through one front end is visible through another, and a request id is applied once across
 * front ends. */
TEST(front_end, messages)
{
    struct fix *f = fix_new(1);
    const uint8_t id[KL_ID_LEN] = {1, 2, 3};
    Kluis__V1__SecretSetRequest set = set_request("s");
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const struct ask again = {
        .method = "/kluis.v1.Secrets/Set", .request = &set.base, .request_id = id};
    struct guest writer = guest("/kluis.v1.Secrets/Set", &set.base, id);
    struct guest reader = guest("/kluis.v1.Secrets/Get", &get.base, id);
    struct answer a;

    make_vault(f, "vault", false);
    CHECK_OK(visit(f, &writer));
    set_secret(f, "vault", "s", "second", NULL);
    a = fix_ask(f, &again);
    CHECK_OK(a.st);
    answer_free(&a);
    get.vault = TEXT("vault");
    get.name = TEXT("s");
    CHECK_OK(visit(f, &reader));
    CHECK_STR(reader.value, "second");
    CHECK_EQ(reader.node_id, 1);
    fix_free(f);
    CHECK_EQ(writer.answers + reader.answers, 2);
    CHECK_EQ(atomic_load(&open_calls), 0);
}

/* An error names the field, whichever layer detects it. Unauthenticated callers are rejected before
 * their request is read. */
TEST(front_end, errors)
{
    struct fix *f = fix_new(1);
    const uint8_t id[KL_ID_LEN + 1] = {4};
    Kluis__V1__SecretSetRequest set = set_request("no name");
    struct guest g = guest("/kluis.v1.Secrets/Set", &set.base, id);

    make_vault(f, "vault", false);
    CHECK_STATUS(visit(f, &g), KL_INVALID_ARGUMENT);
    CHECK_STR(g.field, "name");
    g = guest("/kluis.v1.Secrets/Set", &set.base, id);
    g.head.request_id.len = sizeof id;
    CHECK_STATUS(visit(f, &g), KL_TOO_LARGE);
    CHECK_STR(g.field, "x-ms-client-request-id");
    g = guest("/kluis.v1.Secrets/Set", &set.base, id);
    g.head.authorization = NULL;
    CHECK_STATUS(visit(f, &g), KL_UNAUTHENTICATED);
    g = guest("/kluis.v1.Internal/ShowVault", &set.base, id);
    CHECK_STATUS(visit(f, &g), KL_UNIMPLEMENTED);
    fix_free(f);
    CHECK_EQ(atomic_load(&open_calls), 0);
}

/* A response that cannot be packed becomes an error, which is sent once and counted once. */
TEST(front_end, cannot_pack)
{
    struct fix *f = fix_new(1);
    const uint8_t id[KL_ID_LEN] = {5};
    Kluis__V1__SecretSetRequest set = set_request("s");
    struct guest g = guest("/kluis.v1.Secrets/Set", &set.base, id);
    struct kl_dispatch_counters before, after;

    make_vault(f, "vault", false);
    kl_dispatch_counters(f->nodes[0].dispatch, &before);
    g.cannot_pack = KL_TOO_LARGE;
    CHECK_STATUS(visit(f, &g), KL_TOO_LARGE);
    kl_dispatch_counters(f->nodes[0].dispatch, &after);
    CHECK_EQ(after.errors, before.errors + 1);
    fix_free(f);
    CHECK_EQ(g.tries, 2);
    CHECK_EQ(g.answers, 1);
}

/* Timeouts, and refusals during a drain, are also answered through the front end. */
TEST(front_end, late_and_refused)
{
    struct fix *f = fix_new(1);
    const uint8_t id[KL_ID_LEN] = {6};
    Kluis__V1__SecretSetRequest set = set_request("s");
    struct guest late = guest("/kluis.v1.Secrets/Set", &set.base, id);
    struct guest refused = late;

    make_vault(f, "vault", false);
    fake_store_hold(f->stores[1], true);
    late.head.deadline_ms = 20;
    CHECK_STATUS(visit(f, &late), KL_TIMEOUT);
    fake_store_hold(f->stores[1], false);
    kl_dispatch_drain(f->nodes[0].dispatch, 5000);
    CHECK_STATUS(visit(f, &refused), KL_UNAVAILABLE);
    fix_free(f);
    CHECK_EQ(late.answers, 1);
    CHECK_EQ(refused.answers, 1);
    CHECK_EQ(atomic_load(&open_calls), 0);
}
