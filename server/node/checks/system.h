/*
 * Finds the system calls that a node needs, and that the kernel, an emulator or a sandbox refuses.
 * The libraries would report a misleading cause for most of them, or abort.
 */
#ifndef KL_NODE_CHECKS_SYSTEM_H
#define KL_NODE_CHECKS_SYSTEM_H

#include "common/status.h"

#include <stddef.h>

/* Returns KL_UNAVAILABLE if calls are refused, with a message in `why` that names all of them. */
KL_MUST_USE enum kl_status kl_system_check(char *why, size_t why_len);

#endif
