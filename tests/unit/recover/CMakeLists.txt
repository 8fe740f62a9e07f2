kluis_unit(test_recover_plan test_recover_plan.c LINK kl_recover)
kluis_unit(test_restore_moves test_restore_moves.c LINK kl_recover)
