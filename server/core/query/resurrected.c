/* Scans a group's state for resurrected records and orphaned content (see resurrected.h). */
#include "server/core/query/resurrected.h"

#include "common/alloc.h"
#include "server/core/move/move.h"
#include "server/core/query/query.h"

enum { KIND_AT = 1 + KL_ID_LEN, NAME_AT = KIND_AT + 1 };

static enum kl_status scan(const struct kl_view *view, const struct kl_key *from,
                           struct kl_key prefix, kl_scan_fn fn, void *arg)
{
    const struct kl_key to = kl_key_prefix_end(&prefix);

    return view->scan(view->ctx, kl_key_bytes(from->len == 0 ? &prefix : from), kl_key_bytes(&to),
                      fn, arg);
}

/* ---- vaults and their objects ---- */

struct step {
    const struct kl_view *view;
    struct kl_resurrected_walk *walk;
    size_t budget;
    kl_resurrected_fn fn;
    void *arg;
    const char *vault;
    bool paused;
    enum kl_status st;
};

/* Returns true if the budget is used up, and then stores the key at which the walk continues. */
static bool pause_at(struct step *s, struct kl_bytes key, struct kl_key *place)
{
    if (key.len > KL_KEY_MAX) {
        s->st = KL_CORRUPT;
        return true;
    }
    s->paused = s->paused || s->budget == 0;
    if (s->paused) {
        memcpy(place->bytes, key.ptr, key.len);
        place->len = key.len;
    }
    return s->paused;
}

struct versions {
    struct kl_bytes current;
    bool has_current;
    size_t n;
};

static bool count_version(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct versions *v = arg;

    (void)value;
    v->n++;
    v->has_current =
        v->has_current ||
        kl_bytes_eq(kl_bytes_of(key.ptr + 1 + KL_ID_LEN, key.len - 1 - KL_ID_LEN), v->current);
    return true;
}

static enum kl_status check_object(struct step *s, struct kl_bytes key,
                                   const Kluis__Store__ObjectRecord *object)
{
    static const struct kl_key start = {.len = 0};
    struct versions v = {
        .current = kl_bytes_of(object->current_version.data, object->current_version.len)};
    enum kl_status st;

    if (key.len <= NAME_AT || key.ptr[key.len - 1] != 0 || object->object_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    st = scan(s->view, &start, kl_key_versions_of(kl_bytes_of(object->object_id.data, KL_ID_LEN)),
              count_version, &v);
    s->budget -= v.n < s->budget ? v.n + 1 : s->budget;
    if (st == KL_OK && (!v.has_current || v.n != object->version_count)) {
        const struct kl_resurrected resurrected = {.what = v.has_current ? KL_RESURRECTED_VERSION
                                                           : object->deleted_ms == 0
                                                               ? KL_RESURRECTED_OBJECT
                                                               : KL_RESURRECTED_DELETED_OBJECT,
                                                   .vault = s->vault,
                                                   .kind = key.ptr[KIND_AT],
                                                   .name = (const char *)key.ptr + NAME_AT};

        s->fn(s->arg, &resurrected);
    }
    return st;
}

static bool visit_object(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct step *s = arg;
    Kluis__Store__ObjectRecord *object = NULL;

    if (pause_at(s, key, &s->walk->object)) {
        return false;
    }
    s->st = kl_query_unpack(&kluis__store__object_record__descriptor, value, &object);
    s->st = s->st == KL_OK ? check_object(s, key, object) : s->st;
    kl_pb_wipe_free((ProtobufCMessage *)object, &kl_pb_allocator);
    return s->st == KL_OK;
}

static enum kl_status check_vault(struct step *s, const Kluis__Store__VaultRecord *vault)
{
    const struct kl_key listed = kl_key_vault_deleted(vault->name);
    const struct kl_resurrected resurrected = {KL_RESURRECTED_VAULT, vault->name, KL_KIND_VAULT,
                                               ""};
    struct kl_buf value = KL_BUF(KL_KEY_MAX);
    enum kl_status st =
        vault->deleted_ms == 0 ? KL_OK : s->view->get(s->view->ctx, kl_key_bytes(&listed), &value);

    kl_buf_wipe(&value);
    if (st == KL_NOT_FOUND) {
        s->fn(s->arg, &resurrected);
        st = KL_OK;
    }
    return st;
}

static enum kl_status check_content(struct step *s, const Kluis__Store__VaultRecord *vault)
{
    const struct kl_key content = kl_key_content_of(kl_bytes_of(vault->vault_id.data, KL_ID_LEN));
    struct kl_key from = s->walk->object;
    enum kl_status st;

    /* The walk may have paused in a vault that has since been purged or restored. */
    if (from.len < content.len || memcmp(from.bytes, content.bytes, content.len) != 0) {
        from.len = 0;
    }
    s->walk->object.len = 0;
    s->vault = vault->name;
    st = scan(s->view, &from, content, visit_object, s);
    return st == KL_OK ? s->st : st;
}

static bool visit_vault(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct step *s = arg;
    Kluis__Store__VaultRecord *vault = NULL;
    enum kl_status st;

    if (pause_at(s, key, &s->walk->vault)) {
        return false;
    }
    st = kl_query_unpack(&kluis__store__vault_record__descriptor, value, &vault);
    if (st == KL_OK &&
        (vault->vault_id.len != KL_ID_LEN || strlen(vault->name) > KL_VAULT_NAME_MAX)) {
        st = KL_CORRUPT;
    }
    st = st == KL_OK ? check_content(s, vault) : st;
    if (st == KL_OK && s->paused) {
        (void)pause_at(s, key, &s->walk->vault);
    } else if (st == KL_OK) {
        s->budget -= s->budget != 0;
        st = check_vault(s, vault);
    }
    kl_pb_wipe_free((ProtobufCMessage *)vault, &kl_pb_allocator);
    s->st = st;
    return st == KL_OK && !s->paused;
}

enum kl_status kl_core_resurrected(const struct kl_view *view, struct kl_resurrected_walk *walk,
                                   size_t budget, kl_resurrected_fn fn, void *arg)
{
    struct step s = {
        .view = view, .walk = walk, .budget = budget, .fn = fn, .arg = arg, .st = KL_OK};
    const struct kl_key from = walk->vault;
    enum kl_status st = scan(view, &from, kl_key_family('v'), visit_vault, &s);

    st = st == KL_OK ? s.st : st;
    walk->done = st == KL_OK && !s.paused;
    return st;
}

/* ---- content without a vault ---- */

struct content {
    uint8_t vault_id[KL_ID_LEN];
    bool owned;
};

struct contents {
    struct kl_buf all; /* an array of struct content, sorted by vault id */
    bool found;
    enum kl_status st;
};

static bool add_content(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    struct contents *c = arg;
    struct content one = {.owned = false};

    (void)value;
    c->found = key.len > KL_ID_LEN;
    if (c->found) {
        memcpy(one.vault_id, key.ptr + 1, KL_ID_LEN);
        c->st = kl_buf_put(&c->all, &one, sizeof one);
    }
    return false;
}

/* Lists the distinct vault ids in a key family, reading only one record for each id. */
static enum kl_status list_contents(const struct kl_view *view, char family, struct contents *c)
{
    struct kl_key from = kl_key_family(family);
    enum kl_status st;

    do {
        c->found = false;
        st = scan(view, &from, kl_key_family(family), add_content, c);
        st = st == KL_OK ? c->st : st;
        if (st == KL_OK && c->found) {
            memcpy(from.bytes + 1, c->all.ptr + c->all.len - sizeof(struct content), KL_ID_LEN);
            from.len = 1 + KL_ID_LEN;
            from = kl_key_prefix_end(&from);
        }
    } while (st == KL_OK && c->found && from.bytes[0] == (uint8_t)family);
    return st;
}

static void own(struct contents *c, struct kl_bytes vault_id)
{
    struct content *all = (struct content *)c->all.ptr;
    size_t low = 0;
    size_t high = c->all.len / sizeof *all;

    while (low < high) {
        const size_t middle = (low + high) / 2;
        const int order = kl_bytes_cmp(vault_id, kl_bytes_of(all[middle].vault_id, KL_ID_LEN));

        if (order == 0) {
            all[middle].owned = true;
            return;
        }
        low = order > 0 ? middle + 1 : low;
        high = order < 0 ? middle : high;
    }
}

/* Marks the vault id of a vault record or garbage record as owned. That covers restores too,
 * because each has a garbage record from its start. */
static bool visit_owner(void *arg, struct kl_bytes key, struct kl_bytes value)
{
    enum { GARBAGE_ID_AT = 1 + 8 };
    struct contents *c = arg;
    Kluis__Store__VaultRecord *vault = NULL;

    if (key.ptr[0] == 'v') {
        c->st = kl_query_unpack(&kluis__store__vault_record__descriptor, value, &vault);
    } else if (key.len >= GARBAGE_ID_AT + KL_ID_LEN) {
        own(c, kl_bytes_of(key.ptr + GARBAGE_ID_AT, KL_ID_LEN));
    }
    if (vault != NULL) {
        own(c, kl_bytes_of(vault->vault_id.data, vault->vault_id.len));
        kl_pb_wipe_free(&vault->base, &kl_pb_allocator);
    }
    return c->st == KL_OK;
}

static enum kl_status count_orphans(const struct kl_view *view, char family, uint64_t *count)
{
    static const struct kl_key start = {.len = 0};
    struct contents c = {.all = KL_BUF(SIZE_MAX / 2), .st = KL_OK};
    Kluis__Log__MoveTable *moves = NULL;
    enum kl_status st = list_contents(view, family, &c);

    own(&c, kl_metadata_id());
    /* A vault that is arriving or has left has content but no vault record. */
    st = st == KL_OK ? kl_move_table(view, &moves) : st;
    for (size_t i = 0; st == KL_OK && i < moves->n_moves; i++) {
        own(&c, kl_bytes_of(moves->moves[i]->vault_id.data, moves->moves[i]->vault_id.len));
    }
    kl_pb_wipe_free((ProtobufCMessage *)moves, &kl_pb_allocator);
    for (const char *owners = "gv"; st == KL_OK && *owners != 0; owners++) {
        st = scan(view, &start, kl_key_family(*owners), visit_owner, &c);
        st = st == KL_OK ? c.st : st;
    }
    for (size_t i = 0; i < c.all.len / sizeof(struct content); i++) {
        *count += !((const struct content *)c.all.ptr)[i].owned;
    }
    kl_buf_wipe(&c.all);
    return st;
}

enum kl_status kl_core_orphans(const struct kl_view *view, uint64_t *count)
{
    uint64_t objects = 0;
    uint64_t items = 0;
    enum kl_status st = count_orphans(view, 's', &objects);

    st = st == KL_OK ? count_orphans(view, 'y', &items) : st;
    if (st == KL_OK) {
        *count = objects + items;
    }
    return st;
}
