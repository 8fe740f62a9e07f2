/*
 * Declares the parts of `kluis vault rollback` and `kluis secret rollback`. A rollback uses only
 * ordinary calls: it reads the event feed and the lists (history.c), decides what each object needs
 * (plan.c), and then recovers and writes (apply.c). The plan holds version ids, never values.
 * The "target" is the version that was current at the requested time.
 */
#ifndef KL_CLI_ROLLBACK_H
#define KL_CLI_ROLLBACK_H

#include "client/cli/objects/object.h"

enum { KL_ROLLBACK_OBJECTS_MAX = 1000000 };
/* After one of these signals, a rollback finishes its calls in flight and reports its results. */
#define KL_ROLLBACK_SIGNALS SIGINT, SIGTERM, SIGHUP

/* The order is that of KL_OBJECT_RPCS(). */
enum kl_rollback_kind {
    KL_ROLLBACK_SECRET,
    KL_ROLLBACK_KEY,
    KL_ROLLBACK_CERTIFICATE,
    KL_ROLLBACK_KINDS
};
extern const char *const kl_rollback_kinds[KL_ROLLBACK_KINDS];

/* Why an object does not return to its earlier state. report.c explains each reason. */
enum kl_rollback_reason {
    KL_ROLLBACK_NO_REASON,
    KL_ROLLBACK_CREATED,
    KL_ROLLBACK_ALREADY_DELETED,
    /* The reasons from here on make the rollback partial. */
    KL_ROLLBACK_PURGED,
    KL_ROLLBACK_RESTORED,
    KL_ROLLBACK_VERSION_DELETED,
    KL_ROLLBACK_VERSION_UNKNOWN,
    KL_ROLLBACK_OTHER_VERSION_DELETED,
    KL_ROLLBACK_OTHER_VERSION_CHANGED,
    KL_ROLLBACK_SAME_CONTENT,
    KL_ROLLBACK_DISABLED,
    KL_ROLLBACK_ATTRIBUTES_CHANGED,
    KL_ROLLBACK_NEWER_VERSION,
    KL_ROLLBACK_REVOKED,
    KL_ROLLBACK_CHANGED,
    KL_ROLLBACK_REASONS
};

struct kl_rollback_version {
    char id[KL_ID_HEX_LEN + 1]; /* "" = none, or not known */
    bool enabled;
    uint64_t created_ms, updated_ms;
};

struct kl_rollback_object {
    const char *name;
    enum kl_rollback_kind kind;

    /* The event feed gives the state at the requested time, and the changes since. */
    enum { KL_WAS_UNKNOWN, KL_WAS_ABSENT, KL_WAS_DELETED, KL_WAS_LIVE } was;
    struct {
        bool changed, purged, restored, revoked, version_deleted, version_purged;
        unsigned versions_missing; /* The deletions of versions, less the recoveries. */
    } since;

    /* The lists give the present state. */
    struct kl_rollback_version current;
    uint64_t first_created_ms; /* 0 = the object is not from a list */
    uint64_t deleted_ms;

    /* The plan. The id of the target may be known before its attributes are. */
    struct kl_rollback_version target;
    bool recover, revert;
    enum kl_rollback_reason reason;

    /* leftovers.c finds the changes that stay. */
    uint64_t kept_ms;    /* The last change shortly before the requested time, or 0. */
    bool versions_noted; /* kl_rollback_note_version() has seen every version. */
    char changed_id[KL_ID_HEX_LEN + 1]; /* An older version that was changed since, or "". */

    /* The outcome. */
    bool recovered, outcome_unknown;
    enum kluis_status status;
    struct kl_rollback_version written;
};

struct kl_rollback {
    struct kl_cli *cli;
    const char *vault;
    const char *secret;   /* The name for `secret rollback`; NULL for a whole vault. */
    uint64_t to_ms;       /* A change in this very millisecond is kept. */
    uint64_t now_ms;      /* The cluster time, or an estimate if the event feed cannot be read. */
    uint64_t feed_ms;     /* The event feed has every change after this time. */
    bool complete;        /* No gap in the feed, unlisted kind or clock can hide a change. */
    const char *position; /* How far the feed has been read, or NULL. */
    json_t *warnings;
    struct kl_rollback_object *objects;
    size_t n, cap;

    bool applying;
    sigset_t signals; /* While `applying`, these are blocked, and a pending one stops the work. */
    bool stopped;     /* A signal or an outage has ended the work early. */
    /* The failure to report. Its message and cause are in `cli`. */
    enum kluis_status status;
};

/* ---- history.c; int results are exit codes ---- */
/* Reads --to with the cluster's clock, checks it, and collects the vault's objects. */
int kl_rollback_read_vault(struct kl_rollback *r);
/* Collects the one object of `secret rollback`. */
int kl_rollback_read_secret(struct kl_rollback *r);
/* Skips each secret that has lost a version since the feed was read, because the search for its
 * target may have found an older one. */
int kl_rollback_check_versions(struct kl_rollback *r);
struct kl_rollback_version kl_rollback_version_of(const struct kluis_secret *secret);

/* ---- workers.c ---- */
/* Makes blocking calls for one object. It runs on any thread, and may change only that object. */
typedef enum kluis_status (*kl_rollback_step)(const struct kl_rollback *r,
                                              struct kl_rollback_object *o);
/* Runs a step for all objects that have not failed, many at a time. `what` labels the progress. */
void kl_rollback_each(struct kl_rollback *r, const char *what, kl_rollback_step step);

/* ---- plan.c ---- */
/* Decides what each object of a vault needs, and drops those that need no further look. */
void kl_rollback_decide(struct kl_rollback *r);
/* Finds the target of a live secret, or clears o->revert and sets the reason. */
enum kluis_status kl_rollback_find_target(const struct kl_rollback *r,
                                          struct kl_rollback_object *o);

/* ---- leftovers.c ---- */
/* Updates o->kept_ms with the time of a change. */
void kl_rollback_note_change(const struct kl_rollback *r, struct kl_rollback_object *o,
                             uint64_t ms);
/* Returns true if an object without a reason may have older versions, and they can be listed. */
bool kl_rollback_has_older_versions(const struct kl_rollback *r,
                                    const struct kl_rollback_object *o);
/* Gives the object a reason if this version existed at the requested time, and was changed since. */
void kl_rollback_note_version(const struct kl_rollback *r, struct kl_rollback_object *o,
                              const char *id, uint64_t created_ms, uint64_t updated_ms);
/* Notes all versions of the object, unless that was done or is not needed. */
enum kluis_status kl_rollback_check_older(const struct kl_rollback *r,
                                          struct kl_rollback_object *o);
/* Warns if the user has probably meant to undo the last change before the requested time too. */
void kl_rollback_check_time(struct kl_rollback *r);

/* ---- apply.c: the steps, in the order in which they run ---- */
enum kluis_status kl_rollback_prepare(const struct kl_rollback *r, struct kl_rollback_object *o);
enum kluis_status kl_rollback_recover(const struct kl_rollback *r, struct kl_rollback_object *o);
enum kluis_status kl_rollback_revert(const struct kl_rollback *r, struct kl_rollback_object *o);

/* ---- report.c ---- */
/* Prints a summary of the plan on standard error, for a rollback that does not ask. */
void kl_rollback_announce(const struct kl_rollback *r);
/* Prints the plan for a person, or the results once they exist. */
void kl_rollback_show(struct kl_rollback *r, FILE *out, bool every_object);
/* Prints the command's result and its errors, and returns its exit code. */
int kl_rollback_report(struct kl_rollback *r);

#endif
