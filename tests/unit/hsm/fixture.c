/* Implements the SoftHSM fixture declared in fixture.h. */
#include "tests/unit/hsm/fixture.h"

void fixture_init(struct fixture *f)
{
    bool made = false;

    *f = (struct fixture){.options = {.module = softhsm_module(),
                                      .token = SOFTHSM_LABEL,
                                      .pin_file = f->pin_file,
                                      .seal_key = "seal",
                                      .wrap_key = "wrap",
                                      .program = KLUISD,
                                      .answer_ms = 60000}};
    (void)snprintf(f->dir, sizeof f->dir, "%s/token", test_dir());
    (void)snprintf(f->pin_file, sizeof f->pin_file, "%s/pin", f->dir);
    softhsm_make(f->dir);
    fixture_reopen(f);
    CHECK_OK(kl_hsm_make_own_key(f->hsm, "seal", KL_HSM_SEAL_KEY, &made, f->err, sizeof f->err));
    CHECK(made);
    CHECK_OK(kl_hsm_make_own_key(f->hsm, "wrap", KL_HSM_WRAP_KEY, &made, f->err, sizeof f->err));
}

void fixture_reopen(struct fixture *f)
{
    kl_hsm_free(f->hsm);
    CHECK_OK(kl_hsm_new(&f->options, &f->hsm, f->err, sizeof f->err));
}

void fixture_done(struct fixture *f)
{
    kl_hsm_free(f->hsm);
}
