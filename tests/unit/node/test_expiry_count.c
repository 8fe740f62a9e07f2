/* Tests when the count of expiries includes an object, and what a step of that count costs. */
#include "tests/lib/test.h"

#include "common/alloc.h"
#include "server/core/lifetime.h"
#include "server/node/metrics/expiry_count.h"
#include "server/store/kv.h"

#include <stdio.h>

#define HOUR_S UINT64_C(3600)
#define DAY_S  (24 * HOUR_S)
enum { START_S = 1700000000, STEP = 10 };

struct store {
    struct kl_kv_view kv;
    struct kl_view view;
    uint8_t vault_id[KL_ID_LEN];
    uint8_t versions;
    Kluis__Store__ObjectRecord object; /* The model of the objects that put_version() stores. */
};

static void put_bytes(struct store *s, struct kl_key key, struct kl_bytes value)
{
    struct kl_batch batch;

    kl_batch_init(&batch, 4096);
    kl_batch_put(&batch, kl_key_bytes(&key), value);
    CHECK_OK(kl_kv_write(s->kv.kv, &batch, false));
    kl_batch_done(&batch);
}

static void put(struct store *s, struct kl_key key, const ProtobufCMessage *record)
{
    uint8_t packed[512];

    put_bytes(s, key, kl_bytes_of(packed, protobuf_c_message_pack(record, packed)));
}

/* Stores a vault, which receives the objects that follow. */
static void put_vault(struct store *s, const char *name)
{
    Kluis__Store__VaultRecord vault = KLUIS__STORE__VAULT_RECORD__INIT;

    s->vault_id[0]++;
    vault.vault_id = (ProtobufCBinaryData){KL_ID_LEN, s->vault_id};
    vault.name = kl_pb_text(name);
    put(s, kl_key_vault(name), &vault.base);
}

static void open_store(struct store *s)
{
    Kluis__Store__GroupRecord group = KLUIS__STORE__GROUP_RECORD__INIT;

    *s = (struct store){.object = KLUIS__STORE__OBJECT_RECORD__INIT};
    CHECK_OK(kl_kv_memory_new(&s->kv.kv));
    s->view = kl_kv_view(&s->kv);
    group.day_ms = KL_DAY_MS;
    put(s, kl_key_group(), &group.base);
    put_vault(s, "team");
}

/* Stores a new current version of a certificate, which is valid from START_S for life_s. */
static void put_version(struct store *s, const char *name, uint64_t life_s, bool enabled)
{
    Kluis__Store__ObjectRecord object = s->object;
    Kluis__Store__VersionRecord version = KLUIS__STORE__VERSION_RECORD__INIT;
    Kluis__Store__VersionMeta meta = KLUIS__STORE__VERSION_META__INIT;
    Kluis__Store__Attributes attributes = KLUIS__STORE__ATTRIBUTES__INIT;
    uint8_t object_id[KL_ID_LEN] = {0};
    uint8_t version_id[KL_ID_LEN] = {++s->versions};
    const struct kl_key record = kl_key_record(s->versions, 0);

    (void)snprintf((char *)object_id, sizeof object_id, "%s", name);
    attributes.enabled = enabled;
    attributes.created_ms = START_S * 1000ull;
    attributes.expires_s = object.expiry_s = START_S + life_s;
    meta.attributes = &attributes;
    meta.version_id = object.current_version = (ProtobufCBinaryData){KL_ID_LEN, version_id};
    version.meta = &meta;
    object.object_id = (ProtobufCBinaryData){KL_ID_LEN, object_id};
    put(s, record, &version.base);
    put_bytes(s, kl_key_version(kl_pb_view(object.object_id), kl_pb_view(meta.version_id)),
              kl_key_position(&record));
    put(s, kl_key_object(kl_bytes_of(s->vault_id, KL_ID_LEN), KL_KIND_CERTIFICATE, name),
        &object.base);
}

/* Checks that exactly one entry is counted from warn_s on, also after it expires at life_s, and
 * that each pass predicts the next change. */
static void check_warning(struct store *s, enum kl_expiry_kind kind, uint64_t warn_s,
                          uint64_t life_s)
{
    const uint64_t warn_ms = (START_S + warn_s) * 1000;
    const uint64_t end_ms = (START_S + life_s) * 1000;
    const uint64_t times_ms[] = {warn_ms - 1, warn_ms, end_ms, end_ms + 100 * KL_DAY_MS};

    for (size_t i = 0; i < sizeof times_ms / sizeof times_ms[0]; i++) {
        struct kl_expiry_pass pass = {.done = false};

        CHECK_OK(kl_expiry_pass_step(&pass, &s->view, false, times_ms[i], STEP));
        CHECK(pass.done);
        CHECK_EQ(pass.counts.expiring[kind], i >= 1);
        CHECK_EQ(pass.counts.expired[kind], i >= 2);
        CHECK(i >= 2 || pass.changes_ms == times_ms[i + 1]);
    }
}

TEST(expiry_count, warns_for_30_days_or_a_sixth_of_the_lifetime)
{
    struct store s;

    open_store(&s);
    put_version(&s, "disabled", DAY_S, false);
    put_version(&s, "web", 365 * DAY_S, true);
    check_warning(&s, KL_EXPIRY_CERTIFICATE, 335 * DAY_S, 365 * DAY_S);
    put_version(&s, "web", DAY_S, true);
    check_warning(&s, KL_EXPIRY_CERTIFICATE, 20 * HOUR_S, DAY_S);
    kl_kv_close(s.kv.kv);
}

TEST(expiry_count, waits_only_for_a_renewal_that_kluis_can_do)
{
    Kluis__Store__CertificatePolicy policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    Kluis__Store__LifetimePolicy lifetime = KLUIS__STORE__LIFETIME_POLICY__INIT;
    Kluis__Store__LifetimeAction renew = KLUIS__STORE__LIFETIME_ACTION__INIT;
    Kluis__Store__LifetimeAction *actions[] = {&renew};
    struct store s;

    open_store(&s);
    renew.action = KL_LIFETIME_RENEW;
    renew.percent = 96;
    lifetime.actions = actions;
    lifetime.n_actions = 1;
    s.object.lifetime = &lifetime;
    s.object.certificate = &policy;
    put_version(&s, "web", 300 * HOUR_S, true);
    check_warning(&s, KL_EXPIRY_CERTIFICATE, 250 * HOUR_S, 300 * HOUR_S);
    policy.internal_issuer = true;
    put_version(&s, "web", 300 * HOUR_S, true);
    check_warning(&s, KL_EXPIRY_CERTIFICATE, 291 * HOUR_S, 300 * HOUR_S);
    kl_kv_close(s.kv.kv);
}

TEST(expiry_count, includes_the_enabled_older_versions_of_a_ca)
{
    Kluis__Store__CertificatePolicy policy = KLUIS__STORE__CERTIFICATE_POLICY__INIT;
    struct store s;

    open_store(&s);
    policy.authority = true;
    s.object.certificate = &policy;
    put_version(&s, "root", DAY_S, false);
    put_version(&s, "root", 365 * DAY_S, true);
    put_version(&s, "root", 3650 * DAY_S, true);
    check_warning(&s, KL_EXPIRY_CA, 335 * DAY_S, 365 * DAY_S);
    kl_kv_close(s.kv.kv);
}

/* Steps of any size count each object once, even if a vault appears before the pass's position. */
TEST(expiry_count, steps_are_bounded)
{
    for (unsigned records = 2; records <= STEP; records++) {
        struct kl_expiry_pass pass = {.done = false};
        struct store s;

        open_store(&s);
        for (unsigned i = 0; i < 60; i++) {
            char name[16];

            (void)snprintf(name, sizeof name, "Web-%02u", i);
            if (i % 20 == 19) {
                put_vault(&s, name);
            }
            put_version(&s, name, DAY_S, true);
        }
        while (!pass.done) {
            const uint64_t before = pass.counts.expired[KL_EXPIRY_CERTIFICATE];

            CHECK_OK(kl_expiry_pass_step(&pass, &s.view, false, START_S * 2000ull, records));
            CHECK(pass.counts.expired[KL_EXPIRY_CERTIFICATE] - before <= records / 2);
            put_vault(&s, "early");
        }
        CHECK_EQ(pass.counts.expired[KL_EXPIRY_CERTIFICATE], 60);
        CHECK_EQ(pass.changes_ms, 0);
        kl_kv_close(s.kv.kv);
    }
}
