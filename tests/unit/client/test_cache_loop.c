/* Tests the cache of a client whose event loop has not run the callback of a write yet. */
#include "tests/unit/client/fake_vault.h"

#include <poll.h>

static void check_value(struct kluis_client *client, const char *value)
{
    struct kluis_secret *secret = NULL;

    CHECK_EQ(kluis_secret_get(client, "team", "s0", NULL, WAIT_MS, &secret), KLUIS_OK);
    CHECK_STR((const char *)secret->value, value);
    kluis_secret_free(secret);
}

static void note_end(void *arg, enum kluis_status st, struct kluis_secret *secret,
                     const char *message)
{
    (void)message;
    *(atomic_int *)arg = st == KLUIS_OK ? 1 : -(int)st;
    kluis_secret_free(secret);
}

TEST(cache, a_write_takes_effect_before_the_event_loop_runs_its_callback)
{
    struct fake_vault *v = vault_start();
    struct kluis_client *client = fake_client((struct fake *[]){&v->node}, 1, false);
    struct pollfd ended = {.events = POLLIN};
    atomic_int result = 0;

    CHECK_EQ(kluis_cache_enable(client, NULL), KLUIS_OK);
    CHECK_EQ(kluis_loop_fd(client, &ended.fd), KLUIS_OK);
    check_value(client, "1");
    AWAIT(v->waiting == 1);
    check_value(client, "1");

    v->versions[0]++;
    CHECK_EQ(kluis_secret_set_async(client, "team", "s0", "2", 1, NULL, 0, note_end, &result),
             KLUIS_OK);
    CHECK_EQ(poll(&ended, 1, WAIT_MS), 1);
    check_value(client, "2");
    CHECK_EQ(result, 0);
    kluis_close(client);
    CHECK_EQ(result, 1);
    vault_stop(v);
}
