/*
 * Tests that a purge removes data from the disks. The test reads the ciphertexts of secrets, keys
 * and a certificate, and the keys that decrypt them, from a node's store. After the purge, once all
 * nodes report that the data is gone, it searches every node's data directory for those bytes.
 */
#include "common/alloc.h"
#include "common/limits.h"
#include "server/core/core.h"
#include "server/core/records/store_keys.h"
#include "server/store/kv.h"
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <limits.h>
#include <signal.h>
#include <string.h>
#include <sys/stat.h>

enum { NODES = 3, CALL_MS = 30000, PIECES = 64, PIECE = 20, WITHIN_MS = 60000 };

/* Samples from the middle of the data that must be erased from disk. */
static struct pieces {
    uint8_t bytes[PIECES][PIECE];
    size_t n;
} pieces;

static void note(ProtobufCBinaryData from)
{
    CHECK(from.len >= PIECE && pieces.n < PIECES);
    memcpy(pieces.bytes[pieces.n++], from.data + (from.len - PIECE) / 2, PIECE);
}

/* ---- collecting samples ---- */

struct look {
    const struct kl_view *view;
    struct kl_bytes vault_id;
};

static bool note_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    (void)arg;
    note(version->sealed);
    return true;
}

static bool note_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    const struct look *l = arg;

    (void)name;
    if (!object->managed) {
        note(object->wrapped_key);
        CHECK_OK(kl_core_versions(l->view,
                                  kl_bytes_of(object->object_id.data, object->object_id.len),
                                  kl_bytes_of(NULL, 0), note_version, NULL));
    }
    return true;
}

/* Collects samples of a vault from a stopped node's store. Opening the store changes it no more
 * than a restart would. */
static void note_all(struct cluster *c, unsigned node, const char *vault_name)
{
    struct kl_kv *kv = NULL;
    char dir[PATH_MAX];
    char err[256];
    Kluis__Store__VaultRecord *vault = NULL;
    struct kl_kv_view v;
    struct kl_view view;
    struct look l;

    (void)snprintf(dir, sizeof dir, "%s/g1/state", cluster_data_dir(c, node));
    CHECK_OK(kl_kv_leveldb_open(dir, 1 << 20, &kv, err, sizeof err));
    v = (struct kl_kv_view){.kv = kv};
    view = kl_kv_view(&v);
    CHECK_OK(kl_core_vault(&view, NULL, vault_name, KL_WANT_ANY, &vault));
    note(vault->wrapped_key);
    l = (struct look){&view, kl_bytes_of(vault->vault_id.data, vault->vault_id.len)};
    for (uint32_t kind = KL_KIND_SECRET; kind <= KL_KIND_CERTIFICATE; kind++) {
        CHECK_OK(kl_core_objects(&view, l.vault_id, kind, KL_WANT_LIVE, "", note_object, &l));
    }
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    kl_kv_close(kv);
}

/* ---- searching for the samples ---- */

static unsigned found_in(const char *path, bool tell)
{
    struct kl_buf bytes = KL_BUF(1 << 30);
    FILE *f = fopen(path, "re");
    uint8_t *p = NULL;
    struct stat st;
    unsigned found = 0;
    size_t n;

    if (f == NULL) {
        return 0; /* The file was just removed. */
    }
    CHECK_EQ(fstat(fileno(f), &st), 0);
    CHECK_OK(kl_buf_grow(&bytes, (size_t)st.st_size + 1, &p));
    n = fread(p, 1, (size_t)st.st_size, f);
    (void)fclose(f);
    for (size_t i = 0; i < pieces.n; i++) {
        if (memmem(p, n, pieces.bytes[i], PIECE) != NULL) {
            found++;
            if (tell) {
                print_error("piece %zu is still in %s\n", i, path);
            }
        }
    }
    kl_buf_wipe(&bytes);
    return found;
}

static unsigned found_below(const char *dir, bool tell)
{
    DIR *d = opendir(dir);
    unsigned found = 0;

    CHECK(d != NULL);
    for (struct dirent *e = readdir(d); e != NULL; e = readdir(d)) {
        char path[PATH_MAX];

        if (strcmp(e->d_name, ".") != 0 && strcmp(e->d_name, "..") != 0) {
            (void)snprintf(path, sizeof path, "%s/%s", dir, e->d_name);
            found += e->d_type == DT_DIR ? found_below(path, tell) : found_in(path, tell);
        }
    }
    (void)closedir(d);
    return found;
}

/* ---- receipts ---- */

/* Returns true if every node has erased all data that was purged before at_ms. */
static bool all_gone(struct cluster *c, struct kluis_client *client, uint64_t at_ms)
{
    for (unsigned i = 0; i < NODES; i++) {
        Kluis__V1__ClusterStatusResponse *s = cluster_status(c, client, i);
        bool gone = s != NULL && s->n_groups == 2;

        for (size_t g = 0; gone && g < s->n_groups; g++) {
            gone = s->groups[g]->shredded_ms > at_ms;
        }
        if (s != NULL) {
            kluis__v1__cluster_status_response__free_unpacked(s, NULL);
        }
        if (!gone) {
            return false;
        }
    }
    return true;
}

static void set(struct kluis_client *client, const char *vault, const char *name, size_t len)
{
    static uint8_t value[KL_SECRET_VALUE_MAX];

    memset(value, 'x', len);
    CHECK_EQ(kluis_secret_set(client, vault, name, value, len, NULL, CALL_MS, NULL), KLUIS_OK);
}

static void fill(struct kluis_client *client)
{
    const struct kluis_key_options key = {.type = "EC"};
    const struct kluis_certificate_policy policy = {
        .issuer = "Self", .subject = "CN=doomed.example", .key_type = "EC"};
    struct kluis_certificate *certificate = NULL;
    struct kluis_certificate_request *request = NULL;

    cluster_make_vault(client, "team");
    cluster_make_vault(client, "doomed");
    set(client, "team", "stays", 300);
    set(client, "doomed", "once", 100);
    for (unsigned i = 0; i < 5; i++) {
        set(client, "doomed", "often", 2000 + i);
    }
    set(client, "doomed", "long", KL_SECRET_VALUE_MAX);
    CHECK_EQ(kluis_key_create(client, "doomed", "key", &key, CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_certificate_create(client, "doomed", "cert", &policy, NULL, CALL_MS,
                                      &certificate, &request),
             KLUIS_OK);
    kluis_certificate_free(certificate);
}

/* No purged data remains on any disk, even if a node is killed and restarted meanwhile. */
TEST(shred, nothing_is_left)
{
    const struct cluster_options options = {.nodes = NODES, .extra_config = "shred_within = 10s\n"};
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    struct kluis_vault *gone = NULL;
    const uint64_t from_us = harness_now_us();
    uint64_t at_ms;
    char out[4000];

    fill(client);
    CHECK(cluster_digests_agree(c, client, 1, CALL_MS));
    cluster_signal(c, 2, SIGTERM);
    CHECK_EQ(cluster_wait(c, 2, CALL_MS), 0);
    note_all(c, 2, "doomed");
    CHECK(pieces.n > 14);
    for (unsigned i = 0; i < NODES; i++) {
        CHECK(found_below(cluster_data_dir(c, i), false) >= pieces.n); /* the search finds it */
    }
    CHECK_EQ(kluis_secret_delete(client, "doomed", "once", CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_secret_purge(client, "doomed", "once", CALL_MS), KLUIS_OK);
    CHECK_EQ(kluis_vault_delete(client, "doomed", CALL_MS, &gone), KLUIS_OK);
    at_ms = gone->deleted_ms;
    kluis_vault_free(gone);
    CHECK_EQ(kluis_vault_purge(client, "doomed", CALL_MS), KLUIS_OK);
    CHECK(!all_gone(c, client, at_ms));
    cluster_start(c, 2);
    while (!all_gone(c, client, at_ms + 1)) {
        CHECK(harness_now_us() - from_us < WITHIN_MS * UINT64_C(1000));
        harness_sleep_ms(200);
    }
    for (unsigned i = 0; i < NODES; i++) {
        CHECK_EQ(found_below(cluster_data_dir(c, i), true), 0);
    }
    CHECK_EQ(cluster_read(client, "team", "stays"), KLUIS_OK);
    CHECK_EQ(cluster_cli(c,
                         (const char *const[]){"vault", "purge-status", "--output", "json", NULL},
                         out, sizeof out),
             0);
    CHECK(strstr(out, "\"purgedBefore\": \"20") != NULL && strstr(out, "null") == NULL);
    CHECK(strstr(out, "cluster time") == NULL);
    kluis_close(client);
    cluster_free(c);
}

/* The reported times are cluster times. A user who compares them with a clock that is behind would
 * believe too early that the data is erased. */
TEST(shred, status_warns_if_the_cluster_time_is_ahead)
{
    static const char *const offsets[] = {"+2h", "-2m"};
    const struct cluster_options options = {.nodes = 1, .fake_clocks = true, .only_files = true};

    for (size_t i = 0; i < sizeof offsets / sizeof offsets[0]; i++) {
        struct cluster *c = cluster_new(&options);
        struct kluis_client *client;
        char out[1024];

        cluster_set_clock(c, 0, offsets[i]);
        cluster_start(c, 0);
        client = cluster_client(c);
        cluster_make_vault(client, "team");
        CHECK_EQ(
            cluster_cli(c, (const char *const[]){"vault", "purge-status", NULL}, out, sizeof out),
            0);
        CHECK((strstr(out, "the cluster time is") != NULL) == (offsets[i][0] == '+'));
        kluis_close(client);
        cluster_free(c);
    }
}

/* All nodes are down when the shredding deadline passes. After they restart, the first node to
 * reply must hold none of the purged data. */
TEST(shred, before_a_late_cluster_serves)
{
    const struct cluster_options options = {.nodes = NODES, .fake_clocks = true};
    struct cluster *c = cluster_new(&options);
    struct kluis_client *client = cluster_client(c);
    struct kluis_served served;
    char dir[PATH_MAX];

    pieces.n = 0;
    cluster_make_vault(client, "team");
    set(client, "team", "stays", 300);
    cluster_make_vault(client, "doomed");
    CHECK(cluster_digests_agree(c, client, 1, CALL_MS));
    cluster_signal(c, 2, SIGTERM);
    CHECK_EQ(cluster_wait(c, 2, CALL_MS), 0);
    note_all(c, 2, "doomed");
    CHECK_EQ(kluis_vault_delete(client, "doomed", CALL_MS, NULL), KLUIS_OK);
    CHECK_EQ(kluis_vault_purge(client, "doomed", CALL_MS), KLUIS_OK);
    cluster_kill(c, 0);
    cluster_kill(c, 1);
    for (unsigned i = 0; i < NODES; i++) {
        CHECK(found_below(cluster_data_dir(c, i), false) != 0);
        cluster_set_clock(c, i, "+2h");
    }
    for (unsigned i = 0; i < NODES; i++) {
        cluster_start(c, i);
    }
    CHECK_EQ(cluster_read(client, "team", "stays"), KLUIS_OK);
    kluis_last_served(&served);
    (void)snprintf(dir, sizeof dir, "%s/g1", cluster_data_dir(c, (unsigned)served.node_id - 1));
    CHECK_EQ(found_below(dir, true), 0);
    for (unsigned i = 0; i < NODES; i++) {
        CHECK(cluster_log_wait(c, i, "shredding has finished; serving clients again group=0",
                               WITHIN_MS));
        CHECK(cluster_log_wait(c, i, "shredding has finished; serving clients again group=1",
                               WITHIN_MS));
        CHECK_EQ(found_below(cluster_data_dir(c, i), true), 0);
    }
    kluis_close(client);
    cluster_free(c);
}
