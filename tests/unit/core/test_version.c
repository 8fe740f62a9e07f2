/*
 * Tests deleting, recovering and purging individual versions. The rules for objects must apply, and
 * the version order must stay intact.
 */
#include "tests/unit/core/world.h"

#include "server/core/level.h"

enum { V = 2, O = 20, FIRST = 1000, MAX = 600, STEPS = 4000, RETENTION_MS = 7 * DAY_MS };

static void allow(struct world *w, bool yes)
{
    Kluis__Log__Command *update = vault_update("vault");

    update->vault_update->set_tags = false;
    update->vault_update->set_version_deletion = true;
    update->vault_update->version_deletion = yes;
    CHECK_EQ(world_apply(w, update), KL_OK);
}

/* Creates an object whose version ids start at FIRST. The last version is the current one. */
static void fixture(struct world *w, unsigned versions)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
    CHECK_EQ(world_apply(w, vault_create("vault", V)), KL_OK);
    allow(w, true);
    for (unsigned i = 0; i < versions; i++) {
        CHECK_EQ(world_apply(w, object_set("vault", V, "db", O, FIRST + i)), KL_OK);
    }
}

/* ---- comparison with a simple reference list ---- */

struct mine {
    enum { LIVE, DELETED, PURGED } state;
    uint64_t purge_ms;
};
struct play {
    struct world w;
    struct mine
        versions[MAX]; /* in the order in which they were set; the last one is the current */
    unsigned n;
};

static bool count_live(void *arg, const Kluis__Store__VersionRecord *version)
{
    struct play *p = arg;
    /* See the id layout in world.c. */
    const uint32_t i = kl_get_be32(version->meta->version_id.data + 12) - FIRST;

    CHECK(i < p->n);
    CHECK_EQ(p->versions[i].state, LIVE);
    return true;
}

static bool count_deleted(void *arg, const Kluis__Store__DeletedVersionRecord *deleted,
                          const Kluis__Store__VersionRecord *version)
{
    struct play *p = arg;
    const uint32_t i = kl_get_be32(version->meta->version_id.data + 12) - FIRST;

    CHECK(i < p->n);
    CHECK_EQ(p->versions[i].state, DELETED);
    CHECK_EQ(p->versions[i].purge_ms, deleted->purge_ms);
    return true;
}

/* Checks that the list returns each existing version once, from the newest to the oldest. */
static void check_order(struct play *p, bool deleted)
{
    struct kl_version_place at = {.known = true};
    size_t looks = SIZE_MAX;

    memcpy(at.id, id_of(FIRST + p->n - 1).ptr, KL_ID_LEN);
    for (unsigned i = p->n; i-- > 0;) {
        Kluis__Store__VersionRecord *version = NULL;
        Kluis__Store__DeletedVersionRecord *record = NULL;
        const bool live = p->versions[i].state == LIVE;

        if (!live && (!deleted || p->versions[i].state == PURGED)) {
            continue;
        }
        CHECK_OK(kl_core_version_place(&p->w.view, id_of(O), deleted, &looks, &at));
        CHECK(kl_bytes_eq(kl_bytes_of(at.id, KL_ID_LEN), id_of(FIRST + i)));
        if (live) {
            CHECK_OK(kl_core_version(&p->w.view, NULL, id_of(O), id_of(FIRST + i), &version));
            CHECK_OK(kl_version_place_of(kl_bytes_of(version->previous.data, version->previous.len),
                                         &at));
            kl_pb_wipe_free(&version->base, &kl_pb_allocator);
        } else {
            CHECK_OK(
                kl_core_version_deleted(&p->w.view, NULL, id_of(O), id_of(FIRST + i), &record));
            CHECK_OK(
                kl_version_place_of(kl_bytes_of(record->previous.data, record->previous.len), &at));
            kl_pb_wipe_free(&record->base, &kl_pb_allocator);
        }
    }
    CHECK_OK(kl_core_version_place(&p->w.view, id_of(O), deleted, &looks, &at));
    CHECK(kl_version_place_is_end(&at));
}

static void check_all(struct play *p)
{
    const struct kl_bytes start = {NULL, 0};
    Kluis__Store__ObjectRecord *object = NULL;
    size_t live = 0;
    size_t deleted = 0;

    for (unsigned i = 0; i < p->n; i++) {
        live += p->versions[i].state == LIVE;
        deleted += p->versions[i].state == DELETED;
    }
    CHECK_OK(
        kl_core_object(&p->w.view, NULL, id_of(V), KL_KIND_SECRET, "db", KL_WANT_LIVE, &object));
    CHECK_EQ(object->version_count, live);
    kl_pb_wipe_free(&object->base, &kl_pb_allocator);
    CHECK_OK(kl_core_versions(&p->w.view, id_of(O), start, count_live, p));
    CHECK_OK(kl_core_versions_deleted(&p->w.view, id_of(O), start, count_deleted, p));
    CHECK_EQ(world_count(&p->w, 'o'), live);
    CHECK_EQ(world_count(&p->w, 'f'), deleted);
    CHECK_EQ(world_count(&p->w, 'w'), live + deleted);
    check_order(p, false);
    check_order(p, true);
}

static void delete_two(struct play *p, unsigned a, unsigned b)
{
    const unsigned current = p->n - 1;
    const enum kl_status want = a == current || b == current ? KL_NOT_ALLOWED : KL_OK;
    const size_t live =
        (p->versions[a].state == LIVE) + (size_t)(a != b && p->versions[b].state == LIVE);
    const unsigned both[] = {a, b};

    CHECK_EQ(world_apply(&p->w, versions_delete("vault", "db", FIRST + a, FIRST + b)), want);
    CHECK_EQ(p->w.result->count, want == KL_OK ? live : 0);
    for (size_t i = 0; want == KL_OK && i < 2; i++) {
        if (p->versions[both[i]].state == LIVE) {
            p->versions[both[i]] = (struct mine){DELETED, p->w.now + RETENTION_MS};
        }
    }
}

static void step(struct play *p, uint64_t *rng)
{
    const unsigned i = (unsigned)(test_random(rng) % p->n);
    struct mine *v = &p->versions[i];
    const enum kl_status want = v->state == DELETED ? KL_OK : KL_NOT_FOUND;

    switch (test_random(rng) % 8) {
    case 0:
    case 1:
        if (p->n < MAX) {
            CHECK_EQ(world_apply(&p->w, object_set("vault", V, "db", O, FIRST + p->n)), KL_OK);
            p->versions[p->n++] = (struct mine){LIVE, 0};
        }
        break;
    case 2:
    case 3:
        delete_two(p, i, (unsigned)(test_random(rng) % p->n));
        break;
    case 4:
        CHECK_EQ(world_apply(&p->w, version_recover("vault", "db", FIRST + i)), want);
        v->state = want == KL_OK ? LIVE : v->state;
        break;
    case 5:
        CHECK_EQ(world_apply(&p->w, version_purge("vault", "db", FIRST + i)), want);
        v->state = want == KL_OK ? PURGED : v->state;
        break;
    default:
        p->w.now += test_random(rng) % 300;
        (void)world_work(&p->w);
        for (unsigned k = 0; k < p->n; k++) {
            if (p->versions[k].state == DELETED && p->versions[k].purge_ms <= p->w.now) {
                p->versions[k].state = PURGED;
            }
        }
        break;
    }
}

TEST(versions, random_incarnations)
{
    uint64_t rng = test_seed();
    struct play *p = kl_calloc(1, sizeof *p);

    assert_non_null(p);
    fixture(&p->w, 1);
    p->n = 1;
    for (unsigned i = 0; i < STEPS; i++) {
        step(p, &rng);
        if (i % 20 == 0) {
            check_all(p);
        }
    }
    check_all(p);
    CHECK(world_count(&p->w, 'z') < p->n);
    CHECK_EQ(world_apply(&p->w, object_delete("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&p->w, object_purge("vault", "db")), KL_OK);
    (void)world_work(&p->w);
    CHECK_EQ(world_count(&p->w, 'o') + world_count(&p->w, 'w') + world_count(&p->w, 'z') +
                 world_count(&p->w, 'f') + world_count(&p->w, 'g'),
             0);
    world_done(&p->w);
    kl_free(p);
}

/* Purging any number of consecutive versions leaves only one placeholder record. */
TEST(versions, places_become_one)
{
    struct world w;

    fixture(&w, 300);
    for (unsigned i = 0; i < 299; i++) {
        CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST + i, 0)), KL_OK);
        w.now++;
    }
    CHECK_EQ(world_count(&w, 'z'), 299);
    w.now += RETENTION_MS;
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'z'), 1);
    CHECK_EQ(world_count(&w, 'w'), 1);
    world_done(&w);
}

/* ---- the rules ---- */

TEST(versions, only_where_the_vault_allows_it)
{
    struct world w;

    fixture(&w, 3);
    allow(&w, false);
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST, 0)), KL_NOT_ALLOWED);
    CHECK_STR(w.result->field, "vault");
    allow(&w, true);
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST, 0)), KL_OK);
    CHECK_EQ(w.result->object->purge_ms, w.now + RETENTION_MS);
    allow(&w, false); /* Recovery is still allowed. */
    CHECK_EQ(world_apply(&w, version_recover("vault", "db", FIRST)), KL_OK);
    world_done(&w);
}

TEST(versions, protected_ones_are_purged_on_time_only)
{
    Kluis__Log__Command *protect;
    struct world w;

    fixture(&w, 3);
    protect = vault_update("vault");
    protect->vault_update->enable_purge_protection = true;
    CHECK_EQ(world_apply(&w, protect), KL_OK);
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST, 0)), KL_OK);
    CHECK_EQ(world_apply(&w, version_purge("vault", "db", FIRST)), KL_PURGE_PROTECTED);
    w.now += RETENTION_MS - 1;
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'w'), 3);
    w.now++;
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'w'), 2);
    world_done(&w);
}

/* Deleted versions stay deleted when their object is deleted and recovered, and are purged on time
 * meanwhile. */
TEST(versions, of_a_deleted_object)
{
    struct world w;

    fixture(&w, 4);
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST, 0)), KL_OK);
    w.now += RETENTION_MS / 2;
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST + 1, 0)), KL_OK);
    CHECK_EQ(world_apply(&w, object_delete("vault", "db")), KL_OK);
    CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST + 2, 0)), KL_NOT_FOUND);
    CHECK_EQ(world_apply(&w, version_recover("vault", "db", FIRST + 1)), KL_NOT_FOUND);
    w.now += RETENTION_MS / 2;
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'w'), 3);
    CHECK_EQ(world_apply(&w, object_recover("vault", "db")), KL_OK);
    CHECK_EQ(w.result->object->version_count, 2);
    CHECK_EQ(world_apply(&w, version_recover("vault", "db", FIRST + 1)), KL_OK);
    world_done(&w);
}

/* Purging a vault removes its deleted versions too. */
TEST(versions, of_a_purged_vault)
{
    struct world w;

    fixture(&w, 100);
    for (unsigned i = 0; i < 99; i += 3) {
        CHECK_EQ(world_apply(&w, versions_delete("vault", "db", FIRST + i, FIRST + i + 1)), KL_OK);
    }
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_purge("vault")), KL_OK);
    (void)world_work(&w);
    CHECK_EQ(world_count(&w, 'o') + world_count(&w, 'w') + world_count(&w, 'z') +
                 world_count(&w, 'f') + world_count(&w, 's'),
             0);
    world_done(&w);
}
