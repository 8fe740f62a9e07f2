/* Tests which files `kluis backup run --keep` removes if an earlier release made the new backup. */
#include "client/cli/backup/prune.h"
#include "tests/lib/test.h"

#include <fcntl.h>
#include <unistd.h>

enum { KEEP = 2, CREATED_MS = 100, AT_GEOGRAPHY = 80 };

/* The new backup comes first, followed by the other files in descending order of their names. */
static const struct sample {
    const char *name;
    uint64_t time_ms; /* 0 stands for an empty file. */
    bool elsewhere, proven, removed;
} samples[] = {
    {.name = "8-new", .time_ms = 800},
    {.name = "9-later", .time_ms = 900},
    {.name = "7-empty"},
    {.name = "6-of-another-geography", .time_ms = 600, .elsewhere = true},
    {.name = "5-previous", .time_ms = 500},
    {.name = "4-old", .time_ms = 400, .removed = true},
    {.name = "3-with-an-origin", .time_ms = 300, .proven = true},
    {.name = "2-of-another-geography", .time_ms = 200, .elsewhere = true},
    {.name = "1-of-an-earlier-vault", .time_ms = CREATED_MS - 1},
};
enum { SAMPLES = sizeof samples / sizeof samples[0] };

static void create(int dir, const struct sample *s, struct kl_cli_backup_file *out)
{
    const int fd = openat(dir, s->name, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    uint8_t head[KL_ARCHIVE_HEAD_LEN] = {[AT_GEOGRAPHY] = s->elsewhere};
    const size_t len = s->time_ms == 0 ? 0 : sizeof head;

    kl_put_be64(head + KL_ARCHIVE_AT_TIME, s->time_ms);
    CHECK_EQ(write(fd, head, len), len);
    CHECK_EQ(close(fd), 0);
    CHECK(kl_cli_backup_examine(dir, s->name, out));
    out->proven = s->proven;
}

TEST(prune, without_ids_only_older_backups_of_the_vault_count)
{
    const struct kl_cli_world world = {.err = stderr};
    struct kl_cli cli = {.world = &world};
    struct kl_cli_backup_file files[SAMPLES];
    struct kl_cli_history h = {.cli = &cli,
                               .dir = test_dir(),
                               .created_ms = CREATED_MS,
                               .files = files,
                               .files_n = SAMPLES};

    h.fd = open(h.dir, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    for (size_t i = 0; i < SAMPLES; i++) {
        create(h.fd, &samples[i], &files[i]);
    }
    CHECK_EQ(kl_cli_history_prune(&h, KEEP), KL_CLI_OK);
    for (size_t i = 0; i < SAMPLES; i++) {
        const char *name = samples[i].name;

        CHECK_STR(faccessat(h.fd, name, F_OK, 0) == 0 ? name : "", samples[i].removed ? "" : name);
    }
    CHECK_EQ(close(h.fd), 0);
}
