/* Posts one event to a webhook, in the schema of Azure Event Grid and with a signature. */
#ifndef KL_NODE_TASKS_WEBHOOK_POST_H
#define KL_NODE_TASKS_WEBHOOK_POST_H

#include "server/handlers/vaults/event_names.h"
#include "server/handlers/vaults/webhooks.h"

#define KL_WEBHOOK_EVENTS_MISSED "Kluis.EventsMissed"

/* A copy of an event, which outlives the read of the store. */
struct kl_webhook_event {
    struct kl_event_place place;
    uint64_t time_ms;
    char type[KL_EVENT_TYPE_LEN];
    /* The event only advances the cursor. Existing receivers do not know its type, and one that
     * refused it would block its webhook. */
    bool skipped;
    uint32_t kind;
    char name[KL_OBJECT_NAME_MAX + 1];
    char version[2 * KL_ID_LEN + 1];
    uint64_t not_before_s, expires_s;
};

struct kl_webhook_post {
    const struct kl_node_view *node;
    const struct kl_destination *to;
    struct kl_fetch_session *session; /* May be NULL. */
    const atomic_bool *stop;
    unsigned timeout_ms;
    uint32_t failures; /* The number of earlier attempts to deliver the event. */
};

/* Sends the event and blocks until the destination has answered. Returns true if it accepted the
 * event; otherwise answer->error gives the cause. The caller has checked the allow-list. */
bool kl_webhook_post(const struct kl_webhook_post *post, const struct kl_webhook_event *event,
                     struct kl_webhook_answer *answer);

#endif
