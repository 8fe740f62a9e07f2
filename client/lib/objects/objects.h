/*
 * Declares the operations that secrets, keys and certificates share: get, list, delete, recover,
 * purge, backup and restore. A struct kl_kind supplies each kind's RPC methods and converts
 * its responses to public structs.
 *
 * This works because the three services number their protobuf fields alike. Requests have vault =
 * 1, name = 2 and version = 3. Responses have object = 1, or items = 1 and next page token = 2, or
 * blob = 1 and version count = 2.
 */
#ifndef KL_LIB_OBJECTS_OBJECTS_H
#define KL_LIB_OBJECTS_OBJECTS_H

#include "client/lib/request.h"

/* These are bits of CertificatePolicy.written_empty. */
enum { KL_NO_IP_ADDRESSES = 8, KL_NO_URIS = 16, KL_NO_EKUS = 32 };

enum kl_object_call {
    KL_OBJECT_GET,
    KL_OBJECT_DELETE,
    KL_OBJECT_GET_DELETED,
    KL_OBJECT_RECOVER,
    KL_OBJECT_PURGE,
    KL_OBJECT_BACKUP,
    KL_OBJECT_RESTORE,
    KL_OBJECT_LIST,
    KL_OBJECT_LIST_DELETED,
    KL_OBJECT_LIST_VERSIONS,
    KL_OBJECT_CALLS,
};
/* Initializes kl_kind.methods for a service such as Keys. */
#define KL_OBJECT_METHODS(service)                                                                 \
    {                                                                                              \
        [KL_OBJECT_GET] = KL_RPC(service, Get), [KL_OBJECT_DELETE] = KL_RPC(service, Delete),      \
        [KL_OBJECT_GET_DELETED] = KL_RPC(service, GetDeleted),                                     \
        [KL_OBJECT_RECOVER] = KL_RPC(service, Recover),                                            \
        [KL_OBJECT_PURGE] = KL_RPC(service, Purge), [KL_OBJECT_BACKUP] = KL_RPC(service, Backup),  \
        [KL_OBJECT_RESTORE] = KL_RPC(service, Restore), [KL_OBJECT_LIST] = KL_RPC(service, List),  \
        [KL_OBJECT_LIST_DELETED] = KL_RPC(service, ListDeleted),                                   \
        [KL_OBJECT_LIST_VERSIONS] = KL_RPC(service, ListVersions),                                 \
    }

struct kl_kind {
    const struct kl_method *methods[KL_OBJECT_CALLS];
    bool has_pending; /* List accepts KLUIS_CALL_INCLUDE_PENDING. */
    const ProtobufCMessageDescriptor *one,
        *page; /* the response types for one object and for a list */
    /* Convert a response and store the result in the pointer that `out` points to. `whole`
     * includes the parts that only Get returns. Parts that the result takes over become NULL in
     * the message. */
    enum kl_status (*object_out)(ProtobufCMessage *one, bool whole, void *out);
    enum kl_status (*page_out)(ProtobufCMessage *page, void *out);
    /* Converts a response and passes it to an application callback. `one` is NULL unless the
     * status is KL_OK, and `text` is used only for an error. NULL if the kind has no
     * asynchronous calls. */
    void (*tell)(void (*done)(void), void *arg, enum kl_status status, ProtobufCMessage *one,
                 bool whole, const char *text);
};
extern const struct kl_kind kl_secrets; /* defined in secrets.c */

struct kl_object { /* identifies an object; all strings are borrowed */
    const struct kl_kind *kind;
    const char *vault;
    const char *name;    /* unused by List, ListDeleted and Restore */
    const char *version; /* used by Get; NULL = the current version */
    bool newest_first;   /* used by ListVersions */
    /* The function takes its options as an argument, `options`, which may be NULL. It then ignores
     * the thread's options. Only Get, List and Restore support this. */
    bool is_explicit;
    const struct kluis_call_options *options;
};

/* ---- complete public calls; `out` is passed to the kind's object_out or page_out ---- */

/* Runs Get, Delete, GetDeleted, Recover or Purge. `out` may be NULL. */
enum kluis_status kl_object_run(struct kluis_client *client, enum kl_object_call call,
                                const struct kl_object *object, uint32_t timeout_ms, void *out);
/* Runs List, ListDeleted or ListVersions, and returns one page. */
enum kluis_status kl_object_list(struct kluis_client *client, enum kl_object_call call,
                                 const struct kl_object *object, uint32_t page_size,
                                 const char *token, uint32_t timeout_ms, void *out);
enum kluis_status kl_object_backup(struct kluis_client *client, const struct kl_object *object,
                                   uint32_t timeout_ms, struct kluis_blob **out);
enum kluis_status kl_object_restore(struct kluis_client *client, const struct kl_object *object,
                                    const void *blob, size_t blob_len, uint32_t timeout_ms,
                                    void *out);
/* Starts an asynchronous Get or Delete. `done` is the kind's own callback type, cast to a generic
 * one. */
enum kluis_status kl_object_start(struct kluis_client *client, enum kl_object_call call,
                                  const struct kl_object *object, uint32_t timeout_ms,
                                  void (*done)(void), void *arg);

/* ---- building blocks for the calls that only one kind has ---- */

/* Returns KL_INVALID_ARGUMENT, naming the argument, if the client, vault or name is NULL. */
KL_MUST_USE enum kl_status kl_object_require(const struct kluis_client *client, const char *vault,
                                             const char *name);
/* Converts the response of an asynchronous call for its callback, in a kind's `tell`. Returns the
 * final status, and sets *text to its message. */
enum kluis_status kl_object_result(enum kl_status (*object_out)(ProtobufCMessage *, bool, void *),
                                   enum kl_status status, ProtobufCMessage *one, bool whole,
                                   const char **text, void *out);
/* Sends a request that returns one object, and blocks for the result. `out` may be NULL. */
KL_MUST_USE enum kl_status kl_object_wait(struct kluis_client *client, const struct kl_kind *kind,
                                          struct kl_request *request, bool whole, void *out);
/* Sends a request that returns one object, without blocking. Takes over the payload. If this fails,
 * `done` is not called. */
KL_MUST_USE enum kl_status kl_object_send(struct kluis_client *client, const struct kl_kind *kind,
                                          struct kl_request *request, bool whole,
                                          void (*done)(void), void *arg);

#endif
