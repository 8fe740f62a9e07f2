/* Tests the restrictions on outgoing requests that kluis enforces in place of libcurl. */
#include "common/fetch/fetch.h"
#include "common/fetch/libcurl.h"
#include "tests/lib/test.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <openssl/conf.h>
#include <openssl/ssl.h>
#include <pthread.h>
#include <signal.h>
#include <string.h>
#include <unistd.h>

enum { LONG_MS = 60000, PEM_LEN = 1024, CONNECTIONS_MAX = 16 };

/* A TLS server with a self-signed certificate for localhost. It keeps its connections open. */
static struct {
    SSL_CTX *context;
    int listener;
    pthread_t acceptor, threads[CONNECTIONS_MAX];
    atomic_uint connections, requests;
    atomic_int client_certificates;
    _Atomic(const char *) last_response; /* If set, the server sends this and disconnects. */
    char url[64], ca[PEM_LEN], other_ca[PEM_LEN];
} server;

static atomic_bool lookup_started;
static char why[512];

/* Replaces the resolver. It knows no name, and never returns for "hangs.test". */
int getaddrinfo(const char *name, const char *service, const struct addrinfo *req,
                struct addrinfo **pai)
{
    (void)service;
    (void)req;
    (void)pai;
    while (strcmp(name, "hangs.test") == 0) {
        atomic_store(&lookup_started, true);
        (void)pause();
    }
    return EAI_NONAME;
}

/* Creates a certificate, writes it to `pem`, and makes it the server's. */
static void make_certificate(char pem[PEM_LEN])
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *x = X509_new();
    BIO *text = BIO_new(BIO_s_mem());

    CHECK(X509_NAME_add_entry_by_txt(X509_get_subject_name(x), "CN", MBSTRING_ASC,
                                     (const uint8_t *)"localhost", -1, -1, 0));
    CHECK(X509_set_issuer_name(x, X509_get_subject_name(x)) && X509_set_pubkey(x, key));
    CHECK(X509_gmtime_adj(X509_getm_notBefore(x), -3600) != NULL);
    CHECK(X509_gmtime_adj(X509_getm_notAfter(x), 3600) != NULL);
    CHECK(X509_sign(x, key, EVP_sha256()) > 0 && PEM_write_bio_X509(text, x));
    CHECK(BIO_read(text, pem, PEM_LEN - 1) > 0);
    CHECK(SSL_CTX_use_certificate(server.context, x) &&
          SSL_CTX_use_PrivateKey(server.context, key));
    BIO_free(text);
    X509_free(x);
    EVP_PKEY_free(key);
}

static void *answer(void *ssl)
{
    static const char response[] = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    char request[4096];

    while (SSL_read(ssl, request, sizeof request) > 0) {
        const char *last = server.last_response;

        server.requests++;
        if (last != NULL) {
            (void)SSL_write(ssl, last, (int)strlen(last));
            break;
        }
        (void)SSL_write(ssl, response, sizeof response - 1);
    }
    (void)close(SSL_get_fd(ssl));
    SSL_free(ssl);
    return NULL;
}

static void *accept_all(void *arg)
{
    int fd;

    while (server.connections < CONNECTIONS_MAX &&
           (fd = accept(server.listener, NULL, NULL)) >= 0) {
        SSL *ssl = SSL_new(server.context);

        (void)SSL_set_fd(ssl, fd);
        SSL_set_accept_state(ssl);
        (void)pthread_create(&server.threads[server.connections++], NULL, answer, ssl);
    }
    return arg;
}

/* Gives the TLS contexts that are created from now on these lines of openssl.cnf. */
static void set_policy(const char *lines)
{
    char path[512];
    FILE *file;

    (void)snprintf(path, sizeof path, "%s/openssl.cnf", test_dir());
    file = fopen(path, "we");
    CHECK(file != NULL);
    (void)fprintf(file, "openssl_conf = a\n[a]\nssl_conf = b\n[b]\nsystem_default = c\n[c]\n%s\n",
                  lines);
    CHECK_EQ(fclose(file), 0);
    CHECK_EQ(CONF_modules_load_file(path, NULL, 0), 1);
}

static void start_server(const char *policy)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t len = sizeof address;

    (void)signal(SIGPIPE, SIG_IGN);
    CHECK(kl_fetch_load(NULL, 0));
    set_policy(policy);
    memset(&server, 0, sizeof server);
    server.context = SSL_CTX_new(TLS_server_method());
    make_certificate(server.other_ca);
    make_certificate(server.ca);
    server.listener = socket(AF_INET, SOCK_STREAM, 0);
    CHECK_EQ(bind(server.listener, (struct sockaddr *)&address, len), 0);
    CHECK_EQ(getsockname(server.listener, (struct sockaddr *)&address, &len), 0);
    CHECK_EQ(listen(server.listener, 8), 0);
    (void)snprintf(server.url, sizeof server.url, "https://localhost:%u", ntohs(address.sin_port));
    CHECK_EQ(pthread_create(&server.acceptor, NULL, accept_all, NULL), 0);
}

static void stop_server(void)
{
    (void)shutdown(server.listener, SHUT_RDWR);
    (void)pthread_join(server.acceptor, NULL);
    for (unsigned i = 0; i < server.connections; i++) {
        (void)pthread_join(server.threads[i], NULL);
    }
    (void)close(server.listener);
    SSL_CTX_free(server.context);
}

static enum kl_status send_request(const struct kl_fetch *request)
{
    struct kl_buf body = KL_BUF(100);
    unsigned http_status;
    const enum kl_status st = kl_fetch(request, &http_status, &body, why, sizeof why);

    kl_buf_wipe(&body);
    return st;
}

static enum kl_status get(const char *ca, struct kl_fetch_session *session)
{
    return send_request(
        &(struct kl_fetch){.url = server.url, .ca = ca, .timeout_ms = LONG_MS, .session = session});
}

TEST(fetch, reuses_a_connection_only_with_the_same_cas)
{
    struct kl_fetch_session *session = kl_fetch_session_new();

    start_server("MinProtocol = TLSv1.2");
    CHECK_OK(get(server.ca, session));
    CHECK_OK(get(server.ca, session));
    CHECK_EQ(server.connections, 1);
    CHECK_STATUS(get(server.other_ca, session), KL_UNAUTHENTICATED);
    CHECK_NE(get(NULL, session), KL_OK);
    CHECK_STATUS(get("not PEM", session), KL_INVALID_ARGUMENT);
    CHECK(strstr(why, "CA certificates cannot be read") != NULL);
    CHECK_EQ(server.requests, 2);
    kl_fetch_session_free(session);
    stop_server();
}

TEST(fetch, does_not_trust_the_cas_of_a_request_for_its_proxy)
{
    start_server("MinProtocol = TLSv1.2");
    CHECK_NE(
        send_request(&(struct kl_fetch){
            .url = server.url, .ca = server.ca, .timeout_ms = LONG_MS, .route.proxy = server.url}),
        KL_OK);
    stop_server();
    CHECK_EQ(server.requests, 0);
}

static int count_certificates(int verified, X509_STORE_CTX *chain)
{
    (void)verified;
    server.client_certificates = sk_X509_num(X509_STORE_CTX_get0_untrusted(chain));
    return 1;
}

TEST(fetch, completes_the_chain_of_a_client_certificate_with_its_cas)
{
    char leaf[PEM_LEN] = "";
    char key[PEM_LEN] = "";
    BIO *text = BIO_new(BIO_s_mem());
    EVP_PKEY *ca_key;
    X509 *x;

    start_server("MinProtocol = TLSv1.2");
    SSL_CTX_set_verify(server.context, SSL_VERIFY_PEER, count_certificates);
    ca_key = SSL_CTX_get0_privatekey(server.context);
    x = X509_dup(SSL_CTX_get0_certificate(server.context));
    CHECK(X509_NAME_add_entry_by_txt(X509_get_subject_name(x), "O", MBSTRING_ASC,
                                     (const uint8_t *)"client", -1, -1, 0));
    CHECK(X509_sign(x, ca_key, EVP_sha256()) > 0 && PEM_write_bio_X509(text, x));
    CHECK(BIO_read(text, leaf, PEM_LEN - 1) > 0);
    CHECK(PEM_write_bio_PrivateKey(text, ca_key, NULL, NULL, 0, NULL, NULL));
    CHECK(BIO_read(text, key, PEM_LEN - 1) > 0);
    CHECK_OK(send_request(&(struct kl_fetch){.url = server.url,
                                             .ca = server.ca,
                                             .timeout_ms = LONG_MS,
                                             .route = {.certificate = leaf, .key = key}}));
    stop_server();
    CHECK_EQ(server.client_certificates, 2);
    BIO_free(text);
    X509_free(x);
}

static __typeof__(&curl_multi_perform) real_perform;

static CURLMcode perform_with_sigpipe(CURLM *multi, int *running)
{
    (void)raise(SIGPIPE);
    return real_perform(multi, running);
}

TEST(fetch, survives_the_sigpipe_of_an_old_libcurl)
{
    struct kl_curl *functions = (struct kl_curl *)(uintptr_t)kl_curl;
    sigset_t mask;

    CHECK(kl_fetch_load(NULL, 0));
    (void)signal(SIGPIPE, SIG_DFL);
    real_perform = functions->multi_perform;
    functions->multi_perform = perform_with_sigpipe;
    CHECK_STATUS(send_request(&(struct kl_fetch){
                     .url = "http://unknown.test", .allow_http = true, .timeout_ms = LONG_MS}),
                 KL_UNAVAILABLE);
    functions->multi_perform = real_perform;
    CHECK_EQ(pthread_sigmask(SIG_BLOCK, NULL, &mask), 0);
    CHECK_EQ(sigismember(&mask, SIGPIPE), 0);
}

TEST(fetch, refuses_a_body_that_is_shorter_than_announced)
{
    start_server("MinProtocol = TLSv1.2");
    server.last_response = "HTTP/1.0 200 OK\r\nContent-Length: 3\r\n\r\n{}";
    CHECK_STATUS(get(server.ca, NULL), KL_UNAVAILABLE);
    stop_server();
}

TEST(fetch, does_not_ask_the_resolver_for_names_below_localhost)
{
    char url[80];
    const struct kl_fetch request = {
        .url = url, .ca = server.ca, .timeout_ms = LONG_MS, .route.server_name = "localhost"};

    CHECK_EQ(setenv("no_proxy", "*", 1), 0);
    start_server("MinProtocol = TLSv1.2");
    (void)snprintf(url, sizeof url, "https://a.%.32s", server.url + strlen("https://"));
    CHECK_OK(send_request(&request));
    (void)snprintf(url, sizeof url, "https://a%.32s", server.url + strlen("https://"));
    CHECK_STATUS(send_request(&request), KL_UNAVAILABLE);
    stop_server();
}

TEST(fetch, narrows_the_policy_of_the_machine_and_never_widens_it)
{
#define ONLY_1_2 "MaxProtocol = TLSv1.2\n"
#define OLD      "MinProtocol = TLSv1\nCipherString = ALL:@SECLEVEL=0\n"
    /* The server has the first policy, which excludes the second. */
    static const char *const policies[][2] = {
        {ONLY_1_2, "MinProtocol = TLSv1.3"},
        {"MinProtocol = TLSv1.3", ONLY_1_2},
        {ONLY_1_2 "CipherString = ECDHE+AES128", "CipherString = ECDHE+AES256"},
        {"Ciphersuites = TLS_AES_128_GCM_SHA256", "Ciphersuites = TLS_AES_256_GCM_SHA384"},
        {"Groups = P-256", "Groups = P-384"},
    };

    for (size_t i = 0; i < sizeof policies / sizeof policies[0]; i++) {
        start_server(policies[i][0]);
        CHECK_OK(get(server.ca, NULL));
        set_policy(policies[i][1]);
        CHECK_STATUS(get(server.ca, NULL), KL_UNAVAILABLE);
        stop_server();
    }
    start_server(OLD "MaxProtocol = TLSv1.1");
    set_policy(OLD);
    CHECK_STATUS(get(server.ca, NULL), KL_UNAVAILABLE);
    stop_server();
}

static void check_hanging_lookup(void)
{
    struct kl_fetch request = {.url = "http://hangs.test",
                               .allow_http = true,
                               .timeout_ms = LONG_MS,
                               .stop = &lookup_started,
                               .session = kl_fetch_session_new()};

    atomic_store(&lookup_started, false);
    CHECK_STATUS(send_request(&request), KL_CANCELLED);
    request.stop = NULL;
    request.timeout_ms = 50;
    CHECK_STATUS(send_request(&request), KL_TIMEOUT);
    start_server("MinProtocol = TLSv1.2");
    CHECK_OK(get(server.ca, request.session));
    CHECK_STATUS(get(server.other_ca, request.session), KL_UNAUTHENTICATED);
    kl_fetch_session_free(request.session);
    stop_server();
}

TEST(fetch, does_not_wait_for_a_hanging_lookup)
{
    check_hanging_lookup();
}

static __typeof__(&curl_easy_setopt) real_setopt;

/* Refuses the options that are newer than libcurl 7.76, whose last has the number 308. */
static CURLcode old_setopt(CURL *easy, CURLoption option, ...)
{
    va_list values;
    void *value;

    va_start(values, option);
    value = va_arg(values, void *);
    va_end(values);
    return option % CURLOPTTYPE_OBJECTPOINT > 308 ? CURLE_UNKNOWN_OPTION
                                                  : real_setopt(easy, option, value);
}

TEST(fetch, needs_only_the_options_of_libcurl_7_76)
{
    struct kl_curl *functions = (struct kl_curl *)(uintptr_t)kl_curl;

    CHECK(kl_fetch_load(NULL, 0));
    real_setopt = functions->easy_setopt;
    functions->easy_setopt = old_setopt;
    check_hanging_lookup();
    functions->easy_setopt = real_setopt;
}
