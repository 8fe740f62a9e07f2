/*
 * Measures the cost of the purge scheduler when many objects are deleted. It fills one group's
 * state with 1,000 deleted objects and another time with OBJECTS, with deadlines spread over a
 * week. It then queries for due purges when there are none, and purges some objects on time. It
 * prints times and ratios; a ratio of 1 means that the cost does not depend on the number of stored
 * objects.
 *
 *   due [OBJECTS]     1,000,000; half a GiB below $TMPDIR
 */
#include "server/core/level.h"
#include "tests/lib/due_work.h"
#include "tests/unit/core/world.h"

#include <time.h>

enum { FEW = 1000, OF_ENTRY = 100, LOOKS = 20000, PURGED = 500, VAULT = 1 };
enum { CACHE_BYTES = 32 << 20 };
static const uint64_t day_ms = 86400000;
static const uint64_t week_ms = 7 * UINT64_C(86400000); /* as long as each is kept */

struct cost {
    double look_us, purge_us;
};

static double now_us(void)
{
    struct timespec t;

    (void)clock_gettime(CLOCK_MONOTONIC, &t);
    return (double)t.tv_sec * 1e6 + (double)t.tv_nsec / 1e3;
}

/* Between the deletes of OF_ENTRY objects and the next ones: the last are deleted just before the first are due. */
static uint64_t step_ms(unsigned n)
{
    return week_ms / (n / OF_ENTRY + 1);
}

static void fill(struct world *w, unsigned n)
{
    char name[32];

    CHECK_EQ(world_apply(w, group_init(day_ms)), KL_OK);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    CHECK_EQ(world_apply(w, vault_create("vault", VAULT)), KL_OK);
    for (unsigned i = 0; i < n; i++) {
        (void)snprintf(name, sizeof name, "object-%u", i);
        world_add(w, object_set("vault", VAULT, name, 2 + 2 * i, 3 + 2 * i));
        world_add(w, object_delete("vault", name));
        if (i % OF_ENTRY == OF_ENTRY - 1) {
            world_commit(w);
            w->now += step_ms(n);
        }
    }
}

static double look_us(struct world *w)
{
    struct kl_buf command = KL_BUF(KL_COMMAND_MAX);
    const double start = now_us();
    uint64_t next = 0;

    for (unsigned i = 0; i < LOOKS; i++) {
        CHECK_STATUS(find_due_work(&w->view, w->now, &command, &next), KL_NOT_FOUND);
    }
    kl_buf_wipe(&command);
    return (now_us() - start) / LOOKS;
}

/* Of each object, when its time has come, with all that is left of it. */
static double purge_us(struct world *w, uint64_t first_due_ms, unsigned n)
{
    const size_t before = world_count(w, 'p');
    double start;
    double took;

    start = now_us();
    for (unsigned i = 0; i < PURGED / OF_ENTRY; i++) {
        w->now = first_due_ms + i * step_ms(n);
        (void)world_work(w);
    }
    took = now_us() - start;
    CHECK_EQ(before - world_count(w, 'p'), PURGED);
    return took / PURGED;
}

static struct cost measure(unsigned n)
{
    static const struct kl_bytes all = {NULL, 0};
    struct kl_kv *kv = NULL;
    struct world w;
    struct cost c;
    uint64_t begun_ms;
    char dir[1024];
    char err[512];

    (void)snprintf(dir, sizeof dir, "%s/%u", test_dir(), n);
    CHECK_OK(kl_kv_leveldb_open(dir, CACHE_BYTES, &kv, err, sizeof err));
    world_init_on(&w, kv);
    begun_ms = w.now;
    fill(&w, n);
    /* Else a few would be read from memory, and many from files. */
    CHECK_OK(kl_kv_compact(kv, all, all));
    c.look_us = look_us(&w);
    c.purge_us = purge_us(&w, begun_ms + week_ms, n);
    printf("%8u deleted: a look when nothing is due %.1f us, a purge on time %.1f us\n", n,
           c.look_us, c.purge_us);
    (void)fflush(stdout);
    world_done(&w);
    return c;
}

static void compare(void **state)
{
    const unsigned n = *(const unsigned *)*state;
    const struct cost few = measure(FEW);
    const struct cost many = measure(n);

    printf("%u / %d deleted: a look %.2f, a purge %.2f\n", n, FEW, many.look_us / few.look_us,
           many.purge_us / few.purge_us);
}

int main(int argc, char **argv)
{
    unsigned n = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 1000000;
    const struct CMUnitTest tests[] = {cmocka_unit_test_prestate(compare, &n)};

    if (argc > 2 || n < FEW || n % OF_ENTRY != 0) {
        (void)fprintf(stderr, "usage: due [OBJECTS]   1,000 or more, by hundreds\n");
        return 2;
    }
    return cmocka_run_group_tests(tests, NULL, NULL) == 0 ? 0 : 1;
}
