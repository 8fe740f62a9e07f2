/* Serves the web portal's embedded files and answers its CORS preflight requests. */
#include "server/gateway/portal.h"

#include "server/gateway/gate_impl.h"

const char *kl_portal_origin(struct kl_exchange *x)
{
    return kl_gate_text(x, "https://management.%s%s", kl_gate_domain(x), x->port);
}

bool kl_portal_is_origin(struct kl_exchange *x)
{
    const char *origin = kl_http_header(x->head, "Origin");

    return origin != NULL && strcmp(origin, kl_portal_origin(x)) == 0;
}

void kl_portal_preflight(struct kl_exchange *x)
{
    kl_gate_answer(
        x, 204,
        "Access-Control-Allow-Methods: GET, PUT, POST, PATCH, DELETE\r\n"
        "Access-Control-Allow-Headers: Authorization, Content-Type, x-ms-client-request-id, "
        "If-Match, If-None-Match\r\n"
        "Access-Control-Max-Age: 600\r\n",
        NULL);
}

/* Returns the portal's security headers. They require Trusted Types but allow no policy, so the
 * browser refuses to turn any string into markup. */
static const char *page_headers(struct kl_exchange *x)
{
    return kl_gate_text(x,
                        "Content-Security-Policy: default-src 'none'; script-src 'self'; "
                        "style-src 'self'; img-src 'self'; connect-src 'self' %s %s %s; "
                        "base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
                        "require-trusted-types-for 'script'; trusted-types 'none'\r\n"
                        "Cross-Origin-Opener-Policy: same-origin\r\n"
                        "Cross-Origin-Resource-Policy: same-origin\r\n"
                        "Referrer-Policy: strict-origin\r\n",
                        kl_gate_url(x, KL_FRONT_LOGIN), kl_gate_url(x, KL_FRONT_GRAPH),
                        kl_gate_vault_url(x, "*"));
}

static void serve_file(struct kl_exchange *x)
{
    const char *name = x->args[0][0] == '\0' ? "index.html" : x->args[0];
    const char *headers = page_headers(x);
    const struct kl_portal_file *file = kl_portal_files;

    while (file->name != NULL && strcmp(file->name, name) != 0) {
        file++;
    }
    if (x->host.is_alias && strcmp(kl_gate_url(x, KL_FRONT_MANAGEMENT), kl_portal_origin(x)) != 0) {
        /* The portal derives the other hosts from its own, which does not work with an alias. */
        kl_gate_answer(x, 302, kl_gate_text(x, "Location: %s/portal/\r\n", kl_portal_origin(x)),
                       NULL);
    } else if (file->name == NULL) {
        kl_gate_refuse(x, 404, "NotFound", NULL, "The portal has no such file.");
    } else if (headers[0] == '\0') {
        kl_gate_failed(x, KL_NO_MEMORY, NULL);
    } else {
        kl_gate_answer_text(x, 200, headers, file->type, (const char *)file->text);
    }
}

/* Sends a browser from the root of the management host to the portal. Other clients get the same
 * answers as for any path without an API. */
static void serve_root(struct kl_exchange *x)
{
    const char *accept = kl_http_header(x->head, "Accept");

    if (accept != NULL && strcasestr(accept, "text/html") != NULL) {
        kl_gate_answer(x, 302, "Location: /portal/\r\nVary: Accept\r\n", NULL);
    } else if (kl_http_header(x->head, "Authorization") == NULL) {
        kl_gate_challenge(x, NULL);
    } else {
        kl_gate_refuse(x, 404, "NotFound", NULL,
                       "No API exists at this path. Check the host name and the path.");
    }
}

const struct kl_gate_route kl_portal_routes[] = {
    {.method = "GET", .path = "/", .serve = serve_root, .open = true},
    {.method = "GET", .path = "/portal/{file?}", .serve = serve_file, .open = true},
    {.method = "HEAD", .path = "/portal/{file?}", .serve = serve_file, .open = true},
    {.path = NULL},
};
