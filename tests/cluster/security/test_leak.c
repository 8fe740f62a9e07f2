/*
 * The seal and a node's disk leak. The operator runs the commands that deploy/docs/seal.md gives
 * for that, taken from the page itself. Afterwards nothing in the copy logs in or opens later data.
 */
#include "common/alloc.h"
#include "server/crypto/backup/archive.h"
#include "server/crypto/keyring/change.h"
#include "server/identity/login.h"
#include "server/identity/ticket.h"
#include "server/store/kv.h"
#include "tests/cluster/harness/shell.h"
#include "tests/lib/test.h"

#include <limits.h>
#include <signal.h>
#include <stdio.h>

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

static enum kl_status open_backup(struct shell *s, const struct leak *leak, const char *name)
{
    uint8_t head[KL_ARCHIVE_HEAD_LEN];
    struct kl_archive *archive = NULL;
    char path[PATH_MAX];
    enum kl_status st;
    FILE *file;

    (void)snprintf(path, sizeof path, "%s/%s", cluster_dir(s->c), name);
    file = fopen(path, "rbe");
    CHECK(file != NULL);
    CHECK_EQ(fread(head, 1, sizeof head, file), sizeof head);
    (void)fclose(file);
    st = kl_archive_open(leak->ring, kl_bytes_of(head, sizeof head), NULL, &archive);
    kl_archive_free(archive);
    return st;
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
    close_disk(&leak.disk);
    kl_buf_wipe(&leak.access_token);
    kl_buf_wipe(&leak.refresh_token);
    kl_keyring_free(leak.ring);
    kl_seal_free(leak.seal);
    cluster_free(s.c);
}
