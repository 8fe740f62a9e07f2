/* Replaces the table of principals and the keyring while running calls still use the old ones. */
#include "server/rpc/call.h"

#include "server/runtime/log.h"

void kl_shared_release(struct kl_shared *s)
{
    if (s != NULL && atomic_fetch_sub(&s->refs, 1) == 1) {
        kl_auth_free(s->auth);
        kl_keyring_free(s->ring);
        kl_free(s);
    }
}

struct kl_shared *kl_shared_retain(struct kl_shared *s)
{
    if (s != NULL) {
        atomic_fetch_add(&s->refs, 1);
    }
    return s;
}

static void swap_shared(struct kl_dispatch *d, struct kl_shared **slot, struct kl_shared *fresh)
{
    struct kl_shared *old;

    (void)pthread_mutex_lock(&d->lock);
    old = *slot;
    *slot = fresh;
    (void)pthread_mutex_unlock(&d->lock);
    kl_shared_release(old);
}

void kl_dispatch_set_auth(struct kl_dispatch *d, struct kl_auth *auth)
{
    struct kl_shared *fresh = kl_calloc(1, sizeof *fresh);

    if (fresh == NULL) {
        /* Drop the old table anyway, because it may grant permissions that the reload revokes. */
        kl_log(KL_LOG_ERROR, "rpc",
               "out of memory while loading the principals; configured tokens are refused until "
               "the configuration is reloaded");
        kl_auth_free(auth);
    } else {
        atomic_init(&fresh->refs, 1);
        fresh->auth = auth;
    }
    swap_shared(d, &d->auth, fresh);
}

void kl_dispatch_set_keyring(struct kl_dispatch *d, struct kl_keyring *ring)
{
    struct kl_shared *fresh = ring == NULL ? NULL : kl_calloc(1, sizeof *fresh);

    if (fresh != NULL) {
        atomic_init(&fresh->refs, 1);
        fresh->ring = ring;
    } else if (ring != NULL) {
        kl_log(KL_LOG_ERROR, "rpc",
               "out of memory while installing the keyring; the node stays sealed");
        kl_keyring_free(ring);
    }
    swap_shared(d, &d->ring, fresh);
}

enum kl_status kl_dispatch_with_keyring(struct kl_dispatch *d,
                                        enum kl_status (*fn)(void *arg, struct kl_keyring *ring),
                                        void *arg)
{
    struct kl_shared *shared;
    enum kl_status st;

    (void)pthread_mutex_lock(&d->lock);
    shared = kl_shared_retain(d->ring);
    (void)pthread_mutex_unlock(&d->lock);
    st = shared == NULL ? KL_UNAVAILABLE : fn(arg, shared->ring);
    kl_shared_release(shared);
    return st;
}
