kluis_library(kl_store background.c kv.c leveldb.c leveldb_env.cc leveldb_files.c leveldb_log.c
              leveldb_manifest.c leveldb_mend.c leveldb_read.c leveldb_snapshot.c
              leveldb_tables.cc memory.c recent.c renew.c reserve.c separate.c
              separate_read.c shred.c verify.c leveldb_verify.cc)
target_link_libraries(kl_store PUBLIC kl_common Threads::Threads PRIVATE ${LEVELDB_LIBRARY} OpenSSL::Crypto)
# LevelDB is built without run-time type information and exceptions, so what derives from its classes is
# too. In C++ a struct and a function of one name shadow each other, which is no mistake in our headers.
set_source_files_properties(leveldb_env.cc leveldb_tables.cc leveldb_verify.cc PROPERTIES
                            COMPILE_OPTIONS "-fno-rtti;-fno-exceptions;-fno-sanitize=vptr;-Wno-shadow")
