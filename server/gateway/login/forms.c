/* Reads OAuth forms and Basic credentials, and sends the login host's errors. */
#include "server/gateway/login/forms.h"

#include "common/base64.h"
#include "common/names.h"
#include "server/gateway/gate_impl.h"
#include "server/identity/login.h"

#include <stdio.h>
#include <strings.h>

/* ---- forms ---- */

/* Decodes a form field in place. Rejects control characters, because fields are copied into
 * responses and the audit log. */
static bool decode(char *text)
{
    return kl_http_decode(text, true) && kl_text_check(text, KL_HTTP_BODY_MAX) == KL_OK;
}

bool kl_form_read(struct kl_exchange *x, struct kl_form *out)
{
    char *at = kl_arena_alloc(&x->arena, x->body->len + 1);

    out->n = 0;
    if (at != NULL && x->body->len != 0) {
        memcpy(at, x->body->ptr, x->body->len);
    }
    kl_buf_wipe(x->body); /* The body may contain passwords. */
    while (at != NULL && *at != '\0') {
        char *end = strchr(at, '&');
        char *value;

        if (end != NULL) {
            *end = '\0';
        }
        value = strchr(at, '=');
        if (value == NULL || out->n == KL_FORM_MAX) {
            kl_login_refuse(x, 400, "invalid_request", 900144,
                            "The request body must be a form with at most %d name=value fields.",
                            KL_FORM_MAX);
            return false;
        }
        *value++ = '\0';
        if (!decode(at) || !decode(value)) {
            kl_login_refuse(
                x, 400, "invalid_request", 900144,
                "The form has invalid percent-encoding or characters that are not allowed.");
            return false;
        }
        out->fields[out->n].name = at;
        out->fields[out->n++].value = value;
        at = end == NULL ? NULL : end + 1;
    }
    return true;
}

const char *kl_form_get(const struct kl_form *form, const char *name)
{
    for (size_t i = 0; i < form->n; i++) {
        if (strcmp(form->fields[i].name, name) == 0) {
            return form->fields[i].value;
        }
    }
    return "";
}

/* ---- HTTP Basic ---- */

/* Returns the base64 text of an "Authorization: Basic" header, or NULL if there is none. */
static const char *basic_credentials(const struct kl_exchange *x)
{
    static const char scheme[] = "Basic ";
    const char *header = kl_http_header(x->head, "Authorization");

    if (header == NULL || strncasecmp(header, scheme, strlen(scheme)) != 0) {
        return NULL;
    }
    header += strlen(scheme);
    return header + strspn(header, " ");
}

static void set_field(struct kl_form *form, const char *name, const char *value)
{
    size_t i = 0;

    while (i < form->n && strcmp(form->fields[i].name, name) != 0) {
        i++;
    }
    form->fields[i].name = name;
    form->fields[i].value = value;
    form->n += i == form->n;
}

/* Decodes base64 of "ID:SECRET", in which both parts are form-encoded, into the buffer `id`.
 * Returns the secret, or NULL if the text is malformed. */
static const char *split_basic(const char *credentials, char *id)
{
    char *colon;
    size_t n = 0;

    if (!kl_base64url_decode(kl_bytes_str(credentials), (uint8_t *)id, &n)) {
        return NULL;
    }
    id[n] = '\0';
    colon = strchr(id, ':');
    if (colon == NULL || strlen(id) != n) {
        return NULL;
    }
    *colon = '\0';
    return decode(id) && decode(colon + 1) ? colon + 1 : NULL;
}

bool kl_form_add_basic(struct kl_exchange *x, struct kl_form *form)
{
    const char *credentials = basic_credentials(x);
    const char *named = kl_form_get(form, "client_id");
    const char *secret;
    char *id;

    if (credentials == NULL || kl_form_get(form, "client_secret")[0] != '\0' ||
        kl_form_get(form, "client_assertion")[0] != '\0') {
        return true;
    }
    id = kl_arena_alloc(&x->arena, strlen(credentials) + 4);
    if (id == NULL) {
        kl_login_failed(x, KL_NO_MEMORY, NULL);
        return false;
    }
    secret = split_basic(credentials, id);
    if (secret == NULL) {
        kl_login_refuse(x, 401, "invalid_client", 7000218,
                        "The Authorization header is malformed. Send Basic with the base64 of "
                        "CLIENT_ID:CLIENT_SECRET, each of them form-encoded.");
        return false;
    }
    if (named[0] != '\0' && strcasecmp(named, id) != 0) {
        kl_login_refuse(x, 400, "invalid_request", 900144,
                        "The Authorization header and client_id name different clients. Send "
                        "only one of them.");
        return false;
    }
    set_field(form, "client_id", id);
    set_field(form, "client_secret", secret);
    return true;
}

/* ---- errors ---- */

static json_t *error_json(struct kl_exchange *x, const char *error, unsigned number,
                          const char *message)
{
    json_t *body = json_pack("{s:s}", "error", error);

    if (number != 0) {
        (void)json_object_set_new(body, "error_codes", json_pack("[i]", (int)number));
        message = kl_gate_text(x, "AADSTS%u: %s", number, message);
    }
    (void)json_object_set_new(body, "error_description", json_string(message));
    return body;
}

void kl_login_refuse(struct kl_exchange *x, unsigned status, const char *error, unsigned number,
                     const char *format, ...)
{
    const char *headers = status == 503 ? "Retry-After: 1\r\n" : "";
    char message[1024];
    va_list args;

    va_start(args, format);
    (void)vsnprintf(message, sizeof message, format, args);
    va_end(args);
    /* RFC 6749, 5.2 requires a challenge if the client used the Authorization header. */
    if (status == 401 && basic_credentials(x) != NULL) {
        headers = "WWW-Authenticate: Basic realm=\"kluis\"\r\n";
    }
    kl_gate_answer(x, status, headers, error_json(x, error, number, message));
}

const char *kl_login_retry(struct kl_exchange *x, const Kluis__V1__Reply *reply)
{
    const char *limit = kl_gate_explanation(reply);
    const size_t n = strlen(KL_LOGIN_WAIT);
    const bool waits = strncmp(limit, KL_LOGIN_WAIT, n) == 0;
    const char *seconds = kl_gate_text(x, "%.*s", waits ? (int)strspn(limit + n, "0123456789") : 0,
                                       waits ? limit + n : "");

    return kl_gate_text(x, "Retry-After: %s\r\n", seconds[0] == '\0' ? "1" : seconds);
}

void kl_login_failed(struct kl_exchange *x, enum kl_status status, const Kluis__V1__Reply *reply)
{
    const char *limit = kl_gate_explanation(reply);

    switch (status) {
    case KL_EXHAUSTED:
        kl_gate_answer(x, 429, kl_login_retry(x, reply),
                       error_json(x, "temporarily_unavailable", 0,
                                  limit[0] == '\0' ? "too many requests" : limit));
        return;
    case KL_INVALID_ARGUMENT:
    case KL_TOO_LARGE:
        kl_login_refuse(x, 400, "invalid_request", 900144, "%s: %s", kl_gate_field(reply), limit);
        return;
    default:
        kl_login_refuse(x, 503, "temporarily_unavailable", 0, "%s.", kl_status_info(status)->text);
    }
}

/* ---- validating the tenant and the client id ---- */

bool kl_login_tenant(struct kl_exchange *x, struct kl_cluster_ids *out)
{
    const char *tenant = x->args[0];

    if (kl_authority_ids(x->o->authority, out) != KL_OK) {
        kl_login_refuse(x, 503, "temporarily_unavailable", 0,
                        "This node has not loaded the cluster's identity yet. Retry shortly.");
        return false;
    }
    if (strcasecmp(tenant, out->tenant) == 0 || strcasecmp(tenant, kl_gate_domain(x)) == 0 ||
        strcasecmp(tenant, "common") == 0 || strcasecmp(tenant, "organizations") == 0 ||
        strcasecmp(tenant, "adfs") == 0) {
        return true;
    }
    kl_login_refuse(x, 400, "invalid_tenant", 90002,
                    "Tenant '%.64s' not found. Use this cluster's tenant %s, or \"common\".",
                    tenant, out->tenant);
    return false;
}

bool kl_login_app(struct kl_exchange *x, const char *client_id)
{
    if (kl_subscription_check(client_id, NULL) == KL_OK) {
        return true;
    }
    kl_login_refuse(x, 400, "unauthorized_client", 700016,
                    "Application with identifier '%.64s' was not found: client_id must be a UUID.",
                    client_id);
    return false;
}
