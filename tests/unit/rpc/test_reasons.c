/* Tests that replies carry reason codes. */
#include "common/reason.h"
#include "server/rpc/transport/envelope.h"
#include "tests/lib/test.h"

static const struct row {
    enum kl_reason reason;
    enum kl_status status;
    const char *name;
} rows[] = {
#define KL_REASON(name, status) {KL_REASON_##name, KL_##status, #name},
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

TEST(reasons, reach_clients_whatever_the_message_says)
{
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const struct row *row = &rows[i];
        Kluis__V1__Reply *reply = reply_with(row->status, row->reason);

        CHECK_STR(reply->reason, row->name);
        CHECK_EQ(kl_reason_of_reply(row->status, reply->reason), row->reason);
        kluis__v1__reply__free_unpacked(reply, NULL);
    }
}

TEST(reasons, the_status_is_the_default)
{
    for (int status = KL_OK + 1; status < KL_STATUSES; status++) {
        Kluis__V1__Reply *reply = reply_with((enum kl_status)status, KL_REASON_NONE);

        CHECK_STR(reply->reason, reply->status);
        CHECK_EQ(kl_reason_of_reply((enum kl_status)status, reply->reason), KL_REASON_NONE);
        kluis__v1__reply__free_unpacked(reply, NULL);
    }
}

TEST(reasons, one_of_an_earlier_step_is_dropped_when_the_status_changes)
{
    Kluis__V1__Reply *reply = reply_with(KL_TIMEOUT, KL_REASON_REVISION_CHANGED);

    CHECK_STR(reply->reason, "TIMEOUT");
    kluis__v1__reply__free_unpacked(reply, NULL);
}

TEST(reasons, one_of_a_later_release_is_none)
{
    CHECK_EQ(kl_reason_of_reply(KL_NOT_ALLOWED, "OF_A_LATER_RELEASE"), KL_REASON_NONE);
}
