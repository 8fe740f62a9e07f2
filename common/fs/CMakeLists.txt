kluis_library(kl_fs files.c work_file.c)
