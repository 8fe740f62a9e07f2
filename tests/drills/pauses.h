/*
 * Pauses the machines of a drill's nodes, as a hypervisor does for a snapshot. The process stops,
 * the packets of all other machines are lost, and afterwards none of its clocks shows the pause.
 *
 * The nodes' clocks come from the library that slow_disk.h describes, which maps a second control
 * file from the same directory. A node finds its number in the name of its configuration file.
 */
#ifndef KL_PAUSES_H
#define KL_PAUSES_H

#include <stdatomic.h>
#include <stdint.h>

#define PAUSES_FILE "paused-clocks"

enum { PAUSES_NODES = 5 };

struct paused_clocks {
    _Atomic int64_t paused_us[PAUSES_NODES]; /* The sum of all pauses of each machine. */
    _Atomic int64_t behind_us[PAUSES_NODES]; /* The part that its wall clock still lacks. */
};

struct drill;

/* Takes the mapped control file of this process's cluster. */
void pauses_use(struct paused_clocks *clocks);
/* Pauses the running nodes in the bit mask, and resumes the others. Machines that resume together
 * at first hear only each other and the runner, so its requests arrive before any news of a peer. */
void pauses_set(struct drill *d, unsigned nodes);
/* Corrects the wall clocks, as a time service does some time after a pause. */
void pauses_correct_clocks(void);

#endif
