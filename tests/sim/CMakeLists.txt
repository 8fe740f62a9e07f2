# Builds the deterministic cluster simulation and its tests.
kluis_program(kluis-check check_main.c)
target_link_libraries(kluis-check PRIVATE kl_checker)

set(node_sources membership/membership.c tasks/env.c tasks/topology/moves.c tasks/reconciler/reconciler.c
                 tasks/reconciler/reconciler_clock.c tasks/reconciler/reconciler_levels.c
                 tasks/reconciler/reconciler_members.c tasks/topology/replicas.c tasks/runner.c
                 tasks/topology/topology_driver.c)
list(TRANSFORM node_sources PREPEND ${PROJECT_SOURCE_DIR}/server/node/)
kluis_library(kl_sim calls.c clients.c clock.c cuts.c datadir.c disk.c faults.c fitness.c heap.c log.c members.c net.c
              node.c node_view.c operator.c pins.c plan.c requests.c restores.c rounds.c run.c serve.c settle.c store.c tasks.c
              together.c vaults.c watch.c watch_regions.c world.c ${node_sources})
target_link_libraries(kl_sim PUBLIC kl_checker kl_moves kl_retention kl_topology kl_raft kl_core kl_store kl_os)

kluis_program(kluis-sim main.c)
target_link_libraries(kluis-sim PRIVATE kl_sim)
add_test(NAME sim COMMAND kluis-sim --seeds 500)
add_test(NAME sim_cuts COMMAND kluis-sim --cuts --seeds 1024)
add_test(NAME sim_four_regions COMMAND kluis-sim --four-regions --seeds 96)
add_test(NAME sim_bad_links COMMAND kluis-sim --four-regions --bad-links --seeds 96)
add_test(NAME sim_joining COMMAND kluis-sim --joining --seeds 96)
add_test(NAME sim_paused COMMAND kluis-sim --paused --seeds 100)
set_tests_properties(sim sim_paused sim_cuts sim_four_regions sim_bad_links sim_joining PROPERTIES LABELS sim TIMEOUT 1200)

# The cases that search many seeds for a planted fault belong to the suite sim, which uses the optimised build.
kluis_program(test_sim test_sim.c)
target_link_libraries(test_sim PRIVATE kl_test kl_sim)
add_test(NAME test_sim COMMAND test_sim * sim.finds_*)
set_tests_properties(test_sim PROPERTIES LABELS unit TIMEOUT 900)
add_test(NAME sim_planted_faults COMMAND test_sim sim.finds_*)
set_tests_properties(sim_planted_faults PROPERTIES LABELS sim TIMEOUT 900)

# Conflicting calls through the real dispatcher and handlers, over the groups in memory of tests/unit/rpc.
kluis_unit(test_sim_races test_races.c
           LINK rpc_fixture rpc_fake_group rpc_people rpc_delayed kl_rpc kl_handlers kl_store kl_core kl_crypto kl_auth kl_audit kl_runtime)
