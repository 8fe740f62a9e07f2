/* Reads the options on the command line of kluisd (see arguments.h). */
#include "server/recover/arguments.h"

#include <stdio.h>

int kl_next_option(int argc, char **argv, const struct option *options, int may_be_empty)
{
    int at = -1;
    const int id = getopt_long(argc, argv, "", options, &at);

    if (at >= 0 && id != may_be_empty && optarg != NULL && optarg[0] == '\0') {
        (void)fprintf(stderr, "kluisd: --%s must not be empty\n", options[at].name);
        return '?';
    }
    return id;
}
