/*
 * Declares the parts of kluis migrate. A source (azure.c, kv.c) lists objects and their versions.
 * run.c hands the objects to worker threads, and copy.c brings one object of the target up to date.
 *
 * The only record of progress is a tag on each copied version, so a run can end at any moment:
 *
 *   migrated-from = ORIGIN ID SERIAL CHECKSUM
 *
 * ORIGIN names the source object, and ID its version. SERIAL counts the versions that migrations
 * wrote; a repeated one shows that another writer inherited the tag. CHECKSUM covers the attributes
 * as they were written, and shows a later change in the target. Nothing in the tag depends on the
 * value, because principals that may only list secrets can read tags.
 *
 * A function that returns bool has called kl_migrate_fail() or kl_migrate_stop() if it returns
 * false. Strings and arrays come from the worker's `cli` and last until its next object.
 *
 * The final comparison lists the source again. It compares the value and attributes of each
 * readable version, and certificates by thumbprint and policy. A dry run cannot foresee a full
 * disk, or a key and chain that are too large together. It checks a policy as for a new
 * certificate, so it also refuses a malformed name that the real run accepts because the
 * certificate has it.
 */
#ifndef KL_CLI_MIGRATE_H
#define KL_CLI_MIGRATE_H

#include "client/cli/util/util.h"
#include "common/fetch/fetch.h"

#include <pthread.h>
#include <sys/stat.h>

#define KL_MIGRATE_TAG "migrated-from"
#define KL_MIGRATE_NO_TOKEN                                                                        \
    "the source needs a token; give --from-token-file, or set VAULT_TOKEN to the token alone"

enum {
    KL_MIGRATE_OBJECTS_MAX = 1000000,
    KL_MIGRATE_WHY_LEN = 1536,
    KL_MIGRATE_TOKEN_MAX = 32768,
    KL_MIGRATE_CA_MAX = 4 << 20,
    KL_MIGRATE_HEADERS_MAX = 35,
    KL_MIGRATE_THUMBPRINT_LEN = 20,
};

enum kl_migrate_kind {
    KL_MIGRATE_SECRET,
    KL_MIGRATE_CERTIFICATE,
    KL_MIGRATE_KEY,
    KL_MIGRATE_FOLDER
};

enum kl_migrate_result {
    KL_MIGRATE_NOT_TRIED,
    KL_MIGRATE_CREATED,
    KL_MIGRATE_UPDATED,
    KL_MIGRATE_UNCHANGED,
    KL_MIGRATE_UNREADABLE,
    KL_MIGRATE_ONLY_IN_TARGET,
    KL_MIGRATE_CONFLICT,
    KL_MIGRATE_DIFFERS,
    KL_MIGRATE_FAILED,
    KL_MIGRATE_RESULTS_N
};

struct kl_migrate_object {
    enum kl_migrate_kind kind;
    const char *path; /* The source's name for the object. */
    const char *name; /* The name in the target vault, or "" if the object is not copied. */
    enum kl_migrate_result result;
    int code;             /* The exit code that the result calls for. */
    size_t written;       /* The number of versions that this run wrote. */
    size_t left_out;      /* The number of source versions that the target lacks. */
    size_t disabled;      /* The number of copies that this run disabled for lack of an original. */
    bool incomplete;      /* The detail names something in which the target differs. */
    struct kl_buf detail; /* Sentences for the user, separated by semicolons. */
    json_t
        *refused; /* Maps each old version that the target refused to store to why, or is NULL. */
};

/* A version in the source or in the target. */
struct kl_migrate_version {
    const char *key; /* The version as its own service's API names it. */
    /* The ID of the tag, without blanks. It is NULL in a target version of another origin. */
    const char *id;
    uint64_t order; /* A later version has a higher or equal number. */
    bool enabled;
    uint64_t not_before_s, expires_s;
    const char *content_type;
    struct kluis_tag *tags; /* The tags without KL_MIGRATE_TAG. */
    size_t tags_n;
    /* Only for certificates. The dates of the validity are 0 if they are not known. */
    uint8_t thumbprint[KL_MIGRATE_THUMBPRINT_LEN];
    uint64_t valid_from_s, valid_until_s;
    bool accepted; /* The target has checked the file, and would import it. */
    /* After a read, either the value is set or `unreadable` says why there is none. */
    struct kl_bytes value;
    const char *unreadable;
    bool removed; /* It is unreadable because its owner has deleted it, so no copy is expected. */
    /* Only in the source: the newest copy in the target, or NULL. */
    struct kl_migrate_version *copy;
    /* Only in the target: the source version, or NULL, and the facts from the tag. */
    struct kl_migrate_version *original;
    uint64_t serial;
    bool edited, tagged;
};

struct kl_migrate_versions {
    struct kl_migrate_version *at; /* Oldest first; the last one is the current version. */
    size_t n, room;
};

struct kl_migrate_worker;
struct kl_migrate_source {
    const char *token_header; /* The text that precedes the token in a request header. */
    size_t json_flags;
    /* Adds every object with kl_migrate_add(). */
    bool (*list)(struct kl_migrate_worker *w);
    /* Lists the versions of w->object. */
    bool (*versions)(struct kl_migrate_worker *w, struct kl_migrate_versions *out);
    /* Sets the value of a version of w->object, or the reason why it is unreadable. */
    bool (*read)(struct kl_migrate_worker *w, struct kl_migrate_version *version);
    /* Returns the policy of a certificate as JSON text. It is NULL in a source without any. */
    bool (*policy)(struct kl_migrate_worker *w, const char **out);
    /* Gets a new token with kl_migrate_set_token(). It is NULL if the token was given. */
    bool (*log_in)(struct kl_migrate_worker *w);
    /* Keeps the token from expiring, on a thread of its own, until the run ends. May be NULL. */
    void (*keep_token)(struct kl_migrate_worker *w);
};

struct kl_migrate {
    struct kl_cli *cli;
    struct kl_migrate_source source;
    const char *from; /* The source's URL without a final slash. */
    struct kl_url url;
    const char *ca;
    struct kl_fetch_route route;
    bool follows_redirects;
    const char *headers[KL_MIGRATE_HEADERS_MAX]; /* The request headers besides the token. */
    size_t headers_n;
    const char *origin; /* An object's ORIGIN is this text and its path. */
    const char *scope;  /* The path of the folder that is migrated, or "". */
    bool unversioned;   /* The source overwrites values, so only a comparison shows a change. */
    const void *state;  /* Belongs to the source. */

    struct kl_migrate_object *objects;
    size_t objects_n, objects_room;
    json_t *known; /* Has the path of each object as a key. */
    bool comparing;
    const char *unlisted; /* A folder that may exist and could not be listed, or NULL. */
    size_t renamed;       /* The number of objects whose path is not a valid name. */

    atomic_size_t next, done;
    atomic_bool stop, answered;
    atomic_bool finished;            /* No worker needs the token any more. */
    _Atomic uint64_t pause_until_us; /* No request is sent before this monotonic time. */
    pthread_mutex_t login_lock;      /* Protects the next three members. */
    struct kl_buf token;             /* The whole header line, with a NUL. */
    unsigned logins;                 /* The number of tokens so far. */
    struct stat token_stat;          /* The state of the token's file when it was last read. */
    const char *token_path;          /* That file, or NULL if it cannot be read again. */
    int stop_code; /* The thread that sets `stop` writes this and the next member. */
    char stop_why[KL_MIGRATE_WHY_LEN];
};

struct kl_migrate_worker {
    struct kl_migrate *run;
    struct kl_cli cli; /* A copy of the command's state with memory of its own. */
    struct kl_fetch_session *session;
    struct kl_migrate_object *object;
    /* The last response of the source. `json` is NULL if the body is not JSON. */
    unsigned http;
    struct kl_buf body;
    json_t *json;
    int code;
    char why[KL_MIGRATE_WHY_LEN];
    pthread_t thread;
};

/* ---- run.c ---- */
/* Runs the migration with a source that kl_migrate_open() has prepared. `start` runs first, and may
 * be NULL. Returns the exit code. */
int kl_migrate_run(struct kl_migrate *run, bool (*start)(struct kl_migrate_worker *w));
/* Adds an object unless its path is known already. `name` lacks --prefix, and is NULL for an object
 * that is only reported. Returns the new object, which is valid until the next call, or NULL. */
struct kl_migrate_object *kl_migrate_add(struct kl_migrate_worker *w, enum kl_migrate_kind kind,
                                         const char *path, const char *name);
/* Appends a sentence to the detail of an object, and marks the object as incomplete. */
void kl_migrate_note(struct kl_migrate_object *object, const char *text);
/* Appends a sentence that names no loss or difference. */
void kl_migrate_remark(struct kl_migrate_object *object, const char *text);
/* Records why the worker's object failed, with an exit code. Returns false. */
bool kl_migrate_fail(struct kl_migrate_worker *w, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Ends the whole run with the failure that the worker recorded last. Returns false. */
bool kl_migrate_stop(struct kl_migrate_worker *w);

/* ---- source.c: requests to the source ---- */
/* Prepares a run, and reads --from-ca-file. Returns an exit code, as do the next four functions.
 * Their `given_as` names the option or variable in messages. */
int kl_migrate_open(struct kl_cli *cli, struct kl_migrate *run);
/* Checks that `text` is the address of a server, and returns it without a final slash. */
int kl_migrate_address(struct kl_cli *cli, const char *given_as, const char *text, bool with_path,
                       struct kl_url *url, const char **out);
/* Reads a text file of at most `max` bytes. `what` names its content in messages. */
int kl_migrate_read_text(struct kl_cli *cli, const char *path, size_t max, const char *what,
                         const char **out);
/* Takes the source's CAs from text in PEM, or from a file. */
int kl_migrate_set_ca(struct kl_migrate *run, const char *given_as, const char *pem);
int kl_migrate_ca_file(struct kl_migrate *run, const char *given_as, const char *path);
/* Waits for a time. Returns false, without further delay, once the run has finished. */
bool kl_migrate_wait(struct kl_migrate *run, uint64_t ms);
/* Sends one request with the token, even while the workers pause: a POST of `json`, or a GET if
 * that is NULL. Returns false after a temporary failure, which it does not record. Sets *after_s to
 * the response's Retry-After. */
bool kl_migrate_send_once(struct kl_migrate_worker *w, const char *url, const char *json,
                          unsigned *after_s);
/* Sends a request, and repeats it after throttling and temporary failures. Returns true for any
 * final HTTP status, with the response in the worker. */
bool kl_migrate_send(struct kl_migrate_worker *w, struct kl_fetch request);
/* Sends a GET with the token like kl_migrate_send(), but only to the source's own host and,
 * with `follows_redirects`, to the hosts that it redirects to. */
bool kl_migrate_get(struct kl_migrate_worker *w, const char *url);
/* Records that the last response was an error or malformed. `what` completes "cannot ...". */
bool kl_migrate_refused(struct kl_migrate_worker *w, const char *what);
/* Returns a string member, or "" if it is missing or has another type. */
const char *kl_migrate_text(const json_t *object, const char *name);
/* Appends a zeroed version and returns it. It is valid until the next call. */
struct kl_migrate_version *kl_migrate_version_add(struct kl_cli *cli,
                                                  struct kl_migrate_versions *to);
/* Sorts versions by `order`, and equal ones by serial and key. */
void kl_migrate_versions_sort(struct kl_migrate_versions *versions);
/* Moves a version to the end, where the current version belongs. */
void kl_migrate_make_current(struct kl_migrate_versions *versions, size_t nth);
/* Copies the strings of a JSON object into the tags of a version, sorted by key. */
void kl_migrate_take_tags(struct kl_cli *cli, json_t *tags, struct kl_migrate_version *to);

/* ---- token.c ---- */
/* Returns true if the text can be a token: one word of printable ASCII. */
bool kl_migrate_is_token(const char *text);
/* Reads the one line of a file. Returns an exit code. */
int kl_migrate_credential(struct kl_cli *cli, const char *given_as, const char *path,
                          const char **out);
void kl_migrate_set_token(struct kl_migrate *run, const char *token);
/* Takes the token from a file, now and whenever it must be replaced. Returns an exit code. */
int kl_migrate_token_file(struct kl_migrate *run, const char *given_as, const char *path);
/* Returns the request headers, ended by NULL, and sets *login to the number of their token. */
const char *const *kl_migrate_headers(struct kl_migrate_worker *w, unsigned *login);
/* Gets a token after number `login`, unless another worker has got one. Returns false if there is
 * none, and has then ended the run only if a login failed. */
bool kl_migrate_replace_token(struct kl_migrate_worker *w, unsigned login);

/* ---- kv_connection.c ---- */
/* Prepares a run from the options and Vault's environment variables. Returns an exit code. */
int kl_migrate_kv_connect(struct kl_cli *cli, struct kl_migrate *run);
/* Renews the token whenever half of its time has passed. A failure ends only the renewals. */
void kl_migrate_kv_keep_token(struct kl_migrate_worker *w);

/* ---- kv.c ---- */
/* Finds the text of a member in a JSON object, exactly as it is written. Returns false if the text
 * is not an object with that member. */
bool kl_migrate_member(struct kl_bytes object, const char *name, struct kl_bytes *out);

/* ---- target.c: calls to the target vault ----
 * In a dry run, the functions that write change nothing, but fail where the write would fail. */
/* Checks that the vault exists and that its secrets can be listed. */
bool kl_migrate_target_check(struct kl_migrate_worker *w);
/* Reads the KL_MIGRATE_TAG `text` of a version whose attributes are set. Sets `id`, `serial` and
 * `edited` if the tag is well-formed and has this origin. */
void kl_migrate_read_tag(struct kl_cli *cli, const char *text, const char *origin,
                         struct kl_migrate_version *version);
/* Returns true if two versions have the same attributes and tags. */
bool kl_migrate_same_attributes(const struct kl_migrate_version *a,
                                const struct kl_migrate_version *b);
bool kl_migrate_same_tags(const struct kl_migrate_version *a, const struct kl_migrate_version *b);
/* Lists the versions of w->object. The list is empty if the object does not exist. */
bool kl_migrate_target_versions(struct kl_migrate_worker *w, struct kl_migrate_versions *out);
bool kl_migrate_target_read(struct kl_migrate_worker *w, struct kl_migrate_version *version);
/* Returns why the target would refuse the tags, dates or content type of a version, or NULL. */
const char *kl_migrate_target_bad_attributes(struct kl_migrate_worker *w,
                                             const struct kl_migrate_version *version);
/* Sets *why to the reason why the target would refuse a readable version, or to NULL. */
bool kl_migrate_target_would_refuse(struct kl_migrate_worker *w, struct kl_migrate_version *version,
                                    const char **why);
/* Adds a version. *head is the key of the current version, or NULL, and receives the new key. */
bool kl_migrate_target_write(struct kl_migrate_worker *w, struct kl_migrate_version *from,
                             uint64_t serial, const char **head);
/* Gives a version of the target the attributes and the id of `from`. */
bool kl_migrate_target_update(struct kl_migrate_worker *w, const struct kl_migrate_version *version,
                              const struct kl_migrate_version *from);
/* Sets *same to whether the certificate has the policy in the JSON text, and stores a policy that
 * differs unless the run is comparing. `expired` describes the certificate's current version. */
bool kl_migrate_target_policy(struct kl_migrate_worker *w, const char *text, bool expired,
                              bool *same);
/* Adds an object for each earlier copy whose original the source no longer lists. */
bool kl_migrate_target_leftovers(struct kl_migrate_worker *w);

/* ---- copy.c ---- */
/* Brings w->object up to date, or compares it if the run is comparing, and sets its result. */
void kl_migrate_copy(struct kl_migrate_worker *w);

#endif
