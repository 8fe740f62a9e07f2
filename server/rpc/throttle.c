/* Implements the token buckets that limit the rate of calls. */
#include "server/rpc/throttle.h"

#include "common/alloc.h"
#include "common/hash.h"
#include "common/names.h"

#include <pthread.h>

/* Buckets are kept in a set-associative hash table. When a set is full, the bucket that is closest
 * to being refilled is evicted. Its owner gains a few calls, and no caller is ever charged for
 * another's. */
enum { SETS = 512, WAYS = 8, WHO_MAX = 64 };

struct share {
    char vault[KL_VAULT_NAME_MAX + 1];
    char who[WHO_MAX];
    unsigned char class_;
    uint64_t full_us; /* Time at which the bucket is full again; 0 marks an unused entry. */
};

struct kl_throttle {
    enum kl_throttle_profile profile;
    pthread_mutex_t lock;
    struct share shares[SETS][WAYS]; /* Protected by the lock. */
};

/* The calls allowed in one window, by profile and class. Azure has one limit for new secrets, one
 * for new keys, and one for a vault's other calls. Azure counts imports with new secrets; here they
 * count with new keys. Azure's higher cost for long RSA keys is not modelled, because the key size
 * is not yet known at this point. */
static const uint32_t limits[][KL_RATE_CLASSES] = {
    [KL_THROTTLE_GENEROUS] = {[KL_RATE_OTHER] = 2000000,
                              [KL_RATE_SET] = 1000000,
                              [KL_RATE_KEY] = 2000,
                              [KL_RATE_BACKUP] = 5000,
                              [KL_RATE_ADMIN] = 100000},
    [KL_THROTTLE_AZURE] = {[KL_RATE_OTHER] = 4000,
                           [KL_RATE_SET] = 300,
                           [KL_RATE_KEY] = 20,
                           [KL_RATE_BACKUP] = 4000,
                           [KL_RATE_ADMIN] = 4000},
};

enum kl_status kl_throttle_new(enum kl_throttle_profile profile, struct kl_throttle **out)
{
    struct kl_throttle *t;

    *out = NULL;
    if (profile == KL_THROTTLE_OFF) {
        return KL_OK;
    }
    t = kl_calloc(1, sizeof *t);
    if (t == NULL) {
        return KL_NO_MEMORY;
    }
    t->profile = profile;
    (void)pthread_mutex_init(&t->lock, NULL);
    *out = t;
    return KL_OK;
}

void kl_throttle_free(struct kl_throttle *t)
{
    if (t != NULL) {
        (void)pthread_mutex_destroy(&t->lock);
        kl_free(t);
    }
}

bool kl_throttle_is_per_vault(const struct kl_throttle *t)
{
    return t != NULL && t->profile == KL_THROTTLE_AZURE;
}

static bool is_same(const struct share *a, const struct share *b)
{
    return a->class_ == b->class_ && strcmp(a->vault, b->vault) == 0 && strcmp(a->who, b->who) == 0;
}

/* Returns the wanted bucket, evicting another to create it if necessary. The caller holds the
 * lock. */
static struct share *find(struct kl_throttle *t, const struct share *wanted)
{
    uint32_t hash = kl_hash(KL_HASH_START, wanted->vault, strlen(wanted->vault));
    struct share *set;
    struct share *oldest;

    hash = kl_hash(hash, wanted->who, strlen(wanted->who));
    set = t->shares[kl_hash(hash, &wanted->class_, 1) % SETS];
    oldest = &set[0];
    for (size_t i = 0; i < WAYS; i++) {
        if (set[i].full_us != 0 && is_same(&set[i], wanted)) {
            return &set[i];
        }
        if (set[i].full_us < oldest->full_us) {
            oldest = &set[i];
        }
    }
    *oldest = *wanted;
    return oldest;
}

enum kl_status kl_throttle_take(struct kl_throttle *t, const char *vault, const char *who,
                                enum kl_rate_class class_, uint64_t now_us)
{
    struct share wanted = {.class_ = (unsigned char)class_};
    enum kl_status st = KL_OK;
    struct share *share;
    uint64_t full_us;

    if (t == NULL || strlen(vault) > KL_VAULT_NAME_MAX || strlen(who) >= sizeof wanted.who) {
        return KL_OK;
    }
    kl_name_fold(vault, wanted.vault, sizeof wanted.vault);
    if (!kl_throttle_is_per_vault(t) || vault[0] == '\0') {
        memcpy(wanted.who, who, strlen(who));
    }
    (void)pthread_mutex_lock(&t->lock);
    share = find(t, &wanted);
    full_us = share->full_us > now_us ? share->full_us : now_us;
    full_us += KL_THROTTLE_WINDOW_US / limits[t->profile][class_];
    if (full_us > now_us + KL_THROTTLE_WINDOW_US) {
        st = KL_EXHAUSTED;
    } else {
        share->full_us = full_us;
    }
    (void)pthread_mutex_unlock(&t->lock);
    return st;
}
