/*
 * Tests that every stored field and enum value has a feature level in stored_fields.def, and that
 * the state machine enforces that level wherever a command can carry the field.
 */
#include "common/alloc.h"
#include "server/core/level.h"
#include "server/core/records/item_kind.h"
#include "tests/lib/test.h"

#include "archive.pb-c.h"
#include "item.pb-c.h"

#include <stdio.h>
#include <string.h>

#define TABLE "tests/unit/core/stored_fields.def"

/* The newest released level, and the number of names up to it. Raise both after a release. */
enum { RELEASED_LEVEL = KL_LEVEL_19, RELEASED_NAMES = 909 };

static const struct row {
    uint32_t level;
    const char *type;
    const char *names;
} rows[] = {
#define FIELDS(level, type, names) {KL_LEVEL_##level, "kluis." type, (names)},
#include "tests/unit/core/stored_fields.def"
#undef FIELDS
};

/* CMakeLists.txt lists all top-level messages of the .proto files that define stored data. */
static const ProtobufCMessageDescriptor *const messages[] = {
#include "stored_messages.inc"
};

/* Only clients hold these messages, and only for a limited time. */
static const char not_stored[] = "kluis.item.Ticket kluis.item.SignOnState kluis.archive.Cursor";

/* These fields of VaultRecord were released without a row in level.c. Only the state machine sets
 * them, from their level on. A row would now change the result of a command at a released level. */
static const char not_enforced[] = "backup_ms backup_due_ms backup_failed_ms backup_failure";

static bool has_word(const char *words, const char *word)
{
    const size_t n = strlen(word);

    for (const char *at = strstr(words, word); at != NULL; at = strstr(at + 1, word)) {
        if ((at == words || at[-1] == ' ') && (at[n] == ' ' || at[n] == '\0')) {
            return true;
        }
    }
    return false;
}

/* Returns the level that the table gives a field or enum value, or 0 if it gives none. */
static uint32_t listed_level(const char *type, const char *name)
{
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        if (strcmp(rows[i].type, type) == 0 && has_word(rows[i].names, name)) {
            return rows[i].level;
        }
    }
    return 0;
}

/* ---- Every field is listed ---- */

enum { TYPES_MAX = 512 };

struct walk {
    const void *seen[TYPES_MAX];
    size_t seen_n;
    unsigned released; /* the number of names that have a released level */
    unsigned problems;
};

static bool is_first_visit(struct walk *w, const void *type)
{
    for (size_t i = 0; i < w->seen_n; i++) {
        if (w->seen[i] == type) {
            return false;
        }
    }
    CHECK(w->seen_n < TYPES_MAX);
    w->seen[w->seen_n++] = type;
    return true;
}

static void check_listed(struct walk *w, const char *type, const char *name)
{
    const uint32_t level = listed_level(type, name);

    if (level != 0) {
        w->released += level <= RELEASED_LEVEL;
        return;
    }
    w->problems++;
    (void)fprintf(stderr,
                  "%s.%s is stored, but has no feature level.\n"
                  "  1. Choose an unreleased level (above %d) in server/core/level.h.\n"
                  "  2. Append FIELDS(LEVEL, \"%s\", \"%s\") to " TABLE ".\n"
                  "  3. If a command can carry the field, give it a row in server/core/level.c.\n"
                  "     Other code that sets it, as in an item, must check the level itself.\n"
                  "  4. If backup blobs carry it, add a format to server/crypto/backup/blob.c.\n",
                  type, name, RELEASED_LEVEL, type + strlen("kluis."), name);
}

static void visit_enum(struct walk *w, const ProtobufCEnumDescriptor *type)
{
    const uint32_t level = listed_level(type->name, type->values[0].name);

    for (unsigned i = 0; i < type->n_values; i++) {
        if (listed_level(type->name, type->values[i].name) == level) {
            check_listed(w, type->name, type->values[i].name);
            continue;
        }
        w->problems++;
        (void)fprintf(stderr,
                      "%s.%s lacks the feature level of its enum in " TABLE ".\n"
                      "  A released enum cannot gain values; add a field instead.\n",
                      type->name, type->values[i].name);
    }
}

static void visit_message(struct walk *w, const ProtobufCMessageDescriptor *type)
{
    if (!is_first_visit(w, type)) {
        return;
    }
    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];

        check_listed(w, type->name, f->name);
        if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
            visit_message(w, f->descriptor);
        } else if (f->type == PROTOBUF_C_TYPE_ENUM && is_first_visit(w, f->descriptor)) {
            visit_enum(w, f->descriptor);
        }
    }
}

TEST(stored_fields, each_has_a_level)
{
    struct walk w = {.seen_n = 0};

    for (size_t i = 0; i < sizeof messages / sizeof messages[0]; i++) {
        if (!has_word(not_stored, messages[i]->name)) {
            visit_message(&w, messages[i]);
        }
    }
    CHECK_EQ(w.problems, 0);
    if (w.released != RELEASED_NAMES) {
        (void)fprintf(stderr,
                      "A released feature level has gained or lost a field. Keep all released\n"
                      "fields, and give new ones a level above %d in " TABLE ".\n",
                      RELEASED_LEVEL);
    }
    CHECK_EQ(w.released, RELEASED_NAMES);
}

TEST(stored_fields, no_kind_of_item_is_older_than_its_message)
{
    for (uint32_t kind = 0; kind < KL_ITEM_KINDS; kind++) {
        const struct kl_item_rules *rules = kl_item_rules(kind);

        if (rules->message != NULL) {
            CHECK(rules->level >=
                  listed_level(rules->message->name, rules->message->fields[0].name));
        }
    }
}

/* ---- Commands need the listed levels ---- */

union value {
    ProtobufCMessage *message;
    const char *string;
    ProtobufCBinaryData bytes;
    int number;
};

/* Makes a value that would be encoded, and returns the size of the member that it has set. */
static size_t make_value(const ProtobufCFieldDescriptor *f, union value *out)
{
    static uint8_t byte;
    const ProtobufCMessageDescriptor *message = f->descriptor;
    const ProtobufCEnumDescriptor *values = f->descriptor;

    switch (f->type) {
    case PROTOBUF_C_TYPE_MESSAGE:
        out->message = kl_malloc(message->sizeof_message);
        CHECK(out->message != NULL);
        protobuf_c_message_init(message, out->message);
        return sizeof out->message;
    case PROTOBUF_C_TYPE_STRING:
        out->string = "x";
        return sizeof out->string;
    case PROTOBUF_C_TYPE_BYTES:
        out->bytes = (ProtobufCBinaryData){1, &byte};
        return sizeof out->bytes;
    case PROTOBUF_C_TYPE_ENUM:
        out->number = values->values[values->n_values - 1].value;
        return sizeof out->number;
    default:
        out->number = 1; /* half of a 64-bit field is enough to make it non-zero */
        return sizeof out->number;
    }
}

/* Sets a field to a new value, for which `value` provides the storage. */
static void set_field(ProtobufCMessage *m, const ProtobufCFieldDescriptor *f, union value *value)
{
    const size_t size = make_value(f, value);
    const size_t one = 1;
    uint8_t *base = (uint8_t *)m;

    if (f->label == PROTOBUF_C_LABEL_REPEATED) {
        memcpy(base + f->quantifier_offset, &one, sizeof one);
        *(void **)(void *)(base + f->offset) = value;
        return;
    }
    if ((f->flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
        memcpy(base + f->quantifier_offset, &f->id, sizeof f->id);
    }
    memcpy(base + f->offset, value, size);
}

/* Sets each field of `m`, an empty part of the command, in turn. Returns the number of fields for
 * which the command needs another level than the listed one. */
static unsigned count_mismatches(const Kluis__Log__Command *cmd, ProtobufCMessage *m)
{
    const ProtobufCMessageDescriptor *type = m->descriptor;
    const uint32_t outer = kl_level_of(cmd);
    unsigned n = 0;

    for (unsigned i = 0; i < type->n_fields; i++) {
        const ProtobufCFieldDescriptor *f = &type->fields[i];
        const bool exempt =
            type == &kluis__store__vault_record__descriptor && has_word(not_enforced, f->name);
        const uint32_t listed = exempt ? KL_LEVEL_1 : listed_level(type->name, f->name);
        union value value;

        set_field(m, f, &value);
        for (uint32_t needs = kl_level_of(cmd), has = KL_LEVEL_1; has <= KL_LEVEL_NEWEST; has++) {
            CHECK_EQ(kl_level_with(cmd, has), needs > has ? needs : has);
        }
        if (listed != 0 && kl_level_of(cmd) != (listed > outer ? listed : outer)) {
            n++;
            (void)fprintf(stderr,
                          "%s.%s has feature level %u, but a command with it needs level %u.\n"
                          "  Add or correct the row for field %u in server/core/level.c.\n",
                          type->name, f->name, listed, kl_level_of(cmd), f->id);
        }
        if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
            n += count_mismatches(cmd, value.message);
            kl_free(value.message);
        }
        protobuf_c_message_init(type, m);
    }
    return n;
}

TEST(stored_fields, commands_need_the_listed_levels)
{
    Kluis__Log__Command cmd = KLUIS__LOG__COMMAND__INIT;

    CHECK_EQ(count_mismatches(&cmd, &cmd.base), 0);
}
