/*
 * Declares webhooks, to which the leader of a vault posts the vault's events in order and at least
 * once. Include kluis.h instead of this file.
 *
 * Every call needs the permissions to list secrets, keys and certificates. kluis_webhook_list()
 * also needs vaults/get, and the others vaults/update.
 */
#ifndef KLUIS_WEBHOOKS_H
#define KLUIS_WEBHOOKS_H

#ifndef KLUIS_H
#error "include kluis.h"
#endif

#ifdef __cplusplus
extern "C" {
#endif

struct kluis_webhook {
    const char *name;
    const char *url;       /* the destination without its query */
    const char *state;     /* "active", "failing", or "suspended" after a cluster restore */
    uint64_t created_ms;   /* Unix milliseconds, like the other times */
    uint32_t backlog;      /* the events that wait for delivery, up to 10,000 */
    bool backlog_more;     /* More events wait than `backlog` counts. */
    uint64_t oldest_ms;    /* the time of the oldest event that waits; 0 = none */
    uint64_t delivered_ms; /* the time of the last successful delivery; 0 = none */
    uint32_t failures;     /* the current leader's failed attempts since then */
    const char *error;     /* why the webhook is not active; "" if it is */
    uint64_t retry_ms;     /* the time of the next attempt; 0 = no attempt has failed */
    uint32_t gaps;         /* how often events expired before they could be delivered */
};
struct kluis_webhooks {
    const struct kluis_webhook *const *items;
    size_t n;
};

/* Frees a list of webhooks. Accepts NULL. */
KLUIS_API void kluis_webhooks_free(struct kluis_webhooks *webhooks);

/* Creates a webhook, which receives the events from now on. The origin of `url` must be in
 * webhook_destinations of the nodes. `secret` is the HMAC key, 32 to 256 visible ASCII characters;
 * no call returns it. `ca` has CA certificates in PEM, or is NULL for those of the node's system.
 * Returns KLUIS_ALREADY_EXISTS if the name is taken. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_webhook_create(struct kluis_client *client, const char *vault,
                                                 const char *name, const char *url,
                                                 const char *secret, const char *ca,
                                                 uint32_t timeout_ms);

/* Returns all webhooks of the vault with their backlogs. Blocks for up to timeout_ms. Free *out
 * with kluis_webhooks_free(). */
KLUIS_API enum kluis_status kluis_webhook_list(struct kluis_client *client, const char *vault,
                                               uint32_t timeout_ms, struct kluis_webhooks **out);

/* Deletes a webhook, whose backlog is then not delivered. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_webhook_delete(struct kluis_client *client, const char *vault,
                                                 const char *name, uint32_t timeout_ms);

struct kluis_webhook_answer {
    bool delivered;
    uint32_t http_status; /* 0 = no answer, or a redirect */
    char error[256];      /* why the event was not delivered */
};
/* Makes the leader post one event of the type "Kluis.WebhookTest". KLUIS_OK means that the leader
 * tried, and *out has the outcome. Blocks for up to timeout_ms. */
KLUIS_API enum kluis_status kluis_webhook_test(struct kluis_client *client, const char *vault,
                                               const char *name, uint32_t timeout_ms,
                                               struct kluis_webhook_answer *out);

#ifdef __cplusplus
}
#endif

#endif
