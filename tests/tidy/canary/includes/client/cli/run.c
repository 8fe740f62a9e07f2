/* A top-level source may include any folder. */
#include "client/cli/a/a.h"
