/* Tests the functions that take their options as an argument. */
#include "tests/unit/client/fake.h"

#include <semaphore.h>

#define VERSION "0123456789abcdef0123456789abcdef"
#define OPTIONS(...)                                                                               \
    (&(const struct kluis_call_options){.size = sizeof(struct kluis_call_options), __VA_ARGS__})

/* A client of a node that keeps the last request and answers every call with NOT_FOUND. */
struct rig {
    struct fake node;
    struct kluis_client *client;
    sem_t ended;
    pthread_mutex_t lock; /* protects the next three members */
    char method[KL_METHOD_MAX + 1];
    Kluis__V1__Consistency consistency;
    struct kl_buf payload;
    ProtobufCMessage *sent;
};

static void keep_request(struct fake_call *c)
{
    struct rig *r = c->node->arg;

    (void)pthread_mutex_lock(&r->lock);
    (void)snprintf(r->method, sizeof r->method, "%s", strrchr(c->call->method, '/') + 1);
    r->consistency = c->call->consistency;
    r->payload.len = 0;
    CHECK_OK(kl_buf_put(&r->payload, c->call->payload.data, c->call->payload.len));
    (void)pthread_mutex_unlock(&r->lock);
    fake_status(c, KL_NOT_FOUND);
}

static void start(struct rig *r)
{
    *r = (struct rig){.payload = KL_BUF(KL_MESSAGE_MAX), .lock = PTHREAD_MUTEX_INITIALIZER};
    CHECK_EQ(sem_init(&r->ended, 0, 0), 0);
    fake_start(&r->node, CERT_SERVER, keep_request, r);
    r->client = fake_client((struct fake *const[]){&r->node}, 1, false);
}

static void stop(struct rig *r)
{
    kluis_close(r->client);
    fake_stop(&r->node);
    protobuf_c_message_free_unpacked(r->sent, NULL);
    kl_buf_wipe(&r->payload);
}

/* Checks that a call has reached the node with this method, and returns its request. */
static const void *sent(struct rig *r, enum kluis_status status, const char *method,
                        const ProtobufCMessageDescriptor *type)
{
    CHECK_EQ(status, KLUIS_NOT_FOUND);
    protobuf_c_message_free_unpacked(r->sent, NULL);
    (void)pthread_mutex_lock(&r->lock);
    CHECK_STR(r->method, method);
    r->sent = protobuf_c_message_unpack(type, NULL, r->payload.len, r->payload.ptr);
    (void)pthread_mutex_unlock(&r->lock);
    CHECK(r->sent != NULL);
    return r->sent;
}

static bool was_quorum(struct rig *r, enum kluis_status status)
{
    bool quorum;

    CHECK_EQ(status, KLUIS_NOT_FOUND);
    (void)pthread_mutex_lock(&r->lock);
    quorum = r->consistency == KLUIS__V1__CONSISTENCY__QUORUM;
    (void)pthread_mutex_unlock(&r->lock);
    return quorum;
}

static void post(void *arg, enum kluis_status status, struct kluis_secret *secret,
                 const char *message)
{
    CHECK(status == KLUIS_NOT_FOUND && secret == NULL && message[0] != '\0');
    CHECK_EQ(sem_post(arg), 0);
}

/* Waits for an asynchronous call whose callback is post(). */
static enum kluis_status awaited(struct rig *r, enum kluis_status started)
{
    CHECK(started == KLUIS_OK && sem_wait(&r->ended) == 0);
    return KLUIS_NOT_FOUND;
}

static enum kluis_status set(struct rig *r, const struct kluis_call_options *call)
{
    return kluis_secret_set_ex(r->client, "vault", "name", "v", 1, NULL, call, 0, NULL);
}

static enum kluis_status get(struct rig *r, const struct kluis_call_options *call)
{
    return kluis_secret_get_ex(r->client, "vault", "name", NULL, call, 0, NULL);
}

static const Kluis__V1__SecretSetRequest *sent_set(struct rig *r, enum kluis_status status,
                                                   const char *method)
{
    return sent(r, status, method, &kluis__v1__secret_set_request__descriptor);
}

TEST(explicit, conditions_reach_the_node)
{
    struct rig r;
    enum kluis_status st;

    start(&r);
    CHECK_STR(sent_set(&r, set(&r, OPTIONS(.if_version = VERSION)), "SetIf")->if_version, VERSION);
    st = kluis_secret_set_async_ex(r.client, "vault", "name", "v", 1, NULL,
                                   OPTIONS(.flags = KLUIS_CALL_IF_MISSING), 0, post, &r.ended);
    CHECK(sent_set(&r, awaited(&r, st), "SetIf")->if_missing);
    stop(&r);
}

TEST(explicit, options_are_independent_of_the_threads_options)
{
    struct rig r;
    enum kluis_status st;

    start(&r);
    CHECK_EQ(kluis_options_next(OPTIONS(.flags = KLUIS_CALL_IF_MISSING)), KLUIS_OK);
    CHECK(!sent_set(&r, set(&r, NULL), "Set")->if_missing);
    CHECK_EQ(get(&r, NULL), KLUIS_NOT_FOUND);
    st = kluis_secret_set(r.client, "vault", "name", "v", 1, NULL, 0, NULL);
    CHECK(sent_set(&r, st, "SetIf")->if_missing);
    CHECK(!sent_set(&r, set(&r, NULL), "Set")->if_missing);
    CHECK_EQ(set(&r, OPTIONS(.if_version = VERSION)), KLUIS_NOT_FOUND);
    st = kluis_secret_set(r.client, "vault", "name", "v", 1, NULL, 0, NULL);
    CHECK_STR(sent_set(&r, st, "Set")->if_version, "");

    CHECK_EQ(kluis_read_next(&(struct kluis_read){KLUIS_READ_QUORUM, 0}), KLUIS_OK);
    CHECK(!was_quorum(&r, get(&r, NULL)));
    CHECK(was_quorum(&r, kluis_secret_get(r.client, "vault", "name", NULL, 0, NULL)));
    CHECK(!was_quorum(&r, get(&r, NULL)));
    stop(&r);
}

TEST(explicit, reads_have_their_own_consistency)
{
    const struct kluis_call_options *quorum = OPTIONS(.read.consistency = KLUIS_READ_QUORUM);
    struct kluis_certificate_list *list;
    struct rig r;
    enum kluis_status st;

    start(&r);
    CHECK(was_quorum(&r, get(&r, quorum)));
    CHECK(!was_quorum(&r, kluis_secret_get(r.client, "vault", "name", NULL, 0, NULL)));
    st = kluis_secret_get_async_ex(r.client, "vault", "name", NULL, quorum, 0, post, &r.ended);
    CHECK(was_quorum(&r, awaited(&r, st)));
    CHECK(was_quorum(&r, kluis_key_get_ex(r.client, "vault", "name", NULL, quorum, 0, NULL)));
    CHECK(
        was_quorum(&r, kluis_certificate_get_ex(r.client, "vault", "name", NULL, quorum, 0, NULL)));
    CHECK(was_quorum(&r, kluis_certificate_list_ex(r.client, "vault", 0, NULL, quorum, 0, &list)));
    stop(&r);
}

TEST(explicit, firewalls_reach_the_node)
{
    static const struct kluis_vault_update nothing;
    const struct kluis_firewall firewall = {.ip_rules = (const char *const[]){"192.0.2.0/24"},
                                            .ip_rules_n = 1};
    const Kluis__V1__VaultCreateRequest *create;
    const Kluis__V1__VaultUpdateRequest *update;
    struct rig r;
    enum kluis_status st;

    start(&r);
    st = kluis_vault_create_ex(r.client, "vault", NULL, NULL, OPTIONS(.firewall = &firewall), 0,
                               NULL);
    create = sent(&r, st, "CreateWithFirewall", &kluis__v1__vault_create_request__descriptor);
    CHECK_EQ(create->firewall->n_ip_rules, 1);
    st = kluis_vault_update_ex(r.client, "vault", &nothing, NULL,
                               OPTIONS(.firewall = &firewall, .flags = KLUIS_CALL_REMOVE_IP_RULES),
                               0, NULL);
    update = sent(&r, st, "UpdateWithFirewall", &kluis__v1__vault_update_request__descriptor);
    CHECK_EQ(update->firewall->n_remove_ip_rules, 1);
    stop(&r);
}

TEST(explicit, options_of_certificates_reach_the_node)
{
    static const struct kluis_certificate_policy policy;
    const struct kluis_call_options *ca = OPTIONS(.flags = KLUIS_CALL_CA);
    const Kluis__V1__CertificateCreateRequest *create;
    const Kluis__V1__CertificateImportRequest *import;
    const Kluis__V1__CertificateSetPolicyRequest *change;
    const Kluis__V1__CertificateListRequest *page;
    const Kluis__V1__CertificateDeleteRequestRequest *removal;
    struct kluis_certificate *certificate;
    struct kluis_certificate_request *request;
    struct kluis_certificate_list *list;
    struct rig r;
    enum kluis_status st;

    start(&r);
    st = kluis_certificate_create_ex(r.client, "vault", "ca", &policy, NULL, NULL, ca, 0,
                                     &certificate, &request);
    create = sent(&r, st, "Create", &kluis__v1__certificate_create_request__descriptor);
    CHECK(create->policy->ca);
    st = kluis_certificate_import_ex(r.client, "vault", "ca", "x", 1, NULL, &policy, NULL, NULL, ca,
                                     0, NULL);
    import = sent(&r, st, "Import", &kluis__v1__certificate_import_request__descriptor);
    CHECK(import->policy->ca);
    st = kluis_certificate_set_policy_ex(r.client, "vault", "ca", &policy, NULL, ca, 0, NULL);
    change = sent(&r, st, "SetPolicy", &kluis__v1__certificate_set_policy_request__descriptor);
    CHECK(change->policy->ca);
    st = kluis_certificate_list_ex(r.client, "vault", 0, NULL,
                                   OPTIONS(.flags = KLUIS_CALL_INCLUDE_PENDING), 0, &list);
    page = sent(&r, st, "List", &kluis__v1__certificate_list_request__descriptor);
    CHECK(page->include_pending);
    st = kluis_certificate_delete_request_ex(
        r.client, "vault", "ca", OPTIONS(.flags = KLUIS_CALL_DELETE_COMPLETED), 0, NULL);
    removal =
        sent(&r, st, "DeleteRequest", &kluis__v1__certificate_delete_request_request__descriptor);
    CHECK(removal->also_completed);
    stop(&r);
}

TEST(explicit, an_authority_reaches_the_node)
{
    static const struct kluis_issuer_update nothing;
    const struct kluis_issuer_options options = {.provider = "Kluis"};
    const struct kluis_issuer_authority authority = {.ca = "root"};
    const struct kluis_call_options *call = OPTIONS(.authority = &authority);
    const Kluis__V1__IssuerSetRequest *request;
    struct rig r;
    enum kluis_status st;

    start(&r);
    st = kluis_issuer_set_ex(r.client, "vault", "name", &options, call, 0, NULL);
    request = sent(&r, st, "Set", &kluis__v1__issuer_set_request__descriptor);
    CHECK(!request->update && strcmp(request->ca, "root") == 0);
    st = kluis_issuer_update_ex(r.client, "vault", "name", &nothing, call, 0, NULL);
    request = sent(&r, st, "Set", &kluis__v1__issuer_set_request__descriptor);
    CHECK(request->update && strcmp(request->ca, "root") == 0);
    stop(&r);
}

static void refused(enum kluis_status status, const char *field)
{
    CHECK_EQ(status, KLUIS_INVALID_ARGUMENT);
    CHECK_STR(kluis_last_field(), field);
}

TEST(explicit, an_option_that_does_not_apply_is_refused)
{
    static const struct kluis_vault_update nothing;
    static const struct kluis_firewall firewall;
    static const struct kluis_issuer_authority authority;
    const struct kluis_call_options *replace = OPTIONS(.flags = KLUIS_CALL_REPLACE_IP_RULES);
    struct rig r;

    start(&r);
    refused(get(&r, OPTIONS(.if_version = VERSION)), "if_version");
    refused(get(&r, OPTIONS(.flags = KLUIS_CALL_INCLUDE_PENDING)), "flags");
    refused(get(&r, OPTIONS(.read = {KLUIS_READ_QUORUM, 5})), "read");
    refused(set(&r, OPTIONS(.firewall = &firewall)), "firewall");
    refused(set(&r, OPTIONS(.authority = &authority)), "authority");
    refused(set(&r, OPTIONS(.read.consistency = KLUIS_READ_QUORUM)), "read");
    refused(set(&r, &(struct kluis_call_options){.if_version = VERSION}), "size");
    refused(kluis_vault_create_ex(r.client, "vault", NULL, NULL, replace, 0, NULL), "flags");
    refused(kluis_vault_update_ex(r.client, "vault", &nothing, NULL, replace, 0, NULL), "firewall");
    refused(kluis_certificate_import_ex(r.client, "vault", "ca", "x", 1, NULL, NULL, NULL, NULL,
                                        OPTIONS(.flags = KLUIS_CALL_CA), 0, NULL),
            "policy");
    refused(kluis_options_next(OPTIONS(.read.consistency = KLUIS_READ_QUORUM)), "read");
    CHECK_EQ(get(&r, OPTIONS(.flags = UINT64_C(1) << 63)), KLUIS_UNIMPLEMENTED);
    CHECK_EQ(r.node.calls, 0);
    stop(&r);
}
