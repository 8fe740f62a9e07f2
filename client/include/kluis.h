/*
 * libkluis is the C client library for the secrets, keys and certificates in a kluis cluster. This
 * header declares clients and errors, and includes the kluis_*.h header of each subject.
 *
 * These rules hold for all functions unless a function's comment says otherwise:
 *
 * - Any thread may call any function. Strings are UTF-8 and NUL-terminated.
 * - A client works only in the process that opened it. After fork(), calls on an inherited client
 *   return KLUIS_CLOSED at once; the child closes it and opens its own. A child that is forked
 *   inside a callback must not return from it.
 * - fork() waits until the library's calls have left OpenSSL. It cannot wait for the program's own
 *   use of OpenSSL. If that began before libkluis was loaded with dlopen(), it includes the end of
 *   a thread that has made calls.
 * - An open client has two threads, and one more for each host name that it is resolving. They
 *   block all signals except faults. The library installs no signal handler.
 * - Arguments are borrowed only until the function returns. Outputs are written only on KLUIS_OK.
 * - The caller owns each result. Everything that a result points to is freed with it.
 * - timeout_ms covers the whole call, including retries. 0 means the client's default, and the
 *   maximum is 60,000. A read that the nodes refuse until then returns the last refusal, or
 *   KLUIS_TIMEOUT if a node had time to answer but did not.
 * - Reads are linearizable unless kluis_options.read or kluis_call_options.read says otherwise,
 *   or the cache (kluis_cache.h) or an emergency read (kluis_emergency_seen()) answers them.
 * - A write carries a request id, so it is applied at most once however often it is retried. After
 *   KLUIS_TIMEOUT, it may or may not have been applied; see kluis_last_outcome_unknown().
 * - Paging: page_size is 1 to 100, or 0 for 25. Pass NULL as the token for the first page, then
 *   each page's `next` until that is NULL. A page may be short or empty and still have a successor.
 * - Besides the errors that it names, any call may return KLUIS_UNAVAILABLE, KLUIS_TIMEOUT,
 *   KLUIS_UNAUTHENTICATED, KLUIS_FORBIDDEN, KLUIS_INVALID_ARGUMENT, KLUIS_TOO_LARGE,
 *   KLUIS_EXHAUSTED, KLUIS_SEALED or KLUIS_NO_MEMORY. A write may return KLUIS_NO_SPACE, and a call
 *   that names a vault KLUIS_VAULT_NOT_FOUND. Treat every status but KLUIS_OK as a failure.
 * - The key and the secret of a certificate can be read and used. Changing, deleting, recovering,
 *   purging or backing up one of them alone returns KLUIS_NOT_ALLOWED.
 * - A purge that lacks approvals returns KLUIS_NOT_ALLOWED with the reason "PURGE_NEEDS_APPROVAL".
 *   The request is recorded, and the purge happens once enough other principals have made it too.
 * - A cluster that is older than the library may answer KLUIS_QUORUM or KLUIS_UNIMPLEMENTED, or
 *   ignore a setting. deploy/docs/upgrading.md in the manual lists these cases.
 */
#ifndef KLUIS_H
#define KLUIS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define KLUIS_API __attribute__((visibility("default")))

/* The result of a call. Names and numbers match the server's common/status.def. */
enum kluis_status {
    KLUIS_OK = 0,
    KLUIS_INVALID_ARGUMENT = 1,
    KLUIS_TOO_LARGE = 2,
    KLUIS_NOT_FOUND = 3,
    KLUIS_VAULT_NOT_FOUND = 4,
    KLUIS_ALREADY_EXISTS = 5,
    KLUIS_DELETED = 6,
    KLUIS_VAULT_DELETED = 7,
    KLUIS_PURGE_PROTECTED = 8,
    KLUIS_DISABLED = 9,
    KLUIS_FORBIDDEN = 10,
    KLUIS_UNAUTHENTICATED = 11,
    KLUIS_EXHAUSTED = 12,
    KLUIS_NO_SPACE = 13,
    KLUIS_UNAVAILABLE = 14,
    KLUIS_NOT_LEADER = 15,
    KLUIS_SEALED = 16,
    KLUIS_TIMEOUT = 17,
    KLUIS_EXPIRED = 18,
    KLUIS_CANCELLED = 19,
    KLUIS_UNIMPLEMENTED = 20,
    KLUIS_FIXED = 21,
    KLUIS_BLOB_MALFORMED = 22,
    KLUIS_BLOB_FORMAT = 23,
    KLUIS_BLOB_TRUNCATED = 24,
    KLUIS_BLOB_TAMPERED = 25,
    KLUIS_BLOB_SUBSCRIPTION = 26,
    KLUIS_BLOB_GEOGRAPHY = 27,
    KLUIS_BLOB_KIND = 28,
    KLUIS_CHANGED = 29,
    KLUIS_NO_MEMORY = 30,
    KLUIS_CRYPTO = 31,
    KLUIS_CORRUPT = 32,
    KLUIS_IO = 33,
    KLUIS_PROTOCOL = 34,
    KLUIS_CLOSED = 35,
    KLUIS_INTERNAL = 36,
    KLUIS_TOO_OLD = 37,
    KLUIS_QUORUM = 38,
    KLUIS_NOT_ALLOWED = 39,
    KLUIS_CONDITION_FAILED = 40,
};

/* Returns the name of a status, such as "NOT_FOUND", as a static string. */
KLUIS_API const char *kluis_status_name(enum kluis_status status);

/* Returns a short description of a status for people, as a static string. */
KLUIS_API const char *kluis_status_text(enum kluis_status status);

/*
 * Returns the message of this thread's last call, or "" if it succeeded. The message is for people
 * and may change between releases. This function and the next three never block, and their results
 * stay valid until the thread's next call. Inside a callback, they describe the completed call.
 * They do not describe kluis_open(), kluis_open_default() or kluis_settings_load(), which write
 * their message to `err`.
 */
KLUIS_API const char *kluis_last_error(void);
/* Returns the stable reason code of this thread's last call, such as "VERSION_NOT_FOUND", or "" if
 * it succeeded. Without a more specific code, it is the name of the status. Newer nodes may send
 * codes that this release does not list; fall back on the status for those. */
KLUIS_API const char *kluis_last_reason(void);
/* Returns the argument or request field that made this thread's last call fail, or "". */
KLUIS_API const char *kluis_last_field(void);
/* Returns true if this thread's last call was a write that failed but may still have been applied,
 * for example because the reply was lost. Read the object before you repeat such a write. */
KLUIS_API bool kluis_last_outcome_unknown(void);

/* ---------------------------------------------------------------- client */

struct kluis_client;

/*
 * The consistency of a read. Writes ignore this and are always linearizable.
 *
 *   LINEARIZABLE  The read sees every write that was acknowledged before the call began. A
 *                 majority first confirms the leader, unless the cluster sets read_leases.
 *   QUORUM        Like LINEARIZABLE, but a majority always confirms the leader. The read never
 *                 uses a lease, a cache or an emergency read.
 *   STALE         Any replica serves the read, even without a leader; kluis_last_served() gives
 *                 the maximum age of its data. Replicas older than max_age_ms are skipped. If all
 *                 are, the call ends at its deadline with KLUIS_TOO_OLD.
 */
enum kluis_consistency {
    KLUIS_READ_DEFAULT = 0, /* the client's setting, which defaults to linearizable */
    KLUIS_READ_LINEARIZABLE = 1,
    KLUIS_READ_QUORUM = 2,
    KLUIS_READ_STALE = 3,
};
struct kluis_read {
    enum kluis_consistency consistency;
    uint32_t max_age_ms; /* only with KLUIS_READ_STALE; 0 = any age */
};

struct kluis_options {
    const char *const *endpoints; /* "host:port" of one or more nodes */
    size_t endpoints_n;
    const char *ca_file; /* PEM file of the cluster's CA; may be replaced later */
    const char *token;   /* bearer token; copied, wiped on close */
    uint32_t timeout_ms; /* default timeout of a call; 0 = 30,000 */
    /* Disables retries, and implies `brief`. A call still logs in again if its token is refused,
     * and a login still goes to the leader, but the call fails if that login fails. The
     * client never asks for forwarding, and accepts the first emergency read that is offered. */
    bool no_wait;
    struct kluis_read read; /* the default consistency of reads */
    /* Set this in programs that make only a few calls. By default, the client periodically
     * discovers the cluster's nodes and keeps a connection to each region open for fast
     * failover. */
    bool brief;
};

/* Opens a client: reads the CA file and starts the client's threads, without waiting for a
 * connection. Close *out with kluis_close(). On failure, returns KLUIS_INVALID_ARGUMENT,
 * KLUIS_IO, KLUIS_CRYPTO or KLUIS_NO_MEMORY, and writes a message to err, which may be NULL. */
KLUIS_API enum kluis_status kluis_open(const struct kluis_options *options,
                                       struct kluis_client **out, char *err, size_t err_len);

/*
 * Opens a client with the settings of the kluis command. If `options` is NULL or lacks the
 * endpoints, CA or token, they come from the environment, or else from the profile. An existing
 * profile is always read.
 *
 *   variable          profile key  meaning
 *   KLUIS_ENDPOINT    endpoint     "host:port" of any nodes, separated by commas or blanks
 *   KLUIS_CA_FILE     ca_file      the PEM file of the cluster's CA
 *   KLUIS_TOKEN                    a bearer token; overrides a token file
 *   KLUIS_TOKEN_FILE  token_file   a file that holds the token
 *   KLUIS_CLIENT_ID                a service that logs in on the first call; overrides the profile
 *   KLUIS_PROFILE                  the profile (KEY = VALUE lines); default ~/.config/kluis/profile
 *
 * KLUIS_CLIENT_ID needs KLUIS_CLIENT_SECRET, KLUIS_CLIENT_SECRET_FILE or
 * KLUIS_CLIENT_CERTIFICATE_FILE. Without any credentials, the session that `kluis login` saved for
 * these endpoints is used. A leading "~/" in a path means $HOME, and "-" as the token file or
 * profile means standard input.
 *
 * A cluster's env file sets KLUIS_TOKEN_FALLBACK to the value of KLUIS_TOKEN_FILE. While the two
 * are equal, that token file is used only if KLUIS_CLIENT_ID is not set and no session is saved,
 * not even one that has expired or is for other endpoints.
 *
 * The client follows later changes of the CA, token, session, secret and certificate files. The
 * profile, standard input and pipes are read once.
 *
 * Blocks only to read files. As with getenv(), no other thread may change the environment
 * meanwhile. Fails as kluis_open() does, or with KLUIS_TOO_LARGE for an oversized file. On success,
 * `err` is "" or a warning, for example that other users can read the token file.
 */
KLUIS_API enum kluis_status kluis_open_default(const struct kluis_options *options,
                                               struct kluis_client **out, char *err,
                                               size_t err_len);

/* The settings that kluis_open_default() would use, for programs that combine them with their own.
 * Later releases may append members. */
struct kluis_settings {
    const char *const *endpoints; /* endpoints_n is 0 if none is configured. */
    size_t endpoints_n;
    const char *ca_file; /* This and the following are NULL if not configured. */
    const char *token;
    const char *output;  /* the kluis command's output format, from the profile */
    const char *warning; /* a warning to show to the user */
    /* A service's credentials for kluis_login(), used instead of a token. */
    const char *client_id, *client_secret, *client_certificate_file;
    /* The user name from `kluis login`. If `token` is NULL, that login was for other endpoints. */
    const char *session;
    const char *vault; /* the default vault: KLUIS_VAULT, or vault in the profile */
    /* The user name of an unexpired login for these endpoints that other credentials override. */
    const char *unused_login;
    const char *profile_token_file; /* token_file in the profile, even if it is not used */
    bool token_file_is_fallback;    /* KLUIS_TOKEN_FILE is set, and yields to a login. */
    bool login_expired,
        login_elsewhere; /* Always false: a saved login never yields to that file. */
};
/* Returns the value of an environment variable, or NULL if it is not set. The string must stay
 * valid until kluis_settings_load() returns. A program can return its own options here to give them
 * precedence. */
typedef const char *(*kluis_env_fn)(void *ctx, const char *name);

/* Loads the settings that kluis_open_default() would use. If env is NULL, the process
 * environment is used and empty variables count as unset. Blocks only to read files. Free *out
 * with kluis_settings_free(). On failure, returns KLUIS_INVALID_ARGUMENT, KLUIS_IO,
 * KLUIS_TOO_LARGE or KLUIS_NO_MEMORY, and writes a message to err, which may be NULL. */
KLUIS_API enum kluis_status kluis_settings_load(kluis_env_fn env, void *ctx,
                                                struct kluis_settings **out, char *err,
                                                size_t err_len);

/* Wipes and frees the result of kluis_settings_load(). Accepts NULL. */
KLUIS_API void kluis_settings_free(struct kluis_settings *settings);

/* Ends the calls in progress with KLUIS_CANCELLED, waits for their callbacks and frees the client.
 * A function that another thread is running with this client is cancelled too. It may return after
 * kluis_close(), and then frees the client. Only callbacks may start a function meanwhile. After
 * kluis_loop_fd(), it runs the pending callbacks itself, on the calling thread. No thread or
 * descriptor stays behind. In a child process, it only wipes and frees the inherited copy. Accepts
 * NULL. Must not be called from a callback. If the process cannot load libgcc_s.so.1, as in a
 * chroot, it waits until a name lookup in progress has ended. */
KLUIS_API void kluis_close(struct kluis_client *client);

/* Remains for existing programs; use kluis_call_options.read or kluis_options.read instead. Sets
 * the read consistency for this thread's next call that takes no struct kluis_call_options, even if
 * that is not the intended read. NULL withdraws the setting. Never blocks. Returns
 * KLUIS_INVALID_ARGUMENT for an unknown consistency, or for a maximum age without
 * KLUIS_READ_STALE. */
KLUIS_API enum kluis_status kluis_read_next(const struct kluis_read *read);

/* Describes the node that served a call and how fresh its data was. */
struct kluis_served {
    uint64_t node_id; /* 0 = no call has succeeded yet */
    char region[65];
    /* The call was a KLUIS_READ_STALE read, or an emergency read answered it, or the cache did so
     * during an outage. */
    bool stale;
    uint64_t
        age_ms; /* The read saw every write acknowledged more than this long ago; 0 unless stale. */
};

/* Reports which node served this thread's last successful call. Inside a callback, it describes
 * the completed call. Always writes *out and never blocks. */
KLUIS_API void kluis_last_served(struct kluis_served *out);

/*
 * Returns true if an emergency read has answered a call of this client, on any thread, since the
 * last kluis_emergency_forget(). Such an answer comes from a node without a leader, in a cluster
 * whose operator allows that. Sets *age_ms so that all those answers include every write that was
 * acknowledged longer ago. Logins, events and the status of nodes do not count. Never blocks.
 */
KLUIS_API bool kluis_emergency_seen(struct kluis_client *client, uint64_t *age_ms);

/* Makes kluis_emergency_seen() return false until the next emergency read. Never blocks. */
KLUIS_API void kluis_emergency_forget(struct kluis_client *client);

/* Makes the client's writes fail with KLUIS_UNAVAILABLE while kluis_emergency_seen() is true,
 * because a write that is based on old data could undo newer changes. Never blocks. */
KLUIS_API void kluis_emergency_guard_writes(struct kluis_client *client);

/* ---------------------------------------------------------------- values */

struct kluis_tag {
    const char *key;
    const char *value;
};

struct kluis_blob {
    uint8_t *data;
    size_t len;
    uint32_t version_count;
    /*
     * The cluster's recovery file, with all backup keys. From feature level 20 on, `data` carries
     * its own key and does not need it. Its length is 0 if the node runs an earlier release.
     */
    uint8_t *recovery_file;
    size_t recovery_file_len;
    bool key_saved; /* The backup carries its key, or the cluster knows of an outside copy. */
    /* The certificate has a signing request with a key of its own, which `data` lacks. */
    bool request_left_out;
};

/* Wipes and frees the backup of an object. Accepts NULL. */
KLUIS_API void kluis_blob_free(struct kluis_blob *blob);

/* ---------------------------------------------------------------- raw RPC calls */

/* Calls any RPC method with a packed protobuf request (see proto/). Set `write` for a method
 * that changes state; all its attempts then carry the same request id. `node` is NULL to follow
 * the leader, "host:port" to use only that node, or a comma-separated list of the only nodes to
 * try until one of them is the leader. Free *response with kluis_bytes_free(). Blocks for up to
 * timeout_ms. */
KLUIS_API enum kluis_status kluis_call(struct kluis_client *client, const char *method,
                                       const void *request, size_t request_len, bool write,
                                       const char *node, uint32_t timeout_ms, uint8_t **response,
                                       size_t *response_len);

/* Wipes and frees the len bytes returned by kluis_call() or kluis_random(). Accepts NULL. */
KLUIS_API void kluis_bytes_free(uint8_t *bytes, size_t len);

/* Returns the version of the library, such as "0.17.0", as a static string. */
KLUIS_API const char *kluis_version(void);

#ifdef __cplusplus
}
#endif

/* Each group of headers uses the types of the groups above it. */
#include "kluis_keys.h"
#include "kluis_secrets.h"
#include "kluis_vaults.h"

#include "kluis_certificates.h"
#include "kluis_issuers.h"

#include "kluis_access.h" /* logging in, roles, access policies */
#include "kluis_backup.h" /* backups of whole vaults */
#include "kluis_cache.h"  /* the cache of secrets */
#include "kluis_crl.h"    /* revoking certificates */
#include "kluis_events.h" /* the event feed of a vault */
#include "kluis_extras.h" /* more settings for certificates and imports */
#include "kluis_hsm.h"    /* keys in a hardware security module */
#include "kluis_loop.h"   /* running callbacks in an event loop */
#include "kluis_options.h"
#include "kluis_trace.h"    /* callbacks that trace calls and report outages */
#include "kluis_versions.h" /* deleting and recovering single versions */
#include "kluis_webhooks.h" /* posting the events of a vault to a URL */
#endif
