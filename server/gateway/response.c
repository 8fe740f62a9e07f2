/* Sends the gateway's HTTP responses, formats errors in Azure's format, and frees exchanges. */
#include "server/gateway/gate_impl.h"

#include "common/ip.h"
#include "common/names.h"
#include "server/gateway/portal.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <time.h>

enum { MESSAGE_MAX = 2048 };
/* Headers and bodies of up to these lengths are built on the stack. */
enum { USUAL_HEADERS_LEN = 512, USUAL_BODY_LEN = 4096 };

static const char as_json[] = "application/json; charset=utf-8";

/* ---- the end of an exchange ---- */

void kl_gate_end(struct kl_exchange *x)
{
    struct kl_gate_rpc *a = x->rpc;

    kl_json_reader_done(&x->reader);
    json_decref(x->json);
    kl_arena_done(&x->arena);
    (void)sem_destroy(&a->replied);
    kl_wipe(a->seed, sizeof a->seed);
    kl_wipe(a->token_digest, sizeof a->token_digest);
    kl_gate_release(x);
}

void kl_gate_release(struct kl_exchange *x)
{
    if (atomic_fetch_sub(&x->rpc->refs, 1) == 1) {
        kl_free(x); /* This also frees x->rpc, which is in the same allocation. */
    }
}

/* ---- headers ---- */

/* Returns the client's request id, which the response echoes so that the client can correlate the
 * two. Returns "" unless the id consists of up to 64 letters, digits and dashes. */
static const char *client_id(const struct kl_exchange *x)
{
    const char *id = kl_http_header(x->head, "x-ms-client-request-id");

    return id != NULL && strlen(id) <= 64 &&
                   strspn(id, "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ-") ==
                       strlen(id)
               ? id
               : "";
}

/* Returns the Date header line, or "" if the time is not known. It stays valid until this thread
 * calls the function again. */
static const char *date_line(const struct kl_exchange *x)
{
    static _Thread_local char line[64];
    static _Thread_local time_t formatted_s;
    const time_t now_s = (time_t)(kl_clock_wall_ms(x->o->calendar) / 1000);
    struct tm tm;

    if (now_s != formatted_s) {
        formatted_s = now_s;
        if (now_s == 0 || gmtime_r(&now_s, &tm) == NULL ||
            strftime(line, sizeof line, "Date: %a, %d %b %Y %H:%M:%S GMT\r\n", &tm) == 0) {
            line[0] = '\0';
        }
    }
    return line;
}

static void put_headers(const struct kl_exchange *x, const char *more, struct kl_buf *out)
{
    static const char fixed[] = "Cache-Control: no-store\r\n"
                                "Strict-Transport-Security: max-age=31536000; includeSubDomains\r\n"
                                "X-Content-Type-Options: nosniff\r\n"
                                "x-ms-request-id: ";
    const char *client = client_id(x);
    uint8_t random[KL_ID_LEN] = {0};
    char id[KL_UUID_LEN + 1] = "";
    const char *const parts[] = {
        date_line(x), fixed,  id,  client[0] == '\0' ? "" : "\r\nx-ms-client-request-id: ",
        client,       "\r\n", more};
    enum kl_status st = KL_OK;

    if (x->o->entropy->fill(x->o->entropy->ctx, random, sizeof random) != KL_OK) {
        memset(random, 0, sizeof random); /* The request id is only for logs, so zeros will do. */
    }
    kl_uuid_format(random, id);
    for (size_t i = 0; st == KL_OK && i < sizeof parts / sizeof parts[0]; i++) {
        st = kl_buf_put(out, parts[i], strlen(parts[i]));
    }
    if (st != KL_OK || kl_buf_put(out, "", 1) != KL_OK) {
        kl_buf_clear(out);
    }
}

static void send_answer(struct kl_exchange *x, unsigned status, const char *headers,
                        const char *type, struct kl_bytes body)
{
    uint8_t room[USUAL_HEADERS_LEN];
    struct kl_buf text = KL_BUF_IN(room, 16384);
    struct kl_http_exchange *http = x->http;

    if (kl_portal_is_origin(x) &&
        kl_buf_printf(&text,
                      "Access-Control-Allow-Origin: %s\r\nVary: Origin\r\n"
                      "Access-Control-Expose-Headers: ETag\r\n",
                      kl_http_header(x->head, "Origin")) != KL_OK) {
        /* Without the CORS header, the browser hides the response from the portal. */
        kl_buf_clear(&text);
    }
    if (x->rpc->emergency && kl_buf_printf(&text, "x-kluis-emergency-age-ms: %llu\r\n",
                                           (unsigned long long)x->rpc->age_ms) != KL_OK) {
        /* Old data must not be sent without its age. */
        status = 503;
        body = kl_bytes_of(NULL, 0);
    }
    put_headers(x, headers, &text);
    kl_http_answer(http, text.len == 0 ? 503 : status, text.len == 0 ? "" : (const char *)text.ptr,
                   type, body);
    kl_buf_wipe(&text);
    kl_gate_end(x);
}

/* ---- responses ---- */

void kl_gate_answer(struct kl_exchange *x, unsigned status, const char *headers, json_t *body)
{
    uint8_t room[USUAL_BODY_LEN];
    struct kl_buf text = KL_BUF_IN(room, KL_HTTP_BLOB_MAX);
    bool whole;

    if (x->result != NULL) {
        *x->result = (struct kl_gate_result){x->arena.no_memory ? 503 : status, body};
        kl_gate_end(x);
        return;
    }
    whole = !x->arena.no_memory && (body == NULL || kl_gate_json_write(body, &text));

    json_decref(body);
    if (whole) {
        send_answer(x, status, headers, as_json, kl_buf_bytes(&text));
    } else {
        send_answer(x, 503, "Retry-After: 1\r\n", as_json, kl_bytes_of(NULL, 0));
    }
    kl_buf_wipe(&text);
}

void kl_gate_answer_text(struct kl_exchange *x, unsigned status, const char *headers,
                         const char *type, const char *text)
{
    send_answer(x, status, headers, type, kl_bytes_str(text));
}

void kl_gate_answer_bytes(struct kl_exchange *x, unsigned status, const char *type,
                          struct kl_bytes body)
{
    send_answer(x, status, "", type, body);
}

/* ---- errors ---- */

json_t *kl_gate_message(const char *message)
{
    json_t *json = json_string(message);
    char plain[MESSAGE_MAX];
    size_t n = 0;

    if (json != NULL) {
        return json;
    }
    for (; n < sizeof plain - 1 && message[n] != '\0'; n++) {
        plain[n] = (char)((unsigned char)message[n] < 0x80 ? message[n] : '?');
    }
    plain[n] = '\0';
    return json_string(plain);
}

static json_t *error_json(const char *code, const char *inner, const char *message)
{
    json_t *error = json_pack("{s:s, s:o}", "code", code, "message", kl_gate_message(message));

    if (inner != NULL) {
        (void)json_object_set_new(error, "innererror", json_pack("{s:s}", "code", inner));
    }
    return json_pack("{s:o}", "error", error);
}

static void refuse(struct kl_exchange *x, unsigned status, const char *headers, const char *code,
                   const char *inner, const char *message)
{
    kl_gate_answer(x, status, headers, error_json(code, inner, message));
}

void kl_gate_refuse(struct kl_exchange *x, unsigned status, const char *code, const char *inner,
                    const char *format, ...)
{
    char message[MESSAGE_MAX];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(message, sizeof message, format, args);
    va_end(args);
    refuse(x, status, status == 429 || status == 503 ? "Retry-After: 1\r\n" : "", code, inner,
           message);
}

void kl_gate_refuse_method(struct kl_exchange *x, const char *allowed)
{
    refuse(x, 405, kl_gate_text(x, "Allow: %s\r\n", allowed), "MethodNotAllowed", NULL,
           kl_gate_text(x, "This path does not support the request's HTTP method. Use one of: %s.",
                        allowed));
}

void kl_gate_refuse_raw(void *arg, unsigned status, const char *why, struct kl_buf *body)
{
    char message[MESSAGE_MAX];
    json_t *error;

    (void)arg;
    (void)snprintf(message, sizeof message, "%c%s.", toupper((unsigned char)why[0]), why + 1);
    error = error_json(status == 413   ? "RequestTooLarge"
                       : status == 429 ? "Throttled"
                                       : "BadRequest",
                       NULL, message);
    if (error == NULL || !kl_gate_json_write(error, body)) {
        kl_buf_clear(body);
    }
    json_decref(error);
}

const char *kl_gate_field(const Kluis__V1__Reply *reply)
{
    return reply == NULL || reply->n_fields == 0 ? "" : reply->fields[0]->field;
}

const char *kl_gate_explanation(const Kluis__V1__Reply *reply)
{
    return reply == NULL || reply->n_fields == 0 ? "" : reply->fields[0]->limit;
}

/* Returns true if the caller takes this vault for one of Azure: the request used a name that the
 * vault has only as an alias, and the challenge names a login host of Microsoft. */
static bool stands_in_for_azure(const struct kl_exchange *x)
{
    static const char *const microsoft[] = {"login.microsoftonline.com", "login.windows.net",
                                            "login.microsoftonline.us", "login.chinacloudapi.cn"};
    const struct kl_host own = kl_host_of(&x->o->node->hosts, KL_FRONT_VAULT, false);
    const struct kl_host login = kl_host_of(&x->o->node->hosts, KL_FRONT_LOGIN, true);
    bool found = false;

    for (size_t i = 0; i < sizeof microsoft / sizeof microsoft[0]; i++) {
        found = found || strcmp(login.name, microsoft[i]) == 0;
    }
    return found && strcmp(x->host.name, own.name) != 0;
}

/*
 * Returns the tenant for a challenge. It depends on the User-Agent, because no single challenge
 * suits all of Microsoft's SDKs. Programs log in to the tenant "adfs", so that they do not ask
 * Microsoft whether the login host is trusted. Others are configured with the tenant's id.
 *
 * The SDKs for Go and Java fail unless the challenge names their own tenant. Go also accepts a
 * challenge without a tenant, but then sends every call twice. The other SDKs always accept the id,
 * and JavaScript refuses "adfs" if it is configured with the id.
 *
 * Under Microsoft's host names, programs use the id, as they do with Azure.
 */
static const char *challenge_tenant(const struct kl_exchange *x, const struct kl_cluster_ids *ids)
{
    const char *agent = kl_http_header(x->head, "User-Agent");
    const bool go_sdk = agent != NULL && strstr(agent, "azsdk-go-") != NULL;
    const bool java_sdk = agent != NULL && strstr(agent, "azsdk-java-") != NULL;

    if (x->host.front != KL_FRONT_VAULT || stands_in_for_azure(x)) {
        return ids->tenant;
    }
    if (x->o->adfs_challenge && (go_sdk || java_sdk)) {
        return "adfs";
    }
    return go_sdk ? "" : ids->tenant;
}

void kl_gate_challenge(struct kl_exchange *x, const char *why)
{
    struct kl_cluster_ids ids = {.tenant = ""};
    const char *login = kl_gate_url(x, KL_FRONT_LOGIN);
    const char *resource = kl_gate_url(x, x->host.front);
    const char *headers;

    if (kl_authority_ids(x->o->authority, &ids) != KL_OK) {
        kl_gate_refuse(x, 503, "ServiceUnavailable", NULL,
                       "This node has not loaded the cluster's identity yet. Retry shortly.");
        return;
    }
    headers = kl_gate_text(
        x, "WWW-Authenticate: Bearer authorization=\"%s/%s\", resource=\"%s\"%s\r\n", login,
        challenge_tenant(x, &ids), resource, why == NULL ? "" : ", error=\"invalid_token\"");
    if (why == NULL) {
        refuse(x, 401, headers, "Unauthorized", NULL,
               "AKV10000: Request is missing a Bearer or PoP token.");
    } else {
        refuse(x, 401, headers, "Unauthorized", NULL,
               kl_gate_text(x, "AKV10032: Invalid token: %s.",
                            why[0] == '\0' ? "the token is not known" : why));
    }
}

/* Reports a refusal by the vault's firewall with Azure's codes and first lines. */
static void refuse_address(struct kl_exchange *x, const Kluis__V1__Reply *reply)
{
    const bool disabled =
        strcmp(reply->reason, kl_reason_name(KL_FORBIDDEN, KL_REASON_PUBLIC_ACCESS_DISABLED)) == 0;
    char address[KL_IP_TEXT_SIZE] = "unknown";
    struct kl_ip ip;
    const bool known = kl_ip_parse_remote(kl_bytes_str(x->rpc->remote), &ip, NULL) == KL_OK;

    if (known) {
        kl_ip_format(&ip, address);
    }
    kl_gate_refuse(x, 403, "Forbidden", disabled ? "ForbiddenByConnection" : "ForbiddenByFirewall",
                   "%s\r\nClient address: %s\r\nAsk an administrator of the vault to %s.",
                   disabled
                       ? "Public network access is disabled and caller is not a trusted service."
                       : "Client address is not authorized and caller is not a trusted service.",
                   address,
                   disabled ? "enable public network access"
                   : known  ? "add a network rule for it"
                            : "check that each proxy in trusted_proxies reports its clients");
}

/* Reports a timeout. `reply` may be the refusal of an earlier attempt, which is then the cause. */
static void refuse_late(struct kl_exchange *x, const Kluis__V1__Reply *reply)
{
    const struct kl_status_info *info = kl_status_info(KL_TIMEOUT);
    const enum kl_status last = reply == NULL ? KL_TIMEOUT : kl_status_from_name(reply->status);
    const char *cause = kl_gate_explanation(reply);

    if (cause[0] == '\0' && last != KL_TIMEOUT) {
        /* A node that names a reachable leader does not make the call wait. */
        cause = kl_status_info(last == KL_NOT_LEADER ? KL_UNAVAILABLE : last)->text;
    }
    kl_gate_refuse(x, info->http_code, info->azure, NULL, "%c%s%s%s.",
                   toupper((unsigned char)info->text[0]), info->text + 1,
                   cause[0] == '\0' ? "" : ". The last attempt failed: ", cause);
}

void kl_gate_failed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply)
{
    const struct kl_status_info *info = kl_status_info(status);
    const char *explanation = kl_gate_explanation(reply);
    const char *field = kl_gate_field(reply);

    if (status == KL_UNAVAILABLE && strcmp(field, "audit") == 0) { /* There is a leader. */
        kl_gate_refuse(x, info->http_code, info->azure, NULL, "The call failed: %s.", explanation);
        return;
    }
    switch (status) {
    case KL_UNAUTHENTICATED:
        kl_gate_challenge(x, explanation);
        return;
    case KL_EXHAUSTED:
        kl_gate_refuse(x, 429, "Throttled", NULL,
                       "Request was not processed because too many requests were received.%s%s",
                       explanation[0] == '\0' ? "" : " Reason: ", explanation);
        return;
    case KL_FORBIDDEN:
        if (strcmp(field, "firewall") == 0) {
            refuse_address(x, reply);
            return;
        }
        kl_gate_refuse(x, 403, "Forbidden", "AccessDenied",
                       "The caller is not authorized to perform this action%s%s.",
                       explanation[0] == '\0' ? "" : ": ", explanation);
        return;
    case KL_TIMEOUT:
        refuse_late(x, reply);
        return;
    default:
        kl_gate_refuse(x, info->http_code == 499 ? 503 : info->http_code, info->azure, NULL,
                       "%c%s%s%s%s%s.", toupper((unsigned char)info->text[0]), info->text + 1,
                       field[0] == '\0' ? "" : ": ", field, explanation[0] == '\0' ? "" : ": ",
                       explanation);
    }
}
