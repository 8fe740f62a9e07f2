/*
 * Generates and applies the fixed log whose digest detects changes in released behaviour (see
 * history.h).
 */
#include "tests/unit/core/history.h"

#include "common/limits.h"
#include "server/core/level.h"

#include <openssl/evp.h>

struct history {
    struct world *w;
    EVP_MD_CTX *md;
    uint64_t random;
    unsigned next_id;
    uint32_t level;
    bool tagged;
    struct {
        unsigned object, version, count; /* object is 0 if no restore is in progress */
    } stage;
};

/* Returns a random number below n. The order of calls affects the digest, so never make two calls
 * in one expression. */
static unsigned draw(struct history *h, unsigned n)
{
    h->random = h->random * 6364136223846793005ULL + 1442695040888963407ULL;
    return (unsigned)(h->random >> 33) % n;
}

static const char *const vaults[] = {"alpha", "beta", "Gamma", "delta-4", "no"};
static const char *const names[] = {"db", "Token", "a-b-c", "x", "live", "not valid!"};
static const char *const nodes[] = {"n1", "n2", "n3", "Bad Name"};

static Kluis__Log__Command *of_nodes(struct history *h)
{
    unsigned node = draw(h, 6);
    unsigned uuid = draw(h, 4);
    unsigned name = draw(h, 4);
    bool flag = draw(h, 2) == 0;

    switch (draw(h, 5)) {
    case 0:
        return node_register(node, 900 + uuid, flag);
    case 1:
        return node_seed(node, 900 + uuid, nodes[name]);
    case 2:
        return node_add(node, nodes[name], "west", flag);
    case 3:
        return node_mark(node, flag ? uuid : 0, (int)name + 1);
    default:
        return keyring_put(uuid, name);
    }
}

/* Returns the number inside an id. Like the handlers, the functions below reuse the id of an
 * existing record and give a new record an unused id. */
static unsigned number_of(ProtobufCBinaryData id)
{
    return kl_get_be32(id.data + KL_ID_LEN - 4);
}

static unsigned vault_id(struct history *h, const char *name)
{
    Kluis__Store__VaultRecord *v = NULL;
    unsigned id = kl_core_vault(&h->w->view, NULL, name, KL_WANT_ANY, &v) == KL_OK
                      ? number_of(v->vault_id)
                      : h->next_id++;

    kl_pb_wipe_free((ProtobufCMessage *)v, &kl_pb_allocator);
    return id;
}

static unsigned object_id(struct history *h, unsigned vault, const char *name)
{
    Kluis__Store__ObjectRecord *o = NULL;
    unsigned id = kl_core_object(&h->w->view, NULL, id_of(vault), KL_KIND_SECRET, name, KL_WANT_ANY,
                                 &o) == KL_OK
                      ? number_of(o->object_id)
                      : h->next_id++;

    kl_pb_wipe_free((ProtobufCMessage *)o, &kl_pb_allocator);
    return id;
}

static Kluis__Log__Command *of_vaults(struct history *h)
{
    const char *name = vaults[draw(h, 5)];
    unsigned id = vault_id(h, name);
    Kluis__Log__Command *cmd;

    switch (draw(h, 12)) {
    case 0:
        return vault_claim(name, id, 1);
    case 1:
        return vault_confirm(name, id);
    case 2:
        return vault_release(name, id);
    case 3:
        cmd = vault_update(name);
        cmd->vault_update->enable_purge_protection = draw(h, 30) == 0;
        cmd->vault_update->set_tags = draw(h, 2) == 0;
        return cmd;
    case 4:
        return vault_delete(name);
    case 5:
        return vault_purge(name);
    case 6:
        return outbox_done(id);
    case 7:
    case 8:
    case 9:
        return vault_recover(name);
    default:
        return vault_create(name, id);
    }
}

static Kluis__Log__Command *an_update(struct history *h, const char *vault, const char *name)
{
    Kluis__Log__Command *cmd = object_update(vault, name);

    cmd->object_update->set_enabled = draw(h, 2) == 0;
    cmd->object_update->enabled = draw(h, 2) == 0;
    cmd->object_update->set_expires = draw(h, 2) == 0;
    cmd->object_update->expires_s = draw(h, 100);
    cmd->object_update->set_not_before = draw(h, 2) == 0;
    cmd->object_update->not_before_s = draw(h, 100);
    return cmd;
}

/* Returns a command that stages a restore, or one that commits it under `name`, sometimes with a
 * wrong version count. */
static Kluis__Log__Command *a_restore(struct history *h, const char *vault, unsigned of,
                                      const char *name)
{
    if (h->stage.object == 0) {
        h->stage.object = h->next_id++;
        h->stage.version = h->next_id;
        h->stage.count = 1 + draw(h, 3);
        h->next_id += 3;
        return restore_stage(of, h->stage.object, h->stage.version, h->stage.count);
    }
    h->stage.count += draw(h, 10) == 0;
    return restore_commit(vault, of, name, h->stage.object, h->stage.version, h->stage.count);
}

static Kluis__Log__Command *of_objects(struct history *h)
{
    const char *vault = vaults[draw(h, 5)];
    const char *name = names[draw(h, 6)];
    unsigned of = vault_id(h, vault);
    unsigned object = object_id(h, of, name);
    Kluis__Log__Command *cmd;

    switch (draw(h, 13)) {
    case 0:
        return an_update(h, vault, name);
    case 1:
    case 2:
        return object_delete(vault, name);
    case 3:
        return object_recover(vault, name);
    case 4:
        return object_purge(vault, name);
    case 5:
        cmd = a_restore(h, vault, of, name);
        h->stage.object =
            cmd->op_case == KLUIS__LOG__COMMAND__OP_RESTORE_COMMIT ? 0 : h->stage.object;
        return cmd;
    case 6:
        return purge_due(draw(h, 4), of, name, object, h->w->now);
    case 7:
        return collect(h->w->now, of, object, draw(h, 300));
    default:
        return object_set(vault, of, name, object, h->next_id++);
    }
}

/* ---- tags near the limits of levels 1 and 2: 15 tags, 512-byte keys, 256-byte values ---- */

enum { TAGS_MAX = 50, TEXT_MAX = 1100 };

struct tag_space {
    Kluis__Store__Tag tags[TAGS_MAX];
    Kluis__Store__Tag *ptrs[TAGS_MAX];
    char keys[TAGS_MAX][TEXT_MAX];
    char value[TEXT_MAX];
};

/* Fills `out` with n characters: two-byte characters if `wide`, and otherwise a letter that depends
 * on i. */
static void fill_text(char out[TEXT_MAX], unsigned i, unsigned n, bool wide)
{
    for (unsigned k = 0; k < n; k++) {
        if (wide) {
            memcpy(out + (size_t)k * 2, "\xc3\xa9", 2);
        } else {
            out[k] = (char)('A' + i);
        }
    }
    out[wide ? n * 2 : n] = 0;
}

/* Generates a random number of tags. All are short except the last, whose lengths are chosen near
 * the limits. */
static void draw_tags(struct history *h, size_t *n, Kluis__Store__Tag ***tags)
{
    static struct tag_space space;
    static const unsigned counts[] = {1, 2, 3, 14, 15, 15, 16, TAGS_MAX};
    static const struct {
        unsigned key, value;
        bool wide;
    } lasts[] = {{1, 0, false},   {512, 256, false}, {256, 128, true},
                 {513, 1, false}, {257, 1, true},    {1, 257, false},
                 {1, 129, true},  {512, 512, true},  {0, 1, false}};
    unsigned count = counts[draw(h, 8)];
    unsigned last = draw(h, 16) % 9;

    fill_text(space.value, 0, lasts[last].value, lasts[last].wide);
    for (unsigned i = 0; i < count; i++) {
        bool is_last = i + 1 == count;

        fill_text(space.keys[i], i, is_last ? lasts[last].key : 1, is_last && lasts[last].wide);
        space.tags[i] = (Kluis__Store__Tag)KLUIS__STORE__TAG__INIT;
        space.tags[i].key = space.keys[i];
        space.tags[i].value = is_last ? space.value : space.keys[i];
        space.ptrs[i] = &space.tags[i];
    }
    *n = count;
    *tags = space.ptrs;
}

static void add_tags(struct history *h, Kluis__Log__Command *cmd)
{
    Kluis__Store__VersionMeta *meta = NULL;

    switch (cmd->op_case) {
    case KLUIS__LOG__COMMAND__OP_VAULT_CLAIM:
        draw_tags(h, &cmd->vault_claim->vault->n_tags, &cmd->vault_claim->vault->tags);
        break;
    case KLUIS__LOG__COMMAND__OP_VAULT_CREATE:
        draw_tags(h, &cmd->vault_create->vault->n_tags, &cmd->vault_create->vault->tags);
        break;
    case KLUIS__LOG__COMMAND__OP_VAULT_UPDATE:
        draw_tags(h, &cmd->vault_update->n_tags, &cmd->vault_update->tags);
        break;
    case KLUIS__LOG__COMMAND__OP_OBJECT_SET:
        meta = cmd->object_set->version->meta;
        break;
    case KLUIS__LOG__COMMAND__OP_OBJECT_UPDATE:
        cmd->object_update->set_tags = true;
        draw_tags(h, &cmd->object_update->n_tags, &cmd->object_update->tags);
        break;
    case KLUIS__LOG__COMMAND__OP_RESTORE_STAGE:
        meta = cmd->restore_stage->versions[0]->meta;
        break;
    default:
        break;
    }
    if (meta != NULL) {
        draw_tags(h, &meta->n_tags, &meta->tags);
    }
}

/* ---- the log ---- */

static void hash(struct history *h, struct kl_bytes bytes)
{
    uint8_t len[4];

    kl_put_be32(len, (uint32_t)bytes.len);
    (void)EVP_DigestUpdate(h->md, len, sizeof len);
    (void)EVP_DigestUpdate(h->md, bytes.ptr, bytes.len);
}

static bool hash_record(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    hash(arg, key);
    hash(arg, value);
    return true;
}

/* Advances the time by a random step, usually a small one, and occasionally runs the work that is
 * due. */
static void pass_time(struct history *h)
{
    static const unsigned steps[] = {3, 20, 700, DAY_MS * 7, KL_DEADLINE_MAX_MS * 3};
    unsigned step = draw(h, 40);

    h->w->now += draw(h, steps[step < 4 ? 1 + step : 0]);
    if (draw(h, 50) == 0) {
        (void)world_work(h->w);
    }
}

static void one_entry(struct history *h)
{
    unsigned commands = 1 + draw(h, 4);

    for (unsigned i = 0; i < commands; i++) {
        unsigned kind = draw(h, 16);
        Kluis__Log__Command *cmd = kind == 0  ? of_nodes(h)
                                   : kind < 2 ? of_vaults(h)
                                              : of_objects(h);
        unsigned request;
        unsigned left;

        if (h->tagged && draw(h, 3) == 0) {
            add_tags(h, cmd);
        }
        request = draw(h, 3000);
        left = draw(h, KL_DEADLINE_MAX_MS);
        if (request % 3 != 0) {
            cmd = with_request(cmd, 3000000000u + request, h->w->now + left);
        }
        world_add(h->w, cmd);
    }
    world_commit(h->w);
    hash(h, kl_buf_bytes(&h->w->results.bytes));
}

/* Applies a level 2 command alone in its entry. Level 1 must refuse it like any unknown command. */
static void apply_unknown_command(struct history *h)
{
    uint8_t bytes[2 + KL_ID_LEN + 7] = {0x0a, KL_ID_LEN};
    static const uint8_t node_level[7] = {0x82, 0x01, 4, 0x08, 3, 0x10, 2};
    unsigned request = draw(h, 100);

    memcpy(bytes + 2, id_of(3100000000u + request).ptr, KL_ID_LEN);
    memcpy(bytes + 2 + KL_ID_LEN, node_level, sizeof node_level);
    CHECK_EQ(world_apply_bytes(h->w, kl_bytes_of(bytes, sizeof bytes)) == KL_UNIMPLEMENTED,
             h->level < KL_LEVEL_2);
    hash(h, kl_buf_bytes(&h->w->results.bytes));
}

void history_run(struct world *w, uint32_t level, bool tagged, uint8_t digest[32])
{
    static const struct kl_bytes all = {NULL, 0};
    struct history h = {.w = w,
                        .md = EVP_MD_CTX_new(),
                        .random = 20241217,
                        .next_id = 1000,
                        .level = level,
                        .tagged = tagged};

    assert_non_null(h.md);
    CHECK_EQ(EVP_DigestInit_ex(h.md, EVP_sha256(), NULL), 1);
    world_init(w);
    world_group(w);
    if (level > KL_LEVEL_1) {
        CHECK_EQ(world_apply(w, level_raise(level)), KL_OK);
    }
    for (unsigned i = 0; i < HISTORY_ENTRIES; i++) {
        one_entry(&h);
        pass_time(&h);
        if (i % 50 == 0) {
            apply_unknown_command(&h);
        }
    }
    CHECK_OK(kl_kv_scan(w->kv, NULL, all, all, hash_record, &h));
    CHECK_EQ(EVP_DigestFinal_ex(h.md, digest, NULL), 1);
    EVP_MD_CTX_free(h.md);
}
