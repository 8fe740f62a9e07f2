/*
 * Declares `kluis agent`, which keeps files up to date, and the parts that it consists of.
 *
 * A function that returns an exit code has already printed the error. Errors never contain a secret
 * value. Unless a comment says otherwise, memory is freed when the command ends.
 *
 * A group whose template, owner or path is unusable is retried, and ends the agent at its start
 * only if no other group is left. A slow reload command holds up its own group, and the others for
 * at most 5 s, except with --once. SIGHUP reads all secrets and templates again, except for a
 * template from a pipe. A signal waits for the call in progress, at most until its timeout.
 *
 * An emergency read replaces a file only if its data was current when the file was last written or
 * confirmed. A certificate outside its validity is written, with a warning, only if the files do
 * not exist or hold an invalid one too. Otherwise it is installed once it is valid.
 */
#ifndef KL_CLI_AGENT_H
#define KL_CLI_AGENT_H

#include "client/cli/agent/watch.h"
#include "client/cli/bulk/items.h"

#include <sys/stat.h>

enum kl_agent_source {
    KL_AGENT_TEMPLATE,
    KL_AGENT_SECRET,
    KL_AGENT_KEY,      /* the private key of a certificate */
    KL_AGENT_CHAIN,    /* a certificate, followed by its issuers */
    KL_AGENT_BUNDLE,   /* the key, followed by the chain */
    KL_AGENT_PFX,      /* the key and the chain as PKCS#12 */
    KL_AGENT_IDENTITY, /* the variables of the managed identity endpoint */
};

struct kl_agent_file {
    struct kl_agent_file *next;
    const char *path;
    struct kl_cli_access access; /* Its user and group are set by kl_agent_prepare(). */
    const char *owner;           /* as configured, or NULL */
    const char *place;           /* the entry, for messages */
    bool prepared;
    enum kl_agent_source source;
    const char *template_path;
    bool can_reread;             /* The template is a regular file, and not a pipe. */
    struct kl_cli_block *memory; /* holds a template's text and the strings of its items; owned */
    const char *text;            /* the template, or the variables of the managed identity */
    const char *member;          /* the member of a JSON secret to write, or NULL */
    bool base64;                 /* The secret or its member is decoded. */
    struct kl_cli_items items;   /* the secrets that the content needs; owned */
    struct kl_bytes content;     /* valid during one update */
    /* Why the certificate in `content` is not valid now, or NULL; valid during one update. */
    const char *untimely;
    const char *chain_untimely; /* The same for its whole chain. */
};

/* What to do after a change: run a command, send a signal, or nothing. */
struct kl_agent_reload {
    char **command; /* NULL-terminated, or NULL */
    int signal;     /* 0 for none */
    const char *pid_file;
};

/* Related files, which are replaced together and have one reload. */
struct kl_agent_group {
    struct kl_agent_group *next;
    struct kl_agent_file *files;
    struct kl_agent_reload reload;
    struct kl_cli_task task;
    uint64_t current_ms; /* The Unix time of the last update without an emergency read, or 0. */
    /* If the content comes from emergency reads, the Unix time up to which it is current; else 0. */
    uint64_t emergency_ms;
    bool usable;  /* The files have been in a state that programs can use. */
    bool updated; /* The files have just been brought up to date, and the reload comes next. */
    bool delayed; /* The random delay of the pending reload has begun. */
    uint64_t reload_ms;  /* the end of that delay, by kl_cli_now_ms(); 0 if it is not awaited */
    pid_t command;       /* the reload command that is running, or 0 */
    uint64_t command_ms; /* the time at which that command is killed */
};

struct kl_agent_config {
    const char *folder; /* the working directory of reload commands */
    uint64_t refresh_ms;
    uint64_t reload_delay_ms; /* the longest random delay of a reload */
    struct kl_agent_group *groups;
    struct kl_agent_file *identity; /* the file of the managed identity, or NULL */
    uint16_t identity_port;
};

/* ---- agent.c ---- */
/* Runs kluis template --watch. */
int kl_cli_template_watch(struct kl_cli *cli);

/* ---- config.c ---- */
/* Fills a zeroed configuration from a file. Call kl_agent_config_done()
 * also after a failure. */
int kl_agent_config_read(struct kl_cli *cli, const char *path, struct kl_agent_config *config);
/* Does the same from the options of kluis template --watch. */
int kl_agent_config_of_options(struct kl_cli *cli, struct kl_agent_config *config);
void kl_agent_config_done(struct kl_cli *cli, struct kl_agent_config *config);
/* Checks the paths, looks up the owners and reads the templates of those files of the group for
 * which that has not succeeded yet. Sets *changed if it has read a template. */
int kl_agent_prepare(struct kl_cli *cli, struct kl_agent_group *group, bool *changed);
/* Reads all templates again, and sets *changed if one differs. A template that cannot be used keeps
 * its earlier text. */
int kl_agent_reread(struct kl_cli *cli, struct kl_agent_config *config, bool *changed);
/* Returns the forms in which the group writes the certificate of `file`, with the bit 1 << source
 * for each. `file` may belong to another group. */
unsigned kl_agent_sources_of(const struct kl_agent_group *group, const struct kl_agent_file *file);

/* ---- certificate.c ---- */
/* Sets the file's `content` and `untimely` from its secret, which belongs to a certificate object if
 * `managed` is true. Returns an error message, or NULL. */
const char *kl_agent_certificate_render(struct kl_cli *cli, struct kl_agent_file *file,
                                        bool managed);
/* Refuses a rendered group if a certificate that is not valid now would replace working files. If
 * there are none to protect, it only prints a warning. */
int kl_agent_check_dates(struct kl_cli *cli, const struct kl_agent_group *group);

/* ---- content.c ---- */
/* Reads the group's secrets, each of them once, and sets the content of all its files and the time
 * up to which that is current. */
int kl_agent_render(struct kl_cli *cli, struct kl_agent_group *group);

/* ---- install.c ---- */
struct kl_agent_found {
    struct kl_bytes content; /* followed by a NUL */
    struct stat st;
};
/* Reads up to `max` bytes of a file without waiting for a writer. Returns false and sets errno on
 * failure, which is EACCES for another user's symbolic link. */
bool kl_agent_read(struct kl_cli *cli, const char *path, size_t max, struct kl_agent_found *out);
/* Replaces the group's files that differ from their content, owner or mode. If one of them cannot
 * be written, or may be newer than content from emergency reads, all keep their content. A new content
 * is recorded on disk as needing a reload. */
int kl_agent_install(struct kl_cli *cli, const struct kl_agent_group *group);
/* Removes the temporary files that a killed agent has left beside the group's files. */
void kl_agent_remove_leftovers(struct kl_cli *cli, const struct kl_agent_group *group);
/* Returns true if all files of the group exist, and no replacement may have been interrupted. */
bool kl_agent_is_installed(struct kl_cli *cli, const struct kl_agent_group *group);
/* Returns true if a file has changed since the group's last successful reload. */
bool kl_agent_needs_reload(struct kl_cli *cli, const struct kl_agent_group *group);
/* Records that the group's reload has succeeded. */
int kl_agent_reloaded(struct kl_cli *cli, const struct kl_agent_group *group);

/* ---- pid_file.c ---- */
/* Returns true for root and the agent's own user. */
bool kl_agent_is_trusted(uid_t user);
/* Sends the reload's signal to the process in its pid file, if that is still the same process. */
int kl_agent_signal(struct kl_cli *cli, const struct kl_agent_reload *reload);

#endif
