/* Opens an audit log with the few options that most tests need. */
#ifndef TESTS_PLAIN_AUDIT_H
#define TESTS_PLAIN_AUDIT_H

#include "server/audit/audit.h"

/* Opens a log that has only a file in the format KL_AUDIT_KLUIS. A NULL path turns auditing off. */
static inline enum kl_status open_plain_audit(const char *path, size_t file_max, unsigned files_max,
                                              struct kl_audit **out, char *err, size_t err_len)
{
    return kl_audit_open(
        &(struct kl_audit_options){.path = path, .file_max = file_max, .files_max = files_max}, out,
        err, err_len);
}

#endif
