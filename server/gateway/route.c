/* Parses the path and the query of a request, and finds its route. */
#include "server/gateway/gate_impl.h"

#include "common/names.h"

#include <strings.h>

static char *copy(struct kl_exchange *x, const char *text)
{
    const size_t n = strlen(text) + 1;
    char *kept = kl_arena_alloc(&x->arena, n);

    if (kept != NULL) {
        memcpy(kept, text, n);
    }
    return kept;
}

/* ---- finding the route ---- */

/* Cuts the next segment off *path in place and returns it, or NULL at the end. A trailing slash
 * does not start another segment. */
static char *next_segment(char **path)
{
    char *segment = *path;
    char *slash;

    if (segment == NULL || segment[0] == '\0') {
        return NULL;
    }
    slash = strchr(segment, '/');
    *path = slash == NULL ? NULL : slash + 1;
    if (slash != NULL) {
        *slash = '\0';
    }
    return segment;
}

enum { SEGMENT_MAX_LEN = 1024 };

/* Percent-decodes `text` in place. Rejects control characters, because names are copied unchanged
 * into responses, messages and the audit log. */
static bool decode(char *text, bool plus, size_t max)
{
    return kl_http_decode(text, plus) && kl_text_check(text, max) == KL_OK;
}

static bool split(struct kl_exchange *x, const char **out, size_t *n)
{
    char *path = copy(x, x->head->path + 1);
    char *segment;

    *n = 0;
    if (path != NULL && x->host.front == KL_FRONT_VAULT) {
        path += strspn(path, "/"); /* Terraform appends "/keys" to a URI that ends in a slash. */
    }
    while ((segment = next_segment(&path)) != NULL) {
        if (*n == KL_GATE_SEGMENTS_MAX || !decode(segment, false, SEGMENT_MAX_LEN)) {
            return false;
        }
        out[(*n)++] = segment;
    }
    return true;
}

/* Returns true if the segments match the pattern, and stores the values of its {…} placeholders in
 * `args`. */
static bool fits(const char *pattern, const char *const *segments, size_t n, const char **args)
{
    size_t args_n = 0;
    size_t i = 0;

    for (size_t k = 0; k < KL_GATE_ARGS_MAX; k++) {
        args[k] = NULL; /* Clear values left by an earlier pattern that matched in part. */
    }
    while (pattern[0] == '/' && pattern[1] != '\0') { /* The pattern "/" has no segments. */
        const size_t len = strcspn(++pattern, "/");
        const bool optional = len > 2 && pattern[len - 2] == '?';

        if (i == n && !(optional && pattern[0] == '{')) {
            return false;
        }
        if (pattern[0] == '{') {
            args[args_n++] = i < n ? segments[i] : "";
        } else if (strlen(segments[i]) != len || strncasecmp(segments[i], pattern, len) != 0) {
            return false;
        }
        i += i < n;
        pattern += len;
    }
    return i == n;
}

/* Rules most patterns out by their first character. Bit 0x20 is the case of a letter. */
static bool may_fit(const char *pattern, const struct kl_gate_path *path)
{
    return path->n == 0 || pattern[1] == '{' || pattern[1] == '/' ||
           ((pattern[1] ^ path->segments[0][0]) & ~0x20) == 0;
}

const struct kl_gate_route *const *kl_gate_tables(enum kl_front front)
{
    static const struct kl_gate_route *const tables[][7] = {
        [KL_FRONT_VAULT] = {kl_secret_routes, kl_key_routes, kl_certificate_routes,
                            kl_lifecycle_routes, kl_audit_routes, kl_crl_routes, NULL},
        [KL_FRONT_MANAGEMENT] = {kl_arm_routes, kl_deployment_routes, kl_portal_routes, NULL},
        [KL_FRONT_LOGIN] = {kl_login_routes, NULL},
        [KL_FRONT_GRAPH] = {kl_graph_routes, NULL},
    };

    return tables[front];
}

/* Returns the first route for this method and path, and sets x->args; NULL if there is none. */
static const struct kl_gate_route *find_exact(struct kl_exchange *x, const char *method,
                                              const struct kl_gate_path *path)
{
    for (const struct kl_gate_route *const *t = kl_gate_tables(x->host.front); *t != NULL; t++) {
        for (const struct kl_gate_route *route = *t; route->path != NULL; route++) {
            if (may_fit(route->path, path) && strcmp(route->method, method) == 0 &&
                fits(route->path, path->segments, path->n, x->args)) {
                return route;
            }
        }
    }
    return NULL;
}

/* Finds the route for a request. A HEAD request without its own route uses the GET route, and the
 * HTTP server omits the body. */
static const struct kl_gate_route *find(struct kl_exchange *x, const char *method,
                                        const struct kl_gate_path *path)
{
    const struct kl_gate_route *route = find_exact(x, method, path);

    return route == NULL && strcmp(method, "HEAD") == 0 ? find_exact(x, "GET", path) : route;
}

/* Azure's paths for issuers and contacts hide the certificates that have those names. A tilde before
 * such a name, which no object's name has, selects the certificate. */
static void unescape_name(struct kl_exchange *x, const struct kl_gate_path *path)
{
    if (x->route != NULL && path->n > 1 && x->args[0] == path->segments[1] &&
        x->args[0][0] == '~' && strcasecmp(path->segments[0], "certificates") == 0 &&
        (strcasecmp(x->args[0], "~issuers") == 0 || strcasecmp(x->args[0], "~contacts") == 0)) {
        x->args[0]++;
    }
}

bool kl_gate_find_route(struct kl_exchange *x, struct kl_gate_path *path)
{
    if (!split(x, path->segments, &path->n)) {
        return false;
    }
    x->route = find(x, x->head->method, path);
    /* The .NET SDK posts to /keys//restore and /certificates//NAME/import. An empty segment that
     * fits a route keeps its meaning, which is the current version or a missing name. */
    if (x->route == NULL && x->host.front == KL_FRONT_VAULT &&
        strcmp(x->head->method, "POST") == 0 && path->n > 2 && path->segments[1][0] == '\0') {
        path->n--;
        memmove(&path->segments[1], &path->segments[2], (path->n - 1) * sizeof path->segments[0]);
        x->route = find(x, x->head->method, path);
    }
    unescape_name(x, path);
    return true;
}

void kl_gate_refuse_route(struct kl_exchange *x, const struct kl_gate_path *path)
{
    static const char *const methods[] = {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"};
    const char *allowed = "";

    for (size_t i = 0; i < sizeof methods / sizeof methods[0]; i++) {
        if (find(x, methods[i], path) != NULL) {
            allowed =
                kl_gate_text(x, "%s%s%s", allowed, allowed[0] == '\0' ? "" : ", ", methods[i]);
        }
    }
    if (allowed[0] == '\0') {
        kl_gate_refuse(x, 404, "NotFound", NULL,
                       "No API exists at this path. Check the host name and the path.");
    } else {
        kl_gate_refuse_method(x, allowed);
    }
}

/* ---- reading the query ---- */

/* Turns the encoded line breaks in an identity provider's error text into spaces, because decode()
 * rejects them. Microsoft Entra ID sends such texts. */
static void join_lines(char *encoded)
{
    for (char *at = encoded; (at = strstr(at, "%0")) != NULL; at += 2) {
        if (at[2] != '\0' && strchr("aAdD", at[2]) != NULL) {
            at[1] = '2';
            at[2] = '0';
        }
    }
}

bool kl_gate_read_query(struct kl_exchange *x)
{
    char *at = copy(x, x->head->query);

    while (at != NULL && *at != '\0') {
        char *end = strchr(at, '&');
        char *value;

        if (end != NULL) {
            *end = '\0';
        }
        value = strchr(at, '=');
        if (value != NULL) {
            *value++ = '\0';
        }
        if (value != NULL && x->host.front == KL_FRONT_LOGIN &&
            strcmp(at, "error_description") == 0) {
            join_lines(value);
        }
        if (x->query_n == KL_GATE_QUERY_MAX || !decode(at, true, KL_HTTP_TARGET_MAX) ||
            (value != NULL && !decode(value, true, KL_HTTP_TARGET_MAX))) {
            return false;
        }
        x->query[x->query_n].name = at;
        x->query[x->query_n++].value = value == NULL ? "" : value;
        at = end == NULL ? NULL : end + 1;
    }
    return true;
}

const char *kl_gate_query(const struct kl_exchange *x, const char *name)
{
    for (size_t i = 0; i < x->query_n; i++) {
        if (strcasecmp(x->query[i].name, name) == 0) {
            return x->query[i].value;
        }
    }
    return "";
}
