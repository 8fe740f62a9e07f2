kluis_library(kl_raft
  checksum.c
  group.c
  group_apply.c
  group_demand.c
  group_fresh.c
  group_lag.c
  group_member.c
  group_overdue.c
  group_pin.c
  group_pledge.c
  group_read.c
  group_settle.c
  group_shred.c
  group_space.c
  group_status.c
  group_write.c
  host_uv.c
  log_files.c
  logdir.c
  logdir_mark.c
  message.c
  no_transport.c
  offline.c
  placement.c
  request_ids.c
  segment.c
  snapshot.c
  stream_recv.c
  stream_send.c
  wio.c
  wio_cover.c)

# libraft as an archive: some of its calls go to log_files.c and checksum.c, whose headers say why. It brings no list of
# what it needs; liblz4 comes with the package, without a name for linkers.
find_library(RAFT_ARCHIVE NAMES libraft.a HINTS ${RAFT_LIBRARY_DIRS} REQUIRED)
find_library(LZ4_LIBRARY NAMES lz4 liblz4.so.1 REQUIRED)
target_link_libraries(kl_raft
  PUBLIC kl_core kl_store kl_peers kl_runtime ${RAFT_ARCHIVE} PkgConfig::UV ${LZ4_LIBRARY}
         OpenSSL::Crypto)
target_link_options(kl_raft
  INTERFACE LINKER:--wrap=UvOsFallocate LINKER:--wrap=UvOsIoDestroy
            LINKER:--wrap=byteCrc32 LINKER:--undefined=__wrap_UvOsFallocate
            LINKER:--undefined=__wrap_byteCrc32)
