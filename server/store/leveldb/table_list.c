/* Lists the table files of a store, and checks them one at a time without holding up the store. */
#include "server/store/leveldb/separate_impl.h"
#include "server/store/leveldb/verify.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>

/* LevelDB describes each live table in a line " NUMBER:SIZE[FIRST KEY .. LAST KEY]". It escapes
 * line ends in keys. */
static enum kl_status list_level(struct level *l, bool versions, struct kl_buf *out)
{
    enum kl_status st = kl_level_enter(l);
    char *text;

    if (st != KL_OK) {
        return st;
    }
    text = leveldb_property_value(l->db, "leveldb.sstables");
    kl_level_leave(l);
    st = text == NULL ? KL_NO_MEMORY : KL_OK;
    for (char *at = text; st == KL_OK && (at = strstr(at, "\n ")) != NULL;) {
        struct kl_kv_table table = {.versions = versions};

        table.number = strtoull(at + 2, &at, 10);
        if (*at == ':') {
            table.size = strtoull(at + 1, &at, 10);
            st = kl_buf_put(out, &table, sizeof table);
        }
    }
    leveldb_free(text);
    return st;
}

enum kl_status kl_store_tables(struct kl_kv *kv, struct kl_buf *out)
{
    struct store *s = store_of(kv);
    struct level *versions = atomic_load(&s->versions);
    enum kl_status st = list_level(s->main, false, out);

    return st == KL_OK && versions != NULL ? list_level(versions, true, out) : st;
}

/* Returns KL_OK if the table belongs to the store now, or KL_NOT_FOUND. */
static enum kl_status find_live(struct level *l, const struct kl_kv_table *table)
{
    struct kl_buf live = KL_BUF(KL_KV_TABLES_LEN_MAX);
    enum kl_status st = list_level(l, table->versions, &live);
    bool found = false;

    for (size_t at = 0; st == KL_OK && !found && at < live.len; at += sizeof *table) {
        struct kl_kv_table other;

        memcpy(&other, live.ptr + at, sizeof other);
        found = other.number == table->number && other.size == table->size;
    }
    kl_buf_wipe(&live);
    return st == KL_OK && !found ? KL_NOT_FOUND : st;
}

enum kl_status kl_store_verify(struct kl_kv *kv, const struct kl_kv_table *table, char *err,
                               size_t err_len)
{
    struct store *s = store_of(kv);
    struct level *l = table->versions ? atomic_load(&s->versions) : s->main;
    char path[PATH_MAX];
    char why[KL_LEVELDB_WHY_MAX];

    if (l == NULL) {
        return KL_OK;
    }
    (void)snprintf(path, sizeof path, "%s/%06llu.ldb", l->dir, (unsigned long long)table->number);
    /* A compaction may remove the file at any time. It is damaged only if it was live before and
     * after a failed read. */
    for (unsigned reads = 0; reads < 2; reads++) {
        enum kl_status st = kl_leveldb_table_verify(path, table->size, why, sizeof why);

        if (st != KL_CORRUPT) {
            return st;
        }
        st = find_live(l, table);
        if (st != KL_OK) {
            return st == KL_NOT_FOUND ? KL_OK : KL_UNAVAILABLE;
        }
    }
    (void)snprintf(err, err_len, "%s: %s", path, why);
    return KL_CORRUPT;
}
