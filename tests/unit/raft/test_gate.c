/* Tests the gate, which counts the readers of a group's store. */
#include "common/alloc.h"
#include "server/raft/group/impl.h"
#include "tests/lib/test.h"

#include <pthread.h>

enum { ATTEMPTS = 5000000 };

struct reader {
    struct kl_group *group;
    unsigned admitted;
    _Atomic bool done;
};

static void *try_to_enter(void *arg)
{
    struct reader *r = arg;

    for (unsigned i = 0; i < ATTEMPTS; i++) {
        r->admitted += kl_group_gate_enter(r->group);
    }
    atomic_store(&r->done, true);
    return NULL;
}

/* Installing a snapshot asserts that the gate is still empty, while clients try to read. */
TEST(gate, refused_readers_are_never_counted)
{
    struct reader r = {.group = kl_calloc(1, sizeof *r.group)};
    pthread_t thread;
    bool empty = true;

    CHECK(r.group != NULL);
    kl_group_gate_shut(r.group);
    CHECK_EQ(pthread_create(&thread, NULL, try_to_enter, &r), 0);
    while (empty && !atomic_load(&r.done)) {
        empty = kl_group_gate_empty(r.group);
    }
    CHECK_EQ(pthread_join(thread, NULL), 0);
    kl_free(r.group);
    CHECK(empty);
    CHECK_EQ(r.admitted, 0);
}
