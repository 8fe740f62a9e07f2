/* Implements the states of a link; see link_trust.h. */
#include "server/raft/group/link_trust.h"

enum {
    FAILURES_MAX = 5, /* limits the delay to 16 times late_us */
    /* These are multiples of late_us. */
    FORGET_AFTER = 32, /* a link that stays reliable for this long loses its failures */
    PROBING_FOR = 3,
    FAILING_FOR = 4,
    CUT_AFTER = 5, /* a hung connection has been replaced by then */
};

static enum kl_link_state next_state(const struct kl_link_trust *link, uint64_t now_us,
                                     uint64_t late_us)
{
    const uint64_t delay_us = link->failures <= 1 ? 0 : late_us << (link->failures - 1);

    if (link->echoed_us + late_us < now_us) {
        return KL_LINK_LATE;
    }
    switch (link->state) {
    case KL_LINK_LATE:
        return delay_us == 0 ? KL_LINK_PROBING : KL_LINK_WAITING;
    case KL_LINK_WAITING:
        return now_us >= link->since_us + delay_us ? KL_LINK_PROBING : KL_LINK_WAITING;
    case KL_LINK_PROBING:
        if (link->probe_echoed_us >= link->since_us) {
            return KL_LINK_RELIABLE;
        }
        return now_us >= link->since_us + PROBING_FOR * late_us ? KL_LINK_WAITING : KL_LINK_PROBING;
    case KL_LINK_RELIABLE:
        break;
    }
    return KL_LINK_RELIABLE;
}

bool kl_link_trust_step(struct kl_link_trust *link, uint64_t now_us, uint64_t late_us)
{
    const enum kl_link_state next = next_state(link, now_us, late_us);
    const bool fails =
        next == KL_LINK_LATE || (next == KL_LINK_WAITING && link->state == KL_LINK_PROBING);

    if (link->state == KL_LINK_RELIABLE && now_us >= link->since_us + FORGET_AFTER * late_us) {
        link->failures = 0;
    }
    if (next != link->state) {
        link->failures += fails && link->failures < FAILURES_MAX;
        link->state = next;
        link->since_us = now_us;
    }
    /* The probe is repeated, because the bulk connection may return later than the other one. */
    if (next == KL_LINK_PROBING &&
        (link->probed_us < link->since_us || now_us >= link->probed_us + late_us)) {
        link->probed_us = now_us;
        return true;
    }
    return false;
}

bool kl_link_trust_is_failing(const struct kl_link_trust *link, uint64_t now_us, uint64_t late_us)
{
    return link->state == KL_LINK_LATE ||
           (link->state == KL_LINK_WAITING && now_us < link->since_us + FAILING_FOR * late_us);
}

bool kl_link_trust_flaps(const struct kl_link_trust *link, uint64_t now_us, uint64_t late_us)
{
    return link->failures > 1 && link->state != KL_LINK_RELIABLE &&
           (link->state != KL_LINK_LATE || now_us < link->since_us + CUT_AFTER * late_us);
}
