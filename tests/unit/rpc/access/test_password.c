/* Tests how users change their own password. */
#include "server/auth/login_throttle.h"
#include "server/core/level.h"
#include "tests/unit/rpc/fixtures/delayed.h"
#include "tests/unit/rpc/fixtures/people.h"

#include <sched.h>
#include <stdio.h>

#define CHANGE "/kluis.v1.Principals/ChangePassword"
#define UPDATE "/kluis.v1.Principals/Update"
#define OLD    "the first password"
#define NEW    "the second password"

struct scene {
    struct fix *f;
    struct person ann;
    Kluis__V1__PrincipalChangePasswordRequest req;
    uint8_t id[KL_ID_LEN];
    struct ask ask;
};

static enum kl_status log_in(struct scene *s, const char *password)
{
    Kluis__V1__TokenRequest req = KLUIS__V1__TOKEN_REQUEST__INIT;
    struct answer a;
    enum kl_status st;

    req.client_id = TEXT("ann");
    req.password = TEXT(password);
    a = call(s->f, "/kluis.v1.Identity/UserToken", &req.base);
    st = a.st;
    if (st == KL_OK) {
        (void)snprintf(s->ann.token, sizeof s->ann.token, "Bearer %s",
                       ((Kluis__V1__TokenResponse *)a.response)->access_token);
    }
    answer_free(&a);
    return st;
}

static void scene_init(struct scene *s)
{
    Kluis__V1__PrincipalCreateRequest create = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;

    s->f = people_new();
    create.name = TEXT("ann");
    create.kind = TEXT("user");
    create.password = TEXT(OLD);
    CHECK_OK(call_status(s->f, "/kluis.v1.Principals/Create", &create.base));
    people_tend(s->f);
    CHECK_OK(log_in(s, OLD));
    kluis__v1__principal_change_password_request__init(&s->req);
    s->req.current_password = TEXT(OLD);
    s->req.password = TEXT(NEW);
    draw_id(s->f, s->id);
    s->ask = (struct ask){
        .method = CHANGE, .request = &s->req.base, .token = s->ann.token, .request_id = s->id};
}

static void expect(struct answer a, enum kl_status st, const char *field)
{
    CHECK_STATUS(a.st, st);
    CHECK_STR(a.reply->n_fields == 0 ? "" : a.reply->fields[0]->field, field);
    answer_free(&a);
}

TEST(password, needs_the_user_and_both_passwords)
{
    Kluis__V1__PrincipalUpdateRequest update = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    struct scene s;

    scene_init(&s);
    check_call(s.f, CHANGE, &s.req.base, KL_INVALID_ARGUMENT, "id", "log in as that user");
    s.req.id = TEXT("bob");
    expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "id");
    s.req.id = update.id = TEXT("ANN");
    s.req.password = TEXT("");
    expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "password");
    check_call(s.f, UPDATE, &update.base, KL_INVALID_ARGUMENT, "password", "12 to");
    s.req.password = TEXT(OLD);
    expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "password");
    s.req.password = TEXT(NEW);
    s.req.current_password = TEXT("");
    expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "current_password");
    CHECK_OK(log_in(&s, OLD));
    fix_free(s.f);
}

TEST(password, ends_the_token_and_a_retry_changes_nothing)
{
    struct scene s;

    scene_init(&s);
    expect(fix_ask(s.f, &s.ask), KL_OK, "");
    s.req.password = TEXT("the third password");
    expect(fix_ask(s.f, &s.ask), KL_UNAUTHENTICATED, "authorization");
    CHECK_OK(log_in(&s, NEW));
    expect(fix_ask(s.f, &s.ask), KL_OK, "");
    draw_id(s.f, s.id);
    expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "current_password");
    CHECK_OK(log_in(&s, NEW));
    fix_free(s.f);
}

TEST(password, shares_the_login_throttle)
{
    struct scene s;

    scene_init(&s);
    CHECK_OK(kl_login_throttle_new(&s.f->nodes[0].view.login_throttle));
    s.req.current_password = TEXT("wrong");
    for (int i = 0; i < 3; i++) {
        CHECK_STATUS(log_in(&s, "wrong"), KL_UNAUTHENTICATED);
        expect(fix_ask(s.f, &s.ask), KL_INVALID_ARGUMENT, "current_password");
    }
    s.req.current_password = TEXT(OLD);
    expect(fix_ask(s.f, &s.ask), KL_EXHAUSTED, "current_password");
    CHECK_STATUS(log_in(&s, OLD), KL_EXHAUSTED);
    kl_login_throttle_free(s.f->nodes[0].view.login_throttle);
    s.f->nodes[0].view.login_throttle = NULL;
    fix_free(s.f);
}

TEST(password, a_reset_between_plan_and_apply_wins)
{
    Kluis__V1__PrincipalUpdateRequest reset = KLUIS__V1__PRINCIPAL_UPDATE_REQUEST__INIT;
    struct kl_proposal *planned;
    struct pending *change;
    struct scene s;

    scene_init(&s);
    fake_store_hold(s.f->stores[0], true);
    change = fix_start(s.f, &s.ask);
    while ((planned = fake_store_take(s.f->stores[0])) == NULL) {
        CHECK(!fix_answered(change));
        (void)sched_yield();
    }
    fake_store_hold(s.f->stores[0], false);
    reset.id = TEXT("ann");
    reset.password = TEXT("from the administrator");
    CHECK_OK(call_status(s.f, UPDATE, &reset.base));
    fake_store_finish(s.f->stores[0], planned);
    expect(fix_wait(change), KL_INVALID_ARGUMENT, "current_password");
    CHECK_OK(log_in(&s, reset.password));
    fix_free(s.f);
}

/* Nodes of the release before level 20 would accept such a password only in one of its forms. */
TEST(password, composing_needs_level_20)
{
    static const char create[] = "/kluis.v1.Principals/Create";
    Kluis__V1__PrincipalCreateRequest req = KLUIS__V1__PRINCIPAL_CREATE_REQUEST__INIT;
    struct fix *f = fix_new(1);

    fix_raise(f, 0, KL_LEVEL_19);
    fix_raise(f, 1, KL_LEVEL_19);
    req.name = TEXT("ann");
    req.kind = TEXT("user");
    req.password = TEXT("gru\xcc\x88ne Birnen im Mai");
    check_call(f, create, &req.base, KL_INVALID_ARGUMENT, "password", NULL);
    req.password = TEXT("gr\xc3\xbcne Birnen im Mai");
    CHECK_OK(call_status(f, create, &req.base));
    fix_free(f);
}
