kluis_fixture(raft_lab lab.c lab_disk.c LINK kl_raft)

kluis_unit(test_raft_checksum test_checksum.c LINK kl_raft)
kluis_unit(test_raft_logdir test_logdir.c LINK kl_raft)
kluis_unit(test_raft_message test_message.c LINK kl_raft)
kluis_unit(test_raft_group test_group.c test_acknowledged.c test_member.c test_lease.c test_lease_timeouts.c test_fresh.c test_propagation.c test_disrupt.c LINK raft_lab kl_raft)
# These cases measure what happens within one round trip, so they need a quiet machine.
kluis_unit(test_raft_long_link test_long_link.c LINK raft_lab kl_raft)
set_tests_properties(test_raft_long_link PROPERTIES RUN_SERIAL ON)
kluis_unit(test_raft_demand test_demand.c LINK raft_lab kl_raft)
kluis_unit(test_raft_offline test_offline.c LINK kl_raft)
kluis_unit(test_raft_stream test_stream.c LINK raft_lab kl_raft)
kluis_unit(test_raft_workarounds test_workarounds.c test_snapshot_configuration.c test_commit_index.c LINK raft_lab kl_raft)
kluis_unit(test_raft_host test_host_uv.c LINK kl_raft)
kluis_unit(test_raft_shred test_shred.c LINK raft_lab kl_raft)
kluis_unit(test_raft_pin test_pin.c LINK raft_lab kl_raft)
kluis_unit(test_raft_placement test_placement.c test_elections.c test_fitness.c LINK raft_lab kl_raft)
kluis_unit(test_raft_request_ids test_request_ids.c LINK kl_raft)
kluis_unit(test_raft_assignment_index test_assignment_index.c LINK raft_lab kl_raft)
kluis_unit(test_raft_segment test_segment.c LINK kl_raft)
kluis_unit(test_raft_space test_space.c LINK raft_lab kl_raft)
kluis_unit(test_raft_io_wrapper test_io_wrapper.c LINK kl_raft)
# Its cases wait for real timers, which takes minutes on a busy machine.
set_tests_properties(test_raft_group PROPERTIES TIMEOUT 900)

# Measures, by hand.
kluis_program(raft_perf group_perf.c)
target_link_libraries(raft_perf PRIVATE raft_lab)

# A fuzz target, run as those of tests/fuzz are.
if(KLUIS_FUZZ)
  kluis_program(fuzz_segment fuzz_segment.c)
  target_link_options(fuzz_segment PRIVATE -fsanitize=fuzzer)
  set(found ${CMAKE_CURRENT_BINARY_DIR}/found)
  file(MAKE_DIRECTORY ${found})
  add_test(NAME fuzz_segment COMMAND fuzz_segment -max_total_time=8 -timeout=20 ${found}
                                     ${CMAKE_CURRENT_SOURCE_DIR}/corpus/segment)
else()
  kluis_program(fuzz_segment fuzz_segment.c)
  target_link_libraries(fuzz_segment PRIVATE fuzz_replay)
  add_test(NAME fuzz_segment COMMAND fuzz_segment ${CMAKE_CURRENT_SOURCE_DIR}/corpus/segment)
endif()
target_link_libraries(fuzz_segment PRIVATE kl_raft)
set_tests_properties(fuzz_segment PROPERTIES LABELS fuzz TIMEOUT 300)
