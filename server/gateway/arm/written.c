/*
 * Reads and shows the resource members that kluis stores verbatim and only returns to clients.
 * server/handlers/vaults/written.h lists them.
 */
#include "server/gateway/arm/arm.h"

/* Returns the first name of a dotted path and advances *path past it, or sets *path to NULL after
 * the last name. */
static const char *next_name(struct kl_exchange *x, const char **path)
{
    const char *name = *path;
    const char *dot = strchr(name, '.');

    *path = dot == NULL ? NULL : dot + 1;
    return dot == NULL ? name : kl_gate_text(x, "%.*s", (int)(dot - name), name);
}

/* Returns the string at a dotted path in the request body, or NULL. */
static const char *text_at(struct kl_exchange *x, const char *path)
{
    const json_t *at = x->json;

    while (path != NULL && json_is_object(at)) {
        at = kl_data_get(x, at, next_name(x, &path));
    }
    return path == NULL ? json_string_value(at) : NULL;
}

const char *kl_arm_written_find(size_t n, Kluis__V1__Tag *const *list, const char *path)
{
    for (size_t i = 0; i < n; i++) {
        if (strcmp(list[i]->key, path) == 0) {
            return list[i]->value;
        }
    }
    return NULL;
}

/* An invalid value is dropped instead of refused, because earlier releases accepted any value. */
bool kl_arm_written_read(struct kl_exchange *x, enum kl_written_kind kind, size_t *n,
                         Kluis__V1__Tag ***list)
{
    const struct kl_written_member *members = kl_written_members();
    size_t room = 0, kept = 0;
    Kluis__V1__Tag *each, **out;
    bool given = false;

    while (members[room].path != NULL) {
        room++;
    }
    each = kl_arena_array(&x->arena, room, sizeof *each);
    out = kl_arena_array(&x->arena, room, sizeof *out);
    for (size_t i = 0; i < room && each != NULL && out != NULL; i++) {
        const char *value = members[i].kind == kind ? text_at(x, members[i].path) : NULL;

        given = given || value != NULL;
        value = value == NULL ? kl_arm_written_find(*n, *list, members[i].path) : value;
        if (value != NULL && kl_written_fits(&members[i], value)) {
            each[kept] = (Kluis__V1__Tag)KLUIS__V1__TAG__INIT;
            each[kept].key = kl_arm_packed(members[i].path);
            each[kept].value = kl_arm_packed(value);
            out[kept] = &each[kept];
            kept++;
        }
    }
    *n = kept;
    *list = out;
    return given;
}

json_t *kl_arm_written_show(struct kl_exchange *x, json_t *document, size_t n,
                            Kluis__V1__Tag *const *list)
{
    for (size_t i = 0; i < n; i++) {
        const char *path = list[i]->key;
        const char *name = next_name(x, &path);
        json_t *at = document;

        while (path != NULL) {
            at = json_object_get(at, name);
            name = next_name(x, &path);
        }
        (void)json_object_set_new(at, name, json_string(list[i]->value));
    }
    return document;
}
