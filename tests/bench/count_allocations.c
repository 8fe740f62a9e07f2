/*
 * Counts the heap allocations of a process, for tests/bench/allocations, which preloads this file.
 * The counter is the first 8 bytes of the file that ALLOCATIONS_FILE names, so that another process
 * can read it at any time. It needs glibc, and a program without sanitizers.
 */
#include <fcntl.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

void *glibc_malloc(size_t size) __asm__("__libc_malloc");
void *glibc_calloc(size_t n, size_t size) __asm__("__libc_calloc");
void *glibc_realloc(void *old, size_t size) __asm__("__libc_realloc");

static _Atomic uint64_t before_mapping;
static _Atomic uint64_t *counter = &before_mapping;

__attribute__((constructor)) static void map_counter(void)
{
    const char *path = getenv("ALLOCATIONS_FILE");
    const int fd = path == NULL ? -1 : open(path, O_RDWR);
    void *mapped = mmap(NULL, sizeof *counter, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);

    if (mapped == MAP_FAILED) {
        abort();
    }
    counter = mapped;
    (void)close(fd);
}

void *malloc(size_t size)
{
    atomic_fetch_add(counter, 1);
    return glibc_malloc(size);
}

void *calloc(size_t n, size_t size)
{
    atomic_fetch_add(counter, 1);
    return glibc_calloc(n, size);
}

void *realloc(void *old, size_t size)
{
    atomic_fetch_add(counter, 1);
    return glibc_realloc(old, size);
}
