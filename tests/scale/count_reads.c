/*
 * Counts the records that a process reads from LevelDB, for test_growth.py, which preloads this
 * file. The counter is the first 8 bytes of the file that READS_FILE names. It sees every record
 * of a scan, but no get that the store's own cache answers.
 */
#include <dlfcn.h>
#include <fcntl.h>
#include <leveldb/c.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#define EXPORT __attribute__((visibility("default")))

static _Atomic uint64_t *counter;
static __typeof__(leveldb_get) *real_get;
static __typeof__(leveldb_iter_key) *real_key;

__attribute__((constructor)) static void map_counter(void)
{
    const char *path = getenv("READS_FILE");
    const int fd = path == NULL ? -1 : open(path, O_RDWR | O_CLOEXEC);
    void *mapped = mmap(NULL, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    if (mapped == MAP_FAILED) {
        abort();
    }
    counter = mapped;
    (void)close(fd);
    *(void **)&real_get = dlsym(RTLD_NEXT, "leveldb_get");
    *(void **)&real_key = dlsym(RTLD_NEXT, "leveldb_iter_key");
}

EXPORT char *leveldb_get(leveldb_t *db, const leveldb_readoptions_t *options, const char *key,
                         size_t keylen, size_t *vallen, char **errptr)
{
    atomic_fetch_add(counter, 1);
    return real_get(db, options, key, keylen, vallen, errptr);
}

EXPORT const char *leveldb_iter_key(const leveldb_iterator_t *iterator, size_t *klen)
{
    atomic_fetch_add(counter, 1);
    return real_key(iterator, klen);
}
