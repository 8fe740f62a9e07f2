/* Implements both ends of the checks that precede a reseal; see reseal_checks.h. */
#include "server/handlers/cluster/reseal_checks.h"

#include "server/core/move/departed.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/private.h"
#include "server/handlers/parts.h"

/* A store that an old release recovered has no mark of that, so every cluster is searched.
 * Without a mark, the search gets only this time, and a silent group does not prevent the reseal. */
enum { UNMARKED_SEARCH_US = 3000000 };
enum { CLOCK_MARGIN_MS = 1000 }; /* Another node's cluster time may be this far behind. */

struct checks {
    struct kl_plan proposal;
    char note[sizeof((struct kl_call *)NULL)->note]; /* The log line of a successful reseal. */
    struct kl_fan_out trial;  /* Its method is NULL unless the new seal is in an HSM. */
    size_t next_node, absent; /* `absent` counts the nodes that could not be asked. */
    struct kl_keyring *ring;  /* The keyring after the reseal; NULL if no search is needed. */
    uint32_t value_key;
    uint16_t group;
    bool recovered;
    uint64_t since_ms, give_up_us;
};

static enum kl_status next_check(struct kl_call *call, struct kl_plan *plan);

/* ---- the other nodes' HSMs ---- */

enum kl_status kl_plan_internal_try_seal(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__TrySealRequest *req = (const void *)call->request;
    Kluis__V1__TrySealResponse *r = kl_response(call);
    char why[KL_SEAL_WHY_LEN];

    if (r == NULL || call->node->try_seal == NULL || req->seal_id.len != KL_SEAL_ID_LEN) {
        return r == NULL ? KL_NO_MEMORY : KL_INVALID_ARGUMENT;
    }
    call->node->try_seal(call->node->ctx, req->label, req->seal_id.data, why, sizeof why);
    r->failure = kl_arena_text(call->arena, why);
    return kl_answer_ok(call, plan);
}

static bool needs_seal(const struct kl_node_info *info)
{
    return !info->witness && (info->marks & KL_NODE_REMOVED) == 0;
}

/* A reseal must stay possible after a leak, so a minority may be down. */
static bool may_be_absent(const struct kl_node_view *node, size_t absent)
{
    size_t n = 0;

    for (size_t i = 0; i < node->nodes_n; i++) {
        n += needs_seal(&node->nodes[i]);
    }
    return 2 * absent < n;
}

static enum kl_status node_tried(struct kl_call *call, enum kl_status status,
                                 struct kl_bytes result, struct kl_plan *plan)
{
    struct checks *c = call->state;
    Kluis__V1__TrySealResponse *r = NULL;
    char why[sizeof call->explanation];
    enum kl_status st = status == KL_OK ? c->trial.nodes[0].status : status;

    (void)result;
    st = st == KL_OK ? kl_arena_unpack(call->arena, c->trial.method->response,
                                       c->trial.nodes[0].response, &r)
                     : st;
    if (st == KL_OK && r->failure[0] == '\0') {
        return next_check(call, plan);
    }
    if (st == KL_UNAVAILABLE && may_be_absent(call->node, ++c->absent)) {
        return next_check(call, plan);
    }
    (void)snprintf(why, sizeof why, "the seal is unchanged, because %s %s the new one: %s",
                   call->node->nodes[c->next_node - 1].name,
                   st == KL_OK ? "cannot obtain" : "has not confirmed",
                   st == KL_OK ? r->failure : "it does not answer; start it, or remove it");
    return kl_call_field(call, st == KL_OK ? KL_INVALID_ARGUMENT : KL_QUORUM, "provider", why);
}

/* ---- finding a version of a lost reseal ---- */

struct search {
    struct kl_call *call;
    uint32_t value_key;
    enum kl_status status;
    bool exists, found; /* A version record has the value key, and its owner is known. */
    const Kluis__Store__VaultRecord *vault; /* These three own the versions that are being read. */
    const Kluis__Store__ObjectRecord *object;
    uint32_t kind;
};

/* Notes the result of a step, and returns true if the search continues. */
static bool continues(struct search *s, enum kl_status st)
{
    if (s->status == KL_OK) {
        s->status = st == KL_OK ? kl_call_awaited(s->call) : st;
    }
    return s->status == KL_OK && !s->found;
}

static bool see_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct search *s = arg;
    const struct kl_arena_mark mark = kl_arena_mark(s->call->arena);
    Kluis__Store__VersionRecord *version = NULL;
    const enum kl_status st =
        kl_arena_unpack(s->call->arena, &kluis__store__version_record__descriptor, value, &version);

    (void)key;
    s->exists = st == KL_OK && kl_payload_value_key(kl_pb_view(version->sealed)) == s->value_key;
    kl_arena_rewind(s->call->arena, mark);
    return continues(s, st) && !s->exists;
}

static bool see_version(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct search *s = arg;
    struct kl_arena *arena = s->call->arena;
    Kluis__V1__FindValueKeyUseResponse *r = (void *)s->call->response;

    s->found = kl_payload_value_key(kl_pb_view(version->sealed)) == s->value_key;
    if (s->found) {
        r->vault = kl_arena_text(arena, s->vault->name);
        r->vault_id = kl_arena_bytes(arena, kl_pb_view(s->vault->vault_id));
        r->object_id = kl_arena_bytes(arena, kl_pb_view(s->object->object_id));
        r->version_id = kl_arena_bytes(arena, kl_pb_view(version->meta->version_id));
        r->kind = s->kind;
        r->wrapped_vault_key = kl_arena_bytes(arena, kl_pb_view(s->vault->wrapped_key));
        r->wrapped_object_key = kl_arena_bytes(arena, kl_pb_view(s->object->wrapped_key));
        r->sealed = kl_arena_bytes(arena, kl_pb_view(version->sealed));
    }
    return continues(s, KL_OK);
}

static bool see_deleted_version(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                                const Kluis__Store__VersionRecord *version)
{
    (void)deleted;
    return see_version(arg, version);
}

static bool see_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct search *s = arg;
    const struct kl_view *view = &s->call->read->view;
    const struct kl_bytes id = kl_pb_view(object->object_id), start = {NULL, 0};

    (void)name;
    s->object = object;
    return object->managed ||
           (continues(s, kl_core_versions(view, id, start, see_version, s)) &&
            continues(s, kl_core_versions_deleted(view, id, start, see_deleted_version, s)));
}

static bool see_vault(void *arg, const Kluis__Store__VaultRecord *vault)
{
    struct search *s = arg;
    const struct kl_view *view = &s->call->read->view;
    const struct kl_bytes id = kl_pb_view(vault->vault_id);
    bool more = s->exists;

    s->vault = vault;
    for (s->kind = KL_KIND_SECRET; more && s->kind <= KL_KIND_CERTIFICATE; s->kind++) {
        more = continues(s, kl_core_objects(view, id, s->kind, KL_WANT_LIVE, "", see_object, s)) &&
               continues(s, kl_core_objects(view, id, s->kind, KL_WANT_DELETED, "", see_object, s));
    }
    return more;
}

/* The first pass reads the version records in their order on disk, and usually finds none. They do
 * not name their objects, so only a match leads to the slower pass through the vaults. */
enum kl_status kl_plan_internal_find_value_key_use(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__FindValueKeyUseRequest *req = (const void *)call->request;
    const struct kl_view *view = &call->read->view;
    const struct kl_key from = kl_key_family('w');
    const struct kl_key to = kl_key_prefix_end(&from);
    struct search s = {.call = call, .value_key = req->value_key};

    if (kl_response(call) == NULL) {
        return KL_NO_MEMORY;
    }
    (void)continues(&s,
                    view->scan(view->ctx, kl_key_bytes(&from), kl_key_bytes(&to), see_record, &s));
    if (s.status == KL_OK) {
        const struct kl_departed departed = {*view, kl_group_id(call->group), req->since_ms};

        (void)continues(&s, kl_departed_search(&departed, true, see_vault, &s));
    }
    return s.status == KL_OK ? kl_answer_ok(call, plan) : s.status;
}

static bool opens(struct kl_keyring *ring, const Kluis__V1__FindValueKeyUseResponse *r)
{
    const struct kl_identity id = {kl_pb_view(r->vault_id), kl_pb_view(r->object_id),
                                   kl_pb_view(r->version_id), r->kind};
    uint8_t *plain = kl_private_alloc(r->sealed.len);
    const bool opened =
        plain != NULL && kl_payload_open_at(ring, &id, kl_pb_view(r->wrapped_vault_key),
                                            kl_pb_view(r->wrapped_object_key),
                                            kl_pb_view(r->sealed), plain) == KL_OK;

    kl_private_free(plain, r->sealed.len);
    return opened;
}

static enum kl_status group_searched(struct kl_call *call, enum kl_status status,
                                     struct kl_bytes result, struct kl_plan *plan)
{
    const struct checks *c = call->state;
    Kluis__V1__FindValueKeyUseResponse *r = NULL;
    char why[sizeof call->explanation];
    const enum kl_status st =
        status == KL_OK
            ? kl_arena_unpack(call->arena, KL_RPC(Internal, FindValueKeyUse)->response, result, &r)
            : status;

    if (st == KL_OK ? r->sealed.len == 0 || opens(c->ring, r) : !c->recovered) {
        return next_check(call, plan);
    }
    if (st == KL_OK) {
        (void)snprintf(why, sizeof why,
                       "the vault %s has versions from a reseal that a recovery has lost; first "
                       "repeat that reseal with the same seal, or give --force to make those "
                       "versions permanently unreadable",
                       r->vault);
    } else {
        (void)snprintf(why, sizeof why,
                       "group %u could not be searched for versions from a reseal that a recovery "
                       "has lost (%s); try again, or give --force if no reseal can have been lost",
                       (unsigned)c->group,
                       st == KL_CHANGED ? "a vault was moving" : kl_status_name(st));
    }
    return kl_call_field(call, st == KL_OK ? KL_INVALID_ARGUMENT : KL_QUORUM, "provider", why);
}

/* ---- the order of the checks ---- */

static enum kl_status next_check(struct kl_call *call, struct kl_plan *plan)
{
    struct checks *c = call->state;
    Kluis__V1__FindValueKeyUseRequest request = KLUIS__V1__FIND_VALUE_KEY_USE_REQUEST__INIT;
    enum kl_status st;

    while (c->trial.method != NULL && c->next_node < call->node->nodes_n) {
        const struct kl_node_info *info = &call->node->nodes[c->next_node++];

        if (needs_seal(info)) {
            c->trial.nodes[0].node_id = info->node_id;
            *plan =
                (struct kl_plan){.step = KL_STEP_FAN_OUT, .fan_out = &c->trial, .then = node_tried};
            return KL_OK;
        }
    }
    if (c->group == 0) {
        const uint64_t now_us = kl_clock_mono_us(call->clock);
        /* A refusal must arrive before the caller gives up, or the outcome would seem unknown. */
        const uint64_t most_us =
            now_us < call->deadline_us ? (call->deadline_us - now_us) / 4 * 3 : 0;

        c->since_ms = kl_clock_wall_ms(call->clock) - CLOCK_MARGIN_MS;
        c->give_up_us =
            now_us + (c->recovered || most_us < UNMARKED_SEARCH_US ? most_us : UNMARKED_SEARCH_US);
    }
    c->group = c->ring == NULL ? 0 : kl_node_group_after(call->node, c->group);
    if (c->group == 0) {
        memcpy(call->note, c->note, sizeof c->note);
        *plan = c->proposal;
        c->proposal.command = KL_BUF(0);
        return KL_OK;
    }
    request.group = c->group;
    request.value_key = c->value_key;
    request.since_ms = c->since_ms;
    st = kl_plan_remote(KL_RPC(Internal, FindValueKeyUse), c->group, &request.base, group_searched,
                        plan);
    plan->give_up_us = c->give_up_us;
    return st;
}

static void release(void *arg)
{
    struct checks *c = arg;

    kl_buf_wipe(&c->proposal.command);
    kl_keyring_free(c->ring);
}

enum kl_status kl_reseal_checks_prepare(struct kl_call *call,
                                        const Kluis__Store__KeyringRecord *record,
                                        struct kl_seal *next, size_t value_keys)
{
    const Kluis__V1__ResealRequest *req = (const void *)call->request;
    Kluis__V1__TrySealRequest trial = KLUIS__V1__TRY_SEAL_REQUEST__INIT;
    Kluis__Store__GroupRecord *group = NULL;
    struct checks *c = kl_arena_alloc(call->arena, sizeof *c);
    enum kl_status st = c == NULL ? KL_NO_MEMORY : kl_arena_defer(call->arena, release, c);

    st = st == KL_OK ? kl_core_group(&call->read->view, call->arena, &group) : st;
    if (st != KL_OK) {
        return st;
    }
    call->state = c;
    c->recovered = group->history_id != 0;
    c->value_key = (uint32_t)record->n_value_keys;
    if (kl_keyring_provider(record) == KL_SEAL_PKCS11) {
        trial.label = req->label;
        trial.seal_id = kl_pb_data(kl_bytes_of(kl_seal_id(next), KL_SEAL_ID_LEN));
        c->trial = (struct kl_fan_out){.method = KL_RPC(Internal, TrySeal), .n = 1};
        st = kl_arena_pack(call->arena, &trial.base, &c->trial.request);
    }
    return st == KL_OK && record->n_value_keys > value_keys && !req->force
               ? kl_keyring_open(next, call->entropy, record, &c->ring)
               : st;
}

enum kl_status kl_reseal_checks_run(struct kl_call *call, struct kl_plan *plan)
{
    struct checks *c = call->state;

    c->proposal = *plan;
    *plan = (struct kl_plan){.step = KL_STEP_REPLY};
    memcpy(c->note, call->note, sizeof c->note);
    call->note[0] = '\0';
    return next_check(call, plan);
}
