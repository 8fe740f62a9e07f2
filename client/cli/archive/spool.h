/*
 * Keeps on the archiver's disk what it has read and not yet uploaded, so that a restart loses nothing.
 * Each destination has a directory in $TMPDIR:
 *
 *   kluis-archive-HASH/marker             the id of the destination
 *   kluis-archive-HASH/FOLDER/state       the chain's position, as JSON; "+" replaces FOLDER's slash
 *   kluis-archive-HASH/FOLDER/base-GROUP  a base that is not completely uploaded
 *   kluis-archive-HASH/FOLDER/NUMBER      the chain's last file until it is uploaded, and the next one
 *
 * The state is replaced atomically after the files that it describes are synced. Bytes beyond those
 * that it counts are dropped at the next start, and are read again from the cluster.
 *
 * Functions that take a chain need its lock, once its threads run.
 */
#ifndef KL_CLI_ARCHIVE_SPOOL_H
#define KL_CLI_ARCHIVE_SPOOL_H

#include "client/cli/archive/chain_impl.h"

struct kl_cli_spool_path {
    char text[KL_DESTINATION_MAX + KL_ARCHIVE_NAME_LEN + 32];
};

/* Opens or creates the directory. Sets a->id and *known if it has served the destination before. */
bool kl_cli_spool_open(struct kl_cli_archiver *a, bool *known, struct kl_why *why);
bool kl_cli_spool_remember(const struct kl_cli_archiver *a, struct kl_why *why);
/* Calls fn with the folder of each chain in the spool. */
void kl_cli_spool_list(struct kl_cli_archiver *a,
                       void (*fn)(struct kl_cli_archiver *a, const char *folder));
/* Removes the directory if it is empty, and closes it. */
void kl_cli_spool_close(struct kl_cli_archiver *a);

/* Opens or creates the chain's folder, and locks it. Fails with EWOULDBLOCK if it is in use. */
bool kl_cli_spool_claim(struct kl_cli_chain *c, struct kl_why *why);
struct kl_cli_spool_path kl_cli_spool_base(const struct kl_cli_chain *c, uint32_t group);
struct kl_cli_spool_path kl_cli_spool_file(const struct kl_cli_chain *c, uint64_t number);
/* Appends all bytes to the file after c->last, or none. */
bool kl_cli_spool_append(struct kl_cli_chain *c, struct kl_bytes bytes, struct kl_why *why);
bool kl_cli_spool_save(const struct kl_cli_chain *c, struct kl_why *why);
/* Returns false if the state is missing or does not fit the files. */
bool kl_cli_spool_load(struct kl_cli_chain *c);
void kl_cli_spool_remove(const struct kl_cli_chain *c);
/* Explains errno for a file of the spool, and returns false. */
bool kl_cli_spool_failed(struct kl_why *why);

#endif
