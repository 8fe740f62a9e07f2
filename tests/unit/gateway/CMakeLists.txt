kluis_unit(test_http_parse test_http_parse.c LINK kl_gateway)
kluis_unit(test_http_server test_fair_queue.c test_half_close.c test_http_server.c LINK kl_gateway kl_net_fixture)
kluis_unit(test_gate_ask test_ask.c test_json.c LINK kl_gateway)
target_link_options(test_gate_ask PRIVATE -Wl,--wrap=kl_dispatch_message,--wrap=kl_authority_ids,--wrap=kl_peers_call
                    -Wl,--wrap=kl_dispatch_note_limited,--wrap=kl_dispatch_knows_token)
kluis_unit(test_gateway_deploy test_deploy.c LINK kl_gateway)
# Budgets of memory and steps, with every allocation counted.
kluis_unit(test_gateway_budget test_budget_https.c test_budget_rpc.c test_budget_template.c https_site.c meter.c
           LINK rpc_fixture rpc_fake_group rpc_people kl_gateway kl_rpc kl_store kl_net_fixture)
target_link_options(test_gateway_budget PRIVATE -Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free)
kluis_unit(test_token_first test_token_first.c https_site.c meter.c
           LINK rpc_fixture rpc_fake_group rpc_people kl_gateway kl_rpc kl_store kl_net_fixture)
target_link_options(test_token_first PRIVATE -Wl,--wrap=malloc,--wrap=calloc,--wrap=realloc,--wrap=free
                    -Wl,--wrap=kl_gate_find_route,--wrap=kl_gate_json,--wrap=kl_wire_unpack,--wrap=kl_audit_add
                    -Wl,--wrap=kl_dispatch_message,--wrap=kl_throttle_take)
