/* Tests that each kind of violation that is planted in an event feed is found. */
#include "tests/drills/feed.h"
#include "tests/lib/test.h"

#define LIFE                                                                                       \
    "1 set s 10 20 ok value=a version=A\n"                                                         \
    "1 set s 30 40 ok value=b version=B\n"                                                         \
    "1 delete s 50 60 ok\n"                                                                        \
    "1 purge s 70 80 ok\n"
#define SET_A  "set s A 1\n"
#define SET_B  "set s B 2\n"
#define DELETE "delete s B 3\n"
#define PURGE  "purge s - 4\n"
#define EVENTS SET_A SET_B DELETE PURGE

#define MISSING  "an acknowledged change has no event"
#define SURPLUS  "an event is doubled, or its change was refused"
#define DISORDER "an event follows that of a later change"
#define DIFFERS  "a follower's events differ from the feed"

static FILE *file_of(const char *head, const char *text)
{
    FILE *f = tmpfile();

    assert_non_null(f);
    CHECK(fprintf(f, "%s%s", head, text) >= 0);
    rewind(f);
    return f;
}

/* Returns the first problem of a round that ended at the time 100, or "". */
static const char *followed(const char *ops, const char *events, const char *got)
{
    static struct feed_findings found;
    FILE *history = file_of("kluis-history 1\n", ops);
    FILE *feed = file_of("", events);
    FILE *follower = file_of("", got);
    struct kl_history h;
    char err[128];

    found = (struct feed_findings){.events = 0};
    kl_history_init(&h);
    CHECK_OK(kl_history_read(&h, history, err, sizeof err));
    feed_check(&h, 0, feed, &found);
    feed_check_follower(&h, 100, feed, follower, &found);
    kl_history_done(&h);
    (void)fclose(history);
    (void)fclose(feed);
    (void)fclose(follower);
    found.first[strcspn(found.first, ":")] = 0;
    return found.first;
}

static const char *problem(const char *ops, const char *events)
{
    return followed(ops, events, events);
}

TEST(feed, has_every_acknowledged_change_of_its_vault)
{
    CHECK_STR(problem(LIFE "101 set east-s 1 2 ok value=e version=E\n", EVENTS), "");
    CHECK_STR(problem(LIFE, SET_B DELETE PURGE), MISSING);
    CHECK_STR(problem(LIFE, SET_A SET_B DELETE), MISSING);
}

TEST(feed, has_no_change_twice)
{
    CHECK_STR(problem(LIFE, SET_A EVENTS), SURPLUS);
    CHECK_STR(problem(LIFE, EVENTS PURGE), SURPLUS);
    CHECK_STR(problem(LIFE, "set s X 0\n" EVENTS), SURPLUS);
    CHECK_STR(problem(LIFE "2 set s 1 - unknown value=x\n", SET_A EVENTS), SURPLUS);
}

TEST(feed, has_no_refused_change)
{
    CHECK_STR(problem(LIFE "2 set s 81 90 CONDITION_FAILED value=x if=A\n", EVENTS "set s X 5\n"),
              SURPLUS);
    CHECK_STR(problem(LIFE "2 recover s 81 90 NOT_FOUND\n", EVENTS "recover s B 5\n"), SURPLUS);
}

TEST(feed, unknown_outcome_explains_one_later_event)
{
    static const char ops[] = LIFE "2 set s 25 - unknown value=x\n";

    CHECK_STR(problem(ops, EVENTS), "");
    CHECK_STR(problem(ops, EVENTS "set s X 5\n"), "");
    CHECK_STR(problem(ops, EVENTS "set s X 5\nset s Y 6\n"), SURPLUS);
    CHECK_STR(problem(ops, "set s X 0\n" EVENTS), DISORDER);
    CHECK_STR(problem(LIFE "2 delete s 1 - unknown\n", EVENTS), "");
}

TEST(feed, only_overlapping_changes_may_swap)
{
    CHECK_STR(problem(LIFE, SET_B SET_A DELETE PURGE), DISORDER);
    CHECK_STR(problem(LIFE, SET_A SET_B PURGE DELETE), DISORDER);
    CHECK_STR(problem(LIFE "2 set t 21 29 ok value=x version=X\n", "set t X 0\n" EVENTS), DISORDER);
    CHECK_STR(problem(LIFE "2 set t 20 29 ok value=x version=X\n", "set t X 0\n" EVENTS), "");
}

TEST(feed, cursor_skips_and_repeats_nothing)
{
    CHECK_STR(followed(LIFE, EVENTS, SET_A DELETE PURGE), DIFFERS);
    CHECK_STR(followed(LIFE, EVENTS, SET_A EVENTS), DIFFERS);
    CHECK_STR(followed(LIFE, EVENTS, EVENTS "set s X 5\n"), DIFFERS);
    CHECK_STR(followed(LIFE, EVENTS, SET_A "rejected the position 1\n" SET_B), DIFFERS);
    CHECK_STR(followed(LIFE, EVENTS, SET_A), "a follower never got an event");
    CHECK_STR(followed(LIFE "1 set s 90 110 ok value=x version=X\n", EVENTS "set s X 5\n", EVENTS),
              "");
}
