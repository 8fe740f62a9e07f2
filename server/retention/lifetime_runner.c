/* Runs the due lifetime actions of keys and certificates, one at a time; see lifetime_runner.h. */
#include "server/retention/lifetime_runner.h"

#include "common/alloc.h"
#include "server/core/calendar.h"
#include "server/retention/due_queue.h"

#include "rpc.pb-c.h"

#include <pthread.h>
#include <stdio.h>

enum {
    PERIOD_MS = 1000,
    RETRY_US = 100000,
    /* Errors count as a failure once they have recurred for this long without a longer gap. */
    STUCK_US = 30000000,
    SEARCH_PERIODS = 2, /* A search for failures starts this many periods after the last one. */
    SEARCH_STEP = 256,  /* Each tick reads at most this many records for it. */
};

/* A search for the failures that are stored with the next attempts, which are due within a day. */
struct failure_search {
    bool running;
    struct kl_action_scan scan;
    uint64_t applied; /* The log index at which it began. */
    uint64_t rest_us; /* No search starts before this monotonic time. */
    struct kl_action_failures found;
    const struct kl_view *view; /* This and `left` are valid during one step. */
    unsigned left;
};

struct kl_lifetime_runner {
    struct kl_vault_reconciler_options options;
    struct kl_due_queue queue;
    struct failure_search search;

    /* Guards options.again and the members below. */
    pthread_mutex_t lock;
    bool calling;
    /* After a failure, no action starts before this monotonic time. A cause that affects all
     * actions, such as a full disk, then does not flood the audit log. */
    uint64_t retry_us;
    struct kl_action_failures stored; /* The result of the last complete search. */
    /* An action that ends with a temporary error stores nothing and stays due. These are the first
     * and the last time of the current series of such errors, and a description of the last. */
    uint64_t first_error_us, last_error_us;
    char error[KL_ACTION_TEXT_LEN];
    char calling_for[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2]; /* "VAULT/NAME" */
    unsigned refs; /* Reference count: one for the owner, and one for a call in progress. */
};

static void drop(struct kl_lifetime_runner *a)
{
    bool last;

    (void)pthread_mutex_lock(&a->lock);
    last = --a->refs == 0;
    (void)pthread_mutex_unlock(&a->lock);
    if (last) {
        (void)pthread_mutex_destroy(&a->lock);
        kl_free(a);
    }
}

static void answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_lifetime_runner *a = arg;

    (void)reply;
    (void)pthread_mutex_lock(&a->lock);
    a->calling = false;
    if (status != KL_OK) {
        const uint64_t at_us = kl_clock_mono_us(a->options.clock);

        a->retry_us = at_us + RETRY_US;
        if (a->error[0] == '\0' || at_us - a->last_error_us > STUCK_US / 2) {
            a->first_error_us = at_us;
        }
        a->last_error_us = at_us;
        (void)snprintf(a->error, sizeof a->error, "%s: its action keeps ending with %s",
                       a->calling_for, kl_status_name(status));
    } else if (a->options.again != NULL) {
        a->options.again(a->options.again_ctx, kl_clock_mono_us(a->options.clock));
    }
    (void)pthread_mutex_unlock(&a->lock);
    drop(a);
}

/* The request for the next due action. */
struct search {
    uint32_t group;
    struct kl_buf packed;
    char object[KL_VAULT_NAME_MAX + KL_OBJECT_NAME_MAX + 2];
    enum kl_status st;
};

static bool take(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    struct search *s = arg;
    Kluis__V1__ActRequest request = KLUIS__V1__ACT_REQUEST__INIT;
    uint8_t *to = NULL;

    if (due->object_id.len != KL_ID_LEN) {
        return true;
    }
    (void)snprintf(s->object, sizeof s->object, "%s/%s", due->vault, due->name);
    request.vault = due->vault;
    request.name = due->name;
    request.group = s->group;
    request.kind = due->kind;
    request.vault_id = due->vault_id;
    request.object_id = due->object_id;
    request.due_ms = due_ms;
    s->st = kl_buf_grow(&s->packed, kluis__v1__act_request__get_packed_size(&request), &to);
    if (s->st == KL_OK) {
        (void)kluis__v1__act_request__pack(&request, to);
    }
    return false;
}

static bool may_start(struct kl_lifetime_runner *a)
{
    bool may;

    (void)pthread_mutex_lock(&a->lock);
    may = !a->calling && kl_clock_mono_us(a->options.clock) >= a->retry_us;
    (void)pthread_mutex_unlock(&a->lock);
    return may;
}

/* ---- finding failures ---- */

static bool count_failure(void *arg, uint64_t due_ms, const Kluis__Store__DueRecord *due)
{
    struct failure_search *s = arg;
    Kluis__Store__VaultRecord *vault = NULL;

    (void)due_ms;
    /* The records of a deleted vault stay, and a new vault may have the name of a purged one. */
    if (due->failure[0] != '\0' &&
        kl_core_vault(s->view, NULL, due->vault, KL_WANT_LIVE, &vault) == KL_OK &&
        kl_bytes_eq(kl_bytes_of(vault->vault_id.data, vault->vault_id.len),
                    kl_bytes_of(due->vault_id.data, due->vault_id.len)) &&
        s->found.n++ == 0) {
        (void)snprintf(s->found.first, sizeof s->found.first, "%s/%s: %s", due->vault, due->name,
                       due->failure);
    }
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return --s->left != 0;
}

static void begin_search(struct failure_search *s, const struct kl_read *read, uint64_t now_ms)
{
    Kluis__Store__GroupRecord *group = NULL;

    if (kl_core_group(&read->view, NULL, &group) == KL_OK) {
        *s = (struct failure_search){.running = true,
                                     .scan.until_ms = now_ms + group->day_ms + KL_CLOCK_SKEW_MS,
                                     .applied = read->applied};
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
}

/* Takes one step of the search. A new one starts only after the state has changed. */
static void search_failures(struct kl_lifetime_runner *a)
{
    struct failure_search *s = &a->search;
    const uint64_t now_ms = a->options.clock->wall_ms(a->options.clock->ctx);
    struct kl_read read;
    enum kl_status st;

    if ((!s->running && kl_clock_mono_us(a->options.clock) < s->rest_us) ||
        kl_group_read_local(a->options.group, &read) != KL_OK) {
        return;
    }
    if (!s->running && read.applied != s->applied) {
        begin_search(s, &read, kl_core_calendar_ms(&read.view, now_ms));
    }
    s->view = &read.view;
    s->left = SEARCH_STEP;
    st = s->running ? kl_core_actions_on(&read.view, now_ms, &s->scan, count_failure, s)
                    : KL_NOT_FOUND;
    kl_group_read_local_end(a->options.group, &read);
    if (st == KL_OK && s->left == 0) {
        return;
    }
    s->running = false;
    s->rest_us =
        kl_clock_mono_us(a->options.clock) + (uint64_t)a->queue.period_ms * SEARCH_PERIODS * 1000;
    if (st == KL_OK) {
        (void)pthread_mutex_lock(&a->lock);
        a->stored = s->found;
        (void)pthread_mutex_unlock(&a->lock);
    }
}

void kl_lifetime_runner_failures(struct kl_lifetime_runner *a, struct kl_action_failures *out)
{
    (void)pthread_mutex_lock(&a->lock);
    *out = a->stored;
    if (a->last_error_us - a->first_error_us >= STUCK_US &&
        kl_clock_mono_us(a->options.clock) - a->last_error_us <= STUCK_US / 2 && out->n++ == 0) {
        memcpy(out->first, a->error, sizeof out->first);
    }
    (void)pthread_mutex_unlock(&a->lock);
}

/* ---- the runner ---- */

void kl_lifetime_runner_tick(struct kl_lifetime_runner *a)
{
    struct kl_group *group = a->options.group;
    struct search s = {.group = kl_group_id(group), .packed = KL_BUF(KL_RECORD_MAX), .st = KL_OK};
    struct kl_group_status status;

    search_failures(a);
    if (!may_start(a)) {
        return;
    }
    kl_group_status(group, &status);
    if (status.ready && kl_due_queue_next(&a->queue, group, take, &s) && s.st == KL_OK) {
        (void)pthread_mutex_lock(&a->lock);
        a->calling = true;
        memcpy(a->calling_for, s.object, sizeof a->calling_for);
        a->refs++;
        (void)pthread_mutex_unlock(&a->lock);
        if (a->options.call(a->options.ctx, kl_group_id(group), KL_RPC(Internal, Act),
                            kl_buf_bytes(&s.packed), answered, a) != KL_OK) {
            answered(a, KL_UNAVAILABLE, kl_bytes_of(NULL, 0));
        }
    }
    kl_buf_wipe(&s.packed);
}

enum kl_status kl_lifetime_runner_new(const struct kl_vault_reconciler_options *options,
                                      struct kl_lifetime_runner **out)
{
    struct kl_lifetime_runner *a = kl_calloc(1, sizeof *a);

    if (a == NULL) {
        return KL_NO_MEMORY;
    }
    a->options = *options;
    a->queue.clock = options->clock;
    a->queue.period_ms = options->period_ms == 0 ? PERIOD_MS : options->period_ms;
    a->refs = 1;
    (void)pthread_mutex_init(&a->lock, NULL);
    *out = a;
    return KL_OK;
}

void kl_lifetime_runner_free(struct kl_lifetime_runner *a)
{
    if (a != NULL) {
        (void)pthread_mutex_lock(&a->lock);
        a->options.again = NULL; /* A late reply must not wake an owner that is gone. */
        (void)pthread_mutex_unlock(&a->lock);
        drop(a);
    }
}
