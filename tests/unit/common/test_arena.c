/* Tests the arena of common/arena.h. */
#include "common/alloc.h"
#include "common/arena.h"
#include "tests/lib/test.h"

#include "rpc.pb-c.h"

#include <malloc.h>
#include <stdalign.h>
#include <stdlib.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#endif

enum { LARGE = 100000 };
static const char secret[] = "plaintext";

/* A heap that counts its blocks, and fails the test if one is freed with the secret in it. */
static size_t blocks;

static void *counted_alloc(void *ctx, size_t n)
{
    (void)ctx;
    blocks++;
    return calloc(1, n);
}

static void checked_free(void *ctx, void *p)
{
    (void)ctx;
    blocks--;
    CHECK(memmem(p, malloc_usable_size(p), secret, strlen(secret)) == NULL);
    free(p);
}

static void begin(struct kl_arena *a)
{
    static const struct kl_heap heap = {.alloc = counted_alloc, .free = checked_free};

    blocks = 0;
    kl_alloc_use(&heap);
    kl_arena_init(a);
}

static void end(struct kl_arena *a)
{
    kl_arena_done(a);
    kl_alloc_use(NULL);
    CHECK_EQ(blocks, 0);
}

/* Memory of any size comes zeroed and aligned, and is wiped before it returns to the heap. */
TEST(arena, wipes_everything)
{
    struct kl_buf buf = KL_BUF(LARGE);
    struct kl_arena a;

    begin(&a);
    for (size_t size = sizeof secret; size < LARGE; size += size / 8) {
        char *p = kl_arena_alloc(&a, size);

        CHECK((uintptr_t)p % alignof(max_align_t) == 0 && p[0] == 0 && p[size - 1] == 0);
        memcpy(p + size - sizeof secret, secret, sizeof secret);
    }
    CHECK_OK(kl_buf_put(&buf, secret, sizeof secret));
    CHECK_MEM(kl_arena_take(&a, &buf).data, secret, sizeof secret);
    CHECK_EQ(buf.len, 0);
    end(&a);
}

static void count_release(void *count)
{
    ++*(unsigned *)count;
}

/* A loop that rewinds keeps what was there before, and needs no more memory than one round. */
TEST(arena, rewinding_bounds_a_loop)
{
    unsigned released = 0;
    struct kl_arena_mark mark;
    struct kl_arena a;
    const char *kept;

    begin(&a);
    kept = kl_arena_text(&a, secret);
    mark = kl_arena_mark(&a);
    for (unsigned i = 0; i < 100; i++) {
        for (unsigned k = 0; k < 50 * i; k++) {
            CHECK_STR(kl_arena_text(&a, secret), secret);
        }
        CHECK(kl_arena_alloc(&a, LARGE) != NULL);
        CHECK_OK(kl_arena_defer(&a, count_release, &released));
        kl_arena_rewind(&a, mark);
        CHECK_EQ(blocks, 1);
        CHECK_EQ(released, i + 1);
    }
    kl_arena_discard(&a, memcpy(kl_arena_alloc(&a, LARGE), secret, sizeof secret));
    kl_arena_discard(&a, kept);
    CHECK_EQ(blocks, 1);
    CHECK_STR(kept, secret);
    end(&a);
}

/* A failure is remembered until the next reset, and a cleanup that cannot be kept runs at once. */
TEST(arena, remembers_a_failure)
{
    unsigned released = 0;
    struct kl_arena a;

    begin(&a);
    CHECK(kl_arena_array(&a, SIZE_MAX / 2, 4) == NULL && a.no_memory);
    CHECK(kl_arena_alloc(&a, SIZE_MAX) == NULL);
    CHECK(kl_arena_alloc(&a, 0) != NULL && a.no_memory);
    kl_arena_reset(&a);
    CHECK(!a.no_memory);
    kl_alloc_fail_at(1);
    CHECK_STR(kl_arena_text(&a, secret), "");
    CHECK(a.no_memory);
    kl_alloc_fail_at(1);
    CHECK_STATUS(kl_arena_defer(&a, count_release, &released), KL_NO_MEMORY);
    end(&a);
    CHECK_EQ(released, 1);
}

/* A clone shares nothing with its source, and is either whole or NULL. */
TEST(arena, clones_deeply)
{
    char text[] = "plaintext";
    Kluis__V1__Tag tag = KLUIS__V1__TAG__INIT;
    Kluis__V1__Tag *tags[] = {&tag, &tag};
    Kluis__V1__SecretSetRequest request = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const Kluis__V1__SecretSetRequest *copy = NULL;
    struct kl_arena a;

    request.name = tag.value = text;
    request.vault = NULL;
    request.value = kl_pb_data(kl_bytes_str(text));
    request.tags = tags;
    request.n_tags = 2;
    begin(&a);
    for (unsigned long n = 1; copy == NULL; n++) {
        kl_arena_reset(&a);
        kl_alloc_fail_at(n);
        copy = kl_arena_clone(&a, &request.base);
        CHECK_EQ(copy == NULL, kl_alloc_failed());
    }
    kl_alloc_fail_at(0);
    kl_wipe(text, sizeof text);
    kl_wipe(tags, sizeof tags);
    CHECK_STR(copy->vault, "");
    CHECK_STR(copy->name, secret);
    CHECK_STR(copy->tags[1]->value, secret);
    CHECK_MEM(copy->value.data, secret, strlen(secret));
    end(&a);
}

#ifdef __SANITIZE_ADDRESS__
/* AddressSanitizer reports the bytes on both sides of an allocation, and all after a rewind. */
TEST(arena, shows_overruns_to_the_sanitizer)
{
    struct kl_arena a;

    begin(&a);
    for (size_t size = 1; size < 5000; size++) {
        const struct kl_arena_mark mark = kl_arena_mark(&a);
        char *p = kl_arena_alloc(&a, size);

        CHECK(kl_arena_alloc(&a, 1) != NULL);
        CHECK(__asan_region_is_poisoned(p, size) == NULL);
        CHECK(__asan_address_is_poisoned(p - 1) && __asan_address_is_poisoned(p + size));
        if (size % 3 == 0) {
            kl_arena_rewind(&a, mark);
            CHECK(__asan_address_is_poisoned(p));
        }
    }
    end(&a);
}
#endif
