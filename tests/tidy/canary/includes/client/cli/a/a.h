/* Two paths to one folder are not a cycle. */
#include "client/cli/b/b.h"
#include "client/cli/c/c.h"
#include "client/cli/top.h"
