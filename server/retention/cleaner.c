/* Decides when a group's expired records are removed; see cleaner.h. */
#include "server/retention/cleaner.h"

#include "server/core/calendar.h"

/* These limits keep the cost of a round independent of the size of the store. */
enum { ROUND_COMMANDS_MAX = 1024, ROUND_VAULTS_MAX = 256 };

static void begin_round(struct kl_cleaner *c, const struct kl_clock *clock, uint64_t term)
{
    /* Another leader may have stamped entries with an earlier time than this node had noted. */
    const bool continues = term == c->term && c->began_ms > KL_CLOCK_SKEW_MS;

    c->before_ms = continues ? c->began_ms - KL_CLOCK_SKEW_MS : 0;
    c->commands = continues ? ROUND_COMMANDS_MAX : 0;
    c->vaults.budget = ROUND_VAULTS_MAX;
    c->term = term;
    c->began_ms = kl_clock_wall_ms(clock);
    c->began_us = kl_clock_mono_us(clock);
}

bool kl_cleaner_is_due(struct kl_cleaner *c, const struct kl_clock *clock, uint64_t term)
{
    if (c->began_ms == 0 || term != c->term ||
        kl_clock_mono_us(clock) - c->began_us >= KL_CLEANER_ROUND_MS * UINT64_C(1000)) {
        begin_round(c, clock, term);
    }
    return c->commands != 0;
}

enum kl_status kl_cleaner_next(struct kl_cleaner *c, const struct kl_view *view,
                               struct kl_buf *command)
{
    enum kl_status st = kl_core_expired(view, c->before_ms, command);

    if (st == KL_NOT_FOUND) {
        /* These requests expire in calendar time. Waiting for both times is safe if one is wrong. */
        const uint64_t calendar_ms = kl_core_calendar_ms(view, c->before_ms);
        const uint64_t before_ms = calendar_ms < c->before_ms ? calendar_ms : c->before_ms;

        st = kl_core_expired_approvals(view, before_ms, &c->vaults, command);
    }
    c->commands = st == KL_OK ? c->commands - 1 : 0;
    return st;
}
