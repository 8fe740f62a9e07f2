/*
 * Tests that lifetime actions run on time, exactly once, and through the Raft log. The leader's
 * lifetime-action runner works on an in-memory group whose clock the test controls.
 */
#include "server/core/core.h"
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/backup/backups.h"
#include "server/handlers/parts.h"
#include "server/recover/restore_authorities.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/objects/lifetimes.h"

#include <stdio.h>

#define KEYS "/kluis.v1.Keys/"

enum { TICKS = 20 };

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
                            .node = &f->nodes[0]};
    struct answer a = fix_ask(f, &ask);

    (void)group;
    done(arg, a.st, kl_bytes_of(a.reply->payload.data, a.reply->payload.len));
    answer_free(&a);
    return KL_OK;
}

struct kl_action_failures live(struct fix *f, uint64_t days)
{
    const struct kl_vault_reconciler_options o = {.group = fake_store_group(f->stores[1], 1),
                                                  .clock = &f->clock,
                                                  .ctx = f,
                                                  .call = call_leader};
    struct kl_lifetime_runner *a = NULL;
    struct kl_action_failures failures;

    atomic_fetch_add(&f->wall_ahead_ms, days * KL_DAY_MS);
    CHECK_OK(kl_lifetime_runner_new(&o, &a));
    for (unsigned i = 0; i < TICKS; i++) {
        atomic_fetch_add(&f->mono_ahead_us, 2000000);
        kl_lifetime_runner_tick(a);
    }
    kl_lifetime_runner_failures(a, &failures);
    kl_lifetime_runner_free(a);
    return failures;
}

static struct fix *with_vault(void)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "vault", false);
    return f;
}

static size_t versions(struct fix *f, const char *method, const char *name)
{
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;
    struct answer a;
    size_t n;

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.page_size = 100;
    a = call(f, method, &req.base);
    CHECK_OK(a.st);
    n = ((Kluis__V1__SecretListVersionsResponse *)a.response)->n_secrets;
    answer_free(&a);
    return n;
}

static void make_key(struct fix *f, const char *name, const char *after_create)
{
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;
    Kluis__V1__KeySetPolicyRequest set = KLUIS__V1__KEY_SET_POLICY_REQUEST__INIT;
    Kluis__V1__RotationPolicy policy = KLUIS__V1__ROTATION_POLICY__INIT;
    Kluis__V1__LifetimeAction rotate = KLUIS__V1__LIFETIME_ACTION__INIT;
    Kluis__V1__LifetimeAction *actions[] = {&rotate};

    req.vault = set.vault = TEXT("vault");
    req.name = set.name = TEXT(name);
    req.key_type = TEXT("EC");
    CHECK_OK(call_status(f, KEYS "Create", &req.base));
    rotate.action = TEXT("Rotate");
    rotate.after_create = TEXT(after_create);
    policy.actions = actions;
    policy.n_actions = 1;
    set.policy = &policy;
    CHECK_OK(call_status(f, KEYS "SetPolicy", &set.base));
}

/* Creates a 12-month certificate with the given issuer and one action some days before its
 * expiry. */
static enum kl_status make_certificate(struct fix *f, const char *name, const char *issuer,
                                       const char *before_expiry, uint32_t months)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    Kluis__V1__LifetimeAction renew = KLUIS__V1__LIFETIME_ACTION__INIT;
    Kluis__V1__LifetimeAction *actions[] = {&renew};

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.policy = &policy;
    policy.issuer = TEXT(issuer);
    policy.key_type = TEXT("EC");
    policy.content_type = TEXT("application/x-pem-file");
    policy.subject = TEXT("CN=example.com");
    policy.validity_months = months;
    renew.action = TEXT("AutoRenew");
    renew.before_expiry = TEXT(before_expiry);
    policy.actions = actions;
    policy.n_actions = 1;
    return call_status(f, CERTIFICATES "Create", &req.base);
}

TEST(lifetimes, renewed_in_time)
{
    struct fix *f = with_vault();

    make_key(f, "key", "P30D");
    CHECK_OK(make_certificate(f, "web", "Self", "P30D", 12));
    live(f, 29);
    CHECK_EQ(versions(f, KEYS "ListVersions", "key"), 1);
    live(f, 2);
    CHECK_EQ(versions(f, KEYS "ListVersions", "key"), 2);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), 1);
    live(f, 310);
    /* An overdue rotation runs only once, however late it is. */
    CHECK_EQ(versions(f, KEYS "ListVersions", "key"), 3);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), 2);
    CHECK_EQ(versions(f, "/kluis.v1.Secrets/ListVersions", "web"), 2);
    fix_free(f);
}

/* A renewal date that falls before the creation date causes neither an immediate renewal nor a
 * loop. */
TEST(lifetimes, longer_before_than_valid)
{
    struct fix *f = with_vault();

    CHECK_OK(make_certificate(f, "short", "Self", "P60D", 1));
    live(f, 1);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "short"), 1);
    live(f, 20);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "short"), 2);
    fix_free(f);
}

/* A disabled version is not renewed into an enabled one, and does not delay other objects'
 * actions. */
TEST(lifetimes, disabled)
{
    Kluis__V1__KeyUpdateRequest up = KLUIS__V1__KEY_UPDATE_REQUEST__INIT;
    struct fix *f = with_vault();

    make_key(f, "off", "P30D");
    make_key(f, "on", "P31D");
    up.vault = TEXT("vault");
    up.name = TEXT("off");
    up.set_enabled = true;
    CHECK_OK(call_status(f, KEYS "Update", &up.base));
    live(f, 40);
    CHECK_EQ(versions(f, KEYS "ListVersions", "off"), 1);
    CHECK_EQ(versions(f, KEYS "ListVersions", "on"), 2);
    up.enabled = true;
    CHECK_OK(call_status(f, KEYS "Update", &up.base));
    live(f, 2);
    CHECK_EQ(versions(f, KEYS "ListVersions", "off"), 2);
    fix_free(f);
}

/* An externally signed certificate gets one signing request and one notice, and does not block the
 * actions queued after it. */
TEST(lifetimes, signed_by_others)
{
    static uint8_t file[16384];
    Kluis__V1__CertificateImportRequest req = KLUIS__V1__CERTIFICATE_IMPORT_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    Kluis__V1__LifetimeAction renew = KLUIS__V1__LIFETIME_ACTION__INIT;
    Kluis__V1__LifetimeAction *actions[] = {&renew};
    struct fix *f = with_vault();
    uint64_t before;
    FILE *p = popen("d=$(mktemp -d); openssl req -x509 -newkey ec -pkeyopt "
                    "ec_paramgen_curve:P-256 " /* NOLINT(cert-env33-c) */
                    "-nodes -keyout $d/k -out $d/c -subj /CN=a -days 30 2>/dev/null; cat $d/c "
                    "$d/k; rm -r $d",
                    "r");

    CHECK(p != NULL);
    req.file = (ProtobufCBinaryData){fread(file, 1, sizeof file, p), file};
    CHECK_EQ(pclose(p), 0);
    req.vault = TEXT("vault");
    req.name = TEXT("web");
    renew.action = TEXT("AutoRenew");
    renew.percent = 50;
    policy.actions = actions;
    policy.n_actions = 1;
    req.policy = &policy;
    CHECK_OK(call_status(f, CERTIFICATES "Import", &req.base));
    make_key(f, "key", "P20D");
    before = fake_store_entries(f->stores[1]);
    live(f, 21);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), 1);
    CHECK_EQ(versions(f, KEYS "ListVersions", "key"), 2);
    CHECK_EQ(fake_store_entries(f->stores[1]), before + 3);
    fix_free(f);
}

/* ---- AutoRenew with the issuer Unknown ---- */

/* Returns the key of the pending request of "web", or NULL if the request is completed. */
static EVP_PKEY *requested_key(struct fix *f)
{
    struct answer a = web_ask(f, CERTIFICATES "GetRequest");
    const Kluis__V1__CertificateRequest *r;
    EVP_PKEY *key = NULL;

    CHECK_OK(a.st);
    r = ((Kluis__V1__CertificateGetRequestResponse *)a.response)->request;
    if (strcmp(r->status, "inProgress") == 0) {
        const uint8_t *p = r->csr.data;
        X509_REQ *csr = d2i_X509_REQ(NULL, &p, (long)r->csr.len);

        CHECK(csr != NULL);
        key = X509_REQ_get_pubkey(csr);
        X509_REQ_free(csr);
    }
    answer_free(&a);
    return key;
}

/* Returns a fixture in which AutoRenew has just been due for the merged certificate "web". */
static struct fix *with_due_request(void)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);

    CHECK_OK(make_certificate(f, "web", "Unknown", "P30D", 12));
    web_merge(f, NULL);
    live(f, 300);
    CHECK(requested_key(f) == NULL);
    live(f, 40);
    return f;
}

/* A script that renews with Create still works, and the CSR of AutoRenew stays valid. */
TEST(lifetimes, auto_renew_creates_a_request)
{
    struct fix *f = with_due_request();
    EVP_PKEY *automatic = requested_key(f), *manual;
    X509 *cert = web_certificate(f);

    CHECK(automatic != NULL && EVP_PKEY_eq(automatic, X509_get0_pubkey(cert)) == 0);
    X509_free(cert);
    CHECK_OK(web_create(f, NULL));
    CHECK_STATUS(web_create(f, NULL), KL_ALREADY_EXISTS);
    manual = requested_key(f);
    CHECK(manual != NULL && EVP_PKEY_eq(automatic, manual) == 1);
    web_merge(f, NULL);
    cert = web_certificate(f);
    CHECK(EVP_PKEY_eq(automatic, X509_get0_pubkey(cert)) == 1);
    X509_free(cert);
    EVP_PKEY_free(manual);
    EVP_PKEY_free(automatic);
    fix_free(f);
}

TEST(lifetimes, automatic_request_is_merged_or_superseded)
{
    for (int way = 0; way < 3; way++) {
        struct fix *f = with_due_request();
        Kluis__V1__CertificatePolicy self = web_policy();
        EVP_PKEY *key = EVP_EC_gen("P-256");

        if (way == 0) {
            web_merge(f, NULL);
        } else {
            CHECK_OK(way == 1 ? web_import(f, key, NULL, NULL) : web_create(f, &self));
        }
        CHECK(requested_key(f) == NULL);
        CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), 2);
        EVP_PKEY_free(key);
        fix_free(f);
    }
}

TEST(lifetimes, automatic_request_obeys_a_later_ban_on_export)
{
    for (int banned = 0; banned < 2; banned++) {
        struct fix *f = with_due_request();
        Kluis__V1__CertificatePolicy policy = web_policy();
        ProtobufCBinaryData value;
        struct answer secret;

        policy.issuer = TEXT("Unknown");
        policy.not_exportable = banned;
        CHECK_OK(web_set_policy(f, &policy));
        web_merge(f, NULL);
        secret = web_ask(f, "/kluis.v1.Secrets/Get");
        CHECK_OK(secret.st);
        value = ((Kluis__V1__SecretGetResponse *)secret.response)->secret->value;
        CHECK_EQ(memmem(value.data, value.len, "PRIVATE KEY", 11) == NULL, banned);
        answer_free(&secret);
        fix_free(f);
    }
}

/* ---- certificates of an internal CA ---- */

enum kl_status make_ca(struct fix *f, uint32_t months)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();

    req.vault = TEXT("vault");
    req.name = TEXT("root");
    req.policy = &policy;
    policy.subject = TEXT("CN=Example CA");
    policy.ca = policy.not_exportable = true;
    policy.validity_months = months;
    return call_status(f, CERTIFICATES "Create", &req.base);
}

enum kl_status make_issuer(struct fix *f, const char *dns_name)
{
    Kluis__V1__IssuerSetRequest req = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    char *names[] = {TEXT(dns_name)};

    req.vault = TEXT("vault");
    req.name = TEXT("internal");
    req.ca = TEXT("root");
    req.dns_names = names;
    req.n_dns_names = 1;
    req.max_lifetime = TEXT("P30D");
    return call_status(f, "/kluis.v1.Issuers/Set", &req.base);
}

struct fix *with_issued(uint32_t ca_months)
{
    struct fix *f = with_vault();
    Kluis__V1__CertificatePolicy policy = web_policy();

    CHECK_OK(make_ca(f, ca_months));
    CHECK_OK(make_issuer(f, "web"));
    policy.issuer = TEXT("internal");
    CHECK_OK(web_create(f, &policy));
    return f;
}

static void check_versions_after(struct fix *f, uint64_t days, size_t n)
{
    live(f, days);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), n);
}

/* Each renewal is checked against the issuer's current names. */
TEST(lifetimes, renewed_by_the_issuer)
{
    struct fix *f = with_issued(120);
    X509 *first = web_certificate(f), *second;

    check_versions_after(f, 23, 1);
    check_versions_after(f, 2, 2);
    second = web_certificate(f);
    CHECK_EQ(X509_issuer_name_cmp(first, second), 0);
    CHECK(EVP_PKEY_eq(X509_get0_pubkey(first), X509_get0_pubkey(second)) == 0);
    CHECK_OK(make_issuer(f, "other"));
    check_versions_after(f, 25, 2);
    CHECK_OK(make_issuer(f, "web"));
    check_versions_after(f, 1, 3);
    CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "root"), 1);
    X509_free(first);
    X509_free(second);
    fix_free(f);
}

/* A certificate that ends with its CA is not renewed again until the CA is. */
TEST(lifetimes, renewal_waits_for_an_expiring_ca)
{
    struct fix *f = with_issued(2);

    check_versions_after(f, 25, 2);
    check_versions_after(f, 25, 3);
    for (int day = 50; day < 63; day++) {
        check_versions_after(f, 1, 3);
    }
    CHECK_STATUS(web_create(f, NULL), KL_NOT_ALLOWED);
    CHECK_OK(make_ca(f, 12));
    check_versions_after(f, 1, 4);
    fix_free(f);
}

/* A backup renews only if its issuer admitted it when it was restored. */
TEST(lifetimes, restored_certificate_needs_its_issuer)
{
    for (size_t admitted = 0; admitted < 2; admitted++) {
        Kluis__V1__CertificateRestoreRequest req = KLUIS__V1__CERTIFICATE_RESTORE_REQUEST__INIT;
        Kluis__V1__IssuerDeleteRequest gone = KLUIS__V1__ISSUER_DELETE_REQUEST__INIT;
        struct fix *f = with_issued(120);
        struct answer backup = web_ask(f, CERTIFICATES "Backup");

        CHECK_OK(backup.st);
        for (int i = 0; i < 2; i++) {
            struct answer a = web_ask(f, i == 0 ? CERTIFICATES "Delete" : CERTIFICATES "Purge");

            CHECK_OK(a.st);
            answer_free(&a);
        }
        req.vault = gone.vault = TEXT("vault");
        req.blob = ((Kluis__V1__CertificateBackupResponse *)backup.response)->blob;
        gone.name = TEXT("internal");
        CHECK_OK(admitted ? KL_OK : call_status(f, "/kluis.v1.Issuers/Delete", &gone.base));
        CHECK_OK(call_status(f, CERTIFICATES "Restore", &req.base));
        CHECK_OK(make_issuer(f, "web"));
        check_versions_after(f, 25, 1 + admitted);
        answer_free(&backup);
        fix_free(f);
    }
}

/* The issuer or the CA changes after a certificate was signed and before it is stored. */
TEST(lifetimes, signer_changes_before_apply)
{
    for (int change = 0; change < 3; change++) {
        Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
        Kluis__V1__CertificateUpdateRequest ca = KLUIS__V1__CERTIFICATE_UPDATE_REQUEST__INIT;
        struct fix *f = with_issued(120);
        struct delayed create, other;

        req.vault = ca.vault = TEXT("vault");
        req.name = TEXT("web");
        ca.name = TEXT("root");
        ca.set_enabled = change == 1;
        create = delayed_start(f, ADMIN, CERTIFICATES "Create", &req.base);
        CHECK(create.proposal != NULL);
        if (change == 0) {
            CHECK_OK(make_issuer(f, "other"));
        } else {
            other = delayed_start(
                f, ADMIN, change == 1 ? CERTIFICATES "Update" : CERTIFICATES "Delete", &ca.base);
            CHECK_OK(delayed_status(&other));
        }
        CHECK_STATUS(delayed_status(&create), change == 1 ? KL_NOT_ALLOWED : KL_INVALID_ARGUMENT);
        CHECK_EQ(versions(f, CERTIFICATES "ListVersions", "web"), 1);
        fix_free(f);
    }
}

/* ---- revocation lists ---- */

#define BACKUPS  "/kluis.v1.Backups/"
#define SERIAL_A "4000000000000000000000000000000A"
#define SERIAL_B "4000000000000000000000000000000B"
#define SERIAL_C "4000000000000000000000000000000C"

enum { HOUR_MS = 3600 * 1000 };

struct list {
    int entries;
    bool expired;
    uint64_t number;
};

/* Revokes a serial number of "root" or, if that is NULL, the certificate "web". */
static enum kl_status revoke_in(struct fix *f, const char *vault, const char *serial)
{
    Kluis__V1__CertificateRevokeRequest req = KLUIS__V1__CERTIFICATE_REVOKE_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("root");
    req.certificate = TEXT(serial == NULL ? "web" : "");
    req.serial = TEXT(serial == NULL ? "" : serial);
    return call_status(f, CERTIFICATES "Revoke", &req.base);
}

static struct answer ask_list(struct fix *f, const char *vault)
{
    Kluis__V1__CertificateGetCrlRequest req = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.name = TEXT("root");
    return call(f, CERTIFICATES "GetCrl", &req.base);
}

/* Describes the list that is served for the current key of "root", as a verifier sees it whose
 * clock is some days ahead of the cluster time. */
static struct list list_seen(struct fix *f, const char *vault, uint64_t days)
{
    const time_t now = (time_t)((f->clock.wall_ms(f->clock.ctx) + days * KL_DAY_MS) / 1000);
    struct answer a = ask_list(f, vault);
    const Kluis__V1__CertificateGetCrlResponse *r = (const void *)a.response;
    struct list list = {.entries = 0};
    ASN1_INTEGER *number;
    const uint8_t *p;
    X509_CRL *crl;

    CHECK_OK(a.st);
    p = r->der.data;
    crl = d2i_X509_CRL(NULL, &p, (long)r->der.len);
    CHECK(crl != NULL);
    if (X509_CRL_get_REVOKED(crl) != NULL) {
        list.entries = sk_X509_REVOKED_num(X509_CRL_get_REVOKED(crl));
    }
    list.expired = ASN1_TIME_cmp_time_t(X509_CRL_get0_nextUpdate(crl), now) < 0;
    number = X509_CRL_get_ext_d2i(crl, NID_crl_number, NULL, NULL);
    CHECK(number != NULL && ASN1_INTEGER_get_uint64(&list.number, number) == 1);
    ASN1_INTEGER_free(number);
    X509_CRL_free(crl);
    answer_free(&a);
    return list;
}

static struct list list_in(struct fix *f, const char *vault)
{
    return list_seen(f, vault, 0);
}

static void live_minutes(struct fix *f, uint64_t minutes)
{
    atomic_fetch_add(&f->wall_ahead_ms, minutes * HOUR_MS / 60);
    live(f, 0);
}

bool is_recorded(const struct fix *f, const char *method, const char *key, const char *value)
{
    FILE *file = fopen(f->audit_path, "r");
    char line[KL_AUDIT_LINE_MAX + 1], detail[80];
    bool found = false;

    CHECK(file != NULL);
    (void)snprintf(detail, sizeof detail, "\"%s\":\"%s\"", key, value);
    while (fgets(line, sizeof line, file) != NULL) {
        found = strstr(line, method) == NULL ? found : strstr(line, detail) != NULL;
    }
    (void)fclose(file);
    return found;
}

TEST(lifetimes, audit_record_has_the_revoked_serial_number)
{
    struct fix *f = with_issued(120);
    X509 *cert = web_certificate(f);
    BIGNUM *serial = ASN1_INTEGER_to_BN(X509_get0_serialNumber(cert), NULL);
    char *hex = BN_bn2hex(serial);

    CHECK_OK(revoke_in(f, "vault", NULL));
    CHECK(is_recorded(f, CERTIFICATES "Revoke", "serial", hex));
    CHECK(is_recorded(f, CERTIFICATES "Revoke", "certificate", "web"));
    CHECK_OK(revoke_in(f, "vault", "40:00000000000000000000000000000a"));
    CHECK(is_recorded(f, CERTIFICATES "Revoke", "serial", SERIAL_A));
    CHECK_STATUS(revoke_in(f, "vault", "12"), KL_INVALID_ARGUMENT);
    CHECK(is_recorded(f, CERTIFICATES "Revoke", "serial", "12"));
    OPENSSL_free(hex);
    BN_free(serial);
    X509_free(cert);
    fix_free(f);
}

/* A deleted vault serves no list, and its lists are signed within an hour of its recovery. */
TEST(lifetimes, list_of_a_deleted_vault)
{
    Kluis__V1__VaultRecoverRequest recover = KLUIS__V1__VAULT_RECOVER_REQUEST__INIT;
    struct fix *f = with_issued(120);
    struct answer a;

    CHECK_OK(revoke_in(f, "vault", SERIAL_A));
    CHECK_OK(delete_vault(f, "vault"));
    live(f, 8);
    a = ask_list(f, "vault");
    CHECK_STATUS(a.st, KL_VAULT_NOT_FOUND);
    answer_free(&a);
    CHECK_STATUS(revoke_in(f, "vault", NULL), KL_VAULT_NOT_FOUND);
    recover.name = TEXT("vault");
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Recover", &recover.base));
    CHECK(list_in(f, "vault").expired);
    live_minutes(f, 61);
    CHECK(!list_in(f, "vault").expired);
    CHECK_EQ(list_in(f, "vault").entries, 1);
    fix_free(f);
}

void flip_ca_key(struct fix *f)
{
    struct kl_kv_view kv = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv);
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *ca = NULL;
    struct kl_batch batch;
    struct kl_key key;

    CHECK_OK(kl_core_vault(&view, NULL, "vault", KL_WANT_LIVE, &vault));
    key = kl_key_object(kl_pb_view(vault->vault_id), KL_KIND_CERTIFICATE, "root");
    CHECK_OK(kl_core_object(&view, NULL, kl_pb_view(vault->vault_id), KL_KIND_CERTIFICATE, "root",
                            KL_WANT_LIVE, &ca));
    ca->wrapped_key.data[ca->wrapped_key.len - 1] ^= 1;
    CHECK_OK(kl_pb_pack(&ca->base, &packed));
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key), kl_buf_bytes(&packed));
    CHECK_OK(kl_kv_write(kv.kv, &batch, false));
    kl_batch_done(&batch);
    kl_buf_wipe(&packed);
    kl_pb_wipe_free(&ca->base, &kl_pb_allocator);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
}

/* A failed signature leaves the old list in place, and is retried after an hour. */
TEST(lifetimes, list_cannot_be_signed)
{
    struct fix *f = with_issued(120);
    uint64_t number;

    CHECK_OK(revoke_in(f, "vault", SERIAL_A));
    number = list_in(f, "vault").number;
    flip_ca_key(f);
    CHECK(revoke_in(f, "vault", NULL) != KL_OK);
    live(f, 2);
    CHECK_EQ(list_in(f, "vault").number, number);
    flip_ca_key(f);
    live_minutes(f, 30);
    CHECK_EQ(list_in(f, "vault").number, number);
    live_minutes(f, 31);
    CHECK(list_in(f, "vault").number > number);
    CHECK_EQ(list_in(f, "vault").entries, 1);
    fix_free(f);
}

/* The responses that hold a backup of a small vault. */
struct backup {
    struct answer begin, read;
};

static struct fix *with_ca(void)
{
    struct fix *f = with_vault();

    fix_raise(f, 0, KL_LEVEL_NEWEST);
    CHECK_OK(make_ca(f, 120));
    return f;
}

static struct backup back_up(struct fix *f, const char *vault)
{
    Kluis__V1__BackupBeginRequest begin = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__BackupReadRequest read = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    Kluis__V1__BackupEndRequest end = KLUIS__V1__BACKUP_END_REQUEST__INIT;
    struct backup b;

    begin.vault = read.vault = end.vault = TEXT(vault);
    b.begin = call(f, BACKUPS "Begin", &begin.base);
    CHECK_OK(b.begin.st);
    read.head = end.head = ((Kluis__V1__BackupBeginResponse *)b.begin.response)->head;
    read.cursor = ((Kluis__V1__BackupBeginResponse *)b.begin.response)->cursor;
    b.read = call(f, BACKUPS "Read", &read.base);
    CHECK_OK(b.read.st);
    CHECK_EQ(((Kluis__V1__BackupReadResponse *)b.read.response)->cursor.len, 0);
    CHECK_OK(call_status(f, BACKUPS "End", &end.base));
    return b;
}

/* Restores the backup into an existing vault, and frees it. */
static void restore(struct fix *f, struct backup *b, const char *vault)
{
    const ProtobufCBinaryData parts = ((Kluis__V1__BackupReadResponse *)b->read.response)->parts;
    Kluis__V1__BackupRestoreRequest req = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.head = ((Kluis__V1__BackupBeginResponse *)b->begin.response)->head;
    for (size_t at = 0; at < parts.len; at += req.part.len, req.number++) {
        req.part = (ProtobufCBinaryData){kl_archive_part_len(parts.data + at), parts.data + at};
        CHECK_OK(call_status(f, BACKUPS "Restore", &req.base));
        live(f, 0);
    }
    answer_free(&b->begin);
    answer_free(&b->read);
}

/* The backup has an expired list, or was made before the first list was signed. */
TEST(lifetimes, list_is_signed_after_a_vault_restore)
{
    for (int entries = 0; entries < 2; entries++) {
        struct fix *f = with_ca();
        struct backup b;

        CHECK_OK(entries == 0 ? KL_OK : revoke_in(f, "vault", SERIAL_A));
        b = back_up(f, "vault");
        live(f, 30);
        make_vault(f, "copy", false);
        restore(f, &b, "copy");
        CHECK(!list_in(f, "copy").expired);
        CHECK_EQ(list_in(f, "copy").entries, entries);
        live(f, 8);
        CHECK(!list_in(f, "copy").expired);
        fix_free(f);
    }
}

/* Stores the lag of the cluster time in the vault group, as its leader does. */
static void store_lag(struct fix *f)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ClockUpdate op = KLUIS__LOG__CLOCK_UPDATE__INIT;

    op.calendar_ms = kl_clock_wall_ms(&f->calendar);
    command.op_case = KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE;
    command.clock_update = &op;
    CHECK_OK(fake_store_apply(f->stores[1], &command));
}

TEST(lifetimes, a_cluster_restore_wakes_the_authority)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    uint64_t entries;

    CHECK_OK(make_ca(f, 120));
    live(f, 0);
    entries = fake_store_entries(f->stores[1]);
    live(f, 0);
    CHECK_EQ(fake_store_entries(f->stores[1]), entries);
    CHECK_OK(
        kl_restore_wake_authorities(fake_store_kv(f->stores[1]), f->clock.wall_ms(f->clock.ctx)));
    live(f, 0);
    CHECK(fake_store_entries(f->stores[1]) > entries);
    fix_free(f);
}

/* After the restore of an old cluster backup, the cluster time stays behind the clocks. */
TEST(lifetimes, list_is_signed_after_a_cluster_restore)
{
    struct fix *f = web_fixture(KL_LEVEL_FLOOR);
    uint64_t number;

    CHECK_OK(make_ca(f, 120));
    CHECK_OK(revoke_in(f, "vault", SERIAL_A));
    live(f, 0);
    atomic_store(&f->lag_ms, 30 * KL_DAY_MS);
    live(f, 0);
    CHECK(list_seen(f, "vault", 30).expired);
    CHECK_OK(
        kl_restore_wake_authorities(fake_store_kv(f->stores[1]), f->clock.wall_ms(f->clock.ctx)));
    store_lag(f);
    live(f, 0);
    CHECK(!list_seen(f, "vault", 30).expired);
    number = list_in(f, "vault").number;
    live_minutes(f, 600);
    CHECK_EQ(list_in(f, "vault").number, number);
    live(f, 8);
    CHECK(!list_seen(f, "vault", 30).expired);
    CHECK_EQ(list_in(f, "vault").entries, 1);
    fix_free(f);
}

static void purge_ca(struct fix *f)
{
    Kluis__V1__CertificateDeleteRequest req = KLUIS__V1__CERTIFICATE_DELETE_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("root");
    CHECK_OK(call_status(f, CERTIFICATES "Delete", &req.base));
    CHECK_OK(call_status(f, CERTIFICATES "Purge", &req.base));
}

/* The lists of a purged CA do not prevent a restore, and their entries join those of the backup. */
TEST(lifetimes, restore_keeps_the_revocations_of_a_purged_ca)
{
    struct fix *f = with_ca();
    struct backup empty, first, diverged;

    make_vault(f, "copy", false);
    empty = back_up(f, "copy");
    CHECK_OK(revoke_in(f, "vault", SERIAL_A));
    first = back_up(f, "vault");
    restore(f, &first, "copy");
    CHECK_OK(revoke_in(f, "copy", SERIAL_B));
    diverged = back_up(f, "copy");
    CHECK_OK(revoke_in(f, "vault", SERIAL_C));
    purge_ca(f);
    restore(f, &empty, "vault");
    restore(f, &diverged, "vault");
    CHECK_EQ(list_in(f, "vault").entries, 3);
    live(f, 2);
    CHECK_EQ(list_in(f, "vault").entries, 3);
    fix_free(f);
}

/* ---- retried calls ---- */

static struct answer again(struct fix *f, const char *method, const ProtobufCMessage *request,
                           const uint8_t id[16])
{
    const struct ask ask = {.method = method, .request = request, .request_id = id};

    return fix_ask(f, &ask);
}

/* A retried Create returns the stored signing request, never a new one whose key was not stored. */
TEST(lifetimes, a_request_made_twice)
{
    static const uint8_t first[16] = {1}, second[16] = {2};
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificateDeleteRequestRequest gone =
        KLUIS__V1__CERTIFICATE_DELETE_REQUEST_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    struct fix *f = with_vault();
    const Kluis__V1__CertificateRequest *r, *s;
    struct answer a, b;

    req.vault = gone.vault = TEXT("vault");
    req.name = gone.name = TEXT("web");
    req.policy = &policy;
    policy.issuer = TEXT("Unknown");
    policy.key_type = TEXT("EC");
    policy.subject = TEXT("CN=example.com");
    a = again(f, CERTIFICATES "Create", &req.base, first);
    b = again(f, CERTIFICATES "Create", &req.base, first);
    CHECK_OK(a.st);
    CHECK_OK(b.st);
    r = ((Kluis__V1__CertificateCreateResponse *)a.response)->request;
    s = ((Kluis__V1__CertificateCreateResponse *)b.response)->request;
    CHECK_STR(r->request_id, s->request_id);
    CHECK(kl_bytes_eq(kl_bytes_of(r->csr.data, r->csr.len), kl_bytes_of(s->csr.data, s->csr.len)));
    answer_free(&a);
    answer_free(&b);
    a = again(f, CERTIFICATES "DeleteRequest", &gone.base, second);
    CHECK_OK(a.st);
    answer_free(&a);
    /* Retry the deletion as if its response had been lost. */
    a = again(f, CERTIFICATES "DeleteRequest", &gone.base, second);
    CHECK_OK(a.st);
    answer_free(&a);
    a = again(f, CERTIFICATES "Create", &req.base, first);
    CHECK_STATUS(a.st, KL_NOT_FOUND);
    answer_free(&a);
    fix_free(f);
}
