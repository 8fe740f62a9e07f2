/*
 * Defines the control file of a library that makes the disks of a drill's nodes slow, or makes them
 * hang. The nodes load the library with LD_PRELOAD, so it works on any file system and in
 * containers. SLOW_DISK_VARIABLE names the cluster's directory, which holds the control file and
 * the data directories data1 to data5. The runner and the nodes map the file into memory.
 *
 * A slow disk delays each sync, including the synchronous appends to the Raft log. A hung disk
 * blocks these and all other writes until it is released. Reads continue, as they do from the page
 * cache.
 */
#ifndef KL_SLOW_DISK_H
#define KL_SLOW_DISK_H

#include <stdatomic.h>
#include <stddef.h>
#include <stdint.h>

#define SLOW_DISK_LIBRARY  "libkluis-slow-disk.so"
#define SLOW_DISK_VARIABLE "KLUIS_SLOW_DISKS"
#define SLOW_DISK_FILE     "slow-disks"
#define SLOW_DISK_HUNG     UINT32_MAX

enum { SLOW_DISKS = 5 };

struct slow_disks {
    _Atomic uint32_t delay_ms[SLOW_DISKS]; /* Set by the runner; may be SLOW_DISK_HUNG. */
    _Atomic uint32_t delayed[SLOW_DISKS];  /* The nodes count the delayed operations here. */
};

/* Maps a control file into a process that has loaded the library. Returns NULL if there is none. */
void *slow_disk_map(const char *name, size_t len);

#endif
