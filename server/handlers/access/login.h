/* Declares the steps of a login that the handlers in login.c and sso.c share. */
#ifndef KL_HANDLERS_ACCESS_LOGIN_H
#define KL_HANDLERS_ACCESS_LOGIN_H

#include "server/handlers/items.h"
#include "server/identity/login.h"

/* Returns KL_EXHAUSTED if `throttle`, which may be NULL, delays logins for this name or from this
 * address. Call it before checking any credential, and report the result to kl_login_tried(). `name`
 * is the client id or user name as the client sent it, or a label for attempts that have no name. */
KL_MUST_USE enum kl_status kl_login_may_try(struct kl_login_throttle *throttle,
                                            struct kl_call *call, const char *name,
                                            const char *field);
void kl_login_tried(struct kl_login_throttle *throttle, const struct kl_call *call,
                    const char *name, enum kl_status status);

/* Checks the password of the calling user, and throttles the attempt like a login. A wrong one gives
 * KL_INVALID_ARGUMENT, because clients take KL_UNAUTHENTICATED for the end of their session. */
KL_MUST_USE enum kl_status kl_login_confirm_password(struct kl_call *call, const char *password);

/* Makes the call log a warning if the session's account has a second principal. */
void kl_login_note_duplicate(struct kl_call *call, const struct kl_session *session);

/* Initialises the login context from the call. Pass *changes to kl_login_finish() afterwards. */
KL_MUST_USE enum kl_status kl_login_begin(struct kl_call *call, struct kl_login *login,
                                          struct kl_changes **changes);
/* Proposes the login's changes, if there are any. A single-use credential is spent when that entry
 * is applied, so only the first of two concurrent logins with it succeeds. */
KL_MUST_USE enum kl_status kl_login_finish(struct kl_call *call, struct kl_changes *changes,
                                           struct kl_plan *plan);

/* Describes the session's credential for a response, from which the audit record takes it. */
Kluis__V1__LoginCredential *kl_login_credential(struct kl_arena *arena,
                                                const struct kl_session *session);

/* Moves a buffer's text, which has no NUL yet, into a string field, and wipes the buffer. */
KL_MUST_USE enum kl_status kl_take_text(struct kl_arena *arena, struct kl_buf *text, char **slot);

/* Checks the parameters of an authorization request, and records the invalid field. */
KL_MUST_USE enum kl_status kl_login_check_code_for(struct kl_call *call,
                                                   const struct kl_code_for *request);
/* Issues an authorization code and stores it in a string field of a response. */
KL_MUST_USE enum kl_status kl_login_give_code(const struct kl_login *login,
                                              const struct kl_session *session,
                                              const struct kl_code_for *what,
                                              struct kl_changes *changes, char **slot);

/* Works like kl_device_find(), but throttles wrong codes and explains a failure. */
KL_MUST_USE enum kl_status kl_login_find_device(struct kl_call *call, const struct kl_login *login,
                                                const char *user_code,
                                                struct kl_metadata_entry *out);
/* Returns st, after explaining KL_NOT_FOUND as a device login that is not pending. */
enum kl_status kl_login_not_waiting(struct kl_call *call, enum kl_status st);

#endif
