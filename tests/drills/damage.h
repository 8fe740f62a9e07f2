/*
 * Describes what faults do to a drill's cluster, and decides from that when it must serve. The
 * conditions are those of "Availability" in server/docs/guarantees.md.
 */
#ifndef KL_DAMAGE_H
#define KL_DAMAGE_H

#include "tests/drills/site.h"

/* The bit of the wire that carries packets from one site to another. */
#define WIRE(from, to) (1u << ((from)*SITES + (to)))

enum { WIRES = SITES * SITES, ALL_WIRES = (1u << WIRES) - 1 };

enum harm {
    /* These apply to nodes. */
    HARM_KILLED,
    HARM_PAUSED,         /* The process stops, while its clocks and its connections continue. */
    HARM_MACHINE_PAUSED, /* See pauses.h. */
    HARM_DISK_HUNG,
    HARM_DISK_FULL,
    HARM_DISK_SLOW,
    HARM_CLOCK,
    HARM_NO_VOTE, /* The node is leaving or joining its groups. */
    HARM_DNS_SILENT,
    HARM_DNS_FAILING,
    HARM_STARTING, /* The node started without DNS or on a slow disk, and that still lasts. */
    /* These apply to wires. */
    HARM_CUT,
    HARM_DELAY,
    HARM_LONG_DELAY,
    HARM_LOSS,
    HARM_HEAVY_LOSS,
    HARM_NARROW,
    HARM_NO_JUMBO, /* Full jumbo frames are dropped, while TLS handshakes pass. */
    HARM_NO_LARGE, /* The packets of TLS handshakes are dropped too. */
    HARMS
};

/* Has a bit mask of nodes or wires for each harm. */
struct damage {
    unsigned of[HARMS];
};

/* A period with constant damage. It lasts until the next one begins. */
struct drill_phase {
    uint64_t from_us;
    bool majority; /* Three healthy nodes reach each other. */
    bool split;    /* West and east do not reach each other, and neither do their clients. */
};

/* The sorted times at which some calls succeeded. */
struct drill_answers {
    uint64_t *at_us;
    size_t n;
};

void damage_add(struct damage *to, const struct damage *more);
/* Returns the bit mask of the nodes that are stopped or cannot write. */
unsigned damage_stopped(const struct damage *d);
struct drill_phase damage_phase(const struct damage *d, uint64_t from_us);

/* Returns the longest time in which a majority existed and a region's client got no answer. While
 * the regions are split, only one of them can be served, so the other region's answers count too. */
uint64_t damage_outage_ms(const struct drill_phase *phases, size_t n, uint64_t ended_us,
                          const struct drill_answers *own, const struct drill_answers *other);

#endif
