/* Declares `kluisd extract-vault`, and the parts that its files share. */
#ifndef KL_RECOVER_EXTRACT_H
#define KL_RECOVER_EXTRACT_H

#include "common/arena.h"
#include "server/recover/restore_archive.h"

/* Runs the command, whose name is argv[0], and returns the exit code. */
int kl_extract_main(int argc, char **argv);

struct kl_extraction {
    struct kl_restore_source source; /* It has the name of the vault. */
    const char *file, *seal_file, *config_path;
    bool force, new_key;

    struct kl_arena arena;
    struct kl_restored_state restored;
    uint16_t group; /* The group that has the vault. */
    Kluis__Store__VaultRecord *vault;
    struct kl_why why;

    /* The results of kl_extract_write(). */
    uint64_t objects, versions;
    bool key_is_exposed; /* A seal that was replaced earlier opens the backup. */
};

/* Writes the backup of x->vault to `fd`, without flushing it. Explains a failure of `fd` in x->why. */
KL_MUST_USE enum kl_status kl_extract_write(struct kl_extraction *x, int fd);

/* Appends the text with the commands that restore the backup and the vault's role assignments.
 * Those commands are its only lines that start with "kluis ". */
KL_MUST_USE enum kl_status kl_extract_commands(struct kl_extraction *x, struct kl_buf *out);

#endif
