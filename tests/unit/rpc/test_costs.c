/*
 * Tests the bounds on the workers, scanned records and memory that one call may use. A call that
 * exceeds a limit must fail with an error that names it, instead of waiting.
 */
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#include <time.h>

#define TEXT(s) ((char *)(uintptr_t)(s))

enum { MANY = 5000, LOOK_MAX = 2500, LONG_CALLS = 6 };

static void nap(void)
{
    const struct timespec t = {0, 2000000};

    (void)nanosleep(&t, NULL);
}

/* ---- workers ---- */

struct gate {
    atomic_int inside, most;
    atomic_bool open;
};

static void pass(void *arg)
{
    struct gate *g = arg;
    int now = atomic_fetch_add(&g->inside, 1) + 1;

    if (now > atomic_load(&g->most)) {
        atomic_store(&g->most, now);
    }
    while (!atomic_load(&g->open)) {
        nap();
    }
    atomic_fetch_sub(&g->inside, 1);
}

/* A node with one processor still serves calls while other workers are blocked on the disk. */
TEST(costs, more_workers_than_processors_beside_the_disk)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretListRequest req = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
    const struct ask list = {.method = "/kluis.v1.Secrets/List", .request = &req.base};
    struct pending *calls[2];
    struct gate gate = {0};
    char value[16];
    enum kl_status st;

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    req.vault = TEXT("vault");
    fake_store_watch(f->stores[1], pass, &gate);
    for (size_t i = 0; i < 2; i++) {
        calls[i] = fix_start(f, &list);
    }
    while (atomic_load(&gate.inside) < 2) {
        nap();
    }
    st = get_secret(f, "vault", "s", NULL, value, sizeof value);
    atomic_store(&gate.open, true);
    for (size_t i = 0; i < 2; i++) {
        struct answer a = fix_wait(calls[i]);

        CHECK_OK(a.st);
        answer_free(&a);
    }
    CHECK_OK(st);
    fix_free(f);
}

/* More digest calls than workers do not block ordinary calls, and all of them finish. */
TEST(costs, digests_leave_workers)
{
    struct fix *f = fix_new(1);
    Kluis__V1__ClusterDigestRequest req = KLUIS__V1__CLUSTER_DIGEST_REQUEST__INIT;
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    const struct ask digest = {.method = "/kluis.v1.Cluster/Digest", .request = &req.base};
    const struct ask ordinary = {
        .method = "/kluis.v1.Secrets/Get", .request = &get.base, .deadline_ms = 5000};
    struct pending *calls[LONG_CALLS];
    struct gate gate = {.inside = 0};
    enum kl_status st;
    struct answer a;

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    get.vault = TEXT("vault");
    get.name = TEXT("s");
    fake_store_watch(f->stores[0], pass, &gate);
    for (size_t i = 0; i < LONG_CALLS; i++) {
        calls[i] = fix_start(f, &digest);
    }
    while (atomic_load(&gate.inside) == 0) {
        nap();
    }
    a = fix_ask(f, &ordinary);
    st = a.st;
    answer_free(&a);
    atomic_store(&gate.open, true);
    for (size_t i = 0; i < LONG_CALLS; i++) {
        a = fix_wait(calls[i]);
        CHECK_OK(a.st);
        answer_free(&a);
    }
    CHECK_OK(st);
    CHECK_EQ(atomic_load(&gate.most), 1);
    fix_free(f);
}

/* A backup succeeds while digest calls are running and their queue is full. */
TEST(costs, digests_hold_up_no_backup)
{
    enum { DIGESTS = 1 + KL_SLOT_WAITING_MAX };
    struct fix *f = fix_new(1);
    Kluis__V1__ClusterDigestRequest req = KLUIS__V1__CLUSTER_DIGEST_REQUEST__INIT;
    Kluis__V1__SecretBackupRequest backup = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    const struct ask digest = {.method = "/kluis.v1.Cluster/Digest", .request = &req.base};
    const struct ask ordinary = {
        .method = "/kluis.v1.Secrets/Backup", .request = &backup.base, .deadline_ms = 5000};
    struct pending *calls[DIGESTS];
    struct gate gate = {.inside = 0};
    enum kl_status st;
    struct answer a;

    make_vault(f, "vault", false);
    set_secret(f, "vault", "s", "value", NULL);
    backup.vault = TEXT("vault");
    backup.name = TEXT("s");
    fake_store_watch(f->stores[0], pass, &gate);
    for (size_t i = 0; i < DIGESTS; i++) {
        calls[i] = fix_start(f, &digest);
    }
    while (atomic_load(&gate.inside) == 0) {
        nap();
    }
    a = fix_ask(f, &ordinary);
    st = a.st;
    answer_free(&a);
    atomic_store(&gate.open, true);
    for (size_t i = 0; i < DIGESTS; i++) {
        a = fix_wait(calls[i]);
        CHECK_OK(a.st);
        answer_free(&a);
    }
    CHECK_OK(st);
    fix_free(f);
}

static void minute_later(void *arg)
{
    struct fix *f = arg;

    atomic_fetch_add(&f->mono_ahead_us, 61000000);
}

/* A digest call stops reading when its deadline passes. */
TEST(costs, digest_ends_with_its_deadline)
{
    struct fix *f = fix_new(1);
    Kluis__V1__ClusterDigestRequest req = KLUIS__V1__CLUSTER_DIGEST_REQUEST__INIT;

    fake_store_watch(f->stores[0], minute_later, f);
    check_call(f, "/kluis.v1.Cluster/Digest", &req.base, KL_TIMEOUT, NULL, NULL);
    CHECK_EQ(fake_store_seen(), 1);
    fake_store_watch(f->stores[0], NULL, NULL);
    check_call(f, "/kluis.v1.Cluster/Digest", &req.base, KL_OK, NULL, NULL);
    fix_free(f);
}

/* ---- lists ---- */

static void put_record(struct kl_batch *b, struct kl_key key, const ProtobufCMessage *record)
{
    uint8_t packed[1024];

    CHECK(protobuf_c_message_get_packed_size(record) <= sizeof packed);
    kl_batch_put(b, kl_key_bytes(&key),
                 kl_bytes_of(packed, protobuf_c_message_pack(record, packed)));
}

static Kluis__Store__VaultRecord *vault_of(struct fix *f, const char *name)
{
    struct kl_kv_view kv = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv);
    Kluis__Store__VaultRecord *vault = NULL;

    CHECK_OK(kl_core_vault(&view, NULL, name, KL_WANT_ANY, &vault));
    return vault;
}

/* Stores many deleted secrets between the live ones, as the state machine would. */
static void fill_secrets(struct fix *f)
{
    Kluis__Store__ObjectRecord object = KLUIS__STORE__OBJECT_RECORD__INIT;
    Kluis__Store__VaultRecord *vault = vault_of(f, "vault");
    struct kl_bytes vault_id = {vault->vault_id.data, vault->vault_id.len};
    uint8_t id[KL_ID_LEN] = {1};
    struct kl_batch b;
    char name[16];

    object.object_id = object.current_version = (ProtobufCBinaryData){KL_ID_LEN, id};
    object.deleted_ms = 1;
    kl_batch_init(&b, KL_BATCH_MAX);
    for (int i = 0; i < MANY; i++) {
        (void)snprintf(name, sizeof name, "m%05d", i);
        put_record(&b, kl_key_object(vault_id, KL_KIND_SECRET, name), &object.base);
    }
    CHECK_OK(kl_kv_write(fake_store_kv(f->stores[1]), &b, false));
    kl_batch_done(&b);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

/* The work for one page is bounded however many deleted secrets lie between the live ones, and the
 * pages return all live secrets. */
TEST(costs, live_secrets_among_deleted)
{
    static const char *const live[] = {"a", "b", "m02500x", "z"};
    struct fix *f = fix_new(1);
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    size_t found = 0;
    bool more = true;

    make_vault(f, "vault", false);
    for (size_t i = 0; i < 4; i++) {
        set_secret(f, "vault", live[i], "value", NULL);
    }
    fill_secrets(f);
    for (int page = 0; more; page++) {
        Kluis__V1__SecretListRequest req = KLUIS__V1__SECRET_LIST_REQUEST__INIT;
        const Kluis__V1__SecretListResponse *r;
        struct answer a;

        req.vault = TEXT("vault");
        req.page_token = token;
        fake_store_watch(f->stores[1], NULL, NULL);
        a = call(f, "/kluis.v1.Secrets/List", &req.base);
        CHECK_OK(a.st);
        CHECK(fake_store_seen() < LOOK_MAX);
        r = (const void *)a.response;
        for (size_t i = 0; i < r->n_secrets; i++) {
            CHECK_STR(r->secrets[i]->name, live[found++]);
        }
        CHECK(page != 0 || found == 2);
        (void)snprintf(token, sizeof token, "%s", r->next_page_token);
        more = token[0] != 0;
        answer_free(&a);
    }
    CHECK_EQ(found, 4);
    fix_free(f);
}

/* The work for one page of vaults is also bounded among deleted vaults, and the listing continues
 * in the next home group. */
TEST(costs, live_vaults_among_deleted)
{
    struct fix *f = fix_new(2);
    Kluis__V1__VaultCreateRequest south = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    static const char *const live[] = {"aaa", "zzz", "bbb"};
    Kluis__Store__VaultRecord *vault;
    char token[KL_PAGE_TOKEN_MAX + 1] = "";
    struct kl_batch b;
    size_t found = 0;
    bool more = true;

    make_vault(f, "aaa", false);
    make_vault(f, "zzz", false);
    south.name = TEXT("bbb");
    south.location = TEXT("south");
    check_call(f, "/kluis.v1.Vaults/Create", &south.base, KL_OK, NULL, NULL);
    vault = vault_of(f, "aaa");
    vault->deleted_ms = 1;
    kl_batch_init(&b, KL_BATCH_MAX);
    for (int i = 0; i < MANY; i++) {
        (void)snprintf(vault->name, 4, "%c%c%c", 'b' + i / 676 % 26, 'a' + i / 26 % 26,
                       'a' + i % 26);
        put_record(&b, kl_key_vault(vault->name), &vault->base);
    }
    CHECK_OK(kl_kv_write(fake_store_kv(f->stores[1]), &b, false));
    kl_batch_done(&b);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    while (more) {
        Kluis__V1__VaultListRequest req = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
        const Kluis__V1__VaultListResponse *r;
        struct answer a;

        req.page_token = token;
        fake_store_watch(f->stores[1], NULL, NULL);
        a = call(f, "/kluis.v1.Vaults/List", &req.base);
        CHECK_OK(a.st);
        CHECK(fake_store_seen() < LOOK_MAX);
        r = (const void *)a.response;
        for (size_t i = 0; i < r->n_vaults; i++) {
            CHECK_STR(r->vaults[i]->name, live[found++]);
        }
        (void)snprintf(token, sizeof token, "%s", r->next_page_token);
        more = token[0] != 0;
        answer_free(&a);
    }
    CHECK_EQ(found, 3);
    fix_free(f);
}

/* ---- memory ---- */

/* A backup is charged to the memory budget that all calls share, and releases it afterwards. */
TEST(costs, backup_is_counted)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    struct kl_dispatch_counters counters;
    static char value[KL_SECRET_VALUE_MAX + 1];

    memset(value, 'x', KL_SECRET_VALUE_MAX);
    make_vault(f, "vault", false);
    set_secret(f, "vault", "small", "value", NULL);
    for (size_t i = 0; i < FIX_BYTES_MAX / KL_SECRET_VALUE_MAX * 3 / 4; i++) {
        set_secret(f, "vault", "large", value, NULL);
    }
    req.vault = TEXT("vault");
    for (int i = 0; i < 3; i++) {
        req.name = TEXT("large");
        check_call(f, "/kluis.v1.Secrets/Backup", &req.base, KL_EXHAUSTED, NULL, NULL);
        req.name = TEXT("small");
        check_call(f, "/kluis.v1.Secrets/Backup", &req.base, KL_OK, NULL, NULL);
    }
    kl_dispatch_counters(f->nodes[0].dispatch, &counters);
    CHECK_EQ(counters.active, 0);
    fix_free(f);
}

/* ---- the number of versions ---- */

struct full {
    struct fix *f;
    uint64_t versions;
};

/* Overwrites the secret's stored version count. */
static void set_count(void *arg)
{
    const struct full *full = arg;
    struct kl_kv *kv = fake_store_kv(full->f->stores[1]);
    struct kl_kv_view kv_view = {kv, NULL};
    const struct kl_view view = kl_kv_view(&kv_view);
    Kluis__Store__VaultRecord *vault = vault_of(full->f, "vault");
    struct kl_bytes vault_id = {vault->vault_id.data, vault->vault_id.len};
    Kluis__Store__ObjectRecord *object = NULL;
    struct kl_batch b;

    CHECK_OK(kl_core_object(&view, NULL, vault_id, KL_KIND_SECRET, "s", KL_WANT_LIVE, &object));
    object->version_count = full->versions;
    kl_batch_init(&b, KL_BATCH_MAX);
    put_record(&b, kl_key_object(vault_id, KL_KIND_SECRET, "s"), &object->base);
    CHECK_OK(kl_kv_write(kv, &b, false));
    kl_batch_done(&b);
    kl_pb_wipe_free(&object->base, &kl_pb_allocator);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

/* A version over the limit is refused permanently, with the field and limit, even if a concurrent
 * write took the last place. */
TEST(costs, versions_max)
{
    struct full full = {.f = fix_new(1), .versions = KL_VERSIONS_MAX - 1};
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    uint64_t entries;

    CHECK(!kl_status_info(KL_TOO_LARGE)->retry_safe);
    make_vault(full.f, "vault", false);
    set_secret(full.f, "vault", "s", "value", NULL);
    set_count(&full);
    set_secret(full.f, "vault", "s", "the last", NULL);
    req.vault = TEXT("vault");
    req.name = TEXT("s");
    entries = fake_store_entries(full.f->stores[1]);
    check_call(
        full.f, "/kluis.v1.Secrets/Set", &req.base, KL_TOO_LARGE, "name",
        "a secret has at most 100000 versions; delete old versions if the vault allows that, or "
        "use another name");
    /* The write is refused before it is proposed. */
    CHECK_EQ(fake_store_entries(full.f->stores[1]), entries);
    full.versions = KL_VERSIONS_MAX - 1;
    set_count(&full);
    full.versions = KL_VERSIONS_MAX;
    fake_store_before(full.f->stores[1], set_count, &full);
    check_call(full.f, "/kluis.v1.Secrets/Set", &req.base, KL_TOO_LARGE, "name", "100000");
    fix_free(full.f);
}

/* A deleted version cannot be recovered while its secret is at the version limit. */
TEST(costs, versions_max_recovered)
{
    struct full full = {.f = fix_new(1), .versions = KL_VERSIONS_MAX};
    Kluis__V1__VersionDeleteRequest del = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;
    Kluis__V1__VersionRecoverRequest req = KLUIS__V1__VERSION_RECOVER_REQUEST__INIT;
    char version[33];

    fix_raise(full.f, 0, KL_LEVEL_NEWEST);
    fix_raise(full.f, 1, KL_LEVEL_NEWEST);
    make_vault(full.f, "vault", false);
    allow_version_deletion(full.f, "vault", true);
    set_secret(full.f, "vault", "s", "old", version);
    set_secret(full.f, "vault", "s", "new", NULL);
    del.vault = req.vault = TEXT("vault");
    del.name = req.name = TEXT("s");
    del.version = req.version = version;
    CHECK_OK(call_status(full.f, "/kluis.v1.Secrets/DeleteVersion", &del.base));
    set_count(&full);
    check_call(full.f, "/kluis.v1.Secrets/RecoverVersion", &req.base, KL_TOO_LARGE, "version",
               "100000");
    full.versions = KL_VERSIONS_MAX - 1;
    set_count(&full);
    CHECK_OK(call_status(full.f, "/kluis.v1.Secrets/RecoverVersion", &req.base));
    fix_free(full.f);
}
