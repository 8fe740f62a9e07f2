kluis_library(kl_raft
  host_uv.c host_uv_store.c
  group/acknowledged.c group/apply.c group/propagation.c group/demand.c group/fitness.c group/fresh.c group/group.c group/lag.c
  group/member.c group/overdue.c group/pin.c group/placement.c group/read.c group/read_index.c group/request_ids.c group/shred.c
  group/assignment_index.c group/reserve.c group/space.c group/stall.c group/status.c group/vault_sizes.c group/write.c
  group/archive.c group/link_trust.c group/rounds.c group/tail.c log/archived.c
  libraft/election_timer.c libraft/io_wrapper.c libraft/io_wrapper_receive.c libraft/message.c libraft/no_transport.c
  libraft/workarounds.c
  log/checksum.c log/files.c log/logdir.c log/logdir_mark.c log/offline.c log/probe.c log/segment.c
  snapshot/snapshot.c snapshot/stream_recv.c snapshot/stream_send.c)

# libraft as an archive: some of its calls go to log/files.c and log/checksum.c, whose headers say why. It brings no list of
# what it needs; liblz4 comes with the package, without a name for linkers.
find_library(RAFT_ARCHIVE NAMES libraft.a HINTS ${RAFT_LIBRARY_DIRS} REQUIRED)
find_library(LZ4_LIBRARY NAMES lz4 liblz4.so.1 REQUIRED)
target_link_libraries(kl_raft
  PUBLIC kl_os kl_core kl_store kl_peers kl_runtime ${RAFT_ARCHIVE} PkgConfig::UV ${LZ4_LIBRARY}
         OpenSSL::Crypto)
target_link_options(kl_raft
  INTERFACE LINKER:--wrap=UvOsFallocate LINKER:--wrap=UvOsIoSetup LINKER:--wrap=UvOsIoDestroy
            LINKER:--wrap=byteCrc32 LINKER:--undefined=__wrap_UvOsFallocate
            LINKER:--undefined=__wrap_byteCrc32)
