/* Decides when a damaged cluster must serve, and measures how long it did not (see damage.h). */
#include "tests/drills/damage.h"

void damage_add(struct damage *to, const struct damage *more)
{
    for (unsigned harm = 0; harm < HARMS; harm++) {
        to->of[harm] |= more->of[harm];
    }
}

unsigned damage_stopped(const struct damage *d)
{
    return d->of[HARM_KILLED] | d->of[HARM_PAUSED] | d->of[HARM_MACHINE_PAUSED] |
           d->of[HARM_DISK_HUNG] | d->of[HARM_DISK_FULL];
}

static bool sites_reach(const struct damage *d, unsigned a, unsigned b)
{
    const unsigned broken = d->of[HARM_CUT] | d->of[HARM_LONG_DELAY] | d->of[HARM_HEAVY_LOSS] |
                            d->of[HARM_NARROW] | d->of[HARM_NO_JUMBO] | d->of[HARM_NO_LARGE];

    return a == b || (broken & (WIRE(a, b) | WIRE(b, a))) == 0;
}

static bool all_reach(const struct damage *d, unsigned nodes)
{
    for (unsigned a = 0; a < SITE_NODES; a++) {
        for (unsigned b = 0; b < a; b++) {
            if ((nodes >> a & nodes >> b & 1) != 0 &&
                !sites_reach(d, site_of_node(a), site_of_node(b))) {
                return false;
            }
        }
    }
    return true;
}

struct drill_phase damage_phase(const struct damage *d, uint64_t from_us)
{
    const unsigned unfit = damage_stopped(d) | d->of[HARM_NO_VOTE] | d->of[HARM_STARTING];
    struct drill_phase p = {.from_us = from_us, .split = !sites_reach(d, SITE_WEST, SITE_EAST)};

    for (unsigned nodes = 0; nodes < 1u << SITE_NODES && !p.majority; nodes++) {
        p.majority = __builtin_popcount(nodes) > SITE_NODES / 2 && (nodes & unfit) == 0 &&
                     all_reach(d, nodes);
    }
    return p;
}

/* Returns the first answer after a time, or until_us if that is earlier. Advances *at. */
static uint64_t next_answer(const struct drill_answers *a, size_t *at, uint64_t after_us,
                            uint64_t until_us)
{
    while (*at < a->n && a->at_us[*at] <= after_us) {
        ++*at;
    }
    return *at < a->n && a->at_us[*at] < until_us ? a->at_us[*at] : until_us;
}

uint64_t damage_outage_ms(const struct drill_phase *phases, size_t n, uint64_t ended_us,
                          const struct drill_answers *own, const struct drill_answers *other)
{
    uint64_t since_us = phases[0].from_us;
    uint64_t longest_us = 0;
    size_t own_at = 0;
    size_t other_at = 0;

    for (size_t i = 0; i < n; i++) {
        const uint64_t until_us = i + 1 < n ? phases[i + 1].from_us : ended_us;

        if (!phases[i].majority) {
            since_us = until_us;
            continue;
        }
        for (uint64_t now_us = phases[i].from_us; now_us < until_us;) {
            const uint64_t next_us = next_answer(own, &own_at, now_us, until_us);

            now_us = phases[i].split ? next_answer(other, &other_at, now_us, next_us) : next_us;
            longest_us = now_us - since_us > longest_us ? now_us - since_us : longest_us;
            since_us = now_us < until_us ? now_us : since_us;
        }
    }
    return longest_us / 1000;
}
