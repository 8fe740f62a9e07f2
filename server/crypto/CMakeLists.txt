pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
kluis_library(kl_crypto
  arena.c file_permissions.c files.c memory.c private.c
  backup/archive.c backup/blob.c backup/recovery.c backup/segment.c
  keyring/aead.c keyring/change.c keyring/envelope.c keyring/keyring.c keyring/seal.c keyring/shares.c
  pkey/cache.c pkey/cost.c pkey/held.c pkey/jwk.c pkey/pem.c pkey/pkey.c pkey/read.c
  pkey/transfer.c pkey/use.c
  x509/crl.c
  x509/ca.c x509/certificate.c x509/issuance.c x509/names.c x509/old_ciphers.c x509/read.c x509/subject.c x509/validity.c x509/write.c)
target_link_libraries(kl_crypto PUBLIC kl_os kl_common kl_fs kl_proto kl_runtime OpenSSL::Crypto OpenSSL::SSL PkgConfig::JANSSON)
# This file defines a macro before it includes OpenSSL's headers.
set_source_files_properties(pkey/held.c PROPERTIES SKIP_PRECOMPILE_HEADERS ON)
