/*
 * Defines what the drill runner and kluis-drill-client agree on. The client of each site runs four
 * streams of calls: one for each combination of a protocol and a region's vault.
 */
#ifndef KL_STREAMS_H
#define KL_STREAMS_H

#include <stdint.h>

#define DRILL_DOMAIN "kluis.test"
/* The secret that a starting service reads from each vault, and its value. */
#define DRILL_STARTUP_NAME  "startup"
#define DRILL_STARTUP_VALUE "needed-to-start"
/* The secret that gets large values in a round with two faults. The histories leave it out. */
#define DRILL_BUNDLE_NAME "bundle"

enum drill_protocol { DRILL_RPC, DRILL_HTTPS, DRILL_PROTOCOLS };

enum {
    DRILL_VAULTS = 2, /* The vault of west and the vault of east, numbered like their sites. */
    DRILL_STREAMS = DRILL_PROTOCOLS * DRILL_VAULTS,
    /* A thread's client number is SITE * DRILL_CLIENT_NUMBERS + STREAM * DRILL_STREAM_NUMBERS plus
     * its position, from 1. */
    DRILL_CLIENT_NUMBERS = 1000,
    DRILL_STREAM_NUMBERS = 100,
    DRILL_HTTPS_PORT = 7443,
    DRILL_METRICS_PORT = 7402
};

/* The names of the secrets in east's vault begin with this, so that one history covers both vaults. */
#define DRILL_EAST_PREFIX "east-"

static inline unsigned drill_client_stream(uint64_t client)
{
    return (unsigned)(client % DRILL_CLIENT_NUMBERS / DRILL_STREAM_NUMBERS % DRILL_STREAMS);
}

static inline unsigned drill_stream_vault(unsigned stream)
{
    return stream % DRILL_VAULTS;
}

static inline enum drill_protocol drill_stream_protocol(unsigned stream)
{
    return (enum drill_protocol)(stream / DRILL_VAULTS);
}

static inline const char *drill_protocol_name(enum drill_protocol protocol)
{
    return protocol == DRILL_RPC ? "RPC" : "HTTPS";
}

#endif
