/*
 * Implements Events.List, which returns a vault's event feed one page at a time. A position has the
 * form LOG-INDEX-N: the Raft log (the start of the cluster id, then the group id), the log index,
 * and the number of the event in that entry. The LOG part makes it possible to reject a position
 * from another cluster, or from a vault with the same name in another region. A vault that
 * has moved keeps the LOG part of its first group, and INDEX is its feed index
 * (server/core/records/feed.h).
 */
#include "server/core/records/events.h"

#include "common/names.h"
#include "server/core/records/feed.h"
#include "server/core/records/store_keys.h"
#include "server/handlers/parts.h"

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
    size_t max;
    enum kl_status st;
};

/* ---- event type names ---- */

static const char *const subjects[] = {"Vault", "Secret", "Key", "Certificate"};

static const struct {
    bool azures;
    const char *text;
} types[KL_EVENT_TYPES] = {
    [KL_EVENT_CREATED] = {false, "Created"},
    [KL_EVENT_NEW_VERSION] = {true, "NewVersionCreated"},
    [KL_EVENT_NEAR_EXPIRY] = {true, "NearExpiry"},
    [KL_EVENT_EXPIRED] = {true, "Expired"},
    [KL_EVENT_DELETED] = {false, "Deleted"},
    [KL_EVENT_RECOVERED] = {false, "Recovered"},
    [KL_EVENT_PURGED] = {false, "Purged"},
    [KL_EVENT_RESTORED] = {false, "Restored"},
    [KL_EVENT_POLICY] = {true, "AccessPolicyChanged"},
    [KL_EVENT_VERSION_DELETED] = {false, "VersionDeleted"},
    [KL_EVENT_VERSION_RECOVERED] = {false, "VersionRecovered"},
    [KL_EVENT_VERSION_PURGED] = {false, "VersionPurged"},
};

static enum kl_status put_names(Kluis__V1__Event *event, const Kluis__Store__EventRecord *from)
{
    char text[80];
    enum kl_status st;

    if (from->kind > KL_KIND_CERTIFICATE || from->type == 0 || from->type >= KL_EVENT_TYPES) {
        return KL_CORRUPT;
    }
    (void)snprintf(text, sizeof text, "%s.%s%s",
                   types[from->type].azures ? "Microsoft.KeyVault" : "Kluis", subjects[from->kind],
                   types[from->type].text);
    st = kl_pb_string(&event->type, text);
    st = st == KL_OK ? kl_pb_string(&event->kind, kl_kind_name(from->kind)) : st;
    st = st == KL_OK ? kl_pb_string(&event->name, from->name) : st;
    return st == KL_OK && from->version_id.len != 0 ? kl_pb_hex(&event->version, &from->version_id)
                                                    : st;
}

/* ---- positions ---- */

static enum kl_status put_position(const struct feed *f, struct kl_event_place place, char **slot)
{
    char text[POSITION_MAX];

    (void)snprintf(text, sizeof text, "%s-%" PRIu64 "-%" PRIu32, f->log, place.index, place.n);
    return kl_pb_string(slot, text);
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

/* ---- listing events ---- */

static bool add(void *arg, struct kl_event_place place, uint64_t time_ms,
                const Kluis__Store__EventRecord *from)
{
    struct feed *f = arg;
    Kluis__V1__Event *event;

    if (f->r->n_events == f->max) {
        return false;
    }
    event = kl_pb_new(&kluis__v1__event__descriptor);
    if (event == NULL) {
        f->st = KL_NO_MEMORY;
        return false;
    }
    f->r->events[f->r->n_events++] = event;
    event->time_ms = time_ms;
    event->not_before_s = from->not_before_s;
    event->expires_s = from->expires_s;
    f->st = put_position(f, place, &event->position);
    f->st = f->st == KL_OK ? put_names(event, from) : f->st;
    return f->st == KL_OK;
}

static enum kl_status begin(struct feed *f, const Kluis__Store__VaultRecord *vault)
{
    Kluis__Store__GroupRecord *group = NULL;
    enum kl_status st = kl_core_group(&f->call->read->view, &group);

    if (st == KL_OK && group->cluster_id.len < CLUSTER_LEN) {
        st = KL_CORRUPT;
    }
    st = st == KL_OK
             ? kl_core_feed(&f->call->read->view, kl_pb_view(vault->vault_id), &f->numbering)
             : st;
    if (st == KL_OK) {
        const bool moved = f->numbering.origin != 0;
        const uint16_t origin = moved ? (uint16_t)f->numbering.origin : kl_group_id(f->call->group);

        (void)snprintf(f->log, sizeof f->log, "%08" PRIx32 "%04x",
                       moved ? f->numbering.log_id : kl_get_be32(group->cluster_id.data),
                       (unsigned)origin);
        f->r = kl_response(f->call);
        st = f->r == NULL ? KL_NO_MEMORY : KL_OK;
    }
    kl_pb_wipe_free((ProtobufCMessage *)group, &kl_pb_allocator);
    if (st == KL_OK) {
        f->r->events = kl_calloc(f->max, sizeof(Kluis__V1__Event *));
        st = f->r->events == NULL ? KL_NO_MEMORY : KL_OK;
    }
    return st;
}

static enum kl_status list(struct feed *f, const Kluis__Store__VaultRecord *vault,
                           struct kl_event_place *place)
{
    bool more = false;
    enum kl_status st = kl_core_events(&f->call->read->view, kl_pb_view(vault->vault_id), place,
                                       KL_LIST_SCAN_MAX, &more, add, f);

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
    enum kl_status st = kl_core_applied(&call->read->view, &applied);
    const uint64_t end = st == KL_OK ? kl_feed_index(&f->numbering, applied->index) : 0;

    if (st == KL_OK && end >= place->index) {
        *place = (struct kl_event_place){end, UINT32_MAX};
    } else if (st == KL_OK && !call->stale) {
        st = kl_call_field(call, KL_NOT_FOUND, "after",
                           "the log entry at this position has been lost; list the events again "
                           "without a position");
    }
    kl_pb_wipe_free((ProtobufCMessage *)applied, &kl_pb_allocator);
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
    st = st == KL_OK ? kl_call_needs_level(call, KL_LEVEL_8) : st;
    st = st == KL_OK ? kl_read_vault(call, req->vault, KL_WANT_LIVE, &vault) : st;
    st = st == KL_OK ? begin(&f, vault) : st;
    st = st == KL_OK ? parse_position(&f, req->after, &place) : st;
    if (st == KL_OK && !req->now) {
        st = list(&f, vault, &place);
    }
    if (st == KL_OK && !f.r->more) {
        st = to_the_end(&f, &place);
    }
    st = st == KL_OK ? put_position(&f, place, &f.r->position) : st;
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    return st;
}
