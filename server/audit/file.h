/*
 * The file sink of the audit log. It appends whole lines, rotates the file before it would exceed
 * its size limit, and adds a number and a hash to each line if the format is chained. Only one
 * thread may use it at a time, and it blocks on the disk.
 */
#ifndef KL_AUDIT_FILE_H
#define KL_AUDIT_FILE_H

#include "common/formats/chain.h"
#include "server/audit/audit.h"
#include "server/audit/trail.h"

struct kl_audit_file {
    struct kl_trail trail;
    bool chained;
    struct kl_chain chain;
    int chain_fd; /* The open and locked file PATH.chain. */
    /* The number of the first record in each file, as stored in PATH.chain. */
    uint64_t firsts[KL_AUDIT_FILES_MAX + 1];
    struct kl_buf sealed; /* Buffer for the lines of one write, with their hashes added. */
};

/* Opens the file, with the errors of kl_audit_open(). Call kl_audit_file_close() even after a
 * failure. */
KL_MUST_USE enum kl_status kl_audit_file_open(struct kl_audit_file *f,
                                              const struct kl_audit_options *options, char *err,
                                              size_t err_len);
/* Appends whole lines, and returns the number of trailing records that were not written. With no
 * lines it only reopens the file if necessary. */
size_t kl_audit_file_write(struct kl_audit_file *f, const char *lines, size_t n, size_t records);
/* Deletes the rotated file PATH.age, as a rotation would. */
void kl_audit_file_drop(struct kl_audit_file *f, unsigned age);
/* Syncs and closes the files. It accepts a struct that is zeroed except that trail.fd and chain_fd
 * are -1. */
void kl_audit_file_close(struct kl_audit_file *f);

#endif
