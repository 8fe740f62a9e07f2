/*
 * The ledger records which secrets a vault must hold and which were purged from it, and compares a
 * vault with that record. Names are never used twice, so a purged name that is found again has been
 * resurrected. The ledger lasts as long as its cluster, so damage is also found many drills later.
 */
#ifndef KL_LEDGER_H
#define KL_LEDGER_H

#include "client/include/kluis.h"

enum { LEDGER_MAX = 1 << 20, LEDGER_NAME_LEN = 16, LEDGER_VALUE_LEN = 8192 };

enum ledger_state {
    LEDGER_UNKNOWN, /* A write to the name got no clear answer, so it may exist or not. */
    LEDGER_LIVE,
    LEDGER_PURGED
};

struct ledger {
    uint32_t n;                /* Entries are numbered from 0 to n - 1. */
    uint8_t state[LEDGER_MAX]; /* enum ledger_state */
};

struct ledger_findings {
    uint64_t lost;        /* Live secrets that are missing, deleted or have a wrong value. */
    uint64_t doubled;     /* Secrets that are listed twice or have more than one version. */
    uint64_t resurrected; /* Purged secrets that are listed, as live or as deleted. */
    char first[96];       /* Describes the first finding. */
};

/* How often a vault lists one entry's name, and what reading that secret returned. */
struct ledger_seen {
    uint8_t live, deleted, versions;
    bool value_matches;
};

void ledger_name(uint32_t entry, char name[LEDGER_NAME_LEN]);
/* Fills in the entry's value, which differs from that of all other entries and does not compress. */
void ledger_value(uint32_t entry, uint8_t value[LEDGER_VALUE_LEN]);

/* Adds the differences between the ledger and `seen`, which has one element for each entry. */
void ledger_compare(const struct ledger *l, const struct ledger_seen *seen,
                    struct ledger_findings *found);
/* Reads a vault and compares it. If a call fails, returns its status and adds no findings. An
 * emergency read may lack recent writes, and counts as a failure with KLUIS_UNAVAILABLE. */
enum kluis_status ledger_check(const struct ledger *l, struct kluis_client *client,
                               const char *vault, struct ledger_findings *found);

#endif
