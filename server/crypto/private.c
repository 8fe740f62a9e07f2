/* Installs the allocators through which OpenSSL and jansson use private memory. */
#include "server/crypto/private.h"

#include "common/alloc.h"
#include "common/limits.h"
#include "server/crypto/arena.h"
#include "server/crypto/memory.h"

#include <jansson.h>
#include <openssl/crypto.h>
#include <stdalign.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

enum {
    SMALLEST = 32, /* Size of the smallest block: half a cache line. */
    LARGEST =
        /* Larger blocks come from the normal heap. Only scrypt needs them, and it wipes them
         * itself. */
    1024 * 1024
};

struct json_block {
    size_t size;
    bool in_arena;
    alignas(max_align_t) char data[];
};

static _Thread_local unsigned entered;
static _Thread_local bool ran_out;
static _Thread_local struct kl_arena *json_arena;
static bool ready;

/* ---- OpenSSL's memory ---- */

/* Allocates private memory from the arena, or from OpenSSL's secure heap if the arena is full or
 * the block is too large. */
static void *take_private(size_t n, const char *file, int line)
{
    void *p = n == 0 ? NULL : kl_arena_memory_take(n);

    p = p != NULL ? p : CRYPTO_secure_malloc(n, file, line);
    ran_out = ran_out || p == NULL;
    return p;
}

static void *take(size_t n, const char *file, int line)
{
    if (entered != 0 && n <= LARGEST) {
        return take_private(n, file, line);
    }
    return n == 0 ? NULL : kl_malloc(n);
}

static void give(void *p, const char *file, int line)
{
    if (kl_arena_memory_has(p)) {
        kl_arena_memory_give(p);
    } else if (CRYPTO_secure_allocated(p) != 0) {
        CRYPTO_secure_clear_free(p, CRYPTO_secure_actual_size(p), file, line);
    } else {
        kl_free(p);
    }
}

/* Implements realloc() for OpenSSL. A private block stays private, and a normal block stays
 * normal. */
static void *retake(void *p, size_t n, const char *file, int line)
{
    const bool mine = kl_arena_memory_has(p);
    size_t old;
    void *to;

    if (p == NULL) {
        return take(n, file, line);
    }
    if (n == 0) {
        give(p, file, line);
        return NULL;
    }
    if (!mine && CRYPTO_secure_allocated(p) == 0) {
        return kl_realloc(p, n);
    }
    old = mine ? kl_arena_memory_size(p) : CRYPTO_secure_actual_size(p);
    if (n <= old) {
        return p;
    }
    to = take_private(n, file, line);
    if (to != NULL) {
        memcpy(to, p, old);
        give(p, file, line);
    }
    return to;
}

void kl_json_use_arena(struct kl_arena *arena)
{
    json_arena = arena;
}

/* Allocates for jansson. JSON can contain keys and secrets, so each block is prefixed with its size
 * and wiped when it is freed. */
static void *take_json(size_t n)
{
    const bool in_arena = json_arena != NULL && entered == 0;
    struct json_block *block = n > SIZE_MAX / 2 ? NULL
                               : in_arena       ? kl_arena_alloc(json_arena, sizeof *block + n)
                                                : take(sizeof *block + n, __FILE__, __LINE__);

    if (block == NULL) {
        return NULL;
    }
    block->size = n;
    block->in_arena = in_arena;
    return block->data;
}

static void give_json(void *p)
{
    struct json_block *block =
        p == NULL ? NULL : (struct json_block *)((char *)p - offsetof(struct json_block, data));

    if (block != NULL && !block->in_arena) {
        kl_wipe(block->data, block->size);
        give(block, __FILE__, __LINE__);
    }
}

/* ---- the heap ---- */

#if defined(__SANITIZE_ADDRESS__) /* gcc */
#define WATCHED 1
#elif defined(__has_feature)
#if __has_feature(address_sanitizer) /* clang */
#define WATCHED 1
#endif
#endif

/* Registers private memory as a root for LeakSanitizer, which would otherwise report objects that
 * are referenced only from there. */
static void show_to_leak_checker(void)
{
#ifdef WATCHED
    void __lsan_register_root_region(const void *p, size_t n);
    char *in_heap = OPENSSL_secure_malloc(SMALLEST);
    char *in_arena = kl_arena_memory_take(SMALLEST);

    /* The regions' base addresses are unknown, so cover both sides of a block in each. Unreadable
     * pages are skipped. */
    __lsan_register_root_region(in_heap - KL_PRIVATE_HEAP, 2 * (size_t)KL_PRIVATE_HEAP);
    __lsan_register_root_region(in_arena - KL_PRIVATE_ARENA, 2 * (size_t)KL_PRIVATE_ARENA);
    OPENSSL_secure_free(in_heap);
    kl_arena_memory_give(in_arena);
#endif
}

static const char *set_up(void)
{
    int got;

    kl_key_memory_allow();
    if (CRYPTO_set_mem_functions(take, retake, give) != 1) {
        return "cannot protect private keys in memory: OpenSSL was used before its allocator could "
               "be replaced";
    }
    json_set_alloc_funcs(take_json, give_json);
    got = CRYPTO_secure_malloc_init(KL_PRIVATE_HEAP, SMALLEST);
    if (got == 0 || kl_arena_memory_init() != KL_OK) {
        return "cannot allocate the locked memory for private keys";
    }
    ready = true;
    show_to_leak_checker();
    return got == 1 && kl_arena_memory_is_locked() ? NULL
                                                   : "private keys may be swapped to disk; raise "
                                                     "the limit on locked memory (RLIMIT_MEMLOCK)";
}

static const char *private_weakness;

const char *kl_private_init(void)
{
    private_weakness = set_up();
    return private_weakness;
}

const char *kl_private_weakness(bool may_swap)
{
    return ready && !may_swap ? NULL : private_weakness;
}

void kl_private_enter(void)
{
    ran_out = ran_out && entered != 0;
    entered += ready;
}

void kl_private_leave(void)
{
    entered -= ready;
}

/* Frees a private block. If kl_private_init() was not called, the block came from OpenSSL. */
static void give_back(void *p)
{
    if (ready) {
        give(p, __FILE__, __LINE__);
    } else {
        OPENSSL_secure_free(p);
    }
}

void *kl_private_alloc(size_t n)
{
    void *p = take_private(n, __FILE__, __LINE__);

    if (p != NULL) {
        kl_wipe(p, n); /* kl_wipe() fills the block with zeros. */
    }
    return p;
}

enum kl_status kl_private_status(enum kl_status status)
{
    return status != KL_OK && ran_out ? KL_NO_MEMORY : status;
}

void kl_private_free(void *p, size_t n)
{
    if (p != NULL) {
        kl_wipe(p, n);
        give_back(p);
    }
}

static void *pb_alloc(void *ctx, size_t n)
{
    (void)ctx;
    return take_private(n, __FILE__, __LINE__);
}

static void pb_free(void *ctx, void *p)
{
    (void)ctx;
    give_back(p);
}

ProtobufCAllocator kl_private_allocator = {pb_alloc, pb_free, NULL};
