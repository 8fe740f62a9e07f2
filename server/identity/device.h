/*
 * Implements device login (RFC 8628): a program without a browser polls while the user logs in
 * elsewhere and approves it. The metadata group stores a pending login for 15 minutes, so the
 * program can poll any node.
 */
#ifndef KL_DEVICE_H
#define KL_DEVICE_H

#include "server/identity/login.h"

enum { KL_USER_CODE_LEN = 8, KL_DEVICES_MAX = 1000 };

/* Starts a device login and adds it to `changes`. It appends the device code without a NUL, and
 * writes the code that the user must type to user_code. `address` is the requester's address,
 * and `audience` may be "". Returns KL_EXHAUSTED if KL_DEVICES_MAX logins are pending. */
KL_MUST_USE enum kl_status kl_device_begin(const struct kl_login *login, const char *app,
                                           const char *audience, const char *address,
                                           struct kl_changes *changes, struct kl_buf *device_code,
                                           char user_code[KL_USER_CODE_LEN + 2],
                                           uint64_t *expires_ms);
/* Finds a pending login by its user code, ignoring case and the dash. out->value is a
 * Kluis__Item__Assertion with a device. Returns KL_NOT_FOUND if the code is unknown, expired or
 * already approved. */
KL_MUST_USE enum kl_status kl_device_find(const struct kl_login *login, const char *user_code,
                                          struct kl_metadata_entry *out);
/* Finds a pending login like kl_device_find(), by the name of the item that it returned. */
KL_MUST_USE enum kl_status kl_device_read(const struct kl_login *login, const char *name,
                                          struct kl_metadata_entry *out);
/* Approves a pending login, so that the program gets tokens for the session's user. */
KL_MUST_USE enum kl_status kl_device_allow(const struct kl_login *login,
                                           const struct kl_metadata_entry *pending,
                                           const struct kl_session *session,
                                           struct kl_changes *changes);
/* Polls the device login that the ticket names. If it is pending or expired, session->device says
 * so. If it was approved, the function returns the ids of the user and the credential, and adds the
 * deletion of the login to `changes`. */
KL_MUST_USE enum kl_status kl_device_take(const struct kl_login *login,
                                          const Kluis__Item__Ticket *ticket,
                                          struct kl_changes *changes, struct kl_session *session,
                                          char principal_id[KL_UUID_LEN + 1]);

#endif
