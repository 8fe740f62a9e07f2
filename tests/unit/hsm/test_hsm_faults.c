/*
 * Tests PKCS#11 modules that crash, hang or count login attempts, using tests/lib/faulty_token.c.
 */
#include "tests/unit/hsm/fixture.h"

#include "server/hsm/keys.h"

#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <sys/stat.h>
#include <unistd.h>

enum { CALLERS = 6, TRIES = 20, LOOKS = 12000 };

struct faulty {
    struct fixture f;
    struct kl_hsm_key key;
    char path[600];
};

static const char *file(struct faulty *t, const char *name)
{
    (void)snprintf(t->path, sizeof t->path, "%s/%s", t->f.dir, name);
    return t->path;
}

static void set(struct faulty *t, const char *name, bool on)
{
    CHECK_EQ(on ? close(open(file(t, name), O_WRONLY | O_CREAT | O_CLOEXEC, 0600))
                : unlink(file(t, name)),
             0);
}

static off_t size_of(struct faulty *t, const char *name)
{
    struct stat s;

    return stat(file(t, name), &s) == 0 ? s.st_size : 0;
}

static void begin(struct faulty *t, unsigned answer_ms)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct kl_flaw flaw;

    fixture_init(&t->f);
    wanted.type = KL_KEY_EC;
    wanted.curve = KL_CURVE_P256;
    CHECK_OK(kl_hsm_key_make(t->f.hsm, &wanted, &t->key, &flaw));
    CHECK_EQ(setenv("FAULTY_TOKEN", t->f.dir, 1), 0);
    t->f.options.module = FAULTY_TOKEN;
    t->f.options.answer_ms = answer_ms;
    fixture_reopen(&t->f);
}

static void end(struct faulty *t)
{
    kl_hsm_key_end(&t->key);
    fixture_done(&t->f);
}

struct caller {
    struct faulty *t;
    pthread_t thread;
    enum kl_status st;
    char why[240];
};

/* Signs with the test key and records the result. It has no assertions, so any thread may run
 * it. */
static void *sign(void *arg)
{
    struct caller *c = arg;
    struct kl_hsm_key key;
    struct kl_flaw flaw;

    c->st = kl_hsm_key_open(c->t->f.hsm, kl_pkey_public(c->t->key.key),
                            kl_buf_bytes(&c->t->key.wrapped), &key, &flaw);
    c->st = c->st == KL_OK ? kl_pkey_prove(key.key, &flaw) : c->st;
    memcpy(c->why, key.why, sizeof c->why);
    kl_hsm_key_end(&key);
    return NULL;
}

static void check_sign(struct faulty *t, enum kl_status want, const char *words)
{
    struct caller c = {.t = t};

    (void)sign(&c);
    CHECK_SAYS(c.why, words);
    CHECK_STATUS(c.st, want);
}

static void sign_together(struct faulty *t, struct caller callers[CALLERS])
{
    for (size_t i = 0; i < CALLERS; i++) {
        callers[i] = (struct caller){.t = t};
        CHECK_EQ(pthread_create(&callers[i].thread, NULL, sign, &callers[i]), 0);
    }
    for (size_t i = 0; i < CALLERS; i++) {
        CHECK_EQ(pthread_join(callers[i].thread, NULL), 0);
    }
}

/* A wrong PIN costs only one login attempt, however many callers use it and however often. */
TEST(hsm_faults, wrong_pin_costs_one_try)
{
    struct caller callers[CALLERS];
    struct faulty t;

    begin(&t, 60000);
    softhsm_write_pin(t.f.dir, "not-the-pin\n");
    sign_together(&t, callers);
    for (size_t i = 0; i < CALLERS; i++) {
        CHECK_STATUS(callers[i].st, KL_FORBIDDEN);
        CHECK(strstr(callers[i].why, "not-the-pin") == NULL);
    }
    softhsm_write_pin(t.f.dir, "not-the-pin\r\n"); /* the file differs, but the PIN is the same */
    check_sign(&t, KL_FORBIDDEN, "refused the PIN");
    CHECK_EQ(size_of(&t, "logins"), 1);

    softhsm_write_pin(t.f.dir, SOFTHSM_PIN);
    set(&t, "last-try", true);
    check_sign(&t, KL_FORBIDDEN, "one try left");
    CHECK_EQ(size_of(&t, "logins"), 1);
    set(&t, "last-try", false);
    sign_together(&t, callers);
    for (size_t i = 0; i < CALLERS; i++) {
        CHECK_STATUS(callers[i].st, KL_OK);
    }
    end(&t);
}

TEST(hsm_faults, wrong_pin_in_other_words_costs_one_try)
{
    struct faulty t;

    begin(&t, 60000);
    set(&t, "own-code", true);
    softhsm_write_pin(t.f.dir, "not-the-pin\n");
    check_sign(&t, KL_UNAVAILABLE, "log in");
    check_sign(&t, KL_FORBIDDEN, "counted the last login");
    CHECK_EQ(size_of(&t, "logins"), 1);
    softhsm_write_pin(t.f.dir, SOFTHSM_PIN);
    check_sign(&t, KL_OK, "");
    end(&t);
}

/* A starved helper is killed before it closes its session, so the test allows several attempts. */
TEST(hsm_faults, an_hsm_for_the_seal_alone_is_released_after_each_use)
{
    uint8_t key[KL_HSM_SEAL_KEY_LEN];
    struct faulty t;

    begin(&t, 60000);
    t.f.options.wrap_key = "";
    fixture_reopen(&t.f);
    for (off_t uses = 1; size_of(&t, "logouts") < 2; uses++) {
        CHECK(uses <= TRIES);
        CHECK_OK(kl_hsm_seal_key(t.f.hsm, NULL, key, t.f.err, sizeof t.f.err));
        CHECK_EQ(size_of(&t, "logins"), uses);
    }
    end(&t);
}

/* The HSM itself refuses to unwrap a key as readable, even for a caller that has the PIN. */
TEST(hsm_faults, no_key_is_unwrapped_to_be_read)
{
    struct faulty t;

    begin(&t, 60000);
    check_sign(&t, KL_OK, "");
    set(&t, "readable", true);
    check_sign(&t, KL_UNIMPLEMENTED, "unwrap the key");
    end(&t);
}

TEST(hsm_faults, crash_and_removal_cost_their_calls)
{
    struct faulty t;

    begin(&t, 60000);
    check_sign(&t, KL_OK, "");
    set(&t, "crash", true);
    check_sign(&t, KL_UNAVAILABLE, "module has crashed (signal 9)");
    set(&t, "crash", false);
    check_sign(&t, KL_OK, "");
    set(&t, "removed", true);
    check_sign(&t, KL_UNAVAILABLE, "CKR_DEVICE_REMOVED");
    set(&t, "removed", false);
    check_sign(&t, KL_OK, "");
    end(&t);
}

/* When the HSM hangs, callers that hold a helper process time out and the others are refused at
 * once. Steps are retried because a busy machine may serialise the callers or miss the short
 * deadline. */
TEST(hsm_faults, nobody_queues_behind_a_hung_token)
{
    struct caller callers[CALLERS];
    struct faulty t;
    unsigned sent_away = 0;

    begin(&t, 700);
    set(&t, "hang", true);
    for (unsigned round = 0; round < TRIES && sent_away == 0; round++) {
        sign_together(&t, callers);
        for (size_t i = 0; i < CALLERS; i++) {
            CHECK(callers[i].st == KL_UNAVAILABLE || callers[i].st == KL_EXHAUSTED);
            sent_away += strcmp(callers[i].why, "the HSM does not answer") == 0;
        }
    }
    CHECK(sent_away != 0);
    check_sign(&t, KL_UNAVAILABLE, "has not answered within");
    set(&t, "hang", false);
    for (unsigned round = 0; round < TRIES && callers[0].st != KL_OK; round++) {
        (void)sign(&callers[0]);
    }
    CHECK_STATUS(callers[0].st, KL_OK);
    end(&t);
}

static void *make_rsa(void *arg)
{
    Kluis__Store__KeyPart wanted = KLUIS__STORE__KEY_PART__INIT;
    struct caller *c = arg;
    struct kl_hsm_key key;
    struct kl_flaw flaw;

    wanted.type = KL_KEY_RSA;
    wanted.bits = 2048;
    c->st = kl_hsm_key_make(c->t->f.hsm, &wanted, &key, &flaw);
    kl_hsm_key_end(&key);
    return NULL;
}

TEST(hsm_faults, making_a_key_holds_up_no_signature)
{
    struct caller callers[CALLERS];
    struct faulty t;
    struct caller maker = {.t = &t};

    begin(&t, 60000);
    set(&t, "hang-make", true);
    CHECK_EQ(pthread_create(&maker.thread, NULL, make_rsa, &maker), 0);
    for (unsigned i = 0; i < LOOKS && size_of(&t, "making") == 0; i++) {
        (void)poll(NULL, 0, 5);
    }
    CHECK_EQ(size_of(&t, "making"), 1);
    sign_together(&t, callers);
    set(&t, "hang-make", false);
    CHECK_EQ(pthread_join(maker.thread, NULL), 0);
    for (size_t i = 0; i < CALLERS; i++) {
        CHECK_STATUS(callers[i].st, KL_OK);
    }
    CHECK_STATUS(maker.st, KL_OK);
    end(&t);
}
