/*
 * Collects and prints what a cluster restore would otherwise change silently: the differences between
 * the configuration and the backed-up settings, and the CAs that lose their later revocations.
 */
#ifndef KL_RECOVER_RESTORE_WARNINGS_H
#define KL_RECOVER_RESTORE_WARNINGS_H

#include "server/config/config.h"
#include "server/crypto/backup/archive.h"

#include "archive.pb-c.h"

enum { KL_RESTORE_CAS_NAMED_MAX = 20 };

/* Zero it before its first use. */
struct kl_restore_warnings {
    Kluis__Archive__Settings *settings; /* NULL below feature level 18. */
    struct kl_archive_head head;        /* The caller sets it to the header of the last group. */
    struct kl_restored_ca {
        uint8_t vault_id[KL_ID_LEN];
        char vault[KL_VAULT_NAME_MAX + 1], name[KL_OBJECT_NAME_MAX + 1];
    } cas[KL_RESTORE_CAS_NAMED_MAX];
    size_t cas_n, cas_unnamed;
    bool expects_new_operator; /* Suppresses the warnings about KL_RESTORE_PRINCIPAL. */
};

/* Examines the next record of the backup. Returns false for the record of the settings, which must
 * not be stored. */
bool kl_restore_warnings_note(struct kl_restore_warnings *w, struct kl_bytes key,
                              struct kl_bytes value);
/* Prints the warnings on standard error. With check_only, it prints only those about `config`. */
void kl_restore_warnings_print(const struct kl_restore_warnings *w, const struct kl_config *config,
                               bool check_only);
/* Warns at once that no group has a vault which the metadata group knows as moved. */
void kl_restore_warn_of_missing_vault(const char *name);
void kl_restore_warnings_done(struct kl_restore_warnings *w);

#endif
