kluis_unit(test_backup_files test_backup_files.c LINK kl_node)
kluis_unit(test_datadir test_datadir.c LINK kl_node)
kluis_unit(test_membership test_membership.c LINK kl_node)
kluis_unit(test_program test_program.c LINK kl_node)
