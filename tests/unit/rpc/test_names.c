/*
 * Tests that every method returns names with the case they were created with, and that lookups
 * ignore case.
 */
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/fixture.h"
#include "tests/unit/rpc/fixtures/old_records.h"

#define TEXT(s) ((char *)(uintptr_t)(s))

struct shown {
    const char *vault, *name;
    unsigned secrets, vaults;
};

/* Checks each Secret and Vault anywhere in the message. */
static void check_shown(const ProtobufCMessage *m, struct shown *want)
{
    if (m->descriptor == &kluis__v1__secret__descriptor) {
        CHECK_STR(((const Kluis__V1__Secret *)m)->vault, want->vault);
        CHECK_STR(((const Kluis__V1__Secret *)m)->name, want->name);
        want->secrets++;
    }
    if (m->descriptor == &kluis__v1__vault__descriptor) {
        CHECK_STR(((const Kluis__V1__Vault *)m)->name, want->vault);
        want->vaults++;
    }
    for (unsigned i = 0; i < m->descriptor->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &m->descriptor->fields[i];
        const uint8_t *at = (const uint8_t *)m + f->offset;
        bool many = f->label == PROTOBUF_C_LABEL_REPEATED;
        size_t n =
            many ? *(const size_t *)(const void *)((const uint8_t *)m + f->quantifier_offset) : 1;
        ProtobufCMessage *const *items = (const void *)at;

        if (f->type != PROTOBUF_C_TYPE_MESSAGE || n == 0) {
            continue;
        }
        items = many ? *(ProtobufCMessage *const *const *)(const void *)at : items;
        for (size_t k = 0; k < n; k++) {
            if (items[k] != NULL) {
                check_shown(items[k], want);
            }
        }
    }
}

/* All methods but Set, Restore and Create take a vault's name and a secret's, or one name, in the same fields. */
static void ask_secret(struct fix *f, const char *method, const char *vault, const char *name,
                       const char *want)
{
    Kluis__V1__SecretDeleteRequest req = KLUIS__V1__SECRET_DELETE_REQUEST__INIT;
    struct shown shown = {.vault = "Team-Vault", .name = want};
    uint8_t packed[400];
    struct ask ask = {.method = method};
    struct answer a;

    req.vault = TEXT(vault);
    req.name = TEXT(name);
    ask.payload = kl_bytes_of(packed, kluis__v1__secret_delete_request__pack(&req, packed));
    a = fix_ask(f, &ask);
    CHECK_OK(a.st);
    check_shown(a.response, &shown);
    CHECK_EQ(shown.secrets + shown.vaults, 1);
    answer_free(&a);
}

static void set(struct fix *f, const char *vault, const char *name, const char *want)
{
    Kluis__V1__SecretSetRequest req = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    struct shown shown = {.vault = "Team-Vault", .name = want};
    struct answer a;

    req.vault = TEXT(vault);
    req.name = TEXT(name);
    a = call(f, "/kluis.v1.Secrets/Set", &req.base);
    CHECK_OK(a.st);
    check_shown(a.response, &shown);
    CHECK_EQ(shown.secrets, 1);
    answer_free(&a);
}

/* Backs the secret up, purges it and restores it. */
static void there_and_back(struct fix *f, const char *want)
{
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    Kluis__V1__SecretPurgeRequest purge = KLUIS__V1__SECRET_PURGE_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct shown shown = {.vault = "Team-Vault", .name = want};
    struct answer a;
    struct answer b;

    req.vault = purge.vault = restore.vault = TEXT("TEAM-vault");
    req.name = purge.name = TEXT("DB-password");
    a = call(f, "/kluis.v1.Secrets/Backup", &req.base);
    CHECK_OK(a.st);
    CHECK_OK(delete_secret(f, "team-vault", "db-password"));
    check_call(f, "/kluis.v1.Secrets/Purge", &purge.base, KL_OK, NULL, NULL);
    restore.blob = ((Kluis__V1__SecretBackupResponse *)a.response)->blob;
    b = call(f, "/kluis.v1.Secrets/Restore", &restore.base);
    CHECK_OK(b.st);
    check_shown(b.response, &shown);
    CHECK_EQ(shown.secrets, 1);
    answer_free(&a);
    answer_free(&b);
}

/* Replies spell the names of a secret and its vault as they were created, whatever case the request
 * uses. */
TEST(names, of_secrets)
{
    struct fix *f = fix_new(1);

    make_vault(f, "Team-Vault", false);
    set(f, "team-vault", "Db-Password", "Db-Password");
    set(f, "TEAM-VAULT", "DB-PASSWORD", "Db-Password"); /* its second version */
    for (unsigned i = 0; i < 2; i++) {
        ask_secret(f, "/kluis.v1.Secrets/Get", "team-vault", "db-password", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/Update", "team-vault", "db-password", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/List", "team-vault", "", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/Delete", "team-vault", "db-password", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/GetDeleted", "team-vault", "db-password", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/ListDeleted", "team-vault", "", "Db-Password");
        ask_secret(f, "/kluis.v1.Secrets/Recover", "team-vault", "db-password", "Db-Password");
        there_and_back(f, "Db-Password");
    }
    ask_secret(f, "/kluis.v1.Secrets/Delete", "team-vault", "db-password", "Db-Password");
    fix_free(f);
}

/* Version lists show the original spelling of the name for every version, in both orders. */
TEST(names, of_versions)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretListVersionsRequest req = KLUIS__V1__SECRET_LIST_VERSIONS_REQUEST__INIT;

    make_vault(f, "Team-Vault", false);
    set(f, "team-vault", "Db-Password", "Db-Password");
    set(f, "team-vault", "db-password", "Db-Password");
    req.vault = TEXT("team-vault");
    req.name = TEXT("DB-PASSWORD");
    for (int newest = 0; newest < 2; newest++) {
        struct shown shown = {.vault = "Team-Vault", .name = "Db-Password"};
        struct answer a;

        req.newest_first = newest != 0;
        a = call(f, "/kluis.v1.Secrets/ListVersions", &req.base);
        CHECK_OK(a.st);
        check_shown(a.response, &shown);
        CHECK_EQ(shown.secrets, 2);
        answer_free(&a);
    }
    fix_free(f);
}

/* A secret created before level 3 is listed under its normalized name, until a later set records
 * its spelling. */
TEST(names, of_older_secrets)
{
    struct fix *f = fix_new_at(1, KL_LEVEL_2);

    old_vault(f, "Team-Vault");
    old_secret(f, "team-vault", "Db-Password", NULL);
    old_upgrade(f);
    ask_secret(f, "/kluis.v1.Secrets/List", "team-vault", "", "db-password");
    ask_secret(f, "/kluis.v1.Secrets/Get", "team-vault", "DB-password", "DB-password");
    ask_secret(f, "/kluis.v1.Secrets/Update", "team-vault", "DB-PASSWORD", "DB-PASSWORD");
    ask_secret(f, "/kluis.v1.Secrets/List", "team-vault", "", "db-password");
    set(f, "team-vault", "Db-Password", "Db-Password");
    ask_secret(f, "/kluis.v1.Secrets/List", "team-vault", "", "Db-Password");
    ask_secret(f, "/kluis.v1.Secrets/Get", "team-vault", "db-password", "Db-Password");
    fix_free(f);
}

/* Vault names keep their spelling. The test reuses ask_secret(), whose first field
 * matches the only field of these requests. */
TEST(names, of_vaults)
{
    static const char *const methods[] = {
        "/kluis.v1.Vaults/Get",        "/kluis.v1.Vaults/Update",  "/kluis.v1.Vaults/Delete",
        "/kluis.v1.Vaults/GetDeleted", "/kluis.v1.Vaults/Recover",
    };
    struct fix *f = fix_new(1);
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    struct shown shown = {.vault = "Team-Vault"};
    struct answer a;

    req.name = TEXT("Team-Vault");
    a = call(f, "/kluis.v1.Vaults/Create", &req.base);
    CHECK_OK(a.st);
    check_shown(a.response, &shown);
    answer_free(&a);
    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        ask_secret(f, methods[i], "TEAM-vault", "", "");
    }
    ask_secret(f, "/kluis.v1.Vaults/List", "", "", "");
    CHECK_OK(delete_vault(f, "team-vault"));
    ask_secret(f, "/kluis.v1.Vaults/ListDeleted", "", "", "");
    CHECK_EQ(shown.vaults, 1);
    fix_free(f);
}
