/* Implements the membership rules that membership.h describes. */
#include "server/node/membership/membership.h"

#include "server/core/level.h"

#include <assert.h>
#include <raft.h>
#include <stdio.h>
#include <string.h>

enum {
    /* How long a replace-node request waits for the new data directory, which tries to connect
     * every second. */
    CONNECT_WAIT_MS = 1500,
    /* Only a restore produces such a generation, because it starts them at the Unix time. */
    RESTORED_GENERATION_MIN = 1000000000,
    /* A member that lags by at most this many log entries counts as caught up. */
    CATCH_UP_ENTRIES = 256
};

/* ---- matching a data directory to a node id ---- */

enum kl_status kl_may_act_as_node(const Kluis__Store__NodeRecord *record, const uint8_t *first,
                                  const uint8_t uuid[KL_ID_LEN], uint64_t said,
                                  uint64_t *generation)
{
    *generation = 0;
    if (record != NULL && record->removed) {
        return KL_NOT_FOUND;
    }
    if (record == NULL || record->data_uuid.len == 0) {
        return first == NULL || memcmp(first, uuid, KL_ID_LEN) == 0 ? KL_OK : KL_FORBIDDEN;
    }
    *generation = record->generation;
    if (kl_bytes_eq(kl_bytes_of(record->data_uuid.data, record->data_uuid.len),
                    kl_bytes_of(uuid, KL_ID_LEN))) {
        return KL_OK;
    }
    if (said > record->generation) {
        *generation = said;
        return KL_OK;
    }
    return KL_FORBIDDEN;
}

static_assert(sizeof KL_VACANT_UUID == KL_ID_LEN + 1, "it must have the length of an id");

bool kl_place_is_vacant(const Kluis__Store__NodeRecord *record)
{
    return !record->removed &&
           kl_bytes_eq(kl_bytes_of(record->data_uuid.data, record->data_uuid.len),
                       kl_bytes_str(KL_VACANT_UUID));
}

/* Returns true for a day after a node of a restored cluster has joined. Its registration has the
 * backup's time if the cluster's time is held. The time of the restore, which is in the generation,
 * then counts instead, and so does the memory of the admitting leader. */
static bool joined_after_restore(const struct kl_replacement *r)
{
    return r->connected && r->record != NULL && !r->record->removed &&
           r->record->generation >= RESTORED_GENERATION_MIN &&
           (r->filled_vacancy || r->now_ms < r->record->registered_ms + KL_DAY_MS ||
            r->now_ms / 1000 < r->record->generation + KL_DAY_MS / 1000);
}

enum kl_replace_step kl_may_be_replaced(const struct kl_replacement *r, enum kl_status *status)
{
    if (!r->leads) {
        *status = KL_NOT_LEADER;
        return KL_REPLACE_ANSWER;
    }
    if (r->knocks) {
        return KL_REPLACE_TAKE;
    }
    if (!r->readable) {
        *status = KL_UNAVAILABLE;
    } else if (r->waited_ms >= CONNECT_WAIT_MS && joined_after_restore(r)) {
        *status = KL_OK;
    } else if (r->record == NULL || r->record->removed || r->record->generation == 0 ||
               r->now_ms >= r->record->registered_ms + KL_DEADLINE_MAX_MS) {
        *status = KL_NOT_FOUND;
    } else {
        *status = r->connected ? KL_OK : KL_UNAVAILABLE;
    }
    return *status != KL_OK && r->waited_ms < CONNECT_WAIT_MS ? KL_REPLACE_WAIT : KL_REPLACE_ANSWER;
}

/* ---- voting ---- */

void kl_member_address(uint64_t node_id, uint64_t generation, char out[KL_MEMBER_ADDRESS_LEN])
{
    if (generation == 0) {
        (void)snprintf(out, KL_MEMBER_ADDRESS_LEN, "%llu", (unsigned long long)node_id);
    } else {
        (void)snprintf(out, KL_MEMBER_ADDRESS_LEN, "%llu.%llu", (unsigned long long)node_id,
                       (unsigned long long)generation);
    }
}

bool kl_may_vote(const struct kl_group_status *status, uint64_t node_id, uint64_t generation)
{
    char address[KL_MEMBER_ADDRESS_LEN];

    kl_member_address(node_id, generation, address);
    for (size_t i = 0; i < status->members_n; i++) {
        if (strcmp(status->members[i].address, address) == 0) {
            return true;
        }
    }
    return false;
}

static bool is_heard(const struct kl_heard *heard, uint64_t id)
{
    for (size_t i = 0; i < heard->n; i++) {
        if (heard->ids[i] == id) {
            return true;
        }
    }
    return id == heard->self;
}

static const struct kl_group_member *find(const struct kl_group_status *status, uint64_t id)
{
    for (size_t i = 0; i < status->members_n; i++) {
        if (status->members[i].node_id == id) {
            return &status->members[i];
        }
    }
    return NULL;
}

static bool is_close(const struct kl_group_status *status, const struct kl_group_member *m)
{
    return m->match_index + CATCH_UP_ENTRIES >= status->last_index;
}

/* Returns true if the member is connected and caught up. Valid only on the leader, because
 * followers do not know the other members' log positions. */
static bool caught_up(const struct kl_group_status *status, const struct kl_heard *heard,
                      const struct kl_group_member *m)
{
    return m->node_id == heard->self || (is_heard(heard, m->node_id) && is_close(status, m));
}

/* Returns true if, without node_id, a majority of the group's voters would still be connected and
 * caught up. */
static bool can_spare(const struct kl_group_status *status, const struct kl_heard *heard,
                      uint64_t node_id)
{
    size_t left = 0;
    size_t live = 0;

    for (size_t i = 0; i < status->members_n; i++) {
        const struct kl_group_member *m = &status->members[i];

        if (m->role == RAFT_VOTER && m->node_id != node_id) {
            left++;
            live += caught_up(status, heard, m);
        }
    }
    return live > left / 2;
}

bool kl_next_change(const struct kl_group_status *status, const struct kl_heard *heard,
                    const struct kl_place *p, enum kl_member_change *change, const char **address)
{
    const struct kl_group_member *m = find(status, p->node_id);

    *address = p->address;
    if (m != NULL && (!p->member || strcmp(m->address, p->address) != 0)) {
        *address = m->address;
        *change = KL_MEMBER_REMOVE;
        return m->role != RAFT_VOTER || can_spare(status, heard, p->node_id);
    }
    if (!p->member || !is_heard(heard, p->node_id)) {
        return false;
    }
    if (m == NULL) {
        *change = KL_MEMBER_ADD;
        return true;
    }
    if (m->role == RAFT_SPARE) {
        *change = KL_MEMBER_STANDBY;
        return true;
    }
    *change = KL_MEMBER_VOTER;
    return m->role == RAFT_STANDBY && !p->standby && m->match_index != 0 && is_close(status, m);
}

/* Returns true if a connected node should vote in the group, but does not yet. */
static bool awaits_voter(const struct kl_group_status *status, const struct kl_heard *heard,
                         const struct kl_place *places, size_t n)
{
    for (const struct kl_place *p = places; p < places + n; p++) {
        const struct kl_group_member *m = find(status, p->node_id);

        if (p->member && !p->standby && is_heard(heard, p->node_id) &&
            (m == NULL || m->role != RAFT_VOTER)) {
            return true;
        }
    }
    return false;
}

const struct kl_place *kl_next_group_change(const struct kl_group_status *status,
                                            const struct kl_heard *heard,
                                            const struct kl_place *places, size_t n,
                                            enum kl_member_change *change, const char **address)
{
    enum order { DROP, REPLICATE, PROMOTE, LEAVE, NOTHING };
    enum order best = awaits_voter(status, heard, places, n) ? LEAVE : NOTHING;
    const struct kl_place *chosen = NULL;

    for (const struct kl_place *p = places; p < places + n; p++) {
        enum kl_member_change what;
        const char *where;
        enum order order;

        if (!kl_next_change(status, heard, p, &what, &where)) {
            continue;
        }
        if (what == KL_MEMBER_REMOVE) {
            order = p->leaves && strcmp(where, p->address) == 0 ? LEAVE : DROP;
        } else {
            order = what == KL_MEMBER_VOTER ? PROMOTE : REPLICATE;
        }
        if (order < best) {
            best = order;
            chosen = p;
            *change = what;
            *address = where;
        }
    }
    return chosen;
}

/* ---- groups that come and go ---- */

bool kl_group_is_ready(const Kluis__V1__GroupStateResponse *state,
                       const Kluis__Store__GroupRecord *metadata)
{
    return state->level >= kl_level_said(metadata->level) &&
           state->root_floor >= metadata->root_floor;
}

bool kl_removal_is_committed(const Kluis__V1__GroupStateResponse *state, uint64_t node_id)
{
    bool listed = false;

    for (size_t i = 0; i < state->n_voters; i++) {
        listed = listed || state->voters[i] == node_id;
    }
    for (size_t i = 0; i < state->n_others; i++) {
        listed = listed || state->others[i] == node_id;
    }
    return state->committed && !listed;
}

bool kl_may_hear(const struct kl_departure *departure, uint64_t last_index,
                 const Kluis__Peer__Message *message)
{
    if (last_index >= departure->index) {
        return true;
    }
    switch (message->body_case) {
    case KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES:
        return message->append_entries->term >= departure->term;
    case KLUIS__PEER__MESSAGE__BODY_INSTALL_SNAPSHOT:
        return message->install_snapshot->term >= departure->term;
    case KLUIS__PEER__MESSAGE__BODY_CONFIRM:
        return message->confirm->term >= departure->term;
    case KLUIS__PEER__MESSAGE__BODY_REQUEST_VOTE:
    case KLUIS__PEER__MESSAGE__BODY_REQUEST_VOTE_RESULT:
    case KLUIS__PEER__MESSAGE__BODY_TIMEOUT_NOW:
        return false;
    default:
        return true;
    }
}

/* ---- removing and draining nodes ---- */

static bool is_live(const struct kl_group_status *status, const struct kl_heard *heard, uint64_t id)
{
    const struct kl_group_member *m = find(status, id);

    if (!is_heard(heard, id)) {
        return false;
    }
    if (m == NULL) {
        return status->members_n == 0;
    }
    return m->role == RAFT_VOTER && (status->state != RAFT_LEADER || caught_up(status, heard, m));
}

enum kl_status kl_may_leave(const struct kl_group_status *status, const struct kl_heard *heard,
                            const struct kl_seat *seats, size_t n, bool permanently, char *why,
                            size_t why_len)
{
    size_t voters = 0;
    size_t live = 0;
    size_t leaders = 0;

    for (size_t i = 0; i < n; i++) {
        if (!seats[i].goes) {
            voters++;
            if (is_live(status, heard, seats[i].node_id)) {
                live++;
                leaders += seats[i].may_lead;
            }
        }
    }
    if (voters == n) {
        return KL_OK; /* None of the leaving nodes votes in this group. */
    }
    if (permanently && live <= voters / 2) {
        (void)snprintf(why, why_len,
                       "group %u would keep %zu voters, of which %zu are connected and caught "
                       "up: no majority",
                       (unsigned)status->id, voters, live);
        return KL_QUORUM;
    }
    if (leaders == 0) {
        (void)snprintf(why, why_len,
                       "group %u would have no leader: no other node that can lead it is connected "
                       "and caught up; witnesses and nodes that are drained, sealed or being "
                       "removed do not count",
                       (unsigned)status->id);
        return KL_QUORUM;
    }
    return KL_OK;
}
