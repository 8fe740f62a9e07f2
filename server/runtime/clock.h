/*
 * Interfaces to clocks and randomness, which simulations and tests can replace. The real
 * implementations are the server's only callers of clock_gettime and RAND_bytes.
 */
#ifndef KL_CLOCK_H
#define KL_CLOCK_H

#include "common/status.h"

#include <stddef.h>
#include <stdint.h>

struct kl_clock {
    void *ctx;
    /* Returns monotonic microseconds (CLOCK_BOOTTIME), which never jump. */
    uint64_t (*mono_us)(void *ctx);
    uint64_t (*wall_ms)(void *ctx); /* Returns Unix milliseconds, which may jump. */
};

static inline uint64_t kl_clock_mono_us(const struct kl_clock *clock)
{
    return clock->mono_us(clock->ctx);
}

static inline uint64_t kl_clock_wall_ms(const struct kl_clock *clock)
{
    return clock->wall_ms(clock->ctx);
}

struct kl_entropy {
    void *ctx;
    /* Fills out with n random bytes. Returns KL_OK or KL_CRYPTO. */
    enum kl_status (*fill)(void *ctx, uint8_t *out, size_t n);
};

extern const struct kl_clock kl_real_clock;

/*
 * kl_real_entropy uses OpenSSL's private generator. It is safe from any thread and after a fork,
 * and never returns the same bytes twice.
 * One call of the generator costs as much as encrypting a small value, and a write needs several
 * ids and nonces. Requests of up to KL_ENTROPY_STOCKED_MAX bytes are therefore served from a
 * per-thread buffer that was filled in advance. The buffer is wiped as it is used, excluded from
 * core dumps and zeroed in a child process. Ids and nonces are public, so generating them early
 * loses no secrecy and does not make repeats more likely. Keys are longer, so each is generated on
 * request and is never buffered.
 */
#define KL_ENTROPY_STOCKED_MAX 16
extern const struct kl_entropy kl_real_entropy;

#endif
