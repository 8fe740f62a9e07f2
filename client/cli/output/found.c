/* Collects and sorts the rows of a list command. */
#include "client/cli/output/output.h"
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <stdlib.h>

void kl_cli_found_add(struct kl_cli_found *to, json_t *object, uint64_t created_ms)
{
    if (to->n == to->max) {
        json_decref(object);
        return;
    }
    if (to->n == to->cap) {
        to->cap = to->cap == 0 ? KL_PAGE_MAX : to->cap * 2;
        to->items = kl_cli_must(kl_realloc(to->items, to->cap * sizeof(struct kl_cli_row)));
    }
    to->items[to->n] = (struct kl_cli_row){created_ms, to->n, object};
    to->n++;
}

json_t *kl_cli_found_take(struct kl_cli_found *found)
{
    json_t *out = kl_cli_must(json_array());

    for (size_t i = 0; i < found->n; i++) {
        if (json_array_append_new(out, found->items[i].json) != 0) {
            (void)kl_cli_must(NULL);
        }
    }
    kl_free(found->items);
    return out;
}

static int older_first(const void *a, const void *b)
{
    const struct kl_cli_row *x = a;
    const struct kl_cli_row *y = b;

    if (x->created_ms != y->created_ms) {
        return x->created_ms < y->created_ms ? -1 : 1;
    }
    return x->nth < y->nth ? -1 : 1;
}

void kl_cli_found_sort(struct kl_cli_found *found)
{
    if (found->n != 0) {
        qsort(found->items, found->n, sizeof(struct kl_cli_row), older_first);
    }
}
