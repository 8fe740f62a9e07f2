kluis_unit(test_config test_config.c LINK kl_config)
kluis_unit(test_topology test_topology.c LINK kl_config)
kluis_unit(test_settings test_settings.c LINK kl_config)
kluis_unit(test_join test_join.c LINK kl_config)
