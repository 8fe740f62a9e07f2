/*
 * Fuzzes the files of kluis secret import, in every format: accepted input must survive an export
 * unchanged. The input is also normalized as PEM, and normalizing it again must change nothing.
 */
#include "client/cli/bulk/items.h"
#include "client/cli/util/util.h"

#include <assert.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

/* Returns the secret that a vault would hold after the import of this item. */
static struct kluis_secret *stored(struct kl_cli *cli, const struct kl_cli_item *item)
{
    struct kluis_secret *s = kl_cli_alloc(cli, sizeof *s);

    *s = (struct kluis_secret){.vault = "v",
                               .name = item->name,
                               .version = "0",
                               .value_len = item->value.len,
                               .content_type = item->options.content_type,
                               .tags = item->options.tags,
                               .tags_n = item->options.tags_n,
                               .enabled = !item->options.disabled,
                               .not_before_s = item->options.not_before_s,
                               .expires_s = item->options.expires_s};
    return s;
}

static void round_trip(struct kl_cli *cli, struct kl_cli_items *items, enum kl_cli_form form)
{
    struct kl_cli_items again = {0};
    struct kl_buf text = KL_BUF(SIZE_MAX);
    int code;

    for (size_t i = 0; i < items->n; i++) {
        items->at[i].found = stored(cli, &items->at[i]);
        form = kl_cli_utf8(items->at[i].value.ptr, items->at[i].value.len) ? form : KL_FORM_RECORDS;
    }
    code = kl_cli_form_write(cli, items, form, &text);
    /* Without --format, an object of the secrets "name" and "value" would be refused. */
    cli->args.given[KL_OPT_FORM] = form != KL_FORM_RECORDS;
    cli->args.text[KL_OPT_FORM] = form == KL_FORM_JSON ? "json" : "env";
    code =
        code == KL_CLI_OK ? kl_cli_form_read(cli, "f", kl_buf_bytes(&text), &again, &form) : code;
    assert(code == KL_CLI_OK && again.n == items->n);
    for (size_t i = 0; i < again.n; i++) {
        const struct kluis_secret_options *a = &again.at[i].options, *b = &items->at[i].options;

        assert(strcmp(again.at[i].key, items->at[i].key) == 0);
        assert(kl_bytes_eq(again.at[i].value, items->at[i].value));
        assert(a->tags_n == b->tags_n && a->disabled == b->disabled &&
               a->not_before_s == b->not_before_s && a->expires_s == b->expires_s);
        items->at[i].found = NULL; /* The library did not allocate it. */
    }
    kl_buf_wipe(&text);
    kl_cli_items_done(&again);
}

/* Imports the file with this --format, or without one if `format` is NULL. */
static void import(struct kl_cli *cli, struct kl_bytes file, const char *format)
{
    struct kl_cli_items items = {0};
    enum kl_cli_form form = KL_FORM_ENV;

    cli->args.given[KL_OPT_FORM] = format != NULL;
    cli->args.text[KL_OPT_FORM] = format;
    if (kl_cli_form_read(cli, "f", file, &items, &form) == KL_CLI_OK && items.n != 0 &&
        kl_cli_items_name(cli, &items) == KL_CLI_OK) {
        round_trip(cli, &items, form);
    }
    kl_cli_items_done(&items);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static const char *const formats[] = {"json",   "kluis", "vault",     "kubernetes",
                                          "dotnet", "yaml",  "properties"};
    const struct kl_cli_world world = {.err = kl_cli_must(fopen("/dev/null", "we"))};
    struct kl_cli cli = {.world = &world};
    const struct kl_bytes pem = kl_cli_saved_pem(&cli, kl_bytes_of(data, size));
    const struct kl_bytes again = kl_cli_saved_pem(&cli, pem);

    assert(kl_bytes_eq(pem, again));
    import(&cli, kl_bytes_of(data, size), NULL);
    import(&cli, kl_bytes_of(data, size), formats[size % (sizeof formats / sizeof formats[0])]);
    kl_cli_free_all(&cli);
    (void)fclose(world.err);
    return 0;
}
