kluis_library(core_world world.c)
target_link_libraries(core_world PUBLIC kl_test kl_core kl_store)

kluis_unit(test_core_entry test_entry.c LINK kl_core)
kluis_unit(test_core_lifetime test_lifetime.c LINK kl_core)
kluis_unit(test_core_vault test_vault.c LINK core_world)
kluis_unit(test_core_items test_items.c test_item_kinds.c LINK core_world)
kluis_unit(test_core_usage test_usage.c LINK core_world)
kluis_unit(test_core_object test_object.c LINK core_world)
kluis_unit(test_core_version test_version.c LINK core_world)
kluis_unit(test_core_restore test_restore.c LINK core_world)
kluis_unit(test_core_purge test_purge.c LINK core_world)
kluis_unit(test_core_calendar test_calendar.c move_pair.c LINK core_world)
kluis_unit(test_core_events test_events.c LINK core_world)
kluis_unit(test_core_stage test_stage.c LINK core_world)
kluis_unit(test_core_resurrected test_resurrected.c LINK core_world)
kluis_unit(test_core_rewrap test_rewrap.c LINK core_world)
kluis_unit(test_core_request test_request.c LINK core_world)
kluis_unit(test_core_move test_move.c test_move_carry.c move_pair.c LINK core_world)
kluis_unit(test_core_move_plan test_move_plan.c LINK core_world kl_moves)
kluis_unit(test_core_copies test_copies.c move_pair.c LINK core_world kl_moves)
kluis_unit(test_core_level test_level.c history.c LINK core_world)
kluis_unit(test_core_topology test_topology.c LINK core_world kl_topology)
kluis_unit(test_core_malformed test_malformed.c LINK core_world)
kluis_unit(test_core_torture test_torture.c LINK core_world)
kluis_unit(test_core_model test_model.c model.c model_compare.c LINK core_world)

# Tests the scheduler and the vault reconciler, over a fake group.
kluis_fixture(core_fake_group fake_group.c LINK core_world)
kluis_unit(test_retention
  test_retention.c ${PROJECT_SOURCE_DIR}/server/retention/scheduler.c
  ${PROJECT_SOURCE_DIR}/server/retention/vault_reconciler.c
  test_cleaner.c ${PROJECT_SOURCE_DIR}/server/retention/cleaner.c
  ${PROJECT_SOURCE_DIR}/server/retention/purge_audit.c
  LINK kl_audit kl_methods core_fake_group core_world Threads::Threads)
kluis_unit(test_due_queue
  test_due_queue.c ${PROJECT_SOURCE_DIR}/server/retention/due_queue.c
  ${PROJECT_SOURCE_DIR}/server/retention/lifetime_runner.c
  LINK kl_methods core_fake_group core_world Threads::Threads)

# protobuf-c has no descriptor for a whole file, so list the top-level messages of the stored
# formats here. The test then also finds a new record to which no other message refers.
set(descriptors "")
foreach(name archive command item move move_progress record topology)
  set(proto ${PROJECT_SOURCE_DIR}/proto/${name}.proto)
  set_property(DIRECTORY APPEND PROPERTY CMAKE_CONFIGURE_DEPENDS ${proto})
  file(READ ${proto} text)
  string(REGEX MATCH "\npackage kluis\\.([a-z]+)" package "${text}")
  set(package ${CMAKE_MATCH_1})
  string(REGEX MATCHALL "\nmessage [A-Za-z0-9]+" messages "${text}")
  list(TRANSFORM messages REPLACE "([a-z0-9])([A-Z])" "\\1_\\2")
  list(TRANSFORM messages REPLACE "\nmessage (.+)" "&kluis__${package}__\\1__descriptor,\n")
  list(TRANSFORM messages TOLOWER)
  string(APPEND descriptors ${messages})
endforeach()
file(GENERATE OUTPUT stored_messages.inc CONTENT "${descriptors}")
kluis_unit(test_core_stored_fields test_stored_fields.c LINK kl_core)
target_include_directories(test_core_stored_fields PRIVATE ${CMAKE_CURRENT_BINARY_DIR})
