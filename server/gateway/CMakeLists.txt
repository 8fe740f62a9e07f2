set(portal access.js api.js app.js audit.js cluster.js dialog.js dom.js files.js groups.js
           deleted.js details.js errors.js firewall.js icon.svg index.html kinds.js login.js
           objects.js style.css vaults.js x509.js)
list(TRANSFORM portal PREPEND ${PROJECT_SOURCE_DIR}/client/portal/)
add_custom_command(OUTPUT portal_files.c DEPENDS embed.cmake ${portal} VERBATIM
  COMMAND ${CMAKE_COMMAND} "-DFILES=${portal}" -DOUT=portal_files.c -P ${CMAKE_CURRENT_SOURCE_DIR}/embed.cmake)

pkg_check_modules(JANSSON REQUIRED IMPORTED_TARGET jansson)
kluis_library(kl_gateway
  api_version.c forward.c gate.c if_match.c json.c odata.c portal.c portal_files.c response.c route.c
  arm/arm.c arm/cluster.c arm/deleted.c arm/deploy.c arm/deploy_execute.c arm/groups.c arm/objects.c arm/policies.c
  arm/conditions.c arm/firewall.c
  arm/provider.c arm/roles.c arm/subscriptions.c arm/template_names.c arm/vaults.c arm/written.c
  graph/apps.c graph/graph.c graph/groups.c
  keyvault/audit.c keyvault/certificate_policy.c keyvault/certificate_requests.c keyvault/certificates.c
  keyvault/crl.c
  keyvault/data.c keyvault/issuers.c keyvault/key_use.c keyvault/keys.c keyvault/objects.c keyvault/secrets.c
  login/forms.c login/login.c login/page.c)
target_link_libraries(kl_gateway PUBLIC kl_os kl_http kl_template kl_json kl_rpc kl_identity kl_net kl_runtime PkgConfig::JANSSON)
