/*
 * Tests the messages for an expired login and for a purge that needs approval, against a scripted
 * node.
 */
#include "tests/unit/client/cli_run.h"

#include <sys/stat.h>

static void expired(struct fake_call *c)
{
    fake_field(c, KL_UNAUTHENTICATED, "authorization",
               "the access token has expired: log in again");
}

static void start_session(struct stage *s, fake_fn answer)
{
    char path[512], text[512];

    stage_start(s, answer);
    /* Replaces the token variable, so that the command uses the session file. */
    s->env.name[2] = "XDG_CONFIG_HOME";
    s->env.value[2] = s->dir;
    (void)snprintf(path, sizeof path, "%s/kluis", s->dir);
    CHECK_EQ(mkdir(path, 0700), 0);
    (void)snprintf(path, sizeof path, "%s/kluis/session", s->dir);
    (void)snprintf(text, sizeof text, "name = ann\ntoken = a.b.c\nendpoint = %s\n",
                   s->node.address);
    write_file(path, text, strlen(text));
    CHECK_EQ(chmod(path, 0600), 0);
}

static void check_run(struct stage *s, const char *line, int code, const char *const *texts)
{
    struct run r = run(&s->env, line);

    CHECK_EQ(r.code, code);
    for (; *texts != NULL; texts++) {
        if (strstr(r.err, *texts) == NULL) {
            fail_msg("\"%s\" is not in: %s", *texts, r.err);
        }
    }
    CHECK(strstr(r.err, "a.b.c") == NULL);
    run_free(&r);
}

/* The error for an expired session says that it expired, and how to log in again. */
TEST(cli_login, expired_session)
{
    static const char *const texts[] = {"the access token has expired",
                                        "hint: log in again: kluis login", NULL};
    struct stage s;

    start_session(&s, expired);
    check_run(&s, "vault list", KL_CLI_DENIED, texts);
    CHECK_STR(s.node.authorization, "Bearer a.b.c");
    stage_stop(&s);
}

/* Scripts a node on which the requested purge is one of several that await approval. */
static void purge_waits(struct fake_call *c)
{
    Kluis__V1__PurgeListResponse r = KLUIS__V1__PURGE_LIST_RESPONSE__INIT;
    Kluis__V1__PurgeRequest a = KLUIS__V1__PURGE_REQUEST__INIT, b = a;
    Kluis__V1__PurgeRequest *list[] = {&a, &b};

    if (strcmp(c->call->method, "/kluis.v1.Purges/List") != 0) {
        fake_reason_field(c, KL_NOT_ALLOWED, "PURGE_NEEDS_APPROVAL", "purge_approvals",
                          "asked for: 2 more must purge it as well");
        return;
    }
    a.vault = b.vault = (char *)(uintptr_t) "team";
    a.kind = b.kind = (char *)(uintptr_t) "secret";
    a.name = (char *)(uintptr_t) "other";
    b.name = (char *)(uintptr_t) "db";
    a.expires_ms = 1700000000000u;
    b.expires_ms = 1800000000000u;
    r.n_purges = 2;
    r.purges = list;
    fake_ok(c, &r);
}

/* A purge that awaits approval has its own exit code, and the message reports the missing approvals
 * and the deadline. */
TEST(cli_login, purge_waits)
{
    static const char *const texts[] = {"secret purge: asked for: 2 more must purge it as well; "
                                        "the request is valid until 2027-01-15T08:00:00Z",
                                        "kluis vault list-purges --name team", NULL};
    struct stage s;

    start_session(&s, purge_waits);
    check_run(&s, "secret purge --vault-name team --name DB", KL_CLI_WAITS, texts);
    stage_stop(&s);
}
