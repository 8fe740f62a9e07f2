/*
 * Records the event feed of a drill's vault, and compares it with the clients' history. A feed file
 * has one line for each event of a secret of the streams:
 *
 *   KIND NAME VERSION POSITION
 *
 * KIND is the operation that causes the event, as in tests/lib/history.h, or else the event's type.
 * VERSION is "-" after a purge.
 */
#ifndef KL_FEED_H
#define KL_FEED_H

#include "client/include/kluis.h"
#include "tests/lib/history.h"

enum { FEED_TEXT = 200, FEED_PATH_LEN = 300 };

struct feed_reader {
    struct kluis_client *client;
    const char *vault;
    FILE *out;
    char position[FEED_TEXT]; /* Empty at the start of the feed. */
};

struct feed_findings {
    uint64_t events;
    char first[FEED_TEXT]; /* Describes the first violation; empty if there is none. */
};

/* Returns the path of the feed file that goes with a history file. */
const char *feed_path(const char *history, unsigned vault, char path[FEED_PATH_LEN]);

/* Appends all events after the reader's position, and waits up to wait_ms for the first. If the
 * cluster rejects the position, it appends a line that says so, which fails the checks below. */
enum kluis_status feed_read(struct feed_reader *r, unsigned wait_ms);

/* Checks that the complete feed of a vault has each acknowledged change once, in an order that the
 * times of the calls allow. Any other event needs a call whose outcome is unknown. */
void feed_check(const struct kl_history *h, unsigned vault, FILE *feed,
                struct feed_findings *found);
/* Checks that a reader that followed the feed during the faults got the complete feed's lines, at
 * least up to the last set that was acknowledged before ended_us. */
void feed_check_follower(const struct kl_history *h, uint64_t ended_us, FILE *feed, FILE *followed,
                         struct feed_findings *found);

#endif
