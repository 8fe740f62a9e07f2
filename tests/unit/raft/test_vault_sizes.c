/* Tests the estimates of the sizes of vaults, and which commands cause a new measurement. */
#include "server/core/level.h"
#include "server/raft/group/vault_sizes.h"
#include "tests/unit/core/world.h"

enum { VAULT_ID = 1, OBJECT_ID = 2, VALUE_LEN = 2000 };

struct fixture {
    struct world w;
    struct kl_vault_sizes *sizes;
};

static void apply(struct fixture *f, const Kluis__Log__Command *command)
{
    kl_vault_sizes_follow(f->sizes, f->w.index + 1, &f->w.results);
    CHECK_OK(world_apply(&f->w, command));
    kl_vault_sizes_applied(f->sizes, f->w.now);
}

/* Finishes the pending measurements, and returns the number of steps that they took. */
static unsigned measure(struct fixture *f)
{
    unsigned steps = 0;

    for (; kl_vault_sizes_has_work(f->sizes); steps++) {
        CHECK_OK(kl_vault_sizes_step(f->sizes, &f->w.view, f->w.index));
    }
    return steps;
}

static unsigned restart(struct fixture *f)
{
    kl_vault_sizes_free(f->sizes);
    f->sizes = kl_vault_sizes_new();
    CHECK(!kl_vault_sizes_summary(f->sizes).complete);
    return measure(f);
}

static void begin(struct fixture *f)
{
    Kluis__Log__Command *update;

    world_init(&f->w);
    world_group(&f->w);
    f->sizes = kl_vault_sizes_new();
    apply(f, level_raise(KL_LEVEL_NEWEST));
    apply(f, vault_create("Team", VAULT_ID));
    update = vault_update("team");
    update->vault_update->set_version_deletion = update->vault_update->version_deletion = true;
    apply(f, update);
    (void)measure(f);
}

static void end(struct fixture *f)
{
    kl_vault_sizes_free(f->sizes);
    world_done(&f->w);
}

static void set(struct fixture *f, const char *name, unsigned object_id, unsigned version_id)
{
    static uint8_t value[VALUE_LEN];
    Kluis__Log__Command *command = object_set("team", VAULT_ID, name, object_id, version_id);

    command->object_set->version->sealed = (ProtobufCBinaryData){sizeof value, value};
    apply(f, command);
}

static void check_holds(struct fixture *f, uint64_t values)
{
    uint64_t bytes;

    CHECK(kl_vault_sizes_get(f->sizes, "TEAM", &bytes));
    assert_in_range(bytes - kl_vault_sizes_events(f->sizes, "team"), values * VALUE_LEN,
                    (values + 1) * VALUE_LEN * 12 / 10);
    CHECK_EQ(kl_vault_sizes_summary(f->sizes).bytes, bytes);
}

/* New versions are counted without reading the store, and a restart finds the same size. */
TEST(vault_sizes, many_objects)
{
    struct fixture f;
    char name[16];

    begin(&f);
    for (unsigned i = 1; i <= 500; i++) {
        (void)snprintf(name, sizeof name, "s%u", i);
        set(&f, name, OBJECT_ID + i, i);
    }
    CHECK_EQ(measure(&f), 0);
    check_holds(&f, 500);
    CHECK(restart(&f) >= 10);
    check_holds(&f, 500);
    end(&f);
}

/* Deleted versions and objects count until their scheduled purge. */
TEST(vault_sizes, deleted_content)
{
    struct fixture f;

    begin(&f);
    for (unsigned i = 1; i <= 1000; i++) {
        set(&f, "loop", OBJECT_ID, i);
    }
    for (unsigned i = 1; i <= 600; i += 2) {
        apply(&f, versions_delete("team", "loop", i, i + 1));
    }
    apply(&f, object_delete("team", "loop"));
    f.w.now = f.w.result->object->purge_ms;
    (void)restart(&f);
    check_holds(&f, 1000);
    apply(&f, purge_due(KL_KIND_SECRET, VAULT_ID, "loop", OBJECT_ID, f.w.now));
    (void)measure(&f);
    check_holds(&f, 0);
    end(&f);
}

/* The events of purged objects count until they expire, even if their vault is idle by then. */
TEST(vault_sizes, events)
{
    enum { ROUNDS = 100, EVENT_LEN_MIN = 80 };
    struct fixture f;
    uint64_t bytes;

    begin(&f);
    apply(&f, vault_create("other", VAULT_ID + 1));
    for (unsigned i = 1; i <= ROUNDS; i++) {
        set(&f, "loop", OBJECT_ID + i, i);
        apply(&f, object_delete("team", "loop"));
        apply(&f, object_purge("team", "loop"));
    }
    (void)measure(&f);
    check_holds(&f, 0);
    CHECK(kl_vault_sizes_get(f.sizes, "team", &bytes) && bytes > 3 * ROUNDS * EVENT_LEN_MIN);
    f.w.now += (KL_EVENTS_KEEP_DAYS - 1) * DAY_MS;
    apply(&f, object_set("other", VAULT_ID + 1, "s", OBJECT_ID, 1));
    CHECK_EQ(measure(&f), 0);
    f.w.now += 2 * DAY_MS;
    for (unsigned i = 0; i <= 3 * ROUNDS / KL_EVENTS_SWEEP_MAX; i++) {
        apply(&f, object_set("other", VAULT_ID + 1, "s", OBJECT_ID, 2 + i));
        (void)measure(&f);
    }
    CHECK_EQ(kl_vault_sizes_events(f.sizes, "team"), 0);
    CHECK(kl_vault_sizes_get(f.sizes, "team", &bytes) && bytes < VALUE_LEN);
    end(&f);
}

/* A deleted vault does not count as a neighbour, and a purged one is forgotten. */
TEST(vault_sizes, deleted_vault)
{
    struct fixture f;
    uint64_t bytes;

    begin(&f);
    CHECK_EQ(kl_vault_sizes_summary(f.sizes).live, 1);
    apply(&f, vault_delete("team"));
    (void)restart(&f);
    CHECK_EQ(kl_vault_sizes_summary(f.sizes).live, 0);
    CHECK(kl_vault_sizes_get(f.sizes, "team", &bytes));
    apply(&f, vault_purge("team"));
    (void)measure(&f);
    CHECK(!kl_vault_sizes_get(f.sizes, "team", &bytes));
    end(&f);
}

/* The warning about versions survives a restart, and ends when versions are deleted. */
TEST(vault_sizes, many_versions)
{
    struct kl_sizes_summary summary;
    struct fixture f;

    begin(&f);
    for (unsigned i = 1; i <= KL_VERSIONS_WARNING; i++) {
        CHECK_EQ(kl_vault_sizes_summary(f.sizes).versions, 0);
        apply(&f, object_set("team", VAULT_ID, "loop", OBJECT_ID, i));
    }
    CHECK_EQ(kl_vault_sizes_summary(f.sizes).versions, KL_VERSIONS_WARNING);
    CHECK(restart(&f) < 10 + KL_VERSIONS_WARNING / 100); /* It reads only the events. */
    summary = kl_vault_sizes_summary(f.sizes);
    assert_string_equal(summary.object, "team/loop");
    apply(&f, versions_delete("team", "loop", 1, 0));
    (void)measure(&f);
    CHECK_EQ(kl_vault_sizes_summary(f.sizes).versions, 0);
    end(&f);
}
