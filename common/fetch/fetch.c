/*
 * Makes outgoing HTTPS requests with libcurl; see fetch.h. It works around these limitations:
 * - Version 7.76 accepts no CA from memory, and later versions may add the system's CAs to it. A
 *   request's CAs therefore get an OpenSSL store of their own, and their digest keeps its
 *   connections apart from those of other CAs.
 * - libcurl overwrites the TLS versions of openssl.cnf, so each connection restores them.
 * - Version 7.76 asks the resolver for "localhost", and raises SIGPIPE after a reset.
 * - The system's CA file is parsed for each connection (see system_cas.h).
 * - A request that times out still waits for its DNS lookup.
 * - Copies of passwords and bodies are freed without being wiped (see libcurl.c).
 */
#include "common/fetch/fetch.h"

#include "common/alloc.h"
#include "common/fetch/libcurl.h"
#include "common/fetch/system_cas.h"
#include "common/os/os.h"

#include <arpa/inet.h>
#include <assert.h>
#include <ctype.h>
#include <openssl/err.h>
#include <openssl/sha.h>
#include <openssl/ssl.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>

enum { POLL_MS = 100, LIBCURL_GRACE_MS = 1000 };

/* ---- URLs and forms ---- */

/* Rejects the characters on which the URL parsers of libcurl and of browsers disagree. */
static bool is_plain_url(const char *url, const char *scheme)
{
    const size_t n = strnlen(url, KL_URL_MAX + 1);

    for (size_t i = 0; i < n; i++) {
        if ((unsigned char)url[i] <= ' ' || (unsigned char)url[i] > '~' ||
            strchr("\\\"<>#", url[i]) != NULL) {
            return false;
        }
    }
    if (n > KL_URL_MAX || strncmp(url, scheme, strlen(scheme)) != 0) {
        return false;
    }
    url += strlen(scheme);
    return strcspn(url, "/?") != 0 && strcspn(url, "@%") >= strcspn(url, "/?");
}

static enum kl_status origin_of(const char *url, const char *scheme, char out[KL_ORIGIN_LEN])
{
    char *host = NULL;
    char *port = NULL;
    CURLU *parsed;
    CURLUcode code;
    bool valid;

    if (!is_plain_url(url, scheme)) {
        return KL_INVALID_ARGUMENT;
    }
    if (!kl_fetch_load(NULL, 0)) {
        return KL_UNAVAILABLE;
    }
    parsed = kl_curl->url();
    code = parsed == NULL ? CURLUE_OUT_OF_MEMORY : kl_curl->url_set(parsed, CURLUPART_URL, url, 0);
    code = code == CURLUE_OK ? kl_curl->url_get(parsed, CURLUPART_HOST, &host, 0) : code;
    code = code == CURLUE_OK ? kl_curl->url_get(parsed, CURLUPART_PORT, &port, CURLU_DEFAULT_PORT)
                             : code;
    valid = code == CURLUE_OK && snprintf(out, KL_ORIGIN_LEN, "%s:%s", host, port) < KL_ORIGIN_LEN;
    if (valid) {
        for (char *c = out; *c != '\0'; c++) {
            *c = (char)tolower((unsigned char)*c);
        }
    }
    kl_curl->free(host);
    kl_curl->free(port);
    kl_curl->url_cleanup(parsed);
    return valid ? KL_OK : code == CURLUE_OUT_OF_MEMORY ? KL_NO_MEMORY : KL_INVALID_ARGUMENT;
}

static bool is_loopback(const char *origin)
{
    char host[KL_ORIGIN_LEN];
    struct in_addr v4;

    (void)snprintf(host, sizeof host, "%.*s", (int)(strrchr(origin, ':') - origin), origin);
    return strcmp(host, "localhost") == 0 || strcmp(host, "[::1]") == 0 ||
           (inet_pton(AF_INET, host, &v4) == 1 && ntohl(v4.s_addr) >> 24 == 127);
}

enum kl_status kl_url_origin(const char *url, char out[KL_ORIGIN_LEN])
{
    return origin_of(url, "https://", out);
}

enum kl_status kl_url_parse(const char *url, struct kl_url *out)
{
    struct kl_url parsed = {.plain = strncmp(url, "http://", strlen("http://")) == 0};
    const enum kl_status st = origin_of(url, parsed.plain ? "http://" : "https://", parsed.origin);

    if (st == KL_OK) {
        parsed.loopback = is_loopback(parsed.origin);
        *out = parsed;
    }
    return st;
}

enum kl_status kl_form_encode(struct kl_buf *to, const char *text)
{
    enum kl_status st = KL_OK;

    for (const unsigned char *c = (const unsigned char *)text; st == KL_OK && *c != '\0'; c++) {
        st = *c < 128 && (isalnum(*c) || strchr("-._~", *c) != NULL)
                 ? kl_buf_put_u8(to, *c)
                 : kl_buf_printf(to, "%%%02X", *c);
    }
    return st;
}

enum kl_status kl_form_add(struct kl_buf *form, const char *name, const char *value)
{
    enum kl_status st = form->len == 0 ? KL_OK : kl_buf_put_u8(form, '&');

    st = st == KL_OK ? kl_form_encode(form, name) : st;
    st = st == KL_OK ? kl_buf_put_u8(form, '=') : st;
    return st == KL_OK ? kl_form_encode(form, value) : st;
}

/* ---- requests ---- */

static sigset_t only_sigpipe(void)
{
    sigset_t set;

    (void)sigemptyset(&set);
    (void)sigaddset(&set, SIGPIPE);
    return set;
}

/* Blocks SIGPIPE on this thread, because some versions of libcurl let a write to a closed
 * connection raise it. Returns true if the signal was blocked already. */
static bool block_sigpipe(void)
{
    const sigset_t set = only_sigpipe();
    sigset_t before;

    (void)pthread_sigmask(SIG_BLOCK, &set, &before);
    return sigismember(&before, SIGPIPE) == 1;
}

/* Discards a pending SIGPIPE and unblocks the signal, unless it was blocked before. */
static void restore_sigpipe(bool was_blocked)
{
    const sigset_t set = only_sigpipe();

    if (!was_blocked) {
        (void)sigtimedwait(&set, NULL, &(struct timespec){0});
        (void)pthread_sigmask(SIG_UNBLOCK, &set, NULL);
    }
}

/* libcurl keeps its cache of connections in the multi handle. */
struct kl_fetch_session {
    CURLM *multi; /* NULL until a request needs it. */
};

struct kl_fetch_session *kl_fetch_session_new(void)
{
    return kl_fetch_load(NULL, 0) ? kl_calloc(1, sizeof(struct kl_fetch_session)) : NULL;
}

void kl_fetch_session_free(struct kl_fetch_session *session)
{
    if (session != NULL) {
        const bool was_blocked = block_sigpipe();

        (void)kl_curl->multi_cleanup(session->multi);
        restore_sigpipe(was_blocked);
        kl_free(session);
    }
}

struct transfer {
    const struct kl_fetch *request;
    CURL *easy;
    struct curl_slist *headers, *connect_to, *resolve;
    struct kl_buf *body;
    enum kl_status body_status;
    bool parsed_system_cas; /* The CAs of system_cas.h replace libcurl's CA file. */
    bool looking_up;        /* libcurl may be waiting for DNS. */
    char error[CURL_ERROR_SIZE];
};

/* cppcheck-suppress constParameterCallback ; libcurl defines the signature. */
static size_t on_data(char *data, size_t size, size_t count, void *arg)
{
    struct transfer *t = arg;

    t->body_status = t->request->discard_body ? KL_OK : kl_buf_put(t->body, data, size * count);
    return t->body_status == KL_OK ? size * count : 0;
}

static int on_lookup(void *resolver, void *reserved, void *arg)
{
    (void)resolver;
    (void)reserved;
    ((struct transfer *)arg)->looking_up = true;
    return 0;
}

static int on_socket(void *arg, curl_socket_t fd, curlsocktype purpose)
{
    (void)fd;
    (void)purpose;
    ((struct transfer *)arg)->looking_up = false;
    return CURL_SOCKOPT_OK;
}

/* Restores the range of TLS versions in openssl.cnf, which libcurl overwrites at both ends, and
 * narrows it to TLS 1.2 or later. libcurl leaves the ciphers and groups as they are. */
static bool restore_versions(SSL_CTX *context)
{
    SSL_CTX *policy = SSL_CTX_new(TLS_client_method());
    bool restored = false;

    if (policy != NULL) {
        const long min = SSL_CTX_get_min_proto_version(policy);

        restored =
            SSL_CTX_set_min_proto_version(context, min > TLS1_2_VERSION ? min : TLS1_2_VERSION) ==
                1 &&
            SSL_CTX_set_max_proto_version(context, SSL_CTX_get_max_proto_version(policy)) == 1;
    }
    SSL_CTX_free(policy);
    return restored;
}

/* Verifies the server against these CAs alone. They get a store of their own, because libcurl may
 * put the system's CAs into its store, before or after the callback. */
static CURLcode trust_only(SSL_CTX *context, const char *ca)
{
    char no_password[] = "";
    BIO *text = BIO_new_mem_buf(ca, -1);
    STACK_OF(X509_INFO) *parsed =
        text == NULL ? NULL : PEM_X509_INFO_read_bio(text, NULL, NULL, no_password);
    X509_STORE *store = X509_STORE_new();
    /* As with libcurl's own store, an intermediate CA may be the trust anchor. */
    bool stored = text != NULL && store != NULL &&
                  X509_STORE_set_flags(store, X509_V_FLAG_PARTIAL_CHAIN) == 1;
    bool found = false;

    for (int i = 0; stored && i < sk_X509_INFO_num(parsed); i++) {
        X509 *certificate = sk_X509_INFO_value(parsed, i)->x509;

        found = found || certificate != NULL;
        stored = certificate == NULL || X509_STORE_add_cert(store, certificate) == 1;
    }
    /* The CAs also complete the chain of a client certificate. */
    stored = stored && SSL_CTX_set1_verify_cert_store(context, store) == 1 &&
             SSL_CTX_set1_chain_cert_store(context, store) == 1;
    X509_STORE_free(store);
    sk_X509_INFO_pop_free(parsed, X509_INFO_free);
    BIO_free(text);
    return !stored ? CURLE_OUT_OF_MEMORY : found ? CURLE_OK : CURLE_SSL_CACERT_BADFILE;
}

static bool has_own_ca(const struct kl_fetch *r)
{
    return r->ca != NULL && r->ca[0] != '\0';
}

static CURLcode on_tls_context(CURL *easy, void *context, void *arg)
{
    struct transfer *t = arg;
    const bool to_proxy = SSL_CTX_get_min_proto_version(context) == TLS1_3_VERSION;

    (void)easy;
    t->looking_up = false; /* With a SOCKS proxy, a lookup can follow the last socket. */
    (void)SSL_CTX_set_options(context, SSL_OP_CLEANSE_PLAINTEXT);
    /* libcurl would write the session keys to the file that SSLKEYLOGFILE names. */
    SSL_CTX_set_keylog_callback(context, NULL);
    if (!restore_versions(context) ||
        (t->parsed_system_cas && !kl_system_cas_add(SSL_CTX_get_cert_store(context)))) {
        return CURLE_OUT_OF_MEMORY;
    }
    return has_own_ca(t->request) && !to_proxy ? trust_only(context, t->request->ca) : CURLE_OK;
}

/* Replaces libcurl's CA file by the parsed copy. libcurl still searches its CA folder, and reports
 * a file that is unusable. */
static CURLcode set_system_cas(struct transfer *t)
{
    if (kl_curl->ca_file == NULL || !kl_system_cas_refresh(kl_curl->ca_file)) {
        return CURLE_OK;
    }
    t->parsed_system_cas = true;
    /* A store that libcurl keeps for the session would still hold a CA that has been removed.
     * Before 7.87, libcurl has neither that store nor this option. */
    (void)kl_curl->easy_setopt(t->easy, CURLOPT_CA_CACHE_TIMEOUT, 0L);
    return kl_curl->easy_setopt(t->easy, CURLOPT_CAINFO, (char *)NULL);
}

/* libcurl does not see the CAs of trust_only(), and would reuse a connection or a TLS session that
 * other CAs have verified. It does compare the CA folder, which therefore gets a name that contains
 * the digest of the CAs and that cannot exist. */
static CURLcode set_own_ca(CURL *easy, const char *ca)
{
    uint8_t digest[SHA256_DIGEST_LENGTH];
    char folder[16 + 2 * sizeof digest] = "/dev/null/";
    const size_t n = strlen(folder);
    CURLcode code;

    if (SHA256((const uint8_t *)ca, strlen(ca), digest) == NULL ||
        OPENSSL_buf2hexstr_ex(folder + n, sizeof folder - n, NULL, digest, sizeof digest, 0) != 1) {
        return CURLE_OUT_OF_MEMORY;
    }
    code = kl_curl->easy_setopt(easy, CURLOPT_CAPATH, folder);
    return code == CURLE_OK ? kl_curl->easy_setopt(easy, CURLOPT_CAINFO, (char *)NULL) : code;
}

static CURLcode set_pem(CURL *easy, CURLoption option, const char *pem)
{
    /* The cast is safe, because libcurl copies the text. */
    struct curl_blob blob = {(void *)(uintptr_t)pem, strlen(pem), CURL_BLOB_COPY};

    return kl_curl->easy_setopt(easy, option, &blob);
}

static CURLcode set_tls(struct transfer *t)
{
    static const struct {
        CURLoption option;
        long value;
    } numbers[] = {
        {CURLOPT_SSL_VERIFYPEER, 1},
        {CURLOPT_SSL_VERIFYHOST, 2},
        /* on_tls_context() replaces these versions. They only let it recognise the connection to an
         * HTTPS proxy, which must not trust the request's CAs. */
        {CURLOPT_SSLVERSION, CURL_SSLVERSION_TLSv1_2},
        {CURLOPT_PROXY_SSLVERSION, CURL_SSLVERSION_TLSv1_3},
    };
    CURLcode code = kl_curl->easy_setopt(t->easy, CURLOPT_SSL_CTX_FUNCTION, on_tls_context);

    for (size_t i = 0; code == CURLE_OK && i < sizeof numbers / sizeof numbers[0]; i++) {
        code = kl_curl->easy_setopt(t->easy, numbers[i].option, numbers[i].value);
    }
    if (code != CURLE_OK) {
        return code;
    }
    return has_own_ca(t->request) ? set_own_ca(t->easy, t->request->ca) : set_system_cas(t);
}

/* Returns false if a header could add a second header or end the request's head. */
static bool has_valid_headers(const struct kl_fetch *r)
{
    for (const char *const *h = r->headers; h != NULL && *h != NULL; h++) {
        for (const char *c = *h; *c != '\0'; c++) {
            if (*c < ' ' || *c > '~') {
                return false;
            }
        }
    }
    return true;
}

static bool add_header(struct transfer *t, const char *line)
{
    struct curl_slist *list = kl_curl->slist_append(t->headers, line);

    t->headers = list == NULL ? t->headers : list;
    return list != NULL;
}

static bool add_headers(struct transfer *t)
{
    const struct kl_fetch *r = t->request;
    char type[128];
    /* The empty Expect header keeps libcurl from waiting before it sends a large body. */
    bool added = add_header(t, "Accept: application/json, */*") && add_header(t, "Expect:");

    if (added && r->content_type != NULL) {
        (void)snprintf(type, sizeof type, "Content-Type: %s", r->content_type);
        added = add_header(t, type);
    }
    for (const char *const *h = r->headers; added && h != NULL && *h != NULL; h++) {
        added = add_header(t, *h);
    }
    return added;
}

static CURLcode set_options(struct transfer *t, bool direct)
{
    const struct kl_fetch *r = t->request;
    const bool post = r->content_type != NULL || r->form.len != 0;
    const struct kl_bytes content = r->content_type != NULL ? r->content : r->form;
    const void *data = content.len == 0 ? (const void *)"" : content.ptr;
    const struct {
        CURLoption option;
        long value;
    } numbers[] = {
        {CURLOPT_NOSIGNAL, 1},
        {CURLOPT_FOLLOWLOCATION, 0},
        {CURLOPT_PROTOCOLS, CURLPROTO_HTTPS | (r->allow_http ? CURLPROTO_HTTP : 0)},
        /* libcurl divides this time among a host's addresses. The deadline of run() comes first,
         * because at its own, an old libcurl would wait for a hanging DNS lookup. */
        {CURLOPT_TIMEOUT_MS, (long)r->timeout_ms + LIBCURL_GRACE_MS},
        {CURLOPT_HTTP_VERSION, CURL_HTTP_VERSION_1_1},
        {CURLOPT_POSTFIELDSIZE, post ? (long)content.len : -1},
    };
    const struct {
        CURLoption option;
        const void *value; /* NULL keeps the default. */
    } pointers[] = {
        {CURLOPT_ERRORBUFFER, t->error},     {CURLOPT_URL, r->url},
        {CURLOPT_PROXY, direct ? "" : NULL}, {CURLOPT_USERAGENT, "kluis"},
        {CURLOPT_HTTPHEADER, t->headers},    {CURLOPT_USERNAME, r->user},
        {CURLOPT_PASSWORD, r->password},     {CURLOPT_WRITEDATA, t},
        {CURLOPT_RESOLVER_START_DATA, t},    {CURLOPT_SOCKOPTDATA, t},
        {CURLOPT_SSL_CTX_DATA, t},           {CURLOPT_POSTFIELDS, post ? data : NULL},
    };
    CURLcode code = kl_curl->easy_setopt(t->easy, CURLOPT_WRITEFUNCTION, on_data);

    code = code == CURLE_OK
               ? kl_curl->easy_setopt(t->easy, CURLOPT_RESOLVER_START_FUNCTION, on_lookup)
               : code;
    code =
        code == CURLE_OK ? kl_curl->easy_setopt(t->easy, CURLOPT_SOCKOPTFUNCTION, on_socket) : code;
    for (size_t i = 0; code == CURLE_OK && i < sizeof numbers / sizeof numbers[0]; i++) {
        code = kl_curl->easy_setopt(t->easy, numbers[i].option, numbers[i].value);
    }
    for (size_t i = 0; code == CURLE_OK && i < sizeof pointers / sizeof pointers[0]; i++) {
        if (pointers[i].value != NULL) {
            code = kl_curl->easy_setopt(t->easy, pointers[i].option, pointers[i].value);
        }
    }
    return code;
}

/* libcurl verifies the host of the URL. The URL therefore gets the server's name, while the
 * connection and the Host header keep the original host. */
static CURLcode set_server_name(struct transfer *t, const char *origin)
{
    const char *rest = t->request->url + strlen("https://");
    char text[KL_URL_MAX + KL_ORIGIN_LEN + 16];
    const char *name = t->request->route.server_name;
    const bool v6 = strchr(name, ':') != NULL;
    const int host_n = (int)strcspn(rest, "/?");
    CURLcode code;

    (void)snprintf(text, sizeof text, "::%s", origin);
    t->connect_to = kl_curl->slist_append(NULL, text);
    (void)snprintf(text, sizeof text, "Host: %.*s", host_n, rest);
    if (t->connect_to == NULL || !add_header(t, text)) {
        return CURLE_OUT_OF_MEMORY;
    }
    (void)snprintf(text, sizeof text, "https://%s%.255s%s%s", v6 ? "[" : "", name, v6 ? "]" : "",
                   rest + host_n);
    code = kl_curl->easy_setopt(t->easy, CURLOPT_URL, text);
    return code == CURLE_OK ? kl_curl->easy_setopt(t->easy, CURLOPT_CONNECT_TO, t->connect_to)
                            : code;
}

/* "localhost" and the names below it are this machine, but libcurl 7.76 would ask the resolver. */
static CURLcode pin_localhost(struct transfer *t, const char *origin)
{
    char text[KL_ORIGIN_LEN + 32];

    if (strncmp(origin, "localhost:", strlen("localhost:")) != 0 &&
        strstr(origin, ".localhost:") == NULL) {
        return CURLE_OK;
    }
    (void)snprintf(text, sizeof text, "%s:127.0.0.1,[::1]", origin);
    t->resolve = kl_curl->slist_append(NULL, text);
    return t->resolve == NULL ? CURLE_OUT_OF_MEMORY
                              : kl_curl->easy_setopt(t->easy, CURLOPT_RESOLVE, t->resolve);
}

static CURLcode set_route(struct transfer *t, const struct kl_url *url)
{
    const struct kl_fetch_route *route = &t->request->route;
    CURLcode code = pin_localhost(t, url->origin);

    if (code == CURLE_OK && route->unix_socket != NULL) {
        code = kl_curl->easy_setopt(t->easy, CURLOPT_UNIX_SOCKET_PATH, route->unix_socket);
    }
    if (url->plain) {
        return code;
    }
    code = code == CURLE_OK ? set_tls(t) : code;
    if (code == CURLE_OK && route->proxy != NULL) {
        code = kl_curl->easy_setopt(t->easy, CURLOPT_PROXY, route->proxy);
        code = code == CURLE_OK ? kl_curl->easy_setopt(t->easy, CURLOPT_NOPROXY, "") : code;
    }
    if (code == CURLE_OK && route->certificate != NULL && route->key != NULL) {
        /* Without a password, OpenSSL would ask for that of an encrypted key on the terminal. */
        code = kl_curl->easy_setopt(t->easy, CURLOPT_KEYPASSWD, "");
        code = code == CURLE_OK ? set_pem(t->easy, CURLOPT_SSLCERT_BLOB, route->certificate) : code;
        code = code == CURLE_OK ? set_pem(t->easy, CURLOPT_SSLKEY_BLOB, route->key) : code;
    }
    return code == CURLE_OK && route->server_name != NULL ? set_server_name(t, url->origin) : code;
}

static void note_location(const struct transfer *t, bool may_follow)
{
    char *to = NULL;

    if (t->request->location != NULL) {
        (void)kl_curl->easy_getinfo(t->easy, CURLINFO_REDIRECT_URL, &to);
        (void)snprintf(t->request->location, KL_URL_MAX + 1, "%s",
                       !may_follow || to == NULL || strlen(to) > KL_URL_MAX ? "" : to);
    }
}

struct abandoned {
    CURLM *multi;
    CURL *easy;
};

static void *end_abandoned(void *arg)
{
    struct abandoned *a = arg;

    (void)kl_curl->multi_remove_handle(a->multi, a->easy);
    kl_curl->easy_cleanup(a->easy);
    (void)kl_curl->multi_cleanup(a->multi);
    kl_free(a);
    return NULL;
}

/* Before 7.87, libcurl waits for a hanging DNS lookup when a transfer ends. This leaves the wait
 * and both handles to a new thread. If it returns false, the caller keeps them. */
static bool abandon(struct transfer *t, CURLM *multi)
{
    struct abandoned *a = kl_malloc(sizeof *a);
    pthread_t thread;

    if (a == NULL) {
        return false;
    }
    *a = (struct abandoned){multi, t->easy};
    /* Nothing has been sent or received, so libcurl uses no other memory of the caller. */
    (void)kl_curl->easy_setopt(t->easy, CURLOPT_ERRORBUFFER, (char *)NULL);
    if (!kl_os_thread_start(&thread, end_abandoned, a)) {
        kl_free(a);
        return false;
    }
    (void)pthread_detach(thread);
    t->easy = NULL;
    return true;
}

/* Runs the transfer until it ends, the deadline passes or the stop flag is set. */
static CURLcode run(const struct transfer *t, CURLM *multi)
{
    const uint64_t deadline_ms = kl_os_monotonic_us() / 1000 + t->request->timeout_ms;
    const atomic_bool *stop = t->request->stop;
    int running = 1;

    while (kl_curl->multi_perform(multi, &running) == CURLM_OK) {
        const uint64_t now_ms = kl_os_monotonic_us() / 1000;
        const uint64_t left_ms = now_ms < deadline_ms ? deadline_ms - now_ms : 0;

        if (running == 0) {
            const CURLMsg *message = kl_curl->multi_info_read(multi, &running);

            return message == NULL ? CURLE_OUT_OF_MEMORY : message->data.result;
        }
        if (stop != NULL && atomic_load(stop)) {
            return CURLE_ABORTED_BY_CALLBACK;
        }
        if (kl_curl->multi_poll(multi, NULL, 0, left_ms < POLL_MS ? (int)left_ms : POLL_MS, NULL) !=
            CURLM_OK) {
            break;
        }
        if (kl_os_monotonic_us() / 1000 > deadline_ms) {
            return CURLE_OPERATION_TIMEDOUT;
        }
    }
    return CURLE_OUT_OF_MEMORY;
}

/* Uses the multi interface, which allows checking the stop flag often. It may set t->easy to NULL. */
static CURLcode perform(struct transfer *t)
{
    struct kl_fetch_session own = {NULL};
    struct kl_fetch_session *session = t->request->session == NULL ? &own : t->request->session;
    const bool waits_for_dns = kl_curl->easy_setopt(t->easy, CURLOPT_QUICK_EXIT, 1L) != CURLE_OK;
    CURLcode code = CURLE_OUT_OF_MEMORY;
    const bool was_blocked = block_sigpipe();

    if (session->multi == NULL && (session->multi = kl_curl->multi_init()) != NULL) {
        /* From 8.20 on, the DNS threads belong to this handle. Earlier versions refuse the option. */
        (void)kl_curl->multi_setopt(session->multi, CURLMOPT_QUICK_EXIT, 1L);
    }
    if (session->multi != NULL && kl_curl->multi_add_handle(session->multi, t->easy) == CURLM_OK) {
        code = run(t, session->multi);
        if ((code == CURLE_OPERATION_TIMEDOUT || code == CURLE_ABORTED_BY_CALLBACK) &&
            waits_for_dns && t->looking_up && abandon(t, session->multi)) {
            session->multi = NULL;
        } else {
            (void)kl_curl->multi_remove_handle(session->multi, t->easy);
        }
    }
    (void)kl_curl->multi_cleanup(own.multi);
    restore_sigpipe(was_blocked);
    return code;
}

static enum kl_status explain(struct transfer *t, CURLcode code, char *why, size_t why_len)
{
    const char *detail = t->error[0] != '\0' ? t->error : kl_curl->easy_strerror(code);

    /* The detail can quote the server's certificate, and ends up in logs and on terminals. */
    for (char *c = t->error; *c != '\0'; c++) {
        *c = (char)(*c == '"' ? '\'' : *c < ' ' || *c > '~' ? '?' : *c);
    }
    if (t->body_status == KL_TOO_LARGE) {
        (void)snprintf(why, why_len, "the response is larger than %zu bytes", t->body->max);
        return KL_TOO_LARGE;
    }
    switch (t->body_status == KL_OK ? code : CURLE_OUT_OF_MEMORY) {
    case CURLE_OUT_OF_MEMORY:
        (void)snprintf(why, why_len, "out of memory");
        return KL_NO_MEMORY;
    case CURLE_ABORTED_BY_CALLBACK:
        (void)snprintf(why, why_len, "the request was cancelled");
        return KL_CANCELLED;
    case CURLE_OPERATION_TIMEDOUT:
        (void)snprintf(why, why_len, "no complete response arrived within %u ms",
                       t->request->timeout_ms);
        return KL_TIMEOUT;
    case CURLE_SSL_CACERT_BADFILE:
        (void)snprintf(why, why_len, "the CA certificates cannot be read (%s)",
                       has_own_ca(t->request) ? "they are not certificates in PEM" : detail);
        return KL_INVALID_ARGUMENT;
    case CURLE_SSL_CERTPROBLEM:
        (void)snprintf(why, why_len, "the client certificate or its key cannot be used (%s)",
                       detail);
        return KL_INVALID_ARGUMENT;
    case CURLE_PEER_FAILED_VERIFICATION:
        (void)snprintf(why, why_len, "the server's certificate is not accepted (%s)", detail);
        return KL_UNAUTHENTICATED;
    default:
        (void)snprintf(why, why_len, "the connection failed (%s)", detail);
        return KL_UNAVAILABLE;
    }
}

enum kl_status kl_fetch(const struct kl_fetch *request, unsigned *http_status, struct kl_buf *body,
                        char *why, size_t why_len)
{
    struct transfer t = {.request = request, .body = body};
    struct kl_url url = {0};
    CURLcode code = CURLE_OUT_OF_MEMORY;
    long status = 0;
    curl_off_t retry_after = 0;
    enum kl_status st;

    assert(request->timeout_ms != 0 && body->len == 0);
    assert(request->content_type == NULL || request->form.len == 0);
    if (!kl_fetch_load(why, why_len)) {
        return KL_UNAVAILABLE;
    }
    st = kl_url_parse(request->url, &url);
    if (st == KL_INVALID_ARGUMENT || (url.plain && !request->allow_http)) {
        (void)snprintf(why, why_len, "the address is not an %s URL of at most %d bytes",
                       request->allow_http ? "http:// or https://" : "https://", KL_URL_MAX);
        return KL_INVALID_ARGUMENT;
    }
    if (!has_valid_headers(request)) {
        (void)snprintf(why, why_len, "a request header is not printable ASCII");
        return KL_INVALID_ARGUMENT;
    }
    t.easy = st == KL_OK ? kl_curl->easy_init() : NULL;
    if (t.easy != NULL && add_headers(&t)) {
        code = set_options(&t, url.loopback || url.plain);
        code = code == CURLE_OK ? set_route(&t, &url) : code;
        code = code == CURLE_OK ? perform(&t) : code;
    }
    if (t.easy != NULL) {
        (void)kl_curl->easy_getinfo(t.easy, CURLINFO_RESPONSE_CODE, &status);
        (void)kl_curl->easy_getinfo(t.easy, CURLINFO_RETRY_AFTER, &retry_after);
    }
    st = code == CURLE_OK ? KL_OK : explain(&t, code, why, why_len);
    if (status / 100 == 3) {
        (void)snprintf(why, why_len, "the server sent a redirect (HTTP %ld), which is not followed",
                       status);
        /* Other redirects may lead to a login page, which must not get the request's credentials. */
        note_location(&t, status == 307 || status == 308);
        st = KL_PROTOCOL;
    }
    kl_curl->easy_cleanup(t.easy);
    kl_curl->slist_free_all(t.headers);
    kl_curl->slist_free_all(t.connect_to);
    kl_curl->slist_free_all(t.resolve);
    ERR_clear_error();
    if (st != KL_OK) {
        kl_buf_wipe(body);
        return st;
    }
    *http_status = (unsigned)status;
    if (request->retry_after_s != NULL) {
        /* A date in the past gives a negative number. */
        retry_after = retry_after < 0 ? 0 : retry_after;
        *request->retry_after_s = retry_after > INT32_MAX ? INT32_MAX : (unsigned)retry_after;
    }
    return KL_OK;
}
