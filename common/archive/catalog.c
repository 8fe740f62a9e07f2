/* Implements catalog.h. */
#include "common/archive/catalog.h"

#include "common/alloc.h"
#include "common/names.h"
#include "common/os/datetime.h"

#include <inttypes.h>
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
    NESTED_FOLDERS_MAX = 100,
    AT_UNTIL = 9,
    AT_CLUSTER_TIME = AT_UNTIL + TIME_LEN + 1,
};

static const uint64_t time_max_ms = UINT64_C(1) << 48; /* Sums of times cannot overflow. */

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
    char more[120] = "";

    if (file->sum != 0) {
        (void)snprintf(more, sizeof more,
                       "-%" PRIu64 "-%" PRIu64 "-%016" PRIx64 "-%016" PRIx64 "-%" PRIu64
                       "-%" PRIu64,
                       file->from_ms, file->newest_ms, file->base_sum, file->sum, file->attempt,
                       file->previous_ms);
    }
    (void)snprintf(name.text, sizeof name.text,
                   "%08" PRIu64 "-%.20s-%" PRIu64 "-%" PRIu64 "-%" PRIu64
                   "%s" KL_ARCHIVE_FILE_ENDING,
                   file->number, compact(file->until_ms).text, file->cluster_ms, file->bytes,
                   file->base_bytes, more);
    return name;
}

bool kl_archive_parse_folder(const char *name, struct kl_archive_chain *chain)
{
    uint8_t cluster[KL_ID_LEN];
    uint8_t seal[KL_ARCHIVE_SEAL_ID_LEN];
    uint8_t id[KL_ID_LEN] = {0};

    if (strlen(name) < FOLDER_LEN) {
        return false;
    }
    memcpy(chain->folder.text, name, FOLDER_LEN);
    memcpy(chain->cluster, name + AT_CLUSTER, KL_ID_HEX_LEN);
    memcpy(chain->seal, name + AT_SEAL, SEAL_LEN);
    return kl_hex_decode(chain->cluster, cluster, sizeof cluster) == KL_OK &&
           kl_hex_decode(chain->seal, seal, sizeof seal) == KL_OK &&
           kl_hex_decode(chain->folder.text + AT_CHAIN, id, CHAIN_LEN / 2) == KL_OK &&
           parse_time(name + AT_START, &chain->start_ms) &&
           strcmp(kl_archive_folder_name(cluster, chain->start_ms, seal, id).text,
                  chain->folder.text) == 0;
}

/* Returns the number after the dash at *at, and advances *at; or returns 0. */
static uint64_t next_field(char **at, int radix)
{
    return **at == '-' ? strtoull(*at + 1, at, radix) : 0;
}

bool kl_archive_parse_file(const char *name, struct kl_archive_file *file)
{
    char *at = NULL;

    if (strlen(name) <= AT_CLUSTER_TIME || !parse_time(name + AT_UNTIL, &file->until_ms)) {
        return false;
    }
    file->number = strtoull(name, NULL, 10);
    file->cluster_ms = strtoull(name + AT_CLUSTER_TIME, &at, 10);
    file->bytes = next_field(&at, 10);
    file->base_bytes = next_field(&at, 10);
    file->from_ms = next_field(&at, 10);
    file->newest_ms = next_field(&at, 10);
    file->base_sum = next_field(&at, 16);
    file->sum = next_field(&at, 16);
    file->attempt = next_field(&at, 10);
    file->previous_ms = next_field(&at, 10);
    return file->number != 0 && file->cluster_ms <= time_max_ms && file->from_ms <= time_max_ms &&
           file->newest_ms <= time_max_ms && strcmp(kl_archive_file_name(file).text, name) == 0;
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
    const bool in_chain = kl_archive_parse_folder(name, &parsed) && name[FOLDER_LEN] == '/';
    const bool is_base = in_chain && strcmp(name + FOLDER_LEN + 1, KL_ARCHIVE_BASE_NAME) == 0;

    if (!in_chain || (!is_base && !kl_archive_parse_file(name + FOLDER_LEN + 1, &file))) {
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

static int compare(uint64_t a, uint64_t b)
{
    return (a > b) - (a < b);
}

static int by_age(const void *a, const void *b)
{
    const struct kl_archive_chain *x = a;
    const struct kl_archive_chain *y = b;
    const int orders[] = {compare(x->cluster_end_ms, y->cluster_end_ms),
                          strcmp(x->cluster, y->cluster),
                          compare(x->files_n == 0 ? 0 : x->files[0].cluster_ms,
                                  y->files_n == 0 ? 0 : y->files[0].cluster_ms)};

    for (size_t i = 0; i < sizeof orders / sizeof orders[0]; i++) {
        if (orders[i] != 0) {
            return orders[i];
        }
    }
    return strcmp(x->folder.text, y->folder.text);
}

static int by_number(const void *a, const void *b)
{
    const struct kl_archive_file *x = a;
    const struct kl_archive_file *y = b;

    return x->number != y->number ? compare(x->number, y->number)
                                  : compare(x->cluster_ms, y->cluster_ms);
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

/* Returns the number of a file that must come before the first unusable one and is missing, or 0. */
static uint64_t missing_number(const struct kl_archive_chain *c)
{
    const struct kl_archive_file *next = &c->files[c->usable_n];

    if (next->number > next_number(c)) {
        return next_number(c);
    }
    for (size_t i = c->usable_n; i-- > 0 && c->files[i].number + 1 >= next->number;) {
        if (c->files[i].cluster_ms == next->previous_ms && c->files[i].number < next->number) {
            return 0;
        }
    }
    return next->previous_ms == 0 ? 0 : next->number - 1;
}

static bool is_usable(const struct kl_archive_chain *c, const struct kl_archive_file *next)
{
    return c->base_bytes == c->files[0].base_bytes && missing_number(c) == 0 &&
           next->found_bytes == next->bytes;
}

/* Derives the times that the names of release 0.19 lack. A chain that ended at once is like a cluster
 * backup, which has the time of its first group. */
static void complete_old_names(struct kl_archive_chain *c)
{
    for (size_t i = 0; i < c->files_n; i++) {
        struct kl_archive_file *f = &c->files[i];

        if (f->sum == 0) {
            f->newest_ms = f->until_ms;
            f->from_ms =
                i + 1 == c->files_n && f->until_ms < c->start_ms ? f->until_ms : c->start_ms;
        }
    }
}

static void note_cluster_ends(struct kl_archive_catalog *catalog)
{
    uint64_t end_ms = 0;

    for (size_t i = 0; i < catalog->n; i++) {
        struct kl_archive_chain *c = &catalog->chains[i];

        if (i == 0 || strcmp(c->cluster, c[-1].cluster) != 0) {
            const struct kl_archive_chain *newest = kl_archive_newest(catalog, c->cluster);

            end_ms = newest == NULL ? 0 : newest->files[newest->files_n - 1].newest_ms;
        }
        c->cluster_end_ms = end_ms;
    }
}

void kl_archive_catalog_sort(struct kl_archive_catalog *catalog)
{
    if (catalog->n == 0) {
        return;
    }
    for (size_t i = 0; i < catalog->n; i++) {
        struct kl_archive_chain *c = &catalog->chains[i];

        if (c->files_n != 0) {
            qsort(c->files, c->files_n, sizeof *c->files, by_number);
        }
        drop_interrupted_uploads(c);
        complete_old_names(c);
        while (c->usable_n < c->files_n && is_usable(c, &c->files[c->usable_n])) {
            c->usable_n++;
        }
    }
    /* The first sort brings the chains of each cluster together. */
    qsort(catalog->chains, catalog->n, sizeof *catalog->chains, by_age);
    note_cluster_ends(catalog);
    qsort(catalog->chains, catalog->n, sizeof *catalog->chains, by_age);
}

struct folder_listing {
    struct kl_archive_catalog *catalog;
    const char *folder;
};

static void add_in_folder(void *arg, const char *name, uint64_t bytes)
{
    const struct folder_listing *l = arg;
    char path[3 * KL_ARCHIVE_NAME_LEN];

    (void)snprintf(path, sizeof path, "%s/%s", l->folder, name);
    kl_archive_catalog_add(l->catalog, path, bytes);
}

bool kl_archive_catalog_add_chain(struct kl_archive_catalog *catalog, const char *destination,
                                  const char *folder, struct kl_why *why)
{
    struct folder_listing listing = {catalog, folder};

    return kl_destination_list_folder(destination, folder, add_in_folder, &listing, why) &&
           (!catalog->no_memory || kl_explain(why, "out of memory"));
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

struct nesting {
    const char *destination;
    const struct kl_archive_catalog *catalog;
    unsigned folders_n;
    bool found;
    struct kl_why *why;
};

static void look_for_cluster(void *arg, const char *name, uint64_t bytes)
{
    struct nesting *n = arg;

    (void)bytes;
    if (strncmp(name, KL_ARCHIVE_CLUSTER_PREFIX, AT_CLUSTER) != 0 || strlen(name) != AT_START) {
        return;
    }
    n->found = n->found || n->catalog->n == 0;
    for (size_t i = 0; i < n->catalog->n; i++) {
        n->found = n->found || strncmp(name, n->catalog->chains[i].folder.text, AT_START) == 0;
    }
}

static void look_into(void *arg, const char *name, uint64_t bytes)
{
    struct nesting *n = arg;
    struct kl_why ignored; /* A folder such as lost+found cannot be read. */

    (void)bytes;
    if (n->found || name[0] == '\0' || name[strlen(name) - 1] != '/' ||
        ++n->folders_n > NESTED_FOLDERS_MAX) {
        return;
    }
    if (kl_destination_list_folder(n->destination, name, look_for_cluster, n, &ignored) &&
        n->found) {
        (void)kl_explain(n->why,
                         "%s holds another copy of the archive in its subfolder %s, which may be "
                         "newer; give that folder, or move it away",
                         n->destination, name);
    }
}

bool kl_archive_is_not_nested(const char *destination, const struct kl_archive_catalog *catalog,
                              struct kl_why *why)
{
    struct nesting n = {.destination = destination, .catalog = catalog, .why = why};

    return kl_destination_list_folder(destination, "", look_into, &n, why) && !n.found;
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

const struct kl_archive_chain *kl_archive_newest(const struct kl_archive_catalog *catalog,
                                                 const char *cluster)
{
    const struct kl_archive_chain *newest = NULL;
    uint64_t newest_ms = 1;

    for (size_t i = 0; i < catalog->n; i++) {
        const struct kl_archive_chain *c = &catalog->chains[i];
        const size_t n = strcmp(c->cluster, cluster) == 0 ? c->files_n : 0;

        /* Two archivers can number one chain differently, so the last file need not be the latest. */
        for (size_t k = 0; k < n; k++) {
            if (c->files[k].cluster_ms >= newest_ms) {
                newest = c;
                newest_ms = c->files[k].cluster_ms;
            }
        }
    }
    return newest;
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
    return missing_number(chain) != 0
               ? kl_explain(why, "%s/%08llu-*" KL_ARCHIVE_FILE_ENDING " is missing",
                            chain->folder.text, (unsigned long long)missing_number(chain))
               : explain_size(chain, kl_archive_file_name(next).text, next->found_bytes,
                              next->bytes, why);
}

bool kl_archive_ends_cleanly(const struct kl_archive_chain *chain, struct kl_why *why)
{
    return chain->incomplete.number == 0 ||
           kl_explain(why, "%s/%s is truncated or still being uploaded, and is ignored",
                      chain->folder.text, kl_archive_file_name(&chain->incomplete).text);
}
