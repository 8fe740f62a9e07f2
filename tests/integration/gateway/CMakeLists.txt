# Each script starts a node of its own and calls it over HTTPS.
foreach(script aliases arm audit bad_input certificate_policies certificates deployments dev groups java keys login pending portal
               powershell quickstarts restrictions roles round_trip_objects sign_on specs wire written)
  kluis_script(${script} 300 ${programs})
endforeach()

# Tries generated variants of every JSON document. gateway_routes lists the routes that take one.
kluis_program(gateway_routes routes.c)
target_link_libraries(gateway_routes PRIVATE kl_gateway)
kluis_script(members 600 ${programs} $<TARGET_FILE:gateway_routes>)
