/*
 * The seal and a node's disk leak. The operator runs the commands that deploy/docs/seal.md gives
 * for that, taken from the page itself. Afterwards nothing in the copy logs in or opens later data.
 */
#include "common/alloc.h"
#include "server/crypto/backup/archive.h"
#include "server/crypto/backup/segment.h"
#include "server/crypto/keyring/change.h"
#include "server/identity/login.h"
#include "server/identity/ticket.h"
#include "server/store/kv.h"
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

#define TEXT(s) ((char *)(uintptr_t)(s))

enum { WAIT_MS = 60000 };

static const char app[] = "04b07795-8ddb-461a-bbee-02f9e1bf7b46";

/* The stores of a copied data directory: the metadata group and the vault group. */
struct disk {
    struct kl_kv_view stores[2];
    struct kl_view views[2];
};

/* The leaked copy, and what was computed from it. */
struct leak {
    struct disk disk;
    struct kl_seal *seal;
    struct kl_keyring *ring;
    struct kl_buf access_token, refresh_token;
};

static void copy_disk(struct shell *s, const char *name, struct disk *out)
{
    char path[PATH_MAX];
    char err[256];

    cluster_signal(s->c, 0, SIGTERM);
    CHECK_EQ(cluster_wait(s->c, 0, WAIT_MS), 0);
    DOES(s, "cp -a '%s' %s", cluster_data_dir(s->c, 0), name);
    cluster_start(s->c, 0);
    SOON(s, 0, "", "kluis secret show --vault-name team --name db");
    for (int i = 0; i < 2; i++) {
        (void)snprintf(path, sizeof path, "%s/%s/g%d/state", cluster_dir(s->c), name, i);
        out->stores[i] = (struct kl_kv_view){.kv = NULL};
        CHECK_OK(kl_kv_leveldb_open(path, 1 << 20, &out->stores[i].kv, err, sizeof err));
        out->views[i] = kl_kv_view(&out->stores[i]);
    }
}

static void close_disk(struct disk *disk)
{
    kl_kv_close(disk->stores[0].kv);
    kl_kv_close(disk->stores[1].kv);
}

/* ---- logging in ---- */

/* Makes Ann's tokens from the copy alone, as a node would. */
static void compute_tokens(struct leak *leak)
{
    struct kl_arena arena;
    struct kl_login login = {.view = &leak->disk.views[0],
                             .arena = &arena,
                             .ring = leak->ring,
                             .entropy = &kl_real_entropy,
                             .time_ms = kl_real_clock.wall_ms(kl_real_clock.ctx),
                             .now_ms = kl_real_clock.wall_ms(kl_real_clock.ctx)};
    struct kl_session session = {.ends_ms = login.now_ms + KL_REFRESH_LIFE_MS};
    Kluis__Store__GroupRecord *group = NULL;
    const Kluis__Item__Principal *ann;
    uint64_t expires_ms;

    CHECK_OK(kl_core_group(login.view, NULL, &group));
    kl_uuid_format(group->cluster_id.data, login.ids.tenant);
    (void)snprintf(login.ids.issuer, sizeof login.ids.issuer, "urn:kluis:%s", login.ids.tenant);
    kl_pb_wipe_free(&group->base, &kl_pb_allocator);
    kl_arena_init(&arena);
    CHECK_OK(kl_principal_lookup(login.view, &arena, "ann", &session.who));
    ann = (const Kluis__Item__Principal *)session.who.value;
    (void)snprintf(session.credential_id, sizeof session.credential_id, "%s",
                   ann->credentials[0]->id);
    leak->access_token = KL_BUF(KL_TOKEN_MAX);
    leak->refresh_token = KL_BUF(KL_TOKEN_MAX);
    CHECK_OK(kl_login_token(&login, &session, KL_AUDIENCE, &leak->access_token, &expires_ms));
    CHECK_OK(kl_login_refresh_token(&login, &session, app, NULL, &leak->refresh_token));
    CHECK_OK(kl_buf_put(&leak->access_token, "", 1));
    CHECK_OK(kl_buf_put(&leak->refresh_token, "", 1));
    kl_arena_done(&arena);
}

static void take_copy(struct shell *s, struct leak *leak)
{
    Kluis__Store__KeyringRecord *record = NULL;
    char path[PATH_MAX];
    char err[256];

    DOES(s, "cp seal leaked-seal");
    copy_disk(s, "leaked-disk", &leak->disk);
    (void)snprintf(path, sizeof path, "%s/leaked-seal", cluster_dir(s->c));
    CHECK_OK(kl_seal_file_open(path, &leak->seal, err, sizeof err));
    CHECK_OK(kl_core_keyring(&leak->disk.views[0], NULL, &record));
    CHECK_OK(kl_keyring_open(leak->seal, &kl_real_entropy, record, &leak->ring));
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    compute_tokens(leak);
}

static void free_copy(struct leak *leak)
{
    close_disk(&leak->disk);
    kl_buf_wipe(&leak->access_token);
    kl_buf_wipe(&leak->refresh_token);
    kl_keyring_free(leak->ring);
    kl_seal_free(leak->seal);
}

static enum kluis_status refresh(struct shell *s, const struct kl_buf *token)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct kluis_client *client = cluster_client(s->c);
    uint8_t packed[2 * KL_TOKEN_MAX];
    uint8_t *response = NULL;
    size_t n = 0;
    enum kluis_status st;

    req.app = TEXT(app);
    req.refresh_token = (char *)token->ptr;
    st = kluis_call(client, "/kluis.v1.Identity/Token", packed,
                    kluis__v1__token_request__pack(&req, packed), false, NULL, WAIT_MS, &response,
                    &n);
    kluis_bytes_free(response, n);
    kluis_close(client);
    return st;
}

/* Logs in as the service "job" with the client secret in the file NAME.secret. */
#define LOG_IN(name)                                                                               \
    "env -u KLUIS_TOKEN_FILE KLUIS_CLIENT_ID=$(cat job.id) "                                       \
    "KLUIS_CLIENT_SECRET=$(cat " name ".secret) kluis whoami"

/* Tries every login that the leaked copy allows. This includes the client secret: its seed is
 * recent enough to be in the copy, and earlier releases derived all secrets from a key in the
 * copy. */
static void check_logins(struct shell *s, const struct leak *leak, bool work)
{
    const int code = work ? 0 : 5;

    CHECK_EQ(refresh(s, &leak->refresh_token), work ? KLUIS_OK : KLUIS_UNAUTHENTICATED);
    SAYS(s, code, "", "echo %s | kluis --token-file /dev/stdin whoami",
         (const char *)leak->access_token.ptr);
    SAYS(s, code, "", LOG_IN("leaked"));
    SAYS(s, code, "",
         "kluisd --operator-token leaked-seal | "
         "kluis --token-file /dev/stdin operator init --name intruder");
}

/* ---- opening data ---- */

struct secret {
    Kluis__Store__VaultRecord *vault;
    Kluis__Store__ObjectRecord *object;
    Kluis__Store__VersionRecord *version;
};

static struct kl_bytes bytes_of(ProtobufCBinaryData data)
{
    return kl_bytes_of(data.data, data.len);
}

static struct secret read_secret(const struct disk *disk, const char *name)
{
    const struct kl_view *view = &disk->views[1];
    struct secret s;

    CHECK_OK(kl_core_vault(view, NULL, "team", KL_WANT_LIVE, &s.vault));
    CHECK_OK(kl_core_object(view, NULL, bytes_of(s.vault->vault_id), KL_KIND_SECRET, name,
                            KL_WANT_LIVE, &s.object));
    CHECK_OK(kl_core_version(view, NULL, bytes_of(s.object->object_id),
                             bytes_of(s.object->current_version), &s.version));
    return s;
}

static void free_secret(struct secret *s)
{
    kl_pb_wipe_free(&s->vault->base, &kl_pb_allocator);
    kl_pb_wipe_free(&s->object->base, &kl_pb_allocator);
    kl_pb_wipe_free(&s->version->base, &kl_pb_allocator);
}

/* Opens the newest version in `value` with the vault key and the object key of `keys`. */
static enum kl_status open_value(struct kl_keyring *ring, const struct secret *keys,
                                 const struct secret *value)
{
    const struct kl_identity id = {bytes_of(value->vault->vault_id),
                                   bytes_of(value->object->object_id),
                                   bytes_of(value->version->meta->version_id), KL_KIND_SECRET};
    struct kl_buf plain = KL_BUF(1024);
    const enum kl_status st = kl_payload_open(ring, &id, bytes_of(keys->vault->wrapped_key),
                                              bytes_of(keys->object->wrapped_key),
                                              bytes_of(value->version->sealed), &plain);

    kl_buf_wipe(&plain);
    return st;
}

/* The copy has the key of the secret "db", which the secret keeps for its whole life. */
static void check_values(const struct leak *leak, const struct disk *later)
{
    struct secret before = read_secret(&leak->disk, "db");
    struct secret after = read_secret(later, "db");
    struct secret other = read_secret(later, "other");
    Kluis__Store__KeyringRecord *record = NULL;
    struct kl_keyring *ring = NULL;
    struct kl_seal *next = NULL;

    CHECK_OK(open_value(leak->ring, &before, &before));
    CHECK(open_value(leak->ring, &before, &after) != KL_OK);
    CHECK(open_value(leak->ring, &after, &after) != KL_OK);
    CHECK(open_value(leak->ring, &other, &other) != KL_OK);

    /* The leaked seal neither opens the later keyring nor leads to the new seal. */
    CHECK_OK(kl_core_keyring(&later->views[0], NULL, &record));
    CHECK_STATUS(kl_keyring_open(leak->seal, &kl_real_entropy, record, &ring), KL_CRYPTO);
    CHECK_STATUS(kl_keyring_follow(record, leak->seal, &next), KL_CRYPTO);
    kl_pb_wipe_free(&record->base, &kl_pb_allocator);
    free_secret(&before);
    free_secret(&after);
    free_secret(&other);
}

/* Returns the start of a file in the cluster's directory. It is valid until the next call. */
static struct kl_bytes start_of(const struct shell *s, const char *name)
{
    static uint8_t bytes[16384];
    char path[PATH_MAX];
    FILE *file;
    size_t n;

    (void)snprintf(path, sizeof path, "%s/%s", cluster_dir(s->c), name);
    file = fopen(path, "rbe");
    CHECK(file != NULL);
    n = fread(bytes, 1, sizeof bytes, file);
    (void)fclose(file);
    return kl_bytes_of(bytes, n);
}

/* Derives the keys of a vault backup, or of the first group in a cluster backup or a base. */
static enum kl_status open_backup(struct shell *s, const struct leak *leak, const char *name)
{
    const struct kl_bytes file = start_of(s, name);
    const size_t at = memcmp(file.ptr, KL_ARCHIVE_CLUSTER, 8) == 0
                          ? KL_ARCHIVE_KEYRING + kl_get_be32(file.ptr + 12)
                          : 0;
    struct kl_archive *archive = NULL;
    enum kl_status st;

    CHECK(at + KL_ARCHIVE_HEAD_LEN <= file.len);
    st = kl_archive_open(leak->ring, kl_bytes_of(file.ptr + at, KL_ARCHIVE_HEAD_LEN), NULL,
                         &archive);
    kl_archive_free(archive);
    return st;
}

/* Opens the mark with which the first file of an archive's segments begins. */
static enum kl_status open_segment(struct shell *s, const struct leak *leak, const char *name)
{
    struct kl_archive_segment head;
    struct kl_buf nothing = KL_BUF(0);

    return kl_archive_segment_open(
        leak->ring, kl_bytes_of(start_of(s, name).ptr, KL_ARCHIVE_MARK_LEN), &head, &nothing);
}

/* ---- the procedure ---- */

static void fill(struct shell *s)
{
    DOES(s, "kluis vault create --name team && "
            "kluis secret set --vault-name team --name db --value before && "
            "kluis vault backup --name team --file before.vault && "
            "kluis principal create --kind user --name ann --password 'a long password' && "
            "kluis principal create --name job --query '[appId, password]' -o tsv >job && "
            "head -1 job >job.id && tail -1 job >leaked.secret");
    SOON(s, 0, "", LOG_IN("leaked")); /* The first signing key is made in the background. */
}

/* The page copies the new seal to the nodes with scp. This node's seal is the local file "seal". */
static void follow_the_manual(struct shell *s)
{
    DOES(s,
         "echo 'scp() { cp \"$1\" seal; }' >procedure && "
         "sed -n '/^## When a key has leaked/,$p' '%s' | "
         "awk '/^ *```/ { inside = /```sh/; next } inside' >>procedure && "
         "bash -e -o pipefail procedure",
         SEAL_PAGE);
    SOON(s, 0, "", "grep -q 'older seals can no longer unlock' '%s'", cluster_log(s->c, 0));
}

TEST(leak, copy_of_seal_and_disk_is_useless_after_the_procedure)
{
    struct shell s;
    struct leak leak;
    struct disk later;

    shell_open(&s, &(struct cluster_options){.nodes = 1});
    fill(&s);
    take_copy(&s, &leak);
    check_logins(&s, &leak, true);

    follow_the_manual(&s);
    DOES(&s, "kluis principal credential add --id $(cat job.id) --query password -o tsv "
             ">new.secret && kluis secret set --vault-name team --name db --value after && "
             "kluis secret set --vault-name team --name other --value after && "
             "kluis vault backup --name team --file after.vault");
    SOON(&s, 0, "", LOG_IN("new"));
    check_logins(&s, &leak, false);
    CHECK_OK(open_backup(&s, &leak, "before.vault"));
    CHECK(open_backup(&s, &leak, "after.vault") != KL_OK);
    copy_disk(&s, "later-disk", &later);
    check_values(&leak, &later);

    /* Going back to the leaked seal is allowed, with a warning, and all versions stay readable. */
    SAYS(&s, 0, "warning: the cluster has used this seal before",
         "kluisd --operator-token seal | "
         "kluis operator reseal --provider file --file leaked-seal --proof-file -");
    SAYS(
        &s, 0, "after\nbefore\n",
        "for v in $(kluis secret list-versions --vault-name team --name db --query '[].id' -o tsv);"
        " do kluis secret show --id $v --query value -o tsv; done | sort");
    DOES(&s, "kluisd --make-seal third && kluisd --operator-token leaked-seal | "
             "kluis operator reseal --provider file --file third --proof-file -");
    CHECK(strstr(s.out, "used this seal before") == NULL);

    close_disk(&later);
    free_copy(&leak);
    cluster_free(s.c);
}

/* ---- a reseal alone ---- */

/* Writes the cluster backup NAME.cluster, and the archive NAME, which has the secret NAME only in
 * its segments. NAME.base and NAME.segments are copies of the archive's first two files. */
static void back_up_everything(struct shell *s, const char *name)
{
    SOON(s, 0, "", "kluis cluster backup --file %s.cluster", name);
    DOES(s,
         "n=%s; mkdir $n; kluis archive run --to $n & "
         "until ls $n/*/*/*.segments; do kill -0 $! || exit; sleep 0.1; done; "
         "kluis secret set --vault-name team --name $n --value archived; kill $!; wait $! && "
         "cp $n/*/*/base $n.base && cp $(ls $n/*/*/*.segments | head -n 1) $n.segments",
         name);
}

/* Begins a cluster backup, and reads it with a header that a key of the leaked copy protects. */
static enum kluis_status read_with_leaked_key(struct shell *s, const struct leak *leak,
                                              uint32_t base_root)
{
    Kluis__V1__ClusterBackupBeginRequest begin = KLUIS__V1__CLUSTER_BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__ClusterBackupReadRequest read = KLUIS__V1__CLUSTER_BACKUP_READ_REQUEST__INIT;
    Kluis__V1__ClusterBackupBeginResponse *begun;
    struct kluis_client *client = cluster_client(s->c);
    uint8_t id[KL_ID_LEN] = {1, (uint8_t)base_root};
    uint8_t packed[2 * KL_ARCHIVE_HEAD_LEN];
    struct kl_archive_head head;
    uint8_t *response = NULL;
    size_t n = 0;
    enum kluis_status st;

    begin.id = (ProtobufCBinaryData){sizeof id, id};
    CHECK_EQ(kluis_call(client, "/kluis.v1.Cluster/BackupBegin", packed,
                        protobuf_c_message_pack(&begin.base, packed), true, NULL, WAIT_MS,
                        &response, &n),
             KLUIS_OK);
    begun = kluis__v1__cluster_backup_begin_response__unpack(NULL, n, response);
    kluis_bytes_free(response, n);
    CHECK_OK(kl_archive_peek(bytes_of(begun->head), &head));
    head.base_root = base_root;
    CHECK_OK(kl_archive_new(leak->ring, &head, begun->head.data));
    read.head = begun->head;
    st = kluis_call(client, "/kluis.v1.Cluster/BackupRead", packed,
                    protobuf_c_message_pack(&read.base, packed), false, NULL, WAIT_MS, &response,
                    &n);
    kluis__v1__cluster_backup_begin_response__free_unpacked(begun, NULL);
    kluis_close(client);
    return st;
}

/* The shared key file makes the reseal keep the backup key, which is the worst case. */
TEST(leak, old_seal_and_disk_open_no_later_archive_or_cluster_backup)
{
    struct shell s;
    struct leak leak;
    char line[PATH_MAX + 64];

    shell_open(&s, &(struct cluster_options){.nodes = 1});
    DOES(&s, "kluisd --make-seal shared-key");
    (void)snprintf(line, sizeof line, "geography_key_file = %s/shared-key", cluster_dir(s.c));
    shell_configure(&s, line);
    DOES(&s, "kluis operator rotate --backup-key");
    fill(&s);
    take_copy(&s, &leak);
    back_up_everything(&s, "before");
    CHECK_OK(open_backup(&s, &leak, "before.cluster"));
    CHECK_OK(open_backup(&s, &leak, "before.base"));
    CHECK_OK(open_segment(&s, &leak, "before.segments"));

    SAYS(&s, 10, "the seal is changed",
         "rm seal && kluisd --make-seal seal && kluisd --operator-token leaked-seal | "
         "kluis operator reseal --provider file --file seal --proof-file -");
    back_up_everything(&s, "after");
    CHECK_STATUS(open_backup(&s, &leak, "after.base"), KL_BLOB_GEOGRAPHY);
    CHECK_STATUS(open_segment(&s, &leak, "after.segments"), KL_BLOB_TAMPERED);
    CHECK_STATUS(open_backup(&s, &leak, "after.cluster"), KL_BLOB_GEOGRAPHY);
    CHECK_EQ(read_with_leaked_key(&s, &leak, 0), KLUIS_CHANGED);
    CHECK_EQ(read_with_leaked_key(&s, &leak, 1), KLUIS_CHANGED);
    DOES(&s, "kluisd restore --check --config '%s' --from after", cluster_config(s.c, 0));
    DOES(&s, "kluisd restore --check --config '%s' --from after.cluster", cluster_config(s.c, 0));
    free_copy(&leak);
    cluster_free(s.c);
}
