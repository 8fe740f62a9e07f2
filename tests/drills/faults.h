/* Lists the faults that a random run combines in pairs. pairs.c injects and repairs them. */
#ifndef KL_FAULTS_H
#define KL_FAULTS_H

#include "tests/drills/drill.h"

/* The state of a fault in one round. */
struct injection {
    const struct fault_kind *fault;
    struct damage damage; /* What the fault does at present. */
    bool working;         /* True while its procedure has steps left. */
    unsigned step;
    uint64_t due_us; /* The next step waits until this time. */
    uint64_t node_id;
};

enum fault_victim { VICTIM_AS_GIVEN, VICTIM_LEADER, VICTIM_ANY_NODE };

struct fault_kind {
    const char *name;
    struct damage damage;
    enum fault_victim victim; /* Limits the damage to one node, which the round's seed chooses. */
    /* Tries the next step of a procedure, and returns true after the last. It is called again and
     * again, if necessary also after the repair. `all` is the damage of both faults. May be NULL. */
    bool (*proceed)(struct drill *d, struct injection *in, const struct damage *all);
};

extern const struct fault_kind kl_faults[];
extern const size_t kl_faults_n;

/* Returns the faults of a round, from 1. Every fault occurs once before any occurs again. */
void faults_deal(uint64_t seed, unsigned round, const struct fault_kind *pair[2]);
/* Finds the two different faults in "NAME+NAME". Returns false if there are none. */
bool faults_parse(const char *text, const struct fault_kind *pair[2]);

#endif
