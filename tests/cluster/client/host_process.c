/*
 * Tests libkluis as a guest in someone else's process: fork(), exit(), unloading, and what stays
 * behind after kluis_close(). test_host_process.py starts the cluster and sets the environment.
 */
#include "client/include/kluis.h"
#include "tests/lib/test.h"

#include <dirent.h>
#include <dlfcn.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#define VAULT "guest"
enum { PATIENCE_S = 120, DESCRIPTORS = 256 };

static struct kluis_client *open_client(void)
{
    struct kluis_client *client = NULL;
    char err[512];

    return kluis_open_default(NULL, &client, err, sizeof err) == KLUIS_OK ? client : NULL;
}

static enum kluis_status get(struct kluis_client *client)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status st = kluis_secret_get(client, VAULT, "db", NULL, 0, &secret);

    kluis_secret_free(secret);
    return st;
}

/* Writes a value that no other process writes. If the cluster had seen the request id before, it
 * would answer with the earlier write or refuse this one. */
static bool writes_own_value(struct kluis_client *client)
{
    struct kluis_secret *secret = NULL;
    char name[32];
    bool ok;

    (void)snprintf(name, sizeof name, "by-%ld", (long)gettid());
    ok = kluis_secret_set(client, VAULT, name, "x", 1, NULL, 0, &secret) == KLUIS_OK &&
         strcmp(secret->name, name) == 0;
    if (!ok) {
        (void)fprintf(stderr, "the write failed: %s\n", kluis_last_error());
    }
    kluis_secret_free(secret);
    return ok;
}

static bool new_client_works(void)
{
    struct kluis_client *client = open_client();
    const bool ok = client != NULL && writes_own_value(client) && get(client) == KLUIS_OK;

    kluis_close(client);
    return ok;
}

/* Runs the function in a child, and returns its wait status: 0 if the function returned true. */
static int in_child(bool (*run)(struct kluis_client *), struct kluis_client *inherited)
{
    const pid_t child = fork();
    int status = -1;

    if (child == 0) {
        (void)alarm(PATIENCE_S);
        _exit(run(inherited) ? 0 : 1);
    }
    return child > 0 && waitpid(child, &status, 0) == child ? status : -1;
}

static unsigned entries(const char *path)
{
    DIR *dir = opendir(path);
    unsigned n = 0;

    for (const struct dirent *e; dir != NULL && (e = readdir(dir)) != NULL;) {
        n += e->d_name[0] != '.';
    }
    CHECK(dir != NULL && closedir(dir) == 0);
    return n;
}

/* The kernel lists a thread for a moment after it has been joined. */
static bool threads_fall_to(unsigned n)
{
    for (int i = 0; i < PATIENCE_S * 100 && entries("/proc/self/task") > n; i++) {
        (void)usleep(10000);
    }
    return entries("/proc/self/task") <= n;
}

/* Returns a value that changes whenever a socket is opened or closed. */
static uint64_t sockets(void)
{
    uint64_t sum = 0;
    struct stat about;

    for (int fd = 3; fd < DESCRIPTORS; fd++) {
        sum += fstat(fd, &about) == 0 && S_ISSOCK(about.st_mode) ? about.st_ino : 0;
    }
    return sum;
}

/* ---- fork() ---- */

static bool opens_its_own(struct kluis_client *inherited)
{
    const bool ok = new_client_works();

    kluis_close(inherited);
    return ok;
}

static bool forks_again(struct kluis_client *inherited)
{
    struct kluis_client *own = open_client();

    return get(own) == KLUIS_OK && in_child(opens_its_own, inherited) == 0 &&
           in_child(opens_its_own, own) == 0 && get(own) == KLUIS_OK;
}

TEST(fork, a_child_opens_its_own_client)
{
    struct kluis_client *client = open_client();

    CHECK(writes_own_value(client));
    CHECK_EQ(in_child(opens_its_own, client), 0);
    CHECK_EQ(in_child(forks_again, client), 0);
    CHECK(writes_own_value(client));
    kluis_close(client);
    CHECK_EQ(in_child(opens_its_own, NULL), 0);
}

static void must_not_run(void *arg, enum kluis_status status, struct kluis_secret *result,
                         const char *message)
{
    (void)arg, (void)status, (void)result, (void)message;
    abort();
}

static bool is_refused(enum kluis_status st)
{
    return st == KLUIS_CLOSED && strstr(kluis_last_error(), "before fork()") != NULL;
}

static bool fails_at_once(struct kluis_client *inherited)
{
    const struct kluis_credentials credentials = {.client_id = "x", .secret = "y"};
    const struct kluis_event_wait wait = {.size = sizeof wait, .wait_ms = 50000};
    struct kluis_events *events = NULL;
    uint64_t age_ms;
    const bool ok =
        is_refused(get(inherited)) &&
        is_refused(kluis_secret_set(inherited, VAULT, "db", "x", 1, NULL, 0, NULL)) &&
        is_refused(kluis_secret_get_async(inherited, VAULT, "db", NULL, 0, must_not_run, NULL)) &&
        is_refused(kluis_events_wait(inherited, VAULT, &wait, 0, &events)) &&
        is_refused(kluis_login(inherited, &credentials, 0, NULL)) &&
        !kluis_emergency_seen(inherited, &age_ms);

    kluis_on_trace(inherited, NULL, NULL);
    kluis_close(inherited);
    return ok;
}

static bool has_no_socket(struct kluis_client *inherited)
{
    (void)inherited;
    return sockets() == 0;
}

/* A daemon closes all descriptors, and its files then get the numbers that the client had. */
static bool keeps_its_files(struct kluis_client *inherited)
{
    bool ok = true;

    for (int fd = 3; fd < DESCRIPTORS; fd++) {
        ok = ok && dup2(STDERR_FILENO, fd) == fd;
    }
    kluis_close(inherited);
    for (int fd = 3; fd < DESCRIPTORS; fd++) {
        ok = ok && fcntl(fd, F_GETFD) >= 0;
    }
    return ok;
}

TEST(fork, an_inherited_client_fails_and_disturbs_nobody)
{
    const struct kluis_options brief = {.brief = true}; /* It opens no standby connections. */
    struct kluis_client *client = NULL;
    uint64_t before;

    CHECK_EQ(kluis_open_default(&brief, &client, NULL, 0), KLUIS_OK);
    CHECK_EQ(kluis_cache_enable(client, NULL), KLUIS_OK);
    CHECK_EQ(get(client), KLUIS_OK); /* The child must not be served from the cache either. */
    CHECK(writes_own_value(client));
    before = sockets();
    CHECK_NE(before, 0);
    CHECK_EQ(in_child(fails_at_once, client), 0);
    CHECK_EQ(in_child(has_no_socket, client), 0);
    CHECK_EQ(in_child(keeps_its_files, client), 0);
    CHECK(writes_own_value(client));
    CHECK_EQ(sockets(), before);
    kluis_close(client);
}

static void note_process(void *arg, enum kluis_status status, struct kluis_secret *result,
                         const char *message)
{
    (void)message;
    kluis_secret_free(result);
    *(pid_t *)arg = status == KLUIS_OK ? getpid() : -1;
}

static pid_t called_in; /* the process in which note_process() has run */

static bool runs_no_callback(struct kluis_client *inherited)
{
    int fd;
    const bool ok =
        is_refused(kluis_loop_dispatch(inherited)) && is_refused(kluis_loop_fd(inherited, &fd));

    return keeps_its_files(inherited) && ok && called_in == 0;
}

TEST(fork, pending_callbacks_run_only_in_the_parent)
{
    struct kluis_client *client = open_client();
    struct pollfd ready = {.events = POLLIN};

    CHECK_EQ(kluis_loop_fd(client, &ready.fd), KLUIS_OK);
    CHECK_EQ(kluis_secret_get_async(client, VAULT, "db", NULL, 0, note_process, &called_in),
             KLUIS_OK);
    CHECK_EQ(poll(&ready, 1, PATIENCE_S * 1000), 1);
    CHECK_EQ(in_child(runs_no_callback, client), 0);
    CHECK_EQ(poll(&ready, 1, 0), 1);
    CHECK_EQ(kluis_loop_dispatch(client), KLUIS_OK);
    CHECK_EQ(called_in, getpid());
    kluis_close(client);
}

struct busy {
    struct kluis_client *client;
    atomic_bool stop;
    atomic_uint failures, rounds;
};

static void *keep_reading(void *arg)
{
    struct busy *b = arg;

    while (!atomic_load(&b->stop)) {
        atomic_fetch_add(&b->failures, get(b->client) != KLUIS_OK);
    }
    return NULL;
}

/* Loading certificates, resolving names, handshakes and logins take the most locks. */
static void *keep_opening(void *arg)
{
    struct busy *b = arg;

    while (!atomic_load(&b->stop)) {
        atomic_fetch_add(&b->failures, !new_client_works());
        atomic_fetch_add(&b->rounds, 1);
    }
    return NULL;
}

TEST(busy, forks_while_other_threads_are_in_calls)
{
    enum { FORKS = 100, THREADS = 4 };
    struct busy b = {.client = open_client()};
    pthread_t others[THREADS];
    int status = 0;

    for (int i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_create(&others[i], NULL, i == 0 ? keep_reading : keep_opening, &b), 0);
    }
    for (int i = 0; i < FORKS && status == 0; i++) {
        status = in_child(opens_its_own, b.client);
    }
    atomic_store(&b.stop, true);
    for (int i = 0; i < THREADS; i++) {
        CHECK_EQ(pthread_join(others[i], NULL), 0);
    }
    kluis_close(b.client);
    CHECK_EQ(status, 0);
    CHECK_EQ(b.failures, 0);
    CHECK_NE(b.rounds, 0);
}

static _Thread_local bool thread_is_ending;
static atomic_bool openssl_is_cleaning_up;

/* Holds an ending thread in OpenSSL, which has a global lock while it frees the thread's state. */
static void free_slowly(void *p, const char *file, int line)
{
    (void)file, (void)line;
    if (thread_is_ending) {
        thread_is_ending = false;
        atomic_store(&openssl_is_cleaning_up, true);
        (void)usleep(300000);
    }
    free(p);
}

static void *plain_malloc(size_t n, const char *file, int line)
{
    (void)file, (void)line;
    return malloc(n);
}

static void *plain_realloc(void *p, size_t n, const char *file, int line)
{
    (void)file, (void)line;
    return realloc(p, n);
}

/* Returns its argument on success. */
static void *call_and_end(void *arg)
{
    const bool ok = new_client_works();

    thread_is_ending = true;
    return ok ? arg : NULL;
}

/* This case must be the only one of its process, because it replaces OpenSSL's allocator. */
TEST(ending, forks_while_a_thread_that_made_a_call_ends)
{
    pthread_t thread;
    void *result;

    CHECK_EQ(CRYPTO_set_mem_functions(plain_malloc, plain_realloc, free_slowly), 1);
    CHECK_EQ(pthread_create(&thread, NULL, call_and_end, &result), 0);
    for (int i = 0; i < PATIENCE_S * 1000 && !atomic_load(&openssl_is_cleaning_up); i++) {
        (void)usleep(1000);
    }
    CHECK(atomic_load(&openssl_is_cleaning_up));
    CHECK_EQ(in_child(opens_its_own, NULL), 0);
    CHECK_EQ(pthread_join(thread, &result), 0);
    CHECK(result != NULL);
}

static void fork_here(void *arg, enum kluis_status status, struct kluis_secret *result,
                      const char *message)
{
    (void)status, (void)message;
    kluis_secret_free(result);
    atomic_store((atomic_int *)arg, in_child(opens_its_own, NULL) == 0 ? 1 : 2);
}

TEST(fork, inside_a_callback)
{
    struct kluis_client *client = open_client();
    atomic_int outcome = 0;

    CHECK_EQ(kluis_secret_get_async(client, VAULT, "db", NULL, 0, fork_here, &outcome), KLUIS_OK);
    while (atomic_load(&outcome) == 0) {
        (void)usleep(1000);
    }
    CHECK_EQ(outcome, 1);
    CHECK_EQ(get(client), KLUIS_OK);
    kluis_close(client);
}

TEST(busy, opening_names_a_lack_of_threads)
{
    pthread_attr_t before, impossible;
    struct kluis_client *client = NULL;
    enum kluis_status st;
    char err[512];

    CHECK_EQ(pthread_getattr_default_np(&before), 0);
    CHECK_EQ(pthread_attr_init(&impossible), 0);
    CHECK_EQ(pthread_attr_setstacksize(&impossible, SIZE_MAX / 4 * 3), 0);
    CHECK_EQ(pthread_setattr_default_np(&impossible), 0);
    st = kluis_open_default(NULL, &client, err, sizeof err);
    CHECK_EQ(pthread_setattr_default_np(&before), 0);
    CHECK_EQ(st, KLUIS_NO_MEMORY);
    CHECK(strstr(err, "limit of threads") != NULL);
}

/* ---- the end of a client or a process ---- */

static void read_again(void *arg, enum kluis_status status, struct kluis_secret *result,
                       const char *message)
{
    (void)status, (void)message;
    kluis_secret_free(result);
    (void)kluis_secret_get_async(arg, VAULT, "db", NULL, 0, read_again, arg);
}

static void linger(void)
{
    (void)usleep(200000);
}

/* The process exits with handshakes and calls in progress, and another exit handler runs after the
 * one that OpenSSL would register. This case must be the only one of its process. */
TEST(exiting, with_open_clients)
{
    CHECK_EQ(atexit(linger), 0);
    for (int i = 0; i < 4; i++) {
        struct kluis_client *client = open_client();

        CHECK_EQ(kluis_secret_get_async(client, VAULT, "db", NULL, 0, read_again, client),
                 KLUIS_OK);
    }
    exit(0);
}

struct signals {
    sigset_t mask;
    void (*handlers[NSIG])(int);
};

static void note_signals(struct signals *out)
{
    memset(out, 0, sizeof *out);
    (void)pthread_sigmask(SIG_SETMASK, NULL, &out->mask);
    for (int i = 1; i < NSIG; i++) {
        struct sigaction action;

        out->handlers[i] = sigaction(i, NULL, &action) == 0 ? action.sa_handler : NULL;
    }
}

TEST(close, leaves_nothing_behind)
{
    const unsigned files = entries("/proc/self/fd");
    struct signals before, after;
    struct kluis_client *client;

    note_signals(&before);
    client = open_client();
    CHECK_EQ(kluis_cache_enable(client, NULL), KLUIS_OK);
    CHECK_EQ(get(client), KLUIS_OK);
    CHECK(writes_own_value(client));
    CHECK(threads_fall_to(1 + 2));
    kluis_close(client);
    CHECK(threads_fall_to(1));
    CHECK_EQ(entries("/proc/self/fd"), files);
    note_signals(&after);
    CHECK_MEM(&before, &after, sizeof before);
}

/* Returns its argument on success. */
static void *unload_and_end(void *arg)
{
    void *library = dlopen(KLUIS_SHARED_LIBRARY, RTLD_NOW | RTLD_LOCAL);
    __typeof__(kluis_open_default) *open_default;
    __typeof__(kluis_close) *close_client;
    struct kluis_client *client = NULL;

    *(void **)&open_default = dlsym(library, "kluis_open_default");
    *(void **)&close_client = dlsym(library, "kluis_close");
    if (open_default(NULL, &client, NULL, 0) != KLUIS_OK) {
        return NULL;
    }
    close_client(client);
    return dlclose(library) == 0 ? arg : NULL;
}

TEST(close, a_thread_can_end_after_unloading)
{
    pthread_t thread;
    void *result;

    CHECK_EQ(pthread_create(&thread, NULL, unload_and_end, &result), 0);
    CHECK_EQ(pthread_join(thread, &result), 0);
    CHECK(result != NULL);
}

/* This program has its own copy of the library, so the shared one can really be unloaded. */
TEST(close, the_library_can_be_unloaded)
{
    const unsigned files = entries("/proc/self/fd");

    for (int i = 0; i < 5; i++) {
        void *library = dlopen(KLUIS_SHARED_LIBRARY, RTLD_NOW | RTLD_LOCAL);
        __typeof__(kluis_open_default) *open_default;
        __typeof__(kluis_secret_set) *set;
        __typeof__(kluis_close) *close_client;
        struct kluis_client *client = NULL;

        CHECK(library != NULL);
        *(void **)&open_default = dlsym(library, "kluis_open_default");
        *(void **)&set = dlsym(library, "kluis_secret_set");
        *(void **)&close_client = dlsym(library, "kluis_close");
        CHECK_EQ(open_default(NULL, &client, NULL, 0), KLUIS_OK);
        CHECK_EQ(set(client, VAULT, "plug-in", "x", 1, NULL, 0, NULL), KLUIS_OK);
        close_client(client);
        CHECK_EQ(dlclose(library), 0);
        CHECK(dlopen(KLUIS_SHARED_LIBRARY, RTLD_NOW | RTLD_NOLOAD) == NULL);
        CHECK(threads_fall_to(1));
        CHECK_EQ(entries("/proc/self/fd"), files);
        CHECK_EQ(in_child(opens_its_own, NULL), 0); /* Its fork handlers are gone too. */
    }
}
