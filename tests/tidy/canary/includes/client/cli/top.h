/* A top-level header can close a cycle. */
#include "client/cli/a/a.h"
