/* Tests splitting a seal into shares, and resealing a keyring. */
#include "common/alloc.h"
#include "common/formats/wrapped_key.h"
#include "common/names.h"
#include "server/crypto/keyring/change.h"
#include "tests/unit/crypto/crypto_fixture.h"

static enum kl_status combine(const struct kl_share *shares, size_t n, uint8_t key[KL_KEY_LEN])
{
    struct kl_seal *seal = NULL;
    const char *why = NULL;
    enum kl_status st = kl_shares_combine(shares, n, &seal, &why);

    if (st == KL_OK) {
        memcpy(key, kl_seal_key(seal), KL_KEY_LEN);
    }
    kl_seal_free(seal);
    return st;
}

/* For 6 shares and any threshold, every large enough subset gives the same key, and no smaller
 * subset gives a key. */
TEST(shares, every_choice)
{
    enum { N = 6 };

    for (unsigned threshold = 2; threshold <= N; threshold++) {
        struct kl_share all[N];
        uint8_t key[KL_KEY_LEN];

        CHECK_OK(kl_shares_draw(&kl_real_entropy, threshold, N, all));
        CHECK_OK(combine(all, N, key));
        for (unsigned bits = 0; bits < 1u << N; bits++) {
            struct kl_share some[N];
            uint8_t again[KL_KEY_LEN] = {0};
            size_t n = 0;

            for (unsigned i = N; i-- > 0;) {
                some[n] = all[i];
                n += bits >> i & 1;
            }
            CHECK_STATUS(combine(some, n, again), n >= threshold ? KL_OK : KL_INVALID_ARGUMENT);
            CHECK_EQ(memcmp(again, key, sizeof key) == 0, n >= threshold);
            /* Too few shares must also fail if they claim a lower threshold. */
            for (size_t i = 0; i < n; i++) {
                some[i].threshold = (uint8_t)n;
            }
            CHECK(n >= threshold || combine(some, n, again) != KL_OK);
        }
    }
}

TEST(shares, limits_and_altered_ones)
{
    struct kl_share all[KL_SHARES_MAX];
    uint8_t key[KL_KEY_LEN];

    CHECK_STATUS(kl_shares_draw(&kl_real_entropy, 1, 3, all), KL_INVALID_ARGUMENT);
    CHECK_STATUS(kl_shares_draw(&kl_real_entropy, 4, 3, all), KL_INVALID_ARGUMENT);
    CHECK_STATUS(kl_shares_draw(&kl_real_entropy, 2, KL_SHARES_MAX + 1, all), KL_INVALID_ARGUMENT);
    CHECK_OK(kl_shares_draw(&kl_real_entropy, 20, KL_SHARES_MAX, all));
    for (size_t i = 0; i < KL_SHARES_MAX; i++) {
        all[i].value[i] ^= 1;
        CHECK_STATUS(combine(all, KL_SHARES_MAX, key), KL_INVALID_ARGUMENT);
        all[i].value[i] ^= 1;
    }
    CHECK_OK(combine(all + 12, 20, key));
}

/* The independent tool gfcombine recovers the same key from the shares. */
TEST(shares, by_gfcombine)
{
    const char *dir = test_dir();
    struct kl_share all[5];
    uint8_t key[KL_KEY_LEN];
    uint8_t theirs[KL_KEY_LEN];
    char line[1024];
    FILE *f;

    CHECK_OK(kl_shares_draw(&kl_real_entropy, 3, 5, all));
    CHECK_OK(combine(all, 3, key));
    for (unsigned i = 2; i < 5; i++) {
        (void)snprintf(line, sizeof line, "%s/key.%03u", dir, (unsigned)all[i].number);
        f = fopen(line, "we");
        CHECK(f != NULL && fwrite(all[i].value, KL_KEY_LEN, 1, f) == 1 && fclose(f) == 0);
    }
    (void)snprintf(line, sizeof line, "cd '%s' && gfcombine key.00? && cat key", dir);
    f = popen(line, "re");
    CHECK(f != NULL && fread(theirs, sizeof theirs, 1, f) == 1 && pclose(f) == 0);
    CHECK_MEM(theirs, key, sizeof key);
}

/* A changed or missing character in a share is detected, and the error does not quote the share. */
TEST(shares, as_text)
{
    struct counter_entropy counter = {1};
    const struct kl_entropy entropy = counter_entropy(&counter);
    struct kl_share all[12];
    struct kl_share read;
    char text[KL_SHARE_TEXT_MAX];
    char other[2 * KL_SHARE_TEXT_MAX];
    const char *why = NULL;

    CHECK_OK(kl_shares_draw(&entropy, 10, 12, all));
    CHECK_OK(kl_share_text(&all[10], text));
    (void)snprintf(other, sizeof other, "\xef\xbb\xbf  KLUIS-SHARE%.40s\r\n\t%s \r\n\r\n",
                   text + 11, text + 51);
    CHECK_OK(kl_share_parse(kl_bytes_str(other), &read, &why));
    CHECK_MEM(&read, &all[10], sizeof read);
    for (size_t i = 0; text[i] != 0; i++) {
        for (const char *c = "0123456789abcdef.x "; *c != 0; c++) {
            (void)snprintf(other, sizeof other, "%.*s%c%s", (int)i, text, *c, text + i + 1);
            CHECK_STATUS(kl_share_parse(kl_bytes_str(other), &read, &why),
                         *c == text[i] ? KL_OK : KL_INVALID_ARGUMENT);
        }
        CHECK_STATUS(kl_share_parse(kl_bytes_of(text, i), &read, &why), KL_INVALID_ARGUMENT);
    }
    CHECK_STATUS(kl_share_parse(kl_bytes_of("\xff\xfek\0l\0", 6), &read, &why),
                 KL_INVALID_ARGUMENT);
    CHECK(strstr(why, "UTF-16") != NULL);
    CHECK_STATUS(kl_share_parse(kl_bytes_of("k\0l\0", 4), &read, &why), KL_INVALID_ARGUMENT);
    CHECK(strstr(why, "UTF-16") != NULL);
}

/* ---- the keyring ---- */

static void reopen(struct fixture *f, struct kl_seal *seal)
{
    kl_keyring_free(f->ring);
    CHECK_OK(kl_keyring_open(seal, &kl_real_entropy, f->record, &f->ring));
}

static enum kl_status opens(struct fixture *f, const struct kl_buf *sealed)
{
    struct kl_buf plain = KL_BUF(64);
    enum kl_status st = fixture_open(f, kl_buf_bytes(sealed), &plain);

    CHECK(st != KL_OK || kl_bytes_eq(kl_buf_bytes(&plain), kl_bytes_str("value")));
    kl_buf_wipe(&plain);
    return st;
}

static void replace(struct kl_buf *what, struct kl_buf *by)
{
    kl_buf_wipe(what);
    *what = *by;
    *by = KL_BUF(KL_WRAPPED_KEY_MAX);
}

/* A value's ciphertext stays valid while the root and vault keys are rotated, and the old keys no
 * longer open it. */
TEST(rotation, of_root_and_vault_key)
{
    struct kl_buf sealed = KL_BUF(KL_SEALED_MAX);
    struct kl_buf next = KL_BUF(KL_WRAPPED_KEY_MAX);
    struct fixture f;

    fixture_init(&f, NULL);
    CHECK_OK(fixture_seal(&f, kl_bytes_str("value"), &sealed));
    CHECK_OK(kl_keyring_add_root(f.record, f.seal, &kl_real_entropy, 5));
    reopen(&f, f.seal);
    CHECK_OK(opens(&f, &sealed));
    CHECK_OK(kl_vault_key_rewrap(f.ring, f.id.vault_id, kl_buf_bytes(&f.vault_key), &next));
    CHECK_EQ(kl_wrapped_key_root(kl_buf_bytes(&next)), 2);
    kl_keyring_drop_roots(f.record, 9);
    reopen(&f, f.seal);
    CHECK_STATUS(opens(&f, &sealed), KL_SEALED);
    replace(&f.vault_key, &next);
    CHECK_OK(opens(&f, &sealed));

    CHECK_OK(kl_vault_key_next(f.ring, f.id.vault_id, kl_buf_bytes(&f.vault_key), &next));
    CHECK_OK(kl_buf_put(&next, f.vault_key.ptr, f.vault_key.len));
    replace(&f.vault_key, &next);
    CHECK_OK(opens(&f, &sealed));
    CHECK_OK(kl_object_key_rewrap(f.ring, &f.id, kl_buf_bytes(&f.vault_key),
                                  kl_buf_bytes(&f.object_key), &next));
    CHECK_EQ(kl_wrapped_key_generation(kl_buf_bytes(&next)), 1);
    f.vault_key.len = KL_WRAPPED_KEY_CIPHERTEXT_LEN;
    CHECK_STATUS(opens(&f, &sealed), KL_CRYPTO);
    replace(&f.object_key, &next);
    CHECK_OK(opens(&f, &sealed));
    kl_buf_wipe(&sealed);
    fixture_done(&f);
}

/* Handover records lead from each earlier seal to the current one, and earlier seals stop working
 * once those records are removed. */
TEST(rotation, of_the_seal)
{
    struct kl_seal *seals[1 + KL_HANDOVERS_MAX + 1];
    struct kl_seal *found = NULL;
    struct fixture f;

    fixture_init(&f, NULL);
    CHECK_OK(kl_keyring_add_root(f.record, f.seal, &kl_real_entropy, 5));
    CHECK_OK(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, NULL, 5));
    seals[0] = f.seal;
    for (uint8_t i = 1; i <= KL_HANDOVERS_MAX + 1; i++) {
        const uint8_t key[KL_KEY_LEN] = {i};
        struct kl_seal_description to = {.provider = KL_SEAL_FILE};

        CHECK_OK(kl_seal_new(key, &seals[i]));
        CHECK_STATUS(kl_keyring_add_root(f.record, seals[i], &kl_real_entropy, 5), KL_CRYPTO);
        to.seal = seals[i];
        CHECK_STATUS(kl_keyring_reseal(f.record, seals[i - 1], &kl_real_entropy, &to),
                     i <= KL_HANDOVERS_MAX ? KL_OK : KL_EXHAUSTED);
    }
    for (size_t i = 0; i < KL_HANDOVERS_MAX; i++) {
        CHECK(!kl_keyring_is_under(f.record, seals[i]));
        CHECK_OK(kl_keyring_follow(f.record, seals[i], &found));
        reopen(&f, found);
        kl_seal_free(found);
    }
    kl_keyring_drop_handovers(f.record);
    for (size_t i = 1; i <= KL_HANDOVERS_MAX + 1; i++) {
        CHECK_STATUS(kl_keyring_follow(f.record, seals[i], &found), KL_CRYPTO);
        kl_seal_free(seals[i]);
    }
    fixture_done(&f);
}

TEST(rotation, of_the_backup_key)
{
    static const uint8_t shared[KL_KEY_LEN] = {7};
    struct fixture f;
    ProtobufCBinaryData id;

    fixture_init(&f, shared);
    for (size_t i = 0; i <= KL_GEOGRAPHY_OLDER_MAX; i++) {
        CHECK_STATUS(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, shared, 5),
                     KL_ALREADY_EXISTS);
        CHECK_STATUS(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, NULL, 5),
                     i < KL_GEOGRAPHY_OLDER_MAX ? KL_OK : KL_EXHAUSTED);
    }
    reopen(&f, f.seal);
    id = f.record->geography_root_id;
    CHECK_STATUS(kl_keyring_drop_geography(f.record, kl_bytes_of(id.data, id.len)), KL_NOT_FOUND);
    id = f.record->older_geography_roots[0]->id;
    CHECK_OK(kl_keyring_drop_geography(f.record, kl_bytes_of(id.data, id.len)));
    CHECK_STATUS(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, shared, 5),
                 KL_ALREADY_EXISTS);
    CHECK_OK(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, NULL, 5));
    reopen(&f, f.seal);
    fixture_done(&f);
}

/* Makes a keyring that a release before 0.20 has resealed at the time 100, after a rotation. */
static void reseal_alone(struct fixture *f)
{
    static const uint8_t key[KL_KEY_LEN] = {9};
    struct kl_seal_description to = {.provider = KL_SEAL_FILE, .now_ms = 100};

    fixture_init(f, NULL);
    CHECK_OK(kl_keyring_add_geography(f->record, f->seal, &kl_real_entropy, NULL, 5));
    CHECK(!kl_keyring_backup_key_is_exposed(f->record));
    CHECK_OK(kl_seal_new(key, &to.seal));
    CHECK_OK(kl_keyring_reseal(f->record, f->seal, &kl_real_entropy, &to));
    CHECK_OK(kl_keyring_note_earlier(f->record, f->seal));
    kl_seal_free(f->seal);
    f->seal = to.seal;
}

static void retire_oldest(struct fixture *f)
{
    const ProtobufCBinaryData id = f->record->older_geography_roots[0]->id;

    CHECK_OK(kl_keyring_drop_geography(f->record, kl_bytes_of(id.data, id.len)));
}

/* Only a rotation ends the exposure, even with a clock that is behind, and retiring keys has no
 * effect on it. */
TEST(rotation, ends_the_exposure_by_an_earlier_reseal)
{
    for (int retires = 0; retires < 2; retires++) {
        struct fixture f;

        reseal_alone(&f);
        if (retires) {
            retire_oldest(&f);
        }
        CHECK(kl_keyring_backup_key_is_exposed(f.record));
        CHECK_OK(kl_keyring_add_geography(f.record, f.seal, &kl_real_entropy, NULL, 50));
        while (f.record->n_older_geography_roots != 0) {
            CHECK(!kl_keyring_backup_key_is_exposed(f.record));
            retire_oldest(&f);
        }
        CHECK(!kl_keyring_backup_key_is_exposed(f.record));
        fixture_done(&f);
    }
}
