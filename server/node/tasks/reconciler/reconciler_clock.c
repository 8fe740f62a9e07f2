/* Keeps what each group stores about the time up to date; see server/core/calendar.h. */
#include "server/node/tasks/reconciler/reconciler_parts.h"

#include "common/alloc.h"
#include "server/core/calendar.h"

#include <stdlib.h>

enum { IDLE_MS = 3600000 }; /* The longest time without an entry in the metadata group's log. */

/* Writes an entry that changes nothing. After a restart of all nodes, the age of the last entry is
 * taken for the length of the outage. */
static void propose_sign_of_life(struct kl_group_work *w)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__Collect nothing = KLUIS__LOG__COLLECT__INIT;

    nothing.budget = 1;
    command.op_case = KLUIS__LOG__COMMAND__OP_COLLECT;
    command.collect = &nothing;
    (void)kl_reconciler_propose(w, &command, NULL, NULL);
}

static bool lag_is_outdated(const Kluis__Store__AppliedRecord *applied,
                            const struct kl_clock_view *clock)
{
    /* The stored lag of a group whose last entry is ahead of this node's time is judged later. */
    if (applied->time_ms > clock->time_ms + KL_CLOCK_AGREE_MS) {
        return false;
    }
    /* The margins differ, so that a lag near the limit is not written again in every round. */
    if (applied->lag_ms == 0) {
        return llabs(clock->lag_ms) > KL_CLOCK_AGREE_MS + KL_CLOCK_ASK_MS;
    }
    return kl_calendar_at(applied, clock->time_ms) == clock->time_ms ||
           llabs(applied->lag_ms - clock->lag_ms) > KL_CLOCK_AGREE_MS / 2;
}

void kl_reconcile_clock(struct kl_group_work *w, const struct kl_view *view)
{
    const struct kl_task_env *env = w->reconciler->o.env;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ClockUpdate update = KLUIS__LOG__CLOCK_UPDATE__INIT;
    Kluis__Store__AppliedRecord *applied = NULL;
    struct kl_clock_state state;
    struct kl_clock_view clock;

    if (env->calendar == NULL) {
        return;
    }
    env->view->clock(env->view->ctx, &clock);
    if (clock.time_ms == 0 || kl_core_clock(view, &state) != KL_OK ||
        kl_core_applied(view, NULL, &applied) != KL_OK) {
        return;
    }
    update.calendar_ms = clock.calendar_ms;
    update.begin_grace = state.restored_ms != 0 && clock.settled;
    command.op_case = KLUIS__LOG__COMMAND__OP_CLOCK_UPDATE;
    command.clock_update = &update;
    if (update.begin_grace || lag_is_outdated(applied, &clock)) {
        (void)kl_reconciler_propose(w, &command, NULL, NULL);
    } else if (w->id == 0 && clock.time_ms > applied->time_ms + IDLE_MS) {
        propose_sign_of_life(w);
    }
    kl_pb_wipe_free(&applied->base, &kl_pb_allocator);
}
