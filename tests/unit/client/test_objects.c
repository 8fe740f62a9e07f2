/*
 * Tests the operations that all object kinds share, using a kind that is defined only in this test.
 */
#include "tests/unit/client/fake.h"

#include "client/lib/objects/objects.h"

enum { NAME_MAX_LEN = 32 };

struct thing {
    char name[NAME_MAX_LEN];
    bool whole;
};
struct things {
    char first[NAME_MAX_LEN];
    size_t n;
};

static enum kl_status thing_out(ProtobufCMessage *one, bool whole, void *out)
{
    const Kluis__V1__Secret *from = ((const Kluis__V1__SecretGetResponse *)one)->secret;
    struct thing *thing = *(struct thing **)out;

    (void)snprintf(thing->name, sizeof thing->name, "%s", from->name);
    thing->whole = whole;
    return KL_OK;
}

static enum kl_status things_out(ProtobufCMessage *page, void *out)
{
    const Kluis__V1__SecretListResponse *from = (const Kluis__V1__SecretListResponse *)page;
    struct things *things = *(struct things **)out;

    (void)snprintf(things->first, sizeof things->first, "%s", from->secrets[0]->name);
    things->n = from->n_secrets;
    return KL_OK;
}

struct told { /* the arguments that a callback received */
    pthread_mutex_t lock;
    pthread_cond_t changed;
    bool over;
    enum kl_status status;
    struct thing thing;
};
typedef void (*thing_fn)(struct told *told, enum kl_status status, const struct thing *thing);

static void note(struct told *told, enum kl_status status, const struct thing *thing)
{
    (void)pthread_mutex_lock(&told->lock);
    told->status = status;
    told->thing = *thing;
    told->over = true;
    (void)pthread_cond_signal(&told->changed);
    (void)pthread_mutex_unlock(&told->lock);
}

static void tell(void (*done)(void), void *arg, enum kl_status status, ProtobufCMessage *one,
                 bool whole, const char *text)
{
    struct thing thing = {"", false};
    struct thing *at = &thing;

    CHECK(status == KL_OK || text[0] != '\0');
    if (status == KL_OK) {
        status = thing_out(one, whole, &at);
    }
    ((thing_fn)done)(arg, status, at);
}

static const struct kl_kind kind = {
    .methods = KL_OBJECT_METHODS(Keys),
    .one = &kluis__v1__secret_get_response__descriptor,
    .page = &kluis__v1__secret_list_response__descriptor,
    .object_out = thing_out,
    .page_out = things_out,
    .tell = tell,
};

/* Replies with an object, a page or a blob that echoes the name in the request. */
static void answer(struct fake_call *c)
{
    Kluis__V1__SecretGetRequest *request =
        kluis__v1__secret_get_request__unpack(NULL, c->call->payload.len, c->call->payload.data);
    Kluis__V1__SecretGetResponse one = KLUIS__V1__SECRET_GET_RESPONSE__INIT;
    Kluis__V1__SecretListResponse page = KLUIS__V1__SECRET_LIST_RESPONSE__INIT;
    Kluis__V1__SecretBackupResponse blob = KLUIS__V1__SECRET_BACKUP_RESPONSE__INIT;
    Kluis__V1__Secret secret = KLUIS__V1__SECRET__INIT;
    Kluis__V1__Secret *list[1] = {&secret};

    CHECK(request != NULL);
    CHECK_STR(request->vault, "team");
    secret.name = request->name;
    one.secret = &secret;
    page.secrets = list;
    page.n_secrets = 1;
    blob.blob = kl_pb_bytes("blob", 4);
    blob.version_count = 3;
    if (strstr(c->call->method, "/List") != NULL) {
        fake_ok(c, &page);
    } else if (strstr(c->call->method, "/Backup") != NULL) {
        fake_ok(c, &blob);
    } else {
        fake_ok(c, &one);
    }
    kluis__v1__secret_get_request__free_unpacked(request, NULL);
}

/* Checks the method of the last call, and that only a write has a request id. */
static void check_sent(const struct fake *node, const char *method, bool write)
{
    const struct fake_seen *seen = &node->seen[node->calls - 1];

    CHECK_STR(seen->method, method);
    CHECK_EQ(seen->has_id, write);
}

static const struct kl_object object = {.kind = &kind, .vault = "team", .name = "one"};

TEST(objects, one)
{
    static const struct {
        enum kl_object_call call;
        const char *method;
        bool write;
    } calls[] = {
        {KL_OBJECT_GET, "/kluis.v1.Keys/Get", false},
        {KL_OBJECT_DELETE, "/kluis.v1.Keys/Delete", true},
        {KL_OBJECT_GET_DELETED, "/kluis.v1.Keys/GetDeleted", false},
        {KL_OBJECT_RECOVER, "/kluis.v1.Keys/Recover", true},
        {KL_OBJECT_PURGE, "/kluis.v1.Keys/Purge", true},
    };
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_client *client;

    fake_start(&node, CERT_SERVER, answer, NULL);
    client = fake_client(nodes, 1, false);
    for (size_t i = 0; i < sizeof calls / sizeof calls[0]; i++) {
        struct thing thing = {"", false};
        struct thing *at = &thing;

        CHECK_EQ(kl_object_run(client, calls[i].call, &object, 0, &at), KLUIS_OK);
        CHECK_STR(thing.name, "one");
        CHECK_EQ(thing.whole, calls[i].call == KL_OBJECT_GET);
        check_sent(&node, calls[i].method, calls[i].write);
    }
    kluis_close(client);
    fake_stop(&node);
}

TEST(objects, lists)
{
    const struct kl_object all = {.kind = &kind, .vault = "team"};
    struct things things = {"", 0};
    struct things *at = &things;
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_client *client;

    fake_start(&node, CERT_SERVER, answer, NULL);
    client = fake_client(nodes, 1, false);
    CHECK_EQ(kl_object_list(client, KL_OBJECT_LIST_VERSIONS, &object, 0, NULL, 0, &at), KLUIS_OK);
    check_sent(&node, "/kluis.v1.Keys/ListVersions", false);
    CHECK_STR(things.first, "one");
    CHECK_EQ(things.n, 1);
    CHECK_EQ(kl_object_list(client, KL_OBJECT_LIST, &all, 0, NULL, 0, &at), KLUIS_OK);
    check_sent(&node, "/kluis.v1.Keys/List", false);
    CHECK_EQ(kl_object_list(client, KL_OBJECT_LIST_DELETED, &all, 0, NULL, 0, &at), KLUIS_OK);
    check_sent(&node, "/kluis.v1.Keys/ListDeleted", false);
    CHECK_EQ(kl_object_list(client, KL_OBJECT_LIST_VERSIONS, &all, 0, NULL, 0, &at),
             KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_error(), "name: must not be NULL");
    kluis_close(client);
    fake_stop(&node);
}

TEST(objects, backup)
{
    struct thing thing = {"", false};
    struct thing *at = &thing;
    struct kluis_blob *blob = NULL;
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_client *client;

    fake_start(&node, CERT_SERVER, answer, NULL);
    client = fake_client(nodes, 1, false);
    CHECK_EQ(kl_object_backup(client, &object, 0, &blob), KLUIS_OK);
    check_sent(&node, "/kluis.v1.Keys/Backup", false);
    CHECK_EQ(blob->len, 4);
    CHECK_EQ(blob->version_count, 3);
    CHECK_EQ(kl_object_restore(client, &object, blob->data, blob->len, 0, &at), KLUIS_OK);
    check_sent(&node, "/kluis.v1.Keys/Restore", true);
    CHECK_STR(thing.name, "blob"); /* The blob is field 2 of a restore request. */
    kluis_blob_free(blob);
    kluis_close(client);
    fake_stop(&node);
}

TEST(objects, started)
{
    struct told told = {.over = false};
    struct fake node;
    struct fake *nodes[1] = {&node};
    struct kluis_client *client;

    (void)pthread_mutex_init(&told.lock, NULL);
    (void)pthread_cond_init(&told.changed, NULL);
    fake_start(&node, CERT_SERVER, answer, NULL);
    client = fake_client(nodes, 1, false);
    CHECK_EQ(kl_object_start(client, KL_OBJECT_DELETE, &object, 0, (void (*)(void))note, &told),
             KLUIS_OK);
    (void)pthread_mutex_lock(&told.lock);
    while (!told.over) {
        (void)pthread_cond_wait(&told.changed, &told.lock);
    }
    (void)pthread_mutex_unlock(&told.lock);
    CHECK_EQ(told.status, KL_OK);
    CHECK_STR(told.thing.name, "one");
    CHECK(!told.thing.whole);
    check_sent(&node, "/kluis.v1.Keys/Delete", true);
    CHECK_EQ(kl_object_start(client, KL_OBJECT_GET, &object, 0, NULL, NULL),
             KLUIS_INVALID_ARGUMENT);
    kluis_close(client);
    fake_stop(&node);
    (void)pthread_cond_destroy(&told.changed);
    (void)pthread_mutex_destroy(&told.lock);
}
