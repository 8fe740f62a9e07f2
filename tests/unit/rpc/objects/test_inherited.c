/* Tests which later revocations a restored CA inherits, and that it reports the missing ones. */
#include "common/arena.h"
#include "server/core/level.h"
#include "server/handlers/certificates/crl_item.h"
#include "tests/unit/rpc/fixtures/certificate_steps.h"
#include "tests/unit/rpc/fixtures/vault_file.h"

enum { UNSPECIFIED = 0, SERIAL_BYTE = 0x44 };

/* Creates a CA in "vault", or gives it another key. */
static void create_ca(struct fix *f, const char *name)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = web_policy();

    req.vault = TEXT("vault");
    req.name = TEXT(name);
    req.policy = &policy;
    policy.ca = policy.not_exportable = true;
    CHECK_OK(call_status(f, CERTIFICATES "Create", &req.base));
}

static void serial_of(size_t number, uint8_t serial[KL_SERIAL_LEN])
{
    memset(serial, SERIAL_BYTE, KL_SERIAL_LEN);
    serial[KL_SERIAL_LEN - 2] = (uint8_t)(number >> 8);
    serial[KL_SERIAL_LEN - 1] = (uint8_t)number;
}

/* Revokes a certificate of "root", which also signs the CA's lists. */
static void revoke_one(struct fix *f, const char *vault, size_t number, int reason)
{
    Kluis__V1__CertificateRevokeRequest req = KLUIS__V1__CERTIFICATE_REVOKE_REQUEST__INIT;
    uint8_t serial[KL_SERIAL_LEN];
    char hex[2 * KL_SERIAL_LEN + 1];

    serial_of(number, serial);
    kl_hex_encode(serial, sizeof serial, hex);
    req.vault = TEXT(vault);
    req.name = TEXT("root");
    req.serial = hex;
    req.reason = TEXT(kl_crl_reason_name(reason));
    CHECK_OK(call_status(f, CERTIFICATES "Revoke", &req.base));
}

/* Appends a message to the stored lists of "root", which must exist. */
static void append(struct fix *f, struct kl_arena *arena, const char *vault,
                   const Kluis__Item__Crls *more)
{
    struct kl_kv_view kv_view = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&kv_view);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__ItemsChange__Change put = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&put};
    Kluis__Store__VaultRecord *record = NULL;
    struct kl_buf value = KL_BUF(KL_RECORD_MAX);
    uint8_t id[KL_ID_LEN];

    CHECK_OK(kl_core_vault(&view, arena, vault, KL_WANT_LIVE, &record));
    op.vault = record->name;
    op.vault_id = record->vault_id;
    CHECK_OK(kl_core_item(&view, arena, kl_pb_view(op.vault_id), KL_ITEM_CRL, "root", &put.item));
    CHECK_OK(kl_buf_put(&value, put.item->value.data, put.item->value.len));
    CHECK_OK(kl_pb_pack(&more->base, &value));
    draw_id(f, id);
    put.expected_id = put.item->item_id;
    put.item->item_id = (ProtobufCBinaryData){sizeof id, id};
    put.item->value = kl_pb_data(kl_buf_bytes(&value));
    op.changes = changes;
    op.n_changes = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command.items_change = &op;
    CHECK_OK(fake_store_apply(f->stores[1], &command));
    kl_buf_wipe(&value);
}

/* Revokes n certificates with a single signature, because a call for each would take minutes. */
static void revoke_many(struct fix *f, const char *vault, size_t first, size_t n, int reason)
{
    static uint8_t serials[KL_CRL_ENTRIES_MAX][KL_SERIAL_LEN];
    static uint64_t fingerprints[KL_CRL_ENTRIES_MAX];
    Kluis__Item__Crls more = KLUIS__ITEM__CRLS__INIT;
    struct kl_arena arena;

    kl_arena_init(&arena);
    more.n_inherited = n - 1;
    more.inherited = kl_arena_messages(&arena, &kluis__item__crls__entry__descriptor, n);
    more.n_compromised = reason == KL_CRL_KEY_COMPROMISE ? more.n_inherited : 0;
    more.compromised = fingerprints;
    for (size_t i = 0; i < more.n_inherited; i++) {
        Kluis__Item__Crls__Entry *entry = more.inherited[i];

        serial_of(first + i, serials[i]);
        fingerprints[i] = kl_serial_fingerprint(serials[i]);
        entry->serial = (ProtobufCBinaryData){KL_SERIAL_LEN, serials[i]};
        entry->reason = (uint32_t)reason;
        entry->revoked_s = kl_clock_wall_ms(&f->calendar) / 1000;
        entry->expires_s = entry->revoked_s + KL_DAY_MS / 1000;
    }
    append(f, &arena, vault, &more);
    kl_arena_done(&arena);
    revoke_one(f, vault, first + n - 1, reason);
}

/* Counts the entries with this reason in the list that "root" serves. */
static size_t listed(struct fix *f, const char *vault, int reason)
{
    Kluis__V1__CertificateGetCrlRequest req = KLUIS__V1__CERTIFICATE_GET_CRL_REQUEST__INIT;
    struct kl_bytes der;
    struct answer a;
    X509_CRL *crl;
    size_t n = 0;

    req.vault = TEXT(vault);
    req.name = TEXT("root");
    a = call(f, CERTIFICATES "GetCrl", &req.base);
    CHECK_OK(a.st);
    der = kl_pb_view(((const Kluis__V1__CertificateGetCrlResponse *)a.response)->der);
    crl = d2i_X509_CRL(NULL, &der.ptr, (long)der.len);
    CHECK(crl != NULL);
    for (int i = 0; i < sk_X509_REVOKED_num(X509_CRL_get_REVOKED(crl)); i++) {
        ASN1_ENUMERATED *code = X509_REVOKED_get_ext_d2i(
            sk_X509_REVOKED_value(X509_CRL_get_REVOKED(crl), i), NID_crl_reason, NULL, NULL);

        n += (code == NULL ? UNSPECIFIED : ASN1_ENUMERATED_get(code)) == reason;
        ASN1_ENUMERATED_free(code);
    }
    X509_CRL_free(crl);
    answer_free(&a);
    return n;
}

/* Restores the file as a new vault, and checks which CAs are reported as lacking revocations.
 * These need consent. */
static void restore(struct fix *f, const struct kl_buf *file, const char *vault,
                    const char *lacking)
{
    struct answer a;

    make_vault(f, vault, false);
    if (lacking[0] != '\0') {
        a = vault_file_restore(f, file, vault, false);
        CHECK_STATUS(a.st, KL_NOT_ALLOWED);
        answer_free(&a);
    }
    a = vault_file_restore(f, file, vault, lacking[0] != '\0');
    CHECK_OK(a.st);
    CHECK_STR(
        ((const Kluis__V1__BackupRestoreResponse *)a.response)->vault->cas_lacking_revocations,
        lacking);
    answer_free(&a);
}

/* Returns a fixture whose CA "root" has revoked certificate 0. */
static struct fix *with_ca(void)
{
    struct fix *f = web_fixture(KL_LEVEL_NEWEST);

    create_ca(f, "root");
    revoke_one(f, "vault", 0, UNSPECIFIED);
    return f;
}

/* With two keys, the backup holds each entry twice, which leaves too little room. */
TEST(inherited, compromised_keys_come_first_when_room_is_short)
{
    struct fix *f = with_ca();
    struct kl_buf file;

    create_ca(f, "root");
    revoke_many(f, "vault", 1, 1499, KL_CRL_KEY_COMPROMISE);
    file = vault_file_make(f, "vault");
    revoke_many(f, "vault", 2000, 400, KL_CRL_KEY_COMPROMISE);
    revoke_many(f, "vault", 3000, 600, UNSPECIFIED);
    revoke_many(f, "vault", 4000, 400, KL_CRL_KEY_COMPROMISE);
    restore(f, &file, "copy", "root");
    revoke_one(f, "copy", 0, KL_CRL_KEY_COMPROMISE);
    CHECK_EQ(listed(f, "copy", KL_CRL_KEY_COMPROMISE), 2300);
    assert_in_range(listed(f, "copy", UNSPECIFIED), 400, 599);
    kl_buf_wipe(&file);
    fix_free(f);
}

TEST(inherited, two_copies_exceed_the_limit_together)
{
    struct fix *f = with_ca();
    struct kl_buf file = vault_file_make(f, "vault");

    restore(f, &file, "twin", "");
    revoke_many(f, "twin", 1, 2000, UNSPECIFIED);
    revoke_many(f, "vault", 3000, 2000, KL_CRL_KEY_COMPROMISE);
    restore(f, &file, "copy", "root");
    revoke_one(f, "copy", 0, KL_CRL_KEY_COMPROMISE);
    CHECK_EQ(listed(f, "copy", KL_CRL_KEY_COMPROMISE), 2001);
    CHECK_EQ(listed(f, "copy", UNSPECIFIED), KL_CRL_ENTRIES_MAX - 2001);
    kl_buf_wipe(&file);
    fix_free(f);
}

TEST(inherited, a_later_compromise_replaces_the_reason)
{
    struct fix *f = with_ca();
    struct kl_buf file = vault_file_make(f, "vault");

    revoke_one(f, "vault", 0, KL_CRL_KEY_COMPROMISE);
    restore(f, &file, "copy", "");
    revoke_one(f, "copy", 1, UNSPECIFIED);
    CHECK_EQ(listed(f, "copy", KL_CRL_KEY_COMPROMISE), 1);
    CHECK_EQ(listed(f, "copy", UNSPECIFIED), 1);
    kl_buf_wipe(&file);
    fix_free(f);
}

/* The lists of a purged CA stay in its vault, and a restore must not drop them to make room. */
TEST(inherited, lists_that_are_too_large_to_join_refuse_the_restore)
{
    Kluis__V1__CertificatePurgeRequest ca = KLUIS__V1__CERTIFICATE_PURGE_REQUEST__INIT;
    struct fix *f = with_ca();
    struct kl_buf file;
    struct answer a;

    revoke_many(f, "vault", 1, 2500, KL_CRL_KEY_COMPROMISE);
    file = vault_file_make(f, "vault");
    revoke_one(f, "vault", 0, KL_CRL_KEY_COMPROMISE);
    ca.vault = TEXT("vault");
    ca.name = TEXT("root");
    CHECK_OK(call_status(f, CERTIFICATES "Delete", &ca.base));
    CHECK_OK(call_status(f, CERTIFICATES "Purge", &ca.base));
    a = vault_file_restore(f, &file, "vault", true);
    CHECK_STATUS(a.st, KL_NOT_ALLOWED);
    answer_free(&a);
    restore(f, &file, "copy", "");
    revoke_one(f, "copy", 3000, UNSPECIFIED);
    CHECK_EQ(listed(f, "copy", KL_CRL_KEY_COMPROMISE), 2501);
    kl_buf_wipe(&file);
    fix_free(f);
}
