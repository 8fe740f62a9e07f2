/* Implements catalog.h. */
#include "common/archive/catalog.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <stdio.h>
#include <stdlib.h>

enum {
    TIME_LEN = 20,
    SEAL_LEN = 2 * KL_ARCHIVE_SEAL_ID_LEN,
    CHAIN_LEN = 8,
    AT_CLUSTER = sizeof KL_ARCHIVE_CLUSTER_PREFIX - 1,
    AT_START = AT_CLUSTER + KL_ID_HEX_LEN + 1,
    AT_SEAL = AT_START + TIME_LEN + 1,
    AT_CHAIN = AT_SEAL + SEAL_LEN + 1,
    FOLDER_LEN = AT_CHAIN + CHAIN_LEN,
    AT_UNTIL = 9,
    AT_CLUSTER_TIME = AT_UNTIL + TIME_LEN + 1,
};

/* ---- names; a name is valid if writing its parsed parts gives it again ---- */

/* Some file systems forbid colons. */
static struct kl_exact_time compact(uint64_t ms)
{
    const struct kl_exact_time full = kl_exact_time(ms);
    struct kl_exact_time out = {""};
    size_t n = 0;

    for (const char *p = full.text; *p != '\0'; p++) {
        if (*p != '-' && *p != ':') {
            out.text[n++] = *p;
        }
    }
    return out;
}

static bool parse_time(const char *p, uint64_t *ms)
{
    struct kl_exact_time full;

    (void)snprintf(full.text, sizeof full.text, "%.4s-%.2s-%.5s:%.2s:%.7s", p, p + 4, p + 6, p + 11,
                   p + 13);
    return kl_datetime_parse_ms(full.text, ms);
}

struct kl_archive_name kl_archive_folder_name(const uint8_t cluster[KL_ID_LEN], uint64_t start_ms,
                                              const uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN],
                                              const uint8_t chain[KL_ID_LEN])
{
    struct kl_archive_name name;
    char identity[KL_ID_HEX_LEN + 1];

    kl_hex_encode(cluster, KL_ID_LEN, identity);
    (void)snprintf(name.text, sizeof name.text, KL_ARCHIVE_CLUSTER_PREFIX "%s/%s-%016llx-%08x",
                   identity, compact(start_ms).text, (unsigned long long)kl_get_be64(seal),
                   (unsigned)kl_get_be32(chain));
    return name;
}

struct kl_archive_name kl_archive_file_name(const struct kl_archive_file *file)
{
    struct kl_archive_name name;

    (void)snprintf(name.text, sizeof name.text, "%08llu-%s-%llu-%llu-%llu" KL_ARCHIVE_FILE_ENDING,
                   (unsigned long long)file->number, compact(file->until_ms).text,
                   (unsigned long long)file->cluster_ms, (unsigned long long)file->bytes,
                   (unsigned long long)file->base_bytes);
    return name;
}

/* Parses the first FOLDER_LEN bytes of a name into a zeroed chain. */
static bool parse_folder(const char *name, struct kl_archive_chain *c)
{
    uint8_t cluster[KL_ID_LEN];
    uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN];
    uint8_t id[KL_ID_LEN] = {0};

    memcpy(c->folder.text, name, FOLDER_LEN);
    memcpy(c->cluster, name + AT_CLUSTER, KL_ID_HEX_LEN);
    memcpy(c->seal, name + AT_SEAL, SEAL_LEN);
    return kl_hex_decode(c->cluster, cluster, sizeof cluster) == KL_OK &&
           kl_hex_decode(c->seal, seal, sizeof seal) == KL_OK &&
           kl_hex_decode(c->folder.text + AT_CHAIN, id, CHAIN_LEN / 2) == KL_OK &&
           parse_time(name + AT_START, &c->start_ms) &&
           strcmp(kl_archive_folder_name(cluster, c->start_ms, seal, id).text, c->folder.text) == 0;
}

static bool parse_file(const char *name, struct kl_archive_file *file)
{
    char *end = NULL;

    if (strlen(name) <= AT_CLUSTER_TIME || !parse_time(name + AT_UNTIL, &file->until_ms)) {
        return false;
    }
    file->number = strtoull(name, NULL, 10);
    file->cluster_ms = strtoull(name + AT_CLUSTER_TIME, &end, 10);
    file->bytes = *end == '-' ? strtoull(end + 1, &end, 10) : 0;
    file->base_bytes = *end == '-' ? strtoull(end + 1, NULL, 10) : 0;
    return file->number != 0 && strcmp(kl_archive_file_name(file).text, name) == 0;
}

/* ---- the listing ---- */

/* Returns the array with room for element n, or NULL. */
static void *with_room(void *array, size_t n, size_t *room, size_t size)
{
    void *larger = n < *room ? array : kl_realloc(array, (2 * n + 8) * size);

    *room = larger == NULL || n < *room ? *room : 2 * n + 8;
    return larger;
}

static struct kl_archive_chain *find_or_add(struct kl_archive_catalog *catalog,
                                            const struct kl_archive_chain *parsed)
{
    struct kl_archive_chain *chains;

    /* The files of a folder are usually listed together. */
    for (size_t i = catalog->n; i-- > 0;) {
        if (catalog->chains[i].start_ms == parsed->start_ms &&
            strcmp(catalog->chains[i].folder.text, parsed->folder.text) == 0) {
            return &catalog->chains[i];
        }
    }
    chains = with_room(catalog->chains, catalog->n, &catalog->room, sizeof *chains);
    if (chains == NULL) {
        return NULL;
    }
    catalog->chains = chains;
    chains[catalog->n] = *parsed;
    return &chains[catalog->n++];
}

static bool add_file(struct kl_archive_chain *c, const struct kl_archive_file *file)
{
    struct kl_archive_file *files = with_room(c->files, c->files_n, &c->files_room, sizeof *files);

    if (files != NULL) {
        c->files = files;
        files[c->files_n++] = *file;
        c->segment_bytes += file->found_bytes;
    }
    return files != NULL;
}

void kl_archive_catalog_add(void *catalog, const char *name, uint64_t bytes)
{
    struct kl_archive_catalog *all = catalog;
    struct kl_archive_chain parsed = {.files = NULL};
    struct kl_archive_file file = {.found_bytes = bytes};
    struct kl_archive_chain *chain;
    const bool in_chain =
        strlen(name) > FOLDER_LEN && name[FOLDER_LEN] == '/' && parse_folder(name, &parsed);
    const bool is_base = in_chain && strcmp(name + FOLDER_LEN + 1, KL_ARCHIVE_BASE_NAME) == 0;

    if (!in_chain || (!is_base && !parse_file(name + FOLDER_LEN + 1, &file))) {
        if (all->foreign_n++ == 0) {
            (void)kl_explain(&all->foreign,
                             "files that are no part of an archive are ignored, such as %s", name);
        }
        return;
    }
    chain = find_or_add(all, &parsed);
    if (chain != NULL && is_base) {
        chain->base_bytes = bytes;
    } else if (chain == NULL || !add_file(chain, &file)) {
        all->no_memory = true;
    }
}

static int by_folder(const void *a, const void *b)
{
    return strcmp(((const struct kl_archive_chain *)a)->folder.text,
                  ((const struct kl_archive_chain *)b)->folder.text);
}

static int by_number(const void *a, const void *b)
{
    const struct kl_archive_file *x = a;
    const struct kl_archive_file *y = b;

    return x->number != y->number
               ? (x->number > y->number) - (x->number < y->number)
               : (x->cluster_ms > y->cluster_ms) - (x->cluster_ms < y->cluster_ms);
}

static uint64_t next_number(const struct kl_archive_chain *c)
{
    return c->usable_n == 0 ? 1 : c->files[c->usable_n - 1].number + 1;
}

static void drop_interrupted_uploads(struct kl_archive_chain *c)
{
    size_t n = 0;

    for (size_t i = 0; i < c->files_n; i++) {
        const struct kl_archive_file f = c->files[i];
        const bool is_last = i + 1 == c->files_n;
        const bool is_reused = (n != 0 && c->files[n - 1].number == f.number) ||
                               (!is_last && c->files[i + 1].number == f.number);

        if (f.found_bytes >= f.bytes || (!is_last && !is_reused)) {
            c->files[n++] = f;
        } else if (!is_reused) {
            c->incomplete = f;
        }
    }
    c->files_n = n;
}

static bool is_usable(const struct kl_archive_chain *c, const struct kl_archive_file *next)
{
    return c->base_bytes == c->files[0].base_bytes && next->number <= next_number(c) &&
           next->found_bytes == next->bytes;
}

void kl_archive_catalog_sort(struct kl_archive_catalog *catalog)
{
    if (catalog->n != 0) {
        qsort(catalog->chains, catalog->n, sizeof *catalog->chains, by_folder);
    }
    for (size_t i = 0; i < catalog->n; i++) {
        struct kl_archive_chain *c = &catalog->chains[i];

        if (c->files_n != 0) {
            qsort(c->files, c->files_n, sizeof *c->files, by_number);
        }
        drop_interrupted_uploads(c);
        while (c->usable_n < c->files_n && is_usable(c, &c->files[c->usable_n])) {
            c->usable_n++;
        }
    }
}

bool kl_archive_catalog_read(const char *destination, struct kl_archive_catalog *out,
                             struct kl_why *why)
{
    *out = (struct kl_archive_catalog){.n = 0};
    if (!kl_destination_check(destination, why) ||
        !kl_destination_list(destination, kl_archive_catalog_add, out, why)) {
        return false;
    }
    kl_archive_catalog_sort(out);
    return !out->no_memory || kl_explain(why, "out of memory");
}

void kl_archive_catalog_done(struct kl_archive_catalog *catalog)
{
    for (size_t i = 0; i < catalog->n; i++) {
        kl_free(catalog->chains[i].files);
    }
    kl_free(catalog->chains);
    *catalog = (struct kl_archive_catalog){.n = 0};
}

/* ---- questions ---- */

/* Returns the latest times of the first n files. Two archivers can number one chain differently. */
static struct kl_archive_file latest(const struct kl_archive_chain *c, size_t n)
{
    struct kl_archive_file most = {.number = 0};

    for (size_t i = 0; i < n; i++) {
        const struct kl_archive_file *f = &c->files[i];

        most.until_ms = f->until_ms > most.until_ms ? f->until_ms : most.until_ms;
        most.cluster_ms = f->cluster_ms > most.cluster_ms ? f->cluster_ms : most.cluster_ms;
    }
    return most;
}

const struct kl_archive_chain *kl_archive_newest(const struct kl_archive_catalog *catalog,
                                                 const char *cluster)
{
    const struct kl_archive_chain *newest = NULL;
    uint64_t newest_ms = 1;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *c = &catalog->chains[i];
        const uint64_t ms = strcmp(c->cluster, cluster) == 0 ? latest(c, c->files_n).cluster_ms : 0;

        if (ms >= newest_ms) {
            newest = c;
            newest_ms = ms;
        }
    }
    return newest;
}

struct kl_archive_period kl_archive_period_of(const struct kl_archive_chain *chain)
{
    const uint64_t until_ms = latest(chain, chain->usable_n).until_ms;

    /* A chain that ended at once is like a cluster backup, which has the time of its first group. */
    return (struct kl_archive_period){chain->start_ms < until_ms ? chain->start_ms : until_ms,
                                      until_ms};
}

static bool explain_size(const struct kl_archive_chain *c, const char *name, uint64_t found,
                         uint64_t bytes, struct kl_why *why)
{
    return kl_explain(why, "%s/%s is %s: it has %llu bytes instead of %llu", c->folder.text, name,
                      found < bytes ? "truncated" : "damaged", (unsigned long long)found,
                      (unsigned long long)bytes);
}

bool kl_archive_is_intact(const struct kl_archive_chain *chain, struct kl_why *why)
{
    const struct kl_archive_file *next;

    if (chain->usable_n == chain->files_n) {
        return true;
    }
    next = &chain->files[chain->usable_n];
    if (chain->base_bytes == 0) {
        return kl_explain(why, "%s/" KL_ARCHIVE_BASE_NAME " is missing or empty",
                          chain->folder.text);
    }
    if (chain->base_bytes != chain->files[0].base_bytes) {
        return explain_size(chain, KL_ARCHIVE_BASE_NAME, chain->base_bytes, next->base_bytes, why);
    }
    return next->number > next_number(chain)
               ? kl_explain(why, "%s/%08llu-*" KL_ARCHIVE_FILE_ENDING " is missing",
                            chain->folder.text, (unsigned long long)next_number(chain))
               : explain_size(chain, kl_archive_file_name(next).text, next->found_bytes,
                              next->bytes, why);
}

bool kl_archive_ends_cleanly(const struct kl_archive_chain *chain, struct kl_why *why)
{
    return chain->incomplete.number == 0 ||
           kl_explain(why, "%s/%s is truncated or still being uploaded, and is ignored",
                      chain->folder.text, kl_archive_file_name(&chain->incomplete).text);
}

bool kl_archive_has_expired(const struct kl_archive_catalog *catalog,
                            const struct kl_archive_chain *chain, uint64_t calendar_limit_ms,
                            uint64_t cluster_limit_ms)
{
    const struct kl_archive_file end = latest(chain, chain->files_n);

    if (end.until_ms >= calendar_limit_ms || end.cluster_ms >= cluster_limit_ms) {
        return false;
    }
    for (const struct kl_archive_chain *c = chain + 1; c < catalog->chains + catalog->n; c++) {
        if (strcmp(c->cluster, chain->cluster) == 0 && c->start_ms <= calendar_limit_ms &&
            c->usable_n == c->files_n && latest(c, c->files_n).cluster_ms > end.cluster_ms) {
            return true;
        }
    }
    return false;
}
