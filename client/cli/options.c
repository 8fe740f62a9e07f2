/* Builds the table of options from the rows of options.def. */
#include "client/cli/cli.h"
#include "client/cli/util/times.h"

/* These macros describe an option's value. `word` stands for the value in the help. */
#define FLAG                    KL_KIND_FLAG
#define BOOLEAN                 KL_KIND_BOOL, .metavar = "true|false", .choices = "true false"
#define TIME                    KL_KIND_TIME, .metavar = "TIME"
#define SPAN                    KL_KIND_SPAN, .metavar = "SPAN", .max = KL_CLI_SPAN_MAX_MS
#define LONG_SPAN               KL_KIND_SPAN, .metavar = "SPAN", .max = KL_CLI_LONG_SPAN_MAX_MS
#define REMOVAL_PERIOD          KL_KIND_PERIOD, .metavar = "SPAN", .max = KL_CLI_LONG_SPAN_MAX_MS
#define PAST_TIME               KL_KIND_PAST, .metavar = "TIME"
#define TAGS                    KL_KIND_TAGS, .metavar = "KEY=VALUE..."
#define TEXT(word)              KL_KIND_TEXT, .metavar = word
#define PATH(word)              KL_KIND_FILE, .metavar = word
#define WORDS(word)             KL_KIND_WORDS, .metavar = word
#define LIST(word)              KL_KIND_LIST, .metavar = word
#define CHOICE(word, values)    KL_KIND_CHOICE, .metavar = word, .choices = values
#define NUMBER(word, low, high) KL_KIND_NUMBER, .metavar = word, .min = low, .max = high
#define DAYS(low, high)         KL_KIND_DAYS, .metavar = "DAYS", .min = low, .max = high

#define KL_OPTION(option, long_name, value, ...)                                                   \
    {.id = option, .name = long_name, .kind = value, .help = __VA_ARGS__},

const struct kl_cli_option kl_cli_options[KL_OPT_N] = {
#include "client/cli/options.def"
};
