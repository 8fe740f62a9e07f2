/* Tests that the state machine treats every kind of item exactly as the releases did. */
#include "common/hash.h"
#include "server/core/level.h"
#include "server/core/records/wrapped.h"
#include "tests/unit/core/world.h"

enum { LIVE = 2, DELETED = 3, STAGED = 4, ITEM = 5 };

struct history {
    struct world w;
    uint32_t hash; /* covers all results, and the store after each command */
};

static void note(struct history *h, struct kl_bytes bytes)
{
    h->hash = kl_hash(h->hash, bytes.ptr, bytes.len);
}

static bool note_wrapped(void *arg, const struct kl_wrapped *wrapped)
{
    note(arg, wrapped->key);
    note(arg, wrapped->ciphertexts);
    note(arg, wrapped->object_id);
    return true;
}

static void apply(struct history *h, const Kluis__Log__Command *cmd)
{
    const struct kl_bytes start = {NULL, 0};
    uint8_t digest[32];

    (void)world_apply(&h->w, cmd);
    note(h, kl_buf_bytes(&h->w.results.bytes));
    world_digest(&h->w, digest);
    note(h, kl_bytes_of(digest, sizeof digest));
    CHECK_OK(kl_core_under_root(&h->w.view, start, note_wrapped, h));
    CHECK_OK(kl_core_under_vault(&h->w.view, id_of(LIVE), start, note_wrapped, h));
}

static void put(struct history *h, Kluis__Store__ItemRecord *item)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemPut op = KLUIS__LOG__ITEM_PUT__INIT;

    op.vault = (char *)(uintptr_t) "live";
    op.vault_id = pb_id(LIVE);
    op.item = item;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEM_PUT;
    cmd.item_put = &op;
    apply(h, &cmd);
}

static void change(struct history *h, const char *vault, ProtobufCBinaryData vault_id,
                   Kluis__Store__ItemRecord *item)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__ItemsChange op = KLUIS__LOG__ITEMS_CHANGE__INIT;
    Kluis__Log__ItemsChange__Change one = KLUIS__LOG__ITEMS_CHANGE__CHANGE__INIT;
    Kluis__Log__ItemsChange__Change *changes[] = {&one};

    one.item = item;
    one.any = true;
    op.vault = (char *)(uintptr_t)vault;
    op.vault_id = vault_id;
    op.changes = changes;
    op.n_changes = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    cmd.items_change = &op;
    apply(h, &cmd);
}

static void restore(struct history *h, Kluis__Store__ItemRecord *item)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;
    Kluis__Log__VaultStage stage = KLUIS__LOG__VAULT_STAGE__INIT;
    Kluis__Log__VaultSwap swap = KLUIS__LOG__VAULT_SWAP__INIT;

    stage.vault = swap.vault = (char *)(uintptr_t) "live";
    stage.vault_id = swap.vault_id = pb_id(LIVE);
    stage.staged_id = swap.staged_id = stage.source = stage.tag = pb_id(STAGED);
    stage.wrapped_key = pb_text("wrapped");
    stage.keep_ms = KEEP_MS;
    stage.last = true;
    stage.items = &item;
    stage.n_items = 1;
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_STAGE;
    cmd.vault_stage = &stage;
    apply(h, &cmd);
    cmd.op_case = KLUIS__LOG__COMMAND__OP_VAULT_SWAP;
    cmd.vault_swap = &swap;
    apply(h, &cmd);
}

/* Sends one item to a new group, in each command that can write it. */
static void try_item(struct history *h, uint32_t level, uint32_t kind, const char *name)
{
    /* Fields 2 to 4 are strings or bytes in every kind of item that has a wrapped key. */
    static const char value[] = "\022\001b\032\001c\042\001d";
    Kluis__Store__ItemRecord item = KLUIS__STORE__ITEM_RECORD__INIT;

    world_init(&h->w);
    world_group(&h->w);
    CHECK_EQ(world_apply(&h->w, level_raise(level)), KL_OK);
    CHECK_EQ(world_apply(&h->w, vault_create("live", LIVE)), KL_OK);
    CHECK_EQ(world_apply(&h->w, vault_create("deleted", DELETED)), KL_OK);
    CHECK_EQ(world_apply(&h->w, vault_delete("deleted")), KL_OK);
    item.kind = kind;
    item.name = (char *)(uintptr_t)name;
    item.item_id = pb_id(ITEM);
    item.value = pb_text(kind == KL_ITEM_CRL ? "" : value);
    put(h, &item);
    change(h, "live", pb_id(LIVE), &item);
    change(h, "deleted", pb_id(DELETED), &item);
    change(h, "", pb_text(""), &item);
    restore(h, &item);
    world_done(&h->w);
}

/* The expected hash comes from the release of feature level 17. A new kind leaves it unchanged,
 * because the released levels must refuse that kind like any unknown one. */
TEST(item_kinds, released_levels_give_the_same_bytes)
{
    static const char *const names[] = {"", "plain", "com/posed", "with space"};
    struct history h = {.hash = KL_HASH_START};

    for (uint32_t level = KL_LEVEL_4; level <= KL_LEVEL_17; level++) {
        for (size_t i = 0; i < sizeof names / sizeof names[0]; i++) {
            for (uint32_t kind = 0; kind < 32; kind++) {
                try_item(&h, level, kind, names[i]);
            }
            try_item(&h, level, 256 + KL_ITEM_ISSUER, names[i]);
            try_item(&h, level, UINT32_MAX, names[i]);
        }
    }
    CHECK_EQ(h.hash, 0xc5e1a422U);
}

/* An unknown kind may hold secrets, so it is shredded too. */
TEST(item_kinds, only_logins_and_approvals_are_not_shredded)
{
    struct kl_key key = kl_key_items_of(id_of(LIVE), 0);

    for (unsigned kind = 0; kind <= UINT8_MAX; kind++) {
        key.bytes[key.len - 1] = (uint8_t)kind;
        CHECK_EQ(kl_key_is_secret(kl_key_bytes(&key)),
                 kind != KL_ITEM_ASSERTION && kind != KL_ITEM_PURGE);
    }
}
