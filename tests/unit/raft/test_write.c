/* Tests how callers share a group's queue of proposals. */
#include "tests/unit/raft/lab.h"

#include <stdlib.h>
#include <string.h>

struct waiting {
    struct kl_proposal p;
    uint64_t index;
};

static void done(struct kl_proposal *p, enum kl_status status, uint64_t index,
                 struct kl_bytes result)
{
    (void)result;
    CHECK_OK(status);
    ((struct waiting *)p)->index = index;
}

static bool is_done(struct lab *lab, void *arg)
{
    (void)lab;
    return ((struct waiting *)arg)->index != 0;
}

static enum kl_status propose(struct kl_group *g, struct waiting *w, uint64_t caller)
{
    enum kl_status st;

    *w = (struct waiting){.p = {.command = KL_BUF(16), .caller = caller, .done = done}};
    CHECK_OK(kl_buf_put(&w->p.command, "\xff", 1));
    st = kl_group_propose(g, &w->p);
    if (st != KL_OK) {
        kl_buf_wipe(&w->p.command);
    }
    return st;
}

/* A writer that queues all it can neither blocks nor delays another one, and keeps its order. */
TEST(write, a_busy_writer_leaves_room)
{
    struct waiting *busy = calloc(KL_PROPOSALS_QUEUED_MAX + 1, sizeof *busy);
    struct lab *lab = lab_new();
    struct waiting quiet, own;
    struct kl_group *g;

    lab_start(lab, 3, 3);
    lab_init_group(lab);
    g = lab->nodes[lab_leader(lab)].group;
    for (unsigned round = 0; round < 2; round++) {
        size_t n = 0;

        while (propose(g, &busy[n], 7) == KL_OK) {
            n++;
        }
        CHECK(n > KL_PROPOSALS_QUEUED_MAX / 2);
        CHECK_OK(propose(g, &quiet, 8));
        CHECK_OK(propose(g, &own, 0));
        CHECK(lab_run_until(lab, is_done, &busy[n - 1], 20000));
        CHECK_EQ(quiet.index, busy[0].index);
        CHECK_EQ(own.index, busy[0].index);
        for (size_t i = 1; i < n; i++) {
            CHECK(busy[i - 1].index <= busy[i].index);
        }
    }
    lab_free(lab);
    free(busy);
}
