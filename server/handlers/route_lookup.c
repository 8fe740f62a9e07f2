/* Finds the route of a method path in the table of routes.c. */
#include "server/handlers/plan.h"

#include "common/hash.h"

#include <string.h>

static size_t hash(const char *method)
{
    return kl_hash(KL_HASH_START, method, strlen(method));
}

/*
 * The size of the hash table that maps method paths to routes. Each thread builds its own table on
 * first use; that is cheap, and threads then share no mutable state.
 */
enum { SLOTS = 512 };
_Static_assert(SLOTS >= 2 * UINT8_MAX, "the route hash table must stay at most half full");

static void fill_slots(uint8_t slots[SLOTS])
{
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);

    memset(slots, 0, SLOTS);
    for (size_t i = 0; i < n; i++) {
        size_t at = hash(routes[i].method) % SLOTS;

        while (slots[at] != 0) {
            at = (at + 1) % SLOTS;
        }
        slots[at] = (uint8_t)(i + 1);
    }
}

const struct kl_route *kl_route_find(const char *method)
{
    static _Thread_local uint8_t slots[SLOTS];
    static _Thread_local bool filled;
    size_t n = 0;
    const struct kl_route *routes = kl_routes(&n);
    size_t at = hash(method) % SLOTS;

    if (!filled) {
        fill_slots(slots);
        filled = true;
    }
    for (; slots[at] != 0; at = (at + 1) % SLOTS) {
        if (strcmp(routes[slots[at] - 1].method, method) == 0) {
            return &routes[slots[at] - 1];
        }
    }
    return NULL;
}
