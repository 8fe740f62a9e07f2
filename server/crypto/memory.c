/* Allocates locked memory for keys, and hardens the process against core dumps and tracing. */
#include "server/crypto/memory.h"

#include "common/alloc.h"
#include "server/crypto/keyring/keyring.h"

#include <assert.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <unistd.h>

/* The locked memory that a node needs: a seal and two keyrings, because a new keyring is opened
 * before the old one is freed. */
enum { LOCKED_WANTED = 256 << 10 };

static size_t whole_pages(size_t n)
{
    size_t page = (size_t)sysconf(_SC_PAGESIZE);

    return (n + page - 1) / page * page;
}

bool kl_key_memory_lock(const void *p, size_t n)
{
    /* Prefer mlock2(), which locks pages only when they are touched. Old kernels have only
     * mlock(). */
    return mlock2(p, whole_pages(n), MLOCK_ONFAULT) == 0 || mlock(p, whole_pages(n)) == 0;
}

enum kl_status kl_key_memory_new(size_t n, void **out)
{
    size_t len = whole_pages(n);
    void *p;

    assert(n > 0);
    p = mmap(NULL, len, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED) {
        return KL_NO_MEMORY;
    }
    /* All three are best effort: old kernels and small limits refuse some of them. */
    (void)kl_key_memory_lock(p, n);
    (void)madvise(p, len, MADV_DONTDUMP);
    (void)madvise(p, len, MADV_WIPEONFORK);
    *out = p;
    return KL_OK;
}

void kl_key_memory_free(void *p, size_t n)
{
    if (p != NULL) {
        kl_wipe(p, n);
        (void)munmap(p, whole_pages(n));
    }
}

void kl_key_memory_allow(void)
{
    struct rlimit limit;

    if (getrlimit(RLIMIT_MEMLOCK, &limit) == 0 && limit.rlim_cur < limit.rlim_max) {
        limit.rlim_cur = limit.rlim_max;
        (void)setrlimit(RLIMIT_MEMLOCK, &limit);
    }
}

static bool lock_limit_suffices(void)
{
    void *p;
    bool ok;

    kl_key_memory_allow();
    p = mmap(NULL, LOCKED_WANTED, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    if (p == MAP_FAILED) {
        return false;
    }
    /* A trial is more reliable than reading the limit, which does not apply to root. */
    ok = mlock(p, LOCKED_WANTED) == 0;
    (void)munmap(p, LOCKED_WANTED);
    return ok;
}

const char *kl_crypto_weakness(bool may_swap)
{
    static const char *const texts[] = {
        NULL,
        "core dumps could not be turned off",
        "other processes may be able to trace this process",
        "core dumps could not be turned off; other processes may be able to trace this process",
        "key memory may be swapped to disk; raise the limit on locked memory (RLIMIT_MEMLOCK)",
        "core dumps could not be turned off; key memory may be swapped (RLIMIT_MEMLOCK)",
        "other processes may be able to trace this process; key memory may be swapped "
        "(RLIMIT_MEMLOCK)",
        "core dumps could not be turned off; other processes may be able to trace this process; "
        "key memory may be swapped (RLIMIT_MEMLOCK)",
    };
    unsigned lacking = 0;

    if (setrlimit(RLIMIT_CORE, &(struct rlimit){0, 0}) != 0) {
        lacking |= 1u;
    }
    /* This also prevents core dumps that are piped to a program, which RLIMIT_CORE does not. */
    if (prctl(PR_SET_DUMPABLE, 0, 0, 0, 0) != 0) {
        lacking |= 2u;
    }
    if (may_swap && !lock_limit_suffices()) {
        lacking |= 4u;
    }
    return texts[lacking];
}

const char *kl_crypto_harden(void)
{
    return kl_crypto_weakness(true);
}
