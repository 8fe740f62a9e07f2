/* Replaces a value and withdraws permissions, and checks what the nodes answer afterwards. */
#include "tests/drills/withdrawals.h"

#include "common/alloc.h"
#include "tests/drills/rest.h"

#include <curl/curl.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#define SECRET    "db"
#define NEW_VALUE "new"
#define FORBIDDEN "forbidden" /* The secret that a principal tries to write after its withdrawal. */

enum {
    SETUP_MS = 60000,
    ANSWERS_MS = 120000,
    CHANGE_MS = 5000,
    ASK_MS = 2000,
    POLL_MS = 50,
    WORD_LEN = 256,
    TOKEN_LEN = 4096
};
/* Each change has a principal of its own. The first two belong to the metadata group. */
enum change { ROLE, PRINCIPAL, POLICY, VALUE, CHANGES };
enum action { READ, WRITE, LOG_IN };

static const struct question {
    enum change change;
    enum action action;
    enum kluis_status expected; /* The only status that shows that a node obeys the change. */
    const char *what;
} questions[] = {
    {VALUE, READ, KLUIS_OK, "a read of a replaced value"},
    {ROLE, READ, KLUIS_FORBIDDEN, "a read with a removed role"},
    {ROLE, WRITE, KLUIS_FORBIDDEN, "a write with a removed role"},
    {POLICY, READ, KLUIS_FORBIDDEN, "a read with a removed access policy"},
    {POLICY, WRITE, KLUIS_FORBIDDEN, "a write with a removed access policy"},
    {PRINCIPAL, READ, KLUIS_UNAUTHENTICATED, "a read by a disabled principal"},
    {PRINCIPAL, WRITE, KLUIS_UNAUTHENTICATED, "a write by a disabled principal"},
    {PRINCIPAL, LOG_IN, KLUIS_UNAUTHENTICATED, "a login of a disabled principal"},
};
enum {
    QUESTIONS = sizeof questions / sizeof questions[0],
    CALLS = DRILL_SERVING_NODES * DRILL_PROTOCOLS * QUESTIONS
};

struct party {
    struct withdrawals *w;
    enum change change;
    const char *vault;
    char id[WORD_LEN], client_id[WORD_LEN], secret[WORD_LEN], assignment[WORD_LEN];
    char token[TOKEN_LEN];
    atomic_bool changed; /* The change has been acknowledged. */
    pthread_t thread;
};

struct call {
    const struct question *question;
    struct party *party;
    unsigned node, timeout_ms;
    struct rest *rest; /* NULL if the call uses RPC. */
    bool after_change;
    bool answered; /* The node has obeyed or violated the change. Other errors show neither. */
    enum kluis_status status;
    struct workload_answer answer;
    pthread_t thread;
};

struct withdrawals {
    struct drill *d;
    struct kluis_client *client;
    char by_role[WORD_LEN], by_policy[WORD_LEN]; /* The names of the vaults. */
    struct party parties[CHANGES];
    struct call calls[CALLS];
    size_t calls_n;
    unsigned asked, obeyed; /* These count only the calls after a change. */
    bool login_answered;
    atomic_bool stop;
};

static void must(bool done, const char *what)
{
    if (!done) {
        (void)fprintf(stderr, "drill: cannot %s for the withdrawals: %s\n", what,
                      kluis_last_error());
        exit(1);
    }
}

/* Sends a write. Only the creation of a principal gives `out`, which receives the response. */
static enum kluis_status call_method(struct withdrawals *w, const char *method,
                                     const ProtobufCMessage *request, unsigned timeout_ms,
                                     Kluis__V1__PrincipalCreateResponse **out)
{
    uint8_t packed[2 * WORD_LEN];
    uint8_t *response = NULL;
    size_t len = protobuf_c_message_pack(request, packed);
    const enum kluis_status st =
        kluis_call(w->client, method, packed, len, true, NULL, timeout_ms, &response, &len);

    if (st != KLUIS_OK) {
        return st;
    }
    if (out != NULL) {
        *out = kluis__v1__principal_create_response__unpack(NULL, len, response);
    }
    kluis_bytes_free(response, len);
    return st;
}

/* ---- the changes ---- */

static enum kluis_status make_change(struct party *p)
{
    Kluis__V1__PrincipalUpdateRequest disable = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    struct kluis_client *client = p->w->client;

    switch (p->change) {
    case ROLE:
        return kluis_role_unassign(client, p->assignment, "/", CHANGE_MS);
    case POLICY:
        return kluis_access_policy_delete(client, p->vault, p->id, CHANGE_MS);
    case VALUE:
        return kluis_secret_set(client, p->vault, SECRET, NEW_VALUE, strlen(NEW_VALUE), NULL,
                                CHANGE_MS, NULL);
    default:
        disable.id = p->id;
        disable.set_disabled = disable.disabled = true;
        return call_method(p->w, "/kluis.v1.Principals/Update", &disable.base, CHANGE_MS, NULL);
    }
}

static void *keep_changing(void *arg)
{
    struct party *p = arg;

    for (; !p->changed && !p->w->stop; harness_sleep_ms(POLL_MS)) {
        const enum kluis_status st = make_change(p);

        /* NOT_FOUND shows that an earlier attempt has taken effect. */
        p->changed = st == KLUIS_OK || st == KLUIS_NOT_FOUND;
    }
    return NULL;
}

void withdrawals_begin(struct withdrawals *w)
{
    for (size_t i = 0; i < CHANGES; i++) {
        must(pthread_create(&w->parties[i].thread, NULL, keep_changing, &w->parties[i]) == 0,
             "start a thread");
    }
}

void withdrawals_await(struct withdrawals *w, bool all)
{
    const uint64_t until = harness_now_us() + SETUP_MS * 1000ULL;

    for (size_t i = 0; i < (all ? CHANGES : POLICY); i++) {
        while (!w->parties[i].changed && harness_now_us() < until) {
            harness_sleep_ms(POLL_MS);
        }
        if (!w->parties[i].changed) {
            drill_broken(w->d, "a withdrawal or a new value was not acknowledged");
            return;
        }
    }
}

/* ---- the calls ---- */

static struct kluis_client *open_at(const struct drill *d, unsigned node, const char *token)
{
    const char *endpoint = cluster_endpoint(d->cluster, node);
    const struct kluis_options o = {.endpoints = &endpoint,
                                    .endpoints_n = 1,
                                    .ca_file = cluster_ca(d->cluster),
                                    .token = token,
                                    .brief = true};
    struct kluis_client *client = NULL;

    must(kluis_open(&o, &client, NULL, 0) == KLUIS_OK, "open a client");
    return client;
}

static enum kluis_status log_in(struct kluis_client *client, const struct party *p,
                                unsigned timeout_ms, struct kluis_login **out)
{
    const struct kluis_credentials credentials = {.client_id = p->client_id, .secret = p->secret};

    return kluis_login(client, &credentials, timeout_ms, out);
}

/* A new RPC client knows no leader, so its call goes to the node first. */
static void *make_call(void *arg)
{
    static const struct workload_op read = {.kind = KL_HISTORY_GET, .name = SECRET},
                                    write = {.kind = KL_HISTORY_SET,
                                             .name = "written",
                                             .value = "x"},
                                    forbidden_write = {
                                        .kind = KL_HISTORY_SET, .name = FORBIDDEN, .value = "x"};
    struct call *c = arg;
    const struct party *p = c->party;
    const enum action action = c->question->action;
    struct kluis_client *client = NULL;
    const struct workload_op *op;

    c->answer = (struct workload_answer){.emergency = false};
    c->after_change = p->changed;
    op = action == READ ? &read : c->after_change ? &forbidden_write : &write;
    if (c->rest != NULL) {
        c->status = action == LOG_IN ? rest_log_in(c->rest, c->timeout_ms)
                                     : rest_call(c->rest, p->vault, c->timeout_ms, op, &c->answer);
        return NULL;
    }
    client = open_at(p->w->d, c->node, action == LOG_IN ? NULL : p->token);
    c->status = action == LOG_IN ? log_in(client, p, c->timeout_ms, NULL)
                                 : workload_rpc(client, p->vault, c->timeout_ms, op, &c->answer);
    kluis_close(client);
    return NULL;
}

static void start_calls(struct withdrawals *w, unsigned timeout_ms)
{
    for (struct call *c = w->calls; c < w->calls + w->calls_n; c++) {
        c->timeout_ms = timeout_ms;
        c->answered = false;
        must(pthread_create(&c->thread, NULL, make_call, c) == 0, "start a thread");
    }
}

void withdrawals_ask(struct withdrawals *w)
{
    start_calls(w, ASK_MS);
}

static const char *protocol_of(const struct call *c)
{
    return drill_protocol_name(c->rest == NULL ? DRILL_RPC : DRILL_HTTPS);
}

static void judge(struct withdrawals *w, struct call *c)
{
    const struct question *q = c->question;

    if (!c->after_change) {
        return;
    }
    w->asked++;
    if (c->status != KLUIS_OK && c->status != q->expected) {
        return;
    }
    c->answered = true;
    w->login_answered |= q->action == LOG_IN;
    if (q->change == VALUE ? strcmp(c->answer.value, NEW_VALUE) == 0 : c->status != KLUIS_OK) {
        w->obeyed++;
    } else {
        drill_broken(w->d, "n%u allowed %s, over %s", c->node + 1, q->what, protocol_of(c));
    }
}

void withdrawals_check(struct withdrawals *w)
{
    for (struct call *c = w->calls; c < w->calls + w->calls_n; c++) {
        (void)pthread_join(c->thread, NULL);
        judge(w, c);
    }
}

/* One answer is enough for all logins, because the leader throttles them after five refusals. */
static bool lacks_answer(const struct withdrawals *w, const struct call *c)
{
    return c->question->action == LOG_IN ? !w->login_answered : !c->answered;
}

/* Repeats each call until its node has answered, which all nodes of a healthy cluster must do. */
static void require_answers(struct withdrawals *w)
{
    uint64_t until;

    start_calls(w, CHANGE_MS);
    withdrawals_check(w);
    until = harness_now_us() + ANSWERS_MS * 1000ULL;
    for (struct call *c = w->calls; c < w->calls + w->calls_n; c++) {
        while (lacks_answer(w, c) && harness_now_us() < until) {
            harness_sleep_ms(POLL_MS);
            (void)make_call(c);
            judge(w, c);
        }
        if (lacks_answer(w, c)) {
            drill_broken(w->d, "n%u answered %s with %s instead of %s, over %s", c->node + 1,
                         c->question->what, kluis_status_name(c->status),
                         kluis_status_name(c->question->expected), protocol_of(c));
            return;
        }
    }
}

/* Finds a write that was applied although its caller got an error, such as a timeout. */
static void check_nothing_was_written(struct withdrawals *w, const char *vault)
{
    struct kluis_secret *secret = NULL;
    const enum kluis_status st =
        kluis_secret_get(w->client, vault, FORBIDDEN, NULL, SETUP_MS, &secret);

    kluis_secret_free(secret);
    if (st == KLUIS_OK) {
        drill_broken(w->d, "a principal wrote to %s after its withdrawal", vault);
    } else if (st != KLUIS_NOT_FOUND) {
        drill_broken(w->d, "cannot read %s after the withdrawals: %s", vault, kluis_last_error());
    }
}

/* ---- the start and the end ---- */

static void make_vault(struct withdrawals *w, const char *name, const char *region)
{
    const struct kluis_vault_options o = {.location = region,
                                          .retention_days = drill_vault_days(w->d)};
    const struct kluis_vault_access access = {.role_based = name == w->by_role};

    must(kluis_vault_create_with(w->client, name, &o, &access, SETUP_MS, NULL) == KLUIS_OK &&
             kluis_secret_set(w->client, name, SECRET, "old", 3, NULL, SETUP_MS, NULL) == KLUIS_OK,
         "create a vault");
}

static void grant(struct party *p)
{
    static const char *const permissions[] = {"get", "set"};
    const struct kluis_access_policy policy = {
        .principal_id = p->id, .secrets = permissions, .secrets_n = 2};
    struct kluis_role_assignment_list *made = NULL;

    if (p->change == POLICY) {
        must(kluis_access_policy_set(p->w->client, p->vault, &policy, SETUP_MS, NULL) == KLUIS_OK,
             "set an access policy");
        return;
    }
    must(kluis_role_assign(p->w->client, p->id, "Key Vault Secrets Officer", "/", SETUP_MS,
                           &made) == KLUIS_OK,
         "assign a role");
    (void)snprintf(p->assignment, sizeof p->assignment, "%s", made->items[0].id);
    kluis_role_assignment_list_free(made);
}

static void make_party(struct withdrawals *w, enum change change)
{
    Kluis__V1__PrincipalCreateRequest request = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    Kluis__V1__PrincipalCreateResponse *made = NULL;
    struct party *p = &w->parties[change];
    struct kluis_client *client = open_at(w->d, 0, NULL);
    struct kluis_login *login = NULL;
    char name[WORD_LEN];

    *p = (struct party){
        .w = w, .change = change, .vault = change == POLICY ? w->by_policy : w->by_role};
    (void)snprintf(name, sizeof name, "withdrawn-%u-%d", w->d->round, change);
    request.name = name;
    request.with_secret = true;
    (void)call_method(w, "/kluis.v1.Principals/Create", &request.base, SETUP_MS, &made);
    must(made != NULL, "create a principal");
    (void)snprintf(p->id, sizeof p->id, "%s", made->principal->id);
    (void)snprintf(p->client_id, sizeof p->client_id, "%s", made->principal->app_id);
    (void)snprintf(p->secret, sizeof p->secret, "%s", made->secret);
    kluis__v1__principal_create_response__free_unpacked(made, NULL);
    grant(p);
    must(log_in(client, p, SETUP_MS, &login) == KLUIS_OK, "log in");
    (void)snprintf(p->token, sizeof p->token, "%s", login->token);
    kluis_login_free(login);
    kluis_close(client);
}

/* Adds a call and makes it once, which also gives an HTTPS client its token. */
static void add_call(struct withdrawals *w, unsigned node, enum drill_protocol protocol,
                     const struct question *question)
{
    struct call *c = &w->calls[w->calls_n++];

    *c = (struct call){.question = question,
                       .party = &w->parties[question->change],
                       .node = node,
                       .timeout_ms = SETUP_MS};
    if (protocol == DRILL_HTTPS) {
        c->rest = rest_new(&(struct rest_options){.hosts = &w->d->site->place.hosts[c->node],
                                                  .hosts_n = 1,
                                                  .ca_file = cluster_ca(w->d->cluster),
                                                  .client_id = c->party->client_id,
                                                  .client_secret = c->party->secret,
                                                  .keeps_token = question->change == PRINCIPAL});
        must(c->rest != NULL, "open a client");
    }
    (void)make_call(c);
    must(c->status == KLUIS_OK, "use a permission");
}

struct withdrawals *withdrawals_new(struct drill *d, const char *region, unsigned nodes)
{
    struct withdrawals *w = kl_calloc(1, sizeof *w);

    must(w != NULL && curl_global_init(CURL_GLOBAL_DEFAULT) == CURLE_OK, "allocate memory");
    w->d = d;
    w->client = cluster_client(d->cluster);
    (void)snprintf(w->by_role, sizeof w->by_role, "by-role%.0u", d->round);
    (void)snprintf(w->by_policy, sizeof w->by_policy, "by-policy%.0u", d->round);
    make_vault(w, w->by_role, region);
    make_vault(w, w->by_policy, region);
    for (enum change change = 0; change < CHANGES; change++) {
        make_party(w, change);
    }
    for (unsigned n = 0; n < DRILL_SERVING_NODES; n++) {
        for (size_t i = 0; (nodes >> n & 1) != 0 && i < QUESTIONS; i++) {
            add_call(w, n, DRILL_RPC, &questions[i]);
            add_call(w, n, DRILL_HTTPS, &questions[i]);
        }
    }
    return w;
}

static void delete_all(struct withdrawals *w)
{
    Kluis__V1__PrincipalDeleteRequest request = KLUIS__V1__PRINCIPAL_DELETE_REQUEST__INIT;
    bool deleted = kluis_vault_delete(w->client, w->by_role, SETUP_MS, NULL) == KLUIS_OK &&
                   kluis_vault_delete(w->client, w->by_policy, SETUP_MS, NULL) == KLUIS_OK;

    for (size_t i = 0; deleted && i < CHANGES; i++) {
        request.id = w->parties[i].id;
        deleted = call_method(w, "/kluis.v1.Principals/Delete", &request.base, SETUP_MS, NULL) ==
                  KLUIS_OK;
    }
    if (!deleted) {
        drill_broken(w->d, "cannot clean up after the withdrawals: %s", kluis_last_error());
    }
}

void withdrawals_end(struct withdrawals *w)
{
    withdrawals_await(w, true);
    w->stop = true;
    for (size_t i = 0; i < CHANGES; i++) {
        (void)pthread_join(w->parties[i].thread, NULL);
    }
    require_answers(w);
    check_nothing_was_written(w, w->by_role);
    check_nothing_was_written(w, w->by_policy);
    drill_event(w->d, "%u of %u calls after a change were denied or returned the new value",
                w->obeyed, w->asked);
    delete_all(w);
    for (size_t i = 0; i < w->calls_n; i++) {
        rest_free(w->calls[i].rest);
    }
    kluis_close(w->client);
    kl_free(w);
}
