/*
 * Tests the handlers that must allow for a vault move: the event feed, and those that visit the
 * groups one after another. The tests apply the move's steps themselves, so that they can stop it
 * in any phase.
 */
#include "server/core/level.h"
#include "server/core/move/move.h"
#include "server/core/records/store_keys.h"
#include "server/crypto/keyring/change.h"
#include "server/moves/plan.h"
#include "server/topology/record.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define TEXT(s)      ((char *)(uintptr_t)(s))
#define ACTION(name) KL_MOVE_ACTION(name)

enum { TOKEN_LEN = KL_PAGE_TOKEN_MAX + 1 };

struct scene {
    struct fix *f;
    struct kl_kv_view over[FIX_GROUPS];
    struct kl_view views[FIX_GROUPS];
    Kluis__Store__ClaimRecord *claim;
    struct kl_move move;
};

/* Creates the vault "team" in group 2, and prepares its move to group 1. */
static void open_scene(struct scene *s)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    s->f = fix_new(2);
    for (size_t i = 0; i < FIX_GROUPS; i++) {
        fix_raise(s->f, i, KL_LEVEL_NEWEST);
        s->over[i] = (struct kl_kv_view){.kv = fake_store_kv(s->f->stores[i])};
        s->views[i] = kl_kv_view(&s->over[i]);
    }
    req.name = TEXT("team");
    req.location = TEXT("south");
    req.resource_group = TEXT("shop");
    check_call(s->f, "/kluis.v1.Vaults/Create", &req.base, KL_OK, NULL, NULL);
    set_secret(s->f, "team", "db", "value", NULL);
    CHECK_OK(kl_core_claim(&s->views[0], NULL, "team", &s->claim));
    s->move = (struct kl_move){.vault = "team",
                               .claim_id = kl_bytes_of(s->claim->vault_id.data, KL_ID_LEN),
                               .epoch = 1,
                               .source = 2,
                               .target = 1,
                               .location = "north"};
}

static void close_scene(struct scene *s)
{
    kl_pb_wipe_free(&s->claim->base, &kl_pb_allocator);
    fix_free(s->f);
}

static Kluis__Log__MoveState *state_in(struct scene *s, uint32_t group)
{
    Kluis__Log__MoveState *state = NULL;
    const enum kl_status st = kl_move_state(&s->views[group], "team", &state);

    CHECK(st == KL_OK || st == KL_NOT_FOUND);
    return state;
}

/* Applies the move's steps up to and including `last`. The claim stays as it is. */
static void run_through(struct scene *s, Kluis__Log__MoveStep__Action last)
{
    for (Kluis__Log__MoveStep__Action done = ACTION(NONE); done != last;) {
        Kluis__Log__MoveState *source = state_in(s, 2), *target = state_in(s, 1);
        Kluis__Log__Command command = KLUIS__LOG__COMMAND__INIT;
        Kluis__Log__MoveStep step, *batch = NULL;
        struct kl_buf packed = KL_BUF(KL_COMMAND_MAX);
        enum kl_move_turn turn;

        s->move.at_source = source;
        s->move.at_target = target;
        turn = kl_move_next(&s->move, &step);
        CHECK(turn != KL_MOVE_FINISHED && turn != KL_MOVE_ABANDONED);
        if (turn == KL_MOVE_READ) {
            CHECK_OK(kl_move_read(&s->views[2], target, KL_MOVE_BATCH_MAX, &packed));
            batch = kluis__log__move_step__unpack(&kl_pb_allocator, packed.len, packed.ptr);
        }
        command.op_case = KLUIS__LOG__COMMAND__OP_MOVE_STEP;
        command.move_step = batch != NULL ? batch : &step;
        done = command.move_step->action;
        CHECK_OK(fake_store_apply(s->f->stores[turn == KL_MOVE_TO_SOURCE ? 2 : 1], &command));
        kl_pb_wipe_free((ProtobufCMessage *)batch, &kl_pb_allocator);
        kl_pb_wipe_free((ProtobufCMessage *)source, &kl_pb_allocator);
        kl_pb_wipe_free((ProtobufCMessage *)target, &kl_pb_allocator);
        kl_buf_wipe(&packed);
    }
}

/* Points the claim at the target, as the metadata group does between ACTIVATE and CLEAN. */
static void follow(struct scene *s)
{
    const struct kl_key key = kl_key_claim("team");
    uint8_t packed[256];
    struct kl_batch batch;

    s->claim->group = 1;
    s->claim->move_epoch = 1;
    CHECK(kluis__store__claim_record__get_packed_size(s->claim) <= sizeof packed);
    kl_batch_init(&batch, KL_BATCH_MAX);
    kl_batch_put(&batch, kl_key_bytes(&key),
                 kl_bytes_of(packed, kluis__store__claim_record__pack(s->claim, packed)));
    CHECK_OK(kl_kv_write(s->over[0].kv, &batch, false));
    kl_batch_done(&batch);
}

static void finish(struct scene *s)
{
    run_through(s, ACTION(ACTIVATE));
    follow(s);
    run_through(s, ACTION(CLEAN));
}

static struct answer ask_as_node(struct scene *s, const char *method,
                                 const ProtobufCMessage *request)
{
    const struct ask ask = {.method = method, .request = request, .from_node = 2, .token = ""};

    return fix_ask(s->f, &ask);
}

static struct answer events_after(struct scene *s, const char *position)
{
    Kluis__V1__EventListRequest req = KLUIS__V1__EVENT_LIST_REQUEST__INIT;
    struct answer a;

    req.vault = TEXT("team");
    req.after = TEXT(position);
    a = call(s->f, "/kluis.v1.Events/List", &req.base);
    CHECK_OK(a.st);
    return a;
}

TEST(move_carry, feed_positions_stay_valid)
{
    const Kluis__V1__EventListResponse *old, *all, *rest, *none;
    struct answer a[4];
    struct scene s;

    open_scene(&s);
    run_through(&s, ACTION(FREEZE));
    a[0] = events_after(&s, "");
    old = (const void *)a[0].response;
    finish(&s);
    set_secret(s.f, "team", "later", "value", NULL);
    a[1] = events_after(&s, "");
    all = (const void *)a[1].response;
    a[2] = events_after(&s, old->position);
    rest = (const void *)a[2].response;
    a[3] = events_after(&s, rest->position);
    none = (const void *)a[3].response;

    CHECK(old->n_events == 2 && all->n_events == 3 && rest->n_events == 1 && none->n_events == 0);
    CHECK_STR(all->events[1]->position, old->events[1]->position);
    CHECK_STR(rest->events[0]->name, "later");
    for (size_t i = 0; i < 4; i++) {
        answer_free(&a[i]);
    }
    close_scene(&s);
}

/* Returns the number of vaults on one page of the list, and replaces `token` with the next one. */
static size_t list_page(struct scene *s, char token[TOKEN_LEN])
{
    Kluis__V1__VaultListRequest req = KLUIS__V1__VAULT_LIST_REQUEST__INIT;
    const Kluis__V1__VaultListResponse *r;
    struct answer a;
    size_t n;

    req.page_token = token;
    a = call(s->f, "/kluis.v1.Vaults/List", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    n = r->n_vaults;
    (void)snprintf(token, TOKEN_LEN, "%s", r->next_page_token);
    answer_free(&a);
    return n;
}

static size_t list_rest(struct scene *s, char token[TOKEN_LEN])
{
    size_t n = 0;

    do {
        n += list_page(s, token);
    } while (token[0] != '\0');
    return n;
}

TEST(move_carry, a_list_does_not_miss_the_vault)
{
    char slow[TOKEN_LEN] = "", token[TOKEN_LEN] = "";
    struct scene s;

    open_scene(&s);
    CHECK_EQ(list_page(&s, slow), 0); /* this list has passed the target */
    run_through(&s, ACTION(FREEZE));
    CHECK_EQ(list_rest(&s, token), 1);
    run_through(&s, ACTION(SWITCH));
    CHECK_EQ(list_rest(&s, token), 1);
    finish(&s);
    CHECK_EQ(list_rest(&s, slow), 1);
    atomic_fetch_add(&s.f->wall_ahead_ms, 10);
    CHECK_EQ(list_rest(&s, token), 1);
    close_scene(&s);
}

static enum kl_status show(struct scene *s, const Kluis__V1__ShowVaultRequest *req)
{
    struct answer a = ask_as_node(s, "/kluis.v1.Internal/ShowVault", &req->base);
    const enum kl_status st = a.st;

    answer_free(&a);
    return st;
}

/* A creation releases the claim, and the role assignments, of a vault that its group lacks. */
TEST(move_carry, a_creation_does_not_take_the_name)
{
    Kluis__V1__VaultCreateRequest create = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    Kluis__V1__ShowVaultRequest req = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;
    char value[16];
    struct scene s;

    open_scene(&s);
    create.name = req.name = TEXT("team");
    create.location = TEXT("south");
    run_through(&s, ACTION(SWITCH));
    check_call(s.f, "/kluis.v1.Vaults/Create", &create.base, KL_ALREADY_EXISTS, "name", NULL);
    finish(&s);
    check_call(s.f, "/kluis.v1.Vaults/Create", &create.base, KL_ALREADY_EXISTS, "name", NULL);
    CHECK_OK(get_secret(s.f, "team", "db", "", value, sizeof value));

    req.group = 2; /* A creation has read the claim before the move, and asks only now. */
    req.claim_id = s.claim->vault_id;
    CHECK_STATUS(show(&s, &req), KL_CHANGED);
    req.claim_id = (ProtobufCBinaryData){KL_ID_LEN, (uint8_t[KL_ID_LEN]){1}};
    CHECK_STATUS(show(&s, &req), KL_VAULT_NOT_FOUND);
    close_scene(&s);
}

/* The deletion of a resource group keeps its role assignments if any group finds a vault in it. */
TEST(move_carry, a_resource_group_keeps_its_vault)
{
    Kluis__V1__ShowVaultRequest req = KLUIS__V1__SHOW_VAULT_REQUEST__INIT;
    struct scene s;

    open_scene(&s);
    req.group = 2;
    req.subscription = TEXT(s.f->nodes[0].view.default_subscription);
    req.resource_group = TEXT("shop");
    req.since_ms = s.f->clock.wall_ms(s.f->clock.ctx);
    run_through(&s, ACTION(SWITCH));
    CHECK_OK(show(&s, &req));
    finish(&s);
    CHECK_OK(show(&s, &req));
    req.since_ms = s.f->clock.wall_ms(s.f->clock.ctx) + 1;
    CHECK_STATUS(show(&s, &req), KL_VAULT_NOT_FOUND);
    close_scene(&s);
}

/* Takes steps of the rotation to root key 2 in a group. Returns false if it waits for the move. */
static bool rotate(struct scene *s, uint32_t group)
{
    Kluis__V1__RewrapRequest req = KLUIS__V1__REWRAP_REQUEST__INIT;
    bool done = false, waits = false;

    req.group = group;
    req.root = 2;
    for (unsigned n = 0; !done && !waits; n++) {
        struct answer a = ask_as_node(s, "/kluis.v1.Internal/Rewrap", &req.base);
        const Kluis__V1__RewrapResponse *r = (const void *)a.response;

        CHECK(n < 10 && a.st == KL_OK);
        /* The fixture's follower is always behind, which is checked only after a complete scan. */
        done = strstr(r->waits, "is behind") != NULL;
        waits = strcmp(r->waits, "vault team is being moved") == 0;
        answer_free(&a);
    }
    return done;
}

TEST(move_carry, a_root_key_is_not_destroyed_under_a_hidden_vault)
{
    char value[16];
    struct scene s;

    open_scene(&s);
    run_through(&s, ACTION(SWITCH));
    CHECK_OK(kl_keyring_add_root(s.f->keyring, s.f->seal, &kl_real_entropy, 2));
    fix_seal(s.f, &s.f->nodes[0], false);
    CHECK(!rotate(&s, 1) && !rotate(&s, 2));
    finish(&s);
    CHECK(rotate(&s, 1) && rotate(&s, 2));
    kl_keyring_drop_roots(s.f->keyring, 2);
    fix_seal(s.f, &s.f->nodes[0], false);
    CHECK_OK(get_secret(s.f, "team", "db", "", value, sizeof value));
    CHECK_STR(value, "value");
    close_scene(&s);
}

/* The library begins a backup again when it gets KL_NOT_FOUND for the header. */
TEST(move_carry, a_running_backup_must_begin_again)
{
    Kluis__V1__BackupBeginRequest begin = KLUIS__V1__BACKUP_BEGIN_REQUEST__INIT;
    Kluis__V1__BackupReadRequest read = KLUIS__V1__BACKUP_READ_REQUEST__INIT;
    uint8_t id[KL_ID_LEN];
    const struct ask ask = {
        .method = "/kluis.v1.Backups/Begin", .request = &begin.base, .request_id = id};
    struct scene s;

    open_scene(&s);
    begin.vault = read.vault = TEXT("team");
    draw_id(s.f, id);
    for (unsigned round = 0; round < 2; round++) { /* a repeated Begin must pin in the target */
        struct answer a = fix_ask(s.f, &ask);

        CHECK_OK(a.st);
        read.head = ((Kluis__V1__BackupBeginResponse *)a.response)->head;
        read.cursor = ((Kluis__V1__BackupBeginResponse *)a.response)->cursor;
        if (round == 0) {
            finish(&s);
            check_call(s.f, "/kluis.v1.Backups/Read", &read.base, KL_NOT_FOUND, "head", "moved");
        } else {
            check_call(s.f, "/kluis.v1.Backups/Read", &read.base, KL_OK, NULL, NULL);
        }
        answer_free(&a);
    }
    close_scene(&s);
}

TEST(move_carry, the_audit_list_names_the_earlier_group)
{
    Kluis__V1__AuditListRequest req = KLUIS__V1__AUDIT_LIST_REQUEST__INIT;
    const Kluis__V1__AuditListResponse *r;
    struct answer a;
    struct scene s;

    open_scene(&s);
    finish(&s);
    req.vault = TEXT("team");
    a = call(s.f, "/kluis.v1.Audit/List", &req.base);
    CHECK_OK(a.st);
    r = (const void *)a.response;
    CHECK(r->group == 1 && r->n_earlier_groups == 1 && r->earlier_groups[0] == 2);
    answer_free(&a);
    close_scene(&s);
}

/* Checks the source's answer to a search for versions that have the first value key. */
static void check_search(struct scene *s, uint64_t since_ms, enum kl_status st, const char *vault)
{
    Kluis__V1__FindValueKeyUseRequest req = KLUIS__V1__FIND_VALUE_KEY_USE_REQUEST__INIT;
    Kluis__V1__FindRevocationsRequest ca = KLUIS__V1__FIND_REVOCATIONS_REQUEST__INIT;
    struct answer a;

    req.group = ca.group = 2;
    req.since_ms = ca.since_ms = since_ms;
    a = ask_as_node(s, "/kluis.v1.Internal/FindValueKeyUse", &req.base);
    CHECK_STATUS(a.st, st);
    CHECK_STR(st == KL_OK ? ((Kluis__V1__FindValueKeyUseResponse *)a.response)->vault : "", vault);
    answer_free(&a);
    ca.name = TEXT("root");
    a = ask_as_node(s, "/kluis.v1.Internal/FindRevocations", &ca.base);
    CHECK_STATUS(a.st, st);
    answer_free(&a);
}

TEST(move_carry, a_search_of_contents_finds_the_vault_or_reports_its_move)
{
    struct scene s;
    uint64_t since_ms;

    open_scene(&s);
    since_ms = kl_clock_wall_ms(&s.f->clock);
    check_search(&s, since_ms, KL_OK, "team");
    run_through(&s, ACTION(SWITCH));
    check_search(&s, since_ms, KL_OK, "team");
    finish(&s);
    check_search(&s, since_ms, KL_CHANGED, "");
    check_search(&s, kl_clock_wall_ms(&s.f->clock) + 1000, KL_OK, "");
    close_scene(&s);
}

/* Starts a move of the vault in the metadata group, and returns its epoch. */
static uint64_t record_start(struct scene *s, const char *to)
{
    Kluis__Store__MovesRecord *moves = NULL;
    struct kl_move_command c;
    uint64_t epoch;

    CHECK_OK(kl_move_plan_start(&s->views[0], &(struct kl_move_wish){"team", to, 0}, &c));
    CHECK_OK(fake_store_apply(s->f->stores[0], &c.command));
    CHECK_OK(kl_core_moves(&s->views[0], &moves));
    epoch = moves->last_epoch;
    kl_pb_wipe_free(&moves->base, &kl_pb_allocator);
    return epoch;
}

static void record_phase(struct scene *s, uint64_t epoch, Kluis__Store__MoveRecord__Phase phase)
{
    struct kl_move_command c;

    kl_move_command_init(&c, KLUIS__STORE__MOVE_UPDATE__ACTION__ADVANCE, epoch);
    c.move.phase = phase;
    CHECK_OK(fake_store_apply(s->f->stores[0], &c.command));
}

static const Kluis__V1__ClusterBackupBeginResponse *begin_group(struct scene *s, uint32_t group,
                                                                struct answer *a)
{
    Kluis__V1__ClusterBackupBeginRequest req = KLUIS__V1__CLUSTER_BACKUP_BEGIN_REQUEST__INIT;
    uint8_t id[KL_ID_LEN] = {1};

    req.group = group;
    req.id = (ProtobufCBinaryData){sizeof id, id};
    *a = call(s->f, "/kluis.v1.Cluster/BackupBegin", &req.base);
    CHECK_OK(a->st);
    return (const void *)a->response;
}

/* Returns true if a client that began its cluster backup with `first` would accept it now. */
static bool is_accepted(struct scene *s, ProtobufCBinaryData first)
{
    struct answer a;
    const ProtobufCBinaryData last = begin_group(s, 0, &a)->keyring;
    const bool same =
        kl_bytes_eq(kl_bytes_of(first.data, first.len), kl_bytes_of(last.data, last.len));

    answer_free(&a);
    return same;
}

TEST(move_carry, the_next_move_does_not_hide_a_switch_from_a_cluster_backup)
{
    static const struct kl_topology topology = {
        .regions = {{.name = "north", .geography = "europe", .shards = 1},
                    {.name = "south", .geography = "europe", .shards = 1}},
        .regions_n = 2,
        .groups = {{.id = 1}, {.id = 2, .region = 1}},
        .groups_n = 2,
        .next_group = 3,
    };
    static struct kl_topology_command c;
    ProtobufCBinaryData first;
    struct answer a;
    struct scene s;
    uint64_t epoch;

    open_scene(&s);
    kl_topology_command_init(&c, &topology);
    CHECK_OK(fake_store_apply(s.f->stores[0], &c.command));
    epoch = record_start(&s, "north");
    first = begin_group(&s, 0, &a)->keyring;
    record_phase(&s, epoch, KL_MOVE_IS(COPYING));
    CHECK(is_accepted(&s, first));
    record_phase(&s, epoch, KL_MOVE_IS(CLEANING));
    CHECK(!is_accepted(&s, first));
    record_phase(&s, epoch, KL_MOVE_IS(DONE));
    CHECK(!is_accepted(&s, first));
    (void)record_start(&s, "south"); /* This removes the record of the first move. */
    CHECK(!is_accepted(&s, first));
    answer_free(&a);
    close_scene(&s);
}

/* A delayed copy of BackupBegin replaces the pinned state with one that the client has not checked. */
TEST(move_carry, a_cluster_backup_reads_only_the_state_that_it_began_with)
{
    Kluis__V1__ClusterBackupReadRequest read = KLUIS__V1__CLUSTER_BACKUP_READ_REQUEST__INIT;
    const Kluis__V1__ClusterBackupBeginResponse *begun;
    struct answer a, late;
    struct scene s;

    open_scene(&s);
    begun = begin_group(&s, 2, &a);
    read.group = 2;
    read.head = begun->head;
    read.cursor = begun->cursor;
    check_call(s.f, "/kluis.v1.Cluster/BackupRead", &read.base, KL_OK, NULL, NULL);
    finish(&s);
    (void)begin_group(&s, 2, &late);
    check_call(s.f, "/kluis.v1.Cluster/BackupRead", &read.base, KL_NOT_FOUND, "head",
               "begin again");
    answer_free(&a);
    answer_free(&late);
    close_scene(&s);
}
