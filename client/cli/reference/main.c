/*
 * Generates client/docs/command-reference.md and the marked part of deploy/man/kluis.1 from the
 * command table.
 *
 *   kluis-reference --write SOURCE-DIRECTORY   updates both files
 *   kluis-reference --check SOURCE-DIRECTORY   exits with 1 if either file is out of date
 *
 * The build target update-reference runs the first form, and the test client_reference the second.
 * The test client_reference_options checks that the pages have every option of --help.
 */
#include "client/cli/reference/reference.h"
#include "client/cli/util/util.h"

#include <stdlib.h>
#include <string.h>

#define BEGIN_MARK ".\\\" BEGIN GENERATED"
#define END_MARK   ".\\\" END GENERATED"

enum { PAGE_MAX = 1 << 22 };

static bool write_markdown(FILE *out, const char *old)
{
    (void)old;
    kl_reference_markdown(out);
    return true;
}

/* Copies the manual page `old`, replacing the text between its two marks. Returns false if a mark
 * is missing. */
static bool write_manual(FILE *out, const char *old)
{
    const char *begin = strstr(old, BEGIN_MARK);
    const char *end = begin == NULL ? NULL : strstr(begin, END_MARK);

    if (end == NULL) {
        return false;
    }
    (void)fprintf(out, "%.*s%s from the command table; do not edit.\n.\\\" To update: %s\n",
                  (int)(begin - old), old, BEGIN_MARK, KL_REFERENCE_UPDATE);
    kl_reference_mdoc(out);
    (void)fputs(end, out);
    return true;
}

/* Generates one file, and either replaces it or reports that it differs. Returns an exit code. */
static int update(struct kl_cli *cli, const char *path, bool (*generate)(FILE *, const char *),
                  bool write)
{
    uint8_t *old = NULL;
    char *text = NULL;
    size_t old_len = 0, len = 0;
    int code = kl_cli_read(cli, path, PAGE_MAX, "page", &old, &old_len);
    FILE *out;

    if (code != KL_CLI_OK) {
        return code;
    }
    out = kl_cli_must(open_memstream(&text, &len));
    if (!generate(out, (const char *)old)) {
        code = kl_cli_complain(cli, KL_CLI_BAD_INPUT, "%s needs the lines %s and %s", path,
                               BEGIN_MARK, END_MARK);
    }
    if (fclose(out) != 0) {
        (void)kl_cli_must(NULL);
    }
    if (code == KL_CLI_OK && (len != old_len || memcmp(text, old, len) != 0)) {
        code = write ? kl_cli_write(cli, path, text, len, true)
                     : kl_cli_complain(cli, KL_CLI_INTERNAL, "%s is out of date; run %s", path,
                                       KL_REFERENCE_UPDATE);
    }
    free(text);
    return code;
}

int main(int argc, char **argv)
{
    const struct kl_cli_world world = {.in = stdin, .out = stdout, .err = stderr};
    /* Writes the pages as if --mode 0644 had been given, because they are not secret. */
    struct kl_cli cli = {.world = &world,
                         .args.given[KL_OPT_MODE] = true,
                         .file_access = {0644, UINT32_MAX, UINT32_MAX}};
    bool write;
    int markdown, manual;

    if (argc != 3 || !kl_cli_is_choice("--write --check", argv[1])) {
        (void)fputs("usage: kluis-reference --write|--check SOURCE-DIRECTORY\n", stderr);
        return KL_CLI_USAGE;
    }
    write = strcmp(argv[1], "--write") == 0;
    markdown = update(&cli, kl_cli_format(&cli, "%s/client/docs/command-reference.md", argv[2]),
                      write_markdown, write);
    manual =
        update(&cli, kl_cli_format(&cli, "%s/deploy/man/kluis.1", argv[2]), write_manual, write);
    kl_cli_free_all(&cli);
    return markdown != KL_CLI_OK ? markdown : manual;
}
