/*
 * Keeps stored text from controlling the user's terminal. If standard output or standard error is a
 * terminal, commands get a stream in its place that escapes control characters, direction marks
 * and invalid UTF-8. Only newlines and tabs pass, which the output formats escape within fields.
 * A character becomes \uXXXX, so that JSON and YAML keep their meaning.
 */
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <unistd.h>

struct filter {
    FILE *terminal;
    uint8_t held[4]; /* the start of a character, whose rest may come with the next write */
    size_t held_n;
};

static bool is_harmful(uint32_t c)
{
    return (c < ' ' && c != '\n' && c != '\t') || (c >= 0x7f && c < 0xa0) || c == 0x61c ||
           c == 0x200e || c == 0x200f || (c >= 0x2028 && c <= 0x202e) ||
           (c >= 0x2066 && c <= 0x2069);
}

static void add_escape(struct kl_buf *to, char letter, int digits, uint32_t number)
{
    if (kl_buf_printf(to, "\\%c%0*x", letter, digits, number) != KL_OK) {
        (void)kl_cli_must(NULL);
    }
}

static void add_invalid(struct filter *f, struct kl_buf *to)
{
    for (size_t i = 0; i < f->held_n; i++) {
        add_escape(to, 'x', 2, f->held[i]);
    }
    f->held_n = 0;
}

static void add_byte(struct filter *f, struct kl_buf *to, uint8_t byte)
{
    uint32_t c = 0;

    if ((byte & 0xc0) != 0x80 || f->held_n == sizeof f->held) {
        add_invalid(f, to);
    }
    f->held[f->held_n++] = byte;
    if (!kl_cli_utf8(f->held, f->held_n)) {
        return;
    }
    (void)kl_cli_character(f->held, f->held_n, &c);
    if (is_harmful(c)) {
        add_escape(to, 'u', 4, c);
    } else {
        kl_cli_add(to, f->held, f->held_n);
    }
    f->held_n = 0;
}

/* Writes the text to the terminal, and wipes it. Returns false if that fails. */
static bool show(const struct filter *f, struct kl_buf *text)
{
    const bool ok = text->len == 0 || fwrite(text->ptr, text->len, 1, f->terminal) == 1;

    kl_buf_wipe(text);
    return fflush(f->terminal) == 0 && ok;
}

static ssize_t filter_write(void *arg, const char *p, size_t n)
{
    struct kl_buf text = KL_BUF(SIZE_MAX);

    for (size_t i = 0; i < n; i++) {
        add_byte(arg, &text, (uint8_t)p[i]);
    }
    return show(arg, &text) ? (ssize_t)n : 0;
}

static int filter_close(void *arg)
{
    struct kl_buf text = KL_BUF(SIZE_MAX);

    add_invalid(arg, &text);
    (void)show(arg, &text);
    kl_free(arg);
    return 0;
}

/* Replaces *stream with a filter and returns the original, if it is a terminal; otherwise NULL. */
static FILE *guard(FILE **stream, int buffering)
{
    const cookie_io_functions_t functions = {.write = filter_write, .close = filter_close};
    struct filter *f;

    if (isatty(fileno(*stream)) != 1) {
        return NULL;
    }
    f = kl_cli_must(kl_calloc(1, sizeof *f));
    f->terminal = *stream;
    *stream = kl_cli_must(fopencookie(f, "w", functions));
    (void)setvbuf(*stream, NULL, buffering, 0);
    return f->terminal;
}

void kl_cli_terminals_init(struct kl_cli_world *world)
{
    world->out_terminal = guard(&world->out, _IOLBF);
    world->err_terminal = guard(&world->err, _IONBF);
}

void kl_cli_terminals_done(const struct kl_cli_world *world)
{
    if (world->out_terminal != NULL) {
        (void)fclose(world->out);
    }
    if (world->err_terminal != NULL) {
        (void)fclose(world->err);
    }
}

void kl_cli_control(const struct kl_cli_world *world, const char *sequence)
{
    if (world->out_terminal != NULL) {
        (void)fflush(world->out);
        (void)fputs(sequence, world->out_terminal);
        (void)fflush(world->out_terminal);
    }
}

void kl_cli_clear_line(const struct kl_cli_world *world)
{
    if (world->err_terminal != NULL) {
        (void)fputs("\r\033[K", world->err_terminal);
        (void)fflush(world->err_terminal);
    }
}

int kl_cli_out_fd(const struct kl_cli_world *world)
{
    return fileno(world->out_terminal != NULL ? world->out_terminal : world->out);
}
