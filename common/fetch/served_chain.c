/* Fetches and checks the certificates that a TLS server presents; see served_chain.h. */
#include "common/fetch/served_chain.h"

#include "common/alloc.h"

#include <netdb.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

struct kl_served_chain {
    STACK_OF(X509) * certificates; /* at least one; the server's own comes first */
};

enum { HANDSHAKE_WAIT_S = 2 };

/* Returns a connected socket whose reads and writes time out, or -1. */
static int connect_to(const char *address, const char *port)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM,
                                   .ai_flags = AI_NUMERICHOST | AI_NUMERICSERV};
    const struct timeval wait = {.tv_sec = HANDSHAKE_WAIT_S};
    struct addrinfo *to;
    int fd;

    if (getaddrinfo(address, port, &hints, &to) != 0) {
        return -1;
    }
    fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0 && (setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &wait, sizeof wait) != 0 ||
                    setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof wait) != 0 ||
                    connect(fd, to->ai_addr, to->ai_addrlen) != 0)) {
        (void)close(fd);
        fd = -1;
    }
    freeaddrinfo(to);
    return fd;
}

/* Returns the unverified chain that a server presents for a host name, or NULL. */
static STACK_OF(X509) * fetch_chain(int fd, char *name)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    SSL *ssl = ctx == NULL ? NULL : SSL_new(ctx);
    STACK_OF(X509) *chain = NULL;

    if (ssl != NULL && SSL_set_fd(ssl, fd) == 1 && SSL_set_tlsext_host_name(ssl, name) == 1 &&
        SSL_connect(ssl) == 1 && sk_X509_num(SSL_get_peer_cert_chain(ssl)) > 0) {
        chain = X509_chain_up_ref(SSL_get_peer_cert_chain(ssl));
        (void)SSL_shutdown(ssl);
    }
    SSL_free(ssl);
    SSL_CTX_free(ctx);
    return chain;
}

struct kl_served_chain *kl_served_chain_new(const char *address, unsigned port, char *name)
{
    struct kl_served_chain *chain = kl_calloc(1, sizeof *chain);
    char service[16];
    int fd;

    (void)snprintf(service, sizeof service, "%u", port);
    fd = chain == NULL ? -1 : connect_to(address, service);
    if (fd >= 0) {
        chain->certificates = fetch_chain(fd, name);
        (void)close(fd);
        ERR_clear_error();
    }
    if (chain != NULL && chain->certificates == NULL) {
        kl_free(chain);
        return NULL;
    }
    return chain;
}

void kl_served_chain_free(struct kl_served_chain *chain)
{
    sk_X509_pop_free(chain->certificates, X509_free);
    kl_free(chain);
}

void kl_served_chain_issuer(const struct kl_served_chain *chain, char *out, int out_len)
{
    const X509 *last = sk_X509_value(chain->certificates, sk_X509_num(chain->certificates) - 1);

    (void)X509_NAME_oneline(X509_get_issuer_name(last), out, out_len);
}

bool kl_served_chain_is_for(const struct kl_served_chain *chain, const char *name)
{
    return X509_check_host(sk_X509_value(chain->certificates, 0), name, 0, 0, NULL) == 1;
}

/* Returns the CAs of a file as other programs read it, or NULL. */
static X509_STORE *load_store(const char *ca_file)
{
    X509_STORE *store = X509_STORE_new();

    if (store != NULL && X509_STORE_load_file(store, ca_file) != 1) {
        X509_STORE_free(store);
        store = NULL;
    }
    ERR_clear_error();
    return store;
}

bool kl_served_chain_ends_in(const struct kl_served_chain *chain, const char *ca_file)
{
    X509_STORE *store = load_store(ca_file);
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    X509 *own = sk_X509_value(chain->certificates, 0);
    const bool ok = store != NULL && check != NULL &&
                    X509_STORE_set_flags(store, X509_V_FLAG_NO_CHECK_TIME) == 1 &&
                    X509_STORE_CTX_init(check, store, own, chain->certificates) == 1 &&
                    X509_verify_cert(check) == 1;

    X509_STORE_CTX_free(check);
    X509_STORE_free(store);
    ERR_clear_error();
    return ok;
}

bool kl_ca_file_is_plain(const char *ca_file)
{
    X509_STORE *store = load_store(ca_file);
    const bool plain = store != NULL;

    X509_STORE_free(store);
    return plain;
}
