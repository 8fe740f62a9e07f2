/* Tests that malformed ids, kinds and names in commands and records never reach an assertion. */
#include "server/core/level.h"
#include "server/core/records/wrapped.h"
#include "tests/unit/core/world.h"

enum { V = 2 };

static void open_world(struct world *w)
{
    world_init(w);
    world_group(w);
    CHECK_EQ(world_apply(w, level_raise(KL_LEVEL_NEWEST)), KL_OK);
}

/* VaultCreate has always accepted any claim_id, so the purge must cope with it on every replica. */
TEST(malformed, claim_id_of_a_purged_vault)
{
    struct world w;
    Kluis__Log__Command *create;

    open_world(&w);
    create = vault_create("vault", V);
    create->vault_create->vault->claim_id = pb_text("short");
    CHECK_EQ(world_apply(&w, create), KL_OK);
    CHECK_EQ(world_apply(&w, vault_delete("vault")), KL_OK);
    CHECK_EQ(world_apply(&w, vault_purge("vault")), KL_OK);
    CHECK_EQ(world_count(&w, 'x'), 1);
    CHECK_EQ(world_apply(&w, outbox_done(V)), KL_OK);
    CHECK_EQ(world_count(&w, 'x'), 0);
    world_done(&w);
}
