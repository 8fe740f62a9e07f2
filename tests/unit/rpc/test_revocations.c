/*
 * Tests purges that also revoke backups. tests/integration/client/test_revocations.sh has more
 * cases for whole vaults.
 */
#include "common/formats/archive.h"
#include "server/identity/authority.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <unistd.h>

#define PURGE        "/kluis.v1.Secrets/PurgeWithBackups"
#define LIST         "/kluis.v1.Backups/ListRevocations"
#define LIFT         "/kluis.v1.Backups/DeleteRevocation"
#define SUBSCRIPTION "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee"
#define OTHER        "01234567-89ab-cdef-0123-456789abcdef"

/* A fixture in which the secret "Db" of the vault "from" has been backed up and deleted. */
struct scene {
    struct fix *f;
    struct answer blob;
    Kluis__V1__SecretPurgeRequest purge;
};

static struct answer backup(struct fix *f, const char *vault)
{
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    struct answer a;

    req.vault = TEXT(vault);
    req.name = TEXT("db");
    a = call(f, "/kluis.v1.Secrets/Backup", &req.base);
    CHECK_OK(a.st);
    return a;
}

static struct scene scene_new(struct fix *f, bool purge_protection)
{
    struct scene s = {.f = f, .purge = KLUIS__V1__SECRET_PURGE_REQUEST__INIT};
    char version[33];

    make_vault(f, "from", purge_protection);
    make_vault(f, "into", false);
    set_secret(f, "from", "Db", "one", version);
    s.blob = backup(f, "from");
    set_secret(f, "from", "Db", "two", version);
    CHECK_OK(delete_secret(f, "from", "db"));
    s.purge.vault = TEXT("from");
    s.purge.name = TEXT("DB");
    return s;
}

static void scene_free(struct scene *s)
{
    answer_free(&s->blob);
    fix_free(s->f);
}

static enum kl_status restore(struct fix *f, const char *vault, const struct answer *blob)
{
    Kluis__V1__SecretRestoreRequest req = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.blob = ((const Kluis__V1__SecretBackupResponse *)blob->response)->blob;
    return call_status(f, "/kluis.v1.Secrets/Restore", &req.base);
}

/* Returns the number of revocations, and stores the id of the last one in `id`. */
static size_t listed(struct fix *f, const char *subscription, char id[40])
{
    Kluis__V1__RevocationListRequest req = KLUIS__V1__REVOCATION_LIST_REQUEST__INIT;
    const Kluis__V1__RevocationListResponse *r;
    struct answer a;
    size_t n;

    req.subscription = TEXT(subscription);
    a = call(f, LIST, &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    for (n = 0; n < r->n_revocations; n++) {
        CHECK_STR(r->revocations[n]->name, "Db");
        (void)snprintf(id, 40, "%s", r->revocations[n]->id);
    }
    answer_free(&a);
    return n;
}

static bool is_purged(const struct scene *s)
{
    enum kl_status st = call_status(s->f, "/kluis.v1.Secrets/GetDeleted", &s->purge.base);

    CHECK(st == KL_OK || st == KL_NOT_FOUND);
    return st == KL_NOT_FOUND;
}

/* A revoked backup is refused in every vault until the revocation is lifted, which only its own
 * subscription can do. */
TEST(revocations, refused_until_lifted)
{
    struct scene s = scene_new(fix_new(1), false);
    Kluis__V1__RevocationDeleteRequest lift = KLUIS__V1__REVOCATION_DELETE_REQUEST__INIT;
    char id[40] = "x";

    lift.id = id;
    check_call(s.f, LIFT, &lift.base, KL_INVALID_ARGUMENT, "id", NULL);
    CHECK_OK(call_status(s.f, PURGE, &s.purge.base));
    CHECK(is_purged(&s));
    CHECK_STATUS(restore(s.f, "from", &s.blob), KL_NOT_ALLOWED);
    CHECK_STATUS(restore(s.f, "into", &s.blob), KL_NOT_ALLOWED);
    CHECK_EQ(listed(s.f, OTHER, id), 0);
    CHECK_EQ(listed(s.f, "", id), 1);
    lift.subscription = TEXT(OTHER);
    check_call(s.f, LIFT, &lift.base, KL_NOT_FOUND, "id", NULL);
    lift.subscription = TEXT("");
    CHECK_OK(call_status(s.f, LIFT, &lift.base));
    CHECK_OK(restore(s.f, "into", &s.blob));
    scene_free(&s);
}

/* A surviving copy can still be backed up, and another object with the same name is unaffected. */
TEST(revocations, only_older_backups_of_that_object)
{
    struct scene s = scene_new(fix_new(1), false);
    struct answer before, after, namesake;
    char version[33];

    atomic_fetch_add(&s.f->wall_ahead_ms, 10);
    make_vault(s.f, "other", false);
    make_vault(s.f, "spare", false);
    set_secret(s.f, "other", "db", "mine", version);
    namesake = backup(s.f, "other");
    CHECK_OK(restore(s.f, "into", &s.blob));
    before = backup(s.f, "into");
    CHECK_OK(call_status(s.f, PURGE, &s.purge.base));
    atomic_fetch_add(&s.f->wall_ahead_ms, 10);
    after = backup(s.f, "into");
    CHECK_STATUS(restore(s.f, "from", &before), KL_NOT_ALLOWED);
    CHECK_OK(restore(s.f, "from", &after));
    CHECK_OK(restore(s.f, "spare", &namesake));
    answer_free(&before);
    answer_free(&after);
    answer_free(&namesake);
    scene_free(&s);
}

static bool remove_cluster_tag(void *changes, const void *value,
                               const Kluis__Store__ItemRecord *record)
{
    Kluis__Item__Revocation old = *(const Kluis__Item__Revocation *)value;

    old.cluster_tag = 0;
    kl_changes_put(changes, KL_ITEM_REVOCATION, record->name, record, &old.base);
    return false;
}

/* A revocation from below feature level 18 has no cluster tag. */
TEST(revocations, stored_by_an_earlier_release)
{
    struct scene s = scene_new(fix_new(1), false);
    struct kl_kv_view kv_view = {fake_store_kv(s.f->stores[0]), NULL};
    const struct kl_view view = kl_kv_view(&kv_view);
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    struct kl_changes *changes = NULL;
    struct answer later;

    CHECK_OK(restore(s.f, "into", &s.blob));
    CHECK_OK(call_status(s.f, PURGE, &s.purge.base));
    CHECK_OK(kl_changes_new(&kl_real_entropy, &changes));
    CHECK_OK(
        kl_item_scan(&view, kl_metadata_id(), KL_ITEM_REVOCATION, "", remove_cluster_tag, changes));
    CHECK_EQ(kl_changes_count(changes), 1);
    CHECK_OK(kl_changes_command(changes, &command));
    CHECK_OK(fake_store_apply(s.f->stores[0], &command));
    kl_changes_free(changes);
    atomic_fetch_add(&s.f->wall_ahead_ms, 10);
    later = backup(s.f, "into");
    CHECK_STATUS(restore(s.f, "from", &s.blob), KL_NOT_ALLOWED);
    CHECK_OK(restore(s.f, "from", &later));
    answer_free(&later);
    scene_free(&s);
}

/* A revocation does not affect another vault's object with the same name that was created in the
 * same millisecond. */
TEST(revocations, not_of_a_twin)
{
    struct fix *f = fix_new(1);
    struct answer twin;
    struct scene s;
    char version[33], id[40];

    atomic_store(&f->wall_stands_ms, f->clock.wall_ms(f->clock.ctx));
    s = scene_new(f, false);
    make_vault(f, "other", false);
    set_secret(f, "other", "Db", "mine", version);
    twin = backup(f, "other");
    CHECK_OK(call_status(f, PURGE, &s.purge.base));
    CHECK_OK(restore(f, "into", &twin));
    CHECK_OK(delete_secret(f, "other", "db"));
    s.purge.vault = TEXT("other");
    CHECK_OK(call_status(f, PURGE, &s.purge.base));
    CHECK_EQ(listed(f, "", id), 2);
    CHECK_STATUS(restore(f, "from", &twin), KL_NOT_ALLOWED);
    CHECK_STATUS(restore(f, "from", &s.blob), KL_NOT_ALLOWED);
    answer_free(&twin);
    scene_free(&s);
}

TEST(revocations, none_by_a_purge_that_is_refused)
{
    struct scene s = scene_new(fix_new(1), true);
    char id[40];

    CHECK_STATUS(call_status(s.f, PURGE, &s.purge.base), KL_PURGE_PROTECTED);
    CHECK_OK(restore(s.f, "into", &s.blob));
    s.purge.vault = TEXT("into"); /* The secret is live in this vault. */
    CHECK_STATUS(call_status(s.f, PURGE, &s.purge.base), KL_NOT_FOUND);
    CHECK_EQ(listed(s.f, "", id), 0);
    scene_free(&s);
}

/* Whichever step fails, a secret is never purged while its backups can be restored, and a retry
 * completes the request. */
TEST(revocations, every_step_fails)
{
    for (unsigned i = 0; i <= 2 * FAKE_FAULTS; i++) {
        struct scene s = scene_new(fix_new(1), false);
        const uint8_t request_id[KL_ID_LEN] = {0xab};
        const struct ask ask = {
            .method = PURGE, .request = &s.purge.base, .request_id = request_id};
        struct answer a;
        char id[40];

        if (i == 2 * FAKE_FAULTS) {
            fake_store_fail_settles(s.f->stores[0], 1);
        } else {
            fake_fault_at(1 + i % 2, (enum fake_fault)(i / 2));
        }
        a = fix_ask(s.f, &ask);
        CHECK(i == 2 * FAKE_FAULTS ? !is_purged(&s) : fake_fault_struck());
        CHECK(a.st == KL_OK || kl_status_info(a.st)->retry_safe);
        answer_free(&a);
        fake_store_lead(s.f->stores[0], 1);
        fake_store_lead(s.f->stores[1], 1);
        CHECK(!is_purged(&s) || listed(s.f, "", id) == 1);
        a = fix_ask(s.f, &ask);
        CHECK_OK(a.st);
        answer_free(&a);
        CHECK(is_purged(&s));
        CHECK_STATUS(restore(s.f, "into", &s.blob), KL_NOT_ALLOWED);
        scene_free(&s);
    }
}

/* A node that may have missed a revocation restores nothing. */
TEST(revocations, not_by_an_old_directory)
{
    struct scene s = scene_new(fix_new(1), false);

    fake_store_age(s.f->stores[0], 1, KL_VIEW_LEASE_US + 1);
    CHECK_STATUS(restore(s.f, "into", &s.blob), KL_UNAVAILABLE);
    fake_store_age(s.f->stores[0], 1, 0);
    CHECK_OK(restore(s.f, "into", &s.blob));
    scene_free(&s);
}

/* Revoking needs a permission on the subscription; otherwise a user could copy an object into their
 * own vault and revoke the original's backups. */
TEST(revocations, need_the_permission_of_the_subscription)
{
    struct scene s = scene_new(people_new(), false);
    struct person p = people_service(s.f, "ann");
    Kluis__V1__RevocationListRequest list = KLUIS__V1__REVOCATION_LIST_REQUEST__INIT;
    Kluis__V1__RevocationDeleteRequest lift = KLUIS__V1__REVOCATION_DELETE_REQUEST__INIT;
    char id[40];

    lift.id = id;
    people_policy(s.f, &p, "from", "purge");
    people_assign(s.f, &p, "Owner", SUBSCRIPTION "/resourceGroups/default", id);
    people_assign(s.f, &p, "Owner", "/subscriptions/" OTHER, id);
    CHECK_STATUS(people_status(s.f, &p, PURGE, &s.purge.base), KL_FORBIDDEN);
    CHECK_STATUS(people_status(s.f, &p, LIST, &list.base), KL_FORBIDDEN);
    CHECK_STATUS(people_status(s.f, &p, LIFT, &lift.base), KL_FORBIDDEN);
    people_assign(s.f, &p, "Key Vault Purge Operator", SUBSCRIPTION, id);
    people_policy(s.f, &p, "from", "all");
    CHECK_STATUS(people_status(s.f, &p, PURGE, &s.purge.base), KL_FORBIDDEN);
    people_policy(s.f, &p, "from", "purge");
    CHECK_OK(people_status(s.f, &p, PURGE, &s.purge.base));
    CHECK_EQ(listed(s.f, "", id), 1);
    CHECK_OK(people_status(s.f, &p, LIFT, &lift.base));
    scene_free(&s);
}

/* An approval for a plain purge does not count for a purge that also revokes backups. */
TEST(revocations, approved_by_themselves)
{
    struct scene s = scene_new(people_new(), false);
    struct person p = people_service(s.f, "ann");
    Kluis__V1__VaultUpdateRequest update = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    char id[40];

    people_policy(s.f, &p, "from", "purge");
    people_assign(s.f, &p, "Key Vault Purge Operator", SUBSCRIPTION, id);
    update.name = TEXT("from");
    update.purge_approvals = 1;
    CHECK_OK(call_status(s.f, "/kluis.v1.Vaults/Update", &update.base));
    CHECK_STATUS(people_status(s.f, &p, "/kluis.v1.Secrets/Purge", &s.purge.base), KL_NOT_ALLOWED);
    check_call(s.f, PURGE, &s.purge.base, KL_NOT_ALLOWED, "purge_approvals", "with its backups");
    CHECK_EQ(listed(s.f, "", id), 0);
    CHECK_OK(people_status(s.f, &p, PURGE, &s.purge.base));
    CHECK(is_purged(&s));
    CHECK_EQ(listed(s.f, "", id), 1);
    scene_free(&s);
}

/* ---- while a whole vault is restored ---- */

static void await_waiting(struct fix *f, size_t n)
{
    while (fake_store_waiting(f->stores[1]) < n) {
        (void)usleep(1000);
    }
}

/* Runs a restore so that a purge revokes the backups after the restore's part is proposed, but
 * before it is applied. */
static struct answer ask_beside_the_purge(struct scene *s, const struct ask *ask)
{
    struct pending *restoring;
    struct pending *purging;
    struct answer purged;

    fake_store_hold(s->f->stores[1], true);
    restoring = fix_start(s->f, ask);
    await_waiting(s->f, 1);
    purging = fix_start(s->f, &(struct ask){.method = PURGE, .request = &s->purge.base});
    await_waiting(s->f, 2);
    fake_store_hold(s->f->stores[1], false);
    purged = fix_wait(purging);
    CHECK_OK(purged.st);
    answer_free(&purged);
    return fix_wait(restoring);
}

/* Returns a complete backup of the vault "from": its header and all parts. */
static struct kl_buf vault_backup(struct fix *f)
{
    Kluis__V1__BackupBeginRequest begin = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__BackupReadRequest read = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    const Kluis__V1__BackupReadResponse *page;
    struct kl_buf file = KL_BUF(1 << 20);
    struct answer begun;
    struct answer a;

    begin.vault = read.vault = TEXT("from");
    begun = call(f, "/kluis.v1.Backups/Begin", &begin.base);
    CHECK_OK(begun.st);
    read.head = ((const Kluis__V1__BackupBeginResponse *)begun.response)->head;
    read.cursor = ((const Kluis__V1__BackupBeginResponse *)begun.response)->cursor;
    a = call(f, "/kluis.v1.Backups/Read", &read.base);
    CHECK_OK(a.st);
    page = (const void *)a.response;
    CHECK_EQ(page->cursor.len, 0);
    CHECK_OK(kl_buf_put(&file, read.head.data, read.head.len));
    CHECK_OK(kl_buf_put(&file, page->parts.data, page->parts.len));
    answer_free(&a);
    answer_free(&begun);
    return file;
}

TEST(revocations, while_the_last_part_of_a_restore_commits)
{
    struct scene s = scene_new(fix_new(1), false);
    Kluis__V1__BackupRestoreRequest req = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Backups/Restore", .request = &req.base};
    size_t at = KL_ARCHIVE_HEAD_LEN;
    struct kl_buf file;
    bool purged = false;
    bool done = false;
    char text[33];

    set_secret(s.f, "from", "stays", "three", text);
    file = vault_backup(s.f);
    req.vault = TEXT("into");
    req.head = (ProtobufCBinaryData){KL_ARCHIVE_HEAD_LEN, file.ptr};
    while (!done) {
        const bool purges = !purged && kl_archive_part_is_last(file.ptr + at);
        const Kluis__V1__BackupRestoreResponse *r;
        struct answer a;

        req.part = (ProtobufCBinaryData){kl_archive_part_len(file.ptr + at), file.ptr + at};
        a = purges ? ask_beside_the_purge(&s, &ask) : fix_ask(s.f, &ask);
        purged = purged || purges;
        CHECK_OK(a.st);
        r = (const void *)a.response;
        done = r->done;
        CHECK(done || r->next == req.number + 1 || (purges && r->next == 0));
        at = r->next == 0 ? KL_ARCHIVE_HEAD_LEN : at + req.part.len;
        req.number = r->next;
        answer_free(&a);
    }
    CHECK(purged && is_purged(&s));
    s.purge.vault = TEXT("into");
    CHECK(is_purged(&s)); /* The backup holds the secret as deleted. */
    CHECK_OK(get_secret(s.f, "into", "stays", NULL, text, sizeof text));
    kl_buf_wipe(&file);
    scene_free(&s);
}

/* ---- while the last command of a restore is in progress ---- */

static void apply_fence(void *store)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__RestoreFence op = KLUIS__LOG__RESTORE_FENCE__INIT;

    command.op_case = KLUIS__LOG__COMMAND__OP_RESTORE_FENCE;
    command.restore_fence = &op;
    CHECK_OK(fake_store_apply(store, &command));
}

/* Runs before the stage is applied, so that the command after it waits. */
static void hold_store(void *store)
{
    fake_store_hold(store, true);
}

/*
 * Runs a restore of one stage into group 2. Its last command has passed the handler's check when the
 * purge begins in group 1, and reaches the log after the purge's fence.
 */
static struct answer ask_overtaken_by_the_purge(struct scene *s, const struct ask *ask)
{
    struct fake_store *store = s->f->stores[2];
    const uint64_t entries = fake_store_entries(store);
    struct pending *restoring;
    struct pending *purging;
    struct answer purged;

    fake_store_before(store, hold_store, store);
    restoring = fix_start(s->f, ask);
    while (fake_store_entries(store) == entries || fake_store_waiting(store) < 1) {
        (void)usleep(1000);
    }
    purging = fix_start(s->f, &(struct ask){.method = PURGE, .request = &s->purge.base});
    while (fake_store_waiting(store) < 2) {
        CHECK(!fix_answered(purging)); /* it must wait for the other group */
        (void)usleep(1000);
    }
    fake_store_before(store, apply_fence, store);
    fake_store_hold(store, false);
    purged = fix_wait(purging);
    CHECK_OK(purged.st);
    answer_free(&purged);
    return fix_wait(restoring);
}

/* Adds the vault "south" in a second group. */
static struct scene two_groups(void)
{
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    struct fix *f = fix_new(2);

    create.name = create.location = TEXT("south");
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &create.base));
    return scene_new(f, false);
}

TEST(revocations, while_a_vault_restore_swaps)
{
    struct scene s = two_groups();
    struct kl_buf file = vault_backup(s.f);
    Kluis__V1__BackupRestoreRequest req = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;
    const struct ask ask = {.method = "/kluis.v1.Backups/Restore", .request = &req.base};
    struct answer a;

    req.vault = TEXT("south");
    req.head = (ProtobufCBinaryData){KL_ARCHIVE_HEAD_LEN, file.ptr};
    req.part =
        (ProtobufCBinaryData){file.len - KL_ARCHIVE_HEAD_LEN, file.ptr + KL_ARCHIVE_HEAD_LEN};
    CHECK(kl_archive_part_is_last(req.part.data));
    a = ask_overtaken_by_the_purge(&s, &ask);
    CHECK_OK(a.st);
    CHECK_EQ(((const Kluis__V1__BackupRestoreResponse *)a.response)->vault->restore_left_out, 1);
    s.purge.vault = TEXT("south");
    CHECK(is_purged(&s));
    answer_free(&a);
    kl_buf_wipe(&file);
    scene_free(&s);
}

static void check_object_restore_refused(struct scene *s, const char *vault,
                                         struct answer (*run)(struct scene *, const struct ask *))
{
    Kluis__V1__SecretRestoreRequest req = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct answer a;
    char value[16];

    req.vault = TEXT(vault);
    req.blob = ((const Kluis__V1__SecretBackupResponse *)s->blob.response)->blob;
    a = run(s, &(struct ask){.method = "/kluis.v1.Secrets/Restore", .request = &req.base});
    CHECK_STATUS(a.st, KL_NOT_ALLOWED);
    CHECK_STATUS(get_secret(s->f, vault, "db", NULL, value, sizeof value), KL_NOT_FOUND);
    answer_free(&a);
    scene_free(s);
}

TEST(revocations, while_an_object_restore_commits)
{
    struct scene s = two_groups();

    check_object_restore_refused(&s, "south", ask_overtaken_by_the_purge);
}

TEST(revocations, while_an_object_restore_stages)
{
    struct scene s = scene_new(fix_new(1), false);

    check_object_restore_refused(&s, "into", ask_beside_the_purge);
}
