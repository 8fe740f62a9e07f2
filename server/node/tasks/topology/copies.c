/* The task that checks recovered groups and counts fenced copies; see copies.h. */
#include "server/node/tasks/topology/copies.h"

#include "common/alloc.h"
#include "common/names.h"
#include "server/core/move/move.h"
#include "server/core/topology.h"
#include "server/handlers/backup/origin.h"
#include "server/moves/copies.h"
#include "server/moves/step.h"
#include "server/node/datadir/datadir.h"
#include "server/runtime/log.h"

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>
#include <unistd.h>

enum {
    PERIOD_US = 250000,
    UNCHECKED_US = 5000000, /* The interval between checks while the groups serve without one. */
    REDIRECTS_MAX = 2,
    REPLY_MAX = 1u << 20,
    FACTS_MAX = 1u << 30, /* In bytes, which is about four million vaults. */
    NOTE_LEN = 32,
    PATH_LEN = 1200,
};

struct kl_node_copies {
    const struct kl_task_env *env;
    struct kl_task *task;
    const char *data_dir;
    atomic_bool *unchecked;
    bool noted[KL_GROUPS_MAX]; /* The data directory has the group's note. */
    bool said_unchecked;
    bool identity_changed; /* The metadata group has replaced old_identity. */
    uint8_t old_identity[KL_ID_LEN];
    uint64_t due_us;                 /* The monotonic time before which no pass starts. */
    uint64_t counted[KL_GROUPS_MAX]; /* The applied index at which `fenced` was read. */

    pthread_mutex_t lock; /* Guards the members below. */
    pthread_cond_t changed;
    bool answered;
    enum kl_status status; /* This and `reply` are the answer to the call in progress. */
    struct kl_buf reply;
    char waits[KL_PROBLEM_TEXT_LEN];
    struct {
        size_t n;
        char first[KL_VAULT_NAME_MAX + 1];
    } fenced[KL_GROUPS_MAX];
};

/* ---- the notes ---- */

static void note_name(uint16_t group, char out[NOTE_LEN])
{
    (void)snprintf(out, NOTE_LEN, "recovered-g%u", (unsigned)group);
}

static void note_path(const char *data_dir, uint16_t group, char out[PATH_LEN])
{
    char name[NOTE_LEN];

    note_name(group, name);
    (void)snprintf(out, PATH_LEN, "%s/%s", data_dir, name);
}

static bool has_note(const char *data_dir, uint16_t group)
{
    char path[PATH_LEN];

    note_path(data_dir, group, path);
    return access(path, F_OK) == 0;
}

enum kl_status kl_copies_note_recovery(const char *data_dir, uint16_t group)
{
    char name[NOTE_LEN];

    note_name(group, name);
    return kl_datadir_note_write(data_dir, name,
                                 "The group was recovered, and its vaults are not checked yet.\n");
}

void kl_copies_hold(const char *data_dir, atomic_bool unchecked[KL_GROUPS_MAX])
{
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        atomic_store(&unchecked[id], has_note(data_dir, id));
    }
}

/* ---- calls ---- */

static void answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_node_copies *c = arg;

    (void)pthread_mutex_lock(&c->lock);
    kl_buf_clear(&c->reply);
    c->status = status == KL_OK ? kl_buf_put(&c->reply, reply.ptr, reply.len) : status;
    c->answered = true;
    (void)pthread_cond_signal(&c->changed);
    (void)pthread_mutex_unlock(&c->lock);
}

static enum kl_status call_once(struct kl_node_copies *c, uint16_t group,
                                const struct kl_method *method, struct kl_bytes request)
{
    enum kl_status st = c->env->call_leader(c->env->ctx, group, method, request, answered, c);

    if (st == KL_OK) {
        (void)pthread_mutex_lock(&c->lock);
        while (!c->answered) {
            (void)pthread_cond_wait(&c->changed, &c->lock);
        }
        c->answered = false;
        st = c->status;
        (void)pthread_mutex_unlock(&c->lock);
    }
    return st;
}

/* Calls a method on a group's leader, and waits until c->reply has the packed response. */
static enum kl_status call(struct kl_node_copies *c, uint16_t group, const struct kl_method *method,
                           const ProtobufCMessage *request)
{
    struct kl_buf packed = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_move_pack(request, &packed);

    if (st == KL_OK) {
        st = KL_NOT_LEADER;
    }
    for (unsigned i = 0; st == KL_NOT_LEADER && i <= REDIRECTS_MAX; i++) {
        st = kl_task_continue(c->task) ? call_once(c, group, method, kl_buf_bytes(&packed))
                                       : KL_UNAVAILABLE;
    }
    kl_buf_wipe(&packed);
    return st;
}

/* ---- one pass ---- */

struct pass {
    struct kl_copies_groups groups;
    /* Arrays of struct kl_copy: the facts of all groups, and those of the metadata group again
     * after the others were read. */
    struct kl_buf facts, again;
    uint16_t group; /* The group that was called last. */
    bool repaired;  /* The pass has changed something, or has seen a change. */
    char waits[KL_PROBLEM_TEXT_LEN];
};

static enum kl_status add_fact(const Kluis__V1__CopyFact *from, uint16_t group, struct kl_buf *to)
{
    struct kl_copy fact;

    if (kl_vault_name_check(from->vault, NULL) != KL_OK || from->claim_id.len != KL_ID_LEN ||
        from->kind >= KL_COPY_KINDS || from->owner >= KL_GROUPS_MAX ||
        from->source >= KL_GROUPS_MAX) {
        return KL_PROTOCOL;
    }
    fact = (struct kl_copy){.kind = (enum kl_copy_kind)from->kind,
                            .group = group,
                            .owner = (uint16_t)from->owner,
                            .rank = from->rank,
                            .source = (uint16_t)from->source,
                            .epoch = from->epoch,
                            .journal = from->journal,
                            .created_ms = from->created_ms,
                            .sweeping = from->sweeping};
    (void)snprintf(fact.vault, sizeof fact.vault, "%s", from->vault);
    memcpy(fact.claim_id, from->claim_id.data, KL_ID_LEN);
    return kl_buf_put(to, &fact, sizeof fact);
}

/* Appends a group's facts to *to. */
static enum kl_status collect(struct kl_node_copies *c, struct pass *p, uint16_t group,
                              struct kl_buf *to)
{
    Kluis__V1__CopyFactsRequest request = KLUIS__V1__COPY_FACTS_REQUEST__INIT;
    Kluis__V1__CopyFactsResponse *page = NULL;
    enum kl_status st;

    request.group = p->group = group;
    do {
        st = call(c, group, KL_RPC(Internal, CopyFacts), &request.base);
        kl_pb_wipe_free((ProtobufCMessage *)page, &kl_pb_allocator);
        if (st != KL_OK) {
            return st;
        }
        page = kluis__v1__copy_facts_response__unpack(&kl_pb_allocator, c->reply.len, c->reply.ptr);
        if (page == NULL) {
            return KL_NO_MEMORY;
        }
        p->groups.recovered[group] = p->groups.recovered[group] || page->unchecked;
        for (size_t i = 0; to == &p->facts && i < page->n_groups; i++) {
            p->groups.active[page->groups[i] % KL_GROUPS_MAX] = true;
        }
        for (size_t i = 0; st == KL_OK && i < page->n_facts; i++) {
            st = add_fact(page->facts[i], group, to);
        }
        request.after = page->next;
    } while (st == KL_OK && request.after.len != 0);
    kl_pb_wipe_free(&page->base, &kl_pb_allocator);
    return st;
}

/* Orders facts by name. Those of the metadata group come first, in an order that is repeatable. */
static int by_name(const void *left, const void *right)
{
    const struct kl_copy *a = left;
    const struct kl_copy *b = right;
    const int order = strcasecmp(a->vault, b->vault);

    return order != 0             ? order
           : a->group != b->group ? a->group - b->group
           : a->kind != b->kind   ? (int)a->kind - (int)b->kind
                                  : (a->epoch > b->epoch) - (a->epoch < b->epoch);
}

static size_t sort(struct kl_buf *facts)
{
    const size_t n = facts->len / sizeof(struct kl_copy);

    if (n != 0) {
        qsort(facts->ptr, n, sizeof(struct kl_copy), by_name);
    }
    return n;
}

/* Returns the number of facts about the name, from position `at` on. */
static size_t count_named(const struct kl_copy *facts, size_t at, size_t n, const char *name)
{
    size_t end = at;

    while (end < n && strcasecmp(facts[end].vault, name) == 0) {
        end++;
    }
    return end - at;
}

/* Returns true if the metadata group said the same about a name before and after the other groups
 * were read. Otherwise the facts may stem from different moments of a creation, purge or move. */
static bool is_steady(const struct kl_copy *facts, size_t n, const struct kl_copy *again, size_t m)
{
    for (size_t i = 0; i < m; i++) {
        if (i == n || by_name(&facts[i], &again[i]) != 0 || facts[i].owner != again[i].owner ||
            memcmp(facts[i].claim_id, again[i].claim_id, KL_ID_LEN) != 0) {
            return false;
        }
    }
    return m == n || facts[m].group != 0;
}

static enum kl_status propose(struct kl_node_copies *c, struct pass *p,
                              const struct kl_copy_repair *repair)
{
    Kluis__V1__CopyStepRequest request;
    struct kl_buf command = KL_BUF(KL_RECORD_MAX);
    enum kl_status st = kl_copy_step_request(repair->group, &repair->command, &command, &request);

    p->group = repair->group;
    st = st == KL_OK ? call(c, repair->group, KL_COPY_STEP_METHOD, &request.base) : st;
    st = st == KL_OK ? kl_copy_step_status(kl_buf_bytes(&c->reply)) : st;
    if (st == KL_OK && repair->what != NULL) {
        kl_log(KL_LOG_WARN, "recover", "%s vault=%s group=%u", repair->what, repair->subject.vault,
               (unsigned)(repair->group != 0 ? repair->group : repair->claim_repair.group));
    }
    kl_buf_wipe(&command);
    return st == KL_CHANGED ? KL_OK : st; /* The next pass sees what has changed. */
}

/* Removes the role assignments of a vault that no longer exists, and frees its name. */
static enum kl_status free_name(struct kl_node_copies *c, struct pass *p,
                                struct kl_copy_repair *repair)
{
    Kluis__V1__ReleaseVaultRequest request = KLUIS__V1__RELEASE_VAULT_REQUEST__INIT;
    enum kl_status st;

    p->group = 0;
    request.name = repair->subject.vault;
    request.vault_id = (ProtobufCBinaryData){KL_ID_LEN, repair->subject.claim_id};
    st = call(c, 0, KL_RPC(Internal, ReleaseVault), &request.base);
    if (st == KL_OK) {
        kl_log(KL_LOG_WARN, "recover", "%s vault=%s", repair->what, repair->subject.vault);
    }
    return st;
}

static bool concerns_recovery(const struct pass *p, const struct kl_copy *facts, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        if (p->groups.recovered[facts[i].group] || p->groups.recovered[facts[i].owner]) {
            return true;
        }
    }
    return false;
}

static enum kl_status judge_all(struct kl_node_copies *c, struct pass *p)
{
    const size_t n = sort(&p->facts);
    const size_t m = sort(&p->again);
    const struct kl_copy *facts = (const void *)p->facts.ptr;
    const struct kl_copy *again = (const void *)p->again.ptr;
    enum kl_status st = KL_OK;

    for (size_t i = 0, k = 0, named; st == KL_OK && i < n; i += named) {
        const char *name = facts[i].vault;
        struct kl_copy_repair repair;
        size_t named_again;

        while (k < m && strcasecmp(again[k].vault, name) < 0) {
            k++;
        }
        named = count_named(facts, i, n, name);
        named_again = count_named(again, k, m, name);
        if (!is_steady(facts + i, named, named_again == 0 ? NULL : again + k, named_again)) {
            p->repaired = p->repaired || concerns_recovery(p, facts + i, named);
        } else if (kl_copies_judge(&p->groups, facts + i, named, &repair)) {
            p->repaired = true;
            st = repair.releases ? free_name(c, p, &repair) : propose(c, p, &repair);
        }
    }
    return st;
}

/* Gives the cluster a new identity, once. The passes continue until this node's replica shows it,
 * because the backups of the recovered groups take it from there. */
static enum kl_status change_identity(struct kl_node_copies *c, struct pass *p)
{
    struct kl_copy_repair repair = {.command = KLUIS__LOG__COMMAND__INIT,
                                    .claim_repair = KLUIS__STORE__CLAIM_REPAIR__INIT};
    uint8_t identity[KL_ID_LEN];
    uint8_t random[sizeof(uint64_t)] = {0};
    enum kl_status st = kl_cluster_identity(c->env->view, identity);

    if (st == KL_OK && !c->identity_changed) {
        memcpy(c->old_identity, identity, sizeof identity);
        st = c->env->entropy->fill(c->env->entropy->ctx, random, sizeof random);
        repair.claim_repair.history_id = kl_get_be64(random);
        repair.command.op_case = KLUIS__LOG__COMMAND__OP_CLAIM_REPAIR;
        repair.command.claim_repair = &repair.claim_repair;
        st = st == KL_OK ? propose(c, p, &repair) : st;
        c->identity_changed = st == KL_OK;
    }
    p->repaired = st == KL_OK && memcmp(identity, c->old_identity, KL_ID_LEN) == 0;
    return st;
}

static enum kl_status run_pass(struct kl_node_copies *c, struct pass *p)
{
    enum kl_status st;

    memcpy(p->groups.recovered, c->noted, sizeof c->noted);
    st = collect(c, p, 0, &p->facts);
    if (st == KL_OK) {
        st = change_identity(c, p);
    }
    for (uint16_t id = 1; st == KL_OK && id < KL_GROUPS_MAX; id++) {
        st = p->groups.active[id] ? collect(c, p, id, &p->facts) : KL_OK;
    }
    st = st == KL_OK ? collect(c, p, 0, &p->again) : st;
    st = st == KL_OK ? judge_all(c, p) : st;
    if (st == KL_TOO_LARGE) {
        (void)snprintf(p->waits, sizeof p->waits,
                       "group %u has reached the limit of %d fenced copies; discard some with "
                       "kluis vault resolve",
                       (unsigned)p->group, KL_GROUP_FENCED_MAX);
    } else if (kl_is_silence(st)) {
        kl_topology_explain_silence(c->env->topology(c->env->ctx), p->group, p->waits);
    } else if (st != KL_OK) {
        (void)snprintf(p->waits, sizeof p->waits, "group %u: %s", (unsigned)p->group,
                       kl_status_info(st)->text);
    }
    return st;
}

/* ---- fenced copies ---- */

static enum kl_status count_fenced(struct kl_node_copies *c, uint16_t id)
{
    struct kl_group *group = kl_env_replica(c->env, id);
    Kluis__Log__MoveTable *table = NULL;
    struct kl_read read;
    enum kl_status st = group == NULL ? KL_NOT_FOUND : kl_group_read_local(group, &read);

    if (st != KL_OK) {
        return st;
    }
    st = read.applied == c->counted[id] ? KL_NOT_FOUND : kl_move_table(&read.view, &table);
    if (st == KL_OK) {
        c->counted[id] = read.applied;
        (void)pthread_mutex_lock(&c->lock);
        c->fenced[id].n = 0;
        for (size_t i = 0; i < table->n_moves; i++) {
            if (table->moves[i]->fenced && c->fenced[id].n++ == 0) {
                (void)snprintf(c->fenced[id].first, sizeof c->fenced[id].first, "%s",
                               table->moves[i]->vault);
            }
        }
        (void)pthread_mutex_unlock(&c->lock);
        kl_pb_wipe_free(&table->base, &kl_pb_allocator);
    }
    kl_group_read_local_end(group, &read);
    return st;
}

static enum kl_status count_all_fenced(struct kl_node_copies *c)
{
    enum kl_status st = KL_OK;

    for (uint16_t id = 1; id < KL_GROUPS_MAX; id++) {
        st = kl_first_fault(st, count_fenced(c, id));
    }
    return st;
}

bool kl_node_copies_fenced(struct kl_node_copies *c, uint16_t group, char out[KL_PROBLEM_TEXT_LEN])
{
    size_t n;

    (void)pthread_mutex_lock(&c->lock);
    n = c->fenced[group].n;
    if (n > 1) {
        (void)snprintf(out, KL_PROBLEM_TEXT_LEN, "vault %s and %zu more", c->fenced[group].first,
                       n - 1);
    } else if (n == 1) {
        (void)snprintf(out, KL_PROBLEM_TEXT_LEN, "vault %s", c->fenced[group].first);
    }
    (void)pthread_mutex_unlock(&c->lock);
    return n != 0;
}

/* ---- the task ---- */

bool kl_node_copies_unchecked(struct kl_node_copies *c, uint16_t group,
                              char out[KL_PROBLEM_TEXT_LEN])
{
    (void)pthread_mutex_lock(&c->lock);
    memcpy(out, c->waits, KL_PROBLEM_TEXT_LEN);
    (void)pthread_mutex_unlock(&c->lock);
    return atomic_load(&c->unchecked[group]);
}

/* Lets the recovered groups serve. Unless they are `checked`, their notes stay. */
static void release(struct kl_node_copies *c, bool checked)
{
    (void)count_all_fenced(c); /* The node must not look healthy between the two problems. */
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        char path[PATH_LEN];

        if (c->noted[id] && checked) {
            note_path(c->data_dir, id, path);
            (void)unlink(path); /* If this fails, the next start repeats the check. */
            c->noted[id] = false;
            kl_log(KL_LOG_INFO, "recover", "checked the vaults of a recovered group group=%u",
                   (unsigned)id);
        }
        atomic_store(&c->unchecked[id], false);
    }
}

/* Returns true if the cluster has not stored its topology, so that no vault can ever have moved.
 * The data of a cluster that was below feature level 14 stays so while one of its regions is lost. */
static bool lacks_topology(const struct kl_node_copies *c)
{
    struct kl_group *metadata = kl_env_replica(c->env, 0);
    Kluis__Store__TopologyRecord *record = NULL;
    struct kl_read read;
    enum kl_status st;

    if (!kl_env_has_caught_up(c->env) || kl_group_read_local(metadata, &read) != KL_OK) {
        return false;
    }
    st = kl_core_topology(&read.view, &record);
    kl_group_read_local_end(metadata, &read);
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    return st == KL_NOT_FOUND;
}

static void check(struct kl_node_copies *c)
{
    struct pass p = {.facts = KL_BUF(FACTS_MAX), .again = KL_BUF(FACTS_MAX)};
    const enum kl_status st = run_pass(c, &p);

    kl_buf_wipe(&p.facts);
    kl_buf_wipe(&p.again);
    (void)pthread_mutex_lock(&c->lock);
    memcpy(c->waits, p.waits, sizeof c->waits);
    (void)pthread_mutex_unlock(&c->lock);
    if (kl_is_silence(st) && p.group != 0 && lacks_topology(c)) {
        if (!c->said_unchecked) {
            kl_log(KL_LOG_WARN, "recover",
                   "a group does not answer, so the recovered groups serve before their check; no "
                   "vault can have moved, because the regions are not stored yet group=%u",
                   (unsigned)p.group);
        }
        c->said_unchecked = true;
        c->due_us = kl_clock_mono_us(c->env->clock) + UNCHECKED_US;
        release(c, false);
    } else if (st == KL_OK && !p.repaired) {
        release(c, true);
    }
}

static bool is_due(const struct kl_node_copies *c)
{
    bool noted = false;

    for (size_t id = 0; id < KL_GROUPS_MAX; id++) {
        noted = noted || c->noted[id];
    }
    return noted && kl_clock_mono_us(c->env->clock) >= c->due_us;
}

static struct kl_round run_round(void *ctx)
{
    struct kl_node_copies *c = ctx;

    if (is_due(c)) {
        check(c); /* The problem group_unchecked reports a check that cannot finish. */
    }
    return (struct kl_round){count_all_fenced(c), PERIOD_US};
}

enum kl_status kl_node_copies_new(const struct kl_task_env *env, const char *data_dir,
                                  atomic_bool unchecked[KL_GROUPS_MAX], struct kl_node_copies **out)
{
    struct kl_node_copies *c = kl_calloc(1, sizeof *c);

    if (c == NULL) {
        return KL_NO_MEMORY;
    }
    c->env = env;
    c->data_dir = data_dir;
    c->unchecked = unchecked;
    c->reply = KL_BUF(REPLY_MAX);
    for (uint16_t id = 0; id < KL_GROUPS_MAX; id++) {
        c->noted[id] = atomic_load(&unchecked[id]);
    }
    (void)pthread_mutex_init(&c->lock, NULL);
    (void)pthread_cond_init(&c->changed, NULL);
    (void)count_all_fenced(c);
    c->task = kl_runner_add(env->runner, KL_TASK_COPIES, run_round, c);
    *out = c;
    return KL_OK;
}

void kl_node_copies_free(struct kl_node_copies *c)
{
    if (c != NULL) {
        kl_buf_wipe(&c->reply);
        (void)pthread_cond_destroy(&c->changed);
        (void)pthread_mutex_destroy(&c->lock);
        kl_free(c);
    }
}
