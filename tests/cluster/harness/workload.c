/* Runs concurrent clients and records their operations for the checker (see workload.h). */
#include "tests/cluster/harness/workload.h"

#include "tests/cluster/harness/harness.h"
#include "tests/lib/checker.h"
#include "tests/lib/test.h"

#include <pthread.h>
#include <stdatomic.h>
#include <string.h>

enum { THREADS_MAX = 32, VERSIONS_KEPT = 8, LINE_LEN = 512, PAUSE_POLL_MS = 5 };

struct worker {
    struct workload *w;
    pthread_t thread;
    uint32_t id;
    uint64_t random;
    uint64_t written;
    /* The versions that this worker received recently, kept so that it can read them again. */
    char version_name[VERSIONS_KEPT][WORKLOAD_WORD_LEN];
    char version[VERSIONS_KEPT][WORKLOAD_WORD_LEN];
    unsigned versions_n;
    struct workload_op planned; /* A contender's next set, if it has a condition. */
};

struct workload {
    struct workload_options o;
    struct worker workers[THREADS_MAX];
    atomic_bool stop, pause;
    uint64_t started_us;
    pthread_mutex_t lock; /* guards the members below */
    struct kl_history history;
    struct workload_result r;
    uint64_t last_write_us;
};

static bool contends(const struct worker *k)
{
    const struct workload_options *o = &k->w->o;

    return k->id - o->first_client > o->threads - o->contenders;
}

static void plan_set(struct worker *k, const struct workload_op *op, enum kluis_status st,
                     const struct workload_answer *a)
{
    k->planned = (struct workload_op){.kind = KL_HISTORY_SET};
    if (op->kind == KL_HISTORY_GET && !a->emergency && (st == KLUIS_OK || st == KLUIS_NOT_FOUND)) {
        memcpy(k->planned.name, op->name, sizeof op->name);
        (void)snprintf(k->planned.condition, sizeof k->planned.condition, "%s",
                       st == KLUIS_OK ? a->version : KL_HISTORY_MISSING);
    }
}

static void choose(struct worker *k, struct workload_op *op)
{
    static const enum kl_history_kind mix[] = {
        KL_HISTORY_SET,         KL_HISTORY_SET,     KL_HISTORY_SET,     KL_HISTORY_GET,
        KL_HISTORY_GET,         KL_HISTORY_GET,     KL_HISTORY_GET,     KL_HISTORY_GET_VERSION,
        KL_HISTORY_DELETE,      KL_HISTORY_RECOVER, KL_HISTORY_RECOVER, KL_HISTORY_PURGE,
        KL_HISTORY_GET_DELETED,
    };
    const struct workload_options *o = &k->w->o;
    const unsigned position = k->id - o->first_client;
    const bool setter = position > o->readers && position <= o->readers + o->setters;
    unsigned long long number;
    uint64_t round = 0;

    *op = (struct workload_op){.kind = mix[test_random(&k->random) % (sizeof mix / sizeof mix[0])]};
    if (o->round_ms != 0) {
        round = (harness_now_us() - k->w->started_us) / 1000u / o->round_ms;
    }
    number = test_random(&k->random) % o->names;
    number -= setter ? number % 2 : 0;
    number = contends(k) ? 2ULL * o->names : number;
    (void)snprintf(op->name, sizeof op->name, "%sr%llu-s%llu",
                   o->name_prefix == NULL ? "" : o->name_prefix, (unsigned long long)round, number);
    if (o->keep_even && number % 2 == 0 && op->kind != KL_HISTORY_GET_VERSION) {
        op->kind = test_random(&k->random) % 2 == 0 ? KL_HISTORY_SET : KL_HISTORY_GET;
    }
    if (k->planned.condition[0] != 0) {
        *op = k->planned;
    } else if (position <= o->readers || contends(k)) {
        op->kind = KL_HISTORY_GET;
    } else if (setter) {
        op->kind = KL_HISTORY_SET;
    }
    if (op->kind == KL_HISTORY_SET) {
        (void)snprintf(op->value, sizeof op->value, "c%u-%llu", k->id,
                       (unsigned long long)++k->written);
    }
    if (op->kind == KL_HISTORY_GET_VERSION) {
        unsigned i =
            k->versions_n == 0
                ? 0
                : (unsigned)(test_random(&k->random) %
                             (k->versions_n < VERSIONS_KEPT ? k->versions_n : VERSIONS_KEPT));

        if (k->versions_n == 0) {
            op->kind = KL_HISTORY_GET;
        } else {
            memcpy(op->name, k->version_name[i], sizeof op->name);
            memcpy(op->version, k->version[i], sizeof op->version);
        }
    }
}

static enum kluis_status call_library(struct kluis_client *c, const char *vault,
                                      unsigned timeout_ms, const struct workload_op *op,
                                      struct kluis_secret **out)
{
    struct kluis_call_options condition = {.size = sizeof condition};

    if (strcmp(op->condition, KL_HISTORY_MISSING) == 0) {
        condition.flags = KLUIS_CALL_IF_MISSING;
    } else if (op->condition[0] != 0) {
        condition.if_version = op->condition;
    }
    switch (op->kind) {
    case KL_HISTORY_SET:
        return kluis_secret_set_ex(c, vault, op->name, op->value, strlen(op->value), NULL,
                                   &condition, timeout_ms, out);
    case KL_HISTORY_GET:
        return kluis_secret_get(c, vault, op->name, NULL, timeout_ms, out);
    case KL_HISTORY_GET_VERSION:
        return kluis_secret_get(c, vault, op->name, op->version, timeout_ms, out);
    case KL_HISTORY_DELETE:
        return kluis_secret_delete(c, vault, op->name, timeout_ms, out);
    case KL_HISTORY_RECOVER:
        return kluis_secret_recover(c, vault, op->name, timeout_ms, out);
    case KL_HISTORY_PURGE:
        return kluis_secret_purge(c, vault, op->name, timeout_ms);
    case KL_HISTORY_GET_DELETED:
        return kluis_secret_get_deleted(c, vault, op->name, timeout_ms, out);
    default:
        return KLUIS_INTERNAL;
    }
}

enum kluis_status workload_rpc(struct kluis_client *client, const char *vault, unsigned timeout_ms,
                               const struct workload_op *op, struct workload_answer *out)
{
    struct kluis_secret *s = NULL;
    const enum kluis_status st = call_library(client, vault, timeout_ms, op, &s);

    if (s != NULL) {
        (void)snprintf(out->version, sizeof out->version, "%s", s->version);
    }
    if (s != NULL && s->value != NULL) {
        (void)snprintf(out->value, sizeof out->value, "%.*s", (int)s->value_len,
                       (const char *)s->value);
    }
    kluis_secret_free(s);
    return st;
}

static enum kluis_status call(struct worker *k, const struct workload_op *op,
                              struct workload_answer *out)
{
    const struct workload_options *o = &k->w->o;

    if (o->call != NULL) {
        return o->call(o->call_arg, k->id - o->first_client - 1, op, out);
    }
    return workload_rpc(o->client, o->vault, o->timeout_ms, op, out);
}

static bool is_read(enum kl_history_kind kind)
{
    return kind == KL_HISTORY_GET || kind == KL_HISTORY_GET_VERSION ||
           kind == KL_HISTORY_GET_DELETED;
}

/* Returns true if the status is a definite result that the linearizability model can check. */
static bool decided(enum kluis_status st)
{
    return st == KLUIS_OK || st == KLUIS_NOT_FOUND || st == KLUIS_DELETED ||
           st == KLUIS_CONDITION_FAILED;
}

static void remember_version(struct worker *k, const struct workload_op *op, const char *version)
{
    unsigned i = k->versions_n++ % VERSIONS_KEPT;

    memcpy(k->version_name[i], op->name, sizeof op->name);
    (void)snprintf(k->version[i], sizeof k->version[i], "%s", version);
}

static void note_write(struct workload *w, uint64_t now)
{
    w->r.writes_acknowledged++;
    if (w->last_write_us != 0 && now > w->last_write_us + w->r.longest_gap_us) {
        w->r.longest_gap_us = now - w->last_write_us;
    }
    w->last_write_us = now > w->last_write_us ? now : w->last_write_us;
}

/* Writes an operation to the history stream. An operation that had no effect is written as a
 * comment, for tools that count failures. */
static void stream(struct workload *w, size_t index, enum kluis_status st, bool emergency)
{
    const struct kl_history_op *op = &w->history.ops[index];
    char line[LINE_LEN];

    kl_history_line(&w->history, index, line, sizeof line);
    (void)fprintf(w->o.stream, "%s%s\n", op->outcome == KL_HISTORY_FAILED ? "# " : "", line);
    if (op->outcome != KL_HISTORY_DONE) {
        (void)fprintf(w->o.stream, "# %s %u %s %llu %llu %s\n", emergency ? "emergency" : "failed",
                      op->client, kl_history_kind_name(op->kind),
                      (unsigned long long)op->invoked_us, (unsigned long long)harness_now_us(),
                      kluis_status_name(st));
    }
    (void)fflush(w->o.stream);
}

static void note(struct worker *k, const struct workload_op *op, size_t index, enum kluis_status st,
                 const struct workload_answer *a)
{
    struct workload *w = k->w;
    const bool emergency = a->emergency && is_read(op->kind) && decided(st);
    uint64_t now = harness_now_us();
    const char *version = NULL;

    if ((op->kind == KL_HISTORY_SET || is_read(op->kind)) && a->version[0] != 0 &&
        op->kind != KL_HISTORY_GET_DELETED) {
        version = a->version;
    }
    (void)pthread_mutex_lock(&w->lock);
    if (emergency) {
        kl_history_fail(&w->history, index);
    } else if (decided(st)) {
        CHECK_OK(kl_history_return(&w->history, index, (enum kl_status)st,
                                   a->value[0] == 0 ? NULL : a->value, version, now));
        w->r.ok += st == KLUIS_OK;
        w->r.refused += st != KLUIS_OK;
        if (st == KLUIS_OK && !is_read(op->kind)) {
            note_write(w, now);
        }
    } else {
        if (w->r.failed++ == 0) {
            (void)snprintf(w->r.first_failure, sizeof w->r.first_failure, "%s of %s: %s: %s",
                           kl_history_kind_name(op->kind), op->name, kluis_status_name(st),
                           kluis_last_error());
        }
        if (is_read(op->kind) || st == KLUIS_EXPIRED) {
            kl_history_fail(&w->history, index); /* certainly without effect */
        } else {
            w->r.unknown++;
        }
    }
    if (w->o.stream != NULL) {
        stream(w, index, st, emergency);
    }
    (void)pthread_mutex_unlock(&w->lock);
}

static void *work(void *arg)
{
    struct worker *k = arg;
    struct workload *w = k->w;

    while (!atomic_load(&w->stop)) {
        struct workload_answer answer = {.emergency = false};
        uint64_t begun_us = harness_now_us();
        uint64_t took_us;
        enum kluis_status st;
        struct workload_op op;
        size_t index = 0;

        choose(k, &op);
        (void)pthread_mutex_lock(&w->lock);
        CHECK_OK(kl_history_invoke(
            &w->history, k->id, op.kind, op.name, op.value[0] == 0 ? NULL : op.value,
            op.version[0] == 0 ? NULL : op.version, harness_now_us(), &index));
        if (op.condition[0] != 0) {
            CHECK_OK(kl_history_word(&w->history, op.condition, &w->history.ops[index].condition));
        }
        (void)pthread_mutex_unlock(&w->lock);
        st = call(k, &op, &answer);
        note(k, &op, index, st, &answer);
        if (contends(k)) {
            plan_set(k, &op, st, &answer);
        }
        if (st == KLUIS_OK && op.kind == KL_HISTORY_SET) {
            remember_version(k, &op, answer.version);
        }
        took_us = harness_now_us() - begun_us;
        if (took_us < w->o.pace_ms * 1000ULL) {
            harness_sleep_ms((unsigned)(w->o.pace_ms - took_us / 1000u));
        }
        while (atomic_load(&w->pause) && !atomic_load(&w->stop)) {
            harness_sleep_ms(PAUSE_POLL_MS);
        }
    }
    return NULL;
}

struct workload *workload_start(const struct workload_options *o)
{
    struct workload *w = calloc(1, sizeof *w);

    assert_non_null(w);
    assert_true(o->threads >= 1 && o->threads <= THREADS_MAX);
    w->o = *o;
    w->started_us = harness_now_us();
    kl_history_init(&w->history);
    (void)pthread_mutex_init(&w->lock, NULL);
    for (unsigned i = 0; i < o->threads; i++) {
        struct worker *k = &w->workers[i];

        k->w = w;
        k->id = o->first_client + i + 1;
        k->random = (o->seed + i) * 2654435761u | 1u;
        assert_int_equal(pthread_create(&k->thread, NULL, work, k), 0);
    }
    return w;
}

void workload_reset_gap(struct workload *w)
{
    (void)pthread_mutex_lock(&w->lock);
    /* A gap is measured from here, even before the next write. */
    w->last_write_us = harness_now_us();
    w->r.longest_gap_us = 0;
    (void)pthread_mutex_unlock(&w->lock);
}

uint64_t workload_longest_gap_us(struct workload *w)
{
    uint64_t now = harness_now_us();
    uint64_t gap;

    (void)pthread_mutex_lock(&w->lock);
    gap = w->r.longest_gap_us;
    if (w->last_write_us != 0 && now > w->last_write_us + gap) {
        gap = now - w->last_write_us; /* The current gap has not ended yet. */
    }
    (void)pthread_mutex_unlock(&w->lock);
    return gap;
}

uint64_t workload_acknowledged(struct workload *w)
{
    uint64_t n;

    (void)pthread_mutex_lock(&w->lock);
    n = w->r.writes_acknowledged;
    (void)pthread_mutex_unlock(&w->lock);
    return n;
}

bool workload_progress(struct workload *w, uint64_t more)
{
    uint64_t target = workload_acknowledged(w) + more;

    for (unsigned i = 0; i < 1500 && workload_acknowledged(w) < target; i++) {
        harness_sleep_ms(20);
    }
    if (workload_acknowledged(w) < target) {
        (void)pthread_mutex_lock(&w->lock);
        (void)fprintf(
            stderr, "workload: %llu writes too few; ok %llu refused %llu failed %llu; first: %s\n",
            (unsigned long long)(target - w->r.writes_acknowledged), (unsigned long long)w->r.ok,
            (unsigned long long)w->r.refused, (unsigned long long)w->r.failed, w->r.first_failure);
        (void)pthread_mutex_unlock(&w->lock);
        return false;
    }
    return true;
}

static void check(struct workload *w, const char *dump)
{
    struct kl_check_result result;
    enum kl_status st = kl_check_history(&w->history, NULL, &result);

    w->r.linearizable = st == KL_OK && result.verdict == KL_CHECK_LINEARIZABLE;
    if (!w->r.linearizable) {
        (void)snprintf(w->r.violation, sizeof w->r.violation, "%s %s: %.1800s",
                       kl_check_verdict_name(result.verdict), result.name, result.text);
    }
    if (!w->r.linearizable && dump != NULL) {
        FILE *f = fopen(dump, "w");

        if (f == NULL || kl_history_write(&w->history, f) != KL_OK) {
            (void)fprintf(stderr, "workload: %s cannot be written\n", dump);
        }
        if (f != NULL) {
            (void)fclose(f);
        }
    }
}

void workload_pause(struct workload *w, bool pause)
{
    atomic_store(&w->pause, pause);
}

void workload_stop(struct workload *w, const char *dump, struct workload_result *out)
{
    atomic_store(&w->stop, true);
    for (unsigned i = 0; i < w->o.threads; i++) {
        (void)pthread_join(w->workers[i].thread, NULL);
    }
    if (w->o.stream == NULL) {
        check(w, dump);
    }
    *out = w->r;
    kl_history_done(&w->history);
    (void)pthread_mutex_destroy(&w->lock);
    free(w);
}
