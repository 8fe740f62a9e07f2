/* Tests, through the dispatcher, calls that wait for events and the permissions of their filters. */
#include "common/event_filter.h"
#include "tests/unit/rpc/fixtures/groups.h"

#include <poll.h>

#define LIST "/kluis.v1.Events/List"
#define VAULT_SCOPE                                                                                \
    "/subscriptions/aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee/resourceGroups/default/providers/"        \
    "Microsoft.KeyVault/vaults/vault"

/* A request for the events after the newest one, with at most one filter. */
struct follower {
    Kluis__V1__EventListRequest req;
    Kluis__V1__EventFilter filter, *filters[1];
    char position[64];
    struct ask ask;
};

static const Kluis__V1__EventListResponse *page_of(const struct answer *a)
{
    CHECK_OK(a->st);
    return (const Kluis__V1__EventListResponse *)a->response;
}

static void follow(struct fix *f, struct follower *w, const char *token, const char *kind,
                   const char *name)
{
    struct answer a;

    *w = (struct follower){
        .req = KLUIS__V1__EVENT_LIST_REQUEST__INIT,
        .filter = KLUIS__V1__EVENT_FILTER__INIT,
        .filters = {&w->filter},
        .ask = {.method = LIST, .request = &w->req.base, .token = token, .deadline_ms = 60000},
    };
    w->req.vault = TEXT("vault");
    w->req.now = true;
    a = call(f, LIST, &w->req.base);
    (void)snprintf(w->position, sizeof w->position, "%s", page_of(&a)->position);
    answer_free(&a);
    w->req.now = false;
    w->req.after = w->position;
    w->req.wait_ms = KL_EVENT_WAIT_MAX_MS;
    w->req.filters = w->filters;
    w->req.n_filters = kind != NULL;
    w->filter.kind = TEXT(kind);
    w->filter.name = TEXT(name);
}

static struct kl_dispatch_counters counters(struct fix *f)
{
    struct kl_dispatch_counters c;

    kl_dispatch_counters(f->nodes[0].dispatch, &c);
    return c;
}

/* Starts the call, and returns once it waits. */
static struct pending *start(struct fix *f, const struct follower *w)
{
    const uint64_t before = counters(f).event_waits;
    struct pending *p = fix_start(f, &w->ask);

    while (counters(f).event_waits == before) {
        CHECK(!fix_answered(p));
        (void)poll(NULL, 0, 1);
    }
    return p;
}

/* Reports a change as a real group would, and returns the call's answer. */
static struct answer finish(struct fix *f, struct pending *p)
{
    kl_dispatch_group_changed(f->nodes[0].dispatch);
    return fix_wait(p);
}

static void ends_with(struct fix *f, struct pending *p, enum kl_status st)
{
    struct answer a = finish(f, p);

    CHECK_STATUS(a.st, st);
    answer_free(&a);
}

/* Checks that the call returns exactly one event, of this object. */
static void delivers(struct fix *f, struct pending *p, const char *name)
{
    struct answer a = finish(f, p);

    CHECK_EQ(page_of(&a)->n_events, 1);
    CHECK_STR(page_of(&a)->events[0]->name, name);
    answer_free(&a);
}

static void is_empty(struct answer a, bool waited)
{
    CHECK_EQ(page_of(&a)->n_events, 0);
    CHECK(page_of(&a)->waited == waited);
    answer_free(&a);
}

static enum kl_status status_at_once(struct fix *f, const char *token, const char *kind,
                                     const char *name)
{
    struct follower w;

    follow(f, &w, token, kind, name);
    w.req.wait_ms = 0;
    struct answer a = fix_ask(f, &w.ask);
    const enum kl_status st = a.st;

    answer_free(&a);
    return st;
}

TEST(waiting, each_call_gets_the_events_that_it_selects)
{
    struct fix *f = people_new();
    struct follower all, db, keys;
    struct pending *of_all, *of_db, *of_keys;

    group_vault(f, false, 0);
    make_vault(f, "other", false);
    follow(f, &all, NULL, NULL, NULL);
    follow(f, &db, NULL, "secret", "DB");
    follow(f, &keys, NULL, "key", "");
    all.ask.consistency = KLUIS__V1__CONSISTENCY__QUORUM;
    of_all = start(f, &all);
    of_db = start(f, &db);
    of_keys = start(f, &keys);
    set_secret(f, "other", "db", "value", NULL);
    set_secret(f, "vault", "mail", "value", NULL);
    delivers(f, of_all, "mail");
    CHECK(!fix_answered(of_db));
    set_secret(f, "vault", "db", "value", NULL);
    delivers(f, of_db, "db");
    CHECK(!fix_answered(of_keys));
    CHECK_OK(delete_vault(f, "vault"));
    ends_with(f, of_keys, KL_VAULT_NOT_FOUND);
    CHECK_EQ(counters(f).event_waits, 0);
    fix_free(f);
}

TEST(waiting, a_secret_filter_covers_the_certificate_of_that_name)
{
    CHECK(kl_event_selected("secret", "web", "", "certificate", "Web"));
    CHECK(!kl_event_selected("secret", "web", "", "certificate", "web2"));
    CHECK(!kl_event_selected("secret", "web", "", "key", "web"));
    CHECK(!kl_event_selected("certificate", "", "", "secret", "web"));
    CHECK(kl_event_selected("key", "web", "Kluis.VaultRestored", "vault", ""));
}

/* An event that is applied while the call is on its way to waiting must not be missed. */
TEST(waiting, no_event_is_missed_while_a_call_starts)
{
    struct fix *f = people_new();
    struct follower idle, w;
    struct pending *of_idle;

    group_vault(f, false, 0);
    follow(f, &idle, NULL, "secret", "idle");
    of_idle = start(f, &idle);
    for (int i = 0; i < 20; i++) {
        struct pending *p;

        follow(f, &w, NULL, "secret", "db");
        p = fix_start(f, &w.ask);
        set_secret(f, "vault", "db", "value", NULL);
        delivers(f, p, "db");
    }
    kl_dispatch_drain(f->nodes[0].dispatch, 60000);
    is_empty(fix_wait(of_idle), false);
    fix_free(f);
}

TEST(waiting, ends_in_time_and_is_not_a_slow_call)
{
    struct fix *f = people_new();
    struct follower w;
    struct pending *p;

    group_vault(f, false, 0);
    kl_dispatch_set_slow(f->nodes[0].dispatch, 20000);
    follow(f, &w, NULL, "secret", "db");
    p = start(f, &w);
    f->mono_ahead_us += KL_EVENT_WAIT_MAX_MS * UINT64_C(1000);
    is_empty(finish(f, p), true);

    /* The wait ends a second before an earlier deadline. A busy machine may miss that second. */
    w.ask.deadline_ms = 40000;
    for (int tries = 1;; tries++) {
        struct answer a;

        p = start(f, &w);
        f->mono_ahead_us += 39000 * UINT64_C(1000);
        a = finish(f, p);
        if (a.st != KL_TIMEOUT || tries == 10) {
            is_empty(a, true);
            break;
        }
        answer_free(&a);
    }
    CHECK_EQ(counters(f).slow, 0);

    w.ask.consistency = KLUIS__V1__CONSISTENCY__STALE;
    is_empty(fix_ask(f, &w.ask), false);
    fix_free(f);
}

TEST(waiting, ends_when_the_node_cannot_serve)
{
    struct fix *f = people_new();
    struct follower w;
    struct pending *p;

    group_vault(f, false, 0);
    follow(f, &w, NULL, NULL, NULL);
    p = start(f, &w);
    fake_store_lead(f->stores[1], 2);
    ends_with(f, p, KL_NOT_LEADER);
    fake_store_lead(f->stores[1], 1);

    p = start(f, &w);
    fix_seal(f, &f->nodes[0], true);
    f->mono_ahead_us += KL_EVENT_WAIT_MAX_MS * UINT64_C(1000);
    ends_with(f, p, KL_SEALED);
    fix_free(f);
}

TEST(waiting, calls_above_the_limit_return_at_once)
{
    enum { LIMIT = FIX_CALLS_MAX / 4 };
    struct fix *f = people_new();
    struct pending *p[LIMIT + 1];
    struct follower w;

    group_vault(f, false, 0);
    follow(f, &w, NULL, "secret", "db");
    for (size_t i = 0; i < LIMIT; i++) {
        p[i] = start(f, &w);
    }
    is_empty(fix_ask(f, &w.ask), false);
    CHECK_EQ(counters(f).event_waits_refused, 1);
    w.ask.token = "Bearer without-1"; /* Another principal can still wait. */
    p[LIMIT] = start(f, &w);
    set_secret(f, "vault", "db", "value", NULL);
    for (size_t i = 0; i <= LIMIT; i++) {
        delivers(f, p[i], "db");
    }
    fix_free(f);
}

TEST(waiting, bad_requests_name_their_field)
{
    struct fix *f = people_new();
    Kluis__V1__EventFilter *many[KL_EVENT_FILTERS_MAX + 1];
    char longest[KL_OBJECT_NAME_MAX + 1] = "";
    struct follower w;

    group_vault(f, false, 0);
    follow(f, &w, NULL, "vault", "");
    check_call(f, LIST, &w.req.base, KL_INVALID_ARGUMENT, "filters.kind", "secret, key");
    follow(f, &w, NULL, "secret", "a/b");
    check_call(f, LIST, &w.req.base, KL_INVALID_ARGUMENT, "filters.name", NULL);
    memset(longest, 'a', KL_OBJECT_NAME_MAX);
    follow(f, &w, NULL, "certificate", longest);
    w.req.wait_ms++;
    check_call(f, LIST, &w.req.base, KL_INVALID_ARGUMENT, "wait_ms", "50000");
    for (size_t i = 0; i <= KL_EVENT_FILTERS_MAX; i++) {
        many[i] = &w.filter;
    }
    w.req.wait_ms = 0;
    w.req.filters = many;
    w.req.n_filters = KL_EVENT_FILTERS_MAX;
    CHECK_OK(call_status(f, LIST, &w.req.base));
    w.req.n_filters++;
    check_call(f, LIST, &w.req.base, KL_TOO_LARGE, "filters", "256");
    fix_free(f);
}

TEST(waiting, a_role_on_one_secret_allows_only_its_events)
{
    struct fix *f = people_new();
    struct person app = people_service(f, "app");
    Kluis__V1__PrincipalUpdateRequest disable = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    struct follower w;
    struct pending *p;
    char id[40];

    group_vault(f, true, 0);
    CHECK_STATUS(status_at_once(f, app.token, "secret", "db"), KL_FORBIDDEN);
    people_assign(f, &app, "Key Vault Secrets User", VAULT_SCOPE "/secrets/db", id);
    CHECK_STATUS(status_at_once(f, app.token, NULL, NULL), KL_FORBIDDEN);
    CHECK_STATUS(status_at_once(f, app.token, "secret", ""), KL_FORBIDDEN);
    CHECK_STATUS(status_at_once(f, app.token, "secret", "mail"), KL_FORBIDDEN);
    CHECK_STATUS(status_at_once(f, app.token, "key", "db"), KL_FORBIDDEN);
    follow(f, &w, app.token, "secret", "db");
    p = start(f, &w);
    set_secret(f, "vault", "mail", "value", NULL);
    set_secret(f, "vault", "db", "value", NULL);
    delivers(f, p, "db");

    follow(f, &w, app.token, "secret", "db");
    p = start(f, &w);
    disable.id = app.id;
    disable.set_disabled = disable.disabled = true;
    CHECK_OK(call_status(f, "/kluis.v1.Principals/Update", &disable.base));
    set_secret(f, "vault", "db", "value", NULL);
    ends_with(f, p, KL_UNAUTHENTICATED);
    fix_free(f);
}

TEST(waiting, a_revoked_token_gets_no_event)
{
    struct fix *f = people_new();
    struct person app = people_service(f, "app");
    struct follower w;
    struct pending *p;

    group_vault(f, false, 0);
    people_policy(f, &app, "vault", "get");
    follow(f, &w, app.token, "secret", "db");
    p = start(f, &w);
    CHECK_OK(people_revoke(f, &app));
    set_secret(f, "vault", "db", "value", NULL);
    ends_with(f, p, KL_UNAUTHENTICATED);
    fix_free(f);
}

TEST(waiting, get_reveals_no_names_and_ends_with_its_policy)
{
    struct fix *f = people_new();
    struct person app = people_service(f, "app");
    struct follower w;
    struct pending *p;

    group_vault(f, false, 0);
    people_policy(f, &app, "vault", "list");
    CHECK_OK(status_at_once(f, app.token, "secret", ""));
    CHECK_STATUS(status_at_once(f, app.token, "certificate", ""), KL_FORBIDDEN);
    follow(f, &w, app.token, "secret", "db");
    people_policy(f, &app, "vault", "get");
    CHECK_STATUS(status_at_once(f, app.token, "secret", ""), KL_FORBIDDEN);
    p = start(f, &w); /* The filter does not select the change of the policy. */
    people_policy(f, &app, "vault", "");
    ends_with(f, p, KL_FORBIDDEN);
    fix_free(f);
}

TEST(waiting, static_tokens_need_the_same_permissions)
{
    struct fix *f = people_new();
    char token[64];

    group_vault(f, false, 0);
    (void)snprintf(token, sizeof token, "Bearer without-%d", (int)KL_PERMISSION_SECRET_LIST);
    CHECK_OK(status_at_once(f, token, "secret", "db"));
    CHECK_OK(status_at_once(f, token, "key", ""));
    CHECK_STATUS(status_at_once(f, token, "secret", ""), KL_FORBIDDEN);
    CHECK_STATUS(status_at_once(f, token, NULL, NULL), KL_FORBIDDEN);
    fix_free(f);
}

#ifdef __SANITIZE_ADDRESS__
size_t __sanitizer_get_current_allocated_bytes(void);

/* Thousands of calls may wait, so none of them may keep the record of a large vault. */
TEST(waiting, keeps_no_records)
{
    enum { RULES = 1000, CALLS = 8, EACH_MAX = 32 << 10 };
    static struct follower w;
    static char texts[RULES][48], *rules[RULES];
    struct fix *f = people_new();
    Kluis__V1__VaultUpdateRequest req = KLUIS__V1__VAULT_UPDATE_REQUEST__INIT;
    Kluis__V1__FirewallChange change = KLUIS__V1__FIREWALL_CHANGE__INIT;
    Kluis__V1__Firewall firewall = KLUIS__V1__FIREWALL__INIT;
    struct pending *calls[CALLS];
    size_t limit;

    group_vault(f, false, 0);
    for (unsigned i = 0; i < RULES; i++) {
        rules[i] = texts[i];
        (void)snprintf(texts[i], sizeof texts[i], "2001:db8:1111:2222:3333:4444:5555:%x", i);
    }
    firewall.ip_rules = rules;
    firewall.n_ip_rules = RULES;
    change.settings = &firewall;
    req.name = TEXT("vault");
    req.firewall = &change;
    CHECK_OK(call_status(f, "/kluis.v1.Vaults/UpdateWithFirewall", &req.base));
    follow(f, &w, NULL, NULL, NULL);
    limit = __sanitizer_get_current_allocated_bytes() + (size_t)CALLS * EACH_MAX;
    for (unsigned i = 0; i < CALLS; i++) {
        calls[i] = start(f, &w);
    }
    for (unsigned ms = 0; __sanitizer_get_current_allocated_bytes() > limit; ms++) {
        CHECK(ms < 5000);
        (void)poll(NULL, 0, 1);
    }
    set_secret(f, "vault", "db", "v", NULL);
    for (unsigned i = 0; i < CALLS; i++) {
        ends_with(f, calls[i], KL_OK);
    }
    fix_free(f);
}
#endif
