/*
 * Tests that permission changes take effect at every node while leaders are killed, paused and
 * partitioned. A request that starts after an acknowledged revocation must be refused, a grant must
 * apply from its acknowledgement on, and other principals must not be affected.
 *
 * Watcher threads use a permission continuously at each node. They read the expected state before
 * and after each call. If it did not change in between, the reply must match it.
 */
#include "tests/cluster/harness/harness.h"
#include "tests/cluster/security/partitions.h"
#include "tests/lib/test.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <string.h>
#include <unistd.h>

#define SUBSCRIPTION "00000000-0000-0000-0000-000000000001"
#define SCOPE                                                                                      \
    "/subscriptions/" SUBSCRIPTION                                                                 \
    "/resourceGroups/default/providers/Microsoft.KeyVault/vaults/by-role"
#define TEXT(s) ((char *)(uintptr_t)(s))

enum {
    NODES = NETS_NODES,
    LEVEL = 13, /* the feature level that added groups */
    CALL_MS = 60000,
    LEADER_MS = 30000,
    DIRECT_MS = 1000,       /* the timeout for a call to one specific node */
    VIEW_LEASE_MS = 10000,  /* how long a node may authorize from its cached view */
    STALE_LEASE_MS = 60000, /* the same for stale reads */
    SLACK_MS = 5000,        /* allows for a busy machine and clock skew */
    DRILL_MS = 60000,
    PERMISSIONS = 6,
    PACE_US = 5000,
};

/* ---- calls ---- */

static enum kluis_status ask(struct kluis_client *client, const char *method,
                             const ProtobufCMessage *request, bool write,
                             const ProtobufCMessageDescriptor *type, ProtobufCMessage **out)
{
    uint8_t packed[4096];
    uint8_t *bytes = NULL;
    size_t len = 0;
    enum kluis_status st;

    CHECK(protobuf_c_message_get_packed_size(request) <= sizeof packed);
    st = kluis_call(client, method, packed, protobuf_c_message_pack(request, packed), write, NULL,
                    CALL_MS, &bytes, &len);
    if (st == KLUIS_OK && out != NULL) {
        *out = protobuf_c_message_unpack(type, NULL, len, bytes);
        CHECK(*out != NULL);
    }
    if (st == KLUIS_OK) {
        kluis_bytes_free(bytes, len);
    }
    return st;
}

static enum kluis_status change(struct kluis_client *client, const char *method,
                                const ProtobufCMessage *request)
{
    return ask(client, method, request, true, NULL, NULL);
}

/* A test cluster with its network and its administrative clients. */
struct town {
    struct nets *nets; /* NULL if partitions are not available */
    struct cluster *c;
    struct kluis_client *operator; /* with the token of the configuration */
    struct kluis_client *admin;    /* the first administrator */
};

struct person {
    char id[40], app_id[40], secret[80];
    struct kluis_client *client;
};

static struct kluis_client *client_with(const struct town *t, const char *token, bool once)
{
    const char *endpoints[NODES];
    const struct kluis_options o = {.endpoints = endpoints,
                                    .endpoints_n = NODES,
                                    .ca_file = cluster_ca(t->c),
                                    .token = token,
                                    .no_wait = once,
                                    .brief = once};
    struct kluis_client *client = NULL;

    for (unsigned i = 0; i < NODES; i++) {
        endpoints[i] = cluster_endpoint(t->c, i);
    }
    CHECK_EQ(kluis_open(&o, &client, NULL, 0), KLUIS_OK);
    return client;
}

/* Logs the person in. With `once`, the client sends each call to one node without retries. */
static void login(const struct town *t, struct person *p, bool once)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    ProtobufCMessage *r = NULL;

    req.client_id = p->app_id;
    req.secret = p->secret;
    CHECK_EQ(ask(t->operator, "/kluis.v1.Identity/Token", &req.base, false,
                 &kluis__v1__token_response__descriptor, &r),
             KLUIS_OK);
    p->client = client_with(t, ((Kluis__V1__TokenResponse *)r)->access_token, once);
    protobuf_c_message_free_unpacked(r, NULL);
}

static void remember(struct person *p, const Kluis__V1__Principal *from, const char *secret)
{
    (void)snprintf(p->id, sizeof p->id, "%s", from->id);
    (void)snprintf(p->app_id, sizeof p->app_id, "%s", from->app_id);
    (void)snprintf(p->secret, sizeof p->secret, "%s", secret);
}

static struct person service(const struct town *t, const char *name, bool once)
{
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    ProtobufCMessage *r = NULL;
    struct person p;

    req.name = TEXT(name);
    req.with_secret = true;
    CHECK_EQ(ask(t->operator, "/kluis.v1.Principals/Create", &req.base, true,
                 &kluis__v1__principal_create_response__descriptor, &r),
             KLUIS_OK);
    remember(&p, ((Kluis__V1__PrincipalCreateResponse *)r)->principal,
             ((Kluis__V1__PrincipalCreateResponse *)r)->secret);
    protobuf_c_message_free_unpacked(r, NULL);
    login(t, &p, once);
    return p;
}

/* ---- the test cluster ---- */

/* Returns the cluster's feature level as a node sees it, or 0 if the node does not answer. */
static uint32_t level_at(const struct town *t, unsigned node)
{
    Kluis__V1__ClusterStatusResponse *s = cluster_status(t->c, t->operator, node);
    const uint32_t level = s == NULL ? 0 : s->level;

    kluis__v1__cluster_status_response__free_unpacked(s, NULL);
    return level;
}

static void make_vault(const struct town *t, const char *name, bool role_based)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;

    req.name = TEXT(name);
    req.role_based = role_based;
    CHECK_EQ(change(t->operator, "/kluis.v1.Vaults/Create", &req.base), KLUIS_OK);
    CHECK_EQ(kluis_secret_set(t->operator, name, "db", "x", 1, NULL, CALL_MS, NULL), KLUIS_OK);
}

static void town_up(struct town *t)
{
    Kluis__V1__FirstAdministratorRequest first = KLUIS__V1__FIRST_ADMINISTRATOR_REQUEST__INIT;
    ProtobufCMessage *r = NULL;
    struct person admin;

    t->nets = nets_up();
    t->c = cluster_new(&(struct cluster_options){
        .nodes = NODES, .place = t->nets == NULL ? NULL : &t->nets->place});
    t->operator= cluster_client(t->c);
    for (unsigned i = 0; i < NODES; i++) {
        while (level_at(t, i) < LEVEL) { /* a new cluster reaches this level automatically */
            harness_sleep_ms(50);
        }
    }
    make_vault(t, "by-policy", false);
    make_vault(t, "by-role", true);
    CHECK_EQ(ask(t->operator, "/kluis.v1.Identity/FirstAdministrator", &first.base, true,
                 &kluis__v1__first_administrator_response__descriptor, &r),
             KLUIS_OK);
    remember(&admin, ((Kluis__V1__FirstAdministratorResponse *)r)->principal,
             ((Kluis__V1__FirstAdministratorResponse *)r)->secret);
    protobuf_c_message_free_unpacked(r, NULL);
    login(t, &admin, false);
    t->admin = admin.client;
}

static void town_down(struct town *t)
{
    kluis_close(t->admin);
    kluis_close(t->operator);
    cluster_free(t->c);
}

/* ---- granting and revoking ---- */

static enum kluis_status set_policy(const struct town *t, const struct person *p, bool give)
{
    Kluis__V1__AccessPolicySetRequest req = KLUIS__V1__ACCESS_POLICY_SET_REQUEST__INIT;
    Kluis__V1__AccessPolicy policy = KLUIS__V1__ACCESS_POLICY__INIT;
    Kluis__V1__AccessPolicy *list[] = {&policy};
    char *words[] = {TEXT("get"), TEXT("set")};

    policy.principal_id = TEXT(p->id);
    policy.secrets = words;
    policy.n_secrets = give ? 2 : 0;
    req.vault = TEXT("by-policy");
    req.policies = list;
    req.n_policies = 1;
    return change(t->admin, "/kluis.v1.AccessPolicies/Set", &req.base);
}

/* Assigns or removes a role. The assignment reuses the principal's id as its own. */
static enum kluis_status set_role(const struct town *t, const struct person *p, bool give)
{
    Kluis__V1__RoleAssignRequest assign = KLUIS__V1__ROLE_ASSIGN_REQUEST__INIT;
    Kluis__V1__RoleUnassignRequest unassign = KLUIS__V1__ROLE_UNASSIGN_REQUEST__INIT;

    assign.id = assign.principal_id = unassign.id = TEXT(p->id);
    assign.scope = unassign.scope = TEXT(SCOPE);
    assign.role = TEXT("Key Vault Secrets Officer");
    return give ? change(t->admin, "/kluis.v1.Roles/Assign", &assign.base)
                : change(t->admin, "/kluis.v1.Roles/Unassign", &unassign.base);
}

/* Creates the group "team" with the role that set_role() assigns. */
static void make_group(const struct town *t)
{
    Kluis__V1__PrincipalGroupCreateRequest create = KLUIS__V1__PRINCIPAL_GROUP_CREATE_REQUEST__INIT;

    create.name = TEXT("team");
    CHECK_EQ(change(t->admin, "/kluis.v1.PrincipalGroups/Create", &create.base), KLUIS_OK);
    CHECK_EQ(kluis_role_assign(t->admin, "team", "Key Vault Secrets Officer", SCOPE, CALL_MS, NULL),
             KLUIS_OK);
}

static enum kluis_status set_member(const struct town *t, const struct person *p, bool give)
{
    static const char add[] = "/kluis.v1.PrincipalGroups/AddMember";
    static const char remove[] = "/kluis.v1.PrincipalGroups/RemoveMember";
    Kluis__V1__PrincipalGroupMemberRequest req = KLUIS__V1__PRINCIPAL_GROUP_MEMBER_REQUEST__INIT;
    enum kluis_status st;

    req.group = TEXT("team");
    req.member = TEXT(p->id);
    st = change(t->admin, give ? add : remove, &req.base);
    /* An earlier attempt was applied but not acknowledged, so undo it for the next attempt. */
    if (st == KLUIS_ALREADY_EXISTS) {
        (void)change(t->admin, remove, &req.base);
    }
    return st;
}

static enum kluis_status set_enabled(const struct town *t, const struct person *p, bool give)
{
    Kluis__V1__PrincipalUpdateRequest req = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    req.id = TEXT(p->id);
    req.set_disabled = true;
    req.disabled = !give;
    return change(t->admin, "/kluis.v1.Principals/Update", &req.base);
}

static enum kluis_status drop(const struct town *t, const struct person *p)
{
    Kluis__V1__PrincipalDeleteRequest req = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;

    req.id = TEXT(p->id);
    return change(t->admin, "/kluis.v1.Principals/Delete", &req.base);
}

/* ---- a permission, and the threads that use it ---- */

/* The expected state of a permission. */
enum holds { CHANGING, GIVEN, TAKEN };

static const struct kind {
    const char *name, *vault;
    enum kluis_status (*set)(const struct town *t, const struct person *p, bool give);
} kinds[PERMISSIONS] = {
    {"access policy", "by-policy", set_policy},
    {"role assignment", "by-role", set_role},
    {"principal, by policy", "by-policy", set_enabled},
    {"principal, by role", "by-role", set_enabled},
    {"member of a group", "by-role", set_member},
    {"principal that is deleted", "by-role", NULL},
};

struct right {
    const struct kind *kind;
    struct person who;
    _Atomic uint64_t holds; /* an enum holds value, with a change counter in the higher bits */
    _Atomic uint64_t since_us;
    atomic_uint users; /* calls in progress */
};

struct watch {
    struct town t;
    struct right rights[PERMISSIONS];
    atomic_bool stop;
    _Atomic uint64_t served, refused, changes, slowest_us;
    pthread_mutex_t lock;
    unsigned wrong; /* the number of violations; `lock` guards it and `first` */
    char first[512];
};

struct watcher {
    struct watch *w;
    struct right *right;
    unsigned node;
    pthread_t thread;
};

static void now_holds(struct right *r, enum holds what)
{
    atomic_store(&r->since_us, harness_now_us());
    atomic_store(&r->holds, (atomic_load(&r->holds) / 4 + 1) * 4 + what);
}

/* Uses the permission in one request to one node. */
static enum kluis_status use(const struct right *r, const char *node, enum kluis_consistency how,
                             bool write)
{
    const struct kluis_read read = {how, 0};
    Kluis__V1__SecretGetRequest get = KLUIS__V1__SECRET_GET_REQUEST__INIT;
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    const ProtobufCMessage *request = write ? &set.base : &get.base;
    uint8_t packed[64];
    uint8_t *bytes = NULL;
    size_t len = 0;
    enum kluis_status st;

    get.vault = set.vault = TEXT(r->kind->vault);
    get.name = TEXT("db");
    set.name = TEXT(r->who.id);
    len = protobuf_c_message_pack(request, packed);
    CHECK_EQ(kluis_read_next(write ? NULL : &read), KLUIS_OK);
    st = kluis_call(r->who.client, write ? "/kluis.v1.Secrets/Set" : "/kluis.v1.Secrets/Get",
                    packed, len, write, node, DIRECT_MS, &bytes, &len);
    if (st == KLUIS_OK) {
        kluis_bytes_free(bytes, len);
    }
    return st;
}

static void judge(struct watcher *k, uint64_t before, uint64_t begun_us, const char *what,
                  enum kluis_status st)
{
    const bool refused = st == KLUIS_FORBIDDEN || st == KLUIS_UNAUTHENTICATED;
    struct watch *w = k->w;

    if (atomic_load(&k->right->holds) != before) {
        return; /* it changed while the call was in progress */
    }
    atomic_fetch_add(&w->served, st == KLUIS_OK);
    atomic_fetch_add(&w->refused, refused);
    if ((before % 4 == TAKEN && st == KLUIS_OK) || (before % 4 == GIVEN && refused)) {
        (void)pthread_mutex_lock(&w->lock);
        if (w->wrong++ == 0) {
            (void)snprintf(w->first, sizeof w->first,
                           "n%u answers a %s with %s, which began %llu us after it was "
                           "acknowledged that the right was %s (%s): %s",
                           k->node + 1, what, kluis_status_name(st),
                           (unsigned long long)(begun_us - atomic_load(&k->right->since_us)),
                           before % 4 == TAKEN ? "taken" : "given", k->right->kind->name,
                           kluis_last_error());
        }
        (void)pthread_mutex_unlock(&w->lock);
    }
}

static void *watch_one(void *arg)
{
    static const struct {
        const char *name;
        enum kluis_consistency how;
        bool write;
    } ways[] = {{"linearizable read", KLUIS_READ_LINEARIZABLE, false},
                {"quorum read", KLUIS_READ_QUORUM, false},
                {"write", KLUIS_READ_DEFAULT, true}};
    struct watcher *k = arg;

    for (unsigned i = 0; !atomic_load(&k->w->stop); i++) {
        uint64_t begun_us = harness_now_us();
        uint64_t before;

        atomic_fetch_add(&k->right->users, 1);
        before = atomic_load(&k->right->holds);
        if (before % 4 != CHANGING || k->right->kind->set != NULL) {
            judge(k, before, begun_us, ways[i % 3].name,
                  use(k->right, cluster_endpoint(k->w->t.c, k->node), ways[i % 3].how,
                      ways[i % 3].write));
        }
        atomic_fetch_sub(&k->right->users, 1);
        (void)usleep(PACE_US);
    }
    return NULL;
}

/* ---- the thread that changes permissions ---- */

/* Retries until the change is acknowledged. After a revocation with an unknown outcome, the
 * permission is granted again first, so that there is something to revoke. */
static void set_surely(struct watch *w, struct right *r, bool give)
{
    uint64_t begun_us = harness_now_us();
    enum kluis_status st;

    now_holds(r, CHANGING);
    for (st = r->kind->set(&w->t, &r->who, give); st != KLUIS_OK && !atomic_load(&w->stop);
         st = r->kind->set(&w->t, &r->who, give)) {
        print_message("%s %s: %s %s\n", give ? "giving" : "taking", r->kind->name,
                      kluis_status_name(st), kluis_last_error());
        begun_us = harness_now_us();
        if (!give) {
            (void)r->kind->set(&w->t, &r->who, true);
        }
    }
    if (st == KLUIS_OK) {
        const uint64_t took_us = harness_now_us() - begun_us;

        now_holds(r, give ? GIVEN : TAKEN);
        atomic_fetch_add(&w->changes, 1);
        if (took_us > atomic_load(&w->slowest_us)) {
            atomic_store(&w->slowest_us, took_us);
        }
    }
}

/* Replaces a deleted principal with a new one, once no call uses the old one. */
static void next_life(struct watch *w, struct right *r)
{
    now_holds(r, CHANGING);
    while (atomic_load(&r->users) != 0) {
        harness_sleep_ms(1);
    }
    kluis_close(r->who.client);
    r->who = service(&w->t, "mortal", true);
    CHECK_EQ(set_role(&w->t, &r->who, true), KLUIS_OK);
    now_holds(r, GIVEN);
}

static void end_life(struct watch *w, struct right *r)
{
    now_holds(r, CHANGING);
    if (drop(&w->t, &r->who) == KLUIS_OK) {
        now_holds(r, TAKEN);
        atomic_fetch_add(&w->changes, 1);
    }
}

static void *administrate(void *arg)
{
    struct watch *w = arg;
    uint64_t random = test_seed() * 2 + 1;

    while (!atomic_load(&w->stop)) {
        struct right *r = &w->rights[test_random(&random) % PERMISSIONS];
        const bool given = atomic_load(&r->holds) % 4 == GIVEN;

        if (r->kind->set != NULL) {
            set_surely(w, r, !given);
        } else if (given) {
            end_life(w, r);
        } else {
            next_life(w, r);
        }
        harness_sleep_ms((unsigned)(test_random(&random) % 100));
    }
    return NULL;
}

/* ---- clients that the changes must not affect ---- */

struct bystander {
    struct person who;
    pthread_t thread;
    atomic_bool stop;
    _Atomic uint64_t last_us, gap_us; /* the last answer; the longest time without one */
};

static void answered(struct bystander *b)
{
    const uint64_t now_us = harness_now_us();
    const uint64_t gap_us = now_us - atomic_exchange(&b->last_us, now_us);

    if (gap_us > atomic_load(&b->gap_us)) {
        atomic_store(&b->gap_us, gap_us);
    }
}

static void *stand_by(void *arg)
{
    struct bystander *b = arg;

    while (!atomic_load(&b->stop)) {
        if (cluster_read(b->who.client, "by-role", "db") == KLUIS_OK &&
            kluis_secret_set(b->who.client, "by-role", "other", "x", 1, NULL, CALL_MS, NULL) ==
                KLUIS_OK) {
            answered(b);
        }
        (void)usleep(PACE_US);
    }
    return NULL;
}

static void bystander_start(const struct town *t, struct bystander *b)
{
    *b = (struct bystander){.who = service(t, "bystander", false)};
    CHECK_EQ(set_role(t, &b->who, true), KLUIS_OK);
    atomic_store(&b->last_us, harness_now_us());
    CHECK_EQ(pthread_create(&b->thread, NULL, stand_by, b), 0);
}

static void bystander_stop(struct bystander *b)
{
    atomic_store(&b->stop, true);
    (void)pthread_join(b->thread, NULL);
    answered(b);
    kluis_close(b->who.client);
}

/* ---- the drill ---- */

/* Injects one fault into a group's leader, and then ends the fault. */
static void strike(struct watch *w, uint64_t *random)
{
    const uint32_t group = (uint32_t)(test_random(random) % 2);
    const unsigned ms = 500 + (unsigned)(test_random(random) % 5000);
    const unsigned still_ms = ms % 2 == 0 ? ms : VIEW_LEASE_MS + 2000;
    struct town *t = &w->t;
    const int leader = cluster_leader(t->c, t->operator, group, LEADER_MS);
    const unsigned node = (unsigned)leader;

    CHECK(leader >= 0);
    switch (test_random(random) % 5) {
    case 0:
        print_message("n%u, which leads group %u, is killed for %u ms\n", node + 1, group, ms);
        cluster_kill(t->c, node);
        harness_sleep_ms(ms);
        cluster_start(t->c, node);
        break;
    case 1:
    case 2:
        print_message("n%u, which leads group %u, stands still for %u ms\n", node + 1, group,
                      still_ms);
        cluster_signal(t->c, node, SIGSTOP);
        harness_sleep_ms(still_ms);
        cluster_signal(t->c, node, SIGCONT);
        break;
    case 3:
        print_message("n%u takes over group %u\n", (node + 1) % NODES + 1, group);
        (void)cluster_transfer(t->c, t->operator, group, (node + 1) % NODES, ms);
        break;
    default:
        if (t->nets != NULL) {
            print_message("n%u, which leads group %u, is cut off for %u ms%s\n", node + 1, group,
                          2 * ms, ms % 2 == 0 ? " and hears the others" : "");
            cut_off(t->nets, node, ms % 2 == 0);
            harness_sleep_ms(2 * ms);
            repair(t->nets);
        }
        break;
    }
}

static void watch_up(struct watch *w, struct watcher watchers[PERMISSIONS * NODES])
{
    *w = (struct watch){.stop = false};
    CHECK_EQ(pthread_mutex_init(&w->lock, NULL), 0);
    town_up(&w->t);
    make_group(&w->t);
    for (unsigned i = 0; i < PERMISSIONS; i++) {
        struct right *r = &w->rights[i];

        r->kind = &kinds[i];
        r->who = service(&w->t, "watched", true);
        CHECK_EQ(r->kind->set == set_member               ? set_member(&w->t, &r->who, true)
                 : strcmp(r->kind->vault, "by-role") == 0 ? set_role(&w->t, &r->who, true)
                                                          : set_policy(&w->t, &r->who, true),
                 KLUIS_OK);
        now_holds(r, GIVEN);
    }
    for (unsigned i = 0; i < PERMISSIONS * NODES; i++) {
        watchers[i] = (struct watcher){.w = w, .right = &w->rights[i / NODES], .node = i % NODES};
        CHECK_EQ(pthread_create(&watchers[i].thread, NULL, watch_one, &watchers[i]), 0);
    }
}

static void watch_down(struct watch *w, struct watcher watchers[PERMISSIONS * NODES])
{
    for (unsigned i = 0; i < PERMISSIONS * NODES; i++) {
        (void)pthread_join(watchers[i].thread, NULL);
    }
    for (unsigned i = 0; i < PERMISSIONS; i++) {
        kluis_close(w->rights[i].who.client);
    }
    town_down(&w->t);
    (void)pthread_mutex_destroy(&w->lock);
}

/* Permissions are granted and revoked continuously in both kinds of vault, while the leaders of the
 * metadata and vault groups are killed, paused, partitioned and replaced. */
TEST(permissions, during_faults)
{
    static struct watch w; /* Static, because the threads outlive a failed check. */
    struct watcher watchers[PERMISSIONS * NODES];
    uint64_t random = test_seed() * 4 + 1;
    uint64_t until;
    pthread_t admin;

    watch_up(&w, watchers);
    until = harness_now_us() + DRILL_MS * 1000ull;
    CHECK_EQ(pthread_create(&admin, NULL, administrate, &w), 0);
    while (harness_now_us() < until) {
        harness_sleep_ms(500 + (unsigned)(test_random(&random) % 2000));
        strike(&w, &random);
    }
    atomic_store(&w.stop, true);
    (void)pthread_join(admin, NULL);
    print_message("%llu changes, the slowest took %llu ms; %llu calls served, %llu refused, %u "
                  "wrongly\n",
                  (unsigned long long)w.changes, (unsigned long long)w.slowest_us / 1000,
                  (unsigned long long)w.served, (unsigned long long)w.refused, w.wrong);
    watch_down(&w, watchers);
    if (w.wrong != 0) {
        fail_msg("%s", w.first);
    }
    CHECK(w.changes >= 3); /* Each change may take as long as a view lease. */
    CHECK(w.served >= 50);
    CHECK(w.refused >= 50);
}

/* ---- how long it takes ---- */

static int by_size(const void *a, const void *b)
{
    const uint64_t x = *(const uint64_t *)a;
    const uint64_t y = *(const uint64_t *)b;

    return x < y ? -1 : x > y;
}

/* Grants and revokes a role n times, and returns the duration of the slowest change in ms. */
static uint64_t time_changes(const struct town *t, const struct person *p, const char *when,
                             unsigned n)
{
    uint64_t took_us[64] = {0};

    CHECK(n <= 64);
    for (unsigned i = 0; i < n; i++) {
        const uint64_t begun_us = harness_now_us();

        CHECK_EQ(set_role(t, p, i % 2 == 0), KLUIS_OK);
        took_us[i] = harness_now_us() - begun_us;
    }
    qsort(took_us, n, sizeof took_us[0], by_size);
    print_message("%-40s median %5llu ms, slowest %5llu ms (%u)\n", when,
                  (unsigned long long)took_us[n / 2] / 1000,
                  (unsigned long long)took_us[n - 1] / 1000, n);
    return took_us[n - 1] / 1000;
}

/* Measures how long a permission change takes to be acknowledged, and checks that losing the
 * metadata group's leader does not affect vault users. */
TEST(permissions, times)
{
    struct town t;
    struct person p;
    struct bystander b;

    town_up(&t);
    p = service(&t, "timed", false);
    CHECK_EQ(cluster_transfer(t.c, t.operator, 1, 0, LEADER_MS), KLUIS_OK);
    CHECK_EQ(cluster_transfer(t.c, t.operator, 0, 1, LEADER_MS), KLUIS_OK);
    CHECK(time_changes(&t, &p, "all nodes up", 40) < SLACK_MS);
    bystander_start(&t, &b);
    harness_sleep_ms(1000);
    cluster_kill(t.c, 1);
    CHECK(time_changes(&t, &p, "the directory's leader was just killed", 1) <
          VIEW_LEASE_MS + SLACK_MS);
    harness_sleep_ms(VIEW_LEASE_MS);
    bystander_stop(&b);
    print_message("longest time without an answer for others: %llu ms\n",
                  (unsigned long long)b.gap_us / 1000);
    CHECK(b.gap_us < SLACK_MS * 1000ull);
    CHECK(time_changes(&t, &p, "one node dead for long", 20) < SLACK_MS);
    kluis_close(p.client);
    town_down(&t);
}

/* ---- deposed leaders ---- */

struct question {
    const struct right *right;
    const char *node;
    enum kluis_consistency how;
    enum kluis_status st;
    pthread_t thread;
};

static void *put_question(void *arg)
{
    struct question *q = arg;

    q->st = use(q->right, q->node, q->how, false);
    return NULL;
}

/* Reads at the first node until it serves or refuses the read. If that node stalls, a call times
 * out and another node may be elected, so leadership is moved back before the next call. */
static enum kluis_status decision(const struct town *t, const struct right *r,
                                  enum kluis_consistency how)
{
    const uint64_t until = harness_now_us() + LEADER_MS * 1000ull;

    for (;;) {
        const enum kluis_status st = use(r, cluster_endpoint(t->c, 0), how, false);

        if (st == KLUIS_OK || st == KLUIS_FORBIDDEN || st == KLUIS_UNAUTHENTICATED ||
            harness_now_us() >= until) {
            return st;
        }
        for (uint32_t group = 0; group < 2; group++) {
            CHECK_EQ(cluster_transfer(t->c, t->operator, group, 0, LEADER_MS), KLUIS_OK);
        }
    }
}

/*
 * The leader of all groups is paused until a permission has been revoked. Requests are waiting when
 * it resumes, before it can learn of the new leaders, and more follow for a while.
 */
TEST(permissions, deposed_leader)
{
    struct town t;
    struct right rights[2] = {{.kind = &kinds[0]}, {.kind = &kinds[1]}};
    static const enum kluis_consistency ways[] = {KLUIS_READ_LINEARIZABLE, KLUIS_READ_QUORUM,
                                                  KLUIS_READ_STALE};
    struct question q[32];

    town_up(&t);
    for (unsigned i = 0; i < 2; i++) {
        rights[i].who = service(&t, "deposed", true);
        CHECK_EQ(rights[i].kind->set(&t, &rights[i].who, true), KLUIS_OK);
        CHECK_EQ(cluster_transfer(t.c, t.operator, i, 0, LEADER_MS), KLUIS_OK);
    }
    for (unsigned i = 0; i < 2; i++) {
        CHECK_EQ(decision(&t, &rights[i], KLUIS_READ_LINEARIZABLE), KLUIS_OK);
    }
    cluster_signal(t.c, 0, SIGSTOP);
    for (unsigned i = 0; i < 2; i++) {
        CHECK_EQ(rights[i].kind->set(&t, &rights[i].who, false), KLUIS_OK);
    }
    for (unsigned i = 0; i < 32; i++) {
        q[i] = (struct question){.right = &rights[i % 2],
                                 .node = cluster_endpoint(t.c, 0),
                                 .how = i % 4 < 2 ? KLUIS_READ_LINEARIZABLE : KLUIS_READ_QUORUM};
        CHECK_EQ(pthread_create(&q[i].thread, NULL, put_question, &q[i]), 0);
    }
    harness_sleep_ms(DIRECT_MS / 5);
    cluster_signal(t.c, 0, SIGCONT);
    for (unsigned i = 0; i < 32; i++) {
        (void)pthread_join(q[i].thread, NULL);
        CHECK_NE(q[i].st, KLUIS_OK);
    }
    for (unsigned i = 0; i < 100; i++) {
        CHECK_NE(use(&rights[i % 2], cluster_endpoint(t.c, 0),
                     i % 4 < 2 ? KLUIS_READ_LINEARIZABLE : KLUIS_READ_QUORUM, false),
                 KLUIS_OK);
        harness_sleep_ms(5);
    }
    for (unsigned i = 0; i < 2; i++) { /* The revocation survives re-election. */
        CHECK_EQ(cluster_transfer(t.c, t.operator, i, 0, LEADER_MS), KLUIS_OK);
    }
    for (unsigned i = 0; i < 6; i++) {
        CHECK_EQ(decision(&t, &rights[i % 2], ways[i / 2]), KLUIS_FORBIDDEN);
    }
    for (unsigned i = 0; i < 2; i++) {
        kluis_close(rights[i].who.client);
    }
    town_down(&t);
}

/* A partitioned node keeps serving stale reads, but a permission revoked in the meantime stops
 * working there after a minute. */
TEST(permissions, stale_reads_are_bounded)
{
    struct town t;
    struct right rights[3] = {{.kind = &kinds[0]}, {.kind = &kinds[1]}, {.kind = &kinds[3]}};
    uint64_t taken_us[3];
    uint64_t last_us[3] = {0};
    uint64_t until;

    town_up(&t);
    if (t.nets == NULL) {
        town_down(&t);
        return;
    }
    for (unsigned i = 0; i < 3; i++) {
        rights[i].who = service(&t, "stale", true);
        CHECK_EQ(i == 0 ? set_policy(&t, &rights[i].who, true) : set_role(&t, &rights[i].who, true),
                 KLUIS_OK);
    }
    cut_off(t.nets, 0, false);
    for (unsigned i = 0; i < 3; i++) {
        CHECK_EQ(rights[i].kind->set(&t, &rights[i].who, false), KLUIS_OK);
        taken_us[i] = harness_now_us();
    }
    until = taken_us[2] + (STALE_LEASE_MS + SLACK_MS) * 1000ull;
    for (unsigned i = 0; harness_now_us() < until; i++) {
        const uint64_t begun_us = harness_now_us();

        if (use(&rights[i % 3], cluster_endpoint(t.c, 0), KLUIS_READ_STALE, false) == KLUIS_OK) {
            last_us[i % 3] = begun_us;
        }
        harness_sleep_ms(20);
    }
    for (unsigned i = 0; i < 3; i++) {
        print_message("%s: the last stale read by it began %lld ms after it was taken\n",
                      rights[i].kind->name,
                      ((long long)last_us[i] - (long long)taken_us[i]) / 1000);
        CHECK(last_us[i] > taken_us[i]); /* The node really was partitioned. */
        CHECK(last_us[i] < taken_us[i] + (STALE_LEASE_MS + 1000) * 1000ull);
        kluis_close(rights[i].who.client);
    }
    repair(t.nets);
    town_down(&t);
}
