/* Runs the due lifetime actions of keys and certificates, one at a time; see lifetime_runner.h. */
#include "server/retention/lifetime_runner.h"

#include "common/alloc.h"
#include "server/retention/due_queue.h"

#include "rpc.pb-c.h"

#include <pthread.h>

enum { PERIOD_MS = 1000, RETRY_US = 100000 };

struct kl_lifetime_runner {
    struct kl_vault_reconciler_options options;
    struct kl_due_queue queue;

    /* Guards options.again, and the members that the reply callback changes. */
    pthread_mutex_t lock;
    bool calling;
    /* After a failure, no action starts before this monotonic time. A cause that affects all
     * actions, such as a full disk, then does not flood the audit log. */
    uint64_t retry_us;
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

static uint64_t now_us(const struct kl_lifetime_runner *a)
{
    return a->options.clock->mono_us(a->options.clock->ctx);
}

static void answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_lifetime_runner *a = arg;

    (void)reply;
    (void)pthread_mutex_lock(&a->lock);
    a->calling = false;
    if (status != KL_OK) {
        a->retry_us = now_us(a) + RETRY_US;
    } else if (a->options.again != NULL) {
        a->options.again(a->options.again_ctx, now_us(a));
    }
    (void)pthread_mutex_unlock(&a->lock);
    drop(a);
}

/* The request for the next due action. */
struct search {
    uint32_t group;
    struct kl_buf packed;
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
    may = !a->calling && now_us(a) >= a->retry_us;
    (void)pthread_mutex_unlock(&a->lock);
    return may;
}

void kl_lifetime_runner_tick(struct kl_lifetime_runner *a)
{
    struct kl_group *group = a->options.group;
    struct search s = {.group = kl_group_id(group), .packed = KL_BUF(KL_RECORD_MAX), .st = KL_OK};
    struct kl_group_status status;

    if (!may_start(a)) {
        return;
    }
    kl_group_status(group, &status);
    if (status.ready && kl_due_queue_next(&a->queue, group, take, &s) && s.st == KL_OK) {
        (void)pthread_mutex_lock(&a->lock);
        a->calling = true;
        a->refs++;
        (void)pthread_mutex_unlock(&a->lock);
        if (a->options.call(a->options.ctx, kl_group_id(group), "/kluis.v1.Internal/Act",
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
