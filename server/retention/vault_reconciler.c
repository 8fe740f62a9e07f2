/* Finishes interrupted vault creations and purges; see vault_reconciler.h. */
#include "server/retention/vault_reconciler.h"

#include "common/alloc.h"
#include "common/backoff.h"

#include "rpc.pb-c.h"

#include <assert.h>
#include <pthread.h>

enum {
    PERIOD_MS = 1000,
    /* After this time, the request that reserved a vault name can no longer be retrying. */
    CLAIM_AGE_MS = KL_DEADLINE_MAX_MS + KL_CLOCK_SKEW_MS,
    DELAY_MAX_MS = 60000,
};

enum step {
    IDLE,
    CALLING,   /* A call to the other group is in progress. */
    ANSWERED,  /* The other group's answer is in `status` and `reply`. */
    PROPOSING, /* A proposal that marks the item as done in this group is in progress. */
};

/* A vault whose creation or purge is recorded in only one of the two groups involved. */
struct item {
    char name[KL_VAULT_NAME_MAX + 1];
    uint8_t vault_id[KL_ID_LEN];
    uint16_t group;       /* The other group, which must be called. */
    struct kl_buf packed; /* The packed request for that call. */
};

struct kl_vault_reconciler {
    struct kl_proposal proposal;
    struct kl_vault_reconciler_options options;
    struct item item;
    uint8_t last[KL_ID_LEN]; /* The id of the vault tried last. The next search starts after it. */
    bool tried;              /* True if `last` is set. */
    uint64_t look_us;
    unsigned failures; /* The number of consecutive failures, which sets the retry delay. */
    /* If `empty` is true, the last search saw no unfinished vault at the log index `applied`. */
    bool empty;
    uint64_t applied;

    /* Guards options.again, and the members that the reply callback changes. */
    pthread_mutex_t lock;
    enum step step;
    enum kl_status status;
    struct kl_buf reply;
    /* Reference count: one for the owner, and one for a call or proposal in progress. */
    unsigned refs;
};

static void drop(struct kl_vault_reconciler *f)
{
    bool last;

    (void)pthread_mutex_lock(&f->lock);
    last = --f->refs == 0;
    (void)pthread_mutex_unlock(&f->lock);
    if (last) {
        kl_buf_wipe(&f->item.packed);
        kl_buf_wipe(&f->reply);
        (void)pthread_mutex_destroy(&f->lock);
        kl_free(f);
    }
}

static enum step step_of(struct kl_vault_reconciler *f)
{
    enum step step;

    (void)pthread_mutex_lock(&f->lock);
    step = f->step;
    (void)pthread_mutex_unlock(&f->lock);
    return step;
}

/* Enters a step, and takes a reference for the call or proposal that is about to start. */
static void begin(struct kl_vault_reconciler *f, enum step step)
{
    (void)pthread_mutex_lock(&f->lock);
    f->step = step;
    f->refs++;
    (void)pthread_mutex_unlock(&f->lock);
}

static void look_in(struct kl_vault_reconciler *f, uint64_t ms)
{
    f->look_us = f->options.clock->mono_us(f->options.clock->ctx) + ms * 1000;
}

/* Asks the owner for a tick at once. The caller holds the lock. */
static void wake(const struct kl_vault_reconciler *f)
{
    if (f->options.again != NULL) {
        f->options.again(f->options.again_ctx, f->options.clock->mono_us(f->options.clock->ctx));
    }
}

/* Ends work on the current item and schedules the next search: at once after a success, and with
 * exponential backoff after a failure. */
static void finish_item(struct kl_vault_reconciler *f, bool success)
{
    look_in(f, success ? 0 : kl_backoff(f->options.period_ms, DELAY_MAX_MS, f->failures));
    f->failures = success ? 0 : f->failures + 1;
    (void)pthread_mutex_lock(&f->lock);
    f->step = IDLE;
    if (success) {
        wake(f);
    }
    (void)pthread_mutex_unlock(&f->lock);
}

/* ---- finding an item ---- */

struct search {
    struct kl_vault_reconciler *f;
    /* Name reservations (claims) made after this time are skipped, because their request may still
     * be running. */
    uint64_t before_ms;
    struct item found;
    bool any;
    bool skipped; /* True if a claim was left to its request. */
    bool behind;  /* True if `found` sorts after the vault tried last, so the search can stop. */
    enum kl_status st;
};

static enum kl_status pack(const ProtobufCMessage *message, struct kl_buf *out)
{
    uint8_t *p = NULL;
    enum kl_status st;

    kl_buf_clear(out);
    st = kl_buf_grow(out, protobuf_c_message_get_packed_size(message), &p);
    if (st == KL_OK && p != NULL) {
        (void)protobuf_c_message_pack(message, p);
    }
    return st;
}

/* Returns true if this vault should be the search's candidate. The search picks the first vault
 * after the one tried last, and otherwise wraps round to the first of all. */
static bool wanted(struct search *s, const char *name, ProtobufCBinaryData vault_id)
{
    if (vault_id.len != KL_ID_LEN || strlen(name) > KL_VAULT_NAME_MAX) {
        s->st = KL_CORRUPT;
        return false;
    }
    s->behind = !s->f->tried || kl_bytes_cmp(kl_bytes_of(vault_id.data, vault_id.len),
                                             kl_bytes_of(s->f->last, KL_ID_LEN)) > 0;
    return s->behind || !s->any;
}

static void take(struct search *s, const char *name, ProtobufCBinaryData vault_id, uint16_t group,
                 const ProtobufCMessage *request)
{
    memcpy(s->found.name, name, strlen(name) + 1);
    memcpy(s->found.vault_id, vault_id.data, KL_ID_LEN);
    s->found.group = group;
    s->st = pack(request, &s->found.packed);
    s->any = s->st == KL_OK;
}

static bool visit_claim(void *arg, const Kluis__Store__ClaimRecord *claim)
{
    struct search *s = arg;
    Kluis__V1__PlaceVaultRequest request = KLUIS__V1__PLACE_VAULT_REQUEST__INIT;
    struct kl_buf vault = KL_BUF(KL_RECORD_MAX);

    s->skipped = s->skipped || claim->claimed_ms > s->before_ms;
    if (claim->claimed_ms > s->before_ms || claim->vault == NULL ||
        !wanted(s, claim->name, claim->vault_id)) {
        return s->st == KL_OK;
    }
    s->st = pack(&claim->vault->base, &vault);
    if (s->st == KL_OK) {
        request.vault.data = vault.ptr;
        request.vault.len = vault.len;
        request.group = claim->group;
        request.expires_ms = claim->claimed_ms + KL_DEADLINE_MAX_MS;
        request.withdraw = true;
        take(s, claim->name, claim->vault_id, (uint16_t)claim->group, &request.base);
    }
    kl_buf_wipe(&vault);
    return s->st == KL_OK && !s->behind;
}

static bool visit_outbox(void *arg, const Kluis__Store__OutboxRecord *item)
{
    struct search *s = arg;
    Kluis__V1__ReleaseVaultRequest request = KLUIS__V1__RELEASE_VAULT_REQUEST__INIT;

    if (wanted(s, item->name, item->vault_id)) {
        request.name = item->name;
        request.vault_id = item->vault_id;
        take(s, item->name, item->vault_id, 0, &request.base);
    }
    return s->st == KL_OK && !s->behind;
}

static bool is_metadata_group(const struct kl_vault_reconciler *f)
{
    return kl_group_id(f->options.group) == 0;
}

static enum kl_status search(struct search *s)
{
    struct kl_group *group = s->f->options.group;
    struct kl_read read;
    enum kl_status st = kl_group_read_local(group, &read);

    if (st != KL_OK) {
        return st;
    }
    /* A search walks over the tombstones of all finished vaults, so an idle group skips it. */
    if (!s->f->empty || read.applied != s->f->applied) {
        st = is_metadata_group(s->f) ? kl_core_pending_claims(&read.view, visit_claim, s)
                                     : kl_core_outbox(&read.view, visit_outbox, s);
    }
    st = st == KL_OK ? s->st : st;
    s->f->empty = st == KL_OK && !s->any && !s->skipped;
    s->f->applied = read.applied;
    kl_group_read_local_end(group, &read);
    return st == KL_OK && !s->any ? KL_NOT_FOUND : st;
}

/* ---- calling the other group ---- */

static void answered(void *arg, enum kl_status status, struct kl_bytes reply)
{
    struct kl_vault_reconciler *f = arg;

    (void)pthread_mutex_lock(&f->lock);
    kl_buf_clear(&f->reply);
    f->status = status;
    if (status == KL_OK) {
        f->status = kl_buf_put(&f->reply, reply.ptr, reply.len);
    }
    f->step = ANSWERED;
    wake(f);
    (void)pthread_mutex_unlock(&f->lock);
    drop(f);
}

static void look(struct kl_vault_reconciler *f)
{
    const struct kl_clock *clock = f->options.clock;
    const struct kl_method *method =
        is_metadata_group(f) ? KL_RPC(Internal, PlaceVault) : KL_RPC(Internal, ReleaseVault);
    struct search s = {.f = f, .found = {.packed = KL_BUF(KL_COMMAND_MAX)}, .st = KL_OK};
    struct kl_group_status status;
    uint64_t wall_ms = clock->wall_ms(clock->ctx);
    uint64_t age_ms = f->options.claim_age_ms;

    look_in(f, f->options.period_ms);
    kl_group_status(f->options.group, &status);
    if (!status.ready) {
        return;
    }
    s.before_ms = wall_ms < age_ms ? 0 : wall_ms - age_ms;
    if (search(&s) != KL_OK) {
        kl_buf_wipe(&s.found.packed);
        return;
    }
    kl_buf_wipe(&f->item.packed);
    f->item = s.found; /* This transfers ownership of the packed request. */
    memcpy(f->last, f->item.vault_id, KL_ID_LEN);
    f->tried = true;
    begin(f, CALLING);
    if (f->options.call(f->options.ctx, f->item.group, method, kl_buf_bytes(&f->item.packed),
                        answered, f) != KL_OK) {
        finish_item(f, false);
        drop(f);
    }
}

/* ---- recording the result in this group ---- */

static void proposed(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes result)
{
    struct kl_vault_reconciler *f = p->arg;

    (void)index;
    /* The result is ignored, because a rejected command means that the work was already done. */
    (void)result;
    finish_item(f, status == KL_OK);
    drop(f);
}

static void propose(struct kl_vault_reconciler *f, const Kluis__Log__Command *command)
{
    struct kl_buf packed = KL_BUF(KL_COMMAND_MAX);
    enum kl_status st = pack(&command->base, &packed);

    if (st != KL_OK) {
        finish_item(f, false);
        return;
    }
    f->proposal = (struct kl_proposal){.command = packed, .done = proposed, .arg = f};
    begin(f, PROPOSING);
    st = kl_group_propose(f->options.group, &f->proposal);
    if (st != KL_OK) {
        kl_buf_wipe(&f->proposal.command);
        finish_item(f, false);
        drop(f);
    }
}

/* Returns the status in the vault group's PlaceVault reply, or KL_UNAVAILABLE if the reply cannot
 * be decoded. */
static enum kl_status placed(struct kl_bytes reply)
{
    Kluis__V1__PlaceVaultResponse *response =
        kluis__v1__place_vault_response__unpack(&kl_pb_allocator, reply.len, reply.ptr);
    Kluis__Log__CommandResult *result = NULL;
    enum kl_status st = KL_UNAVAILABLE;

    if (response != NULL) {
        result = kluis__log__command_result__unpack(&kl_pb_allocator, response->result.len,
                                                    response->result.data);
    }
    if (result != NULL) {
        st = (enum kl_status)result->status;
    }
    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)response, &kl_pb_allocator);
    return st;
}

/* Runs on the metadata group after PlaceVault. Confirms the name reservation if the vault exists,
 * and releases it if the vault can never be created. */
static void after_place(struct kl_vault_reconciler *f, struct kl_bytes reply)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultConfirm confirm = KLUIS__LOG__VAULT_CONFIRM__INIT;
    Kluis__Log__VaultRelease release = KLUIS__LOG__VAULT_RELEASE__INIT;
    ProtobufCBinaryData vault_id = {KL_ID_LEN, f->item.vault_id};
    enum kl_status st = placed(reply);

    if (st == KL_OK) {
        confirm.name = f->item.name;
        confirm.vault_id = vault_id;
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_CONFIRM;
        command.vault_confirm = &confirm;
    } else if (st == KL_VAULT_NOT_FOUND || st == KL_INVALID_ARGUMENT) {
        release.name = f->item.name;
        release.vault_id = vault_id;
        command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_RELEASE;
        command.vault_release = &release;
    } else {
        finish_item(f, false);
        return;
    }
    propose(f, &command);
}

static void after_release(struct kl_vault_reconciler *f)
{
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__OutboxDone done = KLUIS__LOG__OUTBOX_DONE__INIT;

    done.vault_id = (ProtobufCBinaryData){KL_ID_LEN, f->item.vault_id};
    command.op_case = KLUIS__LOG__COMMAND__OP_OUTBOX_DONE;
    command.outbox_done = &done;
    propose(f, &command);
}

static void handle_reply(struct kl_vault_reconciler *f)
{
    enum kl_status st;

    /* No lock is needed for `status` and `reply`, because the only reply has already arrived. */
    st = f->status;
    if (is_metadata_group(f)) {
        if (st == KL_OK) {
            after_place(f, kl_buf_bytes(&f->reply));
            return;
        }
    } else if (st == KL_OK || st == KL_NOT_FOUND) {
        /* The name was released, or no longer belongs to this vault. */
        after_release(f);
        return;
    }
    finish_item(f, false);
}

void kl_vault_reconciler_tick(struct kl_vault_reconciler *f)
{
    enum step step = step_of(f);

    if (step == ANSWERED) {
        handle_reply(f);
    } else if (step == IDLE && f->options.clock->mono_us(f->options.clock->ctx) >= f->look_us) {
        look(f);
    }
}

enum kl_status kl_vault_reconciler_new(const struct kl_vault_reconciler_options *options,
                                       struct kl_vault_reconciler **out)
{
    struct kl_vault_reconciler *f = kl_calloc(1, sizeof *f);

    if (f == NULL) {
        return KL_NO_MEMORY;
    }
    assert(options->call != NULL);
    f->options = *options;
    f->options.period_ms = options->period_ms == 0 ? PERIOD_MS : options->period_ms;
    f->options.claim_age_ms = options->claim_age_ms == 0 ? CLAIM_AGE_MS : options->claim_age_ms;
    f->item.packed = KL_BUF(KL_COMMAND_MAX);
    f->reply = KL_BUF(KL_COMMAND_MAX);
    f->refs = 1;
    (void)pthread_mutex_init(&f->lock, NULL);
    *out = f;
    return KL_OK;
}

void kl_vault_reconciler_free(struct kl_vault_reconciler *f)
{
    if (f != NULL) {
        (void)pthread_mutex_lock(&f->lock);
        f->options.again = NULL; /* A late reply must not wake an owner that is gone. */
        (void)pthread_mutex_unlock(&f->lock);
        drop(f);
    }
}
