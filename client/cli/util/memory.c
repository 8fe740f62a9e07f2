/*
 * Allocates memory that may hold secrets, and wipes it before it is freed.
 */
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <stdlib.h>
#include <string.h>

struct kl_cli_block {
    struct kl_cli_block *next;
    size_t n;
    _Alignas(max_align_t) unsigned char bytes[];
};

void *kl_cli_alloc(struct kl_cli *cli, size_t n)
{
    struct kl_cli_block *block = kl_cli_must(kl_calloc(1, sizeof *block + n));

    block->next = cli->blocks;
    block->n = n;
    cli->blocks = block;
    return block->bytes;
}

char *kl_cli_copy_text(struct kl_cli *cli, const char *text, size_t n)
{
    char *copy = kl_cli_alloc(cli, n + 1);

    memcpy(copy, text, n);
    return copy;
}

char *kl_cli_strdup(struct kl_cli *cli, const char *text)
{
    return text == NULL ? NULL : kl_cli_copy_text(cli, text, strlen(text));
}

char *kl_cli_vformat(struct kl_cli *cli, const char *format, va_list args)
{
    va_list again;
    char *text;
    int n;

    assert(format != NULL);
    va_copy(again, args);
    n = vsnprintf(NULL, 0, format, args);
    text = kl_cli_must(n < 0 ? NULL : kl_cli_alloc(cli, (size_t)n + 1));
    (void)vsnprintf(text, (size_t)n + 1, format, again);
    va_end(again);
    return text;
}

char *kl_cli_format(struct kl_cli *cli, const char *format, ...)
{
    va_list args;
    char *text;

    va_start(args, format);
    text = kl_cli_vformat(cli, format, args);
    va_end(args);
    return text;
}

void kl_cli_add(struct kl_buf *to, const void *p, size_t n)
{
    if (n != 0 && kl_buf_put(to, p, n) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
}

void kl_cli_free_all(struct kl_cli *cli)
{
    while (cli->blocks != NULL) {
        struct kl_cli_block *next = cli->blocks->next;

        kl_wipe(cli->blocks->bytes, cli->blocks->n);
        kl_free(cli->blocks);
        cli->blocks = next;
    }
}

static void *json_alloc(size_t n)
{
    struct kl_cli_block *block = kl_cli_must(kl_malloc(sizeof *block + n));

    block->n = n;
    return block->bytes;
}

static void json_release(void *p)
{
    if (p != NULL) {
        unsigned char *bytes = p;
        struct kl_cli_block *block =
            (struct kl_cli_block *)(void *)(bytes - offsetof(struct kl_cli_block, bytes));

        kl_wipe(bytes, block->n);
        kl_free(block);
    }
}

void kl_cli_wipe_json(void)
{
    json_set_alloc_funcs(json_alloc, json_release);
}

struct kl_cli kl_cli_scratch(const struct kl_cli *cli)
{
    struct kl_cli copy = *cli;

    copy.blocks = NULL;
    copy.errors = NULL;
    return copy;
}
