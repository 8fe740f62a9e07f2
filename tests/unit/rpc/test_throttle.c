/*
 * Tests rate limits for each vault, principal and class of call, how they refill, and the error
 * that a throttled call receives.
 */
#include "server/rpc/call.h"
#include "tests/unit/rpc/fixtures/fixture.h"

#define TEXT(s) ((char *)(uintptr_t)(s))

enum { KEYS = 20, NEW_SECRETS = 300 }; /* in 10 s, as Azure has them */

/* Returns how many calls are accepted before one is refused. */
static unsigned takes(struct kl_throttle *t, const char *vault, const char *who,
                      enum kl_rate_class class_, uint64_t now_us)
{
    unsigned n = 0;

    while (kl_throttle_take(t, vault, who, class_, now_us) == KL_OK) {
        CHECK(++n < 100000);
    }
    return n;
}

TEST(throttle, shares)
{
    uint64_t now = 1000000;
    struct kl_throttle *t = NULL;

    CHECK_OK(kl_throttle_new(KL_THROTTLE_GENEROUS, &t));
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_KEY, now), 2000);
    CHECK_EQ(takes(t, "PROD", "ann", KL_RATE_KEY, now), 0); /* the same vault */
    CHECK_EQ(takes(t, "prod", "bob", KL_RATE_KEY, now), 2000);
    CHECK_EQ(takes(t, "test", "ann", KL_RATE_KEY, now), 2000);
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_BACKUP, now), 5000);
    now += KL_THROTTLE_WINDOW_US / 2;
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_KEY, now), 1000);
    now += KL_THROTTLE_WINDOW_US * 3;
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_KEY, now), 2000); /* no more than that */
    kl_throttle_free(t);
}

TEST(throttle, as_azure)
{
    struct kl_throttle *t = NULL;

    CHECK_OK(kl_throttle_new(KL_THROTTLE_AZURE, &t));
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_KEY, 1), KEYS);
    /* the limit for all callers together */
    CHECK_EQ(takes(t, "prod", "bob", KL_RATE_KEY, 1), 0);
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_SET, 1), NEW_SECRETS);
    CHECK_EQ(takes(t, "prod", "ann", KL_RATE_OTHER, 1), 4000);
    kl_throttle_free(t);
    CHECK_OK(kl_throttle_new(KL_THROTTLE_OFF, &t));
    CHECK(t == NULL);
    CHECK_OK(kl_throttle_take(t, "prod", "ann", KL_RATE_KEY, 1));
}

/* A flood of distinct caller names never reduces another caller's allowance. */
TEST(throttle, many_names)
{
    struct kl_throttle *t = NULL;
    char who[32];

    CHECK_OK(kl_throttle_new(KL_THROTTLE_GENEROUS, &t));
    for (int i = 0; i < 20000; i++) {
        (void)snprintf(who, sizeof who, "caller-%d", i);
        CHECK_OK(kl_throttle_take(t, "prod", who, KL_RATE_KEY, 1));
    }
    CHECK(takes(t, "prod", "ann", KL_RATE_KEY, 1) == 2000);
    kl_throttle_free(t);
}

TEST(throttle, classes)
{
    static const struct {
        const char *method;
        enum kl_rate_class class_;
    } cases[] = {
        {"/kluis.v1.Secrets/Get", KL_RATE_OTHER},
        {"/kluis.v1.Secrets/Set", KL_RATE_SET},
        {"/kluis.v1.Secrets/SetIf", KL_RATE_SET},
        {"/kluis.v1.Secrets/Backup", KL_RATE_BACKUP},
        {"/kluis.v1.Backups/Begin", KL_RATE_BACKUP},
        {"/kluis.v1.Cluster/BackupBegin", KL_RATE_BACKUP},
        {"/kluis.v1.Webhooks/Create", KL_RATE_ADMIN},
        {"/kluis.v1.Moves/Start", KL_RATE_ADMIN},
        {"/kluis.v1.Keys/Sign", KL_RATE_OTHER},
        {"/kluis.v1.Keys/Create", KL_RATE_KEY},
        {"/kluis.v1.Vaults/Create", KL_RATE_ADMIN},
        {"/kluis.v1.Vaults/Get", KL_RATE_ADMIN},
        {"/kluis.v1.Cluster/Status", KL_RATE_ADMIN},
    };

    for (size_t i = 0; i < sizeof cases / sizeof cases[0]; i++) {
        const struct kl_route *route = kl_route_find(cases[i].method);

        CHECK(route != NULL);
        CHECK_EQ(route->method->rate, cases[i].class_);
    }
}

/* A variant of a method must not get around the method's limit. */
TEST(throttle, variants_share_a_class)
{
    for (const struct kl_method *a = kl_methods; a < kl_methods + KL_METHODS; a++) {
        for (const struct kl_method *b = kl_methods; b < a; b++) {
            if (strcmp(a->audit_name, b->audit_name) == 0 && a->rate != b->rate) {
                fail_msg("%s and %s have different rate classes", a->path, b->path);
            }
        }
    }
}

/* The dispatcher refuses calls over a rate limit and names the limit. Other classes of calls
 * continue, and the throttled class recovers after a while. */
TEST(throttle, calls)
{
    struct fix *f = fix_new(1);
    Kluis__V1__SecretSetRequest set = KLUIS__V1__SECRET_SET_REQUEST__INIT;
    char version[33];
    struct answer a = {0};
    char value[16];
    unsigned n = 0;

    make_vault(f, "vault", false);
    set_secret(f, "vault", "name", "value", version);
    CHECK_OK(kl_throttle_new(KL_THROTTLE_AZURE, &f->nodes[0].dispatch->throttle));
    set.vault = TEXT("vault");
    set.name = TEXT("name");
    set.value = (ProtobufCBinaryData){5, (uint8_t *)TEXT("value")};
    do {
        answer_free(&a);
        a = call(f, "/kluis.v1.Secrets/Set", &set.base);
        CHECK(++n < 100 * NEW_SECRETS);
    } while (a.st == KL_OK);
    CHECK(n > NEW_SECRETS);
    CHECK_STATUS(a.st, KL_EXHAUSTED);
    CHECK_STR(a.reply->fields[0]->field, "vault");
    CHECK(strstr(a.reply->fields[0]->limit, "rate limit per 10 s") != NULL);
    answer_free(&a);
    CHECK_OK(get_secret(f, "vault", "name", "", value, sizeof value));
    (void)atomic_fetch_add(&f->mono_ahead_us, 1000000);
    CHECK_OK(call_status(f, "/kluis.v1.Secrets/Set", &set.base));
    fix_free(f);
}

/* ---- backups yield to other calls ---- */

static enum kl_status back_up(struct fix *f)
{
    Kluis__V1__SecretBackupRequest req = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;

    req.vault = TEXT("vault");
    req.name = TEXT("db");
    return call_status(f, "/kluis.v1.Secrets/Backup", &req.base);
}

/* Runs backups with `others` reads after each. Returns true if the backups become throttled. */
static bool rests(struct fix *f, unsigned others)
{
    struct kl_dispatch *d = f->nodes[0].dispatch;
    const uint64_t until_us = kl_now_us(d) + 3000ull * KL_REST_WINDOW_MS;
    char value[8];
    bool resting = false;

    while (!resting && kl_now_us(d) < until_us) {
        CHECK_OK(back_up(f));
        (void)pthread_mutex_lock(&d->lock);
        resting = d->slots[KL_SLOT_BLOB].paused_until_us != 0;
        (void)pthread_mutex_unlock(&d->lock);
        for (unsigned i = 0; i < others; i++) {
            CHECK_OK(get_secret(f, "vault", "db", "", value, sizeof value));
        }
    }
    return resting;
}

/* The steps of a restore do not count as competing calls, so restores alone are not throttled. */
TEST(throttle, restores_alone_do_not_rest)
{
    enum { RESTORES = 20, PAUSE_US = 3 * KL_REST_WINDOW_MS * 1000 / RESTORES };
    struct fix *f = fix_new(1);
    struct kl_dispatch *d = f->nodes[0].dispatch;
    Kluis__V1__SecretBackupRequest backup = KLUIS__V1__SECRET_BACKUP_REQUEST__INIT;
    Kluis__V1__SecretRestoreRequest restore = KLUIS__V1__SECRET_RESTORE_REQUEST__INIT;
    struct answer blob;
    char vault[16];

    for (unsigned i = 0; i <= RESTORES; i++) {
        (void)snprintf(vault, sizeof vault, "vault%u", i);
        make_vault(f, vault, false);
    }
    set_secret(f, "vault0", "db", "v", NULL);
    backup.vault = TEXT("vault0");
    backup.name = TEXT("db");
    blob = call(f, "/kluis.v1.Secrets/Backup", &backup.base);
    CHECK_OK(blob.st);
    restore.blob = ((Kluis__V1__SecretBackupResponse *)blob.response)->blob;
    restore.vault = vault;
    /* Let the vault creations drop out of the measurement window. */
    (void)atomic_fetch_add(&f->mono_ahead_us, 11 * KL_REST_WINDOW_MS * 1000);
    for (unsigned i = 1; i <= RESTORES; i++) {
        (void)snprintf(vault, sizeof vault, "vault%u", i);
        CHECK_OK(call_status(f, "/kluis.v1.Secrets/Restore", &restore.base));
        (void)pthread_mutex_lock(&d->lock);
        CHECK_EQ(d->slots[KL_SLOT_BLOB].paused_until_us, 0);
        (void)pthread_mutex_unlock(&d->lock);
        (void)atomic_fetch_add(&f->mono_ahead_us, PAUSE_US);
    }
    answer_free(&blob);
    fix_free(f);
}

TEST(throttle, backups_rest_beside_others)
{
    struct fix *f = fix_new(1);

    make_vault(f, "vault", false);
    set_secret(f, "vault", "db", "v", NULL);
    CHECK(!rests(f, 0));
    CHECK(rests(f, 5));
    CHECK_OK(back_up(f)); /* the call waits for a slot and gets one */
    fix_free(f);
}
