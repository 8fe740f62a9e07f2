/* Declares the handlers of webhooks, and their interface to the node's delivery task. */
#ifndef KL_HANDLERS_VAULTS_WEBHOOKS_H
#define KL_HANDLERS_VAULTS_WEBHOOKS_H

#include "common/fetch/fetch.h"
#include "server/core/records/webhooks.h"
#include "server/handlers/parts.h"

enum {
    KL_WEBHOOK_SECRET_MIN = 32, /* The length of the HMAC key, in characters. */
    KL_WEBHOOK_SECRET_MAX = 256,
    KL_WEBHOOK_CA_MAX = 16 << 10,
    KL_WEBHOOK_TIMEOUT_MS = 15000, /* The time that a destination has for one request. */
    KL_WEBHOOK_ERROR_LEN = 240,
};

/* A webhook with its decrypted parts. Release it with kl_destination_done(), which wipes it. */
struct kl_destination {
    struct kl_webhook webhook;
    char url[KL_URL_MAX + 1]; /* The URL with its query. */
    char secret[KL_WEBHOOK_SECRET_MAX + 1];
};
/* Fills in `url` and `secret` from `webhook`. */
KL_MUST_USE enum kl_status kl_destination_decrypt(struct kl_destination *to,
                                                  struct kl_keyring *ring);
void kl_destination_done(struct kl_destination *to);

/* How far the deliveries of a webhook have come. The leader is ahead of the stored cursor. */
struct kl_webhook_progress {
    struct kl_event_place cursor;
    uint64_t delivered_ms;
    uint32_t gaps;
    /* The remaining members describe failed attempts, and are not stored. */
    uint32_t failures;
    uint64_t retry_ms;
    char error[KL_WEBHOOK_ERROR_LEN];
};
/* Returns the progress that the stored webhook records. */
struct kl_webhook_progress kl_webhook_stored_progress(const Kluis__Item__Webhook *webhook);

/* The result of one request to a destination. */
struct kl_webhook_answer {
    unsigned http_status;
    unsigned retry_after_s;
    char error[KL_WEBHOOK_ERROR_LEN]; /* Empty if the destination accepted the event. */
};

/* A request for a test event. */
struct kl_webhook_test {
    struct kl_destination to;
    uint16_t group;
    uint64_t deadline_us; /* The monotonic time at which the caller stops waiting. */
    struct kl_webhook_answer answer;
};

/* The services of the delivery task. All are thread-safe. */
struct kl_webhook_view {
    void *ctx;
    /* Returns true if this node's allow-list contains the URL's origin. */
    bool (*allows)(void *ctx, const char *url);
    /* Replaces *progress with the task's own if it delivers to the webhook with this item id. */
    void (*progress)(void *ctx, uint16_t group, const uint8_t *vault_id, struct kl_bytes item_id,
                     struct kl_webhook_progress *progress);
    /* Posts a test event on another thread, and calls `done` exactly once. KL_OK means that
     * test->answer is set. */
    void (*test)(void *ctx, struct kl_webhook_test *test, kl_group_done_fn done, void *arg);
};

/* Fills in a command that changes one webhook. The command borrows from `change` and its arguments.
 * `record` is stored, or is deleted if it has no item id. expected_id is empty for a new one. */
struct kl_webhook_change {
    Kluis__Log__Command command;
    Kluis__Log__ItemsChange op;
    Kluis__Log__ItemsChange__Change one, *list;
};
void kl_webhook_change(struct kl_webhook_change *change, const Kluis__Store__VaultRecord *vault,
                       Kluis__Store__ItemRecord *record, ProtobufCBinaryData expected_id);

#endif
