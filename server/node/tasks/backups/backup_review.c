/* Finds the vaults whose backups have failed or cannot be decrypted; see backup_review.h. */
#include "server/node/tasks/backups/backup_review.h"

#include "common/alloc.h"
#include "server/core/backups.h"
#include "server/core/core.h"

#include <stdio.h>

enum {
    STEP_VAULTS = 64,    /* The most vaults that one step reads, */
    STEP_PROPOSALS = 16, /* and the most commands that it proposes. */
    LOOK_US = 1000000,   /* How often to check whether a pass is needed. */
    REST_US = 60000000,
};

/* The current or last pass over one group. */
struct pass {
    bool running;
    char last[KL_VAULT_NAME_MAX + 1]; /* The pass continues after this vault. */
    uint64_t look_us;                 /* The monotonic time of the next check. */
    /* The circumstances at its start. */
    bool may_propose;
    uint64_t begun_us, applied, revision;
};

struct kl_backup_review {
    struct kl_backup_review_options options;
    struct pass passes[KL_GROUPS_MAX];
    struct kl_proposal proposals[STEP_PROPOSALS];
    atomic_uint pending; /* The number of those proposals that have not completed. */
};

struct step {
    struct kl_backup_review *review;
    struct kl_group *group;
    struct pass *pass;
    Kluis__Store__KeyringRecord *ring;
    unsigned vaults, proposals;
};

enum kl_status kl_backup_propose(struct kl_group *group, Kluis__Log__BackupFailed *op,
                                 struct kl_proposal *proposal)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    uint8_t *out = NULL;
    enum kl_status st;

    command.op_case = KLUIS__LOG__COMMAND__OP_BACKUP_FAILED;
    command.backup_failed = op;
    proposal->command = KL_BUF(KL_COMMAND_MAX);
    st = kl_buf_grow(&proposal->command, kluis__log__command__get_packed_size(&command), &out);
    if (st == KL_OK) {
        (void)kluis__log__command__pack(&command, out);
        st = kl_group_propose(group, proposal);
    }
    if (st != KL_OK) {
        kl_buf_wipe(&proposal->command);
    }
    return st;
}

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    struct kl_backup_review *r = p->arg;

    (void)status;
    (void)index;
    (void)result;
    atomic_fetch_sub(&r->pending, 1);
}

static void forget_key(struct step *s, const Kluis__Store__VaultRecord *vault,
                       ProtobufCBinaryData key_id)
{
    char reason[] = "a backup key was retired, so the last scheduled backup may be unreadable";
    Kluis__Log__BackupFailed op = KLUIS__LOG__BACKUP_FAILED__INIT;
    struct kl_proposal *proposal = &s->review->proposals[s->proposals++];

    op.vault = vault->name;
    op.vault_id = vault->vault_id;
    op.due_ms = vault->backup_due_ms;
    op.reason = reason;
    op.retired_key_id = key_id;
    *proposal = (struct kl_proposal){.done = proposed, .arg = s->review};
    s->pass->applied = 0; /* The command may fail, so another pass must follow. */
    atomic_fetch_add(&s->review->pending, 1);
    if (kl_backup_propose(s->group, &op, proposal) != KL_OK) {
        atomic_fetch_sub(&s->review->pending, 1);
    }
}

static bool has_room(const struct step *s)
{
    return s->vaults < STEP_VAULTS && s->proposals < STEP_PROPOSALS;
}

static bool visit(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct step *s = arg;
    const struct kl_backup_keys keys = kl_backup_keys_of(vault);

    if (vault->backup_failed_ms != 0) {
        s->review->options.failed(s->review->options.arg, s->group, vault);
    }
    if (s->pass->may_propose && kl_backup_key_is_retired(s->ring, keys.scheduled)) {
        forget_key(s, vault, keys.scheduled);
    } else if (s->pass->may_propose && kl_backup_key_is_retired(s->ring, keys.newest)) {
        forget_key(s, vault, keys.newest);
    }
    (void)snprintf(s->pass->last, sizeof s->pass->last, "%s", vault->name);
    s->vaults++;
    return has_room(s);
}

static void take_step(struct step *s, const struct kl_read *read, bool may_propose, uint64_t now_us)
{
    struct pass *p = s->pass;

    if (p->begun_us == 0 || p->may_propose != may_propose || p->revision != s->ring->revision ||
        (!p->running && p->applied != read->applied && now_us - p->begun_us >= REST_US)) {
        *p = (struct pass){.running = true,
                           .may_propose = may_propose,
                           .begun_us = now_us,
                           .applied = read->applied,
                           .revision = s->ring->revision};
    }
    if (p->running && kl_core_vaults(&read->view, KL_WANT_LIVE, p->last, visit, s) != KL_OK) {
        p->applied = 0;
    }
    p->running = !has_room(s);
}

static enum kl_status read_keyring(const struct kl_node_view *view,
                                   Kluis__Store__KeyringRecord **out)
{
    struct kl_group *metadata = view->group(view->ctx, 0);
    struct kl_read read;
    enum kl_status st = metadata == NULL ? KL_UNAVAILABLE : kl_group_read_local(metadata, &read);

    if (st == KL_OK) {
        st = kl_core_keyring(&read.view, NULL, out);
        kl_group_read_local_end(metadata, &read);
    }
    return st;
}

void kl_backup_review_tick(struct kl_backup_review *r, struct kl_group *group, bool leads)
{
    const uint64_t now_us = kl_clock_mono_us(r->options.clock);
    struct step s = {.review = r, .group = group, .pass = &r->passes[kl_group_id(group)]};
    struct kl_read read;

    if (atomic_load(&r->pending) != 0 || (!s.pass->running && now_us < s.pass->look_us)) {
        return;
    }
    if (read_keyring(r->options.view, &s.ring) == KL_OK &&
        kl_group_read_local(group, &read) == KL_OK) {
        take_step(&s, &read, leads, now_us);
        kl_group_read_local_end(group, &read);
    }
    s.pass->look_us = now_us + LOOK_US;
    kl_pb_wipe_free((ProtobufCMessage *)s.ring, &kl_pb_allocator);
}

struct kl_backup_review *kl_backup_review_new(const struct kl_backup_review_options *options)
{
    struct kl_backup_review *r = kl_calloc(1, sizeof *r);

    if (r != NULL) {
        r->options = *options;
    }
    return r;
}

void kl_backup_review_free(struct kl_backup_review *r)
{
    kl_free(r);
}
