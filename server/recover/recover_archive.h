/* Tells the operator of `kluisd recover` that an archive may hold writes which this node lacks. */
#ifndef KL_RECOVER_ARCHIVE_H
#define KL_RECOVER_ARCHIVE_H

#include "server/recover/recover_plan.h"

/* Returns true if the stopped node knows of an archiver, after printing how to compare the archive
 * with the groups that would be taken over. `verdicts` is indexed like own->groups. */
bool kl_recover_print_archive(const char *data_dir, const struct kl_recover_report *own,
                              const struct kl_recover_verdict *verdicts);

#endif
