/*
 * Implements Events.List, which returns a vault's event feed one page at a time. A position has the
 * form LOG-INDEX-N: the Raft log (the start of the cluster id, then the group id), the log index,
 * and the number of the event in that entry. The LOG part makes it possible to reject a position
 * from another cluster, or from a vault with the same name in another region. A vault that
 * has moved keeps the LOG part of its first group, and INDEX is its feed index
 * (server/core/records/feed.h).
 * A call that finds no events and asks to wait leaves a struct kl_event_interest as its state. The
 * dispatcher holds the response back, and runs the handler again later.
 */
#include "server/handlers/vaults/events.h"

#include "common/event_filter.h"
#include "common/hash.h"
#include "common/names.h"
#include "server/core/calendar.h"
#include "server/core/records/events.h"
#include "server/core/records/feed.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/parts.h"
#include "server/handlers/vaults/event_names.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    CLUSTER_LEN = 4,
    LOG_LEN = 2 * CLUSTER_LEN + 4,
    POSITION_MAX = LOG_LEN + 1 + 20 + 1 + 10 + 1
};

struct feed {
    struct kl_call *call;
    Kluis__V1__EventListResponse *r;
    struct kl_feed numbering;
    char log[LOG_LEN + 1];
    uint64_t day_ms;
    size_t max;
    enum kl_status st;
};

/* ---- positions ---- */

static char *position_text(const struct feed *f, struct kl_event_place place)
{
    char text[POSITION_MAX];

    (void)snprintf(text, sizeof text, "%s-%" PRIu64 "-%" PRIu32, f->log, place.index, place.n);
    return kl_arena_text(f->call->arena, text);
}

static bool take_number(const char **text, char end, uint64_t max, uint64_t *out)
{
    const char *from = *text;

    *out = 0;
    for (; **text >= '0' && **text <= '9' && *out <= max / 10; (*text)++) {
        *out = *out * 10 + (uint64_t)(**text - '0');
    }
    if (*text == from || **text != end || *out > max) {
        return false;
    }
    *text += end != '\0';
    return true;
}

static enum kl_status parse_position(struct feed *f, const char *text, struct kl_event_place *out)
{
    uint64_t n = 0;

    if (text[0] == '\0') {
        return KL_OK;
    }
    if (strnlen(text, LOG_LEN + 1) <= LOG_LEN || text[LOG_LEN] != '-') {
        return kl_call_field(f->call, KL_INVALID_ARGUMENT, "after",
                             "the value is not a valid event position");
    }
    if (strncmp(text, f->log, LOG_LEN) != 0) {
        return kl_call_field(f->call, KL_NOT_FOUND, "after",
                             "the position is from another cluster or region; list the events "
                             "again without a position");
    }
    text += LOG_LEN + 1;
    if (!take_number(&text, '-', KL_RAFT_INDEX_MAX, &out->index) ||
        !take_number(&text, '\0', UINT32_MAX, &n)) {
        return kl_call_field(f->call, KL_INVALID_ARGUMENT, "after",
                             "the value is not a valid event position");
    }
    out->n = (uint32_t)n;
    return KL_OK;
}

/* ---- filters ---- */

uint32_t kl_event_filter_kind(const Kluis__V1__EventFilter *filter)
{
    uint32_t kind = KL_KIND_CERTIFICATE;

    while (kind != KL_KIND_VAULT && strcmp(filter->kind, kl_kind_name(kind)) != 0) {
        kind--;
    }
    return kind;
}

enum kl_status kl_events_check(struct kl_call *call)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(call);
    const char *why = NULL;

    if (req->wait_ms > KL_EVENT_WAIT_MAX_MS) {
        return kl_call_field(call, KL_INVALID_ARGUMENT, "wait_ms",
                             "a call may wait for at most 50000 ms");
    }
    if (req->n_filters > KL_EVENT_FILTERS_MAX) {
        return kl_call_field(call, KL_TOO_LARGE, "filters", "a call may have at most 256 filters");
    }
    for (size_t i = 0; i < req->n_filters; i++) {
        const char *name = req->filters[i]->name;
        const enum kl_status st = name[0] == '\0' ? KL_OK : kl_object_name_check(name, &why);

        if (st != KL_OK) {
            return kl_call_field(call, st, "filters.name", why);
        }
        if (kl_event_filter_kind(req->filters[i]) == KL_KIND_VAULT) {
            return kl_call_field(call, KL_INVALID_ARGUMENT, "filters.kind",
                                 "the kind must be secret, key or certificate");
        }
    }
    return KL_OK;
}

static bool is_selected(const struct kl_call *call, const char *type,
                        const Kluis__Store__EventRecord *event)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(call);
    bool selected = req->n_filters == 0;

    for (size_t i = 0; !selected && i < req->n_filters; i++) {
        selected = kl_event_selected(req->filters[i]->kind, req->filters[i]->name, type,
                                     kl_kind_name(event->kind), event->name);
    }
    return selected;
}

/* ---- waiting for events ---- */

/* Adds an object to a set, or all objects of the kind if the name is empty. */
static void set_add(struct kl_event_set *set, uint32_t kind, const char *name)
{
    uint32_t hash = kl_hash(KL_HASH_START, &kind, sizeof kind);

    for (; *name != '\0'; name++) {
        const char folded = (char)(*name | ('a' - 'A')); /* Digits and hyphens have this bit. */

        hash = kl_hash(hash, &folded, 1);
    }
    hash ^= hash >> 16;
    set->bits[hash / 64 % KL_EVENT_SET_WORDS] |= UINT64_C(1) << hash % 64;
}

static void set_fill(struct kl_event_set *set)
{
    memset(set, 0xff, sizeof *set);
}

bool kl_event_sets_meet(const struct kl_event_set *a, const struct kl_event_set *b)
{
    uint64_t common = 0;

    for (size_t i = 0; i < KL_EVENT_SET_WORDS; i++) {
        common |= a->bits[i] & b->bits[i];
    }
    return common != 0;
}

/* Adds to the set every filter that kl_event_selected() could match with this event. */
static bool note_change(void *arg, struct kl_event_place place, uint64_t time_ms,
                        const Kluis__Store__EventRecord *event)
{
    (void)place;
    (void)time_ms;
    if (event->kind == KL_KIND_VAULT) {
        set_fill(arg);
    }
    for (uint32_t kind = KL_KIND_SECRET; kind <= KL_KIND_CERTIFICATE; kind++) {
        if (event->kind == kind || event->kind == KL_KIND_CERTIFICATE) {
            set_add(arg, kind, "");
            set_add(arg, kind, event->name);
        }
    }
    return true;
}

enum kl_status kl_events_since(const struct kl_view *view, const char *vault,
                               const uint8_t vault_id[KL_ID_LEN], uint64_t *index,
                               struct kl_event_set *changed)
{
    const struct kl_bytes id = kl_bytes_of(vault_id, KL_ID_LEN);
    struct kl_event_place place = {*index, UINT32_MAX};
    Kluis__Store__VaultRecord *record = NULL;
    bool more = false;
    enum kl_status st = kl_core_vault(view, NULL, vault, KL_WANT_LIVE, &record);

    if (st == KL_OK && !kl_bytes_eq(kl_pb_view(record->vault_id), id)) {
        st = KL_CHANGED;
    }
    kl_pb_wipe_free((ProtobufCMessage *)record, &kl_pb_allocator);
    if (st == KL_OK) {
        st = kl_core_events(view, id, &place, KL_LIST_SCAN_MAX, &more, note_change, changed);
    }
    st = st == KL_OK && more ? KL_TOO_LARGE : st;
    *index = st == KL_OK ? place.index : *index;
    return st;
}

static bool could_wait(const struct kl_call *call)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(call);
    const Kluis__V1__EventListResponse *r = (const Kluis__V1__EventListResponse *)call->response;

    return req != NULL && req->wait_ms != 0 && !req->now && r != NULL && r->waited &&
           r->n_events == 0 && !r->more;
}

struct kl_event_interest *kl_events_interest(const struct kl_call *call)
{
    return could_wait(call) ? call->state : NULL;
}

static enum kl_status note_interest(struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                                    struct kl_event_place end)
{
    const Kluis__V1__EventListRequest *req = kl_events_request(call);
    struct kl_event_interest *interest =
        call->state != NULL ? call->state : kl_arena_alloc(call->arena, sizeof *interest);

    if (interest == NULL) {
        return KL_NO_MEMORY;
    }
    call->state = interest;
    *interest = (struct kl_event_interest){.index = end.index};
    if (vault->vault_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    memcpy(interest->vault_id, vault->vault_id.data, KL_ID_LEN);
    if (req->n_filters == 0) {
        set_fill(&interest->objects);
    }
    for (size_t i = 0; i < req->n_filters; i++) {
        set_add(&interest->objects, kl_event_filter_kind(req->filters[i]), req->filters[i]->name);
    }
    return KL_OK;
}

/* Skips the events that passed while the call waited, which its filters do not select. */
static void skip_examined(const struct kl_call *call, const Kluis__Store__VaultRecord *vault,
                          struct kl_event_place *place)
{
    const struct kl_event_interest *interest = call->state;

    if (interest != NULL &&
        kl_bytes_eq(kl_pb_view(vault->vault_id), kl_bytes_of(interest->vault_id, KL_ID_LEN))) {
        *place = (struct kl_event_place){interest->index, UINT32_MAX};
    }
}

/* ---- listing events ---- */

static bool add_event(void *arg, struct kl_event_place place, uint64_t time_ms,
                      const Kluis__Store__EventRecord *from)
{
    struct feed *f = arg;
    struct kl_arena *arena = f->call->arena;
    char type[KL_EVENT_TYPE_LEN];
    Kluis__V1__Event *event;

    f->st = kl_event_type_name(from, type);
    if (f->st != KL_OK || !is_selected(f->call, type, from)) {
        return f->st == KL_OK;
    }
    if (f->r->n_events == f->max) {
        return false;
    }
    event = kl_arena_message(arena, &kluis__v1__event__descriptor);
    if (event == NULL) {
        f->st = KL_NO_MEMORY;
        return false;
    }
    f->r->events[f->r->n_events++] = event;
    event->time_ms = time_ms;
    event->not_before_s = from->not_before_s;
    event->expires_s = from->expires_s;
    event->position = position_text(f, place);
    event->type = kl_arena_text(arena, type);
    event->kind = kl_arena_text(arena, kl_kind_name(from->kind));
    event->name = kl_arena_text(arena, from->name);
    f->st = kl_id_text(arena, from->version_id, &event->version);
    return f->st == KL_OK;
}

/* Reads how the vault's events are numbered, and creates the response. */
static enum kl_status open_feed(struct feed *f, const Kluis__Store__VaultRecord *vault)
{
    struct kl_call *call = f->call;
    Kluis__Store__GroupRecord *group = NULL;
    bool moved;
    enum kl_status st = kl_core_group(&call->read->view, call->arena, &group);

    st = st == KL_OK && group->cluster_id.len < CLUSTER_LEN ? KL_CORRUPT : st;
    st = st == KL_OK ? kl_core_feed(&call->read->view, kl_pb_view(vault->vault_id), &f->numbering)
                     : st;
    if (st != KL_OK) {
        return st;
    }
    f->day_ms = group->day_ms;
    moved = f->numbering.origin != 0;
    (void)snprintf(f->log, sizeof f->log, "%08" PRIx32 "%04x",
                   moved ? f->numbering.log_id : kl_get_be32(group->cluster_id.data),
                   (unsigned)(uint16_t)(moved ? f->numbering.origin : kl_group_id(call->group)));
    f->r = kl_response(call);
    if (f->r == NULL) {
        return KL_NO_MEMORY;
    }
    f->r->events = kl_arena_array(call->arena, f->max, sizeof *f->r->events);
    return f->r->events == NULL ? KL_NO_MEMORY : KL_OK;
}

/* Reports the time and how far back the feed is complete. A cluster restore removes all events. */
static enum kl_status report_span(const struct feed *f)
{
    /* A node that has just started does not know the cluster time yet. */
    const uint64_t now_ms =
        f->call->time_ms != 0 ? f->call->time_ms : kl_clock_wall_ms(f->call->clock);
    const uint64_t keep_ms = KL_EVENTS_KEEP_DAYS * f->day_ms;
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_core_applied(&f->call->read->view, f->call->arena, &applied);
    struct kl_clock_state clock;
    uint64_t lost, since_ms;

    st = st == KL_OK ? kl_core_clock(&f->call->read->view, &clock) : st;
    if (st != KL_OK) {
        return st;
    }
    lost = applied->events_gone > f->numbering.lost ? applied->events_gone : f->numbering.lost;
    since_ms = (lost / KL_RESTORED_INDEX_RATE + 1) * 1000;
    /* A full feed loses events early, in batches that leave it somewhat below the limit. Its oldest
     * event is the one that expires at events_due_ms. */
    if (applied->events > KL_EVENTS_MAX / 2 && applied->events_due_ms > since_ms + keep_ms) {
        since_ms = applied->events_due_ms - keep_ms;
    }
    f->r->time_ms = now_ms;
    f->r->differed_ms = kl_lag_between(f->call->time_ms, f->call->calendar_ms) != 0
                            ? now_ms
                            : kl_lag_changed_ms(applied, clock.differed_ms, now_ms);
    if (now_ms > since_ms) {
        f->r->keep_ms = now_ms - since_ms < keep_ms ? now_ms - since_ms : keep_ms;
    }
    return KL_OK;
}

static enum kl_status list(struct feed *f, const Kluis__Store__VaultRecord *vault,
                           struct kl_event_place *place)
{
    bool more = false;
    enum kl_status st = kl_core_events(&f->call->read->view, kl_pb_view(vault->vault_id), place,
                                       KL_LIST_SCAN_MAX, &more, add_event, f);

    if (st == KL_TOO_OLD) {
        return kl_call_field(f->call, KL_NOT_FOUND, "after",
                             "some events after this position are no longer kept and have been "
                             "missed; list the events again without a position");
    }
    f->r->more = more;
    return st == KL_OK ? f->st : st;
}

/* Advances the position to the last applied log entry, when no more events follow. A stale read may
 * be behind the caller's position, which then stays unchanged. */
static enum kl_status to_the_end(const struct feed *f, struct kl_event_place *place)
{
    struct kl_call *call = f->call;
    Kluis__Store__AppliedRecord *applied = NULL;
    enum kl_status st = kl_core_applied(&call->read->view, call->arena, &applied);
    const uint64_t end = st == KL_OK ? kl_feed_index(&f->numbering, applied->index) : 0;

    if (st == KL_OK && end >= place->index) {
        *place = (struct kl_event_place){end, UINT32_MAX};
    } else if (st == KL_OK && !call->stale) {
        st = kl_call_field(call, KL_NOT_FOUND, "after",
                           "the log entry at this position has been lost; list the events again "
                           "without a position");
    }
    return st;
}

enum kl_status kl_plan_event_list(struct kl_call *call, struct kl_plan *plan)
{
    const Kluis__V1__EventListRequest *req = (const Kluis__V1__EventListRequest *)call->request;
    struct feed f = {.call = call, .st = KL_OK};
    struct kl_event_place place = {0, 0};
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st = kl_field_page_size(call, req->page_size, &f.max);

    plan->step = KL_STEP_REPLY;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault) : st;
    st = st == KL_OK ? open_feed(&f, vault) : st;
    st = st == KL_OK && req->after[0] == '\0' ? report_span(&f) : st;
    st = st == KL_OK ? parse_position(&f, req->after, &place) : st;
    if (st == KL_OK && !req->now) {
        skip_examined(call, vault, &place);
        st = list(&f, vault, &place);
    }
    if (st == KL_OK && !f.r->more) {
        st = to_the_end(&f, &place);
    }
    if (st != KL_OK) {
        return st;
    }
    f.r->position = position_text(&f, place);
    /* A replica that has lost its leader would wait without seeing any event. */
    f.r->waited = !call->stale;
    return could_wait(call) ? note_interest(call, vault, place) : KL_OK;
}
