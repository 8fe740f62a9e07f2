/* Hands out the due lifetime actions or scheduled backups of a group; see due_queue.h. */
#include "server/retention/due_queue.h"

#include "server/core/calendar.h"

/* Backups and lifetime actions share one index, so each pass walks over the backlog of the other
 * kind. The pause between passes grows with that backlog, which keeps the cost per second flat. */
enum { REST_PER_OTHER_MS = 1, REST_MAX_MS = 30000 };

struct visit {
    struct kl_due_queue *q;
    kl_due_fn fn;
    void *arg;
    bool taken;
};

static bool visit(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    struct visit *v = arg;

    if ((due->kind == KL_KIND_VAULT) != v->q->backups) {
        v->q->others++;
        return true;
    }
    /* The item may fail without changing the state, so another pass must follow. */
    v->q->quiet_ms = 0;
    v->taken = !v->fn(v->arg, due_ms, due);
    return !v->taken;
}

static void begin_pass(struct kl_due_queue *q, uint64_t now_us, uint64_t now_ms, uint64_t applied)
{
    q->passing = true;
    q->scan = (struct kl_action_scan){.until_ms = now_ms};
    q->begun_us = now_us;
    q->applied = applied;
    q->others = 0;
    q->quiet_ms = UINT64_MAX;
}

static void end_pass(struct kl_due_queue *q, bool complete)
{
    const uint64_t others_ms = q->others * REST_PER_OTHER_MS;
    const uint64_t rest_ms = others_ms < REST_MAX_MS ? others_ms : REST_MAX_MS;

    q->passing = false;
    q->rest_us = q->begun_us + (rest_ms > q->period_ms ? rest_ms : q->period_ms) * 1000;
    q->quiet_ms = complete && q->quiet_ms != 0 && !q->scan.deferred ? q->scan.next_ms : 0;
}

bool kl_due_queue_next(struct kl_due_queue *q, struct kl_group *group, kl_due_fn fn, void *arg)
{
    const uint64_t now_us = q->clock->mono_us(q->clock->ctx);
    struct visit v = {.q = q, .fn = fn, .arg = arg};
    struct kl_read read;
    uint64_t time_ms, now_ms;

    if ((!q->passing && now_us < q->rest_us) || kl_group_read_local(group, &read) != KL_OK) {
        return false;
    }
    time_ms = kl_clock_wall_ms(q->clock);
    now_ms = kl_core_calendar_ms(&read.view, time_ms);
    /* A pass must not hand out items early after the clock was set back. */
    if (q->passing ? now_ms < q->scan.until_ms
                   : read.applied != q->applied || now_ms >= q->quiet_ms) {
        begin_pass(q, now_us, now_ms, read.applied);
    }
    if (q->passing) {
        const enum kl_status st = kl_core_actions_on(&read.view, time_ms, &q->scan, visit, &v);

        if (!v.taken) {
            end_pass(q, st == KL_OK);
        }
    }
    kl_group_read_local_end(group, &read);
    return v.taken;
}
