/* Hides the pauses of a machine from the clocks of its node (see pauses.h). */
#include "tests/cluster/clocks/clock_shift.h"
#include "tests/drills/pauses.h"
#include "tests/drills/slow_disk.h"

#include <string.h>

static const struct paused_clocks *clocks; /* NULL if the process is not a node of a drill. */
static unsigned node;
static int64_t before_start_us; /* The pauses of the node's earlier processes. */

/* The C library passes the program's arguments to a constructor. */
__attribute__((constructor)) static void find_node(int argc, char **argv)
{
    const char *name = argc == 3 ? strrchr(argv[2], '/') : NULL;

    if (name == NULL || name[1] != 'n' || name[2] < '1' || name[2] > '0' + PAUSES_NODES) {
        return;
    }
    node = (unsigned)(name[2] - '1');
    clocks = slow_disk_map(PAUSES_FILE, sizeof *clocks);
    before_start_us = clocks == NULL ? 0 : clocks->paused_us[node];
}

int64_t clock_shift_us(clockid_t id)
{
    if (clocks == NULL) {
        return 0;
    }
    return id == CLOCK_REALTIME ? -clocks->behind_us[node]
                                : before_start_us - clocks->paused_us[node];
}
