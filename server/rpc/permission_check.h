/*
 * Defines the call with which a node checks a caller's permission before it reads a large backup.
 * Only the vault's leader can decide that, so the check is the caller's own call with a placeholder
 * for the backup. A leader of any release authorizes it as usual, and then rejects the placeholder.
 */
#ifndef KL_RPC_PERMISSION_CHECK_H
#define KL_RPC_PERMISSION_CHECK_H

#include "common/alloc.h"
#include "server/handlers/plan.h"

#define KL_PERMISSION_CHECK_BLOB "permission check"
/* The status of a check whose caller may send the backup. */
#define KL_PERMISSION_CHECK_PASSED KL_BLOB_MALFORMED

union kl_permission_check {
    ProtobufCMessage base;
    Kluis__V1__SecretRestoreRequest restore; /* Keys and certificates have the same layout. */
    Kluis__V1__BackupCheckRequest check;
    Kluis__V1__BackupRestoreObjectRequest object;
};

/* Returns true if the route's request holds an object's backup. No other request is as large.
 * The union above and the functions below must know the layout of every such request. */
static inline bool kl_route_takes_backup(const struct kl_route *route)
{
    return route != NULL && route->request_max > KL_BLOB_MAX;
}

/* Fills in the request of the check for a method that takes a backup. `vault` is borrowed. */
static inline void kl_permission_check_init(union kl_permission_check *request,
                                            const struct kl_method *method, char *vault)
{
    const ProtobufCBinaryData blob = kl_pb_data(kl_bytes_str(KL_PERMISSION_CHECK_BLOB));

    protobuf_c_message_init(method->request, request);
    if (method == KL_RPC(Backups, Check)) {
        request->check.blob = blob;
    } else if (method == KL_RPC(Backups, RestoreObject)) {
        request->object.vault = vault;
        request->object.head = blob;
    } else {
        request->restore.vault = vault;
        request->restore.blob = blob;
    }
}

/* Returns true if the call has been decoded and is such a check. */
static inline bool kl_is_permission_check(const struct kl_call *call)
{
    const Kluis__V1__SecretRestoreRequest *restore = (const void *)call->request;
    const Kluis__V1__BackupCheckRequest *check = (const void *)call->request;
    const Kluis__V1__BackupRestoreObjectRequest *object = (const void *)call->request;

    if (!kl_route_takes_backup(call->route) || call->request == NULL) {
        return false;
    }
    return kl_bytes_eq(kl_pb_view(call->route->method == KL_RPC(Backups, Check) ? check->blob
                                  : call->route->method == KL_RPC(Backups, RestoreObject)
                                      ? object->head
                                      : restore->blob),
                       kl_bytes_str(KL_PERMISSION_CHECK_BLOB));
}

#endif
