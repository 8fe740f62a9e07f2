/* Tests that a vault backup restores the state it was taken from, despite concurrent changes. */
#include "server/core/level.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/backup/backups.h"
#include "tests/lib/due_work.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define BACKUPS "/kluis.v1.Backups/"
#define TEXT(s) ((char *)(uintptr_t)(s))

enum { FILE_MAX = 64 << 20 };

/* A backup as a client would have it in a file. */
struct file {
    struct kl_buf bytes;
    uint64_t objects, versions, index;
};

static ProtobufCBinaryData data_of(struct kl_bytes b)
{
    return (ProtobufCBinaryData){b.len, (uint8_t *)(uintptr_t)b.ptr};
}

static struct kl_bytes head_of(const struct file *file)
{
    return kl_bytes_of(file->bytes.ptr, KL_ARCHIVE_HEAD_LEN);
}

/* Returns the part that begins at offset `at`. */
static struct kl_bytes part_at(const struct file *file, size_t at)
{
    const size_t n = kl_archive_part_len(file->bytes.ptr + at);

    CHECK(n != 0 && at + n <= file->bytes.len);
    return kl_bytes_of(file->bytes.ptr + at, n);
}

/* ---- making a backup ---- */

struct making {
    struct file file;
    struct kl_buf cursor;
    const char *vault;
    bool last;
};

static void begin(struct fix *f, const char *vault, struct making *m)
{
    Kluis__V1__BackupBeginRequest req = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    const Kluis__V1__BackupBeginResponse *r;
    struct answer a;

    *m = (struct making){
        .vault = vault, .file = {.bytes = KL_BUF(FILE_MAX)}, .cursor = KL_BUF(4096)};
    req.vault = TEXT(vault);
    a = call(f, BACKUPS "Begin", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK_EQ(r->head.len, KL_ARCHIVE_HEAD_LEN);
    CHECK(r->index != 0 && r->time_ms != 0);
    m->file.index = r->index;
    CHECK_OK(kl_buf_put(&m->file.bytes, r->head.data, r->head.len));
    CHECK_OK(kl_buf_put(&m->cursor, r->cursor.data, r->cursor.len));
    answer_free(&a);
}

static Kluis__V1__BackupReadRequest read_request(const struct making *m)
{
    Kluis__V1__BackupReadRequest req = KLUIS__V1__BACKUP_READ_REQUEST__INIT;

    req.vault = TEXT(m->vault);
    req.head = data_of(head_of(&m->file));
    req.cursor = data_of(kl_buf_bytes(&m->cursor));
    return req;
}

static void take_page(struct making *m, const struct answer *a)
{
    const Kluis__V1__BackupReadResponse *r = (const void *)a->response;

    CHECK_OK(kl_buf_put(&m->file.bytes, r->parts.data, r->parts.len));
    kl_buf_clear(&m->cursor);
    CHECK_OK(kl_buf_put(&m->cursor, r->cursor.data, r->cursor.len));
    m->file.objects = r->objects;
    m->file.versions = r->versions;
    m->last = r->cursor.len == 0;
}

static void next_page(struct fix *f, struct making *m, struct node *node)
{
    const Kluis__V1__BackupReadRequest req = read_request(m);
    const struct ask ask = {.method = BACKUPS "Read", .request = &req.base, .node = node};
    struct answer a = fix_ask(f, &ask);

    CHECK_OK(a.st);
    take_page(m, &a);
    answer_free(&a);
}

static struct file finish(struct fix *f, struct making *m)
{
    Kluis__V1__BackupEndRequest req = KLUIS__V1__BACKUP_END_REQUEST__INIT;

    while (!m->last) {
        next_page(f, m, NULL);
    }
    req.vault = TEXT(m->vault);
    req.head = data_of(head_of(&m->file));
    CHECK_OK(call_status(f, BACKUPS "End", &req.base));
    kl_buf_wipe(&m->cursor);
    return m->file;
}

static struct file backup(struct fix *f, const char *vault)
{
    struct making m;

    begin(f, vault, &m);
    return finish(f, &m);
}

/* ---- restoring ---- */

static Kluis__V1__BackupRestoreRequest restore_request(const struct file *file, const char *vault,
                                                       uint64_t number, struct kl_bytes part)
{
    Kluis__V1__BackupRestoreRequest req = KLUIS__V1__BACKUP_RESTORE_REQUEST__INIT;

    req.vault = TEXT(vault);
    req.head = data_of(head_of(file));
    req.number = number;
    req.part = data_of(part);
    return req;
}

/* Sends all parts in order to the current leader, and repeats a part after a retryable failure. */
static void restore(struct fix *f, const struct file *file, const char *vault)
{
    size_t at = KL_ARCHIVE_HEAD_LEN;
    uint64_t number = 0;
    bool done = false;

    while (!done) {
        const struct kl_bytes part = part_at(file, at);
        const Kluis__V1__BackupRestoreRequest req = restore_request(file, vault, number, part);
        const uint64_t leader = kl_group_leader(fake_store_group(f->stores[1], 1));
        const struct ask ask = {.method = BACKUPS "Restore",
                                .request = &req.base,
                                .node = &f->nodes[leader == 0 ? 0 : leader - 1]};
        struct answer a = fix_ask(f, &ask);

        if (a.st != KL_OK) {
            CHECK(kl_status_info(a.st)->retry_safe);
            answer_free(&a);
            continue;
        }
        done = ((const Kluis__V1__BackupRestoreResponse *)a.response)->done;
        CHECK(done || ((const Kluis__V1__BackupRestoreResponse *)a.response)->next == number + 1);
        CHECK_EQ(done, kl_archive_part_is_last(part.ptr));
        answer_free(&a);
        at += part.len;
        number++;
    }
    CHECK_EQ(at, file->bytes.len);
}

/* ---- comparing ---- */

/* Returns the file's decrypted contents, without the backup's time and the vault's identity. */
static struct kl_buf plain_of(struct fix *f, const struct file *file)
{
    struct kl_buf out = KL_BUF(FILE_MAX);
    struct kl_buf plain = KL_BUF(KL_ARCHIVE_PLAIN_MAX);
    struct kl_archive_place place = {.number = 0};
    struct kl_keyring *ring = NULL;
    struct kl_archive *archive = NULL;
    bool last = false;

    CHECK_OK(kl_keyring_open(f->seal, &kl_real_entropy, f->keyring, &ring));
    CHECK_OK(kl_archive_open(ring, head_of(file), NULL, &archive));
    memcpy(place.before, file->bytes.ptr + KL_ARCHIVE_HEAD_LEN - sizeof place.before,
           sizeof place.before);
    for (size_t at = KL_ARCHIVE_HEAD_LEN; !last;) {
        const struct kl_bytes part = part_at(file, at);
        struct kl_pieces pieces;

        CHECK_OK(kl_archive_get(archive, &place, part, &plain, &last));
        CHECK_OK(kl_pieces_read(kl_buf_bytes(&plain), &pieces));
        for (size_t i = 0; i < pieces.n; i++) {
            if (pieces.list[i]->what_case != KLUIS__ARCHIVE__PIECE__WHAT_VAULT) {
                CHECK_OK(kl_pb_pack(&pieces.list[i]->base, &out));
            }
        }
        kl_pieces_free(&pieces);
        at += part.len;
        CHECK_EQ(last, at == file->bytes.len);
    }
    kl_archive_free(archive);
    kl_keyring_free(ring);
    kl_buf_wipe(&plain);
    return out;
}

static void check_same(struct fix *f, const struct file *a, const struct file *b)
{
    struct kl_buf x = plain_of(f, a);
    struct kl_buf y = plain_of(f, b);

    CHECK_EQ(a->objects, b->objects);
    CHECK_EQ(a->versions, b->versions);
    CHECK_EQ(x.len, y.len);
    CHECK_MEM(x.ptr, y.ptr, x.len);
    kl_buf_wipe(&x);
    kl_buf_wipe(&y);
}

/* ---- a vault with every kind of content ---- */

static struct fix *with_vault(void)
{
    struct fix *f = fix_new(1);

    fix_raise(f, 0, KL_LEVEL_NEWEST);
    fix_raise(f, 1, KL_LEVEL_NEWEST);
    make_vault(f, "from", false);
    return f;
}

static void add_certificate(struct fix *f, const char *name)
{
    Kluis__V1__CertificateCreateRequest req = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;

    policy.issuer = TEXT("Self");
    policy.key_type = TEXT("EC");
    policy.subject = TEXT("CN=example.com");
    req.vault = TEXT("from");
    req.name = TEXT(name);
    req.policy = &policy;
    CHECK_OK(call_status(f, "/kluis.v1.Certificates/Create", &req.base));
}

static void add_key(struct fix *f, const char *name)
{
    Kluis__V1__KeyCreateRequest req = KLUIS__V1__KEY_CREATE_REQUEST__INIT;

    req.vault = TEXT("from");
    req.name = TEXT(name);
    req.key_type = TEXT("oct");
    CHECK_OK(call_status(f, "/kluis.v1.Keys/Create", &req.base));
}

static void add_items(struct fix *f)
{
    Kluis__V1__IssuerSetRequest issuer = KLUIS__V1__ISSUER_SET_REQUEST__INIT;
    Kluis__V1__ContactsSetRequest contacts = KLUIS__V1__CONTACTS_SET_REQUEST__INIT;
    Kluis__V1__Contact contact = KLUIS__V1__CONTACT__INIT;
    Kluis__V1__Contact *list[] = {&contact};

    issuer.vault = contacts.vault = TEXT("from");
    issuer.name = TEXT("ca1");
    issuer.provider = TEXT("DigiCert");
    issuer.password = TEXT("the issuer's password");
    CHECK_OK(call_status(f, "/kluis.v1.Issuers/Set", &issuer.base));
    contact.email = TEXT("a@example.com");
    contacts.contacts = list;
    contacts.n_contacts = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Contacts/Set", &contacts.base));
}

/* Deletes an individual version, and then purges some. */
static void delete_version(struct fix *f, const char *name, const char *version, bool purge)
{
    Kluis__V1__VersionDeleteRequest req = KLUIS__V1__VERSION_DELETE_REQUEST__INIT;
    Kluis__V1__VersionPurgeRequest end = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;

    req.vault = end.vault = TEXT("from");
    req.name = end.name = TEXT(name);
    req.version = end.version = TEXT(version);
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/DeleteVersion", &req.base));
    if (purge) {
        CHECK_OK(call_status(f, "/kluis.v1.Secrets/PurgeVersion", &end.base));
    }
}

/* Creates secrets of all lengths, some with many versions and some deleted, and individually
 * deleted versions. */
static void add_secrets(struct fix *f, unsigned names, unsigned versions)
{
    static char value[KL_SECRET_VALUE_MAX + 1];
    char name[32], version[33], old[33];

    allow_version_deletion(f, "from", true);
    for (unsigned i = 0; i < names; i++) {
        (void)snprintf(name, sizeof name, "Secret-%u", i);
        for (unsigned k = 0; k < (i % 7 == 0 ? versions : 1); k++) {
            const size_t n = (i * 977 + k * 1301) % 9000;

            memset(value, 'a' + (int)((i + k) % 26), n);
            value[n] = '\0';
            memcpy(old, version, sizeof old);
            set_secret(f, "from", name, value, version);
            if (k % 4 == 2 || k % 8 == 3) {
                delete_version(f, name, old, k % 8 == 3 || k % 16 == 10);
            }
        }
        if (i % 5 == 4) {
            CHECK_OK(delete_secret(f, "from", name));
        }
    }
}

static struct fix *with_everything(void)
{
    struct fix *f = with_vault();

    add_secrets(f, 40, 30);
    add_key(f, "signs");
    add_certificate(f, "Web");
    add_items(f);
    return f;
}

/* ---- tests ---- */

TEST(vault_backup, round_trip)
{
    struct fix *f = with_everything();
    const struct file first = backup(f, "from");
    struct file second;
    char value[64], version[33];

    CHECK_EQ(first.objects, 42);
    CHECK(first.bytes.len > (size_t)4 * KL_ARCHIVE_PART_FULL); /* several parts, and pages */
    make_vault(f, "into", false);
    restore(f, &first, "into");
    second = backup(f, "into");
    check_same(f, &first, &second);

    CHECK_STATUS(get_secret(f, "into", "secret-4", "", value, sizeof value), KL_NOT_FOUND);
    set_secret(f, "into", "secret-1", "a new one", version);
    CHECK_OK(get_secret(f, "into", "secret-1", "", value, sizeof value));
    CHECK_STR(value, "a new one");
    kl_buf_wipe(&second.bytes);
    second = backup(f, "from"); /* The original vault is unaffected. */
    check_same(f, &first, &second);
    kl_buf_wipe((struct kl_buf *)(uintptr_t)&first.bytes);
    kl_buf_wipe(&second.bytes);
    fix_free(f);
}

/* Changes made during a backup do not appear in it, and a new leader continues the same backup. */
TEST(vault_backup, one_moment)
{
    struct fix *f = with_everything();
    struct file before = backup(f, "from");
    struct file after;
    struct making m;
    char version[33];

    begin(f, "from", &m);
    next_page(f, &m, NULL);
    for (unsigned i = 0; i < 40; i++) {
        char name[32];

        (void)snprintf(name, sizeof name, "secret-%u", i);
        if (i % 5 != 4) {
            set_secret(f, "from", name, "changed", version);
        }
    }
    CHECK_OK(delete_secret(f, "from", "secret-39") == KL_OK ? KL_INTERNAL : KL_OK);
    CHECK_OK(delete_secret(f, "from", "secret-38"));
    fake_store_lead(f->stores[1], 2);
    while (!m.last) {
        next_page(f, &m, &f->nodes[1]);
    }
    fake_store_lead(f->stores[1], 1);
    after = finish(f, &m);
    check_same(f, &before, &after);
    kl_buf_wipe(&before.bytes);
    kl_buf_wipe(&after.bytes);
    fix_free(f);
}

/* The same cursor returns the same page, so a lost reply can be requested again. */
TEST(vault_backup, page_twice)
{
    struct fix *f = with_everything();
    struct making m;
    struct file once = backup(f, "from");
    struct file twice;

    begin(f, "from", &m);
    while (!m.last) {
        const Kluis__V1__BackupReadRequest req = read_request(&m);

        CHECK_OK(call_status(f, BACKUPS "Read", &req.base));
        next_page(f, &m, NULL);
    }
    twice = finish(f, &m);
    check_same(f, &once, &twice);
    kl_buf_wipe(&once.bytes);
    kl_buf_wipe(&twice.bytes);
    fix_free(f);
}

/* A restore stays atomic and complete despite failed proposals and leader changes. */
TEST(vault_backup, restore_with_faults)
{
    struct fix *f = with_everything();
    struct file first = backup(f, "from");
    char name[16];

    for (unsigned at = 1; at <= 9; at++) {
        struct file second;

        (void)snprintf(name, sizeof name, "into%u", at);
        make_vault(f, name, false);
        fake_fault_at(at, (enum fake_fault)(at % FAKE_FAULTS));
        restore(f, &first, name);
        fake_fault_at(0, FAKE_AT_ONCE);
        fake_store_lead(f->stores[1], 1);
        second = backup(f, name);
        check_same(f, &first, &second);
        kl_buf_wipe(&second.bytes);
    }
    kl_buf_wipe(&first.bytes);
    fix_free(f);
}

static enum kl_status send(struct fix *f, const struct file *file, const char *vault,
                           uint64_t number, struct kl_bytes part)
{
    const Kluis__V1__BackupRestoreRequest req = restore_request(file, vault, number, part);

    return call_status(f, BACKUPS "Restore", &req.base);
}

/* A restore rejects missing, duplicated, reordered, truncated, altered and foreign parts. */
TEST(vault_backup, wrong_parts)
{
    struct fix *f = with_everything();
    struct file file = backup(f, "from");
    struct file other = backup(f, "from");
    const struct kl_bytes first = part_at(&file, KL_ARCHIVE_HEAD_LEN);
    const struct kl_bytes second = part_at(&file, KL_ARCHIVE_HEAD_LEN + first.len);
    char value[8];

    make_vault(f, "into", false);
    CHECK_STATUS(send(f, &file, "into", 0, second), KL_BLOB_TAMPERED);
    CHECK_STATUS(send(f, &file, "into", 0, kl_bytes_of(first.ptr, first.len - 1)),
                 KL_BLOB_TRUNCATED);
    CHECK_STATUS(send(f, &other, "into", 0, first), KL_BLOB_TAMPERED);
    CHECK_STATUS(send(f, &file, "into", 1, second), KL_INVALID_ARGUMENT);
    CHECK_OK(send(f, &file, "into", 0, first));
    CHECK_OK(send(f, &file, "into", 0, first)); /* Repeating a part succeeds. */
    CHECK_STATUS(send(f, &file, "into", 1, first), KL_BLOB_TAMPERED);
    CHECK_STATUS(send(f, &file, "into", 2, second), KL_INVALID_ARGUMENT);
    file.bytes.ptr[KL_ARCHIVE_HEAD_LEN + first.len + 4 + 3] ^= 1; /* Flip the last-part flag. */
    CHECK_STATUS(send(f, &file, "into", 1, second), KL_BLOB_TAMPERED);
    file.bytes.ptr[KL_ARCHIVE_HEAD_LEN + first.len + 4 + 3] ^= 1;
    CHECK_STATUS(get_secret(f, "into", "secret-0", "", value, sizeof value), KL_NOT_FOUND);
    file.bytes.ptr[210] ^= 1; /* Damage the header. */
    CHECK_STATUS(send(f, &file, "into", 1, second), KL_BLOB_TAMPERED);
    kl_buf_wipe(&file.bytes);
    kl_buf_wipe(&other.bytes);
    fix_free(f);
}

/* A restore replaces a stalled one, but needs an empty vault in the same subscription. */
TEST(vault_backup, wrong_vaults)
{
    struct fix *f = with_everything();
    struct file file = backup(f, "from");
    struct file other;
    Kluis__V1__VaultCreateRequest foreign = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__BackupReadRequest req = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    const struct kl_bytes first = part_at(&file, KL_ARCHIVE_HEAD_LEN);
    struct making m;
    char version[33];

    CHECK_STATUS(send(f, &file, "from", 0, first), KL_NOT_ALLOWED);
    CHECK_STATUS(send(f, &file, "none", 0, first), KL_VAULT_NOT_FOUND);
    foreign.name = TEXT("foreign");
    foreign.subscription = TEXT("01234567-89ab-cdef-0123-456789abcdef");
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/Create", &foreign.base));
    CHECK_STATUS(send(f, &file, "foreign", 0, first), KL_BLOB_SUBSCRIPTION);

    make_vault(f, "into", false);
    CHECK_OK(send(f, &file, "into", 0, first));
    set_secret(f, "from", "one-more", "x", version);
    other = backup(f, "from");
    CHECK_STATUS(send(f, &other, "into", 0, part_at(&other, KL_ARCHIVE_HEAD_LEN)), KL_NOT_ALLOWED);
    (void)atomic_fetch_add(&f->wall_ahead_ms, KL_VAULT_IDLE_MS);
    restore(f, &other, "into");
    CHECK_STATUS(send(f, &file, "into", 1, first), KL_NOT_ALLOWED);

    begin(f, "from", &m); /* a permission on one vault gives no access to another */
    req = read_request(&m);
    req.vault = TEXT("into");
    CHECK_STATUS(call_status(f, BACKUPS "Read", &req.base), KL_INVALID_ARGUMENT);
    kl_buf_wipe(&m.file.bytes);
    kl_buf_wipe(&m.cursor);
    kl_buf_wipe(&file.bytes);
    kl_buf_wipe(&other.bytes);
    fix_free(f);
}

/* If a secret is written to the vault before the last part, it stays and the restore fails. */
TEST(vault_backup, not_empty_any_more)
{
    struct fix *f = with_vault();
    struct file file;
    char version[33], value[8];

    set_secret(f, "from", "db", "one", version);
    file = backup(f, "from");
    make_vault(f, "into", false);
    CHECK_EQ(KL_ARCHIVE_HEAD_LEN + part_at(&file, KL_ARCHIVE_HEAD_LEN).len, file.bytes.len);
    set_secret(f, "into", "mine", "two", version);
    CHECK_STATUS(send(f, &file, "into", 0, part_at(&file, KL_ARCHIVE_HEAD_LEN)), KL_NOT_ALLOWED);
    CHECK_OK(get_secret(f, "into", "mine", "", value, sizeof value));
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* At most KL_PINS_MAX backups can be in progress, and finishing one frees its slot. */
TEST(vault_backup, room_for_eight)
{
    struct fix *f = with_vault();
    Kluis__V1__BackupBeginRequest req = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    struct making m[KL_PINS_MAX];
    struct file file;

    req.vault = TEXT("from");
    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        begin(f, "from", &m[i]);
    }
    check_call(f, BACKUPS "Begin", &req.base, KL_EXHAUSTED, "vault", "8 backups");
    for (size_t i = 0; i < KL_PINS_MAX; i++) {
        file = finish(f, &m[i]);
        CHECK_EQ(file.objects, 0);
        kl_buf_wipe(&file.bytes);
    }
    file = backup(f, "from");
    make_vault(f, "into", false);
    restore(f, &file, "into"); /* an empty backup */
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* Check reports a backup's contents and integrity without needing a vault. */
TEST(vault_backup, check)
{
    struct fix *f = with_everything();
    struct file file = backup(f, "from");
    Kluis__V1__BackupCheckRequest req = KLUIS__V1__BACKUP_CHECK_REQUEST__INIT;
    uint64_t objects = 0, versions = 0, deleted = 0;

    req.head = data_of(head_of(&file));
    for (size_t at = KL_ARCHIVE_HEAD_LEN; at < file.bytes.len; req.number++) {
        const Kluis__V1__BackupCheckResponse *r;
        struct answer a;

        req.part = data_of(part_at(&file, at));
        req.before =
            data_of(kl_bytes_of(file.bytes.ptr + at - KL_ARCHIVE_TAG_LEN, KL_ARCHIVE_TAG_LEN));
        a = call(f, BACKUPS "Check", &req.base);
        CHECK_OK(a.st);
        r = (const void *)a.response;
        CHECK_EQ(r->vault != NULL, req.number == 0);
        CHECK_EQ(r->last, at + req.part.len == file.bytes.len);
        objects += r->n_objects;
        versions += r->versions;
        for (size_t i = 0; i < r->n_objects; i++) {
            deleted += r->objects[i]->deleted_ms != 0;
            CHECK_EQ(r->objects[i]->deleted_ms != 0, r->objects[i]->scheduled_purge_ms != 0);
        }
        answer_free(&a);
        at += req.part.len;
    }
    CHECK_EQ(objects, file.objects);
    CHECK_EQ(versions, file.versions);
    CHECK_EQ(deleted, 8);
    /* Send the last part again, with the next part number. */
    CHECK_STATUS(call_status(f, BACKUPS "Check", &req.base), KL_BLOB_TAMPERED);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* ---- passing time, and unsuitable targets ---- */

/* Runs all scheduled work that is due now. */
static unsigned run_scheduler(struct fix *f)
{
    struct fake_store *s = f->stores[1];
    unsigned n = 0;

    for (;; n++) {
        struct kl_kv_view v = {fake_store_kv(s), NULL};
        const struct kl_view view = kl_kv_view(&v);
        struct kl_buf packed = KL_BUF(KL_COMMAND_MAX);
        uint64_t next_ms;
        Kluis__Log__Command *c;
        enum kl_status st = find_due_work(&view, f->clock.wall_ms(f->clock.ctx), &packed, &next_ms);

        if (st == KL_NOT_FOUND) {
            kl_buf_wipe(&packed);
            return n;
        }
        CHECK_OK(st);
        c = kluis__log__command__unpack(NULL, packed.len, packed.ptr);
        CHECK_OK(fake_store_apply(s, c));
        kluis__log__command__free_unpacked(c, NULL);
        kl_buf_wipe(&packed);
        CHECK(n < 10000);
    }
}

static bool count_one(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    (void)key;
    (void)value;
    ++*(size_t *)arg;
    return true;
}

static size_t count_family(struct fix *f, char family)
{
    struct kl_kv_view v = {fake_store_kv(f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&v);
    const struct kl_key from = kl_key_family(family);
    const struct kl_key to = kl_key_prefix_end(&from);
    size_t n = 0;

    CHECK_OK(view.scan(view.ctx, kl_key_bytes(&from), kl_key_bytes(&to), count_one, &n));
    return n;
}

static void add_large(struct fix *f, const char *name, unsigned versions)
{
    static char value[9001];
    char version[33];

    memset(value, 'x', 9000);
    for (unsigned i = 0; i < versions; i++) {
        set_secret(f, "from", name, value, version);
    }
}

/* A deleted secret that spans two parts and is overdue is purged once the restore ends. */
TEST(vault_backup, purge_date_passed)
{
    struct fix *f = with_vault();
    Kluis__V1__SecretGetDeletedRequest get = KLUIS__V1__SECRET_GET_DELETED_REQUEST__INIT;
    struct file file;
    uint64_t number = 0;

    add_large(f, "old", 30);
    CHECK_OK(delete_secret(f, "from", "old"));
    file = backup(f, "from");
    (void)atomic_fetch_add(&f->wall_ahead_ms, 91ull * KL_DAY_MS);
    make_vault(f, "into", false);
    for (size_t at = KL_ARCHIVE_HEAD_LEN; at < file.bytes.len;) {
        const struct kl_bytes part = part_at(&file, at);

        CHECK_OK(send(f, &file, "into", number++, part));
        (void)run_scheduler(f);
        at += part.len;
    }
    CHECK(number > 1);
    get.vault = TEXT("into");
    get.name = TEXT("old");
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/GetDeleted", &get.base));
    (void)atomic_fetch_add(&f->wall_ahead_ms, KL_DAY_MS);
    (void)run_scheduler(f);
    CHECK_STATUS(call_status(f, "/kluis.v1.Secrets/GetDeleted", &get.base), KL_NOT_FOUND);
    CHECK_OK(delete_vault(f, "into"));
    CHECK_OK(delete_vault(f, "from"));
    (void)atomic_fetch_add(&f->wall_ahead_ms, 100ull * KL_DAY_MS);
    (void)run_scheduler(f);
    CHECK_EQ(count_family(f, 's') + count_family(f, 'w') + count_family(f, 'o') +
                 count_family(f, 'g') + count_family(f, 'b'),
             0);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* Repeating the last part succeeds at first, but is refused later because the vault has objects. */
TEST(vault_backup, answered_twice)
{
    struct fix *f = with_vault();
    struct file file;
    char version[33];

    set_secret(f, "from", "a", "one", version);
    file = backup(f, "from");
    make_vault(f, "into", false);
    restore(f, &file, "into");
    CHECK_OK(send(f, &file, "into", 0, part_at(&file, KL_ARCHIVE_HEAD_LEN)));
    (void)atomic_fetch_add(&f->wall_ahead_ms, KL_DAY_MS);
    CHECK_STATUS(send(f, &file, "into", 0, part_at(&file, KL_ARCHIVE_HEAD_LEN)), KL_NOT_ALLOWED);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* A target vault with contacts or issuers, which would be lost, is refused before staging. */
TEST(vault_backup, contacts_in_target)
{
    struct fix *f = with_vault();
    Kluis__V1__ContactsSetRequest contacts = KLUIS__V1__CONTACTS_SET_REQUEST__INIT;
    Kluis__V1__Contact contact = KLUIS__V1__CONTACT__INIT;
    Kluis__V1__Contact *list[] = {&contact};
    struct file file = backup(f, "from");

    make_vault(f, "into", false);
    contacts.vault = TEXT("into");
    contact.email = TEXT("b@example.com");
    contacts.contacts = list;
    contacts.n_contacts = 1;
    CHECK_OK(call_status(f, "/kluis.v1.Contacts/Set", &contacts.base));
    CHECK_STATUS(send(f, &file, "into", 0, part_at(&file, KL_ARCHIVE_HEAD_LEN)), KL_NOT_ALLOWED);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* A backup in progress fails with NOT_FOUND if its vault is replaced by a restore. */
TEST(vault_backup, vault_is_another)
{
    struct fix *f = with_vault();
    Kluis__V1__BackupReadRequest req;
    struct file file;
    struct making m;
    char version[33];

    set_secret(f, "from", "a", "one", version);
    file = backup(f, "from");
    make_vault(f, "into", false);
    begin(f, "into", &m);
    restore(f, &file, "into");
    req = read_request(&m);
    CHECK_STATUS(call_status(f, BACKUPS "Read", &req.base), KL_NOT_FOUND);
    kl_buf_wipe(&m.file.bytes);
    kl_buf_wipe(&m.cursor);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

static uint64_t last_backup_of(struct fix *f, const char *vault)
{
    Kluis__V1__VaultGetRequest req = KLUIS__V1__VAULT_GET_REQUEST__INIT;
    struct answer a;
    uint64_t ms;

    req.name = TEXT(vault);
    a = call(f, "/kluis.v1.Vaults/Get", &req.base);
    CHECK_OK(a.st);
    ms = ((const Kluis__V1__VaultGetResponse *)a.response)->vault->last_backup_ms;
    answer_free(&a);
    return ms;
}

/* A vault reports the time of its own newest complete backup, not of one in progress. */
TEST(vault_backup, last_backup)
{
    struct fix *f = with_vault();
    struct kl_archive_head head;
    struct file first, empty;
    struct making m, late;
    char version[33];

    set_secret(f, "from", "a", "one", version);
    begin(f, "from", &m);
    CHECK_EQ(last_backup_of(f, "from"), 0);
    first = finish(f, &m);
    CHECK_OK(kl_archive_peek(head_of(&first), &head));
    CHECK(head.time_ms != 0);
    CHECK_EQ(last_backup_of(f, "from"), head.time_ms);

    make_vault(f, "into", false);
    empty = backup(f, "into");
    CHECK(last_backup_of(f, "into") != 0);
    kl_buf_wipe(&empty.bytes);
    begin(f, "into", &late);
    next_page(f, &late, NULL);
    CHECK(late.last);
    (void)atomic_fetch_add(&f->wall_ahead_ms, 1000);
    restore(f, &first, "into");
    empty = finish(f, &late); /* This backup shows the vault before the restore. */
    CHECK_EQ(last_backup_of(f, "into"), 0);
    kl_buf_wipe(&first.bytes);
    kl_buf_wipe(&empty.bytes);
    fix_free(f);
}

static void set_policy(struct fix *f, const char *vault, unsigned from, unsigned n,
                       enum kl_status want)
{
    Kluis__V1__AccessPolicySetRequest req = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    static Kluis__V1__AccessPolicy policies[1024];
    static Kluis__V1__AccessPolicy *list[1024];
    static char ids[1024][37];
    char *get[] = {TEXT("get")};

    for (unsigned i = 0; i < n; i++) {
        (void)snprintf(ids[i], sizeof ids[i], "00000000-0000-4000-8000-%012u", from + i);
        policies[i] = (Kluis__V1__AccessPolicy)KLUIS__V1__ACCESS_POLICY__INIT;
        policies[i].principal_id = ids[i];
        policies[i].secrets = get;
        policies[i].n_secrets = 1;
        list[i] = &policies[i];
    }
    req.vault = TEXT(vault);
    req.policies = list;
    req.n_policies = n;
    CHECK_STATUS(call_status(f, "/kluis.v1.AccessPolicies/Set", &req.base), want);
}

static void revision_of(struct fix *f, const char *vault, char out[64])
{
    Kluis__V1__AccessPolicyListRequest req = KLUIS__V1__ACCESS_POLICY_LIST_REQUEST__INIT;
    struct answer a;

    req.vault = TEXT(vault);
    a = call(f, "/kluis.v1.AccessPolicies/List", &req.base);
    CHECK_OK(a.st);
    (void)snprintf(out, 64, "%s",
                   ((const Kluis__V1__AccessPolicyListResponse *)a.response)->revision);
    answer_free(&a);
}

/* An existing vault gains none of the backup's policies, which would leave no room for more. */
TEST(vault_backup, policies)
{
    struct fix *f = with_vault();
    struct file file;
    char before[64], after[64], version[33];

    set_secret(f, "from", "a", "one", version);
    for (unsigned i = 0; i < 1000; i += 100) {
        set_policy(f, "from", i, 100, KL_OK);
    }
    file = backup(f, "from");
    make_vault(f, "into", false);
    set_policy(f, "into", 990, 35, KL_OK);
    revision_of(f, "into", before);
    restore(f, &file, "into");
    revision_of(f, "into", after);
    CHECK(strcmp(before, after) != 0);
    set_policy(f, "into", 5000, 1024 - 35, KL_OK);
    set_policy(f, "into", 990, 1, KL_OK); /* an existing policy */
    set_policy(f, "into", 5, 1, KL_INVALID_ARGUMENT);
    kl_buf_wipe(&file.bytes);
    fix_free(f);
}

/* A part with the largest number of tiny objects still fits into one command. */
TEST(vault_backup, least_objects)
{
    struct fix *f = with_vault();
    struct file file, second;
    char name[16], version[33];

    for (unsigned i = 0; i < 2500; i++) {
        (void)snprintf(name, sizeof name, "%x", i);
        set_secret(f, "from", name, "", version);
        if (i % 2 == 0) {
            CHECK_OK(delete_secret(f, "from", name));
        }
    }
    file = backup(f, "from");
    make_vault(f, "into", false);
    restore(f, &file, "into");
    second = backup(f, "into");
    check_same(f, &file, &second);
    kl_buf_wipe(&file.bytes);
    kl_buf_wipe(&second.bytes);
    fix_free(f);
}
