/* Tests the reason code, field and outcome that a failed call leaves for its thread. */
#include "tests/unit/client/fake.h"

#include <semaphore.h>

static struct fake node;
static struct kluis_client *client;

static void start(const char *cert, fake_fn answer, bool no_wait)
{
    struct fake *const nodes[] = {&node};

    fake_start(&node, cert, answer, NULL);
    client = fake_client(nodes, 1, no_wait);
}

static void stop(void)
{
    kluis_close(client);
    fake_stop(&node);
}

static enum kluis_status get(void)
{
    return kluis_secret_get(client, "vault", "name", NULL, 0, NULL);
}

static enum kluis_status set(uint32_t timeout_ms)
{
    return kluis_secret_set(client, "vault", "name", "x", 1, NULL, timeout_ms, NULL);
}

static bool last_is(const char *reason, const char *field, bool outcome_unknown)
{
    return strcmp(kluis_last_reason(), reason) == 0 && strcmp(kluis_last_field(), field) == 0 &&
           kluis_last_outcome_unknown() == outcome_unknown;
}

static void answer_in_sequence(struct fake_call *c)
{
    switch (c->nth) {
    case 1:
        fake_reason(c, KL_NOT_FOUND, "OF_A_LATER_RELEASE", "version: gone");
        break;
    case 2:
        fake_reason_field(c, KL_NOT_FOUND, "VERSION_NOT_FOUND", "version", "there is none");
        break;
    case 3:
        fake_status(c, KL_NOT_FOUND);
        break;
    case 4:
        fake_status(c, KL_UNAUTHENTICATED);
        break;
    default:
        fake_serve(c);
    }
}

TEST(reason, from_replies)
{
    start(CERT_SERVER, answer_in_sequence, false);
    CHECK(get() == KLUIS_NOT_FOUND && last_is("OF_A_LATER_RELEASE", "", false));
    CHECK(get() == KLUIS_NOT_FOUND && last_is("VERSION_NOT_FOUND", "version", false));
    CHECK(set(0) == KLUIS_NOT_FOUND && last_is("NOT_FOUND", "", false));
    CHECK(get() == KLUIS_UNAUTHENTICATED && last_is("TOKEN_UNKNOWN", "", false));
    CHECK(set(0) == KLUIS_OK && last_is("", "", false));
    CHECK(set(UINT32_MAX) == KLUIS_INVALID_ARGUMENT);
    CHECK(last_is("INVALID_ARGUMENT", "timeout_ms", false));
    stop();
}

TEST(reason, unanswered_write_is_unknown)
{
    start(CERT_SERVER, fake_silent, false);
    CHECK(set(3000) == KLUIS_TIMEOUT && last_is("TIMEOUT", "", true));
    CHECK(kluis_secret_get(client, "vault", "name", NULL, 100, NULL) == KLUIS_TIMEOUT);
    CHECK(last_is("TIMEOUT", "", false));
    stop();
}

static void drop_then_refuse(struct fake_call *c)
{
    if (c->nth % 2 == 1) {
        fake_drop(c);
    } else if (c->nth == 6) {
        fake_reason_field(c, KL_FORBIDDEN, "OPERATOR_PROOF_REQUIRED", "proof", "is wrong");
    } else {
        fake_status(c, c->nth == 2 ? KL_FORBIDDEN : KL_DELETED);
    }
}

TEST(reason, refusal_after_a_lost_reply)
{
    start(CERT_SERVER, drop_then_refuse, false);
    CHECK(set(0) == KLUIS_FORBIDDEN && last_is("FORBIDDEN", "", true));
    CHECK(set(0) == KLUIS_DELETED && last_is("DELETED", "", false));
    CHECK(set(0) == KLUIS_FORBIDDEN && last_is("OPERATOR_PROOF_REQUIRED", "proof", false));
    stop();
}

TEST(reason, untrusted_certificate)
{
    start(CERT_EXPIRED, fake_serve, true);
    CHECK(set(0) == KLUIS_UNAVAILABLE && last_is("NODE_CERTIFICATE_UNTRUSTED", "", false));
    stop();
}

static sem_t called;

static void check_in_callback(void *arg, enum kluis_status status, struct kluis_secret *secret,
                              const char *error)
{
    CHECK(status == KLUIS_NOT_FOUND && secret == NULL);
    CHECK(strcmp(error, kluis_last_error()) == 0 && strcmp(kluis_last_reason(), arg) == 0);
    CHECK_EQ(sem_post(&called), 0);
}

TEST(reason, inside_a_callback)
{
    char expected[][24] = {"OF_A_LATER_RELEASE", "VERSION_NOT_FOUND", "NOT_FOUND"};

    CHECK_EQ(sem_init(&called, 0, 0), 0);
    start(CERT_SERVER, answer_in_sequence, false);
    for (size_t i = 0; i < 3; i++) {
        CHECK(kluis_secret_get_async(client, "vault", "name", NULL, 0, check_in_callback,
                                     expected[i]) == KLUIS_OK);
        CHECK_EQ(sem_wait(&called), 0);
    }
    stop();
}
