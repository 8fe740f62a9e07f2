/* Tests that the manifest of an open store stays small, and that LevelDB reads a compacted one. */
#include "tests/lib/test.h"
#include "tests/unit/store/disk.h"

#include "server/store/leveldb/log.h"
#include "server/store/leveldb/manifest.h"

#include <glob.h>
#include <limits.h>
#include <sys/stat.h>

enum { KEY_LEN = 250, KEYS = 20, BLOCK = 32768 };

static off_t manifest_size(const char *dir)
{
    char pattern[PATH_MAX];
    struct stat s;
    glob_t found;

    (void)snprintf(pattern, sizeof pattern, "%s/MANIFEST-*", dir);
    CHECK_EQ(glob(pattern, 0, NULL, &found), 0);
    CHECK_EQ(found.gl_pathc, 1);
    CHECK_EQ(stat(found.gl_pathv[0], &s), 0);
    globfree(&found);
    return s.st_size;
}

static struct kl_bytes key_of(unsigned round, uint8_t key[KEY_LEN])
{
    memset(key, 'a' + (int)(round % KEYS), KEY_LEN);
    return kl_bytes_of(key, KEY_LEN);
}

/* Writes one record into a table of its own, which adds an edit to the manifest. */
static void write_table(struct kl_kv *kv, unsigned round)
{
    uint8_t key[KEY_LEN];
    struct kl_batch batch;

    kl_batch_init(&batch, 4096);
    kl_batch_put(&batch, key_of(round, key), kl_bytes_of(&round, sizeof round));
    CHECK_OK(kl_kv_write(kv, &batch, false));
    kl_batch_done(&batch);
    CHECK_OK(kl_kv_flush(kv));
}

/* The store is opened again right after a compaction, and after edits that cross a block. */
TEST(manifest, is_compacted_while_the_store_is_open)
{
    const char *dir = test_dir();
    struct kl_kv *kv = disk_open(dir);
    struct kl_buf value = KL_BUF(64);
    uint8_t key[KEY_LEN];
    unsigned round = 0;

    for (off_t until = 0; until <= BLOCK + 4096; until += BLOCK + 4096) {
        unsigned shrunk = 0;

        for (off_t size = 0; shrunk < 2 || size < until;) {
            const off_t before = size;

            write_table(kv, round++);
            size = manifest_size(dir);
            shrunk += size < before;
            CHECK(size < 2 * (off_t)KL_MANIFEST_SLACK);
        }
        kl_kv_close(kv);
        kv = disk_open(dir);
        for (unsigned last = round - KEYS; last < round; last++) {
            CHECK_OK(kl_kv_get(kv, NULL, key_of(last, key), &value));
            CHECK_MEM(value.ptr, &last, sizeof last);
        }
    }
    kl_buf_wipe(&value);
    kl_kv_close(kv);
}

TEST(manifest, records_are_fragmented_for_any_offset)
{
    static uint8_t record[2 * BLOCK];
    static const size_t lengths[] = {1, 5, BLOCK - 7, sizeof record};
    struct kl_buf file = KL_BUF(2 * sizeof record);
    struct kl_leveldb_log log;

    for (size_t i = 0; i < sizeof record; i++) {
        record[i] = (uint8_t)(i % 251);
    }
    kl_leveldb_log_init(&log, kl_bytes_of(NULL, 0));
    for (uint64_t origin = BLOCK - 16; origin <= BLOCK; origin++) {
        for (size_t i = 0; i < sizeof lengths / sizeof lengths[0]; i++) {
            kl_buf_clear(&file);
            CHECK_OK(kl_leveldb_log_put(&log, kl_bytes_of(record, lengths[i]), origin, &file));
            kl_leveldb_log_init(&log, kl_buf_bytes(&file));
            log.origin = origin;
            CHECK_OK(kl_leveldb_log_next(&log));
            CHECK(kl_bytes_eq(log.record, kl_bytes_of(record, lengths[i])));
            CHECK_EQ(log.pos, file.len);
            kl_leveldb_log_done(&log);
        }
    }
    kl_buf_wipe(&file);
}
