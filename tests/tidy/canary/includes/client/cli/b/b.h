/* A folder may include its own headers. */
#include "client/cli/b/own.h"
#include "client/cli/c/c.h"
