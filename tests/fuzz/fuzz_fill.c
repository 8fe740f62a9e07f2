/*
 * Fuzzes the input file of kluis template, using the end of the input as the value of every secret.
 * A template that names no secret and has no literal must be output unchanged.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/util/util.h"

#include <assert.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    const struct kl_cli_world world = {.err = kl_cli_must(fopen("/dev/null", "we"))};
    struct kl_cli cli = {.world = &world, .args.text[KL_OPT_VAULT_NAME] = "team"};
    const char *text = size == 0 ? "" : kl_cli_copy_text(&cli, (const char *)data, size);
    const size_t tail = size < 8 ? size : 8;
    struct kl_cli_items items = {0};
    struct kl_buf out = KL_BUF(SIZE_MAX);

    if (kl_cli_template_walk(&cli, "f", text, &items, NULL) == KL_CLI_OK) {
        int code;

        for (size_t i = 0; i < items.n; i++) {
            items.at[i].value = kl_bytes_of(text + size - tail, tail);
        }
        code = kl_cli_template_walk(&cli, "f", text, &items, &out);
        assert(items.n != 0 || strstr(text, "literal") != NULL ||
               (code == KL_CLI_OK && kl_bytes_eq(kl_buf_bytes(&out), kl_bytes_str(text))));
    }
    kl_buf_wipe(&out);
    kl_cli_items_done(&items);
    kl_cli_free_all(&cli);
    (void)fclose(world.err);
    return 0;
}
