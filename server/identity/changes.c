/* Collects changes to the items of the metadata group or of a vault into one atomic command. */
#include "server/identity/metadata.h"

#include "common/alloc.h"

enum { CHANGES_MAX = 2 * KL_ACCESS_POLICIES_MAX + 8 };

struct change { /* `bytes` holds the NUL-terminated name, followed by the packed value. */
    Kluis__Log__ItemsChange__Change change;
    Kluis__Store__ItemRecord item;
    uint8_t id[KL_ID_LEN];
    uint8_t expected[KL_ID_LEN];
    size_t size;
    uint8_t bytes[];
};

struct kl_changes {
    const struct kl_entropy *entropy;
    enum kl_status st;
    Kluis__Log__ItemsChange op;
    size_t n;
    struct change *all[CHANGES_MAX];
    Kluis__Log__ItemsChange__Change *list[CHANGES_MAX];
};

enum kl_status kl_changes_new(const struct kl_entropy *entropy, struct kl_changes **out)
{
    struct kl_changes *c = kl_calloc(1, sizeof *c);

    if (c == NULL) {
        return KL_NO_MEMORY;
    }
    c->entropy = entropy;
    kluis__log__items_change__init(&c->op);
    *out = c;
    return KL_OK;
}

void kl_changes_clear(struct kl_changes *c)
{
    for (size_t i = 0; i < c->n; i++) {
        kl_wipe(c->all[i]->bytes, c->all[i]->size);
        kl_free(c->all[i]);
    }
    c->n = 0;
}

void kl_changes_free(struct kl_changes *c)
{
    if (c != NULL) {
        kl_changes_clear(c);
    }
    kl_free(c);
}

void kl_changes_of_vault(struct kl_changes *c, const char *vault, ProtobufCBinaryData vault_id)
{
    c->op.vault = kl_pb_text(vault);
    c->op.vault_id = vault_id;
}

void kl_changes_if_match(struct kl_changes *c, const char *etag)
{
    c->op.if_match = kl_pb_text(etag);
}

/* Appends a change of an item, with a packed copy of `value`. On failure it stores the error in
 * c->st and returns NULL. */
static struct change *add(struct kl_changes *c, uint32_t kind, const char *name,
                          const ProtobufCMessage *value)
{
    const size_t name_n = strlen(name) + 1;
    const size_t value_n = value == NULL ? 0 : protobuf_c_message_get_packed_size(value);
    struct change *one = NULL;

    if (c->st == KL_OK && c->n == CHANGES_MAX) {
        c->st = KL_TOO_LARGE;
    }
    if (c->st == KL_OK) {
        one = kl_calloc(1, sizeof *one + name_n + value_n);
        c->st = one == NULL ? KL_NO_MEMORY : KL_OK;
    }
    if (one == NULL) {
        return NULL;
    }
    kluis__log__items_change__change__init(&one->change);
    kluis__store__item_record__init(&one->item);
    one->size = name_n + value_n;
    memcpy(one->bytes, name, name_n);
    if (value != NULL) {
        (void)protobuf_c_message_pack(value, one->bytes + name_n);
    }
    one->item.kind = kind;
    one->item.name = (char *)one->bytes;
    one->item.value = (ProtobufCBinaryData){value_n, one->bytes + name_n};
    one->change.item = &one->item;
    c->list[c->n] = &one->change;
    c->all[c->n++] = one;
    return one;
}

static void expect(struct change *one, const Kluis__Store__ItemRecord *old)
{
    if (old != NULL && old->item_id.len == KL_ID_LEN) {
        memcpy(one->expected, old->item_id.data, KL_ID_LEN);
        one->change.expected_id = (ProtobufCBinaryData){KL_ID_LEN, one->expected};
    }
}

static void draw(struct kl_changes *c, struct change *one)
{
    c->st = c->entropy->fill(c->entropy->ctx, one->id, sizeof one->id);
    one->item.item_id = (ProtobufCBinaryData){sizeof one->id, one->id};
}

void kl_changes_put(struct kl_changes *c, enum kl_item_kind kind, const char *name,
                    const Kluis__Store__ItemRecord *old, const ProtobufCMessage *value)
{
    struct change *one = add(c, kind, name, value);

    if (one != NULL) {
        expect(one, old);
        draw(c, one);
    }
}

void kl_changes_set(struct kl_changes *c, enum kl_item_kind kind, const char *name,
                    const ProtobufCMessage *value)
{
    struct change *one = add(c, kind, name, value);

    if (one != NULL) {
        one->change.any = true;
        draw(c, one);
    }
}

void kl_changes_delete(struct kl_changes *c, const Kluis__Store__ItemRecord *old)
{
    struct change *one = add(c, old->kind, old->name, NULL);

    if (one != NULL) {
        expect(one, old);
    }
}

size_t kl_changes_count(const struct kl_changes *c)
{
    return c->n;
}

const uint8_t *kl_changes_last_id(const struct kl_changes *c)
{
    static const uint8_t none[KL_ID_LEN];

    return c->n == 0 ? none : c->all[c->n - 1]->id;
}

enum kl_status kl_changes_command(struct kl_changes *c, Kluis__Log__Command *command)
{
    c->op.changes = c->list;
    c->op.n_changes = c->n;
    command->op_case = KLUIS__LOG__COMMAND__OP_ITEMS_CHANGE;
    command->items_change = &c->op;
    return c->st;
}
