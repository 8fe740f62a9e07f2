/*
 * Declares the internal building blocks of the public functions: building a request, sending it and
 * converting the reply. Routing and retries are in client.h.
 */
#ifndef KL_CLIENT_REQUEST_H
#define KL_CLIENT_REQUEST_H

#include "client/include/kluis.h"
#include "client/lib/failure.h"
#include "common/alloc.h"
#include "common/buf.h"
#include "common/limits.h"
#include "common/status.h"
#include "proto/methods.h"

#include "rpc.pb-c.h"

#define KL_ROUTE_KEY_MAX (KL_VAULT_NAME_MAX + 3)

/* Describes one RPC for kl_call_start(). */
struct kl_request {
    const struct kl_method *method; /* the RPC method; the call copies it */
    char key[KL_ROUTE_KEY_MAX];     /* the key in the leader cache; "" = none */
    const char *node;               /* one or more "host:port" to use; NULL = the leader */
    uint32_t timeout_ms;            /* 0 = the method's or else the client's default */
    bool internal;                  /* The library's own request; it ignores kluis_read_next(). */
    bool login;                     /* It asks for a token, and is linearizable in every client. */
    bool waits;                     /* The node may hold the reply back until an event occurs. */
    bool calls_back;        /* `done` calls the application, so an event loop must run it. */
    bool expensive;         /* It is a key operation that followers serve too. */
    bool for_cache;         /* The cache decides whether an emergency answer was seen. */
    struct kluis_read read; /* KLUIS_READ_DEFAULT = that of the thread or the client */
    struct kl_buf payload;  /* the packed request; the call takes it over and wipes it */
};

/*
 * Receives the result of a call, exactly once, on a thread of the client. `reply` is NULL unless
 * the status is KL_OK; the callee frees it with kl_reply_free(). `failure` is borrowed and is
 * meaningful only for an error. With kl_request.calls_back, it may run in an event loop instead.
 */
typedef void (*kl_call_fn)(void *arg, enum kl_status status, Kluis__V1__Reply *reply,
                           const struct kl_failure *failure);

/* Starts a call. Always takes over request->payload. If this fails, `done` is not called. */
KL_MUST_USE enum kl_status kl_call_start(struct kluis_client *client, struct kl_request *request,
                                         kl_call_fn done, void *arg);
/* Starts a call and blocks until it ends. The caller owns *reply. Records a failure for
 * kluis_last_error(). */
KL_MUST_USE enum kl_status kl_call_wait(struct kluis_client *client, struct kl_request *request,
                                        Kluis__V1__Reply **reply);
/* Builds a vault's key for the leader cache: `kind` followed by the name in lower case. The key is
 * "" if the name is empty or too long. */
void kl_route_key(char kind, const char *vault, char key[KL_ROUTE_KEY_MAX]);

/* ---- per-thread state: client.c, read.c, options.c ---- */

/*
 * Keeps the memory of the client, which may be NULL, until the enclosing function returns. This is
 * the first line of every public function that uses a client (tests/unit/client/test_uses.sh).
 *
 * kluis_close() cancels the function's calls and refuses its later ones, but does not wait for it:
 * the function may be blocked on a file, or have been left through an exception, longjmp() or
 * pthread_cancel(). The client's threads can therefore end at any time. A function that needs them
 * checks `closing` and counts its work in `active`, both under the lock.
 */
#define KL_USE_CLIENT(client)                                                                      \
    struct kluis_client *const client_use __attribute__((cleanup(kl_client_release), unused)) =    \
        kl_client_hold(client)
struct kluis_client *kl_client_hold(struct kluis_client *client);
void kl_client_release(struct kluis_client *const *client);
/* Returns KL_CANCELLED, with a message, once kluis_close() has begun. The caller holds the lock. */
KL_MUST_USE enum kl_status kl_client_check_open(const struct kluis_client *client);

/* Records whether this thread is inside an application callback, where it must not block. */
void kl_client_in_callback(bool yes);
bool kl_client_may_block(void);
/* Converts a status to the public enum, which has the same numbers. */
static inline enum kluis_status kl_public(enum kl_status st)
{
    return (enum kluis_status)st;
}
/* Validates a read consistency. Returns KL_INVALID_ARGUMENT with a message in `err`. */
KL_MUST_USE enum kl_status kl_read_check(const struct kluis_read *read, char *err, size_t err_len);
/* Applies the setting from kluis_read_next() to the public call that is starting. */
void kl_read_begin(void);
/* Applies the options from kluis_options_next() to the public call that is starting. */
void kl_call_options_begin(void);
/* Copies a caller's struct that starts with its size, and may be shorter or longer than ours, into
 * the zeroed `to`. Fails as kluis_options_next() does. */
KL_MUST_USE enum kl_status kl_options_copy(const void *from, size_t size_min, void *to,
                                           size_t to_size);
/* Returns the options of this thread's current public call; all zero if none were set. */
const struct kluis_call_options *kl_call_options(void);
/* These name the members of struct kluis_call_options, in one mask with the KLUIS_CALL_* flags. */
#define KL_CALL_FIREWALL   (UINT64_C(1) << 60)
#define KL_CALL_IF_VERSION (UINT64_C(1) << 61)
#define KL_CALL_AUTHORITY  (UINT64_C(1) << 62)
#define KL_CALL_READ       (UINT64_C(1) << 63)
/* Replaces kl_begin() in a public call that takes its options as an argument, and leaves the
 * thread's options alone. Copies `given`, which may be NULL, to *out, which is always written.
 * Refuses every option that is not in the mask `accepted`. */
KL_MUST_USE enum kl_status kl_begin_explicit(const struct kluis_call_options *given,
                                             uint64_t accepted, struct kluis_call_options *out);
/* Returns kl_request.read for such a call: the consistency in `options`, or else the client's. */
struct kluis_read kl_read_explicit(const struct kluis_client *client,
                                   const struct kluis_call_options *options);

/* ---- message.c ---- */

/* Unpacks a message with bounded memory. Returns KL_PROTOCOL or KL_NO_MEMORY on failure. Free *out
 * with kl_pb_wipe_free(). */
KL_MUST_USE enum kl_status kl_message_unpack(const ProtobufCMessageDescriptor *type,
                                             struct kl_bytes packed, ProtobufCMessage **out);
KL_MUST_USE enum kl_status kl_message_put(const void *message, struct kl_buf *out);
void kl_reply_free(Kluis__V1__Reply *reply);
enum kl_status kl_reply_status(const Kluis__V1__Reply *reply);
/* Writes the text of a failed reply: its message, followed by each field and its limit. */
void kl_reply_text(const Kluis__V1__Reply *reply, char *out, size_t out_len);
/* Fills *out with the status, text, reason code and first field of a failed reply. */
void kl_reply_failure(const Kluis__V1__Reply *reply, struct kl_failure *out);

static inline ProtobufCBinaryData kl_pb_bytes(const void *p, size_t n)
{
    union {
        const void *in;
        void *out;
    } u = {.in = p};

    return (ProtobufCBinaryData){n, u.out};
}

/* ---- request.c ---- */

/* Every public call starts with kl_begin(), which clears the thread's error, and returns through
 * kl_finish(), which ensures that a failure has a message and a reason code. */
void kl_begin(void);
enum kluis_status kl_finish(enum kl_status st);
/* Returns KL_INVALID_ARGUMENT if the pointer is NULL, and records `what` as the offending field. */
KL_MUST_USE enum kl_status kl_require(const void *pointer, const char *what);
/* Packs a message into request->payload. Returns KL_TOO_LARGE if it exceeds max bytes. */
KL_MUST_USE enum kl_status kl_request_pack(struct kl_request *request, const void *message,
                                           size_t max);
/* Makes a blocking call and unpacks the reply's payload. Free *response with kl_pb_wipe_free(). */
KL_MUST_USE enum kl_status kl_request_run(struct kluis_client *client, struct kl_request *request,
                                          const ProtobufCMessageDescriptor *type,
                                          ProtobufCMessage **response);

/* ---- convert.c ---- */

struct kl_tag_array { /* the caller's tags as messages; the strings are borrowed */
    Kluis__V1__Tag *tags;
    Kluis__V1__Tag **list;
};
KL_MUST_USE enum kl_status kl_tags_in(const struct kluis_tag *tags, size_t n, unsigned max,
                                      struct kl_tag_array *out);
void kl_tags_done(struct kl_tag_array *tags);
KL_MUST_USE enum kl_status kl_secret_out(const Kluis__V1__Secret *from, bool with_value,
                                         struct kluis_secret **out);
/* Returns the size of the single allocation that holds a secret from kl_secret_out(). */
size_t kl_secret_size(const struct kluis_secret *secret);
/* Repairs the pointers in a copy of that allocation, whose original was at the address `from`. */
struct kluis_secret *kl_secret_moved(void *copy, uintptr_t from);
/* Returns a copy for kluis_secret_free(), or NULL if memory runs out. */
struct kluis_secret *kl_secret_copy(const struct kluis_secret *secret);
KL_MUST_USE enum kl_status kl_vault_out(const Kluis__V1__Vault *from, struct kluis_vault **out);
KL_MUST_USE enum kl_status kl_secrets_out(Kluis__V1__Secret *const *from, size_t n,
                                          const char *next, struct kluis_secret_list **out);
KL_MUST_USE enum kl_status kl_vaults_out(Kluis__V1__Vault *const *from, size_t n, const char *next,
                                         struct kluis_vault_list **out);

#endif
