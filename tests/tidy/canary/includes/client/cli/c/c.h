/* Closes a cycle of three folders and a cycle of two. */
#include "client/cli/a/a.h"
#include "client/cli/b/b.h"
