/*
 * Tests closing a client while it searches for the leader, and while a public function uses it. Run
 * this under ASan and TSan.
 */
#include "tests/unit/client/fake.h"

#include "common/formats/archive.h"

#include <poll.h>
#include <semaphore.h>
#include <stdio.h>
#include <unistd.h>

enum { ROUNDS = 150, CALLS = 4, PAUSE_US_MAX = 6000 };

/* Redirects to the other node, and also drops the connection of every fourth call. */
static void pass_on(struct fake_call *c)
{
    fake_not_leader(c, 1, c->node->arg);
    if (c->nth % 4 == 0) {
        fake_drop(c);
    }
}

static void count(void *arg, enum kluis_status status, struct kluis_secret *result,
                  const char *message)
{
    atomic_uint *ended = arg;

    (void)message;
    CHECK_NE(status, KLUIS_OK);
    kluis_secret_free(result);
    (void)atomic_fetch_add(ended, 1);
}

/* Closing a client at any moment ends every call exactly once, without a use after free. */
TEST(close, while_it_dials)
{
    struct fake a;
    struct fake b;
    struct fake *nodes[2] = {&a, &b};
    uint64_t seed = test_seed();

    fake_start(&a, CERT_SERVER, pass_on, &b);
    fake_start(&b, CERT_SERVER, pass_on, &a);
    for (unsigned round = 0; round < ROUNDS; round++) {
        struct kluis_client *client = fake_client(nodes, 1 + round % 2, false);
        atomic_uint ended = 0;

        for (unsigned i = 0; i < CALLS; i++) {
            CHECK_EQ(kluis_secret_get_async(client, "team", i % 2 == 0 ? "db" : "web", NULL, 0,
                                            count, &ended),
                     KLUIS_OK);
        }
        (void)usleep((useconds_t)(test_random(&seed) % PAUSE_US_MAX));
        kluis_close(client);
        CHECK_EQ(atomic_load(&ended), CALLS);
    }
    fake_stop(&a);
    fake_stop(&b);
}

/* ---- functions in progress ---- */

struct user {
    struct fake node;
    struct kluis_client *client;
    pthread_t thread;
    sem_t inside, closed;
    atomic_bool callback_ended;
    atomic_uint started, ended; /* asynchronous reads */
    enum kluis_status status;
};

/* Serves a list of revocations that has no last page, and no other call. */
static void serve_pages(struct fake_call *c)
{
    Kluis__V1__RevocationListResponse page = KLUIS__V1__REVOCATION_LIST_RESPONSE__INIT;
    Kluis__V1__Revocation item = KLUIS__V1__REVOCATION__INIT, *items[] = {&item};
    char next[] = "next";

    page.revocations = items;
    page.n_revocations = 1;
    page.next_page_token = next;
    if (strstr(c->call->method, "Revocation") != NULL) {
        fake_ok(c, &page);
    }
}

static void user_init(struct user *u, fake_fn answer)
{
    struct fake *nodes[] = {&u->node};

    fake_start(&u->node, CERT_SERVER, answer, NULL);
    u->client = fake_client(nodes, 1, false);
    atomic_init(&u->callback_ended, false);
    CHECK_EQ(sem_init(&u->inside, 0, 0), 0);
    CHECK_EQ(sem_init(&u->closed, 0, 0), 0);
}

/* Returns once the thread has reached its callback. */
static void user_start(struct user *u, void *(*run)(void *))
{
    CHECK_EQ(pthread_create(&u->thread, NULL, run, u), 0);
    CHECK_EQ(sem_wait(&u->inside), 0);
}

static void user_end(struct user *u, enum kluis_status expected)
{
    CHECK_EQ(pthread_join(u->thread, NULL), 0);
    CHECK_EQ(u->status, expected);
    fake_stop(&u->node);
}

/* Closes the client while `run` waits for that on another thread, which must then be cancelled. */
static void close_under(struct user *u, void *(*run)(void *))
{
    user_start(u, run);
    kluis_close(u->client);
    CHECK_EQ(sem_post(&u->closed), 0);
    user_end(u, KLUIS_CANCELLED);
}

/* To kluis_close(), this looks like a callback that an exception or longjmp() has left. */
static void outlast_close(void *arg, const struct kluis_revocation *revocation)
{
    struct user *u = arg;
    struct kluis_secret *secret = NULL;
    int fd;

    (void)revocation;
    (void)sem_post(&u->inside);
    CHECK_EQ(kluis_secret_get(u->client, "team", "db", NULL, 0, &secret), KLUIS_CANCELLED);
    CHECK_EQ(sem_wait(&u->closed), 0);
    CHECK_EQ(kluis_secret_get(u->client, "team", "db", NULL, 0, &secret), KLUIS_CANCELLED);
    CHECK_EQ(kluis_loop_fd(u->client, &fd), KLUIS_CANCELLED);
    CHECK_EQ(kluis_loop_dispatch(u->client), KLUIS_CANCELLED);
}

static void *list(void *arg)
{
    struct user *u = arg;

    u->status = kluis_revocation_list(u->client, NULL, 0, outlast_close, u);
    return NULL;
}

TEST(close, cancels_a_function_whose_callback_has_not_returned)
{
    for (int cached = 0; cached < 2; cached++) {
        struct user u;

        user_init(&u, serve_pages);
        CHECK(!cached || kluis_cache_enable(u.client, NULL) == KLUIS_OK);
        close_under(&u, list);
    }
}

/* Stays outside the library until kluis_close() has returned. */
static void await_close(struct user *u)
{
    struct timespec until;

    (void)sem_post(&u->inside);
    CHECK_EQ(clock_gettime(CLOCK_REALTIME, &until), 0);
    until.tv_sec += 20;
    CHECK_EQ(sem_timedwait(&u->closed, &until), 0);
}

/* Serves a restore until it has created its vault. */
static void serve_new_vault(struct fake_call *c)
{
    Kluis__V1__Vault vault = KLUIS__V1__VAULT__INIT;
    Kluis__V1__BackupCheckResponse checked = KLUIS__V1__BACKUP_CHECK_RESPONSE__INIT;
    Kluis__V1__VaultCreateResponse created = KLUIS__V1__VAULT_CREATE_RESPONSE__INIT;

    checked.vault = created.vault = &vault;
    if (strstr(c->call->method, "Check") != NULL) {
        fake_ok(c, &checked);
    } else if (strstr(c->call->method, "Create") != NULL) {
        fake_ok(c, &created);
    } else {
        fake_status(c, KL_VAULT_NOT_FOUND);
    }
}

static void made(void *arg, const char *vault)
{
    (void)vault;
    await_close(arg);
}

static void *restore(void *arg)
{
    struct user *u = arg;
    const struct kluis_backup_options options = {.made = made, .arg = u};
    uint8_t bytes[KL_ARCHIVE_HEAD_LEN + KL_ARCHIVE_PART_HEAD + 1 + KL_ARCHIVE_TAG_LEN] =
        KL_ARCHIVE_MAGIC;
    char path[512];
    FILE *file;

    bytes[KL_ARCHIVE_HEAD_LEN + 3] = 1; /* the length of the first part */
    (void)snprintf(path, sizeof path, "%s/team.vault", test_dir());
    file = fopen(path, "we");
    CHECK(file != NULL && fwrite(bytes, sizeof bytes, 1, file) == 1 && fclose(file) == 0);
    u->status = kluis_vault_restore(u->client, path, "team", &options, NULL);
    return NULL;
}

TEST(close, cancels_a_restore_that_is_reporting_its_new_vault)
{
    struct user u;

    user_init(&u, serve_new_vault);
    close_under(&u, restore);
}

int __real_poll(struct pollfd *fds, nfds_t n, int timeout_ms);
int __wrap_poll(struct pollfd *fds, nfds_t n, int timeout_ms);

static _Thread_local struct user *sleeper;

/* To kluis_close(), this looks like a sleep that pthread_cancel() or siglongjmp() has left. */
int __wrap_poll(struct pollfd *fds, nfds_t n, int timeout_ms)
{
    struct user *u = sleeper;

    if (u != NULL && timeout_ms < 0) {
        sleeper = NULL;
        await_close(u);
    }
    return __real_poll(fds, n, timeout_ms);
}

static void *wait_for_events(void *arg)
{
    const struct kluis_event_wait wait = {.size = sizeof wait, .wait_ms = 50000};
    struct kluis_events *events = NULL;
    struct user *u = arg;

    sleeper = u;
    u->status = kluis_events_wait(u->client, "team", &wait, 0, &events);
    return NULL;
}

TEST(close, cancels_a_wait_for_events_that_has_not_woken)
{
    struct user u;

    user_init(&u, fake_silent);
    close_under(&u, wait_for_events);
}

static void serve_pages_and_secrets(struct fake_call *c)
{
    (strstr(c->call->method, "Revocation") != NULL ? serve_pages : fake_serve)(c);
}

static void got(void *arg, enum kluis_status status, struct kluis_secret *result,
                const char *message)
{
    struct user *u = arg;

    (void)status, (void)message;
    kluis_secret_free(result);
    if (atomic_fetch_add(&u->ended, 1) == CALLS) {
        (void)sem_post(&u->inside);
    }
}

static void read_until_closed(void *arg, const struct kluis_revocation *revocation)
{
    struct user *u = arg;

    (void)revocation;
    for (enum kluis_status st = KLUIS_OK; st != KLUIS_CANCELLED;) {
        st = kluis_secret_get_async(u->client, "team", "db", "0123456789abcdef0123456789abcdef", 0,
                                    got, u);
        (void)atomic_fetch_add(&u->started, st == KLUIS_OK);
        (void)usleep(1);
    }
}

static void *list_and_read(void *arg)
{
    struct user *u = arg;

    u->status = kluis_revocation_list(u->client, NULL, 0, read_until_closed, u);
    return NULL;
}

TEST(close, loses_no_callback_of_a_cached_read)
{
    for (unsigned round = 0; round < ROUNDS / 5; round++) {
        struct user u = {.started = 0};

        user_init(&u, serve_pages_and_secrets);
        CHECK_EQ(kluis_cache_enable(u.client, NULL), KLUIS_OK);
        user_start(&u, list_and_read);
        (void)usleep(PAUSE_US_MAX);
        kluis_close(u.client);
        const unsigned ended = atomic_load(&u.ended);

        user_end(&u, KLUIS_CANCELLED);
        CHECK_EQ(ended, atomic_load(&u.started));
    }
}

static void got_slowly(void *arg, enum kluis_status status, struct kluis_secret *result,
                       const char *message)
{
    struct user *u = arg;

    (void)status, (void)message;
    kluis_secret_free(result);
    (void)sem_post(&u->inside);
    (void)usleep(200000); /* Gives a kluis_close() that does not wait the time to return. */
    atomic_store(&u->callback_ended, true);
}

static void *dispatch(void *arg)
{
    struct user *u = arg;

    u->status = kluis_loop_dispatch(u->client);
    return NULL;
}

TEST(close, waits_for_the_event_loop_of_another_thread)
{
    struct pollfd loop = {.events = POLLIN};
    struct user u;

    user_init(&u, fake_serve);
    CHECK_EQ(kluis_loop_fd(u.client, &loop.fd), KLUIS_OK);
    CHECK_EQ(kluis_secret_get_async(u.client, "team", "db", NULL, 0, got_slowly, &u), KLUIS_OK);
    CHECK_EQ(poll(&loop, 1, -1), 1);
    user_start(&u, dispatch);
    kluis_close(u.client);
    CHECK(atomic_load(&u.callback_ended));
    user_end(&u, KLUIS_OK);
}

static void close_client(void *arg, const struct kluis_revocation *revocation)
{
    (void)revocation;
    kluis_close(arg);
}

/* This also happens if the callback calls exit(), and an exit handler closes the client. */
TEST(close, does_not_wait_for_its_own_thread)
{
    struct user u;

    user_init(&u, serve_pages);
    CHECK_EQ(kluis_revocation_list(u.client, NULL, 0, close_client, u.client), KLUIS_CANCELLED);
    fake_stop(&u.node);
}

static void close_both(void *arg, const struct kluis_revocation *revocation)
{
    struct user *both = arg;

    (void)revocation;
    kluis_close(both[0].client);
    kluis_close(both[1].client);
}

static void list_with_another(void *arg, const struct kluis_revocation *revocation)
{
    struct user *both = arg;

    (void)revocation;
    (void)kluis_revocation_list(both[1].client, NULL, 0, close_both, both);
}

TEST(close, does_not_wait_for_an_outer_function_of_its_own_thread)
{
    struct user both[2];

    user_init(&both[0], serve_pages);
    user_init(&both[1], serve_pages);
    CHECK_EQ(kluis_revocation_list(both[0].client, NULL, 0, list_with_another, both),
             KLUIS_CANCELLED);
    fake_stop(&both[0].node);
    fake_stop(&both[1].node);
}
