/*
 * Formats, signs and sends the request for one event (see webhook_post.h). The body is a JSON array
 * with one event. The header "Kluis-Signature: t=TIME,v1=MAC" has the time of the attempt in Unix
 * seconds, and the HMAC-SHA256 of "TIME.BODY" in hex.
 */
#include "server/node/tasks/webhooks/webhook_post.h"

#include "common/os/datetime.h"
#include "server/identity/metadata.h"

#include <inttypes.h>
#include <openssl/evp.h>
#include <stdio.h>

enum { SIGNED_MAX = 8 << 10, MAC_LEN = 32, HEADER_LEN = 192 };

/* Derives the event's id, which is the same for every attempt, on every leader. */
static enum kl_status derive_id(const Kluis__Store__VaultRecord *vault,
                                const struct kl_webhook_event *event, char out[KL_UUID_LEN + 1])
{
    /* A report of expired events has the time of the attempt, which must not change its id. */
    const bool missed = strcmp(event->type, KL_WEBHOOK_EVENTS_MISSED) == 0;
    uint8_t from[KL_ID_LEN + 8 + 4 + 8];

    if (vault->vault_id.len != KL_ID_LEN) {
        return KL_CORRUPT;
    }
    memcpy(from, vault->vault_id.data, KL_ID_LEN);
    kl_put_be64(from + KL_ID_LEN, event->place.index);
    kl_put_be32(from + KL_ID_LEN + 8, event->place.n);
    kl_put_be64(from + KL_ID_LEN + 12, missed ? 0 : event->time_ms);
    return kl_uuid_derive("webhook event", kl_bytes_of(from, sizeof from), out);
}

/* Appends the object's HTTPS address or, in a cluster without a domain, the id that kluis prints. */
static enum kl_status put_object_id(struct kl_buf *to, const struct kl_node_view *node,
                                    const char *vault, const struct kl_webhook_event *event)
{
    const unsigned port = atomic_load(&node->https_port);
    const bool https = node->hosts.domain[0] != '\0';
    char host[KL_VAULT_NAME_MAX + 1];
    enum kl_status st;

    kl_name_fold(vault, host, sizeof host);
    st = https ? kl_buf_printf(to, "https://%s.vault.%s", host, node->hosts.domain)
               : kl_buf_printf(to, "kluis://%s", vault);
    st = st == KL_OK && https && port != 0 && port != 443 ? kl_buf_printf(to, ":%u", port) : st;
    return st == KL_OK && event->kind != KL_KIND_VAULT
               ? kl_buf_printf(to, "/%ss/%s%s%s", kl_kind_name(event->kind), event->name,
                               event->version[0] == '\0' ? "" : "/", event->version)
               : st;
}

static enum kl_status put_date(struct kl_buf *to, const char *member, uint64_t seconds)
{
    return seconds == 0 ? kl_buf_printf(to, ",\"%s\":null", member)
                        : kl_buf_printf(to, ",\"%s\":%" PRIu64, member, seconds);
}

/* Appends the body. The rules for names (common/names.h) allow no character that JSON escapes. */
static enum kl_status put_body(struct kl_buf *to, const struct kl_webhook_post *post,
                               const struct kl_webhook_event *event)
{
    const Kluis__Store__VaultRecord *vault = post->to->webhook.vault;
    const char *subject = event->kind == KL_KIND_VAULT ? vault->name : event->name;
    char id[KL_UUID_LEN + 1];
    char date[KL_DATETIME_LEN];
    enum kl_status st =
        kl_datetime_format(event->time_ms / 1000, date) ? derive_id(vault, event, id) : KL_CORRUPT;

    st = st == KL_OK
             ? kl_buf_printf(to,
                             "[{\"id\":\"%s\",\"topic\":\"/subscriptions/%s/resourceGroups/%s/"
                             "providers/Microsoft.KeyVault/vaults/%s\",\"subject\":\"%s\","
                             "\"eventType\":\"%s\",\"eventTime\":\"%.19s.%03uZ\","
                             "\"data\":{\"Id\":\"",
                             id, vault->subscription, vault->resource_group, vault->name, subject,
                             event->type, date, (unsigned)(event->time_ms % 1000))
             : st;
    st = st == KL_OK ? put_object_id(to, post->node, vault->name, event) : st;
    st = st == KL_OK
             ? kl_buf_printf(to,
                             "\",\"VaultName\":\"%s\",\"ObjectType\":\"%s\","
                             "\"ObjectName\":\"%s\",\"Version\":\"%s\"",
                             vault->name, kl_event_subject(event->kind), subject, event->version)
             : st;
    st = st == KL_OK ? put_date(to, "NBF", event->not_before_s) : st;
    st = st == KL_OK ? put_date(to, "EXP", event->expires_s) : st;
    return st == KL_OK ? kl_buf_printf(to, "},\"dataVersion\":\"1\",\"metadataVersion\":\"1\"}]")
                       : st;
}

static enum kl_status sign(const char *secret, uint64_t now_s, struct kl_bytes text,
                           char header[HEADER_LEN])
{
    uint8_t mac[MAC_LEN];
    char hex[2 * MAC_LEN + 1];

    if (EVP_Q_mac(NULL, "HMAC", NULL, "SHA256", NULL, secret, strlen(secret), text.ptr, text.len,
                  mac, sizeof mac, NULL) == NULL) {
        return KL_CRYPTO;
    }
    kl_hex_encode(mac, sizeof mac, hex);
    (void)snprintf(header, HEADER_LEN, "Kluis-Signature: t=%" PRIu64 ",v1=%s", now_s, hex);
    return KL_OK;
}

static enum kl_status send_body(const struct kl_webhook_post *post, struct kl_bytes body,
                                const char *signature, struct kl_webhook_answer *answer)
{
    char name[HEADER_LEN];
    char count[HEADER_LEN];
    const char *const headers[] = {signature,
                                   name,
                                   count,
                                   "aeg-event-type: Notification",
                                   "aeg-data-version: 1",
                                   "aeg-metadata-version: 1",
                                   NULL};
    const struct kl_fetch request = {.url = post->to->url,
                                     .ca = post->to->webhook.value->ca,
                                     .timeout_ms = post->timeout_ms,
                                     .stop = post->stop,
                                     .headers = headers,
                                     .content_type = "application/json; charset=utf-8",
                                     .content = body,
                                     .allow_http = true,
                                     .discard_body = true,
                                     .session = post->session,
                                     .retry_after_s = &answer->retry_after_s};
    struct kl_buf response = KL_BUF(0);
    enum kl_status st;

    (void)snprintf(name, sizeof name, "aeg-subscription-name: %s", post->to->webhook.record->name);
    (void)snprintf(count, sizeof count, "aeg-delivery-count: %" PRIu32, post->failures);
    st = kl_fetch(&request, &answer->http_status, &response, answer->error, sizeof answer->error);
    kl_buf_wipe(&response);
    return st;
}

bool kl_webhook_post(const struct kl_webhook_post *post, const struct kl_webhook_event *event,
                     struct kl_webhook_answer *answer)
{
    const uint64_t now_s = kl_real_clock.wall_ms(kl_real_clock.ctx) / 1000;
    struct kl_buf text = KL_BUF(SIGNED_MAX);
    char signature[HEADER_LEN];
    enum kl_status st = kl_buf_printf(&text, "%" PRIu64 ".", now_s);
    const size_t body_at = text.len;

    *answer = (struct kl_webhook_answer){.http_status = 0};
    st = st == KL_OK ? put_body(&text, post, event) : st;
    st = st == KL_OK ? sign(post->to->secret, now_s, kl_buf_bytes(&text), signature) : st;
    st = st == KL_OK ? send_body(post, kl_bytes_of(text.ptr + body_at, text.len - body_at),
                                 signature, answer)
                     : st;
    kl_buf_wipe(&text);
    /* Event Grid accepts the same status codes. */
    if (st == KL_OK && answer->http_status >= 200 && answer->http_status <= 204) {
        answer->error[0] = '\0';
    } else if (st == KL_OK) {
        (void)snprintf(answer->error, sizeof answer->error,
                       "the destination answered with HTTP status %u", answer->http_status);
    } else if (answer->error[0] == '\0') {
        (void)snprintf(answer->error, sizeof answer->error, "cannot send the request: %s",
                       kl_status_info(st)->text);
    }
    return answer->error[0] == '\0';
}
