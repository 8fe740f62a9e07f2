/*
 * Follows a client's CA file. The file is read for every new connection, and periodically while the
 * client is in use.
 *
 * An added CA is trusted at once. A removed CA stays trusted until the file has been unchanged for
 * a moment, because a file that is being rewritten can be valid and still lack some certificates.
 */
#include "client/lib/access/trust.h"

#include "client/lib/access/files.h"
#include "common/os/fork.h"

#include <errno.h>

enum { CA_FILE_MAX = 4 << 20, PEM_MAX = 4 * CA_FILE_MAX };

static struct kl_trust *trust_new(const char *path)
{
    const size_t size = strlen(path) + 1;
    struct kl_trust *t = kl_calloc(1, sizeof *t + size);

    if (t != NULL) {
        atomic_init(&t->refs, 1);
        t->pem = KL_BUF(PEM_MAX);
        t->read_us = kl_client_now_us();
        memcpy(t->path, path, size);
    }
    return t;
}

void kl_trust_release(struct kl_trust *trust)
{
    if (trust != NULL && atomic_fetch_sub(&trust->refs, 1) == 1) {
        kl_fork_block();
        kl_tls_free(trust->tls);
        kl_fork_unblock();
        kl_buf_wipe(&trust->pem);
        kl_free(trust);
    }
}

static enum kl_status new_tls(const struct kl_tls_files *files, struct kl_tls **out, char *err,
                              size_t err_len)
{
    enum kl_status st;

    kl_fork_block();
    st = kl_tls_new(KL_TLS_CLIENT, files, out, err, err_len);
    kl_fork_unblock();
    return st;
}

/* Appends the file's content to t->pem, and creates the TLS context. */
static enum kl_status load(struct kl_trust *t, struct kl_bytes content)
{
    struct kl_tls_files files = {.ca_file = t->path};
    char unused[1];
    enum kl_status st;

    t->kept = t->pem.len;
    st = content.len == 0 ? KL_CRYPTO : kl_buf_put(&t->pem, content.ptr, content.len);
    files.ca_pem = kl_buf_bytes(&t->pem);
    return st == KL_OK ? new_tls(&files, &t->tls, unused, sizeof unused) : st;
}

enum kl_status kl_trust_open(struct kluis_client *client, const char *path, char *err,
                             size_t err_len)
{
    const struct kl_tls_files files = {.ca_file = path};
    struct kl_buf content = KL_BUF(0);
    char name[PATH_MAX];
    enum kl_status st = KL_IO;

    kl_file_lasting_name(path, name);
    client->trust = trust_new(name);
    client->trust_checked_us = kl_client_now_us();
    if (client->trust == NULL) {
        return KL_NO_MEMORY;
    }
    if (name[0] != '\0' && kl_file_read_again(name, CA_FILE_MAX, &content, NULL)) {
        st = load(client->trust, kl_buf_bytes(&content));
    } else if (name[0] != '\0' && errno == ENOMEM) {
        st = KL_NO_MEMORY;
    }
    kl_buf_wipe(&content);
    if (st == KL_OK || st == KL_NO_MEMORY) {
        return st;
    }
    /* This reads a pipe, and explains what is wrong with an unusable file. */
    return new_tls(&files, &client->trust->tls, err, err_len);
}

/* Returns the state that follows `old` if the file has this content, or NULL if `old` stays. */
static struct kl_trust *successor(const struct kl_trust *old, struct kl_bytes content, bool quiet)
{
    const struct kl_bytes before = kl_bytes_of(
        old->kept == 0 ? old->pem.ptr : old->pem.ptr + old->kept, old->pem.len - old->kept);
    const bool same = kl_bytes_eq(before, content);
    const bool settled = quiet || (same && kl_client_now_us() - old->read_us >= KL_FILE_CHECK_US);
    struct kl_trust *t;
    bool removes;

    if (same && (old->kept == 0 || !settled)) {
        return NULL;
    }
    removes = old->kept != 0 || before.len == 0 ||
              memmem(content.ptr, content.len, before.ptr, before.len) == NULL;
    t = trust_new(old->path);
    if (t == NULL ||
        (removes && !settled &&
         (kl_buf_put(&t->pem, old->pem.ptr, old->pem.len) != KL_OK ||
          kl_buf_put_u8(&t->pem, '\n') != KL_OK)) ||
        load(t, content) != KL_OK) {
        kl_trust_release(t);
        return NULL;
    }
    t->withdrawals = old->withdrawals + (removes && settled);
    return t;
}

/* Makes `next` the client's state, unless another thread has replaced `old` meanwhile. */
static void install(struct kluis_client *client, struct kl_trust *old, struct kl_trust *next)
{
    bool replaced;

    (void)pthread_mutex_lock(&client->lock);
    replaced = client->trust == old;
    if (replaced) {
        (void)atomic_fetch_add(&next->refs, 1);
        client->trust = next;
        for (int i = 0; i < client->endpoints_n; i++) {
            struct kl_endpoint *e = &client->endpoints[i];

            if (e->hopeless) {
                e->hopeless = false;
                e->failures = 0;
                e->blocked_until_us = 0;
            }
        }
        (void)pthread_cond_signal(&client->timer_wake); /* It ends the outdated connections. */
    }
    (void)pthread_mutex_unlock(&client->lock);
    kl_trust_release(replaced ? old : NULL);
}

struct kl_trust *kl_trust_current(struct kluis_client *client)
{
    struct kl_trust *old, *next = NULL;
    struct kl_buf content;
    bool quiet = false;

    (void)pthread_mutex_lock(&client->lock);
    old = client->trust;
    (void)atomic_fetch_add(&old->refs, 1);
    (void)pthread_mutex_unlock(&client->lock);
    if (old->path[0] != '\0' && kl_file_read_again(old->path, CA_FILE_MAX, &content, &quiet)) {
        next = successor(old, kl_buf_bytes(&content), quiet);
        kl_buf_wipe(&content);
    }
    if (next == NULL) {
        return old;
    }
    install(client, old, next);
    kl_trust_release(old);
    return next;
}

bool kl_trust_check(struct kluis_client *client)
{
    if (client->closing || kl_client_now_us() - client->trust_checked_us < KL_FILE_CHECK_US) {
        return false;
    }
    (void)pthread_mutex_unlock(&client->lock);
    kl_trust_release(kl_trust_current(client));
    (void)pthread_mutex_lock(&client->lock);
    client->trust_checked_us = kl_client_now_us();
    return true;
}
