kluis_fixture(crypto_fixture crypto_fixture.c LINK kl_crypto)

kluis_unit(test_crypto test_aead.c test_seal.c test_shares.c test_keyring.c test_envelope.c
           test_recovery_file.c
           LINK crypto_fixture kl_crypto)
kluis_unit(test_blob blob_fixture.c test_blob.c test_blob_tamper.c LINK crypto_fixture kl_crypto)
kluis_unit(test_ca test_ca.c LINK kl_crypto)
kluis_unit(test_files test_files.c LINK kl_crypto)
kluis_unit(test_validity test_validity.c LINK kl_crypto)
kluis_unit(test_pkey test_pkey.c test_pkey_known.c LINK kl_crypto)
