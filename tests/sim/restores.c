/*
 * Simulates restoring a vault from a backup. The vault is read from a pinned state (pins.c), a few
 * versions at a time, at any replica that has the pin. The current leader stages each piece in a
 * new vault, and then all pieces are swapped in at once (server/core/apply/stage.c). The new vault
 * must finally hold what the old one held at the pinned index.
 *
 * Unlike the real backup handlers, this code encrypts nothing, because the simulation has no
 * encryption.
 */
#include "tests/sim/clients.h"

#include "common/alloc.h"
#include "server/core/core.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    STEP_ONE_IN = 64, /* slowly, so that much happens meanwhile */
    LOST_ONE_IN = 4,  /* answers */
    RESTORES_MAX = 3, /* in one world: each makes every store larger */
    PARTS_MAX = 256,
    VERSIONS_OF_PART = 5,
    ANSWER_US = 5 * SIM_S, /* then it is asked again */
    LOST_US = 20 * SIM_S,  /* no replica has had the state for so long */
};

enum phase { IDLE, READ, CREATE, STAGE, SWAP, COMPARE };

/* How far the reading has come. */
struct place {
    enum kl_want want;
    char name[16];
    bool within;                /* the object of that name has more versions: */
    uint8_t version[KL_ID_LEN]; /* those behind this one */
    uint64_t objects;
};

struct sim_restores {
    enum phase phase;
    uint64_t number;
    uint16_t group;
    uint8_t pin[KL_ID_LEN];
    uint64_t read_us; /* when that was readable last */
    struct place place;
    struct {
        uint8_t *command; /* packed; the world's heap */
        size_t len;
    } parts[PARTS_MAX];
    size_t parts_n, staged_n;
    uint64_t ticket, asked_us; /* of the proposal in progress; 0 if there is none */
    bool unsure;               /* it may have been done before */
    uint64_t swapped;          /* index */
};

void sim_restores_init(struct sim_world *w)
{
    w->restores = sim_zalloc(&w->heap, sizeof *w->restores);
}

static void forget(struct sim_restores *v)
{
    for (size_t i = 0; i < v->parts_n; i++) {
        sim_free(v->parts[i].command);
    }
    v->parts_n = v->staged_n = 0;
    v->asked_us = 0;
    v->phase = IDLE;
}

void sim_restores_done(struct sim_world *w)
{
    forget(w->restores);
    sim_free(w->restores);
}

bool sim_restores_idle(const struct sim_world *w)
{
    return w->restores->phase == IDLE;
}

/* ---- names ---- */

enum id_of { ID_VAULT = 'c', ID_STAGED = 's', ID_OBJECT = 'o' };

/* The id of something that this restore makes. */
static ProtobufCBinaryData id_of(const struct sim_restores *v, enum id_of what, uint64_t n,
                                 uint8_t id[KL_ID_LEN])
{
    kl_put_be64(id, (uint64_t)what << 56 | v->number);
    kl_put_be64(id + 8, n);
    return (ProtobufCBinaryData){KL_ID_LEN, id};
}

static void name_of(const struct sim_restores *v, char name[32])
{
    (void)snprintf(name, 32, "sim-copy-%" PRIu64, v->number);
}

static struct kl_bytes view_of(ProtobufCBinaryData b)
{
    return (struct kl_bytes){b.data, b.len};
}

static bool same(ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

/* ---- reading ---- */

/* A part that is being made. Nothing of the world changes before it is complete: the node may crash at each step. */
struct part {
    struct sim_world *w;
    const struct kl_view *view;
    struct place place;
    Kluis__Log__VaultStage__Version *versions[VERSIONS_OF_PART];
    size_t versions_n;
    bool made;
    enum kl_status st;
};

static bool add_version(void *arg, const Kluis__Store__VersionRecord *record)
{
    struct part *p = arg;
    Kluis__Log__VaultStage__Version version = KLUIS__LOG__VAULT_STAGE__VERSION__INIT;
    uint8_t id[KL_ID_LEN];
    uint8_t *bytes;
    size_t len;

    p->place.within = p->versions_n == VERSIONS_OF_PART;
    if (p->place.within) {
        return false;
    }
    memcpy(p->place.version, record->meta->version_id.data, KL_ID_LEN);
    version.object_id = id_of(p->w->restores, ID_OBJECT, p->place.objects, id);
    version.version = (Kluis__Store__VersionRecord *)(uintptr_t)record; /* only packed */
    len = protobuf_c_message_get_packed_size(&version.base);
    bytes = kl_malloc(len);
    (void)protobuf_c_message_pack(&version.base, bytes);
    p->versions[p->versions_n++] =
        (void *)protobuf_c_message_unpack(version.base.descriptor, &kl_pb_allocator, len, bytes);
    kl_free(bytes);
    return true;
}

/* The part as a command. object may be NULL. */
static void keep_part(struct part *p, Kluis__Log__VaultStage__Object *object, bool last)
{
    struct sim_restores *v = p->w->restores;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultStage op = KLUIS__LOG__VAULT_STAGE__INIT;
    uint8_t vault[KL_ID_LEN];
    uint8_t staged[KL_ID_LEN];
    char name[32];

    if (v->parts_n == PARTS_MAX) {
        sim_fail(p->w, "the vault does not end");
        return;
    }
    name_of(v, name);
    op.vault = name;
    op.vault_id = id_of(v, ID_VAULT, 0, vault);
    op.staged_id = id_of(v, ID_STAGED, 0, staged);
    op.source = op.tag = (ProtobufCBinaryData){KL_ID_LEN, v->pin};
    op.wrapped_key = (ProtobufCBinaryData){v->parts_n == 0 ? KL_ID_LEN : 0, v->pin};
    op.part = v->parts_n;
    op.last = last;
    op.keep_ms = KL_VAULT_KEEP_MS;
    op.objects = &object;
    op.n_objects = object != NULL;
    op.versions = p->versions;
    op.n_versions = p->versions_n;
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    command.vault_stage = &op;
    v->parts[v->parts_n].len = kluis__log__command__get_packed_size(&command);
    v->parts[v->parts_n].command = sim_alloc(&p->w->heap, v->parts[v->parts_n].len);
    (void)kluis__log__command__pack(&command, v->parts[v->parts_n++].command);
    v->place = p->place;
    p->made = true;
}

/* The object's first versions, or those behind the place. */
static enum kl_status make(struct part *p, const Kluis__Store__ObjectRecord *record)
{
    const bool begins = !p->place.within;
    Kluis__Log__VaultStage__Object object = KLUIS__LOG__VAULT_STAGE__OBJECT__INIT;
    Kluis__Store__ObjectRecord content = *record;
    Kluis__Store__VersionRecord *current = NULL;
    uint8_t id[KL_ID_LEN];
    enum kl_status st = kl_core_version(p->view, NULL, view_of(record->object_id),
                                        view_of(record->current_version), &current);

    p->place.objects += begins;
    p->place.within = false;
    if (st == KL_OK) {
        st = kl_core_versions(p->view, view_of(record->object_id),
                              (struct kl_bytes){p->place.version, begins ? 0 : KL_ID_LEN},
                              add_version, p);
    }
    if (st == KL_OK) {
        content.object_id = content.wrapped_key =
            id_of(p->w->restores, ID_OBJECT, p->place.objects, id);
        content.expiry_ms = content.expiry_s = 0;
        object.kind = sim_kind(p->w);
        object.name = p->place.name;
        object.object = &content;
        object.current = current->meta->attributes;
        keep_part(p, begins ? &object : NULL, false);
    }
    for (size_t i = 0; i < p->versions_n; i++) {
        kl_pb_wipe_free(&p->versions[i]->base, &kl_pb_allocator);
    }
    kl_pb_wipe_free((ProtobufCMessage *)current, &kl_pb_allocator);
    return st;
}

static bool begin_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct part *p = arg;

    (void)snprintf(p->place.name, sizeof p->place.name, "%s", name);
    p->st = make(p, object);
    return false;
}

static void read_part(struct sim_replica *r, const struct kl_view *view)
{
    struct sim_world *w = r->node->w;
    struct sim_restores *v = w->restores;
    struct part p = {.w = w, .view = view, .place = v->place, .st = KL_OK};
    Kluis__Store__VaultRecord *vault = NULL;
    Kluis__Store__ObjectRecord *object = NULL;
    enum kl_status st = kl_core_vault(view, NULL, SIM_VAULT, KL_WANT_LIVE, &vault);
    struct kl_bytes id = st == KL_OK ? view_of(vault->vault_id) : (struct kl_bytes){NULL, 0};

    if (st == KL_OK && p.place.within) {
        st = kl_core_object(view, NULL, id, sim_kind(w), p.place.name, p.place.want, &object);
        st = st == KL_OK ? make(&p, object) : st;
    } else if (st == KL_OK) {
        st = kl_core_objects(view, id, sim_kind(w), p.place.want, p.place.name, begin_object, &p);
        st = st == KL_OK ? p.st : st;
    }
    if (st == KL_OK && !p.made && p.place.want == KL_WANT_LIVE) {
        v->place.want = KL_WANT_DELETED;
        v->place.name[0] = '\0';
    } else if (st == KL_OK && !p.made) {
        keep_part(&p, NULL, true);
        v->phase = CREATE;
    } else if (st != KL_OK) {
        sim_fail(w, "n%" PRIu64 " cannot read a state that is kept: %s", r->node->id,
                 kl_status_name(st));
    }
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
}

static void read_on(struct sim_replica *r)
{
    struct sim_restores *v = r->node->w->restores;
    struct kl_read read;

    if (kl_group_read_pinned(r->group, v->pin, &read) == KL_OK) {
        v->read_us = sim_now(r->node->w);
        read_part(r, &read.view);
        kl_group_read_pinned_end(r->group, &read);
    } else if (sim_now(r->node->w) > v->read_us + LOST_US) {
        forget(v); /* every replica with the pin has restarted, so the backup starts again */
    }
}

/* ---- writing ---- */

struct asked {
    struct kl_proposal proposal; /* first */
    struct sim_replica *replica;
    uint64_t ticket;
};

static void go_on(struct sim_restores *v, uint64_t index)
{
    v->unsure = false;
    if (v->phase == CREATE) {
        v->phase = STAGE;
    } else if (v->phase == STAGE && ++v->staged_n == v->parts_n) {
        v->phase = SWAP;
    } else if (v->phase == SWAP) {
        v->swapped = index;
        v->phase = COMPARE;
    }
}

static void take_result(struct sim_world *w, const Kluis__Log__CommandResult *result,
                        uint64_t index)
{
    struct sim_restores *v = w->restores;

    /* Parts may come twice. The others are refused then, and what they were for is seen later. */
    if (result->status == KL_OK || (v->unsure && v->phase != STAGE)) {
        go_on(v, index);
    } else {
        sim_fail(w, "step %d of a restore is refused: %s %s", v->phase,
                 kl_status_name((enum kl_status)result->status), result->field);
    }
}

static void answered(struct kl_proposal *p, enum kl_status status, uint64_t index,
                     struct kl_bytes packed)
{
    struct asked *a = (struct asked *)p;
    struct sim_world *w = a->replica->node->w;
    struct sim_restores *v = w->restores;
    const bool lost = sim_mix(w->seed + a->ticket) % LOST_ONE_IN == 0;
    Kluis__Log__CommandResult *result = NULL;

    if (status == KL_OK) {
        sim_watch_acked(w, a->replica, index);
        result = kluis__log__command_result__unpack(&kl_pb_allocator, packed.len, packed.ptr);
    }
    if (v->asked_us != 0 && v->ticket == a->ticket) {
        v->asked_us = 0;
        if (result == NULL || lost) {
            v->unsure = v->unsure || status == KL_OK || status == KL_UNAVAILABLE;
        } else {
            take_result(w, result, index);
        }
    }
    kl_pb_wipe_free((ProtobufCMessage *)result, &kl_pb_allocator);
    kl_free(a);
}

static void ask(struct sim_replica *r, struct kl_bytes command)
{
    struct sim_restores *v = r->node->w->restores;
    struct asked *a = kl_calloc(1, sizeof *a);
    enum kl_status st;

    a->replica = r;
    a->ticket = ++v->ticket;
    a->proposal.done = answered;
    a->proposal.command = KL_BUF(KL_COMMAND_MAX);
    st = kl_buf_put(&a->proposal.command, command.ptr, command.len);
    v->asked_us = sim_now(r->node->w);
    st = st == KL_OK ? kl_group_propose(r->group, &a->proposal) : st;
    if (st != KL_OK) { /* it does not lead */
        v->asked_us = 0;
        kl_buf_wipe(&a->proposal.command);
        kl_free(a);
    }
}

static void ask_message(struct sim_replica *r, const Kluis__Log__Command *command)
{
    const size_t len = kluis__log__command__get_packed_size(command);
    uint8_t *bytes = kl_malloc(len);

    (void)kluis__log__command__pack(command, bytes);
    ask(r, (struct kl_bytes){bytes, len});
    kl_free(bytes);
}

static void ask_swap(struct sim_replica *r)
{
    const struct sim_restores *v = r->node->w->restores;
    Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultSwap op = KLUIS__LOG__VAULT_SWAP__INIT;
    uint8_t vault[KL_ID_LEN];
    uint8_t staged[KL_ID_LEN];
    char name[32];

    name_of(v, name);
    op.vault = name;
    op.vault_id = id_of(v, ID_VAULT, 0, vault);
    op.staged_id = id_of(v, ID_STAGED, 0, staged);
    command.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    command.vault_swap = &op;
    ask_message(r, &command);
}

static void ask_vault(struct sim_replica *r)
{
    const struct sim_restores *v = r->node->w->restores;
    uint8_t id[KL_ID_LEN];
    char name[32];

    name_of(v, name);
    (void)id_of(v, ID_VAULT, 0, id);
    ask_message(r, sim_vault_create(name, id));
}

/* ---- comparing ---- */

/* What the new vault holds, counted. */
struct held {
    uint64_t objects, versions;
};

static bool count_object(void *arg, const char *name, const Kluis__Store__ObjectRecord *object)
{
    struct held *h = arg;

    (void)name;
    h->objects++;
    h->versions += object->version_count;
    return true;
}

static bool object_is(const struct kl_view *view, struct kl_bytes vault_id,
                      const Kluis__Log__VaultStage__Object *o)
{
    Kluis__Store__ObjectRecord *now = NULL;
    const bool is =
        kl_core_object(view, NULL, vault_id, o->kind, o->name, KL_WANT_ANY, &now) == KL_OK &&
        same(now->object_id, o->object->object_id) &&
        same(now->current_version, o->object->current_version) &&
        now->version_count == o->object->version_count &&
        now->deleted_ms == o->object->deleted_ms && now->purge_ms >= o->object->purge_ms;

    kl_pb_wipe_free((ProtobufCMessage *)now, &kl_pb_allocator);
    return is;
}

static bool version_is(const struct kl_view *view, const Kluis__Log__VaultStage__Version *version)
{
    const Kluis__Store__VersionRecord *was = version->version;
    Kluis__Store__VersionRecord *now = NULL;
    const bool is = kl_core_version(view, NULL, view_of(version->object_id),
                                    view_of(was->meta->version_id), &now) == KL_OK &&
                    same(now->sealed, was->sealed) && same(now->previous, was->previous);

    kl_pb_wipe_free((ProtobufCMessage *)now, &kl_pb_allocator);
    return is;
}

/* Is everything of the part there? Counts it. */
static bool part_is(const struct kl_view *view, const Kluis__Log__VaultStage *part,
                    struct held *held)
{
    bool is = true;

    for (size_t i = 0; i < part->n_objects; i++) {
        is = is && object_is(view, view_of(part->staged_id), part->objects[i]);
    }
    for (size_t i = 0; i < part->n_versions; i++) {
        is = is && version_is(view, part->versions[i]);
    }
    held->objects += part->n_objects;
    held->versions += part->n_versions;
    return is;
}

static bool equal(const struct sim_world *w, const struct kl_view *view)
{
    const struct sim_restores *v = w->restores;
    Kluis__Store__VaultRecord *vault = NULL;
    struct held was = {0, 0};
    struct held now = {0, 0};
    uint8_t id[KL_ID_LEN];
    const struct kl_bytes staged = view_of(id_of(v, ID_STAGED, 0, id));
    char name[32];
    bool is;

    name_of(v, name);
    is = kl_core_vault(view, NULL, name, KL_WANT_LIVE, &vault) == KL_OK &&
         kl_bytes_eq(view_of(vault->vault_id), staged);
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    for (size_t i = 0; is && i < v->parts_n; i++) {
        Kluis__Log__Command *part =
            kluis__log__command__unpack(&kl_pb_allocator, v->parts[i].len, v->parts[i].command);

        is = part_is(view, part->vault_stage, &was);
        kl_pb_wipe_free(&part->base, &kl_pb_allocator);
    }
    for (enum kl_want want = KL_WANT_LIVE; is && want <= KL_WANT_DELETED; want++) {
        is = kl_core_objects(view, staged, sim_kind(w), want, "", count_object, &now) == KL_OK;
    }
    return is && now.objects == was.objects && now.versions == was.versions;
}

static void compare(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;
    struct sim_restores *v = w->restores;
    struct kl_read read;
    bool is;

    if (sim_watch_applied(r) < v->swapped || kl_group_read_local(r->group, &read) != KL_OK) {
        return;
    }
    is = equal(w, &read.view);
    kl_group_read_local_end(r->group, &read);
    if (!is) {
        sim_fail(w, "n%" PRIu64 " g%u: restore %" PRIu64 " is not what was backed up", r->node->id,
                 r->group_id, v->number);
    }
    w->stats.restores++;
    sim_pins_release(r, v->pin);
    forget(v);
}

/* ---- steps ---- */

static void begin(struct sim_replica *r)
{
    struct sim_world *w = r->node->w;
    struct sim_restores *v = w->restores;

    if (w->troubled && v->number < RESTORES_MAX && sim_pins_any(r, v->pin)) {
        v->number++;
        v->group = r->group_id;
        v->read_us = sim_now(w);
        v->place = (struct place){.want = KL_WANT_LIVE};
        v->unsure = false;
        v->phase = READ;
    }
}

static void step(struct sim_replica *r)
{
    struct sim_restores *v = r->node->w->restores;

    switch (v->phase) {
    case IDLE:
        begin(r);
        break;
    case READ:
        read_on(r);
        break;
    case CREATE:
        ask_vault(r);
        break;
    case STAGE:
        ask(r, (struct kl_bytes){v->parts[v->staged_n].command, v->parts[v->staged_n].len});
        break;
    case SWAP:
        ask_swap(r);
        break;
    case COMPARE:
        compare(r);
        break;
    }
}

void sim_restores_step(struct sim_node *n)
{
    struct sim_world *w = n->w;
    struct sim_restores *v = w->restores;

    /* Where clocks jump by days, what is staged may be out of date. */
    if (!w->plan.certificates || w->plan.topology || w->plan.clock_jumps || n->closing) {
        return;
    }
    /* After the faults, an idle node has too few events to finish in time at the slow pace. */
    if (w->troubled && sim_mix(w->seed ^ w->events_run) % STEP_ONE_IN != 0) {
        return;
    }
    if (v->asked_us != 0 && sim_now(w) > v->asked_us + ANSWER_US) {
        v->asked_us = 0;
        v->unsure = true;
    }
    for (unsigned g = 0; v->asked_us == 0 && g < w->plan.groups; g++) {
        struct sim_replica *r = &n->replicas[g];

        if (r->group != NULL && r->group_id != 0 && (v->phase == IDLE || r->group_id == v->group)) {
            step(r);
        }
    }
}
