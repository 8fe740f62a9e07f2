/*
 * Schedules and carries out the deliveries to webhooks; see webhooks.h.
 *
 * The task's thread looks at a group's webhooks in rounds: after the group has applied an entry, or
 * when a retry is due. It queues the webhooks that have a backlog, and proposes their cursors. It
 * looks only at the buckets of vaults (assignment_index.h) that have changed or are due.
 * Sender threads, which start when they are first needed, take webhooks from the queue. A webhook
 * has one sender at a time, which keeps its events in order.
 */
#include "server/node/tasks/webhooks/webhooks.h"

#include "common/fetch/allow_list.h"
#include "server/config/config.h"
#include "server/node/tasks/webhooks/webhook_post.h"
#include "server/node/tasks/webhooks/webhook_queue.h"
#include "server/raft/group/assignment_index.h"
#include "server/rpc/dispatch.h"
#include "server/runtime/log.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>

enum {
    POLL_US = 200000,      /* The interval at which the task looks for applied entries. */
    PAUSE_FACTOR = 10,     /* The pause after a group's round is this many times its duration. */
    PAUSE_US = 5000000,    /* This limits the pause, because a stalled disk can prolong a round. */
    STORE_US = 1000000,    /* The shortest interval between two proposals of one cursor. */
    PROPOSE_US = 10000000, /* The time within which a cursor must be proposed. */
    RECOUNT_US = 5000000,  /* The backlog of a waiting webhook is counted at this interval. */
    COUNT_MAX = 1000,      /* The metrics count this many events of each webhook. */
    BATCH_MAX = 100,       /* A sender takes the next webhook after this many events, */
    BATCH_US = 1000000,    /* or after this time. */
    RETRY_MAX_S = 300,
    TEST_REPLY_MS = 500, /* A test ends this long before its call, to leave time for the reply. */
};

/* The leader's state of one webhook. */
struct entry {
    struct kl_send_job job; /* Must be first. The owner's lock guards it. */
    struct kl_webhooks *owner;
    uint16_t group;
    uint8_t vault_id[KL_ID_LEN], item_id[KL_ID_LEN];
    char name[KL_OBJECT_NAME_MAX + 1]; /* In lower case, as in the index. */
    char vault[KL_VAULT_NAME_MAX + 1];
    atomic_bool cancel;
    struct kl_proposal proposal;

    /* The owner's lock guards the remaining members. */
    struct entry *next; /* In its bucket's list, or in the list of retired entries. */
    bool sending;       /* The entry is in a queue, or a sender has it. */
    bool storing;       /* `proposal` is in progress. */
    struct kl_webhook_progress progress;
    struct kl_backlog backlog;
    uint64_t retry_us, store_us, recount_us; /* When each of these may happen next. */
};

struct test {
    struct kl_send_job job; /* Must be first. */
    uint8_t vault_id[KL_ID_LEN];
    struct kl_webhook_test *request;
    kl_group_done_fn done;
    void *arg;
};

struct bucket {
    struct entry *entries; /* In the order of the index. */
    uint64_t due_us;       /* When a round must visit the bucket even if it has not changed. */
};

struct group_state {
    struct bucket *buckets; /* KL_VAULT_BUCKETS of them; NULL unless this node leads the group. */
    uint64_t applied;       /* The log index that the last round saw. */
    uint64_t read;          /* The state that it read includes at least this log index. */
    uint64_t due_us;        /* When a round is needed even if no entry was applied. */
    uint64_t pause_us;      /* No round starts before this time. */
    enum kl_status status;  /* The result of the last round. */
};

struct kl_webhooks {
    const struct kl_task_env *env;
    struct kl_task *task;
    struct kl_dispatch *dispatch;
    struct kl_webhook_view view;
    atomic_bool stop;

    pthread_mutex_t lock; /* Guards the remaining members. */
    pthread_cond_t work;
    char destinations[KL_PATH_MAX];
    struct group_state groups[KL_GROUPS_MAX];
    struct entry *retired; /* Entries that are freed once no sender or proposal uses them. */
    struct kl_webhook_queue queue;
    pthread_t senders[KL_SENDERS_MAX];
    size_t senders_n;
    uint64_t delivered, failed, gaps;
};

static uint64_t least(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

/* Returns the group if this node leads it, and NULL otherwise. Sets *applied unless it is NULL. */
static struct kl_group *led_group(const struct kl_webhooks *s, uint16_t id, uint64_t *applied)
{
    struct kl_group *group = kl_env_replica(s->env, id);
    struct kl_group_status status;

    if (group == NULL || kl_group_withholds(group) || !kl_env_may_work(s->env, id)) {
        return NULL;
    }
    kl_group_status(group, &status);
    if (applied != NULL) {
        *applied = status.applied_index;
    }
    return status.ready ? group : NULL;
}

/* Asks for a round that looks at the webhook. The caller holds the lock. */
static void wake(struct kl_webhooks *s, const struct entry *e)
{
    struct group_state *g = &s->groups[e->group];

    if (g->buckets != NULL) {
        g->buckets[kl_vault_bucket(e->vault_id)].due_us = g->due_us = 0;
        kl_task_wake(s->task);
    }
}

/* Returns the group's entry after `e`, or its first if `e` is NULL. The caller holds the lock. */
static struct entry *next_entry(const struct group_state *g, const struct entry *e)
{
    struct entry *next = e == NULL ? NULL : e->next;

    for (unsigned i = e == NULL ? 0 : kl_vault_bucket(e->vault_id) + 1;
         next == NULL && g->buckets != NULL && i < KL_VAULT_BUCKETS; i++) {
        next = g->buckets[i].entries;
    }
    return next;
}

/* Finds the entry of a webhook, or returns NULL. The caller holds the lock. */
static struct entry *find(const struct group_state *g, const uint8_t *vault_id,
                          struct kl_bytes item_id)
{
    struct entry *e = g->buckets == NULL ? NULL : g->buckets[kl_vault_bucket(vault_id)].entries;

    while (e != NULL && !kl_bytes_eq(kl_bytes_of(e->item_id, KL_ID_LEN), item_id)) {
        e = e->next;
    }
    return e;
}

static bool allows(void *ctx, const char *url)
{
    struct kl_webhooks *s = ctx;
    char list[sizeof s->destinations];

    (void)pthread_mutex_lock(&s->lock);
    memcpy(list, s->destinations, sizeof list);
    (void)pthread_mutex_unlock(&s->lock);
    return kl_allow_list_has(list, url);
}

/* ---- senders ---- */

/* The events that a sender delivers in one turn. */
struct batch {
    struct kl_destination to;
    bool gap; /* The first event reports expired events. */
    size_t n;
    struct kl_webhook_event events[BATCH_MAX];
    enum kl_status st;
};

static bool add_event(void *arg, struct kl_event_place place, uint64_t time_ms,
                      const Kluis__Store__EventRecord *from)
{
    struct batch *b = arg;
    struct kl_webhook_event *to;

    if (b->n == BATCH_MAX) {
        return false;
    }
    to = &b->events[b->n++];
    *to = (struct kl_webhook_event){.place = place,
                                    .time_ms = time_ms,
                                    .kind = from->kind,
                                    .not_before_s = from->not_before_s,
                                    .expires_s = from->expires_s};
    to->skipped = from->type == KL_EVENT_VERSION_DISABLED || from->type == KL_EVENT_VERSION_ENABLED;
    (void)snprintf(to->name, sizeof to->name, "%s", from->name);
    if (from->version_id.len == KL_ID_LEN) {
        kl_hex_encode(from->version_id.data, KL_ID_LEN, to->version);
    }
    b->st = kl_event_type_name(from, to->type);
    return b->st == KL_OK;
}

static enum kl_status decrypt(void *arg, struct kl_keyring *ring)
{
    return kl_destination_decrypt(arg, ring);
}

/* Reads the events after the cursor. Returns KL_NOT_FOUND if the webhook is gone, or if this node
 * no longer leads its vault. */
static enum kl_status read_batch(const struct entry *e, struct kl_event_place cursor,
                                 struct batch *b)
{
    const struct kl_bytes vault_id = kl_bytes_of(e->vault_id, KL_ID_LEN);
    struct kl_group *group = led_group(e->owner, e->group, NULL);
    struct kl_backlog backlog = {.suspended = false};
    struct kl_read read;
    enum kl_status st;

    if (group == NULL || kl_group_read_local(group, &read) != KL_OK) {
        return KL_NOT_FOUND;
    }
    st = kl_core_webhook(&read.view, vault_id, e->name, &b->to.webhook);
    if (st == KL_OK && memcmp(b->to.webhook.record->item_id.data, e->item_id, KL_ID_LEN) != 0) {
        st = KL_NOT_FOUND;
    }
    st = st == KL_OK ? kl_core_backlog(&read.view, vault_id, cursor, 0, &backlog) : st;
    st = st == KL_OK && backlog.suspended ? KL_NOT_FOUND : st;
    b->gap = st == KL_OK && backlog.gap;
    if (b->gap) {
        b->events[b->n++] =
            (struct kl_webhook_event){.place = backlog.after,
                                      .time_ms = kl_clock_wall_ms(e->owner->env->clock),
                                      .type = KL_WEBHOOK_EVENTS_MISSED};
    }
    st = st == KL_OK ? kl_core_events(&read.view, vault_id, &backlog.after, BATCH_MAX,
                                      &backlog.more, add_event, b)
                     : st;
    kl_group_read_local_end(group, &read);
    st = st == KL_OK ? b->st : st;
    return st == KL_OK ? kl_dispatch_with_keyring(e->owner->dispatch, decrypt, &b->to) : st;
}

static bool post_if_allowed(struct kl_webhooks *s, const struct kl_webhook_post *post,
                            const struct kl_webhook_event *event, struct kl_webhook_answer *answer)
{
    if (allows(s, post->to->url)) {
        return kl_webhook_post(post, event, answer);
    }
    *answer = (struct kl_webhook_answer){.http_status = 0};
    (void)snprintf(answer->error, sizeof answer->error,
                   "the destination is not in webhook_destinations of node %" PRIu64,
                   s->env->view->node_id);
    return false;
}

static void note_success(struct entry *e, const struct kl_webhook_event *event, bool gap)
{
    struct kl_webhooks *s = e->owner;
    const uint64_t time_ms = kl_clock_wall_ms(s->env->clock);
    bool failed;

    (void)pthread_mutex_lock(&s->lock);
    failed = e->progress.failures != 0;
    e->progress = (struct kl_webhook_progress){
        .cursor = event->place,
        .delivered_ms = event->skipped ? e->progress.delivered_ms : time_ms,
        .gaps = e->progress.gaps + (gap ? 1 : 0)};
    e->recount_us = 0;
    s->delivered += event->skipped ? 0 : 1;
    s->gaps += gap ? 1 : 0;
    (void)pthread_mutex_unlock(&s->lock);
    if (gap) {
        kl_log(KL_LOG_WARN, "webhooks",
               "events expired before they could be delivered to a webhook vault=%s webhook=%s",
               e->vault, e->name);
    }
    if (failed) {
        kl_log(KL_LOG_INFO, "webhooks", "a webhook accepts events again vault=%s webhook=%s",
               e->vault, e->name);
    }
}

/* Schedules the retry. The pause starts at one second, and doubles with each failure. */
static void note_failure(struct entry *e, const struct kl_webhook_answer *answer)
{
    struct kl_webhooks *s = e->owner;
    const uint64_t time_ms = kl_clock_wall_ms(s->env->clock);
    uint64_t pause_s;
    bool first;

    (void)pthread_mutex_lock(&s->lock);
    first = e->progress.failures == 0;
    pause_s = UINT64_C(1) << least(e->progress.failures++, 16);
    pause_s = least(answer->retry_after_s > pause_s ? answer->retry_after_s : pause_s, RETRY_MAX_S);
    e->retry_us = kl_clock_mono_us(s->env->clock) + pause_s * 1000000;
    e->progress.retry_ms = time_ms + pause_s * 1000;
    memcpy(e->progress.error, answer->error, sizeof e->progress.error);
    s->failed++;
    (void)pthread_mutex_unlock(&s->lock);
    if (first) {
        kl_log(KL_LOG_WARN, "webhooks",
               "cannot deliver to a webhook; its events wait vault=%s webhook=%s why=\"%s\"",
               e->vault, e->name, answer->error);
    }
}

/* Delivers one batch, starting from the given progress. Blocks. */
static void deliver(struct entry *e, const struct kl_webhook_progress *from)
{
    struct kl_webhooks *s = e->owner;
    const uint64_t end_us = kl_clock_mono_us(s->env->clock) + BATCH_US;
    struct batch *b = kl_calloc(1, sizeof *b);
    struct kl_webhook_answer answer = {.http_status = 0};
    const enum kl_status st = b == NULL ? KL_NO_MEMORY : read_batch(e, from->cursor, b);

    if (st == KL_OK) {
        struct kl_webhook_post post = {s->env->view,           &b->to,
                                       kl_fetch_session_new(), &e->cancel,
                                       KL_WEBHOOK_TIMEOUT_MS,  from->failures};

        for (size_t i = 0;
             i < b->n && (i == 0 || kl_clock_mono_us(s->env->clock) < end_us) &&
             !atomic_load(&e->cancel) && led_group(s, e->group, NULL) != NULL &&
             (b->events[i].skipped || post_if_allowed(s, &post, &b->events[i], &answer));
             i++) {
            note_success(e, &b->events[i], b->gap && i == 0);
            post.failures = 0;
        }
        kl_fetch_session_free(post.session);
    } else if (st != KL_NOT_FOUND) {
        (void)snprintf(answer.error, sizeof answer.error, "cannot read the webhook's events: %s",
                       kl_status_info(st)->text);
    }
    if (answer.error[0] != '\0' && !atomic_load(&e->cancel)) {
        note_failure(e, &answer);
    }
    if (b != NULL) {
        kl_destination_done(&b->to);
        kl_free(b);
    }
}

/* Posts a test event and ends the call. A success also ends the pause of a failing webhook. The
 * caller holds the lock, which is released meanwhile. */
static void run_test(struct kl_webhooks *s, struct test *t)
{
    struct kl_webhook_test *r = t->request;
    const uint64_t start_us = kl_clock_mono_us(s->env->clock);
    const uint64_t left_ms = (r->deadline_us - least(r->deadline_us, start_us)) / 1000;
    const struct kl_webhook_event event = {.place = {start_us, 0},
                                           .time_ms = kl_clock_wall_ms(s->env->clock),
                                           .type = "Kluis.WebhookTest"};
    const struct kl_webhook_post post = {
        .node = s->env->view,
        .to = &r->to,
        .stop = &s->stop,
        .timeout_ms = (unsigned)least(left_ms - least(left_ms / 2, TEST_REPLY_MS) + 1,
                                      KL_WEBHOOK_TIMEOUT_MS)};

    (void)pthread_mutex_unlock(&s->lock);
    if (post_if_allowed(s, &post, &event, &r->answer)) {
        struct entry *e;

        (void)pthread_mutex_lock(&s->lock);
        e = find(&s->groups[r->group], t->job.vault_id, kl_pb_view(r->to.webhook.record->item_id));
        if (e != NULL) {
            e->retry_us = 0;
            wake(s, e);
        }
        (void)pthread_mutex_unlock(&s->lock);
    }
    t->done(t->arg, atomic_load(&s->stop) ? KL_UNAVAILABLE : KL_OK);
    (void)pthread_mutex_lock(&s->lock);
    kl_webhook_queue_finish(&s->queue, &t->job);
    kl_free(t);
}

/* Delivers to a webhook. The caller holds the lock, which is released meanwhile. */
static void serve_entry(struct kl_webhooks *s, struct entry *e)
{
    const struct kl_webhook_progress from = e->progress;

    (void)pthread_mutex_unlock(&s->lock);
    deliver(e, &from);
    (void)pthread_mutex_lock(&s->lock);
    kl_webhook_queue_finish(&s->queue, &e->job);
    e->sending = false;
    wake(s, e);
}

static void *run_sender(void *arg)
{
    struct kl_webhooks *s = arg;

    (void)pthread_mutex_lock(&s->lock);
    while (!atomic_load(&s->stop)) {
        struct kl_send_job *job = kl_webhook_queue_take(&s->queue);

        if (job == NULL) {
            (void)pthread_cond_wait(&s->work, &s->lock);
            continue;
        }
        (void)pthread_cond_signal(&s->work); /* The end of one job can admit two others. */
        if (job->kind == KL_SEND_TEST) {
            run_test(s, (struct test *)job);
        } else {
            serve_entry(s, (struct entry *)job);
        }
    }
    (void)pthread_mutex_unlock(&s->lock);
    return NULL;
}

/* Queues a job, and starts a sender if one is needed. The caller holds the lock. */
static enum kl_status enqueue(struct kl_webhooks *s, struct kl_send_job *job)
{
    if (atomic_load(&s->stop)) {
        return KL_UNAVAILABLE;
    }
    if (s->senders_n < least(s->queue.jobs_n + 1, KL_SENDERS_MAX) &&
        pthread_create(&s->senders[s->senders_n], NULL, run_sender, s) == 0) {
        s->senders_n++;
    }
    if (s->senders_n == 0) {
        return KL_NO_MEMORY;
    }
    (void)pthread_cond_signal(&s->work);
    return kl_webhook_queue_add(&s->queue, job) ? KL_OK : KL_EXHAUSTED;
}

/* ---- cursors ---- */

/* The next round compares the cursors again, so the outcome of the proposal does not matter. */
static void stored(struct kl_proposal *p, enum kl_status status, uint64_t index,
                   struct kl_bytes result)
{
    struct entry *e = p->arg;
    struct kl_webhooks *s = e->owner;

    (void)status;
    (void)index;
    (void)result;
    (void)pthread_mutex_lock(&s->lock);
    e->storing = false;
    (void)pthread_mutex_unlock(&s->lock);
}

/* Proposes the webhook with a new cursor. Apply refuses it if the webhook was deleted meanwhile, or
 * if a rotation has replaced its wrapped key. */
static void store_cursor(struct entry *e, struct kl_group *group, const struct kl_webhook *webhook,
                         const struct kl_webhook_progress *progress)
{
    Kluis__Item__Webhook value = *webhook->value;
    Kluis__Store__ItemRecord record = *webhook->record;
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    struct kl_webhook_change change;
    enum kl_status st;

    value.after_index = progress->cursor.index;
    value.after_n = progress->cursor.n;
    value.delivered_ms = progress->delivered_ms;
    value.gaps = progress->gaps;
    st = kl_pb_pack(&value.base, &packed);
    record.value = (ProtobufCBinaryData){packed.len, packed.ptr};
    kl_webhook_change(&change, webhook->vault, &record, record.item_id);
    e->proposal =
        (struct kl_proposal){.command = KL_BUF(KL_COMMAND_MAX),
                             .give_up_us = kl_clock_mono_us(e->owner->env->clock) + PROPOSE_US,
                             .upkeep = true,
                             .done = stored,
                             .arg = e};
    st = st == KL_OK ? kl_pb_pack(&change.command.base, &e->proposal.command) : st;
    st = st == KL_OK ? kl_group_propose(group, &e->proposal) : st;
    if (st != KL_OK) {
        kl_buf_wipe(&e->proposal.command);
        stored(&e->proposal, st, 0, kl_bytes_of(NULL, 0));
    }
    kl_buf_wipe(&packed);
}

/* ---- rounds ---- */

struct round {
    struct kl_webhooks *s;
    uint16_t id;
    struct kl_group *group;
    struct kl_read read;
    unsigned bucket;   /* The bucket that is being visited. */
    unsigned occupied; /* The buckets between that one and this one have no webhooks. */
    struct entry **at; /* The first entry of the bucket that the round has not passed yet. */
    uint64_t due_us;   /* When the next visit of the bucket is needed. */
};

/* Unlinks the entry at *at and cancels its delivery. The caller holds the lock. */
static void retire(struct kl_webhooks *s, struct entry **at)
{
    struct entry *e = *at;

    *at = e->next;
    atomic_store(&e->cancel, true);
    e->next = s->retired;
    s->retired = e;
}

/* Forgets the webhooks of a group. The caller holds the lock. */
static void retire_group(struct kl_webhooks *s, struct group_state *g)
{
    for (size_t i = 0; g->buckets != NULL && i < KL_VAULT_BUCKETS; i++) {
        while (g->buckets[i].entries != NULL) {
            retire(s, &g->buckets[i].entries);
        }
    }
    kl_free(g->buckets);
    g->buckets = NULL;
    g->due_us = 0;
}

/* Returns the entry of a webhook, or NULL if memory runs out. Retires the entries before it, whose
 * webhooks the index no longer lists. The caller holds the lock. */
static struct entry *advance_to(struct round *r, const char *name, const struct kl_webhook *webhook)
{
    const uint8_t *vault_id = webhook->vault->vault_id.data;
    const uint8_t *item_id = webhook->record->item_id.data;
    struct entry *e;

    while ((e = *r->at) != NULL && memcmp(e->item_id, item_id, KL_ID_LEN) != 0) {
        const int order = memcmp(e->vault_id, vault_id, KL_ID_LEN);

        if (order > 0 || (order == 0 && strcmp(e->name, name) > 0)) {
            e = NULL;
            break;
        }
        retire(r->s, r->at);
    }
    if (e == NULL && (e = kl_calloc(1, sizeof *e)) != NULL) {
        e->owner = r->s;
        e->group = r->id;
        memcpy(e->vault_id, vault_id, KL_ID_LEN);
        memcpy(e->item_id, item_id, KL_ID_LEN);
        (void)snprintf(e->name, sizeof e->name, "%s", name);
        (void)snprintf(e->vault, sizeof e->vault, "%s", webhook->vault->name);
        e->next = *r->at;
        *r->at = e;
    }
    r->at = e == NULL ? r->at : &e->next;
    return e;
}

static bool has_backlog(const struct entry *e)
{
    return e->backlog.count != 0 || e->backlog.gap;
}

/* Counts the webhook's backlog, queues it if a delivery is due, and stores its cursor. The caller
 * holds the lock, which is released meanwhile. */
static void examine(struct round *r, struct entry *e, const struct kl_webhook *webhook)
{
    const struct kl_webhook_progress saved = kl_webhook_stored_progress(webhook->value);
    const uint64_t now = kl_clock_mono_us(r->s->env->clock);
    const bool recount = !has_backlog(e) || now >= e->recount_us;
    struct kl_webhook_progress progress;
    struct kl_backlog backlog = e->backlog;
    enum kl_status st = KL_OK;
    bool unsaved;
    bool store;

    if (kl_place_is_before(e->progress.cursor, saved.cursor)) {
        e->progress = saved;
    }
    progress = e->progress;
    unsaved = kl_place_is_before(saved.cursor, progress.cursor);
    store = unsaved && !e->storing && now >= e->store_us;
    e->storing = e->storing || store;
    e->store_us = store ? now + STORE_US : e->store_us;
    e->recount_us = recount ? now + RECOUNT_US : e->recount_us;
    (void)pthread_mutex_unlock(&r->s->lock);
    if (store) {
        store_cursor(e, r->group, webhook, &progress);
    }
    if (recount) {
        st = kl_core_backlog(&r->read.view, kl_bytes_of(e->vault_id, KL_ID_LEN), progress.cursor,
                             COUNT_MAX, &backlog);
    }
    (void)pthread_mutex_lock(&r->s->lock);
    e->backlog = backlog;
    /* After a fault, the sender meets the same fault and reports it. */
    if ((has_backlog(e) || st != KL_OK) && !e->sending) {
        if (now >= e->retry_us) {
            e->job.kind = e->progress.failures == 0 ? KL_SEND_HEALTHY : KL_SEND_FAILING;
            e->job.vault_id = e->vault_id;
            e->sending = enqueue(r->s, &e->job) == KL_OK;
        }
        r->due_us = e->sending ? r->due_us : least(r->due_us, e->retry_us);
    }
    r->due_us = has_backlog(e) ? least(r->due_us, e->recount_us) : r->due_us;
    r->due_us = unsaved ? least(r->due_us, e->store_us) : r->due_us;
}

static bool visit_webhook(void *arg, struct kl_bytes vault_id, const char *name)
{
    struct round *r = arg;
    struct kl_webhook webhook;
    enum kl_status st;

    if (kl_vault_bucket(vault_id.ptr) != r->bucket) {
        r->occupied = kl_vault_bucket(vault_id.ptr);
        return false;
    }
    st = kl_core_webhook(&r->read.view, vault_id, name, &webhook);
    if (st == KL_OK) {
        struct entry *e;

        (void)pthread_mutex_lock(&r->s->lock);
        e = advance_to(r, name, &webhook);
        if (e != NULL) {
            examine(r, e, &webhook);
        }
        (void)pthread_mutex_unlock(&r->s->lock);
        st = e == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (st != KL_OK && st != KL_NOT_FOUND) {
        r->due_us = least(r->due_us, kl_clock_mono_us(r->s->env->clock) + RECOUNT_US);
    }
    kl_webhook_done(&webhook);
    return kl_task_continue(r->s->task);
}

/* Examines the webhooks of r->bucket. The caller holds the lock, which is released meanwhile. */
static enum kl_status visit_bucket(struct round *r, struct bucket *b)
{
    enum kl_status st = KL_OK;

    r->at = &b->entries;
    r->due_us = b->due_us = UINT64_MAX;
    if (r->bucket >= r->occupied) {
        struct kl_search search;
        const struct kl_view view = kl_search_webhooks(&search, &r->read, r->bucket);

        r->occupied = KL_VAULT_BUCKETS;
        (void)pthread_mutex_unlock(&r->s->lock);
        st = kl_core_webhooks(&view, visit_webhook, r);
        (void)pthread_mutex_lock(&r->s->lock);
    }
    if (st != KL_OK) {
        r->occupied = 0;
        r->due_us = kl_clock_mono_us(r->s->env->clock) + POLL_US;
    }
    b->due_us = least(b->due_us, r->due_us);
    while (*r->at != NULL) {
        retire(r->s, r->at);
    }
    return st;
}

/* Visits the buckets that have changed or are due. For a new leader, all of them are due. */
static enum kl_status visit_buckets(struct round *r, struct group_state *g, uint64_t now_us)
{
    enum kl_status st;

    (void)pthread_mutex_lock(&r->s->lock);
    g->buckets = g->buckets != NULL ? g->buckets : kl_calloc(KL_VAULT_BUCKETS, sizeof *g->buckets);
    st = g->buckets == NULL ? KL_NO_MEMORY : KL_OK;
    g->due_us = st == KL_OK ? UINT64_MAX : 0;
    for (r->bucket = 0; g->buckets != NULL && r->bucket < KL_VAULT_BUCKETS; r->bucket++) {
        struct bucket *b = &g->buckets[r->bucket];

        if (b->due_us <= now_us || kl_vault_bucket_changed(&r->read, r->bucket, g->read)) {
            st = kl_first_fault(st, visit_bucket(r, b));
        }
        g->due_us = least(g->due_us, b->due_us);
    }
    g->read = r->read.applied;
    (void)pthread_mutex_unlock(&r->s->lock);
    return st;
}

/* Runs a round of the group if one is needed. The caller holds the lock, which is released
 * meanwhile. */
static void visit_group(struct kl_webhooks *s, uint16_t id)
{
    struct group_state *g = &s->groups[id];
    struct round r = {.s = s, .id = id};
    const uint64_t start_us = kl_clock_mono_us(s->env->clock);
    uint64_t applied = 0;
    enum kl_status st = KL_NOT_LEADER;
    bool readable = false;

    (void)pthread_mutex_unlock(&s->lock);
    r.group = led_group(s, id, &applied);
    (void)pthread_mutex_lock(&s->lock);
    if (r.group != NULL) {
        uint64_t end_us;

        if (start_us < g->pause_us || (applied == g->applied && start_us < g->due_us)) {
            return;
        }
        g->applied = applied;
        (void)pthread_mutex_unlock(&s->lock);
        st = kl_group_read_local(r.group, &r.read);
        readable = st == KL_OK;
        if (readable) {
            st = visit_buckets(&r, g, start_us);
            kl_group_read_local_end(r.group, &r.read);
        }
        (void)pthread_mutex_lock(&s->lock);
        end_us = kl_clock_mono_us(s->env->clock);
        g->pause_us = end_us + least(PAUSE_FACTOR * (end_us - start_us), PAUSE_US);
    }
    g->status = st;
    if (!readable) {
        retire_group(s, g);
    }
}

/* Frees the retired entries that are no longer in use. The caller holds the lock. */
static void free_retired(struct kl_webhooks *s)
{
    for (struct entry **at = &s->retired; *at != NULL;) {
        struct entry *e = *at;

        if (e->sending || e->storing) {
            at = &e->next;
        } else {
            *at = e->next;
            kl_free(e);
        }
    }
}

static struct kl_round run_round(void *ctx)
{
    struct kl_webhooks *s = ctx;
    uint64_t next_us = kl_clock_mono_us(s->env->clock) + POLL_US;
    enum kl_status st = KL_OK;

    (void)pthread_mutex_lock(&s->lock);
    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        const struct group_state *g = &s->groups[id];

        if (g->buckets != NULL || kl_env_replica(s->env, id) != NULL) {
            visit_group(s, id);
            st = kl_first_fault(st, g->status);
        }
        /* A sender that finished during the pause continues right after it. */
        if (g->buckets != NULL && g->due_us == 0) {
            next_us = least(next_us, g->pause_us);
        }
    }
    free_retired(s);
    (void)pthread_mutex_unlock(&s->lock);
    return (struct kl_round){st, next_us - least(next_us, kl_clock_mono_us(s->env->clock))};
}

/* ---- the interface of the handlers and the node ---- */

static void progress_of(void *ctx, uint16_t group, const uint8_t *vault_id, struct kl_bytes item_id,
                        struct kl_webhook_progress *progress)
{
    struct kl_webhooks *s = ctx;
    const struct entry *e;

    (void)pthread_mutex_lock(&s->lock);
    e = find(&s->groups[group], vault_id, item_id);
    if (e != NULL && !kl_place_is_before(e->progress.cursor, progress->cursor)) {
        *progress = e->progress;
    }
    (void)pthread_mutex_unlock(&s->lock);
}

static void start_test(void *ctx, struct kl_webhook_test *request, kl_group_done_fn done, void *arg)
{
    struct kl_webhooks *s = ctx;
    struct test *t = kl_malloc(sizeof *t);
    enum kl_status st = KL_NO_MEMORY;

    if (t != NULL) {
        *t = (struct test){{KL_SEND_TEST, t->vault_id, NULL}, {0}, request, done, arg};
        memcpy(t->vault_id, request->to.webhook.vault->vault_id.data, KL_ID_LEN);
        (void)pthread_mutex_lock(&s->lock);
        st = enqueue(s, &t->job);
        (void)pthread_mutex_unlock(&s->lock);
    }
    if (st != KL_OK) {
        kl_free(t);
        done(arg, st);
    }
}

void kl_webhooks_configure(struct kl_webhooks *s, const struct kl_config *config)
{
    if (s == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&s->lock);
    if (strcmp(s->destinations, config->webhook_destinations) != 0) {
        memcpy(s->destinations, config->webhook_destinations, sizeof s->destinations);
        for (unsigned id = 1; id < KL_GROUPS_MAX; id++) {
            for (struct entry *e = NULL; (e = next_entry(&s->groups[id], e)) != NULL;) {
                e->retry_us = 0;
                wake(s, e);
            }
        }
    }
    (void)pthread_mutex_unlock(&s->lock);
}

void kl_webhooks_count(struct kl_webhooks *s, struct kl_webhook_counts *out)
{
    uint64_t time_ms, oldest_ms;

    *out = (struct kl_webhook_counts){.active = 0};
    if (s == NULL) {
        return;
    }
    oldest_ms = time_ms = kl_clock_wall_ms(s->env->clock);
    (void)pthread_mutex_lock(&s->lock);
    for (size_t id = 1; id < KL_GROUPS_MAX; id++) {
        for (const struct entry *w = NULL; (w = next_entry(&s->groups[id], w)) != NULL;) {
            const bool works = !w->backlog.suspended && w->progress.failures == 0;

            *(works ? &out->active : w->backlog.suspended ? &out->suspended : &out->failing) += 1;
            if (!works) {
                (void)snprintf(out->example, sizeof out->example, "%s/%s", w->vault, w->name);
            }
            out->backlog += w->backlog.count;
            oldest_ms = w->backlog.count == 0 ? oldest_ms : least(oldest_ms, w->backlog.oldest_ms);
        }
    }
    out->backlog_age_ms = time_ms - oldest_ms;
    out->delivered = s->delivered;
    out->failed = s->failed;
    out->gaps = s->gaps;
    (void)pthread_mutex_unlock(&s->lock);
}

/* ---- starting and stopping ---- */

enum kl_status kl_webhooks_new(const struct kl_task_env *env, struct kl_dispatch *dispatch,
                               struct kl_webhooks **out)
{
    struct kl_webhooks *s = kl_calloc(1, sizeof *s);

    if (s == NULL) {
        return KL_NO_MEMORY;
    }
    s->env = env;
    s->dispatch = dispatch;
    s->view = (struct kl_webhook_view){s, allows, progress_of, start_test};
    (void)pthread_mutex_init(&s->lock, NULL);
    (void)pthread_cond_init(&s->work, NULL);
    s->task = kl_runner_add(env->runner, KL_TASK_WEBHOOKS, run_round, s);
    *out = s;
    return KL_OK;
}

const struct kl_webhook_view *kl_webhooks_view(const struct kl_webhooks *s)
{
    return s == NULL ? NULL : &s->view;
}

void kl_webhooks_stop(struct kl_webhooks *s)
{
    if (s == NULL) {
        return;
    }
    (void)pthread_mutex_lock(&s->lock);
    atomic_store(&s->stop, true);
    (void)pthread_cond_broadcast(&s->work);
    (void)pthread_mutex_unlock(&s->lock);
    kl_runner_stop(s->env->runner, KL_TASK_WEBHOOKS);
    (void)pthread_mutex_lock(&s->lock);
    for (size_t id = 1; id < KL_GROUPS_MAX; id++) {
        retire_group(s, &s->groups[id]);
    }
    (void)pthread_mutex_unlock(&s->lock);
    /* After `stop`, no thread starts a sender or adds a test. */
    for (size_t i = 0; i < s->senders_n; i++) {
        (void)pthread_join(s->senders[i], NULL);
    }
    while (s->queue.first[KL_SEND_TEST] != NULL) {
        struct test *t = (struct test *)kl_webhook_queue_take(&s->queue);

        kl_webhook_queue_finish(&s->queue, &t->job);
        t->done(t->arg, KL_UNAVAILABLE);
        kl_free(t);
    }
}

void kl_webhooks_free(struct kl_webhooks *s)
{
    if (s == NULL) {
        return;
    }
    while (s->retired != NULL) {
        struct entry *e = s->retired;

        s->retired = e->next;
        kl_free(e);
    }
    (void)pthread_mutex_destroy(&s->lock);
    (void)pthread_cond_destroy(&s->work);
    kl_free(s);
}
