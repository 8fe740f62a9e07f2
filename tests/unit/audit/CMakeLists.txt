kluis_fixture(audit_trail_files trail_files.c LINK kl_audit kl_cli_run)

kluis_unit(test_audit test_audit.c LINK kl_audit)
kluis_unit(test_audit_azure test_azure.c LINK kl_audit kl_handlers kl_cli)
kluis_unit(test_audit_search test_search.c test_details.c test_repeats.c LINK audit_trail_files kl_audit kl_cli_run)
kluis_unit(test_audit_long_term test_long_term.c LINK audit_trail_files kl_audit kl_cli_run)
kluis_unit(test_audit_sinks test_sinks.c test_permissions.c LINK audit_trail_files kl_audit kl_cli_run)
kluis_unit(test_audit_verify test_verify.c LINK audit_trail_files kl_audit kl_cli_run)
