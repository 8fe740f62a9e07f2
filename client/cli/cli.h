/*
 * Declares the core of the `kluis` command line program. The tables of options (options.def) and
 * commands (commands.def) drive parsing, help and completion. Each command builds its result as
 * JSON, and one printer turns that into a table, JSON, YAML or TSV.
 * The program exits when memory runs out, so kl_cli_ functions that allocate never return NULL.
 */
#ifndef KL_CLI_H
#define KL_CLI_H

#include "client/include/kluis.h"
#include "common/buf.h"
#include "common/bytes.h"
#include "common/limits.h"

#include <jansson.h>
#include <signal.h>
#include <stdio.h>

#define KL_CLI_LETTERS      "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"
#define KL_CLI_ALPHANUMERIC KL_CLI_LETTERS "0123456789"
#define KL_CLI_NBSP         "\xc2\xa0"
#define KL_CLI_SHELLS       "bash zsh fish"

/* The exit codes of the program. They are documented in --help, kluis(1) and
 * client/docs/errors.md. */
enum kl_cli_exit {
    KL_CLI_OK = 0,
    KL_CLI_INTERNAL = 1,
    KL_CLI_USAGE = 2,
    KL_CLI_NOT_FOUND = 3,
    KL_CLI_CONFLICT = 4,
    KL_CLI_DENIED = 5,
    KL_CLI_UNAVAILABLE = 6,
    KL_CLI_BAD_INPUT = 7,
    KL_CLI_LOCAL_IO = 8,
    KL_CLI_WAITS = 9, /* The purge request was recorded and needs approval by other principals. */
    KL_CLI_PARTIAL = 10, /* The command did only a part of its work, and has named the rest. */
    /* kluis exec returns 126 and 127 with the same meaning as in a shell. */
    KL_CLI_CANNOT_RUN = 126,
    KL_CLI_NO_PROGRAM = 127,
};

enum {
    KL_CLI_TAGS_MAX = 64,
    KL_CLI_FILES_MAX = 2 * KL_AUDIT_FILES_MAX,
    KL_CLI_WORDS_MAX = 1024,
    KL_CLI_ENDPOINTS_MAX = KL_CLIENT_ENDPOINTS_MAX / 2
};

/* ---------------------------------------------------------------- option and command tables */

enum kl_cli_opt {
#define KL_OPTION(id, ...) id,
#include "client/cli/options.def"
#undef KL_OPTION
    KL_OPT_N,
};
#define KL_OPT_FIRST_GLOBAL KL_OPT_ENDPOINT

enum kl_cli_kind {
    KL_KIND_TEXT,
    KL_KIND_FILE,   /* Text that the shell completes as a file name. */
    KL_KIND_FLAG,   /* An option without a value. */
    KL_KIND_BOOL,   /* Either true or false; the option without a value means true. */
    KL_KIND_NUMBER, /* A number from min to max. */
    KL_KIND_DAYS,   /* A number of days. The cluster, not the parser, enforces min and max. */
    KL_KIND_TIME,   /* A time in a format of kl_user_time_read(), or "" for none. */
    KL_KIND_PAST,   /* A time in a format of kl_cli_past_time_read(), stored in milliseconds. */
    KL_KIND_SPAN,   /* A duration such as 5s, 500ms or 2m, stored in milliseconds. */
    KL_KIND_PERIOD, /* A duration after which data is removed. It refuses the ambiguous unit m. */
    KL_KIND_TAGS,   /* KEY=VALUE or KEY words, up to the next option. */
    KL_KIND_WORDS,  /* Words up to the next option, separated by spaces or commas. */
    KL_KIND_LIST,   /* A comma-separated list; the option can be repeated. */
    KL_KIND_CHOICE, /* One of the words in the option's choices. */
};

/* The names that shell completion fetches from the cluster for the value of an option. */
enum kl_cli_names {
    KL_NAMES_DEFAULT, /* The row does not say. If no other row does, nothing is offered. */
    KL_NAMES_NONE,
    KL_NAMES_VAULTS,
    KL_NAMES_REGIONS,
    KL_NAMES_SECRETS,
    KL_NAMES_OBJECTS, /* The objects of the kind that the command's group manages. */
    KL_NAMES_VERSIONS,
};

/*
 * An empty value usually comes from an unset shell variable, so the parser refuses it unless the
 * member `if_empty` of the option or of its use is KL_EMPTY_ALLOWED. Allow it only if it cannot
 * widen or skip what the command does. Any other `if_empty` is the exit code of the refusal, whose
 * default is KL_CLI_LOCAL_IO for a path and otherwise KL_CLI_BAD_INPUT.
 */
enum { KL_EMPTY_ALLOWED = -1 };

struct kl_cli_option {
    enum kl_cli_opt id;
    const char *name;  /* The long name, such as "--name". */
    const char *alias; /* A second long name, or NULL. */
    char letter;       /* The short name, such as 'n', or 0 for none. */
    enum kl_cli_kind kind;
    const char *metavar;
    /* Space-separated values. For KL_KIND_TEXT they are only suggestions for completion. */
    const char *choices;
    uint64_t min, max;
    const char *help;
    bool secret; /* The text is wiped from argv, which removes it from the process list. */
    enum kl_cli_names completes;
    int if_empty;
};
extern const struct kl_cli_option kl_cli_options[KL_OPT_N];

struct kl_cli_use { /* Describes how one command uses an option. */
    enum kl_cli_opt option;
    bool required;
    const char *help;            /* Replaces the option's default help text, unless NULL. */
    enum kl_cli_names completes; /* Overrides the rows of the option and the group. */
    int if_empty;                /* Overrides the row of the option, unless 0. */
};

/* The arguments that a command takes besides its options. */
enum kl_cli_operands {
    KL_OPERANDS_NONE,
    KL_OPERANDS_FILES,   /* One or more file names. */
    KL_OPERANDS_VAULTS,  /* Any number of vault names. */
    KL_OPERANDS_SHELL,   /* One of KL_CLI_SHELLS. */
    KL_OPERANDS_PROGRAM, /* A program and its arguments, after "--". */
    KL_OPERANDS_OPTIONAL_PROGRAM,
};

/* The state of the client when a command's function is called. */
enum kl_cli_connection {
    KL_CONNECTION_LOGGED_IN,
    KL_CONNECTION_OFFLINE,   /* The profile is not loaded, and there is no client. */
    KL_CONNECTION_ANONYMOUS, /* No token is read, as its file may depend on the cluster. */
    KL_CONNECTION_OWN_LOGIN, /* The command logs in with the credentials in its options. */
    KL_CONNECTION_AGENT,     /* The command logs in later if it keeps files up to date. */
    KL_CONNECTION_SERVICE,   /* The command runs until it is stopped, and logs in when it can. */
};

struct kl_cli_result { /* Describes the JSON that a command prints. */
    enum { KL_RESULT_UNCHECKED, KL_RESULT_FIELDS, KL_RESULT_VAULT, KL_RESULT_OBJECT } type;
    const char *fields; /* Space-separated names. One that ends with a dot has any subfields. */
    bool list;
    bool deleted; /* The vault or object has the deletion and purge dates. */
    bool whole;   /* The object has the fields that only `show` prints. */
};

struct kl_cli;
struct kl_cli_hint; /* Defined in hints.h. */
struct kl_cli_command {
    /* Every row has these members, which commands.def explains. */
    const char *group, *name;
    int (*run)(struct kl_cli *cli);
    const char *summary, *details, *examples;
    const struct kl_cli_use *uses;
    size_t uses_n;
    struct kl_cli_result result;
    const char *outcome_advice;

    /* The other members are optional. */
    const struct kl_cli_hint *hints; /* These take precedence over the group's hints. */
    const char *proof_hint;          /* Replaces the hint for a missing proof of the seal. */
    enum kl_cli_connection connection;
    enum kl_cli_operands operands;
    /* The message for an unexpected argument that may be a secret, and so is not printed. */
    const char *secret_operand_error;
    bool acts_on_deleted;  /* The options name a deleted vault or object, or deleted versions. */
    bool no_default_vault; /* The command is a purge, which must name its vault explicitly. */
    /* --tags may have no value, as in az. An update must not allow this, because an empty shell
     * variable would remove the existing tags. */
    bool tags_may_be_empty;
    /* The hint for a missing permission mentions access policies, as it does for objects. */
    bool suggests_access_policy;
};
extern const struct kl_cli_command kl_cli_commands[];
extern const size_t kl_cli_commands_n;

struct kl_cli_object_kind; /* Defined in objects/object.h. */
struct kl_cli_group {
    const char *name; /* The full name; "certificate pending" is a subgroup of "certificate". */
    const char *summary;
    const char *examples;
    const struct kl_cli_object_kind *kind; /* The kind of object that the group manages, or NULL. */
    bool manages_versions;                 /* Its commands act on single versions of an object. */
    enum kl_cli_names names;               /* The names that completion offers for --name. */
    const struct kl_cli_hint *hints;       /* These take precedence over the hints in hints.c. */
};
extern const struct kl_cli_group kl_cli_groups[];
extern const size_t kl_cli_groups_n;

/* ---------------------------------------------------------------- state of one invocation */

struct kl_cli_args {
    bool given[KL_OPT_N];
    const char *text[KL_OPT_N];
    /* The value of each NUMBER, DAYS, TIME (seconds), SPAN (milliseconds), BOOL or FLAG option. */
    uint64_t number[KL_OPT_N];
    struct kluis_tag tags[KL_CLI_TAGS_MAX];
    size_t tags_n;
    /* The values of all KL_KIND_WORDS options; each option's values are contiguous. */
    const char *words[KL_CLI_WORDS_MAX];
    size_t words_n;
    struct kl_cli_words {
        size_t at, n;
    } words_of[KL_OPT_N];                   /* The range of `words` that belongs to each option. */
    const char *list[KL_CLI_ENDPOINTS_MAX]; /* The addresses given with --endpoint. */
    size_t list_n;
    /* The positional arguments: files, a shell name, or the vaults of kluis backup run. */
    const char *files[KL_CLI_FILES_MAX];
    size_t files_n;
    /* For exec and template, the NULL-terminated rest of argv after "--"; otherwise NULL. */
    char **program;
};

enum kl_cli_output {
    KL_OUTPUT_TABLE,
    KL_OUTPUT_JSON,
    KL_OUTPUT_TSV,
    KL_OUTPUT_NONE,
    KL_OUTPUT_YAML
};

/* The effective settings. Options override the environment, which overrides the profile. */
struct kl_cli_settings {
    const char *endpoints[KL_CLI_ENDPOINTS_MAX];
    size_t endpoints_n;
    const char *ca_file;
    char *token;           /* The bearer token, or NULL. It is wiped when the command ends. */
    const char *client_id; /* The service principal that logs in instead of a token, or NULL. */
    struct kluis_settings *found; /* The credentials for the library. Freed after the client. */
    bool in_use;                  /* The client has taken over those credentials. */
    /* The name stored by kluis login, or NULL. It is set even if that login was for other
     * endpoints. */
    const char *session;
    const char *vault; /* The default vault, or NULL. */
    enum kl_cli_output output;
    bool coloured; /* True if JSON output is coloured. */
    uint32_t timeout_ms;
};

/* The standard streams and the environment of the program. Tests substitute their own. */
struct kl_cli_world {
    FILE *in, *out, *err;
    const char *(*env)(void *ctx, const char *name);
    void *ctx;
    /* The terminals behind `out` and `err`, or NULL. kl_cli_run() sets them. Such a stream has no
     * descriptor, so test these members instead of calling isatty(). */
    FILE *out_terminal, *err_terminal;
};

struct kl_jmespath;
/* The mode and owner of a file to write. UINT32_MAX keeps the user or group that a new file gets. */
struct kl_cli_access {
    uint32_t mode, user, group;
};

/* The machine-readable details of a failed library call. */
struct kl_cli_cause {
    char reason[64];      /* The reason code, or "" if it is not known. */
    char field[64];       /* The request field at fault, or "". */
    bool outcome_unknown; /* True if the call was a write that may have been applied. */
};

struct kl_cli {
    const struct kl_cli_world *world;
    const struct kl_cli_command *command;
    const struct kl_cli_group *group; /* NULL for a top-level command. */
    /* The kind of object that the command's group manages, or NULL. */
    const struct kl_cli_object_kind *kind;
    struct kl_cli_args args;
    struct kl_cli_settings settings;
    struct kl_cli_access file_access; /* The parsed values of --mode and --owner. */
    /* The parsed --query, or NULL if there is none or it is a plain path. */
    struct kl_jmespath *query;
    struct kluis_client *client;
    /* If not NULL, the message that kl_cli_failed() prints instead of kluis_last_error(). */
    const char *failure;
    /* The details that go with `failure`; they replace those of the library's last call. */
    struct kl_cli_cause failure_cause;
    /* The errors that were reported so far, newest first. */
    struct kl_cli_error *errors;
    bool printed; /* The command has printed a result. */
    /* True once the change is made, so that a later failure affects only the report. */
    bool committed;
    /* The exit code if the command returns KL_CLI_OK. A command sets it if it has done only a part
     * of what was asked, and still prints its result. */
    int shortfall;
    /* How many calls to a node's own address got an answer, and how many got none. */
    unsigned nodes_answered, nodes_silent;
    struct kl_cli_relay *relay; /* See rpc/relay.c; NULL until a command names the nodes. */
    /* Memory from kl_cli_alloc(), which is wiped and freed when the command ends. */
    struct kl_cli_block *blocks;
};

/* Runs the program and returns its exit code. Secret values in argv are overwritten. */
int kl_cli_run(const struct kl_cli_world *world, int argc, char **argv);

/* ---- parse.c: parsing of the command line ---- */
/* Parses the command line into cli->command and cli->args. On KL_CLI_OK, a NULL cli->command means
 * that the user asked for the version (*version is true) or for help on cli->group (on the whole
 * program if that is NULL). On failure, prints the problem to standard error. */
int kl_cli_parse(struct kl_cli *cli, int argc, char **argv, bool *version);
/* Parses as much as possible of an incomplete command line, for completion. Returns false if the
 * first words are not a group or a command. */
bool kl_cli_parse_begun(struct kl_cli *cli, int argc, char **argv);
/* Returns the option of `command` that the first n bytes of `word` name, or NULL. If `command` is
 * NULL, only global options match. */
const struct kl_cli_option *kl_cli_option_named(const struct kl_cli_command *command,
                                                const char *word, size_t n);
/* Returns true if the default vault may replace this option of the command. */
bool kl_cli_has_default(const struct kl_cli_command *command, enum kl_cli_opt option);
/* Uses the default vault if --vault-name was not given, or reports that a required vault is
 * missing. Call it after the settings are loaded. Returns an exit code. */
int kl_cli_default_vault(struct kl_cli *cli);

/* ---- help.c, complete.c: help and shell completion ---- */
void kl_cli_help(FILE *out);
void kl_cli_help_group(FILE *out, const struct kl_cli_group *group);
void kl_cli_help_command(FILE *out, const struct kl_cli_command *command);
/* Returns the note that marks a required option in the help, or NULL if it is optional. The note
 * mentions --id and the default vault where they can replace the option. */
const char *kl_cli_required_note(const struct kl_cli_command *command,
                                 const struct kl_cli_use *use);
/* Returns the part of a command's usage line that follows its required options. */
const char *kl_cli_usage_tail(const struct kl_cli_command *command);
/* Returns the text to print before an example line: "kluis ", or "" for a pipeline that already
 * contains that word. */
const char *kl_cli_example_prefix(const char *line);
/* Runs the hidden command `kluis __complete`, which the shell completion scripts call. */
int kl_cli_complete(const struct kl_cli_world *world);

/* ---- query_fields.c: early validation of --query ---- */
/* Reports a usage error if a plain path in --query names a field that the command's result cannot
 * have. Call it before the command changes anything. */
int kl_cli_query_fits(struct kl_cli *cli);

/* ---- settings.c: settings and the connection to the cluster ---- */
int kl_cli_settings_load(struct kl_cli *cli);
int kl_cli_connect(struct kl_cli *cli);
/* Logs in as a service principal if KLUIS_CLIENT_ID is set and there is no token. kl_cli_connect()
 * does this for all commands except those that keep files up to date. Returns an exit code. */
int kl_cli_log_in(struct kl_cli *cli);

/* ---- verbose.c: --verbose and --debug ---- */
/* Starts logging the calls of cli->client if --verbose or --debug was given. */
void kl_cli_trace(struct kl_cli *cli);

/* ---- session.c: the session file of kluis login ---- */
/* Saves the access token together with the current endpoints. Returns an exit code. */
int kl_cli_session_write(struct kl_cli *cli, const struct kluis_login *login);
/* Deletes the session file, and sets *found to whether it existed. Returns an exit code. */
int kl_cli_session_remove(struct kl_cli *cli, bool *found);

/* ---- errors.c: error reports ---- */
/* Returns the reason, field and outcome of this thread's last library call. */
struct kl_cli_cause kl_cli_last_cause(void);
/* Returns the exit code for a status of the library. */
int kl_cli_exit_of(enum kluis_status status);
/* Prints the error of a failed library call and a hint on what to do. Returns the exit code. */
int kl_cli_failed(struct kl_cli *cli, enum kluis_status status);
/* Reports a failure of kluis_login() like kl_cli_failed(), but treats an unreadable credential file
 * as a local error. */
int kl_cli_login_failed(struct kl_cli *cli, enum kluis_status status);

#endif
