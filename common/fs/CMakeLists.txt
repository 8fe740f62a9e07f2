kluis_library(kl_fs files.c rotation.c work_file.c)
