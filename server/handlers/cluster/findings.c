/* Holds the table of checks, and builds lists of findings; see findings.h. */
#include "server/handlers/cluster/findings.h"

#include "common/alloc.h"

#include <stdarg.h>
#include <stdio.h>

const struct kl_check kl_checks[KL_CHECKS] = {
#define CHECK(id, name, scope, passed, advice) {name, KL_NEEDS_##scope, passed, advice},
#include "server/handlers/cluster/findings.def"
};

/* Returns the list's finding with the same texts, or else a new one, or NULL. */
static Kluis__V1__Finding *find_or_append(struct kl_finding_list *list, const Kluis__V1__Finding *f)
{
    Kluis__V1__Finding *copy;

    for (size_t i = 0; i < list->n; i++) {
        if (strcmp(list->items[i]->check, f->check) == 0 &&
            strcmp(list->items[i]->result, f->result) == 0 &&
            strcmp(list->items[i]->message, f->message) == 0) {
            return list->items[i];
        }
    }
    if (list->n == list->capacity) {
        const size_t capacity = 2 * list->n + KL_CHECKS;
        Kluis__V1__Finding **items =
            kl_arena_array(list->arena, capacity, sizeof(Kluis__V1__Finding *));

        if (items == NULL) {
            return NULL;
        }
        for (size_t i = 0; i < list->n; i++) {
            items[i] = list->items[i];
        }
        list->items = items;
        list->capacity = capacity;
    }
    copy = kl_arena_clone(list->arena, &f->base);
    if (copy != NULL) {
        copy->nodes = kl_arena_array(list->arena, KL_NODES_MAX, sizeof *copy->nodes);
        copy->n_nodes = 0;
        list->items[list->n++] = copy;
    }
    return copy;
}

void kl_findings_add(struct kl_finding_list *list, const Kluis__V1__Finding *finding,
                     const char *node)
{
    Kluis__V1__Finding *f = find_or_append(list, finding);

    if (f != NULL && f->nodes != NULL && node != NULL && f->n_nodes < KL_NODES_MAX) {
        f->nodes[f->n_nodes++] = kl_arena_text(list->arena, node);
    }
}

void kl_findings_note(struct kl_finding_list *list, enum kl_check_id id, const char *result,
                      const char *message, const char *advice, const char *node)
{
    Kluis__V1__Finding f = KLUIS__V1__FINDING__INIT;

    f.check = kl_pb_text(kl_checks[id].name);
    f.result = kl_pb_text(result);
    f.message = kl_pb_text(message);
    f.advice = kl_pb_text(advice);
    kl_findings_add(list, &f, node);
}

void kl_findings_fail(struct kl_finding_list *list, enum kl_check_id id, const char *format, ...)
{
    char message[1024];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(message, sizeof message, format, args);
    va_end(args);
    kl_findings_note(list, id, "failed", message, kl_checks[id].advice, NULL);
}

void kl_findings_unchecked(struct kl_finding_list *list, enum kl_check_id id, const char *why,
                           const char *node)
{
    kl_findings_note(list, id, "unchecked", why, "Run the check again when that has changed.",
                     node);
}
