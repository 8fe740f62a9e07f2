/* Fetches the discovery document and the keys of one trusted issuer. */
#include "server/node/tasks/issuers/issuers.h"

#include "common/fetch/fetch.h"
#include "server/auth/discovery.h"
#include "server/auth/jwt.h"
#include "server/handlers/parts.h"

#include <stdio.h>

enum {
    REQUEST_MS = 5000,
    /* A published JWK set is larger than the stored one, because it often has certificates. */
    DOCUMENT_MAX = 256 << 10,
};

struct lookup {
    Kluis__Item__TrustedIssuer *issuer;
    const atomic_bool *stop;
    char *why; /* It has KL_ISSUER_WHY_LEN bytes. */
};

/* Fetches a document. `what` names it in the error message. */
static enum kl_status get(const struct lookup *l, const char *what, const char *url,
                          struct kl_buf *body)
{
    const struct kl_fetch request = {
        .url = url, .ca = l->issuer->ca, .timeout_ms = REQUEST_MS, .stop = l->stop};
    char cause[KL_ISSUER_WHY_LEN] = "";
    const char *action = "";
    unsigned http = 0;
    enum kl_status st = kl_fetch(&request, &http, body, cause, sizeof cause);

    if (st == KL_OK && http == 200) {
        return KL_OK;
    }
    if (st == KL_OK) {
        (void)snprintf(cause, sizeof cause, "the server answered with HTTP %u", http);
        action = http == 401 || http == 403
                     ? "; allow anonymous access to it, or give the keys with --jwks"
                     : "; check the URL and the server";
    } else if (st == KL_UNAUTHENTICATED || st == KL_INVALID_ARGUMENT) {
        action = "; check --issuer-ca and the host name";
    } else if (st == KL_PROTOCOL) {
        action = "; give the final URL";
    }
    (void)snprintf(l->why, KL_ISSUER_WHY_LEN, "cannot fetch the %s: %.150s%s", what, cause, action);
    return KL_IO;
}

static bool is_allowed(const Kluis__Item__TrustedIssuer *issuer, const char *origin)
{
    char allowed[KL_ORIGIN_LEN];
    bool found = kl_url_origin(issuer->issuer, allowed) == KL_OK && strcmp(allowed, origin) == 0;

    for (size_t i = 0; !found && i < issuer->n_allowed_hosts; i++) {
        found = strcmp(issuer->allowed_hosts[i], origin) == 0;
    }
    return found;
}

/* Checks a URL from the discovery document. If the cluster itself will contact it, its host must be
 * one that the administrator named. */
static enum kl_status check_endpoint(const struct lookup *l, const char *member, const char *url,
                                     bool contacted)
{
    char origin[KL_ORIGIN_LEN];

    if (kl_url_origin(url, origin) != KL_OK) {
        (void)snprintf(l->why, KL_ISSUER_WHY_LEN,
                       "the discovery document's %s is missing or is not an https:// URL", member);
        return KL_IO;
    }
    if (contacted && !is_allowed(l->issuer, origin)) {
        (void)snprintf(l->why, KL_ISSUER_WHY_LEN,
                       "the discovery document's %s is on another host, %.100s; if that is "
                       "correct, add it to --allowed-hosts",
                       member, origin);
        return KL_IO;
    }
    return KL_OK;
}

/* Replaces a string of an unpacked message with a copy of `text`, unless that is empty. */
static enum kl_status replace(char **slot, const char *text)
{
    char *copy;

    if (text == NULL || text[0] == '\0') {
        return KL_OK;
    }
    copy = kl_strdup(text);
    if (copy == NULL) {
        return KL_NO_MEMORY;
    }
    kl_free(*slot == protobuf_c_empty_string ? NULL : *slot);
    *slot = copy;
    return KL_OK;
}

static enum kl_status take_endpoints(const struct lookup *l, const struct kl_discovery *d)
{
    Kluis__Item__TrustedIssuer *i = l->issuer;
    enum kl_status st =
        check_endpoint(l, "authorization_endpoint", d->authorization_endpoint, false);

    st = st == KL_OK ? check_endpoint(l, "token_endpoint", d->token_endpoint, true) : st;
    st = st == KL_OK ? replace(&i->authorization_endpoint, d->authorization_endpoint) : st;
    st = st == KL_OK ? replace(&i->token_endpoint, d->token_endpoint) : st;
    i->secret_in_body = d->secret_in_body;
    i->sends_iss = d->sends_iss;
    return st;
}

static enum kl_status discover(const struct lookup *l)
{
    Kluis__Item__TrustedIssuer *i = l->issuer;
    const size_t n = strlen(i->issuer);
    struct kl_buf body = KL_BUF(DOCUMENT_MAX);
    struct kl_discovery d;
    char url[KL_URL_MAX + 1];
    enum kl_status st;

    (void)snprintf(url, sizeof url, "%.*s/.well-known/openid-configuration",
                   (int)(n - (n != 0 && i->issuer[n - 1] == '/')), i->issuer);
    st = get(l, "discovery document", url, &body);
    st = st == KL_OK
             ? kl_discovery_parse(kl_buf_bytes(&body), i->issuer, &d, l->why, KL_ISSUER_WHY_LEN)
             : st;
    if (st == KL_OK && i->jwks_url[0] == '\0') {
        st = check_endpoint(l, "jwks_uri", d.jwks_uri, true);
        st = st == KL_OK ? replace(&i->jwks_uri, d.jwks_uri) : st;
    }
    st = st == KL_OK && i->client_id[0] != '\0' ? take_endpoints(l, &d) : st;
    kl_buf_wipe(&body);
    return st;
}

enum kl_status kl_issuer_look_up(struct kl_issuer_lookup *lookup, const atomic_bool *stop)
{
    Kluis__Item__TrustedIssuer *i = lookup->issuer;
    const struct lookup l = {i, stop, lookup->why};
    struct kl_buf body = KL_BUF(DOCUMENT_MAX);
    struct kl_buf keys = KL_BUF(KL_JWKS_MAX);
    enum kl_status st = i->jwks_url[0] == '\0' ? KL_OK : replace(&i->jwks_uri, i->jwks_url);

    st = st == KL_OK && (i->jwks_url[0] == '\0' || i->client_id[0] != '\0') ? discover(&l) : st;
    st = st == KL_OK ? get(&l, "JWK set", i->jwks_uri, &body) : st;
    st = st == KL_OK ? kl_jwks_select(kl_buf_bytes(&body), &keys, l.why, KL_ISSUER_WHY_LEN) : st;
    st = st == KL_OK ? kl_buf_put_u8(&keys, 0) : st;
    st = st == KL_OK ? replace(&i->jwks, (const char *)keys.ptr) : st;
    if (st != KL_OK && l.why[0] == '\0') {
        (void)snprintf(l.why, KL_ISSUER_WHY_LEN, "cannot keep the JWK set: %s",
                       kl_status_info(st)->text);
    }
    kl_buf_wipe(&body);
    kl_buf_wipe(&keys);
    return st == KL_OK ? KL_OK : KL_IO;
}
