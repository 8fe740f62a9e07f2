/* Tests connecting to an HSM, with real helper processes and SoftHSM. */
#include "tests/unit/hsm/fixture.h"

#include <sys/stat.h>

static enum kl_status seal_key(struct fixture *f, const char *label, uint8_t *out)
{
    return kl_hsm_seal_key(f->hsm, label, out, f->err, sizeof f->err);
}

/* The seal key is the same after a restart and on a cloned PKCS#11 token, but differs on
 * another. */
TEST(hsm, seal_key_belongs_to_the_token)
{
    uint8_t first[KL_HSM_SEAL_KEY_LEN], again[KL_HSM_SEAL_KEY_LEN];
    char clone[600];
    struct fixture f;
    bool made = true;

    fixture_init(&f);
    CHECK_OK(seal_key(&f, NULL, first));
    CHECK_OK(kl_hsm_make_own_key(f.hsm, "seal", KL_HSM_SEAL_KEY, &made, f.err, sizeof f.err));
    CHECK(!made);
    (void)snprintf(clone, sizeof clone, "%s-clone", f.dir);
    softhsm_clone(f.dir, clone);
    fixture_reopen(&f);
    CHECK_OK(seal_key(&f, "seal", again));
    CHECK_MEM(first, again, sizeof first);
    CHECK_STATUS(seal_key(&f, "other", again), KL_NOT_FOUND);
    CHECK_SAYS(f.err, "no AES key with the label other");
    CHECK_STATUS(seal_key(&f, "wrap", again), KL_UNIMPLEMENTED);
    CHECK_SAYS(f.err, "CKR_KEY_FUNCTION_NOT_PERMITTED");
    fixture_done(&f);

    fixture_init(&f);
    CHECK_OK(seal_key(&f, NULL, again));
    CHECK(memcmp(first, again, sizeof first) != 0);
    fixture_done(&f);
}

TEST(hsm, token_goes_and_comes_back)
{
    uint8_t first[KL_HSM_SEAL_KEY_LEN], again[KL_HSM_SEAL_KEY_LEN];
    struct fixture f;

    fixture_init(&f);
    CHECK_OK(seal_key(&f, NULL, first));
    softhsm_pull(f.dir);
    CHECK_STATUS(seal_key(&f, NULL, again), KL_UNAVAILABLE);
    CHECK_SAYS(f.err, "no token with the label kluis");
    softhsm_insert(f.dir);
    CHECK_OK(seal_key(&f, NULL, again));
    CHECK_MEM(first, again, sizeof first);
    fixture_done(&f);
}

TEST(hsm, pin_files)
{
    static const char *const bad[] = {"", "\n", "one\ntwo\n", "\xff\xfep"};
    uint8_t key[KL_HSM_SEAL_KEY_LEN];
    char longer[400] = "";
    struct fixture f;

    fixture_init(&f);
    for (size_t i = 0; i < sizeof bad / sizeof bad[0]; i++) {
        softhsm_write_pin(f.dir, bad[i]);
        CHECK_STATUS(seal_key(&f, NULL, key), KL_FORBIDDEN);
        CHECK_SAYS(f.err, f.pin_file);
    }
    memset(longer, 'p', sizeof longer - 1);
    softhsm_write_pin(f.dir, longer);
    CHECK_STATUS(kl_hsm_check_files(&f.options, f.err, sizeof f.err), KL_FORBIDDEN);
    CHECK_SAYS(f.err, "1 to 256 bytes");
    softhsm_write_pin(f.dir, "wrong-one\n");
    CHECK_STATUS(seal_key(&f, NULL, key), KL_FORBIDDEN);
    CHECK_SAYS(f.err, "refused the PIN");
    softhsm_write_pin(f.dir, "\xef\xbb\xbf" SOFTHSM_PIN "\r\n");
    CHECK_EQ(chmod(f.pin_file, 0640), 0);
    CHECK_STATUS(seal_key(&f, NULL, key), KL_FORBIDDEN);
    CHECK_SAYS(f.err, "chmod 0600");
    CHECK_EQ(chmod(f.pin_file, 0400), 0);
    CHECK_OK(seal_key(&f, NULL, key));
    fixture_done(&f);
}

TEST(hsm, wrong_module_or_slot)
{
    uint8_t key[KL_HSM_SEAL_KEY_LEN];
    struct fixture f;

    fixture_init(&f);
    f.options.token = "";
    f.options.slot = 1ull << 40;
    fixture_reopen(&f);
    CHECK_STATUS(seal_key(&f, NULL, key), KL_UNAVAILABLE);
    CHECK_SAYS(f.err, "no token in slot 1099511627776");
    f.options.module = "libm.so.6";
    fixture_reopen(&f);
    CHECK_STATUS(seal_key(&f, NULL, key), KL_UNAVAILABLE);
    CHECK_SAYS(f.err, "is not a PKCS#11 module");
    f.options.module = "/no/such/module.so";
    fixture_reopen(&f);
    CHECK_STATUS(seal_key(&f, NULL, key), KL_UNAVAILABLE);
    CHECK_SAYS(f.err, "pkcs11_module: /no/such/module.so");
    fixture_done(&f);
}
