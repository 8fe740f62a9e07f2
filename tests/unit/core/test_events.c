/*
 * Tests the event feed: each change gives one event, in order, refused and repeated commands give
 * none, and events expire after a week.
 */
#include "tests/unit/core/world.h"

#include "server/core/level.h"
#include "server/core/lifetime.h"
#include "server/core/records/events.h"

enum { V = 2, W = 3, O = 20, MAX = 400, ALL = 1000 };

struct seen {
    struct kl_event_place places[MAX];
    uint64_t times[MAX], expires[MAX], begins[MAX];
    uint32_t types[MAX], kinds[MAX];
    char names[MAX][32];
    size_t n, max;
};

static bool see(void *arg, struct kl_event_place place, uint64_t time_ms,
                const Kluis__Store__EventRecord *event)
{
    struct seen *s = arg;

    if (s->n == s->max) {
        return false;
    }
    s->places[s->n] = place;
    s->times[s->n] = time_ms;
    s->types[s->n] = event->type;
    s->kinds[s->n] = event->kind;
    s->expires[s->n] = event->expires_s;
    s->begins[s->n] = event->not_before_s;
    (void)snprintf(s->names[s->n++], sizeof s->names[0], "%s", event->name);
    return true;
}

/* Reads up to `max` events after `place`, scanning at most `looks` records. */
static enum kl_status read(struct world *w, unsigned vault_id, struct kl_event_place *place,
                           size_t max, size_t looks, bool *more, struct seen *s)
{
    s->n = 0;
    s->max = max;
    return kl_core_events(&w->view, id_of(vault_id), place, looks, more, see, s);
}

static void read_all(struct world *w, unsigned vault_id, struct seen *s)
{
    struct kl_event_place place = {0, 0};
    bool more = true;

    CHECK_OK(read(w, vault_id, &place, MAX, ALL, &more, s));
    CHECK(!more);
}

static void fixture(struct world *w, uint32_t level)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(level)), KL_OK);
    CHECK_EQ(world_apply(w, vault_create("vault", V)), KL_OK);
}

static void check_types(const struct seen *s, const uint32_t *types, size_t n)
{
    CHECK_EQ(s->n, n);
    for (size_t i = 0; i < n; i++) {
        CHECK_EQ(s->types[i], types[i]);
        CHECK(i == 0 || s->places[i].index > s->places[i - 1].index ||
              (s->places[i].index == s->places[i - 1].index &&
               s->places[i].n == s->places[i - 1].n + 1));
    }
}

TEST(events, of_a_life)
{
    static const uint32_t types[] = {KL_EVENT_CREATED, KL_EVENT_NEW_VERSION, KL_EVENT_NEW_VERSION,
                                     KL_EVENT_DELETED, KL_EVENT_RECOVERED,   KL_EVENT_DELETED,
                                     KL_EVENT_PURGED,  KL_EVENT_DELETED,     KL_EVENT_RECOVERED};
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "Db", O, 30)), KL_OK);
    CHECK_EQ(world_apply(&w, with_request(object_set("vault", V, "DB", O, 31), 7, w.now + 5000)),
             KL_OK);
    CHECK_EQ(world_apply(&w, with_request(object_set("vault", V, "Db", O, 31), 7, w.now + 5000)),
             KL_OK); /* a retry */
    CHECK_EQ(world_apply(&w, object_purge("vault", "Db")), KL_NOT_FOUND);
    CHECK_EQ(world_apply(&w, object_delete("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&w, object_recover("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&w, object_delete("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&w, object_purge("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_recover("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_create("other", W)), KL_OK);
    read_all(&w, V, &s);
    check_types(&s, types, sizeof types / sizeof types[0]);
    CHECK_EQ(s.kinds[0], KL_KIND_VAULT);
    CHECK_EQ(s.kinds[6], KL_KIND_SECRET);
    for (size_t i = 1; i < 7; i++) {
        CHECK_STR(s.names[i], "Db"); /* The name keeps its original case. */
    }
    read_all(&w, W, &s);
    CHECK_EQ(s.n, 1);
    world_done(&w);
}

/* Below the feature level that added events, no event is stored. */
TEST(events, not_below_their_level)
{
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_7);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "db", O, 30)), KL_OK);
    CHECK_EQ(world_count(&w, 'h') + world_count(&w, 'j'), 0);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_8)), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "db", O, 31)), KL_OK);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 1);
    world_done(&w);
}

/* From level 18, an update has an event if it changes whether the version is enabled. */
TEST(events, of_disabling_and_enabling)
{
    static const uint32_t types[] = {KL_EVENT_CREATED, KL_EVENT_NEW_VERSION,
                                     KL_EVENT_VERSION_DISABLED, KL_EVENT_VERSION_ENABLED};
    struct seen s;
    struct world w;

    for (uint32_t level = KL_LEVEL_17; level <= KL_LEVEL_18; level++) {
        fixture(&w, level);
        CHECK_EQ(world_apply(&w, object_set("vault", V, "Db", O, 30)), KL_OK);
        for (int i = 0; i < 4; i++) {
            Kluis__Log__Command *update = object_update("vault", "db");

            update->object_update->set_enabled = true;
            update->object_update->enabled = i >= 2;
            CHECK_EQ(world_apply(&w, update), KL_OK);
        }
        read_all(&w, V, &s);
        check_types(&s, types, level == KL_LEVEL_18 ? 4 : 2);
        CHECK_STR(s.names[s.n - 1], "Db");
        world_done(&w);
    }
}

/* Paging returns each event exactly once with any page size, even if one entry holds many
 * events. */
TEST(events, pages)
{
    struct kl_event_place place = {0, 0};
    struct seen whole;
    struct seen page;
    struct world w;
    size_t n = 0;
    bool more = true;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(world_apply(&w, vault_create("other", W)), KL_OK);
    for (unsigned i = 0; i < 30; i++) {
        for (unsigned k = 0; k < 8; k++) {
            char name[16];

            (void)snprintf(name, sizeof name, "n%u-%u", i, k);
            world_add(&w, k % 2 == 0 ? object_set("vault", V, name, O + k, 40 + k)
                                     : object_set("other", W, name, O + k, 40 + k));
        }
        world_commit(&w);
    }
    read_all(&w, V, &whole);
    CHECK_EQ(whole.n, 121);
    while (more) {
        CHECK_OK(read(&w, V, &place, 3, 2, &more, &page));
        for (size_t i = 0; i < page.n; i++, n++) {
            CHECK_EQ(page.places[i].index, whole.places[n].index);
            CHECK_EQ(page.places[i].n, whole.places[n].n);
            CHECK_STR(page.names[i], whole.names[n]);
        }
    }
    CHECK_EQ(n, whole.n);
    CHECK_OK(read(&w, V, &place, MAX, ALL, &more, &page));
    CHECK(page.n == 0 && !more);
    world_done(&w);
}

TEST(events, kept_for_a_week)
{
    struct kl_event_place old = {0, 0};
    struct seen s;
    struct world w;
    bool more;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "a", O, 30)), KL_OK);
    CHECK_OK(read(&w, V, &old, 1, ALL, &more, &s));
    w.now += (KL_EVENTS_KEEP_DAYS - 1) * DAY_MS;
    CHECK_EQ(world_apply(&w, object_set("vault", V, "b", O + 1, 31)), KL_OK);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 3);
    w.now += 2 * DAY_MS;
    CHECK_EQ(world_apply(&w, object_set("vault", V, "c", O + 2, 32)), KL_OK);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 2);
    CHECK_STR(s.names[0], "b");
    CHECK_STATUS(read(&w, V, &old, MAX, ALL, &more, &s), KL_TOO_OLD);
    w.now += 20 * DAY_MS;
    for (unsigned i = 0; i < 3; i++) {
        CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    }
    CHECK_EQ(world_count(&w, 'h'), 1); /* One record remains to mark the last event. */
    CHECK_EQ(world_apply(&w, object_set("vault", V, "d", O + 3, 33)), KL_OK);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 1);
    world_done(&w);
}

/* A position at the end of an idle vault's events stays valid indefinitely, whatever happens in
 * other vaults. */
TEST(events, of_a_quiet_vault)
{
    struct kl_event_place place = {0, 0};
    struct seen s;
    struct world w;
    bool more = true;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(world_apply(&w, vault_create("other", W)), KL_OK);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "a", O, 30)), KL_OK);
    CHECK_OK(read(&w, V, &place, MAX, ALL, &more, &s));
    CHECK_EQ(s.n, 2);
    for (unsigned i = 0; i < 30; i++) {
        w.now += DAY_MS;
        CHECK_EQ(world_apply(&w, object_set("other", W, "b", O + 1, 40 + i)), KL_OK);
    }
    place = s.places[1];
    /* The read does not scan other vaults' events. */
    CHECK_OK(read(&w, V, &place, MAX, 1, &more, &s));
    CHECK(s.n == 0 && !more);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "a", O, 31)), KL_OK);
    CHECK_OK(read(&w, V, &place, MAX, 1, &more, &s));
    CHECK_EQ(s.n, 1);
    CHECK_EQ(world_apply(&w, object_set("vault", V, "a", O, 32)), KL_OK);
    w.now += 30 * DAY_MS;
    CHECK_EQ(world_apply(&w, object_set("other", W, "b", O + 1, 80)), KL_OK);
    CHECK_STATUS(read(&w, V, &place, MAX, ALL, &more, &s), KL_TOO_OLD);
    world_done(&w);
}

/* ---- expiries ---- */

static enum kl_status set_expiring(struct world *w, unsigned version, uint64_t expires_ms)
{
    Kluis__Log__Command *c = object_set("vault", V, "db", O, version);

    c->object_set->version->meta->attributes->expires_s = expires_ms / 1000;
    c->object_set->version->meta->attributes->not_before_s = expires_ms == 0 ? 0 : 77;
    return world_apply(w, c);
}

TEST(events, expiries)
{
    const uint64_t notice_ms = (uint64_t)KL_EXPIRY_NOTICE_DAYS * DAY_MS;
    uint64_t expires_ms;
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    expires_ms = w.now + 100 * DAY_MS;
    CHECK_EQ(set_expiring(&w, 30, w.now + 50 * DAY_MS), KL_OK);
    CHECK_EQ(set_expiring(&w, 31, expires_ms),
             KL_OK); /* The first version's expiry no longer matters. */
    w.now = expires_ms - notice_ms - 1;
    CHECK_EQ(world_work(&w), 0);
    w.now++;
    CHECK_EQ(world_work(&w), 1);
    read_all(&w, V, &s);
    CHECK_EQ(s.types[s.n - 1], KL_EVENT_NEAR_EXPIRY);
    CHECK_EQ(s.expires[s.n - 1], expires_ms / 1000);
    CHECK_EQ(s.begins[s.n - 1], 77);
    w.now = expires_ms + 5;
    CHECK_EQ(world_work(&w), 1);
    read_all(&w, V, &s);
    CHECK_EQ(s.types[s.n - 1], KL_EVENT_EXPIRED);
    CHECK_EQ(world_count(&w, 'j'), 0);
    world_done(&w);
}

/* Clients may not need the part of a chain that has ended, such as an old cross-signature. So the
 * certificate's own end gets its events too. */
TEST(events, expiries_of_a_chain_and_then_of_its_certificate)
{
    Kluis__Store__CertificatePolicy policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    const uint64_t ends_s[] = {(w.now + 100 * DAY_MS) / 1000, (w.now + 300 * DAY_MS) / 1000};
    Kluis__Log__Command *set = object_set("vault", V, "web", O, 30);

    set->object_set->kind = KL_KIND_CERTIFICATE;
    set->object_set->certificate = &policy;
    set->object_set->chain_end_s = ends_s[0];
    set->object_set->version->meta->attributes->expires_s = ends_s[1];
    CHECK_EQ(world_apply(&w, set), KL_OK);
    for (size_t i = 0; i < 4; i++) {
        Kluis__Log__Command *update = object_update("vault", "web");

        update->object_update->kind = KL_KIND_CERTIFICATE;
        CHECK_EQ(world_apply(&w, update), KL_OK); /* A change repeats no event. */
        w.now = ends_s[i / 2] * 1000 - (i % 2 == 0 ? KL_EXPIRY_NOTICE_DAYS * DAY_MS : 0) - 1;
        CHECK_EQ(world_work(&w), 0);
        w.now++;
        CHECK_EQ(world_work(&w), 1);
        read_all(&w, V, &s);
        CHECK_EQ(s.types[s.n - 1], i % 2 == 0 ? KL_EVENT_NEAR_EXPIRY : KL_EVENT_EXPIRED);
        CHECK_EQ(s.expires[s.n - 1], ends_s[i / 2]);
    }
    CHECK_EQ(world_count(&w, 'j'), 0);
    world_done(&w);
}

/* From feature level 17 on, a short-lived version is not near its expiry when it is created. */
TEST(events, notice_waits_for_half_of_the_lifetime)
{
    for (uint32_t level = KL_LEVEL_16; level <= KL_LEVEL_17; level++) {
        struct seen s;
        struct world w;

        fixture(&w, level);
        CHECK_EQ(set_expiring(&w, 30, w.now + 30 * DAY_MS), KL_OK);
        w.now += 15 * DAY_MS - 1;
        CHECK_EQ(world_work(&w), level == KL_LEVEL_16);
        w.now++;
        CHECK_EQ(world_work(&w), level == KL_LEVEL_17);
        read_all(&w, V, &s);
        CHECK_EQ(s.types[s.n - 1], KL_EVENT_NEAR_EXPIRY);
        world_done(&w);
    }
}

/* Expiry events follow a changed expiry date, and a deleted object produces none. */
TEST(events, expiries_that_change)
{
    Kluis__Log__Command *update;
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(set_expiring(&w, 30, w.now + 10 * DAY_MS), KL_OK);
    w.now += 6 * DAY_MS;
    CHECK_EQ(world_work(&w), 1); /* The expiry is near. */
    update = object_update("vault", "db");
    update->object_update->set_expires = true;
    update->object_update->expires_s = (w.now + 90 * DAY_MS) / 1000;
    CHECK_EQ(world_apply(&w, update), KL_OK);
    w.now += 50 * DAY_MS;
    CHECK_EQ(world_work(&w), 0);
    CHECK_EQ(world_apply(&w, object_delete("vault", "db")), KL_OK);
    CHECK_EQ(world_count(&w, 'j'), 0);
    CHECK_EQ(world_apply(&w, object_recover("vault", "db")), KL_OK);
    w.now += 60 * DAY_MS;
    CHECK_EQ(world_work(&w), 2);
    read_all(&w, V, &s);
    CHECK_EQ(s.types[s.n - 2], KL_EVENT_NEAR_EXPIRY);
    CHECK_EQ(s.types[s.n - 1], KL_EVENT_EXPIRED);
    world_done(&w);
}

/* Each version has an expiry of its own, also when its date is that of the one before. */
TEST(events, expiries_of_versions_with_one_date)
{
    uint64_t expires_ms;
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    expires_ms = w.now + 10 * DAY_MS;
    for (unsigned i = 0; i < 2; i++) {
        CHECK_EQ(set_expiring(&w, 30 + i, expires_ms), KL_OK);
        w.now = (w.now + expires_ms) / 2;
        CHECK_EQ(world_work(&w), 1);
        read_all(&w, V, &s);
        CHECK_EQ(s.types[s.n - 1], KL_EVENT_NEAR_EXPIRY);
    }
    w.now = expires_ms;
    for (unsigned i = 0; i < 2; i++) {
        CHECK_EQ(world_work(&w), 1);
        read_all(&w, V, &s);
        CHECK_EQ(s.types[s.n - 1], KL_EVENT_EXPIRED);
        CHECK_EQ(set_expiring(&w, 40 + i, expires_ms), KL_OK);
    }
    CHECK_EQ(set_expiring(&w, 50, 0), KL_OK);
    CHECK_EQ(world_count(&w, 'j'), 0);
    world_done(&w);
}

/* Objects created before the event feed existed produce expiry events too, unless they had already
 * expired. */
TEST(events, expiries_of_what_is_older)
{
    enum { N = 150 };
    static const char *const vaults[] = {"a-vault", "vault", "z-vault"};
    struct seen s;
    struct world w;
    uint64_t expires_ms;

    fixture(&w, KL_LEVEL_7);
    expires_ms = w.now + 100 * DAY_MS;
    CHECK_EQ(world_apply(&w, vault_create(vaults[0], W)), KL_OK);
    CHECK_EQ(world_apply(&w, vault_create(vaults[2], W + 1)), KL_OK);
    for (unsigned i = 0; i < N + 4; i++) {
        Kluis__Log__Command *c;
        char name[16];

        (void)snprintf(name, sizeof name, "n%u", i);
        c = i < N ? object_set("vault", V, name, O + i, 300 + i)
                  : object_set("z-vault", W + 1, name, O + i, 300 + i);
        c->object_set->version->meta->attributes->expires_s =
            i == N + 1 ? 0 : (i == N + 2 ? w.now - DAY_MS : expires_ms) / 1000;
        CHECK_EQ(world_apply(&w, c), KL_OK);
    }
    CHECK_EQ(world_apply(&w, object_delete("z-vault", "n153")), KL_OK);
    CHECK_EQ(world_apply(&w, level_raise(KL_LEVEL_8)), KL_OK);
    CHECK(world_work(&w) < 10);
    CHECK_EQ(world_count(&w, 'j'), N + 1);
    w.now = expires_ms;
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'j'), 0);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 2 * N);
    read_all(&w, W + 1, &s);
    CHECK_EQ(s.n, 3);
    CHECK_EQ(s.types[0], KL_EVENT_PURGED); /* The deleted object was purged meanwhile. */
    CHECK_STR(s.names[1], "n150");
    CHECK_STR(s.names[2], "n150");
    world_done(&w);
}

/* As in Azure, a key's rotation policy sets the time of its near-expiry event. */
TEST(events, expiry_of_a_key_with_a_policy)
{
    Kluis__Store__Span span = KLUIS__STORE__SPAN__INIT;
    Kluis__Store__LifetimeAction action = KLUIS__STORE__LIFETIME_ACTION__INIT;
    Kluis__Store__LifetimeAction *actions[] = {&action};
    Kluis__Store__LifetimePolicy policy = KLUIS__STORE__LIFETIME_POLICY__INIT;
    Kluis__Log__Command *set;
    struct seen s;
    struct world w;
    uint64_t expires_ms;

    fixture(&w, KL_LEVEL_NEWEST);
    expires_ms = w.now + 100 * DAY_MS;
    span.seconds = 10 * 86400;
    action.action = KL_LIFETIME_NOTIFY;
    action.before_expiry = &span;
    policy.actions = actions;
    policy.n_actions = 1;
    set = object_set("vault", V, "key", O, 30);
    set->object_set->kind = KL_KIND_KEY;
    set->object_set->lifetime = &policy;
    set->object_set->version->meta->attributes->expires_s = expires_ms / 1000;
    CHECK_EQ(world_apply(&w, set), KL_OK);
    w.now = expires_ms - 10 * DAY_MS - 1;
    CHECK_EQ(world_work(&w), 0);
    w.now++;
    CHECK_EQ(world_work(&w), 1);
    read_all(&w, V, &s);
    CHECK_EQ(s.types[s.n - 1], KL_EVENT_NEAR_EXPIRY);
    world_done(&w);
}

/* Changing the permission model produces the access policy event, as in Azure, but other vault
 * updates do not. */
TEST(events, permission_model)
{
    Kluis__Log__Command *update;
    struct seen s;
    struct world w;

    fixture(&w, KL_LEVEL_NEWEST);
    CHECK_EQ(world_apply(&w, vault_update("vault")), KL_OK);
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 1);
    for (unsigned i = 0; i < 2; i++) { /* the second one changes nothing */
        update = vault_update("vault");
        update->vault_update->set_role_based = true;
        update->vault_update->role_based = true;
        CHECK_EQ(world_apply(&w, update), KL_OK);
    }
    read_all(&w, V, &s);
    CHECK_EQ(s.n, 2);
    CHECK_EQ(s.types[1], KL_EVENT_POLICY);
    world_done(&w);
}
