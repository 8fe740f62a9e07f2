/*
 * Simulates conflicting calls to one vault. The real dispatcher authorizes them and the real handlers
 * plan them; a seed chooses the calls, and when and in which order their commands are applied. The
 * store is compared before and after each command. Raft is left out: it only chooses such an order.
 */
#include "server/core/level.h"
#include "tests/sim/rng.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <openssl/x509.h>

enum {
    SEEDS = 40,
    SEARCH_SEEDS = 400, /* at most, to find a planted fault */
    STEPS = 120,
    CALLS_MAX = 5,  /* in progress at one time */
    PEOPLE = 4,     /* each can have an access policy */
    WITH_ROLES = 7, /* bits of those who also have roles */
    ADMINISTRATOR = PEOPLE,
};

enum thing { SECRET, VERSION, VAULT, THINGS };
enum verb { DELETE, RECOVER, PURGE, PROTECT, CERTIFY, OTHER };

/* Faults that are put into planned commands, to show that the invariants notice them. */
enum sabotage { NONE, DROP_GUARD, PURGE_ANY_DELETION, DROP_PROTECTION };

struct state {
    bool exists[THINGS];
    uint64_t deleted_ms[THINGS];
    uint32_t approvals;
    bool role_based;
    unsigned policies; /* a bit for each person who has one */
};

struct flight {
    struct delayed d;
    enum verb verb;
    enum thing thing;
    unsigned person;
    unsigned disabled; /* people who have been disabled during the whole call */
};

struct world {
    struct fix *f;
    struct person people[PEOPLE];
    enum sabotage sabotage;
    unsigned disabled;
    unsigned purges, approved_purges, reused_keys; /* of all seeds */

    struct sim_rng rng;
    char vault[16];
    char version[33]; /* the version that calls delete, recover and purge */
    struct flight flights[CALLS_MAX];
    size_t flights_n;
    unsigned asked[THINGS]; /* people who have asked for the purge during the present deletion */
    bool protection;        /* it was acknowledged for the present vault */
    struct {
        uint8_t digest[EVP_MAX_MD_SIZE];
        bool exportable;
    } keys[STEPS];
    size_t keys_n;
    const char *failure;
};

/* ---- the state ---- */

static void read_secret(const struct world *w, const struct kl_view *view, struct kl_bytes vault_id,
                        struct state *s)
{
    Kluis__Store__ObjectRecord *object = NULL;
    Kluis__Store__DeletedVersionRecord *version = NULL;
    uint8_t id[KL_ID_LEN];

    if (kl_core_object(view, NULL, vault_id, KL_KIND_SECRET, "db", KL_WANT_ANY, &object) != KL_OK) {
        return;
    }
    s->exists[SECRET] = s->exists[VERSION] = true;
    s->deleted_ms[SECRET] = object->deleted_ms;
    CHECK_OK(kl_hex_decode(w->version, id, sizeof id));
    if (kl_core_version_deleted(view, NULL, kl_bytes_of(object->object_id.data, KL_ID_LEN),
                                kl_bytes_of(id, sizeof id), &version) == KL_OK) {
        s->exists[VERSION] = version->position.len != 0;
        s->deleted_ms[VERSION] = version->deleted_ms;
    }
    kl_pb_wipe_free((ProtobufCMessage *)version, &kl_pb_allocator);
    kl_pb_wipe_free(&object->base, &kl_pb_allocator);
}

static struct state read_state(const struct world *w)
{
    struct kl_kv_view store = {fake_store_kv(w->f->stores[1]), NULL};
    const struct kl_view view = kl_kv_view(&store);
    Kluis__Store__VaultRecord *vault = NULL;
    struct state s = {.approvals = 0};
    struct kl_bytes id;

    if (kl_core_vault(&view, NULL, w->vault, KL_WANT_ANY, &vault) != KL_OK) {
        return s;
    }
    id = kl_bytes_of(vault->vault_id.data, KL_ID_LEN);
    s.exists[VAULT] = true;
    s.deleted_ms[VAULT] = vault->deleted_ms;
    s.approvals = vault->purge_approvals;
    s.role_based = vault->role_based;
    for (unsigned i = 0; i < PEOPLE; i++) {
        Kluis__Store__ItemRecord *item = NULL;

        if (kl_core_item(&view, NULL, id, KL_ITEM_POLICY, w->people[i].id, &item) == KL_OK) {
            s.policies |= 1u << i;
            kl_pb_wipe_free(&item->base, &kl_pb_allocator);
        }
    }
    read_secret(w, &view, id, &s);
    kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    return s;
}

/* ---- invariants ---- */

static void check_purge(struct world *w, const struct flight *call, const struct state *before)
{
    const unsigned permitted =
        call->thing == VAULT || before->role_based ? WITH_ROLES : before->policies;
    const unsigned agreed = w->asked[call->thing] & permitted & ~call->disabled;

    w->purges++;
    w->approved_purges += before->approvals != 0;
    if (w->protection) {
        w->failure = "purged despite purge protection";
    } else if ((permitted >> call->person & 1) == 0) {
        w->failure = "purged without the permission";
    } else if ((unsigned)__builtin_popcount(agreed) <= before->approvals) {
        w->failure = "purged without enough approvals";
    }
}

/* A key that was once kept out of its certificate's secret must never appear in a later one. */
static void check_key(struct world *w, const Kluis__V1__Certificate *certificate)
{
    const uint8_t *der = certificate->der.data;
    X509 *x509 = d2i_X509(NULL, &der, (long)certificate->der.len);
    char pem[8192] = "";
    bool reused = false;

    CHECK(x509 != NULL);
    memset(&w->keys[w->keys_n], 0, sizeof w->keys[0]);
    CHECK_EQ(X509_pubkey_digest(x509, EVP_sha256(), w->keys[w->keys_n].digest, NULL), 1);
    X509_free(x509);
    CHECK_OK(get_secret(w->f, w->vault, "web", certificate->version, pem, sizeof pem));
    w->keys[w->keys_n].exportable = strstr(pem, "PRIVATE KEY") != NULL;
    for (size_t i = 0; i < w->keys_n; i++) {
        if (memcmp(w->keys[i].digest, w->keys[w->keys_n].digest, EVP_MAX_MD_SIZE) != 0) {
            continue;
        }
        reused = true;
        if (w->keys[w->keys_n].exportable && !w->keys[i].exportable) {
            w->failure = "exported a key that was not exportable";
        }
    }
    w->reused_keys += reused;
    w->keys_n++;
}

/* ---- applying ---- */

static void sabotage(const struct world *w, const struct state *now, struct kl_buf *packed)
{
    Kluis__Log__Command *c = kluis__log__command__unpack(NULL, packed->len, packed->ptr);

    CHECK(c != NULL);
    if (w->sabotage == DROP_GUARD && c->guard != NULL) {
        protobuf_c_message_free_unpacked(&c->guard->base, NULL);
        c->guard = NULL;
    }
    if (w->sabotage == PURGE_ANY_DELETION && c->op_case == KLUIS__LOG__COMMAND__OP_OBJECT_PURGE) {
        c->object_purge->deleted_ms = now->deleted_ms[SECRET];
        if (c->guard != NULL) {
            c->guard->object_id.len = 0;
        }
    }
    if (w->sabotage == DROP_PROTECTION && c->op_case == KLUIS__LOG__COMMAND__OP_VAULT_UPDATE) {
        c->vault_update->enable_purge_protection = false;
    }
    kl_buf_clear(packed);
    CHECK_OK(kl_pb_pack(&c->base, packed));
    kluis__log__command__free_unpacked(c, NULL);
}

static void end_call(struct world *w, struct flight *call)
{
    struct answer a = delayed_answer(&call->d);

    CHECK(a.st != KL_INTERNAL);
    w->protection = w->protection || (a.st == KL_OK && call->verb == PROTECT);
    if (a.st == KL_OK && call->verb == CERTIFY) {
        check_key(w, ((Kluis__V1__CertificateCreateResponse *)a.response)->certificate);
    }
    answer_free(&a);
    *call = w->flights[--w->flights_n];
}

/* A new deletion needs new approvals. Calls that are still in progress count as such. */
static void forget_approvals(struct world *w, enum thing thing)
{
    w->asked[thing] = 0;
    for (size_t i = 0; i < w->flights_n; i++) {
        if (w->flights[i].verb == PURGE && w->flights[i].thing == thing) {
            w->asked[thing] |= 1u << w->flights[i].person;
        }
    }
}

static void apply_one(struct world *w)
{
    struct flight *call = &w->flights[sim_below(&w->rng, w->flights_n)];
    const struct state before = read_state(w);
    struct state after;

    w->f->wall_stands_ms++;
    if (w->sabotage != NONE) {
        sabotage(w, &before, &call->d.proposal->command);
    }
    delayed_apply(&call->d);
    after = read_state(w);
    if (call->verb == PURGE && before.exists[call->thing] && !after.exists[call->thing]) {
        check_purge(w, call, &before);
    }
    for (enum thing thing = SECRET; thing < THINGS; thing++) {
        if (after.deleted_ms[thing] != before.deleted_ms[thing]) {
            forget_approvals(w, thing);
        }
    }
    if (call->d.proposal == NULL) {
        end_call(w, call);
    }
}

/* ---- planning ---- */

static void start(struct world *w, struct flight call, const char *method,
                  const ProtobufCMessage *request)
{
    call.disabled = w->disabled;
    call.d = delayed_start(
        w->f, call.person == ADMINISTRATOR ? ADMIN : w->people[call.person].token, method, request);
    w->flights[w->flights_n++] = call;
    if (call.d.proposal == NULL) {
        end_call(w, &w->flights[w->flights_n - 1]);
    }
}

/* Prefers the calls that can succeed, so that seeds get as far as a purge. */
static enum verb choose_verb(struct world *w, enum thing thing)
{
    const struct state s = read_state(w);

    if (s.deleted_ms[thing] == 0) {
        return sim_chance(&w->rng, 600) ? DELETE : PURGE;
    }
    return sim_chance(&w->rng, w->protection ? 500 : 100) ? RECOVER : PURGE;
}

static void start_deletion_call(struct world *w)
{
    static const char *const verbs[] = {"Delete", "Recover", "Purge"};
    static const enum thing things[] = {SECRET,  SECRET,  SECRET,  SECRET,
                                        VERSION, VERSION, VERSION, VAULT};
    const bool vault_first = read_state(w).deleted_ms[VAULT] != 0 && sim_chance(&w->rng, 700);
    const enum thing thing =
        vault_first ? VAULT : things[sim_below(&w->rng, sizeof things / sizeof things[0])];
    const enum verb verb = choose_verb(w, thing);
    const unsigned person = verb == PURGE ? (unsigned)sim_below(&w->rng, PEOPLE) : ADMINISTRATOR;
    Kluis__V1__VaultPurgeRequest vault = KLUIS__V1__VAULT_PURGE_REQUEST__INIT;
    Kluis__V1__VersionPurgeRequest object = KLUIS__V1__VERSION_PURGE_REQUEST__INIT;
    char method[64];

    (void)snprintf(method, sizeof method, "/kluis.v1.%s/%s%s",
                   thing == VAULT ? "Vaults" : "Secrets", verbs[verb],
                   thing == VERSION ? "Version" : "");
    vault.name = object.vault = w->vault;
    object.name = TEXT("db");
    object.version = thing == VERSION ? w->version : object.version;
    w->asked[thing] |= verb == PURGE ? 1u << person : 0;
    start(w, (struct flight){.verb = verb, .thing = thing, .person = person}, method,
          thing == VAULT ? &vault.base : &object.base);
}

static void start_update(struct world *w)
{
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    const uint64_t what = sim_below(&w->rng, 16);

    req.name = w->vault;
    req.enable_purge_protection = what == 0;
    req.purge_approvals = what == 1 ? 2 : what == 2 || what == 3;
    req.set_role_based = what > 3;
    req.role_based = what > 10;
    start(w, (struct flight){.verb = what == 0 ? PROTECT : OTHER, .person = ADMINISTRATOR},
          "/kluis.v1.Vaults/Update", &req.base);
}

static void start_certificate_call(struct world *w)
{
    Kluis__V1__CertificatePolicy policy = KLUIS__V1__CERTIFICATE_POLICY__INIT;
    Kluis__V1__CertificateCreateRequest create = KLUIS__V1__CERTIFICATE_CREATE_REQUEST__INIT;
    Kluis__V1__CertificateSetPolicyRequest set = KLUIS__V1__CERTIFICATE_SET_POLICY_REQUEST__INIT;

    policy.issuer = TEXT("Self");
    policy.key_type = TEXT("EC");
    policy.subject = TEXT("CN=example.com");
    policy.content_type = TEXT("application/x-pem-file");
    policy.not_exportable = sim_chance(&w->rng, 500);
    policy.reuse_key = sim_chance(&w->rng, 700);
    create.vault = set.vault = w->vault;
    create.name = set.name = TEXT("web");
    create.policy = sim_chance(&w->rng, 700) ? &policy : NULL;
    set.policy = &policy;
    if (sim_chance(&w->rng, 700)) {
        start(w, (struct flight){.verb = CERTIFY, .person = ADMINISTRATOR},
              "/kluis.v1.Certificates/Create", &create.base);
    } else {
        start(w, (struct flight){.verb = OTHER, .person = ADMINISTRATOR},
              "/kluis.v1.Certificates/SetPolicy", &set.base);
    }
}

static void set_disabled(struct world *w, unsigned person, bool disabled)
{
    Kluis__V1__PrincipalUpdateRequest req = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;

    req.id = w->people[person].id;
    req.set_disabled = true;
    req.disabled = disabled;
    CHECK_OK(call_status(w->f, "/kluis.v1.Principals/Update", &req.base));
    w->disabled = (w->disabled & ~(1u << person)) | (unsigned)disabled << person;
    for (size_t i = 0; i < w->flights_n; i++) {
        w->flights[i].disabled &= w->disabled;
    }
}

/* Creates again what was purged, while the calls that were planned before still wait. */
static void replace_purged(struct world *w)
{
    Kluis__V1__VaultCreateRequest req = KLUIS__V1__VAULT_CREATE_REQUEST__INIT;
    const struct state s = read_state(w);

    if (!s.exists[VAULT]) {
        req.name = w->vault;
        req.purge_approvals = sim_chance(&w->rng, 600);
        CHECK_OK(call_status(w->f, "/kluis.v1.Vaults/Create", &req.base));
        allow_version_deletion(w->f, w->vault, true);
        for (unsigned i = 0; i < PEOPLE; i++) {
            people_policy(w->f, &w->people[i], w->vault, sim_chance(&w->rng, 800) ? "purge" : "");
        }
        w->protection = false;
    }
    if (s.deleted_ms[VAULT] == 0 && s.deleted_ms[SECRET] == 0 && !s.exists[VERSION]) {
        set_secret(w->f, w->vault, "db", "old", w->version);
        set_secret(w->f, w->vault, "db", "new", NULL);
    }
}

static void start_one(struct world *w)
{
    const uint64_t what = sim_below(&w->rng, 20);
    const unsigned person = (unsigned)sim_below(&w->rng, PEOPLE);

    if (what < 12) {
        start_deletion_call(w);
    } else if (what < 15) {
        start_certificate_call(w);
    } else if (what < 17) {
        start_update(w);
    } else if (what == 17) {
        set_disabled(w, person, sim_chance(&w->rng, 300));
    } else if (read_state(w).deleted_ms[VAULT] == 0) {
        people_policy(w->f, &w->people[person], w->vault, sim_chance(&w->rng, 500) ? "purge" : "");
    }
}

/* ---- runs ---- */

static void run_seed(struct world *w, uint64_t seed)
{
    w->rng.state = seed;
    w->failure = NULL;
    w->keys_n = 0;
    (void)snprintf(w->vault, sizeof w->vault, "seed-%u", (unsigned)seed);
    for (unsigned i = 0; i < PEOPLE; i++) {
        set_disabled(w, i, false);
    }
    for (unsigned step = 0; step < STEPS; step++) {
        replace_purged(w);
        if (w->flights_n > sim_below(&w->rng, CALLS_MAX)) {
            apply_one(w);
        } else {
            start_one(w);
        }
    }
    while (w->flights_n != 0) {
        apply_one(w);
    }
}

static void world_init(struct world *w, enum sabotage sabotage)
{
    static const char *const names[PEOPLE] = {"ann", "bob", "cas", "dee"};
    char id[40];

    *w = (struct world){.f = fix_new(1), .sabotage = sabotage};
    fix_raise(w->f, 0, KL_LEVEL_NEWEST);
    fix_raise(w->f, 1, KL_LEVEL_NEWEST);
    for (unsigned i = 0; i < PEOPLE; i++) {
        w->people[i] = people_service(w->f, names[i]);
        if ((WITH_ROLES >> i & 1) != 0) {
            people_assign(w->f, &w->people[i], "Key Vault Secrets Officer", "/", id);
            people_assign(w->f, &w->people[i], "Key Vault Purge Operator", "/", id);
        }
    }
    w->f->wall_stands_ms = w->f->clock.wall_ms(w->f);
}

/* Runs seeds until one fails with these words. */
static bool finds(struct world *w, unsigned seeds, const char *words)
{
    bool found = false;

    for (uint64_t seed = 1; seed <= seeds && !found; seed++) {
        run_seed(w, seed);
        found = w->failure != NULL && strstr(w->failure, words) != NULL;
        if (found) {
            printf("seed %u: %s\n", (unsigned)seed, w->failure);
        }
    }
    fix_free(w->f);
    return found;
}

TEST(races, invariants_hold)
{
    struct world w;

    world_init(&w, NONE);
    CHECK(!finds(&w, SEEDS, ""));
    printf("%u purges, %u with approvals, %u reused keys\n", w.purges, w.approved_purges,
           w.reused_keys);
    CHECK(w.purges > SEEDS / 2 && w.approved_purges > SEEDS / 5 && w.reused_keys > SEEDS / 5);
}

TEST(races, finds_missing_guards)
{
    struct world w;

    world_init(&w, DROP_GUARD);
    CHECK(finds(&w, SEARCH_SEEDS, "purged without"));
}

TEST(races, finds_skipped_approvals)
{
    struct world w;

    world_init(&w, PURGE_ANY_DELETION);
    CHECK(finds(&w, SEARCH_SEEDS, "without enough approvals"));
}

TEST(races, finds_lost_protection)
{
    struct world w;

    world_init(&w, DROP_PROTECTION);
    CHECK(finds(&w, SEARCH_SEEDS, "despite purge protection"));
}
