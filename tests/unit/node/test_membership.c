/* Tests the rules by which nodes are added, become voters, are replaced and leave. */
#include "tests/lib/test.h"

#include "server/node/membership/membership.h"

#include <raft.h>
#include <string.h>

enum { LAST = 10000, BEHIND = 5000 };

static const uint8_t uuid_a[KL_ID_LEN] = {1};
static const uint8_t uuid_b[KL_ID_LEN] = {2};

static Kluis__Store__NodeRecord record_of(const uint8_t *uuid, uint64_t generation)
{
    Kluis__Store__NodeRecord r = KLUIS__STORE__NODE_RECORD__INIT;

    if (uuid != NULL) {
        r.data_uuid = (ProtobufCBinaryData){KL_ID_LEN, (uint8_t *)(uintptr_t)uuid};
    }
    r.generation = generation;
    return r;
}

/* Returns the status of a group of n voters that node 1 leads and in which all are caught up. */
static struct kl_group_status group_of(size_t n)
{
    struct kl_group_status s = {.id = 7, .state = RAFT_LEADER, .last_index = LAST, .members_n = n};

    for (size_t i = 0; i < n; i++) {
        s.members[i] =
            (struct kl_group_member){.node_id = i + 1, .role = RAFT_VOTER, .match_index = LAST};
        kl_member_address(i + 1, 0, s.members[i].address);
    }
    return s;
}

/* Returns node 1's view when it is connected to nodes 2 to n. */
static struct kl_heard hears(size_t n)
{
    struct kl_heard h = {.self = 1};

    for (uint64_t id = 2; id <= n; id++) {
        h.ids[h.n++] = id;
    }
    return h;
}

static struct kl_place place_of(uint64_t id, uint64_t generation, bool member)
{
    struct kl_place p = {.node_id = id, .member = member};

    kl_member_address(id, generation, p.address);
    return p;
}

/* ---- ownership of a node id ---- */

/* Only the registered data directory, or one with a later generation, may act as the node. */
TEST(membership, may_speak)
{
    Kluis__Store__NodeRecord r = record_of(uuid_a, 3);
    uint64_t generation = 99;

    CHECK_OK(kl_may_act_as_node(&r, NULL, uuid_a, 0, &generation));
    CHECK_EQ(generation, 3);
    CHECK_STATUS(kl_may_act_as_node(&r, NULL, uuid_b, 0, &generation), KL_FORBIDDEN);
    CHECK_STATUS(kl_may_act_as_node(&r, NULL, uuid_b, 3, &generation), KL_FORBIDDEN);
    CHECK_OK(kl_may_act_as_node(&r, NULL, uuid_b, 4, &generation));
    CHECK_EQ(generation, 4);

    r.removed = true;
    CHECK_STATUS(kl_may_act_as_node(&r, NULL, uuid_a, 3, &generation), KL_NOT_FOUND);
    CHECK_STATUS(kl_may_act_as_node(&r, NULL, uuid_b, 4, &generation), KL_NOT_FOUND);

    r = record_of(NULL, 0); /* the node was added but has never connected */
    CHECK_OK(kl_may_act_as_node(&r, NULL, uuid_b, 0, &generation));
    CHECK_EQ(generation, 0);
    CHECK_OK(kl_may_act_as_node(NULL, NULL, uuid_b, 0, &generation));
    CHECK_OK(kl_may_act_as_node(NULL, uuid_b, uuid_b, 0, &generation));
    CHECK_STATUS(kl_may_act_as_node(NULL, uuid_a, uuid_b, 0, &generation), KL_FORBIDDEN);
}

/* Only the leader replaces a node's data directory, and it waits briefly for the new one to
 * connect. */
TEST(membership, may_be_replaced)
{
    Kluis__Store__NodeRecord record = record_of(uuid_a, 0);
    struct kl_replacement r = {.readable = true, .record = &record, .now_ms = 1000};
    enum kl_status status = KL_OK;

    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_NOT_LEADER);
    r.leads = true;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_WAIT);
    r.knocks = true;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_TAKE);
    r.knocks = false;
    r.waited_ms = 10000;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_NOT_FOUND);
    r.readable = false;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_UNAVAILABLE);
}

/* A repeated replace request succeeds once the node is back, for up to KL_DEADLINE_MAX_MS after the
 * replacement, in case the first reply was lost. */
TEST(membership, replaced_before)
{
    Kluis__Store__NodeRecord record = record_of(uuid_a, 1);
    struct kl_replacement r = {
        .leads = true, .readable = true, .record = &record, .now_ms = 1000000, .connected = true};
    enum kl_status status = KL_NOT_FOUND;

    record.registered_ms = r.now_ms - 1;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_OK);
    r.connected = false;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_WAIT);
    r.waited_ms = 10000;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_UNAVAILABLE);
    r.connected = true;
    r.now_ms = record.registered_ms + KL_DEADLINE_MAX_MS;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_NOT_FOUND);
}

/* For a day, a node that filled a vacancy can be replaced without an effect. The request first waits
 * for a new data directory. */
TEST(membership, replaced_after_restore)
{
    Kluis__Store__NodeRecord record = record_of(uuid_a, 1800000001);
    struct kl_replacement r = {.leads = true,
                               .readable = true,
                               .record = &record,
                               .now_ms = 1800000001000 + KL_DAY_MS - 1,
                               .connected = true};
    enum kl_status status = KL_NOT_FOUND;

    CHECK(!kl_place_is_vacant(&record));
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_WAIT);
    r.waited_ms = 10000;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_OK);
    r.now_ms++;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_NOT_FOUND);

    /* The day also begins when a node joins long after the restore, even with the backup's time. */
    r.filled_vacancy = true;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_OK);
    r.filled_vacancy = false;
    record.registered_ms = r.now_ms;
    r.now_ms += KL_DAY_MS - 1;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_OK);
    r.now_ms++;
    CHECK_EQ(kl_may_be_replaced(&r, &status), KL_REPLACE_ANSWER);
    CHECK_EQ(status, KL_NOT_FOUND);
}

/* ---- voting ---- */

/* A data directory may vote only if the member list names its node with exactly its generation. */
TEST(membership, may_vote)
{
    struct kl_group_status s = group_of(3);

    CHECK(kl_may_vote(&s, 3, 0));
    CHECK(!kl_may_vote(&s, 3, 1));
    CHECK(!kl_may_vote(&s, 4, 0));
    kl_member_address(3, 12, s.members[2].address);
    CHECK_STR(s.members[2].address, "3.12");
    CHECK(kl_may_vote(&s, 3, 12));
    CHECK(!kl_may_vote(&s, 3, 1));
    CHECK(!kl_may_vote(&s, 3, 0));
}

/* For a new data directory the old member is removed, and the new one is added and promoted from
 * spare to standby to voter. */
TEST(membership, becomes_a_voter)
{
    struct kl_group_status s = group_of(3);
    const struct kl_heard heard = hears(3);
    struct kl_place p = place_of(3, 1, true);
    enum kl_member_change change;
    const char *address = NULL;

    CHECK(kl_next_change(&s, &heard, &p, &change, &address));
    CHECK_EQ(change, KL_MEMBER_REMOVE);
    CHECK_STR(address, "3");

    s.members_n = 2;
    CHECK(kl_next_change(&s, &heard, &p, &change, &address));
    CHECK_EQ(change, KL_MEMBER_ADD);
    CHECK_STR(address, "3.1");

    s.members_n = 3;
    kl_member_address(3, 1, s.members[2].address);
    s.members[2].role = RAFT_SPARE;
    s.members[2].match_index = 0;
    CHECK(kl_next_change(&s, &heard, &p, &change, &address));
    CHECK_EQ(change, KL_MEMBER_STANDBY);

    s.members[2].role = RAFT_STANDBY;
    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
    s.members[2].match_index = BEHIND;
    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
    s.members[2].match_index = LAST - 100;
    p.standby = true;
    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
    p.standby = false;
    CHECK(kl_next_change(&s, &heard, &p, &change, &address));
    CHECK_EQ(change, KL_MEMBER_VOTER);

    s.members[2].role = RAFT_VOTER;
    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
}

/* A disconnected node is neither added nor promoted. */
TEST(membership, away)
{
    struct kl_group_status s = group_of(2);
    const struct kl_heard heard = hears(2);
    const struct kl_place p = place_of(3, 0, true);
    enum kl_member_change change;
    const char *address;

    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
    s = group_of(3);
    s.members[2].role = RAFT_STANDBY;
    CHECK(!kl_next_change(&s, &heard, &p, &change, &address));
}

/* A voter is removed only if most other voters are connected and caught up; a non-voter can always
 * be removed. */
TEST(membership, removal_keeps_a_majority)
{
    uint64_t seed = test_seed();

    for (int round = 0; round < 20000; round++) {
        const size_t n = 1 + test_random(&seed) % 7;
        struct kl_group_status s = group_of(n);
        struct kl_heard heard = {.self = 1};
        const uint64_t id = 1 + test_random(&seed) % n;
        const struct kl_place p = place_of(id, 0, false);
        enum kl_member_change change;
        const char *address;
        size_t others = 0;
        size_t good = 0;

        for (size_t i = 0; i < n; i++) {
            const bool votes = i == 0 || test_random(&seed) % 4 != 0;
            const bool here = i == 0 || test_random(&seed) % 3 != 0;
            const bool close = i == 0 || test_random(&seed) % 3 != 0;

            s.members[i].role = votes ? RAFT_VOTER : RAFT_STANDBY;
            s.members[i].match_index = close ? LAST : BEHIND;
            if (here) {
                heard.ids[heard.n++] = i + 1;
            }
            others += votes && i + 1 != id;
            good += votes && i + 1 != id && here && close;
        }
        CHECK_EQ(kl_next_change(&s, &heard, &p, &change, &address),
                 s.members[id - 1].role != RAFT_VOTER || 2 * good > others);
    }
}

/* Applies the leader's changes until none is left, and writes them to `steps`. A member has caught
 * up as soon as it is a standby. */
static void converge(struct kl_group_status *s, const struct kl_heard *heard,
                     const struct kl_place *places, size_t n, char steps[200])
{
    static const char *const names[] = {[KL_MEMBER_ADD] = "add",
                                        [KL_MEMBER_STANDBY] = "standby",
                                        [KL_MEMBER_VOTER] = "voter",
                                        [KL_MEMBER_REMOVE] = "remove"};
    const struct kl_place *p;
    enum kl_member_change change;
    const char *address;

    steps[0] = 0;
    while ((p = kl_next_group_change(s, heard, places, n, &change, &address)) != NULL) {
        const size_t used = strlen(steps);
        struct kl_group_member *m = s->members;

        CHECK(used < 180);
        (void)snprintf(steps + used, 200 - used, "%s %s; ", names[change], address);
        while (m < s->members + s->members_n && m->node_id != p->node_id) {
            m++;
        }
        if (change == KL_MEMBER_REMOVE) {
            *m = s->members[--s->members_n];
        } else if (change == KL_MEMBER_ADD) {
            *m = (struct kl_group_member){.node_id = p->node_id, .role = RAFT_SPARE};
            (void)snprintf(m->address, sizeof m->address, "%s", address);
            s->members_n++;
        } else {
            m->role = change == KL_MEMBER_VOTER ? RAFT_VOTER : RAFT_STANDBY;
            m->match_index = LAST;
        }
    }
}

/* When a region gets another pair, the old pair leaves only after the new one votes. A removed node
 * does not wait, and a new member that is down does not delay the others. */
TEST(membership, adds_before_it_removes)
{
    struct kl_place places[] = {place_of(2, 0, false), place_of(3, 0, false), place_of(4, 0, true),
                                place_of(5, 0, true), place_of(6, 0, true)};
    const struct kl_heard heard = hears(5);
    struct kl_group_status s = group_of(3);
    char steps[200];

    places[0].leaves = true;
    converge(&s, &heard, places, 5, steps);
    CHECK_STR(steps, "remove 3; add 4; standby 4; add 5; standby 5; voter 4; voter 5; remove 2; ");

    s = group_of(4);
    s.members[3].role = RAFT_STANDBY;
    s.members[3].match_index = BEHIND;
    places[1].member = true;
    converge(&s, &heard, places, 3, steps);
    CHECK_STR(steps, "");
    places[2].standby = true;
    converge(&s, &heard, places, 3, steps);
    CHECK_STR(steps, "remove 2; ");
}

/* ---- groups that come and go ---- */

TEST(membership, new_group_is_ready)
{
    Kluis__Store__GroupRecord metadata = {.level = 14, .root_floor = 3};
    Kluis__V1__GroupStateResponse answer = {.level = 14, .root_floor = 3};

    CHECK(kl_group_is_ready(&answer, &metadata));
    answer.root_floor = 2;
    CHECK(!kl_group_is_ready(&answer, &metadata));
    answer = (Kluis__V1__GroupStateResponse){.level = 1, .root_floor = 3};
    CHECK(!kl_group_is_ready(&answer, &metadata));
}

/* Only a committed member list without the node, in any role, permits shredding. */
TEST(membership, removal_is_committed)
{
    uint64_t ids[] = {1, 2, 3};
    Kluis__V1__GroupStateResponse answer = {
        .voters = ids, .n_voters = 2, .others = ids + 2, .n_others = 1, .committed = true};

    CHECK(kl_removal_is_committed(&answer, 4));
    CHECK(!kl_removal_is_committed(&answer, 2));
    CHECK(!kl_removal_is_committed(&answer, 3));
    answer.committed = false;
    CHECK(!kl_removal_is_committed(&answer, 4));
}

/* A replica that replaces a shredded one neither votes nor follows an earlier leader until it has
 * the log up to its removal. */
TEST(membership, returns_after_shredding)
{
    const struct kl_departure left = {.term = 5, .index = 100};
    Kluis__Peer__AppendEntries append = {.term = 4};
    Kluis__Peer__RequestVote vote = {.term = 9};
    Kluis__Peer__Message m = {.body_case = KLUIS__PEER__MESSAGE__BODY_APPEND_ENTRIES,
                              .append_entries = &append};

    CHECK(!kl_may_hear(&left, 0, &m));
    append.term = 5;
    CHECK(kl_may_hear(&left, 0, &m));
    m.body_case = KLUIS__PEER__MESSAGE__BODY_REQUEST_VOTE;
    m.request_vote = &vote;
    CHECK(!kl_may_hear(&left, 99, &m));
    CHECK(kl_may_hear(&left, 100, &m));
    m = (Kluis__Peer__Message){.body_case = KLUIS__PEER__MESSAGE__BODY_REQUEST_VOTE_RESULT};
    CHECK(!kl_may_hear(&left, 99, &m));
    m.body_case = KLUIS__PEER__MESSAGE__BODY_STREAM_CHUNK;
    CHECK(kl_may_hear(&left, 0, &m));
}

/* ---- leaving ---- */

static enum kl_status go(const struct kl_group_status *s, const struct kl_heard *heard, uint64_t id,
                         uint64_t witness, bool permanently, char why[200])
{
    struct kl_seat seats[KL_NODES_MAX];
    size_t n = 0;

    for (uint64_t i = 1; i <= 3; i++) {
        seats[n++] = (struct kl_seat){.node_id = i, .may_lead = i != witness, .goes = i == id};
    }
    why[0] = 0;
    return kl_may_leave(s, heard, seats, n, permanently, why, 200);
}

/* One of three voters may leave if the other two are connected and caught up. */
TEST(membership, may_go)
{
    struct kl_group_status s = group_of(3);
    struct kl_heard heard = hears(3);
    char why[200];

    CHECK_OK(go(&s, &heard, 3, 0, true, why));
    CHECK_OK(go(&s, &heard, 1, 0, true, why));
    CHECK_OK(go(&s, &heard, 9, 0, true, why)); /* node 9 is not a voter of this group */

    s.members[1].match_index = BEHIND;
    CHECK_STATUS(go(&s, &heard, 3, 0, true, why), KL_QUORUM);
    CHECK_STR(why,
              "group 7 would keep 2 voters, of which 1 are connected and caught up: no majority");
    CHECK_OK(go(&s, &heard, 3, 0, false, why)); /* a drained node keeps its vote */
    CHECK_OK(go(&s, &heard, 2, 0, true, why));

    s = group_of(3);
    heard = hears(2);
    CHECK_STATUS(go(&s, &heard, 2, 0, true, why), KL_QUORUM);
    CHECK_OK(go(&s, &heard, 3, 0, true, why));
}

/* A node may not leave if only a witness would remain to lead the group. */
TEST(membership, somebody_must_lead)
{
    struct kl_group_status s = group_of(3);
    struct kl_heard heard = hears(3);
    char why[200];

    CHECK_OK(go(&s, &heard, 2, 3, false, why));
    s.members[0].role = RAFT_STANDBY;
    CHECK_STATUS(go(&s, &heard, 2, 3, false, why), KL_QUORUM);
    CHECK_STR(
        why, "group 7 would have no leader: no other node that can lead it is connected and caught "
             "up; witnesses and nodes that are drained, sealed or being removed do not count");
}

/* A node that does not lead the group judges a departure only by which nodes are connected. */
TEST(membership, seen_from_outside)
{
    struct kl_group_status s = group_of(3);
    const struct kl_heard all = hears(3);
    const struct kl_heard two = hears(2);
    char why[200];

    s.state = RAFT_FOLLOWER;
    s.members[1].match_index = 0;
    CHECK_OK(go(&s, &all, 3, 0, true, why));
    s = (struct kl_group_status){.id = 7};
    CHECK_OK(go(&s, &all, 1, 0, true, why));
    CHECK_STATUS(go(&s, &two, 1, 0, true, why), KL_QUORUM);
}
