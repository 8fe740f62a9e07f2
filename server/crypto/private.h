/*
 * Private memory holds users' private keys while they are in use. It is locked and excluded from
 * core dumps. OpenSSL puts only part of a key in its secure heap and uses the normal heap for
 * intermediate values. This module therefore replaces the allocators of OpenSSL and jansson:
 * everything that a thread allocates through them between kl_private_enter() and kl_private_leave()
 * is private.
 */
#ifndef KL_CRYPTO_PRIVATE_H
#define KL_CRYPTO_PRIVATE_H

#include "common/arena.h"

#include <protobuf-c/protobuf-c.h>
#include <stddef.h>

/* Sets up private memory. Call it once, before OpenSSL is used and before any thread is started.
 * Returns NULL on success, or a warning to log about the protection that is missing. */
const char *kl_private_init(void);
/* Returns the result of that call again. Unlocked memory counts only if the machine may swap. */
const char *kl_private_weakness(bool may_swap);

/* Begin and end a section in which this thread allocates private memory. Sections may nest. Both do
 * nothing unless kl_private_init() was called, as in tools and tests. */
void kl_private_enter(void);
void kl_private_leave(void);

/* Makes jansson allocate from an arena on this thread, until this is called with NULL. The values
 * must still be released, and before the arena is. Private memory takes precedence. */
void kl_json_use_arena(struct kl_arena *arena);

/* Allocates n > 0 zeroed bytes of private memory, or returns NULL. */
void *kl_private_alloc(size_t n);
/* Wipes and frees n bytes of private memory. p may be NULL. */
void kl_private_free(void *p, size_t n);
/* A protobuf allocator for private memory. A message unpacked with it must be freed with it. */
extern ProtobufCAllocator kl_private_allocator;
/* Turns a failure into KL_NO_MEMORY if this thread ran out of private memory since
 * kl_private_enter(), because OpenSSL then reports misleading errors about the key. Returns any
 * other status unchanged. */
enum kl_status kl_private_status(enum kl_status status);

#endif
