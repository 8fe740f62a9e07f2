/*
 * Declares helpers for public results that point into their protobuf message instead of copying its
 * many fields. The message is wiped and freed together with the result.
 */
#ifndef KL_CLIENT_RESULTS_H
#define KL_CLIENT_RESULTS_H

#include "client/lib/objects/objects.h"

/* Allocates a zeroed result of `size` bytes that takes over *message, and sets *message to NULL.
 * Returns NULL and leaves *message alone if memory runs out. */
void *kl_result_new(size_t size, ProtobufCMessage **message);
/* Wipes and frees a result and its message. Accepts NULL. */
void kl_result_free(void *result);

/* Converts a message into a result that owns it. `message` points to the message pointer, which
 * becomes NULL, and `result` points to the pointer that receives the result. */
typedef enum kl_status (*kl_take_fn)(void *message, void *result);
/* Converts a certificate's signing request, as a kl_take_fn. Defined in signing_requests.c. */
KL_MUST_USE enum kl_status kl_signing_request_take(void *message, void *result);
/* Builds a public list from an array of n message pointers and the token of the next page ("" after
 * the last page). `out` points to the caller's list pointer, which is written only on KL_OK. */
KL_MUST_USE enum kl_status kl_result_page(void *messages, size_t n, const char *token,
                                          kl_take_fn take, void *out);
/* Frees a list from kl_result_page() and its items. Accepts NULL. */
void kl_result_page_free(void *list);

/* Converts n messages into the public structs at `to`, borrowing their strings. */
void kl_result_tags(Kluis__V1__Tag *const *from, size_t n, struct kluis_tag *to);
void kl_result_actions(Kluis__V1__LifetimeAction *const *from, size_t n,
                       struct kluis_lifetime_action *to);

/* The caller's lifetime actions as messages. The strings are borrowed. */
struct kl_action_array {
    Kluis__V1__LifetimeAction *actions;
    Kluis__V1__LifetimeAction **list;
};
KL_MUST_USE enum kl_status kl_actions_in(const struct kluis_lifetime_action *actions, size_t n,
                                         struct kl_action_array *out);
void kl_actions_done(struct kl_action_array *actions);

/* Stores a borrowed string list in a message. Fails, naming `field`, if a string is NULL or a
 * non-empty list is NULL. */
KL_MUST_USE enum kl_status kl_texts_in(const char *const *texts, size_t n, const char *field,
                                       char ***list, size_t *list_n);
static inline char *kl_pb_text_or_empty(const char *text)
{
    return kl_pb_text(text == NULL ? "" : text);
}

/* Checks that the contents of a key or certificate file are not NULL and not too large. */
KL_MUST_USE enum kl_status kl_file_check(const void *file, size_t len);

/* Describes an RPC on a vault. */
struct kl_ask {
    const struct kl_method *method;
    const char *vault;
    uint32_t timeout_ms;
};
/* Sends a message and blocks for the response. Free *response with kl_pb_wipe_free(). */
KL_MUST_USE enum kl_status kl_ask(struct kluis_client *client, const struct kl_ask *ask,
                                  const void *message, ProtobufCMessage **response);
/* Converts a response into a result, and stores that through `result`. It may take over the
 * response or a part of it, which then becomes NULL. */
typedef enum kl_status (*kl_convert_fn)(ProtobufCMessage **response, void *result);
/* Ends a public call, whose arguments were checked with the result `checked`. If that is KL_OK, sends
 * the message, and converts the response unless `out` is NULL. */
enum kluis_status kl_ask_and_finish(struct kluis_client *client, const struct kl_ask *ask,
                                    enum kl_status checked, const void *message,
                                    kl_convert_fn convert, void *out);
/* Sends a write that returns one object of this kind, and stores the object through `out` unless
 * that is NULL. */
KL_MUST_USE enum kl_status kl_ask_object(struct kluis_client *client, const struct kl_kind *kind,
                                         const struct kl_method *method, const char *vault,
                                         uint32_t timeout_ms, const void *message, void *out);
/* Chooses the method for "secret", "key" or "certificate" from the list of KL_OBJECT_RPCS(). */
KL_MUST_USE enum kl_status kl_method_of_kind(const char *kind,
                                             const struct kl_method *const *methods,
                                             const struct kl_method **out);

#endif
