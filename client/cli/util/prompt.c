/* Prompts for secrets on the terminal without echoing the input. */
#include "client/cli/util/util.h"
#include "common/alloc.h"

#include <poll.h>
#include <signal.h>
#include <string.h>
#include <sys/signalfd.h>
#include <termios.h>
#include <unistd.h>

enum {
    ANSWER_MAX = 4096, /* The terminal driver truncates lines that are longer than this. */
    PASTE_MS = 50,     /* Input that follows a line within this time was pasted, not typed. */
};

void kl_cli_ending_signals(sigset_t *out)
{
    (void)sigemptyset(out);
    (void)sigaddset(out, SIGINT);
    (void)sigaddset(out, SIGQUIT);
    (void)sigaddset(out, SIGTERM);
    (void)sigaddset(out, SIGHUP);
    (void)sigaddset(out, SIGTSTP);
}

/* Reads one line into `text`, without the newline. Returns false on end of input, an error or a
 * terminating signal. The signal stays pending so that the caller can restore echo first. Avoids
 * stdio, which would keep a copy of the secret. */
static bool read_line(int in, int signals, char text[ANSWER_MAX])
{
    struct pollfd both[] = {{.fd = in, .events = POLLIN}, {.fd = signals, .events = POLLIN}};
    size_t n = 0;

    while (n < ANSWER_MAX - 1) {
        ssize_t got;

        if (poll(both, 2, -1) < 0 || both[1].revents != 0) {
            return false;
        }
        got = read(in, text + n, ANSWER_MAX - 1 - n);
        if (got <= 0) {
            return false;
        }
        n += (size_t)got;
        if (text[n - 1] == '\n') {
            text[n - 1] = '\0';
            return true;
        }
    }
    return false;
}

/* Discards any input that follows the line, which the shell would otherwise receive. Returns true
 * if there was any. */
static bool drain(int in, struct termios quiet)
{
    struct pollfd input = {.fd = in, .events = POLLIN};
    bool more = false;

    /* Leaves line mode, so that a final line without a newline is detected too. */
    quiet.c_lflag &= ~(tcflag_t)ICANON;
    quiet.c_cc[VMIN] = 1;
    (void)tcsetattr(in, TCSANOW, &quiet);
    while (poll(&input, 1, PASTE_MS) > 0 && input.revents == POLLIN && tcflush(in, TCIFLUSH) == 0) {
        more = true;
    }
    return more;
}

/* Prompts and reads one line with echo off, discarding anything typed before the prompt. If `more`
 * is not NULL, sets it to whether further input followed. */
static bool ask_quietly(int in, FILE *out, const char *prompt, char text[ANSWER_MAX], bool *more)
{
    struct termios shown, quiet;
    sigset_t ending, before;
    bool ok = false;
    int signals;

    kl_cli_ending_signals(&ending);
    if (tcgetattr(in, &shown) != 0 || sigprocmask(SIG_BLOCK, &ending, &before) != 0) {
        return false;
    }
    quiet = shown;
    quiet.c_lflag &= ~(tcflag_t)ECHO;
    signals = signalfd(-1, &ending, SFD_CLOEXEC);
    if (signals >= 0 && tcsetattr(in, TCSAFLUSH, &quiet) == 0) {
        (void)fprintf(out, "%s: ", prompt);
        (void)fflush(out);
        ok = read_line(in, signals, text);
        if (more != NULL) {
            *more = drain(in, quiet);
        }
        (void)tcsetattr(in, TCSAFLUSH, &shown);
    }
    if (signals >= 0) {
        (void)close(signals);
    }
    /* A pending signal takes effect here, after echo has been restored. */
    (void)sigprocmask(SIG_SETMASK, &before, NULL);
    return ok;
}

static int ask(struct kl_cli *cli, const char *prompt, const char *otherwise, bool alone,
               const char **out)
{
    /* The descriptor is -1 for the in-memory streams that tests use. */
    const int in = fileno(cli->world->in);
    char text[ANSWER_MAX] = "";
    bool ok, more = false;

    if (in < 0 || isatty(in) != 1) {
        return kl_cli_complain(cli, KL_CLI_USAGE, "%s", otherwise);
    }
    ok = ask_quietly(in, cli->world->err, prompt, text, alone ? &more : NULL);
    (void)fputc('\n', cli->world->err);
    *out = kl_cli_strdup(cli, text);
    kl_wipe(text, sizeof text);
    if (more) {
        return kl_cli_complain(
            cli, KL_CLI_BAD_INPUT,
            "a typed value must be one line of at most %d bytes; use --file for other values",
            ANSWER_MAX - 2);
    }
    return ok && (*out)[0] != '\0'
               ? KL_CLI_OK
               : kl_cli_complain(cli, KL_CLI_USAGE, "nothing was entered at the prompt");
}

int kl_cli_ask(struct kl_cli *cli, const char *prompt, const char *otherwise, const char **out)
{
    return ask(cli, prompt, otherwise, false, out);
}

int kl_cli_ask_value(struct kl_cli *cli, const char *otherwise, const char **out)
{
    const char *first = "", *again = "";
    int code = ask(cli, "Value", otherwise, true, &first);

    code = code == KL_CLI_OK ? ask(cli, "The same again", otherwise, true, &again) : code;
    *out = first;
    return code == KL_CLI_OK && strcmp(first, again) != 0
               ? kl_cli_complain(cli, KL_CLI_BAD_INPUT,
                                 "the two values differ; run the command again")
               : code;
}
