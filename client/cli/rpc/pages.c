/*
 * Fetches all pages of a paginated list call, for any RPC service.
 */
#include "client/cli/output/output.h"
#include "client/cli/rpc/rpc.h"
#include "client/cli/util/util.h"

#include <string.h>

enum kluis_status kl_cli_pages(struct kl_cli *cli, const struct kl_cli_pages *pages, json_t **out)
{
    json_t *list = kl_cli_must(json_array());
    enum kluis_status st;

    do {
        void *answer = NULL;
        const char *next = NULL;

        st = kl_cli_rpc(cli, pages->method, pages->request, NULL, 0, &answer);
        if (st == KLUIS_OK) {
            pages->add(cli, list, answer);
            memcpy(&next, (const uint8_t *)answer + pages->next_at, sizeof next);
            *pages->token = kl_cli_strdup(cli, next);
        }
        kl_pb_wipe_free(answer, &kl_pb_allocator);
    } while (st == KLUIS_OK && (*pages->token)[0] != '\0');
    if (st != KLUIS_OK) {
        json_decref(list);
        return st;
    }
    *out = list;
    return KLUIS_OK;
}

int kl_cli_print_pages(struct kl_cli *cli, const struct kl_cli_pages *pages,
                       const struct kl_cli_column *columns, size_t columns_n)
{
    json_t *list = NULL;
    enum kluis_status st = kl_cli_pages(cli, pages, &list);

    return st == KLUIS_OK ? kl_cli_print(cli, list, columns, columns_n) : kl_cli_failed(cli, st);
}
