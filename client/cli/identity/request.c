/*
 * Parses token requests in version 2019-08-01 of App Service's identity protocol. The endpoint
 * closes each connection after one response and accepts no body, so it needs no message framing.
 */
#include "client/cli/identity/request.h"

#include "common/names.h"

#include <stdbool.h>
#include <string.h>
#include <strings.h>

/* Ends `text` at the first `separator` and returns the rest, or NULL if there is no separator. */
static char *cut(char *text, const char *separator)
{
    char *at = strstr(text, separator);

    if (at == NULL) {
        return NULL;
    }
    *at = '\0';
    return at + strlen(separator);
}

/* Compares in a time that depends only on the lengths. */
static bool is_secret(const char *value, size_t len, const char *secret)
{
    volatile unsigned char difference = 0;

    if (len != strlen(secret)) {
        return false;
    }
    for (size_t i = 0; i < len; i++) {
        difference = (unsigned char)(difference | (value[i] ^ secret[i]));
    }
    return difference == 0;
}

/* Returns true if the first X-IDENTITY-HEADER among the header lines has the secret. */
static bool is_authorized(char *lines, const char *secret)
{
    for (char *line = lines; line != NULL && line[0] != '\0'; line = lines) {
        const char *value;

        lines = cut(line, "\r\n");
        value = cut(line, ":");
        if (value != NULL && strcasecmp(line, "X-IDENTITY-HEADER") == 0) {
            size_t len;

            value += strspn(value, " \t");
            len = strcspn(value, " \t");
            return value[len + strspn(value + len, " \t")] == '\0' && is_secret(value, len, secret);
        }
    }
    return false;
}

/* Decodes %XX escapes in place. Returns false unless the result is printable ASCII. */
static bool decode(char *text)
{
    char *to = text;

    for (; *text != '\0'; text++) {
        int c = (unsigned char)*text;

        if (c == '%') {
            if (kl_hex_digit(text[1]) < 0 || kl_hex_digit(text[2]) < 0) {
                return false;
            }
            c = kl_hex_digit(text[1]) * 16 + kl_hex_digit(text[2]);
            text += 2;
        }
        if (c < ' ' || c > '~') {
            return false;
        }
        *to++ = (char)c;
    }
    *to = '\0';
    return true;
}

/* Derives the audience from the resource. Returns NULL, or a message if that is not possible. */
static const char *find_audience(struct kl_identity_request *r)
{
    static const char scheme[] = "https://";
    size_t n = strlen(scheme);

    if (r->resource == NULL || strncasecmp(r->resource, scheme, n) != 0 ||
        strlen(r->resource) > KL_IDENTITY_RESOURCE_MAX) {
        return "the parameter resource must be a URL of at most 300 characters, such as "
               "https://vault.DOMAIN";
    }
    n += strcspn(r->resource + n, ":/");
    kl_name_fold(r->resource, r->audience, sizeof r->audience);
    r->audience[n] = '\0';
    return NULL;
}

/* Reads the parameters, and ignores unknown ones. Returns NULL, or a message about a wrong one. */
static const char *read_query(char *query, struct kl_identity_request *r)
{
    const char *version = "";

    for (char *name = query; name != NULL; name = query) {
        char *value;

        query = cut(name, "&");
        value = cut(name, "=");
        if (value == NULL || value[0] == '\0') {
            continue;
        }
        if (!decode(value)) {
            return "a parameter has a malformed escape, or a character that is not printable ASCII";
        }
        if (strcmp(name, "api-version") == 0) {
            version = value;
        } else if (strcmp(name, "resource") == 0) {
            r->resource = value;
        } else if (strcmp(name, "client_id") == 0) {
            r->client_id = value;
        } else if (strcmp(name, "principal_id") == 0 || strcmp(name, "object_id") == 0) {
            r->principal_id = value;
        } else if (strcmp(name, "mi_res_id") == 0 || strcmp(name, "msi_res_id") == 0) {
            return "an identity of kluis has no resource id; select it by client_id, or not at all";
        }
    }
    /* Later versions only add optional parameters. Earlier ones have another response. */
    if (strlen(version) < strlen("2019-08-01") || version[0] != '2' ||
        strcmp(version, "2019-08-01") < 0) {
        return "the parameter api-version must be 2019-08-01 or later";
    }
    return find_audience(r);
}

unsigned kl_identity_request_parse(char *text, const char *secret, struct kl_identity_request *out,
                                   const char **why)
{
    char *headers = cut(text, "\r\n");
    char *path = cut(text, " ");
    const char *protocol = path == NULL ? NULL : cut(path, " ");
    char *query;

    *out = (struct kl_identity_request){0};
    if (headers == NULL || protocol == NULL ||
        (strcmp(protocol, "HTTP/1.1") != 0 && strcmp(protocol, "HTTP/1.0") != 0)) {
        *why = "the request is not HTTP/1.1";
        return 400;
    }
    if (!is_authorized(headers, secret)) {
        *why = "the header X-IDENTITY-HEADER is missing or wrong; send the value of the variable "
               "IDENTITY_HEADER";
        return 401;
    }
    query = cut(path, "?");
    if (strcmp(path, KL_IDENTITY_PATH) != 0 && strcmp(path, KL_IDENTITY_PATH "/") != 0) {
        *why = "the path is unknown; use the URL in the variable IDENTITY_ENDPOINT";
        return 404;
    }
    if (strcmp(text, "GET") != 0) {
        *why = "the method must be GET";
        return 405;
    }
    *why = read_query(query, out);
    return *why == NULL ? 200 : 400;
}
