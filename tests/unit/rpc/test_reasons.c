/* Tests that replies carry reason codes, and that releases without them still understand each other. */
#include "common/reason.h"
#include "server/rpc/transport/envelope.h"
#include "tests/lib/test.h"

static const struct row {
    enum kl_reason reason;
    enum kl_status status;
    const char *name;
    const char *fragment;
} rows[] = {
#define KL_REASON(name, status, fragment) {KL_REASON_##name, KL_##status, #name, fragment},
#include "common/reason.def"
#undef KL_REASON
};

static Kluis__V1__Reply *reply_with(enum kl_status status, enum kl_reason reason)
{
    const struct kl_answer answer = {.status = status,
                                     .reason = reason,
                                     .field = "name",
                                     .explanation = "this text was reworded"};
    uint8_t packed[KL_REPLY_ERROR_MAX];
    Kluis__V1__Reply *reply =
        kluis__v1__reply__unpack(NULL, kl_reply_pack_error(&answer, packed), packed);

    CHECK(reply != NULL);
    return reply;
}

TEST(reasons, reach_new_and_old_clients_whatever_the_message_says)
{
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const struct row *row = &rows[i];
        Kluis__V1__Reply *reply = reply_with(row->status, row->reason);

        CHECK_STR(reply->reason, row->name);
        CHECK(strstr(reply->message, row->fragment) != NULL);
        CHECK_EQ(kl_reason_of_reply(row->status, reply->reason, ""), row->reason);
        CHECK_EQ(kl_reason_of_reply(row->status, "", reply->message),
                 row->fragment[0] != '\0' ? row->reason : KL_REASON_NONE);
        kluis__v1__reply__free_unpacked(reply, NULL);
    }
}

/* No status text contains a fragment that older clients match, or they would mistake it for another
 * error. */
TEST(reasons, the_text_of_a_status_holds_no_fragment)
{
    for (int status = KL_OK + 1; status < KL_STATUSES; status++) {
        Kluis__V1__Reply *reply = reply_with((enum kl_status)status, KL_REASON_NONE);

        CHECK_STR(reply->reason, reply->status);
        CHECK_EQ(kl_reason_of_reply((enum kl_status)status, "", reply->message), KL_REASON_NONE);
        kluis__v1__reply__free_unpacked(reply, NULL);
    }
}

TEST(reasons, one_of_an_earlier_step_is_dropped_when_the_status_changes)
{
    Kluis__V1__Reply *reply = reply_with(KL_TIMEOUT, KL_REASON_REVISION_CHANGED);

    CHECK_STR(reply->reason, "TIMEOUT");
    CHECK(strstr(reply->message, "revision") == NULL);
    kluis__v1__reply__free_unpacked(reply, NULL);
}

TEST(reasons, the_message_is_ignored_when_the_node_names_a_reason)
{
    CHECK_EQ(kl_reason_of_reply(KL_NOT_ALLOWED, "NOT_ALLOWED", "the secret revision"),
             KL_REASON_NONE);
    CHECK_EQ(kl_reason_of_reply(KL_NOT_ALLOWED, "OF_A_LATER_RELEASE", "revision"), KL_REASON_NONE);
}
