/*
 * Tests operations that span two groups by failing each step in turn. After the vault reconcilers
 * have run, every registered name must have its vault, every vault must have its name, and the
 * reply that the caller received must be true.
 */
#include "server/core/level.h"
#include "server/retention/vault_reconciler.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define CREATE  "/kluis.v1.Vaults/Create"
#define PURGE   "/kluis.v1.Vaults/Purge"
#define PLACE   "/kluis.v1.Internal/PlaceVault"
#define RESTORE "/kluis.v1.Secrets/Restore"
#define BACKUP  "/kluis.v1.Secrets/Backup"

#define TEXT(s) ((char *)(uintptr_t)(s))

enum { TRIES = 10, SETTLE_MS = 90000, TICK_MS = 1000 };

/* ---- the fixture ---- */

static struct node *leader_of(struct fix *f, size_t group)
{
    uint64_t id = kl_group_leader(fake_store_group(f->stores[group], 1));

    return &f->nodes[id - 1];
}

static void pass(struct fix *f, uint64_t ms)
{
    atomic_fetch_add(&f->wall_ahead_ms, ms);
    atomic_fetch_add(&f->mono_ahead_us, ms * 1000);
}

/* Performs synchronously the calls that a node makes for its vault reconcilers. */
static enum kl_status call_leader(void *ctx, uint16_t group, const struct kl_method *method,
                                  struct kl_bytes request, kl_vault_reconciler_reply_fn done,
                                  void *arg)
{
    struct fix *f = ctx;
    const struct ask ask = {.method = method->path,
                            .payload = request,
                            .from_node = 1,
                            .token = "",
                            .no_request_id = true,
                            .node = leader_of(f, group)};
    struct answer a = fix_ask(f, &ask);

    done(arg, a.st, kl_bytes_of(a.reply->payload.data, a.reply->payload.len));
    answer_free(&a);
    return KL_OK;
}

/* Runs the vault reconcilers of both groups long enough to finish all their work. */
static void settle(struct fix *f)
{
    struct kl_vault_reconciler *reconcilers[2];

    for (uint16_t i = 0; i < 2; i++) {
        const struct kl_vault_reconciler_options o = {
            .group = fake_store_group(f->stores[i], leader_of(f, i)->id),
            .clock = &f->clock,
            .ctx = f,
            .call = call_leader,
        };

        CHECK_OK(kl_vault_reconciler_new(&o, &reconcilers[i]));
    }
    for (unsigned ms = 0; ms < SETTLE_MS; ms += TICK_MS) {
        pass(f, TICK_MS);
        kl_vault_reconciler_tick(reconcilers[0]);
        kl_vault_reconciler_tick(reconcilers[1]);
        while (fake_store_busy(f->stores[0]) || fake_store_busy(f->stores[1])) {
            (void)sched_yield();
        }
    }
    kl_vault_reconciler_free(reconcilers[0]);
    kl_vault_reconciler_free(reconcilers[1]);
}

/* ---- what must hold ---- */

static bool count_item(void *arg, const Kluis__Store__OutboxRecord *item)
{
    (void)item;
    ++*(unsigned *)arg;
    return true;
}

/* Returns true if a live or deleted vault has this name. Also checks that the name claim matches
 * the vault, and that no leftovers remain. */
static bool whole(struct fix *f, const char *name)
{
    struct kl_kv_view names = {fake_store_kv(f->stores[0]), NULL};
    struct kl_kv_view vaults = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view directory = kl_kv_view(&names);
    const struct kl_view home = kl_kv_view(&vaults);
    Kluis__Store__ClaimRecord *claim = NULL;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status claimed = kl_core_claim(&directory, NULL, name, &claim);
    enum kl_status there = kl_core_vault(&home, NULL, name, KL_WANT_ANY, &vault);
    unsigned left = 0;

    CHECK_EQ(claimed == KL_OK, there == KL_OK);
    if (claimed == KL_OK) {
        CHECK_EQ(claim->state, KLUIS__STORE__CLAIM_STATE__CLAIM_CONFIRMED);
        CHECK_MEM(claim->vault_id.data, vault->vault_id.data, KL_ID_LEN);
    }
    CHECK_OK(kl_core_outbox(&home, count_item, &left));
    CHECK_EQ(left, 0);
    kl_pb_wipe_free((ProtobufCMessage *)claim, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return there == KL_OK;
}

/* Returns true if the status leaves the outcome unknown. Any other error means that nothing was
 * changed. */
static bool is_unknown(enum kl_status st)
{
    return st == KL_TIMEOUT || st == KL_UNAVAILABLE;
}

/* ---- the table ---- */

struct work {
    const char *name;
    const char *method;
    size_t group; /* the group whose leader is called */
    void (*prepare)(struct fix *f);
    bool makes; /* true if KL_OK means that the target exists, false if it means that it is gone */
    bool (*there)(struct fix *f);
};

static void nothing(struct fix *f)
{
    (void)f;
}

static void a_deleted_vault(struct fix *f)
{
    make_vault(f, "team", false);
    CHECK_OK(delete_vault(f, "team"));
}

static bool vault_there(struct fix *f)
{
    return whole(f, "team");
}

static struct kl_buf blob;

/* Prepares a secret that exists only in a backup. */
static void a_backup(struct fix *f)
{
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest gone = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    const Kluis__V1__SecretBackupResponse *r;
    struct answer a;

    make_vault(f, "team", false);
    set_secret(f, "team", "s", "one", NULL);
    set_secret(f, "team", "s", "two", NULL);
    req.vault = gone.vault = TEXT("team");
    req.name = gone.name = TEXT("s");
    a = call(f, BACKUP, &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    blob = KL_BUF(KL_BLOB_MAX);
    CHECK_OK(kl_buf_put(&blob, r->blob.data, r->blob.len));
    answer_free(&a);
    CHECK_OK(delete_secret(f, "team", "s"));
    check_call(f, "/kluis.v1.Secrets/Purge", &gone.base, KL_OK, NULL, NULL);
}

static bool secret_there(struct fix *f)
{
    char value[8];
    enum kl_status st;

    CHECK(whole(f, "team"));
    fake_store_lead(f->stores[1], 1);
    st = get_secret(f, "team", "s", "", value, sizeof value);
    CHECK(st == KL_OK || st == KL_NOT_FOUND);
    if (st == KL_OK) {
        CHECK_STR(value, "two");
    }
    return st == KL_OK;
}

static const struct work works[] = {
    {"create", CREATE, 0, nothing, true, vault_there},
    {"purge", PURGE, 1, a_deleted_vault, false, vault_there},
    {"restore", RESTORE, 1, a_backup, true, secret_there},
};

static struct answer ask_once(struct fix *f, const struct work *w, const uint8_t id[KL_ID_LEN])
{
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__VaultPurgeRequest purge = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct ask ask = {.method = w->method, .request_id = id, .node = leader_of(f, w->group)};

    create.name = purge.name = restore.vault = TEXT("team");
    restore.blob = (ProtobufCBinaryData){blob.len, blob.ptr};
    ask.request = strcmp(w->method, CREATE) == 0  ? &create.base
                  : strcmp(w->method, PURGE) == 0 ? &purge.base
                                                  : &restore.base;
    return fix_ask(f, &ask);
}

/* Runs the operation with a fault at its n-th proposal. Returns false if it makes fewer
 * proposals. */
static bool fail_at(const struct work *w, enum fake_fault fault, unsigned n, unsigned tries)
{
    struct fix *f = fix_new(1);
    uint8_t id[KL_ID_LEN];
    enum kl_status st = KL_UNAVAILABLE;
    bool struck;
    bool there;

    w->prepare(f);
    draw_id(f, id);
    fake_fault_at(n, fault);
    for (unsigned i = 0; i < tries && st != KL_OK && kl_status_info(st)->retry_safe; i++) {
        struct answer a = ask_once(f, w, id);

        st = a.st;
        answer_free(&a);
    }
    struck = fake_fault_struck();
    fake_fault_at(n % 3, fault); /* the reconcilers' work may also fail */
    settle(f);
    fake_fault_at(0, fault);
    settle(f);
    there = w->there(f);
    if ((tries > 1 && st != KL_OK) || (!is_unknown(st) && there != ((st == KL_OK) == w->makes))) {
        print_error("%s, fault %d at proposal %u, %u tries: told %s, and it is %s\n", w->name,
                    (int)fault, n, tries, kl_status_name(st), there ? "there" : "not there");
    }
    CHECK(tries == 1 || st == KL_OK); /* A caller that retries succeeds despite one fault. */
    CHECK(is_unknown(st) || there == ((st == KL_OK) == w->makes));
    kl_buf_wipe(&blob);
    fix_free(f);
    return struck;
}

/* The state stays consistent whichever step fails, whether the caller tries once or retries as the
 * client library does. */
TEST(spans, every_step_fails)
{
    for (size_t i = 0; i < sizeof works / sizeof works[0]; i++) {
        for (enum fake_fault fault = 0; fault < FAKE_FAULTS; fault++) {
            unsigned n = 1;

            while (fail_at(&works[i], fault, n, 1)) {
                CHECK(fail_at(&works[i], fault, n, TRIES));
                n++;
            }
            CHECK(n > 2); /* each takes two proposals at least */
        }
    }
}

/* ---- names ---- */

static enum kl_status create(struct fix *f, const char *name)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT(name);
    return call_status(f, CREATE, &req.base);
}

/* A vault creation that fails on a full disk reports this, and its name is free again once there is
 * space. */
TEST(spans, full_disk)
{
    for (int left_alone = 0; left_alone < 2; left_alone++) {
        struct fix *f = fix_new(1);

        fake_store_refuse(f->stores[1], 1, KL_NO_SPACE);
        CHECK_EQ(create(f, "team"), KL_NO_SPACE);
        CHECK_EQ(create(f, "team"), KL_ALREADY_EXISTS); /* The first caller may still retry. */
        if (left_alone) {
            settle(f);
            CHECK(!whole(f, "team"));
        } else {
            pass(f, 6000);
        }
        CHECK_OK(create(f, "team"));
        CHECK(whole(f, "team"));
        settle(f);
        CHECK(whole(f, "team"));
        fix_free(f);
    }
}

/* The replicas get the record of a creation exactly if the vault comes to exist. */
TEST(spans, only_a_vault_has_a_copy_of_its_creation)
{
    for (enum fake_fault fault = 0; fault < FAKE_FAULTS; fault++) {
        for (unsigned n = 1; n <= 3; n++) {
            struct fix *f = fix_new(1);

            fix_raise(f, 0, KL_LEVEL_20);
            fix_raise(f, 1, KL_LEVEL_20);
            fake_fault_at(n, fault);
            (void)create(f, "team");
            fake_fault_at(0, fault);
            settle(f);
            CHECK_EQ(fake_store_copies(f->stores[0]), 0);
            CHECK_EQ(fake_store_copies(f->stores[1]), whole(f, "team"));
            fix_free(f);
        }
    }
}

/* A confirmed name whose vault does not exist can be claimed again. */
TEST(spans, name_without_vault)
{
    struct fix *f = fix_new(1);
    struct kl_kv_view names = {fake_store_kv(f->stores[0]), NULL};
    const struct kl_view directory = kl_kv_view(&names);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultConfirm confirm = KLUIS__LOG__VAULT_CONFIRM__INIT;
    Kluis__Store__ClaimRecord *claim = NULL;

    fake_store_refuse(f->stores[1], 1, KL_NO_SPACE);
    CHECK_EQ(create(f, "team"), KL_NO_SPACE);
    CHECK_OK(kl_core_claim(&directory, NULL, "team", &claim));
    confirm.name = claim->name;
    confirm.vault_id = claim->vault_id;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CONFIRM;
    command.vault_confirm = &confirm;
    CHECK_OK(fake_store_apply(f->stores[0], &command));
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    CHECK_OK(create(f, "team"));
    CHECK(whole(f, "team"));
    fix_free(f);
}

/* Returns the claim's vault, placed as the metadata group's leader would place it. */
static enum kl_status place(struct fix *f, struct kl_bytes vault, uint64_t expires_ms,
                            bool withdraw)
{
    Kluis__V1__PlaceVaultRequest req = KLUIS__V1__PLACE_VAULT_REQUEST__INIT;
    const struct ask ask = {
        .method = PLACE, .request = &req.base, .from_node = 1, .token = "", .no_request_id = true};
    Kluis__Log__CommandResult *result;
    struct answer a;
    enum kl_status st;

    req.vault = (ProtobufCBinaryData){vault.len, (uint8_t *)(uintptr_t)vault.ptr};
    req.group = 1;
    req.expires_ms = expires_ms;
    req.withdraw = withdraw;
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    result = kluis__log__command_result__unpack(
        NULL, ((Kluis__V1__PlaceVaultResponse *)a.response)->result.len,
        ((Kluis__V1__PlaceVaultResponse *)a.response)->result.data);
    CHECK(result != NULL);
    st = (enum kl_status)result->status;
    kluis__log__command_result__free_unpacked(result, NULL);
    answer_free(&a);
    return st;
}

/* A late PlaceVault message creates no vault if the name has been released or claimed again. */
TEST(spans, late_message)
{
    struct fix *f = fix_new(1);
    struct kl_kv_view names = {fake_store_kv(f->stores[0]), NULL};
    const struct kl_view directory = kl_kv_view(&names);
    Kluis__Store__ClaimRecord *claim = NULL;
    uint8_t vault[KL_CLIENT_REQUEST_MAX / 16];
    struct kl_bytes packed = {vault, 0};
    uint64_t expires_ms;

    fake_store_refuse(f->stores[1], 1, KL_NO_SPACE);
    CHECK_EQ(create(f, "team"), KL_NO_SPACE);
    CHECK_OK(kl_core_claim(&directory, NULL, "team", &claim));
    packed.len = kluis__store__vault_record__pack(claim->vault, vault);
    expires_ms = claim->claimed_ms + KL_DEADLINE_MAX_MS;
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    CHECK_EQ(place(f, packed, expires_ms, true), KL_VAULT_NOT_FOUND);
    CHECK_NE(place(f, packed, expires_ms, false), KL_OK);
    settle(f);
    CHECK_NE(place(f, packed, expires_ms, false), KL_OK);
    CHECK(!whole(f, "team"));
    fix_free(f);
}

/* A claim cannot be withdrawn once its vault exists. */
TEST(spans, placed_before)
{
    struct fix *f = fix_new(1);
    struct kl_kv_view names = {fake_store_kv(f->stores[0]), NULL};
    const struct kl_view directory = kl_kv_view(&names);
    Kluis__Store__ClaimRecord *claim = NULL;

    fake_fault_at(3, FAKE_REFUSED); /* claim, place, confirm */
    CHECK_OK(create(f, "team"));
    CHECK(fake_fault_struck());
    CHECK_OK(kl_core_claim(&directory, NULL, "team", &claim));
    CHECK_EQ(claim->state, KLUIS__STORE__CLAIM_STATE__CLAIM_PENDING);
    kl_pb_wipe_free(&claim->base, &kl_pb_allocator);
    pass(f, 6000);
    CHECK_EQ(create(f, "team"), KL_ALREADY_EXISTS);
    settle(f);
    CHECK(whole(f, "team"));
    fix_free(f);
}

/* If a purge's reply is lost and the name is reused, retrying the purge does not release the new
 * vault's name. */
TEST(spans, purge_again)
{
    struct fix *f = fix_new(1);
    Kluis__V1__VaultPurgeRequest req = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    const uint8_t id[KL_ID_LEN] = {0xab};
    const struct ask ask = {.method = PURGE, .request = &req.base, .request_id = id};

    req.name = TEXT("team");
    a_deleted_vault(f);
    for (int i = 0; i < 2; i++) {
        struct answer a = fix_ask(f, &ask);

        CHECK_OK(a.st);
        answer_free(&a);
        if (i == 0) {
            a_deleted_vault(f);
        }
    }
    CHECK(whole(f, "team"));
    fix_free(f);
}
