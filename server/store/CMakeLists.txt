kluis_library(kl_store
  background.c gaps.c kv.c memory.c recent.c
  leveldb/env.cc leveldb/files.c leveldb/leveldb.c leveldb/log.c leveldb/manifest.c leveldb/read.c leveldb/renew.c
  leveldb/repair.c leveldb/reserve.c leveldb/separate.c leveldb/separate_read.c leveldb/shred.c leveldb/snapshot.c
  leveldb/table_list.c leveldb/tables.cc leveldb/verify.cc)
target_link_libraries(kl_store PUBLIC kl_os kl_common Threads::Threads PRIVATE ${LEVELDB_LIBRARY} OpenSSL::Crypto)
# LevelDB is built without run-time type information and exceptions, so what derives from its classes is
# too. In C++ a struct and a function of one name shadow each other, which is no mistake in our headers.
set_source_files_properties(leveldb/env.cc leveldb/tables.cc leveldb/verify.cc PROPERTIES
                            COMPILE_OPTIONS "-fno-rtti;-fno-exceptions;-fno-sanitize=vptr;-Wno-shadow")
