/*
 * Tests changes to the files of a running node: the audit log is moved away, and key files become
 * readable by other users.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/lib/test.h"

#include <signal.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { PATH_LEN = 512, OUT_LEN = 65536, WAIT_MS = 30000 };

/* Returns the contents of a file, which are empty if the file does not exist yet. */
static const char *text_of(const char *path)
{
    static char text[OUT_LEN];
    FILE *f = fopen(path, "re");
    size_t n = f == NULL ? 0 : fread(text, 1, sizeof text - 1, f);

    text[n] = '\0';
    if (f != NULL) {
        (void)fclose(f);
    }
    return text;
}

static void wait_for_text(const char *path, const char *text)
{
    uint64_t until = harness_now_us() + WAIT_MS * 1000ull;

    while (strstr(text_of(path), text) == NULL && harness_now_us() < until) {
        harness_sleep_ms(20);
    }
    CHECK(strstr(text_of(path), text) != NULL);
}

/* After logrotate renames the audit log and sends SIGHUP, the old file is no longer written, even
 * if the reload is refused. Without a signal, the next call is also recorded in the new file. */
TEST(maintenance, audit_log_is_rotated_by_others)
{
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1});
    struct kluis_client *client = cluster_client(c);
    char path[PATH_LEN];
    char old[PATH_LEN + 8];
    char config[PATH_LEN];

    (void)snprintf(path, sizeof path, "%s/audit.log", cluster_data_dir(c, 0));
    (void)snprintf(old, sizeof old, "%s-old", path);
    cluster_make_vault(client, "first");
    wait_for_text(path, "\"subject\":\"first");
    CHECK_EQ(rename(path, old), 0);
    cluster_make_vault(client, "second");
    wait_for_text(path, "\"subject\":\"second");
    CHECK(strstr(text_of(old), "second") == NULL);

    CHECK_EQ(rename(path, old), 0);
    (void)snprintf(config, sizeof config, "%s.away", cluster_config(c, 0));
    CHECK_EQ(rename(cluster_config(c, 0), config), 0);
    cluster_signal(c, 0, SIGHUP);
    CHECK(cluster_log_wait(c, 0, "reload refused", WAIT_MS));
    for (unsigned i = 0; access(path, F_OK) != 0 && i < WAIT_MS; i += 20) {
        harness_sleep_ms(20);
    }
    CHECK_EQ(access(path, F_OK), 0);
    kluis_close(client);
    cluster_free(c);
}

/* --check and the start both warn about a TLS key that other users can read, but the node still
 * runs. */
TEST(maintenance, key_that_others_can_read)
{
    static const char warning[] = "protect key_file from other users";
    struct cluster *c = cluster_new(&(struct cluster_options){.nodes = 1, .only_files = true});
    const char *const check[] = {"--check", "--config", cluster_config(c, 0), NULL};
    struct kluis_client *client;
    char key[PATH_LEN];

    (void)snprintf(key, sizeof key, "%s/n1.key", cluster_dir(c));
    CHECK_EQ(chmod(cluster_dir(c), 0755), 0); /* Otherwise no other user could reach the key. */
    CHECK_EQ(cluster_run(c, 0, check), 0);
    CHECK(!cluster_log_has(c, 0, warning));
    CHECK_EQ(chmod(key, 0644), 0);
    CHECK_EQ(cluster_run(c, 0, check), 0);
    CHECK(cluster_log_has(c, 0, warning) && cluster_log_has(c, 0, key));
    CHECK_EQ(truncate(cluster_log(c, 0), 0), 0);
    cluster_start(c, 0);
    client = cluster_client(c);
    cluster_make_vault(client, "team");
    CHECK(cluster_log_has(c, 0, warning));
    kluis_close(client);
    cluster_free(c);
}
