kluis_library(kl_os datetime.c fork.c os.c replace.c spawn.c user_time.c)
target_link_libraries(kl_os PUBLIC OpenSSL::Crypto Threads::Threads)
