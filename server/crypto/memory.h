/*
 * Key memory: whole pages that are locked against swapping, excluded from core dumps, zeroed in a
 * forked child, and wiped before they are freed.
 */
#ifndef KL_CRYPTO_MEMORY_H
#define KL_CRYPTO_MEMORY_H

#include "common/status.h"

#include <stdbool.h>
#include <stddef.h>

/* Allocates n > 0 zeroed bytes of key memory. If RLIMIT_MEMLOCK is too low, the pages are not
 * locked but are still excluded from dumps; kl_crypto_harden() warns about that. Fails with
 * KL_NO_MEMORY. */
KL_MUST_USE enum kl_status kl_key_memory_new(size_t n, void **out);
/* Locks memory from kl_key_memory_new(), which has already tried to. Returns false if the limit on
 * locked memory prevents it. */
bool kl_key_memory_lock(const void *p, size_t n);
/* Raises the soft limit on locked memory to the hard limit. */
void kl_key_memory_allow(void);
/* Wipes and frees key memory. n is the size passed to kl_key_memory_new(); p may be NULL. */
void kl_key_memory_free(void *p, size_t n);

/* Repeats kl_crypto_harden(). Memory that cannot be locked counts only if the machine may swap. */
const char *kl_crypto_weakness(bool may_swap);

#endif
