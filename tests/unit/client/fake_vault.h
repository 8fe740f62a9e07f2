/*
 * Provides a scripted node that has one vault with numbered secrets ("s0", "s1" and so on) and an
 * event feed. The value of a secret is the number of its version. A test can hold the replies to
 * reads back, so that it decides the order of a race.
 */
#ifndef FAKE_VAULT_H
#define FAKE_VAULT_H

#include "tests/unit/client/fake.h"

#include <unistd.h>

/* Waits until the condition holds, and fails the test after WAIT_MS. */
#define AWAIT(condition)                                                                           \
    do {                                                                                           \
        for (const uint64_t until_ms = test_now_ms() + WAIT_MS;; (void)usleep(1000)) {             \
            if (condition) {                                                                       \
                break;                                                                             \
            }                                                                                      \
            CHECK(test_now_ms() < until_ms);                                                       \
        }                                                                                          \
    } while (0)

enum { VAULT_SECRETS = 600, VAULT_EVENTS_MAX = 4096, VAULT_HELD_MAX = 4096 };

struct vault_held { /* a call without a reply */
    struct fake_call call;
    Kluis__V1__EventListRequest *wait; /* NULL for a read */
    unsigned secret, version;          /* what the read has found */
};

struct fake_vault {
    struct fake node;
    atomic_uint versions[VAULT_SECRETS]; /* starting at 1 */
    atomic_int
        statuses[VAULT_SECRETS]; /* the result of a read; KL_FORBIDDEN refuses its filter too */
    atomic_int status;           /* the result of every call, unless it is KL_OK */
    atomic_int feed_status;      /* the result of every call for events, likewise */
    atomic_uint value_len;       /* pads the values with zeros to this length */
    atomic_bool holds_reads, holds_writes;
    atomic_bool polls; /* The feed does not wait, as in a stale read. */
    atomic_uint reads, feed_calls;
    atomic_uint waiting; /* the number of filters in the last call that waits; 0 after its reply */

    pthread_mutex_t lock;
    struct {
        unsigned secret, version;
        const char *type;
    } events[VAULT_EVENTS_MAX];
    unsigned events_n, oldest;
    struct vault_held held[VAULT_HELD_MAX];
    unsigned held_n;
};

struct fake_vault *vault_start(void);
void vault_stop(struct fake_vault *v);
/* Adds a version to a secret, with its event. */
void vault_rotate(struct fake_vault *v, unsigned secret);
void vault_delete(struct fake_vault *v, unsigned secret);
/* Makes all positions invalid. */
void vault_lose_events(struct fake_vault *v);
/* Ends the waits for events, so that they are judged by the current settings. */
void vault_wake(struct fake_vault *v);
/* Answers the reads that were held, with the versions that they found on arrival. */
void vault_release(struct fake_vault *v);

#endif
