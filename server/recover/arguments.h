/* Reads the options on the command line of kluisd. */
#ifndef KL_RECOVER_ARGUMENTS_H
#define KL_RECOVER_ARGUMENTS_H

#include <getopt.h>

/* Works like getopt_long() without short options, and also treats an empty value as a mistake: it
 * prints the problem and returns '?'. The option with the id `may_be_empty` is exempt; 0 = none. */
int kl_next_option(int argc, char **argv, const struct option *options, int may_be_empty);

#endif
