/*
 * Helpers for tests of LevelDB stores: opening a store, and small file systems that can be filled.
 */
#ifndef KL_STORE_DISK_H
#define KL_STORE_DISK_H

#include "server/store/kv.h"

/* Opens a store, and fails the test if that is not possible. */
struct kl_kv *disk_open(const char *dir);

/* Mounts a file system of `mb` MiB (one at a time), or skips the test with a message. */
const char *disk_small(unsigned mb);
void disk_drop(const char *disk);
/* disk_fill() uses up all but `left` bytes of the file system; disk_empty() frees them. */
void disk_fill(const char *disk, size_t left);
void disk_empty(const char *disk);

#endif
